//! A simulated machine: its disk, the node that runs on it, and the handles through which the driver observes and
//! controls the node.
//!
//! ```text
//! start ─► Starting ─► Ready ─┬─ stop requested ─► Stopped ─┐
//!              │              ├─ exits by itself ─► Ended ──┤ the process is gone, its machine
//!              └─ Refused     └─ killed ────────────────────┤ refuses connections
//!                                power cut ─► no responses  └─► start
//! ```

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chronik_io::fs::sim::Fault;
use chronik_io::fs::{Disk, SimDisk};
use chronik_io::{Clock, Env, Exit, ExitCode, Rng};
use chronik_raft::SnapshotLimits;
use chronik_server::{Inspector, Node, SchemaRegistry};
use chronik_settings::{NodeConfig, Source, Voter};
use chronik_types::{ChronikVersion, NodeId, ProducerEpoch, Timestamp};
use tokio::sync::Notify;

use crate::backup::SimStore;
use crate::lying_disk::LyingDisk;
use crate::registry::{RegistryClients, StandIn};
use crate::settings::Settings;

/// The host names of the nodes' machines, in the order of the node ids.
const NAMES: [&str; 5] = ["node-1", "node-2", "node-3", "node-4", "node-5"];
/// The host names of a migration's target cluster.
pub(crate) const TARGET_NAMES: [&str; 3] = ["target-1", "target-2", "target-3"];
/// The host name of a second process that uses the id of an existing node.
const DOUBLE: &str = "double";
/// The port of the internal listener.
pub(crate) const INTERNAL_PORT: u16 = 9192;
pub(crate) const DATA_DIR: &str = "/data";

/// The wall-clock time at which every simulation begins, in milliseconds since 1970.
const WALL_START: i64 = 1_700_000_000_000;
/// The maximum clock skew of a cluster's machines, in milliseconds.
const SKEW_MAX: i64 = 60_000;

/// Whether the nodes run unmodified or on a disk that fakes syncs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Variant {
    /// The unmodified nodes.
    Honest,
    /// The disk reports journal syncs without performing them. The checker must detect the lost data.
    LyingJournal,
}

/// How a node with an empty directory finds its cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Entry {
    /// `--voters` lists the nodes that form the cluster.
    Founder,
    /// `--voters` lists all machines, so the node joins and becomes a voter by itself.
    Listed,
    /// `--join` names all other machines.
    Join,
}

/// The lifecycle state of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum NodeState {
    Starting,
    Ready,
    /// The node stopped on request.
    Stopped,
    /// The node exited by itself.
    Ended(ExitCode, String),
    /// The node refused to start.
    Refused(String),
}

/// The parameters from which the machines are built.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) variant: Variant,
    /// How many machines there are.
    pub(crate) machines: usize,
    /// How many machines form the initial cluster. The other machines are spares until they join.
    pub(crate) founders: usize,
    /// The level of `chronik.version` at which the cluster is formed.
    pub(crate) initial_level: ChronikVersion,
    pub(crate) settings: Settings,
}

impl Plan {
    /// The broker session timeout. It is short in most seeds, so that more happens in a run.
    pub(crate) fn session(&self) -> Duration {
        Duration::from_millis(self.session_ms().unwrap_or(1500))
    }

    /// `broker.session.timeout.ms`; `None` leaves the default.
    fn session_ms(&self) -> Option<u64> {
        self.settings.broker_session_ms.or(match self.seed % 4 {
            0 => Some(9000),
            1 => Some(2000),
            _ => None,
        })
    }

    /// Whether some topics use `quorum-memory`, in which case a node that restarts may have lost some of their records.
    pub(crate) const fn has_memory_topics(&self) -> bool {
        self.seed.is_multiple_of(2)
    }

    /// Whether two nodes may form the cluster while the third is down.
    pub(crate) const fn forms_with_majority(&self) -> bool {
        self.seed.is_multiple_of(4)
    }

    /// Whether every acknowledged record is on two disks, regardless of which nodes restart.
    pub(crate) fn keeps_two_copies(&self) -> bool {
        self.min_insync_replicas() == "2" && !self.has_memory_topics()
    }

    fn min_insync_replicas(&self) -> &'static str {
        match self.seed % 3 {
            _ if self.machines == 1 => "1",
            0 => "1",
            _ => "2",
        }
    }

    /// The limits for metadata snapshots. In most seeds they are so small that the metadata log is trimmed often, so a
    /// node that was down or has lost its disk needs a snapshot.
    fn metadata_snapshots(&self) -> SnapshotLimits {
        match self.seed % 7 {
            0 | 1 => SnapshotLimits::default(),
            _ => SnapshotLimits {
                log_bytes: 2048,
                keep_entries: 4,
                chunk_bytes: 512,
                ..SnapshotLimits::default()
            },
        }
    }

    /// Gives a disk its size and its sync latency.
    fn configure(&self, disk: SimDisk) -> SimDisk {
        let slow = Fault::SlowSync {
            min: Duration::from_micros(100),
            max: Duration::from_millis(6),
        };
        disk.inject("*", slow);
        disk.set_capacity(self.settings.disk_bytes);
        disk
    }

    /// The value of `replica.lag.time.max.ms`.
    fn lag_max(&self) -> &'static str {
        match self.seed % 5 {
            0 | 1 => "30000",
            _ => "1500",
        }
    }
}

/// The driver's view of one machine.
#[derive(Debug)]
pub(crate) struct Machine {
    pub(crate) name: &'static str,
    pub(crate) disk: SimDisk,
    pub(crate) host: Host,
    pub(crate) starts: u64,
    /// If the node is down, the time at which it starts again.
    pub(crate) restart_at: Option<Duration>,
    /// Whether the node may exit or refuse to start. This is allowed while its disk is failing, or if the disk was
    /// failing when the node last wrote to it.
    pub(crate) may_exit: bool,
    /// Whether a second process has used this node's id. If that happened while the node was starting, one of the two
    /// processes must exit.
    pub(crate) had_duplicate_process: bool,
    /// Whether the removal of this machine's node was requested, in which case the node may exit.
    pub(crate) may_be_removed: bool,
    /// How many times the disk was replaced or lost data.
    pub(crate) disk_changes: u64,
    /// The node may reject its disk with an error that contains this text. It then gets an empty disk.
    pub(crate) may_refuse: Option<&'static str>,
    plan: Plan,
}

impl Machine {
    pub(crate) fn new(plan: Plan, at: usize) -> Self {
        Self::among(&NAMES[..plan.machines], plan, at)
    }

    /// Creates the machine with index `at` in a cluster whose machines have these names.
    pub(crate) fn among(names: &'static [&'static str], plan: Plan, at: usize) -> Self {
        let disk = plan.configure(SimDisk::seeded(plan.seed ^ (at as u64) << 40));
        let host = Host::new(names, plan, at, disk.clone());
        Self {
            name: host.name(),
            host,
            disk,
            starts: 1,
            restart_at: None,
            may_exit: at >= plan.machines,
            had_duplicate_process: false,
            may_be_removed: false,
            disk_changes: 0,
            may_refuse: None,
            plan,
        }
    }

    /// Installs an empty disk for the node's next start, and returns the old disk.
    pub(crate) fn replace_disk(&mut self) -> SimDisk {
        self.disk_changes += 1;
        let empty = SimDisk::seeded(self.plan.seed ^ self.disk_changes << 50);
        self.put_disk(self.plan.configure(empty))
    }

    /// Installs this disk for the node's next start, and returns the old disk.
    pub(crate) fn put_disk(&mut self, disk: SimDisk) -> SimDisk {
        self.host.state().disk = disk.clone();
        std::mem::replace(&mut self.disk, disk)
    }

    /// Copies the disk's current contents, so that they can be restored later.
    pub(crate) fn copy_disk(&self) -> SimDisk {
        self.plan
            .configure(self.disk.copy(self.plan.seed ^ self.disk_changes << 40))
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.restart_at.is_none() && self.host.node_state() == NodeState::Ready
    }

    /// The inspector of the machine's node, or `None` if no node is running.
    pub(crate) fn inspector(&self) -> Option<Inspector> {
        if self.restart_at.is_some() {
            return None;
        }
        self.host.state().inspector.clone()
    }
}

/// The simulated wall-clock time without skew, in milliseconds since 1970.
pub(crate) fn wall_millis() -> i64 {
    let elapsed = turmoil::sim_elapsed().unwrap_or_default().as_millis();
    WALL_START + i64::try_from(elapsed).unwrap_or_default()
}

/// Draws a clock skew, in milliseconds.
pub(crate) fn draw_skew(rng: &Rng) -> i64 {
    let most = SKEW_MAX.unsigned_abs();
    i64::try_from(rng.below(2 * most + 1)).unwrap_or(0) - SKEW_MAX
}

/// The index of a node's machine.
pub(crate) fn machine_index(node: NodeId) -> usize {
    usize::try_from(node.get() - 1).unwrap_or(0)
}

/// The id of the node on the machine with this index.
pub(crate) fn node_at(at: usize) -> NodeId {
    NodeId::new(i32::try_from(at + 1).unwrap_or(0))
}

/// The nodes' addresses for clients.
pub(crate) fn addresses(machines: usize) -> Vec<String> {
    let names = NAMES[..machines].iter();
    names.map(|name| format!("{name}:9092")).collect()
}

/// The state that the driver shares with all incarnations of the node.
#[derive(Clone, Debug)]
pub(crate) struct Host(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    names: &'static [&'static str],
    plan: Plan,
    at: usize,
    state: Mutex<State>,
    stop: Notify,
}

struct State {
    disk: SimDisk,
    node_state: NodeState,
    incarnation: u64,
    /// Whether the machine runs without a node.
    is_off: bool,
    /// The index of the machine whose node id this process uses. This is the index of the process's own machine, except
    /// on the [`DOUBLE`] machine.
    claimed_index: usize,
    entry: Entry,
    /// The skew of the machine's wall clock.
    skew_ms: i64,
    /// Settings in addition to those of the plan.
    settings: Vec<(&'static str, &'static str)>,
    /// The initial epoch of a transactional producer's new producer id. `None` means 0.
    first_epoch: Option<ProducerEpoch>,
    /// If set, the node has a schema registry and runs these clients.
    registry: Option<RegistryClients>,
    /// If set, the node backs up to this store.
    store: Option<SimStore>,
    /// The clock of the current incarnation.
    clock: Option<Clock>,
    inspector: Option<Inspector>,
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} ({})", self.node_state, self.incarnation)
    }
}

impl Host {
    fn new(names: &'static [&'static str], plan: Plan, at: usize, disk: SimDisk) -> Self {
        let skew = Rng::seeded(plan.seed.rotate_left(29) ^ at as u64);
        let state = State {
            disk,
            node_state: NodeState::Starting,
            incarnation: 0,
            is_off: at >= plan.machines,
            claimed_index: at,
            entry: Entry::Founder,
            skew_ms: match plan.machines {
                1 => 0,
                _ => draw_skew(&skew),
            },
            settings: Vec::new(),
            first_epoch: None,
            registry: None,
            store: None,
            clock: None,
            inspector: None,
        };
        Self(Arc::new(Shared {
            names,
            plan,
            at,
            state: Mutex::new(state),
            stop: Notify::new(),
        }))
    }

    fn name(&self) -> &'static str {
        self.0.names.get(self.0.at).unwrap_or(&DOUBLE)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn node_state(&self) -> NodeState {
        self.state().node_state.clone()
    }

    /// Changes the state, unless the node has already ended: any later change would come from a dead process.
    fn enter(&self, node_state: NodeState) {
        let mut state = self.state();
        if matches!(state.node_state, NodeState::Starting | NodeState::Ready) {
            state.node_state = node_state;
        }
    }

    /// Requests a clean stop of the node.
    pub(crate) fn request_stop(&self) {
        self.0.stop.notify_one();
    }

    /// Sets whether the next start brings up only the machine (`is_off`) or also its node.
    pub(crate) fn set_node_off(&self, is_off: bool) {
        let mut state = self.state();
        state.is_off = is_off;
        state.node_state = NodeState::Starting;
    }

    /// Makes the next incarnation use the node id of another machine.
    pub(crate) fn claim_node_id_of(&self, at: usize) {
        self.state().claimed_index = at;
    }

    pub(crate) fn entry(&self) -> Entry {
        self.state().entry
    }

    /// Sets how the node finds its cluster, from the next start on.
    pub(crate) fn set_entry(&self, entry: Entry) {
        self.state().entry = entry;
    }

    /// Adds a setting, from the next start on.
    pub(crate) fn set(&self, name: &'static str, value: &'static str) {
        self.state().settings.push((name, value));
    }

    /// Removes a setting of [`Self::set`], from the next start on.
    pub(crate) fn unset(&self, name: &str) {
        self.state().settings.retain(|(other, _)| *other != name);
    }

    /// Sets the initial epoch of transactional producers, from the next start on.
    pub(crate) fn set_first_epoch(&self, epoch: Option<ProducerEpoch>) {
        self.state().first_epoch = epoch;
    }

    /// Gives the node a schema registry and these clients, from the next start on.
    pub(crate) fn set_registry(&self, clients: RegistryClients) {
        self.state().registry = Some(clients);
    }

    /// Makes the node back up to this store, from the next start on.
    pub(crate) fn set_store(&self, store: SimStore) {
        self.state().store = Some(store);
    }

    /// Steps the wall clock, so that it has this skew from now on.
    pub(crate) fn set_skew(&self, skew_ms: i64) {
        let mut state = self.state();
        let before = std::mem::replace(&mut state.skew_ms, skew_ms);
        if let Some(clock) = &state.clock {
            clock.step_wall(skew_ms - before);
        }
    }

    /// Begins a new incarnation and returns its number. Returns `None` if the machine runs without a node.
    fn begin(&self) -> Option<u64> {
        let mut state = self.state();
        state.inspector = None;
        if state.is_off {
            return None;
        }
        state.node_state = NodeState::Starting;
        state.incarnation += 1;
        Some(state.incarnation)
    }

    /// Runs one incarnation of the node, from its start to its end.
    pub(crate) async fn run(self) -> turmoil::Result {
        let Some(incarnation) = self.begin() else {
            return std::future::pending().await;
        };
        chronik_io::net::faults::enter_host(self.name());
        let registry = self.state().registry.clone();
        let env = self.env(incarnation);
        let mut config = self.config();
        let stand_in = registry
            .as_ref()
            .map(|_| Arc::new(StandIn) as Arc<dyn SchemaRegistry>);
        let store = self.state().store.clone();
        let store = store.map(|store| store.attach(self.0.at, &env.clock, &mut config));
        // Only the nodes of a scenario about security have super users.
        if config.given("super.users").is_some() {
            let stored = chronik_server::stored_protections(&config, &*env.disk);
            config
                .protect(stored)
                .expect("no setting turns a protection off");
        }
        match Box::pin(Node::start_with_services(env, config, stand_in, store)).await {
            Ok(node) => {
                self.state().inspector = Some(node.inspector());
                tokio::select! {
                    biased;
                    () = self.0.stop.notified() => {}
                    () = async {
                        node.until_ready().await;
                        self.enter(NodeState::Ready);
                        if let Some(clients) = &registry {
                            clients.run(&node, self.0.at).await;
                        }
                        self.0.stop.notified().await;
                    } => {}
                }
                Box::pin(node.shutdown()).await;
                self.enter(NodeState::Stopped);
            }
            Err(error) => self.enter(NodeState::Refused(error.to_string())),
        }
        std::future::pending().await
    }

    fn env(&self, incarnation: u64) -> Env {
        let Shared { plan, at, .. } = &*self.0;
        let disk = self.state().disk.clone();
        let honest = disk.incarnation();
        let seen: Arc<dyn Disk> = match plan.variant {
            Variant::Honest => honest,
            Variant::LyingJournal => Arc::new(LyingDisk {
                honest,
                about: "/journal/",
            }),
        };
        let clock = {
            let mut state = self.state();
            let clock = Clock::simulated(Timestamp::from_millis(wall_millis() + state.skew_ms));
            state.clock.insert(clock).clone()
        };
        let seed_offset = incarnation + 1_000_003 * *at as u64;
        let host = self.clone();
        Env {
            disk: seen,
            clock,
            rng: Rng::seeded(plan.seed.wrapping_mul(1009).wrapping_add(seed_offset)),
            exit: Exit::with(move |code, reason| {
                // The process ends immediately, and its writes remain in the page cache. If the disk has already
                // stopped, the exit is treated as a power cut instead.
                if !disk.is_stopped() {
                    disk.kill();
                }
                host.enter(NodeState::Ended(code, reason.to_owned()));
            }),
            waits: chronik_io::Waits::default(),
        }
    }

    fn config(&self) -> NodeConfig {
        let Shared { plan, at, .. } = &*self.0;
        let id = (self.state().claimed_index + 1).to_string();
        let advertised = format!("{}:9092", self.name());
        let entry = self.entry();
        let internal_advertised = match entry {
            Entry::Join => format!("{}:{INTERNAL_PORT}", self.name()),
            Entry::Founder | Entry::Listed => String::new(),
        };
        let internal = format!("0.0.0.0:{INTERNAL_PORT}");
        let settings = [
            ("node.id", &*id),
            ("log.dirs", DATA_DIR),
            ("listeners", "0.0.0.0:9092"),
            ("advertised.listeners", &*advertised),
            ("chronik.internal.listener", &*internal),
            (
                "chronik.internal.advertised.listener",
                &*internal_advertised,
            ),
            ("chronik.cluster.secret", "known to simulated nodes"),
            ("chronik.http.listener", ""),
            ("min.insync.replicas", plan.min_insync_replicas()),
            // The partition count of automatically created topics.
            ("num.partitions", "2"),
            ("replica.lag.time.max.ms", plan.lag_max()),
            ("leader.imbalance.check.interval.seconds", "3"),
            ("offsets.topic.segment.bytes", "1048576"),
            ("log.cleaner.backoff.ms", "200"),
            ("chronik.scrub.interval.ms", "3000"),
            ("chronik.scrub.bytes.per.second", "67108864"),
            ("log.retention.check.interval.ms", "1000"),
            ("producer.id.expiration.check.interval.ms", "125"),
            // All groups share one partition, so that it is compacted sooner.
            ("offsets.topic.num.partitions", "1"),
            ("offset.metadata.max.bytes", "16384"),
            ("group.initial.rebalance.delay.ms", "50"),
            ("group.min.session.timeout.ms", "100"),
        ];
        let session = plan.session_ms().into_iter().flat_map(|session| {
            [
                ("broker.heartbeat.interval.ms", session / 4),
                ("broker.session.timeout.ms", session),
            ]
        });
        let drawn = plan.settings.of_node().chain(session);
        let drawn: Vec<_> = drawn
            .map(|(name, value)| (name, value.to_string()))
            .collect();
        let drawn = drawn.iter().map(|(name, value)| (*name, value.as_str()));
        let settings = settings
            .into_iter()
            .chain(drawn)
            .chain(self.state().settings.clone());
        let given = settings.map(|(name, value)| (name.to_owned(), value.to_owned(), Source::Flag));
        let mut config = NodeConfig::resolve(given).expect("the settings above are legal");
        config.metadata_snapshots = plan.metadata_snapshots();
        config.open_files_max = Some(plan.settings.open_files_max);
        config.initial_level = plan.initial_level;
        if let Some(epoch) = self.state().first_epoch {
            config.transactions.first_epoch = epoch;
        }
        if plan.machines > 1 {
            let voter = |(id, name): (i32, &&str)| Voter {
                node_id: NodeId::new(id),
                address: format!("{name}:{INTERNAL_PORT}"),
            };
            let all = (1..).zip(self.0.names).map(voter);
            match entry {
                Entry::Founder => config.voters = all.take(plan.founders).collect(),
                Entry::Listed => config.voters = all.collect(),
                Entry::Join => {
                    let others = all.filter(|other| other.node_id != config.node_id);
                    config.join = others.map(|other| other.address).collect();
                }
            }
            // A majority may form the cluster only at a node's first start. Nodes that lose their disks later could
            // otherwise form a second cluster.
            let is_first = *at < plan.founders && self.state().incarnation == 1;
            config.form_with_majority = is_first && plan.forms_with_majority();
        }
        config
    }
}
