//! Finds the nodes whose disks are nearly full, so that tiered partitions evict more than their local retention
//! requires.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_controller::Disk;
use chronik_types::{CollectBTree, Instant, NodeId};

use crate::broker::node_reports::Scope;
use crate::remote::context::Context;
use crate::resources::disk_space::filling_margin;

const POLL: Duration = Duration::from_secs(2);
const RESPONSE_MAX: Duration = Duration::from_millis(500);
/// A disk also counts as filling if it would be full within this many seconds, which is long enough for several
/// eviction passes.
const SECONDS_AHEAD: u64 = 20;

#[derive(Default)]
struct Pressure {
    polled_at: Option<Instant>,
    usable: BTreeMap<NodeId, u64>,
    filling: BTreeSet<NodeId>,
}

/// Polls the nodes' disk space while this node leads a tiered partition. Runs until it is aborted.
pub(in crate::remote) async fn run(context: &Context) {
    let node = &context.node;
    let mut ticks = context.subscribe();
    let mut pressure = Pressure::default();
    loop {
        ticks.next().await;
        let now = context.now();
        if pressure.polled_at.is_some_and(|at| now.since(at) < POLL) {
            continue;
        }
        if context
            .remote
            .all_led()
            .iter()
            .any(|led| led.partition.store().is_some())
        {
            node.disk_space.refresh();
            let image = node.image();
            let reports = node.node_reports(&image, Scope::None, RESPONSE_MAX).await;
            let disks = reports.into_values().flat_map(|report| report.usage.disks);
            pressure.on_disks(&disks.collect_btree(), now);
        } else {
            pressure.on_disks(&BTreeMap::new(), now);
        }
        context
            .remote
            .backup_state
            .lock()
            .filling
            .clone_from(&pressure.filling);
    }
}

impl Pressure {
    fn on_disks(&mut self, disks: &BTreeMap<NodeId, Disk>, now: Instant) {
        let elapsed = self.polled_at.replace(now).map(|at| now.since(at));
        let seconds = elapsed.map_or(1, |elapsed| elapsed.as_secs().max(1));
        let is_filling = |(node, disk): &(&NodeId, &Disk)| {
            let before = self.usable.get(node).copied().unwrap_or(0);
            let rate = before.saturating_sub(disk.usable) / seconds;
            disk.usable < filling_margin(disk.total).max(rate * SECONDS_AHEAD)
        };
        let filling = disks.iter().filter(is_filling).map(|(node, _)| *node);
        let filling: BTreeSet<_> = filling.collect_btree();
        if let Some(node) = filling.first().filter(|_| self.filling.is_empty()) {
            tracing::info!(
                event = "remote_eviction_early",
                %node,
                "a disk is filling; tiered topics evict more than their local retention"
            );
        }
        self.filling = filling;
        self.usable = disks
            .iter()
            .map(|(node, disk)| (*node, disk.usable))
            .collect_btree();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_filling_below_a_tenth_or_shortly_before_it_is_full() {
        let mut pressure = Pressure::default();
        let samples = [(0, 500), (2, 480), (4, 400), (6, 400), (60, 99)];
        let filling = samples.map(|(second, usable): (u64, u64)| {
            let disks = BTreeMap::from([(
                NodeId::new(1),
                Disk {
                    total: 1_000,
                    usable,
                },
            )]);
            pressure.on_disks(&disks, Instant::from_nanos(second * 1_000_000_000));
            !pressure.filling.is_empty()
        });
        assert_eq!(filling, [false, false, true, false, true]);
    }
}
