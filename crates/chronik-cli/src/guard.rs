//! Safeguards that run before a command deletes data. They prompt for confirmation on a terminal, print a warning when
//! run from a script, and wait for the backup to upload the affected records.

use std::time::Duration;

use chronik_client::each_node::Topics;
use chronik_client::health::ShorterWindow;
use chronik_client::{Client, ClientError, ConfigChange, ConfigTarget};
use chronik_controller::table;
use chronik_deletions::{Preview, affects_topics};
use clap::ArgMatches;

use crate::confirm::{asks, can_answer, confirm};
use crate::output::{note, printable};
use crate::remote::shorter_window;
use crate::topic::backup::await_upload;
use crate::{Failure, Outcome, cluster};

/// Prompts on a terminal, and otherwise prints `lines` as warnings. Fails if the user declines. `verb` names the action
/// in the prompt.
pub(crate) fn warn_or_ask(args: &ArgMatches, lines: &[String], verb: &str) -> Outcome {
    if asks(args) && !lines.is_empty() {
        return confirm(&lines.join("\n"), verb);
    }
    for line in lines {
        note(&format!("chronik: warning: {line}"));
    }
    Ok(())
}

/// Prompts on a terminal, and prints nothing otherwise. Use it when the deletion is the command's obvious purpose, so
/// that a script needs no warning.
pub(crate) fn ask(args: &ArgMatches, consequence: &str, verb: &str) -> Outcome {
    if asks(args) {
        confirm(&printable(consequence), verb)
    } else {
        Ok(())
    }
}

/// Describes the data that deleting these topics would delete.
pub(crate) async fn preview_deletion(client: &Client, names: &[String]) -> Vec<String> {
    match named_topics(client, names).await {
        Ok(topics) => Box::pin(Preview::of_topics(client, &topics)).await.lines(),
        Err(error) => vec![uncounted(&error)],
    }
}

/// Warns or prompts before a topic is set to resume an existing table, because the topic's table retention then applies
/// to the table's existing rows.
pub(crate) async fn before_takeover(args: &ArgMatches, client: &Client, topic: &String) -> Outcome {
    let count = async {
        let configs = client.describe_topic_configs(topic).await?;
        let retention = configs
            .into_iter()
            .find(|entry| entry.name == table::RETENTION);
        let Some(millis) = retention.and_then(|entry| entry.value?.trim().parse().ok()) else {
            return Ok(Vec::new());
        };
        let topics = named_topics(client, std::slice::from_ref(topic)).await?;
        Ok(
            Preview::of_table_retention(client, &topics, Duration::from_millis(millis))
                .await
                .lines(),
        )
    };
    let lines = Box::pin(count)
        .await
        .unwrap_or_else(|error| vec![uncounted(&error)]);
    warn_or_ask(args, &lines, "resume the table")
}

/// Runs the safeguards before settings are changed. Returns the warnings to print with the result, unless the user has
/// already seen them in a prompt.
pub(crate) async fn before_settings(
    args: &ArgMatches,
    client: &Client,
    target: &ConfigTarget,
    changes: &[ConfigChange],
) -> Result<Vec<String>, Failure> {
    if let ConfigTarget::Topic(topic) = target
        && changes
            .iter()
            .any(|change| matches!(change, ConfigChange::Set(name, _) if name == table::RESUME))
    {
        before_takeover(args, client, topic).await?;
    }
    let (mut lines, at_risk) = preview_settings(client, target, changes).await;
    // If the change shortens the backup window, prompt even when standard error is redirected. Release 0.4.0 prompts in
    // that case, and operators who run the command with `2>&1 | tee` rely on it.
    let is_window = changes
        .iter()
        .any(|change| change.name() == ShorterWindow::SETTING);
    if (asks(args) || (is_window && can_answer(args))) && !lines.is_empty() {
        confirm(
            &std::mem::take(&mut lines).join("\n"),
            "change the settings",
        )?;
    }
    if !at_risk.is_empty() {
        await_upload(args, client, &at_risk).await;
    }
    Ok(warnings(&lines))
}

pub(crate) fn warnings(lines: &[String]) -> Vec<String> {
    lines
        .iter()
        .map(|line| format!("warning: {line}"))
        .collect()
}

/// Returns lines that describe what the changes would delete, and the topics that would retain fewer records.
pub(crate) async fn preview_settings(
    client: &Client,
    target: &ConfigTarget,
    changes: &[ConfigChange],
) -> (Vec<String>, Vec<String>) {
    let mut lines = Vec::from_iter(Box::pin(shorter_window(client, target, changes)).await);
    let mut at_risk = Vec::new();
    if !affects_topics(target, changes) {
        return (lines, at_risk);
    }
    let count = async {
        match client.validate_configs(target, changes).await {
            // The broker rejects the change as invalid. Skip the preview, because applying the change will fail with
            // the same error.
            Err(error @ ClientError::Refused { .. }) if !error.is_retriable() => {
                return Ok(Vec::new());
            }
            validated => validated?,
        }
        let topics = match target {
            ConfigTarget::Topic(name) => named_topics(client, std::slice::from_ref(name)).await?,
            _ => client.all_topics().await?,
        };
        let preview = Preview::of_settings(client, &topics, target, changes).await?;
        at_risk.clone_from(&preview.at_risk);
        Ok(preview.lines())
    };
    lines.extend(
        Box::pin(count)
            .await
            .unwrap_or_else(|error| vec![uncounted(&error)]),
    );
    (lines, at_risk)
}

fn uncounted(error: &ClientError) -> String {
    format!(
        "this may delete records, which cannot be counted: {}",
        cluster::words(error)
    )
}

/// Returns the metadata of the named topics, skipping those that do not exist.
async fn named_topics(client: &Client, names: &[String]) -> Result<Topics, ClientError> {
    let (cluster, _) = client
        .metadata(&names.iter().map(String::as_str).collect::<Vec<_>>())
        .await?;
    Ok(names
        .iter()
        .filter_map(|name| Some((name.clone(), cluster.topics.get(name)?.clone())))
        .collect())
}
