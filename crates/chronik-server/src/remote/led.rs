//! A partition that this node leads and backs up. Holds its state machines, builds their input, and applies their
//! effects.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use chronik_io::sync::{Mutex, MutexGuard};
use chronik_remote::{
    Eviction, LogView, PartitionKey, PartitionView, SweepSchedule, TieringState, Upload,
};
use chronik_types::{LeaderEpoch, Offset};

use super::context::Context;
use super::upload;
use crate::metadata::quorum::LEADER_CONTACT_TIMEOUT;
use crate::replica::partition::{Partition, Positions};

pub(super) struct LedPartition {
    pub(super) partition: Arc<Partition>,
    /// The leader epoch since which this node has led the partition without interruption.
    pub(super) since: LeaderEpoch,
    is_retired: AtomicBool,
    /// The partition's state machines. Lock order: the partition's own lock may be taken while this lock is held.
    machines: Mutex<Machines>,
}

pub(super) struct Machines {
    pub(super) upload: Upload,
    pub(super) eviction: Eviction,
    pub(super) sweep: SweepSchedule,
}

impl LedPartition {
    /// Returns `None` unless this node leads the partition and backs it up.
    pub(super) fn new(context: &Context, partition: Arc<Partition>) -> Option<Self> {
        let since = partition.led_since()?;
        let settings = context.settings;
        let view = view(context, &partition, since)?;
        let machines = Machines {
            upload: Upload::new(settings, &view),
            // Eviction waits for `LEADER_CONTACT_TIMEOUT` before it relies on a new manifest. For that long, a
            // controller that is cut off from the other nodes can still confirm an outdated leader.
            eviction: Eviction::new(settings, LEADER_CONTACT_TIMEOUT),
            sweep: SweepSchedule::new(settings.interval, view.now),
        };
        Some(Self {
            partition,
            since,
            is_retired: AtomicBool::new(false),
            machines: Mutex::new(machines),
        })
    }

    pub(super) fn partition_key(&self) -> PartitionKey {
        self.partition.key()
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Machines> {
        self.machines.lock()
    }

    /// Disables the remaining jobs of this instance. If the topic's backup is turned off and on again, this node
    /// creates a second instance in the same leader epoch. The old jobs must not act then, because they do not know the
    /// new instance's chunks.
    pub(super) fn retire(&self) {
        self.is_retired.store(true, Relaxed);
    }

    /// The partition's offsets. Returns `None` if this instance is retired, another node has led in the meantime, or
    /// the log is offline.
    pub(super) fn positions(&self) -> Option<Positions> {
        let positions = self.partition.positions(None).ok()?;
        (self.partition.led_since() == Some(self.since) && !self.is_retired.load(Relaxed))
            .then_some(positions)
    }

    /// Calls `change` with the state machines and a current view of the partition, and then applies the upload's
    /// effects. Returns `None` if this node no longer backs up the partition.
    pub(super) fn update<T>(
        &self,
        context: &Context,
        change: impl FnOnce(&mut Machines, &PartitionView) -> T,
    ) -> Option<T> {
        let mut machines = self.lock();
        let view = view(context, &self.partition, self.since)
            .filter(|_| !self.is_retired.load(Relaxed))?;
        let result = change(&mut machines, &view);
        for effect in machines.upload.take_effects() {
            upload::carry_out(context, self, effect);
        }
        Some(result)
    }
}

fn view(context: &Context, partition: &Partition, since: LeaderEpoch) -> Option<PartitionView> {
    // The tiering state must be read before the log's offsets. The log start offset stays fixed once the topic has its
    // store id. Offsets that are read after the tiering state are therefore consistent with it.
    let tiering = partition.tiering();
    let store = tiering.and_then(|tiering| tiering.store);
    // The clock is read before the positions, so that the positions include every record that was committed before the
    // time `wall`.
    let wall = context.wall();
    let positions = partition.positions(None).ok();
    if partition.led_since() != Some(since) || !partition.is_backed_up() {
        return None;
    }
    let offsets = partition.log_offsets();
    let compacted = partition.compacted();
    let (trim_wanted, pending_trim) = match store {
        Some(_) => (partition.trim_wanted(), partition.unapplied_trim()),
        None => (Offset::ZERO, None),
    };
    let (retention_ms, retention_bytes) = partition.retention();
    let obstacle = match positions {
        Some(_) => {
            store.and_then(|id| context.remote.backup_state.lock().store_ids.check(id).err())
        }
        None => Some("its log is offline".to_owned()),
    };
    Some(PartitionView {
        now: context.now(),
        wall,
        trusted_wall: context.node.env.clock.trusted_wall(),
        is_swept: context.remote.backup_state.lock().is_swept,
        log: LogView {
            start: offsets.log_start,
            end: offsets.log_end,
            bytes: partition.size_bytes(),
            is_compacted: partition.is_compacted(),
            compactions: partition.ended_compactions(),
            cleaned: compacted.cleaned,
            removal: compacted.removal,
            awaits_trim: pending_trim.is_some() && trim_wanted > Offset::ZERO,
        },
        leader_epoch: positions.map_or(since, |positions| positions.leader_epoch),
        high_watermark: positions.map_or(offsets.log_start, |positions| positions.high_watermark),
        last_stable_offset: positions.map_or(offsets.log_start, upload::stable_end),
        has_caught_up: positions.is_some_and(|positions| positions.has_caught_up),
        tiering: match (tiering, store) {
            (None, _) => TieringState::Off,
            (Some(_), None) => TieringState::Enabled,
            (Some(_), Some(_)) => TieringState::Active,
        },
        trim_wanted,
        pending_trim,
        retention_ms,
        retention_bytes,
        obstacle,
        table_hold: partition.table_hold(),
    })
}
