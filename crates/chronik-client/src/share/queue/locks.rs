//! The jobs that a member holds, and what it must send to each leader next. No I/O.
//!
//! ```text
//! acquired ─► open ─ the caller's result ─► finished ─ sent ─► forgotten
//!               ├─ a renewal fails or is too late ─► doubtful: not started or renewed, but its result is sent
//!               └─ its session fails ─► forgotten: the caller may still run it, but its result is not sent
//! ```
//! A job that is acquired again while the caller still has it is not handed out twice. It only gets the new lock.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use chronik_protocol::FailureReason;
use chronik_protocol::generated::share_fetch_request::AcknowledgementBatch;
use chronik_types::Instant;

use super::super::Key;
use super::super::acquired::{ACCEPT, Batches, RELEASE, RENEW};
use super::{AcquiredJob, JobResult};

/// The longest wait of a fetch.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// A session has one request at a time, so a result waits for the fetch before it. A fetch therefore waits only for
/// this fraction of the time since the newest job was acquired.
const WAIT_DIVISOR: u32 = 8;
/// Locks are renewed after this fraction of their duration.
const RENEWAL_DIVISOR: u32 = 3;

/// A partition and an offset.
pub(super) type JobId = (Key, i64);
/// The address of a leader.
pub(super) type Leader = Arc<str>;

#[derive(Debug)]
struct Lock {
    leader: Leader,
    acquired_at: Instant,
    /// When the lock began or was last renewed.
    since: Instant,
    duration: Duration,
    /// Whether the leader may have released the job.
    is_doubtful: bool,
    /// The acknowledgement of a finished job.
    finished: Option<AcknowledgementBatch>,
}

impl Lock {
    fn is_valid(&self, now: Instant) -> bool {
        !self.is_doubtful && now < self.since + self.duration
    }
}

/// The next request to a leader.
#[derive(PartialEq, Debug)]
pub(super) enum Step {
    Fetch {
        acknowledgements: Batches,
        records: usize,
        wait: Duration,
    },
    Acknowledge(Batches),
    Renew(Batches),
    Close(Batches),
    /// Nothing is to be sent before this time, unless something changes.
    Wait(Option<Instant>),
}

#[derive(Default, Debug)]
pub(super) struct Locks {
    /// The assigned partitions by their leaders.
    pub(super) routes: BTreeMap<Leader, BTreeSet<Key>>,
    /// How many jobs the caller wants to have.
    pub(super) capacity: usize,
    /// The jobs that the caller has not seen yet.
    pub(super) ready: VecDeque<AcquiredJob>,
    locks: BTreeMap<JobId, Lock>,
    /// The jobs that are ready or with the caller, whether or not they still have their lock.
    taken: BTreeSet<JobId>,
    /// The leaders whose request in flight accepts a job.
    accepting: BTreeSet<Leader>,
    is_closing: bool,
}

impl Locks {
    /// Adds a job whose lock lasts for `duration`.
    pub(super) fn acquire(
        &mut self,
        leader: &Leader,
        job: AcquiredJob,
        now: Instant,
        duration: Duration,
    ) {
        let id = job.id();
        self.lock(leader, id, now, duration);
        if self.is_closing {
            self.finish(id, JobResult::NotAttempted);
        } else if self.taken.insert(id) {
            self.ready.push_back(job);
        }
    }

    /// Adds an acquired offset that has no record.
    pub(super) fn skip(&mut self, leader: &Leader, id: JobId, now: Instant) {
        self.lock(leader, id, now, Duration::ZERO);
        self.finish(id, JobResult::Done);
    }

    fn lock(&mut self, leader: &Leader, id: JobId, now: Instant, duration: Duration) {
        let lock = Lock {
            leader: Arc::clone(leader),
            acquired_at: now,
            since: now,
            duration,
            is_doubtful: false,
            finished: None,
        };
        self.locks.insert(id, lock);
    }

    /// The leader at which the member still has the job's lock.
    pub(super) fn holder(&self, id: JobId, now: Instant) -> Option<&Leader> {
        let lock = self.locks.get(&id).filter(|lock| lock.is_valid(now));
        lock.map(|lock| &lock.leader)
    }

    /// Notes the caller's result. Returns false if it cannot be sent, because the lock is lost.
    pub(super) fn finish(&mut self, id: JobId, result: JobResult) -> bool {
        self.taken.remove(&id);
        let (kind, reason) = match result {
            JobResult::Done => (ACCEPT, None),
            JobResult::Failed(reason) => (RELEASE, Some(reason)),
            JobResult::NotAttempted => (RELEASE, None),
        };
        let Some(lock) = self.locks.get_mut(&id) else {
            return false;
        };
        lock.finished = Some(AcknowledgementBatch {
            failure_reason: FailureReason::code(reason),
            is_unattempted: result == JobResult::NotAttempted,
            ..batch(id, kind)
        });
        true
    }

    /// Gives back all jobs that have no result, and makes every session close.
    pub(super) fn close(&mut self) {
        self.is_closing = true;
        self.ready.clear();
        for id in std::mem::take(&mut self.taken) {
            self.finish(id, JobResult::NotAttempted);
        }
    }

    pub(super) const fn is_closing(&self) -> bool {
        self.is_closing
    }

    /// Whether the acceptance of a job is still to be sent or confirmed.
    pub(super) fn has_acceptance(&self) -> bool {
        let mut finished = self.locks.values().flat_map(|lock| &lock.finished);
        !self.accepting.is_empty() || finished.any(is_acceptance)
    }

    /// Forgets the locks of a session that has ended. Returns whether that loses an acceptance that was not sent.
    pub(super) fn lose(&mut self, leader: &Leader) -> bool {
        self.accepting.remove(leader);
        let mut loses_acceptance = false;
        self.locks.retain(|_, lock| {
            let is_lost = lock.leader == *leader;
            loses_acceptance |= is_lost && lock.finished.as_ref().is_some_and(is_acceptance);
            !is_lost
        });
        loses_acceptance
    }

    /// Notes that a leader may have released the jobs of a partition.
    pub(super) fn doubt(&mut self, leader: &Leader, partition: Key) {
        for (_, lock) in self.locks.range_mut((partition, 0)..=(partition, i64::MAX)) {
            lock.is_doubtful |= lock.leader == *leader;
        }
    }

    /// Notes that a leader has renewed the locks of a request that was sent at `sent`.
    pub(super) fn renewed(&mut self, leader: &Leader, sent: Instant, duration: Duration) {
        for lock in self.locks.values_mut() {
            if lock.leader == *leader {
                (lock.since, lock.duration) = (sent, duration);
            }
        }
    }

    /// Decides on the next request to a leader, and forgets the finished jobs that it acknowledges.
    pub(super) fn next_step(&mut self, leader: &Leader, now: Instant) -> Step {
        self.accepting.remove(leader);
        // A leader refuses all renewals of a partition if one lock has ended.
        for lock in self.locks.values_mut() {
            lock.is_doubtful = !lock.is_valid(now);
        }
        let is_open = |lock: &Lock| lock.leader == *leader && lock.finished.is_none();
        let open = || self.locks.iter().filter(|(_, lock)| is_open(lock));
        let valid = || open().filter(|(_, lock)| !lock.is_doubtful);
        let renewals = valid().map(|(_, lock)| lock.since + lock.duration / RENEWAL_DIVISOR);
        let renewal = renewals.min();
        if renewal.is_some_and(|due| due <= now) {
            return Step::Renew(by_partition(
                valid().map(|(id, _)| (id.0, batch(*id, RENEW))),
            ));
        }
        let newest = open().map(|(_, lock)| lock.acquired_at).max();
        let mut finished = Vec::new();
        self.locks.retain(|id, lock| {
            let taken = lock.finished.take_if(|_| lock.leader == *leader);
            let is_kept = taken.is_none();
            finished.extend(taken.map(|batch| (id.0, batch)));
            is_kept
        });
        if finished.iter().any(|(_, batch)| is_acceptance(batch)) {
            self.accepting.insert(Arc::clone(leader));
        }
        let acknowledgements = by_partition(finished);
        let records = self.capacity.saturating_sub(self.taken.len());
        match self.routes.get(leader).filter(|_| !self.is_closing) {
            None if newest.is_none() => Step::Close(acknowledgements),
            // A fetch also reads every partition that it acknowledges.
            Some(keys) if records > 0 && acknowledgements.keys().all(|key| keys.contains(key)) => {
                let wait = newest.map_or(WAIT_MAX, |at| now.since(at) / WAIT_DIVISOR);
                let wait = renewal.map_or(wait, |due| wait.min(due.since(now)));
                Step::Fetch {
                    acknowledgements,
                    records,
                    wait: wait.clamp(Duration::from_millis(1), WAIT_MAX),
                }
            }
            _ if acknowledgements.is_empty() => Step::Wait(renewal),
            _ => Step::Acknowledge(acknowledgements),
        }
    }
}

pub(super) fn is_acceptance(batch: &AcknowledgementBatch) -> bool {
    batch.acknowledge_types == [ACCEPT]
}

fn batch((_, offset): JobId, kind: i8) -> AcknowledgementBatch {
    AcknowledgementBatch {
        first_offset: offset,
        last_offset: offset,
        acknowledge_types: vec![kind],
        ..AcknowledgementBatch::default()
    }
}

fn by_partition(batches: impl IntoIterator<Item = (Key, AcknowledgementBatch)>) -> Batches {
    let mut all = Batches::new();
    for (key, batch) in batches {
        all.entry(key).or_default().push(batch);
    }
    all
}

#[cfg(test)]
mod tests {
    use chronik_types::{Offset, PartitionId, Timestamp, Uuid};

    use super::*;
    use crate::FetchedRecord;

    const LOCK: Duration = Duration::from_secs(30);

    fn job(offset: i64) -> AcquiredJob {
        AcquiredJob {
            topic_id: Uuid::default(),
            attempt: 1,
            record: FetchedRecord {
                topic: "t".into(),
                partition: PartitionId::new(0),
                offset: Offset::new(offset),
                timestamp: Timestamp::default(),
                key: None,
                value: None,
                headers: Vec::new(),
            },
        }
    }

    fn with_jobs(leader: &Leader, offsets: &[i64]) -> Locks {
        let mut locks = Locks {
            routes: [(Arc::clone(leader), [job(0).id().0].into())].into(),
            capacity: 2,
            ..Locks::default()
        };
        for offset in offsets {
            locks.acquire(leader, job(*offset), Instant::default(), LOCK);
        }
        locks
    }

    fn sent(batches: &[(i64, i8)]) -> Batches {
        let ids = batches
            .iter()
            .map(|(offset, kind)| (job(*offset).id(), *kind));
        by_partition(ids.map(|(id, kind)| (id.0, batch(id, kind))))
    }

    #[test]
    fn a_full_member_only_renews_and_a_result_makes_room_for_one_job() {
        let leader = Leader::from("a");
        let mut locks = with_jobs(&leader, &[0, 1]);
        let at = |seconds| Instant::default() + Duration::from_secs(seconds);
        assert_eq!(locks.next_step(&leader, at(1)), Step::Wait(Some(at(10))));
        assert!(locks.finish(job(0).id(), JobResult::Done));
        let fetch = Step::Fetch {
            acknowledgements: sent(&[(0, ACCEPT)]),
            records: 1,
            wait: Duration::from_millis(250),
        };
        assert_eq!(locks.next_step(&leader, at(2)), fetch);
        let renewal = Step::Renew(sent(&[(1, RENEW)]));
        assert_eq!(locks.next_step(&leader, at(10)), renewal);
        assert_eq!(locks.holder(job(1).id(), at(31)), None);
        locks.renewed(&leader, at(10), LOCK);
        assert_eq!(locks.holder(job(1).id(), at(31)), Some(&leader));

        locks.doubt(&leader, job(1).id().0);
        assert_eq!(locks.holder(job(1).id(), at(11)), None);
        locks.capacity = 0;
        assert_eq!(locks.next_step(&leader, at(20)), Step::Wait(None));
        assert!(locks.finish(job(1).id(), JobResult::Done));
        let result = Step::Acknowledge(sent(&[(1, ACCEPT)]));
        assert_eq!(locks.next_step(&leader, at(21)), result);
        assert!(locks.has_acceptance());
    }

    #[test]
    fn a_job_that_a_new_leader_delivers_again_runs_once_and_is_acknowledged_there() {
        let [old, new] = ["a", "b"].map(Leader::from);
        let now = Instant::default();
        let mut locks = with_jobs(&old, &[0, 1]);
        assert!(!locks.lose(&old));
        locks.acquire(&new, job(0), now, LOCK);
        assert_eq!(locks.ready.len(), 2);
        assert!(locks.finish(job(0).id(), JobResult::Done));
        assert!(!locks.finish(job(1).id(), JobResult::Done));
        assert_eq!(
            locks.next_step(&new, now),
            Step::Close(sent(&[(0, ACCEPT)]))
        );
    }
}
