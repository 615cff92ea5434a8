//! The transactional ids of one partition of `__transaction_state`.
//!
//! The metadata changes only through records that have been appended (I8). Timers, waiting requests and the progress of
//! markers are soft state, which a new coordinator derives from the metadata.
//!
//! A request for an id whose transaction is in a prepare state waits until the markers are written, instead of failing
//! with CONCURRENT_TRANSACTIONS. It is handled as soon as the CompleteCommit or CompleteAbort record is appended,
//! without waiting for that record to be committed. Out of scope: the rules for each request, which are in the
//! `transitions` module.

mod eviction;
mod markers;
mod producers;
mod timers;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use chronik_protocol::Str;
use chronik_types::{ErrorCode, Instant};

use self::producers::Waiter;
use self::timers::Timer;
use super::metadata::{TransactionMetadata, TransactionState, elapsed};
use super::request::{EndCause, ListFilter, ListedTransaction, Reply, Request};
use super::{Settings, record};
use crate::clock::Now;
use crate::coordinator_shard::CoordinatorShard;
use crate::deadlines::Deadlines;
use crate::decision::{After, Answer, AppendFailed, Decision, Ticket};
use crate::encoding::ReplayError;
use crate::memory::Charge;

/// The state machine of one partition of `__transaction_state`.
#[derive(Debug)]
pub struct TransactionShard {
    settings: Settings,
    entries: BTreeMap<Str, TransactionMetadata>,
    /// The number of entries in each state.
    counts: BTreeMap<TransactionState, usize>,
    memory: Charge,
    deadlines: Deadlines<Timer>,
    /// The waiting requests of each transactional id, in order of arrival. No queue is empty, and each has a
    /// [`Timer::Resume`].
    waiting: BTreeMap<Str, VecDeque<Waiter>>,
    /// The transactions whose markers are not all written, by sequence number.
    prepared: BTreeMap<u64, (Str, EndCause)>,
    last_sequence: u64,
    /// The ticket and the `after` field of the pending [`Request::TakeMarkers`].
    marker_request: Option<(Ticket, u64)>,
    /// The last id that the current scan for expired ids has checked.
    expiry_cursor: Option<Str>,
    /// The ids whose newest record may have been lost. An id stays in this set until it gets a new producer id.
    outdated: BTreeSet<Str>,
}

/// The effects of a [`TransactionShard`] decision, which are applied once its records are appended.
#[derive(Debug, Default)]
pub struct FollowUp {
    /// The content of the decision's records.
    changes: Vec<(Str, Option<TransactionMetadata>)>,
    answer: Option<Answer<Reply>>,
    /// Why the transaction ends, if the change prepares one.
    cause: Option<EndCause>,
    /// The InitProducerId request that started this abort and waits for it to complete.
    fencing: Option<Waiter>,
    /// The timer to arm if the append fails.
    retry: Option<(Timer, Instant)>,
}

impl FollowUp {
    fn answering(ticket: Ticket, reply: Reply, after: After) -> Self {
        let response = Answer {
            ticket,
            reply,
            after,
        };
        Self {
            answer: Some(response),
            ..Self::default()
        }
    }

    /// Encodes `changes` as the records of a decision.
    fn into_decision(self) -> Decision<Self> {
        let records = self.changes.iter().map(|(id, metadata)| {
            record::write(id, metadata.as_ref()).expect("the lengths of all names were checked")
        });
        Decision {
            records: records.collect(),
            follow_up: self,
        }
    }
}

impl TransactionShard {
    /// Marks all ids replayed so far as outdated. Called when replay reaches a gap where the log has lost records,
    /// because those records may have given any of these ids a later epoch. An outdated id gets a new producer id with
    /// its next InitProducerId, so that no two producers share an epoch.
    pub fn note_lost_records(&mut self) {
        self.outdated = self.entries.keys().cloned().collect();
    }

    /// The metadata of a transactional id.
    pub fn get(&self, transactional_id: &str) -> Option<&TransactionMetadata> {
        self.entries.get(transactional_id)
    }

    /// The number of transactional ids in a state.
    pub fn count(&self, state: TransactionState) -> usize {
        self.counts.get(&state).copied().unwrap_or(0)
    }

    /// Applies one record, and returns the id's previous state.
    fn apply(&mut self, id: Str, after: Option<TransactionMetadata>) -> Option<TransactionState> {
        if let Some(after) = &after {
            self.memory.change(0, after.memory_bytes(&id));
            *self.counts.entry(after.state).or_default() += 1;
        }
        let producer_id = |metadata: &TransactionMetadata| metadata.producer.id;
        if !self.outdated.is_empty()
            && after.as_ref().map(producer_id) != self.entries.get(&id).map(producer_id)
        {
            self.outdated.remove(&id);
        }
        let before = match after {
            Some(after) => self.entries.insert(id.clone(), after),
            None => self.entries.remove(&id),
        }?;
        self.memory.change(before.memory_bytes(&id), 0);
        *self.counts.entry(before.state).or_default() -= 1;
        Some(before.state)
    }

    /// Updates the timers and queues after an id has entered its current state.
    fn enter_state(&mut self, now: Now, id: &Str, cause: EndCause) {
        let Some(metadata) = self.entries.get(id) else {
            return;
        };
        match metadata.state {
            TransactionState::Ongoing => {
                // Convert the remaining time to a deadline on the monotonic clock, so that later changes of the wall
                // clock have no effect.
                let started = metadata.started.filter(|_| !now.is_expiry_suspended);
                let spent = elapsed(started.unwrap_or(now.wall), now.wall);
                let deadline = now.instant + metadata.timeout.saturating_sub(spent);
                self.deadlines.arm(Timer::Timeout(id.clone()), deadline);
            }
            TransactionState::Prepare(_) => {
                self.deadlines.cancel(&Timer::Timeout(id.clone()));
                self.last_sequence += 1;
                self.prepared
                    .insert(self.last_sequence, (id.clone(), cause));
            }
            TransactionState::Empty | TransactionState::Complete(_) => {
                self.deadlines.cancel(&Timer::Timeout(id.clone()));
                if self.waiting.contains_key(id) {
                    self.resume_now(id);
                }
            }
        }
    }

    fn list(&self, now: Now, filter: &ListFilter) -> Vec<ListedTransaction> {
        let matches = |metadata: &TransactionMetadata| {
            let states = filter.states.as_ref();
            let ids = filter.producer_ids.as_ref();
            let times = filter.longer_than.zip(metadata.started);
            states.is_none_or(|states| states.contains(&metadata.state))
                && ids.is_none_or(|ids| ids.contains(&metadata.producer.id))
                && times.is_none_or(|(least, started)| elapsed(started, now.wall) > least)
        };
        let entries = self.entries.iter().filter(|(_, entry)| matches(entry));
        let listed = entries.map(|(id, metadata)| ListedTransaction {
            transactional_id: id.clone(),
            producer_id: metadata.producer.id,
            state: metadata.state,
        });
        listed.collect()
    }
}

impl CoordinatorShard for TransactionShard {
    type Settings = Settings;
    type Request = Request;
    type Reply = Reply;
    type FollowUp = FollowUp;

    fn new(settings: Settings) -> Self {
        Self {
            memory: Charge::new(settings.memory.clone()),
            settings,
            entries: BTreeMap::new(),
            counts: BTreeMap::new(),
            deadlines: Deadlines::default(),
            waiting: BTreeMap::new(),
            prepared: BTreeMap::new(),
            last_sequence: 0,
            marker_request: None,
            expiry_cursor: None,
            outdated: BTreeSet::new(),
        }
    }

    fn replay(&mut self, key: Option<&Bytes>, value: Option<&Bytes>) -> Result<(), ReplayError> {
        let (id, metadata) = record::read(key, value)?;
        self.apply(id, metadata);
        Ok(())
    }

    fn loaded(&mut self, now: Now) {
        let open = self
            .entries
            .iter()
            .filter(|(_, entry)| entry.state.is_open());
        let open: Vec<Str> = open.map(|(id, _)| id.clone()).collect();
        for id in open {
            self.enter_state(now, &id, EndCause::Loaded);
        }
        self.arm_first_expiry_check(now);
    }

    fn handle(&mut self, now: Now, request: Request, ticket: Ticket) -> Decision<FollowUp> {
        let reply = match request {
            Request::Producer(request) => return self.handle_producer(now, request, ticket),
            Request::TakeMarkers { after } => return self.take_markers(after, ticket),
            Request::MarkersWritten { sequence } => {
                return self.markers_written(now, sequence, ticket);
            }
            Request::Evict(plan) => return self.evict(now, &plan, ticket).into_decision(),
            Request::List(filter) => Reply::Listed(self.list(now, &filter)),
            Request::Describe(id) => match self.entries.get(&id) {
                Some(metadata) => Reply::Described(Box::new(metadata.clone())),
                None => Reply::Failed(ErrorCode::TransactionalIdNotFound),
            },
        };
        FollowUp::answering(ticket, reply, After::Commit).into_decision()
    }

    fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.next()
    }

    fn due(&mut self, now: Now) -> Option<Decision<FollowUp>> {
        let timer = self.deadlines.pop(now.instant)?;
        Some(self.fire(now, timer))
    }

    fn finish(
        &mut self,
        now: Now,
        decision: Decision<FollowUp>,
        appended: Result<(), AppendFailed>,
    ) -> Vec<Answer<Reply>> {
        let follow_up = decision.follow_up;
        if let Err(failed) = appended {
            if let Some((timer, at)) = follow_up.retry {
                self.deadlines.arm(timer, at);
            }
            let fencing = follow_up.fencing.map(|waiter| waiter.ticket);
            let ticket = follow_up.answer.map(|response| response.ticket).or(fencing);
            return Vec::from_iter(
                ticket.map(|ticket| failure(ticket, failed.coordinator_error())),
            );
        }
        for (id, metadata) in follow_up.changes {
            let after = metadata.as_ref().map(|metadata| metadata.state);
            if self.apply(id.clone(), metadata) != after {
                self.enter_state(now, &id, follow_up.cause.unwrap_or(EndCause::Requested));
            }
        }
        if let Some(waiter) = follow_up.fencing {
            self.wait_first(waiter);
        }
        let markers = self.release_markers();
        follow_up.answer.into_iter().chain(markers).collect()
    }

    fn may_stay_warm(&self) -> bool {
        self.settings.memory.is_half_free()
    }

    fn unload(self) -> Vec<Answer<Reply>> {
        let waiters = self.waiting.values().flatten().map(|waiter| waiter.ticket);
        let tickets = waiters.chain(self.marker_request.map(|(ticket, _)| ticket));
        tickets
            .map(|ticket| failure(ticket, ErrorCode::NotCoordinator))
            .collect()
    }

    fn check_invariants(&self) {
        let mut bytes = 0;
        for (id, metadata) in &self.entries {
            bytes += metadata.memory_bytes(id);
            assert!(
                metadata.state.is_open() || metadata.partitions.is_empty(),
                "{id:?} has partitions outside a transaction: {metadata:?}"
            );
        }
        assert_eq!(bytes, self.memory.bytes(), "the memory that is charged");
        assert_eq!(self.counts.values().sum::<usize>(), self.entries.len());
        for (id, _) in self.prepared.values() {
            assert!(self.is_prepared(id), "{id:?} waits for markers");
        }
        assert!(self.waiting.values().all(|queue| !queue.is_empty()));
    }
}

fn failure(ticket: Ticket, code: ErrorCode) -> Answer<Reply> {
    Answer {
        ticket,
        reply: Reply::Failed(code),
        after: After::Now,
    }
}
