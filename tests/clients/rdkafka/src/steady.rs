//! One producer that sends a small record to one partition every few milliseconds, whatever the
//! brokers do, and tells when each was acknowledged: what a client sees of a failure.
//!
//! A line for each record, `acked NUMBER OFFSET SENT ACKED` with microseconds since the first line
//! (`began`), or `failed NUMBER REASON`. It is idempotent, with librdkafka's defaults for retries.
//! It ends when its standard input does, after the last record has its line.
//!
//! A value is 12 bytes: `--stream` in four, the record's number in eight, big-endian.

use crate::args::Args;
use crate::client::{config, text};
use rdkafka::ClientContext;
use rdkafka::error::KafkaError;
use rdkafka::producer::{BaseProducer, BaseRecord, DeliveryResult, Producer, ProducerContext};
use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// After the input's end, for what is still under way.
pub(crate) const FLUSH_MAX: Duration = Duration::from_secs(120);

pub(crate) struct Tell {
    pub(crate) began: Instant,
}

/// What is remembered of a record until it is acknowledged.
pub(crate) struct Sent {
    pub(crate) number: u64,
    pub(crate) at: Duration,
}

impl ClientContext for Tell {
    /// A connection that ends is no failure of a record: librdkafka goes on by itself.
    fn error(&self, error: KafkaError, reason: &str) {
        eprintln!(
            "{:.3} s: {error}: {reason}",
            self.began.elapsed().as_secs_f64()
        );
    }
}

impl ProducerContext for Tell {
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
    let context = Tell {
        began: Instant::now(),
    };
    println!("began");
    let producer: BaseProducer<Tell> = config(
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

/// Becomes true when nobody holds the other end of the standard input any more.
pub(crate) fn input_ended() -> Arc<AtomicBool> {
    let ended = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&ended);
    std::thread::spawn(move || {
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        seen.store(true, Ordering::Relaxed);
    });
    ended
}
