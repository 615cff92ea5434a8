//! Describes producers as partition leaders see them (DescribeProducers), and lets an operator abort a transaction by
//! writing a marker.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_io::task::BoxFuture;
use chronik_protocol::ApiKey;
use chronik_protocol::generated::describe_producers_request::TopicRequest;
use chronik_protocol::generated::describe_producers_response::ProducerState;
use chronik_protocol::generated::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use chronik_protocol::generated::{
    DescribeProducersRequest, DescribeProducersResponse, WriteTxnMarkersRequest,
};
use chronik_types::{
    CollectBTree, Offset, PartitionId, ProducerEpoch, ProducerId, Sequence, Timestamp,
};
use tokio::task::JoinSet;

use super::admin::first;
use super::{Client, IfMissing, ProducerIdentity, find_leader};
use crate::{ClientError, Cluster};

/// A producer that a partition has state for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ActiveProducer {
    /// The producer's id and its latest epoch in this partition.
    pub identity: ProducerIdentity,
    /// The sequence number of the producer's last record.
    pub last_sequence: Option<Sequence>,
    /// The timestamp of the producer's last batch.
    pub last_timestamp: Option<Timestamp>,
    /// The coordinator epoch of the producer's last transaction marker.
    pub coordinator_epoch: Option<i32>,
    /// The first offset of the producer's open transaction.
    pub transaction_start: Option<Offset>,
}

impl ActiveProducer {
    fn new(state: &ProducerState) -> Self {
        let time = state.last_timestamp;
        let start = state.current_txn_start_offset;
        Self {
            identity: ProducerIdentity {
                id: ProducerId::new(state.producer_id),
                epoch: ProducerEpoch::new(state.producer_epoch.try_into().unwrap_or(i16::MAX)),
            },
            last_sequence: (state.last_sequence >= 0).then(|| Sequence::new(state.last_sequence)),
            last_timestamp: (time >= 0).then(|| Timestamp::from_millis(time)),
            coordinator_epoch: (state.coordinator_epoch >= 0).then_some(state.coordinator_epoch),
            transaction_start: (start >= 0).then(|| Offset::new(start)),
        }
    }
}

/// Which producers a request is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Wanted {
    All,
    /// Only producers with an open transaction. Apache Kafka and earlier Chronik releases ignore this filter and return
    /// all producers.
    InTransactions,
}

type Described = BTreeMap<(String, PartitionId), Result<Vec<ActiveProducer>, ClientError>>;

type ProducersByPartition = BTreeMap<(String, PartitionId), Vec<ActiveProducer>>;

impl Client {
    /// The producers of each of these partitions.
    pub fn describe_producers<'a>(
        &'a self,
        partitions: &'a BTreeSet<(String, PartitionId)>,
    ) -> BoxFuture<'a, Result<ProducersByPartition, ClientError>> {
        Box::pin(async move {
            let topics: BTreeSet<&str> =
                partitions.iter().map(|(topic, _)| &**topic).collect_btree();
            let topics: Vec<&str> = topics.into_iter().collect();
            let limit = self.options().connection.request_timeout;
            let mut retry = self.retry();
            loop {
                let attempt = async {
                    let cluster = self.refresh(Some(&topics), IfMissing::Fail).await?;
                    let described = self
                        .producers_once(&cluster, partitions, Wanted::All, limit)
                        .await;
                    let described = described.into_iter();
                    described.map(|(key, found)| Ok((key, found?))).collect()
                };
                match attempt.await {
                    Err(error) => retry.again(error).await?,
                    done => return done,
                }
            }
        })
    }

    /// Sends one request to each leader concurrently. Returns a result or an error for every partition within `limit`.
    pub(super) async fn producers_once(
        &self,
        cluster: &Cluster,
        partitions: &BTreeSet<(String, PartitionId)>,
        wanted: Wanted,
        limit: Duration,
    ) -> Described {
        let mut described = Described::new();
        let mut by_leader: BTreeMap<String, Vec<(String, PartitionId)>> = BTreeMap::new();
        for key in partitions {
            match find_leader(cluster, &key.0, key.1) {
                Ok(leader) => by_leader.entry(leader.addr).or_default().push(key.clone()),
                Err(error) => drop(described.insert(key.clone(), Err(error))),
            }
        }
        let mut requests = JoinSet::new();
        for (addr, led) in by_leader {
            let client = self.clone();
            requests.spawn(async move {
                let response =
                    tokio::time::timeout(limit, client.producers_at(&addr, &led, wanted)).await;
                let timed_out = ClientError::TimedOut {
                    addr,
                    api: ApiKey::DescribeProducers,
                    after: limit,
                };
                by_partition(led, &response.unwrap_or(Err(timed_out)))
            });
        }
        described.extend(requests.join_all().await.into_iter().flatten());
        described
    }

    /// Sends DescribeProducers to the node at `addr`. `partitions` must be sorted by topic.
    async fn producers_at(
        &self,
        addr: &str,
        partitions: &[(String, PartitionId)],
        wanted: Wanted,
    ) -> Result<DescribeProducersResponse, ClientError> {
        let topics = partitions.chunk_by(|a, b| a.0 == b.0);
        let topics = topics.map(|of_topic| TopicRequest {
            name: of_topic[0].0.as_str().into(),
            partition_indexes: of_topic.iter().map(|(_, id)| id.get()).collect(),
        });
        let request = DescribeProducersRequest {
            topics: topics.collect(),
            only_open_transactions: wanted == Wanted::InTransactions,
        };
        self.connection(addr).await?.ask(&request).await
    }

    /// Writes an abort marker to one partition, without the coordinator. This breaks the atomicity of
    /// a transaction that a coordinator still manages; see [`Self::open_transactions`].
    ///
    /// The request is not retried, because a repeated marker could abort the producer's next transaction.
    pub fn write_abort_marker<'a>(
        &'a self,
        topic: &'a str,
        partition: PartitionId,
        producer: ProducerIdentity,
        coordinator_epoch: Option<i32>,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let request = WriteTxnMarkersRequest {
                markers: vec![WritableTxnMarker {
                    producer_id: producer.id.get(),
                    producer_epoch: producer.epoch.get(),
                    transaction_result: false,
                    topics: vec![WritableTxnMarkerTopic {
                        name: topic.into(),
                        partition_indexes: vec![partition.get()],
                    }],
                    // The coordinator epoch defaults to 0. An epoch higher than the partition's current coordinator
                    // epoch would fence the real coordinator.
                    coordinator_epoch: coordinator_epoch.unwrap_or(0),
                    transaction_version: 0,
                }],
            };
            let leader = self.leader(topic, partition).await?;
            let response = self.connection(&leader.addr).await?.ask(&request).await?;
            let api = ApiKey::WriteTxnMarkers;
            let subject = format!("{topic}-{partition}");
            let result = first(api, &subject, response.markers)?;
            let result = first(api, &subject, result.topics)?;
            let result = first(api, &subject, result.partitions)?;
            ClientError::check(api, &subject, result.error_code, None)
        })
    }
}

/// Splits a DescribeProducers response into one result for each requested partition.
fn by_partition(
    requested: Vec<(String, PartitionId)>,
    response: &Result<DescribeProducersResponse, ClientError>,
) -> Described {
    let api = ApiKey::DescribeProducers;
    let mut returned = BTreeMap::new();
    for topic in response.iter().flat_map(|response| &response.topics) {
        for partition in &topic.partitions {
            returned.insert((topic.name.as_str(), partition.partition_index), partition);
        }
    }
    let result = |(topic, partition): &(String, PartitionId)| {
        response.as_ref().map_err(ClientError::clone)?;
        let subject = format!("{topic}-{partition}");
        let Some(found) = returned.get(&(topic.as_str(), partition.get())) else {
            return Err(ClientError::Incomplete { api, subject });
        };
        let message = found.error_message.as_deref();
        ClientError::check(api, &subject, found.error_code, message)?;
        Ok(found
            .active_producers
            .iter()
            .map(ActiveProducer::new)
            .collect())
    };
    let mut described = Described::new();
    for key in requested {
        let found = result(&key);
        described.insert(key, found);
    }
    described
}
