//! Fetch: v4-v18.
//!
//! A fetch reads up to the high watermark (invariant I2). With `read_committed`, it reads up to the last stable offset,
//! and the response also lists the aborted transactions (invariant I8). The first batch is returned even if it exceeds
//! the size limits (KIP-74). A fetch is parked until `min_bytes` are available, a partition has an error, or the
//! timeout expires. A parked fetch holds no records in memory. As in Kafka, a fetch waits up to half a second for
//! evicted records to load from tiered storage. A request with a replica id is refused, so that no client can pose as a
//! follower and move a high watermark.
//!
//! Version notes: v7 adds sessions (KIP-227); v9 adds the leader epoch (KIP-320); v11 can fetch from a follower in the
//! consumer's rack (KIP-392); v12 adds diverging epochs (KIP-595); v13 uses topic ids (KIP-516); v16 adds leader hints
//! (KIP-951).

mod read;
mod read_ahead;
mod response;
mod visit;

use std::ops::RangeInclusive;
use std::time::Duration;

use chronik_controller::acl::AclOperation;
use chronik_protocol::generated::fetch_request::FetchRequest;
use chronik_protocol::generated::fetch_response::FetchResponse;
use chronik_security::quota::RequestQuota;
use chronik_types::{ErrorCode, Instant, IsolationLevel};

use super::{Access, Context, Handled, Handler};
use read::Outcome;
use visit::Visitor;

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
        let clock = &node.env.clock;
        // A parked fetch does not notice a disconnect, so it waits no longer than `connections.max.idle.ms`.
        let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0))
            .min(node.config.connection_idle_max.unwrap_or(Duration::MAX));
        let deadline = clock.now() + wait;
        let quota = context.quota.as_deref();
        let allowed_bytes = quota.map_or(Some(usize::MAX), RequestQuota::admit_fetch);
        if allowed_bytes.is_none() && request.session_epoch == 0 {
            // The client is over its quota and will get an empty response without a session id. Do not open the
            // requested session, because the client would never learn its id.
            request.session_epoch = -1;
        }
        let begun = node.fetch_sessions.begin(
            clock.now(),
            &context.connection.last_fetch,
            context.version,
            &request,
        );
        let mut begun = match begun {
            Ok(begun) => begun,
            Err(code) => return failed(code).into(),
        };
        let bytes_max = size(request.max_bytes)
            .min(node.config.fetch_bytes_max)
            .min(node.budgets.fetch_bytes_max());
        // A fetch must not wait for more bytes than one response can have.
        let min_bytes = size(request.min_bytes)
            .min(bytes_max)
            .min(allowed_bytes.unwrap_or(1));
        let mut visitor = Visitor::new(&context, &mut begun.set, isolation, &request.rack_id);
        drop(request);
        let Some(outcome) = wait_and_read(&mut visitor, min_bytes, bytes_max, deadline).await
        else {
            // The client is over its quota, so it gets an empty response. Its fetch session still advances to the next
            // epoch. The session's record of what was last sent for each partition does not change.
            return throttled(begun.session.filter(|_| begun.incremental)).into();
        };
        if visitor.awaits_restore && outcome.bytes == 0 {
            // Some clients repeat a failed fetch at once, which would slow the restore down.
            clock
                .sleep_until(deadline.min(clock.now() + Duration::from_millis(500)))
                .await;
        }
        let mut throttle_time_ms = 0;
        if context.is_cut_off() {
            visitor.reject_replicated_partitions();
            throttle_time_ms = context.steering_throttle_ms();
        }
        let mut completed = response::build(&mut visitor, begun.session.unwrap_or(0), outcome);
        completed.response.throttle_time_ms = throttle_time_ms;
        Handled::Now(completed)
    }
}

/// Waits until at least `min_bytes` are available to read or the deadline passes, and then reads the records. The
/// result may be smaller than `min_bytes`, because only whole batches within the limits are read. Returns `None` if the
/// client is over its quota.
async fn wait_and_read(
    visitor: &mut Visitor<'_>,
    min_bytes: usize,
    bytes_max: usize,
    mut deadline: Instant,
) -> Option<Outcome> {
    let context = visitor.context;
    let clock = &context.node.env.clock;
    let yields_from = clock.now() + PARKED_UNDER_PRESSURE_MAX;
    let must_yield = async || {
        clock.sleep_until(yields_from).await;
        context.node.budgets.requests.pressure().until_on().await;
    };
    let mut store_deadline = None;
    let live_bytes_max = context
        .quota
        .as_deref()
        .and_then(RequestQuota::live_bytes_max);
    loop {
        visitor
            .refresh(min_bytes.max(live_bytes_max.map_or(0, |bytes| bytes.saturating_add(1))))
            .await;
        // A fetch without partitions returns at once, because clients send such a fetch to close their session.
        let is_urgent =
            |visitor: &Visitor<'_>| visitor.set.is_empty() || !visitor.set.unserved().is_empty();
        let mut until = deadline;
        if is_urgent(visitor) || visitor.set.backlog_bytes() >= min_bytes || clock.now() >= deadline
        {
            let outcome = read_within_quota(visitor, bytes_max).await?;
            let for_store = outcome
                .awaits_store()
                .min(*store_deadline.get_or_insert_with(|| outcome.awaits_store()));
            let for_records = (outcome.bytes == 0 && min_bytes > 0).then_some(deadline);
            match for_store.max(for_records) {
                Some(later) if clock.now() < later && !is_urgent(visitor) => until = later,
                Some(_) | None => return Some(outcome),
            }
        }
        tokio::select! {
            biased;
            () = must_yield(), if yields_from < deadline => deadline = yields_from,
            () = visitor.set.waiter().woken() => {}
            () = context.node.health.until_cut_off(), if yields_from < deadline => deadline = yields_from,
            () = context.until_acls_differ(visitor.acls.as_ref()) => {}
            () = clock.sleep_until(until) => {}
        }
        visitor.has_waited = true;
    }
}

async fn read_within_quota(visitor: &mut Visitor<'_>, bytes_max: usize) -> Option<Outcome> {
    let quota = visitor.context.quota.as_deref();
    let is_live = quota.is_some_and(|quota| quota.admit_live_fetch(visitor.set.backlog_bytes()));
    let allowed_bytes = || match quota {
        Some(quota) if is_live => quota.live_bytes_max(),
        Some(quota) => quota.admit_fetch(),
        None => Some(usize::MAX),
    };
    let outcome = read::read(visitor, bytes_max.min(allowed_bytes()?)).await;
    // Check the quota again, because other fetches of this client may have used it up during the read.
    (outcome.bytes == 0 || allowed_bytes().is_some()).then_some(outcome)
}

/// If other requests are waiting for memory, a fetch stays parked for at most this long. A parked fetch holds the
/// memory reservation of its request, so responding early frees memory.
const PARKED_UNDER_PRESSURE_MAX: Duration = Duration::from_millis(500);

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

fn throttled(session: Option<i32>) -> FetchResponse {
    FetchResponse {
        session_id: session.unwrap_or(0),
        ..FetchResponse::default()
    }
}
