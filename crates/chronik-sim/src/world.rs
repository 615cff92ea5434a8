//! The machines, network and time that every scenario runs on, and the injection of faults.
//!
//! In every scenario, this module checks that a node exits only if its disk fails and that it always restarts. It also
//! runs the checks of `watch` after every step.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chronik_io::fs::sim::{Fault, FaultId};
use chronik_io::fs::{Disk as _, SimDisk};
use chronik_io::net::{Bandwidth, faults, set_bandwidth};
use chronik_io::{ExitCode, Rng};
use chronik_types::NodeId;

use crate::backup::Checker;
use crate::clients::{Clients, Groups};
use crate::machine::{
    DATA_DIR, Entry, INTERNAL_PORT, Machine, NodeState, Plan, machine_index, node_at,
};
use crate::machine_fault::{MachineFault, coin, millis};
use crate::recorder::Recorder;
use crate::roster::Roster;
use crate::target_cluster::TargetCluster;
use crate::watch::Watch;

/// The virtual time within which an awaited condition must hold once all faults have ended.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(90);

/// The usual upper limit of a node's downtime, in milliseconds.
const OUTAGE: u64 = 800;

/// The reason why a run cannot continue.
#[derive(Debug)]
pub struct Stuck(pub(crate) String);

/// A directed link: the source host and the destination host.
pub(crate) type Link = (&'static str, &'static str);

/// How a machine behaves while its node is down.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum DownState {
    /// The machine has no power and does not respond.
    Silent,
    /// The machine refuses connections.
    Refusing,
}

pub(crate) struct World<'a> {
    pub(crate) sim: turmoil::Sim<'a>,
    /// The nodes' machines. A cluster has one more machine, for a second process that uses an existing node's id.
    pub(crate) machines: Vec<Machine>,
    pub(crate) roster: Roster,
    pub(crate) recorder: Recorder,
    pub(crate) rng: Rng,
    pub(crate) plan: Plan,
    /// The maximum downtime of a node, in milliseconds. Most outages are shorter than a second.
    pub(crate) outage_max: u64,
    /// Hosts of clients that were started so far.
    clients: Vec<&'static str>,
    /// The links that are cut, each from its first host to its second.
    cuts: BTreeSet<Link>,
    /// The links whose messages are held back, in both directions.
    holds: BTreeSet<Link>,
    /// The scheduled power cuts, each as a time and a machine index. They happen regardless of other events.
    power_cuts: BTreeSet<(Duration, usize)>,
    pub(crate) watch: Watch,
    /// The backup checker, if the nodes have an object store.
    pub(crate) backup: Option<Checker>,
    pub(crate) target: Option<TargetCluster>,
}

impl World<'_> {
    pub(crate) fn new(plan: Plan, recorder: &Recorder) -> Self {
        let bandwidth = |bytes_per_second| Bandwidth {
            port: INTERNAL_PORT,
            bytes_per_second,
        };
        set_bandwidth(plan.settings.link_bytes_per_second.map(bandwidth));
        faults::set(
            INTERNAL_PORT,
            &Rng::seeded(plan.seed),
            faults::Faults::default(),
        );
        let mut sim = turmoil::Builder::new()
            .simulation_duration(Duration::from_secs(7200))
            .tick_duration(Duration::from_millis(plan.settings.tick_ms))
            .min_message_latency(Duration::from_micros(200))
            .max_message_latency(Duration::from_millis(8))
            .tcp_capacity(1024)
            .rng_seed(plan.seed)
            .build();
        let count = plan.machines + usize::from(plan.machines > 1);
        let machines: Vec<_> = (0..count).map(|at| Machine::new(plan, at)).collect();
        for machine in &machines {
            let host = machine.host.clone();
            sim.host(machine.name, move || host.clone().run());
        }
        Self {
            sim,
            machines,
            roster: Roster::new(plan.founders),
            recorder: recorder.clone(),
            rng: Rng::seeded(plan.seed ^ 0x5eed),
            plan,
            outage_max: OUTAGE,
            clients: Vec::new(),
            cuts: BTreeSet::new(),
            holds: BTreeSet::new(),
            power_cuts: BTreeSet::new(),
            watch: Watch::default(),
            backup: None,
            target: None,
        }
    }

    /// The nodes' machines, without the extra machine for a duplicate process.
    pub(crate) fn nodes(&self) -> &[Machine] {
        &self.machines[..self.plan.machines]
    }

    /// How often nodes were started.
    pub(crate) fn starts(&self) -> u64 {
        self.nodes().iter().map(|machine| machine.starts).sum()
    }

    /// Keeps each node from running until it is started explicitly. Until then its machine refuses connections. Must be
    /// called before the first step.
    pub(crate) fn defer_node_starts(&mut self) {
        for machine in &mut self.machines[..self.plan.machines] {
            machine.host.set_node_off(true);
            machine.starts = 0;
            machine.restart_at = Some(Duration::MAX);
        }
    }

    /// Schedules the first start or a restart of a machine's node.
    pub(crate) fn start_node_after(&mut self, at: usize, wait: Duration) {
        self.machines[at].restart_at = Some(self.sim.elapsed() + wait);
    }

    /// Schedules the nodes to start in random order, seconds apart in half of the seeds. Returns the delay of the last
    /// start. Must be called before the first step.
    pub(crate) fn start_staggered(&mut self) -> Duration {
        self.defer_node_starts();
        let longest = if coin(&self.rng) { 50 } else { 5_000 };
        let mut last = Duration::ZERO;
        for at in 0..self.plan.founders {
            let wait = millis(&self.rng, 0, longest);
            self.start_node_after(at, wait);
            last = last.max(wait);
        }
        last
    }

    /// Makes a machine that is out of service join the cluster with an empty disk.
    pub(crate) fn join(&mut self, at: usize, entry: Entry) {
        if self.machines[at].starts > 0 {
            self.machines[at].replace_disk();
        }
        self.machines[at].host.set_entry(entry);
        self.note_of(at, &format!("joins: {entry:?}"));
        self.restore(at);
    }

    /// Takes a machine out of service, so that its node is not restarted once it is down.
    pub(crate) fn retire(&mut self, at: usize) {
        self.note_of(at, "is out of service");
        self.roster.remove(at);
        self.machines[at].restart_at = Some(Duration::MAX);
    }

    /// Starts a machine that is out of service with its existing disk.
    pub(crate) fn restore(&mut self, at: usize) {
        self.roster.insert(at);
        self.start_node_after(at, Duration::ZERO);
    }

    /// From now on, allows the node to exit because it was removed.
    ///
    /// Also adds all machines to the `--voters` list of each node that formed the cluster. Otherwise a founder that
    /// restarts with an empty disk might list only removed nodes, and could never find the cluster.
    pub(crate) fn expect_removal(&mut self, node: NodeId) {
        self.machines[machine_index(node)].may_be_removed = true;
        let hosts = self.nodes().iter().map(|machine| &machine.host);
        for host in hosts.filter(|host| host.entry() == Entry::Founder) {
            host.set_entry(Entry::Listed);
        }
    }

    pub(crate) fn start(
        &mut self,
        host: &'static str,
        client: impl Future<Output = turmoil::Result> + 'static,
    ) {
        self.sim.client(host, client);
        self.clients.push(host);
    }

    /// Like [`Self::start`], for a client that [`Self::until_clients_end`] does not wait for.
    pub(crate) fn start_in_background<F: Future<Output = turmoil::Result> + 'static>(
        &mut self,
        host: &'static str,
        client: impl Fn() -> F + 'static,
    ) {
        self.sim.host(host, client);
        self.clients.push(host);
    }

    /// Whether a client was already started on this host. A host can run only one client.
    pub(crate) fn is_taken(&self, host: &str) -> bool {
        self.clients.contains(&host)
    }

    /// Starts the writers, the readers and the group members.
    pub(crate) fn start_clients(&mut self, clients: &Clients) {
        self.start("writers", clients.clone().write());
        self.start("readers", clients.clone().read());
        self.start("members-1", clients.clone().join_groups(0));
        self.start("members-2", clients.clone().join_groups(1));
    }

    /// Stops members from leaving or going silent, and waits until the groups are stable.
    pub(crate) fn until_groups_are_stable(&mut self, clients: &Clients) -> Result<(), Stuck> {
        clients.groups.calm();
        let since = self.recorder.stamp();
        let stable = self.until("the groups do not become stable", |_| {
            clients.groups.are_stable_since(since)
        });
        Groups::record_undisturbed_since(&self.recorder, since);
        stable
    }

    /// Stops all clients, and then reads back and checks what they wrote.
    pub(crate) fn end_clients(&mut self, clients: &Clients) -> Result<(), Stuck> {
        clients.stopping.store(true, Ordering::Relaxed);
        self.until_clients_end("the clients do not end")?;
        self.start("evaluate", clients.clone().evaluate());
        self.until_clients_end("the final read does not end")
    }

    pub(crate) fn note(&self, event: &str) {
        self.recorder.note(event);
    }

    fn note_of(&self, at: usize, event: &str) {
        let machine = &self.machines[at];
        let name = machine.name;
        let ops = machine.disk.ops();
        self.recorder
            .note(format_args!("{name} {event} (disk at {ops})"));
    }

    /// Injects a fault into a machine, and runs until the fault has ended.
    pub(crate) fn inject_fault(
        &mut self,
        at: usize,
        machine_fault: MachineFault,
    ) -> Result<(), Stuck> {
        self.note_of(at, &format!("has a fault: {machine_fault:?}"));
        let disk = self.machines[at].disk.clone();
        match machine_fault {
            MachineFault::PowerCut => self.cut_power(at),
            MachineFault::PowerCutAtOperation { first, again } => {
                self.cut_power_at(at, first)?;
                if let Some(again) = again {
                    self.cut_power_at(at, again)?;
                }
            }
            MachineFault::Kill => self.kill(at),
            MachineFault::Stop => self.stop_cleanly(at)?,
            MachineFault::Slow { max, lasts } => {
                let min = Duration::from_millis(1);
                let fault = disk.inject("*", Fault::SlowSync { min, max });
                self.run_for(lasts)?;
                disk.heal(fault);
            }
            MachineFault::Hung { lasts, power_cut } => {
                let fault = disk.inject("*", Fault::HungSync);
                self.run_for(lasts)?;
                if power_cut {
                    self.cut_power(at);
                }
                disk.heal(fault);
            }
            MachineFault::Failing {
                fault,
                pattern,
                times,
                lasts,
            } => {
                let fault = disk.inject_times(&pattern, fault, times);
                self.fail_for(at, lasts, Some(fault))?;
            }
            MachineFault::DiskFull {
                free_bytes,
                lasts,
                power_cut,
            } => {
                if let Ok(space) = disk.space(DATA_DIR.as_ref()) {
                    let used = space.total - space.available;
                    disk.set_capacity(Some(used + free_bytes));
                }
                self.fail_for(at, lasts, None)?;
                if power_cut {
                    self.cut_power(at);
                }
            }
            MachineFault::Unreachable { host, lasts } => {
                let name = self.machines[at].name;
                let both = [(name, host), (host, name)];
                self.cut_for(&both, lasts)?;
            }
        }
        Ok(())
    }

    /// Cuts each link for a while, from its first host to its second. New connections are refused.
    pub(crate) fn cut_for(&mut self, links: &[Link], lasts: Duration) -> Result<(), Stuck> {
        self.while_cut(links, |world| world.run_for(lasts))
    }

    /// Like [`Self::cut_for`], for as long as `run` takes.
    pub(crate) fn while_cut(
        &mut self,
        links: &[Link],
        run: impl FnOnce(&mut Self) -> Result<(), Stuck>,
    ) -> Result<(), Stuck> {
        for (from, to) in links {
            self.sim.partition_oneway(*from, *to);
            self.cuts.insert((from, to));
        }
        let ran = run(self);
        for (from, to) in links {
            self.sim.repair_oneway(*from, *to);
            self.cuts.remove(&(from, to));
        }
        ran
    }

    /// Holds back all messages between two hosts for a while, without any error. Afterwards the messages are delivered
    /// all at once, or dropped if `is_lost` is set.
    pub(crate) fn hold_for(
        &mut self,
        links: &[Link],
        lasts: Duration,
        is_lost: bool,
    ) -> Result<(), Stuck> {
        for (one, other) in links {
            self.sim.hold(*one, *other);
            self.holds.insert((one, other));
        }
        let ran = self.run_for(lasts);
        for (one, other) in links {
            if is_lost {
                self.sim.partition(*one, *other);
                self.sim.repair(*one, *other);
            } else {
                self.sim.release(*one, *other);
            }
            self.holds.remove(&(one, other));
        }
        ran
    }

    /// All hosts except this machine.
    pub(crate) fn others(&self, at: usize) -> Vec<&'static str> {
        let name = self.machines[at].name;
        let machines = self.machines.iter().map(|machine| machine.name);
        let clients = self.clients.iter().copied();
        machines
            .filter(|other| *other != name)
            .chain(clients)
            .collect()
    }

    /// Runs for a period in which the node may exit, and then ends the disk fault and restores the disk's capacity.
    fn fail_for(
        &mut self,
        at: usize,
        lasts: Duration,
        fault: Option<FaultId>,
    ) -> Result<(), Stuck> {
        self.machines[at].may_exit = true;
        self.run_for(lasts)?;
        if let Some(fault) = fault {
            self.machines[at].disk.heal(fault);
        }
        let capacity = self.plan.settings.disk_bytes;
        self.machines[at].disk.set_capacity(capacity);
        // Give a node that is about to exit the time to do so.
        self.run_for(Duration::from_millis(20))?;
        self.machines[at].may_exit = false;
        Ok(())
    }

    /// Schedules a power cut for a machine. It interrupts whatever the run is doing at that time.
    pub(crate) fn cut_power_after(&mut self, at: usize, wait: Duration) {
        self.power_cuts.insert((self.sim.elapsed() + wait, at));
    }

    pub(crate) fn cut_power(&mut self, at: usize) {
        let disk = &self.machines[at].disk;
        match self.rng.below(3) {
            0 => disk.crash_losing_unsynced(),
            _ => disk.crash(&self.rng),
        }
        self.down(at, "power cut", DownState::Silent);
    }

    pub(crate) fn kill(&mut self, at: usize) {
        self.machines[at].disk.kill();
        self.down(at, "killed", DownState::Refusing);
    }

    /// Like [`Self::kill`], but the node stays down until it is started explicitly.
    pub(crate) fn kill_without_restart(&mut self, at: usize) {
        self.machines[at].restart_at = Some(Duration::MAX);
        self.kill(at);
    }

    /// Kills the node and gives its machine an empty disk. Returns the old disk.
    pub(crate) fn lose_disk(&mut self, at: usize) -> SimDisk {
        self.kill(at);
        self.machines[at].replace_disk()
    }

    /// Makes a machine appear frozen for a while: its messages are held back and its syncs hang. Afterwards everything
    /// completes at once.
    pub(crate) fn pause_machine(&mut self, at: usize, lasts: Duration) -> Result<(), Stuck> {
        let name = self.machines[at].name;
        let links: Vec<_> = self.others(at).iter().map(|other| (name, *other)).collect();
        let disk = self.machines[at].disk.clone();
        let fault = disk.inject("*", Fault::HungSync);
        let ran = self.hold_for(&links, lasts, false);
        disk.heal(fault);
        ran
    }

    /// Runs a second process with a node's id for a while. The process has a copy of the node's settings, and runs on
    /// another machine with an empty disk.
    pub(crate) fn double(&mut self, at: usize, lasts: Duration) -> Result<(), Stuck> {
        let double = self.plan.machines;
        self.machines[double].replace_disk();
        self.machines[double].host.claim_node_id_of(at);
        let entry = self.machines[at].host.entry();
        self.machines[double].host.set_entry(entry);
        self.machines[at].had_duplicate_process = true;
        self.switch_on(double);
        let ran = self.run_for(lasts);
        self.machines[double].disk.kill();
        self.down(double, "taken away", DownState::Refusing);
        self.machines[double].restart_at = None;
        ran
    }

    /// Whether no power cut is scheduled.
    pub(crate) fn is_powered(&self) -> bool {
        self.power_cuts.is_empty()
    }

    fn cut_power_at(&mut self, at: usize, operation: u64) -> Result<(), Stuck> {
        if !self.until_started(at)? {
            return Ok(());
        }
        self.machines[at].may_exit = true;
        self.machines[at].disk.crash_after_ops(operation);
        let starts = self.machines[at].starts;
        let deadline = self.sim.elapsed() + Duration::from_secs(2);
        while self.machines[at].restart_at.is_none() && self.machines[at].starts == starts {
            if self.sim.elapsed() > deadline {
                self.cut_power(at);
                break;
            }
            self.step()?;
        }
        self.machines[at].may_exit = false;
        Ok(())
    }

    pub(crate) fn stop_cleanly(&mut self, at: usize) -> Result<(), Stuck> {
        if !self.until_started(at)? {
            return Ok(());
        }
        self.machines[at].host.request_stop();
        let started = self.machines[at].starts;
        self.until("a clean stop does not end", |world| {
            let machine = &world.machines[at];
            machine.restart_at.is_some() || machine.starts > started
        })
    }

    /// Ends the node's process with all its tasks and sockets, and schedules its restart.
    fn down(&mut self, at: usize, why: &str, down_state: DownState) {
        self.note_of(at, &format!("is down: {why}"));
        let name = self.machines[at].name;
        let others = self.others(at);
        // Cut the links first, so that no other host observes the order in which the sockets close. That order is not
        // deterministic, because tokio drops tasks in an order that depends on a process-wide counter. A real power cut
        // is silent too: peers notice it when a response is late or the next incarnation refuses the connection.
        for other in &others {
            self.sim.partition(name, *other);
        }
        self.sim.crash(name);
        for other in &others {
            self.sim.repair(name, *other);
        }
        for (from, to) in &self.cuts {
            self.sim.partition_oneway(*from, *to);
        }
        for (one, other) in &self.holds {
            self.sim.hold(*one, *other);
        }
        if down_state == DownState::Refusing {
            self.machines[at].host.set_node_off(true);
            self.sim.bounce(name);
        }
        if self.machines[at].restart_at.is_none() {
            let outage = match self.rng.below(3) {
                0 => millis(&self.rng, 5, self.outage_max),
                _ => millis(&self.rng, 5, OUTAGE),
            };
            self.machines[at].restart_at = Some(self.sim.elapsed() + outage);
        }
    }

    /// Waits until the machine's node has started. Returns false if the machine is out of service instead.
    fn until_started(&mut self, at: usize) -> Result<bool, Stuck> {
        self.until("a node is not restarted", |world| {
            world.machines[at].restart_at.is_none() || !world.roster.contains(at)
        })?;
        Ok(self.roster.contains(at))
    }

    pub(crate) fn until_ready(&mut self) -> Result<(), Stuck> {
        self.until("not all nodes become ready", |world| {
            let mut in_service = world.roster.machines().into_iter();
            in_service.all(|at| world.machines[at].is_ready())
        })
    }

    pub(crate) fn run_for(&mut self, time: Duration) -> Result<(), Stuck> {
        let end = self.sim.elapsed() + time;
        while self.sim.elapsed() < end {
            self.step()?;
        }
        Ok(())
    }

    pub(crate) fn until(
        &mut self,
        otherwise: &str,
        done: impl Fn(&Self) -> bool,
    ) -> Result<(), Stuck> {
        let end = self.sim.elapsed() + WAIT_MAX;
        while !done(self) {
            if self.sim.elapsed() > end {
                return Err(Stuck(otherwise.to_owned()));
            }
            self.step()?;
        }
        Ok(())
    }

    pub(crate) fn until_clients_end(&mut self, otherwise: &str) -> Result<(), Stuck> {
        let end = self.sim.elapsed() + WAIT_MAX;
        while !self.step()? {
            if self.sim.elapsed() > end {
                return Err(Stuck(otherwise.to_owned()));
            }
        }
        Ok(())
    }

    fn switch_on(&mut self, at: usize) {
        self.machines[at].restart_at = None;
        self.machines[at].starts += 1;
        self.note_of(at, "starts");
        self.machines[at].host.set_node_off(false);
        self.sim.bounce(self.machines[at].name);
    }

    /// Runs one tick of virtual time. Returns true once all clients have finished.
    fn step(&mut self) -> Result<bool, Stuck> {
        let now = self.sim.elapsed();
        self.recorder.set_now(now);
        while let Some((then, at)) = self.power_cuts.first().copied()
            && then <= now
        {
            self.power_cuts.pop_first();
            self.cut_power(at);
        }
        for at in 0..self.machines.len() {
            if self.machines[at].restart_at.is_some_and(|then| then <= now) {
                self.switch_on(at);
            }
        }
        if let Some(target) = &mut self.target {
            target.step(&mut self.sim)?;
        }
        let ended = self.sim.step();
        let ended = ended.map_err(|error| Stuck(format!("the simulation ends: {error}")))?;
        self.recorder.set_now(self.sim.elapsed());
        for at in 0..self.machines.len() {
            if self.machines[at].restart_at.is_none() {
                self.check_machine(at)?;
            }
        }
        let nodes = &self.machines[..self.plan.machines];
        self.watch.check(nodes, &self.recorder);
        if let Some(backup) = &mut self.backup {
            backup.check_step(nodes, self.sim.elapsed());
        }
        Ok(ended)
    }

    fn check_machine(&mut self, at: usize) -> Result<(), Stuck> {
        let machine = &self.machines[at];
        let name = machine.name;
        let may_exit = machine.may_exit;
        let had_duplicate_process = machine.had_duplicate_process;
        let node_state = machine.host.node_state();
        // The exit code `Replaced` is ambiguous: a process exits with it when its node was removed, and also when a
        // duplicate process took over its node id. If there was a duplicate, check the metadata for a removal.
        let is_removed = || !had_duplicate_process || self.watch.was_removed(node_at(at));
        if let NodeState::Ended(ExitCode::Replaced, reason) = &node_state
            && machine.may_be_removed
            && is_removed()
        {
            self.retire(at);
            self.down(at, &format!("removed: {reason}"), DownState::Refusing);
            return Ok(());
        }
        if let NodeState::Ended(_, reason) | NodeState::Refused(reason) = &node_state
            && machine
                .may_refuse
                .is_some_and(|words| reason.contains(words))
        {
            self.note_of(at, &format!("gets an empty disk: {reason}"));
            self.lose_disk(at);
            return Ok(());
        }
        match node_state {
            _ if machine.disk.is_stopped() => self.cut_power(at),
            NodeState::Starting | NodeState::Ready => {}
            NodeState::Stopped => {
                machine.disk.kill();
                self.down(at, "stopped", DownState::Refusing);
            }
            NodeState::Ended(code, reason) => {
                let may_exit = may_exit || (had_duplicate_process && code == ExitCode::Replaced);
                if !may_exit || code == ExitCode::Internal {
                    let text = format!("{name} exits, {code:?}: {reason}");
                    self.recorder.violation(text);
                }
                let why = format!("exited, {code:?}: {reason}");
                self.down(at, &why, DownState::Refusing);
            }
            NodeState::Refused(reason) => {
                machine.disk.kill();
                if !may_exit {
                    return Err(Stuck(format!("{name} does not start: {reason}")));
                }
                let why = format!("did not start: {reason}");
                self.down(at, &why, DownState::Refusing);
            }
        }
        Ok(())
    }
}
