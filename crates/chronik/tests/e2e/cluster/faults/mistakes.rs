//! An operator makes mistakes on three nodes and follows the resulting advice. These cases are a subset of the operator
//! mistakes that `chronik-sim` simulates. The records are read with librdkafka.

use std::process::Command;

use chronik_testkit::Signal;

use super::super::Cluster;
use crate::backup::until;
use crate::faulty_disk::files;
use crate::filesystem::run;
use crate::kcat;

#[tokio::test]
async fn old_files_of_a_compacted_partition_that_were_deleted_by_hand_come_back() {
    if !kcat::is_installed("files deleted by age") {
        return;
    }
    let mut cluster = Cluster::start_with("log.cleaner.backoff.ms = 100\n");
    let all = cluster.nodes.bootstrap();
    cluster.node(1).run(
        "topic create t --partitions 1 -c cleanup.policy=compact -c internal.segment.bytes=100000",
        "",
    );
    kcat::produce(&all, "t", 0..580, 10);
    for old in [0..3, 1..3] {
        let leader = cluster.preferred_leader("t").await;
        let dir = cluster.data_dir(leader).join("t-0");
        until("the log is compacted", || {
            dir.join("cleaner-offset").exists()
        });
        cluster.stop(leader);
        for path in files(&dir, "log")[old]
            .iter()
            .chain([&dir.join("segment-gaps")])
        {
            std::fs::remove_file(path).unwrap();
        }
        cluster.restart(leader);
        cluster.node(leader).find_line("segment_repaired");
        cluster.preferred_leader("t").await;
        kcat::assert_holds(&all, "t", 0..580);
    }
}

/// Stops the nodes one by one, and creates the topic `late` after node 1 has stopped. Then replaces the directory of
/// node 2 with an older copy.
async fn with_older_copy() -> Cluster {
    let mut cluster = Cluster::start();
    cluster.node(1).run("topic create t --partitions 1", "");
    let data = cluster.data_dir(2);
    let copy = cluster.data_dir(9);
    cluster.stop(2);
    run(Command::new("cp").arg("-a").args([&data, &copy]));
    cluster.restart(2);
    cluster.preferred_leader("t").await;
    cluster.stop(1);
    cluster.node(3).run("topic create late --partitions 1", "");
    cluster.node(3).run("produce late", "kept\n");
    cluster.stop(2);
    cluster.stop(3);
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&copy, &data).unwrap();
    cluster
}

fn assert_has_late_topic(cluster: &Cluster) {
    cluster.node(3).run("cluster status --wait-healthy 60s", "");
    assert_eq!(
        cluster
            .node(1)
            .run("consume late --from-beginning --exit-at-end", ""),
        "kept\n"
    );
}

#[tokio::test]
async fn a_node_with_another_history_exits_and_the_cluster_can_go_back_to_it() {
    let mut cluster = with_older_copy().await;
    cluster.launch(1);
    cluster.restart(2);
    cluster.until_ready(1);
    cluster.launch(3);
    cluster.node(3).find_line("failover/two-histories");
    assert_eq!(cluster.take(3).ended(), Some(3));
    assert_eq!(cluster.node(1).command(&["cluster", "status"]).0, Some(1));

    for id in [1, 2] {
        cluster.stop(id);
        cluster.empty(id);
    }
    cluster.launch(3);
    cluster.node(3).find_line("no_leader");
    run(Command::new(crate::node::BINARY).args([
        "cluster",
        "recover",
        "--yes",
        "-b",
        &cluster.address(3),
    ]));
    cluster.until_ready(3);
    cluster.restart(1);
    cluster.restart(2);
    assert_has_late_topic(&cluster);
}

#[tokio::test]
async fn an_older_copy_does_not_fork_the_metadata_log_while_the_newest_node_runs() {
    let mut cluster = with_older_copy().await;
    cluster.launch(3);
    cluster.node(3).find_line("in_cluster");
    cluster.launch(2);
    cluster.restart(1);
    cluster.until_ready(3);
    assert_has_late_topic(&cluster);
}

#[tokio::test]
async fn two_of_three_nodes_that_died_together_serve_every_partition() {
    two_of_three_return("").await;
}

#[tokio::test]
async fn with_long_sessions_two_of_three_nodes_that_died_together_serve_every_partition() {
    two_of_three_return("broker.session.timeout.ms = 18000\n").await;
}

async fn two_of_three_return(settings: &str) {
    if !kcat::is_installed("two of three return") {
        return;
    }
    let mut cluster = Cluster::start_with(settings);
    let topics = ["two", "one"];
    cluster
        .node(1)
        .run("topic create two --partitions 6 --replication-factor 2", "");
    cluster.node(1).run(
        "topic create one --partitions 6 -c min.insync.replicas=1",
        "",
    );
    for topic in topics {
        kcat::produce(&cluster.nodes.bootstrap(), topic, 0..100, 10);
    }
    cluster.node(1).run("cluster status --wait-healthy 60s", "");
    (1..=3).for_each(|id| cluster.node(id).signal(Signal::STOP));
    (1..=3).for_each(|id| cluster.node(id).until_paused());
    // Node 3 stays paused, so it is as silent as a machine without power.
    cluster.kill(1);
    cluster.kill(2);
    cluster.launch(1);
    cluster.restart(2);
    cluster.until_ready(1);
    cluster
        .until_metadata_agrees(&[1, 2], &topics, |reported| {
            reported
                .partitions
                .values()
                .all(|partition| [1, 2].contains(&partition.leader))
        })
        .await;
    for topic in topics {
        kcat::assert_holds(&cluster.address(1), topic, 0..100);
    }
}
