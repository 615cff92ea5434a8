//! Cluster operations (OperateCluster, DescribeOperations) and feature levels.
//!
//! Any node serves these requests, so the client moves on to the next node if a node is unreachable, has no controller,
//! or is too old. If all nodes are too old or run Apache Kafka, the error is [`ClientError::Version`].

mod backup;
mod json;
mod operation;
mod state;

use std::sync::atomic::Ordering;
use std::time::Duration;

use chronik_io::task::BoxFuture;
use chronik_protocol::generated as m;
use chronik_protocol::{ApiKey, Request};
use chronik_types::ErrorCode;

use super::{Client, IfMissing};
use crate::ClientError;

pub use backup::NodeBackup;
pub use operation::{Move, NodeLoad, Operation, Plan, PlannedNode, Unplaced};
pub use state::{DrainState, MoveProgress, NodeState, Operations};

/// How long to wait for one node's DescribeOperations response before trying the next node.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(10);

impl Client {
    /// Submits an operation, or only plans it if `dry_run` is set. A refusal by the controller is returned as part of
    /// the plan, not as an error.
    pub fn operate<'a>(
        &'a self,
        operation: &'a Operation,
        dry_run: bool,
    ) -> BoxFuture<'a, Result<Plan, ClientError>> {
        Box::pin(async move {
            let request = operation.request(dry_run, self.server_timeout_ms());
            let timeout = self.options().connection.request_timeout;
            let mut retry = self.retry();
            let mut may_be_accepted = false;
            let plan = loop {
                let note = |error: &ClientError| {
                    // An error code does not prove that the operation failed. A controller may commit the operation and
                    // then lose its leadership.
                    may_be_accepted |= error.outcome_unknown() || error.code().is_some();
                };
                let read = |_: &str, response| Plan::read(response);
                match self
                    .send_to_each_in_turn(&request, timeout, read, note)
                    .await
                {
                    Ok(plan) => break plan,
                    Err(error) => retry.again(error).await?,
                }
            };
            let code = plan.refusal.as_ref().and_then(ClientError::code);
            let is_repeated = may_be_accepted && !dry_run && *operation == Operation::Rebalance;
            if is_repeated && code == Some(ErrorCode::ReassignmentInProgress) {
                return Ok(self.running_rebalance().await?.unwrap_or(plan));
            }
            Ok(plan)
        })
    }

    /// Returns the remaining moves of the running rebalance, or `None` if there are none. Used when a rebalance may
    /// have been accepted but its response was lost.
    async fn running_rebalance(&self) -> Result<Option<Plan>, ClientError> {
        let moves = self.describe_operations(true).await?.moves.into_iter();
        let moves = moves.filter(MoveProgress::is_rebalance);
        let plan = Plan {
            moves: moves.map(|progress| progress.planned).collect(),
            ..Plan::default()
        };
        Ok((!plan.moves.is_empty()).then_some(plan))
    }

    /// The current state of the nodes and, if requested, of the moves. Retries while there is no
    /// controller.
    pub fn describe_operations(
        &self,
        with_moves: bool,
    ) -> BoxFuture<'_, Result<Operations, ClientError>> {
        Box::pin(async move {
            let mut retry = self.retry();
            loop {
                match self.poll_operations(with_moves).await {
                    Err(error) => retry.again(error).await?,
                    described => return described,
                }
            }
        })
    }

    /// Like [`Self::describe_operations`], but sends each node at most one request.
    pub fn poll_operations(
        &self,
        include_moves: bool,
    ) -> BoxFuture<'_, Result<Operations, ClientError>> {
        Box::pin(async move {
            let request = m::DescribeOperationsRequest { include_moves };
            let read = |addr: &str, response: m::DescribeOperationsResponse| {
                let message = response.error_message.as_deref();
                ClientError::check(ApiKey::DescribeOperations, "", response.error_code, message)?;
                Ok(Operations::read(addr, response))
            };
            let described = self.send_to_each_in_turn(&request, DESCRIBE_TIMEOUT, read, |_| {});
            let described = described.await?;
            let known = self.cluster();
            let mut nodes = described.nodes.iter();
            if nodes.any(|(id, node)| !node.fenced && !known.brokers.contains_key(id)) {
                // The response names a node that this client does not know, so refresh the metadata. Otherwise the
                // client could lose contact if all the nodes that it knows are replaced during a long wait. If the
                // refresh fails, the next poll tries again.
                let _ = self.refresh(Some(&[]), IfMissing::Fail).await;
            }
            Ok(described)
        })
    }

    /// Returns the nodes and moves as the node at `addr` sees them, even if it has no controller.
    pub fn operations_at<'a>(
        &'a self,
        addr: &'a str,
    ) -> BoxFuture<'a, Result<Operations, ClientError>> {
        Box::pin(async move {
            let request = m::DescribeOperationsRequest {
                include_moves: true,
            };
            let response = self.connection_to_any(addr).await?.ask(&request).await?;
            if response.error_code != ErrorCode::NotController.code() {
                let message = response.error_message.as_deref();
                ClientError::check(ApiKey::DescribeOperations, "", response.error_code, message)?;
            }
            Ok(Operations::read(addr, response))
        })
    }

    /// The finalised level of a feature; 0 if it has none.
    pub fn finalised_level<'a>(
        &'a self,
        feature: &'a str,
    ) -> BoxFuture<'a, Result<i16, ClientError>> {
        Box::pin(async move {
            let request = m::ApiVersionsRequest {
                client_software_name: "chronik".into(),
                client_software_version: env!("CARGO_PKG_VERSION").into(),
                ..Default::default()
            };
            self.try_any(&request, |response| {
                ClientError::check(ApiKey::ApiVersions, "", response.error_code, None)?;
                let mut features = response.finalized_features.iter();
                let found = features.find(|finalised| &*finalised.name == feature);
                Ok(found.map_or(0, |finalised| finalised.max_version_level))
            })
            .await
        })
    }

    /// Finalises feature levels atomically. With `dry_run`, it only checks that this is possible.
    pub fn finalise_levels<'a>(
        &'a self,
        levels: &'a [(&'a str, i16)],
        dry_run: bool,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let update =
                |&(feature, level): &(&str, i16)| m::update_features_request::FeatureUpdateKey {
                    feature: feature.into(),
                    max_version_level: level,
                    ..Default::default()
                };
            let request = m::UpdateFeaturesRequest {
                timeout_ms: self.server_timeout_ms(),
                feature_updates: levels.iter().map(update).collect(),
                validate_only: dry_run,
            };
            self.try_any(&request, |response| {
                let message = response.error_message.as_deref();
                ClientError::check(ApiKey::UpdateFeatures, "", response.error_code, message)
            })
            .await
        })
    }

    /// Sends a request to one node after another until a node gives a final response. `on_failure` is called for each
    /// failure before the next node is tried. If all nodes fail, the most informative error is returned. Among equally
    /// informative errors, the earliest is returned.
    async fn send_to_each_in_turn<R: Request + 'static, T>(
        &self,
        request: &R,
        timeout: Duration,
        read: impl Fn(&str, R::Response) -> Result<T, ClientError>,
        mut on_failure: impl FnMut(&ClientError),
    ) -> Result<T, ClientError> {
        let started = self.clock().now();
        let mut failure = ClientError::Options("no bootstrap server given");
        for addr in self.candidates() {
            let exchange = async { self.connection_to_any(&addr).await?.ask(request).await };
            let error = match tokio::time::timeout(timeout, exchange).await {
                Ok(response) => match response.and_then(|response| read(&addr, response)) {
                    Err(error @ ClientError::Version { .. }) => error,
                    Err(error) if error.is_retriable() => error,
                    done => return done,
                },
                Err(_) => ClientError::TimedOut {
                    addr,
                    api: R::KEY,
                    after: timeout,
                },
            };
            // Advance the preferred node, so that later requests do not start with the node that just failed.
            self.0.node_switches.fetch_add(1, Ordering::Relaxed);
            on_failure(&error);
            failure = std::cmp::max_by_key(error, failure, informativeness);
            if self.clock().now().since(started) > self.options().patience {
                break;
            }
        }
        Err(failure)
    }
}

/// Ranks errors by how much they reveal about the cluster. A refusal ranks highest, then a version mismatch, and then a
/// missing response.
const fn informativeness(error: &ClientError) -> u8 {
    match error {
        ClientError::Refused { .. } => 3,
        ClientError::Version { .. } => 2,
        ClientError::Options(_) => 0,
        _ => 1,
    }
}
