//! Keeps the number of open segment files within `open_files_max`.
//!
//! A file with unsynced bytes stays open until a checkpoint has synced it. If the number of open files is at or near
//! the limit during an append, the housekeeper is asked to sync and close files.

use std::sync::atomic::{AtomicUsize, Ordering};

use chronik_io::sync::Mutex;
use chronik_io::{Env, Wait, WaitCause};

/// The count of open segment files.
#[derive(Debug)]
pub(crate) struct Descriptors {
    open: AtomicUsize,
    max: usize,
    /// Tracks the current wait for file descriptors, if any. The wait starts when an append is rejected, and ends when
    /// enough files have been closed.
    refusing: Mutex<Option<Wait>>,
}

impl Descriptors {
    pub(crate) fn new(max: usize) -> Self {
        Self {
            open: AtomicUsize::new(0),
            max,
            refusing: Mutex::default(),
        }
    }

    fn open(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    pub(crate) fn note_opened(&self) {
        self.open.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn note_closed(&self) {
        self.open.fetch_sub(1, Ordering::Relaxed);
    }

    /// Whether more than half of the allowed files are open. In that case, fully synced files are closed, and readers
    /// do not keep files open.
    pub(crate) fn is_over_half_of_limit(&self) -> bool {
        self.open() > self.max / 2
    }

    /// Whether the limit is so near that the housekeeper must close files before appends are rejected.
    pub(crate) fn is_near_limit(&self) -> bool {
        self.open() >= self.max - self.max / 8
    }

    /// Whether no further file may be opened.
    pub(crate) fn is_at_limit(&self) -> bool {
        self.open() >= self.max
    }

    /// Whether an append may open another file. If not, the node is recorded as waiting for file descriptors until
    /// [`Self::end_wait`] is called.
    pub(crate) fn admit(&self, env: &Env) -> bool {
        let is_admitted = !self.is_at_limit();
        if !is_admitted {
            let mut refusing = self.refusing.lock();
            refusing.get_or_insert_with(|| env.waiting_for(WaitCause::FileDescriptors));
        }
        is_admitted
    }

    /// Ends the wait if appends are admitted again.
    pub(crate) fn end_wait(&self) {
        self.refusing.lock().take_if(|_| self.open() < self.max);
    }
}
