//! Elections on request: ElectLeaders, and the automatic leader rebalance.
//!
//! Elections after a broker's failure or return are in `brokers.rs`.

use std::collections::BTreeSet;

use chronik_config::name;
use chronik_types::{CollectBTree, ErrorCode, NodeId, PartitionId};

use super::topics::excessive;
use super::{assumed_index, automatic_election, election};
use crate::durability::effective_min_isr;
use crate::election::{Election, Unclean};
use crate::error::{ApiError, ItemResult};
use crate::image::delta::MetadataDelta;
use crate::image::{MetadataImage, TopicImage};
use crate::log_ends::{self, LogEnds};
use crate::record::{
    ConfigResource, MAX_RECORDS_PER_USER_REQUEST, MetadataRecord, PartitionRegistration,
};
use crate::request::{ElectLeaders, ElectionType};
use crate::response::{BalancedLeaders, PartitionResults};

/// The limit on the leaderships that one decision moves, as in Kafka.
pub(super) const MOVED_AT_ONCE: usize = 1000;

/// Handles ElectLeaders. If the request names no partitions, the response omits those that need no election.
pub(super) fn elect(
    image: &MetadataImage,
    request: &ElectLeaders,
    records: &mut Vec<MetadataRecord>,
) -> ItemResult<PartitionResults> {
    let mut elections = Elections {
        image,
        kind: request.kind,
        log_ends: request.log_ends.as_ref(),
        changed: BTreeSet::new(),
        records,
    };
    let Some(topics) = &request.topics else {
        return Ok(elections.everywhere());
    };
    let requested: usize = topics.iter().map(|(_, partitions)| partitions.len()).sum();
    if requested > MAX_RECORDS_PER_USER_REQUEST {
        return Err(excessive());
    }
    let response = |(name, partitions): &(String, Vec<PartitionId>)| {
        let results = partitions
            .iter()
            .map(|id| (*id, elections.named(name, *id)));
        (name.clone(), results.collect())
    };
    Ok(topics.iter().map(response).collect())
}

struct Elections<'a> {
    image: &'a MetadataImage,
    kind: ElectionType,
    log_ends: Option<&'a LogEnds>,
    /// The partitions that this request has already changed, so that a partition that is named twice is changed only
    /// once.
    changed: BTreeSet<(&'a str, PartitionId)>,
    records: &'a mut Vec<MetadataRecord>,
}

impl<'a> Elections<'a> {
    fn everywhere(&mut self) -> PartitionResults {
        let mut results = Vec::with_capacity(self.image.topic_count());
        for topic in self.image.topics() {
            let mut partitions = Vec::new();
            for (id, state) in topic.partitions() {
                let result = self.one(topic, id, state);
                let is_needless = |error: &ApiError| error.code == ErrorCode::ElectionNotNeeded;
                if !result.as_ref().is_err_and(is_needless) {
                    partitions.push((id, result));
                }
            }
            results.push((topic.name.to_string(), partitions));
        }
        results
    }

    fn named(&mut self, name: &str, id: PartitionId) -> ItemResult<()> {
        let unknown = |what: String| ApiError::new(ErrorCode::UnknownTopicOrPartition, what);
        let topic = self.image.topic(name).ok_or_else(|| {
            // An oversized name is shortened, because the message is repeated for every partition.
            let name: String = name.chars().take(249).collect();
            unknown(format!("No such topic as {name}"))
        })?;
        let state = topic
            .partition(id)
            .ok_or_else(|| unknown(format!("No such partition as {name}-{id}")))?;
        self.one(topic, id, state)
    }

    fn one(
        &mut self,
        topic: &'a TopicImage,
        id: PartitionId,
        state: &PartitionRegistration,
    ) -> ItemResult<()> {
        let key = (topic.name.as_str(), id);
        if self.changed.contains(&key) {
            return Ok(());
        }
        let refuse = |code, text| Err(ApiError::new(code, text));
        let is_needless = match self.kind {
            ElectionType::Preferred => {
                state.leader.is_some() && state.leader == state.preferred_leader()
            }
            ElectionType::Unclean => state.leader.is_some(),
        };
        if is_needless {
            return refuse(
                ErrorCode::ElectionNotNeeded,
                "Leader election not needed for topic partition.",
            );
        }
        if self.records.len() >= MAX_RECORDS_PER_USER_REQUEST {
            return Err(excessive());
        }
        let longest = self.longest_replica(topic, id, state)?;
        let is_active = |node| self.image.is_active(node) && longest.is_none_or(|n| n == node);
        let rules = match self.kind {
            ElectionType::Preferred => Election {
                unclean: Unclean::Off,
                ..automatic_election(self.image, &topic.name, &is_active, None)
            },
            ElectionType::Unclean => Election {
                unclean: Unclean::ByOperator,
                ..election(self.image, &topic.name, &is_active, None)
            },
        };
        let after = match self.kind {
            ElectionType::Preferred => rules.prefer(state),
            ElectionType::Unclean => rules.change(state, &state.isr),
        };
        let Some(registration) = after.filter(|after| after.leader.is_some()) else {
            return match self.kind {
                ElectionType::Preferred => refuse(
                    ErrorCode::PreferredLeaderNotAvailable,
                    "The preferred leader was not available.",
                ),
                ElectionType::Unclean => refuse(
                    ErrorCode::EligibleLeadersNotAvailable,
                    "Eligible topic partition leaders are not available.",
                ),
            };
        };
        self.changed.insert(key);
        self.records.push(MetadataRecord::PartitionChanged {
            topic: topic.id,
            partition: id,
            registration,
        });
        Ok(())
    }

    /// The running replica with the longest usable log, if log ends were collected. The first replica wins a tie.
    fn longest_replica(
        &self,
        topic: &TopicImage,
        id: PartitionId,
        state: &PartitionRegistration,
    ) -> ItemResult<Option<NodeId>> {
        let Some(ends) = self.log_ends else {
            return Ok(None);
        };
        let unclean_candidates = self.image.unclean_candidates(state);
        let end_of = |node: &NodeId| Some((*node, *ends.get(&(topic.id, id, *node))?));
        let usable: Vec<_> = unclean_candidates
            .iter()
            .filter_map(end_of)
            .filter(|(_, end)| end.is_usable)
            .collect();
        let eligible: Vec<_> = usable
            .iter()
            .copied()
            .filter(|(node, _)| state.elr.contains(node))
            .collect();
        if !eligible.is_empty() || unclean_candidates.is_empty() {
            return Ok(log_ends::longest(&eligible));
        }
        let refuse = |text| Err(ApiError::new(ErrorCode::EligibleLeadersNotAvailable, text));
        match unclean_candidates
            .iter()
            .find(|node| end_of(node).is_none())
        {
            // A missing log end is not an error if there is only one candidate, or if it is that of an ELR member.
            Some(_)
                if unclean_candidates.len() == 1
                    || unclean_candidates
                        .iter()
                        .any(|node| state.elr.contains(node) && end_of(node).is_none()) =>
            {
                Ok(None)
            }
            Some(node) => refuse(format!(
                "Node {node} did not report where its log ends; try again."
            )),
            None if usable.is_empty() => refuse(format!(
                "Every running replica has a log that is corrupt and offline. Start the other replicas, or stop \
                 node(s) {}, \
                 run `chronik log salvage DATA_DIR` there, and start them again.",
                crate::advice::ids(&unclean_candidates)
            )),
            None => Ok(log_ends::longest(&usable)),
        }
    }
}

/// Updates partitions after a configuration change: the ELR depends on `min.insync.replicas`, and enabling unclean
/// election may give a partition a leader.
///
/// Raising `min.insync.replicas` always bumps the partition epoch, so that the controller rejects AlterPartition from a
/// leader that still commits with the old value. Otherwise the replicas that this leader removes from the ISR would
/// enter the ELR without having all committed records.
pub(super) fn update_partitions_for_configs(
    image: &MetadataImage,
    records: &mut Vec<MetadataRecord>,
) {
    const NAMES: &[&str] = &[
        name::MIN_INSYNC_REPLICAS,
        name::UNCLEAN_LEADER_ELECTION_ENABLE,
    ];
    let resources: BTreeSet<_> = records
        .iter()
        .filter_map(|record| match record {
            MetadataRecord::ConfigChanged { resource, name, .. } => {
                NAMES.contains(&name.as_str()).then_some(resource)
            }
            _ => None,
        })
        .collect_btree();
    if resources.is_empty() {
        return;
    }
    let mut after = image.clone();
    for record in records.iter() {
        after.replay(assumed_index(image), record, &mut MetadataDelta::default());
    }
    let is_active = |node| image.is_active(node);
    let is_touched = |topic: &&TopicImage| {
        resources.contains(&ConfigResource::ClusterDefault)
            || resources.contains(&ConfigResource::Topic(topic.name.clone()))
    };
    let mut changes = Vec::new();
    for topic in image.topics().filter(is_touched) {
        let rules = automatic_election(&after, &topic.name, &is_active, None);
        let earlier = image.explicit_min_isr(&topic.name);
        for (partition, state) in topic.partitions() {
            let needed = |min_isr| effective_min_isr(min_isr, state.replication_factor());
            let needs_more = needed(rules.min_isr) > needed(earlier);
            let renewed = || PartitionRegistration {
                partition_epoch: state.partition_epoch.next(),
                ..state.clone()
            };
            let change = rules.change(state, &state.isr);
            if let Some(registration) = change.or_else(|| needs_more.then(renewed)) {
                changes.push(MetadataRecord::PartitionChanged {
                    topic: topic.id,
                    partition,
                    registration,
                });
            }
        }
    }
    records.extend(changes);
}

/// Moves leaderships back to their preferred replicas.
pub(super) fn balance(image: &MetadataImage, records: &mut Vec<MetadataRecord>) -> BalancedLeaders {
    let is_active = |node| image.is_active(node);
    let mut response = BalancedLeaders::default();
    for topic in image.topics() {
        let rules = election(image, &topic.name, &is_active, None);
        let led = topic
            .partitions()
            .filter(|(_, state)| state.leader.is_some());
        for (partition, state) in led {
            let Some(registration) = rules.prefer(state) else {
                continue;
            };
            if records.len() >= MOVED_AT_ONCE {
                response.are_more = true;
                return response;
            }
            response.moved += 1;
            records.push(MetadataRecord::PartitionChanged {
                topic: topic.id,
                partition,
                registration,
            });
        }
    }
    response
}
