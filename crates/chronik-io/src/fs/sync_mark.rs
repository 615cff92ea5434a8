//! A small file that records how far a write-ahead log is known to be synced.
//!
//! On its own, a log that has lost synced data at its end looks the same as a log whose last write was torn. The mark
//! lets recovery distinguish the two cases (I13). The mark is written only after the log is synced, so it may lag
//! behind but never claims too much. A missing or corrupt mark is ignored.
//!
//! ```text
//! 1 <number> ... <CRC-32C of all before it>      the version, numbers of 20 digits, 8 hexadecimal digits, a line feed
//! ```
//! The file is overwritten in place within one sector, so it needs no free space and is never torn.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, checksum};
use tokio::sync::Notify;

use super::{Disk, File, OpenMode, read_up_to};
use crate::sync::Mutex;
use crate::task;

/// The minimum time between two syncs of a mark, unless [`SyncMark::hurry`] is called.
const INTERVAL: Duration = Duration::from_secs(1);

/// Writes a sync mark, which describes the synced position of a log with `N` numbers. Commits of the log never wait for
/// the mark to be written.
#[derive(Debug)]
pub struct SyncMark<const N: usize> {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// The latest numbers, or `None` if they have been written to the file.
    pending: Mutex<Option<[u64; N]>>,
    /// The open file. The lock is held during a write.
    file: tokio::sync::Mutex<Option<Arc<dyn File>>>,
    changed: Notify,
    urgent: Notify,
}

impl<const N: usize> SyncMark<N> {
    /// Creates the writer, without opening the file yet.
    pub fn new(disk: Arc<dyn Disk>, path: PathBuf) -> Self {
        Self {
            disk,
            path,
            pending: Mutex::new(None),
            file: tokio::sync::Mutex::new(None),
            changed: Notify::new(),
            urgent: Notify::new(),
        }
    }

    /// Reads the numbers from a mark file. Returns `None` if the file is missing, unreadable, corrupt or of another
    /// version.
    pub fn read(disk: &dyn Disk, path: &Path) -> Option<[u64; N]> {
        let file = disk.open(path, OpenMode::Read).ok()?;
        decode(&read_up_to(&*file, 0, 512).ok()?)
    }

    /// Records that the log is synced up to these numbers. [`Self::run`] stores them within a second.
    pub fn set(&self, numbers: [u64; N]) {
        if self.pending.lock().replace(numbers).is_none() {
            self.changed.notify_one();
        }
    }

    /// Makes [`Self::run`] skip its current or next pause between writes.
    pub fn hurry(&self) {
        self.urgent.notify_one();
    }

    /// Stores the numbers whenever they change, and never returns. No timer runs while nothing changes.
    pub async fn run(&self) -> ! {
        loop {
            self.changed.notified().await;
            self.store().await;
            let _ = tokio::time::timeout(INTERVAL, self.urgent.notified()).await;
        }
    }

    /// Stores the pending numbers immediately. After a failure, the file keeps an older mark until the next change.
    pub async fn store(&self) {
        let mut file = self.file.lock().await;
        let Some(numbers) = self.pending.lock().take() else {
            return;
        };
        match self.write(file.take(), encode(numbers)).await {
            Ok(written) => *file = Some(written),
            Err(error) => {
                tracing::debug!(path = %self.path.display(), %error, "cannot write a sync mark")
            }
        }
    }

    async fn write(&self, open: Option<Arc<dyn File>>, text: String) -> io::Result<Arc<dyn File>> {
        let disk = Arc::clone(&self.disk);
        let path = self.path.clone();
        let file = match open {
            Some(file) => file,
            None => task::blocking(move || disk.open(&path, OpenMode::CreateOrOpen)).await?,
        };
        let is_new = file.is_empty()?;
        file.commit(vec![Bytes::from(text)], 0).await?;
        if let Some(dir) = self.path.parent().filter(|_| is_new) {
            self.disk.sync_dir(dir).await?;
        }
        Ok(file)
    }
}

fn encode<const N: usize>(numbers: [u64; N]) -> String {
    let text = format!(
        "1 {}",
        numbers.map(|number| format!("{number:020} ")).concat()
    );
    let crc = checksum(CrcAlgorithm::Crc32Iscsi, text.as_bytes());
    format!("{text}{crc:08x}\n")
}

fn decode<const N: usize>(bytes: &[u8]) -> Option<[u64; N]> {
    let text = String::from_utf8_lossy(bytes);
    let numbers = text
        .split(' ')
        .skip(1)
        .take(N)
        .map(|word| word.parse().ok());
    let numbers: [u64; N] = numbers.collect::<Option<Vec<_>>>()?.try_into().ok()?;
    text.starts_with(&encode(numbers)).then_some(numbers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_mark_is_decoded_and_any_flipped_bit_invalidates_it() {
        let stored = b"1 00000000000000000007 00000000000000001234 e73e247c\n";
        assert_eq!(encode([7, 1234]).as_bytes(), stored);
        assert_eq!(decode(stored), Some([7, 1234]));
        for bit in 0..stored.len() * 8 {
            let mut damaged = *stored;
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode::<2>(&damaged), None, "bit {bit}");
        }
    }
}
