//! Chooses the cut of a restore: the time as of which transactions and group offsets are restored. No I/O.
//!
//! All markers of a transaction have the time of its decision, and a partition that is covered up to some time has all
//! transactions that were decided by then. A restore therefore shows each transaction whole or not at all if it aborts
//! those that were decided after the earliest covered time (invariant I18).

use bytes::Bytes;
use chronik_protocol::{BatchIter, is_abort_marker, marker_batch, rewrite_base_offset_and_epoch};
use chronik_types::{
    ProducerEpoch, ProducerId, Timestamp, TransactionMarker, TransactionResult, TransactionVersion,
};
use chronik_variants::BrokenVariant;

use super::{PlannedTopic, TargetState};

/// A marker whose time is this far beyond the newest manifest comes from a wrong clock, so its time says nothing.
const CLOCK_SKEW_MS: i64 = 60_000;

/// Returns the topic whose backup decides the cut of the unfinished topics. A deleted topic decides only its own cut,
/// unless all topics are deleted. A topic whose backup has never been complete decides nothing.
pub(super) fn oldest<'a>(plan: impl Iterator<Item = &'a PlannedTopic>) -> Option<&'a PlannedTopic> {
    let whole = plan.filter(|topic| {
        topic.state != TargetState::Restored && topic.covered > Timestamp::default()
    });
    whole.min_by_key(|topic| (topic.original.deleted.is_some(), topic.cut, topic.covered))
}

/// Turns the commit markers from after `cut` into abort markers. `written` is the time of the partition's manifest.
pub(super) fn abort_later(batches: Bytes, cut: Timestamp, written: Timestamp) -> Bytes {
    let later =
        cut.as_millis().saturating_add(1)..=written.as_millis().saturating_add(CLOCK_SKEW_MS);
    let mut changed: Option<Vec<u8>> = None;
    let mut copied = 0;
    for (at, header) in BatchIter::new(&batches).map_while(Result::ok) {
        // Compaction replaces the base timestamp with the delete horizon, and may remove the marker's record.
        let is_later = header.is_control()
            && header.delete_horizon().is_none()
            && later.contains(&header.base_timestamp);
        let end = at + header.size();
        if !is_later
            || is_abort_marker(&batches.slice(at..end))
            || BrokenVariant::RestoreTearsTransactions.is_active()
        {
            continue;
        }
        let marker = TransactionMarker {
            producer_id: ProducerId::new(header.producer_id),
            producer_epoch: ProducerEpoch::new(header.producer_epoch),
            coordinator_epoch: 0,
            result: TransactionResult::Abort,
            version: TransactionVersion::V1,
            decided_at: None,
        };
        let changed = changed.get_or_insert_default();
        changed.extend_from_slice(&batches[copied..at]);
        let start = changed.len();
        changed.extend_from_slice(&marker_batch(
            &marker,
            Timestamp::from_millis(header.base_timestamp),
        ));
        rewrite_base_offset_and_epoch(
            &mut changed[start..],
            header.base_offset,
            header.partition_leader_epoch,
        );
        copied = end;
    }
    changed.map_or_else(
        || batches.clone(),
        |changed| [&changed, &batches[copied..]].concat().into(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commits_between_the_cut_and_the_manifest_are_aborted() {
        let times = [100, 101, 200, 60_201];
        let batches = times.into_iter().zip(0..).flat_map(|(time, offset)| {
            let marker = TransactionMarker {
                producer_id: ProducerId::new(7),
                producer_epoch: ProducerEpoch::new(3),
                coordinator_epoch: 0,
                result: TransactionResult::Commit,
                version: TransactionVersion::V2,
                decided_at: None,
            };
            let mut batch = marker_batch(&marker, Timestamp::from_millis(time)).to_vec();
            rewrite_base_offset_and_epoch(&mut batch, offset, 5);
            batch
        });
        let cut = abort_later(
            batches.collect(),
            Timestamp::from_millis(100),
            Timestamp::from_millis(200),
        );
        let found = BatchIter::new(&cut).map(Result::unwrap);
        let found: Vec<_> = found
            .map(|(at, header)| {
                (
                    header.base_offset,
                    is_abort_marker(&cut.slice(at..at + header.size())),
                )
            })
            .collect();
        assert_eq!(found, [(0, false), (1, true), (2, true), (3, false)]);
    }
}
