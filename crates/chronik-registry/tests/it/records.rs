//! Tests the stored record format, and topics that other registries wrote.

use serde_json::json;

use crate::harness::{Registry, avro, json_schema, with};

/// Later releases must read these records.
const SAMPLE: &str = include_str!("samples/written.txt");

#[test]
fn the_written_records_match_the_stored_sample() {
    let mut written = Registry::default();
    written.set_level("", "FULL");
    written.register(":.x:a", avro("long")).unwrap();
    let more = json!({
        "references": [{ "name": "n", "subject": ":.x:a", "version": 1 }],
        "metadata": { "properties": { "k": "v" } },
    });
    written.register("b", with(avro("int"), more)).unwrap();
    written.register("c", avro("long")).unwrap();
    written.purge("/subjects/c");
    written.set_mode("b", "READONLY").unwrap();
    let mut stored = Registry::default();
    stored.append_lines(SAMPLE);
    assert_eq!(written.log, stored.log);
}

#[test]
fn the_stored_sample_opens_after_compaction() {
    let mut registry = Registry::default();
    registry.append_lines(SAMPLE);
    registry.compact_and_reload();
    assert_eq!(
        registry.get("/subjects?deleted=true"),
        Ok(json!(["b", ":.x:a"]))
    );
    assert_eq!(
        registry.get("/subjects/:.x:a/versions/1/referencedby"),
        Ok(json!([1]))
    );
    assert_eq!(
        registry.get("/config"),
        Ok(json!({ "compatibilityLevel": "FULL" }))
    );
    assert_eq!(registry.get("/mode/b"), Ok(json!({ "mode": "READONLY" })));
    assert_eq!(registry.register("d", avro("string")), Ok(3));
}

#[test]
fn a_deleted_version_with_an_old_key_does_not_return_after_compaction() {
    let mut registry = Registry::default();
    registry.append_lines(concat!(
        r#"{"subject":"s","version":1,"magic":0,"keytype":"SCHEMA"} {"id":4,"schema":"no schema","new":[1]}"#,
        "\n",
        r#"{"magic":0,"keytype":"CONFIG","subject":"s"} {"compatibilityLevel":"NONE","new":2}"#,
        "\n",
        r#"{"keytype":"NOOP","magic":0}"#,
        "\n",
        r#"{"keytype":"FUTURE","version":"any"} anything"#,
    ));
    assert_eq!(
        registry.get("/schemas/ids/4").unwrap()["schema"],
        "no schema"
    );
    let last_value = |registry: &Registry| {
        let (_, record) = registry.log.last().unwrap();
        String::from_utf8(record.value.clone().unwrap()).unwrap()
    };
    registry.set_level("s", "FULL");
    assert!(last_value(&registry).contains(r#""new":2"#));
    registry.delete("/subjects/s/versions/1").unwrap();
    assert!(last_value(&registry).contains(r#""new":[1]"#));
    registry.delete("/subjects/s?permanent=true").unwrap();
    registry.compact_and_reload();
    assert_eq!(registry.get("/subjects?deleted=true"), Ok(json!([])));
    assert_eq!(registry.get("/config/s"), Err(40408));
    assert_eq!(registry.register("s", avro("int")), Ok(5));
}

#[test]
fn a_redpanda_record_stored_after_the_offset_in_its_key_is_ignored() {
    let mut registry = Registry::default();
    for (seq, subject) in [(0, "won"), (0, "lost"), (2, "next")] {
        let key = json!({ "keytype": "SCHEMA", "subject": subject, "version": 1, "seq": seq });
        registry.append_lines(&format!(r#"{key} {{"id":1,"schema":"\"int\""}}"#));
    }
    assert_eq!(registry.get("/subjects"), Ok(json!(["next", "won"])));
    registry.purge("/subjects/won");
    registry.compact_and_reload();
    assert_eq!(registry.get("/subjects?deleted=true"), Ok(json!(["next"])));
}

#[test]
fn versions_that_a_clear_record_dropped_do_not_return() {
    let mut registry = Registry::default();
    registry.register("s", avro("int")).unwrap();
    registry.register("s", avro("long")).unwrap();
    registry.delete("/subjects/s").unwrap();
    registry.append_lines(r#"{"keytype":"CLEAR_SUBJECT","subject":"s","magic":0} {"subject":"s"}"#);
    assert_eq!(registry.register("s", avro("string")), Ok(3));
    registry.delete("/subjects/s").unwrap();
    registry.compact_and_reload();
    assert_eq!(
        registry.get("/subjects/s/versions?deleted=true"),
        Ok(json!([1]))
    );
}

#[test]
fn the_first_schema_keeps_an_id_that_was_assigned_twice() {
    let mut registry = Registry::default();
    registry.register("a", avro("int")).unwrap();
    registry.append_lines(
        r#"{"keytype":"SCHEMA","subject":"b","version":1,"magic":1} {"id":1,"schema":"\"long\""}"#,
    );
    assert_eq!(
        registry.get("/schemas/ids/1/schema?subject=b"),
        Ok(json!("int"))
    );
    registry.purge("/subjects/a");
    registry.compact_and_reload();
    assert_eq!(registry.get("/schemas/ids/1"), Err(40403));
}

#[test]
fn an_unreadable_record_blocks_writes_until_its_key_is_written_again() {
    let key = r#"{"keytype":"SCHEMA","subject":"t","version":1,"magic":1}"#;
    let mut registry = Registry::default();
    registry.register("s", avro("int")).unwrap();
    registry.append_lines(&format!(r#"{key} {{"id":2,"sch"#));
    assert!(registry.state.write_block().unwrap().contains("offset 1"));
    assert_eq!(registry.register("s", avro("long")), Err(50001));
    assert_eq!(registry.delete("/subjects/s"), Err(50001));
    assert_eq!(registry.register("s", avro("int")), Ok(1));
    registry.append_lines(&format!(r#"{key} {{"id":2,"schema":"\"bytes\""}}"#));
    assert_eq!(registry.register("s", avro("long")), Ok(3));
    registry.state.mark_damaged(9, "its checksum is wrong");
    assert_eq!(registry.register("s", avro("double")), Err(50001));
}

#[test]
fn skipped_ids_stay_skipped() {
    let mut registry = Registry::default();
    registry.register(":.x:s", avro("int")).unwrap();
    registry.append(registry.state.skip_ids(100));
    assert_eq!(registry.state.skip_ids(0), []);
    registry.compact_and_reload();
    assert_eq!(registry.register("s", avro("int")), Ok(101));
    assert_eq!(registry.register(":.x:s", avro("long")), Ok(102));
}

fn stored(subject: &str, id: i32, schema: &str) -> String {
    let key = format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":1,"magic":1}}"#);
    format!("{key} {}", json!({ "id": id, "schema": schema }))
}

#[test]
fn a_copy_of_a_redpanda_topic_keeps_its_schemas_deletes_and_ids() {
    let mut registry = Registry::default();
    registry.append_lines(concat!(
        r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1,"seq":7,"node":0} {"id":1,"schema":"\"int\""}"#,
        "\n",
        r#"{"keytype":"DELETE_SUBJECT","subject":"a","magic":0,"seq":9,"node":0} {"subject":"a"}"#,
        "\n",
        r#"{"keytype":"SCHEMA","subject":"b","version":1,"magic":1,"seq":1,"node":0} {"id":2,"schema":"\"long\""}"#,
    ));
    assert_eq!(registry.get("/subjects?deletedOnly=true"), Ok(json!(["a"])));
    assert_eq!(registry.get("/schemas/ids/2"), Err(40403));
    assert_eq!(registry.register("c", avro("bytes")), Ok(3));
}

#[test]
fn one_id_in_two_layouts_stays_in_both_subjects_and_is_found() {
    let mut registry = Registry::default();
    registry.append_lines(&stored("a", 1, r#"{"type":"fixed","name":"F","size":1}"#));
    registry.append_lines(&stored(
        "b",
        1,
        r#"{"name": "F", "size": 1, "type": "fixed"}"#,
    ));
    let value = json!({ "id": 2, "schemaType": "JSON", "schema": r#"{ "type": "string" }"# });
    registry.append_lines(&format!(
        r#"{{"keytype":"SCHEMA","subject":"j","version":1}} {value}"#
    ));
    let fixed = json!({ "schema": r#"{"type":"fixed","name":"F","size":1}"# });
    // The second round uses the entries that the first round cached.
    for _ in 0..2 {
        assert_eq!(registry.register("b", fixed.clone()), Ok(1));
        assert_eq!(
            registry.register("j", json_schema(json!({ "type": "string" }))),
            Ok(2)
        );
    }
    assert_eq!(registry.state.version_count(), 3);
}

#[test]
fn rewriting_the_first_holder_of_an_id_does_not_pass_the_id_to_the_second() {
    for is_own_write in [true, false] {
        let mut registry = Registry::default();
        registry.append_lines(&stored("a", 1, r#""int""#));
        registry.append_lines(&stored("b", 1, r#""long""#));
        if is_own_write {
            registry.delete("/subjects/a/versions/1").unwrap();
        } else {
            registry.append_lines(&stored("a", 1, r#""int""#));
            registry.append(registry.state.skip_ids(0));
        }
        registry.compact_and_reload();
        assert_eq!(registry.get("/schemas/ids/1/schema"), Ok(json!("int")));
    }
}

#[test]
fn a_cleared_version_does_not_take_back_its_id_after_a_takeover() {
    let delete =
        r#"{"keytype":"DELETE_SUBJECT","subject":"a","magic":0} {"subject":"a","version":1}"#;
    let mut registry = Registry::default();
    registry.append_lines(&stored("a", 1, r#""int""#));
    registry.append_lines(delete);
    registry.append_lines(r#"{"keytype":"CLEAR_SUBJECT","subject":"a","magic":0} {"subject":"a"}"#);
    registry.append_lines(&stored("b", 1, r#""long""#));
    registry.append_lines(delete);
    registry.append(registry.state.skip_ids(0));
    assert_eq!(registry.state.skip_ids(0), []);
    registry.compact_and_reload();
    assert_eq!(registry.get("/schemas/ids/1/schema"), Ok(json!("long")));
}

#[test]
fn an_id_that_another_registry_deleted_is_not_assigned_after_a_takeover() {
    let mut registry = Registry::default();
    registry.append_lines(&stored("a", 9, r#""int""#));
    registry.append_lines(r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#);
    registry.append(registry.state.skip_ids(0));
    registry.compact_and_reload();
    assert_eq!(registry.register("a", avro("long")), Ok(10));
}
