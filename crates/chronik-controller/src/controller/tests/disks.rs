//! Disk faults, and elections by log ends.

use chronik_types::codec::{Reader, Writer};
use chronik_types::{AsideCause, DiskFault, Holdup, Holdups, Offset};

use super::*;
use crate::{AlterPartitionReassignments, ChosenLeader, LogEnd, LogTail, PartitionReassignment};

const SLOW: WantedStatus = WantedStatus::DiskFault(Some(DiskFault::SlowSyncs));

impl World {
    fn leader_and_isr(&self, topic: &str) -> (Option<i32>, Vec<i32>) {
        let (_, state) = self
            .image
            .topic(topic)
            .unwrap()
            .partitions()
            .next()
            .unwrap();
        (
            state.leader.map(NodeId::get),
            state.isr.iter().map(|node| node.get()).collect(),
        )
    }

    fn unfence_without_elections(&mut self, id: i32) {
        let request = UpdateBrokerStatus {
            node: node(id),
            broker_epoch: self.broker_epoch(id),
            status: WantedStatus::Unfenced,
        };
        self.submit_without_elections(ControllerRequest::UpdateBrokerStatus(request));
    }

    /// The outcome of the pending election if the logs of nodes 1 to 3 end at these offsets.
    fn choose_by(&self, ends: [i64; 3]) -> Vec<ChosenLeader> {
        let epoch = chronik_types::LeaderEpoch::new(0);
        let tails = ends.map(Offset::new).map(|offset| LogTail {
            end: LogEnd {
                is_usable: true,
                last_epoch: Some(epoch),
                offset,
            },
            log_start: Offset::ZERO,
            is_intact: true,
            epoch_ends: vec![(epoch, offset)],
        });
        let pending = self.image.pending_elections();
        pending
            .filter_map(|pending| {
                pending.choose(|node| tails.get(usize::try_from(node.get() - 1).ok()?))
            })
            .collect()
    }
}

/// One partition whose replicas 1 to 3 were fenced in this order, so that 2 and 3 are in the ELR.
fn all_fenced() -> World {
    let mut world = World::of_nodes(3);
    world.manual("a", &[1, 2, 3]);
    for id in 1..=3 {
        world.status(id, WantedStatus::Fenced);
    }
    world
}

#[test]
fn a_choice_by_log_ends_holds_only_for_the_broker_epoch_that_reported() {
    let mut world = all_fenced();
    world.unfence_without_elections(1);
    world.unfence_without_elections(2);
    assert!(
        !world
            .image
            .pending_elections()
            .next()
            .unwrap()
            .has_enough_replicas
    );
    let stale = world.choose_by([9, 8, 0]);
    let mut registered = world.image.broker(node(1)).unwrap().clone();
    registered.broker_epoch = BrokerEpoch::new(999);
    world.image.brokers.insert(node(1), registered.into());
    world.submit_without_elections(ControllerRequest::CompleteElections(stale));
    assert_eq!(world.leader_and_isr("a"), (None, vec![]));
    world.submit_without_elections(ControllerRequest::CompleteElections(
        world.choose_by([9, 8, 0]),
    ));
    assert_eq!(world.leader_and_isr("a"), (Some(1), vec![1]));
}

#[test]
fn an_automatic_unclean_election_takes_the_longest_running_log() {
    let mut world = World::of_nodes(3);
    world.manual("a", &[1, 2, 3]);
    let configs = [
        ("unclean.leader.election.enable", "true"),
        ("min.insync.replicas", "1"),
    ]
    .map(|(name, value)| MetadataRecord::ConfigChanged {
        resource: crate::ConfigResource::ClusterDefault,
        name: name.to_owned(),
        value: Some(value.to_owned()),
    });
    world.write(MetadataEntry::decided(
        world.image.last_decision().unwrap(),
        configs.into(),
    ));
    for id in 1..=3 {
        world.status(id, WantedStatus::Fenced);
    }
    world.unfence_without_elections(1);
    world.unfence_without_elections(2);
    world.submit_without_elections(ControllerRequest::CompleteElections(
        world.choose_by([5, 8, 9]),
    ));
    assert_eq!(world.leader_and_isr("a"), (Some(2), vec![2]));
}

#[test]
fn a_faulty_broker_leaves_only_the_isrs_that_do_not_need_it() {
    let mut world = World::of_nodes(3);
    world.manual("a", &[1, 2, 3]);
    world.manual("alone", &[1]);
    world.status(1, SLOW);
    assert_eq!(world.leader_and_isr("a"), (Some(2), vec![2, 3]));
    assert_eq!(world.leader_and_isr("alone"), (Some(1), vec![1]));
    world.status(2, SLOW);
    assert_eq!(world.leader_and_isr("a"), (Some(3), vec![2, 3]));
    assert_eq!(
        MetadataImage::decode(&world.image.encode()).unwrap(),
        world.image
    );
}

#[test]
fn the_stored_record_of_a_disk_fault_is_read_and_needs_level_16() {
    let stored = [50, 0, 0, 0, 0, 5, 0, 0, 0, 3, 6];
    let record = MetadataRecord::read(&mut Reader::new(&stored)).unwrap();
    assert_eq!(
        record,
        MetadataRecord::BrokerDiskFaultChanged {
            node: node(3),
            fault: Some(DiskFault::Quota)
        }
    );
    let mut w = Writer::default();
    record.write(&mut w);
    assert_eq!(w.bytes, stored);
}

const ASIDE: WantedStatus = WantedStatus::Aside(Some(AsideCause::FailedLinks));

#[test]
fn a_broker_that_steps_aside_keeps_min_insync_replicas_and_yields_to_the_elr() {
    let mut world = World::of_nodes(4);
    world.manual("a", &[1, 2, 3]);
    world.manual("alone", &[1]);
    world.manual("needed", &[1, 2, 4]);
    world.status(4, WantedStatus::Fenced);
    world.status(1, ASIDE);
    assert_eq!(world.leader_and_isr("a"), (Some(2), vec![2, 3]));
    assert_eq!(world.leader_and_isr("alone"), (Some(1), vec![1]));
    assert_eq!(world.leader_and_isr("needed"), (Some(2), vec![1, 2]));
    assert_eq!(
        MetadataImage::decode(&world.image.encode()).unwrap(),
        world.image
    );
    world.status(2, WantedStatus::Fenced);
    world.status(2, WantedStatus::Unfenced);
    world.status(1, ASIDE);
    assert_eq!(world.leader_and_isr("needed"), (Some(1), vec![1]));
    world.status(1, WantedStatus::Unreachable);
    assert_eq!(world.leader_and_isr("needed"), (Some(2), vec![2]));
}

#[test]
fn the_stored_record_of_a_broker_that_steps_aside_is_read_and_needs_level_20() {
    let stored = [51, 0, 0, 0, 0, 5, 0, 0, 0, 3, 4];
    let record = MetadataRecord::read(&mut Reader::new(&stored)).unwrap();
    assert_eq!(
        record,
        MetadataRecord::BrokerAsideChanged {
            node: node(3),
            cause: Some(AsideCause::Flapping)
        }
    );
    let mut w = Writer::default();
    record.write(&mut w);
    assert_eq!(w.bytes, stored);
}

#[test]
fn a_broker_leaves_only_isrs_that_it_delays_and_an_isr_of_two_only_if_it_has_stopped() {
    let mut world = World::of_nodes(4);
    world.manual("other", &[1, 2, 4]);
    world.manual("led", &[4, 1, 2]);
    world.manual("held_up", &[3, 4, 1]);
    world.manual("pair", &[3, 4]);
    world.manual("led_pair", &[4, 1]);
    let mut step_aside = |holdup| {
        let holdups = Holdups {
            leaders: [(node(3), holdup)].into(),
            followers: [node(3)].into(),
        };
        world.controller.set_holdups([(node(4), holdups)].into());
        world.status(4, ASIDE);
        ["other", "led", "held_up", "pair", "led_pair"].map(|topic| world.leader_and_isr(topic))
    };
    let mut expected = [
        (Some(1), vec![1, 2, 4]),
        (Some(4), vec![4, 1, 2]),
        (Some(3), vec![3, 1]),
        (Some(3), vec![3, 4]),
        (Some(4), vec![4, 1]),
    ];
    assert_eq!(step_aside(Holdup::Slow), expected);
    expected[3].1 = vec![3];
    assert_eq!(step_aside(Holdup::Stopped), expected);
}

#[test]
fn a_broker_that_is_slow_only_as_a_follower_leads_the_partitions_that_need_it() {
    let mut world = World::of_nodes(3);
    world.manual("pair", &[1, 2]);
    world.manual("three", &[1, 2, 3]);
    world.manual("waiting", &[1, 3]);
    let holdups = Holdups {
        leaders: [(node(2), Holdup::Slow), (node(3), Holdup::Slow)].into(),
        followers: [node(3)].into(),
    };
    world.controller.set_holdups([(node(1), holdups)].into());
    world.status(1, WantedStatus::Aside(Some(AsideCause::SlowReplication)));
    assert_eq!(world.leader_and_isr("pair"), (Some(1), vec![1, 2]));
    assert_eq!(world.leader_and_isr("waiting"), (Some(3), vec![1, 3]));
    assert_eq!(world.leader_and_isr("three"), (Some(2), vec![2, 3]));
}

#[test]
fn a_broker_that_leads_well_stays_the_leader_when_a_follower_is_fenced() {
    let mut world = World::of_nodes(3);
    world.manual("three", &[1, 2, 3]);
    let holdups = Holdups {
        leaders: [(node(2), Holdup::Slow), (node(3), Holdup::Slow)].into(),
        followers: [].into(),
    };
    world.controller.set_holdups([(node(1), holdups)].into());
    world.status(1, ASIDE);
    assert_eq!(world.leader_and_isr("three"), (Some(1), vec![1, 2, 3]));
    world.status(3, WantedStatus::Fenced);
    assert_eq!(world.leader_and_isr("three"), (Some(1), vec![1, 2]));
}

#[test]
fn a_broker_hands_over_a_partition_whose_new_replica_cannot_fetch_from_it() {
    let mut world = World::of_nodes(4);
    world.manual("moving", &[1, 2, 3]);
    world.manual("staying", &[1, 2, 3]);
    let reassignment = PartitionReassignment {
        partition: PartitionId::new(0),
        replicas: Some([2, 3, 4].map(node).into()),
    };
    world.submit(ControllerRequest::AlterPartitionReassignments(
        AlterPartitionReassignments {
            topics: vec![("moving".to_owned(), vec![reassignment])],
            may_change_factor: false,
        },
    ));
    let holdups = Holdups {
        leaders: [2, 3, 4].map(|id| (node(id), Holdup::Slow)).into(),
        followers: [node(4)].into(),
    };
    world.controller.set_holdups([(node(1), holdups)].into());
    world.status(1, ASIDE);
    let leaders = ["moving", "staying"].map(|topic| world.leader_and_isr(topic).0);
    assert_eq!(leaders, [Some(2), Some(1)]);
}
