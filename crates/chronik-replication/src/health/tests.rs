//! Clusters whose waits follow a script.

use std::time::Duration;

use chronik_types::{Holdup, Instant};

use super::*;

/// What a node observes about a peer, or about itself.
#[derive(Clone, Copy)]
enum Observation {
    /// A wait in milliseconds for a probe, or for the node's own disk.
    Wait(u64),
    Failure,
    /// Probes fail, and commits wait.
    FailureUnderLoad,
    Fencing,
    /// The node's own disk has this fault, with a wait in milliseconds.
    Disk(DiskFault, u64),
}
use Observation::{Disk, Failure, FailureUnderLoad, Fencing, Wait};

/// The seconds at which the set of nodes that are aside changes. `script` gets two nodes and the milliseconds since the
/// faults began.
fn changes(nodes: i32, script: impl Fn(i32, i32, u64) -> Observation) -> Vec<(u64, Vec<i32>)> {
    run(nodes, 300, |from, to, millis, _| script(from, to, millis)).0
}

/// Like `changes`, but also returns the last assessment, and `script` also gets the nodes that are aside. The last node
/// is the controller.
fn run(
    nodes: i32,
    seconds: u64,
    script: impl Fn(i32, i32, u64, &[i32]) -> Observation,
) -> (Vec<(u64, Vec<i32>)>, Assessment) {
    const START_MS: u64 = 20_000;
    let mut cluster = ClusterView {
        controller: Some(NodeId::new(nodes)),
        may_step_aside: true,
        ..ClusterView::default()
    };
    let mut histories = BTreeMap::<_, WaitHistory>::new();
    let mut probes = BTreeMap::<_, WaitHistory>::new();
    let mut supervisor = Supervisor::default();
    let mut assessment = Assessment::default();
    let mut changes = vec![(0, Vec::new())];
    for millis in (0..START_MS + seconds * 1000).step_by(500) {
        let now = Instant::from_nanos(millis * 1_000_000);
        for (from, to) in (1..=nodes).flat_map(|from| (1..=nodes).map(move |to| (from, to))) {
            let aside = &changes.last().unwrap().1;
            let observation = millis
                .checked_sub(START_MS)
                .map_or(Wait(0), |millis| script(from, to, millis, aside));
            let history = histories.entry((from, to)).or_default();
            let wait = if let Wait(wait) | Disk(_, wait) = observation {
                wait
            } else {
                0
            };
            history.record(now, Duration::from_millis(wait));
            let waits = history.summary(now, Duration::from_secs(5));
            let probes = probes.entry((from, to)).or_default();
            probes.record(
                now,
                if matches!(observation, Failure | FailureUnderLoad) {
                    Duration::from_secs(4)
                } else {
                    Duration::ZERO
                },
            );
            let report = cluster.reports.entry(NodeId::new(from)).or_default();
            if from == to {
                report.own = waits;
                report.disk_fault = if let Disk(fault, _) = observation {
                    Some(fault)
                } else {
                    None
                };
                cluster
                    .brokers
                    .entry(NodeId::new(from))
                    .or_default()
                    .is_active = !matches!(observation, Fencing);
            } else {
                let is_loaded = matches!(observation, FailureUnderLoad);
                let probes = probes.summary(now, Duration::from_secs(5));
                let failure = matches!(observation, Failure | FailureUnderLoad)
                    .then_some(LinkFailure::Silent);
                report.peers.insert(
                    NodeId::new(to),
                    PeerWaits {
                        failure,
                        commits: if is_loaded { probes } else { Waits::default() },
                        link: Waits {
                            recent: probes.recent,
                            ..waits
                        },
                        ..PeerWaits::default()
                    },
                );
            }
        }
        cluster
            .reports
            .retain(|node, _| cluster.brokers[node].is_active);
        assessment = supervisor.update(now, &cluster);
        for (node, broker) in &mut cluster.brokers {
            broker.aside = assessment.aside.get(node).copied().unwrap_or_default();
        }
        let aside: Vec<_> = assessment.aside.keys().map(|node| node.get()).collect();
        if changes.last().unwrap().1 != aside {
            changes.push(((millis - START_MS) / 1000, aside));
        }
    }
    (changes.split_off(1), assessment)
}

fn when(condition: bool, observation: Observation) -> Observation {
    if condition { observation } else { Wait(5) }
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
fn one_end_of_a_failed_link_steps_aside_until_the_other_end_turns_out_to_be_faulty() {
    let script = |from, to, at| when(from == 1 && (to == 2 || at >= 30_000), Failure);
    assert_eq!(changes(3, script), [(0, vec![2]), (30, vec![1])]);
}

#[test]
fn the_end_of_a_failed_link_whose_other_link_loses_probes_steps_aside() {
    let script = |from, to, at| match (from, to) {
        (1, 2) => when(at >= 10_000, Failure),
        _ => when((from, to) == (1, 3) && at < 1000, Wait(1000)),
    };
    assert_eq!(changes(3, script), [(10, vec![1])]);
}

#[test]
fn nothing_moves_for_a_majority_a_short_wait_or_a_single_pause() {
    assert_eq!(changes(3, |_, _, _| Failure), []);
    assert_eq!(changes(2, |_, to, _| when(to == 2, Failure)), []);
    assert_eq!(changes(5, |_, to, _| when(to <= 3, Failure)), []);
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
fn a_dead_broker_does_not_count_toward_the_minority() {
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
fn a_node_is_not_blamed_for_noticing_an_outage_first_or_its_end_last() {
    for (nodes, first_absent) in [(3, 3), (5, 4)] {
        let script = |from, to, at| {
            let (span, observation) = match from {
                _ if from == to => (0..30_000, Fencing),
                2 => (4000..31_000, Failure),
                _ if from < first_absent => (5000..29_000, Failure),
                _ => (0..0, Failure),
            };
            when(to >= first_absent && span.contains(&at), observation)
        };
        assert_eq!(changes(nodes, script), [], "{nodes} nodes");
    }
}

#[test]
fn of_two_nodes_one_steps_aside_only_for_its_disk() {
    assert_eq!(
        changes(2, |from, to, _| when(
            (from, to) == (1, 1),
            Disk(DiskFault::SlowReads, 0)
        )),
        [(0, vec![1])]
    );
}

#[test]
fn a_node_with_a_failed_disk_does_not_count_toward_the_minority() {
    let script = |from, to, _| match (from, to) {
        (1, 1) => Disk(DiskFault::WriteErrors, 0),
        _ => when([2, 3].contains(&to) && from != to, Failure),
    };
    assert_eq!(changes(5, script), [(0, vec![1, 2, 3])]);
}

#[test]
fn a_node_holds_up_only_the_leaders_at_the_other_end_of_its_faults() {
    let holdups = |peers: &'static [i32], observation| {
        let (_, last) = run(5, 20, |from, to, _, _| {
            when(to == 1 && peers.contains(&from), observation)
        });
        let leaders = last.holdups[&NodeId::new(1)].leaders.iter();
        leaders
            .map(|(leader, holdup)| (leader.get(), *holdup))
            .collect::<Vec<_>>()
    };
    let slow = |nodes: &[i32]| Vec::from_iter(nodes.iter().map(|node| (*node, Holdup::Slow)));
    assert_eq!(holdups(&[2, 3], Failure), slow(&[2, 3]));
    let stopped = [2, 3].map(|node| (node, Holdup::Stopped));
    assert_eq!(holdups(&[2, 3], FailureUnderLoad), stopped);

    assert_eq!(
        holdups(&[2, 5], Failure),
        slow(&[2, 3, 4, 5]),
        "the controller does not reach it"
    );
}

#[test]
fn the_same_end_of_a_failed_link_stays_aside_when_both_ends_were_just_unfenced() {
    let script = |from, to, at| match (from, to) {
        (1, 1) | (2, 2) => when(at == 0, Fencing),
        (1, 2) => when(at >= 1000, Failure),
        _ => Wait(0),
    };
    assert_eq!(changes(3, script), [(6, vec![2])]);
}

#[test]
fn only_a_failed_link_with_a_fenced_node_makes_a_node_partly_reachable() {
    let partly_reachable = |failing: i32| {
        let script = |from, to, _, _: &[i32]| match (from, to) {
            (4, 4) => Fencing,
            _ => when((from, to) == (5, failing), Failure),
        };
        let nodes = run(5, 20, script).1.partly_reachable;
        Vec::from_iter(nodes.iter().map(|node| node.get()))
    };
    assert_eq!(partly_reachable(4), [4, 5]);
    assert_eq!(partly_reachable(3), [0; 0]);
}

/// Stalls for three seconds in every eight.
fn stalls(at: u64) -> Observation {
    when(at % 8000 < 3000, Wait(at % 8000))
}

#[test]
fn a_disk_or_a_link_that_stalls_again_and_again_is_found() {
    for is_disk in [true, false] {
        let script = |from, to, at| {
            if to == 2 && (from == to) == is_disk {
                stalls(at)
            } else {
                Wait(0)
            }
        };
        assert_eq!(changes(3, script), [(25, vec![2])]);
    }
}

#[test]
fn equal_disks_that_stall_in_turn_move_nothing() {
    let script = |from, to, at| {
        if from == to {
            stalls(at + from as u64 * 2500)
        } else {
            Wait(0)
        }
    };
    assert_eq!(changes(3, script), []);
}

#[test]
fn slowness_that_follows_the_leadership_moves_one_node_or_two_in_ten_minutes() {
    for (nodes, moves) in [(3, 1), (5, 2), (9, 2)] {
        // A leader is replaced by the next node, and keeps its partition until it steps aside itself.
        let leader = std::cell::Cell::new(1);
        let (changes, _) = run(nodes, 590, |from, to, _, aside| {
            if aside.contains(&leader.get()) {
                leader.set(leader.get() % 3 + 1);
            }
            when(
                [from, to] == [leader.get(); 2],
                Disk(DiskFault::SlowReads, 0),
            )
        });
        assert_eq!(leader.get(), 1 + moves, "{changes:?}");
        assert_eq!(changes.last().unwrap().1, [0; 0]);
    }
}

#[test]
fn the_limit_on_moves_for_slowness_ends_and_spares_the_same_node_and_failures() {
    let slow = Disk(DiskFault::SlowSyncs, 0);
    let after_a_slow_move = |node, fault: Observation| {
        let script = |from, to, at, _: &[i32]| match fault {
            _ if at < 5000 => when((from, to) == (1, 1), slow),
            Failure => when(at >= 60_000 && to == node, Failure),
            _ => when(at >= 60_000 && (from, to) == (node, node), fault),
        };
        run(3, 700, script).0.split_off(2)
    };
    assert_eq!(after_a_slow_move(1, slow), [(60, vec![1])]);
    assert_eq!(after_a_slow_move(2, Failure), [(60, vec![2])]);
    assert_eq!(after_a_slow_move(2, slow), [(600, vec![2])]);
}

#[test]
fn a_failed_link_takes_the_place_of_a_slow_disk_whichever_came_first() {
    let two_faults = |disk_from, links_from| {
        changes(3, |from, to, at| match (from, to) {
            (1, 1) => when(at >= disk_from, Disk(DiskFault::SlowSyncs, 1000)),
            _ => when(to == 2 && at >= links_from, Failure),
        })
    };
    assert_eq!(two_faults(0, 60_000), [(0, vec![1]), (60, vec![2])]);
    assert_eq!(two_faults(60_000, 0), [(0, vec![2])]);
}

#[test]
fn a_flapping_node_takes_the_place_of_a_slow_one() {
    let script = |from, to, at| match (from, to) {
        (2, 2) => when(at >= 20_000 && at % 10_000 < 1000, Fencing),
        _ => when((from, to) == (3, 3), Disk(DiskFault::SlowSyncs, 0)),
    };
    assert_eq!(changes(3, script), [(0, vec![3]), (40, vec![2])]);
}

#[test]
fn a_node_that_stalls_during_the_probation_for_a_link_leaves_all_its_partitions() {
    let (changes, last) = run(3, 60, |from, to, at, _| match (from, to) {
        (2, 2) => stalls(at),
        _ => when((from, to) == (1, 2) && at < 20_000, Failure),
    });
    assert_eq!(changes[0], (0, vec![2]));
    assert_eq!(changes.len(), 1);
    assert_eq!(last.holdups[&NodeId::new(2)].followers.len(), 2);
}
