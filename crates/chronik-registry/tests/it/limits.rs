//! Tests that oversized inputs and endless reference chains are refused.

use chronik_registry::{BODY_BYTES_MAX, RECORD_BYTES_MAX};
use serde_json::{Value, json};

use crate::harness::{Registry, avro, with};

/// Builds the record of version `number` of the subject `s`. The schema references version `target` of the same
/// subject.
fn link(number: i32, target: Option<i32>) -> String {
    let references: Vec<_> = target.into_iter().map(reference).collect();
    let schema = json!({ "type": "fixed", "name": format!("F{number}"), "size": 1 }).to_string();
    let value = json!({ "id": number, "schema": schema, "references": references });
    format!(r#"{{"keytype":"SCHEMA","subject":"s","version":{number},"magic":1}} {value}"#)
}

fn reference(version: i32) -> Value {
    json!({ "name": format!("F{version}"), "subject": "s", "version": version })
}

fn refusal(registry: &Registry, version: i32) -> String {
    let body = with(avro("int"), json!({ "references": [reference(version)] }));
    let outcome = registry.decide("POST /subjects/t/versions", &body);
    assert_eq!(outcome.status, 422);
    String::from_utf8(outcome.body).unwrap()
}

#[test]
fn a_cycle_of_stored_references_is_refused() {
    let mut registry = Registry::default();
    registry.append_lines(&link(1, Some(2)));
    registry.append_lines(&link(2, Some(1)));
    assert!(refusal(&registry, 1).contains("refers to itself"));
}

#[test]
fn a_chain_of_more_than_a_thousand_references_is_refused() {
    let mut registry = Registry::default();
    for number in 1..=1001 {
        registry.append_lines(&link(number, (number > 1).then_some(number - 1)));
    }
    assert!(refusal(&registry, 1001).contains("more than 1000"));
    let body = with(avro("int"), json!({ "references": [reference(100)] }));
    assert_eq!(registry.register("t", body), Ok(1002));
}

#[test]
fn large_bodies_records_and_names_are_refused() {
    let mut registry = Registry::default();
    let padded = |bytes| {
        let metadata = json!({ "properties": { "a": "x".repeat(bytes) } });
        with(avro("int"), json!({ "metadata": metadata }))
    };
    assert_eq!(registry.register("s", padded(RECORD_BYTES_MAX)), Err(42209));
    assert_eq!(
        registry.register("s", json!(" ".repeat(BODY_BYTES_MAX + 1))),
        Err(413)
    );
    assert_eq!(
        registry.register(&"s".repeat(5000), avro("int")),
        Err(42208)
    );
    assert_eq!(
        registry.register("s", padded(RECORD_BYTES_MAX - 1000)),
        Ok(1)
    );
}

#[test]
fn the_last_id_and_the_last_version_do_not_wrap() {
    let mut registry = Registry::default();
    registry.set_mode("s", "IMPORT").unwrap();
    let last = with(avro("int"), json!({ "id": i32::MAX, "version": i32::MAX }));
    registry.register("s", last).unwrap();
    assert_eq!(registry.register("t", avro("long")), Err(42205));
    assert_eq!(
        registry.register("s", with(avro("long"), json!({ "id": 1 }))),
        Err(42205)
    );
}
