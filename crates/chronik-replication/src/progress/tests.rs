//! Clusters whose waits follow a script.

use std::time::Duration;

use chronik_types::Instant;

use super::*;

/// What a node meets at a peer, or at itself.
#[derive(Clone, Copy)]
enum Meets {
    Wait(u64),
    Failure,
    Fencing,
}
use Meets::{Failure, Fencing, Wait};

/// The seconds at which the set of nodes that are aside changes. `script` gets two nodes and the milliseconds since the
/// faults began.
fn changes(nodes: i32, script: impl Fn(i32, i32, u64) -> Meets) -> Vec<(u64, Vec<i32>)> {
    let mut cluster = ClusterWaits {
        has_controller: true,
        ..ClusterWaits::default()
    };
    let mut histories = BTreeMap::<_, WaitHistory>::new();
    let mut supervisor = Supervisor::default();
    let mut changes = vec![(0, Vec::new())];
    for millis in (0..310_000_u64).step_by(500) {
        let now = Instant::from_nanos(millis * 1_000_000);
        for (from, to) in (1..=nodes).flat_map(|from| (1..=nodes).map(move |to| (from, to))) {
            let meets = millis
                .checked_sub(10_000)
                .map_or(Wait(0), |millis| script(from, to, millis));
            let history = histories.entry((from, to)).or_default();
            history.record(
                now,
                Duration::from_millis(if let Wait(wait) = meets { wait } else { 0 }),
            );
            let commits = history.summary(now, Duration::from_secs(5));
            let report = cluster.reports.entry(NodeId::new(from)).or_default();
            if from == to {
                report.own = commits;
                cluster
                    .brokers
                    .entry(NodeId::new(from))
                    .or_default()
                    .is_active = !matches!(meets, Fencing);
            } else {
                let failure = matches!(meets, Failure).then_some(LinkFailure::Silent);
                report.peers.insert(
                    NodeId::new(to),
                    PeerWaits {
                        failure,
                        commits,
                        ..PeerWaits::default()
                    },
                );
            }
        }
        cluster
            .reports
            .retain(|node, _| cluster.brokers[node].is_active);
        let aside = supervisor.update(now, &cluster);
        for (node, broker) in &mut cluster.brokers {
            broker.aside = aside.get(node).copied();
        }
        let aside: Vec<_> = aside.keys().map(|node| node.get()).collect();
        if changes.last().unwrap().1 != aside {
            changes.push((millis / 1000 - 10, aside));
        }
    }
    changes.split_off(1)
}

fn when(condition: bool, meets: Meets) -> Meets {
    if condition { meets } else { Wait(5) }
}

#[test]
fn the_nodes_common_to_the_failed_links_step_aside_until_their_probation_ends() {
    assert_eq!(
        changes(3, |_, to, at| when(to == 2 && at <= 20_000, Failure)),
        [(0, vec![2]), (30, vec![])]
    );
    assert_eq!(
        changes(3, |from, _, _| when(from == 2, Failure)),
        [(0, vec![2])]
    );
    assert_eq!(
        changes(5, |from, to, _| when(from + 1 == to, Failure)),
        [(0, vec![2, 4])]
    );
}

#[test]
fn one_end_of_a_single_link_steps_aside_and_gives_way_when_the_other_turns_out_to_be_sick() {
    let script = |from, to, at| when(to == 2 && (from == 1 || at >= 30_000), Failure);
    assert_eq!(changes(3, script), [(0, vec![1]), (30, vec![2])]);
}

#[test]
fn a_node_that_is_fenced_soon_after_its_return_steps_aside_again() {
    let fenced_at = |millis| {
        changes(3, |from, to, at| match (from, to) {
            (2, 2) => when(at == millis, Fencing),
            _ => when(to == 2 && at <= 20_000, Failure),
        })
    };
    assert_eq!(
        fenced_at(40_000)[1..],
        [(30, vec![]), (40, vec![2]), (61, vec![])]
    );
    assert_eq!(fenced_at(70_000)[1..], [(30, vec![])]);
    let stopped = changes(3, |from, to, at| match (from, to) {
        (2, 2) => when(at >= 40_000, Fencing),
        _ => when(to == 2 && at <= 20_000, Failure),
    });
    assert_eq!(stopped[1..], [(30, vec![])]);
}

#[test]
fn lasting_and_intermittent_stalls_are_found() {
    assert_eq!(
        changes(3, |from, to, at| when((from, to) == (1, 3), Wait(at))),
        [(5, vec![3])]
    );
    assert_eq!(
        changes(3, |from, to, at| when(from == 1 && to != 1, Wait(at))),
        [(5, vec![1])]
    );
    assert_eq!(
        changes(3, |_, to, at| when(
            to == 2 && at % 8000 < 3000,
            Wait(at % 8000)
        )),
        [(25, vec![2])]
    );
}

#[test]
fn nothing_moves_for_a_majority_a_busy_cluster_a_short_wait_or_a_single_pause() {
    assert_eq!(changes(3, |_, _, _| Failure), []);
    assert_eq!(changes(2, |_, to, _| when(to == 2, Failure)), []);
    assert_eq!(changes(5, |_, to, _| when(to <= 3, Failure)), []);
    assert_eq!(
        changes(3, |_, to, _| Wait(if to == 2 { 1200 } else { 400 })),
        []
    );
    assert_eq!(changes(3, |_, to, _| when(to == 2, Wait(400))), []);
    assert_eq!(
        changes(3, |_, to, at| when(to == 2 && at < 4500, Wait(at))),
        []
    );
}

#[test]
fn a_node_that_was_fenced_once_returns_at_once_and_one_that_flaps_stays_aside() {
    let once = |from, to, at| {
        if from == to {
            when(to == 2 && at < 30_000, Fencing)
        } else {
            when(to == 2 && at < 33_000, Failure)
        }
    };
    assert_eq!(changes(3, once), []);
    assert_eq!(
        changes(3, |_, to, at| when(to == 2 && at % 6000 < 3000, Fencing)),
        [(12, vec![2])]
    );
}

#[test]
fn the_probation_doubles_with_each_relapse() {
    let changes = changes(3, |_, to, at| when(to == 2 && at % 30_000 == 0, Failure));
    let seconds: Vec<_> = changes.iter().map(|(second, _)| *second).collect();
    assert_eq!(seconds, [0, 10, 30, 50, 60]);
}

#[test]
fn a_dead_broker_takes_no_place_in_the_minority() {
    let script = |from, to, at| {
        if from == to {
            when(to == 4, Fencing)
        } else {
            when(to == 4 || (to == 2 && at >= 20_000), Failure)
        }
    };
    assert_eq!(changes(4, script), [(20, vec![2])]);
}

#[test]
fn the_first_node_to_miss_others_and_the_last_to_see_them_return_stay() {
    for (nodes, first_absent) in [(3, 3), (5, 4)] {
        let script = |from, to, at| {
            let (span, meets) = match from {
                _ if from == to => (0..30_000, Fencing),
                2 => (4000..31_000, Failure),
                _ if from < first_absent => (5000..29_000, Failure),
                _ => (0..0, Failure),
            };
            when(to >= first_absent && span.contains(&at), meets)
        };
        assert_eq!(changes(nodes, script), [], "{nodes} nodes");
    }
}
