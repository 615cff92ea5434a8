//! The fault that the `failover` workload injects: it runs a user's command, or sends SIGKILL to a node of a local
//! cluster.

use std::collections::BTreeMap;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use chronik_client::IfMissing;
use chronik_types::NodeId;

use crate::LocalCluster;
use crate::router::Target;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The fault that a `failover` run injects. It targets the broker that leads the most partitions.
#[derive(Debug)]
pub enum Fault<'a> {
    /// Runs `sh -c COMMAND` with `BENCH_TOPIC`, `BENCH_LEADER_ID` and `BENCH_LEADER_ADDRESS`.
    Command(&'a str),
    /// Kills the node.
    Kill(&'a mut LocalCluster),
}

impl Fault<'_> {
    /// Injects the fault and, for a command, waits until it exits. Returns a description of the fault.
    pub(crate) async fn inject(self, target: &Target) -> Result<String, String> {
        let (leader, address) = busiest_leader(target).await?;
        let command = match self {
            Self::Kill(cluster) => {
                cluster.kill(leader)?;
                return Ok(format!("SIGKILL for node {leader} of a local cluster"));
            }
            Self::Command(command) => command,
        };
        let child = Command::new("sh")
            .args(["-c", command])
            .env("BENCH_TOPIC", &target.topic)
            .env("BENCH_LEADER_ID", leader.to_string())
            .env("BENCH_LEADER_ADDRESS", address)
            .stdin(Stdio::null())
            // The command's output goes to standard error, because standard output is reserved for the result.
            .stdout(std::io::stderr())
            .spawn();
        let failed = |error| format!("cannot run --command: {error}");
        let mut child = KillOnDrop(child.map_err(failed)?);
        loop {
            match child.0.try_wait().map_err(failed)? {
                Some(status) if status.success() => return Ok(command.to_owned()),
                Some(status) => return Err(format!("--command failed: {status}")),
                None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }
}

async fn busiest_leader(target: &Target) -> Result<(NodeId, String), String> {
    let topic = target.client.topic(&target.topic, IfMissing::Fail).await;
    let topic = topic.map_err(|error| error.to_string())?;
    let mut led: BTreeMap<NodeId, usize> = BTreeMap::new();
    for leader in topic
        .partitions
        .values()
        .filter_map(|partition| partition.leader)
    {
        *led.entry(leader).or_default() += 1;
    }
    let cluster = target.client.cluster();
    let leader = led.into_iter().max_by_key(|(_, partitions)| *partitions);
    let found = leader.and_then(|(id, _)| Some((id, cluster.brokers.get(&id)?.addr.clone())));
    found.ok_or_else(|| "the topic has no leader before the fault".to_owned())
}

/// A child process that is killed when this value is dropped.
#[derive(Debug)]
pub(crate) struct KillOnDrop(pub(crate) Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // `kill` and `wait` fail only if the process has already been reaped.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
