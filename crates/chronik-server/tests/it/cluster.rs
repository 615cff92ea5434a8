//! Tests of a three-node cluster, with one metadata log and replicated partitions.

mod refused;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use chronik_client::{
    Client, Connection, Fetcher, FetcherOptions, GroupOffsets, IfMissing, NewTopic, PartitionRange,
    Producer, ProducerOptions, ProducerRecord, Start, Stop, Topic,
};
use chronik_io::{Clock, Env, Exit, Rng};
use chronik_protocol::generated as m;
use chronik_server::{Node, StartError};
use chronik_settings::{Endpoint, NodeConfig, Source, Voter};
use chronik_testkit::Reserved;
use chronik_types::{NodeId, Offset, PartitionId};

use crate::log;

struct Cluster {
    dir: tempfile::TempDir,
    addresses: Vec<Reserved>,
}

impl Cluster {
    /// Starts three nodes and waits until they are ready.
    async fn formed() -> (Self, [Node; 3]) {
        let cluster = Self::new();
        let nodes = [
            cluster.start(1).await,
            cluster.start(2).await,
            cluster.start(3).await,
        ];
        ready(&nodes.each_ref()).await;
        (cluster, nodes)
    }

    fn new() -> Self {
        Self {
            dir: tempfile::Builder::new()
                .prefix("chronik-cluster-")
                .tempdir_in(env!("CARGO_TARGET_TMPDIR"))
                .unwrap(),
            addresses: (0..3).map(|_| Reserved::new().unwrap()).collect(),
        }
    }

    fn voters(&self) -> Vec<Voter> {
        let addresses = (1..).zip(&self.addresses);
        let voter = |(id, reserved): (i32, &Reserved)| Voter {
            node_id: NodeId::new(id),
            address: reserved.address.to_string(),
        };
        addresses.map(voter).collect()
    }

    fn data_dir(&self, id: usize) -> PathBuf {
        self.dir.path().join(format!("node-{id}"))
    }

    /// Starts one of the voters.
    async fn start(&self, id: usize) -> Node {
        self.start_with(id, |config| config.voters = self.voters())
            .await
    }

    async fn start_with(&self, id: usize, set: impl FnOnce(&mut NodeConfig)) -> Node {
        self.try_start(id, set).await.unwrap()
    }

    async fn try_start(
        &self,
        id: usize,
        set: impl FnOnce(&mut NodeConfig),
    ) -> Result<Node, StartError> {
        log::keep();
        let internal = self.addresses[id - 1].address.to_string();
        let settings = [
            ("log.dirs", self.data_dir(id).display().to_string()),
            ("node.id", id.to_string()),
            ("listeners", "127.0.0.1:0".to_owned()),
            ("chronik.http.listener", String::new()),
            ("chronik.internal.listener", internal),
        ];
        let given = settings.map(|(name, value)| (name.to_owned(), value, Source::Flag));
        let mut config = NodeConfig::resolve(given).unwrap();
        set(&mut config);
        config.cluster_secret = b"of the test".to_vec();
        Box::pin(Node::start(env(), config)).await
    }
}

/// An environment with the real disk and clocks, which panics if a node tries to exit the process.
fn env() -> Env {
    Env {
        disk: std::sync::Arc::new(chronik_io::fs::RealDisk::new()),
        clock: Clock::real(),
        rng: Rng::from_entropy(),
        exit: Exit::with(|code, reason| panic!("a node ended itself: {code:?}: {reason}")),
        waits: chronik_io::Waits::default(),
    }
}

async fn in_time<T>(what: &str, wait: impl Future<Output = T>) -> T {
    let waited = tokio::time::timeout(Duration::from_secs(30), wait).await;
    waited.unwrap_or_else(|_| panic!("not in time: {what}"))
}

async fn ready(nodes: &[&Node]) {
    for node in nodes {
        in_time("a node is ready", node.until_ready()).await;
    }
}

fn new_topic(name: &str, partitions: i32, replicas: i16) -> NewTopic {
    NewTopic {
        name: name.to_owned(),
        partitions: Some(partitions),
        replication_factor: Some(replicas),
        configs: Vec::new(),
    }
}

async fn client(node: &Node) -> Client {
    let address = node.kafka_addresses()[0].to_string();
    Client::connect(&[address]).await.unwrap()
}

/// The broker ids and topic names in one node's metadata.
async fn brokers_and_topics(node: &Node) -> (Vec<i32>, Vec<String>) {
    let client = client(node).await;
    let topics = client.all_topics().await.unwrap().into_keys().collect();
    let brokers = client.cluster().brokers.keys().map(|id| id.get()).collect();
    (brokers, topics)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s01_three_nodes_form_a_cluster_in_any_order_and_find_each_other_again() {
    let cluster = Cluster::new();
    // The node that forms the cluster starts last.
    let three = cluster.start(3).await;
    let two = cluster.start(2).await;
    let one = cluster.start(1).await;
    ready(&[&one, &two, &three]).await;

    // Every node reports all brokers and topics, regardless of which node received the CreateTopics request (scenarios
    // S2 and S3 of `docs/contributing/scenarios.md`).
    for (number, node) in [&one, &two, &three].into_iter().enumerate() {
        let name = format!("through-{number}");
        let topic = new_topic(&name, 3, 1);
        client(node).await.create_topic(&topic).await.unwrap();
        let described = client(node).await.topic(&name, IfMissing::Fail).await;
        assert_eq!(described.unwrap().partitions.len(), 3, "read your writes");
    }
    let all = (
        vec![1, 2, 3],
        ["through-0", "through-1", "through-2"]
            .map(str::to_owned)
            .to_vec(),
    );
    for node in [&one, &two, &three] {
        let same = async { while brokers_and_topics(node).await != all {} };
        in_time("all nodes report the same metadata", same).await;
    }

    for node in [one, two, three] {
        node.shutdown().await;
    }
    // Two of the three nodes are a quorum.
    let two = cluster.start(2).await;
    let three = cluster.start(3).await;
    ready(&[&two, &three]).await;
    assert_eq!(brokers_and_topics(&two).await.1, all.1);
    let one = cluster.start(1).await;
    ready(&[&one]).await;
    assert_eq!(brokers_and_topics(&one).await, all);
    for node in [one, two, three] {
        node.shutdown().await;
    }
}

/// Waits until all three nodes are voters of the metadata quorum, each with a directory id.
async fn wait_for_three_voters(node: &Node) {
    let admin = client(node).await;
    let all_vote = async {
        loop {
            let described = admin.describe_quorum().await;
            let voters = described.map(|quorum| {
                let replicas = quorum.replicas.iter();
                replicas
                    .filter(|r| r.voter && r.directory.is_some())
                    .count()
            });
            if matches!(voters, Ok(3)) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    in_time("three nodes vote", all_vote).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_of_three_form_a_cluster_with_form_with_majority_and_the_third_votes_later() {
    let cluster = Cluster::new();
    let with_majority = |id| {
        cluster.start_with(id, |config| {
            config.voters = cluster.voters();
            config.form_with_majority = true;
        })
    };
    // Node 1 is not started. If all three nodes were running, node 1 would form the cluster.
    let two = with_majority(2).await;
    let three = with_majority(3).await;
    ready(&[&two, &three]).await;
    let on_two = |name: &str| NewTopic {
        name: name.to_owned(),
        partitions: Some(PARTITIONS),
        replication_factor: Some(2),
        configs: Vec::new(),
    };
    let admin = client(&three).await;
    admin.create_topic(&on_two("before")).await.unwrap();
    let producer = Producer::new(client(&three).await, ProducerOptions::default()).await;
    let producer = producer.unwrap();
    in_time("writing", write(&producer, "before", 0..300)).await;

    let one = cluster.start(1).await;
    ready(&[&one]).await;
    wait_for_three_voters(&three).await;

    // After this shutdown, a majority needs the vote of node 1.
    two.shutdown().await;
    // The response may be lost when the leader stops, and a retry then fails because the topic exists.
    let made = async {
        while admin.create_topic(&on_two("after")).await.is_err()
            && admin.topic("after", IfMissing::Fail).await.is_err()
        {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    in_time("two of three decide", made).await;
    in_time("writing", write(&producer, "after", 0..300)).await;
    for name in ["before", "after"] {
        let mut values = read(client(&one).await, name).await;
        values.sort_unstable();
        assert!(values.into_iter().eq(0..300), "{name}");
    }
    for node in [one, three] {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_of_three_wait_for_the_third_without_form_with_majority() {
    let cluster = Cluster::new();
    let one = cluster.start(1).await;
    let two = cluster.start(2).await;
    // A node that has no cluster yet keeps a client waiting for a while and then disconnects it. This loop makes three
    // such connection attempts. Together they take longer than `form_with_majority` would wait for the missing voter.
    // So if the two nodes were going to form a cluster, they would do so during the loop.
    for node in [&one, &two, &one] {
        let address = node.kafka_addresses()[0].to_string();
        let connected = Client::connect(&[address]).await;
        assert!(connected.is_err(), "two have formed a cluster");
    }
    let three = cluster.start(3).await;
    ready(&[&one, &two, &three]).await;
    wait_for_three_voters(&one).await;
    for node in [one, two, three] {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_missing_from_the_voter_list_needs_join_only_with_an_empty_directory() {
    let cluster = Cluster::new();
    let one = cluster.start_with(1, |_| {}).await;
    ready(&[&one]).await;
    let shared = || cluster.voters()[..1].to_vec();
    let refused = cluster
        .try_start(2, |config| config.voters = shared())
        .await;
    let why = refused.err().unwrap().to_string();
    assert!(why.contains("--join"), "{why}");
    assert!(
        !cluster.data_dir(2).exists(),
        "a rejected start must not create the data directory"
    );

    let address = cluster.addresses[0].address.to_string();
    let joins = cluster.start_with(2, |config| {
        config.voters = shared();
        config.join = vec![address];
    });
    let two = joins.await;
    ready(&[&two]).await;
    two.shutdown().await;
    // The node no longer needs `--join`, because its data directory now identifies the cluster.
    let two = cluster.start_with(2, |config| config.voters = shared());
    let two = two.await;
    ready(&[&two]).await;
    for node in [two, one] {
        node.shutdown().await;
    }
}

const PARTITIONS: i32 = 3;

async fn topic(node: &Node, name: &str) -> Topic {
    let described = client(node).await.topic(name, IfMissing::Fail).await;
    described.unwrap()
}

/// Waits until all replicas of all partitions are in sync.
async fn in_sync(node: &Node, name: &str, replicas: usize) {
    let synced = async {
        while !topic(node, name)
            .await
            .partitions
            .values()
            .all(|p| p.isr.len() == replicas && p.leader.is_some())
        {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    in_time("all replicas are in sync", synced).await;
}

/// Writes each value once, round-robin over the partitions.
async fn write(producer: &Producer, topic: &str, values: std::ops::Range<i32>) {
    let mut deliveries = Vec::new();
    for value in values {
        let record = ProducerRecord {
            timestamp: Clock::real().wall(),
            value: Some(value.to_string().into()),
            ..ProducerRecord::default()
        };
        let partition = Some(PartitionId::new(value % PARTITIONS));
        let sent = producer.send(topic, partition, record).await;
        deliveries.push(sent.unwrap());
    }
    for delivery in deliveries {
        delivery.await.unwrap();
    }
}

/// Reads all values of a topic, in order within each partition.
async fn read(client: Client, topic: &str) -> Vec<i32> {
    let range = |partition| PartitionRange {
        topic: topic.to_owned(),
        partition: PartitionId::new(partition),
        start: Start::Earliest,
        stop: Stop::HighWatermark,
    };
    let ranges: Vec<_> = (0..PARTITIONS).map(range).collect();
    let fetcher = Fetcher::open(client, &ranges, FetcherOptions::default()).await;
    let mut fetcher = fetcher.unwrap();
    let mut values = Vec::new();
    while let Some(record) = fetcher.next().await.unwrap() {
        let value = String::from_utf8(record.value.unwrap().to_vec()).unwrap();
        values.push(value.parse().unwrap());
    }
    values
}

/// The bytes of a partition's segments.
fn log_bytes(data_dir: &Path, partition: &str) -> Vec<u8> {
    let files = std::fs::read_dir(data_dir.join(partition)).unwrap();
    let files = files.map(|entry| entry.unwrap().path());
    let segments: BTreeSet<_> = files
        .filter(|path| path.extension().is_some_and(|e| e == "log"))
        .collect();
    let bytes = segments.iter().map(|path| std::fs::read(path).unwrap());
    bytes.collect::<Vec<_>>().concat()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s02_s08_brokers_register_replicate_partitions_and_take_over_from_one_that_stops() {
    let (cluster, nodes) = Cluster::formed().await;
    let mut nodes = Vec::from(nodes);
    let copied = new_topic("copied", PARTITIONS, 3);
    client(&nodes[1]).await.create_topic(&copied).await.unwrap();
    let addresses: Vec<_> = nodes
        .iter()
        .map(|node| node.kafka_addresses()[0].to_string())
        .collect();
    let through_all = Client::connect(&addresses).await.unwrap();
    let producer = Producer::new(through_all, ProducerOptions::default()).await;
    let producer = producer.unwrap();
    in_time("writing", write(&producer, "copied", 0..3_000)).await;
    in_sync(&nodes[0], "copied", 3).await;
    let admin = client(&nodes[0]).await;
    let deleted = admin.delete_records("copied", PartitionId::new(1), Some(Offset::new(100)));
    let low = in_time("records are deleted on all replicas", deleted).await;
    assert_eq!(low.unwrap(), Offset::new(100));

    // The leader of partition 0 stops while the producer is writing.
    let led = topic(&nodes[0], "copied").await.partitions[&PartitionId::new(0)].leader;
    let at = usize::try_from(led.unwrap().get()).unwrap() - 1;
    let stopped = nodes.remove(at);
    let writing = write(&producer, "copied", 3_000..6_000);
    let both = Box::pin(async { tokio::join!(writing, stopped.shutdown()) });
    in_time("writing during a shutdown", both).await;
    in_sync(&nodes[0], "copied", 2).await;
    let mut values = read(client(&nodes[1]).await, "copied").await;
    values.sort_unstable();
    let kept = (0..6_000).filter(|value| value % PARTITIONS != 1 || *value >= 300);
    assert!(
        values.into_iter().eq(kept),
        "every value is read exactly once"
    );

    // The stopped node restarts and catches up.
    nodes.push(cluster.start(at + 1).await);
    in_sync(&nodes[0], "copied", 3).await;
    for node in nodes {
        node.shutdown().await;
    }
    for partition in 0..PARTITIONS {
        let name = format!("copied-{partition}");
        let [one, two, three] = [1, 2, 3].map(|id| log_bytes(&cluster.data_dir(id), &name));
        assert!(!one.is_empty() && one == two && two == three, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_controller_that_stops_is_replaced_before_it_is_gone() {
    let (_cluster, nodes) = Cluster::formed().await;
    let mut nodes = Vec::from(nodes);
    let led = async {
        loop {
            let leads = |node: &Node| node.inspector().is_controller();
            if let Some(at) = nodes.iter().position(leads) {
                break at;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let at = in_time("a node leads", led).await;
    let stopped = nodes.remove(at);
    let seen = stopped.inspector();
    let member = stopped.inspector().member();
    stopped.shutdown().await;
    // Without a handover, the stopped node would still be the leader, and the others would have to wait for a timeout.
    assert_ne!(seen.leadership().leader, member);
    for node in nodes {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_replica_that_stopped_last_leads_again_while_another_is_still_down() {
    let cluster = Cluster::new();
    let nodes = [
        cluster.start(1).await,
        cluster.start(2).await,
        cluster.start(3).await,
    ];
    ready(&nodes.iter().collect::<Vec<_>>()).await;
    let in_memory = NewTopic {
        name: "kept".to_owned(),
        partitions: Some(PARTITIONS),
        replication_factor: Some(3),
        configs: vec![("chronik.durability".to_owned(), "quorum-memory".to_owned())],
    };
    let admin = client(&nodes[0]).await;
    admin.create_topic(&in_memory).await.unwrap();
    let producer = Producer::new(admin, ProducerOptions::default()).await;
    let producer = producer.unwrap();
    in_time("writing", write(&producer, "kept", 0..300)).await;
    in_sync(&nodes[0], "kept", 3).await;
    for node in nodes {
        node.shutdown().await;
    }

    let one = cluster.start(1).await;
    let three = cluster.start(3).await;
    ready(&[&one, &three]).await;
    in_sync(&one, "kept", 2).await;
    let image = three.inspector().image().unwrap();
    for (_, state) in image.topic("kept").unwrap().partitions() {
        assert_eq!(state.leader, Some(NodeId::new(3)), "{state:?}");
        assert_eq!(state.unclean_epoch, None, "{state:?}");
    }
    let mut values = read(client(&one).await, "kept").await;
    values.sort_unstable();
    assert!(values.into_iter().eq(0..300));
    for node in [one, three] {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_an_empty_disk_takes_its_place_and_its_vote_again() {
    let (cluster, [one, two, three]) = Cluster::formed().await;
    let admin = client(&one).await;
    let kept = new_topic("kept", PARTITIONS, 3);
    admin.create_topic(&kept).await.unwrap();
    let producer = Producer::new(client(&one).await, ProducerOptions::default()).await;
    let producer = producer.unwrap();
    in_time("writing", write(&producer, "kept", 0..900)).await;

    three.shutdown().await;
    std::fs::remove_dir_all(cluster.data_dir(3)).unwrap();
    let three = cluster.start(3).await;
    ready(&[&three]).await;
    in_sync(&one, "kept", 3).await;

    // After this shutdown, a majority needs the vote of node 3.
    two.shutdown().await;
    let topic = new_topic("made", PARTITIONS, 3);
    let made = async {
        while admin.create_topic(&topic).await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    in_time("two of three decide", made).await;
    let mut values = read(client(&three).await, "kept").await;
    values.sort_unstable();
    assert!(values.into_iter().eq(0..900));
    for node in [one, three] {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_comes_back_at_another_address_with_its_disk_or_an_empty_one() {
    let (cluster, [one, two, three]) = Cluster::formed().await;
    three.shutdown().await;
    for is_empty in [false, true] {
        if is_empty {
            std::fs::remove_dir_all(cluster.data_dir(3)).unwrap();
        }
        let moved = Reserved::new().unwrap().address.to_string();
        let three = cluster.start_with(3, |config| {
            config.voters = cluster.voters();
            config.voters[2].address.clone_from(&moved);
            config.internal = Some(Endpoint::parse(&moved).unwrap());
        });
        let three = three.await;
        ready(&[&three]).await;
        three.shutdown().await;
    }
    for node in [one, two] {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_voters_come_back_at_other_addresses() {
    let (mut cluster, nodes) = Cluster::formed().await;
    for node in nodes {
        node.shutdown().await;
    }
    let moved = (0..3).map(|_| Reserved::new().unwrap()).collect();
    let _still_reserved = std::mem::replace(&mut cluster.addresses, moved);
    let nodes = [
        cluster.start(1).await,
        cluster.start(2).await,
        cluster.start(3).await,
    ];
    ready(&nodes.each_ref()).await;
    for node in nodes {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_joins_a_single_node_cluster_and_replicates_from_it() {
    let cluster = Cluster::new();
    let one = cluster.start_with(1, |_| {}).await;
    ready(&[&one]).await;
    let offsets = GroupOffsets::new();
    let committed = client(&one).await;
    committed.set_group_offsets("lone", &offsets).await.unwrap();
    let address = cluster.addresses[0].address.to_string();
    let two = cluster.start_with(2, |config| config.join = vec![address]);
    let two = two.await;
    ready(&[&two]).await;
    let shared = new_topic("shared", PARTITIONS, 2);
    client(&two).await.create_topic(&shared).await.unwrap();
    let producer = Producer::new(client(&two).await, ProducerOptions::default()).await;
    write(&producer.unwrap(), "shared", 0..300).await;
    in_sync(&one, "shared", 2).await;
    // `__consumer_offsets` automatically gets a second replica on the new node.
    in_sync(&one, "__consumer_offsets", 2).await;
    two.shutdown().await;
    in_sync(&one, "shared", 1).await;
    let mut values = read(client(&one).await, "shared").await;
    values.sort_unstable();
    assert!(values.into_iter().eq(0..300));
    one.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s09_s11_offsets_of_groups_are_the_same_through_every_node_and_outlive_their_coordinator() {
    let (_cluster, nodes) = Cluster::formed().await;
    let mut nodes = Vec::from(nodes);
    let read = new_topic("read", PARTITIONS, 3);
    client(&nodes[0]).await.create_topic(&read).await.unwrap();
    let groups: Vec<_> = (0..20).map(|group| format!("group-{group}")).collect();
    let offsets = |group: usize| {
        let of = |partition: i32| {
            let at = i64::try_from(group).unwrap() * 10 + i64::from(partition);
            let key = ("read".to_owned(), PartitionId::new(partition));
            (key, Offset::new(at))
        };
        (0..PARTITIONS).map(of).collect::<GroupOffsets>()
    };
    for (number, group) in groups.iter().enumerate() {
        let through = client(&nodes[number % 3]).await;
        let offsets = offsets(number);
        let set = through.set_group_offsets(group, &offsets);
        in_time("a commit", set).await.unwrap();
    }
    // Stops a node, which coordinates about a third of the groups.
    nodes.remove(1).shutdown().await;
    for node in &nodes {
        let through = client(node).await;
        for (number, group) in groups.iter().enumerate() {
            let fetched = in_time("an answer", through.group_offsets(group)).await;
            assert_eq!(fetched.unwrap(), offsets(number), "{group}");
        }
    }
    for node in nodes {
        node.shutdown().await;
    }
}

/// Fetches partition 0 of the topic `racked` from its start, as a consumer in the rack `near`. Returns the preferred
/// read replica and the size of the records in bytes.
async fn read_near(node: &Node) -> (i32, usize) {
    let address = node.kafka_addresses()[0].to_string();
    let connection = Connection::connect(&address).await.unwrap();
    let request = m::FetchRequest {
        max_wait_ms: 200,
        min_bytes: 1,
        max_bytes: 1 << 20,
        session_epoch: -1,
        rack_id: "near".into(),
        topics: vec![m::fetch_request::FetchTopic {
            topic: "racked".into(),
            partitions: vec![m::fetch_request::FetchPartition {
                partition_max_bytes: 1 << 20,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = connection.call(&request, 11).await.unwrap();
    let data = &response.responses[0].partitions[0];
    assert_eq!(data.error_code, 0);
    let records = data.records.as_ref().map_or(0, |records| records.len());
    (data.preferred_read_replica, records)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_reads_from_the_replica_in_its_rack() {
    let cluster = Cluster::new();
    let in_rack = |id, rack: &str| {
        let rack = Some(rack.to_owned());
        cluster.start_with(id, |config| {
            config.voters = cluster.voters();
            config.rack = rack;
            config.read_by_rack = true;
        })
    };
    let nodes = [
        in_rack(1, "far").await,
        in_rack(2, "far").await,
        in_rack(3, "near").await,
    ];
    ready(&nodes.each_ref()).await;
    let racked = new_topic("racked", 1, 3);
    client(&nodes[0]).await.create_topic(&racked).await.unwrap();
    in_sync(&nodes[0], "racked", 3).await;
    let producer = Producer::new(client(&nodes[0]).await, ProducerOptions::default()).await;
    let record = ProducerRecord {
        timestamp: Clock::real().wall(),
        value: Some("nearby".into()),
        ..ProducerRecord::default()
    };
    let producer = producer.unwrap();
    let sent = producer.send("racked", None, record).await.unwrap();
    sent.await.unwrap();
    let led = topic(&nodes[0], "racked").await.partitions[&PartitionId::new(0)].leader;
    let leader = usize::try_from(led.unwrap().get()).unwrap();
    if leader != 3 {
        assert_eq!(read_near(&nodes[leader - 1]).await, (3, 0));
    }
    // Retry, because a follower learns slightly later than the leader that the record is committed.
    let read = async { while read_near(&nodes[2]).await.1 == 0 {} };
    in_time("the near replica serves", read).await;
    for node in nodes {
        node.shutdown().await;
    }
}

/// Waits until the high watermark is `end` in each partition that the node hosts.
async fn wait_for_high_watermark(node: &Node, topic: &str, end: i64) {
    let partitions = (0..PARTITIONS).map(|partition| m::fetch_request::FetchPartition {
        partition,
        ..Default::default()
    });
    let request = m::FetchRequest {
        session_epoch: -1,
        topics: vec![m::fetch_request::FetchTopic {
            topic: topic.into(),
            partitions: partitions.collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let connection = Connection::connect(&node.kafka_addresses()[0].to_string())
        .await
        .unwrap();
    loop {
        let response = connection.call(&request, 12).await.unwrap();
        let mut held = response.responses[0]
            .partitions
            .iter()
            .filter(|p| p.error_code == 0);
        if held.all(|p| p.high_watermark == end) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_restarts_alone_serves_up_to_its_former_high_watermark() {
    let cluster = Cluster::new();
    let mut nodes = [
        Some(cluster.start(1).await),
        Some(cluster.start(2).await),
        Some(cluster.start(3).await),
    ];
    ready(&nodes.iter().flatten().collect::<Vec<_>>()).await;
    let shown = NewTopic {
        name: "shown".to_owned(),
        partitions: Some(PARTITIONS),
        replication_factor: Some(2),
        configs: vec![("min.insync.replicas".to_owned(), "2".to_owned())],
    };
    let one = nodes[0].as_ref().unwrap();
    client(one).await.create_topic(&shown).await.unwrap();
    in_sync(one, "shown", 2).await;
    let producer = Producer::new(client(one).await, ProducerOptions::default()).await;
    in_time("writing", write(&producer.unwrap(), "shown", 0..300)).await;
    // Wait until every replica knows the high watermark. Followers learn the high watermark only after the producer has
    // received its acknowledgement. A new leader that is alone in the ISR could not advance a stale high watermark.
    for node in nodes.iter().flatten() {
        in_time(
            "every replica has the high watermark",
            wait_for_high_watermark(node, "shown", 100),
        )
        .await;
    }

    // Stop node 3, which leaves each of its partitions with one running replica. Then restart nodes 1 and 2 in turn.
    nodes[2].take().unwrap().shutdown().await;
    for id in [1, 2] {
        nodes[id - 1].take().unwrap().shutdown().await;
        nodes[id - 1] = Some(cluster.start(id).await);
        ready(&nodes.iter().flatten().collect::<Vec<_>>()).await;
    }
    let left = nodes[0].as_ref().unwrap();
    let led = async {
        while topic(left, "shown")
            .await
            .partitions
            .values()
            .any(|p| p.leader.is_none())
        {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    in_time("every partition has a leader", led).await;
    let mut values = in_time("reading", read(client(left).await, "shown")).await;
    values.sort_unstable();
    assert!(values.into_iter().eq(0..300), "all that was acknowledged");
    for node in nodes.into_iter().flatten() {
        node.shutdown().await;
    }
}
