//! `chronik produce TOPIC`: produces records from lines or JSON on standard input, or from files.
//!
//! Invariant: the exit code is 0 only if every record was acknowledged. Otherwise the error names the first failed line
//! and the number of acknowledged records. Reading stops at the first failure. Out of scope: transactions.

mod encoding;
mod input;
mod json_objects;
mod pitfalls;
mod placement;
mod reader;

use std::io::IsTerminal;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::{
    Acks, Client, ClientError, Delivery, IfMissing, Producer, ProducerOptions, ProducerRecord,
};
use chronik_copy::Partitioner;
use chronik_io::{Clock, ExitCode};
use chronik_protocol::{Codec, RecordHeader};
use chronik_settings::nearest;
use chronik_types::words::counted;
use chronik_types::{PartitionId, Timestamp};
use clap::{ArgMatches, Command, value_parser};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout};

use super::connection::with_registry_options;
use super::format::unescape;
use super::record_json::InputRecord;
use super::time::parse_duration;
use super::{Failure, Outcome, cluster, timestamps};
use crate::args::{args_of, given, parsed};
use crate::output;
use crate::usage;
use encoding::Encoding;
use input::{Input, InputLocation, LineFormat};
use pitfalls::Pitfalls;
use placement::Placement;

/// The minimum time allowed for one attempt to connect or to deliver a record. A shorter `--timeout` does not cut the
/// attempt short; it only prevents retries.
const ATTEMPT_MIN: Duration = Duration::from_secs(1);
/// Extra time added to `--timeout` for this command's own deadline. The client library then times out first, and its
/// error names the cause.
const GRACE: Duration = Duration::from_millis(250);
/// The maximum time for which the check for a similarly named topic may delay the first record.
const NOTE_WAIT_MAX: Duration = Duration::from_secs(2);

#[derive(clap::Args)]
struct Options {
    /// Topic to produce to; created if it does not exist and auto.create.topics.enable is true
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// Separator between key and value in each line; a line without it is an error, unless it is blank
    #[arg(long, short = 'K', value_name = "TEXT", value_parser = |text: &str| unescape(text))]
    #[arg(conflicts_with_all = ["json", "file"])]
    key_separator: Option<String>,
    /// Key for all records
    #[arg(long, short = 'k', value_name = "TEXT", conflicts_with_all = ["json", "key_separator"])]
    key: Option<String>,
    /// Partition to produce to [default: by the key; records without a key are spread over the partitions]
    #[arg(long, short = 'p', value_name = "N", value_parser = value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// How keys choose a partition [default: as the topic's newest keys were placed, or else java]
    #[arg(long, value_name = "NAME", value_parser = Partitioner::ALL.map(Partitioner::name))]
    partitioner: Option<String>,
    /// Compression codec for record batches
    #[arg(long, short = 'z', value_name = "CODEC", default_value = "none")]
    #[arg(value_parser = ["none", "gzip", "snappy", "lz4", "zstd"])]
    compression: String,
    /// Required acknowledgements: 0 (none), 1 (the ISR, however small) or all (the ISR, with at least
    /// min.insync.replicas)
    #[arg(long, value_name = "0|1|all", default_value = "all", value_parser = ["0", "1", "all"])]
    acks: String,
    /// Produce this whole file as one record instead of reading standard input; repeatable
    #[arg(long, value_name = "PATH", conflicts_with = "json")]
    file: Vec<String>,
    /// Ignore these fields of the JSON input, so that the key chooses the partition, or the records get the current
    /// time
    #[arg(long, value_name = "FIELDS", value_delimiter = ',', value_parser = ["partition", "timestamp"])]
    #[arg(requires = "json")]
    ignore: Vec<String>,
    /// Keep the partitions and schema ids of consumed records, even if they do not fit this topic
    #[arg(long, requires = "json")]
    force: bool,
    /// Produce a null value (a tombstone, in a compacted topic) when the value equals TEXT
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["json", "file"])]
    null_value: Option<String>,
    /// Header to add to every record; repeatable
    #[arg(long, short = 'H', value_name = "NAME=VALUE", value_parser = parse_header)]
    header: Vec<(String, String)>,
    /// Time limit for connecting, and for the delivery of each record, including retries
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    timeout: Duration,
}

pub(crate) fn command() -> Command {
    let command = Command::new("produce")
        .about("Produce records from standard input (text or JSON lines) or from files")
        .after_help(
            "Each input line becomes one record. Examples:\n  \
             echo hello | chronik produce greetings\n  \
             echo 'user-1:login' | chronik produce events --key-separator :\n  \
             echo '{\"id\": 1}' | chronik produce orders --encode\n  \
             chronik produce orders --json < exported.jsonl\n\
             To copy records between topics, use `chronik topic copy`.\n\
             JSON input: {\"key\":\"k\",\"value\":\"v\",\"headers\":{\"h\":\"x\"},\
             \"timestamp\":\"-1h\",\"partition\":0}; \
             all fields are optional. A number as timestamp is milliseconds since 1970. Use key_base64 and \
             value_base64 for binary data. \
             A key or value that is an object, array, number or boolean is produced as its JSON text. \
             A line with an offset, as `consume --json` prints it, keeps its partition if the topic has it, and \
             otherwise gets another. \
             key_decoded and value_decoded are used only for a part that is encoded with a subject; otherwise the \
             bytes are produced.\n\
             Exit codes: 0 all records were acknowledged; 1 a record failed, and the error names the first \
             failed line.",
        )
        .args(args_of::<Options>())
        .arg(
            output::json_flag()
                .help("Read JSON objects in the format of `chronik consume --json`: one per line, indented, or in an \
                       array"),
        )
        .arg(cluster::bootstrap());
    with_registry_options(encoding::with_options(command))
}

fn parse_header(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    cluster::run(produce(args))
}

fn options(args: &ArgMatches) -> ProducerOptions {
    let flags: Options = parsed(args);

    let acks = match flags.acks.as_str() {
        "0" => Acks::None,
        "1" => Acks::Leader,
        _ => Acks::All,
    };
    let named = |codec: &&Codec| codec.name() == flags.compression;

    ProducerOptions {
        acks,
        idempotent: acks == Acks::All,
        codec: Codec::ALL.iter().find(named).copied().unwrap_or_default(),
        // Use small batches with acks=0, because the broker sends no response, so a batch that is too large would be
        // lost unnoticed.
        batch_bytes: if acks == Acks::None {
            16 << 10
        } else {
            128 << 10
        },
        splits_batches: true,
        linger: Duration::from_millis(5),
        delivery_timeout: flags.timeout,
        missing: IfMissing::Create,
        ..ProducerOptions::default()
    }
}

fn input(args: &ArgMatches) -> Input {
    let flags: Options = parsed(args);

    if let Some(paths) = given(&flags.file) {
        return Input::Files(paths.cloned().collect());
    }
    Input::Lines(if output::is_json(args) {
        LineFormat::Json
    } else {
        LineFormat::Text {
            separator: flags.key_separator.clone(),
            null: flags.null_value,
        }
    })
}

/// The options that apply to every record.
struct Common {
    key: Option<Bytes>,
    encoding: Encoding,
    partitioner: Option<Partitioner>,
    partition: Option<i32>,
    headers: Vec<RecordHeader>,
    ignores_partition: bool,
    ignores_timestamp: bool,
}

impl Common {
    fn new(flags: &Options) -> Self {
        let header = |(name, value): &(String, String)| RecordHeader {
            key: name.clone().into(),
            value: Some(value.clone().into()),
        };

        let ignores = |field: &str| {
            let mut ignored = flags.ignore.iter();
            ignored.any(|name| name == field)
        };
        Self {
            ignores_partition: ignores("partition"),
            ignores_timestamp: ignores("timestamp"),
            key: flags.key.clone().map(Bytes::from),
            encoding: Encoding::default(),
            partition: flags.partition,
            partitioner: flags
                .partitioner
                .as_ref()
                .and_then(|name| Partitioner::named(name)),
            headers: flags.header.iter().map(header).collect(),
        }
    }

    fn with_encoding(self, encoding: Encoding) -> Result<Self, Failure> {
        let key = self.key.map(|key| encoding.encode_key(key)).transpose();
        Ok(Self {
            key: key.map_err(usage)?,
            encoding,
            ..self
        })
    }

    fn without_ignored(&self, given: InputRecord) -> InputRecord {
        InputRecord {
            partition: given.partition.filter(|_| !self.ignores_partition),
            timestamp: given.timestamp.filter(|_| !self.ignores_timestamp),
            ..given
        }
    }

    fn apply(&self, given: InputRecord, now: i64) -> (Option<PartitionId>, ProducerRecord) {
        let mut headers = given.headers;
        headers.extend(self.headers.iter().cloned());
        let record = ProducerRecord {
            timestamp: Timestamp::from_millis(given.timestamp.unwrap_or(now)),
            key: given.key.or_else(|| self.key.clone()),
            value: given.value,
            headers,
        };
        let partition = given.partition.or(self.partition);
        (partition.map(PartitionId::new), record)
    }
}

/// The delivery results of all records.
#[derive(Default)]
struct Summary {
    acknowledged: u64,
    failed: u64,
    /// The first failure.
    first: Option<(InputLocation, String)>,
}

impl Summary {
    fn fail(&mut self, location: InputLocation, reason: String) {
        self.failed += 1;
        self.first.get_or_insert((location, reason));
    }
}

async fn produce(args: &ArgMatches) -> Outcome {
    let flags: Options = parsed(args);
    let options = options(args);
    let limit = options.delivery_timeout.max(ATTEMPT_MIN);
    let target = cluster::target(args)?;
    let topic = flags.topic.clone();
    let has_keys = flags.key.is_some() || flags.key_separator.is_some();
    let encoding = Box::pin(Encoding::new(args, &topic, has_keys, &target)).await?;
    let common = Common::new(&flags).with_encoding(encoding)?;
    let connect = async {
        let client = cluster::connect_within(&target, limit).await?;
        client.pin_topics();
        let producer = Producer::new(client.clone(), options).await;
        Ok::<_, Failure>((producer.map_err(cluster::explain)?, client))
    };
    let connected = timeout(limit + GRACE, connect).await;
    let (producer, client) =
        connected.map_err(|_| Failure::new(ExitCode::Failure, timed_out(limit)))??;
    let _ = timeout(NOTE_WAIT_MAX, note_similar_topic(&client, &topic)).await;
    let (failed, mut has_failed) = watch::channel(false);
    let is_failed = has_failed.clone();
    let (collected, deliveries) = mpsc::unbounded_channel();
    let collector = chronik_io::task::spawn(collect(deliveries, limit, failed));
    let keeps_bytes = common.encoding.encoders().value.is_none();
    let pitfalls = (!flags.force).then(|| Pitfalls::new((&client, &topic), &target, keeps_bytes));
    let rules = (&common, pitfalls);
    let stopped = tokio::select! {
        // A failure also ends the wait for more input.
        _ = has_failed.changed() => Ok(()),
        sent = send_all(input(args), rules, (&client, &topic), &producer, limit, &collected, &is_failed) => sent,
    };
    drop(collected);
    let mut summary = collector.await.map_err(|error| {
        Failure::new(
            ExitCode::Internal,
            format!("cannot collect the delivery results: {error}"),
        )
    })?;
    if let Err((location, reason)) = stopped {
        summary.fail(location, reason);
    }
    report(summary)
}

/// Prints a note with a similar topic name if `topic` does not exist, because producing to a mistyped name would create
/// that topic. Errors are ignored here; the producer reports them.
async fn note_similar_topic(client: &Client, topic: &str) {
    if client.has_topic(topic).await.unwrap_or(true) {
        return;
    }
    let known = client.all_topics().await.unwrap_or_default();
    let similar = nearest(topic, known.keys().map(String::as_str));
    // Do not suggest the topic's own name, which is in the list if another client has just created the topic.
    if let Some(similar) = similar.filter(|similar| *similar != topic) {
        super::output::note(&format!(
            "note: topic {topic} does not exist yet; did you mean {similar}?"
        ));
    }
}

fn timed_out(limit: Duration) -> String {
    format!("the cluster did not respond within {limit:?} (--timeout)")
}

/// A record that the producer has accepted: its location in the input, and its pending delivery.
type Sent = (InputLocation, Delivery);

/// Passes the input to the producer, and stops at the first line that fails.
async fn send_all(
    input: Input,
    (common, mut pitfalls): (&Common, Option<Pitfalls<'_>>),
    (client, topic): (&Client, &str),
    producer: &Producer,
    limit: Duration,
    collected: &mpsc::UnboundedSender<Sent>,
    is_failed: &watch::Receiver<bool>,
) -> Result<(), (InputLocation, String)> {
    let clock = Clock::real();
    let mut pieces = reader::start(&input);
    let mut is_first = true;
    let mut has_warned = false;
    let mut has_uncommitted = false;
    let mut placement = Placement::new(client, topic, common.partitioner);
    while let Some(batch) = pieces.recv().await {
        let now = clock.wall().as_millis();
        for (location, piece) in batch {
            // Stop at the first failure, because producing later records would put them ahead of the failed one, out of
            // input order.
            if *is_failed.borrow() {
                return Ok(());
            }
            let given =
                match piece.and_then(|piece| input.encoded_record(&piece, now, &common.encoding)) {
                    Ok(None) => continue,
                    Ok(Some(given)) => common.without_ignored(given),
                    Err(reason) => return Err((location, reason)),
                };
            if !has_warned && let Some(warning) = given.timestamp.and_then(timestamps::unit_warning)
            {
                has_warned = true;
                super::output::note(&format!("chronik: warning: {location}: {warning}"));
            }
            if given.is_uncommitted && !std::mem::replace(&mut has_uncommitted, true) {
                super::output::note(&format!(
                    "chronik: warning: {location}: this record's transaction was not committed, but consumers will \
                     receive its copy"
                ));
            }
            let is_consumed = given.is_consumed;
            let source = given.topic.clone();
            let consumed_from = given.partition.filter(|id| is_consumed && *id >= 0);
            let (partition, record) = common.apply(given, now);
            if let Some(pitfalls) = pitfalls.as_mut().filter(|_| is_consumed) {
                let kept = consumed_from.map(PartitionId::new);
                if let Err(reason) = pitfalls
                    .check(
                        &location,
                        (source.as_deref(), kept, &record),
                        Timestamp::from_millis(now),
                    )
                    .await
                {
                    return Err((location, reason));
                }
            }
            let sending = send(
                producer,
                (topic, &mut placement),
                common,
                (partition, record),
                consumed_from,
            );
            // Only the first send needs a timeout here, because it waits for the topic's metadata. Later sends wait
            // only for earlier records, whose delivery has its own timeout.
            let sent = if std::mem::take(&mut is_first) {
                timeout(limit + GRACE, sending).await
            } else {
                Ok(sending.await)
            };
            match sent {
                // The send cannot fail, because the collector runs until this sender is dropped.
                Ok(Ok(delivery)) => drop(collected.send((location, delivery))),
                Ok(Err(reason)) => return Err((location, reason)),
                Err(_) => return Err((location, timed_out(limit))),
            }
        }
    }
    Ok(())
}

/// Sends a record. A record from `chronik consume --json` may name a partition that this topic lacks. It then goes to
/// `--partition` if given, or else to the partition of its key. Without a key, it goes to its original partition modulo
/// the partition count, so that records from one partition keep their order.
async fn send(
    producer: &Producer,
    (topic, placement): (&str, &mut Placement<'_>),
    common: &Common,
    (mut partition, record): (Option<PartitionId>, ProducerRecord),
    consumed_from: Option<i32>,
) -> Result<Delivery, String> {
    let explain = |error| cluster::words(&error);
    if let Some(consumed_from) = consumed_from {
        match producer.send(topic, partition, record.clone()).await {
            Err(ClientError::UnknownPartition { count, .. }) => {
                let folded = i32::try_from(count).ok().filter(|_| record.key.is_none());
                let folded = folded.and_then(|count| consumed_from.checked_rem(count));
                partition = common.partition.or(folded).map(PartitionId::new);
            }
            sent => return sent.map_err(explain),
        }
    }
    if let (None, Some(key)) = (partition, &record.key) {
        partition = Some(placement.partition(key).await?);
    }
    producer
        .send(topic, partition, record)
        .await
        .map_err(explain)
}

/// Waits for each record's delivery result, in input order. A record's time `limit` starts only once the records before
/// it have been acknowledged, so queueing behind them does not count.
async fn collect(
    mut deliveries: mpsc::UnboundedReceiver<Sent>,
    limit: Duration,
    failed: watch::Sender<bool>,
) -> Summary {
    let mut summary = Summary::default();
    // Records that follow a failed one share its deadline.
    let mut deadline = None;
    while let Some((location, delivery)) = deliveries.recv().await {
        let expired = async {
            sleep_until(*deadline.get_or_insert_with(|| Instant::now() + limit + GRACE)).await;
        };
        // Most results arrive together with earlier ones, and then no timer is set.
        let delivered = tokio::select! {
            biased;
            delivered = delivery => Some(delivered),
            () = expired => None,
        };
        let (reason, maybe_written) = match delivered {
            Some(Ok(_)) => {
                summary.acknowledged += 1;
                deadline = None;
                continue;
            }
            Some(Err(error)) => (cluster::words(&error.cause), error.maybe_written),
            None => (timed_out(limit), true),
        };
        failed.send_replace(true);
        let unsure = if maybe_written {
            "; the record may still have been written"
        } else {
            ""
        };
        summary.fail(location, format!("{reason}{unsure}"));
    }
    summary
}

fn report(summary: Summary) -> Outcome {
    let Summary {
        acknowledged,
        failed,
        first,
    } = summary;
    match first {
        None => {
            if std::io::stderr().is_terminal() {
                super::output::note(&format!(
                    "{} produced",
                    counted(acknowledged as usize, "record")
                ));
            }
            Ok(())
        }
        Some((location, reason)) => Err(Failure::new(
            ExitCode::Failure,
            format!(
                "{location}: {reason} ({} acknowledged, {failed} failed)",
                counted(acknowledged as usize, "record")
            ),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(args: &[&str]) -> Result<ArgMatches, clap::Error> {
        let args = ["produce", "t"].iter().chain(args);
        command().try_get_matches_from(args)
    }

    #[test]
    fn only_acks_all_is_idempotent() {
        assert!(options(&parse(&[]).unwrap()).idempotent);
        let args = parse(&["--acks", "1", "--compression", "zstd"]).unwrap();
        let options = options(&args);
        assert_eq!((options.acks, options.idempotent), (Acks::Leader, false));
        assert_eq!(options.codec, Codec::Zstd);
    }

    #[test]
    fn options_that_exclude_each_other_are_refused() {
        assert!(parse(&["--json", "--key-separator", ":"]).is_err());
        assert!(parse(&["--json", "--file", "x"]).is_err());
        assert!(parse(&["--partition", "-1"]).is_err());
        assert!(parse(&["--header", "novalue"]).is_err());
        assert!(parse(&["--timeout", "5"]).is_err());
    }

    #[test]
    fn the_fields_of_a_line_override_the_options_for_all_records() {
        let args = parse(&["--key", "k", "--partition", "1", "--header", "a=b=c"]).unwrap();
        let common = Common::new(&parsed(&args));
        let (partition, record) = common.apply(InputRecord::default(), 7);
        assert_eq!(partition, Some(PartitionId::new(1)));
        assert_eq!(record.key.as_deref(), Some(&b"k"[..]));
        assert_eq!(record.timestamp.as_millis(), 7);
        assert_eq!(record.headers[0].value.as_deref(), Some(&b"b=c"[..]));
        let given = InputRecord {
            partition: Some(2),
            timestamp: Some(1),
            key: Some("own".into()),
            ..InputRecord::default()
        };
        let (partition, record) = common.apply(given, 7);
        assert_eq!(partition, Some(PartitionId::new(2)));
        assert_eq!(record.key.as_deref(), Some(&b"own"[..]));
        assert_eq!(record.timestamp.as_millis(), 1);
    }

    #[test]
    fn the_partition_and_the_timestamp_of_a_line_can_be_ignored() {
        let left = |fields| {
            let given = InputRecord {
                partition: Some(2),
                timestamp: Some(1),
                ..InputRecord::default()
            };
            let common = Common::new(&parsed(&parse(&["--json", "--ignore", fields]).unwrap()));
            let given = common.without_ignored(given);
            (given.partition, given.timestamp)
        };
        assert_eq!(left("partition"), (None, Some(1)));
        assert_eq!(left("timestamp,partition"), (None, None));
    }

    #[test]
    fn the_error_names_the_first_failure_and_the_number_of_failures() {
        let mut summary = Summary {
            acknowledged: 5,
            ..Summary::default()
        };
        summary.fail(InputLocation::Line(6), "too large".into());
        summary.fail(InputLocation::Line(7), "other".into());
        let failure = report(summary).unwrap_err();
        assert_eq!(
            failure.message,
            "line 6: too large (5 records acknowledged, 2 failed)"
        );
    }
}
