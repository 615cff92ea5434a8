//! The state that all groups of a shard share: settings, timers, parked requests, and the output of the current call.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_protocol::{BatchBuilder, BatchHeader, EncodeError, Str};
use chronik_types::{ErrorCode, Instant};

use super::events::Notice;
use crate::clock::Now;
use crate::cluster::{ClusterMetadata, NoMetadata};
use crate::deadlines::{Deadlines, Kind, Timer};
use crate::decision::{After, Answer, Ticket};
use crate::encoding::Record;
use crate::group::pending_offsets::PendingOffsets;
use crate::group::refusal::Refusal;
use crate::group::reply::Reply;
use crate::group::settings::Settings;
use crate::memory::Charge;

/// The size of a batch whose records could also be spread over several batches. It is Kafka's default
/// `max.message.bytes`.
const SPLIT_BATCH_BYTES: usize = 1_048_588;

/// The context that is passed to a group with every call.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) settings: Settings,
    pub(crate) cluster: Arc<dyn ClusterMetadata>,
    pub(crate) deadlines: Deadlines,
    /// The parked requests, each with its group id and member id.
    pub(crate) parked: BTreeMap<Ticket, (Str, Str)>,
    /// Bytes held by members and pending ids of all groups.
    pub(crate) held_bytes: usize,
    /// The shard's charge against the memory budget: `held_bytes`, plus all other memory of its groups.
    pub(crate) charge: Charge,
    pub(crate) pending_offsets: PendingOffsets,
    /// The responses collected during the current call.
    pub(crate) answers: Vec<Answer<Reply>>,
    pub(crate) records: Vec<Record>,
    pub(crate) notices: Vec<Notice>,
    /// The size of [`Self::records`] in their batch, in bytes.
    record_bytes: usize,
    /// Whether a record could not be encoded, or the records together exceed the batch size. If so, `records` is empty.
    pub(crate) unwritable: bool,
}

impl Shared {
    /// See [`ClusterMetadata::offsets_retention`].
    pub(crate) fn offsets_retention(&self, topic: Option<&str>) -> std::time::Duration {
        self.cluster
            .offsets_retention(topic)
            .max(self.settings.offsets_retention)
    }

    pub(crate) fn new(settings: Settings) -> Self {
        Self {
            charge: Charge::new(settings.memory_budget.clone()),
            settings,
            cluster: Arc::new(NoMetadata),
            deadlines: Deadlines::default(),
            parked: BTreeMap::new(),
            held_bytes: 0,
            pending_offsets: PendingOffsets::default(),
            answers: Vec::new(),
            notices: Vec::new(),
            records: Vec::new(),
            record_bytes: 0,
            unwritable: false,
        }
    }

    /// Queues a notice for the node's log. The queue is bounded, so later notices are dropped if the server never takes
    /// any.
    pub(crate) fn notify(&mut self, notice: Notice) {
        if self.notices.len() < 1000 {
            self.notices.push(notice);
        }
    }

    pub(crate) fn answer(&mut self, ticket: Ticket, reply: Reply, after: After) {
        self.parked.remove(&ticket);
        self.answers.push(Answer {
            ticket,
            reply,
            after,
        });
    }

    pub(crate) fn record(&mut self, record: Result<Record, EncodeError>) {
        if self.unwritable {
            return;
        }
        if let Ok(record) = record {
            self.record_bytes += self.size_as_next(&record);
            if BatchHeader::SIZE + self.record_bytes <= self.settings.batch_bytes_max {
                self.records.push(record);
                return;
            }
        }
        // This record cannot be encoded or does not fit. Discard all records, because a decision is appended whole or
        // not at all.
        self.refuse_records();
    }

    /// Adds a record only if it fits into the batch, and returns whether it did. Use it for records that a later batch
    /// can carry instead.
    pub(crate) fn record_if_it_fits(&mut self, record: Result<Record, EncodeError>) -> bool {
        let bytes = self.record_bytes + record.as_ref().map_or(0, |r| self.size_as_next(r));
        let fits = BatchHeader::SIZE + bytes <= self.split_batch_bytes();
        if fits {
            self.record(record);
        }
        fits
    }

    /// Whether the collected records fill at least half of a batch.
    pub(crate) fn is_batch_half_full(&self) -> bool {
        self.record_bytes >= self.split_batch_bytes() / 2
    }

    fn split_batch_bytes(&self) -> usize {
        self.settings.batch_bytes_max.min(SPLIT_BATCH_BYTES)
    }

    fn size_as_next(&self, record: &Record) -> usize {
        BatchBuilder::record_size(
            self.records.len(),
            Some(&record.key),
            record.value.as_deref(),
        )
    }

    /// Discards the collected records, and marks the decision as unwritable.
    pub(crate) fn refuse_records(&mut self) {
        self.unwritable = true;
        self.records = Vec::new();
        self.record_bytes = 0;
    }

    /// Takes the collected records, and whether the decision is unwritable.
    pub(crate) fn take_records(&mut self) -> (Vec<Record>, bool) {
        self.record_bytes = 0;
        let unwritable = std::mem::take(&mut self.unwritable);
        (std::mem::take(&mut self.records), unwritable)
    }

    /// Changes the memory charged for a member or a pending id from `before` to `after` bytes.
    pub(crate) fn hold(&mut self, before: usize, after: usize) {
        self.held_bytes = self.held_bytes - before + after;
        self.charge.change(before, after);
    }

    /// Checks that the members' memory may grow by `growth` bytes within the memory budget (I14). Existing members have
    /// a higher limit than new ones. `admission` is `Some` for a new member, and holds the additional memory that its
    /// group needs.
    pub(crate) fn check_growth(
        &self,
        growth: usize,
        admission: Option<usize>,
    ) -> Result<(), Refusal> {
        let fits = match admission {
            Some(own) => {
                self.charge.fits(growth + own)
                    && self.held_bytes + growth <= self.settings.held_bytes_max
            }
            None => growth == 0 || self.charge.fits_for_existing(growth),
        };
        if fits {
            return Ok(());
        }
        let message = "The coordinator's memory for groups is used up. Delete unused groups, or raise \
                       chronik.memory.budget.bytes.";
        // Clients treat GROUP_MAX_SIZE_REACHED as fatal, so existing members get a retriable error that does not stop a
        // running application.
        let code = match admission {
            Some(_) => ErrorCode::GroupMaxSizeReached,
            None => ErrorCode::CoordinatorNotAvailable,
        };
        Err(Refusal::new(code, message))
    }

    pub(crate) fn arm(&mut self, group: &Str, kind: Kind, at: Instant) {
        let group = group.clone();
        self.deadlines.arm(Timer { group, kind }, at);
    }

    /// Arms a timer for `at`. Unlike [`Self::arm`], this also postpones a timer that is already armed for an earlier
    /// time.
    pub(crate) fn rearm(&mut self, group: &Str, kind: Kind, at: Instant) {
        self.disarm(group, kind.clone());
        self.arm(group, kind, at);
    }

    /// Schedules a retention check of the group within `offsets.retention.check.interval.ms`.
    pub(crate) fn schedule_retention_check(&mut self, group: &Str, now: Now) {
        let at = now.instant + self.settings.offsets_retention_check_interval;
        self.arm(group, Kind::Expiry, at);
    }

    pub(crate) fn disarm(&mut self, group: &Str, kind: Kind) {
        let group = group.clone();
        self.deadlines.cancel(&Timer { group, kind });
    }
}
