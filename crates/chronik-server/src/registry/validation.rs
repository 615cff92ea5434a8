//! Checks a produced batch against the schema registry, before it is appended.
//!
//! ```text
//! ids, from the validator ─► cache or lookup ─┬─ all accepted, no payload validation ─► append
//!                                             └─► second pass: decode payloads, list the bad records
//! ```
//! The Produce request waits for the check, so no later batch of its connection overtakes it.
//! Upholds invariant I14: the second pass has its own threads and codec memory. If too many bytes are
//! already waiting, further requests are refused, so that request memory stays available to other topics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_io::sync::Mutex;
use chronik_io::{Clock, Env, task};
use chronik_log::CodecPool;
use chronik_protocol::{
    BatchError, CodecLimits, Excerpt, RecordContents, inspect_contents, read_demand,
};
use chronik_settings::topic::SchemaRules;
use chronik_types::{Instant, TopicId, TopicName};
use tokio::sync::Semaphore;

use super::Registry;
use super::cache::{CacheKey, SchemaCache};
use super::lookup::{Resolved, Unreachable};
use super::turns::{Admitted, ValidationScheduler};
use crate::coordinator::registry::interface::Rejection;
use crate::replica::validator::schema_ids::{IDS, RecordPart, SCHEMAS_MAX, SchemaId, UsedSchemas};
use crate::replica::validator::{Allowance, RecordError, Rejected};

/// The most concurrent lookups on a node.
const LOOKUPS_MAX: usize = 4;
/// How long a batch is checked before it yields its thread to other batches.
const SLICE: Duration = Duration::from_millis(20);
/// Once this many schema ids of a batch have been refused, the batch's remaining ids are not looked up.
const REFUSALS_MAX: usize = 8;
/// The length limit of a record's error message, which may quote the record.
const REASON_CHARS_MAX: usize = 500;

const UNREACHABLE: Rejected = Rejected::SchemasUnchecked("the leader of _schemas is not available");
const BUSY: Rejected = Rejected::SchemasUnchecked("too many requests are waiting for validation");

/// The state of schema validation on a node. It runs no task, and allocates memory only when topics use it.
pub(super) struct SchemaValidation {
    pub(super) cache: Mutex<SchemaCache>,
    /// Held while the cache's generation is checked.
    pub(super) checking: Arc<Semaphore>,
    pub(super) lookups: Semaphore,
    codecs: CodecPool,
    turns: Arc<ValidationScheduler>,
}

impl SchemaValidation {
    /// Creates the state. `bytes` is the memory limit that applies separately to the cache, the codecs and the waiting
    /// requests.
    pub(super) fn new(env: &Env, bytes: usize) -> Self {
        Self {
            cache: Mutex::new(SchemaCache::new(bytes)),
            checking: Arc::new(Semaphore::new(1)),
            lookups: Semaphore::new(LOOKUPS_MAX),
            codecs: CodecPool::new(env.clock.clone(), env.waits.clone(), bytes),
            turns: ValidationScheduler::new(bytes),
        }
    }
}

/// The topic of a batch.
#[derive(Clone, Copy)]
pub(crate) struct ValidatedTopic<'a> {
    pub(crate) id: TopicId,
    pub(crate) name: &'a TopicName,
    /// The schema context, or `None` for the default context.
    pub(crate) context: &'a Option<Arc<str>>,
}

impl Registry {
    /// Checks that every record of the batch has a valid schema.
    pub(crate) async fn validate_schemas(
        self: &Arc<Self>,
        topic: ValidatedTopic<'_>,
        batch: &Bytes,
        used: &UsedSchemas,
        allowance: &mut Allowance,
    ) -> Result<(), Rejected> {
        let checked = self.check_schemas(topic, batch, used, allowance).await;
        checked.inspect_err(|rejected| {
            allowance.errors = allowance
                .errors
                .saturating_sub(rejected.record_errors().len());
            match rejected {
                Rejected::SchemasUnchecked(_) => self.metrics.unchecked_batches.inc(),
                _ => self.metrics.invalid_batches.inc(),
            };
        })
    }

    async fn check_schemas(
        self: &Arc<Self>,
        topic: ValidatedTopic<'_>,
        batch: &Bytes,
        used: &UsedSchemas,
        allowance: &Allowance,
    ) -> Result<(), Rejected> {
        if let Some(index) = used.excess {
            let message = format!("The batch uses more than {SCHEMAS_MAX} schema ids");
            let listed = vec![RecordError { index, message }];
            return Err(Rejected::InvalidRecords { listed, total: 1 });
        }
        let validation = &self.validation;
        let rules = used.rules;
        let keys = used.ids.iter().filter_map(|&(part, id)| {
            let strategy = match part {
                RecordPart::Key => rules.key?,
                RecordPart::Value => rules.value?,
            };
            Some(CacheKey {
                id,
                topic: topic.id,
                context: topic.context.clone(),
                part,
                strategy,
                decodes: rules.decodes,
            })
        });
        self.check_schema_cache().await;
        let needs_pass = used.lacks_id || (rules.decodes && !used.ids.is_empty());
        let is_cached = |key| validation.cache.lock().get(&key).is_some();
        if !needs_pass && keys.clone().all(is_cached) {
            return Ok(());
        }

        let admitted = validation
            .turns
            .admit(topic.id, allowance.request_bytes)
            .ok_or(BUSY)?;
        let mut verdicts = BTreeMap::new();
        let mut refusals = 0;
        for key in keys.collect::<Vec<_>>() {
            if self.node.env.clock.now() >= allowance.deadline {
                return Err(BUSY);
            }
            let used = (key.part, key.id);
            let verdict = self.resolve_schema(key, topic.name).await;
            let verdict = verdict.map_err(|Unreachable| UNREACHABLE)?;
            refusals += usize::from(verdict.is_err());
            verdicts.insert(used, verdict);
            if refusals == REFUSALS_MAX {
                break;
            }
        }
        if !needs_pass && refusals == 0 {
            return Ok(());
        }
        let pass = Pass {
            batch: batch.clone(),
            rules,
            verdicts,
            listed_max: allowance.errors,
            clock: self.node.env.clock.clone(),
            deadline: allowance.deadline,
        };
        let this = Arc::clone(self);
        task::detached(async move { pass.run(&this.validation, admitted).await }).await
    }
}

/// The second pass over a batch, which decodes payloads and lists the invalid records. The first pass, in the batch
/// validator, only collects the schema ids.
struct Pass {
    batch: Bytes,
    rules: SchemaRules,
    /// The verdict for each id in the batch. An id can be missing only if another id was refused.
    verdicts: BTreeMap<(RecordPart, SchemaId), Resolved>,
    listed_max: usize,
    clock: Clock,
    deadline: Instant,
}

/// What a pass has found so far.
#[derive(Clone, Default)]
struct Progress {
    /// The number of records checked so far.
    checked: usize,
    is_complete: bool,
    listed: Vec<RecordError>,
    total: usize,
    /// The time that the last time slice spent on decompressing the batch and on skipping records that it did not
    /// check.
    overhead: Duration,
}

impl Pass {
    async fn run(self, validation: &SchemaValidation, admitted: Admitted) -> Result<(), Rejected> {
        let pass = Arc::new(self);
        let mut progress = Progress::default();
        let clock = &pass.clock;
        let deadline = pass.deadline;
        while !progress.is_complete && clock.now() < deadline {
            let _turn = tokio::select! {
                biased;
                turn = admitted.turn() => turn,
                () = clock.sleep_until(deadline) => break,
            };
            let this = Arc::clone(&pass);
            let job = move |limits| this.check_slice(limits, progress.clone());
            let checked = validation
                .codecs
                .run(read_demand(&pass.batch), deadline, job)
                .await;
            progress = checked.map_err(|_| BUSY)?.map_err(Rejected::Batch)?;
        }
        match progress {
            Progress {
                total: 0,
                is_complete,
                ..
            } => is_complete.then_some(()).ok_or(BUSY),
            Progress { listed, total, .. } => Err(Rejected::InvalidRecords { listed, total }),
        }
    }

    /// Checks the next records for one time slice, and always checks at least one record. Each slice has to decompress
    /// the batch again. To limit that overhead, a slice lasts at least four times as long as the overhead of the
    /// previous slice.
    fn check_slice(
        &self,
        limits: CodecLimits,
        mut progress: Progress,
    ) -> Result<Progress, BatchError> {
        let excerpt = if self.rules.decodes {
            Excerpt {
                bytes_max: usize::MAX,
                ..IDS
            }
        } else {
            IDS
        };
        let began = self.clock.now();
        let slice = SLICE.max(progress.overhead * 4);
        let mut records = 0;
        let mut first_at = None;
        let mut spent = Duration::ZERO;
        inspect_contents(&self.batch, limits, excerpt, |record, contents| {
            records += 1;
            if records <= progress.checked || spent >= slice {
                return;
            }
            let first_at = *first_at.get_or_insert_with(|| self.clock.now());
            let mut parts = [RecordPart::Key, RecordPart::Value].into_iter();
            let error = parts.find_map(|part| Some((part, self.check(part, contents).err()?)));
            progress.total += usize::from(error.is_some());
            if let Some((part, reason)) = error.filter(|_| progress.listed.len() < self.listed_max)
            {
                progress.listed.push(RecordError {
                    index: record.index,
                    message: format!(
                        "The record's {part} is not valid: {reason:.REASON_CHARS_MAX$}"
                    ),
                });
            }
            progress.checked = records;
            spent = self.clock.now().since(first_at);
        })?;
        progress.is_complete = progress.checked == records;
        progress.overhead = self.clock.now().since(began).saturating_sub(spent);
        Ok(progress)
    }

    fn check(&self, part: RecordPart, record: &RecordContents<'_>) -> Result<(), Rejection> {
        let Some((header, data)) = part.checked(self.rules, record) else {
            return Ok(());
        };
        let Some(id) = SchemaId::read(header.unwrap_or(data)) else {
            return Err(match header {
                Some(_) => Rejection(format!(
                    "the header {} is no schema id",
                    IDS.headers[part as usize]
                )),
                None => Rejection(
                    "it does not begin with a schema id; use a serializer for the schema registry"
                        .to_owned(),
                ),
            });
        };
        match self.verdicts.get(&(part, id)) {
            Some(Ok(Some(schema))) => schema.validate(header, data),
            Some(Ok(None)) | None => Ok(()),
            Some(Err(reason)) => Err(reason.clone()),
        }
    }
}
