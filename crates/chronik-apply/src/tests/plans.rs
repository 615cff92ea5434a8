//! Tests the changes that are planned between a file and a cluster, and their order.

use chronik_client::ScramMechanism::{Sha256, Sha512};
use chronik_client::Secret;
use chronik_types::Principal;
use expect_test::expect;

use super::*;

#[test]
fn a_topic_never_has_a_default_that_was_not_meant_for_it() {
    let cluster = state("
cluster: {config: {log.retention.ms: 7d, min.insync.replicas: 2}}
topics: {absent: {}, compacted: {config: {cleanup.policy: compact}}, gives-up: {config: {retention.ms: 30d}}, \
keeps: {}}");
    let text = "
cluster: {config: {log.retention.ms: 30d}}
topics: {a-new: {}, compacted: {}, gives-up: {}, keeps: {config: {retention.ms: 7d}}}";
    expect![[r#"
        ~ topic keeps: retention.ms (default) -> 7d
        ~ cluster: log.retention.ms 7d -> 30d
        ~ topic compacted: cleanup.policy compact -> (default)
        ~ topic gives-up: retention.ms 30d -> (default)
        + topic a-new
        note: the cluster keeps min.insync.replicas, which is not listed
        note: topics that are not listed, and stay: absent"#]]
    .assert_eq(&plan(text, &cluster));
}

#[test]
fn equivalent_spellings_and_operational_settings_are_not_drift() {
    let cluster = state("
quotas: {ip: '0:0:0:0:0:0:0:1', connection_creation_rate: 5}
topics:
  a:
    config: {cleanup.policy: 'compact,delete', min.cleanable.dirty.ratio: 0.5, preallocate: true, segment.bytes: \
    1048576,
      leader.replication.throttled.replicas: '*', chronik.table.resume: other}");
    let text = "
quotas: {ip: '::1', connection_creation_rate: 5.0}
topics: {a: {config: {cleanup.policy: 'compact, delete', min.cleanable.dirty.ratio: .50, preallocate: True, \
segment.bytes: 1MiB}}}";
    assert_eq!(plan(text, &cluster), "");
}

#[test]
fn dangerous_changes_are_risks_and_impossible_ones_are_problems() {
    let cluster = state("topics: {a: {partitions: 2, replicas: 3}, b: {partitions: 2}}");
    let text = "
topics: {a: {partitions: 3, replicas: 2}, b: {partitions: 1}}
cluster: {config: {retention.ms: 1d, ssl.key.password: hunter2}}
users: {a: {acls: {topic: 'secret-*', deny: all}}}";
    expect![[r#"
        ~ cluster: retention.ms (default) -> (hidden), ssl.key.password (default) -> (hidden)
        ~ topic a: partitions 2 -> 3
        ~ topic a: replicas 3 -> 2
        + acl User:a: deny all on topic secret-*
        problem: f.yaml:3: retention.ms is not a setting of the cluster; did you mean log.retention.ms?
        problem: f.yaml:2: topic b has 2 partitions, and cannot go down to 1
        problem: f.yaml:4: this ACL matches no request: no topic has * in its name; use a prefix without it, or the literal name *
        risk: with 3 partitions instead of 2, keys of a move to other partitions, which breaks their order
        risk: with a replication factor of 2 instead of 3, a survives fewer failures
        note: the replicas of a move in the background; `chronik cluster moves` shows the progress"#]].assert_eq(&plan(text, &cluster));
}

#[test]
fn omitting_the_table_setting_of_a_topic_needs_a_confirmation() {
    let cluster = state("topics: {a: {config: {chronik.table: append}}}");
    assert!(plan("topics: {a}", &cluster).contains("risk: a lists no chronik.table"));
    assert!(!plan("topics: {a: {config: {chronik.table: off}}}", &cluster).contains("risk"));
}

#[test]
fn a_node_without_a_registry_leaves_out_schemas_and_their_validation() {
    let mut spec = read(
        "topics: {a: {config: {confluent.value.schema.validation: true}}}\nschemas: \
                         {a-value: {schema: '\"int\"'}}",
    )
    .unwrap();
    spec.fit_to(crate::DevelopmentNode::default());
    let expected = "+ topic a\nnote: left out on this node for development: confluent.value.schema.validation, schemas";
    assert_eq!(
        transcript(&Plan::new(
            &spec,
            &State::default(),
            &Caller::default(),
            false
        )),
        expected
    );
}

#[test]
fn only_listed_users_lose_acls_and_only_after_all_additions() {
    let cluster = state(
        "
users:
  a: {acls: [{topic: old, allow: read}, {topic: hidden, deny: all}, {group: g, allow: read}]}
  emptied: {acls: {topic: old, allow: write}}
  unlisted: {acls: {topic: old, allow: write}}",
    );
    let text = "users: {emptied: {}, a: {acls: [{topic: '*', group: g, allow: read}, {topic: secret, deny: all}]}}";
    expect![[r#"
        + acl User:a: deny all on topic secret
        + acl User:a: allow read on topic *
        - acl User:a: allow read on topic old
        - acl User:emptied: allow write on topic old
        - acl User:a: deny all on topic hidden
        note: principals that are not listed, and keep their ACLs: User:unlisted"#]]
    .assert_eq(&plan(text, &cluster));
}

#[test]
fn the_caller_is_never_locked_out() {
    let me = "me: {acls: {cluster: true, allow: alter}}";
    let other = "other: {acls: {cluster: true, allow: all}}";
    let all = "'*': {acls: {cluster: true, allow: all}}";
    // Each case is: the ACLs before, the file, the caller, whether access may be open, and whether the file is refused.
    for (before, text, caller, is_open, is_refused) in [
        (me, "me: {}", Some("me"), false, true),
        (me, "me: {}", None, false, true),
        (me, "me: {}", Some("other"), false, false),
        (
            me,
            "me: {acls: {cluster: true, allow: all}}",
            None,
            false,
            false,
        ),
        (
            me,
            "me: {acls: {cluster: true, allow: alter, host: 10.0.0.1}}",
            Some("me"),
            false,
            true,
        ),
        (
            me,
            "'*': {acls: {cluster: true, deny: describe}}",
            Some("me"),
            false,
            true,
        ),
        (all, "'*': {}", Some("me"), false, true),
        (all, &format!("'*': {{}}, {me}"), Some("me"), false, false),
        ("", other, Some("me"), true, true),
        ("", other, Some("me"), false, false),
        ("", &format!("{me}, {other}"), Some("me"), true, false),
    ] {
        let mut caller = Caller {
            principal: caller.map(Principal::user),
            may_rely_on_open_access: is_open,
            ..Caller::default()
        };
        let spec = read(&format!("users: {{{text}}}")).unwrap();
        let cluster = state(&format!("users: {{{before}}}"));
        assert_eq!(
            Plan::new(&spec, &cluster, &caller, false).problems.len(),
            usize::from(is_refused),
            "{before} to {text}"
        );
        caller.is_super_user = true;
        assert!(
            Plan::new(&spec, &cluster, &caller, false)
                .problems
                .is_empty()
        );
    }
}

#[test]
fn with_open_access_the_first_acl_hides_a_topic_and_the_last_exposes_it() {
    let cluster = state(
        "topics: {orders}\nusers: {a: {acls: {topic: [pay, logs.a], allow: read}}, b: {acls: {topic: logs, prefixed: \
         true, allow: read}}}",
    );
    let spec = read("topics: {orders}\nusers: {a: {acls: {topic: orders, allow: read}}}").unwrap();
    let caller = Caller {
        principal: Some(Principal::user("ci")),
        may_rely_on_open_access: true,
        ..Caller::default()
    };
    expect![[r#"
        + acl User:a: allow read on topic orders
        - acl User:a: allow read on topic logs.a
        - acl User:a: allow read on topic pay
        problem: f.yaml:1: this could lock out User:ci, as which this command runs; the files must allow it DESCRIBE on TOPIC orders
        risk: these lose their last ACL, which opens them to every client where allow.everyone.if.no.acl.found is true: topic pay
        note: principals that are not listed, and keep their ACLs: User:b"#]].assert_eq(&transcript(&Plan::new(&spec, &cluster, &caller, false)));
}

#[test]
fn a_caller_with_a_token_may_depend_on_any_groups_role() {
    let cluster = state("principals: {Group:ops: {acls: {role: admin}}}");
    let spec = read("principals: {Group:ops: {acls: {role: editor}}}").unwrap();
    for may_have_groups in [false, true] {
        let caller = Caller {
            principal: Some(Principal::user("ci")),
            may_have_groups,
            ..Caller::default()
        };
        assert_eq!(
            Plan::new(&spec, &cluster, &caller, false).problems.len(),
            usize::from(may_have_groups)
        );
    }
}

#[test]
fn a_password_is_written_only_if_its_login_has_failed() {
    let mut cluster = state(
        "users: {same: &both {mechanisms: [scram-sha-256, scram-sha-512]}, changed: *both, untried: *both}",
    );
    cluster
        .logins
        .insert("same".to_owned(), [(Sha512, true)].into());
    cluster
        .logins
        .insert("changed".to_owned(), [(Sha256, false)].into());
    let mut spec = read(
        "users: {same: &any {password: {env: A}}, changed: *any, untried: *any, new: *any, \
                         only-acls: {}}",
    )
    .unwrap();
    spec.load_passwords(|_, _| Ok(Some(Secret::new("hunter2"))));
    let caller = Caller {
        principal: Some(Principal::user("changed")),
        logs_in_with_password: true,
        ..Caller::default()
    };
    expect![[r#"
        ~ password changed: SCRAM-SHA-512, SCRAM-SHA-256
        + password new: SCRAM-SHA-256, SCRAM-SHA-512
        problem: f.yaml:1: this would change the password of changed, with which this command logs in; change it with `chronik user set-password changed` first
        note: users whose passwords are not compared, because this listener takes no SCRAM login of theirs (--reset-passwords sets them): untried"#]].assert_eq(&transcript(&Plan::new(&spec, &cluster, &caller, false)));
    assert_eq!(
        Plan::new(&spec, &cluster, &Caller::default(), true)
            .changes
            .len(),
        3
    );
}

#[test]
fn a_user_whose_creation_was_interrupted_gets_its_second_credential() {
    let mut cluster = state("users: {half: &one {mechanisms: scram-sha-256}, meant: *one}");
    cluster
        .logins
        .extend(["half", "meant"].map(|user| (user.to_owned(), [(Sha256, true)].into())));
    let mut spec = read(
        "users: {half: {password: {env: A}}, meant: {password: {env: A}, mechanisms: \
                         scram-sha-256}}",
    )
    .unwrap();
    spec.load_passwords(|_, _| Ok(Some(Secret::new("hunter2"))));
    expect!["+ password half: SCRAM-SHA-512"].assert_eq(&transcript(&Plan::new(
        &spec,
        &cluster,
        &Caller::default(),
        false,
    )));
}

#[test]
fn two_teams_grant_rights_to_one_user() {
    let team = |key: &str, topic: &str, allow: &str| {
        format!("---\nusers: {{analytics: {{{key}: {{topic: {topic}, allow: {allow}}}}}}}\n")
    };
    let mut cluster = state(&(team("acls", "a", "read") + &team("acls", "b", "read")));
    assert_eq!(
        plan(&team("acls", "a", "read"), &cluster),
        "- acl User:analytics: allow read on topic b"
    );
    cluster
        .acls
        .extend(state("users: {analytics: {acls: {topic: a, deny: write}}}").acls);
    assert_eq!(plan(&team("grants", "a", "read"), &cluster), "");
    assert_eq!(plan("users: {analytics: {grants: []}}", &cluster), "");
    assert_eq!(
        plan(&team("grants", "a", "[]"), &cluster),
        "- acl User:analytics: allow read on topic a"
    );
}
