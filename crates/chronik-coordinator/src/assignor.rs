//! Server-side assignors, which compute the next target assignment from the subscriptions and the previous one.
//!
//! Every partition of a subscribed topic goes to exactly one of its subscribers, whatever the
//! previous assignment was. Out of scope: racks, which Kafka's assignors ignore too.

use std::collections::BTreeSet;

use chronik_types::TopicId;

mod range;
pub(crate) mod simple;
#[cfg(test)]
mod tests;
mod uniform;

/// An assignor that members can name in `group.remote.assignor`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Assignor {
    /// Balances the partition counts, and moves as few partitions as that allows.
    Uniform,
    /// Gives each member a contiguous range of each topic, so that topics are co-partitioned.
    Range,
}

impl Assignor {
    /// All assignors, in Kafka's default order.
    pub const ALL: [Self; 2] = [Self::Uniform, Self::Range];

    /// The assignor's name in Kafka.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Returns the partitions of each member of `input`, in the same order.
    pub(crate) fn assign(self, input: &Input<'_>) -> Vec<Partitions> {
        let assigned = match self {
            Self::Uniform => uniform::assign(input),
            Self::Range => range::assign(input),
        };
        assert_eq!(
            assigned.iter().map(BTreeSet::len).sum::<usize>(),
            input.topics.iter().map(|topic| topic.partitions).sum(),
            "every partition is assigned once"
        );
        assigned
    }
}

/// A partition of a topic that is known by its id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Partition {
    pub(crate) topic: TopicId,
    pub(crate) index: i32,
}

pub(crate) type Partitions = BTreeSet<Partition>;

/// A group as assignors see it.
#[derive(Debug)]
pub(crate) struct Input<'a> {
    /// The topics, sorted by id. Each topic is in at least one subscription.
    pub(crate) topics: Vec<Topic>,
    /// The distinct subscriptions, as sorted indexes into `topics`. Each has at least one member.
    pub(crate) subscriptions: Vec<Vec<usize>>,
    /// The members. Static members come first, sorted by instance id, so that a restart keeps the order.
    pub(crate) members: Vec<Subscriber<'a>>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Topic {
    pub(crate) id: TopicId,
    pub(crate) partitions: usize,
}

impl Topic {
    fn partition(self, index: usize) -> Partition {
        Partition {
            topic: self.id,
            index: i32::try_from(index).expect("a partition count fits into an i32"),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Subscriber<'a> {
    /// An index into [`Input::subscriptions`].
    pub(crate) subscription: usize,
    /// The member's previous target assignment, which may name deleted topics or overlap with another member's.
    pub(crate) previous: &'a Partitions,
}

impl Input<'_> {
    /// The number of subscribers of each topic.
    fn subscriber_counts(&self) -> Vec<usize> {
        let mut members = vec![0; self.subscriptions.len()];
        for member in &self.members {
            members[member.subscription] += 1;
        }
        let mut counts = vec![0; self.topics.len()];
        for (topics, members) in self.subscriptions.iter().zip(members) {
            for topic in topics {
                counts[*topic] += members;
            }
        }
        counts
    }
}

/// Groups the partitions by topic. They must be sorted.
pub(crate) fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a Partition>,
) -> Vec<(TopicId, Vec<i32>)> {
    let mut topics: Vec<(TopicId, Vec<i32>)> = Vec::new();
    for partition in partitions {
        match topics.last_mut() {
            Some((topic, indexes)) if *topic == partition.topic => indexes.push(partition.index),
            _ => topics.push((partition.topic, vec![partition.index])),
        }
    }
    topics
}

/// The inverse of [`by_topic`], for one topic.
pub(crate) fn of_topic(topic: TopicId, indexes: &[i32]) -> impl Iterator<Item = Partition> {
    indexes.iter().map(move |&index| Partition { topic, index })
}
