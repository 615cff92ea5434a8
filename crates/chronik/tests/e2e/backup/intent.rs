//! Tests that a restore either does what the operator intends or explains why it cannot. Also tests that the backup has
//! the latest records.

use serde_json::{Value, json};

use super::{Site, files, start_backed_up, start_with_interval};
use crate::migrate::read;
use crate::node::{Node, data_dir};

const HOUR_MS: i64 = 3_600_000;

/// Creates a site that uploads only once an hour, so that no periodic upload happens during a test.
fn hourly() -> Site {
    let dir = data_dir();
    let store = dir.path().join("store");
    Site {
        source: start_with_interval(&dir.path().join("source"), &store, 24 * HOUR_MS, HOUR_MS),
        target: Node::start(&dir.path().join("target")),
        store,
        dir,
    }
}

fn now() -> i64 {
    chronik_verify::content::now().as_millis()
}

#[test]
fn topics_that_share_a_name_are_all_listed_and_must_be_restored_by_id() {
    let site = hourly();
    site.fill("kept", "k\n");
    for lines in ["a\nb\nc\nd\n", "replacement\n"] {
        site.fill("orders", lines);
        site.source.run("topic delete orders", "");
    }
    site.backed_up();
    let listed = site.inspect("list").json(0);
    let topics = listed["clusters"][0]["topics"].as_array().unwrap();
    let brief = |topic: &Value| {
        json!([
            topic["topic"],
            topic["offsets"],
            topic["generations"],
            topic["deleted_ms"].is_i64()
        ])
    };
    let expected = json!([
        ["kept", 1, 1, false],
        ["orders", 4, 1, true],
        ["orders", 1, 1, true]
    ]);
    assert_eq!(
        json!(topics.iter().map(brief).collect::<Vec<_>>()),
        expected
    );
    assert!(
        topics
            .iter()
            .all(|topic| topic["earliest_ms"].as_i64().unwrap()
                <= topic["as_of_ms"].as_i64().unwrap())
    );
    let ids = [1, 2].map(|at| topics[at]["topic_id"].as_str().unwrap());

    for id in ids {
        site.fails("orders", id);
    }
    let warnings = site.restore("--all")["warnings"].to_string();
    assert!(ids.iter().all(|id| warnings.contains(id)), "{warnings}");
    site.restore(ids[0]);
    assert_eq!(read(&site.target, "orders"), "0=a 1=b 2=c 3=d");
}

#[test]
fn status_wait_and_a_clean_stop_upload_at_once_and_a_restore_reports_the_backup_time() {
    let site = hourly();
    site.fill("orders", "a\n");
    let (code, printed) = site.source.command(&["remote", "status", "--wait", "60s"]);
    assert_eq!(code, Some(0), "{printed}");
    site.restore("orders --as first");
    assert_eq!(read(&site.target, "first"), "0=a");
    site.source.run("produce orders", "b\n");
    site.fill("late", "c\n");
    let stopped = now();
    let Site {
        source,
        target,
        store,
        dir: _dir,
    } = site;
    assert_eq!(source.terminate(), Some(0));
    let words = format!("remote restore --all --from {}", store.display());
    let planned: Value =
        serde_json::from_str(&target.run(&format!("{words} --dry-run --json"), "")).unwrap();
    assert!(planned["topics"][1]["as_of_ms"].as_i64().unwrap() >= stopped - 1_000);
    assert!(
        target
            .run(&words, "")
            .contains("the backup has the records up to 2")
    );
    assert_eq!(
        [read(&target, "orders"), read(&target, "late")],
        ["0=a 1=b", "0=c"]
    );
}

#[test]
fn a_store_that_fails_delays_a_deletion_only_briefly_and_with_a_warning() {
    let site = hourly();
    site.fill("orders", "a\n");
    site.backed_up();
    std::fs::rename(&site.store, site.dir.path().join("aside")).unwrap();
    site.source.run("produce orders", "b\n");
    let (code, printed) =
        site.source
            .command(&["topic", "delete", "orders", "--backup-wait", "10m"]);
    assert!(
        code == Some(0) && printed.contains("may lack the last records: node 1: "),
        "{printed}"
    );
    assert_eq!(site.source.terminate(), Some(0));
}

#[test]
fn a_future_time_is_refused_and_since_leaves_out_the_history() {
    let site = Site::new();
    site.fill("orders", "old\nold\n");
    site.source
        .run("topic create state --config cleanup.policy=compact", "");
    site.source
        .run("produce state --key-separator :", "k:old\n");
    site.backed_up();
    let since = now();
    site.source.run("produce orders", "recent\n");
    site.backed_up();
    for option in ["at", "since"] {
        let ended = site.restore_into(
            &site.target,
            &format!("orders --{option} {}", now() + HOUR_MS),
        );
        assert!(
            ended.code == Some(2) && ended.stderr.contains("(UTC), 59 min in the future"),
            "{ended:?}"
        );
    }
    let ended = site.restore_into(&site.target, &format!("--all --since {since}"));
    assert!(
        ended.stderr.contains("--since is 2") && ended.json(0)["topics"][0]["since_ms"] == since
    );
    site.target.run("produce orders", "new\n");
    assert_eq!(
        [read(&site.target, "orders"), read(&site.target, "state")],
        ["2=recent 1000000003=new", "0=old"]
    );
    for state in ["restored", "already restored"] {
        assert_eq!(
            site.restore("orders --as hour --since -1h")["topics"][0]["state"],
            state
        );
    }
    site.fails("orders --as hour --since -2h", "from another time");
    site.restore("orders --as history");
    assert_eq!(read(&site.target, "history"), "0=old 1=old 2=recent");
}

#[test]
fn a_restore_resumes_after_new_records_partitions_leaders_and_a_deletion_at_the_source() {
    let mut site = Site::new();
    site.source.run("topic create orders --partitions 3", "");
    for partition in [0, 1] {
        site.source
            .run(&format!("produce orders --partition {partition}"), "a\n");
        site.backed_up();
    }
    let chunk = files(&site.store, "/0/chunks/").remove(0);
    let aside = site.dir.path().join("aside");
    std::fs::rename(&chunk, &aside).unwrap();
    site.fails("orders", "is missing");
    site.fails("orders --at -0s --as relative", "is missing");
    std::fs::rename(&aside, &chunk).unwrap();

    site.source.run("topic alter orders --partitions 4", "");
    site.source.kill();
    site.source = start_backed_up(&site.dir.path().join("source"), &site.store);
    for partition in 0..4 {
        site.source.run(
            &format!("produce orders --partition {partition}"),
            "later\n",
        );
    }
    site.source.run("topic delete orders", "");
    site.fill("orders", "replacement\n");
    site.backed_up();
    assert_eq!(site.restore("--all")["topics"][0]["partitions"], 3);
    site.restore("orders --at -0s --as relative");
    assert_eq!(
        [read(&site.target, "orders"), read(&site.target, "relative")],
        ["0=a 0=a"; 2]
    );
}

#[test]
fn records_that_are_trimmed_at_once_are_in_the_backup() {
    let site = hourly();
    site.fill("orders", "a\nb\n");
    site.source.run("topic trim orders --all", "");
    site.backed_up();
    let trash: serde_json::Value =
        serde_json::from_str(&site.source.run("undo --json", "")).unwrap();
    let trimmed = trash["changes"][0]["at_ms"].as_i64().unwrap();
    site.restore(&format!("orders --at {}", trimmed - 1));
    assert_eq!(read(&site.target, "orders"), "0=a 1=b");
}
