//! Closed-loop load at full speed: one process produces records, and another reads them back and checks them.
//!
//! Record i goes to partition i modulo the partition count, and its value begins with i, so that the consumer can
//! detect a lost, duplicated or misplaced record.

use crate::args::Args;
use crate::client::{
    Deliveries, Fetches, OPERATION_TIMEOUT, Topic, assign_all, config, consumer_config, text,
};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Message, Offset};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The longest time that a consumer waits for the next record before it considers the broker failed.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The maximum number of queued records across all producers.
const QUEUED_MAX: u64 = 40_000;

/// The records that one of several producers writes: those whose number modulo `step` is `first`.
struct ProducerShare<'a> {
    topic: &'a Topic,
    records: u64,
    first: u64,
    step: u64,
    keys: u64,
    size: usize,
}

pub(crate) fn produce(mut args: Args) -> Result<(), String> {
    let bootstrap: String = args.need("bootstrap")?;
    let topic = Topic::read(&mut args, 1)?;
    let records: u64 = args.need("records")?;
    let keys: u64 = args.or("keys", 0)?;
    let size: usize = args.or("size", 1024)?;
    let producers: u64 = args.or("producers", 1)?;
    let creates: bool = args.or("create", true)?;
    let settings = [
        ("acks", args.or("acks", "all".to_owned())?),
        (
            "compression.type",
            args.or("compression", "none".to_owned())?,
        ),
        ("batch.size", args.or("batch-bytes", "65536".to_owned())?),
        ("linger.ms", args.or("linger-ms", "5".to_owned())?),
        (
            "enable.idempotence",
            args.or("idempotent", "false".to_owned())?,
        ),
    ];
    args.end()?;
    if size < 8 || !(1..=QUEUED_MAX).contains(&producers) {
        return Err(format!(
            "--size is at least 8, and --producers from 1 to {QUEUED_MAX}"
        ));
    }
    if creates {
        topic.create(&bootstrap)?;
    }
    let mut config = config(&bootstrap, &[("message.timeout.ms", "120000")]);
    let queued = (QUEUED_MAX / producers).to_string();
    config.set("queue.buffering.max.messages", queued);
    for (name, value) in settings {
        config.set(name, value);
    }
    let connect = |_| {
        let producer: BaseProducer<Deliveries> = config
            .create_with_context(Deliveries::default())
            .map_err(text)?;
        let client = producer.client();
        client
            .fetch_metadata(Some(&topic.name), OPERATION_TIMEOUT)
            .map_err(text)?;
        Ok(producer)
    };
    let connected: Vec<_> = (0..producers).map(connect).collect::<Result<_, String>>()?;
    // An idempotent producer waits here for its producer id. librdkafka requests the id from a timer, up to 500 ms
    // after it has connected.
    if config.get("enable.idempotence") == Some("true") {
        std::thread::sleep(Duration::from_millis(600));
    }
    let began = Instant::now();
    std::thread::scope(|scope| {
        let start = |(first, producer)| {
            let share = ProducerShare {
                topic: &topic,
                records,
                first,
                step: producers,
                keys,
                size,
            };
            scope.spawn(move || share.write(producer))
        };
        let threads: Vec<_> = (0..).zip(&connected).map(start).collect();
        let mut ended = threads.into_iter().map(|thread| thread.join());
        ended.try_for_each(|result| result.expect("a producer returns its errors"))
    })?;
    report(
        records,
        records * size as u64,
        began.elapsed().as_secs_f64(),
        "",
    );
    Ok(())
}

impl ProducerShare<'_> {
    fn write(&self, producer: &BaseProducer<Deliveries>) -> Result<(), String> {
        let mut value = filler(self.size);
        let mut sent = 0;
        for number in (self.first..self.records).step_by(self.step as usize) {
            value[..8].copy_from_slice(&number.to_be_bytes());
            let partition = (number % self.topic.partitions as u64) as i32;
            // The keys are used round-robin.
            let key = number.checked_rem(self.keys).map(u64::to_be_bytes);
            let key = key.as_ref().map(|key| &key[..]);
            send(producer, &self.topic.name, partition, key, &value)?;
            sent += 1;
            if sent % 16 == 0 {
                producer.poll(Duration::ZERO);
            }
        }
        // `flush` is not used, because it polls for 100 ms at a time, which would be measured as the broker's time.
        while producer.in_flight_count() > 0 {
            serve_deliveries(producer);
        }
        producer.context().all(sent)
    }
}

/// Handles pending delivery reports, and sleeps if there are none. `poll` is called with a zero timeout, because it
/// busy-waits during the last millisecond of any other timeout. With twenty producers, that would use two cores.
fn serve_deliveries(producer: &BaseProducer<Deliveries>) {
    let before = producer.in_flight_count();
    producer.poll(Duration::ZERO);
    if producer.in_flight_count() >= before {
        std::thread::sleep(Duration::from_millis(3));
    }
}

/// Queues one record. While the queue is full, it handles delivery reports.
pub(crate) fn send(
    producer: &BaseProducer<Deliveries>,
    topic: &str,
    partition: i32,
    key: Option<&[u8]>,
    value: &[u8],
) -> Result<(), String> {
    loop {
        let mut record = BaseRecord::<[u8], [u8]>::to(topic)
            .partition(partition)
            .payload(value);
        record.key = key;
        match producer.send(record) {
            Ok(()) => return Ok(()),
            Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), _)) => {
                serve_deliveries(producer);
            }
            Err((error, _)) => return Err(text(error)),
        }
    }
}

/// Returns bytes that do not compress away: a xorshift sequence with a fixed seed.
pub(crate) fn filler(size: usize) -> Vec<u8> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        (state >> 32) as u8
    };
    (0..size).map(|_| next()).collect()
}

pub(crate) fn consume(mut args: Args) -> Result<(), String> {
    let bootstrap: String = args.need("bootstrap")?;
    let topic: String = args.need("topic")?;
    let records: u64 = args.need("records")?;
    let fetch_max: Option<u32> = args.take("max-fetch-bytes")?;
    args.end()?;
    let settings = [
        ("statistics.interval.ms", "200"),
        ("enable.partition.eof", "true"),
        // The backoff is shortened, because by default librdkafka stops fetching for a second whenever its queue is
        // full.
        ("fetch.queue.backoff.ms", "5"),
    ];
    let mut config = consumer_config(&bootstrap, &settings);
    if let Some(max) = fetch_max {
        config
            .set("fetch.message.max.bytes", max.to_string())
            // librdkafka rejects a `fetch.max.bytes` that is smaller than `message.max.bytes`.
            .set("message.max.bytes", max.max(1000).to_string())
            .set("fetch.max.bytes", max.max(1000).to_string());
    }
    let consumer: BaseConsumer<Fetches> = config
        .create_with_context(Fetches::default())
        .map_err(text)?;
    let partitions = assign_all(&consumer, &topic, Offset::Beginning)?;
    let mut check = Seen::new(records, partitions);
    let began = Instant::now();
    let mut bytes = 0;
    let mut seconds = 0.0;
    // The unfinished partitions are kept in a set instead of being counted, because librdkafka reports the end of a
    // partition again whenever it restarts its fetches.
    let mut unfinished: BTreeSet<i32> = (0..partitions).collect();
    // Every partition is read to its end, so that surplus records are detected as well as missing ones.
    while !unfinished.is_empty() {
        let polled = consumer.poll(SILENCE_MAX);
        let message = match polled.ok_or_else(|| format!("silence after {} records", check.seen))? {
            Ok(message) => message,
            Err(KafkaError::PartitionEOF(partition)) => {
                unfinished.remove(&partition);
                continue;
            }
            Err(error) => return Err(text(error)),
        };
        let value = message.payload().unwrap_or_default();
        bytes += value.len() as u64;
        check.see(message.partition(), value)?;
        if check.seen == records {
            seconds = began.elapsed().as_secs_f64();
        }
    }
    if check.seen != records {
        return Err(format!("{topic} holds {} of {records} records", check.seen));
    }
    let mean = consumer.context().mean_bytes();
    let mean = mean.map_or("null".to_owned(), |bytes| format!("{bytes:.0}"));
    report(
        records,
        bytes,
        seconds,
        &format!(r#","fetch_bytes_mean":{mean}"#),
    );
    Ok(())
}

/// Returns the record number in the first eight bytes.
pub(crate) fn number_of(bytes: &[u8]) -> Option<u64> {
    bytes.first_chunk().map(|bytes| u64::from_be_bytes(*bytes))
}

/// Checks the records that `produce` wrote: each number must appear once, in its own partition. The order is not
/// checked, because a non-idempotent producer may have retried a batch after later ones.
struct Seen {
    /// One bit per record number, set once the record has been seen.
    numbers: Vec<u64>,
    records: u64,
    partitions: u64,
    seen: u64,
}

impl Seen {
    fn new(records: u64, partitions: i32) -> Self {
        Self {
            numbers: vec![0; records.div_ceil(64) as usize],
            records,
            partitions: u64::try_from(partitions).unwrap_or(1),
            seen: 0,
        }
    }

    fn see(&mut self, partition: i32, value: &[u8]) -> Result<(), String> {
        let number = number_of(value).filter(|number| *number < self.records);
        let number = number.ok_or("a record that the producer did not write")?;
        if u64::try_from(partition) != Ok(number % self.partitions) {
            return Err(format!("record {number} is in partition {partition}"));
        }
        let word = (number / 64) as usize;
        let bit = 1 << (number % 64);
        if self.numbers[word] & bit != 0 {
            return Err(format!("record {number} is there twice"));
        }
        self.numbers[word] |= bit;
        self.seen += 1;
        Ok(())
    }
}

fn report(records: u64, bytes: u64, seconds: f64, more: &str) {
    let rate = bytes as f64 / 1e6 / seconds;
    println!(
        r#"{{"records":{records},"bytes":{bytes},"seconds":{seconds:.4},"mb_per_s":{rate:.1},"errors":0{more}}}"#
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duplicated_misplaced_or_foreign_record_is_reported() {
        let value = |number: u64| number.to_be_bytes();
        let mut check = Seen::new(6, 2);
        assert_eq!(check.see(0, &value(2)), Ok(()));
        assert_eq!(
            check.see(0, &value(0)),
            Ok(()),
            "a retried record may arrive out of order"
        );
        assert_eq!(check.see(1, &value(1)), Ok(()));
        assert!(check.see(0, &value(2)).is_err(), "doubled");
        assert!(check.see(1, &value(4)).is_err(), "moved");
        assert!(check.see(0, &value(6)).is_err(), "foreign");
        assert!(check.see(1, b"short").is_err(), "no number");
        assert_eq!(check.seen, 3);
    }
}
