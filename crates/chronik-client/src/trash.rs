//! What a node reports of the trash. DescribeTrash carries it as JSON, and the commands and the console print it.

use serde::{Deserialize, Serialize};

/// One node's view of the trash.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Trash {
    /// How long a change can be undone, in milliseconds.
    pub kept_ms: u64,
    /// Why a deletion would not be kept now.
    pub obstacle: Option<String>,
    /// The index of the last metadata entry that the node has applied.
    pub metadata_index: u64,
    /// The changes that the user may undo, the newest first.
    pub entries: Vec<TrashEntry>,
}

/// What an entry brings back.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TrashKind {
    /// A deleted topic.
    Topic,
    /// The records that a trim has removed from a topic.
    Trim,
    /// A topic's retention, and the records that its change has removed.
    TopicSettings,
    /// The same for the defaults of the cluster or of a node.
    Defaults,
    /// The offsets of a group.
    Group,
}

/// One change that can be undone.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TrashEntry {
    /// The entry's id.
    pub id: String,
    /// What it brings back.
    pub kind: TrashKind,
    /// The topic or group, or else `cluster` or `node N`.
    pub name: String,
    /// The change in a few words.
    pub change: String,
    /// The principal that made it.
    pub user: String,
    /// When, in milliseconds since 1970.
    pub at_ms: i64,
    /// When the entry expires, unless it must give way earlier.
    pub expires_ms: i64,
    /// For a deleted topic, whether another topic has its name.
    pub is_name_in_use: bool,
    /// The loss that an undo would cause.
    pub warning: Option<String>,
    /// Set while an undo appends the records of that topic.
    pub merge: Option<MergeProgress>,
    /// The former offsets of a group, if they were requested.
    pub offsets: Option<FormerOffsets>,
}

/// The progress of an undo whose topic name was in use again.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MergeProgress {
    /// What the cluster is doing.
    pub step: String,
    /// For each partition, the offset at which the newer records begin.
    pub newer_from: Vec<i64>,
    /// The groups that process some newer records again, unless they finish the older ones in time.
    pub lagging_groups: Vec<String>,
}

/// The positions that a group had.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FormerOffsets {
    /// Whether it is a share group.
    pub is_share_group: bool,
    /// Each topic, partition, offset and metadata.
    pub offsets: Vec<(String, i32, i64, String)>,
    /// The topics among them that are in the trash. Their offsets cannot be set.
    pub deleted_topics: Vec<String>,
}

impl TrashEntry {
    /// Whether this is a change of the topic with this name.
    #[must_use]
    pub fn is_of_topic(&self, name: &str) -> bool {
        self.name == name && !matches!(self.kind, TrashKind::Group | TrashKind::Defaults)
    }
}
