//! Tests that mismatched configurations and versions are rejected, and that the log says why.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::{Connection, GroupOffsets, IfMissing};
use chronik_controller::{MetadataEntry, MetadataRecord};
use chronik_protocol::generated as m;
use chronik_raft::{Member, NoTransport, RaftNode, RaftOptions};
use chronik_settings::Voter;

use super::{Cluster, client, env, in_time, ready, wait_for_three_voters};
use crate::log;

/// The message that a node logs if another node's voter list differs. The lists have the setting's format:
/// `ID@HOST:PORT,...`.
fn voter_mismatch_message(other: i32, theirs: &[Voter], ours: &[Voter]) -> String {
    let [theirs, ours] = [theirs, ours].map(|voters| {
        let voters: Vec<_> = voters.iter().map(ToString::to_string).collect();
        voters.join(",")
    });
    format!("the voter lists differ: node {other} has {theirs}, this node has {ours}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voters_with_different_lists_name_both_and_form_a_cluster_once_they_agree() {
    let cluster = Cluster::new();
    let all = cluster.voters();
    let mut without_two = cluster.voters();
    without_two.remove(1);
    let one = cluster.start(1).await;
    let two = cluster.start(2).await;
    let three = cluster.start_with(3, |config| config.voters.clone_from(&without_two));
    let three = three.await;
    for message in [
        voter_mismatch_message(3, &without_two, &all),
        voter_mismatch_message(1, &all, &without_two),
    ] {
        in_time(&message, log::says(&message)).await;
    }
    three.shutdown().await;
    for id in 1..=3 {
        let identity = std::fs::read_to_string(cluster.data_dir(id).join("meta.properties"));
        let identity = identity.unwrap();
        assert!(!identity.contains("cluster.id"), "node {id}: {identity}");
    }

    let three = cluster.start(3).await;
    ready(&[&one, &two, &three]).await;
    wait_for_three_voters(&one).await;
    for node in [one, two, three] {
        node.shutdown().await;
    }
}

/// Appends two records to the metadata log of a stopped single-node cluster. The first record raises a feature level,
/// as a newer release would do. The second record fences the node, as a cluster would do while the node is down.
async fn finalise(data_dir: &Path, member: Member, feature: &str, level: i16) {
    let dir = data_dir.join("metadata");
    let options = RaftOptions::new(env(), dir, member, Arc::new(NoTransport));
    let raft = Box::pin(RaftNode::start(options)).await.unwrap();
    let mut leadership = raft.leadership();
    let led = in_time("it leads", leadership.wait_for(|now| now.is_local)).await;
    let term = led.unwrap().term;
    let barrier = raft.propose(term, MetadataEntry::barrier()).await.unwrap();
    let finalised = MetadataRecord::FeatureLevelSet {
        name: feature.to_owned(),
        level,
    };
    let missed = MetadataRecord::BrokerChanged {
        node: member.node_id,
        fenced: true,
        shutting_down: false,
    };
    let entry = MetadataEntry::decided(barrier.index, vec![finalised, missed]);
    raft.propose(term, entry).await.unwrap();
    raft.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_that_lacks_a_feature_level_logs_why_and_does_not_advertise_itself() {
    let cluster = Cluster::new();
    let one = cluster.start_with(1, |_| {}).await;
    ready(&[&one]).await;
    let member = one.inspector().member().unwrap();
    one.shutdown().await;
    finalise(&cluster.data_dir(1), member, "chronik.version", 99).await;

    let one = cluster.start_with(1, |_| {}).await;
    let message = "UNSUPPORTED_VERSION: Unable to register because the broker does not support finalized version 99 \
                   of chronik.version.";
    in_time(message, log::says(message)).await;
    let address = one.kafka_addresses()[0].to_string();
    let about_brokers = m::MetadataRequest {
        topics: Some(Vec::new()),
        ..Default::default()
    };
    let no_brokers_listed = async {
        loop {
            let connection = Connection::connect(&address).await.unwrap();
            let response = connection.call(&about_brokers, 12).await;
            if response.is_ok_and(|response| response.brokers.is_empty()) {
                break;
            }
            // The broker may not have caught up with its controller yet.
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    in_time("it names no broker", no_brokers_listed).await;
    one.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_with_replication_factor_3_logs_the_error_and_still_coordinates_groups() {
    let cluster = Cluster::new();
    let one = cluster.start_with(1, |config| config.default_replication_factor = Some(3));
    let one = one.await;
    ready(&[&one]).await;
    let client = client(&one).await;
    let message = "topic=to-be-copied error=INVALID_REPLICATION_FACTOR: Unable to replicate the partition 3 time(s)";
    tokio::select! {
        made = client.topic("to-be-copied", IfMissing::Create) => panic!("{made:?}"),
        () = in_time(message, log::says(message)) => {}
    }
    let offsets = GroupOffsets::new();
    let coordinated = client.set_group_offsets("lone", &offsets);
    in_time("a coordinator", coordinated).await.unwrap();
    one.shutdown().await;
}
