//! The backup of one node, and `chronik backup`: what is uploaded, refused and reported.
//!
//! The client test `backup.restores` covers the main path, with three nodes, real clients and killed leaders.

mod consistency;
mod copies;
mod damage;
mod intent;
mod repair;
pub(crate) mod secured;
mod status;
mod stores;
pub(crate) mod tiering;
mod window;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use chronik_client::{Assignor, Connection, Membership, MembershipOptions};
use chronik_protocol::Codec;
use chronik_types::TransactionVersion;
use serde_json::{Value, json};

use crate::bench::{DEADLINE, Ended, Running, connect};
use crate::filesystem;
use crate::migrate::{commit, committed, read};
use crate::node::{Node, data_dir};
use crate::transactions::{Topic, producer};
use crate::wire;

/// A node with a backup, an empty node to restore into, and their directories.
struct Site {
    source: Node,
    target: Node,
    store: PathBuf,
    dir: tempfile::TempDir,
}

pub(crate) fn start_backed_up(data: &Path, store: &Path) -> Node {
    start_with_window(data, store, 86_400_000)
}

fn start_with_window(data: &Path, store: &Path, window_ms: i64) -> Node {
    start_with_interval(data, store, window_ms, 200)
}

fn start_with_interval(data: &Path, store: &Path, window_ms: i64, interval_ms: i64) -> Node {
    let window = format!("chronik.remote.restore.window.ms={window_ms}");
    let url = format!("chronik.remote.url=file://{}", store.display());
    let interval = format!("chronik.remote.upload.interval.ms={interval_ms}");
    let cleaner = "log.cleaner.backoff.ms=50";
    Node::start_with(
        data,
        &[
            "--set", &url, "--set", &interval, "--set", cleaner, "--set", &window,
        ],
    )
}

/// The files below a directory whose paths contain `part`, sorted.
pub(crate) fn files(dir: &Path, part: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    // Ignore a missing directory, because the backup's sweep (garbage collection) may remove it at any time.
    for entry in std::fs::read_dir(dir).into_iter().flatten() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path, part))
        } else {
            found.extend(path.to_string_lossy().contains(part).then_some(path))
        }
    }
    found.sort();
    found
}

#[track_caller]
pub(crate) fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < DEADLINE, "{what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

impl Site {
    fn new() -> Self {
        let dir = data_dir();
        Self::with_store(dir.path().join("store"), dir)
    }

    fn with_store(store: PathBuf, dir: tempfile::TempDir) -> Self {
        Self {
            source: start_backed_up(&dir.path().join("source"), &store),
            target: Node::start(&dir.path().join("target")),
            store,
            dir,
        }
    }

    fn fill(&self, topic: &str, lines: &str) {
        self.source
            .run(&format!("topic create {topic} --partitions 1"), "");
        self.source.run(&format!("produce {topic}"), lines);
    }

    /// Waits until the backup has all records, and returns the output of `remote status`.
    #[track_caller]
    fn backed_up(&self) -> Value {
        let mut status = Value::Null;
        until("the backup catches up", || {
            let (code, text) = self
                .source
                .command(&["remote", "status", "--wait", "5s", "--json"]);
            status = serde_json::from_str(&text).unwrap_or_default();
            code == Some(0)
        });
        status
    }

    fn restore_into(&self, node: &Node, words: &str) -> Ended {
        let options = [
            "--from",
            self.store.to_str().unwrap(),
            "-b",
            &node.kafka,
            "--json",
        ];
        Running::start(
            self.dir.path(),
            &format!("remote restore {words}"),
            &options,
        )
        .wait()
    }

    /// Runs a `chronik backup` command that reads only the store.
    fn inspect(&self, words: &str) -> Ended {
        let options = ["--from", self.store.to_str().unwrap(), "--json"];
        Running::start(self.dir.path(), &format!("remote {words}"), &options).wait()
    }

    #[track_caller]
    fn restore(&self, words: &str) -> Value {
        self.restore_into(&self.target, words).json(0)
    }

    #[track_caller]
    fn fails(&self, words: &str, reason: &str) {
        let ended = self.restore_into(&self.target, words);
        let is_refused = ended.code == Some(1) && ended.stderr.contains(reason);
        assert!(is_refused, "{ended:#?}");
    }
}

#[tokio::test]
async fn a_restore_brings_back_configs_start_offsets_and_groups_and_overwrites_no_topic() {
    let site = Site::new();
    site.fill("orders", "a\nb\nc\n");
    site.fill("emptied", "a\nb\n");
    for line in [
        "topic trim orders --offset 1",
        "topic trim emptied --all",
        "topic create idle --partitions 3",
        "topic create cache --config chronik.remote.backup=false",
        "topic alter orders --config max.message.bytes=5000",
        "config set --cluster log.retention.ms=86400001",
    ] {
        site.source.run(line, "");
    }
    let source = connect(&site.source).await;
    let target = connect(&site.target).await;
    commit(&source, "billing", 2).await;
    commit(&source, "ahead", 9).await;
    commit(&source, "behind", 0).await;
    let starts = [(
        ("orders".to_owned(), crate::bench::FIRST),
        chronik_types::Offset::new(2),
    )]
    .into();
    source
        .set_share_group_offsets("workers", &starts)
        .await
        .unwrap();
    let status = site.backed_up();
    assert_eq!(status["opted_out_topics"], json!(["cache"]));
    assert_eq!(
        (&status["lag_offsets"], &status["same_store"]),
        (&json!(0), &json!(true))
    );

    let planned = site.restore("--all --dry-run");
    assert_eq!(planned["topics"].as_array().unwrap().len(), 3);
    assert_eq!(planned["topics"][2]["offsets"], 2);
    assert!(!site.target.run("topic list", "").contains("orders"));
    site.target.run("topic create idle", "");
    site.fails("--all", "never overwritten: idle");
    site.fails("order", "has no topic order; it has: cache, emptied");
    let restored = site.restore("--all --exclude idle");
    assert_eq!(
        restored["groups"],
        json!(["ahead", "behind", "billing", "workers"])
    );
    assert!(
        restored["warnings"][0]
            .as_str()
            .unwrap()
            .ends_with("=false: cache")
    );
    assert_eq!(committed(&target, "billing").await, [2]);
    assert_eq!(committed(&target, "ahead").await, [3]);
    assert_eq!(committed(&target, "behind").await, [1]);
    let workers = site.target.run("group describe workers --json", "");
    assert!(workers.contains(r#""share""#), "{workers}");
    let described = site.target.run("topic describe orders", "");
    for setting in ["max.message.bytes=5000", "retention.ms=86400001"] {
        assert!(described.contains(setting), "{described}");
    }
    for topic in ["orders", "emptied"] {
        site.target.run(&format!("produce {topic}"), "new\n");
    }
    assert_eq!(read(&site.target, "orders"), "1=b 2=c 1000000003=new");
    assert_eq!(read(&site.target, "emptied"), "1000000002=new");

    commit(&target, "billing", 4).await;
    assert_eq!(
        site.restore("orders")["topics"][0]["state"],
        "already restored"
    );
    assert_eq!(committed(&target, "billing").await, [4]);
    let short = site.restore("orders --as short --config retention.ms=1 --dry-run");
    let warning = short["warnings"][0].as_str().unwrap();
    assert!(
        warning.starts_with("retention will delete 100 % of short"),
        "{warning}"
    );
}

#[test]
fn idle_partitions_cause_no_request_also_after_a_restart() {
    let mut site = Site::new();
    site.source.run("topic create wide --partitions 200", "");
    site.fill("orders", "a\n");
    site.backed_up();
    let objects = files(&site.store, "/topics/");
    assert_eq!(objects.len(), 2);
    assert_eq!(site.source.terminate(), Some(0));
    // Use an unlimited restore window. With a limited one, the backup's sweep would list each partition once per
    // window, which would add to the requests that this test counts.
    site.source = start_with_window(&site.dir.path().join("source"), &site.store, -1);
    site.backed_up();
    let requests = || {
        let name =
            |operation| format!("chronik_remote_requests_total{{operation=\"{operation}\"}}");
        ["put", "get", "list"]
            .map(|operation| site.source.metric(&name(operation)))
            .iter()
            .sum::<f64>()
    };
    let rounds = files(&site.store, "/nodes/").len();
    let before = requests();
    site.backed_up();
    let requests = requests() - before;
    let indexes = files(&site.store, "/nodes/");
    // An upload round makes six requests to the store. One request is for the store's id, and two are for the topics.
    // The other three are for the catalogs, the previous index and the new index.
    assert!(
        requests <= 6.0 * (indexes.len() - rounds + 2) as f64,
        "{requests}"
    );
    assert!(indexes[indexes.len() - 2].metadata().unwrap().len() < 100);
    assert_eq!(files(&site.store, "/topics/"), objects);
}

#[tokio::test]
async fn a_backup_that_ends_inside_transactions_is_restored_without_them() {
    let site = Site::new();
    let client = connect(&site.source).await;
    let topic = Topic::create(&client, "orders", 1).await;
    let mut producers = Vec::new();
    for (id, value) in [("1", "committed"), ("2", "aborted"), ("3", "open")] {
        let mut producer = producer(&client, id, TransactionVersion::V2).await;
        topic.write(&mut producer, value).await;
        producers.push(producer);
    }
    producers[0].commit().await.unwrap();
    producers[1].abort().await.unwrap();
    until("the records below the open transaction", || {
        let planned = site.restore_into(&site.target, "orders --dry-run");
        planned.code == Some(0) && planned.json(0)["topics"][0]["offsets"] == 2
    });
    until("the status counts the records behind it", || {
        let status = site.source.command(&["remote", "status"]).1;
        status.contains("would be lost now: 3 offsets")
    });
    site.restore("orders");
    site.target.run("produce orders", "new\n");
    // The first transaction was committed while the third held the backup back, so it lies beyond the cut.
    assert_eq!(read(&site.target, "orders"), "1000000004=new");
}

#[tokio::test]
async fn a_deleted_topic_is_restored_by_name_or_by_id_beside_its_running_group() {
    let site = Site::new();
    let client = connect(&site.source).await;
    site.fill("orders", "a\nb\n");
    site.backed_up();
    commit(&client, "billing", 1).await;
    site.backed_up();
    site.source.run("topic delete orders", "");
    site.fill("other", "x\n");
    site.backed_up();
    let options = MembershipOptions {
        topics: vec!["other".to_owned()],
        assignors: vec![Assignor::Range],
        timeout: DEADLINE,
    };
    let mut member = Membership::new("billing", options);
    let coordinator = member.connect(&client).await.unwrap();
    member.join(&coordinator).await.unwrap();
    let id = site.restore_into(&site.source, "orders").json(0)["topics"][0]["topic_id"].take();
    assert_eq!(read(&site.source, "orders"), "0=a 1=b");
    assert_eq!(committed(&client, "billing").await, [1]);

    site.source.run("produce orders", "c\n");
    site.backed_up();
    let id = id.as_str().unwrap();
    let newest = site.restore("--all");
    assert!(newest["warnings"][0].as_str().unwrap().contains(id));
    site.restore(&format!("{id} --as deleted"));
    assert_eq!(read(&site.target, "orders"), "0=a 1=b 1000000002=c");
    assert_eq!(read(&site.target, "deleted"), "0=a 1=b");
}

#[test]
fn a_missing_or_corrupt_object_is_named_and_a_resumed_restore_keeps_its_manifest() {
    let site = Site::new();
    site.fill("orders", "a\n");
    site.backed_up();
    site.source.run("produce orders", "b\n");
    site.backed_up();
    let newest = |part| files(&site.store, part).pop().unwrap();
    let manifest = newest("/manifests/");
    let chunk = newest("/chunks/");
    site.fill("users", "u\n");
    site.backed_up();
    let aside = site.dir.path().join("aside");
    let shown = |path: &Path| path.display().to_string();
    for (object, words) in [
        (&manifest, "--all"),
        (&chunk, "--all --dry-run"),
        (&chunk, "orders"),
    ] {
        std::fs::rename(object, &aside).unwrap();
        site.fails(words, &format!("{} is missing", shown(object)));
        std::fs::rename(&aside, object).unwrap();
    }
    let intact = std::fs::read(&chunk).unwrap();
    for damaged in [[&[1], &intact[1..]].concat(), intact[..20].to_vec()] {
        std::fs::write(&chunk, damaged).unwrap();
        site.fails("--all", &format!("{} is corrupt", shown(&chunk)));
    }
    assert_eq!(read(&site.target, "users"), "0=u");
    assert!(
        site.target
            .run("topic describe orders", "")
            .contains("chronik.import.source")
    );

    std::fs::write(&chunk, intact).unwrap();
    site.source.run("produce orders", "later\n");
    site.backed_up();
    site.restore("--all --config retention.ms=-1");
    assert_eq!(read(&site.target, "orders"), "0=a 1=b");
    assert!(
        site.target
            .run("topic describe orders", "")
            .contains("retention.ms=-1")
    );
    site.fails(
        "orders --as other --config retention.mss=1 --dry-run",
        "--config: Unknown",
    );
}

#[tokio::test]
async fn a_cluster_restores_a_topic_from_its_own_store_to_a_point_in_time() {
    let site = Site::new();
    let client = connect(&site.source).await;
    site.fill("orders", "a\nb\n");
    commit(&client, "billing", 1).await;
    site.backed_up();
    let then = chronik_verify::content::now().as_millis();
    site.source.run("produce orders", "c\n");
    commit(&client, "billing", 3).await;
    site.source.run("topic trim orders --all", "");
    site.source.run("topic alter orders --partitions 2", "");
    site.backed_up();
    site.source.run("topic delete orders", "");
    let restored = site
        .source
        .run(&format!("remote restore orders --at {then} --json"), "");
    assert!(restored.contains(r#""partitions":1"#), "{restored}");
    assert_eq!(read(&site.source, "orders"), "0=a 1=b");
    assert_eq!(committed(&client, "billing").await, [1]);
    site.fails("orders --at -1h", "begins after");

    let checked = site.source.run("remote check", "");
    assert_eq!(checked.matches(" ok").count(), 4, "{checked}");
    assert_eq!(files(&site.store, "/check-"), [] as [PathBuf; 0]);
    let (code, printed) = site.target.command(&["remote", "restore", "orders"]);
    assert!(
        code == Some(1) && printed.contains("name the store with --from"),
        "{printed}"
    );
}

#[test]
fn a_store_with_several_other_clusters_needs_a_choice() {
    let mut site = Site::new();
    site.fill("orders", "a\n");
    site.backed_up();
    let first = site.restore("--all --dry-run")["cluster_id"].take();
    site.source = start_backed_up(&site.dir.path().join("second"), &site.store);
    site.backed_up();
    assert_eq!(
        site.restore_into(&site.source, "--all").json(0)["cluster_id"],
        first
    );
    site.backed_up();
    let drill = site.restore_into(&site.source, "orders --as drill").json(0);
    assert!(
        drill["warnings"][0]
            .as_str()
            .unwrap()
            .contains("own backup also has orders")
    );
    site.fails("--all", "choose one with --cluster");
    site.fails("--all --cluster other", "has no backup of cluster other");
    site.restore(&format!("--all --cluster {}", first.as_str().unwrap()));
    assert_eq!(read(&site.target, "orders"), "0=a");
    site.store.push("nothing");
    site.fails("--all", "nothing has no backup");
}

#[tokio::test]
async fn a_compacted_topic_keeps_its_tombstones_for_the_backup_which_stays_small() {
    let site = Site::new();
    let connection = Connection::connect(&site.source.kafka).await.unwrap();
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
        ("delete.retention.ms", "0"),
    ];
    wire::create_topic(&connection, "state", &configs).await;
    let write = async |key, value: Option<&[u8]>| {
        let batch = crate::small_volumes::keyed_batch(key, value);
        assert_eq!(
            wire::produce(&connection, "state", batch).await.unwrap().0,
            0
        );
        tokio::time::sleep(Duration::from_millis(5)).await;
    };
    let stored = |words: &str| site.restore(words)["topics"][0]["bytes"].as_u64().unwrap();
    write(0, Some(b"deleted later")).await;
    for _ in 0..100 {
        write(1, Some(&[7; 20_000])).await;
    }
    write(2, Some(b"last")).await;
    until("a backup of the compacted log", || {
        site.backed_up();
        stored("state --dry-run") < 150_000
    });

    // The store is unavailable while the key is deleted and the log is compacted several times.
    let aside = site.dir.path().join("aside");
    site.source.pause().unwrap();
    std::fs::rename(&site.store, &aside).unwrap();
    std::fs::write(&site.store, "no directory").unwrap();
    site.source.resume().unwrap();
    site.source.wait_for_line("remote_upload_failed");
    write(0, None).await;
    let passes = || site.source.metric("chronik_cleaner_compactions_total");
    let before = passes();
    while passes() < before + 5.0 {
        write(2, Some(b"last")).await;
    }
    let has_key = |node: &Node| {
        let keys = node.run("consume state --from-beginning --json", "");
        keys.lines()
            .any(|line| serde_json::from_str::<Value>(line).unwrap()["value"].is_null())
    };
    assert!(has_key(&site.source), "the tombstone waits for the backup");
    std::fs::remove_file(&site.store).unwrap();
    std::fs::rename(&aside, &site.store).unwrap();
    site.backed_up();
    site.restore("state --config delete.retention.ms=1000000");
    assert!(has_key(&site.target) || !read(&site.target, "state").contains("deleted later"));
    let released = async {
        while has_key(&site.source) {
            write(2, Some(b"last")).await;
        }
    };
    let released = tokio::time::timeout(DEADLINE, released).await;
    released.expect("the tombstone is removed after its upload");
}

/// Writes batches of one size to a new topic `orders`, and waits until the backup has them.
async fn back_up_batches(site: &Site, count: u8, bytes: usize) {
    let connection = Connection::connect(&site.source.kafka).await.unwrap();
    wire::create_topic(&connection, "orders", &[]).await;
    for number in 0..count {
        let batch = wire::batch(Codec::None, &vec![number; bytes]);
        let written = wire::produce(&connection, "orders", batch).await;
        assert_eq!(written, Some((0, i64::from(number))));
    }
    site.backed_up();
}

async fn assert_restored_whole(site: &Site, target: &Node) {
    site.restore_into(target, "orders").json(0);
    let source = Connection::connect(&site.source.kafka).await.unwrap();
    let target = Connection::connect(&target.kafka).await.unwrap();
    assert!(wire::read_all(&target, "orders").await == wire::read_all(&source, "orders").await);
}

#[tokio::test]
async fn a_log_of_several_chunks_is_restored_whole() {
    let site = Site::new();
    back_up_batches(&site, 40, 1_000_000).await;
    let sizes = files(&site.store, "/chunks/")
        .into_iter()
        .map(|chunk| chunk.metadata().unwrap().len());
    assert!(sizes.max().unwrap() < 18 << 20);
    assert_restored_whole(&site, &site.target).await;
}

#[tokio::test]
async fn a_restore_finds_the_size_of_requests_that_its_target_accepts() {
    let site = Site::new();
    back_up_batches(&site, 100, 30_000).await;
    let limit = ["--set", "socket.request.max.bytes=100000"];
    let small = Node::start_with(&site.dir.path().join("small"), &limit);
    assert_restored_whole(&site, &small).await;
}

/// The sample was created by `samples/make_backup.sh`. Its partition `paged-0` has more chunks than one manifest lists.
#[tokio::test]
async fn a_stored_backup_of_format_1_is_restored() {
    let mut site = Site::new();
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/samples/backup-1.tar.gz");
    filesystem::run(
        Command::new("tar")
            .arg("-xzf")
            .arg(sample)
            .arg("-C")
            .arg(site.dir.path()),
    );
    site.store = site.dir.path().join("backup");
    site.restore("--all");
    site.restore("deleted");
    assert_eq!(read(&site.target, "orders"), "1=b 2=c");
    assert_eq!(read(&site.target, "deleted"), "0=gone");
    let paged: Vec<_> = (0..100)
        .map(|number| format!("{number}={number}"))
        .collect();
    assert_eq!(read(&site.target, "paged"), paged.join(" "));
    assert_eq!(
        committed(&connect(&site.target).await, "billing").await,
        [2]
    );
}
