//! Drains, removals, voters, maintenance and planned moves.

use chronik_types::ChronikVersion;

use super::*;
use crate::request::{AlterPartitionReassignments, PartitionReassignment};
use crate::{Disk, Drain, Operate, Operation, Plan, Usage};

impl World {
    /// A cluster without brokers that has finalised the newest `chronik.version`.
    pub(super) fn at_newest_level() -> Self {
        Self::at_level(ChronikVersion::NEWEST)
    }

    /// A cluster without brokers that has finalised this level, and whose brokers support no higher one.
    pub(super) fn at_level(level: ChronikVersion) -> Self {
        Self::at_stored_level(level as i16)
    }

    /// A level below the baseline lasts only until a broker registers.
    pub(super) fn at_stored_level(level: i16) -> Self {
        let mut world = Self::new();
        let name = ChronikVersion::NAME;
        world.features = vec![SupportedFeature {
            name: name.to_owned(),
            min: 1,
            max: level,
        }];
        let record = MetadataRecord::FeatureLevelSet {
            name: name.to_owned(),
            level,
        };
        let decided_on = world.image.last_decision().unwrap();
        world.write(MetadataEntry::decided(decided_on, vec![record]));
        world
    }

    /// A cluster of nodes 1 to `nodes`, of which the first three are voters.
    pub(super) fn of_nodes(nodes: i32) -> Self {
        let mut world = Self::at_newest_level();
        (1..=nodes).for_each(|id| world.start(id));
        world.controller.set_voters((1..=nodes.min(3)).map(node));
        world
    }

    pub(super) fn start(&mut self, id: i32) {
        self.register(id, DirectoryState::Clean);
        self.status(id, WantedStatus::Unfenced);
    }

    pub(super) fn operate(&mut self, operation: Operation) -> Plan {
        self.operate_with(operation, Usage::default(), false)
    }

    pub(super) fn operate_with(
        &mut self,
        operation: Operation,
        usage: Usage,
        dry_run: bool,
    ) -> Plan {
        let entries = self.log.len();
        let response = self.submit(ControllerRequest::Operate(Operate {
            operation,
            usage,
            dry_run,
        }));
        let ControllerResponse::Operate(plan) = response else {
            panic!("{response:?}")
        };
        if dry_run || plan.refusal.is_some() {
            assert_eq!(self.log.len(), entries, "it changes nothing");
        }
        plan
    }

    pub(super) fn accept(&mut self, operation: Operation) -> Plan {
        let plan = self.operate(operation);
        assert_eq!(plan.refusal, None);
        plan
    }

    pub(super) fn refusal(&mut self, operation: Operation) -> String {
        self.operate(operation).refusal.unwrap().to_string()
    }

    pub(super) fn advance(&mut self, concurrent_max: u32) {
        self.submit(ControllerRequest::AdvanceMoves { concurrent_max });
    }

    fn reassigning(&self) -> usize {
        let states = self.image.topics().flat_map(|topic| topic.partitions());
        states.filter(|(_, s)| s.reassignment.is_some()).count()
    }

    /// Every leader proposes all active replicas for the ISR.
    pub(super) fn expand_isrs(&mut self) {
        let image = self.image.clone();
        for topic in image.topics() {
            for (partition, state) in topic.partitions() {
                let active = state.replicas.iter().filter(|n| image.is_active(**n));
                let isr: Vec<_> = active.map(|node| (*node, None)).collect();
                let Some(leader) = state.leader.filter(|_| isr.len() > state.isr.len()) else {
                    continue;
                };
                let item = AlterPartitionItem {
                    partition,
                    leader_epoch: state.leader_epoch,
                    partition_epoch: state.partition_epoch,
                    isr,
                };
                self.submit(ControllerRequest::AlterPartition(AlterPartition {
                    attempt: 0,
                    node: leader,
                    broker_epoch: self.broker_epoch(leader.get()),
                    topics: [(topic.id, vec![item])].into(),
                }));
            }
        }
    }

    /// Advances the moves and expands the ISRs until nothing changes.
    pub(super) fn settle(&mut self) {
        loop {
            let entries = self.log.len();
            self.advance(64);
            self.expand_isrs();
            if self.log.len() == entries {
                return;
            }
        }
    }

    pub(super) fn replica_sets(&self, name: &str) -> Vec<Vec<i32>> {
        let states = self.image.topic(name).unwrap().partitions();
        let ids = states.map(|(_, state)| state.replicas.iter().map(|n| n.get()).collect());
        ids.collect()
    }
}

pub(super) fn factor(name: &str, factor: i16) -> Operation {
    Operation::SetReplicationFactor(vec![(name.to_owned(), factor)])
}

pub(super) fn reassign(name: &str, partition: i32, replicas: &[i32]) -> Operation {
    let replicas = replicas.iter().copied().map(node).collect();
    Operation::Reassign(vec![(
        name.to_owned(),
        PartitionId::new(partition),
        replicas,
    )])
}

#[test]
fn a_drain_moves_every_replica_a_few_at_a_time_and_takes_no_new_ones() {
    let mut world = World::of_nodes(4);
    world.create(vec![topic("a", 12, 3)]);
    let preview = world.operate_with(Operation::Drain(node(4)), Usage::default(), true);
    assert_eq!(world.accept(Operation::Drain(node(4))), preview);
    assert_eq!(preview.moves.len(), 9);
    assert!(world.accept(Operation::Drain(node(4))).moves.is_empty());
    for _ in 0..2 {
        world.advance(2);
        assert_eq!(world.reassigning(), 2);
    }
    world.create(vec![topic("b", 8, -1)]);
    world.settle();
    assert_eq!(world.image.replica_count(node(4)), 0);
    assert_eq!(world.image.planned_move_count(), 0);
    assert!(world.replica_sets("a").iter().all(|set| set.len() == 3));
    let refused = world.create(vec![topic("c", 1, 4)]);
    assert!(
        refused.contains("Draining brokers do not count: 4"),
        "{refused}"
    );
}

#[test]
fn three_nodes_shrink_to_one_and_internal_topics_shrink_with_them() {
    let mut world = World::of_nodes(3);
    world.create(vec![topic("a", 3, 3), topic("__consumer_offsets", 4, -1)]);
    world.status(3, WantedStatus::Fenced);
    check(
        &world.refusal(Operation::RemoveNode(node(3))),
        expect![
            "INVALID_REPLICATION_FACTOR: Without node 3, 2 running node(s) would remain, and these topics have more \
             replicas: a. Add a node, or lower their replication factor with `chronik topic alter TOPIC \
             --replication-factor 2`. `chronik cluster remove-node 3 --shrink` does that for all of them."
        ],
    );
    world.accept(factor("a", 1));
    world.settle();
    for (leaving, voters) in [(3, 1..=2), (1, 2..=2)] {
        world.accept(Operation::RemoveNode(node(leaving)));
        world.settle();
        assert_eq!(world.image.node_intent(node(leaving)).vote, Some(false));
        assert!(
            world.image.broker(node(leaving)).is_some(),
            "it still votes"
        );
        world.controller.set_voters(voters.map(node));
        world.settle();
        assert!(world.image.broker(node(leaving)).is_none());
        world.accept(Operation::RemoveNode(node(leaving)));
    }
    assert_eq!(world.replica_sets("a"), [[2]; 3]);
    assert_eq!(world.replica_sets("__consumer_offsets"), [[2]; 4]);

    let returned = world.register(3, DirectoryState::Intact);
    assert!(matches!(
        returned,
        ControllerResponse::RegisterBroker(Err(_))
    ));
    world.register_from(3, 33, DirectoryState::Lost);
    assert_eq!(
        world.image.node_intent(node(3)),
        crate::NodeIntent::default()
    );
}

#[test]
fn mistakes_are_refused_with_their_cause() {
    let mut world = World::of_nodes(4);
    world.manual("a", &[1, 2]);
    world.manual("lone", &[4]);
    world.status(4, WantedStatus::Fenced);
    let mut out = vec![
        world.refusal(Operation::Drain(node(9))),
        world.refusal(Operation::AddVoter(node(4))),
        world.refusal(Operation::RemoveNode(node(4))),
        world.refusal(factor("b", 1)),
        world.refusal(factor("a", 0)),
        world.refusal(factor("a", 4)),
        world.refusal(reassign("a", 1, &[1])),
        world.refusal(reassign("a", 0, &[1, 1])),
        world.refusal(reassign("a", 0, &[4])),
    ];
    let usage = Usage {
        disks: [(
            node(3),
            Disk {
                total: 100,
                usable: 9,
            },
        )]
        .into(),
        sizes: [((world.topic_id("a"), PartitionId::new(0)), 10)].into(),
    };
    for operation in [reassign("a", 0, &[3]), Operation::Drain(node(2))] {
        let plan = world.operate_with(operation, usage.clone(), false);
        out.push(plan.refusal.unwrap().to_string());
    }
    world.accept(reassign("a", 0, &[1, 3]));
    world.accept(reassign("a", 0, &[1, 3]));
    out.push(world.refusal(Operation::Rebalance { dead: vec![] }));
    out.push(world.refusal(Operation::Drain(node(2))));
    out.push(world.refusal(factor("a", 3)));
    world.status(3, WantedStatus::Fenced);
    out.push(world.refusal(Operation::RemoveVoter(node(2))));
    world.accept(Operation::RemoveVoter(node(3)));
    world.accept(Operation::RemoveVoter(node(2)));
    out.push(world.refusal(Operation::RemoveVoter(node(1))));
    check(
        &out.join("\n"),
        expect![[r#"
        BROKER_ID_NOT_REGISTERED: Node 9 is not part of the cluster, whose nodes are 1, 2, 3, 4.
        BROKER_NOT_AVAILABLE: Node 4 is down; start it before it becomes a voter.
        INVALID_REPLICA_ASSIGNMENT: Cannot place lone-0: the partition has no leader. First, 1 partition(s) have no running replica; start node(s) 4 with their data, or if that is gone for good, recreate the partitions without records: `chronik cluster recreate-partitions --lost-nodes 4`.
        UNKNOWN_TOPIC_OR_PARTITION: Topic b does not exist.
        INVALID_REPLICATION_FACTOR: Replication factor 0 is not possible: it must be at least 1, and 4 node(s) can take replicas.
        INVALID_REPLICA_ASSIGNMENT: Cannot place a-0: every other node already has a replica, is down or is draining.
        UNKNOWN_TOPIC_OR_PARTITION: Topic a has no partition 1; it has 1, numbered from 0.
        INVALID_REPLICA_ASSIGNMENT: The manual partition assignment includes the broker 1 more than once.
        INVALID_REPLICA_ASSIGNMENT: Cannot place a-0: node 4 is down.
        INVALID_REPLICA_ASSIGNMENT: Cannot place a-0: node 3 has not enough free disk space.
        INVALID_REPLICA_ASSIGNMENT: Cannot place a-0: node 3 has not enough free disk space.
        REASSIGNMENT_IN_PROGRESS: Another operation is in progress: a-0 is moving (reassign). Wait for it with `chronik cluster moves --wait`, or cancel it with `chronik cluster moves --cancel`.
        REASSIGNMENT_IN_PROGRESS: Another operation is in progress: a-0 is moving (reassign). Wait for it with `chronik cluster moves --wait`, or cancel it with `chronik cluster moves --cancel`.
        REASSIGNMENT_IN_PROGRESS: Another operation is in progress: a-0 is moving (reassign). Wait for it with `chronik cluster moves --wait`, or cancel it with `chronik cluster moves --cancel`.
        INVALID_REQUEST: Without node 2 the metadata quorum would have no running majority, because node 3 is down; start or remove that node first.
        INVALID_REQUEST: Node 1 is the last voter of the metadata quorum; make another node a voter first with `chronik cluster add-voter 2`."#]],
    );
}

#[test]
fn a_node_that_offers_its_vote_does_not_overrule_an_operator() {
    let mut world = World::of_nodes(5);
    world.accept(Operation::RemoveVoter(node(5)));
    for (id, vote) in [(4, true), (5, false)] {
        world.accept(Operation::OfferVote(node(id)));
        assert_eq!(world.image.node_intent(node(id)).vote, Some(vote));
    }
}

#[test]
fn undrain_and_cancel_restore_the_replicas_of_unfinished_moves() {
    for cancel in [Operation::Undrain(node(4)), Operation::CancelMoves(vec![])] {
        let mut world = World::of_nodes(4);
        world.create(vec![topic("a", 8, 2)]);
        let before = world.replica_sets("a");
        let moves = world.accept(Operation::RemoveNode(node(4))).moves.len();
        world.advance(2);
        assert_eq!(world.accept(cancel).moves.len(), moves);
        world.settle();
        assert_eq!(world.replica_sets("a"), before);
        assert_eq!(world.image.node_intent(node(4)).drain, Drain::Off);
    }
}

#[test]
fn a_move_to_a_node_that_died_is_planned_again_when_that_node_is_removed() {
    let mut world = World::of_nodes(5);
    world.manual("a", &[1, 4]);
    world.accept(reassign("a", 0, &[1, 5]));
    world.advance(1);
    world.status(5, WantedStatus::Fenced);
    world.settle();
    let topic = world.image.topic("a").unwrap();
    let (id, state) = topic.partitions().next().unwrap();
    let stall = world.image.move_stall(topic, id, state);
    assert_eq!(
        stall.unwrap(),
        "node 5 is down; start it, or run `chronik cluster remove-node 5`"
    );
    world.accept(Operation::RemoveNode(node(5)));
    world.settle();
    assert_eq!(world.replica_sets("a"), [[1, 4]]);
    assert!(world.image.broker(node(5)).is_none());
}

#[test]
fn a_node_that_dies_during_a_rebalance_is_replaced_without_waiting_for_it() {
    let mut world = World::of_nodes(3);
    world.create(vec![topic("a", 8, 3)]);
    world.start(4);
    world.accept(Operation::Rebalance { dead: vec![] });
    world.advance(2);
    world.status(4, WantedStatus::Fenced);
    world.accept(Operation::Rebalance {
        dead: vec![node(4)],
    });
    world.settle();
    assert_eq!(world.image.planned_move_count(), 0);
    assert_eq!(world.image.replica_count(node(4)), 0);
}

#[test]
fn a_move_to_a_full_disk_holds_up_neither_other_moves_nor_that_nodes_drain() {
    let mut world = World::of_nodes(4);
    for (name, target) in [("a", 3), ("b", 4)] {
        world.manual(name, &[1]);
        world.accept(reassign(name, 0, &[target]));
    }
    world.advance(1);
    let full = (3..=4)
        .find(|id| world.image.replica_count(node(*id)) == 1)
        .unwrap();
    world.status(full, WantedStatus::DiskFull);
    world.advance(1);
    assert_eq!(world.reassigning(), 2);
    world.accept(Operation::Drain(node(full)));
}

#[test]
fn a_cancelled_removal_leaves_the_vote_with_the_node() {
    let mut world = World::of_nodes(3);
    world.accept(Operation::RemoveNode(node(3)));
    world.settle();
    assert_eq!(world.image.node_intent(node(3)).vote, Some(false));
    world.accept(Operation::Undrain(node(3)));
    assert_eq!(world.image.node_intent(node(3)).vote, Some(true));
}

#[test]
fn a_rebalance_elects_more_preferred_leaders_than_one_decision_holds() {
    let mut world = World::of_nodes(2);
    world.create(vec![topic("a", 2_200, 2)]);
    world.status(1, WantedStatus::Fenced);
    world.status(1, WantedStatus::Unfenced);
    world.expand_isrs();
    world.accept(Operation::Rebalance { dead: vec![] });
    world.settle();
    let mut states = world.image.topic("a").unwrap().partitions();
    assert!(states.all(|(_, state)| state.leader == state.preferred_leader()));
}

#[test]
fn a_drain_goes_on_after_kafkas_tool_has_cancelled_its_move() {
    let mut world = World::of_nodes(4);
    world.manual("a", &[4]);
    world.accept(Operation::Drain(node(4)));
    world.advance(1);
    let cancel = PartitionReassignment {
        partition: PartitionId::new(0),
        replicas: None,
    };
    world.submit(ControllerRequest::AlterPartitionReassignments(
        AlterPartitionReassignments {
            topics: vec![("a".to_owned(), vec![cancel])],
            may_change_factor: true,
        },
    ));
    assert!(world.image.has_unplanned_drain());
    world.accept(Operation::ContinueDrains);
    assert!(!world.image.has_unplanned_drain());
    world.settle();
    assert_eq!(world.image.replica_count(node(4)), 0);
}

#[test]
fn maintenance_moves_leaderships_only_and_outlasts_a_restart() {
    let mut world = World::of_nodes(3);
    world.manual("a", &[1, 2, 3]);
    world.manual("lone", &[1]);
    let leaders = |world: &World| {
        let states = world.image.topics().flat_map(|topic| topic.partitions());
        let leaders = states.map(|(_, state)| state.leader.unwrap().get());
        leaders.collect::<Vec<_>>()
    };
    world.accept(Operation::Maintenance(node(1), true));
    assert_eq!(leaders(&world), [2, 1]);
    world.start(1);
    world.settle();
    world.submit(ControllerRequest::BalanceLeaders);
    assert_eq!(leaders(&world), [2, 1]);
    world.accept(Operation::Maintenance(node(1), false));
    assert_eq!(leaders(&world), [1, 1]);
    assert_eq!(world.replica_sets("a"), [[1, 2, 3]]);
}

#[test]
fn a_restart_is_blocked_by_the_quorum_and_by_min_isr() {
    let mut world = World::of_nodes(3);
    world.manual("a", &[1, 2, 3]);
    let voters = (1..=3).map(node).collect();
    let blockers = |down| {
        world
            .image
            .restart_blockers(node(1), &voters, &|n| n != node(down))
    };
    assert_eq!(blockers(0), [""; 0]);
    check(
        &blockers(3).join("\n"),
        expect![[r#"
        the metadata quorum needs 2 of its 3 voter(s), and 1 would be running
        1 partition(s) would be below min.insync.replicas: a-0"#]],
    );
}

/// The stored samples of level 2 must stay readable in later releases.
#[test]
fn stored_samples_of_level_2_are_read() {
    let mut world = World::at_level(ChronikVersion::Baseline);
    (1..=4).for_each(|id| world.start(id));
    world.controller.set_voters((1..=3).map(node));
    world.manual("a", &[4]);
    world.accept(Operation::Drain(node(4)));
    let entry = world.log.last().unwrap().clone();
    world.advance(1);
    let request = ControllerRequest::Operate(Operate {
        operation: reassign("a", 0, &[1, 2]),
        usage: Usage::default(),
        dry_run: true,
    });
    let stored = |kind| {
        std::fs::read(format!(
            "{}/tests/data/level-2.{kind}",
            env!("CARGO_MANIFEST_DIR")
        ))
        .unwrap()
    };
    assert_eq!(MetadataEntry::decode(&stored("entry")).unwrap(), entry);
    let at_level_2 = format!("{:?}", world.image)
        .replace("version\": 27", "version\": 2")
        .replace("max: 27", "max: 2");
    assert_eq!(
        format!("{:?}", MetadataImage::decode(&stored("image")).unwrap()),
        at_level_2
    );
    assert_eq!(
        MetadataImage::decode(&world.image.encode()).unwrap(),
        world.image
    );
    assert_eq!(
        ControllerRequest::decode(&stored("request")).unwrap(),
        request
    );
}
