//! A cluster grows from one node to three and then five, and shrinks back to three and then one, using only `chronik`
//! commands. Meanwhile librdkafka produces to each partition and consumes in a group.
//!
//! The clients are given only the first node's address, and that node is removed during the run. One node is killed
//! before it is removed. Only the gap in acknowledgements after that kill counts as unplanned. All other gaps are
//! attributed to a planned step.

use std::time::{Duration, Instant};

use chronik_client::GroupOffsets;
use chronik_types::{Offset, PartitionId};
use chronik_verify::Workload;

use super::{client_for_operations, record_sends, spread};
use crate::cluster::Elastic;
use crate::final_check::check_history;
use crate::librdkafka::{Deliveries, GroupConsumer, Librdkafka, Sender};
use crate::load::{connect, in_time};
use crate::parts::millis;
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size};

const GAP_MAX: Duration = Duration::from_secs(1);

const TOPIC: &str = "resize";
const PARTITIONS: i32 = 6;
/// A topic without clients, whose partitions do not divide evenly among three or five nodes.
const IDLE_TOPIC: &str = "idle";

const GROUP: &str = "consumers";
/// A group without members, whose offsets therefore must not change.
const IDLE_GROUP: &str = "idle";

/// A step ends once each producer has received this many further acknowledgements, which takes half a second.
const AFTER_STEP: usize = 100;
/// The number of acknowledgements to wait for after the kill. It exceeds `AFTER_STEP`, because the records that queued
/// up during the failover are all acknowledged at once.
const AFTER_KILL: usize = 400;

const POLL: Duration = Duration::from_millis(100);

const KILL: &str = "kill -9";
/// The exit code of a node that was removed.
const REMOVED: i32 = 7;

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let mut outcome = Outcome::default();
    if let Some(client) = client_for_operations(setup, "resize", &mut outcome)? {
        block_on(resize(setup, size, &client, &mut outcome))?;
    }
    Ok(outcome)
}

async fn resize(
    setup: &Setup,
    size: Size,
    client: &Librdkafka,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let mut run = Resize::start(setup, client).await?;
    run.grow(&[2, 3]).await?;
    run.set_replication_factor(3).await?;
    run.rebalance(outcome).await?;
    run.grow(&[4, 5]).await?;
    run.rebalance(outcome).await?;
    run.remove_dead().await?;
    run.remove_controller().await?;
    run.rebalance(outcome).await?;
    run.set_replication_factor(1).await?;
    let first = run.cluster.running()[0];
    run.remove(first).await?;
    run.remove_controller().await?;
    run.check_stage().await?;
    run.finish(setup, size, outcome).await
}

struct Resize<'a> {
    /// One sender for each partition.
    senders: Vec<Sender>,
    consumer: GroupConsumer,
    cluster: Elastic<'a>,
    /// When the clients had all started.
    begun: Instant,
    /// The name and end time of each step. A step begins when the previous one ends.
    steps: Vec<(String, Instant)>,
    /// The group's offsets after the previous step.
    committed: GroupOffsets,
    /// Offsets that were lost or went backward.
    lost: Vec<String>,
}

impl<'a> Resize<'a> {
    async fn start(setup: &'a Setup, client: &Librdkafka) -> Result<Self, Failure> {
        let cluster = Elastic::start(setup, "resize")?;
        let cli = cluster.cli();
        let at = cluster.bootstrap();
        cli.run(&format!("topic create {TOPIC} --partitions {PARTITIONS}"))?;
        cli.run(&format!("topic create {IDLE_TOPIC} --partitions 23"))?;
        let admin = connect(&at).await?;
        admin.set_group_offsets(IDLE_GROUP, &idle_offsets()).await?;
        let send = |p: i32| Sender::start(client, &at, (TOPIC, p), stream(p), &[]);
        let mut run = Self {
            senders: (0..PARTITIONS).map(send).collect::<Result<_, _>>()?,
            consumer: GroupConsumer::start(client, &at, TOPIC, GROUP)?,
            cluster,
            begun: Instant::now(),
            steps: Vec::new(),
            committed: GroupOffsets::new(),
            lost: Vec::new(),
        };
        run.check_stage().await?;
        Ok(run)
    }

    async fn grow(&mut self, ids: &[i32]) -> Result<(), Failure> {
        for id in ids {
            self.cluster.add(*id)?;
            let cli = self.cluster.cli();
            cli.wait_healthy(self.cluster.running().len())?;
            cli.run(&format!("cluster add-voter {id}"))?;
        }
        let replicated = self.wait_for_internal_replicas();
        in_time("three replicas of the internal topics", replicated).await??;
        self.end_step(format!("adding nodes {ids:?}")).await
    }

    /// Waits until the internal topics have three in-sync replicas. The wait is needed because these topics gain
    /// replicas one partition at a time, and a rebalance distributes only the replicas that exist when it is planned.
    async fn wait_for_internal_replicas(&self) -> Result<(), Failure> {
        let client = connect(&self.cluster.bootstrap()).await?;
        loop {
            let topics = client.describe_replicas(None).await?;
            let internal = topics.values().filter(|topic| topic.internal);
            let mut partitions = internal.flat_map(|topic| topic.partitions.values());
            if partitions.all(|partition| partition.isr.len() >= 3) {
                return Ok(());
            }
            tokio::time::sleep(POLL).await;
        }
    }

    async fn set_replication_factor(&mut self, factor: u8) -> Result<(), Failure> {
        for topic in [TOPIC, IDLE_TOPIC] {
            let alter = format!("topic alter {topic} --replication-factor {factor}");
            self.cluster.cli().complete(&alter)?;
        }
        self.end_step(format!("replication factor {factor}")).await
    }

    async fn rebalance(&mut self, outcome: &mut Outcome) -> Result<(), Failure> {
        self.cluster.cli().complete("cluster rebalance")?;
        spread::evaluate(&self.cluster, outcome).await?;
        let nodes = self.cluster.running().len();
        self.end_step(format!("rebalance on {nodes} nodes")).await?;
        self.check_stage().await
    }

    /// Kills a node other than the controller, and removes it.
    async fn remove_dead(&mut self) -> Result<(), Failure> {
        let dead = if self.controller().await? == 2 { 3 } else { 2 };
        self.end_step("before the kill".to_owned()).await?;
        self.cluster.take(dead)?.kill()?;
        self.wait_for_acknowledgements(AFTER_KILL).await?;
        self.steps.push((KILL.to_owned(), Instant::now()));
        self.cluster
            .cli()
            .complete(&format!("cluster remove-node {dead}"))?;
        self.end_step(format!("removing dead node {dead}")).await
    }

    async fn remove_controller(&mut self) -> Result<(), Failure> {
        let controller = self.controller().await?;
        self.remove(controller).await
    }

    async fn remove(&mut self, id: i32) -> Result<(), Failure> {
        let role = if self.controller().await? == id {
            "controller"
        } else {
            "node"
        };
        self.cluster
            .cli()
            .complete(&format!("cluster remove-node {id}"))?;
        let status = self.cluster.take(id)?.wait_exit()?;
        if status.code() != Some(REMOVED) {
            return Err(Failure::new(format!(
                "removed node {id} exited with {status}"
            )));
        }
        self.end_step(format!("removing {role} {id}")).await
    }

    async fn controller(&self) -> Result<i32, Failure> {
        let client = connect(&self.cluster.bootstrap()).await?;
        Ok(client.describe_quorum().await?.leader.get())
    }

    /// Fails unless exactly the running nodes are registered and are voters, and the group commits new offsets on every
    /// partition.
    async fn check_stage(&mut self) -> Result<(), Failure> {
        let nodes = self.cluster.running().len();
        let status = self.cluster.cli().wait_healthy(nodes)?;
        let registered = status["nodes"].as_array().map(Vec::len);
        if registered != Some(nodes) || status["metadata"]["voters"] != nodes {
            return Err(Failure::new(format!(
                "expected {nodes} nodes, all voters: {status}"
            )));
        }
        let next = |p| self.committed.get(&key(p)).map_or(1, |at| at.get() + 1);
        let next: Vec<_> = (0..PARTITIONS).map(next).collect();
        self.wait_for_commits(&next).await?;
        self.end_step(format!("steady on {nodes}")).await
    }

    /// Waits until the group has committed at least these offsets, one for each partition.
    async fn wait_for_commits(&self, offsets: &[i64]) -> Result<(), Failure> {
        let client = connect(&self.cluster.bootstrap()).await?;
        let committed = async {
            loop {
                let found = client.group_offsets(GROUP).await?;
                let has = |(p, wanted)| found.get(&key(p)).is_some_and(|at| at.get() >= wanted);
                if (0..).zip(offsets.iter().copied()).all(has) {
                    return Ok(());
                }
                tokio::time::sleep(POLL).await;
            }
        };
        in_time(&format!("commits of {offsets:?}"), committed).await?
    }

    async fn wait_for_acknowledgements(&mut self, more: usize) -> Result<(), Failure> {
        let wanted: Vec<_> = self
            .senders
            .iter()
            .map(|s| s.acknowledged() + more)
            .collect();
        for (sender, wanted) in self.senders.iter_mut().zip(wanted) {
            sender.reach(wanted).await?;
        }
        Ok(())
    }

    /// Checks the committed offsets, and waits until every producer makes progress.
    async fn end_step(&mut self, name: String) -> Result<(), Failure> {
        let client = connect(&self.cluster.bootstrap()).await?;
        let found = client.group_offsets(GROUP).await?;
        let is_kept = |(at, before)| found.get(at).is_some_and(|now| now >= before);
        if !self.committed.iter().all(is_kept) {
            let before = &self.committed;
            self.lost
                .push(format!("after {name}: {found:?}, before {before:?}"));
        }
        self.committed = found;
        let idle = client.group_offsets(IDLE_GROUP).await?;
        if idle != idle_offsets() {
            self.lost
                .push(format!("after {name}: {IDLE_GROUP} has {idle:?}"));
        }
        self.wait_for_acknowledgements(AFTER_STEP).await?;
        progress(format_args!("resize: {:.1?}: {name}", self.begun.elapsed()));
        self.steps.push((name, Instant::now()));
        Ok(())
    }

    /// Stops the clients, and checks their results and the records that the last node holds.
    async fn finish(
        mut self,
        setup: &Setup,
        size: Size,
        outcome: &mut Outcome,
    ) -> Result<(), Failure> {
        let workload = Workload::new(TOPIC, PARTITIONS);
        let mut deliveries = Vec::new();
        for (partition, sender) in (0..).zip(std::mem::take(&mut self.senders)) {
            let sent = sender.finish().await?;
            record_sends(&workload, stream(partition), partition, &sent);
            deliveries.push(sent);
        }
        let acknowledged: usize = deliveries.iter().map(|sent| sent.acknowledged.len()).sum();
        let failed: Vec<_> = deliveries.iter().flat_map(|sent| &sent.failed).collect();
        let first = failed.first().map(|(_, reason)| format!(" ({reason})"));
        outcome.check_target(
            "failed deliveries during 1 → 3 → 5 → 3 → 1 nodes",
            "none",
            format!(
                "{} of {}{}",
                failed.len(),
                acknowledged + failed.len(),
                first.unwrap_or_default()
            ),
            failed.is_empty(),
        );
        self.evaluate_gaps(&deliveries, size, outcome);

        let end = |sent: &Deliveries| sent.acknowledged.last().map_or(0, |last| last.offset + 1);
        let ends: Vec<_> = deliveries
            .iter()
            .map(|sent| end(sent).cast_signed())
            .collect();
        self.wait_for_commits(&ends).await?;
        let kept = format!(
            "kept over {} steps, and at the log ends afterwards",
            self.steps.len() - 1
        );
        outcome.check_target(
            "committed offsets of an active and an idle group",
            "none lost or moved backward",
            self.lost.first().unwrap_or(&kept),
            self.lost.is_empty(),
        );
        let consumed = self.consumer.finish(acknowledged)?;
        let read = consumed.records;
        let errors = &consumed.errors;
        outcome.check_target(
            "records that the group read",
            "all, each once, without an error",
            format!(
                "{read} of {acknowledged}, {} twice, errors {errors:?}",
                consumed.polled - read
            ),
            read == acknowledged && consumed.polled == read && errors.is_empty(),
        );
        let keep = setup.work.join("resize-history.jsonl");
        let history_check = check_history(&self.cluster.bootstrap(), &workload, &keep).await?;
        outcome.check_target(
            "read back from the last node",
            "nothing acknowledged is lost, moved or duplicated",
            history_check.summary(),
            history_check.violations.is_empty(),
        );
        Ok(())
    }

    fn evaluate_gaps(&self, deliveries: &[Deliveries], size: Size, outcome: &mut Outcome) {
        let mut from = self.begun;
        let mut gaps = Vec::new();
        for (name, to) in &self.steps {
            let longest = deliveries.iter().map(|sent| sent.gap(from, *to)).max();
            gaps.push((name.as_str(), longest.unwrap_or_default()));
            from = *to;
        }
        let (killed, planned): (Vec<_>, Vec<_>) = gaps.into_iter().partition(|gap| gap.0 == KILL);
        let longest = planned
            .iter()
            .map(|(_, gap)| *gap)
            .max()
            .unwrap_or_default();
        outcome.check_target(
            "the longest planned gap",
            "at most 1 s",
            millis(longest),
            longest <= size.bound(GAP_MAX),
        );
        let each = planned
            .iter()
            .map(|(name, gap)| format!("{name}: {}", millis(*gap)));
        outcome.figure("the gap of each step", each.collect::<Vec<_>>().join("; "));
        for (_, gap) in killed {
            outcome.figure("the unplanned gap after `kill -9`", millis(gap));
        }
    }
}

fn key(partition: i32) -> (String, PartitionId) {
    (TOPIC.to_owned(), PartitionId::new(partition))
}

/// The history's process number for the producer of a partition.
const fn stream(partition: i32) -> u32 {
    partition.unsigned_abs() + 1
}

fn idle_offsets() -> GroupOffsets {
    GroupOffsets::from([(key(1), Offset::new(7))])
}
