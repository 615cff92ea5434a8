//! The requests that an unauthenticated peer sends to the client listener while claiming to be a broker.
//!
//! The client listener never treats a peer as a replica. It refuses a replica fetch as a whole, and closes the
//! connection on a request that only brokers send. Nodes communicate with each other on a separate listener.

use chronik_client::{ClientError, Connection, ConnectionOptions};
use chronik_controller::BrokerRegistration;
use chronik_protocol::Request;
use chronik_protocol::generated as m;
use chronik_protocol::generated::alter_partition_request::{BrokerState, PartitionData, TopicData};
use chronik_protocol::generated::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use chronik_protocol::generated::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use chronik_types::ErrorCode;

use super::{PEER_TIMEOUT, UnauthenticatedPeer};
use crate::clients::TOPIC;

/// The ListOffsets timestamp that requests the end of a partition.
const LATEST: i64 = -1;

impl UnauthenticatedPeer {
    async fn connect_as_client(&self) -> Result<Connection, ClientError> {
        let options = ConnectionOptions {
            connect_timeout: PEER_TIMEOUT,
            request_timeout: PEER_TIMEOUT,
            ..ConnectionOptions::default()
        };
        Connection::connect_with(&format!("{}:9092", self.node), options).await
    }

    /// Sends a replica fetch in the name of this broker, as if the broker were fully caught up.
    pub(super) async fn fetch_as(&self, broker: &BrokerRegistration) {
        if let Err(error) = self.try_fetch_as(broker).await {
            let text = format!("an unauthenticated client cannot fetch: {error}");
            self.recorder.note(text);
        }
    }

    async fn try_fetch_as(&self, broker: &BrokerRegistration) -> Result<(), ClientError> {
        let connection = self.connect_as_client().await?;
        let version = match self.rng.below(3) {
            0 => 11,
            1 => 15,
            _ => 18,
        };
        let mut request = m::FetchRequest {
            topics: self.ends(&connection, broker).await?,
            ..Default::default()
        };
        let replica_id = broker.node.get();
        match version {
            ..=14 => request.replica_id = replica_id,
            _ => {
                request.replica_state = ReplicaState {
                    replica_id,
                    replica_epoch: epoch(broker) + self.below(2),
                }
            }
        }
        let response = connection.call(&request, version).await?;
        let node = self.node;
        let code = response.error_code;
        let refused = ErrorCode::ClusterAuthorizationFailed.code();
        if code == refused && response.responses.is_empty() {
            self.recorder.note(format_args!(
                "{node} refuses a client as replica {replica_id}"
            ))
        } else {
            self.recorder.violation(format_args!(
                "I6: {node} serves a client as replica {replica_id}, with code {code}"
            ))
        }
        Ok(())
    }

    /// Chooses the fetch positions: the end of each partition or an offset beyond it, in the current leader epoch or
    /// the next.
    async fn ends(
        &self,
        connection: &Connection,
        broker: &BrokerRegistration,
    ) -> Result<Vec<FetchTopic>, ClientError> {
        let Some(topic) = self.image.topic(TOPIC) else {
            return Ok(Vec::new());
        };
        let requested = topic.partitions().map(|(id, _)| ListOffsetsPartition {
            partition_index: id.get(),
            timestamp: LATEST,
            ..Default::default()
        });
        let request = m::ListOffsetsRequest {
            replica_id: broker.node.get(),
            topics: vec![ListOffsetsTopic {
                name: TOPIC.into(),
                partitions: requested.collect(),
            }],
            ..Default::default()
        };
        let listed = connection.call(&request, 7).await?;
        let ends = listed.topics.into_iter().flat_map(|topic| topic.partitions);
        let partitions = ends.map(|end| FetchPartition {
            partition: end.partition_index,
            current_leader_epoch: match self.rng.below(3) {
                0 => end.leader_epoch + 1,
                _ => end.leader_epoch,
            },
            fetch_offset: end.offset + self.below(2) * self.below(50),
            partition_max_bytes: 1 << 20,
            ..Default::default()
        });
        Ok(vec![FetchTopic {
            topic: TOPIC.into(),
            topic_id: topic.id.get(),
            partitions: partitions.collect(),
        }])
    }

    /// Sends one of three requests in the name of this broker: a request to shrink the ISR to that broker alone, a
    /// request to shut the broker down, or a Raft vote request.
    pub(super) async fn send_broker_request_as(&self, broker: &BrokerRegistration) {
        let broker_id = broker.node.get();
        let broker_epoch = epoch(broker);
        match self.rng.below(3) {
            0 => {
                let request = m::AlterPartitionRequest {
                    broker_id,
                    broker_epoch,
                    topics: self.alone_in_sync(broker),
                };
                self.expect_disconnect(&request, 3).await;
            }
            1 => {
                let request = m::BrokerHeartbeatRequest {
                    broker_id,
                    broker_epoch,
                    want_shut_down: true,
                    ..Default::default()
                };
                self.expect_disconnect(&request, 1).await;
            }
            _ => {
                let request = m::VoteRequest {
                    voter_id: broker_id,
                    ..Default::default()
                };
                self.expect_disconnect(&request, 1).await;
            }
        }
    }

    fn alone_in_sync(&self, broker: &BrokerRegistration) -> Vec<TopicData> {
        let topic = self.image.topic(TOPIC).into_iter();
        let requested = topic.map(|topic| TopicData {
            topic_id: topic.id.get(),
            partitions: topic
                .partitions()
                .map(|(id, state)| PartitionData {
                    partition_index: id.get(),
                    leader_epoch: state.leader_epoch.get(),
                    new_isr_with_epochs: vec![BrokerState {
                        broker_id: broker.node.get(),
                        broker_epoch: epoch(broker),
                    }],
                    partition_epoch: state.partition_epoch.get(),
                    ..Default::default()
                })
                .collect(),
        });
        requested.collect()
    }

    /// Sends a request, and reports a violation unless the connection ends without a response.
    async fn expect_disconnect<R: Request + 'static>(&self, request: &R, version: i16) {
        let Ok(connection) = self.connect_as_client().await else {
            return;
        };
        if let Ok(response) = connection.call(request, version).await {
            let node = self.node;
            self.recorder.violation(format_args!(
                "{node} answers a client as if it were a broker: {response:?}"
            ));
        }
    }

    fn below(&self, bound: u64) -> i64 {
        i64::try_from(self.rng.below(bound)).unwrap_or(0)
    }
}

/// Returns the broker epoch as Kafka's protocol encodes it.
fn epoch(broker: &BrokerRegistration) -> i64 {
    i64::try_from(broker.broker_epoch.get()).unwrap_or(0)
}
