//! The broker configurations of Kafka 4.4 that have no effect in Chronik. They are accepted, stored and shown, so that
//! Kafka's tools keep working. Each line of `kafka.tsv` has:
//!
//! ```text
//! name, type, default (null: none), legal values, update mode, keyword of the reason, description
//! ```
//! The legal values are `-` for any, `MIN..MAX` with either end optional, `in:` for one of the words that follow, or
//! `list:` for a list of them.

use crate::kind::{ConfigType, Kind};
use crate::name;
use crate::setting::{Effect, Setting, UpdateMode};
use crate::tables::broker_config;

/// The reasons that topic configurations share.
pub(crate) mod reason {
    pub(crate) const DELETION: &str = "deleted segment files are removed immediately, except that a file being \
                                       sent to a client waits up to a minute";
    pub(crate) const DURABILITY: &str = "flushing (fsync) is controlled by chronik.durability";
    pub(crate) const JOURNAL: &str =
        "appends are synced through the journal, whose files are always preallocated";
    pub(crate) const LZ4: &str = "the lz4 compressor has a single level";
    pub(crate) const TIERING: &str =
        "tiered storage uses the backup of chronik.remote.url, without plugins or tasks of its own";
}

/// The reasons why configurations have no effect, by the keyword that `kafka.tsv` uses.
const REASONS: &[(&str, &str)] = &[
    (
        "certificates",
        "a changed key store is reloaded whatever names its certificate has",
    ),
    (
        "cluster",
        "replication and inter-broker requests use built-in sizes and timeouts",
    ),
    ("deletion", reason::DELETION),
    ("durability", reason::DURABILITY),
    ("fixed", "this is not configurable in Chronik"),
    (
        "formation",
        "every node is both broker and controller; form a cluster with `chronik start --voters`",
    ),
    ("journal", reason::JOURNAL),
    ("kerberos", "Kerberos (GSSAPI) is not supported"),
    ("log-dir-moves", "a node has a single log directory"),
    ("log-dirs", "use log.dirs"),
    ("lz4", reason::LZ4),
    (
        "memory",
        "requests are limited by chronik.memory.budget.bytes",
    ),
    (
        "metrics",
        "metrics are served in Prometheus format at /metrics",
    ),
    ("node-id", "use node.id"),
    ("plugins", "Java plugins are not supported"),
    (
        "quorum",
        "the metadata quorum uses built-in limits, and timeouts derived from chronik.quorum.round.trip.max.ms",
    ),
    (
        "sasl",
        "a node is never a SASL client; nodes authenticate each other with the cluster secret",
    ),
    (
        "share",
        "share state is stored with its group in __consumer_offsets",
    ),
    ("shutdown", "controlled shutdown is always enabled"),
    (
        "sockets",
        "the operating system sizes socket buffers, and the listen backlog is fixed",
    ),
    (
        "threads",
        "all work shares one thread pool with a thread per CPU core",
    ),
    (
        "throttle",
        "replication throttles pace the traffic continuously, without sample windows",
    ),
    ("tiering", reason::TIERING),
    ("tls", "it configures the TLS implementation of Java"),
    ("txn", "two-phase commit is not supported"),
    (
        "units",
        "use the equivalent setting in milliseconds (.ms); this form is an alias only in the settings that a node \
         starts with",
    ),
];

fn effect_of(keyword: &str) -> Option<Effect> {
    let found = REASONS.iter().find(|(word, _)| *word == keyword);
    found.map(|(_, reason)| Effect::None(reason))
}

pub(crate) fn without_effect() -> impl Iterator<Item = Setting> {
    let lines = include_str!("kafka.tsv").lines();
    lines.map(|line| parse(line).expect("a test reads every line"))
}

fn parse(line: &'static str) -> Option<Setting> {
    let cells: Vec<_> = line.split('\t').collect();
    let [name, config_type, default, legal, mode, reason, doc] = cells[..] else {
        return None;
    };
    let config_type = ConfigType::by_name(config_type)?;
    let (min, max) = legal.split_once("..").unwrap_or_default();
    let [min, max] =
        [(min, i64::MIN), (max, i64::MAX)].map(|(text, open)| text.parse().unwrap_or(open));
    let kind = match (config_type, legal.split_once(':')) {
        (_, Some(("in", words))) => Kind::Choice(words),
        (_, Some(("list", words))) => Kind::ListOf(words),
        (ConfigType::Short | ConfigType::Int | ConfigType::Long, _) => Kind::Int(min, max),
        (ConfigType::Double, _) => Kind::Double(min, max),
        (ConfigType::Boolean, _) => Kind::Bool,
        _ => Kind::Text,
    };
    let mode = match mode {
        "read-only" => UpdateMode::ReadOnly,
        "per-broker" => UpdateMode::PerBroker,
        "per-listener" => UpdateMode::PerListener,
        "cluster-wide" => UpdateMode::ClusterWide,
        _ => return None,
    };
    let setting = Setting {
        name,
        mode,
        doc,
        effect: effect_of(reason)?,
        ..Setting::new(kind, config_type)
    };
    Some(if default == "null" {
        setting
    } else {
        setting.default(default)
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
    part.and_then(|(_, reason)| effect_of(reason))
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
    let is_limit = matches!(
        row.name,
        name::MAX_CONNECTIONS | name::MAX_CONNECTION_CREATION_RATE
    );
    Some(row.effect).filter(|effect| is_security || is_limit || matches!(effect, Effect::None(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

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
            let effect = effect_of(reason);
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
}
