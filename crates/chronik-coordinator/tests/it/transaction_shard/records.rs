//! Stored samples of `__transaction_state`, written by Kafka 4.3.1's serializer.

use bytes::Bytes;
use chronik_coordinator::ReplayError;
use chronik_types::{Principal, TransactionResult, TransactionVersion};

use super::*;

const KEY: &str = "00000003617070";
/// Record values in version 1, for the states Empty, Ongoing, PrepareCommit (with a new producer id) and
/// CompleteCommit.
const VALUES: [&str; 4] = [
    "000100000000000000017ffe00002710000000000000000003e8ffffffffffffffff00",
    "000100000000000000017ffe00002710010202740300000000000000010000000000000003e800000000000003e800",
    "000100000000000000017fff000027100202027403000000000000000100000000000000\
     03e800000000000003e80400080000000000000001010800000000000000020202000203027ffe",
    "000100000000000000027ffe00002710040100000000000003e800000000000003e8020008000000000000000102020002",
];
const ONGOING_V0: &str = "000000000000000000017ffe000027100100000001000174\
    00000002000000000000000100000000000003e800000000000003e8";

fn bytes(hex: &str) -> Bytes {
    let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(byte).collect()
}

fn read(value: Bytes) -> Result<Option<TransactionMetadata>, ReplayError> {
    let mut shard = TransactionShard::new(settings(0));
    shard.replay(Some(&bytes(KEY)), Some(&value))?;
    Ok(shard.get(ID).cloned())
}

#[test]
fn a_transaction_is_stored_as_kafka_stores_it() {
    let mut coordinator = Coordinator::new(settings(32_766));
    let producer = producer(1, 32_766);
    let version = TransactionVersion::V1;
    coordinator.advance(Duration::from_secs(1));
    coordinator.call(ID, init(None));
    let partitions = vec![partition(0), partition(1)];
    coordinator.call(
        ID,
        Operation::Add {
            producer,
            partitions,
            version,
        },
    );
    assert_eq!(read(bytes(ONGOING_V0)), Ok(coordinator.metadata().cloned()));
    let result = TransactionResult::Commit;
    let version = TransactionVersion::V2;
    coordinator.call(
        ID,
        Operation::End {
            producer,
            result,
            version,
        },
    );
    coordinator.write_markers();
    let expected = VALUES.map(|value| Record {
        key: bytes(KEY),
        value: Some(bytes(value)),
    });
    assert_eq!(coordinator.log, expected);
    coordinator.fail_over();
}

#[test]
fn a_truncated_record_or_an_unknown_state_is_an_error() {
    let whole = bytes(VALUES[2]);
    for length in 0..whole.len() {
        assert!(read(whole.slice(..length)).is_err(), "{length} bytes");
    }
    let mut unknown = whole.to_vec();
    unknown[16] = 9;
    assert_eq!(
        read(unknown.into()),
        Err(ReplayError::UnknownTransactionState(9))
    );
}

#[test]
fn the_owner_is_stored_in_a_tagged_field_of_its_own() {
    // This is `VALUES[0]` with the tagged field 10000 instead of an empty list of tags.
    const OWNED: &str = "000100000000000000017ffe00002710000000000000000003e8ffffffffffffffff01904e08e8edf629434feb50";
    let mut coordinator = Coordinator::new(settings(32_766));
    coordinator.owner = Owner::of(&Principal::user("alice"));
    coordinator.advance(Duration::from_secs(1));
    coordinator.call(ID, init(None));
    assert_eq!(coordinator.log[0].value, Some(bytes(OWNED)));
    assert_eq!(
        read(bytes(OWNED)).unwrap().unwrap().owner,
        coordinator.owner
    );
}

#[test]
fn a_stored_imported_id_is_read() {
    let value = "00014000000000000007000300002710040100000000000003e800000000000001f401914e080000000000000007";
    let metadata = read(bytes(value)).unwrap().unwrap();
    assert_eq!(metadata.producer, producer(1 << 62 | 7, 3));
    assert_eq!(metadata.source_id.map(|id| id.get()), Some(7));
}
