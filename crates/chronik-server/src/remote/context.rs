//! The state that all backup jobs of a node share.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use chronik_io::sync::Mutex;
use chronik_remote::{
    Archive, ArchiveError, Folder, Horizon, Object, Rounds, Sizes, UploadSettings, Version,
    WriteGate,
};
use chronik_settings::broker::BrokerSettings;
use chronik_types::{Instant, LeaderEpoch, Timestamp};
use tokio::sync::{Semaphore, watch};

use super::Remote;
use super::lane::{Lane, Limits};
use crate::broker::Broker;
use crate::resources::pace::Pace;

/// The weight of a full-size chunk in the lane [`Context::chunks`]. A smaller chunk has a proportionally smaller
/// weight.
pub(super) const CHUNK_WEIGHT: u32 = 128;
/// The minimum and maximum number of full-size chunks that are uploaded concurrently. A node with more memory uploads
/// more chunks at once, because a single connection to a bucket cannot keep up with the node's write rate.
const FULL_CHUNKS: std::ops::RangeInclusive<u64> = 2..=4;
const MEMORY_PER_FULL_CHUNK: u64 = 256 << 20;
const STALLED_FULL_CHUNKS: u32 = 3;
const REQUESTS: Limits = Limits {
    active: 32,
    stalled: 256,
};
const SWEEPS: Limits = Limits {
    active: 8,
    stalled: 8,
};
/// An object that all topics depend on, such as the catalog, is read back and verified once it has been unchanged for
/// this many upload intervals.
const READ_BACK_INTERVALS: u32 = 10;
const READ_BACK_MAX: Duration = Duration::from_secs(3_600);
/// The upload of a full-size chunk may take this much longer than a small request.
const TRANSFER: Duration = Duration::from_secs(1);

/// A notification that the supervisor sends each time it checks the partitions. It wakes the loops that write the
/// node's and the cluster's objects, such as the index and the catalog.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Tick {
    /// The start time of the current backup round.
    pub(super) round: Timestamp,
    /// How many times the store was emptied or replaced. When this changes, all cached knowledge of the store is
    /// invalid.
    pub(super) store_changes: u64,
}

pub(super) struct Context {
    pub(super) remote: Arc<Remote>,
    pub(super) node: Arc<Broker>,
    pub(super) archive: Archive,
    pub(super) settings: UploadSettings,
    pub(super) ticks: watch::Sender<Tick>,
    pub(super) rounds: Mutex<Rounds>,
    /// The lane for manifests, listings and small chunks, so that these do not wait behind a large chunk.
    pub(super) requests: Lane,
    pub(super) chunks: Lane,
    pub(super) sweeps: Lane,
    /// Limits the concurrent reads of large chunks of old records. These reads wait for the cold read throttle, and
    /// could otherwise occupy all upload slots and delay new records.
    pub(super) backlog_reads: Semaphore,
    /// Allows only one sweep at a time of a partition that has a large listing of objects.
    pub(super) large_sweep: Semaphore,
    /// Limits the upload rate to `remote.log.manager.copy.max.bytes.per.second`.
    pub(super) pace: Pace,
    pub(super) gate: Mutex<WriteGate>,
}

impl Context {
    pub(super) fn new(remote: Arc<Remote>, archive: Archive) -> Self {
        let node = Arc::clone(&remote.node);
        let sizes = node
            .config
            .backup_sizes
            .map(|(chunk_bytes, page_chunks)| Sizes {
                chunk_bytes,
                page_chunks,
            });
        let settings = UploadSettings {
            interval: node.config.upload_interval,
            sizes: sizes.unwrap_or_default(),
        };
        // If the chunk sizes are configured, the machine's memory is ignored. The simulation configures them, and must
        // behave the same on every machine.
        let memory = chronik_io::memory_bytes().filter(|_| sizes.is_none());
        let full = (memory.unwrap_or(0) / MEMORY_PER_FULL_CHUNK)
            .clamp(*FULL_CHUNKS.start(), *FULL_CHUNKS.end());
        let full = u32::try_from(full).expect("the number of full chunks is at most 4");
        let chunks = Limits {
            active: full * CHUNK_WEIGHT,
            stalled: STALLED_FULL_CHUNKS * CHUNK_WEIGHT,
        };
        Self {
            ticks: watch::Sender::default(),
            rounds: Mutex::new(Rounds::new(settings.interval)),
            requests: Lane::new(REQUESTS, settings.tick()),
            chunks: Lane::new(chunks, settings.tick() + TRANSFER),
            sweeps: Lane::new(SWEEPS, settings.tick() + TRANSFER),
            backlog_reads: Semaphore::new(full as usize / 2),
            large_sweep: Semaphore::new(1),
            pace: Pace::default(),
            gate: Mutex::new(WriteGate::new(settings.interval)),
            remote,
            node,
            archive,
            settings,
        }
    }

    /// The weight of a chunk of this size in [`Self::chunks`].
    pub(super) fn weight(&self, bytes: u64) -> u32 {
        let weight = bytes
            .saturating_mul(CHUNK_WEIGHT.into())
            .div_ceil(self.settings.sizes.chunk_bytes);
        u32::try_from(weight).map_or(CHUNK_WEIGHT, |weight| weight.clamp(1, CHUNK_WEIGHT))
    }

    pub(super) fn now(&self) -> Instant {
        self.node.env.clock.now()
    }

    /// Returns the wall-clock time to use as the timestamp of new objects. The time is corrected if the local clock is
    /// far behind. Without the correction, a new object would appear to be older than the restore window.
    pub(super) fn wall(&self) -> Timestamp {
        self.node.env.clock.latest_wall()
    }

    /// Returns the start of the restore window. Objects that are needed only before that time may be deleted. Returns
    /// `None` while nothing may be deleted.
    pub(super) fn horizon(&self) -> Option<Horizon> {
        let config = &self.node.config;
        let image = &*self.node.image();
        let window = BrokerSettings { image, config }.restore_window()?;
        Some(Horizon::new(self.node.env.clock.trusted_wall()?, window))
    }

    pub(super) fn is_controller(&self) -> bool {
        self.node.controller.current_leader() == Some(self.node.config.node_id)
    }

    pub(super) fn suffix(&self) -> u64 {
        self.node.env.rng.next_u64()
    }

    pub(super) fn next_version(&self, previous: Option<Version>, epoch: LeaderEpoch) -> Version {
        let epoch = u32::try_from(epoch.get()).unwrap_or(0);
        Version::after(previous, epoch, self.wall(), self.suffix())
    }

    /// Stores an object and then a second copy of it. Used for objects that all
    /// topics depend on.
    pub(super) async fn put_twice<T: Object + Sync>(
        &self,
        folder: Folder,
        version: Version,
        object: &T,
    ) -> Result<(), ArchiveError> {
        self.archive.put(folder, version, object).await?;
        self.archive.put_copy(folder, version, object).await
    }

    /// Returns when an object that was written or verified just now should next be read back and verified.
    pub(super) fn next_read_back(&self) -> Instant {
        self.now() + (self.settings.interval * READ_BACK_INTERVALS).min(READ_BACK_MAX)
    }

    /// Once `due` has passed, reads both copies of an object back. Returns true if either is damaged, so that the
    /// caller writes a new version.
    pub(super) async fn needs_rewrite<T: Object>(
        &self,
        folder: Folder,
        version: Version,
        due: &mut Instant,
    ) -> Result<bool, ArchiveError> {
        if self.now() < *due {
            return Ok(false);
        }
        if super::jobs::hedged(|| self.archive.is_intact::<T>(folder, version)).await? {
            *due = self.next_read_back();
            return Ok(false);
        }
        tracing::warn!(
            event = "remote_object_replaced",
            %folder,
            %version,
            "an object of the backup or its second copy is missing or corrupt; writing a new version"
        );
        Ok(true)
    }

    /// The number of objects that this node has stored.
    pub(super) fn stored(&self) -> u64 {
        self.remote.requests.stored.load(Relaxed)
    }

    /// Records that the node's index needs to be written again.
    pub(super) fn on_index_changed(&self) {
        self.rounds.lock().on_changed(self.now());
    }

    pub(super) fn subscribe(&self) -> Ticks {
        Ticks(self.ticks.subscribe())
    }
}

/// The receiver through which one backup loop gets its ticks. The loop misses any tick that is sent while the loop is
/// busy.
pub(super) struct Ticks(watch::Receiver<Tick>);

impl Ticks {
    pub(super) async fn next(&mut self) -> Tick {
        self.0
            .changed()
            .await
            .expect("the context outlives its loops");
        *self.0.borrow_and_update()
    }
}
