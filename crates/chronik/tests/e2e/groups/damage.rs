//! A disk has lost some of the groups' committed offsets, and the coordinator serves the rest.

use std::path::PathBuf;
use std::time::Duration;

use chronik_client::Client;
use chronik_protocol::BatchIter;

use super::{NO_MEMBER, commit, committed, connect, start};
use crate::backup::until;
use crate::mistakes::spoil;
use crate::node::{Node, data_dir};
use crate::wire::create_topic;

/// Returns the segment with the commits of group "a". Group "a" is stored in partition 47 of the 50 partitions of
/// `__consumer_offsets`, and group "b" is stored in partition 48.
fn log_of_a(dir: &tempfile::TempDir) -> PathBuf {
    let partition = dir.path().join("data/__consumer_offsets-47");
    partition.join("00000000000000000000.log")
}

#[tokio::test]
async fn a_damaged_commit_is_skipped_and_the_previous_one_applies() {
    const DAMAGED: &str = "event=\"group_shard_damaged\"";
    let dir = data_dir();
    let node = start(&dir);
    let connection = connect(&node).await;
    for topic in ["early", "t"] {
        create_topic(&connection, topic, &[]).await;
    }
    assert_eq!(
        commit(&connection, "a", NO_MEMBER, "early", 7).await,
        "NONE"
    );
    for offset in 0..200 {
        assert_eq!(
            commit(&connection, "a", NO_MEMBER, "t", offset).await,
            "NONE"
        );
    }
    assert_eq!(node.terminate(), Some(0));

    let mut bytes = std::fs::read(log_of_a(&dir)).unwrap();
    let batches = BatchIter::new(&bytes).map(|batch| batch.unwrap().0);
    let batches: Vec<usize> = batches.collect();
    // Corrupt two places. The first is the header of one batch, so that the start of the next batch cannot be read from
    // that header. The second is the last commit for topic "t".
    bytes[batches[50] + 16] = 99;
    let last = bytes.len() - 10;
    bytes[last] ^= 1;
    std::fs::write(log_of_a(&dir), bytes).unwrap();

    let node = start(&dir);
    let connection = connect(&node).await;
    assert_eq!(committed(&connection, "a", "early").await, 7);
    assert_eq!(committed(&connection, "a", "t").await, 198);
    assert_eq!(node.metric("chronik_group_damaged_parts"), 2.0);
    let count = || {
        let lines = node.log.lock().unwrap();
        lines.iter().filter(|line| line.contains(DAMAGED)).count()
    };
    let both = async {
        while count() < 2 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let in_time = tokio::time::timeout(Duration::from_secs(60), both).await;
    assert!(in_time.is_ok(), "{} lines report the damage", count());
    assert_eq!(count(), 2);

    // A new commit is written after the damage, and must survive a restart.
    assert_eq!(commit(&connection, "a", NO_MEMBER, "t", 200).await, "NONE");
    node.kill();
    let node = start(&dir);
    let connection = connect(&node).await;
    assert_eq!(committed(&connection, "a", "t").await, 200);
}

#[tokio::test]
async fn a_wrong_bit_costs_one_of_80_groups_its_offset_before_and_after_the_salvage() {
    let dir = data_dir();
    let start = || Node::start_with(dir.path(), &["--set", "offsets.topic.num.partitions=1"]);
    let groups: Vec<_> = (0..80).map(|number| format!("group-{number:02}")).collect();
    let node = start();
    let connection = connect(&node).await;
    create_topic(&connection, "t", &[]).await;
    for group in &groups {
        assert_eq!(commit(&connection, group, NO_MEMBER, "t", 7).await, "NONE");
    }
    assert_eq!(node.terminate(), Some(0));
    spoil(&dir.path().join("__consumer_offsets-0"), "group-40");

    let node = start();
    let connection = connect(&node).await;
    for is_salvaged in [false, true] {
        if is_salvaged {
            node.run("topic salvage --yes", "");
            until("the coordinator loads its log again", || {
                node.metric("chronik_group_damaged_parts") == 0.0
            });
        }
        for group in &groups {
            let expected = if group == "group-40" { -1 } else { 7 };
            assert_eq!(
                committed(&connection, group, "t").await,
                expected,
                "{group}"
            );
        }
    }
}

#[tokio::test]
async fn groups_whose_log_is_gone_do_not_hide_the_others() {
    let dir = data_dir();
    let node = start(&dir);
    let connection = connect(&node).await;
    create_topic(&connection, "t", &[]).await;
    for group in ["a", "b"] {
        assert_eq!(commit(&connection, group, NO_MEMBER, "t", 3).await, "NONE");
    }
    assert_eq!(node.terminate(), Some(0));
    std::fs::write(log_of_a(&dir), b"").unwrap();

    let node = start(&dir);
    let client = Client::connect(std::slice::from_ref(&node.kafka));
    let groups = client.await.unwrap().list_groups().await.unwrap();
    let names: Vec<_> = groups.iter().map(|group| group.group.as_str()).collect();
    assert_eq!(names, ["b"]);
}
