//! The metadata scenarios of `docs/contributing/scenarios.md`: how metadata is written, and that it reaches every node.

use std::collections::BTreeSet;

use chronik_client::{ConfigChange, ConfigTarget, IfMissing, Producer, ProducerOptions};
use chronik_client::{Connection, ProducerRecord};
use chronik_types::{ErrorCode, Timestamp};

use super::{Cluster, MetadataView, in_time, pause, topic};

const SMALL: &str = "offsets.topic.num.partitions = 3\n";

fn knows_all(reported: &MetadataView) -> bool {
    reported.brokers.keys().copied().eq([1, 2, 3])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s02_a_broker_registers_while_the_controller_changes_and_all_find_it() {
    let mut cluster = Cluster::start_with(SMALL);
    cluster
        .until_metadata_agrees(&[1, 2, 3], &[], knows_all)
        .await;
    for _ in 0..2 {
        let controller = cluster.controller(1).await;
        let [comes, _] = cluster.others(controller);
        cluster.kill(comes);
        cluster.launch(comes);
        cluster.kill(controller);
        cluster.until_ready(comes);
        cluster.restart(controller);
        let reported = cluster
            .until_metadata_agrees(&[1, 2, 3], &[], knows_all)
            .await;
        for (id, address) in &reported.brokers {
            assert_eq!(*address, cluster.address(usize::try_from(*id).unwrap()));
        }
    }
    // Each start of a broker writes exactly one registration to the metadata log, even if the broker retried the
    // request.
    let mut epochs = BTreeSet::new();
    for (id, log) in &cluster.nodes.logs {
        let log = log.lock().unwrap();
        let registered = log
            .iter()
            .filter(|line| line.contains("event=\"registered\""));
        let registered: Vec<_> = registered.collect();
        assert_eq!(registered.len(), 1, "node {id}: {registered:?}");
        let index = registered[0].split_once(" index=").unwrap().1;
        let index = index.split_whitespace().next().unwrap();
        assert!(epochs.insert((*id, index.to_owned())), "{id} at {index}");
    }
    assert_eq!(epochs.len(), 3 + 2 * 2);
}

/// Returns the steps that a node's current process has traced. If a step is about a metadata log entry, the entry's
/// index is returned with the step.
fn traced(cluster: &Cluster, id: usize) -> Vec<(Option<u64>, String)> {
    let log = cluster.nodes.logs.iter().rfind(|(of, _)| *of == id);
    let log = log.unwrap().1.lock().unwrap();
    let field = |line: &str, name: &str| {
        let value = line.split_once(name)?.1.split_whitespace().next()?;
        Some(value.trim_matches('"').to_owned())
    };
    let step = |line: &String| {
        let index = field(line, " index=").map(|index| index.parse().unwrap());
        Some((index, field(line, " step=")?))
    };
    log.iter().filter_map(step).collect()
}

/// Whether a node has traced this step for an entry. Several entries are persisted at once, and only the last of them
/// is traced.
fn has_done(cluster: &Cluster, id: usize, index: u64, step: &str) -> bool {
    let traced = traced(cluster, id);
    traced.iter().any(|(of, done)| match (of, step) {
        _ if done != step => false,
        (None, _) => true,
        (Some(last), "persist") => *last >= index,
        (Some(of), _) => *of == index,
    })
}

async fn until_done(cluster: &Cluster, id: usize, index: u64, steps: &[&str]) {
    let done = async {
        while !steps.iter().all(|step| has_done(cluster, id, index, step)) {
            pause().await;
        }
    };
    in_time(&format!("node {id}: {steps:?} of entry {index}"), done).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s04_each_step_of_an_entry_is_traced_on_three_nodes_and_a_restart_applies_it_again() {
    let trace = "chronik.log.level = \"info,chronik::metadata=trace\"\n";
    let mut cluster = Cluster::start_with(&(SMALL.to_owned() + trace));
    let controller = cluster.controller(1).await;
    let [requested, _] = cluster.others(controller);
    let client = cluster.client(requested).await;
    client.create_topic(&topic("traced", 1)).await.unwrap();
    let responded = traced(&cluster, controller).into_iter();
    let responded = responded.filter(|(_, step)| step == "answer");
    let index = responded.filter_map(|(index, _)| index).max().unwrap();
    let steps = ["propose", "persist", "commit", "apply", "answer"];
    until_done(&cluster, controller, index, &steps).await;
    for id in cluster.others(controller) {
        until_done(&cluster, id, index, &["persist", "apply"]).await;
    }

    // After a restart, the entry is applied again from the log.
    let reported = cluster
        .until_metadata_agrees(&[1, 2, 3], &["traced"], |reported| reported.in_sync(3))
        .await;
    for id in 1..=3 {
        cluster.kill(id);
    }
    cluster.start_all();
    for id in 1..=3 {
        until_done(&cluster, id, index, &["apply"]).await;
    }
    let replicas = reported.partitions.values().map(|p| p.replicas.clone());
    let replicas: Vec<_> = replicas.collect();
    let is_same = |reported: &MetadataView| {
        let now = reported.partitions.values().map(|p| p.replicas.clone());
        reported.in_sync(3) && now.eq(replicas.iter().cloned())
    };
    cluster
        .until_metadata_agrees(&[1, 2, 3], &["traced"], is_same)
        .await;

    // The node takes a snapshot after 20 MiB of metadata log, and a restart then loads the topic from that snapshot.
    let client = cluster.client(requested).await;
    for round in 'a'..='v' {
        let value = round.to_string().repeat(32_000);
        let set = |number| ConfigChange::Set(format!("plugin.{number}"), value.clone());
        let changes: Vec<_> = (0..32).map(set).collect();
        let changed = client.alter_configs(&ConfigTarget::Cluster, &changes).await;
        changed.unwrap();
    }
    let has_snapshot = |id: usize| {
        let entries = std::fs::read_dir(cluster.data_dir(id).join("metadata")).unwrap();
        let mut names = entries.map(|entry| entry.unwrap().file_name());
        names.any(|name| name.to_str().unwrap().ends_with(".snapshot"))
    };
    let made = async {
        while !(1..=3).all(has_snapshot) {
            pause().await;
        }
    };
    in_time("a snapshot on each node", made).await;
    for id in 1..=3 {
        cluster.kill(id);
    }
    cluster.start_all();
    cluster
        .until_metadata_agrees(&[1, 2, 3], &["traced"], is_same)
        .await;
    for id in 1..=3 {
        assert!(
            !has_done(&cluster, id, index, "apply"),
            "the snapshot has it"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s06_records_reach_their_leader_at_once_whichever_node_is_asked() {
    const TOPICS: usize = 30;
    const RECORDS: usize = 30;
    let cluster = Cluster::start_with(SMALL);
    for at in 0..TOPICS {
        let name = &format!("new-{at}");
        let client = cluster.client(at % 3 + 1).await;
        let options = ProducerOptions {
            missing: IfMissing::Create,
            ..ProducerOptions::default()
        };
        let producer = Producer::new(client, options).await.unwrap();
        // The first record creates the topic, and the leader may learn of the topic later than the client.
        let mut deliveries = Vec::new();
        for number in 0..RECORDS {
            let record = ProducerRecord {
                timestamp: Timestamp::from_millis(crate::wire::recent()),
                value: Some(number.to_string().into()),
                ..ProducerRecord::default()
            };
            deliveries.push(producer.send(name, None, record).await.unwrap());
        }
        for delivery in deliveries {
            in_time("a record's result", delivery).await.unwrap();
        }
    }
    // A node that is not the leader would return an error to a Produce request, and the client would retry. No node has
    // counted such an error, so no request was forwarded or sent twice.
    let metrics: Vec<_> = (1..=3).map(|id| cluster.node(id).metrics()).collect();
    let refused = "chronik_request_errors_total{api=\"Produce\"}";
    assert!(
        metrics.iter().all(|page| !page.has(refused)),
        "{metrics:#?}"
    );
    let served = "chronik_requests_total{api=\"Produce\"}";
    assert!(metrics.iter().any(|page| page.has(served)), "{metrics:#?}");
}

async fn fetch_in(connection: &Connection, epoch: i32) -> ErrorCode {
    let mut request = crate::wire::fetch_request("led", 0, 1 << 20);
    request.topics[0].partitions[0].current_leader_epoch = epoch;
    let response = connection.call(&request, 11).await.unwrap();
    ErrorCode::from_code(response.responses[0].partitions[0].error_code).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s08_assignments_leaders_and_isr_are_everywhere_the_same_and_fenced_by_epoch() {
    let mut cluster = Cluster::start_with(SMALL);
    let client = cluster.client(2).await;
    client.create_topic(&topic("led", 1)).await.unwrap();
    let first = ("led".to_owned(), 0);
    let whole = |reported: &MetadataView| reported.in_sync(3);
    let before = cluster
        .until_metadata_agrees(&[1, 2, 3], &["led"], whole)
        .await;
    let before = &before.partitions[&first];
    let gone = usize::try_from(before.leader).unwrap();
    cluster.kill(gone);
    let others = cluster.others(gone);
    let two = |reported: &MetadataView| reported.in_sync(2);
    let after = cluster.until_metadata_agrees(&others, &["led"], two).await;
    let after = &after.partitions[&first];
    assert_eq!(after.replicas, before.replicas);
    assert!(after.leader != before.leader && after.epoch > before.epoch);

    cluster.restart(gone);
    let again = cluster
        .until_metadata_agrees(&[1, 2, 3], &["led"], whole)
        .await;
    let again = &again.partitions[&first];
    assert_eq!((again.leader, again.epoch), (after.leader, after.epoch));
    // Every replica rejects a fetch with the old epoch, and one with a future epoch.
    for id in 1..=3 {
        let connection = cluster.connect(id).await;
        let reported = [
            fetch_in(&connection, before.epoch).await,
            fetch_in(&connection, after.epoch).await,
            fetch_in(&connection, after.epoch + 1).await,
        ];
        let wanted = [
            ErrorCode::FencedLeaderEpoch,
            ErrorCode::None,
            ErrorCode::UnknownLeaderEpoch,
        ];
        assert_eq!(reported, wanted, "node {id}");
    }
}
