//! The queue of operations for the next group commit.
//!
//! A partition's entries are pushed under its lock, so they are in the order of their operation numbers. Lock order:
//! partition, then queue. A push never fails for lack of space, because callers wait for [`Queue::has_space`] before
//! they accept bytes from a client.

use std::sync::Arc;
use std::time::Duration;

use chronik_io::sync::{Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot, watch};

use super::backlog::BacklogPermit;
use super::record::Record;

/// A queued operation of a log of type `L`.
#[derive(Debug)]
pub(crate) struct Entry<L> {
    pub(crate) log: Arc<L>,
    /// The operation number, or 0 for an unnumbered record.
    pub(crate) operation: u64,
    pub(crate) record: Record,
    /// Notified once the record is durable and applied.
    pub(crate) done: Option<oneshot::Sender<()>>,
    /// Set for an append of a follower that is catching up.
    pub(crate) backlog: Option<BacklogPermit>,
    /// The number of entries that were queued before this one; set by [`Queue::push`].
    pub(crate) index: u64,
}

/// The writer's next job.
pub(crate) enum Next<L> {
    /// The entries of the next group commit, which may be empty after [`Queue::wake_writer`].
    Window(Vec<Entry<L>>),
    /// A checkpoint requests a switch to the next file. Dropping a sender rejects its request.
    Switch(Vec<oneshot::Sender<()>>),
    /// The idle timeout has passed.
    Idle,
    /// The queue is closed and empty.
    Closed,
}

#[derive(Debug)]
struct Inner<L> {
    entries: Vec<Entry<L>>,
    next_file: Vec<oneshot::Sender<()>>,
    queued: u64,
    bytes: u64,
    /// Whether the writer is waiting for a free file.
    has_backpressure: bool,
    /// Whether the writer has work that is not in the queue.
    is_woken: bool,
    closed: bool,
    /// The thresholds at which a push wakes the writer: a number of queued entries and a number of pending bytes.
    /// Reaching either one is enough.
    wanted: (usize, u64),
}

/// The default for [`Inner::wanted`]. With this default, the first queued entry wakes the writer. Only
/// [`Queue::gather`] sets other thresholds.
const ANY: (usize, u64) = (1, u64::MAX);

/// The operations that wait for the next group commit.
#[derive(Debug)]
pub(crate) struct Queue<L> {
    inner: Mutex<Inner<L>>,
    work: Notify,
    space_freed: Notify,
    /// The number of durable entries, counted from the first entry that was queued.
    durable: watch::Sender<u64>,
    pending_bytes_max: u64,
}

impl<L> Queue<L> {
    pub(crate) fn new(pending_bytes_max: u64) -> Self {
        Self {
            inner: Mutex::new(Inner {
                entries: Vec::new(),
                next_file: Vec::new(),
                queued: 0,
                bytes: 0,
                has_backpressure: false,
                is_woken: false,
                closed: false,
                wanted: ANY,
            }),
            work: Notify::new(),
            space_freed: Notify::new(),
            durable: watch::Sender::new(0),
            pending_bytes_max,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner<L>> {
        self.inner.lock()
    }

    /// Queues an entry. If the queue is closed, drops the entry and returns false.
    pub(crate) fn push(&self, mut entry: Entry<L>) -> bool {
        let is_wanted = {
            let mut inner = self.lock();
            if inner.closed {
                return false;
            }
            entry.index = inner.queued;
            inner.queued += 1;
            inner.bytes += entry.record.encoded_bytes_max() as u64;
            inner.entries.push(entry);
            inner.entries.len() == inner.wanted.0 || inner.bytes >= inner.wanted.1
        };
        if is_wanted {
            self.work.notify_one();
        }
        true
    }

    /// Takes all queued entries, or waits for the first one.
    pub(crate) async fn next(&self, idle: Option<Duration>) -> Next<L> {
        loop {
            {
                let mut inner = self.lock();
                if !inner.next_file.is_empty() {
                    return Next::Switch(std::mem::take(&mut inner.next_file));
                }
                if std::mem::take(&mut inner.is_woken) || !inner.entries.is_empty() {
                    return Next::Window(std::mem::take(&mut inner.entries));
                }
                if inner.closed {
                    return Next::Closed;
                }
            }
            match idle {
                None => self.work.notified().await,
                Some(idle) => {
                    if tokio::time::timeout(idle, self.work.notified())
                        .await
                        .is_err()
                    {
                        return Next::Idle;
                    }
                }
            }
        }
    }

    /// Waits for `count` more entries, or until `bytes` are pending, but no longer than `timeout`.
    pub(crate) async fn gather(&self, (count, bytes): (usize, u64), timeout: Duration) {
        let has_all = || {
            let mut inner = self.lock();
            inner.wanted = (count, bytes);
            inner.entries.len() >= count || inner.bytes >= bytes
        };
        let waited = async {
            while !has_all() {
                self.work.notified().await;
            }
        };
        let _ = tokio::time::timeout(timeout, waited).await;
        self.lock().wanted = ANY;
    }

    /// Waits until there is an entry that the writer has not taken.
    pub(crate) async fn wait_for_entries(&self) {
        while self.len() == 0 {
            self.work.notified().await;
        }
    }

    /// The number of entries that the writer has not taken yet.
    pub(crate) fn len(&self) -> usize {
        self.lock().entries.len()
    }

    /// Makes [`Self::next`] return, even without entries.
    pub(crate) fn wake_writer(&self) {
        self.lock().is_woken = true;
        self.work.notify_one();
    }

    /// Drops all entries and closes the queue, after the writer has ended.
    pub(crate) fn abandon(&self) {
        let entries = {
            let mut inner = self.lock();
            inner.closed = true;
            inner.next_file.clear();
            std::mem::take(&mut inner.entries)
        };
        drop(entries);
    }

    /// Requests a switch to the next file. The receiver gets an error if there is no next file.
    pub(crate) fn request_next_file(&self) -> oneshot::Receiver<()> {
        let (sender, done) = oneshot::channel();
        {
            let mut inner = self.lock();
            if !inner.closed {
                inner.next_file.push(sender);
            }
        }
        self.work.notify_one();
        done
    }

    /// Fails the pending requests for a file switch. This avoids a deadlock in which the checkpoint waits for the
    /// switch, and the writer waits for the checkpoint to free a file.
    pub(crate) fn refuse_next_file(&self) {
        self.lock().next_file.clear();
    }

    /// Takes all queued entries without waiting.
    pub(crate) fn take(&self) -> Vec<Entry<L>> {
        std::mem::take(&mut self.lock().entries)
    }

    /// Waits until something is queued or the queue is closed.
    pub(crate) async fn wait_for_work(&self) {
        self.work.notified().await;
    }

    /// Records the writer's progress: the entries with an index below `durable` are now durable, and `bytes` bytes are
    /// no longer pending.
    pub(crate) fn written(&self, durable: u64, bytes: u64) {
        {
            let mut inner = self.lock();
            assert!(
                bytes <= inner.bytes && durable <= inner.queued,
                "the journal writer has completed more than was queued"
            );
            inner.bytes -= bytes;
        }
        self.durable.send_replace(durable);
        self.space_freed.notify_waiters();
    }

    /// Turns backpressure on or off. The writer turns it on while it waits for a free journal file.
    pub(crate) fn set_backpressure(&self, has_backpressure: bool) {
        self.lock().has_backpressure = has_backpressure;
        if !has_backpressure {
            self.space_freed.notify_waiters();
        }
    }

    pub(crate) fn has_space(&self) -> bool {
        let inner = self.lock();
        !inner.has_backpressure && inner.bytes <= self.pending_bytes_max
    }

    pub(crate) fn pending_bytes(&self) -> u64 {
        self.lock().bytes
    }

    pub(crate) async fn wait_for_journal_space(&self) {
        loop {
            let changed = self.space_freed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if self.has_space() {
                return;
            }
            changed.await;
        }
    }

    /// Waits until everything queued before the call is durable.
    pub(crate) async fn flush(&self) {
        let queued = self.lock().queued;
        // `self` owns the sender, so the wait cannot fail and ends only when the count is reached.
        let _ = self
            .durable
            .subscribe()
            .wait_for(|durable| *durable >= queued)
            .await;
    }

    /// Refuses further entries. The writer ends once it has written the queued ones.
    pub(crate) fn close(&self) {
        self.lock().closed = true;
        self.work.notify_one();
    }
}
