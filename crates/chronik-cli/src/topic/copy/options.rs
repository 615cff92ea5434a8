//! The options of `chronik topic copy`.

use chronik_copy::{CopyOptions, PartitionChoice, Partitioner, REDRIVES_MAX_DEFAULT, Route};
use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgGroup, ArgMatches, Command, value_parser};

use crate::args::{flag, option};
use crate::connection::with_registry_options;
use crate::consume::parse_offset;
use crate::consume::selection::{encoding_option, filter_option};
use crate::{cluster, open_target, output, partitions};

pub(in crate::topic) fn command() -> Command {
    let command = Command::new("copy")
        .about("Copy committed records to another topic or cluster, or send dead letters back")
        .after_help(
            "Copies from the start of SOURCE to the end that it has now, and keeps the order of each key. Examples:\n  \
             chronik topic copy orders orders-v2 --dry-run\n  \
             chronik topic copy orders orders --target-profile staging --from -1h --filter 'total > 100'\n  \
             chronik topic copy orders archive --group archiver      resumes where the last run ended\n  \
             chronik topic copy dlq.jobs --redrive --group redrive   sends each dead letter back once\n\
             Exit codes: 0 every selected record was copied, or is counted as skipped; 1 the copy stopped.",
        )
        .arg(Arg::new("SOURCE").required(true).help("Topic to read"))
        .arg(
            Arg::new("TARGET")
                .required_unless_present("redrive")
                .conflicts_with("redrive")
                .help("Topic to write; it must exist"),
        )
        .args(copying())
        .args(selecting().map(|option| option.help_heading("Selection options")))
        .group(ArgGroup::new("start").args(["from-beginning", "offset", "from", "last"]))
        .args(target().map(|option| option.help_heading("Options for a target in another cluster")))
        .group(
            ArgGroup::new("target-cluster")
                .args(["target-profile", "target-bootstrap", "target-command-config"])
                .multiple(true),
        )
        .args([output::json_flag(), cluster::bootstrap()]);
    with_registry_options(command)
}

fn copying() -> [Arg; 11] {
    [
        flag(
            "redrive",
            "Send each dead letter back to the topic that its headers name; for a share group, prefer `group retry`",
        ),
        flag("skip-superseded", "Leave out the letters whose key has changed since in a compacted topic")
            .requires("redrive"),
        option("redrive-to", "TOPIC,...", "The topics that dead letters may return to; needed in a cluster with ACLs")
            .action(clap::ArgAction::Append)
            .value_delimiter(',')
            .conflicts_with("TARGET"),
        option("max-redrives", "N", "Skip a dead letter whose record was already sent back this often [default: 3]")
            .value_parser(value_parser!(u32).range(1..))
            .conflicts_with("TARGET"),
        option("group", "GROUP", "Resume at this consumer group's offsets, and commit what the target has \
             acknowledged; a start position applies only to partitions without an offset")
            .short('g')
            .value_parser(NonEmptyStringValueParser::new())
            .conflicts_with("last"),
        option(
            "partitioner",
            "NAME",
            "How keys choose a partition; keep retains the partition's number [default: as the keys in the topics \
             suggest]",
        )
        .value_parser(["java", "librdkafka", "sarama", "keep"]),
        option("timestamps", "keep|now", "The copies' timestamps [default: keep; now with --redrive]")
            .value_parser(["keep", "now"]),
        flag("keep-schema-ids", "Neither translate schema ids nor register schemas for the target"),
        flag("dry-run", "Read and check the records, but write, register and commit nothing"),
        flag(
            "force",
            "Continue where the copy would stop to protect records or schemas; its message names this option then",
        ),
        flag("quiet", "Show no progress").short('q'),
    ]
}

fn selecting() -> [Arg; 13] {
    [
        partitions::option("Copy only these partitions; repeatable"),
        flag(
            "from-beginning",
            "Start at the earliest offset, which is the default",
        ),
        option(
            "offset",
            "N|-N|earliest|latest",
            "Start at this offset in each partition; -N is N offsets before its end",
        )
        .short('o')
        .allow_negative_numbers(true)
        .value_parser(parse_offset),
        option(
            "from",
            "TIME",
            "Start at the first record at or after TIME, such as 2026-11-21T16:00:00Z or -15m",
        )
        .allow_hyphen_values(true),
        option(
            "to",
            "TIME",
            "Stop before the first record at or after TIME",
        )
        .allow_hyphen_values(true),
        option(
            "last",
            "N",
            "Copy the newest N records of all partitions together",
        )
        .value_parser(value_parser!(u32).range(1..=1_000_000))
        .conflicts_with_all(["count", "to"]),
        option("count", "N", "Stop after N records")
            .short('n')
            .value_parser(value_parser!(u64).range(1..)),
        filter_option(
            "Copy only records whose fields match, as in `chronik consume`; a group also commits the others",
        ),
        option(
            "search",
            "TEXT",
            "Copy only records with this text in their key, value or headers, in any case",
        )
        .allow_hyphen_values(true),
        option("key", "TEXT", "Copy only records with this key"),
        flag(
            "no-decode",
            "Filter and search the bytes, even if they have a schema id",
        ),
        encoding_option("key-format", "How filters read keys [default: auto]"),
        encoding_option("value-format", "How filters read values [default: auto]"),
    ]
}

fn target() -> [Arg; 5] {
    [
        open_target::allowing_flag(),
        option(
            "target-profile",
            "NAME",
            "Connect to the target and its registry with this profile",
        ),
        option("target-bootstrap", "HOST:PORT,...", "Brokers of the target"),
        option(
            "target-command-config",
            "FILE",
            "A client.properties with the target's TLS, login and registry",
        ),
        option(
            "target-registry-url",
            "URL",
            "The target's schema registry [default: the one that its nodes run]",
        )
        .requires("target-cluster"),
    ]
}

pub(super) fn copy_options(args: &ArgMatches) -> CopyOptions {
    let text = |name| args.get_one::<String>(name).map(String::as_str);
    let route = match text("TARGET") {
        Some(topic) => Route::Topic(topic.to_owned()),
        None => Route::Redrive {
            skips_superseded: args.get_flag("skip-superseded"),
            topics: None,
            returns_max: args
                .get_one("max-redrives")
                .copied()
                .unwrap_or(REDRIVES_MAX_DEFAULT),
        },
    };
    let partitions = text("partitioner").map_or(PartitionChoice::Detect, |name| {
        let named = Partitioner::named(name);
        named.map_or(PartitionChoice::Keep, PartitionChoice::With)
    });
    CopyOptions {
        keeps_timestamps: text("timestamps")
            .map_or_else(|| !args.get_flag("redrive"), |choice| choice == "keep"),
        route,
        partitions,
        is_forced: args.get_flag("force"),
    }
}
