//! The requests to the controller.
//!
//! The protocol's sentinel values are `Option` here. Partition counts and replication factors stay integers, with -1
//! for the default, because Kafka's error depends on the raw number.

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

pub(crate) use kind::RequestKind;

/// A request for a change of metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ControllerRequest {
    /// Gives the cluster its identity; repeating it changes nothing.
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
    /// Kafka's CreateAcls. From level 3 of `chronik.version`.
    CreateAcls(Vec<Acl>),
    /// Kafka's DeleteAcls. From level 3 of `chronik.version`.
    DeleteAcls(Vec<AclFilter>),
    /// Kafka's CreateTopics.
    CreateTopics(CreateTopics),
    /// Kafka's DeleteTopics.
    DeleteTopics(DeleteTopics),
    /// Kafka's CreatePartitions.
    CreatePartitions(CreatePartitions),
    /// Kafka's IncrementalAlterConfigs.
    IncrementalAlterConfigs(IncrementalAlterConfigs),
    /// Kafka's AlterClientQuotas. From level 3 of `chronik.version`.
    AlterClientQuotas(AlterClientQuotas),
    /// Kafka's AllocateProducerIds.
    AllocateProducerIds {
        /// The requesting broker.
        node: NodeId,
        /// Its broker epoch.
        broker_epoch: BrokerEpoch,
    },
    /// Kafka's AlterPartition: a leader proposes an ISR.
    AlterPartition(AlterPartition),
    /// Kafka's ElectLeaders.
    ElectLeaders(ElectLeaders),
    /// Kafka's AlterPartitionReassignments.
    AlterPartitionReassignments(AlterPartitionReassignments),
    /// Kafka's AlterUserScramCredentials. From level 3 of `chronik.version`.
    AlterScramCredentials(AlterScramCredentials),
    /// Creates the first admin. From level 3 of `chronik.version`.
    CreateAdmin(Box<CreateAdmin>),
    /// Creates, renews or removes delegation tokens. From level 3 of `chronik.version`.
    AlterToken(AlterToken),
    /// Moves leaderships back to the preferred replicas, a bounded number in each request.
    BalanceLeaders,
    /// Adds missing replicas to internal topics, one at a time. The caller repeats it after each change of the image,
    /// until none is missing.
    RaiseInternalTopics {
        /// The target replication factors.
        wanted: Vec<WantedReplicas>,
    },
    /// Kafka's UpdateFeatures.
    UpdateFeatures(UpdateFeatures),
    /// A cluster operation. From level 2 of `chronik.version`.
    Operate(Operate),
    /// Takes the next step of the planned moves and removals. The caller repeats it after each change of the image.
    /// From level 2 of `chronik.version`.
    AdvanceMoves {
        /// How many partitions may copy data at a time.
        concurrent_max: u32,
    },
    /// Elects the leaders that were chosen by the replicas' log ends. Needs level 16.
    CompleteElections(Vec<ChosenLeader>),
}

impl ControllerRequest {
    /// Its place within a batch: fencing and shutdown, AlterPartition, registration, the rest.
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

    /// Whether it takes a replica out of an ISR because of that replica's state.
    #[must_use]
    pub const fn may_shrink_isr(&self) -> bool {
        self.order() < 3 && !matches!(self, Self::CreateCluster(_))
    }

    /// Its name, for logs and metrics.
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

/// The first decision of a cluster.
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
    /// The broker shut down cleanly. If the metadata has a later broker epoch, this counts as `Intact`.
    Clean,
    /// The same directory, and its journal was replayed.
    Intact,
    /// A new directory, or a journal that cannot be read.
    Lost,
}

/// A broker's registration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegisterBroker {
    /// The broker.
    pub node: NodeId,
    /// The cluster it belongs to.
    pub cluster_id: ClusterId,
    /// Random, and new at each start of the process.
    pub incarnation_id: Uuid,
    /// Its data directory.
    pub directory_id: DirectoryId,
    /// What the directory holds.
    pub directory_state: DirectoryState,
    /// The broker epoch of the last shutdown, if that was clean.
    pub previous_broker_epoch: Option<BrokerEpoch>,
    /// Partitions that recovery found damaged.
    pub damaged: Vec<(TopicId, PartitionId)>,
    /// Partitions whose newest records may not have been synced when the broker stopped.
    pub unsynced: Vec<(TopicId, PartitionId)>,
    /// Where it can be reached.
    pub listeners: Vec<Listener>,
    /// Its rack.
    pub rack: Option<String>,
    /// The features it supports.
    pub features: Vec<SupportedFeature>,
}

/// The requested status of a broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WantedStatus {
    /// Alive: it may lead and be in sync.
    Unfenced,
    /// It leads nothing and is in no ISR.
    Fenced,
    /// It hands its leaderships over.
    ShuttingDown,
    /// Its disk is full. It leads only partitions without another in-sync replica, and replicates while it has space.
    DiskFull,
    /// Its disk has space again, so it may lead any partition.
    DiskFreed,
    /// Its disk has this fault, or none any more. Needs level 16.
    DiskFault(Option<DiskFault>),
    /// It steps aside for this cause, or returns. Needs level 20.
    Aside(Option<AsideCause>),
    /// It steps aside for failed links, and no other broker can fetch from it now. Needs level 20.
    Unreachable,
}

/// Changes a broker's status.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UpdateBrokerStatus {
    /// The broker.
    pub node: NodeId,
    /// Any but the current epoch is rejected with STALE_BROKER_EPOCH.
    pub broker_epoch: BrokerEpoch,
    /// The new status.
    pub status: WantedStatus,
}

/// Topics to create.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateTopics {
    /// The response has the same order.
    pub topics: Vec<CreatableTopic>,
    /// Whether to validate the request without applying it.
    pub validate_only: bool,
}

/// A topic to create.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CreatableTopic {
    /// Not validated yet.
    pub name: String,
    /// -1 for the default.
    pub partitions: i32,
    /// -1 for the default.
    pub replication_factor: i16,
    /// Replicas per partition, when the client chose them.
    pub assignments: Vec<(PartitionId, Vec<NodeId>)>,
    /// Configurations; a null value is refused.
    pub configs: Vec<(String, Option<String>)>,
}

/// A topic, as the client identified it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum TopicRef {
    /// By name.
    Name(String),
    /// By id.
    Id(TopicId),
}

/// Topics to delete.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeleteTopics {
    /// The response has the same order.
    pub topics: Vec<TopicRef>,
}

/// Partitions to add.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreatePartitions {
    /// The response has the same order.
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
    /// Replicas of the new ones, when the client chose them.
    pub assignments: Option<Vec<Vec<NodeId>>>,
}

/// Configurations to change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IncrementalAlterConfigs {
    /// The response has the same order.
    pub resources: Vec<ConfigAlteration>,
    /// Whether to validate the request without applying it.
    pub validate_only: bool,
}

/// Configurations of one resource to change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigAlteration {
    /// The resource to configure.
    pub resource: ConfigResource,
    /// What to do, in order.
    pub ops: Vec<(String, AlterConfigOp)>,
    /// Whether everything that `ops` does not set is removed (Kafka's old AlterConfigs).
    pub replace: bool,
}

/// What to do with one configuration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AlterConfigOp {
    /// Give it a value; a null one is refused.
    Set(Option<String>),
    /// Back to the default.
    Delete,
    /// Add to a list.
    Append(Option<String>),
    /// Remove from a list.
    Subtract(Option<String>),
}

impl AlterConfigOp {
    /// Whether it needs a value and was given null.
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
    /// Increases with every request in this broker epoch. A request that arrives after a later one must not be applied,
    /// because the leader has already acted on the later one's response.
    pub attempt: u64,
    /// The proposals by topic. The response has the same order.
    pub topics: BTreeMap<TopicId, Vec<AlterPartitionItem>>,
}

/// A proposal for one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlterPartitionItem {
    /// Its number.
    pub partition: PartitionId,
    /// The proposer's leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch on which the proposal is based.
    pub partition_epoch: PartitionEpoch,
    /// The proposed ISR, each member with the broker epoch of its last fetch; `None` is not checked. A leader omits
    /// itself if its log is corrupt, and one of the members is then elected.
    pub isr: Vec<(NodeId, Option<BrokerEpoch>)>,
}

/// Leaders to elect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ElectLeaders {
    /// Preferred or unclean.
    pub kind: ElectionType,
    /// The partitions, or `None` for all. The response has the same order.
    pub topics: Option<Vec<(String, Vec<PartitionId>)>>,
    /// For an unclean election, the ends of [`crate::image::MetadataImage::logs_to_compare`]. Only a controller
    /// that supports level 6 reads them; without them the order of the replicas decides.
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

/// Replicas to change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlterPartitionReassignments {
    /// The reassignments by topic. The response has the same order.
    pub topics: Vec<(String, Vec<PartitionReassignment>)>,
    /// Whether the replication factor may change.
    pub may_change_factor: bool,
}

/// Replicas of one partition to change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionReassignment {
    /// Its number.
    pub partition: PartitionId,
    /// The target replicas; `None` cancels the ongoing reassignment.
    pub replicas: Option<Vec<NodeId>>,
}

/// The target replication factor of a topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WantedReplicas {
    /// The topic, whether it exists or not.
    pub topic: String,
    /// Limited by the number of live brokers.
    pub factor: usize,
}

/// Feature levels to finalise: all of them or none.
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
    /// Such as `metadata.version`.
    pub feature: String,
    /// The level; 0 disables the feature.
    pub level: i16,
    /// `None` if the request has an unknown upgrade type.
    pub upgrade_type: Option<UpgradeType>,
}

/// What a client allows to happen to a feature's level.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UpgradeType {
    /// The level may only increase.
    Upgrade,
    /// The level may decrease, if no metadata is lost.
    SafeDowngrade,
    /// The level may decrease, even if metadata is lost.
    UnsafeDowngrade,
}
