//! DescribeShareJobs and AlterShareJobs: a share group's jobs in one partition, as its leader has them.

use std::collections::VecDeque;

use chronik_protocol::generated::{
    AlterShareJobsRequest, DescribeShareJobsRequest, DescribeShareJobsResponse,
};
use chronik_protocol::{ApiKey, FailedPage, FailedRange, Request};
use chronik_types::ErrorCode;

use super::{Client, IfMissing, find_leader};
use crate::ClientError;
use crate::lag::NamedPartition;

/// The most ranges of jobs in one request.
const RANGES_MAX: usize = 5000;

/// What to do with failed jobs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JobAction {
    /// Deliver them again, with fresh attempts.
    Retry = 0,
    /// Forget them.
    Discard = 1,
    /// Add them, from a backup or from another topic.
    Restore = 2,
    /// Take back their retry.
    CancelRetry = 3,
}

impl Client {
    /// Returns the group's delivery window, and its first failed jobs from an offset on.
    pub(crate) async fn describe_jobs(
        &self,
        group: &str,
        partition: &NamedPartition,
        from_offset: i64,
    ) -> Result<(DescribeShareJobsResponse, Vec<FailedRange>), ClientError> {
        let api = ApiKey::DescribeShareJobs;
        let request = DescribeShareJobsRequest {
            group_id: group.into(),
            topic_name: partition.0.as_str().into(),
            partition_index: partition.1.get(),
            from_offset,
        };
        let described = self.call_leader(partition, &request, |response| {
            // The group has no state in a partition that was added and not yet fetched.
            if response.error_code != ErrorCode::GroupIdNotFound.code() {
                check(
                    api,
                    (group, partition),
                    response.error_code,
                    response.error_message.as_deref(),
                )?;
            }
            let page = FailedPage::parse(0, &response.failed_page);
            let page = page.ok_or_else(|| ClientError::Incomplete {
                api,
                subject: group.to_owned(),
            })?;
            Ok((response, page.ranges()))
        });
        Box::pin(described).await
    }

    /// Returns all of a group's failed jobs in a partition, including those that are being retried.
    pub async fn failed_jobs(
        &self,
        group: &str,
        partition: &NamedPartition,
    ) -> Result<Vec<FailedRange>, ClientError> {
        let mut all = Vec::new();
        let mut from = 0;
        while from >= 0 {
            let (response, failed) = self.describe_jobs(group, partition, from).await?;
            all.extend(failed);
            from = response.next_offset;
        }
        Ok(all)
    }

    /// Changes failed jobs, which must be in ascending order. Returns how many have changed.
    pub async fn change_jobs(
        &self,
        group: &str,
        partition: &NamedPartition,
        action: JobAction,
        jobs: &[FailedRange],
    ) -> Result<i64, ClientError> {
        let mut changed = 0;
        let mut chunks: VecDeque<_> = jobs.chunks(RANGES_MAX).map(|jobs| (jobs, false)).collect();
        while let Some((jobs, is_repeated)) = chunks.pop_front() {
            let request = AlterShareJobsRequest {
                group_id: group.into(),
                topic_name: partition.0.as_str().into(),
                partition_index: partition.1.get(),
                action: action as i8,
                failed_page: FailedPage::of(0, jobs).bytes().clone(),
            };
            let altered = self.call_leader(partition, &request, |response| {
                check(
                    ApiKey::AlterShareJobs,
                    (group, partition),
                    response.error_code,
                    response.error_message.as_deref(),
                )?;
                Ok(response.changed)
            });
            match Box::pin(altered).await {
                // While the memory is full, a discard is saved only once later ones have made enough room. So this one
                // is sent again after them.
                Err(error)
                    if action == JobAction::Discard
                        && error.code() == Some(ErrorCode::GroupMaxSizeReached)
                        && !is_repeated =>
                {
                    chunks.push_back((jobs, true))
                }
                // The first request has discarded the jobs, and the second has only saved that.
                Ok(_) if is_repeated => {
                    changed += jobs
                        .iter()
                        .map(|(offsets, _)| offsets.end - offsets.start)
                        .sum::<i64>()
                }
                altered => changed += altered?,
            }
        }
        Ok(changed)
    }

    /// Sends a request to a partition's leader, and retries while the failure is retriable.
    async fn call_leader<R: Request + 'static, T>(
        &self,
        (topic, partition): &NamedPartition,
        request: &R,
        check: impl Fn(R::Response) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut retry = self.retry();
        loop {
            let attempt = async {
                let cluster = self.refresh(Some(&[topic]), IfMissing::Fail).await?;
                let leader = find_leader(&cluster, topic, *partition)?;
                check(self.connection(&leader.addr).await?.ask(request).await?)
            };
            match attempt.await {
                Err(error) => retry.again(error).await?,
                done => return done,
            }
        }
    }
}

fn check(
    api: ApiKey,
    (group, (topic, id)): (&str, &NamedPartition),
    code: i16,
    message: Option<&str>,
) -> Result<(), ClientError> {
    if code == ErrorCode::GroupAuthorizationFailed.code() {
        return ClientError::check(api, group, code, message);
    }
    ClientError::check(api, &format!("{topic}-{id}"), code, message)
}
