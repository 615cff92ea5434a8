//! Tags on records and fields.

use serde_json::{Value, json};

use crate::harness::{Registry, json_schema, protobuf, record, with};

const TAG_LATEST: &str = "POST /subjects/s/versions/latest/tags";

fn tagged(kind: &str, path: &str, tags: &[&str]) -> Value {
    json!({ "schemaEntity": { "entityPath": path, "entityType": kind }, "tags": tags })
}

fn found(registry: &Registry, tag: &str) -> Value {
    let url = format!("/subjects/s/versions/latest?findTags={tag}");
    registry.get(&url).unwrap()["schemaTags"].clone()
}

#[test]
fn tags_are_added_found_and_removed_in_every_format() {
    let line =
        json!({ "type": "record", "name": "Line", "fields": [{ "name": "card", "type": "int" }] });
    let lines = json!({ "name": "lines", "type": ["null", { "type": "array", "items": line }] });
    let avro = json!({ "type": "record", "name": "shop.Order", "fields": [lines] });
    let items = json!({ "items": { "properties": { "card": { "type": "integer" } } } });
    let cases = [
        (
            json!({ "schema": avro.to_string() }),
            "shop.Order",
            "shop.Line.card",
        ),
        (
            json_schema(json!({ "properties": { "lines": items } })),
            "object",
            "object.lines.array.object.card",
        ),
        (
            protobuf("package shop; message Order { message Line { int32 card = 1; } }"),
            "Order",
            "Order.Line.card",
        ),
    ];
    for (body, record, field) in cases {
        let mut registry = Registry::default();
        registry.register("s", body).unwrap();
        let on_record = tagged("sr_record", record, &["OWNED"]);
        let on_field = tagged("sr_field", field, &["PII", "PCI"]);
        let add = json!({ "newVersion": 2, "tagsToAdd": [on_record, on_field] });
        let response = registry.send(TAG_LATEST, add.clone()).unwrap();
        assert_eq!(response["metadata"]["properties"]["confluent:version"], "2");
        assert_eq!(registry.send(TAG_LATEST, add), Ok(response));
        assert_eq!(
            found(&registry, "PII"),
            json!([tagged("sr_field", field, &["PII"])])
        );
        assert_eq!(found(&registry, "*").as_array().unwrap().len(), 2);

        let remove = json!({ "tagsToRemove": [on_record, tagged("SR_FIELD", field, &["PII"])] });
        assert_eq!(registry.send(TAG_LATEST, remove).unwrap()["version"], 3);
        assert_eq!(
            found(&registry, "*"),
            json!([tagged("sr_field", field, &["PCI"])])
        );
        let unknown = json!({ "tagsToAdd": [tagged("sr_field", "nothing", &["PII"])] });
        assert_eq!(registry.send(TAG_LATEST, unknown), Err(42201));
    }
}

#[test]
fn a_registration_adds_tags_and_takes_over_those_of_the_latest_version() {
    let mut registry = Registry::default();
    assert_eq!(registry.send(TAG_LATEST, json!({})), Err(40401));
    let tag = tagged("sr_field", "R.f0", &["PII"]);
    let add = json!({ "schemaTagsToAdd": [tag, tagged("sr_field", "R.f1", &["PII"])] });
    assert_eq!(
        registry.register("s", with(record("R", &["int", "int"]), add)),
        Ok(1)
    );
    let next = with(
        record("R", &["long"]),
        json!({ "propagateSchemaTags": true }),
    );
    assert_eq!(registry.register("s", next.clone()), Ok(2));
    assert_eq!(registry.register("s", next), Ok(2));
    assert_eq!(found(&registry, "*"), json!([tag]));
}

#[test]
fn a_tag_request_merges_and_removes_rules() {
    let rules = |name: &str| json!({ "domainRules": [{ "name": name }] });
    let mut registry = Registry::default();
    let body = with(record("R", &[]), json!({ "ruleSet": rules("a") }));
    registry.register("s", body).unwrap();
    let edit = json!({ "rulesToMerge": rules("b"), "rulesToRemove": ["a"] });
    assert_eq!(
        registry.send(TAG_LATEST, edit).unwrap()["ruleSet"],
        rules("b")
    );
    let response = registry
        .send(TAG_LATEST, json!({ "rulesToRemove": ["b"] }))
        .unwrap();
    assert_eq!(
        (&response["version"], &response["ruleSet"]),
        (&json!(3), &Value::Null)
    );
}
