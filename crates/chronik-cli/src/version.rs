//! `chronik version`.

use clap::{ArgMatches, Command};
use serde::Serialize;

use crate::Outcome;
use crate::output::{json_flag, result};

#[derive(Serialize)]
struct Version<'a> {
    version: &'a str,
    /// The version together with the commit, the Kafka protocol and the disk format.
    description: &'a str,
}

pub(crate) fn command() -> Command {
    Command::new("version")
        .about("Print the version, like --version")
        .arg(json_flag())
}

pub(crate) fn run(args: &ArgMatches, long_version: &str) -> Outcome {
    let description = &format!("chronik {long_version}");
    let json = Version {
        version: env!("CARGO_PKG_VERSION"),
        description,
    };
    result(args, &json, description)
}
