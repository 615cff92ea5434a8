//! Writes transaction markers to the partitions that one node leads.
//!
//! A marker for `__consumer_offsets` goes through the group coordinator, which applies markers and offset commits in
//! the order of the log (invariant I9). A result without an error means that the marker is below the high watermark.

use bytes::Bytes;
use chronik_types::{
    AnyError, CONSUMER_OFFSETS, ErrorCode, NodeId, TopicPartition, TransactionMarker,
};
use futures_util::future::join_all;

use super::{COMMIT_TIMEOUT, CallFailed, wire};
use crate::broker::Broker;
use crate::peer::{Channel, PeerApiKey};

impl Broker {
    /// Makes `node` append each marker to the partitions that are listed for that marker. Returns one error code per
    /// marker and partition. If the node is down or fenced, every code is NOT_LEADER_OR_FOLLOWER.
    pub(crate) async fn write_markers(
        &self,
        node: NodeId,
        markers: &[(TransactionMarker, Vec<TopicPartition>)],
    ) -> Vec<Vec<ErrorCode>> {
        if node == self.config.node_id {
            return self.write_local_markers(markers).await;
        }
        let count = markers.iter().map(|(_, partitions)| partitions.len()).sum();
        let route = (Channel::Markers, PeerApiKey::WriteMarkers);
        let called = self.call_for_codes(node, route, wire::encode_markers(markers), count);
        let codes = match called.await {
            Ok(codes) => codes,
            Err(CallFailed::Unavailable) => vec![ErrorCode::NotLeaderOrFollower; count],
            Err(CallFailed::TimedOut) => vec![ErrorCode::RequestTimedOut; count],
        };
        let mut codes = codes.into_iter();
        let markers = markers.iter();
        let results =
            markers.map(|(_, partitions)| codes.by_ref().take(partitions.len()).collect());
        results.collect()
    }

    /// Serves a WriteMarkers request from a transaction coordinator on another node.
    pub(crate) async fn serve_write_markers(&self, body: &[u8]) -> Result<Bytes, AnyError> {
        let markers = wire::decode_markers(body)?;
        let codes = self.write_local_markers(&markers).await;
        Ok(wire::encode_codes(&codes.concat()))
    }

    async fn write_local_markers(
        &self,
        markers: &[(TransactionMarker, Vec<TopicPartition>)],
    ) -> Vec<Vec<ErrorCode>> {
        let image = self.image();
        let deadline = self.env.clock.now() + COMMIT_TIMEOUT;
        let mut to_logs = Vec::new();
        let mut to_groups = Vec::new();
        for (marker, partitions) in markers {
            let others = partitions
                .iter()
                .filter(|partition| !has_offsets(partition));
            to_logs.push((*marker, others.cloned().collect()));
            for offsets in partitions.iter().filter(|partition| has_offsets(partition)) {
                to_groups.push(self.groups.write_marker(&image, offsets.partition, *marker));
            }
        }
        let to_logs = self.replicas.append_markers(&image, &to_logs, deadline);
        let (of_groups, of_logs) = tokio::join!(biased; join_all(to_groups), to_logs);
        let mut of_groups = of_groups.into_iter();
        let mut of_logs = of_logs.into_iter().flatten();
        let mut next_code = |partition: &TopicPartition| {
            let code = if has_offsets(partition) {
                of_groups.next()
            } else {
                of_logs.next()
            };
            code.expect("every partition has a result")
        };
        let markers = markers.iter();
        let results =
            markers.map(|(_, partitions)| partitions.iter().map(&mut next_code).collect());
        results.collect()
    }
}

fn has_offsets(partition: &TopicPartition) -> bool {
    partition.topic.as_str() == CONSUMER_OFFSETS
}
