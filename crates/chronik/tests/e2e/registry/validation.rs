//! A partition's leader checks the schema ids and payloads of produced records.

use std::time::Instant;

use bytes::Bytes;
use chronik_client::{Client, ProducerRecord};
use chronik_protocol::{BatchBuilder, Codec, RecordHeader};
use chronik_types::{ErrorCode, PartitionId, Timestamp, TransactionVersion};

use super::*;

pub(crate) const VALUES: (&str, &str) = ("confluent.value.schema.validation", "true");
const PAYLOADS: (&str, &str) = ("chronik.schema.payload.validation", "true");

/// The error code of a produced batch, and the index and message of each bad record.
pub(crate) type Outcome = (ErrorCode, Vec<(i32, String)>);
pub(crate) const ACCEPTED: Outcome = (ErrorCode::None, Vec::new());

pub(crate) fn framed(id: i64, payload: &[u8]) -> Option<Vec<u8>> {
    let id = i32::try_from(id).unwrap().to_be_bytes();
    Some([&[0][..], &id, payload].concat())
}

pub(crate) fn batch(codec: Codec, values: &[Option<Vec<u8>>]) -> Bytes {
    let mut builder = BatchBuilder::new(codec);
    for value in values {
        let key = Some(&b"plain"[..]);
        let value = value.as_deref();
        builder.push(wire::recent(), key, value, &[]).unwrap();
    }
    builder.build().unwrap()
}

pub(crate) async fn produce(connection: &Connection, topic: &str, batch: Bytes) -> Outcome {
    produce_to(connection, topic, 0, batch).await
}

pub(crate) async fn produce_to(
    connection: &Connection,
    topic: &str,
    partition: i32,
    batch: Bytes,
) -> Outcome {
    let request = wire::produce_request(topic, partition, batch);
    let response = connection.call(&request, 9).await.unwrap();
    let response = &response.responses[0].partition_responses[0];
    let errors = response.record_errors.iter().map(|error| {
        let message = error.batch_index_error_message.as_deref();
        (error.batch_index, message.unwrap().to_owned())
    });
    let code = ErrorCode::from_code(response.error_code).unwrap();
    (code, errors.collect())
}

#[track_caller]
pub(crate) fn assert_invalid((code, errors): &Outcome, expected: &[(i32, &str)]) {
    let is_same = |((index, text), (at, words)): (&(i32, String), &(i32, &str))| {
        index == at && text.contains(words)
    };
    assert!(
        *code == ErrorCode::InvalidRecord
            && errors.len() == expected.len()
            && errors.iter().zip(expected).all(is_same),
        "{code} {errors:?}"
    );
}

async fn start(dir: &tempfile::TempDir) -> (Node, Registry, Connection) {
    let few = ["--set", "transaction.state.log.num.partitions=1"];
    let node = Node::start_with(dir.path(), &[&FLAGS[..], &few].concat());
    let registry = Registry::of(&node);
    let connection = Connection::connect(&node.kafka).await;
    (node, registry, connection.unwrap())
}

#[tokio::test]
async fn each_invalid_record_is_reported_with_every_codec_and_an_id_is_looked_up_once() {
    let dir = data_dir();
    let (node, registry, connection) = start(&dir).await;
    wire::create_topic(&connection, "t", &[VALUES]).await;
    let early = produce(&connection, "t", batch(Codec::None, &[framed(1, b"")])).await;
    assert_invalid(&early, &[(0, "registry is not in use")]);

    let own = registry.id_of("t-value", "A");
    let other = registry.id_of("u", "B");
    let good = [
        framed(own, b"not decoded"),
        None,
        framed(own, &[7; 300_000]),
    ];
    for codec in Codec::ALL {
        assert_eq!(
            produce(&connection, "t", batch(codec, &good)).await,
            ACCEPTED
        );
    }
    assert_eq!(node.metric("chronik_schema_validation_lookups_total"), 2.0);
    let bad = [framed(other, b""), Some(b"{}".to_vec()), framed(99, b"")];
    for codec in Codec::ALL {
        let outcome = produce(&connection, "t", batch(codec, &[&good[..], &bad].concat())).await;
        let expected = [
            (3, "schema 2 is not registered under the subject 't-value'"),
            (4, "does not begin with a schema id"),
            (5, "schema 99"),
        ];
        assert_invalid(&outcome, &expected);
    }
    let stored = wire::read_batches(&connection, "t", 0).await;
    assert_eq!(stored.len(), Codec::ALL.len());
    let refusals = r#"chronik_schema_validation_refusals_total{reason="invalid"}"#;
    assert_eq!(node.metric(refusals), 6.0);

    // A rejection is not cached, so the same id is accepted once it is registered under the subject.
    assert_eq!(registry.id_of("t-value", "A"), own);
    assert_eq!(registry.call("DELETE /subjects/t-value").0, 200);
    assert_eq!(registry.id_of("t-value", "B"), other);
    let outcome = produce(&connection, "t", batch(Codec::None, &bad[..1])).await;
    assert_eq!(outcome, ACCEPTED);
}

#[tokio::test]
async fn a_cached_id_is_invalidated_when_its_schema_is_deleted_permanently() {
    let dir = data_dir();
    let (node, registry, connection) = start(&dir).await;
    let id = registry.id_of("t-value", "A");
    wire::create_topic(&connection, "t", &[VALUES]).await;
    let send = async || produce(&connection, "t", batch(Codec::None, &[framed(id, b"")])).await;
    assert_eq!(send().await, ACCEPTED);
    for query in ["", "?permanent=true"] {
        let line = format!("DELETE /subjects/t-value{query}");
        assert_eq!(registry.call(&line).0, 200);
    }
    let deadline = Instant::now() + wire::READ_MAX;
    while send().await == ACCEPTED {
        assert!(Instant::now() < deadline);
    }
    assert_invalid(&send().await, &[(0, "not registered")]);
    node.run(
        "config unset --topic t confluent.value.schema.validation",
        "",
    );
    assert_eq!(send().await, ACCEPTED);
}

#[tokio::test]
async fn keys_have_their_own_strategy_and_an_id_may_be_a_guid_in_a_header() {
    let dir = data_dir();
    let (_node, registry, connection) = start(&dir).await;
    let class = "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy";
    let configs = [
        ("confluent.key.schema.validation", "true"),
        ("confluent.key.subject.name.strategy", class),
    ];
    wire::create_topic(&connection, "t", &configs).await;
    let own = registry.id_of("t-A", "A");
    let other = registry.id_of("t-key", "B");
    let (_, version) = registry.call("GET /subjects/t-A/versions/1");
    let guid = version["guid"].as_str().unwrap().replace('-', "");
    let guid = u128::from_str_radix(&guid, 16).unwrap().to_be_bytes();
    let mut builder = BatchBuilder::new(Codec::Lz4);
    for (key, header) in [
        (framed(own, b""), None),
        (framed(other, b""), None),
        (Some(b"bare".to_vec()), Some([&[1][..], &guid].concat())),
        (framed(own, b""), Some(vec![9])),
    ] {
        let header = header.map(|value| RecordHeader {
            key: "__key_schema_id".into(),
            value: Some(value.into()),
        });
        let key = key.as_deref();
        let value = Some(&b"plain"[..]);
        builder
            .push(wire::recent(), key, value, header.as_slice())
            .unwrap();
    }
    let outcome = produce(&connection, "t", builder.build().unwrap()).await;
    assert_invalid(&outcome, &[(1, "subject 't-B'"), (3, "__key_schema_id")]);
}

#[tokio::test]
async fn payload_validation_decodes_each_record_in_all_three_formats() {
    let dir = data_dir();
    let (_node, registry, connection) = start(&dir).await;
    let long = [&[0xe0, 0xa7, 0x12][..], &[b'x'; 150_000]].concat();
    let protobuf = "syntax = \"proto3\"; message M { string s = 1; }";
    for (topic, schema, good, bad) in [
        ("AVRO", r#""string""#, &long[..], &b"\x04a"[..]),
        ("PROTOBUF", protobuf, b"\0\x0a\x01a", b"\0\x0a\x05a"),
        ("JSON", r#"{"type":"integer"}"#, b"1", b"true"),
    ] {
        wire::create_topic(&connection, topic, &[VALUES, PAYLOADS]).await;
        let line = format!("POST /subjects/{topic}-value/versions");
        let body = json!({"schemaType": topic, "schema": schema});
        let (_, body) = registry.try_call(&line, &body).unwrap();
        let id = body["id"].as_i64().unwrap();
        let values = [framed(id, good), None, framed(id, good), framed(id, bad)];
        for codec in [Codec::None, Codec::Zstd] {
            let outcome = produce(&connection, topic, batch(codec, &values[..3])).await;
            assert_eq!(outcome, ACCEPTED, "{topic}");
            let outcome = produce(&connection, topic, batch(codec, &values)).await;
            assert_invalid(&outcome, &[(3, "does not conform to schema")]);
        }
    }
}

#[tokio::test]
async fn a_batch_that_waits_for_a_lookup_is_not_overtaken() {
    let dir = data_dir();
    let (_node, registry, connection) = start(&dir).await;
    let id = registry.id_of("t-value", "A");
    wire::create_topic(&connection, "t", &[VALUES]).await;
    let [first, second] = [framed(id, b""), None].map(|value| batch(Codec::None, &[value]));
    let offsets = tokio::join!(
        wire::produce(&connection, "t", first),
        wire::produce(&connection, "t", second)
    );
    assert_eq!(offsets, (Some((0, 0)), Some((0, 1))));
}

#[tokio::test]
async fn a_transaction_with_a_bad_record_fails_and_the_next_one_commits() {
    let dir = data_dir();
    let (node, registry, connection) = start(&dir).await;
    let id = registry.id_of("t-value", "A");
    wire::create_topic(&connection, "t", &[VALUES]).await;
    let client = Client::connect(std::slice::from_ref(&node.kafka)).await;
    let client = client.unwrap();
    for protocol in [TransactionVersion::V1, TransactionVersion::V2] {
        let mut producer = crate::transactions::producer(&client, "app", protocol).await;
        for (used, is_valid) in [(id + 1, false), (id, true)] {
            let record = ProducerRecord {
                timestamp: Timestamp::from_millis(wire::recent()),
                key: None,
                value: framed(used, b"").map(Into::into),
                headers: Vec::new(),
            };
            let delivery = producer.send("t", PartitionId::new(0), record).await;
            let delivered = delivery.unwrap().await;
            assert_eq!(delivered.is_ok(), is_valid, "{delivered:?}");
            if is_valid {
                producer.commit().await.unwrap()
            } else {
                producer.abort().await.unwrap()
            }
        }
    }
}

#[test]
fn validation_cannot_be_turned_on_without_the_registry() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let on = "confluent.value.schema.validation=true";
    let reason = "--registry";
    assert_refused(&node, &format!("topic create t --config {on}"), reason);
    node.run(
        "topic create t --config confluent.value.schema.validation=false",
        "",
    );
    assert_refused(&node, &format!("config set --topic t {on}"), reason);
    assert!(!node.run("topic list", "").contains("_schemas"));
}

#[tokio::test]
async fn an_id_is_valid_only_in_the_schema_context_of_the_topic() {
    let dir = data_dir();
    let (node, registry, connection) = start(&dir).await;
    assert_eq!(registry.id_of("t-value", "A"), 1);
    assert_eq!(registry.id_of(":.eu:other", "A"), 1);
    assert_eq!(registry.id_of(":.eu:t-value", "B"), 2);
    wire::create_topic(&connection, "t", &[VALUES]).await;
    let both = batch(Codec::None, &[framed(1, b""), framed(2, b"")]);
    let outcome = produce(&connection, "t", both.clone()).await;
    assert_invalid(&outcome, &[(1, "subject 't-value'")]);
    node.run(
        "config set --topic t confluent.schema.validation.context.name=.eu",
        "",
    );
    let outcome = produce(&connection, "t", both).await;
    assert_invalid(&outcome, &[(0, "subject ':.eu:t-value'")]);
}

fn register_json(registry: &Registry, subject: &str, schema: &Value) -> (u16, Value) {
    let body = json!({"schemaType": "JSON", "schema": schema.to_string()});
    registry
        .try_call(&format!("POST /subjects/{subject}/versions"), &body)
        .unwrap()
}

#[tokio::test]
async fn payload_validation_with_an_unsupported_schema_is_refused_whichever_is_set_up_first() {
    let dir = data_dir();
    let (node, registry, connection) = start(&dir).await;
    let repeats = json!({"pattern": r"(a)\1"});
    wire::create_topic(&connection, "first", &[VALUES, PAYLOADS]).await;
    let (status, refusal) = register_json(&registry, "first-value", &repeats);
    assert!(
        status == 422 && refusal.to_string().contains("backreference"),
        "{refusal}"
    );
    for subject in ["first-key", "second-value"] {
        assert_eq!(register_json(&registry, subject, &repeats).0, 200);
    }
    let ids = format!("--config {}=true", VALUES.0);
    let payloads = format!("--config {}=true", PAYLOADS.0);
    assert_refused(
        &node,
        &format!("topic create second {ids} {payloads}"),
        "backreference",
    );
    node.run(&format!("topic create second {ids}"), "");
    assert_refused(
        &node,
        &format!("topic alter second {payloads}"),
        "'second-value'",
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expensive_validation_on_some_topics_does_not_delay_another_topic() {
    let dir = data_dir();
    let (node, registry, connection) = start(&dir).await;
    let branches: Value = (0..2000)
        .map(|n| json!({"minimum": n, "maximum": n}))
        .collect();
    let mut busy = Vec::new();
    for topic in ["costly-1", "costly-2"] {
        wire::create_topic(&connection, topic, &[VALUES, PAYLOADS]).await;
        let (_, registered) = register_json(
            &registry,
            &format!("{topic}-value"),
            &json!({"oneOf": branches}),
        );
        let record = framed(registered["id"].as_i64().unwrap(), b"1999");
        let one = batch(Codec::None, std::slice::from_ref(&record));
        assert_eq!(produce(&connection, topic, one).await, ACCEPTED);
        for _ in 0..2 {
            let own = Connection::connect(&node.kafka).await.unwrap();
            let request =
                wire::produce_request(topic, 0, batch(Codec::None, &vec![record.clone(); 20_000]));
            busy.push(tokio::spawn(
                async move { own.call(&request, 9).await.is_ok() },
            ));
        }
    }
    wire::create_topic(&connection, "cheap", &[VALUES, PAYLOADS]).await;
    let (_, registered) = register_json(&registry, "cheap-value", &json!({"type": "integer"}));
    for _ in 0..10 {
        let one = batch(
            Codec::None,
            &[framed(registered["id"].as_i64().unwrap(), b"1")],
        );
        assert_eq!(produce(&connection, "cheap", one).await, ACCEPTED);
    }
    assert!(busy.iter().all(|request| !request.is_finished()));
}
