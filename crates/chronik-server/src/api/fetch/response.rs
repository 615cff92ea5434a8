//! Builds a Fetch response from the status of each partition in the fetch set and from the records that were read.

use std::collections::BTreeSet;

use bytes::Bytes;
use chronik_protocol::generated::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchResponse, FetchableTopicResponse, LeaderIdAndEpoch,
    NodeEndpoint, PartitionData,
};
use chronik_types::{IsolationLevel, NodeId};

use super::super::{Completed, Context};
use super::read::Outcome;
use super::visit::Visitor;
use crate::broker::fetch_set::{Entry, Status};
use crate::replica::partition::Records;
use crate::telemetry::clients::Direction;

/// The approximate size of a partition's entry in a response, without its records.
const PARTITION_WIRE_BYTES: usize = 40;

/// Builds the response, and counts it in the metrics and the client's quota.
pub(super) fn build(
    visitor: &mut Visitor<'_>,
    session_id: i32,
    mut outcome: Outcome,
) -> Completed<FetchResponse> {
    let context = visitor.context;
    let reported = visitor
        .set
        .report(outcome.reads.keys().copied(), outcome.next_start());
    let set = &*visitor.set;
    let mut responses = Vec::new();
    let mut regions = Vec::new();
    let mut leaders = BTreeSet::new();
    let mut response_index = 0;
    let topic = |index: &usize| {
        let key = &set.entry(*index).key;
        (key.topic_id, &key.topic)
    };
    for indexes in reported.chunk_by(|a, b| topic(a) == topic(b)) {
        let mut partitions = Vec::with_capacity(indexes.len());
        for index in indexes {
            let mut data = without_records(visitor, set.entry(*index), &mut leaders);
            if let Some((partition, read)) = outcome.reads.remove(index) {
                partition.traffic.fetched(read.records.len());
                context.count_bytes(partition.key().0, Direction::Read, read.records.len());
                if let Some(listed) = &mut data.aborted_transactions {
                    listed.extend(read.aborted.iter().map(|aborted| AbortedTransaction {
                        producer_id: aborted.producer_id.get(),
                        first_offset: aborted.first_offset.get(),
                    }));
                }
                match read.records {
                    Records::Copied(records) => data.records = Some(records),
                    Records::ZeroCopy(region) => {
                        regions.resize(response_index, None);
                        regions.push(Some(region));
                    }
                }
            }
            partitions.push(data);
            response_index += 1;
        }
        let (topic_id, name) = topic(&indexes[0]);
        responses.push(FetchableTopicResponse {
            topic: name.clone(),
            topic_id,
            partitions,
        });
    }
    context.node.metrics.fetched(outcome.bytes);
    if let Some(quota) = &context.quota {
        quota.record_fetch(outcome.bytes + reported.len() * PARTITION_WIRE_BYTES);
    }
    let response = FetchResponse {
        session_id,
        responses,
        node_endpoints: endpoints(context, &leaders),
        ..FetchResponse::default()
    };
    Completed {
        regions,
        held: outcome.take_memory(reported.len()),
        ..response.into()
    }
}

/// Builds a partition's entry without its records. If the entry has a leader hint, adds that leader to `leaders`.
fn without_records(
    visitor: &Visitor<'_>,
    entry: &Entry,
    leaders: &mut BTreeSet<NodeId>,
) -> PartitionData {
    let offsets = entry.offsets();
    let mut data = PartitionData {
        partition_index: entry.key.partition,
        high_watermark: offsets.high_watermark,
        last_stable_offset: offsets.last_stable,
        log_start_offset: offsets.log_start,
        records: Some(Bytes::new()),
        ..PartitionData::default()
    };
    match entry.status() {
        Status::Served(_) => {}
        Status::Diverged(epoch, end) => {
            data.diverging_epoch = EpochEndOffset {
                epoch: epoch.get(),
                end_offset: end.get(),
            }
        }
        Status::Redirected(node) => data.preferred_read_replica = node.get(),
        Status::Failed(code, leader) => {
            data.error_code = code.code();
            if let Some(leader) = leader
                && let Some(node) = leader.node
                && visitor.context.version >= 12
            {
                leaders.insert(node);
                data.current_leader = LeaderIdAndEpoch {
                    leader_id: node.get(),
                    leader_epoch: leader.epoch.get(),
                };
            }
            return data;
        }
    }
    data.aborted_transactions = (visitor.isolation == IsolationLevel::ReadCommitted).then(Vec::new);
    data
}

fn endpoints(context: &Context, leaders: &BTreeSet<NodeId>) -> Vec<NodeEndpoint> {
    let node = &context.node;
    let leaders = leaders.iter().filter(|_| context.version >= 16);
    leaders
        .filter_map(|leader| node.broker(&node.image(), *leader, &context.connection.listener))
        .map(|broker| NodeEndpoint {
            node_id: broker.node.get(),
            host: broker.host.into(),
            port: i32::from(broker.port),
            rack: broker.rack.map(Into::into),
        })
        .collect()
}
