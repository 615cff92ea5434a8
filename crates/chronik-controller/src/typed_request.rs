//! Requests that know the type of their response, so that callers need not match on its kind.

use chronik_types::{BrokerEpoch, NodeId, Timestamp};

use crate::acl::{Acl, AclFilter};
use crate::credentials::{AlterScramCredentials, AlterToken};
use crate::error::ItemResult;
use crate::operation::{Operate, Plan};
use crate::quota::AlterClientQuotas;
use crate::record::ConfigResource;
use crate::request::{
    AlterPartition, AlterPartitionReassignments, ControllerRequest, CreateCluster,
    CreatePartitions, CreateTopics, DeleteTopics, ElectLeaders, IncrementalAlterConfigs,
    RegisterBroker, TopicRef, UpdateBrokerStatus, UpdateFeatures,
};
use crate::response::{
    AlterPartitionResults, ControllerResponse, CreatedTopic, DeletedTopic, PartitionResults,
    ProducerIdBlock,
};
use crate::trash::AlterTrash;

/// The content of a [`ControllerRequest`].
pub trait TypedRequest {
    /// The content of the matching [`ControllerResponse`].
    type Response;

    /// Converts the content into the request to submit.
    fn into_request(self) -> ControllerRequest;

    /// Extracts the content from the response to this type of request.
    fn response(response: ControllerResponse) -> Self::Response;
}

/// [`ControllerRequest::CreateAcls`].
#[derive(Debug)]
pub struct CreateAcls(pub Vec<Acl>);

/// [`ControllerRequest::DeleteAcls`].
#[derive(Debug)]
pub struct DeleteAcls(pub Vec<AclFilter>);

/// [`ControllerRequest::RemoveBroker`].
#[derive(Debug)]
pub struct RemoveBroker(pub NodeId);

/// [`ControllerRequest::AllocateProducerIds`].
#[derive(Debug)]
pub struct AllocateProducerIds(pub NodeId, pub BrokerEpoch);

macro_rules! typed {
    ($kind:ident -> $response:ty) => {
        typed!($kind -> $response, it => ControllerRequest::$kind(it));
    };
    ($kind:ident -> $response:ty, $fields:pat => $request:expr) => {
        impl TypedRequest for $kind {
            type Response = $response;

            fn into_request(self) -> ControllerRequest {
                let $fields = self;
                $request
            }

            fn response(response: ControllerResponse) -> $response {
                match response {
                    ControllerResponse::$kind(response) => response,
                    _ => unreachable!("the controller's response has the type of its request"),
                }
            }
        }
    };
}

typed!(AlterClientQuotas -> Vec<ItemResult<()>>);
typed!(AlterPartition -> ItemResult<AlterPartitionResults>);
typed!(AlterPartitionReassignments -> ItemResult<PartitionResults>);
typed!(AlterScramCredentials -> Vec<(String, ItemResult<()>)>);
typed!(AlterToken -> ItemResult<Timestamp>);
typed!(AlterTrash -> ItemResult<()>);
typed!(CreateCluster -> ItemResult<()>);
typed!(CreatePartitions -> Vec<(String, ItemResult<()>)>);
typed!(CreateTopics -> Vec<(String, ItemResult<CreatedTopic>)>);
typed!(DeleteTopics -> Vec<(TopicRef, ItemResult<DeletedTopic>)>);
typed!(ElectLeaders -> ItemResult<PartitionResults>);
typed!(IncrementalAlterConfigs -> Vec<(ConfigResource, ItemResult<()>)>);
typed!(Operate -> Plan);
typed!(RegisterBroker -> ItemResult<BrokerEpoch>);
typed!(UpdateBrokerStatus -> ItemResult<()>);
typed!(UpdateFeatures -> ItemResult<()>);
typed!(CreateAcls -> ItemResult<Vec<ItemResult<()>>>, Self(it) => ControllerRequest::CreateAcls(it));
typed!(DeleteAcls -> ItemResult<Vec<Vec<Acl>>>, Self(it) => ControllerRequest::DeleteAcls(it));
typed!(RemoveBroker -> ItemResult<()>, Self(node) => ControllerRequest::RemoveBroker { node });
typed!(AllocateProducerIds -> ItemResult<ProducerIdBlock>,
    Self(node, broker_epoch) => ControllerRequest::AllocateProducerIds { node, broker_epoch });

/// The untyped request is a [`TypedRequest`] too, for callers that handle several kinds.
impl TypedRequest for ControllerRequest {
    type Response = ControllerResponse;

    fn into_request(self) -> Self {
        self
    }

    fn response(response: ControllerResponse) -> ControllerResponse {
        response
    }
}
