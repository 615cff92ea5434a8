//! Safeguards that run before a command deletes data. A command says what it deletes and whether that can be undone. It
//! asks on a terminal. In a script it needs `--yes` if the loss is final, or is not what the command is for.

use std::time::Duration;

use chronik_client::each_node::Topics;
use chronik_client::{Client, ClientError, ConfigChange, ConfigTarget};
use chronik_config::name;
use chronik_controller::table;
use chronik_deletions::{Preview, Undo, affects_topics};
use chronik_types::ErrorCode;
use chronik_types::words::{counted, shell_word};
use clap::ArgMatches;

use crate::args::parsed;
use crate::confirm::YesFlag;
use crate::confirm::{asks, confirm, prompt, unconfirmed};
use crate::output::{note, printable};
use crate::remote::shorter_window;
use crate::topic::backup::await_upload;
use crate::{Failure, Outcome, cluster, repeated_options};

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

/// Whether a loss is what the command is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    Intended,
    SideEffect,
}

/// Shows what a command deletes, and fails unless it may go on. `undo` is `None` if it has counted no loss.
pub(crate) fn before_loss(
    args: &ArgMatches,
    lines: &[String],
    (loss, undo): (Loss, Option<&Undo>),
    verb: &str,
) -> Outcome {
    let Some(undo) = undo else {
        return warn_or_ask(args, lines, verb);
    };
    let prefix = if asks(args) { "" } else { "chronik: warning: " };
    for line in lines {
        note(&format!("{prefix}{line}"));
    }
    let prefix = if undo.is_possible { "" } else { prefix };
    note(&format!("{prefix}{}", undo.text));
    if asks(args) {
        prompt("", verb)
    } else if parsed::<YesFlag>(args).yes || (undo.is_possible && loss == Loss::Intended) {
        Ok(())
    } else {
        Err(unconfirmed())
    }
}

/// Says how the change that a command has just made can be undone.
pub(crate) fn note_undo(args: &ArgMatches, undo: &Undo, kind: &str, name: &str) {
    if undo.is_possible {
        let options = repeated_options::of_connection(args);
        note(&format!(
            "to undo this, run `chronik undo {kind} {}{options}`",
            shell_word(name)
        ));
    }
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

/// What a change would delete.
#[derive(Default)]
pub(crate) struct Counted {
    pub(crate) lines: Vec<String>,
    /// `None` if no loss was counted.
    pub(crate) undo: Option<Undo>,
    /// The topics that would keep fewer records.
    at_risk: Vec<String>,
}

impl Counted {
    /// Records that cannot be counted count as a loss.
    fn of(preview: Result<Preview, ClientError>) -> Self {
        match preview {
            Ok(preview) => Self {
                lines: preview.lines(),
                undo: preview.undo,
                at_risk: preview.at_risk,
            },
            Err(error) => Self {
                lines: vec![format!(
                    "this may delete records, which cannot be counted: {}",
                    cluster::words(&error)
                )],
                undo: Some(Undo::impossible("what it deletes is unknown")),
                at_risk: Vec::new(),
            },
        }
    }

    /// The lines, and whether the loss can be undone, for the result of a command.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let undo = self.undo.iter().map(|undo| &undo.text);
        warnings(&self.lines.iter().chain(undo).cloned().collect::<Vec<_>>())
    }
}

/// Describes the data that deleting these topics would delete.
pub(crate) async fn preview_deletion(client: &Client, names: &[String]) -> Counted {
    let preview =
        async { Ok(Preview::of_topics(client, &named_topics(client, names).await?).await) };
    Counted::of(Box::pin(preview).await)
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
            return Ok(Preview::default());
        };
        let topics = named_topics(client, std::slice::from_ref(topic)).await?;
        Ok(Preview::of_table_retention(client, &topics, Duration::from_millis(millis)).await)
    };
    let counted = Counted::of(Box::pin(count).await);
    let loss = (Loss::SideEffect, counted.undo.as_ref());
    before_loss(args, &counted.lines, loss, "resume the table")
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
    let counted = preview_settings(client, target, changes).await;
    let is_shown = (asks(args) && !counted.lines.is_empty())
        || (counted.undo.is_some() && !parsed::<YesFlag>(args).yes);
    if is_shown {
        let loss = (Loss::SideEffect, counted.undo.as_ref());
        before_loss(args, &counted.lines, loss, "change the settings")?;
    }
    if !counted.at_risk.is_empty() {
        await_upload(args, client, &counted.at_risk).await;
    }
    Ok(if is_shown {
        Vec::new()
    } else {
        counted.warnings()
    })
}

pub(crate) fn warnings(lines: &[String]) -> Vec<String> {
    lines
        .iter()
        .map(|line| format!("warning: {line}"))
        .collect()
}

/// Describes what a change of settings would delete.
pub(crate) async fn preview_settings(
    client: &Client,
    target: &ConfigTarget,
    changes: &[ConfigChange],
) -> Counted {
    let preview = async {
        if !affects_topics(target, changes) {
            return Ok(Preview::default());
        }
        match client.validate_configs(target, changes).await {
            // The broker rejects the change as invalid. Skip the preview, because applying the change will fail with
            // the same error.
            Err(error @ ClientError::Refused { code, .. })
                if !error.is_retriable() || code == ErrorCode::UnknownTopicOrPartition =>
            {
                return Ok(Preview::default());
            }
            validated => validated?,
        }
        let topics = match target {
            ConfigTarget::Topic(name) => named_topics(client, std::slice::from_ref(name)).await?,
            _ => client.all_topics().await?,
        };
        Preview::of_settings(client, &topics, target, changes).await
    };
    let mut counted = Counted::of(Box::pin(preview).await);
    if let Some(line) = Box::pin(shorter_window(client, target, changes)).await {
        counted.lines.insert(0, line);
        counted.undo = Some(Undo::impossible("the trash keeps nothing of the backup"));
    }
    if let Some(line) = Box::pin(shorter_trash(client, changes)).await {
        counted.lines.push(line);
        counted.undo = Some(Undo::impossible("it empties the trash"));
    }
    counted
}

/// Counts the changes that could no longer be undone with a shorter `chronik.trash.ms`.
async fn shorter_trash(client: &Client, changes: &[ConfigChange]) -> Option<String> {
    let kept_ms: i64 = changes.iter().find_map(|change| match change {
        ConfigChange::Set(name, value) if name == name::TRASH_MS => value.parse().ok(),
        _ => None,
    })?;
    let oldest = client.clock().wall().as_millis().saturating_sub(kept_ms);
    let entries = client.trash().await.ok()?.entries;
    let lost = entries.iter().filter(|entry| entry.at_ms <= oldest).count();
    (lost > 0).then(|| {
        format!(
            "{} can no longer be undone",
            counted(lost, "earlier change")
        )
    })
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
