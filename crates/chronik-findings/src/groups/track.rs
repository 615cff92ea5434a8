//! The history of one group, accumulated from its samples.

use std::collections::BTreeMap;

use chronik_types::Uuid;

use super::{GroupSample, LogInfo, Member, PartitionSample};
use crate::{Finding, Now, Severity, code};

/// A group that has kept up for this many evaluation rounds counts as a long-running service. A batch job would instead
/// exit once it has read everything.
const SERVICE_ROUNDS: u32 = 4;
/// A group that returns within this many evaluation rounds is treated as a restarted service. After a longer pause, it
/// may be a batch job.
const RESTART_ROUNDS: i64 = 120;
/// A group that runs for more rounds than this counts as a service, because no batch job runs that long.
const JOB_ROUNDS_MAX: i64 = 1440;
/// A lag that reaches no new peak in this many rounds has stopped growing.
const PEAK_ROUNDS: i64 = 10;
/// A group is assumed to have stopped reading a topic if it has committed only to other topics for this many evaluation
/// rounds.
const LEFT_ROUNDS: i64 = 2880;

#[derive(Debug, Default)]
pub(super) struct Track {
    pub(super) findings: Vec<Finding>,
    pub(super) inherited: Vec<Finding>,
    /// Whether the group is empty and its last member was a console consumer.
    pub(super) is_abandoned: bool,
    /// Whether an earlier coordinator had reported lost records.
    pub(super) had_lost: bool,
    pub(super) first_ms: i64,
    pub(super) sampled_ms: i64,
    pub(super) topics: BTreeMap<String, TopicTrack>,
    pub(super) expires_ms: Option<i64>,
    /// The current or the most recent period in which the group had members.
    pub(super) run: Run,
    pub(super) empty_since_ms: Option<i64>,
    /// The last time at which the group had read all records that existed at the previous sample.
    pub(super) caught_up_ms: i64,
    /// The last time at which the group's lag shrank, or the group started or was reset.
    pub(super) gained_ms: i64,
    pub(super) lag: i64,
    /// One bit for each of the last eight samples, set if the lag had shrunk since the sample before.
    gains: u8,
    pub(super) growth: Option<Growth>,
    /// The average number of records per round while the group kept up.
    pub(super) usual_rate: Option<i64>,
    /// How long records waited for a commit, in the last two samples in which such a wait ended. Each value is the
    /// maximum over the partitions.
    waits_ms: [i64; 2],
    /// The last two times at which the group's offsets advanced while it had no members, the latest first.
    pub(super) advanced_ms: [i64; 2],
    /// Whether a member has been assigned a partition with records.
    has_had_records: bool,
    committed_ms: i64,
}

#[derive(Debug, Default)]
pub(super) struct Run {
    pub(super) member: Option<Member>,
    pub(super) started_ms: i64,
    /// How long the group had been idle before this run.
    pub(super) pause_ms: i64,
    pub(super) is_service: bool,
    kept_up: u32,
}

/// A period in which the lag has kept growing.
#[derive(Debug, Default)]
pub(super) struct Growth {
    pub(super) since_ms: i64,
    pub(super) rounds: i64,
    pub(super) produced: i64,
    pub(super) consumed: i64,
    pub(super) rounds_with_commits: u32,
    peak: i64,
    peak_ms: i64,
}

#[derive(Debug, Default)]
pub(super) struct TopicTrack {
    id: Uuid,
    pub(super) is_left: bool,
    pub(super) unassigned_since_ms: Option<i64>,
    /// The partitions, sorted by id.
    pub(super) partitions: Vec<PartitionTrack>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PartitionTrack {
    pub(super) partition: i32,
    /// The committed offset. If the group has not committed one, this is the log end offset at the first sample.
    pub(super) offset: i64,
    /// Every record below this offset has been read at least once, or is counted as lost.
    pub(super) read_upto: i64,
    end: i64,
    /// Since when unread records have been waiting at `offset`.
    pub(super) waiting_since_ms: Option<i64>,
    pub(super) lost: i64,
    pub(super) lost_ms: i64,
    /// The first lost offset, and the offset after the last lost one.
    pub(super) lost_range: [i64; 2],
    is_committed: bool,
}

/// The lag and progress of a group between two samples, summed over its partitions.
#[derive(Default)]
struct Step {
    lag: i64,
    produced: i64,
    consumed: i64,
    is_behind: bool,
    /// Whether a partition is new, is unavailable or was reset. The sums are then not comparable with those of the
    /// previous sample.
    is_irregular: bool,
    is_rewound: bool,
    has_commits: bool,
    has_records: bool,
    longest_wait_ms: Option<i64>,
}

impl LogInfo {
    /// The number of records in a range of offsets. A single offset counts as 0 if it may be a transaction marker.
    pub(super) fn records(&self, from: i64, upto: i64) -> i64 {
        Some(upto.saturating_sub(from))
            .filter(|count| *count > i64::from(self.has_markers))
            .unwrap_or(0)
    }
}

impl Track {
    pub(super) fn new(now: Now, mut inherited: Vec<Finding>) -> Self {
        inherited.retain(|finding| finding.node.is_some() && !finding.is(code::COMMIT_STORM));
        let is_service = inherited.iter().any(|finding| {
            finding.is(code::GROUP_STOPPED) && finding.severity == Severity::Warning
        });
        Self {
            had_lost: inherited
                .iter()
                .any(|finding| finding.is(code::RECORDS_LOST)),
            inherited,
            first_ms: now.ms,
            gained_ms: now.ms,
            run: Run {
                is_service,
                started_ms: now.ms,
                ..Run::default()
            },
            ..Self::default()
        }
    }

    pub(super) fn partition(&self, topic: &str, partition: i32) -> Option<&PartitionTrack> {
        self.topics.get(topic)?.find(partition)
    }

    /// Whether the lag shrank in at least six of the last eight rounds. The threshold is high, because the lag of a
    /// group that merely keeps up shrinks in half of the rounds.
    pub(super) const fn is_catching_up(&self) -> bool {
        self.gains.count_ones() >= 6
    }

    /// How long records may wait for a commit before the group counts as stuck or stopped.
    pub(super) fn timeout_ms(&self, now: Now) -> i64 {
        now.rounds(10)
            .max(3 * self.waits_ms[0].min(self.waits_ms[1]))
    }

    pub(super) fn update(&mut self, now: Now, sample: &GroupSample) {
        self.sampled_ms = now.ms;
        self.expires_ms = sample.expires_ms;
        self.follow_members(now, sample);
        let step = self.follow_topics(now, sample);
        if let Some(wait) = step.longest_wait_ms {
            self.waits_ms = [wait.min(now.since(self.run.started_ms)), self.waits_ms[0]];
        }
        self.gains = self.gains << 1 | u8::from(step.lag < self.lag);
        if step.is_irregular || step.lag < self.lag {
            self.gained_ms = now.ms;
        }
        self.has_had_records |= step.has_records;
        let is_running =
            !sample.members.is_empty() || self.follow_commits_without_members(now, &step);
        if !step.is_behind && !step.is_irregular && (step.has_commits || !self.has_had_records) {
            self.caught_up_ms = now.ms;
            self.usual_rate = Some(self.usual_rate.map_or(step.consumed, |usual| {
                (usual * 7 + step.consumed.min(step.produced) + 4) / 8
            }));
            self.run.kept_up += u32::from(is_running);
        }
        // A group that has run for a long time also counts as a service. The `kept_up` test alone would miss a sink
        // that commits rarely, because it is seldom caught up when it is sampled.
        let ran_ms = if is_running {
            now.since(self.run.started_ms)
        } else {
            0
        };
        self.run.is_service |= (self.run.kept_up >= SERVICE_ROUNDS && ran_ms > self.run.pause_ms)
            || ran_ms > now.rounds(JOB_ROUNDS_MAX);
        self.follow_growth(now, &step);
        self.lag = step.lag;
    }

    /// Tracks the commits of a group without members. Returns whether a consumer with manual partition assignment, such
    /// as Flink, has committed since the previous sample.
    fn follow_commits_without_members(&mut self, now: Now, step: &Step) -> bool {
        if step.consumed == 0 || self.empty_since_ms.is_none() {
            return false;
        }
        let previous = self.advanced_ms[0].max(self.first_ms);
        self.advanced_ms = [now.ms, self.advanced_ms[0]];
        if self.run.member.is_none() && !now.is_within(RESTART_ROUNDS, previous) {
            self.run = Run {
                started_ms: now.ms,
                pause_ms: now.since(previous),
                is_service: self.run.is_service,
                ..Run::default()
            };
        }
        self.run.member.is_none()
    }

    fn follow_members(&mut self, now: Now, sample: &GroupSample) {
        // Treat a group with a recent coordinator event as having members, because a consumer in a crash loop is rarely
        // present when the group is sampled.
        let has_just_changed = sample
            .events
            .last()
            .is_some_and(|(at_ms, _)| now.is_within(2, *at_ms));
        if sample.members.is_empty() && !has_just_changed {
            self.empty_since_ms.get_or_insert(now.ms);
        } else if let Some(since) = self.empty_since_ms.take() {
            let idle_since = if self.committed_ms > 0 {
                since.min(self.committed_ms)
            } else {
                since
            };
            let is_service = self.run.is_service && now.is_within(RESTART_ROUNDS, since);
            self.run = Run {
                started_ms: now.ms,
                pause_ms: now.since(idle_since),
                is_service,
                ..Run::default()
            };
            self.gained_ms = now.ms;
        }
        if let Some(member) = sample.members.first() {
            self.run.member = Some(member.clone());
        }
    }

    fn follow_topics(&mut self, now: Now, sample: &GroupSample) -> Step {
        let latest = |partitions: &[PartitionSample]| {
            partitions
                .iter()
                .map(|partition| partition.committed_ms)
                .max()
                .unwrap_or(0)
        };
        self.committed_ms = sample
            .topics
            .iter()
            .map(|topic| latest(&topic.partitions))
            .max()
            .unwrap_or(0);
        let mut before = std::mem::take(&mut self.topics);
        let mut step = Step::default();
        for topic in &sample.topics {
            let known = before
                .remove(&topic.name)
                .filter(|known| known.id == topic.id);
            let is_assigned = topic
                .partitions
                .iter()
                .any(|partition| partition.member.is_some());
            let is_left = match &known {
                _ if sample.is_stable => !topic.is_subscribed && !is_assigned,
                Some(known) if self.run.member.is_some() => known.is_left && !topic.is_subscribed,
                _ => {
                    !topic.is_subscribed
                        && self.committed_ms - latest(&topic.partitions) > now.rounds(LEFT_ROUNDS)
                }
            };
            let known = known.unwrap_or_default();
            let is_unassigned = if sample.is_stable {
                topic.is_subscribed && !is_assigned
            } else {
                !sample.members.is_empty() && known.unassigned_since_ms.is_some()
            };
            let partitions = topic.partitions.iter().filter(|_| !is_left);
            let partitions = partitions
                .filter_map(|partition| {
                    PartitionTrack::next(
                        known.find(partition.partition),
                        now,
                        sample,
                        partition,
                        &mut step,
                    )
                })
                .collect();
            let unassigned_since_ms =
                is_unassigned.then(|| known.unassigned_since_ms.unwrap_or(now.ms));
            self.topics.insert(
                topic.name.clone(),
                TopicTrack {
                    id: topic.id,
                    is_left,
                    unassigned_since_ms,
                    partitions,
                },
            );
        }
        step
    }

    fn follow_growth(&mut self, now: Now, step: &Step) {
        if step.is_irregular && !step.is_rewound {
            return;
        }
        let growth = self.growth.get_or_insert_with(|| Growth {
            since_ms: now.ms,
            peak_ms: now.ms,
            ..Growth::default()
        });
        growth.rounds += 1;
        growth.produced += step.produced;
        growth.consumed += step.consumed;
        growth.rounds_with_commits += u32::from(step.consumed > 0);
        if step.lag > growth.peak {
            growth.peak = step.lag;
            growth.peak_ms = now.ms;
        }
        let is_idle =
            self.empty_since_ms.is_some() && !now.is_within(PEAK_ROUNDS, self.committed_ms);
        if !step.is_behind
            || step.is_rewound
            || is_idle
            || self.run.started_ms == now.ms
            || !now.is_within(PEAK_ROUNDS, growth.peak_ms)
        {
            self.growth = None;
        }
    }
}

impl TopicTrack {
    fn find(&self, partition: i32) -> Option<&PartitionTrack> {
        self.partitions.get(
            self.partitions
                .binary_search_by_key(&partition, |known| known.partition)
                .ok()?,
        )
    }
}

impl PartitionTrack {
    fn next(
        known: Option<&Self>,
        now: Now,
        group: &GroupSample,
        sample: &PartitionSample,
        step: &mut Step,
    ) -> Option<Self> {
        step.is_irregular |= known.is_none() || sample.log.is_none();
        let Some(log) = &sample.log else {
            // Pause the time that records have waited for a commit while the leader is unavailable, because the
            // consumers are not at fault.
            return known.map(|known| Self {
                waiting_since_ms: known
                    .waiting_since_ms
                    .map(|since| now.ms.min(since + now.interval_ms)),
                ..*known
            });
        };
        let offset = sample
            .committed
            .or_else(|| Some(known?.offset))
            .unwrap_or(log.end)
            .min(log.end)
            .max(0);
        let before = known.copied().unwrap_or_else(|| Self {
            partition: sample.partition,
            offset,
            read_upto: offset,
            end: log.end,
            ..Self::default()
        });
        let mut next = Self {
            offset,
            is_committed: sample.committed.is_some(),
            end: log.end,
            ..before
        };
        if sample.committed.is_some() && !before.is_committed {
            next.read_upto = offset;
        } else if sample.committed.is_some() {
            next.count_loss(now, before.offset, log, group.is_shared);
        }
        next.read_upto = next.read_upto.max(offset).min(log.end);
        if offset != before.offset
            && let Some(since) = next.waiting_since_ms.take()
        {
            step.longest_wait_ms = step.longest_wait_ms.max(Some(now.since(since)));
        }
        let lag = log.records(offset.max(log.start), log.end);
        next.waiting_since_ms = (lag > 0).then(|| next.waiting_since_ms.unwrap_or(now.ms));
        if sample.committed.is_some() {
            // The lag includes deleted records. Otherwise retention would seem to help the group catch up.
            step.lag += log.records(offset, log.end);
            step.produced += (log.end - before.end).max(0);
            step.consumed += (offset - before.offset).max(0);
            step.is_behind |= lag > 0 && log.records(offset, before.end) > 0;
            step.is_irregular |= offset < before.offset || !before.is_committed;
            step.is_rewound |= offset < before.offset && before.is_committed;
            step.has_commits = true;
        }
        step.has_records |= log.end > log.start;
        Some(next)
    }

    /// Counts the records that retention deleted before the group read them. A group whose offset is advancing may have
    /// fetched the deleted records in time and still hold them in its buffers. For such a group, only a fetch that
    /// failed as out of range counts as a loss.
    fn count_loss(&mut self, now: Now, previous: i64, log: &LogInfo, is_shared: bool) {
        let offset = self.offset;
        let passed = log.misses.iter().filter(|miss| {
            (previous..offset).contains(&miss.offset)
                && miss.start <= offset
                && miss.start > log.trimmed
        });
        // With `auto.offset.reset=latest`, the consumer also skips the records that the log still has.
        let skipped = passed.map(|miss| {
            (
                miss.offset,
                if offset >= miss.end {
                    miss.end
                } else {
                    miss.start
                },
            )
        });
        // If the offset has not moved, the records below the log start offset are lost. For a share group they are lost
        // even if the offset advanced, because the broker itself moves that offset up to the log start offset.
        let overtaken = (offset == previous || is_shared).then_some((previous, log.start));
        for (from, upto) in skipped.chain(overtaken) {
            let lost = log.records(from.max(self.read_upto).max(log.trimmed), upto);
            if lost > 0 {
                self.lost_range = [
                    if self.lost == 0 {
                        upto - lost
                    } else {
                        self.lost_range[0]
                    },
                    upto,
                ];
                self.lost += lost;
                self.lost_ms = now.ms;
                self.read_upto = upto;
            }
        }
        if self.lost > 0 && offset < log.start && now.is_within(super::LINGER_ROUNDS, self.lost_ms)
        {
            self.lost_ms = now.ms;
        }
    }
}
