//! Makes the built-in registry the owner of `_schemas`. If the topic does not exist, the first request that changes the
//! registry creates it. An existing topic must be handed over by an operator.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_controller::registry_topic::{OWNED, TOPIC};
use chronik_controller::{ApiError, CreatableTopic, CreateTopics, ItemResult};
use chronik_coordinator::{Reply, Request};
use chronik_types::{AnyError, CONSUMER_OFFSETS, ErrorCode};

use super::{PEER, Registry, RegistryCall, wire};
use crate::coordinator::registry::interface::RegistryResponse;
use crate::coordinator::registry::{PARTITION, Unserved};

/// The default name of the group in which the instances of other schema registries elect their leader.
const GROUP: &str = "schema-registry";
const CREATE_TIMEOUT_MS: i32 = 5_000;
/// The time limit for checking the records of `_schemas`. The limit is shorter than the timeout of a peer request.
/// Records that are not read within the limit are checked after the handover.
const RECORD_CHECK_MAX: Duration = Duration::from_secs(5);

impl Registry {
    /// Whether the built-in registry is in use. That is the case if it owns `_schemas`, or if a request to this node's
    /// registry listener could still create `_schemas`.
    pub(crate) fn is_in_use(&self) -> bool {
        let image = self.node.image();
        let may_create = || image.topic(TOPIC).is_none() && !image.has_had_registry_topic();
        image.registry_topic().is_some() || (self.node.config.registry.is_some() && may_create())
    }

    /// Handles a request while the built-in registry does not own `_schemas`. A request that writes records creates the
    /// topic. Any other request gets the response of an empty registry, or is refused. Returns `None` once the registry
    /// owns the topic; the caller then sends the request to the topic's leader.
    pub(super) async fn serve_without_topic(
        self: &Arc<Self>,
        call: &RegistryCall,
    ) -> Result<Option<RegistryResponse>, Unserved> {
        if !(self.node.knows_its_cluster().await && self.node.confirm_metadata().await) {
            return Err(Unserved::NotLeader);
        }
        let image = self.node.image();
        let Some(registry) = self
            .coordinator
            .as_ref()
            .filter(|_| image.registry_topic().is_none())
        else {
            return Ok(None);
        };
        let failed = |text: String| Ok(Some(RegistryResponse::error(500, 50001, &text)));
        let hand_over = format!("run `chronik config set --topic {TOPIC} {OWNED}=true`");
        if image.topic(TOPIC).is_some() {
            return failed(format!(
                "The topic {TOPIC} exists and may belong to another schema registry. Stop that one, then {hand_over}"
            ));
        }
        if image.has_had_registry_topic() {
            return failed(format!(
                "The topic {TOPIC} was deleted, and an empty one would give its ids to other schemas. Create it with \
                 cleanup.policy=compact, copy its records back, then {hand_over}"
            ));
        }
        let environment = self.environment(call);
        if let Some(response) = registry
            .serve_empty(call.request.clone(), environment)
            .await
        {
            return Ok(Some(response));
        }
        match self.create_registry_topic().await {
            Ok(()) => Ok(None),
            Err(error) => failed(format!("Cannot create {TOPIC}: {error}")),
        }
    }

    async fn create_registry_topic(self: &Arc<Self>) -> ItemResult<()> {
        let request = CreateTopics {
            topics: vec![CreatableTopic {
                name: TOPIC.to_owned(),
                partitions: 1,
                replication_factor: -1,
                configs: vec![(OWNED.to_owned(), Some("true".to_owned()))],
                ..CreatableTopic::default()
            }],
            validate_only: false,
        };
        let mut results = self.node.submit(request, CREATE_TIMEOUT_MS).await?;
        match results.pop().and_then(|(_, result)| result.err()) {
            // A concurrent request has created the topic first.
            Some(error) if error.code == ErrorCode::TopicAlreadyExists => {
                self.node.wait_for_read_barrier().await;
                Ok(())
            }
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Checks that `_schemas` can be handed over to the built-in registry. Fails if the topic has an unreadable record,
    /// or while another registry is running on it. The records are checked first, so that the operator learns of a bad
    /// record before stopping the other registry.
    pub(crate) async fn check_handover(self: &Arc<Self>) -> ItemResult<()> {
        self.node.knows_its_cluster().await;
        self.check_records().await?;
        self.check_no_other_registry().await
    }

    async fn check_records(self: &Arc<Self>) -> ItemResult<()> {
        let image = self.node.image();
        let topic = image.topic(TOPIC);
        let Some(topic) = topic.filter(|_| image.registry_topic().is_none()) else {
            return Ok(());
        };
        let response = match topic.partition(PARTITION).and_then(|own| own.leader) {
            Some(leader) if leader == self.node.config.node_id => {
                self.serve_record_check().await.ok()
            }
            Some(leader) => self
                .node
                .call_peer(leader, PEER, wire::RECORD_CHECK)
                .await
                .ok(),
            None => None,
        };
        let text = match response.as_deref() {
            Some([]) => return Ok(()),
            Some(reason) => format!(
                "Records could be read with the wrong schema, because {}. Nothing was changed. See \
                 `chronik docs schema-registry/unreadable-records`.",
                String::from_utf8_lossy(reason)
            ),
            None => format!(
                "Cannot check the records of {TOPIC}: its leader is not available. Try again."
            ),
        };
        Err(ApiError::new(ErrorCode::PolicyViolation, text))
    }

    /// Checks that the records of `_schemas` are readable. Runs on the topic's leader. Returns the reason why a record
    /// cannot be read, or an empty body if no unreadable record was found.
    pub(super) async fn serve_record_check(&self) -> Result<Bytes, AnyError> {
        let not_leader = || format!("this node does not lead {TOPIC}");
        let topic = self.node.image().topic(TOPIC).map(|topic| topic.id);
        let (registry, topic) = self
            .coordinator
            .as_ref()
            .zip(topic)
            .ok_or_else(not_leader)?;
        let deadline = self.node.env.clock.now() + RECORD_CHECK_MAX;
        let reason = registry.inspect(topic, deadline).await;
        Ok(reason.map_err(|_| not_leader())?.unwrap_or_default().into())
    }

    async fn check_no_other_registry(self: &Arc<Self>) -> ItemResult<()> {
        let image = self.node.image();
        let offsets = image.topic(CONSUMER_OFFSETS);
        let Some(offsets) = offsets.filter(|_| image.registry_topic().is_none()) else {
            return Ok(());
        };
        let shard = self.node.groups.partition_for(&image, GROUP).ok();
        let response = match shard.and_then(|shard| offsets.partition(shard)?.leader) {
            Some(leader) if leader == self.node.config.node_id => {
                self.serve_group_check().await.ok()
            }
            Some(leader) => self
                .node
                .call_peer(leader, PEER, wire::GROUP_CHECK)
                .await
                .ok(),
            None => None,
        };
        let text = match response.as_deref() {
            Some([0]) => return Ok(()),
            Some(_) => format!(
                "Another schema registry uses {TOPIC}: the group {GROUP} has members. Stop it first."
            ),
            None => format!(
                "Cannot check whether another schema registry uses {TOPIC}: the coordinator of the group {GROUP} is \
                 not available. Try again."
            ),
        };
        Err(ApiError::new(ErrorCode::PolicyViolation, text))
    }

    /// Refuses to enable schema validation on a topic if the built-in registry is not in use, because no schema id
    /// could be confirmed.
    pub(crate) async fn check_can_validate(self: &Arc<Self>) -> ItemResult<()> {
        self.node.knows_its_cluster().await;
        if !self.is_in_use() {
            self.node.wait_for_read_barrier().await;
        }
        if self.is_in_use() {
            return Ok(());
        }
        let image = self.node.image();
        let remedy = if image.topic(TOPIC).is_some() || image.has_had_registry_topic() {
            format!("It does not own {TOPIC}; see {OWNED}")
        } else {
            "Start a node with --registry, and register a schema".to_owned()
        };
        let text = format!(
            "Schema validation needs the built-in schema registry, which is not in use. {remedy}."
        );
        Err(ApiError::new(ErrorCode::InvalidConfig, text))
    }

    /// Checks whether [`GROUP`] has members, which means that another registry is running. Runs on the group's
    /// coordinator. Returns one byte, which is 1 if there are members.
    pub(super) async fn serve_group_check(&self) -> Result<Bytes, AnyError> {
        let request = Request::DescribeGroups(vec![GROUP.into()]);
        match self
            .node
            .groups
            .submit(&self.node.image(), GROUP, request, None)
            .await
        {
            Ok(Reply::DescribeGroups(groups)) => {
                let has_members = groups.iter().any(|group| !group.members.is_empty());
                Ok(vec![u8::from(has_members)].into())
            }
            Ok(_) | Err(_) => Err("this node does not coordinate the group".into()),
        }
    }
}
