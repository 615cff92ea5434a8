//! `chronik config reference|check|describe|set|unset|import`.

mod cluster_wide;
mod import;
mod summary;

use chronik_io::ExitCode;
use chronik_settings::{SETTINGS, Setting, Source};
use clap::{Arg, ArgMatches, Command, ValueHint};
use serde_json::{Value, json};

use super::config_sources::{self, with_settings};
use super::output::{self, Output};
use super::{Failure, Outcome, Server, cluster};

pub(crate) use cluster_wide::{dry_run, remarks};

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
                .arg(
                    Arg::new("FILE")
                        .value_hint(ValueHint::FilePath)
                        .required(true).help("Configuration file: TOML, or a Kafka server.properties"),
                )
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
            output::result(args, &reference_json(), reference().trim_end())
        }
        Some(("check", args)) => {
            let path: &String = args.get_one("FILE").expect("clap requires the file");
            let mut found = config_sources::read(Some(path.as_str()), args)?;
            let warnings = (server.check_files)(&found.config);
            let warnings = warnings.map_err(|why| Failure::new(ExitCode::Usage, why))?;
            found.remarks.extend(warnings);
            crate::StartupFiles::check(&found.config)?;
            let mut out = Output::new();
            if args.get_flag("json") {
                out.json(&checked_json(path, &found))?;
                return out.flush();
            }
            out.line(&format!("{path}: {} settings, valid", found.in_file))?;
            out.bytes(summary::of(&found.config).as_bytes())?;
            for remark in found.remarks {
                out.line(&format!("Warning: {remark}"))?;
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

/// Returns the JSON output of `config check`. It lists the settings that were set explicitly, but never the values of
/// passwords or of the cluster secret.
fn checked_json(path: &str, found: &config_sources::Configured) -> Value {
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
    })
}

fn reference_json() -> Value {
    let settings = SETTINGS.iter().map(|setting| {
        json!({
            "name": setting.name,
            "flag": setting.flag.map(|flag| format!("--{flag}")),
            "variable": setting.variable(),
            "type": setting.kind.type_name(),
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
            setting.kind.type_name(),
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
