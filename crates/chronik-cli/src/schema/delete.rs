//! `chronik schema delete`: soft-deletes or permanently deletes a subject or one of its versions.

use chronik_registry_client::{Deleted, Registry, RegistryError};
use chronik_types::words::shell_word;
use clap::{ArgMatches, Command};
use serde_json::json;

use super::{VersionNumber, connect, counted, parse_version, subject_arg};
use crate::args::{args_of, parsed};
use crate::confirm::YesFlag;
use crate::confirm::{confirm, yes_flag};
use crate::connection::registry::{explain, words};
use crate::output::{self, printable};
use crate::{Outcome, failure};

#[derive(clap::Args)]
struct Options {
    /// Delete only this version
    #[arg(long, value_name = "N", value_parser = parse_version)]
    version: Option<VersionNumber>,
    /// Also remove the schemas, so that records with their ids may become unreadable
    #[arg(long)]
    permanent: bool,
}

pub(super) fn command() -> Command {
    Command::new("delete")
        .about("Delete a subject, or one of its versions")
        .after_help(
            "A soft delete hides the versions, and records with their ids can still be decoded.",
        )
        .arg(subject_arg("Subject, such as orders-value").required(true))
        .args(args_of::<Options>())
        .arg(yes_flag())
}

pub(super) async fn run(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let registry = connect(args).await?;
    let subject = super::subject(args);
    let name = printable(&subject);
    let is_permanent = options.permanent;
    let all = registry
        .versions(&subject, Deleted::Included)
        .await
        .map_err(explain)?;
    let live = registry.live_versions(&subject).await.map_err(explain)?;
    let number = match &options.version {
        None => None,
        Some(chosen) => {
            let number = chosen
                .or_else(|| live.last().copied())
                .filter(|number| all.contains(number));
            let missing = || {
                failure(format!(
                    "{name} has no such version; `chronik schema list {}` lists the versions",
                    shell_word(&name)
                ))
            };
            Some(number.ok_or_else(missing)?)
        }
    };
    let is_chosen = |other: &i32| number.is_none_or(|number| number == *other);
    let has_live = live.iter().any(is_chosen);
    let numbers: Vec<_> = if is_permanent { all } else { live }
        .into_iter()
        .filter(is_chosen)
        .collect();
    let what = match number {
        Some(number) => format!("version {number} of {name}"),
        None if numbers.is_empty() => format!("subject {name}"),
        None => format!("subject {name} with {}", counted(numbers.len(), "version")),
    };
    let json = json!({ "subject": subject, "versions": numbers, "permanent": is_permanent });
    if numbers.is_empty() {
        let text = format!("{what} is already soft-deleted; --permanent removes it");
        return output::result(args, &json, &text);
    }
    if !parsed::<YesFlag>(args).yes {
        let plan = if is_permanent {
            format!(
                "This permanently deletes {what}. Records with these schemas can no longer be decoded, unless \
                 another subject has them."
            )
        } else {
            format!("This soft-deletes {what}. Existing records can still be decoded.")
        };
        confirm(&plan, "delete")?;
    }
    if has_live {
        delete(&registry, &subject, number, false)
            .await
            .map_err(explain)?;
    }
    if is_permanent {
        delete(&registry, &subject, number, true)
            .await
            .map_err(|error| {
                failure(format!(
                    "{what} is only soft-deleted: {}",
                    words(&error, "registry")
                ))
            })?;
    }
    let verb = if is_permanent {
        "permanently deleted"
    } else {
        "soft-deleted"
    };
    output::result(args, &json, &format!("{verb} {what}"))
}

async fn delete(
    registry: &Registry,
    subject: &str,
    number: Option<i32>,
    is_permanent: bool,
) -> Result<(), RegistryError> {
    match number {
        Some(number) => registry.delete_version(subject, number, is_permanent).await,
        None => registry
            .delete_subject(subject, is_permanent)
            .await
            .map(drop),
    }
}
