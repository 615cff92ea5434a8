//! The loads that several parts of an acceptance run share, as options for the clients of `chronik bench`.
//!
//! Every load writes records of 1 KiB with acks=all. Out of scope: loads under faults, whose history the checker needs
//! (`load.rs`), and the independent client (`librdkafka.rs`).

use std::time::Duration;

use chronik_bench::report::Measurement;
use chronik_bench::{Destination, Limit, Load, Options, Workload, Written};
use chronik_client::{Acks, Client, NewTopic};
use chronik_protocol::Codec;

use crate::{Failure, Size};

/// The size of each record's value.
pub(crate) const VALUE_BYTES: usize = 1024;

/// The steady load writes this many records at once, as one batch. Each record has one of `STEADY_KEYS` keys.
const STEADY_BATCH_RECORDS: usize = 16;
const STEADY_KEYS: u64 = 1024;

/// Idempotent producers that send batches of 128 KiB as fast as they can.
pub(crate) fn unthrottled(records: u64) -> Options {
    Options {
        workload: Workload::Produce,
        acks: Acks::All,
        idempotent: true,
        record_size: VALUE_BYTES,
        keys: 0,
        ignore_keys: true,
        compressibility: 0,
        codec: Codec::None,
        batch_size: 128 << 10,
        request_size: 1 << 20,
        linger: Duration::from_millis(100),
        max_in_flight: 5,
        producers: 1,
        consumers: 1,
        rate: None,
        burst: 1,
        warmup: Duration::ZERO,
        limit: Limit::Records(records),
        request_timeout: Duration::from_secs(30),
        timeout: Duration::from_secs(120),
        label: None,
    }
}

/// Returns the options for an open-loop load of equal requests. Each request has `batches` batches for successive
/// partitions, and each batch has `records` records. All records of a request are due at the same time, so the measured
/// latency includes no wait for a batch to fill.
pub(crate) fn fixed_rate(
    bytes_per_second: u64,
    batches: usize,
    records: usize,
    limit: Limit,
) -> Options {
    Options {
        // Idempotence is off, so that a request does not have to wait for earlier requests.
        idempotent: false,
        max_in_flight: 1024,
        // The batch size includes room for one extra value. The framing of the records uses part of that room, so no
        // further record fits.
        batch_size: (records + 1) * VALUE_BYTES,
        request_size: batches * records * VALUE_BYTES,
        linger: Duration::ZERO,
        rate: Some(bytes_per_second / VALUE_BYTES as u64),
        burst: (batches * records) as u64,
        limit,
        ..unthrottled(0)
    }
}

/// The bytes per second of [`steady`].
pub(crate) fn steady_rate(size: Size) -> u64 {
    size.pick(20_000_000, 2_000_000)
}

/// The background load under which latencies and restarts are measured.
pub(crate) fn steady(size: Size, time: Duration) -> Options {
    let limit = Limit::Duration(time);
    Options {
        keys: STEADY_KEYS,
        ..fixed_rate(steady_rate(size), 1, STEADY_BATCH_RECORDS, limit)
    }
}

pub(crate) fn destination(topic: &str, partitions: i32, producers: u32) -> Destination {
    Destination {
        topic: topic.to_owned(),
        partitions,
        producers,
    }
}

/// Connects the clients of a load.
pub(crate) async fn connect(
    kafka: &str,
    to: &[Destination],
    options: &Options,
) -> Result<Load, Failure> {
    let client = Client::connect_with(&[kafka.to_owned()], options.client()).await?;
    let load = Box::pin(Load::connect(&client, to, options));
    load.await.map_err(Failure::new)
}

/// Runs a load on a healthy node, where even a retriable error is a failure.
pub(crate) async fn run(load: Load) -> Result<Written, Failure> {
    let written = Box::pin(load.run()).await.map_err(Failure::new)?;
    match written.retried_batches {
        0 => Ok(written),
        retried => Err(Failure::new(format!(
            "{retried} batches had to be sent again"
        ))),
    }
}

/// Connects and runs a load.
pub(crate) async fn write(
    kafka: &str,
    to: &[Destination],
    options: &Options,
) -> Result<Written, Failure> {
    run(connect(kafka, to, options).await?).await
}

/// Creates a topic and writes `records` to it with two producers.
pub(crate) async fn fill(
    kafka: &str,
    topic: &str,
    partitions: i32,
    records: u64,
) -> Result<Written, Failure> {
    let new = NewTopic {
        name: topic.to_owned(),
        partitions: Some(partitions),
        ..NewTopic::default()
    };
    Client::connect(&[kafka.to_owned()])
        .await?
        .create_topic(&new)
        .await?;
    write(
        kafka,
        &[destination(topic, partitions, 2)],
        &unthrottled(records),
    )
    .await
}

/// The total size of the values of `records` records.
pub(crate) fn value_bytes(records: u64) -> u64 {
    records * VALUE_BYTES as u64
}

/// The latency at the 50th or 99th percentile.
pub(crate) fn percentile(measured: &Measurement, percent: usize) -> Duration {
    let millis = match percent {
        50 => measured.latency_ms.p50,
        99 => measured.latency_ms.p99,
        _ => unreachable!("no part evaluates the percentile {percent}"),
    };
    Duration::from_secs_f64(millis / 1e3)
}
