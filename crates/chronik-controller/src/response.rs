//! What the controller answers.

mod wire;

use std::collections::BTreeMap;

use chronik_types::{
    BrokerEpoch, LogIndex, PartitionId, ProducerId, Timestamp, TopicId, TopicName,
};

use crate::acl::Acl;
use crate::error::ItemResult;
use crate::operation::{Advanced, Plan};
use crate::record::{ConfigResource, PartitionRegistration};
use crate::request::TopicRef;

/// A topic that was created, or would be.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreatedTopic {
    /// Its identity.
    pub id: TopicId,
    /// Its partitions.
    pub partitions: i32,
    /// Its replication factor: that of its first partition.
    pub replication_factor: i16,
    /// The configurations it was created with.
    pub configs: BTreeMap<String, String>,
}

/// A topic that is gone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeletedTopic {
    /// Its identity.
    pub id: TopicId,
    /// Its name.
    pub name: TopicName,
}

/// Producer ids to hand out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProducerIdBlock {
    /// The first.
    pub start: ProducerId,
    /// How many.
    pub len: i32,
}

/// The state of each partition after a proposal, or why it was refused.
pub type AlterPartitionResults =
    BTreeMap<TopicId, Vec<(PartitionId, ItemResult<PartitionRegistration>)>>;

/// Per topic and partition, in the request's order.
pub type PartitionResults = Vec<(String, Vec<(PartitionId, ItemResult<()>)>)>;

/// What became of the balance of leaders.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BalancedLeaders {
    /// How many leaderships moved.
    pub moved: usize,
    /// Whether there are more to move, at once.
    pub are_more: bool,
}

/// The answer to a [`crate::request::ControllerRequest`], item by item in the request's order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ControllerResponse {
    /// The cluster is there.
    CreateCluster(ItemResult<()>),
    /// The broker's life is the index of its registration.
    RegisterBroker(ItemResult<BrokerEpoch>),
    /// The status is as asked.
    UpdateBrokerStatus(ItemResult<()>),
    /// The broker is gone.
    RemoveBroker(ItemResult<()>),
    /// Per ACL.
    CreateAcls(ItemResult<Vec<ItemResult<()>>>),
    /// Per filter, the ACLs that it matched.
    DeleteAcls(ItemResult<Vec<Vec<Acl>>>),
    /// Per topic.
    CreateTopics(Vec<(String, ItemResult<CreatedTopic>)>),
    /// Per topic.
    DeleteTopics(Vec<(TopicRef, ItemResult<DeletedTopic>)>),
    /// Per topic.
    CreatePartitions(Vec<(String, ItemResult<()>)>),
    /// Per resource.
    IncrementalAlterConfigs(Vec<(ConfigResource, ItemResult<()>)>),
    /// Per entry.
    AlterClientQuotas(Vec<ItemResult<()>>),
    /// A block of producer ids.
    AllocateProducerIds(ItemResult<ProducerIdBlock>),
    /// The state after the proposal, per partition.
    AlterPartition(ItemResult<AlterPartitionResults>),
    /// Per partition.
    ElectLeaders(ItemResult<PartitionResults>),
    /// Per partition.
    AlterPartitionReassignments(ItemResult<PartitionResults>),
    /// Per user.
    AlterScramCredentials(Vec<(String, ItemResult<()>)>),
    /// Whether the user was created by this request.
    CreateAdmin(ItemResult<bool>),
    /// The token's expiry.
    AlterToken(ItemResult<Timestamp>),
    /// How many leaderships moved.
    BalanceLeaders(BalancedLeaders),
    /// Replicas are being added.
    RaiseInternalTopics {
        /// How many.
        added: usize,
    },
    /// To `CompleteElections`.
    CompleteElections {
        /// How many partitions got a leader.
        elected: usize,
    },
    /// The levels are as asked.
    UpdateFeatures(ItemResult<()>),
    /// What the operation does, or why it was refused.
    Operate(Plan),
    /// What the step did.
    AdvanceMoves(Advanced),
}

impl ControllerResponse {
    /// Replaces the index that was assumed while deciding by the one the entry got: a broker's
    /// incarnation is the index of its registration, which is known only then.
    #[must_use]
    pub fn settle(self, assumed: LogIndex, index: LogIndex) -> Self {
        match self {
            Self::RegisterBroker(Ok(broker_epoch))
                if broker_epoch == BrokerEpoch::new(assumed.get()) =>
            {
                Self::RegisterBroker(Ok(BrokerEpoch::new(index.get())))
            }
            other => other,
        }
    }
}
