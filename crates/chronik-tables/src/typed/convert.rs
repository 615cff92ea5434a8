//! Turns a decoded value into the values of its columns. A part that does not fit is null, and the others stay.

use std::ops::RangeInclusive;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chronik_iceberg::data_file::Value;
use chronik_schema::ColumnType;
use chronik_schema::json::Json;
use chronik_types::Decimal;
use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime};

use super::binding::{Binding, Items, Record, WHOLE};

const DAY_MICROS: i64 = 86_400_000_000;
/// The years 1 to 9999. Python's readers fail a whole query on any other.
const DAYS: RangeInclusive<i64> = -719_162..=2_932_896;
const DECIMAL_PRECISION: usize = 38;
/// The values that a row may hold in memory, null ones included. A few bytes can encode thousands of them.
const VALUES_MAX: usize = 500_000;
/// A value takes the memory of this many null entries of a column.
const ENTRIES_PER_VALUE: usize = 8;

/// Refuses a value whose tree alone would be too large, before it is built.
pub(super) fn parse(json: &str) -> Result<Json, String> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let begins_value = |byte: &u8| {
        is_quoted ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        !is_quoted && b",[{".contains(byte)
    };
    match json.len() > VALUES_MAX && json.bytes().filter(begins_value).count() > VALUES_MAX {
        true => Err(format!("it has more than {VALUES_MAX} values")),
        false => Json::parse(json).map_err(|cause| cause.to_string()),
    }
}

/// The values by the positions of the table's columns, and the first part that does not fit.
pub(super) fn row(binding: &Binding, json: Json) -> (Vec<Value<'static>>, Option<String>) {
    let mut conversion = Conversion {
        path: Vec::new(),
        misfit: None,
        values_left: VALUES_MAX,
    };
    match conversion.value(binding, json) {
        Value::Struct(values) => (values, conversion.misfit),
        _ => (Vec::new(), conversion.misfit),
    }
}

struct Conversion<'a> {
    /// The fields around the current value.
    path: Vec<&'a str>,
    misfit: Option<String>,
    values_left: usize,
}

impl<'a> Conversion<'a> {
    fn value(&mut self, binding: &'a Binding, json: Json) -> Value<'static> {
        let count = match (binding, &json) {
            (_, Json::Null) => return Value::Null,
            (Binding::Record(record) | Binding::Whole(record), _) => record.width,
            (Binding::List(of), Json::Array(items)) => {
                items.len() * (1 + of.leaves / ENTRIES_PER_VALUE)
            }
            (Binding::Map(of), Json::Object(members)) => {
                members.len() * (2 + of.leaves / ENTRIES_PER_VALUE)
            }
            _ => 0,
        };
        let Some(left) = self.values_left.checked_sub(count) else {
            return self.misfit(format_args!("takes the record beyond {VALUES_MAX} values"));
        };
        self.values_left = left;
        match (binding, json) {
            (Binding::Branch(name, binding), Json::Object(mut members))
                if members.len() == 1 && members.contains_key(name) =>
            {
                let wrapped = members.pop().map_or(Json::Null, |(_, json)| json);
                self.value(binding, wrapped)
            }
            (Binding::Branch(_, binding), json) => self.value(binding, json),
            (Binding::Whole(record), json) => self.record(record, [(WHOLE.to_owned(), json)]),
            (Binding::Record(record), Json::Object(members)) => self.record(record, members),
            (Binding::List(Items { binding, .. }), Json::Array(items)) => {
                let items = items.into_iter().map(|item| self.value(binding, item));
                Value::List(items.collect())
            }
            (Binding::Map(Items { binding, .. }), Json::Object(members)) => {
                let entry = |(key, json)| [text(key), self.value(binding, json)];
                Value::Map(members.into_iter().map(entry).collect())
            }
            (Binding::Leaf(of), json) => leaf(of, json)
                .unwrap_or_else(|| self.misfit(format_args!("is not {}", describe(of)))),
            (Binding::List(_), _) => self.misfit(format_args!("is not an array")),
            (Binding::Record(_) | Binding::Map(_), _) => {
                self.misfit(format_args!("is not an object"))
            }
        }
    }

    fn record(
        &mut self,
        record: &'a Record,
        members: impl IntoIterator<Item = (String, Json)>,
    ) -> Value<'static> {
        let mut values = vec![Value::Null; record.width];
        for (name, json) in members {
            match record.fields.get_key_value(&name) {
                _ if json == Json::Null => {}
                Some((name, Some((position, binding)))) => {
                    self.path.push(name);
                    values[*position] = self.value(binding, json);
                    self.path.pop();
                }
                Some((_, None)) => drop(self.misfit(format_args!(
                    "has the field {name:.100}, for which the table has no more columns"
                ))),
                None => drop(self.misfit(format_args!(
                    "has the field {name:.100}, which its schema does not declare"
                ))),
            }
        }
        Value::Struct(values)
    }

    fn misfit(&mut self, problem: std::fmt::Arguments<'_>) -> Value<'static> {
        self.misfit.get_or_insert_with(|| match &self.path[..] {
            [] => format!("it {problem}"),
            path => format!("{:.300} {problem}", path.join(".")),
        });
        Value::Null
    }
}

fn text(text: String) -> Value<'static> {
    Value::Bytes(text.into_bytes().into())
}

fn leaf(of: &ColumnType, json: Json) -> Option<Value<'static>> {
    Some(match (of, json) {
        (ColumnType::Json, json) => text(json.to_string()),
        (ColumnType::Text | ColumnType::Symbol, Json::String(value))
        | (ColumnType::Symbol, Json::Number(value)) => text(value),
        (ColumnType::Boolean, Json::Bool(value)) => Value::Boolean(value),
        (ColumnType::Long, Json::Number(number)) => Value::Long(integer(&number)?),
        (ColumnType::Double, Json::Number(number)) => Value::Double(
            number
                .parse()
                .ok()
                .filter(|value: &f64| value.is_finite())?,
        ),
        (ColumnType::Double, Json::String(name))
            if ["NaN", "Infinity", "-Infinity"].contains(&&*name) =>
        {
            Value::Double(name.parse().ok()?)
        }
        (ColumnType::Decimal { scale }, Json::Number(number)) => {
            Value::Decimal(unscaled(&number, *scale)?)
        }
        (ColumnType::Bytes, Json::String(digits)) => {
            Value::Bytes(STANDARD.decode(digits).ok()?.into())
        }
        (ColumnType::Date, json) => {
            let days = Some(days(&json)?).filter(|days| DAYS.contains(days))?;
            Value::Int(days.try_into().ok()?)
        }
        (
            ColumnType::Timestamp {
                is_utc,
                fraction_digits,
            },
            json,
        ) => {
            let micros = micros(&json, *is_utc, *fraction_digits)?;
            DAYS.contains(&micros.div_euclid(DAY_MICROS))
                .then_some(Value::Long(micros))?
        }
        _ => return None,
    })
}

/// To JSON Schema, `1.0` and `1e3` are integers too.
fn integer(number: &str) -> Option<i64> {
    (number.parse().ok()).or_else(|| unscaled(number, 0)?.try_into().ok())
}

fn unscaled(number: &str, scale: u8) -> Option<i128> {
    let decimal = Decimal::parse(number)?.rescale(scale.into())?;
    let bytes =
        (decimal.precision() <= DECIMAL_PRECISION).then(|| decimal.to_bytes(Some(16)))??;
    Some(i128::from_be_bytes(bytes.try_into().ok()?))
}

fn days(json: &Json) -> Option<i64> {
    match json {
        Json::Number(number) => integer(number),
        _ => {
            let midnight = json
                .as_str()?
                .parse::<NaiveDate>()
                .ok()?
                .and_time(NaiveTime::MIN);
            Some(midnight.and_utc().timestamp_micros() / DAY_MICROS)
        }
    }
}

/// Nanoseconds are cut off.
fn micros(json: &Json, is_utc: bool, fraction_digits: u32) -> Option<i64> {
    match json {
        Json::Number(number) => {
            let micros = i128::from(integer(number)?) * 1_000_000;
            micros
                .div_euclid(10_i128.pow(fraction_digits))
                .try_into()
                .ok()
        }
        _ if is_utc => Some(
            DateTime::parse_from_rfc3339(json.as_str()?)
                .ok()?
                .timestamp_micros(),
        ),
        _ => Some(
            json.as_str()?
                .parse::<NaiveDateTime>()
                .ok()?
                .and_utc()
                .timestamp_micros(),
        ),
    }
}

const fn describe(of: &ColumnType) -> &'static str {
    match of {
        ColumnType::Boolean => "true or false",
        ColumnType::Long => "an integer of 64 bits",
        ColumnType::Double => "a number",
        ColumnType::Decimal { .. } => "a decimal of 38 digits",
        ColumnType::Date => "a date in the years 1 to 9999",
        ColumnType::Timestamp { is_utc: true, .. } => {
            "a timestamp with a time zone in the years 1 to 9999"
        }
        ColumnType::Timestamp { .. } => "a timestamp in the years 1 to 9999",
        ColumnType::Bytes => "bytes in base64",
        _ => "a string",
    }
}
