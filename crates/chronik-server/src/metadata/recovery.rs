//! Recovers the metadata quorum after a majority of the voters is lost. Runs on the surviving node that the operator
//! has chosen.
//!
//! ```text
//! survey all members ─(no majority)─► survey again ─(no majority, no leader, this log is longest)─► plan
//!   ─► reserve the survivors ─► force the new quorum
//! ```
//! The new voters are this node and the surviving voters. Each survivor is reserved for this
//! node's recovery, so that two survivors cannot run a recovery at the same time.
//! Out of scope: the metadata changes (`chronik-controller`), and keeping the old voters out (`lost_voters`).

mod survey;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_controller::{MetadataImage, QuorumRecovery, RecoveryPlan};
use chronik_io::Clock;
use chronik_io::sync::Mutex;
use chronik_raft::{ForcedQuorum, Member, QuorumState, RaftNode, TransportError};
use chronik_types::{AnyError, CollectBTree, Instant, LogIndex, NodeId};

pub(crate) use self::survey::Refusal;
use self::survey::Report;
use crate::metadata::quorum::address_of;
use crate::peer::{Channel, PeerApiKey, Peers};

/// How long a member may take to respond; longer than a connection attempt.
const RESPONSE_MAX: Duration = Duration::from_secs(3);
/// A leader counts as alive if a member has had contact with it within this time. A recovery surveys the members twice,
/// and this is also the time between the two surveys.
const LEADER_SILENCE: Duration = Duration::from_secs(1);
/// How long a survivor stays reserved for one node's recovery.
const RESERVED_FOR: Duration = Duration::from_secs(15);

/// Runs a recovery of the metadata quorum on this node, or takes part in another node's recovery.
pub(crate) struct Recovery {
    clock: Clock,
    raft: RaftNode,
    peers: Arc<Peers>,
    /// The node that has reserved this node for its recovery, and the time at which the reservation expires.
    reserved: Mutex<Option<(NodeId, Instant)>>,
    /// Held while this node surveys or recovers.
    running: tokio::sync::Mutex<()>,
}

/// The result of a recovery, or the planned result of a dry run.
pub(crate) struct Outcome {
    /// The quorum before the recovery, as this node saw it.
    pub(crate) before: QuorumState,
    pub(crate) voters: BTreeSet<Member>,
    pub(crate) lost_voters: BTreeSet<Member>,
    /// The observers (non-voting members) that did not respond.
    pub(crate) silent_observers: BTreeSet<Member>,
    /// The index of the recovery in the metadata log; `None` after a dry run.
    pub(crate) recorded_at: Option<LogIndex>,
    /// The recovery plan. Its `records` are empty, because they are moved out to be written to the metadata log.
    pub(crate) plan: RecoveryPlan,
}

impl Recovery {
    pub(crate) fn new(clock: Clock, raft: RaftNode, peers: Arc<Peers>) -> Self {
        Self {
            clock,
            raft,
            peers,
            reserved: Mutex::default(),
            running: tokio::sync::Mutex::default(),
        }
    }

    /// Recovers the quorum, or only plans it. The new voters elect a controller afterwards.
    pub(crate) async fn run(&self, is_dry_run: bool) -> Result<Outcome, Refusal> {
        let me = self.raft.member();
        let _running = self.running.lock().await;
        if self.raft.image_of_whole_log().cluster_id().is_none() {
            return Err(Refusal::NoMetadata);
        }
        // The members are surveyed twice, for two reasons. It takes time to notice that a leader is dead. And a single
        // failed connection must not make a live voter count as lost, because the recovery would then discard that
        // voter's data.
        let again = self.clock.now() + LEADER_SILENCE;
        self.survey().await?;
        self.clock.sleep_until(again).await;
        let reports = self.survey().await?;
        survey::check(me, &reports)?;
        let image = self.raft.image_of_whole_log();
        let mut outcome = self.plan(&image, &reports);
        let records = std::mem::take(&mut outcome.plan.records);
        if is_dry_run {
            return Ok(outcome);
        }
        self.reserve(&reports).await?;
        let members = outcome.before.members.iter();
        let members = members.filter(|m| !outcome.lost_voters.contains(&m.member));
        let mut members: BTreeMap<_, _> = members
            .map(|m| (m.member, m.address.clone()))
            .collect_btree();
        members.entry(me).or_default();
        let forced = self.raft.force_quorum(ForcedQuorum {
            image,
            records,
            voters: outcome.voters.clone(),
            members,
        });
        let failed = |error: chronik_raft::MembershipError| Refusal::Failed(error.to_string());
        outcome.recorded_at = Some(forced.await.map_err(failed)?);
        Ok(outcome)
    }

    fn plan(&self, image: &MetadataImage, reports: &BTreeMap<Member, Report>) -> Outcome {
        let me = self.raft.member();
        let before = self.raft.metrics();
        let members = |is_voter: bool, has_responded: bool| -> BTreeSet<Member> {
            let members = before.members.iter().filter(|m| m.voter == is_voter);
            let members = members.map(|m| m.member);
            let members = members.filter(|m| reports.contains_key(m) == has_responded);
            members.collect_btree()
        };
        let mut voters = members(true, true);
        let lost_voters = members(true, false);
        voters.insert(me);
        let ids = |member: &Member| (member.node_id, member.directory_id);
        let mark = QuorumRecovery {
            node: me.node_id,
            time: self.clock.wall(),
            last_index: image.applied().unwrap_or_default(),
            lost_voters: lost_voters.iter().map(ids).collect_btree(),
        };
        Outcome {
            voters,
            lost_voters,
            recorded_at: None,
            silent_observers: members(false, false),
            plan: RecoveryPlan::new(image, mark, &reports.keys().map(ids).collect_btree()),
            before,
        }
    }

    /// Collects the reports of this node and of all members that respond. Refuses the recovery if these members form a
    /// majority.
    async fn survey(&self) -> Result<BTreeMap<Member, Report>, Refusal> {
        let mut reports = BTreeMap::new();
        for (member, response) in self.call_members(PeerApiKey::Survey, |_| true).await {
            match response {
                Ok(body) => {
                    // The report is ignored if it comes from a different member than expected. That happens if the node
                    // was restarted with another data directory.
                    let report = Report::decode(&body).ok().filter(|r| r.member == member);
                    reports.extend(report.map(|report| (member, report)));
                }
                Err(error) if survey::is_unknown_request(&error) => {
                    return Err(Refusal::OlderVersion(member.node_id));
                }
                Err(_) => {}
            }
        }
        reports.insert(self.raft.member(), self.report());
        let responding = reports.keys().copied().collect_btree();
        if self.raft.is_majority(&responding) {
            return Err(Refusal::MajorityResponds(responding));
        }
        Ok(reports)
    }

    async fn reserve(&self, survivors: &BTreeMap<Member, Report>) -> Result<(), Refusal> {
        let me = self.raft.member().node_id;
        let own = self.reserve_for(me);
        own.map_err(|why| Refusal::NotReserved(me, why.to_string()))?;
        let is_survivor = |member: &Member| survivors.contains_key(member);
        let responses = self.call_members(PeerApiKey::ReserveRecovery, is_survivor);
        for (member, response) in responses.await {
            response.map_err(|error| Refusal::NotReserved(member.node_id, error.to_string()))?;
        }
        Ok(())
    }

    /// Sends an empty request to every other member that `is_chosen` accepts, concurrently.
    async fn call_members(
        &self,
        key: PeerApiKey,
        is_chosen: impl Fn(&Member) -> bool,
    ) -> Vec<(Member, Result<Bytes, TransportError>)> {
        let me = self.raft.member();
        let channel = Channel::Control;
        let members = self.raft.metrics().members;
        let calls: Vec<_> = members
            .iter()
            .filter(|m| m.member.node_id != me.node_id && is_chosen(&m.member))
            .map(|m| {
                let node = m.member.node_id;
                let address = address_of(m, &self.peers);
                let call = self.peers.call(node, &address, channel, key, Bytes::new());
                (m.member, call)
            })
            .collect();
        let deadline = self.clock.now() + RESPONSE_MAX;
        let mut responses = Vec::new();
        for (member, call) in calls {
            let response = tokio::select! {
                biased;
                response = call => response,
                () = self.clock.sleep_until(deadline) => {
                    self.peers.hang_up(member.node_id, channel);
                    Err(TransportError::Unreachable("no response".to_owned()))
                }
            };
            responses.push((member, response));
        }
        responses
    }

    fn report(&self) -> Report {
        let quorum = self.raft.metrics();
        let leader = quorum.leadership.leader;
        Report {
            member: self.raft.member(),
            position: self.raft.log_position(),
            leader: leader.filter(|_| quorum.is_led(LEADER_SILENCE)),
        }
    }

    /// Responds to another node's survey.
    pub(crate) fn handle_survey(&self) -> Bytes {
        self.report().encode()
    }

    /// Reserves this node for the recovery that `node` runs. Other recoveries are refused for [`RESERVED_FOR`].
    pub(crate) fn reserve_for(&self, node: NodeId) -> Result<Bytes, AnyError> {
        let now = self.clock.now();
        let mut reserved = self.reserved.lock();
        if let Some((other, _)) = reserved.filter(|(other, until)| *other != node && now < *until) {
            return Err(format!("node {other} has begun a recovery").into());
        }
        *reserved = Some((node, now + RESERVED_FOR));
        Ok(Bytes::new())
    }
}
