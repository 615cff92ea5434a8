//! Tests with malformed requests. The decoder must reject every request that Kafka rejects. For the malformed requests
//! that Kafka accepts, a table records the decoder's behaviour. No request may cause a large allocation.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use chronik_protocol::Limits;
use expect_test::expect;

use crate::vectors::{codec, load, parts};

/// Groups labels such as `truncated-at-17` and `trailing-16-bytes` by their first word.
fn class(label: &str) -> &str {
    ["truncated", "trailing"]
        .into_iter()
        .find(|class| label.starts_with(class))
        .unwrap_or(label)
}

#[test]
fn requests_that_kafka_rejects_are_rejected_and_the_rest_match_the_table() {
    let mut accepted: BTreeMap<String, [usize; 2]> = BTreeMap::new();
    let vectors = load("hostile");
    assert_eq!(vectors.len(), 3875);
    for vector in &vectors {
        let (name, version, bytes) = parts(vector);
        let label = vector["label"].as_str().unwrap();
        let result = codec(name)(bytes.clone(), version, Limits::default());
        let charged = result.as_ref().map_or(0, |decoded| decoded.charged);
        assert!(
            charged <= 128 * bytes.len(),
            "{name} v{version} {label}: {charged} bytes"
        );
        if vector["kafka"] != "accepts" {
            assert!(result.is_err(), "{name} v{version} {label} must be refused");
            continue;
        }
        let [taken, refused] = accepted.entry(class(label).to_owned()).or_default();
        match result {
            Ok(decoded) => {
                assert_eq!(
                    Some(decoded.left as u64),
                    vector["left"].as_u64(),
                    "{name} {label}"
                );
                *taken += 1;
            }
            Err(_) => *refused += 1,
        }
    }
    let mut table = String::from("Kafka accepts: we accept, refuse\n");
    for (class, [taken, refused]) in accepted {
        let _ = writeln!(table, "{class}: {taken}, {refused}");
    }
    expect![[r#"
        Kafka accepts: we accept, refuse
        array-count-negative-2: 0, 3
        array-count-negative-2-last: 0, 1
        array-count-negative-lowest: 0, 3
        array-count-negative-lowest-last: 0, 1
        array-count-varint-2^32-1-last: 0, 3
        bytes-length-negative-2-as-null: 0, 1
        bytes-length-negative-as-null: 0, 1
        string-length-negative-2: 0, 2
        string-length-negative-2-as-null: 0, 6
        string-length-negative-as-null: 0, 16
        string-length-negative-lowest: 0, 2
        string-length-varint-2^32-1: 0, 1
        trailing: 266, 0
    "#]]
    .assert_eq(&table);
}

/// Even a test vector that the decoder rejects must not cause a large allocation. Decoding with a tight memory limit
/// must therefore give the same result as decoding with the default limit.
#[test]
fn a_false_count_is_detected_before_memory_is_charged() {
    for vector in load("hostile") {
        let (name, version, bytes) = parts(&vector);
        let limits = Limits {
            memory_max: 128 * bytes.len(),
            ..Limits::default()
        };
        let free = codec(name)(bytes.clone(), version, Limits::default()).map(|d| d.debug);
        let tight = codec(name)(bytes, version, limits).map(|d| d.debug);
        assert_eq!(free, tight, "{name} v{version} {}", vector["label"]);
    }
}
