//! Missing and corrupt objects: what `remote verify` reports, and what `remote restore --skip-damaged` restores.

use std::path::{Path, PathBuf};

use chronik_protocol::Codec;
use chronik_types::TransactionVersion;
use serde_json::{Value, json};

use super::{Site, files, start_with_window};
use crate::bench::connect;
use crate::migrate::{commit, committed, read};
use crate::node::{Node, data_dir};
use crate::transactions::{Topic, producer};
use crate::wire;

/// Creates a site whose store keeps every version, so that no sweep repairs it.
fn site() -> Site {
    let dir = data_dir();
    let store = dir.path().join("store");
    Site {
        source: start_with_window(&dir.path().join("source"), &store, -1),
        target: Node::start(&dir.path().join("target")),
        store,
        dir,
    }
}

pub(super) fn flip(path: &Path, at: usize) {
    let mut bytes = std::fs::read(path).unwrap();
    bytes[at] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

impl Site {
    /// Creates a topic and backs up each line separately, so that each becomes its own chunk.
    fn fill_slowly(&self, topic: &str, lines: &[&str]) {
        self.source
            .run(&format!("topic create {topic} --partitions 1"), "");
        for line in lines {
            self.source
                .run(&format!("produce {topic}"), &format!("{line}\n"));
            self.backed_up();
        }
    }

    fn objects(&self, topic: &str, folder: &str) -> Vec<PathBuf> {
        let described = self
            .source
            .run(&format!("topic describe {topic} --json"), "");
        let described: Value = serde_json::from_str(&described).unwrap();
        files(
            &self.store,
            &format!("{}/0/{folder}/", described[0]["id"].as_str().unwrap()),
        )
    }
}

/// The paths of the damaged objects in a result, sorted.
fn damaged(result: &Value) -> Vec<PathBuf> {
    let objects = result["damaged"].as_array().unwrap().iter();
    let mut paths: Vec<PathBuf> = objects
        .map(|object| {
            object["object"]
                .as_str()
                .unwrap()
                .trim_start_matches("file://")
                .into()
        })
        .collect();
    paths.sort();
    paths
}

fn sorted<const N: usize>(mut paths: [PathBuf; N]) -> [PathBuf; N] {
    paths.sort();
    paths
}

#[test]
fn damaged_chunks_cost_only_their_offsets_and_leave_topics_that_take_writes() {
    let site = site();
    site.fill_slowly("orders", &["a", "b", "c", "d", "e"]);
    site.fill("intact", "x\n");
    site.source.run(
        "topic alter orders --config cleanup.policy=compact,delete --yes",
        "",
    );
    site.backed_up();
    assert_eq!(site.inspect("verify").json(0)["ok"], true);
    let chunks = site.objects("orders", "chunks");
    flip(&chunks[0], 65);
    std::fs::remove_file(&chunks[2]).unwrap();
    std::fs::write(&chunks[4], "cut").unwrap();
    let hit = [0, 2, 4].map(|at| chunks[at].clone());

    assert_eq!(damaged(&site.inspect("verify --rate 1MB").json(1)), hit);
    assert_eq!(
        site.inspect("verify intact").json(0)["topics"][0]["state"],
        "intact"
    );
    let unknown = site.inspect("verify intact order").json(1);
    assert!(
        unknown["errors"][0]
            .as_str()
            .unwrap()
            .contains("no topic order;")
    );
    site.fails("--all", "--skip-damaged");
    let restored = site.restore("--all --skip-damaged");
    assert_eq!(damaged(&restored), hit);
    let lost = restored["damaged"].as_array().unwrap().iter();
    let lost: Vec<_> = lost
        .map(|object| json!([object["first_lost_offset"], object["last_lost_offset"]]))
        .collect();
    assert_eq!(json!(lost), json!([[0, 0], [2, 2], [4, 4]]));
    let warnings = restored["warnings"].to_string();
    assert!(
        warnings.contains("deleted keys can return") && warnings.contains("transaction"),
        "{warnings}"
    );
    site.target
        .run("produce orders --key-separator :", "k:new\n");
    assert_eq!(read(&site.target, "orders"), "1=b 3=d 1000000005=new");
    assert_eq!(read(&site.target, "intact"), "0=x");
}

#[tokio::test]
async fn one_wrong_bit_in_a_large_chunk_costs_one_block() {
    let site = site();
    let connection = chronik_client::Connection::connect(&site.source.kafka)
        .await
        .unwrap();
    wire::create_topic(&connection, "orders", &[]).await;
    site.source.run(
        "topic alter orders --config chronik.remote.backup=false",
        "",
    );
    for _ in 0..40 {
        let batch = wire::batch(Codec::None, &vec![b'x'; 300_000]);
        assert_eq!(
            wire::produce(&connection, "orders", batch).await.unwrap().0,
            0
        );
    }
    site.source
        .run("topic alter orders --config chronik.remote.backup=true", "");
    site.backed_up();
    flip(&site.objects("orders", "chunks")[0], 6_100_000);
    let restored = site.restore("orders --skip-damaged");
    let bound = |key: &str| restored["damaged"][0][key].as_i64().unwrap();
    let lost = bound("first_lost_offset")..=bound("last_lost_offset");
    assert!(lost.contains(&20) && lost.clone().count() <= 4, "{lost:?}");
    let offsets = site
        .target
        .run("consume orders --from-beginning --format %o\\n", "");
    let offsets: Vec<i64> = offsets.lines().map(|line| line.parse().unwrap()).collect();
    assert_eq!(
        offsets,
        (0..40)
            .filter(|offset| !lost.contains(offset))
            .collect::<Vec<_>>()
    );
}

#[test]
fn a_damaged_manifest_loses_no_chunk_with_or_without_an_older_one() {
    let site = site();
    for topic in ["missing", "corrupt", "none"] {
        site.fill_slowly(topic, &["a", "b", "c"]);
    }
    let newest = |topic| site.objects(topic, "manifests").pop().unwrap();
    let hit = [newest("missing"), newest("corrupt"), newest("none")];
    let all = site.objects("none", "manifests");
    site.source.pause().unwrap();
    std::fs::remove_file(&hit[0]).unwrap();
    flip(&hit[1], 30);
    all.iter()
        .for_each(|path| std::fs::remove_file(path).unwrap());

    assert_eq!(
        damaged(&site.inspect("verify").json(1)),
        sorted(hit.clone())
    );
    let listed = site.inspect("list").json(0);
    assert_eq!(listed["clusters"][0]["topics"][0]["damaged"], true);
    site.fails("corrupt", &format!("{} is corrupt", hit[1].display()));
    site.fails("missing", "--skip-damaged");
    assert_eq!(damaged(&site.restore("--all --skip-damaged")), sorted(hit));
    for topic in ["missing", "corrupt", "none"] {
        site.target.run(&format!("produce {topic}"), "new\n");
        assert_eq!(
            read(&site.target, topic),
            "0=a 1=b 2=c 1000000003=new",
            "{topic}"
        );
    }
}

#[tokio::test]
async fn a_damaged_catalog_index_or_snapshot_is_reported_and_the_previous_version_is_used() {
    let site = site();
    let client = connect(&site.source).await;
    site.fill("orders", "a\nb\n");
    for offset in [1, 2] {
        commit(&client, "billing", offset).await;
        site.source.run(
            &format!("topic alter orders --config max.message.bytes=500{offset}"),
            "",
        );
        site.backed_up();
    }
    site.backed_up();
    site.source.pause().unwrap();
    let target = connect(&site.target).await;
    for (folder, name) in [
        ("/catalog/", "one"),
        ("/nodes/", "two"),
        ("/groups/", "orders"),
    ] {
        let mut objects = files(&site.store, folder);
        objects.retain(|path| {
            path.extension()
                .is_none_or(|extension| extension != "partial")
        });
        let object = objects
            .into_iter()
            .max_by_key(|path| path.metadata().unwrap().modified().unwrap())
            .unwrap();
        std::fs::remove_dir_all(
            object
                .to_str()
                .unwrap()
                .split(folder)
                .next()
                .unwrap()
                .to_owned()
                + folder.trim_end_matches('/')
                + "-copy",
        )
        .unwrap();
        flip(&object, 12);
        assert_eq!(
            damaged(&site.inspect("verify").json(1)),
            std::slice::from_ref(&object)
        );
        site.fails(
            &format!("orders --as {name}"),
            &format!("{} is corrupt", object.display()),
        );
        site.restore(&format!("orders --as {name} --skip-damaged"));
        assert_eq!(read(&site.target, name), "0=a 1=b");
        flip(&object, 12);
    }
    // The committed offsets of the topics `one`, `orders` and `two`.
    assert_eq!(committed(&target, "billing").await, [2, 1, 2]);
}

#[tokio::test]
async fn a_lost_marker_neither_shows_aborted_records_nor_hides_committed_ones() {
    let site = site();
    let client = connect(&site.source).await;
    let topic = Topic::create(&client, "orders", 1).await;
    let mut own = producer(&client, "own", TransactionVersion::V2).await;
    let mut other = producer(&client, "other", TransactionVersion::V2).await;
    let mut lost = Vec::new();
    // The producer `other` still has an open transaction when the producer `own` ends its transaction. A chunk boundary
    // therefore falls between the record that `own` wrote and the marker of that transaction.
    for (value, commits) in [("aborted", false), ("committed", true), ("aborted", false)] {
        topic.write(&mut own, value).await;
        topic.write(&mut other, "lost").await;
        let before = site.objects("orders", "chunks").len();
        if commits {
            own.commit().await.unwrap()
        } else {
            own.abort().await.unwrap()
        }
        super::until("the first record is uploaded", || {
            site.objects("orders", "chunks").len() > before
        });
        other.commit().await.unwrap();
        site.backed_up();
        lost.extend(site.objects("orders", "chunks").split_off(before + 1));
    }
    topic.write(&mut own, "last").await;
    own.commit().await.unwrap();
    site.backed_up();
    lost.iter()
        .for_each(|path| std::fs::remove_file(path).unwrap());
    site.restore("orders --skip-damaged");
    site.target.run("produce orders", "new\n");
    assert_eq!(
        read(&site.target, "orders"),
        "4=committed 12=last 1000000014=new"
    );
}

#[test]
fn a_manifest_that_is_lost_with_its_chunk_is_not_passed_off_as_complete() {
    let site = site();
    site.fill_slowly("orders", &["a"]);
    let before = chronik_verify::content::now().as_millis();
    site.source.run("produce orders", "b\n");
    site.backed_up();
    for folder in ["chunks", "manifests"] {
        std::fs::remove_file(site.objects("orders", folder).pop().unwrap()).unwrap();
    }
    let restored = site.restore("orders --skip-damaged");
    assert!(
        restored["damaged"][0]["effect"]
            .as_str()
            .unwrap()
            .ends_with("from 1 on are lost")
    );
    assert!(restored["topics"][0]["as_of_ms"].as_i64().unwrap() <= before);
}

#[test]
fn a_new_cluster_without_topics_passes_the_check_before_its_nodes_have_written() {
    let site = site();
    site.backed_up();
    site.source.pause().unwrap();
    for path in files(&site.store, "/nodes") {
        std::fs::remove_file(path).unwrap();
    }
    assert_eq!(
        site.inspect("verify").json(0)["topics"],
        Value::Array(vec![])
    );
}

#[test]
fn a_store_without_indexes_and_manifests_fails_verification_but_its_chunks_are_restored() {
    let site = site();
    site.fill_slowly("orders", &["a", "b"]);
    let manifests = site.objects("orders", "manifests");
    site.source.pause().unwrap();
    for path in manifests.iter().chain(&files(&site.store, "/nodes")) {
        std::fs::remove_file(path).unwrap();
    }
    let errors = site.inspect("verify").json(1)["errors"].to_string();
    assert!(errors.contains("nothing of node 1"), "{errors}");
    site.restore("orders --skip-damaged");
    assert_eq!(read(&site.target, "orders"), "0=a 1=b");
}

#[tokio::test]
async fn a_restore_past_a_missing_manifest_resumes_after_the_source_has_replaced_it() {
    let site = site();
    site.fill_slowly("orders", &["a", "b"]);
    commit(&connect(&site.source).await, "billing", 1).await;
    site.backed_up();
    std::fs::remove_file(site.objects("orders", "manifests").pop().unwrap()).unwrap();
    // A share group with the same name makes the first restore fail.
    site.target.run("topic create other", "");
    let starts = [(
        ("other".to_owned(), crate::bench::FIRST),
        chronik_types::Offset::ZERO,
    )]
    .into();
    let target = connect(&site.target).await;
    target
        .set_share_group_offsets("billing", &starts)
        .await
        .unwrap();
    site.fails("orders --skip-damaged", "billing");
    site.target.run("group delete billing", "");
    site.source.run("produce orders", "c\n");
    site.backed_up();
    site.restore("orders --skip-damaged");
    assert!(read(&site.target, "orders").starts_with("0=a 1=b"));
}
