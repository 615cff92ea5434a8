//! Converts one decoded scalar value.

use std::ops::RangeInclusive;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chronik_iceberg::data_file::Value;
use chronik_schema::ColumnType;
use chronik_schema::json::Json;
use chronik_types::Decimal;
use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime};

const DAY_MICROS: i64 = 86_400_000_000;
/// The years 1 to 9999, in days since the Unix epoch. A date outside this range is not stored in its column, because it
/// would fail the whole query in Python readers.
const DAYS: RangeInclusive<i64> = -719_162..=2_932_896;
const DECIMAL_PRECISION: usize = 38;

/// A converted value, and a description of how it differs from the value in the record.
type Converted = (Value<'static>, Option<&'static str>);

pub(super) fn text(text: String) -> Value<'static> {
    Value::Bytes(text.into_bytes().into())
}

/// Returns `None` if the value does not fit the column type. `is_text` means that a number is the record's original
/// text, and was not printed from a double.
pub(super) fn convert(of: &ColumnType, json: Json, is_text: bool) -> Option<Converted> {
    let exact = match (of, json) {
        (ColumnType::Json, json) => text(json.to_string()),
        (ColumnType::Text | ColumnType::Symbol, Json::String(value))
        | (ColumnType::Symbol, Json::Number(value)) => text(value),
        (ColumnType::Boolean, Json::Bool(value)) => Value::Boolean(value),
        (ColumnType::Long, Json::Number(number)) => Value::Long(integer(&number)?),
        (ColumnType::Double, Json::Number(number)) => {
            let value = number
                .parse()
                .ok()
                .filter(|value: &f64| value.is_finite())?;
            let is_rounded = is_text && !has_digits(value, &number);
            return Some((
                Value::Double(value),
                is_rounded.then_some("is rounded to a double"),
            ));
        }
        (ColumnType::Double, Json::String(name))
            if ["NaN", "Infinity", "-Infinity"].contains(&&*name) =>
        {
            Value::Double(name.parse().ok()?)
        }
        (ColumnType::Decimal { scale }, Json::Number(number)) => {
            Value::Decimal(unscaled(&number, *scale)?)
        }
        (ColumnType::ConnectDecimal { scale, kind }, Json::String(digits)) => {
            return convert(kind, Json::Number(scaled(&digits, *scale)?), is_text);
        }
        (ColumnType::ConnectDecimal { kind, .. }, json) => return convert(kind, json, is_text),
        (ColumnType::VariableDecimal(_), json) => text(variable_decimal(&json)?),
        (ColumnType::Bytes, Json::String(digits)) => {
            Value::Bytes(STANDARD.decode(digits).ok()?.into())
        }
        (ColumnType::Date { takes_days }, json) => {
            let days = days(&json, *takes_days).filter(|days| DAYS.contains(days))?;
            Value::Int(days.try_into().ok()?)
        }
        (
            ColumnType::Timestamp {
                is_utc,
                fraction_digits,
            },
            json,
        ) => {
            let (micros, change) = micros(&json, *is_utc, *fraction_digits)?;
            return DAYS
                .contains(&micros.div_euclid(DAY_MICROS))
                .then_some((Value::Long(micros), change));
        }
        _ => return None,
    };
    Some((exact, None))
}

/// Whether `value` prints as the same decimal as `number`, the text that it was parsed from. If not, parsing has
/// rounded it.
fn has_digits(value: f64, number: &str) -> bool {
    let reduced = |text: &str| Decimal::parse(text).map(Decimal::reduced);
    (number.len() <= f64::DIGITS as usize && value.is_normal())
        || reduced(number) == reduced(&format!("{value:e}"))
}

/// Parses an integer. In JSON Schema, `1.0` and `1e3` are integers too.
fn integer(number: &str) -> Option<i64> {
    number
        .parse()
        .ok()
        .or_else(|| unscaled(number, 0)?.try_into().ok())
}

fn unscaled(number: &str, scale: u8) -> Option<i128> {
    let decimal = Decimal::parse(number)?.rescale(scale.into())?;
    let bytes =
        (decimal.precision() <= DECIMAL_PRECISION).then(|| decimal.to_bytes(Some(16)))??;
    Some(i128::from_be_bytes(bytes.try_into().ok()?))
}

/// Decodes a decimal from base64-encoded two's complement.
fn scaled(digits: &str, scale: i32) -> Option<String> {
    Some(Decimal::from_bytes(&STANDARD.decode(digits).ok()?, scale)?.plain())
}

pub(super) fn variable_decimal(json: &Json) -> Option<String> {
    match (json, json.get("scale")?) {
        (Json::Object(members), Json::Number(scale)) if members.len() == 2 => {
            scaled(json.get("value")?.as_str()?, scale.parse().ok()?)
        }
        _ => None,
    }
}

fn days(json: &Json, takes_days: bool) -> Option<i64> {
    if let Json::Number(number) = json {
        return integer(number).filter(|_| takes_days);
    }
    // The year must have four digits, because chrono would read 26-01-02 as a day in the year 26.
    let date = json
        .as_str()
        .filter(|text| text.find('-') == Some(4))?
        .parse::<NaiveDate>()
        .ok()?;
    Some(date.and_time(NaiveTime::MIN).and_utc().timestamp_micros() / DAY_MICROS)
}

fn micros(
    json: &Json,
    is_utc: bool,
    fraction_digits: Option<u32>,
) -> Option<(i64, Option<&'static str>)> {
    const CUT: &str = "is cut to microseconds";
    if let Json::Number(number) = json {
        let micros = i128::from(integer(number)?) * 1_000_000;
        let per_second = 10_i128.pow(fraction_digits?);
        return Some((
            micros.div_euclid(per_second).try_into().ok()?,
            (micros % per_second != 0).then_some(CUT),
        ));
    }
    let text = json.as_str()?;
    let time = if is_utc {
        DateTime::parse_from_rfc3339(text).ok()?.to_utc()
    } else {
        text.parse::<NaiveDateTime>().ok()?.and_utc()
    };
    let fraction = text
        .split_once('.')
        .map_or("", |(_, rest)| rest)
        .bytes()
        .take_while(u8::is_ascii_digit);
    let change = match time.timestamp_subsec_millis() {
        1_000.. => Some("is a leap second"),
        _ => fraction.skip(6).any(|digit| digit != b'0').then_some(CUT),
    };
    Some((time.timestamp_micros(), change))
}

pub(super) const fn describe(of: &ColumnType) -> &'static str {
    match of {
        ColumnType::Boolean => "true or false",
        ColumnType::Long => "an integer of 64 bits",
        ColumnType::Double => "a number",
        ColumnType::Decimal { .. } | ColumnType::ConnectDecimal { .. } => "a decimal of 38 digits",
        ColumnType::VariableDecimal(_) => "a decimal with its scale",
        ColumnType::Date { .. } => "a date in the years 1 to 9999",
        ColumnType::Timestamp { is_utc: true, .. } => {
            "a timestamp with a time zone in the years 1 to 9999"
        }
        ColumnType::Timestamp { .. } => "a timestamp in the years 1 to 9999",
        ColumnType::Bytes => "bytes in base64",
        _ => "a string",
    }
}
