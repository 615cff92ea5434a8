//! Times list and describe requests. The time must be constant for a single item, and at most proportional for all
//! items.

use std::time::{Duration, Instant};

use chronik_client::{ClientError, Connection};
use chronik_protocol::generated as m;
use chronik_protocol::{DecodeError, Request};
use chronik_testkit::stats::median;
use chronik_types::{CONSUMER_OFFSETS, TRANSACTION_STATE};

use super::costs::{Amount, Costs, Growth};
use super::growth::transactional_id;
use super::sending::{RETRY_PAUSE, current_view, has_succeeded};
use super::{Aged, LARGE, LEADER, PRODUCERS};
use crate::requests::{GIVE_UP, metadata_request};
use crate::{Failure, committed};

const FLOOR: Amount = Amount::Time(Duration::from_millis(5));
const COMMAND_FLOOR: Amount = Amount::Time(Duration::from_millis(250));
/// The special timestamp that makes ListOffsets return the record with the largest timestamp.
const MAX_TIMESTAMP: i64 = -3;

/// Times requests to one node.
struct Timer<'a> {
    connection: Connection,
    growth: Growth,
    costs: &'a mut Costs,
}

impl Aged<'_> {
    pub(super) async fn query(&self, costs: &mut Costs) -> Result<(), Failure> {
        self.query_one_partition(costs).await?;
        self.query_coordinators(costs).await?;
        self.query_everything(costs).await?;
        let begun = Instant::now();
        self.cli().wait_healthy(3)?;
        let rule = (Growth::Proportional, COMMAND_FLOOR);
        costs.add(
            "`chronik cluster status`",
            rule,
            Amount::Time(begun.elapsed()),
        );
        Ok(())
    }

    async fn query_one_partition(&self, costs: &mut Costs) -> Result<(), Failure> {
        let mut timer = self.timer(LEADER, Growth::Constant, costs).await?;
        timer
            .time("Metadata of one topic", &metadata_request(LARGE), 9)
            .await?;
        let log_dirs = m::DescribeLogDirsRequest {
            topics: Some(vec![m::describe_log_dirs_request::DescribableLogDirTopic {
                topic: LARGE.into(),
                partitions: vec![0],
            }]),
            ..Default::default()
        };
        timer
            .time("DescribeLogDirs of the large log", &log_dirs, 4)
            .await?;
        let partition = m::list_offsets_request::ListOffsetsPartition {
            timestamp: MAX_TIMESTAMP,
            ..Default::default()
        };
        let offsets = m::ListOffsetsRequest {
            replica_id: -1,
            topics: vec![m::list_offsets_request::ListOffsetsTopic {
                name: LARGE.into(),
                partitions: vec![partition],
            }],
            ..Default::default()
        };
        timer
            .time("ListOffsets by time in the large log", &offsets, 7)
            .await?;
        let what = "DescribeProducers of open transactions among all producer ids";
        timer.time(what, &describe_producers(true), 0).await
    }

    async fn query_coordinators(&self, costs: &mut Costs) -> Result<(), Failure> {
        let view = current_view(&self.cluster).await?;
        let coordinator = |topic, name: &str| {
            let leader = view.leader(topic, committed::shard_of(name));
            leader.ok_or_else(|| Failure::new(format!("{name} has no coordinator")))
        };
        let group = committed::name(0);
        let id = transactional_id(0);
        let node = coordinator(CONSUMER_OFFSETS, &group)?;
        let mut timer = self.timer(node, Growth::Constant, costs).await?;
        let fetch = m::OffsetFetchRequest {
            group_id: group.as_str().into(),
            topics: None,
            ..Default::default()
        };
        timer.time("OffsetFetch of one group", &fetch, 7).await?;
        let describe = m::DescribeGroupsRequest {
            groups: vec![group.into()],
            ..Default::default()
        };
        timer
            .time("DescribeGroups of one group", &describe, 5)
            .await?;
        let node = coordinator(TRANSACTION_STATE, &id)?;
        let mut timer = self.timer(node, Growth::Constant, costs).await?;
        let describe = m::DescribeTransactionsRequest {
            transactional_ids: vec![id.into()],
        };
        timer
            .time("DescribeTransactions of one id", &describe, 0)
            .await
    }

    async fn query_everything(&self, costs: &mut Costs) -> Result<(), Failure> {
        let mut timer = self.timer(LEADER, Growth::Proportional, costs).await?;
        let metadata = m::MetadataRequest {
            topics: None,
            ..Default::default()
        };
        timer.time("Metadata of all topics", &metadata, 9).await?;
        let log_dirs = m::DescribeLogDirsRequest {
            topics: None,
            ..Default::default()
        };
        timer
            .time("DescribeLogDirs of all logs", &log_dirs, 4)
            .await?;
        timer
            .time("ListGroups", &m::ListGroupsRequest::default(), 4)
            .await?;
        let list = m::ListTransactionsRequest::default();
        timer.time("ListTransactions", &list, 0).await?;
        let what = "DescribeProducers of all producer ids";
        timer.time(what, &describe_producers(false), 0).await
    }

    async fn timer<'a>(
        &self,
        node: i32,
        growth: Growth,
        costs: &'a mut Costs,
    ) -> Result<Timer<'a>, Failure> {
        Ok(Timer {
            connection: Connection::connect(self.cluster.address(node)).await?,
            growth,
            costs,
        })
    }
}

impl Timer<'_> {
    /// Repeats the request, and adds the median time of the successful attempts as a cost.
    async fn time<R: Request + 'static>(
        &mut self,
        what: &'static str,
        request: &R,
        version: i16,
    ) -> Result<(), Failure> {
        let count = match self.growth {
            Growth::Constant => 21,
            Growth::Proportional => 3,
        };
        let first = Instant::now();
        let mut times = Vec::new();
        while times.len() < count {
            let begun = Instant::now();
            let is_done = match self.connection.call(request, version).await {
                // This counts as a success: the whole response arrived, but has more entries than this client decodes.
                Err(ClientError::Malformed {
                    error: DecodeError::TooManyElements { .. },
                    ..
                }) => true,
                response => has_succeeded(&response?)?,
            };
            if is_done {
                times.push(begun.elapsed());
            } else if first.elapsed() > GIVE_UP {
                return Err(Failure::new(format!("{what} keeps failing")));
            } else {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
        let amount = Amount::Time(median(&mut times));
        self.costs.add(what, (self.growth, FLOOR), amount);
        Ok(())
    }
}

fn describe_producers(only_open_transactions: bool) -> m::DescribeProducersRequest {
    m::DescribeProducersRequest {
        topics: vec![m::describe_producers_request::TopicRequest {
            name: PRODUCERS.into(),
            partition_indexes: vec![0],
        }],
        only_open_transactions,
    }
}
