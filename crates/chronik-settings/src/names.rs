//! Diagnoses setting names: why a setting has no effect in Chronik, what it is called instead, or which name was
//! probably meant.
//!
//! Out of scope: the names themselves, which are in `chronik-config`.

use chronik_config::{
    BROKER_CONFIGS, Effect, SETTINGS, Setting, broker_config, broker_effect, group_config, name,
    topic_config,
};

/// Settings whose name in Chronik differs from that in a Kafka broker's file: Kafka's name, Chronik's name, and the
/// factor by which the value is multiplied. If several of them map to the same setting, the earlier one wins.
pub const RENAMED: [(&str, &str, i64); 5] = [
    ("log.retention.minutes", name::LOG_RETENTION_MS, 60_000),
    ("log.retention.hours", name::LOG_RETENTION_MS, 3_600_000),
    ("log.roll.hours", name::LOG_ROLL_MS, 3_600_000),
    ("log.roll.jitter.hours", name::LOG_ROLL_JITTER_MS, 3_600_000),
    ("broker.id", name::NODE_ID, 1),
];

/// The kind of resource that a configuration stored in the cluster belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    /// A topic.
    Topic,
    /// One broker, or all brokers.
    Broker,
    /// A group.
    Group,
}

/// Describes the effect in Chronik of a Kafka broker setting that has no row in this table. Returns `None` for a name
/// that Kafka does not have.
pub fn broker_setting_effect(name: &str) -> Option<&'static str> {
    broker_effect(name).map(Effect::words)
}

/// Whether a Kafka broker setting has no row in this table but still has an effect, because the cluster stores it as a
/// dynamic setting for all brokers.
pub fn is_kept_by_cluster(name: &str) -> bool {
    broker_config(name).is_some_and(|row| row.is_cluster_only)
}

/// Returns why a configuration has no effect although the cluster stores it, or `None` if it has an effect.
pub fn without_effect(scope: Scope, name: &str) -> Option<String> {
    let effect = match scope {
        Scope::Topic => topic_config(name)?.effect,
        Scope::Group => group_config(name)?.effect,
        Scope::Broker if broker_effect(name).is_none() => return unknown_to_brokers(name),
        Scope::Broker => broker_effect(name)?,
    };
    match effect {
        Effect::None(reason) => Some(reason.to_owned()),
        Effect::Dynamic | Effect::AtStart => None,
    }
}

/// Returns the warning for an unknown broker setting. Brokers store unknown settings, because these may belong to a
/// plug-in.
fn unknown_to_brokers(name: &str) -> Option<String> {
    if Setting::by_name(name).is_some() {
        return None;
    }
    let near = nearest(name, BROKER_CONFIGS.iter().map(|row| row.name));
    Some(match near {
        Some(near) => format!("unknown setting; did you mean {near}?"),
        None => {
            "unknown setting; `chronik config describe --broker ID --all` lists them".to_owned()
        }
    })
}

/// Returns advice on a name that is not one of a node's own settings.
pub(crate) fn unknown_to_nodes(name: &str) -> String {
    if is_kept_by_cluster(name) {
        return format!(
            "this is a dynamic cluster-wide setting: use `chronik config set --cluster {name}=VALUE`"
        );
    }
    if let Some(reason) = broker_setting_effect(name) {
        return format!("has no effect in Chronik, remove it: {reason}");
    }
    // Also suggest aliases such as `log.retention.hours`. Otherwise a typo in one would suggest the setting in
    // milliseconds, which is wrong for a value in hours.
    let aliases = RENAMED.iter().map(|(alias, ..)| *alias);
    let names = SETTINGS.iter().map(|setting| setting.name).chain(aliases);
    match nearest(name, names.filter(|other| *other != name)) {
        Some(near) => format!("unknown setting; did you mean {near}?"),
        None => "unknown setting; `chronik config reference` lists them".to_owned(),
    }
}

/// The maximum edit distance between a mistyped name and a suggestion.
const EDITS_MAX: usize = 4;

/// The name that was probably meant; `None` if all are too different.
pub fn nearest<'a>(name: &str, names: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let of_like_length = names
        .into_iter()
        .filter(|other| other.len().abs_diff(name.len()) <= EDITS_MAX);
    of_like_length
        .map(|other| (strsim::levenshtein(other, name), other))
        .min()
        // Allow at most one edit per three characters, because any two short names are only a few edits apart.
        .filter(|(edits, _)| *edits <= EDITS_MAX && edits * 3 <= name.len())
        .map(|(_, near)| near)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_is_not_a_node_setting_gets_advice() {
        let messages = [
            "num.io.threads",
            "unclean.leader.election.enable",
            "node.idd",
            "log.retention.hour",
            "nonsense",
        ]
        .map(unknown_to_nodes);
        expect_test::expect![[r#"
            has no effect in Chronik, remove it: all work shares one thread pool with a thread per CPU core
            this is a dynamic cluster-wide setting: use `chronik config set --cluster unclean.leader.election.enable=VALUE`
            unknown setting; did you mean node.id?
            unknown setting; did you mean log.retention.hours?
            unknown setting; `chronik config reference` lists them"#]]
        .assert_eq(&messages.join("\n"));
    }

    #[test]
    fn a_stored_configuration_without_effect_has_a_reason() {
        let why = |scope, name| without_effect(scope, name).unwrap_or_default();
        let messages = [
            why(Scope::Broker, "num.io.threads"),
            why(Scope::Broker, "listener.name.external.ssl.provider"),
            why(Scope::Broker, "num.io.thread"),
            why(Scope::Broker, "nonsense"),
            why(Scope::Topic, "preallocate"),
        ];
        expect_test::expect![[r#"
            all work shares one thread pool with a thread per CPU core
            it configures the TLS implementation of Java
            unknown setting; did you mean num.io.threads?
            unknown setting; `chronik config describe --broker ID --all` lists them
            appends are synced through the journal, whose files are always preallocated"#]]
        .assert_eq(&messages.join("\n"));
        for (scope, name) in [
            (Scope::Broker, "log.retention.ms"),
            (Scope::Broker, "node.id"),
            (Scope::Broker, "chronik.memory.budget.bytes"),
            (Scope::Topic, "retention.ms"),
        ] {
            assert_eq!(without_effect(scope, name), None, "{name}");
        }
    }

    #[test]
    fn short_names_are_not_taken_for_each_other() {
        let names = ["a", "orders", "payments"];
        assert_eq!(nearest("order", names), Some("orders"));
        assert_eq!(nearest("nope", names), None);
    }
}
