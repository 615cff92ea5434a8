//! Tests of rebalances and replication factor changes: how balanced the result is, and how many moves it takes.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::{Operation, Plan, Usage};

const REBALANCE: Operation = Operation::Rebalance { dead: Vec::new() };

fn spread(counts: impl Iterator<Item = usize> + Clone) -> usize {
    counts.clone().max().unwrap() - counts.min().unwrap()
}

fn copied(plan: &Plan) -> usize {
    let new = |step: &crate::Move| step.to.iter().filter(|n| !step.from.contains(n)).count();
    plan.moves.iter().map(new).sum()
}

#[test]
fn a_fourth_node_gets_its_share_with_the_fewest_moves() {
    let mut world = World::of_nodes(3);
    world.create(vec![topic("a", 100, 3)]);
    world.start(4);
    assert_eq!(copied(&world.accept(REBALANCE)), 75);
    let leaders = |world: &World| {
        let states = world.image.topic("a").unwrap().partitions();
        states.map(|(_, state)| state.leader).collect::<Vec<_>>()
    };
    let before = leaders(&world);
    while world.image.planned_move_count() > 0 {
        assert_eq!(leaders(&world), before, "leaders change only at the end");
        world.expand_isrs();
        world.advance(10);
    }
    world.settle();
    let topic = world.image.topic("a").unwrap();
    for id in 1..=4 {
        assert_eq!(world.image.replica_count(node(id)), 75);
        let led = topic
            .partitions()
            .filter(|(_, s)| s.leader == Some(node(id)));
        assert_eq!(led.count(), 25);
    }
}

#[test]
fn racks_are_repaired_and_kept() {
    let mut world = World::at_newest_level();
    let start = |world: &mut World, id: i32| {
        world.rack = Some(format!("rack {}", (id - 1) / 2));
        world.start(id);
    };
    (1..=2).for_each(|id| start(&mut world, id));
    world.create(vec![topic("a", 12, 2)]);
    (3..=6).for_each(|id| start(&mut world, id));
    let factor = |factor| Operation::SetReplicationFactor(vec![("a".to_owned(), factor)]);
    for (operation, racks) in [
        (REBALANCE, 2),
        (factor(3), 3),
        (factor(4), 3),
        (factor(3), 3),
    ] {
        world.accept(operation);
        world.settle();
        for set in world.replica_sets("a") {
            let used: BTreeSet<_> = set.iter().map(|id| (id - 1) / 2).collect();
            assert_eq!(used.len(), racks, "{set:?}");
        }
    }
    world.accept(REBALANCE);
    world.settle();
    assert_eq!(
        spread((1..=6).map(|id| world.image.replica_count(node(id)))),
        0
    );
}

#[test]
fn large_partitions_are_exchanged_for_small_ones() {
    let mut world = World::of_nodes(2);
    world.create(vec![topic("a", 8, 1)]);
    let topic = world.image.topic("a").unwrap();
    let sizes = topic.partitions().map(|(id, state)| {
        let bytes = if state.replicas == [node(1)] {
            1 << 30
        } else {
            0
        };
        ((topic.id, id), bytes)
    });
    let usage = Usage {
        disks: BTreeMap::new(),
        sizes: sizes.collect(),
    };
    let plan = world.operate_with(REBALANCE, usage.clone(), false);
    let after: Vec<_> = plan
        .nodes
        .iter()
        .map(|n| (n.after.replicas, n.after.bytes))
        .collect();
    assert_eq!((after, copied(&plan)), (vec![(4, 2 << 30); 2], 4));
    world.settle();
    assert_eq!(world.operate_with(REBALANCE, usage, true).moves, []);
}

#[test]
fn a_node_that_is_down_keeps_its_replicas_unless_it_is_declared_dead() {
    let mut world = World::of_nodes(4);
    world.create(vec![topic("a", 8, 3)]);
    world.status(4, WantedStatus::Fenced);
    assert_eq!(copied(&world.accept(REBALANCE)), 0);
    world.settle();
    world.accept(Operation::Rebalance {
        dead: vec![node(4)],
    });
    world.settle();
    assert_eq!(world.image.replica_count(node(4)), 0);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn after_a_rebalance_counts_differ_by_at_most_one_and_a_second_moves_nothing(
        first in 1..4, added in 1..4,
        topics in proptest::collection::vec((1..14, 1_i16..4), 1..8),
        seed: u64,
    ) {
        let mut world = World::of_nodes(first);
        for (at, (partitions, factor)) in topics.iter().enumerate() {
            world.create(vec![topic(&format!("t{at}"), *partitions, (*factor).min(first as i16))]);
        }
        let nodes = 1..=first + added;
        (first + 1..=first + added).for_each(|id| world.start(id));
        let mut random = Seeded(seed);
        let mut usage = Usage::default();
        for topic in world.image.topics() {
            for (id, _) in topic.partitions() {
                usage.sizes.insert((topic.id, id), random.next_u64() % (1 << 30));
            }
        }
        prop_assert_eq!(world.operate_with(REBALANCE, usage.clone(), false).refusal, None);
        world.settle();
        for at in 0..topics.len() {
            let sets = world.replica_sets(&format!("t{at}"));
            let held = nodes.clone().map(|id| sets.iter().filter(|s| s.contains(&id)).count());
            prop_assert!(spread(held) <= 1, "{sets:?}");
        }
        prop_assert!(spread(nodes.map(|id| world.image.replica_count(node(id)))) <= 1);
        prop_assert_eq!(world.operate_with(REBALANCE, usage, true).moves, []);
    }
}

/// The partitions of all topics that each of the nodes 1 to 4 leads.
fn leader_counts(world: &World) -> Vec<usize> {
    let partitions = || world.image.topics().flat_map(|topic| topic.partitions());
    let led = |id| partitions().filter(move |(_, s)| s.leader == Some(node(id)));
    (1..=4).map(|id| led(id).count()).collect()
}

/// Creates a topic on four nodes in which each leader always has the same followers.
fn world_with_neighbours(partitions: i32, factor: i32) -> World {
    let mut world = World::of_nodes(4);
    world.create(vec![topic("a", partitions, factor as i16)]);
    let neighbours = |first: i32| (first..first + factor).map(|id| node(id % 4 + 1)).collect();
    let replicas = (0..partitions).map(|id| ("a".to_owned(), PartitionId::new(id), neighbours(id)));
    world.accept(Operation::Reassign(replicas.collect()));
    world.settle();
    world
}

#[test]
fn a_drained_node_leaves_its_leaderships_to_all_others() {
    for factor in 1..=3 {
        let mut world = world_with_neighbours(120, factor);
        let plan = world.accept(Operation::Drain(node(4)));
        assert_eq!(plan.moves.len(), 30 * factor as usize);
        world.settle();
        let led = leader_counts(&world);
        assert!(spread(led[..3].iter().copied()) <= 2, "{factor}: {led:?}");
    }
}

#[test]
fn a_rebalance_spreads_successors_without_copying_and_only_once() {
    let mut world = world_with_neighbours(120, 3);
    assert_eq!(copied(&world.accept(REBALANCE)), 0);
    world.settle();
    assert_eq!(leader_counts(&world), [30; 4]);
    let mut successors = BTreeMap::<_, usize>::new();
    for (_, state) in world.image.topic("a").unwrap().partitions() {
        *successors.entry(state.replicas[..2].to_vec()).or_default() += 1;
    }
    assert_eq!(successors.into_values().collect::<Vec<_>>(), [15; 8]);
    assert_eq!(world.accept(REBALANCE).moves, []);
}
