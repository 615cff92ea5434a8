//! The transaction coordinator: transactional ids, served by the runtime from `__transaction_state`.
//!
//! Out of scope: the state machine (`chronik-coordinator`), the request handlers (`api/transactions`), and the sending
//! of markers (`tasks/transaction_markers`).
//!
//! The response to EndTxn is sent once the prepare record is committed. `tasks/transaction_markers.rs` then sends the
//! markers to each partition's leader. After that, the shard appends the record that completes the transaction, and
//! serves the requests that were waiting for the transaction to complete (decision 0025).

mod eviction;
mod marker_source;
mod metrics;

use std::sync::Arc;

use chronik_controller::{MetadataDelta, MetadataImage};
use chronik_coordinator::CoordinatorMemory;
use chronik_coordinator::transaction::{
    ListFilter, ListedTransaction, Operation, Owner, Producer, ProducerRequest, Reply, Request,
    Settings, TransactionMetadata, TransactionShard, TransactionState,
};
use chronik_io::Env;
use chronik_protocol::Str;
use chronik_settings::NodeConfig;
use chronik_types::{
    ErrorCode, Instant, PartitionId, ProducerEpoch, ProducerId, TRANSACTION_STATE, TopicPartition,
    TransactionVersion,
};

pub(crate) use self::marker_source::MarkerSource;
use self::metrics::TransactionMetrics;
use super::CoordinatorRuntime;
use super::served_shard::{ServedShard, ShardEvent};
use crate::replica::manager::ReplicaManager;

/// The transaction coordinator's adapter to the runtime.
pub(crate) struct TransactionCoordinator {
    runtime: CoordinatorRuntime<TransactionShard>,
    pub(crate) metrics: TransactionMetrics,
    /// The earliest time of the next eviction round. The mutex is locked while a round runs.
    next_eviction: tokio::sync::Mutex<Instant>,
}

impl TransactionCoordinator {
    /// `bytes` is the memory budget of all transactional ids.
    pub(crate) fn new(
        env: &Env,
        config: &NodeConfig,
        replicas: Arc<ReplicaManager>,
        bytes: usize,
    ) -> Self {
        let transactions = &config.transactions;
        let settings = Settings {
            timeout_max: transactions.timeout_max,
            abort_retry_interval: transactions.abort_retry_interval,
            id_expiration: transactions.id_expiration,
            id_expiration_check_interval: transactions.id_expiration_check_interval,
            first_epoch: transactions.first_epoch,
            memory: Arc::new(CoordinatorMemory::new(bytes)),
        };
        Self {
            runtime: CoordinatorRuntime::new(env, config.node_id, replicas, settings),
            metrics: TransactionMetrics::default(),
            next_eviction: tokio::sync::Mutex::default(),
        }
    }

    /// The memory budget of all transactional ids.
    pub(crate) fn memory(&self) -> &CoordinatorMemory {
        &self.runtime.settings.memory
    }

    /// The partition of `__transaction_state` that stores a transactional id.
    pub(crate) fn partition_for(
        &self,
        image: &MetadataImage,
        transactional_id: &str,
    ) -> Result<PartitionId, ErrorCode> {
        self.runtime.partition_for(image, transactional_id)
    }

    /// Handles InitProducerId or EndTxn, and returns the producer id and epoch that the producer must use next. Returns
    /// `None`, without changing anything, if the request needs a new producer id.
    pub(crate) async fn update_producer(
        &self,
        image: &MetadataImage,
        request: ProducerRequest,
    ) -> Result<Option<Producer>, ErrorCode> {
        let shard = self.partition_for(image, &request.transactional_id)?;
        if matches!(request.operation, Operation::Init { .. }) {
            Box::pin(self.evict_if_nearly_full()).await;
        }
        match self.submit(shard, Request::Producer(request)).await? {
            Reply::Producer(producer) => Ok(Some(producer)),
            Reply::NeedsProducerId => Ok(None),
            other => unexpected(&other),
        }
    }

    /// Runs [`Operation::Import`]. Returns false if the transactional id has been used in this cluster in the meantime.
    pub(crate) async fn import(
        &self,
        image: &MetadataImage,
        transactional_id: &str,
        import: Operation,
    ) -> Result<bool, ErrorCode> {
        match self.operate(image, transactional_id, import).await? {
            Reply::Imported(is_imported) => Ok(is_imported),
            other => unexpected(&other),
        }
    }

    /// Adds partitions to a producer's transaction, all or none.
    pub(crate) async fn add_partitions(
        &self,
        image: &MetadataImage,
        transactional_id: &str,
        producer: Producer,
        partitions: Vec<TopicPartition>,
        version: TransactionVersion,
    ) -> Result<(), ErrorCode> {
        let add = Operation::Add {
            producer,
            partitions,
            version,
        };
        self.operate(image, transactional_id, add).await.map(drop)
    }

    /// Serves a partition leader's check. Transaction version 1 verifies that each partition is in the producer's
    /// transaction, and version 2 adds the partitions.
    pub(crate) async fn check_partitions(
        &self,
        image: &MetadataImage,
        transactional_id: &str,
        id: ProducerId,
        epoch: ProducerEpoch,
        partitions: &[TopicPartition],
        version: TransactionVersion,
    ) -> Vec<ErrorCode> {
        let count = partitions.len();
        let partitions = partitions.to_vec();
        let producer = Producer { id, epoch };
        let operation = match version {
            TransactionVersion::V1 => Operation::Verify {
                producer,
                partitions,
            },
            TransactionVersion::V2 => Operation::Add {
                producer,
                partitions,
                version,
            },
        };
        let code = |is_verified: bool| {
            if is_verified {
                ErrorCode::None
            } else {
                ErrorCode::InvalidTxnState
            }
        };
        match self.operate(image, transactional_id, operation).await {
            Ok(Reply::Verified(verified)) => verified.into_iter().map(code).collect(),
            Ok(Reply::Done) => vec![ErrorCode::None; count],
            Ok(other) => unexpected(&other),
            Err(code) => vec![code; count],
        }
    }

    /// The committed metadata of a transactional id.
    pub(crate) async fn describe(
        &self,
        image: &MetadataImage,
        transactional_id: Str,
    ) -> Result<TransactionMetadata, ErrorCode> {
        let shard = self.partition_for(image, &transactional_id)?;
        match self
            .submit(shard, Request::Describe(transactional_id))
            .await?
        {
            Reply::Described(metadata) => Ok(*metadata),
            other => unexpected(&other),
        }
    }

    /// The transactional ids that this node coordinates and that match `filter`. Fails while a shard is loading,
    /// because the client would mistake a partial list for a complete one.
    pub(crate) async fn list(
        &self,
        filter: &ListFilter,
    ) -> Result<Vec<ListedTransaction>, ErrorCode> {
        let mut all = Vec::new();
        for shard in self.runtime.shards() {
            match self.submit(shard, Request::List(filter.clone())).await {
                Ok(Reply::Listed(listed)) => all.extend(listed),
                Ok(other) => unexpected(&other),
                Err(ErrorCode::NotCoordinator) => {}
                Err(code) => return Err(code),
            }
        }
        Ok(all)
    }

    /// Loads the partition's log again if the previous load skipped a corrupt range.
    pub(crate) fn reload(
        &self,
        image: &MetadataImage,
        partition: &crate::replica::partition::Partition,
    ) {
        self.runtime.reload(image, partition);
    }

    /// Applies a metadata change after the replica manager has applied it. Called in the order of the metadata log.
    pub(crate) fn apply(&self, image: &MetadataImage, delta: &MetadataDelta) {
        self.runtime.apply(image, delta);
    }

    async fn operate(
        &self,
        image: &MetadataImage,
        transactional_id: &str,
        operation: Operation,
    ) -> Result<Reply, ErrorCode> {
        let request = Request::Producer(ProducerRequest {
            transactional_id: transactional_id.into(),
            operation,
            unused_id: None,
            owner: Owner::default(),
        });
        let shard = self.partition_for(image, transactional_id)?;
        self.submit(shard, request).await
    }

    async fn submit(&self, shard: PartitionId, request: Request) -> Result<Reply, ErrorCode> {
        match self.runtime.submit(shard, request, None).await? {
            Reply::Failed(code) => Err(code),
            Reply::MemoryFull => {
                // Clients retry refused requests, which could flood the log. A refusal is therefore logged only when
                // the number of refusals reaches a power of two.
                let refused = self.metrics.refused_for_memory.inc() + 1;
                if refused.is_power_of_two() {
                    tracing::warn!(
                        event = "transaction_memory_full",
                        refused,
                        "refused a transactional id or partition: the memory for transactions is used up and no id \
                         has been idle long enough to evict it; reuse ids, or raise chronik.memory.budget.bytes"
                    );
                }
                Err(ErrorCode::CoordinatorNotAvailable)
            }
            reply => Ok(reply),
        }
    }
}

fn unexpected(reply: &Reply) -> ! {
    unreachable!("unexpected response from a transaction shard: {reply:?}")
}

impl ServedShard for TransactionShard {
    const TOPIC: &'static str = TRANSACTION_STATE;

    fn records_skipped(&mut self, _offset: chronik_types::Offset) {
        self.note_lost_records();
    }

    fn records_lost(&mut self) {
        self.note_lost_records();
    }

    fn log_event(partition: PartitionId, event: ShardEvent<'_, Self>) {
        match event {
            ShardEvent::Loaded {
                shard,
                records,
                known,
                unreadable,
                took,
            } => {
                let states = TransactionState::ALL.into_iter();
                let open = states.filter(|state| state.is_open());
                let open: usize = open.map(|state| shard.count(state)).sum();
                tracing::info!(
                    event = "transaction_shard_loaded",
                    %partition,
                    records,
                    known,
                    unreadable,
                    open,
                    ms = took.as_millis(),
                    "transaction coordinator loaded a partition of __transaction_state"
                );
            }
            ShardEvent::Abandoned => {
                tracing::info!(
                    event = "transaction_shard_abandoned",
                    %partition,
                    "this node is no longer the transaction coordinator for a partition of __transaction_state"
                );
            }
            ShardEvent::Unusable { offset } => {
                tracing::error!(
                    event = "transaction_shard_unusable",
                    %partition,
                    %offset,
                    "this replica of __transaction_state is corrupt; an intact replica will take over as transaction \
                     coordinator"
                );
            }
            ShardEvent::Unread { offset, error } => {
                tracing::error!(
                    event = "transaction_shard_unread",
                    %partition,
                    %offset,
                    %error,
                    "cannot read a partition of __transaction_state; retrying"
                );
            }
            ShardEvent::Damaged { offset, next } => {
                tracing::error!(
                    event = "transaction_shard_damaged",
                    %partition,
                    %offset,
                    %next,
                    "skipped a corrupt range of __transaction_state; check for hanging transactions with `chronik \
                     txn find-hanging`"
                );
            }
            ShardEvent::Unreadable { error } => {
                tracing::warn!(
                    event = "transaction_record_unreadable",
                    %partition,
                    %error,
                    "skipped an unreadable record of __transaction_state"
                );
            }
            ShardEvent::AppendFailed { reason } => {
                tracing::warn!(
                    event = "transaction_append_failed",
                    %partition,
                    ?reason,
                    "cannot append to __transaction_state; the transaction's state is unchanged"
                );
            }
        }
    }
}
