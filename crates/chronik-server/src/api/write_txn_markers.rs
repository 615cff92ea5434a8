//! WriteTxnMarkers: v1-v2. Appends markers to partitions that this node leads.
//!
//! Operators use this API to abort a hanging transaction (KIP-664); coordinators use a peer message instead. The
//! response waits until the markers are replicated. Version notes: v2 names the transaction protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use chronik_controller::acl::{AclOperation, Resource};
use chronik_protocol::generated::write_txn_markers_request::WritableTxnMarker;
use chronik_protocol::generated::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use chronik_protocol::generated::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use chronik_types::{
    ErrorCode, PartitionId, ProducerEpoch, ProducerId, TopicName, TopicPartition,
    TransactionMarker, TransactionResult, TransactionVersion,
};

use super::{Access, Context, Handled, Handler};

pub(super) struct WriteTxnMarkers;

impl Handler for WriteTxnMarkers {
    type Request = WriteTxnMarkersRequest;
    const VERSIONS: RangeInclusive<i16> = 1..=2;
    const ACCESS: Access<WriteTxnMarkersRequest> = Access::IN_HANDLER;

    async fn handle(
        context: Context,
        request: WriteTxnMarkersRequest,
    ) -> Handled<WriteTxnMarkersResponse> {
        let markers = match check_access(&context).await {
            Ok(()) => write(&context, &request.markers).await,
            Err(code) => {
                let markers = request.markers.iter();
                markers.map(|marker| result(marker, |_, _| code)).collect()
            }
        };
        WriteTxnMarkersResponse { markers }.into()
    }
}

async fn check_access(context: &Context) -> Result<(), ErrorCode> {
    if !context.may(AclOperation::ClusterAction, Resource::CLUSTER) {
        context.authorize(AclOperation::Alter, Resource::CLUSTER)?;
    }
    Ok(())
}

async fn write(context: &Context, requested: &[WritableTxnMarker]) -> Vec<WritableTxnMarkerResult> {
    let markers: Vec<_> = requested.iter().map(read).collect();
    let node = &context.node;
    let codes = node.write_markers(node.config.node_id, &markers).await;
    let results = requested.iter().zip(&markers).zip(codes);
    let results = results.map(|((requested, (marker, partitions)), codes)| {
        let mut written = BTreeMap::new();
        for (partition, code) in partitions.iter().zip(codes) {
            audit(context, marker, partition, code);
            written.insert((partition.topic.as_str(), partition.partition.get()), code);
        }
        let unwritten = if has_producer(requested) {
            ErrorCode::UnknownTopicOrPartition
        } else {
            ErrorCode::InvalidRequest
        };
        result(requested, |topic, index| {
            written.get(&(topic, index)).copied().unwrap_or(unwritten)
        })
    });
    results.collect()
}

fn has_producer(marker: &WritableTxnMarker) -> bool {
    marker.producer_id >= 0 && marker.producer_epoch >= 0
}

/// Returns the marker and its distinct partitions, skipping invalid topic names. A marker without a producer gets no
/// partitions.
fn read(requested: &WritableTxnMarker) -> (TransactionMarker, Vec<TopicPartition>) {
    let marker = TransactionMarker {
        producer_id: ProducerId::new(requested.producer_id),
        producer_epoch: ProducerEpoch::new(requested.producer_epoch),
        coordinator_epoch: requested.coordinator_epoch,
        result: TransactionResult::from_committed(requested.transaction_result),
        version: TransactionVersion::from_level(requested.transaction_version.into()),
        decided_at: None,
    };
    let mut partitions = BTreeSet::new();
    for topic in requested.topics.iter().filter(|_| has_producer(requested)) {
        if let Ok(name) = TopicName::new(&topic.name) {
            partitions.extend(topic.partition_indexes.iter().map(|index| TopicPartition {
                topic: name.clone(),
                partition: PartitionId::new(*index),
            }));
        }
    }
    (marker, partitions.into_iter().collect())
}

fn audit(
    context: &Context,
    marker: &TransactionMarker,
    partition: &TopicPartition,
    code: ErrorCode,
) {
    let verb = if marker.result.is_commit() {
        "commit"
    } else {
        "abort"
    };
    let change = format!(
        "{verb} the transaction of producer {} in {partition}",
        marker.producer_id
    );
    context.audit_change(
        &change,
        if code == ErrorCode::None {
            Ok(())
        } else {
            Err(code)
        },
    );
}

fn result<'a>(
    marker: &'a WritableTxnMarker,
    code_of: impl Fn(&'a str, i32) -> ErrorCode,
) -> WritableTxnMarkerResult {
    let topics = marker.topics.iter().map(|topic| {
        let partitions = topic.partition_indexes.iter();
        let partitions = partitions.map(|index| WritableTxnMarkerPartitionResult {
            partition_index: *index,
            error_code: code_of(topic.name.as_str(), *index).code(),
        });
        WritableTxnMarkerTopicResult {
            name: topic.name.clone(),
            partitions: partitions.collect(),
        }
    });
    WritableTxnMarkerResult {
        producer_id: marker.producer_id,
        topics: topics.collect(),
    }
}
