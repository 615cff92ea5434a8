//! The options of the workloads of `chronik bench`, and each workload's defaults.

use std::path::PathBuf;
use std::time::Duration;

use chronik_bench::{Limit, Options, TransactionLoad, Workload};
use chronik_client::Acks;
use chronik_protocol::Codec;
use chronik_types::TransactionVersion;
use chronik_types::units::SIZE;
use clap::{Arg, ArgMatches, Command, value_parser};

use super::super::{Failure, cluster, load_test};
use crate::args::{args_of, duration, parsed, parsed_or_default, positive_duration};
use crate::load_test::TopicFlags;
use crate::output;
use crate::usage;

const SIZE_MAX: usize = 32 << 20;
const RATE_MAX: u64 = 1_000_000_000;

#[derive(clap::Args)]
pub(super) struct RunOptions {
    /// Fail if a partition makes no progress for this long
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = positive_duration)]
    pub(super) timeout: Duration,
    /// Text to include in the result, such as the brokers' hardware
    #[arg(long, value_name = "TEXT")]
    pub(super) label: Option<String>,
    /// Write an HTML report with plots of throughput and latency over time
    #[arg(long, value_name = "FILE")]
    pub(super) report: Option<String>,
}

pub(super) fn add_to(command: Command, workload: Workload) -> Command {
    let default = |value: &'static str| move |arg: Arg| arg.default_value(value);
    let command = command.args(args_of::<LoadOptions>());
    let command = match workload {
        Workload::Failover => command.args(args_of::<FaultOptions>()),
        _ => command.args(args_of::<RecordsFlag>()),
    };
    let command = match workload {
        Workload::Transactions(_) => command.args(args_of::<TransactionOptions>()),
        _ => command.args(args_of::<PlainOptions>()),
    };
    let command =
        load_test::with_topic_options(command.args(args_of::<ProducerOptions>()), "16", 10_000)
            .args(args_of::<RunOptions>())
            .args([
                output::json_flag()
                    .help("Print the result as JSON, which `chronik bench compare` reads"),
                crate::progress::quiet_flag(),
                cluster::bootstrap(),
            ]);
    match workload {
        Workload::Produce | Workload::Mixed | Workload::Transactions(_) => command,
        Workload::Consume => command.mut_arg("duration", default("5s")),
        Workload::Share => command.mut_arg("duration", default("5s")).mut_arg("consumers", |arg| {
            arg.help("Number of members of the share group, which may exceed the partitions; they also do the \
                 read-back")
        }),
        Workload::EndToEnd => command.mut_arg("rate", default("5000")).mut_arg("linger", default("0ms")),
        Workload::Failover => command
            .mut_arg("rate", default("1000"))
            .mut_arg("duration", default("20s"))
            .mut_arg("linger", default("0ms"))
            .mut_arg("request_timeout", default("5s")),
    }
}

/// Records per second. `None` means as many as the cluster accepts.
type Rate = Option<u64>;

#[derive(clap::Args)]
pub(super) struct LoadOptions {
    /// Records per second over all producers, or max for as many as the cluster accepts
    #[arg(long, value_name = "N|max", default_value = "max", value_parser = rate)]
    pub(super) rate: Rate,
    /// How long the producers run after the warm-up
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = positive_duration)]
    pub(super) duration: Duration,
    /// Time before the measurement starts
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = duration)]
    pub(super) warmup: Duration,
    /// Number of producers, each with its own connections
    #[arg(long, value_name = "N", default_value = "1", value_parser = value_parser!(u32).range(1..=1000))]
    pub(super) producers: u32,
}

#[derive(clap::Args, Default)]
struct RecordsFlag {
    /// Produce this many records after the warm-up, instead of running for --duration
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..), conflicts_with = "duration")]
    records: Option<u64>,
}

/// The options that transactions lack.
#[derive(clap::Args)]
struct PlainOptions {
    /// Number of consumers, which divide the partitions; they also do the read-back
    #[arg(long, value_name = "N", default_value = "1", value_parser = value_parser!(u32).range(1..=1000))]
    consumers: u32,
    /// Required acknowledgements
    #[arg(long, value_name = "0|1|all", default_value = "all", value_parser = ["0", "1", "all"])]
    acks: String,
    /// Whether producers are idempotent [default: true with --acks all]
    #[arg(long, value_name = "BOOL")]
    idempotence: Option<bool>,
    /// Number of distinct 16-byte keys, which choose the partition; 0 for no keys
    #[arg(long, value_name = "N", default_value = "0")]
    keys: u64,
    /// How long a batch waits for more records
    #[arg(long, value_name = "DURATION", default_value = "5ms", value_parser = duration)]
    linger: Duration,
}

#[derive(clap::Args, Default)]
pub(super) struct FaultOptions {
    /// Shell command that causes the fault [default: kill a node of a local cluster]
    #[arg(long, value_name = "COMMAND")]
    pub(super) command: Option<String>,
    /// Time from the end of the warm-up to the fault [default: a quarter of --duration]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(super) fault_after: Option<Duration>,
    /// Directory in which the local cluster keeps its data [default: the temporary directory]
    #[arg(long, value_name = "DIR", conflicts_with = "command")]
    pub(super) data_dir: Option<PathBuf>,
}

#[derive(clap::Args)]
struct TransactionOptions {
    /// Records in each transaction
    #[arg(long, value_name = "N", default_value = "10", value_parser = value_parser!(u32).range(1..=1_000_000))]
    transaction_records: u32,
    /// Partitions that share the records of each transaction
    #[arg(long, value_name = "N", default_value = "1", value_parser = value_parser!(u32).range(1..))]
    transaction_partitions: u32,
    /// Share of transactions to abort; the read-back must skip their records
    #[arg(long, value_name = "PERCENT", default_value = "0", value_parser = value_parser!(u8).range(0..=99))]
    abort_percent: u8,
    /// Transaction protocol; 2 is that of KIP-890 [default: the cluster's transaction.version]
    #[arg(long, value_name = "1|2", value_parser = value_parser!(i16).range(1..=2))]
    protocol: Option<i16>,
}

fn transaction_load(flags: &TransactionOptions) -> TransactionLoad {
    TransactionLoad {
        records: flags.transaction_records,
        partitions: flags.transaction_partitions,
        abort_percent: flags.abort_percent,
        protocol: flags.protocol.map(TransactionVersion::from_level),
    }
}

#[derive(clap::Args)]
struct ProducerOptions {
    /// Bytes of each value, at least 24
    #[arg(long, value_name = "SIZE", default_value = "1KiB", value_parser = size)]
    record_size: usize,
    /// Share of each value that a codec can remove
    #[arg(long, value_name = "PERCENT", default_value = "50", value_parser = value_parser!(u8).range(0..=100))]
    compressibility: u8,
    /// Compression codec for record batches
    #[arg(long, value_name = "CODEC", alias = "codec", default_value = "none")]
    #[arg(value_parser = Codec::ALL.map(Codec::name))]
    compression: String,
    /// Maximum size of a batch before compression
    #[arg(long, value_name = "SIZE", default_value = "64KiB", value_parser = size)]
    batch_size: usize,
    /// Maximum unanswered Produce requests per connection; at most 5 with idempotence
    #[arg(long, value_name = "N", default_value = "5", value_parser = value_parser!(u16).range(1..=256))]
    max_in_flight: u16,
    /// Retry a request that has no response after this time
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = positive_duration)]
    request_timeout: Duration,
}

fn rate(text: &str) -> Result<Option<u64>, String> {
    match text.parse() {
        Ok(rate @ 1..=RATE_MAX) => Ok(Some(rate)),
        _ if text == "max" => Ok(None),
        _ => Err(format!(
            "expected records per second from 1 to {RATE_MAX}, or max"
        )),
    }
}

fn size(text: &str) -> Result<usize, String> {
    let bytes = text.parse().or_else(|_| SIZE.parse(text, 1))?;
    let bytes = usize::try_from(bytes).ok();
    let bytes = bytes.filter(|bytes| (1..=SIZE_MAX).contains(bytes));
    bytes.ok_or_else(|| "expected 1 byte to 32MiB, such as 100, 64KiB or 1MiB".to_owned())
}

pub(super) fn options(workload: Workload, args: &ArgMatches) -> Result<Options, Failure> {
    let flags: ProducerOptions = parsed(args);
    let load: LoadOptions = parsed(args);
    let run: RunOptions = parsed(args);
    let (workload, plain) = match workload {
        Workload::Transactions(_) => {
            let plain = PlainOptions {
                consumers: 1,
                acks: "all".to_owned(),
                idempotence: None,
                keys: 0,
                linger: Duration::ZERO,
            };
            (
                Workload::Transactions(transaction_load(&parsed(args))),
                plain,
            )
        }
        other => (other, parsed(args)),
    };
    let acks = match plain.acks.as_str() {
        "0" => Acks::None,
        "1" => Acks::Leader,
        _ => Acks::All,
    };
    let options = Options {
        workload,
        acks,
        idempotent: plain.idempotence.unwrap_or(acks == Acks::All),
        record_size: flags.record_size,
        keys: plain.keys,
        ignore_keys: false,
        compressibility: flags.compressibility,
        codec: Codec::ALL
            .into_iter()
            .find(|known| known.name() == flags.compression)
            .unwrap_or_default(),
        batch_size: flags.batch_size,
        request_size: 4 << 20,
        linger: plain.linger,
        max_in_flight: flags.max_in_flight.into(),
        producers: load.producers,
        consumers: plain.consumers,
        rate: load.rate,
        burst: 1,
        warmup: load.warmup,
        limit: match parsed_or_default::<RecordsFlag>(args).records {
            Some(records) => Limit::Records(records),
            None => Limit::Duration(load.duration),
        },
        request_timeout: flags.request_timeout,
        timeout: run.timeout,
        label: run.label,
    };
    options
        .check(parsed::<TopicFlags>(args).partitions)
        .map_err(usage)?;
    Ok(options)
}
