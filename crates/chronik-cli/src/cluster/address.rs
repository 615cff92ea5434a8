//! Determines the bootstrap addresses of a command.
//!
//! The order of precedence is `--bootstrap`, `CHRONIK_BOOTSTRAP`, a profile, a node's configuration file, and the
//! default. An empty address is an error instead of meaning localhost, because it usually comes from an unset shell
//! variable. Out of scope: finding a node that listens on port 0, since the port that the operating system chose
//! appears only in the node's log.

use std::convert::Infallible;

use chronik_config::name;
use chronik_io::ExitCode;
use chronik_settings::{Endpoint, NodeConfig};
use clap::{Arg, ArgMatches};

use super::super::connection::settings::without_listener_name;
use super::super::{Failure, config_sources};
use crate::args::{arg_of, parsed};
use crate::config_sources::NodeFileFlag;

/// Where a node listens by default.
pub(super) const DEFAULT: &str = "127.0.0.1:9092";
const UNKNOWN: &str = "no bootstrap server given: pass --bootstrap HOST:PORT, set CHRONIK_BOOTSTRAP, or pass a \
                       node's configuration file with --config FILE";

#[derive(clap::Args)]
struct BootstrapFlag {
    /// Bootstrap servers; one reachable broker is enough
    #[arg(
        long,
        short = 'b',
        alias = "bootstrap-server",
        value_name = "HOST:PORT,...",
        env = "CHRONIK_BOOTSTRAP"
    )]
    #[arg(value_delimiter = ',', value_parser(|text: &str| Ok::<_, Infallible>(without_listener_name(text))))]
    #[arg(action = clap::ArgAction::Set)]
    bootstrap: Vec<String>,
}

/// The `--bootstrap` option, without a default.
pub(super) fn bootstrap() -> Arg {
    arg_of::<BootstrapFlag>()
}

/// The options that [`find`] reads.
pub(super) fn options() -> [Arg; 2] {
    const FILE: &str =
        "A node's configuration file; without --bootstrap, connect to its advertised listeners";
    let help = format!("Bootstrap servers; one reachable broker is enough [default: {DEFAULT}]");
    [
        bootstrap().help(help),
        config_sources::file_option().help(FILE),
    ]
}

/// The addresses of `--bootstrap`.
pub(super) fn named(args: &ArgMatches) -> Vec<String> {
    let BootstrapFlag { bootstrap } = parsed(args);
    let named = bootstrap.iter();
    let named = named.map(|addr| addr.trim());
    let named = named.filter(|addr| !addr.is_empty());
    named.map(str::to_owned).collect()
}

/// Returns the addresses from `--bootstrap`, or else from the `--config` file, or else the default.
pub(super) fn find(args: &ArgMatches) -> Result<Vec<String>, Failure> {
    let NodeFileFlag { node_file } = parsed(args);
    let named = named(args);
    if !named.is_empty() {
        return Ok(named);
    }
    let file = node_file.as_ref();
    if file.is_none() && parsed::<BootstrapFlag>(args).bootstrap.is_empty() {
        return Ok(vec![DEFAULT.to_owned()]);
    }
    let file = file.ok_or_else(|| Failure::new(ExitCode::Usage, UNKNOWN))?;
    let or_else = |why: &str| {
        let text = format!("{why}; or pass --bootstrap HOST:PORT");
        Failure::new(ExitCode::Usage, text)
    };
    let config = config_sources::read_without_secret(file);
    let advertised_addresses =
        advertised_addresses(&config.map_err(|failure| or_else(&failure.message))?);
    if advertised_addresses.is_empty() {
        Err(or_else(&format!(
            "{file} has no client address: set advertised.listeners or listeners in it"
        )))
    } else {
        Ok(advertised_addresses)
    }
}

/// Returns the addresses that a node advertises to clients, as far as its configuration states them explicitly.
fn advertised_addresses(config: &NodeConfig) -> Vec<String> {
    if config.advertised.is_empty() && config.given(name::LISTENERS).is_none() {
        return Vec::new();
    }
    let listeners = config.listeners.iter();
    let endpoint = listeners.map(|listener| config.advertised_endpoint(listener).clone());
    let endpoint = endpoint.filter(|endpoint| endpoint.port != 0);
    let endpoint = endpoint.map(|endpoint| {
        if endpoint.is_wildcard() {
            Endpoint {
                host: chronik_io::host_name(),
                ..endpoint
            }
        } else {
            endpoint
        }
    });
    endpoint.map(|endpoint| endpoint.address()).collect()
}

#[cfg(test)]
mod tests {
    use chronik_settings::Source;

    use super::*;

    fn advertised_with(given: &[(&str, &str)]) -> Vec<String> {
        let given = given.iter();
        let given = given.map(|(n, v)| ((*n).to_owned(), (*v).to_owned(), Source::File));
        advertised_addresses(&NodeConfig::resolve(given).unwrap())
    }

    #[test]
    fn a_configuration_file_gives_the_advertised_addresses() {
        let two = ("listeners", "0.0.0.0:9092,NEAR=10.0.0.1:9093");
        let advertised_addresses =
            advertised_with(&[two, ("advertised.listeners", "kafka.example:19092")]);
        assert_eq!(
            advertised_addresses,
            ["kafka.example:19092", "10.0.0.1:9093"]
        );

        let every = ("listeners", "0.0.0.0:9092");
        let own = format!("{}:9092", chronik_io::host_name());
        assert_eq!(advertised_with(&[every]), [own]);
        let others = ("chronik.voters", "1@a.example:9192,2@b.example:9192");
        let secret = ("chronik.cluster.secret.file", "secret");
        let second = ("node.id", "2");
        assert_eq!(
            advertised_with(&[every, others, secret, second]),
            ["b.example:9092"]
        );
    }

    #[test]
    fn a_configuration_without_a_fixed_client_port_gives_no_address() {
        assert!(advertised_with(&[("node.id", "2")]).is_empty());
        assert!(advertised_with(&[("listeners", "127.0.0.1:0")]).is_empty());
    }

    #[test]
    fn an_address_may_have_a_listener_name_and_none_means_the_default() {
        let parse = |args: &[&str]| {
            let options = options().map(|option| option.env(None::<&str>));
            let command = clap::Command::new("status")
                .no_binary_name(true)
                .args(options);
            command
                .try_get_matches_from(args)
                .map(|args| find(&args).unwrap())
        };
        assert_eq!(parse(&[]).unwrap(), [DEFAULT]);
        let named = parse(&["--bootstrap", "PLAINTEXT://a:1, b:2,kafka://[::1]:3/"]);
        assert_eq!(named.unwrap(), ["a:1", "b:2", "[::1]:3"]);
        assert_eq!(parse(&["--bootstrap", "sasl_ssl://a:1"]).unwrap(), ["a:1"]);
    }
}
