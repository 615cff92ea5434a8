//! Properties that hold for any schema and payload. The fuzz target `schemas` includes this file.
//!
//! A form feed separates the parts of an input:
//!
//! ```text
//! format  the first byte: A for Avro, P for Protobuf, anything else for JSON Schema
//! schema  may refer to the next part by the name `other`
//! other   a second schema
//! values  any number, each read as a payload and as JSON to encode
//! edits   pairs of a position and a byte, written over each encoded value
//! ```

use chronik_schema::json::Json;
use chronik_schema::wire::Framed;
use chronik_schema::{Format, Import, Schema};

/// Panics if a property does not hold. Returns how many values were encoded.
pub(crate) fn check(input: &[u8]) -> usize {
    let parts: Vec<_> = input.split(|byte| *byte == b'\x0c').collect();
    let [format, text, other, values @ .., edits] = &parts[..] else {
        return 0;
    };
    let format = match format.first() {
        Some(b'A') => Format::Avro,
        Some(b'P') => Format::Protobuf,
        _ => Format::Json,
    };
    let other = Import {
        name: "other".to_owned(),
        text: String::from_utf8_lossy(other).into_owned(),
    };
    let second = parse(format, &other.text, &[]);
    let imports = Vec::from_iter(second.is_some().then_some(other));
    let Some(schema) = parse(format, &String::from_utf8_lossy(text), &imports) else {
        return 0;
    };
    if let Some(second) = second {
        _ = schema.incompatibilities(&second);
        _ = second.lenient_incompatibilities(&schema);
    }
    let mut encoded_count = 0;
    for value in values {
        _ = Framed::split(None, value);
        check_payload(&schema, value);
        let Ok(mut payload) = schema.encode(&String::from_utf8_lossy(value), None) else {
            continue;
        };
        encoded_count += 1;
        assert_eq!(
            schema.validate(&payload),
            Ok(()),
            "what was encoded is valid"
        );
        check_payload(&schema, &payload);
        for [position, byte] in edits.as_chunks().0 {
            if let Some(position) = usize::from(*position).checked_rem(payload.len()) {
                payload[position] = *byte;
                check_payload(&schema, &payload);
                check_payload(&schema, &payload[..position]);
            }
        }
    }
    encoded_count
}

/// Parses a schema, and checks that each of its printed forms parses again, prints the same, and is compatible with the
/// schema.
fn parse(format: Format, text: &str, imports: &[Import]) -> Option<Schema> {
    let schema = Schema::parse(format, text, imports).ok()?;
    let reparse = |text: &str| {
        let again = Schema::parse(format, text, imports);
        let again = again.unwrap_or_else(|cause| panic!("{cause}, in the printed {text}"));
        if let Ok(findings) = again.incompatibilities(&schema) {
            assert_eq!(findings, [], "with the printed {text}");
        }
        again
    };
    let again = reparse(schema.canonical());
    assert_eq!(again.canonical(), schema.canonical());
    assert!(again.is_equivalent(&schema));
    let normalized = schema.normalized();
    assert_eq!(reparse(&normalized).normalized(), normalized);
    if let Some(descriptor) = schema.serialized() {
        reparse(&descriptor);
    }
    _ = schema.check_new();
    if let Ok(Some(text)) = schema.resolved() {
        let alone = Schema::parse(format, &text, &[]);
        alone.unwrap_or_else(|cause| panic!("{cause}, in the resolved {text}"));
    }
    Some(schema)
}

/// Checks that a payload decodes to valid JSON, and that the JSON of a valid payload is unchanged by encoding and
/// decoding it again.
fn check_payload(schema: &Schema, payload: &[u8]) {
    let is_valid = schema.validate(payload).is_ok();
    let Ok(text) = schema.decode(payload) else {
        return;
    };
    Json::parse(&text).unwrap_or_else(|cause| panic!("{cause}, in the decoded {text}"));
    // The JSON does not name its Protobuf message type, so only the first message type can make the round trip.
    if is_valid && (schema.format() != Format::Protobuf || payload.starts_with(&[0])) {
        let encoded = schema.encode(&text, None);
        let encoded = encoded.unwrap_or_else(|cause| panic!("{cause}, in the decoded {text}"));
        assert_eq!(schema.decode(&encoded), Ok(text));
    }
}
