//! Tests of the fetcher against the fake node.

use chronik_protocol::generated::fetch_response::AbortedTransaction;
use chronik_protocol::{ApiKey, BatchBuilder, Codec, ProducerStamp};
use chronik_types::{ErrorCode, TransactionResult};

use super::*;
use crate::ClientOptions;
use crate::fake::{Fake, Fault};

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

/// A batch at `offset` with these values. Each value is also its record's timestamp.
fn batch(offset: i64, codec: Codec, values: std::ops::Range<i64>) -> Bytes {
    let mut builder = BatchBuilder::new(codec).base_offset(offset);
    for value in values {
        let text = value.to_string();
        builder
            .push(value, None, Some(text.as_bytes()), &[])
            .unwrap();
    }
    builder.build().unwrap()
}

/// Starts a fake whose partitions each have 100 records in batches of 10. Each record's value is its offset.
async fn fake_with_100_records(partitions: usize) -> Fake {
    let fake = Fake::start(&[("t", partitions)]).await;
    for (index, log) in fake
        .lock()
        .logs
        .get_mut("t")
        .unwrap()
        .iter_mut()
        .enumerate()
    {
        let codec = Codec::ALL[index % Codec::ALL.len()];
        *log = (0..10)
            .map(|n| batch(n * 10, codec, n * 10..n * 10 + 10))
            .collect();
    }
    fake
}

fn range(partition: i32, start: Start, stop: Stop) -> PartitionRange {
    PartitionRange {
        topic: "t".into(),
        partition: PartitionId::new(partition),
        start,
        stop,
    }
}

async fn read(fake: &Fake, ranges: &[PartitionRange]) -> Vec<(i32, i64)> {
    let options = FetcherOptions::default();
    let mut fetcher = Fetcher::open(client(fake).await, ranges, options)
        .await
        .unwrap();
    let mut read = Vec::new();
    while let Some(record) = fetcher.next().await.unwrap() {
        assert_eq!(record.value.unwrap(), record.offset.get().to_string());
        read.push((record.partition.get(), record.offset.get()));
    }
    read
}

#[tokio::test]
async fn everything_is_read_once_and_in_order_from_the_start_to_the_high_watermark() {
    let fake = fake_with_100_records(6).await;
    let ranges: Vec<_> = (0..6)
        .map(|partition| range(partition, Start::Earliest, Stop::HighWatermark))
        .collect();
    let read = read(&fake, &ranges).await;
    for partition in 0..6 {
        let offsets: Vec<_> = read
            .iter()
            .filter(|(p, _)| *p == partition)
            .map(|(_, offset)| *offset)
            .collect();
        assert_eq!(offsets, (0..100).collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn start_and_stop_may_fall_inside_a_batch() {
    let fake = fake_with_100_records(1).await;
    let at = |offset| Offset::new(offset);
    let time = |millis| Timestamp::from_millis(millis);
    for (start, stop, expected) in [
        (Start::Offset(at(15)), Stop::Offset(at(27)), 15..27),
        (Start::Offset(at(95)), Stop::HighWatermark, 95..100),
        (Start::Offset(at(20)), Stop::Offset(at(20)), 20..20),
        (Start::Latest, Stop::HighWatermark, 100..100),
        (Start::Time(time(35)), Stop::Time(time(61)), 30..60),
        (Start::Time(time(1000)), Stop::HighWatermark, 100..100),
        (Start::Offset(at(98)), Stop::Time(time(1000)), 98..100),
    ] {
        let offsets: Vec<_> = read(&fake, &[range(0, start, stop)]).await;
        let expected: Vec<_> = expected.map(|offset| (0, offset)).collect();
        assert_eq!(offsets, expected, "{start:?} {stop:?}");
    }
}

#[tokio::test]
async fn reading_goes_on_through_lost_connections_and_moved_leaders() {
    let fake = fake_with_100_records(2).await;
    let moved = Fault::Code(ErrorCode::NotLeaderOrFollower);
    fake.fail(ApiKey::Fetch, [moved, Fault::Lost, Fault::Nothing, moved]);
    let both = [
        range(0, Start::Earliest, Stop::HighWatermark),
        range(1, Start::Earliest, Stop::HighWatermark),
    ];
    assert_eq!(read(&fake, &both).await.len(), 200);
}

#[tokio::test]
async fn a_stopped_leader_is_replaced_while_fetches_from_other_brokers_succeed() {
    let fake = fake_with_100_records(2).await;
    let listener = chronik_io::net::bind("127.0.0.1:0").await.unwrap();
    fake.lock().stopped_leader = Some((1, listener.local_addr().unwrap().port()));
    drop(listener);
    let ranges = [0, 1].map(|partition| range(partition, Start::Offset(Offset::ZERO), Stop::Never));
    let opened = Fetcher::open(client(&fake).await, &ranges, FetcherOptions::default()).await;
    let mut fetcher = opened.unwrap();
    for _ in 0..100 {
        assert_eq!(fetcher.next().await.unwrap().unwrap().partition.get(), 0);
    }
    fake.lock().stopped_leader = None;
    let next = tokio::time::timeout(Duration::from_secs(10), fetcher.next()).await;
    let record = next.expect("the new leader is found").unwrap().unwrap();
    assert_eq!(record.partition.get(), 1);
}

#[tokio::test]
async fn cancelling_a_waiting_read_loses_no_record() {
    let fake = Fake::start(&[("t", 1)]).await;
    let options = FetcherOptions::default();
    let follow = [range(0, Start::Latest, Stop::Never)];
    let mut fetcher = Fetcher::open(client(&fake).await, &follow, options)
        .await
        .unwrap();
    for n in 0..20 {
        let wait_limit = Duration::from_millis(3);
        let waited = tokio::time::timeout(wait_limit, fetcher.next()).await;
        assert!(waited.is_err(), "there is nothing to read");
        fake.lock().logs.get_mut("t").unwrap()[0].push(batch(n, Codec::None, n..n + 1));
        let record = fetcher.next().await.unwrap().unwrap();
        assert_eq!(record.offset.get(), n);
    }
    let partition = PartitionId::new(0);
    assert_eq!(fetcher.position("t", partition), Some(Offset::new(20)));
    assert_eq!(
        fetcher.high_watermark("t", partition),
        Some(Offset::new(20))
    );
}

#[tokio::test]
async fn compaction_gaps_and_markers_are_skipped() {
    let fake = Fake::start(&[("t", 1)]).await;
    let mut marker = BatchBuilder::new(Codec::None).control().base_offset(7);
    marker.push(0, None, None, &[]).unwrap();
    let log = [
        batch(2, Codec::None, 2..4),
        marker.build().unwrap(),
        batch(20, Codec::Lz4, 20..22),
    ];
    fake.lock().logs.get_mut("t").unwrap()[0].extend(log);
    let read = read(&fake, &[range(0, Start::Earliest, Stop::HighWatermark)]).await;
    assert_eq!(read, [(0, 2), (0, 3), (0, 20), (0, 21)]);
}

#[tokio::test]
async fn a_corrupt_batch_fails_after_all_earlier_records_are_returned() {
    let fake = fake_with_100_records(1).await;
    {
        let mut state = fake.lock();
        let damaged = &mut state.logs.get_mut("t").unwrap()[0][5];
        let mut bytes = damaged.to_vec();
        *bytes.last_mut().unwrap() ^= 1;
        *damaged = bytes.into();
    }
    let ranges = [range(0, Start::Earliest, Stop::HighWatermark)];
    let options = FetcherOptions::default();
    let mut fetcher = Fetcher::open(client(&fake).await, &ranges, options)
        .await
        .unwrap();
    for offset in 0..50 {
        assert_eq!(fetcher.next().await.unwrap().unwrap().offset.get(), offset);
    }
    for _ in 0..2 {
        let error = fetcher.next().await.unwrap_err();
        let ClientError::Batch { offset, error, .. } = error else {
            panic!("{error}");
        };
        assert_eq!(offset.get(), 50);
        assert!(matches!(error, BatchError::Crc { .. }));
    }
}

#[tokio::test]
async fn a_batch_that_decompresses_beyond_the_limit_is_rejected() {
    let fake = Fake::start(&[("t", 1)]).await;
    let mut bomb = BatchBuilder::new(Codec::Gzip);
    bomb.push(0, None, Some(&vec![0; 1 << 20]), &[]).unwrap();
    fake.lock().logs.get_mut("t").unwrap()[0].push(bomb.build().unwrap());
    let ranges = [range(0, Start::Earliest, Stop::HighWatermark)];
    let options = FetcherOptions {
        batch_memory_max: 1 << 16,
        ..FetcherOptions::default()
    };
    let mut fetcher = Fetcher::open(client(&fake).await, &ranges, options)
        .await
        .unwrap();
    let error = fetcher.next().await.unwrap_err();
    let ClientError::Batch { error, .. } = error else {
        panic!("{error}");
    };
    assert!(matches!(error, BatchError::OverBudget));
}

#[tokio::test]
async fn an_offset_out_of_range_is_reported_and_not_retried() {
    let fake = fake_with_100_records(1).await;
    let outside = [range(0, Start::Offset(Offset::new(101)), Stop::Never)];
    let options = FetcherOptions::default();
    let mut fetcher = Fetcher::open(client(&fake).await, &outside, options)
        .await
        .unwrap();
    let error = fetcher.next().await.unwrap_err();
    assert!(
        matches!(error, ClientError::OffsetOutOfRange { .. }),
        "{error}"
    );
}

#[tokio::test]
async fn a_start_beyond_the_end_fails_even_if_nothing_would_be_read() {
    let fake = fake_with_100_records(1).await;
    let beyond = [range(
        0,
        Start::Offset(Offset::new(101)),
        Stop::HighWatermark,
    )];
    let options = FetcherOptions::default();
    let opened = Fetcher::open(client(&fake).await, &beyond, options).await;
    let error = opened.map(|_| ()).unwrap_err();
    assert!(
        matches!(error, ClientError::OffsetOutOfRange { .. }),
        "{error}"
    );
}

/// Builds a transaction marker if `marker` is given. Otherwise builds a transactional batch with one record, whose
/// value is `offset`.
fn transactional(offset: i64, producer_id: i64, marker: Option<TransactionResult>) -> Bytes {
    let stamp = ProducerStamp {
        producer_id,
        producer_epoch: 0,
        base_sequence: 0,
    };
    let mut builder = BatchBuilder::new(Codec::None)
        .base_offset(offset)
        .producer(stamp)
        .transactional();
    let key = marker.map(|result| [0, 0, 0, result as u8]);
    if marker.is_some() {
        builder = builder.control();
    }
    let value = offset.to_string();
    builder
        .push(
            0,
            key.as_ref().map(|key| &key[..]),
            Some(value.as_bytes()),
            &[],
        )
        .unwrap();
    builder.build().unwrap()
}

#[tokio::test]
async fn read_committed_skips_aborted_batches_and_the_position_moves_over_the_last_marker() {
    let commit = Some(TransactionResult::Commit);
    let abort = Some(TransactionResult::Abort);
    let log = [
        (1, None),
        (1, commit),
        (1, None),
        (2, None),
        (1, None),
        (1, abort),
        (1, None),
        (2, commit),
        (1, commit),
        (2, None),
        (2, abort),
    ];
    let fake = Fake::start(&[("t", 1)]).await;
    let batches = (0..)
        .zip(log)
        .map(|(offset, (producer, marker))| transactional(offset, producer, marker));
    fake.lock().logs.insert("t".into(), vec![batches.collect()]);
    let aborted = |(producer_id, first_offset)| AbortedTransaction {
        producer_id,
        first_offset,
    };
    fake.lock().transactions.aborted = [(2, 9), (1, 2)].map(aborted).into();
    for (isolation, from, expected) in [
        (IsolationLevel::ReadCommitted, 0, &[0, 3, 6][..]),
        (IsolationLevel::ReadCommitted, 4, &[6]),
        (IsolationLevel::ReadUncommitted, 0, &[0, 2, 3, 4, 6, 9]),
    ] {
        let ranges = [range(
            0,
            Start::Offset(Offset::new(from)),
            Stop::HighWatermark,
        )];
        let options = FetcherOptions {
            isolation,
            ..FetcherOptions::default()
        };
        let mut fetcher = Fetcher::open(client(&fake).await, &ranges, options)
            .await
            .unwrap();
        let mut offsets = Vec::new();
        while let Some(record) = fetcher.next().await.unwrap() {
            offsets.push(record.offset.get());
        }
        assert_eq!(offsets, expected);
        assert_eq!(
            fetcher.position("t", PartitionId::new(0)),
            Some(Offset::new(11))
        );
    }
}
