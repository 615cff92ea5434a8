//! Checks the properties of the fuzz targets `schemas` and `registry` on their seeds and on a fixed series of small
//! mutations of the seeds. `CHRONIK_MUTATIONS` sets the number of mutations.

mod registry;
mod schemas;

use std::panic::catch_unwind;

const REGISTRY: [&str; 2] = [
    include_str!("fuzz/seeds/registry/records"),
    include_str!("fuzz/seeds/registry/requests"),
];

/// Boundary values for the parsers, which mutations substitute for words of a seed.
const WORDS: [&str; 14] = [
    "",
    "0",
    "-1",
    "1e400",
    "0.5",
    "2147483647",
    "9223372036854775808",
    "null",
    "true",
    "[]",
    "{}",
    "\\u0000",
    "\u{e4}",
    "%2F",
];

#[test]
fn a_changed_avro_schema_or_payload_is_refused_or_read_back() {
    mutate_schema(include_str!("fuzz/seeds/schemas/avro"));
}

#[test]
fn a_changed_json_schema_or_payload_is_refused_or_read_back() {
    mutate_schema(include_str!("fuzz/seeds/schemas/json"));
}

#[test]
fn a_changed_proto2_schema_or_payload_is_refused_or_read_back() {
    mutate_schema(include_str!("fuzz/seeds/schemas/proto2"));
}

#[test]
fn a_changed_proto3_schema_or_payload_is_refused_or_read_back() {
    mutate_schema(include_str!("fuzz/seeds/schemas/proto3"));
}

#[test]
fn changed_records_and_requests_get_well_formed_responses() {
    for seed in REGISTRY {
        assert_eq!(registry::check(seed.as_bytes()), 0, "{seed}");
        mutate(seed, 100, |input| _ = registry::check(input));
    }
}

fn mutate_schema(seed: &str) {
    assert_eq!(
        schemas::check(seed.as_bytes()),
        2,
        "both values of a seed are valid"
    );
    mutate(seed, 150, |input| _ = schemas::check(input));
}

fn mutate(seed: &str, count: usize, check: fn(&[u8])) {
    let count = std::env::var("CHRONIK_MUTATIONS").map_or(count, |count| count.parse().unwrap());
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || b"$_.-".contains(byte);
    let tokens = seed
        .as_bytes()
        .chunk_by(|byte, other| is_word(byte) && is_word(other));
    let tokens: Vec<_> = tokens.collect();
    let words: Vec<_> = (0..tokens.len())
        .filter(|index| is_word(&tokens[*index][0]))
        .collect();
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut random_below = |limit: usize| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        (state % limit as u64) as usize
    };
    let mut failures = Vec::new();
    for _ in 0..count {
        let mut input: Vec<_> = tokens.iter().map(|token| token.to_vec()).collect();
        for _ in 0..=random_below(2) {
            let word = words[random_below(words.len())];
            let token = random_below(tokens.len());
            match random_below(8) {
                0..=3 => input[word] = tokens[words[random_below(words.len())]].to_vec(),
                4 | 5 => input[word] = WORDS[random_below(WORDS.len())].into(),
                6 => input[token] = tokens[random_below(tokens.len())].to_vec(),
                _ => input[token].push(random_below(256) as u8),
            }
        }
        let mut input = input.concat();
        // Append random bytes to the last line of the seed. In a schema seed, that line lists byte edits, which the
        // check applies to the encoded payloads.
        input.extend((0..2 * random_below(4)).map(|_| random_below(256) as u8));
        if catch_unwind(|| check(&input)).is_err() {
            failures.push(input.escape_ascii().to_string());
        }
    }
    assert!(
        failures.is_empty(),
        "the inputs were:\n{}",
        failures.join("\n")
    );
}
