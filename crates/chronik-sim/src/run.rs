//! Runs a scenario from its seed, and reports the checker's findings.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use chronik_verify::history::{Operation, Outcome};
use chronik_verify::{Anomaly, History, check};
use tracing::Level;

use crate::clients::{AutoCreatedTopics, Clients, Groups, KEYED, Keys, Restless, ShortLivedTopics};
use crate::event_log::EventLog;
use crate::machine::{DATA_DIR, Plan, addresses};
use crate::node_log::NodeLog;
use crate::operation::Operations;
use crate::panics;
use crate::recorder::Recorder;
use crate::world::{Stuck, World};

/// The event that a node logs when it installs a metadata snapshot.
const SNAPSHOT_INSTALLED: &str = "metadata_snapshot_installed";

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Report {
    /// Everything that happened; the same seed gives the same log.
    pub log: EventLog,
    /// The limits that the run had, as `name=value` pairs.
    pub settings: String,
    /// The clients' operations and their results.
    pub history: History,
    /// A description of each violation.
    pub violations: Vec<String>,
    /// The violations that the history checker found.
    pub anomalies: Vec<Anomaly>,
    /// The total virtual time.
    pub elapsed: Duration,
    /// How often nodes were started.
    pub starts: u64,
    /// Whether compaction rewrote a part of `__consumer_offsets`.
    pub offsets_compacted: bool,
    /// Whether compaction rewrote a part of the keyed topic.
    pub keys_compacted: bool,
    /// How often a node installed a metadata snapshot from another node.
    pub snapshots_installed: usize,
}

impl Report {
    /// A one-line summary of the run. The same seed always gives the same line.
    #[must_use]
    pub fn summary(&self) -> String {
        let mut sends = [0; 3];
        let mut reads = 0;
        let mut commits = 0;
        let mut transactions = [0; 2];
        let mut generations = BTreeSet::new();
        for entry in &self.history.entries {
            match (&entry.operation, entry.outcome) {
                (Operation::Produce { .. }, Outcome::Ok) => sends[0] += 1,
                (Operation::Produce { .. }, Outcome::Fail) => sends[1] += 1,
                (Operation::Produce { .. }, Outcome::Unknown) => sends[2] += 1,
                (Operation::Poll { .. }, _) => reads += 1,
                (Operation::CommitOffset { .. }, Outcome::Ok) => commits += 1,
                (Operation::EndTransaction { commit, .. }, Outcome::Ok) => {
                    transactions[usize::from(*commit)] += 1;
                }
                (
                    Operation::Own {
                        group, generation, ..
                    },
                    _,
                ) => {
                    generations.insert((group, generation));
                }
                _ => {}
            }
        }
        let [ok, failed, unknown] = sends;
        let compacted = match (self.offsets_compacted, self.keys_compacted) {
            (true, true) => "offsets and keys compacted, ",
            (true, false) => "offsets compacted, ",
            (false, true) => "keys compacted, ",
            (false, false) => "",
        };
        let groups = match transactions {
            [0, 0] => format!("{commits} commits in {} generations", generations.len()),
            [aborted, committed] => format!("transactions {committed} committed {aborted} aborted"),
        };
        format!(
            "log {:016x}, {} virtual ms, {} starts, sends {ok} ok {failed} failed {unknown} unknown, {reads} reads, \
             {groups}, {}{} snapshots installed, {} violations",
            self.log.hash(),
            self.elapsed.as_millis(),
            self.starts,
            compacted,
            self.snapshots_installed,
            self.violations.len()
        )
    }
}

/// The load that a scenario's clients generate.
pub(crate) struct Load {
    /// The replication factor of the clients' topic.
    pub(crate) replicas: i16,
    /// The longest pause of a writer between two records, in milliseconds.
    pub(crate) pause_max: u64,
}

/// Runs a scenario to its end.
pub(crate) fn run(
    plan: Plan,
    level: Level,
    load: &Load,
    scenario: impl FnOnce(&mut World<'_>, &Clients) -> Result<(), Stuck>,
) -> Report {
    panics::watch();
    let recorder = Recorder::default();
    let listener = NodeLog::new(&recorder, level);
    let _listening = tracing::subscriber::set_default(listener);
    recorder.note(format_args!("settings: {}", plan.settings));
    let mut world = World::new(plan, &recorder);
    let clients = Clients {
        seed: plan.seed,
        settings: plan.settings,
        recorder: recorder.clone(),
        addresses: addresses(plan.machines),
        roster: world.roster.clone(),
        replicas: load.replicas,
        pause_max: load.pause_max,
        has_memory_topics: plan.has_memory_topics(),
        has_keys: false,
        stopping: Arc::new(AtomicBool::new(false)),
        groups: Groups::default(),
        short_lived_topics: ShortLivedTopics::default(),
        restless: Restless::default(),
        keys: Keys::default(),
        made: AutoCreatedTopics::default(),
        operations: Operations::default(),
    };
    // Catching the unwind is safe: a panic poisons the hosts but not the recorder, and the hosts do not run again.
    let ended = catch_unwind(AssertUnwindSafe(|| scenario(&mut world, &clients)));
    if let Ok(Err(Stuck(what))) = ended {
        recorder.violation(what);
    }
    for message in panics::seen() {
        recorder.violation(format_args!("a panic: {message}"));
    }
    let (log, history, mut violations) = recorder.take();
    let anomalies = check(&history);
    violations.extend(anomalies.iter().map(ToString::to_string));
    Report {
        snapshots_installed: log.text().matches(SNAPSHOT_INSTALLED).count(),
        log,
        settings: plan.settings.to_string(),
        history,
        violations,
        anomalies,
        elapsed: world.sim.elapsed(),
        starts: world.starts(),
        offsets_compacted: is_compacted(&world, "__consumer_offsets"),
        keys_compacted: is_compacted(&world, KEYED),
    }
}

/// Whether the first partition of a topic was compacted. In a compacted topic, only compaction creates `.cleaned` files
/// (its output) and `.deleted` files (the segments that it replaces).
fn is_compacted(world: &World<'_>, topic: &str) -> bool {
    world.machines.iter().any(|machine| {
        let written = |suffix| {
            let pattern = format!("{DATA_DIR}/{topic}-0/*.log.{suffix}");
            machine.disk.counters(&pattern).bytes_written
        };
        written("cleaned") + written("deleted") > 0
    })
}
