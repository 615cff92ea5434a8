//! One slip or fault on a single node with default settings costs no record and no position (I8, I25).

use chronik_client::Connection;
use chronik_protocol::generated as m;
use chronik_testkit::Launcher;

use crate::faketime::Faketime;
use crate::filesystem::{Filesystem, MIB, SMALL_FILES};
use crate::kcat;
use crate::node::{BINARY, Node, data_dir};

const DAY_SECONDS: i64 = 86_400;

/// A launcher whose node applies retention and expires offsets at once.
fn eager(dir: &std::path::Path) -> Launcher {
    let mut launcher = Launcher::new(BINARY, dir);
    launcher.setting("log.retention.check.interval.ms", "50");
    launcher.setting("offsets.retention.check.interval.ms", "50");
    launcher.setting("offsets.topic.num.partitions", "1");
    launcher
}

/// Returns once retention has run on the records that exist now.
fn until_retention_ran(node: &Node, topic: &str) {
    node.run(
        &format!("topic create {topic} --partitions 1 -c retention.bytes=0"),
        "",
    );
    node.run(&format!("produce {topic}"), "a\n");
    node.find_line(&format!("event=\"retention\" topic={topic}"));
}

#[test]
fn a_start_with_a_clock_that_is_a_year_ahead_deletes_nothing_and_warns() {
    let test = "a clock that is a year ahead";
    let Some(faketime) = Faketime::find(test).filter(|_| kcat::is_installed(test)) else {
        return;
    };
    let dir = data_dir();
    let node = Node(eager(dir.path()).start().unwrap());
    kcat::produce(&node.kafka, "orders", 0..100, 10);
    node.run(
        "group reset-offsets billing --topic orders --to 10 --execute",
        "",
    );
    assert_eq!(node.terminate(), Some(0));

    let mut ahead = eager(dir.path());
    faketime.shift(&mut ahead, 365 * DAY_SECONDS);
    // The second start finds the same gap as the first.
    for topic in ["first", "second"] {
        let node = Node(ahead.start().unwrap());
        until_retention_ran(&node, topic);
        kcat::assert_holds(&node.kafka, "orders", 0..100);
        assert!(node.run("group list", "").contains("billing"));
        let (_, status) = node.command(&["cluster", "status"]);
        assert!(
            status.contains("deletes nothing by time for up to 6 hours"),
            "{status}"
        );
        assert_eq!(node.terminate(), Some(0));
    }
    let node = Node(eager(dir.path()).start().unwrap());
    assert!(!node.run("cluster status", "").contains("deletes nothing"));
}

#[test]
fn after_a_jump_of_the_clock_a_nearly_full_disk_gives_up_only_the_oldest_segments() {
    let test = "a full disk after a jump of the clock";
    let Some((faketime, disk)) = Faketime::find(test).zip(Filesystem::sized(test, 200 * MIB))
    else {
        return;
    };
    let dir = data_dir();
    let settings = dir.path().join("chronik.toml");
    std::fs::write(&settings, SMALL_FILES).unwrap();
    let mut launcher = eager(&disk.data());
    launcher.args(["--config", settings.to_str().unwrap()]);
    let node = Node(launcher.start().unwrap());
    let value = "x".repeat(100_000);
    let now = std::time::UNIX_EPOCH.elapsed().unwrap();
    for (topic, ahead) in [("older", 600_000), ("newer", 1_200_000)] {
        node.run(
            &format!("topic create {topic} --partitions 1 -c segment.bytes=1048576"),
            "",
        );
        // One timestamp for all records makes all segments of a topic expire at the same time.
        let timestamp = now.as_millis() + ahead;
        let record = format!("{{\"value\": \"{value}\", \"timestamp\": {timestamp}}}\n");
        node.run(&format!("produce {topic} --json"), &record.repeat(200));
    }
    assert_eq!(node.terminate(), Some(0));

    faketime.shift(&mut launcher, 365 * DAY_SECONDS);
    let node = Node(launcher.start().unwrap());
    disk.fill_but(18 * MIB);
    node.find_line("event=\"retention\" topic=older");
    node.run("produce newer", "accepted\n");
    let count = |topic| {
        node.run(&format!("consume {topic} --from-beginning"), "")
            .lines()
            .count()
    };
    let older = count("older");
    assert!((1..200).contains(&older), "{older} records are left");
    assert_eq!(count("newer"), 201);
}

#[test]
fn records_with_old_timestamps_stay_for_the_retention_after_their_arrival() {
    let dir = data_dir();
    let node = Node(eager(dir.path()).start().unwrap());
    node.run("topic create backfill --partitions 1", "");
    node.run(
        "produce backfill --json",
        &"{\"value\": \"a\", \"timestamp\": 1799168400}\n".repeat(100),
    );
    until_retention_ran(&node, "before");
    node.kill();
    let node = Node(eager(dir.path()).start().unwrap());
    until_retention_ran(&node, "after");
    assert_eq!(
        node.run("consume backfill --from-beginning", ""),
        "a\n".repeat(100)
    );
    node.run("topic alter backfill -c retention.ms=1 --yes", "");
    node.run("undo purge backfill --yes", "");
    crate::undo::until_empty(&node, "backfill");
}

#[test]
fn a_position_is_kept_for_its_topics_retention_unless_the_node_sets_its_own() {
    let Some(faketime) = Faketime::find("consumers that are off for 8 days") else {
        return;
    };
    let dir = data_dir();
    let mut launcher = eager(dir.path());
    let node = Node(launcher.start().unwrap());
    for (name, days) in [("monthly", 30), ("daily", 1)] {
        node.run(
            &format!("topic create {name} --partitions 1 -c retention.ms={days}d"),
            "",
        );
        node.run(&format!("produce {name}"), "read\nunread\n");
        node.run(
            &format!("group reset-offsets {name} --topic {name} --to 1 --execute"),
            "",
        );
    }
    assert_eq!(node.terminate(), Some(0));
    // Without this file the node accepts the new time at once, as if it had run all along.
    std::fs::remove_file(dir.path().join("clock")).unwrap();
    faketime.shift(&mut launcher, 8 * DAY_SECONDS);
    let node = Node(launcher.start().unwrap());
    node.find_line("event=\"offsets_expired\" group=\"daily\"");
    assert!(node.run("group list", "").contains("monthly"));
    assert_eq!(node.terminate(), Some(0));

    let node = Node(
        launcher
            .setting("offsets.retention.minutes", "10080")
            .start()
            .unwrap(),
    );
    node.find_line("event=\"offsets_expired\" group=\"monthly\"");
}

#[tokio::test]
async fn a_late_commit_on_an_old_connection_does_not_end_the_next_transaction() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    node.run("topic create t --partitions 1", "");
    let client = chronik_client::Client::connect(std::slice::from_ref(&node.kafka))
        .await
        .unwrap();
    let producer = chronik_client::TransactionalProducer::init(client, "app", Default::default())
        .await
        .unwrap();
    let producer_id = producer.identity().id.get();
    let producer_epoch = producer.identity().epoch.get();
    let begin = async |connection: &Connection| {
        let request = m::AddOffsetsToTxnRequest {
            transactional_id: "app".into(),
            producer_id,
            producer_epoch,
            group_id: "g".into(),
        };
        // The previous transaction may still be completing.
        while connection.call(&request, 3).await.unwrap().error_code != 0 {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    let commit = m::EndTxnRequest {
        transactional_id: "app".into(),
        producer_id,
        producer_epoch,
        committed: true,
    };
    let old = Connection::connect(&node.kafka).await.unwrap();
    let new = Connection::connect(&node.kafka).await.unwrap();
    // A healthy client may use one connection for each kind of request.
    for _ in 0..2 {
        begin(&new).await;
        assert_eq!(old.call(&commit, 3).await.unwrap().error_code, 0);
    }
    begin(&old).await;
    assert_eq!(new.call(&commit, 3).await.unwrap().error_code, 0);
    begin(&new).await;
    assert!(
        old.call(&commit, 3).await.is_err(),
        "the connection is closed"
    );
    assert!(node.run("txn describe app", "").contains("Ongoing"));
}

#[test]
fn a_quiet_node_starts_on_a_full_xfs_volume_after_a_crash() {
    let test = "a start on a full XFS volume";
    let Some(disk) = Filesystem::xfs(test, 400 * MIB) else {
        return;
    };
    let mut node = Node::start(&disk.data());
    node.run("topic create t --partitions 20", "");
    let lines: Vec<_> = (0..200)
        .map(|number| format!("{number}:{number}\n"))
        .collect();
    // The second round continues segments that have a recovery point.
    for round in 1..=2 {
        node.run("produce t -K :", &lines.concat());
        node.kill();
        for _ in 0..2 {
            rustix::fs::syncfs(std::fs::File::open(disk.data()).unwrap()).unwrap();
            disk.fill_completely();
        }
        node = Node::start(&disk.data());
        assert_eq!(
            node.run("consume t --from-beginning", "").lines().count(),
            round * 200
        );
        disk.free();
        assert_eq!(node.terminate(), Some(0));
        node = Node::start(&disk.data());
    }
}
