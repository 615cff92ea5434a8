//! Requests each table's position from the table's writer. The position is the offset in each partition up to which the
//! records are in the table. Compaction, retention and deletions need the position, so that they keep the records that
//! are not in the table yet (I21).
//!
//! The position is requested with DescribeTables, sent as the writer's principal. A writer on an older release reports
//! no positions, so the replicas of that writer's topics keep all records.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_controller::TopicImage;
use chronik_protocol::generated::describe_tables_response::TableReport;
use chronik_protocol::generated::{DescribeTablesRequest, DescribeTablesResponse};
use chronik_protocol::{Limits, Str, decode_response, encode_request};
use chronik_types::{NodeId, Offset, PartitionId, TopicId};
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::Tables;

/// The writers are polled at the interval at which the log cleaner or retention may run, clamped to these bounds.
const POLL_MIN: Duration = Duration::from_millis(100);
const POLL_MAX: Duration = Duration::from_secs(5);
/// The maximum time that a deletion waits for a table to catch up. This is half of the clients' default timeout.
const DELETION_WAIT_MAX: Duration = Duration::from_secs(15);
/// The minimum timeout for a table to catch up before a deletion. A minimum is needed because a client may send no
/// timeout.
const DELETION_WAIT_MIN: Duration = Duration::from_secs(5);

/// The records that are about to be deleted: for each topic, the offset in each partition below which records are
/// deleted. `None` means that the whole topic is deleted.
pub(crate) type Deletions = BTreeMap<TopicId, Option<BTreeMap<PartitionId, Offset>>>;

impl Tables {
    /// Polls the positions of the tables and passes them to this node's replicas. Never returns.
    pub(super) async fn follow_positions(&self) {
        let node = &self.node;
        loop {
            let image = node.image();
            let tables: Vec<_> = image
                .topics()
                .filter(|topic| image.table(topic).is_some())
                .collect();
            for report in self.request_reports(&tables, false).await {
                for position in &report.positions {
                    if let Ok(partition) = node.replicas.get(
                        TopicId::new(report.topic_id),
                        PartitionId::new(position.partition),
                    ) {
                        partition.set_table_position(Offset::new(position.offset));
                    }
                }
            }
            drop(image);
            let pause = node
                .replicas
                .logs()
                .maintenance()
                .cleaner_backoff
                .min(node.config.retention_check_interval);
            sleep(pause.clamp(POLL_MIN, POLL_MAX)).await;
        }
    }

    /// Waits until the tables have the records that a client is about to delete. The wait is limited to half of the
    /// client's timeout, clamped to [`DELETION_WAIT_MIN`] and [`DELETION_WAIT_MAX`].
    pub(crate) async fn catch_up(&self, mut deletions: Deletions, timeout_ms: i32) {
        let image = self.node.image();
        let clock = &self.node.env.clock;
        deletions.retain(|id, _| {
            image.topic_by_id(*id).is_some_and(|topic| {
                image.table(topic).is_some() && !image.is_importing(&topic.name)
            })
        });
        let began = clock.now();
        let caught_up = async {
            while !deletions.is_empty() {
                let image = self.node.image();
                let waited = clock.now().since(began);
                let topics: Vec<_> = deletions
                    .keys()
                    .filter_map(|id| image.topic_by_id(*id))
                    .collect();
                for report in self.request_reports(&topics, true).await {
                    if let Some(topic) = image.topic(&report.name)
                        && deletions.get(&topic.id).is_some_and(|ends| {
                            has_records(&report, topic.id, ends.as_ref(), waited)
                        })
                    {
                        deletions.remove(&topic.id);
                    }
                }
                if !deletions.is_empty() {
                    sleep(POLL_MIN).await;
                }
            }
        };
        let wait_limit = Duration::from_millis(u64::try_from(timeout_ms / 2).unwrap_or(0))
            .clamp(DELETION_WAIT_MIN, DELETION_WAIT_MAX)
            .min(self.node.config.table_wait_max);
        let _ = timeout(wait_limit, Box::pin(caught_up)).await;
        for topic in deletions.keys().filter_map(|id| image.topic_by_id(*id)) {
            tracing::warn!(
                event = "table_not_awaited",
                topic = %topic.name,
                "a client deletes records that the table may lack: the table has not caught up within {wait_limit:?}"
            );
        }
    }

    /// Requests the reports of these topics' tables, and returns those that arrive in time.
    async fn request_reports(&self, topics: &[&TopicImage], commit_now: bool) -> Vec<TableReport> {
        let image = self.node.image();
        let mut by_writer: BTreeMap<NodeId, Vec<Str>> = BTreeMap::new();
        for topic in topics {
            if let Some(writer) = image.table_writer(topic) {
                by_writer
                    .entry(writer)
                    .or_default()
                    .push(topic.name.as_str().into());
            }
        }
        let requests = by_writer.into_iter().map(|(writer, names)| {
            self.request_reports_from(
                writer,
                DescribeTablesRequest {
                    topics: Some(names),
                    commit_now,
                },
            )
        });
        join_all(requests)
            .await
            .into_iter()
            .flatten()
            .flatten()
            .collect()
    }

    async fn request_reports_from(
        &self,
        writer: NodeId,
        request: DescribeTablesRequest,
    ) -> Option<Vec<TableReport>> {
        let frame = encode_request(0, Some(&"chronik-tables".into()), 0, &request)
            .ok()?
            .into_bytes();
        let sent = self
            .source
            .get()?
            .upgrade()?
            .send(writer, frame.slice(size_of::<i32>()..));
        let response = timeout(POLL_MAX, sent).await.ok()?.ok()?;
        Some(
            decode_response::<DescribeTablesResponse>(0, &response, Limits::default())
                .ok()?
                .1
                .reports,
        )
    }
}

/// Whether the table has the records, so that the deletion may proceed. That is the case if the table has reached
/// `ends`, or if it has every record that was committed before the wait began. `waited` is the time since the wait
/// began.
fn has_records(
    report: &TableReport,
    topic: TopicId,
    ends: Option<&BTreeMap<PartitionId, Offset>>,
    waited: Duration,
) -> bool {
    let has_passed = |ends: &BTreeMap<_, Offset>| {
        let passed = report.positions.iter().filter(|position| {
            ends.get(&PartitionId::new(position.partition))
                .is_some_and(|end| position.offset >= end.get())
        });
        report.topic_id == topic.get() && passed.count() == ends.len()
    };
    u128::try_from(report.complete_age_ms).is_ok_and(|age| age < waited.as_millis())
        || ends.is_some_and(has_passed)
}
