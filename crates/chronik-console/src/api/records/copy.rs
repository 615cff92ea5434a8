//! Copies one page of a scan's matching records to a target topic, or sends dead letters back to their topics.
//! `chronik-copy` prepares the copies, as it does for `chronik topic copy`.
//!
//! Invariants: every source range has an end offset, so a copy back into the source topic never reads the records that
//! it produced. Each matching record in the scanned offsets is counted as sent, counted as skipped, or listed as
//! failed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_client::{ClientError, FetchedRecord, IfMissing, Producer, ProducerOptions};
use chronik_copy::{
    Copier, CopyError, CopyOptions, Outgoing, PartitionChoice, Prepared, REDRIVES_MAX_DEFAULT,
    Route, Schemas, Skip,
};
use chronik_protocol::Codec;
use chronik_registry_client::Registry;
use chronik_types::Instant;
use serde::Deserialize;
use tokio::time::{sleep, timeout_at};

use super::Scan;
use super::scanner::Scanner;
use crate::api::{Call, Outcome, bodies, respond};
use crate::error::ApiError;

const DELIVERY_TIMEOUT: Duration = Duration::from_secs(6);
/// The time limit for a copy request. It is shorter than the API's general timeout, because after that timeout the
/// caller would not learn which records were produced.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    scan: Scan,
    target: Option<String>,
    /// Whether each record goes back to the topic that its headers name, instead of to `target`.
    #[serde(default)]
    redrive: bool,
    /// The topics that a redrive may write to, as its dry run has listed them.
    redrive_to: Option<Vec<String>>,
    /// Whether the records are only counted.
    #[serde(default)]
    dry_run: bool,
    #[serde(default)]
    keep_partitions: bool,
    #[serde(default)]
    keep_timestamps: bool,
    /// Whether the records of aborted and open transactions are copied too. The copies are visible as committed
    /// records.
    #[serde(default)]
    uncommitted: bool,
    #[serde(default)]
    retry: Vec<Retry>,
}

/// Limits the retry of a range that an earlier request already copied. Below `end`, only the records at `offsets` are
/// sent again.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Retry {
    partition: i32,
    end: i64,
    offsets: BTreeSet<i64>,
}

/// A record that was not acknowledged.
struct Failed<'a> {
    record: &'a FetchedRecord,
    error: ApiError,
    maybe_written: bool,
    /// Whether the target topic rejected this record.
    is_rejected: bool,
}

pub(in crate::api) async fn copy(call: &Call) -> Outcome {
    let mut request: Request = call.body()?;
    let deadline = call.clock.now() + RESPONSE_TIMEOUT;
    let mut copier = open(call, &request).await?;
    let mut scan = std::mem::take(&mut request.scan);
    let mut scanner = Scanner::for_whole_records(call, &mut scan).await?;
    let mut found = scanner.run(!request.uncommitted).await?;
    let mut retries = BTreeMap::new();
    retries.extend(request.retry.iter().map(|retry| (retry.partition, retry)));
    found.retain(|found| {
        let retry = found
            .record()
            .and_then(|record| retries.get(&record.partition.get()));
        retry.is_none_or(|retry| found.offset >= retry.end || retry.offsets.contains(&found.offset))
    });
    let wanted = found
        .iter()
        .filter(|found| request.uncommitted || found.is_committed());
    let records: Vec<_> = wanted.filter_map(|found| found.record()).collect();
    let uncommitted = found.len() - records.len();
    if request.redrive {
        for record in &records {
            // The preparation below reports the same error for this letter.
            let _ = copier.check(record, call.clock.wall()).await;
        }
        let found = tokio::time::timeout(RESPONSE_TIMEOUT / 2, copier.find_superseded()).await;
        let too_large =
            "the compacted topic is too large to check here; use `chronik topic copy --redrive`";
        found
            .map_err(|_| ApiError::invalid(too_large))?
            .map_err(api_error)?;
    }
    let mut letters = BTreeMap::<Skip, usize>::new();
    let mut copies = Vec::new();
    let mut failed = Vec::new();
    for record in records {
        match copier
            .prepare(record, call.clock.wall())
            .await
            .map_err(api_error)
        {
            Ok(Prepared::Send(outgoing)) => copies.push((record, outgoing)),
            Ok(Prepared::Skip(reason)) => *letters.entry(reason).or_default() += 1,
            // The topic that this letter names is missing or not allowed. Other letters may name others.
            Err(error) if error.status.is_client_error() => {
                failed.push(Failed {
                    record,
                    error,
                    maybe_written: false,
                    is_rejected: true,
                });
            }
            Err(error) => return Err(error),
        }
    }
    let attempted = copies.len() + failed.len();
    if !request.dry_run {
        failed.extend(send(call, &copier, copies, deadline).await?);
    }
    // Nothing was written and no record was rejected, so the whole request fails and the caller can safely repeat it.
    if failed.len() == attempted
        && failed
            .iter()
            .all(|failure| !failure.maybe_written && !failure.is_rejected)
        && let Some(last) = failed.pop()
    {
        return Err(last.error);
    }
    let sent = attempted - failed.len();
    let failed = failed.iter().map(|failure| bodies::Failed {
        partition: failure.record.partition.get(),
        offset: failure.record.offset.get(),
        error: &failure.error.message,
        maybe_written: failure.maybe_written,
        rejected: failure.is_rejected,
    });
    respond(bodies::Copied {
        coverage: scanner.coverage(),
        sent,
        skipped: uncommitted,
        skipped_letters: letters
            .iter()
            .map(|(reason, count)| bodies::SkippedLetters {
                reason: reason.phrase(),
                count: *count,
            })
            .collect(),
        origins: copier
            .other_readers()
            .map(|readers| bodies::Origin {
                topic: &readers.topic,
                other_groups: &readers.groups,
                has_unchecked_groups: !readers.is_complete,
            })
            .collect(),
        failed: failed.collect(),
    })
}

/// Validates the request, and examines the topics.
async fn open(call: &Call, request: &Request) -> Result<Copier, ApiError> {
    let ranges = request.scan.ranges.as_deref();
    let Some(ranges) = ranges.filter(|ranges| ranges.iter().all(|range| range.end.is_some()))
    else {
        return Err(ApiError::invalid(
            "`scan.ranges` must be given, each with an `end`",
        ));
    };
    let client = &call.cluster.client;
    let route = match (&request.target, request.redrive) {
        (Some(target), false) => {
            let count = client
                .topic(target, IfMissing::Fail)
                .await?
                .partitions
                .len();
            let is_missing =
                |partition| usize::try_from(partition).is_ok_and(|index| index >= count);
            if let Some(range) = ranges
                .iter()
                .find(|range| request.keep_partitions && is_missing(range.partition))
            {
                return Err(ApiError::invalid(format!(
                    "topic {target} has no partition {}, so the partitions cannot be kept",
                    range.partition
                )));
            }
            Route::Topic(target.clone())
        }
        (None, true) => Route::Redrive {
            skips_superseded: true,
            topics: match &request.redrive_to {
                None if !request.dry_run => {
                    chronik_access::redrive_default(&call.cluster.client).await?
                }
                named => named.clone(),
            },
            returns_max: REDRIVES_MAX_DEFAULT,
        },
        _ => {
            return Err(ApiError::invalid(
                "either `target` or `redrive` must be given",
            ));
        }
    };
    let options = CopyOptions {
        route,
        partitions: match (request.keep_partitions, request.redrive) {
            (true, _) => PartitionChoice::Keep,
            (false, true) => PartitionChoice::Detect,
            (false, false) => PartitionChoice::ByKey,
        },
        keeps_timestamps: request.keep_timestamps,
        // The dialog lists the records that the target refuses.
        is_forced: true,
    };
    let registry = call.registry_access.as_ref().filter(|_| !request.redrive);
    let schemas = registry.map(|access| {
        Schemas::within_cluster(
            Registry::new(access.transport.clone()),
            request.dry_run,
            &options,
        )
    });
    let copier = Copier::open((client, &call.topic), client.clone(), options, schemas);
    Box::pin(copier).await.map_err(api_error)
}

fn api_error(error: CopyError) -> ApiError {
    match error {
        CopyError::Cluster(error) => error.into(),
        CopyError::SourceRegistry(error) | CopyError::TargetRegistry(_, error) => {
            ApiError::unavailable(error.to_string())
        }
        CopyError::Unsafe(text) => ApiError::invalid(text),
    }
}

/// Produces the copies and returns the unacknowledged records. If it returns an error, no record was sent.
async fn send<'a>(
    call: &Call,
    copier: &Copier,
    copies: Vec<(&'a FetchedRecord, Outgoing)>,
    deadline: Instant,
) -> Result<Vec<Failed<'a>>, ApiError> {
    if copies.is_empty() {
        return Ok(Vec::new());
    }
    let options = producer_options(copier, &copies);
    let producer = Producer::new(call.cluster.client.clone(), options).await?;
    if deadline.since(call.clock.now()) < DELIVERY_TIMEOUT {
        return Err(ApiError::unavailable(
            "reading the records took too long, so none of this step was sent",
        ));
    }
    let mut deliveries = Vec::new();
    for (record, outgoing) in copies {
        let delivery = producer
            .send(&outgoing.topic, Some(outgoing.partition), outgoing.record)
            .await;
        deliveries.push((record, delivery));
    }
    // Wait for all deliveries with one absolute deadline. With a relative timeout per record, each late record would
    // wait for one more timer tick, even if its timeout were zero.
    let until = sleep(deadline.since(call.clock.now())).deadline();
    let mut failed = Vec::new();
    for (record, delivery) in deliveries {
        let (cause, maybe_written) = match delivery {
            Ok(delivery) => match timeout_at(until, delivery).await {
                Ok(Ok(_)) => continue,
                Ok(Err(error)) => (Some(error.cause), error.maybe_written),
                Err(_) => (None, true),
            },
            Err(cause) => (Some(cause), false),
        };
        let late = || ApiError::unavailable("the target did not acknowledge the record in time");
        failed.push(Failed {
            record,
            is_rejected: cause.as_ref().is_some_and(ClientError::rejects_record),
            error: cause.map_or_else(late, ApiError::from),
            maybe_written,
        });
    }
    Ok(failed)
}

/// Returns the producer options for the copies. If any record is large, compression is enabled, because that record may
/// have fit into the source topic only when compressed.
fn producer_options(copier: &Copier, copies: &[(&FetchedRecord, Outgoing)]) -> ProducerOptions {
    let limit = copier.batch_bytes_max();
    let has_large = copies
        .iter()
        .any(|(_, outgoing)| outgoing.bytes > limit / 2);
    let defaults = ProducerOptions::default();
    ProducerOptions {
        codec: if has_large { Codec::Lz4 } else { Codec::None },
        splits_batches: true,
        batch_bytes: defaults.batch_bytes.min(limit / 2).max(1),
        delivery_timeout: DELIVERY_TIMEOUT,
        ..defaults
    }
}
