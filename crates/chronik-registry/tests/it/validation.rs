//! Tests the check that the schema id of a produced record belongs to its topic.

use chronik_registry::{Strategy, Usage};
use chronik_schema::wire::SchemaId;
use serde_json::json;

use crate::harness::{Registry, avro, json_schema, protobuf, with};

const VALUE: Usage<'static> = Usage {
    topic: "t",
    is_key: false,
    strategy: Strategy::TopicName,
    context: None,
};

#[test]
fn an_id_belongs_to_a_subject_until_it_is_deleted_permanently() {
    let mut registry = Registry::default();
    let check = |registry: &Registry, id, usage| registry.state.check_id(SchemaId::Id(id), usage);
    let body = |name| protobuf(&format!("message {name} {{}}"));
    registry.register("t-value", body("A")).unwrap();
    registry.register("t-key", body("B")).unwrap();
    assert_eq!(check(&registry, 1, VALUE), Ok(()));
    let refusal = "schema 2 is not registered under the subject 't-value'";
    assert_eq!(check(&registry, 2, VALUE), Err(refusal.to_owned()));
    let key = Usage {
        is_key: true,
        ..VALUE
    };
    assert_eq!(check(&registry, 2, key), Ok(()));
    registry.delete("/subjects/t-key").unwrap();
    assert_eq!(check(&registry, 2, key), Ok(()));
    registry.delete("/subjects/t-key?permanent=true").unwrap();
    assert!(check(&registry, 2, key).is_err());

    registry.register(":.x:t-key", body("C")).unwrap();
    let within = |context| Usage {
        context: Some(context),
        ..key
    };
    assert_eq!(check(&registry, 1, key), Ok(()));
    assert_eq!(check(&registry, 1, within("x")), Ok(()));
    assert!(check(&registry, 1, within(".")).is_err());
    let alias = json!({ "alias": ":.x:t-key" });
    registry.send("PUT /config/t-key", alias).unwrap();
    assert_eq!(check(&registry, 1, within(".")), Ok(()));
}

#[test]
fn a_guid_gives_the_schema_with_its_indirect_references() {
    let mut registry = Registry::default();
    let importing = |target: &str, name: &str| {
        let body = protobuf(&format!("import \"{target}\"; message {name} {{}}"));
        let reference = json!({ "name": target, "subject": target, "version": 1 });
        with(body, json!({ "references": [reference] }))
    };
    registry.register("a", protobuf("message A {}")).unwrap();
    registry.register("b", importing("a", "B")).unwrap();
    let response = registry.send("POST /subjects/t-value/versions", importing("b", "C"));
    let digits = response.unwrap()["guid"].as_str().unwrap().replace('-', "");
    let guid = SchemaId::Guid(u128::from_str_radix(&digits, 16).unwrap().to_be_bytes());
    let source = registry.state.source(guid, VALUE).unwrap();
    let names: Vec<_> = source.imports.iter().map(|import| &import.name).collect();
    assert_eq!(names, ["a", "b"]);
    assert_eq!(source.parse().unwrap().canonical(), source.text);
    let other = Usage {
        topic: "u",
        ..VALUE
    };
    assert!(registry.state.source(guid, other).is_err());
}

#[test]
fn the_record_name_strategies_accept_the_name_of_any_message() {
    let mut registry = Registry::default();
    let body = protobuf("package p; message A { message I {} } message B { message J {} }");
    let check = |registry: &Registry, strategy| {
        let usage = Usage { strategy, ..VALUE };
        registry.state.check_id(SchemaId::Id(1), usage)
    };
    registry.register("p.A.J", body.clone()).unwrap();
    let refusal = check(&registry, Strategy::RecordName).unwrap_err();
    assert!(refusal.ends_with("'p.A'"), "{refusal}");
    registry.register("p.B.J", body.clone()).unwrap();
    assert_eq!(check(&registry, Strategy::RecordName), Ok(()));
    assert!(check(&registry, Strategy::TopicRecordName).is_err());
    registry.register("t-p.B", body).unwrap();
    assert_eq!(check(&registry, Strategy::TopicRecordName), Ok(()));
}

#[test]
fn a_record_name_is_the_full_name_in_avro_and_the_title_in_json() {
    let record = json!({ "type": "record", "name": "n.R", "fields": [] });
    let cases = [
        ("n.R", json!({ "schema": record.to_string() })),
        ("string", avro("string")),
        ("Order", json_schema(json!({ "title": "Order" }))),
    ];
    for (name, body) in cases {
        let mut registry = Registry::default();
        let usage = Usage {
            strategy: Strategy::RecordName,
            ..VALUE
        };
        registry.register("t-value", body.clone()).unwrap();
        let refusal = registry.state.check_id(SchemaId::Id(1), usage).unwrap_err();
        assert!(refusal.ends_with(&format!("'{name}'")), "{refusal}");
        registry.register(name, body).unwrap();
        assert_eq!(registry.state.check_id(SchemaId::Id(1), usage), Ok(()));
    }
}
