//! Tests of the permissions that requests need, and of what a client without them can see.

use chronik_registry::{Operation, Right, access};
use serde_json::{Value, json};

use crate::harness::{Registry, avro, record, referring, request};

#[test]
fn subjects_use_topic_acls_and_contexts_use_cluster_acls() {
    use Operation::{AlterConfigs, Delete, Read, Write};
    let topic = |name: &str, operation| Right::Topic(name.to_owned(), operation);
    let cases = [
        ("POST /subjects/t-value/versions", topic("t", Write), true),
        ("POST /subjects/t-key", topic("t", Read), false),
        (
            "POST /compatibility/subjects/t-x/versions",
            topic("t-x", Read),
            false,
        ),
        (
            "DELETE /contexts/.c/subjects/%74-key/versions/1",
            topic("t", Delete),
            true,
        ),
        ("PUT /config/:.c:t-value", topic("t", AlterConfigs), true),
        ("PUT /config/:.:", Right::Cluster(AlterConfigs), true),
        ("PUT /contexts/.c/mode", Right::Cluster(AlterConfigs), true),
        ("PUT /mode/t-value", Right::Cluster(AlterConfigs), true),
        ("DELETE /mode/t-value", Right::Cluster(AlterConfigs), true),
        ("GET /mode/t-value", topic("t", Read), false),
        ("DELETE /contexts/.c", Right::Cluster(AlterConfigs), true),
        ("GET /config", Right::Cluster(Read), false),
        ("GET /schemas/ids/1", Right::Login, false),
        ("DELETE /nothing", Right::Login, false),
    ];
    for (line, right, writes) in cases {
        let access = access(&request(line, &Value::Null));
        assert_eq!((access.right, access.writes), (right, writes), "{line}");
    }
}

#[test]
fn lists_and_reads_by_id_show_only_readable_subjects() {
    let mut registry = Registry::default();
    registry.register("closed-value", avro("int")).unwrap();
    registry.register("closed-key", avro("long")).unwrap();
    registry.register("open-value", avro("int")).unwrap();
    let guid = registry.get("/schemas/ids/2").unwrap()["guid"].clone();
    registry.denied = vec!["closed"];
    assert_eq!(registry.get("/subjects?limit=1"), Ok(json!(["open-value"])));
    assert_eq!(
        registry.get("/schemas").unwrap().as_array().unwrap().len(),
        1
    );
    let by_id = registry.get("/schemas/ids/1?subject=closed-value").unwrap();
    assert_eq!(by_id["subject"], "open-value");
    assert_eq!(
        registry.get("/schemas/ids/1/subjects"),
        Ok(json!(["open-value"]))
    );
    let by_guid = format!("/schemas/guids/{}", guid.as_str().unwrap());
    for url in [
        "/schemas/ids/2",
        "/schemas/ids/2/versions",
        &by_guid,
        &format!("{by_guid}/ids"),
    ] {
        assert_eq!(registry.get(url), Err(40301), "{url}");
    }
    assert_eq!(registry.get("/schemas/ids/3"), Err(40403));
}

#[test]
fn references_and_aliases_do_not_bypass_the_acls_of_their_target() {
    let mut registry = Registry::default();
    registry.register("M", record("M", &["int"])).unwrap();
    registry
        .send("PUT /config/mine", json!({ "alias": "M" }))
        .unwrap();
    assert_eq!(
        registry.get("/subjects/mine/versions/1").unwrap()["subject"],
        "M"
    );
    assert_eq!(registry.register("mine", record("M", &["int"])), Ok(1));
    registry.read_only = vec!["M"];
    assert_eq!(
        registry.register("mine", record("M", &["long"])),
        Err(40301)
    );
    registry.read_only.clear();
    assert_eq!(registry.register("mine", record("M", &["long"])), Ok(2));
    assert_eq!(registry.get("/subjects/M/versions"), Ok(json!([1, 2])));
    registry.register("r", referring("R", "M", 1)).unwrap();
    let resolved = "/subjects/r/versions/1/schema?format=resolved";
    assert_eq!(
        registry.get(resolved).unwrap()["fields"][0]["type"]["name"],
        "M"
    );
    assert_eq!(registry.delete("/subjects/mine"), Err(40401));
    registry.denied = vec!["M"];
    assert_eq!(registry.get(resolved), Err(40301));
    assert_eq!(registry.get("/subjects/mine/versions/1"), Err(40301));
    assert_eq!(registry.register("s", referring("R", "M", 1)), Err(40301));
}
