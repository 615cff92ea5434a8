//! Dates, times, timestamps and durations in ISO 8601.

use chrono::{DateTime, Datelike, NaiveDate, NaiveDateTime, NaiveTime, Timelike};

use super::model::Temporal;

const DAY_SECONDS: i64 = 86_400;

/// Formats `value` in ISO 8601. Returns `None` for a time that is outside one day, or a date outside the years 0 to
/// 9999.
pub(super) fn format(temporal: Temporal, value: i64) -> Option<String> {
    let (digits, zone) = match temporal {
        Temporal::Date => return Some(at(value.checked_mul(DAY_SECONDS)?)?.date().to_string()),
        Temporal::Timestamp { fraction_digits } => (fraction_digits, "Z"),
        Temporal::Time { fraction_digits } | Temporal::LocalTimestamp { fraction_digits } => {
            (fraction_digits, "")
        }
    };
    let unit = 10_i64.pow(digits);
    let width = digits as usize;
    let seconds = value.div_euclid(unit);
    let fraction = value.rem_euclid(unit);
    let moment = at(seconds)?;
    let time = format!("{}.{fraction:0width$}{zone}", moment.time());
    match temporal {
        Temporal::Time { .. } => (0..DAY_SECONDS).contains(&seconds).then_some(time),
        _ => Some(format!("{}T{time}", moment.date())),
    }
}

fn at(seconds: i64) -> Option<NaiveDateTime> {
    let moment = DateTime::from_timestamp(seconds, 0)?.naive_utc();
    (0..=9999).contains(&moment.year()).then_some(moment)
}

/// Parses ISO 8601 text. Returns `None` for a leap second, or for a fraction of a second that the type would have to
/// round.
pub(super) fn parse(temporal: Temporal, text: &str) -> Option<i64> {
    let since_epoch = |moment: NaiveDateTime| (moment.and_utc().timestamp(), moment.nanosecond());
    let (digits, (seconds, nanos)) = match temporal {
        Temporal::Date => {
            let midnight = text.parse::<NaiveDate>().ok()?.and_time(NaiveTime::MIN);
            return Some(since_epoch(midnight).0 / DAY_SECONDS);
        }
        Temporal::Time { fraction_digits } => {
            let time: NaiveTime = text.parse().ok()?;
            let seconds = time.num_seconds_from_midnight().into();
            (fraction_digits, (seconds, time.nanosecond()))
        }
        Temporal::Timestamp { fraction_digits } => {
            let moment = DateTime::parse_from_rfc3339(text).ok()?.naive_utc();
            (fraction_digits, since_epoch(moment))
        }
        Temporal::LocalTimestamp { fraction_digits } => {
            (fraction_digits, since_epoch(text.parse().ok()?))
        }
    };
    let unit_nanos = 10_u32.pow(9 - digits);
    if nanos >= 1_000_000_000 || nanos % unit_nanos != 0 {
        return None;
    }
    let value = i128::from(seconds) * 10_i128.pow(digits) + i128::from(nanos / unit_nanos);
    value.try_into().ok()
}

/// Describes the values that [`parse`] accepts, for an error message.
pub(super) fn describe(temporal: Temporal) -> String {
    let (name, example, digits) = match temporal {
        Temporal::Date => return "a date such as \"2024-05-17\", or a count of days".to_owned(),
        Temporal::Time { fraction_digits } => ("time", "08:30:00.250", fraction_digits),
        Temporal::Timestamp { fraction_digits } => {
            ("timestamp", "2024-05-17T08:30:00.250Z", fraction_digits)
        }
        Temporal::LocalTimestamp { fraction_digits } => (
            "local timestamp",
            "2024-05-17T08:30:00.250",
            fraction_digits,
        ),
    };
    let unit = match digits {
        3 => "milliseconds",
        6 => "microseconds",
        _ => "nanoseconds",
    };
    format!("a {name} such as \"{example}\" in whole {unit}, or a count of {unit}")
}

/// Formats an Avro duration in ISO 8601. The bytes hold months, days and milliseconds, each as a little-endian `u32`.
pub(super) fn format_duration(bytes: &[u8]) -> Option<String> {
    let ([months, days, millis], []) = bytes.as_chunks() else {
        return None;
    };
    let [months, days, millis] = [*months, *days, *millis].map(u32::from_le_bytes);
    let seconds = millis / 1000;
    let millis = millis % 1000;
    Some(format!("P{months}M{days}DT{seconds}.{millis:03}S"))
}

pub(super) fn parse_duration(text: &str) -> Option<Vec<u8>> {
    let text = text.strip_prefix('P').filter(|rest| !rest.is_empty())?;
    let (mut date, mut time) = text.split_once('T').unwrap_or((text, ""));
    let months = take(&mut date, 'Y')? * 12 + take(&mut date, 'M')?;
    let days = take(&mut date, 'W')? * 7 + take(&mut date, 'D')?;
    let mut millis = (take(&mut time, 'H')? * 60 + take(&mut time, 'M')?) * 60_000;
    if !time.is_empty() {
        let seconds = time.strip_suffix('S')?;
        let (whole, fraction) = seconds.split_once('.').unwrap_or((seconds, ""));
        if fraction.len() > 3 {
            return None;
        }
        millis += u64::from(format!("{whole}{fraction:0<3}").parse::<u32>().ok()?);
    }
    let mut bytes = Vec::new();
    for part in [months, days, millis] {
        bytes.extend(u32::try_from(part).ok()?.to_le_bytes());
    }
    date.is_empty().then_some(bytes)
}

/// Removes a count and its unit from the front of `text` and returns the count, or 0 if the unit does not occur.
fn take(text: &mut &str, unit: char) -> Option<u64> {
    let Some((count, rest)) = text.split_once(unit) else {
        return Some(0);
    };
    *text = rest;
    count.parse::<u32>().ok().map(u64::from)
}
