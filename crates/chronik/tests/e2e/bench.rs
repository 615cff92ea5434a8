//! `chronik bench`: its workloads, its read-back, its clean-up and its input checks.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use chronik_client::{
    Client, Fetcher, FetcherOptions, OffsetSpec, PartitionRange, Producer, ProducerOptions,
    ProducerRecord, Start, Stop,
};
use chronik_types::{Offset, PartitionId};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::node::{BINARY, Node, data_dir, ended};

pub(crate) const FIRST: PartitionId = PartitionId::new(0);
pub(crate) const DEADLINE: Duration = Duration::from_secs(60);

/// A running `chronik` command with its working directory. The process is killed if the test fails.
pub(crate) struct Running<'a> {
    child: Child,
    dir: &'a Path,
}

/// The exit code and output of a finished command.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl<'a> Running<'a> {
    /// Starts a command. `words` is split at whitespace, and the arguments in `last` are appended unchanged.
    pub(crate) fn start(dir: &'a Path, words: &str, last: &[&str]) -> Self {
        let file = |name| std::fs::File::create(dir.join(name)).unwrap();
        let child = Command::new(BINARY)
            .args(words.split_whitespace())
            .args(last)
            .current_dir(dir)
            .stdin(Stdio::null())
            .stdout(file("stdout"))
            .stderr(file("stderr"))
            .spawn();
        Self {
            child: child.unwrap(),
            dir,
        }
    }

    pub(crate) fn interrupt(&self) {
        kill_process(Pid::from_child(&self.child), Signal::INT).unwrap();
    }

    /// The standard error so far.
    pub(crate) fn stderr(&self) -> String {
        std::fs::read_to_string(self.dir.join("stderr")).unwrap()
    }

    pub(crate) fn wait(mut self) -> Ended {
        Ended {
            code: ended(&mut self.child),
            stdout: std::fs::read_to_string(self.dir.join("stdout")).unwrap(),
            stderr: self.stderr(),
        }
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Ended {
    #[track_caller]
    pub(crate) fn json(&self, code: i32) -> Value {
        assert_eq!(self.code, Some(code), "{self:#?}");
        serde_json::from_str(&self.stdout).unwrap()
    }
}

pub(crate) async fn connect(node: &Node) -> Client {
    Client::connect(std::slice::from_ref(&node.kafka))
        .await
        .unwrap()
}

/// The topics that a run has created.
pub(crate) async fn temporary_topics(client: &Client) -> Vec<String> {
    let names = client.all_topics().await.unwrap().into_keys();
    names.filter(|name| name.starts_with("chronik-")).collect()
}

/// Waits until the first partition of a run's topic reaches an offset. Returns the topic and that partition's end
/// offset.
pub(crate) async fn wait_for_offset(client: &Client, offset: i64) -> (String, i64) {
    let poll = async {
        loop {
            if let Some(topic) = temporary_topics(client).await.pop() {
                let listed = client
                    .list_offsets(&topic, &[(FIRST, OffsetSpec::Latest)])
                    .await;
                let end = listed.unwrap()[&FIRST].unwrap().offset.get();
                if end >= offset {
                    return (topic, end);
                }
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(DEADLINE, poll)
        .await
        .expect("the run writes records")
}

fn clean(records: u64) -> Value {
    json!({"acknowledged": records, "read": records, "lost": 0, "duplicated": 0, "corrupt": 0})
}

#[tokio::test]
async fn s14_every_workload_measures_reads_back_and_removes_its_topic() {
    let data = data_dir();
    let dir = data_dir();
    let node = Node::start(data.path());
    for (name, options, measured) in [
        (
            "produce",
            "produce --producers 3 --keys 50 --codec lz4",
            [true, false],
        ),
        (
            "consume",
            "consume --consumers 2 --acks 0 --batch-size 1",
            [false, true],
        ),
        (
            "e2e",
            "e2e --acks 1 --record-size 24 --report e2e.html",
            [true, true],
        ),
        (
            "mixed",
            "--idempotence false --max-in-flight 9 --batch-size 4KiB",
            [true, true],
        ),
    ] {
        let words = format!("bench {options} --records 200 --warmup 0 --partitions 3 --json");
        let ended = Running::start(dir.path(), &words, &["--bootstrap", &node.kafka]).wait();
        let result = ended.json(0);
        assert_eq!(result["workload"], name);
        assert_eq!(result["read_back"], clean(200), "{name}");
        assert_eq!(result["broker"]["durability"], "quorum-fsync");
        assert_eq!(result["broker"]["replication_factor"], 1);
        assert!(
            result["broker"]["version"]
                .as_str()
                .unwrap()
                .starts_with("Chronik")
        );
        for (side, is_measured) in ["produce", "consume"].into_iter().zip(measured) {
            assert_eq!(
                result[side]["records"].as_u64(),
                is_measured.then_some(200),
                "{name} {side}"
            );
        }
        std::fs::write(dir.path().join(name), ended.stdout).unwrap();
    }
    assert_eq!(temporary_topics(&connect(&node).await).await, [""; 0]);
    let page = std::fs::read_to_string(dir.path().join("e2e.html")).unwrap();
    assert_eq!(page.matches("<svg").count(), 3);

    let compared = Running::start(dir.path(), "bench compare e2e mixed", &[]).wait();
    assert_eq!(compared.code, Some(0), "{compared:#?}");
    assert!(
        compared.stdout.contains("end to end p99 ms"),
        "{compared:#?}"
    );
    let unrelated = Running::start(dir.path(), "bench compare produce consume", &[]).wait();
    assert_eq!(unrelated.code, Some(2), "{unrelated:#?}");
}

#[test]
fn s14_failover_kills_a_node_of_a_local_cluster_and_loses_nothing() {
    let data = data_dir();
    let dir = data_dir();
    let words = "bench failover --duration 2s --fault-after 0 --warmup 500ms --rate 100 --partitions 3 --json";
    let last = ["--data-dir", data.path().to_str().unwrap()];
    let result = Running::start(dir.path(), words, &last).wait().json(0);
    assert_eq!(result["broker"]["replication_factor"], 3);
    assert_eq!(result["read_back"], clean(250));
    assert_eq!(
        result["produce"]["records"], 200,
        "an open loop omits no record"
    );
    assert!(result["retried_batches"].as_u64() > Some(0), "{result}");
    assert!(
        result["produce"]["longest_gap_ms"].as_f64() > Some(0.0),
        "{result}"
    );
    assert_eq!(std::fs::read_dir(data.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn the_read_back_counts_lost_duplicated_and_corrupt_records_and_fails() {
    let data = data_dir();
    let dir = data_dir();
    let node = Node::start(data.path());
    let client = connect(&node).await;
    // The benchmark waits for its `--command` to finish. That command runs until this test creates the file `done`.
    let words = "bench failover --duration 100ms --warmup 0 --rate 100 --partitions 1 --batch-size 1 --json";
    let command = "echo $BENCH_TOPIC $BENCH_LEADER_ADDRESS; while [ -e stdout ] && [ ! -e done ]; do sleep 0.02; done";
    let running = Running::start(
        dir.path(),
        words,
        &["--bootstrap", &node.kafka, "--command", command],
    );
    let (topic, _) = wait_for_offset(&client, 10).await;

    let range = PartitionRange {
        topic: topic.clone(),
        partition: FIRST,
        start: Start::Offset(Offset::new(9)),
        stop: Stop::HighWatermark,
    };
    let fetcher = Fetcher::open(client.clone(), &[range], FetcherOptions::default()).await;
    let original = fetcher.unwrap().next().await.unwrap().unwrap();
    let copy = original.value.unwrap().to_vec();
    let mut changed = copy.clone();
    changed[500] ^= 1;
    let producer = Producer::new(client.clone(), ProducerOptions::default())
        .await
        .unwrap();
    for value in [copy.clone(), copy, changed] {
        let record = ProducerRecord {
            timestamp: original.timestamp,
            value: Some(value.into()),
            ..ProducerRecord::default()
        };
        producer
            .send(&topic, Some(FIRST), record)
            .await
            .unwrap()
            .await
            .unwrap();
    }
    client
        .delete_records(&topic, FIRST, Some(Offset::new(3)))
        .await
        .unwrap();
    std::fs::write(dir.path().join("done"), "").unwrap();

    let ended = running.wait();
    let expected =
        json!({"acknowledged": 10, "read": 10, "lost": 3, "duplicated": 2, "corrupt": 1});
    assert_eq!(ended.json(1)["read_back"], expected);
    assert!(
        ended.stderr.contains("3 lost, 2 duplicated and 1 corrupt"),
        "{ended:#?}"
    );
    assert!(
        ended.stderr.contains(&format!("{topic} {}", node.kafka)),
        "{ended:#?}"
    );
    assert_eq!(temporary_topics(&client).await, [""; 0]);
}

#[tokio::test]
async fn an_interrupted_or_rejected_run_removes_its_topic() {
    let data = data_dir();
    let dir = data_dir();
    let node = Node::start(data.path());
    let client = connect(&node).await;
    let bootstrap = ["--bootstrap", &node.kafka];
    let running = Running::start(
        dir.path(),
        "bench e2e --duration 1h --rate 100 --partitions 1 --report r.html",
        &bootstrap,
    );
    wait_for_offset(&client, 1).await;
    running.interrupt();
    let ended = running.wait();
    assert_eq!(ended.code, Some(1), "{ended:#?}");
    assert!(
        ended.stderr.ends_with("chronik: interrupted\n"),
        "{ended:#?}"
    );
    assert!(!dir.path().join("r.html").exists());

    let words = "bench produce --partitions 1 --topic-config max.message.bytes=500";
    let ended = Running::start(dir.path(), words, &bootstrap).wait();
    assert_eq!(ended.code, Some(1), "{ended:#?}");
    assert!(ended.stderr.contains("MESSAGE_TOO_LARGE"), "{ended:#?}");
    assert_eq!(temporary_topics(&client).await, [""; 0]);
}

#[test]
fn invalid_options_are_rejected_before_connecting() {
    let dir = data_dir();
    let closed = crate::node::Reserved::new().unwrap();
    let address = closed.address.to_string();
    for (words, expected) in [
        ("bench produce --record-size 10", "at least 24"),
        ("bench produce --record-size 1GB", "64KiB"),
        (
            "bench produce --acks 1 --idempotence true",
            "requires --acks all",
        ),
        (
            "bench produce --max-in-flight 6",
            "requires --idempotence false",
        ),
        ("bench produce --rate 0", "or max"),
        ("bench produce --duration 0s", "longer than 0"),
        (
            "bench produce --duration 1s --records 5",
            "cannot be used with",
        ),
        (
            "bench produce --report missing/r.html",
            "cannot write missing/r.html",
        ),
        (
            "bench consume --consumers 3 --partitions 2",
            "a partition has one consumer",
        ),
        ("bench failover", "needs --command"),
        (
            "bench failover --command true --fault-after 1h",
            "shorter than --duration",
        ),
        ("verify --partitions 256", "1..=255"),
        ("verify --duration 7d", "lower --duration"),
    ] {
        let ended = Running::start(dir.path(), words, &["--bootstrap", &address]).wait();
        assert_eq!(ended.code, Some(2), "{words}: {ended:#?}");
        assert!(ended.stderr.contains(expected), "{words}: {ended:#?}");
    }
    std::fs::write(dir.path().join("other.json"), "{}").unwrap();
    let ended = Running::start(dir.path(), "bench compare other.json other.json", &[]).wait();
    assert_eq!(ended.code, Some(2), "{ended:#?}");
    assert!(ended.stderr.contains("is not a result"), "{ended:#?}");
}
