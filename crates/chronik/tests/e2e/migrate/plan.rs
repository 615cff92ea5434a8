//! `chronik migrate plan` and `status`.

use serde_json::{Value, json};

use super::{AUTHORIZER, Pair};

/// Returns the names listed by the only finding whose text contains `part`.
#[track_caller]
fn names(plan: &Value, is_blocker: bool, part: &str) -> Value {
    let findings = plan["findings"].as_array().unwrap().iter();
    let mut found = findings.filter(|finding| finding["text"].as_str().unwrap().contains(part));
    let finding = found.next().unwrap_or_else(|| panic!("{part}: {plan:#}"));
    assert_eq!(
        (&finding["blocker"], found.next()),
        (&json!(is_blocker), None),
        "{plan:#}"
    );
    finding["names"].clone()
}

#[test]
fn a_plan_names_what_stops_a_move_and_changes_nothing() {
    let pair = Pair::with(AUTHORIZER, AUTHORIZER);
    let source = &pair.source;
    let target = &pair.target;
    for topic in ["orders", "secret", "taken", "locked"] {
        pair.fill(topic, "a\n");
    }
    source.run("topic alter orders --config min.insync.replicas=2", "");
    source.run(
        "group reset-offsets billing --topic orders --to earliest --execute",
        "",
    );
    target.run("topic create taken", "");
    let password = pair.dirs[2].path().join("password");
    std::fs::write(&password, "a password").unwrap();
    for (node, user) in [(source, "alice"), (source, "bob"), (target, "bob")] {
        node.run(
            &format!("user create {user} --password-file {}", password.display()),
            "",
        );
    }
    for (node, resource) in [
        (source, "--topic secret"),
        (target, "--topic locked"),
        (target, "--group billing"),
    ] {
        let principal = "acl add --principal User:ANONYMOUS";
        node.run(&format!("{principal} --operation all {resource}"), "");
        node.run(
            &format!("{principal} --deny --operation read {resource}"),
            "",
        );
    }
    let state = || [source, target].map(|node| node.run("topic list --internal", ""));
    let before = state();

    let plan = pair.run("plan --json --rate 1kB").json(1);
    assert_eq!(names(&plan, true, "not a copy"), json!(["taken"]));
    assert_eq!(
        names(&plan, true, "source's user lacks Read"),
        json!(["secret"])
    );
    assert_eq!(
        names(&plan, true, "target's user lacks Read on the topic"),
        json!(["locked"])
    );
    assert_eq!(
        names(&plan, true, "lacks Read on the group"),
        json!(["billing"])
    );
    assert_eq!(names(&plan, false, "passwords"), json!(["alice"]));
    assert_eq!(
        names(&plan, false, "min.insync.replicas is 1 instead of 2"),
        json!(["orders"])
    );
    assert_eq!(names(&plan, false, "2 ACLs"), json!([]));
    let bytes = plan["topics"][0]["bytes"].as_u64().unwrap();
    assert!(
        bytes > 60 && plan["bytes"] == 4 * bytes && plan["time_ms"] == 1000,
        "{plan:#}"
    );
    assert_eq!(state(), before);

    target.run(
        "acl remove --deny --principal User:ANONYMOUS --operation read --group billing",
        "",
    );
    pair.fails(
        "plan orders --replication-factor 2",
        "the move has 1 blocker",
    );
    pair.succeeds("copy orders --once --allow-open-target");
    let plan = pair.run("plan orders --json").json(0);
    assert_eq!(
        json!([plan["bytes"], plan["topics"][0]["copied_bytes"]]),
        json!([0, bytes])
    );
}

#[test]
fn the_status_has_each_state_and_needs_no_source() {
    let pair = Pair::new();
    for topic in ["behind", "conflict", "deleted", "new", "promoted"] {
        pair.fill(topic, "a\n");
    }
    pair.target.run("topic create conflict", "");
    pair.target.run("topic create own", "");
    pair.succeeds("copy behind deleted --once");
    pair.succeeds("promote promoted --idle 0");
    pair.source.run("produce behind", "b\nc\n");
    pair.source.run("topic delete deleted", "");
    let rows = |status: Value| {
        let topics = status["topics"].as_array().unwrap().iter();
        Value::from_iter(topics.map(|topic| json!([topic["topic"], topic["state"], topic["lag"]])))
    };
    let expected = json!([
        ["behind", "importing", 2],
        ["conflict", "conflict", null],
        ["deleted", "source-deleted", null],
        ["new", "not-copied", null],
        ["promoted", "promoted", 0],
    ]);
    assert_eq!(rows(pair.run("status --json").json(0)), expected);
    pair.fails("status behind typo", "found in neither cluster: typo");
    let listed: Value = serde_json::from_str(
        &chronik_testkit::http::get_ok(&pair.target.http, "/api/v1/topics").unwrap(),
    )
    .unwrap();
    let importing = listed["items"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|topic| topic["importing"] == true);
    assert_eq!(
        importing.map(|topic| &topic["name"]).collect::<Vec<_>>(),
        ["behind", "deleted"]
    );

    let words = format!("migrate status --json --from {}", pair.source.kafka);
    pair.source.kill();
    let status: Value = serde_json::from_str(&pair.target.run(&words, "")).unwrap();
    assert!(
        status["warnings"][0]
            .to_string()
            .contains("the lag is unknown"),
        "{status}"
    );
    assert!(status["topics"][0]["newest_record_ms"].is_i64(), "{status}");
    let expected = json!([
        ["behind", "importing", null],
        ["deleted", "importing", null],
        ["promoted", "promoted", null],
    ]);
    assert_eq!(rows(status), expected);
}
