//! Tests which alert messages result from rounds of findings.

use chronik_types::NodeId;

use super::*;
use crate::message::{Format, Sender};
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

/// Runs `rounds` rounds, and returns each sent message as its codes, with `+` for a start and `-` for an end.
fn run(ledger: &mut Ledger, rounds: usize, findings: &[Finding]) -> Vec<String> {
    let messages = (0..rounds).filter_map(|_| {
        let now_ms = ledger.round as i64 * 30_000;
        ledger.update(now_ms, findings.to_vec(), |_| true);
        let unsent = Some(ledger.unsent(now_ms)).filter(|unsent| !unsent.is_empty())?;
        ledger.mark_sent(&unsent);
        Some(
            unsent
                .iter()
                .map(|entry| {
                    if entry.ended_ms.is_some() { "-" } else { "+" }.to_owned()
                        + &entry.finding.code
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
    ledger.update(0, vec![stuck("g")], |_| true);
    assert_eq!(
        (0..500)
            .flat_map(|_| ledger.update(0, Vec::new(), |_| false).ended)
            .count(),
        0
    );
    assert_eq!(
        (0..500)
            .flat_map(|_| ledger.update(0, Vec::new(), |_| true).ended)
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
fn a_message_fits_its_receiver_names_every_code_and_pings_no_one() {
    let mut ledger = Ledger::default();
    let mut findings: Vec<_> = (0..1000)
        .map(|n| stuck(&format!("<!channel> @everyone `x`\n{n}")))
        .collect();
    findings.push(Finding::new(code::TOPIC_TYPO, Subject::Cluster, "a typo"));
    ledger.update(0, findings, |_| true);
    let sender = Sender {
        format: Format::Slack,
        cluster: "c",
        node: 1,
        bytes_max: 1900,
    };
    let body: BTreeMap<String, String> =
        decode(sender.message(&mut ledger.unsent(0)).body.as_bytes()).unwrap();
    let text = &body["text"];
    assert!(
        text.len() <= 1900 && text.contains("a typo") && text.contains("more of these kinds"),
        "{text}"
    );
    assert!(
        text.contains("group &lt;!channel&gt; @\u{200b}everyone \\u{60}x\\u{60}\\n0 is stuck"),
        "{text}"
    );
}

#[test]
fn a_stored_file_of_version_1_is_read() {
    let Stored {
        version,
        events,
        mut ledger,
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
