//! The `uniform` assignor.
//!
//! 1. Each member keeps the partitions of its previous target that it still subscribes to.
//! 2. Each other partition goes to the least loaded subscriber, topics with few subscribers first.
//! 3. The most loaded member gives partitions to subscribers that have at least two fewer.
//!
//! If all members have the same subscription, their partition counts end up differing by at most one, and the fewest
//! possible partitions move to achieve that. In each pass of step 3, the cost per partition is proportional to the
//! number of distinct subscriptions that include its topic.

use std::collections::BTreeSet;

use chronik_types::CollectBTree;

use super::{Input, Partitions};

/// The maximum number of passes of step 3. Equal subscriptions need one pass. With unequal subscriptions, one move can
/// enable another.
const PASSES_MAX: usize = 16;

/// A partition count and the index of the member that has it.
type Load = (usize, usize);

struct Balancer<'a> {
    input: &'a Input<'a>,
    /// For each topic, the subscriptions that include it.
    subscriptions_of: Vec<Vec<usize>>,
    /// For each subscription, its members by load.
    loads: Vec<BTreeSet<Load>>,
    /// The first entry of each of `loads`.
    lightest: Vec<Load>,
    counts: Vec<usize>,
    /// For each member, the topic and index of its partitions. Balancing takes partitions from the end of the list
    /// first.
    held: Vec<Vec<(usize, usize)>>,
}

pub(super) fn assign(input: &Input<'_>) -> Vec<Partitions> {
    let mut is_taken: Vec<Vec<bool>> = input
        .topics
        .iter()
        .map(|topic| vec![false; topic.partitions])
        .collect();
    let mut balancer = Balancer::new(input, keep_previous(input, &mut is_taken));
    let subscribers = input.subscriber_counts();
    let topics: BTreeSet<(usize, usize)> = subscribers.into_iter().zip(0..).collect_btree();
    for (_, topic) in topics {
        for (index, _) in is_taken[topic].iter().enumerate().filter(|(_, is)| !**is) {
            let (_, member) = balancer.lightest_subscriber(topic);
            balancer.give(member, (topic, index));
        }
    }
    for _ in 0..PASSES_MAX {
        if !balancer.balance() {
            break;
        }
    }
    let members = balancer.held.into_iter().map(|held| {
        let held = held.into_iter();
        held.map(|(topic, index)| input.topics[topic].partition(index))
            .collect_btree()
    });
    members.collect()
}

fn keep_previous(input: &Input<'_>, is_taken: &mut [Vec<bool>]) -> Vec<Vec<(usize, usize)>> {
    let members = input.members.iter().map(|member| {
        let subscribed = &input.subscriptions[member.subscription];
        let kept = member.previous.iter().filter_map(|partition| {
            let topics = &input.topics;
            let topic = topics.binary_search_by_key(&partition.topic, |topic| topic.id);
            let topic = topic.ok()?;
            let index = usize::try_from(partition.index).ok()?;
            subscribed.binary_search(&topic).ok()?;
            let was_taken = std::mem::replace(is_taken[topic].get_mut(index)?, true);
            (!was_taken).then_some((topic, index))
        });
        // Sort by partition index rather than by topic, so that a member that must give up partitions gives up some of
        // each topic.
        let mut kept: Vec<_> = kept.collect();
        kept.sort_unstable_by_key(|&(topic, index)| (index, topic));
        kept
    });
    members.collect()
}

impl<'a> Balancer<'a> {
    fn new(input: &'a Input<'a>, held: Vec<Vec<(usize, usize)>>) -> Self {
        let mut subscriptions_of = vec![Vec::new(); input.topics.len()];
        for (subscription, topics) in input.subscriptions.iter().enumerate() {
            for topic in topics {
                subscriptions_of[*topic].push(subscription);
            }
        }
        let mut loads = vec![BTreeSet::new(); input.subscriptions.len()];
        for (at, member) in input.members.iter().enumerate() {
            loads[member.subscription].insert((held[at].len(), at));
        }
        Self {
            input,
            subscriptions_of,
            lightest: loads.iter().map(first).collect(),
            loads,
            counts: held.iter().map(Vec::len).collect(),
            held,
        }
    }

    fn lightest_subscriber(&self, topic: usize) -> Load {
        let subscriptions = self.subscriptions_of[topic].iter();
        let lightest = subscriptions.map(|at| self.lightest[*at]).min();
        lightest.expect("every topic has a subscriber")
    }

    fn set_count(&mut self, member: usize, count: usize) {
        let subscription = self.input.members[member].subscription;
        let loads = &mut self.loads[subscription];
        loads.remove(&(self.counts[member], member));
        loads.insert((count, member));
        self.lightest[subscription] = first(loads);
        self.counts[member] = count;
    }

    fn give(&mut self, member: usize, partition: (usize, usize)) {
        self.held[member].push(partition);
        self.set_count(member, self.counts[member] + 1);
    }

    /// One pass of step 3. Returns whether a partition moved.
    fn balance(&mut self) -> bool {
        let fewest = self.counts.iter().copied().min().unwrap_or(0);
        let mut donors: BTreeSet<Load> = self.counts.iter().copied().zip(0..).collect_btree();
        let mut has_moved = false;
        let mut immovable = Vec::new();
        while let Some((count, donor)) = donors.pop_last() {
            if count < fewest + 2 {
                break;
            }
            while let Some(partition) = self.held[donor].pop() {
                let (least, receiver) = self.lightest_subscriber(partition.0);
                if least + 2 > count {
                    immovable.push((donor, partition));
                    continue;
                }
                self.set_count(donor, count - 1);
                self.give(receiver, partition);
                donors.remove(&(least, receiver));
                donors.extend([(least + 1, receiver), (count - 1, donor)]);
                has_moved = true;
                break;
            }
        }
        for (member, partition) in immovable.into_iter().rev() {
            self.held[member].push(partition);
        }
        has_moved
    }
}

fn first(loads: &BTreeSet<Load>) -> Load {
    *loads.first().expect("every subscription has a member")
}
