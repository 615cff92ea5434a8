//! `chronik start`: runs a node until it is told to stop.

mod summary;

use std::sync::Arc;

use chronik_io::{Env, ExitCode};
use chronik_server::{Node, StartError};
use chronik_settings::{NodeConfig, Source};
use clap::{ArgMatches, Command};
use tempfile::TempDir;
use tokio::signal::unix::{SignalKind, signal};

use self::summary::Summary;
use super::given::{self, Configured, Given, with_settings};
use super::load_test::flag;
use super::{Failure, Outcome};
use crate::{logging, os};

pub(super) fn command() -> Command {
    let command = Command::new("start")
        .about("Start a node (broker and controller)")
        .after_help(
            "Precedence, highest first: flags, CHRONIK_* environment variables, KAFKA_* variables, the configuration file, defaults. \
             `chronik config reference` lists all settings; `chronik config check` validates a file.",
        )
        .arg(given::file_option())
        .arg(flag(
            "dev",
            "For development and tests: use a temporary data directory unless one is set, let consumer groups start without a delay, and print the addresses when ready",
        ))
        .arg(flag(
            "json",
            "When ready, print the addresses as one line of JSON to standard output",
        ));
    with_settings(command)
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    let file = args.get_one::<String>("config").map(String::as_str);
    let defaults = match args.get_flag("dev") {
        true => development_defaults(),
        false => Given::new(),
    };
    let Configured {
        mut config,
        remarks,
        ..
    } = given::read_with_defaults(file, args, defaults)?;
    // The directory is deleted when this is dropped, after the node has stopped.
    let temporary = match args.get_flag("dev") && config.given("log.dirs").is_none() {
        true => Some(use_temporary_directory(&mut config)?),
        false => None,
    };
    let summary = Summary::new(args, &config, temporary.is_some());
    let levels = logging::init(
        config.text("chronik.log.level"),
        config.text("chronik.log.format"),
    )
    .map_err(|message| Failure::new(ExitCode::Usage, message))?;
    for remark in remarks {
        tracing::warn!(event = "settings", "{remark}");
    }
    os::raise_open_files();
    os::keep_free_memory();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        // How many polls a busy worker makes before it looks for new input and for what other
        // threads woke. The default of 61 lets one busy producer keep consumers waiting.
        .event_interval(4)
        .global_queue_interval(4)
        .build()
        .map_err(|e| {
            Failure::new(
                ExitCode::Failure,
                format!("cannot start the worker threads: {e}"),
            )
        })?;
    let outcome = runtime.block_on(serve(config, Arc::new(levels), &summary));
    chronik_io::panic::uninstall();
    // Whatever still runs holds nothing that must be written: shutdown has done that.
    runtime.shutdown_background();
    outcome
}

fn development_defaults() -> Given {
    let name = "group.initial.rebalance.delay.ms";
    vec![(name.to_owned(), "0".to_owned(), Source::Flag)]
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
    config.values.insert("log.dirs".to_owned(), value);
    Ok(dir)
}

async fn serve(config: NodeConfig, levels: Arc<logging::Levels>, summary: &Summary) -> Outcome {
    let env = Env::process();
    let mut terminate = signals(SignalKind::terminate())?;
    let mut interrupt = signals(SignalKind::interrupt())?;
    let console = crate::console::of(&config);
    let node = Node::start_with(env, config, levels.clone(), console).await;
    let node = node.map_err(|error| {
        let code = match error {
            StartError::DataDir(_)
            | StartError::Log(_)
            | StartError::Metadata(_)
            | StartError::NoMetadata(_) => ExitCode::DataDirectory,
            StartError::Bind(_) => ExitCode::Address,
            StartError::Sasl(_)
            | StartError::Tls(_)
            | StartError::NoSecret(_)
            | StartError::NotListed(..) => ExitCode::Usage,
        };
        Failure::new(code, error.to_string())
    })?;
    let watchdog = os::Watchdog::from_environment();
    tokio::select! {
        () = node.until_ready() => {
            os::notify("READY=1");
            summary.print(&node);
        }
        _ = terminate.recv() => return stop(node, &levels, terminate, interrupt).await,
        _ = interrupt.recv() => return stop(node, &levels, terminate, interrupt).await,
    }
    tokio::select! {
        () = watchdog.run() => unreachable!("the watchdog runs for ever"),
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    stop(node, &levels, terminate, interrupt).await
}

pub(super) fn signals(kind: SignalKind) -> Result<tokio::signal::unix::Signal, Failure> {
    signal(kind).map_err(|e| {
        Failure::new(
            ExitCode::Failure,
            format!("cannot install the signal handlers: {e}"),
        )
    })
}

/// Stops cleanly; a second signal ends at once, which is safe: nothing acknowledged depends on it.
async fn stop(
    node: Node,
    levels: &logging::Levels,
    mut terminate: tokio::signal::unix::Signal,
    mut interrupt: tokio::signal::unix::Signal,
) -> Outcome {
    os::notify("STOPPING=1");
    levels.silence_openraft();
    tracing::info!(
        event = "stopping",
        "stopping with a controlled shutdown; a second signal exits immediately"
    );
    tokio::select! {
        () = node.shutdown() => {
            tracing::info!(event = "stopped", "stopped");
            Ok(())
        }
        _ = terminate.recv() => Err(Failure::new(ExitCode::Failure, "shutdown interrupted before the final checkpoint")),
        _ = interrupt.recv() => Err(Failure::new(ExitCode::Failure, "shutdown interrupted before the final checkpoint")),
    }
}
