//! Produce: v3-v13. Versions from v0 are advertised; see `api_versions`.
//!
//! Batches are validated and appended in request order. The response is sent once the `acks` requirement is met. An
//! error in one partition never fails the other partitions. Upholds invariant I1: success is returned only after the
//! records are as durable as promised. A client may learn of a new topic or leader before this node does. So if this
//! node does not know a partition or does not lead it, the partition is retried once after a metadata read barrier.
//!
//! Version notes: v5 returns the log start offset; v7 allows zstd; v8 adds record errors and error messages (KIP-467);
//! v10 adds leader hints (KIP-951); v11 can return TRANSACTION_ABORTABLE, and v12 adds partitions to a transaction
//! implicitly (KIP-890, see `verification`); v13 uses topic ids (KIP-516).

mod verification;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use chronik_controller::acl::AclOperation;
use chronik_controller::{MetadataImage, TopicImage};
use chronik_protocol::generated::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use chronik_protocol::generated::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
    ProduceResponse, TopicProduceResponse,
};
use chronik_replication::Acks;
use chronik_replication::health::steering::PATIENCE;
use chronik_types::{ErrorCode, Instant, NodeId, PartitionId, TopicId};

use super::access::TopicKey;
use super::{Access, Completed, Context, Handled, Handler, message};
use crate::append::append_batch;
use crate::broker::refused_batches::SequencedBatch;
use crate::replica::error_code::{Failure, may_be_outdated};
use crate::replica::partition::{Committed, CurrentLeader, LeadershipLost};
use crate::replica::validator::{Allowance, AppendRequest, Rejected};
use verification::{Batch, Verified};

/// The index of a topic in the request, and of a partition in that topic.
type RequestIndex = (usize, usize);

const CUT_OFF: &str =
    "This broker has no contact with the controller, and cannot commit to this partition.";

pub(super) struct Produce;

impl Handler for Produce {
    type Request = ProduceRequest;
    const VERSIONS: RangeInclusive<i16> = 3..=13;
    const ACCESS: Access<ProduceRequest> = Access::topics(AclOperation::Write);
    const IS_PIPELINED: bool = true;

    /// Appends every batch; the response follows when the acks are met.
    async fn handle(context: Context, request: ProduceRequest) -> Handled<ProduceResponse> {
        // Backpressure: while the journal is full, the connection reads no further request.
        let space = context
            .unless_cut_off(context.node.replicas.logs().wait_for_journal_space())
            .await;
        let acks = Acks::from_wire(request.acks);
        if let Some(quota) = &context.quota {
            quota.record_produce();
            if acks == Some(Acks::None) {
                quota.exempt_thread_time();
            }
        }
        let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
        // The timeout starts now, and not when the earlier responses on the connection have been sent.
        let deadline = context.node.env.clock.now() + timeout;
        let mut writer = Writer {
            context: &context,
            allowance: Allowance::new(context.node.env.clock.now())
                .with_request_bytes(records_bytes(&request)),
            acks,
            transactional_id: verification::authorized_id(&context, &request),
            verified: Verified::new(),
            hints: BTreeSet::new(),
            waiting: Vec::new(),
            refused: Vec::new(),
            confidence: if space.is_none() {
                LeaderConfidence::Stuck
            } else if context.is_cut_off() {
                LeaderConfidence::Outdated
            } else {
                LeaderConfidence::Current
            },
        };
        let mut response = ProduceResponse {
            responses: writer.topics(&request.topic_data).await,
            ..ProduceResponse::default()
        };
        if !writer.refused.is_empty() && writer.confidence < LeaderConfidence::Rejecting {
            let is_current = context.node.wait_for_read_barrier().await;
            writer.confidence = if is_current {
                LeaderConfidence::Current
            } else {
                LeaderConfidence::Outdated
            };
            writer
                .retry_refused(&request.topic_data, &mut response.responses)
                .await;
        }
        let Writer {
            mut hints, waiting, ..
        } = writer;
        Handled::Later(Box::pin(async move {
            wait(&context, &mut response, waiting, acks, deadline, &mut hints).await;
            response.throttle_time_ms = context.steering_throttle_ms();
            if !hints.is_empty() {
                response.node_endpoints = endpoints(&context, &hints);
            }
            Completed {
                is_sent: acks != Some(Acks::None),
                ..response.into()
            }
        }))
    }
}

fn records_bytes(request: &ProduceRequest) -> usize {
    let batches = request
        .topic_data
        .iter()
        .flat_map(|topic| &topic.partition_data);
    let sizes = batches.filter_map(|data| Some(data.records.as_ref()?.len()));
    sizes.sum()
}

/// A partition of the response whose `acks` are not met yet.
struct Waiting {
    topic: usize,
    partition: usize,
    key: (TopicId, PartitionId),
    committed: Committed,
}

/// Waits until every partition has the requested acks, or until the request times out. If a partition's leader changes
/// during the wait, the new leader is added to `hints`.
async fn wait(
    context: &Context,
    response: &mut ProduceResponse,
    waiting: Vec<Waiting>,
    acks: Option<Acks>,
    deadline: Instant,
    hints: &mut BTreeSet<NodeId>,
) {
    if waiting.is_empty() {
        return;
    }
    let clock = &context.node.env.clock;
    let next_check = || clock.sleep_until(deadline.min(clock.now() + PATIENCE / 2));
    let check = next_check();
    tokio::pin!(check);
    let mut is_expired = false;
    let mut has_waited = false;
    for Waiting {
        topic,
        partition,
        key,
        mut committed,
    } in waiting
    {
        let outcome = loop {
            if is_expired {
                break committed.try_recv().ok();
            }
            if (acks == Some(Acks::All) || has_waited)
                && committed.is_empty()
                && context.should_reject_write(key, Acks::All)
            {
                break Some(Err(LeadershipLost));
            }
            tokio::select! {
                biased;
                outcome = &mut committed => break Some(outcome.unwrap_or(Err(LeadershipLost))),
                () = &mut check => is_expired = clock.now() >= deadline,
            }
            check.set(next_check());
            has_waited = true;
        };
        let answer = &mut response.responses[topic].partition_responses[partition];
        let code = match outcome {
            Some(Ok(())) => continue,
            Some(Err(LeadershipLost)) => {
                let leader = leader_now(context, key).filter(|_| !context.is_cut_off());
                hint(context.version, answer, leader, hints);
                ErrorCode::NotLeaderOrFollower
            }
            None => ErrorCode::RequestTimedOut,
        };
        answer.error_code = code.code();
        answer.base_offset = -1;
        answer.log_append_time_ms = -1;
        answer.log_start_offset = -1;
    }
}

/// The new leader of a partition that this node no longer leads.
fn leader_now(
    context: &Context,
    (topic, partition): (TopicId, PartitionId),
) -> Option<CurrentLeader> {
    match context.node.partition(topic, partition) {
        Ok(held) => held.current_leader(),
        Err(error) => error.current_leader(),
    }
}

/// Adds the leader hint, from version 10 (KIP-951).
fn hint(
    version: i16,
    response: &mut PartitionProduceResponse,
    leader: Option<CurrentLeader>,
    hints: &mut BTreeSet<NodeId>,
) {
    if version >= 10
        && let Some(leader) = leader
        && let Some(node) = leader.node
    {
        response.current_leader = LeaderIdAndEpoch {
            leader_id: node.get(),
            leader_epoch: leader.epoch.get(),
        };
        hints.insert(node);
    }
}

struct Writer<'a> {
    context: &'a Context,
    allowance: Allowance,
    acks: Option<Acks>,
    /// The request's transactional id, or the error from authorizing it. It is `Ok(None)` for a non-transactional
    /// request.
    transactional_id: Result<Option<&'a str>, ErrorCode>,
    verified: Verified,
    /// The nodes that the response names in leader hints. The response must also list their endpoints.
    hints: BTreeSet<NodeId>,
    waiting: Vec<Waiting>,
    /// The partitions whose errors may be due to outdated metadata.
    refused: Vec<RequestIndex>,
    confidence: LeaderConfidence,
}

/// How confident this node is that it is still the leader, ordered from most to least confident.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LeaderConfidence {
    Current,
    /// The node's metadata may be outdated, so another node may be the leader.
    Outdated,
    /// The node is cut off from the controller, and has refused a batch for that reason. Retrying after a metadata read
    /// barrier would not help.
    Rejecting,
    /// The node is cut off from the controller, and the request cannot proceed: either the journal has no space, or the
    /// transaction coordinator has not verified the batches. All batches of the request are refused.
    Stuck,
}

impl Writer<'_> {
    async fn topics(&mut self, topics: &[TopicProduceData]) -> Vec<TopicProduceResponse> {
        let image = self.context.node.image();
        let found: Vec<_> = topics.iter().map(|t| self.resolve(&image, t)).collect();
        let request_indexes = found.iter().enumerate().flat_map(|(index, found)| {
            (0..topics[index].partition_data.len()).map(move |number| ((index, number), *found))
        });
        let batches = self.transactional_batches(topics, request_indexes);
        self.verify(batches).await;
        let mut responses = Vec::with_capacity(topics.len());
        for (index, (topic, found)) in topics.iter().zip(found).enumerate() {
            let mut partition_responses = Vec::with_capacity(topic.partition_data.len());
            for number in 0..topic.partition_data.len() {
                partition_responses.push(self.partition(found, (index, number), topic).await);
            }
            responses.push(TopicProduceResponse {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partition_responses,
            });
        }
        responses
    }

    /// Retries the refused partitions with the current metadata.
    async fn retry_refused(
        &mut self,
        topics: &[TopicProduceData],
        responses: &mut [TopicProduceResponse],
    ) {
        let image = self.context.node.image();
        // Clear the leader hints. At this point every hint comes from a refused partition, and those partitions are
        // about to be retried.
        self.hints.clear();
        let refused: Vec<_> = std::mem::take(&mut self.refused)
            .into_iter()
            .map(|request_index| {
                (
                    request_index,
                    self.resolve(&image, &topics[request_index.0]),
                )
            })
            .collect();
        let batches = self.transactional_batches(topics, refused.iter().copied());
        self.verify(batches).await;
        for ((index, number), found) in refused {
            responses[index].partition_responses[number] =
                self.partition(found, (index, number), &topics[index]).await;
        }
    }

    /// Returns the batches to verify. There are none unless the request is valid and has a transactional id.
    fn transactional_batches<'t, 'i>(
        &self,
        topics: &'t [TopicProduceData],
        request_indexes: impl Iterator<Item = (RequestIndex, Result<&'i TopicImage, ErrorCode>)>,
    ) -> Vec<Batch<'t>> {
        if !matches!(self.transactional_id, Ok(Some(_))) || self.acks.is_none() {
            return Vec::new();
        }
        let batches = request_indexes.filter_map(|(request_index, found)| {
            let data = &topics[request_index.0].partition_data[request_index.1];
            Some((request_index, found.ok()?.id, data))
        });
        batches.collect()
    }

    async fn verify(&mut self, batches: Vec<Batch<'_>>) {
        if let Ok(Some(id)) = self.transactional_id {
            // Box the future, so that it does not enlarge the future of every non-transactional request.
            let verified = self
                .context
                .unless_cut_off(Box::pin(verification::verify(self.context, id, batches)))
                .await;
            // If this node is cut off from the controller, ignore a failed verification. The failure may have come from
            // a transaction coordinator that has since been replaced. The request is marked as `Stuck` instead.
            let verified = verified.filter(|verified| {
                verified.values().all(Result::is_ok) || !self.context.is_cut_off()
            });
            if verified.is_none() {
                self.confidence = LeaderConfidence::Stuck;
            }
            self.verified = verified.unwrap_or_default();
        }
    }

    /// Finds the topic, and checks that the client may write to it.
    fn resolve<'i>(
        &self,
        image: &'i MetadataImage,
        topic: &TopicProduceData,
    ) -> Result<&'i TopicImage, ErrorCode> {
        self.transactional_id?;
        let key = TopicKey::new(self.context.version >= 13, &topic.name, topic.topic_id);
        let found = self.context.resolve_topic(image, key)?;
        if (found.name.is_internal() && !self.is_admin()) || image.is_registry_topic(found) {
            return Err(ErrorCode::InvalidTopicException);
        }
        Ok(found)
    }

    /// Whether the producer can recover from OUT_OF_ORDER_SEQUENCE_NUMBER. Since Kafka 2.5, the non-transactional Java
    /// producer recovers by bumping its epoch and resending its batches (KIP-360). The software version that a client
    /// reports is unreliable, because vendors number their releases differently. This method therefore checks for
    /// Produce v9 or later, which came with Kafka 2.8.
    fn can_restart_sequences(&self) -> bool {
        let software = self.context.connection.software.get();
        self.transactional_id == Ok(None)
            && self.context.version >= 9
            && software.is_some_and(|(name, _)| name == "apache-kafka-java")
    }

    /// Whether the client uses the admin client id. A write to an internal topic requires this client id in addition to
    /// the WRITE permission.
    fn is_admin(&self) -> bool {
        self.context.client_id.as_deref() == Some("__admin_client")
    }

    async fn partition(
        &mut self,
        found: Result<&TopicImage, ErrorCode>,
        request_index: RequestIndex,
        topic: &TopicProduceData,
    ) -> PartitionProduceResponse {
        let node = &*self.context.node;
        let data = &topic.partition_data[request_index.1];
        let sequenced = data.records.as_deref().and_then(|records| {
            let named = (&*topic.name, topic.topic_id);
            SequencedBatch::of(named, PartitionId::new(data.index), records)
                .map(|batch| batch.restartable(self.can_restart_sequences()))
        });
        let response = match found {
            // Return early, so that this refusal is not recorded for the batch's producer id. If it were recorded, an
            // unauthorized client could disturb another producer by sending batches with that producer's id.
            Err(
                code @ (ErrorCode::TopicAuthorizationFailed
                | ErrorCode::TransactionalIdAuthorizationFailed),
            ) => {
                return failed(data.index, code, None);
            }
            Err(code) => failed(data.index, code, None),
            Ok(found) if self.acks.is_none() => {
                failed(data.index, illegal_acks(found, data.index), None)
            }
            Ok(found) => self.append(found.id, request_index, data, sequenced).await,
        };
        if let Some(batch) = sequenced
            && let Some(code) = ErrorCode::from_code(response.error_code)
        {
            let now = node.env.clock.now();
            node.refusals.batches.record(&batch, code, now);
        }
        if may_be_outdated(response.error_code) {
            self.refused.push(request_index);
        }
        response
    }

    async fn append(
        &mut self,
        topic: TopicId,
        (topic_index, partition_index): RequestIndex,
        data: &PartitionProduceData,
        sequenced: Option<SequencedBatch>,
    ) -> PartitionProduceResponse {
        let number = PartitionId::new(data.index);
        if self.confidence == LeaderConfidence::Stuck {
            self.context.note_stuck_write();
        }
        if self.confidence == LeaderConfidence::Stuck
            || self
                .context
                .should_reject_write((topic, number), self.acks.unwrap_or(Acks::All))
        {
            self.confidence = self.confidence.max(LeaderConfidence::Rejecting);
            return failed(
                data.index,
                ErrorCode::NotLeaderOrFollower,
                Some(CUT_OFF.to_owned()),
            );
        }
        let guard = match self
            .verified
            .remove(&(topic_index, partition_index))
            .transpose()
        {
            Ok(guard) => guard,
            Err(rejected) => return self.rejected(data.index, &rejected),
        };
        let node = &self.context.node;
        let done = append_batch(
            node,
            &node.registry,
            &mut self.allowance,
            AppendRequest {
                topic,
                partition: number,
                acks: self.acks.unwrap_or(Acks::All),
                version: self.context.version,
                has_transactional_id: matches!(self.transactional_id, Ok(Some(_))),
                is_from_client: true,
                records: data.records.clone().unwrap_or_default(),
            },
            sequenced,
            guard,
        );
        match done.await {
            Ok(append) => {
                self.context.note_batch(
                    (topic, number),
                    data.records.as_deref().unwrap_or_default(),
                    &append.appended,
                );
                if let Some(committed) = append.committed {
                    self.waiting.push(Waiting {
                        topic: topic_index,
                        partition: partition_index,
                        key: (topic, number),
                        committed,
                    });
                }
                PartitionProduceResponse {
                    index: data.index,
                    base_offset: append.appended.base_offset.get(),
                    log_append_time_ms: append
                        .appended
                        .log_append_time
                        .map_or(-1, |time| time.as_millis()),
                    log_start_offset: append.appended.log_start.get(),
                    ..PartitionProduceResponse::default()
                }
            }
            Err(rejected) => {
                self.context.note_refused_batch(
                    (topic, number),
                    data.records.as_deref().unwrap_or_default(),
                    &rejected,
                );
                self.rejected(data.index, &rejected)
            }
        }
    }

    fn rejected(&mut self, index: i32, rejected: &Rejected) -> PartitionProduceResponse {
        let Failure { code, text } = match Failure::from(rejected) {
            // If this node's metadata may be outdated, return NOT_LEADER_OR_FOLLOWER instead. The real cause may be
            // that another node is the leader, and producers treat OUT_OF_ORDER_SEQUENCE_NUMBER as fatal.
            Failure {
                code: ErrorCode::OutOfOrderSequenceNumber,
                ..
            } if self.confidence != LeaderConfidence::Current => Failure {
                code: ErrorCode::NotLeaderOrFollower,
                text: None,
            },
            failure => failure,
        };
        let mut response = failed(index, code, text);
        if self.context.version >= 8 {
            response.record_errors = record_errors(rejected);
        }
        if code == ErrorCode::NotLeaderOrFollower {
            let leader = rejected.current_leader();
            hint(self.context.version, &mut response, leader, &mut self.hints);
        }
        response
    }
}

fn record_errors(rejected: &Rejected) -> Vec<BatchIndexAndErrorMessage> {
    let errors = rejected.record_errors().iter();
    errors
        .map(|error| BatchIndexAndErrorMessage {
            batch_index: error.index,
            batch_index_error_message: Some(error.message.as_str().into()),
        })
        .collect()
}

/// Returns a partition's error for a request with an invalid `acks` value. UNKNOWN_TOPIC_OR_PARTITION takes precedence
/// over INVALID_REQUIRED_ACKS.
fn illegal_acks(topic: &TopicImage, partition: i32) -> ErrorCode {
    match topic.partition(PartitionId::new(partition)) {
        Some(_) => ErrorCode::InvalidRequiredAcks,
        None => ErrorCode::UnknownTopicOrPartition,
    }
}

fn failed(index: i32, code: ErrorCode, text: Option<String>) -> PartitionProduceResponse {
    PartitionProduceResponse {
        index,
        error_code: code.code(),
        base_offset: -1,
        log_append_time_ms: -1,
        log_start_offset: -1,
        error_message: message(text),
        ..PartitionProduceResponse::default()
    }
}

fn endpoints(context: &Context, hints: &BTreeSet<NodeId>) -> Vec<NodeEndpoint> {
    let image = context.node.image();
    let listener = &context.connection.listener;
    hints
        .iter()
        .filter_map(|node| {
            let broker = context.node.broker(&image, *node, listener)?;
            Some(NodeEndpoint {
                node_id: broker.node.get(),
                host: broker.host.into(),
                port: i32::from(broker.port),
                rack: broker.rack.map(Into::into),
            })
        })
        .collect()
}
