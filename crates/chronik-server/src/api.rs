//! The Kafka APIs, one per file. [`TABLE`] is the only list of them, and every request enters through [`admit`].
//!
//! ```text
//! header ─► authentication state ─► principal ─► ACLs loaded ─► decode ─► cluster-wide check ─► handler
//!                                                                         ─► accounting ─► response
//! ```
//! The advertised versions come from the handlers themselves, so nothing can be advertised that
//! does not exist. Out of scope: the APIs between nodes, which have their own listener (`listener::peer`).
//!
//! A handler resolves topics and groups through `access`, and submits changes through `admin_changes`, which writes the
//! audit log (decision 0020).

mod access;
mod admin_changes;
mod allowed_topics;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod api_versions;
mod client_conduct;
mod client_metrics;
mod config_changes;
mod config_resource;
mod create_partitions;
mod create_topics;
mod delete_records;
mod delete_topics;
mod describe_cluster;
mod describe_configs;
mod describe_log_dirs;
mod describe_operations;
mod describe_producers;
mod describe_quorum;
mod describe_tables;
mod describe_topic_partitions;
mod diagnostics;
mod elect_leaders;
mod erase_table_rows;
mod fetch;
mod find_coordinator;
mod flush_backup;
mod groups;
mod import_batches;
mod incremental_alter_configs;
mod init_producer_id;
mod inspect_table;
mod list_config_resources;
mod list_offsets;
mod list_partition_reassignments;
mod metadata;
mod mutation_quota;
mod offset_for_leader_epoch;
mod operate_cluster;
mod produce;
mod raft_voters;
mod record_applied_files;
mod recover_quorum;
mod salvage_logs;
mod security;
mod share;
mod steering;
mod throttle_time;
mod transactions;
mod trash;
mod unregister_broker;
mod unregister_controller;
mod update_features;
mod write_txn_markers;

use std::collections::BTreeSet;
use std::fmt;
use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use chronik_io::sync::Mutex;
use chronik_io::task::BoxFuture;
use chronik_log::FileRegion;
use chronik_protocol::{
    ApiKey, DecodeError, EncodeError, HeaderError, Limits, Request, RequestFrame, Response, Rope,
    Str, decode_request_header, encode_response_around,
};
use chronik_replication::health::steering::Steering;
use chronik_security::quota::{Mute, RequestQuota};
use chronik_types::{Instant, Principal, SecurityProtocol};

use self::access::{Access, Needs};
use self::allowed_topics::AllowedTopics;
use self::throttle_time::ThrottleTime;
use crate::broker::Broker;
use crate::broker::fetch_session::LastFetch;
use crate::net::{Frame, Reply};
use crate::resources::memory_budget::Reservation;
use crate::resources::request_budget::{RequestReservation, pending_produce_bytes};
use crate::services::Services;
use crate::share::ShareConnection;
use crate::telemetry::clients::{ClientActivity, ClientRequest};

/// The APIs for clients, ordered by key.
pub(crate) const TABLE: &[Api] = &[
    Api::of::<produce::Produce>(),
    Api::of::<fetch::Fetch>(),
    Api::of::<list_offsets::ListOffsets>(),
    Api::of::<metadata::Metadata>(),
    Api::of::<groups::offset_commit::OffsetCommit>(),
    Api::of::<groups::offset_fetch::OffsetFetch>(),
    Api::of::<find_coordinator::FindCoordinator>(),
    Api::of::<groups::join_group::JoinGroup>(),
    Api::of::<groups::heartbeat::Heartbeat>(),
    Api::of::<groups::leave_group::LeaveGroup>(),
    Api::of::<groups::sync_group::SyncGroup>(),
    Api::of::<groups::describe_groups::DescribeGroups>(),
    Api::of::<groups::list_groups::ListGroups>(),
    Api::of::<security::sasl::SaslHandshake>(),
    Api::of::<api_versions::ApiVersions>(),
    Api::of::<create_topics::CreateTopics>(),
    Api::of::<delete_topics::DeleteTopics>(),
    Api::of::<delete_records::DeleteRecords>(),
    Api::of::<init_producer_id::InitProducerId>(),
    Api::of::<offset_for_leader_epoch::OffsetForLeaderEpoch>(),
    Api::of::<transactions::add_partitions_to_txn::AddPartitionsToTxn>(),
    Api::of::<transactions::add_offsets_to_txn::AddOffsetsToTxn>(),
    Api::of::<transactions::end_txn::EndTxn>(),
    Api::of::<write_txn_markers::WriteTxnMarkers>(),
    Api::of::<groups::txn_offset_commit::TxnOffsetCommit>(),
    Api::of::<security::describe_acls::DescribeAcls>(),
    Api::of::<security::create_acls::CreateAcls>(),
    Api::of::<security::delete_acls::DeleteAcls>(),
    Api::of::<describe_configs::DescribeConfigs>(),
    Api::of::<alter_configs::AlterConfigs>(),
    Api::of::<alter_replica_log_dirs::AlterReplicaLogDirs>(),
    Api::of::<describe_log_dirs::DescribeLogDirs>(),
    Api::of::<security::sasl::SaslAuthenticate>(),
    Api::of::<create_partitions::CreatePartitions>(),
    Api::of::<security::delegation_tokens::CreateDelegationToken>(),
    Api::of::<security::delegation_tokens::RenewDelegationToken>(),
    Api::of::<security::delegation_tokens::ExpireDelegationToken>(),
    Api::of::<security::delegation_tokens::DescribeDelegationToken>(),
    Api::of::<groups::delete_groups::DeleteGroups>(),
    Api::of::<elect_leaders::ElectLeaders>(),
    Api::of::<incremental_alter_configs::IncrementalAlterConfigs>(),
    Api::of::<alter_partition_reassignments::AlterPartitionReassignments>(),
    Api::of::<list_partition_reassignments::ListPartitionReassignments>(),
    Api::of::<groups::offset_delete::OffsetDelete>(),
    Api::of::<security::describe_client_quotas::DescribeClientQuotas>(),
    Api::of::<security::alter_client_quotas::AlterClientQuotas>(),
    Api::of::<security::describe_user_scram_credentials::DescribeUserScramCredentials>(),
    Api::of::<security::alter_user_scram_credentials::AlterUserScramCredentials>(),
    Api::of::<describe_quorum::DescribeQuorum>(),
    Api::of::<update_features::UpdateFeatures>(),
    Api::of::<describe_cluster::DescribeCluster>(),
    Api::of::<describe_producers::DescribeProducers>(),
    Api::of::<unregister_broker::UnregisterBroker>(),
    Api::of::<transactions::describe_transactions::DescribeTransactions>(),
    Api::of::<transactions::list_transactions::ListTransactions>(),
    Api::of::<groups::consumer_group_heartbeat::ConsumerGroupHeartbeat>(),
    Api::of::<groups::consumer_group_describe::ConsumerGroupDescribe>(),
    Api::of::<client_metrics::GetTelemetrySubscriptions>(),
    Api::of::<client_metrics::PushTelemetry>(),
    Api::of::<list_config_resources::ListConfigResources>(),
    Api::of::<describe_topic_partitions::DescribeTopicPartitions>(),
    Api::of::<groups::share_group::ShareGroupHeartbeat>(),
    Api::of::<groups::share_group::ShareGroupDescribe>(),
    Api::of::<share::fetch::ShareFetch>(),
    Api::of::<share::acknowledge::ShareAcknowledge>(),
    Api::of::<raft_voters::AddRaftVoter>(),
    Api::of::<raft_voters::RemoveRaftVoter>(),
    Api::of::<groups::streams_group_heartbeat::StreamsGroupHeartbeat>(),
    Api::of::<groups::streams_group_describe::StreamsGroupDescribe>(),
    Api::of::<groups::share_offsets::DescribeShareGroupOffsets>(),
    Api::of::<groups::share_offsets::AlterShareGroupOffsets>(),
    Api::of::<groups::share_offsets::DeleteShareGroupOffsets>(),
    Api::of::<groups::streams_group_describe::StreamsGroupTopologyDescriptionUpdate>(),
    Api::of::<unregister_controller::UnregisterController>(),
    Api::of::<operate_cluster::OperateCluster>(),
    Api::of::<describe_operations::DescribeOperations>(),
    Api::of::<recover_quorum::RecoverQuorum>(),
    Api::of::<security::describe_security::DescribeSecurity>(),
    Api::of::<share::delivery::DescribeShareDelivery>(),
    Api::of::<import_batches::ImportBatches>(),
    Api::of::<flush_backup::FlushBackup>(),
    Api::of::<transactions::import_transactions::ImportTransactions>(),
    Api::of::<describe_tables::DescribeTables>(),
    Api::of::<inspect_table::InspectTable>(),
    Api::of::<erase_table_rows::EraseTableRows>(),
    Api::of::<salvage_logs::SalvageLogs>(),
    Api::of::<record_applied_files::RecordAppliedFiles>(),
    Api::of::<diagnostics::DescribeDiagnostics>(),
    Api::of::<diagnostics::AlterAlerts>(),
    Api::of::<security::alter_security::AlterSecurity>(),
    Api::of::<security::record_copied_acls::RecordCopiedAcls>(),
    Api::of::<trash::DescribeTrash>(),
    Api::of::<trash::AlterTrash>(),
    Api::of::<share::jobs::DescribeShareJobs>(),
    Api::of::<share::jobs::AlterShareJobs>(),
];

/// One API: its versions and its handler.
pub(crate) struct Api {
    key: ApiKey,
    min: i16,
    max: i16,
    is_pipelined: bool,
    needs: Needs,
    call: fn(Context, RequestFrame, Limits) -> BoxFuture<'static, Result<PendingResponse, Refused>>,
}

/// The response to a request that has been admitted.
pub(crate) type PendingResponse = BoxFuture<'static, Result<Answer, Refused>>;

/// Handles one API.
pub(crate) trait Handler: 'static {
    type Request: Request<Response: Send + ThrottleTime> + Send;
    /// The versions served, which are the ones advertised.
    const VERSIONS: RangeInclusive<i16>;
    /// The ACLs that the request requires.
    const ACCESS: Access<Self::Request>;
    /// Whether a request may start while earlier responses on its connection are still pending.
    const IS_PIPELINED: bool = false;

    /// Handles a request. Errors are codes within the response.
    fn handle(
        context: Context,
        request: Self::Request,
    ) -> impl Future<Output = Handled<<Self::Request as Request>::Response>> + Send;
}

/// The result of a handler.
pub(crate) enum Handled<R> {
    /// The response is complete.
    Now(Completed<R>),
    /// The request has taken effect, so the connection may start the next one. The response follows.
    Later(BoxFuture<'static, Completed<R>>),
}

impl<R> From<R> for Handled<R> {
    fn from(response: R) -> Self {
        Self::Now(response.into())
    }
}

/// A response, with the memory reservation that it holds until it is sent.
pub(crate) struct Completed<R> {
    pub(crate) response: R,
    /// One entry for each records field of the response, in order. If the entry is a file region, that region is sent
    /// instead of the field's bytes. The list may be shorter than the number of fields.
    pub(crate) regions: Vec<Option<FileRegion>>,
    /// The encoded response, if the handler has encoded it itself. In that case `response` is used only to count the
    /// error codes.
    pub(crate) frame: Option<Result<Rope, EncodeError>>,
    pub(crate) held: Option<Reservation>,
    /// Whether the response is sent to the client. It is not sent for a Produce with acks=0, nor for a late request.
    /// If an unsent response has an error, the connection is closed.
    pub(crate) is_sent: bool,
}

impl<R> From<R> for Completed<R> {
    fn from(response: R) -> Self {
        Self {
            response,
            regions: Vec::new(),
            frame: None,
            held: None,
            is_sent: true,
        }
    }
}

/// The state of a request's connection.
#[derive(Debug)]
pub(crate) struct ConnectionInfo {
    /// Speeds up the authorization of repeated requests.
    pub(crate) allowed_topics: Mutex<AllowedTopics>,
    pub(crate) last_fetch: LastFetch,
    /// Set once the node has lost contact with the controller and has begun to steer this client to other brokers.
    pub(crate) steering: Mutex<Option<Box<Steering>>>,
    /// The name of the listener that accepted the connection.
    pub(crate) listener: Arc<str>,
    /// The listener's security protocol.
    pub(crate) protocol: SecurityProtocol,
    /// The client's address.
    pub(crate) peer: SocketAddr,
    /// The last metadata entry that the node had applied when the client connected.
    pub(crate) connected_after: Option<chronik_types::LogIndex>,
    /// Set while a quota keeps the connection from reading requests.
    pub(crate) mute: Mute,
    /// Name and version of the client's software, from its ApiVersions request.
    pub(crate) software: OnceLock<(String, String)>,
    /// The client's identity: anonymous until TLS or SASL has authenticated it.
    pub(crate) principal: Mutex<Principal>,
    /// Whether the client logged in with a delegation token.
    pub(crate) has_token_login: Mutex<bool>,
    /// Set by the connection's first share session. Dropping it closes all share sessions of the connection.
    pub(crate) share: OnceLock<ShareConnection>,
    /// The connection's entry in the list of clients; `None` for a request from the console.
    pub(crate) activity: Option<ClientActivity>,
}

/// The context that a handler receives along with the request.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) node: Arc<Services>,
    pub(crate) connection: Arc<ConnectionInfo>,
    /// The connection's principal when the request was admitted.
    pub(crate) principal: Principal,
    /// The user groups whose ACLs allowed some part of the request. They are written to the audit log, and are
    /// collected only if the request is administrative and the principal belongs to a group.
    allowing_groups: Option<Arc<Mutex<BTreeSet<String>>>>,
    pub(crate) api_key: ApiKey,
    needs: Needs,
    pub(crate) version: i16,
    pub(crate) correlation_id: i32,
    /// The `client.id` in the request header.
    pub(crate) client_id: Option<Str>,
    /// The size of the request body on the wire.
    pub(crate) body_bytes: usize,
    /// The size of the request on the wire, including the header.
    frame_bytes: usize,
    pub(crate) memory: Arc<RequestMemory>,
    /// The quotas that apply to this request; `None` if the client has none.
    pub(crate) quota: Option<Arc<RequestQuota>>,
}

/// A request's reservation in the memory budget. It is normally released when the handler is done. A coordinator can
/// take the reservation over if the response may take a long time.
#[derive(Debug)]
pub(crate) struct RequestMemory(Mutex<Option<RequestReservation>>);

impl RequestMemory {
    fn shrink_to(&self, bytes: usize) {
        if let Some(reservation) = &mut *self.0.lock() {
            reservation.shrink_to(bytes);
        }
    }

    /// Transfers the reservation to the caller.
    pub(crate) fn take(&self) -> Option<RequestReservation> {
        self.0.lock().take()
    }
}

/// The outcome of a request, for the connection to send.
pub(crate) enum Answer {
    /// A response. Its reservation is released once it is sent.
    Reply {
        reply: Reply,
        held: Option<Reservation>,
    },
    /// No response is sent, because the request was a Produce with acks=0.
    Nothing,
}

/// A failure for which the protocol has no response. The connection is closed instead.
#[derive(Debug)]
pub(crate) enum Refused {
    /// The header is malformed or names no API.
    Header(HeaderError),
    /// The API or version is not served.
    Unsupported { api_key: ApiKey, version: i16 },
    /// The body is malformed, or has more entries than its limits allow.
    Body { api_key: ApiKey, error: DecodeError },
    /// The response cannot be encoded in the request's version, which is a bug.
    Unencodable { api_key: ApiKey, error: EncodeError },
    /// This node has no metadata or no current ACLs yet; the client should try another broker.
    NoCluster,
    /// An administrative request cannot be authorized, because the ACLs here may be outdated.
    StaleAcls,
    /// This node is cut off from the controller; the client should get its metadata from another broker.
    CutOff,
    /// A request failed for whose response no client waits: a Produce with acks=0, or a transactional request that its
    /// client has already repeated. Closing the connection makes a producer refresh its metadata.
    FailedWithoutResponse,
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Header(error) => error.fmt(f),
            Self::Unsupported { api_key, version } => {
                write!(f, "{} version {version} is not supported", api_key.name())
            }
            Self::Body {
                api_key,
                error: error @ (DecodeError::MemoryExceeded { .. } | DecodeError::TooManyElements { .. }),
            } => write!(
                f,
                "a {} request has too many entries, send them in several requests: {error}",
                api_key.name()
            ),
            Self::Body { api_key, error } => {
                write!(f, "malformed {} request: {error}", api_key.name())
            }
            Self::Unencodable { api_key, error } => {
                write!(f, "cannot encode the {} response: {error}", api_key.name())
            }
            Self::NoCluster => f.write_str("this node has not joined a cluster yet"),
            Self::StaleAcls => f.write_str(
                "cannot authorize an administrative request: the metadata quorum has not confirmed this node's ACLs",
            ),
            Self::CutOff => f.write_str("this node is cut off from the controller"),
            Self::FailedWithoutResponse => {
                f.write_str("a Produce request with acks=0 failed, or a transactional request came late")
            }
        }
    }
}

impl From<HeaderError> for Refused {
    fn from(error: HeaderError) -> Self {
        Self::Header(error)
    }
}

impl Api {
    const fn of<H: Handler>() -> Self {
        Self {
            key: <H::Request as Request>::KEY,
            min: *H::VERSIONS.start(),
            max: *H::VERSIONS.end(),
            is_pipelined: H::IS_PIPELINED,
            needs: H::ACCESS.needs,
            call: call::<H>,
        }
    }

    fn serves(&self, version: i16) -> bool {
        (self.min..=self.max).contains(&version)
    }
}

/// Whether the request may be admitted while earlier responses on its connection are pending.
pub(crate) fn is_pipelined(frame: &Frame) -> bool {
    let api = TABLE.iter().find(|api| api.key.code() == frame.api_key);
    api.is_some_and(|api| api.is_pipelined)
}

/// Admits a request and runs its handler. When this function returns, the request has taken effect, and the connection
/// may admit the next request.
pub(crate) async fn admit(
    node: Arc<Services>,
    connection: Arc<ConnectionInfo>,
    frame: Frame,
) -> Result<PendingResponse, Refused> {
    let limits = Limits {
        memory_max: frame.memory_max,
        ..Limits::default()
    };
    node.metrics.bytes_in(frame.bytes.len());
    let Frame {
        bytes, reservation, ..
    } = frame;
    let header = decode_request_header(&bytes)?;
    let request_bytes = bytes.len();
    drop(bytes);
    let api_key = header.api_key;
    let version = header.version;
    let api = match TABLE.iter().find(|api| api.key == api_key) {
        Some(api) if api.serves(version) => api,
        _ if api_key == ApiKey::ApiVersions => {
            return Ok(ready(api_versions::unsupported(header.correlation_id)));
        }
        _ => return Err(Refused::Unsupported { api_key, version }),
    };
    // The TLS or SASL authentication has already set the principal.
    let principal = connection.principal.lock().clone();
    if api_key == ApiKey::Metadata && !node.knows_its_cluster().await {
        return Err(Refused::NoCluster);
    }
    if !api.needs.is_open && !node.is_unrestricted(&principal) {
        if !node.wait_for_acls(&principal).await {
            return Err(Refused::NoCluster);
        }
        // An administrative request needs current ACLs. Outdated ACLs could authorize it with an ACL that was already
        // deleted through another node.
        if api.needs.is_administrative(api_key) && !has_current_acls(&node).await {
            return Err(Refused::StaleAcls);
        }
    }
    let quota = find_quota(&node, &connection, &principal, &header, request_bytes);
    let collects_groups = !principal.groups().principals().is_empty()
        && (api.needs.is_administrative(api_key)
            || matches!(
                api_key,
                ApiKey::EraseTableRows
                    | ApiKey::AlterShareGroupOffsets
                    | ApiKey::AlterShareJobs
                    | ApiKey::RecoverQuorum
            ));
    let context = Context {
        allowing_groups: collects_groups.then(Arc::default),
        quota,
        node,
        connection,
        principal,
        api_key,
        needs: api.needs,
        version,
        correlation_id: header.correlation_id,
        client_id: header.client_id.clone(),
        body_bytes: header.body.len(),
        frame_bytes: request_bytes,
        memory: Arc::new(RequestMemory(Mutex::new(Some(reservation)))),
    };
    if let Some(delay) = context.close_delay(api_key) {
        // Box the sleep, so that it does not enlarge the future of every request. Most requests never take this branch.
        Box::pin(tokio::time::sleep(delay)).await;
        return Err(Refused::CutOff);
    }
    (api.call)(context, header, limits).await
}

/// Waits until this node has applied all committed metadata. Returns false after `WAIT_MAX`, which is long enough for a
/// controller election.
async fn has_current_acls(node: &Arc<Broker>) -> bool {
    const WAIT_MAX: Duration = Duration::from_secs(10);
    const RETRY: Duration = Duration::from_millis(100);
    let clock = &node.env.clock;
    let deadline = clock.now() + WAIT_MAX;
    while !node.wait_for_read_barrier().await {
        if clock.now() >= deadline {
            return false;
        }
        clock.sleep_until(clock.now() + RETRY).await;
    }
    true
}

/// Finds the quotas that apply to a request. If the cluster has no quotas, this costs a single check.
fn find_quota(
    node: &Broker,
    connection: &ConnectionInfo,
    principal: &Principal,
    header: &RequestFrame,
    request_bytes: usize,
) -> Option<Arc<RequestQuota>> {
    if node.image.borrow().client_quotas().is_empty() || principal.is_table_writer() {
        return None;
    }
    // No quota applies before the SASL login, because all unauthenticated clients would share the quota of the
    // anonymous user.
    if connection.protocol.has_sasl() && *principal == Principal::anonymous() {
        return None;
    }
    let image = node.image();
    let client_id = header.client_id.as_deref().unwrap_or_default();
    RequestQuota::new(
        &node.security.quotas,
        image.client_quotas(),
        principal,
        client_id,
        request_bytes,
    )
    .map(Arc::new)
}

/// Decodes the request, runs its handler, and encodes the response once it is complete.
fn call<H: Handler>(
    context: Context,
    frame: RequestFrame,
    limits: Limits,
) -> BoxFuture<'static, Result<PendingResponse, Refused>> {
    Box::pin(async move {
        let mut responder = Responder::begin(&context);
        let api_key = frame.api_key;
        let quota = responder.quota.as_deref();
        let muted = quota.map(|_| Arc::clone(&context.connection));
        let decoded = RequestQuota::timed(quota, || frame.decode::<H::Request>(limits));
        let (request, charged) = decoded.map_err(|error| {
            responder.count(api_key);
            Refused::Body { api_key, error }
        })?;
        context.memory.shrink_to(if H::IS_PIPELINED {
            context.frame_bytes + pending_produce_bytes(context.frame_bytes, charged)
        } else {
            context.body_bytes + charged
        });
        drop(frame);
        let handled = match H::ACCESS.deny(&context, &request) {
            Some(denial) => denial.into(),
            None => {
                let mut handling = pin!(H::handle(context, request));
                poll_fn(|cx| RequestQuota::timed(quota, || handling.as_mut().poll(cx))).await
            }
        };
        // Enforce the quota now, not when the response is complete. Otherwise a client over its quota could have many
        // more pipelined requests admitted in the meantime.
        if let Some((quota, connection)) = quota.zip(muted) {
            responder.throttle = quota.enforce(&connection.mute);
        }
        Ok(match handled {
            Handled::Now(completed) => ready(responder.respond(completed)),
            Handled::Later(completed) => Box::pin(async { responder.respond(completed.await) }),
        })
    })
}

fn ready(response: Result<Answer, Refused>) -> PendingResponse {
    Box::pin(std::future::ready(response))
}

/// The state of a request that is kept until its response is complete.
struct Responder {
    node: Arc<Services>,
    connection: Arc<ConnectionInfo>,
    _memory: Arc<RequestMemory>,
    correlation_id: i32,
    version: i16,
    started: Instant,
    quota: Option<Arc<RequestQuota>>,
    throttle: Duration,
}

impl Responder {
    /// Starts timing the request, and records it in the client's activity.
    fn begin(context: &Context) -> Self {
        let started = context.node.env.clock.now();
        if let Some(activity) = &context.connection.activity {
            activity.record(&ClientRequest {
                api_key: context.api_key,
                version: context.version,
                bytes: context.body_bytes,
                at: started,
                principal: &context.principal,
                client_id: context.client_id.as_deref().unwrap_or_default(),
                software: context.connection.software.get(),
            });
        }
        Self {
            quota: context.quota.clone(),
            throttle: Duration::ZERO,
            node: Arc::clone(&context.node),
            connection: Arc::clone(&context.connection),
            _memory: Arc::clone(&context.memory),
            correlation_id: context.correlation_id,
            version: context.version,
            started,
        }
    }

    /// Accounts for the request, encodes the response and releases the request's memory. Every response goes through
    /// this method, including denials.
    fn respond<R: Response + ThrottleTime>(
        self,
        mut completed: Completed<R>,
    ) -> Result<Answer, Refused> {
        completed.response.set_throttle_time(self.throttle);
        let has_error = self.node.metrics.errors(&completed.response);
        if has_error && let Some(activity) = &self.connection.activity {
            activity.count_errors(R::KEY, &|visit| {
                completed.response.visit_errors(&mut |code| visit(code))
            });
        }
        let response = if completed.is_sent {
            RequestQuota::timed(self.quota.as_deref(), || {
                encode(self.correlation_id, self.version, completed)
            })
        } else if has_error {
            Err(Refused::FailedWithoutResponse)
        } else {
            Ok(Answer::Nothing)
        };
        self.finish(R::KEY);
        response
    }

    fn finish(self, api_key: ApiKey) {
        if let Some(quota) = &self.quota {
            // The quota was already enforced for this request, so the time spent encoding the response counts against
            // the client's next request.
            quota.record_thread_time();
        }
        self.count(api_key);
    }

    fn count(&self, api_key: ApiKey) {
        let elapsed = self.node.env.clock.now().since(self.started);
        self.node.metrics.request(api_key.name(), elapsed);
    }
}

fn encode<R: Response>(
    correlation_id: i32,
    version: i16,
    completed: Completed<R>,
) -> Result<Answer, Refused> {
    let Completed {
        response,
        regions,
        frame,
        held,
        ..
    } = completed;
    let gaps = regions.iter().map(|gap| gap.as_ref().map(FileRegion::len));
    let encoded = match frame {
        Some(frame) => frame.map(|rope| (rope, Vec::new())),
        None => encode_response_around(correlation_id, version, &response, gaps.collect()),
    };
    reply(R::KEY, encoded, regions, held)
}

/// The part of [`encode`] that is the same for every API. It is a separate, non-generic function so that it is compiled
/// only once.
fn reply(
    api_key: ApiKey,
    encoded: Result<(Rope, Vec<Rope>), EncodeError>,
    regions: Vec<Option<FileRegion>>,
    held: Option<Reservation>,
) -> Result<Answer, Refused> {
    let (rope, behind) = encoded.map_err(|error| Refused::Unencodable { api_key, error })?;
    let regions = regions.into_iter().flatten().zip(behind).collect();
    let reply = Reply { rope, regions };
    Ok(Answer::Reply { reply, held })
}

/// Converts an optional error message to a nullable string field of a response.
pub(crate) fn message(text: Option<String>) -> Option<Str> {
    text.map(Str::from)
}
