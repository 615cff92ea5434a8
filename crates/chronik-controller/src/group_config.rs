//! Validates the configurations of groups and of client metrics subscriptions.

use std::time::Duration;

use chronik_config::name::{
    ERRORS_DEADLETTERQUEUE_TOPIC_NAME, SHARE_RELEASE_BACKOFF_MAX_MS, SHARE_RELEASE_BACKOFF_MS,
};
use chronik_config::{
    broker_config, client_metrics_config, group_config, invalid_value, list, name,
};
use chronik_regex::{Dialect, translate};
use chronik_types::ErrorCode;

use crate::error::ApiError;

/// The properties that a client metrics subscription may select clients by.
const SELECTORS: [&str; 6] = [
    "client_id",
    "client_instance_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

fn invalid<T>(why: String) -> Result<T, ApiError> {
    Err(ApiError::new(ErrorCode::InvalidConfig, why))
}

/// Validates the explicitly set configurations of one group together. `broker` returns the value of a broker
/// configuration, if it is set.
pub fn validate_group<'a>(
    configs: impl Iterator<Item = (&'a str, &'a str)> + Clone,
    broker: &dyn Fn(&str) -> Option<String>,
) -> Result<(), ApiError> {
    for (name, value) in configs.clone() {
        let Some(row) = group_config(name) else {
            return invalid(format!("Unknown group config name: {name}"));
        };
        row.check(value).or_else(invalid)?;
        check_auto_offset_reset(name, value)?;
        if name == ERRORS_DEADLETTERQUEUE_TOPIC_NAME && value.trim().starts_with("__") {
            return invalid(format!("{name}: DLQ topic name must not start with '__'"));
        }
    }
    for (name, value) in configs.clone() {
        check_limits(name, value, broker)?;
    }
    for kind in ["consumer", "share", "streams"] {
        check_session(kind, configs.clone(), broker)?;
    }
    Ok(())
}

fn check_auto_offset_reset(name: &str, value: &str) -> Result<(), ApiError> {
    let value = value.trim();
    let is_legal = matches!(value, "latest" | "earliest")
        || value
            .strip_prefix("by_duration:")
            .and_then(parse_duration)
            .is_some();
    if name != name::SHARE_AUTO_OFFSET_RESET || is_legal {
        return Ok(());
    }
    let why = format!(
        "Invalid value `{value}` for configuration {name}. The value must be either 'earliest', \
         'latest' or of the format 'by_duration:<PnDTnHnMn.nS>'."
    );
    invalid(invalid_value(name, value, &why))
}

/// Parses a non-negative ISO 8601 duration in days, hours, minutes and seconds.
#[must_use]
pub fn parse_duration(text: &str) -> Option<Duration> {
    let rest = text.strip_prefix('P')?;
    let (days, time) = rest.split_once('T').unwrap_or((rest, ""));
    let seconds = |mut text: &str, units: &[(char, f64)]| {
        let mut sum = 0.0;
        for (unit, seconds) in units {
            if let Some((number, rest)) = text.split_once(*unit) {
                let is_plain = number.chars().all(|c| c.is_ascii_digit() || c == '.');
                sum += number.parse::<f64>().ok().filter(|_| is_plain)? * seconds;
                text = rest;
            }
        }
        text.is_empty().then_some(sum)
    };
    if rest.is_empty() || rest.ends_with('T') {
        return None;
    }
    let time = seconds(time, &[('H', 3600.0), ('M', 60.0), ('S', 1.0)])?;
    let total = seconds(days, &[('D', 86_400.0)])? + time;
    Some(Duration::try_from_secs_f64(total).unwrap_or(Duration::MAX))
}

/// Checks a value against the broker's limits for it: `group.KIND.min.REST` and `group.KIND.max.REST`.
fn check_limits(
    name: &str,
    value: &str,
    broker: &dyn Fn(&str) -> Option<String>,
) -> Result<(), ApiError> {
    let limited = if name == SHARE_RELEASE_BACKOFF_MAX_MS {
        SHARE_RELEASE_BACKOFF_MS
    } else {
        name
    };
    let Some((kind, rest)) = limited.split_once('.') else {
        return Ok(());
    };
    let rest = rest.strip_prefix("num.").unwrap_or(rest);
    let limit = |end: &str| -> Option<i64> {
        let limit = format!("group.{kind}.{end}.{rest}");
        let row = broker_config(&limit)?;
        let set = broker(&limit).and_then(|text| text.trim().parse().ok());
        set.or_else(|| row.default.parse().ok())
    };
    let Ok(number) = value.trim().parse::<i64>() else {
        return Ok(());
    };
    match (limit("min"), limit("max")) {
        (Some(min), Some(max)) if !(min..=max).contains(&number) => invalid(format!(
            "{name} must be in the range {min} to {max} inclusive."
        )),
        (_, Some(max)) if number > max => {
            invalid(format!("{name} must be less than or equal to {max}"))
        }
        _ => Ok(()),
    }
}

/// Checks that the session timeout is longer than the heartbeat interval.
fn check_session<'a>(
    kind: &str,
    configs: impl Iterator<Item = (&'a str, &'a str)> + Clone,
    broker: &dyn Fn(&str) -> Option<String>,
) -> Result<(), ApiError> {
    let number = |name: &str| {
        let set = configs.clone().find(|(set, _)| *set == name);
        let default = group_config(name).map(|row| row.default);
        let of_broker = broker(&format!("group.{name}"));
        let text = set
            .map(|(_, value)| value)
            .or(of_broker.as_deref())
            .or(default)?;
        text.trim().parse::<i64>().ok()
    };
    let session = format!("{kind}.session.timeout.ms");
    let heartbeat = format!("{kind}.heartbeat.interval.ms");
    if number(&session) <= number(&heartbeat) {
        return invalid(format!("{session} must be greater than {heartbeat}"));
    }
    Ok(())
}

/// Validates the explicitly set configurations of one client metrics subscription.
pub fn validate_client_metrics<'a>(
    configs: impl Iterator<Item = (&'a str, &'a str)>,
) -> Result<(), ApiError> {
    let refuse = |why: String| Err(ApiError::new(ErrorCode::InvalidRequest, why));
    for (name, value) in configs {
        let Some(row) = client_metrics_config(name) else {
            return refuse(format!("Unknown client metrics configuration: {name}"));
        };
        row.check(value).or_else(invalid)?;
        match name {
            name::INTERVAL_MS => {
                let interval: i64 = value.trim().parse().unwrap_or(0);
                if !(100..=3_600_000).contains(&interval) {
                    return refuse(format!(
                        "Invalid value {interval} for interval.ms, interval must be between 100 \
                         and 3600000 (1 hour)"
                    ));
                }
            }
            "match" => check_patterns(value)?,
            _ => {}
        }
    }
    Ok(())
}

fn check_patterns(value: &str) -> Result<(), ApiError> {
    for pattern in list(value) {
        let mut halves = pattern.split('=').map(str::trim);
        let known = halves.next().is_some_and(|name| SELECTORS.contains(&name));
        let is_valid = halves.next().is_some_and(is_regex);
        if !known || !is_valid || halves.next().is_some() {
            return invalid(format!("Illegal client matching pattern: {pattern}"));
        }
    }
    Ok(())
}

/// Whether the pattern is valid in the syntax with which the nodes compile it.
fn is_regex(pattern: &str) -> bool {
    let mut builder = regex_syntax::ParserBuilder::new();
    let mut parser = builder.unicode(false).utf8(false).build();
    parser.parse(&translate(pattern, Dialect::Java)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscription_needs_valid_regular_expressions() {
        let is_legal = |value| validate_client_metrics([("match", value)].into_iter()).is_ok();
        assert!(is_legal(r"client_id=(?i)app-\d+,client_software_name=.*"));
        assert!(is_legal(r"client_id=[\w-.]+\p{Alnum}"));
        assert!(!is_legal("client_id=app-["));
        assert!(!is_legal("client_id=a)(b"));
    }

    #[test]
    fn the_defaults_are_legal_together() {
        use chronik_config::{CLIENT_METRICS_CONFIGS, GROUP_CONFIGS};
        let defaults = GROUP_CONFIGS.iter().map(|row| (row.name, row.default));
        assert_eq!(validate_group(defaults, &|_| None), Ok(()));
        let defaults = CLIENT_METRICS_CONFIGS.iter();
        let defaults = defaults.map(|row| (row.name, row.default));
        assert_eq!(validate_client_metrics(defaults), Ok(()));
    }

    #[test]
    fn groups_are_limited_by_what_brokers_set() {
        let outcome = |name, value, limit: Option<&str>| {
            let limit = limit.map(str::to_owned);
            match validate_group([(name, value)].into_iter(), &|_| limit.clone()) {
                Ok(()) => "legal".to_owned(),
                Err(error) => error.to_string(),
            }
        };
        let text = [
            outcome("consumer.session.timeout.ms", "45000", None),
            outcome("consumer.session.timeout.ms", "44999", None),
            outcome("consumer.session.timeout.ms", "60001", None),
            outcome("consumer.session.timeout.ms", "46000", Some("50000")),
            outcome("streams.num.standby.replicas", "3", None),
            outcome("share.delivery.count.limit", "1", None),
            outcome("share.renew.acknowledge.enable", "perhaps", None),
            outcome("unknown", "1", None),
        ];
        expect_test::expect![[r#"
            legal
            INVALID_CONFIG: consumer.session.timeout.ms must be in the range 45000 to 60000 inclusive.
            INVALID_CONFIG: consumer.session.timeout.ms must be in the range 45000 to 60000 inclusive.
            INVALID_CONFIG: consumer.session.timeout.ms must be in the range 50000 to 50000 inclusive.
            INVALID_CONFIG: streams.num.standby.replicas must be less than or equal to 2
            INVALID_CONFIG: Invalid value 1 for configuration share.delivery.count.limit: Value must be at least 2
            INVALID_CONFIG: Invalid value perhaps for configuration share.renew.acknowledge.enable: Expected value to be either true or false
            INVALID_CONFIG: Unknown group config name: unknown"#]].assert_eq(&text.join("\n"));
    }

    #[test]
    fn a_duration_has_the_form_of_iso_8601() {
        let legal = ["PT1H", "P2D", "P1DT2H3M4.5S", "PT0.001S"];
        for (text, millis) in legal
            .into_iter()
            .zip([3_600_000, 172_800_000, 93_784_500, 1])
        {
            assert_eq!(parse_duration(text), Some(Duration::from_millis(millis)));
        }
        for wrong in [
            "", "P", "PT", "P1DT", "1H", "PT1D", "PT1M2H", "PTH", "P1", "PT-1S",
        ] {
            assert_eq!(parse_duration(wrong), None, "{wrong}");
        }
    }
}
