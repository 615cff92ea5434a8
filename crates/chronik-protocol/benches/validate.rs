//! Measures the CPU time that validating a produced batch takes with each codec, on Linux.
//!
//! Run it with `cargo bench -p chronik-protocol --bench validate`.

use std::hint::black_box;

use bytes::Bytes;
use chronik_protocol::{BatchBuilder, Codec, CodecLimits, inspect_records, read_demand, validate};

/// The uncompressed batch sizes to measure: the default `batch.size` of the Java client and of librdkafka.
const BATCH_BYTES: [usize; 2] = [16 << 10, 1_000_000];
/// CPU time of one round, in seconds.
const ROUND: f64 = 0.2;
const ROUNDS: usize = 5;

fn main() {
    println!("| Codec | Ratio | 16 KiB batches | 1 MB batches |\n|---|---|---|---|");
    for codec in Codec::ALL {
        let [small, large] = BATCH_BYTES.map(|bytes| {
            let (batch, plain) = batch(codec, bytes);
            let mut rounds = [(); ROUNDS].map(|()| seconds_per_batch(&batch));
            rounds.sort_by(f64::total_cmp);
            let ratio = plain as f64 / batch.len() as f64;
            (ratio, rounds[ROUNDS / 2] / plain as f64 * 1e9)
        });
        let name = codec.name();
        println!(
            "| {name} | {:.1} | {:.2} | {:.2} |",
            small.0, small.1, large.1
        );
    }
}

/// Builds a batch of JSON records of about 200 bytes with random ids. Also returns the uncompressed size.
fn batch(codec: Codec, bytes: usize) -> (Bytes, usize) {
    let mut builder = BatchBuilder::new(codec);
    let mut state = 1_u64;
    while builder.size() < bytes {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        let user = state >> 44;
        let amount = (state >> 20) % 100_000;
        let time = builder.count();
        let value = format!(
            r#"{{"event":"order_created","order_id":"{state:016x}","user_id":{user},"amount_cents":{amount},"currency":"EUR","status":"pending","channel":"web","created_at":"2026-01-01T00:00:00.{time:03}Z"}}"#
        );
        let key = user.to_string();
        let pushed = builder.push(
            time.into(),
            Some(key.as_bytes()),
            Some(value.as_bytes()),
            &[],
        );
        pushed.expect("the batch is small");
    }
    let plain = builder.size();
    (builder.build().expect("the batch has records"), plain)
}

fn seconds_per_batch(batch: &[u8]) -> f64 {
    let start = thread_seconds();
    let mut count = 0;
    while thread_seconds() - start < ROUND {
        for _ in 0..50 {
            let batch = black_box(batch);
            black_box((validate(batch).expect("is valid"), read_demand(batch)));
            let summary = inspect_records(batch, CodecLimits::NONE, |record| {
                black_box(record);
            });
            black_box(summary.expect("is valid"));
        }
        count += 50;
    }
    (thread_seconds() - start) / f64::from(count)
}

/// The CPU time of this thread, which excludes the time that other processes take.
fn thread_seconds() -> f64 {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").expect("runs on Linux");
    let nanos = text
        .split(' ')
        .next()
        .and_then(|field| field.parse::<f64>().ok());
    nanos.expect("the first field is a number") / 1e9
}
