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

    let piped = site.run(
        "produce piped --json",
        &site.ok("consume three --from-beginning --json"),
    );
    assert_eq!(
        piped
            .error
            .matches("send its key to another partition of piped")
            .count(),
        1,
        "{}",
        piped.error
    );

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
        "the first records of three lack the headers of a dead letter",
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
    for round in 0..2 {
        let orders = orders().replace(':', &format!(":{round}-"));
        site.feed("produce grown -K :", &orders);
        site.feed("produce expected -K :", &orders);
        if round == 0 {
            site.ok("topic alter grown --partitions 3");
        }
    }
    site.ok("topic copy grown target");
    assert_eq!(site.keys("target"), site.keys("expected"));
}

#[test]
fn nothing_is_copied_that_retention_would_delete() {
    let site = RegistryNode::start();
    site.ok("topic create old --partitions 2 --config retention.ms=-1");
    site.ok("topic create recent");
    let lines = r#"{"value":"new","partition":0} {"value":"old","partition":1,"timestamp":"-30d"}"#;
    site.feed("produce old --json", lines);
    site.fails(
        "topic copy old recent",
        "",
        1,
        "nothing was copied: the record at offset 0 of old-1: it is older than",
    );
    assert_eq!(site.count("recent"), 0);
    assert_eq!(
        site.json("topic copy old recent --timestamps now")["copied"],
        2
    );
    let piped = site.run(
        "produce recent --json",
        &site.ok("consume old --from-beginning --json"),
    );
    assert!(
        piped.error.contains("older than the retention of recent"),
        "{}",
        piped.error
    );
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

    let piped = target.run(
        "produce sales --json",
        &source.ok("consume orders --from-beginning --json"),
    );
    assert_eq!(
        piped.error.matches("keeps its schema id").count(),
        1,
        "{}",
        piped.error
    );
}
