//! Tests which alert messages result from rounds of findings.

use chronik_types::NodeId;

use super::*;
use crate::report::{Stored, decode};

fn stuck(group: &str) -> Finding {
    let subject = Subject::Group(group.to_owned());
    Finding::new(
        code::GROUP_STUCK,
        subject.clone(),
        format!("{subject} is stuck"),
    )
}

fn dead(node: i32) -> Vec<Finding> {
    vec![
        Finding::new(code::NODE_DOWN, Subject::node(NodeId::new(node)), ""),
        Finding::new(code::PARTITIONS_UNDER_REPLICATED, Subject::Cluster, ""),
    ]
}

fn at(ms: i64) -> Now {
    Now {
        ms,
        interval_ms: 30_000,
    }
}

/// A ledger, and the number of rounds that have passed.
#[derive(Default)]
struct Clocked(Ledger, i64);

impl Clocked {
    /// Runs `rounds` rounds, and returns each sent message as its subjects, with `+` for a start and `-` for an end.
    fn run(&mut self, rounds: usize, findings: &[Finding]) -> Vec<String> {
        let messages = (0..rounds).filter_map(|_| {
            self.1 += 1;
            let now = at(self.1 * 30_000);
            self.0.update(now, findings.to_vec(), |_| true);
            let unsent = Some(self.0.unsent(now)).filter(|unsent| !unsent.is_empty())?;
            self.0.mark_sent(now, &unsent);
            let unsent: Vec<_> = unsent
                .into_iter()
                .filter(|entry| !entry.state.is_displaced())
                .collect();
            let sign = |entry: &Entry| if !entry.state.is_open() { '-' } else { '+' };
            Some(
                unsent
                    .iter()
                    .map(|entry| format!("{}{}", sign(entry), entry.finding.subject.parts().1))
                    .collect(),
            )
        });
        messages.collect()
    }
}

/// Runs `rounds` rounds, and returns each sent message as its codes, with `+` for a start and `-` for an end.
fn run(ledger: &mut Ledger, rounds: usize, findings: &[Finding]) -> Vec<String> {
    let messages = (0..rounds).filter_map(|_| {
        let now = at(ledger.round as i64 * 30_000);
        ledger.update(now, findings.to_vec(), |_| true);
        let unsent = Some(ledger.unsent(now)).filter(|unsent| !unsent.is_empty())?;
        ledger.mark_sent(now, &unsent);
        Some(
            unsent
                .iter()
                .map(|entry| {
                    if !entry.state.is_open() { "-" } else { "+" }.to_owned() + &entry.finding.code
                })
                .collect(),
        )
    });
    messages.collect()
}

#[test]
fn a_rolling_restart_sends_nothing_and_a_dead_node_one_message() {
    let mut ledger = Ledger::default();
    assert_eq!(
        (1..=30)
            .flat_map(|node| run(&mut ledger, 4, &dead(node)))
            .count(),
        0
    );
    let mut findings = dead(2);
    run(&mut ledger, 1, &findings);
    findings.push(Finding::new(code::PARTITIONS_OFFLINE, Subject::Cluster, ""));
    assert_eq!(
        run(&mut ledger, 500, &findings),
        ["+node_down+partitions_offline"]
    );
    assert_eq!(
        run(&mut ledger, 500, &[]),
        ["-node_down-partitions_offline"]
    );
    assert_eq!(ledger.entries, []);
}

#[test]
fn a_node_that_rejoins_sends_only_the_ends_of_alerts_that_were_delivered() {
    let mut ledger = Ledger::default();
    assert_eq!(run(&mut ledger, 2, &[stuck("g")]), ["+group_stuck"]);
    for round in 2..20 {
        ledger.update(at(round * 30_000), dead(2), |_| true);
    }
    assert_eq!(run(&mut ledger.clone(), 1, &[]), ["-group_stuck+node_down"]);
    ledger.forget_unsent();
    assert_eq!(run(&mut ledger, 20, &[]), ["-group_stuck"]);
}

#[test]
fn another_node_takes_over_and_a_stale_ledger_reopens_no_alert() {
    for absence in [10, 1000] {
        let mut first = Ledger::default();
        let mut second = Ledger::default();
        assert_eq!(run(&mut first, 2, &[stuck("g")]), ["+group_stuck"]);
        second.merge(0, first.clone());
        assert_eq!(
            run(&mut second, 3, &[]).len() + run(&mut second, 3, &[stuck("g")]).len(),
            0
        );
        assert_eq!(run(&mut second, absence, &[]), ["-group_stuck"]);
        first.merge(0, second);
        assert_eq!(run(&mut first, 10, &[]).len(), 0);
    }
}

#[test]
fn an_unchecked_finding_stays_open_and_an_undelivered_alert_is_sent_later() {
    let mut ledger = Ledger::default();
    ledger.update(at(0), vec![stuck("g")], |_| true);
    assert_eq!(
        (0..500)
            .flat_map(|_| ledger.update(at(0), Vec::new(), |_| false).ended)
            .count(),
        0
    );
    assert_eq!(
        (0..500)
            .flat_map(|_| ledger.update(at(0), Vec::new(), |_| true).ended)
            .count(),
        1
    );
    assert_eq!(run(&mut ledger, 5, &[]), ["-group_stuck"]);
}

#[test]
fn a_mute_holds_one_subject_back_until_it_ends() {
    let mut ledger = Ledger::default();
    ledger
        .mute(0, "group_stuck".into(), Some("g".into()), 600_000)
        .unwrap();
    assert_eq!(
        run(&mut ledger, 15, &[stuck("g"), stuck("h")]),
        ["+group_stuck"]
    );
    assert_eq!(
        run(&mut ledger, 15, &[stuck("g"), stuck("h")]),
        ["+group_stuck"]
    );
    ledger.mute(0, ALL_CODES.into(), None, MUTE_MS_MAX).unwrap();
    let old = ledger.clone();
    ledger.mute(0, ALL_CODES.into(), None, 0).unwrap();
    ledger.merge(0, old);
    assert_eq!(ledger.mutes(700_000).count(), 0);
}

#[test]
fn a_mute_takes_patterns() {
    let mut ledger = Clocked::default();
    ledger
        .0
        .mute(0, "group_*".into(), Some("test-*-x*".into()), MUTE_MS_MAX)
        .unwrap();
    let findings = ["test-1-x", "test--x2", "test-x", "my-test-1-x"].map(stuck);
    assert_eq!(ledger.run(20, &findings), ["+my-test-1-x+test-x"]);
    assert!(ledger.0.mute(0, "gruop_*".into(), None, 1).is_err());
}

#[test]
fn a_finding_that_keeps_returning_is_sent_at_growing_intervals_unless_it_stays() {
    let mut ledger = Clocked::default();
    let mut starts = Vec::new();
    for cycle in 0..30 * 72 {
        starts.extend((!ledger.run(20, &[stuck("g")]).is_empty()).then_some(cycle));
        ledger.run(20, &[]);
    }
    // A cycle takes 20 minutes: the pauses grow from an hour to a week.
    assert_eq!(starts, [0, 1, 4, 16, 64, 256, 760, 1264, 1768]);
    assert_eq!(ledger.run(35, &[stuck("g")]), [""; 0]);
    assert_eq!(ledger.run(20, &[stuck("g")]), ["+g"]);
}

#[test]
fn a_returning_problem_is_sent_within_ten_minutes_and_another_subject_at_once() {
    let mut ledger = Clocked::default();
    for _ in 0..2 {
        assert_eq!(ledger.run(60, &dead(1)), ["+1"]);
        assert_eq!(ledger.run(10, &[]), ["-1"]);
    }
    assert_eq!(ledger.run(8, &[dead(1), dead(2)].concat()), ["+2"]);
    assert_eq!(ledger.run(12, &[dead(1), dead(2)].concat()), ["+1"]);
}

#[test]
fn subjects_that_follow_each_other_share_a_message() {
    let mut ledger = Clocked::default();
    let groups = ["a", "b", "c", "d", "e"].map(stuck);
    let mut messages: Vec<_> = (1..=5)
        .flat_map(|count| ledger.run(1, &groups[..count]))
        .collect();
    messages.extend(ledger.run(4, &groups));
    assert_eq!(messages, ["+a", "+b+c+d+e"]);
}

#[test]
fn old_findings_make_room_for_a_new_one_without_seeming_resolved() {
    let mut ledger = Clocked::default();
    let mut findings = Vec::new();
    for deployment in 0..8 {
        findings
            .extend((0..20).map(|pod| stuck(&format!("pod-{deployment}-{pod}")).since(deployment)));
        let mut reported = findings.clone();
        crate::limit_per_code(&mut reported);
        let messages = ledger.run(50, &reported);
        assert!(
            messages.len() == 1
                && messages[0].matches("+pod").count() == 20
                && !messages[0].contains("-pod")
        );
    }
    findings.push(stuck("service").since(100));
    assert_eq!(ledger.run(500, &findings), ["+service"]);
}

#[test]
fn a_stored_file_of_version_1_is_read() {
    let Stored {
        version,
        events,
        mut ledger,
        ..
    } = decode(include_bytes!("../../tests/data/diagnostics-1.json")).unwrap();
    assert_eq!(
        (
            version,
            events.of_kind("recovered").count(),
            ledger.mutes(0).count()
        ),
        (1, 1, 1)
    );
    assert_eq!(run(&mut ledger, 5, &[]), ["-group_stuck"]);
}

#[test]
fn a_stored_file_with_profiles_and_sent_alerts_is_read_whole() {
    let sample = include_bytes!("../../tests/data/diagnostics-1-profiles.json");
    let stored: Stored = decode(sample).unwrap();
    let json = |bytes: &[u8]| decode::<serde_json::Value>(bytes).unwrap();
    assert_eq!(json(&crate::report::encode(&stored)), json(sample));
}

#[test]
fn the_stored_messages_between_nodes_are_read() {
    use crate::report::{Logs, Query, Watch};
    assert!(matches!(
        decode(br#"{"logs":[["orders",[[0,7]]]]}"#),
        Ok(Query::Logs(topics)) if topics == [("orders".to_owned(), vec![(0, 7)])]
    ));
    let logs = br#"[null,{"start":1,"end":9,"stable":8,"trimmed":1,"has_markers":true,"expiry":{"percent":5,"left_ms":95,"limit":100},"misses":[{"offset":0,"start":1,"end":4}]}]"#;
    assert_eq!(crate::report::encode(&decode::<Logs>(logs).unwrap()), logs);
    let watch = br#"{"rank":{"lacks_url":false,"cannot_deliver":true,"lacks_heartbeat_url":true,"is_not_serving":false,"node":2},"ledger":{"round":4,"entries":[],"mutes":[],"paused_until_ms":0}}"#;
    assert_eq!(decode::<Watch>(watch).unwrap().rank.node, 2);
}
