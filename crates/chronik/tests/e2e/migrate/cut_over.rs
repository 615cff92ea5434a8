//! The cut-over of a migration reports what it leaves behind, and retries errors that can go away.

use chronik_protocol::generated::EndTxnRequest;
use chronik_types::{ErrorCode, TransactionVersion};
use serde_json::{Value, json};

use super::follow::{says, until};
use super::{AUTHORIZER, Pair, commit, committed, read};
use crate::bench::connect;
use crate::node::{Node, data_dir};
use crate::transactions::{Topic, producer};

/// Returns the names listed by the findings whose text contains `part`.
fn named(result: &Value, part: &str) -> Value {
    let findings = result["findings"].as_array().unwrap().iter();
    let found = findings.filter(|finding| finding["text"].as_str().unwrap().contains(part));
    found
        .flat_map(|finding| finding["names"].as_array().unwrap().clone())
        .collect()
}

#[test]
fn exclusions_take_lists_and_patterns_and_a_vendors_topic_needs_its_name() {
    let pair = Pair::new();
    for topic in ["a", "b", "tmp-1", "orders", "__amazon_msk_canary"] {
        pair.fill(topic, "x\n");
    }
    let selection = "--all --exclude a,b --exclude tmp.* --exclude typo --json";
    for command in [
        "plan",
        "copy --once",
        "status",
        "verify",
        "promote --idle 0",
        "promote --force --yes",
        "back --idle 0",
    ] {
        let ended = pair.succeeds(&format!("{command} {selection}"));
        let printed = ended.stdout + &ended.stderr;
        assert!(
            printed.contains("match no topic") && printed.contains("typo"),
            "{command}: {printed}"
        );
    }
    let listed = pair.target.run("topic list --json", "");
    assert_eq!(
        serde_json::from_str::<Vec<Value>>(&listed).unwrap().len(),
        1
    );
    assert_eq!(
        named(&pair.succeeds("status --json").json(0), "vendor"),
        json!(["__amazon_msk_canary"])
    );
    pair.succeeds("promote __amazon_msk_canary,a --idle 0");
}

#[tokio::test]
async fn changes_between_two_runs_and_during_the_wait_are_promoted_and_the_rest_is_named() {
    let pair = Pair::new();
    let dir = data_dir();
    let source = &pair.source;
    let target = &pair.target;
    pair.fill("orders", "a\n");
    pair.succeeds("copy --all --once");
    source.run("topic alter orders --config max.message.bytes=5000000", "");
    target.run("topic alter orders --config segment.ms=777777", "");
    target.run("topic create own", "");
    commit(&connect(target).await, "trial", 1).await;
    let status = pair.succeeds("status --json").json(0);
    assert_eq!(
        named(&status, "max.message.bytes is 1048588 at the target"),
        json!(["orders"])
    );

    let client = connect(source).await;
    let topic = Topic::create(&client, "busy", 1).await;
    let mut open = producer(&client, "app", TransactionVersion::V1).await;
    topic.write(&mut open, "a").await;
    let promote = pair.start(dir.path(), "promote --all --idle 0 --json");
    until("the promotion has begun", || {
        says(target, "topic list", "busy")
    });
    pair.fill("late", "b\n");
    source.run("topic alter orders --config retention.ms=123456789", "");
    open.commit().await.unwrap();
    let promoted = promote.wait().json(0);
    assert_eq!(promoted["promoted"], json!(["busy", "late", "orders"]));
    target.run("produce late", "c\n");
    assert_eq!(read(target, "late"), "0=b 1=c");
    let described = target.run("topic describe orders", "");
    for setting in [
        "max.message.bytes=5000000",
        "retention.ms=123456789",
        "segment.ms=777777",
    ] {
        assert!(
            described.contains(setting) && !described.contains("chronik.import"),
            "{described}"
        );
    }
    let rest = [
        "segment.ms is 777777",
        "only at the target",
        "that the source does not have",
    ];
    assert_eq!(
        json!(rest.map(|part| named(&promoted, part))),
        json!([["orders"], ["own"], ["trial"]])
    );
    assert_eq!(
        promoted["findings"].as_array().unwrap().len(),
        3,
        "{promoted:#}"
    );

    source.run("topic alter orders --partitions 2", "");
    for command in ["promote --all", "verify --all"] {
        pair.fails(
            command,
            "more partitions than the promoted topic has: orders",
        );
    }
}

#[test]
fn a_partition_whose_source_has_lost_records_is_stopped_and_the_stalest() {
    let mut pair = Pair::new();
    pair.source.run("topic create orders --partitions 2", "");
    let data = pair.dirs[0].path().to_owned();
    let copy = pair.dirs[2].path().join("copy");
    pair.source.terminate();
    crate::filesystem::run(
        std::process::Command::new("cp")
            .arg("-a")
            .args([&data, &copy]),
    );
    pair.source = Node::start(&data);
    pair.source.run("produce orders --partition 1", "lost\n");
    pair.source.run("produce orders --partition 0", "lost\n");
    pair.succeeds("copy --all --once");
    assert_eq!(
        pair.succeeds("status --json").json(0)["findings"],
        json!([])
    );
    pair.source.terminate();
    pair.source = Node::start(&copy);
    // At the source, partition 0 is shorter than its copy at this point. Partition 1 has the same length as its copy,
    // but holds a different record.
    pair.source.run("produce orders --partition 1", "other\n");
    let status = pair.succeeds("status --json").json(0);
    assert_eq!(
        (&status["topics"][0]["state"], &status["topics"][0]["lag"]),
        (&json!("stopped"), &Value::Null)
    );
    assert_eq!(named(&status, "truncated"), json!(["orders-0", "orders-1"]));
    let forced = pair.succeeds("promote --all --force --yes --json");
    assert!(
        forced.json(0)["forced"][0]["stalest_partition"] == 1 && forced.stderr.contains("1, up to")
    );
}

#[test]
fn a_forced_promotion_without_its_rights_changes_nothing() {
    let pair = Pair::with("", AUTHORIZER);
    pair.fill("orders", "a\n");
    pair.succeeds("copy --all --once");
    pair.target.run(
        "acl add --principal User:ANONYMOUS --operation describe --cluster",
        "",
    );
    pair.fails(
        "promote --all --force --yes",
        "nothing was promoted: the target's user lacks Alter on the cluster",
    );
    assert_eq!(
        pair.succeeds("status --json").json(0)["topics"][0]["state"],
        "importing"
    );
}

#[tokio::test]
async fn a_copy_outlasts_a_missing_right_and_deletes_the_groups_that_the_source_has_deleted() {
    let pair = Pair::with(AUTHORIZER, "");
    let dir = data_dir();
    let source = &pair.source;
    let target = &pair.target;
    let theirs = connect(source).await;
    let ours = connect(target).await;
    pair.fill("orders", "a\nb\n");
    for group in ["deleted", "moved"] {
        commit(&theirs, group, 1).await;
    }
    let copy = pair.start(dir.path(), "copy --all --interval 50ms --allow-open-target");
    until("the groups", || {
        ["deleted", "moved"]
            .iter()
            .all(|group| says(target, "group list", group))
    });
    commit(&ours, "moved", 2).await;
    for group in ["moved", "deleted"] {
        source.run(&format!("group delete {group}"), "");
    }
    until("the deletion", || !says(target, "group list", "deleted"));
    assert_eq!(committed(&ours, "moved").await, [2]);

    let rule = "--principal User:ANONYMOUS --topic orders --operation";
    source.run(
        &format!("acl add {rule} write --operation describe-configs"),
        "",
    );
    source.run("produce orders", "c\n");
    let status = pair.succeeds("status --json").json(0);
    assert_eq!(named(&status, "lacks Read"), json!(["orders-0"]));
    until("the retry", || copy.stderr().contains("retrying orders-0"));
    source.run(&format!("acl add {rule} read"), "");
    until("the record", || read(target, "orders") == "0=a 1=b 2=c");
    copy.interrupt();
    let ended = copy.wait();
    assert!(
        ended.code == Some(0) && ended.stderr.contains("retrying orders-0"),
        "{ended:#?}"
    );
}

#[tokio::test]
async fn a_repeated_commit_has_the_outcome_that_it_has_at_the_source() {
    let pair = Pair::new();
    let source = connect(&pair.source).await;
    let target = connect(&pair.target).await;
    let topic = Topic::create(&source, "orders", 1).await;
    let mut repeated = Vec::new();
    for (id, version) in [
        ("one", TransactionVersion::V1),
        ("two", TransactionVersion::V2),
        ("aborted", TransactionVersion::V1),
    ] {
        let mut producer = producer(&source, id, version).await;
        topic.write(&mut producer, id).await;
        let identity = producer.identity();
        match id {
            "aborted" => producer.abort().await.unwrap(),
            _ => producer.commit().await.unwrap(),
        }
        repeated.push(EndTxnRequest {
            transactional_id: id.into(),
            producer_id: identity.id.get(),
            producer_epoch: identity.epoch.get(),
            committed: true,
        });
    }
    assert_eq!(
        pair.succeeds("promote --all --idle 0 --json").json(0)["transactional_ids"],
        3
    );
    let outcomes = async |node: &Node| {
        let connection = chronik_client::Connection::connect(&node.kafka)
            .await
            .unwrap();
        let mut codes = Vec::new();
        for (request, version) in repeated.iter().zip([4, 5, 4]) {
            codes.push(connection.send(request, version).await.unwrap().error_code);
        }
        codes
    };
    let expected = [0, 0, ErrorCode::InvalidTxnState.code()];
    assert_eq!(
        [outcomes(&pair.source).await, outcomes(&pair.target).await],
        [expected; 2]
    );

    // Both clusters assign their first producer id to this transactional id.
    let topic = topic.at(&target);
    let mut next = producer(&target, "one", TransactionVersion::V1).await;
    assert_eq!(next.identity().id.get(), repeated[0].producer_id);
    topic.write(&mut next, "open").await;
    assert_eq!(
        outcomes(&pair.target).await[0],
        ErrorCode::ProducerFenced.code()
    );
    next.abort().await.unwrap();
    assert_eq!(read(&pair.target, "orders"), "0=one 2=two");
}

#[test]
fn a_plan_is_blocked_by_a_limit_that_the_source_has_raised() {
    let pair = Pair::with(
        "transaction.max.timeout.ms=3600000\nmessage.max.bytes=5000000",
        "",
    );
    pair.fill("orders", "a\n");
    let plan = pair.run("plan --json").json(1);
    assert_eq!(
        named(&plan, "would refuse clients"),
        json!(["transaction.max.timeout.ms=3600000"])
    );
    pair.target
        .run("config set --cluster message.max.bytes=5000000", "");
    assert_eq!(
        named(
            &plan,
            "`chronik config set --cluster 'message.max.bytes=5000000'`"
        )
        .as_array()
        .unwrap()
        .len(),
        1
    );
    assert_eq!(
        named(&pair.run("plan --json").json(1), "config set"),
        json!([])
    );
}

#[tokio::test]
async fn a_group_deleted_between_runs_is_removed_but_the_targets_own_groups_and_retention_stay() {
    let pair = Pair::new();
    let source = &pair.source;
    let target = &pair.target;
    let theirs = connect(source).await;
    let ours = connect(target).await;
    pair.fill("orders", "a\nb\n");
    for group in ["first", "second", "kept"] {
        commit(&theirs, group, 1).await;
    }
    pair.succeeds("copy --all --once");
    commit(&ours, "own", 1).await;
    target.run("topic alter orders --config retention.ms=-1", "");
    source.run("topic alter orders --config retention.ms=1000000", "");
    for (group, command) in [
        ("first", "copy --all --once"),
        ("second", "promote --all --idle 0"),
    ] {
        assert_eq!(committed(&ours, group).await, [1]);
        source.run(&format!("group delete {group}"), "");
        pair.succeeds(command);
        assert_eq!(committed(&ours, group).await, [0; 0]);
    }
    assert_eq!(
        [
            committed(&ours, "kept").await,
            committed(&ours, "own").await
        ],
        [[1]; 2]
    );
    assert!(says(target, "topic describe orders", "retention.ms=-1"));
    source.run("topic delete orders", "");
    pair.fill("orders", "stray\n");
    pair.fails("promote orders", "has another of its name: orders");
}

#[tokio::test]
async fn a_forced_promotion_discards_a_transaction_outcome_copied_by_an_earlier_promotion() {
    let pair = Pair::new();
    let source = connect(&pair.source).await;
    let topic = Topic::create(&source, "orders", 1).await;
    let mut job = producer(&source, "job", TransactionVersion::V1).await;
    pair.fill("other", "a\n");
    topic.write(&mut job, "committed").await;
    job.commit().await.unwrap();
    pair.succeeds("promote other --idle 0");
    topic.write(&mut job, "open").await;
    pair.succeeds("copy orders --once");
    pair.succeeds("promote orders --force --yes");
    let request = EndTxnRequest {
        transactional_id: "job".into(),
        producer_id: job.identity().id.get(),
        producer_epoch: job.identity().epoch.get(),
        committed: true,
    };
    let target = chronik_client::Connection::connect(&pair.target.kafka)
        .await
        .unwrap();
    assert_eq!(
        target.send(&request, 4).await.unwrap().error_code,
        ErrorCode::InvalidTxnState.code()
    );
}
