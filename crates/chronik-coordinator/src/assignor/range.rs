//! The `range` assignor: each topic is cut into contiguous ranges in the order of the members.

use super::{Input, Partitions};

pub(super) fn assign(input: &Input<'_>) -> Vec<Partitions> {
    let mut subscribers_left = input.subscriber_counts();
    let mut next = vec![0; input.topics.len()];
    let members = input.members.iter().map(|member| {
        let mut assigned = Partitions::new();
        for &at in &input.subscriptions[member.subscription] {
            let topic = input.topics[at];
            let start = next[at];
            next[at] += (topic.partitions - start).div_ceil(subscribers_left[at]);
            subscribers_left[at] -= 1;
            assigned.extend((start..next[at]).map(|index| topic.partition(index)));
        }
        assigned
    });
    members.collect()
}
