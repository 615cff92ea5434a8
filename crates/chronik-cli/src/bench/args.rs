//! The options of the workloads of `chronik bench`, and each workload's defaults.

use std::path::PathBuf;

use chronik_bench::{Limit, Options, TransactionLoad, Workload};
use chronik_client::Acks;
use chronik_protocol::Codec;
use chronik_types::TransactionVersion;
use chronik_types::units::SIZE;
use clap::{Arg, ArgMatches, value_parser};

use super::super::{Failure, cluster, load_test};
use crate::args::{duration, flag, option, positive_duration, value};
use crate::usage;

const SIZE_MAX: usize = 32 << 20;
const RATE_MAX: u64 = 1_000_000_000;

/// The options that the `txn` workload does not have, because its producers are always idempotent, choose the
/// partitions themselves and send without lingering.
const NOT_FOR_TRANSACTIONS: [&str; 5] = ["consumers", "acks", "idempotence", "keys", "linger"];

pub(super) fn of(workload: Workload) -> Vec<Arg> {
    let mut args = load(workload);
    if workload == Workload::Failover {
        args.extend(fault());
    }
    if let Workload::Transactions(_) = workload {
        args.extend(transaction());
    }
    args.extend(producer(workload));
    if let Workload::Transactions(_) = workload {
        args.retain(|arg| !NOT_FOR_TRANSACTIONS.contains(&arg.get_id().as_str()));
    }
    args.extend(load_test::topic_args("16", 10_000));
    args.extend([
        option(
            "timeout",
            "DURATION",
            "Fail if a partition makes no progress for this long",
        )
        .default_value("60s")
        .value_parser(positive_duration),
        option(
            "label",
            "TEXT",
            "Text to include in the result, such as the brokers' hardware",
        ),
        option(
            "report",
            "FILE",
            "Write an HTML report with plots of throughput and latency over time",
        ),
        flag(
            "json",
            "Print the result as JSON, which `chronik bench compare` reads",
        ),
        flag("quiet", "Do not show progress"),
        cluster::bootstrap(),
    ]);
    args
}

fn load(workload: Workload) -> Vec<Arg> {
    let (default_rate, default_duration) = match workload {
        Workload::Produce | Workload::Mixed | Workload::Transactions(_) => ("max", "10s"),
        Workload::Consume | Workload::Share => ("max", "5s"),
        Workload::EndToEnd => ("5000", "10s"),
        Workload::Failover => ("1000", "20s"),
    };
    let clients = || value_parser!(u32).range(1..=1000);
    let mut args = vec![
        option(
            "rate",
            "N|max",
            "Records per second over all producers, or max for as many as the cluster accepts",
        )
        .default_value(default_rate)
        .value_parser(rate),
        option(
            "duration",
            "DURATION",
            "How long the producers run after the warm-up",
        )
        .default_value(default_duration)
        .value_parser(positive_duration),
        option("warmup", "DURATION", "Time before the measurement starts")
            .default_value("2s")
            .value_parser(duration),
        option(
            "producers",
            "N",
            "Number of producers, each with its own connections",
        )
        .default_value("1")
        .value_parser(clients()),
        option(
            "consumers",
            "N",
            match workload {
 Workload::Share => "Number of members of the share group, which may exceed the partitions; they also do the read-back",
 _ => "Number of consumers, which divide the partitions; they also do the read-back",
},
        )
        .default_value("1")
        .value_parser(clients()),
    ];
    if workload != Workload::Failover {
        let records = option(
            "records",
            "N",
            "Produce this many records after the warm-up, instead of running for --duration",
        );
        args.insert(
            2,
            records
                .value_parser(value_parser!(u64).range(1..))
                .conflicts_with("duration"),
        );
    }
    args
}

fn fault() -> [Arg; 3] {
    [
        option(
            "command",
            "COMMAND",
            "Shell command that causes the fault [default: kill a node of a local cluster]",
        ),
        option(
            "fault-after",
            "DURATION",
            "Time from the end of the warm-up to the fault [default: a quarter of \
                                           --duration]",
        )
        .value_parser(duration),
        option(
            "data-dir",
            "DIR",
            "Directory in which the local cluster keeps its data [default: the temporary \
                                   directory]",
        )
        .value_parser(value_parser!(PathBuf))
        .conflicts_with("command"),
    ]
}

fn transaction() -> [Arg; 4] {
    [
        option("transaction-records", "N", "Records in each transaction")
            .default_value("10")
            .value_parser(value_parser!(u32).range(1..=1_000_000)),
        option(
            "transaction-partitions",
            "N",
            "Partitions that share the records of each transaction",
        )
        .default_value("1")
        .value_parser(value_parser!(u32).range(1..)),
        option(
            "abort-percent",
            "PERCENT",
            "Share of transactions to abort; the read-back must skip their records",
        )
        .default_value("0")
        .value_parser(value_parser!(u8).range(0..=99)),
        option(
            "protocol",
            "1|2",
            "Transaction protocol; 2 is that of KIP-890 [default: the cluster's \
                                   transaction.version]",
        )
        .value_parser(value_parser!(i16).range(1..=2)),
    ]
}

fn transaction_load(args: &ArgMatches) -> TransactionLoad {
    TransactionLoad {
        records: value(args, "transaction-records"),
        partitions: value(args, "transaction-partitions"),
        abort_percent: value(args, "abort-percent"),
        protocol: args
            .get_one("protocol")
            .copied()
            .map(TransactionVersion::from_level),
    }
}

/// Returns an option's value, or `None` if it was not given or the workload does not have that option.
fn optional<T: Clone + Send + Sync + 'static>(args: &ArgMatches, name: &str) -> Option<T> {
    args.try_get_one(name).ok().flatten().cloned()
}

fn producer(workload: Workload) -> [Arg; 10] {
    let (linger, request_timeout) = match workload {
        Workload::Produce | Workload::Consume | Workload::Share | Workload::Mixed => ("5ms", "30s"),
        Workload::EndToEnd | Workload::Transactions(_) => ("0ms", "30s"),
        Workload::Failover => ("0ms", "5s"),
    };
    [
        option("acks", "0|1|all", "Required acknowledgements")
            .default_value("all")
            .value_parser(["0", "1", "all"]),
        option(
            "idempotence",
            "BOOL",
            "Whether producers are idempotent [default: true with --acks all]",
        )
        .value_parser(value_parser!(bool)),
        option("record-size", "SIZE", "Bytes of each value, at least 24")
            .default_value("1KiB")
            .value_parser(size),
        option(
            "keys",
            "N",
            "Number of distinct 16-byte keys, which choose the partition; 0 for no keys",
        )
        .default_value("0")
        .value_parser(value_parser!(u64)),
        option(
            "compressibility",
            "PERCENT",
            "Share of each value that a codec can remove",
        )
        .default_value("50")
        .value_parser(value_parser!(u8).range(0..=100)),
        option(
            "compression",
            "CODEC",
            "Compression codec for record batches",
        )
        .alias("codec")
        .default_value("none")
        .value_parser(Codec::ALL.map(Codec::name)),
        option(
            "batch-size",
            "SIZE",
            "Maximum size of a batch before compression",
        )
        .default_value("64KiB")
        .value_parser(size),
        option(
            "linger",
            "DURATION",
            "How long a batch waits for more records",
        )
        .default_value(linger)
        .value_parser(duration),
        option(
            "max-in-flight",
            "N",
            "Maximum unanswered Produce requests per connection; at most 5 with idempotence",
        )
        .default_value("5")
        .value_parser(value_parser!(u16).range(1..=256)),
        option(
            "request-timeout",
            "DURATION",
            "Retry a request that has no response after this time",
        )
        .default_value(request_timeout)
        .value_parser(positive_duration),
    ]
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
    let acks = match optional::<String>(args, "acks").as_deref() {
        Some("0") => Acks::None,
        Some("1") => Acks::Leader,
        _ => Acks::All,
    };
    let codec: String = value(args, "compression");
    let options = Options {
        workload: match workload {
            Workload::Transactions(_) => Workload::Transactions(transaction_load(args)),
            other => other,
        },
        acks,
        idempotent: optional(args, "idempotence").unwrap_or(acks == Acks::All),
        record_size: value(args, "record-size"),
        keys: optional(args, "keys").unwrap_or(0),
        ignore_keys: false,
        compressibility: value(args, "compressibility"),
        codec: Codec::ALL
            .into_iter()
            .find(|known| known.name() == codec)
            .unwrap_or_default(),
        batch_size: value(args, "batch-size"),
        request_size: 4 << 20,
        linger: optional(args, "linger").unwrap_or_default(),
        max_in_flight: value::<u16>(args, "max-in-flight").into(),
        producers: value(args, "producers"),
        consumers: optional(args, "consumers").unwrap_or(1),
        rate: value(args, "rate"),
        burst: 1,
        warmup: value(args, "warmup"),
        limit: match optional(args, "records") {
            Some(records) => Limit::Records(records),
            None => Limit::Duration(value(args, "duration")),
        },
        request_timeout: value(args, "request-timeout"),
        timeout: value(args, "timeout"),
        label: args.get_one("label").cloned(),
    };
    options.check(value(args, "partitions")).map_err(usage)?;
    Ok(options)
}
