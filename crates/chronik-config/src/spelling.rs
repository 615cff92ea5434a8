//! Normalizes the ways in which people write values: with units, in any case, and with spaces.
//!
//! A node stores and reports only the plain form, which Kafka's tools can parse.

use chronik_types::units::{SIZE, TIME, Units};

use crate::kind::Kind;
use crate::setting::Setting;

impl Setting {
    /// Returns the plain form of a value, or the reason why the value is invalid.
    pub fn normalize(&self, text: &str) -> Result<String, String> {
        let plain = match self.kind {
            Kind::Text
            | Kind::Path
            | Kind::Secret
            | Kind::Password
            | Kind::Endpoints
            | Kind::Voters
            | Kind::Replicas => text.to_owned(),
            Kind::Bool => text.trim().to_ascii_lowercase(),
            Kind::Int(..) | Kind::Double(..) | Kind::GzipLevel => without_unit(self.name, text)?,
            Kind::Choice(words) | Kind::ListOf(words) => {
                let spelled = text.split(',').map(str::trim).map(|item| {
                    words
                        .split('|')
                        .find(|word| word.eq_ignore_ascii_case(item))
                        .unwrap_or(item)
                });
                spelled.collect::<Vec<_>>().join(",")
            }
        };
        match self.check(&plain) {
            Err(why) if plain != self.default => Err(self.kind.expectation().unwrap_or(why)),
            // An empty text leaves a setting without a default unset.
            _ => Ok(plain),
        }
    }
}

/// Converts a value such as `7d` or `1.5GiB` to the unit in the setting's name. Any other value is only
/// trimmed.
pub fn without_unit(name: &str, text: &str) -> Result<String, String> {
    let text = text.trim();
    let has_unit =
        text.starts_with(|c: char| c.is_ascii_digit() || c == '.') && text.parse::<f64>().is_err();
    let Some((units, base)) = units_of(name).filter(|_| has_unit) else {
        return Ok(text.to_owned());
    };
    let is_rate = name.ends_with(".per.second") || name.ends_with(".throttled.rate");
    let text = text.strip_suffix("/s").filter(|_| is_rate).unwrap_or(text);
    Ok(units.parse(text, base)?.to_string())
}

/// Returns the value to send for a topic or broker setting. A value that is not a number with a valid unit is only
/// trimmed, and left for the broker to validate.
pub fn plain_value(name: &str, text: &str) -> String {
    without_unit(name, text).unwrap_or_else(|_| text.trim().to_owned())
}

/// Returns the value that the cluster stores: without its unit if it has a valid one, and otherwise unchanged.
pub fn stored_value(name: &str, text: &str) -> String {
    let plain = without_unit(name, text)
        .ok()
        .filter(|plain| plain != text.trim());
    plain.unwrap_or_else(|| text.to_owned())
}

/// Parses the value of a client quota. A byte rate may have a unit, such as `10MB` or `1.5 MiB/s`.
pub fn quota_value(name: &str, text: &str) -> Result<f64, String> {
    let text = text.trim();
    let text = text.strip_suffix("/s").unwrap_or(text);
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = &text[number.len()..];
    let size = SIZE
        .size_of(unit)
        .ok()
        .filter(|_| name.ends_with("_byte_rate"));
    if size.is_none() && !unit.is_empty() {
        return Err("only a byte rate has a unit: kB, MB, GB, KiB, MiB or GiB".to_owned());
    }
    let value = number.trim_end().parse::<f64>().ok();
    let value = value.map(|value| size.map_or(value, |size| (value * size as f64).round()));
    let value = value.filter(|value| value.is_finite() && *value > 0.0);
    value.ok_or_else(|| "the value must be a number above 0".to_owned())
}

/// Returns the units that a setting accepts, and the size of the unit in the setting's name.
fn units_of(name: &str) -> Option<(&'static Units, u128)> {
    match name.rsplit('.').next()? {
        "ms" => Some((&TIME, 1)),
        "seconds" => Some((&TIME, 1000)),
        "minutes" => Some((&TIME, 60_000)),
        "hours" => Some((&TIME, 3_600_000)),
        "rate" if name.ends_with(".throttled.rate") => Some((&SIZE, 1)),
        _ if name.contains(".bytes") || name.ends_with(".buffer.size") => Some((&SIZE, 1)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn normalize(name: &str, text: &str) -> Result<String, String> {
        Setting::by_name(name).unwrap().normalize(text)
    }

    #[test]
    fn units_case_and_spaces_give_the_plain_form() {
        let rate = "log.cleaner.io.max.bytes.per.second";
        for (name, text, plain) in [
            ("log.retention.ms", "7d", "604800000"),
            ("log.retention.ms", " 1.5 Hours ", "5400000"),
            ("log.retention.ms", "-1", "-1"),
            ("offsets.retention.minutes", "2w", "20160"),
            ("leader.imbalance.check.interval.seconds", "5m", "300"),
            ("log.segment.bytes", "1GiB", "1073741824"),
            ("log.retention.bytes", "2gb", "2000000000"),
            ("log.cleaner.dedupe.buffer.size", "0.5Mi", "524288"),
            (rate, "1MiB/s", "1048576"),
            (rate, "1.7976931348623157E308", "1.7976931348623157E308"),
            ("log.cleaner.backoff.ms", "0", "0"),
            ("delete.topic.enable", "FALSE ", "false"),
            ("log.cleanup.policy", "Compact, delete", "compact,delete"),
            (
                "log.message.timestamp.type",
                "logappendtime",
                "LogAppendTime",
            ),
        ] {
            assert_eq!(normalize(name, text).as_deref(), Ok(plain), "{text}");
        }
    }

    #[test]
    fn a_unit_that_is_ambiguous_or_does_not_fit_is_refused() {
        for (name, text, cause) in [
            ("log.retention.ms", "1GiB", "unknown unit"),
            ("log.retention.ms", "1M", "unknown unit"),
            ("log.segment.bytes", "1G", "unknown unit"),
            ("log.segment.bytes", "2GiB", "must be an integer from"),
            (
                "log.retention.ms",
                "99999999999999w",
                "must be an integer from",
            ),
            ("offsets.retention.minutes", "90s", "not a whole number"),
            ("num.partitions", "3d", "must be an integer from"),
        ] {
            let error = normalize(name, text).unwrap_err();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
