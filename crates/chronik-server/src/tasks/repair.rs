//! Repairs corrupt ranges of this node's logs with batches from other replicas, or else from the object store (decision
//! 0016).
//!
//! A leader that finds damage also hands over its leadership. It does not hand over a second time until the log has
//! been intact again. Upholds invariant I1: nothing is deleted. If neither a replica nor the store can supply a range,
//! the range stays as it is and the repair is retried. Out of scope: finding damage, which is done by reads and by the
//! scrub.
//!
//! The batches come from `replica/range_fetch.rs` or `remote/repair_source.rs`. If neither source has the range, an
//! operator can drop the range through `api/salvage_logs.rs`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_log::{Damage, LogError, LogRead};
use chronik_replication::Compacted;
use chronik_types::{AnyError, LeaderEpoch, NodeId, Offset};

use crate::broker::Broker;
use crate::peer::{Channel, PeerApiKey};
use crate::remote::StoreError;
use crate::replica::partition::Partition;
use crate::replica::range_fetch::{RangeFetch, decode_response};
use crate::replica::replication::TopicIdPartition;
use crate::services::Services;

const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(8);
/// How often a fetch checks that the other replica's broker is still live.
const LIVENESS_INTERVAL: Duration = Duration::from_secs(1);
/// Responses are collected up to this size before they are written. This keeps the number of writes low. Each write may
/// copy the whole segment, and the rest of the range is scanned again after each write.
const PIECE_BYTES: usize = 32 << 20;

/// The repair state of a damaged partition since it was last intact.
#[derive(Default)]
struct Episode {
    /// The leader epoch in which this node resigns because of the damage. The node does not resign in later epochs.
    /// Otherwise, if all replicas were damaged, they would pass the leadership around for ever.
    resigned_in: Option<LeaderEpoch>,
    /// The reason that was last logged for each range.
    failures: BTreeMap<Offset, String>,
}

/// One attempt to repair all corrupt ranges.
struct Round<'a> {
    node: &'a Services,
    /// The error of the store, if it has failed during this attempt. The store is then skipped for the remaining
    /// ranges, so that a hanging store delays the other repairs only once.
    store_failure: Option<String>,
}

/// Why a range was not repaired.
enum Failure {
    /// The log has changed, or needs a checkpoint first.
    Busy,
    /// The range is available neither from the store nor from another replica that has all committed records. The
    /// string gives the reason.
    Lost(&'static str),
    Other(String),
}

/// Runs until it is aborted. A timer runs only while a log is corrupt.
pub(crate) async fn run(node: Arc<Services>) {
    let logs = node.replicas.logs();
    let mut episodes: BTreeMap<TopicIdPartition, Episode> = BTreeMap::new();
    let mut pause = RETRY_MIN;
    loop {
        pause = tokio::select! {
            biased;
            () = logs.damage_found() => RETRY_MIN,
            () = tokio::time::sleep(pause), if !episodes.is_empty() => (pause * 2).min(RETRY_MAX),
        };
        let mut before = std::mem::take(&mut episodes);
        let mut round = Round {
            node: &node,
            store_failure: None,
        };
        for log in logs.damaged_logs() {
            let key = (log.key().topic_id, log.key().partition);
            let mut episode = before.remove(&key).unwrap_or_default();
            if let Ok(partition) = node.replicas.get(key.0, key.1) {
                hand_over(&partition, &mut episode);
                repair_partition(&mut round, &partition, &mut episode).await;
            }
            if !log.findings().is_empty() {
                episodes.insert(key, episode);
            }
        }
    }
}

fn hand_over(partition: &Partition, episode: &mut Episode) {
    if let Ok(positions) = partition.positions(None)
        && *episode.resigned_in.get_or_insert(positions.leader_epoch) == positions.leader_epoch
    {
        partition.resign();
    }
}

async fn repair_partition(round: &mut Round<'_>, partition: &Partition, episode: &mut Episode) {
    let mut logged = std::mem::take(&mut episode.failures);
    for finding in partition.corrupt_ranges() {
        let mut from = finding.from;
        let Err(failure) = repair_range(round, partition, &mut from).await else {
            round.node.reload_coordinator(partition);
            continue;
        };
        partition.set_range_lost(from, matches!(failure, Failure::Lost(_)));
        let reason = match failure {
            Failure::Busy => continue,
            Failure::Lost(reason) => reason.to_owned(),
            Failure::Other(reason) => reason,
        };
        if logged.remove(&from).as_ref() != Some(&reason) {
            tracing::error!(
                event = "segment_not_repaired",
                partition = %partition.name(),
                %from,
                upto = %finding.upto,
                reason,
                "cannot repair a corrupt range; it is kept, and the other records are still served. If neither a \
                 replica nor the backup has it, `chronik topic salvage {}` drops only this range",
                partition.topic
            );
        }
        episode.failures.insert(from, reason);
    }
}

/// Repairs a range piece by piece, and advances `from` to the first offset that is not repaired yet.
async fn repair_range(
    round: &mut Round<'_>,
    partition: &Partition,
    from: &mut Offset,
) -> Result<(), Failure> {
    let first = *from;
    loop {
        let planned = partition.plan_repair(*from).await;
        let Some((damage, end)) = planned.map_err(|error| Failure::Other(error.to_string()))?
        else {
            return Ok(());
        };
        *from = damage.offsets.start;
        let (source, upto) = match repair_piece(round.node, partition, &damage, end).await {
            Ok((replica, upto)) => (replica.to_string(), upto),
            Err(Failure::Busy) => return Err(Failure::Busy),
            Err(failure) => {
                let upto = Box::pin(repair_from_store(round, partition, &damage, end)).await?;
                ("store".to_owned(), upto.ok_or(failure)?)
            }
        };
        if upto == end {
            tracing::warn!(
                event = "segment_repaired",
                partition = %partition.name(),
                from = %first,
                %upto,
                %source,
                "repaired a corrupt range with the batches of another replica or the backup"
            );
            return Ok(());
        }
        *from = upto;
    }
}

/// Repairs a piece of the range from the store. Returns the offset up to which the range is repaired, or `None` if the
/// store lacks the range's start.
async fn repair_from_store(
    round: &mut Round<'_>,
    partition: &Partition,
    damage: &Damage,
    end: Offset,
) -> Result<Option<Offset>, Failure> {
    let node = round.node;
    let unavailable = |reason: &str| {
        Failure::Other(format!(
            "the backup may have the range, but its store cannot be read: {reason}"
        ))
    };
    if let Some(reason) = &round.store_failure {
        let is_backed_up = node.image().is_backed_up(&partition.topic);
        return if is_backed_up {
            Err(unavailable(reason))
        } else {
            Ok(None)
        };
    }
    let stored = node.remote.stored_log(partition).await;
    let Some(stored) =
        stored.map_err(|reason| unavailable(round.store_failure.insert(reason.to_string())))?
    else {
        return Ok(None);
    };
    let intact = match stored
        .read_for(partition, damage.offsets.start..end, PIECE_BYTES)
        .await
    {
        Ok(Some(intact)) => intact,
        Ok(None) | Err(StoreError::Damaged { .. }) => return Ok(None),
        Err(StoreError::Unavailable(reason)) => {
            return Err(unavailable(round.store_failure.insert(reason)));
        }
    };
    let upto = intact.next_offset;
    partition.note_source_removal(stored.removal_offset());
    match partition.repair(damage.clone(), intact).await {
        Ok(()) => Ok(Some(upto)),
        Err(LogError::Corrupt(_)) => Ok(None),
        Err(LogError::Busy) => Err(Failure::Busy),
        Err(error) => Err(Failure::Other(error.to_string())),
    }
}

/// Requests the corrupt range, up to `end`, from the other replicas. Returns the replica that supplied the first part
/// of the range, and the offset up to which the range is repaired.
async fn repair_piece(
    node: &Broker,
    partition: &Partition,
    damage: &Damage,
    end: Offset,
) -> Result<(NodeId, Offset), Failure> {
    let image = node.image();
    let key = partition.key();
    let topic = image.topic_by_id(key.0);
    let registration = topic.and_then(|topic| topic.partition(key.1));
    let registration = registration.ok_or(Failure::Busy)?;
    let is_complete = |id: &NodeId| registration.isr.contains(id) || registration.elr.contains(id);
    let mut others = registration.replicas.clone();
    others.retain(|id| *id != node.config.node_id);
    // Prepare two requests with different witnesses. A witness is an offset and its leader epoch, which the other
    // replica uses to check that both logs have the same history. The first request uses the last offset of the range.
    // The second request uses the offset after the range, which helps if recovery rebuilt this log's leader epochs
    // without the corrupt batches. That request comes second because the other replica may not have the offset after
    // the range.
    let requests = [Offset::new(end.get() - 1), end].map(|offset| RangeFetch {
        partition: key,
        offsets: damage.offsets.start..end,
        witness: partition.epoch_at(offset).map(|epoch| (offset, epoch)),
        compacted: None,
    });
    let mut failure = Failure::Lost("no other replica has the range intact");
    for (other, request) in attempts(&others, &requests, is_complete) {
        let fetch = |request| fetch(node, partition, other, request);
        // Skip the comparison of compaction states if both replicas have all committed records. Skipping is safe
        // because compaction never removes a tombstone that such a replica has not yet received.
        let compacted = if is_complete(&other) && is_complete(&node.config.node_id) {
            Compacted::MIXES_WITH_ANY
        } else {
            partition.compacted()
        };
        let request = RangeFetch {
            compacted: Some(compacted),
            ..request.clone()
        };
        let intact = match fetch_piece(request, fetch).await {
            Ok(Some(intact)) => intact,
            Err(reason) if is_complete(&other) => {
                failure = Failure::Other(format!("node {other}: {reason}"));
                continue;
            }
            Ok(None) | Err(_) => continue,
        };
        let upto = intact.next_offset;
        match partition.repair(damage.clone(), intact).await {
            Ok(()) => return Ok((other, upto)),
            Err(LogError::Corrupt(_)) => {}
            Err(LogError::Busy) => return Err(Failure::Busy),
            Err(error) => return Err(Failure::Other(error.to_string())),
        }
    }
    Err(failure)
}

/// Orders the attempts so that every request is tried on the complete replicas first. A complete replica has all
/// committed records. An incomplete replica is riskier: if this log's leader epochs are wrong, that replica might match
/// the wrong epochs and supply records that were never committed.
fn attempts<'a, R>(
    others: &[NodeId],
    requests: &'a [R],
    is_complete: impl Fn(&NodeId) -> bool,
) -> Vec<(NodeId, &'a R)> {
    let each = |request| others.iter().map(move |other| (*other, request));
    let mut attempts: Vec<_> = requests.iter().flat_map(each).collect();
    attempts.sort_by_key(|(other, _)| !is_complete(other));
    attempts
}

/// Fetches the first part of a range from one replica, and concatenates the responses up to [`PIECE_BYTES`].
async fn fetch_piece<F: Future<Output = Result<Option<LogRead>, AnyError>>>(
    mut request: RangeFetch,
    fetch: impl Fn(RangeFetch) -> F,
) -> Result<Option<LogRead>, AnyError> {
    let start = request.offsets.start;
    let mut batches = Vec::new();
    while !request.offsets.is_empty() && batches.len() < PIECE_BYTES {
        match fetch(request.clone()).await {
            Ok(Some(read)) if read.next_offset > request.offsets.start => {
                batches.extend_from_slice(&read.batches);
                request.offsets.start = read.next_offset;
            }
            Err(reason) if request.offsets.start == start => return Err(reason),
            Ok(_) | Err(_) => break,
        }
    }
    Ok((request.offsets.start > start).then(|| LogRead {
        batches: Bytes::from(batches),
        next_offset: request.offsets.start,
    }))
}

async fn fetch(
    node: &Broker,
    partition: &Partition,
    other: NodeId,
    request: RangeFetch,
) -> Result<Option<LogRead>, AnyError> {
    let is_live = || {
        node.replicas
            .replication()
            .all_live_brokers()
            .contains_key(&other)
    };
    let not_live = || "the broker is not live".to_owned();
    let address = node.peers.address(other).filter(|_| is_live());
    let address = address.ok_or_else(not_live)?;
    let body = request.encode();
    let channel = Channel::Control;
    let key = PeerApiKey::RangeFetch;
    let mut call = node.peers.call(other, &address, channel, key, body);
    while is_live() {
        if let Ok(response) = tokio::time::timeout(LIVENESS_INTERVAL, &mut call).await {
            let response = decode_response(&request, &response?)?;
            if let Some(removal) = response.removal.filter(|_| response.read.is_some()) {
                partition.note_source_removal(removal);
            }
            return Ok(response.read);
        }
    }
    Err(not_live().into())
}

#[cfg(test)]
mod tests {
    use chronik_types::{PartitionId, TopicId, Uuid};

    use super::*;

    #[test]
    fn complete_replicas_get_both_requests_before_any_other_gets_one() {
        let complete = NodeId::new(2);
        let stale = NodeId::new(3);
        let order = attempts(&[complete, stale], &[1, 2], |id| *id == complete);
        let expected = [(complete, &1), (complete, &2), (stale, &1), (stale, &2)];
        assert_eq!(order, expected);
    }

    #[tokio::test]
    async fn a_large_range_is_written_in_few_pieces_as_far_as_the_replica_has_it() {
        let batch = Bytes::from(vec![7; 256 << 10]);
        let fetch = |request: RangeFetch| {
            let read = (request.offsets.start.get() < 200).then(|| LogRead {
                batches: batch.clone(),
                next_offset: request.offsets.start.next(),
            });
            std::future::ready(Ok(read))
        };
        let mut request = RangeFetch {
            partition: (TopicId::new(Uuid::from_bytes([1; 16])), PartitionId::new(0)),
            offsets: Offset::ZERO..Offset::new(300),
            witness: None,
            compacted: None,
        };
        let mut pieces = Vec::new();
        while let Some(piece) = fetch_piece(request.clone(), fetch).await.unwrap() {
            pieces.push((piece.next_offset.get(), piece.batches.len() / batch.len()));
            request.offsets.start = piece.next_offset;
        }
        assert_eq!(pieces, [(128, 128), (200, 72)]);
    }
}
