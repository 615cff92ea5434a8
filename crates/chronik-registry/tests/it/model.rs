//! Runs random requests, failovers in the middle of a write, and compaction, and compares the state with the responses
//! that clients received.

use std::collections::BTreeMap;

use proptest::prelude::*;
use serde_json::{Value, json};

use crate::harness::{Registry, result, with};

const SUBJECTS: [&str; 4] = ["a", "b", ":.x:a", ":.x:b"];
const ALL_VERSIONS: &str = "/schemas?subjectPrefix=:*:&deleted=true";

#[derive(Clone, Debug)]
enum Step {
    /// A write request. If `committed` is set, the leader fails after that many records and sends no response.
    Write {
        subject: usize,
        action: Action,
        committed: Option<usize>,
    },
    /// Compacts this many records, and loads the state again.
    Compact(usize),
}

#[derive(Clone, Debug)]
enum Action {
    Register(u8),
    /// Imports the schema with this number under an explicit id, which is too high to collide with an id that a
    /// registration assigns.
    Import(u8),
    DeleteSubject {
        is_permanent: bool,
    },
    DeleteVersion {
        version: u8,
        is_permanent: bool,
    },
    SetMode(&'static str),
}

fn step() -> impl Strategy<Value = Step> {
    let action = prop_oneof![
        5 => (0..8u8).prop_map(Action::Register),
        1 => (0..3u8).prop_map(Action::Import),
        3 => any::<bool>().prop_map(|is_permanent| Action::DeleteSubject { is_permanent }),
        3 => (1..4u8, any::<bool>())
            .prop_map(|(version, is_permanent)| Action::DeleteVersion { version, is_permanent }),
        1 => Just(Action::SetMode("IMPORT")),
        2 => Just(Action::SetMode("READWRITE")),
    ];
    let committed = proptest::option::weighted(0.15, 0..3usize);
    let write = (0..SUBJECTS.len(), action, committed);
    prop_oneof![
        8 => write.prop_map(|(subject, action, committed)| Step::Write { subject, action, committed }),
        1 => (0..60usize).prop_map(Step::Compact),
    ]
}

fn request(subject: &str, action: &Action) -> (String, Value) {
    let fixed =
        |size: u8| json!({ "schema": format!(r#"{{"type":"fixed","name":"F","size":{size}}}"#) });
    let versions = format!("/subjects/{subject}/versions");
    match *action {
        Action::Register(size) => (format!("POST {versions}"), fixed(size + 1)),
        Action::Import(size) => {
            let id = json!({ "id": 1000 * (i32::from(size) + 1) });
            (format!("POST {versions}"), with(fixed(size + 1), id))
        }
        Action::DeleteSubject { is_permanent } => (
            format!("DELETE /subjects/{subject}?permanent={is_permanent}"),
            Value::Null,
        ),
        Action::DeleteVersion {
            version,
            is_permanent,
        } => (
            format!("DELETE {versions}/{version}?permanent={is_permanent}"),
            Value::Null,
        ),
        Action::SetMode(mode) => (format!("PUT /mode/{subject}"), json!({ "mode": mode })),
    }
}

/// Returns everything that a client can read.
fn visible(registry: &Registry) -> Vec<Result<Value, u64>> {
    let lists = [
        ALL_VERSIONS,
        "/schemas?subjectPrefix=:*:",
        "/subjects",
        "/contexts",
    ]
    .map(str::to_owned);
    let urls = lists
        .into_iter()
        .chain(SUBJECTS.map(|subject| format!("/mode/{subject}")));
    urls.map(|url| registry.get(&url)).collect()
}

fn run(steps: &[Step]) {
    let mut registry = Registry::default();
    registry.set_level(":.__GLOBAL:", "NONE");
    // The schema of every id that a client could see, by context.
    let mut seen: BTreeMap<(bool, i64), Value> = BTreeMap::new();
    for step in steps {
        match step {
            Step::Compact(count) => {
                let before = (visible(&registry), registry.state.bytes());
                registry.compact(*count);
                registry.reload();
                assert_eq!((visible(&registry), registry.state.bytes()), before);
            }
            Step::Write {
                subject,
                action,
                committed,
            } => {
                let subject = SUBJECTS[*subject];
                let (line, body) = request(subject, action);
                let outcome = registry.decide(&line, &body);
                let response = result(&outcome);
                let mode = registry.get(&format!("/mode/{subject}?defaultToGlobal=true"));
                let is_import = mode.unwrap()["mode"] == "IMPORT";
                let code = response.as_ref().err().copied();
                match action {
                    Action::Register(_) if !is_import => assert_eq!(code, None, "{line}"),
                    Action::Import(_) if is_import => assert_eq!(code, None, "{line}"),
                    Action::Register(_) | Action::Import(_) => {
                        assert!(matches!(code, None | Some(42205)), "{line}: {code:?}");
                    }
                    _ => assert!(outcome.status < 500, "{line}: {code:?}"),
                }
                registry.append(
                    outcome
                        .records
                        .into_iter()
                        .take(committed.unwrap_or(usize::MAX)),
                );
                if let (None, Ok(response), true) = (committed, response, line.starts_with("POST"))
                {
                    let url = format!("/subjects/{subject}/versions/{}", response["version"]);
                    let stored = registry.get(&url).unwrap();
                    assert_eq!(
                        (&stored["id"], &stored["schema"]),
                        (&response["id"], &body["schema"])
                    );
                }
            }
        }
        let versions = registry.get(ALL_VERSIONS).unwrap();
        for version in versions.as_array().unwrap() {
            let subject = version["subject"].as_str().unwrap();
            let id = &version["id"];
            let key = (subject.starts_with(':'), id.as_i64().unwrap());
            let first = seen.entry(key).or_insert_with(|| version["schema"].clone());
            let by_id = registry
                .get(&format!("/schemas/ids/{id}?subject={subject}"))
                .unwrap();
            assert_eq!((&version["schema"], &by_id["schema"]), (&*first, &*first));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn an_id_keeps_its_schema_and_compaction_changes_nothing_visible(
        steps in proptest::collection::vec(step(), 1..120),
    ) {
        run(&steps);
    }
}
