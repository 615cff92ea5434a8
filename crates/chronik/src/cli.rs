//! Connects the command line to the node, because `chronik-cli` does not link the server.

mod start;

use std::ffi::OsString;
use std::process::ExitCode;

use chronik_cli::Server;

const SERVER: Server = Server {
    manual: crate::manual::MANUAL,
    version: concat!(
        env!("CARGO_PKG_VERSION"),
        " (commit ",
        env!("BUILD_COMMIT"),
        ", Kafka protocol 4.4, disk format 1)"
    ),
    run: start::run,
    stored_protections: |config| {
        chronik_server::stored_protections(config, &chronik_io::fs::RealDisk::new())
    },
    find_protections: start::find_protections,
    check_files: |config| {
        chronik_server::check_files(
            config,
            &chronik_io::fs::RealDisk::new(),
            &chronik_io::Clock::real(),
        )
        .map_err(|error| error.to_string())
    },
};

/// Runs the command that the arguments name.
pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    chronik_cli::run(args, &SERVER)
}
