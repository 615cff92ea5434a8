//! Converts scalar values, including their logical types, to and from JSON.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chronik_types::Decimal;

use super::binary::{self, Fault, Input};
use super::java_json::{excerpt, is_integer};
use super::model::{Kind, Logical, Type, number};
use super::{time, union};
use crate::decimal;
use crate::json::Json;

/// A value as it is in a payload.
#[derive(Clone, Copy)]
pub(super) enum Scalar<'a> {
    Null,
    Boolean(bool),
    Integer(i64),
    Float(f32),
    Double(f64),
    Bytes(&'a [u8]),
    /// A string, or the symbol of an enum.
    Text(&'a str),
}

/// How well a JSON value suits a type. A union prefers an exact fit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fit {
    /// The value has the same form that decoding the type produces.
    Exact,
    /// The value is converted, or rounded to a float.
    Loose,
}

/// Checks the constraints that the logical type adds to its underlying type.
pub(super) fn check(of: &Type, value: Scalar<'_>) -> Result<(), Fault> {
    match (of.logical, value) {
        (Some(Logical::Decimal { precision, .. }), Scalar::Bytes(bytes))
            if !Decimal::has_precision(bytes, precision as usize) =>
        {
            let digits_max = Decimal::DIGITS_MAX.min(precision as usize);
            let cause = format!("the decimal has more than {digits_max} digits");
            Err(Fault::new(cause))
        }
        (Some(Logical::BigDecimal), Scalar::Bytes(bytes)) => {
            let is_valid = Decimal::has_precision(split_big_decimal(bytes)?.0, usize::MAX);
            is_valid.then_some(()).ok_or_else(too_many_digits)
        }
        (Some(Logical::Uuid), Scalar::Text(text)) if parse_uuid(text).is_none() => {
            Err(Fault::new("the string is not a UUID"))
        }
        _ => Ok(()),
    }
}

pub(super) fn to_json(of: &Type, value: Scalar<'_>) -> Result<Json, Fault> {
    let decimal = |bytes, scale| match Decimal::from_bytes(bytes, scale) {
        Some(decimal) => Ok(decimal::to_json(&decimal)),
        None => Err(too_many_digits()),
    };
    let text = match (of.logical, value) {
        (Some(Logical::Decimal { scale, .. }), Scalar::Bytes(bytes)) => {
            return decimal(bytes, scale);
        }
        (Some(Logical::BigDecimal), Scalar::Bytes(bytes)) => {
            let (bytes, scale) = split_big_decimal(bytes)?;
            return decimal(bytes, scale);
        }
        (Some(Logical::Temporal(temporal)), Scalar::Integer(value)) => {
            time::format(temporal, value)
        }
        (Some(Logical::Duration), Scalar::Bytes(bytes)) => time::format_duration(bytes),
        (Some(Logical::Uuid), Scalar::Bytes(bytes)) => bytes.try_into().ok().map(format_uuid),
        _ => None,
    };
    Ok(match (text, value) {
        (Some(text), _) => Json::String(text),
        (None, Scalar::Null) => Json::Null,
        (None, Scalar::Boolean(value)) => Json::Bool(value),
        (None, Scalar::Integer(value)) => Json::Number(value.to_string()),
        (None, Scalar::Float(value)) => floating(format!("{value:?}")),
        (None, Scalar::Double(value)) => floating(format!("{value:?}")),
        (None, Scalar::Bytes(bytes)) => Json::String(STANDARD.encode(bytes)),
        (None, Scalar::Text(text)) => Json::String(text.to_owned()),
    })
}

fn floating(text: String) -> Json {
    match text.as_str() {
        "NaN" | "inf" | "-inf" => Json::String(text.replace("inf", "Infinity")),
        _ => Json::Number(text),
    }
}

/// A `big-decimal` holds its digits as bytes with a length, and then its scale.
fn split_big_decimal(bytes: &[u8]) -> Result<(&[u8], i32), Fault> {
    let mut input = Input(bytes);
    match (input.bytes(), input.int()) {
        (Ok(digits), Ok(scale)) if input.0.is_empty() => Ok((digits, scale)),
        _ => Err(Fault::new("the bytes are not a big-decimal")),
    }
}

fn too_many_digits() -> Fault {
    let digits_max = Decimal::DIGITS_MAX;
    Fault::new(format!("the decimal has more than {digits_max} digits"))
}

fn format_uuid(bytes: [u8; 16]) -> String {
    let mut text = format!("{:032x}", u128::from_be_bytes(bytes));
    for position in [8, 13, 18, 23] {
        text.insert(position, '-');
    }
    text
}

/// Parses a UUID. Hyphens are optional, because some serializers omit them.
fn parse_uuid(text: &str) -> Option<[u8; 16]> {
    let mut value = 0_u128;
    let mut count = 0_usize;
    for c in text.chars().filter(|c| *c != '-') {
        value = value << 4 | u128::from(c.to_digit(16)?);
        count += 1;
    }
    (count == 32).then(|| value.to_be_bytes())
}

/// Appends the value, or nothing if it does not suit the type.
pub(super) fn write(of: &Type, json: &Json, out: &mut Vec<u8>) -> Option<Fit> {
    match (&of.kind, json) {
        (Kind::Null, Json::Null) => {}
        (Kind::Boolean, Json::Bool(value)) => out.push(u8::from(*value)),
        (Kind::Int | Kind::Long, _) => {
            let (value, fit) = integer(of, json)?;
            binary::write_long(out, value);
            return Some(fit);
        }
        (Kind::Float | Kind::Double, _) => return write_floating(&of.kind, json, out),
        (Kind::String, Json::String(text)) => {
            if of.logical == Some(Logical::Uuid) {
                parse_uuid(text)?;
            }
            binary::write_bytes(out, text.as_bytes());
        }
        (Kind::Enum(enumeration), Json::String(symbol)) => {
            binary::write_count(out, enumeration.symbols.get_index_of(symbol)?);
        }
        (Kind::Bytes | Kind::Fixed(_), _) => {
            let (bytes, fit) = bytes(of, json)?;
            match of.kind {
                Kind::Fixed(_) => out.extend(bytes),
                _ => binary::write_bytes(out, &bytes),
            }
            return Some(fit);
        }
        _ => return None,
    }
    Some(Fit::Exact)
}

fn integer(of: &Type, json: &Json) -> Option<(i64, Fit)> {
    let (value, fit) = match (of.logical, json) {
        (Some(Logical::Temporal(temporal)), Json::String(text)) => {
            (time::parse(temporal, text)?, Fit::Exact)
        }
        (Some(_), _) => (number(json)?, Fit::Loose),
        (None, _) => (number(json)?, Fit::Exact),
    };
    (matches!(of.kind, Kind::Long) || i32::try_from(value).is_ok()).then_some((value, fit))
}

fn write_floating(kind: &Kind, json: &Json, out: &mut Vec<u8>) -> Option<Fit> {
    let (text, is_number) = match json {
        Json::Number(text) => (text, true),
        Json::String(text) if ["NaN", "Infinity", "-Infinity"].contains(&text.as_str()) => {
            (text, false)
        }
        _ => return None,
    };
    let is_in_range = |is_finite: bool| is_finite || !is_number;
    let double = text.parse::<f64>().ok();
    let double = double.filter(|value| is_in_range(value.is_finite()))?;
    let mut is_exact = !is_number || !is_integer(text);
    if matches!(kind, Kind::Float) {
        let float = text.parse::<f32>().ok();
        let float = float.filter(|value| is_in_range(value.is_finite()))?;
        is_exact &= !is_number || format!("{float:e}").parse() == Ok(double);
        out.extend(float.to_le_bytes());
    } else {
        out.extend(double.to_le_bytes());
    }
    Some(if is_exact { Fit::Exact } else { Fit::Loose })
}

/// The content of a `bytes` or `fixed` value, without a length.
pub(super) fn bytes(of: &Type, json: &Json) -> Option<(Vec<u8>, Fit)> {
    let size = match of.kind {
        Kind::Fixed(size) => Some(size),
        _ => None,
    };
    let bytes = match of.logical {
        Some(Logical::Decimal { precision, scale }) => {
            let (decimal, given_scale) = decimal::from_json(json)?;
            let is_exact = given_scale == scale && matches!(json, Json::Number(_));
            let decimal = decimal.rescale(scale)?;
            let is_too_wide = size.is_some_and(|size| size > crate::TEXT_BYTES_MAX);
            if decimal.precision() > precision as usize || is_too_wide {
                return None;
            }
            let fit = if is_exact { Fit::Exact } else { Fit::Loose };
            return Some((decimal.to_bytes(size)?, fit));
        }
        Some(Logical::BigDecimal) => {
            let (decimal, scale) = decimal::from_json(json)?;
            let mut bytes = Vec::new();
            binary::write_bytes(&mut bytes, &decimal.to_bytes(None)?);
            binary::write_long(&mut bytes, scale.into());
            return Some((bytes, Fit::Loose));
        }
        Some(Logical::Uuid) => parse_uuid(json.as_str()?)?.to_vec(),
        Some(Logical::Duration) => time::parse_duration(json.as_str()?)?,
        Some(Logical::Temporal(_)) | None => STANDARD.decode(json.as_str()?).ok()?,
    };
    let has_size = size.is_none_or(|size| size == bytes.len());
    has_size.then_some((bytes, Fit::Exact))
}

/// The error for a value that does not suit the type.
pub(super) fn mismatch(of: &Type, json: &Json) -> Fault {
    let expected = match (of.logical, &of.kind) {
        (Some(Logical::Decimal { precision, scale }), _) => format!(
            "a decimal with at most {} digits before the point and {scale} after it",
            precision - scale
        ),
        (Some(Logical::BigDecimal), _) => "a decimal number".to_owned(),
        (Some(Logical::Uuid), _) => "a UUID".to_owned(),
        (Some(Logical::Duration), _) => "a duration such as \"P1M2DT3.500S\"".to_owned(),
        (Some(Logical::Temporal(temporal)), _) => time::describe(temporal),
        (None, Kind::Null) => "null".to_owned(),
        (None, Kind::Boolean) => "true or false".to_owned(),
        (None, Kind::Int) => "an int (a whole number of 32 bits)".to_owned(),
        (None, Kind::Long) => "a long (a whole number of 64 bits)".to_owned(),
        (None, Kind::Bytes) => "bytes in base64".to_owned(),
        (None, Kind::Fixed(size)) => format!("{size} bytes in base64"),
        (None, Kind::Enum(enumeration)) => {
            let symbols = union::list(enumeration.symbols.iter().map(String::as_str));
            format!("one of the symbols {symbols}")
        }
        (None, Kind::Array(_)) => "an array".to_owned(),
        (None, Kind::Map(_) | Kind::Record(_)) => format!("an object for the {of}"),
        (None, Kind::Float | Kind::Double | Kind::String | Kind::Union(_)) => format!("a {of}"),
    };
    Fault::new(format!("expected {expected}, but found {}", excerpt(json)))
}
