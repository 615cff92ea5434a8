//! A consumer group member that reads the records of `steady` until it has seen an expected number of them.
//!
//! The member starts reading at once. The expected number arrives as a line on standard input when the producers have
//! finished. The command prints `reading` at its first record, and ends with a line of JSON that reports:
//! - the number of distinct records
//! - the number of polled records, which includes records that were redelivered after a rejoin
//! - the errors that an application would have to handle
//! - the number of lost connections

use crate::args::Args;
use crate::client::{config, text};
use rdkafka::Message;
use rdkafka::consumer::{BaseConsumer, Consumer, DefaultConsumerContext};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::time::{Duration, Instant};

/// How long the consumer may take to read the remaining records once the expected number has arrived.
const CATCH_UP_MAX: Duration = Duration::from_secs(60);

pub(crate) fn run(mut args: Args) -> Result<(), String> {
    let bootstrap: String = args.need("bootstrap")?;
    let topic: String = args.need("topic")?;
    let group: String = args.need("group")?;
    args.end()?;
    let settings = [("group.id", &*group), ("auto.offset.reset", "earliest")];
    let consumer: BaseConsumer<DefaultConsumerContext> =
        config(&bootstrap, &settings).create().map_err(text)?;
    consumer.subscribe(&[&topic]).map_err(text)?;
    let expected_count = expected_count();
    let mut seen = BTreeSet::new();
    let mut polled = 0_u64;
    let mut errors = Vec::new();
    let mut disconnects = 0_u64;
    let mut until: Option<(usize, Instant)> = None;
    loop {
        if until.is_none() {
            until = match expected_count.try_recv() {
                Ok(count) => Some((count, Instant::now() + CATCH_UP_MAX)),
                Err(TryRecvError::Empty) => None,
                Err(TryRecvError::Disconnected) => {
                    return Err("standard input ended without a record count".to_owned());
                }
            };
        }
        if until.is_some_and(|(count, end)| seen.len() >= count || Instant::now() > end) {
            break;
        }
        match consumer.poll(Duration::from_millis(50)) {
            None => {}
            Some(Ok(message)) => {
                if polled == 0 {
                    println!("reading");
                }
                polled += 1;
                seen.insert(message.payload().unwrap_or_default().to_vec());
            }
            Some(Err(error)) if is_disconnect(&error) => disconnects += 1,
            Some(Err(error)) => errors.push(error.to_string()),
        }
    }
    let errors: Vec<String> = errors.iter().map(|error| format!("{error:?}")).collect();
    println!(
        r#"{{"records":{},"polled":{polled},"disconnects":{disconnects},"errors":[{}]}}"#,
        seen.len(),
        errors.join(",")
    );
    Ok(())
}

/// Whether the error only reports a lost connection, from which librdkafka recovers by itself.
fn is_disconnect(error: &KafkaError) -> bool {
    let code = error.rdkafka_error_code();
    let disconnect_codes = [
        RDKafkaErrorCode::BrokerTransportFailure,
        RDKafkaErrorCode::AllBrokersDown,
    ];
    code.is_some_and(|code| disconnect_codes.contains(&code))
}

/// Returns a channel that delivers the expected number of records when it arrives on standard input.
fn expected_count() -> Receiver<usize> {
    let (sender, receiver) = channel();
    std::thread::spawn(move || {
        let mut line = String::new();
        let read = std::io::stdin().read_line(&mut line);
        if let Some(count) = read.ok().and_then(|_| line.trim().parse().ok()) {
            let _ = sender.send(count);
        }
    });
    receiver
}
