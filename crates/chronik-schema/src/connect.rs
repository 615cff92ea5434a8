//! The envelope that Kafka Connect's `JsonConverter` writes with `schemas.enable=true`.

use crate::columns::Walk;
use crate::json::Json;
use crate::{ColumnField, ColumnType};

const DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";

/// A JSON message that carries its own schema: `{"schema": …, "payload": …}`.
#[derive(Debug)]
pub struct Envelope {
    pub schema: Json,
    pub payload: Json,
}

impl Envelope {
    /// A cheap check of whether the bytes could be an envelope, before they are parsed.
    pub fn may_be(bytes: &[u8]) -> bool {
        let members = bytes
            .trim_ascii_start()
            .strip_prefix(b"{")
            .unwrap_or_default()
            .trim_ascii_start();
        members.starts_with(br#""schema""#) || members.starts_with(br#""payload""#)
    }

    /// Returns `None` if `json` is not an envelope.
    pub fn of(json: Json) -> Option<Self> {
        let Json::Object(mut members) = json else {
            return None;
        };
        let schema = members.swap_remove("schema")?;
        let payload = members.swap_remove("payload")?;
        let has_type = match text(&schema, "type")? {
            "struct" => schema.get("fields").is_some(),
            _ => schema.get("optional").is_some(),
        };
        (has_type && members.is_empty()).then_some(Self { schema, payload })
    }

    pub fn type_name(&self) -> Option<&str> {
        text(&self.schema, "name")
    }

    pub fn column_type(&self) -> ColumnType {
        column_type(Some(&self.schema), &mut Walk::default())
    }
}

fn text<'a>(schema: &'a Json, key: &str) -> Option<&'a str> {
    schema.get(key)?.as_str()
}

fn column_type(schema: Option<&Json>, walk: &mut Walk) -> ColumnType {
    let Some(schema) = schema else {
        return ColumnType::Json;
    };
    let name = text(schema, "name").unwrap_or_default();
    let logical = ColumnType::of_connect_name(name);
    match text(schema, "type").unwrap_or_default() {
        "boolean" => ColumnType::Boolean,
        "int8" | "int16" | "int32" | "int64" => logical.unwrap_or(ColumnType::Long),
        "float" | "double" => ColumnType::Double,
        "string" => logical.unwrap_or(ColumnType::Text),
        "bytes" if name == DECIMAL => decimal(schema).unwrap_or(ColumnType::Json),
        "bytes" => ColumnType::Bytes,
        "array" => {
            walk.nested(|walk| ColumnType::List(column_type(schema.get("items"), walk).into()))
        }
        // Only a map with string keys becomes a map column, because Connect writes any other map as an array of pairs.
        "map" if schema.get("keys").and_then(|keys| text(keys, "type")) == Some("string") => {
            walk.nested(|walk| ColumnType::Map(column_type(schema.get("values"), walk).into()))
        }
        "struct" => walk.nested(|walk| ColumnType::record(name, fields(schema, walk))),
        _ => ColumnType::Json,
    }
}

fn fields(schema: &Json, walk: &mut Walk) -> Vec<ColumnField> {
    let Some(Json::Array(fields)) = schema.get("fields") else {
        return Vec::new();
    };
    let field = |field| {
        Some(ColumnField::named(
            text(field, "field")?,
            column_type(Some(field), walk),
        ))
    };
    fields.iter().filter_map(field).collect()
}

fn decimal(schema: &Json) -> Option<ColumnType> {
    let parameter = |name| text(schema.get("parameters")?, name)?.parse::<i32>().ok();
    let scale = parameter("scale")?;
    let precision = parameter("connect.decimal.precision")
        .unwrap_or(0)
        .max(scale);
    Some(ColumnType::ConnectDecimal {
        scale,
        kind: ColumnType::decimal(precision, scale).into(),
    })
}
