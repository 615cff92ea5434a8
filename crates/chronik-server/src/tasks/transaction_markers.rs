//! Writes the markers of the transactions that this node's coordinator has prepared.
//!
//! ```text
//! shard ─ prepare record committed ─► MarkerQueue ─ batch per leader ─► Broker::write_markers
//!   ▲                                                                          │
//!   └───────────────────── every partition has its marker ◄────────────────────┘
//! ```
//!
//! Upholds invariant I8: a marker is abandoned only if its partition was deleted, or if a newer coordinator or producer
//! epoch has taken over. Out of scope: batching and backoff, which the queue does.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_controller::MetadataImage;
use chronik_coordinator::transaction::{
    Destination, EndCause, MarkerBatch, MarkerKey, MarkerQueue, PreparedTransaction,
};
use chronik_types::{ErrorCode, NodeId, TopicPartition, TransactionMarker, TransactionResult};
use tokio::task::JoinSet;

use crate::broker::Broker;
use crate::coordinator::MarkerSource;

/// The result of one of the sender's background tasks.
enum Event {
    /// The source number of a coordinator shard, and the shard's next prepared transactions. The second field is `None`
    /// if the shard has stopped.
    Prepared(u64, Option<Vec<PreparedTransaction>>),
    Sent(MarkerBatch, Vec<ErrorCode>),
    Completed,
}

struct MarkerSender {
    node: Arc<Broker>,
    queue: MarkerQueue,
    /// The coordinator shards that this node serves, keyed by their source number in [`MarkerKey`].
    sources: BTreeMap<u64, MarkerSource>,
    last_source: u64,
    events: JoinSet<Event>,
}

/// Runs until the node stops.
pub(crate) async fn run(node: Arc<Broker>) {
    let mut images = node.image.clone();
    let clock = node.env.clock.clone();
    let mut sender = MarkerSender {
        node,
        queue: MarkerQueue::default(),
        sources: BTreeMap::new(),
        last_source: 0,
        events: JoinSet::new(),
    };
    sender.follow_metadata();
    loop {
        sender.dispatch();
        let retry = sender.queue.next_deadline();
        tokio::select! {
            biased;
            changed = images.changed() => match changed {
                Ok(()) => sender.follow_metadata(),
                // The node is shutting down.
                Err(_) => std::future::pending::<()>().await,
            },
            Some(joined) = sender.events.join_next() => match joined {
                Ok(event) => sender.handle(event),
                Err(error) => assert!(error.is_cancelled(), "a marker task failed: {error}"),
            },
            () = clock.sleep_until(retry.unwrap_or_default()), if retry.is_some() => {}
        }
    }
}

impl MarkerSender {
    /// Updates `sources` to the coordinator shards that this node serves. The list of shards is up to date, because the
    /// coordinator applies a metadata change before its image is published.
    fn follow_metadata(&mut self) {
        let served = self.node.transactions.marker_sources();
        self.sources.retain(|number, source| {
            let is_served = served.contains(source);
            if !is_served {
                self.queue.cancel(*number);
            }
            is_served
        });
        for source in served {
            if !self.sources.values().any(|known| *known == source) {
                self.last_source += 1;
                self.sources.insert(self.last_source, source.clone());
                self.take_prepared(self.last_source, source, 0);
            }
        }
        self.queue.metadata_changed();
    }

    fn take_prepared(&mut self, number: u64, source: MarkerSource, after: u64) {
        self.events
            .spawn(async move { Event::Prepared(number, source.take(after).await) });
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Prepared(number, Some(transactions)) => self.add(number, transactions),
            Event::Prepared(number, None) => {
                self.queue.cancel(number);
                // Refresh the sources, because the shard may have been reloaded after a repair. A reloaded shard has a
                // new handle.
                self.follow_metadata();
            }
            Event::Sent(batch, codes) => {
                let retries = self.queue.finish(self.node.env.clock.now(), batch, &codes);
                let metrics = &self.node.transactions.metrics;
                metrics.marker_retries.inc_by(retries as u64);
            }
            Event::Completed => {}
        }
    }

    fn add(&mut self, number: u64, transactions: Vec<PreparedTransaction>) {
        let (Some(source), Some(last)) = (self.sources.get(&number), transactions.last()) else {
            return;
        };
        let coordinator_epoch = source.coordinator_epoch.get();
        self.take_prepared(number, source.clone(), last.sequence);
        let is_timed = self
            .node
            .image()
            .has_level(chronik_types::ChronikVersion::SafeDefaults);
        for transaction in transactions {
            self.report(&transaction);
            let key = MarkerKey {
                source: number,
                sequence: transaction.sequence,
            };
            let marker = TransactionMarker {
                producer_id: transaction.producer.id,
                producer_epoch: transaction.producer.epoch,
                coordinator_epoch,
                result: transaction.result,
                version: transaction.version,
                decided_at: is_timed.then_some(transaction.decided_at),
            };
            self.queue.add(key, marker, transaction.partitions);
        }
    }

    /// Counts and logs a transaction's result, now that it is durable.
    fn report(&self, transaction: &PreparedTransaction) {
        let metrics = &self.node.transactions.metrics;
        let transactional_id = transaction.transactional_id.as_str();
        let producer_id = transaction.producer.id;
        let partitions = transaction.partitions.len();
        match transaction.cause {
            // The coordinator that prepared the transaction has already counted it.
            EndCause::Loaded => return,
            EndCause::Requested => {}
            EndCause::TimedOut => {
                metrics.timeouts.inc();
                tracing::warn!(
                    event = "transaction_timed_out",
                    transactional_id,
                    %producer_id,
                    partitions,
                    "aborted a transaction that was open for longer than its transaction.timeout.ms"
                );
            }
            EndCause::Fenced => {
                tracing::info!(
                    event = "transaction_fenced",
                    transactional_id,
                    %producer_id,
                    partitions,
                    "aborted an open transaction because its transactional id was initialized again"
                );
            }
        }
        match transaction.result {
            TransactionResult::Commit => metrics.commits.inc(),
            TransactionResult::Abort => metrics.aborts.inc(),
        };
    }

    /// Sends the marker batches that are ready, and completes the transactions whose markers are all written.
    fn dispatch(&mut self) {
        let image = self.node.image();
        let now = self.node.env.clock.now();
        for batch in self.queue.take_batches(now, |p| route(&image, p)) {
            let node = Arc::clone(&self.node);
            self.events.spawn(async move {
                let trashed = markers_for_trash(&node.image(), &batch);
                let mut codes = match batch.destination() {
                    Destination::Leader(leader) => send(&node, leader, &batch).await,
                    Destination::Deleted => confirm_deleted(&node, &batch).await,
                };
                let mut is_done = trashed == markers_for_trash(&node.image(), &batch);
                for (leader, markers) in trashed {
                    let codes = node.write_markers(leader, &markers).await.concat();
                    is_done &= !codes.iter().any(|code| code.is_retriable());
                }
                if !is_done {
                    codes.clear();
                }
                Event::Sent(batch, codes)
            });
        }
        for key in self.queue.take_written() {
            if let Some(source) = self.sources.get(&key.source).cloned() {
                self.events.spawn(async move {
                    source.complete(key.sequence).await;
                    Event::Completed
                });
            }
        }
        let pending = i64::try_from(self.queue.pending()).unwrap_or(i64::MAX);
        self.node.transactions.metrics.markers_pending.set(pending);
    }
}

/// The markers for the topics in the trash that had the names of a batch's topics, by leader. A transaction may have
/// written to them before their deletion. A partition without a leader is skipped, so that it holds up no transaction.
fn markers_for_trash(
    image: &MetadataImage,
    batch: &MarkerBatch,
) -> BTreeMap<NodeId, Vec<(TransactionMarker, Vec<TopicPartition>)>> {
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    if image.trash().next().is_none() {
        return by_leader;
    }
    for (marker, partitions) in batch.markers() {
        for TopicPartition { topic, partition } in &partitions {
            for trashed in image.trashed_topics(topic) {
                let hidden = TopicPartition {
                    topic: trashed.name.clone(),
                    partition: *partition,
                };
                if let Some(leader) = trashed.partition(*partition).and_then(|state| state.leader) {
                    let markers = by_leader.entry(leader).or_default();
                    markers.push((marker, vec![hidden]));
                }
            }
        }
    }
    by_leader
}

fn route(image: &MetadataImage, partition: &TopicPartition) -> Option<Destination> {
    let topic = image.topic(partition.topic.as_str());
    match topic.and_then(|topic| topic.partition(partition.partition)) {
        Some(registration) => registration.leader.map(Destination::Leader),
        None => Some(Destination::Deleted),
    }
}

/// Sends a batch of markers to a leader. The request is abandoned once that node leads none of the batch's partitions,
/// because an unresponsive node would otherwise hold up the markers until the request times out.
async fn send(node: &Arc<Broker>, leader: NodeId, batch: &MarkerBatch) -> Vec<ErrorCode> {
    let markers = batch.markers();
    let mut images = node.image.clone();
    let deposed = async {
        let destination = Some(Destination::Leader(leader));
        let changed = images.wait_for(|image| {
            let mut partitions = batch.partitions();
            partitions.all(|partition| route(image, partition) != destination)
        });
        changed.await.is_ok()
    };
    let codes = tokio::select! {
        biased;
        codes = node.write_markers(leader, &markers) => codes.concat(),
        true = deposed => Vec::new(),
    };
    let mut results = batch.partitions().zip(&codes);
    if let Some((partition, _)) = results.find(|(_, c)| **c == ErrorCode::InvalidProducerEpoch) {
        tracing::warn!(
            event = "transaction_marker_refused",
            %partition,
            "a partition refused a transaction marker because it has a later epoch of the producer"
        );
    }
    codes
}

/// Confirms that the partitions of a marker batch were deleted. A partition can also be missing from this node's
/// metadata because it is new and the metadata lags. So a partition counts as deleted only if it is still missing after
/// a read barrier.
async fn confirm_deleted(node: &Arc<Broker>, batch: &MarkerBatch) -> Vec<ErrorCode> {
    if !node.confirm_metadata().await {
        return Vec::new();
    }
    let image = node.image();
    let codes = batch.partitions().map(|p| match route(&image, p) {
        Some(Destination::Deleted) => ErrorCode::None,
        Some(Destination::Leader(_)) | None => ErrorCode::NotLeaderOrFollower,
    });
    codes.collect()
}
