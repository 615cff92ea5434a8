//! `chronik topic copy`, within a cluster and to another one with its own registry.

use std::collections::BTreeMap;

use super::*;

impl RegistryNode {
    /// The values of each key in order, and the partitions that the key is in.
    fn keys(&self, topic: &str) -> BTreeMap<String, (Vec<String>, Vec<String>)> {
        let mut keys = BTreeMap::<_, (Vec<_>, Vec<_>)>::new();
        for line in self
            .ok(&format!(
                "consume {topic} --from-beginning --format %k,%v,%p\\n"
            ))
            .lines()
        {
            let [key, value, partition] = line
                .split(',')
                .map(str::to_owned)
                .collect::<Vec<_>>()
                .try_into()
                .unwrap();
            let (values, partitions) = keys.entry(key).or_default();
            values.push(value);
            partitions.push(partition);
            partitions.dedup();
        }
        keys
    }

    fn count(&self, topic: &str) -> usize {
        self.ok(&format!("consume {topic} --from-beginning --json"))
            .lines()
            .count()
    }
}

/// Three records for each of 60 keys.
fn orders() -> String {
    (0..180)
        .map(|number| format!("key-{}:{number}\n", number % 60))
        .collect()
}

#[test]
fn keys_go_where_a_producer_sends_them_and_keep_their_order() {
    let site = RegistryNode::start();
    site.ok("topic create three custom --partitions 3");
    site.ok("topic create six expected piped --partitions 6");
    site.feed("produce three -K :", &orders());
    site.feed("produce expected -K :", &orders());
    assert!(
        site.ok("topic copy three six --dry-run")
            .starts_with("would copy 180 records")
    );
    assert_eq!(site.count("six"), 0);
    assert!(
        site.ok("topic copy three six")
            .contains("six: keys are placed by the java partitioner")
    );
    assert_eq!(site.keys("six"), site.keys("expected"));

    let expected = site.keys("expected");
    let exported = site.ok("consume three --from-beginning --json");
    site.fails(
        "produce piped --json",
        &exported,
        1,
        "send its key to another partition of piped",
    );
    let misplaced = site
        .keys("piped")
        .into_iter()
        .filter(|(key, (_, at))| *at != expected[key].1);
    assert_eq!(misplaced.count(), 0);
    site.ok("topic create foreign --partitions 3");
    site.feed("produce foreign -K : --partitioner librdkafka", &orders());
    site.fails(
        "produce foreign --json",
        &exported,
        1,
        "send its key to another partition of foreign",
    );
    assert!(
        site.keys("foreign")
            .values()
            .all(|(_, partitions)| partitions.len() == 1)
    );
    let before = site.count("piped");
    site.feed("produce piped --json --force", &exported);
    assert_eq!(site.count("piped"), before + 180);

    site.feed("produce custom -K : --partition 2", &orders());
    site.ok("topic create empty --partitions 6");
    site.fails("topic copy custom empty", "", 1, "--partitioner");
    site.ok("topic copy custom empty --partitioner java");
    assert_eq!(site.keys("empty"), site.keys("expected"));
    site.fails("topic copy three three", "", 2, "a second time");
    site.fails(
        "topic copy three --redrive",
        "",
        1,
        "the records of three lack the headers of a dead letter",
    );
    let selected = site.json("topic copy three three --force --key key-7 --last 2");
    assert_eq!(selected["copied"], 2);
    assert_eq!(
        site.keys("three")["key-7"].0,
        ["7", "67", "127", "67", "127"]
    );
}

#[test]
fn the_keys_of_a_source_that_has_grown_come_together_in_order() {
    let site = RegistryNode::start();
    site.ok("topic create grown --partitions 2");
    site.ok("topic create target expected --partitions 5");
    for round in 0..3 {
        let orders = orders().replace(':', &format!(":{round}-"));
        site.feed("produce grown -K :", &orders);
        site.feed("produce expected -K :", &orders);
        site.ok(&format!(
            "topic alter grown --partitions {}",
            [3, 4, 6][round]
        ));
    }
    assert_eq!(
        site.ok("consume grown --from-beginning --key key-7")
            .lines()
            .count(),
        9
    );
    site.ok("topic copy grown target");
    assert_eq!(site.keys("target"), site.keys("expected"));
}

#[test]
fn records_that_are_older_than_the_targets_retention_are_copied_with_their_timestamps() {
    let site = RegistryNode::start();
    site.ok("topic create old --config retention.ms=-1");
    site.ok("topic create recent");
    site.feed("produce old --json", r#"{"value":"old","timestamp":1000}"#);
    assert_eq!(site.json("topic copy old recent")["copied"], 1);
    assert!(
        site.ok("consume recent --from-beginning --json")
            .contains(r#""timestamp":1000,"#)
    );
}

#[test]
fn produce_places_keys_as_the_topics_application_does() {
    if !crate::kcat::is_installed("the keys of librdkafka") {
        return;
    }
    let site = RegistryNode::start();
    site.ok("topic create users pinned --partitions 4");
    crate::kcat::produce(&site.node.kafka, "users", 0..60, 10);
    let tombstones: String = (0..60).map(|key| format!("{key}:-\n")).collect();
    site.feed("produce users -K : --null-value -", &tombstones);
    assert!(
        site.keys("users")
            .values()
            .all(|(values, partitions)| (values.len(), partitions.len()) == (2, 1))
    );

    site.feed("produce pinned -K : --partition 0", &orders());
    site.fails(
        "produce pinned -k key-1",
        "x\n",
        1,
        "Pass --partition, or --partitioner",
    );
    site.ok("topic create alike --partitions 4");
    site.ok("topic copy pinned alike");
    assert_eq!(site.keys("alike"), site.keys("pinned"));
    site.feed("produce pinned -k key-1 --partitioner sarama", "x\n");
}

#[test]
fn a_refused_record_is_named_and_costs_no_other() {
    let site = RegistryNode::start();
    site.ok("topic create source");
    site.ok("topic create compacted piped -c cleanup.policy=compact");
    let line = |number| match number {
        1_700 => "{\"value\":1}\n".to_owned(),
        _ => format!("{{\"key\":\"{number}\",\"value\":1}}\n"),
    };
    let lines: String = (0..3_000).map(line).collect();
    site.feed("produce source --json", &lines);
    site.fails(
        "topic copy source compacted --force",
        "",
        1,
        "stopped at the record at offset 1700 of source-0",
    );
    assert_eq!(site.count("compacted"), 1_700);
    let refused = site.fails("produce piped --json", &lines, 1, "line 1701: ");
    assert!(refused.error.contains(" 1 failed)"), "{}", refused.error);
}

#[test]
fn two_copies_cannot_share_a_group() {
    let site = RegistryNode::start();
    site.ok("topic create jobs target");
    site.feed("produce jobs", &"job\n".repeat(20_000));
    let copies = [(); 2].map(|()| {
        site.command("topic copy jobs target -g copier")
            .spawn()
            .unwrap()
    });
    for ended in copies.map(|copy| copy.wait_with_output().unwrap()) {
        let error = String::from_utf8_lossy(&ended.stderr);
        assert!(
            ended.status.success() || error.contains("give each copy a group of its own"),
            "{error}"
        );
    }
    assert_eq!(site.count("target"), 20_000);
}

#[test]
fn a_command_that_follows_a_topic_fails_when_the_topic_is_created_again() {
    let site = RegistryNode::start();
    site.feed("produce orders", "old\n");
    let mut consumer = site
        .command("consume orders --from-beginning --follow")
        .spawn()
        .unwrap();
    let mut first = [0; 4];
    std::io::Read::read_exact(consumer.stdout.as_mut().unwrap(), &mut first).unwrap();
    let pid = rustix::process::Pid::from_child(&consumer);
    rustix::process::kill_process(pid, rustix::process::Signal::STOP).unwrap();
    site.ok("topic delete orders --yes");
    site.feed("produce orders", "a\nb\nc\n");
    rustix::process::kill_process(pid, rustix::process::Signal::CONT).unwrap();
    let ended = consumer.wait_with_output().unwrap();
    let error = String::from_utf8_lossy(&ended.stderr);
    assert!(
        ended.stdout.is_empty() && error.contains("was deleted and created again"),
        "{ended:?}"
    );
}

#[test]
fn numbers_that_resemble_schema_ids_are_neither_decoded_nor_changed() {
    let [source, target] = [(); 2].map(|()| RegistryNode::start());
    target.write("other.avsc", &order(&[ID, NOTE]));
    target.ok("schema register other-value other.avsc");
    target.ok("topic create numbers");
    source.write("order.avsc", &order(&[ID]));
    source.ok("schema register orders-value order.avsc");
    // The key is the long 26708596. Both parts begin like the id 1, and decode as an order.
    source.feed(
        "produce numbers --json",
        r#"{"key_base64":"AAAAAAGXinQ=","value_base64":"AAAAAAGBgYGBgYEB"}"#,
    );
    source.ok(&format!(
        "topic copy numbers numbers --target-bootstrap {}",
        target.node.kafka
    ));
    let read = |site: &RegistryNode| site.ok("consume numbers --from-beginning --decode --json");
    assert_eq!(read(&target), read(&source));
    assert!(!read(&source).contains("_decoded"), "{}", read(&source));

    // The same key in a dead letter of `orders` is a record with that schema.
    source.ok("schema register orders-key order.avsc");
    source.feed(
        "produce letters --json",
        r#"{"key_base64":"AAAAAAGXinQ=","headers":{"__dlq.errors.topic":"orders"}}"#,
    );
    target.ok("topic create letters");
    source.ok(&format!(
        "topic copy letters letters --target-bootstrap {}",
        target.node.kafka
    ));
    let letter = target.ok("consume letters --from-beginning --json");
    assert!(letter.contains("AAAAAAKXinQ="), "{letter}");

    source.feed("produce orders --encode", r#"{"id":8}"#);
    source.ok("topic create archive");
    source.ok("topic copy orders archive");
    assert!(source.ok("schema get archive-value").contains("Order"));
}

#[test]
fn a_group_resumes_at_the_first_record_that_the_target_has_not_acknowledged() {
    let site = RegistryNode::start();
    site.ok("topic create source");
    site.ok("topic create target --config max.message.bytes=1000");
    // The record is below the limit, but its batch is not. Only the broker finds that out.
    site.feed(
        "produce source -k key",
        &format!("a\nb\n{}\nc\nd\n", "x".repeat(990)),
    );
    let stopped = site.fails(
        "topic copy source target -g copier",
        "",
        1,
        "stopped at the record at offset 2 of source-0",
    );
    assert!(
        stopped.out.starts_with("copied 2 records"),
        "{}",
        stopped.out
    );
    assert_eq!(site.count("target"), 2);
    site.ok("topic alter target --config max.message.bytes=9000");
    assert_eq!(site.json("topic copy source target -g copier")["copied"], 3);
    assert_eq!(site.keys("target"), site.keys("source"));

    site.feed("produce source -k key", "e\nf\n");
    site.ok("topic trim source --offset 6 --partition 0 --yes");
    site.fails(
        "topic copy source target -g copier",
        "",
        1,
        "the records before offset 6 are deleted",
    );
    assert_eq!(
        site.json("topic copy source target -g copier --force")["copied"],
        1
    );
}

#[test]
fn schema_ids_are_translated_for_another_cluster() {
    let [source, target] = [(); 2].map(|()| RegistryNode::start());
    target.write(
        "refund.avsc",
        r#"{"type":"record","name":"Refund","fields":[{"name":"refund","type":"long"}]}"#,
    );
    target.ok("schema register refunds-value refund.avsc");
    target.ok("topic create sales");
    source.write("v1.avsc", &order(&[ID]));
    source.write("v2.avsc", &order(&[ID, NOTE]));
    source.ok("schema register orders-value v1.avsc");
    source.feed(
        "produce early --encode --value-subject orders-value",
        r#"{"id":7}"#,
    );
    source.ok("schema register orders-value v2.avsc");
    source.feed("produce orders --encode", r#"{"id":8,"note":"new"}"#);
    source.ok("topic copy early orders");
    // This integer begins like the id 1.
    source.feed(
        "produce orders --json",
        r#"{"value_base64":"AAAAAAH///8="}"#,
    );

    let copy = format!(
        "topic copy orders sales --target-bootstrap {}",
        target.node.kafka
    );
    assert_eq!(
        source.json(&format!("{copy} --dry-run"))["schemas_registered"],
        2
    );
    assert_eq!(target.json("schema list").as_array().unwrap().len(), 1);
    assert_eq!(source.json(&copy)["copied"], 3);
    let decoded = target.ok("consume sales --from-beginning --decode -n 2");
    assert_eq!(
        decoded,
        source.ok("consume orders --from-beginning --decode -n 2")
    );
    assert!(
        target
            .ok("consume sales -o 2 --json")
            .contains("AAAAAAH///8=")
    );
    assert!(
        target.ok("schema get sales-value").contains("note"),
        "the old version is the latest"
    );

    target.ok("topic create newer");
    target.write("v2.avsc", &order(&[ID, NOTE]));
    target.ok("schema register newer-value v2.avsc");
    source.fails(
        &copy.replace("sales", "newer"),
        "",
        1,
        "its schema is older than the latest version",
    );
    let closed = Reserved::new().unwrap();
    let filtered = format!(
        "topic copy orders early -g copier --filter id=8 --registry-url http://{}",
        closed.address
    );
    source.fails(&filtered, "", 1, "the filter cannot read it");

    let exported = source.ok("consume early --from-beginning --json");
    target.fails(
        "produce sales --json",
        &exported,
        1,
        "which sales-value does not have",
    );
    let piped = source.run("produce orders --json", &exported);
    assert_eq!(
        piped.error.matches("keeps its schema id").count(),
        1,
        "{}",
        piped.error
    );
}
