//! The restore window: which objects are deleted from the store, and what a restore reports afterwards.

use super::{Site, files, start_with_window, until};
use crate::migrate::read;
use crate::node::{Node, data_dir};

fn site(window_ms: i64) -> Site {
    let dir = data_dir();
    let store = dir.path().join("store");
    Site {
        source: start_with_window(&dir.path().join("source"), &store, window_ms),
        target: Node::start(&dir.path().join("target")),
        store,
        dir,
    }
}

#[test]
fn deleted_records_and_topics_leave_the_store_after_the_window() {
    let site = site(-1);
    site.fill("orders", "secret\n");
    site.fill("gone", "secret\n");
    site.backed_up();
    let then = chronik_verify::content::now().as_millis();
    site.source.run("topic trim orders --all", "");
    site.source.run("produce orders", "kept\n");
    site.source.run("topic delete gone", "");
    assert_eq!(
        site.backed_up()["restore_window_ms"],
        serde_json::Value::Null
    );
    site.fails(
        "gone --generation 1",
        "no selected partition has a generation 1",
    );
    site.restore("gone --as before");
    site.source.run(
        "config set --cluster chronik.remote.restore.window.ms=1000 --yes",
        "",
    );
    site.source.run("undo purge --all --yes", "");
    assert_eq!(site.backed_up()["restore_window_ms"], 1_000);
    let id = &files(&site.store, "/id/")[0];
    let topics = id.ancestors().nth(2).unwrap().join("topics");
    until("the expired objects are deleted", || {
        let count = |part| files(&site.store, part).len();
        std::fs::read_dir(&topics).unwrap().count() == 1
            && (count("/chunks/"), count("/manifests/"), count("/catalog/")) == (1, 1, 1)
    });
    let chunk = std::fs::read(&files(&site.store, "/chunks/")[0]).unwrap();
    assert!(!chunk.windows(6).any(|window| window == b"secret"));
    // The next catalog no longer lists the topic, and it may have been written by now.
    let ended = site.restore_into(&site.target, "gone");
    let reasons = ["gone was deleted at", "the backup has no topic gone"];
    let is_explained = reasons.iter().any(|reason| ended.stderr.contains(reason));
    assert!(ended.code == Some(1) && is_explained, "{ended:#?}");
    site.fails(
        &format!("orders --at {then}"),
        "is before the restore window",
    );
    site.restore("orders");
    assert_eq!(read(&site.target, "orders"), "1=kept");
}

#[test]
fn a_sweep_has_a_missing_chunk_uploaded_again() {
    let site = site(1_000);
    site.fill("orders", "a\nb\n");
    site.backed_up();
    std::fs::remove_file(&files(&site.store, "/chunks/")[0]).unwrap();
    let dry_run = || site.restore_into(&site.target, "orders --dry-run").code;
    until("the chunk is replaced", || dry_run() == Some(0));
    site.restore("orders");
    assert_eq!(read(&site.target, "orders"), "0=a 1=b");
}

#[test]
fn a_topic_lost_in_a_disk_rollback_is_never_deleted_from_the_store() {
    let mut site = site(1_000);
    let data = site.dir.path().join("source");
    let copy = site.dir.path().join("copy");
    site.fill("deleted", "a\n");
    site.source.terminate();
    let copied = std::process::Command::new("cp")
        .arg("-a")
        .args([&data, &copy])
        .status();
    assert!(copied.unwrap().success());
    site.source = start_with_window(&data, &site.store, 1_000);
    site.fill("lost", "a\n");
    site.backed_up();
    site.source.terminate();
    let catalogs = files(&site.store, "/catalog/");
    site.source = start_with_window(&copy, &site.store, 1_000);
    until("a catalog is written", || {
        files(&site.store, "/catalog/").last() > catalogs.last()
    });
    site.source
        .run("topic delete deleted --permanently --yes", "");
    until("the deleted topic is swept", || {
        files(&site.store, "/chunks/").len() < 2
    });
    site.restore("lost");
    assert_eq!(read(&site.target, "lost"), "0=a");
}
