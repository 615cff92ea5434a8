//! A model of three nodes. Every restart moves all groups to a new coordinator, and the ledger to a new watcher.

use chronik_findings::blocking_keys::BlockingKeys;
use chronik_findings::code::{self, Code};
use chronik_findings::events::{Event, Events};
use chronik_findings::faults::{Faults, confirm};
use chronik_findings::groups::GroupEvaluator;
use chronik_findings::ledger::{Entry, Ledger};
use chronik_findings::report::{decode, encode};
use chronik_findings::{Finding, Now, Subject, nodes};
use chronik_types::NodeId;

use crate::application::Application;

#[derive(Default)]
pub(crate) struct Cluster {
    pub(crate) round: i64,
    pub(crate) applications: Vec<Application>,
    pub(crate) faults: [Faults; 3],
    pub(crate) blocking_keys: BlockingKeys,
    /// A node that is down, and the round in which it returns.
    pub(crate) down: Option<(i32, i64)>,
    evaluator: GroupEvaluator,
    ledger: Ledger,
    /// The events of the node that crashes.
    events: Events,
    /// The round and the entries of each message.
    sent: Vec<(i64, Vec<Entry>)>,
}

impl Cluster {
    pub(crate) fn new(applications: Vec<Application>) -> Self {
        Self {
            applications,
            ..Self::default()
        }
    }

    pub(crate) const fn now(&self) -> Now {
        Now {
            ms: 1_800_000_000_000 + self.round * 30_000,
            interval_ms: 30_000,
        }
    }

    /// The last application.
    pub(crate) fn victim(&mut self) -> &mut Application {
        self.applications.last_mut().unwrap()
    }

    pub(crate) fn restart_node(&mut self, node: i32, rounds: i64) {
        self.down = Some((node, self.round + rounds));
        let profiles = decode(&encode(self.evaluator.profiles())).unwrap();
        self.evaluator = GroupEvaluator::default();
        self.evaluator.merge_profiles(profiles);
        self.ledger = decode(&encode(&self.ledger)).unwrap();
        for application in &mut self.applications {
            application.events.clear();
        }
    }

    pub(crate) fn crash_node(&mut self, node: i32) {
        self.restart_node(node, 1);
        self.events.push(Event {
            at_ms: self.now().ms,
            kind: "recovered".to_owned(),
            ..Event::default()
        });
    }

    pub(crate) fn run(&mut self, rounds: i64) {
        for _ in 0..rounds {
            self.step();
        }
    }

    pub(crate) fn step(&mut self) {
        let now = self.now();
        for application in &mut self.applications {
            if let Some(sample) = application.step(now, self.round, &self.evaluator) {
                self.evaluator.observe(now, &sample, |subject| {
                    let open = self.ledger.open().map(|entry| &entry.finding);
                    open.filter(|finding| finding.subject == *subject)
                        .cloned()
                        .collect()
                });
            }
        }
        self.evaluator.end_round(now);
        let findings = self.findings();
        self.ledger.update(now, findings, |_| true);
        let unsent = self.ledger.unsent(now);
        if !unsent.is_empty() {
            self.ledger.mark_sent(now, &unsent);
            self.sent.push((self.round, unsent));
        }
        self.round += 1;
    }

    fn findings(&mut self) -> Vec<Finding> {
        let now = self.now();
        let mut findings: Vec<_> = self.evaluator.findings().cloned().collect();
        let mut suspicions = Vec::new();
        for (found, suspected) in self.faults.iter_mut().map(|faults| faults.evaluate(now)) {
            findings.extend(found);
            suspicions.extend(suspected);
        }
        findings.extend(confirm(suspicions));
        findings.extend(self.blocking_keys.findings(now));
        findings.extend(nodes::crashes(now, NodeId::new(3), &self.events));
        for finding in &mut findings {
            finding.node = Some(1);
        }
        if let Some((node, _)) = self.down.filter(|(_, until)| self.round < *until) {
            findings.push(Finding::new(
                code::NODE_DOWN,
                Subject::node(NodeId::new(node)),
                "",
            ));
        }
        findings
    }

    /// Each message as its findings, with `+` for a start and `-` for an end.
    pub(crate) fn messages(&self) -> Vec<String> {
        let describe = |entry: &Entry| {
            let sign = if !entry.state.is_open() { '-' } else { '+' };
            format!(
                "{sign}{} {}",
                entry.finding.code,
                entry.finding.subject.parts().1
            )
        };
        self.sent
            .iter()
            .map(|(_, entries)| Vec::from_iter(entries.iter().map(describe)).join(", "))
            .collect()
    }

    /// The first round, from `start` on, that has sent the start of a finding with this code.
    pub(crate) fn first_alert(&self, code: &Code, start: i64) -> Option<i64> {
        let is_alert = |entry: &Entry| entry.finding.is(code) && entry.state.is_open();
        let sent = self
            .sent
            .iter()
            .find(|(round, entries)| *round >= start && entries.iter().any(is_alert));
        sent.map(|(round, _)| *round)
    }
}
