//! Distinguishes replication that is slow because it moves a lot of data from replication that is stalled.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_io::sync::Mutex;
use chronik_types::{Instant, NodeId};

/// A transfer that moves this many bytes within [`SPAN`] counts as making progress, on any machine.
const BYTES_MIN: usize = 4 << 20;
const SPAN: Duration = Duration::from_secs(5);

/// The recent transfers of a node.
#[derive(Default)]
pub(crate) struct BulkTransfers(Mutex<BTreeMap<Transfer, Meter>>);

/// A flow of replicated records.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Transfer {
    /// All records that a follower has received from this node.
    To(NodeId),
    /// The backlog that this node receives: records that were committed before its replica had them.
    CatchUp,
}

#[derive(Default)]
struct Meter {
    since: Instant,
    bytes: usize,
    reached_at: Option<Instant>,
}

impl BulkTransfers {
    pub(crate) fn record(&self, transfer: Transfer, now: Instant, bytes: usize) {
        let mut meters = self.0.lock();
        let meter = meters.entry(transfer).or_default();
        if now.since(meter.since) > SPAN || meter.bytes >= BYTES_MIN {
            meter.since = now;
            meter.bytes = 0;
        }
        meter.bytes += bytes;
        if meter.bytes >= BYTES_MIN {
            meter.reached_at = Some(now);
        }
    }

    pub(crate) fn is_running(&self, transfer: Transfer, now: Instant) -> bool {
        let reached_at = self
            .0
            .lock()
            .get(&transfer)
            .and_then(|meter| meter.reached_at);
        reached_at.is_some_and(|at| now.since(at) <= SPAN)
    }
}
