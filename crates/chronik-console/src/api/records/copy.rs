//! Copies one page of a scan's matching records to a target topic. Their bytes are unchanged, and each partition's
//! order is preserved.
//!
//! Invariants: every source range has an end offset, so a copy back into the source topic never reads the records that
//! it produced. Each matching record in the scanned offsets is counted as sent, counted as skipped, or listed as
//! failed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_client::{
    ClientError, FetchedRecord, IfMissing, Producer, ProducerOptions, ProducerRecord,
};
use chronik_protocol::Codec;
use chronik_types::{ErrorCode, Instant, PartitionId};
use serde::Deserialize;
use tokio::time::{sleep, timeout_at};

use super::scanner::Scanner;
use super::{Scan, content};
use crate::api::{Call, Outcome, bodies, respond};
use crate::error::ApiError;

const DELIVERY_TIMEOUT: Duration = Duration::from_secs(6);
/// The time limit for a copy request. It is shorter than the API's general timeout, because after that timeout the
/// caller would not learn which records were produced.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// Kafka's default of `max.message.bytes`, assumed if the user may not read the target topic's configuration.
const DEFAULT_BATCH_BYTES_MAX: usize = 1 << 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    scan: Scan,
    target: String,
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
    /// Whether the target topic rejected this record, or another record in the same batch.
    is_rejected: bool,
}

pub(in crate::api) async fn copy(call: &Call) -> Outcome {
    let mut request: Request = call.body()?;
    let deadline = call.clock.now() + RESPONSE_TIMEOUT;
    let partition_count = check(call, &request).await?;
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
    let mut failed = send(call, &request, partition_count, &records, deadline).await?;
    // Nothing was written and no record was rejected, so the whole request fails and the caller can safely repeat it.
    if failed.len() == records.len()
        && failed
            .iter()
            .all(|failure| !failure.maybe_written && !failure.is_rejected)
        && let Some(last) = failed.pop()
    {
        return Err(last.error);
    }
    let sent = records.len() - failed.len();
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
        skipped: found.len() - records.len(),
        failed: failed.collect(),
    })
}

/// Validates the request and returns the target topic's partition count.
async fn check(call: &Call, request: &Request) -> Result<i32, ApiError> {
    let ranges = request.scan.ranges.as_deref();
    let Some(ranges) = ranges.filter(|ranges| ranges.iter().all(|range| range.end.is_some()))
    else {
        return Err(ApiError::invalid(
            "`scan.ranges` must be given, each with an `end`",
        ));
    };
    let target = &request.target;
    let topic = call.cluster.client.topic(target, IfMissing::Fail).await?;
    let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    match ranges
        .iter()
        .find(|range| request.keep_partitions && range.partition >= count)
    {
        Some(range) => Err(ApiError::invalid(format!(
            "topic {target} has no partition {}, so the partitions cannot be kept",
            range.partition
        ))),
        None => Ok(count),
    }
}

/// Produces the records and returns the unacknowledged ones. If it returns an error, no record was sent.
async fn send<'a>(
    call: &Call,
    request: &Request,
    partition_count: i32,
    records: &[&'a FetchedRecord],
    deadline: Instant,
) -> Result<Vec<Failed<'a>>, ApiError> {
    if records.is_empty() {
        return Ok(Vec::new());
    }
    let options = producer_options(call, &request.target, records).await;
    let producer = Producer::new(call.cluster.client.clone(), options).await?;
    if deadline.since(call.clock.now()) < DELIVERY_TIMEOUT {
        return Err(ApiError::unavailable(
            "reading the records took too long, so none of this step was sent",
        ));
    }
    let now = call.clock.wall();
    let mut deliveries = Vec::new();
    for record in records {
        // Keyless records from one source partition all go to one target partition, so that they keep their order.
        let partition = record.partition.get().checked_rem(partition_count);
        let partition = partition.filter(|_| request.keep_partitions || record.key.is_none());
        let new = ProducerRecord {
            timestamp: if request.keep_timestamps {
                record.timestamp
            } else {
                now
            },
            key: record.key.clone(),
            value: record.value.clone(),
            headers: record.headers.clone(),
        };
        deliveries.push(
            producer
                .send(&request.target, partition.map(PartitionId::new), new)
                .await,
        );
    }
    // Wait for all deliveries with one absolute deadline. With a relative timeout per record, each late record would
    // wait for one more timer tick, even if its timeout were zero.
    let until = sleep(deadline.since(call.clock.now())).deadline();
    let mut failed = Vec::new();
    for (record, delivery) in records.iter().zip(deliveries) {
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
            is_rejected: cause.as_ref().is_some_and(rejects_record),
            error: cause.map_or_else(late, ApiError::from),
            maybe_written,
        });
    }
    Ok(failed)
}

/// Returns the producer options for copying `records`. Batches are sized to fit the target's `max.message.bytes`, so
/// that an oversized record does not fail other records. If any record is large, compression is enabled, because that
/// record may have fit into the source topic only when compressed.
async fn producer_options(
    call: &Call,
    target: &str,
    records: &[&FetchedRecord],
) -> ProducerOptions {
    let configs = call.cluster.client.describe_topic_configs(target).await;
    let mut configs = configs.into_iter().flatten();
    let limit = configs.find(|entry| entry.name == "max.message.bytes");
    let limit = limit.and_then(|entry| entry.value?.parse::<usize>().ok());
    let limit = limit.unwrap_or(DEFAULT_BATCH_BYTES_MAX);
    let has_large = records
        .iter()
        .any(|record| content::size(record) > limit / 2);
    let defaults = ProducerOptions::default();
    ProducerOptions {
        codec: if has_large { Codec::Lz4 } else { Codec::None },
        // A rejected batch also fails the batches in flight behind it, so large records are sent one batch at a time.
        in_flight: if has_large { 1 } else { defaults.in_flight },
        batch_bytes: defaults.batch_bytes.min(limit / 2).max(1),
        delivery_timeout: DELIVERY_TIMEOUT,
        ..defaults
    }
}

fn rejects_record(error: &ClientError) -> bool {
    matches!(
        error.code(),
        Some(
            ErrorCode::MessageTooLarge
                | ErrorCode::RecordListTooLarge
                | ErrorCode::InvalidRecord
                | ErrorCode::InvalidTimestamp
        )
    )
}
