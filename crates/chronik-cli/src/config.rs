//! `chronik config reference|check|describe|set|unset|import`.

mod cluster_wide;
mod import;
mod summary;

use std::path::Path;

use chronik_settings::{NodeConfig, SETTINGS, Setting, Source};
use clap::{ArgMatches, Command, ValueHint};
use serde_json::{Value, json};

use super::config_sources::{self, Configured, with_settings};
use super::output::{self, Output};
use super::{Outcome, Server, cluster};
use crate::args::{args_of, parsed};
use crate::service_user::ServiceUser;
use crate::usage;

pub(crate) use cluster_wide::{dry_run, remarks};

#[derive(clap::Args)]
struct Options {
    /// Configuration file: TOML, or a Kafka server.properties
    #[arg(value_name = "FILE", value_hint = ValueHint::FilePath)]
    file: String,
    /// As root, check that this user can read the files and write the data [default: chronik for a file in
    /// /etc/chronik, otherwise the owner of the data directory]
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
}

pub(crate) fn command() -> Command {
    Command::new("config")
        .about("Show, check, change and import settings")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(
            Command::new("reference")
                .about("List all node settings with flag, environment variable, type, default and description")
                .arg(output::json_flag()),
        )
        .subcommand(with_settings(
            Command::new("check")
                .about("Validate a configuration file and summarise how the node would start")
                .after_help(
                    "Flags, CHRONIK_* and KAFKA_* environment variables override the file, as in `chronik start`.",
                )
                .args(args_of::<Options>())
                .arg(output::json_flag()),
        ))
        .subcommand(cluster_wide::describe_command())
        .subcommand(cluster_wide::set_command())
        .subcommand(cluster_wide::unset_command())
        .subcommand(import::command())
}

pub(crate) fn run(args: &ArgMatches, server: &Server) -> Outcome {
    match args.subcommand() {
        Some(("reference", args)) => {
            output::document(args, &reference_json(), reference().trim_end())
        }
        Some(("check", args)) => {
            let options: Options = parsed(args);
            let path = &options.file;
            let mut found = config_sources::read(Some(path.as_str()), args)?;
            let named = options.user.as_deref();
            let user = ServiceUser::of_node(named, path.as_ref(), &found.config)?;
            check_files(&mut found, path.as_ref(), user.as_ref(), server)?;
            let mut out = Output::new();
            if output::is_json(args) {
                out.json(&checked_json(path, &found))?;
                return out.flush();
            }
            out.line(&format!("{path}: {} settings, valid", found.in_file))?;
            out.bytes(summary::of(&found.config).as_bytes())?;
            if let Some(user) = &user {
                out.line(&format!(
                    "The user {} can read its files and write its data.",
                    user.name
                ))?;
            }
            for remark in found.remarks {
                out.line(&format!("Warning: {remark}"))?;
            }
            for note in security_notes(&found.config) {
                out.line(&format!("Note: {note}"))?;
            }
            out.flush()
        }
        Some(("describe", args)) => cluster::run(cluster_wide::describe(args)),
        Some(("set", args)) => cluster::run(cluster_wide::set(args)),
        Some(("unset", args)) => cluster::run(cluster_wide::unset(args)),
        Some(("import", args)) => import::run(args),
        _ => unreachable!("clap requires one of the subcommands"),
    }
}

/// Loads the files that the configuration in `file` names, and adds the warnings about them to `found`. Fails if the
/// node would not start, for example because `user` cannot read a file.
pub(crate) fn check_files(
    found: &mut Configured,
    file: &Path,
    user: Option<&ServiceUser>,
    server: &Server,
) -> Outcome {
    found.protect((server.stored_protections)(&found.config))?;
    let warnings = (server.check_files)(&found.config).map_err(usage)?;
    found.remarks.extend(warnings);
    crate::StartupFiles::check(&found.config)?;
    user.map_or(Ok(()), |user| user.check_access(file, &found.config))
}

/// Returns the weaknesses that are not warnings already. A node without any security gets none, because it is open on
/// purpose.
fn security_notes(config: &NodeConfig) -> Vec<String> {
    let is_secured = config.restricts_clients() || config.tls_listeners().next().is_some();
    let weaknesses = config
        .weaknesses(config.has_internal_listener())
        .into_iter();
    let notes = weaknesses.filter(|weakness| is_secured && !weakness.is_likely_mistake);
    notes.map(|weakness| weakness.message).collect()
}

/// Returns the JSON output of `config check`. It lists the settings that were set explicitly, but never the values of
/// passwords or of the cluster secret.
fn checked_json(path: &str, found: &Configured) -> Value {
    let config = &found.config;
    let given = config.values.iter();
    let given = given.filter(|(_, (_, source))| *source != Source::Default);
    let settings = given.map(|(name, (value, source))| {
        let is_sensitive = Setting::find(name).is_some_and(|row| row.kind.is_sensitive());
        let value = Some(value).filter(|_| !is_sensitive);
        json!({ "name": name, "value": value, "source": source.to_string() })
    });
    json!({
        "file": path,
        "valid": true,
        "node_id": config.node_id.get(),
        "settings": settings.collect::<Vec<_>>(),
        "warnings": found.remarks,
        "notes": security_notes(config),
    })
}

fn reference_json() -> Value {
    let settings = SETTINGS.iter().map(|setting| {
        json!({
            "name": setting.name,
            "flag": setting.flag.map(|flag| format!("--{flag}")),
            "variable": setting.variable(),
            "type": setting.config_type.name().to_lowercase(),
            "default": Some(setting.default).filter(|text| !text.is_empty()),
            "description": setting.doc,
        })
    });
    settings.collect()
}

fn reference() -> String {
    let mut text = String::new();
    for setting in SETTINGS.iter() {
        let flag = setting.flag.map_or_else(
            || "none".to_owned(),
            |flag| format!("--{flag} {}", setting.value_name),
        );
        let default = match setting.default {
            "" if setting.doc.contains("Default: ") => "computed at startup",
            "" => "none",
            default => default,
        };
        text += &format!(
            "{}\n  flag:     {flag}\n  variable: {}\n  type:     {}\n  default:  {default}\n  {}\n\n",
            setting.name,
            setting.variable(),
            setting.config_type.name().to_lowercase(),
            setting.doc
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reference_lists_every_setting() {
        let text = reference();
        for setting in SETTINGS.iter() {
            assert!(text.contains(&setting.variable()), "{}", setting.name);
        }
    }
}
