//! `chronik log salvage DATA_DIR`: recovers the logs of a stopped node that cannot be restored from its journal.

use std::path::Path;

use chronik_io::{Env, ExitCode};
use chronik_log::{LogManager, LogManagerOptions};
use clap::{ArgMatches, Command};
use serde::Serialize;

use super::{Failure, Outcome, Output, json_flag};
use crate::args::{args_of, parsed};
use crate::output;

#[derive(clap::Args)]
struct Options {
    /// The node's data directory
    #[arg(value_name = "DATA_DIR")]
    data_dir: String,
}

pub(super) fn command() -> Command {
    Command::new("salvage")
        .about("Rebuild a corrupt journal and offline logs from the segments of a stopped node; the newest records \
                may be lost")
        .after_help("For logs without another replica. Copy the data directory first: each salvaged log ends before \
                     the first bad batch of its last segments, and new records skip the lost offsets. If the \
                     node has a backup, its next start first appends the records that the backup has. Intact logs \
                     stay as they are.")
        .args(args_of::<Options>())
        .arg(json_flag())
}

#[derive(Serialize)]
struct Report {
    salvaged: Vec<SalvagedLog>,
    /// Partitions that stay offline, each with the reason.
    offline: Vec<String>,
}

#[derive(Serialize)]
struct SalvagedLog {
    topic: String,
    partition: i32,
    start_offset: i64,
    end_offset: i64,
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    let flags: Options = parsed(args);
    let dir = &flags.data_dir;
    let failed = |why: String| Failure::new(ExitCode::DataDirectory, format!("{dir}: {why}"));
    let runtime = tokio::runtime::Runtime::new().map_err(|error| failed(error.to_string()))?;
    let report = runtime.block_on(salvage(Path::new(dir))).map_err(failed)?;
    let mut out = Output::new();
    if output::is_json(args) {
        out.json(&serde_json::json!(report))?;
    } else {
        for SalvagedLog {
            topic,
            partition,
            start_offset,
            end_offset,
        } in &report.salvaged
        {
            out.line(&format!(
                "{topic}-{partition}: starts at offset {start_offset} and continues at {end_offset}"
            ))?;
        }
        out.line(&match report.salvaged.len() {
            0 => "no log needed a salvage. Corrupt batches and missing segments inside a log are not checked here: \
                  start the node, and run `chronik topic salvage TOPIC`".to_owned(),
            count => format!("{count} log(s) salvaged; any later records that they had are lost, unless the next \
                              start finds them in the backup"),
        })?;
    }
    out.flush()?;
    if report.offline.is_empty() {
        return Ok(());
    }
    Err(failed(format!(
        "still offline: {}",
        report.offline.join("; ")
    )))
}

async fn salvage(dir: &Path) -> Result<Report, String> {
    check_directory(dir)?;
    let env = Env::process();
    let _lock = env.disk.lock_dir(dir).map_err(|error| match error.kind() {
        std::io::ErrorKind::WouldBlock => "a node is running on it; stop that first".to_owned(),
        _ => format!("cannot lock it: {error}"),
    })?;
    let options = LogManagerOptions {
        salvages: true,
        cleaner_enable: false,
        open_files_max: chronik_io::open_files_max() / 2,
        ..LogManagerOptions::default()
    };
    let (logs, report) = LogManager::open(&env, dir, options)
        .await
        .map_err(|error| error.to_string())?;
    let broker_epoch = report
        .closed_with_broker_epoch
        .filter(|_| report.salvaged.is_empty());
    logs.close_with_broker_epoch(broker_epoch)
        .await
        .map_err(|error| error.to_string())?;
    let salvaged = report.salvaged.keys().filter_map(|key| {
        let offsets = logs
            .get(key.topic_id, key.partition)
            .filter(|log| !log.is_offline())?
            .offsets();
        Some(SalvagedLog {
            topic: key.topic.to_string(),
            partition: key.partition.get(),
            start_offset: offsets.log_start.get(),
            end_offset: offsets.log_end.get(),
        })
    });
    let offline = report
        .offline
        .iter()
        .map(|(key, loss)| format!("{}: {loss}", key.topic_partition()));
    Ok(Report {
        salvaged: salvaged.collect(),
        offline: offline.collect(),
    })
}

/// Checks that `dir` is a data directory of the current disk format, and that the current user owns it. Salvage writes
/// new files, which must have the directory's format and belong to the user that runs the node.
fn check_directory(dir: &Path) -> Result<(), String> {
    let path = dir.join("meta.properties");
    let unreadable = |error: std::io::Error| {
        format!("not a data directory: cannot read meta.properties: {error}")
    };
    let text = std::fs::read(&path).map_err(unreadable)?;
    if !String::from_utf8_lossy(&text)
        .lines()
        .any(|line| line == "chronik.format=1")
    {
        return Err("not a Chronik data directory of disk format 1".to_owned());
    }
    let owner = std::os::unix::fs::MetadataExt::uid(&std::fs::metadata(&path).map_err(unreadable)?);
    if owner != rustix::process::geteuid().as_raw() {
        return Err(format!(
            "run this as the user that owns the directory (id {owner}), so that the node can use the new files"
        ));
    }
    Ok(())
}
