//! Maps the resource types and names in config requests to resources.

use chronik_controller::acl::{self, AclOperation};
use chronik_controller::{ApiError, ConfigResource};
use chronik_types::{ErrorCode, NodeId, TopicName};

use super::Context;
use super::access::denial_error;

/// Kafka's resource types.
pub(super) const TOPIC: i8 = 2;
pub(super) const BROKER: i8 = 4;
pub(super) const BROKER_LOGGER: i8 = 8;
pub(super) const CLIENT_METRICS: i8 = 16;
pub(super) const GROUP: i8 = 32;

/// A resource whose configurations this node serves.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Resource {
    /// A resource whose configurations are in the metadata log.
    Stored(ConfigResource),
    /// This node's log levels.
    Loggers,
}

pub(super) fn invalid(text: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, text)
}

/// Authorizes an operation on the named topic or group. For any other resource type, authorizes the operation on the
/// cluster.
pub(super) fn authorize(
    context: &Context,
    operation: AclOperation,
    kind: i8,
    name: &str,
) -> Result<(), ApiError> {
    let resource = match kind {
        TOPIC => acl::Resource::topic(name),
        GROUP => acl::Resource::group(name),
        _ => acl::Resource::CLUSTER,
    };
    context.authorize(operation, resource).map_err(denial_error)
}

/// Resolves the type and name of a resource to be changed. `own` is the node that received the request.
pub(super) fn resource(kind: i8, name: &str, own: NodeId) -> Result<Resource, ApiError> {
    match (kind, name) {
        (TOPIC, "") => Err(invalid("Default topic resources are not allowed.")),
        (TOPIC, name) => TopicName::new(name)
            .map(|name| Resource::Stored(ConfigResource::Topic(name)))
            .map_err(|error| ApiError::new(ErrorCode::InvalidTopicException, error.to_string())),
        (BROKER, "") => Ok(Resource::Stored(ConfigResource::ClusterDefault)),
        (BROKER, name) => {
            let refused = format!("Unexpected broker id, expected {own}, but received {name}");
            check_own_id("Node", name, own, refused)?;
            Ok(Resource::Stored(ConfigResource::Broker(own)))
        }
        (BROKER_LOGGER, name) => {
            let refused = format!("Unexpected node id. Expected {own}, but received {name}");
            check_own_id("Node", name, own, refused).map(|()| Resource::Loggers)
        }
        (CLIENT_METRICS, "") => Err(invalid("Subscription name can't be empty")),
        (CLIENT_METRICS, name) => Ok(Resource::Stored(ConfigResource::ClientMetrics(
            name.to_owned(),
        ))),
        (GROUP, "") => Err(invalid("Default group resources are not allowed.")),
        (GROUP, name) => Ok(Resource::Stored(ConfigResource::Group(name.to_owned()))),
        (kind, _) => Err(invalid(format!("Unknown resource type {kind}"))),
    }
}

/// Like [`resource`], but with the error messages that Kafka uses for DescribeConfigs.
pub(super) fn described(kind: i8, name: &str, own: NodeId) -> Result<Resource, ApiError> {
    let refused =
        |rest: &str| format!("Unexpected broker id, expected {own}{rest} received {name}");
    match (kind, name) {
        (TOPIC, "") => Err(ApiError::new(
            ErrorCode::InvalidTopicException,
            "Topic name is invalid: the empty string is not allowed",
        )),
        (BROKER, name) if !name.is_empty() => {
            check_own_id("Broker", name, own, refused(" or empty string, but"))?;
            Ok(Resource::Stored(ConfigResource::Broker(own)))
        }
        (BROKER_LOGGER, "") => Err(invalid("Broker id must not be empty")),
        (BROKER_LOGGER, name) => {
            check_own_id("Broker", name, own, refused(" but")).map(|()| Resource::Loggers)
        }
        (GROUP, "") => Err(invalid("Group name must not be empty")),
        (CLIENT_METRICS, "") => Err(invalid(
            "Client metrics subscription name must not be empty",
        )),
        _ => resource(kind, name, own),
    }
}

/// Checks that `name` is this node's id, because a request about one broker must be sent to that broker.
fn check_own_id(what: &str, name: &str, own: NodeId, refused: String) -> Result<(), ApiError> {
    match name.parse::<i32>() {
        Err(_) => Err(invalid(format!(
            "{what} id must be an integer, but it is: {name}"
        ))),
        Ok(id) if id != own.get() => Err(invalid(refused)),
        Ok(_) => Ok(()),
    }
}
