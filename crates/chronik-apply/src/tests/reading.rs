//! Tests which input the reader accepts, and its error messages.

use expect_test::expect;

use super::*;

#[test]
fn an_error_names_its_line_and_the_likely_key() {
    let texts = [
        "# nothing\n",
        "topic:\n  a: {}",
        "topics:\n  a:\n    partitons: 3",
        "topics:\n  a: {}\n  'a': {}",
        "topics: {a: {}}\n---\ntopics: {a: {}}",
        "topics:\n  a:\n    partitions: 1\n    Partitions: 2",
        "topics:\n  - a",
        "topics:\n  a b: {}",
        "topics:\n  a: {partitions: 0}",
        "topics:\n  a: {config: {retention.ms: 3M}}",
        "topics:\n  a: {config: {cleanup.policy: compact,delete}}",
        "topics:\n  a:\n\tpartitions: 1",
        "topics:\n  a: {partitions: {{ count }}}",
        "topics: !include other.yaml",
        "users:\n  a:\n    password: hunter2",
        "users:\n  a:\n    acls:\n      - topic: *\n",
        "users:\n  a:\n    acls:\n      - {topic: t, allow: writ}",
        "users:\n  a:\n    acls:\n      - {allow: read}",
        "users:\n  a:\n    acls:\n      - {topic: t, group: g, allow: producer}",
        "users:\n  a: {password: {env: A}}\n  User:a: {password: {env: B}}",
        "quotas:\n  - {producer_byte_rate: 1MB}",
        "schemas:\n  a: {file: a.avsc}",
        "schemas:\n  a: {schema: '\"int\"', references: {name: a, subject: a}}",
        "x-a: &a [*a]",
        "{apiVersion: kafka.strimzi.io/v1, kind: KafkaTopic, metadata: {name: a}, spec: {configs: {}}}",
    ];
    expect![[r#"
        the files declare nothing: they have no KafkaTopic, no KafkaUser, and none of topics, users, principals, quotas, schemas, registry, groups, cluster
        f.yaml:1: unknown key "topic"; did you mean topics?
        f.yaml:3: unknown key "partitons"; did you mean partitions?
        f.yaml:3: duplicate key "a", first in line 2
        f.yaml:3: topic a is already listed at f.yaml:1
        f.yaml:4: duplicate key "partitions", first in line 3
        f.yaml:1: expected `NAME: VALUE` entries, not a list
        f.yaml:2: Topic name is invalid: 'a b' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'
        f.yaml:2: "0" is not a whole number above 0, or is too large
        f.yaml:2: retention.ms: unknown unit "M"; use ms, s, m, h, d or w
        f.yaml:2: delete has no value; between braces, write a list as [compact, delete]
        f.yaml:3: invalid YAML: tabs disallowed within this context (block indentation)
        f.yaml:2: a key must be a single value; templates such as {{ name }} are not expanded
        f.yaml:1: YAML tags are not supported; put a text that starts with ! in quotes
        f.yaml:3: write `password: {file: PATH}` or `password: {env: VARIABLE}`; the file never has the password itself
        f.yaml:4: invalid YAML: while scanning an anchor or alias, did not find expected alphabetic or numeric character; write a wildcard in quotes, as "*"
        f.yaml:4: unknown value "writ"; did you mean write?
        f.yaml:4: the rule needs one of topic, group, cluster, transactional_id, delegation_token, user_principal
        f.yaml:4: the rule needs `allow` or `deny` with an operation on its group
        f.yaml:3: User:a already has another password; it is first listed at f.yaml:2
        f.yaml:2: a quota needs user, client_id or ip, or a default such as `default_user: true`
        f.yaml:2: cannot read a.avsc
        f.yaml:2: the references of a form a cycle, or are over 100 deep
        f.yaml:1: an alias is inside its own anchor
        f.yaml:1: unknown key "configs"; did you mean config?"#]].assert_eq(&texts.map(|text| read(text).unwrap_err()).join("\n"));
}

#[test]
fn size_depth_and_aliases_are_bounded() {
    let chain = |width| {
        String::from_iter(
            (1..99).map(|n| format!("x-{n}: &a{n} [{}]\n", format!("*a{},", n - 1).repeat(width))),
        )
    };
    let names = format!("[{}]", "t,".repeat(100));
    for (text, cause) in [
        (format!("x-0: &a0 a\n{}", chain(9)), "aliases expanded"),
        (format!("x-0: &a0 a\n{}", chain(1)), "nested more than 32"),
        ("- ".repeat(100_000), "nested more than 32"),
        ("[".repeat(100_000), "f.yaml:1"),
        (format!("- [{}]", "a,".repeat(600_000)), "punctuation marks"),
        (
            format!("# JSON\n{{\"x-a\": [{}]}}", "a,".repeat(600_000)),
            "declare nothing",
        ),
        ("#".repeat(33 << 20), "larger than 32 MiB"),
        (
            format!(
                "users:\n  a:\n    acls:\n    - topic: {names}\n      allow: producer\n      host: {}",
                "h".repeat(300_000)
            ),
            "64 MiB",
        ),
    ] {
        let error = read(&text).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn a_no_break_space_is_named() {
    let error = read("topics:\n  a:\n    partitions:\u{a0}6\n    replicas: 3").unwrap_err();
    assert!(error.ends_with("line 3 has a no-break space"), "{error}");
}

#[test]
fn a_merge_key_supplies_what_a_mapping_lacks() {
    let text = "x-big: &big {partitions: 12, replicas: 3}\ntopics: {a: {replicas: 2, <<: *big}}";
    assert_eq!(
        plan(text, &State::default()),
        "+ topic a: partitions 12, replicas 2"
    );
}

#[test]
fn strimzi_resources_are_read_and_ignored_fields_are_reported() {
    let text = "
apiVersion: kafka.strimzi.io/v1beta2
kind: KafkaTopic
metadata: {name: orders-v1, labels: {strimzi.io/cluster: main}}
spec: {topicName: Orders_v1, partitions: 6, config: {retention.ms: 7200000}}
---
apiVersion: v1
kind: List
items:
  - {apiVersion: v1, kind: Secret, stringData: {password: hunter2}}
  - apiVersion: kafka.strimzi.io/v1
    kind: KafkaTopic
    metadata: {name: legacy, annotations: {strimzi.io/managed: 'false'}}
  - apiVersion: kafka.strimzi.io/v1
    kind: KafkaUser
    metadata: {name: billing}
    spec:
      authentication: {type: scram-sha-512, password: {valueFrom: {}}}
      template: {}
  - apiVersion: kafka.strimzi.io/v1
    kind: KafkaUser
    metadata: {name: shop}
    spec:
      authentication: {type: tls}
      quotas: {producerByteRate: 1048576}
      authorization:
        type: simple
        acls:
          - {resource: {type: transactionalId, name: shop-, patternType: prefix}, operations: [Write, Describe]}
          - {resource: {type: cluster}, operation: IdempotentWrite, type: deny, host: 10.0.0.1}
---
";
    expect![[r#"
        + topic Orders_v1: partitions 6, retention.ms 2h
        ~ quota user=CN=shop: producer_byte_rate (default) -> 1048576
        + acl User:CN=shop: deny idempotent_write on cluster from 10.0.0.1
        + acl User:CN=shop: allow write on transactional_id prefix shop-
        + acl User:CN=shop: allow describe on transactional_id prefix shop-
        + password billing: SCRAM-SHA-512
        note: f.yaml:2: left out of KafkaTopic orders-v1: metadata.labels
        note: f.yaml:10: left out: a resource of the kind Secret
        note: f.yaml:11: left out: KafkaTopic legacy, because of its annotation strimzi.io/managed
        note: f.yaml:14: left out of KafkaUser billing: spec.template, spec.authentication.password
        note: f.yaml:20: left out of KafkaUser shop: issuing the certificate of CN=shop"#]]
    .assert_eq(&plan(text, &State::default()));
}
