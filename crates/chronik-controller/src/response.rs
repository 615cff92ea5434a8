//! The controller's responses.

mod wire;

use std::collections::BTreeMap;

use chronik_types::{
    BrokerEpoch, LogIndex, PartitionId, ProducerId, Timestamp, TopicId, TopicName,
};

use crate::acl::Acl;
use crate::error::ItemResult;
use crate::operation::{AdvanceMovesResult, Plan};
use crate::record::{ConfigResource, PartitionRegistration};
use crate::request::TopicRef;

/// A topic that was created, or that would be created without `validate_only`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreatedTopic {
    /// The topic's id.
    pub id: TopicId,
    /// The number of partitions.
    pub partitions: i32,
    /// The replication factor of the topic's first partition.
    pub replication_factor: i16,
    /// The configurations that the topic was created with.
    pub configs: BTreeMap<String, String>,
}

/// A topic that was deleted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeletedTopic {
    /// The topic's id.
    pub id: TopicId,
    /// The topic's name.
    pub name: TopicName,
}

/// A block of producer ids that a broker may assign to producers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProducerIdBlock {
    /// The first id of the block.
    pub start: ProducerId,
    /// The number of ids in the block.
    pub len: i32,
}

/// The state of each partition after an ISR proposal, or the reason why the proposal was refused.
pub type AlterPartitionResults =
    BTreeMap<TopicId, Vec<(PartitionId, ItemResult<PartitionRegistration>)>>;

/// The result for each topic and partition, in the request's order.
pub type PartitionResults = Vec<(String, Vec<(PartitionId, ItemResult<()>)>)>;

/// The result of one round of leader balancing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BalancedLeaders {
    /// How many leaderships moved.
    pub moved: usize,
    /// Whether more leaderships can be moved right away.
    pub are_more: bool,
}

/// The response to a [`crate::request::ControllerRequest`], with its items in the request's order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ControllerResponse {
    /// Succeeds if the cluster now exists.
    CreateCluster(ItemResult<()>),
    /// The broker epoch, which is the log index of the registration.
    RegisterBroker(ItemResult<BrokerEpoch>),
    /// Succeeds if the broker now has the requested status.
    UpdateBrokerStatus(ItemResult<()>),
    /// Succeeds if the broker is now unregistered.
    RemoveBroker(ItemResult<()>),
    /// The result for each ACL.
    CreateAcls(ItemResult<Vec<ItemResult<()>>>),
    /// The ACLs that each filter matched.
    DeleteAcls(ItemResult<Vec<Vec<Acl>>>),
    /// The result for each topic.
    CreateTopics(Vec<(String, ItemResult<CreatedTopic>)>),
    /// The result for each topic.
    DeleteTopics(Vec<(TopicRef, ItemResult<DeletedTopic>)>),
    /// Whether the trash was changed.
    AlterTrash(ItemResult<()>),
    /// The result for each topic.
    CreatePartitions(Vec<(String, ItemResult<()>)>),
    /// The result for each resource.
    IncrementalAlterConfigs(Vec<(ConfigResource, ItemResult<()>)>),
    /// The result for each entry.
    AlterClientQuotas(Vec<ItemResult<()>>),
    /// A block of producer ids.
    AllocateProducerIds(ItemResult<ProducerIdBlock>),
    /// The state after the proposal, per partition.
    AlterPartition(ItemResult<AlterPartitionResults>),
    /// The result for each partition.
    ElectLeaders(ItemResult<PartitionResults>),
    /// The result for each partition.
    AlterPartitionReassignments(ItemResult<PartitionResults>),
    /// The result for each user.
    AlterScramCredentials(Vec<(String, ItemResult<()>)>),
    /// Whether the user was created by this request.
    CreateAdmin(ItemResult<bool>),
    /// The token's expiry.
    AlterToken(ItemResult<Timestamp>),
    /// How many leaderships moved.
    BalanceLeaders(BalancedLeaders),
    /// The result of adding missing replicas to internal topics.
    RaiseInternalTopics {
        /// The number of replicas that are being added.
        added: usize,
    },
    /// The result of electing the leaders that were chosen by their log ends.
    CompleteElections {
        /// How many partitions got a leader.
        elected: usize,
    },
    /// Succeeds if the features now have the requested levels.
    UpdateFeatures(ItemResult<()>),
    /// The operation's plan, or the reason why the operation was refused.
    Operate(Plan),
    /// The moves and node removals that this step completed.
    AdvanceMoves(AdvanceMovesResult),
}

impl ControllerResponse {
    /// Corrects the broker epoch in a registration response after its entry has been appended. A broker epoch is the
    /// log index of the registration, which is not yet known when the controller builds the response. The controller
    /// uses `assumed` as a placeholder, and this method replaces it with the actual `index`.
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
