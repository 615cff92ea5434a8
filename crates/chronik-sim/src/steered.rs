//! Nodes that do what a test says: it starts them, kills them, and asks them as clients do.
//!
//! None runs before it is started, and who is killed stays dead until then. What is looked at after
//! every step of a scenario is looked at here, and ends as a violation of the [`Report`], as does a
//! test's own assertion. Absent: trouble from the seed, which draws settings, disks, the network, and
//! what the test has it draw.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::MetadataImage;
use chronik_io::fs::SimDisk;
use chronik_io::fs::sim::Fault;
use chronik_io::net::faults::{self, Faults, LinkFault};
use chronik_server::Inspector;
use chronik_types::{ChronikVersion, NodeId};
use tracing::Level;

use crate::clients::Clients;
use crate::cluster_scenario::{completion, inspectors, is_whole, schedule, shown_by_all};
use crate::machine::{DATA_DIR, Entry, INTERNAL_PORT, Plan, Variant, place};
use crate::operation::{Operation, Response};
use crate::run::{Load, Report, run as run_scenario};
use crate::settings::Settings;
use crate::world::{Stuck, World};

/// The nodes, with their clients and their time.
pub struct Nodes<'w, 's> {
    pub(crate) world: &'w mut World<'s>,
    clients: &'w Clients,
    /// How many clients the test has had.
    asked: u32,
    /// What [`Self::close_port`] has closed.
    closed_ports: Faults,
}

/// Has one node or three do what `steps` say.
pub fn run(
    seed: u64,
    machines: usize,
    level: Level,
    steps: impl FnOnce(&mut Nodes<'_, '_>) -> Result<(), Stuck>,
) -> Report {
    run_with_spares(seed, machines, machines, level, steps)
}

/// A seed whose nodes have the default sessions, lag and `min.insync.replicas`, and take metadata snapshots early.
#[must_use]
pub const fn with_defaults(seed: u64) -> u64 {
    seed * 420 + 11
}

/// As [`run`], with `machines` in all, of which the first `founders` form the cluster.
pub fn run_with_spares(
    seed: u64,
    founders: usize,
    machines: usize,
    level: Level,
    steps: impl FnOnce(&mut Nodes<'_, '_>) -> Result<(), Stuck>,
) -> Report {
    run_with(seed, (founders, machines), Settings::FIXED, level, steps)
}

/// As [`run`], in steps of 10 ms, for a run of minutes.
pub(crate) fn run_long(
    seed: u64,
    machines: usize,
    level: Level,
    steps: impl FnOnce(&mut Nodes<'_, '_>) -> Result<(), Stuck>,
) -> Report {
    let mut settings = Settings::FIXED;
    settings.tick_ms = 10;
    run_with(seed, (machines, machines), settings, level, steps)
}

fn run_with(
    seed: u64,
    (founders, machines): (usize, usize),
    settings: Settings,
    level: Level,
    steps: impl FnOnce(&mut Nodes<'_, '_>) -> Result<(), Stuck>,
) -> Report {
    let plan = Plan {
        seed,
        variant: Variant::Honest,
        machines,
        founders,
        initial_level: ChronikVersion::NEWEST,
        settings,
    };
    let load = Load {
        replicas: i16::try_from(founders).unwrap_or(1),
        pause_max: 100,
    };
    run_scenario(plan, level, &load, |world, clients| {
        world.hold_back();
        steps(&mut Nodes {
            world,
            clients,
            asked: 0,
            closed_ports: Faults::default(),
        })
    })
}

/// What happens to nodes.
impl Nodes<'_, '_> {
    /// Starts a node, for the first time or again.
    pub fn start(&mut self, node: NodeId) {
        self.world.start_node_after(place(node), Duration::ZERO);
    }

    /// Starts all nodes, and waits until they serve.
    pub fn start_all(&mut self) -> Result<(), Stuck> {
        for at in self.world.roster.machines() {
            self.world.start_node_after(at, Duration::ZERO);
        }
        self.until_ready()
    }

    /// The process of a node dies.
    pub fn kill(&mut self, node: NodeId) {
        self.world.kill_for_good(place(node));
    }

    /// A node stops cleanly.
    pub fn stop(&mut self, node: NodeId) -> Result<(), Stuck> {
        self.world.stop_cleanly(place(node))?;
        self.world.machines[place(node)].restart_at = Some(Duration::MAX);
        Ok(())
    }

    /// A node's machine loses its power.
    pub fn cut_power(&mut self, node: NodeId) {
        self.world.machines[place(node)].restart_at = Some(Duration::MAX);
        self.world.cut_power(place(node));
    }

    /// A node's disk, to inject faults.
    #[must_use]
    pub fn disk(&self, node: NodeId) -> SimDisk {
        self.world.machines[place(node)].disk.clone()
    }

    /// A node may exit with these words; it then starts again with an empty disk.
    pub fn allow_refusal(&mut self, node: NodeId, words: &'static str) {
        self.world.machines[place(node)].may_refuse = Some(words);
    }

    /// A node's network and disk stand still for a while.
    pub fn freeze(&mut self, node: NodeId, lasts: Duration) -> Result<(), Stuck> {
        self.world.stand_still(place(node), lasts)
    }

    /// Everything that two nodes send to each other for a while is lost without an error.
    pub fn silence(&mut self, between: [NodeId; 2], lasts: Duration) -> Result<(), Stuck> {
        let [one, other] = between.map(|node| self.world.machines[place(node)].name);
        self.world.hold_for(&[(one, other)], lasts, true)
    }

    /// What one node sends to another is lost for a while. Its connections never deliver again in that direction.
    pub fn cut_one_way(&mut self, from: NodeId, to: NodeId, lasts: Duration) -> Result<(), Stuck> {
        let [from, to] = [from, to].map(|node| self.world.machines[place(node)].name);
        self.world.cut_for(&[(from, to)], lasts)
    }

    /// From now on one node cannot reach the internal port of another. Connections in the other direction still work.
    pub fn close_port(&mut self, from: NodeId, to: NodeId) {
        let world = &self.world;
        let [from, to] = [from, to].map(|node| world.sim.lookup(world.machines[place(node)].name));
        let closed = &mut self.closed_ports;
        closed.links.push((from, to, LinkFault::PortClosed));
        faults::set(INTERNAL_PORT, &world.rng, closed.clone());
    }

    /// All nodes have this setting from their next start on.
    pub fn set(&mut self, name: &'static str, value: &'static str) {
        for machine in self.world.nodes() {
            machine.host.set(name, value);
        }
    }

    /// From now on a message between this node and another takes so long, there and back.
    pub fn move_away(&mut self, node: NodeId, round_trip: Duration) {
        let (sim, machines) = (&self.world.sim, self.world.nodes());
        let far = machines[place(node)].name;
        for other in machines.iter().filter(|other| other.name != far) {
            sim.set_link_latency(far, other.name, round_trip / 2);
        }
    }

    /// On all disks a fault strikes the files of this folder for a while.
    pub fn with_fault(&mut self, folder: &str, fault: Fault, lasts: Duration) -> Result<(), Stuck> {
        let disks = self.world.nodes().iter().map(|node| node.disk.clone());
        let files = format!("{DATA_DIR}/{folder}/*");
        let struck: Vec<_> = disks
            .map(|disk| (disk.inject(&files, fault), disk))
            .collect();
        let ran = self.world.run_for(lasts);
        for (fault, disk) in struck {
            disk.heal(fault);
        }
        ran
    }
}

/// Cluster operations.
impl Nodes<'_, '_> {
    /// A spare machine, or that of a removed node, joins with an empty disk.
    pub fn join(&mut self, node: NodeId, entry: Entry) {
        self.world.join(place(node), entry);
    }

    /// Kills a node and takes its machine out of service.
    pub fn retire(&mut self, node: NodeId) {
        self.world.retire(place(node));
        self.world.kill(place(node));
    }

    /// Starts a machine that is out of service with its old disk.
    pub fn restore(&mut self, node: NodeId) {
        self.world.restore(place(node));
    }

    /// Requests an operation, again while the cluster is busy or has no controller.
    pub fn operate(&mut self, operation: Operation) -> Result<Response, Stuck> {
        const HOST: &str = "cluster-operator";
        if !self.world.is_taken(HOST) {
            self.world
                .start(HOST, self.clients.clone().run_operations());
        }
        schedule::insist(self.world, &self.clients.operations, operation)
    }

    /// Waits until all accepted operations are complete and the cluster is healthy.
    pub fn until_operations_complete(&mut self) -> Result<Arc<MetadataImage>, Stuck> {
        let operations = &self.clients.operations;
        let waited = self.world.until("operations do not complete", |world| {
            completion::is_complete(world, operations)
        });
        waited.inspect_err(|_| completion::report(self.world, operations))?;
        self.until_whole()
    }

    /// The voters, as the first running node knows them.
    #[must_use]
    pub fn voters(&self) -> Vec<NodeId> {
        let nodes = inspectors(self.world);
        let voters = nodes.iter().take(1).flat_map(Inspector::voters);
        voters.map(|voter| voter.node_id).collect()
    }
}

/// What can be waited for.
impl Nodes<'_, '_> {
    /// Lets time pass.
    pub fn run_for(&mut self, time: Duration) -> Result<(), Stuck> {
        self.world.run_for(time)
    }

    /// Waits until a node serves.
    pub fn until_serves(&mut self, node: NodeId) -> Result<(), Stuck> {
        self.world.until("a node does not serve", |world| {
            world.machines[place(node)].is_ready()
        })
    }

    /// Waits until all nodes serve.
    pub fn until_ready(&mut self) -> Result<(), Stuck> {
        self.world.until_ready()
    }

    /// Who leads the metadata log, as soon as somebody does.
    pub fn controller(&mut self) -> Result<NodeId, Stuck> {
        self.until_some("nobody leads the metadata log", |nodes| {
            let leader = nodes.iter().find(|node| node.is_controller())?;
            Some(leader.member()?.node_id)
        })
    }

    /// What all running nodes show, as soon as it is the same and as it should be.
    pub fn until_all_show(
        &mut self,
        otherwise: &str,
        is_so: impl Fn(&MetadataImage) -> bool,
    ) -> Result<Arc<MetadataImage>, Stuck> {
        self.until_some(otherwise, |nodes| {
            shown_by_all(nodes).filter(|image| is_so(image))
        })
    }

    /// What any node shows, as soon as it is as it should be.
    pub fn until_any_shows(
        &mut self,
        otherwise: &str,
        is_so: impl Fn(&MetadataImage) -> bool,
    ) -> Result<Arc<MetadataImage>, Stuck> {
        self.until_some(otherwise, |nodes| {
            nodes
                .iter()
                .filter_map(Inspector::image)
                .find(|image| is_so(image))
        })
    }

    /// What all nodes in service show, as soon as they vote and every partition is led and in sync.
    pub fn until_whole(&mut self) -> Result<Arc<MetadataImage>, Stuck> {
        let otherwise = "not all partitions are led and in sync everywhere";
        self.world.until(otherwise, is_whole)?;
        self.until_all_show(otherwise, |_| true)
    }

    fn until_some<T>(
        &mut self,
        otherwise: &str,
        look: impl Fn(&[Inspector]) -> Option<T>,
    ) -> Result<T, Stuck> {
        self.world
            .until(otherwise, |world| look(&inspectors(world)).is_some())?;
        look(&inspectors(self.world)).ok_or_else(|| Stuck(otherwise.to_owned()))
    }
}

/// What the test's own clients do.
impl Nodes<'_, '_> {
    /// Where clients find all nodes, in the order of their ids.
    pub fn addresses(&self) -> Vec<String> {
        self.clients.addresses.clone()
    }

    /// Where clients find a node.
    pub fn address(&self, node: NodeId) -> String {
        self.clients.addresses[place(node)].clone()
    }

    /// A client begins, on a host of its own.
    pub fn begin(&mut self, client: impl Future<Output = ()> + 'static) {
        self.asked += 1;
        // A simulation knows its hosts by names that last; there are a few in a test.
        let host: &'static str = format!("client-{}", self.asked).leak();
        self.world.start(host, async move {
            client.await;
            Ok(())
        });
    }

    /// As [`Self::begin`], and waits for what the client finds out.
    pub fn ask<T: 'static>(
        &mut self,
        otherwise: &str,
        client: impl Future<Output = T> + 'static,
    ) -> Result<T, Stuck> {
        let answer = Rc::new(RefCell::new(None));
        let told = Rc::clone(&answer);
        self.begin(async move {
            let found = client.await;
            *told.borrow_mut() = Some(found);
        });
        self.world.until(otherwise, |_| answer.borrow().is_some())?;
        RefCell::take(&answer).ok_or_else(|| Stuck(otherwise.to_owned()))
    }
}

/// What the clients of the scenarios do.
impl Nodes<'_, '_> {
    /// Makes the topic that they use.
    pub fn make_topic(&mut self) -> Result<(), Stuck> {
        self.world
            .start("admin", self.clients.clone().create_topic());
        self.world.until_clients_end("the topic is not created")
    }

    /// Writers, readers and members of groups begin.
    pub fn start_clients(&mut self) {
        self.world.start_clients(self.clients);
    }

    /// Members of two groups begin on two hosts, each of which asks another node first.
    pub fn start_members(&mut self) {
        for (host, name) in ["members-1", "members-2"].into_iter().enumerate() {
            let mut clients = self.clients.clone();
            clients.addresses.rotate_left(host);
            self.world.start(name, clients.join_groups(host));
        }
    }

    /// Waits until so many more records are acknowledged.
    pub fn until_written(&mut self, records: usize) -> Result<(), Stuck> {
        let enough = self.world.recorder.acknowledged() + records;
        self.world.until("the writers do not go on", |world| {
            world.recorder.acknowledged() >= enough
        })
    }

    /// Waits until each group owns all partitions, from now on.
    pub fn until_groups_are_stable(&mut self) -> Result<(), Stuck> {
        self.world.until_groups_are_stable(self.clients)
    }

    /// They end, and what they wrote and committed is looked at.
    pub fn end_clients(&mut self) -> Result<(), Stuck> {
        self.world.end_clients(self.clients)
    }
}

/// What belongs to the run.
impl Nodes<'_, '_> {
    /// Virtual time since the beginning.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.world.sim.elapsed()
    }

    /// A number below this one, from the seed.
    #[must_use]
    pub fn draw(&self, bound: u64) -> u64 {
        self.world.rng.below(bound)
    }

    /// Leaves a mark in the log.
    pub fn note(&self, words: &str) {
        self.world.note(words);
    }
}
