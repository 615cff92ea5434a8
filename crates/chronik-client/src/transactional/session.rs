//! The requests of one transactional id to its coordinators, with retries.
//!
//! A request's version selects the transaction protocol (KIP-890), so protocol V1 limits the versions of
//! TxnOffsetCommit and EndTxn. The connection to a coordinator is kept until a request on it fails.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_protocol::generated as m;
use chronik_protocol::{Request, Str};
use chronik_types::{
    ErrorCode, PartitionId, ProducerEpoch, ProducerId, TransactionResult, TransactionVersion,
};

use super::GroupMetadata;
use crate::client::CoordinatorKey;
use crate::{Client, ClientError, Connection, GroupOffsets, ProducerIdentity};

/// The last version of AddPartitionsToTxn for clients; later ones are for brokers.
const ADD_PARTITIONS_VERSION_MAX: i16 = 3;
/// The last version of TxnOffsetCommit and of EndTxn in protocol V1.
const FIRST_PROTOCOL_VERSION_MAX: i16 = 4;
/// The maximum version of TxnOffsetCommit and EndTxn in protocol V2. For TxnOffsetCommit, v5 is the last version that
/// identifies topics by name. For EndTxn, v5 is the newest version.
const SECOND_PROTOCOL_VERSION_MAX: i16 = 5;

#[derive(Debug)]
pub(super) struct Session {
    client: Client,
    id: String,
    pub(super) protocol: TransactionVersion,
    timeout: Duration,
    /// The connections to coordinators, by group id. The key `None` stands for the transaction coordinator.
    coordinators: BTreeMap<Option<String>, Connection>,
    /// Whether a request without a successful response may have taken effect, or may still take effect. The flag is set
    /// before each request is sent, so that it stays set if the caller drops the future.
    pub(super) is_in_doubt: bool,
}

impl Session {
    pub(super) fn new(
        client: Client,
        id: &str,
        protocol: TransactionVersion,
        timeout: Duration,
    ) -> Self {
        Self {
            client,
            id: id.to_owned(),
            protocol,
            timeout,
            coordinators: BTreeMap::new(),
            is_in_doubt: false,
        }
    }

    /// Sends InitProducerId to get the next producer epoch. When `current` is given, the request fails if another
    /// producer has since taken over the transactional id.
    pub(super) async fn init_producer_id(
        &mut self,
        current: Option<ProducerIdentity>,
    ) -> Result<ProducerIdentity, ClientError> {
        let request = m::InitProducerIdRequest {
            transactional_id: Some(self.id.as_str().into()),
            transaction_timeout_ms: self.timeout.as_millis().try_into().unwrap_or(i32::MAX),
            producer_id: current.map_or(-1, |current| current.id.get()),
            producer_epoch: current.map_or(-1, |current| current.epoch.get()),
            ..Default::default()
        };
        let response = self.call(None, &request, i16::MAX, |response| response.error_code);
        let response = response.await?;
        Ok(identity(response.producer_id, response.producer_epoch))
    }

    pub(super) async fn add_partitions(
        &mut self,
        producer: ProducerIdentity,
        partitions: &BTreeSet<(String, PartitionId)>,
    ) -> Result<(), ClientError> {
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for (topic, partition) in partitions {
            topics.entry(topic).or_default().push(partition.get());
        }
        let topics = topics.into_iter().map(|(name, partitions)| {
            m::add_partitions_to_txn_request::AddPartitionsToTxnTopic {
                name: name.into(),
                partitions,
            }
        });
        let request = m::AddPartitionsToTxnRequest {
            transactions: Vec::new(),
            v3_and_below_transactional_id: self.id.as_str().into(),
            v3_and_below_producer_id: producer.id.get(),
            v3_and_below_producer_epoch: producer.epoch.get(),
            v3_and_below_topics: topics.collect(),
        };
        let added = self.call(None, &request, ADD_PARTITIONS_VERSION_MAX, |response| {
            let topics = response.results_by_topic_v3_and_below.iter();
            let partitions = topics.flat_map(|topic| &topic.results_by_partition);
            first_error(partitions.map(|partition| partition.partition_error_code))
        });
        added.await.map(drop)
    }

    pub(super) async fn add_offsets(
        &mut self,
        producer: ProducerIdentity,
        group: &str,
    ) -> Result<(), ClientError> {
        let request = m::AddOffsetsToTxnRequest {
            transactional_id: self.id.as_str().into(),
            producer_id: producer.id.get(),
            producer_epoch: producer.epoch.get(),
            group_id: group.into(),
        };
        let added = self.call(None, &request, i16::MAX, |response| response.error_code);
        added.await.map(drop)
    }

    pub(super) async fn commit_offsets(
        &mut self,
        producer: ProducerIdentity,
        group: &GroupMetadata,
        offsets: &GroupOffsets,
    ) -> Result<(), ClientError> {
        use m::txn_offset_commit_request::{
            TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
        };
        let mut topics: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for ((topic, partition), offset) in offsets {
            let partitions = topics.entry(topic).or_default();
            partitions.push(TxnOffsetCommitRequestPartition {
                partition_index: partition.get(),
                committed_offset: offset.get(),
                committed_leader_epoch: -1,
                committed_metadata: Some(Str::default()),
            });
        }
        let topics = topics
            .into_iter()
            .map(|(name, partitions)| TxnOffsetCommitRequestTopic {
                name: name.into(),
                partitions,
                ..Default::default()
            });
        let request = m::TxnOffsetCommitRequest {
            transactional_id: self.id.as_str().into(),
            group_id: group.group.as_str().into(),
            producer_id: producer.id.get(),
            producer_epoch: producer.epoch.get(),
            generation_id_or_member_epoch: group.generation.unwrap_or(-1),
            member_id: group.member_id.as_deref().unwrap_or_default().into(),
            group_instance_id: group.instance_id.as_deref().map(Str::from),
            topics: topics.collect(),
        };
        let committed = self.call(
            Some(&group.group),
            &request,
            self.version_max(),
            |response| {
                let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
                first_error(partitions.map(|partition| partition.error_code))
            },
        );
        committed.await.map(drop)
    }

    /// Ends the transaction. In protocol V2, returns the producer id and epoch for the next transaction.
    pub(super) async fn end(
        &mut self,
        producer: ProducerIdentity,
        result: TransactionResult,
    ) -> Result<Option<ProducerIdentity>, ClientError> {
        let request = m::EndTxnRequest {
            transactional_id: self.id.as_str().into(),
            producer_id: producer.id.get(),
            producer_epoch: producer.epoch.get(),
            committed: result.is_commit(),
        };
        let response = self.call(None, &request, self.version_max(), |response| {
            response.error_code
        });
        let response = response.await?;
        let next = identity(response.producer_id, response.producer_epoch);
        Ok((response.producer_id >= 0).then_some(next))
    }

    fn version_max(&self) -> i16 {
        match self.protocol {
            TransactionVersion::V1 => FIRST_PROTOCOL_VERSION_MAX,
            TransactionVersion::V2 => SECOND_PROTOCOL_VERSION_MAX,
        }
    }

    /// Sends a request to the coordinator of `group`, or to the transaction coordinator if `group` is `None`. Retries
    /// until the request succeeds, the request fails with a fatal error, or the client's retry timeout expires.
    async fn call<R: Request + 'static>(
        &mut self,
        group: Option<&str>,
        request: &R,
        version_max: i16,
        error_code: fn(&R::Response) -> i16,
    ) -> Result<R::Response, ClientError> {
        let mut retry = self.client.retry();
        loop {
            let error = match self
                .call_once(group, request, version_max, error_code)
                .await
            {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            if error.code() != Some(ErrorCode::ConcurrentTransactions) {
                self.coordinators.remove(&group.map(str::to_owned));
                // Use another node for the next FindCoordinator request, because the node that returned this
                // coordinator may be cut off from the cluster.
                self.client.prefer_another_node();
            }
            retry.again(error).await?;
        }
    }

    async fn call_once<R: Request + 'static>(
        &mut self,
        group: Option<&str>,
        request: &R,
        version_max: i16,
        error_code: fn(&R::Response) -> i16,
    ) -> Result<R::Response, ClientError> {
        let connection = self.connection(group).await?;
        let version = connection.pick_at_most(R::KEY, version_max)?;
        let was_in_doubt = std::mem::replace(&mut self.is_in_doubt, true);
        let result = connection
            .send(request, version)
            .await
            .and_then(|response| {
                let subject = group.unwrap_or(&self.id);
                ClientError::check(R::KEY, subject, error_code(&response), None)?;
                Ok(response)
            });
        self.is_in_doubt = was_in_doubt || result.as_ref().is_err_and(may_have_taken_effect);
        result
    }

    async fn connection(&mut self, group: Option<&str>) -> Result<Connection, ClientError> {
        let slot = group.map(str::to_owned);
        if let Some(open) = self.coordinators.get(&slot).filter(|c| !c.is_closed()) {
            return Ok(open.clone());
        }
        let key = group.map_or(CoordinatorKey::Transaction(&self.id), CoordinatorKey::Group);
        let connection = self.client.coordinator(key).await?;
        self.coordinators.insert(slot, connection.clone());
        Ok(connection)
    }
}

fn identity(id: i64, epoch: i16) -> ProducerIdentity {
    ProducerIdentity {
        id: ProducerId::new(id),
        epoch: ProducerEpoch::new(epoch),
    }
}

/// Picks the error code that best explains a failure. OPERATION_NOT_ATTEMPTED is picked only if there is no other
/// error, because it merely means that another partition failed.
fn first_error(codes: impl Iterator<Item = i16>) -> i16 {
    let failed = codes.filter(|code| *code != ErrorCode::None.code());
    let cause = failed.min_by_key(|code| *code == ErrorCode::OperationNotAttempted.code());
    cause.unwrap_or(ErrorCode::None.code())
}

/// Whether a failed request may have taken effect. This includes requests that failed with NOT_COORDINATOR or
/// COORDINATOR_NOT_AVAILABLE. A coordinator also returns these errors if it appends the request's record and then loses
/// the leadership of its shard.
fn may_have_taken_effect(error: &ClientError) -> bool {
    error.outcome_unknown()
        || matches!(
            error.code(),
            Some(ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable)
        )
}
