//! Submits a cluster operation to the controller. The request includes the nodes' disk usage, which the controller
//! needs to plan the operation.

use std::sync::Arc;
use std::time::Duration;

use chronik_controller::{ApiError, MetadataImage, Operate, Operation, Plan, Requester, Usage};
use chronik_types::ErrorCode;

use super::Broker;
use super::node_reports::Scope;
use crate::telemetry::health::Stage;

/// How long a node may take to report the sizes of all its replicas.
const REPORT_MAX: Duration = Duration::from_secs(3);

impl Broker {
    /// Submits an operation, and returns once the controller has recorded it and this node has applied it. For a change
    /// of voters, it waits until the change is complete.
    pub(crate) async fn operate(
        self: &Arc<Self>,
        operation: Operation,
        dry_run: bool,
        timeout_ms: i32,
    ) -> Plan {
        self.operate_for(None, operation, dry_run, timeout_ms).await
    }

    /// Like [`Self::operate`], but on a client's behalf.
    pub(crate) async fn operate_for(
        self: &Arc<Self>,
        requester: Option<Requester>,
        operation: Operation,
        dry_run: bool,
        timeout_ms: i32,
    ) -> Plan {
        let timeout = Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
        let mut waits_for = "the controller did not respond; it needs a majority of the voters";
        let done = async {
            self.health.reached(Stage::Ready).await;
            if let Some(old) = self.image().running_node_without(operation.level()) {
                return Err(ApiError::new(
                    ErrorCode::UnsupportedVersion,
                    format!("Node {old} is too old for this operation; upgrade all running nodes."),
                ));
            }
            let usage = if operation.moves_data() {
                self.usage(&self.image()).await?
            } else {
                Usage::default()
            };
            let vote = match operation {
                Operation::AddVoter(node) => Some((node, true)),
                Operation::RemoveVoter(node) => Some((node, false)),
                _ => None,
            };
            let request = Operate {
                operation,
                usage,
                dry_run,
            };
            let plan = self.submit_for(requester, request, i32::MAX).await?;
            if let Some((node, votes)) = vote.filter(|_| !dry_run && plan.refusal.is_none()) {
                waits_for = "the change of voters is recorded but not complete; it needs the node \
                             to be caught up, and a majority of the new voters to be running";
                self.quorum.wait_for_vote(node, votes).await;
            }
            Ok::<_, ApiError>(plan)
        };
        match tokio::time::timeout(timeout, done).await {
            Ok(result) => result.unwrap_or_else(Plan::from),
            Err(_) => ApiError::new(
                ErrorCode::RequestTimedOut,
                format!("Timed out: {waits_for}."),
            )
            .into(),
        }
    }

    /// The disks of all running nodes, and the size of each partition's largest replica.
    async fn usage(&self, image: &MetadataImage) -> Result<Usage, ApiError> {
        let node_reports = self.node_reports(image, Scope::All, REPORT_MAX).await;
        let mut active = image.brokers().filter(|b| b.is_active());
        if let Some(silent) = active.find(|broker| !node_reports.contains_key(&broker.node)) {
            return Err(ApiError::new(
                ErrorCode::RequestTimedOut,
                format!("Node {} did not report its disk usage.", silent.node),
            ));
        }
        let mut usage = Usage::default();
        for report in node_reports.into_values() {
            usage.disks.extend(report.usage.disks);
            for (partition, bytes) in report.usage.sizes {
                let size = usage.sizes.entry(partition).or_default();
                *size = bytes.max(*size);
            }
        }
        usage.sizes.retain(|_, bytes| *bytes > 0);
        Ok(usage)
    }
}
