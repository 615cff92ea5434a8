//! ImportBatches: v0, a Chronik extension. Appends batches from another cluster at their original offsets.
//!
//! Behaviour: success means that the partition's whole log is committed. A request without batches can therefore be
//! used to get the offsets from which an import resumes. OFFSET_OUT_OF_RANGE means that the log does not end where the
//! request expects. POLICY_VIOLATION means that the topic is not being imported. After the batches are committed, the
//! log start offset is advanced to match the source partition. The log start offset is advanced even if the disk is too
//! full to accept the batches, because advancing it frees space.
//!
//! `chronik-import` sends the batches that the target cluster lacks. `replica/validator/imported.rs` validates them and
//! rewrites their producer fields, and the log appends them at their original offsets. After that they are stored and
//! replicated like produced batches (decision 0041).

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use chronik_controller::acl::AclOperation;
use chronik_log::{AppendError, AppendImported};
use chronik_protocol::generated::import_batches_request::{
    ImportBatchesRequest as Request, ImportedPartition,
};
use chronik_protocol::generated::import_batches_response::{
    ImportBatchesResponse as Response, ImportResult,
};
use chronik_types::{ErrorCode, Instant, Offset, PartitionId, TopicId};
use tokio::task::coop::consume_budget;

use super::{Access, Context, Handled, Handler, message};
use crate::broker::Broker;
use crate::replica::error_code::{Failure, of_partition};
use crate::replica::partition::{Committed, Partition, ProduceError};
use crate::replica::validator::{Allowance, InvalidImport, validate_imported};

const EVICTION_POLL: Duration = Duration::from_millis(100);

pub(super) struct ImportBatches;

impl Handler for ImportBatches {
    type Request = Request;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Request> = Access::cluster(AclOperation::Alter, |_, _, error| Response {
        error_code: error.code.code(),
        error_message: message(error.message),
        results: Vec::new(),
    });
    const IS_PIPELINED: bool = true;

    async fn handle(context: Context, request: Request) -> Handled<Response> {
        let node = context.node;
        node.replicas.logs().wait_for_journal_space().await;
        let now = node.env.clock.now();
        let deadline = now + Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
        let mut allowance = Allowance::new(now);
        let eviction_deadline = now + deadline.since(now) / 2;
        // Partitions that must wait for eviction are retried in a polling loop, so that they do not delay the appends
        // to the other partitions of the request.
        let requested = &request.partitions;
        let clock = &node.env.clock;
        let mut begun: Vec<_> = requested.iter().map(|_| None).collect();
        loop {
            for (requested, begun) in requested
                .iter()
                .zip(&mut begun)
                .filter(|(_, begun)| begun.is_none())
            {
                consume_budget().await;
                *begun = begin(&node, requested, &mut allowance).await.transpose();
            }
            if begun.iter().all(Option::is_some) || clock.now() >= eviction_deadline {
                break;
            }
            tokio::time::sleep(EVICTION_POLL).await;
        }
        let timed_out = || {
            let text = "the import waits until earlier records are uploaded and evicted; see `chronik backup status`";
            Err(Failure::with(ErrorCode::RequestTimedOut, text))
        };
        let begun = begun
            .into_iter()
            .map(|begun| begun.unwrap_or_else(timed_out));
        let begun: Vec<_> = begun.collect();
        Handled::Later(Box::pin(async move {
            let results = finish(&node, begun, deadline).await;
            Response {
                results,
                ..Response::default()
            }
            .into()
        }))
    }
}

/// An import that is in the leader's log, but perhaps not committed.
struct PendingImport {
    partition: Arc<Partition>,
    committed: Option<Committed>,
    start: Offset,
    end: Offset,
    /// Set if there is not enough free disk space for the batches.
    refusal: Option<Failure>,
}

/// Validates and appends one partition's batches. Returns `None` without appending if too many of the partition's
/// records are still waiting to be evicted to tiered storage.
async fn begin(
    node: &Broker,
    requested: &ImportedPartition,
    allowance: &mut Allowance,
) -> Result<Option<PendingImport>, Failure> {
    let id = PartitionId::new(requested.partition_index);
    let partition = node.partition(TopicId::new(requested.topic_id), id);
    let partition = partition.map_err(|error| Failure::bare(of_partition(&error)))?;
    let records = requested.records.clone().unwrap_or_default();
    let expected = requested.expected_end_offset;
    if expected < 0 && !records.is_empty() {
        let text = "batches need the end offset that they follow";
        return Err(Failure::with(ErrorCode::InvalidRequest, text));
    }
    let clock = &node.env.clock;
    if !records.is_empty() && partition.awaits_eviction(clock.trusted_wall().unwrap_or_default()) {
        return Ok(None);
    }
    let now = clock.latest_wall();
    let refusal = (!records.is_empty()).then(|| node.disk_refusal(&partition, records.len(), now));
    let refusal = refusal.flatten().map(|refusal| Failure::from(&refusal));
    let codecs = node.replicas.logs().codec_pool();
    let batches = match refusal {
        Some(_) => BytesMut::new(),
        None => validate_imported(&records, expected, codecs, allowance)
            .await
            .map_err(invalid)?,
    };
    let source_start = Offset::new(requested.log_start_offset.max(0));
    let oldest_ms =
        chronik_settings::topic::oldest_record_ms(&node.image(), &node.config, &partition.topic);
    let expired_before = chronik_types::Timestamp::from_millis(
        now.as_millis().saturating_sub_unsigned(oldest_ms).max(0),
    );
    node.cold_reads.note_write(node.env.clock.now());
    let append = partition.append_imported(|leader_epoch| AppendImported {
        now,
        expired_before,
        leader_epoch,
        expected_end: (expected >= 0).then(|| Offset::new(expected)),
        source_start,
        batches,
    });
    let append = append.map_err(|error| match &error {
        ProduceError::Log(AppendError::NotContiguous { log_end, .. }) => {
            let text = format!("the log ends at offset {log_end}, not at {expected}");
            Failure::with(ErrorCode::OffsetOutOfRange, text)
        }
        other => other.into(),
    })?;
    if append.appended.bytes > 0 {
        partition.traffic.imported(clock.now());
    }
    let end = append.appended.last_offset.next();
    Ok(Some(PendingImport {
        partition,
        committed: append.committed,
        start: source_start.min(end),
        end,
        refusal,
    }))
}

fn invalid(error: InvalidImport) -> Failure {
    let code = match error {
        InvalidImport::Batch(..) | InvalidImport::Header(..) => ErrorCode::InvalidRecord,
        InvalidImport::CodecPoolBusy => ErrorCode::RequestTimedOut,
    };
    Failure::with(code, error)
}

/// Waits until the imports are committed, and then advances the log start offsets.
async fn finish(
    node: &Broker,
    begun: Vec<Result<PendingImport, Failure>>,
    deadline: Instant,
) -> Vec<ImportResult> {
    let clock = &node.env.clock;
    let mut results = Vec::with_capacity(begun.len());
    let mut moved = Vec::new();
    for begun in begun {
        let done = async {
            let begun = begun?;
            if let Some(committed) = begun.committed {
                tokio::select! {
                    biased;
                    outcome = committed => outcome.ok().and_then(Result::ok).ok_or(ErrorCode::NotLeaderOrFollower),
                    () = clock.sleep_until(deadline) => Err(ErrorCode::RequestTimedOut),
                }
                .map_err(Failure::bare)?;
            }
            if begun
                .partition
                .delete_records(begun.start)
                .map_err(Failure::bare)?
            {
                moved.push(results.len());
            }
            let start = begun.partition.promised_start();
            begun.refusal.map_or(Ok((start, begun.end)), Err)
        };
        let result = result(done.await);
        results.push(result);
    }
    if !moved.is_empty() {
        // Recheck the free disk space. If the disk is full, this starts retention, which deletes the segments below the
        // new log start offsets.
        node.disk_space.refresh();
        tokio::select! {
            biased;
            () = node.replicas.logs().flush() => {}
            () = clock.sleep_until(deadline) => for at in moved {
                results[at] = result(Err(Failure::bare(ErrorCode::RequestTimedOut)));
            },
        }
    }
    results
}

fn result(outcome: Result<(Offset, Offset), Failure>) -> ImportResult {
    match outcome {
        Ok((start, end)) => ImportResult {
            log_start_offset: start.get(),
            log_end_offset: end.get(),
            ..ImportResult::default()
        },
        Err(Failure { code, text }) => ImportResult {
            error_code: code.code(),
            error_message: message(text),
            ..ImportResult::default()
        },
    }
}
