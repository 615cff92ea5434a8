//! Fuzzes Avro, Protobuf and JSON schemas with their payloads: parsing, printing, comparing, validating, decoding and
//! encoding. The included file defines the properties, which a regular test also checks.

#![no_main]

#[path = "../../../crates/chronik-registry/tests/it/fuzz/schemas.rs"]
mod schemas;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    schemas::check(input);
});
