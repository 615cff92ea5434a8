//! The registry's state as a coordinator shard. It hands out snapshots, and appends records only if they are based on
//! the latest snapshot.
//!
//! Upholds invariant I17: a response shows only committed records, so no client learns an id
//! that a failover could give to another schema.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use chronik_controller::registry_topic::TOPIC;
use chronik_coordinator::{
    After, Answer, AppendFailed, CoordinatorShard, Decision, Now, Record, ReplayError, Ticket,
};
use chronik_types::{Instant, Offset, PartitionId, ProducerId, TransactionResult};
use chronik_variants::BrokenVariant;

use super::super::served_shard::{ServedShard, ShardEvent};
use super::interface::{RegistryState, SchemaRegistry};

/// The state of `_schemas` on its leader, or on a follower.
pub(super) struct RegistryShard {
    state: Box<dyn RegistryState>,
    /// The offset of the next record. Once the shard is loaded, this is the log end offset.
    next: Offset,
    /// The offset after the last record that may have removed a schema version. Every record counts as such unless it
    /// added a version. Cached id checks are invalid once this offset changes.
    changed: Offset,
    /// The state before the latest append. It serves reads until that append is committed.
    previous: Option<Snapshot>,
    /// The records of open transactions. The log can contain transactions if a mirroring tool wrote it.
    pending: BTreeMap<ProducerId, Vec<Pending>>,
    /// Batches that a new leader appends without a request. They are appended in this order, before any other batch.
    due: VecDeque<Vec<Record>>,
    /// Whether the append of the first batch in `due` has failed. The next write request retries it.
    has_due_failed: bool,
}

struct Pending {
    offset: Offset,
    key: Option<Bytes>,
    value: Option<Bytes>,
}

pub(super) enum Request {
    /// Returns the latest state, once it is committed.
    Snapshot,
    /// Returns a committed state that has all records below the given high watermark. The reply is sent at once if the
    /// shard already has such a state.
    Read(Offset),
    /// Appends one batch, if the log still ends at this offset.
    Append(Offset, Vec<Record>),
}

pub(super) enum Reply {
    Snapshot(Snapshot),
    /// The new log end offset.
    Appended(Offset),
    /// The log has grown since the snapshot.
    Stale,
    Failed(AppendFailed),
}

/// The committed state.
pub(super) struct Snapshot {
    pub(super) state: Box<dyn RegistryState>,
    /// The end offset of the records in the state.
    pub(super) end: Offset,
    /// While this offset stays the same, no schema id has been removed from a subject.
    pub(super) changed: Offset,
}

impl RegistryShard {
    fn of(state: Box<dyn RegistryState>) -> Self {
        Self {
            state,
            next: Offset::new(0),
            changed: Offset::new(0),
            previous: None,
            pending: BTreeMap::new(),
            due: VecDeque::new(),
            has_due_failed: false,
        }
    }

    pub(super) fn state(&self) -> &dyn RegistryState {
        &*self.state
    }

    fn snapshot(&self) -> Snapshot {
        Snapshot {
            state: self.state.snapshot(),
            end: self.next,
            changed: self.changed,
        }
    }

    fn read(&self, high_watermark: Offset) -> Snapshot {
        match &self.previous {
            Some(previous) if previous.end <= high_watermark && high_watermark < self.next => {
                Snapshot {
                    state: previous.state.snapshot(),
                    ..*previous
                }
            }
            _ => self.snapshot(),
        }
    }

    fn apply(&mut self, offset: Offset, key: Option<&[u8]>, value: Option<&[u8]>) {
        let versions = self.state.size().versions;
        self.state.apply(offset.get(), key, value);
        if self.state.size().versions <= versions {
            self.changed = offset.next();
        }
    }
}

impl CoordinatorShard for RegistryShard {
    type Settings = Arc<dyn SchemaRegistry>;
    type Request = Request;
    type Reply = Reply;
    /// The ticket and the reply of the request that caused the decision, or `None` if no request caused it. If only the
    /// reply is `None`, the reply is derived from the result of the append.
    type FollowUp = Option<(Ticket, Option<Reply>)>;

    fn new(registry: Self::Settings) -> Self {
        Self::of(registry.empty_state())
    }

    fn replay(&mut self, key: Option<&Bytes>, value: Option<&Bytes>) -> Result<(), ReplayError> {
        let key = key.map(Bytes::as_ref);
        let value = value.map(Bytes::as_ref);
        self.apply(self.next, key, value);
        self.next = self.next.next();
        Ok(())
    }

    fn replay_transactional(
        &mut self,
        producer: ProducerId,
        key: Option<&Bytes>,
        value: Option<&Bytes>,
    ) -> Result<(), ReplayError> {
        self.pending.entry(producer).or_default().push(Pending {
            offset: self.next,
            key: key.cloned(),
            value: value.cloned(),
        });
        Ok(())
    }

    fn replay_marker(&mut self, producer: ProducerId, result: TransactionResult) {
        let records = self.pending.remove(&producer).into_iter().flatten();
        for record in records.filter(|_| result == TransactionResult::Commit) {
            let key = record.key.as_deref();
            let value = record.value.as_deref();
            self.apply(record.offset, key, value);
        }
    }

    fn loaded(&mut self, _now: Now) {
        if let Some(open) = self.pending.values().flatten().next() {
            let reason = "a transaction is still open";
            self.state.mark_damaged(open.offset.get(), reason);
        }
        if let Some(reason) = self.state.write_block() {
            tracing::error!(
                event = "registry_read_only",
                reason,
                "the schema registry refuses changes, because it could give out an id twice; see \
                 `chronik docs schema-registry/unreadable-records`"
            );
        } else {
            self.due = super::batches(self.state.missing_id_records()).into();
        }
    }

    fn handle(&mut self, _now: Now, request: Request, ticket: Ticket) -> Decision<Self::FollowUp> {
        let (records, reply) = match request {
            Request::Snapshot => (Vec::new(), Some(Reply::Snapshot(self.snapshot()))),
            Request::Read(committed) => (Vec::new(), Some(Reply::Snapshot(self.read(committed)))),
            Request::Append(..) if !self.due.is_empty() => {
                (self.due[0].clone(), Some(Reply::Stale))
            }
            Request::Append(end, records) if end == self.next => (records, None),
            Request::Append(..) => (Vec::new(), Some(Reply::Stale)),
        };
        Decision {
            records,
            follow_up: Some((ticket, reply)),
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        (!self.due.is_empty() && !self.has_due_failed).then(Instant::default)
    }

    fn due(&mut self, _now: Now) -> Option<Decision<Self::FollowUp>> {
        Some(Decision {
            records: self.due.front().filter(|_| !self.has_due_failed)?.clone(),
            follow_up: None,
        })
    }

    fn finish(
        &mut self,
        _now: Now,
        decision: Decision<Self::FollowUp>,
        appended: Result<(), AppendFailed>,
    ) -> Vec<Answer<Reply>> {
        if !decision.records.is_empty() && appended.is_ok() {
            self.previous = Some(self.snapshot());
        }
        for Record { key, value } in decision.records.iter().filter(|_| appended.is_ok()) {
            self.apply(self.next, Some(key), value.as_deref());
            self.next = self.next.next();
        }
        if !decision.records.is_empty() && !self.due.is_empty() {
            self.has_due_failed = appended.is_err();
            if appended.is_ok() {
                self.due.pop_front();
            }
        }
        let Some((ticket, reply)) = decision.follow_up else {
            return Vec::new();
        };
        let is_previous = matches!(&reply, Some(Reply::Snapshot(read)) if read.end < self.next);
        let (reply, after) = match appended {
            Ok(()) if is_previous || BrokenVariant::SchemaIdBeforeCommit.is_active() => {
                (reply.unwrap_or(Reply::Appended(self.next)), After::Now)
            }
            Ok(()) => (reply.unwrap_or(Reply::Appended(self.next)), After::Commit),
            Err(failed) => (Reply::Failed(failed), After::Now),
        };
        vec![Answer {
            ticket,
            reply,
            after,
        }]
    }

    fn may_stay_warm(&self) -> bool {
        true
    }

    fn unload(self) -> Vec<Answer<Reply>> {
        Vec::new()
    }

    fn check_invariants(&self) {
        let mut pending = self.pending.values().flatten();
        assert!(pending.all(|record| record.offset < self.next));
    }
}

impl ServedShard for RegistryShard {
    const TOPIC: &'static str = TOPIC;

    fn advance_to(&mut self, offset: Offset) {
        self.next = offset;
    }

    fn prefix_removed(&mut self, log_start: Offset) {
        let reason =
            format!("retention or a trim has removed the records before offset {log_start}");
        self.state.mark_damaged(0, &reason);
    }

    fn records_skipped(&mut self, offset: Offset) {
        self.state
            .mark_damaged(offset.get(), "a batch is corrupt or unreadable");
    }

    fn log_event(_partition: PartitionId, event: ShardEvent<'_, Self>) {
        match event {
            ShardEvent::Loaded {
                records,
                known,
                took,
                ..
            } => {
                tracing::info!(
                    event = "registry_loaded",
                    records,
                    known,
                    ms = took.as_millis(),
                    "the schema registry loaded _schemas"
                );
            }
            ShardEvent::Abandoned => {
                tracing::info!(
                    event = "registry_abandoned",
                    "this node no longer leads _schemas"
                );
            }
            ShardEvent::Unusable { offset } => {
                tracing::error!(
                    event = "registry_unusable",
                    %offset,
                    "this replica of _schemas is corrupt; an intact replica will take over the schema registry"
                );
            }
            ShardEvent::Unread { offset, error } => {
                tracing::error!(event = "registry_unread", %offset, %error, "cannot read _schemas; retrying");
            }
            ShardEvent::Damaged { offset, next } => {
                tracing::error!(event = "registry_damaged", %offset, %next, "skipped a corrupt range of _schemas");
            }
            ShardEvent::Unreadable { error } => {
                tracing::error!(
                    event = "registry_record_unreadable",
                    %error,
                    "skipped an unreadable batch of _schemas"
                );
            }
            ShardEvent::AppendFailed { reason } => {
                tracing::warn!(
                    event = "registry_append_failed",
                    ?reason,
                    "cannot append to _schemas"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests;
