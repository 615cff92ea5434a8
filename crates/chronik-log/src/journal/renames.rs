//! Counts the durable deletions whose files have not been renamed yet, so that a flush can wait for them.

use tokio::sync::watch;

#[derive(Debug, Default)]
pub(crate) struct Renames(watch::Sender<Counts>);

#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    queued: usize,
    done: usize,
}

impl Renames {
    pub(crate) fn add_queued(&self) {
        self.0.send_modify(|counts| counts.queued += 1);
    }

    pub(crate) fn add_done(&self, count: usize) {
        self.0.send_modify(|counts| counts.done += count);
    }

    /// Waits until the renames that were queued before the call are done.
    pub(crate) async fn flush(&self) {
        let queued = self.0.borrow().queued;
        // `self` owns the sender, so the wait cannot fail.
        let _ = self
            .0
            .subscribe()
            .wait_for(|counts| counts.done >= queued)
            .await;
    }
}
