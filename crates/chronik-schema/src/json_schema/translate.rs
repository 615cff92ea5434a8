//! Writes a [`Graph`] as the draft 2020-12 document that the jsonschema crate compiles.
//!
//! Each subschema is one entry of `$defs`, so the document is shallow and refers only to itself. Each entry first
//! charges its cost to the meter (see the `meter` module). `anyOf`, `oneOf` and `not` are wrapped as the condition of
//! an `if`, so that a failure yields one short error. Otherwise the crate would report every error of every branch,
//! each with a copy of the value.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Map, Value, json};

use super::constants;
use super::meter::{Check, Cost, KEYWORD, STEP_BYTES, key_of};
use super::model::{
    Arrays, Bound, Combinator, Graph, Id, Numbers, Objects, ROOT, Range, Shape, Values,
};
use super::pattern::{self, Engine, PATTERNS_MAX, Pattern};
use super::text::quote;
use crate::Invalid;

/// The maximum number of entries in `$defs`. Subschemas that check only the type need no entry.
const DEFINITIONS_MAX: usize = 20_000;

/// The steps charged for `multipleOf`, which is expensive because the crate divides exactly with arbitrary-precision
/// integers.
const MULTIPLE_OF_STEPS: usize = 16;

/// The custom keyword that takes the place of `pattern`.
pub(super) const PATTERN_KEYWORD: &str = "x-pattern";

/// The maximum number of `enum` values that the crate compares one by one. Longer lists become a set lookup.
const COMPARED_MAX: usize = 8;

pub(super) struct Translation {
    pub(super) document: Value,
    pub(super) patterns: Patterns,
    pub(super) definitions: Vec<Definition>,
}

/// An entry of `$defs`, with the indexes of the entries that it refers to.
#[derive(Default)]
pub(super) struct Definition {
    /// The entries that apply to the same value as this entry.
    pub(super) in_place: Vec<usize>,
    /// The entries that apply to the items or members of the value.
    pub(super) below: Vec<usize>,
    /// The number of direct subschemas, including subschemas that have no entry.
    pub(super) width: usize,
    pub(super) has_unevaluated: bool,
}

pub(super) fn translate(graph: &Graph) -> Result<Translation, Invalid> {
    let patterns = compile_patterns(graph)?;
    let root = graph.target(ROOT);
    let mut queue = vec![root];
    let mut indexes = BTreeMap::from([(root, 0)]);
    let mut entries = Map::new();
    let mut definitions = Vec::new();
    while let Some(&id) = queue.get(definitions.len()) {
        if queue.len() > DEFINITIONS_MAX {
            return Err(Invalid::new(format!(
                "it has more than {DEFINITIONS_MAX} subschemas with constraints"
            )));
        }
        let mut entry = Entry {
            graph,
            patterns: &patterns,
            queue: &mut queue,
            indexes: &mut indexes,
            keywords: Map::new(),
            cost: Cost::default(),
            definition: Definition::default(),
        };
        entry.add(graph.shape(id))?;
        let guarded = json!({"if": check(Check::Charge(entry.cost)), "then": entry.keywords});
        entries.insert(definitions.len().to_string(), guarded);
        definitions.push(entry.definition);
    }
    let mut document = json!({"$ref": "#/$defs/0"});
    document["$defs"] = entries.into();
    Ok(Translation {
        document,
        patterns,
        definitions,
    })
}

/// The compiled patterns of a graph, keyed by their text.
pub(super) struct Patterns {
    pub(super) engine: Engine,
    pub(super) of_strings: BTreeMap<String, Arc<Pattern>>,
    /// Maps each pattern of `patternProperties` to the translated text that is passed to the crate.
    of_names: BTreeMap<String, String>,
    /// The error message for one of the patterns that could not be compiled, if there are any.
    pub(super) unsupported: Option<String>,
}

fn compile_patterns(graph: &Graph) -> Result<Patterns, Invalid> {
    let mut of_strings = BTreeSet::new();
    let mut of_names = BTreeSet::new();
    for node in &graph.nodes {
        match &node.shape {
            Shape::String(strings) => of_strings.extend(&strings.pattern),
            Shape::Object(objects) => {
                of_names.extend(objects.patterns.iter().map(|entry| &entry.0))
            }
            _ => {}
        }
    }
    let count = of_strings.len() + of_names.len();
    if count > PATTERNS_MAX {
        return Err(Invalid::new(format!(
            "it has more than {PATTERNS_MAX} different patterns"
        )));
    }
    let mut patterns = Patterns {
        engine: Engine::new(count),
        of_strings: BTreeMap::new(),
        of_names: BTreeMap::new(),
        unsupported: None,
    };
    for text in of_strings {
        match patterns.engine.compile(text) {
            Some(pattern) => _ = patterns.of_strings.insert(text.clone(), pattern.into()),
            None => patterns.unsupported = Some(unsupported(text)),
        }
    }
    let mut taken = BTreeSet::new();
    for text in of_names {
        let Some(mut translated) = patterns.engine.compile_for_names(text) else {
            patterns.unsupported = Some(unsupported(text));
            continue;
        };
        // Two patterns with the same translation must remain distinct keys, so an empty group is appended.
        while !taken.insert(translated.clone()) {
            translated.push_str("(?:)");
        }
        patterns.of_names.insert(text.clone(), translated);
    }
    Ok(patterns)
}

fn unsupported(text: &str) -> String {
    format!("the pattern {} {}", quote(text), pattern::UNSUPPORTED)
}

/// The entry being written.
struct Entry<'a> {
    graph: &'a Graph,
    patterns: &'a Patterns,
    /// The node of each entry. `indexes` maps those nodes back to their entries.
    queue: &'a mut Vec<Id>,
    indexes: &'a mut BTreeMap<Id, usize>,
    keywords: Map<String, Value>,
    cost: Cost,
    definition: Definition,
}

impl Entry<'_> {
    /// Adds the keywords for `shape` to this entry. The recursion is bounded, because it enters only the parts of one
    /// subschema, which are at most two levels deep.
    fn add(&mut self, shape: &Shape) -> Result<(), Invalid> {
        if let Some(name) = type_name(shape) {
            self.push("type", name.into());
        }
        match shape {
            Shape::Any | Shape::Literal(true) | Shape::Null | Shape::Boolean => {}
            Shape::Literal(false) => self.push("allOf", false.into()),
            Shape::Reference(target) => self.require(*target),
            Shape::String(strings) => {
                self.counts(["minLength", "maxLength"], &strings.length);
                strings.pattern.iter().for_each(|text| self.pattern(text));
            }
            Shape::Number(numbers) => self.numbers(numbers)?,
            Shape::Array(arrays) => self.arrays(arrays),
            Shape::Object(objects) => self.objects(objects),
            Shape::Enum(values) | Shape::Const(values) => self.values(values)?,
            Shape::Combined(Combinator::Types, parts) if parts.is_empty() => {
                self.push("allOf", false.into())
            }
            Shape::Combined(Combinator::Keywords | Combinator::Types, parts) => {
                let nodes = &self.graph.nodes;
                parts
                    .iter()
                    .try_for_each(|part| self.add(&nodes[*part].shape))?;
            }
            Shape::Combined(Combinator::AllOf, branches) => {
                branches.iter().for_each(|branch| self.require(*branch))
            }
            Shape::Combined(combinator, branches) => self.alternatives(*combinator, branches),
            Shape::Not(schema) => {
                let failure = fail("the value matches the schema under 'not'");
                let condition = json!({"if": self.in_place(*schema), "then": failure});
                self.push("allOf", condition);
            }
            Shape::Conditional(parts) if parts[0].is_none() => {}
            Shape::Conditional(parts) => {
                let [condition, then, otherwise] =
                    parts.map(|part| part.map_or(Value::Bool(true), |part| self.in_place(part)));
                self.push(
                    "allOf",
                    json!({"if": condition, "then": then, "else": otherwise}),
                );
            }
        }
        Ok(())
    }

    fn alternatives(&mut self, combinator: Combinator, branches: &[Id]) {
        let is_null = |id| matches!(self.graph.shape(id), Shape::Null);
        let nullable = match *branches {
            [null, other] | [other, null] if is_null(null) => Some(other),
            _ => None,
        };
        let failure = fail(match combinator {
            Combinator::OneOf => "the value does not match exactly one schema of 'oneOf'",
            _ => "the value matches no schema of 'anyOf'",
        });
        let keyword = combinator.keyword();
        let (constants, others) = constants::split(self.graph, combinator, branches);
        let mut list: Vec<_> = others.iter().map(|id| self.in_place(*id)).collect();
        if !constants.is_empty() {
            self.cost.steps += 1;
            list.push(check(Check::Among(constants)));
        }
        let mut schema = if list.is_empty() {
            failure
        } else {
            json!({"if": {keyword: list}, "else": failure})
        };
        // If the branches are null and one other schema, apply that schema directly to non-null values. An invalid
        // value then gets its specific error instead of the generic one.
        if let Some(other) = nullable {
            schema = json!({"if": {"type": "null"}, "then": schema, "else": self.in_place(other)});
        }
        self.push("allOf", schema);
    }

    fn pattern(&mut self, text: &str) {
        let Some(pattern) = self.patterns.of_strings.get(text) else {
            return self.refuse_pattern(json!({"type": "string"}), text);
        };
        self.cost.steps += 1;
        self.cost.string_states = pattern.states;
        self.set(PATTERN_KEYWORD, text.into());
    }

    /// Handles an unsupported pattern: stops the validation of any value that meets `condition`, because such a value
    /// needs the pattern.
    fn refuse_pattern(&mut self, condition: Value, text: &str) {
        let cause = unsupported(text);
        self.push(
            "allOf",
            json!({"if": condition, "then": check(Check::Refuse(cause))}),
        );
    }

    fn numbers(&mut self, numbers: &Numbers) -> Result<(), Invalid> {
        let inclusive = &numbers.inclusive;
        let exclusive = &numbers.exclusive;
        let [min, max] = ["exclusiveMinimum", "exclusiveMaximum"];
        let [excludes_min, excludes_max] = numbers.excludes_limits;
        for (keyword, bound) in [
            (if excludes_min { min } else { "minimum" }, &inclusive.min),
            (if excludes_max { max } else { "maximum" }, &inclusive.max),
            (min, &exclusive.min),
            (max, &exclusive.max),
            ("multipleOf", &numbers.multiple_of),
        ] {
            if let Some(Bound { text, value }) = bound {
                self.set(
                    keyword,
                    text.parse().map_or_else(|_| json!(value), Value::Number),
                );
            }
        }
        match &numbers.multiple_of {
            Some(divisor) if divisor.value <= 0.0 => {
                return Err(Invalid::new("it has a 'multipleOf' that is not positive"));
            }
            Some(_) => self.cost.steps += MULTIPLE_OF_STEPS,
            None => {}
        }
        Ok(())
    }

    fn values(&mut self, values: &Values) -> Result<(), Invalid> {
        let list = values
            .values()
            .map(|value| super::instance::parse(value.to_string().as_bytes()));
        let list = list.collect::<Result<Vec<_>, _>>()?;
        // The crate looks up strings by hash, but compares other values one by one. For such values, a long list is
        // replaced with a set lookup, and a short list is charged for its comparisons.
        if !list
            .iter()
            .all(|value| value.is_string() || value.is_null())
        {
            if list.len() > COMPARED_MAX {
                self.push(
                    "allOf",
                    check(Check::Among(list.iter().map(key_of).collect())),
                );
                return Ok(());
            }
            self.cost.steps += values.keys().map(String::len).sum::<usize>() / 16;
        }
        self.push(
            "allOf",
            match &list[..] {
                [] => false.into(),
                [value] => json!({"const": value}),
                _ => json!({"enum": list}),
            },
        );
        Ok(())
    }

    fn arrays(&mut self, arrays: &Arrays) {
        self.cost.item_steps = 1;
        self.counts(["minItems", "maxItems"], &arrays.size);
        self.counts(["minContains", "maxContains"], &arrays.contains_count);
        if arrays.is_unique {
            self.push("allOf", check(Check::Unique));
        }
        for item in arrays.tuple.iter().flatten() {
            let schema = self.below(*item);
            self.push("prefixItems", schema);
        }
        let rest = arrays.additional.filter(|_| arrays.tuple.is_some());
        self.set_below("items", arrays.items.or(rest));
        self.set_below("contains", arrays.contains);
        self.set_below("unevaluatedItems", arrays.unevaluated);
        self.definition.has_unevaluated |= arrays.unevaluated.is_some();
    }

    fn objects(&mut self, objects: &Objects) {
        self.cost.member_steps = 1 + objects.patterns.len();
        self.counts(["minProperties", "maxProperties"], &objects.size);
        for (name, id) in &objects.properties {
            let schema = self.below(*id);
            self.insert("properties", name, schema);
        }
        for (text, id) in &objects.patterns {
            if let Some(translated) = self.patterns.of_names.get(text) {
                let schema = self.below(*id);
                self.insert("patternProperties", translated, schema);
                self.cost.name_states = self
                    .cost
                    .name_states
                    .saturating_add(pattern::states_of(text));
            } else {
                self.refuse_pattern(json!({"type": "object", "minProperties": 1}), text);
            }
        }
        self.set_below("additionalProperties", objects.additional);
        self.set_below("propertyNames", objects.names);
        self.set_below("unevaluatedProperties", objects.unevaluated);
        self.definition.has_unevaluated |= objects.unevaluated.is_some();

        // `required` adds no steps to the cost. Its check stops at the first missing name, so it does about one lookup
        // per member of the object, which `member_steps` already covers.
        if !objects.required.is_empty() {
            self.set("required", json!(objects.required));
        }
        for (name, names) in &objects.dependent_required {
            self.cost.steps += 1 + names.len() + name.len() / STEP_BYTES;
            self.insert("dependentRequired", name, json!(names));
        }
        for (name, id) in &objects.dependent_schemas {
            let schema = self.in_place(*id);
            self.insert("dependentSchemas", name, schema);
        }
    }

    fn counts(&mut self, keywords: [&str; 2], range: &Range) {
        for (keyword, bound) in keywords.into_iter().zip([&range.min, &range.max]) {
            if let Some(bound) = bound {
                self.set(keyword, (bound.value as u64).into());
            }
        }
    }

    fn require(&mut self, id: Id) {
        let schema = self.in_place(id);
        self.push("allOf", schema);
    }

    fn set_below(&mut self, keyword: &str, id: Option<Id>) {
        if let Some(id) = id {
            let schema = self.below(id);
            self.set(keyword, schema);
        }
    }

    fn in_place(&mut self, id: Id) -> Value {
        let (schema, index) = self.link(id);
        self.cost.steps += 1;
        self.definition.in_place.extend(index);
        schema
    }

    fn below(&mut self, id: Id) -> Value {
        let (schema, index) = self.link(id);
        self.definition.below.extend(index);
        schema
    }

    /// Returns an inline schema if the node checks only the type. Otherwise returns a `$ref` and the index of the
    /// node's entry.
    fn link(&mut self, id: Id) -> (Value, Option<usize>) {
        self.definition.width += 1;
        if let Some(schema) = plain(self.graph.shape(id)) {
            return (schema, None);
        }
        let id = self.graph.target(id);
        let index = *self.indexes.entry(id).or_insert_with(|| {
            self.queue.push(id);
            self.queue.len() - 1
        });
        (json!({"$ref": format!("#/$defs/{index}")}), Some(index))
    }

    fn set(&mut self, keyword: &str, value: Value) {
        self.keywords.insert(keyword.to_owned(), value);
    }

    fn push(&mut self, keyword: &str, value: Value) {
        if let Value::Array(list) = self.keywords.entry(keyword).or_insert_with(|| json!([])) {
            list.push(value);
        }
    }

    fn insert(&mut self, keyword: &str, name: &str, value: Value) {
        self.keywords.entry(keyword).or_insert_with(|| json!({}))[name] = value;
    }
}

/// Returns the inline schema of a node that checks only the type. Such a check takes constant time.
fn plain(shape: &Shape) -> Option<Value> {
    if let Shape::Literal(value) = shape {
        return Some((*value).into());
    }
    let schema = || type_name(shape).map_or(Value::Bool(true), |name| json!({"type": name}));
    shape.checks_only_type().then(schema)
}

fn type_name(shape: &Shape) -> Option<&'static str> {
    match shape {
        Shape::Null => Some("null"),
        Shape::Boolean => Some("boolean"),
        Shape::String(strings) if strings.is_typed => Some("string"),
        Shape::Number(numbers) if numbers.is_integer => Some("integer"),
        Shape::Number(numbers) if numbers.is_typed => Some("number"),
        Shape::Array(arrays) if arrays.is_typed => Some("array"),
        Shape::Object(objects) if objects.is_typed => Some("object"),
        _ => None,
    }
}

fn check(check: Check) -> Value {
    json!({KEYWORD: check})
}

fn fail(message: &str) -> Value {
    check(Check::Fail(message.to_owned()))
}
