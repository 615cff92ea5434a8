//! Checks with a transaction's coordinator that partitions are in the transaction (KIP-890).
//!
//! Upholds invariant I8: without the check, a late write would open a transaction that no marker ends.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_types::{
    AnyError, ErrorCode, ProducerEpoch, ProducerId, TRANSACTION_STATE, TopicPartition,
    TransactionVersion,
};

use super::wire::{self, CheckPartitions};
use crate::broker::Broker;
use crate::peer::{Channel, PeerApiKey};

/// Under transaction version 2, a check is retried while the producer's previous transaction is still ending.
/// `CONCURRENT_RETRY_MAX` limits the total time of the retries, and `CONCURRENT_RETRY_BACKOFF` is the pause between
/// attempts. Both values are Kafka's defaults.
const CONCURRENT_RETRY_MAX: Duration = Duration::from_millis(100);
const CONCURRENT_RETRY_BACKOFF: Duration = Duration::from_millis(20);

impl Broker {
    /// Verifies that the partitions are in the producer's transaction. Under transaction version 2, adds them to the
    /// transaction instead. Returns one error code per partition. If the coordinator is down, is loading or has moved,
    /// the code is always COORDINATOR_NOT_AVAILABLE. If the producer is fenced, the code is INVALID_PRODUCER_EPOCH.
    pub(crate) async fn check_transaction_partitions(
        &self,
        transactional_id: &str,
        producer_id: ProducerId,
        producer_epoch: ProducerEpoch,
        partitions: &[TopicPartition],
        version: TransactionVersion,
    ) -> Vec<ErrorCode> {
        let request = CheckPartitions {
            transactional_id: transactional_id.to_owned(),
            producer_id,
            producer_epoch,
            version,
            partitions: partitions.to_vec(),
        };
        let clock = &self.env.clock;
        let started = clock.now();
        loop {
            let codes = self.check_with_coordinator(&request).await;
            let codes =
                codes.unwrap_or_else(|| vec![ErrorCode::CoordinatorNotAvailable; partitions.len()]);
            let elapsed = clock.now().since(started);
            let is_repeated = version == TransactionVersion::V2
                && codes.contains(&ErrorCode::ConcurrentTransactions)
                && elapsed < CONCURRENT_RETRY_MAX;
            if !is_repeated {
                let codes: Vec<_> = codes.into_iter().map(to_produce_error).collect();
                let error = codes.iter().find(|code| **code != ErrorCode::None);
                self.metrics
                    .verification(error.copied().unwrap_or(ErrorCode::None), elapsed);
                return codes;
            }
            clock
                .sleep_until(clock.now() + CONCURRENT_RETRY_BACKOFF)
                .await;
        }
    }

    /// Serves a CheckPartitions request from a partition leader on another node.
    pub(crate) async fn serve_check_partitions(&self, body: &[u8]) -> Result<Bytes, AnyError> {
        let request = CheckPartitions::decode(body)?;
        Ok(wire::encode_codes(&self.check_locally(&request).await))
    }

    /// Whether this node may respond to an OffsetFetch with `require_stable`. During a network partition, another node
    /// may have replaced this node as the group coordinator. This node then lacks the offsets of transactions that have
    /// committed since. A metadata read barrier prevents a stale response: either this node learns that it was
    /// replaced, or the barrier fails.
    pub(crate) async fn confirm_stable_offsets(self: &Arc<Self>) -> bool {
        let has_transactions = self.image().topic(TRANSACTION_STATE).is_some();
        !has_transactions || Box::pin(self.confirm_metadata_with_majority()).await
    }

    /// Sends the check to the transaction's coordinator, on this node or another one. Returns `None` if there is no
    /// coordinator or it does not respond.
    async fn check_with_coordinator(&self, request: &CheckPartitions) -> Option<Vec<ErrorCode>> {
        let image = self.image();
        let shard = self
            .transactions
            .partition_for(&image, &request.transactional_id)
            .ok()?;
        let node = image.topic(TRANSACTION_STATE)?.partition(shard)?.leader?;
        if node == self.config.node_id {
            return Some(self.check_locally(request).await);
        }
        let route = (Channel::Verification, PeerApiKey::CheckPartitions);
        let called = self.call_for_codes(node, route, request.encode(), request.partitions.len());
        called.await.ok()
    }

    async fn check_locally(&self, request: &CheckPartitions) -> Vec<ErrorCode> {
        let image = self.image();
        let checked = self.transactions.check_partitions(
            &image,
            &request.transactional_id,
            request.producer_id,
            request.producer_epoch,
            &request.partitions,
            request.version,
        );
        checked.await
    }
}

/// Translates the coordinator's error code for use in a produce response. Without the translation, the producer would
/// assume that the code refers to the partition leader.
const fn to_produce_error(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        ErrorCode::NotCoordinator | ErrorCode::CoordinatorLoadInProgress => {
            ErrorCode::CoordinatorNotAvailable
        }
        code => code,
    }
}
