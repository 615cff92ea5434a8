//! Says what a shorter restore window deletes from the backup, before `chronik config` sets it.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use chronik_client::health::{some_of, span};
use chronik_client::{Client, ConfigChange, ConfigTarget, NodeBackup};
use chronik_import::deleted_topics;
use chronik_records::time::rfc3339;
use chronik_settings::Setting;
use clap::ArgMatches;

use super::store::open_store;
use crate::Failure;
use crate::confirm::confirm;

const WINDOW: &str = "chronik.remote.restore.window.ms";
/// This shell may have no access to the store.
const STORE_WAIT: Duration = Duration::from_secs(5);

/// The value that the changes give the window, in milliseconds. The nodes' own files may have another default.
fn new_value(changes: &[ConfigChange]) -> Option<u64> {
    let value = changes.iter().rev().find_map(|change| match change {
        ConfigChange::Set(name, value) => (name == WINDOW).then_some(value.as_str()),
        ConfigChange::Delete(name) => Setting::by_name(name)
            .filter(|_| name == WINDOW)
            .map(|it| it.default),
    });
    value?.trim().parse().ok()
}

/// Asks on a terminal. Returns the warning if the window becomes shorter, and nobody was asked.
pub(crate) async fn confirm_shorter_window(
    args: &ArgMatches,
    client: &Client,
    target: &ConfigTarget,
    changes: &[ConfigChange],
) -> Result<Option<String>, Failure> {
    let is_of_nodes = matches!(target, ConfigTarget::Broker(_) | ConfigTarget::Cluster);
    let Some(millis) = new_value(changes).filter(|_| is_of_nodes) else {
        return Ok(None);
    };
    let asked = Duration::from_millis(millis);
    let effective = |backup: &NodeBackup| asked.max(2 * backup.interval);
    let text = match client.describe_operations(false).await {
        Ok(operations) => {
            let backups = operations
                .nodes
                .into_values()
                .filter_map(|node| node.backup);
            let Some(backup) = backups.min_by_key(|it| it.window.unwrap_or(Duration::MAX)) else {
                return Ok(None);
            };
            if backup
                .window
                .is_some_and(|window| window <= effective(&backup))
            {
                return Ok(None);
            }
            loss(client, &backup, asked, effective(&backup)).await
        }
        Err(_) => format!(
            "with a restore window of {}, the backup deletes everything older for good",
            span(asked)
        ),
    };
    if args.get_flag("yes") || !io::stdin().is_terminal() {
        return Ok(Some(text));
    }
    confirm(&text, "shorten the window").map(|()| None)
}

async fn loss(client: &Client, backup: &NodeBackup, asked: Duration, window: Duration) -> String {
    let now = client.clock().wall().as_millis();
    let horizon = now.saturating_sub(i64::try_from(window.as_millis()).unwrap_or(i64::MAX));
    let before = backup.window.map_or_else(|| "unlimited".to_owned(), span);
    let mut text = format!(
        "the restore window shrinks from {before} to {}",
        span(window)
    );
    if asked < window {
        text += &format!(
            " (the value is in milliseconds, and {} is less than two upload intervals)",
            span(asked)
        );
    }
    text += &format!(
        ". The backup deletes for good the topics and records that were deleted before {}, and no earlier time can be restored",
        rfc3339(horizon.max(0))
    );
    let read = async {
        let store = open_store(&backup.url.parse().ok()?, false);
        deleted_topics(&store, client.cluster().id.clone()?)
            .await
            .ok()
    };
    let Ok(Some(mut topics)) = tokio::time::timeout(STORE_WAIT, Box::pin(read)).await else {
        return text + ". `chronik remote list` shows the deleted topics";
    };
    topics.retain(|it| it.deleted.is_some_and(|time| time.as_millis() < horizon));
    match topics.is_empty() {
        true => text,
        false => format!(
            "{text}. These deleted topics are lost: {}",
            some_of(topics.iter().map(|it| &it.name))
        ),
    }
}
