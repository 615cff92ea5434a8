//! `chronik schema compatibility` and `mode`: the settings of a subject, a context or the registry.

use chronik_registry_client::{COMPATIBILITY_LEVELS, Deleted, Registry, context_of};
use clap::{ArgMatches, Command};
use serde_json::json;

use super::SubjectArg;
use super::{connect, subject_arg};
use crate::args::{args_of, parsed};
use crate::connection::registry::explain;
use crate::output::{self, note, printable};
use crate::{Outcome, usage};

const MODES: [&str; 4] = ["READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT"];

pub(super) fn compatibility_command() -> Command {
    command("compatibility", "LEVEL", &COMPATIBILITY_LEVELS)
        .about("Show or set the compatibility level of a subject or of the registry")
        .after_help(
            "BACKWARD: the new schema can read data of the latest version. FORWARD: the latest version can read data \
             of the new schema. FULL: both. A TRANSITIVE level compares with all versions.",
        )
}

pub(super) fn mode_command() -> Command {
    command("mode", "MODE", &MODES)
        .about("Show or set whether a subject or the registry accepts changes")
}

#[derive(clap::Args)]
struct Options {
    /// The new value
    #[arg(long, value_name = "VALUE", ignore_case = true)]
    set: Option<String>,
    /// Remove the value that was set, so that the default applies
    #[arg(long, conflicts_with = "set")]
    unset: bool,
}

fn command(name: &'static str, value: &'static str, values: &'static [&'static str]) -> Command {
    Command::new(name)
        .arg(subject_arg(
            "A subject, or :.NAME: for a context [default: the registry]",
        ))
        .args(args_of::<Options>())
        .mut_arg("set", |set| {
            set.value_name(value).value_parser(values.to_vec())
        })
}

fn new_value(options: &Options) -> Option<String> {
    options.set.as_ref().map(|text| text.to_uppercase())
}

pub(super) async fn compatibility(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let registry = connect_to_scope(args).await?;
    let scope = &super::subject(args);
    if let Some(level) = new_value(&options) {
        registry.set_level(scope, &level).await.map_err(explain)?;
    }
    let mut own = registry.own_config(scope).await.map_err(explain)?;
    if let Some(mut config) = own.take_if(|_| options.unset) {
        config.remove("compatibilityLevel");
        if config.is_empty() {
            registry.delete_config(scope).await.map_err(explain)?;
        } else {
            // Unset only the level, and keep the configuration's other fields.
            config.insert("compatibilityLevel".to_owned(), json!(null));
            registry.set_config(scope, &config).await.map_err(explain)?;
        }
    }
    let level = registry.level(scope).await.map_err(explain)?;
    print(args, "level", &level, own.is_some())
}

pub(super) async fn mode(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let registry = connect_to_scope(args).await?;
    let scope = &super::subject(args);
    let new = new_value(&options);
    if new.is_some() || options.unset {
        registry
            .set_mode(scope, new.as_deref())
            .await
            .map_err(explain)?;
    }
    let own = registry.own_mode(scope).await.map_err(explain)?;
    let mode = registry.mode(scope).await.map_err(explain)?;
    print(args, "mode", &mode, own.is_some())
}

/// Connects to the registry and checks the scope argument. A registry accepts settings for any name, so a mistyped
/// subject would otherwise look like a success.
async fn connect_to_scope(args: &ArgMatches) -> Result<Registry, crate::Failure> {
    let options: Options = parsed(args);
    let scope = &super::subject(args);
    let is_value = COMPATIBILITY_LEVELS
        .iter()
        .chain(&MODES)
        .any(|value| *value == scope);
    if is_value && options.set.is_none() && !options.unset {
        return Err(usage(format!("to set {scope}, pass --set {scope}")));
    }
    let registry = connect(args).await?;
    if scope != context_of(scope)
        && registry
            .versions(scope, Deleted::Hidden)
            .await
            .is_err_and(|error| error.is_not_found())
    {
        note(&format!(
            "note: subject {} has no versions yet",
            printable(scope)
        ));
    }
    Ok(registry)
}

fn print(args: &ArgMatches, key: &str, value: &str, has_own: bool) -> Outcome {
    let SubjectArg { subject } = parsed(args);
    let is_inherited = !has_own && subject.is_some();
    let json = json!({ "subject": subject.as_ref(), key: value, "inherited": is_inherited });
    let remark = if is_inherited { " (inherited)" } else { "" };
    output::result(args, &json, &format!("{value}{remark}"))
}
