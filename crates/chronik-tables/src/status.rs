//! The status that a writer reports for one table.

use std::time::Duration;

use chronik_iceberg::Metadata;
use chronik_iceberg::manifest::Statistics;
use chronik_protocol::generated::describe_tables_response::{
    SecondColumn, TableGap, TablePosition, TableReport,
};
use chronik_types::{Instant, PartitionId, TopicId, Uuid};

use crate::erasure;
use crate::progress::{Gap, Progress};
use crate::rows::ERROR_COLUMN_ID;
use crate::typed::Columns;

/// The table property that counts the rows that were written with a `kafka_error`.
const BAD_ROWS: &str = "chronik.bad-rows";
/// The table property that holds the time at which the latest row with a `kafka_error` was written.
const BAD_ROW_MS: &str = "chronik.bad-row-ms";
/// The table property that holds the latest gaps: `partition:from:to:time in milliseconds`, separated by commas.
const GAPS: &str = "chronik.gaps";
const GAPS_MAX: usize = 20;
/// The maximum number of second columns in a report. A second column is added when a field changes its type.
/// InspectTable returns all columns.
const SECOND_COLUMNS_MAX: usize = 50;
/// A table is behind if it has not caught up for two intervals plus this margin.
const BEHIND_MARGIN: Duration = Duration::from_secs(60);

pub(crate) struct Status {
    /// When the table was assigned to this writer.
    assigned_at: Instant,
    interval: Duration,
    history: Duration,
    /// The report fields that come from the table's newest version.
    stored: TableReport,
    /// The table needs no record below these positions, so replicas may delete those records.
    pub(crate) progress: Option<Progress>,
    /// The number of offsets that the table lacks up to the last stable offsets, excluding the unavailable partitions.
    pub(crate) lag: Option<u64>,
    /// The table has every record that a `read_committed` consumer could read at this time.
    pub(crate) caught_up: Option<Instant>,
    /// The table has every record that was committed at this time, including those behind a transaction that was still
    /// open.
    pub(crate) complete: Option<Instant>,
    /// The partitions whose leaders did not respond in the last two rounds.
    pub(crate) unavailable: Vec<PartitionId>,
    /// The id of the topic whose rows the table holds, if it differs from the assigned topic.
    pub(crate) other_topic: Option<TopicId>,
    /// Why the latest round failed.
    pub(crate) error: Option<String>,
    pub(crate) merge_error: Option<String>,
    pub(crate) retention_error: Option<String>,
    pub(crate) sweep_error: Option<String>,
}

impl Status {
    pub(crate) fn new(assigned_at: Instant, interval: Duration, history: Duration) -> Self {
        Self {
            assigned_at,
            interval,
            history,
            stored: TableReport::default(),
            lag: None,
            progress: None,
            caught_up: None,
            complete: None,
            unavailable: Vec::new(),
            other_topic: None,
            error: None,
            merge_error: None,
            retention_error: None,
            sweep_error: None,
        }
    }

    pub(crate) fn observe(&mut self, newest: &Metadata) {
        let columns = Columns::of(newest)
            .map(|columns| columns.list())
            .unwrap_or_default();
        let seconds = columns.into_iter().filter_map(|column| {
            Some(SecondColumn {
                first_column: column.first_column?,
                name: column.name,
            })
        });
        let history_ms = self.history.as_millis().try_into().unwrap_or(i64::MAX);
        self.stored = TableReport {
            second_columns: seconds.take(SECOND_COLUMNS_MAX).collect(),
            erased_until_ms: erasure::unswept_since_ms(newest)
                .map_or(-1, |since| since.saturating_add(history_ms)),
            rows: newest.rows(),
            bad_rows: bad_rows(newest),
            bad_row_ms: newest
                .properties
                .get(BAD_ROW_MS)
                .and_then(|time| time.parse().ok())
                .unwrap_or(0),
            committed_ms: if newest.version() > 0 {
                newest.last_updated_ms()
            } else {
                -1
            },
            gaps: gap_texts(newest).filter_map(parse_gap).collect(),
            ..TableReport::default()
        };
    }

    /// The time at which the last snapshot with erased rows expires. Returns `None` once its files have been deleted.
    pub(crate) fn erased_until_ms(&self) -> Option<i64> {
        Some(self.stored.erased_until_ms).filter(|time| *time >= 0)
    }

    pub(crate) fn report(&self, topic: &str, now: Instant) -> TableReport {
        let signed = |count: u128| i64::try_from(count).unwrap_or(i64::MAX);
        let maintenance = [
            ("merge", &self.merge_error),
            ("removal of expired rows", &self.retention_error),
            ("sweep", &self.sweep_error),
        ];
        let upkeep_error = maintenance
            .into_iter()
            .find_map(|(step, error)| Some(format!("{step}: {}", error.as_ref()?)));
        TableReport {
            name: topic.into(),
            topic_id: self
                .progress
                .as_ref()
                .map_or(Uuid::ZERO, |progress| progress.topic_id.get()),
            positions: self
                .progress
                .iter()
                .flat_map(|progress| &progress.positions)
                .map(|(partition, position)| TablePosition {
                    partition: partition.get(),
                    offset: position.offset.get(),
                })
                .collect(),
            lag_offsets: self.lag.map_or(-1, |lag| signed(lag.into())),
            complete_age_ms: self
                .complete
                .map_or(-1, |at| signed(now.since(at).as_millis())),
            has_caught_up: self.caught_up.is_some(),
            is_behind: now.since(self.caught_up.unwrap_or(self.assigned_at))
                > 2 * self.interval + BEHIND_MARGIN,
            unavailable_partitions: self.unavailable.iter().map(|id| id.get()).collect(),
            error: self.error.clone().map(Into::into),
            upkeep_error: upkeep_error.map(Into::into),
            other_topic_id: self.other_topic.map_or(Uuid::ZERO, TopicId::get),
            ..self.stored.clone()
        }
    }
}

pub(crate) fn bad_rows(metadata: &Metadata) -> i64 {
    let count = metadata.properties.get(BAD_ROWS);
    count.and_then(|count| count.parse().ok()).unwrap_or(0)
}

/// Adds the bad rows of a new file to the count in the table's properties.
pub(crate) fn count_bad_rows(metadata: &mut Metadata, added: &Statistics, now_ms: i64) {
    let good = added.nulls.get(&ERROR_COLUMN_ID).unwrap_or(&added.rows);
    if added.rows > *good {
        metadata
            .properties
            .insert(BAD_ROW_MS.to_owned(), now_ms.to_string());
    }
    let count = bad_rows(metadata).saturating_add(added.rows - good);
    metadata
        .properties
        .insert(BAD_ROWS.to_owned(), count.to_string());
}

/// Adds gaps to the table's properties. They are committed together with the positions that skip them, so that every
/// later writer reports them too.
pub(crate) fn add_gaps(metadata: &mut Metadata, gaps: &[Gap], now_ms: i64) {
    if gaps.is_empty() {
        return;
    }
    let text = |gap: &Gap| format!("{}:{}:{}:{now_ms}", gap.partition, gap.from, gap.to);
    let all = gap_texts(metadata).map(str::to_owned);
    let all: Vec<_> = all.chain(gaps.iter().map(text)).collect();
    let latest = all[all.len().saturating_sub(GAPS_MAX)..].join(",");
    metadata.properties.insert(GAPS.to_owned(), latest);
}

fn gap_texts(metadata: &Metadata) -> impl Iterator<Item = &str> {
    let list = metadata.properties.get(GAPS);
    list.into_iter().flat_map(|list| list.split(','))
}

fn parse_gap(text: &str) -> Option<TableGap> {
    let mut parts = text.split(':');
    Some(TableGap {
        partition: parts.next()?.parse().ok()?,
        from: parts.next()?.parse().ok()?,
        to: parts.next()?.parse().ok()?,
        found_ms: parts.next()?.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use chronik_types::Offset;

    use super::*;

    #[test]
    fn a_stored_gap_is_reported_until_later_ones_displace_it() {
        let mut metadata = Metadata::new("s3://lake/t", [0; 16], crate::rows::first_schema());
        metadata
            .properties
            .insert(GAPS.to_owned(), "3:10:25:1700000000000".to_owned());
        let reported = |metadata: &Metadata| {
            let mut status = Status::new(Instant::default(), Duration::ZERO, Duration::ZERO);
            status.observe(metadata);
            let gaps = status.report("t", Instant::default()).gaps.into_iter();
            gaps.map(|gap| (gap.partition, gap.from, gap.to, gap.found_ms))
                .collect::<Vec<_>>()
        };
        let gap = Gap {
            partition: PartitionId::new(1),
            from: Offset::new(9),
            to: Offset::new(4),
        };
        add_gaps(&mut metadata, &[gap], 7);
        assert_eq!(
            reported(&metadata),
            [(3, 10, 25, 1_700_000_000_000), (1, 9, 4, 7)]
        );
        add_gaps(&mut metadata, &[gap; GAPS_MAX], 8);
        assert_eq!(reported(&metadata), [(1, 9, 4, 8); GAPS_MAX]);
    }
}
