//! The options of `chronik topic copy`.

use chronik_copy::{CopyOptions, PartitionChoice, Partitioner, REDRIVES_MAX_DEFAULT, Route};
use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgGroup, ArgMatches, Command, value_parser};

use crate::args::{args_of, parsed, with_help};
use crate::connection::TargetFlags;
use crate::connection::with_registry_options;
use crate::consume::Position;
use crate::consume::parse_offset;
use crate::consume::selection::Contents;
use crate::{cluster, open_target, output, partitions};

#[derive(clap::Args)]
pub(super) struct TopicNames {
    /// Topic to read
    #[arg(value_name = "SOURCE")]
    pub(super) source: String,
    /// Topic to write; it must exist
    #[arg(
        value_name = "TARGET",
        required_unless_present = "redrive",
        conflicts_with = "redrive"
    )]
    pub(super) target: Option<String>,
}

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
        .args(args_of::<TopicNames>())
        .args(copying())
        .args(selecting().into_iter().chain(contents()).map(|option| option.help_heading("Selection options")))
        .group(ArgGroup::new("start")
        .args(["from_beginning", "offset", "from", "last"]))
        .args(target().into_iter().map(|option| option.help_heading("Options for a target in another cluster")))
        .group(
            ArgGroup::new("target-cluster")
                .args(["target_profile", "target_bootstrap", "target_command_config"])
                .multiple(true),
        )
        .args([output::json_flag(), cluster::bootstrap()]);
    with_registry_options(command)
}

#[derive(clap::Args)]
pub(super) struct CopyFlags {
    /// Send each dead letter back to the topic that its headers name; for a share group, prefer `group retry`
    #[arg(long)]
    pub(super) redrive: bool,
    /// Leave out the letters whose key has changed since in a compacted topic
    #[arg(long, requires = "redrive")]
    pub(super) skip_superseded: bool,
    /// The topics that dead letters may return to; needed in a cluster with ACLs
    #[arg(
        long,
        value_name = "TOPIC,...",
        value_delimiter = ',',
        conflicts_with = "target"
    )]
    pub(super) redrive_to: Vec<String>,
    /// Skip a dead letter whose record was already sent back this often [default: 3]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..), conflicts_with = "target")]
    pub(super) max_redrives: Option<u32>,
    /// Resume at this consumer group's offsets, and commit what the target has acknowledged; a start position applies
    /// only to partitions without an offset
    #[arg(long, value_name = "GROUP", short = 'g', value_parser = NonEmptyStringValueParser::new())]
    #[arg(conflicts_with = "last")]
    pub(super) group: Option<String>,
    /// How keys choose a partition; keep retains the partition's number [default: as the keys in the topics suggest]
    #[arg(long, value_name = "NAME", value_parser = ["java", "librdkafka", "sarama", "keep"])]
    pub(super) partitioner: Option<String>,
    /// The copies' timestamps [default: keep; now with --redrive]
    #[arg(long, value_name = "keep|now", value_parser = ["keep", "now"])]
    pub(super) timestamps: Option<String>,
    /// Neither translate schema ids nor register schemas for the target
    #[arg(long)]
    pub(super) keep_schema_ids: bool,
    /// Read and check the records, but write, register and commit nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Continue where the copy would stop to protect records or schemas; its message names this option then
    #[arg(long)]
    pub(super) force: bool,
}

fn copying() -> Vec<Arg> {
    [
        args_of::<CopyFlags>(),
        vec![crate::progress::quiet_flag().short('q')],
    ]
    .concat()
}

fn contents() -> Vec<Arg> {
    with_help::<Contents>(&[
        "Copy only records whose fields match, as in `chronik consume`; a group also commits the others",
        "Copy only records with this text in their key, value or headers, in any case",
        "Copy only records with this key",
    ])
}

#[derive(clap::Args)]
pub(super) struct RangeFlags {
    /// Start at the earliest offset, which is the default
    #[arg(long)]
    pub(super) from_beginning: bool,
    /// Start at this offset in each partition; -N is N offsets before its end
    #[arg(
        long,
        value_name = "N|-N|earliest|latest",
        short = 'o',
        allow_negative_numbers = true
    )]
    #[arg(value_parser = parse_offset)]
    pub(super) offset: Option<Position>,
    /// Start at the first record at or after TIME, such as 2026-11-21T16:00:00Z or -15m
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub(super) from: Option<String>,
    /// Stop before the first record at or after TIME
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub(super) to: Option<String>,
    /// Copy the newest N records of all partitions together
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=1_000_000))]
    #[arg(conflicts_with_all = ["count", "to"])]
    pub(super) last: Option<u32>,
    /// Stop after N records
    #[arg(long, value_name = "N", short = 'n', value_parser = value_parser!(u64).range(1..))]
    pub(super) count: Option<u64>,
}

fn selecting() -> Vec<Arg> {
    [
        vec![partitions::option("Copy only these partitions; repeatable")],
        args_of::<RangeFlags>(),
    ]
    .concat()
}

fn target() -> Vec<Arg> {
    [vec![open_target::allowing_flag()], args_of::<TargetFlags>()].concat()
}

pub(super) fn copy_options(args: &ArgMatches) -> CopyOptions {
    let options: CopyFlags = parsed(args);

    let route = match parsed::<TopicNames>(args).target {
        Some(topic) => Route::Topic(topic),
        None => Route::Redrive {
            skips_superseded: options.skip_superseded,
            topics: None,
            returns_max: options.max_redrives.unwrap_or(REDRIVES_MAX_DEFAULT),
        },
    };
    let partitions = options
        .partitioner
        .as_deref()
        .map_or(PartitionChoice::Detect, |name| {
            let named = Partitioner::named(name);
            named.map_or(PartitionChoice::Keep, PartitionChoice::With)
        });
    CopyOptions {
        keeps_timestamps: options
            .timestamps
            .map_or_else(|| !options.redrive, |choice| choice == "keep"),
        route,
        partitions,
        is_forced: options.force,
    }
}
