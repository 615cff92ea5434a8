//! Collects the log tails (end offset and recent leader epochs) of replicas, so that the controller can compare them in
//! a pending leader election. The message needs level 16 of `chronik.version`.
//!
//! ```text
//! request:  version u8, list of (topic id, partition i32)
//! response: version u8, list of log tails in the order of the request
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_controller::{LogTail, PendingElection};
use chronik_types::{AnyError, NodeId, Offset};

use super::Broker;
use super::message_format::MessageFormat;
use crate::peer::{Channel, PeerApiKey};
use crate::replica::replication::TopicIdPartition;

const FORMAT: MessageFormat = MessageFormat {
    what: "a message about log tails",
    version: 0,
};
const RESPONSE_MAX: Duration = Duration::from_secs(3);
/// The number of recent leader epochs that a log tail lists. Older epochs are not needed, because a replica that is
/// behind by more epochs has lost more than just its most recent writes.
const EPOCHS_MAX: usize = 8;

/// Returns the log tails from the nodes that respond in time.
pub(crate) async fn collect(
    node: &Arc<Broker>,
    elections: &[PendingElection],
) -> BTreeMap<(NodeId, TopicIdPartition), LogTail> {
    let mut wanted = BTreeMap::<_, Vec<_>>::new();
    for election in elections {
        for replica in election.nodes() {
            wanted
                .entry(replica)
                .or_default()
                .push((election.topic, election.partition));
        }
    }
    let me = node.config.node_id;
    let own = wanted.remove(&me).unwrap_or_default();
    let requests = wanted
        .iter()
        .map(|(replica, logs)| (*replica, FORMAT.encode_partitions(logs)));
    let mut tails = BTreeMap::new();
    for (replica, response) in node
        .peers
        .call_all(
            (Channel::Control, PeerApiKey::LogTails),
            requests.collect(),
            RESPONSE_MAX,
        )
        .await
    {
        let reported = FORMAT
            .decode(&response, |r| r.list(LogTail::read))
            .unwrap_or_default();
        tails.extend(
            wanted[&replica]
                .iter()
                .map(|log| (replica, *log))
                .zip(reported),
        );
    }
    tails.extend(own.into_iter().map(|log| ((me, log), tail_of(node, log))));
    tails
}

/// Responds to the controller's request for log tails.
pub(crate) fn respond(node: &Broker, body: &[u8]) -> Result<Bytes, AnyError> {
    let logs = FORMAT.decode_partitions(body)?;
    Ok(FORMAT.encode(|w| w.list(logs.iter(), |w, log| tail_of(node, *log).write(w))))
}

fn tail_of(node: &Broker, key: TopicIdPartition) -> LogTail {
    let mut tail = LogTail {
        end: node.log_end(key),
        log_start: Offset::ZERO,
        is_intact: true,
        epoch_ends: Vec::new(),
    };
    let Some(log) = node.replicas.logs().get(key.0, key.1) else {
        return tail;
    };
    let offsets = log.offsets();
    tail.log_start = offsets.log_start;
    tail.is_intact = log.findings().is_empty();
    // Report no epochs for a replica that is being rebuilt. If that replica were elected, it would lead with its old
    // log, so the epochs of the partly rebuilt log are irrelevant.
    if !log.cleanup_offsets().has_old_log {
        let mut end = offsets.durable_end;
        for (epoch, start) in log.epochs().into_iter().rev().take(EPOCHS_MAX) {
            tail.epoch_ends.push((epoch, end));
            end = end.min(start);
        }
    }
    tail
}
