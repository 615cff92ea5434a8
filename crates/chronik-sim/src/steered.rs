//! Nodes that a test controls step by step: the test starts them, kills them, and sends them client requests.
//!
//! No node runs until the test starts it, and a killed node stays down until the test restarts it. The checks that run
//! after every step of a scenario also run here. A failed check becomes a violation in the [`Report`], and so does a
//! failed assertion of the test. Out of scope: faults drawn from the seed. The seed determines only the settings, the
//! disks, the network and the test's own random numbers.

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
use crate::cluster_scenario::{agreed_image, completion, inspectors, is_whole, schedule};
use crate::machine::{DATA_DIR, Entry, INTERNAL_PORT, Plan, Variant, machine_index};
use crate::operation::{Operation, Response};
use crate::run::{Load, Report, run as run_scenario};
use crate::settings::Settings;
use crate::world::{Stuck, World};

/// A test's handle to the nodes, their clients and the virtual time.
pub struct Nodes<'w, 's> {
    pub(crate) world: &'w mut World<'s>,
    clients: &'w Clients,
    /// The number of clients that the test has started.
    client_count: u32,
    /// The ports that [`Self::close_port`] has closed.
    closed_ports: Faults,
}

/// Runs `steps` against a cluster of one or three nodes.
pub fn run(
    seed: u64,
    machines: usize,
    level: Level,
    steps: impl FnOnce(&mut Nodes<'_, '_>) -> Result<(), Stuck>,
) -> Report {
    run_with_spares(seed, machines, machines, level, steps)
}

/// Maps any seed to a seed with these properties: the nodes use the default session timeout, replica lag limit and
/// `min.insync.replicas`, and they take metadata snapshots early.
#[must_use]
pub const fn with_defaults(seed: u64) -> u64 {
    seed * 420 + 11
}

/// Like [`run`], with `machines` machines in total, of which the first `founders` form the cluster.
pub fn run_with_spares(
    seed: u64,
    founders: usize,
    machines: usize,
    level: Level,
    steps: impl FnOnce(&mut Nodes<'_, '_>) -> Result<(), Stuck>,
) -> Report {
    run_with(seed, (founders, machines), Settings::FIXED, level, steps)
}

/// Like [`run`], but in steps of 10 ms, for runs that last minutes.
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
        world.defer_node_starts();
        steps(&mut Nodes {
            world,
            clients,
            client_count: 0,
            closed_ports: Faults::default(),
        })
    })
}

/// Node control and fault injection.
impl Nodes<'_, '_> {
    /// Starts a node, for the first time or again.
    pub fn start(&mut self, node: NodeId) {
        self.world
            .start_node_after(machine_index(node), Duration::ZERO);
    }

    /// Starts all nodes, and waits until they serve.
    pub fn start_all(&mut self) -> Result<(), Stuck> {
        for at in self.world.roster.machines() {
            self.world.start_node_after(at, Duration::ZERO);
        }
        self.until_ready()
    }

    /// Kills a node's process.
    pub fn kill(&mut self, node: NodeId) {
        self.world.kill_without_restart(machine_index(node));
    }

    /// Stops a node cleanly.
    pub fn stop(&mut self, node: NodeId) -> Result<(), Stuck> {
        self.world.stop_cleanly(machine_index(node))?;
        self.world.machines[machine_index(node)].restart_at = Some(Duration::MAX);
        Ok(())
    }

    /// Cuts the power of a node's machine.
    pub fn cut_power(&mut self, node: NodeId) {
        self.world.machines[machine_index(node)].restart_at = Some(Duration::MAX);
        self.world.cut_power(machine_index(node));
    }

    /// Returns a node's disk, for injecting faults.
    #[must_use]
    pub fn disk(&self, node: NodeId) -> SimDisk {
        self.world.machines[machine_index(node)].disk.clone()
    }

    /// Allows a node to exit with an error that contains `words`. The node then restarts with an empty disk.
    pub fn allow_refusal(&mut self, node: NodeId, words: &'static str) {
        self.world.machines[machine_index(node)].may_refuse = Some(words);
    }

    /// Pauses a node's network and disk for a while.
    pub fn freeze(&mut self, node: NodeId, lasts: Duration) -> Result<(), Stuck> {
        self.world.pause_machine(machine_index(node), lasts)
    }

    /// Silently drops all traffic between two nodes for a while.
    pub fn silence(&mut self, between: [NodeId; 2], lasts: Duration) -> Result<(), Stuck> {
        let [one, other] = between.map(|node| self.world.machines[machine_index(node)].name);
        self.world.hold_for(&[(one, other)], lasts, true)
    }

    /// Drops the traffic from one node to another for a while. The existing connections never deliver in that direction
    /// again.
    pub fn cut_one_way(&mut self, from: NodeId, to: NodeId, lasts: Duration) -> Result<(), Stuck> {
        let [from, to] = [from, to].map(|node| self.world.machines[machine_index(node)].name);
        self.world.cut_for(&[(from, to)], lasts)
    }

    /// From now on, blocks the node `from` from the internal port of the node `to`. Connections in the other direction
    /// still work.
    pub fn close_port(&mut self, from: NodeId, to: NodeId) {
        let world = &self.world;
        let [from, to] =
            [from, to].map(|node| world.sim.lookup(world.machines[machine_index(node)].name));
        let closed = &mut self.closed_ports;
        closed.links.push((from, to, LinkFault::PortClosed));
        faults::set(INTERNAL_PORT, &world.rng, closed.clone());
    }

    /// Applies a setting to all nodes from their next start on.
    pub fn set(&mut self, name: &'static str, value: &'static str) {
        for machine in self.world.nodes() {
            machine.host.set(name, value);
        }
    }

    /// Sets the round-trip time between this node and every other node.
    pub fn set_round_trip(&mut self, node: NodeId, round_trip: Duration) {
        let sim = &self.world.sim;
        let machines = self.world.nodes();
        let far = machines[machine_index(node)].name;
        for other in machines.iter().filter(|other| other.name != far) {
            sim.set_link_latency(far, other.name, round_trip / 2);
        }
    }

    /// Injects a fault into the files of this folder on all disks for a while.
    pub fn with_fault(&mut self, folder: &str, fault: Fault, lasts: Duration) -> Result<(), Stuck> {
        let disks = self.world.nodes().iter().map(|node| node.disk.clone());
        let files = format!("{DATA_DIR}/{folder}/*");
        let injected: Vec<_> = disks
            .map(|disk| (disk.inject(&files, fault), disk))
            .collect();
        let ran = self.world.run_for(lasts);
        for (fault, disk) in injected {
            disk.heal(fault);
        }
        ran
    }
}

/// Cluster operations.
impl Nodes<'_, '_> {
    /// Makes a spare machine, or the machine of a removed node, join with an empty disk.
    pub fn join(&mut self, node: NodeId, entry: Entry) {
        self.world.join(machine_index(node), entry);
    }

    /// Kills a node and takes its machine out of service.
    pub fn retire(&mut self, node: NodeId) {
        self.world.retire(machine_index(node));
        self.world.kill(machine_index(node));
    }

    /// Starts a machine that is out of service with its old disk.
    pub fn restore(&mut self, node: NodeId) {
        self.world.restore(machine_index(node));
    }

    /// Requests an operation, and retries while the cluster is busy or has no controller.
    pub fn operate(&mut self, operation: Operation) -> Result<Response, Stuck> {
        const HOST: &str = "cluster-operator";
        if !self.world.is_taken(HOST) {
            self.world
                .start(HOST, self.clients.clone().run_operations());
        }
        schedule::request_until_final(self.world, &self.clients.operations, operation)
    }

    /// Waits until all accepted operations are complete and the cluster is healthy.
    pub fn until_operations_complete(&mut self) -> Result<Arc<MetadataImage>, Stuck> {
        let operations = &self.clients.operations;
        let waited = self.world.until("operations do not complete", |world| {
            completion::is_complete(world, operations)
        });
        waited.inspect_err(|_| completion::report(self.world, operations))?;
        self.until_healthy()
    }

    /// The voters, as the first running node knows them.
    #[must_use]
    pub fn voters(&self) -> Vec<NodeId> {
        let nodes = inspectors(self.world);
        let voters = nodes.iter().take(1).flat_map(Inspector::voters);
        voters.map(|voter| voter.node_id).collect()
    }
}

/// Waiting for conditions.
impl Nodes<'_, '_> {
    /// Advances the virtual time.
    pub fn run_for(&mut self, time: Duration) -> Result<(), Stuck> {
        self.world.run_for(time)
    }

    /// Waits until a node serves.
    pub fn until_serves(&mut self, node: NodeId) -> Result<(), Stuck> {
        self.world.until("a node does not serve", |world| {
            world.machines[machine_index(node)].is_ready()
        })
    }

    /// Waits until all nodes serve.
    pub fn until_ready(&mut self) -> Result<(), Stuck> {
        self.world.until_ready()
    }

    /// Waits until a node leads the metadata log, and returns that node.
    pub fn controller(&mut self) -> Result<NodeId, Stuck> {
        self.until_some("the metadata log has no leader", |nodes| {
            let leader = nodes.iter().find(|node| node.is_controller())?;
            Some(leader.member()?.node_id)
        })
    }

    /// Waits until all running nodes have the same metadata image and it meets the condition. Returns that image.
    pub fn until_all_show(
        &mut self,
        otherwise: &str,
        condition: impl Fn(&MetadataImage) -> bool,
    ) -> Result<Arc<MetadataImage>, Stuck> {
        self.until_some(otherwise, |nodes| {
            agreed_image(nodes).filter(|image| condition(image))
        })
    }

    /// Waits until any node has a metadata image that meets the condition, and returns that image.
    pub fn until_any_shows(
        &mut self,
        otherwise: &str,
        condition: impl Fn(&MetadataImage) -> bool,
    ) -> Result<Arc<MetadataImage>, Stuck> {
        self.until_some(otherwise, |nodes| {
            nodes
                .iter()
                .filter_map(Inspector::image)
                .find(|image| condition(image))
        })
    }

    /// Waits until all nodes in service vote and every partition has a leader and a full ISR. Returns the metadata
    /// image.
    pub fn until_healthy(&mut self) -> Result<Arc<MetadataImage>, Stuck> {
        let otherwise = "not every node shows all partitions with a leader and a full ISR";
        self.world.until(otherwise, is_whole)?;
        self.until_all_show(otherwise, |_| true)
    }

    fn until_some<T>(
        &mut self,
        otherwise: &str,
        find_value: impl Fn(&[Inspector]) -> Option<T>,
    ) -> Result<T, Stuck> {
        self.world
            .until(otherwise, |world| find_value(&inspectors(world)).is_some())?;
        find_value(&inspectors(self.world)).ok_or_else(|| Stuck(otherwise.to_owned()))
    }
}

/// The test's own clients.
impl Nodes<'_, '_> {
    /// The client addresses of all nodes, in the order of their ids.
    pub fn addresses(&self) -> Vec<String> {
        self.clients.addresses.clone()
    }

    /// The client address of a node.
    pub fn address(&self, node: NodeId) -> String {
        self.clients.addresses[machine_index(node)].clone()
    }

    /// Starts a client on its own host.
    pub fn begin(&mut self, client: impl Future<Output = ()> + 'static) {
        self.client_count += 1;
        // The simulation needs `'static` host names. A test has only a few clients, so the name is leaked.
        let host: &'static str = format!("client-{}", self.client_count).leak();
        self.world.start(host, async move {
            client.await;
            Ok(())
        });
    }

    /// Like [`Self::begin`], but waits for the client and returns its result.
    pub fn run_client<T: 'static>(
        &mut self,
        otherwise: &str,
        client: impl Future<Output = T> + 'static,
    ) -> Result<T, Stuck> {
        let result = Rc::new(RefCell::new(None));
        let result_slot = Rc::clone(&result);
        self.begin(async move {
            let found = client.await;
            *result_slot.borrow_mut() = Some(found);
        });
        self.world.until(otherwise, |_| result.borrow().is_some())?;
        RefCell::take(&result).ok_or_else(|| Stuck(otherwise.to_owned()))
    }
}

/// The standard clients of the scenarios.
impl Nodes<'_, '_> {
    /// Creates the topic that the standard clients use.
    pub fn make_topic(&mut self) -> Result<(), Stuck> {
        self.world
            .start("admin", self.clients.clone().create_topic());
        self.world.until_clients_end("the topic is not created")
    }

    /// Starts the writers, the readers and the group members.
    pub fn start_clients(&mut self) {
        self.world.start_clients(self.clients);
    }

    /// Starts members of two groups on two hosts. Each host bootstraps from a different node.
    pub fn start_members(&mut self) {
        for (host, name) in ["members-1", "members-2"].into_iter().enumerate() {
            let mut clients = self.clients.clone();
            clients.addresses.rotate_left(host);
            self.world.start(name, clients.join_groups(host));
        }
    }

    /// Waits until this many more records are acknowledged.
    pub fn until_written(&mut self, records: usize) -> Result<(), Stuck> {
        let enough = self.world.recorder.acknowledged() + records;
        self.world.until("the writers make no progress", |world| {
            world.recorder.acknowledged() >= enough
        })
    }

    /// Waits until the members of each group own all partitions, counting only assignments seen from now on.
    pub fn until_groups_are_stable(&mut self) -> Result<(), Stuck> {
        self.world.until_groups_are_stable(self.clients)
    }

    /// Stops the standard clients, and checks the records that they wrote and the offsets that they committed.
    pub fn end_clients(&mut self) -> Result<(), Stuck> {
        self.world.end_clients(self.clients)
    }
}

/// The run's time, randomness and event log.
impl Nodes<'_, '_> {
    /// Virtual time since the beginning.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.world.sim.elapsed()
    }

    /// Draws a random number below `bound` from the seed.
    #[must_use]
    pub fn draw(&self, bound: u64) -> u64 {
        self.world.rng.below(bound)
    }

    /// Adds a line to the event log.
    pub fn note(&self, words: &str) {
        self.world.note(words);
    }
}
