//! `chronik.share.order=key` on a real node, from a job to its dead letter and back.

use serde_json::{Value, json};

use super::*;

/// Starts a node whose topic `jobs` has one batch with these keys. Each value is 100 bytes.
async fn with_keys(
    dir: &tempfile::TempDir,
    codec: Codec,
    keys: &[u16],
    settings: &str,
) -> (Node, Connection) {
    let flags = "--set chronik.findings.interval.ms=200";
    let node = Node::start_with(
        &dir.path().join("data"),
        &flags.split(' ').collect::<Vec<_>>(),
    );
    let connection = connect(&node).await;
    create_topic(&connection, "jobs", &[]).await;
    let mut batch = BatchBuilder::new(codec);
    for (offset, key) in (0..).zip(keys) {
        let value = chronik_verify::content::content(0, offset, 100);
        batch
            .push(
                recent(),
                Some(key.to_string().as_bytes()),
                Some(&value),
                &[],
            )
            .unwrap();
    }
    assert_eq!(
        produce(&connection, "jobs", batch.build().unwrap()).await,
        Some((0, 0))
    );
    let settings = format!("share.auto.offset.reset=earliest chronik.share.order=key{settings}");
    node.run(&format!("config set --group {GROUP} {settings}"), "");
    (node, connection)
}

#[tokio::test]
async fn a_key_waits_through_a_release_and_a_kill_and_an_acceptance_wakes_a_fetch() {
    let dir = data_dir();
    let (node, connection) = with_keys(&dir, Codec::Zstd, &[1, 2, 1, 2, 1], "").await;
    let mut a = Member::join(&connection, &node.kafka, "a").await;
    assert_eq!(a.acquire(9).await, [(0, 1, 1)]);
    assert_eq!(
        a.acknowledge(&[(0, 0, RELEASE), (1, 1, ACCEPT)]).await,
        "NONE"
    );
    assert_eq!(a.acquire(9).await, [(0, 0, 2), (3, 3, 1)]);
    node.kill();

    let node = start(&dir);
    let connection = connect(&node).await;
    let mut a = Member::join(&connection, &node.kafka, "c").await;
    let mut b = Member::join(&connection, &node.kafka, "d").await;
    assert_eq!(a.acquire(9).await, [(0, 0, 2), (3, 3, 1)]);
    assert_eq!(b.send(b.request(&[], 9)).await.1, []);
    let accept = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        a.acknowledge(&[(0, 0, ACCEPT)]).await
    };
    assert_eq!(
        tokio::join!(b.acquire(9), accept),
        (vec![(2, 2, 1)], "NONE")
    );

    node.run(
        &format!("config unset --group {GROUP} chronik.share.order"),
        "",
    );
    assert_eq!(a.acquire(9).await, [(4, 4, 1)]);
}

#[tokio::test]
async fn a_member_receives_only_its_records_of_a_large_batch() {
    for codec in [Codec::None, Codec::Gzip] {
        let dir = data_dir();
        let (node, connection) = with_keys(&dir, codec, &Vec::from_iter(0..500), "").await;
        let mut a = Member::join(&connection, &node.kafka, "a").await;
        assert_eq!(a.acquire(7).await, [(0, 6, 1)]);
        let response = a.connection.call(&a.request(&[], 5), 2).await.unwrap();
        let batch = &response.responses[0].partitions[0].records;
        assert!(
            chronik_protocol::BatchHeader::parse(batch)
                .unwrap()
                .checksum_matches(batch)
        );
        let records = RecordIter::new(batch, usize::MAX)
            .unwrap()
            .map(Result::unwrap);
        let numbers = records.map(|record| {
            (
                record.offset,
                chronik_verify::content::identify(&record.value.unwrap()),
            )
        });
        assert!(numbers.eq((7..12).map(|offset: i64| (offset, Some((0, offset.unsigned_abs()))))));
        assert!(batch.len() < 5 * 150, "{}", batch.len());
    }
}

#[tokio::test]
async fn no_offset_that_compaction_has_emptied_is_acquired() {
    for order in ["key", "off"] {
        let dir = data_dir();
        let node = Node::start_with(
            &dir.path().join("data"),
            &["--set", "log.cleaner.backoff.ms=50"],
        );
        let connection = connect(&node).await;
        let configs = [
            ("cleanup.policy", "compact"),
            ("segment.ms", "50"),
            ("min.cleanable.dirty.ratio", "0"),
        ];
        create_topic(&connection, "jobs", &configs).await;
        node.run(
            "produce jobs --key-separator :",
            "a:0\nb:1\na:2\nb:3\nc:4\nb:5\n",
        );
        let deadline = std::time::Instant::now() + READ_MAX;
        while records_of(&connection, "jobs").await[0].offset == 0 {
            assert!(std::time::Instant::now() < deadline);
            node.run("produce jobs --key-separator :", "z:6\n");
        }
        let settings = format!("share.auto.offset.reset=earliest chronik.share.order={order}");
        node.run(&format!("config set --group {GROUP} {settings}"), "");
        let mut a = Member::join(&connection, &node.kafka, "a").await;
        assert_eq!(a.acquire(3).await, [(2, 2, 1), (4, 5, 1)], "{order}");
    }
}

#[tokio::test]
async fn a_compressed_key_of_200_mib_is_delivered_in_its_order() {
    let dir = data_dir();
    let (node, connection) = with_keys(&dir, Codec::None, &[1], "").await;
    let mut a = Member::join(&connection, &node.kafka, "a").await;
    assert_eq!(a.acquire(9).await, [(0, 0, 1)]);
    let mut batch = BatchBuilder::new(Codec::Zstd);
    for key in [&vec![0; 200 << 20][..], b"2"] {
        batch.push(recent(), Some(key), None, &[]).unwrap();
    }
    assert_eq!(
        produce(&connection, "jobs", batch.build().unwrap()).await,
        Some((0, 1))
    );
    assert_eq!(a.acquire(9).await, [(1, 2, 1)]);
}

#[tokio::test]
async fn a_finding_names_the_record_of_a_key_that_fills_the_window() {
    let dir = data_dir();
    let keys = [&[1][..], &[2; 100], &[3]].concat();
    let (node, connection) = with_keys(
        &dir,
        Codec::None,
        &keys,
        " share.partition.max.record.locks=100",
    )
    .await;
    let mut a = Member::join(&connection, &node.kafka, "a").await;
    assert_eq!(a.acquire(9).await, [(0, 1, 1)]);
    assert_eq!(
        a.send(a.request(&[(0, 0, ACCEPT)], 9)).await,
        ("NONE", vec![])
    );
    let deadline = std::time::Instant::now() + READ_MAX;
    let status = loop {
        let (_, status) = node.command(&["cluster", "status"]);
        if status.contains("cannot deliver other keys of jobs-0") {
            break status;
        }
        assert!(std::time::Instant::now() < deadline, "{status}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    assert!(
        status.contains("the record at offset 1 is slow or fails"),
        "{status}"
    );
    let advice = status
        .split("`chronik ")
        .find(|rest| rest.starts_with("consume"))
        .unwrap();
    let advice = advice.split('`').next().unwrap();
    assert!(
        node.run(&format!("{advice} --value-format hex"), "")
            .starts_with("2\t")
    );
    assert_eq!(a.send(a.request(&[(1, 1, REJECT)], 9)).await.1, [(2, 2, 1)]);
    assert_eq!(a.acquire(9).await, [(101, 101, 1)]);
}

#[tokio::test]
async fn a_rejected_job_frees_its_key_and_is_redriven_as_often_as_allowed() {
    let dir = data_dir();
    let letters = " errors.deadletterqueue.topic.name=dlq.jobs errors.deadletterqueue.copy.record.enable=true";
    let (node, connection) = with_keys(&dir, Codec::None, &[1, 1], letters).await;
    node.run(
        "topic create dlq.jobs --config errors.deadletterqueue.group.enable=true",
        "",
    );
    node.run(
        "consume jobs --group audit --commit --from-beginning -e --json",
        "",
    );
    let redrive = || -> Value {
        serde_json::from_str(&node.run(
            "topic copy dlq.jobs --redrive --max-redrives 1 --group redrive --json",
            "",
        ))
        .unwrap()
    };
    let mut a = Member::join(&connection, &node.kafka, "a").await;
    assert_eq!(a.acquire(9).await, [(0, 0, 1)]);
    assert_eq!(a.acknowledge(&[(0, 0, REJECT)]).await, "NONE");
    assert_eq!(a.acquire(9).await, [(1, 1, 1)]);
    node.run("consume dlq.jobs -o 0 -n 1 --timeout 60s --json", "");
    let expected = json!([{ "topic": "jobs", "records": 1, "partitioner": "keep", "other_groups": ["audit"] }]);
    assert_eq!(redrive()["targets"], expected);
    assert_eq!(redrive()["copied"], 0);
    let job = |offset| -> Value {
        serde_json::from_str(&node.run(&format!("consume jobs -o {offset} -n 1 --json"), ""))
            .unwrap()
    };
    assert_eq!(job(2)["value_base64"], job(0)["value_base64"]);
    assert_eq!(
        node.run("consume jobs -o 2 -n 1 --format %k:%h", ""),
        "1:chronik.redrive.count=1"
    );

    assert_eq!(a.send(a.request(&[(1, 1, ACCEPT)], 9)).await.1, [(2, 2, 1)]);
    assert_eq!(a.acknowledge(&[(2, 2, REJECT)]).await, "NONE");
    node.run("consume dlq.jobs -o 1 -n 1 --timeout 60s --json", "");
    let last = redrive();
    assert_eq!(
        (&last["copied"], &last["skipped"]["redrive_limit"]),
        (&json!(0), &json!(1))
    );
}
