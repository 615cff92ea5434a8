//! Tests of a node that has become a partition's leader, in the case where its clients learn of the change before the
//! node does.

use std::pin::pin;
use std::sync::OnceLock;

use chronik_controller::{CreatableTopic, CreateTopics};
use chronik_protocol::generated as m;
use chronik_protocol::{
    BatchBuilder, Codec, Limits, Request, Response, decode_response, encode_request,
};
use chronik_types::{BrokerEpoch, DirectoryId, LogIndex, NodeId, PartitionId};

use super::*;
use crate::api::{self, Answer, ConnectionInfo};
use crate::net::Frame;
use crate::services::Services;

/// A broker that exists only as a registration.
const OTHER: NodeId = NodeId::new(2);
const FIRST: PartitionId = PartitionId::new(0);

async fn submit(broker: &Broker, request: ControllerRequest) -> (LogIndex, ControllerResponse) {
    broker.controller.submit(request).await.unwrap()
}

async fn register_other(broker: &Broker) -> BrokerEpoch {
    let register = ControllerRequest::RegisterBroker(RegisterBroker {
        node: OTHER,
        cluster_id: broker.cluster_id().unwrap(),
        incarnation_id: broker.env.rng.uuid(),
        directory_id: DirectoryId::new(broker.env.rng.uuid()),
        directory_state: DirectoryState::Intact,
        previous_broker_epoch: None,
        damaged: Vec::new(),
        unsynced: Vec::new(),
        listeners: Vec::new(),
        rack: None,
        features: features::supported(),
    });
    let (_, response) = submit(broker, register).await;
    let ControllerResponse::RegisterBroker(Ok(broker_epoch)) = response else {
        panic!("unexpected response: {response:?}")
    };
    broker_epoch
}

async fn set_other(broker: &Broker, broker_epoch: BrokerEpoch, status: WantedStatus) -> LogIndex {
    let update = ControllerRequest::UpdateBrokerStatus(UpdateBrokerStatus {
        node: OTHER,
        broker_epoch,
        status,
    });
    submit(broker, update).await.0
}

/// Sends a request and returns all error codes in the response, including the zeros for success.
async fn response_error_codes<R: Request>(
    node: Arc<Services>,
    version: i16,
    request: R,
) -> Vec<i16> {
    let frame = encode_request(1, None, version, &request).unwrap();
    let bytes = frame.into_bytes().slice(4..);
    let mut reservation = node.budgets.requests.begin(bytes.len(), 1 << 20, false);
    reservation.complete().await;
    let frame = Frame {
        bytes,
        api_key: R::KEY.code(),
        memory_max: 1 << 20,
        reservation,
    };
    let connection = Arc::new(ConnectionInfo {
        allowed_topics: Default::default(),
        steering: Default::default(),
        last_fetch: Default::default(),
        protocol: chronik_types::SecurityProtocol::Plaintext,
        principal: chronik_io::sync::Mutex::new(chronik_types::Principal::anonymous()),
        has_token_login: chronik_io::sync::Mutex::new(false),
        listener: "PLAINTEXT".into(),
        peer: SocketAddr::from(([127, 0, 0, 1], 1)),
        connected_after: None,
        software: OnceLock::new(),
        share: OnceLock::new(),
        activity: None,
        mute: chronik_security::quota::Mute::default(),
    });
    let admitted = api::admit(node, connection, frame).await;
    let response = admitted.unwrap().await.unwrap();
    let Answer::Reply { reply, .. } = response else {
        panic!("the request got no response")
    };
    let frame = reply.rope.into_bytes().slice(4..);
    let (_, response) = decode_response::<R::Response>(version, &frame, Limits::default()).unwrap();
    let mut codes = Vec::new();
    Response::visit_errors(&response, &mut |code| codes.push(code));
    codes
}

/// Creates a topic that the other broker leads, and then moves the leadership to this node. Before this node has
/// applied the change, a client sends a request with the new leader epoch. The request must succeed.
async fn assert_serves_client_with_newer_metadata<R: Request>(
    node: &Node,
    other: BrokerEpoch,
    topic: &str,
    version: i16,
    request: impl FnOnce(i32) -> R,
) {
    let broker = &node.broker;
    let me = node.broker.config.node_id;
    set_other(broker, other, WantedStatus::Unfenced).await;
    let create = ControllerRequest::CreateTopics(CreateTopics {
        topics: vec![CreatableTopic {
            name: topic.to_owned(),
            partitions: -1,
            replication_factor: -1,
            assignments: vec![(FIRST, vec![OTHER, me])],
            configs: Vec::new(),
        }],
        validate_only: false,
    });
    let (created, _) = submit(broker, create).await;
    broker.published(created).await;
    let id = broker.image().topic(topic).unwrap().id;
    let held = broker.replicas.get(id, FIRST).unwrap().hold().await;
    let taken_over = set_other(broker, other, WantedStatus::Fenced).await;
    let mut images = node.raft.image();
    let newest = images.wait_for(|image| image.applied() >= Some(taken_over));
    let newest = Arc::clone(&*newest.await.unwrap());
    let led = newest.topic_by_id(id).unwrap().partition(FIRST).unwrap();
    assert_eq!(led.leader, Some(me));

    let request = request(led.leader_epoch.get());
    let mut response = pin!(response_error_codes(
        Arc::clone(&node.services),
        version,
        request
    ));
    tokio::select! {
        biased;
        codes = &mut response => panic!("{topic} is refused by an old image: {codes:?}"),
        () = std::future::ready(()) => {}
    }
    drop(held);
    let codes = tokio::time::timeout(DEADLINE, response).await.unwrap();
    assert!(codes.iter().all(|code| *code == 0), "{topic}: {codes:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_serves_clients_whose_metadata_is_newer_than_its_own() {
    let dir = tempfile::tempdir().unwrap();
    let (node, _ended) = start_single_node(dir.path()).await;
    let ready = tokio::time::timeout(DEADLINE, node.until_ready());
    ready.await.unwrap();
    let other = register_other(&node.broker).await;

    let now = node.broker.env.clock.wall().as_millis();
    let mut batch = BatchBuilder::new(Codec::None);
    batch.push(now, None, Some(b"a record"), &[]).unwrap();
    let records = Some(batch.build().unwrap());
    let produce = |_| m::ProduceRequest {
        acks: 1,
        timeout_ms: 30_000,
        topic_data: vec![m::produce_request::TopicProduceData {
            name: "written".into(),
            partition_data: vec![m::produce_request::PartitionProduceData { index: 0, records }],
            ..Default::default()
        }],
        ..Default::default()
    };
    assert_serves_client_with_newer_metadata(&node, other, "written", 9, produce).await;
    let fetch = |epoch| m::FetchRequest {
        topics: vec![m::fetch_request::FetchTopic {
            topic: "read".into(),
            partitions: vec![m::fetch_request::FetchPartition {
                current_leader_epoch: epoch,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    assert_serves_client_with_newer_metadata(&node, other, "read", 12, fetch).await;
    let list_offsets = |epoch| m::ListOffsetsRequest {
        replica_id: -1,
        topics: vec![m::list_offsets_request::ListOffsetsTopic {
            name: "listed".into(),
            partitions: vec![m::list_offsets_request::ListOffsetsPartition {
                current_leader_epoch: epoch,
                // -2 requests the earliest offset.
                timestamp: -2,
                ..Default::default()
            }],
        }],
        ..Default::default()
    };
    assert_serves_client_with_newer_metadata(&node, other, "listed", 7, list_offsets).await;
    node.shutdown().await;
}
