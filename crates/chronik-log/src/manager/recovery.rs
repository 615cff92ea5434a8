//! Recovers the logs of a stopped data directory, and starts a fresh journal file. Upholds invariants I1 and I13.
//!
//! Recovery writes all surviving operations again. It replays them from the journal into the segments, through the page
//! cache, and also copies them into a new journal file. The header of the new file is written only after the file is
//! synced. Writing the header is the commit point at which the new file supersedes the old files. After a crash before
//! that point, the next recovery starts over from the old files.
//!
//! If the disk has no space for a new file, recovery does not copy the operations. Instead it syncs the logs as a
//! checkpoint does, and writes only their state records to an unused journal file. Recovery also skips the copy if it
//! has more than two checkpoint intervals of data to replay. Copying that much data would double the startup time.

mod damage;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use chronik_io::fs::{File, OpenMode, ignores_case, remove_obsolete};
use chronik_io::sync::Mutex;
use chronik_io::task::map_in_parallel;
use chronik_types::{Offset, TopicName};

use super::{Progress, RecoveryReport, SalvagedLogs, housekeeper};
use crate::error::{FileError, OpenError, unless_out_of_space};
use crate::journal::file::{FRAMES_AT, FileHeader, JournalFile};
use crate::journal::files::spare_bytes;
use crate::journal::frame::{FRAME_ALIGN, frame_bytes};
use crate::journal::mark::JournalMark;
use crate::journal::packing::{Frames, Position};
use crate::journal::record::{LogId, Record, State};
use crate::journal::scan::end::synced_sequence;
use crate::journal::scan::{JournaledPartition, Scanned};
use crate::log::{
    Failed, Loss, PartitionKey, PartitionLog, RecoveryPlan, Shared, dir_name_of, find_old_logs,
    finish_swaps, is_partition_dir,
};
use crate::manager::checkpoint_files::{CLEAN_SHUTDOWN, closed_with_broker_epoch};
use crate::shared::remover::Deletion;

/// The recovered state with which the manager starts.
pub(super) struct Recovered {
    pub(super) logs: Vec<Arc<PartitionLog>>,
    pub(super) position: Position,
    pub(super) header: FileHeader,
    pub(super) deleting: BTreeMap<String, (LogId, TopicName)>,
    pub(super) report: RecoveryReport,
}

/// Recovers everything and makes it durable.
pub(super) async fn recover(
    shared: &Arc<Shared>,
    progress: Arc<Progress>,
) -> Result<Recovered, OpenError> {
    let journal = shared.layout.journal();
    let disk = Arc::clone(&shared.env.disk);
    disk.create_dir_all(&journal)
        .map_err(|e| FileError::new("create", &journal, e))?;
    progress.begin("checking for interrupted compactions");
    let own = Arc::clone(shared);
    chronik_io::task::blocking(move || list_directories(&own)).await;
    finish_swaps(shared).await?;
    let replayed = {
        let shared = Arc::clone(shared);
        let progress = Arc::clone(&progress);
        chronik_io::task::blocking(move || replay(&shared, &progress)).await?
    };
    let Replayed {
        logs,
        deleting,
        report,
        fresh,
        header,
        old,
    } = replayed;
    if !report.salvaged.is_empty() {
        let salvaged = report
            .salvaged
            .iter()
            .map(|(key, log_start)| (key.topic_id, key.partition, *log_start));
        SalvagedLogs::of(&shared.layout.root)
            .add(&*disk, salvaged)
            .await?;
    }
    if !fresh.keeps_operations {
        progress.begin("syncing the logs");
        checkpoint(shared, &logs).await?;
    }
    progress.begin("syncing the new journal file");
    let finish = move || {
        let position = fresh.finish(&logs, &deleting)?;
        Ok::<_, FileError>(Recovered {
            logs,
            position,
            header,
            deleting,
            report,
        })
    };
    let mut recovered = chronik_io::task::blocking(finish).await?;
    let sync = |path: &std::path::Path, e| FileError::new("sync", path, e);
    let path = recovered.position.file.path.clone();
    let file = Arc::clone(&recovered.position.file.file);
    // Independent syncs are started together, so that their waits for a busy disk overlap.
    let contents = file.sync();
    let name = disk.sync_dir(&journal);
    contents.await.map_err(|e| sync(&path, e))?;
    name.await.map_err(|e| sync(&journal, e))?;
    file.commit(vec![header.encode()], 0)
        .await
        .map_err(|e| sync(&path, e))?;
    // From here on the new file is the journal.
    let Retired { free, rewritten } = retire(shared, old)?;
    remove_clean_mark(shared)?;
    let retired = disk.sync_dir(&journal);
    let unmarked = disk.sync_dir(&shared.layout.root);
    if !rewritten.is_empty() {
        disk.sync_files(rewritten)
            .await
            .map_err(|e| sync(&journal, e))?;
    }
    retired.await.map_err(|e| sync(&journal, e))?;
    unmarked.await.map_err(|e| sync(&shared.layout.root, e))?;
    shared
        .journal
        .files
        .start((header.sequence, recovered.position.file.clone()), free);
    for log in &recovered.logs {
        log.recovered_into(header.sequence);
    }
    recovered.report.logs = recovered.logs.len() - recovered.report.offline.len();
    for (key, loss) in &recovered.report.offline {
        let remedy = match loss {
            Loss::SharedDirectory(_) => "delete this topic",
            _ => {
                "it will be replicated again if another node has a complete replica; otherwise stop the node and run \
                 `chronik log salvage`"
            }
        };
        tracing::error!(
            event = "log_offline",
            partition = %key.topic_partition(),
            "the log is corrupt and offline: {loss}; {remedy}"
        );
    }
    Ok(recovered)
}

/// Loads the directories of all partitions into the kernel's cache, several at a time. Errors are ignored here, because
/// later steps list each directory again and report any error.
fn list_directories(shared: &Shared) {
    let threads = shared.options.recovery_threads;
    if threads > 1
        && let Ok(names) = strays(shared, &[])
    {
        let list = |name: &String| shared.env.disk.list(&shared.layout.partition(name));
        let _ = map_in_parallel(&names, threads, |name| list(name).map(drop));
    }
}

/// Syncs the replayed operations in the logs' own files, so that the new journal needs only the logs' state records.
async fn checkpoint(shared: &Shared, logs: &[Arc<PartitionLog>]) -> Result<(), FileError> {
    for logs in housekeeper::in_parts(shared, logs) {
        let mut works = Vec::new();
        for log in logs {
            works.extend(log.begin_recovery_checkpoint()?);
        }
        crate::log::sync(shared, &mut works).await;
        for work in &works {
            work.log.finish_recovery_checkpoint(work);
            if work.is_partial {
                shared.housekeeper.put_off();
            }
        }
    }
    Ok(())
}

struct Replayed {
    logs: Vec<Arc<PartitionLog>>,
    deleting: BTreeMap<String, (LogId, TopicName)>,
    report: RecoveryReport,
    fresh: FreshFile,
    header: FileHeader,
    old: OldFiles,
}

/// The journal's files before this start.
struct OldFiles {
    live: Vec<JournalFile>,
    dead: Vec<JournalFile>,
    /// The files that a salvage could not use.
    lost: Vec<JournalFile>,
    damaged: bool,
}

/// The blocking part of recovery: reads the old journal, rewrites segments, and fills the new file.
fn replay(shared: &Arc<Shared>, progress: &Progress) -> Result<Replayed, OpenError> {
    let Journal {
        mut scanned,
        lost_files,
        is_untrusted,
        slot,
        sequence,
    } = read_journal(shared, progress)?;
    let disk = &*shared.env.disk;
    let ignores_case = ignores_case(disk, &shared.layout.root, "journal");
    let mut conflicts = BTreeMap::new();
    if ignores_case {
        conflicts = damage::case_conflicts(shared, &scanned);
    }
    progress
        .journal_bytes
        .store(scanned.bytes, Ordering::Relaxed);
    let old_logs = find_old_logs(shared, &mut scanned.partitions)?;
    let total = scanned.partitions.len() as u64;
    progress.logs_total.store(total, Ordering::Relaxed);

    let found = plan_logs(&scanned, conflicts, is_untrusted);
    progress.begin("preallocating a journal file");
    let fresh = Mutex::new(prepare_fresh_file(
        shared,
        &mut scanned,
        &found,
        slot,
        sequence,
    )?);

    progress.begin("recovering the logs");
    let RecoveredLogs {
        logs: recovered_logs,
        offline,
        salvaged,
        appends_redone,
    } = recover_logs(shared, progress, &scanned, &found, &fresh)?;
    for log in recovered_logs
        .iter()
        .filter(|log| old_logs.contains(&log.id()))
    {
        log.note_old_log();
    }
    progress.begin("checking for deleted and stray directories");
    let deleting = delete_directories(shared, &scanned, &recovered_logs, ignores_case)?;
    let strays = strays(shared, &recovered_logs)?;
    let clean = appends_redone == 0 && scanned.hole.is_none() && has_clean_mark(shared)?;
    let closed_with_broker_epoch = if clean {
        closed_with_broker_epoch(shared)?
    } else {
        None
    };
    // Only new damage counts, because the journal files with earlier damage were quarantined when it was found.
    let is_new = |loss: &Loss| !matches!(loss, Loss::Before | Loss::SharedDirectory(_));
    let damaged =
        is_untrusted || scanned.hole.is_some() || offline.iter().any(|(_, loss)| is_new(loss));
    let report = RecoveryReport {
        logs: 0,
        offline,
        clean,
        closed_with_broker_epoch,
        journal_frames: scanned.frames,
        journal_bytes: scanned.bytes,
        appends_redone,
        hole: scanned.hole.clone(),
        strays,
        salvaged,
        ignores_case,
    };
    let old = OldFiles {
        lost: lost_files,
        live: scanned.live.into_iter().map(|live| live.1).collect(),
        dead: scanned.dead,
        damaged,
    };
    let first_frame = scanned.next_frame;
    let header = FileHeader {
        sequence,
        first_live: sequence,
        first_frame,
    };
    Ok(Replayed {
        logs: recovered_logs,
        deleting,
        report,
        fresh: fresh.into_inner(),
        header,
        old,
    })
}

/// The state of the journal at startup.
struct Journal {
    scanned: Scanned,
    /// The unreadable files that a salvage abandons.
    lost_files: Vec<JournalFile>,
    /// Whether damage may hide records of any log.
    is_untrusted: bool,
    /// The slot and the sequence number for the next file.
    slot: u32,
    sequence: u64,
}

fn read_journal(shared: &Shared, progress: &Progress) -> Result<Journal, OpenError> {
    let disk = &*shared.env.disk;
    let dir = shared.layout.journal();
    progress.begin("reading the journal");
    let mut files = JournalFile::open_all(disk, &dir, OpenMode::ReadWrite)?;
    let slot = files
        .iter()
        .map(|file| file.slot)
        .max()
        .map_or(1, |slot| slot + 1);
    let mark = JournalMark::read(disk, &shared.layout.root);
    let salvages = shared.options.salvages;
    let is_unreadable =
        |file: &mut JournalFile| salvages && matches!(file.header(), Err(OpenError::File(_)));
    let mut lost_files: Vec<_> = files.extract_if(.., is_unreadable).collect();
    let mut scanned = Scanned::read(files, mark, &progress.journal_bytes)?;
    let is_untrusted = damage::check_journal(shared, &mut scanned)?;
    log_damage(&scanned);
    let newest = scanned.last_sequence();
    let is_lost =
        |file: &mut JournalFile| is_untrusted && !matches!(synced_sequence(file, newest), Ok(None));
    lost_files.extend(scanned.dead.extract_if(.., is_lost));
    let sequence = newest.max(mark.map_or(0, |mark| mark.header.sequence)) + 1;
    Ok(Journal {
        scanned,
        lost_files,
        is_untrusted,
        slot,
        sequence,
    })
}

/// A log's id, the operations to redo, and the damage, if any, that keeps the log offline.
type PlannedLog = (LogId, RecoveryPlan, Option<Loss>);

fn plan_logs(
    scanned: &Scanned,
    mut conflicts: BTreeMap<LogId, Loss>,
    is_untrusted: bool,
) -> Vec<PlannedLog> {
    let mut found: Vec<_> = scanned
        .partitions
        .iter()
        .map(|(id, traced)| {
            let loss = conflicts
                .remove(id)
                .or_else(|| loss_of(traced, scanned.hole.is_some()));
            (
                *id,
                RecoveryPlan::new(traced),
                loss.or_else(|| is_untrusted.then_some(Loss::Unproven)),
            )
        })
        .collect();
    // The longest logs are recovered first, because one of them may take longer than all others together.
    found.sort_by_key(|(_, found, _)| Reverse(found.state.recovery_point.offset));
    found
}

/// Preallocates the journal file that recovery writes, or reuses one on a full disk.
fn prepare_fresh_file(
    shared: &Shared,
    scanned: &mut Scanned,
    found: &[PlannedLog],
    slot: u32,
    sequence: u64,
) -> Result<FreshFile, OpenError> {
    let disk = &*shared.env.disk;
    let dir = shared.layout.journal();
    let redone_bytes: u64 = found.iter().map(|(_, found, _)| found.size().0).sum();
    let is_copied = !shared.options.salvages && redone_bytes / 2 <= shared.options.checkpoint_bytes;
    let bytes = new_file_bytes(shared, found, scanned.deleted.len(), is_copied);
    // The disk needs space for the new journal file, and also for writing the replayed records to the segments. A power
    // cut may have removed those records from the segments.
    let left = shared.options.cleaner_free_bytes_min;
    let needed = bytes + bytes.max(redone_bytes);
    let has_space = |dir| shared.journal.files.has_space_for(dir, needed, left);
    let file = if has_space(&dir) && has_space(&shared.layout.root) {
        unless_out_of_space(JournalFile::prepare(disk, &dir, slot, bytes))?
    } else {
        None
    };
    let keeps_operations = is_copied && file.is_some();
    let file = match file {
        Some(file) => file,
        None => reuse_file(shared, scanned, found, slot)?,
    };
    let position = Position {
        file,
        file_sequence: sequence,
        at: FRAMES_AT,
        frame_sequence: scanned.next_frame,
    };
    Ok(FreshFile::new(shared, position, keeps_operations))
}

struct RecoveredLogs {
    /// All logs, including the offline ones.
    logs: Vec<Arc<PartitionLog>>,
    offline: Vec<(PartitionKey, Loss)>,
    salvaged: BTreeMap<PartitionKey, Offset>,
    appends_redone: u64,
}

/// Recovers the logs in parallel. A damaged log stays offline, unless a salvage was requested.
fn recover_logs(
    shared: &Arc<Shared>,
    progress: &Progress,
    scanned: &Scanned,
    found: &[PlannedLog],
    fresh: &Mutex<FreshFile>,
) -> Result<RecoveredLogs, FileError> {
    let threads = shared.options.recovery_threads;
    let salvaged = Mutex::new(BTreeMap::new());
    let is_journal_intact =
        scanned.lost_end.is_none() && scanned.hole.is_none() && !scanned.live.is_empty();
    let outcomes = map_in_parallel(found, threads, |(id, found, loss)| {
        let key = PartitionKey {
            topic: found.state.name.clone(),
            topic_id: id.topic_id,
            partition: id.partition,
        };
        let name = key.topic_partition().to_string();
        let outcome = progress.while_recovering(name, || match loss {
            Some(loss) => Err(Failed::Lost(loss.clone())),
            None => recover_log(shared, &key, found, scanned, fresh, *id),
        });
        let outcome = match outcome {
            Err(Failed::Lost(loss))
                if shared.options.salvages && !matches!(loss, Loss::SharedDirectory(_)) =>
            {
                salvaged.lock().insert(key.clone(), found.log_start);
                let found = found.salvaged(&files_of(shared, &key)?, is_journal_intact);
                recover_log(shared, &key, &found, scanned, fresh, *id)
            }
            outcome => outcome,
        };
        match outcome {
            Ok(log) => Ok(Ok(Arc::new(log))),
            Err(Failed::Lost(loss)) => Ok(Err((key, loss))),
            Err(Failed::File(error)) => Err(error),
        }
    })?;
    let mut recovered_logs = Vec::new();
    let mut offline = Vec::new();
    let mut appends_redone = 0;
    for (outcome, (_, found, _)) in outcomes.into_iter().zip(found) {
        let log = match outcome {
            Ok(log) => {
                appends_redone += found.appends.len() as u64;
                log
            }
            Err((key, loss)) => {
                let state = State {
                    offline: true,
                    ..found.state.clone()
                };
                offline.push((key.clone(), loss));
                Arc::new(PartitionLog::offline(Arc::clone(shared), key, &state))
            }
        };
        recovered_logs.push(log);
    }
    offline.sort_by_key(|(key, _)| key.topic_partition());
    Ok(RecoveredLogs {
        logs: recovered_logs,
        offline,
        salvaged: salvaged.into_inner(),
        appends_redone,
    })
}

/// Returns a journal file that is large enough for the logs' state records. Used when the disk has no space for a
/// full-size new file. Unused journal files are truncated to the size of a spare file, which also frees some space for
/// the logs.
fn reuse_file(
    shared: &Shared,
    scanned: &mut Scanned,
    found: &[PlannedLog],
    slot: u32,
) -> Result<JournalFile, FileError> {
    let states = found
        .iter()
        .map(|(_, found, _)| Record::State(found.state.clone()));
    let deletions = scanned
        .deleted
        .values()
        .map(|name| Record::Delete { name: name.clone() });
    let catalog_bytes = states
        .chain(deletions)
        .map(|record| record.encoded_bytes_max())
        .sum();
    let needed = FRAMES_AT + 2 * frame_bytes(catalog_bytes) + 8 * FRAME_ALIGN;
    let spare = spare_bytes(&shared.options, catalog_bytes);
    for file in &mut scanned.dead {
        file.shrink(spare)?;
    }
    if let Some(at) = scanned.dead.iter().position(|file| file.bytes >= needed) {
        let file = scanned.dead.swap_remove(at);
        file.clear()?;
        return Ok(file);
    }
    // As a last resort, try to create a small file. There may be no unused file, because earlier releases kept no spare
    // file.
    JournalFile::prepare(&*shared.env.disk, &shared.layout.journal(), slot, needed)
}

fn log_damage(scanned: &Scanned) {
    if let Some(hole) = &scanned.hole {
        tracing::error!(
            event = "journal_damaged",
            file = hole.file,
            position = hole.position,
            "a range of the journal is corrupt; the logs that may have had records there go offline"
        );
    }
    if let Some((_, file)) = scanned.live.last().filter(|_| scanned.has_restored_header) {
        tracing::warn!(
            event = "journal_header_restored",
            path = %file.path.display(),
            "the header of the newest journal file is corrupt; using its copy, so no record is lost"
        );
    }
}

fn files_of(
    shared: &Shared,
    key: &PartitionKey,
) -> Result<Vec<chronik_io::fs::DirEntry>, FileError> {
    let dir = shared
        .layout
        .partition(&dir_name_of(&key.topic, key.partition));
    match shared.env.disk.list(&dir) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(|e| FileError::new("list", &dir, e)),
    }
}

fn recover_log(
    shared: &Arc<Shared>,
    key: &PartitionKey,
    found: &RecoveryPlan,
    scanned: &Scanned,
    fresh: &Mutex<FreshFile>,
    id: LogId,
) -> Result<PartitionLog, Failed> {
    PartitionLog::recover(
        Arc::clone(shared),
        key.clone(),
        found,
        &|place| scanned.fetch(place),
        &mut |operation, record| {
            let mut fresh = fresh.lock();
            if fresh.keeps_operations {
                fresh.add(id, operation, &record)
            } else {
                Ok(())
            }
        },
    )
}

/// Returns the reason, if any, why a log cannot be trusted. Only the journal is examined, not the log's files.
fn loss_of(traced: &JournaledPartition, hole: bool) -> Option<Loss> {
    if traced.state.as_ref().is_some_and(|state| state.offline) {
        return Some(Loss::Before);
    }
    if let Some(missing) = traced.first_missing() {
        return Some(Loss::Operation(missing));
    }
    (hole && !traced.seen_after_hole).then_some(Loss::Unproven)
}

/// Returns the size of the new journal file. The file must hold the state records, and also the operations if they are
/// copied. The size is at least `journal_first_file_bytes`.
fn new_file_bytes(shared: &Shared, found: &[PlannedLog], deleted: usize, is_copied: bool) -> u64 {
    let frame_max = shared.options.journal_frame_bytes_max as u64;
    let mut total = 0;
    for (_, found, _) in found {
        let (bytes, records) = if is_copied { found.size() } else { (0, 2) };
        total += bytes + records * 512;
    }
    total += deleted as u64 * 512;
    let largest = found
        .iter()
        .filter(|_| is_copied)
        .flat_map(|(_, found, _)| &found.appends)
        .map(|append| append.batches.bytes)
        .max()
        .unwrap_or(0);
    let frames = total / frame_max.max(1) * 2 + 8;
    (FRAMES_AT + total + frames * 2 * FRAME_ALIGN + frame_bytes(largest) + (64 << 10))
        .max(shared.options.journal_first_file_bytes)
}

/// The new journal file while it is being filled.
struct FreshFile {
    position: Position,
    /// Whether this file gets a copy of the operations that no checkpoint covers. If false, the file gets only state
    /// records.
    keeps_operations: bool,
    frames: Option<Frames>,
    frame_max: usize,
    first_frame: u64,
}

impl FreshFile {
    fn new(shared: &Shared, position: Position, keeps_operations: bool) -> Self {
        Self {
            first_frame: position.frame_sequence,
            position,
            keeps_operations,
            frames: None,
            frame_max: shared.options.journal_frame_bytes_max,
        }
    }

    fn add(&mut self, id: LogId, operation: u64, record: &Record) -> Result<(), FileError> {
        let frames = self
            .frames
            .get_or_insert_with(|| Frames::new(&self.position, self.first_frame, self.frame_max));
        frames.add(id, operation, record);
        if frames.bytes > 0 {
            self.write()?;
        }
        Ok(())
    }

    fn write(&mut self) -> Result<(), FileError> {
        let Some(mut frames) = self.frames.take() else {
            return Ok(());
        };
        frames.close_frame(false);
        let file = &self.position.file;
        let out: Vec<Bytes> = std::mem::take(&mut frames.out);
        file.file
            .write_at(&out, self.position.at)
            .map_err(|e| FileError::new("write", &file.path, e))?;
        self.position.at += frames.bytes;
        self.position.frame_sequence = frames.next_sequence();
        assert!(
            self.position.at <= file.bytes,
            "the new journal file is too small"
        );
        Ok(())
    }

    /// Writes the state of every log, and the deletions that are under way.
    fn finish(
        mut self,
        logs: &[Arc<PartitionLog>],
        deleting: &BTreeMap<String, (LogId, TopicName)>,
    ) -> Result<Position, FileError> {
        for log in logs {
            self.add(log.id(), 0, &log.state_record())?;
        }
        for (id, name) in deleting.values() {
            self.add(*id, 0, &Record::Delete { name: name.clone() })?;
        }
        self.write()?;
        Ok(self.position)
    }
}

/// The old journal files that can be used again.
#[derive(Default)]
struct Retired {
    free: Vec<JournalFile>,
    /// The free files that must be synced before they are reused.
    rewritten: Vec<Arc<dyn File>>,
}

/// Turns the old journal files into free files; the housekeeper removes any surplus. The files of a damaged journal are
/// renamed to `.damaged` instead.
fn retire(shared: &Shared, old: OldFiles) -> Result<Retired, FileError> {
    let disk = &*shared.env.disk;
    let mut retired = Retired::default();
    let live = old.live.into_iter().map(|file| (file, old.damaged));
    let live = live.chain(old.lost.into_iter().map(|file| (file, true)));
    for (file, keep_aside) in live.chain(old.dead.into_iter().map(|file| (file, false))) {
        let failed = |action| {
            let path = file.path.clone();
            move |e| FileError::new(action, &path, e)
        };
        if keep_aside {
            let mut to = file.path.clone().into_os_string();
            to.push(".damaged");
            disk.rename(&file.path, to.as_ref())
                .map_err(failed("rename"))?;
        } else if file.bytes >= 8 * FRAME_ALIGN
            && file.bytes.is_multiple_of(FRAME_ALIGN)
            && !file.has_corrupt_header()
        {
            // If a file has no header, its preallocation may not be durable, so rewrite the end of the file. A file
            // with a header needs no rewrite, because the header is written only after the whole file was synced.
            if !matches!(file.header(), Ok(Some(_)))
                && unless_out_of_space(file.rewrite_end())?.is_some()
            {
                retired.rewritten.push(Arc::clone(&file.file));
            }
            retired.free.push(file);
        } else {
            remove_obsolete(disk, &file.path).map_err(failed("remove"))?;
        }
    }
    Ok(retired)
}

/// Renames the remaining directories of deleted partitions, and queues all renamed directories for removal.
fn delete_directories(
    shared: &Shared,
    scanned: &Scanned,
    logs: &[Arc<PartitionLog>],
    ignores_case: bool,
) -> Result<BTreeMap<String, (LogId, TopicName)>, FileError> {
    let disk = &*shared.env.disk;
    let root = &shared.layout.root;
    // Queue the leftovers of earlier deletions before renaming any directory. Each rename below queues the renamed
    // directory itself, so a listing after the renames would queue that directory twice.
    for entry in disk
        .list(root)
        .map_err(|e| FileError::new("list", root, e))?
    {
        if entry.is_dir && entry.name.ends_with("-delete") {
            shared.remover.add_deletion(Deletion::Directory {
                renamed: entry.name,
                was: None,
            });
        }
    }
    let mut deleting = BTreeMap::new();
    let in_use = super::names::DirectoryNames::of(logs, ignores_case);
    for (id, name) in &scanned.deleted {
        let dir_name = dir_name_of(name, id.partition);
        let taken = in_use.owner(&dir_name).is_some();
        let dir = shared.layout.partition(&dir_name);
        if !taken
            && disk
                .exists(&dir)
                .map_err(|e| FileError::new("check for", &dir, e))?
        {
            deleting.insert(dir_name.clone(), (*id, name.clone()));
            shared.remover.rename_for_deletion(&dir_name)?;
        }
    }
    Ok(deleting)
}

/// The partition directories that belong to none of `logs`.
fn strays(shared: &Shared, logs: &[Arc<PartitionLog>]) -> Result<Vec<String>, FileError> {
    let root = &shared.layout.root;
    let entries = shared
        .env
        .disk
        .list(root)
        .map_err(|e| FileError::new("list", root, e))?;
    let known: BTreeSet<&str> = logs.iter().map(|log| log.dir_name()).collect();
    Ok(entries
        .into_iter()
        .filter(|entry| {
            entry.is_dir && is_partition_dir(&entry.name) && !known.contains(&*entry.name)
        })
        .map(|entry| entry.name)
        .collect())
}

fn has_clean_mark(shared: &Shared) -> Result<bool, FileError> {
    let path = shared.layout.root.join(CLEAN_SHUTDOWN);
    shared
        .env
        .disk
        .exists(&path)
        .map_err(|e| FileError::new("check for", &path, e))
}

fn remove_clean_mark(shared: &Shared) -> Result<(), FileError> {
    let path = shared.layout.root.join(CLEAN_SHUTDOWN);
    match shared.env.disk.remove_file(&path) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
            Err(FileError::new("remove", &path, e))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use chronik_io::fs::{Disk, SimDisk};
    use chronik_types::{PartitionId, TopicId, Uuid};

    use super::*;
    use crate::manager::remover::tests::shared_on;

    #[test]
    fn a_leftover_and_a_deleted_partition_are_each_queued_once() {
        let disk = SimDisk::new();
        for dir in ["/old-0.1-delete", "/orders-3", "/kept-0"] {
            disk.create_dir_all(Path::new(dir)).unwrap();
        }
        let id = LogId {
            topic_id: TopicId::new(Uuid::from_bytes([7; 16])),
            partition: PartitionId::new(3),
        };
        let mut scanned = Scanned::default();
        let name = TopicName::new("orders").unwrap();
        scanned.deleted.insert(id, name);
        let shared = shared_on(&disk);
        delete_directories(&shared, &scanned, &[], false).unwrap();
        let queued = shared.remover.take_deletions();
        let names = queued.iter().map(|deletion| match deletion {
            Deletion::Directory { renamed, was } => was.as_ref().unwrap_or(renamed),
            Deletion::File(path) => panic!("{} is queued", path.display()),
        });
        assert_eq!(Vec::from_iter(names), ["old-0.1-delete", "orders-3"]);
    }
}
