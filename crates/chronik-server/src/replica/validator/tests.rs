//! Tests of the validation and repair of produced batches. The client test `raw_batches` compares this behaviour with
//! Kafka's.

use chronik_io::{Clock, Waits};
use chronik_protocol::{BatchBuilder, RecordIter};
use chronik_types::{TopicName, Uuid};

use super::*;
use crate::testing::rules;

fn batch(codec: Codec, timestamps: &[i64], key: Option<&[u8]>, value: &[u8]) -> Bytes {
    let mut builder = BatchBuilder::new(codec);
    for timestamp in timestamps {
        builder.push(*timestamp, key, Some(value), &[]).unwrap();
    }
    builder.build().unwrap()
}

/// Validates the batches of one request with a codec pool of 4 MiB.
async fn validated(rules: &ProduceConfig, batches: &[Bytes]) -> Vec<Result<Bytes, Rejected>> {
    let clock = Clock::real();
    let mut allowance = Allowance::new(clock.now());
    let codecs = CodecPool::new(clock, Waits::default(), 4 << 20);
    let topic = TopicName::new("t").unwrap();
    let mut results = Vec::new();
    for records in batches {
        let mut validator = BatchValidator {
            rules,
            codecs: &codecs,
            allowance: &mut allowance,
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
            has_transactional_id: false,
            is_from_client: true,
            records: records.clone(),
        };
        results.push(validator.check(&request).await.map(|valid| valid.batch));
    }
    results
}

#[tokio::test]
async fn a_response_lists_a_thousand_record_errors_however_many_batches_are_rejected() {
    let batches = vec![batch(Codec::Zstd, &[1; 400], None, &[7; 4096]); 4];
    let counts = validated(&rules(), &batches).await.into_iter();
    let counts = counts.map(|result| match result {
        Err(Rejected::InvalidRecords { listed, total }) => (listed.len(), total),
        other => panic!("{other:?}"),
    });
    let expected = [(400, 400), (400, 400), (200, 400), (0, 400)];
    assert_eq!(counts.collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn a_missing_or_wrong_max_timestamp_is_corrected_with_every_codec() {
    for codec in Codec::ALL {
        let correct = batch(codec, &[500, 900, 700], None, b"v");
        let sent = [-1, 500, 901].map(|wrong| {
            let mut sent = correct.to_vec();
            set_max_timestamp(&mut sent, TimestampType::CreateTime, wrong);
            Bytes::from(sent)
        });
        let config = ProduceConfig {
            keys_required: false,
            ..rules()
        };
        for stored in validated(&config, &sent).await {
            assert_eq!(stored.unwrap(), correct, "{codec:?}");
        }
    }
}

#[tokio::test]
async fn a_batch_that_decompresses_to_more_than_the_pool_is_validated_and_recompressed() {
    let value = vec![7; 10 << 20];
    let sent = [batch(Codec::Zstd, &[1, 2], Some(b"k"), &value)];
    let stored = async |codec: Option<Codec>| {
        let config = ProduceConfig {
            max_message_bytes: 1 << 20,
            compression: codec.map(Compression::from),
            ..rules()
        };
        validated(&config, &sent).await.remove(0)
    };
    assert_eq!(stored(None).await.unwrap(), sent[0]);
    let lz4 = stored(Some(Codec::Lz4)).await.unwrap();
    assert_eq!(BatchHeader::parse(&lz4).unwrap().codec(), Ok(Codec::Lz4));
    let records = RecordIter::new(&lz4, usize::MAX).unwrap();
    let is_intact = records.map(|record| record.unwrap().value.unwrap() == value);
    assert_eq!(is_intact.collect::<Vec<_>>(), [true, true]);
    let expanded = stored(Some(Codec::None)).await;
    assert!(matches!(
        expanded,
        Err(Rejected::Batch(BatchError::TooLarge { .. }))
    ));
}
