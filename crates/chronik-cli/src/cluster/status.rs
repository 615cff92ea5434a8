//! `chronik cluster status`: shows the nodes, the metadata quorum and the unhealthy partitions.
//!
//! The command fails if the cluster is not healthy, so that scripts can wait for a healthy cluster. Out of scope:
//! details of topics (`chronik topic describe`).

use std::io::IsTerminal as _;
use std::time::Duration;

use chronik_client::health::{CONTROLLER, Health, Overview, Status, Voters, drain};
use chronik_client::{Client, ClientError, ClientOptions, ConnectionOptions, NodeState};
use chronik_findings::Severity;
use chronik_io::{Clock, ExitCode};
use chronik_types::words::span;
use clap::{ArgMatches, Command, value_parser};
use tokio::signal::unix::SignalKind;
use tokio::time::Instant;

use super::super::connection::{Target, advice};
use super::super::os::signals;
use super::super::output::{self, Output, size, table};
use super::super::time::parse_duration;
use super::super::{Failure, Outcome};
use super::{address, explain_at, moves, partitions, words};
use crate::args::{args_of, parsed};
use crate::json;
use crate::time::rfc3339;

/// The refresh interval of `--watch`.
const WATCH: Duration = Duration::from_secs(2);
/// The poll interval of `--wait-healthy`.
const POLL: Duration = Duration::from_millis(250);
/// Clears the terminal and moves the cursor to the top.
const CLEAR: &[u8] = b"\x1b[2J\x1b[H";

const HELP: &str = "\
Node columns:
  STATE          active: serving clients
                 fenced: stopped, or its broker session expired
                 unregistered: joining, or removed from the cluster
                 other cluster: reports a different cluster ID
                 no answer: unreachable (only without a controller)
                 empty: empty data directory (only without a controller)
  METADATA ROLE  controller: the active controller, leader of the quorum
                 voter: can become the controller in a failover
                 observer: replicates the metadata log without voting
  METADATA LAG   committed metadata log entries that the node lacks
  LAST CONTACT   time since the node last responded to the controller
  CLOCK SKEW     difference from the controller's clock
  DISK FREE      space left for records; when full, the node rejects writes
  VERSION        the node's software; unknown while it is down
  MODE           maintenance: leads only what no other replica can lead
                 draining, drained: its replicas are moving, or have moved
                 removing: drains, and then leaves the cluster
  RACK           its broker.rack; shown if a node has one

Partition states, most severe first:
  offline           no working leader: produce and fetch requests fail
  read-only         a needed replica's disk is full: produce requests fail
  under min ISR     the ISR is below min.insync.replicas: acks=all fails
  stalled           writes are accepted, and none has committed for 3 s
  under-replicated  a replica is out of the ISR; clients are not affected

Warnings, notes and modes do not make a cluster unhealthy.
Exit codes: 0 the cluster is healthy; 1 it is unhealthy or unreachable.
Example: chronik cluster status --bootstrap HOST:9092 --wait-healthy 30s";

#[derive(clap::Args)]
struct Options {
    /// Refresh every two seconds until interrupted
    #[arg(long)]
    watch: bool,
    /// Wait up to this long, such as 30s, for the cluster to become healthy; use between the steps of a rolling restart
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, conflicts_with = "watch")]
    wait_healthy: Option<Duration>,
    /// Require at least N registered nodes, for example after adding a broker
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..))]
    nodes: Option<u16>,
}

pub(super) fn command() -> Command {
    Command::new("status")
        .visible_alias("info")
        .about("Show cluster health: brokers, the controller quorum, partitions, and findings about groups and clients")
        .after_help(HELP)
        .arg(
            output::json_flag()
                .help("Print one line of JSON instead of tables"),
        )
        .args(args_of::<Options>())
        .args(address::options())
}

pub(super) async fn run(args: &ArgMatches, target: &Target) -> Outcome {
    let options: Options = parsed(args);
    let mut poller = StatusPoller {
        args,
        target,
        client: None,
    };
    if options.watch {
        return watch(poller).await;
    }
    let report = match &options.wait_healthy {
        Some(timeout) => poller.wait_healthy(*timeout).await?,
        None => poller.poll().await?,
    };
    let mut out = Output::new();
    report.print(&mut out, args)?;
    out.flush()?;
    if report.0.health.is_good() {
        Ok(())
    } else {
        Err(Failure::new(
            ExitCode::Failure,
            format!(
                "not healthy: {}",
                report.0.health.lines(Severity::Problem).join("; ")
            ),
        ))
    }
}

/// Prints the status until SIGINT or SIGTERM, and then exits successfully. A signal never interrupts a status halfway
/// through printing.
async fn watch(poller: StatusPoller<'_>) -> Outcome {
    let mut interrupt = signals(SignalKind::interrupt())?;
    let mut terminate = signals(SignalKind::terminate())?;
    tokio::select! {
        failed = show(poller) => failed,
        _ = interrupt.recv() => Ok(()),
        _ = terminate.recv() => Ok(()),
    }
}

/// Prints the status repeatedly. Returns only if the output, the TLS handshake or the login fails.
async fn show(mut poller: StatusPoller<'_>) -> Outcome {
    let as_json = output::is_json(poller.args);
    let mut out = Output::new();
    loop {
        let poll = match poller.try_poll().await {
            Err(error @ ClientError::Security { .. }) => return Err(poller.explain(&error)),
            poll => poll.map_err(|error| poller.explain(&error)),
        };
        let now = rfc3339(Clock::real().wall().as_millis());
        if std::io::stdout().is_terminal() && !as_json {
            out.bytes(CLEAR)?;
        }
        if as_json {
            let time = now.as_str();
            match poll {
                Ok(report) => out.json(&json::Watched {
                    status: report.0.json(),
                    time,
                })?,
                Err(failure) => {
                    let status = json::Unreachable {
                        healthy: false,
                        problems: [&failure.message],
                    };
                    out.json(&json::Watched { status, time })?;
                }
            }
        } else {
            let text = poll.map_or_else(|failure| failure.message, |report| report.text());
            out.line(&format!("{now}\n{text}\n"))?;
        }
        out.flush()?;
        tokio::time::sleep(WATCH).await;
    }
}

/// Polls the cluster's status, and reuses its connections between polls.
struct StatusPoller<'a> {
    args: &'a ArgMatches,
    target: &'a Target,
    client: Option<Client>,
}

impl StatusPoller<'_> {
    async fn poll(&mut self) -> Result<StatusReport, Failure> {
        let report = self.try_poll().await;
        report.map_err(|error| self.explain(&error))
    }

    fn explain(&self, error: &ClientError) -> Failure {
        explain_at(&self.target.addresses, error)
    }

    async fn try_poll(&mut self) -> Result<StatusReport, ClientError> {
        let client = match &self.client {
            Some(client) => client,
            None => {
                let client = self.target.connect(short_timeouts()).await?;
                self.client.insert(client)
            }
        };
        let options: Options = parsed(self.args);
        let mut overview = Overview::take(client, &self.target.addresses, words).await?;
        if options.wait_healthy.is_some() {
            // Downgrade reported problems to warnings so that they do not block `--wait-healthy`. The wait is used
            // during a rolling restart, and that restart may be what fixes the problem, for example by replacing a
            // certificate.
            for finding in &mut overview.reported.findings {
                finding.severity = finding.severity.max(Severity::Warning);
            }
        }
        let mut health = Health::of(&overview);
        if let Some(nodes) = options.nodes {
            health.expect(usize::from(nodes), &overview);
        }
        Ok(StatusReport(Status { overview, health }))
    }

    /// Polls until the cluster is healthy. At the timeout, returns the result of the last completed poll.
    async fn wait_healthy(&mut self, timeout: Duration) -> Result<StatusReport, Failure> {
        let deadline = Instant::now() + timeout;
        let mut last = None;
        loop {
            let poll = tokio::time::timeout_at(deadline, self.try_poll()).await;
            match poll {
                Ok(Ok(report)) if report.0.health.is_good() => return Ok(report),
                // Waiting does not help with wrong credentials or a missing permission.
                Ok(Err(error)) if advice::explain(&error).is_some() => {
                    return Err(self.explain(&error));
                }
                Ok(report) => last = Some(report.map_err(|error| self.explain(&error))),
                Err(_) => {
                    let late = || {
                        Failure::new(
                            ExitCode::Failure,
                            "timed out waiting for a response from the cluster",
                        )
                    };
                    return last.unwrap_or_else(|| Err(late()));
                }
            }
            tokio::time::sleep_until(deadline.min(Instant::now() + POLL)).await;
        }
    }
}

/// Client options with short timeouts, so that an unreachable node does not delay the status for long.
pub(super) fn short_timeouts() -> ClientOptions {
    ClientOptions {
        connection: ConnectionOptions {
            connect_timeout: Duration::from_secs(2),
            request_timeout: Duration::from_secs(10),
            ..ConnectionOptions::default()
        },
        patience: Duration::from_secs(3),
        ..ClientOptions::default()
    }
}

/// The state of a cluster and the assessment of its health.
struct StatusReport(Status);

impl StatusReport {
    fn print(&self, out: &mut Output, args: &ArgMatches) -> Result<(), Failure> {
        if output::is_json(args) {
            out.json(&self.0.json())
        } else {
            out.line(&self.text())
        }
    }

    fn text(&self) -> String {
        let overview = &self.0.overview;
        let warnings = self
            .0
            .health
            .findings
            .iter()
            .filter(|finding| finding.severity == Severity::Warning)
            .count();
        let verdict = match (self.0.health.is_good(), warnings) {
            (true, 0) => "healthy".to_owned(),
            (true, _) => format!(
                "healthy, with {}",
                chronik_types::words::counted(warnings, "warning")
            ),
            (false, _) => "NOT healthy".to_owned(),
        };
        let mut text = format!("cluster {}: {verdict}\n", overview.cluster_id);
        if let Ok(quorum) = &overview.quorum {
            text += &format!(
                "metadata: node {} is the controller in epoch {}, committed up to offset {}\n",
                quorum.leader, quorum.epoch, quorum.high_watermark
            );
        }
        if let Some(voters) = Voters::of(overview) {
            text += &format!("quorum: {}\n", voters.text());
        }
        let (topics, partitions) = self.0.topic_counts(false);
        text += &format!("topics: {topics}, partitions: {partitions}\n");
        if let (topics @ 1.., partitions) = self.0.topic_counts(true) {
            text += &format!("internal topics: {topics}, partitions: {partitions}\n");
        }
        if let Some(operations) = overview.operations.as_ref().filter(|o| !o.moves.is_empty()) {
            text += &format!("moves: {}\n", moves::summary(&operations.moves));
        }
        let section = |title: &str, lines: &[String]| {
            let lines = lines.iter().map(|line| format!("{title}: {line}\n"));
            lines.collect::<String>()
        };
        text += &section("problem", &self.0.health.lines(Severity::Problem));
        text += &section("warning", &self.0.health.lines(Severity::Warning));
        text += &section("note", &self.0.health.lines(Severity::Note));
        text += &format!("\n{}", self.nodes_table());
        if !self.0.health.partitions.is_empty() {
            text += &format!("\n\n{}", partitions::text(&self.0.health.partitions));
        }
        text
    }

    fn nodes_table(&self) -> String {
        let mut header = vec![
            "NODE",
            "ADDRESS",
            "STATE",
            "METADATA ROLE",
            "METADATA LAG",
            "LAST CONTACT",
            "CLOCK SKEW",
            "DISK FREE",
        ];
        let has_operations = self.0.overview.operations.is_some();
        if has_operations {
            header.extend(["VERSION", "MODE"]);
        }
        let rack_of = |node: &chronik_client::health::Node| node.registered.as_ref()?.rack.clone();
        let has_racks = self
            .0
            .overview
            .nodes
            .values()
            .any(|node| rack_of(node).is_some());
        header.extend(has_racks.then_some("RACK"));
        let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        let rows = self.0.overview.nodes.iter().map(|(id, node)| {
            let replica = node.replica.as_ref();
            // Leave the last contact empty for the controller, because the column shows each node's last contact with
            // the controller.
            let others = replica.filter(|_| self.0.role(*id, node) != Some(CONTROLLER));
            let heard = others.and_then(|replica| replica.heard_ago);
            let clock = self.0.overview.clock_of(*id);
            let mut cells = vec![
                id.to_string(),
                or_dash(node.registered.as_ref().map(|node| node.addr.clone())),
                self.0.state(node).to_owned(),
                or_dash(self.0.role(*id, node).map(str::to_owned)),
                or_dash(self.0.overview.behind(*id).map(|behind| behind.to_string())),
                or_dash(heard.map(|ago| format!("{} ago", span(ago)))),
                or_dash(clock.map(|(ahead, error)| clock_text(ahead, error))),
                or_dash(node.disk.map(|disk| {
                    if node.is_full() {
                        "full".to_owned()
                    } else {
                        size(disk.usable)
                    }
                })),
            ];
            if has_operations {
                let state = self.0.overview.state_of(*id);
                cells.push(or_dash(state.and_then(|state| state.version.clone())));
                cells.push(or_dash(state.and_then(mode)));
            }
            cells.extend(has_racks.then(|| or_dash(rack_of(node))));
            cells
        });
        table(&header, &[0, 4, 7], rows)
    }
}

/// The modes that operators have set on a node: maintenance, drain or removal.
fn mode(state: &NodeState) -> Option<String> {
    let modes = [state.maintenance.then_some("maintenance"), drain(state)];
    let modes: Vec<_> = modes.into_iter().flatten().collect();
    (!modes.is_empty()).then(|| modes.join(", "))
}

/// Formats a node's clock skew. A skew within the measurement error is shown as "none".
fn clock_text(ahead_ms: i64, error_ms: i64) -> String {
    if ahead_ms.abs() <= error_ms {
        "none".to_owned()
    } else {
        format!("{ahead_ms:+} ms")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_skew_is_shown_only_if_it_exceeds_the_measurement_error() {
        assert_eq!(clock_text(-3, 3), "none");
        assert_eq!(clock_text(-1200, 3), "-1200 ms");
        assert_eq!(clock_text(40, 3), "+40 ms");
    }
}
