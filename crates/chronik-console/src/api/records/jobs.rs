//! The jobs of a share group: lists them, and retries or discards the failed ones.

use std::time::Duration;

use chronik_client::JobAction;
use chronik_client::jobs::{Job, JobReader, JobScope, push_failed};
use chronik_client::lag::NamedPartition;
use chronik_protocol::FailedRange;
use chronik_records::{Encoding, Encodings, Filter, Record};
use serde::Deserialize;
use serde_json::json;
use tokio::time::timeout;

use super::content::view;
use super::decoding::ScanDecoder;
use crate::api::{Call, Outcome};
use crate::error::ApiError;

const LISTED_MAX: usize = 200;
/// The most ranges of jobs that one request changes.
const CHANGED_MAX: usize = 100_000;
const SEARCH_TIME_MAX: Duration = Duration::from_secs(8);
const KEY_CHARS_MAX: usize = 200;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    #[serde(default)]
    key: String,
    #[serde(default)]
    filter: String,
    /// For a list: whether it has only failed jobs.
    #[serde(default)]
    failed: bool,
    /// For a change: whether the jobs are only counted.
    #[serde(default)]
    dry_run: bool,
}

impl Request {
    const fn selects_all(&self) -> bool {
        self.key.is_empty() && self.filter.is_empty()
    }
}

/// Passes the selected jobs to `visit` until it returns false, with whether the group has members. Returns whether it
/// has passed them all in time.
async fn search(
    call: &Call,
    request: &Request,
    (scope, has_records): (JobScope, bool),
    mut visit: impl FnMut(&NamedPartition, &Job, bool) -> bool + Send,
) -> Result<bool, ApiError> {
    let client = &call.cluster.client;
    let name = call.name()?;
    let filter = Filter::parse(&request.filter, call.clock.wall().as_millis());
    let mut filter =
        filter.map_err(|error| ApiError::invalid(format!("the filter is not valid: {error}")))?;
    let group = client.describe_group(&name).await?;
    if !group.is_share_group() {
        return Err(ApiError::invalid("only a share group has jobs"));
    }
    let positions = client.group_positions(&group).await?;
    let mut partitions: Vec<_> = positions.offsets.keys().collect();
    partitions.retain(|partition| {
        scope != JobScope::Failed || positions.failed_jobs.contains_key(partition)
    });
    let mut decoder = ScanDecoder::new(call);
    let search = async {
        for partition in partitions {
            let mut reader = JobReader::open(client, &name, partition, scope, has_records).await?;
            while let Some(job) = reader.next().await? {
                tokio::task::coop::consume_budget().await;
                let is_selected = match job
                    .record
                    .as_ref()
                    .map(|record| view(record, Encodings::default()))
                {
                    _ if request.selects_all() => true,
                    Some(record)
                        if request.key.is_empty() || record.key == Some(request.key.as_bytes()) =>
                    {
                        request.filter.is_empty() || {
                            let decodings = decoder.decode(&record).await;
                            filter.matches(&Record {
                                decodings: Some(&decodings),
                                ..record
                            })
                        }
                    }
                    _ => false,
                };
                if decoder.has_outage() {
                    return Err(ApiError::invalid(
                        "the filter needs the schema registry, which is not available",
                    ));
                }
                if is_selected && !visit(partition, &job, !group.members.is_empty()) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    };
    timeout(SEARCH_TIME_MAX, Box::pin(search))
        .await
        .unwrap_or(Ok(false))
}

pub(in crate::api) async fn list_jobs(call: &Call) -> Outcome {
    let request: Request = call.body()?;
    let scope = match (request.failed, request.selects_all()) {
        (true, _) => JobScope::Failed,
        (false, true) => JobScope::Open,
        (false, false) => JobScope::All,
    };
    let mut items = Vec::new();
    let visit = |(topic, partition): &NamedPartition, job: &Job, has_members| {
        let has_room = items.len() < LISTED_MAX;
        let key = job.record.as_ref().and_then(|record| record.key.as_deref());
        items.extend(has_room.then(|| json!({
            "topic": topic,
            "partition": partition.get(),
            "offset": job.offset,
            "key": key.map(|key| Encoding::Auto.decode(key).text().chars().take(KEY_CHARS_MAX).collect::<String>()),
            "state": job.state.name(),
            "attempts": job.attempts,
            "failed_at_ms": job.failed_at_ms(),
            "reason": job.reason(has_members),
        })));
        has_room
    };
    let is_complete = search(call, &request, (scope, true), visit).await?;
    Ok(json!({ "items": items, "complete": is_complete }))
}

pub(in crate::api) async fn retry_jobs(call: &Call) -> Outcome {
    change(call, JobAction::Retry).await
}

pub(in crate::api) async fn discard_jobs(call: &Call) -> Outcome {
    change(call, JobAction::Discard).await
}

async fn change(call: &Call, action: JobAction) -> Outcome {
    let request: Request = call.body()?;
    let mut selected: Vec<(NamedPartition, Vec<FailedRange>)> = Vec::new();
    let mut jobs = 0;
    let mut ranges = 0;
    let visit = |partition: &NamedPartition, job: &Job, _| {
        if selected.last().is_none_or(|(last, _)| last != partition) {
            selected.push((partition.clone(), Vec::new()));
        }
        if let Some(((_, own), failure)) = selected.last_mut().zip(job.failure()) {
            let before = own.len();
            push_failed(own, job.offset, failure);
            (jobs, ranges) = (jobs + 1, ranges + own.len() - before);
        }
        ranges <= CHANGED_MAX
    };
    if !search(
        call,
        &request,
        (JobScope::Failed, !request.selects_all()),
        visit,
    )
    .await?
    {
        return Err(ApiError::invalid(
            "these are too many failed jobs for the console; use `chronik group retry` or `chronik group discard`",
        ));
    }
    for (partition, ranges) in selected.iter().filter(|_| !request.dry_run) {
        call.cluster
            .client
            .change_jobs(&call.name()?, partition, action, ranges)
            .await?;
    }
    Ok(json!({ "jobs": jobs }))
}
