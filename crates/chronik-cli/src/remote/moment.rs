//! Parses the options that name a time in the past, and formats times with their age.

use std::time::Duration;

use chronik_import::Moment;
use chronik_io::Clock;
use chronik_records::time::rfc3339;
use chronik_types::Timestamp;
use chronik_types::words::span;

use crate::output::note;
use crate::timestamps::parse_time_option;
use crate::{Failure, usage};

/// Parses the time option `name`, and prints the absolute time that it resolves to. Returns `None` if the option was
/// not given.
pub(super) fn moment(name: &str, text: Option<&str>) -> Result<Option<Moment>, Failure> {
    let Some(text) = text else {
        return Ok(None);
    };
    let now = Clock::real().wall().as_millis();
    let moment = parse(name, text.trim(), now).map_err(usage)?;
    note(&format!(
        "--{name} is {}",
        described(moment.time.as_millis(), now)
    ));
    Ok(Some(moment))
}

fn parse(name: &str, text: &str, now: i64) -> Result<Moment, String> {
    let time = parse_time_option(name, text, now)?;
    if time > now {
        return Err(format!(
            "--{name} is {}. A time without a zone is UTC; add the zone, as in 2026-03-01T12:00:00+01:00, or give an \
             age, as in -15m",
            described(time, now)
        ));
    }
    Ok(Moment {
        // The time is at least 1, because 0 would mean that the option was not given.
        time: Timestamp::from_millis(time.max(1)),
        age: (text == "now" || text.starts_with('-')).then(|| now.saturating_sub(time)),
    })
}

/// Formats a time as `2026-03-01T12:00:00.000Z (UTC), 5 min ago`.
pub(super) fn with_age(millis: i64) -> String {
    described(millis, Clock::real().wall().as_millis())
}

fn described(millis: i64, now: i64) -> String {
    let age = span(Duration::from_millis(now.abs_diff(millis)));
    let side = if millis > now { "in the future" } else { "ago" };
    format!("{} (UTC), {age} {side}", rfc3339(millis))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_future_time_is_refused_and_the_error_shows_how_it_was_parsed() {
        let noon = 1_772_366_400_000;
        let error = parse("at", "2026-03-01 13:30", noon).unwrap_err();
        let understood = "--at is 2026-03-01T13:30:00.000Z (UTC), 90 min in the future. ";
        assert!(error.starts_with(understood), "{error}");
        let zoned = parse("at", "2026-03-01T13:30:00+02:00", noon).unwrap();
        let age = parse("at", "-30m", noon).unwrap();
        assert_eq!(zoned.time, age.time);
        assert_eq!((age.age, zoned.age), (Some(1_800_000), None));
    }
}
