//! The one task that writes the log.
//!
//! The task takes all queued commands, writes them as one batch, syncs once, and only then notifies the waiting
//! callers. A failed write or sync ends the process, because the state on disk is unknown afterwards. Segments are
//! preallocated, and are normally rolled when three quarters full. The last quarter is a reserve for when the disk is
//! too full for a new segment, so that elections and deletions still work on a full disk.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use chronik_io::fs::{OpenMode, SyncMark};
use chronik_io::{Env, ExitCode};
use chronik_types::codec::Writer;
use chronik_variants::BrokenVariant;
use openraft::storage::IOFlushed;
use openraft::type_config::alias::InstantOf;
use tokio::sync::{mpsc, oneshot, watch};

use super::frame::{BATCH_HEADER_LEN, HEADER_LEN, Item, batch_header, file_header};
use super::recovery::{MARK_FILE, Recovered, Segment, Tail, segment_path};
use crate::error::is_transient;
use crate::types::{LogId, TypeConfig, Vote};

/// A request to the writer.
pub(crate) enum Command {
    Vote(Vote, oneshot::Sender<()>),
    Append {
        items: Bytes,
        last: LogId,
        flushed: IOFlushed<TypeConfig>,
    },
    /// The committed index. It is written with the next batch, because it is not worth a sync of its own.
    Committed(Option<LogId>),
    /// A truncation, which is written with the next append or purge.
    Truncate(Option<LogId>),
    Purge(LogId),
    /// Notifies the sender when all earlier commands are durable.
    Flush(oneshot::Sender<()>),
}

/// The writer's progress, which other tasks can read.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// When the last vote became durable.
    pub(crate) vote_stored_at: chronik_io::sync::Mutex<Option<InstantOf<TypeConfig>>>,
    /// One more than the highest durable index; 0 if no entry is durable.
    pub(crate) persisted: AtomicU64,
    /// The bytes of entries appended since the start.
    pub(crate) bytes: watch::Sender<u64>,
}

pub(crate) struct LogWriter {
    env: Env,
    dir: PathBuf,
    segment_bytes: u64,
    progress: Arc<Progress>,
    closed: VecDeque<Segment>,
    tail: Option<Tail>,
    next_batch: u64,
    next_sequence: u64,
    state: State,
    committed_is_new: bool,
    /// Encoded truncations that are not written yet. They are written with the next append or purge. Before installing
    /// a snapshot, Raft may truncate entries that this node has acknowledged but does not know to be committed. Those
    /// entries must stay on disk until the snapshot is durable, and the purge comes only after that.
    truncations: Writer,
    mark: Arc<SyncMark<1>>,
}

/// The state that each new segment starts with, so that older segments can be removed.
#[derive(Clone, Copy)]
struct State {
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
}

/// A batch that is being collected from commands.
#[derive(Default)]
struct PendingBatch {
    body: Writer,
    max_index: Option<u64>,
    purge: bool,
    has_vote: bool,
    is_flush: bool,
    flushed: Vec<(IOFlushed<TypeConfig>, LogId)>,
    waiting: Vec<oneshot::Sender<()>>,
}

impl LogWriter {
    pub(crate) fn new(
        env: Env,
        dir: PathBuf,
        segment_bytes: u64,
        progress: Arc<Progress>,
        recovered: Recovered,
    ) -> Self {
        Self {
            mark: Arc::new(SyncMark::new(Arc::clone(&env.disk), dir.join(MARK_FILE))),
            env,
            dir,
            segment_bytes,
            progress,
            closed: recovered.closed.into(),
            tail: recovered.tail,
            next_batch: recovered.next_batch,
            next_sequence: recovered.next_sequence,
            state: State {
                vote: recovered.memory.vote,
                committed: recovered.memory.committed,
                purged: recovered.memory.purged,
            },
            committed_is_new: false,
            truncations: Writer::default(),
        }
    }

    /// Runs until every sender is gone and everything is written.
    pub(crate) async fn run(self, commands: mpsc::UnboundedReceiver<Command>) {
        let mark = Arc::clone(&self.mark);
        tokio::select! {
            biased;
            () = self.serve(commands) => {}
            _ = mark.run() => {}
        }
    }

    async fn serve(mut self, mut commands: mpsc::UnboundedReceiver<Command>) {
        while let Some(command) = commands.recv().await {
            let mut gathered = PendingBatch::default();
            let durable = self.state;
            self.gather(command, &mut gathered);
            while let Ok(command) = commands.try_recv() {
                self.gather(command, &mut gathered);
            }
            if gathered.body.bytes.is_empty() && gathered.waiting.is_empty() {
                continue;
            }
            if let Err(error) = self.write(&mut gathered, durable).await {
                let reason = format!("cannot write the metadata log: {error}");
                self.env.exit.fatal(ExitCode::Storage, &reason).await;
            }
            let is_synced = !BrokenVariant::MetadataWithoutSync.is_active();
            if is_synced && (gathered.has_vote || gathered.max_index.is_some()) {
                self.mark.set([self.next_batch]);
            }
            if gathered.is_flush {
                self.mark.store().await;
            }
            self.finish(gathered);
        }
    }

    fn gather(&mut self, command: Command, gathered: &mut PendingBatch) {
        let body = &mut gathered.body;
        match command {
            Command::Vote(vote, done) => {
                Item::Vote(vote).write(body);
                self.state.vote = Some(vote);
                gathered.has_vote = true;
                gathered.waiting.push(done);
            }
            Command::Append {
                items,
                last,
                flushed,
            } => {
                // No entry may be appended in the purged range. Recovery skips that range, so the entry would be
                // acknowledged and then lost.
                assert!(
                    self.state
                        .purged
                        .is_none_or(|purged| purged.index < last.index),
                    "entry {last} is appended to the purged part of the metadata log"
                );
                self.progress
                    .bytes
                    .send_modify(|bytes| *bytes += items.len() as u64);
                body.bytes.append(&mut self.truncations.bytes);
                body.bytes.extend_from_slice(&items);
                gathered.max_index = gathered.max_index.max(Some(last.index));
                gathered.flushed.push((flushed, last));
            }
            Command::Committed(id) => {
                self.state.committed = id;
                self.committed_is_new = true;
            }
            Command::Truncate(last) => Item::Truncate(last).write(&mut self.truncations),
            Command::Purge(upto) => {
                body.bytes.append(&mut self.truncations.bytes);
                Item::Purge(upto).write(body);
                self.state.purged = self.state.purged.max(Some(upto));
                gathered.purge = true;
            }
            Command::Flush(done) => {
                gathered.is_flush = true;
                gathered.waiting.push(done);
            }
        }
    }

    /// Writes and syncs the batch. `durable` is the state before this batch.
    async fn write(&mut self, gathered: &mut PendingBatch, durable: State) -> std::io::Result<()> {
        if self.committed_is_new {
            self.committed_is_new = false;
            Item::Committed(self.state.committed).write(&mut gathered.body);
        }
        if gathered.body.bytes.is_empty() {
            return Ok(());
        }
        let body = Bytes::from(std::mem::take(&mut gathered.body.bytes));
        let len = (BATCH_HEADER_LEN + body.len()) as u64;
        let mut bufs = Vec::with_capacity(5);
        let roll_at = self.segment_bytes - self.segment_bytes / 4;
        let mut has_rolled = false;
        if self
            .tail
            .as_ref()
            .is_none_or(|tail| tail.end + len > roll_at)
        {
            has_rolled = self.roll(len, durable, &mut bufs).await?;
        }
        let header = batch_header(self.next_batch, &body);
        bufs.extend([header, body]);
        let tail = self.tail.as_mut().expect("a segment is open after a roll");
        if self.env.disk.is_unlinked(&tail.segment.path, &*tail.file) {
            return Err(std::io::Error::other(format!(
                "{} was removed or replaced",
                tail.segment.path.display()
            )));
        }
        let end = tail.end;
        assert_eq!(
            has_rolled,
            end == 0,
            "a segment of the metadata log has its header first, and only there"
        );
        tail.end += bufs.iter().map(|buf| buf.len() as u64).sum::<u64>();
        tail.segment.max_index = tail.segment.max_index.max(gathered.max_index);
        let file = tail.file.clone();
        self.next_batch += 1;
        if BrokenVariant::MetadataWithoutSync.is_active() && !has_rolled {
            return file.write_at(&bufs, end);
        }
        file.commit(bufs, end).await?;
        if has_rolled {
            // The new file's name must be durable before anything in the file is acknowledged.
            self.env.disk.sync_dir(&self.dir).await?;
        }
        Ok(())
    }

    /// Creates a new segment, and adds its header and a copy of the `durable` state to `bufs`. These bytes are written
    /// together with the next batch, but may survive a power cut without it, so they must not include any of that
    /// batch's changes. Returns false if there is no disk space or file descriptor for a new segment; the batch then
    /// goes into the current segment.
    async fn roll(
        &mut self,
        len: u64,
        durable: State,
        bufs: &mut Vec<Bytes>,
    ) -> std::io::Result<bool> {
        let sequence = self.next_sequence;
        let path = segment_path(&self.dir, sequence);
        let can_continue = |error: &std::io::Error| self.tail.is_some() && is_transient(error);
        let file = match self.env.disk.open(&path, OpenMode::CreateNew) {
            Err(error) if can_continue(&error) => return Ok(false),
            file => file?,
        };
        let mut state = Writer::default();
        if let Some(purged) = durable.purged {
            Item::Purge(purged).write(&mut state);
        }
        if let Some(vote) = durable.vote {
            Item::Vote(vote).write(&mut state);
        }
        if durable.committed.is_some() {
            Item::Committed(durable.committed).write(&mut state);
        }
        let state = Bytes::from(state.bytes);
        let first = (HEADER_LEN + BATCH_HEADER_LEN + state.len()) as u64;
        let capacity = (first + len + self.segment_bytes / 4).max(self.segment_bytes);
        match file.allocate(capacity) {
            Err(error) if can_continue(&error) => {
                // Remove the new file durably before writing to the current segment continues. Recovery accepts a torn
                // batch only in the last segment, so the current segment must remain the last.
                drop(file);
                self.env.disk.remove_file(&path)?;
                self.env.disk.sync_dir(&self.dir).await?;
                return Ok(false);
            }
            Err(error) if error.kind() != std::io::ErrorKind::Unsupported => return Err(error),
            _ => {}
        }
        bufs.push(file_header(sequence));
        bufs.push(batch_header(self.next_batch, &state));
        bufs.push(state);
        self.next_batch += 1;
        self.next_sequence += 1;
        let new = Tail {
            file,
            segment: Segment {
                sequence,
                path,
                max_index: None,
            },
            end: 0,
        };
        if let Some(old) = self.tail.replace(new) {
            assert!(
                old.segment.sequence < sequence,
                "the segments of the metadata log are numbered in order"
            );
            self.closed.push_back(old.segment);
        }
        Ok(true)
    }

    fn finish(&mut self, gathered: PendingBatch) {
        assert!(
            gathered.body.bytes.is_empty() && !self.committed_is_new,
            "a batch of the metadata log is acknowledged before it is written"
        );
        for (flushed, last) in gathered.flushed {
            self.progress
                .persisted
                .store(last.index + 1, Ordering::Release);
            tracing::trace!(target: "chronik::metadata", index = last.index, step = "persist");
            flushed.io_completed(Ok(()));
        }
        for done in gathered.waiting {
            // The caller may have stopped waiting.
            let _ = done.send(());
        }
        if gathered.purge {
            self.drop_purged();
        }
    }

    /// Removes the oldest segments, as long as all of their entries are purged.
    fn drop_purged(&mut self) {
        while self.closed.front().is_some_and(|segment| {
            segment
                .max_index
                .is_none_or(|max| self.state.purged.is_some_and(|purged| max <= purged.index))
        }) {
            let Some(segment) = self.closed.pop_front() else {
                return;
            };
            if let Err(error) = self.env.disk.remove_file(&segment.path) {
                // A warning is enough, because the leftover segment only wastes disk space, and its removal is retried
                // later.
                tracing::warn!(
                    event = "metadata_segment_kept",
                    segment = segment.sequence,
                    %error,
                    "cannot remove a segment of the metadata log"
                );
                self.closed.push_front(segment);
                return;
            }
        }
    }
}
