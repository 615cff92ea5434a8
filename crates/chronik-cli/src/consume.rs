//! `chronik consume TOPIC...`: prints the records between a start and an end.
//!
//! Without a start position, the command waits for new records, as Kafka's own tool does. With a start position, it
//! stops at the end unless it follows the topic. Invariant: the exit code is 0 only if everything requested was
//! printed: `--count` records, or all records up to the end. Out of scope: order between partitions, except with
//! `--last`.

pub(crate) mod last;
mod member;
mod printer;
mod search_progress;
pub(crate) mod selection;
pub(crate) mod share;

use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::time::Duration;

use chronik_client::{
    Client, ClientError, ClientOptions, Fetcher, FetcherOptions, PartitionRange, Start, Stop,
};
use chronik_io::sync::Mutex;
use chronik_io::{Clock, ExitCode};
use chronik_types::{ErrorCode, IsolationLevel, Offset, PartitionId, Timestamp};
use clap::builder::{NonEmptyStringValueParser, PossibleValuesParser, TypedValueParser};
use clap::{ArgGroup, ArgMatches, Command, value_parser};
use rustix::fs::FileType;

use self::member::Member;
use self::printer::Printer;
use self::share::ShareMember;
use super::connection::with_registry_options;
use super::format::Format;
use super::time::parse_duration;
use super::timestamps::parse_time_option;
use super::{Failure, Outcome, cluster, output, partitions};
use crate::args::{args_of, parsed};
use crate::signals::Signals;
use cluster::explain;

const INTERRUPTED: &str = "before the interruption";
const FLUSH_AFTER_SIGNAL_MAX: Duration = Duration::from_secs(20);

#[derive(clap::Args)]
struct Options {
    /// Topics to consume from
    #[arg(value_name = "TOPIC", required = true, num_args = 1..)]
    topic: Vec<String>,
    /// Join this consumer group, commit what is printed, and wait for new records; a start position applies only to
    /// partitions without a committed offset
    #[arg(long, short = 'g', value_name = "GROUP", value_parser = NonEmptyStringValueParser::new())]
    #[arg(conflicts_with_all = ["partition", "last", "to"])]
    group: Option<String>,
    /// Join this share group and consume as from a queue: a record is accepted once it is printed, and the others are
    /// released. A new group starts at the latest offset unless its share.auto.offset.reset is set
    #[arg(long, value_name = "GROUP", value_parser = NonEmptyStringValueParser::new(), conflicts_with = "group")]
    share_group: Option<String>,
    /// In a group, commit what is printed even if standard output is a pipe, whose reader may fail to handle it
    #[arg(long, requires = "member")]
    commit: bool,
    /// With --group, read from the group's offsets and leave them as they are
    #[arg(long, requires = "group", conflicts_with_all = ["commit", "share_group"])]
    no_commit: bool,
    /// Start at the earliest offset
    #[arg(long)]
    from_beginning: bool,
    /// Start at this offset in each partition; -N is N offsets before its end
    #[arg(
        long,
        short = 'o',
        value_name = "N|-N|earliest|latest",
        allow_negative_numbers = true
    )]
    #[arg(value_parser = parse_offset)]
    offset: Option<Position>,
    /// Print the newest N records of all partitions together, the oldest first
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=1_000_000))]
    #[arg(conflicts_with_all = ["count", "to"])]
    last: Option<u32>,
    /// Start at the first record at or after TIME: 2026-11-21 (UTC), 2026-11-21T16:00:00Z, -15m, now, or milliseconds
    /// since 1970
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    from: Option<String>,
    /// Stop before the first record at or after TIME, or at the end of the partition
    #[arg(
        long,
        value_name = "TIME",
        allow_hyphen_values = true,
        conflicts_with = "follow",
        requires = "start"
    )]
    to: Option<String>,
    /// Stop after N records; fail if there are fewer
    #[arg(long, short = 'n', short_alias = 'c', value_name = "N", value_parser = value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Stop after this time, such as 5s; with --count, wait up to this long for new records
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    timeout: Option<Duration>,
    /// Keep waiting for new records at the end of the topic
    #[arg(long)]
    follow: bool,
    /// Stop at the end of the topic, also in a group
    #[arg(long, short = 'e', conflicts_with = "follow")]
    exit_at_end: bool,
    /// read_committed skips aborted transactions, and a partition ends at its first open transaction [default:
    /// read_committed]
    #[arg(long, value_name = "LEVEL", value_parser = isolation_level())]
    isolation_level: Option<IsolationLevel>,
    /// Output format of each record; see the placeholders below
    #[arg(long, short = 'f', value_name = "TEXT", value_parser = parse_format)]
    #[arg(conflicts_with = "fields")]
    format: Option<Format>,
    /// Print the timestamp before the value
    #[arg(long)]
    show_timestamp: bool,
    /// Print the topic before the value
    #[arg(long)]
    show_topic: bool,
    /// Print the partition before the value
    #[arg(long)]
    show_partition: bool,
    /// Print the offset before the value
    #[arg(long)]
    show_offset: bool,
    /// Print the key before the value
    #[arg(long)]
    show_key: bool,
    /// Print the headers before the value
    #[arg(long)]
    show_headers: bool,
    /// Text to print for a null key or value
    #[arg(long, value_name = "TEXT", default_value = "null")]
    null_value: String,
}

fn isolation_level() -> impl TypedValueParser<Value = IsolationLevel> {
    PossibleValuesParser::new(["read_uncommitted", "read_committed"]).map(|level| {
        match level.as_str() {
            "read_committed" => IsolationLevel::ReadCommitted,
            _ => IsolationLevel::ReadUncommitted,
        }
    })
}

fn parse_format(text: &str) -> Result<Format, String> {
    match text {
        "json" => Err("this would print the word json for each record; pass --json".to_owned()),
        _ => Format::parse(text),
    }
}

pub(crate) fn command() -> Command {
    let command = Command::new("consume")
        .about("Print the records of topics, alone or in a consumer group or share group")
        .after_help(
            "By default, waits for new records. With a start position, stops at the end of the topic. Examples:\n  \
             chronik consume orders                                 new records, until interrupted\n  \
             chronik consume orders --from-beginning                all records, then exit\n  \
             chronik consume orders payments --last 10 --follow     as tail -f does\n  \
             chronik consume orders --from -15m --to -5m --json     a time range, as JSON\n  \
             chronik consume orders --last 20 --filter 'total > 100'          the newest matches\n  \
             chronik consume orders --from-beginning --decode                 Avro or Protobuf as JSON\n  \
             chronik consume orders --group billing --from-beginning -e       what the group has not read yet\n  \
             chronik consume jobs --share-group workers --count 1             take one record from a queue\n  \
             chronik consume orders --from-beginning --count 3 --timeout 5s   for scripts\n\
             --filter: compare fields with =, !=, <, <=, >, >=, in (...), contains or exists; combine with and, \
             or, not. \
             Fields: customer.id, items[0].sku, $key, $value, $headers.NAME, $partition, $offset, $timestamp.\n\
             --format: %t topic, %p partition, %o offset, %T timestamp in ms, %D timestamp as RFC 3339, \
             %k key, %v or %s value, %K key size, %V or %S value size, %h headers, %{NAME} one header, \
             %% a percent sign; escapes \\n, \\r, \\t, \\0, \\\\.\n\
             Exit codes: 0 all requested records were printed; 1 an error, too few records, or a timeout.",
        )
        .args(args_of::<Options>())
        .arg(partitions::option("Consume only these partitions of each topic; repeatable"))
        .group(ArgGroup::new("member").args(["group", "share_group"]))
        .group(ArgGroup::new("start")
        .args(["from_beginning", "offset", "from", "last"]))
        .arg(
            output::json_flag().help("Print each record as one line of JSON")
                .short('J')
                .conflicts_with_all(["format", "fields"]),
        )
        .group(
            ArgGroup::new("fields")
                .args([
                    "show_timestamp",
                    "show_topic",
                    "show_partition",
                    "show_offset",
                    "show_key",
                    "show_headers",
                ])
                .multiple(true),
        )

        .arg(cluster::bootstrap());
    with_registry_options(selection::with_options(command))
}

/// A value of `--offset`.
#[derive(Clone, Copy)]
pub(crate) enum Position {
    At(Start),
    BeforeEnd(i64),
}

/// Parses the value of `--offset`. Besides `earliest` and `latest`, it accepts kcat's `beginning` and `end`, and rpk's
/// `start`.
pub(crate) fn parse_offset(text: &str) -> Result<Position, String> {
    match (text, text.parse::<i64>()) {
        ("earliest" | "beginning" | "start", _) => Ok(Position::At(Start::Earliest)),
        ("latest" | "end", _) => Ok(Position::At(Start::Latest)),
        (_, Ok(number)) if text.starts_with('-') => {
            Ok(Position::BeforeEnd(number.saturating_neg()))
        }
        (_, Ok(offset)) => Ok(Position::At(Start::Offset(Offset::new(offset)))),
        ("json", _) => Err("-o is the offset; for JSON, pass --json".to_owned()),
        (_, Err(_)) => Err("expected an offset, -N, earliest or latest".to_owned()),
    }
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    let now = Clock::real().wall().as_millis();
    let plan = Plan::new(args, now).map_err(|text| Failure::new(ExitCode::Usage, text))?;
    check_pipe(&parsed(args))?;
    if plan.start == Start::Latest
        && plan.stop == Stop::HighWatermark
        && parsed::<Options>(args).group.is_none()
    {
        output::note(
            "note: reading starts at the end of the topic; pass --from-beginning for its records",
        );
    }
    cluster::run(consume(args, plan))
}

/// Refuses to commit by default what has only been written to a pipe. The reader may fail, and the group would then
/// never get those records again.
fn check_pipe(options: &Options) -> Outcome {
    let kind =
        rustix::fs::fstat(std::io::stdout()).map(|stat| FileType::from_raw_mode(stat.st_mode));
    let is_pipe = matches!(kind, Ok(FileType::Fifo | FileType::Socket));
    let choices = match (&options.group, &options.share_group) {
        _ if !is_pipe || options.commit || options.no_commit => return Ok(()),
        (None, None) => return Ok(()),
        (Some(_), _) => "--commit to commit what is printed anyway, or --no-commit",
        (None, Some(_)) => "--commit to accept what is printed anyway",
    };
    Err(crate::usage(format!(
        "standard output is a pipe, and a group cannot know which records its reader has handled. Pass {choices}. \
         `chronik work` runs a command or calls a URL for each record, and retries it"
    )))
}

/// The range and the number of records to read.
#[derive(Debug, PartialEq)]
struct Plan {
    start: Start,
    /// The N of `--offset -N`: start this many offsets before the end of each partition. It overrides `start`.
    before_end: Option<i64>,
    /// The N of `--last N`: print the newest N records. It overrides `start`.
    last: Option<usize>,
    stop: Stop,
    count: Option<u64>,
    timeout: Option<Duration>,
    /// Whether a consumer group's offsets follow what is printed.
    commits: bool,
}

impl Plan {
    fn new(args: &ArgMatches, now: i64) -> Result<Self, String> {
        let flags: Options = parsed(args);
        if let Some(group) = &flags.share_group {
            share::check_options(args, group)?;
        }
        let time = |name, text: &Option<String>| -> Result<Option<Timestamp>, String> {
            let Some(text) = text else {
                return Ok(None);
            };
            let millis = parse_time_option(name, text, now)?;
            Ok(Some(Timestamp::from_millis(millis)))
        };
        let position = flags.offset;
        let last = flags.last.as_ref().map(|count| *count as usize);
        let (start, before_end) = match (time("from", &flags.from)?, position) {
            (Some(time), _) => (Start::Time(time), None),
            (None, Some(Position::At(start))) => (start, None),
            (None, Some(Position::BeforeEnd(count))) => (Start::Earliest, Some(count)),
            (None, None) if flags.from_beginning || last.is_some() => (Start::Earliest, None),
            (None, None) => (Start::Latest, None),
        };
        let is_member = flags.group.is_some();
        if is_member && (before_end.is_some() || matches!(start, Start::Offset(_))) {
            return Err("with --group, --offset must be earliest or latest; `chronik group reset-offsets` moves a \
                        group".to_owned());
        }
        let count = flags.count;
        let timeout = flags.timeout;
        // Starting at the latest offset implies following, because stopping at the end would never read a record.
        let follows = flags.follow
            || is_member
            || start == Start::Latest
            || (count.is_some() && timeout.is_some());
        let follows = follows && !flags.exit_at_end;
        let stop = match time("to", &flags.to)? {
            Some(time) => Stop::Time(time),
            None if follows => Stop::Never,
            None => Stop::HighWatermark,
        };
        Ok(Self {
            start,
            before_end,
            last,
            stop,
            count,
            timeout,
            commits: !flags.no_commit,
        })
    }
}

/// The membership that `--group` or `--share-group` requests.
enum Joined {
    Group(Box<Member>),
    Share(Box<ShareMember>),
}

impl Joined {
    async fn read(&mut self, printer: &mut Printer) -> Outcome {
        match self {
            Self::Group(member) => member.read(printer).await,
            Self::Share(member) => member.read(printer).await,
        }
    }

    async fn drain(&mut self, printer: &mut Printer) -> Outcome {
        match self {
            Self::Group(member) => member.drain(printer).await,
            Self::Share(_) => printer.flush().await,
        }
    }

    async fn close(self, is_printed: bool) -> Outcome {
        match self {
            Self::Group(member) => member.close(is_printed).await,
            Self::Share(member) => member.close(is_printed).await,
        }
    }
}

async fn consume(args: &ArgMatches, plan: Plan) -> Outcome {
    let mut printer = Printer::new(args, plan.count);
    let mut member = None;
    let reading = Box::pin(read(args, &plan, &mut printer, &mut member));
    let in_time = match plan.timeout {
        None => Some(reading.await),
        Some(timeout) => tokio::time::timeout(timeout, reading).await.ok(),
    };
    let flushed = match &mut member {
        Some((member, signals)) => tokio::select! {
            flushed = Box::pin(member.drain(&mut printer)) => flushed,
            failure = give_up_on_output(signals) => Err(failure),
        },
        None => printer.flush().await,
    };
    let closed = match member {
        Some((member, _)) => {
            let is_printed = flushed.is_ok() && !matches!(in_time, Some(Err(_)));
            Box::pin(member.close(is_printed)).await
        }
        None => Ok(()),
    };
    flushed.and(closed)?;
    printer.selection.finish();
    let printed = printer.printed;
    match in_time {
        Some(Err(failure)) => Err(failure),
        Some(Ok(INTERRUPTED)) if plan.count.is_none() && plan.stop != Stop::Never => {
            let text =
                format!("interrupted before the end of the topic; {printed} records were printed");
            Err(Failure::new(ExitCode::Failure, text))
        }
        Some(Ok(end)) => check_count(&plan, printed, end),
        // With `--timeout` and no other end, reaching the timeout is a success.
        None if plan.count.is_none() && plan.stop == Stop::Never => Ok(()),
        None => {
            let timeout = plan.timeout.unwrap_or_default();
            let limit = format!("within {timeout:?}");
            check_count(&plan, printed, &limit)?;
            let text = format!(
                "the end of the topic was not reached {limit}; {printed} records were printed"
            );
            Err(Failure::new(ExitCode::Failure, text))
        }
    }
}

/// Returns a failure when a group member should stop waiting for blocked standard output. That happens a limited time
/// after the first signal, or at once after a second signal.
async fn give_up_on_output(signals: &Signals) -> Failure {
    let grace_period = async {
        signals.wait_for(1).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        output::note("waiting for the reader of standard output; interrupt again to stop now");
        tokio::time::sleep(FLUSH_AFTER_SIGNAL_MAX).await;
    };
    tokio::select! {
        () = grace_period => {}
        () = signals.wait_for(2) => {}
    }
    let text = "interrupted while standard output was blocked; the last record may be incomplete, and the group will \
                receive all records since its last commit or acknowledgement again";
    Failure::new(ExitCode::Failure, text)
}

fn check_count(plan: &Plan, printed: u64, limit: &str) -> Outcome {
    match plan.count {
        Some(count) if printed < count => Err(Failure::new(
            ExitCode::Failure,
            format!("received only {printed} of {count} records {limit}"),
        )),
        _ => Ok(()),
    }
}

/// Reads and prints the records. Returns a phrase such as "before the end of the topic", which completes the error
/// message if too few records were read. If a group is joined, its member is stored in `member`, and the caller must
/// close it.
async fn read(
    args: &ArgMatches,
    plan: &Plan,
    printer: &mut Printer,
    member: &mut Option<(Joined, Signals)>,
) -> Result<&'static str, Failure> {
    let flags: Options = parsed(args);
    const END: &str = "before the end of the topic";
    let topics = flags.topic.iter();
    let mut topics: Vec<String> = topics.cloned().collect();
    topics.sort();
    topics.dedup();
    let target = cluster::target(args)?;
    let options = ClientOptions {
        on_retry: warn_of_storage_error,
        ..ClientOptions::default()
    };
    let client = cluster::connect_to(&target, options).await?;
    client.pin_topics();
    Box::pin(printer.selection.connect(args, target)).await?;
    let mut selected = Vec::new();
    for topic in &topics {
        let ids = partitions::select(&client, topic, &partitions::chosen(args)).await?;
        selected.push((topic.clone(), ids));
    }
    let options = FetcherOptions {
        isolation: flags
            .isolation_level
            .unwrap_or(IsolationLevel::ReadCommitted),
        ..FetcherOptions::default()
    };
    let share_group = flags.share_group.as_ref();
    if let Some(group) = share_group.or(flags.group.as_ref()) {
        let signals = Signals::install()?;
        let joining = match share_group {
            Some(_) => Joined::Share(Box::new(ShareMember::new(client, group, topics))),
            None => Joined::Group(Box::new(Member::new(client, group, topics, plan, options))),
        };
        let (member, signals) = member.insert((joining, signals));
        return tokio::select! {
            biased;
            () = signals.wait_for(1) => Ok(INTERRUPTED),
            read = member.read(printer) => read.map(|()| END),
        };
    }
    if options.isolation == IsolationLevel::ReadCommitted {
        Box::pin(note_open_transactions(&client, &selected)).await;
    }
    let ranges = ranges(&client, selected, plan, &options, printer).await?;
    let fetcher = Fetcher::open(client, &ranges, options).await;
    let mut fetcher = fetcher.map_err(explain)?;
    while !printer.is_done() {
        match printer.next(&mut fetcher).await?.map_err(explain)? {
            Some(record) => printer.print(record).await?,
            None => break,
        }
    }
    Ok(END)
}

/// Prints a warning, once per partition, when a request is retried after `KAFKA_STORAGE_ERROR`. Otherwise the command
/// could retry silently until its timeout.
fn warn_of_storage_error(error: &ClientError) {
    static WARNED: LazyLock<Mutex<BTreeSet<String>>> = LazyLock::new(Mutex::default);
    if let ClientError::Refused {
        code: ErrorCode::KafkaStorageError,
        subject,
        ..
    } = error
        && WARNED.lock().insert(subject.clone())
    {
        output::note(&format!(
            "chronik: warning: cannot read {subject}: KAFKA_STORAGE_ERROR; retrying. `chronik cluster status` shows \
             the cause"
        ));
    }
}

/// Names the partitions whose newest records are hidden behind an open transaction. Reading reports any errors.
async fn note_open_transactions(client: &Client, selected: &[(String, Vec<PartitionId>)]) {
    let mut open = Vec::new();
    for (topic, ids) in selected {
        let ends = |isolation| {
            partitions::offsets(
                client,
                topic,
                ids,
                chronik_client::OffsetSpec::Latest,
                isolation,
            )
        };
        // The last stable offsets are read second, because records may be committed between the two requests.
        let Ok(written) = ends(IsolationLevel::ReadUncommitted).await else {
            return;
        };
        let stable = ends(IsolationLevel::ReadCommitted)
            .await
            .unwrap_or_default();
        let behind = stable
            .into_iter()
            .filter(|(id, stable)| written.get(id).is_some_and(|end| end > stable));
        open.extend(behind.map(|(id, stable)| format!("{topic}-{id} from offset {stable}")));
    }
    if !open.is_empty() {
        output::note(&format!(
            "note: an open transaction hides the records of {}; --isolation-level read_uncommitted shows them",
            chronik_types::words::some_of(open)
        ));
    }
}

/// Returns the partition ranges to read. With `--last`, this function prints the newest N records itself, and the
/// returned ranges cover only records that arrive afterwards.
async fn ranges(
    client: &Client,
    selected: Vec<(String, Vec<PartitionId>)>,
    plan: &Plan,
    options: &FetcherOptions,
    printer: &mut Printer,
) -> Result<Vec<PartitionRange>, Failure> {
    let range = |topic: &str, partition, start| PartitionRange {
        topic: topic.to_owned(),
        partition,
        start,
        stop: plan.stop,
    };
    if plan.last.is_none() && plan.before_end.is_none() {
        let all = selected.iter();
        let all = all.flat_map(|(topic, ids)| ids.iter().map(move |id| (topic, *id)));
        return Ok(all
            .map(|(topic, id)| range(topic, id, plan.start))
            .collect());
    }
    let mut bounds = Vec::new();
    for (topic, ids) in &selected {
        let found = partitions::bounds(client, topic, ids, options.isolation).await;
        let found = found.map_err(explain)?.into_iter();
        bounds.extend(found.map(|(id, offsets)| (topic.clone(), id, offsets)));
    }
    if let Some(count) = plan.last {
        let newest = last::newest(client, &bounds, count, options, &mut printer.selection).await;
        for record in newest.map_err(explain)? {
            printer.print(record).await?;
        }
        if plan.stop != Stop::Never {
            return Ok(Vec::new());
        }
    }
    let ranges = bounds.iter().map(|(topic, id, offsets)| {
        let start = offsets
            .end
            .get()
            .saturating_sub(plan.before_end.unwrap_or(0));
        range(
            topic,
            *id,
            Start::Offset(Offset::new(start).max(offsets.start)),
        )
    });
    Ok(ranges.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 10_000_000;

    fn parse(args: &[&str]) -> Result<ArgMatches, clap::Error> {
        let args = ["consume", "t"].iter().chain(args);
        command().try_get_matches_from(args)
    }

    fn plan(args: &[&str]) -> (Start, Stop) {
        let plan = Plan::new(&parse(args).unwrap(), NOW).unwrap();
        (plan.start, plan.stop)
    }

    #[test]
    fn without_a_start_it_follows_and_with_one_it_stops_at_the_end() {
        let at = |millis| Timestamp::from_millis(millis);
        assert_eq!(plan(&[]), (Start::Latest, Stop::Never));
        assert_eq!(plan(&["--offset", "latest"]), (Start::Latest, Stop::Never));
        assert_eq!(
            plan(&["--from-beginning"]),
            (Start::Earliest, Stop::HighWatermark)
        );
        assert_eq!(
            plan(&["--from-beginning", "--follow"]),
            (Start::Earliest, Stop::Never)
        );
        let five = Start::Offset(Offset::new(5));
        assert_eq!(plan(&["--offset", "5"]), (five, Stop::HighWatermark));
        assert_eq!(
            plan(&["--from", "-15m", "--to", "-5m"]),
            (
                Start::Time(at(NOW - 900_000)),
                Stop::Time(at(NOW - 300_000))
            )
        );
    }

    #[test]
    fn a_count_with_a_timeout_waits_for_records_and_without_one_stops_at_the_end() {
        let with = ["--from-beginning", "--count", "3", "--timeout", "5s"];
        assert_eq!(plan(&with), (Start::Earliest, Stop::Never));
        assert_eq!(plan(&with[..3]), (Start::Earliest, Stop::HighWatermark));
    }

    #[test]
    fn options_that_exclude_each_other_are_refused() {
        for args in [
            &["--from-beginning", "--offset", "5"][..],
            &["--from", "now", "--from-beginning"],
            &["--follow", "--from-beginning", "--to", "now"],
            &["--to", "now"],
            &["--json", "--show-key"],
            &["--json", "--format", "%v"],
            &["--format", "%z"],
            &["--offset", "first"],
            &["--last", "1", "--from-beginning"],
            &["--group", "g", "--partition", "0"],
            &["--group", ""],
            &["--count", "0"],
            &["--timeout", "5"],
        ] {
            assert!(parse(args).is_err(), "{args:?}");
        }
        assert!(Plan::new(&parse(&["--from", "noon"]).unwrap(), NOW).is_err());
        assert!(Plan::new(&parse(&["-g", "g", "-o", "-1"]).unwrap(), NOW).is_err());
    }

    #[test]
    fn too_few_records_are_reported_with_their_number() {
        let args = parse(&["--from-beginning", "--count", "3"]).unwrap();
        let plan = Plan::new(&args, NOW).unwrap();
        let failure = check_count(&plan, 2, "before the end of the topic").unwrap_err();
        assert_eq!(
            failure.message,
            "received only 2 of 3 records before the end of the topic"
        );
        assert!(check_count(&plan, 3, "before the end of the topic").is_ok());
    }
}
