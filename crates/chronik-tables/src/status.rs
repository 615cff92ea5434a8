//! What a writer reports of one table.

use chronik_iceberg::Metadata;
use chronik_iceberg::manifest::Statistics;
use chronik_types::PartitionId;

use crate::Gap;
use crate::rows::ERROR_COLUMN_ID;

/// The table's property with [`Status::bad_rows`].
const BAD_ROWS: &str = "chronik.bad-rows";
/// The latest gaps that a status keeps.
const GAPS_MAX: usize = 100;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Status {
    /// `None` until the writer has read the table, as are the next three.
    pub rows: Option<i64>,
    /// The rows that were written with a `kafka_error`.
    pub bad_rows: Option<i64>,
    pub committed_ms: Option<i64>,
    /// The offsets up to the last stable ones that the table lacks, without the unavailable partitions.
    pub lag: Option<u64>,
    /// The partitions whose leaders did not respond.
    pub unavailable: Vec<PartitionId>,
    /// Since this writer took the table.
    pub gaps: Vec<Gap>,
    /// Why the latest round failed.
    pub error: Option<String>,
    /// Why the latest merge failed.
    pub merge_error: Option<String>,
    /// Why the latest removal of expired rows failed.
    pub retention_error: Option<String>,
    /// Why the latest sweep failed.
    pub sweep_error: Option<String>,
}

impl Status {
    /// Leaves the new ones in `gaps`.
    pub(crate) fn add_gaps(&mut self, gaps: &mut Vec<Gap>) {
        gaps.retain(|gap| !self.gaps.contains(gap));
        self.gaps.extend(&*gaps);
        self.gaps.drain(..self.gaps.len().saturating_sub(GAPS_MAX));
    }
}

pub(crate) fn bad_rows(metadata: &Metadata) -> i64 {
    let count = metadata.properties.get(BAD_ROWS);
    count.and_then(|count| count.parse().ok()).unwrap_or(0)
}

/// Adds those of a new file.
pub(crate) fn count_bad_rows(metadata: &mut Metadata, added: &Statistics) {
    let good = added.nulls.get(&ERROR_COLUMN_ID).unwrap_or(&added.rows);
    let count = bad_rows(metadata).saturating_add(added.rows - good);
    metadata
        .properties
        .insert(BAD_ROWS.to_owned(), count.to_string());
}
