//! A restore is a state that could have existed, and stays one for its clients (I18).

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::Stdio;

use super::*;
use crate::kcat;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_restore_under_load_shows_each_transaction_whole_or_not_at_all() {
    const PARTITIONS: usize = 8;
    let site = Site::new();
    let client = connect(&site.source).await;
    let topic = std::sync::Arc::new(Topic::create(&client, "ledger", 8).await);
    let writers = ["a", "b", "c", "d"].map(|name| {
        let client = client.clone();
        let topic = std::sync::Arc::clone(&topic);
        tokio::spawn(async move {
            let mut producer = producer(&client, name, TransactionVersion::V2).await;
            loop {
                topic.write(&mut producer, name).await;
                producer.commit().await.unwrap();
            }
        })
    });
    for round in 0..4 {
        site.backed_up();
        let name = format!("ledger-{round}");
        site.restore(&format!("ledger --as {name}"));
        let mut counts = BTreeMap::<_, BTreeMap<_, usize>>::new();
        let lines = site.target.run(
            &format!("consume {name} --from-beginning --format %v,%p\\n"),
            "",
        );
        for (writer, partition) in lines.lines().map(|line| line.split_once(',').unwrap()) {
            *counts
                .entry(writer)
                .or_default()
                .entry(partition)
                .or_default() += 1;
        }
        assert!(round == 0 || !counts.is_empty());
        for of_writer in counts.values() {
            let is_whole = of_writer.len() == PARTITIONS
                && of_writer.values().min() == of_writer.values().max();
            assert!(is_whole, "{counts:?}");
        }
    }
    for writer in writers {
        assert!(!writer.is_finished());
        writer.abort();
    }
}

#[tokio::test]
async fn a_running_consumer_waits_for_its_offset_and_one_with_its_own_offset_skips_nothing() {
    if !kcat::is_installed("consumers beside a restore") {
        return;
    }
    let site = Site::new();
    site.fill("orders", "a\nb\n");
    commit(&connect(&site.source).await, "billing", 1).await;
    site.backed_up();
    site.source.run("produce orders", "c\n");
    site.backed_up();
    // The restore stops after the first chunk, and leaves the topic unfinished.
    let chunk = files(&site.store, "/chunks/").pop().unwrap();
    let aside = site.dir.path().join("aside");
    assert_eq!(site.source.terminate(), Some(0));
    let Site {
        target, store, dir, ..
    } = site;
    let restore = || {
        let options = ["--from", store.to_str().unwrap(), "-b", &target.kafka];
        Running::start(dir.path(), "remote restore orders", &options)
            .wait()
            .code
    };
    std::fs::rename(&chunk, &aside).unwrap();
    assert_eq!(restore(), Some(1));
    let consume = |options: &str| {
        let mut command = Command::new("timeout");
        command
            .args(["50", "kcat", "-q", "-u", "-b", &target.kafka])
            .args(options.split(' '));
        command.stdout(Stdio::piped()).spawn().unwrap()
    };
    let member = consume("-Xauto.offset.reset=earliest -c 4 -G billing orders");
    let own = consume("-C -t orders -p 0 -o 1 -c 2");
    until("the consumer joins", || {
        target.run("group list", "").contains("Stable")
    });
    std::fs::rename(&aside, &chunk).unwrap();
    assert_eq!(restore(), Some(0));
    let values = |mut child: std::process::Child| {
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let values: Vec<_> = lines.map(Result::unwrap).collect();
        child.wait().unwrap();
        values
    };
    assert_eq!(values(own), ["b", "c"]);
    target.run("produce orders", "d\ne\n");
    assert_eq!(values(member), ["b", "c", "d", "e"]);
    // This consumer had read up to offset 4 before the loss.
    assert_eq!(values(consume("-C -t orders -p 0 -o 4 -e")), ["d", "e"]);
}

#[test]
fn restored_records_outlast_their_retention_until_it_is_lowered() {
    let site = Site::new();
    site.fill("orders", "a\n");
    site.backed_up();
    let options = ["--set", "log.retention.check.interval.ms=50"];
    let target = Node::start_with(&site.dir.path().join("eager"), &options);
    site.restore_into(&target, "orders --config retention.ms=2")
        .json(0);
    for topic in ["first", "second"] {
        target.run(&format!("topic create {topic} -c retention.ms=1"), "");
        target.run(&format!("produce {topic}"), "x\n");
        target.find_line(&format!("event=\"retention\" topic={topic}"));
    }
    assert_eq!(read(&target, "orders"), "0=a");
    target.run("topic alter orders -c retention.ms=1 --yes", "");
    target.find_line("event=\"retention\" topic=orders");
}

#[test]
fn a_clone_writes_nothing_into_the_backup_and_a_moved_node_takes_it_over() {
    let site = Site::new();
    site.fill("orders", "a\n");
    site.backed_up();
    let Site {
        source,
        target,
        store,
        dir,
    } = site;
    assert_eq!(source.terminate(), Some(0));
    let [original, clone, moved] = ["source", "clone", "moved"].map(|name| dir.path().join(name));
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([&original, &clone])
            .status()
            .unwrap()
            .success()
    );
    let start = |data: &Path| start_with_interval(data, &store, 86_400_000, 1_000);
    let source = start(&original);
    source.run("remote status --wait 30s", "");
    let clone = start(&clone);
    clone.run("produce orders", "of the clone\n");
    until("the clone reports the original", || {
        let (code, text) = clone.command(&["cluster", "status"]);
        code == Some(1) && text.contains("another copy of this node's data directory")
    });
    assert_eq!(source.terminate(), Some(0));
    std::fs::rename(&original, &moved).unwrap();
    let site = Site {
        source: start(&moved),
        target,
        store: store.clone(),
        dir,
    };
    site.source.run("produce orders", "b\n");
    site.backed_up();
    site.restore("orders");
    assert_eq!(read(&site.target, "orders"), "0=a 1=b");
}

#[test]
fn an_older_clone_with_the_originals_location_writes_nothing_into_the_backup() {
    let Site {
        source, store, dir, ..
    } = Site::new();
    assert_eq!(source.terminate(), Some(0));
    let [path, clone, aside] = ["source", "clone", "aside"].map(|name| dir.path().join(name));
    let start = |interval_ms| start_with_interval(&path, &store, 86_400_000, interval_ms);
    let write_index = || {
        let original = start(1_000);
        original.run("remote status --wait 30s", "");
        assert_eq!(original.terminate(), Some(0));
    };
    write_index();
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([&path, &clone])
            .status()
            .unwrap()
            .success()
    );
    write_index();
    let stored = files(&store, "");
    std::fs::rename(&path, &aside).unwrap();
    std::fs::rename(&clone, &path).unwrap();
    let clone = start(60_000);
    clone.run("produce orders", "of the clone\n");
    until("the clone waits", || {
        clone
            .command(&["cluster", "status"])
            .1
            .contains("or is an older copy")
    });
    assert_eq!(clone.terminate(), Some(0));
    assert_eq!(files(&store, ""), stored);
}

#[tokio::test]
async fn compaction_keeps_the_values_that_a_restore_may_need_again() {
    let dir = data_dir();
    let node = start_with_interval(
        &dir.path().join("data"),
        &dir.path().join("store"),
        86_400_000,
        60_000,
    );
    let client = connect(&node).await;
    let settings =
        "-c cleanup.policy=compact -c min.cleanable.dirty.ratio=0 -c internal.segment.bytes=100";
    let topic = Topic::create(&client, "ledger", 1).await;
    let mut writer = producer(&client, "app", TransactionVersion::V2).await;
    topic.write(&mut writer, "in a transaction").await;
    writer.commit().await.unwrap();
    node.run(&format!("topic alter ledger {settings} --yes"), "");
    node.run(&format!("topic create plain {settings}"), "");
    for name in ["ledger", "plain"] {
        for line in ["k:old\n", "k:new\n", "other:1\n", "other:2\n"] {
            node.run(&format!("produce {name} -K :"), line);
        }
    }
    until("the compaction of the topic without transactions", || {
        !read(&node, "plain").contains("old")
    });
    assert!(read(&node, "ledger").contains("old"));
}
