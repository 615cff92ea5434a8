//! Hands prepared transactions to the marker sender, and completes them.

use std::time::Duration;

use chronik_protocol::Str;
use chronik_variants::BrokenVariant;

use super::timers::Timer;
use super::{FollowUp, TransactionShard};
use crate::clock::Now;
use crate::decision::{After, Answer, Decision, Ticket};
use crate::transaction::metadata::TransactionState;
use crate::transaction::request::{EndCause, PreparedTransaction, Reply};
use crate::transaction::transitions;

/// The maximum number of transactions in one response to the marker sender.
const TRANSACTIONS_MAX: usize = 1024;
/// The delay between attempts to append the record that completes a transaction.
const COMPLETE_RETRY: Duration = Duration::from_millis(500);

impl TransactionShard {
    /// Holds the request until [`Self::release_markers`] has a response for it. An earlier pending request gets an
    /// empty response.
    pub(super) fn take_markers(&mut self, after: u64, ticket: Ticket) -> Decision<FollowUp> {
        let follow_up = match self.marker_request.replace((ticket, after)) {
            Some((earlier, _)) => {
                FollowUp::answering(earlier, Reply::Markers(Vec::new()), After::Now)
            }
            None => FollowUp::default(),
        };
        follow_up.into_decision()
    }

    /// Returns a response for the marker sender, if it is waiting and there are prepared transactions that it has not
    /// received.
    pub(super) fn release_markers(&mut self) -> Option<Answer<Reply>> {
        let (ticket, after) = self.marker_request?;
        let newer = self.prepared.range(after.saturating_add(1)..);
        let newer = newer.filter(|(_, (_, cause))| {
            *cause != EndCause::Loaded || !BrokenVariant::MarkersNotResent.is_active()
        });
        let transactions = newer.take(TRANSACTIONS_MAX).map(|(sequence, (id, cause))| {
            let metadata = &self.entries[id];
            let TransactionState::Prepare(result) = metadata.state else {
                unreachable!("{id:?} waits for markers in {:?}", metadata.state);
            };
            PreparedTransaction {
                sequence: *sequence,
                transactional_id: id.clone(),
                producer: metadata.producer,
                result,
                version: metadata.version,
                decided_at: metadata.updated,
                partitions: metadata.partitions.iter().cloned().collect(),
                cause: *cause,
            }
        });
        let transactions: Vec<_> = transactions.collect();
        if transactions.is_empty() {
            return None;
        }
        self.marker_request = None;
        let after = if BrokenVariant::MarkerBeforePrepareDurable.is_active() {
            After::Now
        } else {
            After::Commit
        };
        Some(Answer {
            ticket,
            reply: Reply::Markers(transactions),
            after,
        })
    }

    pub(super) fn markers_written(
        &mut self,
        now: Now,
        sequence: u64,
        ticket: Ticket,
    ) -> Decision<FollowUp> {
        let completion = match self.prepared.remove(&sequence) {
            Some((id, _)) => self.complete(now, id),
            None => FollowUp::default(),
        };
        let follow_up = FollowUp {
            answer: FollowUp::answering(ticket, Reply::Done, After::Now).answer,
            ..completion
        };
        follow_up.into_decision()
    }

    /// Writes the CompleteCommit or CompleteAbort record of a transaction whose markers have all been written.
    pub(super) fn complete(&self, now: Now, id: Str) -> FollowUp {
        let metadata = transitions::complete(&self.entries[&id], now.wall);
        let metadata = metadata.expect("only this record ends a prepare state");
        FollowUp {
            changes: vec![(id.clone(), Some(metadata))],
            retry: Some((Timer::Complete(id), now.instant + COMPLETE_RETRY)),
            ..FollowUp::default()
        }
    }
}
