//! `chronik schema register` and `check`.

use chronik_registry_client::{Definition, Deleted, Registry, qualify};
use clap::{ArgMatches, Command, ValueHint};
use serde_json::json;

use super::problem::Problem;
use super::{VersionNumber, connect, file, parse_version, subject_arg};
use crate::args::{arg_of, args_of, parsed};
use crate::connection::registry::explain;
use crate::output::{self, printable};
use crate::{Failure, Outcome, failure};

pub(super) fn command() -> Command {
    with_schema(Command::new("register"))
        .about("Add a schema as the next version of a subject, unless the subject has it")
        .after_help(
            "The subject of a topic's values is TOPIC-value, and that of its keys TOPIC-key. Examples:\n  \
             chronik schema register orders-value order.avsc\n  \
             chronik schema register orders-value order.proto --reference money.proto=money:1\n\
             Exit codes: 0 the subject has the schema; 1 it is invalid or incompatible, or another error.",
        )
}

#[derive(clap::Args)]
struct CheckOptions {
    /// Compare only with this version [default: as the subject's compatibility level requires]
    #[arg(long, value_name = "N", value_parser = parse_version)]
    version: Option<VersionNumber>,
}

pub(super) fn check_command() -> Command {
    with_schema(Command::new("check"))
        .about("Check whether a schema is compatible with a subject, without registering it")
        .after_help(
            "Exit codes: 0 it is compatible; 1 it is invalid or incompatible, or another error.",
        )
        .args(args_of::<CheckOptions>())
}

#[derive(clap::Args)]
struct NormalizeFlag {
    /// Sort what has no meaningful order, so that it does not make a new version
    #[arg(long)]
    normalize: bool,
}

#[derive(clap::Args)]
struct FileArg {
    #[arg(value_name = "FILE", value_hint = ValueHint::FilePath)]
    file: String,
}

fn with_schema(command: Command) -> Command {
    let file = arg_of::<FileArg>();
    command
        .arg(subject_arg("Subject, such as orders-value").required(true))
        .arg(file.help("File with the schema; - is standard input"))
        .args(file::options())
        .args(args_of::<NormalizeFlag>())
}

/// A schema that is proposed for a subject.
struct Proposal {
    registry: Registry,
    subject: String,
    definition: Definition,
    normalize: bool,
}

impl Proposal {
    async fn new(args: &ArgMatches) -> Result<Self, Failure> {
        let FileArg { file } = parsed(args);
        let definition = file::read(args, &file)?;
        let registry = connect(args).await?;
        let subject = super::subject(args);
        let definition = registry
            .number_references(&subject, definition)
            .await
            .map_err(explain)?;
        Ok(Self {
            registry,
            subject,
            definition,
            normalize: parsed::<NormalizeFlag>(args).normalize,
        })
    }

    /// Returns the number of the subject's version that already has this schema, if any.
    async fn registered(&self) -> Result<Option<i32>, Failure> {
        let found = self.registry.lookup(
            &self.subject,
            &self.definition,
            self.normalize,
            Deleted::Hidden,
        );
        let found = match found.await {
            // The schema is invalid. The registration or the check that follows reports why.
            Err(error) if error.status() == Some(422) => None,
            found => found.map_err(explain)?,
        };
        // A lookup falls back to other contexts, so it may return a different subject.
        let is_own = |subject: &str| subject == qualify(&self.subject, "");
        Ok(found
            .filter(|found| is_own(&found.subject))
            .map(|found| found.version))
    }

    async fn check(&self, number: Option<i32>) -> Result<Vec<String>, Failure> {
        let messages = self
            .registry
            .check(&self.subject, number, &self.definition, self.normalize);
        messages.await.map_err(explain)
    }

    /// Prints whether the schema is compatible. Fails if there are incompatibility messages.
    async fn report(&self, args: &ArgMatches, messages: &[String], success: &str) -> Outcome {
        let subject = printable(&self.subject);
        // An error is ignored, because a user may be allowed to check a schema but not to read the compatibility level.
        let level = self.registry.level(&self.subject).await.ok();
        let at_level = level.as_ref().map(|level| format!(" at the level {level}"));
        let at_level = at_level.unwrap_or_default();
        let problems: Vec<_> = messages.iter().map(|text| Problem::new(text)).collect();
        let json = json!({
            "subject": self.subject,
            "compatible": messages.is_empty(),
            "level": level,
            "problems": problems
        });
        if messages.is_empty() {
            return output::result(
                args,
                &json,
                &format!("compatible with {subject}{at_level}{success}"),
            );
        }
        let mut text = format!("the schema is refused for {subject}{at_level}");
        if output::is_json(args) {
            output::result(args, &json, "")?;
        } else {
            text.push(':');
            text.extend(
                messages
                    .iter()
                    .map(|line| format!("\n  {}", printable(line))),
            );
        }
        Err(failure(text))
    }
}

pub(super) async fn register(args: &ArgMatches) -> Outcome {
    let proposal = Proposal::new(args).await?;
    let Proposal {
        registry, subject, ..
    } = &proposal;
    let before = proposal.registered().await?;
    let (id, number) = match registry
        .register(subject, &proposal.definition, proposal.normalize)
        .await
    {
        Ok(added) => added,
        Err(error) if error.status() == Some(409) => {
            let messages = proposal
                .check(None)
                .await
                .ok()
                .filter(|found| !found.is_empty());
            let messages = messages.unwrap_or_else(|| vec![error.to_string()]);
            return proposal.report(args, &messages, "").await;
        }
        Err(error) => return Err(explain(error)),
    };
    let number = match number {
        Some(number) => Some(number),
        None => proposal.registered().await?,
    };
    let is_new = before.is_none() || before != number;
    let version = number.map_or_else(|| "a version".to_owned(), |n| format!("version {n}"));
    let name = printable(subject);
    let text = if is_new {
        format!("registered {version} of {name} with id {id}")
    } else {
        format!("{version} of {name} already has this schema, with id {id}")
    };
    let json = json!({ "subject": subject, "version": number, "id": id, "created": is_new });
    output::result(args, &json, &text)
}

pub(super) async fn check(args: &ArgMatches) -> Outcome {
    let options: CheckOptions = parsed(args);
    let proposal = Proposal::new(args).await?;
    let Proposal {
        registry, subject, ..
    } = &proposal;
    if let Some(number) = &options.version {
        let version = registry.version(subject, *number, Deleted::Hidden).await;
        let messages = proposal
            .check(Some(version.map_err(explain)?.version))
            .await?;
        return proposal.report(args, &messages, "").await;
    }
    if let Some(number) = proposal.registered().await? {
        let remark = format!(": version {number} has this schema");
        return proposal.report(args, &[], &remark).await;
    }
    let messages = proposal.check(None).await?;
    // Add a remark if the subject does not exist. Every schema is compatible with such a subject, so a mistyped subject
    // would otherwise pass unnoticed.
    let remark = match registry.versions(subject, Deleted::Hidden).await {
        Err(error) if error.is_not_found() => ": the subject has no versions yet",
        _ => "",
    };
    proposal.report(args, &messages, remark).await
}
