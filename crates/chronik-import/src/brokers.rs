//! Compares the broker settings of the two clusters, as far as they affect clients. Each cluster's settings are read
//! from one of its brokers.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use chronik_client::{ClientError, ConfigEntry, ConfigSource, ConfigTarget};
use chronik_config::name;
use chronik_types::words::shell_word;

use crate::endpoint::Endpoint;
use crate::finding::Finding;
use crate::settings;

/// The names, or name prefixes, of the settings that a client can notice.
const NOTICED: [&str; 33] = [
    name::AUTO_CREATE_TOPICS_ENABLE,
    "compression.",
    "connections.max.",
    name::DEFAULT_REPLICATION_FACTOR,
    name::DELEGATION_TOKEN_EXPIRY_TIME_MS,
    name::DELEGATION_TOKEN_MAX_LIFETIME_MS,
    name::DELETE_TOPIC_ENABLE,
    name::FETCH_MAX_BYTES,
    "group.",
    name::LOG_CLEANER_DELETE_RETENTION_MS,
    name::LOG_CLEANER_MAX_COMPACTION_LAG_MS,
    name::LOG_CLEANER_MIN_COMPACTION_LAG_MS,
    name::LOG_CLEANUP_POLICY,
    "log.message.timestamp.",
    name::LOG_RETENTION_BYTES,
    "log.retention.hours",
    "log.retention.minutes",
    name::LOG_RETENTION_MS,
    "max.connection",
    name::MESSAGE_MAX_BYTES,
    "max.request.partition.size.limit",
    name::MIN_INSYNC_REPLICAS,
    name::NUM_PARTITIONS,
    name::OFFSET_METADATA_MAX_BYTES,
    name::OFFSETS_RETENTION_MINUTES,
    name::PRODUCER_ID_EXPIRATION_MS,
    "quota.window.",
    name::SOCKET_REQUEST_MAX_BYTES,
    name::TRANSACTION_MAX_TIMEOUT_MS,
    "transaction.partition.verification.enable",
    "transaction.two.phase.commit.enable",
    name::TRANSACTIONAL_ID_EXPIRATION_MS,
    name::UNCLEAN_LEADER_ELECTION_ENABLE,
];
/// The prefixes within `NOTICED` of settings that only tune the brokers, which clients cannot notice.
const UNNOTICED: [&str; 4] = [
    "group.coordinator.append",
    "group.coordinator.cached",
    "group.coordinator.threads",
    "group.coordinator.background",
];

/// The prefixes within `NOTICED` of settings that are defaults for topic settings.
const TOPIC_DEFAULTS: [&str; 5] = [
    "compression.",
    "log.",
    name::MESSAGE_MAX_BYTES,
    name::MIN_INSYNC_REPLICAS,
    "unclean.",
];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    Refusal,
    TopicDefault,
    Noticed,
}

/// Whether the target would refuse a request that the source accepts.
fn is_stricter(name: &str, theirs: &str, ours: &str) -> bool {
    let order = ours
        .parse::<i64>()
        .ok()
        .zip(theirs.parse::<i64>().ok())
        .map(|(a, b)| a.cmp(&b));
    let is_limit = name.ends_with("max.session.timeout.ms")
        || (name.starts_with("group.") && name.ends_with("max.size"))
        || [
            name::TRANSACTION_MAX_TIMEOUT_MS,
            name::OFFSET_METADATA_MAX_BYTES,
            name::SOCKET_REQUEST_MAX_BYTES,
        ]
        .contains(&name);
    (is_limit && order == Some(Ordering::Less))
        || (name == name::GROUP_MIN_SESSION_TIMEOUT_MS && order == Some(Ordering::Greater))
}

fn is_noticed(name: &str) -> bool {
    let begins = |prefix: &&str| name.starts_with(prefix);
    NOTICED.iter().any(begins) && !UNNOTICED.iter().any(begins)
}

/// Returns findings for the settings that differ. `target` is `None` if there is no target yet. If both clusters use
/// their default for a setting, a difference counts only if the target's value is stricter.
fn compare(source: &[ConfigEntry], target: Option<&[ConfigEntry]>) -> Vec<Finding> {
    let mut changes = BTreeMap::<(Effect, &str), Vec<String>>::new();
    for entry in source.iter().filter(|entry| is_noticed(&entry.name)) {
        let name = &entry.name;
        let is_set = entry.source != ConfigSource::Default;
        let Some(theirs) = entry.value.as_deref().map(str::trim) else {
            continue;
        };
        let own = target.and_then(|entries| entries.iter().find(|entry| entry.name == *name));
        let ours = own
            .and_then(|entry| entry.value.as_deref())
            .unwrap_or("unset");
        let is_blocker = is_stricter(name, theirs, ours);
        let is_chosen = is_set || own.is_some_and(|entry| entry.source != ConfigSource::Default);
        let how = match (target, own) {
            _ if settings::is_same(theirs, ours) || !(is_chosen || is_blocker) => continue,
            (None, _) => "give the target's nodes the same",
            (Some(_), None) => "Chronik does not have them",
            (Some(_), Some(own)) if own.read_only => {
                "add them to the configuration of the target's nodes, or to `chronik start` with --set, and restart \
                 the nodes"
            }
            (Some(_), Some(_)) => "",
        };
        let effect = if TOPIC_DEFAULTS.iter().any(|prefix| name.starts_with(prefix)) {
            Effect::TopicDefault
        } else if is_blocker {
            Effect::Refusal
        } else {
            Effect::Noticed
        };
        changes
            .entry((effect, how))
            .or_default()
            .push(format!("{name}={theirs}"));
    }
    let findings = changes.into_iter().map(|((effect, how), pairs)| {
        let subject = match effect {
            Effect::Refusal => "the target would refuse clients that these settings of the source's brokers allow",
            Effect::TopicDefault => "the copies get these defaults of the source's brokers, and topics that clients \
                                     create later do not. At the target they would also change every topic without a \
                                     value of its own",
            Effect::Noticed => "clients can notice these settings of the source's brokers",
        };
        let command = format!(
            "align it with `chronik config set \
             --cluster {}`", pairs.iter().map(shell_word).collect::<Vec<_>>().join(" ")
        );
        Finding {
            kind: "brokers",
            is_blocker: effect == Effect::Refusal,
            text: format!("{subject}; {}", if how.is_empty() { &command } else { how }),
            names: pairs,
        }
    });
    findings.collect()
}

async fn read(endpoint: &Endpoint) -> Result<Vec<ConfigEntry>, (&Endpoint, ClientError)> {
    let Some(node) = endpoint.client.cluster().brokers.keys().next().copied() else {
        return Ok(Vec::new());
    };
    let entries = endpoint
        .client
        .describe_configs(&ConfigTarget::Broker(node))
        .await;
    entries.map_err(|error| (endpoint, error))
}

pub(crate) async fn findings(source: &Endpoint, target: Option<&Endpoint>) -> Vec<Finding> {
    let compared = async {
        let ours = match target {
            Some(target) => Some(read(target).await?),
            None => None,
        };
        Ok(compare(&read(source).await?, ours.as_deref()))
    };
    compared
        .await
        .unwrap_or_else(|(endpoint, error): (&Endpoint, ClientError)| {
            let text = format!(
                "the brokers' settings were not compared ({}: {error})",
                endpoint.side
            );
            vec![Finding::plain("brokers", text)]
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stricter_limit_blocks_and_each_difference_comes_with_its_remedy() {
        let entry =
            |(name, value, source, read_only): (&str, &str, ConfigSource, bool)| ConfigEntry {
                name: name.to_owned(),
                value: Some(value.to_owned()),
                source,
                read_only,
                sensitive: false,
            };
        let set = ConfigSource::Static;
        let default = ConfigSource::Default;
        let source = [
            ("transaction.max.timeout.ms", "3600000", set, true),
            ("message.max.bytes", "5000000", set, false),
            ("group.max.session.timeout.ms", "60000", set, true),
            ("default.replication.factor", "1", default, true),
            ("num.io.threads", "16", set, false),
        ];
        let target = [
            ("transaction.max.timeout.ms", "900000", default, true),
            ("message.max.bytes", "1048588", default, false),
            ("group.max.session.timeout.ms", "1800000", default, true),
            ("default.replication.factor", "3", default, true),
        ];
        let findings = compare(&source.map(entry), Some(&target.map(entry)));
        let found = findings
            .iter()
            .map(|finding| (finding.is_blocker, finding.names.join(" ")));
        let expected = [
            (true, "transaction.max.timeout.ms=3600000"),
            (false, "message.max.bytes=5000000"),
            (false, "group.max.session.timeout.ms=60000"),
        ];
        assert_eq!(
            found.collect::<Vec<_>>(),
            expected.map(|(is, names)| (is, names.to_owned()))
        );
        assert!(
            findings[1]
                .text
                .ends_with("`chronik config set --cluster 'message.max.bytes=5000000'`")
        );
    }
}
