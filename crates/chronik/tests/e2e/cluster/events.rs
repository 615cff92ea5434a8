//! Checks which events of `docs/log-events.md` the nodes of a cluster have logged.

use std::collections::{BTreeMap, BTreeSet};

use super::{Cluster, pause};

/// The nodes that logged each event.
type NodesByEvent = BTreeMap<String, BTreeSet<usize>>;

/// Events that can accompany any fault on a busy machine, because an operation may run late and be retried. The list
/// also covers a node that refuses clients because it has not joined the cluster yet.
const TIMING_EVENTS: [&str; 11] = [
    "broker_stepped_aside",
    "controller_stepping_aside",
    "disk_fault",
    "decision_rejected",
    "members_not_changed",
    "not_handed_over",
    "disk_hangs",
    "stalled",
    "start_delayed",
    "log_suppressed",
    "connection_refused",
];

impl Cluster {
    /// Returns the events of the log lines that `is_relevant` accepts.
    fn logged(&self, is_relevant: impl Fn(&str) -> bool) -> NodesByEvent {
        let mut events = NodesByEvent::new();
        for (id, log) in &self.nodes.logs {
            for line in log.lock().unwrap().iter().filter(|line| is_relevant(line)) {
                if let Some(event) = event(line) {
                    events.entry(event.to_owned()).or_default().insert(*id);
                }
            }
        }
        events
    }

    /// Waits until each event in `expected` has been logged by all the nodes that its entry lists. Then checks that no
    /// other node logged that event. Also checks that no other warning or error was logged, except the events in
    /// `allowed`.
    pub(super) async fn assert_events(&self, expected: &[(&str, &[usize])], allowed: &[&str]) {
        let wanted = expected.iter().map(|(event, nodes)| {
            let nodes = nodes.iter().copied().collect::<BTreeSet<_>>();
            ((*event).to_owned(), nodes)
        });
        let wanted: NodesByEvent = wanted.filter(|(_, nodes)| !nodes.is_empty()).collect();
        let is_named = |event: &str| expected.iter().any(|(name, _)| *name == event);
        let is_relevant = |line: &str| {
            // Nodes in network namespaces listen without authentication on addresses other than loopback, so
            // `open_listener` is ignored.
            let is_bad = matches!(level(line), Some("WARN" | "ERROR"))
                && event(line) != Some("open_listener")
                && !crate::node::is_about_temporary_data(line);
            event(line).is_some_and(|event| {
                is_named(event)
                    || (is_bad && !TIMING_EVENTS.contains(&event) && !allowed.contains(&event))
            })
        };
        let all = async {
            let has_all = |events: &NodesByEvent| {
                let mut all = wanted.iter();
                all.all(|(event, nodes)| events.get(event).is_some_and(|by| by.is_superset(nodes)))
            };
            while !has_all(&self.logged(is_relevant)) {
                pause().await;
            }
        };
        // After a timeout, the assertion below shows which events are missing.
        let _ = tokio::time::timeout(super::DEADLINE, all).await;
        let events = self.logged(is_relevant);
        assert!(
            events == wanted,
            "logged {events:#?}, not {wanted:#?}\n{}",
            self.non_info_lines()
        );
    }

    pub(super) fn has_logged(&self, id: usize, text: &str) -> bool {
        let mut logs = self.nodes.logs.iter().filter(|(of, _)| *of == id);
        logs.any(|(_, log)| log.lock().unwrap().iter().any(|line| line.contains(text)))
    }

    /// Waits until a node has logged a line with this text.
    pub(super) async fn until_logged(&self, id: usize, text: &str) {
        let found = async {
            while !self.has_logged(id, text) {
                pause().await;
            }
        };
        let found = tokio::time::timeout(super::DEADLINE, found).await;
        assert!(
            found.is_ok(),
            "node {id} did not log {text:?} in time\n{}",
            self.non_info_lines()
        );
    }

    /// Returns the log lines whose level is not INFO, for the message of a failed test.
    fn non_info_lines(&self) -> String {
        let mut text = String::new();
        for (id, log) in &self.nodes.logs {
            let log = log.lock().unwrap();
            for line in log.iter().filter(|line| level(line) != Some("INFO")) {
                text += &format!("node {id}: {line}\n");
            }
        }
        text
    }
}

#[test]
fn stopping_all_nodes_at_once_logs_no_raw_openraft_errors() {
    let mut cluster = Cluster::new();
    // Repeat the shutdown, because openraft's errors depend on what its tasks are doing at that moment.
    for _ in 0..3 {
        cluster.start_all();
        let nodes = [1, 2, 3].map(|id| cluster.take(id));
        for node in &nodes {
            node.signal(chronik_testkit::Signal::TERM);
        }
        assert_eq!(nodes.map(crate::node::Node::ended), [Some(0); 3]);
    }
    let lines = cluster.non_info_lines();
    assert!(lines.lines().all(|line| event(line).is_some()), "{lines}");
}

fn event(line: &str) -> Option<&str> {
    line.split_once("event=\"")?.1.split('"').next()
}

fn level(line: &str) -> Option<&str> {
    line.split_whitespace().nth(1)
}
