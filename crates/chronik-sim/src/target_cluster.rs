//! The target cluster of a migration. One node at a time is killed or loses power.
//!
//! Out of scope: the checks of `watch` on these nodes, and disk and link faults. The `backup` scenario tests restores
//! under those faults.

use std::time::Duration;

use chronik_io::Rng;
use chronik_types::ChronikVersion;

use crate::machine::{Machine, NodeState, Plan, TARGET_NAMES};
use crate::machine_fault::{coin, millis};
use crate::recorder::Recorder;
use crate::settings::Settings;
use crate::world::Stuck;

/// The host of the only client that connects to the target cluster.
pub(crate) const MIGRATOR: &str = "migrator";

pub(crate) struct TargetCluster {
    machines: Vec<Machine>,
    rng: Rng,
    recorder: Recorder,
    /// The time of the next fault, or `None` once the faults have ended.
    next_fault: Option<Duration>,
}

impl TargetCluster {
    pub(crate) fn start(sim: &mut turmoil::Sim<'_>, source: Plan, recorder: &Recorder) -> Self {
        let plan = Plan {
            // This seed gives a different cluster id and a short session timeout.
            seed: (source.seed ^ 0x7a26 << 32) | 3,
            machines: TARGET_NAMES.len(),
            founders: TARGET_NAMES.len(),
            initial_level: ChronikVersion::NEWEST,
            settings: Settings::FIXED,
            ..source
        };
        let machines = (0..plan.machines).map(|at| Machine::among(&TARGET_NAMES, plan, at));
        let machines: Vec<_> = machines.collect();
        for machine in &machines {
            let host = machine.host.clone();
            sim.host(machine.name, move || host.clone().run());
        }
        Self {
            machines,
            rng: Rng::seeded(source.seed ^ 0x7a26),
            recorder: recorder.clone(),
            next_fault: Some(Duration::from_secs(2)),
        }
    }

    pub(crate) fn addresses() -> Vec<String> {
        TARGET_NAMES.map(|name| format!("{name}:9092")).to_vec()
    }

    pub(crate) fn end_faults(&mut self) {
        self.next_fault = None;
    }

    /// Restarts nodes and injects faults when they are due. Called before each tick of virtual time.
    pub(crate) fn step(&mut self, sim: &mut turmoil::Sim<'_>) -> Result<(), Stuck> {
        let now = sim.elapsed();
        for machine in &mut self.machines {
            let name = machine.name;
            if machine.restart_at.take_if(|then| *then <= now).is_some() {
                self.recorder.note(format_args!("{name} starts"));
                machine.host.set_node_off(false);
                sim.bounce(name);
            } else if let NodeState::Ended(_, reason) | NodeState::Refused(reason) =
                machine.host.node_state()
            {
                return Err(Stuck(format!("{name} exits: {reason}")));
            }
        }
        let is_due = self.next_fault.is_some_and(|then| then <= now);
        if is_due && self.machines.iter().all(Machine::is_ready) {
            self.stop_one(sim);
            self.next_fault = Some(now + millis(&self.rng, 1_000, 6_000));
        }
        Ok(())
    }

    fn stop_one(&mut self, sim: &mut turmoil::Sim<'_>) {
        let at = usize::try_from(self.rng.below(TARGET_NAMES.len() as u64)).unwrap_or(0);
        let machine = &mut self.machines[at];
        let name = machine.name;
        let has_power = coin(&self.rng);
        if has_power {
            machine.disk.kill()
        } else {
            machine.disk.crash(&self.rng)
        }
        self.recorder
            .note(format_args!("{name} is down, with power: {has_power}"));
        // As in `World::down`, cut the links first, because no other host may observe the order in which the sockets
        // close.
        let others = TARGET_NAMES.into_iter().chain([MIGRATOR]);
        let others = others.filter(|other| *other != name);
        others.clone().for_each(|other| sim.partition(name, other));
        sim.crash(name);
        others.for_each(|other| sim.repair(name, other));
        if has_power {
            machine.host.set_node_off(true);
            sim.bounce(name);
        }
        machine.restart_at = Some(sim.elapsed() + millis(&self.rng, 5, 2_500));
    }
}
