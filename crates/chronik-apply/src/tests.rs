//! Tests reading, planning and exporting without a cluster.

mod plans;
mod reading;

use std::path::Path;

use chronik_types::CollectBTree;

use crate::spec::Settings;
use crate::state::{Overrides, State, TopicState};
use crate::{Caller, Export, Plan, Reader, Spec, json_schema};

fn read(text: &str) -> Result<Spec, String> {
    let mut reader = Reader::new(|path| Err(format!("cannot read {}", path.display())));
    reader.add(Path::new("f.yaml"), text)?;
    reader.finish()
}

/// The state of a cluster that has exactly what `text` declares.
fn state(text: &str) -> State {
    let spec = read(text).unwrap();
    let overrides = |settings: &Settings| -> Overrides {
        settings
            .iter()
            .map(|(name, setting)| (name.clone(), Some(setting.value.clone())))
            .collect_btree()
    };
    let mut state = State {
        is_chronik: true,
        ..State::default()
    };
    for (name, topic) in &spec.topics {
        let replicas = vec![
            topic.value.replicas.unwrap_or(1) as usize;
            topic.value.partitions.unwrap_or(1) as usize
        ];
        state.topics.insert(
            name.clone(),
            TopicState {
                replicas,
                settings: overrides(&topic.value.settings),
                inherited: Overrides::new(),
            },
        );
    }
    for (user, account) in spec.logins() {
        state.users.insert(
            user.to_owned(),
            account
                .value
                .mechanisms
                .iter()
                .map(|mechanism| (*mechanism, 4096))
                .collect_btree(),
        );
    }
    state.cluster.extend(
        spec.cluster
            .iter()
            .flat_map(|cluster| overrides(&cluster.value)),
    );
    state.groups.extend(
        spec.groups
            .iter()
            .map(|(name, group)| (name.clone(), overrides(&group.value))),
    );
    state.acls.extend(
        spec.accounts
            .values()
            .flat_map(|account| account.value.acls.keys().cloned()),
    );
    state.quotas.extend(
        spec.quotas
            .into_iter()
            .map(|(entity, limits)| (entity, limits.value)),
    );
    state
}

fn transcript(plan: &Plan) -> String {
    let mut lines = Vec::from_iter(plan.summaries().iter().map(ToString::to_string));
    for (label, texts) in [
        ("problem", &plan.problems),
        ("risk", &plan.risks),
        ("note", &plan.notes),
    ] {
        lines.extend(texts.iter().map(|text| format!("{label}: {text}")));
    }
    lines.join("\n")
}

fn plan(text: &str, state: &State) -> String {
    transcript(&Plan::new(
        &read(text).unwrap(),
        state,
        &Caller::default(),
        false,
    ))
}

const EVERYTHING: &str = r#"
cluster: {config: {log.retention.ms: 2w}}
topics:
  no: {partitions: 2, config: {cleanup.policy: [compact, delete], retention.bytes: 9223372036854775807}}
  007: {replicas: 3, config: {min.cleanable.dirty.ratio: 0.25, unclean.leader.election.enable: false}}
  1e3:
  null: {}
groups:
  "a: \"b\" #c\n\e[31m\u2028": {config: {share.release.backoff.mode: off}}
users:
  "*": {acls: [{topic: [null, 007], allow: describe}]}
  CN=o'hara, O=Café: {acls: [{cluster: true, allow: describe-configs, host: "::1"}]}
  User:User:odd: {mechanisms: scram-sha-512, acls: [{group: "<<", prefixed: true, allow: read, deny: delete}]}
principals:
  Group:ops: {acls: [{transactional_id: "*", allow: producer}]}
quotas:
  - {default_user: true, client_id: yes, producer_byte_rate: 1.5MiB, request_percentage: 12.5}
"#;

#[test]
fn an_export_keeps_every_name_and_plans_nothing_on_its_cluster() {
    let cluster = state(EVERYTHING);
    let export = Export::new(&cluster);
    expect_test::expect![[r#"
        cluster:
          config:
            log.retention.ms: 14d
        groups:
          "a: \"b\" #c\n\U0000001b[31m\U00002028":
            config:
              share.release.backoff.mode: 'off'
        principals:
          'Group:ops':
            acls:
              - {transactional_id: '*', allow: [write, describe]}
        quotas:
          - {client_id: 'yes', default_user: true, producer_byte_rate: 1572864, request_percentage: 12.5}
        topics:
          '007':
            partitions: 1
            replicas: 3
            config:
              min.cleanable.dirty.ratio: 0.25
              unclean.leader.election.enable: false
          '1e3':
            partitions: 1
            replicas: 1
          'no':
            partitions: 2
            replicas: 1
            config:
              cleanup.policy: 'compact,delete'
              retention.bytes: '9223372036854775807'
          'null':
            partitions: 1
            replicas: 1
        users:
          '*':
            acls:
              - {topic: '007', allow: [describe]}
              - {topic: 'null', allow: [describe]}
          'CN=o''hara, O=Café':
            acls:
              - {host: '::1', cluster: true, allow: [describe_configs]}
          'User:User:odd':
            acls:
              - {group: '<<', prefixed: true, allow: [read], deny: [delete]}
            mechanisms: [SCRAM-SHA-512]"#]].assert_eq(&export.to_yaml());
    for text in [
        export.to_yaml(),
        serde_json::to_string(&export.document).unwrap(),
    ] {
        assert!(
            Plan::new(&read(&text).unwrap(), &cluster, &Caller::default(), false)
                .changes
                .is_empty()
        );
        assert_eq!(Export::new(&state(&text)).document, export.document);
    }
    assert_eq!(
        plan(&Export::new(&State::default()).to_yaml(), &State::default()),
        ""
    );
}

#[test]
fn the_json_schema_takes_an_export_and_refuses_misspelt_keys() {
    let validator = jsonschema::validator_for(&json_schema()).unwrap();
    let text = serde_json::to_string(&Export::new(&state(EVERYTHING)).document).unwrap();
    validator
        .validate(&serde_json::from_str(&text).unwrap())
        .unwrap();
    for word in [
        "topics",
        "partitions",
        "cleanup.policy",
        "log.retention.ms",
        "prefixed",
        "describe",
        "client_id",
    ] {
        assert!(
            !validator.is_valid(&serde_json::from_str(&text.replace(word, &word[1..])).unwrap()),
            "{word}"
        );
    }
}

/// The digests must stay stable across releases. Otherwise a node that applies the files at startup would treat every
/// item as changed.
#[tokio::test]
async fn the_item_digests_of_level_22_do_not_change() {
    let mut spec = read(
        r#"
cluster: {config: {log.retention.ms: 2w}}
topics: {t: {partitions: 2, replicas: 3, config: {retention.ms: 1d}}}
groups: {g: {}}
quotas: {user: u, producer_byte_rate: 1MB}
schemas: {s: {schema: '"int"', type: avro, compatibility: full, references: {name: a, subject: b}}}
users: {u: {password: {env: P}, acls: {topic: t, allow: read}}}"#,
    )
    .unwrap();
    spec.load_passwords(|_, _| Ok(Some(chronik_client::Secret::new("secret"))));
    expect_test::expect![[r#"
        {
            "06c0acd5b9dc": "pc5aafb656ae2",
            "0b23db460ad9": "2fbfe86cf7fd",
            "1186342e0154": "3",
            "1d5c49ddfd13": "*",
            "207bf988f813": "*",
            "207bf988f81384d650436468": "a29c711daee5",
            "374f3e3e7c36": "*",
            "374f3e3e7c3604dbd6d571cc": "8852ad307919",
            "3feb58aba0bf": "2",
            "60c10c6e72dd": "FULL",
            "b0e2426804e8": "*",
            "b0e2426804e8c1b623bf316294db5a157dfb": "p",
            "e6b1018aaa13": "*",
            "e6b1018aaa13bae79b75a6f2": "2f7f0a049fb3",
            "fe3c707a3864": "1",
        }
    "#]]
    .assert_debug_eq(&spec.items("salt").await);
}
