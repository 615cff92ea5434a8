//! An open-loop load on all partitions of a topic that reports the latency of every record.
//!
//! The records and their partitions are the same as in `produce`, starting at number `--first`, so `consume` can check
//! them. The output has the format of `steady`, but shows when a record was due instead of when it was sent. The
//! producer is idempotent, and stops when standard input is closed.

use crate::args::Args;
use crate::client::{config, text};
use crate::load::filler;
use crate::steady::{DeliveryPrinter, FLUSH_MAX, Sent, input_ended};
use rdkafka::producer::{BaseRecord, Producer, ThreadedProducer};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

pub(crate) fn run(mut args: Args) -> Result<(), String> {
    let bootstrap: String = args.need("bootstrap")?;
    let topic: String = args.need("topic")?;
    let partitions: u64 = args.need("partitions")?;
    let first: u64 = args.or("first", 0)?;
    let size: usize = args.or("size", 10_000)?;
    let every = Duration::from_millis(args.or("every-ms", 1)?);
    args.end()?;
    if size < 8 || partitions == 0 {
        return Err("--size is at least 8, --partitions at least 1".to_owned());
    }
    let began = Instant::now();
    println!("began");
    let settings = [("enable.idempotence", "true"), ("linger.ms", "0")];
    let producer: ThreadedProducer<DeliveryPrinter> = config(&bootstrap, &settings)
        .create_with_context(DeliveryPrinter { began })
        .map_err(text)?;
    let ended = input_ended();
    let mut value = filler(size);
    let mut due = Duration::ZERO;
    for number in first.. {
        std::thread::sleep(due.saturating_sub(began.elapsed()));
        if ended.load(Ordering::Relaxed) {
            break;
        }
        value[..8].copy_from_slice(&number.to_be_bytes());
        let sent = Box::new(Sent { number, at: due });
        let record = BaseRecord::<(), [u8], _>::with_opaque_to(&topic, sent)
            .partition((number % partitions) as i32)
            .payload(&value[..]);
        producer.send(record).map_err(|(error, _)| text(error))?;
        due += every;
    }
    producer.flush(FLUSH_MAX).map_err(text)
}
