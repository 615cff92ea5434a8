//! Tags on the records and fields of a schema. Clients use them to select the fields that a rule encrypts.
//!
//! ```text
//! format       a tag is in                         a record's path    a field's path
//! Avro         "confluent:tags"                    shop.Order         shop.Order.card
//! JSON Schema  "confluent:tags"                    object             object.lines.array.object.card
//! Protobuf     (confluent.field_meta).tags, or     Order.Line         Order.Line.card
//!              (confluent.message_meta).tags
//! ```

use std::collections::BTreeMap;

use chronik_schema::json::Json;
use chronik_schema::{Format, Schema};
use serde::{Deserialize, Serialize};

use crate::content::null_as_default;
use crate::error::{Code, Error};

const PROPERTY: &str = "confluent:tags";

/// The maximum total size of a schema's paths. Each path repeats the paths of its enclosing types, so the total can be
/// much larger than the schema.
const PATH_BYTES_MAX: usize = 16 << 20;

pub(crate) type Tags = BTreeMap<Entity, Vec<String>>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Entity {
    #[serde(rename = "entityPath")]
    pub(crate) path: String,
    #[serde(rename = "entityType")]
    pub(crate) kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Kind {
    #[serde(rename = "sr_record", alias = "SR_RECORD")]
    Record,
    #[serde(rename = "sr_field", alias = "SR_FIELD")]
    Field,
}

/// An entity with its tags, in the JSON format of requests and responses.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Tagged {
    #[serde(rename = "schemaEntity")]
    pub(crate) entity: Entity,
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) tags: Vec<String>,
}

/// Returns the tags of every record and field that the schema's own text declares, including entities without tags.
pub(crate) fn read(schema: &Schema) -> Result<Tags, Error> {
    if schema.format() == Format::Protobuf {
        let entities = schema.protobuf_tags().into_iter();
        let entities = entities.map(|(path, is_field, tags)| {
            let kind = if is_field { Kind::Field } else { Kind::Record };
            (Entity { path, kind }, tags)
        });
        return Ok(entities.collect());
    }
    let mut all = Tags::new();
    walk(schema, &mut |entity, node| {
        let tags = match node.get(PROPERTY) {
            Some(Json::Array(tags)) => tags.as_slice(),
            _ => &[],
        };
        let tags = tags.iter().filter_map(Json::as_str).map(str::to_owned);
        all.insert(entity, tags.collect());
    })?;
    Ok(all)
}

/// The schema's text with the tags of these entities replaced.
pub(crate) fn write(schema: &Schema, changed: &Tags) -> Result<String, Error> {
    if schema.format() == Format::Protobuf {
        let changed = changed.iter().map(|(entity, tags)| {
            (
                entity.path.clone(),
                entity.kind == Kind::Field,
                tags.clone(),
            )
        });
        return Ok(schema.with_protobuf_tags(&changed.collect::<Vec<_>>()));
    }
    let json = walk(schema, &mut |entity, node| {
        let (Some(tags), Json::Object(members)) = (changed.get(&entity), node) else {
            return;
        };
        if tags.is_empty() {
            members.shift_remove(PROPERTY);
        } else {
            let tags = tags.iter().cloned().map(Json::String).collect();
            members.insert(PROPERTY.to_owned(), Json::Array(tags));
        }
    })?;
    Ok(json.to_string())
}

fn walk(schema: &Schema, visit: &mut dyn FnMut(Entity, &mut Json)) -> Result<Json, Error> {
    let mut json = Json::parse(schema.canonical())?;
    let mut walker = Walker {
        visit,
        path_bytes: 0,
    };
    match schema.format() {
        Format::Avro => walker.avro(&mut json, "")?,
        _ => walker.json(&mut json, "")?,
    }
    Ok(json)
}

/// Visits the records and fields of a schema. The nesting limit of the [`Json`] parser bounds the recursion.
struct Walker<'a> {
    visit: &'a mut dyn FnMut(Entity, &mut Json),
    path_bytes: usize,
}

impl Walker<'_> {
    fn avro(&mut self, node: &mut Json, namespace: &str) -> Result<(), Error> {
        if let Json::Array(branches) = node {
            let mut branches = branches.iter_mut();
            return branches.try_for_each(|branch| self.avro(branch, namespace));
        }
        let text = |key| node.get(key).and_then(Json::as_str);
        let (key, name) = match (text("type"), text("name")) {
            (Some("record" | "error"), Some(name)) => ("fields", Some(name)),
            (Some("array"), _) => ("items", None),
            (Some("map"), _) => ("values", None),
            _ => return Ok(()),
        };
        let Some(name) = name else {
            return member(node, key).map_or(Ok(()), |inner| self.avro(inner, namespace));
        };
        let namespace = text("namespace").unwrap_or(namespace).to_owned();
        let record = self.join(&namespace, name)?;
        self.visit(Kind::Record, &record, node);
        if let Some(Json::Array(fields)) = member(node, key) {
            for field in fields {
                let name = field.get("name").and_then(Json::as_str);
                let path = self.join(&record, name.unwrap_or_default())?;
                self.visit(Kind::Field, &path, field);
                member(field, "type").map_or(Ok(()), |inner| self.avro(inner, &namespace))?;
            }
        }
        Ok(())
    }

    fn json(&mut self, node: &mut Json, path: &str) -> Result<(), Error> {
        let has_type = node.get("type").and_then(Json::as_str) == Some("object");
        if has_type || node.get("properties").is_some() {
            let record = self.join(path, "object")?;
            self.visit(Kind::Record, &record, node);
        }
        let Json::Object(members) = node else {
            return Ok(());
        };
        for (keyword, value) in members {
            let step = match keyword.as_str() {
                "properties" => "object",
                "items" | "prefixItems" => "array",
                "allOf" => "allof",
                "anyOf" => "anyof",
                "oneOf" => "oneof",
                "if" => "conditional.if",
                "then" => "conditional.then",
                "else" => "conditional.else",
                step @ ("not" | "definitions" | "$defs") => step,
                _ => continue,
            };
            let path = self.join(path, step)?;
            match (step, value) {
                ("object" | "definitions" | "$defs", Json::Object(named)) => {
                    for (name, inner) in named {
                        let path = self.join(&path, name)?;
                        if step == "object" {
                            self.visit(Kind::Field, &path, inner);
                        }
                        self.json(inner, &path)?;
                    }
                }
                (_, Json::Array(items)) => {
                    for (index, inner) in items.iter_mut().enumerate() {
                        let path = self.join(&path, &index.to_string())?;
                        self.json(inner, &path)?;
                    }
                }
                (_, inner) => self.json(inner, &path)?,
            }
        }
        Ok(())
    }

    fn visit(&mut self, kind: Kind, path: &str, node: &mut Json) {
        // The JSON Schemas `true` and `false` cannot hold a tag.
        if let Json::Object(_) = node {
            let path = path.to_owned();
            (self.visit)(Entity { path, kind }, node);
        }
    }

    fn join(&mut self, path: &str, step: &str) -> Result<String, Error> {
        self.path_bytes += path.len() + step.len();
        if self.path_bytes > PATH_BYTES_MAX {
            return Err(Code::TooLarge.with(format!(
                "The paths of the schema's fields have more than {} MiB.",
                PATH_BYTES_MAX >> 20
            )));
        }
        let dot = if path.is_empty() { "" } else { "." };
        Ok(format!("{path}{dot}{step}"))
    }
}

fn member<'a>(node: &'a mut Json, key: &str) -> Option<&'a mut Json> {
    match node {
        Json::Object(members) => members.get_mut(key),
        _ => None,
    }
}
