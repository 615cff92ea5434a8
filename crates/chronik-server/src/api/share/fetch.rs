//! ShareFetch: v1-v2. Acknowledges records, and acquires more records for a member of a share group.
//!
//! Behaviour: the node responds as soon as it has acquired any record, regardless of `min_bytes`. Before the response
//! is sent, the acknowledgements and the new acquisition are stored together, in one snapshot of the share partition's
//! state. If the coordinator is unavailable, the response is empty and has no error, because clients treat a
//! coordinator error in a fetch as fatal. A client over its quota acquires nothing. Version notes: v2 adds an exact
//! record limit (KIP-1206), and can renew locks (KIP-1222).

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::acl::AclOperation;
use chronik_coordinator::{Acknowledgement, AcquireLimit, Refusal};
use chronik_protocol::FailureReason;
use chronik_protocol::generated::share_fetch_response::{
    AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchableTopicResponse,
};
use chronik_protocol::generated::{ShareFetchRequest, ShareFetchResponse as Response};
use chronik_security::quota::RequestQuota;
use chronik_types::{ErrorCode, Instant, PartitionId, TopicId};

use super::super::{Access, Completed, Context, Handled, Handler};
use super::{Exchange, FINAL_EPOCH};
use crate::replica::error_code::may_be_outdated;
use crate::replica::partition::FetchWaiter;
use crate::share::{PartitionKey, SharePartition, Wanted};
use crate::telemetry::clients::Direction;

/// The pause before another attempt to load a partition's state.
const LOAD_RETRY: Duration = Duration::from_millis(100);
/// If other requests are waiting for memory, a fetch stays parked for at most this long. A parked fetch holds the
/// memory reservation of its request, so responding early frees memory.
const PARKED_UNDER_PRESSURE_MAX: Duration = Duration::from_millis(500);
/// The acquire mode in which `max_records` is an exact limit, even if that means acquiring only part of a batch.
const RECORD_LIMIT: i8 = 1;

pub(in crate::api) struct ShareFetch;

impl Handler for ShareFetch {
    type Request = ShareFetchRequest;
    const VERSIONS: RangeInclusive<i16> = 1..=2;
    const ACCESS: Access<Self::Request> =
        Access::groups(AclOperation::Read).and_topics(AclOperation::Read);

    async fn handle(context: Context, request: Self::Request) -> Handled<Response> {
        match fetch(&context, request).await {
            Ok(completed) => Handled::Now(completed),
            Err(refusal) => Response {
                error_code: refusal.code.code(),
                error_message: refusal.text(),
                ..Response::default()
            }
            .into(),
        }
    }
}

async fn fetch(
    context: &Context,
    request: ShareFetchRequest,
) -> Result<Completed<Response>, Refusal> {
    let mut exchange = Exchange::begin(
        context,
        request.group_id.as_ref(),
        request.member_id.as_ref(),
    )
    .await?;
    validate(&request).map_err(|why| Refusal::new(ErrorCode::InvalidRequest, why))?;
    let node = &context.node;
    let epoch = request.share_session_epoch;
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    let deadline =
        node.env.clock.now() + wait.min(node.config.connection_idle_max.unwrap_or(Duration::MAX));
    let key = |topic, index| (TopicId::new(topic), PartitionId::new(index));
    let named = request.topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(move |partition| key(topic.topic_id, partition.partition_index))
    });
    let named: Vec<PartitionKey> = named.collect();
    super::check_distinct(named.iter().copied())?;
    let forgotten = request.forgotten_topics_data.iter();
    let forgotten = forgotten.flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(move |index| key(topic.topic_id, *index))
    });
    let session = exchange.use_session(epoch, &named, &forgotten.collect::<Vec<_>>());
    if session == Err(ErrorCode::ShareSessionLimitReached) {
        // Delay the error, because clients retry it at once.
        node.env
            .clock
            .sleep_until(deadline.min(node.env.clock.now() + PARKED_UNDER_PRESSURE_MAX))
            .await;
    }
    let session = session?;
    for (key, _) in session.iter().filter(|(_, is_new)| *is_new) {
        if let Some(partition) = exchange.group.partition(*key) {
            partition.require_save();
        }
    }
    let partitions = request
        .topics
        .into_iter()
        .flat_map(|topic| topic.partitions);
    for (key, partition) in named.into_iter().zip(partitions) {
        let batches = partition
            .acknowledgement_batches
            .into_iter()
            .map(|batch| Acknowledgement {
                first: batch.first_offset,
                last: batch.last_offset,
                types: batch.acknowledge_types,
                reason: FailureReason::from_code(batch.failure_reason),
                is_unattempted: batch.is_unattempted,
            });
        let batches: Vec<_> = batches.collect();
        exchange.results.entry(key).or_default();
        if !batches.is_empty() {
            exchange.acknowledge(key, &batches, request.is_renew_ack);
        }
    }
    let quota = context.quota.as_deref();
    let allowed = quota.map_or(Some(usize::MAX), RequestQuota::admit_fetch);
    let limit = node
        .config
        .fetch_bytes_max
        .min(node.budgets.fetch_bytes_max());
    let mut wanted = Wanted {
        limit: AcquireLimit {
            records: i64::from(request.max_records),
            is_exact: request.share_acquire_mode == RECORD_LIMIT,
        },
        bytes: usize::try_from(request.max_bytes)
            .unwrap_or(0)
            .min(limit)
            .min(allowed.unwrap_or(0)),
        held: None,
    };
    if epoch == FINAL_EPOCH {
        exchange.release_all();
    } else if wanted.limit.records > 0 && allowed.is_some() && !session.is_empty() {
        exchange
            .wait_for_records(&session, &mut wanted, deadline)
            .await;
        if context.is_cut_off() {
            exchange.reject_replicated_partitions(&session, wanted.held.is_some());
        }
    }
    exchange.save().await;
    Ok(Completed {
        held: wanted.held,
        ..respond(exchange).into()
    })
}

fn validate(request: &ShareFetchRequest) -> Result<(), &'static str> {
    let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    let limits = [
        request.max_bytes,
        request.min_bytes,
        request.max_records,
        request.max_wait_ms,
    ];
    if request.share_session_epoch == 0
        && partitions.any(|partition| !partition.acknowledgement_batches.is_empty())
    {
        Err("A request that opens a share session can't have acknowledgements.")
    } else if request.is_renew_ack && limits != [0; 4] {
        Err("A renewal must have 0 as MaxBytes, MinBytes, MaxRecords and MaxWaitMs.")
    } else if !(0..=RECORD_LIMIT).contains(&request.share_acquire_mode) {
        Err("ShareAcquireMode is invalid.")
    } else {
        Ok(())
    }
}

impl Exchange<'_> {
    /// Moves the consumer to another broker when this node is cut off from the controller. If the fetch got no records,
    /// this method fails the session's replicated partitions with NOT_LEADER_OR_FOLLOWER.
    fn reject_replicated_partitions(
        &mut self,
        session: &[(PartitionKey, bool)],
        has_records: bool,
    ) {
        let keys: Vec<_> = session
            .iter()
            .map(|(key, _)| *key)
            .filter(|key| self.context.is_replicated(*key))
            .collect();
        if self
            .context
            .should_reject_fetch(has_records || keys.is_empty())
        {
            for key in keys {
                self.results
                    .entry(key)
                    .or_default()
                    .fetch_error
                    .get_or_insert(ErrorCode::NotLeaderOrFollower);
            }
        }
    }

    /// Acquires records from the session's partitions. Returns once it has records or an error, or at the deadline.
    async fn wait_for_records(
        &mut self,
        session: &[(PartitionKey, bool)],
        wanted: &mut Wanted,
        mut deadline: Instant,
    ) {
        let node = &self.context.node;
        let clock = &self.context.node.env.clock;
        let is_outdated = |(key, _): &(_, bool)| {
            self.resolve(*key)
                .is_err_and(|(code, _)| may_be_outdated(code.code()))
        };
        if session.iter().any(|entry| entry.1 && is_outdated(entry)) {
            // Catch up with the metadata log, because the client may have learned of a new topic or leader before this
            // node.
            node.wait_for_read_barrier().await;
        }
        if !self.unsaved.is_empty() {
            // This request's acknowledgements may have woken the parked fetches of other members. Let those fetches
            // acquire records first, because they have waited longer.
            tokio::task::yield_now().await;
        }
        let yields_from = clock.now() + PARKED_UNDER_PRESSURE_MAX;
        while self.has_session() {
            let (partitions, mut is_complete) = self.load(session).await;
            // A partition's state may have been replaced after this request acknowledged records in the old state. Skip
            // such a partition in this pass. A request saves only one snapshot per partition, so the acknowledgements
            // in the old state must be saved before records are acquired from the new state.
            let (replaced, partitions): (Vec<_>, Vec<_>) =
                partitions.into_iter().partition(|new| {
                    let unsaved = self.unsaved.get(&new.key());
                    unsaved.is_some_and(|unsaved| !Arc::ptr_eq(&unsaved.partition, new))
                });
            is_complete &= replaced.is_empty();
            let waiter = Arc::new(FetchWaiter::default());
            let _parked: Vec<_> = partitions
                .iter()
                .map(|partition| partition.park(&waiter))
                .collect();
            self.acquire(partitions, wanted, deadline).await;
            let has_error = self
                .results
                .values()
                .any(|result| result.fetch_error.is_some());
            if wanted.held.is_some() || has_error || clock.now() >= deadline {
                return;
            }
            self.save().await;
            let until = if is_complete {
                deadline
            } else {
                deadline.min(clock.now() + LOAD_RETRY)
            };
            let must_yield = async {
                clock.sleep_until(yields_from).await;
                node.budgets.requests.pressure().until_on().await;
            };
            tokio::select! {
                biased;
                () = waiter.woken() => {}
                () = clock.sleep_until(until) => {}
                () = must_yield, if yields_from < deadline => deadline = yields_from,
            }
            self.config = self.group.config(node);
        }
    }

    /// Returns the share states of the session's partitions, and loads them if necessary. A partition is included only
    /// if this node leads it and the client may read it. The returned flag is false if some states are not loaded yet.
    async fn load(&mut self, session: &[(PartitionKey, bool)]) -> (Vec<Arc<SharePartition>>, bool) {
        let mut loaded = Vec::new();
        let mut missing = Vec::new();
        // Authorize again, because a permission may be revoked while the fetch is parked.
        let allowed = self
            .context
            .authorize_group(&self.group.id)
            .map_err(|code| (code, None));
        for (key, _) in session {
            match (
                allowed.and_then(|()| self.resolve(*key)),
                self.group.partition(*key),
            ) {
                (Ok(_), Some(partition)) => loaded.push(partition),
                (Ok(log), None) => missing.push(log),
                (Err((code, leader)), _) => {
                    let result = self.results.entry(*key).or_default();
                    result.fetch_error = Some(code);
                    result.leader = leader;
                }
            }
        }
        let expected = loaded.len() + missing.len();
        if !missing.is_empty() {
            let node = &self.context.node;
            for (log, code) in Box::pin(node.shares.load(&self.group, &self.config, &missing)).await
            {
                self.results.entry(log.key()).or_default().fetch_error = Some(code);
            }
            loaded.extend(
                missing
                    .iter()
                    .filter_map(|log| self.group.partition(log.key())),
            );
        }
        let is_complete = loaded.len() == expected;
        (loaded, is_complete)
    }

    async fn acquire(
        &mut self,
        mut partitions: Vec<Arc<SharePartition>>,
        wanted: &mut Wanted,
        deadline: Instant,
    ) {
        let node = &self.context.node;
        // The partition that has waited longest comes first, so that none is starved.
        // A rotation by request count could fall into step with a client's pattern of fetches and acknowledgements.
        partitions.sort_by_cached_key(|partition| partition.last_turn());
        for partition in partitions {
            // The configuration is read again, because an outdated one would turn key order off.
            self.config = self.group.config(node);
            partition.touch(&node.shares, &self.config);
            if wanted.is_satisfied() {
                continue;
            }
            match partition
                .acquire(&node.shares, (&self.member, &self.config), wanted, deadline)
                .await
            {
                Ok(None) => {}
                Ok(Some(acquisition)) => {
                    partition.log.traffic.fetched(acquisition.batches.len());
                    self.context.count_bytes(
                        partition.log.key().0,
                        Direction::Read,
                        acquisition.batches.len(),
                    );
                    self.results.entry(partition.key()).or_default().acquisition =
                        Some(acquisition);
                    self.needs_save(partition);
                }
                Err(code) => {
                    self.results.entry(partition.key()).or_default().fetch_error = Some(code)
                }
            }
        }
    }
}

fn respond(exchange: Exchange<'_>) -> Response {
    let context = exchange.context;
    let mut bytes = 0;
    let group = Arc::clone(&exchange.group);
    let leaders = exchange.leaders().into_iter().map(|broker| NodeEndpoint {
        node_id: broker.node.get(),
        host: broker.host.into(),
        port: i32::from(broker.port),
        rack: broker.rack.map(Into::into),
    });
    let mut response = Response {
        acquisition_lock_timeout_ms: exchange.lock_duration_ms(),
        node_endpoints: leaders.collect(),
        ..Response::default()
    };
    for ((topic, index), result) in exchange.results {
        let (leader_id, leader_epoch) = result.leader_and_epoch();
        let mut data = PartitionData {
            partition_index: index.get(),
            error_code: result.fetch_error.map_or(0, ErrorCode::code),
            acknowledge_error_code: result.acknowledge_code(),
            acknowledge_error_message: result.acknowledge_error.as_ref().and_then(Refusal::text),
            current_leader: LeaderIdAndEpoch {
                leader_id,
                leader_epoch,
            },
            ..PartitionData::default()
        };
        if let Some(acquisition) = result.acquisition {
            context.node.shares.count_delivered(&group.id, &acquisition);
            bytes += acquisition.batches.len();
            let acquired = acquisition.acquired.iter().map(|records| AcquiredRecords {
                first_offset: records.offsets.start,
                last_offset: records.offsets.end - 1,
                delivery_count: records.count,
            });
            data.acquired_records = acquired.collect();
            data.records = acquisition.batches;
        }
        let topics = &mut response.responses;
        match topics
            .last_mut()
            .filter(|last| last.topic_id == topic.get())
        {
            Some(last) => last.partitions.push(data),
            None => topics.push(ShareFetchableTopicResponse {
                topic_id: topic.get(),
                partitions: vec![data],
            }),
        }
    }
    context.node.metrics.fetched(bytes);
    if let Some(quota) = &context.quota {
        quota.record_fetch(bytes);
    }
    response
}
