//! The values that are in force, with their sources, as DescribeConfigs and CreateTopics report them.
//!
//! The value in force differs from the configured value if the node derives or caps it, or if a cluster-wide value
//! replaces it. A dynamic value is always reported exactly as it was set, so that a tool that reads it back sees no
//! difference.

use std::borrow::Cow;
use std::collections::BTreeMap;

use chronik_config::name;
use chronik_controller::effective_min_isr;
use chronik_types::{CONSUMER_OFFSETS, TRANSACTION_STATE, TopicName};

use crate::broker::{BrokerSettings, Effective, MIN_ISR, Origin};
use crate::topic::effective;

/// The values that a node derived at startup from its settings and its machine.
#[derive(Clone, Debug, Default)]
pub struct Adjustments {
    /// The values that the node uses, by the names of their settings.
    pub values: BTreeMap<&'static str, String>,
    /// The size at which the node rolls a segment, even if the topic's setting is larger.
    pub segment_bytes_max: Option<u64>,
}

/// A value in force.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Value<'a> {
    pub text: Cow<'a, str>,
    pub origin: Origin,
}

impl<'a> From<Effective<'a>> for Value<'a> {
    fn from(found: Effective<'a>) -> Self {
        Self {
            text: found.value.into(),
            origin: found.origin,
        }
    }
}

impl Value<'_> {
    /// Returns the value with its text borrowed.
    pub fn as_effective(&self) -> Effective<'_> {
        Effective {
            value: &self.text,
            origin: self.origin,
        }
    }
}

/// Looks up the value and the source of a setting as this node applies it.
#[derive(Clone, Copy)]
pub struct InForce<'a> {
    pub settings: BrokerSettings<'a>,
    pub adjustments: &'a Adjustments,
}

impl<'a> InForce<'a> {
    /// Returns a setting of a topic whose replication factor is `replicas`, or `None` if the name is unknown.
    pub fn topic_setting(
        self,
        topic: &TopicName,
        replicas: usize,
        name: &str,
    ) -> Option<Value<'a>> {
        let BrokerSettings { image, config } = self.settings;
        let found = effective(image, config, topic, name)?;
        let text = match (name, found.origin) {
            (MIN_ISR, Origin::Default) => default_min_isr(replicas).into(),
            (name::SEGMENT_BYTES, Origin::Default | Origin::StaticBroker) => {
                self.capped(found.value)
            }
            _ => found.value.into(),
        };
        let origin = found.origin;
        Some(Value { text, origin })
    }

    /// Returns a setting of this broker, or `None` if it has no value.
    pub fn broker(self, name: &str) -> Option<Value<'a>> {
        let settings = self.settings;
        let found = settings
            .used(name)
            .next()
            .or_else(|| settings.default(name));
        let origin = found.map_or(Origin::Default, |found| found.origin);
        let text = match (name, origin) {
            (name::DURABILITY, _) => {
                let durability = settings.image.default_durability().as_str();
                return Some(self.of_cluster(name, durability.into()));
            }
            (_, Origin::Broker | Origin::Cluster) => found?.value.into(),
            (name::OFFSETS_TOPIC_NUM_PARTITIONS, _) => {
                return self.partitions(name, CONSUMER_OFFSETS);
            }
            (name::TRANSACTION_STATE_LOG_NUM_PARTITIONS, _) => {
                return self.partitions(name, TRANSACTION_STATE);
            }
            (MIN_ISR, _) => default_min_isr(self.default_replicas()).into(),
            (name::TRANSACTION_STATE_LOG_MIN_ISR, Origin::Default) => self.transaction_min_isr()?,
            (name::LOG_CLEANER_DEDUPE_BUFFER_SIZE, _) => {
                let bytes = settings.log_maintenance().cleaner_dedupe_bytes;
                bytes.to_string().into()
            }
            (
                name::LOG_SEGMENT_BYTES
                | name::OFFSETS_TOPIC_SEGMENT_BYTES
                | name::TRANSACTION_STATE_LOG_SEGMENT_BYTES,
                _,
            ) => self.capped(found?.value),
            _ => match self.adjustments.values.get(name) {
                Some(text) => text.as_str().into(),
                None => found?.value.into(),
            },
        };
        Some(Value { text, origin })
    }

    /// The replication factor of a topic that is created without one.
    pub fn default_replicas(self) -> usize {
        let found = self.settings.value(name::DEFAULT_REPLICATION_FACTOR);
        found
            .and_then(|found| found.value.parse().ok())
            .unwrap_or(1)
    }

    /// The replication factor of a topic, taken from its first partition.
    pub fn replicas_of(self, topic: &str) -> Option<usize> {
        let (_, first) = self.settings.image.topic(topic)?.partitions().next()?;
        Some(first.replication_factor())
    }

    fn transaction_min_isr(self) -> Option<Cow<'a, str>> {
        let replicas = self.replicas_of(TRANSACTION_STATE);
        let replicas = replicas.unwrap_or_else(|| self.default_replicas());
        let topic = TopicName::new(TRANSACTION_STATE).ok()?;
        Some(self.topic_setting(&topic, replicas, MIN_ISR)?.text)
    }

    /// Returns the partition count of an internal topic. The setting applies only when the topic is created, so an
    /// existing topic's actual count is reported.
    fn partitions(self, name: &str, topic: &str) -> Option<Value<'a>> {
        match self.settings.image.topic(topic) {
            Some(topic) => Some(self.of_cluster(name, topic.partition_count().to_string().into())),
            None => self.settings.value(name).map(Value::from),
        }
    }

    /// Builds the `Value` for a setting that the cluster took once from one node's configuration and has kept since.
    /// Its origin is reported as the default if it equals the default and this node does not set it to that value, and
    /// as static otherwise.
    fn of_cluster(self, name: &str, text: Cow<'a, str>) -> Value<'a> {
        let is_default = self.settings.config.given(name) != Some(&*text)
            && self
                .settings
                .default(name)
                .is_some_and(|default| default.value == text);
        let origin = if is_default {
            Origin::Default
        } else {
            Origin::StaticBroker
        };
        Value { text, origin }
    }

    fn capped(self, segment_bytes: &'a str) -> Cow<'a, str> {
        let sizes = segment_bytes
            .parse::<u64>()
            .ok()
            .zip(self.adjustments.segment_bytes_max);
        match sizes {
            Some((bytes, max)) if bytes > max => max.to_string().into(),
            _ => segment_bytes.into(),
        }
    }
}

/// The default `min.insync.replicas` of a topic with this replication factor.
pub fn default_min_isr(replicas: usize) -> &'static str {
    match effective_min_isr(None, replicas) {
        1 => "1",
        _ => "2",
    }
}
