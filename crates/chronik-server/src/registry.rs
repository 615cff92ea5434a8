//! Handles a user's request to the schema registry: checks ACLs, routes it to the leader of `_schemas`, and writes the
//! audit log.
//!
//! Upholds invariant I12: a request waits for a leader only until its deadline, and then gets a 5xx response. Upholds
//! invariant I17: a 404 is sent only by a leader that has confirmed its leadership, because clients take it as final.
//!
//! On the leader of `_schemas`, `coordinator/registry.rs` takes a snapshot of the committed state. `chronik-registry`
//! evaluates the request against that snapshot, and returns the response and any records to write. The records are
//! appended only if the log has not grown since the snapshot, and the response waits for their commit.

mod cache;
mod lookup;
mod metrics;
mod ownership;
mod payload_subjects;
mod turns;
mod validation;
mod wire;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_controller::MetadataImage;
use chronik_controller::acl::{AclOperation, Resource};
use chronik_io::task;
use chronik_security::audit::Caller;
use chronik_types::{AnyError, LeaderEpoch, NodeId, Principal};

use self::metrics::RegistryMetrics;
use self::validation::SchemaValidation;
pub(crate) use self::validation::ValidatedTopic;
use self::wire::Call;
use crate::broker::Broker;
use crate::coordinator::registry::interface::{
    RegistryAccess, RegistryEnvironment, RegistryRequest, RegistryResponse, RegistryRight,
};
use crate::coordinator::registry::{PARTITION, RegistryCoordinator, Unserved};
use crate::peer::{Channel, PeerApiKey};

const PEER: (Channel, PeerApiKey) = (Channel::Console, PeerApiKey::Registry);
/// The time allowed for a leader election. A request waits for a leader for one broker session timeout plus this time.
/// The total is clamped to the two limits below, so that it stays within client timeouts.
const ELECTION_WAIT: Duration = Duration::from_secs(2);
const LEADER_WAIT_MIN: Duration = Duration::from_secs(5);
const LEADER_WAIT_MAX: Duration = Duration::from_secs(25);
const RETRY: Duration = Duration::from_millis(50);
/// The timeout of an attempt that this node serves itself. `call_peer` has its own timeout for forwarded attempts.
const ATTEMPT_MAX: Duration = Duration::from_secs(6);

/// A request with the user that has sent it.
#[derive(Clone, Debug)]
pub(crate) struct RegistryCall {
    pub(crate) principal: Principal,
    pub(crate) peer: SocketAddr,
    /// The name of the listener in the audit log.
    pub(crate) listener: &'static str,
    pub(crate) request: RegistryRequest,
}

impl RegistryCall {
    const fn caller(&self) -> Caller<'_> {
        Caller {
            principal: &self.principal,
            peer: self.peer,
            listener: self.listener,
        }
    }
}

/// The schema registry on one node: it routes requests, and validates produced records.
pub(crate) struct Registry {
    node: Arc<Broker>,
    /// `None` in tests and most simulations, which do not have the registry's code.
    coordinator: Option<Arc<RegistryCoordinator>>,
    validation: SchemaValidation,
    metrics: RegistryMetrics,
}

impl Registry {
    /// Creates the registry. `validation_bytes` is a memory limit for schema validation. The limit applies separately
    /// to the schema cache, the codecs and the waiting requests.
    pub(crate) fn new(
        node: Arc<Broker>,
        coordinator: Option<Arc<RegistryCoordinator>>,
        validation_bytes: usize,
    ) -> Self {
        Self {
            validation: SchemaValidation::new(&node.env, validation_bytes),
            metrics: RegistryMetrics::default(),
            node,
            coordinator,
        }
    }

    /// Serves the request of a user that has logged in on this node.
    pub(crate) async fn call(self: &Arc<Self>, call: RegistryCall) -> RegistryResponse {
        let response = self.admit_and_send(call).await;
        self.metrics.count_response(response.status);
        response
    }

    /// Like [`Self::call`], but responds with 503 if the built-in registry is not in use.
    pub(crate) async fn call_for_console(self: &Arc<Self>, call: RegistryCall) -> RegistryResponse {
        if !self.is_in_use() {
            return RegistryResponse::error(
                503,
                50301,
                "The built-in schema registry is not in use",
            );
        }
        self.call(call).await
    }

    async fn admit_and_send(self: &Arc<Self>, call: RegistryCall) -> RegistryResponse {
        let access = match self.admit(&call).await {
            Ok((_, access)) => access,
            Err(refusal) => return refusal,
        };
        let is_audited =
            self.node.config.authorizer.is_some() || call.principal != Principal::anonymous();
        if !(access.writes && is_audited) {
            return self.send(&call, access.writes).await;
        }
        let allowed_by = match &access.right {
            RegistryRight::Topic(topic, operation) => {
                self.node
                    .allowing_group(call.caller(), *operation, Resource::topic(topic))
            }
            RegistryRight::Cluster(operation) => {
                self.node
                    .allowing_group(call.caller(), *operation, Resource::CLUSTER)
            }
            RegistryRight::Login | RegistryRight::ReadTopic(_) => None,
        };
        // The request runs in a detached task, so that the change reaches the audit log even if the client disconnects.
        let this = Arc::clone(self);
        task::detached(async move {
            let response = this.send(&call, true).await;
            let RegistryRequest { path, query, .. } = &call.request;
            let change = format!("{} {path}?{query}", call.request.method);
            let outcome = match response.status {
                200..300 => "ok",
                400..500 => "refused",
                _ => "failed",
            };
            let audit = &this.node.security.audit;
            let change = change.trim_end_matches('?');
            audit.change(
                call.caller(),
                access.action,
                change,
                outcome,
                allowed_by.as_deref(),
            );
            response
        })
        .await
    }

    /// Serves the request of another node.
    pub(crate) async fn serve_peer(self: &Arc<Self>, body: &Bytes) -> Result<Bytes, AnyError> {
        match wire::decode_call(body)? {
            Call::Http(call) => Ok(wire::encode_outcome(&self.lead(&call).await)),
            Call::GroupCheck => self.serve_group_check().await,
            Call::RecordCheck => self.serve_record_check().await,
            Call::Lookup(usage) => Ok(wire::encode_found(self.lead_lookup(usage).await.as_ref())),
        }
    }

    /// Checks the user's permission. The check runs both on the node that receives the request and on the leader of
    /// `_schemas`, because the two nodes may have different settings.
    async fn admit(
        &self,
        call: &RegistryCall,
    ) -> Result<(&Arc<RegistryCoordinator>, RegistryAccess), RegistryResponse> {
        let unavailable = |text| RegistryResponse::error(503, 50301, text);
        let registry = self.coordinator.as_ref();
        let registry = registry.ok_or_else(|| unavailable("The node has no schema registry"))?;
        if self.node.config.is_registry_login_required() && call.principal == Principal::anonymous()
        {
            let text = "The leader of _schemas requires a login";
            return Err(RegistryResponse::error(401, 40101, text));
        }
        if !self.node.wait_for_acls(&call.principal).await {
            return Err(unavailable("The node has not loaded the ACLs yet"));
        }
        let access = registry.access(&call.request);
        let (operation, resource) = match &access.right {
            RegistryRight::Login => return Ok((registry, access)),
            RegistryRight::ReadTopic(topic) if self.may_read_subjects(call.caller(), topic) => {
                return Ok((registry, access));
            }
            RegistryRight::ReadTopic(topic) => (AclOperation::Read, Resource::topic(topic)),
            RegistryRight::Topic(topic, operation) => (*operation, Resource::topic(topic)),
            RegistryRight::Cluster(operation) => (*operation, Resource::CLUSTER),
        };
        if self
            .node
            .authorize(call.caller(), access.action, operation, resource)
            .is_ok()
        {
            return Ok((registry, access));
        }
        let text = format!(
            "{} lacks the permission {} on {} {}",
            call.principal.as_str(),
            operation.name(),
            resource.resource_type.name(),
            resource.name
        );
        Err(RegistryResponse::error(403, 40301, &text))
    }

    fn may_read_subjects(&self, caller: Caller<'_>, topic: &str) -> bool {
        let may = |operation| self.node.may(caller, operation, Resource::topic(topic));
        may(AclOperation::Read) || may(AclOperation::Write)
    }

    fn environment(self: &Arc<Self>, call: &RegistryCall) -> RegistryEnvironment {
        let this = Arc::clone(self);
        let user = call.clone();
        let may_read = Box::new(move |topic: &str| this.may_read_subjects(user.caller(), topic));
        let this = Arc::clone(self);
        let user = call.clone();
        let may_write = Box::new(move |topic: &str| {
            this.node
                .may(user.caller(), AclOperation::Write, Resource::topic(topic))
        });
        let image = self.node.image();
        RegistryEnvironment {
            cluster_id: self
                .node
                .cluster_id()
                .map(|id| id.to_string())
                .unwrap_or_default(),
            may_read,
            may_write,
            validates_payloads: Box::new(move |context, name| {
                payload_subjects::is_validated(&image, context, name)
            }),
        }
    }

    /// Reloads the registry if `partition` is `_schemas` and the last load skipped a corrupt range.
    pub(crate) fn reload(&self, partition: &crate::replica::partition::Partition) {
        if let Some(coordinator) = &self.coordinator {
            coordinator.reload(&self.node.image(), partition);
        }
    }

    async fn send(self: &Arc<Self>, call: &RegistryCall, writes: bool) -> RegistryResponse {
        let clock = &self.node.env.clock;
        let deadline = clock.now()
            + (self.node.config.broker_sessions.timeout + ELECTION_WAIT)
                .clamp(LEADER_WAIT_MIN, LEADER_WAIT_MAX);
        // A DELETE whose outcome is unknown is not retried, because a second DELETE of `latest` would remove another
        // version. All other requests are idempotent.
        let may_repeat = call.request.method != "DELETE";
        let mut may_be_written = false;
        loop {
            match self.attempt(call).await {
                Ok(response) => return response,
                Err(Unserved::NotLeader) => {}
                Err(Unserved::UnknownOutcome) => may_be_written = writes,
            }
            if clock.now() >= deadline || (may_be_written && !may_repeat) {
                break;
            }
            clock.sleep_until(clock.now() + RETRY).await;
        }
        if may_be_written {
            let text = "The change was not confirmed in time, and may still take effect";
            return RegistryResponse::error(500, 50002, text);
        }
        let text = "The topic _schemas has no leader, or its leader is loading or overloaded";
        RegistryResponse::error(500, 50004, text)
    }

    async fn attempt(self: &Arc<Self>, call: &RegistryCall) -> Result<RegistryResponse, Unserved> {
        if self.node.image().registry_topic().is_none()
            && let Some(response) = Box::pin(self.serve_without_topic(call)).await?
        {
            return Ok(response);
        }
        let (leader, _) = registry_leader(&self.node.image()).ok_or(Unserved::NotLeader)?;
        if leader == self.node.config.node_id {
            let served = tokio::time::timeout(ATTEMPT_MAX, self.lead(call)).await;
            return served.unwrap_or(Err(Unserved::UnknownOutcome));
        }
        let response = self
            .node
            .call_peer(leader, PEER, wire::encode_call(call))
            .await;
        wire::decode_outcome(&response.map_err(|_| Unserved::UnknownOutcome)?)
    }

    async fn lead(self: &Arc<Self>, call: &RegistryCall) -> Result<RegistryResponse, Unserved> {
        let registry = match self.admit(call).await {
            Ok((registry, _)) => registry,
            Err(refusal) => return Ok(refusal),
        };
        let image = self.node.image();
        let environment = self.environment(call);
        let leader = registry_leader(&image);
        let response = registry
            .serve(image, call.request.clone(), environment)
            .await?;
        if response.status == 404 && !self.confirm_leader(leader).await {
            return Err(Unserved::NotLeader);
        }
        Ok(response)
    }

    /// Confirms that this node still leads `_schemas`. This check is needed before a 404 response. The node may have
    /// lost the leadership without noticing, and would then lack the schemas that the new leader has registered.
    async fn confirm_leader(self: &Arc<Self>, leader: Option<(NodeId, LeaderEpoch)>) -> bool {
        leader.is_some_and(|(node, _)| node == self.node.config.node_id)
            && self.node.confirm_metadata().await
            && registry_leader(&self.node.image()) == leader
    }
}

fn registry_leader(image: &MetadataImage) -> Option<(NodeId, LeaderEpoch)> {
    let partition = image.registry_topic()?.partition(PARTITION)?;
    Some((partition.leader?, partition.leader_epoch))
}
