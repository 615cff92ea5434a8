//! The history of one group, accumulated from its samples.

use std::collections::BTreeMap;

use chronik_types::Uuid;
use serde::{Deserialize, Serialize};

use super::pace::Pace;
use super::partition::{GroupContext, PartitionTrack, Step};
use super::profiles::Profile;
use super::{GroupSample, Member, PartitionSample};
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
/// A group that once had members counts as stopped after it has been empty, with unread records, for this many
/// evaluation rounds.
const STOPPED_ROUNDS: i64 = 8;
/// The maximum number of partitions in a group's profile.
const PROFILE_PARTITIONS_MAX: usize = 256;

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
    /// Whether the group has been seen to commit the offset after its last record, as is correct.
    pub(super) commits_next_offset: bool,
    /// When the group's current `group_stopped` finding began.
    pub(super) stopped_since_ms: Option<i64>,
    /// The time of the earlier coordinator's profile that this history builds on.
    profile_ms: Option<i64>,
    /// The paces from that profile, with which the histories of the partitions begin.
    inherited_paces: BTreeMap<String, BTreeMap<i32, Pace>>,
    /// The last two times at which the group's offsets advanced while it had no members, the latest first.
    pub(super) advanced_ms: [i64; 2],
    /// The time of the coordinator's last event for the group, such as a member that joined or left.
    pub(super) changed_ms: i64,
    /// Whether a member has been assigned a partition with records.
    has_had_records: bool,
    committed_ms: i64,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Run {
    pub(super) member: Option<Member>,
    pub(super) started_ms: i64,
    /// How long the group had been idle before this run.
    pub(super) pause_ms: i64,
    pub(super) is_service: bool,
    kept_up: u32,
    /// The length of the previous run, and of the time without members between the two runs.
    previous_ms: i64,
    absence_ms: i64,
    /// The time between the starts of the two runs before this one.
    earlier_period_ms: i64,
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

    /// Continues from the profile of an earlier coordinator, unless this history already builds on it.
    pub(super) fn adopt(&mut self, profile: &Profile) {
        if self.profile_ms.replace(profile.at_ms) == Some(profile.at_ms) {
            return;
        }
        self.run = Run {
            is_service: self.run.is_service || profile.run.is_service,
            ..profile.run.clone()
        };
        self.empty_since_ms = profile.empty_since_ms;
        self.stopped_since_ms = profile.stopped_since_ms;
        self.changed_ms = profile.changed_ms;
        self.commits_next_offset = profile.commits_next_offset;
        self.inherited_paces = profile.paces.clone();
        self.topics.clear();
    }

    /// What the next coordinator needs to know about the group.
    pub(super) fn profile(&self, now: Now) -> Profile {
        let mut paces = BTreeMap::<String, BTreeMap<_, _>>::new();
        let partitions = self.topics.iter().flat_map(|(name, topic)| {
            topic
                .partitions
                .iter()
                .map(move |partition| (name, partition))
        });
        let batching = partitions.filter(|(_, partition)| partition.pace.is_batching(now));
        for (topic, partition) in batching.take(PROFILE_PARTITIONS_MAX) {
            paces
                .entry(topic.clone())
                .or_default()
                .insert(partition.partition, partition.pace);
        }
        Profile {
            at_ms: now.ms,
            run: self.run.clone(),
            empty_since_ms: self.empty_since_ms,
            stopped_since_ms: self.stopped_since_ms,
            changed_ms: self.changed_ms,
            commits_next_offset: self.commits_next_offset,
            paces,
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

    /// How long a group that had members may be empty, with unread records, before it counts as stopped. If its last
    /// two runs were about equally long, or its last three began at equal intervals, it is a scheduled job, which has
    /// only stopped once it misses its next run.
    pub(super) fn absence_timeout_ms(&self, now: Now) -> i64 {
        let run = &self.run;
        let ran_ms = self
            .empty_since_ms
            .unwrap_or(now.ms)
            .saturating_sub(run.started_ms);
        let period_ms = run.previous_ms.saturating_add(run.absence_ms);
        let is_similar = |span_ms: i64, earlier_ms: i64| {
            span_ms.saturating_sub(earlier_ms).saturating_abs()
                <= run.absence_ms / 8 + now.rounds(2)
        };
        let is_scheduled = is_similar(ran_ms, run.previous_ms)
            || (is_similar(period_ms, run.earlier_period_ms) && ran_ms < period_ms);
        now.rounds(STOPPED_ROUNDS).max(if is_scheduled {
            run.absence_ms.saturating_mul(2)
        } else {
            0
        })
    }

    pub(super) fn update(&mut self, now: Now, sample: &GroupSample) {
        self.sampled_ms = now.ms;
        self.expires_ms = sample.expires_ms;
        self.follow_members(now, sample);
        let step = self.follow_topics(now, sample);
        self.commits_next_offset |= step.has_reached_end && self.empty_since_ms.is_none();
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
            self.run.kept_up = SERVICE_ROUNDS.min(self.run.kept_up + u32::from(is_running));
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
        if is_running {
            self.stopped_since_ms = None;
        }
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
        self.changed_ms = sample
            .events
            .last()
            .map_or(self.changed_ms, |(at_ms, _)| *at_ms);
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
                previous_ms: since.saturating_sub(self.run.started_ms),
                absence_ms: now.since(since),
                earlier_period_ms: self.run.previous_ms.saturating_add(self.run.absence_ms),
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
        let group = GroupContext {
            is_shared: sample.is_shared,
            commits_next_offset: self.commits_next_offset,
            started_ms: self.run.started_ms,
        };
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
                    let inherited = self
                        .inherited_paces
                        .get(&topic.name)
                        .and_then(|paces| paces.get(&partition.partition));
                    PartitionTrack::next(
                        known.find(partition.partition),
                        inherited.copied().unwrap_or_default(),
                        now,
                        group,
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
