//! The settings of consumer groups (KIP-848), and the values that apply to one group.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_controller::{ConfigResource, MetadataImage};
use chronik_types::{CollectBTree, NodeId};

use super::node_config::Reader;
use super::{InvalidSetting, Kind, Setting, plain};

const POSITIVE: Kind = Kind::Int(1, i32::MAX as i64);
const NOT_NEGATIVE: Kind = Kind::Int(0, i32::MAX as i64);

const PROTOCOLS: &str = "group.coordinator.rebalance.protocols";
const ASSIGNORS: &str = "group.consumer.assignors";
const MIGRATION_POLICY: &str = "group.consumer.migration.policy";
const SESSION_TIMEOUT: &str = "group.consumer.session.timeout.ms";

pub(crate) const SETTINGS: &[Setting] = &[
    plain(
        PROTOCOLS,
        "classic,consumer,streams",
        Kind::Text,
        "Protocols that groups may use; without consumer, clients with group.protocol=consumer are refused. Classic groups are always served, share and Streams groups never.",
    ),
    plain(
        ASSIGNORS,
        "uniform,range",
        Kind::Text,
        "Assignors that members of consumer groups can choose from; the first is the default. Custom Java classes are ignored.",
    ),
    plain(
        MIGRATION_POLICY,
        "bidirectional",
        Kind::Text,
        "Whether a group with members can change from the classic to the consumer protocol and back: bidirectional, upgrade, downgrade or disabled.",
    ),
    plain(
        "group.consumer.max.size",
        "2147483647",
        POSITIVE,
        "Maximum number of members of a consumer group.",
    ),
    plain(
        SESSION_TIMEOUT,
        "45000",
        POSITIVE,
        "Time without a heartbeat after which a member of a consumer group is removed, in milliseconds.",
    ),
    plain(
        "group.consumer.min.session.timeout.ms",
        "45000",
        POSITIVE,
        "Minimum session timeout that a consumer group can set, in milliseconds.",
    ),
    plain(
        "group.consumer.max.session.timeout.ms",
        "60000",
        POSITIVE,
        "Maximum session timeout that a consumer group can set, in milliseconds.",
    ),
    plain(
        "group.consumer.heartbeat.interval.ms",
        "5000",
        POSITIVE,
        "Heartbeat interval of the members of consumer groups, in milliseconds.",
    ),
    plain(
        "group.consumer.min.heartbeat.interval.ms",
        "5000",
        POSITIVE,
        "Minimum heartbeat interval that a consumer group can set, in milliseconds.",
    ),
    plain(
        "group.consumer.max.heartbeat.interval.ms",
        "15000",
        POSITIVE,
        "Maximum heartbeat interval that a consumer group can set, in milliseconds.",
    ),
    plain(
        "group.consumer.assignment.interval.ms",
        "1000",
        NOT_NEGATIVE,
        "Minimum time between assignments of a consumer group, in milliseconds.",
    ),
    plain(
        "group.consumer.min.assignment.interval.ms",
        "0",
        NOT_NEGATIVE,
        "Minimum assignment interval that a consumer group can set, in milliseconds.",
    ),
    plain(
        "group.consumer.max.assignment.interval.ms",
        "15000",
        NOT_NEGATIVE,
        "Maximum assignment interval that a consumer group can set, in milliseconds.",
    ),
];

/// A node's settings for consumer groups.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerGroupConfig {
    /// Whether `group.coordinator.rebalance.protocols` includes `consumer`.
    pub is_enabled: bool,
    /// `group.consumer.assignors`: `uniform`, `range` or both.
    pub assignors: Vec<&'static str>,
    /// Whether `group.consumer.migration.policy` allows the way to the consumer protocol.
    pub may_upgrade: bool,
    /// Whether it allows the way back.
    pub may_downgrade: bool,
    /// `group.consumer.max.size`
    pub size_max: usize,
    /// The settings that end in `.ms`, by name.
    pub millis: BTreeMap<String, u64>,
}

impl ConsumerGroupConfig {
    pub(crate) fn read(read: &Reader<'_>) -> Result<Self, InvalidSetting> {
        let (may_upgrade, may_downgrade) = match read.text(MIGRATION_POLICY).to_lowercase().trim() {
            "bidirectional" => (true, true),
            "upgrade" => (true, false),
            "downgrade" => (false, true),
            "disabled" => (false, false),
            _ => {
                let problem = "must be one of bidirectional, upgrade, downgrade, disabled";
                return Err(read.invalid(MIGRATION_POLICY, problem));
            }
        };
        let protocols = read.text(PROTOCOLS).to_lowercase();
        if !items(&protocols).all(|it| matches!(it, "classic" | "consumer" | "share" | "streams")) {
            let problem = "must be a list of classic, consumer, share and streams";
            return Err(read.invalid(PROTOCOLS, problem));
        }
        let times = SETTINGS.iter().filter(|it| it.name.ends_with(".ms"));
        let times = times.map(|it| Ok((it.name.to_owned(), read.parsed(it.name)?)));
        let times: Vec<(String, u64)> = times.collect::<Result<_, InvalidSetting>>()?;
        let is_enabled = items(&protocols).any(|protocol| protocol == "consumer");
        Ok(Self {
            is_enabled,
            assignors: assignors(read)?,
            may_upgrade,
            may_downgrade,
            size_max: read.parsed("group.consumer.max.size")?,
            millis: times.into_iter().collect_btree(),
        })
    }

    /// The value of `consumer.NAME` for a group: its own within this node's limits, or else the broker's.
    pub fn of_group(
        &self,
        image: &MetadataImage,
        node: NodeId,
        group: &str,
        name: &str,
    ) -> Duration {
        let dynamic = |resource: ConfigResource, name: &str| {
            image.config(&resource, name)?.trim().parse::<u64>().ok()
        };
        let setting = |bound: &str| self.millis[&format!("group.consumer.{bound}{name}")];
        let broker = format!("group.consumer.{name}");
        let own = dynamic(
            ConfigResource::Group(group.to_owned()),
            &broker["group.".len()..],
        );
        let millis = own
            .map(|own| own.min(setting("max.")).max(setting("min.")))
            .or_else(|| dynamic(ConfigResource::Broker(node), &broker))
            .or_else(|| dynamic(ConfigResource::ClusterDefault, &broker));
        Duration::from_millis(millis.unwrap_or_else(|| setting("")))
    }
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|it| !it.is_empty())
}

fn assignors(read: &Reader<'_>) -> Result<Vec<&'static str>, InvalidSetting> {
    let mut names = Vec::new();
    for name in items(read.text(ASSIGNORS)) {
        match name.trim_start_matches("org.apache.kafka.coordinator.group.assignor.") {
            "uniform" | "UniformAssignor" => names.push("uniform"),
            "range" | "RangeAssignor" => names.push("range"),
            class if class.contains('.') => {}
            _ => return Err(read.invalid(ASSIGNORS, "must be a list of uniform and range")),
        }
    }
    if names.is_empty() {
        names = vec!["uniform", "range"];
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{NodeConfig, Source};

    fn resolve(name: &str, value: &str) -> Result<ConsumerGroupConfig, String> {
        let config = NodeConfig::resolve([(name.to_owned(), value.to_owned(), Source::File)]);
        let config = config.map_err(|problems| problems[0].problem.clone())?;
        Ok(config.consumer_groups)
    }

    #[test]
    fn the_values_of_a_kafka_broker_are_accepted_and_mistakes_are_not() {
        let classes = "com.example.Mine, org.apache.kafka.coordinator.group.assignor.RangeAssignor";
        assert_eq!(resolve(ASSIGNORS, classes).unwrap().assignors, ["range"]);
        assert!(!resolve(MIGRATION_POLICY, "UPGRADE").unwrap().may_downgrade);
        assert!(!resolve(PROTOCOLS, "classic,share").unwrap().is_enabled);
        assert_eq!(
            resolve(SESSION_TIMEOUT, "5s").unwrap().millis[SESSION_TIMEOUT],
            5_000
        );
        for (name, value, problem) in [
            (ASSIGNORS, "sticky", "must be a list of uniform and range"),
            (MIGRATION_POLICY, "both", "must be one of"),
            (PROTOCOLS, "classic,consumers", "must be a list of"),
        ] {
            assert!(resolve(name, value).unwrap_err().starts_with(problem));
        }
    }
}
