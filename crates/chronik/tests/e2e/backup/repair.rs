//! Tests that the log of a single node is repaired from the store, and that a salvage drops only records that the store
//! also lacks. The records are read with librdkafka.

use super::*;
use crate::faulty_disk::{self, cut, log_command};
use crate::kcat;

/// A stopped node with 4,500 records in five segments, and a store that has all of them.
struct Stopped {
    data: PathBuf,
    store: PathBuf,
    segments: Vec<PathBuf>,
    _dir: tempfile::TempDir,
}

impl Stopped {
    fn new(configs: &str) -> Self {
        let dir = data_dir();
        let data = dir.path().join("data");
        let store = dir.path().join("store");
        let node = start_backed_up(&data, &store);
        node.run(
            &format!("topic create t --partitions 1 -c segment.bytes=1048576{configs}"),
            "",
        );
        for thousands in [0..1000, 1000..4500] {
            kcat::produce(&node.kafka, "t", thousands, 50);
            node.run("remote status --wait 40s", "");
        }
        assert_eq!(node.terminate(), Some(0));
        let segments = faulty_disk::files(&data.join("t-0"), "log");
        assert_eq!(segments.len(), 5);
        Self {
            data,
            store,
            segments,
            _dir: dir,
        }
    }

    fn delete_old_segments(&self) {
        self.segments[..3]
            .iter()
            .for_each(|path| std::fs::remove_file(path).unwrap());
    }

    fn start(&self) -> Node {
        start_backed_up(&self.data, &self.store)
    }

    /// Runs `step` while the store's directory is replaced by a file, so that every request to the store fails.
    fn without_store<T>(&self, step: impl FnOnce() -> T) -> T {
        let aside = self.store.with_extension("aside");
        std::fs::rename(&self.store, &aside).unwrap();
        std::fs::write(&self.store, "").unwrap();
        let result = step();
        std::fs::remove_file(&self.store).unwrap();
        std::fs::rename(aside, &self.store).unwrap();
        result
    }
}

#[test]
fn deleted_segments_return_from_the_store_without_a_command() {
    if !kcat::is_installed("deleted segments") {
        return;
    }
    for configs in [" -c remote.storage.enable=true", ""] {
        let stopped = Stopped::new(configs);
        stopped.delete_old_segments();
        let node = stopped.start();
        kcat::assert_holds(&node.kafka, "t", 0..4500);
        node.run("cluster status --wait-healthy 30s", "");
        assert_eq!(node.terminate(), Some(0));
        assert_eq!(log_command("check", &stopped.data).0, 0);
    }
}

#[test]
fn no_salvage_drops_records_while_the_store_is_unavailable() {
    if !kcat::is_installed("an unavailable store") {
        return;
    }
    let stopped = Stopped::new("");
    stopped.delete_old_segments();
    let node = stopped.without_store(|| {
        let node = stopped.start();
        let (code, printed) = node.command(&["topic", "salvage", "t", "--yes"]);
        assert!(
            code == Some(1) && !printed.contains("are dropped"),
            "{printed}"
        );
        node
    });
    kcat::assert_holds(&node.kafka, "t", 0..4500);
}

#[test]
fn a_salvage_drops_only_what_the_store_lacks_too() {
    if !kcat::is_installed("a lost chunk") {
        return;
    }
    let stopped = Stopped::new("");
    stopped.delete_old_segments();
    for chunk in files(&stopped.store, "/0/chunks/00000000000000000000") {
        let mut bytes = std::fs::read(&chunk).unwrap();
        bytes[500] ^= 1;
        std::fs::write(chunk, bytes).unwrap();
    }
    let node = stopped.start();
    node.find_line("segment_not_repaired");
    let report = node.run("topic salvage t --yes", "");
    let (_, rest) = report.split_once("offsets 0 to ").expect(&report);
    let last: usize = rest.split(' ').next().unwrap().parse().expect(&report);
    assert!(last < 1000, "{report}");
    kcat::assert_holds(&node.kafka, "t", last + 1..4500);
    node.run("cluster status --wait-healthy 30s", "");
}

#[test]
fn after_the_salvage_of_a_stopped_node_no_uploaded_record_loses_its_offset() {
    if !kcat::is_installed("a salvaged log") {
        return;
    }
    let stopped = Stopped::new("");
    cut(&stopped.segments[4], 100_000);
    assert_eq!(log_command("salvage", &stopped.data).0, 0);
    let url = format!("chronik.remote.url=file://{}", stopped.store.display());
    let mut node = stopped.without_store(|| {
        let waiting = || {
            let node = Node::spawn("127.0.0.1:0", &stopped.data, &["--set", &url]);
            node.find_line("salvage_waits_for_store");
            node
        };
        assert_eq!(waiting().terminate(), Some(1));
        std::fs::remove_file(&stopped.store).unwrap();
        std::fs::create_dir(&stopped.store).unwrap();
        let at_an_empty_mount_point = waiting();
        std::fs::remove_dir(&stopped.store).unwrap();
        std::fs::write(&stopped.store, "").unwrap();
        at_an_empty_mount_point
    });
    node.until_ready();
    kcat::produce(&node.kafka, "t", 4500..4510, 1);
    kcat::assert_holds(&node.kafka, "t", 0..4510);
    node.run("remote status --wait 40s", "");
}

#[test]
fn a_salvaged_log_reuses_no_offset_even_if_a_block_in_the_store_is_damaged() {
    if !kcat::is_installed("a salvaged log and a damaged store") {
        return;
    }
    let stopped = Stopped::new("");
    let first_lost = 4400;
    let local = std::fs::read(&stopped.segments[4]).unwrap();
    let find = |bytes: &[u8], number| {
        bytes
            .windows(16)
            .position(|bytes| bytes == &kcat::value(number).as_bytes()[..16])
    };
    cut(
        &stopped.segments[4],
        find(&local, first_lost - 200).unwrap() as u64,
    );
    assert_eq!(log_command("salvage", &stopped.data).0, 0);
    for chunk in files(&stopped.store, "/0/chunks/") {
        let mut bytes = std::fs::read(&chunk).unwrap();
        if let Some(at) = find(&bytes, first_lost) {
            bytes[at] ^= 1;
            std::fs::write(chunk, bytes).unwrap();
        }
    }
    let node = stopped.start();
    node.find_line("corrupt_range_dropped");
    node.run("produce t", "new\n");
    assert_eq!(node.run("consume t -p 0 -o 4500", ""), "new\n");
    assert!(
        node.run("consume t --from-beginning -e", "")
            .lines()
            .count()
            > 4000
    );
}

#[tokio::test]
async fn transactions_keep_their_outcomes_when_a_salvaged_log_and_the_store_both_lose_their_markers()
 {
    const ABORT_RECORD: [u8; 10] = [32, 0, 0, 0, 8, 0, 0, 0, 0, 12];
    let dir = data_dir();
    let data = dir.path().join("data");
    let store = dir.path().join("store");
    let node = start_backed_up(&data, &store);
    let client = connect(&node).await;
    let topic = Topic::create(&client, "t", 1).await;
    let mut first = producer(&client, "1", TransactionVersion::V2).await;
    let mut second = producer(&client, "2", TransactionVersion::V2).await;
    topic.write(&mut first, "aborted").await;
    topic.write(&mut second, "committed").await;
    // These large records push the markers into a later block of the store.
    for _ in 0..2 {
        node.run("produce t", &format!("{}\n", "x".repeat(300_000)));
    }
    second.commit().await.unwrap();
    first.abort().await.unwrap();
    node.run("remote status --wait 40s", "");
    topic.write(&mut first, "later").await;
    first.commit().await.unwrap();
    node.run("remote status --wait 40s", "");
    assert_eq!(node.terminate(), Some(0));

    cut(&faulty_disk::files(&data.join("t-0"), "log")[0], 100_000);
    assert_eq!(log_command("salvage", &data).0, 0);
    for chunk in files(&store, "/0/chunks/") {
        let mut bytes = std::fs::read(&chunk).unwrap();
        if let Some(at) = bytes.windows(10).position(|bytes| bytes == ABORT_RECORD) {
            bytes[at] ^= 1;
            std::fs::write(chunk, bytes).unwrap();
        }
    }
    let node = start_backed_up(&data, &store);
    node.find_line("corrupt_range_dropped");
    let records = read(&node, "t").replace('x', "");
    assert_eq!(records, "1=committed 2= 3= 6=later");
}

#[test]
fn a_repair_of_a_compacted_log_brings_back_no_deleted_key() {
    let dir = data_dir();
    let data = dir.path().join("data");
    let store = dir.path().join("store");
    let node = start_backed_up(&data, &store);
    node.run("topic create t --partitions 1 -c cleanup.policy=compact -c segment.ms=1 -c min.cleanable.dirty.ratio=0 \
              -c delete.retention.ms=1 -c min.compaction.lag.ms=600000", "");
    node.run(
        "produce t -K :",
        &format!(
            "kept:needle\ndeleted:secret\nlarge:{}\n",
            "x".repeat(100_000)
        ),
    );
    node.run("produce t --json", r#"{"key":"deleted","value":null}"#);
    node.run("remote status --wait 40s", "");
    node.run("topic alter t -c min.compaction.lag.ms=0 --yes", "");
    let read = |node: &Node| node.run("consume t --from-beginning -e --show-key", "");
    until("the tombstone is removed", || {
        node.run("produce t -K :", "filler:1\n");
        !read(&node).contains("deleted")
    });
    assert_eq!(node.terminate(), Some(0));
    crate::mistakes::spoil(&data.join("t-0"), "needle");

    let node = start_backed_up(&data, &store);
    // Run a dry-run salvage, because it finds the damage sooner than the background scrub would.
    node.command(&["topic", "salvage", "t", "--dry-run"]);
    node.find_line("segment_repaired");
    let records = read(&node);
    assert!(
        records.contains("needle") && !records.contains("deleted"),
        "{records:.100}"
    );
}

#[test]
fn a_salvaged_log_gets_its_first_segments_back_too() {
    if !kcat::is_installed("a salvaged log without its first segments") {
        return;
    }
    for left in [Some(3), None] {
        let stopped = Stopped::new("");
        let deleted = stopped
            .segments
            .iter()
            .enumerate()
            .filter(|(at, _)| Some(*at) != left);
        deleted.for_each(|(_, path)| std::fs::remove_file(path).unwrap());
        assert_eq!(log_command("salvage", &stopped.data).0, 0);
        let node = stopped.start();
        kcat::produce(&node.kafka, "t", 4500..4510, 1);
        kcat::assert_holds(&node.kafka, "t", 0..4510);
        node.run("remote status --wait 40s", "");
    }
}
