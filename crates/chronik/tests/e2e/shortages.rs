//! A node keeps running when it runs out of file descriptors or cannot rename its directories.

use std::path::Path;
use std::process::Command;

use chronik_client::Connection;
use chronik_protocol::{BatchBuilder, Codec};
use chronik_testkit::Launcher;

use crate::backup::files;
use crate::filesystem::{Filesystem, has_program, run};
use crate::node::{BINARY, Node, data_dir};
use crate::wire::{produce_request, read_partition, recent};

const DAY_MS: i64 = 86_400_000;

fn start_with_descriptors(data: &Path, limit: usize, flags: &[&str]) -> Node {
    let mut launcher = Launcher::new(BINARY, data);
    launcher.args(flags);
    launcher.wrapper(["prlimit", &format!("--nofile={limit}")]);
    Node(launcher.start().unwrap())
}

/// Writes one record to each partition, with a timestamp `days_ago` days in the past. Returns how many records were
/// acknowledged.
async fn backfill(connection: &Connection, partitions: i32, days_ago: i64) -> usize {
    let mut builder = BatchBuilder::new(Codec::None);
    builder
        .push(recent() - days_ago * DAY_MS, None, Some(&[7; 4200]), &[])
        .unwrap();
    let mut request = produce_request("t", 0, builder.build().unwrap());
    let all = &mut request.topic_data[0].partition_data;
    *all = vec![all[0].clone(); usize::try_from(partitions).unwrap()];
    all.iter_mut()
        .zip(0..)
        .for_each(|(partition, index)| partition.index = index);
    let response = connection.call(&request, 9).await.unwrap();
    response.responses[0]
        .partition_responses
        .iter()
        .filter(|partition| partition.error_code == 0)
        .count()
}

#[tokio::test]
async fn a_backfill_can_roll_more_segments_than_the_file_descriptor_limit() {
    if !has_program("a backfill", "prlimit") {
        return;
    }
    let dir = data_dir();
    let node = start_with_descriptors(dir.path(), 512, &[]);
    node.run("topic create t --partitions 20 -c retention.ms=-1", "");
    let connection = Connection::connect(&node.kafka).await.unwrap();
    for round in (0..60).rev() {
        assert_eq!(backfill(&connection, 20, round * 4).await, 20);
    }
    assert_eq!(node.terminate(), Some(0));
    assert!(files(dir.path(), "index").len() > 512);

    let node = start_with_descriptors(dir.path(), 512, &[]);
    let connection = Connection::connect(&node.kafka).await.unwrap();
    for partition in 0..20 {
        assert_eq!(read_partition(&connection, "t", partition).await.len(), 60);
    }
}

#[tokio::test]
async fn a_node_survives_a_period_without_free_file_descriptors() {
    if !has_program("no descriptors", "prlimit") {
        return;
    }
    let dir = data_dir();
    let node = start_with_descriptors(
        dir.path(),
        1024,
        &["--set", "chronik.checkpoint.max.bytes=1048576"],
    );
    let limit = |soft: &str| {
        run(Command::new("prlimit")
            .args([format!("--pid={}", node.pid()), format!("--nofile={soft}:")]))
    };
    node.run("topic create t --partitions 40 -c retention.ms=-1", "");
    let connection = Connection::connect(&node.kafka).await.unwrap();
    let mut acknowledged = 0;
    for days_ago in [24, 16, 8] {
        acknowledged += backfill(&connection, 40, days_ago).await;
    }
    limit("3");
    let writes = async {
        // These writes roll no new segment, and are large enough to trigger a checkpoint.
        for _ in 0..20 {
            acknowledged += backfill(&connection, 40, 8).await;
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
    };
    let relief = async {
        tokio::time::sleep(std::time::Duration::from_secs(3)).await;
        limit("1024");
    };
    tokio::join!(writes, relief);
    assert_eq!(backfill(&connection, 40, 0).await, 40);
    let mut stored = 0;
    for partition in 0..40 {
        stored += read_partition(&connection, "t", partition).await.len();
    }
    assert_eq!(stored, acknowledged + 40);
    assert_eq!(node.terminate(), Some(0));
}

#[test]
fn a_topic_from_a_container_image_is_deleted_and_created_again() {
    let Some(volume) = Filesystem::new("overlayfs") else {
        return;
    };
    let [image, upper, work, merged] =
        ["image", "upper", "work", "merged"].map(|name| volume.path().join(name));
    let node = Node::start(&image.join("data"));
    for topic in ["deleted", "kept"] {
        node.run(&format!("topic create {topic} --partitions 2"), "");
        node.run(&format!("produce {topic}"), "old\n");
    }
    assert_eq!(node.terminate(), Some(0));
    for dir in [&upper, &work, &merged] {
        std::fs::create_dir(dir).unwrap();
    }
    // The mount exists only in the node's mount namespace, so it disappears when the node exits.
    let options = format!(
        "lowerdir={},upperdir={},workdir={},redirect_dir=off",
        image.display(),
        upper.display(),
        work.display()
    );
    let script = format!(
        "mount -t overlay overlay -o {options} {} && exec \"$@\"",
        merged.display()
    );
    let mut launcher = Launcher::new(BINARY, merged.join("data"));
    launcher.wrapper(["unshare", "--mount", "sh", "-c", &script, "sh"]);

    let node = Node(launcher.start().unwrap());
    node.run("topic delete deleted", "");
    node.run("topic create deleted --partitions 2", "");
    node.run("produce deleted", "new\n");
    node.kill();
    let node = Node(launcher.start().unwrap());
    let values = ["deleted", "kept"]
        .map(|topic| node.run(&format!("consume {topic} --from-beginning -e"), ""));
    assert_eq!(values, ["new\n", "old\n"]);
    assert_eq!(node.terminate(), Some(0));
}
