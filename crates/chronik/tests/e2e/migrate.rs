//! `chronik migrate` between two nodes: what it refuses, waits for and reports.
//!
//! The client test `migration.moves` covers the main path, with real clients and killed processes.

mod cut_over;
mod follow;
mod import_batches;
mod plan;
mod standby;

use std::borrow::Borrow;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use chronik_client::{Assignor, Client, Commit, Membership, MembershipOptions, OffsetSpec};
use chronik_protocol::Codec;
use chronik_testkit::repository_file;
use chronik_types::{IsolationLevel, Offset, TransactionVersion};
use serde_json::json;

use crate::bench::{DEADLINE, Ended, FIRST, Running, connect};
use crate::node::{BINARY, Node, data_dir};
use crate::transactions::{Topic, producer};
use crate::wire;

/// Settings for an authorizer that allows access to every resource without an ACL.
const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
allow.everyone.if.no.acl.found=true
";

/// A source node and a target node. Each has a directory, and the third directory holds the commands' output.
struct Pair {
    source: Node,
    target: Node,
    dirs: [tempfile::TempDir; 3],
}

impl Pair {
    fn new() -> Self {
        Self::with("", "")
    }

    /// Starts both nodes, each with this text as its `server.properties`.
    fn with(source: &str, target: &str) -> Self {
        let dirs = [(); 3].map(|()| data_dir());
        let start = |at: usize, properties: &str| {
            let file = dirs[2].path().join(format!("{at}.properties"));
            std::fs::write(&file, properties).unwrap();
            Node::start_with(dirs[at].path(), &["--config", file.to_str().unwrap()])
        };
        Self {
            source: start(0, source),
            target: start(1, target),
            dirs,
        }
    }

    fn start<'a>(&self, dir: &'a Path, words: &str) -> Running<'a> {
        let addresses = ["--from", &self.source.kafka, "-b", &self.target.kafka];
        Running::start(dir, &format!("migrate {words}"), &addresses)
    }

    fn run(&self, words: &str) -> Ended {
        self.start(self.dirs[2].path(), words).wait()
    }

    #[track_caller]
    fn succeeds(&self, words: &str) -> Ended {
        let ended = self.run(words);
        assert_eq!(ended.code, Some(0), "{ended:#?}");
        ended
    }

    #[track_caller]
    fn fails(&self, words: &str, reason: &str) {
        let ended = self.run(words);
        let is_refused = ended.code == Some(1) && ended.stderr.contains(reason);
        assert!(is_refused, "{ended:#?}");
    }

    fn fill(&self, topic: &str, lines: &str) {
        self.source
            .run(&format!("topic create {topic} --partitions 1"), "");
        self.source.run(&format!("produce {topic}"), lines);
    }
}

/// The offsets and values that a `read_committed` consumer gets.
pub(crate) fn read(node: &Node<impl Borrow<chronik_testkit::Node>>, topic: &str) -> String {
    let options = "--from-beginning --isolation-level read_committed --format %o=%v\\n";
    let lines = node.run(&format!("consume {topic} {options}"), "");
    lines.trim_end().replace('\n', " ")
}

async fn offset(client: &Client, topic: &str, spec: OffsetSpec) -> i64 {
    let requested = [(FIRST, spec)];
    let isolation = IsolationLevel::ReadCommitted;
    let listed = client.list_offsets_with(topic, &requested, isolation).await;
    listed.unwrap()[&FIRST].unwrap().offset.get()
}

pub(crate) async fn commit(client: &Client, group: &str, offset: i64) {
    let commit = Commit {
        offset: Offset::new(offset),
        metadata: String::new(),
    };
    let commits = [(("orders".to_owned(), FIRST), commit)].into();
    client.commit_offsets(group, &commits).await.unwrap();
}

pub(crate) async fn committed(client: &Client, group: &str) -> Vec<i64> {
    let offsets = client.group_offsets(group).await.unwrap();
    offsets.into_values().map(Offset::get).collect()
}

#[test]
fn the_commands_of_the_guide_work_as_written() {
    let pair = Pair::new();
    pair.fill("orders", "a\nb\n");
    let page = repository_file("docs/migration.md");
    let (short_way, _) = page.split_once("## Runbook").unwrap();
    let blocks = short_way.split("```sh\n").skip(1);
    let lines = blocks.flat_map(|block| block.lines().take_while(|line| *line != "```"));
    let script = lines.collect::<Vec<_>>().join("\n");
    let script = script
        .replace("kafka1:9092", &pair.source.kafka)
        .replace("chronik1:9092", &pair.target.kafka)
        .replace("chronik migrate", &format!("'{BINARY}' migrate"));
    // The `migrate copy` in the background must exit by itself after the promotion.
    let mut shell = Command::new("timeout");
    shell.args(["60", "bash", "-ec", &format!("{script}\nwait $!")]);
    let output = shell.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let printed = String::from_utf8_lossy(&output.stdout);
    for text in [
        "to copy",
        "importing",
        "no difference",
        "promoted orders",
        "all are promoted",
    ] {
        assert!(printed.contains(text), "{printed}");
    }
    pair.target.run("produce orders", "c\n");
    assert_eq!(read(&pair.target, "orders"), "0=a 1=b 2=c");
}

#[test]
fn a_topic_that_cannot_be_copied_is_refused_before_any_is_created() {
    let pair = Pair::new();
    pair.fill("orders", "a\n");
    pair.fill("users", "a\n");
    pair.target.run("topic create users", "");
    pair.fails("copy --all --once", "not a copy from this source: users");
    pair.fails("copy orders order --once", "not found at the source");
    pair.fails("copy __consumer_offsets --once", "is never copied");
    pair.fails("verify orders", "no copy at the target: orders");
    assert!(!pair.target.run("topic list", "").contains("orders"));
    let words = ["migrate", "copy", "--all", "--from", &pair.source.kafka];
    let (code, printed) = pair.source.command(&words);
    assert!(
        code == Some(1) && printed.contains("same cluster id"),
        "{printed}"
    );

    pair.succeeds("copy --all --exclude users --once");
    assert_eq!(read(&pair.target, "orders"), "0=a");
    for words in [
        "topic trim orders --all",
        "config unset --topic orders chronik.import.source",
    ] {
        let (code, printed) = pair.target.command(&words.split(' ').collect::<Vec<_>>());
        assert!(code == Some(1) && printed.contains("POLICY"), "{printed}");
    }
}

#[tokio::test]
async fn a_copy_refuses_writes_with_a_reason_and_a_transaction_on_it_can_abort() {
    let pair = Pair::new();
    pair.fill("orders", "a\n");
    pair.succeeds("copy orders --once");
    let client = connect(&pair.target).await;
    for (id, protocol) in [("1", TransactionVersion::V1), ("2", TransactionVersion::V2)] {
        let mut producer = producer(&client, id, protocol).await;
        let record = chronik_client::ProducerRecord {
            timestamp: chronik_verify::content::now(),
            ..Default::default()
        };
        let refused = producer.send("orders", FIRST, record).await.unwrap().await;
        let reason = refused.unwrap_err().to_string();
        assert!(reason.contains("read-only until"), "{reason}");
        producer.abort().await.unwrap();
        crate::transactions::until_state(&client, id, "CompleteAbort").await;
    }
    assert_eq!(offset(&client, "orders", OffsetSpec::Latest).await, 1);
}

#[test]
fn a_truncated_or_recreated_source_stops_its_partition_and_the_others_go_on() {
    let mut pair = Pair::new();
    for topic in ["longer", "recreated", "shorter", "untouched"] {
        pair.fill(topic, "a\n");
    }
    let earlier = data_dir();
    assert_eq!(pair.source.terminate(), Some(0));
    let mut copy = Command::new("cp");
    copy.arg("-aT").args([pair.dirs[0].path(), earlier.path()]);
    assert!(copy.status().unwrap().success());
    pair.source = Node::start(pair.dirs[0].path());
    for topic in ["longer", "shorter"] {
        pair.source.run(&format!("produce {topic}"), "b\n");
    }
    pair.succeeds("copy --all --once");

    pair.source = Node::start(earlier.path());
    pair.source.run("topic delete recreated", "");
    pair.fill("recreated", "x\ny\n");
    for (topic, line) in [("longer", "x\n"), ("longer", "y\n"), ("untouched", "b\n")] {
        pair.source.run(&format!("produce {topic}"), line);
    }
    pair.source.run("topic trim longer --offset 1", "");
    let stopped = pair.run("copy --all --once --json").json(1)["stopped"].take();
    let reasons = [
        "other records at offset 1",
        "created again",
        "ends at offset 1",
    ];
    assert_eq!(stopped.as_array().unwrap().len(), 3, "{stopped}");
    for (stopped, reason) in stopped.as_array().unwrap().iter().zip(reasons) {
        let found = stopped["reason"].as_str().unwrap();
        assert!(found.contains(reason), "{stopped}");
    }
    for topic in ["longer", "shorter", "untouched"] {
        assert_eq!(read(&pair.target, topic), "0=a 1=b", "{topic}");
    }
    assert_eq!(read(&pair.target, "recreated"), "0=a");

    pair.fails("verify longer", "longer-0 at offset 1: the values differ");
    pair.fails("verify shorter", "at offset 1: the source was truncated");
    pair.fails("verify recreated", "the source has deleted the topic");
    pair.succeeds("verify untouched");
    pair.fails("promote longer untouched", "nothing was promoted: longer-0");
}

#[tokio::test]
async fn retention_that_overtakes_the_copy_is_named_and_leaves_no_transaction_open() {
    let pair = Pair::new();
    let client = connect(&pair.source).await;
    let topic = Topic::create(&client, "orders", 1).await;
    let mut producer = producer(&client, "app", TransactionVersion::V2).await;
    topic.write(&mut producer, "a").await;
    pair.succeeds("copy orders --once");
    assert_eq!(read(&pair.target, "orders"), "");
    producer.commit().await.unwrap();
    topic.assert_committed(&["a"]).await;
    pair.source.run("produce orders", "b\n");
    pair.source.run("produce orders", "c\nd\n");
    pair.source.run("topic trim orders --offset 4", "");

    let copied = pair.run("copy orders --once --json").json(0);
    let warning =
        "orders-0: the source deleted offsets 1 to 3 before they were copied; continuing at 4";
    assert_eq!(copied["warnings"], json!([warning]));
    assert_eq!(read(&pair.target, "orders"), "4=d");
    let verified = pair.run("verify orders --json").json(0);
    assert_eq!(verified["topics"][0]["records"], 1);
}

#[tokio::test]
async fn a_batch_above_the_default_limit_and_records_beyond_their_retention_are_kept() {
    let pair = Pair::with("", "log.retention.check.interval.ms=50");
    let connection = chronik_client::Connection::connect(&pair.source.kafka);
    let connection = connection.await.unwrap();
    let configs = [("max.message.bytes", "9000000"), ("retention.ms", "1")];
    wire::create_topic(&connection, "large", &configs).await;
    let batch = wire::batch(Codec::None, &vec![7; 8_000_000]);
    let produced = wire::produce(&connection, "large", batch).await;
    assert_eq!(produced, Some((0, 0)));
    pair.source
        .run("config unset --topic large max.message.bytes", "");

    pair.succeeds("copy large --once");
    tokio::time::sleep(Duration::from_millis(500)).await;
    let verified = pair.run("verify large --json").json(0);
    assert_eq!(verified["topics"][0]["records"], 1);
    pair.succeeds("promote large --idle 0");
    let client = connect(&pair.target).await;
    let expired = async {
        while offset(&client, "large", OffsetSpec::Earliest).await == 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let expired = tokio::time::timeout(DEADLINE, expired).await;
    expired.expect("retention applies after the promotion");
}

#[tokio::test]
async fn a_promotion_waits_for_the_source_rewinds_no_group_and_reports_later_writes() {
    let pair = Pair::new();
    let source = connect(&pair.source).await;
    let target = connect(&pair.target).await;
    let topic = Topic::create(&source, "orders", 1).await;
    let mut producer = producer(&source, "app", TransactionVersion::V2).await;
    pair.source.run("produce orders", "a\nb\n");
    topic.write(&mut producer, "c").await;
    commit(&source, "billing", 1).await;
    commit(&source, "tried", 1).await;
    let options = MembershipOptions {
        topics: vec!["orders".to_owned()],
        assignors: vec![Assignor::Range],
        timeout: DEADLINE,
    };
    let mut member = Membership::new("billing", options);
    let coordinator = member.connect(&source).await.unwrap();
    member.join(&coordinator).await.unwrap();
    let waiting =
        "the open transactions in orders-0 to end, and for the consumers of billing to stop";
    pair.fails("promote orders --timeout 0", waiting);
    assert_eq!(committed(&target, "billing").await, [0; 0]);

    producer.commit().await.unwrap();
    member.leave(&coordinator).await.unwrap();
    commit(&target, "tried", 2).await;
    pair.target
        .run("topic alter orders --config retention.ms=600000000", "");
    pair.fails(
        "promote orders",
        "would lose records, because retention.ms is 600000000 at the target",
    );
    pair.target
        .run("topic alter orders --config retention.ms=-1", "");
    pair.source.run("topic alter orders --partitions 2", "");
    pair.source.run("produce orders --partition 1", "d\n");
    let promoted = pair.run("promote orders --idle 100ms --json").json(0);
    assert_eq!(promoted["groups"], json!(["billing", "tried"]));
    assert_eq!(committed(&target, "billing").await, [1]);
    assert_eq!(committed(&target, "tried").await, [1]);
    let described = pair.target.run("topic describe orders --json", "");
    assert!(!described.contains("chronik.import"), "{described}");

    pair.target.run("produce orders --partition 0", "new\n");
    commit(&target, "billing", 0).await;
    let again = pair.run("promote orders --json").json(0);
    assert_eq!(again["already_promoted"], json!(["orders"]));
    assert_eq!(committed(&target, "billing").await, [0]);
    let verified = pair.run("verify orders --json").json(0);
    assert_eq!(verified["topics"][0]["records"], 4);

    pair.source.run("produce orders --partition 1", "late\n");
    pair.fails("promote orders", "meanwhile: orders-1 (offsets 1 to 1)");
    pair.fails(
        "verify orders",
        "orders-1 at offset 1: the source was written",
    );
    assert!(
        pair.succeeds("copy orders")
            .stdout
            .contains("all are promoted")
    );
}
