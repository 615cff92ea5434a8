//! Runs the node of `chronik start` until a signal stops it.

use std::sync::Arc;
use std::time::Duration;

use chronik_cli::os::signals;
use chronik_cli::{Failure, Outcome, Start, StartupFiles, Summary};
use chronik_config::name;
use chronik_io::{Env, ExitCode};
use chronik_server::{Node, Plugins, Protections, StartError};
use chronik_settings::NodeConfig;
use chronik_types::words::shell_word;
use tokio::signal::unix::SignalKind;

use crate::{logging, os};

/// The longest time that a node waits for its cluster before it tells the service manager that it has started. The time
/// is limited because the wait also delays the machine's boot.
const START_WAIT_MAX: Duration = Duration::from_secs(30);

/// Runs on a runtime of its own, because the node's runtime is built from the completed settings.
pub(super) fn find_protections(config: &NodeConfig) -> Result<Option<Protections>, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime
        .map_err(|error| Failure::new(ExitCode::Failure, format!("cannot start: {error}")))?;
    let found =
        runtime.block_on(async { chronik_server::find_protections(&Env::process(), config).await });
    chronik_io::thread::stop_runtime(runtime);
    Ok(found)
}

pub(super) fn run(start: Start) -> Outcome {
    let Start {
        config,
        remarks,
        summary,
        files,
        stops_with_stdin,
        is_dev,
    } = start;
    let levels = logging::init(config.text(name::LOG_LEVEL), config.text(name::LOG_FORMAT))
        .map_err(|message| Failure::new(ExitCode::Usage, message))?;
    chronik_io::log_fatal_signals(config.text(name::LOG_FORMAT) == "json");
    for remark in remarks {
        tracing::warn!(event = "settings", "{remark}");
    }
    if let Some(notice) = chronik_cli::UNOPTIMISED {
        tracing::info!(event = "unoptimised_build", "{notice}");
    }
    os::raise_open_files();
    let memory = chronik_io::memory_bytes().unwrap_or(u64::MAX);
    chronik_io::allocator::configure(memory);
    let runtime = threads_for(memory)
        .enable_all()
        // A busy worker checks for I/O events, and for tasks that other threads have woken, after every 4 polls. With
        // Tokio's default of 61 polls, one busy producer can keep consumers waiting.
        .event_interval(4)
        .global_queue_interval(4)
        .build()
        .map_err(|e| {
            Failure::new(
                ExitCode::Failure,
                format!("cannot start the worker threads: {e}"),
            )
        })?;
    let outcome = runtime.block_on(serve(
        config,
        Arc::new(levels),
        files,
        &summary,
        stops_with_stdin,
        is_dev,
    ));
    chronik_io::panic::uninstall();
    // The remaining tasks can be dropped, because the shutdown has written everything that must be durable.
    chronik_io::thread::stop_runtime(runtime);
    outcome
}

/// Sizes the runtime's thread pools by the available memory. Each thread holds a stack and buffers, so a small
/// container on a large host gets fewer threads than there are cores.
fn threads_for(memory: u64) -> tokio::runtime::Builder {
    let mib = usize::try_from(memory >> 20).unwrap_or(usize::MAX);
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.max_blocking_threads((mib / 2).clamp(128, 512));
    if std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
        builder.worker_threads(chronik_io::processors().min((mib / 64).max(2)));
    }
    builder
}

async fn serve(
    config: NodeConfig,
    levels: Arc<logging::Levels>,
    files: Option<StartupFiles>,
    summary: &Summary,
    stops_with_stdin: bool,
    is_dev: bool,
) -> Outcome {
    let env = Env::process();
    let mut terminate = signals(SignalKind::terminate())?;
    let mut interrupt = signals(SignalKind::interrupt())?;
    let open = |url| chronik_cli::open_store(url, config.remote_instance_credentials);
    let plugins = Plugins {
        proxies: chronik_cli::proxies(),
        events: Arc::clone(&levels.events),
        console: Some(crate::console::of(&config, is_dev)),
        registry: Some(Arc::new(crate::registry::Registry)),
        store: config.remote_url.as_ref().map(open),
        tables: crate::tables::of(&env, &config),
    };
    let data_dir = config.data_dir.components().as_path().display().to_string();
    let ownership = ownership_advice(&config);
    let abandoned = abandoned_start(chronik_server::SalvagedLogs::of(&config.data_dir).path());
    let node = tokio::select! {
        node = Node::start_with(env, config, levels.clone(), plugins) => node,
        outcome = abandoned => return outcome,
    };
    let node = node.map_err(|error| {
        let code = match error {
            StartError::DataDir(_)
            | StartError::Log(_)
            | StartError::Metadata(_)
            | StartError::NoMetadata(_) => ExitCode::DataDirectory,
            StartError::Bind(_) => ExitCode::Address,
            StartError::Alerts(_)
            | StartError::Sasl(_)
            | StartError::Tls(_)
            | StartError::NoSecret(_)
            | StartError::NotListed(..) => ExitCode::Usage,
        };
        let data_dir = shell_word(&data_dir);
        let command = format!("aside and restart (`mv {data_dir} {data_dir}.damaged`)");
        let mut text = error.to_string().replace("aside and restart", &command);
        text.extend(ownership.filter(|_| error.is_permission_denied()));
        Failure::new(code, text)
    })?;
    let ready = Arc::new(tokio::sync::Notify::new());
    let prepare = async {
        node.until_ready().await;
        crate::apply::run(&node, files, &ready).await
    };
    let announce = async {
        let mut ready = std::pin::pin!(ready.notified());
        if tokio::time::timeout(START_WAIT_MAX, &mut ready)
            .await
            .is_err()
        {
            os::notify("READY=1\nSTATUS=Not ready: waiting for the cluster; see `chronik health`");
            ready.await;
            os::notify("STATUS=");
        } else {
            os::notify("READY=1");
        }
        let http = node.http_address();
        let registry = node.registry_address();
        summary
            .announce(node.kafka_addresses(), http, registry)
            .await
    };
    let outcome = tokio::select! {
        Err(failure) = prepare => Err(failure),
        failure = announce => Err(failure),
        () = os::Watchdog::from_environment().run() => unreachable!("the watchdog runs for ever"),
        () = os::until_stdin_closes(), if stops_with_stdin => Ok(()),
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
    };
    outcome.and(stop(node, &levels, terminate, interrupt).await)
}

/// Aborts the startup after SIGTERM or SIGINT, but only if the startup is waiting to restore the missing records of
/// salvaged logs from the object store. In any other case this function never returns: the startup finishes, and the
/// node then stops cleanly.
async fn abandoned_start(salvaged_logs: std::path::PathBuf) -> Outcome {
    let mut terminate = signals(SignalKind::terminate())?;
    let mut interrupt = signals(SignalKind::interrupt())?;
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    loop {
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        if salvaged_logs.exists() {
            return Err(Failure::new(
                ExitCode::Failure,
                "stopped before the salvaged logs were completed; the next start continues",
            ));
        }
    }
}

/// Stops the node cleanly. A second signal exits immediately, which is safe because no acknowledged data depends on a
/// clean stop.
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
        _ = terminate.recv() => Err(Failure::new(
            ExitCode::Failure,
            "shutdown interrupted before the final checkpoint"
        )),
        _ = interrupt.recv() => Err(Failure::new(
            ExitCode::Failure,
            "shutdown interrupted before the final checkpoint"
        )),
    }
}

/// Returns advice with one command that fixes the ownership of all files at once. A failed start reports only one file,
/// so fixing the files one by one would take many starts. Returns `None` if no node has run on the directory before, so
/// that the command never changes the owner of a mistyped path.
fn ownership_advice(config: &NodeConfig) -> Option<String> {
    let dir = config.data_dir.canonicalize().ok()?;
    // `meta.properties` alone does not identify a Chronik directory, because Kafka has that file too, so check for
    // `journal` as well. If this process cannot read the directory, only root can check for these files, so the advised
    // command does the check itself.
    let guard = match dir.join("journal").symlink_metadata() {
        Ok(_) if dir.join("meta.properties").exists() => String::new(),
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
            let [journal, identity] =
                ["journal", "meta.properties"].map(|name| shell_word(dir.join(name).display()));
            format!("ls -d {journal} {identity} && ")
        }
        Ok(_) | Err(_) => return None,
    };
    let journal = dir
        .join("journal")
        .read_link()
        .ok()
        .map(|link| dir.join(link));
    let dirs: Vec<_> = [dir]
        .into_iter()
        .chain(journal)
        .map(|dir| shell_word(dir.display()))
        .collect();
    let user = rustix::process::geteuid().as_raw();
    let group = rustix::process::getegid().as_raw();
    let dirs = dirs.join(" ");
    Some(format!(
        ". If this is the right directory and another user has run this node, run as root: `{guard}chown -R \
         {user}:{group} {dirs} && chmod -R u+rwX {dirs}`"
    ))
}
