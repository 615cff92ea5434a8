//! Tests the behaviour of the registry's endpoints.

use serde_json::{Value, json};

use crate::harness::{Registry, avro, json_schema, protobuf, record, referring, with};

#[test]
fn equal_content_has_one_id_in_a_context_and_one_guid_in_all() {
    let mut registry = Registry::default();
    assert_eq!(registry.register("a", avro("int")), Ok(1));
    assert_eq!(registry.register("b", avro("long")), Ok(2));
    assert_eq!(
        registry.register("c", json!({ "schema": r#"{ "type": "long" }"# })),
        Ok(2)
    );
    assert_eq!(registry.register(":.x:a", avro("long")), Ok(1));
    // The MD5 of `"long"`.
    let guid = "e1dd9a1e-f98b-451b-5369-0370b393966b";
    assert_eq!(registry.get("/schemas/ids/2").unwrap()["guid"], guid);
    let ids = json!([{ "context": ".", "id": 2 }, { "context": ".x", "id": 1 }]);
    assert_eq!(registry.get(&format!("/schemas/guids/{guid}/ids")), Ok(ids));
    assert_eq!(
        registry.get("/schemas/ids/2/subjects"),
        Ok(json!(["b", "c"]))
    );
}

#[test]
fn contents_with_one_guid_have_different_ids() {
    let mut registry = Registry::default();
    let body = |key: &str, value: &str| {
        with(
            avro("int"),
            json!({ "metadata": { "properties": { key: value } } }),
        )
    };
    assert_eq!(registry.register("s", body("ab", "c")), Ok(1));
    assert_eq!(registry.register("s", body("a", "bc")), Ok(2));
    let guid = |id| registry.get(&format!("/schemas/ids/{id}")).unwrap()["guid"].clone();
    assert_eq!(guid(1), guid(2));
}

#[test]
fn each_compatibility_level_checks_the_right_directions_and_versions() {
    // In Avro, a `long` schema can read `int` data, and a `double` schema can read both. The subject's first version is
    // `double`, and its second is `int`. Each pair says whether that level accepts `long` as the next version.
    let levels = [
        ("NONE", true),
        ("BACKWARD", true),
        ("BACKWARD_TRANSITIVE", false),
        ("FORWARD", false),
        ("FORWARD_TRANSITIVE", false),
        ("FULL", false),
        ("FULL_TRANSITIVE", false),
    ];
    for (level, accepts_long) in levels {
        let mut registry = Registry::default();
        registry.set_level("s", "NONE");
        registry.register("s", avro("double")).unwrap();
        registry.register("s", avro("int")).unwrap();
        registry.set_level("s", level);
        let mut check = |name| registry.send("POST /compatibility/subjects/s/versions", avro(name));
        assert_eq!(
            check("long"),
            Ok(json!({ "is_compatible": accepts_long })),
            "{level}"
        );
        let accepts_int = !matches!(level, "BACKWARD_TRANSITIVE" | "FULL_TRANSITIVE");
        assert_eq!(
            check("int"),
            Ok(json!({ "is_compatible": accepts_int })),
            "{level}"
        );
        assert_eq!(
            registry.register("s", avro("long")).is_ok(),
            accepts_long,
            "{level}"
        );
    }
}

#[test]
fn a_json_type_cannot_be_added_but_one_that_was_added_blocks_no_later_version() {
    let schema = |text: &str| json!({"schemaType": "JSON", "schema": text});
    let typed = || schema(r#"{"type":"object","required":[]}"#);
    let mut registry = Registry::default();
    registry
        .register("s", schema(r#"{"required":[]}"#))
        .unwrap();
    assert!(registry.register("s", typed()).is_err());
    registry.set_level("s", "NONE");
    registry.register("s", typed()).unwrap();
    registry.set_level("s", "BACKWARD_TRANSITIVE");
    registry
        .register(
            "s",
            schema(r#"{"type":"object","required":[],"title":"t"}"#),
        )
        .unwrap();
}

#[test]
fn a_refusal_names_the_level_the_version_and_the_field() {
    let mut registry = Registry::default();
    registry.register("s", record("R", &["int"])).unwrap();
    let outcome = registry.decide("POST /subjects/s/versions", &record("R", &["int", "int"]));
    let body = String::from_utf8(outcome.body).unwrap();
    let rule = "READER_FIELD_MISSING_DEFAULT_VALUE at f1";
    for part in [
        "40901",
        "BACKWARD",
        "version 1",
        rule,
        "the new schema's field",
        "add a default",
    ] {
        assert!(body.contains(part), "{body}");
    }
    assert!(
        !body.contains("reader") && !body.contains("writer"),
        "{body}"
    );
}

#[test]
fn a_referenced_version_stays_as_long_as_its_referrer_is_readable() {
    let mut registry = Registry::default();
    registry.register("M", record("M", &["int"])).unwrap();
    assert_eq!(registry.register("s", referring("R", "M", -1)), Ok(2));
    assert_eq!(
        registry.get("/subjects/M/versions/1/referencedby"),
        Ok(json!([2]))
    );
    assert_eq!(registry.delete("/subjects/M"), Err(42206));
    assert_eq!(registry.delete("/subjects/M/versions/1"), Err(42206));
    registry.delete("/subjects/s").unwrap();
    registry.delete("/subjects/M").unwrap();
    assert_eq!(registry.delete("/subjects/M?permanent=true"), Err(42206));
    assert_eq!(registry.set_mode("M", "IMPORT"), Err(42205));
    assert_eq!(registry.register("t", referring("R", "M", 1)), Err(42201));

    assert_eq!(registry.register("M", record("M", &["int"])), Ok(1));
    assert_eq!(
        registry.get("/subjects/M/versions?deleted=true"),
        Ok(json!([1, 2]))
    );
    registry.delete("/subjects/s?permanent=true").unwrap();
    assert_eq!(
        registry.delete("/subjects/M/versions/1?permanent=true"),
        Ok(json!(1))
    );
}

#[test]
fn a_lookup_finds_a_schema_whose_references_are_inline() {
    let mut registry = Registry::default();
    registry.register("M", record("M", &[])).unwrap();
    registry.register("s", referring("R", "M", 1)).unwrap();
    let inner = json!({ "type": "record", "name": "M", "fields": [] });
    let outer =
        json!({ "type": "record", "name": "R", "fields": [{ "name": "f0", "type": inner }] });
    let found = registry.send("POST /subjects/s", json!({ "schema": outer.to_string() }));
    assert_eq!(found.unwrap()["id"], 2);
    assert_eq!(registry.send("POST /subjects/s", avro("int")), Err(40403));
    assert_eq!(registry.send("POST /subjects/t", avro("int")), Err(40401));
}

#[test]
fn settings_outlast_a_soft_delete_but_not_a_permanent_one() {
    for url in ["/subjects/s", "/subjects/s/versions/1"] {
        let mut registry = Registry::default();
        registry.set_level("s", "full");
        registry.register("s", avro("int")).unwrap();
        assert!(matches!(
            registry.delete(&format!("{url}?permanent=true")),
            Err(40405 | 40407)
        ));
        registry.delete(url).unwrap();
        assert_eq!(
            registry.get("/config/s"),
            Ok(json!({ "compatibilityLevel": "FULL" }))
        );
        assert_eq!(registry.get("/schemas/ids/1").unwrap()["deleted"], true);
        assert_eq!(registry.get("/subjects?deletedOnly=true"), Ok(json!(["s"])));
        registry.delete(&format!("{url}?permanent=True")).unwrap();
        assert_eq!(registry.get("/config/s"), Err(40408));
        assert_eq!(registry.get("/schemas/ids/1"), Err(40403));
        assert_eq!(registry.state.bytes(), 0);
    }
}

#[test]
fn read_only_mode_refuses_changes_and_returns_registered_schemas() {
    let mut registry = Registry::default();
    registry.register("s", avro("int")).unwrap();
    registry.set_mode("", "READONLY").unwrap();
    assert_eq!(registry.register("s", avro("int")), Ok(1));
    assert_eq!(registry.register("s", avro("long")), Err(42205));
    assert_eq!(registry.delete("/subjects/s"), Err(42205));
    assert_eq!(
        registry.send("PUT /config/s", json!({ "normalize": true })),
        Err(42205)
    );
    assert_eq!(registry.register(":.x:s", avro("int")), Ok(1));
    registry.set_mode("s", "READWRITE").unwrap();
    assert_eq!(registry.register("s", avro("long")), Ok(2));
    registry.set_mode("", "READONLY_OVERRIDE").unwrap();
    assert_eq!(registry.register("s", avro("double")), Err(42205));
    registry.delete("/mode?recursive=true").unwrap();
    assert_eq!(registry.get("/mode/s"), Err(40409));
    registry.set_mode(":.__GLOBAL:", "READONLY").unwrap();
    assert_eq!(registry.register(":.x:s", avro("long")), Err(42205));
}

#[test]
fn an_import_takes_ids_and_versions_but_replaces_nothing() {
    let at = |name, id, version| with(avro(name), json!({ "id": id, "version": version }));
    let mut registry = Registry::default();
    assert_eq!(registry.register("s", at("int", 7, 3)), Err(42205));
    registry.set_mode("", "IMPORT").unwrap();
    assert_eq!(registry.register("s", at("int", 7, 3)), Ok(7));
    assert_eq!(registry.register("s", at("string", 5, 4)), Ok(5));
    assert_eq!(registry.register("t", at("long", 7, 1)), Err(42205));
    assert_eq!(registry.register("s", at("long", 8, 3)), Err(42205));
    assert_eq!(registry.register("t", avro("long")), Err(42205));
    registry.set_mode("", "READWRITE").unwrap();
    assert_eq!(registry.set_mode("", "IMPORT"), Err(42205));
    assert_eq!(registry.register("t", avro("long")), Ok(8));
}

#[test]
fn a_new_version_inherits_metadata_and_rules() {
    let mut registry = Registry::default();
    let rules = json!({ "domainRules": [{ "name": "pii", "type": "ENCRYPT" }] });
    let contract = json!({ "metadata": { "properties": { "owner": "a" } }, "ruleSet": rules });
    assert_eq!(registry.register("s", with(avro("int"), contract)), Ok(1));
    assert_eq!(registry.register("s", avro("int")), Ok(1));
    assert_eq!(registry.register("s", avro("long")), Ok(2));
    let change = json!({ "metadata": { "properties": { "owner": "b" } } });
    assert_eq!(registry.register("s", change), Ok(3));
    let latest = registry.get("/subjects/s/versions/latest").unwrap();
    assert_eq!(
        (&latest["schema"], &latest["ruleSet"]),
        (&json!("\"long\""), &rules)
    );
    let owned = registry
        .get("/subjects/s/metadata?key=owner&value=a")
        .unwrap();
    assert_eq!(owned["version"], 2);
    assert_eq!(registry.get("/schemas?ruleType=CEL"), Ok(json!([])));
}

#[test]
fn the_version_property_follows_the_version_and_does_not_hinder_a_lookup() {
    let mut registry = Registry::default();
    registry
        .register("s", with(avro("int"), json!({ "version": 1 })))
        .unwrap();
    assert_eq!(registry.register("s", avro("long")), Ok(2));
    assert_eq!(registry.register("s", avro("long")), Ok(2));
    let found = registry.send("POST /subjects/s", avro("long")).unwrap();
    assert_eq!(found["metadata"]["properties"]["confluent:version"], "2");
}

#[test]
fn a_subject_without_a_context_is_also_read_from_other_contexts() {
    let mut registry = Registry::default();
    registry.register("other", avro("int")).unwrap();
    registry
        .send("POST /contexts/x/subjects/a%2Fb/versions", avro("long"))
        .unwrap();
    assert_eq!(registry.get("/schemas/ids/1/schema"), Ok(json!("int")));
    assert_eq!(
        registry.get("/schemas/ids/1/schema?subject=a%2Fb"),
        Ok(json!("long"))
    );
    assert_eq!(
        registry.get("/subjects/a%2Fb/versions/1/schema"),
        Ok(json!("long"))
    );
    assert_eq!(registry.get("/subjects"), Ok(json!(["other", ":.x:a/b"])));
    assert_eq!(
        registry.get("/subjects?offset=1&limit=5"),
        Ok(json!([":.x:a/b"]))
    );
    assert_eq!(
        registry.get("/subjects?subjectPrefix="),
        Ok(json!(["other"]))
    );
    assert_eq!(registry.delete("/contexts/.x"), Err(42211));
    registry.purge("/subjects/:.x:a%2Fb");
    registry.delete("/contexts/.x").unwrap();
    assert_eq!(registry.get("/contexts"), Ok(json!(["."])));
    registry.compact_and_reload();
    assert_eq!(registry.register(":.x:s", avro("int")), Ok(2));
}

#[test]
fn a_stored_subject_has_the_name_under_which_it_was_registered() {
    let mut registry = Registry::default();
    for subject in [":.:a", ":.::.x:b", ":c:", "d%22%5C"] {
        registry.register(subject, avro("int")).unwrap();
    }
    assert_eq!(
        registry.get("/subjects"),
        Ok(json!([":c:", "a", "d\"\\", ":.x:b"]))
    );
    assert_eq!(registry.get("/contexts"), Ok(json!([".", ".x"])));
}

#[test]
fn bad_requests_get_their_codes() {
    let mut registry = Registry::default();
    let register = "POST /subjects/s/versions";
    let cases = [
        ("GET /nothing", Value::Null, 404),
        ("GET /subjects//versions", Value::Null, 404),
        ("PATCH /subjects", Value::Null, 405),
        ("GET /subjects/%FF/versions", Value::Null, 400),
        ("GET /subjects?limit=many", Value::Null, 400),
        ("GET /subjects/s/versions/0", Value::Null, 42202),
        ("GET /schemas/guids/x", Value::Null, 40403),
        (register, Value::Null, 422),
        (register, json!("{"), 400),
        (register, json!([]), 400),
        (register, json!({}), 42201),
        (register, avro("nothing"), 42201),
        (
            register,
            with(avro("int"), json!({ "schemaType": "XML" })),
            42201,
        ),
        (register, with(avro("int"), json!({ "ruleSet": 1 })), 42210),
        ("POST /subjects/a%0Ab/versions", avro("int"), 42208),
        ("POST /subjects/:.x:/versions", avro("int"), 42208),
        (
            "POST /compatibility/subjects/s/versions/1",
            avro("int"),
            40402,
        ),
        ("PUT /config", json!({ "compatibility": "SOME" }), 42203),
        ("PUT /config", json!({ "normalize": [] }), 400),
        ("PUT /mode", json!({ "mod": "READONLY" }), 42204),
        ("PUT /mode/s", json!({ "mode": "FORWARD" }), 42204),
    ];
    for (line, body, code) in cases {
        assert_eq!(
            registry.send(line, body.clone()),
            Err(code),
            "{line} {body}"
        );
    }
    assert!(registry.log.is_empty());
    let lenient = json!({ "references": null, "metadata": null, "ruleSet": null, "future": 1 });
    assert_eq!(registry.register("s", with(avro("int"), lenient)), Ok(1));
    assert_eq!(
        registry.get("/associations/resources/-/t?a=b"),
        Ok(json!([]))
    );
}

#[test]
fn the_server_reports_its_cluster_id_and_its_version() {
    let registry = Registry::default();
    let id = registry.get("/v1/metadata/id").unwrap();
    assert_eq!(id["scope"]["clusters"]["kafka-cluster"], "c1");
    let version = registry.get("/v1/metadata/version").unwrap();
    assert_eq!(version["version"], env!("CARGO_PKG_VERSION"));
}

#[test]
fn forward_mode_refuses_new_schemas_until_a_null_mode_clears_it() {
    let mut registry = Registry::default();
    registry.register("s", avro("int")).unwrap();
    registry.set_mode("", "FORWARD").unwrap();
    registry.reload();
    assert_eq!(registry.get("/mode"), Ok(json!({ "mode": "FORWARD" })));
    assert_eq!(registry.register("s", avro("int")), Ok(1));
    assert_eq!(registry.register("s", avro("long")), Err(42205));
    registry.send("PUT /mode", json!({ "mode": null })).unwrap();
    assert_eq!(registry.register("s", avro("long")), Ok(2));
}

#[test]
fn the_list_of_schemas_has_other_contexts_and_aliases_only_on_request() {
    let mut registry = Registry::default();
    registry.register("a", avro("int")).unwrap();
    registry.register(":.x:b", avro("int")).unwrap();
    registry
        .send("PUT /config/c", json!({ "alias": ":.x:b" }))
        .unwrap();
    let list = |query: &str| {
        let list = registry.get(&format!("/schemas?{query}")).unwrap();
        let entries = list.as_array().unwrap().iter();
        Value::from_iter(entries.map(|entry| json!([entry["subject"], entry["aliases"]])))
    };
    assert_eq!(list(""), json!([["a", null]]));
    assert_eq!(
        list("subjectPrefix=:*:"),
        json!([["a", null], [":.x:b", null]])
    );
    assert_eq!(
        list("subjectPrefix=c&aliases=true"),
        json!([[":.x:b", ["c"]]])
    );
    assert_eq!(
        list("subjectPrefix=:*:&aliases=true"),
        json!([["a", null], [":.x:b", ["c"]]])
    );
}

#[test]
fn reserved_names_apply_to_top_level_fields_and_must_stay_reserved_in_later_versions() {
    let reserving = |body: &Value, names: &str| {
        let properties = json!({ "confluent:reserved": names });
        with(
            body.clone(),
            json!({ "metadata": { "properties": properties } }),
        )
    };
    let bodies = [
        record("R", &["int"]),
        json_schema(json!({ "properties": { "f0": { "properties": { "inner": {} } } } })),
        protobuf("message M { oneof o { int32 f0 = 1; } message N { int32 inner = 1; } }"),
        protobuf("message M { map<string, int32> f0 = 1; enum E { inner = 0; } }"),
    ];
    for body in bodies {
        let mut registry = Registry::default();
        assert_eq!(registry.register("off", reserving(&body, "f0")), Ok(1));
        let config = json!({ "validateFields": true, "compatibility": "NONE" });
        registry.send("PUT /config", config).unwrap();
        assert_eq!(
            registry.register("s", reserving(&body, "x, f0")),
            Err(40901)
        );
        assert_eq!(registry.register("s", reserving(&body, "inner")), Ok(2));
        assert_eq!(registry.register("s", reserving(&body, "x")), Err(40901));
        assert_eq!(registry.register("s", reserving(&body, "x,inner")), Ok(3));
    }
}

#[test]
fn a_default_of_the_wrong_type_is_refused_only_in_a_new_version() {
    let field = json!({ "name": "a", "type": "string", "default": null });
    let schema = json!({ "type": "record", "name": "R", "fields": [field] });
    let body = json!({ "schema": schema.to_string() });
    let mut registry = Registry::default();
    assert_eq!(registry.register("s", body.clone()), Err(42201));
    registry.set_mode("s", "IMPORT").unwrap();
    registry
        .register("s", with(body.clone(), json!({ "id": 4 })))
        .unwrap();
    registry.set_mode("s", "READWRITE").unwrap();
    assert_eq!(registry.register("s", body.clone()), Ok(4));
    let lenient = json!({ "validateNewSchemas": false });
    registry.send("PUT /config/t", lenient).unwrap();
    assert_eq!(registry.register("t", body), Ok(4));
}

#[test]
fn request_rules_replace_default_rules_and_override_rules_replace_both() {
    let rules = |rules: &[(&str, &str)]| {
        let rules = rules
            .iter()
            .map(|(name, expr)| json!({ "name": name, "expr": expr }));
        json!({ "domainRules": Value::from_iter(rules) })
    };
    let mut registry = Registry::default();
    let config = json!({
        "defaultRuleSet": rules(&[("a", "default"), ("b", "default")]),
        "overrideRuleSet": rules(&[("c", "override")]),
    });
    registry.send("PUT /config/s", config).unwrap();
    let body = with(
        avro("int"),
        json!({ "ruleSet": rules(&[("b", "own"), ("c", "own")]) }),
    );
    assert_eq!(registry.register("s", body.clone()), Ok(1));
    assert_eq!(registry.register("s", body), Ok(1));
    assert_eq!(registry.register("s", avro("int")), Ok(1));
    let merged = rules(&[("a", "default"), ("b", "own"), ("c", "override")]);
    assert_eq!(registry.get("/schemas/ids/1").unwrap()["ruleSet"], merged);

    assert_eq!(registry.register("t", avro("int")), Ok(2));
    let empty = with(avro("int"), json!({ "ruleSet": rules(&[]) }));
    assert_eq!(registry.register("u", empty.clone()), Ok(2));
    assert_eq!(registry.send("POST /subjects/t", empty).unwrap()["id"], 2);
}

#[test]
fn a_compatibility_group_compares_with_its_own_latest_version() {
    let major = |name, major| {
        with(
            avro(name),
            json!({ "metadata": { "properties": { "major": major } } }),
        )
    };
    let mut registry = Registry::default();
    registry
        .send("PUT /config", json!({ "compatibilityGroup": "major" }))
        .unwrap();
    assert_eq!(registry.register("s", major("int", 1)), Ok(1));
    assert_eq!(registry.register("s", major("string", 2)), Ok(2));
    assert_eq!(registry.register("s", major("bytes", 1)), Err(40901));
    assert_eq!(registry.register("s", major("long", 1)), Ok(3));
}

#[test]
fn the_lenient_policy_lets_an_open_object_gain_a_property() {
    let object = |properties| json_schema(json!({ "type": "object", "properties": properties }));
    let grown = object(json!({ "a": { "type": "string" }, "b": { "type": "string" } }));
    let mut registry = Registry::default();
    registry
        .register("s", object(json!({ "a": { "type": "string" } })))
        .unwrap();
    assert_eq!(registry.register("s", grown.clone()), Err(40901));
    let policy = |name| json!({ "compatibilityPolicy": name });
    assert_eq!(registry.send("PUT /config/s", policy("lax")), Err(42203));
    registry.send("PUT /config/s", policy("lenient")).unwrap();
    assert_eq!(registry.register("s", grown), Ok(2));
}
