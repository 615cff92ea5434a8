//! The state of the transaction that wrote a record.
//!
//! Below the last stable offset, a `read_committed` fetch lists the aborted transactions. Above it, only the producer's
//! next marker shows the outcome, so [`resolve`] reads ahead to the high watermark.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use chronik_client::{ClientError, Fetcher, PartitionRange, Start, Stop};
use chronik_types::{IsolationLevel, Offset, PartitionId, TransactionResult};

use super::content;
use super::lane::Lane;
use super::scanner::{RECORD_OVERHEAD_BYTES, fetcher_options};
use crate::api::Call;

const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Transaction {
    Committed,
    Aborted,
    Open,
    /// The record is above the last stable offset, and its transaction's marker has not been found. Holds the producer
    /// id.
    Pending(i64),
}

impl Transaction {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Committed => "committed",
            Self::Aborted => "aborted",
            Self::Open => "open",
            Self::Pending(_) => "pending",
        }
    }
}

/// The offsets of pending matches in ascending order, by partition and producer id.
type Waiting = BTreeMap<(PartitionId, i64), VecDeque<i64>>;
type Outcomes = BTreeMap<(PartitionId, i64), Transaction>;

/// Finds the transaction outcome of pending matches. A match stays pending if the search fails or would read more than
/// `bytes_max`.
pub(super) async fn resolve(call: &Call, lanes: &mut [Lane], bytes_max: usize) {
    let mut waiting = Waiting::new();
    let mut ranges = Vec::new();
    for lane in &*lanes {
        let pending = lane
            .found
            .iter()
            .filter_map(|found| match found.transaction {
                Some(Transaction::Pending(producer)) => Some((found.offset, producer)),
                _ => None,
            });
        let mut pending: Vec<_> = pending.collect();
        pending.sort_unstable();
        if let Some((first, _)) = pending.first() {
            ranges.push(PartitionRange {
                topic: call.topic.clone(),
                partition: lane.partition,
                start: Start::Offset(Offset::new(*first)),
                stop: Stop::HighWatermark,
            });
        }
        for (offset, producer) in pending {
            waiting
                .entry((lane.partition, producer))
                .or_default()
                .push_back(offset);
        }
    }
    if ranges.is_empty() {
        return;
    }
    let mut outcomes = Outcomes::new();
    let reading = read_markers(call, &ranges, waiting, &mut outcomes, bytes_max);
    let _ = tokio::time::timeout(RESOLVE_TIMEOUT, reading).await;
    for lane in lanes {
        for found in &mut lane.found {
            let outcome = outcomes.get(&(lane.partition, found.offset));
            found.transaction = outcome.copied().or(found.transaction);
        }
    }
}

async fn read_markers(
    call: &Call,
    ranges: &[PartitionRange],
    mut waiting: Waiting,
    outcomes: &mut Outcomes,
    bytes_max: usize,
) -> Result<(), ClientError> {
    let options = fetcher_options(IsolationLevel::ReadUncommitted, bytes_max as i64);
    let mut fetcher = Fetcher::open(call.cluster.client.clone(), ranges, options).await?;
    let mut bytes = 0;
    while let Some(record) = fetcher.next().await? {
        bytes += content::size(&record) + RECORD_OVERHEAD_BYTES;
        if bytes > bytes_max || waiting.is_empty() {
            return Ok(());
        }
        let Some(marker) = fetcher.transaction().filter(|batch| batch.is_marker) else {
            continue;
        };
        // The key of a marker is its version and its type, two bytes each.
        let abort = (TransactionResult::Abort as i16).to_be_bytes();
        let outcome = if record.key.is_some_and(|key| key.ends_with(&abort)) {
            Transaction::Aborted
        } else {
            Transaction::Committed
        };
        let key = (record.partition, marker.producer_id);
        let mut offsets = waiting.remove(&key).unwrap_or_default();
        let ended = offsets.partition_point(|offset| *offset < record.offset.get());
        outcomes.extend(
            offsets
                .drain(..ended)
                .map(|offset| ((key.0, offset), outcome)),
        );
        if !offsets.is_empty() {
            waiting.insert(key, offsets);
        }
    }
    for ((partition, _), offsets) in waiting {
        outcomes.extend(
            offsets
                .into_iter()
                .map(|offset| ((partition, offset), Transaction::Open)),
        );
    }
    Ok(())
}
