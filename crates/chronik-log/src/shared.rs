//! The state that the logs of one data directory share with each other and with the manager's tasks.
//!
//! The fields `journal`, `housekeeper`, `cleaner` and `remover` each belong to one background task, and the
//! logs pass work to the task through that field. The log type is a generic parameter `L`, so that the `log` module
//! imports this module and not the reverse.
//!
//! - `descriptors`: the limit of open files.
//! - `integrity`: corrupt logs and scrub requests.
//! - `regions`: zero-copy reads in flight.
//! - `producer_memory`: the memory of all producer state.
//! - `tail_cache`: the latest small batches.
//! - `backoff`: pauses of background writes.

pub(crate) mod backoff;

mod cleaner;
mod descriptors;
mod housekeeper;
mod integrity;
pub(crate) mod producer_memory;
pub(crate) mod regions;
pub(crate) mod remover;
pub(crate) mod tail_cache;

use std::sync::atomic::{AtomicBool, AtomicU64};

use chronik_io::Env;
use tokio::sync::watch;

use crate::codec_pool::CodecPool;
use crate::config::{Layout, LogManagerOptions, MaintenanceOptions};
use crate::journal::Journal;
use crate::stats::Counters;
use cleaner::CleanerState;
use descriptors::Descriptors;
use housekeeper::HousekeeperState;
use integrity::Integrity;
use producer_memory::ProducerMemory;
use remover::RemoverState;
use tail_cache::TailCache;

/// The state that one manager shares with its logs, which have the type `L`.
#[derive(Debug)]
pub(crate) struct SharedState<L> {
    pub(crate) env: Env,
    pub(crate) options: LogManagerOptions,
    pub(crate) layout: Layout,
    /// The current maintenance settings. `options` keeps the values that these settings had at startup.
    maintenance: watch::Sender<MaintenanceOptions>,
    pub(crate) journal: Journal<L>,
    pub(crate) housekeeper: HousekeeperState<L>,
    pub(crate) cleaner: CleanerState<L>,
    pub(crate) remover: RemoverState<L>,
    pub(crate) codecs: CodecPool,
    pub(crate) descriptors: Descriptors,
    pub(crate) integrity: Integrity,
    pub(crate) producer_memory: ProducerMemory,
    pub(crate) tail_cache: TailCache,
    pub(crate) stats: Counters,
    /// Bytes appended to all logs since the start.
    pub(crate) appended: AtomicU64,
    /// Set when the manager closes, after which nothing is appended.
    pub(crate) is_closing: AtomicBool,
}

impl<L> SharedState<L> {
    pub(crate) fn new(env: Env, options: LogManagerOptions, layout: Layout) -> Self {
        Self {
            maintenance: watch::Sender::new(options.maintenance),
            journal: Journal::new(&env.disk, layout.journal(), &options),
            housekeeper: HousekeeperState::new(),
            cleaner: CleanerState::new(&options),
            remover: RemoverState::new(env.clone(), layout.clone()),
            codecs: CodecPool::new(
                env.clock.clone(),
                env.waits.clone(),
                options.codec_memory_bytes,
            ),
            descriptors: Descriptors::new(options.open_files_max),
            integrity: Integrity::default(),
            producer_memory: ProducerMemory::default(),
            tail_cache: TailCache::new((options.recent_bytes / 16) as usize),
            stats: Counters::default(),
            appended: AtomicU64::new(0),
            is_closing: AtomicBool::new(false),
            env,
            options,
            layout,
        }
    }

    /// Whether enough bytes were journaled to start a checkpoint.
    pub(crate) fn is_checkpoint_due(&self) -> bool {
        self.housekeeper.since_checkpoint() >= self.options.checkpoint_bytes
    }

    /// Returns the current values of the settings that can change while the logs are open.
    pub(crate) fn maintenance(&self) -> MaintenanceOptions {
        *self.maintenance.borrow()
    }

    /// Returns a receiver that is notified of each later change of the maintenance settings.
    pub(crate) fn maintenance_changes(&self) -> watch::Receiver<MaintenanceOptions> {
        self.maintenance.subscribe()
    }

    pub(crate) fn set_maintenance(&self, maintenance: MaintenanceOptions) {
        // The rate is set first, so that a compaction that is notified of the change finds the new rate.
        self.cleaner
            .bandwidth
            .lock()
            .set_rate(maintenance.cleaner_bytes_per_second);
        let changed = self
            .maintenance
            .send_if_modified(|now| std::mem::replace(now, maintenance) != maintenance);
        if changed {
            self.cleaner.wake();
        }
    }
}
