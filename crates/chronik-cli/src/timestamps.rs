//! Parses times in milliseconds since 1970, and detects numbers that are probably in another unit.

use super::output::note;
use super::time::{parse_time, rfc3339};

/// The smallest plausible time in milliseconds, in March 1973. Smaller numbers are probably seconds: read as seconds,
/// this number is in the year 5138.
const PLAUSIBLE_MIN: i64 = 100_000_000_000;
/// The year 2286 in milliseconds. Larger numbers are probably microseconds, nanoseconds or dates without separators.
const PLAUSIBLE_END: i64 = 10_000_000_000_000;

/// Reads the value of an option that takes a time, which may also be a number of milliseconds.
pub(crate) fn parse_time_option(name: &str, text: &str, now: i64) -> Result<i64, String> {
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return parse_time(text, now).map_err(|error| format!("--{name}: {error}"));
    }
    let millis = text.parse().unwrap_or(i64::MAX);
    match unit_warning(millis) {
        // A number that is too large is an error, not a warning. It means a time in the far future, so `topic trim
        // --before` would delete every record.
        Some(warning) if millis >= PLAUSIBLE_END => return Err(format!("--{name}: {warning}")),
        Some(warning) if millis > 0 => note(&format!("chronik: warning: --{name}: {warning}")),
        _ => {}
    }
    Ok(millis)
}

/// Whether a number could be a time in milliseconds.
pub(crate) fn is_plausible(millis: i64) -> bool {
    (PLAUSIBLE_MIN..PLAUSIBLE_END).contains(&millis)
}

/// Returns a warning if the timestamp is implausible. The warning shows the date that the number stands for, and how to
/// correct it. Kafka's -1 for "no timestamp" gets no warning.
pub(crate) fn unit_warning(millis: i64) -> Option<String> {
    let remedy = match millis {
        0..PLAUSIBLE_MIN => "multiply seconds by 1000",
        PLAUSIBLE_END.. => "divide microseconds by 1000, and nanoseconds by 1000000",
        _ => return None,
    };
    Some(format!(
        "timestamps are in milliseconds, so {millis} means {}; {remedy}",
        rfc3339(millis)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_milliseconds_and_a_finer_unit_is_refused() {
        let parse = |text| parse_time_option("from", text, 60_000);
        assert_eq!(parse("1798309339000"), Ok(1_798_309_339_000));
        assert_eq!([parse("0"), parse("-1m")], [Ok(0), Ok(0)]);
        for text in ["1798309339000000", "20261121160000", &"9".repeat(30)] {
            let error = parse_time_option("from", text, 0).unwrap_err();
            assert!(error.starts_with("--from: timestamps are in"), "{error}");
        }
    }

    #[test]
    fn seconds_get_a_warning_that_names_the_unit_and_the_year() {
        let warning = unit_warning(1_798_309_339).unwrap();
        assert!(warning.contains("milliseconds, so 1798309339 means 1970-01-21"));
        assert_eq!([-1, 1_798_309_339_000].map(unit_warning), [None, None]);
    }
}
