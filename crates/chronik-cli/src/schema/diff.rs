//! `chronik schema diff`: the lines in which two versions, or a version and a file, differ.

use chronik_registry_client::diff::{self, Line};
use chronik_registry_client::{Definition, Deleted, Registry, Version};
use clap::{ArgMatches, Command, ValueHint};
use serde_json::json;

use super::VersionNumber;
use super::{connect, file, parse_version, subject_arg};
use crate::args::{args_of, parsed};
use crate::connection::registry::explain;
use crate::output::{self, printable};
use crate::{Failure, Outcome, failure};

const CONTEXT_LINES: usize = 3;

#[derive(clap::Args)]
struct Options {
    /// The old version [default: the one before the latest; with --file, the latest]
    #[arg(value_name = "OLD", value_parser = parse_version)]
    old: Option<VersionNumber>,
    /// The new version [default: latest]
    #[arg(value_name = "NEW", value_parser = parse_version)]
    new: Option<VersionNumber>,
    /// Take the new schema from this file; - is standard input
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, conflicts_with = "new")]
    file: Option<String>,
}

pub(super) fn command() -> Command {
    Command::new("diff")
        .about("Show how two versions of a subject differ, or a version and a file")
        .arg(subject_arg("Subject, such as orders-value").required(true))
        .args(args_of::<Options>())
        .args(
            file::options()
                .into_iter()
                .map(|option| option.requires("file")),
        )
}

pub(super) async fn run(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let path = options.file.as_ref();
    let proposed = path.map(|path| file::read(args, path)).transpose()?;
    let registry = connect(args).await?;
    let subject = super::subject(args);

    let old = match options.old {
        None if path.is_none() => Some(before_latest(&registry, &subject).await?),
        number => number.flatten(),
    };
    let old = version(&registry, &subject, old).await?;
    let (new_number, new) = match proposed {
        Some(definition) => (
            None,
            as_stored(&registry, &subject, definition, &old).await?,
        ),
        None => {
            let new = version(&registry, &subject, options.new.flatten()).await?;
            (Some(new.version), new.definition)
        }
    };
    let texts = [&old.definition, &new].map(with_references);
    let lines = diff::lines(&texts[0], &texts[1]);
    let is_equal = lines.iter().all(|line| matches!(line, Line::Same(..)));
    let name = |number: i32| format!("version {number} of {}", printable(&subject));
    let old_name = name(old.version);
    let new_name = new_number
        .map(name)
        .or_else(|| path.cloned())
        .unwrap_or_default();
    let text = if is_equal {
        format!("{old_name} and {new_name} have the same schema")
    } else {
        format!("--- {old_name}\n+++ {new_name}\n{}", hunks(&lines))
    };
    let rows = lines.iter().map(|line| match line {
        Line::Same(_, text) => json!({ "change": "same", "text": text }),
        Line::Removed(text) => json!({ "change": "removed", "text": text }),
        Line::Added(text) => json!({ "change": "added", "text": text }),
    });
    let rows: Vec<_> = rows.collect();
    let json = json!({ "subject": subject, "old": old.version, "new": new_number, "equal": is_equal, "lines": rows });
    output::document(args, &json, &text)
}

async fn version(
    registry: &Registry,
    subject: &str,
    number: Option<i32>,
) -> Result<Version, Failure> {
    let deleted = number.map_or(Deleted::Hidden, |_| Deleted::Included);
    registry
        .version(subject, number, deleted)
        .await
        .map_err(explain)
}

async fn before_latest(registry: &Registry, subject: &str) -> Result<i32, Failure> {
    let numbers = registry
        .versions(subject, Deleted::Hidden)
        .await
        .map_err(explain)?;
    numbers.iter().rev().nth(1).copied().ok_or_else(|| {
        failure(format!(
            "{} has only one version; compare it with a file by --file FILE",
            printable(subject)
        ))
    })
}

/// Converts the `new` schema, which was read from a file, to its canonical text, so that formatting does not show up as
/// a difference. If it has no references, it inherits those of `old`.
async fn as_stored(
    registry: &Registry,
    subject: &str,
    mut new: Definition,
    old: &Version,
) -> Result<Definition, Failure> {
    if new.references.is_empty() && new.type_name() == old.definition.type_name() {
        new.references.clone_from(&old.definition.references);
    }
    let schema = Box::pin(registry.parse(subject, &new))
        .await
        .map_err(explain)?;
    schema.canonical().clone_into(&mut new.schema);
    Ok(new)
}

fn with_references(definition: &Definition) -> String {
    let mut text = diff::pretty(definition);
    for reference in &definition.references {
        let name = &reference.name;
        let subject = &reference.subject;
        text += &match reference.version {
            -1 => format!("\nreference {name}={subject}:latest"),
            number => format!("\nreference {name}={subject}:{number}"),
        };
    }
    text
}

/// Formats the changed lines with their context lines.
fn hunks(lines: &[Line<'_>]) -> String {
    let mut shown: Vec<String> = Vec::new();
    for (index, line) in lines.iter().enumerate() {
        let mut near = lines[index.saturating_sub(CONTEXT_LINES)..]
            .iter()
            .take(CONTEXT_LINES + 1 + index.min(CONTEXT_LINES));
        match line {
            Line::Removed(text) => shown.push(format!("-{text}")),
            Line::Added(text) => shown.push(format!("+{text}")),
            Line::Same(_, text) if near.any(|line| !matches!(line, Line::Same(..))) => {
                shown.push(format!(" {text}"))
            }
            Line::Same(..) if shown.last().is_some_and(|last| last == "...") => {}
            Line::Same(..) => shown.push("...".to_owned()),
        }
    }
    shown.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_far_from_a_change_are_left_out() {
        let old = "a\nb\nc\nd\ne\nf\ng\nh\ni\nj";
        let text = hunks(&diff::lines(old, &old.replace('f', "x")));
        assert_eq!(text, "...\n c\n d\n e\n-f\n+x\n g\n h\n i\n...");
    }
}
