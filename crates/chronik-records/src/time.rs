//! Parses and formats human-readable times and durations.
//!
//! A time is RFC 3339 (`2026-11-21T16:00:00Z`, `2026-11-21 17:00:00.5+01:00`), a date, `now`, or a
//! duration before now (`-15m`). Without a zone it is UTC, as in Kafka's tools and in all output.

pub use chronik_types::units::parse_duration;
use chrono::{DateTime, Datelike, TimeDelta};

/// Parses a time into milliseconds since 1970. `now` is the current time.
pub fn parse_time(text: &str, now: i64) -> Result<i64, String> {
    if text == "now" {
        return Ok(now);
    }
    if let Some(before) = text.strip_prefix('-') {
        let before = parse_duration(before)?;
        let before = i64::try_from(before.as_millis()).unwrap_or(i64::MAX);
        return Ok(now.saturating_sub(before));
    }
    let time = match split_zone(text) {
        Some((local, zone)) => ["", ":00"]
            .iter()
            .find_map(|seconds| parse_rfc3339(&format!("{local}{seconds}{zone}"))),
        None => ["", "Z", ":00Z", "T00:00:00Z"]
            .iter()
            .find_map(|ending| parse_rfc3339(&format!("{text}{ending}"))),
    };
    time.ok_or_else(|| {
        format!(
            "{text:?} is not a valid time: use a date (2026-11-21), RFC 3339 (2026-11-21T16:00:00Z), now, or a \
             relative time (-15m)"
        )
    })
}

/// Splits off a numeric time zone, and returns the text before it and the zone in the form `+01:00`. `date`, git and
/// Java write the zone as `+0100`, and PostgreSQL as `+01`.
fn split_zone(text: &str) -> Option<(&str, String)> {
    let (local, zone) = text.split_at(
        text.rfind(['+', '-'])
            .filter(|at| *at > "2026-11-21".len())?,
    );
    let zone = match zone.split_at_checked("+01".len())? {
        (hours, "") => format!("{hours}:00"),
        (hours, minutes) => format!("{hours}:{}", minutes.strip_prefix(':').unwrap_or(minutes)),
    };
    Some((local.trim_end(), zone))
}

/// Parses an RFC 3339 time into milliseconds since 1970. Fractions of a millisecond are truncated, and a leap second is
/// treated as the following second.
fn parse_rfc3339(text: &str) -> Option<i64> {
    // chrono would also accept U+2212 as the sign of the zone, which RFC 3339 does not.
    let time = DateTime::parse_from_rfc3339(text).ok();
    let time = time.filter(|_| text.is_ascii())?;
    Some(time.timestamp_millis())
}

/// Formats milliseconds since 1970 as `2026-11-21T16:04:05.678Z`.
pub fn rfc3339(millis: i64) -> String {
    // A record can carry any timestamp, but chrono supports only years up to 262,142. The calendar repeats every 400
    // years, so the date is computed within one 400-year cycle, and the whole cycles are then added to the year.
    const CYCLE: i64 = TimeDelta::days(146_097).num_milliseconds();
    let time = DateTime::from_timestamp_millis(millis.rem_euclid(CYCLE))
        .expect("the 400 years after 1970 are within chrono's range");
    let year = i64::from(time.year()) + 400 * millis.div_euclid(CYCLE);
    format!("{year:04}-{}", time.format("%m-%dT%H:%M:%S%.3fZ"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const DAY: i64 = 86_400_000;
    const NOW: i64 = 1_795_276_845_678;

    #[test]
    fn known_timestamps_are_formatted_correctly() {
        assert_eq!(rfc3339(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(rfc3339(951_782_400_000), "2000-02-29T00:00:00.000Z");
        assert_eq!(rfc3339(1_795_276_845_678), "2026-11-21T16:00:45.678Z");
        assert_eq!(rfc3339(-1), "1969-12-31T23:59:59.999Z");
        assert_eq!(rfc3339(253_402_300_800_000), "10000-01-01T00:00:00.000Z");
        assert_eq!(rfc3339(i64::MAX), "292278994-08-17T07:12:55.807Z");
        assert_eq!(rfc3339(i64::MIN), "-292275055-05-16T16:47:04.192Z");
    }

    #[test]
    fn known_timestamps_are_parsed_correctly_in_any_zone() {
        for (text, expected) in [
            ("1970-01-01T00:00:00Z", 0),
            ("2000-02-29", 951_782_400_000),
            ("2000-02-29 00:01", 951_782_460_000),
            ("2026-11-21T16:00:45.678", NOW),
            ("2000-02-29T00:00:00Z", 951_782_400_000),
            ("2026-11-21T16:00:45.678Z", NOW),
            ("2026-11-21 17:00:45.678+01:00", NOW),
            ("2026-11-21T16:00:45.678+0000", NOW),
            ("2026-11-21 14:30:45.678 -0130", NOW),
            ("2026-11-21 17:00:45.678+01", NOW),
            ("2026-11-21t10:30:45.6789999-05:30", NOW),
            ("1969-12-31T23:59:59.999Z", -1),
            ("2026-11-21T16:00:45.6z", NOW - 78),
            ("2026-11-21T16:00:45.678999999999999Z", NOW),
            ("2016-12-31T23:59:60.5Z", 1_483_228_800_500),
            ("1970-01-01T23:59:00+23:59", 0),
            ("0000-01-01T00:00:00Z", -62_167_219_200_000),
        ] {
            assert_eq!(parse_time(text, 0), Ok(expected), "{text}");
        }
    }

    #[test]
    fn formatted_times_round_trip_over_centuries() {
        let mut millis = -3_000_000_000_000;
        while millis < 30_000_000_000_000 {
            assert_eq!(parse_time(&rfc3339(millis), 0), Ok(millis));
            millis += 86_400_000 * 13 + 3_661_007;
        }
    }

    #[test]
    fn relative_times_count_back_from_now() {
        assert_eq!(parse_time("now", NOW), Ok(NOW));
        assert_eq!(parse_time("-15m", NOW), Ok(NOW - 900_000));
        assert_eq!(parse_time("-2h", NOW), Ok(NOW - 7_200_000));
        assert_eq!(parse_time("-7d", NOW), Ok(NOW - 7 * DAY));
    }

    #[test]
    fn an_incomplete_or_invalid_time_is_rejected_with_an_example() {
        for text in [
            "",
            "yesterday",
            "2026-11",
            "2026-02-30",
            "2026-02-29T00:00:00Z",
            "2026-13-01T00:00:00Z",
            "2026-11-21T24:00:00Z",
            "2026-11-21T16:00:00.Z",
            "2026-11-21T16:00:00+1:00",
            "2026-11-21T+6:00:00Z",
            "2026-11-21T16:00:61Z",
            "2026-11-21T16:00:00+24:00",
            "2026-11-21T16:00:00+010",
            "2026-11-21T16:00:00\u{2212}01:00",
            "15m",
            "-15",
            "-",
            "2026-11-21\u{e9}16:00:00Z",
        ] {
            let error = parse_time(text, NOW).unwrap_err();
            assert!(
                error.contains("valid duration") || error.contains("2026-11-21T16:00:00Z"),
                "{error}"
            );
        }
    }

    #[test]
    fn durations_have_a_unit() {
        assert_eq!(parse_duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(parse_duration("5s"), Ok(Duration::from_secs(5)));
        assert_eq!(parse_duration("2m"), Ok(Duration::from_secs(120)));
        assert_eq!(parse_duration("1.5 Min"), Ok(Duration::from_secs(90)));
        assert_eq!(parse_duration("1d"), Ok(Duration::from_secs(86_400)));
        for text in ["", "5", "s", "-5s", "1M", "0.5ms", "99999999999999999999d"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
