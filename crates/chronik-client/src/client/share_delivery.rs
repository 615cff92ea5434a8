//! DescribeShareDelivery: how many records the leaders have delivered to a share group, and whether records fail to
//! reach the group's dead-letter topic.
//!
//! Apache Kafka and earlier Chronik releases lack the API, and are treated as nodes that have nothing to report.

use std::time::Duration;

use chronik_findings::{Finding, Subject, code};
use chronik_io::task::BoxFuture;
use chronik_protocol::ApiKey;
use chronik_protocol::generated::DescribeShareDeliveryRequest as Request;
use chronik_protocol::generated::describe_share_delivery_response::DescribedDelivery;
use tokio::task::JoinSet;

use super::Client;
use crate::ClientError;

/// How long to wait for a node before it is left out of the result.
const RESPONSE_MAX: Duration = Duration::from_secs(3);

/// The delivery statistics of a share group. The numbers count records since each node's start.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ShareDelivery {
    /// The group's id.
    pub group: String,
    /// The number of deliveries, including redeliveries.
    pub delivered: i64,
    /// The number of deliveries of records that had been delivered before.
    pub redelivered: i64,
    /// The number of records that were written to the dead-letter topic.
    pub letters_written: i64,
    /// The number of records whose letters the dead-letter topic has refused.
    pub letters_dropped: i64,
    /// The reason why dead letters cannot be written to the dead-letter topic.
    pub fault: Option<String>,
    /// Whether dead letters have already been dropped because of `fault`.
    pub is_dropping: bool,
}

impl ShareDelivery {
    /// Adds the report of another node.
    pub fn add(&mut self, other: &Self) {
        self.delivered = self.delivered.saturating_add(other.delivered);
        self.redelivered = self.redelivered.saturating_add(other.redelivered);
        self.letters_written = self.letters_written.saturating_add(other.letters_written);
        self.letters_dropped = self.letters_dropped.saturating_add(other.letters_dropped);
        if self.fault.is_none() || other.is_dropping {
            self.fault = other.fault.clone();
            self.is_dropping = other.is_dropping;
        }
    }

    /// Describes the fault as a finding. The finding is a problem if [`Self::is_dropping`] is set, and otherwise a
    /// warning.
    pub fn finding(&self) -> Option<Finding> {
        // Escape the group name and the fault text, because both contain names that any user can choose. The message is
        // printed next to commands in backticks, and a crafted name must not look like such a command.
        let plain = |text: &str| text.escape_debug().to_string().replace('`', "\\u{60}");
        let group = plain(&self.group);
        let fault = plain(self.fault.as_ref()?);
        let (code, verb) = if self.is_dropping {
            (code::DEAD_LETTERS_DROPPED, "drops")
        } else {
            (code::DEAD_LETTERS_AT_RISK, "cannot write")
        };
        Some(Finding::new(
            code,
            Subject::Group(self.group.clone()),
            format!("share group {group} {verb} its dead letters: {fault}"),
        ))
    }
}

impl From<DescribedDelivery> for ShareDelivery {
    fn from(described: DescribedDelivery) -> Self {
        Self {
            group: described.group_id.to_string(),
            delivered: described.delivered,
            redelivered: described.redelivered,
            letters_written: described.dead_letters_written,
            letters_dropped: described.dead_letters_dropped,
            fault: described.dead_letter_fault.map(|fault| fault.to_string()),
            is_dropping: described.is_dropping,
        }
    }
}

impl Client {
    /// Returns a share group's delivery statistics, summed over the nodes that respond, or `None` if no node responds.
    /// With `await_metadata`, the nodes first apply all pending configuration changes.
    pub fn share_delivery<'a>(
        &'a self,
        group: &'a str,
        await_metadata: bool,
    ) -> BoxFuture<'a, Option<ShareDelivery>> {
        Box::pin(async move {
            let mut calls = JoinSet::new();
            for broker in self.cluster().brokers.values() {
                let client = self.clone();
                let addr = broker.addr.clone();
                let request = Request {
                    group_id: Some(group.into()),
                    await_metadata,
                };
                calls.spawn(async move {
                    let call = client.deliveries_at(&addr, &request);
                    tokio::time::timeout(RESPONSE_MAX, call).await.ok()?.ok()
                });
            }
            let reports = calls.join_all().await.into_iter().flatten().flatten();
            reports.reduce(|mut sum, report| {
                sum.add(&report);
                sum
            })
        })
    }

    /// Returns the groups that have a dead-letter fault, according to the node at `addr`.
    pub(crate) async fn dead_letter_faults(
        &self,
        addr: &str,
    ) -> Result<Vec<ShareDelivery>, ClientError> {
        self.deliveries_at(addr, &Request::default()).await
    }

    async fn deliveries_at(
        &self,
        addr: &str,
        request: &Request,
    ) -> Result<Vec<ShareDelivery>, ClientError> {
        let api = ApiKey::DescribeShareDelivery;
        let connection = self.connection(addr).await?;
        if connection.pick(api).is_err() {
            return Ok(Vec::new());
        }
        let response = connection.ask(request).await?;
        let group = request.group_id.as_deref().unwrap_or_default();
        ClientError::check(api, group, response.error_code, None)?;
        Ok(response.groups.into_iter().map(Into::into).collect())
    }
}
