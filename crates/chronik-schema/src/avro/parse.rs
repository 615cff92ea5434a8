//! Reads the texts of a schema and its references into [`Types`].
//!
//! A name can be used before its definition in the same text, and can be defined again if both definitions are equal.
//! An invalid name or default is recorded but does not fail parsing, because schemas that are already registered may
//! contain such errors.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::mem;

use indexmap::{IndexMap, IndexSet};

use super::equality::{self, Annotations};
use super::java_json::{self, excerpt};
use super::model::{
    Enum, Field, Id, Kind, Logical, Name, Named, Properties, Record, Type, Types, number,
};
use super::{default, union};
use crate::json::Json;
use crate::{Budget, DEPTH_MAX, Invalid};

const TYPE_KEYS: &[&str] = &[
    "aliases",
    "doc",
    "fields",
    "items",
    "name",
    "namespace",
    "size",
    "symbols",
    "type",
    "values",
];
const FIELD_KEYS: &[&str] = &["aliases", "default", "doc", "name", "order", "type"];

/// The maximum length of a name. Names are compared while a payload is read, so huge names would make reading
/// expensive.
const NAME_BYTES_MAX: usize = 4096;
/// The maximum size of a `fixed` type, which is the size of the largest array in Java.
const FIXED_BYTES_MAX: usize = i32::MAX as usize - 8;

pub(super) struct Parser {
    /// The types so far. The list begins with [`Kind::PRIMITIVES`].
    types: Types,
    defined: BTreeMap<String, Id>,
    /// The full names that the current text uses before they are defined.
    forward: IndexMap<String, Forward>,
    /// For each redefined name, its first definition and the later one.
    repeated: Vec<(Id, Id)>,
    /// The field that is being read, as the beginning of an error message.
    location: String,
    flaw: Option<Invalid>,
    budget: Budget,
}

impl Default for Parser {
    fn default() -> Self {
        Self {
            types: Types(Kind::PRIMITIVES.map(Type::plain).into()),
            defined: BTreeMap::new(),
            forward: IndexMap::new(),
            repeated: Vec::new(),
            location: String::new(),
            flaw: None,
            budget: Budget::default(),
        }
    }
}

/// The first use of a name that is not defined yet.
struct Forward {
    placeholder: Id,
    /// The name as it was written, possibly without the namespace.
    written: String,
    location: String,
}

/// The enclosing namespace and the nesting depth of a type in the text.
#[derive(Clone, Copy, Default)]
struct Scope<'a> {
    namespace: Option<&'a str>,
    depth: usize,
}

impl Parser {
    /// Returns the top-level type. The named types stay known for later texts.
    pub(super) fn parse(&mut self, text: &str) -> Result<Id, Invalid> {
        self.flaw = None;
        let first = self.types.0.len();
        let root = self.any_type(&java_json::parse(text)?, Scope::default())?;
        let root = self.link(first, root)?;
        for (one, other) in mem::take(&mut self.repeated) {
            let left = (&self.types, one);
            let right = (&self.types, other);
            if !equality::are_equal(left, right, Annotations::Ignored, &mut self.budget)? {
                let name = self.types[one].full_name();
                return Err(self.invalid(format!("'{name:.200}' has two different definitions")));
            }
        }
        for id in (first..self.types.0.len()).map(Id) {
            if let Kind::Union(branches) = &self.types[id].kind {
                check_union(&self.types, branches, &mut self.budget)?;
            }
            if self.flaw.is_none() {
                self.flaw = default::check_fields(&self.types, id, &mut self.budget).err();
            }
        }
        Ok(root)
    }

    /// Returns the types, and the first invalid name or default in the last text.
    pub(super) fn finish(mut self) -> (Types, Option<Invalid>) {
        self.types.0.shrink_to_fit();
        (self.types, self.flaw)
    }

    /// Resolves forward references: replaces each placeholder with the type that it names, in all types from index
    /// `first` on.
    fn link(&mut self, first: usize, root: Id) -> Result<Id, Invalid> {
        let mut targets = BTreeMap::new();
        for (name, forward) in mem::take(&mut self.forward) {
            let Forward {
                placeholder,
                written,
                location,
            } = forward;
            let hint = match name.as_str() {
                "object" => "; a JSON Schema needs the schemaType JSON",
                _ => "",
            };
            let undefined = || {
                Invalid::new(format!(
                    "{location}the type '{name:.200}' is not one of Avro's, and neither the \
                     schema nor its references define it{hint}"
                ))
            };
            let target = match self.defined.get(&name) {
                Some(target) => target,
                None => {
                    // Fall back to the name as written, without the namespace, because Java Avro 1.11 resolved it to an
                    // enclosing record that has no namespace. Such a schema is accepted, but the error is recorded in
                    // `flaw`.
                    let target = self.defined.get(&written).ok_or_else(undefined)?;
                    self.flaw.get_or_insert_with(undefined);
                    target
                }
            };
            targets.insert(placeholder, *target);
        }
        let target = |id: Id| targets.get(&id).copied().unwrap_or(id);
        for linked in &mut self.types.0[first..] {
            match &mut linked.kind {
                Kind::Array(id) | Kind::Map(id) => *id = target(*id),
                Kind::Union(branches) => branches.iter_mut().for_each(|id| *id = target(*id)),
                Kind::Record(record) => {
                    for field in record.fields.values_mut() {
                        field.type_id = target(field.type_id);
                    }
                }
                _ => {}
            }
        }
        Ok(target(root))
    }

    fn any_type(&mut self, json: &Json, scope: Scope<'_>) -> Result<Id, Invalid> {
        self.budget.spend()?;
        if scope.depth > DEPTH_MAX {
            return Err(super::print::too_deep());
        }
        let inner = Scope {
            depth: scope.depth + 1,
            ..scope
        };
        let keyword = match json {
            Json::String(name) => return self.find(name, scope),
            Json::Array(branches) => {
                let branches = branches.iter().map(|branch| self.any_type(branch, inner));
                let kind = Kind::Union(branches.collect::<Result<_, _>>()?);
                return Ok(self.add(Type::plain(kind)));
            }
            Json::Object(_) => self.text(json, "type")?,
            _ => return Err(self.invalid(format!("{} is not a type", excerpt(json)))),
        };
        let kind = match keyword {
            "record" | "error" | "enum" | "fixed" => return self.named_type(json, keyword, inner),
            "array" => Kind::Array(self.any_type(self.member(json, "items")?, inner)?),
            "map" => Kind::Map(self.any_type(self.member(json, "values")?, inner)?),
            name => match Kind::primitive(name) {
                Some(kind) => kind,
                None => return self.find(name, scope),
            },
        };
        Ok(self.add(annotated(kind, None, json)))
    }

    fn find(&mut self, name: &str, scope: Scope<'_>) -> Result<Id, Invalid> {
        let is_named = |kind: &Kind| kind.keyword() == name;
        if let Some(position) = Kind::PRIMITIVES.iter().position(is_named) {
            return Ok(Id(position));
        }
        let full = match scope.namespace {
            Some(namespace) if !name.contains('.') => format!("{namespace}.{name}"),
            _ => name.to_owned(),
        };
        self.charge_name(&full)?;
        let defined = self.defined.get(&full).or_else(|| self.defined.get(name));
        if let Some(id) = defined.or_else(|| self.forward.get(&full).map(|used| &used.placeholder))
        {
            return Ok(*id);
        }
        let placeholder = self.add(Type::plain(Kind::Null));
        let forward = Forward {
            placeholder,
            written: name.to_owned(),
            location: self.location.clone(),
        };
        self.forward.insert(full, forward);
        Ok(placeholder)
    }

    fn named_type(&mut self, json: &Json, keyword: &str, scope: Scope<'_>) -> Result<Id, Invalid> {
        let named = self.names(json, scope)?;
        let scope = Scope {
            namespace: named.name.namespace(),
            ..scope
        };
        let kind = match keyword {
            "enum" => self.enumeration(json)?,
            "fixed" => self.fixed(json)?,
            _ => Kind::Record(Box::new(Record {
                fields: self.fields(json, &named.name, scope)?,
                is_error: keyword == "error",
            })),
        };
        let name = named.name.full().to_owned();
        let id = self.add(annotated(kind, Some(named), json));
        let first = *self.defined.entry(name).or_insert(id);
        if first != id {
            self.repeated.push((first, id));
        }
        Ok(first)
    }

    fn names(&mut self, json: &Json, scope: Scope<'_>) -> Result<Named, Invalid> {
        let namespace = json.get("namespace").and_then(Json::as_str);
        let name = Name::new(self.text(json, "name")?, namespace.or(scope.namespace));
        self.charge_name(name.full())?;
        if Kind::primitive(name.full()).is_some() {
            let name = name.full();
            return Err(self.invalid(format!("'{name}' is the name of a primitive type")));
        }
        for part in name.namespace().iter().flat_map(|all| all.split('.')) {
            self.note_name("part of a namespace", part);
        }
        self.note_name("name of a type", name.simple());
        let mut aliases = IndexSet::new();
        for alias in self.aliases(json)? {
            let alias = Name::new(&alias, name.namespace());
            self.charge_name(alias.full())?;
            self.note_name("alias", alias.simple());
            aliases.insert(alias);
        }
        let doc = doc(json);
        Ok(Named { name, doc, aliases })
    }

    fn fields(
        &mut self,
        json: &Json,
        record: &Name,
        scope: Scope<'_>,
    ) -> Result<IndexMap<String, Field>, Invalid> {
        let record = record.simple();
        let outer = mem::take(&mut self.location);
        let mut fields = IndexMap::new();
        let in_record = format!("in the record {record:.100}: ");
        self.location.clone_from(&in_record);
        for field in self.list(json, "fields")? {
            self.location.clone_from(&in_record);
            let name = self.text(field, "name")?;
            self.charge_name(name)?;
            self.note_name("name of a field", name);
            if fields.contains_key(name) {
                return Err(self.invalid(format!("two fields are named '{name:.100}'")));
            }
            self.location = format!("in the field {record:.100}.{name:.100}: ");
            fields.insert(name.to_owned(), self.field(field, scope)?);
        }
        self.location = outer;
        Ok(fields)
    }

    fn field(&mut self, json: &Json, scope: Scope<'_>) -> Result<Field, Invalid> {
        let type_id = self.any_type(self.member(json, "type")?, scope)?;
        let order = json.get("order").map(|order| {
            let order = order.as_str().unwrap_or_default();
            order.to_ascii_lowercase()
        });
        let order = match order.as_deref() {
            None | Some("ascending") => None,
            Some("descending") => Some("descending"),
            Some("ignore") => Some("ignore"),
            Some(_) => return Err(self.invalid("'order' must be ascending, descending or ignore")),
        };
        let kind = &self.types[type_id].kind;
        let default = json.get("default").map(|json| default::read(kind, json));
        Ok(Field {
            type_id,
            doc: doc(json),
            default,
            order,
            aliases: self.aliases(json)?,
            properties: properties(json, FIELD_KEYS),
        })
    }

    fn enumeration(&mut self, json: &Json) -> Result<Kind, Invalid> {
        let mut symbols = IndexSet::new();
        for symbol in self.strings(json, "symbols")? {
            self.charge_name(symbol)?;
            self.note_name("symbol", symbol);
            if !symbols.insert(symbol.to_owned()) {
                return Err(self.invalid(format!("the symbol '{symbol:.100}' occurs twice")));
            }
        }
        let default = json.get("default").and_then(Json::as_str);
        if let Some(default) = default.filter(|default| !symbols.contains(*default)) {
            return Err(self.invalid(format!(
                "the default '{default:.100}' is not a symbol of the enum"
            )));
        }
        let default = default.map(str::to_owned);
        Ok(Kind::Enum(Box::new(Enum { symbols, default })))
    }

    fn fixed(&self, json: &Json) -> Result<Kind, Invalid> {
        let size = number(self.member(json, "size")?).filter(|size| *size <= FIXED_BYTES_MAX);
        size.map(Kind::Fixed).ok_or_else(|| {
            self.invalid(format!(
                "'size' must be an integer from 0 to {FIXED_BYTES_MAX}"
            ))
        })
    }

    fn aliases(&self, json: &Json) -> Result<IndexSet<String>, Invalid> {
        if json.get("aliases").is_none() {
            return Ok(IndexSet::new());
        }
        let aliases = self.strings(json, "aliases")?;
        Ok(aliases.into_iter().map(str::to_owned).collect())
    }

    fn member<'a>(&self, json: &'a Json, key: &str) -> Result<&'a Json, Invalid> {
        let missing = || self.invalid(format!("'{key}' is missing in {}", excerpt(json)));
        json.get(key).ok_or_else(missing)
    }

    fn text<'a>(&self, json: &'a Json, key: &str) -> Result<&'a str, Invalid> {
        let wrong = || self.invalid(format!("'{key}' must be a string in {}", excerpt(json)));
        self.member(json, key)?.as_str().ok_or_else(wrong)
    }

    fn list<'a>(&self, json: &'a Json, key: &str) -> Result<&'a [Json], Invalid> {
        match self.member(json, key)? {
            Json::Array(items) => Ok(items),
            _ => Err(self.invalid(format!("'{key}' must be an array in {}", excerpt(json)))),
        }
    }

    fn strings<'a>(&self, json: &'a Json, key: &str) -> Result<Vec<&'a str>, Invalid> {
        let strings: Option<_> = self.list(json, key)?.iter().map(Json::as_str).collect();
        strings.ok_or_else(|| self.invalid(format!("'{key}' must hold only strings")))
    }

    fn add(&mut self, added: Type) -> Id {
        self.types.0.push(added);
        Id(self.types.0.len() - 1)
    }

    /// Checks a full name's length, and charges the length to the budget. The charge is needed because a long namespace
    /// appears only once in the text, but is copied into every name within it.
    fn charge_name(&mut self, full: &str) -> Result<(), Invalid> {
        if full.len() > NAME_BYTES_MAX {
            return Err(self.invalid(format!(
                "the name '{full:.40}...' has more than {NAME_BYTES_MAX} bytes"
            )));
        }
        self.budget.spend_many(full.len() / 8)
    }

    fn note_name(&mut self, role: &str, name: &str) {
        let is_valid = name.starts_with(|c: char| !c.is_ascii_digit())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        if !is_valid && self.flaw.is_none() {
            self.flaw = Some(self.invalid(format!(
                "'{name:.100}' is not a valid {role}: use only A-Z, a-z, 0-9 and _, and do not \
                 begin with a digit"
            )));
        }
    }

    fn invalid(&self, cause: impl Display) -> Invalid {
        Invalid::new(format!("{}{cause}", self.location))
    }
}

fn annotated(kind: Kind, named: Option<Named>, json: &Json) -> Type {
    let mut properties = properties(json, TYPE_KEYS);
    if matches!(kind, Kind::Enum(_)) {
        properties.shift_remove("default");
    }
    Type {
        logical: Logical::of(&kind, &properties),
        kind,
        named: named.map(Box::new),
        properties,
    }
}

fn properties(json: &Json, reserved: &[&str]) -> Properties {
    let Json::Object(members) = json else {
        return Properties::new();
    };
    let own = members.iter();
    own.filter(|(key, _)| !reserved.contains(&key.as_str()))
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect()
}

fn doc(json: &Json) -> Option<String> {
    json.get("doc")?.as_str().map(str::to_owned)
}

fn check_union(types: &Types, branches: &[Id], budget: &mut Budget) -> Result<(), Invalid> {
    let mut names = BTreeSet::new();
    for branch in branches.iter().map(|id| &types[*id]) {
        budget.spend_many(branch.full_name().len() / 64)?;
        let cause = match branch.kind {
            Kind::Union(_) => "holds another union".to_owned(),
            _ if names.insert(branch.full_name()) => continue,
            _ => format!("has two branches of the type {branch}"),
        };
        let union = union::describe(types, branches);
        return Err(Invalid::new(format!("the union {union} {cause}")));
    }
    Ok(())
}
