//! A model of one consumer group and the topic that it reads.

use std::collections::VecDeque;

use chronik_findings::Now;
use chronik_findings::groups::{
    Expiry, GroupEvaluator, GroupSample, LogInfo, Member, PartitionSample, TopicSample,
};

/// Times are counted in rounds.
pub(crate) const MINUTE: i64 = 2;
pub(crate) const HOUR: i64 = 60 * MINUTE;
pub(crate) const DAY: i64 = 24 * HOUR;
const OFFSETS_RETENTION: i64 = 7 * DAY;

/// What the producers and the consumer do in a round, given its number.
pub(crate) type Behaviour = fn(&mut Application, i64);

pub(crate) struct Application {
    pub(crate) name: &'static str,
    pub(crate) behaviour: Behaviour,
    pub(crate) has_failed_job: bool,
    pub(crate) retention: i64,
    /// The coordinator's events.
    pub(crate) events: VecDeque<(i64, String)>,
    partitions: [Partition; 2],
    member: Option<u32>,
    joins: u32,
    active_ms: i64,
    now: Now,
}

#[derive(Default)]
struct Partition {
    start: i64,
    readable_end: i64,
    stable: i64,
    end: i64,
    /// The time and the end offset of each round's segment.
    segments: VecDeque<(i64, i64)>,
    committed: Option<i64>,
    committed_ms: i64,
}

impl Application {
    pub(crate) fn new(name: &'static str, behaviour: Behaviour) -> Self {
        Self {
            name,
            behaviour,
            has_failed_job: false,
            retention: 7 * DAY,
            events: VecDeque::new(),
            partitions: Default::default(),
            member: None,
            joins: 0,
            active_ms: i64::MAX / 2,
            now: Now {
                ms: 0,
                interval_ms: 1,
            },
        }
    }

    pub(crate) fn set_running(&mut self, is_running: bool) {
        let event = match self.member {
            None if is_running => {
                self.joins += 1;
                format!(
                    "member m{} (client {} at /10.0.0.1) joined",
                    self.joins, self.name
                )
            }
            Some(member) if !is_running => format!("member m{member} left"),
            None | Some(_) => return,
        };
        self.member = is_running.then_some(self.joins);
        self.events.push_back((self.now.ms, event));
        if self.events.len() > 16 {
            self.events.pop_front();
        }
    }

    /// Ends the consumer without an event, as if it had died while the group had no coordinator.
    pub(crate) fn vanish(&mut self) {
        self.member = None;
    }

    pub(crate) fn write(&mut self, partition: usize, records: i64) {
        if records > 0 {
            self.write_unreadable(partition, records);
            self.partitions[partition].readable_end = self.partitions[partition].end;
        }
    }

    /// Writes transaction markers or aborted records.
    pub(crate) fn write_unreadable(&mut self, partition: usize, offsets: i64) {
        self.write_uncommitted(partition, offsets);
        self.partitions[partition].stable = self.partitions[partition].end;
    }

    /// Writes records of an open transaction.
    pub(crate) fn write_uncommitted(&mut self, partition: usize, records: i64) {
        let log = &mut self.partitions[partition];
        log.end += records;
        log.segments.push_back((self.now.ms, log.end));
    }

    pub(crate) fn readable_end(&self, partition: usize) -> i64 {
        self.partitions[partition].readable_end
    }

    /// The log end offset of `rounds` rounds ago.
    pub(crate) fn end_before(&self, partition: usize, rounds: i64) -> i64 {
        let mut segments = self.partitions[partition].segments.iter().rev();
        segments
            .find(|(at_ms, _)| !self.now.is_within(rounds, *at_ms))
            .map_or(0, |(_, end)| *end)
    }

    pub(crate) fn commit_all(&mut self, partition: usize) {
        self.commit_upto(partition, self.readable_end(partition));
    }

    /// Commits if the consumer is running and has advanced.
    pub(crate) fn commit_upto(&mut self, partition: usize, offset: i64) {
        let log = &mut self.partitions[partition];
        if self.member.is_some() && offset > log.committed.unwrap_or(0) {
            log.committed = Some(offset);
            log.committed_ms = self.now.ms;
        }
    }

    /// Runs one round, and returns the coordinator's sample, or `None` if the group's offsets have expired.
    pub(crate) fn step(
        &mut self,
        now: Now,
        round: i64,
        evaluator: &GroupEvaluator,
    ) -> Option<GroupSample> {
        self.now = now;
        (self.behaviour)(self, round);
        let has_member = self.member.is_some();
        if has_member {
            self.active_ms = now.ms;
        }
        for log in &mut self.partitions {
            while let Some((_, end)) = log
                .segments
                .front()
                .filter(|(at_ms, _)| !now.is_within(self.retention, *at_ms))
            {
                log.start = *end;
                log.segments.pop_front();
            }
        }
        let partitions = (0..)
            .zip(&self.partitions)
            .filter(|(_, log)| has_member || log.committed.is_some());
        let partitions = partitions
            .map(|(id, log)| self.sample(id, log, evaluator))
            .collect();
        let member = Member {
            client_id: self.name.to_owned(),
            host: "/10.0.0.1".to_owned(),
        };
        let expires_ms = self.active_ms + now.rounds(OFFSETS_RETENTION);
        (now.ms < expires_ms).then(|| GroupSample {
            name: self.name.to_owned(),
            members: Vec::from_iter(has_member.then_some(member)),
            is_stable: has_member,
            is_shared: false,
            topics: vec![TopicSample {
                name: "t".to_owned(),
                is_subscribed: has_member,
                partitions,
                ..TopicSample::default()
            }],
            events: self
                .events
                .iter()
                .filter(|(at_ms, _)| now.is_within(HOUR, *at_ms))
                .cloned()
                .collect(),
            expires_ms: (!has_member).then_some(expires_ms),
            offsets_retention_ms: now.rounds(OFFSETS_RETENTION),
        })
    }

    fn sample(&self, id: i32, log: &Partition, evaluator: &GroupEvaluator) -> PartitionSample {
        let mut sample = PartitionSample {
            partition: id,
            committed: log.committed,
            committed_ms: log.committed_ms,
            member: self.member.map(|_| 0),
            failed_jobs: self
                .has_failed_job
                .then(|| std::sync::Arc::new(OneJob) as _),
            log: None,
        };
        let (_, position) = evaluator.position(self.name, "t", &sample);
        let segment = log
            .segments
            .get(log.segments.partition_point(|(_, end)| *end <= position));
        let retention_ms = self.now.rounds(self.retention) as u64;
        sample.log = Some(LogInfo {
            start: log.start,
            end: log.end,
            stable: log.stable,
            has_markers: true,
            readable_end: (position < log.end).then_some(log.readable_end),
            expiry: segment.and_then(|(at_ms, _)| {
                Expiry::of(self.now.since(*at_ms), 0, (Some(retention_ms), None))
            }),
            ..LogInfo::default()
        });
        sample
    }
}

#[derive(Debug)]
struct OneJob;

impl chronik_findings::groups::FailedJobs for OneJob {
    fn count_from(&self, _offset: i64) -> i64 {
        1
    }
}
