//! A flipped bit in a coordinator's log loses only the batch that contains the bit. The same pair of producer id and
//! epoch is never assigned twice.

use std::path::Path;

use chronik_protocol::{BatchHeader, BatchIter};

use super::*;

fn start(dir: &Path) -> Node {
    Node::start_with(
        dir,
        &[
            "--set",
            "transaction.state.log.num.partitions=1",
            "--set",
            "offsets.topic.num.partitions=1",
        ],
    )
}

/// Stops the node, flips a bit in the last batch of `topic` that matches `is_chosen`, and starts the node again.
fn restart_damaged(
    node: Node,
    dir: &Path,
    topic: &str,
    is_chosen: impl Fn(&BatchHeader, &[u8]) -> bool,
) -> Node {
    assert_eq!(node.terminate(), Some(0));
    let log = dir.join(format!("{topic}-0/00000000000000000000.log"));
    let mut bytes = std::fs::read(&log).unwrap();
    let batches = BatchIter::new(&bytes).map(Result::unwrap);
    let chosen = batches.filter(|(at, header)| is_chosen(header, &bytes[*at..at + header.size()]));
    let (at, header) = chosen.last().unwrap();
    bytes[at + header.size() - 2] ^= 1;
    std::fs::write(log, bytes).unwrap();
    start(dir)
}

#[tokio::test]
async fn a_lost_epoch_is_not_assigned_again_and_other_transactional_ids_are_kept() {
    let dir = data_dir();
    let node = start(dir.path());
    let client = connect(&node).await;
    let mut used = Vec::new();
    for id in ["before", "unlucky", "unlucky", "a", "b", "c"] {
        used.push(
            producer(&client, id, TransactionVersion::V2)
                .await
                .identity(),
        );
    }
    let is_unlucky =
        |_: &BatchHeader, bytes: &[u8]| String::from_utf8_lossy(bytes).contains("unlucky");
    let node = restart_damaged(node, dir.path(), "__transaction_state", is_unlucky);
    let client = connect(&node).await;
    for id in ["before", "a", "b", "c"] {
        until_state(&client, id, "Empty").await;
    }
    node.run("topic salvage __transaction_state --yes", "");
    node.kill();

    let node = start(dir.path());
    let client = connect(&node).await;
    let topic = Topic::create(&client, "t", 1).await;
    let mut again = producer(&client, "unlucky", TransactionVersion::V2).await;
    assert!(!used.contains(&again.identity()), "{used:?}");
    topic.write(&mut again, "after").await;
    again.commit().await.unwrap();
    topic.assert_committed(&["after"]).await;
}

#[tokio::test]
async fn a_corrupt_marker_leaves_no_offset_pending() {
    let dir = data_dir();
    let node = start(dir.path());
    let client = connect(&node).await;
    let topic = Topic::create(&client, "t", 1).await;
    let mut writer = producer(&client, "writer", TransactionVersion::V2).await;
    topic.write(&mut writer, "read").await;
    let offsets = GroupOffsets::from([(("t".to_owned(), PartitionId::new(0)), Offset::new(1))]);
    writer
        .send_offsets(&GroupMetadata::standalone("g"), &offsets)
        .await
        .unwrap();
    writer.commit().await.unwrap();
    until_state(&client, "writer", "CompleteCommit").await;

    let node = restart_damaged(node, dir.path(), "__consumer_offsets", |header, _| {
        header.is_control()
    });
    if crate::kcat::is_installed("a corrupt marker") {
        // librdkafka requests stable offsets, and waits while any offset is pending.
        let mut member = std::process::Command::new("timeout");
        member.args([
            "30",
            "kcat",
            "-qe",
            "-Xauto.offset.reset=earliest",
            "-b",
            &node.kafka,
            "-G",
            "g",
            "t",
        ]);
        let output = member.output().unwrap();
        assert!(
            output.status.success() && output.stdout.is_empty(),
            "{output:?}"
        );
    }
}
