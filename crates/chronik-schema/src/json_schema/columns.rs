//! The column types of a JSON Schema's subschemas.

use indexmap::IndexMap;

use super::model::{Graph, Id, Shape, TimeFormat, Values};
use crate::columns::Walk;
use crate::json::Json;
use crate::{ColumnField, ColumnType};

pub(super) fn column_type(graph: &Graph, id: Id, walk: &mut Walk) -> ColumnType {
    unless_null(graph, id, walk).unwrap_or(ColumnType::Json)
}

/// Returns the column type of a subschema, or `None` if the subschema allows only null.
fn unless_null(graph: &Graph, id: Id, walk: &mut Walk) -> Option<ColumnType> {
    let id = graph.target(id);
    let node = &graph.nodes[id];
    let expanded = walk.visit(id, |walk| {
        Some(match &node.shape {
            Shape::Null => return None,
            Shape::Boolean => ColumnType::Boolean,
            Shape::String(strings) if strings.is_typed => match strings.format {
                Some(TimeFormat::Date) => ColumnType::Date { takes_days: false },
                Some(TimeFormat::DateTime) => ColumnType::ZONED_TEXT,
                None => ColumnType::Text,
            },
            Shape::Number(numbers) if numbers.is_typed && numbers.is_integer => ColumnType::Long,
            Shape::Number(numbers) if numbers.is_typed => ColumnType::Double,
            Shape::Array(arrays) => match arrays.items {
                Some(id) => {
                    walk.nested(|walk| ColumnType::List(column_type(graph, id, walk).into()))
                }
                None => ColumnType::Json,
            },
            Shape::Object(objects) => walk.nested(|walk| {
                let fields = objects.properties.iter();
                let fields = fields
                    .map(|(name, id)| ColumnField::named(name, column_type(graph, *id, walk)));
                ColumnType::record(node.label.as_deref().unwrap_or_default(), fields.collect())
            }),
            Shape::Enum(values) | Shape::Const(values) => of_constants(values)?,
            Shape::Combined(combinator, parts) => {
                let parts = parts.iter().filter_map(|id| unless_null(graph, *id, walk));
                if combinator.needs_all() {
                    of_all(parts.collect())?
                } else {
                    parts.reduce(of_either)?
                }
            }
            Shape::String(_)
            | Shape::Number(_)
            | Shape::Any
            | Shape::Literal(_)
            | Shape::Reference(_)
            | Shape::Not(_)
            | Shape::Conditional(_) => ColumnType::Json,
        })
    });
    let column = expanded.unwrap_or(Some(ColumnType::Json))?;
    // Connect's converter writes the name of a logical type as the title.
    let named = node.label.as_deref().and_then(ColumnType::of_connect_name);
    let is_suitable = matches!(column, ColumnType::Long | ColumnType::Text);
    Some(named.filter(|_| is_suitable).unwrap_or(column))
}

fn of_constants(values: &Values) -> Option<ColumnType> {
    let of_value = |value: &Json| match value {
        Json::Null => None,
        Json::Bool(_) => Some(ColumnType::Boolean),
        Json::Number(text) if text.parse::<i64>().is_ok() => Some(ColumnType::Long),
        Json::Number(_) => Some(ColumnType::Double),
        Json::String(_) => Some(ColumnType::Text),
        Json::Array(_) | Json::Object(_) => Some(ColumnType::Json),
    };
    values.values().filter_map(of_value).reduce(of_either)
}

fn of_either(one: ColumnType, other: ColumnType) -> ColumnType {
    let is_number = |of: &ColumnType| matches!(of, ColumnType::Long | ColumnType::Double);
    if one == other {
        one
    } else if is_number(&one) && is_number(&other) {
        ColumnType::Double
    } else {
        ColumnType::Json
    }
}

/// Merges the properties of all parts into one record. If no part has properties, returns the first part that has a
/// specific type.
fn of_all(parts: Vec<ColumnType>) -> Option<ColumnType> {
    let mut fields = IndexMap::new();
    let mut first = None;
    for part in parts {
        let ColumnType::Record(more) = part else {
            first = first
                .filter(|first| *first != ColumnType::Json)
                .or(Some(part));
            continue;
        };
        for ColumnField {
            name, kind: column, ..
        } in more
        {
            let known = fields.entry(name).or_insert(ColumnType::Json);
            if *known == ColumnType::Json {
                *known = column;
            }
        }
    }
    if fields.is_empty() {
        first
    } else {
        Some(ColumnType::Record(
            fields
                .into_iter()
                .map(|(name, kind)| ColumnField::named(&name, kind))
                .collect(),
        ))
    }
}
