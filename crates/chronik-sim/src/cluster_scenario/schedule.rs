//! Draws cluster operations from the seed and runs them in the middle of the faults.
//!
//! ```text
//! for each fault: must the cluster survive it? ─► operations are queued with a delay ─► the fault is injected
//! at the end:     upgrade ─► all operations complete ─► rebalance ─► topics are even
//! ```
//! Some operations stall by design until an operator acts. The schedule then follows the documentation's advice: it
//! restarts a dead node that has the only complete replica, and cancels a drain if too few other nodes remain. Out of
//! scope: running two versions of the program. A cluster before its upgrade runs the same code as after it.

use std::sync::Arc;
use std::time::Duration;

use chronik_controller::{Drain, MetadataImage, TopicImage};
use chronik_io::Rng;
use chronik_types::{ChronikVersion, NodeId, PartitionId};

use super::cluster_faults::{Fault, any, controller, draw_target};
use super::{FOUNDERS, completion, redundancy};
use crate::clients::{Clients, KEYED, RESTLESS, TOPIC};
use crate::machine::{Entry, node_at};
use crate::machine_fault::{coin, millis, pick};
use crate::operation::{AUTO_REBALANCE, Operation, Operations, Response};
use crate::world::{Stuck, World};

const RATE: &str = "chronik.moves.bytes.per.second";
const CONCURRENCY: &str = "chronik.moves.concurrent.max";
/// The initial throttle rates for replica moves, in bytes per second. The lowest rate is below the writers' rate, so
/// with it moves do not finish until the throttle is raised.
const RATES: [&str; 4] = ["131072", "1048576", "4194304", "52428800"];
const CONCURRENCIES: [&str; 3] = ["1", "2", "32"];
/// The setting changes that an operation may request at run time. No value throttles moves so much that they cannot
/// complete, because a change may take effect late.
const CHANGES: [(&str, &str); 4] = [
    (RATE, "0"),
    (RATE, "8388608"),
    (CONCURRENCY, "1"),
    (CONCURRENCY, "8"),
];

/// The initial size and feature level of a seed's cluster, and whether the seed has operations.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shape {
    pub(super) has_operations: bool,
    /// The number of machines, including those that join later.
    pub(super) machines: usize,
    pub(super) initial_level: ChronikVersion,
}

impl Shape {
    pub(super) const FIXED: Self = Self {
        has_operations: false,
        machines: FOUNDERS,
        initial_level: ChronikVersion::NEWEST,
    };

    /// Seeds with an even tens digit have operations.
    pub(super) fn draw(seed: u64) -> Self {
        if seed % 20 >= 10 {
            return Self::FIXED;
        }
        let rng = Rng::seeded(seed ^ 0x0b5e_5a9e);
        Self {
            has_operations: true,
            machines: pick(&rng, &[3, 4, 4, 4, 5, 5]).unwrap_or(FOUNDERS),
            initial_level: match rng.below(3) {
                0 => ChronikVersion::Baseline,
                _ => ChronikVersion::NEWEST,
            },
        }
    }
}

/// Which operations may run during a fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Allowed {
    Nothing,
    /// Only the operations that change neither the set of nodes nor the voters.
    Moves,
    Everything,
}

pub(super) struct Schedule {
    operations: Operations,
    /// The lowest replication factor that operations may set. If it is 1, no disk loses data in this run.
    replication_factor_min: i16,
}

impl Schedule {
    /// Sets the nodes' limits for replica moves. The caller must not have started any node yet.
    pub(super) fn new(world: &World<'_>, clients: &Clients) -> Self {
        let rate = pick(&world.rng, &RATES).unwrap_or_default();
        let concurrency = pick(&world.rng, &CONCURRENCIES).unwrap_or_default();
        for machine in world.nodes() {
            machine.host.set(RATE, rate);
            machine.host.set(CONCURRENCY, concurrency);
        }
        world.note(&format!(
            "settings: {RATE}={rate} {CONCURRENCY}={concurrency}"
        ));
        Self {
            operations: clients.operations.clone(),
            replication_factor_min: if world.rng.below(4) == 0 { 1 } else { 2 },
        }
    }

    /// Runs faults and operations, and waits until the operations are complete.
    pub(super) fn run(&self, world: &mut World<'_>, clients: &Clients) -> Result<(), Stuck> {
        self.start(world, clients)?;
        for _ in 0..4 + world.rng.below(5) {
            world.run_for(millis(&world.rng, 10, 800))?;
            let fault = Fault::draw(world, None);
            self.inject(world, fault)?;
        }
        world.note("no more trouble");
        self.finish(world)
    }

    /// Waits for the topics that need three nodes. A fourth node joins early, so that replicas can move.
    fn start(&self, world: &mut World<'_>, clients: &Clients) -> Result<(), Stuck> {
        world.start("cluster-operator", clients.clone().run_operations());
        world.until("the clients' topics are not created", |world| {
            let image = newest(world);
            [KEYED, RESTLESS].iter().all(|t| image.topic(t).is_some())
        })?;
        if world.rng.below(4) > 0 {
            join(world);
        }
        if world.rng.below(5) == 0 {
            let dead_after = Operation::Configure("chronik.auto.rebalance.dead.ms", "2000");
            let enable = Operation::Configure(AUTO_REBALANCE, "true");
            self.queue(world, vec![dead_after, enable]);
        }
        Ok(())
    }

    /// Injects a fault while operations are in progress. A fault that the cluster is not guaranteed to survive is
    /// skipped.
    fn inject(&self, world: &mut World<'_>, fault: Option<Fault>) -> Result<(), Stuck> {
        let mut fault = fault.filter(|fault| self.is_survivable(world, fault));
        if matches!(fault, Some(Fault::Majority | Fault::Damage { .. })) {
            // The operations must complete first, because these faults begin and end with a healthy cluster.
            self.complete(world)?;
            fault = fault.filter(|fault| self.is_survivable(world, fault));
        }
        let allowed = match fault {
            Some(Fault::Majority) => Allowed::Nothing,
            Some(Fault::Damage { .. } | Fault::Double { .. } | Fault::Loss { .. }) => {
                Allowed::Moves
            }
            _ => Allowed::Everything,
        };
        self.draw(world, allowed);
        match fault {
            Some(fault) if allowed != Allowed::Everything => fault.inject(world),
            // After a random delay, the fault begins either before the queued operations start or while they run.
            Some(fault) => {
                world.run_for(millis(&world.rng, 0, 400))?;
                fault.inject(world)
            }
            None => Ok(()),
        }
    }

    fn is_survivable(&self, world: &World<'_>, fault: &Fault) -> bool {
        let may_destroy = |at: usize| {
            self.replication_factor_min > 1
                && world.roster.contains(at)
                && redundancy::is_replicated(&newest(world))
                && redundancy::may_impair(world, &self.operations, at)
        };
        match *fault {
            Fault::Loss { at } | Fault::Damage { at, .. } => may_destroy(at),
            // If the node were removed meanwhile, the duplicate process would join in its place.
            Fault::Double { at, .. } => may_destroy(at) && !world.machines[at].may_be_removed,
            Fault::Majority => {
                let voters = Vec::from_iter(redundancy::lasting_voters(world, &self.operations));
                voters.len() == FOUNDERS && voters == world.roster.machines()
            }
            _ => true,
        }
    }

    fn draw(&self, world: &mut World<'_>, allowed: Allowed) {
        if allowed == Allowed::Nothing {
            return;
        }
        if !is_upgraded(world) && world.rng.below(3) > 0 {
            self.queue(world, vec![Operation::Upgrade]);
        }
        for _ in 0..=world.rng.below(3) {
            let job = if allowed == Allowed::Everything && coin(&world.rng) {
                self.draw_membership_change(world)
            } else {
                self.draw_move(world)
            };
            self.queue(world, job);
        }
    }

    fn queue(&self, world: &mut World<'_>, job: Vec<Operation>) {
        expect_removals(world, &job);
        let delay = millis(&world.rng, 0, 600);
        self.operations.push(job, delay, false);
    }

    fn draw_move(&self, world: &World<'_>) -> Vec<Operation> {
        let rng = &world.rng;
        let image = newest(world);
        let topics = user_topics(&image);
        let topic = if coin(rng) {
            TOPIC.to_owned()
        } else {
            pick(rng, &topics).unwrap_or_default()
        };
        let factor = pick(rng, &[self.replication_factor_min, 2, 3, 3, 4]).unwrap_or(2);
        let node = node_at(draw_target(world));
        let leaving: Vec<_> = image.draining_nodes().collect();
        match rng.below(16) {
            0 | 1 => vec![Operation::Rebalance, Operation::Describe],
            2 | 3 => vec![Operation::SetReplicationFactor(vec![topic], factor)],
            4..=6 => vec![self.draw_reassignment(world, &image, topic)],
            7..=9 => self.with_preparation(world, Operation::Drain(node)),
            10 => vec![Operation::Undrain(pick(rng, &leaving).unwrap_or(node))],
            11 => vec![Operation::Cancel(coin(rng).then_some(topic))],
            12 => {
                let first = pick(rng, &[Operation::Rebalance, Operation::Drain(node)]);
                let cancel = Operation::Cancel(None);
                first.into_iter().chain([cancel]).collect()
            }
            13 | 14 => {
                let is_on = image.node_intent(node).maintenance;
                vec![Operation::Maintenance(node, !is_on)]
            }
            _ => {
                let change = pick(rng, &CHANGES).into_iter();
                change.map(|(k, v)| Operation::Configure(k, v)).collect()
            }
        }
    }

    fn draw_reassignment(
        &self,
        world: &World<'_>,
        image: &MetadataImage,
        topic: String,
    ) -> Operation {
        let rng = &world.rng;
        let partitions = image.topic(&topic).into_iter();
        let partitions = partitions.flat_map(TopicImage::partitions);
        let partitions: Vec<_> = partitions.map(|(id, _)| id).collect();
        let partition = pick(rng, &partitions).unwrap_or(PartitionId::new(0));
        let mut nodes: Vec<_> = image.brokers().map(|broker| broker.node).collect();
        nodes.sort_by_cached_key(|_| rng.next_u64());
        let count = pick(rng, &[self.replication_factor_min, 2, 3]).unwrap_or(2);
        nodes.truncate(usize::from(count.unsigned_abs()));
        Operation::Reassign(topic, partition, nodes)
    }

    /// Returns a job (a list of operations) that ends with `operation`. The job often begins with steps that keep the
    /// cluster from refusing `operation`: it speeds up other replica moves and lowers replication factors.
    fn with_preparation(&self, world: &World<'_>, operation: Operation) -> Vec<Operation> {
        let image = newest(world);
        let remaining = taking_replicas(&image).filter(|node| Some(*node) != operation.node());
        let remaining = remaining.count();
        let too_wide = wider_than(&image, remaining).map(|topic| topic.name.to_string());
        let too_wide: Vec<_> = too_wide.collect();
        let factor = i16::try_from(remaining).unwrap_or(0);
        let lowers = !too_wide.is_empty() && factor >= self.replication_factor_min;
        let lower = Operation::SetReplicationFactor(too_wide, factor);
        let lower = (lowers && world.rng.below(4) > 0).then_some(lower);
        let speed_up = coin(&world.rng).then_some(Operation::Configure(RATE, "8388608"));
        let job = [speed_up, lower, Some(operation)];
        job.into_iter().flatten().collect()
    }

    fn draw_membership_change(&self, world: &mut World<'_>) -> Vec<Operation> {
        let at = if coin(&world.rng) {
            controller(world)
        } else {
            any(world)
        };
        let node = node_at(at);
        let operations = &self.operations;
        let may_leave = redundancy::may_take_vote(world, operations, at);
        let dead = redundancy::dead(world);
        match (world.rng.below(10), dead) {
            (0 | 1, _) if may_leave => vec![Operation::RemoveVoter(node)],
            (2 | 3, _) if may_leave => self.with_preparation(world, Operation::RemoveNode(node)),
            (4 | 5, Some(dead)) => {
                self.with_preparation(world, Operation::RemoveNode(node_at(dead)))
            }
            (4 | 5, None) if redundancy::may_impair(world, operations, at) => {
                world.retire(at);
                if coin(&world.rng) {
                    world.kill(at)
                } else {
                    world.cut_power(at)
                }
                self.with_preparation(world, Operation::RemoveNode(node))
            }
            (6, Some(dead)) => {
                world.restore(dead);
                Vec::new()
            }
            (6..=8, _) if join(world) => Vec::new(),
            _ => {
                let voters = redundancy::lasting_voters(world, operations);
                let mut others = world.roster.machines();
                others.retain(|at| !voters.contains(at));
                let at = pick(&world.rng, &others).unwrap_or(at);
                vec![Operation::AddVoter(node_at(at))]
            }
        }
    }

    /// Runs after the last fault: upgrades the cluster, completes all operations, and checks that a rebalance evens out
    /// the topics.
    fn finish(&self, world: &mut World<'_>) -> Result<(), Stuck> {
        if !is_upgraded(world) {
            self.require(world, Operation::Upgrade)?;
        }
        self.complete(world)?;
        // Wait for all nodes, because `complete` may have just started a node, which gets no replicas until it is
        // unfenced.
        world.until_ready()?;
        let uneven = completion::uneven_topics(&newest(world));
        if uneven.is_empty() || self.require(world, Operation::Rebalance)? != Response::Accepted {
            return Ok(());
        }
        self.complete(world)?;
        for topic in completion::uneven_topics(&newest(world)) {
            if uneven.contains(&topic) {
                let text = format!("{topic} is uneven after a rebalance");
                world.recorder.violation(text);
            }
        }
        Ok(())
    }

    /// Lifts the throttle, and waits until the cluster is healthy and has nothing left to do.
    fn complete(&self, world: &mut World<'_>) -> Result<(), Stuck> {
        let operations = &self.operations;
        world.until("power cuts do not end", World::is_powered)?;
        world.until("operations get no response", |_| operations.have_ended())?;
        self.require(world, Operation::Configure(RATE, "0"))?;
        loop {
            let is_decided = |world: &World<'_>| {
                completion::is_complete(world, operations) || remedy(world).is_some()
            };
            let waited = world.until("operations do not complete", is_decided);
            waited.inspect_err(|_| completion::report(world, operations))?;
            match remedy(world) {
                Some(Remedy::Start(at)) => world.restore(at),
                Some(Remedy::Undrain(node)) => {
                    self.require(world, Operation::Undrain(node))?;
                }
                None => return Ok(()),
            }
        }
    }

    /// Requests an operation that the cluster has no reason to refuse.
    fn require(&self, world: &mut World<'_>, operation: Operation) -> Result<Response, Stuck> {
        match request_until_final(world, &self.operations, operation.clone())? {
            Response::Refused(code) => Err(Stuck(format!("{operation:?} is refused: {code:?}"))),
            response => Ok(response),
        }
    }
}

/// Requests an operation until the cluster gives a final response.
pub(crate) fn request_until_final(
    world: &mut World<'_>,
    operations: &Operations,
    operation: Operation,
) -> Result<Response, Stuck> {
    let otherwise = format!("{operation:?} gets no final response");
    let job = vec![operation];
    expect_removals(world, &job);
    let attempt = operations.push(job, Duration::ZERO, true);
    world.until(&otherwise, |_| operations.response(attempt).is_some())?;
    operations.response(attempt).ok_or(Stuck(otherwise))
}

fn expect_removals(world: &mut World<'_>, job: &[Operation]) {
    for operation in job {
        if let Operation::RemoveNode(node) = operation {
            world.expect_removal(*node);
        }
    }
}

/// What an operator has to do before the cluster can complete its work.
enum Remedy {
    Start(usize),
    Undrain(NodeId),
}

fn remedy(world: &World<'_>) -> Option<Remedy> {
    let image = world.watch.newest()?;
    if let Some(at) = redundancy::dead(world) {
        let mut others = world.roster.machines().into_iter();
        let mut partitions = image.topics().flat_map(TopicImage::partitions);
        let is_needed = others.all(|other| image.is_active(node_at(other)))
            && partitions.any(|(_, state)| state.leader.is_none());
        if is_needed || image.node_intent(node_at(at)).drain != Drain::Removing {
            return Some(Remedy::Start(at));
        }
    }
    let mut draining = image.draining_nodes();
    let node = draining.find(|node| image.replica_count(*node) > 0)?;
    let too_wide = wider_than(image, taking_replicas(image).count()).next();
    too_wide.map(|_| Remedy::Undrain(node))
}

/// Starts a machine that is not part of the cluster, with an empty disk. Returns `false` if there is no such machine.
fn join(world: &mut World<'_>) -> bool {
    let image = newest(world);
    let is_free = |at: &usize| !world.roster.contains(*at) && image.broker(node_at(*at)).is_none();
    let free: Vec<_> = (0..world.nodes().len()).filter(is_free).collect();
    let Some(at) = pick(&world.rng, &free) else {
        return false;
    };
    let entry = if coin(&world.rng) {
        Entry::Join
    } else {
        Entry::Listed
    };
    world.join(at, entry);
    true
}

fn newest(world: &World<'_>) -> Arc<MetadataImage> {
    world.watch.newest().cloned().unwrap_or_default()
}

fn is_upgraded(world: &World<'_>) -> bool {
    newest(world).has_level(ChronikVersion::NEWEST)
}

fn user_topics(image: &MetadataImage) -> Vec<String> {
    let topics = image.topics().filter(|topic| !topic.name.is_internal());
    topics.map(|topic| topic.name.to_string()).collect()
}

fn taking_replicas(image: &MetadataImage) -> impl Iterator<Item = NodeId> {
    let nodes = image.brokers().map(|broker| broker.node);
    nodes.filter(|node| image.node_intent(*node).takes_replicas())
}

/// Returns the user topics with a partition whose target replica set is larger than `replicas`.
fn wider_than(image: &MetadataImage, replicas: usize) -> impl Iterator<Item = &TopicImage> {
    image.topics().filter(move |topic| {
        let mut partitions = topic.partitions();
        !topic.name.is_internal()
            && partitions.any(|(id, s)| image.final_replicas(topic.id, id, s).len() > replicas)
    })
}
