//! Reports this node's faulty links and stalled partitions, for the cluster status and the metrics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::MetadataImage;
use chronik_metrics::Scrape;
use chronik_protocol::generated::describe_quorum_response::NodeLink;
use chronik_types::{AsideCause, CollectBTree, Instant, LinkFailure, NodeId};
use chronik_variants::BrokenVariant;
use prometheus_client::metrics::MetricType;

use super::ClusterHealth;
use super::monitor::Monitor;
use crate::replica::partition::Partition;

/// A link is reported once its probes have failed for this long. A partition is reported once it has committed nothing
/// for this long.
const REPORTED_AFTER: Duration = Duration::from_secs(3);

impl ClusterHealth {
    /// The links from this node that have a fault.
    pub(crate) fn faulty_links(&self) -> Vec<NodeLink> {
        let now = self.node.env.clock.now();
        let me = self.node.config.node_id;
        let monitor = self.monitor.lock();
        let busiest = monitor.busiest(me, now);
        let slow = monitor.slow_links(now);
        // Clients fill all links of a node, so waits for a single peer have another cause.
        let is_full = busiest == Some(me) && !slow.is_empty() && monitor.waits_for_several();
        drop(monitor);
        let clients = is_full.then(|| self.node.clients.busiest());
        let monitor = self.monitor.lock();
        let links = monitor.peers.iter().filter_map(|(id, peer)| {
            let address = self.node.peers.address(*id)?;
            let has_lasted = peer
                .failing_since()
                .is_some_and(|since| now.since(since) >= REPORTED_AFTER);
            let (reason, detail, is_problem) = if let Some(failure) =
                peer.failure().filter(|_| has_lasted)
            {
                (failure.name(), failure.to_string(), true)
            } else if let Some(total) = self.node.peers.corrupt_messages().repeated_from(*id) {
                let detail = format!(
                    "messages from node {id} arrive with flipped bits ({total} so far) and are sent again; check the \
                     network cards, cables and devices between the two"
                );
                ("corrupt", detail, true)
            } else if let Some(clients) = clients.as_ref().filter(|_| slow.contains_key(id)) {
                let detail = format!(
                    "clients fill the network link of node {me}{clients}; give those clients a quota, or add bandwidth"
                );
                ("full", detail, true)
            } else if peer.link.is_intermittent(now) {
                (
                    "intermittent",
                    format!("probes fail again and again; check for packet loss. {}", avoidance(me, *id)),
                    true,
                )
            } else if let Some(&is_stalled) = slow.get(id).filter(|_| busiest != Some(*id)) {
                let detail = "replication waits for it; check for packet loss, the bandwidth and the load";
                // Occasional waits are normal in a busy cluster.
                if is_stalled {
                    ("slow", format!("{detail}. {}", avoidance(me, *id)), true)
                } else {
                    ("slow", detail.to_owned(), false)
                }
            } else {
                let problem = self.node.peers.resolver().problem(&address)?;
                (
                    LinkFailure::Lookup.name(),
                    format!("it uses the last known address, because the DNS look-up {problem}"),
                    false,
                )
            };
            Some(NodeLink {
                peer: id.get(),
                address: address.into(),
                reason: reason.into(),
                detail: detail.into(),
                is_problem,
            })
        });
        links
            .filter(|_| !BrokenVariant::StatusIgnoresProgress.is_active())
            .collect()
    }

    /// Describes a node's current disk fault. If the fault has ended but the node is still stepped aside because of it,
    /// describes that past fault. The text completes a sentence that begins with the node's name.
    pub(crate) fn disk_fault_text(&self, image: &MetadataImage, node: NodeId) -> Option<String> {
        let published = image.broker(node).and_then(|broker| broker.disk_fault);
        let own = self
            .disk
            .fault()
            .filter(|_| node == self.node.config.node_id);
        let assessment = self.node.assessment.borrow();
        let fault = published
            .or(own)
            .or_else(|| assessment.disk_faults.get(&node).copied())?;
        Some(format!("has a disk fault ({}): {fault}", fault.name()))
    }

    /// Returns the partitions that this node leads and on which writes do not commit. Each partition is paired with the
    /// followers that its commits are waiting for.
    pub(crate) fn stalled_partitions(&self) -> Vec<(Arc<Partition>, Vec<NodeId>)> {
        let now = self.node.env.clock.now();
        let commits = self.commits.lock();
        let stalled = commits.waiting(now).filter(|(_, waited)| {
            *waited >= REPORTED_AFTER && !BrokenVariant::StatusIgnoresProgress.is_active()
        });
        stalled
            .filter_map(|((topic, index), _)| {
                let partition = self.node.replicas.get(topic, index).ok()?;
                let awaited = partition
                    .commit_waits(now)?
                    .awaited_for(REPORTED_AFTER)
                    .collect();
                Some((partition, awaited))
            })
            .collect()
    }

    pub(crate) fn add_metrics(&self, scrape: &mut Scrape) {
        self.disk.add_metrics(scrape);
        let image = self.node.image();
        let help = "Partitions led by this node whose records have not been committed for 3 s.";
        scrape.gauge(
            "stalled_partitions",
            help,
            self.stalled_partitions().len() as u64,
        );
        let help = "1 while this node gets no metadata and sends its clients to other nodes.";
        scrape.gauge(
            "cut_off",
            help,
            u64::from(self.node.health.cut_off_since().is_some()),
        );
        let help = "Brokers that have stepped aside because they hold up the others.";
        let family = scrape.family(MetricType::Gauge, "brokers_aside", help);
        for cause in AsideCause::ALL {
            let count = image
                .brokers()
                .filter(|broker| broker.aside == Some(cause))
                .count();
            family.add(&[("cause", cause.name())], count as u64);
        }
        let help = "Messages from another node that were discarded because they were changed on their way.";
        let family = scrape.family(MetricType::Counter, "corrupt_peer_messages", help);
        for (peer, total) in self.node.peers.corrupt_messages().totals() {
            family.add(&[("peer", &peer.to_string())], total);
        }
        let mut links = self.faulty_links();
        links.retain(|link| image.is_active(NodeId::new(link.peer)));
        scrape.gauge(
            "faulty_links",
            "Links from this node to unfenced nodes that have a fault.",
            links.len() as u64,
        );
        let help = "1 for each link from this node to an unfenced one that has a fault.";
        let family = scrape.family(MetricType::Gauge, "link_fault", help);
        for link in links {
            family.add(
                &[("peer", &link.peer.to_string()), ("reason", &link.reason)],
                1_u64,
            );
        }
    }
}

impl Monitor {
    /// The node that sends its clients enough data to fill a slow link, and more than twice as much as any other node.
    fn busiest(&self, me: NodeId, now: Instant) -> Option<NodeId> {
        // 6 Mbit/s.
        const CLIENT_LOAD_MIN: u64 = 750_000;
        let mut loads: Vec<_> = self
            .reports(me, now)
            .map(|(id, report)| (report.client_bytes_per_second, id))
            .collect();
        loads.sort_unstable();
        let (most, busiest) = loads.pop()?;
        (most >= CLIENT_LOAD_MIN && loads.iter().all(|(load, _)| *load < most / 2))
            .then_some(busiest)
    }

    /// The peers for which this node's commits wait, each with whether they wait most of the time. If either node
    /// stalls by itself, the fault is in that node and not in the link.
    fn slow_links(&self, now: Instant) -> BTreeMap<NodeId, bool> {
        let slow = self.report.health.peers.iter().filter_map(|(id, waits)| {
            let peer = self.peers.get(id)?;
            let commits = waits.commits;
            let mut ends = peer.report(now).into_iter().chain([&self.report]);
            let has_own_stalls =
                ends.any(|end| end.health.own.minute.mean_ms > commits.minute.mean_ms / 4);
            let is_slow = commits.recent.is_stalled || peer.commits.is_intermittent(now);
            (is_slow && !has_own_stalls).then_some((*id, commits.recent.is_stalled))
        });
        slow.collect_btree()
    }

    /// Whether this node's commits have waited about as long for a second peer as for the slowest.
    fn waits_for_several(&self) -> bool {
        let peers = self.report.health.peers.values();
        let means = peers.map(|waits| waits.commits.minute.mean_ms);
        let longest = means.clone().max().unwrap_or(0);
        means.filter(|mean| *mean > longest / 4).count() > 1
    }
}

/// The advice for a link that works, but badly. If neither end leads a partition, no records are replicated over it.
fn avoidance(one: NodeId, other: NodeId) -> String {
    format!(
        "To keep replication off this link, run `chronik cluster maintenance NODE on` for the nodes {} and {}, and \
         `off` after the repair. If all links of one node are slow, stop it if `chronik cluster can-restart` agrees",
        one.min(other),
        one.max(other)
    )
}
