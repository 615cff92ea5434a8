//! Forms a new cluster from the initial voters.
//!
//! ```text
//! every voter:      listens, and accepts one Form (durably, before it responds)
//! lowest id online: Introduce to all ─(enough respond, lists agree, none has state)─► chooses a cluster
//!                   id, durably ─► Form to all that respond ─(enough accept)─► the first entry of the
//!                   metadata log
//! ```
//! "Enough" means all listed voters or, with `--form-with-majority`, a majority that has waited for the others. A node
//! with an empty directory votes and appends only for the cluster that it has accepted. The node accepts only one
//! cluster. There are two exceptions, and neither affects a cluster that can still form:
//! - The node drops its own proposal in favour of a proposal from a lower node id, unless it has started to write the
//!   first log entry of its own cluster.
//! - The node drops another voter's proposal once that voter's directory belongs to a different cluster.
//!
//! Upholds invariant I4: any two majorities of a voter list share a voter, and that voter accepts only one cluster, so
//! two clusters cannot both form. A node whose directory has any part of a metadata log never forms a cluster. If a
//! node with an empty directory finds a node that has a metadata log, the empty node adopts the cluster id and requests
//! membership. A node that was started with `--join` does the same. A single node takes the same path with a list of
//! one voter. Out of scope: later changes of the voters (see the `membership` module).

mod messages;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use chronik_io::Env;
use chronik_raft::{Address, Member, QuorumState, RaftNode, TransportFuture};
use chronik_settings::NodeConfig;
use chronik_settings::{ANY_NODE, Voter};
use chronik_types::codec::DecodeError;
use chronik_types::{
    AnyError, BrokerEpoch, ClusterId, CollectBTree, DirectoryId, Instant, NodeId, Uuid,
};
use tokio::sync::watch;

use crate::metadata::broker_sessions::PAUSE;
use crate::metadata::duplicate_node_id::{Duplicate, end_as_replaced};
use crate::metadata::membership::{Join, Joined};
use crate::metadata::quorum::{LEADER_CONTACT_TIMEOUT, address_of};
use crate::peer::{Channel, PeerApiKey, Peers};
use crate::resources::data_dir::{DataDir, Membership};
use messages::{Form, Introduction};

const RETRY_MIN: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_millis(500);
/// How long another voter may take to respond.
const RESPONSE_MAX: Duration = Duration::from_secs(2);
/// How long a cluster may take to make this node a member.
const JOIN_MAX: Duration = Duration::from_secs(10);
/// Once a majority of the voters is reachable and may form a cluster, it waits this long for the other voters. Those
/// voters may be starting too.
const ABSENT_MAX: Duration = Duration::from_secs(3);

/// Why this node is in no cluster yet.
enum Waiting {
    /// Waiting for these nodes to respond.
    For(Vec<Voter>),
    /// Waiting for this voter, which has a lower id, to form the cluster.
    ForFirst(NodeId),
    /// Waiting for the metadata log of the cluster that this node is joining.
    ForLog,
    /// The attempt failed for this reason, which may need an operator's action.
    Refused(String),
    /// Waiting for another process with the same node id to end.
    Duplicate(String),
}

impl Waiting {
    const fn is_duplicate(&self) -> bool {
        matches!(self, Self::Duplicate(_))
    }
}

/// The inputs of cluster formation, from a node's settings and its data directory.
pub(crate) struct FormationSettings {
    /// The initial voters. A node that is not among them does not form a cluster.
    pub(crate) voters: Vec<Voter>,
    /// Addresses of nodes of an existing cluster. If there are any, this node does not form a cluster itself.
    pub(crate) join: Vec<String>,
    /// Whether a majority of the voters is enough.
    pub(crate) with_majority: bool,
    /// The address at which this node listens for other nodes.
    pub(crate) address: String,
    /// Whether the directory holds any partition.
    pub(crate) has_partitions: bool,
    /// This process's broker epoch, once it has registered.
    pub(crate) broker_epoch: watch::Receiver<Option<BrokerEpoch>>,
    /// How long this process waits while another process holds its node id.
    pub(crate) duplicate_max: Duration,
}

/// One node's part in forming or joining a cluster. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Formation {
    env: Env,
    data_dir: Arc<DataDir>,
    raft: RaftNode,
    peers: Arc<Peers>,
    /// The initial voters, sorted. Empty if this node joins a cluster instead of forming one.
    voters: Arc<[Voter]>,
    /// The other nodes that the settings name. The list may be empty once the cluster exists.
    others: Arc<[Voter]>,
    /// Whether a majority of the voters is enough.
    with_majority: bool,
    /// The address at which this node listens for other nodes.
    address: String,
    /// Whether the directory held partitions when this process began.
    has_partitions: bool,
    /// This process's broker epoch, once it has registered.
    broker_epoch: watch::Receiver<Option<BrokerEpoch>>,
    /// How long this process waits while another process holds its node id.
    duplicate_max: Duration,
    /// Whether this node is writing, or has written, the first metadata log entry of the cluster that this node
    /// proposed.
    has_begun: Arc<AtomicBool>,
}

impl Formation {
    pub(crate) fn new(
        env: Env,
        data_dir: Arc<DataDir>,
        raft: RaftNode,
        peers: Arc<Peers>,
        settings: FormationSettings,
    ) -> Self {
        let mut voters = settings.voters;
        voters.sort();
        let me = raft.member().node_id;
        let is_listed = voters.iter().any(|v| v.node_id == me);
        let forms = is_listed && settings.join.is_empty();
        let of_cluster = settings.join.into_iter().map(|address| Voter {
            node_id: ANY_NODE,
            address,
        });
        let mut others: Vec<_> = of_cluster.collect();
        if others.is_empty() {
            others.extend(voters.iter().filter(|v| v.node_id != me).cloned());
        }
        if !forms {
            voters.clear();
        }
        Self {
            env,
            data_dir,
            raft,
            peers,
            voters: voters.into(),
            others: others.into(),
            with_majority: settings.with_majority,
            address: settings.address,
            has_partitions: settings.has_partitions,
            broker_epoch: settings.broker_epoch,
            duplicate_max: settings.duplicate_max,
            has_begun: Arc::default(),
        }
    }

    /// Forms or joins a cluster, and then maintains the membership. Never returns.
    pub(crate) async fn run(self) {
        let mut duplicate = Duplicate::new(self.env.clone(), self.duplicate_max);
        self.form(&mut duplicate).await;
        self.maintain_membership(&mut duplicate).await;
    }

    /// Sends a new join request whenever this node has no contact with a leader. The contact may be missing because the
    /// node's directory was replaced or its address has changed. The join request is also how a paused process learns
    /// that another process has replaced it, because later controllers do not contact a replaced process.
    async fn maintain_membership(&self, duplicate: &mut Duplicate) {
        let clock = &self.env.clock;
        let mut last_logged = String::new();
        loop {
            let then = clock.now() + LEADER_CONTACT_TIMEOUT;
            clock.sleep_until(then).await;
            // A late wake-up means that this process was paused. The pause explains the lack of contact with the
            // leader, so no join request is sent this time.
            let has_slept = clock.now() > then + PAUSE;
            let others = self.all_others();
            if has_slept || others.is_empty() || self.raft.metrics().is_led(LEADER_CONTACT_TIMEOUT)
            {
                duplicate.note(false).await;
                last_logged.clear();
                continue;
            }
            let waiting = self.request_rejoin(&others).await;
            duplicate.note(waiting.is_duplicate()).await;
            let why = self.explain(waiting);
            if last_logged != why {
                tracing::warn!(
                    event = "no_leader",
                    "no contact with the leader of the metadata quorum: {why}"
                );
                last_logged = why;
            }
        }
    }

    /// The other members in the metadata log, plus any further nodes in the settings. Both sources are used because
    /// either may be outdated: the settings are meant for the first start, and this node's copy of the log may be old.
    fn all_others(&self) -> Vec<Voter> {
        let me = self.raft.member().node_id;
        let members = self.raft.metrics().members;
        let members = members.iter().filter(|known| known.member.node_id != me);
        let members = members.map(|known| Voter {
            node_id: known.member.node_id,
            address: address_of(known, &self.peers),
        });
        let members: BTreeSet<_> = members.collect_btree();
        let is_new = |named: &&Voter| members.iter().all(|known| known.address != named.address);
        let named = self.others.iter().filter(is_new);
        members.iter().chain(named).cloned().collect()
    }

    /// Sends a join request to each reachable node that has a metadata log, and returns the outcome.
    async fn request_rejoin(&self, others: &[Voter]) -> Waiting {
        let (known, _) = self.introduce(others).await;
        let mut why = if known.is_empty() {
            "no other node is reachable"
        } else {
            "no reachable node has a metadata log, and the quorum needs a majority of the voters; start the other \
             voters, or restore their data directories; the last resort is `chronik cluster recover`"
        }
        .to_owned();
        for (voter, other) in known.iter().filter(|(_, other)| other.has_state) {
            why = match self.join_existing(voter, other).await {
                // Return at once. Only the leader responds with `Duplicate`, so the response is final. After any other
                // outcome the next voter is tried, because the current voter may just be unable to reach the leader.
                duplicate @ Waiting::Duplicate(_) => return duplicate,
                Waiting::Refused(why) => why,
                Waiting::For(_) | Waiting::ForFirst(_) | Waiting::ForLog => {
                    "this node is a known member of the cluster".to_owned()
                }
            };
        }
        Waiting::Refused(why)
    }

    /// Tries to form or join a cluster until this node's metadata log is not empty.
    async fn form(&self, duplicate: &mut Duplicate) {
        let mut pause = RETRY_MIN;
        let mut last_logged = String::new();
        let mut gathered = None;
        while !self.has_state() {
            let Err(waiting) = self.attempt(&mut gathered).await else {
                return;
            };
            duplicate.note(waiting.is_duplicate()).await;
            let why = self.explain(waiting);
            if last_logged != why {
                let is_in_one = self.data_dir.cluster_id().borrow().is_some();
                let state = if is_in_one {
                    "waiting for the cluster's metadata"
                } else {
                    "waiting to form or join a cluster"
                };
                tracing::info!(event = "forming", "{state}: {why}");
                last_logged = why;
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RETRY_MAX);
        }
    }

    /// Explains why this node is waiting. The text is written for an operator who is starting a first cluster.
    fn explain(&self, waiting: Waiting) -> String {
        match waiting {
            Waiting::For(nodes) if self.voters.is_empty() => format!(
                "no node is reachable at {}; start a node there, or pass a different node of the cluster to --join",
                list(&nodes)
            ),
            Waiting::For(nodes) => {
                let reachable = self.voters.len().saturating_sub(nodes.len());
                let without = match (reachable > self.voters.len() / 2, self.with_majority) {
                    (true, false) => {
                        "; to form the cluster without them, start the others with --form-with-majority"
                            .to_owned()
                    }
                    (true, true) => format!(
                        "; the others are a majority and form the cluster without them after {} s",
                        ABSENT_MAX.as_secs()
                    ),
                    (false, _) => String::new(),
                };
                format!(
                    "these voters are unreachable: {}. Start each with the same list of voters, in any order{without}",
                    list(&nodes)
                )
            }
            Waiting::ForFirst(node) => {
                format!("the voters are reachable; waiting for node {node} to form the cluster")
            }
            Waiting::ForLog => "waiting for the metadata log from the other nodes".to_owned(),
            Waiting::Refused(why) | Waiting::Duplicate(why) => why,
        }
    }

    fn has_state(&self) -> bool {
        let quorum = self.raft.metrics();
        quorum.last_log.is_some() || quorum.snapshot.is_some()
    }

    fn introduction(&self) -> Introduction {
        Introduction {
            member: self.raft.member(),
            cluster_id: *self.data_dir.cluster_id().borrow(),
            has_state: self.has_state(),
            voters: self.voters.to_vec(),
        }
    }

    /// Makes one attempt to form or join a cluster. `gathered` is the time since which enough voters have been
    /// reachable.
    async fn attempt(&self, gathered: &mut Option<Instant>) -> Result<(), Waiting> {
        let me = self.raft.member();
        let before = self.data_dir.membership().await;
        let (known, missing) = self.introduce(&self.others).await;
        if let Some((voter, formed)) = known.iter().find(|(_, other)| other.has_state) {
            return Err(self.join_existing(voter, formed).await);
        }
        self.drop_abandoned_proposal(before, &known).await;
        if self.voters.is_empty() {
            let none = "the nodes given with --join have not formed a cluster yet";
            return Err(if missing.is_empty() {
                Waiting::Refused(none.to_owned())
            } else {
                Waiting::For(missing)
            });
        }
        if let Some((_, other)) = known.iter().find(|(_, o)| *o.voters != *self.voters) {
            return Err(Waiting::Refused(format!(
                "the voter lists differ: node {} has {}, this node has {}",
                other.member.node_id,
                list(&other.voters),
                list(&self.voters)
            )));
        }
        let reachable = known.len() + 1;
        let now = self.env.clock.now();
        let since = if reachable >= self.needed() {
            *gathered.get_or_insert(now)
        } else {
            *gathered = None;
            now
        };
        if !self.are_enough(reachable, now.since(since)) {
            return Err(Waiting::For(missing));
        }
        // If a voter with a lower id is reachable, let that voter form the cluster. A voter drops its own proposal only
        // in favour of a proposal from a lower id, so a Form request is sent only to voters with higher ids.
        if let Some((first, _)) = known.iter().find(|(voter, _)| voter.node_id < me.node_id) {
            return Err(Waiting::ForFirst(first.node_id));
        }
        let others = known.iter().map(|(_, other)| other.member);
        let reachable: Vec<_> = others.chain([me]).collect();
        let form = Form {
            initiator: me,
            cluster_id: self.choose().await?,
            members: first_voters(&self.voters, &reachable),
        };
        self.propose_cluster(&form, &known).await?;
        self.begin(form.cluster_id).await?;
        let formed = self.raft.initialize(form.members).await;
        let formed = formed.map_err(|error| Waiting::Refused(error.to_string()))?;
        if !formed && !self.has_state() {
            let why = "this voter has voted in a different cluster; empty its data directory and restart it";
            return Err(Waiting::Refused(why.to_owned()));
        }
        tracing::info!(
            event = "cluster_formed",
            cluster_id = %form.cluster_id,
            voters = list(&self.voters),
            "the voters formed a new cluster"
        );
        Ok(())
    }

    /// How many voters must accept a proposal, including this voter. Any two sets of that many voters overlap, so only
    /// one proposal can succeed.
    fn needed(&self) -> usize {
        if self.with_majority {
            self.voters.len() / 2 + 1
        } else {
            self.voters.len()
        }
    }

    /// Whether `reachable` voters are enough to form the cluster. `waited` is how long they have waited for the other
    /// voters.
    fn are_enough(&self, reachable: usize, waited: Duration) -> bool {
        reachable == self.voters.len() || (reachable >= self.needed() && waited >= ABSENT_MAX)
    }

    /// Drops the proposal that this node has accepted, if the proposal's initiator has since joined another cluster or
    /// belongs to no cluster. Such an initiator will never form the proposed cluster.
    ///
    /// `before` is the proposal that this node had accepted when it sent its introductions. Only that proposal can be
    /// dropped, because the responses in `known` say nothing about a proposal that was accepted later.
    async fn drop_abandoned_proposal(&self, before: Membership, known: &[(&Voter, Introduction)]) {
        let has_left = known.iter().any(|(_, other)| {
            before.initiator == Some(other.member) && other.cluster_id != before.cluster_id
        });
        if before.cluster_id.is_some() && has_left {
            let may = |was: Membership| was == before && !self.has_state();
            // A failure is ignored, because the next attempt repeats this step.
            let _ = self.join(Membership::default(), may).await;
        }
    }

    /// Sends an introduction to all of `others` concurrently. Returns the nodes that responded, and the nodes that did
    /// not.
    async fn introduce<'a>(
        &self,
        others: &'a [Voter],
    ) -> (Vec<(&'a Voter, Introduction)>, Vec<Voter>) {
        let own = Bytes::from(self.introduction().encode());
        let requested: Vec<_> = others
            .iter()
            .map(|voter| (voter, self.call(voter, PeerApiKey::Introduce, own.clone())))
            .collect();
        let mut known = Vec::new();
        let mut missing = Vec::new();
        for (voter, response) in requested {
            let response = tokio::time::timeout(RESPONSE_MAX, response).await;
            if response.is_err() {
                // Close the connection. Responding to an introduction needs neither the controller nor the disk, so a
                // timeout means that the connection is dead, even if TCP has not noticed.
                self.peers.hang_up(voter.node_id, Channel::Control);
            }
            let heard = response.ok().and_then(Result::ok);
            let is_meant = |node| voter.node_id == node || voter.node_id == ANY_NODE;
            match heard.map(|bytes| Introduction::decode(&bytes)) {
                Some(Ok(other)) if is_meant(other.member.node_id) => known.push((voter, other)),
                _ => missing.push(voter.clone()),
            }
        }
        (known, missing)
    }

    fn call(&self, voter: &Voter, key: PeerApiKey, body: Bytes) -> TransportFuture {
        self.peers
            .call(voter.node_id, &voter.address, Channel::Control, key, body)
    }

    /// Joins an existing cluster: this empty directory adopts the cluster id and requests membership. A directory that
    /// took part in the formation is already a member.
    async fn join_existing(&self, voter: &Voter, formed: &Introduction) -> Waiting {
        let Some(cluster_id) = formed.cluster_id else {
            return Waiting::ForLog;
        };
        let wanted = Membership {
            cluster_id: Some(cluster_id),
            initiator: Some(formed.member),
        };
        let may = |was: Membership| was.cluster_id.is_none() || self.is_only_proposed(was);
        let is_member = |was: Membership| was.cluster_id == Some(cluster_id);
        if let Err(why) = self.join(wanted, may).await
            && !is_member(self.data_dir.membership().await)
        {
            return Waiting::Refused(why.to_string());
        }
        let join = Join {
            member: self.raft.member(),
            address: self.address.clone(),
            broker_epoch: *self.broker_epoch.borrow(),
            is_forwarded: false,
        };
        let requested = self.call(voter, PeerApiKey::Join, join.encode());
        match tokio::time::timeout(JOIN_MAX, requested).await {
            Ok(Ok(response)) => match Joined::decode(&response) {
                Joined::Member => Waiting::ForLog,
                Joined::Replaced => end_as_replaced(&self.env.exit).await,
                Joined::Duplicate(why) => {
                    Waiting::Duplicate(format!("{voter} rejected the join request: {why}"))
                }
            },
            Ok(Err(error)) => {
                Waiting::Refused(format!("the join request to {voter} failed: {error}"))
            }
            Err(_) => Waiting::Refused(format!("the join request to {voter} timed out")),
        }
    }

    /// Chooses a cluster id, and stores it before it is proposed to other voters. The choice is kept across restarts.
    async fn choose(&self) -> Result<ClusterId, Waiting> {
        let chosen = *self.data_dir.cluster_id().borrow();
        let cluster_id = chosen.unwrap_or_else(|| ClusterId::new(self.env.rng.uuid()));
        // Record this voter as the initiator. This step fails if the stored cluster id came from another voter's
        // proposal. The failure prevents that id from being used for a second cluster.
        let wanted = Membership {
            cluster_id: Some(cluster_id),
            initiator: Some(self.raft.member()),
        };
        let joined = self.join(wanted, |was| was.cluster_id.is_none()).await;
        joined.map_err(|why| Waiting::Refused(why.to_string()))?;
        Ok(cluster_id)
    }

    /// Sends the proposal to the reachable voters. Succeeds if enough of them accept.
    async fn propose_cluster(
        &self,
        form: &Form,
        reachable: &[(&Voter, Introduction)],
    ) -> Result<(), Waiting> {
        let body = Bytes::from(form.encode());
        let requested: Vec<_> = reachable
            .iter()
            .map(|(voter, _)| (*voter, self.call(voter, PeerApiKey::Form, body.clone())))
            .collect();
        // This voter's own proposal counts as an acceptance.
        let mut accepted = 1;
        let mut missed = None;
        for (voter, response) in requested {
            match tokio::time::timeout(RESPONSE_MAX, response).await {
                Ok(Ok(_)) => accepted += 1,
                Ok(Err(error)) => {
                    missed = Some(Waiting::Refused(format!("node {}: {error}", voter.node_id)));
                }
                Err(_) => missed = Some(Waiting::For(vec![voter.clone()])),
            }
        }
        match missed {
            Some(why) if accepted < self.needed() => Err(why),
            _ => Ok(()),
        }
    }

    /// Commits this voter to its own proposal. After this call, no other proposal can replace it. Fails if the voter
    /// has already accepted another proposal.
    async fn begin(&self, chosen: ClusterId) -> Result<(), Waiting> {
        self.has_begun.store(true, Ordering::SeqCst);
        if self.data_dir.membership().await.cluster_id == Some(chosen) {
            return Ok(());
        }
        self.has_begun.store(false, Ordering::SeqCst);
        let why = "this voter has accepted a different cluster id in the meantime";
        Err(Waiting::Refused(why.to_owned()))
    }

    /// Whether this node has proposed a cluster but has not yet written the cluster's first log entry. That entry is
    /// durable before any other node receives it. An empty log after a crash therefore means that the entry was never
    /// sent. The exception is a directory that holds partitions, where an empty log means that the metadata log was
    /// lost.
    fn is_only_proposed(&self, was: Membership) -> bool {
        was.initiator == Some(self.raft.member())
            && !self.has_begun.load(Ordering::SeqCst)
            && !self.has_state()
            && !self.has_partitions
    }

    /// Responds to another voter's introduction.
    pub(crate) fn handle_introduction(&self, body: &[u8]) -> Result<Bytes, DecodeError> {
        Introduction::decode(body)?;
        Ok(self.introduction().encode().into())
    }

    /// Accepts a proposed cluster, or returns the reason for refusing it. The acceptance is durable before this
    /// returns.
    pub(crate) async fn handle_form(&self, body: &[u8]) -> Result<Bytes, AnyError> {
        let form = Form::decode(body)?;
        let me = self.raft.member();
        if !form.members.contains_key(&me) {
            return Err(format!("{me} is not a member of the proposed cluster").into());
        }
        let wanted = Membership {
            cluster_id: Some(form.cluster_id),
            initiator: Some(form.initiator),
        };
        // A proposal from a voter with a lower id replaces this voter's own proposal, unless this voter has already
        // started to write the first log entry.
        let is_superseded =
            |was: Membership| form.initiator.node_id < me.node_id && self.is_only_proposed(was);
        let may =
            |was: Membership| !self.has_state() && (was.cluster_id.is_none() || is_superseded(was));
        self.join(wanted, may).await?;
        Ok(Bytes::new())
    }

    /// Durably stores the `wanted` membership, if `may` allows replacing the previous membership.
    async fn join(
        &self,
        wanted: Membership,
        may: impl FnOnce(Membership) -> bool,
    ) -> Result<(), AnyError> {
        let mut has_left = false;
        let may = |was: Membership| {
            let may = may(was);
            has_left = may && was.cluster_id.is_some() && was.cluster_id != wanted.cluster_id;
            may
        };
        let joined = self.data_dir.join(&self.env, wanted, may).await;
        let now = joined.map_err(|error| format!("cannot write meta.properties: {error}"))?;
        if has_left {
            // The connections are closed, because the peers associate them with the previous cluster id.
            self.peers.hang_up_all();
        }
        if now != wanted {
            let ours = now.cluster_id.map_or_else(String::new, |id| id.to_string());
            let by = now.initiator.map_or_else(String::new, |by| by.to_string());
            return Err(format!(
                "this data directory belongs to cluster {ours}, proposed by {by}; start that node too, or start with \
                 an empty data directory"
            ).into());
        }
        if let Some(cluster_id) = now.cluster_id {
            self.raft.set_cluster_id(cluster_id);
        }
        Ok(())
    }
}

/// Returns the initial Raft voters, which include every listed voter. An absent voter gets the zero directory id as a
/// placeholder. When the absent voter joins, its real directory id replaces the placeholder, in the same way as after a
/// disk replacement.
fn first_voters(listed: &[Voter], reachable: &[Member]) -> BTreeMap<Member, Address> {
    let voter = |voter: &Voter| {
        let absent = Member {
            node_id: voter.node_id,
            directory_id: DirectoryId::new(Uuid::ZERO),
        };
        let member = reachable.iter().find(|m| m.node_id == voter.node_id);
        let address = Address(voter.address.clone());
        (member.copied().unwrap_or(absent), address)
    };
    listed.iter().map(voter).collect_btree()
}

/// Warns about settings that apply only to forming a cluster, if the directory already belongs to a cluster.
pub(crate) fn warn_of_obsolete_settings(config: &NodeConfig, quorum: &QuorumState) {
    let voters = quorum.members.iter().filter(|member| member.voter);
    let voters: Vec<_> = voters
        .map(|known| Voter {
            node_id: known.member.node_id,
            address: known.address.0.clone(),
        })
        .collect();
    if voters.is_empty() {
        return;
    }
    // Only the node ids are compared, because a node's address may have changed since the cluster was formed.
    let ids = |voters: &[Voter]| {
        voters
            .iter()
            .map(|v| v.node_id)
            .collect_btree::<BTreeSet<_>>()
    };
    if !config.voters.is_empty() && ids(&config.voters) != ids(&voters) {
        tracing::warn!(
            event = "voters_kept",
            listed = list(&config.voters),
            voters = list(&voters),
            "chronik.voters differs from the voters of this cluster; a listed node becomes a voter when it joins, \
             and no voter is removed"
        );
    }
    if config.form_with_majority {
        tracing::warn!(
            event = "majority_may_form",
            "--form-with-majority is for the first start only; remove it now, or voters that lose their disks may \
             form a second cluster"
        );
    }
}

/// Formats voters as in the `chronik.voters` setting.
pub(crate) fn list(voters: &[Voter]) -> String {
    let voters: Vec<_> = voters.iter().map(ToString::to_string).collect();
    voters.join(",")
}
