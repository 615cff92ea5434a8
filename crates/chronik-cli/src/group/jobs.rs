//! `chronik group jobs|retry|discard`: shows the jobs of a share group, and retries or discards the failed ones.

use chronik_client::jobs::{Job, JobReader, JobScope, push_failed};
use chronik_client::lag::NamedPartition;
use chronik_client::{Client, ClientOptions, JobAction};
use chronik_deletions::Undo;
use chronik_io::Clock;
use chronik_protocol::FailedRange;
use chronik_records::Encoding;
use chronik_records::time::{parse_time, rfc3339};
use chronik_types::words::{counted, shell_word};
use clap::{ArgMatches, Command};
use serde_json::{Value, json};

use super::{json_flag, missing, parse_scope};
use crate::args::{arg_of, args_of, parsed, with_help};
use crate::consume::selection::{Contents, Selection};
use crate::guard::{self, Loss};
use crate::output::{self, Output, note, table};
use crate::{Failure, Outcome, cluster, failure, usage};

/// The most characters of a key that are shown.
const KEY_CHARS_MAX: usize = 200;

#[derive(clap::Args)]
pub(super) struct RetryOptions {
    /// Take back a retry: its jobs that have not run yet count as failed again
    #[arg(long)]
    pub(super) cancel: bool,
}

#[derive(clap::Args)]
struct ListOptions {
    /// List only the failed jobs
    #[arg(long)]
    failed: bool,
    /// List at most this many jobs
    #[arg(long, value_name = "N", default_value = "1000")]
    count: usize,
}

#[derive(clap::Args)]
struct DryRunFlag {
    /// Count the jobs, and change nothing
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn commands() -> [Command; 3] {
    let dry_run = || arg_of::<DryRunFlag>();
    [
        with_selection(Command::new("jobs"))
            .about("List the unfinished and failed jobs of a share group")
            .after_help(
                "Without --failed, --key and --filter search the whole topic, and list done jobs too.\n\n\
                 Examples:\n  chronik group jobs billing --failed\n  chronik group jobs billing --key 4711",
            )
            .args(args_of::<ListOptions>()),
        with_selection(Command::new("retry"))
            .about("Deliver the failed jobs of a share group again, to that group alone")
            .after_help("Example: chronik group retry billing --filter 'country = \"CH\"'")
            .args(args_of::<RetryOptions>())
            .arg(dry_run()),
        with_selection(Command::new("discard"))
            .about("Give up the failed jobs of a share group; their records stay in the topic")
            .after_help("Example: chronik group discard billing --before -30d --yes")
            .arg(dry_run())
            .arg(crate::confirm::yes_flag()),
    ]
}

fn time(text: &str) -> Result<i64, String> {
    parse_time(text, Clock::real().wall().as_millis())
}

#[derive(clap::Args)]
struct SelectionOptions {
    /// Group ID
    #[arg(value_name = "NAME")]
    name: String,
    /// Only the jobs of this topic, or of these partitions
    #[arg(long, value_name = "TOPIC[:PARTITION,...]")]
    topic: Option<String>,
    /// Only the job at this offset
    #[arg(long, value_name = "N", requires = "topic", value_parser = clap::value_parser!(i64).range(0..))]
    offset: Option<i64>,
    /// Only the jobs that failed before this time, such as -30d or 2026-01-31T12:00:00Z
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = time)]
    before: Option<i64>,
    /// Only the jobs that failed at this time or later
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = time)]
    since: Option<i64>,
}

fn with_selection(command: Command) -> Command {
    let contents = with_help::<Contents>(&[
        "Only the jobs whose fields match, such as 'country = \"CH\"'",
        "Only the jobs with this text in their key, value or headers, in any case",
        "Only the jobs with this key",
    ]);
    command
        .args(args_of::<SelectionOptions>())
        .args(contents)
        .args([json_flag(), cluster::bootstrap()])
}

/// The jobs that the options select.
struct Jobs {
    options: SelectionOptions,
    client: Client,
    group: String,
    has_members: bool,
    partitions: Vec<NamedPartition>,
    selection: Selection,
}

impl Jobs {
    async fn open(args: &ArgMatches, scope: JobScope) -> Result<Self, Failure> {
        let options: SelectionOptions = parsed(args);
        let group = options.name.clone();
        let chosen = options
            .topic
            .as_ref()
            .map(|text| parse_scope(text))
            .transpose()?;
        let target = cluster::target(args)?;
        let client = cluster::connect_to(&target, ClientOptions::default()).await?;
        let described = client
            .describe_group(&group)
            .await
            .map_err(cluster::explain)?;
        let positions = client
            .group_positions(&described)
            .await
            .map_err(cluster::explain)?;
        if described.state == "Dead" && positions.offsets.is_empty() {
            return Err(failure(missing(&group)));
        }
        if !described.is_share_group() {
            return Err(failure(format!(
                "group {group} is not a share group, so it has no jobs: see `chronik group describe {}`",
                shell_word(&group)
            )));
        }
        let mut partitions: Vec<_> = positions.offsets.into_keys().collect();
        if let Some((topic, ids)) = &chosen {
            partitions
                .retain(|(of, id)| of == topic && ids.as_ref().is_none_or(|ids| ids.contains(id)));
            if partitions.is_empty() {
                return Err(failure(format!(
                    "group {group} has not read {}: `chronik group describe {}` lists its partitions",
                    options.topic.unwrap_or_default(),
                    shell_word(&group)
                )));
            }
        }
        // One partition is always asked, so that a cluster that keeps no failed jobs says so.
        let first = partitions.first().cloned();
        partitions.retain(|partition| {
            matches!(scope, JobScope::Open | JobScope::All)
                || positions.failed_jobs.contains_key(partition)
                || Some(partition) == first.as_ref()
        });
        let mut selection = Selection::new(args);
        selection.decode_for_matching(args, target);
        Ok(Self {
            options,
            client,
            group,
            has_members: !described.members.is_empty(),
            partitions,
            selection,
        })
    }

    async fn reader(
        &self,
        partition: &NamedPartition,
        scope: JobScope,
        has_records: bool,
    ) -> Result<JobReader, Failure> {
        let reader =
            JobReader::open(&self.client, &self.group, partition, scope, has_records).await;
        let mut reader = reader.map_err(cluster::explain)?;
        reader.start_at(self.options.offset.unwrap_or(0));
        Ok(reader)
    }

    async fn next(&mut self, reader: &mut JobReader) -> Result<Option<Job>, Failure> {
        let SelectionOptions {
            offset,
            before,
            since,
            ..
        } = self.options;
        while let Some(job) = reader.next().await.map_err(cluster::explain)? {
            if offset.is_some_and(|offset| job.offset > offset) {
                break;
            }
            let at = job.failed_at_ms();
            if offset.is_some_and(|offset| job.offset < offset)
                || before.is_some_and(|before| at >= Some(before))
                || at < since
            {
                continue;
            }
            if self.selection.selects_all() {
                return Ok(Some(job));
            }
            if let Some(record) = job.record.clone() {
                let (record, decodings) = self.selection.decode(record).await;
                if let Some(reason) = self.selection.missing_schema(&record, &decodings) {
                    return Err(failure(format!(
                        "the job at offset {} cannot be decoded: {reason}. To select by its bytes, pass --no-decode",
                        job.offset
                    )));
                }
                if self.selection.matches(&record, &decodings) {
                    return Ok(Some(job));
                }
            }
        }
        Ok(None)
    }
}

pub(super) async fn list(args: &ArgMatches) -> Outcome {
    let options: ListOptions = parsed(args);
    let selection: SelectionOptions = parsed(args);
    let has_time = selection.before.is_some() || selection.since.is_some();
    let has_search = selection.offset.is_some() || parsed::<Contents>(args).selects();
    let scope = if options.failed || has_time {
        JobScope::Failed
    } else if has_search {
        JobScope::All
    } else {
        JobScope::Open
    };
    let count_max = options.count;
    let mut jobs = Jobs::open(args, scope).await?;
    let mut found = Vec::new();
    for partition in std::mem::take(&mut jobs.partitions) {
        let mut reader = jobs.reader(&partition, scope, true).await?;
        while found.len() <= count_max
            && let Some(job) = Box::pin(jobs.next(&mut reader)).await?
        {
            found.push(as_json(&partition, &job, jobs.has_members));
        }
    }
    jobs.selection.finish();
    let is_complete = found.len() <= count_max;
    found.truncate(count_max);
    let mut out = Output::new();
    if output::is_json(args) {
        out.json(&json!({ "group": jobs.group, "jobs": found, "complete": is_complete }))?;
    } else if found.is_empty() && is_complete {
        out.line(match scope {
            JobScope::Open => "no job has failed, and none is in progress",
            JobScope::Failed if !has_time && !has_search => "no failed jobs",
            _ => "no job matches",
        })?;
    } else {
        let columns = [
            "topic",
            "partition",
            "offset",
            "key",
            "state",
            "attempts",
            "failed_at",
            "reason",
        ];
        let cell = |value: &Value| match value {
            Value::Null => "-".to_owned(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        let rows = found
            .iter()
            .map(|job| columns.iter().map(|column| cell(&job[column])).collect());
        let header = [
            "TOPIC",
            "PARTITION",
            "OFFSET",
            "KEY",
            "STATE",
            "ATTEMPTS",
            "FAILED AT",
            "REASON",
        ];
        out.line(&table(&header, &[1, 2, 5], rows))?;
    }
    out.flush()?;
    if !is_complete {
        note(&format!(
            "the list stops at {count_max}; --count lists more jobs"
        ));
    }
    Ok(())
}

fn as_json((topic, partition): &NamedPartition, job: &Job, has_members: bool) -> Value {
    let key = job.record.as_ref().and_then(|record| record.key.as_deref());
    json!({
        "topic": topic,
        "partition": partition.get(),
        "offset": job.offset,
        "key": key.map(|key| Encoding::Auto.decode(key).text().chars().take(KEY_CHARS_MAX).collect::<String>()),
        "state": job.state.name(),
        "attempts": job.attempts,
        "failed_at": job.failed_at_ms().map(rfc3339),
        "reason": job.reason(has_members),
    })
}

pub(super) async fn change(args: &ArgMatches, action: JobAction) -> Outcome {
    let contents: Contents = parsed(args);
    for (id, is_empty) in [
        (
            "filter",
            contents.filter.is_some_and(|filter| filter.is_empty()),
        ),
        (
            "search",
            contents.search.is_some_and(|text| text.trim().is_empty()),
        ),
    ] {
        if is_empty {
            return Err(usage(format!(
                "--{id} is empty; leave it out to select all failed jobs"
            )));
        }
    }
    let scope = if action == JobAction::CancelRetry {
        JobScope::Retrying
    } else {
        JobScope::Failed
    };
    let mut jobs = Jobs::open(args, scope).await?;
    let mut selected: Vec<(NamedPartition, Vec<FailedRange>)> = Vec::new();
    let mut count = 0;
    for partition in std::mem::take(&mut jobs.partitions) {
        let mut reader = jobs
            .reader(&partition, scope, !jobs.selection.selects_all())
            .await?;
        let mut ranges = Vec::new();
        while let Some(job) = Box::pin(jobs.next(&mut reader)).await? {
            if let Some(failure) = job.failure() {
                push_failed(&mut ranges, job.offset, failure);
                count += 1;
            }
        }
        selected.push((partition, ranges));
    }
    jobs.selection.finish();
    let group = &jobs.group;
    let what = format!("{} of group {group}", counted(count, "failed job"));
    let is_dry_run = parsed::<DryRunFlag>(args).dry_run;
    if action == JobAction::Discard && count > 0 && !is_dry_run {
        let undo = Undo::impossible("the group forgets which jobs have failed");
        guard::before_loss(
            args,
            &[format!("this discards {what}")],
            (Loss::Intended, Some(&undo)),
            "discard them",
        )?;
    }
    for (partition, ranges) in selected.iter().filter(|_| !is_dry_run) {
        let changed = jobs
            .client
            .change_jobs(group, partition, action, ranges)
            .await;
        changed.map_err(|error| {
            let (topic, id) = partition;
            failure(format!(
                "stopped at {topic}-{id}: {}. Run the command again for the remaining jobs",
                cluster::words(&error)
            ))
        })?;
    }
    let mut out = Output::new();
    if output::is_json(args) {
        out.json(&json!({ "group": group, "jobs": count, "dry_run": is_dry_run }))?;
    } else {
        out.line(&match (action, is_dry_run) {
            _ if count == 0 => format!("no failed job of group {group} matches"),
            (JobAction::Discard, true) => format!("would discard {what}"),
            (JobAction::Discard, false) => format!("discarded {what}"),
            (JobAction::CancelRetry, true) => format!("would cancel the retry of {what}"),
            (JobAction::CancelRetry, false) => format!("cancelled the retry of {what}"),
            (_, true) => format!("would retry {what}"),
            (_, false) if jobs.has_members => format!("retrying {what}"),
            (_, false) => format!("retrying {what}, as soon as it has members"),
        })?;
    }
    out.flush()
}
