//! Fuzzes the schema registry with records and REST requests in any order. The included file defines the properties,
//! which a regular test also checks.

#![no_main]

#[path = "../../../crates/chronik-registry/tests/it/fuzz/registry.rs"]
mod registry;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    registry::check(input);
});
