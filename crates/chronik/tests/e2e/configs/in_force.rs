//! DescribeConfigs reports the value that the node really uses, and the correct source of that value.

use chronik_client::Connection;

use super::{BROKER, TOPIC, alter, describe};
use crate::filesystem::{Filesystem, MIB};
use crate::node::{Node, data_dir};
use crate::wire::create_topic;

const STATIC: i8 = 4;
const DEFAULT: i8 = 5;

/// Checks the value and source of each of these settings.
async fn assert_described(node: &Node, (kind, name): (i8, &str), expected: &[(&str, &str, i8)]) {
    let connection = Connection::connect(&node.kafka).await.unwrap();
    let configs = describe(&connection, kind, name).await;
    let described = expected.iter().map(|(name, ..)| {
        let config = &configs[*name];
        let value = config.value.as_deref().unwrap_or("null");
        (*name, value, config.config_source)
    });
    assert_eq!(described.collect::<Vec<_>>(), expected);
}

/// The source matters because MirrorMaker 2 copies every topic setting whose source is neither static nor the default.
#[tokio::test]
async fn values_adopted_from_a_nodes_settings_are_static_and_outlast_those_settings() {
    let dir = data_dir();
    let flags = "--durability quorum-memory --set offsets.topic.num.partitions=2";
    let node = Node::start_with(dir.path(), &flags.split(' ').collect::<Vec<_>>());
    node.run("produce t", "a\n");
    node.run("consume t -g g --commit --from-beginning -n 1", "");
    assert_eq!(node.terminate(), Some(0));

    let node = Node::start(dir.path());
    let durability = ("chronik.durability", "quorum-memory", STATIC);
    assert_described(&node, (TOPIC, "t"), &[durability]).await;
    let partitions = ("offsets.topic.num.partitions", "2", STATIC);
    assert_described(&node, (BROKER, "1"), &[durability, partitions]).await;
}

#[tokio::test]
async fn one_brokers_value_for_unclean_elections_is_not_reported_because_it_has_no_effect() {
    const NAME: &str = "unclean.leader.election.enable";
    let dir = data_dir();
    let node = Node::start(dir.path());
    let connection = Connection::connect(&node.kafka).await.unwrap();
    create_topic(&connection, "t", &[]).await;
    for (broker, expected) in [("1", (NAME, "false", DEFAULT)), ("", (NAME, "true", 3))] {
        let altered = alter(&connection, (BROKER, broker), NAME, Some("true")).await;
        assert_eq!(altered, "NONE ");
        assert_described(&node, (TOPIC, "t"), &[expected]).await;
        assert_described(&node, (BROKER, "1"), &[expected]).await;
    }
}

#[tokio::test]
async fn values_that_the_memory_or_the_volume_caps_are_reported_as_capped() {
    let Some(disk) = Filesystem::tmpfs("capped settings", 160 * MIB) else {
        return;
    };
    let budget = ["--set", "chronik.memory.budget.bytes=33554432"];
    let node = Node::start_with(&disk.data(), &budget);
    node.run("topic create t", "");
    let segment = "2097152";
    let expected = [
        ("chronik.checkpoint.max.bytes", "2097152", DEFAULT),
        ("chronik.disk.reserve.bytes", "8388608", DEFAULT),
        ("chronik.journal.file.bytes", "2097152", DEFAULT),
        ("chronik.memory.budget.bytes", "33554432", STATIC),
        ("fetch.max.bytes", "2621440", DEFAULT),
        ("log.cleaner.dedupe.buffer.size", "16777216", DEFAULT),
        ("log.segment.bytes", segment, DEFAULT),
        ("offsets.topic.segment.bytes", segment, DEFAULT),
        ("socket.request.max.bytes", "13107200", DEFAULT),
    ];
    assert_described(&node, (BROKER, "1"), &expected).await;
    assert_described(&node, (TOPIC, "t"), &[("segment.bytes", segment, DEFAULT)]).await;
}
