//! `chronik start`: reads the settings of a node, which the binary then runs.

mod demo;
mod summary;

use chronik_config::name;
use chronik_io::ExitCode;
use chronik_io::store::StoreUrl;
use chronik_settings::{NodeConfig, Source};
use clap::{ArgMatches, Command};
use tempfile::TempDir;

pub use self::summary::Summary;
use super::config_sources::{self, Configured, RawSettings, with_settings};
use super::{Failure, Outcome, Server, StartupFiles};
use crate::args::{args_of, parsed};
use crate::config_sources::NodeFileFlag;

/// A node to run.
pub struct Start {
    /// The node's validated settings.
    pub config: NodeConfig,
    /// Warnings about the settings, to be logged once logging has started.
    pub remarks: Vec<String>,
    /// The startup files, which are applied once the node serves requests.
    pub files: Option<StartupFiles>,
    /// The summary that is printed when the node is ready.
    pub summary: Summary,
    /// Whether the end of standard input stops the node.
    pub stops_with_stdin: bool,
    /// Whether `--dev` was given.
    pub is_dev: bool,
}

#[derive(clap::Args)]
struct Options {
    /// For development and tests: use a temporary data directory unless one is set, let consumer groups start without a
    /// delay, let other machines read the console, and print the addresses when ready
    #[arg(long)]
    dev: bool,
    /// Add sample data: a topic of orders with a schema and a live flow, two consumer groups, and a table
    #[arg(long, requires = "dev")]
    demo: bool,
    /// Stop when standard input closes, so that the node ends with the program that started it
    #[arg(long)]
    stop_on_stdin_close: bool,
    /// When ready, print the addresses as one line of JSON to standard output
    #[arg(long)]
    json: bool,
}

pub(crate) fn command() -> Command {
    let command = Command::new("start")
        .about("Start a node (broker and controller)")
        .after_help(
            "Precedence, highest first: flags, CHRONIK_* environment variables, KAFKA_* variables, the configuration \
             file, defaults. \
             `chronik config reference` lists all settings; `chronik config check` validates a file.",
        )
        .arg(config_sources::file_option())
        .args(args_of::<Options>());
    with_settings(command)
}

pub(crate) fn run(args: &ArgMatches, server: &Server) -> Outcome {
    let options: Options = parsed(args);
    let NodeFileFlag { node_file } = parsed(args);
    let file = node_file.as_deref();
    let defaults = if options.dev {
        development_defaults(options.demo)
    } else {
        RawSettings::new()
    };
    let mut found = config_sources::read_with_defaults(file, args, defaults)?;
    let config = &mut found.config;
    // The directory is deleted when this is dropped, after the node has stopped.
    let temporary = if options.dev && config.given(name::LOG_DIRS).is_none() {
        Some(use_temporary_directory(config)?)
    } else {
        None
    };
    if options.demo {
        let dir = temporary.as_ref().ok_or_else(|| {
            crate::usage(
                "--demo writes only to a temporary directory: leave out --data-dir and log.dirs"
                    .to_owned(),
            )
        })?;
        let tables = dir.path().join("tables");
        let value = (format!("file://{}", tables.display()), Source::Flag);
        config.values.insert(name::TABLE_URL.to_owned(), value);
        config.table_url = Some(StoreUrl::Directory(tables));
    }
    found.protect((server.find_protections)(&found.config)?)?;
    let Configured {
        config, remarks, ..
    } = found;
    let summary = Summary::new(args, &config, temporary.is_some());
    (server.run)(Start {
        files: StartupFiles::of(&config, options.dev, temporary.is_some())?,
        config,
        remarks,
        summary,
        stops_with_stdin: options.stop_on_stdin_close,
        is_dev: options.dev,
    })
}

fn development_defaults(has_demo: bool) -> RawSettings {
    let mut defaults = vec![(name::GROUP_INITIAL_REBALANCE_DELAY_MS, "0")];
    if has_demo {
        // Log only warnings, because more log lines would push the demo's suggestions off the screen.
        defaults.extend([
            (name::REGISTRY_LISTENER, demo::registry_address()),
            (name::LOG_LEVEL, "warn"),
        ]);
    }
    defaults
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value.to_owned(), Source::Flag))
        .collect()
}

fn use_temporary_directory(config: &mut NodeConfig) -> Result<TempDir, Failure> {
    let dir = TempDir::with_prefix("chronik-dev-").map_err(|error| {
        let text = format!(
            "cannot create a temporary data directory: {error}; set TMPDIR, or pass --data-dir DIR"
        );
        Failure::new(ExitCode::DataDirectory, text)
    })?;
    config.data_dir = dir.path().join("data");
    let value = (config.data_dir.display().to_string(), Source::Flag);
    config.values.insert(name::LOG_DIRS.to_owned(), value);
    Ok(dir)
}
