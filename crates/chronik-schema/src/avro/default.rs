//! The defaults of fields, which are JSON in Avro's own form: bytes are characters up to U+00FF, and
//! a logical type has the value of its underlying type.

use super::java_json::{self, excerpt};
use super::model::{Field, Id, Kind, Types, number};
use super::{binary, union};
use crate::json::Json;
use crate::{Budget, DEPTH_MAX, Invalid};

/// Converts a default to the form that Java keeps, where a float or double that is written as a string becomes a
/// number.
pub(super) fn read(kind: &Kind, json: &Json) -> Json {
    match (kind, json.as_str().and_then(java_double)) {
        (Kind::Float | Kind::Double, Some(value)) => java_json::floating(value),
        _ => json.clone(),
    }
}

fn java_double(text: &str) -> Option<f64> {
    let text = text.trim();
    match text.strip_prefix(['+', '-']).unwrap_or(text) {
        "NaN" | "Infinity" => text.parse().ok(),
        digits if digits.starts_with(char::is_alphabetic) => None,
        _ => {
            let without_suffix = text.strip_suffix(['d', 'D', 'f', 'F']);
            without_suffix.unwrap_or(text).parse().ok()
        }
    }
}

/// Checks the defaults of a record's fields. Other types pass.
pub(super) fn check_fields(types: &Types, id: Id, budget: &mut Budget) -> Result<(), Invalid> {
    let Kind::Record(record) = &types[id].kind else {
        return Ok(());
    };
    for (name, field) in &record.fields {
        let (Some(default), expected) = (&field.default, &types[field.type_id]) else {
            continue;
        };
        let is_special_float = matches!(expected.kind, Kind::Float | Kind::Double)
            && default.as_str().and_then(java_double).is_some();
        if is_special_float || fits(types, field.type_id, default, 0, budget)? {
            continue;
        }
        let hint = match default {
            Json::Null => "; a field can be null only if its type is a union with \"null\"",
            _ => "",
        };
        return Err(Invalid::new(format!(
            "in the field {:.200}.{name:.100}: the default {} is not a value of the type {}{hint}",
            types[id].full_name(),
            excerpt(default),
            union::describe_type(types, field.type_id),
        )));
    }
    Ok(())
}

/// Whether the default is a value of the type. Like Java, this accepts any string for an enum or a fixed type.
fn fits(
    types: &Types,
    id: Id,
    json: &Json,
    depth: usize,
    budget: &mut Budget,
) -> Result<bool, Invalid> {
    budget.spend_many(steps(&types[id].kind, json))?;
    if depth > DEPTH_MAX {
        return Ok(false);
    }
    let mut fits = |id: Id, json: &Json| fits(types, id, json, depth + 1, budget);
    let refusal = |result: &Result<bool, Invalid>| *result != Ok(true);
    let first_refusal = match (&types[id].kind, json) {
        (Kind::Null, Json::Null)
        | (Kind::Boolean, Json::Bool(_))
        | (Kind::Float | Kind::Double, Json::Number(_))
        | (Kind::String | Kind::Bytes | Kind::Enum(_) | Kind::Fixed(_), Json::String(_)) => None,
        (Kind::Int, _) => return Ok(number::<i32>(json).is_some()),
        (Kind::Long, _) => return Ok(number::<i64>(json).is_some()),
        (Kind::Array(id), Json::Array(items)) => {
            items.iter().map(|item| fits(*id, item)).find(refusal)
        }
        (Kind::Map(id), Json::Object(members)) => {
            members.values().map(|value| fits(*id, value)).find(refusal)
        }
        (Kind::Record(record), Json::Object(_)) => {
            let mut results = record.fields.iter().map(|(name, field)| {
                member(json, name, field).map_or(Ok(false), |value| fits(field.type_id, value))
            });
            results.find(refusal)
        }
        (Kind::Union(branches), _) => {
            let mut results = branches.iter().map(|id| fits(*id, json));
            return results.find(|fit| *fit != Ok(false)).unwrap_or(Ok(false));
        }
        _ => return Ok(false),
    };
    first_refusal.unwrap_or(Ok(true))
}

/// The budget cost of one value, without the values nested in it. A record costs more, because each of its fields is
/// looked up.
fn steps(kind: &Kind, json: &Json) -> usize {
    match (kind, json) {
        (Kind::Record(record), Json::Object(_)) => {
            1 + record
                .fields
                .keys()
                .map(|name| 1 + name.len() / 32)
                .sum::<usize>()
        }
        _ => 1,
    }
}

fn member<'a>(record: &'a Json, name: &str, field: &'a Field) -> Option<&'a Json> {
    record.get(name).or(field.default.as_ref())
}

/// Appends the default in Avro's binary encoding. Fails if it is not a value of the type, if it contains itself, or if
/// the budget is exhausted.
pub(super) fn write(
    types: &Types,
    (id, json): (Id, &Json),
    depth: usize,
    budget: &mut Budget,
    out: &mut Vec<u8>,
) -> Option<()> {
    let steps = steps(&types[id].kind, json) + json.as_str().map_or(0, str::len);
    if budget.spend_many(steps).is_err() || depth > DEPTH_MAX {
        return None;
    }
    let float = || number::<f64>(json).or_else(|| java_double(json.as_str()?));
    let latin1 =
        |text: &str| -> Option<Vec<u8>> { text.chars().map(|c| u8::try_from(c).ok()).collect() };
    match (&types[id].kind, json) {
        (Kind::Null, Json::Null) => {}
        (Kind::Boolean, Json::Bool(value)) => out.push(u8::from(*value)),
        (Kind::Int, _) => binary::write_long(out, number::<i32>(json)?.into()),
        (Kind::Long, _) => binary::write_long(out, number(json)?),
        (Kind::Float, _) => out.extend((float()? as f32).to_le_bytes()),
        (Kind::Double, _) => out.extend(float()?.to_le_bytes()),
        (Kind::String, Json::String(text)) => binary::write_bytes(out, text.as_bytes()),
        (Kind::Bytes, Json::String(text)) => binary::write_bytes(out, &latin1(text)?),
        (Kind::Fixed(size), Json::String(text)) => {
            out.extend(latin1(text).filter(|bytes| bytes.len() == *size)?);
        }
        (Kind::Enum(enumeration), Json::String(symbol)) => {
            binary::write_count(out, enumeration.symbols.get_index_of(symbol)?);
        }
        (Kind::Array(id), Json::Array(items)) => {
            binary::begin_block(out, items.len());
            for item in items {
                write(types, (*id, item), depth + 1, budget, out)?;
            }
            out.push(0);
        }
        (Kind::Map(id), Json::Object(members)) => {
            binary::begin_block(out, members.len());
            for (key, value) in members {
                budget.spend_many(key.len()).ok()?;
                binary::write_bytes(out, key.as_bytes());
                write(types, (*id, value), depth + 1, budget, out)?;
            }
            out.push(0);
        }
        (Kind::Record(record), Json::Object(_)) => {
            for (name, field) in &record.fields {
                let value = (field.type_id, member(json, name, field)?);
                write(types, value, depth + 1, budget, out)?;
            }
        }
        (Kind::Union(branches), _) => {
            let start = out.len();
            branches.iter().enumerate().find_map(|(index, id)| {
                let is_float = matches!(types[*id].kind, Kind::Float | Kind::Double);
                if is_float && json.as_str().is_some() {
                    return None;
                }
                out.truncate(start);
                binary::write_count(out, index);
                write(types, (*id, json), depth + 1, budget, out)
            })?;
        }
        _ => return None,
    }
    Some(())
}

/// Returns the default as it appears in a normalised schema. Confluent's server reads a union's default as a value of
/// the first branch, and drops a number or a string that does not fit the type.
pub(super) fn normalize(types: &Types, id: Id, json: &Json) -> Option<Json> {
    let inner = |id: Option<Id>, json: &Json| {
        let normalized = id.and_then(|id| normalize(types, id, json));
        normalized.unwrap_or_else(|| json.clone())
    };
    match (&types[id].kind, json) {
        (Kind::Union(branches), _) => normalize(types, *branches.first()?, json),
        (Kind::Float, Json::Number(_)) => match java_json::floating(number::<f64>(json)? as f32) {
            finite @ Json::Number(_) => Some(finite),
            _ => Some(json.clone()),
        },
        (Kind::Double, Json::Number(_)) => Some(java_json::floating(number::<f64>(json)?)),
        (Kind::Int | Kind::Long, Json::Number(_)) => number::<i64>(json).map(|_| json.clone()),
        (Kind::String | Kind::Bytes | Kind::Enum(_) | Kind::Fixed(_), Json::String(_)) => {
            Some(json.clone())
        }
        (Kind::Float | Kind::Double, Json::String(text)) => java_double(text).map(|_| json.clone()),
        (_, Json::Number(_) | Json::String(_)) => None,
        (Kind::Array(id), Json::Array(items)) => Some(Json::Array(
            items.iter().map(|item| inner(Some(*id), item)).collect(),
        )),
        (kind, Json::Object(members)) => {
            let members = members.iter().map(|(key, value)| {
                let id = match kind {
                    Kind::Map(id) => Some(*id),
                    Kind::Record(record) => record.fields.get(key).map(|field| field.type_id),
                    _ => None,
                };
                (key.clone(), inner(id, value))
            });
            Some(Json::Object(members.collect()))
        }
        _ => Some(json.clone()),
    }
}
