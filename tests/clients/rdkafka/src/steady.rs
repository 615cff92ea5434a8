//! One producer that sends a small record to one partition every few milliseconds, regardless of the brokers' state,
//! and prints when each record was acknowledged. This shows how a failure affects a client.
//!
//! The command prints one line per record: `acked NUMBER OFFSET SENT ACKED`, with times in microseconds since the first
//! line (`began`), or `failed NUMBER REASON`. The producer is idempotent, with librdkafka's default retry settings. The
//! command ends when standard input is closed and every record has been reported.
//!
//! A value has 12 bytes: `--stream` in four bytes and the record number in eight, both big-endian.

use crate::args::Args;
use crate::client::{config, text};
use rdkafka::ClientContext;
use rdkafka::error::KafkaError;
use rdkafka::producer::{BaseProducer, BaseRecord, DeliveryResult, Producer, ProducerContext};
use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// How long the producer waits for in-flight records after standard input is closed.
pub(crate) const FLUSH_MAX: Duration = Duration::from_secs(120);

pub(crate) struct DeliveryPrinter {
    pub(crate) began: Instant,
}

/// The number and the send time of a record, kept until it is acknowledged.
pub(crate) struct Sent {
    pub(crate) number: u64,
    pub(crate) at: Duration,
}

impl ClientContext for DeliveryPrinter {
    /// Logs a client error and does nothing else. A lost connection does not make any record fail, because librdkafka
    /// reconnects by itself.
    fn error(&self, error: KafkaError, reason: &str) {
        eprintln!(
            "{:.3} s: {error}: {reason}",
            self.began.elapsed().as_secs_f64()
        );
    }
}

impl ProducerContext for DeliveryPrinter {
    type DeliveryOpaque = Box<Sent>;

    fn delivery(&self, result: &DeliveryResult<'_>, sent: Box<Sent>) {
        use rdkafka::Message;
        let Sent { number, at } = *sent;
        match result {
            Ok(message) => println!(
                "acked {number} {} {} {}",
                message.offset(),
                at.as_micros(),
                self.began.elapsed().as_micros()
            ),
            Err((error, _)) => println!("failed {number} {error}"),
        }
    }
}

pub(crate) fn run(mut args: Args) -> Result<(), String> {
    let bootstrap: String = args.need("bootstrap")?;
    let topic: String = args.need("topic")?;
    let partition: i32 = args.need("partition")?;
    let stream: u32 = args.or("stream", 1)?;
    let every = Duration::from_millis(args.or("every-ms", 5)?);
    let socket_timeout: u32 = args.or("socket-timeout-ms", 60_000)?;
    args.end()?;
    let context = DeliveryPrinter {
        began: Instant::now(),
    };
    println!("began");
    let producer: BaseProducer<DeliveryPrinter> = config(
        &bootstrap,
        &[
            ("enable.idempotence", "true"),
            ("linger.ms", "0"),
            ("socket.timeout.ms", &socket_timeout.to_string()),
        ],
    )
    .create_with_context(context)
    .map_err(text)?;
    let ended = input_ended();
    let began = producer.context().began;
    let mut due = Duration::ZERO;
    for number in 0_u64.. {
        while let Some(early) = due.checked_sub(began.elapsed()).filter(|e| !e.is_zero()) {
            producer.poll(early);
        }
        if ended.load(Ordering::Relaxed) {
            break;
        }
        let mut value = [0; 12];
        value[..4].copy_from_slice(&stream.to_be_bytes());
        value[4..].copy_from_slice(&number.to_be_bytes());
        let sent = Box::new(Sent {
            number,
            at: began.elapsed(),
        });
        let record = BaseRecord::<(), [u8], _>::with_opaque_to(&topic, sent)
            .partition(partition)
            .payload(&value[..]);
        producer.send(record).map_err(|(error, _)| text(error))?;
        due += every;
    }
    producer.flush(FLUSH_MAX).map_err(text)
}

/// Returns a flag that becomes true when standard input is closed.
pub(crate) fn input_ended() -> Arc<AtomicBool> {
    let ended = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&ended);
    std::thread::spawn(move || {
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        seen.store(true, Ordering::Relaxed);
    });
    ended
}
