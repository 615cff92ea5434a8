//! Helpers for the Avro tests. The JSON in these tests uses `'` in place of `"`.

mod compatibility;
mod payloads;
mod round_trips;
mod text;

use crate::{Format, Import, Invalid, Schema};

fn quoted(text: &str) -> String {
    text.replace('\'', "\"")
}

fn parse_with(text: &str, imports: &[impl AsRef<str>]) -> Result<Schema, Invalid> {
    let imports = imports.iter().map(|text| Import {
        name: "other".to_owned(),
        text: quoted(text.as_ref()),
    });
    Schema::parse(Format::Avro, &quoted(text), &imports.collect::<Vec<_>>())
}

fn parse(text: &str) -> Result<Schema, Invalid> {
    parse_with(text, &[""; 0])
}

fn schema(text: &str) -> Schema {
    parse(text).unwrap_or_else(|cause| panic!("{text:.500}: {cause}"))
}

fn record(name: &str, fields: &str) -> String {
    format!("{{'type':'record','name':'{name}','fields':[{fields}]}}")
}

/// Returns a record `R` with the single field `a`. `rest` is the field's type, optionally followed by more attributes.
fn field(rest: &str) -> String {
    record("R", &format!("{{'name':'a','type':{rest}}}"))
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, Invalid>, expected: &str) {
    let cause = result.expect_err(expected).to_string();
    assert!(cause.contains(expected), "{cause}");
}
