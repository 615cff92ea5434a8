//! Repairs corrupt ranges of this node's logs with batches from other replicas (decision 0016).
//!
//! A leader that finds damage also hands over its leadership, once. Keeps I1: nothing is deleted, and
//! a range that no replica can supply stays as it is and is tried again.
//! Absent: finding damage, which reads and the scrub do.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_io::task;
use chronik_log::{Damage, LogError, LogRead};
use chronik_types::{ChronikVersion, LeaderEpoch, NodeId, Offset};

use crate::broker::Broker;
use crate::peer::{Channel, PeerApiKey};
use crate::replica::partition::Partition;
use crate::replica::range_fetch::{RangeFetch, decode_response};
use crate::replica::replication::TopicIdPartition;

const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(8);
/// How often a fetch checks that the other replica's broker is still live.
const LIVENESS_INTERVAL: Duration = Duration::from_secs(1);

/// What was done for a damaged partition since it was last intact.
#[derive(Default)]
struct Episode {
    /// Only this epoch is given up, so that replicas that are all damaged do not take turns for ever.
    resigned_in: Option<LeaderEpoch>,
    /// The reason that was last logged for each range.
    failures: BTreeMap<Offset, String>,
}

/// Why a range was not repaired.
enum Failure {
    /// The log has changed, or needs a checkpoint first.
    Busy,
    /// Every other replica with all committed records lacks the range too.
    Lost,
    Other(String),
}

/// Runs until it is aborted. Has a timer only while something is corrupt.
pub(crate) async fn run(node: Arc<Broker>) {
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
        for log in logs.damaged_logs() {
            let key = (log.key().topic_id, log.key().partition);
            let mut episode = before.remove(&key).unwrap_or_default();
            if let Ok(partition) = node.replicas.get(key.0, key.1) {
                hand_over(&partition, &mut episode);
                repair_partition(&node, &partition, &mut episode).await;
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

async fn repair_partition(node: &Broker, partition: &Partition, episode: &mut Episode) {
    let mut logged = std::mem::take(&mut episode.failures);
    for finding in partition.log.findings() {
        let mut from = finding.from;
        let Err(failure) = repair_range(node, partition, &mut from).await else {
            continue;
        };
        partition
            .log
            .set_lost(from, matches!(failure, Failure::Lost));
        let reason = match failure {
            Failure::Busy => continue,
            Failure::Lost => "no other replica has the range intact".to_owned(),
            Failure::Other(reason) => reason,
        };
        if logged.remove(&from).as_ref() != Some(&reason) {
            tracing::error!(event = "segment_not_repaired", partition = %partition.name(), %from, upto = %finding.upto, reason, "cannot repair a corrupt range; it is kept, and the other records are still served");
        }
        episode.failures.insert(from, reason);
    }
}

/// Repairs a range piece by piece; `from` is moved to where the rest of it begins.
async fn repair_range(
    node: &Broker,
    partition: &Partition,
    from: &mut Offset,
) -> Result<(), Failure> {
    let first = *from;
    loop {
        let (log, offset) = (Arc::clone(&partition.log), *from);
        let located = task::blocking(move || log.locate_damage(offset)).await;
        let Some(damage) = located.map_err(|error| Failure::Other(error.to_string()))? else {
            return Ok(());
        };
        *from = damage.offsets.start;
        let (source, upto) = repair_piece(node, partition, &damage).await?;
        if upto == damage.offsets.end {
            tracing::warn!(event = "segment_repaired", partition = %partition.name(), from = %first, %upto, %source, "repaired a corrupt range with another replica's batches");
            return Ok(());
        }
        *from = upto;
    }
}

/// Tries the other replicas, those with all committed records first. Returns the one that supplied the
/// start of the range, and up to where.
async fn repair_piece(
    node: &Broker,
    partition: &Partition,
    damage: &Damage,
) -> Result<(NodeId, Offset), Failure> {
    let (image, key) = (node.image(), partition.key());
    let topic = image.topic_by_id(key.0);
    let registration = topic.and_then(|topic| topic.partition(key.1));
    let registration = registration.ok_or(Failure::Busy)?;
    let is_complete = |id: &NodeId| registration.isr.contains(id) || registration.elr.contains(id);
    let mut others = registration.replicas.clone();
    others.retain(|id| *id != node.config.node_id);
    others.sort_by_key(|id| !is_complete(id));
    if !others.is_empty() && !image.has_level(ChronikVersion::Operations) {
        let reason = "a repair needs chronik.version 2; finalise the upgrade";
        return Err(Failure::Other(reason.to_owned()));
    }
    // The epoch after the range comes second, because the other replica may not have that far. It helps
    // if recovery rebuilt the epochs without the corrupt batches.
    let end = damage.offsets.end;
    let requests = [Offset::new(end.get() - 1), end].map(|offset| RangeFetch {
        partition: key,
        offsets: damage.offsets.clone(),
        witness: partition.log.epoch_at(offset).map(|epoch| (offset, epoch)),
    });
    let attempts = requests
        .iter()
        .flat_map(|request| others.iter().map(move |other| (*other, request)));
    let attempts: Vec<_> = attempts.collect();
    let mut failure = Failure::Lost;
    for (other, request) in attempts {
        let intact = match fetch(node, other, request).await {
            Ok(Some(intact)) => intact,
            Err(reason) if is_complete(&other) => {
                failure = Failure::Other(format!("node {other}: {reason}"));
                continue;
            }
            Ok(None) | Err(_) => continue,
        };
        let upto = intact.next_offset;
        match partition.log.repair(damage.clone(), intact).await {
            Ok(()) => return Ok((other, upto)),
            Err(LogError::Corrupt(_)) => {}
            Err(LogError::Busy) => return Err(Failure::Busy),
            Err(error) => return Err(Failure::Other(error.to_string())),
        }
    }
    Err(failure)
}

async fn fetch(
    node: &Broker,
    other: NodeId,
    request: &RangeFetch,
) -> Result<Option<LogRead>, String> {
    let is_live = || {
        node.replicas
            .replication()
            .all_live_brokers()
            .contains_key(&other)
    };
    let not_live = || "the broker is not live".to_owned();
    let address = node.peers.address(other).filter(|_| is_live());
    let (address, body) = (address.ok_or_else(not_live)?, request.encode());
    let (channel, key) = (Channel::Control, PeerApiKey::RangeFetch);
    let mut call = node.peers.call(other, &address, channel, key, body);
    while is_live() {
        if let Ok(response) = tokio::time::timeout(LIVENESS_INTERVAL, &mut call).await {
            let response = response.map_err(|error| error.to_string())?;
            return decode_response(&response).map_err(|error| error.to_string());
        }
    }
    Err(not_live())
}
