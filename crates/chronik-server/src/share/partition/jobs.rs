//! Shows a partition's jobs to an operator, and changes the failed ones.

use std::ops::Range;
use std::sync::Arc;

use chronik_coordinator::JobChange;
use chronik_protocol::FailedPage;
use chronik_protocol::generated::DescribeShareJobsResponse;
use chronik_protocol::generated::describe_share_jobs_response::UnfinishedJobs;
use chronik_types::ErrorCode;

use super::super::Shares;
use super::SharePartition;

/// The most ranges of failed jobs in one response.
const RANGES_MAX: usize = 5000;

impl SharePartition {
    /// Describes the window, and the first failed jobs from an offset on.
    pub(crate) fn describe_jobs(&self, shares: &Shares, from: i64) -> DescribeShareJobsResponse {
        let now = shares.node.env.clock.now();
        let from = from.max(self.log.known_start().unwrap_or_default().get());
        let state = self.state.lock();
        let delivery = &state.delivery;
        let unfinished = delivery.unfinished_ranges().map(|range| UnfinishedJobs {
            first_offset: range.offsets.start,
            end_offset: range.offsets.end,
            delivery_count: range.count,
            member_id: range.member,
            backoff_ms: range.waits_until.map_or(0, |until| {
                i64::try_from(until.since(now).as_millis()).unwrap_or(i64::MAX)
            }),
        });
        let mut failed = delivery.failed().ranges(from..i64::MAX);
        let page = FailedPage::of(0, &failed.by_ref().take(RANGES_MAX).collect::<Vec<_>>());
        DescribeShareJobsResponse {
            window_end: delivery.end().get(),
            is_window_full: delivery.is_full(&state.settings),
            has_key_order: delivery.has_key_order(),
            unfinished: unfinished.collect(),
            failed_page: page.bytes().clone(),
            next_offset: failed.next().map_or(-1, |(offsets, _)| offsets.start),
            ..DescribeShareJobsResponse::default()
        }
    }

    /// Applies and stores changes, in as many saves as they need. Returns the number of changed jobs.
    pub(crate) async fn change_jobs(
        self: &Arc<Self>,
        shares: &Shares,
        mut changes: &mut [(Range<i64>, JobChange)],
    ) -> Result<i64, ErrorCode> {
        let mut changed = 0;
        while !changes.is_empty() {
            let done = self.change(shares, |delivery, _| {
                let before = delivery.failed().counts();
                let done = changes.iter_mut().position(|(offsets, change)| {
                    while !offsets.is_empty() {
                        let end = delivery.change_failed(offsets.clone(), *change);
                        if std::mem::replace(&mut offsets.start, end) == end {
                            return true;
                        }
                    }
                    false
                });
                changed += (delivery.failed().counts().failed - before.failed).abs();
                done.unwrap_or(changes.len())
            });
            changes = &mut changes[done..];
            shares.save_one(&self.group, self).await?;
        }
        Ok(changed)
    }
}
