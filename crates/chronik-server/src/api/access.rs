//! The ACL operations that each API requires, and the checks that handlers share.
//!
//! Every handler declares an [`Access`]. A required permission on the cluster is checked before the handler runs. Each
//! topic and group is checked for the declared operation when the handler resolves it through the [`Context`]. `cargo
//! xtask tidy` rejects a handler that looks up a topic in any other way. If access to a topic name is denied, the error
//! is the same whether or not the topic exists.

use std::sync::Arc;

use chronik_controller::acl::{AclOperation, Acls, Resource, ResourceType};
use chronik_controller::{ApiError, MetadataImage, TopicImage, TopicRef};
use chronik_protocol::{ApiKey, Request};
use chronik_security::audit::Caller;
use chronik_types::{ErrorCode, TopicId, Uuid};

use super::Context;
use crate::telemetry::health::Stage;

/// Builds an API's response to a request that failed as a whole.
pub(crate) type Denial<R> = fn(&Context, &R, ApiError) -> <R as Request>::Response;

/// The checks of one API.
pub(crate) struct Access<R: Request> {
    pub(super) needs: Needs,
    /// Builds the response for a client that lacks the permission on the cluster. This field is `Some` if and only if
    /// `needs.cluster` is `Some`.
    denial: Option<Denial<R>>,
}

/// The operations that an API needs, by kind of resource.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Needs {
    /// Whether the API is open to every client. Such a request does not have to wait until this node has loaded the
    /// ACLs.
    pub(super) is_open: bool,
    cluster: Option<AclOperation>,
    topics: Option<AclOperation>,
    groups: Option<AclOperation>,
}

impl<R: Request> Access<R> {
    /// Requires no authorization. Used by ApiVersions and the SASL exchange.
    pub(crate) const OPEN: Self = {
        let mut access = Self::IN_HANDLER;
        access.needs.is_open = true;
        access
    };

    /// Declares no fixed checks, because they depend on the request. The handler calls [`Context::authorize`] or
    /// [`Context::may`] itself.
    pub(crate) const IN_HANDLER: Self = Self {
        needs: Needs {
            is_open: false,
            cluster: None,
            topics: None,
            groups: None,
        },
        denial: None,
    };

    /// Requires `operation` on the cluster for the whole request. If the client lacks that permission, `denial` builds
    /// the response.
    pub(crate) const fn cluster(operation: AclOperation, denial: Denial<R>) -> Self {
        let mut access = Self::IN_HANDLER;
        access.needs.cluster = Some(operation);
        access.denial = Some(denial);
        access
    }

    /// Requires `operation` on each topic in the request.
    pub(crate) const fn topics(operation: AclOperation) -> Self {
        Self::IN_HANDLER.and_topics(operation)
    }

    /// Requires `operation` on each group in the request.
    pub(crate) const fn groups(operation: AclOperation) -> Self {
        let mut access = Self::IN_HANDLER;
        access.needs.groups = Some(operation);
        access
    }

    /// Requires `operation` on each topic in the request, in addition to the checks already declared.
    pub(crate) const fn and_topics(mut self, operation: AclOperation) -> Self {
        self.needs.topics = Some(operation);
        self
    }

    /// Returns the error response if the client lacks the required permission on the cluster.
    pub(super) fn deny(&self, context: &Context, request: &R) -> Option<R::Response> {
        let (operation, denial) = self.needs.cluster.zip(self.denial)?;
        let code = context.authorize(operation, Resource::CLUSTER).err()?;
        let text = format!(
            "Cluster authorization failed: {} needs the {operation} permission on the cluster.",
            R::KEY.name()
        );
        Some(denial(context, request, ApiError::new(code, text)))
    }
}

impl Needs {
    /// Whether the API creates, alters or deletes topics, groups, credentials or the cluster's state.
    pub(super) fn is_administrative(self, api_key: ApiKey) -> bool {
        use AclOperation::{Alter, AlterConfigs, Create, Delete};
        let operation = self.cluster.or(self.groups).or(self.topics);
        // RecoverQuorum does not count as administrative. Administrative requests wait for the metadata quorum to
        // confirm that the ACLs are current, but RecoverQuorum is sent when there is no quorum.
        matches!(
            api_key,
            ApiKey::CreateDelegationToken | ApiKey::WriteTxnMarkers | ApiKey::AlterTrash
        ) || (api_key != ApiKey::RecoverQuorum
            && matches!(operation, Some(Alter | AlterConfigs | Create | Delete)))
    }
}

/// How a request names a topic.
#[derive(Clone, Copy, Debug)]
pub(super) enum TopicKey<'a> {
    Name(&'a str),
    Id(Uuid),
}

impl<'a> TopicKey<'a> {
    /// Selects the id or the name, for APIs whose newer versions identify topics by id.
    pub(super) const fn new(by_id: bool, name: &'a str, id: Uuid) -> Self {
        if by_id {
            Self::Id(id)
        } else {
            Self::Name(name)
        }
    }
}

impl Context {
    /// The client that sent the request.
    pub(crate) fn caller(&self) -> Caller<'_> {
        Caller {
            principal: &self.principal,
            peer: self.connection.peer,
            listener: &self.connection.listener,
        }
    }

    /// Whether the client may perform an operation. A denial is not logged. Use this method to filter results, or to
    /// test a permission when another permission would also be enough.
    pub(crate) fn may(&self, operation: AclOperation, resource: Resource<'_>) -> bool {
        self.note_allowing_group(operation, resource);
        self.node.may(self.caller(), operation, resource)
    }

    fn note_allowing_group(&self, operation: AclOperation, resource: Resource<'_>) {
        if let Some(groups) = &self.allowing_groups
            && !matches!(
                operation,
                AclOperation::Describe | AclOperation::DescribeConfigs
            )
        {
            let group = self.node.allowing_group(self.caller(), operation, resource);
            groups.lock().extend(group);
        }
    }

    /// Checks an operation that the request needs. A denial goes to the audit log.
    pub(crate) fn authorize(
        &self,
        operation: AclOperation,
        resource: Resource<'_>,
    ) -> Result<(), ErrorCode> {
        let request = self.api_key.name();
        self.note_resource(resource);
        self.note_allowing_group(operation, resource);
        self.node
            .authorize(self.caller(), request, operation, resource)
            .inspect_err(|_| self.note_denial(operation, resource))
    }

    /// Finds a topic, and checks that the client may perform the API's operation on it.
    pub(super) fn resolve_topic<'i>(
        &self,
        image: &'i MetadataImage,
        key: TopicKey<'_>,
    ) -> Result<&'i TopicImage, ErrorCode> {
        let topic = match (self.find_topic(image, key), key) {
            (Some(topic), _) => topic,
            (None, TopicKey::Id(_)) => return Err(ErrorCode::UnknownTopicId),
            (None, TopicKey::Name(name)) => {
                self.authorize_topic(name)?;
                return Err(ErrorCode::UnknownTopicOrPartition);
            }
        };
        if self.node.config.authorizer.is_some() {
            let acls = image.acls();
            let used = (self.api_key, self.version, topic.id);
            let allowed = &self.connection.allowed_topics;
            if self.allowing_groups.is_some() {
                self.authorize_topic(topic.name.as_str())?;
            } else if !allowed.lock().contains(acls, &self.principal, used) {
                self.authorize_topic(topic.name.as_str())?;
                allowed.lock().insert(acls, &self.principal, used);
            }
        }
        Ok(topic)
    }

    /// Whether this node's metadata image may be missing topics that exist. This is the case when the node is starting,
    /// especially on a new disk, and has not read the metadata log yet. Such a node must not report a topic as unknown,
    /// because a librdkafka consumer would then skip to the end of the log.
    pub(super) fn may_lack_topics(&self) -> bool {
        self.node.health.stage() < Stage::Ready
    }

    /// Finds a topic that the client may describe, without logging a denial.
    pub(super) fn visible_topic<'i>(
        &self,
        image: &'i MetadataImage,
        key: TopicKey<'_>,
    ) -> Option<&'i TopicImage> {
        self.find_topic(image, key)
            .filter(|topic| self.may_describe_topic(topic.name.as_str()))
    }

    /// Finds a topic that the client may delete or reconfigure. Either permission is enough, because a configuration
    /// change can also delete records. A denial is not logged.
    pub(super) fn deletable_topic<'i>(
        &self,
        image: &'i MetadataImage,
        name: &str,
    ) -> Option<&'i TopicImage> {
        let resources = [Resource::topic(name), Resource::CLUSTER];
        let may_delete = resources.into_iter().any(|resource| {
            self.may(AclOperation::Delete, resource)
                || self.may(AclOperation::AlterConfigs, resource)
        });
        image.live_topic(name).filter(|_| may_delete)
    }

    /// Returns a topic's partition count, so that the partitions can be charged to a quota. The handler must have
    /// authorized the topic already.
    pub(super) fn partition_count(&self, topic: &TopicRef) -> Option<usize> {
        let image = self.node.image();
        let topic = match topic {
            TopicRef::Name(name) => image.topic(name),
            TopicRef::Id(id) => image.topic_by_id(*id),
        };
        topic.map(TopicImage::partition_count)
    }

    /// Returns the topics that the client may describe, ordered by name.
    pub(super) fn visible_topics<'i>(
        &self,
        image: &'i MetadataImage,
    ) -> impl Iterator<Item = &'i TopicImage> {
        let topics = image.live_topics();
        topics.filter(|topic| self.may_describe_topic(topic.name.as_str()))
    }

    /// Whether the client has the Describe permission on a topic.
    pub(super) fn may_describe_topic(&self, name: &str) -> bool {
        self.may(AclOperation::Describe, Resource::topic(name))
            && (self.sees_trash() || !self.node.image.borrow().is_hidden_name(name))
    }

    /// Whether the client is a node itself, which reaches the topics in the trash by their hidden names.
    pub(super) fn sees_trash(&self) -> bool {
        self.principal.is_startup_files()
    }

    /// Whether the client may neither read a topic nor get its offsets yet, because its groups lack their positions.
    pub(super) fn must_await_offsets(&self, image: &MetadataImage, topic: &TopicImage) -> bool {
        image.is_restoring(&topic.name) || (image.is_rejoining(topic.id) && !self.sees_trash())
    }

    /// Whether the client gives the groups of a topic their positions, which it may do while they have members.
    pub(super) fn restores_offsets(&self, image: &MetadataImage, key: TopicKey<'_>) -> bool {
        self.visible_topic(image, key).is_some_and(|topic| {
            image.is_restoring(&topic.name) || (image.is_rejoining(topic.id) && self.sees_trash())
        })
    }

    /// Whether a topic has this name. The caller must have authorized the name.
    pub(super) fn is_name_taken(
        &self,
        image: &MetadataImage,
        name: &chronik_types::TopicName,
    ) -> bool {
        self.find_topic(image, TopicKey::Name(name.as_str()))
            .is_some()
    }

    fn find_topic<'i>(
        &self,
        image: &'i MetadataImage,
        key: TopicKey<'_>,
    ) -> Option<&'i TopicImage> {
        let topic = match key {
            TopicKey::Name(name) => image.topic(name),
            TopicKey::Id(id) => image.topic_by_id(TopicId::new(id)),
        };
        topic.filter(|topic| !image.is_trashed(topic.id) || self.sees_trash())
    }

    /// Checks the API's operation on a topic that need not exist.
    pub(super) fn authorize_topic(&self, name: &str) -> Result<(), ErrorCode> {
        let operation = self.needs.topics.expect("the handler declares topics");
        // Some permissions on the cluster imply the permission on every topic.
        let on_cluster = match self.api_key {
            ApiKey::CreateTopics | ApiKey::DeleteTopics => Some(operation),
            ApiKey::OffsetForLeaderEpoch => Some(AclOperation::ClusterAction),
            ApiKey::AddPartitionsToTxn if self.version >= 4 => Some(AclOperation::ClusterAction),
            _ => None,
        };
        if on_cluster.is_some_and(|operation| self.may(operation, Resource::CLUSTER)) {
            return Ok(());
        }
        self.authorize(operation, Resource::topic(name))
    }

    /// Checks the API's operation on a group.
    pub(super) fn authorize_group(&self, name: &str) -> Result<(), ErrorCode> {
        let operation = self.needs.groups.expect("the handler declares groups");
        self.authorize(operation, Resource::group(name))
    }

    /// The operations that the client may perform on a resource, as Kafka's bit field (KIP-430).
    pub(super) fn authorized_operations(&self, resource: Resource<'_>) -> i32 {
        let is_cluster = resource.resource_type == ResourceType::Cluster;
        if is_cluster && !self.may(AclOperation::Describe, resource) {
            return 0;
        }
        let operations = resource.resource_type.operations().iter();
        let allowed = operations.filter(|operation| self.may(**operation, resource));
        allowed.map(|operation| 1 << operation.code()).sum()
    }

    /// The ACLs that are currently in effect; `None` if this client is not subject to ACLs.
    pub(super) fn acls(&self) -> Option<Arc<Acls>> {
        let is_restricted = !self.node.is_unrestricted(&self.principal);
        is_restricted.then(|| Arc::clone(self.node.image().acls()))
    }

    /// Waits until this node's ACLs differ from `seen`. Never returns if `seen` is `None`.
    pub(super) async fn until_acls_differ(&self, seen: Option<&Arc<Acls>>) {
        if let Some(seen) = seen {
            let mut images = self.node.image.clone();
            let changed = images.wait_for(|image| !Arc::ptr_eq(image.acls(), seen));
            if changed.await.is_ok() {
                return;
            }
        }
        std::future::pending().await
    }
}

/// Converts an authorization error code to an error with Kafka's message. Used for responses that have an error message
/// for each resource.
pub(super) fn denial_error(code: ErrorCode) -> ApiError {
    match code {
        ErrorCode::TopicAuthorizationFailed => ApiError::new(code, "Topic authorization failed."),
        ErrorCode::GroupAuthorizationFailed => ApiError::new(code, "Group authorization failed."),
        ErrorCode::ClusterAuthorizationFailed => {
            ApiError::new(code, "Cluster authorization failed.")
        }
        _ => ApiError::bare(code),
    }
}
