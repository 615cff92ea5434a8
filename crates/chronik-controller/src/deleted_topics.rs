//! Tells a topic from a deleted one that had its name.
//!
//! Most requests name a topic without its id, so a consumer that ran through the deletion would apply its old offsets
//! to the new topic, and skip records. Its offsets carry a leader epoch, though. The new topic therefore begins above
//! all epochs of the deleted one: the consumer sees a truncation, and its late commit can be refused.
//!
//! No client can read the two configurations:
//! ```text
//! of the metadata log   chronik.deleted.NAME = 1;EPOCH;INDEX
//! of the new topic      chronik.recreated    = 1;EPOCH;INDEX
//! ```
//! The fields are the format version, the new topic's first leader epoch, and the index of the deletion in the log.

use chronik_types::{ChronikVersion, LeaderEpoch, LogIndex, TopicName};

use crate::image::{MetadataImage, TopicImage};
use crate::record::{ConfigResource, MetadataRecord};
use crate::registry_topic::metadata_log;

const PREFIX: &str = "chronik.deleted.";
pub(crate) const MARK: &str = "chronik.recreated";
/// The number of deleted names that are remembered. The oldest are forgotten.
const NAMES_MAX: usize = 1_000;

/// The deletion of the topic that had a name before.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Deletion {
    /// The first leader epoch that the deleted topic did not have.
    pub next_epoch: LeaderEpoch,
    /// The index of the deletion in the metadata log.
    pub index: LogIndex,
}

impl Deletion {
    fn parse(text: &str) -> Option<Self> {
        let (epoch, index) = text.strip_prefix("1;")?.split_once(';')?;
        Some(Self {
            next_epoch: LeaderEpoch::new(epoch.parse().ok()?),
            index: LogIndex::new(index.parse().ok()?),
        })
    }

    fn encode(self) -> String {
        format!("1;{};{}", self.next_epoch.get(), self.index.get())
    }

    /// The record that marks a new topic as the successor of the deleted one.
    pub(crate) fn mark(self, topic: &TopicName) -> MetadataRecord {
        MetadataRecord::ConfigChanged {
            resource: ConfigResource::Topic(topic.clone()),
            name: MARK.to_owned(),
            value: Some(self.encode()),
        }
    }
}

impl MetadataImage {
    /// For a topic that has taken the name of a deleted one, that deletion.
    #[must_use]
    pub fn deletion_before(&self, topic: &TopicName) -> Option<Deletion> {
        Deletion::parse(self.config(&ConfigResource::Topic(topic.clone()), MARK)?)
    }

    /// The last deletion of a topic with this name.
    pub(crate) fn last_deletion(&self, name: &TopicName) -> Option<Deletion> {
        Deletion::parse(self.config(&metadata_log(), &format!("{PREFIX}{name}"))?)
    }
}

/// Returns the records that remember the deletion of these topics, which the log gets at `index`.
pub(crate) fn remember(
    image: &MetadataImage,
    topics: &[&TopicImage],
    index: LogIndex,
) -> Vec<MetadataRecord> {
    if !image.has_level(ChronikVersion::SafeDefaults) {
        return Vec::new();
    }
    let change = |name, value| MetadataRecord::ConfigChanged {
        resource: metadata_log(),
        name,
        value,
    };
    let topics = &topics[..topics.len().min(NAMES_MAX)];
    let stored = image
        .configs(&metadata_log())
        .into_iter()
        .flat_map(|configs| configs.range(PREFIX.to_owned()..));
    let stored = stored.take_while(|(name, _)| name.starts_with(PREFIX));
    let mut stored: Vec<_> = stored
        .map(|(name, text)| (Deletion::parse(text).map(|found| found.index), name))
        .collect();
    stored.sort_unstable();
    stored.truncate((stored.len() + topics.len()).saturating_sub(NAMES_MAX));
    let forgotten = stored
        .into_iter()
        .map(|(_, name)| change(name.clone(), None));
    let added = topics.iter().map(|topic| {
        let last = topic
            .partitions()
            .map(|(_, state)| state.leader_epoch.get())
            .max()
            .unwrap_or(0);
        let deletion = Deletion {
            next_epoch: LeaderEpoch::new(last.saturating_add(1)),
            index,
        };
        change(format!("{PREFIX}{}", topic.name), Some(deletion.encode()))
    });
    forgotten.chain(added).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_deletion_of_version_1_is_read() {
        let deletion = Deletion {
            next_epoch: LeaderEpoch::new(4),
            index: LogIndex::new(77),
        };
        assert_eq!(Deletion::parse("1;4;77"), Some(deletion));
        assert_eq!(Deletion::parse("2;4;77"), None);
    }
}
