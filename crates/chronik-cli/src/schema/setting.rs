//! `chronik schema compatibility` and `mode`: the settings of a subject, a context or the registry.

use chronik_registry_client::{COMPATIBILITY_LEVELS, Deleted, Registry, context_of};
use clap::{ArgMatches, Command};
use serde_json::json;

use super::{connect, subject_arg};
use crate::args::{flag, option};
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

fn command(name: &'static str, value: &'static str, values: &'static [&'static str]) -> Command {
    Command::new(name).args([
        subject_arg("A subject, or :.NAME: for a context [default: the registry]"),
        option("set", value, "The new value")
            .ignore_case(true)
            .value_parser(values.to_vec()),
        flag(
            "unset",
            "Remove the value that was set, so that the default applies",
        )
        .conflicts_with("set"),
    ])
}

fn scope(args: &ArgMatches) -> &str {
    args.get_one::<String>("SUBJECT").map_or("", String::as_str)
}

fn new_value(args: &ArgMatches) -> Option<String> {
    args.get_one::<String>("set")
        .map(|text| text.to_uppercase())
}

pub(super) async fn compatibility(args: &ArgMatches) -> Outcome {
    let registry = connect_to_scope(args).await?;
    let scope = scope(args);
    if let Some(level) = new_value(args) {
        registry.set_level(scope, &level).await.map_err(explain)?;
    }
    let mut own = registry.own_config(scope).await.map_err(explain)?;
    if let Some(mut config) = own.take_if(|_| args.get_flag("unset")) {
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
    let registry = connect_to_scope(args).await?;
    let scope = scope(args);
    let new = new_value(args);
    if new.is_some() || args.get_flag("unset") {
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
    let scope = scope(args);
    let is_value = COMPATIBILITY_LEVELS
        .iter()
        .chain(&MODES)
        .any(|value| *value == scope);
    if is_value && !args.contains_id("set") && !args.get_flag("unset") {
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
    let is_inherited = !has_own && !scope(args).is_empty();
    let json = json!({ "subject": args.get_one::<String>("SUBJECT"), key: value, "inherited": is_inherited });
    let remark = if is_inherited { " (inherited)" } else { "" };
    output::result(args, &json, &format!("{value}{remark}"))
}
