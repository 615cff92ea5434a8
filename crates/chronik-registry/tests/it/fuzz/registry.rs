//! Properties that hold for any records of `_schemas` and any requests. The fuzz target `registry` includes this file.
//!
//! Each line of an input is one of:
//!
//! ```text
//! {KEY} VALUE       a record; without a value, a tombstone
//! METHOD URL BODY   a request, whose records are appended
//! ```

use std::collections::BTreeMap;

use chronik_registry::{Environment, Outcome, Record, Request, State, access, respond};
use serde_json::Value;

/// Panics if a property does not hold. Returns how many requests were refused.
pub(crate) fn check(input: &[u8]) -> usize {
    let mut state = State::default();
    let mut log = Vec::new();
    let mut refused_count = 0;
    let mut has_foreign_records = false;
    for line in input
        .split(|byte| *byte == b'\n')
        .filter(|line| !line.is_empty())
    {
        let (head, rest) = split(line, b' ');
        if line.starts_with(b"{") {
            has_foreign_records = true;
            let key = head.to_vec();
            let value = (!rest.is_empty()).then(|| rest.to_vec());
            append(&mut state, &mut log, Record { key, value });
            continue;
        }
        let outcome = send(&state, head, rest);
        refused_count += usize::from(outcome.status >= 400);
        for record in outcome.records {
            append(&mut state, &mut log, record);
            assert_eq!(
                state.write_block(),
                None,
                "the registry reads its own records"
            );
        }
    }
    let listing = list(&state);
    if !has_foreign_records {
        assert_eq!(list(&compacted(&log)), listing, "after compaction");
    }
    refused_count
}

fn send(state: &State, method: &[u8], rest: &[u8]) -> Outcome {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let (url, body) = split(rest, b' ');
    let (path, query) = split(url, b'?');
    let request = Request {
        method: text(method),
        path: text(path),
        query: text(query),
        body: body.to_vec(),
        now_ms: 1,
    };
    let may_write = access(&request).writes;
    let environment = Environment {
        cluster_id: "c",
        may_read: &|_| true,
        may_write: &|_| true,
        validates_payloads: &|_, name| name.len() % 2 == 0,
    };
    let outcome = respond(state, &request, environment);
    assert!(outcome.records.is_empty() || (may_write && outcome.status < 300));
    if outcome.status >= 400 {
        let error: BTreeMap<String, Value> =
            serde_json::from_slice(&outcome.body).expect("an error is an object");
        assert!(error.len() == 2 && error["error_code"].is_u64() && error["message"].is_string());
    }
    outcome
}

/// Lists every version in every context.
fn list(state: &State) -> Value {
    let outcome = send(state, b"GET", b"/schemas?deleted=true&subjectPrefix=:*:");
    serde_json::from_slice(&outcome.body).expect("a listing is JSON")
}

fn append(state: &mut State, log: &mut Vec<Record>, record: Record) {
    state.apply(log.len() as i64, Some(&record.key), record.value.as_deref());
    state.check_invariants();
    log.push(record);
}

/// Returns the state that a new leader loads after compaction has kept only the last value of each key.
fn compacted(log: &[Record]) -> State {
    let records = || (0..).zip(log);
    let last: BTreeMap<_, _> = records()
        .map(|(offset, record)| (&record.key, offset))
        .collect();
    let mut state = State::default();
    for (offset, Record { key, value }) in records() {
        if last[key] == offset && value.is_some() {
            state.apply(offset, Some(key), value.as_deref());
            state.check_invariants();
        }
    }
    state
}

fn split(bytes: &[u8], separator: u8) -> (&[u8], &[u8]) {
    match bytes.iter().position(|byte| *byte == separator) {
        Some(index) => (&bytes[..index], &bytes[index + 1..]),
        None => (bytes, &[]),
    }
}
