//! Nodes are added and removed while a producer and a consumer group run.

use std::sync::Arc;
use std::time::Duration;

use chronik_client::{Client, ClientOptions, Producer, ProducerOptions};
use chronik_testkit::finding_texts;
use chronik_verify::group::{Consumer, Group, Member};
use chronik_verify::{Workload, Writer};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::{Fleet, node};
use crate::cluster::load::{TOPIC, short_timeouts};
use crate::cluster::{in_time, pause, workload};

const PARTITIONS: u8 = 4;
/// The writer is slow, so that five nodes of an unoptimised build leave enough CPU time for the test's commands.
const WRITER: Writer = Writer {
    process: 1,
    interval: Duration::from_millis(20),
    value_bytes_max: 0,
};
/// The exit code of a node that was removed.
const REMOVED: Option<i32> = Some(7);

/// An idempotent producer, and a group member that consumes its records and commits offsets.
struct Clients {
    workload: Workload,
    stop: watch::Sender<bool>,
    writer: JoinHandle<()>,
    group: Arc<Group>,
    member: Member,
}

impl Clients {
    async fn start(fleet: &Fleet) -> Self {
        fleet.ok(&format!("topic create {TOPIC} --partitions {PARTITIONS}"));
        let workload = Workload::new(TOPIC, PARTITIONS.into());
        let stop = watch::Sender::new(false);
        let producer = Producer::new(client(fleet).await, ProducerOptions::default()).await;
        let written = workload.clone();
        let stopped = stop.subscribe();
        let writer = async move {
            let errors = written.write(producer.unwrap(), WRITER, stopped).await;
            assert!(errors.is_empty(), "{errors:#?}");
        };
        let group = Group::new("readers", TOPIC, PARTITIONS);
        let consumer = Consumer {
            client: client(fleet).await,
            workload: workload.clone(),
            process: 3,
        };
        let clients = Self {
            workload,
            stop,
            writer: tokio::spawn(writer),
            member: Member::start_consuming(&group, fleet.addresses(), short_timeouts(), consumer),
            group,
        };
        clients.progress().await;
        clients
    }

    /// Waits for new records and new commits in every partition.
    async fn progress(&self) {
        workload::new_records(&self.workload).await;
        workload::new_commits(&self.group).await;
    }

    /// Checks that no record was lost or duplicated, and no committed offset lost.
    async fn finish(self, fleet: &Fleet) {
        self.progress().await;
        self.stop.send_replace(true);
        in_time("the last records", self.writer).await.unwrap();
        let left = in_time("the member's exit", self.member.leave()).await;
        left.unwrap();
        let client = client(fleet).await;
        self.group.check_offsets(&client).await.unwrap();
        workload::read(client, &self.workload, 2).await;
        workload::assert_no_anomalies(&self.workload);
    }
}

async fn client(fleet: &Fleet) -> Client {
    let options = ClientOptions {
        connection: short_timeouts(),
        ..ClientOptions::default()
    };
    let client = Client::connect_with(&fleet.addresses(), options).await;
    client.unwrap()
}

/// Removes a running node, with that node as the command's only bootstrap address.
#[track_caller]
fn remove(fleet: &mut Fleet, id: usize) {
    let address = fleet.address(id);
    let text = fleet.ok(&format!(
        "cluster remove-node {id} --wait --bootstrap {address}"
    ));
    assert!(text.ends_with(&format!("node {id} is removed\n")), "{text}");
    assert_eq!(fleet.take(id).ended(), REMOVED);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s07_nodes_are_added_drained_replaced_and_removed_while_clients_run() {
    let mut fleet = Fleet::start(3);
    let clients = Clients::start(&fleet).await;

    fleet.join(4);
    let before = fleet.replicas(TOPIC).await;
    let plan = fleet.json("cluster rebalance --dry-run");
    let planned = node(&plan, 4);
    assert_eq!(planned["before"]["replicas"], 0, "{plan:#}");
    assert!(planned["after"]["replicas"].as_u64() >= Some(3), "{plan:#}");
    assert!(plan["bytes"].as_u64() > Some(0), "{plan:#}");
    assert!(planned["disk_usable_bytes_after"].is_u64(), "{plan:#}");
    assert_eq!(fleet.ok("cluster moves"), "no moves in progress\n");
    assert_eq!(fleet.replicas(TOPIC).await, before);
    assert_eq!(fleet.json("cluster rebalance --wait")["complete"], true);
    assert!(fleet.is_balanced(TOPIC).await);
    clients.progress().await;

    fleet.ok("cluster drain 4 --wait");
    let status = fleet.healthy();
    assert_eq!(node(&status, 4)["drain"], "drained", "{status:#}");
    assert_eq!(node(&status, 4)["replicas"], 0, "{status:#}");
    fleet.ok("cluster undrain 4");
    clients.progress().await;

    // Node 4 replaces a voter that is dead.
    let dead = fleet.controller() % 3 + 1;
    fleet.take(dead).kill();
    fleet.ok("cluster add-voter 4");
    fleet.ok(&format!("cluster remove-node {dead} --wait"));
    assert_eq!(fleet.healthy()["metadata"]["voters"], 3);
    clients.progress().await;

    // Node 5 replaces the controller.
    fleet.join(5);
    fleet.ok("cluster add-voter 5");
    let controller = fleet.controller();
    remove(&mut fleet, controller);
    assert_eq!(fleet.healthy()["metadata"]["failures_tolerated"], 1);
    assert!(fleet.is_balanced(TOPIC).await);

    fleet.spawn(controller);
    fleet.spawn(dead);
    for removed in [controller, dead] {
        assert_eq!(fleet.take(removed).ended(), REMOVED, "node {removed}");
        fleet.ok(&format!("cluster remove-node {removed} --wait"));
    }
    fleet.healthy();
    clients.finish(&fleet).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s15_one_node_grows_to_three_and_five_and_shrinks_to_one_while_clients_run() {
    let mut fleet = Fleet::start(1);
    let clients = Clients::start(&fleet).await;
    let assert_quorum = |fleet: &Fleet, voters: usize, failures: usize, warnings: usize| {
        let status = fleet.healthy();
        assert_eq!(status["metadata"]["voters"], voters, "{status:#}");
        assert_eq!(status["metadata"]["failures_tolerated"], failures);
        assert_eq!(
            finding_texts(&status, "warning").as_array().unwrap().len(),
            warnings
        );
    };
    assert_quorum(&fleet, 1, 0, 0);
    fleet.refused("cluster remove-voter 1", "is the last voter");
    fleet.refused("cluster remove-node 1", "is the last node");

    fleet.join(2);
    fleet.join(3);
    assert_quorum(&fleet, 1, 0, 1);
    fleet.ok("cluster add-voter 2");
    fleet.ok("cluster add-voter 3");
    fleet.ok("topic alter load --replication-factor 3 --wait");
    assert_quorum(&fleet, 3, 1, 0);
    clients.progress().await;

    for id in [4, 5] {
        fleet.join(id);
        fleet.ok(&format!("cluster add-voter {id}"));
    }
    fleet.ok("cluster moves --wait");
    fleet.ok("cluster rebalance --wait");
    assert_quorum(&fleet, 5, 2, 0);
    assert!(fleet.is_balanced(TOPIC).await);
    clients.progress().await;

    remove(&mut fleet, 1);
    remove(&mut fleet, 2);
    assert_quorum(&fleet, 3, 1, 0);
    clients.progress().await;

    fleet.refused("cluster remove-node 3", "have more replicas: load.");
    fleet.ok("topic alter load --replication-factor 1 --wait");
    remove(&mut fleet, 3);
    remove(&mut fleet, 4);
    assert_quorum(&fleet, 1, 0, 0);
    assert_eq!(fleet.replicas("__consumer_offsets").await, [[5]; 3]);
    clients.progress().await;

    assert_eq!(fleet.take(5).terminate(), Some(0));
    fleet.restart(5);
    clients.finish(&fleet).await;
}

#[test]
fn the_status_names_listed_voters_that_wait_for_their_vote_and_does_not_advise_add_voter() {
    let mut fleet = Fleet::start(1);
    let voters = [1, 2, 3].map(|id| format!("{id}@{}", fleet.internal(id)));
    fleet.launcher(2).args(["--voters", &voters.join(",")]);
    fleet.restart(2);
    let warnings = finding_texts(&fleet.healthy(), "warning").to_string();
    let expected =
        "; node 2 is being promoted to a voter, and node 3 becomes a voter once it runs\"";
    assert!(warnings.contains(expected), "{warnings}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn automatic_rebalancing_fills_a_new_node_and_replaces_a_dead_one() {
    let mut fleet = Fleet::start(1);
    fleet.join(2);
    fleet.ok("topic create t --partitions 6 --replication-factor 2");
    fleet.ok("config set --cluster chronik.auto.rebalance=true chronik.auto.rebalance.dead.ms=500");
    let until_balanced = async |fleet: &Fleet, what| {
        let balanced = async {
            while !fleet.is_balanced("t").await {
                pause().await;
            }
        };
        in_time(what, balanced).await;
    };
    fleet.join(3);
    until_balanced(&fleet, "replicas on the new node").await;
    fleet.ok("cluster moves --wait");
    fleet.take(2).kill();
    until_balanced(&fleet, "no replicas on the dead node").await;
}

#[test]
fn only_a_topic_without_a_chosen_replication_factor_grows_with_the_cluster() {
    let mut fleet = Fleet::start(1);
    fleet.ok("topic create default --partitions 2");
    fleet.ok("topic create chosen --partitions 2 --replication-factor 1");
    fleet.ok("topic create changed --partitions 2");
    fleet.ok("topic alter changed --replication-factor 1");
    fleet.ok("topic alter default -c retention.ms=30d");
    let replicas = |fleet: &Fleet, topic: &str| {
        let described: serde_json::Value =
            serde_json::from_str(&fleet.ok(&format!("topic describe {topic} --json"))).unwrap();
        assert!(
            !described.to_string().contains("follow.cluster"),
            "{described}"
        );
        let partitions = described[0]["partitions"].as_array().unwrap().iter();
        partitions
            .map(|partition| partition["isr"].as_array().unwrap().len())
            .min()
            .unwrap()
    };
    let until_replicas = |fleet: &Fleet, count: usize| {
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
        while replicas(fleet, "default") != count {
            assert!(std::time::Instant::now() < deadline, "no {count} replicas");
            std::thread::sleep(std::time::Duration::from_millis(100));
        }
        fleet.ok("cluster moves --wait");
    };
    fleet.join(2);
    until_replicas(&fleet, 2);
    // A node that was only tried out can leave again.
    fleet.ok("cluster remove-node 2 --wait");
    until_replicas(&fleet, 1);
    fleet.join(3);
    fleet.join(4);
    until_replicas(&fleet, 3);
    assert_eq!(
        [replicas(&fleet, "chosen"), replicas(&fleet, "changed")],
        [1, 1]
    );
}
