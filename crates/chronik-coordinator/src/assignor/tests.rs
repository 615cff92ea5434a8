//! The assignors' guarantees on random and on large groups.

use chronik_types::{CollectBTree, Uuid};
use proptest::prelude::*;

use super::*;

fn topics(partitions: &[usize]) -> Vec<Topic> {
    let topics = (1_u128..).zip(partitions).map(|(id, &partitions)| Topic {
        id: TopicId::new(Uuid::from_bytes(id.to_be_bytes())),
        partitions,
    });
    topics.collect()
}

/// Assigns to `members` members that all subscribe to every topic.
fn assign_equal(
    assignor: Assignor,
    partitions: &[usize],
    members: usize,
    previous: &[Partitions],
) -> Vec<Partitions> {
    let none = Partitions::new();
    let members = (0..members).map(|at| Subscriber {
        subscription: 0,
        previous: previous.get(at).unwrap_or(&none),
    });
    assignor.assign(&Input {
        topics: topics(partitions),
        subscriptions: vec![(0..partitions.len()).collect()],
        members: members.collect(),
    })
}

fn moved(before: &[Partitions], after: &[Partitions]) -> usize {
    let members = before.iter().zip(after);
    members.map(|(old, new)| old.difference(new).count()).sum()
}

#[test]
fn a_member_that_joins_a_thousand_moves_only_the_partitions_that_it_gets() {
    let partitions = [100; 100];
    let before = assign_equal(Assignor::Uniform, &partitions, 1_000, &[]);
    assert!(before.iter().all(|assigned| assigned.len() == 10));
    let after = assign_equal(Assignor::Uniform, &partitions, 1_001, &before);
    assert_eq!((after[1_000].len(), moved(&before, &after)), (9, 9));
    let again = assign_equal(Assignor::Uniform, &partitions, 1_000, &after);
    assert_eq!(moved(&after, &again), 0);
}

#[test]
fn range_gives_a_member_the_same_partitions_of_each_topic() {
    let assigned = assign_equal(Assignor::Range, &[5, 5], 3, &[]);
    for (assigned, indexes) in assigned.iter().zip([&[0, 1][..], &[2, 3], &[4]]) {
        let of_topics: Vec<_> = by_topic(assigned).into_iter().map(|(_, of)| of).collect();
        assert_eq!(of_topics, [indexes, indexes]);
    }
}

proptest! {
    #[test]
    fn uniform_is_even_and_moves_the_fewest_partitions(
        partitions in prop::collection::vec(1..20_usize, 1..4),
        before in 1..9_usize,
        after in 1..9_usize,
    ) {
        let previous = assign_equal(Assignor::Range, &partitions, before, &[]);
        let next = assign_equal(Assignor::Uniform, &partitions, after, &previous);
        let total: usize = partitions.iter().sum();
        let quota = total / after;
        let extra = total % after;
        prop_assert!(next.iter().all(|of| (quota..=quota + 1).contains(&of.len())));
        let over = previous.iter().take(after).map(|of| of.len().saturating_sub(quota));
        let may_keep_one_more = over.clone().filter(|over| *over > 0).count().min(extra);
        prop_assert_eq!(moved(&previous, &next), over.sum::<usize>() - may_keep_one_more);
    }

    #[test]
    fn every_partition_goes_to_one_subscriber_whatever_was_assigned_before(
        partitions in prop::collection::vec(1..12_usize, 4),
        members in prop::collection::vec(
            (0..16_usize, prop::collection::vec((0..5_usize, -1..14), 0..20)),
            0..7,
        ),
    ) {
        let ids = topics(&[0; 5]);
        let previous = members.iter().map(|(_, held)| {
            held.iter().map(|&(at, index)| Partition { topic: ids[at].id, index }).collect_btree()
        });
        let mut previous: Vec<Partitions> = previous.collect();
        previous.push(Partitions::new());
        let masks = members.iter().map(|(mask, _)| *mask).chain([15]);
        let input = Input {
            topics: topics(&partitions),
            subscriptions: masks.map(|mask| (0..4).filter(|at| mask >> at & 1 == 1).collect()).collect(),
            members: (0..)
                .zip(&previous)
                .map(|(subscription, previous)| Subscriber { subscription, previous })
                .collect(),
        };
        let subscribes = |member: usize, partition: &Partition| {
            input.subscriptions[member].iter().any(|at| ids[*at].id == partition.topic)
        };
        for assignor in Assignor::ALL {
            let assigned = assignor.assign(&input);
            let all: Partitions = assigned.iter().flatten().copied().collect_btree();
            let expected = input.topics.iter().flat_map(|t| (0..t.partitions).map(|index| t.partition(index)));
            prop_assert!(all.into_iter().eq(expected));
            for (member, held) in assigned.iter().enumerate() {
                prop_assert!(held.iter().all(|partition| subscribes(member, partition)));
                let mut lighter = (0..assigned.len()).filter(|at| assigned[*at].len() + 2 <= held.len());
                let could_move = lighter.any(|other| held.iter().any(|partition| subscribes(other, partition)));
                prop_assert!(assignor == Assignor::Range || !could_move);
            }
        }
    }
}
