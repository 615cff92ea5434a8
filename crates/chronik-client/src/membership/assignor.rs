//! How a group leader divides partitions among the members.

use std::collections::{BTreeMap, BTreeSet};

/// A partition assignor. The Java client and librdkafka support each of these assignors too.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Assignor {
    /// Each subscriber of a topic gets a contiguous range of its partitions.
    Range,
    /// The partitions of all topics are assigned to the subscribers in round-robin order.
    RoundRobin,
}

impl Assignor {
    /// The assignor's name in the protocol.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::RoundRobin => "roundrobin",
        }
    }

    /// The partitions of each member by topic, in the order of `members`.
    pub(super) fn assign<'a>(
        self,
        members: &[(String, BTreeSet<String>)],
        counts: &'a BTreeMap<String, usize>,
    ) -> Vec<BTreeMap<&'a str, Vec<i32>>> {
        let mut assigned = vec![BTreeMap::<&str, Vec<i32>>::new(); members.len()];
        let mut turn = 0;
        for (topic, &count) in counts {
            let is_subscribed = |index: &usize| members[*index].1.contains(topic);
            let subscribers: Vec<_> = (0..members.len()).filter(is_subscribed).collect();
            if subscribers.is_empty() {
                continue;
            }
            for (index, partition) in (0..count).zip(0..) {
                let owner = match self {
                    Self::Range => index * subscribers.len() / count,
                    Self::RoundRobin => (turn + index) % subscribers.len(),
                };
                let own = assigned[subscribers[owner]].entry(topic).or_default();
                own.push(partition);
            }
            turn += count;
        }
        assigned
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_partition_goes_to_one_subscriber_of_its_topic() {
        let member = |topics: &str| (String::new(), topics.split(' ').map(Into::into).collect());
        let members = [member("a b"), member("a b c")];
        let counts = [("a", 3), ("b", 1), ("c", 2), ("unsubscribed", 1)];
        let counts = counts
            .map(|(topic, count)| (topic.to_owned(), count))
            .into();
        let assign = |assignor: Assignor| format!("{:?}", assignor.assign(&members, &counts));
        assert_eq!(
            assign(Assignor::Range),
            r#"[{"a": [0, 1], "b": [0]}, {"a": [2], "c": [0, 1]}]"#
        );
        assert_eq!(
            assign(Assignor::RoundRobin),
            r#"[{"a": [0, 2]}, {"a": [1], "b": [0], "c": [0, 1]}]"#
        );
    }
}
