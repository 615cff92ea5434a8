//! Tests of partition reassignments: validation, completion and cancellation.

use super::*;
use crate::request::{AlterPartitionReassignments, PartitionReassignment};

const FIRST: PartitionId = PartitionId::new(0);

impl World {
    fn request_reassignment(
        &mut self,
        (name, partition): (&str, i32),
        replicas: Option<&[i32]>,
        may_change_factor: bool,
    ) -> String {
        let requested = PartitionReassignment {
            partition: PartitionId::new(partition),
            replicas: replicas.map(|ids| ids.iter().copied().map(node).collect()),
        };
        let request = AlterPartitionReassignments {
            topics: vec![(name.to_owned(), vec![requested])],
            may_change_factor,
        };
        let request = ControllerRequest::AlterPartitionReassignments(request);
        let ControllerResponse::AlterPartitionReassignments(Ok(results)) = self.submit(request)
        else {
            panic!("a response of another kind")
        };
        match &results[0].1[0].1 {
            Ok(()) => self.replicas(name),
            Err(error) => format!("{error}\n"),
        }
    }

    /// Reassigns the first partition, or cancels its reassignment if `replicas` is `None`.
    pub(super) fn reassign(&mut self, name: &str, replicas: Option<&[i32]>) -> String {
        self.request_reassignment((name, 0), replicas, true)
    }

    /// The leader of the first partition proposes this ISR.
    fn in_sync(&mut self, name: &str, isr: &[i32]) -> String {
        let topic = self.image.topic(name).expect("exists");
        let state = topic.partition(FIRST).expect("exists");
        let id = topic.id;
        let leader = state.leader.expect("led");
        let item = AlterPartitionItem {
            partition: FIRST,
            leader_epoch: state.leader_epoch,
            partition_epoch: state.partition_epoch,
            isr: isr.iter().map(|id| (node(*id), None)).collect(),
        };
        let request = AlterPartition {
            attempt: 0,
            node: leader,
            broker_epoch: self.broker_epoch(leader.get()),
            topics: [(id, vec![item])].into(),
        };
        let response = self.submit(ControllerRequest::AlterPartition(request));
        let ControllerResponse::AlterPartition(Ok(results)) = response else {
            panic!("{response:?}")
        };
        results[&id][0].1.as_ref().expect("a correct proposal");
        self.replicas(name)
    }

    /// Describes the first partition, with the replicas that are being added (+) and removed (-).
    fn replicas(&self, name: &str) -> String {
        let topic = self.image.topic(name).expect("exists");
        let state = topic.partition(FIRST).expect("exists");
        let changing = state.changing_replicas();
        let [coming, going] = changing.map(|nodes| {
            let ids: Vec<_> = nodes.iter().map(ToString::to_string).collect();
            ids.join(",")
        });
        format!("{}+[{coming}] -[{going}]\n", self.partitions(name))
    }
}

#[test]
fn a_partition_moves_once_its_new_replicas_are_in_sync_and_so_does_its_leader() {
    let mut world = World::with_brokers(&[1, 2, 3]);
    world.manual("a", &[1, 2]);
    let mut out = world.reassign("a", Some(&[2, 3]));
    // Min ISR is unchanged during the reassignment, so writes continue.
    let topic = world.image.topic("a").expect("exists");
    let state = topic.partition(FIRST).expect("exists");
    assert_eq!(world.image.min_isr(&topic.name, state), 1);
    out += &world.in_sync("a", &[1, 2, 3]);
    out += &world.reassign("a", Some(&[3, 2]));
    check(
        &out,
        expect![[r#"
            0: leader 1 isr [1,2] elr [] of [2,3,1] epochs 0/1
            +[3] -[1]
            0: leader 2 isr [2,3] elr [] of [2,3] epochs 1/2
            +[] -[]
            0: leader 2 isr [2,3] elr [] of [3,2] epochs 1/3
            +[] -[]
        "#]],
    );
}

#[test]
fn a_shrinking_reassignment_waits_until_all_remaining_replicas_are_in_sync() {
    let mut world = World::with_brokers(&[1, 2, 3]);
    world.manual("a", &[1, 2, 3]);
    let mut out = world.in_sync("a", &[1, 3]);
    out += &world.reassign("a", Some(&[1, 2]));
    out += &world.in_sync("a", &[1, 2, 3]);
    out += &world.reassign("a", Some(&[2]));
    check(
        &out,
        expect![[r#"
            0: leader 1 isr [1,3] elr [] of [1,2,3] epochs 0/1
            +[] -[]
            0: leader 1 isr [1,3] elr [] of [1,2,3] epochs 0/2
            +[] -[3]
            0: leader 1 isr [1,2] elr [] of [1,2] epochs 1/3
            +[] -[]
            0: leader 2 isr [2] elr [] of [2] epochs 2/4
            +[] -[]
        "#]],
    );
}

#[test]
fn added_replicas_stay_until_enough_of_the_former_replicas_are_in_sync_again() {
    // The result is the same whether an operator reassigns the partition back to its former replicas, or cancels the
    // reassignment (here twice).
    for back in [&[Some(&[1, 2, 3][..])][..], &[None, None]] {
        let mut world = World::with_brokers(&[1, 2, 3, 4, 5, 6]);
        world.manual("a", &[1, 2, 3]);
        world.reassign("a", Some(&[4, 5, 6]));
        let mut out = world.in_sync("a", &[1, 4, 5]);
        for replicas in back {
            world.reassign("a", *replicas);
        }
        out += &world.replicas("a");
        out += &world.in_sync("a", &[1, 2, 4, 5]);
        out += &world.in_sync("a", &[1, 2, 3, 4, 5]);
        check(
            &out,
            expect![[r#"
                0: leader 1 isr [1,4,5] elr [] of [4,5,6,1,2,3] epochs 0/2
                +[4,5,6] -[1,2,3]
                0: leader 1 isr [1,4,5] elr [] of [1,2,3,4,5,6] epochs 0/3
                +[] -[4,5,6]
                0: leader 1 isr [1,2,4,5] elr [] of [1,2,3,4,5,6] epochs 0/4
                +[] -[4,5,6]
                0: leader 1 isr [1,2,3] elr [] of [1,2,3] epochs 1/5
                +[] -[]
            "#]],
        );
    }
}

#[test]
fn a_replica_is_not_removed_while_min_isr_needs_it() {
    let mut world = World::with_brokers(&[1, 2, 3, 4]);
    world.manual("a", &[1, 2, 3]);
    world.reassign("a", Some(&[4, 2, 3]));
    let mut out = world.in_sync("a", &[1, 4]);
    out += &world.in_sync("a", &[1, 2, 4]);
    check(
        &out,
        expect![[r#"
            0: leader 1 isr [1,4] elr [] of [4,2,3,1] epochs 0/2
            +[4] -[1]
            0: leader 4 isr [2,4] elr [] of [4,2,3] epochs 1/3
            +[] -[]
        "#]],
    );
}

/// A partition that is moving from replicas 1 and 2 to 2 and 3. Replica 2 lags, and broker `away` is fenced while 1 and
/// 3 are in sync.
fn moving_without(away: i32) -> World {
    let mut world = World::with_brokers(&[1, 2, 3]);
    let min_isr = "min.insync.replicas".to_owned();
    world.create(vec![CreatableTopic {
        assignments: vec![(FIRST, vec![node(1), node(2)])],
        configs: vec![(min_isr, Some("2".to_owned()))],
        ..topic("a", -1, -1)
    }]);
    world.reassign("a", Some(&[2, 3]));
    world.in_sync("a", &[1, 3]);
    world.status(away, WantedStatus::Fenced);
    world
}

#[test]
fn a_fenced_elr_member_is_not_removed_until_enough_other_replicas_are_in_sync() {
    let mut world = moving_without(1);
    let mut out = world.replicas("a");
    out += &world.in_sync("a", &[2, 3]);
    let mut world = moving_without(3);
    out += &world.reassign("a", None);
    out += &world.in_sync("a", &[1, 2]);
    check(
        &out,
        expect![[r#"
            0: leader 3 isr [3] elr [1] of [2,3,1] epochs 1/3
            +[3] -[1]
            0: leader 3 isr [2,3] elr [] of [2,3] epochs 2/4
            +[] -[]
            0: leader 1 isr [1] elr [3] of [1,2,3] epochs 0/4
            +[] -[3]
            0: leader 1 isr [1,2] elr [] of [1,2] epochs 1/5
            +[] -[]
        "#]],
    );
}

#[test]
fn a_reassignment_replaces_another_and_a_cancellation_restores_the_original_replicas() {
    let mut world = World::with_brokers(&[1, 2, 3, 4]);
    world.manual("a", &[1, 2]);
    let mut out = world.reassign("a", Some(&[2, 3]));
    out += &world.reassign("a", Some(&[2, 4]));
    out += &world.reassign("a", None);
    out += &world.reassign("a", None);
    world.reassign("a", Some(&[2, 3]));
    world.reassign("a", Some(&[2, 4]));
    // The reassignment no longer waits for replica 3.
    out += &world.in_sync("a", &[1, 2, 4]);
    check(
        &out,
        expect![[r#"
            0: leader 1 isr [1,2] elr [] of [2,3,1] epochs 0/1
            +[3] -[1]
            0: leader 1 isr [1,2] elr [] of [2,4,1,3] epochs 0/2
            +[4] -[1,3]
            0: leader 1 isr [1,2] elr [] of [1,2] epochs 1/3
            +[] -[]
            NO_REASSIGNMENT_IN_PROGRESS
            0: leader 2 isr [2,4] elr [] of [2,4] epochs 2/6
            +[] -[]
        "#]],
    );
}

#[test]
fn a_reassignment_cannot_be_cancelled_while_only_added_replicas_are_in_sync() {
    let mut world = World::with_brokers(&[1, 2, 3]);
    world.manual("a", &[1]);
    world.reassign("a", Some(&[2, 3]));
    world.in_sync("a", &[1, 2]);
    world.status(1, WantedStatus::Fenced);
    let mut out = world.replicas("a");
    out += &world.reassign("a", None);
    world.status(1, WantedStatus::Unfenced);
    world.in_sync("a", &[1, 2]);
    out += &world.reassign("a", None);
    check(
        &out,
        expect![[r#"
            0: leader 2 isr [2] elr [] of [2,3,1] epochs 1/3
            +[2,3] -[1]
            INVALID_REPLICA_ASSIGNMENT: Unable to revert partition assignment for a:0 because it would require an unclean leader election.
            0: leader 1 isr [1] elr [] of [1] epochs 2/5
            +[] -[]
        "#]],
    );
}

#[test]
fn an_added_replica_is_not_elected_even_if_it_is_the_only_active_one() {
    let mut world = World::with_brokers(&[1, 2]);
    let unclean = "unclean.leader.election.enable".to_owned();
    world.create(vec![CreatableTopic {
        assignments: vec![(FIRST, vec![node(1)])],
        configs: vec![(unclean, Some("true".to_owned()))],
        ..topic("a", -1, -1)
    }]);
    world.status(1, WantedStatus::Fenced);
    let mut out = world.reassign("a", Some(&[2]));
    world.status(1, WantedStatus::Unfenced);
    world.status(1, WantedStatus::Fenced);
    out += &world.replicas("a");
    world.status(1, WantedStatus::Unfenced);
    out += &world.in_sync("a", &[1, 2]);
    check(
        &out,
        expect![[r#"
            0: leader none isr [] elr [1] of [2,1] epochs 1/2
            +[2] -[1]
            0: leader none isr [] elr [1] of [2,1] epochs 3/4
            +[2] -[1]
            0: leader 2 isr [2] elr [] of [2] epochs 5/6
            +[] -[]
        "#]],
    );
}

#[test]
fn changes_of_replicas_are_refused_as_in_kafka() {
    let mut world = World::with_brokers(&[1, 2]);
    world.manual("a", &[1, 2]);
    let before = world.image.clone();
    let mut out = String::new();
    let requested: [(_, Option<&[i32]>, _); 8] = [
        (("none", 0), Some(&[1]), true),
        (("a", 7), Some(&[1]), true),
        (("a", 0), Some(&[]), true),
        (("a", 0), Some(&[1, 9]), true),
        (("a", 0), Some(&[9, 1, 1]), true),
        (("a", 0), Some(&[1]), false),
        (("a", 0), None, true),
        (("a", 0), Some(&[1, 2]), false),
    ];
    for (place, replicas, may_change_factor) in requested {
        out += &world.request_reassignment(place, replicas, may_change_factor);
    }
    assert_eq!(world.image, before);
    check(
        &out,
        expect![[r#"
            UNKNOWN_TOPIC_OR_PARTITION: Unable to find a topic named none.
            UNKNOWN_TOPIC_OR_PARTITION: Unable to find partition a:7.
            INVALID_REPLICA_ASSIGNMENT: The manual partition assignment includes an empty replica list.
            INVALID_REPLICA_ASSIGNMENT: The manual partition assignment includes broker 9, but no such broker is registered.
            INVALID_REPLICA_ASSIGNMENT: The manual partition assignment includes the broker 1 more than once.
            INVALID_REPLICATION_FACTOR: The replication factor is changed from 2 to 1
            NO_REASSIGNMENT_IN_PROGRESS
            0: leader 1 isr [1,2] elr [] of [1,2] epochs 0/0
            +[] -[]
        "#]],
    );
    let requested = PartitionReassignment {
        partition: FIRST,
        replicas: None,
    };
    let request = AlterPartitionReassignments {
        topics: vec![("a".to_owned(), vec![requested; 10_001])],
        may_change_factor: true,
    };
    let response = world.submit(ControllerRequest::AlterPartitionReassignments(request));
    assert!(
        matches!(&response, ControllerResponse::AlterPartitionReassignments(Err(error))
            if error.code == ErrorCode::PolicyViolation),
        "{response:?}"
    );
}
