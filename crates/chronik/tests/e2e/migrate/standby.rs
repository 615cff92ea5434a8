//! A forced promotion, and the return to the source with `migrate back`.

use chronik_types::TransactionVersion;
use serde_json::{Value, json};

use super::follow::until;
use super::{Pair, commit, committed, read};
use crate::bench::connect;
use crate::transactions::{Topic, producer};

async fn standby_settings(node: &crate::node::Node, group: &str) -> Vec<String> {
    let group = chronik_client::ConfigTarget::Group(group.to_owned());
    let entries = connect(node).await.describe_configs(&group).await.unwrap();
    let own = entries
        .into_iter()
        .filter(|entry| entry.source == chronik_client::ConfigSource::Group);
    let mut texts: Vec<_> = own
        .map(|entry| format!("{}={}", entry.name, entry.value.unwrap()))
        .collect();
    texts.sort();
    texts
}

#[tokio::test]
async fn a_forced_promotion_asks_first_aborts_the_open_transaction_and_can_go_back() {
    let pair = Pair::new();
    let source = connect(&pair.source).await;
    let target = &pair.target;
    let topic = Topic::create(&source, "orders", 1).await;
    let mut open = producer(&source, "app", TransactionVersion::V2).await;
    topic.write(&mut open, "open").await;
    pair.source.run("produce orders", "a\n");
    target.run("topic create own", "");
    commit(&source, "ahead", 9).await;
    commit(&source, "behind", 1).await;
    pair.source.run(
        "config set --group mailer chronik.share.order=key share.delivery.count.limit=7",
        "",
    );
    target.run(
        "config set --group mailer share.delivery.count.limit=9 share.auto.offset.reset=earliest",
        "",
    );
    pair.succeeds("copy --all --once");
    assert_eq!(read(target, "orders"), "");
    let settings = standby_settings(target, "mailer").await;
    assert_eq!(
        settings,
        [
            "chronik.share.order=key",
            "share.auto.offset.reset=earliest",
            "share.delivery.count.limit=7"
        ]
    );

    pair.source.signal(rustix::process::Signal::STOP);
    let (code, printed) = target.command(&["migrate", "promote", "--force", "--all"]);
    assert!(
        code == Some(2) && printed.contains("may be lost"),
        "{printed}"
    );
    let (code, printed) = target.command(&["migrate", "promote", "--force", "--yes", "own"]);
    assert!(code == Some(1) && printed.contains("no copy"), "{printed}");
    assert!(target.run("migrate status", "").contains("importing"));
    let forced = target.run("migrate promote --force --yes --all --json", "");
    let forced: Value = serde_json::from_str(&forced).unwrap();
    assert_eq!(forced["forced"][0]["aborted_partitions"], json!([0]));
    let standby = connect(target).await;
    assert_eq!(committed(&standby, "ahead").await, [2]);
    assert_eq!(committed(&standby, "behind").await, [1]);
    target.run("produce orders", "b\n");
    assert_eq!(read(target, "orders"), "1=a 1000000003=b");
    let again = target.run("migrate promote --force --all", "");
    assert!(again.contains("already promoted: orders"), "{again}");

    pair.source.signal(rustix::process::Signal::CONT);
    pair.fails("back orders --idle 0", "open transactions in orders-0");
    open.abort().await.unwrap();
    topic.assert_committed(&["a"]).await;
    target.run("config set --group workers chronik.share.order=key", "");
    let warnings = pair.succeeds("back orders --idle 0").stderr;
    assert!(
        warnings.contains("will be lost for these share groups: mailer, workers"),
        "{warnings}"
    );
    assert_eq!(read(&pair.source, "orders"), "1=a 3=b");
}

#[tokio::test]
async fn the_way_back_leaves_out_aborted_records_translates_offsets_and_resumes() {
    let pair = Pair::new();
    let source = connect(&pair.source).await;
    let target = connect(&pair.target).await;
    let topic = Topic::create(&source, "orders", 1).await;
    pair.source.run("produce orders", "a\nb\n");
    pair.fails("back --all", "none of these topics was promoted");
    pair.succeeds("promote orders --idle 0");
    let topic = topic.at(&target);
    let mut writer = producer(&target, "app", TransactionVersion::V2).await;
    topic.write(&mut writer, "aborted").await;
    writer.abort().await.unwrap();
    topic.write(&mut writer, "c").await;
    pair.fails(
        "back orders --timeout 0",
        "the open transactions in orders-0",
    );
    writer.commit().await.unwrap();
    topic.assert_committed(&["a", "b", "c"]).await;
    pair.target.run("produce orders --compression zstd", "d\n");
    assert_eq!(read(&pair.target, "orders"), "0=a 1=b 4=c 6=d");
    let groups = [
        ("early", 1, 1),
        ("at-aborted", 3, 2),
        ("at-marker", 5, 3),
        ("done", 7, 4),
    ];
    for (group, offset, _) in groups {
        commit(&target, group, offset).await;
    }
    assert_eq!(pair.run("back --all --idle 0 --json").json(0)["records"], 2);

    // The source refuses the second record, so the first run ends in the middle.
    pair.source
        .run("topic alter orders --config max.message.bytes=200", "");
    let large = "f".repeat(300);
    pair.target
        .run("produce orders", &format!("e\n{large}\ng\n"));
    pair.fails("back orders --idle 0", "Run the command again");
    assert_eq!(read(&pair.source, "orders"), "0=a 1=b 2=c 3=d 4=e");
    pair.source
        .run("config unset --topic orders max.message.bytes", "");
    let resumed = pair.run("back orders --idle 0 --json").json(0);
    assert_eq!(
        json!([resumed["earlier_records"], resumed["records"]]),
        json!([3, 2])
    );
    assert_eq!(
        read(&pair.source, "orders"),
        format!("0=a 1=b 2=c 3=d 4=e 5={large} 6=g")
    );
    for (group, _, translated) in groups {
        assert_eq!(committed(&source, group).await, [translated], "{group}");
    }
}

#[test]
fn the_way_back_writes_nothing_if_one_partition_has_had_other_writes() {
    let pair = Pair::new();
    let topics = ["clean", "differs", "longer"];
    for topic in topics {
        pair.fill(topic, "a\n");
    }
    pair.succeeds("promote --all --idle 0");
    for topic in topics {
        pair.target.run(&format!("produce {topic}"), "b\n");
    }
    pair.source.run("produce differs", "x\n");
    pair.source.run("produce longer", "b\nx\n");
    pair.fails(
        "back longer --idle 0",
        "other writes since the promotion, at offset 2",
    );
    pair.fails(
        "back --all --idle 0",
        "differs-0: the source has had other writes",
    );
    pair.source.run("topic trim differs --all", "");
    pair.fails(
        "back clean differs --idle 0",
        "differs-0: the source has had other writes",
    );
    assert_eq!(read(&pair.source, "clean"), "0=a");
    pair.target.run("topic alter clean --partitions 2", "");
    pair.fails(
        "back clean --idle 0",
        "2 partitions at the target and 1 at the source",
    );
    pair.source.run("topic alter clean --partitions 2", "");
    pair.target.run("produce clean --partition 1", "c\n");
    assert_eq!(pair.run("back clean --idle 0 --json").json(0)["records"], 2);
}

#[test]
fn the_way_back_deletes_a_key_whose_tombstone_is_gone() {
    let pair = Pair::with("", "log.cleaner.backoff.ms=20");
    let source = &pair.source;
    let target = &pair.target;
    let write = |node: &crate::node::Node, key: &str, value: Value| {
        node.run(
            "produce state --json",
            &format!("{}\n", json!({ "key": key, "value": value })),
        );
    };
    let keys =
        |node: &crate::node::Node| node.run("consume state --from-beginning --format %k=%v,", "");
    source.run(
        "topic create state --partitions 1 --config cleanup.policy=compact",
        "",
    );
    write(source, "gone", json!("old"));
    write(source, "kept", json!("old"));
    pair.succeeds("promote state --idle 0");
    let eager = "--config delete.retention.ms=0 --config segment.ms=50 --config min.cleanable.dirty.ratio=0";
    target.run(&format!("topic alter state {eager} --yes"), "");
    write(target, "gone", Value::Null);
    until("the tombstone is removed", || {
        write(target, "tick", json!("t"));
        !keys(target).contains("gone")
    });
    target.run(
        "topic alter state --config min.compaction.lag.ms=3600000",
        "",
    );
    pair.succeeds("back state");
    let returned = keys(source);
    assert!(
        returned.starts_with("gone=old,kept=old,gone=null,tick=t,"),
        "{returned}"
    );
    assert_eq!(pair.run("back state --idle 0 --json").json(0)["records"], 0);
}
