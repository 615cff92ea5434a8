//! Transactions as their coordinators see them: listing, describing and fencing.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_io::task::BoxFuture;
use chronik_protocol::ApiKey;
use chronik_protocol::generated as m;
use chronik_types::{
    CollectBTree, ErrorCode, NodeId, PartitionId, ProducerEpoch, ProducerId, Timestamp,
    TransactionVersion,
};

use super::admin::first;
use super::coordinator::CoordinatorKey::Transaction;
use super::{Client, IfMissing, ProducerIdentity};
use crate::ClientError;
use crate::connection::api_versions_request;

/// Which transactional ids to list. The default lists all.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TransactionFilter {
    /// Lists only transactions in one of these states, given by Kafka's names.
    pub states: Vec<String>,
    /// Lists only transactional ids with one of these producer ids.
    pub producer_ids: Vec<ProducerId>,
    /// Lists only transactional ids whose latest transaction started longer ago than this.
    pub min_duration: Option<Duration>,
}

/// A transactional id in a list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedTransaction {
    /// The transactional id.
    pub transactional_id: String,
    /// The current producer id.
    pub producer_id: ProducerId,
    /// Kafka's name for the transaction's state, such as `Ongoing`.
    pub state: String,
    /// The transaction coordinator.
    pub coordinator: NodeId,
}

/// A transactional id with its latest transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedTransaction {
    /// The transactional id.
    pub transactional_id: String,
    /// Kafka's name for the transaction's state, such as `Ongoing`.
    pub state: String,
    /// The current producer id and epoch.
    pub producer: ProducerIdentity,
    /// How long a transaction may be open.
    pub timeout: Duration,
    /// When the latest transaction started.
    pub started: Option<Timestamp>,
    /// The partitions that still need a marker, limited to the topics that the caller may describe.
    pub partitions: BTreeSet<(String, PartitionId)>,
    /// The address of the transaction coordinator.
    pub coordinator: String,
}

impl Client {
    /// The transaction protocol of the cluster's finalised `transaction.version`.
    pub fn transaction_version(&self) -> BoxFuture<'_, Result<TransactionVersion, ClientError>> {
        Box::pin(async move {
            self.feature_level(TransactionVersion::NAME)
                .await
                .map(TransactionVersion::from_level)
        })
    }

    /// The finalised level of a feature; 0 if the cluster has none.
    pub fn feature_level<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<i16, ClientError>> {
        Box::pin(async move {
            let request = api_versions_request();
            self.try_any(&request, |response| {
                ClientError::check(ApiKey::ApiVersions, "", response.error_code, None)?;
                let mut features = response.finalized_features.iter();
                let found = features.find(|feature| feature.name.as_str() == name);
                Ok(found.map_or(0, |feature| feature.max_version_level))
            })
            .await
        })
    }

    /// Lists the transactional ids that the caller may describe, from all nodes and sorted by id.
    pub fn list_transactions<'a>(
        &'a self,
        filter: &'a TransactionFilter,
    ) -> BoxFuture<'a, Result<Vec<ListedTransaction>, ClientError>> {
        Box::pin(async move {
            let mut retry = self.retry();
            loop {
                match self.list_transactions_once(filter).await {
                    Err(error) => retry.again(error).await?,
                    done => return done,
                }
            }
        })
    }

    async fn list_transactions_once(
        &self,
        filter: &TransactionFilter,
    ) -> Result<Vec<ListedTransaction>, ClientError> {
        let millis = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        let request = m::ListTransactionsRequest {
            state_filters: filter.states.iter().map(Into::into).collect(),
            producer_id_filters: filter.producer_ids.iter().map(|id| id.get()).collect(),
            duration_filter: filter.min_duration.map_or(-1, millis),
            transactional_id_pattern: None,
        };
        let cluster = self.refresh(Some(&[]), IfMissing::Fail).await?;
        let mut listed = Vec::new();
        for (node, broker) in &cluster.brokers {
            let response = self.connection(&broker.addr).await?.ask(&request).await?;
            ClientError::check(ApiKey::ListTransactions, "", response.error_code, None)?;
            if !response.unknown_state_filters.is_empty() {
                return Err(ClientError::Options("unknown transaction state"));
            }
            for found in response.transaction_states {
                listed.push(ListedTransaction {
                    transactional_id: found.transactional_id.to_string(),
                    producer_id: ProducerId::new(found.producer_id),
                    state: found.transaction_state.to_string(),
                    coordinator: *node,
                });
            }
        }
        listed.sort_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
        Ok(listed)
    }

    /// Describes a transactional id; `None` if its coordinator does not know it.
    pub fn describe_transaction<'a>(
        &'a self,
        id: &'a str,
    ) -> BoxFuture<'a, Result<Option<DescribedTransaction>, ClientError>> {
        Box::pin(async move {
            let api = ApiKey::DescribeTransactions;
            let request = m::DescribeTransactionsRequest {
                transactional_ids: vec![id.into()],
            };
            let described =
                self.call_coordinator(Transaction(id), &request, i16::MAX, |response| {
                    let found = first(api, id, response.transaction_states)?;
                    if found.error_code == ErrorCode::TransactionalIdNotFound.code() {
                        return Ok(None);
                    }
                    ClientError::check(api, id, found.error_code, None)?;
                    Ok(Some(found))
                });
            let (coordinator, Some(found)) = described.await? else {
                return Ok(None);
            };
            let partitions = found.topics.iter().flat_map(|topic| {
                let ids = topic.partitions.iter();
                ids.map(|id| (topic.topic.to_string(), PartitionId::new(*id)))
            });
            let started = found.transaction_start_time_ms;
            Ok(Some(DescribedTransaction {
                transactional_id: id.to_owned(),
                state: found.transaction_state.to_string(),
                producer: ProducerIdentity {
                    id: ProducerId::new(found.producer_id),
                    epoch: ProducerEpoch::new(found.producer_epoch),
                },
                timeout: Duration::from_millis(
                    found.transaction_timeout_ms.try_into().unwrap_or(0),
                ),
                started: (started >= 0).then(|| Timestamp::from_millis(started)),
                partitions: partitions.collect_btree(),
                coordinator,
            }))
        })
    }

    /// Fences the producer of a transactional id, and waits until its open transaction is aborted.
    /// A transaction that is already committing completes. Creates the id if it does not exist.
    pub fn fence_producer<'a>(
        &'a self,
        id: &'a str,
    ) -> BoxFuture<'a, Result<ProducerIdentity, ClientError>> {
        Box::pin(async move {
            let request = m::InitProducerIdRequest {
                transactional_id: Some(id.into()),
                // Use the smallest timeout, so that every broker accepts it. No transaction ever runs with this
                // timeout.
                transaction_timeout_ms: 1,
                ..Default::default()
            };
            let fenced = self.call_coordinator(Transaction(id), &request, i16::MAX, |response| {
                ClientError::check(ApiKey::InitProducerId, id, response.error_code, None)?;
                Ok(ProducerIdentity {
                    id: ProducerId::new(response.producer_id),
                    epoch: ProducerEpoch::new(response.producer_epoch),
                })
            });
            Ok(fenced.await?.1)
        })
    }
}
