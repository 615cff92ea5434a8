//! `chronik config reference|check|describe|set|unset|import`.

mod cluster_wide;
mod import;
mod in_words;

use chronik_io::ExitCode;
use chronik_server::settings::SETTINGS;
use clap::{Arg, ArgMatches, Command, ValueHint};

use super::given::{self, with_settings};
use super::output::Output;
use super::{Failure, Outcome, cluster};

pub(super) use cluster_wide::remarks;

pub(super) fn command() -> Command {
    Command::new("config")
        .about("Show, check, change and import settings")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(
            Command::new("reference")
                .about("List all node settings with flag, environment variable, type, default and description"),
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
                ),
        ))
        .subcommand(cluster_wide::describe_command())
        .subcommand(cluster_wide::set_command())
        .subcommand(cluster_wide::unset_command())
        .subcommand(import::command())
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    match args.subcommand() {
        Some(("reference", _)) => {
            let mut out = Output::new();
            out.bytes(reference().as_bytes())?;
            out.flush()
        }
        Some(("check", args)) => {
            let path: &String = args.get_one("FILE").expect("clap requires the file");
            let found = given::read(Some(path.as_str()), args)?;
            chronik_server::check_tls(&found.config)
                .map_err(|why| Failure::new(ExitCode::Usage, why))?;
            let mut out = Output::new();
            out.line(&format!("{path}: {} settings, valid", found.in_file))?;
            out.bytes(in_words::of(&found.config).as_bytes())?;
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
