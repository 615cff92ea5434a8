//! openraft's network interface: sends requests and receives responses over a [`Transport`].
//!
//! Implements pre-vote (openraft's default would grant every pre-vote), leadership transfer and pipelined appends.
//! Votes, and appends with entries, get a longer timeout than openraft's, because the receiver syncs before it
//! responds. With openraft's timeout, a member with a slow disk would be sent the same entries again, and would see a
//! new term before it has stored its vote for the previous one. This module also detects a member that runs on a stale
//! copy of its data directory: such a member reports that it lacks entries that it has acknowledged. It is sent a
//! `LostEntries` request and treated as unreachable. A response is compared only with the acknowledgements received
//! before its request was sent, because responses on different connections can be reordered.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_controller::{History, MetadataImage};
use chronik_io::sync::Mutex;
use chronik_types::ClusterId;
use chronik_types::codec::DecodeError;
use chronik_variants::BrokenVariant;
use futures_util::future::{BoxFuture, Either, select};
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt as _};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{Instant as _, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use tokio::sync::watch;

use crate::chunks::{self, Head};
use crate::log::Progress;
use crate::options::RaftTiming;
use crate::reachability::Reachability;
use crate::rpc::{self, AppendRequest, AppendResponse, Envelope, RpcKind};
use crate::snapshots::SnapshotBytes;
use crate::transport::{RpcClass, Transport, TransportError};
use crate::types::{Address, LogId, Member, TypeConfig, Vote};

/// The pause between two attempts to reach a member that does not respond.
const RETRY: Duration = Duration::from_millis(50);
/// The maximum number of appends in flight to one member.
const APPENDS_IN_FLIGHT: usize = 4;

type MetadataSnapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotBytes>;

/// Creates the connections to other members.
#[derive(Clone, Debug)]
pub(crate) struct Network {
    pub(crate) me: Member,
    /// The cluster id, which is known once the cluster is formed.
    pub(crate) cluster_id: Arc<Mutex<Option<ClusterId>>>,
    pub(crate) timing: RaftTiming,
    pub(crate) log: Arc<Progress>,
    pub(crate) image: watch::Receiver<Arc<MetadataImage>>,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) acknowledged: Arc<Mutex<BTreeMap<Member, Acknowledged>>>,
    /// Set while this node is the leader and no majority responds (`node/unanswered.rs`).
    pub(crate) unanswered: Arc<Mutex<Option<Reachability>>>,
}

/// The entries that a member has acknowledged and must still have.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Acknowledged {
    /// The last acknowledged entry that is committed, which no leader can truncate.
    committed: Option<LogId>,
    /// A leader's vote, and the last entry that the member acknowledged to that leader. The same leader never truncates
    /// this entry, even if it is not committed yet.
    by_leader: Option<(Vote, LogId)>,
}

impl Acknowledged {
    /// Returns the last entry that the leader with this vote can expect the member to have. With `None`, returns the
    /// last entry that any leader can expect.
    fn last(&self, leader: Option<Vote>) -> Option<LogId> {
        let by_leader = self.by_leader.filter(|(vote, _)| Some(*vote) == leader);
        self.committed.max(by_leader.map(|(_, last)| last))
    }
}

/// The connection to one member on one channel ([`RpcClass`]).
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    network: Network,
    to: Member,
    address: Address,
    class: RpcClass,
}

impl Network {
    /// Whether a member responds at all, even if later than the heartbeat timeout.
    pub(crate) async fn responds(&self, to: Member, address: &Address) -> bool {
        let class = RpcClass::Heartbeat;
        let nothing = rpc::encode_lost_entries(None);
        let peer = self.peer(to, address, class);
        let requested = peer.call(
            class,
            RpcKind::LostEntries,
            &nothing,
            self.timing.append_timeout,
        );
        requested.await.is_ok()
    }

    /// Requests a member's `History`, the summary of its committed log that is compared to detect forks. Also returns
    /// whether the member is a leader in contact with a majority.
    pub(crate) async fn history_of(
        &self,
        to: Member,
        address: &Address,
    ) -> Option<(History, bool)> {
        let class = RpcClass::Heartbeat;
        let requested = self.peer(to, address, class).call(
            class,
            RpcKind::History,
            &[],
            self.timing.election_max,
        );
        let (history, leads_majority) =
            rpc::decode_history_response(&requested.await.ok()?).ok()?;
        Some((history?, leads_majority))
    }

    fn peer(&self, to: Member, address: &Address, class: RpcClass) -> Peer {
        Peer {
            network: self.clone(),
            to,
            address: address.clone(),
            class,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: Member, node: &Address) -> Peer {
        self.peer(target, node, RpcClass::Append)
    }

    async fn new_heartbeat_client(&mut self, target: Member, node: &Address) -> Peer {
        self.peer(target, node, RpcClass::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: Member, node: &Address) -> Peer {
        self.peer(target, node, RpcClass::Snapshot)
    }
}

impl Peer {
    /// Sends the request at once; the future waits for the response.
    fn call(
        &self,
        class: RpcClass,
        kind: RpcKind,
        body: &[u8],
        timeout: Duration,
    ) -> impl Future<Output = Result<Bytes, RPCError<TypeConfig>>> + Send + use<> {
        let envelope = Envelope {
            cluster_id: *self.network.cluster_id.lock(),
            from: self.network.me,
            to: self.to,
        };
        // Requests carry this node's `History` so that the receiver can detect forked logs. Heartbeats omit it, because
        // they change no log and should stay small.
        let is_heartbeat = (class, kind) == (RpcClass::Heartbeat, RpcKind::Append);
        let history = self
            .network
            .image
            .borrow()
            .history()
            .filter(|_| !is_heartbeat);
        let response = self.network.transport.call(
            &self.to,
            &self.address,
            class,
            kind,
            envelope.seal(history.as_ref(), body),
        );
        async move {
            match tokio::time::timeout(timeout, response).await {
                Ok(Ok(bytes)) => Ok(bytes),
                Ok(Err(error @ TransportError::Unreachable(_))) => Err(unreachable(&error)),
                Ok(Err(error @ TransportError::Interrupted(_))) => {
                    Err(RPCError::Network(NetworkError::new(&error)))
                }
                Err(_elapsed) => Err(RPCError::Network(NetworkError::from_string(format!(
                    "no response within {timeout:?}"
                )))),
            }
        }
    }

    fn append(
        &self,
        request: &AppendRequest,
    ) -> impl Future<Output = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>> + Send + use<>
    {
        let timing = &self.network.timing;
        let is_heartbeat = request.entries.is_empty() && self.class == RpcClass::Heartbeat;
        let (class, timeout) = if is_heartbeat {
            (self.class, timing.heartbeat_timeout())
        } else {
            (RpcClass::Append, timing.append_timeout)
        };
        let before = self.acknowledged(Some(request.vote));
        let response = (!self.is_paused()).then(|| {
            self.call(
                class,
                RpcKind::Append,
                &rpc::encode_append(request),
                timeout,
            )
        });
        let peer = self.clone();
        let previous = request.prev_log_id;
        let last = request.last_log_id();
        let vote = request.vote;
        let committed = request.leader_commit;
        async move {
            let paused = || TransportError::Unreachable("this leader has no majority".to_owned());
            let response = response.ok_or_else(|| unreachable(&paused()))?;
            match rpc::decode_append_response(&response.await?).map_err(malformed)? {
                AppendResponse::Success => {
                    peer.acknowledge(vote, last, committed);
                    Ok(Ok(last))
                }
                AppendResponse::Conflict => {
                    peer.check_lacking(vote, previous, before).await?;
                    let what = "conflict at the start of the log";
                    let log_id =
                        previous.ok_or_else(|| malformed(DecodeError::Invalid { what }))?;
                    Ok(Err(AppendError::Conflict { log_id, hint: None }))
                }
                AppendResponse::HigherVote(higher) => Ok(Err(AppendError::HigherVote(higher))),
            }
        }
    }

    fn is_paused(&self) -> bool {
        let unanswered = self.network.unanswered.lock();
        unanswered
            .as_ref()
            .is_some_and(|voters| voters.pauses(self.to))
    }

    fn acknowledge(&self, vote: Vote, upto: Option<LogId>, committed: Option<LogId>) {
        let Some(upto) = upto else { return };
        let mut acknowledged = self.network.acknowledged.lock();
        let known = acknowledged.entry(self.to).or_default();
        known.committed = known.committed.max(committed.min(Some(upto)));
        let before = known.last(Some(vote)).unwrap_or(upto);
        known.by_leader = Some((vote, before.max(upto)));
    }

    fn acknowledged(&self, leader: Option<Vote>) -> Option<LogId> {
        let acknowledged = self.network.acknowledged.lock();
        acknowledged.get(&self.to)?.last(leader)
    }

    /// Handles a response in which the member reports that it lacks the entry `lacks`. Fails if the member has
    /// acknowledged that entry. `before` is the last entry that the member had acknowledged when the request was sent.
    async fn check_lacking(
        &self,
        leader: Vote,
        lacks: Option<LogId>,
        before: Option<LogId>,
    ) -> Result<(), RPCError<TypeConfig>> {
        let contradicts = |had: &LogId| lacks.is_some_and(|lacks| lacks <= *had);
        self.check(before, self.acknowledged(Some(leader)), contradicts)
            .await
    }

    /// Checks a response that names the member's last entry, like [`Self::check_lacking`].
    async fn check_last(
        &self,
        last: Option<LogId>,
        before: Option<LogId>,
    ) -> Result<(), RPCError<TypeConfig>> {
        self.check(before, self.acknowledged(None), |had| last < Some(*had))
            .await
    }

    async fn check(
        &self,
        before: Option<LogId>,
        now: Option<LogId>,
        contradicts: impl Fn(&LogId) -> bool,
    ) -> Result<(), RPCError<TypeConfig>> {
        match now.filter(&contradicts) {
            None => Ok(()),
            Some(had) if before.as_ref().is_some_and(&contradicts) => {
                Err(self.report_lost_entries(had).await)
            }
            // The member has lost nothing: it acknowledged the entry after this request was sent. Return an error
            // anyway, because openraft would conclude from the outdated response that the member has lost entries.
            Some(_) => Err(RPCError::Network(NetworkError::from_string(
                "a later acknowledgement has overtaken the response",
            ))),
        }
    }

    /// Notifies the member that it has lost the acknowledged entry `had`. Returns an error that makes openraft treat
    /// the member as unreachable.
    async fn report_lost_entries(&self, had: LogId) -> RPCError<TypeConfig> {
        let to = self.to;
        tracing::error!(
            event = "member_lost_entries",
            member = %to,
            "a quorum member lost metadata log entries that it had acknowledged; its data directory is a stale copy, \
             and it is treated as unreachable"
        );
        let notified = self.call(
            RpcClass::Heartbeat,
            RpcKind::LostEntries,
            &rpc::encode_lost_entries(Some(&had)),
            self.network.timing.election_max,
        );
        // The member's process exits on this request, without responding.
        let _ = notified.await;
        unreachable(&TransportError::Unreachable(format!(
            "{to} runs on a stale copy of its data directory"
        )))
    }

    async fn request_vote(
        &self,
        kind: RpcKind,
        request: &VoteRequest<TypeConfig>,
        timeout: Duration,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let body = rpc::encode_vote(request);
        let before = self.acknowledged(None);
        let answer = self.call(RpcClass::Heartbeat, kind, &body, timeout).await?;
        let response = rpc::decode_vote_response(&answer).map_err(malformed)?;
        self.check_last(response.last_log_id, before).await?;
        Ok(response)
    }

    /// Sends the chunks one at a time, each after the response to the previous one. The response to the last chunk
    /// arrives once the snapshot is installed.
    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: MetadataSnapshot,
        option: &RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, RPCError<TypeConfig>> {
        let image = &snapshot.snapshot[..];
        let upto = snapshot.meta.last_log_id;
        let head = Head::new(vote, snapshot.meta, image);
        let timeout = self.network.timing.snapshot_timeout;
        let size = option.snapshot_chunk_size().unwrap_or(image.len()).max(1);
        for (offset, content) in (0..).step_by(size).zip(image.chunks(size)) {
            let body = head.encode(offset, content);
            let class = RpcClass::Snapshot;
            let kind = RpcKind::SnapshotChunk;
            let response = self.call(class, kind, &body, timeout).await?;
            if let Some(voted) = chunks::decode_chunk_response(&response).map_err(malformed)? {
                if voted == vote {
                    self.acknowledge(vote, upto, upto);
                }
                return Ok(SnapshotResponse::new(voted));
            }
        }
        Err(malformed(DecodeError::Invalid {
            what: "response to the last snapshot chunk",
        }))
    }
}

fn unreachable(error: &TransportError) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(error))
}

fn malformed(error: DecodeError) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(&error))
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = SnapshotBytes;

    async fn append_entries(
        &mut self,
        request: AppendRequest,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        self.append(&request).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<
            BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>,
            RPCError<TypeConfig>,
        >,
    >
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        let peer = self.clone();
        // The requests are sent here, in order, and several responses are awaited at a time.
        let responses = input
            .map(move |request| peer.append(&request))
            .buffered(APPENDS_IN_FLIGHT);
        let responses: BoxStream<'s, _> = Box::pin(responses);
        Box::pin(std::future::ready(Ok(responses)))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let timeout = if BrokenVariant::VotesTimeOutEarly.is_active() {
            option.soft_ttl()
        } else {
            self.network.timing.append_timeout
        };
        self.request_vote(RpcKind::Vote, &request, timeout).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        // Skip the pre-vote if this node has just stored a vote. openraft's election timer keeps running while a vote
        // is stored, so on a slow disk it expires right away. This node would then depose the candidate that it has
        // just voted for.
        let stored_at = *self.network.log.vote_stored_at.lock();
        if stored_at.is_some_and(|at| at.elapsed() < self.network.timing.election_min / 2) {
            return Err(RPCError::Network(NetworkError::from_string(
                "this node has just voted",
            )));
        }
        self.request_vote(RpcKind::PreVote, &request, option.soft_ttl())
            .await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: MetadataSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let peer = self.clone();
        let sent = async move { peer.send_snapshot(vote, snapshot, &option).await };
        match select(Box::pin(sent), Box::pin(cancel)).await {
            Either::Left((response, _)) => response.map_err(streaming),
            Either::Right((closed, _)) => Err(StreamingError::Closed(closed)),
        }
    }

    /// Retries at a short, constant interval, so that a returning member catches up at once. The retries do not affect
    /// other members.
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY)))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let body = rpc::encode_transfer(&request);
        let response = self
            .call(
                RpcClass::Heartbeat,
                RpcKind::TransferLeader,
                &body,
                option.soft_ttl(),
            )
            .await?;
        rpc::decode_transfer_response(&response).map_err(malformed)
    }
}

fn streaming(error: RPCError<TypeConfig>) -> StreamingError<TypeConfig> {
    match error {
        RPCError::Timeout(error) => StreamingError::Timeout(error),
        RPCError::Unreachable(error) => StreamingError::Unreachable(error),
        RPCError::Network(error) => StreamingError::Network(error),
        RPCError::RemoteError(error) => match error.source {},
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::TransportFuture;
    use crate::wire;

    /// Member 1's connection to member 2.
    fn member_2(transport: Arc<dyn Transport>, class: RpcClass) -> Peer {
        let network = Network {
            me: Member::from(1),
            cluster_id: Arc::default(),
            timing: RaftTiming::default(),
            log: Arc::default(),
            image: watch::channel(Arc::default()).1,
            transport,
            acknowledged: Arc::default(),
            unanswered: Arc::default(),
        };
        network.peer(Member::from(2), &Address::default(), class)
    }

    /// A transport that records the requests, and fails each of them.
    #[derive(Debug, Default)]
    struct RecordingTransport(Mutex<Vec<RpcKind>>);

    impl Transport for RecordingTransport {
        fn call(
            &self,
            _to: &Member,
            _address: &Address,
            _class: RpcClass,
            kind: RpcKind,
            _message: Bytes,
        ) -> TransportFuture {
            self.0.lock().push(kind);
            let gone = TransportError::Interrupted("gone".to_owned());
            Box::pin(std::future::ready(Err(gone)))
        }
    }

    #[tokio::test]
    async fn a_member_that_lost_acknowledged_entries_is_notified_and_treated_as_unreachable() {
        let recorder = Arc::<RecordingTransport>::default();
        let peer = member_2(
            Arc::<RecordingTransport>::clone(&recorder),
            RpcClass::Append,
        );
        let entry = |index| Some(wire::log_id(1, index));
        let leader = Vote::new(1, Member::from(1));
        let later = Vote::new(2, Member::from(1));
        peer.acknowledge(leader, entry(6), entry(5));
        assert!(peer.check_last(entry(5), entry(5)).await.is_ok());
        assert!(
            peer.check_lacking(leader, entry(7), peer.acknowledged(Some(leader)))
                .await
                .is_ok()
        );
        // A later leader may have truncated the entries that were not committed.
        assert!(
            peer.check_lacking(later, entry(6), peer.acknowledged(Some(later)))
                .await
                .is_ok()
        );
        assert!(recorder.0.lock().is_empty());
        assert!(peer.check_last(entry(4), entry(5)).await.is_err());
        assert!(
            peer.check_lacking(later, entry(5), peer.acknowledged(Some(later)))
                .await
                .is_err()
        );
        assert!(
            peer.check_lacking(leader, entry(6), peer.acknowledged(Some(leader)))
                .await
                .is_err()
        );
        assert_eq!(*recorder.0.lock(), [RpcKind::LostEntries; 3]);
    }

    /// A transport that records the requests, and responds late, as a member with an empty log.
    #[derive(Debug, Default)]
    struct Slow(Mutex<Vec<RpcKind>>);

    impl Transport for Slow {
        fn call(
            &self,
            _to: &Member,
            _address: &Address,
            _class: RpcClass,
            kind: RpcKind,
            _message: Bytes,
        ) -> TransportFuture {
            self.0.lock().push(kind);
            let vote = VoteResponse::new(Vote::new(1, Member::from(1)), None, true);
            let response = match kind {
                RpcKind::Vote => rpc::encode_vote_response(&vote),
                _ => rpc::encode_append_response(&AppendResponse::Conflict),
            };
            Box::pin(async move {
                tokio::task::yield_now().await;
                Ok(response)
            })
        }
    }

    #[tokio::test]
    async fn a_response_that_an_acknowledgement_has_overtaken_is_no_loss_of_entries() {
        let slow = Arc::<Slow>::default();
        let peer = member_2(Arc::<Slow>::clone(&slow), RpcClass::Heartbeat);
        let vote = Vote::new_committed(1, Member::from(1));
        let entry = Some(wire::log_id(1, 3));
        let heartbeat = AppendRequest {
            vote,
            prev_log_id: entry,
            entries: Vec::new(),
            leader_commit: entry,
        };
        let ballot = VoteRequest::new(vote, None);
        let (appended, voted, ()) = tokio::join!(
            biased;
            peer.append(&heartbeat),
            peer.request_vote(RpcKind::Vote, &ballot, Duration::from_secs(60)),
            async { peer.acknowledge(vote, entry, entry) },
        );
        assert!(appended.is_err() && voted.is_err());
        assert_eq!(*slow.0.lock(), [RpcKind::Append, RpcKind::Vote]);

        // The same response to a request that was sent after the acknowledgement means that entries were lost.
        assert!(peer.append(&heartbeat).await.is_err());
        assert_eq!(slow.0.lock().last(), Some(&RpcKind::LostEntries));
    }
}
