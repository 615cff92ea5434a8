//! The built-in messages that JSON shows as something other than an object of their fields.
//!
//! If a message's field values do not fit its special JSON form, as with a date without a year, the message is shown as
//! an ordinary object.

use chronik_types::Decimal;
use chrono::{DateTime, Datelike, NaiveDate, NaiveTime, SecondsFormat, Timelike};

use super::fault::Fault;
use super::layout::Layout;
use super::raw::{self, Raw, WireType};
use super::scalar::number_text;
use crate::decimal;
use crate::json::Json;
use crate::protobuf::model::{Message, Type};
use crate::protobuf::{builtin, print};

/// The valid range of a timestamp's seconds. `timestamp.proto` allows the years 1 to 9999.
const TIMESTAMP_SECONDS: std::ops::RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;
/// The longest duration that `duration.proto` allows, which is 10,000 years.
const DURATION_SECONDS_MAX: u64 = 315_576_000_000;
const NANOS_PER_SECOND: i64 = 1_000_000_000;

#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Form {
    #[default]
    Object,
    /// Shown as the value of the message's only field.
    Wrapper,
    /// `google.protobuf.Value`, shown as the value of the field that is set.
    Value,
    /// `google.protobuf.Any`, shown as `@type` followed by the fields of the embedded message.
    Any,
    Text(Text),
}

/// A built-in message that JSON shows as a single string or number. It has at most four scalar fields, numbered from 1.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Text {
    Timestamp,
    Duration,
    Date,
    TimeOfDay,
    Decimal,
}

impl Form {
    /// Returns the JSON form of a message. A referenced schema may redefine a built-in message. The redefined message
    /// keeps the special JSON form only if it has the same fields as the built-in one.
    pub(super) fn of(message: &Message) -> Self {
        let form = match message.full_name.as_str() {
            ".google.protobuf.Any" => Self::Any,
            ".google.protobuf.Value" => Self::Value,
            ".google.protobuf.Timestamp" => Self::Text(Text::Timestamp),
            ".google.protobuf.Duration" => Self::Text(Text::Duration),
            ".google.type.Date" => Self::Text(Text::Date),
            ".google.type.TimeOfDay" => Self::Text(Text::TimeOfDay),
            ".confluent.type.Decimal" => Self::Text(Text::Decimal),
            ".google.protobuf.Struct" | ".google.type.Decimal" => Self::Wrapper,
            name => match name.strip_prefix(".google.protobuf.") {
                Some(name) if name.ends_with("Value") && message.fields.len() == 1 => Self::Wrapper,
                _ => return Self::Object,
            },
        };
        let files = builtin::linked().iter();
        let mut builtins = files.flat_map(|(_, file)| &file.types.messages);
        match builtins.find(|builtin| builtin.full_name == message.full_name) {
            Some(builtin) if signature(builtin).eq(signature(message)) => form,
            _ => Self::Object,
        }
    }
}

fn signature(message: &Message) -> impl Iterator<Item = (i32, &str, String, Option<&str>)> {
    message.all_fields().map(|(field, oneof)| {
        let ty = match &field.ty {
            Type::Named(name) => name.full.to_string(),
            other => print::type_text(other),
        };
        let oneof = oneof.map(|oneof| oneof.name.as_str());
        (field.number, print::label_text(field.label), ty, oneof)
    })
}

/// Returns the index of the `google.protobuf.Value` field that holds this kind of JSON value.
pub(super) fn field_of_value(json: &Json) -> usize {
    match json {
        Json::Null => 0,
        Json::Number(_) => 1,
        Json::String(_) => 2,
        Json::Bool(_) => 3,
        Json::Object(_) => 4,
        Json::Array(_) => 5,
    }
}

/// Finds the message that a type URL names. The URL is never fetched.
pub(super) fn type_of_any(layout: &Layout, url: &str) -> Option<usize> {
    layout.positions.get(url.rsplit_once('/')?.1).copied()
}

impl Text {
    /// Returns JSON, or `None` if the fields are outside the type's range.
    pub(super) fn write(self, fields: [Raw; 4]) -> Option<String> {
        let seconds = fields[0].number() as i64;
        let [a, b, c, d] = fields.map(|field| field.number() as u32);
        let is_fraction = |nanos: u32| i64::from(nanos) < NANOS_PER_SECOND;
        let text = match self {
            Self::Timestamp if TIMESTAMP_SECONDS.contains(&seconds) && is_fraction(b) => {
                DateTime::from_timestamp(seconds, b)?.to_rfc3339_opts(SecondsFormat::AutoSi, true)
            }
            Self::Duration => duration_text(seconds, (b as i32).into())?,
            Self::Date if (1..=9999).contains(&a) => {
                NaiveDate::from_ymd_opt(a as i32, b, c)?.to_string()
            }
            Self::TimeOfDay if is_fraction(d) => {
                NaiveTime::from_hms_nano_opt(a, b, c, d)?.to_string()
            }
            Self::Decimal => {
                let decimal = Decimal::from_bytes(fields[0].bytes(), c as i32)?;
                return Some(decimal::to_json(&decimal).to_string());
            }
            Self::Timestamp | Self::Date | Self::TimeOfDay => return None,
        };
        Some(format!("\"{text}\""))
    }

    /// Parses the JSON form and returns the encoded message.
    pub(super) fn read(self, json: &Json) -> Result<Vec<u8>, Fault> {
        let bytes = number_text(json).and_then(|text| match self {
            Self::Timestamp => timestamp(text),
            Self::Duration => duration(text),
            Self::Date => date(text),
            Self::TimeOfDay => time_of_day(text),
            Self::Decimal => decimal(json),
        });
        let expected = match self {
            Self::Timestamp => "a time such as \"2024-05-31T12:00:00Z\", or seconds since 1970",
            Self::Duration => "a duration such as \"1.5s\"",
            Self::Date => "a date such as \"2024-05-31\"",
            Self::TimeOfDay => "a time of day such as \"12:00:00\"",
            Self::Decimal => "a decimal number",
        };
        bytes.ok_or_else(|| Fault::expected(expected, json))
    }
}

fn duration_text(seconds: i64, nanos: i64) -> Option<String> {
    let is_valid = seconds.unsigned_abs() <= DURATION_SECONDS_MAX
        && nanos.abs() < NANOS_PER_SECOND
        && seconds.signum() * nanos.signum() >= 0;
    is_valid.then(|| {
        let sign = if seconds < 0 || nanos < 0 { "-" } else { "" };
        let fraction = format!(".{:09}", nanos.abs());
        let fraction = fraction.trim_end_matches("000").trim_end_matches('.');
        format!("{sign}{}{fraction}s", seconds.abs())
    })
}

fn timestamp(text: &str) -> Option<Vec<u8>> {
    let (seconds, nanos) = match seconds_and_nanos(text) {
        Some((seconds, nanos)) if nanos < 0 => (seconds - 1, nanos + NANOS_PER_SECOND),
        Some(both) => both,
        None => {
            let time = DateTime::parse_from_rfc3339(text).ok()?;
            (time.timestamp(), exact_nanos(text, time.nanosecond())?)
        }
    };
    TIMESTAMP_SECONDS
        .contains(&seconds)
        .then(|| integers(&[seconds, nanos]))
}

fn duration(text: &str) -> Option<Vec<u8>> {
    let (seconds, nanos) = seconds_and_nanos(text.strip_suffix('s').unwrap_or(text))?;
    Some(integers(&[seconds, nanos]))
}

fn date(text: &str) -> Option<Vec<u8>> {
    let date = text.parse::<NaiveDate>().ok()?;
    let fields = [date.year().into(), date.month().into(), date.day().into()];
    (1..=9999).contains(&date.year()).then(|| integers(&fields))
}

fn time_of_day(text: &str) -> Option<Vec<u8>> {
    let time = text.parse::<NaiveTime>().ok()?;
    let [hour, minute, second] = [time.hour(), time.minute(), time.second()].map(i64::from);
    let nanos = exact_nanos(text, time.nanosecond())?;
    Some(integers(&[hour, minute, second, nanos]))
}

/// Encodes a decimal. Precision and scale come from the number as it is written, as in Confluent's serializers.
fn decimal(json: &Json) -> Option<Vec<u8>> {
    let (decimal, scale) = decimal::from_json(json)?;
    let unscaled = decimal.to_bytes(None)?;
    let precision = decimal.precision().max(1);
    let mut out = Vec::new();
    let key = (1, WireType::LengthDelimited);
    raw::put_field(&mut out, key, Raw::Bytes(&unscaled));
    out.extend(integers(&[0, precision as i64, scale.into()]));
    Some(out)
}

/// Returns `nanos`, which chrono parsed from `text`, if it is exact. Returns `None` if chrono dropped non-zero fraction
/// digits or read a leap second.
fn exact_nanos(text: &str, nanos: u32) -> Option<i64> {
    let fraction = text.split_once('.').map_or("", |(_, rest)| rest);
    let digits = fraction.bytes().take_while(u8::is_ascii_digit);
    let is_exact = digits.skip(9).all(|digit| digit == b'0');
    Some(i64::from(nanos)).filter(|nanos| is_exact && *nanos < NANOS_PER_SECOND)
}

/// Splits a decimal number of seconds into seconds and nanoseconds. Both parts have the sign of the number.
fn seconds_and_nanos(text: &str) -> Option<(i64, i64)> {
    let (sign, digits) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    if fraction.len() > 9 || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let seconds = whole
        .parse::<u64>()
        .ok()
        .filter(|n| *n <= DURATION_SECONDS_MAX)?;
    let nanos: i64 = format!("{fraction:0<9}").parse().ok()?;
    Some((sign * seconds as i64, sign * nanos))
}

/// Encodes the values as the fields 1, 2 and so on, omitting values that are zero.
fn integers(fields: &[i64]) -> Vec<u8> {
    let mut out = Vec::new();
    for (number, &value) in (1..).zip(fields).filter(|(_, value)| **value != 0) {
        let key = (number, WireType::Varint);
        raw::put_field(&mut out, key, Raw::Number(value as u64));
    }
    out
}
