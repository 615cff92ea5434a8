//! Validates the dynamic configurations of brokers.

use std::collections::BTreeMap;
use std::net::IpAddr;

use chronik_config::name::{MAX_CONNECTIONS_PER_IP, MAX_CONNECTIONS_PER_IP_OVERRIDES};
use chronik_config::{Effect, Kind, Setting, UpdateMode, broker_config, broker_effect};
use chronik_types::ErrorCode;

use crate::error::ApiError;
use crate::quota::parse_address;

/// The table row for a name, and whether the name has a listener prefix (`listener.name.NAME.`).
fn row_of(name: &str) -> Option<(&'static Setting, bool)> {
    let plain = broker_config(name).map(|row| (row, false));
    plain.or_else(|| {
        let (_, rest) = name.strip_prefix("listener.name.")?.split_once('.')?;
        broker_config(rest).map(|row| (row, true))
    })
}

/// Whether this is one of Chronik's own security settings, for which a dynamic value would have no effect.
fn is_own_security_setting(name: &str) -> bool {
    let own = name.split_once("chronik.").map_or("", |(_, own)| own);
    let starts = [
        "admin.",
        "ssl.",
        "sasl.",
        "internal.tls",
        "http.tls",
        "http.metrics.",
        "http.allow.",
    ];
    starts.iter().any(|start| own.starts_with(start))
}

/// Validates the dynamic configurations of one broker, or the defaults for all brokers, as Kafka does. An unknown name
/// is accepted, because it may belong to a plug-in.
pub fn validate_broker<'a>(
    configs: impl Iterator<Item = (&'a str, &'a str)> + Clone,
    per_broker: bool,
) -> Result<(), ApiError> {
    let invalid = |why: String| Err(ApiError::new(ErrorCode::InvalidRequest, why));
    let having = |wrong: fn(UpdateMode, bool) -> bool| -> Vec<&str> {
        let names = configs.clone().map(|(name, _)| name);
        names
            .filter(|name| row_of(name).is_some_and(|(row, prefixed)| wrong(row.mode, prefixed)))
            .collect()
    };
    let mut fixed = having(|mode, _| mode == UpdateMode::ReadOnly);
    let names = configs.clone().map(|(name, _)| name);
    fixed.extend(names.filter(|name| is_own_security_setting(name)));
    if !fixed.is_empty() {
        return invalid(format!(
            "Cannot update these configs dynamically: [{}]",
            fixed.join(", ")
        ));
    }
    let bare = having(|mode, prefixed| mode == UpdateMode::PerListener && !prefixed);
    if !bare.is_empty() {
        return invalid(format!(
            "These security configs can be dynamically updated only per-listener using the \
             listener prefix: [{}]",
            bare.join(", ")
        ));
    }
    for (name, value) in configs.clone() {
        if let Some((row, _)) = row_of(name)
            && row.effect != Effect::AtStart
            && row.kind != Kind::Endpoints
            && let Err(why) = row.check_as(name, value)
        {
            return invalid(why);
        }
    }
    let value = |wanted: &str| {
        configs
            .clone()
            .find(|(name, _)| *name == wanted)
            .map_or("", |(_, value)| value)
    };
    if let Err((name, why)) = check_per_ip_limits(
        value(MAX_CONNECTIONS_PER_IP),
        value(MAX_CONNECTIONS_PER_IP_OVERRIDES),
    ) {
        return invalid(format!("Invalid value for configuration {name}: {why}"));
    }
    let single = having(|mode, _| matches!(mode, UpdateMode::PerBroker | UpdateMode::PerListener));
    if !per_broker && !single.is_empty() {
        return invalid(format!(
            "Cannot update these configs at default cluster level, broker id must be specified: [{}]",
            single.join(", ")
        ));
    }
    // Kafka applies these configurations at once. Chronik reads them only at start-up, so it rejects a value that it
    // would ignore.
    let names = configs.map(|(name, _)| name);
    let at_start: Vec<_> = names
        .filter(|name| broker_effect(name) == Some(Effect::AtStart))
        .collect();
    if !at_start.is_empty() {
        return invalid(format!(
            "Cannot update these configs dynamically: [{}]. Set them in the node's configuration; \
             changed key stores and trust stores are reloaded automatically.",
            at_start.join(", ")
        ));
    }
    Ok(())
}

/// An entry of `max.connections.per.ip.overrides` that cannot be read.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0:?} is not ADDRESS:COUNT; host names are not supported")]
pub struct InvalidOverride(String);

/// Reads `max.connections.per.ip.overrides`: comma-separated `ADDRESS:COUNT` pairs.
pub fn parse_per_ip_overrides(text: &str) -> Result<BTreeMap<IpAddr, u32>, InvalidOverride> {
    let pair = |pair: &str| {
        let (address, count) = pair.rsplit_once(':')?;
        Some((parse_address(address.trim())?, count.trim().parse().ok()?))
    };
    let pairs = text
        .split(',')
        .map(str::trim)
        .filter(|text| !text.is_empty());
    pairs
        .map(|text| pair(text).ok_or_else(|| InvalidOverride(text.to_owned())))
        .collect()
}

/// Checks `max.connections.per.ip` together with its overrides. The error names the setting.
pub fn check_per_ip_limits(limit: &str, overrides: &str) -> Result<(), (&'static str, String)> {
    let overrides = parse_per_ip_overrides(overrides)
        .map_err(|why| (MAX_CONNECTIONS_PER_IP_OVERRIDES, why.to_string()))?;
    if limit.trim().parse() == Ok(0) && overrides.is_empty() {
        return Err((
            MAX_CONNECTIONS_PER_IP,
            format!("can be 0 only together with {MAX_CONNECTIONS_PER_IP_OVERRIDES}"),
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_read_at_start_cannot_be_set_on_a_running_broker() {
        for row in chronik_config::BROKER_CONFIGS
            .iter()
            .filter(|row| row.effect == Effect::AtStart)
        {
            let config = [(row.name, row.default)];
            assert!(
                validate_broker(config.into_iter(), true).is_err(),
                "{}",
                row.name
            );
        }
    }

    #[test]
    fn dynamic_configurations_are_refused_as_a_broker_of_kafka_does() {
        let validated = |per_broker, name, value| match validate_broker(
            [(name, value)].into_iter(),
            per_broker,
        ) {
            Ok(()) => "legal".to_owned(),
            Err(error) => error.to_string(),
        };
        let text = [
            validated(true, "node.id", "2"),
            validated(true, "ssl.keystore.location", "/k"),
            validated(true, "listener.name.external.ssl.keystore.location", "/k"),
            validated(false, "listener.name.external.ssl.keystore.location", "/k"),
            validated(false, "num.io.threads", "0"),
            validated(false, "num.io.threads", "many"),
            validated(false, "log.retention.ms", "60000"),
            validated(false, "some.plugins.own", "x"),
        ];
        expect_test::expect![[r#"
            INVALID_REQUEST: Cannot update these configs dynamically: [node.id]
            INVALID_REQUEST: These security configs can be dynamically updated only per-listener using the listener prefix: [ssl.keystore.location]
            INVALID_REQUEST: Cannot update these configs dynamically: [listener.name.external.ssl.keystore.location]. Set them in the node's configuration; changed key stores and trust stores are reloaded automatically.
            INVALID_REQUEST: Cannot update these configs at default cluster level, broker id must be specified: [listener.name.external.ssl.keystore.location]
            INVALID_REQUEST: Invalid value 0 for configuration num.io.threads: Value must be at least 1
            INVALID_REQUEST: Invalid value many for configuration num.io.threads: Not a number of type INT
            legal
            legal"#]].assert_eq(&text.join("\n"));
    }

    #[test]
    fn own_security_settings_cannot_be_stored() {
        for name in [
            "chronik.internal.tls",
            "chronik.admin.password",
            "listener.name.x.chronik.ssl.key.location",
        ] {
            assert!(
                validate_broker([(name, "x")].into_iter(), true).is_err(),
                "{name}"
            );
        }
    }
}
