//! The settings that delete data, for which the safest value of all nodes applies (I25). A node that starts with an
//! incomplete file would otherwise delete the records of every partition that it leads, on all replicas.

use std::time::Duration;

use chronik_config::name::{OFFSETS_RETENTION_MINUTES, TRASH_MS};
use chronik_config::{Setting, list, name};
use chronik_controller::ConfigResource;
use chronik_types::{ChronikVersion, NodeId};

use crate::broker::{BrokerSettings, Effective, Origin};
use crate::node_config::NodeConfig;

/// Which of two values of a setting is safer.
#[derive(Clone, Copy)]
enum Safer {
    /// The greater limit, where a negative one is unlimited.
    Greater,
    /// The cleanup policies that both values have.
    CommonPolicies,
    False,
}

const DELETING: [(&str, Safer); 11] = [
    (name::LOG_DISK_FULL_RETENTION_MS, Safer::Greater),
    (name::REMOTE_RESTORE_WINDOW_MS, Safer::Greater),
    (name::TABLE_WAIT_MAX_MS, Safer::Greater),
    (TRASH_MS, Safer::Greater),
    (name::DELETE_TOPIC_ENABLE, Safer::False),
    (name::LOG_CLEANER_DELETE_RETENTION_MS, Safer::Greater),
    (name::LOG_CLEANER_MIN_COMPACTION_LAG_MS, Safer::Greater),
    (name::LOG_CLEANUP_POLICY, Safer::CommonPolicies),
    (name::LOG_RETENTION_BYTES, Safer::Greater),
    (name::LOG_RETENTION_MS, Safer::Greater),
    (OFFSETS_RETENTION_MINUTES, Safer::Greater),
];

impl Safer {
    /// Returns a value that is safer than `own`, if `other` calls for one.
    fn than<'a>(self, own: &str, other: &'a str) -> Option<&'a str> {
        match self {
            Self::Greater => {
                let limit = |text: &str| {
                    Some(u64::try_from(text.trim().parse::<i64>().ok()?).unwrap_or(u64::MAX))
                };
                (limit(other)? > limit(own)?).then_some(other)
            }
            Self::CommonPolicies => {
                let has = |text: &str, policy: &str| list(text).any(|item| item == policy);
                let keeps = |policy: &str| has(own, policy) && has(other, policy);
                let common = ["compact", "delete"]
                    .into_iter()
                    .find(|policy| keeps(policy));
                (!list(own).all(keeps)).then(|| common.unwrap_or(""))
            }
            Self::False => (own == "true" && other == "false").then_some(other),
        }
    }
}

/// The values that a node shares with the others: those that its own configuration sets.
pub fn shared_values(config: &NodeConfig) -> impl Iterator<Item = (&str, &str)> {
    DELETING
        .iter()
        .filter_map(|(name, _)| Some((*name, config.given(name)?)))
}

impl<'a> BrokerSettings<'a> {
    /// Returns the value that overrules this node's value of `name`, and the node that causes this.
    pub(crate) fn overruling(self, name: &str) -> Option<(NodeId, Effective<'a>)> {
        let (_, safer) = DELETING.iter().find(|(deleting, _)| *deleting == name)?;
        if chronik_variants::BrokenVariant::OwnRetentionDecides.is_active() {
            return None;
        }
        let default = Setting::by_name(name)?.default;
        let mut safest = self.given(name).next().map_or(default, |own| own.value);
        let mut cause = None;
        let cluster = self.image.config(&ConfigResource::ClusterDefault, name);
        for (node, shared) in self
            .image
            .node_settings()
            .filter(|(node, _)| *node != self.config.node_id)
        {
            let dynamic = self
                .image
                .config(&ConfigResource::Broker(node), name)
                .or(cluster);
            if let Some(value) = safer.than(
                safest,
                dynamic.or_else(|| shared.get(name)).unwrap_or(default),
            ) {
                safest = value;
                cause = Some(node);
            }
        }
        let origin = Origin::StaticBroker;
        Some((
            cause?,
            Effective {
                value: safest,
                origin,
            },
        ))
    }

    /// Returns the first setting whose value on this node is overruled, with the other node and the value that applies.
    pub fn first_overruled(self) -> Option<(&'static str, NodeId, &'a str)> {
        DELETING.iter().find_map(|(name, _)| {
            let (node, safest) = self.overruling(name)?;
            Some((*name, node, safest.value))
        })
    }

    /// `delete.topic.enable`
    pub fn may_delete_topics(self) -> bool {
        self.config.delete_topic && self.overruling(name::DELETE_TOPIC_ENABLE).is_none()
    }

    /// `chronik.trash.ms`, or `None` if the cluster keeps nothing.
    pub fn trash_time(self) -> Option<Duration> {
        let millis = self.value(TRASH_MS)?.value.trim().parse().ok()?;
        let is_on = millis > 0 && self.image.has_level(ChronikVersion::SafeDefaults);
        is_on.then(|| Duration::from_millis(millis))
    }

    /// `chronik.table.wait.max.ms`
    pub fn table_wait_max(self) -> Duration {
        let safer = self.overruling_number(name::TABLE_WAIT_MAX_MS);
        safer.map_or(self.config.table_wait_max, Duration::from_millis)
    }

    /// `offsets.retention.minutes`: the least time for which a group's offsets are kept.
    pub fn offsets_retention(self) -> Duration {
        let safer = self.overruling_number(OFFSETS_RETENTION_MINUTES);
        safer.map_or(self.config.groups.offsets_retention, |minutes| {
            Duration::from_secs(minutes.saturating_mul(60))
        })
    }

    /// Whether offsets are also kept for their topic's retention. They are, unless every node sets
    /// `offsets.retention.minutes`.
    pub fn offsets_follow_topics(self) -> bool {
        let mut others = self
            .image
            .node_settings()
            .filter(|(node, _)| *node != self.config.node_id);
        self.config.given(OFFSETS_RETENTION_MINUTES).is_none()
            || others.any(|(_, shared)| shared.get(OFFSETS_RETENTION_MINUTES).is_none())
    }

    fn overruling_number(self, name: &str) -> Option<u64> {
        self.overruling(name)?.1.value.trim().parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_is_in_the_table_with_a_default_that_can_be_compared() {
        for (name, safer) in DELETING {
            let default = Setting::by_name(name).expect(name).default;
            assert!(
                !matches!(safer, Safer::Greater) || default.parse::<i64>().is_ok(),
                "{name}"
            );
        }
    }

    #[test]
    fn the_value_that_deletes_less_is_safer() {
        for (safer, own, other, expected) in [
            (Safer::Greater, "604800000", "-1", Some("-1")),
            (Safer::Greater, "-1", "604800000", None),
            (Safer::Greater, "5", " 6", Some(" 6")),
            (Safer::Greater, "5", "5", None),
            (Safer::CommonPolicies, "delete", "compact", Some("")),
            (
                Safer::CommonPolicies,
                "compact,delete",
                "compact",
                Some("compact"),
            ),
            (Safer::CommonPolicies, "compact", "delete, compact", None),
            (Safer::CommonPolicies, "", "delete", None),
            (Safer::False, "true", "false", Some("false")),
            (Safer::False, "false", "true", None),
        ] {
            assert_eq!(safer.than(own, other), expected, "{own} and {other}");
        }
    }
}
