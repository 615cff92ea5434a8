//! Checks that messages written by Kafka decode to the expected values and re-encode to the same bytes.

use std::collections::BTreeSet;

use chronik_protocol::Limits;
use serde_json::Value;

use crate::debug_form;
use crate::vectors::{codec, load, parts, unhex};

/// The encoded size in bytes of a test vector's unknown tagged fields. The preceding tag count is not included, because
/// it takes one byte whether or not these fields are present.
fn unknown_bytes(vector: &Value) -> usize {
    let varint = |value: usize| (usize::BITS - (value | 1).leading_zeros()).div_ceil(7) as usize;
    let unknown = vector["unknown"].as_array().map_or(&[][..], Vec::as_slice);
    let sizes = unknown.iter().map(|field| {
        let data = unhex(&field["hex"]).len();
        varint(field["tag"].as_u64().unwrap() as usize) + varint(data) + data
    });
    sizes.sum()
}

fn check(file: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for vector in load(file) {
        let (name, version, bytes) = parts(&vector);
        let what = format!("{name} v{version} {}", vector["kind"]);
        let decoded = codec(name)(bytes.clone(), version, Limits::default())
            .unwrap_or_else(|e| panic!("{what}: {e}"));
        assert_eq!(decoded.left, 0, "{what}");
        match unknown_bytes(&vector) {
            0 => assert!(
                decoded.encoded == bytes,
                "{what}: {bytes:x} became {:x}",
                decoded.encoded
            ),
            unknown => assert_eq!(decoded.encoded.len() + unknown, bytes.len(), "{what}"),
        }
        if vector["kind"] == "default" {
            assert_eq!(decoded.default_encoded, Ok(bytes), "{what}");
        }
        let actual = debug_form::parse(&decoded.debug);
        let default = debug_form::parse(&decoded.default);
        debug_form::compare(&actual, &vector["json"], &default)
            .unwrap_or_else(|e| panic!("{what}: {e}"));
        names.insert(name.to_owned());
    }
    names
}

#[test]
fn requests_are_read_and_written_as_kafka_does() {
    assert_eq!(check("requests").len(), 77);
}

#[test]
fn responses_are_read_and_written_as_kafka_does() {
    assert_eq!(check("responses").len(), 77);
}

#[test]
fn headers_and_stored_records_are_read_and_written_as_kafka_does() {
    assert_eq!(check("records").len(), 47);
}
