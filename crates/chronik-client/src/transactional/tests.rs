//! Tests of the transactional producer against the fake node.

use chronik_protocol::{ApiKey, BatchHeader};
use chronik_types::Offset;

use super::*;
use crate::ClientOptions;
use crate::fake::{Fake, Fault};

const FIRST: PartitionId = PartitionId::new(0);

async fn client(fake: &Fake) -> Client {
    let options = ClientOptions {
        backoff_min: Duration::from_millis(1),
        ..ClientOptions::default()
    };
    let bootstrap = std::slice::from_ref(&fake.addr);
    Client::connect_with(bootstrap, options).await.unwrap()
}

/// A producer with an open transaction, on a cluster with this `transaction.version`.
async fn open(level: i16) -> (Fake, TransactionalProducer) {
    let fake = Fake::start(&[("t", 1)]).await;
    fake.lock().transactions.level = level;
    let producer =
        TransactionalProducer::init(client(&fake).await, "id", TransactionOptions::default());
    let mut producer = producer.await.unwrap();
    write(&mut producer).await.unwrap();
    (fake, producer)
}

async fn write(producer: &mut TransactionalProducer) -> Result<(), TransactionErrorKind> {
    let sent = producer.send("t", FIRST, ProducerRecord::default()).await;
    producer.flush().await;
    sent.map(drop).map_err(|error| error.kind)
}

/// The producer id, epoch and sequence of each batch.
fn stamps(fake: &Fake) -> Vec<(i64, i16, i32)> {
    let batches = fake.lock().logs["t"][0].clone();
    let headers = batches
        .iter()
        .map(|batch| BatchHeader::parse(batch).unwrap());
    let transactional = headers.filter(BatchHeader::is_transactional);
    transactional
        .map(|h| (h.producer_id, h.producer_epoch, h.base_sequence))
        .collect()
}

#[tokio::test]
async fn the_protocol_decides_the_requests_their_versions_and_the_epochs() {
    let apis = [
        ApiKey::AddPartitionsToTxn,
        ApiKey::AddOffsetsToTxn,
        ApiKey::Produce,
        ApiKey::TxnOffsetCommit,
        ApiKey::EndTxn,
    ];
    for (level, versions, second) in [
        (0, [Some(3), Some(4), Some(11), Some(4), Some(4)], (1, 0, 1)),
        (2, [None, None, Some(13), Some(5), Some(5)], (1, 1, 0)),
    ] {
        let (fake, mut producer) = open(level).await;
        let offsets = [(("in".to_owned(), FIRST), Offset::new(7))].into();
        producer
            .send_offsets(&GroupMetadata::standalone("g"), &offsets)
            .await
            .unwrap();
        producer.commit().await.unwrap();
        // No transaction is open, so this commit sends no request.
        producer.commit().await.unwrap();
        write(&mut producer).await.unwrap();
        producer.abort().await.unwrap();
        assert_eq!(stamps(&fake), [(1, 0, 0), second]);
        let seen = &fake.lock().transactions;
        assert_eq!(apis.map(|api| seen.versions.get(&api).copied()), versions);
        assert_eq!(seen.ended, [true, false]);
    }
}

#[tokio::test]
async fn the_second_protocol_needs_its_feature_level() {
    let fake = Fake::start(&[]).await;
    let options = TransactionOptions {
        protocol: Some(TransactionVersion::V2),
        ..TransactionOptions::default()
    };
    let error = TransactionalProducer::init(client(&fake).await, "id", options)
        .await
        .unwrap_err();
    assert!(
        error.to_string().contains("transaction.version 2"),
        "{error}"
    );
}

#[tokio::test]
async fn a_failed_record_prevents_the_commit_and_the_next_transaction_starts_at_sequence_zero() {
    for (level, next) in [(1, (2, 0, 0)), (2, (1, 1, 0))] {
        let (fake, mut producer) = open(level).await;
        fake.fail(ApiKey::Produce, [Fault::Code(ErrorCode::MessageTooLarge)]);
        write(&mut producer).await.unwrap();
        let error = producer.commit().await.unwrap_err();
        assert_eq!(
            (error.kind, error.cause.code()),
            (Abortable, Some(ErrorCode::MessageTooLarge))
        );
        assert_eq!(write(&mut producer).await, Err(Abortable));
        producer.abort().await.unwrap();
        write(&mut producer).await.unwrap();
        producer.commit().await.unwrap();
        assert_eq!(stamps(&fake), [(1, 0, 0), next]);
        assert_eq!(fake.lock().transactions.ended, [false, true]);
    }
}

#[tokio::test]
async fn a_commit_fails_definitely_only_if_no_attempt_may_have_taken_effect() {
    let [fenced, invalid, moved, busy] = [
        ErrorCode::ProducerFenced,
        ErrorCode::InvalidTxnState,
        ErrorCode::NotCoordinator,
        ErrorCode::ConcurrentTransactions,
    ]
    .map(Fault::Code);
    for (faults, expected) in [
        ([busy, fenced], Fenced),
        ([busy, invalid], Abortable),
        ([Fault::ResponseLost, fenced], Unknown),
        ([moved, invalid], Unknown),
    ] {
        let (fake, mut producer) = open(2).await;
        fake.fail(ApiKey::EndTxn, faults);
        assert_eq!(producer.commit().await.unwrap_err().kind, expected);
        assert_eq!(write(&mut producer).await, Err(expected));
        let aborted = producer.abort().await.map_err(|error| error.kind);
        assert_eq!(
            aborted.err(),
            Some(expected).filter(|kind| *kind != Abortable)
        );
        if expected == Unknown {
            producer.commit().await.unwrap();
        }
    }
}

#[tokio::test]
async fn the_first_protocol_fences_its_own_end_txn_that_got_no_response() {
    let (fake, mut producer) = open(1).await;
    fake.fail(ApiKey::EndTxn, [Fault::Lost]);
    producer.commit().await.unwrap();
    write(&mut producer).await.unwrap();
    // The fake's InitProducerId returns a new producer id, whereas a real coordinator bumps the epoch.
    assert_eq!(stamps(&fake), [(1, 0, 0), (2, 0, 0)]);
}
