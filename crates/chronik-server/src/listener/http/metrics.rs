//! The `/metrics` page: reads the node's state and passes it to `telemetry`.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chronik_io::{ProcessUsage, task};
use chronik_metrics::Scrape;
use chronik_types::{Timestamp, TopicId};
use prometheus_client::metrics::MetricType;

use crate::broker::{Broker, budget_usage};
use crate::services::Services;
use crate::telemetry::metrics::PartitionCounts;
use crate::telemetry::{log_metrics, process_metrics, stalls};

/// The media type of the output of `prometheus-client`.
pub(super) const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// As in Kafka, a transaction counts as late once it has been idle for the maximum transaction timeout plus this
/// margin.
const LATE_TRANSACTION_MARGIN: Duration = Duration::from_secs(300);

pub(super) async fn render(node: &Services) -> String {
    let mut scrape = Scrape::default();
    add_partitions(&mut scrape, node);
    add_open_transactions(&mut scrape, node);
    add_replication(&mut scrape, node);
    add_resources(&mut scrape, node);
    budget_usage::add_metrics(&mut scrape, &node.budget_usage().await);
    node.security.quotas.add_metrics(&mut scrape);
    log_metrics::add(&mut scrape, &node.replicas.logs().stats());
    log_metrics::add_integrity(&mut scrape, &node.replicas.logs().integrity_stats());
    node.groups.add_metrics(&mut scrape).await;
    let broker: &Broker = node;
    node.groups
        .add_lags(&mut scrape, &node.image(), broker)
        .await;
    node.diagnostics.add_metrics(&mut scrape);
    node.cluster_health.add_metrics(&mut scrape);
    node.shares.add_metrics(&mut scrape);
    node.remote.add_metrics(&mut scrape);
    node.tables.add_metrics(&mut scrape);
    node.transactions.add_metrics(&mut scrape).await;
    node.registry.add_metrics(&mut scrape).await;
    node.image_age().add_metrics(&mut scrape);
    node.security.tls.add_metrics(&mut scrape);
    stalls::add_metrics(&mut scrape, &node.env);
    node.security.sasl.metrics.add_metrics(&mut scrape);
    let usage = task::blocking(ProcessUsage::read).await;
    process_metrics::render(&usage, chronik_io::open_files_max()) + &node.metrics.render(scrape)
}

fn add_partitions(scrape: &mut Scrape, node: &Broker) {
    let partitions = node.replicas.all();
    let counts = PartitionCounts::of(&node.image(), node.config.node_id);
    let is_controller = node.quorum.is_led_here();
    scrape.gauge(
        "partitions",
        "Partition replicas on this node.",
        partitions.len(),
    );
    scrape.gauge(
        "partitions_led",
        "Partitions that this node leads.",
        counts.led,
    );
    let help = "Partitions led by this node whose ISR lacks a replica.";
    scrape.gauge("partitions_under_replicated", help, counts.under_replicated);
    let help = "Partitions led by this node whose ISR is below min.insync.replicas.";
    scrape.gauge("partitions_under_min_isr", help, counts.under_min_isr);
    let help = "Partitions led by this node that have a reassignment in progress.";
    scrape.gauge("partitions_reassigning", help, counts.reassigning);
    let help = "Partitions of the cluster without a leader; 0 on all nodes but the controller.";
    scrape.gauge(
        "partitions_offline",
        help,
        if is_controller { counts.offline } else { 0 },
    );
    let help = "1 on the active controller, else 0.";
    scrape.gauge("active_controller", help, u64::from(is_controller));
    let controlled = is_controller.then(|| node.image());
    let help = "Moves of cluster operations that are queued or running; 0 on all nodes but the controller.";
    let planned = controlled.as_ref().map(|image| image.planned_move_count());
    scrape.gauge("moves_planned", help, planned.unwrap_or(0));
    let help = "Nodes that are drained or being drained; 0 on all nodes but the controller.";
    let draining = controlled.map(|image| image.draining_nodes().count());
    scrape.gauge("nodes_draining", help, draining.unwrap_or(0));

    let mut sizes: BTreeMap<TopicId, [u64; 2]> = BTreeMap::new();
    for partition in &partitions {
        let (topic, _) = partition.key();
        let [local, remote] = sizes.entry(topic).or_default();
        *local += partition.size_bytes();
        *remote += partition.manifest().map_or(0, |manifest| manifest.bytes());
    }
    scrape.gauge(
        "log_size_bytes",
        "Bytes of all partition logs.",
        sizes.values().map(|[local, _]| local).sum::<u64>(),
    );
    node.replicas.traffic().add_metrics(scrape, &sizes);
}

fn add_open_transactions(scrape: &mut Scrape, node: &Broker) {
    let idle_max = node.config.transactions.timeout_max + LATE_TRANSACTION_MARGIN;
    let idle_ms_max = i64::try_from(idle_max.as_millis()).unwrap_or(i64::MAX);
    let now = node.env.clock.wall().as_millis();
    let late_since = Timestamp::from_millis(now.saturating_sub(idle_ms_max));
    let mut lag_max = 0;
    let mut late = 0;
    for partition in node.replicas.live() {
        if let Ok(positions) = partition.positions(None) {
            let lag = positions.high_watermark.get() - positions.stable.last_stable_offset.get();
            lag_max = lag_max.max(u64::try_from(lag).unwrap_or(0));
            late += u64::from(partition.has_transaction_idle_since(late_since));
        }
    }
    let help = "The most offsets by which a partition led by this node has its last stable offset behind its high \
                watermark.";
    scrape.gauge("last_stable_offset_lag_max", help, lag_max);
    let help = "Partitions led by this node with a transaction that is open long after transaction.max.timeout.ms.";
    scrape.gauge("partitions_with_late_transactions", help, late);
}

fn add_replication(scrape: &mut Scrape, node: &Broker) {
    let replication = node.replicas.replication();
    replication.changes.add_metrics(scrape);
    let help = "Requests and responses between this node as a leader and its followers.";
    scrape
        .family(MetricType::Counter, "replication_messages", help)
        .add(&[], replication.messages.load(Ordering::Relaxed));
    replication.throttles.add_metrics(scrape);
    let partitions = node.replicas.all();
    let held = partitions.iter().filter(|p| p.is_removal_held()).count();
    let help = "Partitions led by this node that keep tombstones and transaction markers for a replica outside \
                the ISR.";
    scrape.gauge("partitions_removal_held", help, held);
    let rebuilding = partitions.iter().filter(|p| p.is_rebuilding()).count();
    let help = "Replicas on this node that are being rebuilt and still have their old log.";
    scrape.gauge("replicas_rebuilding", help, rebuilding);
    super::follower_lag::add_metrics(scrape, node);
    let help =
        "This node's chronik.moves.bytes.per.second; the largest integer if it is unlimited.";
    scrape.gauge("move_rate_limit_bytes", help, node.move_rate());
}

fn add_resources(scrape: &mut Scrape, node: &Broker) {
    let available = node.disk_space.latest().map_or(0, |space| space.available);
    let help = "Free bytes on the data directory's filesystem.";
    scrape.gauge("disk_available_bytes", help, available);
    let help = "1 while this node deletes nothing by time, because its clock is not known to agree with the voters'.";
    let is_suspended = node.env.clock.trusted_wall().is_none();
    scrape.gauge("time_deletion_suspended", help, u64::from(is_suspended));
    let help = "Memory budget for requests.";
    scrape.gauge("memory_budget_bytes", help, node.budgets.requests.total());
    let help = "Memory reserved for requests.";
    scrape.gauge(
        "memory_budget_used_bytes",
        help,
        node.budgets.requests.used(),
    );
    let help = "Memory reserved for the bodies of produce requests over HTTP.";
    scrape.gauge(
        "http_body_budget_used_bytes",
        help,
        node.budgets.http_bodies.used(),
    );
    let help = "Memory reserved for responses.";
    scrape.gauge("reply_budget_used_bytes", help, node.budgets.replies.used());
    scrape.gauge(
        "fetch_sessions",
        "Open fetch sessions.",
        node.fetch_sessions.count(),
    );
}
