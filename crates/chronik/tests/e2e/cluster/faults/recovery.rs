//! `chronik cluster recover` after two of three nodes are lost.

use chronik_protocol::Codec;
use serde_json::{Value, json};

use super::super::{Cluster, MetadataView, topic};
use super::SMALL;
use crate::wire::{batch, produce, read_all};

/// Runs the command against a node; returns its exit code and output.
fn recover(cluster: &Cluster, id: usize, flags: &[&str]) -> (Option<i32>, String) {
    let output = std::process::Command::new(crate::node::BINARY)
        .args(["cluster", "recover", "--bootstrap", &cluster.address(id)])
        .args(flags)
        .output()
        .unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8(text).unwrap())
}

async fn write(cluster: &Cluster, leader: usize, value: &[u8]) {
    let connection = cluster.connect(leader).await;
    let written = produce(&connection, "kept", batch(Codec::None, value)).await;
    assert_eq!(written.unwrap().0, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_survivor_recovers_and_the_old_voters_stay_out_until_they_are_emptied() {
    let mut cluster = Cluster::start_with(&format!("{SMALL}min.insync.replicas = 1\n"));
    let client = cluster.client(1).await;
    client.create_topic(&topic("kept", 1)).await.unwrap();
    let mut single = topic("single", 3);
    single.replication_factor = Some(1);
    client.create_topic(&single).await.unwrap();
    let topics = ["kept", "single"];
    let led = |reported: &MetadataView| reported.partitions.len() == 4;
    let reported = cluster
        .until_metadata_agrees(&[1, 2, 3], &topics, led)
        .await;
    let before = &reported.partitions[&("kept".to_owned(), 0)];
    let leader = usize::try_from(before.leader).unwrap();
    write(&cluster, leader, b"before").await;
    let [survivor, other] = cluster.others(leader);
    let (code, text) = recover(&cluster, survivor, &["--yes"]);
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("a majority of the voters responds"), "{text}");

    for id in [survivor, leader, other] {
        cluster.kill(id);
    }
    cluster.launch(survivor);
    cluster.node(survivor).wait_for_line("event=\"in_cluster\"");
    let (code, text) = recover(&cluster, survivor, &[]);
    assert_eq!(code, Some(2), "{text}");
    assert_eq!(
        text.matches("all its records are lost").count(),
        2,
        "{text}"
    );
    assert!(text.contains("pass --yes"), "{text}");
    let (code, text) = recover(&cluster, survivor, &["--yes", "--json"]);
    assert_eq!(code, Some(0), "{text}");
    let report: Value = serde_json::from_str(&text).unwrap();
    let lost = [leader.min(other), leader.max(other)];
    assert_eq!(report["voters"], json!([survivor]));
    assert_eq!(report["lost_voters"], json!(lost));
    write(&cluster, survivor, b"after").await;
    cluster.until_logged(survivor, "quorum_recovered").await;

    // The recovery survives a restart. The old voters are refused, although they form a majority of the old quorum.
    cluster.kill(survivor);
    cluster.restart(survivor);
    let expect_refusal = |cluster: &mut Cluster| {
        lost.iter().for_each(|id| cluster.launch(*id));
        for id in lost {
            let node = cluster.take(id);
            node.wait_for_line("recovered without this voter");
            assert_eq!(node.ended(), Some(3));
        }
    };
    expect_refusal(&mut cluster);
    write(&cluster, survivor, b"undisturbed").await;
    cluster.kill(survivor);
    expect_refusal(&mut cluster);

    cluster.restart(survivor);
    for id in lost {
        cluster.empty(id);
        cluster.restart(id);
    }
    let whole = |reported: &MetadataView| reported.in_sync(3);
    let reported = cluster
        .until_metadata_agrees(&[1, 2, 3], &["kept"], whole)
        .await;
    let after = &reported.partitions[&("kept".to_owned(), 0)];
    assert!(after.epoch > before.epoch + 1000, "{after:?}");
    let stored = read_all(&cluster.connect(survivor).await, "kept").await;
    let values: Vec<_> = stored.iter().map(|(_, value)| &value[..]).collect();
    assert_eq!(values, [&b"before"[..], b"after", b"undisturbed"]);
}
