//! The client that requests cluster operations. It takes its jobs from the scenario driver, runs them concurrently, and
//! sends each request to a random node in service.
//!
//! Out of scope: the choice of operations and the checks of their effects (`cluster_scenario`).

use std::time::Duration;

use chronik_client::{ClientError, Connection, ConnectionOptions};
use chronik_io::Rng;
use chronik_protocol::Str;
use chronik_protocol::generated as m;
use chronik_protocol::generated::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use chronik_protocol::generated::operate_cluster_request::{OperatedPartition, OperatedTopic};
use chronik_protocol::generated::update_features_request::FeatureUpdateKey;
use chronik_types::{ChronikVersion, ErrorCode, NodeId, TransactionVersion};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::Clients;
use crate::machine_fault::pick;
use crate::operation::{Job, Operation, Response};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// How long a request is repeated while the cluster is busy or has no controller.
const RETRY_MAX: Duration = Duration::from_secs(3);
const TIMEOUT_MS: i32 = 2_000;
/// The resource type of a broker's configuration; an empty name is the cluster's default.
const BROKER_RESOURCE: i8 = 4;

/// The fields that all responses have in common.
struct Reply {
    code: i16,
    message: Option<Str>,
    has_unplaced: bool,
}

impl Clients {
    /// Runs the driver's jobs until the clients stop.
    pub(crate) async fn run_operations(self) -> turmoil::Result {
        let rng = self.rng(91);
        let mut jobs = JoinSet::new();
        while !self.is_stopping() {
            let queued = std::mem::take(&mut self.operations.lock().queue);
            for job in queued {
                jobs.spawn(self.clone().run_job(job, Rng::seeded(rng.next_u64())));
            }
            sleep(POLL_INTERVAL).await;
        }
        jobs.join_all().await;
        Ok(())
    }

    async fn run_job(self, job: Job, rng: Rng) {
        sleep(job.delay).await;
        for index in job.attempts {
            let operation = self.operations.lock().attempts[index].operation.clone();
            let begun_ns = self.recorder.stamp();
            let (response, is_in_doubt) = self.request(&operation, job.insists, &rng).await;
            let mut log = self.operations.lock();
            let attempt = &mut log.attempts[index];
            attempt.begun_ns = begun_ns;
            attempt.ended = Some((response, self.recorder.stamp()));
            attempt.is_in_doubt = is_in_doubt;
        }
    }

    /// Requests an operation, with retries. Returns the last response, and whether the outcome of any attempt is
    /// unknown.
    async fn request(&self, operation: &Operation, insists: bool, rng: &Rng) -> (Response, bool) {
        let now = || turmoil::sim_elapsed().unwrap_or_default();
        let deadline = now() + RETRY_MAX;
        let mut is_in_doubt = false;
        let options = ConnectionOptions {
            connect_timeout: Duration::from_millis(500),
            request_timeout: RETRY_MAX,
            ..ConnectionOptions::default()
        };
        loop {
            let address = &self.addresses[pick(rng, &self.roster.machines()).unwrap_or(0)];
            let mut response = Response::TimedOut;
            if let Ok(connection) = Connection::connect_with(address, options.clone()).await {
                response = self.classify(operation, send(&connection, operation).await);
                is_in_doubt |= response == Response::TimedOut;
            }
            let is_final = !matches!(
                response,
                Response::TimedOut | Response::Refused(ErrorCode::ReassignmentInProgress)
            );
            if is_final || (!insists && now() >= deadline) {
                return (response, is_in_doubt);
            }
            sleep(RETRY_BACKOFF).await;
        }
    }

    fn classify(&self, operation: &Operation, reply: Result<Reply, ClientError>) -> Response {
        let reply = match reply {
            Ok(reply) => reply,
            Err(error) => {
                self.recorder
                    .note(format_args!("operation {operation:?} fails: {error}"));
                return Response::TimedOut;
            }
        };
        let response = match ErrorCode::from_code(reply.code) {
            Some(ErrorCode::None) if reply.has_unplaced => Response::AcceptedInPart,
            Some(ErrorCode::None) => Response::Accepted,
            Some(ErrorCode::NotController | ErrorCode::RequestTimedOut) => Response::TimedOut,
            code => Response::Refused(code.unwrap_or(ErrorCode::UnknownServerError)),
        };
        let message = reply.message.as_deref().unwrap_or_default();
        self.recorder.note(format_args!(
            "operation {operation:?}: {response:?} {message}"
        ));
        if let Response::Refused(code) = response
            && (code == ErrorCode::UnknownServerError || message.is_empty())
        {
            self.recorder
                .violation(format_args!("{operation:?} is refused without a reason"));
        }
        response
    }
}

async fn send(connection: &Connection, operation: &Operation) -> Result<Reply, ClientError> {
    let topic = |name: &String| OperatedTopic {
        name: name.into(),
        ..Default::default()
    };
    let (kind, topics) = match operation {
        Operation::Upgrade => return upgrade(connection).await,
        Operation::Configure(name, value) => return configure(connection, name, value).await,
        Operation::Describe => return describe(connection).await,
        Operation::AddVoter(_) => (1, Vec::new()),
        Operation::RemoveVoter(_) => (2, Vec::new()),
        Operation::Maintenance(_, true) => (3, Vec::new()),
        Operation::Maintenance(_, false) => (4, Vec::new()),
        Operation::Drain(_) => (5, Vec::new()),
        Operation::Undrain(_) => (6, Vec::new()),
        Operation::RemoveNode(_) => (7, Vec::new()),
        Operation::SetReplicationFactor(names, factor) => {
            let topics = names.iter().map(|name| OperatedTopic {
                replication_factor: *factor,
                ..topic(name)
            });
            (8, topics.collect())
        }
        Operation::Reassign(name, partition, replicas) => {
            let mut topic = topic(name);
            topic.partitions.push(OperatedPartition {
                index: partition.get(),
                replicas: replicas.iter().map(|node| node.get()).collect(),
            });
            (9, vec![topic])
        }
        Operation::Rebalance => (10, Vec::new()),
        Operation::Cancel(name) => (11, name.iter().map(topic).collect()),
    };
    let request = m::OperateClusterRequest {
        operation: kind,
        node_id: operation.node().map_or(-1, NodeId::get),
        topics,
        validate_only: false,
        timeout_ms: TIMEOUT_MS,
        lost_nodes: Vec::new(),
    };
    let response = connection.call(&request, 0).await?;
    Ok(Reply {
        code: response.error_code,
        message: response.error_message,
        has_unplaced: !response.unplaced.is_empty(),
    })
}

async fn upgrade(connection: &Connection) -> Result<Reply, ClientError> {
    let update = |feature: &str, max_version_level| FeatureUpdateKey {
        feature: feature.into(),
        max_version_level,
        ..Default::default()
    };
    let request = m::UpdateFeaturesRequest {
        timeout_ms: TIMEOUT_MS,
        feature_updates: vec![
            update(ChronikVersion::NAME, ChronikVersion::NEWEST as i16),
            update(TransactionVersion::NAME, TransactionVersion::V2 as i16),
        ],
        validate_only: false,
    };
    let response = connection.call(&request, 2).await?;
    Ok(Reply {
        code: response.error_code,
        message: response.error_message,
        has_unplaced: false,
    })
}

async fn configure(connection: &Connection, name: &str, value: &str) -> Result<Reply, ClientError> {
    let request = m::IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: BROKER_RESOURCE,
            resource_name: Str::default(),
            configs: vec![AlterableConfig {
                name: name.into(),
                value: Some(value.into()),
                ..Default::default()
            }],
        }],
        validate_only: false,
    };
    let response = connection.call(&request, 1).await?.responses.pop();
    let unknown = ErrorCode::UnknownServerError.code();
    Ok(Reply {
        code: response
            .as_ref()
            .map_or(unknown, |resource| resource.error_code),
        message: response.and_then(|resource| resource.error_message),
        has_unplaced: false,
    })
}

async fn describe(connection: &Connection) -> Result<Reply, ClientError> {
    let request = m::DescribeOperationsRequest {
        include_moves: true,
    };
    let response = connection.call(&request, 0).await?;
    Ok(Reply {
        code: response.error_code,
        message: response.error_message,
        has_unplaced: false,
    })
}
