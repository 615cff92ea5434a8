//! The schema registry on the leader of `_schemas`.
//!
//! ```text
//! permit ─► committed snapshot ─► decide on a blocking thread ─► append, if the log has not grown ─► commit
//! ```
//! One write runs at a time. Nothing is loaded unless the registry owns the topic.
//! Out of scope: the REST API (`chronik-registry`), HTTP (`listener/http/registry`) and forwarding (`registry`).

pub(crate) mod interface;
mod shard;

use std::sync::Arc;

use chronik_controller::MetadataImage;
use chronik_coordinator::{AppendFailed, Record};
use chronik_io::sync::Mutex;
use chronik_io::{Env, task};
use chronik_settings::NodeConfig;
use chronik_types::{Instant, Offset, PartitionId, TopicId};
use tokio::sync::Semaphore;

use self::interface::{
    RegistryAccess, RegistryEnvironment, RegistryRequest, RegistryResponse, RegistrySize,
    SchemaRegistry, SchemaUse, SchemaVerdict,
};
use self::shard::{RegistryShard, Reply, Request, Snapshot};
use super::{CoordinatorRuntime, load};
use crate::replica::manager::ReplicaManager;
use crate::replica::partition::Partition;

/// The only partition of `_schemas`.
pub(crate) const PARTITION: PartitionId = PartitionId::new(0);

/// The most GET requests that are handled concurrently.
const READS_MAX: usize = 4;
/// The most schema ids of produced records that are checked concurrently.
const ID_CHECKS_MAX: usize = 2;
/// The maximum total size of the records in one batch. It leaves room for the batch header within the topic's
/// `max.message.bytes`.
const BATCH_BYTES_MAX: usize = (1 << 20) - 128;
/// An upper bound on a record's size in a batch, excluding its key and value.
const RECORD_OVERHEAD_BYTES: usize = 32;

/// Why a request has no response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unserved {
    /// The node does not lead `_schemas`, or is still loading it. Nothing was written.
    NotLeader,
    /// The request's records may or may not be committed.
    UnknownOutcome,
}

/// Serves the registry's requests while this node leads `_schemas`.
pub(crate) struct RegistryCoordinator {
    runtime: CoordinatorRuntime<RegistryShard>,
    /// The topic that the registry owns. Locked while the shard is started or stopped.
    topic: Mutex<Option<TopicId>>,
    /// How many times the registry's topic may have lost records. The count is updated before a shard starts, so that
    /// it includes every loss that affects the records that the shard loads.
    losses: Mutex<u32>,
    /// The memory limit of the state.
    bytes_max: usize,
    writes: Arc<Semaphore>,
    /// Permits for lookups and compatibility checks. These requests parse schemas, which is slow. They do not share the
    /// `reads` permits, so that they cannot delay the GET requests of consumers.
    checks: Arc<Semaphore>,
    reads: Arc<Semaphore>,
    /// Permits for schema id checks. Producers wait for these checks, so the checks have their own permits and do not
    /// queue behind HTTP requests.
    id_checks: Arc<Semaphore>,
}

impl RegistryCoordinator {
    pub(crate) fn new(
        env: &Env,
        config: &NodeConfig,
        replicas: Arc<ReplicaManager>,
        registry: Arc<dyn SchemaRegistry>,
        bytes_max: usize,
    ) -> Self {
        Self {
            runtime: CoordinatorRuntime::new(env, config.node_id, replicas, registry),
            topic: Mutex::default(),
            losses: Mutex::default(),
            bytes_max,
            writes: Arc::new(Semaphore::new(1)),
            checks: Arc::new(Semaphore::new(1)),
            reads: Arc::new(Semaphore::new(READS_MAX)),
            id_checks: Arc::new(Semaphore::new(ID_CHECKS_MAX)),
        }
    }

    /// The registry implementation.
    pub(crate) fn code(&self) -> &Arc<dyn SchemaRegistry> {
        &self.runtime.settings
    }

    /// Returns the size of the registry's state, and whether the registry refuses changes. Returns `None` unless this
    /// node is the leader and has loaded the state.
    pub(crate) async fn status(&self) -> Option<(RegistrySize, bool)> {
        let status = |shard: &RegistryShard| {
            let state = shard.state();
            (state.size(), state.write_block().is_some())
        };
        self.runtime.read_state(PARTITION, status).await.ok()
    }

    /// Checks the schema id in `usage`, if there is one. Also returns an offset that changes whenever an id may have
    /// been removed from a subject. The caller may cache an accepted id while that offset stays the same.
    pub(crate) async fn check_id(
        &self,
        usage: Option<SchemaUse>,
    ) -> Result<(Offset, SchemaVerdict), Unserved> {
        let Snapshot { state, changed, .. } = self.snapshot(self.read_request()).await?;
        let Some(usage) = usage else {
            return Ok((changed, Ok(None)));
        };
        let permit = Arc::clone(&self.id_checks).acquire_owned().await;
        let verdict = task::blocking(move || {
            let _permit = permit;
            state.check_id(&usage)
        });
        Ok((changed, verdict.await))
    }

    /// Reads the topic's records until `deadline` at the latest. Returns the reason why the registry should not take
    /// over the topic, if those records give one.
    pub(crate) async fn inspect(
        &self,
        topic: TopicId,
        deadline: Instant,
    ) -> Result<Option<String>, Unserved> {
        let _permit = self.checks.acquire().await;
        let partition = self.runtime.replicas.get(topic, PARTITION);
        let partition = partition.map_err(|_| Unserved::NotLeader)?;
        let clock = &self.runtime.env.clock;
        let code = Arc::clone(self.code());
        let shard = load::inspect::<RegistryShard>(clock, &partition, code, deadline).await;
        Ok(shard.ok_or(Unserved::NotLeader)?.state().handover_block())
    }

    /// A request's action and the permission that it needs.
    pub(crate) fn access(&self, request: &RegistryRequest) -> RegistryAccess {
        self.runtime.settings.access(request)
    }

    /// Returns the response that an empty registry would give, or `None` if the request would append records.
    pub(crate) async fn serve_empty(
        &self,
        request: RegistryRequest,
        environment: RegistryEnvironment,
    ) -> Option<RegistryResponse> {
        let permit = Arc::clone(&self.checks).acquire_owned().await;
        let state = self.runtime.settings.empty_state();
        let now = self.runtime.env.clock.wall();
        task::blocking(move || {
            let _permit = permit;
            let (response, records) = state.handle(&request, now, &environment);
            records.is_empty().then_some(response)
        })
        .await
    }

    /// Applies a metadata change after the replica manager has applied it. Called in the order of the metadata log.
    pub(crate) fn apply(&self, image: &MetadataImage) {
        let owned = image.registry_topic().map(|topic| topic.id);
        let mut topic = self.topic.lock();
        if std::mem::replace(&mut *topic, owned) != owned {
            self.runtime.shards.write().clear();
            self.runtime.lock_warm().clear();
        }
        if let Some(id) = owned {
            // A forced promotion has lost the schemas that were not copied yet.
            let is_recovered = image
                .registry_topic()
                .and_then(|topic| image.kept_until(&topic.name))
                .is_some();
            let losses = image
                .record_losses(id, PARTITION)
                .map_or(0, |losses| losses.count);
            *self.losses.lock() = losses.saturating_add(is_recovered.into());
            self.runtime.apply_partition(image, id, PARTITION);
        }
    }

    /// Loads this partition's log again if the previous load skipped a corrupt range.
    pub(crate) fn reload(&self, image: &MetadataImage, partition: &Partition) {
        self.runtime.reload(image, partition);
    }

    /// Serves a request. The caller must already have checked the user's permission. If the caller cancels, a queued
    /// request is dropped, but a request that has started keeps its permit until it finishes.
    pub(crate) async fn serve(
        self: &Arc<Self>,
        image: Arc<MetadataImage>,
        request: RegistryRequest,
        environment: RegistryEnvironment,
    ) -> Result<RegistryResponse, Unserved> {
        let writes = self.access(&request).writes;
        let permits = match (writes, request.method.as_str()) {
            (true, _) => &self.writes,
            (false, "GET") => &self.reads,
            (false, _) => &self.checks,
        };
        let permit = Arc::clone(permits).acquire_owned().await;
        let this = Arc::clone(self);
        task::detached(async move {
            let _permit = permit;
            this.decide(&image, request, environment, writes).await
        })
        .await
    }

    async fn decide(
        &self,
        image: &MetadataImage,
        request: RegistryRequest,
        environment: RegistryEnvironment,
        writes: bool,
    ) -> Result<RegistryResponse, Unserved> {
        let wanted = if writes {
            Request::Snapshot
        } else {
            self.read_request()
        };
        let Snapshot { state, end, .. } = self.snapshot(wanted).await?;
        if writes && self.reload_if_behind(image, end) {
            return Err(Unserved::NotLeader);
        }
        let is_full = state.size().bytes > self.bytes_max && request.method != "DELETE";
        let now = self.runtime.env.clock.wall();
        let losses = *self.losses.lock();
        let topic = self.topic.lock().filter(|_| writes && losses > 0);
        let skips = topic.map_or_else(Vec::new, |topic| state.skip_lost_ids(topic, losses));
        let (response, records) =
            task::blocking(move || state.handle(&request, now, &environment)).await;
        if records.is_empty() {
            return Ok(response);
        }
        assert!(writes, "a request that only reads has produced records");
        if is_full {
            let text = "The registry's memory is used up; delete schemas permanently, or raise \
                        chronik.memory.budget.bytes";
            return Ok(RegistryResponse::error(500, 50001, text));
        }
        if !skips.is_empty() {
            // Lost records may have assigned schema ids, and `skips` advances the next id past those ids. Append only
            // `skips`, and then return `NotLeader` to make the caller retry. The retried request gets an id above the
            // skipped ids.
            let failure = self
                .append(end, skips)
                .await
                .map_err(|_| Unserved::NotLeader)?;
            return failure.ok_or(Unserved::NotLeader);
        }
        Ok(self.append(end, records).await?.unwrap_or(response))
    }

    /// Returns the shard request for a read-only snapshot. It selects the state at the high watermark, so that the read
    /// does not wait for an uncommitted change.
    fn read_request(&self) -> Request {
        let topic = *self.topic.lock();
        let held = topic.and_then(|id| self.runtime.replicas.get(id, PARTITION).ok());
        let positions = held.and_then(|held| held.positions(None).ok());
        positions.map_or(Request::Snapshot, |at| Request::Read(at.high_watermark))
    }

    async fn snapshot(&self, request: Request) -> Result<Snapshot, Unserved> {
        match self.runtime.submit(PARTITION, request, None).await {
            Ok(Reply::Snapshot(snapshot)) => Ok(snapshot),
            Ok(_) | Err(_) => Err(Unserved::NotLeader),
        }
    }

    /// Loads the log again if the log has records that the state lacks. Such records can exist because a produce
    /// request or a transaction marker can still arrive just after the registry has taken over the topic.
    fn reload_if_behind(&self, image: &MetadataImage, end: Offset) -> bool {
        let topic = self.topic.lock();
        let Some(id) = *topic else { return true };
        let held = self.runtime.replicas.get(id, PARTITION);
        if held.is_ok_and(|held| held.log_offsets().log_end == end) {
            return false;
        }
        if self.runtime.shards.write().remove(&PARTITION).is_some() {
            self.runtime.apply_partition(image, id, PARTITION);
        }
        true
    }

    /// Appends the records. Returns `None` once all are committed, or an error response if they cannot be written.
    async fn append(
        &self,
        mut end: Offset,
        records: Vec<Record>,
    ) -> Result<Option<RegistryResponse>, Unserved> {
        let mut unserved = Unserved::NotLeader;
        for batch in batches(records) {
            let request = Request::Append(end, batch);
            match self.runtime.submit(PARTITION, request, None).await {
                Ok(Reply::Appended(next)) => end = next,
                Ok(Reply::Stale | Reply::Failed(AppendFailed::NotLeader)) => return Err(unserved),
                Ok(Reply::Failed(failed)) => {
                    let text = format!("Cannot write to _schemas: {}", cause(failed));
                    return Ok(Some(RegistryResponse::error(500, 50001, &text)));
                }
                Ok(Reply::Snapshot(..)) | Err(_) => return Err(Unserved::UnknownOutcome),
            }
            unserved = Unserved::UnknownOutcome;
        }
        Ok(None)
    }
}

fn batches(records: Vec<Record>) -> Vec<Vec<Record>> {
    let mut batches = Vec::<Vec<Record>>::new();
    let mut free = 0;
    for record in records {
        let value = record.value.as_ref().map_or(0, bytes::Bytes::len);
        let size = RECORD_OVERHEAD_BYTES + record.key.len() + value;
        match batches.last_mut() {
            Some(batch) if size <= free => batch.push(record),
            _ => {
                batches.push(vec![record]);
                free = BATCH_BYTES_MAX;
            }
        }
        free = free.saturating_sub(size);
    }
    batches
}

const fn cause(failed: AppendFailed) -> &'static str {
    match failed {
        AppendFailed::NotEnoughReplicas => "fewer replicas are in sync than min.insync.replicas",
        AppendFailed::Storage => "the leader's disk is full or has failed",
        AppendFailed::TooLarge => "the record is too large",
        AppendFailed::UnknownTopicOrPartition
        | AppendFailed::TimedOut
        | AppendFailed::NotLeader
        | AppendFailed::Rejected(_)
        | AppendFailed::Other => "the log of its leader has the cause",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_that_exceed_a_batch_are_split_in_order() {
        let record = |bytes: usize| Record {
            key: vec![0; bytes].into(),
            value: None,
        };
        let records = [600_000, 400_000, 100_000, 1, 1_040_000].map(record);
        let sizes = |batch: Vec<Record>| batch.iter().map(|record| record.key.len()).collect();
        let split: Vec<Vec<_>> = batches(records.to_vec()).into_iter().map(sizes).collect();
        assert_eq!(
            split,
            [vec![600_000, 400_000], vec![100_000, 1], vec![1_040_000]]
        );
    }
}
