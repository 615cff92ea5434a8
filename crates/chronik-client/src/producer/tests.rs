//! Tests of the producer against the fake node, with injected faults.

use chronik_protocol::ApiKey;
use chronik_types::ErrorCode;

use super::*;
use crate::ClientOptions;
use crate::fake::{Fake, Fault};

fn options() -> ProducerOptions {
    ProducerOptions {
        // One record per batch.
        batch_bytes: 1,
        delivery_timeout: Duration::from_secs(5),
        ..ProducerOptions::default()
    }
}

async fn client(fake: &Fake) -> Client {
    let options = ClientOptions {
        patience: Duration::from_secs(5),
        backoff_min: Duration::from_millis(5),
        backoff_max: Duration::from_millis(20),
        ..ClientOptions::default()
    };
    let bootstrap = std::slice::from_ref(&fake.addr);
    Client::connect_with(bootstrap, options).await.unwrap()
}

fn value(text: impl Into<String>) -> ProducerRecord {
    ProducerRecord {
        value: Some(text.into().into()),
        ..ProducerRecord::default()
    }
}

/// Sends `0`, `1`, ... to partition 0 and returns the results.
async fn send(producer: &Producer, count: usize) -> Vec<Result<Delivered, SendError>> {
    let mut deliveries = Vec::new();
    for n in 0..count {
        let partition = Some(PartitionId::new(0));
        deliveries.push(
            producer
                .send("t", partition, value(n.to_string()))
                .await
                .unwrap(),
        );
    }
    let mut results = Vec::new();
    for delivery in deliveries {
        results.push(delivery.await);
    }
    results
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|n| n.to_string()).collect()
}

fn offsets(results: &[Result<Delivered, SendError>]) -> Vec<i64> {
    let offset =
        |result: &Result<Delivered, SendError>| result.as_ref().unwrap().offset.unwrap().get();
    results.iter().map(offset).collect()
}

#[tokio::test]
async fn every_record_learns_its_offset_with_every_codec() {
    for codec in Codec::ALL {
        for batch_bytes in [1, 500, 1 << 20] {
            let fake = Fake::start(&[("t", 1)]).await;
            let options = ProducerOptions {
                codec,
                batch_bytes,
                linger: Duration::from_millis(1),
                ..options()
            };
            let producer = Producer::new(client(&fake).await, options).await.unwrap();
            let results = send(&producer, 100).await;
            assert_eq!(offsets(&results), (0..100).collect::<Vec<_>>());
            assert_eq!(fake.values("t", 0), numbers(100));
        }
    }
}

#[tokio::test]
async fn queued_records_are_batched_up_to_the_batch_size() {
    let fake = Fake::start(&[("t", 1)]).await;
    let options = ProducerOptions {
        batch_bytes: 10_000,
        linger: Duration::from_millis(50),
        ..options()
    };
    let producer = Producer::new(client(&fake).await, options).await.unwrap();
    send(&producer, 1000).await;
    let batches = fake.lock().logs["t"][0].clone();
    assert!(
        (2..20).contains(&batches.len()),
        "{} batches",
        batches.len()
    );
    assert!(batches.iter().all(|batch| batch.len() <= 10_000));
}

#[tokio::test]
async fn an_idempotent_producer_writes_once_and_in_order_through_any_retriable_fault() {
    // Injects every kind of fault at every position of the in-flight window.
    let faults = [
        Fault::Code(ErrorCode::NotLeaderOrFollower),
        Fault::Code(ErrorCode::NotEnoughReplicas),
        Fault::Lost,
        Fault::ResponseLost,
    ];
    for fault in faults {
        for index in 0..6 {
            let fake = Fake::start(&[("t", 1)]).await;
            let mut plan = vec![Fault::Nothing; index];
            plan.extend([fault, fault]);
            fake.fail(ApiKey::Produce, plan);
            let producer = Producer::new(client(&fake).await, options()).await.unwrap();
            let results = send(&producer, 20).await;
            assert_eq!(
                offsets(&results),
                (0..20).collect::<Vec<_>>(),
                "{fault:?} {index}"
            );
            assert_eq!(fake.values("t", 0), numbers(20), "{fault:?} {index}");
        }
    }
}

#[tokio::test]
async fn a_batch_does_not_overtake_an_earlier_one_that_could_not_be_sent() {
    let fake = Fake::start(&[("t", 1)]).await;
    fake.lock().accepts_any_first_sequence = true;
    let producer = Producer::new(client(&fake).await, options()).await.unwrap();
    fake.fail(ApiKey::Produce, [Fault::Lost]);
    // The producer's first connection succeeds. Its second connection, which it opens for the retry, fails.
    fake.fail(ApiKey::ApiVersions, [Fault::Nothing, Fault::Lost]);
    let results = send(&producer, 5).await;
    assert_eq!(fake.values("t", 0), numbers(5));
    assert_eq!(offsets(&results), [0, 1, 2, 3, 4]);
}

#[tokio::test]
async fn a_fatal_error_fails_later_batches_in_flight_and_the_next_record_succeeds() {
    let fake = Fake::start(&[("t", 1)]).await;
    fake.fail(ApiKey::Produce, [Fault::Code(ErrorCode::MessageTooLarge)]);
    let producer = Producer::new(client(&fake).await, options()).await.unwrap();
    let first = producer.identity();
    let results = send(&producer, 3).await;
    let refused = results[0].clone().unwrap_err();
    assert_eq!(refused.cause.code(), Some(ErrorCode::MessageTooLarge));
    assert!(!refused.maybe_written);
    // Each later record either fails together with the first record, or is written under a new producer id. No record
    // is both reported as failed and written.
    let written: Vec<_> = (0..3).filter(|n| results[*n].is_ok()).collect();
    let expected: Vec<_> = written.iter().map(ToString::to_string).collect();
    assert_eq!(fake.values("t", 0), expected);
    let after = send(&producer, 1).await;
    assert!(after[0].is_ok());
    assert!(first.is_some());
}

#[tokio::test]
async fn without_idempotence_a_rejection_fails_only_its_own_batch() {
    let fake = Fake::start(&[("t", 1)]).await;
    let refused = Fault::Code(ErrorCode::InvalidRecord);
    fake.fail(ApiKey::Produce, [Fault::Nothing, refused]);
    let options = ProducerOptions {
        idempotent: false,
        ..options()
    };
    let producer = Producer::new(client(&fake).await, options).await.unwrap();
    let results = send(&producer, 4).await;
    let failed: Vec<_> = results.iter().map(Result::is_err).collect();
    assert_eq!(failed, [false, true, false, false]);
    assert_eq!(fake.values("t", 0), ["0", "2", "3"]);
}

#[tokio::test]
async fn a_failure_says_whether_the_record_may_have_been_written() {
    // A timeout of 0 allows one attempt, and 60 ms allows several.
    for (fault, timeout, maybe_written) in [
        (Fault::Code(ErrorCode::NotEnoughReplicas), 0, false),
        (Fault::Code(ErrorCode::NotEnoughReplicas), 60, false),
        (Fault::ResponseLost, 0, true),
        (Fault::ResponseLost, 60, true),
    ] {
        let fake = Fake::start(&[("t", 1)]).await;
        fake.fail(ApiKey::Produce, [fault; 1000]);
        let options = ProducerOptions {
            idempotent: false,
            delivery_timeout: Duration::from_millis(timeout),
            ..options()
        };
        let producer = Producer::new(client(&fake).await, options).await.unwrap();
        let error = send(&producer, 1).await.remove(0).unwrap_err();
        assert!(matches!(error.cause, ClientError::GaveUp { .. }), "{error}");
        assert_eq!(error.maybe_written, maybe_written, "{error}");
    }
}

#[tokio::test]
async fn the_records_behind_a_batch_that_is_given_up_can_fail_with_it() {
    for (fails_queue_at_timeout, written) in [(false, 2), (true, 0)] {
        let fake = Fake::start(&[("t", 1)]).await;
        fake.fail(ApiKey::Produce, [Fault::ResponseLost]);
        let options = ProducerOptions {
            in_flight: 1,
            delivery_timeout: Duration::ZERO,
            fails_queue_at_timeout,
            ..options()
        };
        let producer = Producer::new(client(&fake).await, options).await.unwrap();
        let results = send(&producer, 3).await;
        assert_eq!(results.iter().flatten().count(), written);
        let is_unsure =
            |result: &Result<_, SendError>| result.as_ref().is_err_and(|error| error.maybe_written);
        assert_eq!(
            Vec::from_iter(results.iter().map(is_unsure)),
            [true, false, false]
        );
    }
}

#[tokio::test]
async fn without_acknowledgements_there_are_no_offsets() {
    let fake = Fake::start(&[("t", 1)]).await;
    let options = ProducerOptions {
        idempotent: false,
        acks: Acks::None,
        ..options()
    };
    let producer = Producer::new(client(&fake).await, options).await.unwrap();
    let results = send(&producer, 3).await;
    assert!(
        results
            .iter()
            .all(|result| result.as_ref().unwrap().offset.is_none())
    );
    while fake.values("t", 0).len() < 3 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn options_that_contradict_each_other_are_refused() {
    let fake = Fake::start(&[]).await;
    let client = client(&fake).await;
    for options in [
        ProducerOptions {
            acks: Acks::Leader,
            ..ProducerOptions::default()
        },
        ProducerOptions {
            in_flight: 6,
            ..ProducerOptions::default()
        },
        ProducerOptions {
            in_flight: 0,
            ..ProducerOptions::default()
        },
    ] {
        let error = Producer::new(client.clone(), options).await.unwrap_err();
        assert!(matches!(error, ClientError::Options(_)));
    }
}

#[tokio::test]
async fn a_full_buffer_makes_send_wait_and_flush_waits_for_everything() {
    let fake = Fake::start(&[("t", 2)]).await;
    let options = ProducerOptions {
        buffer_bytes: 200,
        ..options()
    };
    let producer = Producer::new(client(&fake).await, options).await.unwrap();
    for n in 0..50 {
        assert!(producer.buffer.available_permits() <= 200);
        // Every tenth record is larger than the producer's buffer, and so reserves the whole buffer.
        let text = "x".repeat(if n % 10 == 0 { 500 } else { 5 });
        drop(producer.send("t", None, value(text)).await.unwrap());
    }
    let large = producer.send("t", None, value("x".repeat(500)));
    let large = large.await.unwrap();
    assert_eq!(producer.buffer.available_permits(), 0);
    large.await.unwrap();
    producer.flush().await;
    assert_eq!(fake.values("t", 0).len() + fake.values("t", 1).len(), 51);
    assert_eq!(fake.values("t", 1).len(), 25);
}

#[tokio::test]
async fn a_partition_that_is_not_there_is_refused_at_once() {
    let fake = Fake::start(&[("t", 1)]).await;
    let producer = Producer::new(client(&fake).await, options()).await.unwrap();
    for partition in [-1, 1] {
        let sent = producer.send("t", Some(PartitionId::new(partition)), value("x"));
        let error = sent.await.unwrap_err();
        assert!(matches!(error, ClientError::UnknownPartition { .. }));
    }
}

#[tokio::test]
async fn after_a_fatal_error_a_new_record_is_not_mistaken_for_a_duplicate() {
    let fake = Fake::start(&[("t", 1)]).await;
    let nothing = Fault::Nothing;
    let refused = Fault::Code(ErrorCode::MessageTooLarge);
    fake.fail(ApiKey::Produce, [nothing, nothing, refused]);
    let producer = Producer::new(client(&fake).await, options()).await.unwrap();
    assert_eq!(offsets(&send(&producer, 2).await), [0, 1]);
    assert!(send(&producer, 1).await[0].is_err());
    assert_eq!(offsets(&send(&producer, 2).await), [2, 3]);
    assert_eq!(fake.values("t", 0), ["0", "1", "0", "1"]);
}

#[tokio::test]
async fn a_producer_that_gives_up_at_once_looks_for_the_new_leader_before_its_next_record() {
    let fake = Fake::start(&[("t", 1)]).await;
    let options = ProducerOptions {
        delivery_timeout: Duration::ZERO,
        ..options()
    };
    let producer = Producer::new(client(&fake).await, options).await.unwrap();
    fake.fail(
        ApiKey::Produce,
        [Fault::Code(ErrorCode::NotLeaderOrFollower)],
    );
    assert!(send(&producer, 1).await[0].is_err());
    fake.lock().requests.clear();
    assert!(send(&producer, 1).await[0].is_ok());
    assert!(fake.lock().requests.contains(&ApiKey::Metadata));
}
