//! Decimals of Avro and Protobuf in JSON.

use chronik_types::Decimal;

use crate::json::Json;

/// Reads a JSON number, or a string that holds one, and returns it with its scale.
pub(crate) fn from_json(json: &Json) -> Option<(Decimal, i32)> {
    let (Json::Number(text) | Json::String(text)) = json else {
        return None;
    };
    let decimal =
        Decimal::parse(text).filter(|decimal| decimal.precision() <= Decimal::DIGITS_MAX)?;
    let scale = decimal.scale().try_into().ok()?;
    Some((decimal, scale))
}

/// Returns a JSON number, or a string if JSON parsers would reject the number as too large.
pub(crate) fn to_json(decimal: &Decimal) -> Json {
    match decimal.precision() as i64 - decimal.scale() {
        ..=300 => Json::Number(decimal.plain()),
        _ => Json::String(decimal.plain()),
    }
}
