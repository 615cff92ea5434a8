//! The group coordinator's view of the metadata image, and the check for changes that affect groups.

use std::sync::Arc;
use std::time::Duration;

use chronik_config::{key, list};
use chronik_controller::{MetadataDelta, MetadataImage, TopicImage};
use chronik_coordinator::{ClusterMetadata, GroupTiming, StreamsConfig};
use chronik_settings::broker::BrokerSettings;
use chronik_settings::topic::retention_ms;
use chronik_settings::{GroupSettingsLookup, NodeConfig};
use chronik_types::{ChronikVersion, GroupProtocol, LogIndex, TopicId};

#[derive(Debug)]
pub(super) struct ClusterView {
    pub(super) image: MetadataImage,
    pub(super) config: Arc<NodeConfig>,
}

impl ClusterView {
    /// Whether `image` differs from this view in a way that affects groups. Most deltas change only leaders and ISRs.
    pub(super) fn is_outdated(&self, image: &MetadataImage, delta: &MetadataDelta) -> bool {
        let count =
            |image: &MetadataImage, id| image.topic_by_id(id).map(TopicImage::partition_count);
        !Arc::ptr_eq(self.image.acls(), image.acls())
            || self.image.feature(ChronikVersion::NAME) != image.feature(ChronikVersion::NAME)
            || !delta.configs.is_empty()
            || delta
                .brokers
                .iter()
                .any(|node| image.broker(*node).is_none())
            || delta
                .topics
                .keys()
                .any(|id| count(&self.image, *id) != count(image, *id))
    }
}

impl ClusterMetadata for ClusterView {
    fn version(&self) -> u64 {
        self.image.applied().map_or(0, LogIndex::get)
    }

    fn has_level(&self, level: ChronikVersion) -> bool {
        self.image.has_level(level)
    }

    fn topic(&self, name: &str) -> Option<(TopicId, usize)> {
        let topic = self.image.topic(name)?;
        Some((topic.id, topic.partition_count()))
    }

    fn topic_name(&self, id: TopicId) -> Option<&str> {
        Some(self.image.topic_by_id(id)?.name.as_str())
    }

    fn timing(&self, protocol: GroupProtocol, group: &str) -> GroupTiming {
        let group = GroupSettingsLookup::new(&self.image, &self.config, group);
        let keys = match protocol {
            GroupProtocol::Consumer => [
                key::CONSUMER_SESSION_TIMEOUT_MS,
                key::CONSUMER_HEARTBEAT_INTERVAL_MS,
                key::CONSUMER_ASSIGNMENT_INTERVAL_MS,
            ],
            GroupProtocol::Share => [
                key::SHARE_SESSION_TIMEOUT_MS,
                key::SHARE_HEARTBEAT_INTERVAL_MS,
                key::SHARE_ASSIGNMENT_INTERVAL_MS,
            ],
            GroupProtocol::Streams => [
                key::STREAMS_SESSION_TIMEOUT_MS,
                key::STREAMS_HEARTBEAT_INTERVAL_MS,
                key::STREAMS_ASSIGNMENT_INTERVAL_MS,
            ],
        };
        let [session_timeout, interval, assignment_interval] = keys.map(|key| group.get(&key));
        GroupTiming {
            session_timeout,
            // The heartbeat interval must be shorter than the session timeout. The group's values were validated when
            // they were set, but a later change of the node's settings can break this rule. In that case, use a third
            // of the session timeout.
            heartbeat_interval: if interval < session_timeout {
                interval
            } else {
                session_timeout / 3
            },
            assignment_interval,
        }
    }

    fn offsets_retention(&self, topic: Option<&str>) -> Duration {
        let Self { image, config } = self;
        let settings = BrokerSettings { image, config };
        let topic = topic
            .and_then(|name| image.topic(name))
            .filter(|_| settings.offsets_follow_topics());
        let of_topic =
            topic.map(|topic| retention_ms(image, config, &topic.name).unwrap_or(u64::MAX));
        settings
            .offsets_retention()
            .max(Duration::from_millis(of_topic.unwrap_or(0)))
    }

    fn streams_config(&self, group: &str) -> StreamsConfig {
        let group = GroupSettingsLookup::new(&self.image, &self.config, group);
        StreamsConfig {
            initial_delay: group.get(&key::STREAMS_INITIAL_REBALANCE_DELAY_MS),
            standby_replicas: group.get(&key::STREAMS_NUM_STANDBY_REPLICAS),
            rack_tags: list(&group.get(&key::STREAMS_RACK_AWARE_ASSIGNMENT_TAGS))
                .map(Into::into)
                .collect(),
        }
    }
}
