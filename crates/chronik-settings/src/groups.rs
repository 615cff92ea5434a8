//! The settings of consumer, share and Streams groups, and the values that apply to one group.

use std::collections::BTreeMap;

use chronik_config::name::{
    GROUP_CONSUMER_ASSIGNORS, GROUP_CONSUMER_MIGRATION_POLICY,
    GROUP_COORDINATOR_REBALANCE_PROTOCOLS,
};
use chronik_config::{Kind, SETTINGS, list};
use chronik_types::GroupProtocol;

use crate::reader::Reader;
use crate::setting::InvalidSetting;

/// A node's settings for the group types whose assignments the coordinator computes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupProtocolConfig {
    /// The protocols listed in `group.coordinator.rebalance.protocols`. As in Kafka, share groups are always enabled.
    pub enabled: Vec<GroupProtocol>,
    /// `group.consumer.assignors`: `uniform`, `range` or both.
    pub assignors: Vec<&'static str>,
    /// Whether `group.consumer.migration.policy` allows a migration from the classic to the consumer protocol.
    pub may_upgrade: bool,
    /// Whether `group.consumer.migration.policy` allows a migration from the consumer to the classic protocol.
    pub may_downgrade: bool,
    /// The numeric settings, by name.
    pub numbers: BTreeMap<String, u64>,
}

impl GroupProtocolConfig {
    pub(crate) fn read(read: &Reader<'_>) -> Result<Self, InvalidSetting> {
        let (may_upgrade, may_downgrade) = match read
            .text(GROUP_CONSUMER_MIGRATION_POLICY)
            .to_lowercase()
            .trim()
        {
            "bidirectional" => (true, true),
            "upgrade" => (true, false),
            "downgrade" => (false, true),
            "disabled" => (false, false),
            _ => {
                let problem = "must be one of bidirectional, upgrade, downgrade, disabled";
                return Err(read.invalid(GROUP_CONSUMER_MIGRATION_POLICY, problem));
            }
        };
        let protocols = read
            .text(GROUP_COORDINATOR_REBALANCE_PROTOCOLS)
            .to_lowercase();
        if !list(&protocols)
            .all(|name| matches!(name, "classic" | "consumer" | "share" | "streams"))
        {
            let problem = "must be a list of classic, consumer, share and streams";
            return Err(read.invalid(GROUP_COORDINATOR_REBALANCE_PROTOCOLS, problem));
        }
        let is_enabled = |protocol: &GroupProtocol| {
            *protocol == GroupProtocol::Share
                || list(&protocols).any(|name| name == protocol.name())
        };
        let mut numbers = BTreeMap::new();
        for setting in SETTINGS
            .iter()
            .filter(|row| row.name.starts_with("group.") && matches!(row.kind, Kind::Int(..)))
        {
            numbers.insert(setting.name.to_owned(), read.parsed(setting.name)?);
        }
        Ok(Self {
            enabled: GroupProtocol::ALL.into_iter().filter(is_enabled).collect(),
            assignors: assignors(read)?,
            may_upgrade,
            may_downgrade,
            numbers,
        })
    }

    /// Returns the value of one of the numeric settings.
    pub fn count(&self, name: &str) -> usize {
        usize::try_from(self.numbers[name]).unwrap_or(usize::MAX)
    }
}

fn assignors(read: &Reader<'_>) -> Result<Vec<&'static str>, InvalidSetting> {
    let mut names = Vec::new();
    for name in list(read.text(GROUP_CONSUMER_ASSIGNORS)) {
        match name.trim_start_matches("org.apache.kafka.coordinator.group.assignor.") {
            "uniform" | "UniformAssignor" => names.push("uniform"),
            "range" | "RangeAssignor" => names.push("range"),
            class if class.contains('.') => {}
            _ => {
                return Err(read.invalid(
                    GROUP_CONSUMER_ASSIGNORS,
                    "must be a list of uniform and range",
                ));
            }
        }
    }
    if names.is_empty() {
        names = vec!["uniform", "range"];
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use chronik_controller::MetadataRecord;
    use chronik_controller::{ConfigResource, MetadataImage};

    use super::*;
    use crate::{GroupSettingsLookup, NodeConfig};
    use crate::{Source, testing};

    fn resolve(name: &str, value: &str) -> Result<NodeConfig, String> {
        let config = NodeConfig::resolve([(name.to_owned(), value.to_owned(), Source::File)]);
        config.map_err(|problems| problems[0].problem.clone())
    }

    #[test]
    fn the_values_of_a_kafka_broker_are_accepted_and_mistakes_are_not() {
        let of = |name, value| resolve(name, value).unwrap().group_protocols;
        let classes = "com.example.Mine, org.apache.kafka.coordinator.group.assignor.RangeAssignor";
        assert_eq!(of(GROUP_CONSUMER_ASSIGNORS, classes).assignors, ["range"]);
        assert!(!of(GROUP_CONSUMER_MIGRATION_POLICY, "UPGRADE").may_downgrade);
        assert_eq!(
            of(GROUP_COORDINATOR_REBALANCE_PROTOCOLS, "classic").enabled,
            [GroupProtocol::Share]
        );
        for (name, value, problem) in [
            (
                GROUP_CONSUMER_ASSIGNORS,
                "sticky",
                "must be a list of uniform and range",
            ),
            (GROUP_CONSUMER_MIGRATION_POLICY, "both", "must be one of"),
            (
                GROUP_COORDINATOR_REBALANCE_PROTOCOLS,
                "classic,consumers",
                "must be a list of",
            ),
        ] {
            assert!(resolve(name, value).unwrap_err().starts_with(problem));
        }
    }

    #[test]
    fn a_group_inherits_from_the_node_and_stays_within_its_limits() {
        const NAME: &str = "share.record.lock.duration.ms";
        let config = resolve("group.share.record.lock.duration.ms", "2000").unwrap();
        let mut image = MetadataImage::default();
        let records = [("low", "1000"), ("fits", " 20000 "), ("high", "99000")];
        let records = records.map(|(group, value)| MetadataRecord::ConfigChanged {
            resource: ConfigResource::Group(group.to_owned()),
            name: NAME.to_owned(),
            value: Some(value.to_owned()),
        });
        testing::apply(&mut image, records.to_vec());
        let values = ["unset", "low", "fits", "high"];
        let values = values.map(|group| {
            GroupSettingsLookup::new(&image, &config, group)
                .get(&chronik_config::key::SHARE_RECORD_LOCK_DURATION_MS)
                .as_millis()
        });
        assert_eq!(values, [2_000, 15_000, 20_000, 60_000]);
    }
}
