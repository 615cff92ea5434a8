//! Renames the files of deleted partitions and segments, once the deletion is durable. The remover then deletes them.
//!
//! The renames run on the blocking pool, because thousands of them take seconds, and every append waits for the
//! journal writer. The queue needs no limit: it holds at most one entry for each deletion that the journal has
//! accepted.

use std::convert::Infallible;

use chronik_io::task::blocking;
use tokio::sync::mpsc;

use crate::error::FileError;
use crate::log::{Entry, Shared};

/// The most entries that are passed to the thread at once.
const BATCH_MAX: usize = 64;

/// Finishes the deletions that the journal writer sends. Returns only if a rename fails.
pub(super) async fn run(
    shared: &Shared,
    mut deletions: mpsc::UnboundedReceiver<Entry>,
) -> Result<Infallible, FileError> {
    loop {
        let mut batch = Vec::new();
        let count = deletions.recv_many(&mut batch, BATCH_MAX).await;
        if count == 0 {
            // The journal writer has ended, and is about to drop this future.
            return std::future::pending().await;
        }
        // Returning from the thread between two steps gives others the time to take a log's lock, which is not fair.
        while !batch.is_empty() {
            batch = blocking(move || rename_step(batch)).await?;
        }
        shared.journal.renames.add_done(count);
    }
}

/// Renames some files of each entry, and returns the entries that have more.
fn rename_step(entries: Vec<Entry>) -> Result<Vec<Entry>, FileError> {
    let mut unfinished = Vec::new();
    for entry in entries {
        if entry.log.rename_deleted_files(&entry.record)? {
            unfinished.push(entry);
        } else if let Some(done) = entry.done {
            // The caller may have stopped waiting.
            let _ = done.send(());
        }
    }
    Ok(unfinished)
}
