//! A backfill reads the oldest records of all partitions first.

use super::{caught_up, url};
use crate::backup::files;
use crate::node::{Node, data_dir};

#[test]
fn the_first_file_of_a_backfill_ends_at_the_same_timestamp_in_every_partition() {
    let dir = data_dir();
    let node = Node::start_with(
        &dir.path().join("data"),
        &["--set", &url("table", &dir.path().join("lake"))],
    );
    node.run("topic create t -p 3 -c retention.ms=-1", "");
    // Each minute has one record in partition 2, and two in partition 1. The timestamps of partition 0 start later.
    let line = |partition, minute: i64| {
        format!(
            "{{\"partition\":{partition},\"timestamp\":{}}}\n",
            1_700_000_000_000 + minute * 60_000
        )
    };
    let lines = (0..8_000).flat_map(|minute| {
        [
            line(0, minute + 6_000),
            line(1, minute),
            line(1, minute),
            line(2, minute),
        ]
    });
    node.run("produce t --json", &lines.collect::<String>());
    node.run("topic alter t -c chronik.table=append", "");
    assert_eq!(caught_up(&node)["rows"], 32_000);
    let first: serde_json::Value =
        serde_json::from_slice(&std::fs::read(&files(dir.path(), "/v2.metadata.json")[0]).unwrap())
            .unwrap();
    let positions = first["properties"]["chronik.positions"]
        .as_str()
        .unwrap()
        .split(',');
    let offsets: Vec<i64> = positions
        .map(|position| position.split(':').nth(1).unwrap().parse().unwrap())
        .collect();
    assert_eq!(offsets, [0, 2 * offsets[2], offsets[2]]);
}
