//! The steps of one node's restart, as `docs/upgrading.md` lists them.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_client::health::{Health, Overview, Status};
use chronik_client::{Client, NodeState, Operation};
use chronik_findings::{Finding, Severity, code};
use chronik_protocol::generated::MetadataRequest;
use chronik_types::words::{counted, span};
use chronik_types::{ErrorCode, NodeId};
use tokio::time::{Instant, sleep, timeout};

use super::node_command::NodeCommand;
use crate::cluster::{operate, words};
use crate::output::note;
use crate::signals::Signals;
use crate::{Failure, Outcome, failure};

const POLL: Duration = Duration::from_millis(250);
/// A wait prints its reason after this time, and then at this interval if the reason has changed.
const REPORT_INTERVAL: Duration = Duration::from_secs(3);
/// How long the leaderships get to move away. The node hands over any others when it stops.
const HANDOVER_MAX: Duration = Duration::from_secs(20);

pub(super) struct Steps {
    pub(super) client: Client,
    pub(super) timeout: Duration,
    pub(super) allows_outage: bool,
    pub(super) signals: Signals,
}

/// `Ok` if a condition holds, and otherwise the reason why it does not hold yet.
type Check = Result<(), String>;

impl Steps {
    pub(super) async fn status(&self) -> Result<Status, Failure> {
        let overview = Box::pin(Overview::take(&self.client, &[], words))
            .await
            .map_err(operate::explain)?;
        let health = Health::of(&overview);
        Ok(Status { overview, health })
    }

    /// Restarts one node. Maintenance mode ends also after a failure or an interruption, unless it was on before.
    pub(super) async fn restart(&self, command: &NodeCommand) -> Outcome {
        let id = command.node;
        let before = self.state_of(id).await.map_err(failure)?;
        if !before.fenced {
            self.signals
                .unless(1, self.wait_until_dispensable(id))
                .await?;
        }
        let uses_maintenance =
            !before.maintenance && !before.fenced && self.client.cluster().brokers.len() > 1;
        if let Err(error) = self
            .client
            .operate(&Operation::Maintenance(id, true), true)
            .await
            && error.code() == Some(ErrorCode::ClusterAuthorizationFailed)
        {
            return Err(operate::explain(error));
        }
        let restart = self
            .signals
            .unless(
                1,
                Box::pin(self.run_command(command, &before, uses_maintenance)),
            )
            .await;
        if uses_maintenance && let Err(why) = self.set_maintenance(id, false).await {
            let cause = restart
                .err()
                .map(|failure| failure.message + "; also, ")
                .unwrap_or_default();
            return Err(failure(format!(
                "{cause}the node may still be in maintenance ({why}); run `chronik cluster maintenance {id} off`"
            )));
        }
        restart
    }

    async fn wait_until_dispensable(&self, id: NodeId) -> Outcome {
        let check = async || match self.state_of(id).await?.restart_blockers.join("; ") {
            blockers if blockers.is_empty() => Ok(()),
            blockers => Err(blockers),
        };
        if self.allows_outage {
            if let Err(blockers) = check().await {
                note(&format!(
                    "  warning: this restart interrupts the service: {blockers}"
                ));
            }
            return Ok(());
        }
        let is_alone = self.client.cluster().brokers.len() == 1;
        let limit = if is_alone {
            Duration::ZERO
        } else {
            self.timeout
        };
        let waited = wait("until the cluster can do without the node", limit, check).await;
        waited.map_err(|why| failure(format!("{why}; --allow-outage restarts it anyway")))
    }

    async fn run_command(
        &self,
        command: &NodeCommand,
        before: &NodeState,
        uses_maintenance: bool,
    ) -> Outcome {
        let id = command.node;
        let started = Instant::now();
        let known_problems: BTreeSet<_> =
            problems(&self.status().await?).map(Finding::key).collect();
        if uses_maintenance {
            self.hand_over(id).await;
        }
        // The end of this connection shows that the node has restarted. That works with every release.
        let own_connections = self.client.with_own_connections();
        let witness = match own_connections.connection(&command.address).await {
            Ok(connection) => Some(connection),
            Err(_) if before.fenced => None,
            Err(error) => return Err(failure(words(&error))),
        };
        note(&format!("  running {command}"));
        command.run().await.map_err(failure)?;
        if let Some(connection) = witness {
            let request = MetadataRequest {
                topics: Some(Vec::new()),
                ..MetadataRequest::default()
            };
            let has_stopped = async || match connection.ask(&request).await {
                Ok(_) => Err(
                    "the command has succeeded, but the node's old process still runs".to_owned(),
                ),
                Err(_) => Ok(()),
            };
            wait("until the node restarts", self.timeout, has_stopped)
                .await
                .map_err(failure)?;
        }
        let is_back = async || {
            let status = self.status().await.map_err(|failure| failure.message)?;
            let new_problem = problems(&status).find(|problem| {
                !known_problems.contains(&problem.key()) || is_left_open(problem, id)
            });
            new_problem.map_or_else(
                || check_node(&status, id, before),
                |problem| Err(problem.summary()),
            )
        };
        wait("until the node is back", self.timeout, is_back)
            .await
            .map_err(failure)?;
        let version = self.state_of(id).await.ok().and_then(|state| state.version);
        let version = version
            .map(|version| format!(", with version {version}"))
            .unwrap_or_default();
        note(&format!(
            "  back after {}{version}",
            span(started.elapsed())
        ));
        Ok(())
    }

    /// Moves the node's leaderships away. A failure does not stop the restart, because a node also hands its
    /// leaderships over when it stops.
    async fn hand_over(&self, id: NodeId) {
        let has_moved = async || match self.state_of(id).await?.leaders {
            0 => Ok(()),
            leaders => Err(format!(
                "it leads {}",
                counted(usize::try_from(leaders).unwrap_or(usize::MAX), "partition")
            )),
        };
        let limit = if self.allows_outage {
            REPORT_INTERVAL
        } else {
            HANDOVER_MAX
        };
        let moved = match self.set_maintenance(id, true).await {
            Ok(()) => wait("until other nodes lead its partitions", limit, has_moved).await,
            refused => refused,
        };
        if let Err(why) = moved {
            note(&format!(
                "  continuing, although the node still leads partitions: {why}"
            ));
        }
    }

    async fn set_maintenance(&self, id: NodeId, is_on: bool) -> Check {
        let submit = async || {
            let plan = self
                .client
                .operate(&Operation::Maintenance(id, is_on), false)
                .await;
            let refusal = plan.map_err(|error| operate::reason(&error))?.refusal;
            refusal.map_or(Ok(()), |refusal| Err(words(&refusal)))
        };
        // The controller may be changing, because maintenance mode moves that role too.
        let submitted = timeout(
            2 * HANDOVER_MAX,
            wait("for the controller", HANDOVER_MAX / 2, submit),
        )
        .await;
        submitted.unwrap_or_else(|_| Err("the controller does not respond".to_owned()))
    }

    async fn state_of(&self, id: NodeId) -> Result<NodeState, String> {
        let mut operations = self
            .client
            .describe_operations(false)
            .await
            .map_err(|error| operate::reason(&error))?;
        operations
            .nodes
            .remove(&id)
            .ok_or_else(|| format!("node {id} is not part of the cluster"))
    }
}

fn problems(status: &Status) -> impl Iterator<Item = &Finding> {
    status
        .health
        .findings
        .iter()
        .filter(|finding| finding.severity == Severity::Problem)
}

/// Whether the problem is that this node lacks the security of the others. Going on would open the next node too, so
/// it stops a repeated run as it stopped the first one.
fn is_left_open(problem: &Finding, id: NodeId) -> bool {
    problem.is(code::SECURITY_SETTINGS_DIFFER) && problem.node == Some(id.get())
}

/// Checks that the node serves clients and has caught up. A node that was down before need not catch up, because its
/// partitions may be waiting for another node that is down.
fn check_node(status: &Status, id: NodeId, before: &NodeState) -> Check {
    let node = status
        .overview
        .nodes
        .get(&id)
        .ok_or("the node is not part of the cluster")?;
    let state = status
        .overview
        .state_of(id)
        .ok_or("the controller does not describe the node")?;
    match (&node.image, &node.not_ready) {
        (Some(Err(why)), _) | (_, Some(why)) => Err(format!("it is not ready: {why}")),
        _ if state.fenced => Err("it is fenced".to_owned()),
        _ if !before.fenced && state.out_of_sync_replicas > before.out_of_sync_replicas => {
            Err(format!(
                "{} of its replicas are out of sync",
                state.out_of_sync_replicas
            ))
        }
        _ => Ok(()),
    }
}

/// Repeats a check until it succeeds, and prints the reason of a long wait.
async fn wait(goal: &str, limit: Duration, check: impl AsyncFn() -> Check) -> Check {
    let started = Instant::now();
    let mut reported = (started, String::new());
    loop {
        let Err(why) = check().await else {
            return Ok(());
        };
        if limit.is_zero() {
            return Err(why);
        }
        if started.elapsed() >= limit {
            return Err(format!("waited {} {goal}: {why}", span(limit)));
        }
        if reported.0.elapsed() >= REPORT_INTERVAL && reported.1 != why {
            note(&format!("  waiting {goal}: {why}"));
            reported = (Instant::now(), why);
        }
        sleep(POLL).await;
    }
}
