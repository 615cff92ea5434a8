//! The logs of several replicas lose their tail, and an operator follows the advice of `cluster status` until writes
//! work again.

use chronik_testkit::finding_texts;

use super::super::status::{json, status};
use super::super::{Cluster, MetadataView, in_time, pause};
use super::short_sessions;
use crate::faulty_disk::{cut, files, log_command};
use crate::kcat;

/// Stops all nodes, and stops the leader last. On the last `count` nodes to stop, truncates the log from 100 records to
/// 55. Then starts all nodes again.
async fn with_offline_logs(count: usize) -> Cluster {
    let mut cluster = Cluster::start_with(&short_sessions());
    cluster.node(1).run("topic create t --partitions 1", "");
    kcat::produce(&cluster.nodes.bootstrap(), "t", 0..100, 1);
    let leader = cluster.preferred_leader("t").await;
    let [first, second] = cluster.others(leader);
    let order = [first, second, leader];
    order.into_iter().for_each(|id| cluster.stop(id));
    for id in &order[3 - count..] {
        let segment = &files(&cluster.data_dir(*id).join("t-0"), "log")[0];
        cut(segment, segment.metadata().unwrap().len() * 111 / 200);
    }
    cluster.start_all();
    cluster
}

async fn follow_the_status(cluster: &mut Cluster) {
    let healthy = async {
        loop {
            let reported = json(&status(&cluster.nodes.bootstrap(), &["--json"]));
            if reported["healthy"] == true {
                break;
            }
            let notes = finding_texts(&reported, "note").to_string();
            if let Some((_, rest)) = notes.split_once("are offline on ") {
                let named = rest.split(';').next().unwrap();
                for id in (1..=3).filter(|id| named.contains(&format!("node {id}"))) {
                    cluster.stop(id);
                    assert_eq!(log_command("salvage", &cluster.data_dir(id)).0, 0);
                    cluster.restart(id);
                }
            } else if reported.to_string().contains("elect-leaders --unclean") {
                cluster
                    .node(1)
                    .command(&["cluster", "elect-leaders", "--unclean"]);
            }
            pause().await;
        }
    };
    in_time("a healthy cluster", healthy).await;
}

#[tokio::test]
async fn the_only_intact_replica_takes_over_with_all_records() {
    if !kcat::is_installed("two offline logs") {
        return;
    }
    let mut cluster = with_offline_logs(2).await;
    follow_the_status(&mut cluster).await;
    kcat::produce(&cluster.nodes.bootstrap(), "t", 100..110, 1);
    kcat::assert_holds(&cluster.nodes.bootstrap(), "t", 0..110);
}

#[tokio::test]
async fn without_an_intact_replica_no_election_succeeds_and_the_advice_leads_to_writes() {
    if !kcat::is_installed("three offline logs") {
        return;
    }
    let mut cluster = with_offline_logs(3).await;
    let is_leaderless = |reported: &MetadataView| {
        reported
            .partitions
            .values()
            .all(|partition| partition.leader < 0)
    };
    cluster
        .until_metadata_agrees(&[1, 2, 3], &["t"], is_leaderless)
        .await;
    let (code, printed) = cluster
        .node(1)
        .command(&["cluster", "elect-leaders", "--unclean"]);
    assert!(
        code == Some(1) && printed.contains("chronik log salvage"),
        "{printed}"
    );
    follow_the_status(&mut cluster).await;
    kcat::produce(&cluster.nodes.bootstrap(), "t", 55..65, 1);
    kcat::assert_holds(&cluster.nodes.bootstrap(), "t", 0..65);
}
