//! Converts numbers, booleans, strings, bytes and enums between the wire format and JSON.

use std::fmt::{Debug, Write};
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use prost_types::field_descriptor_proto::Type as Scalar;

use super::fault::Fault;
use super::layout::Enum;
use super::listed;
use super::raw::{self, Raw};
use crate::json::{self, Json};

/// Writes a scalar as JSON. If a varint is too large for a 32-bit type, only its low bits are used, as in every
/// Protobuf library.
pub(super) fn write(out: &mut String, scalar: Scalar, value: Raw) {
    let bits = value.number();
    // Writing to a `String` cannot fail.
    let _ = match scalar {
        Scalar::Int32 | Scalar::Sfixed32 | Scalar::Enum => write!(out, "{}", bits as i32),
        Scalar::Int64 | Scalar::Sfixed64 => write!(out, "{}", bits as i64),
        Scalar::Uint32 | Scalar::Fixed32 => write!(out, "{}", bits as u32),
        Scalar::Uint64 | Scalar::Fixed64 => write!(out, "{bits}"),
        Scalar::Sint32 => write!(out, "{}", raw::unzigzag(u64::from(bits as u32))),
        Scalar::Sint64 => write!(out, "{}", raw::unzigzag(bits)),
        Scalar::Bool => write!(out, "{}", bits != 0),
        Scalar::Float => write_float(out, f32::from_bits(bits as u32)),
        Scalar::Double => write_float(out, f64::from_bits(bits)),
        Scalar::String => json::write_string(out, &String::from_utf8_lossy(value.bytes())),
        Scalar::Bytes | Scalar::Message | Scalar::Group => {
            write!(out, "\"{}\"", STANDARD.encode(value.bytes()))
        }
    };
}

fn write_float(out: &mut String, number: impl Into<f64> + Debug + Copy) -> std::fmt::Result {
    match number.into() {
        f64::INFINITY => out.write_str("\"Infinity\""),
        f64::NEG_INFINITY => out.write_str("\"-Infinity\""),
        wide if wide.is_nan() => out.write_str("\"NaN\""),
        // `Debug` gives the shortest digits, with an exponent for very large and small numbers.
        _ => write!(out, "{number:?}"),
    }
}

pub(super) fn write_enum(out: &mut String, enumeration: &Enum, value: Raw) {
    match enumeration.names.get(&(value.number() as i32)) {
        Some(_) if enumeration.is_null => out.push_str("null"),
        Some(name) => out.extend(["\"", name, "\""]),
        None => write(out, Scalar::Int32, value),
    }
}

/// Converts JSON to a wire value. The result borrows its bytes from `json` or from `buffer`.
pub(super) fn read<'a>(
    scalar: Scalar,
    json: &'a Json,
    buffer: &'a mut Vec<u8>,
) -> Result<Raw<'a>, Fault> {
    let int32 = || integer(json, i32::MIN, i32::MAX).map(i64::from);
    let int64 = || integer(json, i64::MIN, i64::MAX);
    Ok(Raw::Number(match scalar {
        Scalar::Int32 | Scalar::Sfixed32 | Scalar::Enum => int32()? as u64,
        Scalar::Int64 | Scalar::Sfixed64 => int64()? as u64,
        Scalar::Uint32 | Scalar::Fixed32 => integer(json, 0, u32::MAX)?.into(),
        Scalar::Uint64 | Scalar::Fixed64 => integer(json, 0, u64::MAX)?,
        Scalar::Sint32 => raw::zigzag(int32()?),
        Scalar::Sint64 => raw::zigzag(int64()?),
        Scalar::Bool => match json {
            Json::Bool(value) => (*value).into(),
            _ => return Err(Fault::expected("true or false", json)),
        },
        Scalar::Float => float::<f32>(json, "float")?.to_bits().into(),
        Scalar::Double => float::<f64>(json, "double")?.to_bits(),
        Scalar::String => {
            let text = json.as_str().map(|text| Raw::Bytes(text.as_bytes()));
            return text.ok_or_else(|| Fault::expected("a string", json));
        }
        Scalar::Bytes | Scalar::Message | Scalar::Group => {
            let bytes = json.as_str().and_then(|text| {
                let digits = text.trim_end_matches('=');
                STANDARD_NO_PAD
                    .decode(digits)
                    .ok()
                    .or_else(|| URL_SAFE_NO_PAD.decode(digits).ok())
            });
            *buffer = bytes.ok_or_else(|| Fault::expected("bytes in base64", json))?;
            return Ok(Raw::Bytes(buffer));
        }
    }))
}

pub(super) fn read_enum(enumeration: &Enum, json: &Json) -> Result<Raw<'static>, Fault> {
    let number = match json {
        Json::Null if enumeration.is_null => Some(0),
        Json::String(name) => enumeration.numbers.get(name).copied(),
        _ => integer(json, i32::MIN, i32::MAX).ok(),
    };
    let number = number.ok_or_else(|| {
        let names = listed(enumeration.names.values().map(String::as_str));
        Fault::expected(&format!("a value of {} ({names})", enumeration.name), json)
    })?;
    Ok(Raw::Number(i64::from(number) as u64))
}

/// Returns the text of a number. Strings are accepted, because Protobuf's own JSON format also quotes numbers.
pub(super) fn number_text(json: &Json) -> Option<&str> {
    match json {
        Json::Number(text) | Json::String(text) => Some(text),
        _ => None,
    }
}

fn integer<T: FromStr + Debug>(json: &Json, min: T, max: T) -> Result<T, Fault> {
    let number = number_text(json).and_then(|text| {
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        let is_whole = fraction.bytes().all(|digit| digit == b'0');
        whole.parse().ok().filter(|_| is_whole)
    });
    number.ok_or_else(|| Fault::expected(&format!("an integer from {min:?} to {max:?}"), json))
}

fn float<T: FromStr + Into<f64> + Copy>(json: &Json, name: &str) -> Result<T, Fault> {
    let number = number_text(json).and_then(|text| {
        let number = text.parse::<T>().ok()?;
        let is_named = matches!(text, "NaN" | "Infinity" | "-Infinity");
        (is_named || number.into().is_finite()).then_some(number)
    });
    number.ok_or_else(|| Fault::expected(&format!("a number in the range of a {name}"), json))
}
