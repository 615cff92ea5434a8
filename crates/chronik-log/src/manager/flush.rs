//! Syncs one log on request, whatever its durability. Concurrent requests share a checkpoint.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use chronik_io::task::spawn_owner;
use tokio::sync::oneshot;

use super::housekeeper::checkpoint_requested;
use crate::error::LogError;
use crate::log::PartitionLog;

impl PartitionLog {
    /// Syncs everything that was appended before the call. Returns false if a full disk or a truncation prevented the
    /// sync. The caller can then try again.
    pub async fn flush_to_disk(self: &Arc<Self>) -> Result<bool, LogError> {
        if self.shared().is_closing.load(Ordering::Relaxed) {
            return Err(LogError::Closed);
        }
        let end = self.offsets().log_end;
        // Flush the journal first, because a checkpoint skips a log whose creation record is not written yet.
        self.shared().journal.queue.flush().await;
        self.shared()
            .housekeeper
            .flush_requests
            .lock()
            .push(Arc::clone(self));
        let (sender, done) = oneshot::channel();
        let shared = Arc::clone(self.shared());
        // The checkpoint runs on its own task, so that it is not interrupted if the caller is cancelled. A checkpoint
        // that has marked files as clean must go on to sync those files.
        spawn_owner(&self.shared().env.exit, "log flush", async move {
            checkpoint_requested(&shared).await;
            let _ = sender.send(());
        });
        done.await.map_err(|_| LogError::Closed)?;
        if self.is_out_of_use() {
            return Err(LogError::NotFound);
        }
        Ok(self.is_synced_below(end))
    }
}
