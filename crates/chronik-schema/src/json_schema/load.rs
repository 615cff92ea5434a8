//! Loads the subschemas that are reachable from the root into a [`Graph`], using a work queue.
//!
//! A keyword that the schema's draft does not define is ignored like any unknown keyword. Out of scope: checking
//! definitions that nothing refers to.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{
    Arrays, Bound, Combinator, Graph, Id, Node, Numbers, Objects, Range, Shape, Strings,
    TimeFormat, Values,
};
use super::pattern;
use super::resolve::{Draft, Located, Resolver};
use super::text::{self, Style, excerpt, quote, segment};
use crate::json::Json;
use crate::{Budget, Invalid};

/// The budget steps that one node costs. This limits a graph to 500,000 nodes.
const NODE_STEPS: usize = 4;

/// For each type, the keywords that constrain values of that type. They apply even if the subschema has no `type`
/// keyword.
const KINDS: [(&str, &[&str]); 4] = [
    (
        "array",
        &[
            "items",
            "prefixItems",
            "additionalItems",
            "unevaluatedItems",
            "minItems",
            "maxItems",
            "uniqueItems",
            "contains",
        ],
    ),
    (
        "object",
        &[
            "properties",
            "patternProperties",
            "additionalProperties",
            "unevaluatedProperties",
            "propertyNames",
            "required",
            "minProperties",
            "maxProperties",
            "dependencies",
            "dependentRequired",
            "dependentSchemas",
        ],
    ),
    (
        "number",
        &[
            "minimum",
            "maximum",
            "exclusiveMinimum",
            "exclusiveMaximum",
            "multipleOf",
        ],
    ),
    ("string", &["minLength", "maxLength", "pattern", "format"]),
];

pub(super) fn load(resolver: &Resolver) -> Result<Graph, Invalid> {
    let mut loader = Loader {
        resolver,
        nodes: Vec::new(),
        sources: Vec::new(),
        known: BTreeMap::new(),
        current: 0,
        budget: Budget::default(),
    };
    loader.enqueue(resolver.root(), Step::Reference("#"))?;
    while let Some(source) = loader.sources.get(loader.current) {
        let id = source.id;
        loader.nodes[id] = loader.node()?;
        loader.current += 1;
    }
    loader.shorten_references()?;
    Ok(Graph {
        nodes: loader.nodes,
    })
}

struct Loader<'a> {
    resolver: &'a Resolver<'a>,
    nodes: Vec<Node>,
    /// The work queue. The entries before `current` are already loaded.
    sources: Vec<Source<'a>>,
    known: BTreeMap<*const Json, Id>,
    current: usize,
    budget: Budget,
}

struct Source<'a> {
    at: Located<'a>,
    id: Id,
    /// The index of the parent, an earlier entry of [`Loader::sources`]. Unused if `step` is a reference.
    parent: usize,
    step: Step<'a>,
}

/// How a subschema was first reached.
#[derive(Clone, Copy)]
enum Step<'a> {
    Reference(&'a str),
    Keyword(&'a str),
    Index(&'a str, usize),
    Name(&'a str, &'a str),
}

impl<'a> Loader<'a> {
    fn node(&mut self) -> Result<Node, Invalid> {
        let shape = match self.at().json {
            Json::Bool(value) => Shape::Literal(*value),
            Json::Object(_) => self.shape()?,
            _ => return Err(self.error("a schema must be an object, true or false")),
        };
        self.text("description")?;
        let title = self.text("title")?;
        let labels = [
            self.text("$ref")?,
            title,
            self.get("const").and_then(Json::as_str),
        ];
        Ok(Node {
            shape,
            label: labels.into_iter().flatten().next().map(excerpt),
            has_default: self.get("default").is_some(),
        })
    }

    fn shape(&mut self) -> Result<Shape, Invalid> {
        let mut parts = self.references()?;
        // Before draft 2019-09, the keywords next to a `$ref` are ignored.
        if parts.is_empty() || self.draft() >= Draft::V2019 {
            self.add_types(&mut parts)?;
            self.add_values(&mut parts)?;
            self.add_applicators(&mut parts)?;
        }
        match parts.len() {
            0 | 1 => Ok(parts.pop().unwrap_or_default()),
            _ => self.combine(Combinator::Keywords, parts),
        }
    }

    fn references(&mut self) -> Result<Vec<Shape>, Invalid> {
        let mut parts = Vec::new();
        for keyword in ["$ref", "$recursiveRef", "$dynamicRef"] {
            let Some(reference) = self.text(keyword)? else {
                continue;
            };
            let target = match keyword {
                "$ref" => self.resolver.resolve(self.at(), reference),
                _ => self.resolver.resolve_dynamic(self.at(), reference),
            };
            let target = target.ok_or_else(|| {
                let reference = quote(reference);
                self.error(format!(
                    "the {keyword} {reference} names nothing in the schema or in its declared \
                                    references"
                ))
            })?;
            parts.push(Shape::Reference(
                self.enqueue(target, Step::Reference(reference))?,
            ));
        }
        Ok(parts)
    }

    fn add_types(&mut self, parts: &mut Vec<Shape>) -> Result<(), Invalid> {
        let names = match self.get("type") {
            None => BTreeSet::new(),
            Some(Json::String(name)) => {
                parts.push(self.typed(name, true)?);
                BTreeSet::from([name.clone()])
            }
            Some(list) => {
                let names = strings(list);
                let names =
                    names.ok_or_else(|| self.expected("type", "a name or a list of names"))?;
                let shapes = names.iter().map(|name| self.typed(name, true));
                let shapes = shapes.collect::<Result<_, _>>()?;
                parts.push(self.combine(Combinator::Types, shapes)?);
                names
            }
        };
        for (kind, keywords) in KINDS {
            let is_named = names.contains(kind) || (kind == "number" && names.contains("integer"));
            if !is_named && keywords.iter().any(|keyword| self.get(keyword).is_some()) {
                parts.push(self.typed(kind, false)?);
            }
        }
        Ok(())
    }

    fn typed(&mut self, name: &str, is_typed: bool) -> Result<Shape, Invalid> {
        Ok(match name {
            "null" => Shape::Null,
            "boolean" => Shape::Boolean,
            "string" => Shape::String(self.strings(is_typed)?.into()),
            "number" | "integer" => {
                Shape::Number(self.numbers(is_typed, name == "integer")?.into())
            }
            "array" => Shape::Array(self.arrays(is_typed)?.into()),
            "object" => Shape::Object(self.objects(is_typed)?.into()),
            _ => {
                let name = quote(name);
                return Err(self.error(format!(
                    "the type {name} is none of null, boolean, string, number, integer, \
                    array and object"
                )));
            }
        })
    }

    fn add_values(&self, parts: &mut Vec<Shape>) -> Result<(), Invalid> {
        let entry = |value: &Json| (text::print(value, Style::Comparable), value.clone());
        match self.get("enum") {
            None => {}
            Some(Json::Array(values)) => {
                parts.push(Shape::Enum(values.iter().map(entry).collect()))
            }
            Some(_) => return Err(self.expected("enum", "an array")),
        }
        let constant = self.get("const");
        parts.extend(constant.map(|value| Shape::Const(Values::from([entry(value)]))));
        Ok(())
    }

    fn add_applicators(&mut self, parts: &mut Vec<Shape>) -> Result<(), Invalid> {
        for combinator in [Combinator::AllOf, Combinator::AnyOf, Combinator::OneOf] {
            let branches = self.list(combinator.keyword())?;
            parts.extend(branches.map(|branches| Shape::Combined(combinator, branches)));
        }
        parts.extend(self.child("not")?.map(Shape::Not));
        let condition = [self.child("if")?, self.child("then")?, self.child("else")?];
        if condition != [None; 3] {
            parts.push(Shape::Conditional(condition.into()));
        }
        Ok(())
    }

    fn strings(&self, is_typed: bool) -> Result<Strings, Invalid> {
        let format = match self.text("format")? {
            Some("date") => Some(TimeFormat::Date),
            Some("date-time") => Some(TimeFormat::DateTime),
            _ => None,
        };
        Ok(Strings {
            format,
            is_typed,
            length: self.counts("minLength", "maxLength")?,
            pattern: self
                .text("pattern")?
                .map(|text| self.pattern(text))
                .transpose()?,
        })
    }

    fn numbers(&self, is_typed: bool, is_integer: bool) -> Result<Numbers, Invalid> {
        let min = "exclusiveMinimum";
        let max = "exclusiveMaximum";
        let (exclusive, excludes_limits) = match self.draft() {
            Draft::V4 => (
                Range {
                    min: None,
                    max: None,
                },
                [self.flag(min)?, self.flag(max)?],
            ),
            _ => (self.range(min, max)?, [false; 2]),
        };
        Ok(Numbers {
            is_typed,
            is_integer,
            inclusive: self.range("minimum", "maximum")?,
            exclusive,
            excludes_limits,
            multiple_of: self.number("multipleOf")?,
        })
    }

    fn arrays(&mut self, is_typed: bool) -> Result<Arrays, Invalid> {
        let keywords = match self.get("prefixItems") {
            Some(_) => ["prefixItems", "items"],
            None => ["items", "additionalItems"],
        };
        let (items, tuple) = match self.get(keywords[0]) {
            Some(Json::Object(_) | Json::Bool(_)) if keywords[0] == "items" => {
                (self.child("items")?, None)
            }
            _ => (None, self.list(keywords[0])?),
        };
        Ok(Arrays {
            is_typed,
            size: self.counts("minItems", "maxItems")?,
            is_unique: self.flag("uniqueItems")?,
            items,
            tuple,
            additional: self.child(keywords[1])?,
            unevaluated: self.child("unevaluatedItems")?,
            contains: self.child("contains")?,
            contains_count: self.counts("minContains", "maxContains")?,
            keywords,
        })
    }

    fn objects(&mut self, is_typed: bool) -> Result<Objects, Invalid> {
        let required = self
            .get("required")
            .map_or_else(|| Some(BTreeSet::new()), strings);
        let mut objects = Objects {
            is_typed,
            size: self.counts("minProperties", "maxProperties")?,
            properties: self.map("properties")?.into_iter().collect(),
            patterns: self.map("patternProperties")?,
            additional: self.child("additionalProperties")?,
            unevaluated: self.child("unevaluatedProperties")?,
            names: self.child("propertyNames")?,
            required: required.ok_or_else(|| self.expected("required", "an array of names"))?,
            dependent_required: BTreeMap::new(),
            dependent_schemas: BTreeMap::new(),
        };
        for (text, _) in &objects.patterns {
            self.pattern(text)?;
        }
        for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
            for (name, value) in self.members(keyword)? {
                if let Some(names) = strings(value) {
                    objects.dependent_required.insert(name.clone(), names);
                } else {
                    let id = self.enter(value, Step::Name(keyword, name))?;
                    objects.dependent_schemas.insert(name.clone(), id);
                }
            }
        }
        Ok(objects)
    }

    fn at(&self) -> Located<'a> {
        self.sources[self.current].at
    }

    fn draft(&self) -> Draft {
        self.resolver.draft(self.at())
    }

    /// The value of a keyword, if the draft has that keyword.
    fn get(&self, keyword: &str) -> Option<&'a Json> {
        let value = self.at().json.get(keyword)?;
        let since = match keyword {
            "const" | "contains" | "propertyNames" => Draft::V6,
            "if" | "then" | "else" => Draft::V7,
            "$recursiveRef"
            | "dependentRequired"
            | "dependentSchemas"
            | "minContains"
            | "maxContains"
            | "unevaluatedItems"
            | "unevaluatedProperties" => Draft::V2019,
            "$dynamicRef" | "prefixItems" => Draft::V2020,
            _ => Draft::V4,
        };
        (self.draft() >= since).then_some(value)
    }

    fn text(&self, keyword: &str) -> Result<Option<&'a str>, Invalid> {
        let text = |value: &'a Json| {
            value
                .as_str()
                .ok_or_else(|| self.expected(keyword, "a string"))
        };
        self.get(keyword).map(text).transpose()
    }

    fn flag(&self, keyword: &str) -> Result<bool, Invalid> {
        match self.get(keyword) {
            None => Ok(false),
            Some(Json::Bool(value)) => Ok(*value),
            Some(_) => Err(self.expected(keyword, "true or false")),
        }
    }

    fn number(&self, keyword: &str) -> Result<Option<Bound>, Invalid> {
        match self.get(keyword) {
            None => Ok(None),
            Some(Json::Number(text)) => Ok(text.parse().ok().map(|value| Bound {
                text: text.clone(),
                value,
            })),
            Some(Json::Bool(_)) if keyword.starts_with("exclusive") => {
                Err(self.expected(keyword, "a number, unless $schema names draft 4"))
            }
            Some(_) => Err(self.expected(keyword, "a number")),
        }
    }

    fn range(&self, min: &str, max: &str) -> Result<Range, Invalid> {
        let min = self.number(min)?;
        let max = self.number(max)?;
        Ok(Range { min, max })
    }

    fn counts(&self, min: &str, max: &str) -> Result<Range, Invalid> {
        let range = self.range(min, max)?;
        for (keyword, bound) in [(min, &range.min), (max, &range.max)] {
            if bound
                .as_ref()
                .is_some_and(|bound| bound.value.fract() != 0.0)
            {
                return Err(self.expected(keyword, "an integer"));
            }
        }
        Ok(range)
    }

    fn pattern(&self, text: &str) -> Result<String, Invalid> {
        match pattern::outline(text) {
            Ok(_) => Ok(text.to_owned()),
            Err(cause) => Err(self.error(format!("the pattern {} {cause}", quote(text)))),
        }
    }

    fn members(&self, keyword: &str) -> Result<Vec<(&'a String, &'a Json)>, Invalid> {
        match self.get(keyword) {
            None => Ok(Vec::new()),
            Some(Json::Object(members)) => Ok(members.iter().collect()),
            Some(_) => Err(self.expected(keyword, "an object")),
        }
    }

    fn child(&mut self, keyword: &'a str) -> Result<Option<Id>, Invalid> {
        let json = self.get(keyword);
        json.map(|json| self.enter(json, Step::Keyword(keyword)))
            .transpose()
    }

    fn list(&mut self, keyword: &'a str) -> Result<Option<Vec<Id>>, Invalid> {
        let items = match self.get(keyword) {
            None => return Ok(None),
            Some(Json::Array(items)) => items.iter().enumerate(),
            Some(_) => return Err(self.expected(keyword, "an array of schemas")),
        };
        let ids = items.map(|(index, json)| self.enter(json, Step::Index(keyword, index)));
        ids.collect::<Result<_, _>>().map(Some)
    }

    fn map(&mut self, keyword: &'a str) -> Result<Vec<(String, Id)>, Invalid> {
        let members = self.members(keyword)?.into_iter();
        members
            .map(|(name, json)| Ok((name.clone(), self.enter(json, Step::Name(keyword, name))?)))
            .collect()
    }

    fn enter(&mut self, json: &'a Json, step: Step<'a>) -> Result<Id, Invalid> {
        self.enqueue(self.resolver.child(self.at(), json), step)
    }

    fn enqueue(&mut self, at: Located<'a>, step: Step<'a>) -> Result<Id, Invalid> {
        if let Some(id) = self.known.get(&std::ptr::from_ref(at.json)) {
            return Ok(*id);
        }
        let id = self.add(Shape::Any)?;
        let parent = self.current;
        self.known.insert(at.json, id);
        self.sources.push(Source {
            at,
            id,
            parent,
            step,
        });
        Ok(id)
    }

    fn combine(&mut self, combinator: Combinator, shapes: Vec<Shape>) -> Result<Shape, Invalid> {
        let ids = shapes.into_iter().map(|shape| self.add(shape));
        Ok(Shape::Combined(combinator, ids.collect::<Result<_, _>>()?))
    }

    fn add(&mut self, shape: Shape) -> Result<Id, Invalid> {
        self.budget.spend_many(NODE_STEPS)?;
        self.nodes.push(Node {
            shape,
            ..Node::default()
        });
        Ok(self.nodes.len() - 1)
    }

    /// Points every reference directly at the final target of its chain of references. Fails if the references form a
    /// cycle.
    fn shorten_references(&mut self) -> Result<(), Invalid> {
        for mut id in 0..self.nodes.len() {
            let mut chain = Vec::new();
            while let Shape::Reference(target) = self.nodes[id].shape {
                if chain.len() > self.nodes.len() {
                    let reference = self.nodes[id].label.as_deref().unwrap_or("#");
                    return Err(Invalid::new(format!(
                        "the $ref '{reference}' leads back to itself without reaching a schema"
                    )));
                }
                chain.push(id);
                id = target;
            }
            for link in chain {
                self.nodes[link].shape = Shape::Reference(id);
            }
        }
        Ok(())
    }

    fn expected(&self, keyword: &str, what: &str) -> Invalid {
        self.error(format!("'{keyword}' must be {what}"))
    }

    fn error(&self, cause: impl std::fmt::Display) -> Invalid {
        let mut source = &self.sources[self.current];
        let mut path = String::new();
        loop {
            path = match source.step {
                Step::Reference(start) => {
                    let hash = if start.contains('#') { "" } else { "#" };
                    return Invalid::new(format!("at {}{hash}{path}: {cause}", excerpt(start)));
                }
                Step::Keyword(keyword) => format!("/{keyword}{path}"),
                Step::Index(keyword, index) => format!("/{keyword}/{index}{path}"),
                Step::Name(keyword, name) => format!("/{keyword}/{}{path}", segment(name)),
            };
            source = &self.sources[source.parent];
        }
    }
}

/// Returns the entries of an array of strings, or `None` for any other JSON.
fn strings(json: &Json) -> Option<BTreeSet<String>> {
    match json {
        Json::Array(items) => items
            .iter()
            .map(|item| item.as_str().map(str::to_owned))
            .collect(),
        _ => None,
    }
}
