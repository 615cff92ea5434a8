//! The controller, which turns requests into metadata records.
//!
//! [`Controller::decide`] is a function of the image, the request and randomness. It runs only on the quorum leader,
//! and every node replays its records. Responses carry Kafka's error codes and messages (`ReplicationControlManager`,
//! `ConfigurationControlManager`, `ClusterControlManager`). Out of scope: heartbeats and sessions, which the leader
//! tracks locally, and the timing of writes.

mod acls;
mod brokers;
mod capacity;
mod configs;
pub(crate) mod credentials;
mod drains;
mod elections;
mod features;
mod limits;
mod moves;
mod operations;
mod partitions;
mod pending_elections;
mod quotas;
mod raising;
mod reassignments;
pub(crate) mod recovery;
mod recreation;
#[cfg(test)]
pub(crate) mod tests;
mod tiering;
mod topics;
mod trash;
mod voters;

use std::collections::{BTreeMap, BTreeSet};

use chronik_config::name;
use chronik_types::{
    BrokerEpoch, ChronikVersion, ClusterId, CollectBTree, ErrorCode, Holdup, Holdups, LogIndex,
    NodeId, ProducerId, TopicName, debug_check,
};
use chronik_variants::BrokenVariant;

use self::capacity::Capacity;
pub use self::moves::KAFKA_REASSIGNMENT;
use crate::election::{Election, Loss, Pick, Unclean};
use crate::error::{ApiError, ItemResult};
use crate::image::{BrokerRegistration, MetadataImage};
use crate::random::Random;
use crate::record::{MetadataRecord, SupportedFeature};
use crate::request::{ControllerRequest, CreateCluster};
use crate::response::{ControllerResponse, ProducerIdBlock};

/// How many producer ids a broker gets at a time, as in Kafka.
const PRODUCER_ID_BLOCK: i32 = 1000;

/// The node settings that decisions depend on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ControllerSettings {
    /// `num.partitions`.
    pub default_partitions: i32,
    /// `default.replication.factor`, if it was set. The fallback is min(3, known brokers).
    pub default_replication_factor: Option<i16>,
    /// `offsets.topic.replication.factor`. The actual factor is capped at the number of known brokers.
    pub offsets_replication_factor: i16,
    /// `transaction.state.log.replication.factor`. The actual factor is capped at the number of known brokers.
    pub transactions_replication_factor: i16,
    /// The limit on partition replicas per broker. A request that would exceed it is rejected.
    pub partitions_per_node_max: usize,
    /// This node.
    pub node: NodeId,
    /// The features that this node's release supports.
    pub features: Vec<SupportedFeature>,
    /// The numeric settings of the group protocols, which are the defaults and limits of group configurations.
    pub group_limits: BTreeMap<String, u64>,
    /// Whether this node has a `chronik.remote.url`.
    pub has_store: bool,
    /// Whether this node has a `chronik.table.url`.
    pub has_table_store: bool,
    /// Whether this node's filesystem ignores case, so that topics whose names differ only in case would share their
    /// directories.
    pub ignores_case: bool,
    /// The configurations of [`crate::tiering::DEFAULTS`] that are set on this node.
    pub topic_defaults: BTreeMap<String, String>,
}

impl Default for ControllerSettings {
    fn default() -> Self {
        Self {
            default_partitions: 1,
            default_replication_factor: None,
            offsets_replication_factor: 3,
            transactions_replication_factor: 3,
            partitions_per_node_max: usize::MAX,
            node: NodeId::new(0),
            features: Vec::new(),
            group_limits: BTreeMap::new(),
            has_store: false,
            has_table_store: false,
            ignores_case: false,
            topic_defaults: BTreeMap::new(),
        }
    }
}

/// Decides requests, and returns their records and responses.
#[derive(Clone, Debug, Default)]
pub struct Controller {
    settings: ControllerSettings,
    voters: BTreeSet<NodeId>,
    departed: BTreeSet<NodeId>,
    holdups: BTreeMap<NodeId, Holdups>,
}

/// The outcome of one request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Decision {
    /// The records to write. A rejected request has none.
    pub records: Vec<MetadataRecord>,
    /// The response to send once the records are applied.
    pub response: ControllerResponse,
}

impl Controller {
    /// A controller with these settings.
    #[must_use]
    pub const fn new(settings: ControllerSettings) -> Self {
        Self {
            settings,
            voters: BTreeSet::new(),
            departed: BTreeSet::new(),
            holdups: BTreeMap::new(),
        }
    }

    /// Sets the current voters of the metadata quorum. Voters count as known brokers before they register, and cannot
    /// be unregistered.
    pub fn set_voters(&mut self, voters: impl IntoIterator<Item = NodeId>) {
        self.voters = voters.into_iter().collect_btree();
    }

    /// Sets the brokers whose registered process has ended, and which the next batch will fence or register again.
    /// These brokers are removed from each ISR together. If they were removed one by one, only the last one would stay
    /// eligible to lead.
    pub fn set_departed(&mut self, departed: BTreeSet<NodeId>) {
        self.departed = departed;
    }

    /// Sets, for each broker that has stepped aside as unhealthy, the leaders whose replication it delays. Such a
    /// broker without an entry is assumed to slow down all leaders.
    pub fn set_holdups(&mut self, holdups: BTreeMap<NodeId, Holdups>) {
        self.holdups = holdups;
    }

    /// Returns how many members must remain in an ISR led by `leader` for an unhealthy `broker` to leave it, or `None`
    /// if the broker has no reason to leave. For a broker that is only slow, at least two must remain, because a slow
    /// replica still provides redundancy.
    fn isr_min_without(
        &self,
        broker: &BrokerRegistration,
        topic: &TopicName,
        leader: Option<NodeId>,
        min_isr: usize,
    ) -> Option<usize> {
        if broker.disk_full && !topic.is_internal() {
            return Some(min_isr);
        }
        if !broker.has_fault() {
            return None;
        }
        let holdup = match (self.holdups.get(&broker.node), leader) {
            (Some(holdups), Some(leader)) => *holdups.leaders.get(&leader)?,
            (None, _) | (_, None) => Holdup::Slow,
        };
        Some(match holdup {
            Holdup::Slow => min_isr.max(2),
            Holdup::Stopped => min_isr,
        })
    }

    const fn capacity<'a>(&self, image: &'a MetadataImage) -> Capacity<'a> {
        Capacity::new(image, self.settings.partitions_per_node_max)
    }

    /// Decides one request on `image`. A broker epoch in the response assumes that the records get the next log index
    /// after the image; [`ControllerResponse::settle`] corrects it.
    pub fn decide(
        &self,
        image: &MetadataImage,
        request: &ControllerRequest,
        random: &mut dyn Random,
    ) -> Decision {
        let mut records = Vec::new();
        let out = &mut records;
        let response = match request {
            ControllerRequest::CreateCluster(request) => {
                ControllerResponse::CreateCluster(create_cluster(image, request, out))
            }
            ControllerRequest::RegisterBroker(request) => ControllerResponse::RegisterBroker(
                brokers::register(image, &self.departed, request, out),
            ),
            ControllerRequest::UpdateBrokerStatus(request) => {
                ControllerResponse::UpdateBrokerStatus(brokers::update_status(
                    self, image, request, out,
                ))
            }
            ControllerRequest::RemoveBroker { node } => {
                ControllerResponse::RemoveBroker(brokers::remove(image, &self.voters, *node, out))
            }
            ControllerRequest::CreateAcls(wanted) => {
                ControllerResponse::CreateAcls(acls::create(image, wanted, out))
            }
            ControllerRequest::DeleteAcls(filters) => {
                ControllerResponse::DeleteAcls(acls::delete(image, filters, out))
            }
            ControllerRequest::CreateTopics(request) => {
                ControllerResponse::CreateTopics(topics::create(self, image, request, random, out))
            }
            ControllerRequest::DeleteTopics(request) => {
                ControllerResponse::DeleteTopics(topics::delete(image, request, out))
            }
            ControllerRequest::AlterTrash(request) => {
                ControllerResponse::AlterTrash(trash::alter(image, request, out))
            }
            ControllerRequest::CreatePartitions(request) => ControllerResponse::CreatePartitions(
                partitions::create(self, image, request, random, out),
            ),
            ControllerRequest::IncrementalAlterConfigs(request) => {
                ControllerResponse::IncrementalAlterConfigs(configs::alter(
                    &self.settings,
                    image,
                    request,
                    random,
                    out,
                ))
            }
            ControllerRequest::AlterClientQuotas(request) => {
                ControllerResponse::AlterClientQuotas(quotas::alter(image, request, out))
            }
            ControllerRequest::AllocateProducerIds { node, broker_epoch } => {
                ControllerResponse::AllocateProducerIds(allocate_producer_ids(
                    image,
                    *node,
                    *broker_epoch,
                    out,
                ))
            }
            ControllerRequest::AlterPartition(request) => {
                ControllerResponse::AlterPartition(partitions::alter(self, image, request, out))
            }
            ControllerRequest::ElectLeaders(request) => {
                ControllerResponse::ElectLeaders(elections::elect(image, request, out))
            }
            ControllerRequest::AlterPartitionReassignments(request) => {
                let results = reassignments::alter(self, image, request, out);
                ControllerResponse::AlterPartitionReassignments(results)
            }
            ControllerRequest::AlterScramCredentials(request) => {
                let results = credentials::alter_scram(image, request, out);
                ControllerResponse::AlterScramCredentials(results)
            }
            ControllerRequest::CreateAdmin(request) => {
                ControllerResponse::CreateAdmin(credentials::create_admin(image, request, out))
            }
            ControllerRequest::AlterToken(request) => {
                ControllerResponse::AlterToken(credentials::alter_token(image, request, out))
            }
            ControllerRequest::CompleteElections(chosen) => ControllerResponse::CompleteElections {
                elected: pending_elections::complete(image, chosen, out),
            },
            ControllerRequest::BalanceLeaders => {
                ControllerResponse::BalanceLeaders(elections::balance(image, out))
            }
            ControllerRequest::RaiseInternalTopics { wanted } => {
                ControllerResponse::RaiseInternalTopics {
                    added: raising::raise(image, wanted, out),
                }
            }
            ControllerRequest::UpdateFeatures(request) => ControllerResponse::UpdateFeatures(
                features::update(&self.settings, image, request, out),
            ),
            ControllerRequest::Operate(request) => {
                ControllerResponse::Operate(operations::operate(self, image, request, out))
            }
            ControllerRequest::AdvanceMoves { concurrent_max } => {
                let advanced = moves::advance(self, image, *concurrent_max as usize, out);
                ControllerResponse::AdvanceMoves(advanced)
            }
        };
        crate::record_losses::add_for_unclean_elections(image, &mut records);
        let is_allowed = |level| level == ChronikVersion::Baseline || image.has_level(level);
        debug_check!(
            records.iter().all(|record| is_allowed(record.level())),
            "a record needs a level that is not finalised: {records:?}"
        );
        Decision { records, response }
    }
}

/// The index that the records of a batch on `image` are assumed to get.
pub(crate) fn assumed_index(image: &MetadataImage) -> LogIndex {
    image.applied().map_or(LogIndex::new(0), LogIndex::next)
}

/// Rejects a request whose broker epoch is not the registered one.
fn check_broker_epoch(
    image: &MetadataImage,
    node: NodeId,
    broker_epoch: BrokerEpoch,
) -> ItemResult<()> {
    match image.broker(node) {
        None => Err(ApiError::new(
            ErrorCode::StaleBrokerEpoch,
            format!("No broker registration found for broker id {node}"),
        )),
        Some(broker) if broker.broker_epoch != broker_epoch => Err(ApiError::new(
            ErrorCode::StaleBrokerEpoch,
            format!(
                "Expected broker epoch {broker_epoch}, but got broker epoch {}",
                broker.broker_epoch
            ),
        )),
        Some(_) => Ok(()),
    }
}

/// The election rules for a topic's partitions. `is_active` replaces the image's view of which brokers are active.
fn election<'a>(
    image: &MetadataImage,
    topic: &TopicName,
    is_active: &'a dyn Fn(NodeId) -> bool,
    lost: Option<(NodeId, Loss)>,
) -> Election<'a> {
    let unclean = image.topic_config(topic, name::UNCLEAN_LEADER_ELECTION_ENABLE);
    let is_enabled = |value: &str| value.trim().eq_ignore_ascii_case("true");
    Election {
        is_active,
        min_isr: image.explicit_min_isr(topic),
        unclean: if unclean.is_some_and(is_enabled) {
            Unclean::Enabled
        } else {
            Unclean::Off
        },
        full: image.full_brokers().collect(),
        stepped_aside: image
            .brokers()
            .filter(|broker| broker.has_fault())
            .map(|broker| broker.node)
            .collect(),
        keeps_leading: image
            .brokers()
            .filter(|broker| {
                broker.aside.is_some() && broker.disk_fault.is_none() && !broker.disk_full
            })
            .map(|broker| broker.node)
            .collect(),
        maintenance: image.brokers_in_maintenance().collect(),
        lost,
        pick: Pick::First,
    }
}

/// Like [`election`], for an election that no operator requested. If the ISR is empty, the election waits until the
/// replicas have reported their log end offsets.
fn automatic_election<'a>(
    image: &MetadataImage,
    topic: &TopicName,
    is_active: &'a dyn Fn(NodeId) -> bool,
    lost: Option<(NodeId, Loss)>,
) -> Election<'a> {
    let mut rules = election(image, topic, is_active, lost);
    if !BrokenVariant::ElectsWithoutLogEnds.is_active() {
        let lost = image
            .brokers()
            .filter(|broker| image.is_lost_voter(broker.node, broker.directory_id));
        rules.pick = Pick::AfterLogEnds {
            lost_voters: lost.map(|broker| broker.node).collect(),
        };
    }
    rules
}

fn create_cluster(
    image: &MetadataImage,
    request: &CreateCluster,
    records: &mut Vec<MetadataRecord>,
) -> ItemResult<()> {
    match image.cluster_id() {
        Some(id) => check_cluster(id, request.cluster_id),
        None => {
            records.push(MetadataRecord::ClusterCreated {
                cluster_id: request.cluster_id,
                default_durability: request.default_durability,
            });
            records.extend(request.features.iter().map(|(name, level)| {
                MetadataRecord::FeatureLevelSet {
                    name: name.clone(),
                    level: *level,
                }
            }));
            Ok(())
        }
    }
}

fn check_cluster(ours: ClusterId, theirs: ClusterId) -> ItemResult<()> {
    if ours == theirs {
        Ok(())
    } else {
        Err(ApiError::new(
            ErrorCode::InconsistentClusterId,
            format!("Expected cluster ID {ours}, but got cluster ID {theirs}"),
        ))
    }
}

fn allocate_producer_ids(
    image: &MetadataImage,
    node: NodeId,
    broker_epoch: BrokerEpoch,
    records: &mut Vec<MetadataRecord>,
) -> ItemResult<ProducerIdBlock> {
    check_broker_epoch(image, node, broker_epoch)?;
    let start = image.next_producer_id();
    let next = start
        .get()
        .checked_add(i64::from(PRODUCER_ID_BLOCK))
        .ok_or_else(|| {
            ApiError::new(
                ErrorCode::UnknownServerError,
                "Exhausted all producerIds as the next block's end producerId has exceeded \
                 the int64 type limit",
            )
        })?;
    records.push(MetadataRecord::ProducerIdsAllocated {
        next: ProducerId::new(next),
    });
    let is_reused = BrokenVariant::ProducerIdsReused.is_active();
    Ok(ProducerIdBlock {
        start: if is_reused { ProducerId::new(0) } else { start },
        len: PRODUCER_ID_BLOCK,
    })
}
