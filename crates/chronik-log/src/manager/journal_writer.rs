//! The journal writer, which does the group commit. It takes the entries that were queued during the previous sync,
//! writes them as frames, syncs once, advances the logs' durable ends, and calls the listener.
//!
//! ```text
//! wait ─ work ─► fits? ─ yes ─► commit (one durable write) ─► apply ─► listener ─► wait
//!   │                  └ no ──► next file (state of all partitions first), or wait for a file or a checkpoint
//!   └─ idle for a while after a commit ─► one empty frame that records the commit as durable ─► wait
//! ```
//!
//! Upholds invariant I1: no entry counts as durable before it is synced. Truncations, resets and deletions touch files
//! only after their journal record is durable. A failed write or sync ends the process.
//!
//! The end of the last free file is reserved for checkpoint records, because only a checkpoint can free another file.
//!
//! An append that fits into no journal file is not journaled. Such an append becomes durable once a checkpoint has
//! synced its segment, so even a very large batch needs no extra journal space. Large appends also skip the journal
//! deliberately (see the `bypass` module). The `chooser` module sets the size threshold for the bypass, and may let a
//! small commit wait for more appends. The `commits` module writes the commits, of which two may overlap.

mod commits;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chronik_io::{ExitCode, WaitCause};
use chronik_types::{Offset, TopicName};
use tokio::sync::mpsc;

use self::commits::InFlight;
use super::bypass::{Bypass, bytes_of};
use super::callbacks::Callbacks;
use super::chooser::{Chooser, ENOUGH_BYTES};
use crate::error::FileError;
use crate::journal::file::{FRAMES_AT, FileHeader};
use crate::journal::frame::{FRAME_ALIGN, frame_bytes};
use crate::journal::mark::{self, JournalMark, MarkFile};
use crate::journal::packing::{Fit, Frames, Position};
use crate::journal::queue::Next;
use crate::journal::record::{LogId, Record};
use crate::log::{Entry, PartitionLog, Shared};

/// How often a blocked writer retries. The timer is needed because disk space may become free without any notification.
const RETRY: Duration = Duration::from_secs(1);

/// A commit takes no more entries once it has this many bytes, so that its first entries do not wait for a long
/// backlog.
const COMMIT_BYTES: usize = 8 << 20;

/// The task that owns and writes the journal.
#[derive(Debug)]
pub(super) struct Writer {
    shared: Arc<Shared>,
    callbacks: Arc<Callbacks>,
    position: Position,
    /// The journal mark for the current file.
    mark: JournalMark,
    mark_file: Arc<MarkFile>,
    /// Frames with a lower sequence number are durable.
    durable_frames: u64,
    /// Whether the last commit still needs a later frame that records it as durable; see [`Self::cover`].
    needs_cover: bool,
    /// Every partition whose creation is in the journal.
    logs: BTreeMap<LogId, Arc<PartitionLog>>,
    /// Deleted partitions whose directory may still be there.
    deleting: BTreeMap<String, (LogId, TopicName)>,
    /// Entries taken from the queue and not yet written.
    held: VecDeque<Entry>,
    /// The commits that are being written, oldest first.
    in_flight: VecDeque<InFlight>,
    /// The lowest queue index of a commit that has left `held` and is not in `in_flight`.
    starting: Option<u64>,
    /// The highest queue index that has been completed, plus one. Entries with a lower index may still be in `held` or
    /// `in_flight`.
    taken: u64,
    bypass: Bypass,
    chooser: Chooser,
    /// Bytes of the state records of `logs`.
    catalog_bytes: usize,
    renamer: mpsc::UnboundedSender<Entry>,
}

/// Which file the writer switches to.
#[derive(Clone, Copy)]
enum Switch {
    /// A free file in which a record of this size fits.
    ForRecord(usize),
    /// The spare file or a newly created file. Used when the writer must switch files before a checkpoint can free any
    /// file.
    LastResort,
}

impl Writer {
    pub(super) fn new(
        shared: Arc<Shared>,
        callbacks: Arc<Callbacks>,
        (position, header): (Position, FileHeader),
        logs: BTreeMap<LogId, Arc<PartitionLog>>,
        deleting: BTreeMap<String, (LogId, TopicName)>,
        renamer: mpsc::UnboundedSender<Entry>,
    ) -> Self {
        let catalog_bytes = logs.values().map(|log| state_bytes(log)).sum();
        shared.journal.files.set_catalog_bytes(catalog_bytes);
        let mark = JournalMark {
            next_frame: position.frame_sequence,
            ..JournalMark::new(&position.file, header)
        };
        let mark_file = MarkFile::new(
            Arc::clone(&shared.env.disk),
            shared.layout.root.join(mark::FILE_NAME),
        );
        mark_file.set(mark.numbers());
        Self {
            mark,
            mark_file: Arc::new(mark_file),
            chooser: Chooser::new(shared.options.bypass_bytes),
            shared,
            callbacks,
            taken: 0,
            catalog_bytes,
            durable_frames: position.frame_sequence,
            position,
            needs_cover: true,
            logs,
            deleting,
            held: VecDeque::new(),
            in_flight: VecDeque::new(),
            starting: None,
            bypass: Bypass::default(),
            renamer,
        }
    }

    /// Runs until the queue is closed and empty. `deletions` receives what the writer sends to the renamer.
    pub(super) async fn run(mut self, deletions: mpsc::UnboundedReceiver<Entry>) {
        let mark_file = Arc::clone(&self.mark_file);
        let shared = Arc::clone(&self.shared);
        let served = tokio::select! {
            biased;
            served = self.serve() => served,
            Err(error) = super::renamer::run(&shared, deletions) => Err(error),
            never = mark_file.run() => never,
        };
        if let Err(error) = served {
            let reason = format!("the journal failed: {error}");
            self.shared.env.exit.fatal(ExitCode::Storage, &reason).await;
        }
    }

    async fn serve(&mut self) -> Result<(), FileError> {
        loop {
            self.wait_for_turn().await?;
            let idle = self.needs_cover.then_some(self.shared.options.idle_cover);
            let due = self
                .bypass
                .due()
                .map(|due| due.since(self.shared.env.clock.now()));
            match self.shared.journal.queue.next(due.or(idle)).await {
                Next::Idle if due.is_some() => self.group_commit(Vec::new()).await?,
                Next::Window(entries) => self.group_commit(entries).await?,
                Next::Switch(requested) => {
                    if self.position.at * 4 > self.shared.options.checkpoint_bytes {
                        self.rotate(Switch::ForRecord(0)).await?;
                    }
                    for done in requested {
                        // The caller may have stopped waiting.
                        let _ = done.send(());
                    }
                }
                Next::Idle => self.cover().await?,
                Next::Closed => {
                    self.bypass.release_all(&mut self.held);
                    self.write_held().await?;
                    self.finish_all().await?;
                    if self.needs_cover {
                        self.cover().await?;
                        self.finish_all().await?;
                    }
                    self.shared.journal.renames.flush().await;
                    self.mark_file.store().await;
                    return Ok(());
                }
            }
        }
    }

    async fn group_commit(&mut self, mut entries: Vec<Entry>) -> Result<(), FileError> {
        let clock = &self.shared.env.clock;
        let queue = &self.shared.journal.queue;
        let is_append = |entry: &Entry| matches!(entry.record, Record::Append { .. });
        if let Some((count, wait_limit)) = self.chooser.gather.wait(entries.len())
            && self.in_flight.is_empty()
            && !entries.is_empty()
            && entries.iter().all(is_append)
            && queue.pending_bytes() < ENOUGH_BYTES
        {
            let began = clock.now();
            queue.gather((count, ENOUGH_BYTES), wait_limit).await;
            let mut added = queue.take();
            self.chooser
                .gather
                .on_waited(clock.now().since(began), entries.len(), added.len());
            entries.append(&mut added);
        }
        let logs = &self.logs;
        self.bypass.route(entries, &mut self.held);
        self.bypass
            .plan(&self.shared, &mut self.held, &self.chooser, |log| {
                is_known(logs, log)
            });
        self.write_held().await
    }

    /// Starts writing all held entries, in several commits if they span files.
    async fn write_held(&mut self) -> Result<(), FileError> {
        let mut blocked = None;
        // Whether the housekeeper has been woken since the writer last made progress.
        let mut has_woken = false;
        while let Some(front) = self.held.front().map(|entry| entry.index) {
            if !self.advance().await? {
                if blocked.is_none() {
                    blocked = Some(self.shared.env.waiting_for(WaitCause::JournalSpace));
                    let waits = &self.shared.stats.journal_waits;
                    waits.fetch_add(1, Ordering::Relaxed);
                }
                has_woken = self.wait_for_housekeeper(has_woken).await;
                continue;
            }
            has_woken = false;
            let has_moved = self.held.front().is_none_or(|entry| entry.index != front);
            if has_moved && blocked.take().is_some() {
                self.shared.journal.files.set_writer_blocked(false);
            }
        }
        self.shared.journal.queue.set_backpressure(false);
        Ok(())
    }

    /// Takes one step towards making the held entries durable. Returns false if the writer is blocked for lack of
    /// journal space.
    async fn advance(&mut self) -> Result<bool, FileError> {
        if self.complete_checkpointed()? {
            return Ok(true);
        }
        let chosen = self.choose();
        if !chosen.is_empty() {
            self.commit(chosen).await?;
            return Ok(true);
        }
        self.finish_all().await?;
        let front = &self.held[0];
        let log = Arc::clone(&front.log);
        let bytes = front.record.encoded_bytes_max();
        let is_append = matches!(front.record, Record::Append { .. });
        if is_append && log.is_out_of_use() {
            self.discard_operations(&log);
            return Ok(true);
        }
        if self.rotate(Switch::ForRecord(bytes)).await? {
            return Ok(true);
        }
        let states = self.choose_states();
        if !states.is_empty() {
            self.commit(states).await?;
            return Ok(true);
        }
        let has_states = self.held.iter().any(|entry| self.is_known_state(entry));
        let checkpoint_helps = is_append || self.shared.journal.files.has_older_live();
        Ok((has_states || !checkpoint_helps) && self.rotate(Switch::LastResort).await?)
    }

    /// Waits for a free file, or for the records of a checkpoint, which arrive through the queue. Returns false on a
    /// timeout, after which the housekeeper must be woken again.
    async fn wait_for_housekeeper(&mut self, has_woken: bool) -> bool {
        let shared = &*self.shared;
        shared.journal.files.set_writer_blocked(true);
        shared.journal.queue.set_backpressure(true);
        if !has_woken {
            shared.housekeeper.wake();
        }
        shared.journal.queue.refuse_next_file();
        let has_changed = tokio::select! {
            biased;
            () = shared.journal.files.freed() => true,
            () = shared.journal.queue.wait_for_work() => true,
            () = tokio::time::sleep(RETRY) => false,
        };
        self.bypass
            .route(shared.journal.queue.take(), &mut self.held);
        has_changed
    }

    /// Completes the appends at the front of `held` if a checkpoint has already made them durable. These appends are
    /// not written to the journal.
    fn complete_checkpointed(&mut self) -> Result<bool, FileError> {
        let is_durable = |entry: &&Entry| {
            matches!(entry.record, Record::Append { .. })
                && entry.log.is_checkpointed(entry.operation)
        };
        let count = self.held.iter().take_while(is_durable).count();
        if count > 0 {
            let entries = self.held.drain(..count).collect();
            self.complete(entries)?;
        }
        Ok(count > 0)
    }

    /// Drops all unacknowledged operations of a deleted or offline log. None may be kept, because recovery treats a gap
    /// in the operation numbers as corruption.
    fn discard_operations(&mut self, log: &Arc<PartitionLog>) {
        self.bypass
            .route(self.shared.journal.queue.take(), &mut self.held);
        let mut bytes = 0;
        self.held.retain(|entry| {
            let is_discarded = entry.operation > 0 && Arc::ptr_eq(&entry.log, log);
            if is_discarded {
                bytes += entry.record.encoded_bytes_max() as u64;
                self.taken = self.taken.max(entry.index + 1);
            }
            !is_discarded
        });
        self.release(bytes);
    }

    /// The space that is left in the current file, excluding `reserve` bytes at its end.
    fn fit_below(&self, reserve: u64) -> Fit {
        let limit = self.position.file.bytes.saturating_sub(reserve);
        Fit::new(self.position.at, limit, self.frame_max())
    }

    /// Takes entries from the front of `held` for as long as they fit into the current file.
    fn choose(&mut self) -> Vec<Entry> {
        // If a next file is available, reserve only one block, for the empty frame that `cover` writes.
        let reserve = if self.shared.journal.files.has_next() {
            FRAME_ALIGN
        } else {
            reserve(self.position.file.bytes, self.catalog_bytes)
        };
        let mut fit = self.fit_below(reserve);
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let is_open = bytes < COMMIT_BYTES;
            bytes += entry.record.encoded_bytes_max();
            is_open && fit.add(&entry.record)
        };
        let count = self.held.iter().take_while(fits).count();
        self.held.drain(..count).collect()
    }

    /// Takes checkpoint records from anywhere in `held`, ahead of the other entries. A record is taken only if the
    /// creation of its partition is in the journal.
    fn choose_states(&mut self) -> Vec<Entry> {
        let mut fit = self.fit_below(FRAME_ALIGN);
        let mut chosen = Vec::new();
        let mut rest = VecDeque::new();
        for entry in std::mem::take(&mut self.held) {
            if self.is_known_state(&entry) && fit.add(&entry.record) {
                chosen.push(entry);
            } else {
                rest.push_back(entry);
            }
        }
        self.held = rest;
        chosen
    }

    /// Whether an entry is the checkpoint record of a partition whose creation is in the journal.
    fn is_known_state(&self, entry: &Entry) -> bool {
        matches!(entry.record, Record::State(_)) && is_known(&self.logs, &entry.log)
    }

    /// Applies durable entries, and subtracts them from the queue's pending bytes.
    fn complete(&mut self, entries: Vec<Entry>) -> Result<(), FileError> {
        let bytes = bytes_of(&entries);
        let catalog_before = self.catalog_bytes;
        self.apply(entries)?;
        self.release(bytes);
        let shared = &*self.shared;
        if self.catalog_bytes != catalog_before
            && shared.journal.files.set_catalog_bytes(self.catalog_bytes)
        {
            shared.housekeeper.wake();
        }
        Ok(())
    }

    fn release(&self, bytes: u64) {
        let held = self.held.iter().map(|entry| entry.index);
        let in_flight = self.in_flight.iter().flat_map(|commit| &commit.entries);
        let durable = held
            .chain(in_flight.map(|entry| entry.index))
            .chain(self.starting)
            .chain(self.bypass.oldest())
            .min();
        self.shared
            .journal
            .queue
            .written(durable.unwrap_or(self.taken), bytes);
    }

    /// After the sync: advances durable ends, makes the deferred file changes, and notifies the listener and the
    /// waiters.
    fn apply(&mut self, entries: Vec<Entry>) -> Result<(), FileError> {
        let mut advanced: BTreeMap<LogId, (Arc<PartitionLog>, Offset)> = BTreeMap::new();
        let mut waiters = Vec::new();
        let sequence = self.position.file_sequence;
        for entry in entries {
            let id = entry.log.id();
            match &entry.record {
                Record::Create { .. } => {
                    let replaced = self.logs.insert(id, Arc::clone(&entry.log));
                    assert!(
                        replaced.is_none(),
                        "{id:?} is created before its deletion is durable"
                    );
                    self.catalog_bytes += state_bytes(&entry.log);
                }
                Record::Delete { name } => {
                    assert!(
                        is_known(&self.logs, &entry.log),
                        "{id:?} is deleted before its creation is durable"
                    );
                    self.logs.remove(&id);
                    self.forget_deleted();
                    self.catalog_bytes -= state_bytes(&entry.log);
                    self.deleting
                        .insert(entry.log.dir_name().to_owned(), (id, name.clone()));
                }
                _ => {}
            }
            if let Some(end) = entry
                .log
                .journaled(entry.operation, &entry.record, sequence)?
            {
                advanced.insert(id, (Arc::clone(&entry.log), end));
            }
            self.taken = self.taken.max(entry.index + 1);
            if entry.log.has_files_to_rename(&entry.record) {
                self.shared.journal.renames.add_queued();
                // The renamer ends only together with the writer.
                let _ = self.renamer.send(entry);
            } else {
                waiters.extend(entry.done);
            }
        }
        if !advanced.is_empty() {
            let advanced: Vec<_> = advanced.into_values().collect();
            self.callbacks.notify_listener(&advanced);
        }
        for waiter in waiters {
            // The caller may have stopped waiting.
            let _ = waiter.send(());
        }
        Ok(())
    }

    /// Switches to the next journal file, and starts that file with the state of every partition. Returns false if no
    /// file is available.
    async fn rotate(&mut self, switch: Switch) -> Result<bool, FileError> {
        /// The largest record that is not an append.
        const SMALL_RECORD_BYTES: usize = 512;
        self.finish_all().await?;
        self.forget_deleted();
        // Repeat the delete records in the new file, but skip any partition that was created again. Operations of the
        // recreated partition may be in older files, and a later delete record would cancel those operations.
        let mut catalog = Vec::new();
        let deleting = self.deleting.values();
        for (id, name) in deleting.filter(|(id, _)| !self.logs.contains_key(id)) {
            catalog.push((*id, Record::Delete { name: name.clone() }));
        }
        let deleting_bytes: usize = catalog.iter().map(|(_, r)| r.encoded_bytes_max()).sum();
        let state_bytes = self.catalog_bytes;
        let catalog_bytes = deleting_bytes + state_bytes;
        let fits = |file_bytes: u64, record_bytes: usize| {
            let needed = FRAMES_AT + frame_bytes(catalog_bytes) * 2 + frame_bytes(record_bytes);
            needed + reserve(file_bytes, state_bytes) <= file_bytes
        };
        let files = &self.shared.journal.files;
        let file = match switch {
            Switch::ForRecord(bytes) => files.take_next(|file| fits(file, bytes)),
            Switch::LastResort => {
                let fits = |file| fits(file, SMALL_RECORD_BYTES);
                files.take_any(catalog_bytes, fits).await?
            }
        };
        let Some(file) = file else {
            return Ok(false);
        };
        for (id, log) in &self.logs {
            catalog.push((*id, log.state_record()));
        }
        assert_eq!(
            catalog
                .iter()
                .map(|(_, r)| r.encoded_bytes_max())
                .sum::<usize>(),
            catalog_bytes,
            "the journal file was chosen for a catalog of another size"
        );
        let sequence = self.position.file_sequence + 1;
        self.position = Position {
            file: file.clone(),
            file_sequence: sequence,
            at: FRAMES_AT,
            frame_sequence: self.position.frame_sequence,
        };
        let header = FileHeader {
            sequence,
            first_live: self.shared.journal.files.push_live(sequence, file),
            first_frame: self.position.frame_sequence,
        };
        let mut frames = Frames::new(&self.position, self.durable_frames, self.frame_max());
        for (id, record) in &catalog {
            frames.add(*id, 0, record);
        }
        frames.prepend(header.encode());
        self.mark = JournalMark::new(&self.position.file, header);
        self.write(frames, FRAMES_AT).await?;
        self.mark_file.hurry();
        self.shared.housekeeper.wake();
        Ok(true)
    }

    fn forget_deleted(&mut self) {
        for dir_name in self.shared.remover.take_gone() {
            self.deleting.remove(&dir_name);
        }
    }

    fn frame_max(&self) -> usize {
        self.shared.options.journal_frame_bytes_max
    }
}

/// Bytes at the end of the last file that only checkpoint records may use.
fn reserve(file_bytes: u64, catalog_bytes: usize) -> u64 {
    (file_bytes / 10)
        .max(8 * FRAME_ALIGN)
        .max(frame_bytes(catalog_bytes))
        .next_multiple_of(FRAME_ALIGN)
}

/// Whether the journal has recorded the creation of this exact log instance. Another instance may have the same id.
fn is_known(logs: &BTreeMap<LogId, Arc<PartitionLog>>, log: &Arc<PartitionLog>) -> bool {
    logs.get(&log.id())
        .is_some_and(|known| Arc::ptr_eq(known, log))
}

fn state_bytes(log: &PartitionLog) -> usize {
    log.state_record().encoded_bytes_max()
}

/// Breaks a reference cycle: the queue's entries refer to logs, and the logs refer to the queue. Writes nothing.
impl Drop for Writer {
    fn drop(&mut self) {
        self.shared.journal.queue.abandon();
    }
}
