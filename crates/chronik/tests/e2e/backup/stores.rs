//! Tests with stores that are full, hang, are emptied or are misconfigured.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use super::{Site, files, start_backed_up, start_with_window, until};
use crate::filesystem::{Filesystem, MIB};
use crate::migrate::read;
use crate::node::{Node, data_dir};

#[track_caller]
fn until_problem(node: &Node, text: &str) {
    until(text, || {
        let (code, printed) = node.command(&["cluster", "status"]);
        code == Some(1) && printed.contains(text)
    });
    let (code, printed) = node.command(&["remote", "status"]);
    assert!(
        code == Some(1) && printed.contains("problem: the backup of node 1"),
        "{printed}"
    );
}

#[test]
fn a_full_store_is_a_problem_until_it_has_free_space() {
    let Some(disk) = Filesystem::tmpfs("a full store", 16 * MIB) else {
        return;
    };
    let site = Site::with_store(disk.data(), data_dir());
    site.fill("orders", "a\n");
    site.backed_up();
    disk.fill_completely();
    site.source.run("produce orders", "b\n");
    until_problem(&site.source, "No space left on device");
    assert_eq!(site.source.metric("chronik_remote_failing"), 1.0);
    disk.free();
    site.backed_up();
    site.restore("orders");
    assert_eq!(read(&site.target, "orders"), "0=a 1=b");
}

#[test]
fn a_full_store_frees_itself_after_a_deletion_and_after_a_shorter_window_also_across_a_restart() {
    let Some(disk) = Filesystem::tmpfs("a full store", 16 * MIB) else {
        return;
    };
    let mut site = Site::with_store(disk.data(), data_dir());
    let large = format!("{}\n", "x".repeat(1_000)).repeat(2_000);
    for topic in ["trimmed", "deleted", "orders"] {
        site.fill(topic, &large);
    }
    site.source
        .run("topic trim trimmed --all --permanently --yes", "");
    site.backed_up();
    disk.fill_completely();
    site.source.run("produce orders", "a\n");
    until_problem(&site.source, "No space left on device");
    site.source.run(
        "config set --cluster chronik.remote.restore.window.ms=1000 --yes",
        "",
    );
    site.backed_up();

    let is_large = |chunk: &PathBuf| chunk.metadata().is_ok_and(|file| file.len() > 100_000);
    until("the trimmed records leave the store", || {
        let chunks = files(&site.store, "/chunks/").into_iter().filter(is_large);
        let topics = chunks.map(|chunk| chunk.ancestors().nth(3).unwrap().to_owned());
        topics.collect::<BTreeSet<_>>().len() <= 2
    });
    disk.free();
    disk.fill_completely();
    // The backup's sweeps (garbage collection) keep deleting small objects, which frees enough space for a small
    // upload. So write a large record. Its upload does not fit into the store until the topic is deleted below.
    let half = &large[..large.len() / 2];
    site.source.run("produce orders", &format!("{half}b\n"));
    until_problem(&site.source, "No space left on device");
    site.source.kill();
    site.source = start_with_window(&site.dir.path().join("source"), &site.store, 1_000);
    site.source.run(
        "topic delete deleted --backup-wait 0s --permanently --yes",
        "",
    );
    site.backed_up();
    site.restore("orders");
    let restored = read(&site.target, "orders");
    assert!(restored.contains("x 2000=a 2001=x") && restored.ends_with("x 3001=b"));
}

#[test]
fn a_directory_that_had_to_be_created_is_a_warning() {
    let warns = |site: &Site| {
        site.backed_up();
        let log = site.source.log.lock().unwrap();
        log.iter()
            .any(|line| line.contains("remote_directory_created"))
    };
    let site = Site::new();
    assert!(warns(&site));
    assert!(!warns(&Site::with_store(site.store, data_dir())));
}

#[test]
fn a_store_that_hangs_delays_no_client_and_no_start() {
    let Some(disk) = Filesystem::sized("a hanging store", 32 * MIB) else {
        return;
    };
    let site = Site::with_store(disk.data(), data_dir());
    site.fill("orders", "a\n");
    site.backed_up();
    let second;
    {
        // The volume must thaw before the nodes are dropped, because a process that is blocked on it cannot exit.
        let _frozen = disk.freeze();
        site.source.run("produce orders", "b\n");
        second = start_backed_up(&site.dir.path().join("second"), &site.store);
        second.run("topic create other", "");
        until_problem(&site.source, "s behind");
        assert_eq!(site.source.metric("chronik_remote_behind"), 1.0);
        assert_eq!(site.source.metric("chronik_remote_lag_offsets"), 1.0);
        assert_eq!(read(&site.source, "orders"), "0=a 1=b");
    }
    assert_eq!(site.backed_up()["lag_offsets"], 0);
    drop(second);
}

#[test]
fn what_an_operator_removes_from_the_store_is_uploaded_again() {
    let site = Site::new();
    site.fill("orders", "a\n");
    site.backed_up();
    let remove = |path: &std::path::Path| {
        std::fs::rename(path, tempfile::tempdir_in(site.dir.path()).unwrap().path()).unwrap();
    };
    let chunk = files(&site.store, "/chunks/").remove(0);
    assert_eq!(chunk.metadata().unwrap().permissions().mode() & 0o077, 0);
    remove(chunk.ancestors().nth(2).unwrap());
    site.source.run("produce orders", "b\n");
    site.backed_up();
    site.restore("orders");
    assert_eq!(read(&site.target, "orders"), "0=a 1=b");

    remove(chunk.ancestors().nth(4).unwrap());
    site.backed_up();
    site.restore("orders --as idle");
    assert_eq!(read(&site.target, "idle"), "0=a 1=b");

    remove(&site.store);
    until_problem(&site.source, "directory is gone");
    std::fs::create_dir(&site.store).unwrap();
    site.source.wait_for_line("remote_store_changed");
    site.backed_up();
    site.restore("orders --as again");
    assert_eq!(read(&site.target, "again"), "0=a 1=b");
}

#[test]
fn a_new_leader_supersedes_a_corrupt_manifest() {
    let mut site = Site::new();
    site.fill("orders", "a\n");
    site.backed_up();
    site.source.run("produce orders", "b\n");
    site.backed_up();
    assert_eq!(site.source.terminate(), Some(0));
    std::fs::write(files(&site.store, "/manifests/").pop().unwrap(), "damaged").unwrap();
    site.source = start_backed_up(&site.dir.path().join("source"), &site.store);
    site.backed_up();
    site.restore("orders");
    assert_eq!(read(&site.target, "orders"), "0=a 1=b");
}

#[test]
fn a_node_without_a_store_reports_that_and_has_no_remote_metrics() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let (code, printed) = node.command(&["remote", "status"]);
    assert!(
        code == Some(1) && printed.contains("set chronik.remote.url"),
        "{printed}"
    );
    assert!(!node.get("/metrics").contains("chronik_remote_"));
}
