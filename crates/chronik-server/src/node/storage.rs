//! The first stages of startup: opening the data directory and recovering its logs.

use std::path::PathBuf;
use std::sync::Arc;

use chronik_config::name;
use chronik_controller::MetadataImage;
use chronik_io::Env;
use chronik_log::{LogManager, LogManagerOptions, Progress, RecoveryReport};
use chronik_settings::NodeConfig;
use chronik_settings::broker::BrokerSettings;
use chronik_types::Durability;

use super::StartError;
use super::sizing::Sizing;
use crate::replica::replication;
use crate::resources::data_dir::{DataDir, DataDirError};
use crate::resources::disk_space::{ReserveUse, reserve_of};
use crate::tasks::lifecycle::PreviousRun;

/// The number of threads that recover logs. They mostly wait for the disk, so the number does not depend on the number
/// of CPUs.
const RECOVERY_THREADS: usize = 32;

/// Locks the data directory, and creates it if it does not exist.
pub(super) async fn open(
    env: &Env,
    config: &NodeConfig,
    is_alone: bool,
) -> Result<DataDir, StartError> {
    let protections = &config.protections;
    let data_dir = DataDir::open(env, &config.data_dir, config.node_id, is_alone, protections)
        .await
        .map_err(StartError::DataDir)?;
    // A directory that has joined no cluster yet may have the protections of earlier settings.
    if data_dir.cluster_id().borrow().is_none() {
        let failed = |error| DataDirError::Io(data_dir.path.clone(), "write", error);
        let stored = data_dir.store_protections(env, protections).await;
        stored.map_err(failed).map_err(StartError::DataDir)?;
    }
    banner(config, &data_dir);
    place_journal(env, config, &data_dir).await?;
    warn_of_weak_storage(env, &data_dir);
    Ok(data_dir)
}

/// Moves the journal to `chronik.journal.dir`. The journal stays reachable as `journal` in the data directory. The name
/// of the journal's real directory includes the node's directory id, so that several nodes can share a device.
async fn place_journal(
    env: &Env,
    config: &NodeConfig,
    data_dir: &DataDir,
) -> Result<(), StartError> {
    let parent = Some(config.text(name::JOURNAL_DIR)).filter(|text| !text.is_empty());
    let parent = parent.map(PathBuf::from);
    let name = format!("journal-{}", data_dir.directory_id);
    let journal = data_dir.path.join("journal");
    let disk = Arc::clone(&env.disk);
    let dir = journal.clone();
    let to = parent.clone();
    let moved = chronik_io::task::blocking(move || disk.relocate_dir(&dir, to.as_deref(), &name));
    let doing = match parent {
        Some(_) => "apply chronik.journal.dir to",
        None => "open",
    };
    let failed = |error| StartError::DataDir(DataDirError::Io(journal, doing, error));
    if moved.await.map_err(failed)? {
        let to = parent.as_ref().unwrap_or(&data_dir.path).display();
        tracing::info!(event = "journal_moved", %to, "moved the journal");
    }
    Ok(())
}

/// The log options, limited to what this volume allows.
pub(super) fn sized_options(
    env: &Env,
    config: &NodeConfig,
    data_dir: &DataDir,
) -> LogManagerOptions {
    let space = env.disk.space(&data_dir.path);
    let reserve = space.map_or(0, |space| reserve_of(config.disk_reserve_bytes, space));
    let mut options = LogManagerOptions {
        // Compaction frees space, so it may continue when the disk is already too full for Produce requests.
        cleaner_free_bytes_min: ReserveUse::Compaction.floor(reserve),
        // The journal stops adding files when free space falls to this level. The journal can work with fewer files, so
        // the disk reserve is left for writes that cannot do without it.
        journal_free_bytes_min: if config.text(name::JOURNAL_DIR).is_empty() {
            reserve
        } else {
            reserve / 2
        },
        ..log_options(config)
    };
    Sizing::new(env, config, &data_dir.path).limit_logs(&mut options);
    options
}

/// Opens all logs and recovers them up to the end of the journal.
pub(super) async fn recover(
    env: &Env,
    config: &NodeConfig,
    data_dir: &DataDir,
    progress: Arc<Progress>,
) -> Result<(LogManager, RecoveryReport), StartError> {
    let options = sized_options(env, config, data_dir);
    let (logs, report) = LogManager::open_with_progress(env, &data_dir.path, options, progress)
        .await
        .map_err(StartError::Log)?;
    if !report.clean && !logs.all().is_empty() {
        tracing::info!(
            event = "recovered",
            logs = report.logs,
            journal_frames = report.journal_frames,
            appends_redone = report.appends_redone,
            "recovered from an unclean shutdown: the logs are restored up to the last complete journal frame"
        );
    }
    Ok((logs, report))
}

/// Returns the state of this node's previous run, which the broker reports to the controller when it registers.
pub(super) fn previous_run(logs: &LogManager, report: &RecoveryReport) -> PreviousRun {
    let offline = report.offline.iter();
    let damaged = offline.map(|log| (log.0.topic_id, log.0.partition));
    PreviousRun::new(
        report.closed_with_broker_epoch,
        damaged.collect(),
        unsynced(logs, report),
    )
}

/// The partitions whose newest records may be lost because they were only in memory. Empty after a clean shutdown.
fn unsynced(logs: &LogManager, report: &RecoveryReport) -> Vec<replication::TopicIdPartition> {
    if report.closed_with_broker_epoch.is_some() {
        return Vec::new();
    }
    let all = logs.all().into_iter();
    let in_memory = all.filter(|log| log.durability() == Durability::QuorumMemory);
    in_memory
        .map(|log| (log.key().topic_id, log.key().partition))
        .collect()
}

fn log_options(config: &NodeConfig) -> LogManagerOptions {
    // Cluster-wide settings are applied later, when the metadata has been loaded.
    let image = &MetadataImage::default();
    LogManagerOptions {
        journal_file_bytes: config.journal_file_bytes,
        journal_files_max: config.journal_files_max,
        bypass_bytes: config.journal_bypass_bytes,
        checkpoint_bytes: config.checkpoint_bytes_max / 2,
        codec_memory_bytes: super::budgets::codec_bytes(config),
        producer_memory_bytes: super::budgets::producer_bytes(config),
        producer_grace: config.producer_check_interval,
        recovery_threads: RECOVERY_THREADS,
        maintenance: BrokerSettings { image, config }.log_maintenance(),
        // The logs get half of the process's open file limit, because connections need the rest.
        open_files_max: config
            .open_files_max
            .unwrap_or_else(chronik_io::open_files_max)
            / 2,
        ..LogManagerOptions::default()
    }
}

fn warn_of_weak_storage(env: &Env, data_dir: &DataDir) {
    const WEAK: [&str; 7] = ["tmpfs", "ramfs", "nfs", "overlayfs", "fuse", "smb", "9p"];
    let paths = [data_dir.path.clone(), data_dir.path.join("journal")];
    let mut kinds = paths.iter().filter_map(|path| env.disk.kind(path));
    if let Some(kind) = kinds.find(|kind| WEAK.contains(kind)) {
        tracing::warn!(
            event = "weak_storage",
            kind,
            "the data directory or the journal is on a filesystem where fsync may not make data durable"
        );
    }
}

/// Logs the first line of a startup, once the data directory has been opened.
fn banner(config: &NodeConfig, data_dir: &DataDir) {
    let cluster_id = *data_dir.cluster_id().borrow();
    tracing::info!(
        event = "starting",
        cluster_id = cluster_id.map(tracing::field::display),
        node_id = %config.node_id,
        directory_id = %data_dir.directory_id,
        data_dir = %data_dir.path.display(),
        "chronik {}",
        env!("CARGO_PKG_VERSION")
    );
}
