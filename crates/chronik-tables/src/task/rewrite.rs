//! Rewrites a file without some of its rows. A rewrite takes seconds, so it runs outside the thread that the tables
//! share.

use bytes::Bytes;
use chronik_iceberg::data_file::{DataFile, FileWriter, Selection};
use chronik_iceberg::manifest::Entry;
use chronik_iceberg::{Invalid, Metadata};
use chronik_io::task::blocking;

use super::Task;
use super::maintenance::bytes_of;
use crate::Error;
use crate::limits::Share;

impl Task {
    /// Reserves the memory for a file and its copy.
    pub(super) async fn reserve_for_rewrite(&self, entry: &Entry) -> Option<Share<'_>> {
        self.reserve(2 * bytes_of(std::slice::from_ref(entry)))
            .await
    }

    /// Copies a file without the `removed` rows. Returns `None` if no row is left.
    pub(super) async fn copy_without(
        &self,
        base: &Metadata,
        entry: &Entry,
        stored: Bytes,
        removed: Selection,
    ) -> Result<Option<DataFile>, Error> {
        let schema = base.schema().clone();
        let left = entry.statistics.rows - removed.count();
        if left == 0 {
            return Ok(None);
        }
        let copy = move || {
            let mut file = FileWriter::new(&schema)?;
            file.copy_without(stored, &removed)?;
            file.finish()
        };
        let file = self.compute(entry, copy).await?;
        assert_eq!(file.statistics.rows, left, "a rewrite keeps the other rows");
        Ok(Some(file))
    }

    /// Runs `work` on a blocking thread. A failure is attributed to the file of `entry`.
    pub(super) async fn compute<T: Send + 'static>(
        &self,
        entry: &Entry,
        work: impl FnOnce() -> Result<T, Invalid> + Send + 'static,
    ) -> Result<T, Error> {
        let _turn = self.shared.limits.rewrites.acquire().await;
        blocking(work)
            .await
            .map_err(|cause| Error::Unreadable(entry.path.clone(), cause))
    }
}
