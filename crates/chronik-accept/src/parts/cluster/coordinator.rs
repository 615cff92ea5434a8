//! `kill -9` of the node that coordinates groups: how long until others give them their offsets.
//!
//! All groups are in partitions of `__consumer_offsets` that the same node leads. When it is killed, a
//! node that is left is asked where they are until it names others for all of these partitions, and
//! those are asked for all offsets of one group of each until they are what was committed. Then every
//! group is read; the killed node comes back and is elected again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use chronik_client::Connection;
use chronik_protocol::{Str, generated as m};

use super::another_than;
use super::beside::Beside;
use crate::cluster::{Cluster, View};
use crate::committed::{
    PARTITIONS, SHARDS, TOPIC, commit_all, count_right, name, one_of_each_shard, shard, until_right,
};
use crate::latencies::Latencies;
use crate::load::connect;
use crate::requests::{GIVE_UP, PAUSE};
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size};

const LOADED_MAX: Duration = Duration::from_secs(1);

const CONSUMER_OFFSETS: &str = "__consumer_offsets";
/// The first version that takes many groups.
const FIND_COORDINATOR: i16 = 4;

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(coordinator(setup, size))
}

async fn coordinator(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let (groups, runs) = size.pick((10_000, 10), (200, 1));
    let beside = Beside::new(setup, size);
    let make = |system| Cluster::of(setup, system, "coordinator");
    let mut coordinated = Vec::new();
    for cluster in beside.clusters(make).await? {
        coordinated.push(Coordinated::new(cluster, groups).await?);
    }
    let (mut loaded, mut killed) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
    let mut right = [0, 0];
    for (system, run) in beside.turns([runs, 3]) {
        let at = system as usize;
        // Who may take over goes along with the offsets a little later than they are committed.
        tokio::time::sleep(size.pick(Duration::from_secs(3), Duration::from_millis(500))).await;
        let taken = coordinated[at].fail().await?;
        progress(format_args!("coordinator: {system:?} {run}: {taken:?}"));
        loaded[at].push(taken.right.saturating_sub(taken.named));
        killed[at].push(taken.right);
        right[at] += taken.offsets;
    }
    let ([loaded, kafka_loaded], [killed, kafka_killed]) = (loaded, killed);
    let (loaded, killed) = (Latencies::new(loaded)?, Latencies::new(killed)?);
    let offsets = groups * PARTITIONS.unsigned_abs() as usize;
    let mut outcome = Outcome::default();
    outcome.judge(
        format!(
            "`kill -9` of the coordinator of {offsets} offsets: from when another node is named in its place to the first right OffsetFetch of every partition of `__consumer_offsets`, p95 of {runs}"
        ),
        "below 1 s",
        loaded.told(95),
        loaded.percentile(95) < size.bound(LOADED_MAX),
    );
    beside.judge(&mut outcome, 95, &loaded, kafka_loaded)?;
    outcome.figure("from the kill itself, p95", killed.told(95));
    let kafka_runs = kafka_killed.len();
    beside.judge(&mut outcome, 95, &killed, kafka_killed)?;
    let [right, kafka_right] = right;
    outcome.judge(
        format!("offsets that are what was committed, after each of these {runs} runs"),
        "all",
        format!("{right} of {}", offsets * runs),
        right == offsets * runs,
    );
    beside.figure(&mut outcome, kafka_runs, || {
        format!("{kafka_right} of {}", offsets * kafka_runs)
    })?;
    Ok(outcome)
}

/// Groups that one node coordinates while nothing fails.
#[derive(Debug)]
struct Coordinated {
    cluster: Cluster,
    node: i32,
    /// The partitions of `__consumer_offsets` that it leads.
    led: BTreeSet<i32>,
    groups: Vec<i32>,
    /// One of them in each of these partitions.
    asked: Vec<i32>,
}

/// What one failure came to.
#[derive(Clone, Copy, Debug)]
struct Taken {
    /// From the kill until others were named as the coordinators.
    named: Duration,
    /// From the kill until they had given the right offsets.
    right: Duration,
    /// How many offsets were what was committed.
    offsets: usize,
}

impl Coordinated {
    /// Commits all offsets of so many groups.
    async fn new(cluster: Cluster, count: usize) -> Result<Self, Failure> {
        cluster.create(TOPIC, PARTITIONS).await?;
        let client = connect(&cluster.bootstrap()).await?;
        // It makes the topic of the offsets.
        client.group_offsets(&name(0)).await?;
        cluster.known(CONSUMER_OFFSETS, SHARDS).await?;
        let views = cluster.whole().await?;
        // A new controller would have to be found first.
        let controller = cluster.controller().await?;
        let node = another_than(controller);
        let is_led = |shard: &i32| views[0].leader(CONSUMER_OFFSETS, *shard) == Some(node);
        let led: BTreeSet<i32> = (0..SHARDS).filter(is_led).collect();
        if led.is_empty() {
            return Err(Failure::new(format!("node {node} coordinates nothing")));
        }
        let groups = (0..).filter(|group| led.contains(&shard(*group)));
        let groups: Vec<i32> = groups.take(count).collect();
        let asked = one_of_each_shard(&groups);
        // A coordinator that has only just begun may say so, and this client asks again.
        for group in &asked {
            client.group_offsets(&name(*group)).await?;
        }
        commit_all(cluster.address(node), &groups).await?;
        Ok(Self {
            cluster,
            node,
            led,
            groups,
            asked,
        })
    }

    /// Kills the coordinator, and makes good for it.
    async fn fail(&mut self) -> Result<Taken, Failure> {
        let left = Connection::connect(self.cluster.address(another_than(self.node))).await?;
        let begun = Instant::now();
        self.cluster.kill(self.node)?;
        let successors = self.successors(&left, begun).await?;
        let named = begun.elapsed();
        until_right(&successors, begun).await?;
        let right = begun.elapsed();
        let offsets = self.count_right(&successors).await?;
        self.cluster.start(self.node)?;
        self.cluster.whole().await?;
        let client = connect(&self.cluster.bootstrap()).await?;
        client.elect_leaders(false, None).await?;
        let leads = |view: &View, shard| view.leader(CONSUMER_OFFSETS, shard) == Some(self.node);
        let leads_again = |view: &View| self.led.iter().all(|shard| leads(view, *shard));
        self.cluster
            .until("the coordinator is elected again", |views| {
                views.iter().all(leads_again)
            })
            .await?;
        Ok(Taken {
            named,
            right,
            offsets,
        })
    }

    /// Asks a node until it names others than the killed one for all groups that are asked for; each
    /// with the address of its next coordinator.
    async fn successors(
        &self,
        left: &Connection,
        begun: Instant,
    ) -> Result<Vec<(i32, String)>, Failure> {
        let keys = self.asked.iter().map(|group| Str::from(name(*group)));
        let request = m::FindCoordinatorRequest {
            coordinator_keys: keys.collect(),
            ..Default::default()
        };
        loop {
            let response = left.call(&request, FIND_COORDINATOR).await?;
            let named = response.coordinators.iter();
            let named = named.filter(|c| c.error_code == 0 && c.node_id != self.node);
            let named: Vec<String> = named.map(|c| format!("{}:{}", c.host, c.port)).collect();
            // Answers come in the order of the keys.
            if named.len() == self.asked.len() {
                return Ok(self.asked.iter().copied().zip(named).collect());
            }
            if begun.elapsed() > GIVE_UP {
                let told = response.coordinators;
                return Err(Failure::new(format!("no other coordinator: {told:?}")));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// How many offsets of all groups their next coordinators have right.
    async fn count_right(&self, successors: &[(i32, String)]) -> Result<usize, Failure> {
        let of_shard = successors.iter().map(|(group, node)| (shard(*group), node));
        let of_shard: BTreeMap<i32, &String> = of_shard.collect();
        let mut by_node: BTreeMap<&String, Vec<i32>> = BTreeMap::new();
        for group in &self.groups {
            let node = of_shard[&shard(*group)];
            by_node.entry(node).or_default().push(*group);
        }
        let mut right = 0;
        for (node, groups) in by_node {
            right += count_right(node, &groups).await?.unsigned_abs() as usize;
        }
        Ok(right)
    }
}
