//! Inspects a table in the store, even if the table is turned off: its columns, and the number of rows before a given
//! time.

use std::time::Duration;

use chronik_iceberg::Metadata;
use chronik_io::task::blocking;
use chronik_protocol::generated::InspectTableResponse;
use tokio::time::timeout;

use super::Catalog;
use crate::Error;
use crate::rows::{self, TIMESTAMP_COLUMN_ID};
use crate::table::Table;
use crate::typed::Columns;

const TIME_MAX: Duration = Duration::from_secs(8);
/// Limits on the data files that are read for an exact row count. Only files with rows on both sides of the cutoff time
/// need to be read. Once either limit is reached, all rows of each further such file are counted as older than the
/// cutoff.
const READ_BYTES_MAX: i64 = 16 << 20;
const READ_FILES_MAX: usize = 16;

impl Catalog {
    /// Reads a table's location, columns and row counts. The error is the reason as text.
    pub async fn inspect(
        &self,
        topic: &str,
        before_ms: Option<i64>,
    ) -> Result<InspectTableResponse, String> {
        let _load = self
            .loads
            .try_acquire()
            .map_err(|_| "too many requests wait for the tables' store")?;
        let table = Table::new(&self.store, topic, self.rng.clone());
        let read = async {
            let metadata = table.load().await?;
            Ok::<_, Error>(InspectTableResponse {
                location: metadata.location().into(),
                rows: metadata.rows(),
                rows_before: match before_ms {
                    Some(time) => {
                        self.rows_before(&table, &metadata, time.saturating_mul(1_000))
                            .await?
                    }
                    None => 0,
                },
                columns: Columns::of(&metadata)?.list(),
                ..InspectTableResponse::default()
            })
        };
        let read = timeout(TIME_MAX, read)
            .await
            .map_err(|_| "the tables' store did not respond in time")?;
        read.map_err(|error| error.to_string())
    }

    /// Returns an upper bound on the number of rows whose timestamp is before `cutoff`.
    async fn rows_before(
        &self,
        table: &Table,
        metadata: &Metadata,
        cutoff: i64,
    ) -> Result<i64, Error> {
        let _turn = self.counts.acquire().await;
        let mut rows = 0;
        let mut bytes_left = READ_BYTES_MAX;
        let mut files_left = READ_FILES_MAX;
        for manifest in table.current(metadata).await?.manifests {
            for entry in table.live_files(Some(&manifest)).await? {
                let statistics = &entry.statistics;
                let Some(times) = statistics
                    .long_bounds(TIMESTAMP_COLUMN_ID)
                    .filter(|times| *times.start() < cutoff)
                else {
                    continue;
                };
                if *times.end() < cutoff || entry.bytes > bytes_left || files_left == 0 {
                    rows +=
                        statistics.rows - statistics.nulls.get(&TIMESTAMP_COLUMN_ID).unwrap_or(&0);
                    continue;
                }
                bytes_left -= entry.bytes;
                files_left -= 1;
                let stored = table.data_file(&entry).await?;
                let older = blocking(move || rows::older_than(stored, cutoff)).await;
                rows += older
                    .map_err(|cause| Error::Unreadable(entry.path, cause))?
                    .count();
            }
        }
        Ok(rows)
    }
}
