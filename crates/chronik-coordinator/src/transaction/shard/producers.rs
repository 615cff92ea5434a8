//! Handles producer requests: enforces their limits, and makes them wait for the markers of the previous transaction.

use std::time::Duration;

use chronik_protocol::Str;
use chronik_types::{ErrorCode, Instant};

use super::timers::Timer;
use super::{FollowUp, TransactionShard};
use crate::clock::Now;
use crate::decision::{After, Decision, Ticket};
use crate::transaction::metadata::{Producer, TransactionMetadata, TransactionState};
use crate::transaction::request::{EndCause, Operation, ProducerRequest, Reply};
use crate::transaction::transitions::{Rules, Transition};

/// How long a request waits for markers before it fails with CONCURRENT_TRANSACTIONS.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// The maximum number of waiting requests per transactional id.
const WAITERS_MAX: usize = 1024;
/// The longest string that a record's key can hold.
const ID_BYTES_MAX: usize = i16::MAX as usize;
/// The size limit of a transaction's record when partitions are added. It leaves a margin, so that the slightly larger
/// prepare record still fits the default `message.max.bytes`.
const RECORD_BYTES_MAX: usize = 960 << 10;

/// A producer request that has not been handled yet, with the time until which it may wait for markers.
#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) ticket: Ticket,
    request: ProducerRequest,
    until: Instant,
}

impl TransactionShard {
    pub(super) fn handle_producer(
        &mut self,
        now: Now,
        mut request: ProducerRequest,
        ticket: Ticket,
    ) -> Decision<FollowUp> {
        if !(1..=ID_BYTES_MAX).contains(&request.transactional_id.len()) {
            return refuse(ticket, Reply::Failed(ErrorCode::InvalidRequest));
        }
        // The id is copied because it outlives the request, and would otherwise keep the request's buffer in memory.
        let id = request.transactional_id.detached();
        request.transactional_id = id.clone();
        let waiter = Waiter {
            ticket,
            request,
            until: now.instant + WAIT_MAX,
        };
        if !self.is_prepared(&id) && !self.waiting.contains_key(&id) {
            return self.decide(now, waiter);
        }
        let queue = self.waiting.entry(id.clone()).or_default();
        if queue.len() >= WAITERS_MAX {
            return refuse(ticket, Reply::Failed(ErrorCode::ConcurrentTransactions));
        }
        self.deadlines.arm(Timer::Resume(id), waiter.until);
        queue.push_back(waiter);
        FollowUp::default().into_decision()
    }

    pub(super) fn is_prepared(&self, id: &str) -> bool {
        let metadata = self.entries.get(id);
        metadata.is_some_and(|metadata| matches!(metadata.state, TransactionState::Prepare(_)))
    }

    /// Puts a request at the front of its id's queue, because the queued requests arrived after it.
    pub(super) fn wait_first(&mut self, waiter: Waiter) {
        let id = waiter.request.transactional_id.clone();
        self.deadlines.arm(Timer::Resume(id.clone()), waiter.until);
        self.waiting.entry(id).or_default().push_front(waiter);
    }

    /// Resumes the id's waiting requests immediately. The deadline is in the past, because a deadline of "now" would
    /// wait for the next timer tick.
    pub(super) fn resume_now(&mut self, id: &Str) {
        self.deadlines
            .arm(Timer::Resume(id.clone()), Instant::default());
    }

    /// Decides the id's first waiting request, or fails it if it has waited too long.
    pub(super) fn resume(&mut self, now: Now, id: &Str) -> Decision<FollowUp> {
        let is_prepared = self.is_prepared(id);
        let queue = self.waiting.get_mut(id);
        let queue = queue.expect("the timer is armed only while requests wait");
        let waiter = queue.pop_front().expect("no queue is empty");
        if is_prepared && now.instant < waiter.until {
            self.wait_first(waiter);
            return FollowUp::default().into_decision();
        }
        if queue.is_empty() {
            self.waiting.remove(id);
        } else {
            self.resume_now(id);
        }
        if is_prepared {
            let reply = Reply::Failed(ErrorCode::ConcurrentTransactions);
            return refuse(waiter.ticket, reply);
        }
        self.decide(now, waiter)
    }

    fn decide(&self, now: Now, waiter: Waiter) -> Decision<FollowUp> {
        let request = &waiter.request;
        let ticket = waiter.ticket;
        let id = request.transactional_id.clone();
        let current = self.entries.get(&id);
        let epoch = self.settings.first_epoch;
        let rules = Rules {
            now: now.wall,
            timeout_max: self.settings.timeout_max,
            owner: request.owner,
            unused: request.unused_id.map(|id| Producer { id, epoch }),
            is_outdated: self.outdated.contains(&id),
        };
        let is_end = matches!(request.operation, Operation::End { .. });
        let (change, reply) = match rules.decide(current, &request.operation) {
            Ok(Transition::Fence(metadata)) => {
                let follow_up = FollowUp {
                    changes: vec![(id, Some(metadata))],
                    cause: Some(EndCause::Fenced),
                    fencing: Some(waiter),
                    ..FollowUp::default()
                };
                return follow_up.into_decision();
            }
            Err(Reply::NeedsProducerId) => return refuse(ticket, Reply::NeedsProducerId),
            Ok(Transition::Write(metadata, _)) if !self.fits(&id, current, &metadata) => {
                return refuse(ticket, Reply::MemoryFull);
            }
            Ok(Transition::Write(metadata, reply)) => (Some((id, Some(metadata))), reply),
            // For EndTxn, rewrite the unchanged record before responding. A coordinator that has been replaced cannot
            // commit that record, so it cannot report a transaction's result from its stale state.
            Ok(Transition::Keep(reply)) | Err(reply) => {
                (is_end.then(|| (id, current.cloned())), reply)
            }
        };
        let follow_up = FollowUp {
            changes: Vec::from_iter(change),
            ..FollowUp::answering(ticket, reply, After::Commit)
        };
        let decision = follow_up.into_decision();
        let mut values = decision.records.iter().flat_map(|record| &record.value);
        let is_add = matches!(request.operation, Operation::Add { .. });
        if is_add && values.any(|value| value.len() > RECORD_BYTES_MAX) {
            return refuse(ticket, Reply::Failed(ErrorCode::PolicyViolation));
        }
        decision
    }

    /// Whether the memory budget allows a change. Known ids may use twice the budget, so that their
    /// transactions continue when new ids are refused.
    fn fits(
        &self,
        id: &str,
        before: Option<&TransactionMetadata>,
        after: &TransactionMetadata,
    ) -> bool {
        let bytes = after.memory_bytes(id);
        match before.map(|before| bytes.saturating_sub(before.memory_bytes(id))) {
            None => self.memory.fits(bytes),
            Some(0) => true,
            Some(growth) => self.memory.fits_for_existing(growth),
        }
    }
}

/// Rejects a request at once. The response does not depend on the log, so it need not wait for a commit.
fn refuse(ticket: Ticket, reply: Reply) -> Decision<FollowUp> {
    FollowUp::answering(ticket, reply, After::Now).into_decision()
}
