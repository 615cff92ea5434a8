//! Broker configurations: every one that Kafka 4.4 has, in the table `broker_config.tsv`.
//!
//! ```text
//! name, type, default (null: none), legal values, mode, sensitive, effect here, meaning
//! ```
//! - Legal values: `-` for any, `MIN..MAX` with either end optional, `gzip` for gzip's levels, `in:` for one of the
//!   words
//!   that follow, `list:` for a list of them.
//! - Mode: how Kafka lets a running broker change the configuration.
//! - Effect: immediate (`dynamic:keeps` or `dynamic:can-delete`, see [`Hazard`]), at the node's start (`start`), or a
//!   keyword for the reason why it has none.
//!
//! Defaults are Kafka's, except where `docs/compatibility.md` says otherwise. A separate list names the configurations
//! that only Kafka's plug-ins read, with the reason why they have no effect here. Out of scope: the values that are
//! currently set, and Chronik's own settings. The server defines those settings, unless they can change at run time.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::LazyLock;

use chronik_types::ErrorCode;

use crate::config_def::{Bounds, ConfigType, Effect, Hazard, check_value};
use crate::error::ApiError;
use crate::quota::parse_address;

/// When a configuration of a running broker can be changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UpdateMode {
    /// Never.
    ReadOnly,
    /// For one broker at a time.
    PerBroker,
    /// Like [`Self::PerBroker`], but only with a listener prefix.
    PerListener,
    /// For one broker or for all.
    ClusterWide,
}

/// One configuration of a broker.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct BrokerConfig {
    /// Its name.
    pub name: &'static str,
    /// Its type.
    pub kind: ConfigType,
    /// Its default; `None` where there is none.
    pub default: Option<&'static str>,
    /// When it can be changed.
    pub mode: UpdateMode,
    /// Whether its value is never shown.
    pub sensitive: bool,
    /// Whether and when it takes effect in Chronik.
    pub effect: Effect,
    /// Whether changing it on a running cluster can delete data.
    pub hazard: Hazard,
    /// Its description for users.
    pub doc: &'static str,
    bounds: Bounds,
}

/// All broker configurations, sorted by name.
pub static BROKER_CONFIGS: LazyLock<Vec<BrokerConfig>> = LazyLock::new(|| {
    let rows = include_str!("broker_config.tsv").lines();
    rows.map(|line| parse(line).expect("a test reads every row of the table"))
        .collect()
});

fn parse(line: &'static str) -> Option<BrokerConfig> {
    let mut cells = line.split('\t');
    let hazard;
    let row = BrokerConfig {
        name: cells.next()?,
        kind: ConfigType::by_name(cells.next()?)?,
        default: cells.next().map(|text| (text != "null").then_some(text))?,
        bounds: parse_bounds(cells.next()?)?,
        mode: match cells.next()? {
            "read-only" => UpdateMode::ReadOnly,
            "per-broker" => UpdateMode::PerBroker,
            "per-listener" => UpdateMode::PerListener,
            "cluster-wide" => UpdateMode::ClusterWide,
            _ => return None,
        },
        sensitive: cells.next()? == "sensitive",
        effect: {
            let effect;
            (effect, hazard) = match cells.next()? {
                "dynamic:keeps" => (Effect::Dynamic, Hazard::Keeps),
                "dynamic:can-delete" => (Effect::Dynamic, Hazard::CanDelete),
                word => (
                    Effect::by_word(word).filter(|effect| *effect != Effect::Dynamic)?,
                    Hazard::Keeps,
                ),
            };
            effect
        },
        hazard,
        doc: cells.next()?,
    };
    cells.next().is_none().then_some(row)
}

fn parse_bounds(text: &'static str) -> Option<Bounds> {
    let end = |text: &str| match text {
        "" => Some(None),
        number => number.parse().ok().map(Some),
    };
    Some(match text {
        "-" => Bounds::Any,
        "gzip" => Bounds::GzipLevel,
        _ => match text.split_once(':') {
            Some(("in", words)) => Bounds::OneOf(words),
            Some(("list", words)) => Bounds::ManyOf(words),
            Some(_) => return None,
            None => {
                let (min, max) = text.split_once("..")?;
                Bounds::Range(end(min)?, end(max)?)
            }
        },
    })
}

/// Looks up a broker configuration by name.
#[must_use]
pub fn broker_config(name: &str) -> Option<&'static BrokerConfig> {
    BROKER_CONFIGS
        .binary_search_by(|row| row.name.cmp(name))
        .ok()
        .map(|at| &BROKER_CONFIGS[at])
}

/// Whether Kafka lists a configuration only while it is set. That applies to the configurations that a broker's
/// properties file cannot contain.
#[must_use]
pub fn is_listed_only_when_set(name: &str) -> bool {
    name.ends_with(".replication.throttled.rate")
}

/// The table row for a name, and whether the name has a listener prefix (`listener.name.NAME.`).
fn row_of(name: &str) -> Option<(&'static BrokerConfig, bool)> {
    let plain = broker_config(name).map(|row| (row, false));
    plain.or_else(|| {
        let (_, rest) = name.strip_prefix("listener.name.")?.split_once('.')?;
        broker_config(rest).map(|row| (row, true))
    })
}

/// The configurations that Kafka's plug-ins read themselves, and that Kafka's own table lacks. Each entry has two
/// parts. The first is a name, or a prefix if it ends in a dot. The second is the keyword that says why it has no
/// effect in Chronik.
const PLUGIN_CONFIGS: &[(&str, &str)] = &[
    ("config.providers.", "plugins"),
    ("metrics.context.", "metrics"),
    ("metrics.jmx.", "metrics"),
    ("rlmm.config.", "tiering"),
    ("rsm.config.", "tiering"),
];

/// The effect of a configuration in Chronik, including listener and plug-in configurations. Returns `None` for a name
/// that Kafka does not have.
#[must_use]
pub fn broker_effect(name: &str) -> Option<Effect> {
    if let Some(row) = broker_config(name) {
        return Some(row.effect);
    }
    if let Some(of_listener) = name.strip_prefix("listener.name.") {
        return listener_effect(of_listener);
    }
    let is_meant = |of: &str| {
        if of.ends_with('.') {
            name.starts_with(of)
        } else {
            name == of
        }
    };
    let part = PLUGIN_CONFIGS.iter().find(|(of, _)| is_meant(of));
    part.and_then(|(_, reason)| Effect::by_word(reason))
}

/// The effect of `LISTENER.NAME`, or of `LISTENER.MECHANISM.NAME` for one of its SASL mechanisms.
fn listener_effect(of_listener: &str) -> Option<Effect> {
    let (_, name) = of_listener.split_once('.')?;
    let of_mechanism = || broker_config(name.split_once('.')?.1);
    let row = broker_config(name).or_else(of_mechanism)?;
    // As in Kafka, only security settings and connection limits can differ between listeners.
    let is_security = [
        "ssl.",
        "sasl.",
        "principal.",
        "connections.max.reauth",
        "connection.failed",
    ]
    .iter()
    .any(|start| row.name.starts_with(start));
    let is_limit = matches!(row.name, "max.connections" | "max.connection.creation.rate");
    Some(row.effect).filter(|effect| is_security || is_limit || matches!(effect, Effect::None(_)))
}

/// The authorizer's settings, which are read only at start-up. Kafka stores a dynamic value and ignores it; Chronik
/// rejects it.
const AUTHORIZER_CONFIGS: [&str; 2] = ["allow.everyone.if.no.acl.found", "super.users"];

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
    fixed.extend(
        names.filter(|name| AUTHORIZER_CONFIGS.contains(name) || is_own_security_setting(name)),
    );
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
            && let Err(why) = check_value(name, row.kind, row.bounds, value)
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
    if let Err((name, why)) = check_per_ip_limits(value(PER_IP), value(PER_IP_OVERRIDES)) {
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

const PER_IP: &str = "max.connections.per.ip";
const PER_IP_OVERRIDES: &str = "max.connections.per.ip.overrides";

/// Reads `max.connections.per.ip.overrides`: comma-separated `ADDRESS:COUNT` pairs.
pub fn parse_per_ip_overrides(text: &str) -> Result<BTreeMap<IpAddr, u32>, String> {
    let pair = |pair: &str| {
        let (address, count) = pair.rsplit_once(':')?;
        Some((parse_address(address.trim())?, count.trim().parse().ok()?))
    };
    let pairs = text
        .split(',')
        .map(str::trim)
        .filter(|text| !text.is_empty());
    let invalid =
        |text: &str| format!("{text:?} is not ADDRESS:COUNT; host names are not supported");
    pairs
        .map(|text| pair(text).ok_or_else(|| invalid(text)))
        .collect()
}

/// Checks `max.connections.per.ip` together with its overrides. The error names the setting.
pub fn check_per_ip_limits(limit: &str, overrides: &str) -> Result<(), (&'static str, String)> {
    let overrides = parse_per_ip_overrides(overrides).map_err(|why| (PER_IP_OVERRIDES, why))?;
    if limit.trim().parse() == Ok(0) && overrides.is_empty() {
        return Err((
            PER_IP,
            format!("can be 0 only together with {PER_IP_OVERRIDES}"),
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_is_read_sorted_and_its_default_is_legal() {
        assert!(BROKER_CONFIGS.is_sorted_by(|a, b| a.name < b.name));
        assert!(BROKER_CONFIGS.len() > 300, "{}", BROKER_CONFIGS.len());
        for row in BROKER_CONFIGS.iter() {
            if let Some(default) = row.default {
                let validated = check_value(row.name, row.kind, row.bounds, default);
                assert_eq!(validated, Ok(()), "{}", row.name);
            }
            assert!(row.doc.ends_with('.'), "{}", row.name);
        }
        assert_eq!(
            parse("num.io.threads\tINT\t8\t1..\tsideways\t-\tthreads\tX."),
            None
        );
    }

    #[test]
    fn what_is_read_at_start_cannot_be_set_on_a_running_broker() {
        for row in BROKER_CONFIGS
            .iter()
            .filter(|row| row.effect == Effect::AtStart)
        {
            let config = [(row.name, row.default.unwrap_or("1"))];
            assert!(
                validate_broker(config.into_iter(), true).is_err(),
                "{}",
                row.name
            );
        }
    }

    #[test]
    fn a_listeners_configuration_has_the_effect_of_its_plain_name() {
        let plain = broker_effect("ssl.keystore.location");
        assert_eq!(plain, Some(Effect::AtStart));
        let prefixed = broker_effect("listener.name.external.ssl.keystore.location");
        assert_eq!(prefixed, plain);
        let of_mechanism = broker_effect("listener.name.external.scram-sha-256.sasl.jaas.config");
        assert_eq!(of_mechanism, broker_effect("sasl.jaas.config"));
        assert!(of_mechanism.is_some());
        for unknown in [
            "some.plugins.own",
            "listener.name.external",
            "listener.name.external.some.plugins.own",
            "listener.name.external.message.max.bytes",
        ] {
            assert_eq!(broker_effect(unknown), None, "{unknown}");
        }
    }

    #[test]
    fn every_plugin_configuration_has_a_reason_for_having_no_effect() {
        for (of, reason) in PLUGIN_CONFIGS {
            assert!(broker_config(of).is_none(), "{of}");
            let effect = Effect::by_word(reason);
            assert!(matches!(effect, Some(Effect::None(_))), "{of}");
            let name = if of.ends_with('.') {
                format!("{of}x")
            } else {
                (*of).to_owned()
            };
            assert_eq!(broker_effect(&name), effect, "{name}");
        }
        assert_eq!(broker_effect("metrics.jmx"), None);
    }

    #[test]
    fn every_broker_synonym_of_a_topic_configuration_exists_with_the_same_type() {
        for topic in crate::topic_config::TOPIC_CONFIGS {
            let Some(name) = topic.broker_synonym else {
                continue;
            };
            let row = broker_config(name).unwrap_or_else(|| panic!("{name}"));
            assert_eq!(row.kind, topic.kind, "{name}");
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
