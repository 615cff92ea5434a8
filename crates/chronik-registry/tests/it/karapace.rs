//! Tests schemas in the form in which Karapace 6.2 stores them, both after taking over Karapace's `_schemas` topic and
//! after importing them through the API.

use serde_json::{Value, json};

use crate::harness::{Registry, avro, protobuf, with};

/// The compiled descriptor of `syntax = "proto3"; message Order { map<string, int32> counts = 1; string note = 2
/// [deprecated = true]; } service Shop { rpc Place(Order) returns (Order); }`.
const DESCRIPTOR: &str = "\
    CgdvLnByb3RvImwKBU9yZGVyEiIKBmNvdW50cxgBIAMoCzISLk9yZGVyLkNvdW50c0VudHJ5EhAKBG5vdGUYAiABKAlC\
    AhgBGi0KC0NvdW50c0VudHJ5EgsKA2tleRgBIAEoCRINCgV2YWx1ZRgCIAEoBToCOAEyHwoEU2hvcBIXCgVQbGFjZRIG\
    Lk9yZGVyGgYuT3JkZXJiBnByb3RvMw==";
const STORED_DESCRIPTOR: &str = "message Order { repeated .Order.CountsEntry counts = 1; string note = 2; \
    message CountsEntry { string key = 1; int32 value = 2; } }";

/// Pairs of a schema as a producer sends it and the same schema as Karapace stores it.
fn pairs() -> [(Value, Value); 3] {
    let body = |format, text: &str| json!({ "schemaType": format, "schema": text });
    [
        (body("PROTOBUF", DESCRIPTOR), protobuf(STORED_DESCRIPTOR)),
        (
            body("JSON", r#"{"type": "number", "maximum": 1.50}"#),
            body("JSON", r#"{"maximum":1.5,"type":"number"}"#),
        ),
        (
            body(
                "AVRO",
                r#"{"type":"record","name":"R","fields":[{"name":"f","type":"double","default":1E3}]}"#,
            ),
            body(
                "AVRO",
                r#"{"fields":[{"default":1000.0,"name":"f","type":"double"}],"name":"R","type":"record"}"#,
            ),
        ),
    ]
}

/// Builds a schema record for `append_lines`. The fields of its key are in the order that old releases of Karapace
/// used.
fn line(subject: &str, version: i32, value: &str) -> String {
    format!(r#"{{"subject":"{subject}","version":{version},"magic":1,"keytype":"SCHEMA"}} {value}"#)
}

#[test]
fn an_unchanged_producer_finds_its_rewritten_schema() {
    for (sent, stored) in pairs() {
        let stored = with(stored, json!({ "id": 7, "version": 1 }));
        let mut taken_over = Registry::default();
        let mut imported = Registry::default();
        taken_over.append_lines(&line("s", 1, &stored.to_string()));
        imported.set_mode("", "IMPORT").unwrap();
        imported.register("s", stored).unwrap();
        imported.set_mode("", "READWRITE").unwrap();
        imported.reload();
        for mut registry in [taken_over, imported] {
            let found = registry.send("POST /subjects/s?normalize=true", sent.clone());
            assert_eq!(
                found.map(|found| found["id"].clone()),
                Ok(json!(7)),
                "{sent}"
            );
            assert_eq!(registry.register("s", sent.clone()), Ok(7), "{sent}");
        }
    }
}

#[test]
fn a_schema_that_was_registered_here_is_not_taken_for_a_rewritten_one() {
    for (sent, stored) in pairs().into_iter().take(2) {
        let mut registry = Registry::default();
        assert_eq!(registry.register("s", stored), Ok(1));
        assert_eq!(registry.register("s", sent), Ok(2));
    }
}

#[test]
fn a_map_without_its_marker_evolves_like_a_map() {
    for (changed, expected) in [("int64", Ok(2)), ("string", Err(40901))] {
        let mut registry = Registry::default();
        registry.set_level("", "FULL");
        registry.register("s", protobuf(STORED_DESCRIPTOR)).unwrap();
        let text = format!("message Order {{ map<string, {changed}> counts = 1; bool paid = 3; }}");
        assert_eq!(registry.register("s", protobuf(&text)), expected);
    }
}

#[test]
fn an_empty_value_deletes_a_version_and_with_the_last_one_the_subjects_level() {
    let stored = |id| with(avro("int"), json!({ "id": id })).to_string();
    let level = |subject| {
        format!(
            r#"{{"subject":"{subject}","magic":0,"keytype":"CONFIG"}} {{"compatibilityLevel":"NONE"}}"#
        )
    };
    let mut registry = Registry::default();
    for text in [
        level("gone"),
        level("kept"),
        level("reset"),
        line("kept", 1, &stored(1)),
        line("kept", 2, &stored(2)),
        line("gone", 1, &stored(3)),
        line("kept", 1, ""),
        line("gone", 1, ""),
        r#"{"subject":"reset","magic":0,"keytype":"CONFIG"} "#.to_owned(),
    ] {
        registry.append_lines(&text);
    }
    registry.append(registry.state.skip_ids(0));
    for _ in 0..2 {
        assert_eq!(registry.state.write_block(), None);
        assert_eq!(registry.get("/subjects?deleted=true"), Ok(json!(["kept"])));
        assert_eq!(
            registry.get("/subjects/kept/versions?deleted=true"),
            Ok(json!([2]))
        );
        let levels = ["gone", "kept", "reset"]
            .map(|subject| registry.get(&format!("/config/{subject}")).is_ok());
        assert_eq!(levels, [false, true, false]);
        registry.compact_and_reload();
    }
    assert_eq!(registry.register("new", avro("long")), Ok(4));
}

#[test]
fn reserved_names_and_backslashes_as_karapace_prints_them_are_parsed() {
    let mut registry = Registry::default();
    let text = r#"option php_namespace = "Acme\Shop"; message M { reserved 8, 10 to 12, "q"; }"#;
    registry.register("s", protobuf(text)).unwrap();
    let stored = registry.get("/schemas/ids/1").unwrap()["schema"].clone();
    for expected in [
        r#""Acme\\Shop""#,
        "reserved 8, 10 to 12;\n  reserved \"q\";",
    ] {
        assert!(stored.as_str().unwrap().contains(expected), "{stored}");
    }
}

#[test]
fn two_schemas_with_one_id_block_the_handover_until_one_is_deleted() {
    let mut registry = Registry::default();
    for (subject, primitive) in [("a", "string"), ("b", "bytes")] {
        let value = with(avro(primitive), json!({ "id": 3 }));
        registry.append_lines(&line(subject, 1, &value.to_string()));
    }
    assert!(
        registry
            .state
            .handover_block()
            .unwrap()
            .contains("the id 3")
    );
    registry.append_lines(&line("b", 1, ""));
    assert_eq!(registry.state.handover_block(), None);
}
