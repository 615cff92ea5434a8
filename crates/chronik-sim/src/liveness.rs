//! In a cluster of three or five nodes, a majority is healthy and the other nodes have permanent faults. Clients must
//! still make progress (I22), unless a link is only lossy or narrow. The status must name a narrow link.
//!
//! ```text
//! clients work ─► in some seeds, faults on any nodes ─► only a minority's faults stay ─► bound ─► observation
//! ```
//! The first seeds reproduce known outages, and the other seeds draw random faults. Every topic has a replica on each
//! node, so that the majority satisfies `min.insync.replicas`. Out of scope: faults between clients and nodes.

pub mod comparison;
mod node_faults;
mod schedule;
mod workload;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::MetadataImage;
use chronik_io::net::faults::LinkFault;
use chronik_types::NodeId;
use tracing::Level;

use self::node_faults::{Direction, Injector, Kind, NodeFault};
use self::workload::{Job, Load, Observed, Workload};
use crate::cluster_scenario::inspectors;
use crate::machine::node_at;
use crate::machine_fault::millis;
use crate::run::Report;
use crate::steered::{self, Nodes};
use crate::world::Stuck;

/// The longest time that a client job may go without a success. This is also the time that the cluster has to recover
/// from a constant fault: afterwards the fault must not slow a job down.
const BOUND: Duration = Duration::from_secs(15);
/// The time that the cluster has to recover from an intermittent fault. Afterwards the fault must not slow a job down.
const INTERMITTENT_BOUND: Duration = Duration::from_secs(60);
const OBSERVATION: Duration = Duration::from_secs(30);
/// A gap between two successes of a job counts as a delay if it is longer than this. Because faults can recur, a job's
/// delays may add up to a quarter of the observation period.
const DELAY_THRESHOLD: Duration = Duration::from_millis(1400);
/// The cluster status must report a problem once a write has waited this long.
const STATUS_BOUND: Duration = Duration::from_secs(5);
/// The maximum number of elections for each partition and for the controller during the observation period: one when
/// the faulty node returns, and one when it fails again.
const ELECTIONS_MAX: i64 = 2;
const ELECTIONS_PER_HOUR_MAX: i64 = 10;
/// The key of the controller's Raft term in the map of leader epochs.
const RAFT: &str = "the metadata log";
const STEP: Duration = Duration::from_millis(100);

/// Runs one seed.
#[must_use]
pub fn run(seed: u64, level: Level) -> Report {
    let count = if seed > KNOWN_OUTAGES && seed.is_multiple_of(3) {
        5
    } else {
        3
    };
    steered::run_long(steered::with_defaults(seed), count, level, |nodes| {
        let mut run = Run::start(nodes, "10")?;
        let observed = run.start_workload(Load::AllJobs)?;
        let node_faults = if seed <= KNOWN_OUTAGES {
            run.known_outage(seed)?
        } else {
            run.draw_minority()
        };
        run.nodes.note(&format!("lasting faults: {node_faults:?}"));
        let has_transient_faults = seed > KNOWN_OUTAGES && seed.is_multiple_of(2);
        if has_transient_faults {
            run.run_transient_faults(&node_faults)?;
        }
        // Allow twice the time, because faults that follow or mask each other are detected one after the other.
        let gap_max = if has_transient_faults || node_faults.len() > 1 {
            BOUND * 2
        } else {
            BOUND
        };
        let bound = if node_faults.iter().all(NodeFault::is_lasting) {
            gap_max
        } else {
            INTERMITTENT_BOUND
        };
        let began = run.nodes.elapsed();
        run.may_fence_majority = has_transient_faults;
        run.run_with_faults(&node_faults, bound)?;
        run.count_elections(&node_faults, OBSERVATION, ELECTIONS_MAX)?;
        let observed = observed.observed.borrow();
        if !node_faults.iter().any(NodeFault::only_slows_links) {
            check_progress(&observed, began, gap_max, run.nodes.elapsed())?;
        }
        check_status(&observed.problems, &node_faults, &run.all)?;

        run.check_controller(&node_faults)
    })
}

/// Runs a seed in which one node is cut off for a while, and a third of its packets to the controller are then lost for
/// 2 s in every 5 s.
#[must_use]
pub fn intermittent_loss(seed: u64, level: Level) -> Report {
    steered::run_long(steered::with_defaults(seed), 3, level, |nodes| {
        let mut run = Run::start(nodes, "10")?;
        let workload = run.start_workload(Load::AllJobs)?;
        let controller = run.nodes.controller()?;
        let other = NodeId::new(controller.get() % 3 + 1);
        let lossy = NodeFault {
            node: controller,
            kind: Kind::Links(LinkFault::Lossy(32), Direction::Inbound),
            peers: vec![other],
            duty_cycle: Some((Duration::from_millis(2045), Duration::from_millis(5314))),
        };
        let cut = run.node_fault(other, Kind::Links(LinkFault::Cut, Direction::Inbound));
        run.may_fence_majority = true;
        run.run_with_faults(&[lossy.clone(), cut], Duration::from_millis(4600))?;
        let began = run.nodes.elapsed();
        let lasting = [lossy];
        run.run_with_faults(&lasting, INTERMITTENT_BOUND)?;
        run.count_elections(&lasting, OBSERVATION, ELECTIONS_MAX)?;
        check_progress(
            &workload.observed.borrow(),
            began,
            BOUND * 2,
            run.nodes.elapsed(),
        )
    })
}

/// Runs an hour in which the links or the disk of one node fail repeatedly. The seed chooses how often.
#[must_use]
pub fn flapping(seed: u64, level: Level) -> Report {
    steered::run_long(steered::with_defaults(seed), 3, level, |nodes| {
        let mut run = Run::start(nodes, "300")?;
        run.nodes.make_topic()?;
        let (active, period) = [(3, 6), (10, 70), (20, 280), (8, 620)][(seed % 4) as usize];
        let kind = [
            Kind::StalledDisk,
            Kind::Links(LinkFault::Cut, Direction::Both),
            Kind::Links(LinkFault::PortClosed, Direction::Inbound),
        ][(seed % 3) as usize];
        let node = run.nodes.controller()?;
        let node_fault = NodeFault {
            duty_cycle: Some((Duration::from_secs(active), Duration::from_secs(period))),
            ..run.node_fault(node, kind)
        };
        run.count_elections(
            &[node_fault],
            Duration::from_secs(3600),
            ELECTIONS_PER_HOUR_MAX,
        )
    })
}

/// The number of seeds that [`Run::known_outage`] handles.
pub const KNOWN_OUTAGES: u64 = 12;

struct Run<'n, 'w, 's> {
    nodes: &'n mut Nodes<'w, 's>,
    all: Vec<NodeId>,
    injector: Injector,
    may_fence_majority: bool,
}

impl<'n, 'w, 's> Run<'n, 'w, 's> {
    fn start(nodes: &'n mut Nodes<'w, 's>, balance_seconds: &'static str) -> Result<Self, Stuck> {
        for (name, value) in [
            ("leader.imbalance.check.interval.seconds", balance_seconds),
            ("offsets.topic.replication.factor", "5"),
            ("transaction.state.log.replication.factor", "5"),
            ("transaction.state.log.num.partitions", "1"),
            ("chronik.scrub.interval.ms", "3600000"),
            ("log.retention.ms", "-1"),
            ("log.cleaner.backoff.ms", "15000"),
            ("producer.id.expiration.check.interval.ms", "600000"),
        ] {
            nodes.set(name, value);
        }
        nodes.start_all()?;
        let all = (0..nodes.addresses().len()).map(node_at).collect();
        Ok(Self {
            nodes,
            all,
            injector: Injector::default(),
            may_fence_majority: false,
        })
    }

    fn start_workload(&mut self, load: Load) -> Result<Workload, Stuck> {
        let workload = Workload {
            addresses: self.nodes.addresses(),
            recorder: self.nodes.world.recorder.clone(),
            observed: Default::default(),
            load,
        };
        self.nodes.begin(workload.clone().run());
        let jobs = workload.jobs().len();
        self.nodes.world.until("the clients do not begin", |_| {
            workload.observed.borrow().successes.len() == jobs
        })?;
        self.nodes
            .run_for(millis(&self.nodes.world.rng, 2_000, 5_000))?;
        Ok(workload)
    }

    fn node_fault(&self, node: NodeId, kind: Kind) -> NodeFault {
        let peers = self
            .all
            .iter()
            .copied()
            .filter(|peer| *peer != node)
            .collect();
        NodeFault {
            node,
            kind,
            peers,
            duty_cycle: None,
        }
    }

    fn known_outage(&mut self, seed: u64) -> Result<Vec<NodeFault>, Stuck> {
        use Direction::{Both, Inbound};
        let controller = self.nodes.controller()?;
        let others: Vec<_> = self
            .all
            .iter()
            .copied()
            .filter(|node| *node != controller)
            .collect();
        let of_other = |kind| self.node_fault(others[0], kind);
        let one_link = |fault| NodeFault {
            peers: vec![others[1]],
            ..of_other(Kind::Links(fault, Both))
        };
        let every = |period| Some((Duration::from_secs(3), Duration::from_secs(period)));
        Ok(vec![match seed {
            1 => self.node_fault(controller, Kind::Links(LinkFault::PortClosed, Inbound)),
            2 => {
                let slow: Vec<_> = self
                    .all
                    .iter()
                    .map(|node| self.node_fault(*node, Kind::SlowResolver))
                    .collect();
                self.run_with_faults(&slow, STEP)?;
                self.nodes.stop(controller)?;
                return Ok(slow);
            }
            3 => of_other(Kind::Links(LinkFault::PortClosed, Inbound)),
            4 => self.node_fault(
                controller,
                Kind::Links(LinkFault::LargePacketsDropped, Both),
            ),
            5 => one_link(LinkFault::Cut),
            6 => of_other(Kind::Links(LinkFault::Cut, Both)),
            7 => one_link(LinkFault::Slow(6_000)),
            8 => NodeFault {
                duty_cycle: every(8),
                ..of_other(Kind::StalledDisk)
            },
            9 => one_link(LinkFault::Lossy(20)),
            10 => self.node_fault(
                controller,
                Kind::Links(LinkFault::NewConnectionsDropped, Inbound),
            ),
            11 => NodeFault {
                duty_cycle: every(6),
                ..of_other(Kind::Links(LinkFault::Cut, Both))
            },
            _ => self.node_fault(controller, Kind::SlowDisk),
        }])
    }

    fn draw_node(&self) -> NodeId {
        self.all[self.nodes.draw(self.all.len() as u64) as usize]
    }

    /// Draws one or two faults for each node of a minority.
    fn draw_minority(&self) -> Vec<NodeFault> {
        let faulty = (0..self.all.len() / 2)
            .flat_map(|_| vec![self.draw_node(); 1 + usize::from(self.nodes.draw(4) == 0)]);
        faulty
            .map(|node| NodeFault::draw(&self.nodes.world.rng, node, &self.all))
            .collect()
    }

    /// Injects additional faults on random nodes for a while.
    fn run_transient_faults(&mut self, lasting: &[NodeFault]) -> Result<(), Stuck> {
        let rng = self.nodes.world.rng.clone();
        let mut node_faults = lasting.to_vec();
        node_faults
            .extend((0..=rng.below(3)).map(|_| NodeFault::draw(&rng, self.draw_node(), &self.all)));
        self.nodes.note(&format!(
            "passing faults: {:?}",
            &node_faults[lasting.len()..]
        ));
        self.may_fence_majority = true;
        self.run_with_faults(&node_faults, millis(&rng, 2_000, 15_000))?;
        let is_healthy = |node: &NodeId| lasting.iter().all(|node_fault| node_fault.node != *node);
        let image = self.image();
        let mut states = image.topics().flat_map(|topic| topic.partitions());
        if !states.all(|(_, state)| state.isr.iter().chain(&state.elr).any(is_healthy)) {
            self.nodes.note(
                "the majority lacks committed records, so all faults pause until it has them",
            );
            self.run_with_faults(&[], STEP)?;
            self.nodes.until_healthy()?;
        }
        self.nodes.note("the majority is healthy");
        Ok(())
    }

    fn image(&self) -> Arc<MetadataImage> {
        self.nodes.world.watch.newest().cloned().unwrap_or_default()
    }

    fn run_with_faults(&mut self, node_faults: &[NodeFault], time: Duration) -> Result<(), Stuck> {
        let end = self.nodes.elapsed() + time;
        while self.nodes.elapsed() < end {
            self.injector.apply(self.nodes.world, node_faults);
            self.nodes.run_for(STEP)?;
            let image = self.image();
            let minority = self.all.len() / 2;
            let aside = image.brokers().filter(|broker| broker.has_fault()).count();
            require(aside <= minority, || {
                format!("{aside} brokers have stepped aside")
            })?;
            let healthy = image.brokers().filter(|broker| {
                node_faults
                    .iter()
                    .all(|node_fault| node_fault.node != broker.node)
            });
            let fenced = healthy.filter(|broker| broker.fenced).count();
            require(fenced <= minority || self.may_fence_majority, || {
                format!("{fenced} healthy brokers are fenced")
            })?;
        }
        Ok(())
    }

    /// Checks that the controller has handed over leadership if no other node can reach it. If only new connections
    /// fail and its existing connections still work, it may remain the controller.
    fn check_controller(&self, node_faults: &[NodeFault]) -> Result<(), Stuck> {
        let leaderships = inspectors(self.nodes.world)
            .into_iter()
            .map(|node| node.leadership());
        // Use the highest term, because a node that is cut off does not know that it was deposed.
        let newest = leaderships
            .filter(|leadership| leadership.is_local)
            .max_by_key(|leadership| leadership.term);
        let controller = newest.and_then(|leadership| Some(leadership.leader?.node_id));
        let ([node_fault], Some(controller)) = (node_faults, controller) else {
            return Ok(());
        };
        let failed = node_fault.links().into_iter().filter(|(_, to, fault)| {
            *to == controller
                && matches!(
                    fault,
                    LinkFault::Cut | LinkFault::PortClosed | LinkFault::LargePacketsDropped
                )
        });
        require(
            !node_fault.is_lasting() || failed.count() < self.all.len() - 1,
            || format!("node {controller} is still the controller, although no node reaches it"),
        )
    }

    /// The leader epoch of each partition, and the controller's term.
    fn epochs(&self) -> BTreeMap<String, i64> {
        let leaderships = inspectors(self.nodes.world)
            .into_iter()
            .map(|node| node.leadership());
        let term = leaderships
            .filter(|leadership| leadership.is_local)
            .map(|leadership| leadership.term)
            .max();
        let mut epochs =
            BTreeMap::from_iter(term.map(|term| (RAFT.to_owned(), term.cast_signed())));
        for topic in self.image().topics() {
            epochs.extend(topic.partitions().map(|(id, state)| {
                (
                    format!("{}-{id}", topic.name),
                    state.leader_epoch.get().into(),
                )
            }));
        }
        epochs
    }

    fn count_elections(
        &mut self,
        node_faults: &[NodeFault],
        time: Duration,
        most: i64,
    ) -> Result<(), Stuck> {
        let before = self.epochs();
        self.run_with_faults(node_faults, time)?;
        self.epochs().into_iter().try_for_each(|(name, epoch)| {
            let elections = epoch - before.get(&name).unwrap_or(&epoch);
            let text = format!("{name} had {elections} elections in {time:?}");
            self.nodes.note(&text);
            require(elections <= most, || text)
        })
    }
}

fn require(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), Stuck> {
    if holds {
        Ok(())
    } else {
        Err(Stuck(format!("I22: {}", otherwise())))
    }
}

fn check_progress(
    observed: &Observed,
    began: Duration,
    gap_max: Duration,
    end: Duration,
) -> Result<(), Stuck> {
    for (job, successes) in &observed.successes {
        let times: Vec<_> = successes.iter().copied().chain([end]).collect();
        let mut delayed = Duration::ZERO;
        for (from, to) in times
            .windows(2)
            .map(|pair| (pair[0], pair[1]))
            .filter(|(from, to)| to.saturating_sub(*from) > DELAY_THRESHOLD)
        {
            require(to.saturating_sub(from.max(began)) <= gap_max, || {
                format!("{job:?} made no progress from {from:?} to {to:?}")
            })?;
            delayed += to.saturating_sub(from.max(end - OBSERVATION));
            // Look for a status check that reported a healthy cluster during this gap. Checks in the last
            // `DELAY_THRESHOLD` of the gap are ignored, because a client needs a moment to notice that its partition
            // works again.
            let healthy = observed.healthy.iter().find(|(check_began, check_ended)| {
                *check_began > from + STATUS_BOUND && *check_ended + DELAY_THRESHOLD < to
            });
            require(healthy.is_none() || !matches!(job, Job::Write(_)), || {
                format!(
                    "the status was healthy at {healthy:?}, while {job:?} had waited since {from:?}"
                )
            })?;
        }
        // Administrative requests are exempt, because a faulty node may be slow to forward them.
        require(delayed <= OBSERVATION / 4 || *job == Job::Admin, || {
            format!("{job:?} was delayed for {delayed:?} of the last {OBSERVATION:?}")
        })?;
    }
    Ok(())
}

/// Checks that the last cluster status reports no healthy node or link as faulty. If there is a single constant fault,
/// the status must name the affected links and the reason.
fn check_status(
    problems: &[String],
    node_faults: &[NodeFault],
    all: &[NodeId],
) -> Result<(), Stuck> {
    let has = |start: String, words: &str| {
        problems
            .iter()
            .any(|problem| problem.starts_with(&start) && problem.contains(words))
    };
    let link = |from: NodeId, to: NodeId| format!("the link from node {from} to node {to} ");
    let healthy = || {
        all.iter().copied().filter(|node| {
            node_faults
                .iter()
                .all(|node_fault| node_fault.node != *node)
        })
    };
    let mut pairs = healthy().flat_map(|from| healthy().map(move |to| (from, to)));
    require(!pairs.any(|(from, to)| has(link(from, to), "")), || {
        format!("the status blames a healthy link: {problems:?}")
    })?;
    let ([node_fault], true) = (node_faults, node_faults[0].is_lasting()) else {
        return Ok(());
    };
    for (from, to, fault) in node_fault.links() {
        let reason = match fault {
            LinkFault::Cut | LinkFault::PortClosed | LinkFault::NewConnectionsDropped => "(silent)",
            LinkFault::NewConnectionsRefused => "(refused)",
            LinkFault::LargePacketsDropped => "(large_packets)",
            LinkFault::Slow(_) if has(link(from, to), "") || has(link(to, from), "") => continue,
            LinkFault::Slow(_) => "(slow)",
            LinkFault::Lossy(_) | LinkFault::FlipsBits(_) => continue,
        };
        require(has(link(from, to), reason), || {
            format!("the status lacks {}{reason}: {problems:?}", link(from, to))
        })?;
    }
    // If a single link is faulty, the status may also blame the healthy node on that link, because the node at either
    // end may step aside (give up its leaderships).
    let is_blamed = |node| has(format!("node {node} "), "") && node_fault.peers != [node];
    require(!healthy().any(is_blamed), || {
        format!("the status blames a healthy node: {problems:?}")
    })
}
