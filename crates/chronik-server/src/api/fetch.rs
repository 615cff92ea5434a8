//! Fetch: v4-v18.
//!
//! Behaviour: reads up to the high watermark (I2), or for `read_committed` up to the last stable
//! offset and with the aborted transactions among the records (I8). Returns at least one
//! batch whatever the limits (KIP-74), and parks without any payload until enough bytes, an
//! error, or the client's own deadline; for evicted records up to half a second, as Kafka does. Broker-only use (a replica id) is refused here: else
//! anyone could move a high watermark.
//! Version notes: v7 sessions (KIP-227), v9 leader
//! epoch (KIP-320), v12 diverging epochs (KIP-595), v13 topic ids (KIP-516), v16 leader hints
//! (KIP-951). From v11 on replicas that follow serve too, and where it is set so a leader sends
//! consumers to the one in their rack (KIP-392).

mod read;

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::acl::AclOperation;
use chronik_protocol::generated::fetch_request::FetchRequest;
use chronik_protocol::generated::fetch_response::{
    FetchResponse, FetchableTopicResponse, NodeEndpoint,
};
use chronik_types::{ErrorCode, Instant, IsolationLevel};

use super::{Access, Completed, Context, Handled, Handler};
use crate::broker::fetch_session::PartitionAnswer;
use crate::replica::partition::{FetchWaiter, Partition};
use crate::security::quota::RequestQuota;
use read::{Outcome, Plan, ReadLimits};

pub(super) struct Fetch;

impl Handler for Fetch {
    type Request = FetchRequest;
    const VERSIONS: RangeInclusive<i16> = 4..=18;
    const ACCESS: Access<FetchRequest> = Access::topics(AclOperation::Read);

    async fn handle(context: Context, mut request: FetchRequest) -> Handled<FetchResponse> {
        if let Some(code) = refuse(&request) {
            return failed(code).into();
        }
        let Some(isolation) = IsolationLevel::from_id(request.isolation_level) else {
            return failed(ErrorCode::InvalidRequest).into();
        };
        let node = &context.node;
        let clock = node.env.clock.clone();
        // A parked fetch does not see its client go, so it is answered, if with nothing, no later
        // than an idle connection would be closed.
        let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0))
            .min(node.config.connection_idle_max.unwrap_or(Duration::MAX));
        let mut deadline = clock.now() + wait;
        let rack = Some(request.rack_id.clone()).filter(|rack| !rack.is_empty());
        let quota = context.quota.as_deref();
        let allowed_bytes = quota.map_or(Some(usize::MAX), RequestQuota::admit_fetch);
        if allowed_bytes.is_none() && request.session_epoch == 0 {
            // The empty response has no session id, so no session is opened.
            request.session_epoch = -1;
        }
        let limits = ReadLimits {
            bytes: size(request.max_bytes).min(allowed_bytes.unwrap_or(0)),
            isolation,
        };
        let min_bytes = size(request.min_bytes);
        let begun = node.fetch_sessions.begin(
            clock.now(),
            &node.env.rng,
            &node.budgets.connections,
            context.version,
            request,
        );
        let begun = match begun {
            Ok(begun) => begun,
            Err(code) => return failed(code).into(),
        };
        if allowed_bytes.is_none() {
            // The session advances its epoch, and keeps what it last returned for each partition.
            return respond(&context, begun.session.unwrap_or(0), Outcome::default());
        }
        let mut plan = Plan::new(&context, begun.wanted, limits, rack);
        // What is never returned at once cannot be waited for.
        let min_bytes = min_bytes.min(plan.bytes_max());
        let mut outcome = plan.read_authorized(&context).await;
        if outcome.may_be_outdated {
            // The client may have heard of a new topic or leader before this node.
            outcome.release();
            node.wait_for_read_barrier().await;
            plan.find_again(&context);
            outcome = plan.read_authorized(&context).await;
        }
        if plan.past_log_end(&mut outcome).next().is_some() {
            // OFFSET_OUT_OF_RANGE resets the consumer's position, and the offset may come from a leader
            // that has replaced this node.
            outcome.release();
            let is_current = node.confirm_metadata().await;
            plan.find_again(&context);
            outcome = plan.read_authorized(&context).await;
            for answer in plan.past_log_end(&mut outcome).filter(|_| !is_current) {
                answer.data.error_code = ErrorCode::NotLeaderOrFollower.code();
            }
        }
        let yields_from = clock.now() + PARKED_UNDER_PRESSURE_MAX;
        let must_yield = async || {
            clock.sleep_until(yields_from).await;
            node.budgets.requests.pressure().until_on().await;
        };
        let (store_deadline, plan_is_empty) = (outcome.awaits_store(), plan.is_empty());
        let waits_until = |outcome: &Outcome, deadline: Instant| {
            let for_store = outcome.awaits_store().min(store_deadline);
            let for_bytes = (!outcome.is_enough(min_bytes)).then_some(deadline);
            // Without partitions there is nothing to wait for: so a client closes its session.
            for_store
                .max(for_bytes)
                .filter(|until| !plan_is_empty && clock.now() < *until)
        };
        while waits_until(&outcome, deadline).is_some() {
            outcome.release();
            let waiter = Arc::new(FetchWaiter::default());
            let _parked = Parked::new(plan.partitions(), &waiter);
            // What came between the last look and parking would not wake us.
            outcome = plan.read_authorized(&context).await;
            let Some(until) = waits_until(&outcome, deadline) else {
                break;
            };
            outcome.release();
            tokio::select! {
                () = waiter.woken() => {}
                () = context.until_acls_differ(plan.acls()) => {}
                () = clock.sleep_until(until) => {}
                () = must_yield(), if yields_from < deadline => deadline = yields_from,
            }
            outcome = plan.read_authorized(&context).await;
        }
        if outcome.bytes > 0 && quota.is_some_and(|quota| quota.admit_fetch().is_none()) {
            // Other fetches of this client have used up the quota meanwhile.
            let session = begun.session.filter(|_| begun.incremental);
            return respond(&context, session.unwrap_or(0), Outcome::default());
        }
        plan.count_sent(&outcome);
        if let Some(session) = begun.session {
            let answers = &mut outcome.answers;
            node.fetch_sessions
                .finish(session, begun.incremental, answers);
        }
        if let Some(quota) = quota {
            quota.record_fetch(outcome.bytes + outcome.answers.len() * PARTITION_WIRE_BYTES);
        }
        respond(&context, begun.session.unwrap_or(0), outcome)
    }
}

/// A parked fetch holds its request's memory, so it is answered after this long if others wait for that.
const PARKED_UNDER_PRESSURE_MAX: Duration = Duration::from_millis(500);

/// About what a partition takes in a response besides its records.
const PARTITION_WIRE_BYTES: usize = 40;

fn size(raw: i32) -> usize {
    usize::try_from(raw).unwrap_or(0)
}

fn refuse(request: &FetchRequest) -> Option<ErrorCode> {
    (request.replica_id >= 0 || request.replica_state.replica_id >= 0)
        .then_some(ErrorCode::ClusterAuthorizationFailed)
}

fn failed(code: ErrorCode) -> FetchResponse {
    FetchResponse {
        error_code: code.code(),
        ..FetchResponse::default()
    }
}

fn respond(context: &Context, session_id: i32, mut outcome: Outcome) -> Handled<FetchResponse> {
    let image = context.node.image();
    let hints = outcome.hints.iter().filter(|_| context.version >= 16);
    let node_endpoints = hints
        .filter_map(|node| {
            let listener = &context.connection.listener;
            let broker = context.node.broker(&image, *node, listener)?;
            Some(NodeEndpoint {
                node_id: broker.node.get(),
                host: broker.host.into(),
                port: i32::from(broker.port),
                rack: broker.rack.map(Into::into),
            })
        })
        .collect();
    context.node.metrics.fetched(outcome.bytes);
    let answers = outcome.answers.iter_mut();
    Handled::Now(Completed {
        regions: answers.map(|answer| answer.region.take()).collect(),
        response: FetchResponse {
            session_id,
            responses: by_topic(outcome.answers),
            node_endpoints,
            ..FetchResponse::default()
        },
        frame: None,
        held: outcome.held,
        is_sent: true,
    })
}

/// Groups neighbours of the same topic.
fn by_topic(answers: Vec<PartitionAnswer>) -> Vec<FetchableTopicResponse> {
    let mut topics: Vec<FetchableTopicResponse> = Vec::new();
    for PartitionAnswer { key, data, .. } in answers {
        match topics.last_mut() {
            Some(last) if last.topic == key.topic && last.topic_id == key.topic_id => {
                last.partitions.push(data);
            }
            _ => topics.push(FetchableTopicResponse {
                topic: key.topic,
                topic_id: key.topic_id,
                partitions: vec![data],
            }),
        }
    }
    topics
}

/// A fetch's places in its partitions' waiting lists; taken off when dropped.
struct Parked {
    places: Vec<(Arc<Partition>, u64)>,
}

impl Parked {
    fn new(partitions: impl Iterator<Item = Arc<Partition>>, waiter: &Arc<FetchWaiter>) -> Self {
        let places = partitions
            .map(|partition| {
                let ticket = partition.park(waiter);
                (partition, ticket)
            })
            .collect();
        Self { places }
    }
}

impl Drop for Parked {
    fn drop(&mut self) {
        for (partition, ticket) in &self.places {
            partition.unpark(*ticket);
        }
    }
}
