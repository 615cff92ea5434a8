//! The `chronik` command line, with one file per command. The flags and variables for node settings are derived from
//! the settings table in `chronik-settings`.
//!
//! Out of scope: running a node. The binary passes in the node's entry points as a [`Server`], so that editing the
//! node's code does not recompile this crate.

mod acl;
mod alerts;
mod apply;
mod args;
mod bench;
mod client;
mod cluster;
mod cluster_folder;
mod completions;
mod config;
mod config_sources;
mod confirm;
mod connection;
mod consume;
mod docs;
#[cfg(test)]
mod documented;
mod format;
mod group;
mod guard;
mod health;
mod help;
mod json;
mod kubernetes;
mod load_test;
mod log;
pub mod log_filter;
mod login;
mod man;
mod migrate;
mod new_files;
mod node;
mod open_target;
pub mod os;
mod output;
mod partitions;
mod produce;
mod profile;
mod progress;
mod quota;
#[cfg(test)]
mod reference;
mod remote;
mod repeated_options;
mod schema;
mod security;
mod service_user;
mod signals;
mod spellings;
mod start;
mod table;
mod text_file;
mod timestamps;
mod tls;
mod topic;
mod txn;
mod undo;
mod user;
mod verify;
mod version;
mod work;

use std::ffi::OsString;
use std::process::ExitCode;

use chronik_controller::protections::Protections;
use chronik_io::ExitCode as Code;
use chronik_records::{json_line as record_json, time};
use chronik_settings::NodeConfig;
use clap::{ArgMatches, Command};

pub use apply::{AppliedAtStart, OwnNode, StartupFiles};
pub use connection::secret::proxies;
pub use remote::{open_shared_store, open_store};
pub use start::{Start, Summary};
pub use time::rfc3339;

/// The node's entry points that the commands need. The binary supplies them, because it links both this crate and the
/// node.
pub struct Server {
    /// The text of `--version`.
    pub version: &'static str,
    /// The pages of `chronik docs`.
    pub manual: chronik_manual::Manual,
    /// Runs a node until it stops.
    pub run: fn(Start) -> Outcome,
    /// Reads the cluster's protections from a node's data directory; `None` if it belongs to no cluster yet.
    pub stored_protections: fn(&NodeConfig) -> Option<Protections>,
    /// Like `stored_protections`, but requests them from the other nodes if necessary.
    pub find_protections: fn(&NodeConfig) -> Result<Option<Protections>, Failure>,
    /// Loads the key stores, trust stores and secrets of a configuration as `chronik start` would, and returns
    /// warnings.
    pub check_files: fn(&NodeConfig) -> Result<Vec<String>, String>,
}

/// The notice that a binary shows if it was built without optimisation.
pub const UNOPTIMISED: Option<&str> = if chronik_types::IS_DEBUG_BUILD {
    Some(
        "this build is unoptimised and many times slower than a release, which `cargo install --locked --path \
         crates/chronik` builds",
    )
} else {
    None
};

/// The result of a command.
pub type Outcome = Result<(), Failure>;

/// A command's failure: a one-line message that says what to do, and the exit code.
#[derive(Debug)]
pub struct Failure {
    code: Code,
    message: String,
}

impl Failure {
    /// A failure that ends the process with `code`.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }
}

fn usage(message: impl Into<String>) -> Failure {
    Failure::new(Code::Usage, message)
}

fn failure(message: impl Into<String>) -> Failure {
    Failure::new(Code::Failure, message)
}

const ABOUT: &str =
    "An event streaming server compatible with Apache Kafka: one binary, durable by default.";

const EXIT_CODES: &str = "\
Exit codes:
  0  success, or clean shutdown
  1  any other failure
  2  invalid command line or configuration
  3  the data directory is locked, read-only or corrupt, belongs to another
     node or cluster, or has a newer format
  4  a listener address is in use or cannot be bound
  5  a write or fsync of the journal, a partition log or the metadata log failed
  6  internal error
  7  another process is registered with this node.id, or the node was removed
     from the cluster";

/// Builds the definition of the whole command line, which the completions also use.
fn command(version: &'static str) -> Command {
    let command = Command::new("chronik")
        .about(ABOUT)
        .version(version)
        .after_help(EXIT_CODES)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(start::command())
        .subcommand(health::command())
        .subcommand(node::command())
        .subcommand(topic::command())
        .subcommand(produce::command())
        .subcommand(consume::command())
        .subcommand(work::command())
        .subcommand(schema::command())
        .subcommand(group::command())
        .subcommand(txn::command())
        .subcommand(undo::command())
        .subcommand(client::command())
        .subcommand(cluster::command())
        .subcommand(alerts::command())
        .subcommand(migrate::command())
        .subcommand(remote::command())
        .subcommand(table::command())
        .subcommand(user::command())
        .subcommand(acl::command())
        .subcommand(quota::command())
        .subcommands(apply::commands())
        .subcommand(security::command())
        .subcommand(profile::command())
        .subcommands(login::commands())
        .subcommand(log::command())
        .subcommand(config::command())
        .subcommand(tls::command())
        .subcommand(kubernetes::command())
        .subcommand(bench::command())
        .subcommand(verify::command())
        .subcommand(docs::command())
        .subcommand(completions::command())
        .subcommand(man::command())
        .subcommand(version::command());
    help::grouped(connection::with_options(command))
}

/// Parses the arguments and runs the command. Every error is one line on standard error.
pub fn run(args: Vec<OsString>, server: &Server) -> ExitCode {
    let matches = match spellings::parse(command(server.version), args) {
        Ok(matches) => matches,
        Err(error) => {
            let code = if error.use_stderr() {
                Code::Usage
            } else {
                Code::Success
            };
            // Ignore a failure to print, such as a closed pipe, so that it does not change the exit code.
            let _ = error.print();
            return exit(code);
        }
    };
    match dispatch(&matches, server) {
        Ok(()) => exit(Code::Success),
        // A failure with the code `Success` means that the reader of standard output closed the pipe, so exit silently.
        Err(failure) if failure.code == Code::Success => exit(Code::Success),
        Err(failure) => {
            output::note(&format!("chronik: {}", failure.message));
            exit(failure.code)
        }
    }
}

fn exit(code: Code) -> ExitCode {
    ExitCode::from(code as u8)
}

fn dispatch(matches: &ArgMatches, server: &Server) -> Outcome {
    match matches.subcommand() {
        Some(("start", args)) => start::run(args, server),
        Some(("health", args)) => health::run(args),
        Some(("node", args)) => node::run(args, server),
        Some(("topic", args)) => topic::run(args),
        Some(("produce", args)) => produce::run(args),
        Some(("consume", args)) => consume::run(args),
        Some(("work", args)) => work::run(args),
        Some(("schema", args)) => schema::run(args),
        Some(("group", args)) => group::run(args),
        Some(("client", args)) => client::run(args),
        Some(("alerts", args)) => alerts::run(args),
        Some(("undo", args)) => cluster::run(undo::run(args)),
        Some(("txn", args)) => txn::run(args),
        Some(("cluster", args)) => cluster::run_command(args),
        Some(("migrate", args)) => migrate::run(args),
        Some(("backup", args)) => remote::run(args),
        Some(("table", args)) => table::run(args),
        Some(("user", args)) => user::run(args),
        Some(("acl", args)) => acl::run(args),
        Some(("quota", args)) => quota::run(args),
        Some((name @ ("apply" | "diff" | "export"), args)) => apply::run(name, args),
        Some(("security", args)) => security::run(args),
        Some(("profile", args)) => profile::run(args),
        Some(("login", args)) => cluster::run(login::log_in(args)),
        Some(("logout", args)) => cluster::run(login::log_out(args)),
        Some(("log", args)) => log::run(args),
        Some(("config", args)) => config::run(args, server),
        Some(("tls", args)) => tls::run(args),
        Some(("kubernetes", args)) => kubernetes::run(args),
        Some(("bench", args)) => bench::run(args, server.version),
        Some(("verify", args)) => verify::run(args),
        Some(("docs", args)) => docs::run(args, server.manual),
        Some(("completions", args)) => completions::run(args, command(server.version)),
        Some(("man", args)) => man::run(args, command(server.version)),
        Some(("version", args)) => version::run(args, server.version),
        _ => unreachable!("clap requires one of the subcommands"),
    }
}
