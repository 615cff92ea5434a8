//! Tests that in format 2 a row preserves the meaning of its record: the record's type, its renamed fields, and any
//! data that has no column.

use chronik_iceberg::{Change, Commit, Current};

use super::*;

fn topic(format: Format, texts: &[&str]) -> Topic {
    let mut topic = Topic::new(&texts.iter().map(|text| (format, *text)).collect::<Vec<_>>());
    topic.metadata.format = chronik_iceberg::Format::V2;
    topic
}

/// Returns the row without the columns for the tombstone flag, the schema id and the type.
fn fields(row: &str) -> String {
    let is_own = |word: &&str| {
        ["kafka_tombstone", "kafka_schema_id", "kafka_type"]
            .iter()
            .any(|name| word.starts_with(name))
    };
    row.split(' ')
        .filter(|word| !is_own(word))
        .collect::<Vec<_>>()
        .join(" ")
}

impl Topic {
    fn second_columns(&self) -> Vec<String> {
        let columns = Columns::of(&self.metadata).unwrap().list().into_iter();
        columns
            .filter_map(|column| Some(format!("{}>{}", column.first_column?, column.name)))
            .collect()
    }

    /// Upgrades the table to format 2 as if it already had rows.
    fn upgrade(&mut self) {
        let file = FileWriter::new(self.metadata.schema())
            .unwrap()
            .finish()
            .unwrap();
        let mut json = Commit::with_change(
            self.metadata.clone(),
            Current::default(),
            Change::append(file),
            0,
            1,
        )
        .metadata
        .to_json();
        json["properties"]["chronik.version"] = json!("0");
        json["properties"]["chronik.format"] = json!("2");
        self.metadata = Metadata::decode(json.to_string().as_bytes(), 0).unwrap();
    }
}

const EVENTS: &str = r#"[{"type":"record","name":"bank.Deposited","fields":[{"name":"cents","type":"long"}]},
    {"type":"record","name":"bank.Withdrawn","fields":[{"name":"cents","type":"long"}]}]"#;

#[tokio::test]
async fn event_types_with_the_same_fields_and_tombstones_have_different_rows() {
    let protobuf = r#"syntax = "proto3"; package bank; message Deposited { int64 cents = 1; } message Withdrawn { int64 cents = 1; }"#;
    for (format, text, payloads) in [
        (
            Format::Protobuf,
            protobuf,
            [&b"\0\x08\x05"[..], b"\x02\x02\x08\x05"],
        ),
        (Format::Avro, EVENTS, [b"\0\x0a", b"\x02\x0a"]),
    ] {
        let mut topic = topic(format, &[text]);
        for (payload, name) in payloads.into_iter().zip(["Deposited", "Withdrawn"]) {
            let expected = format!(
                r#"kafka_tombstone=false kafka_schema_id=1 kafka_type="bank.{name}" cents=5"#
            );
            assert_eq!(
                topic.write(None, frame(1, payload)).await.unwrap(),
                expected
            );
        }
        assert_eq!(
            topic.write_record(None, None).await.unwrap(),
            "kafka_tombstone=true"
        );
    }
}

#[tokio::test]
async fn json_that_does_not_fit_its_columns_is_kept_and_is_a_bad_row_only_if_it_is_invalid() {
    let text = json!({"properties": {
        "at": {"type": "string", "format": "date-time"},
        "day": {"type": "string", "format": "date"},
        "n": {"type": "number"},
        "closed": {"properties": {"a": {"type": "integer"}}, "additionalProperties": false},
    }});
    let mut topic = topic(Format::Json, &[&text.to_string()]);
    for (value, column, reason) in [
        (r#"{"at":1767225600}"#, "error", "at is not a timestamp"),
        (r#"{"day":20260}"#, "error", "day is not a date"),
        (r#"{"day":"26-01-02"}"#, "error", "day is not a date"),
        (r#"{"n":1,"n":2}"#, "error", "it has the key n twice"),
        (r#"{"closed":{"b":1}}"#, "error", "closed has the field b"),
        (
            r#"{"traceparent":"00-4b"}"#,
            "note",
            "it has the field traceparent",
        ),
        (
            r#"{"at":"2026-01-01T00:00:00.000000001Z"}"#,
            "note",
            "at is cut to microseconds",
        ),
        (
            r#"{"at":"2016-12-31T23:59:60Z"}"#,
            "note",
            "at is a leap second",
        ),
        (r#"{"n":9007199254740993}"#, "note", "n is rounded"),
        (r#"{"n":1e-400}"#, "note", "n is rounded"),
        ("null", "note", "it is null"),
    ] {
        let row = topic.write(None, value.into()).await.unwrap();
        assert!(
            row.starts_with(&format!(
                r#"kafka_value="{value}" kafka_{column}="value: {reason}"#
            )),
            "{row}"
        );
    }
    for exact in ["0.30000000000000004", "0.0", "19.990000000000000000"] {
        let row = topic.write_json(1, &format!(r#"{{"n":{exact}}}"#)).await;
        assert!(fields(&row).starts_with("n="), "{row}");
    }
    let framed = topic.write_json(1, r#"{"z":1}"#).await;
    assert!(
        framed.starts_with(r#"kafka_value="{"z":1}" kafka_value_bytes=[0, "#),
        "{framed}"
    );
}

#[tokio::test]
async fn an_unknown_protobuf_field_keeps_the_bytes_of_its_key_or_value() {
    let mut topic = topic(
        Format::Protobuf,
        &[r#"syntax = "proto3"; message M { int64 n = 1; }"#],
    );
    let bytes = frame(1, b"\0\x08\x05\x10\x07");
    let reason = "it has a field number 2, which M does not declare";
    let expected = format!(
        r#"kafka_key="{{"n":5}}" kafka_key_bytes={bytes:?} kafka_value_bytes={bytes:?} kafka_error="key: {reason}; value: {reason}" n=5"#
    );
    assert_eq!(
        fields(&topic.write(Some(bytes.clone()), bytes).await.unwrap()),
        expected
    );
}

#[tokio::test]
async fn an_avro_field_keeps_its_column_through_aliases_in_either_order() {
    let record = |fields| json!({"type": "record", "name": "R", "fields": fields}).to_string();
    let texts = [
        avro(json!([["price", "long"]])),
        record(json!([{"name": "cost", "type": "long", "aliases": ["price"]}])),
        avro(json!([["price", "long"], ["cost", "long"]])),
        record(json!([{"name": "total", "type": "double", "aliases": ["cost"]}])),
    ];
    let values = [
        r#"{"price":1}"#,
        r#"{"cost":2}"#,
        r#"{"price":0,"cost":3}"#,
        r#"{"total":4}"#,
    ];
    let mut forwards = topic(Format::Avro, &texts.each_ref().map(String::as_str));
    for (id, expected) in [
        (1, "price=1"),
        (2, "price=2"),
        (3, "price=3 price_2=0"),
        (4, "total=4.0"),
        (1, "price=1"),
    ] {
        assert_eq!(
            fields(&forwards.write_json(id, values[id - 1]).await),
            expected
        );
    }
    assert_eq!(forwards.second_columns(), ["price>price_2", "price>total"]);
    let mut backwards = topic(Format::Avro, &texts.each_ref().map(String::as_str));
    for (id, expected) in [(2, "cost=2"), (1, "cost=1")] {
        assert_eq!(
            fields(&backwards.write_json(id, values[id - 1]).await),
            expected
        );
    }
}

#[tokio::test]
async fn a_protobuf_field_keeps_its_column_by_its_number_within_its_message() {
    let messages = [
        "M { int64 price = 1; }",
        "M { int64 cost = 1; }",
        "Other { int64 cost = 1; }",
        "M { double price = 1; }",
    ];
    let texts = messages.map(|message| format!(r#"syntax = "proto3"; message {message}"#));
    let mut topic = topic(Format::Protobuf, &texts.each_ref().map(String::as_str));
    for (id, name, expected) in [
        (1, "price", "price=1"),
        (2, "cost", "price=1"),
        (3, "cost", "cost=1"),
        (2, "cost", "price=1"),
        (4, "price", "price_double=1.0"),
    ] {
        assert_eq!(
            fields(&topic.write_json(id, &json!({name: 1}).to_string()).await),
            expected
        );
    }
    assert_eq!(topic.second_columns(), ["price>price_double"]);
}

#[tokio::test]
async fn a_megabyte_of_short_telemetry_attributes_fits() {
    let text = r#"syntax = "proto3";
        message Batch { repeated Pair attributes = 1; }
        message Pair { string key = 1; Any value = 2; }
        message Any { oneof of { string s = 1; bool b = 2; int64 i = 3; double d = 4; Items items = 5; Batch pairs = 6; bytes raw = 7; } }
        message Items { repeated Any values = 1; }"#;
    let payload = [
        &[0][..],
        &b"\x0a\x08\x0a\x02id\x12\x02\x18\x01".repeat(100_000),
    ]
    .concat();
    let row = topic(Format::Protobuf, &[text])
        .write(None, frame(1, &payload))
        .await
        .unwrap();
    assert!(row.starts_with("kafka_tombstone=false") && row.matches("i: 1").count() == 100_000);
}

fn envelope() -> String {
    let variable =
        json!([{"field": "scale", "type": "int32"}, {"field": "value", "type": "bytes"}]);
    let fields = json!([
        {
            "field": "price",
            "type": "bytes",
            "name": "org.apache.kafka.connect.data.Decimal",
            "parameters": {"scale": "2"}
        },
        {"field": "rate", "type": "struct", "name": "io.debezium.data.VariableScaleDecimal", "fields": variable},
        {"field": "day", "type": "int32", "name": "io.debezium.time.Date"},
    ]);
    let payload = json!({"price": "B88=", "rate": {"scale": 3, "value": "/w=="}, "day": 1});
    json!({"schema": {"type": "struct", "name": "shop.Value", "fields": fields}, "payload": payload}).to_string()
}

#[tokio::test]
async fn the_envelope_of_kafka_connect_has_its_own_schema() {
    let mut topic = topic(Format::Avro, &[EVENTS]);
    let key = r#"{"schema":{"type":"int32","optional":false},"payload":7}"#;
    assert_eq!(
        topic
            .write(Some(key.into()), envelope().into())
            .await
            .unwrap(),
        r#"kafka_key="7" kafka_tombstone=false kafka_type="shop.Value" price=19.99 rate="-0.001" day=1970-01-02"#
    );
    assert!(!Columns::of(&topic.metadata).unwrap().needs_registry());
    let other = r#"{"schema":"v2","payload":7}"#;
    assert_eq!(
        fields(&topic.write(None, other.into()).await.unwrap()),
        format!(r#"kafka_value="{other}""#)
    );
}

#[tokio::test]
async fn a_table_of_format_1_keeps_filling_the_columns_that_its_queries_read() {
    let parts = json!({
        "type": "record",
        "name": "D",
        "fields": [{"name": "scale", "type": "int"}, {"name": "value", "type": "bytes"}]
    });
    let text = avro(json!([["kafka_type", "int"], ["rate", parts]]));
    let mut topic = Topic::new(&[(Format::Avro, EVENTS), (Format::Avro, &text)]);
    assert_eq!(
        topic.write_json(1, r#"{"cents":5}"#).await,
        r#"value="{"cents":5}""#
    );
    topic
        .write_json(2, r#"{"kafka_type":1,"rate":{"scale":0,"value":"AQ=="}}"#)
        .await;
    topic.upgrade();
    assert_eq!(
        topic.write_json(1, r#"{"cents":5}"#).await,
        r#"value="{"cents":5}" kafka_tombstone=false kafka_schema_id=1 kafka_type_2="bank.Deposited""#
    );
    let row = fields(&topic.write(None, envelope().into()).await.unwrap());
    assert_eq!(
        row,
        format!(
            r#"kafka_value="{}" rate={{scale: 3, value: [255], number: "-0.001"}} price=19.99 day=1970-01-02"#,
            envelope()
        )
    );
}

#[tokio::test]
async fn a_field_finds_its_column_despite_renumbering_or_the_same_name_in_another_event_type() {
    let texts = ["int64 email = 1; int64 phone = 2;", "int64 phone = 1;"]
        .map(|fields| format!(r#"syntax = "proto3"; message M {{ {fields} }}"#));
    let mut renumbered = topic(Format::Protobuf, &texts.each_ref().map(String::as_str));
    renumbered.write_json(1, "{}").await;
    assert_eq!(
        fields(&renumbered.write_json(2, r#"{"phone":1}"#).await),
        "phone=1"
    );

    let texts = [
        ("D", "price", &[][..]),
        ("W", "amount", &[]),
        ("D", "amount", &["price"]),
    ]
    .map(|(record, name, aliases)| {
        json!({
            "type": "record",
            "name": record,
            "fields": [{"name": name, "type": "long", "aliases": aliases}]
        })
        .to_string()
    });
    let mut shared = topic(Format::Avro, &texts.each_ref().map(String::as_str));
    for (id, expected) in [
        (1, "price=1"),
        (2, "amount=1"),
        (3, "price=1"),
        (2, "amount=1"),
    ] {
        assert_eq!(
            fields(&shared.write(None, frame(id, b"\x02")).await.unwrap()),
            expected
        );
    }
    assert!(renumbered.second_columns().is_empty() && shared.second_columns().is_empty());
}
