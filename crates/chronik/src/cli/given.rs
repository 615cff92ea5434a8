//! How flags, environment and file become the settings of a node, for `start`, `config check` and those
//! who ask where a node is.
//!
//! The one place that reads `CHRONIK_*` and the cluster's secret, which no message repeats.
//! Absent: what a setting means, which the table of `chronik-server` says.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use chronik_io::ExitCode;
use chronik_server::settings::{Kind, NodeConfig, SETTINGS, Source};
use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint};

use super::Failure;
use crate::logging;

/// Variables that are no settings of a node.
const OTHERS: [&str; 2] = ["CHRONIK_CONFIG", "CHRONIK_BOOTSTRAP"];
/// Far more than a secret has.
const SECRET_BYTES_MAX: u64 = 64 * 1024;

type Given = Vec<(String, String, Source)>;

/// A node's settings as they were found.
pub(super) struct Configured {
    pub(super) config: NodeConfig,
    /// How many of them the file has.
    pub(super) in_file: usize,
    /// What is allowed, and yet better changed.
    pub(super) remarks: Vec<String>,
}

/// The option that names a node's file.
pub(super) fn file_option() -> Arg {
    Arg::new("config")
        .long("config")
        .value_name("FILE")
        .value_hint(ValueHint::FilePath)
        .env("CHRONIK_CONFIG")
        .help("TOML configuration file; the keys are the setting names")
}

/// Adds the flag of every setting that has one.
pub(super) fn with_settings(mut command: Command) -> Command {
    for setting in SETTINGS {
        let Some(flag) = setting.flag else { continue };
        let default = match setting.default {
            "" => String::new(),
            default => format!(" [default: {default}]"),
        };
        let hint = match setting.kind {
            Kind::Path => ValueHint::AnyPath,
            _ => ValueHint::Unknown,
        };
        let mut arg = Arg::new(setting.name)
            .long(flag)
            .value_name(setting.value_name)
            .value_hint(hint)
            .action(ArgAction::Append)
            .help(format!(
                "{}{default} [{}, {}]",
                setting.doc,
                setting.name,
                setting.variable()
            ));
        if setting.kind == Kind::Bool {
            // Alone it says yes, and takes nothing that comes after it for its value.
            arg = arg
                .num_args(0..=1)
                .require_equals(true)
                .default_missing_value("true");
        }
        command = command.arg(arg);
    }
    command
}

/// Lays flags over the environment over the file, and reads the cluster's secret. All problems
/// become one message.
pub(super) fn read(file: Option<&Path>, args: &ArgMatches) -> Result<Configured, Failure> {
    let mut given = file.map_or_else(|| Ok(Vec::new()), from_file)?;
    let in_file = given.len();
    given.extend(from_environment()?);
    given.extend(from_flags(args));
    let mut config = resolve(given)?;
    logging::directives(config.text("chronik.log.level")).map_err(usage)?;
    let remarks = read_secret(&mut config)?.into_iter().collect();
    Ok(Configured {
        config,
        in_file,
        remarks,
    })
}

/// Lays the environment over a node's file. Who only asks that node need not know the cluster's secret,
/// and may not be allowed to read it.
pub(super) fn read_without_secret(file: &Path) -> Result<NodeConfig, Failure> {
    let mut given = from_file(file)?;
    given.extend(from_environment()?);
    resolve(given)
}

fn resolve(given: Given) -> Result<NodeConfig, Failure> {
    NodeConfig::resolve(given).map_err(|problems| {
        let lines: Vec<String> = problems.iter().map(ToString::to_string).collect();
        usage(format!("invalid configuration: {}", lines.join("; ")))
    })
}

fn usage(text: String) -> Failure {
    Failure::new(ExitCode::Usage, text)
}

fn from_flags(args: &ArgMatches) -> Given {
    let mut given = Vec::new();
    for setting in SETTINGS.iter().filter(|setting| setting.flag.is_some()) {
        if let Some(values) = args.get_many::<String>(setting.name) {
            let repeatable = matches!(
                setting.name,
                "listeners" | "advertised.listeners" | "chronik.voters" | "chronik.join"
            );
            let values: Vec<&str> = values.map(String::as_str).collect();
            let value = if repeatable {
                values.join(",")
            } else {
                values.last().copied().unwrap_or_default().to_owned()
            };
            given.push((setting.name.to_owned(), value, Source::Flag));
        }
    }
    given
}

/// A variable that names no setting is an error, as a misspelt one would otherwise be a silent
/// default.
fn from_environment() -> Result<Given, Failure> {
    let names: BTreeMap<String, &str> = SETTINGS.iter().map(|s| (s.variable(), s.name)).collect();
    let mut given = Vec::new();
    for (variable, value) in std::env::vars() {
        if !variable.starts_with("CHRONIK_") || OTHERS.contains(&variable.as_str()) {
            continue;
        }
        let name = names.get(&variable).ok_or_else(|| {
            usage(format!("unknown environment variable {variable}; `chronik config reference` lists the valid ones"))
        })?;
        given.push(((*name).to_owned(), value, Source::Environment));
    }
    Ok(given)
}

/// Settings of a TOML file. Dots in names may be written as dotted keys or as tables.
fn from_file(path: &Path) -> Result<Given, Failure> {
    let shown = path.display();
    let text = std::fs::read_to_string(path)
        .map_err(|error| usage(format!("cannot read {shown}: {error}")))?;
    let is_kafkas = || {
        usage(format!(
            "{shown}: this is a Kafka properties file: convert it to TOML with `chronik config import {shown}`"
        ))
    };
    if path.extension().is_some_and(|end| end == "properties") {
        return Err(is_kafkas());
    }
    // The line itself may hold what nobody is to see.
    let table: toml::Table = text.parse().map_err(|error: toml::de::Error| {
        if is_properties(&text) {
            return is_kafkas();
        }
        let before = error.span().and_then(|span| text.get(..span.start));
        let line = before.unwrap_or_default().matches('\n').count() + 1;
        usage(format!("{shown}, line {line}: {}", error.message()))
    })?;
    let mut given = Vec::new();
    flatten("", &table, &mut given).map_err(|text| usage(format!("{shown}: {text}")))?;
    Ok(given)
}

/// Whether a text that is no TOML is a file of Java properties: texts without quotes, and nothing
/// that only TOML has.
fn is_properties(text: &str) -> bool {
    let mut has_bare_text = false;
    let lines = text.lines().map(str::trim);
    for line in lines.filter(|line| !line.starts_with(['#', '!'])) {
        let value = line.split_once('=').map_or("", |(_, value)| value.trim());
        if line.starts_with('[') || value.starts_with(['"', '\'', '[', '{']) {
            return false;
        }
        let is_text = value.starts_with(|c: char| c.is_alphabetic() || c == '/');
        has_bare_text |= is_text && !matches!(value, "true" | "false");
    }
    has_bare_text
}

fn flatten(prefix: &str, table: &toml::Table, given: &mut Given) -> Result<(), String> {
    for (key, value) in table {
        let name = if prefix.is_empty() {
            key.clone()
        } else {
            format!("{prefix}.{key}")
        };
        let text = match value {
            toml::Value::Table(inner) => {
                flatten(&name, inner, given)?;
                continue;
            }
            toml::Value::String(text) => text.clone(),
            toml::Value::Integer(number) => number.to_string(),
            toml::Value::Boolean(flag) => flag.to_string(),
            toml::Value::Array(items) => items
                .iter()
                .map(|item| item.as_str().map(str::to_owned))
                .collect::<Option<Vec<_>>>()
                .ok_or_else(|| format!("{name}: an array must contain only strings"))?
                .join(","),
            toml::Value::Float(_) | toml::Value::Datetime(_) => {
                return Err(format!("{name}: must be a string, an integer or a boolean"));
            }
        };
        given.push((name, text, Source::File));
    }
    Ok(())
}

/// Reads the cluster's secret where it is in a file. Says so if others can read it too.
fn read_secret(config: &mut NodeConfig) -> Result<Option<String>, Failure> {
    let Some(path) = config.cluster_secret_file.clone() else {
        return Ok(None);
    };
    let shown = path.display();
    let read = || -> io::Result<(Vec<u8>, u32)> {
        let file = File::open(&path)?;
        let mode = file.metadata()?.permissions().mode();
        let mut bytes = Vec::new();
        file.take(SECRET_BYTES_MAX).read_to_end(&mut bytes)?;
        Ok((bytes, mode))
    };
    let (bytes, mode) = read().map_err(|error| {
        usage(format!(
            "cannot read the cluster secret file {shown}: {error}"
        ))
    })?;
    config
        .take_secret(&bytes)
        .map_err(|problem| usage(format!("the cluster secret in {shown} {problem}")))?;
    let is_open = mode & 0o004 != 0;
    Ok(is_open
        .then(|| format!("the cluster secret file is world-readable; run `chmod 600 {shown}`")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_that_is_given_alone_says_yes() {
        let given = |flag| {
            let command = with_settings(Command::new("start").arg(Arg::new("FILE")));
            let args = command.get_matches_from(["start", flag, "file"]);
            assert_eq!(args.get_one::<String>("FILE").unwrap(), "file");
            from_flags(&args)
        };
        for (flag, value) in [
            ("--form-with-majority", "true"),
            ("--form-with-majority=false", "false"),
        ] {
            let name = "chronik.form.with.majority".to_owned();
            assert_eq!(given(flag), [(name, value.to_owned(), Source::Flag)]);
        }
    }

    #[test]
    fn a_brokers_file_is_told_from_toml_with_a_mistake() {
        assert!(is_properties(include_str!("config/server.properties")));
        assert!(is_properties("# \"a\"\nlog.dirs=/data\nnum.partitions=3\n"));
        assert!(!is_properties("log.dirs = /data\nbroker.rack = \"a\"\n"));
        assert!(!is_properties("[log]\ndirs = /data\n"));
        assert!(!is_properties("num.partitions = 3 4\n"));
    }

    #[test]
    fn dotted_keys_and_tables_name_the_same_setting() {
        let read = |text: &str| {
            let mut given = Vec::new();
            flatten("", &text.parse().unwrap(), &mut given).unwrap();
            given
        };
        let expected = vec![("node.id".to_owned(), "7".to_owned(), Source::File)];
        assert_eq!(read("node.id = 7"), expected);
        assert_eq!(read("[node]\nid = 7"), expected);
        assert_eq!(read("\"node.id\" = \"7\""), expected);
    }
}
