//! `chronik schema list` and `get`.

use chronik_registry_client::{Definition, Deleted, Registry, Version, diff};
use chronik_schema::wire::SchemaId;
use chronik_types::words::shell_word;
use clap::{ArgMatches, Command};
use serde_json::json;

use super::SubjectArg;
use super::{VersionNumber, connect, parse_version, subject_arg, warn_of_import_mode};
use crate::args::{args_of, parsed};
use crate::connection::registry::explain;
use crate::output::{self, note, printable, table};
use crate::{Failure, Outcome, json};

#[derive(clap::Args)]
struct ListOptions {
    /// List only subjects that start with this text; :.NAME: is a context
    #[arg(long, value_name = "TEXT", conflicts_with = "subject")]
    prefix: Option<String>,
    /// Include what is soft-deleted
    #[arg(long)]
    deleted: bool,
}

pub(super) fn list_command() -> Command {
    Command::new("list")
        .about("List the subjects with their latest versions, or the versions of one subject")
        .arg(subject_arg("List the versions of this subject"))
        .args(args_of::<ListOptions>())
}

#[derive(clap::Args)]
struct GetOptions {
    /// Version of the subject [default: latest]
    #[arg(long, value_name = "N", value_parser = parse_version, conflicts_with = "id")]
    version: Option<VersionNumber>,
    /// The id or GUID that records carry
    #[arg(long, value_name = "ID", value_parser = parse_id)]
    id: Option<SchemaId>,
    /// Also find a soft-deleted version
    #[arg(long)]
    deleted: bool,
}

pub(super) fn get_command() -> Command {
    Command::new("get")
        .about("Print a schema, by its subject or its id")
        .arg(
            subject_arg("Subject of the schema; with --id, it selects the context")
                .required_unless_present("id"),
        )
        .args(args_of::<GetOptions>())
}

fn parse_id(text: &str) -> Result<SchemaId, &'static str> {
    let digits = text.replace('-', "");
    match (text.parse(), u128::from_str_radix(&digits, 16)) {
        (_, Ok(guid)) if digits.len() == 32 => Ok(SchemaId::Guid(guid.to_be_bytes())),
        (Ok(id), _) => Ok(SchemaId::Id(id)),
        _ => Err("expected a number or a GUID"),
    }
}

const fn deleted(is_included: bool) -> Deleted {
    if is_included {
        Deleted::Included
    } else {
        Deleted::Hidden
    }
}

/// A version, and whether it is soft-deleted.
type Row = (Version, bool);

pub(super) async fn list(args: &ArgMatches) -> Outcome {
    let options: ListOptions = parsed(args);
    let SubjectArg { subject } = parsed(args);
    let registry = connect(args).await?;
    let prefix = options.prefix.as_deref().unwrap_or_default();
    let rows = match subject.as_ref() {
        Some(subject) => versions(&registry, subject, deleted(options.deleted)).await?,
        None => subjects(&registry, prefix, deleted(options.deleted)).await?,
    };
    warn_of_import_mode(&registry).await;
    let json = rows.iter().map(|(version, is_deleted)| {
        json!({
            "subject": version.subject,
            "version": version.version,
            "id": version.id,
            "type": version.definition.type_name(),
            "deleted": is_deleted,
        })
    });
    let cells = rows.iter().map(|(version, is_deleted)| {
        let state = if *is_deleted { " (deleted)" } else { "" };
        vec![
            version.subject.clone(),
            version.version.to_string(),
            version.id.to_string(),
            format!("{}{state}", version.definition.type_name()),
        ]
    });
    let text = if rows.is_empty() {
        "no subjects; add one with `chronik schema register SUBJECT FILE`".to_owned()
    } else {
        table(&["SUBJECT", "VERSION", "ID", "TYPE"], &[1, 2], cells)
    };
    output::result(args, &json.collect::<Vec<_>>(), &text)
}

async fn subjects(
    registry: &Registry,
    prefix: &str,
    deleted: Deleted,
) -> Result<Vec<Row>, Failure> {
    let live = registry.latest_versions(prefix).await.map_err(explain)?;
    let mut rows = Vec::new();
    if deleted == Deleted::Included {
        for subject in registry.subjects(prefix, deleted).await.map_err(explain)? {
            if live
                .binary_search_by(|version| version.subject.cmp(&subject))
                .is_err()
            {
                let numbers = registry
                    .versions(&subject, deleted)
                    .await
                    .map_err(explain)?;
                let last = registry
                    .version(&subject, numbers.last().copied(), deleted)
                    .await;
                rows.push((last.map_err(explain)?, true));
            }
        }
    }
    rows.extend(live.into_iter().map(|version| (version, false)));
    rows.sort_by(|(version, _), (other, _)| version.subject.cmp(&other.subject));
    Ok(rows)
}

async fn versions(
    registry: &Registry,
    subject: &str,
    deleted: Deleted,
) -> Result<Vec<Row>, Failure> {
    let mut rows = Vec::new();
    for number in registry.versions(subject, deleted).await.map_err(explain)? {
        let version = registry
            .version(subject, Some(number), deleted)
            .await
            .map_err(explain)?;
        let is_deleted = version.deleted == Some(true);
        rows.push((version, is_deleted));
    }
    Ok(rows)
}

pub(super) async fn get(args: &ArgMatches) -> Outcome {
    let options: GetOptions = parsed(args);
    let SubjectArg { subject } = parsed(args);
    let registry = connect(args).await?;
    let subject = subject.as_deref().unwrap_or_default();
    if let Some(id) = &options.id {
        let (definition, subject) = registry.schema(*id, subject).await.map_err(explain)?;
        let (id, guid) = match id {
            SchemaId::Id(id) => (Some(*id), None),
            SchemaId::Guid(_) => (None, Some(id.to_string())),
        };
        let name = json::SchemaName {
            subject: subject.as_deref(),
            version: None,
            id,
            guid,
        };
        return print(args, name, &definition);
    }
    let number = options.version.flatten();
    let found = registry
        .version(subject, number, deleted(options.deleted))
        .await
        .map_err(explain)?;
    let name = json::SchemaName {
        subject: Some(&found.subject),
        version: Some(found.version),
        id: Some(found.id),
        guid: found.guid,
    };
    print(args, name, &found.definition)
}

/// Prints a schema. The text output is the schema alone, so that it can be saved as a file.
fn print(args: &ArgMatches, name: json::SchemaName<'_>, definition: &Definition) -> Outcome {
    let json = json::Schema {
        name,
        type_name: definition.type_name(),
        schema: &definition.schema,
        references: &definition.references,
        metadata: definition.metadata.as_ref(),
        rule_set: definition.rule_set.as_ref(),
    };
    for reference in definition
        .references
        .iter()
        .filter(|_| !output::is_json(args))
    {
        let name = printable(&reference.name);
        let subject = printable(&reference.subject);
        note(&format!(
            "note: it needs --reference {}:{}",
            shell_word(format_args!("{name}={subject}")),
            reference.version
        ));
    }
    output::document(args, &json, &diff::pretty(definition))
}
