//! The schema registry's records and REST requests, in any order. The included file has the
//! properties, which a test also checks.

#![no_main]

#[path = "../../../crates/chronik-registry/tests/it/fuzz/registry.rs"]
mod registry;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    registry::check(input);
});
