//! The text of a schema as Java's `Schema.toString` writes it. GUIDs depend on every byte of it.

use std::collections::BTreeSet;

use super::model::{Field, Id, Kind, Logical, Name, Named, Properties, Type, Types};
use super::{default, java_json};
use crate::json::{self, Json};
use crate::{DEPTH_MAX, Invalid};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    AsWritten,
    /// Normalised as by Confluent's server: properties, aliases and the keys of defaults are sorted, `error` becomes
    /// `record`, and a type without a namespace inherits the enclosing one.
    Normalized,
}

/// Prints a schema. A named type is defined where it is first used, unless it is in `imported`.
pub(super) fn print(
    types: &Types,
    root: Id,
    imported: &[Id],
    style: Style,
) -> Result<String, Invalid> {
    let mut printer = Printer {
        types,
        defined: imported.iter().copied().collect(),
        is_normalizing: style == Style::Normalized,
    };
    let json = printer.any_type(root, None, 0)?;
    // Check that the printed text can be parsed again. Inlining definitions at their first use can nest it more deeply
    // than the original text.
    if nesting(&json) > json::NESTING_MAX {
        return Err(too_deep());
    }
    let mut text = String::new();
    java_json::write(&mut text, &json);
    Ok(text)
}

pub(super) fn too_deep() -> Invalid {
    Invalid::new(format!(
        "the schema is nested too deeply: the limits are {DEPTH_MAX} levels of types and {} of JSON",
        json::NESTING_MAX
    ))
}

struct Printer<'a> {
    types: &'a Types,
    defined: BTreeSet<Id>,
    is_normalizing: bool,
}

impl<'a> Printer<'a> {
    fn any_type(&mut self, id: Id, outer: Option<&'a str>, depth: usize) -> Result<Json, Invalid> {
        if depth > DEPTH_MAX {
            return Err(too_deep());
        }
        let printed = &self.types[id];
        let mut object = Properties::new();
        put(&mut object, "type", string(printed.kind.keyword()));
        let mut namespace = outer;
        if let Some(named) = &printed.named {
            if !self.defined.insert(id) {
                return Ok(string(relative(&named.name, outer)));
            }
            namespace = self.name(&mut object, named, outer);
        }
        let mut inner = |id: &Id| self.any_type(*id, namespace, depth + 1);
        match &printed.kind {
            Kind::Union(branches) => {
                let branches: Result<_, _> = branches.iter().map(inner).collect();
                return branches.map(Json::Array);
            }
            Kind::Array(items) => put(&mut object, "items", inner(items)?),
            Kind::Map(values) => put(&mut object, "values", inner(values)?),
            Kind::Record(record) => {
                if record.is_error && !self.is_normalizing {
                    put(&mut object, "type", string("error"));
                }
                let mut fields = Vec::new();
                for (name, field) in &record.fields {
                    let field_type = self.any_type(field.type_id, namespace, depth + 1)?;
                    fields.push(self.field(name, field, field_type));
                }
                put(&mut object, "fields", Json::Array(fields));
            }
            Kind::Enum(enumeration) => {
                let symbols = enumeration.symbols.iter().map(|symbol| string(symbol));
                put(&mut object, "symbols", Json::Array(symbols.collect()));
                if let Some(default) = &enumeration.default {
                    put(&mut object, "default", string(default));
                }
            }
            Kind::Fixed(size) => put(&mut object, "size", Json::Number(size.to_string())),
            kind if printed.properties.is_empty() => return Ok(string(kind.keyword())),
            _ => {}
        }
        self.annotations(&mut object, printed, namespace);
        Ok(Json::Object(object))
    }

    /// Writes a type's name, namespace and doc. Returns the namespace for its nested types.
    fn name(
        &self,
        object: &mut Properties,
        named: &'a Named,
        outer: Option<&'a str>,
    ) -> Option<&'a str> {
        let inherited = outer.filter(|_| self.is_normalizing);
        let namespace = named.name.namespace().or(inherited);
        put(object, "name", string(named.name.simple()));
        if namespace != outer {
            put(object, "namespace", string(namespace.unwrap_or_default()));
        }
        let is_kept = |doc: &&String| !(self.is_normalizing && doc.is_empty());
        if let Some(doc) = named.doc.as_ref().filter(is_kept) {
            put(object, "doc", string(doc));
        }
        namespace
    }

    fn annotations(&self, object: &mut Properties, printed: &Type, namespace: Option<&str>) {
        let leading: &[&str] = match printed.logical.filter(|_| self.is_normalizing) {
            Some(Logical::Decimal { scale: 0, .. }) => &["logicalType", "precision"],
            Some(Logical::Decimal { .. }) => &["logicalType", "precision", "scale"],
            Some(_) => &["logicalType"],
            None => &[],
        };
        for key in leading {
            // The placeholder reserves the key's position, and the real value is set below.
            put(object, key, Json::Null);
        }
        self.properties(object, &printed.properties);
        let named = printed.named.iter();
        let mut aliases: Vec<_> = named.flat_map(|named| &named.aliases).collect();
        if self.is_normalizing {
            aliases.sort_by_key(|&alias| {
                let has_leading_dot = namespace.is_some() && alias.namespace().is_none();
                (!has_leading_dot, alias.full())
            });
        }
        let aliases = aliases.into_iter().map(|alias| relative(alias, namespace));
        put_aliases(object, aliases.collect());
    }

    fn field(&self, name: &str, field: &Field, field_type: Json) -> Json {
        let mut object = Properties::new();
        put(&mut object, "name", string(name));
        put(&mut object, "type", field_type);
        if let Some(doc) = &field.doc {
            put(&mut object, "doc", string(doc));
        }
        let default = match &field.default {
            Some(default) if self.is_normalizing => {
                default::normalize(self.types, field.type_id, default).map(|json| sorted(&json))
            }
            default => default.clone(),
        };
        if let Some(default) = default {
            put(&mut object, "default", default);
        }
        if let Some(order) = field.order {
            put(&mut object, "order", string(order));
        }
        let mut aliases: Vec<_> = field.aliases.iter().map(String::as_str).collect();
        if self.is_normalizing {
            aliases.sort_unstable();
        }
        put_aliases(&mut object, aliases);
        self.properties(&mut object, &field.properties);
        Json::Object(object)
    }

    fn properties(&self, object: &mut Properties, properties: &Properties) {
        object.extend(if self.is_normalizing {
            sorted_members(properties)
        } else {
            properties.clone()
        });
    }
}

/// Returns the shortest spelling of a name within a namespace, avoiding a spelling that could be mistaken for a
/// keyword.
fn relative<'a>(name: &'a Name, namespace: Option<&str>) -> &'a str {
    let simple = name.simple();
    let is_keyword = Kind::primitive(simple).is_some()
        || ["record", "enum", "array", "map", "union", "fixed"].contains(&simple);
    if name.namespace() == namespace && !is_keyword {
        simple
    } else {
        name.full()
    }
}

fn string(text: &str) -> Json {
    Json::String(text.to_owned())
}

fn put(object: &mut Properties, key: &str, value: Json) {
    object.insert(key.to_owned(), value);
}

fn put_aliases(object: &mut Properties, aliases: Vec<&str>) {
    if !aliases.is_empty() {
        let aliases = aliases.into_iter().map(string).collect();
        put(object, "aliases", Json::Array(aliases));
    }
}

fn sorted(json: &Json) -> Json {
    match json {
        Json::Array(items) => Json::Array(items.iter().map(sorted).collect()),
        Json::Object(members) => Json::Object(sorted_members(members)),
        _ => json.clone(),
    }
}

fn sorted_members(members: &Properties) -> Properties {
    let sort_value = |(key, value): (&String, &Json)| (key.clone(), sorted(value));
    let mut members: Properties = members.iter().map(sort_value).collect();
    members.sort_by(|key, _, other, _| key.encode_utf16().cmp(other.encode_utf16()));
    members
}

fn nesting(json: &Json) -> usize {
    match json {
        Json::Array(items) => 1 + items.iter().map(nesting).max().unwrap_or(0),
        Json::Object(members) => 1 + members.values().map(nesting).max().unwrap_or(0),
        _ => 0,
    }
}
