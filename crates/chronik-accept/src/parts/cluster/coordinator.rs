//! Kills a group coordinator with `kill -9`, and measures how long other nodes take to serve the groups' offsets.
//!
//! All groups are stored in partitions of `__consumer_offsets` that have the same leader. After that leader is killed,
//! FindCoordinator is sent to a surviving node until the response names new coordinators for all these partitions. The
//! offsets of one group per partition are then fetched, with retries until the new coordinator is ready, and must match
//! what was committed. Finally the offsets of every group are checked, and the killed node is restarted and elected
//! leader again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use chronik_client::Connection;
use chronik_protocol::{Str, generated as m};

use super::kafka_comparison::KafkaComparison;
use super::other_node;
use crate::cluster::{Cluster, View};
use crate::committed::{
    PARTITIONS, SHARDS, TOPIC, commit_all, count_correct_offsets, name, one_of_each_shard, shard,
    wait_for_correct_offsets,
};
use crate::latencies::Latencies;
use crate::load::connect;
use crate::requests::{GIVE_UP, PAUSE};
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size};

const LOADED_MAX: Duration = Duration::from_secs(1);

const CONSUMER_OFFSETS: &str = "__consumer_offsets";
/// The first FindCoordinator version that accepts several groups.
const FIND_COORDINATOR: i16 = 4;

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(coordinator(setup, size))
}

async fn coordinator(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let (groups, runs) = size.pick((10_000, 10), (200, 1));
    let comparison = KafkaComparison::new(setup, size);
    let make = |system| Cluster::of(setup, system, "coordinator");
    let mut coordinated = Vec::new();
    for cluster in comparison.clusters(make).await? {
        coordinated.push(Coordinated::new(cluster, groups).await?);
    }
    let mut loaded = [Vec::new(), Vec::new()];
    let mut killed = [Vec::new(), Vec::new()];
    let mut correct = [0, 0];
    for (system, run) in comparison.turns([runs, 3]) {
        let at = system as usize;
        // Waits before the kill, because the followers that may become coordinators catch up with the committed offsets
        // only shortly after the commit.
        tokio::time::sleep(size.pick(Duration::from_secs(3), Duration::from_millis(500))).await;
        let failover = coordinated[at].fail().await?;
        progress(format_args!("coordinator: {system:?} {run}: {failover:?}"));
        loaded[at].push(failover.correct.saturating_sub(failover.named));
        killed[at].push(failover.correct);
        correct[at] += failover.offsets;
    }
    let [loaded, kafka_loaded] = loaded;
    let [killed, kafka_killed] = killed;
    let loaded = Latencies::new(loaded)?;
    let killed = Latencies::new(killed)?;
    let offsets = groups * PARTITIONS.unsigned_abs() as usize;
    let mut outcome = Outcome::default();
    outcome.check_target(
        format!(
            "`kill -9` of the coordinator of {offsets} offsets: from when another node is named in its place to the \
             first right OffsetFetch of every partition of `__consumer_offsets`, p95 of {runs}"
        ),
        "below 1 s",
        loaded.summary(95),
        loaded.percentile(95) < size.bound(LOADED_MAX),
    );
    comparison.compare_times(&mut outcome, 95, &loaded, kafka_loaded)?;
    outcome.figure("from the kill itself, p95", killed.summary(95));
    let kafka_runs = kafka_killed.len();
    comparison.compare_times(&mut outcome, 95, &killed, kafka_killed)?;
    let [correct, kafka_correct] = correct;
    outcome.check_target(
        format!("offsets that are what was committed, after each of these {runs} runs"),
        "all",
        format!("{correct} of {}", offsets * runs),
        correct == offsets * runs,
    );
    comparison.figure(&mut outcome, kafka_runs, || {
        format!("{kafka_correct} of {}", offsets * kafka_runs)
    })?;
    Ok(outcome)
}

/// A cluster with groups that are all coordinated by the same node, as long as no node fails.
#[derive(Debug)]
struct Coordinated {
    cluster: Cluster,
    node: i32,
    /// The partitions of `__consumer_offsets` that `node` leads.
    led: BTreeSet<i32>,
    groups: Vec<i32>,
    /// One group from each of the partitions in `led`.
    sampled: Vec<i32>,
}

/// The measurements of one coordinator failover.
#[derive(Clone, Copy, Debug)]
struct Failover {
    /// The time from the kill until other nodes were named as the coordinators.
    named: Duration,
    /// The time from the kill until the new coordinators returned the correct offsets.
    correct: Duration,
    /// The number of fetched offsets that matched what was committed.
    offsets: usize,
}

impl Coordinated {
    /// Creates `count` groups with the same coordinator, and commits all their offsets.
    async fn new(cluster: Cluster, count: usize) -> Result<Self, Failure> {
        cluster.create(TOPIC, PARTITIONS).await?;
        let client = connect(&cluster.bootstrap()).await?;
        // This first request creates `__consumer_offsets`.
        client.group_offsets(&name(0)).await?;
        cluster.wait_for_topic(CONSUMER_OFFSETS, SHARDS).await?;
        let views = cluster.wait_until_in_sync().await?;
        // The node to kill is not the controller, because the failover would otherwise have to wait for a controller
        // election.
        let controller = cluster.controller().await?;
        let node = other_node(controller);
        let is_led = |shard: &i32| views[0].leader(CONSUMER_OFFSETS, *shard) == Some(node);
        let led: BTreeSet<i32> = (0..SHARDS).filter(is_led).collect();
        if led.is_empty() {
            return Err(Failure::new(format!("node {node} coordinates nothing")));
        }
        let groups = (0..).filter(|group| led.contains(&shard(*group)));
        let groups: Vec<i32> = groups.take(count).collect();
        let sampled = one_of_each_shard(&groups);
        // Waits until the coordinator is ready. A coordinator that has just started may return a retriable error, and
        // `group_offsets` retries on such errors.
        for group in &sampled {
            client.group_offsets(&name(*group)).await?;
        }
        commit_all(cluster.address(node), &groups).await?;
        Ok(Self {
            cluster,
            node,
            led,
            groups,
            sampled,
        })
    }

    /// Kills the coordinator and measures the failover. Then restarts the node and restores its leaderships.
    async fn fail(&mut self) -> Result<Failover, Failure> {
        let survivor = Connection::connect(self.cluster.address(other_node(self.node))).await?;
        let begun = Instant::now();
        self.cluster.kill(self.node)?;
        let successors = self.successors(&survivor, begun).await?;
        let named = begun.elapsed();
        wait_for_correct_offsets(&successors, begun).await?;
        let correct = begun.elapsed();
        let offsets = self.count_correct_offsets(&successors).await?;
        self.cluster.start(self.node)?;
        self.cluster.wait_until_in_sync().await?;
        let client = connect(&self.cluster.bootstrap()).await?;
        client.elect_leaders(false, None).await?;
        let leads = |view: &View, shard| view.leader(CONSUMER_OFFSETS, shard) == Some(self.node);
        let leads_again = |view: &View| self.led.iter().all(|shard| leads(view, *shard));
        self.cluster
            .until("the coordinator is elected again", |views| {
                views.iter().all(leads_again)
            })
            .await?;
        Ok(Failover {
            named,
            correct,
            offsets,
        })
    }

    /// Sends FindCoordinator to a surviving node until no sampled group has the killed node as its coordinator. Returns
    /// each group with the address of its new coordinator.
    async fn successors(
        &self,
        survivor: &Connection,
        begun: Instant,
    ) -> Result<Vec<(i32, String)>, Failure> {
        let keys = self.sampled.iter().map(|group| Str::from(name(*group)));
        let request = m::FindCoordinatorRequest {
            coordinator_keys: keys.collect(),
            ..Default::default()
        };
        loop {
            let response = survivor.call(&request, FIND_COORDINATOR).await?;
            let named = response.coordinators.iter();
            let named = named.filter(|c| c.error_code == 0 && c.node_id != self.node);
            let named: Vec<String> = named.map(|c| format!("{}:{}", c.host, c.port)).collect();
            // The response lists the coordinators in the order of the request's keys.
            if named.len() == self.sampled.len() {
                return Ok(self.sampled.iter().copied().zip(named).collect());
            }
            if begun.elapsed() > GIVE_UP {
                let coordinators_found = response.coordinators;
                return Err(Failure::new(format!(
                    "no other coordinator: {coordinators_found:?}"
                )));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Returns how many offsets of all groups the new coordinators return correctly.
    async fn count_correct_offsets(&self, successors: &[(i32, String)]) -> Result<usize, Failure> {
        let of_shard = successors.iter().map(|(group, node)| (shard(*group), node));
        let of_shard: BTreeMap<i32, &String> = of_shard.collect();
        let mut by_node: BTreeMap<&String, Vec<i32>> = BTreeMap::new();
        for group in &self.groups {
            let node = of_shard[&shard(*group)];
            by_node.entry(node).or_default().push(*group);
        }
        let mut correct = 0;
        for (node, groups) in by_node {
            correct += count_correct_offsets(node, &groups).await?.unsigned_abs() as usize;
        }
        Ok(correct)
    }
}
