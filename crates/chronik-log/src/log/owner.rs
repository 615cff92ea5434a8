//! Identifies the partition that a directory holds, from the directory's name and its `partition.metadata` file.

use std::path::Path;

use chronik_io::fs::{Disk, OpenMode, read_up_to};
use chronik_types::{PartitionId, TopicId, TopicName};

use super::{OWNER_FILE, PartitionKey};
use crate::journal::record::LogId;

impl PartitionKey {
    /// Returns `None` if the directory `name` in `root` is not a partition directory, or does not identify its topic.
    pub(crate) fn of_directory(disk: &dyn Disk, root: &Path, name: &str) -> Option<Self> {
        let (topic, partition) = name.rsplit_once('-')?;
        let partition = PartitionId::new(partition.parse().ok()?);
        let file = disk
            .open(&root.join(name).join(OWNER_FILE), OpenMode::Read)
            .ok()?;
        let bytes = read_up_to(&*file, 0, 256).ok()?;
        Some(Self {
            topic: TopicName::new(topic).ok()?,
            topic_id: TopicId::new(
                topic_id_in(&String::from_utf8_lossy(&bytes))?
                    .parse()
                    .ok()?,
            ),
            partition,
        })
    }

    pub(crate) fn id(&self) -> LogId {
        LogId {
            topic_id: self.topic_id,
            partition: self.partition,
        }
    }
}

/// The topic id in the text of a `partition.metadata`.
pub(super) fn topic_id_in(text: &str) -> Option<&str> {
    text.lines()
        .find_map(|line| line.strip_prefix("topic_id: "))
}
