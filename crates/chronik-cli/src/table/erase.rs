//! `chronik table erase`: removes the rows of some keys from a table's files.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chronik_client::Client;
use chronik_client::health::TableState;
use chronik_io::Rng;
use chronik_protocol::generated::EraseTableRowsRequest;
use chronik_protocol::generated::erase_table_rows_request::ErasedKey;
use chronik_records::time::rfc3339;
use chronik_types::words::{counted, some_of, span};
use clap::{ArgGroup, ArgMatches, Command};
use serde_json::json;

use super::POLL;
use crate::args::{args_of, duration, parsed};
use crate::confirm::{asks, confirm, yes_flag};
use crate::output::{self, note, printable};
use crate::progress::ProgressLine;
use crate::{Failure, Outcome, cluster, failure, usage};

/// How long the writer may keep failing before the command gives up.
const WRITER_FAILURE_MAX: Duration = Duration::from_secs(60);
const REMAINING_DATA_WARNING: &str = "the topic and its backup may still have the records, and a bucket with \
                                      versioning keeps deleted files";

#[derive(clap::Args)]
struct Options {
    /// The topic of the table
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// A key as in the column kafka_key; repeatable
    #[arg(long, value_name = "KEY", allow_negative_numbers = true)]
    key: Vec<String>,
    /// A key as in the column kafka_key_bytes, in base64; repeatable
    #[arg(long, value_name = "KEY")]
    key_base64: Vec<String>,
    /// What to do with keys that have the same values in more, fewer or renamed fields [default: keep them, and exit
    /// with 1]
    #[arg(long, value_name = "ACTION", value_parser = ["erase", "keep"])]
    other_versions: Option<String>,
    /// Count the rows, and erase nothing
    #[arg(long)]
    dry_run: bool,
    /// Then wait this long until the last old file is deleted, which takes chronik.table.history.ms
    #[arg(long, value_name = "DURATION", value_parser = duration, conflicts_with = "dry_run")]
    wait: Option<Duration>,
    /// Do not show progress
    #[arg(long)]
    quiet: bool,
}

pub(super) fn command() -> Command {
    let command = Command::new("erase")
        .about("Remove all rows with some keys from a table's files")
        .after_help("It reads the whole table, so give all keys at once. After an interruption, run it again. It \
                     needs Delete on the topic.\nExample: chronik table erase customers --key 4711 --wait 2h")
        .args(args_of::<Options>())
        .args([
            yes_flag(),
        ])
        .group(ArgGroup::new("keys")
        .args(["key", "key_base64"]).multiple(true).required(true));
    cluster::with_json_and_bootstrap(command)
}

/// The rows and files that the table's writers have found for the keys.
struct Found {
    /// The number of matching rows for each key.
    rows: Vec<i64>,
    files: i64,
    /// The number of rows that are kept although they may match. Their key may be one of the given keys, written with
    /// another version of the key's schema.
    other_versions: i64,
    /// Why some files could not be checked.
    damaged: Vec<String>,
}

impl Found {
    fn check_complete(&self, is_dry_run: bool, accepts_other_versions: bool) -> Outcome {
        let rest = if !self.damaged.is_empty() {
            format!("damaged files may have more: {}", self.damaged.join("; "))
        } else if self.other_versions > 0 && !accepts_other_versions {
            format!(
                "{} more may have one of the keys in another version of its schema, with more, fewer or renamed \
                 fields. Look at the table's keys, and repeat the command with `--other-versions erase` or \
                 `--other-versions keep`",
                self.other_versions
            )
        } else {
            return Ok(());
        };
        let verb = if is_dry_run { "found" } else { "erased" };
        Err(failure(format!("{verb} {}, but {rest}", self.text())))
    }

    fn text(&self) -> String {
        let count = |number: i64, noun| counted(number.try_into().unwrap_or(0), noun);
        format!(
            "{} in {}",
            count(self.rows.iter().sum(), "row"),
            count(self.files, "file")
        )
    }
}

pub(super) fn old_files(until_ms: i64) -> String {
    format!(
        "old files have erased rows until shortly after {}, if the table stays on",
        rfc3339(until_ms)
    )
}

/// Returns the keys without duplicates, each with the argument that it was parsed from.
fn keys(options: &Options) -> Result<Vec<(Vec<u8>, &String)>, Failure> {
    let mut keys: Vec<_> = options
        .key
        .iter()
        .map(|text| (text.clone().into_bytes(), text))
        .collect();
    for text in &options.key_base64 {
        keys.push((
            STANDARD
                .decode(text.trim())
                .map_err(|cause| usage(format!("--key-base64: {cause}")))?,
            text,
        ));
    }
    keys.sort();
    keys.dedup_by(|key, other| key.0 == other.0);
    Ok(keys)
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let topics = [options.topic.clone()];
    let keys = keys(&options)?;
    let topic = &topics[0];
    let is_dry_run = options.dry_run;
    let other_versions = options.other_versions.as_ref();
    let request = |validate_only| EraseTableRowsRequest {
        erase_other_versions: other_versions.is_some_and(|action| action == "erase"),
        topic: topic.into(),
        erasure_id: Rng::from_entropy().uuid(),
        keys: keys
            .iter()
            .map(|(key, _)| ErasedKey {
                key: key.clone().into(),
            })
            .collect(),
        validate_only,
    };
    cluster::run(async {
        let client = cluster::connect(args).await?;
        let table = super::settled(&client, Some(&topics)).await?.remove(0);
        if matches!(table.state, TableState::Stopped | TableState::Waiting) {
            let cause = table
                .error
                .as_deref()
                .unwrap_or("its topic is being imported");
            return Err(failure(format!(
                "nothing was erased from table {topic}: {}",
                printable(cause)
            )));
        }
        let mut found = follow(args, &client, &request(is_dry_run || asks(args))).await?;
        if !is_dry_run && asks(args) && found.files > 0 {
            confirm(
                &format!("this erases {} of table {topic}", found.text()),
                "erase them",
            )?;
            found = follow(args, &client, &request(false)).await?;
        }
        found.check_complete(is_dry_run, other_versions.is_some())?;
        let wait = options.wait;
        let until_ms = await_sweep(&client, &topics, wait.unwrap_or_default()).await?;
        let unmatched: Vec<_> = keys
            .iter()
            .zip(&found.rows)
            .filter(|(_, rows)| **rows == 0)
            .map(|((_, text), _)| *text)
            .collect();
        let mut warnings = vec![format!("warning: {REMAINING_DATA_WARNING}")];
        if !unmatched.is_empty() {
            warnings.push(format!(
                "warning: no row has the key {}",
                some_of(unmatched.iter().map(|key| printable(key)))
            ));
        }
        let text = match (is_dry_run, until_ms) {
            (true, _) => format!(
                "dry run: the keys have {} of table {topic}; nothing was erased",
                found.text()
            ),
            (false, Some(time)) => format!(
                "erased {} of table {topic}\n{}; `chronik table status` says so until they are gone",
                found.text(),
                old_files(time)
            ),
            (false, None) => format!(
                "erased {} of table {topic}\nno old file with erased rows is left",
                found.text()
            ),
        };
        let rows: i64 = found.rows.iter().sum();
        let json = json!({
            "topic": topic,
            "dry_run": is_dry_run,
            "rows": rows,
            "files": found.files,
            "unmatched_keys": unmatched,
            "erased_until_ms": until_ms
        });
        output::result_with_warnings(args, json, &text, &warnings)?;
        match wait.filter(|_| until_ms.is_some()) {
            Some(wait) => Err(failure(format!(
                "the old files are not gone within {}",
                span(wait)
            ))),
            None => Ok(()),
        }
    })
}

/// Repeats the request, and shows the progress, until the erasure is done.
async fn follow(
    args: &ArgMatches,
    client: &Client,
    request: &EraseTableRowsRequest,
) -> Result<Found, Failure> {
    let line = ProgressLine::new(args);
    let clock = client.clock();
    let mut found = Found {
        rows: vec![0; request.keys.len()],
        files: 0,
        other_versions: 0,
        damaged: Vec::new(),
    };
    let mut last = client
        .erase_table_rows(request)
        .await
        .map_err(cluster::explain)?;
    let mut last_progress = clock.now();
    loop {
        tokio::time::sleep(POLL).await;
        let next = client
            .erase_table_rows(request)
            .await
            .map_err(cluster::explain)?;
        if next.is_new {
            line.erase();
            note(
                "the table has a new writer, which checks all files again; the counts may be too low",
            );
        }
        for ended in [
            (next.is_new && !request.validate_only).then_some(&last),
            next.is_done.then_some(&next),
        ]
        .into_iter()
        .flatten()
        {
            found
                .rows
                .iter_mut()
                .zip(&ended.rows)
                .for_each(|(sum, rows)| *sum += rows);
            found.files += ended.matching_files;
        }
        match next
            .obstacle
            .as_ref()
            .filter(|_| next.checked_files == last.checked_files)
        {
            _ if next.is_done => {
                found.other_versions = next.other_version_rows;
                found.damaged.extend(
                    next.damaged_files
                        .iter()
                        .map(|cause| printable(cause).into_owned()),
                );
                return Ok(found);
            }
            Some(cause) if clock.now().since(last_progress) > WRITER_FAILURE_MAX => {
                return Err(failure(format!(
                    "not finished: {}. The writer keeps trying until it restarts; run the command again",
                    printable(cause)
                )));
            }
            Some(cause) => line.show(&format!("waiting: {}", printable(cause))),
            None => {
                last_progress = clock.now();
                line.show(&match next.erasures_ahead {
                    0 if next.checked_files == 0 => "checking the table's files".to_owned(),
                    0 => format!("files checked: {}", next.checked_files),
                    count => format!("waiting for earlier erasures: {count}"),
                });
            }
        }
        last = next;
    }
}

/// Waits up to `wait` for the old files to be deleted. Returns their expiry time if they still exist.
async fn await_sweep(
    client: &Client,
    topics: &[String],
    wait: Duration,
) -> Result<Option<i64>, Failure> {
    let began = client.clock().now();
    loop {
        let table = super::settled(client, Some(topics)).await?.remove(0);
        let is_over = client.clock().now().since(began) >= wait;
        if table.rows.is_some() && (is_over || table.erased_until_ms.is_none()) {
            return Ok(table.erased_until_ms);
        }
        if is_over {
            return Err(failure(format!(
                "cannot tell whether old files are left: the table is {}; run the command again",
                table.state.name()
            )));
        }
        tokio::time::sleep(4 * POLL).await;
        // Refresh the metadata, because the writer may have moved to a node that has come back.
        drop(client.metadata(&[]).await);
    }
}
