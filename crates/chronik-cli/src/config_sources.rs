//! Merges the flags, the environment and the file into a node's settings, for `start`, `config check` and the commands
//! that need a node's address.
//!
//! This is the only module that reads node settings from the environment, and the only one that reads the cluster
//! secret. No message ever contains the secret. Out of scope: the meaning of each setting, which the settings table of
//! `chronik-settings` defines.

mod environment;
mod file;
pub(crate) mod kafka;
mod ordinal;
mod paths;
pub(crate) mod properties;
pub(crate) mod temporary;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use chronik_controller::protections::Protections;
use chronik_io::ExitCode;
use chronik_settings::{Kind, NodeConfig, SETTINGS, Setting, Source, check_unknown_restriction};
use chronik_types::CollectBTree;
use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint};

use super::Failure;
use crate::args::{arg_of, parsed_or_default};
use crate::log_filter;
use chronik_config::name;
use chronik_config::name::REGISTRY_LISTENER;
use file::ConfigFile;
pub(crate) use file::parse_toml;
use kafka::{Purpose, Translation};

/// The port of `--registry` without an address.
const REGISTRY_PORT: u16 = 8081;
/// Settings that are written as a list of addresses, although only the last address is used.
const SINGLE_ADDRESSES: [&str; 4] = [
    name::HTTP_LISTENER,
    REGISTRY_LISTENER,
    name::INTERNAL_LISTENER,
    name::INTERNAL_ADVERTISED_LISTENER,
];
/// The read limit for a secret file, far more than any real secret needs.
const SECRET_BYTES_MAX: u64 = 64 * 1024;

/// Raw settings: the name, value and source of each.
pub(crate) type RawSettings = Vec<(String, String, Source)>;

/// A node's resolved settings, with the warnings about them.
pub(crate) struct Configured {
    pub(crate) config: NodeConfig,
    /// The number of settings that the file contains.
    pub(crate) in_file: usize,
    /// Warnings about settings that are allowed but should be changed.
    pub(crate) remarks: Vec<String>,
}

impl Configured {
    /// Applies the protections of the node's cluster, and adds the warnings about the weaknesses that remain.
    pub(crate) fn protect(&mut self, cluster: Option<Protections>) -> Result<(), Failure> {
        let config = &mut self.config;
        config.protect(cluster).map_err(usage)?;
        let weaknesses = config.weaknesses(config.has_internal_listener());
        let mistakes = weaknesses
            .into_iter()
            .filter(|weakness| weakness.is_likely_mistake);
        self.remarks
            .extend(mistakes.map(|weakness| weakness.message));
        Ok(())
    }
}

#[derive(clap::Args, Default)]
pub(crate) struct NodeFileFlag {
    /// Configuration file: TOML with the setting names as keys, or a Kafka server.properties
    #[arg(long = "config", value_name = "FILE", value_hint = ValueHint::FilePath, env = "CHRONIK_CONFIG")]
    pub(crate) node_file: Option<String>,
}

/// The option that names a node's configuration file.
pub(crate) fn file_option() -> Arg {
    arg_of::<NodeFileFlag>()
}

#[derive(clap::Args, Default)]
struct SetFlag {
    /// Any setting by its name; repeatable. A secret is refused: put it into the file or a variable
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
}

/// Adds the flag of every setting that has one, and `--set`.
pub(crate) fn with_settings(command: Command) -> Command {
    let set = arg_of::<SetFlag>();
    with_flags(command, SETTINGS.iter()).arg(set)
}

/// Adds the flags of these settings.
pub(crate) fn with_flags(
    mut command: Command,
    settings: impl Iterator<Item = &'static Setting>,
) -> Command {
    for setting in settings {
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
            // The flag alone means true. It never takes the next argument as its value.
            arg = arg
                .num_args(0..=1)
                .require_equals(true)
                .default_missing_value("true");
        }
        if setting.name == REGISTRY_LISTENER {
            arg = arg.num_args(0..=1);
        }
        command = command.arg(arg);
    }
    command
}

/// Merges the file, the environment and the flags, and reads the cluster secret. Flags override the environment, which
/// overrides the file. All problems are reported in one message.
pub(crate) fn read(file: Option<&str>, args: &ArgMatches) -> Result<Configured, Failure> {
    read_with_defaults(file, args, RawSettings::new())
}

/// Like [`read`], but uses `defaults` for the settings that no source sets.
pub(crate) fn read_with_defaults(
    file: Option<&str>,
    args: &ArgMatches,
    defaults: RawSettings,
) -> Result<Configured, Failure> {
    let mut flags = RawSettings::new();
    for pair in parsed_or_default::<SetFlag>(args).set {
        let pair = pair.split_once('=');
        let (name, value) = pair.ok_or_else(|| usage("--set needs NAME=VALUE".to_owned()))?;
        flags.push((name.trim().to_owned(), value.to_owned(), Source::Flag));
    }
    flags.extend(from_flags(args));
    if let Some((name, ..)) = flags.iter().find(|flag| is_secret(flag)) {
        return Err(usage(format!(
            "--set {name}: other users of this machine can read a command line; put the secret into the configuration \
             file, or into the variable CHRONIK_{}",
            environment::suffix_of(name)
        )));
    }
    let mut found = read_all(file, flags, defaults)?;
    let registry = args
        .try_get_many::<String>(REGISTRY_LISTENER)
        .ok()
        .flatten();
    if registry.is_some_and(|addresses| addresses.len() == 0) {
        use_default_registry_address(&mut found.config);
    }
    log_filter::directives(found.config.text(name::LOG_LEVEL)).map_err(usage)?;
    read_secrets(&mut found.config)?;
    let temporary = temporary::check(&found.config).map_err(usage)?;
    found.remarks.extend(temporary);
    Ok(found)
}

/// Sets the schema registry's address for a `--registry` flag without a value. It uses the host of the first client
/// listener, so that the registry is reachable wherever the broker is, including in a container.
fn use_default_registry_address(config: &mut NodeConfig) {
    let mut endpoint = config.listeners[0].clone();
    endpoint.port = REGISTRY_PORT;
    "PLAINTEXT".clone_into(&mut endpoint.name);
    let value = (endpoint.address(), Source::Flag);
    config.values.insert(REGISTRY_LISTENER.to_owned(), value);
    config.registry = Some(endpoint);
}

/// Merges a node's file with the environment, without reading the cluster secret file. A command that only queries the
/// node does not need the secret, and may lack permission to read it.
pub(crate) fn read_without_secret(file: &str) -> Result<NodeConfig, Failure> {
    Ok(read_all(Some(file), RawSettings::new(), RawSettings::new())?.config)
}

/// Returns the raw values of the file and the environment, keyed by setting name. They are not validated as a complete
/// configuration, because the caller, such as a health probe, does not know the flags that the node was started with.
pub(crate) fn read_unvalidated(path: Option<&str>) -> Result<BTreeMap<String, String>, Failure> {
    let mut given = read_file(path)?.given;
    given.extend(environment::read(std::env::vars_os(), &mut Vec::new()).map_err(usage)?);
    environment::add_image_stores(&mut given, &mut Vec::new());
    given.sort_by_key(|(.., source)| *source);
    let values = given.into_iter().map(|(name, value, _)| (name, value));
    Ok(values.collect_btree())
}

fn read_file(path: Option<&str>) -> Result<ConfigFile, Failure> {
    let Some(path) = path.map(expanded) else {
        return Ok(ConfigFile::default());
    };
    let mut file = ConfigFile::read(&path).map_err(usage)?;
    paths::resolve_against_file(&mut file.given, &path).map_err(usage)?;
    Ok(file)
}

/// Reads a node's file and its secrets as a service would, without the flags of this command.
pub(crate) fn read_for_service(file: &str) -> Result<Configured, Failure> {
    read(Some(file), &ArgMatches::default())
}

fn expanded(path: &str) -> PathBuf {
    paths::expand(path).unwrap_or_else(|_| path.into())
}

/// Whether a setting holds a secret. Certificates and the truststore password, which protects only certificates, count
/// as public.
pub(crate) fn is_secret((name, value, _): &(String, String, Source)) -> bool {
    let is_public = name.contains("ssl.truststore.") || name.ends_with(".certificate.chain");
    let is_sensitive = Setting::find(name).is_some_and(|row| row.kind.is_sensitive());
    is_sensitive && !is_public && !matches!(value.trim(), "" | "none")
}

fn read_all(
    path: Option<&str>,
    flags: RawSettings,
    defaults: RawSettings,
) -> Result<Configured, Failure> {
    let invalid = |why: String| usage(format!("invalid configuration: {why}"));
    let mut remarks = Vec::new();
    let ConfigFile {
        mut given,
        is_properties,
    } = read_file(path)?;
    let in_file = given.len();
    let has_secrets = given.iter().any(is_secret);
    if is_properties {
        properties::check_pem_values(given.iter().map(|(name, ..)| name)).map_err(invalid)?;
        remove_unused(&mut given, &mut remarks).map_err(invalid)?;
    }
    given.extend(environment::read(std::env::vars_os(), &mut remarks).map_err(invalid)?);
    given.extend(flags);
    environment::add_image_stores(&mut given, &mut remarks);
    ordinal::apply(&mut given, &chronik_io::host_name()).map_err(invalid)?;
    let translation = Translation {
        given,
        purpose: Purpose::Start,
        is_properties,
        remarks: &mut remarks,
    };
    let mut given = translation.run().map_err(invalid)?;
    for default in defaults {
        if given.iter().all(|(name, ..)| *name != default.0) {
            given.push(default);
        }
    }
    paths::expand_all(&mut given, &mut remarks).map_err(invalid)?;
    let mut config = resolve(given).map_err(invalid)?;
    config.file_with_secrets = path.filter(|_| has_secrets).map(expanded);
    for name in config.stray_listener_settings() {
        remarks.push(format!(
            "{name} is ignored: this node has no such listener or mechanism, or its security \
                              protocol does not use the setting"
        ));
    }
    for name in SINGLE_ADDRESSES {
        if kafka::items(config.text(name)).count() > 1 {
            remarks.push(format!("{name}: only the last address is used"));
        }
    }
    Ok(Configured {
        config,
        in_file,
        remarks,
    })
}

/// Removes the settings of a properties file that Chronik does not use, and warns about them. In TOML an unknown
/// setting is an error, but a properties file is treated leniently because Kafka also starts with unused settings.
/// Still fails on an unknown setting that was meant to restrict access.
fn remove_unused(given: &mut RawSettings, warnings: &mut Vec<String>) -> Result<(), String> {
    let mut unused = Vec::new();
    for (name, value, source) in given.extract_if(.., |(name, ..)| !kafka::is_known(name)) {
        check_unknown_restriction(&name, &value)
            .map_err(|why| format!("{name} ({source}): {why}"))?;
        match kafka::warning(&name) {
            Some(warning) => warnings.push(format!("{name} is ignored: {warning}")),
            None => unused.push(name),
        }
    }
    if !unused.is_empty() {
        warnings.push(format!(
            "these settings have no effect: {}",
            unused.join(", ")
        ));
    }
    Ok(())
}

/// Returns the typed settings, or all problems in one line.
pub(crate) fn resolve(given: RawSettings) -> Result<NodeConfig, String> {
    NodeConfig::resolve(given).map_err(|problems| {
        let lines: Vec<String> = problems.iter().map(ToString::to_string).collect();
        lines.join("; ")
    })
}

/// Reads the cluster secret settings from the environment variables.
pub(crate) fn secret_from_environment() -> RawSettings {
    let mut given = environment::read(std::env::vars_os(), &mut Vec::new()).unwrap_or_default();
    given.retain(|(name, ..)| name.starts_with(name::CLUSTER_SECRET));
    given
}

fn usage(text: String) -> Failure {
    Failure::new(ExitCode::Usage, text)
}

/// Collects the settings that were passed as flags.
pub(crate) fn from_flags(args: &ArgMatches) -> RawSettings {
    let mut given = Vec::new();
    for setting in SETTINGS.iter().filter(|setting| setting.flag.is_some()) {
        if let Ok(Some(values)) = args.try_get_many::<String>(setting.name) {
            let repeatable = matches!(
                setting.name,
                name::LISTENERS
                    | name::ADVERTISED_LISTENERS
                    | name::VOTERS
                    | name::JOIN
                    | name::CREATE_TOPICS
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

/// Reads the cluster secret and the previous one, if they are in files.
fn read_secrets(config: &mut NodeConfig) -> Result<(), Failure> {
    if let Some(path) = config.cluster_secret_file.clone() {
        read_secret(&path, "cluster secret", |bytes| config.take_secret(bytes))?;
    }
    if let Some(path) = config.previous_secret_file().map(Path::to_owned) {
        read_secret(&path, "previous cluster secret", |bytes| {
            config.take_previous_secret(bytes)
        })?;
    } else if let Some(previous) = &config.previous_cluster_secret
        && *previous == config.cluster_secret
    {
        return Err(usage(
            "chronik.cluster.previous.secret equals the current secret; put the new secret into \
                          chronik.cluster.secret.file"
                .to_owned(),
        ));
    }
    Ok(())
}

fn read_secret(
    path: &Path,
    what: &str,
    take: impl FnOnce(&[u8]) -> Result<(), String>,
) -> Result<(), Failure> {
    let shown = path.display();
    let mut bytes = Vec::new();
    let read =
        File::open(path).and_then(|file| file.take(SECRET_BYTES_MAX).read_to_end(&mut bytes));
    read.map_err(|error| usage(format!("cannot read the {what} file {shown}: {error}")))?;
    take(&bytes).map_err(|problem| usage(format!("the {what} in {shown} {problem}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_boolean_flag_without_a_value_means_true() {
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
}
