//! Evaluates the groups of one coordinator, comparing each group with its own history.
//!
//! The `track` module accumulates samples into a history, from which the `rules` and `rebalances` modules derive
//! findings. The `profiles` module passes what was learned on to the next coordinator. The `causes` module explains a
//! lag without any history.

pub mod causes;
mod pace;
mod partition;
mod profiles;
mod rebalances;
mod rules;
mod track;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use self::profiles::Profiles;
use self::track::Track;
use crate::{Finding, Now, Subject};

/// A finding about lost records or expired offsets stays open for this many evaluation rounds after the event.
const LINGER_ROUNDS: i64 = 120;
/// For this many rounds, a new coordinator waits for a group's latest profile to arrive from the other nodes.
const HANDOVER_ROUNDS: i64 = 3;

/// A group at one moment.
#[derive(Clone, Debug, Default)]
pub struct GroupSample {
    pub name: String,
    pub members: Vec<Member>,
    pub is_stable: bool,
    pub is_shared: bool,
    pub topics: Vec<TopicSample>,
    /// The coordinator's recent events, the oldest first.
    pub events: Vec<(i64, String)>,
    /// When the group's last offset will expire if nothing changes.
    pub expires_ms: Option<i64>,
    pub offsets_retention_ms: i64,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Member {
    pub client_id: String,
    pub host: String,
}

/// A topic that a group subscribes to or has offsets for.
#[derive(Clone, Debug, Default)]
pub struct TopicSample {
    pub name: String,
    /// Distinguishes the topic from a deleted topic of the same name.
    pub id: chronik_types::Uuid,
    pub is_subscribed: bool,
    /// The partitions that have a committed offset or an assigned member.
    pub partitions: Vec<PartitionSample>,
}

#[derive(Clone, Debug, Default)]
pub struct PartitionSample {
    pub partition: i32,
    pub committed: Option<i64>,
    /// The time of the last commit, or 0 if it is unknown.
    pub committed_ms: i64,
    /// The assigned member, as an index into the group's members.
    pub member: Option<usize>,
    /// Only a share group has these.
    pub failed_jobs: Option<Arc<dyn FailedJobs>>,
    /// `None` if the leader did not respond.
    pub log: Option<LogInfo>,
}

/// The failed jobs of a share group in one partition.
pub trait FailedJobs: std::fmt::Debug + Send + Sync {
    /// Counts those from this offset on.
    fn count_from(&self, offset: i64) -> i64;
}

/// A partition id, and the first offset in that partition that a group has never read.
pub type Position = (i32, i64);

/// The leader's information about a partition's log, and about the expiry of the record at a queried [`Position`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LogInfo {
    pub start: i64,
    pub end: i64,
    /// The last stable offset.
    pub stable: i64,
    /// Records below this offset were deleted explicitly, or before this node became the leader. They are not counted
    /// as lost to retention.
    pub trimmed: i64,
    /// Whether the cluster uses transactions, so that the last offset may be a marker.
    pub has_markers: bool,
    /// From this offset up to the last stable offset, the log has only transaction markers and aborted records. `None`
    /// if the leader has not checked that, or runs an earlier release.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub readable_end: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiry: Option<Expiry>,
    /// The recent fetches that asked for deleted records.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub misses: Vec<Miss>,
}

impl LogInfo {
    /// The number of offsets in a range, without the markers and aborted records at the end of the log.
    fn records(&self, from: i64, upto: i64) -> i64 {
        let unreadable = upto
            .min(self.stable)
            .saturating_sub(from.max(self.readable_end.unwrap_or(i64::MAX)));
        (upto.saturating_sub(from) - unreadable.max(0)).max(0)
    }
}

/// How close the record at a position is to being deleted by retention.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Expiry {
    /// The percentage of the retention limit that the record has used up.
    pub percent: u64,
    /// The time until the record is deleted. `None` if `retention.bytes` is the closer limit.
    pub left_ms: Option<i64>,
    /// The value of the closer limit: `retention.ms` or `retention.bytes`.
    pub limit: u64,
}

impl Expiry {
    /// Computes the expiry of a segment whose newest record is `age_ms` old, and that is followed by `later_bytes` in
    /// the log.
    pub fn of(
        age_ms: i64,
        later_bytes: u64,
        (retention_ms, retention_bytes): (Option<u64>, Option<u64>),
    ) -> Option<Self> {
        let of = |used: u64, limit: u64, left_ms| Self {
            percent: used.saturating_mul(100) / limit.max(1),
            left_ms,
            limit,
        };
        let age = u64::try_from(age_ms).unwrap_or(0);
        let by_time =
            retention_ms.map(|limit| of(age, limit, limit.saturating_sub(age).try_into().ok()));
        retention_bytes
            .map(|limit| of(later_bytes, limit, None))
            .into_iter()
            .chain(by_time)
            .max_by_key(|expiry| expiry.percent)
    }
}

/// A fetch below the log start offset, with the log's bounds at that time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Miss {
    pub offset: i64,
    pub start: i64,
    pub end: i64,
}

/// The records of a partition that a group has lost since this node became its coordinator.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Loss {
    pub topic: String,
    pub partition: i32,
    pub records: i64,
    /// All lost records are below this offset.
    pub upto: i64,
}

/// The histories and the findings of groups.
#[derive(Debug, Default)]
pub struct GroupEvaluator {
    tracks: BTreeMap<String, Track>,
    expired: Vec<Finding>,
    profiles: Profiles,
    have_profiles_changed: bool,
}

impl GroupEvaluator {
    /// The profiles of all groups, including those of other coordinators.
    pub const fn profiles(&self) -> &Profiles {
        &self.profiles
    }

    /// Adds the profiles of another node, or those that this node has stored.
    pub fn merge_profiles(&mut self, profiles: Profiles) {
        self.profiles.merge(profiles);
    }

    /// Returns the position to query the partition leader about: the first offset that the group has never read. After
    /// a reset to an earlier offset, this is beyond the committed offset, because the records in between were already
    /// read once.
    pub fn position(&self, group: &str, topic: &str, partition: &PartitionSample) -> Position {
        let known = self
            .tracks
            .get(group)
            .and_then(|track| track.partition(topic, partition.partition));
        (
            partition.partition,
            known
                .map(|known| known.read_upto.max(known.next_unread))
                .max(partition.committed)
                .unwrap_or(i64::MAX),
        )
    }

    /// Adds a sample of a group and updates its findings. On the group's first sample, `open` is called to get the
    /// findings of the previous coordinator. These are kept until this coordinator has enough history of its own.
    pub fn observe(
        &mut self,
        now: Now,
        sample: &GroupSample,
        open: impl FnOnce(&Subject) -> Vec<Finding>,
    ) {
        let subject = Subject::Group(sample.name.clone());
        let track = self
            .tracks
            .entry(sample.name.clone())
            .or_insert_with(|| Track::new(now, open(&subject)));
        let is_in_handover = now.is_within(HANDOVER_ROUNDS, track.first_ms);
        if is_in_handover && let Some(profile) = self.profiles.get(&sample.name) {
            track.adopt(profile);
        }
        track.update(now, sample);
        track.findings = rules::evaluate(now, sample, track);
        if !is_in_handover {
            self.have_profiles_changed |= self.profiles.set(now, &sample.name, track.profile(now));
        }
        self.expired.retain(|finding| finding.subject != subject);
    }

    /// Removes the groups that were not observed in this round. Returns whether the profile of a group has changed.
    pub fn end_round(&mut self, now: Now) -> bool {
        self.tracks.retain(|name, track| {
            let is_gone = track.sampled_ms != now.ms;
            self.expired
                .extend(is_gone.then(|| rules::expired(now, name, track)).flatten());
            !is_gone
        });
        self.expired.retain(|finding| {
            finding
                .since_ms
                .is_some_and(|since| now.is_within(LINGER_ROUNDS, since))
        });
        crate::limit_per_code(&mut self.expired);
        self.profiles.forget_old(now);
        std::mem::take(&mut self.have_profiles_changed)
    }

    pub fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.tracks
            .values()
            .flat_map(|track| &track.findings)
            .chain(&self.expired)
    }

    pub fn losses(&self, group: &str) -> Vec<Loss> {
        let topics = self
            .tracks
            .get(group)
            .into_iter()
            .flat_map(|track| &track.topics);
        let losses = topics.flat_map(|(name, topic)| {
            let lossy = topic.partitions.iter().filter(|known| known.lost > 0);
            lossy.map(|known| Loss {
                topic: name.clone(),
                partition: known.partition,
                records: known.lost,
                upto: known.read_upto,
            })
        });
        losses.collect()
    }
}

/// Whether a tool generated the group id for a single run. Once such a group is empty, it will not be used again.
pub fn is_generated(group: &str) -> bool {
    const PREFIXES: [&str; 5] = [
        "console-consumer-",
        "console-share-consumer",
        "perf-consumer-",
        "chronik-bench-",
        "chronik-verify-",
    ];
    let is_uuid = |text: &[u8]| {
        text.iter().enumerate().all(|(index, byte)| {
            if [8, 13, 18, 23].contains(&index) {
                *byte == b'-'
            } else {
                byte.is_ascii_hexdigit()
            }
        })
    };
    PREFIXES.iter().any(|prefix| group.starts_with(prefix))
        || group.as_bytes().windows(36).any(is_uuid)
}

#[cfg(test)]
mod tests;
