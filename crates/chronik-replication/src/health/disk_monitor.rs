//! Decides whether this node's disk is much worse than its peers'.
//!
//! ```text
//! healthy ── a failure, or 8 times the peers' latency in three quarters of the samples ──► faulty
//! faulty ─── no failure, and below 4 times their latency, for three seconds ─────────────► healthy
//! ```
//! A low percentile of this disk's samples is compared with a high percentile of the peers' samples, so that disks that
//! slow down together are never faulty. Out of scope: measuring, and whether the node steps aside.

use std::collections::VecDeque;
use std::time::Duration;

use chronik_types::{DiskFault, Instant};

/// The number of samples that are compared, which covers six seconds.
const SAMPLES: usize = 12;
/// Latencies below these limits are never a fault, whatever the peers measure. The limit for reads is higher, because
/// consumers read only from the leader, whose disk is therefore normally busier than its peers' disks.
const HARMLESS: DiskLatency = DiskLatency {
    sync: Duration::from_millis(100),
    read: Duration::from_secs(1),
};
/// The highest latency that is attributed to replicating a backlog instead of to a fault.
const CATCH_UP_MAX: Duration = Duration::from_millis(1800);
/// How many times slower than its peers a disk must be.
pub(super) const FACTOR: u32 = 8;
/// A fault persists for this long after it was last observed, so that its report reaches the controller.
const LINGER: Duration = Duration::from_secs(3);

/// The latencies of a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskLatency {
    /// The latency of a write and its sync.
    pub sync: Duration,
    /// The latency of a read.
    pub read: Duration,
}

/// The health of one node's disk.
#[derive(Debug, Default)]
pub struct DiskMonitor {
    samples: VecDeque<DiskLatency>,
    /// The current fault, and when it was last observed.
    fault: Option<(DiskFault, Instant)>,
    /// The number of further samples in which slowness is attributed to replicating a backlog.
    excused_samples: usize,
}

impl DiskMonitor {
    /// The time between two samples.
    pub const INTERVAL: Duration = Duration::from_millis(500);

    /// Adds the newest sample.
    pub fn record(&mut self, sample: DiskLatency) {
        if self.samples.len() == SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
        self.excused_samples = self.excused_samples.saturating_sub(1);
    }

    /// Notes that the node is replicating a backlog, which loads its disk more than its peers' disks.
    pub const fn note_catch_up(&mut self) {
        self.excused_samples = SAMPLES / 2;
    }

    /// The disk's current fault, if any.
    pub fn fault(&self) -> Option<DiskFault> {
        self.fault.map(|(fault, _)| fault)
    }

    /// Returns the latency that this node reports to its peers, which compare their own disks with it. Returns `None`
    /// just after startup, until there are enough samples.
    pub fn reported(&self) -> Option<DiskLatency> {
        (self.samples.len() == SAMPLES).then(|| ranked(self.samples.iter(), SAMPLES * 3 / 4))
    }

    /// Whether the disk is slow enough that it may be faulty, so that the caller must collect the peers' latencies for
    /// a comparison.
    pub fn needs_peers(&self) -> bool {
        self.slowness(&[DiskLatency::default()]).is_some()
    }

    /// Updates the fault after each sample. `failure` is any disk failure since the last call. `peers` has the peers'
    /// reported latencies if [`Self::needs_peers`] is true.
    pub fn update(&mut self, now: Instant, failure: Option<DiskFault>, peers: &[DiskLatency]) {
        self.fault
            .take_if(|(_, seen_at)| now.since(*seen_at) >= LINGER);
        let seen = failure.or_else(|| self.slowness(peers));
        // A known fault is kept until it expires, so that two alternating faults do not change the metadata at every
        // sample.
        if let Some(fault) = seen.filter(|fault| self.fault().is_none_or(|known| known == *fault)) {
            self.fault = Some((fault, now));
        }
    }

    fn slowness(&self, peers: &[DiskLatency]) -> Option<DiskFault> {
        if self.samples.len() < SAMPLES || peers.is_empty() {
            return None;
        }
        let (rank, margin) = if self.fault.is_some() {
            (SAMPLES / 2, 2)
        } else {
            (SAMPLES / 4, 1)
        };
        let own = ranked(self.samples.iter(), rank);
        if self.excused_samples > 0 && self.fault.is_none() && own.sync.max(own.read) < CATCH_UP_MAX
        {
            return None;
        }
        let peer = ranked(peers.iter(), slowest_peer_rank(peers.len()));
        let is_slow = |of: fn(DiskLatency) -> Duration| {
            of(own).saturating_mul(margin) >= of(HARMLESS).max(of(peer).saturating_mul(FACTOR))
        };
        if is_slow(|latency| latency.sync) {
            return Some(DiskFault::SlowSyncs);
        }
        is_slow(|latency| latency.read).then_some(DiskFault::SlowReads)
    }
}

/// The rank, in ascending order, of the peer with which a disk is compared. That is the slowest, because all replicas
/// of a busy topic slow down together, which is not a fault. With four or more peers it is the second slowest, because
/// the slowest may be faulty too.
pub(super) fn slowest_peer_rank(peers: usize) -> usize {
    peers.saturating_sub(1) - usize::from(peers >= 4)
}

/// Returns the sync latency and the read latency at index `rank` in ascending order.
fn ranked<'a>(latencies: impl Iterator<Item = &'a DiskLatency>, rank: usize) -> DiskLatency {
    let (mut syncs, mut reads): (Vec<_>, Vec<_>) = latencies
        .map(|latency| (latency.sync, latency.read))
        .unzip();
    DiskLatency {
        sync: *syncs.select_nth_unstable(rank).1,
        read: *reads.select_nth_unstable(rank).1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which a node's fault begins and ends, given each node's sync latency in ms at each second.
    fn changes(nodes: usize, latency: impl Fn(usize, u64) -> u64) -> Vec<(usize, u64)> {
        let mut monitors: Vec<_> = (0..nodes).map(|_| DiskMonitor::default()).collect();
        let mut changes = Vec::new();
        for tick in 0..600 {
            for node in 0..nodes {
                let others = (0..nodes).filter(|other| *other != node);
                let peers: Vec<_> = others
                    .filter_map(|other| monitors[other].reported())
                    .collect();
                let monitor = &mut monitors[node];
                let before = monitor.fault();
                monitor.record(DiskLatency {
                    sync: Duration::from_millis(latency(node, tick / 2)),
                    read: Duration::ZERO,
                });
                monitor.update(Instant::from_nanos(tick * 500_000_000), None, &peers);
                if monitor.fault() != before {
                    changes.push((node, tick / 2));
                }
            }
        }
        changes
    }

    fn slow_if(is_slow: bool) -> u64 {
        if is_slow { 2000 } else { 1 }
    }

    #[test]
    fn a_slow_disk_is_faulty_within_seconds_and_recovers_as_fast() {
        assert_eq!(
            changes(3, |node, second| slow_if(
                node == 1 && (20..60).contains(&second)
            )),
            [(1, 24), (1, 65)]
        );
        assert_eq!(
            changes(5, |node, second| slow_if(node < 2 && second >= 20)),
            [(0, 24), (1, 24)]
        );
    }

    #[test]
    fn nothing_changes_for_disks_that_are_slow_together_or_briefly_or_harmlessly() {
        assert_eq!(
            changes(3, |node, second| slow_if(
                (20..60).contains(&(second + node as u64))
            )),
            []
        );
        assert_eq!(changes(9, |node, _| slow_if(node < 3)), []);
        assert_eq!(
            changes(3, |node, second| slow_if(node == 0 && second % 10 < 3)),
            []
        );
        assert_eq!(changes(3, |node, _| if node == 0 { 60 } else { 1 }), []);
        assert_eq!(changes(1, |_, _| 2000), []);
    }

    #[test]
    fn a_disk_is_slow_only_if_it_stays_so_after_a_catch_up() {
        let mut monitor = DiskMonitor::default();
        let first_fault = (0..100).find(|tick| {
            monitor.record(DiskLatency {
                sync: Duration::from_secs(1),
                read: Duration::ZERO,
            });
            if *tick <= 50 {
                monitor.note_catch_up();
            }
            monitor.update(
                Instant::from_nanos(tick * 500_000_000),
                None,
                &[DiskLatency::default()],
            );
            monitor.fault().is_some()
        });
        assert_eq!(first_fault, Some(56));
    }
}
