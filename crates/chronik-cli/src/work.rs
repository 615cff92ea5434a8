//! `chronik work TOPIC...`: a worker of a share group that passes each record to a webhook or to a command.
//!
//! Invariant: a job is accepted only after a 2xx response or exit code 0, or if the filter excludes it. Out of scope:
//! the retries of a failed job and the order of keys, which the group provides.

mod group;
mod message;
mod pause;
mod program;
mod webhook;
mod worker;

use std::ffi::OsString;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use chronik_client::{ClientError, ClientOptions, ShareQueue};
use chronik_io::Clock;
use chronik_io::sync::Mutex;
use chronik_types::Instant;
use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, ArgMatches, Command, value_parser};

use self::program::Program;
use self::webhook::Webhook;
use self::worker::{Receiver, Worker};
use crate::args::{args_of, parsed, positive_duration, with_help};
use crate::connection::with_registry_options;
use crate::consume::selection::{Contents, Selection};
use crate::output::note;
use crate::signals::Signals;
use crate::{Outcome, cluster, partitions};

const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(30);
/// Requests to the cluster are retried without a time limit.
const PATIENCE: Duration = Duration::from_secs(100 * 365 * 86_400);
/// The shortest time between two warnings about the cluster.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

#[derive(clap::Args)]
struct Options {
    /// Topics whose records are the jobs
    #[arg(value_name = "TOPIC", required = true, num_args = 1..)]
    topic: Vec<String>,
    /// The share group; its workers divide the jobs among them
    #[arg(long, short = 'g', value_name = "GROUP", value_parser = NonEmptyStringValueParser::new())]
    group: String,
    /// Send each record to this URL; a 2xx response accepts the job
    #[arg(long, value_name = "URL")]
    post: Option<String>,
    /// A header for each request, such as 'Content-Type: text/plain', or @FILE with one per line; repeatable
    #[arg(long, short = 'H', value_name = "HEADER", requires = "post")]
    header: Vec<String>,
    /// File with the secret that signs the requests, as whsec_BASE64; CHRONIK_WEBHOOK_SECRET can hold it instead
    #[arg(long, value_name = "FILE", requires = "post")]
    secret_file: Option<String>,
    /// PEM file with the CA certificates that verify the URL's server [default: the system's]
    #[arg(long, value_name = "FILE", requires = "post")]
    post_ca: Option<String>,
    /// The most jobs that run at a time
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u16).range(1..=256))]
    concurrency: u16,
    /// The time limit of one job [default: 30s with --post; none for a command]
    #[arg(long, value_name = "DURATION", value_parser = positive_duration)]
    timeout: Option<Duration>,
    /// A new group starts at the earliest offset, instead of the latest
    #[arg(long)]
    from_beginning: bool,
    /// Stop after N jobs are done
    #[arg(long, short = 'n', value_name = "N", value_parser = value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Pass on keys and values that have a schema id as JSON
    #[arg(long, conflicts_with = "no_decode")]
    decode: bool,
    /// Run this command for each record, which it gets on standard input; exit code 0 accepts the job
    #[arg(value_name = "COMMAND", last = true)]
    command: Vec<OsString>,
}

pub(crate) fn command() -> Command {
    let contents = with_help::<Contents>(&[
        "Run only the jobs whose fields match, such as 'total > 100'; the group accepts the others",
        "Run only the jobs with this text in their key, value or headers, in any case",
        "Run only the jobs with this key",
    ]);
    let command = Command::new("work")
        .about("Send each record to a webhook, or run a command for it, with retries")
        .after_help(
            "Examples:\n  \
             chronik work orders --group mailer --post https://example.com/hook\n  \
             chronik work images --group resize --concurrency 4 -- ./resize.sh\n\
             A command gets the variables JOB_ID, JOB_TOPIC, JOB_PARTITION, JOB_OFFSET, JOB_TIMESTAMP, JOB_ATTEMPT, \
             JOB_KEY and JOB_HEADER_NAME.\n\
             The worker pauses while the URL cannot be reached, times out, or responds with 408, 429, 502 to 504, \
             520 to 530 or Retry-After, and while the command exits with 75. That costs a job no attempt, unless \
             others succeed.\n\
             SIGTERM lets the running jobs finish; a second signal ends them.",
        )
        .args(args_of::<Options>())
        .args(contents)
        .group(
            ArgGroup::new("receiver")
                .args(["post", "command"])
                .required(true),
        )
        .arg(cluster::bootstrap());
    with_registry_options(command)
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    cluster::run(work(args))
}

async fn work(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let receiver = match &options.post {
        Some(url) => {
            let timeout = options.timeout.unwrap_or(WEBHOOK_TIMEOUT);
            Receiver::Webhook(Box::new(Webhook::new(url, &options, timeout)?))
        }
        None => Receiver::Program(Program::new(options.command.clone(), options.timeout)),
    };
    let target = cluster::target(args)?;
    let mut topics = options.topic.clone();
    topics.sort();
    topics.dedup();
    let client = cluster::connect_to(&target, ClientOptions::default()).await?;
    for topic in &topics {
        partitions::select(&client, topic, &[]).await?;
    }
    Box::pin(group::prepare(
        &client,
        &options.group,
        options.from_beginning,
    ))
    .await?;
    let lasting = ClientOptions {
        patience: PATIENCE,
        on_retry: warn_of_retry,
        ..ClientOptions::default()
    };
    let client = cluster::connect_to(&target, lasting).await?;
    let mut selection = Selection::new(args);
    if options.decode {
        Box::pin(selection.decode_all(target)).await?;
    } else {
        selection.decode_for_matching(args, target);
    }
    selection.reconnect_decoder();
    let signals = Signals::install()?;
    let queue = ShareQueue::join(client, &options.group, topics);
    let worker = Worker::new(queue, Arc::new(receiver), selection, &options);
    Box::pin(worker.run(&signals)).await
}

/// Without this warning, a worker that cannot reach the cluster would look like one without jobs.
fn warn_of_retry(error: &ClientError) {
    static RETRIES: LazyLock<Mutex<Option<(Instant, Instant)>>> = LazyLock::new(Mutex::default);
    static CLOCK: LazyLock<Clock> = LazyLock::new(Clock::real);
    let now = CLOCK.now();
    let mut retries = RETRIES.lock();
    // A short failure, such as a change of leader, is not reported.
    let (due, last) = retries.get_or_insert((now + WARNING_INTERVAL / 6, now));
    if now.since(*last) > 2 * WARNING_INTERVAL {
        *due = now + WARNING_INTERVAL / 6;
    }
    *last = now;
    if now >= *due {
        *due = now + WARNING_INTERVAL;
        note(&format!(
            "chronik: warning: retrying: {}",
            cluster::words(error)
        ));
    }
}
