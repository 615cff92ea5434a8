//! Large appends bypass the journal, so that their bytes are written once.
//!
//! Such appends are parked, which means that they wait here while a checkpoint syncs their segments. The checkpoint
//! then writes a state record to the journal, which moves the recovery point past the appends. The appends are durable
//! as soon as that state record is durable. Other logs keep committing through the journal meanwhile.
//!
//! A log's operations stay in order: while a log has parked appends, the journal writer's queue has no operation of
//! that log. If a checkpoint does not cover some parked appends, they go back to the journal, so no append waits for
//! ever.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chronik_io::WaitCause;
use chronik_io::task::spawn_owner;
use chronik_types::{CollectBTree, Instant};
use tokio::sync::OwnedMutexGuard;

use super::chooser::{Chooser, WAIT_WITH_CHECKPOINT_MAX, Waiting};
use super::housekeeper::checkpoint_logs;
use crate::journal::record::{LogId, Record};
use crate::log::{Entry, PartitionLog, Scope, Shared};

/// The parked appends of one log; never empty.
#[derive(Debug, Default)]
struct Parked {
    appends: Vec<Entry>,
    /// The number of the last operation for which a checkpoint was started.
    tried: u64,
}

/// The appends that wait for a sync of their segments instead of a journal write.
#[derive(Debug, Default)]
pub(super) struct Bypass {
    logs: BTreeMap<LogId, Parked>,
    /// A flag that the running checkpoint sets when it ends.
    checkpoint: Option<Arc<AtomicBool>>,
    /// When the checkpoint began. This time is kept until the appends that the checkpoint covers are durable.
    began: Option<Instant>,
    /// Set while the next checkpoint is delayed to collect more appends. The `Instant` is the deadline of that delay.
    waiting: Option<(Waiting, Instant)>,
}

impl Bypass {
    /// Adds new entries to `held`, which is the journal writer's queue. For a log that has parked appends, the handling
    /// depends on the entry:
    /// - A new append is parked behind the log's other appends.
    /// - A state record is added to `held`.
    /// - Any other operation first moves all parked appends back to `held`.
    pub(super) fn route(&mut self, entries: Vec<Entry>, held: &mut VecDeque<Entry>) {
        for entry in entries {
            match (self.logs.get_mut(&entry.log.id()), &entry.record) {
                (None, _) | (_, Record::State(_)) => held.push_back(entry),
                (Some(parked), Record::Append { .. }) => parked.appends.push(entry),
                (Some(_), _) => {
                    self.release_all(held);
                    held.push_back(entry);
                }
            }
        }
    }

    /// Parks the large appends in `held`, and starts a checkpoint for them unless one is under way.
    /// `is_known` says whether a log's creation is in the journal.
    pub(super) fn plan(
        &mut self,
        shared: &Arc<Shared>,
        held: &mut VecDeque<Entry>,
        chooser: &Chooser,
        is_known: impl Fn(&Arc<PartitionLog>) -> bool,
    ) {
        let thresholds = |entry: &Entry| chooser.thresholds(entry.backlog.is_some());
        let to_park = |entry: &Entry| thresholds(entry).map_or(u64::MAX, |bytes| bytes.to_park);
        let now = shared.env.clock.now();
        let is_running = self
            .checkpoint
            .as_ref()
            .is_some_and(|is_over| !is_over.load(Ordering::Acquire));
        if is_running && self.stalls_at().is_some_and(|at| now >= at) {
            self.logs.retain(|_, parked| {
                if parked.tried == 0 {
                    held.extend(parked.appends.drain(..));
                }
                parked.tried > 0
            });
            return;
        }
        self.park_large(held, to_park, is_known);
        if is_running {
            return;
        }
        self.checkpoint = None;
        if self.logs.is_empty() {
            self.waiting = None;
            return;
        }
        let alone = Arc::clone(&shared.housekeeper.checkpointing).try_lock_owned();
        if self.delay(now, chooser, alone.is_err()) {
            return;
        }
        self.logs.retain(|_, parked| {
            let first = &parked.appends[0];
            let stays = first.operation > parked.tried
                && thresholds(first)
                    .is_some_and(|bytes| bytes_of(&parked.appends) >= bytes.to_sync);
            if !stays {
                held.extend(parked.appends.drain(..));
            }
            stays
        });
        // Return the appends to the journal in two cases. First, another checkpoint is running and may take long.
        // Second, the journal has no next file, so its remaining space is needed for the checkpoint that will free a
        // file.
        match alone.ok().filter(|_| shared.journal.files.has_next()) {
            Some(alone) if !self.logs.is_empty() => self.start_checkpoint(shared, alone),
            Some(_) | None => self.release_all(held),
        }
    }

    /// Whether the next checkpoint should wait although it could begin now.
    fn delay(&mut self, now: Instant, chooser: &Chooser, is_blocked: bool) -> bool {
        let bytes = self.logs.values().map(|log| bytes_of(&log.appends)).sum();
        let before = self.waiting.map(|(waiting, _)| waiting);
        let waiting = Waiting {
            logs: self.logs.len() as u64,
            bytes,
            since: before.map_or(now, |previous| previous.since),
            last: before
                .filter(|previous| previous.bytes == bytes)
                .map_or(now, |previous| previous.last),
            is_blocked,
        };
        self.waiting = chooser.delay_sync(now, waiting).map(|due| (waiting, due));
        self.waiting.is_some()
    }

    fn park_large(
        &mut self,
        held: &mut VecDeque<Entry>,
        threshold: impl Fn(&Entry) -> u64,
        is_known: impl Fn(&Arc<PartitionLog>) -> bool,
    ) {
        let total = bytes_of(&*held);
        if held.iter().all(|entry| total < threshold(entry)) {
            return;
        }
        // The bytes per log. The entry is `None` for a log with an operation that only the journal can make durable.
        let mut bytes: BTreeMap<LogId, Option<u64>> = BTreeMap::new();
        for entry in &*held {
            let sum = bytes.entry(entry.log.id()).or_insert(Some(0));
            *sum = match &entry.record {
                Record::State(_) => *sum,
                Record::Append { .. } if is_known(&entry.log) => {
                    sum.map(|sum| sum + bytes_of([entry]))
                }
                _ => None,
            };
        }
        let is_large = |entry: &&Entry| bytes[&entry.log.id()] >= Some(threshold(entry));
        let large: BTreeSet<_> = held
            .iter()
            .filter(is_large)
            .map(|entry| entry.log.id())
            .collect_btree();
        for entry in std::mem::take(held) {
            let id = entry.log.id();
            if matches!(entry.record, Record::Append { .. }) && large.contains(&id) {
                self.logs.entry(id).or_default().appends.push(entry);
            } else {
                held.push_back(entry);
            }
        }
    }

    fn start_checkpoint(&mut self, shared: &Arc<Shared>, alone: OwnedMutexGuard<()>) {
        let mut logs = Vec::with_capacity(self.logs.len());
        for parked in self.logs.values_mut() {
            let last = &parked.appends[parked.appends.len() - 1];
            parked.tried = last.operation;
            logs.push(Arc::clone(&last.log));
        }
        let is_over = Arc::clone(self.checkpoint.insert(Arc::default()));
        self.began = Some(shared.env.clock.now());
        let own = Arc::clone(shared);
        spawn_owner(&shared.env.exit, "segment commit", async move {
            let waiting = own.env.waiting_for(WaitCause::Checkpoint);
            own.stats.set_bypass_began(Some(own.env.clock.now()));
            checkpoint_logs(&own, &logs, Scope::Commit).await;
            own.stats.set_bypass_began(None);
            drop((waiting, alone));
            is_over.store(true, Ordering::Release);
            own.journal.queue.wake_writer();
        });
    }

    /// Takes the appends that a checkpoint has made durable.
    pub(super) fn take_durable(&mut self) -> Vec<Entry> {
        let mut durable = Vec::new();
        self.logs.retain(|_, Parked { appends, .. }| {
            let count = appends.partition_point(|entry| entry.log.is_checkpointed(entry.operation));
            durable.extend(appends.drain(..count));
            !appends.is_empty()
        });
        durable
    }

    /// The deadline for the next [`Self::plan`].
    pub(super) fn due(&self) -> Option<Instant> {
        let has_others = || self.logs.values().any(|parked| parked.tried == 0);
        let waited = self.waiting.map(|(_, due)| due);
        waited.or_else(|| self.stalls_at().filter(|_| has_others()))
    }

    /// The deadline for appends that were parked after the running checkpoint began. If the checkpoint is still running
    /// at this time, those appends return to the journal.
    fn stalls_at(&self) -> Option<Instant> {
        self.checkpoint
            .as_ref()
            .and(self.began)
            .map(|began| began + WAIT_WITH_CHECKPOINT_MAX)
    }

    /// Takes the start time of the last checkpoint.
    pub(super) fn take_began(&mut self) -> Option<Instant> {
        self.began.take()
    }

    /// Hands all parked appends back to the journal.
    pub(super) fn release_all(&mut self, held: &mut VecDeque<Entry>) {
        let logs = std::mem::take(&mut self.logs);
        held.extend(logs.into_values().flat_map(|parked| parked.appends));
    }

    /// The queue index of the oldest parked append.
    pub(super) fn oldest(&self) -> Option<u64> {
        self.logs.values().map(|log| log.appends[0].index).min()
    }
}

/// An upper bound for the entries' size in the journal.
pub(super) fn bytes_of<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> u64 {
    let sizes = entries.into_iter();
    sizes
        .map(|entry| entry.record.encoded_bytes_max() as u64)
        .sum()
}

/// Sums the sizes of the entries for each log, and returns the total of the sums that reach `bytes_min`.
pub(super) fn large_bytes(entries: &[Entry], bytes_min: u64) -> u64 {
    let mut bytes: BTreeMap<LogId, u64> = BTreeMap::new();
    for entry in entries {
        *bytes.entry(entry.log.id()).or_default() += bytes_of([entry]);
    }
    bytes.into_values().filter(|sum| *sum >= bytes_min).sum()
}
