//! Finds the corrupt ranges on all replicas. A range that is not intact on any replica can then be dropped.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_protocol::ApiKey;
use chronik_protocol::generated::salvage_logs_request::DroppedRange;
use chronik_protocol::generated::salvage_logs_response::DamagedRange;
use chronik_protocol::generated::{SalvageLogsRequest, SalvageLogsResponse};
use chronik_types::{ErrorCode, NodeId};
use futures_util::future::join_all;

use super::Client;
use crate::connection::Connection;
use crate::error::ClientError;

/// The request timeout. It is long because a node reads whole logs before it responds.
const RESPONSE_MAX: Duration = Duration::from_secs(6 * 3600);
/// After one replica has dropped a corrupt range, the other replicas repair their logs from that replica. This is the
/// longest time to wait for those repairs.
const REPAIR_MAX: Duration = Duration::from_secs(15);

/// The corrupt ranges that the nodes report.
#[derive(Default, Debug)]
pub struct DamageReport {
    pub ranges: Vec<(NodeId, DamagedRange)>,
    /// Messages about logs that could not be checked and ranges that could not be dropped.
    pub failures: Vec<String>,
}

fn overlap(one: &DamagedRange, other: &DamagedRange) -> bool {
    (one.topic_id, one.partition) == (other.topic_id, other.partition)
        && one.start_offset < other.end_offset
        && other.start_offset < one.end_offset
}

impl DamageReport {
    /// Returns the ranges to drop. If the lost ranges of several replicas overlap, only the range that ends first is
    /// dropped. The replica that drops this range still has the records that follow the range. The other replicas can
    /// therefore repair their logs from that replica.
    pub fn lost(&self) -> Vec<&(NodeId, DamagedRange)> {
        let rank = |(node, range): &(NodeId, DamagedRange)| {
            (
                range.end_offset,
                -range.start_offset,
                range.doubtful_transactions.len(),
                *node,
            )
        };
        let is_first = |candidate: &&(NodeId, DamagedRange)| {
            self.ranges
                .iter()
                .all(|other| !overlap(&candidate.1, &other.1) || rank(candidate) <= rank(other))
        };
        self.ranges
            .iter()
            .filter(|(_, range)| range.is_lost)
            .filter(is_first)
            .collect()
    }
}

impl Client {
    /// Returns the known corrupt ranges of these topics, or of all topics if the list is empty. With `verify_all`, the
    /// nodes also scan the named topics for further corruption.
    pub async fn find_damage(
        &self,
        topics: &[String],
        verify_all: bool,
    ) -> Result<DamageReport, ClientError> {
        let request = SalvageLogsRequest {
            topics: topics.iter().map(Into::into).collect(),
            verify_all,
            drops: Vec::new(),
        };
        let requests = self
            .cluster()
            .brokers
            .keys()
            .map(|node| (*node, request.clone()))
            .collect();
        self.salvage(requests).await
    }

    /// Drops the [lost ranges](DamageReport::lost) of a report, and waits for the other replicas to repair their logs.
    /// Returns the dropped ranges and the corrupt ranges that remain in these topics.
    pub async fn drop_damage(
        &self,
        topics: &[String],
        report: &DamageReport,
    ) -> Result<DamageReport, ClientError> {
        let mut requests = BTreeMap::<_, SalvageLogsRequest>::new();
        for (node, range) in report.lost() {
            let request = requests.entry(*node).or_default();
            request.topics.push(range.topic.clone());
            request.drops.push(DroppedRange {
                topic_id: range.topic_id,
                partition: range.partition,
                start_offset: range.start_offset,
                end_offset: range.end_offset,
            });
        }
        let mut done = self.salvage(requests).await?;
        done.ranges.retain(|(_, range)| range.is_dropped);
        let deadline = self.clock().now() + REPAIR_MAX;
        loop {
            let left = self.find_damage(topics, false).await?;
            if left.ranges.is_empty() || done.ranges.is_empty() || self.clock().now() >= deadline {
                done.ranges.extend(left.ranges);
                done.failures.extend(left.failures);
                return Ok(done);
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    async fn salvage(
        &self,
        requests: BTreeMap<NodeId, SalvageLogsRequest>,
    ) -> Result<DamageReport, ClientError> {
        let responses: Vec<_> = requests
            .iter()
            .map(|(node, request)| self.salvage_at(*node, request))
            .collect();
        let mut report = DamageReport::default();
        for (node, response) in requests.keys().zip(join_all(responses).await) {
            match response {
                Ok(response) => {
                    report
                        .ranges
                        .extend(response.ranges.into_iter().map(|range| (*node, range)));
                    report.failures.extend(
                        response
                            .failures
                            .iter()
                            .map(|failure| format!("node {node}: {failure}")),
                    );
                }
                Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
                    return Err(error);
                }
                Err(error) => report.failures.push(format!("node {node}: {error}")),
            }
        }
        Ok(report)
    }

    async fn salvage_at(
        &self,
        node: NodeId,
        request: &SalvageLogsRequest,
    ) -> Result<SalvageLogsResponse, ClientError> {
        let addr = self
            .addr_of(node)
            .ok_or(ClientError::Options("it is not running"))?;
        // Pick the version on the shared connection, which has the usual timeout, so that an unresponsive node is
        // detected early. The request itself then gets its own connection with a long timeout.
        let version = self.connection(&addr).await?.pick(ApiKey::SalvageLogs)?;
        let mut options = self.options().connection.clone();
        options.request_timeout = RESPONSE_MAX;
        let response = Connection::connect_with(&addr, options)
            .await?
            .call(request, version)
            .await?;
        ClientError::check(ApiKey::SalvageLogs, "", response.error_code, None)?;
        Ok(response)
    }
}
