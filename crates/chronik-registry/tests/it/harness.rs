//! A registry with its log in memory.

use std::collections::BTreeMap;

use chronik_registry::{Environment, Outcome, Record, Request, State, access, respond};
use serde_json::{Value, json};

#[derive(Default)]
pub(crate) struct Registry {
    pub(crate) state: State,
    pub(crate) log: Vec<(i64, Record)>,
    next_offset: i64,
    /// The topics that the client may not read.
    pub(crate) denied: Vec<&'static str>,
    /// The topics that the client may not write.
    pub(crate) read_only: Vec<&'static str>,
}

impl Registry {
    /// Returns the outcome of a request without appending its records. `line` is a method and a URL.
    pub(crate) fn decide(&self, line: &str, body: &Value) -> Outcome {
        let request = request(line, body);
        let environment = Environment {
            cluster_id: "c1",
            may_read: &|topic| !self.denied.contains(&topic),
            may_write: &|topic| !self.read_only.contains(&topic),
            validates_payloads: &|_, _| false,
        };
        let outcome = respond(&self.state, &request, environment);
        assert!(outcome.records.is_empty() || (access(&request).writes && outcome.status < 300));
        outcome
    }

    /// Sends a request and appends its records. Returns the response body, or the error code.
    pub(crate) fn send(&mut self, line: &str, body: Value) -> Result<Value, u64> {
        let outcome = self.decide(line, &body);
        let result = result(&outcome);
        self.append(outcome.records);
        result
    }

    pub(crate) fn get(&self, url: &str) -> Result<Value, u64> {
        result(&self.decide(&format!("GET {url}"), &Value::Null))
    }

    pub(crate) fn delete(&mut self, url: &str) -> Result<Value, u64> {
        self.send(&format!("DELETE {url}"), Value::Null)
    }

    pub(crate) fn purge(&mut self, url: &str) {
        self.delete(url).unwrap();
        self.delete(&format!("{url}?permanent=true")).unwrap();
    }

    /// Registers a schema and returns its id.
    pub(crate) fn register(&mut self, subject: &str, body: Value) -> Result<i64, u64> {
        let response = self.send(&format!("POST /subjects/{subject}/versions"), body)?;
        Ok(response["id"].as_i64().unwrap())
    }

    pub(crate) fn set_level(&mut self, scope: &str, level: &str) {
        let body = json!({ "compatibility": level });
        self.send(&format!("PUT /config/{scope}"), body).unwrap();
    }

    pub(crate) fn set_mode(&mut self, scope: &str, mode: &str) -> Result<Value, u64> {
        self.send(&format!("PUT /mode/{scope}"), json!({ "mode": mode }))
    }

    pub(crate) fn append(&mut self, records: impl IntoIterator<Item = Record>) {
        for record in records {
            let offset = self.next_offset;
            self.state
                .apply(offset, Some(&record.key), record.value.as_deref());
            // The invariant check reads every version, so it is skipped for large states.
            if self.state.version_count() < 100 {
                self.state.check_invariants();
            }
            self.log.push((offset, record));
            self.next_offset += 1;
        }
    }

    /// Appends one record per line. A line is a key, a space and a value, or only a key for a tombstone.
    pub(crate) fn append_lines(&mut self, lines: &str) {
        self.append(lines.lines().map(|line| {
            let end = line.find("} ").map_or(line.len(), |index| index + 1);
            Record {
                key: line[..end].into(),
                value: line.get(end + 1..).map(Into::into),
            }
        }));
    }

    /// Compacts the first `count` records as the log cleaner does, and removes their tombstones too.
    pub(crate) fn compact(&mut self, count: usize) {
        let tail = self.log.split_off(count.min(self.log.len()));
        let keys = self
            .log
            .iter()
            .map(|(offset, record)| (record.key.clone(), *offset));
        let last: BTreeMap<_, _> = keys.collect();
        self.log
            .retain(|(offset, record)| last[&record.key] == *offset && record.value.is_some());
        self.log.extend(tail);
    }

    /// Loads the state from the log, as a new leader does.
    pub(crate) fn reload(&mut self) {
        self.state = State::default();
        for (offset, record) in &self.log {
            self.state
                .apply(*offset, Some(&record.key), record.value.as_deref());
        }
    }

    pub(crate) fn compact_and_reload(&mut self) {
        self.compact(usize::MAX);
        self.reload();
    }
}

/// Builds a request. A `body` that is a JSON string is sent verbatim, without quotes.
pub(crate) fn request(line: &str, body: &Value) -> Request {
    let (method, url) = line.split_once(' ').unwrap();
    let (path, query) = url.split_once('?').unwrap_or((url, ""));
    Request {
        method: method.to_owned(),
        path: path.to_owned(),
        query: query.to_owned(),
        body: match body {
            Value::Null => Vec::new(),
            Value::String(text) => text.clone().into(),
            other => other.to_string().into(),
        },
        now_ms: 1_700_000_000_000,
    }
}

pub(crate) fn result(outcome: &Outcome) -> Result<Value, u64> {
    if outcome.status == 204 {
        return Ok(Value::Null);
    }
    let body: Value = serde_json::from_slice(&outcome.body).unwrap();
    if outcome.status == 200 {
        return Ok(body);
    }
    let code = body["error_code"].as_u64().unwrap();
    assert!(code.to_string().starts_with(&outcome.status.to_string()));
    assert!(body["message"].is_string() && body.as_object().unwrap().len() == 2);
    Err(code)
}

/// A body with an Avro primitive.
pub(crate) fn avro(primitive: &str) -> Value {
    json!({ "schema": format!("\"{primitive}\"") })
}

/// A body with a proto3 file.
pub(crate) fn protobuf(text: &str) -> Value {
    json!({ "schemaType": "PROTOBUF", "schema": format!("syntax = \"proto3\"; {text}") })
}

/// A body with a JSON Schema.
pub(crate) fn json_schema(schema: Value) -> Value {
    json!({ "schemaType": "JSON", "schema": schema.to_string() })
}

/// A body with an Avro record that has a field of each type.
pub(crate) fn record(name: &str, types: &[&str]) -> Value {
    let fields = types.iter().enumerate();
    let fields: Vec<_> = fields
        .map(|(index, name)| json!({ "name": format!("f{index}"), "type": name }))
        .collect();
    json!({ "schema": json!({ "type": "record", "name": name, "fields": fields }).to_string() })
}

/// Adds the fields of `more` to `body`.
pub(crate) fn with(mut body: Value, more: Value) -> Value {
    let Value::Object(more) = more else {
        panic!("{more} is not an object");
    };
    body.as_object_mut().unwrap().extend(more);
    body
}

/// A body with an Avro record `name` that has one field of the type `target`. It references the subject named `target`.
pub(crate) fn referring(name: &str, target: &str, version: i32) -> Value {
    let reference = json!({ "name": target, "subject": target, "version": version });
    with(
        record(name, &[target]),
        json!({ "references": [reference] }),
    )
}
