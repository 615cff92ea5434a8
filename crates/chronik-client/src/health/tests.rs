//! Tests of the health rules on three-node clusters with one fault at a time.

use std::collections::BTreeMap;

use chronik_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use expect_test::{Expect, expect};

use super::*;
use crate::{ActiveProducer, HangingReason, OpenTransaction, ProducerIdentity};
use crate::{NodeDisk, NodeImage, Quorum, QuorumReplica, RegisteredNode, ReplicatedTopic};

const fn id(node: i32) -> NodeId {
    NodeId::new(node)
}

fn partition(leader: Option<i32>, replicas: &[i32], isr: &[i32]) -> ReplicatedPartition {
    let nodes = |ids: &[i32]| ids.iter().copied().map(NodeId::new).collect();
    ReplicatedPartition {
        leader: leader.map(NodeId::new),
        replicas: nodes(replicas),
        isr: nodes(isr),
        adding: Vec::new(),
        elr: Vec::new(),
        last_known_elr: Vec::new(),
        min_isr: Some(if replicas.len() > 2 { 2 } else { 1 }),
    }
}

/// Three caught-up nodes, and one topic with two partitions.
fn healthy() -> Overview {
    let moment = Some(Duration::from_millis(40));
    let replica = |node| QuorumReplica {
        node,
        directory: None,
        voter: true,
        end: Some(Offset::new(20)),
        heard_ago: moment,
        caught_up_ago: moment,
    };
    let node = |id: NodeId| Node {
        dead_letter_faults: Vec::new(),
        registered: Some(RegisteredNode {
            addr: format!("h{id}:9092"),
            rack: None,
            fenced: false,
        }),
        replica: Some(replica(id)),
        image: Some(Ok(NodeImage {
            stalls: Vec::new(),
            has_unapplied_files: false,
            has_drifted_files: false,
            links: Vec::new(),
            stalled_partitions: BTreeMap::new(),
            is_cut_off: false,
            intended_voters: Vec::new(),
            budgets: Vec::new(),
            pending_stage: None,
            excessive_skew_ms: None,
            end: Offset::new(20),
            high_watermark: Offset::new(20),
            contact_ago: moment,
            clock_ahead_ms: 5,
            clock_error_ms: 1,
        })),
        disk: Some(NodeDisk {
            total: 100,
            usable: 1,
        }),
        not_ready: None,
        foreign_cluster_id: None,
        offline: BTreeMap::new(),
    };
    let ids = [id(1), id(2), id(3)];
    let partitions = [
        (
            PartitionId::new(0),
            partition(Some(1), &[1, 2, 3], &[1, 2, 3]),
        ),
        (
            PartitionId::new(1),
            partition(Some(2), &[2, 3, 1], &[2, 3, 1]),
        ),
    ];
    let topic = ReplicatedTopic {
        internal: false,
        partitions: partitions.into(),
    };
    Overview {
        tables: TablesStatus::default(),
        reported: Default::default(),
        cluster_id: "c".to_owned(),
        quorum: Ok(Quorum {
            leader: id(1),
            epoch: LeaderEpoch::new(3),
            high_watermark: Offset::new(20),
            replicas: ids.map(replica).to_vec(),
        }),
        nodes: ids.into_iter().map(|id| (id, node(id))).collect(),
        topics: BTreeMap::from([("orders".to_owned(), topic)]),
        foreign_addresses: BTreeMap::new(),
        operations: None,
        transactions: Vec::new(),
        taken_at: Timestamp::from_millis(100_000),
    }
}

fn check(change: impl FnOnce(&mut Overview), expected: Expect) {
    let mut overview = healthy();
    change(&mut overview);
    let health = Health::of(&overview);
    let mut text = String::new();
    for problem in &health.lines(Severity::Problem) {
        text += &format!("problem: {problem}\n");
    }
    for remark in &health.lines(Severity::Note) {
        text += &format!("note: {remark}\n");
    }
    for unhealthy in &health.partitions {
        let topic = &unhealthy.topic;
        let partition = unhealthy.partition;
        text += &format!(
            "{topic}-{partition}: {}: {}\n",
            unhealthy.state,
            unhealthy.why()
        );
    }
    expected.assert_eq(&text);
}

fn replica(overview: &mut Overview, node: i32) -> &mut QuorumReplica {
    let node = overview.nodes.get_mut(&id(node)).unwrap();
    node.replica.as_mut().unwrap()
}

fn fence(overview: &mut Overview, node: i32) {
    let node = overview.nodes.get_mut(&id(node)).unwrap();
    node.registered.as_mut().unwrap().fenced = true;
}

fn set(overview: &mut Overview, partitions: [ReplicatedPartition; 2]) {
    let topic = overview.topics.get_mut("orders").unwrap();
    topic.partitions = (0..).map(PartitionId::new).zip(partitions).collect();
}

#[test]
fn three_caught_up_nodes_are_healthy() {
    check(|_| {}, expect![""]);
}

#[test]
fn a_voter_that_is_down_uses_up_the_tolerance_and_too_few_voters_are_only_a_warning() {
    let summary = |overview: &Overview| {
        let voters = Voters::of(overview).unwrap();
        (
            voters.text(),
            Health::of(overview).lines(Severity::Warning).len(),
        )
    };
    let mut overview = healthy();
    let expected = "3 voters, tolerates 1 failure";
    assert_eq!(summary(&overview), (expected.to_owned(), 0));
    fence(&mut overview, 3);
    let expected = "3 voters, 1 down, tolerates 0 failures";
    assert_eq!(summary(&overview), (expected.to_owned(), 0));

    let mut overview = healthy();
    overview.quorum.as_mut().unwrap().replicas[2].voter = false;
    let expected = "2 voters, tolerates 0 failures";
    assert_eq!(summary(&overview), (expected.to_owned(), 1));
    assert!(Health::of(&overview).is_good());
}

#[test]
fn add_voter_is_advised_only_if_no_running_node_is_being_promoted() {
    let warning = |intended: [&[i32]; 3]| {
        let mut overview = healthy();
        for (node, intended) in overview.nodes.values_mut().zip(intended) {
            let image = node.image.as_mut().unwrap().as_mut().unwrap();
            image.intended_voters = intended.iter().copied().map(id).collect();
        }
        overview.quorum.as_mut().unwrap().replicas[2].voter = false;
        let third = overview.nodes.get_mut(&id(3)).unwrap();
        third.replica.as_mut().unwrap().voter = false;
        Health::of(&overview).lines(Severity::Warning).concat()
    };
    let promoted = warning([&[], &[], &[1, 2, 3]]);
    let expected = "controller; node 3 is being promoted to a voter";
    assert!(promoted.ends_with(expected), "{promoted}");
    // No node is being promoted: node 3 does not list itself as an intended voter, and node 4 is not running.
    let advised = warning([&[1, 2, 3, 4], &[1, 2, 3], &[]]);
    assert!(advised.contains("add-voter"), "{advised}");
}

#[test]
fn a_node_that_is_down_is_named_for_each_affected_partition() {
    check(
        |overview| {
            fence(overview, 3);
            replica(overview, 3).heard_ago = Some(Duration::from_secs(130));
            set(
                overview,
                [
                    partition(Some(1), &[1, 2, 3], &[1, 2]),
                    partition(None, &[3], &[3]),
                ],
            );
        },
        expect![[r#"
            problem: node 3 is fenced and has not responded to the controller (node 1) for 2 min
            problem: 1 partition is offline
            problem: 1 partition is under-replicated
            note: topics with replication factor 1, unavailable if that broker is down: orders; add replicas with kafka-reassign-partitions
            orders-1: offline: node 3 is fenced
            orders-0: under-replicated: node 3 is fenced
        "#]],
    );
}

#[test]
fn a_replica_that_is_alive_and_not_in_sync_lags_behind() {
    check(
        |overview| {
            set(
                overview,
                [
                    partition(Some(1), &[1, 2, 3], &[1]),
                    partition(Some(1), &[1, 2, 9], &[1, 2]),
                ],
            );
        },
        expect![[r#"
            problem: 1 partition is under min ISR
            problem: 1 partition is under-replicated
            orders-0: under min ISR: node 2 lags behind, node 3 lags behind
            orders-1: under-replicated: node 9 is not there
        "#]],
    );
}

#[test]
fn a_replica_being_added_does_not_make_a_partition_under_replicated() {
    check(
        |overview| {
            let moving = |isr: &[i32]| ReplicatedPartition {
                adding: vec![id(3)],
                min_isr: Some(1),
                ..partition(Some(1), &[2, 3, 1], isr)
            };
            set(overview, [moving(&[1, 2]), moving(&[1])]);
        },
        expect![[r#"
            problem: 1 partition is under-replicated
            orders-1: under-replicated: node 2 lags behind, node 3 is being added
        "#]],
    );
}

#[test]
fn the_unclean_election_command_is_shown_if_no_replica_can_be_elected() {
    check(
        |overview| {
            fence(overview, 3);
            let lost = partition(None, &[1, 2, 3], &[]);
            let mut waits = partition(None, &[2, 3, 1], &[]);
            waits.elr = vec![id(3)];
            set(overview, [lost, waits]);
        },
        expect![[r#"
            problem: node 3 is fenced
            problem: 2 partitions are offline
            orders-0: offline: node 1 may lack records, node 2 may lack records, node 3 is fenced; needs an unclean election, which may lose records: `chronik cluster elect-leaders --unclean --topic orders --partition 0 --bootstrap h1:9092`
            orders-1: offline: node 2 may lack records, node 3 is fenced, node 1 may lack records; restart node 3, or run an unclean election, which may lose records: `chronik cluster elect-leaders --unclean --topic orders --partition 1 --bootstrap h2:9092`
        "#]],
    );
}

#[test]
fn a_running_last_known_elr_member_needs_no_unclean_election() {
    check(
        |overview| {
            let mut back = partition(None, &[1, 2, 3], &[]);
            back.last_known_elr = vec![id(2)];
            set(overview, [back, partition(Some(2), &[2], &[2])]);
        },
        expect![[r#"
            problem: 1 partition is offline
            note: topics with replication factor 1, unavailable if that broker is down: orders; add replicas with kafka-reassign-partitions
            orders-0: offline: node 1 may lack records, node 2 is about to lead, node 3 may lack records
        "#]],
    );
}

#[test]
fn a_leader_with_a_full_disk_is_read_only_and_one_without_its_log_is_offline() {
    let full = |overview: &mut Overview| {
        let node = overview.nodes.get_mut(&id(1)).unwrap();
        node.disk.as_mut().unwrap().usable = 0;
        set(
            overview,
            [
                partition(Some(1), &[1, 2, 3], &[1, 2, 3]),
                partition(Some(2), &[2, 3, 1], &[2, 3]),
            ],
        );
    };
    check(
        full,
        expect![[r#"
            problem: node 1 has a full disk
            problem: 1 partition is read-only
            problem: 1 partition is under-replicated
            orders-0: read-only: node 1 has a full disk
            orders-1: under-replicated: node 1 has a full disk
        "#]],
    );
    let damaged = |overview: &mut Overview| {
        let node = overview.nodes.get_mut(&id(1)).unwrap();
        let first = vec![PartitionId::new(0)];
        node.offline.insert("orders".to_owned(), first);
        let single = |node| partition(Some(node), &[node], &[node]);
        set(overview, [single(1), single(1)]);
    };
    check(
        damaged,
        expect![[r#"
            problem: 1 partition is offline
            note: next step: the logs of orders-0 are offline on node 1; stop each of these nodes in turn, run `chronik log salvage DATA_DIR` if it has logged `log_offline`, and start it again
            note: topics with replication factor 1, unavailable if that broker is down: orders; add replicas with kafka-reassign-partitions
            orders-0: offline: node 1 cannot use its log
        "#]],
    );
}

#[test]
fn a_member_without_all_metadata_is_a_problem_only_after_a_while() {
    check(
        |overview| replica(overview, 2).caught_up_ago = Some(Duration::from_secs(9)),
        expect![""],
    );
    check(
        |overview| {
            replica(overview, 2).caught_up_ago = Some(Duration::from_secs(30));
            replica(overview, 3).heard_ago = None;
            let three = overview.nodes.get_mut(&id(3)).unwrap();
            three.image.as_mut().unwrap().as_mut().unwrap().contact_ago = None;
        },
        expect![[r#"
            problem: node 2 has been lagging behind the metadata log for 30 s
            problem: node 3 has not responded since node 1 became the controller
        "#]],
    );
}

#[test]
fn a_new_controller_that_has_not_heard_from_every_node_is_no_problem() {
    check(
        |overview| {
            replica(overview, 2).heard_ago = None;
            replica(overview, 3).caught_up_ago = None;
        },
        expect![""],
    );
}

#[test]
fn a_node_that_was_removed_or_is_joining_is_a_remark() {
    check(
        |overview| {
            let mut four = overview.nodes[&id(3)].clone();
            four.registered = None;
            four.image = None;
            let follower = four.replica.as_mut().unwrap();
            follower.node = id(4);
            follower.voter = false;
            follower.heard_ago = Some(Duration::from_secs(80));
            overview.nodes.insert(id(4), four);
        },
        expect![[r#"
            note: node 4 is not registered: it is joining, or was removed and will disappear from this list
        "#]],
    );
}

#[test]
fn a_node_in_another_cluster_is_a_separate_problem() {
    check(
        |overview| {
            fence(overview, 3);
            let three = overview.nodes.get_mut(&id(3)).unwrap();
            three.foreign_cluster_id = Some("d".to_owned());
            three.image = None;
            let other = ("h9:9092".to_owned(), "e".to_owned());
            overview.foreign_addresses.extend([other]);
        },
        expect![[r#"
            problem: h9:9092 is in another cluster (e)
            problem: node 3 is in another cluster (d)
        "#]],
    );
}

#[test]
fn fewer_registered_nodes_than_expected_are_a_problem() {
    let overview = healthy();
    let mut health = Health::of(&overview);
    health.expect(3, &overview);
    assert!(health.is_good());
    health.expect(4, &overview);
    assert_eq!(
        health.lines(Severity::Problem),
        ["3 of 4 nodes have registered"]
    );
}

#[test]
fn without_a_quorum_partitions_led_by_unresponsive_or_empty_nodes_are_offline() {
    check(
        |overview| {
            overview.quorum = Err("no leader".to_owned());
            let two = overview.nodes.get_mut(&id(2)).unwrap();
            two.image = Some(Err("cannot reach h2:9092".to_owned()));
            let three = overview.nodes.get_mut(&id(3)).unwrap();
            let image = three.image.as_mut().unwrap().as_mut().unwrap();
            image.end = Offset::new(0);
            let led_by = |leader| partition(Some(leader), &[1, 2, 3], &[1, 2, 3]);
            set(overview, [led_by(2), led_by(3)]);
        },
        expect![[r#"
            problem: no active controller: the metadata quorum has no reachable leader (no leader)
            problem: node 3 started with an empty data directory: start the other voters to restore the quorum
            problem: 2 partitions are offline
            note: nodes and partitions are shown as of the last contact with a controller, 40 ms ago
            note: next step: start the voters that are down; if a majority of them is lost for good, run `chronik cluster recover` on a survivor
            note: node 2 did not respond to this command: cannot reach h2:9092
            orders-0: offline: node 2 does not answer, node 3 has an empty directory
            orders-1: offline: node 2 does not answer, node 3 has an empty directory
        "#]],
    );
}

#[test]
fn a_missing_controller_causes_no_further_problems_to_be_reported() {
    check(
        |overview| overview.quorum = Err("no leader".to_owned()),
        expect![[r#"
            problem: no active controller: the metadata quorum has no reachable leader (no leader)
            note: nodes and partitions are shown as of the last contact with a controller, 40 ms ago
        "#]],
    );
}

#[test]
fn a_node_that_the_metadata_lists_as_active_is_a_problem_until_it_is_ready() {
    check(
        |overview| overview.nodes.get_mut(&id(2)).unwrap().not_ready = Some("starting".to_owned()),
        expect![[r#"
            problem: node 2 is not ready (starting)
        "#]],
    );
}

#[test]
fn clock_skew_is_a_note_and_a_node_that_clients_cannot_reach_a_problem() {
    check(
        |overview| {
            let two = overview.nodes.get_mut(&id(2)).unwrap();
            two.image.as_mut().unwrap().as_mut().unwrap().clock_ahead_ms = -3000;
            let three = overview.nodes.get_mut(&id(3)).unwrap();
            three.image = Some(Err("cannot reach h3:9092".to_owned()));
        },
        expect![[r#"
            problem: node 3 did not respond to this command, so clients here cannot use it either: cannot reach h3:9092
            note: the clock of node 2 is 3 s behind that of node 1
        "#]],
    );
}

#[test]
fn metadata_lag_is_computed_from_the_nodes_own_image_if_it_responds() {
    let mut overview = healthy();
    replica(&mut overview, 2).end = Some(Offset::new(12));
    assert_eq!(overview.behind(id(2)), Some(0));
    overview.nodes.get_mut(&id(2)).unwrap().image = None;
    assert_eq!(overview.behind(id(2)), Some(8));
}

#[test]
fn a_hanging_transaction_is_a_problem_and_a_long_one_a_note() {
    // In this test, a transaction without a start time is unknown to the coordinators, and so counts as hanging.
    let open = |(partition, started): (i32, Option<i64>)| OpenTransaction {
        topic: "orders".to_owned(),
        partition: PartitionId::new(partition),
        producer: ActiveProducer {
            identity: ProducerIdentity {
                id: ProducerId::new(70 + i64::from(partition)),
                epoch: ProducerEpoch::new(0),
            },
            last_sequence: None,
            last_timestamp: None,
            coordinator_epoch: None,
            transaction_start: Some(Offset::new(5)),
        },
        start_offset: Offset::new(5),
        holds_last_stable_offset: true,
        transactional_id: started.map(|_| "a\nb".to_owned()),
        started: started.map(Timestamp::from_millis),
        hanging: started.is_none().then_some(HangingReason::UnknownProducer),
    };
    let transactions = [
        (0, Some(80_000)),
        (1, None),
        (2, Some(70_000)),
        (3, Some(99_000)),
    ];
    check(
        |overview| overview.transactions = transactions.map(open).into(),
        expect![[r#"
            problem: a hanging transaction of producer 71 blocks read_committed consumers of orders-1 at offset 5: see `chronik txn find-hanging`
            note: a transaction of producer 72 (transactional id "a\nb"), open for 30 s, holds the last stable offset of orders-2 at 5 (and 1 more): see `chronik txn find-hanging --all`
        "#]],
    );
}

#[test]
fn a_rack_whose_loss_stops_the_quorum_or_a_partition_is_a_warning() {
    for (racks, expected) in [
        (["a", "b", "c"], &[][..]),
        (["a", "a", "a"], &[]),
        (["a", "b", "b"], &["rack \"b\" has 2 of the 3 voters"]),
        (
            ["a", "a", "b"],
            &[
                "rack \"a\" has 2 of the 3 voters",
                "rack \"a\" has all replicas of a partition of orders",
            ],
        ),
    ] {
        let mut overview = healthy();
        for (node, rack) in overview.nodes.values_mut().zip(racks) {
            node.registered.as_mut().unwrap().rack = Some(rack.to_owned());
        }
        let partitions = &mut overview.topics.get_mut("orders").unwrap().partitions;
        partitions.insert(PartitionId::new(2), partition(Some(1), &[1, 2], &[1, 2]));
        let warnings = Health::of(&overview).lines(Severity::Warning);
        let found = warnings.iter().filter(|text| text.starts_with("rack"));
        assert_eq!(
            found
                .map(|text| text.split([',', ';']).next().unwrap())
                .collect::<Vec<_>>(),
            expected
        );
    }
}

fn report(overview: &mut Overview, node: i32) -> &mut NodeImage {
    overview
        .nodes
        .get_mut(&id(node))
        .unwrap()
        .image
        .as_mut()
        .unwrap()
        .as_mut()
        .unwrap()
}

#[test]
fn a_partition_that_commits_nothing_is_a_problem_without_a_known_cause() {
    check(
        |overview| {
            for (leader, awaited) in [(1, vec![id(2), id(3)]), (2, vec![id(1)])] {
                report(overview, leader).stalled_partitions.insert(
                    "orders".to_owned(),
                    [(PartitionId::new(leader - 1), awaited)].into(),
                );
            }
        },
        expect![[r#"
            problem: 2 partitions are stalled
            orders-0: stalled: node 1 leads and cannot commit
            orders-1: stalled: node 1 has not confirmed the leader's records
        "#]],
    );
}

#[test]
fn a_link_is_named_with_its_direction_unless_its_end_is_down() {
    check(
        |overview| {
            let link = |peer| crate::FaultyLink {
                peer: id(peer),
                address: format!("h{peer}:9192"),
                reason: "refused".to_owned(),
                detail: "check it".to_owned(),
                is_problem: true,
            };
            report(overview, 1).links = vec![link(2), link(3)];
            fence(overview, 3);
            overview.nodes.get_mut(&id(3)).unwrap().image = Some(Err("down".to_owned()));
        },
        expect![[r#"
            problem: node 3 is fenced
            problem: the link from node 1 to node 2 at h2:9192 has a fault (refused): check it
        "#]],
    );
}
