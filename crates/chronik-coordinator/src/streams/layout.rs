//! Resolves a topology against the cluster's topics, to compute its tasks and the partition counts of its internal
//! topics.
//!
//! The counts are those that the classic protocol computes, so an application keeps its topics when it
//! changes protocol. The cost is linear in the size of the topology.

use std::collections::BTreeMap;

use chronik_protocol::Str;
use chronik_protocol::generated::streams_group_topology_value::{Subtopology, TopicInfo};
use chronik_types::CollectBTree;

use super::state::Topology;
use crate::cluster::ClusterMetadata;
use crate::group::reply::InternalTopic;

/// The maximum number of tasks in a group.
const TASKS_MAX: usize = 100_000;
/// The maximum number of topics listed in a status message.
const NAMED_MAX: usize = 10;

/// Why a topology has no tasks to assign.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Problem {
    MissingSourceTopics(String),
    IncorrectlyPartitioned(String),
    MissingInternalTopics(String),
    /// The topology is invalid, whatever topics exist.
    Invalid(String),
}

/// The tasks of one subtopology.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct TaskGroup {
    pub(super) subtopology: Str,
    pub(super) tasks: usize,
    pub(super) is_stateful: bool,
}

#[derive(Debug, Default)]
pub(super) struct Layout {
    /// The tasks of each subtopology. Empty if `problem` is set.
    pub(super) tasks: Vec<TaskGroup>,
    /// The partition counts of source and internal topics, as far as they are known.
    pub(super) counts: BTreeMap<Str, usize>,
    pub(super) missing: Vec<InternalTopic>,
    pub(super) problem: Option<Problem>,
}

impl Layout {
    pub(super) fn of(topology: Option<&Topology>, cluster: &dyn ClusterMetadata) -> Self {
        let mut layout = Self::default();
        let subtopologies = topology.map_or(&[][..], |topology| &topology.value.subtopologies);
        layout.problem = layout.compute(subtopologies, cluster).err();
        layout
    }

    fn compute(
        &mut self,
        all: &[Subtopology],
        cluster: &dyn ClusterMetadata,
    ) -> Result<(), Problem> {
        let mut missing = Vec::new();
        for name in all
            .iter()
            .flat_map(|subtopology| &subtopology.source_topics)
        {
            match cluster.topic(name) {
                Some((_, partitions)) => drop(self.counts.insert(name.clone(), partitions)),
                None => missing.push(name),
            }
        }
        if !missing.is_empty() {
            let message = format!("Source topics {} are missing.", names(missing));
            return Err(Problem::MissingSourceTopics(message));
        }
        self.count_repartition_topics(all)?;
        for subtopology in all {
            self.copartition(subtopology)?;
        }
        let mut groups = Vec::new();
        for subtopology in all {
            let counts = sources(subtopology).filter_map(|name| self.counts.get(name));
            let tasks = counts.max().copied().unwrap_or(0);
            for changelog in &subtopology.state_changelog_topics {
                let count = self.counts.entry(changelog.name.clone()).or_default();
                *count = tasks.max(*count);
            }
            groups.push(TaskGroup {
                subtopology: subtopology.subtopology_id.clone(),
                tasks,
                is_stateful: !subtopology.state_changelog_topics.is_empty(),
            });
        }
        if groups.iter().map(|group| group.tasks).sum::<usize>() > TASKS_MAX {
            let message = format!("The topology has more than {TASKS_MAX} tasks.");
            return Err(Problem::IncorrectlyPartitioned(message));
        }
        self.compare_internal_topics(all, cluster)?;
        self.tasks = groups;
        Ok(())
    }

    /// Computes the partition counts of repartition topics. A topic that declares no count gets the largest count of
    /// its upstream topics.
    fn count_repartition_topics(&mut self, all: &[Subtopology]) -> Result<(), Problem> {
        let declared = all
            .iter()
            .flat_map(|subtopology| &subtopology.repartition_source_topics);
        for topic in declared.clone().filter(|topic| topic.partitions > 0) {
            let count = usize::try_from(topic.partitions).unwrap_or(0);
            self.counts.insert(topic.name.clone(), count);
        }
        let mut readers: BTreeMap<&Str, Vec<usize>> = BTreeMap::new();
        for (index, subtopology) in all.iter().enumerate() {
            for name in sources(subtopology) {
                readers.entry(name).or_default().push(index);
            }
        }
        let mut known: Vec<(usize, Str)> = self
            .counts
            .iter()
            .map(|(name, count)| (*count, name.clone()))
            .collect();
        known.sort_unstable();
        let mut is_visited = vec![false; all.len()];
        // The largest counts are propagated first, so the first count that reaches a topic is the maximum for that
        // topic.
        while let Some((count, name)) = known.pop() {
            for index in readers.get(&name).into_iter().flatten() {
                if std::mem::replace(&mut is_visited[*index], true) {
                    continue;
                }
                for sink in &all[*index].repartition_sink_topics {
                    if !self.counts.contains_key(sink) {
                        self.counts.insert(sink.clone(), count);
                        known.push((count, sink.clone()));
                    }
                }
            }
        }
        let mut names = declared.map(|topic| &topic.name);
        match names.find(|name| !self.counts.contains_key(*name)) {
            Some(name) => Err(Problem::Invalid(format!(
                "Failed to compute the number of partitions of repartition topic {name}: no source topic leads to it."
            ))),
            None => Ok(()),
        }
    }

    /// Gives copartitioned topics the same partition count. It can only adjust repartition topics that do not declare a
    /// count, and fails if the other topics disagree.
    fn copartition(&mut self, subtopology: &Subtopology) -> Result<(), Problem> {
        fn at<'a, T>(items: &'a [T], indexes: &'a [i16]) -> impl Iterator<Item = &'a T> + Clone {
            indexes
                .iter()
                .filter_map(|index| items.get(usize::try_from(*index).ok()?))
        }
        for group in &subtopology.copartition_groups {
            let internal = at(
                &subtopology.repartition_source_topics,
                &group.repartition_source_topics,
            );
            let fixed = internal
                .clone()
                .filter(|topic| topic.partitions > 0)
                .map(|topic| &topic.name);
            let fixed = at(&subtopology.source_topics, &group.source_topics).chain(fixed);
            let fixed: BTreeMap<&Str, usize> =
                fixed.map(|name| (name, self.counts[name])).collect_btree();
            let first = fixed.values().next().copied();
            if fixed.values().any(|count| Some(*count) != first) {
                let counts = fixed
                    .iter()
                    .take(NAMED_MAX)
                    .map(|(name, count)| format!("{name}={count}"));
                return Err(Problem::IncorrectlyPartitioned(format!(
                    "Following topics do not have the same number of partitions: [{{{}}}]",
                    counts.collect::<Vec<_>>().join(", ")
                )));
            }
            let largest = internal.clone().map(|topic| self.counts[&topic.name]).max();
            if let Some(count) = first.or(largest) {
                self.counts
                    .extend(internal.map(|topic| (topic.name.clone(), count)));
            }
        }
        Ok(())
    }

    fn compare_internal_topics(
        &mut self,
        all: &[Subtopology],
        cluster: &dyn ClusterMetadata,
    ) -> Result<(), Problem> {
        let internal = all.iter().flat_map(|subtopology| {
            subtopology
                .repartition_source_topics
                .iter()
                .chain(&subtopology.state_changelog_topics)
        });
        let internal: BTreeMap<&Str, &TopicInfo> =
            internal.map(|topic| (&topic.name, topic)).collect_btree();
        let mut missing = Vec::new();
        for (name, topic) in internal {
            let partitions = self.counts[name];
            match cluster.topic(name) {
                Some((_, found)) if found == partitions => {}
                Some((_, found)) => {
                    return Err(Problem::IncorrectlyPartitioned(format!(
                        "Existing topic {name} has different number of partitions: expected {partitions}, found {found}"
                    )));
                }
                None => missing.push(InternalTopic {
                    name: name.clone(),
                    partitions,
                    replication_factor: Some(topic.replication_factor).filter(|factor| *factor > 0),
                    configs: topic
                        .topic_configs
                        .iter()
                        .map(|config| (config.key.clone(), config.value.clone()))
                        .collect(),
                }),
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        let names = names(missing.iter().map(|topic| &topic.name).collect());
        self.missing = missing;
        Err(Problem::MissingInternalTopics(format!(
            "Internal topics are missing: {names}"
        )))
    }
}

/// The topics that a subtopology reads.
pub(super) fn sources(subtopology: &Subtopology) -> impl Iterator<Item = &Str> {
    let internal = subtopology.repartition_source_topics.iter();
    subtopology
        .source_topics
        .iter()
        .chain(internal.map(|topic| &topic.name))
}

fn names(mut names: Vec<&Str>) -> String {
    names.sort_unstable();
    names.dedup();
    let first: Vec<&str> = names
        .iter()
        .take(NAMED_MAX)
        .map(|name| name.as_str())
        .collect();
    match names.len() - first.len() {
        0 => first.join(", "),
        more => format!("{} and {more} additional topics", first.join(", ")),
    }
}
