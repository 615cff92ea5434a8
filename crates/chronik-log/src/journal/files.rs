//! The set of journal files. Live files hold operations that are still needed, and free files are ready for use.
//!
//! The journal must keep working on a completely full disk, so it always has at least three files: the file being
//! written, the next file to switch to, and a spare file for the output of recovery. The next file and the spare stay
//! small until the journal holds more than its startup records. The writer takes the spare only as a last resort.
//!
//! Free files beyond `journal_files_max` are removed.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use chronik_io::fs::{Disk, remove_obsolete};
use chronik_io::sync::Mutex;
use tokio::sync::Notify;

use super::file::JournalFile;
use super::frame::FRAME_ALIGN;
use crate::config::LogManagerOptions;
use crate::error::FileError;

const FILES_MIN: usize = 3;
/// A new file is zeroed and synced in steps of this size, because a single sync of the whole file would delay the
/// journal's commits.
const FILL_STEP_BYTES: u64 = 2 << 20;

/// The journal's files. No other lock is taken while this struct's lock is held.
#[derive(Debug)]
pub(crate) struct Files {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    options: LogManagerOptions,
    inner: Mutex<Inner>,
    freed: Notify,
}

#[derive(Debug, Default)]
struct Inner {
    /// The live files with their sequences, oldest first. The last one is being written.
    live: VecDeque<(u64, JournalFile)>,
    /// The free files, smallest first.
    free: Vec<JournalFile>,
    last_slot: u32,
    /// The space that remained in the current file after the last write.
    unwritten_bytes: u64,
    /// Whether the journal holds more than its startup records. Only then is it worth preparing full-size files.
    in_use: bool,
    /// Whether the writer cannot continue without a new file or a checkpoint.
    is_writer_blocked: bool,
    /// The size of the catalog. The catalog consists of the state records of all partitions, and is written at the
    /// start of every file.
    catalog_bytes: usize,
}

/// The size of a small journal file, such as the spare. It is enough for the catalog (the state records of all
/// partitions), a checkpoint of every partition, and some operations. The size grows in coarse steps, so that the small
/// files seldom have to be replaced.
pub(crate) fn spare_bytes(options: &LogManagerOptions, catalog_bytes: usize) -> u64 {
    let catalog = (catalog_bytes as u64).next_power_of_two().max(FRAME_ALIGN);
    let bytes = (4 * catalog + 16 * FRAME_ALIGN).max(options.journal_first_file_bytes / 16);
    bytes.next_multiple_of(FRAME_ALIGN)
}

impl Files {
    pub(super) fn new(disk: Arc<dyn Disk>, dir: PathBuf, options: LogManagerOptions) -> Self {
        Self {
            disk,
            dir,
            options,
            inner: Mutex::default(),
            freed: Notify::new(),
        }
    }

    /// Whether `bytes` can be allocated in `dir` while leaving `left` bytes free. A filesystem that does not report its
    /// size is assumed to have space.
    pub(crate) fn has_space_for(&self, dir: &Path, bytes: u64, left: u64) -> bool {
        let needed = bytes.saturating_add(left);
        let space = self.disk.space(dir);
        !space.is_ok_and(|space| space.total > 0 && space.available < needed)
    }

    /// Registers the files that are left after recovery.
    pub(crate) fn start(&self, current: (u64, JournalFile), free: Vec<JournalFile>) {
        for file in free.iter().chain([&current.1]) {
            file.file.drop_cached();
        }
        let mut inner = self.inner.lock();
        let slots = free.iter().map(|file| file.slot);
        inner.last_slot = slots.fold(current.1.slot, u32::max);
        inner.live.push_back(current);
        inner.free = free;
        inner.free.sort_by_key(|file| file.bytes);
    }

    /// Updates the catalog's size. Returns true if the small files must grow.
    pub(crate) fn set_catalog_bytes(&self, bytes: usize) -> bool {
        let before = std::mem::replace(&mut self.inner.lock().catalog_bytes, bytes);
        spare_bytes(&self.options, bytes) > spare_bytes(&self.options, before)
    }

    /// Whether a checkpoint is needed. A checkpoint is needed if the writer is blocked. It is also needed if the writer
    /// has no file to switch to and a checkpoint could free a file.
    pub(crate) fn wants_checkpoint(&self) -> bool {
        let inner = self.inner.lock();
        inner.is_writer_blocked || (inner.next().is_none() && inner.live.len() > 1)
    }

    /// Records the writer's position after a write. Returns true only once: when enough has been written for the
    /// journal to count as in use. The journal then needs an additional file.
    pub(crate) fn note_use(&self, at: u64, file_bytes: u64) -> bool {
        /// The records written at startup fit within this size.
        const AT_REST_BYTES: u64 = 256 << 10;
        let is_used = at > AT_REST_BYTES || at * 2 > file_bytes;
        let mut inner = self.inner.lock();
        inner.unwritten_bytes = file_bytes.saturating_sub(at);
        let begins = is_used && !inner.in_use;
        inner.in_use |= is_used;
        begins
    }

    /// Records whether the writer is blocked for lack of a file. While it is blocked, the housekeeper must prepare a
    /// file or run a checkpoint, even if very little has been written.
    pub(crate) fn set_writer_blocked(&self, is_blocked: bool) {
        let mut inner = self.inner.lock();
        inner.is_writer_blocked = is_blocked;
        inner.in_use |= is_blocked;
    }

    pub(crate) fn is_writer_blocked(&self) -> bool {
        self.inner.lock().is_writer_blocked
    }

    /// Whether there is a file to switch to besides the spare.
    pub(crate) fn has_next(&self) -> bool {
        self.inner.lock().next().is_some()
    }

    /// Whether the space left in the current file and the next file totals less than half of a full-size file.
    pub(crate) fn is_low_on_space(&self) -> bool {
        let inner = self.inner.lock();
        let next_bytes = inner.next().map_or(0, |next| next.bytes);
        inner.unwritten_bytes + next_bytes < inner.full_size(&self.options) / 2
    }

    /// Whether a checkpoint can free a file.
    pub(crate) fn has_older_live(&self) -> bool {
        self.inner.lock().live.len() > 1
    }

    /// Waits until a file was freed or prepared.
    pub(crate) async fn freed(&self) {
        self.freed.notified().await;
    }

    /// Takes the largest free file if `fits` accepts its size. Never takes the spare.
    pub(crate) fn take_next(&self, fits: impl Fn(u64) -> bool) -> Option<JournalFile> {
        let mut inner = self.inner.lock();
        let is_fit = inner.next().is_some_and(|file| fits(file.bytes));
        inner.free.pop_if(|_| is_fit)
    }

    /// Gets a file for the writer as a last resort. Takes the spare if `fits` accepts its size, and otherwise prepares
    /// a new small file. Returns `None` if the disk is full.
    pub(crate) async fn take_any(
        &self,
        catalog_bytes: usize,
        fits: impl Fn(u64) -> bool,
    ) -> Result<Option<JournalFile>, FileError> {
        let largest = self.inner.lock().free.pop_if(|file| fits(file.bytes));
        if largest.is_some() {
            return Ok(largest);
        }
        let bytes = spare_bytes(&self.options, catalog_bytes);
        match self.prepare(bytes, || Duration::ZERO).await {
            Err(error) if error.is_full() => Ok(None),
            prepared => prepared.map(Some),
        }
    }

    /// Adds the file that the writer switches to. Returns the sequence of the oldest file that is still needed.
    pub(crate) fn push_live(&self, sequence: u64, file: JournalFile) -> u64 {
        let mut inner = self.inner.lock();
        assert!(
            inner.live.back().is_none_or(|last| last.0 + 1 == sequence),
            "journal file {sequence} does not follow the one before"
        );
        inner.live.push_back((sequence, file));
        inner.live.front().map_or(sequence, |oldest| oldest.0)
    }

    /// The file being written, if it has been removed from its directory.
    pub(crate) fn removed_file(&self) -> Option<PathBuf> {
        let (sequence, current) = self.inner.lock().live.back()?.clone();
        let is_removed = self.disk.is_unlinked(&current.path, &*current.file)
            && sequence == self.current_sequence();
        is_removed.then_some(current.path)
    }

    /// The sequence of the file being written.
    pub(crate) fn current_sequence(&self) -> u64 {
        self.inner.lock().live.back().map_or(0, |current| current.0)
    }

    /// Frees the files with sequences below `needed_from`, except the file being written. Their headers are erased, so
    /// that recovery ignores them. Returns the number of files freed.
    pub(crate) async fn recycle(&self, needed_from: u64) -> Result<usize, FileError> {
        let mut count = 0;
        while let Some(file) = self.oldest_covered(needed_from) {
            count += 1;
            // Erase the header before adding the file to the free list. Otherwise the writer could take the file, and
            // the erase could overwrite the writer's new header.
            file.erase_header().await?;
            let mut inner = self.inner.lock();
            inner.live.pop_front();
            inner.add_free(file);
            self.freed.notify_one();
        }
        self.remove_surplus()?;
        Ok(count)
    }

    fn oldest_covered(&self, needed_from: u64) -> Option<JournalFile> {
        let inner = self.inner.lock();
        let is_covered = inner.live.len() > 1 && inner.live[0].0 < needed_from;
        is_covered.then(|| inner.live[0].1.clone())
    }

    /// Prepares the missing files, as far as the disk has space for them. After each step it sleeps for the duration
    /// that `pause` returns.
    pub(crate) async fn prepare_ahead(
        &self,
        mut pause: impl FnMut() -> Duration,
    ) -> Result<(), FileError> {
        let left = self.options.journal_free_bytes_min;
        loop {
            self.remove_surplus()?;
            let missing = self.inner.lock().missing(&self.options);
            let bytes = match missing {
                Some(Missing::Small(bytes)) => bytes,
                Some(Missing::FullSize(bytes)) if self.has_space_for(&self.dir, bytes, left) => {
                    bytes
                }
                Some(Missing::FullSize(_)) | None => return Ok(()),
            };
            let file = self.prepare(bytes, &mut pause).await?;
            self.inner.lock().add_free(file);
            self.freed.notify_one();
        }
    }

    async fn prepare(
        &self,
        bytes: u64,
        mut pause: impl FnMut() -> Duration,
    ) -> Result<JournalFile, FileError> {
        let made = self.allocate(bytes).await?;
        for at in (0..made.bytes).step_by(FILL_STEP_BYTES as usize) {
            self.fill_step(&made, at).await?;
            let pause = pause();
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
        }
        let synced = self.disk.sync_dir(&self.dir).await;
        synced.map_err(|e| FileError::new("sync", &self.dir, e))?;
        Ok(made)
    }

    async fn allocate(&self, bytes: u64) -> Result<JournalFile, FileError> {
        let slot = {
            let mut inner = self.inner.lock();
            inner.last_slot += 1;
            inner.last_slot
        };
        let disk = Arc::clone(&self.disk);
        let dir = self.dir.clone();
        chronik_io::task::blocking(move || JournalFile::allocate(&*disk, &dir, slot, bytes)).await
    }

    async fn fill_step(&self, made: &JournalFile, at: u64) -> Result<(), FileError> {
        let disk = Arc::clone(&self.disk);
        let file = made.clone();
        let range = at..made.bytes.min(at + FILL_STEP_BYTES);
        chronik_io::task::blocking(move || file.fill(&*disk, range)).await?;
        let synced = made.file.sync().await;
        made.file.drop_cached();
        synced.map_err(|e| FileError::new("sync", &made.path, e))
    }

    /// Removes the free files that are no longer needed, such as those replaced by files of the right size.
    fn remove_surplus(&self) -> Result<(), FileError> {
        loop {
            let Some(file) = self.inner.lock().take_surplus(&self.options) else {
                return Ok(());
            };
            remove_obsolete(&*self.disk, &file.path)
                .map_err(|e| FileError::new("remove", &file.path, e))?;
        }
    }

    /// The number of live files, the number of free files, and the total size of all files.
    pub(crate) fn usage(&self) -> (usize, usize, u64) {
        let inner = self.inner.lock();
        let bytes = inner.all().map(|file| file.bytes).sum();
        (inner.live.len(), inner.free.len(), bytes)
    }

    /// The number of bytes by which the journal will grow under load. This is the total size of the full-size files
    /// that have not been prepared yet.
    pub(crate) fn growth_bytes(&self) -> u64 {
        let inner = self.inner.lock();
        let options = &self.options;
        let missing = files_max(options).saturating_sub(inner.full_size_count(options));
        missing as u64 * inner.full_size(options)
    }
}

/// A file to prepare, with its size.
enum Missing {
    Small(u64),
    FullSize(u64),
}

fn files_max(options: &LogManagerOptions) -> usize {
    options.journal_files_max.max(2)
}

impl Inner {
    fn all(&self) -> impl Iterator<Item = &JournalFile> {
        self.live.iter().map(|live| &live.1).chain(&self.free)
    }

    fn add_free(&mut self, file: JournalFile) {
        let at = self.free.partition_point(|free| free.bytes <= file.bytes);
        self.free.insert(at, file);
    }

    /// The next file for the writer, which is the largest free file. Returns `None` unless a second free file remains
    /// as the spare.
    fn next(&self) -> Option<&JournalFile> {
        self.free.last().filter(|_| self.free.len() > 1)
    }

    fn full_size(&self, options: &LogManagerOptions) -> u64 {
        let bytes = options.journal_file_bytes.next_multiple_of(FRAME_ALIGN);
        bytes.max(spare_bytes(options, self.catalog_bytes))
    }

    /// The index of the smallest free file that is large enough for a recovery.
    fn spare(&self, options: &LogManagerOptions) -> Option<usize> {
        let least = spare_bytes(options, self.catalog_bytes);
        self.free.iter().position(|file| file.bytes >= least)
    }

    fn large_enough_count(&self, options: &LogManagerOptions) -> usize {
        let least = spare_bytes(options, self.catalog_bytes);
        self.all().filter(|file| file.bytes >= least).count()
    }

    /// Counts the full-size files. The spare is not counted, whatever its size.
    fn full_size_count(&self, options: &LogManagerOptions) -> usize {
        let full_size = self.full_size(options);
        let spare = self.spare(options).map(|at| self.free[at].slot);
        let counted = |file: &&JournalFile| file.bytes == full_size && Some(file.slot) != spare;
        self.all().filter(counted).count()
    }

    fn missing(&self, options: &LogManagerOptions) -> Option<Missing> {
        if self.large_enough_count(options) < FILES_MIN || self.spare(options).is_none() {
            return Some(Missing::Small(spare_bytes(options, self.catalog_bytes)));
        }
        let full_size = self.full_size(options);
        // Prepare a full-size file only once the journal is in use. An idle node does not need such a file, and startup
        // should not have to wait until the file is zeroed.
        let is_missing = self.in_use
            && self.next().is_none_or(|next| next.bytes < full_size)
            && self.full_size_count(options) < files_max(options);
        is_missing.then_some(Missing::FullSize(full_size))
    }

    fn take_surplus(&mut self, options: &LogManagerOptions) -> Option<JournalFile> {
        let least = spare_bytes(options, self.catalog_bytes);
        let full_size = self.full_size(options);
        let spare = self.spare(options)?;
        let large_enough = self.large_enough_count(options);
        // As long as older live files are waiting for a checkpoint, keep two free files besides the spare, even if that
        // exceeds the file limit. The writer uses these two files until the checkpoint has freed the older files.
        let has_too_many = self.full_size_count(options) > files_max(options)
            && (self.live.len() == 1 || self.free.len() > FILES_MIN);
        let is_surplus = |bytes: u64| match bytes {
            _ if bytes < least => large_enough >= FILES_MIN,
            _ => large_enough > FILES_MIN && (bytes != full_size || has_too_many),
        };
        let mut others = (0..self.free.len()).filter(|at| *at != spare);
        let at = others.find(|at| is_surplus(self.free[*at].bytes))?;
        Some(self.free.remove(at))
    }
}
