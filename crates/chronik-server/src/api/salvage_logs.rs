//! SalvageLogs: v0, a Chronik extension. Lists the corrupt offset ranges of this node's replicas, and drops the ranges
//! that the request names.
//!
//! Behaviour: the request needs Alter on the cluster. The bytes of a range are returned only if the client has Read on
//! the topic. The node reads the logs that are known to be damaged. With `VerifyAll`, it reads all logs of the named
//! topics. Upholds invariant I1: a range is dropped only if the store and every other complete replica have confirmed
//! that they cannot supply the range. If the store has an intact copy of part of the range, only the offsets before
//! that part are dropped.

use std::ops::RangeInclusive;
use std::time::Duration;

use chronik_controller::acl::{AclOperation, Resource};
use chronik_controller::{ApiError, IncrementalAlterConfigs, record_losses};
use chronik_log::{CorruptRange, LogError};
use chronik_protocol::generated::salvage_logs_response::{DamagedRange, DoubtfulTransaction};
use chronik_protocol::generated::{SalvageLogsRequest as Request, SalvageLogsResponse as Response};
use chronik_types::AnyError;

use super::access::TopicKey;
use super::{Access, Context, Handled, Handler};
use crate::replica::partition::Partition;

const PAUSE: Duration = Duration::from_millis(100);
/// How long to wait for the first repair attempt on a newly found range.
const REPAIR_WAIT_MAX: Duration = Duration::from_secs(3);
const BUSY_MAX: Duration = Duration::from_secs(60);
const SAMPLE_BYTES_MAX: usize = 8 << 20;
const RECORD_TIMEOUT_MS: i32 = 20_000;

pub(super) struct SalvageLogs;

impl Handler for SalvageLogs {
    type Request = Request;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Request> = Access::cluster(AclOperation::Alter, |_, _, error| Response {
        error_code: error.code.code(),
        ..Response::default()
    });

    async fn handle(context: Context, request: Request) -> Handled<Response> {
        let mut response = Response::default();

        for partition in context.node.replicas.all() {
            let is_named = request
                .topics
                .iter()
                .any(|topic| topic.as_str() == partition.topic.as_str());
            let is_due = if partition.corrupt_ranges().is_empty() {
                is_named && request.verify_all
            } else {
                is_named || request.topics.is_empty()
            };
            if is_due
                && let Err(error) =
                    Box::pin(salvage(&context, &request, &partition, &mut response)).await
            {
                response
                    .failures
                    .push(format!("{}: {error}", partition.name()).into());
            }
        }
        response.into()
    }
}

async fn salvage(
    context: &Context,
    request: &Request,
    partition: &Partition,
    response: &mut Response,
) -> Result<(), AnyError> {
    let node = &context.node;
    let (topic_id, index) = partition.key();
    let ranges = unless_busy(context, || partition.survey_damage()).await?;
    let deadline = node.env.clock.now() + REPAIR_WAIT_MAX;
    while partition
        .corrupt_ranges()
        .iter()
        .any(|finding| !finding.is_lost)
        && node.env.clock.now() < deadline
    {
        tokio::time::sleep(PAUSE).await;
    }
    if ranges.is_empty() {
        return Ok(());
    }
    let image = node.image();
    let stored = node.remote.stored_log(partition).await;
    let state = context
        .visible_topic(&image, TopicKey::Id(topic_id.get()))
        .and_then(|topic| topic.partition(index));
    let absent = state
        .iter()
        .flat_map(|state| &state.replicas)
        .filter(|replica| !image.is_active(**replica));
    let absent: Vec<_> = absent.map(|replica| replica.get()).collect();
    let may_read = context
        .authorize(
            AclOperation::Read,
            Resource::topic(partition.topic.as_str()),
        )
        .is_ok();
    let is_below_sample_limit = response
        .ranges
        .iter()
        .map(|range| range.sample.len())
        .sum::<usize>()
        < SAMPLE_BYTES_MAX;
    for mut range in ranges {
        let intact = match &stored {
            Ok(Some(stored)) => {
                stored
                    .first_intact(partition, range.offsets.clone())
                    .await?
            }
            Ok(None) | Err(_) => None,
        };
        if let Some(intact) = intact {
            range.shorten(intact);
        }
        let start = range.offsets.start;
        let end = range.offsets.end;
        let Some(finding) = partition
            .corrupt_ranges()
            .into_iter()
            .find(|finding| finding.from == start)
        else {
            continue;
        };
        // `finding.is_lost` comes from the last repair attempt, which may be some seconds old. The store has just been
        // checked again, so the range counts as lost only if the store still cannot supply the first offset of the
        // range.
        let is_lost = finding.is_lost && stored.is_ok() && intact != Some(start);
        let mut described = DamagedRange {
            is_lost,
            backed_up_offsets: match &stored {
                Ok(Some(stored)) => (stored.offsets().end.min(end).get()
                    - stored.offsets().start.max(start).get())
                .max(0),
                Ok(None) if !node.remote.backs_up(partition) => 0,
                Ok(None) | Err(_) => -1,
            },
            absent_replicas: absent.clone(),
            ..describe(partition, &range)
        };
        if may_read && is_below_sample_limit {
            described.sample = range.sample.clone();
        }
        let wanted = (topic_id.get(), index.get(), start.get(), end.get());
        if is_lost
            && request.drops.iter().any(|requested| {
                (
                    requested.topic_id,
                    requested.partition,
                    requested.start_offset,
                    requested.end_offset,
                ) == wanted
            })
        {
            record_loss(context, partition).await?;
            let copy = unless_busy(context, || partition.drop_range(&range)).await?;
            node.reload_coordinator(partition);
            context.audit_change(
                &format!(
                    "drop the corrupt offsets {start} to {} of {}",
                    end.plus(-1),
                    partition.name()
                ),
                Ok(()),
            );
            described.is_dropped = true;
            described.copy_path = copy.map(|path| path.display().to_string().into());
        }
        response.ranges.push(described);
    }
    Ok(())
}

/// Records in the metadata that a partition is about to lose records. This is needed only if the topic stores schema
/// ids or producer epochs, and it prevents the lost ids from being assigned again.
async fn record_loss(context: &Context, partition: &Partition) -> Result<(), AnyError> {
    if !record_losses::holds_ids(&partition.topic) {
        return Ok(());
    }
    let (topic, index) = partition.key();
    let request = IncrementalAlterConfigs {
        author: None,
        resources: vec![record_losses::alteration(topic, index)],
        validate_only: false,
    };
    let failed = |error: ApiError| {
        format!("cannot record the loss, so its ids could be given out again: {error}")
    };
    let results = context
        .node
        .submit(request, RECORD_TIMEOUT_MS)
        .await
        .map_err(failed)?;
    Ok(results
        .into_iter()
        .try_for_each(|(_, result)| result.map_err(failed))?)
}

fn describe(partition: &Partition, range: &CorruptRange) -> DamagedRange {
    let doubtful = range
        .doubtful_transactions()
        .map(|offsets| DoubtfulTransaction {
            first_offset: offsets.start.get(),
            last_offset: offsets.end.get() - 1,
        });
    DamagedRange {
        topic: partition.topic.as_str().into(),
        topic_id: partition.key().0.get(),
        partition: partition.partition.get(),
        start_offset: range.offsets.start.get(),
        end_offset: range.offsets.end.get(),
        corrupt_bytes: range.bytes.cast_signed(),
        after_ms: range.between[0].unwrap_or(-1),
        before_ms: range.between[1].unwrap_or(-1),
        is_compacted: partition.rules().keys_required,
        doubtful_transactions: doubtful.collect(),
        ..DamagedRange::default()
    }
}

/// Retries an operation while the log is busy, that is, while it is changing or waiting for a checkpoint.
async fn unless_busy<T, F: Future<Output = Result<T, LogError>>>(
    context: &Context,
    attempt: impl Fn() -> F,
) -> Result<T, AnyError> {
    let clock = &context.node.env.clock;
    let deadline = clock.now() + BUSY_MAX;
    loop {
        match attempt().await {
            Err(LogError::Busy) if clock.now() < deadline => tokio::time::sleep(PAUSE).await,
            Err(LogError::NotFound) => {
                return Err(
                    "the log is offline or deleted; for an offline one, stop the node \
                and run `chronik log salvage`"
                        .into(),
                );
            }
            result => return Ok(result?),
        }
    }
}
