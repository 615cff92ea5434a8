//! Tests of requested elections, the leader rebalance, and added replicas of internal topics.

use super::*;
use crate::request::{ElectLeaders, ElectionType, WantedReplicas};
use crate::response::BalancedLeaders;

impl World {
    fn elect(&mut self, kind: ElectionType, topics: Option<Vec<(&str, &[i32])>>) -> String {
        let ids = |ids: &[i32]| ids.iter().copied().map(PartitionId::new).collect();
        let topics = topics.map(|topics| {
            let named = topics.into_iter();
            named
                .map(|(name, partitions)| (name.to_owned(), ids(partitions)))
                .collect()
        });
        let request = ControllerRequest::ElectLeaders(ElectLeaders {
            kind,
            topics,
            log_ends: None,
        });
        let ControllerResponse::ElectLeaders(Ok(results)) = self.submit(request) else {
            panic!("a response of another kind")
        };
        let all = results.into_iter().flat_map(|(name, partitions)| {
            let results = partitions.into_iter();
            results.map(move |(id, result)| {
                (
                    format!("{name}-{id}"),
                    result.map(|()| "elected".to_owned()),
                )
            })
        });
        lines(all)
    }

    fn balance(&mut self) -> BalancedLeaders {
        match self.submit(ControllerRequest::BalanceLeaders) {
            ControllerResponse::BalanceLeaders(balanced) => balanced,
            other => panic!("{other:?}"),
        }
    }

    fn raise(&mut self, factor: usize) -> usize {
        let wanted = ["none", "__consumer_offsets"].map(|topic| WantedReplicas {
            topic: topic.to_owned(),
            factor,
        });
        let request = ControllerRequest::RaiseInternalTopics {
            wanted: wanted.into(),
        };
        match self.submit(request) {
            ControllerResponse::RaiseInternalTopics { added } => added,
            other => panic!("{other:?}"),
        }
    }

    /// Every leader proposes all active replicas that may join its ISR.
    fn catch_up(&mut self) {
        let topics: Vec<_> = self.image.topics().cloned().collect();
        for topic in topics {
            for (partition, state) in topic.partitions() {
                let leader = state.leader.expect("led");
                let may_join = |node: &&NodeId| {
                    self.image.is_active(**node)
                        && may_follow(&self.controller, &self.image, &topic, state, **node)
                };
                let live = state.replicas.iter().filter(may_join);
                let item = AlterPartitionItem {
                    partition,
                    leader_epoch: state.leader_epoch,
                    partition_epoch: state.partition_epoch,
                    isr: live.map(|node| (*node, None)).collect(),
                };
                let request = AlterPartition {
                    attempt: 0,
                    node: leader,
                    broker_epoch: self.broker_epoch(leader.get()),
                    topics: [(topic.id, vec![item])].into(),
                };
                self.submit(ControllerRequest::AlterPartition(request));
            }
        }
    }
}

#[test]
fn an_operator_elects_preferred_leaders_and_is_refused_as_in_kafka() {
    let mut world = World::with_brokers(&[1, 2, 3]);
    world.manual("a", &[1, 2, 3]);
    world.manual("b", &[2, 3]);
    world.manual("one", &[3]);
    world.status(2, WantedStatus::Fenced);
    world.status(3, WantedStatus::Fenced);
    let mut out = world.elect(
        ElectionType::Preferred,
        Some(vec![
            ("a", &[0, 7]),
            ("b", &[0]),
            ("none", &[0]),
            ("one", &[0]),
        ]),
    );
    out += "\n-- all, unclean\n";
    out += &world.elect(ElectionType::Unclean, None);
    world.status(3, WantedStatus::Unfenced);
    world.status(2, WantedStatus::Unfenced);
    world.catch_up();
    out += "\n-- twice in one request\n";
    out += &world.partitions("b");
    out += &world.elect(ElectionType::Preferred, Some(vec![("b", &[0, 0])]));
    out += "\n";
    out += &world.partitions("b");
    out += "-- all, preferred: ";
    out += &world.elect(ElectionType::Preferred, None);
    check(
        &out,
        expect![[r#"
        a-0: ELECTION_NOT_NEEDED: Leader election not needed for topic partition.
        a-7: UNKNOWN_TOPIC_OR_PARTITION: No such partition as a-7
        b-0: PREFERRED_LEADER_NOT_AVAILABLE: The preferred leader was not available.
        none-0: UNKNOWN_TOPIC_OR_PARTITION: No such topic as none
        one-0: PREFERRED_LEADER_NOT_AVAILABLE: The preferred leader was not available.
        -- all, unclean
        b-0: ELIGIBLE_LEADERS_NOT_AVAILABLE: Eligible topic partition leaders are not available.
        one-0: ELIGIBLE_LEADERS_NOT_AVAILABLE: Eligible topic partition leaders are not available.
        -- twice in one request
        0: leader 3 isr [2,3] elr [] of [2,3] epochs 3/4
        b-0: elected
        b-0: elected
        0: leader 2 isr [2,3] elr [] of [2,3] epochs 4/5
        -- all, preferred: "#]],
    );
}

#[test]
fn an_unclean_election_elects_an_active_replica_and_marks_the_epoch() {
    let mut world = World::with_brokers(&[1, 2]);
    world.manual("a", &[1, 2]);
    world.status(2, WantedStatus::Fenced);
    world.status(1, WantedStatus::Fenced);
    world.status(2, WantedStatus::Unfenced);
    let mut out = world.partitions("a");
    out += &world.elect(ElectionType::Preferred, Some(vec![("a", &[0])]));
    out += "\n";
    out += &world.elect(ElectionType::Unclean, Some(vec![("a", &[0])]));
    out += "\n";
    out += &world.partitions("a");
    check(
        &out,
        expect![[r#"
        0: leader none isr [] elr [1] of [1,2] epochs 1/2
        a-0: PREFERRED_LEADER_NOT_AVAILABLE: The preferred leader was not available.
        a-0: elected
        0: leader 2 isr [2] elr [] of [1,2] epochs 2/3, 2 unclean
    "#]],
    );
}

#[test]
fn more_partitions_than_a_decision_may_change_are_refused() {
    let mut world = World::with_brokers(&[1]);
    let partitions = vec![PartitionId::new(0); 10_001];
    let response = world.submit(ControllerRequest::ElectLeaders(ElectLeaders {
        kind: ElectionType::Preferred,
        topics: Some(vec![("a".to_owned(), partitions)]),
        log_ends: None,
    }));
    assert!(
        matches!(&response, ControllerResponse::ElectLeaders(Err(error))
            if error.code == ErrorCode::PolicyViolation),
        "{response:?}"
    );
}

#[test]
fn every_leadership_returns_to_the_preferred_replica_once_it_is_in_sync() {
    let mut world = World::with_brokers(&[1, 2]);
    let replicas = |first: i32| vec![node(first), node(3 - first)];
    let assignments = (0..20).map(|id| (PartitionId::new(id), replicas(1 + id / 10)));
    world.create(vec![CreatableTopic {
        assignments: assignments.collect(),
        ..topic("a", -1, -1)
    }]);
    world.status(1, WantedStatus::Fenced);
    world.status(1, WantedStatus::Unfenced);
    // Broker 1 is not in sync yet, so no leadership moves.
    assert_eq!(world.balance(), BalancedLeaders::default());
    world.catch_up();
    let others: Vec<i32> = (1..10).collect();
    world.elect(ElectionType::Preferred, Some(vec![("a", &others)]));
    // Only one of broker 1's ten leaderships is still on the other broker. The rebalance moves it back, however small
    // the imbalance is.
    let moved = BalancedLeaders {
        moved: 1,
        are_more: false,
    };
    assert_eq!(world.balance(), moved);
    assert_eq!(world.balance(), BalancedLeaders::default());
}

#[test]
fn a_broker_with_a_full_disk_leads_only_partitions_that_no_other_can_lead() {
    let mut world = World::with_brokers(&[1, 2, 3]);
    world.manual("a", &[1, 2, 3]);
    world.manual("alone", &[1]);
    let mut out = String::new();
    let mut show = |what: &str, world: &World| {
        out += &format!("{what}\n{}", world.partitions("a"));
    };
    world.status(2, WantedStatus::DiskFull);
    show("2 is full", &world);
    world.status(1, WantedStatus::DiskFull);
    show("1 too", &world);
    world.status(3, WantedStatus::Fenced);
    show("3 is gone", &world);
    world.status(3, WantedStatus::Unfenced);
    world.catch_up();
    show("3 is back", &world);
    let preferred = world.elect(ElectionType::Preferred, Some(vec![("a", &[0])]));
    assert!(preferred.contains("PREFERRED_LEADER_NOT_AVAILABLE"));
    assert_eq!(world.balance(), BalancedLeaders::default());
    world.create(vec![topic("new", 6, 2)]);
    world.manual("chosen", &[2, 3]);
    for name in ["new", "chosen"] {
        let topic = world.image.topic(name).expect("exists");
        let mut states = topic.partitions().map(|(_, state)| state);
        assert!(states.all(|state| state.leader == Some(node(3))));
    }
    world.status(1, WantedStatus::DiskFreed);
    show("1 has room", &world);
    assert_eq!(world.balance().moved, 1);
    show("balanced", &world);
    out += &world.partitions("alone");
    check(
        &out,
        expect![[r#"
            2 is full
            0: leader 1 isr [1,3] elr [] of [1,2,3] epochs 0/1
            1 too
            0: leader 3 isr [1,3] elr [] of [1,2,3] epochs 1/2
            3 is gone
            0: leader 1 isr [1] elr [3] of [1,2,3] epochs 2/3
            3 is back
            0: leader 3 isr [1,3] elr [] of [1,2,3] epochs 3/4
            1 has room
            0: leader 3 isr [1,3] elr [] of [1,2,3] epochs 3/4
            balanced
            0: leader 1 isr [1,3] elr [] of [1,2,3] epochs 4/5
            0: leader 1 isr [1] elr [] of [1] epochs 0/0
        "#]],
    );
}

#[test]
fn a_broker_with_a_full_disk_is_in_an_isr_only_while_that_is_too_small_without_it() {
    let mut world = World::with_brokers(&[1, 2, 3]);
    world.manual("a", &[1, 2, 3]);
    world.status(2, WantedStatus::DiskFull);
    world.catch_up();
    assert!(world.partitions("a").contains("isr [1,3]"));
    world.status(3, WantedStatus::Fenced);
    world.catch_up();
    assert!(world.partitions("a").contains("isr [1,2]"));
    world.status(3, WantedStatus::Unfenced);
    world.catch_up();
    assert!(world.partitions("a").contains("isr [1,3]"));
}

#[test]
fn a_new_node_can_replace_any_of_three_replicas_with_full_disks() {
    for target in [[4, 2, 3], [1, 4, 3], [1, 2, 4]] {
        let mut world = World::of_nodes(4);
        world.manual("a", &[1, 2, 3]);
        for id in [3, 2, 1] {
            world.status(id, WantedStatus::DiskFull);
        }
        world.accept(super::operations::reassign("a", 0, &target));
        world.advance(1);
        world.catch_up();
        assert_eq!(world.replica_sets("a"), [target]);
    }
}

#[test]
fn a_leader_with_a_damaged_log_leads_again_only_once_it_is_in_sync_again() {
    let mut world = World::with_brokers(&[1, 2, 3]);
    world.manual("a", &[1, 2, 3]);
    world.status(3, WantedStatus::Fenced);
    let item = AlterPartitionItem {
        partition: PartitionId::new(0),
        leader_epoch: chronik_types::LeaderEpoch::new(0),
        partition_epoch: chronik_types::PartitionEpoch::new(1),
        isr: vec![(node(2), None)],
    };
    let request = AlterPartition {
        attempt: 0,
        node: node(1),
        broker_epoch: world.broker_epoch(1),
        topics: [(world.topic_id("a"), vec![item])].into(),
    };
    world.submit(ControllerRequest::AlterPartition(request));
    // The damaged replica has left the ISR without entering the ELR, so it cannot be elected.
    let mut out = world.partitions("a");
    assert_eq!(world.balance(), BalancedLeaders::default());
    world.catch_up();
    assert_eq!(world.balance().moved, 1);
    out += &world.partitions("a");
    check(
        &out,
        expect![[r#"
            0: leader 2 isr [2] elr [] of [1,2,3] epochs 1/2
            0: leader 1 isr [1,2] elr [] of [1,2,3] epochs 2/4
        "#]],
    );
}

#[test]
fn a_decision_moves_a_thousand_leaderships_and_says_if_there_are_more() {
    let mut world = World::with_brokers(&[1, 2]);
    let assignments = (0..1500).map(|id| (PartitionId::new(id), vec![node(1), node(2)]));
    world.create(vec![CreatableTopic {
        assignments: assignments.collect(),
        ..topic("a", -1, -1)
    }]);
    world.status(1, WantedStatus::Fenced);
    world.status(1, WantedStatus::Unfenced);
    world.catch_up();
    let rounds = [(); 3].map(|()| world.balance());
    let expected = [(1000, true), (500, false), (0, false)];
    assert_eq!(rounds.map(|round| (round.moved, round.are_more)), expected);
}

#[test]
fn internal_topics_of_a_lone_node_grow_with_the_cluster() {
    let mut world = World::with_brokers(&[1]);
    world.create(vec![
        topic("__consumer_offsets", 6, 1),
        topic("of-a-user", 2, 1),
    ]);
    assert_eq!(world.raise(3), 0);
    for id in [2, 3] {
        world.register(id, DirectoryState::Clean);
        world.status(id, WantedStatus::Unfenced);
    }
    let mut out = format!("{} added\n", world.raise(3));
    out += &world.partitions("__consumer_offsets");
    // No further replica is added until the first one has caught up.
    assert_eq!(world.raise(3), 0);
    let offsets = world.image.topic("__consumer_offsets").expect("exists");
    let raised = offsets.partition(PartitionId::new(0)).expect("exists");
    // The new replica does not raise min ISR yet, so writes continue.
    assert_eq!(world.image.min_isr(&offsets.name, raised), 1);
    let mut rounds = 0;
    loop {
        world.catch_up();
        if world.raise(3) == 0 {
            break;
        }
        rounds += 1;
    }
    world.balance();
    out += &format!("{rounds} rounds later\n");
    out += &world.partitions("__consumer_offsets");
    out += &world.partitions("of-a-user");
    check(
        &out,
        expect![[r#"
        1 added
        0: leader 1 isr [1] elr [] of [2,1] epochs 0/1
        1: leader 1 isr [1] elr [] of [1] epochs 0/0
        2: leader 1 isr [1] elr [] of [1] epochs 0/0
        3: leader 1 isr [1] elr [] of [1] epochs 0/0
        4: leader 1 isr [1] elr [] of [1] epochs 0/0
        5: leader 1 isr [1] elr [] of [1] epochs 0/0
        11 rounds later
        0: leader 2 isr [2,1,3] elr [] of [2,1,3] epochs 1/5
        1: leader 3 isr [3,1,2] elr [] of [3,1,2] epochs 1/5
        2: leader 2 isr [2,1,3] elr [] of [2,1,3] epochs 1/5
        3: leader 3 isr [3,1,2] elr [] of [3,1,2] epochs 1/5
        4: leader 1 isr [1,2,3] elr [] of [1,2,3] epochs 0/4
        5: leader 1 isr [1,3,2] elr [] of [1,3,2] epochs 0/4
        0: leader 1 isr [1] elr [] of [1] epochs 0/0
        1: leader 1 isr [1] elr [] of [1] epochs 0/0
    "#]],
    );
}

#[test]
fn a_replica_is_added_in_another_rack() {
    let mut world = World::new();
    for (id, rack) in [(1, "a"), (2, "a"), (3, "b")] {
        world.rack = Some(rack.to_owned());
        world.register(id, DirectoryState::Clean);
        world.status(id, WantedStatus::Unfenced);
    }
    world.manual("__consumer_offsets", &[1]);
    world.raise(2);
    let topic = world.image.topic("__consumer_offsets").expect("exists");
    let state = topic.partition(PartitionId::new(0)).expect("exists");
    assert_eq!(state.replicas, [node(1), node(3)]);
}

#[test]
fn the_last_leader_is_elected_after_all_lost_their_tails_unless_its_disk_is_new() {
    let lose_all = |last: DirectoryState| {
        let mut world = World::with_brokers(&[1, 2, 3]);
        world.create(vec![CreatableTopic {
            assignments: vec![(PartitionId::new(0), vec![node(1), node(2), node(3)])],
            configs: vec![(
                "chronik.durability".to_owned(),
                Some("quorum-memory".to_owned()),
            )],
            ..topic("a", -1, -1)
        }]);
        // All brokers restart at once, as after a power cut, so none was fenced beforehand.
        for id in [2, 3] {
            world.register(id, DirectoryState::Intact);
        }
        world.register(1, last);
        for id in [2, 3, 1] {
            world.status(id, WantedStatus::Unfenced);
        }
        world.partitions("a")
    };
    let out = lose_all(DirectoryState::Intact) + &lose_all(DirectoryState::Lost);
    check(
        &out,
        expect![[r#"
        0: leader 1 isr [1] elr [] of [1,2,3] epochs 2/4, 2 unclean
        0: leader none isr [] elr [] of [1,2,3] epochs 1/3
    "#]],
    );
}

/// Stops brokers 1, 2 and 3 cleanly in this order, and restarts 1 and 3. If `is_copy` is true, broker 3 restarts with
/// an outdated copy of its directory, from an earlier broker epoch.
fn restart_without_the_second(durability: &str, is_copy: bool) -> String {
    let mut world = World::with_brokers(&[1, 2, 3]);
    world.create(vec![CreatableTopic {
        assignments: vec![(PartitionId::new(0), vec![node(1), node(2), node(3)])],
        configs: vec![("chronik.durability".to_owned(), Some(durability.to_owned()))],
        ..topic("a", -1, -1)
    }]);
    for id in [1, 2] {
        world.status(id, WantedStatus::ShuttingDown);
        world.status(id, WantedStatus::Fenced);
    }
    // The shutdown of broker 3 is not recorded, because no controller is left by then.
    let mut out = world.partitions("a");
    world.register(1, DirectoryState::Clean);
    world.status(1, WantedStatus::Unfenced);
    let last = world.broker_epoch(3).get();
    let closed_with_broker_epoch = BrokerEpoch::new(last - u64::from(is_copy));
    world.register_after(3, 3, DirectoryState::Clean, Some(closed_with_broker_epoch));
    world.status(3, WantedStatus::Unfenced);
    out += &world.partitions("a");
    out
}

#[test]
fn the_broker_that_stopped_last_leads_again_unless_its_directory_is_outdated() {
    for durability in ["quorum-fsync", "quorum-memory"] {
        check(
            &restart_without_the_second(durability, false),
            expect![[r#"
            0: leader 3 isr [3] elr [2] of [1,2,3] epochs 2/2
            0: leader 3 isr [3] elr [2] of [1,2,3] epochs 4/4
        "#]],
        );
        // Broker 2 may have records that the outdated copy lacks, so broker 3 is not elected.
        check(
            &restart_without_the_second(durability, true),
            expect![[r#"
            0: leader 3 isr [3] elr [2] of [1,2,3] epochs 2/2
            0: leader none isr [] elr [2] of [1,2,3] epochs 3/3
        "#]],
        );
    }
}

#[test]
fn unsynced_records_count_as_lost_after_a_crash_whatever_the_durability_is_now() {
    let restarted = |was_in_memory: bool| {
        let mut world = World::with_brokers(&[1, 2]);
        world.manual("a", &[1, 2]);
        let id = world.image.topic("a").expect("exists").id;
        world.status(2, WantedStatus::Fenced);
        world.status(1, WantedStatus::Fenced);
        world.register_with(1, 1, |request| {
            request
                .unsynced
                .extend(was_in_memory.then_some((id, PartitionId::new(0))));
        });
        world.status(1, WantedStatus::Unfenced);
        world.partitions("a")
    };
    check(
        &(restarted(false) + &restarted(true)),
        expect![[r#"
        0: leader 1 isr [1] elr [] of [1,2] epochs 2/3
        0: leader 1 isr [1] elr [] of [1,2] epochs 2/4, 2 unclean
    "#]],
    );
}

#[test]
fn a_broker_with_a_different_directory_is_not_elected_even_if_that_is_clean() {
    let mut world = World::with_brokers(&[1, 2]);
    world.manual("a", &[1, 2]);
    world.status(2, WantedStatus::Fenced);
    world.status(1, WantedStatus::Fenced);
    // Broker 1 returns with an old disk, whose directory was shut down cleanly long ago.
    world.register_from(1, 77, DirectoryState::Clean);
    world.status(1, WantedStatus::Unfenced);
    check(
        &world.partitions("a"),
        expect![[r#"
        0: leader none isr [] elr [] of [1,2] epochs 1/3
    "#]],
    );
}

#[test]
fn a_shutting_down_broker_cannot_be_unfenced_in_the_same_broker_epoch() {
    let mut world = World::with_brokers(&[1, 2]);
    world.status(1, WantedStatus::ShuttingDown);
    let refused = world.status(1, WantedStatus::Unfenced);
    assert!(
        matches!(&refused, ControllerResponse::UpdateBrokerStatus(Err(error))
            if error.code == ErrorCode::InvalidRequest),
        "{refused:?}"
    );
    world.register(1, DirectoryState::Clean);
    world.status(1, WantedStatus::Unfenced);
    assert!(world.image.is_active(node(1)));
}

#[test]
fn a_voter_cannot_be_removed_and_a_removed_broker_leads_its_sole_replicas_on_return() {
    let mut world = World::with_brokers(&[1, 2]);
    world.manual("both", &[1, 2]);
    world.manual("alone", &[1]);
    let remove =
        |world: &mut World| match world.submit(ControllerRequest::RemoveBroker { node: node(1) }) {
            ControllerResponse::RemoveBroker(Ok(())) => "removed\n".to_owned(),
            ControllerResponse::RemoveBroker(Err(error)) => format!("{error}\n"),
            other => panic!("{other:?}"),
        };
    world.controller.set_voters([node(1)]);
    let mut out = remove(&mut world);
    world.controller.set_voters([]);
    out += &remove(&mut world);
    out += &remove(&mut world);
    world.register(1, DirectoryState::Clean);
    world.status(1, WantedStatus::Unfenced);
    out += &world.partitions("both");
    out += &world.partitions("alone");
    check(
        &out,
        expect![[r#"
        INVALID_REQUEST: Broker 1 is a voter of the metadata quorum and cannot be unregistered.
        removed
        BROKER_ID_NOT_REGISTERED: Broker ID 1 is not currently registered
        0: leader 2 isr [2] elr [] of [1,2] epochs 1/1
        0: leader 1 isr [1] elr [] of [1] epochs 2/3, 2 unclean
    "#]],
    );
}

#[test]
fn a_leader_that_is_unaware_of_a_higher_min_isr_cannot_shrink_the_isr() {
    let mut world = World::with_brokers(&[1, 2]);
    world.manual("a", &[1, 2]);
    let topic = world.image.topic("a").expect("exists").clone();
    let known = topic.partition(PartitionId::new(0)).expect("exists");
    let two = ("min.insync.replicas".to_owned(), Some("2".to_owned()));
    alter_all(&mut world, &ConfigResource::ClusterDefault, &[two]).expect("legal");
    let item = AlterPartitionItem {
        partition: PartitionId::new(0),
        leader_epoch: known.leader_epoch,
        partition_epoch: known.partition_epoch,
        isr: vec![(node(1), None)],
    };
    let request = AlterPartition {
        attempt: 0,
        node: node(1),
        broker_epoch: world.broker_epoch(1),
        topics: [(topic.id, vec![item])].into(),
    };
    let response = world.submit(ControllerRequest::AlterPartition(request));
    let ControllerResponse::AlterPartition(Ok(results)) = response else {
        panic!("{response:?}")
    };
    let refused = results[&topic.id][0].1.as_ref();
    let refused = refused
        .expect_err("broker 2 would enter the ELR without the records that broker 1 commits alone");
    assert_eq!(refused.code, ErrorCode::InvalidUpdateVersion);
}

#[test]
fn configurations_that_affect_elections_take_effect_at_once() {
    let mut world = World::with_brokers(&[1, 2, 3]);
    world.manual("a", &[1, 2, 3]);
    for id in [2, 3] {
        world.status(id, WantedStatus::Fenced);
    }
    let mut out = world.partitions("a");
    let mut set = |world: &mut World, name: &str, value: &str| {
        let alteration = ConfigAlteration {
            resource: ConfigResource::Topic(TopicName::new("a").expect("legal")),
            ops: vec![(name.to_owned(), AlterConfigOp::Set(Some(value.to_owned())))],
            replace: false,
        };
        world.submit(ControllerRequest::IncrementalAlterConfigs(
            IncrementalAlterConfigs {
                author: None,
                resources: vec![alteration],
                validate_only: false,
            },
        ));
        out += &format!("{name}={value}\n{}", world.partitions("a"));
    };
    // The leader now commits alone, so 2 and 3 may lack committed records and cannot be in the ELR.
    set(&mut world, "min.insync.replicas", "1");
    world.status(1, WantedStatus::Fenced);
    world.status(2, WantedStatus::Unfenced);
    set(&mut world, "unclean.leader.election.enable", "true");
    check(
        &out,
        expect![[r#"
        0: leader 1 isr [1] elr [3] of [1,2,3] epochs 0/2
        min.insync.replicas=1
        0: leader 1 isr [1] elr [] of [1,2,3] epochs 0/3
        unclean.leader.election.enable=true
        0: leader 2 isr [2] elr [] of [1,2,3] epochs 2/5, 2 unclean
    "#]],
    );
}
