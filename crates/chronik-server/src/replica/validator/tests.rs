//! Judging batches: what one request may cost.

use chronik_protocol::{BatchBuilder, TimestampType, set_max_timestamp};
use chronik_types::{TopicName, Uuid};

use super::*;
use crate::testing::rules;

/// A compressed batch of records without keys.
fn keyless(records: usize, value: usize) -> Bytes {
    let mut builder = BatchBuilder::new(Codec::Zstd);
    for _ in 0..records {
        let value = vec![7; value];
        builder.push(1, None, Some(&value), &[]).expect("fits");
    }
    builder.build().expect("builds")
}

/// Why each batch of a request to a compacted topic is rejected.
fn check(allowance: &Allowance, batches: &[Bytes]) -> Vec<Rejected> {
    let refused = |records| validated(&rules(), allowance, records).expect_err("has no keys");
    batches.iter().map(refused).collect()
}

fn validated(
    rules: &ProduceConfig,
    allowance: &Allowance,
    records: &Bytes,
) -> Result<Bytes, Rejected> {
    let budget = DecompressionBudget::new(32 << 20);
    let topic = TopicName::new("t").expect("is a name");
    let validator = BatchValidator {
        rules,
        budget: &budget,
        allowance,
        partition: PartitionName {
            topic: &topic,
            partition: PartitionId::new(0),
        },
        now: 1,
    };
    let request = AppendRequest {
        topic: TopicId::new(Uuid::from_bytes([7; 16])),
        partition: PartitionId::new(0),
        acks: Acks::All,
        version: 9,
        records: records.clone(),
    };
    validator.check(&request)
}

fn named(refused: &[Rejected]) -> Vec<usize> {
    let named = refused.iter().map(|one| one.record_errors().len());
    named.collect()
}

#[test]
fn a_request_names_a_thousand_records_however_many_batches_are_refused() {
    let batches = vec![keyless(400, 1); 5];
    let refused = check(&Allowance::new(0), &batches);
    assert_eq!(named(&refused), [400, 400, 200, 0, 0]);
    let is_keyless = |one: &Rejected| matches!(one, Rejected::KeyMissing(_));
    assert!(refused.iter().all(is_keyless));
}

#[test]
fn a_request_opens_64_mib_of_batches_and_its_others_may_be_sent_again() {
    let batches = vec![keyless(1, 22 << 20); 6];
    let refused = check(&Allowance::new(0), &batches);
    let late = |one: &Rejected| matches!(one, Rejected::DecompressionLimitExceeded);
    let late: Vec<bool> = refused.iter().map(late).collect();
    assert_eq!(late, [false, false, false, true, true, true]);
}

#[test]
fn a_batch_that_is_large_when_opened_is_not_opened_for_blame() {
    let refused = check(&Allowance::new(0), &[keyless(3, 1 << 20), keyless(3, 1)]);
    assert_eq!(named(&refused), [0, 3]);
}

#[test]
fn a_missing_max_timestamp_is_filled_in_with_every_codec() {
    for codec in Codec::ALL {
        let mut builder = BatchBuilder::new(codec);
        for timestamp in [500, 900, 700] {
            builder.push(timestamp, None, Some(b"v"), &[]).unwrap();
        }
        let correct = builder.build().unwrap();
        let mut sent = correct.to_vec();
        set_max_timestamp(&mut sent, TimestampType::CreateTime, -1);
        let config = ProduceConfig {
            keys_required: false,
            ..rules()
        };
        let stored = validated(&config, &Allowance::new(0), &sent.into());
        assert_eq!(stored.unwrap(), correct, "{codec:?}");
    }
}
