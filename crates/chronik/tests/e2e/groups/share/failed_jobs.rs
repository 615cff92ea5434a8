//! Failed jobs on a real node: they are kept, listed, retried and discarded.

use chronik_client::{Client, JobAction};
use chronik_protocol::{Failure, RecordHeader};
use chronik_types::{ErrorCode, PartitionId};
use serde_json::Value;

use super::*;

/// Each job as its offset, its state and the reason.
fn listed(node: &Node, options: &str) -> Vec<String> {
    let listed: Value =
        serde_json::from_str(&node.run(&format!("group jobs {GROUP} --json{options}"), ""))
            .unwrap();
    let jobs = listed["jobs"].as_array().unwrap().iter();
    jobs.map(|job| {
        format!(
            "{} {} {}",
            job["offset"],
            job["state"].as_str().unwrap(),
            job["reason"].as_str().unwrap()
        )
    })
    .collect()
}

/// Starts a node with ten JSON jobs. The even ones have the key `ch`.
async fn with_orders(dir: &tempfile::TempDir, settings: &str) -> (Node, Connection) {
    let node = Node::start_with(
        &dir.path().join("data"),
        &["--set", "chronik.findings.interval.ms=200"],
    );
    let connection = connect(&node).await;
    create_topic(&connection, "jobs", &[]).await;
    let lines = (0..10).map(|n| format!("{}|{{\"n\": {n}}}\n", ["ch", "de"][n % 2]));
    node.run("produce jobs --key-separator |", &lines.collect::<String>());
    node.run(
        &format!("config set --group {GROUP} share.auto.offset.reset=earliest{settings}"),
        "",
    );
    (node, connection)
}

async fn await_status(node: &Node, text: &str, is_present: bool) {
    let deadline = std::time::Instant::now() + READ_MAX;
    while node.command(&["cluster", "status"]).1.contains(text) != is_present {
        assert!(std::time::Instant::now() < deadline, "{text}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn failed_jobs_survive_a_kill_and_are_retried_or_discarded_by_their_group_alone() {
    let dir = data_dir();
    let (node, connection) = with_orders(&dir, "").await;
    let mut a = Member::join(&connection, &node.kafka, "a").await;
    assert_eq!(a.acquire(10).await, [(0, 9, 1)]);
    assert_eq!(
        a.acknowledge(&[(0, 0, ACCEPT), (1, 5, REJECT), (6, 9, ACCEPT)])
            .await,
        "NONE"
    );
    await_status(&node, "share group queue has 5 failed jobs in jobs", true).await;
    node.kill();

    let node = Node::start_with(
        &dir.path().join("data"),
        &["--set", "chronik.findings.interval.ms=200"],
    );
    let connection = connect(&node).await;
    assert_eq!(
        listed(&node, " --failed --key ch"),
        ["2 failed rejected", "4 failed rejected"]
    );
    assert!(node.run("group describe queue", "").contains("FAILED"));
    assert_eq!(
        node.run("group retry queue --filter n>3 --dry-run", ""),
        "would retry 2 failed jobs of group queue\n"
    );
    let mut a = Member::join(&connection, &node.kafka, "b").await;
    assert_eq!(
        node.run("group retry queue --filter n>3", ""),
        "retrying 2 failed jobs of group queue\n"
    );
    assert_eq!(progress(&connection).await, [(10, 2)]);
    assert_eq!(a.acquire(10).await, [(4, 5, 1)]);
    assert_eq!(
        a.acknowledge(&[(3, 3, ACCEPT)]).await,
        "INVALID_RECORD_STATE"
    );
    assert_eq!(
        a.acknowledge(&[(4, 4, ACCEPT), (5, 5, REJECT)]).await,
        "NONE"
    );
    assert_eq!(progress(&connection).await, [(10, 0)]);
    assert_eq!(records_of(&connection, "jobs").await.len(), 10);

    for command in [
        &["group", "discard", GROUP][..],
        &["group", "delete", GROUP],
    ] {
        let (code, text) = node.command(command);
        assert!(
            code != Some(0) && text.contains("this discards 4 failed jobs"),
            "{text}"
        );
    }
    assert_eq!(
        node.run("group discard queue --before -1h --yes", ""),
        "no failed job of group queue matches\n"
    );
    node.run("group discard queue --topic jobs:0 --offset 5 --yes", "");
    assert!(
        node.command(&["group", "discard", GROUP, "--filter", "", "--yes"])
            .1
            .contains("--filter is empty")
    );
    node.run("group retry queue --topic jobs --offset 1", "");
    node.run("topic trim jobs --offset 3 --yes", "");
    assert_eq!(a.send(a.request(&[], 9)).await.1, []);
    assert_eq!(listed(&node, " --failed"), ["3 failed rejected"]);
    await_status(&node, "1 failed job in jobs", true).await;
    node.run("undo topic jobs --yes", "");
    await_status(&node, "3 failed jobs in jobs", true).await;
    node.run("group discard queue --yes", "");
    await_status(&node, "failed job", false).await;
}

#[tokio::test]
async fn a_partition_pauses_while_its_failed_jobs_fill_the_memory_and_a_discard_ends_that() {
    const RECORDS: i64 = 2_000_000;
    let dir = data_dir();
    let node = Node::start_with(dir.path(), &["--set", "chronik.memory.budget.bytes=8MiB"]);
    let connection = connect(&node).await;
    create_topic(&connection, "jobs", &[]).await;
    let batch = jobs(10_000);
    for _ in 0..=RECORDS / 10_000 {
        assert_eq!(
            produce(&connection, "jobs", batch.clone()).await.unwrap().0,
            0
        );
    }
    assert_eq!(reset(&connection, RECORDS).await, "NONE");
    let mut a = Member::join(&connection, &node.kafka, "a").await;
    // Each job has failed at another time, so that none shares a range.
    let failed = (0..RECORDS).map(|offset| {
        let failure = Failure {
            count: 1,
            at_seconds: offset << 20,
            is_rejected: true,
            reason: None,
            is_retrying: false,
            needs_letter: false,
        };
        (offset..offset + 1, failure)
    });
    let client = Client::connect(std::slice::from_ref(&node.kafka))
        .await
        .unwrap();
    let partition = ("jobs".to_owned(), PartitionId::new(0));
    let failed: Vec<_> = failed.collect();
    let refused = client
        .change_jobs(GROUP, &partition, JobAction::Restore, &failed)
        .await;
    assert_eq!(
        refused.unwrap_err().code(),
        Some(ErrorCode::GroupMaxSizeReached)
    );
    node.wait_for_line("no memory for more failed jobs");
    assert_eq!(a.send(a.request(&[], 1)).await.1, []);
    node.run("group discard queue --yes", "");
    assert_eq!(a.acquire(1).await, [(RECORDS, RECORDS, 1)]);
}

#[tokio::test]
async fn the_jobs_of_a_key_say_what_holds_them_up() {
    let dir = data_dir();
    let (node, connection) = with_orders(
        &dir,
        " chronik.share.order=key share.release.backoff.ms=60000",
    )
    .await;
    let mut a = Member::join(&connection, &node.kafka, "a").await;
    assert_eq!(a.acquire(9).await, [(0, 1, 1)]);
    assert_eq!(
        a.send(a.request(&[(0, 0, ACCEPT), (1, 1, RELEASE)], 9))
            .await
            .1,
        [(1, 1, 2), (2, 2, 1)]
    );
    assert_eq!(
        a.send(a.request(&[(1, 1, RELEASE), (2, 2, REJECT)], 9))
            .await
            .1,
        [(4, 4, 1)]
    );
    assert_eq!(
        listed(&node, " --key ch --count 4"),
        [
            "0 done accepted, discarded, or before the group's start",
            "2 failed rejected",
            "4 running on member a",
            "6 waiting for offset 4, which has the same key"
        ]
    );
    assert!(listed(&node, "")[0].starts_with("1 waiting for its next attempt, in "));
}

#[tokio::test]
async fn a_letter_has_the_headers_of_its_job_and_is_compressed_to_fit() {
    let dir = data_dir();
    let settings = " errors.deadletterqueue.topic.name=dlq.jobs errors.deadletterqueue.copy.record.enable=true";
    let (node, connection) = with_orders(&dir, settings).await;
    node.run(
        "topic create dlq.jobs --config errors.deadletterqueue.group.enable=true",
        "",
    );
    let header = RecordHeader {
        key: "trace".into(),
        value: Some("7".into()),
    };
    let mut batch = BatchBuilder::new(Codec::Gzip);
    batch
        .push(recent(), None, Some(&vec![b'x'; 2_000_000]), &[header])
        .unwrap();
    assert_eq!(
        produce(&connection, "jobs", batch.build().unwrap()).await,
        Some((0, 10))
    );
    assert_eq!(reset(&connection, 10).await, "NONE");
    let mut a = Member::join(&connection, &node.kafka, "a").await;
    assert_eq!(a.acquire(1).await, [(10, 10, 1)]);
    assert_eq!(a.acknowledge(&[(10, 10, REJECT)]).await, "NONE");
    let letter = node.run(
        "consume dlq.jobs -o 0 -n 1 --timeout 60s --format %S:%h",
        "",
    );
    assert!(
        letter.starts_with("2000000:trace=7,__dlq.errors.topic=jobs"),
        "{letter}"
    );
}

#[tokio::test]
async fn a_refused_letter_takes_no_other_with_it() {
    let dir = data_dir();
    let settings = " errors.deadletterqueue.topic.name=dlq.jobs errors.deadletterqueue.copy.record.enable=true";
    let (node, connection) = with_orders(&dir, settings).await;
    node.run("produce jobs", "a job without a key\n");
    node.run("produce jobs --key-separator :", "last:1\n");
    let mut a = Member::join(&connection, &node.kafka, "a").await;
    assert_eq!(a.acquire(12).await, [(0, 11, 1)]);
    assert_eq!(
        a.acknowledge(&[(0, 8, ACCEPT), (9, 11, REJECT)]).await,
        "NONE"
    );
    let configs = [
        ("errors.deadletterqueue.group.enable", "true"),
        ("cleanup.policy", "compact"),
    ];
    create_topic(&connection, "dlq.jobs", &configs).await;
    assert_eq!(
        node.run("consume dlq.jobs -o 0 -n 2 --timeout 60s --format %k,", ""),
        "de,last,"
    );
    assert_eq!(listed(&node, " --failed").len(), 3);
}

#[tokio::test]
async fn a_redrive_names_its_target_and_overwrites_no_newer_value() {
    let dir = data_dir();
    let node = start(&dir);
    node.run("topic create users --config cleanup.policy=compact", "");
    node.run("topic create letters", "");
    node.run("produce users --key-separator :", "ada:1\nbob:1\nbob:2\n");
    let headers = "--header dead-letter-topic=users --header dead-letter-partition=0";
    node.run(
        &format!("produce letters --key-separator : {headers}"),
        "ada:1\nbob:1\nerased:1\n",
    );
    let (code, text) = node.command(&["topic", "copy", "letters", "--redrive"]);
    assert!(
        code != Some(0) && text.contains("3 letters for the topic users"),
        "{text}"
    );
    assert!(
        text.contains("nothing was copied: 2 letters would overwrite a newer value"),
        "{text}"
    );
    node.run("topic copy letters --redrive --skip-superseded", "");
    assert_eq!(
        node.run("consume users --from-beginning -e --format %k%s,", ""),
        "ada1,bob1,bob2,ada1,"
    );
}

#[tokio::test]
async fn the_failed_jobs_of_both_topics_survive_an_undo_that_merges_them() {
    let dir = data_dir();
    let (node, connection) = with_orders(&dir, "").await;
    for (id, rejected) in [("a", 3), ("b", 4)] {
        let mut member = Member::join(&connection, &node.kafka, id).await;
        assert_eq!(member.acquire(10).await, [(0, 9, 1)]);
        let types = [
            (0, rejected - 1, ACCEPT),
            (rejected, rejected, REJECT),
            (rejected + 1, 9, ACCEPT),
        ];
        assert_eq!(member.acknowledge(&types).await, "NONE");
        assert_eq!(heartbeat(&connection, id, -1).await.error_code, 0);
        if id == "a" {
            node.run("topic delete jobs --yes", "");
            create_topic(&connection, "jobs", &[]).await;
            assert_eq!(produce(&connection, "jobs", jobs(10)).await, Some((0, 0)));
        }
    }
    node.run("undo topic jobs --yes", "");
    assert_eq!(
        listed(&node, " --failed"),
        ["3 failed rejected", "14 failed rejected"]
    );
}

#[tokio::test]
async fn a_promotion_moves_the_failed_jobs() {
    let [dir, other] = [data_dir(), data_dir()];
    let (source, connection) = with_orders(&dir, "").await;
    let mut a = Member::join(&connection, &source.kafka, "a").await;
    assert_eq!(a.acquire(10).await, [(0, 9, 1)]);
    assert_eq!(
        a.acknowledge(&[(0, 8, ACCEPT), (9, 9, REJECT)]).await,
        "NONE"
    );
    assert_eq!(heartbeat(&connection, "a", -1).await.error_code, 0);
    source.run("group retry queue", "");
    assert!(
        source
            .command(&["group", "delete", GROUP])
            .1
            .contains("this discards 1 failed job")
    );
    let target = start(&other);
    target.run(
        &format!("migrate copy jobs --once --from {}", source.kafka),
        "",
    );
    target.run(
        &format!("migrate promote jobs --idle 200ms --from {}", source.kafka),
        "",
    );
    assert_eq!(
        target.run("group retry queue --cancel", ""),
        "cancelled the retry of 1 failed job of group queue\n"
    );
    assert_eq!(listed(&target, " --failed"), ["9 failed rejected"]);
}

#[tokio::test]
async fn a_restore_has_the_failed_jobs_and_skips_no_unfinished_one() {
    let [dir, other] = [data_dir(), data_dir()];
    let store = format!("file://{}", dir.path().join("store").display());
    let node = Node::start_with(
        &dir.path().join("data"),
        &[
            "--set",
            &format!("chronik.remote.url={store}"),
            "--set",
            "chronik.remote.upload.interval.ms=200",
        ],
    );
    let connection = connect(&node).await;
    create_topic(&connection, "jobs", &[]).await;
    assert_eq!(produce(&connection, "jobs", jobs(10)).await, Some((0, 0)));
    assert_eq!(reset(&connection, 0).await, "NONE");
    let mut a = Member::join(&connection, &node.kafka, "a").await;
    assert_eq!(a.acquire(10).await, [(0, 9, 1)]);
    assert_eq!(
        a.acknowledge(&[
            (0, 0, ACCEPT),
            (1, 2, REJECT),
            (3, 3, ACCEPT),
            (5, 9, ACCEPT)
        ])
        .await,
        "NONE"
    );
    node.run("topic delete jobs --yes", "");
    node.kill();

    let node = start(&other);
    node.run(&format!("remote restore --from {store} jobs"), "");
    assert_eq!(
        listed(&node, " --failed"),
        ["1 failed rejected", "2 failed rejected"]
    );
    node.run("group retry queue", "");
    let mut a = Member::join(&connect(&node).await, &node.kafka, "b").await;
    assert_eq!(a.acquire(3).await, [(1, 2, 1), (4, 4, 1)]);
}
