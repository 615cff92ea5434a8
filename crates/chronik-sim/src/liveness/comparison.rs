//! Runs one schedule of faults twice, with `chronik.step.aside.enable` on and off (I23). With two faults, or with
//! random packet loss, only the sum of the outages over many seeds must be lower with the setting on. Any other run,
//! and every known case, must never be worse with the setting on, within these tolerances:
//!
//! | measure | tolerance |
//! |---|---|
//! | each partition's longest time without an acknowledged write | the time allowed for a leadership handover |
//! | the number of acknowledged writes | a tenth, because handovers take time and the runs lose different packets |
//! | the time in the last 15 s in which one more crash would take a partition offline | 5 s, because fencing differs |
//!
//! With the setting on, a follower that blocks a partition's writes is removed from an ISR of two within seconds, as
//! `min.insync.replicas=1` permits. With the setting off, it is removed after `replica.lag.time.max.ms`, if at all. So
//! the last measure is not applied if the partition's writes also stalled with the setting off. If, in addition, the
//! only remaining in-sync replica was then lost, no measure is applied to the partition.
//!
//! The first measure is not applied to a partition that ends offline in both runs, unless it had fewer writes with the
//! setting on.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_controller::{MetadataImage, PartitionRegistration};
use chronik_io::net::faults;
use chronik_types::{NodeId, PartitionId};
use tracing::Level;

pub use super::schedule::Class;
use super::schedule::{self, Expectation, LENGTH, Layout, Schedule};
use super::workload::{Job, TOPIC};
use super::{BOUND, DELAY_THRESHOLD, RAFT, Run, STEP};
use crate::machine::machine_index;
use crate::run::Report;
use crate::steered::{self, Nodes};
use crate::world::Stuck;

/// The seeds from 1 to this number run fixed, known fault schedules.
pub const KNOWN_CASES: u64 = schedule::KNOWN_CASES;
/// The ISRs are compared over this final period of a run, not at one instant, because they change as a fault comes and
/// goes.
const FINAL_PERIOD: Duration = Duration::from_secs(15);
/// A partition without an acknowledged write for this long is stalled.
const STALL: Duration = Duration::from_secs(6);

/// The measurements of one run.
#[derive(Debug, Default)]
struct Outcome {
    class: Class,
    partitions: BTreeMap<PartitionId, PartitionOutcome>,
    /// The expectations of a known case that were not met.
    unmet: Vec<String>,
}

#[derive(Clone, Debug, Default)]
struct PartitionOutcome {
    /// The start of the first period longer than [`STALL`] in which no write was acknowledged.
    stalled_since: Option<Duration>,
    /// When the leader last became the only member of the ISR.
    alone_since: Option<Duration>,
    /// The value of `alone_since` if the leader was lost while it was the only member of the ISR.
    lost_alone_since: Option<Duration>,
    longest_outage: Duration,
    /// The sum of the gaps between acknowledged writes that are longer than [`DELAY_THRESHOLD`].
    outages: Duration,
    writes: usize,
    /// How long the partition had fewer than two replicas that could lead, during the final period.
    time_without_redundancy: Duration,
    /// Whether the partition acknowledged a write during the final period. This cannot be derived from the ISR, which
    /// is not updated while there is no controller.
    is_online: bool,
}

/// The result of one seed.
pub struct Comparison {
    /// The report of the run with the setting on, with the other run's event log appended.
    pub report: Report,
    /// The kind of the seed's schedule.
    pub class: Class,
    /// The outages of all partitions, with the setting on and with it off.
    pub outages: [Duration; 2],
}

/// Runs one seed.
#[must_use]
pub fn run(seed: u64, level: Level) -> Comparison {
    let (without, off) = run_once(seed, "false", level);
    let (mut report, on) = run_once(seed, "true", level);
    report.log.note(
        report.elapsed,
        format_args!("with the setting off:\n{}", without.log.text()),
    );
    report.violations.extend(
        without
            .violations
            .iter()
            .map(|violation| format!("with the setting off: {violation}")),
    );
    if report.violations.is_empty() {
        let mut worse = on.unmet.clone();
        if on.class == Class::OneFault || seed <= KNOWN_CASES {
            worse.extend(compare(&on, &off));
        }
        report.violations = Vec::from_iter(worse.iter().map(|text| format!("I23: {text}")));
    }
    let sum = |run: &Outcome| {
        run.partitions
            .values()
            .map(|partition| partition.outages)
            .sum()
    };
    Comparison {
        report,
        class: on.class,
        outages: [sum(&on), sum(&off)],
    }
}

fn compare(on: &Outcome, off: &Outcome) -> Vec<String> {
    let mut worse = Vec::new();
    let mut writes = [0, 0];
    for ((id, on), off) in on.partitions.iter().zip(off.partitions.values()) {
        let was_stalled = |time| off.stalled_since.is_some_and(|since| since <= time);
        if on.lost_alone_since.is_some_and(was_stalled) {
            continue;
        }
        let has_lost_redundancy = on.time_without_redundancy
            > off.time_without_redundancy + FINAL_PERIOD / 3
            && off.is_online
            && !on.alone_since.is_some_and(was_stalled);
        writes[0] += on.writes;
        writes[1] += off.writes;
        // A partition can be offline until the end in both runs. A write that was committed before may then be
        // acknowledged late, which splits the outage although nothing was gained.
        let is_equally_offline = !on.is_online && !off.is_online && on.writes >= off.writes;
        let has_longer_outage =
            on.longest_outage > off.longest_outage + BOUND && !is_equally_offline;
        if has_longer_outage || has_lost_redundancy {
            worse.push(format!(
                "{TOPIC}-{id} had {on:?}, and without stepping aside {off:?}"
            ));
        }
    }
    let [on, off] = writes;
    if on < off - off / 10 {
        worse.push(format!(
            "{on} writes were acknowledged, and without stepping aside {off}"
        ));
    }
    worse
}

fn run_once(seed: u64, is_enabled: &'static str, level: Level) -> (Report, Outcome) {
    let layout = Layout::of(seed);
    let mut outcome = Outcome::default();
    let report = steered::run_long(steered::with_defaults(seed), layout.nodes, level, |nodes| {
        nodes.set("chronik.step.aside.enable", is_enabled);
        // Use large journal files. With the small files of the other scenarios, a node with a slow disk would spend
        // most of its time waiting for checkpoints.
        nodes.set("chronik.journal.file.bytes", "16777216");
        nodes.set("chronik.checkpoint.max.bytes", "16777216");
        outcome = measure(nodes, seed, layout)?;
        nodes.note(&format!("{outcome:?}"));
        Ok(())
    });
    (report, outcome)
}

fn partitions(
    image: &MetadataImage,
) -> impl Iterator<Item = (PartitionId, &PartitionRegistration)> {
    image
        .topic(TOPIC)
        .into_iter()
        .flat_map(|topic| topic.partitions())
}

fn measure(nodes: &mut Nodes<'_, '_>, seed: u64, layout: Layout) -> Result<Outcome, Stuck> {
    let mut run = Run::start(nodes, "300")?;
    run.may_fence_majority = true;
    let workload = run.start_workload(layout.load)?;
    let controller = run.nodes.controller()?;
    run.all.sort_by_key(|node| *node != controller);
    let replicas: Vec<_> = partitions(&run.image())
        .map(|(_, state)| state.replicas.clone())
        .collect();
    let mut schedule = Schedule::of(seed, &run.all, &replicas);
    run.nodes.note(&format!("{schedule:?} on {replicas:?}"));

    let began = run.nodes.elapsed();
    let epochs = run.epochs();
    let noted = run.nodes.world.recorder.noted();
    let mut outcome = Outcome {
        class: schedule.class(),
        ..Outcome::default()
    };
    let mut killed = None;
    while run.nodes.elapsed() < began + LENGTH {
        let time = run.nodes.elapsed() - began;
        if let Some((_, node)) = schedule.kill.take_if(|(at, _)| *at <= time) {
            run.nodes.kill(node);
            // The clients' connections are always reset. Otherwise a client would wait for its request timeout in
            // whichever run has a request in flight.
            let world = &run.nodes.world;
            let host = world.sim.lookup(world.machines[machine_index(node)].name);
            faults::reset_connections(host, schedule.is_kill_silent.then_some(9092));
            killed = Some(node);
        }
        let image = run.image();
        let leader = partitions(&image)
            .next()
            .and_then(|(_, state)| state.leader);
        run.run_with_faults(&schedule.at(time, leader, &run.all), STEP)?;
        for (id, state) in partitions(&image) {
            let partition = outcome.partitions.entry(id).or_default();
            match state.isr.len() {
                0 => {
                    partition.lost_alone_since =
                        partition.lost_alone_since.or(partition.alone_since)
                }
                1 => partition.alone_since = partition.alone_since.or(Some(began + time)),
                _ => partition.alone_since = None,
            }
        }
        for (id, state) in partitions(&image).filter(|_| time + FINAL_PERIOD + STEP >= LENGTH) {
            let eligible = state
                .isr
                .iter()
                .chain(&state.elr)
                .filter(|node| image.is_active(**node) && killed != Some(**node));
            if eligible.count() < 2 {
                outcome
                    .partitions
                    .entry(id)
                    .or_default()
                    .time_without_redundancy += STEP;
            }
        }
    }
    let observed = workload.observed.borrow();
    for (job, successes) in &observed.successes {
        let Job::Write(id) = job else { continue };
        let later = successes.iter().copied().filter(|at| *at > began);
        let times: Vec<_> = [began]
            .into_iter()
            .chain(later)
            .chain([run.nodes.elapsed()])
            .collect();
        let partition = outcome.partitions.entry(*id).or_default();
        partition.writes = times.len() - 2;
        let stall = times.windows(2).find(|pair| pair[1] - pair[0] > STALL);
        partition.stalled_since = stall.map(|pair| pair[0]);
        partition.is_online = successes
            .last()
            .is_some_and(|at| *at + FINAL_PERIOD > began + LENGTH);
        let gaps = || times.windows(2).map(|pair| pair[1] - pair[0]);
        partition.longest_outage = gaps().max().unwrap_or_default();
        partition.outages = gaps().filter(|gap| *gap > DELAY_THRESHOLD).sum();
    }

    let image = run.image();
    let raised = |name: &str| {
        run.epochs()
            .get(name)
            .zip(epochs.get(name))
            .map(|(after, before)| after - before)
    };
    let is_met = |expectation: &Expectation| match *expectation {
        Expectation::MovesAtMost(most) => {
            raised(&format!("{TOPIC}-0")).is_some_and(|moves| moves <= most)
        }
        Expectation::TermsAtMost(most) => raised(RAFT).is_some_and(|terms| terms <= most),
        Expectation::FullLink => observed
            .problems
            .iter()
            .any(|problem| problem.contains("(full)")),
        Expectation::WritesResume(outage) => outcome
            .partitions
            .values()
            .all(|partition| partition.longest_outage <= outage + BOUND),
        Expectation::CutOff(count) => {
            run.nodes
                .world
                .recorder
                .count_noted(noted, "event=\"cut_off\"")
                == count
        }
        Expectation::KeepsIsrsWithout(node, other) => {
            let unrelated = |state: &PartitionRegistration| {
                let replicas = BTreeSet::<NodeId>::from_iter(state.replicas.iter().copied());
                replicas.contains(&node) && !replicas.contains(&other)
            };
            partitions(&image).all(|(_, state)| !unrelated(state) || state.isr.contains(&node))
        }
        Expectation::NoneAsideAtTheEnd => image.brokers().all(|broker| !broker.has_fault()),
    };
    let unmet = schedule
        .expectations
        .iter()
        .filter(|expectation| !is_met(expectation));
    outcome.unmet = unmet
        .map(|expectation| format!("{expectation:?} does not hold"))
        .collect();
    Ok(outcome)
}
