//! Growth under load: a topic with three replicas gets more partitions, and a single node is joined by a second.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::slice::from_ref;

use chronik_client::{Client, Connection, GroupOffsets, Producer, ProducerOptions, ProducerRecord};
use chronik_protocol::generated as m;
use chronik_protocol::generated::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use chronik_types::{Offset, PartitionId, Timestamp};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::faults::SMALL;
use super::load::{Load, TOPIC};
use super::{Cluster, MetadataView, in_time, pause, topic};
use crate::node::{Node, Reserved, data_dir};
use crate::wire::{read_partition, recent};

const OFFSETS_TOPIC: &str = "__consumer_offsets";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_added_under_load_have_three_replicas_and_leaders_on_all_nodes() {
    const BEFORE: i32 = 3;
    const AFTER: i32 = 9;
    let cluster = Cluster::start_with(SMALL);
    let load = Load::start(&cluster).await;
    let [requested, _] = cluster.others(cluster.controller(1).await);
    let client = cluster.client(requested).await;
    client.create_partitions(TOPIC, AFTER).await.unwrap();
    let has_grown = |reported: &MetadataView| {
        let partitions = reported.partitions.keys().map(|(_, partition)| *partition);
        partitions.eq(0..AFTER) && reported.in_sync(3)
    };
    let reported = cluster
        .until_metadata_agrees(&[1, 2, 3], &[TOPIC], has_grown)
        .await;
    let new = reported.partitions.range((TOPIC.to_owned(), BEFORE)..);
    let leaders: BTreeSet<_> = new.map(|(_, partition)| partition.leader).collect();
    assert!(leaders.into_iter().eq(1..=3), "{reported:#?}");
    load.until_all_partitions_advance().await;

    let producer = Producer::new(client, ProducerOptions::default()).await;
    let producer = producer.unwrap();
    for partition in BEFORE..AFTER {
        let value = partition.to_string().into_bytes();
        let record = ProducerRecord {
            timestamp: Timestamp::from_millis(recent()),
            value: Some(value.clone().into()),
            ..ProducerRecord::default()
        };
        let sent = producer.send(TOPIC, Some(PartitionId::new(partition)), record);
        let taken = in_time("a record of a new partition", sent.await.unwrap()).await;
        taken.unwrap();
        for id in 1..=3 {
            let connection = cluster.connect(id).await;
            let copied = async {
                while read_partition(&connection, TOPIC, partition).await != [(0, value.clone())] {
                    pause().await;
                }
            };
            in_time("the record on each replica", copied).await;
        }
    }
    load.finish(&cluster).await;
    cluster.assert_events(&[], &[]).await;
}

/// A proxy in front of a node's internal listener. Replication connections wait until the gate is opened; all others
/// pass.
struct Gate {
    address: String,
    is_open: watch::Sender<bool>,
}

impl Gate {
    async fn before(node: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let is_open = watch::Sender::new(false);
        let opened = is_open.subscribe();
        tokio::spawn(async move {
            while let Ok((caller, _)) = listener.accept().await {
                tokio::spawn(pass(caller, node, opened.clone()));
            }
        });
        Self { address, is_open }
    }
}

/// Forwards one connection until it closes or the test ends.
async fn pass(
    mut caller: TcpStream,
    node: SocketAddr,
    mut opened: watch::Receiver<bool>,
) -> std::io::Result<()> {
    const REPLICATION_CHANNEL: u8 = 4;
    // The handshake starts with its length, its version and the channel of the connection.
    let mut head = [0; 6];
    caller.read_exact(&mut head).await?;
    if head[5] == REPLICATION_CHANNEL && opened.wait_for(|is_open| *is_open).await.is_err() {
        return Ok(());
    }
    let mut node = TcpStream::connect(node).await?;
    node.write_all(&head).await?;
    copy_bidirectional(&mut caller, &mut node).await?;
    Ok(())
}

/// Returns the ongoing reassignments that a node lists.
async fn ongoing(node: &Node) -> Vec<OngoingTopicReassignment> {
    let connection = Connection::connect(&node.kafka).await.unwrap();
    let all = m::ListPartitionReassignmentsRequest::default();
    connection.call(&all, 0).await.unwrap().topics
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_topic_replicas_added_by_a_join_are_listed_as_reassignments_until_in_sync() {
    let dir = data_dir();
    let file = dir.path().join("chronik.toml");
    std::fs::write(&file, SMALL).unwrap();
    let file = file.to_str().unwrap();
    let [first, second] = [Reserved::new().unwrap(), Reserved::new().unwrap()];
    let gate = Gate::before(first.address).await;
    let start = |id: &str, listen: &Reserved, how: &str| {
        let listen = listen.address.to_string();
        let place = ["--internal-listen", &listen, how, &gate.address];
        let words = [&["--config", file, "--node-id", id][..], &place].concat();
        Node::start_with(&dir.path().join(id), &words)
    };
    let one = start("1", &first, "--internal-advertise");
    let client = Client::connect(from_ref(&one.kafka)).await.unwrap();
    client.create_topic(&topic("read", 1)).await.unwrap();
    let place = ("read".to_owned(), PartitionId::new(0));
    let offsets = GroupOffsets::from([(place, Offset::new(7))]);
    client.set_group_offsets("early", &offsets).await.unwrap();
    assert_eq!(ongoing(&one).await, []);

    let two = start("2", &second, "--join");
    // Replicas are added to one partition at a time, and the preferred leaders are spread over both nodes.
    let added = OngoingPartitionReassignment {
        partition_index: 0,
        replicas: vec![2, 1],
        adding_replicas: vec![2],
        removing_replicas: Vec::new(),
    };
    let added = OngoingTopicReassignment {
        name: OFFSETS_TOPIC.into(),
        partitions: vec![added],
    };
    for node in [&one, &two] {
        let listed = async {
            while ongoing(node).await.is_empty() {
                pause().await;
            }
        };
        in_time("a replica that is being added", listed).await;
        assert_eq!(ongoing(node).await, from_ref(&added));
    }

    gate.is_open.send_replace(true);
    for node in [&one, &two] {
        let whole = async {
            loop {
                let topics = client.describe_replicas(Some(&node.kafka)).await.unwrap();
                let mut partitions = topics[OFFSETS_TOPIC].partitions.values();
                if partitions.all(|partition| partition.isr.len() == 2) {
                    break;
                }
                pause().await;
            }
        };
        in_time("two replicas in sync of each partition", whole).await;
        assert_eq!(ongoing(node).await, []);
    }
    let client = Client::connect(from_ref(&two.kafka)).await.unwrap();
    assert_eq!(client.group_offsets("early").await.unwrap(), offsets);
}
