//! Waits for a topic's last records to be uploaded to the backup before a command deletes them.

use std::time::Duration;

use chronik_client::Client;
use clap::{Arg, ArgMatches};
use tokio::time::timeout;

use crate::args::{arg_of, duration, parsed};
use crate::output::note;

/// How long the command waits silently before it prints what it is waiting for.
const SILENCE_MAX: Duration = Duration::from_secs(2);

#[derive(clap::Args)]
struct BackupWaitFlag {
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration)]
    backup_wait: Duration,
}

pub(crate) fn wait_option() -> Arg {
    let help = "With a backup, wait this long for the upload of the last records; 0s does not wait";
    arg_of::<BackupWaitFlag>().help(help)
}

/// Waits for the upload of the topics' last records, and returns whether there is a backup. A failed upload is only a
/// warning, because it must not keep an operator from freeing disk space.
pub(crate) async fn await_upload(args: &ArgMatches, client: &Client, names: &[String]) -> bool {
    let limit = parsed::<BackupWaitFlag>(args).backup_wait;
    if limit.is_zero() || !client.begin_backup_of(names).await {
        return false;
    }
    let mut uploaded = client.await_backup_of(names, limit);
    let result = match timeout(SILENCE_MAX, &mut uploaded).await {
        Ok(result) => result,
        Err(_) => {
            note("waiting for the backup to get the last records; Ctrl-C deletes nothing");
            uploaded.await
        }
    };
    if let Err(reason) = result {
        note(&format!(
            "chronik: warning: the backup may lack the last records: {reason}"
        ));
    }
    true
}

/// Starts a backup round, so that `chronik backup list` soon shows the topics as deleted. If that fails, the next
/// regular round records the deletion.
pub(super) async fn record_deletion(client: &Client) {
    let _ = timeout(SILENCE_MAX, client.begin_backup_round()).await;
}
