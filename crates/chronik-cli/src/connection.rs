//! Where a command connects, and how it encrypts and logs in.
//!
//! Settings come in layers, and a later layer overrides an earlier one. The first layer is the default profile. Next
//! come the environment variables: the profile they name, then their client.properties, then individual settings. Flags
//! come last, in the same order. The default profile is used only when connecting to its own brokers, so that its
//! credentials are never sent to another cluster.

pub(crate) mod advice;
mod client_properties;
mod msk;
pub(crate) mod oauth;
pub(crate) mod profiles;
pub(crate) mod registry;
pub(crate) mod sasl;
pub(crate) mod secret;
pub(crate) mod settings;
#[cfg(test)]
mod tests;
mod tls;

use chronik_client::{Client, ClientError, ClientOptions, Security};
use clap::parser::ValueSource;
use clap::{ArgMatches, Command};

use super::Failure;
use super::output::note;
use crate::args::{arg_of, parsed, parsed_or_default};
use crate::config_sources::NodeFileFlag;
use crate::usage;
use profiles::Profiles;
use registry::RegistrySettings;
pub(crate) use settings::has_variable;
use settings::{BOOTSTRAP, COMMAND_CONFIG, Settings};

pub(crate) const PROFILE: &str = "profile";
/// The heading of the connection options in `--help`.
pub(crate) const HEADING: &str = "Connection options";
pub(crate) const REGISTRY_HEADING: &str = "Schema registry options";

/// A cluster, and the security settings of its listener.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) addresses: Vec<String>,
    pub(crate) security: Security,
    /// The file with the certificate authorities that the connection trusts.
    pub(crate) ca_file: Option<String>,
    pub(crate) registry: RegistrySettings,
}

/// The options that name the target cluster of `topic copy`.
#[derive(clap::Args)]
pub(crate) struct TargetFlags {
    /// Connect to the target and its registry with this profile
    #[arg(long, value_name = "NAME")]
    target_profile: Option<String>,
    /// Brokers of the target
    #[arg(long, value_name = "HOST:PORT,...")]
    target_bootstrap: Option<String>,
    /// A client.properties with the target's TLS, login and registry
    #[arg(long, value_name = "FILE")]
    target_command_config: Option<String>,
    /// The target's schema registry [default: the one that its nodes run]
    #[arg(long, value_name = "URL", requires = "target-cluster")]
    target_registry_url: Option<String>,
}

impl Target {
    /// Reads the settings, and prompts for a password if none is given. `fallback` supplies the
    /// addresses if no layer has any.
    pub(crate) fn resolve(
        args: &ArgMatches,
        fallback: impl FnOnce() -> Result<Vec<String>, Failure>,
    ) -> Result<Self, Failure> {
        Self::with_settings(layered(args)?, fallback)
    }

    /// Builds the target for the source cluster that `--from` names. The connection options describe a different
    /// cluster, so no profile or environment variable applies here.
    pub(crate) fn of_source(addresses: &str, properties: Option<&str>) -> Result<Self, Failure> {
        let read = |path| client_properties::read(path, true);
        let mut settings = properties.map(read).transpose()?.unwrap_or_default();
        settings.set(BOOTSTRAP, addresses);
        Self::with_settings(settings, || Err(usage("--from names no broker")))
    }

    /// Builds the target for the cluster that the `--target-` options of `topic copy` name. Returns `None` if they name
    /// none. Like [`Self::of_source`], it inherits nothing from the connection options.
    pub(crate) fn of_copy(options: &TargetFlags) -> Result<Option<Self>, Failure> {
        let profile = &options.target_profile;
        let bootstrap = &options.target_bootstrap;
        let file = &options.target_command_config;
        if [profile, bootstrap, file] == [&None; 3] {
            return Ok(None);
        }
        let profile = profile.as_ref().map(|name| Profiles::load()?.get(name));
        let mut settings = profile.transpose()?.unwrap_or_default();
        for (name, value) in [
            (BOOTSTRAP, bootstrap),
            (COMMAND_CONFIG, file),
            (settings::REGISTRY_URL, &options.target_registry_url),
        ] {
            if let Some(value) = value {
                settings.set(name, value);
            }
        }
        let no_broker = || {
            Err(usage(
                "the target has no broker: pass --target-bootstrap HOST:PORT",
            ))
        };
        Self::with_settings(with_properties(settings, false)?, no_broker).map(Some)
    }

    /// Builds the target from a profile alone, ignoring flags and environment variables.
    pub(crate) fn of_profile(profile: Settings) -> Result<Self, Failure> {
        Self::with_settings(with_properties(profile, false)?, || {
            Err(usage(
                "the profile names no broker: pass --bootstrap HOST:PORT",
            ))
        })
    }

    fn with_settings(
        settings: Settings,
        fallback: impl FnOnce() -> Result<Vec<String>, Failure>,
    ) -> Result<Self, Failure> {
        let mut addresses = settings.addresses();
        if addresses.is_empty() {
            addresses = fallback()?;
        }
        let protocol = settings.protocol()?;
        let security = Security {
            tls: protocol
                .has_tls()
                .then(|| tls::config(&settings))
                .transpose()?,
            sasl: protocol
                .has_sasl()
                .then(|| sasl::login(&settings))
                .transpose()?,
        };
        Ok(Self {
            addresses,
            security,
            ca_file: settings.get(settings::CA).map(str::to_owned),
            registry: RegistrySettings::new(settings),
        })
    }

    /// Connects through the first address that responds.
    pub(crate) async fn connect(&self, mut options: ClientOptions) -> Result<Client, ClientError> {
        options.connection.security = self.security.clone();
        advice::note_login(self.security.sasl.as_ref());
        let connection = options.connection.clone();
        match Client::connect_with(&self.addresses, options).await {
            Ok(client) => Ok(client),
            Err(error) => Err(Box::pin(error.diagnose(&connection)).await),
        }
    }
}

#[derive(clap::Args)]
struct ProfileFlag {
    /// Connect with the settings that `chronik profile set` saved under this name
    #[arg(long, value_name = "NAME", env = "CHRONIK_PROFILE")]
    profile: Option<String>,
}

/// Adds the connection options to every command that has `--bootstrap`.
pub(crate) fn with_options(command: Command) -> Command {
    let has = |id: &str| command.get_arguments().any(|arg| arg.get_id() == id);
    if !has(BOOTSTRAP) || has(COMMAND_CONFIG) {
        return command.mut_subcommands(with_options);
    }
    let profile = arg_of::<ProfileFlag>();
    let options = std::iter::once(profile).chain(settings::options());
    command
        .args(options.map(|option| option.help_heading(HEADING)))
        .mut_subcommands(with_options)
}

/// Adds the options that name a schema registry.
pub(crate) fn with_registry_options(command: Command) -> Command {
    command.args(settings::registry_options().map(|option| option.help_heading(REGISTRY_HEADING)))
}

/// Whether the user has given `--bootstrap` or its variable.
pub(crate) fn has_address(args: &ArgMatches) -> bool {
    args.value_source(BOOTSTRAP) > Some(ValueSource::DefaultValue)
}

/// Whether an option is on the command line, and does not come from a variable or a default.
pub(crate) fn is_on_command_line(args: &ArgMatches, option: &str) -> bool {
    args.value_source(option) == Some(ValueSource::CommandLine)
}

/// The first option on the command line that names a cluster.
pub(crate) fn option_naming_cluster(args: &ArgMatches) -> Option<&'static str> {
    [BOOTSTRAP, PROFILE, COMMAND_CONFIG]
        .into_iter()
        .find(|option| is_on_command_line(args, option))
}

fn layered(args: &ArgMatches) -> Result<Settings, Failure> {
    layered_on(args, Profiles::load)
}

/// Merges the layers. `profiles` is called only if a profile may apply, so that a damaged profiles file does not break
/// commands that do not need it.
fn layered_on(
    args: &ArgMatches,
    profiles: impl Fn() -> Result<Profiles, Failure>,
) -> Result<Settings, Failure> {
    let ProfileFlag { profile } = parsed(args);
    let profile = profile.as_ref().filter(|name| !name.is_empty());
    let has_address = has_address(args);
    if is_on_command_line(args, COMMAND_CONFIG)
        && args
            .get_one::<String>(COMMAND_CONFIG)
            .is_some_and(String::is_empty)
    {
        note("chronik: warning: --command-config is empty, so no file is read");
    }
    // Make each profile's security protocol explicit. A profile describes a whole connection, so it must not inherit
    // TLS or a login from an earlier layer.
    let complete = |profile| with_properties(profile, has_address)?.with_explicit_protocol();
    let mut settings = Settings::default();
    for source in [ValueSource::EnvVariable, ValueSource::CommandLine] {
        if let Some(name) = profile.filter(|_| args.value_source(PROFILE) == Some(source)) {
            let profile = complete(profiles()?.get(name)?)?;
            settings.forget_registry_of_other_cluster(&profile);
            settings.overlay(profile);
        }
        settings.overlay(with_properties(
            Settings::given(args, source)?,
            has_address,
        )?);
    }
    let has_node_file = parsed_or_default::<NodeFileFlag>(args).node_file.is_some();
    let names_node = has_node_file && !has_address;
    if profile.is_some() || names_node || settings.get(COMMAND_CONFIG).is_some() {
        return Ok(settings);
    }
    let Some(default) = profiles()?.default_profile() else {
        return Ok(settings);
    };
    let mut default = complete(default)?;
    let named = settings.addresses();
    let own = default.addresses();
    let is_own = !named.is_empty() && named.iter().all(|address| own.contains(address));
    if settings.get(BOOTSTRAP).is_some() && !is_own {
        return Ok(settings);
    }
    default.overlay(settings);
    Ok(default)
}

/// Reads the client.properties that the settings name, if any, and overlays the settings on it.
fn with_properties(settings: Settings, has_address: bool) -> Result<Settings, Failure> {
    let Some(path) = settings.get(COMMAND_CONFIG) else {
        return Ok(settings);
    };
    let has_address = has_address || settings.get(BOOTSTRAP).is_some();
    let mut file = client_properties::read(path, has_address)?;
    file.overlay(settings);
    Ok(file)
}
