//! The assignor of share groups. Members with the same subscription divide all of its partitions among
//! themselves, and share partitions if there are more members than partitions.

use std::collections::{BTreeMap, VecDeque};

use super::{Input, Partition, Partitions};

/// Returns the partitions of each member of `input`, in the same order.
pub(crate) fn assign(input: &Input<'_>) -> Vec<Partitions> {
    let mut assigned = vec![Partitions::new(); input.members.len()];
    let mut subscribers = vec![Vec::new(); input.subscriptions.len()];
    for (index, member) in input.members.iter().enumerate() {
        subscribers[member.subscription].push(index);
    }
    for (topics, members) in input.subscriptions.iter().zip(&subscribers) {
        let topics = topics.iter().map(|index| input.topics[*index]);
        let partitions =
            topics.flat_map(|topic| (0..topic.partitions).map(move |n| topic.partition(n)));
        divide(
            input,
            &partitions.collect::<Vec<_>>(),
            members,
            &mut assigned,
        );
    }
    assigned
}

fn divide(input: &Input<'_>, all: &[Partition], members: &[usize], assigned: &mut [Partitions]) {
    if all.is_empty() {
        return;
    }
    let sharing = members.len().div_ceil(all.len());
    let mut free = BTreeMap::new();
    free.extend(all.iter().map(|partition| (*partition, sharing)));
    let slots = all.len() * sharing;
    // The larger quotas go to the members that had the most partitions, so that few partitions move.
    let mut members = members.to_vec();
    members.sort_by_key(|index| std::cmp::Reverse(input.members[*index].previous.len()));
    let mut below_quota = VecDeque::new();
    for (rank, index) in members.iter().copied().enumerate() {
        let quota = slots / members.len() + usize::from(rank < slots % members.len());
        for partition in input.members[index].previous {
            let free = free.get_mut(partition).filter(|free| **free > 0);
            if let Some(free) = free.filter(|_| assigned[index].len() < quota) {
                *free -= 1;
                assigned[index].insert(*partition);
            }
        }
        if assigned[index].len() < quota {
            below_quota.push_back((index, quota));
        }
    }
    for (partition, mut free) in free {
        // Offer the partition to each member that is below its quota. It ends up with fewer than `sharing` members only
        // if all members below their quota already have it.
        for _ in 0..below_quota.len() {
            if free == 0 {
                break;
            }
            let (index, quota) = below_quota
                .pop_front()
                .expect("each round takes one of them");
            free -= usize::from(assigned[index].insert(partition));
            if assigned[index].len() < quota {
                below_quota.push_back((index, quota));
            }
        }
    }
}
