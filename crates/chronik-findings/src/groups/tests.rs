//! Simulates one group that reads one partition, in rounds of 30 s.

use std::collections::{BTreeSet, VecDeque};

use super::*;
use crate::Severity;

const HOUR: usize = 120;
const DAY: usize = 24 * HOUR;
const ROUND_MS: i64 = 30_000;
const WEEK_MS: i64 = 7 * 86_400_000;

#[derive(Default)]
struct World {
    evaluator: GroupEvaluator,
    now_ms: i64,
    log: LogInfo,
    /// The time and the end offset of each round's segment.
    segments: VecDeque<(i64, i64)>,
    retention_ms: i64,
    committed: i64,
    committed_ms: i64,
    client_id: &'static str,
    members: VecDeque<u32>,
    joins: u32,
    events: Vec<(i64, String)>,
    open: Vec<Finding>,
    /// Every code that has been reported as a warning so far.
    warned: BTreeSet<String>,
}

impl World {
    fn new() -> Self {
        Self {
            now_ms: 1_800_000_000_000,
            committed_ms: 1_800_000_000_000,
            retention_ms: WEEK_MS,
            client_id: "app",
            ..Self::default()
        }
    }

    /// A consumer that has kept up with 100 records a round for an hour.
    fn service() -> Self {
        let mut world = Self::new();
        world.join().run(HOUR, 100, 1000);
        world
    }

    fn join(&mut self) -> &mut Self {
        self.joins += 1;
        self.members.push_back(self.joins);
        self.events.push((
            self.now_ms,
            format!(
                "member m{} (client {} at /10.0.0.1) joined",
                self.joins, self.client_id
            ),
        ));
        self
    }

    fn leave(&mut self) -> &mut Self {
        self.events.push((
            self.now_ms,
            format!("member m{} left", self.members.pop_front().unwrap()),
        ));
        self
    }

    fn move_coordinator(&mut self) -> &mut Self {
        self.open = self
            .evaluator
            .findings()
            .map(|finding| Finding {
                node: Some(1),
                ..finding.clone()
            })
            .collect();
        (self.evaluator, self.events) = Default::default();
        self
    }

    fn run(&mut self, rounds: usize, written: i64, read: i64) -> &mut Self {
        for _ in 0..rounds {
            self.now_ms += ROUND_MS;
            let is_open = self.log.stable < self.log.end;
            self.log.end += written;
            if !is_open {
                self.log.stable = self.log.end;
            }
            self.segments.push_back((self.now_ms, self.log.end));
            while self.now_ms - self.segments[0].0 > self.retention_ms {
                self.log.start = self.log.start.max(self.segments.pop_front().unwrap().1);
            }
            if read > 0 {
                self.consume(read, written);
            }
            self.observe();
        }
        self
    }

    fn consume(&mut self, read: i64, written: i64) {
        let log = &mut self.log;
        if self.committed < log.start {
            log.misses = vec![Miss {
                offset: self.committed,
                start: log.start,
                end: log.end,
            }];
            self.committed = log.start;
        }
        // A commit lags some seconds behind the log, and never passes a final transaction marker.
        self.committed = (self.committed + read)
            .min(log.stable - written / 10 - i64::from(log.has_markers))
            .max(self.committed);
        self.committed_ms = self.now_ms;
    }

    fn observe(&mut self) {
        let now = Now {
            ms: self.now_ms,
            interval_ms: ROUND_MS,
        };
        let has_members = !self.members.is_empty();
        let mut partition = PartitionSample {
            failed_jobs: None,
            partition: 0,
            committed: Some(self.committed),
            committed_ms: self.committed_ms,
            member: has_members.then_some(0),
            log: None,
        };
        let (_, position) = self.evaluator.position("g", "t", &partition);
        let segment = self
            .segments
            .get(self.segments.partition_point(|(_, end)| *end <= position));
        let expiry = segment.and_then(|(at_ms, _)| {
            Expiry::of(now.since(*at_ms), 0, (Some(self.retention_ms as u64), None))
        });
        partition.log = Some(LogInfo {
            expiry,
            ..self.log.clone()
        });
        let sample = GroupSample {
            name: "g".into(),
            members: vec![
                Member {
                    client_id: self.client_id.into(),
                    host: "/10.0.0.1".into()
                };
                self.members.len()
            ],
            is_stable: has_members,
            is_shared: false,
            topics: vec![TopicSample {
                name: "t".into(),
                is_subscribed: has_members,
                partitions: vec![partition],
                ..TopicSample::default()
            }],
            events: self.events.clone(),
            expires_ms: (!has_members).then_some(self.committed_ms + WEEK_MS),
            offsets_retention_ms: WEEK_MS,
        };
        if sample.expires_ms.is_none_or(|at| at > now.ms) {
            self.evaluator.observe(now, &sample, |_| self.open.clone());
        }
        self.evaluator.end_round(now);
        self.warned.extend(self.warnings());
    }

    fn warnings(&self) -> Vec<String> {
        self.evaluator
            .findings()
            .filter(|finding| finding.severity < Severity::Note)
            .map(|finding| finding.code.clone())
            .collect()
    }

    #[track_caller]
    fn has(&mut self, codes: &[&str]) -> &mut Self {
        assert_eq!(self.warnings(), codes);
        self
    }

    #[track_caller]
    fn never_warned(&self) {
        assert_eq!(self.warned, BTreeSet::new());
    }
}

#[test]
fn a_week_with_a_nightly_job_is_no_alarm() {
    for (rounds, read) in [(1, 300_000), (2 * HOUR, 1200), (HOUR, 300_000)] {
        let mut world = World::new();
        for day in 0..8 {
            world.run(DAY - rounds, 100, 0);
            if day % 3 == 1 {
                world.move_coordinator().run(1, 100, 0);
            }
            world.join().run(rounds, 100, read).leave();
        }
        world.never_warned();
    }
}

#[test]
fn a_week_with_an_idle_topic_or_an_abandoned_console_consumer_is_no_alarm() {
    let mut idle = World::service();
    idle.log.has_markers = true;
    idle.run(DAY, 0, 100)
        .run(1, 2, 0)
        .run(1, 0, 100)
        .run(8 * DAY, 0, 0)
        .never_warned();
    let mut console = World {
        client_id: "console-consumer",
        retention_ms: WEEK_MS / 2,
        ..World::new()
    };
    console
        .join()
        .run(HOUR, 100, 1000)
        .leave()
        .run(DAY, 100, 0)
        .move_coordinator()
        .run(7 * DAY, 100, 0)
        .never_warned();
    assert!(
        is_generated("console-consumer-123")
            && is_generated("anonymous.0b0f5f3c-9a51-4c7e-8f43-0d0a1b2c3d4e")
            && !is_generated("billing")
    );
}

#[test]
fn a_deployment_with_a_rollback_is_no_alarm() {
    let mut world = World::service();
    for _ in 0..9 {
        world.join();
    }
    world.run(HOUR, 100, 1000);
    for _ in 0..20 {
        world.leave().run(1, 100, 0).join().run(1, 100, 150);
    }
    world.run(HOUR, 100, 1000).never_warned();
    World::service()
        .leave()
        .run(7, 100, 0)
        .join()
        .run(HOUR, 100, 1000)
        .never_warned();
}

#[test]
fn a_backfill_a_reset_a_trim_and_rare_commits_are_no_alarm() {
    World::service()
        .run(3 * HOUR, 5000, 1000)
        .run(DAY, 100, 1000)
        .never_warned();
    let mut world = World {
        retention_ms: 3_600_000,
        ..World::service()
    };
    world.run(HOUR, 100, 1000).leave().committed = world.log.start + 100 * HOUR as i64;
    world
        .run(5, 100, 0)
        .join()
        .run(HOUR, 100, 1000)
        .leave()
        .run(3, 100, 0);
    world.log.start = world.log.end;
    world.log.trimmed = world.log.end;
    world
        .run(3, 100, 0)
        .join()
        .run(HOUR, 100, 1000)
        .never_warned();
    let mut flink = World::new();
    for _ in 0..100 {
        flink.run(19, 100, 0).run(1, 100, 10_000);
    }
    flink.never_warned();
}

#[test]
fn a_stopped_service_is_warned_of_each_loss_before_it_happens() {
    let mut world = World {
        retention_ms: 86_400_000,
        ..World::service()
    };
    world
        .leave()
        .run(1, 890, 0)
        .run(11, 0, 0)
        .has(&["group_stopped"]);
    for _ in 0..2 {
        world
            .move_coordinator()
            .run(1, 0, 0)
            .has(&["group_stopped"])
            .run(HOUR, 0, 0)
            .has(&["group_stopped"]);
    }
    world
        .run(17 * HOUR, 0, 0)
        .has(&["records_at_risk", "group_stopped"])
        .run(6 * HOUR, 0, 0)
        .has(&["records_lost", "group_stopped"]);
    assert_eq!(world.evaluator.losses("g")[0].records, 900);
    world
        .run(5 * DAY, 0, 0)
        .has(&["records_lost", "group_stopped", "offsets_expiring"])
        .run(23 * HOUR, 0, 0)
        .has(&["offsets_expired"]);
}

#[test]
fn a_slow_consumer_falls_behind_and_its_skipped_records_are_counted() {
    let mut world = World {
        retention_ms: 3_600_000,
        ..World::service()
    };
    let before = world.committed;
    world
        .run(70, 100, 50)
        .has(&["group_falling_behind"])
        .run(330, 100, 50);
    assert!(
        world.warned.contains("records_at_risk")
            && world.warnings().contains(&"records_lost".to_owned())
    );
    assert_eq!(
        world.evaluator.losses("g")[0].records,
        world.committed - before - 400 * 50
    );
    world.run(2 * HOUR, 100, 10_000).has(&[]);
}

#[test]
fn a_stall_is_attributed_to_a_record_a_transaction_or_a_rebalance_loop() {
    World::service()
        .run(9, 100, 0)
        .has(&[])
        .run(2, 100, 0)
        .has(&["group_stuck"])
        .run(1, 100, 1000)
        .has(&[]);
    let mut world = World::service();
    world.log.stable = world.committed;
    world.run(11, 100, 0).has(&["group_blocked"]);
    let mut world = World::service();
    for _ in 0..4 {
        world.leave().join().run(10, 100, 0);
    }
    world
        .has(&["group_stuck", "rebalance_loop"])
        .run(HOUR, 100, 1000)
        .has(&[]);
}

#[test]
fn a_manually_assigned_consumer_counts_as_stopped_until_it_commits_again() {
    let mut world = World::new();
    world
        .run(HOUR, 100, 1000)
        .run(12, 100, 0)
        .has(&["group_stopped"])
        .committed += 500;
    world
        .run(5, 100, 0)
        .has(&["group_stopped"])
        .run(3, 100, 1000)
        .has(&[]);
}
