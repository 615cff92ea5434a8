//! The requests to the controller.
//!
//! Where the Kafka protocol uses a sentinel value, these types use `Option`. The exceptions are partition counts and
//! replication factors. They stay integers, with -1 for the default, because the error that Kafka returns depends on
//! the number that the client sent.

mod kind;
pub(crate) mod requester;
mod wire;

use std::collections::BTreeMap;

use chronik_types::{
    AsideCause, BrokerEpoch, ClusterId, DirectoryId, DiskFault, Durability, LeaderEpoch, NodeId,
    PartitionEpoch, PartitionId, TopicId, Uuid,
};

use crate::acl::{Acl, AclFilter};
use crate::credentials::{AlterScramCredentials, AlterToken, CreateAdmin};
use crate::log_ends::LogEnds;
use crate::log_ends::choice::ChosenLeader;
use crate::operation::Operate;
use crate::quota::AlterClientQuotas;
use crate::record::{ConfigResource, Listener, SupportedFeature};
use crate::trash::{AlterTrash, Author};

pub(crate) use kind::RequestKind;

/// A request for a change of metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ControllerRequest {
    /// Assigns the cluster its id. The request is idempotent.
    CreateCluster(CreateCluster),
    /// A broker registers after it has started.
    RegisterBroker(RegisterBroker),
    /// A broker is fenced, unfenced or shutting down.
    UpdateBrokerStatus(UpdateBrokerStatus),
    /// Unregisters a broker permanently.
    RemoveBroker {
        /// The broker.
        node: NodeId,
    },
    /// Kafka's CreateAcls.
    CreateAcls(Vec<Acl>),
    /// Kafka's DeleteAcls.
    DeleteAcls(Vec<AclFilter>),
    /// Kafka's CreateTopics.
    CreateTopics(CreateTopics),
    /// Kafka's DeleteTopics.
    DeleteTopics(DeleteTopics),
    /// A change of the trash. From level 28 of `chronik.version`.
    AlterTrash(AlterTrash),
    /// Kafka's CreatePartitions.
    CreatePartitions(CreatePartitions),
    /// Kafka's IncrementalAlterConfigs.
    IncrementalAlterConfigs(IncrementalAlterConfigs),
    /// Kafka's AlterClientQuotas.
    AlterClientQuotas(AlterClientQuotas),
    /// Kafka's AllocateProducerIds.
    AllocateProducerIds {
        /// The requesting broker.
        node: NodeId,
        /// The requesting broker's epoch.
        broker_epoch: BrokerEpoch,
    },
    /// Kafka's AlterPartition: a leader proposes an ISR.
    AlterPartition(AlterPartition),
    /// Kafka's ElectLeaders.
    ElectLeaders(ElectLeaders),
    /// Kafka's AlterPartitionReassignments.
    AlterPartitionReassignments(AlterPartitionReassignments),
    /// Kafka's AlterUserScramCredentials.
    AlterScramCredentials(AlterScramCredentials),
    /// Creates the first admin.
    CreateAdmin(Box<CreateAdmin>),
    /// Creates, renews or removes delegation tokens.
    AlterToken(AlterToken),
    /// Moves leaderships back to the preferred replicas, a bounded number in each request.
    BalanceLeaders,
    /// Adds missing replicas to internal topics, one at a time. The caller repeats the request after each metadata
    /// change, until no replica is missing.
    RaiseInternalTopics {
        /// The target replication factors.
        wanted: Vec<WantedReplicas>,
    },
    /// Kafka's UpdateFeatures.
    UpdateFeatures(UpdateFeatures),
    /// A cluster operation.
    Operate(Operate),
    /// Advances the planned moves and node removals by one step. The caller repeats the request after each metadata
    /// change.
    AdvanceMoves {
        /// The maximum number of partitions that may replicate data for a move at the same time.
        concurrent_max: u32,
    },
    /// Elects the leaders that were chosen by comparing the replicas' log ends.
    CompleteElections(Vec<ChosenLeader>),
}

impl ControllerRequest {
    /// The request's processing order within a batch: fencing and shutdown first, then AlterPartition, then
    /// registration, then all others.
    #[must_use]
    pub const fn order(&self) -> u8 {
        match self {
            Self::CreateCluster(_) => 0,
            Self::UpdateBrokerStatus(update) => match update.status {
                WantedStatus::Fenced
                | WantedStatus::ShuttingDown
                | WantedStatus::DiskFull
                | WantedStatus::DiskFault(_)
                | WantedStatus::Aside(_)
                | WantedStatus::Unreachable => 0,
                WantedStatus::Unfenced | WantedStatus::DiskFreed => 3,
            },
            Self::AlterPartition(_) => 1,
            Self::RegisterBroker(_) => 2,
            Self::RemoveBroker { .. }
            | Self::CreateAcls(_)
            | Self::DeleteAcls(_)
            | Self::CreateTopics(_)
            | Self::DeleteTopics(_)
            | Self::AlterTrash(_)
            | Self::CreatePartitions(_)
            | Self::IncrementalAlterConfigs(_)
            | Self::AlterClientQuotas(_)
            | Self::AllocateProducerIds { .. }
            | Self::ElectLeaders(_)
            | Self::AlterPartitionReassignments(_)
            | Self::AlterScramCredentials(_)
            | Self::CreateAdmin(_)
            | Self::AlterToken(_)
            | Self::BalanceLeaders
            | Self::RaiseInternalTopics { .. }
            | Self::CompleteElections(_)
            | Self::UpdateFeatures(_)
            | Self::Operate(_)
            | Self::AdvanceMoves { .. } => 3,
        }
    }

    /// Whether the request may shrink an ISR because of a replica's condition, for example because its broker was
    /// fenced or has restarted.
    #[must_use]
    pub const fn may_shrink_isr(&self) -> bool {
        self.order() < 3 && !matches!(self, Self::CreateCluster(_))
    }

    /// The request's name in logs and metrics.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.kind().name()
    }

    pub(crate) const fn kind(&self) -> RequestKind {
        match self {
            Self::CreateCluster(_) => RequestKind::CreateCluster,
            Self::RegisterBroker(_) => RequestKind::RegisterBroker,
            Self::UpdateBrokerStatus(_) => RequestKind::UpdateBrokerStatus,
            Self::RemoveBroker { .. } => RequestKind::RemoveBroker,
            Self::CreateAcls(_) => RequestKind::CreateAcls,
            Self::DeleteAcls(_) => RequestKind::DeleteAcls,
            Self::CreateTopics(_) => RequestKind::CreateTopics,
            Self::DeleteTopics(_) => RequestKind::DeleteTopics,
            Self::AlterTrash(_) => RequestKind::AlterTrash,
            Self::CreatePartitions(_) => RequestKind::CreatePartitions,
            Self::IncrementalAlterConfigs(_) => RequestKind::IncrementalAlterConfigs,
            Self::AlterClientQuotas(_) => RequestKind::AlterClientQuotas,
            Self::AllocateProducerIds { .. } => RequestKind::AllocateProducerIds,
            Self::AlterPartition(_) => RequestKind::AlterPartition,
            Self::ElectLeaders(_) => RequestKind::ElectLeaders,
            Self::AlterPartitionReassignments(_) => RequestKind::AlterPartitionReassignments,
            Self::AlterScramCredentials(_) => RequestKind::AlterScramCredentials,
            Self::CreateAdmin(_) => RequestKind::CreateAdmin,
            Self::AlterToken(_) => RequestKind::AlterToken,
            Self::BalanceLeaders => RequestKind::BalanceLeaders,
            Self::RaiseInternalTopics { .. } => RequestKind::RaiseInternalTopics,
            Self::CompleteElections(_) => RequestKind::CompleteElections,
            Self::UpdateFeatures(_) => RequestKind::UpdateFeatures,
            Self::Operate(_) => RequestKind::Operate,
            Self::AdvanceMoves { .. } => RequestKind::AdvanceMoves,
        }
    }
}

/// The request that creates a cluster, which is the controller's first decision.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateCluster {
    /// The new cluster's id.
    pub cluster_id: ClusterId,
    /// The durability of topics that do not set one.
    pub default_durability: Durability,
    /// The feature levels to finalise.
    pub features: Vec<(String, i16)>,
}

/// The state in which the previous process left a broker's data directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DirectoryState {
    /// The broker shut down cleanly. If the metadata has a later broker epoch than the one at that shutdown, the
    /// controller treats the directory as `Intact` instead.
    Clean,
    /// The directory is the same as before, and its journal was replayed.
    Intact,
    /// The directory is new, or its journal cannot be read.
    Lost,
}

/// A broker's registration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegisterBroker {
    /// The broker.
    pub node: NodeId,
    /// The cluster that the broker belongs to.
    pub cluster_id: ClusterId,
    /// A random id that is new at each start of the process.
    pub incarnation_id: Uuid,
    /// The id of the broker's data directory.
    pub directory_id: DirectoryId,
    /// The state of the data directory.
    pub directory_state: DirectoryState,
    /// The broker epoch at the last shutdown, if that shutdown was clean.
    pub previous_broker_epoch: Option<BrokerEpoch>,
    /// Partitions whose logs were found damaged during recovery.
    pub damaged: Vec<(TopicId, PartitionId)>,
    /// Partitions whose newest records may not have been synced when the broker stopped.
    pub unsynced: Vec<(TopicId, PartitionId)>,
    /// The broker's advertised listeners.
    pub listeners: Vec<Listener>,
    /// The broker's rack.
    pub rack: Option<String>,
    /// The features that the broker supports.
    pub features: Vec<SupportedFeature>,
}

/// The requested status of a broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WantedStatus {
    /// The broker is alive, and may lead and be in an ISR.
    Unfenced,
    /// The broker leads no partition and is in no ISR.
    Fenced,
    /// The broker is in a controlled shutdown and hands over its leaderships.
    ShuttingDown,
    /// The broker's disk is full. The broker leads only partitions that have no other in-sync replica, and keeps
    /// replicating as long as space remains.
    DiskFull,
    /// The broker's disk has free space again, so the broker may lead any partition.
    DiskFreed,
    /// The broker's disk has this fault; `None` clears the fault.
    DiskFault(Option<DiskFault>),
    /// The broker steps aside for the given cause: it gives up its leaderships and ISR memberships, except in
    /// partitions that need it. `None` returns the broker to normal.
    Aside(Option<AsideCause>),
    /// The broker steps aside because of failed network links, and no other broker can currently fetch from it.
    Unreachable,
}

/// Changes a broker's status.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UpdateBrokerStatus {
    /// The broker.
    pub node: NodeId,
    /// The broker's current epoch. Any other epoch is rejected with STALE_BROKER_EPOCH.
    pub broker_epoch: BrokerEpoch,
    /// The new status.
    pub status: WantedStatus,
}

/// Topics to create.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateTopics {
    /// The topics to create. The response lists them in the same order.
    pub topics: Vec<CreatableTopic>,
    /// Whether to validate the request without applying it.
    pub validate_only: bool,
}

/// A topic to create.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CreatableTopic {
    /// The topic name, which has not been validated yet.
    pub name: String,
    /// The number of partitions, or -1 for the default.
    pub partitions: i32,
    /// The replication factor, or -1 for the default.
    pub replication_factor: i16,
    /// Replicas per partition, when the client chose them.
    pub assignments: Vec<(PartitionId, Vec<NodeId>)>,
    /// Configurations; a null value is refused.
    pub configs: Vec<(String, Option<String>)>,
}

/// A topic, as the client identified it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum TopicRef {
    /// The topic's name.
    Name(String),
    /// The topic's id.
    Id(TopicId),
}

/// Topics to delete.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeleteTopics {
    /// The topics to delete. The response lists them in the same order.
    pub topics: Vec<TopicRef>,
    /// Set if the topics go into the trash. From level 28 of `chronik.version`.
    pub author: Option<Author>,
}

/// Partitions to add.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreatePartitions {
    /// The topics to add partitions to. The response lists them in the same order.
    pub topics: Vec<CreatePartitionsTopic>,
    /// Whether to validate the request without applying it.
    pub validate_only: bool,
}

/// Partitions to add to one topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreatePartitionsTopic {
    /// The topic.
    pub name: String,
    /// The new total number of partitions.
    pub count: i32,
    /// The replicas of the new partitions, if the client chose them.
    pub assignments: Option<Vec<Vec<NodeId>>>,
}

/// Configurations to change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IncrementalAlterConfigs {
    /// Set if a shorter retention can be undone. From level 28 of `chronik.version`.
    pub author: Option<Author>,
    /// The resources to change. The response lists them in the same order.
    pub resources: Vec<ConfigAlteration>,
    /// Whether to validate the request without applying it.
    pub validate_only: bool,
}

/// The changes to one resource's configurations.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigAlteration {
    /// The resource to configure.
    pub resource: ConfigResource,
    /// The operations, which are applied in order.
    pub ops: Vec<(String, AlterConfigOp)>,
    /// Whether to remove all configurations that `ops` does not set, as Kafka's non-incremental AlterConfigs does.
    pub replace: bool,
}

/// An operation on one configuration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AlterConfigOp {
    /// Sets the value. A null value is refused.
    Set(Option<String>),
    /// Resets the configuration to its default.
    Delete,
    /// Appends to a list value.
    Append(Option<String>),
    /// Removes from a list value.
    Subtract(Option<String>),
}

impl AlterConfigOp {
    /// Whether the operation needs a value but was given null.
    #[must_use]
    pub const fn is_without_value(&self) -> bool {
        matches!(
            self,
            Self::Set(None) | Self::Append(None) | Self::Subtract(None)
        )
    }
}

/// A leader proposes in-sync replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlterPartition {
    /// The leader.
    pub node: NodeId,
    /// The leader's broker epoch.
    pub broker_epoch: BrokerEpoch,
    /// A sequence number that increases with every request in this broker epoch. The controller must not apply a
    /// request that arrives after a newer one, because the leader has already acted on the newer request's response.
    pub attempt: u64,
    /// The proposals by topic. The response has the same order.
    pub topics: BTreeMap<TopicId, Vec<AlterPartitionItem>>,
}

/// A proposal for one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlterPartitionItem {
    /// The partition number.
    pub partition: PartitionId,
    /// The proposer's leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch on which the proposal is based.
    pub partition_epoch: PartitionEpoch,
    /// The proposed ISR, with the broker epoch from each member's last fetch. An epoch of `None` is not checked. A
    /// leader with a corrupt log leaves itself out of the list, and the controller then elects one of the listed
    /// members.
    pub isr: Vec<(NodeId, Option<BrokerEpoch>)>,
}

/// Leaders to elect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ElectLeaders {
    /// Preferred or unclean.
    pub kind: ElectionType,
    /// The partitions, or `None` for all. The response has the same order.
    pub topics: Option<Vec<(String, Vec<PartitionId>)>>,
    /// The log ends by which an unclean election chooses the leader. [`crate::image::MetadataImage::logs_to_compare`]
    /// lists the logs to include.
    /// Without log ends, the leader is chosen by the order of the replicas.
    pub log_ends: Option<LogEnds>,
}

/// Which replicas may be elected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ElectionType {
    /// The first replica, if it is in sync.
    Preferred,
    /// Any live replica, if the partition has no leader.
    Unclean,
}

/// Kafka's AlterPartitionReassignments.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlterPartitionReassignments {
    /// The reassignments by topic. The response has the same order.
    pub topics: Vec<(String, Vec<PartitionReassignment>)>,
    /// Whether the replication factor may change.
    pub may_change_factor: bool,
}

/// The reassignment of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionReassignment {
    /// The partition number.
    pub partition: PartitionId,
    /// The target replicas; `None` cancels the ongoing reassignment.
    pub replicas: Option<Vec<NodeId>>,
}

/// The target replication factor of a topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WantedReplicas {
    /// The topic's name. The topic need not exist.
    pub topic: String,
    /// The replication factor, which is capped at the number of live brokers.
    pub factor: usize,
}

/// Feature levels to finalise. Either all updates are applied, or none.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UpdateFeatures {
    /// The levels.
    pub updates: Vec<FeatureUpdate>,
    /// Whether to validate the request without applying it.
    pub validate_only: bool,
}

/// A feature's new level.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FeatureUpdate {
    /// The feature's name, such as `metadata.version`.
    pub feature: String,
    /// The level; 0 disables the feature.
    pub level: i16,
    /// The upgrade type, or `None` if the request has an unknown one.
    pub upgrade_type: Option<UpgradeType>,
}

/// The kind of change to a feature's level that a client allows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UpgradeType {
    /// The level may only increase.
    Upgrade,
    /// The level may decrease, if no metadata is lost.
    SafeDowngrade,
    /// The level may decrease, even if metadata is lost.
    UnsafeDowngrade,
}
