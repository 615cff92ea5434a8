//! A `_schemas` topic with corrupt, unreadable or transactional records.

use chronik_client::{Client, ProducerRecord, TransactionalProducer};
use chronik_protocol::BatchIter;
use chronik_types::{PartitionId, Timestamp, TransactionVersion};

use super::*;
use crate::backup::until;
use crate::faulty_disk::{cut, log_command};
use crate::mistakes::spoil;
use crate::transactions::producer;

const OWN: &str = "config set --topic _schemas chronik.registry.owned=true";

#[track_caller]
fn assert_read_only(node: &Node, reason: &str) {
    let (status, body) = Registry::of(node).register("new", "New").unwrap();
    assert_eq!((status, &body["error_code"]), (500, &json!(50001)));
    assert!(body.to_string().contains(reason), "{body}");
    assert_eq!(node.metric("chronik_registry_read_only"), 1.0);
}

#[test]
fn after_a_corrupt_batch_the_other_schemas_are_served_and_no_id_is_given_out() {
    let dir = data_dir();
    let node = Node::start_with(dir.path(), &FLAGS);
    for name in ["A", "B", "C"] {
        Registry::of(&node).id_of(name, name);
    }
    assert_eq!(node.terminate(), Some(0));
    let log = dir.path().join("_schemas-0/00000000000000000000.log");
    let mut bytes = std::fs::read(&log).unwrap();
    let (last, _) = BatchIter::new(&bytes).last().unwrap().unwrap();
    bytes[last - 10] ^= 1;
    std::fs::write(&log, bytes).unwrap();

    let node = Node::start_with(dir.path(), &FLAGS);
    let registry = Registry::of(&node);
    assert_eq!(registry.call("GET /subjects"), (200, json!(["A", "C"])));
    assert_read_only(&node, "corrupt");
    node.run(&OWN.replace("true", "false"), "");
    assert_refused(&node, OWN, "corrupt");
}

#[test]
fn after_a_salvage_no_schema_gets_the_id_or_version_of_a_lost_one() {
    for is_offline in [false, true] {
        let dir = data_dir();
        let node = Node::start_with(dir.path(), &FLAGS);
        let ids = ["Kept", "Lost"].map(|name| {
            let registry = Registry::of(&node);
            registry
                .try_call("PUT /config", &json!({"compatibility": "NONE"}))
                .unwrap();
            registry.id_of("s", name)
        });
        assert_eq!(node.terminate(), Some(0));
        let log = dir.path().join("_schemas-0/00000000000000000000.log");
        if is_offline {
            cut(&log, log.metadata().unwrap().len() - 10);
            assert_eq!(log_command("salvage", dir.path()).0, 0);
        } else {
            spoil(log.parent().unwrap(), "Lost");
        }
        let mut node = Node::start_with(dir.path(), &FLAGS);
        if !is_offline {
            node.find_line("segment_not_repaired");
            node.run("topic salvage _schemas --yes", "");
        }
        let mut new = Vec::new();
        for name in ["New", "Newer"] {
            let registry = Registry::of(&node);
            until("the registry takes changes", || {
                registry.register("s", name).unwrap().0 == 200
            });
            new.push(registry.id_of("s", name));
            assert_eq!(registry.id_of("s", "Kept"), ids[0]);
            assert_eq!(
                registry.call(&format!("GET /schemas/ids/{}", ids[1])).0,
                404
            );
            node.kill();
            node = Node::start_with(dir.path(), &FLAGS);
        }
        assert!(new[0] > ids[1] && new[1] == new[0] + 1, "{new:?}");
        let registry = Registry::of(&node);
        registry.id_of("other", "Other");
        let versions = ["s", "other"].map(|subject| {
            registry
                .call(&format!("GET /subjects/{subject}/versions"))
                .1
        });
        assert_eq!(versions, [json!([1, 1001, 1002]), json!([1])]);
    }
}

async fn write(producer: &mut TransactionalProducer, subject: &str, id: i32) {
    let key = json!({"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1});
    let value = json!({"subject": subject, "version": 1, "id": id, "schema": schema(subject)});
    let record = ProducerRecord {
        timestamp: Timestamp::from_millis(wire::recent()),
        key: Some(key.to_string().into()),
        value: Some(value.to_string().into()),
        headers: Vec::new(),
    };
    let delivery = producer.send("_schemas", PartitionId::new(0), record).await;
    delivery.unwrap().await.unwrap();
}

#[tokio::test]
async fn a_copied_topic_counts_only_committed_transactions_and_gets_its_highest_id_recorded() {
    let dir = data_dir();
    let few = ["--set", "transaction.state.log.num.partitions=1"];
    let node = Node::start_with(dir.path(), &[&FLAGS[..], &few].concat());
    let registry = Registry::of(&node);
    node.run("topic create _schemas --partitions 1", "");
    let client = Client::connect(std::slice::from_ref(&node.kafka)).await;
    let mut copier = producer(&client.unwrap(), "copier", TransactionVersion::V2).await;
    write(&mut copier, "Committed", 7).await;
    copier.commit().await.unwrap();
    write(&mut copier, "Aborted", 8).await;
    copier.abort().await.unwrap();
    write(&mut copier, "Open", 9).await;

    node.run(OWN, "");
    assert_eq!(registry.call("GET /subjects"), (200, json!(["Committed"])));
    assert_read_only(&node, "a transaction is still open");

    // Retry the registration, because the commit marker is written after the commit's response. Each attempted change
    // makes the registry load the topic again.
    copier.commit().await.unwrap();
    let deadline = std::time::Instant::now() + wire::READ_MAX;
    while registry.register("new", "New").unwrap().0 != 200 {
        assert!(std::time::Instant::now() < deadline);
    }
    assert_eq!(registry.id_of("new", "New"), 10);
    let subjects = json!(["Committed", "Open", "new"]);
    assert_eq!(registry.call("GET /subjects"), (200, subjects));
    let connection = Connection::connect(&node.kafka).await.unwrap();
    let batches = wire::read_batches(&connection, "_schemas", 0).await;
    let mut texts = batches
        .iter()
        .map(|(_, bytes)| String::from_utf8_lossy(bytes));
    assert!(texts.any(|text| text.contains(r#""keytype":"NOOP""#)));
}

#[test]
fn an_unreadable_record_of_another_registry_is_reported_before_the_handover() {
    let dir = data_dir();
    let node = Node::start_with(dir.path(), &FLAGS);
    node.run("topic create _schemas --partitions 1", "");
    let key = json!({"keytype": "SCHEMA", "subject": "s", "version": 1, "magic": 1});
    let record = json!({"key": key.to_string(), "value": "{"});
    node.run("produce _schemas --json", &record.to_string());
    assert_refused(
        &node,
        OWN,
        "the record at offset 0 of _schemas cannot be read",
    );
    let value = json!({"id": 7, "schema": schema("S")});
    let record = json!({"key": key.to_string(), "value": value.to_string()});
    node.run("produce _schemas --json", &record.to_string());
    node.run(OWN, "");
    assert_eq!(Registry::of(&node).id_of("new", "New"), 8);
}

#[tokio::test]
async fn a_topic_that_has_lost_its_first_records_is_not_handed_over() {
    let dir = data_dir();
    let node = Node::start_with(dir.path(), &FLAGS);
    node.run("topic create _schemas --partitions 1", "");
    let record = json!({"key": r#"{"keytype":"NOOP","magic":0}"#, "value": null});
    node.run("produce _schemas --json", &format!("{record}\n{record}"));
    let connection = Connection::connect(&node.kafka).await.unwrap();
    let trim = wire::delete_request(&[("_schemas", 0)], 30_000);
    let trimmed = connection.call(&trim, 2).await.unwrap();
    assert_eq!(wire::deleted(&trimmed), [(0, 1)]);
    assert_refused(&node, OWN, "removed the records before offset 1");
}
