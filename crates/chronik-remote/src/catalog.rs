//! The catalog: the cluster metadata that a restore needs.
//!
//! ```text
//! catalog  list of node i32, list of topic, sized snapshot of the metadata image
//! topic    id uuid, name string, partitions i32, replication factor i16, option deleted i64, list of setting
//! setting  name string, value string, is the topic's own bool
//! ```

use std::collections::BTreeSet;

use bytes::Bytes;
use chronik_controller::MetadataImage;
use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{NodeId, Timestamp, TopicId, Uuid};

use crate::horizon::Horizon;
use crate::object::{Object, read_time, write_time};

/// The effective value of a topic configuration, wherever it was set.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Setting {
    /// The configuration's name.
    pub name: String,
    /// The effective value.
    pub value: String,
    /// Whether the value is set on the topic, rather than inherited from the cluster or a node.
    pub is_own: bool,
}

/// A topic that is or was backed up.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CatalogTopic {
    /// The topic id, which is part of the keys of the topic's objects.
    pub id: TopicId,
    /// The topic name. A deleted topic may have the same name as another topic.
    pub name: String,
    /// The number of partitions.
    pub partitions: i32,
    /// The smallest replication factor among the topic's partitions.
    pub replication_factor: i16,
    /// When the controller noticed that the topic was deleted, or [`Self::LOST`].
    pub deleted: Option<Timestamp>,
    /// All configurations that apply to the topic, each under its name.
    pub settings: Vec<Setting>,
}

impl CatalogTopic {
    /// The deletion time given to a topic that disappeared because metadata was lost. It is later than any start of the
    /// restore window, so the topic never expires.
    pub const LOST: Timestamp = Timestamp::from_millis(i64::MAX);

    /// A placeholder for a topic that has objects but existed too briefly to appear in a catalog. Its id serves as its
    /// name.
    #[must_use]
    pub fn unnamed(id: TopicId, partitions: i32) -> Self {
        Self {
            id,
            name: id.to_string(),
            partitions,
            replication_factor: 1,
            deleted: None,
            settings: Vec::new(),
        }
    }

    /// Whether the topic was deleted before the restore window began.
    #[must_use]
    pub fn is_expired(&self, horizon: Timestamp) -> bool {
        self.deleted.is_some_and(|deleted| deleted < horizon)
    }

    /// The value of a setting, without the white space around it.
    #[must_use]
    pub fn setting(&self, name: &str) -> Option<&str> {
        let found = self.settings.iter().find(|setting| setting.name == name);
        found.map(|setting| setting.value.trim())
    }
}

/// The cluster's nodes and topics.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Catalog {
    /// The registered brokers.
    pub nodes: Vec<NodeId>,
    /// The topics, including deleted ones and those that have opted out of the backup.
    pub topics: Vec<CatalogTopic>,
    /// The output of `MetadataImage::encode`. It contains the users' SCRAM verifiers, the ACLs and the quotas.
    pub image: Bytes,
}

impl Catalog {
    /// Returns the topics of this catalog that are missing from the newer metadata `image`. They are marked as deleted,
    /// for inclusion in the next catalog.
    ///
    /// `stored` contains the topics that have objects. An expired or lost topic is left out once it has no objects
    /// left.
    #[must_use]
    pub fn departed(
        mut self,
        image: &MetadataImage,
        stored: &BTreeSet<Uuid>,
        now: Timestamp,
        horizon: Timestamp,
    ) -> Vec<CatalogTopic> {
        self.topics.retain(|topic| {
            let has_ended = topic.is_expired(horizon) || topic.deleted == Some(CatalogTopic::LOST);
            image.topic_by_id(topic.id).is_none()
                && (!has_ended || stored.contains(&topic.id.get()))
        });
        let present = Horizon { time: horizon, now };
        for deleted in self
            .topics
            .iter_mut()
            .filter_map(|topic| topic.deleted.as_mut())
        {
            if present.is_in_future(*deleted) && *deleted != CatalogTopic::LOST {
                *deleted = now;
            }
        }
        if self.topics.iter().any(|topic| topic.deleted.is_none()) {
            let earlier = MetadataImage::decode(&self.image);
            let deleted = if earlier.is_ok_and(|earlier| image.continues(&earlier)) {
                now
            } else {
                CatalogTopic::LOST
            };
            for topic in &mut self.topics {
                topic.deleted.get_or_insert(deleted);
            }
        }
        self.topics
    }
}

impl Object for Catalog {
    const KIND: u8 = 4;

    fn write(&self, w: &mut Writer) {
        w.list(self.nodes.iter().copied(), Writer::node);
        w.list(self.topics.iter(), |w, topic| {
            w.uuid(topic.id.get());
            w.str(&topic.name);
            w.i32(topic.partitions);
            w.i16(topic.replication_factor);
            w.option(topic.deleted, write_time);
            w.list(topic.settings.iter(), |w, setting| {
                w.str(&setting.name);
                w.str(&setting.value);
                w.bool(setting.is_own);
            });
        });
        w.sized(|w| w.bytes.extend_from_slice(&self.image));
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let setting = |r: &mut Reader<'_>| {
            Ok(Setting {
                name: r.str()?,
                value: r.str()?,
                is_own: r.bool()?,
            })
        };
        let topic = |r: &mut Reader<'_>| {
            Ok(CatalogTopic {
                id: TopicId::new(r.uuid()?),
                name: r.str()?,
                partitions: r.i32()?,
                replication_factor: r.i16()?,
                deleted: r.option(read_time)?,
                settings: r.list(setting)?,
            })
        };
        Ok(Self {
            nodes: r.list(Reader::node)?,
            topics: r.list(topic)?,
            image: Bytes::copy_from_slice(r.sized()?.rest()),
        })
    }
}
