//! What a running `migrate copy` keeps in sync besides the records.

use std::time::{Duration, Instant};

use chronik_testkit::Metrics;
use serde_json::{Value, json};

use super::{AUTHORIZER, Pair, commit, committed, read};
use crate::bench::{DEADLINE, connect};
use crate::node::{Node, Reserved, data_dir};

#[track_caller]
pub(super) fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + DEADLINE;
    while !holds() {
        assert!(Instant::now() < deadline, "not in time: {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

pub(super) fn says(node: &Node, line: &str, text: &str) -> bool {
    let (code, printed) = node.command(&line.split(' ').collect::<Vec<_>>());
    code == Some(0) && printed.contains(text)
}

fn has_record(node: &Node, topic: &str, value: &str) -> bool {
    says(node, &format!("consume {topic} --from-beginning"), value)
}

fn position(node: &Node, group: &str) -> Value {
    let (_, printed) = node.command(&["group", "describe", group, "--json"]);
    let described: Value = serde_json::from_str(&printed).unwrap_or_default();
    described["partitions"][0]["offset"].clone()
}

#[test]
fn new_topics_partitions_and_settings_follow_and_a_conflict_stops_only_its_topic() {
    let pair = Pair::new();
    let dir = data_dir();
    let port = Reserved::new().unwrap();
    let source = &pair.source;
    let target = &pair.target;
    let address = port.address.to_string();
    pair.fill("app-1", "first\n");
    target.run("topic create app-own", "");
    let copy = pair.start(
        dir.path(),
        &format!("copy --match app-.* --interval 50ms --metrics {address}"),
    );
    until("the first topic", || has_record(target, "app-1", "first"));
    for topic in ["other", "app-own", "app-2"] {
        pair.fill(topic, "second\n");
    }
    source.run("topic alter app-1 --partitions 2", "");
    source.run("produce app-1 --partition 1", "third\n");
    until("the new topic", || has_record(target, "app-2", "second"));
    until("the new partition", || has_record(target, "app-1", "third"));
    target.run("topic alter app-1 --config segment.ms=777777", "");
    source.run("topic alter app-1 --config retention.ms=123456789", "");
    let describe = "topic describe app-1 --json";
    until("the setting", || says(target, describe, "123456789"));
    assert!(says(target, describe, "777777"));

    // Deleting the copy, which is the remedy for a stopped topic, works without restarting the command.
    target.run("topic delete app-2", "");
    until("the deleted copy", || has_record(target, "app-2", "second"));
    let metric = |name: &str| {
        Metrics::read(&address)
            .unwrap()
            .value(&format!("chronik_migrate_{name}"))
    };
    until("the metrics", || {
        metric("partitions{state=\"copying\"}") == Some(3.0)
    });
    assert_eq!(metric("skipped_topics"), Some(1.0));
    assert!(metric("copied_bytes_total") > Some(0.0));
    source.signal(rustix::process::Signal::STOP);
    until("the lag grows", || metric("lag_seconds") >= Some(2.0));
    source.signal(rustix::process::Signal::CONT);
    until("the lag shrinks", || metric("lag_seconds") < Some(2.0));

    copy.interrupt();
    let ended = copy.wait();
    assert_eq!(ended.code, Some(0), "{ended:#?}");
    assert_eq!(
        ended.stderr.matches("app-own is skipped").count(),
        1,
        "{ended:#?}"
    );
    assert!(!says(target, "topic list", "other"));
    assert_eq!(read(target, "app-own"), "");
}

#[tokio::test]
async fn offsets_follow_until_the_promotion() {
    let pair = Pair::new();
    let dir = data_dir();
    let source = connect(&pair.source).await;
    let target = connect(&pair.target).await;
    pair.fill("orders", "a\nb\nc\n");
    pair.fill("jobs", "a\nb\nc\n");
    commit(&source, "billing", 3).await;
    pair.succeeds("copy --all --once --no-groups");
    assert_eq!(committed(&target, "billing").await, [0; 0]);
    let earliest = "config set --group workers share.auto.offset.reset=earliest";
    pair.source.run(earliest, "");
    let take = "consume jobs --share-group workers --commit --count 1 --timeout 30s";
    assert_eq!(pair.source.run(take, ""), "a\n");
    pair.succeeds("copy --all --once");
    assert_eq!(committed(&target, "billing").await, [3]);
    assert!(!says(&pair.target, "group list", "workers"));

    let copy = pair.start(dir.path(), "copy --all --interval 50ms --share-groups");
    until("the share group", || {
        position(&pair.target, "workers") == json!(1)
    });
    commit(&source, "billing", 1).await;
    until("a rewind", || position(&pair.target, "billing") == json!(1));
    pair.succeeds("promote orders");
    commit(&target, "billing", 2).await;
    commit(&source, "billing", 3).await;
    // Make two more changes and wait until each is synced. This proves that a whole sync round has run since the
    // commits above.
    for (value, offset) in [("b\n", 2), ("c\n", 3)] {
        assert_eq!(pair.source.run(take, ""), value);
        until("the other topic", || {
            position(&pair.target, "workers") == json!(offset)
        });
    }
    assert_eq!(committed(&target, "billing").await, [2]);
    copy.interrupt();
    assert_eq!(copy.wait().code, Some(0));

    pair.source.run("produce jobs", "d\ne\n");
    assert_eq!(pair.source.run(take, ""), "d\n");
    pair.succeeds("promote jobs --idle 0");
    assert_eq!(pair.target.run(take, ""), "e\n");
}

#[test]
fn acls_and_quotas_follow_and_a_revoked_right_to_write_stays() {
    let pair = Pair::with(AUTHORIZER, AUTHORIZER);
    let dir = data_dir();
    let source = &pair.source;
    let target = &pair.target;
    pair.fill("orders", "a\n");
    let acl = |user: &str| format!("--principal User:{user} --operation write --topic payments");
    source.run(&format!("acl add {}", acl("alice")), "");
    source.run("quota set --user alice producer_byte_rate=1111", "");
    source.run("quota set --user bob producer_byte_rate=2222", "");
    target.run("quota set --user bob producer_byte_rate=3333", "");
    pair.fails("copy order --once --acls", "not found at the source");
    assert!(!says(target, "acl list", "alice"));

    let copy = pair.start(dir.path(), "copy orders --interval 50ms --acls --quotas");
    until("the topic", || says(target, "topic list", "orders"));
    assert!(says(target, "acl list", "alice"));
    assert!(says(target, "quota list --json", "1111") && says(target, "quota list --json", "3333"));
    source.run(&format!("acl remove {}", acl("alice")), "");
    source.run(&format!("acl add {}", acl("carol")), "");
    source.run("quota set --user bob producer_byte_rate=4444", "");
    until("the new ACL", || says(target, "acl list", "carol"));
    until("the new quota", || {
        says(target, "quota list --json", "4444")
    });
    assert!(says(target, "acl list", "alice"));
    copy.interrupt();
    let ended = copy.wait();
    assert!(
        ended.stderr.contains("User:alice on payments"),
        "{ended:#?}"
    );
}

#[test]
fn a_restarted_service_skips_a_conflict_catches_up_on_retention_and_rests_after_the_promotion() {
    let pair = Pair::with(AUTHORIZER, AUTHORIZER);
    let dir = data_dir();
    let source = &pair.source;
    let target = &pair.target;
    pair.fill("orders", "a\n");
    pair.succeeds("copy --all --once --acls");
    pair.fill("own", "a\n");
    target.run("topic create own", "");
    source.run("topic alter orders --config retention.ms=987654321", "");
    pair.fails("copy --all --acls", "not a copy from this source: own");
    let service = "copy --all --service --acls --interval 50ms";
    let copy = pair.start(dir.path(), service);
    until("the retention", || {
        says(target, "topic describe orders --json", "987654321")
    });
    pair.succeeds("promote orders --idle 0");
    let ended = copy.wait();
    assert!(
        ended.code == Some(0) && ended.stderr.contains("own is skipped"),
        "{ended:#?}"
    );

    pair.fill("later", "a\n");
    source.run(
        "acl add --deny --principal User:app --operation write --topic payments",
        "",
    );
    assert!(pair.succeeds(service).stdout.contains("all are promoted"));
    assert!(!says(target, "topic list", "later") && !says(target, "acl list", "payments"));
}

#[test]
fn acls_are_not_copied_to_a_target_that_would_not_enforce_them() {
    let pair = Pair::with(AUTHORIZER, "");
    pair.fill("orders", "a\n");
    pair.fails(
        "copy --all --once --acls --allow-open-target",
        "the target has no authorizer",
    );
    assert!(!says(&pair.target, "topic list", "orders"));
}

#[test]
fn a_copy_keeps_to_its_rate() {
    let pair = Pair::new();
    pair.fill("orders", "");
    let line = format!("{}\n", "x".repeat(999));
    for _ in 0..10 {
        pair.source.run("produce orders", &line.repeat(20));
    }
    assert_eq!(pair.run("copy orders --once --rate 50").code, Some(2));
    let copied = pair.run("copy orders --once --rate 100kB --json").json(0);
    let bytes = &copied["bytes"];
    let millis = &copied["elapsed_ms"];
    // Copying 200 kB at 100 kB/s can take less than 2 s, because the rate limit delays neither the initial burst nor
    // the last response.
    assert!(
        bytes.as_u64() > Some(200_000) && millis.as_u64() > Some(1_400),
        "{copied}"
    );
}
