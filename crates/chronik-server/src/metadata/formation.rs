//! How the first voters become a cluster.
//!
//! ```text
//! every voter:      listens, and accepts one Form (durably, before it answers)
//! the lowest there: Introduce to all ─(enough answer, lists agree, nobody has state)─► its own cluster
//!                   id, durable ─► Form to all that answer ─(enough accept)─► the first entry of the
//!                   metadata log
//! ```
//! Enough are all that are listed, or with `--form-with-majority` a majority that has waited for the
//! others. An empty directory votes and appends only for the cluster that it accepted, and it accepts
//! one, with two exceptions that take nothing from a cluster that can still begin:
//! - its own choice gives way to that of a lower id, unless it has begun it;
//! - another's choice is let go once the directory that chose it is in another cluster.
//!
//! So keeps I4: two majorities of a list share a voter, and only one of them can have accepted.
//! A directory that holds anything of a metadata log never forms; what is empty beside one that does
//! takes its cluster's id and asks to be made a member, as does a node that was told to join. A lone
//! node is a list of one: the same path, and nobody to ask.
//! Absent: who may vote afterwards (`membership`).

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
use chronik_types::{BrokerEpoch, ClusterId, CollectBTree, DirectoryId, Instant, NodeId, Uuid};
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
/// How long another voter may take to answer.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// How long a cluster may take to make this node a member.
const JOIN_MAX: Duration = Duration::from_secs(10);
/// How long a majority that may form a cluster waits for the others, which may be starting too.
const ABSENT_MAX: Duration = Duration::from_secs(3);

/// Why this node is in no cluster yet.
enum Waiting {
    /// For these to answer.
    For(Vec<Voter>),
    /// For this voter, which is the one to choose.
    ForFirst(NodeId),
    /// For the metadata log of a cluster that takes this node in.
    ForLog,
    /// Somebody has to change something.
    Refused(String),
    /// For the end of another process, which runs as this node.
    Duplicate(String),
}

impl Waiting {
    const fn is_duplicate(&self) -> bool {
        matches!(self, Self::Duplicate(_))
    }
}

/// What a node's settings and its directory say of its part.
pub(crate) struct Part {
    /// Those that form a cluster. A node that is not among them forms none.
    pub(crate) voters: Vec<Voter>,
    /// Addresses of a cluster's nodes: with any, this node forms none itself.
    pub(crate) join: Vec<String>,
    /// Whether a majority of the voters is enough.
    pub(crate) with_majority: bool,
    /// Where this node listens for others.
    pub(crate) address: String,
    /// Whether the directory holds any partition.
    pub(crate) has_partitions: bool,
    /// In which life this process is registered as a broker, once it is.
    pub(crate) broker_epoch: watch::Receiver<Option<BrokerEpoch>>,
    /// For how long another process may have this node's place.
    pub(crate) duplicate_max: Duration,
}

/// One voter's part in it. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Formation {
    env: Env,
    data_dir: Arc<DataDir>,
    raft: RaftNode,
    peers: Arc<Peers>,
    /// Sorted. Empty where this node forms no cluster, but is to join one.
    voters: Arc<[Voter]>,
    /// Whom the settings name. Once there is a cluster they may name nobody.
    others: Arc<[Voter]>,
    /// Whether a majority of the voters is enough.
    with_majority: bool,
    /// Where this node listens for others.
    address: String,
    /// Whether the directory held partitions when this process began.
    has_partitions: bool,
    /// In which life this process is registered as a broker, once it is.
    broker_epoch: watch::Receiver<Option<BrokerEpoch>>,
    /// For how long another process may have this node's place.
    duplicate_max: Duration,
    /// Whether it writes, or has written, the first entry of a cluster that it chose.
    has_begun: Arc<AtomicBool>,
}

impl Formation {
    pub(crate) fn new(
        env: Env,
        data_dir: Arc<DataDir>,
        raft: RaftNode,
        peers: Arc<Peers>,
        part: Part,
    ) -> Self {
        let mut voters = part.voters;
        voters.sort();
        let me = raft.member().node_id;
        let is_listed = voters.iter().any(|v| v.node_id == me);
        let forms = is_listed && part.join.is_empty();
        let of_cluster = part.join.into_iter().map(|address| Voter {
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
            with_majority: part.with_majority,
            address: part.address,
            has_partitions: part.has_partitions,
            broker_epoch: part.broker_epoch,
            duplicate_max: part.duplicate_max,
            has_begun: Arc::default(),
        }
    }

    /// Runs for ever: forms a cluster or joins one, and belongs to it from then on.
    pub(crate) async fn run(self) {
        let mut duplicate = Duplicate::new(self.env.clone(), self.duplicate_max);
        self.form(&mut duplicate).await;
        self.stay(&mut duplicate).await;
    }

    /// A node that no leader speaks to asks to be taken in again: its directory may have been
    /// replaced meanwhile, or it listens somewhere else than before. That is also how a process that
    /// stood still learns that another one has its place: nobody tells it of later controllers.
    async fn stay(&self, duplicate: &mut Duplicate) {
        let (clock, mut told) = (&self.env.clock, String::new());
        loop {
            let then = clock.now() + LEADER_CONTACT_TIMEOUT;
            clock.sleep_until(then).await;
            // Who wakes late was still himself.
            let has_slept = clock.now() > then + PAUSE;
            let others = self.all_others();
            if has_slept || others.is_empty() || self.raft.metrics().is_led(LEADER_CONTACT_TIMEOUT)
            {
                duplicate.note(false).await;
                told.clear();
                continue;
            }
            let waiting = self.ask_again(&others).await;
            duplicate.note(waiting.is_duplicate()).await;
            let why = self.explain(waiting);
            if told != why {
                tracing::warn!(
                    event = "no_leader",
                    "no contact with the leader of the metadata quorum: {why}"
                );
                told = why;
            }
        }
    }

    /// The other members, as the metadata log has them, and whom the settings name besides. The settings
    /// are for the first start, and the log may be old: neither need name anybody who is still there.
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

    /// Asks whoever answers to be taken in; what comes of it.
    async fn ask_again(&self, others: &[Voter]) -> Waiting {
        let (known, _) = self.introduce(others).await;
        let mut why = match known.is_empty() {
            true => "no other node is reachable",
            false => "no reachable node has a metadata log, and the quorum needs a majority of the voters; start the other voters, or restore their data directories; the last resort is `chronik cluster recover`",
        }
        .to_owned();
        for (voter, other) in known.iter().filter(|(_, other)| other.has_state) {
            why = match self.follow(voter, other).await {
                // The leader has said so, whom another voter may not hear.
                duplicate @ Waiting::Duplicate(_) => return duplicate,
                Waiting::Refused(why) => why,
                Waiting::For(_) | Waiting::ForFirst(_) | Waiting::ForLog => {
                    "this node is a known member of the cluster".to_owned()
                }
            };
        }
        Waiting::Refused(why)
    }

    /// Returns when this node's metadata log holds something.
    async fn form(&self, duplicate: &mut Duplicate) {
        let (mut pause, mut told, mut gathered) = (RETRY_MIN, String::new(), None);
        while !self.has_state() {
            let Err(waiting) = self.attempt(&mut gathered).await else {
                return;
            };
            duplicate.note(waiting.is_duplicate()).await;
            let why = self.explain(waiting);
            if told != why {
                let is_in_one = self.data_dir.cluster_id().borrow().is_some();
                let state = match is_in_one {
                    true => "waiting for the cluster's metadata",
                    false => "waiting to form or join a cluster",
                };
                tracing::info!(event = "forming", "{state}: {why}");
                told = why;
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RETRY_MAX);
        }
    }

    /// For somebody who starts his first cluster.
    fn explain(&self, waiting: Waiting) -> String {
        match waiting {
            Waiting::For(nodes) if self.voters.is_empty() => format!(
                "no node is reachable at {}; start a node there, or pass a different node of the cluster to --join",
                list(&nodes)
            ),
            Waiting::For(nodes) => {
                let there = self.voters.len().saturating_sub(nodes.len());
                let without = match (there > self.voters.len() / 2, self.with_majority) {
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

    /// One try. `gathered` is since when there have been as many voters as are needed.
    async fn attempt(&self, gathered: &mut Option<Instant>) -> Result<(), Waiting> {
        let me = self.raft.member();
        let before = self.data_dir.membership().await;
        let (known, missing) = self.introduce(&self.others).await;
        if let Some((voter, formed)) = known.iter().find(|(_, other)| other.has_state) {
            return Err(self.follow(voter, formed).await);
        }
        self.let_go(before, &known).await;
        if self.voters.is_empty() {
            let none = "the nodes given with --join have not formed a cluster yet";
            return Err(match missing.is_empty() {
                true => Waiting::Refused(none.to_owned()),
                false => Waiting::For(missing),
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
        let (there, now) = (known.len() + 1, self.env.clock.now());
        let since = match there >= self.needed() {
            true => *gathered.get_or_insert(now),
            false => {
                *gathered = None;
                now
            }
        };
        if !self.are_enough(there, now.since(since)) {
            return Err(Waiting::For(missing));
        }
        // Only greater ids are asked: their own choices give way.
        if let Some((first, _)) = known.iter().find(|(voter, _)| voter.node_id < me.node_id) {
            return Err(Waiting::ForFirst(first.node_id));
        }
        let others = known.iter().map(|(_, other)| other.member);
        let there: Vec<_> = others.chain([me]).collect();
        let form = Form {
            initiator: me,
            cluster_id: self.choose().await?,
            members: first_voters(&self.voters, &there),
        };
        self.ask_to_form(&form, &known).await?;
        self.begin(form.cluster_id).await?;
        let formed = self.raft.initialize(form.members).await;
        let formed = formed.map_err(|error| Waiting::Refused(error.to_string()))?;
        if !formed && !self.has_state() {
            let why = "this voter has voted in a different cluster; empty its data directory and restart it";
            return Err(Waiting::Refused(why.to_owned()));
        }
        tracing::info!(event = "cluster_formed", cluster_id = %form.cluster_id, voters = list(&self.voters), "the voters formed a new cluster");
        Ok(())
    }

    /// How many voters must accept, this one included. Any two such groups share a voter.
    fn needed(&self) -> usize {
        match self.with_majority {
            true => self.voters.len() / 2 + 1,
            false => self.voters.len(),
        }
    }

    /// Whether so many voters may begin, after they have waited so long for the others.
    fn are_enough(&self, there: usize, waited: Duration) -> bool {
        there == self.voters.len() || (there >= self.needed() && waited >= ABSENT_MAX)
    }

    /// An acceptance ends where the very directory that chose is in another cluster, or none: what it
    /// chose it will never begin. `before` is what this one had accepted when the others were asked;
    /// about anything later their answers say nothing.
    async fn let_go(&self, before: Membership, known: &[(&Voter, Introduction)]) {
        let has_left = known.iter().any(|(_, other)| {
            before.initiator == Some(other.member) && other.cluster_id != before.cluster_id
        });
        if before.cluster_id.is_some() && has_left {
            let may = |was: Membership| was == before && !self.has_state();
            // Where it fails the next try finds the same.
            let _ = self.join(Membership::default(), may).await;
        }
    }

    /// Asks all of them at once; who answered, and who did not.
    async fn introduce<'a>(
        &self,
        others: &'a [Voter],
    ) -> (Vec<(&'a Voter, Introduction)>, Vec<Voter>) {
        let own = Bytes::from(self.introduction().encode());
        let asked: Vec<_> = others
            .iter()
            .map(|voter| (voter, self.call(voter, PeerApiKey::Introduce, own.clone())))
            .collect();
        let (mut known, mut missing) = (Vec::new(), Vec::new());
        for (voter, answer) in asked {
            let answer = tokio::time::timeout(ANSWER_MAX, answer).await;
            if answer.is_err() {
                // It takes no decision and no disk: the connection is dead, whatever TCP believes.
                self.peers.hang_up(voter.node_id, Channel::Control);
            }
            let heard = answer.ok().and_then(Result::ok);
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

    /// There is a cluster already: this empty directory belongs to it from now on, and asks to be
    /// made a member. One that took part in the formation is one.
    async fn follow(&self, voter: &Voter, formed: &Introduction) -> Waiting {
        let Some(cluster_id) = formed.cluster_id else {
            return Waiting::ForLog;
        };
        let wanted = Membership {
            cluster_id: Some(cluster_id),
            initiator: Some(formed.member),
        };
        let may = |was: Membership| was.cluster_id.is_none() || self.is_only_chosen(was);
        let is_member = |was: Membership| was.cluster_id == Some(cluster_id);
        if let Err(why) = self.join(wanted, may).await
            && !is_member(self.data_dir.membership().await)
        {
            return Waiting::Refused(why);
        }
        let join = Join {
            member: self.raft.member(),
            address: self.address.clone(),
            broker_epoch: *self.broker_epoch.borrow(),
            is_forwarded: false,
        };
        let asked = self.call(voter, PeerApiKey::Join, join.encode());
        match tokio::time::timeout(JOIN_MAX, asked).await {
            Ok(Ok(answer)) => match Joined::decode(&answer) {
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

    /// This voter's own choice comes first, and is kept over restarts.
    async fn choose(&self) -> Result<ClusterId, Waiting> {
        let chosen = *self.data_dir.cluster_id().borrow();
        let cluster_id = chosen.unwrap_or_else(|| ClusterId::new(self.env.rng.uuid()));
        // An id that another voter chose is not taken for a second cluster.
        let wanted = Membership {
            cluster_id: Some(cluster_id),
            initiator: Some(self.raft.member()),
        };
        let joined = self.join(wanted, |was| was.cluster_id.is_none()).await;
        joined.map_err(Waiting::Refused)?;
        Ok(cluster_id)
    }

    /// Asks those that are there to accept. Returns once as many have as are needed.
    async fn ask_to_form(
        &self,
        form: &Form,
        there: &[(&Voter, Introduction)],
    ) -> Result<(), Waiting> {
        let body = Bytes::from(form.encode());
        let asked: Vec<_> = there
            .iter()
            .map(|(voter, _)| (*voter, self.call(voter, PeerApiKey::Form, body.clone())))
            .collect();
        // This voter's own choice is an acceptance.
        let (mut accepted, mut missed) = (1, None);
        for (voter, answer) in asked {
            match tokio::time::timeout(ANSWER_MAX, answer).await {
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

    /// From here on this voter's choice gives way to nobody's; what it accepted before counts.
    async fn begin(&self, chosen: ClusterId) -> Result<(), Waiting> {
        self.has_begun.store(true, Ordering::SeqCst);
        if self.data_dir.membership().await.cluster_id == Some(chosen) {
            return Ok(());
        }
        self.has_begun.store(false, Ordering::SeqCst);
        let why = "this voter has accepted a different cluster id in the meantime";
        Err(Waiting::Refused(why.to_owned()))
    }

    /// Whether this directory has chosen its cluster itself, and not begun it. The first entry is durable
    /// before anybody else hears of it, so that a crash in between leaves nothing behind; and one that
    /// holds partitions has lost the log that says so.
    fn is_only_chosen(&self, was: Membership) -> bool {
        was.initiator == Some(self.raft.member())
            && !self.has_begun.load(Ordering::SeqCst)
            && !self.has_state()
            && !self.has_partitions
    }

    /// Answers a voter that introduced itself.
    pub(crate) fn answer_introduction(&self, body: &[u8]) -> Result<Bytes, DecodeError> {
        Introduction::decode(body)?;
        Ok(self.introduction().encode().into())
    }

    /// Accepts to be part of a cluster, or says why not. Durable before it returns.
    pub(crate) async fn answer_form(&self, body: &[u8]) -> Result<Bytes, String> {
        let form = Form::decode(body).map_err(|error| error.to_string())?;
        let me = self.raft.member();
        if !form.members.contains_key(&me) {
            return Err(format!("{me} is not a member of the proposed cluster"));
        }
        let wanted = Membership {
            cluster_id: Some(form.cluster_id),
            initiator: Some(form.initiator),
        };
        // What this voter chose itself, and never began, gives way to the voter that is to choose.
        let gives_way =
            |was: Membership| form.initiator.node_id < me.node_id && self.is_only_chosen(was);
        let may =
            |was: Membership| !self.has_state() && (was.cluster_id.is_none() || gives_way(was));
        self.join(wanted, may).await?;
        Ok(Bytes::new())
    }

    /// Takes over what is wanted, durably, if `may` agrees to what was before.
    async fn join(
        &self,
        wanted: Membership,
        may: impl FnOnce(Membership) -> bool,
    ) -> Result<(), String> {
        let mut has_left = false;
        let may = |was: Membership| {
            let may = may(was);
            has_left = may && was.cluster_id.is_some() && was.cluster_id != wanted.cluster_id;
            may
        };
        let joined = self.data_dir.join(&self.env, wanted, may).await;
        let now = joined.map_err(|error| format!("cannot write meta.properties: {error}"))?;
        if has_left {
            // Over there they belong to the cluster that was.
            self.peers.hang_up_all();
        }
        if now != wanted {
            let ours = now.cluster_id.map_or_else(String::new, |id| id.to_string());
            let by = now.initiator.map_or_else(String::new, |by| by.to_string());
            return Err(format!(
                "this data directory belongs to cluster {ours}, proposed by {by}; start that node too, or start with an empty data directory"
            ));
        }
        if let Some(cluster_id) = now.cluster_id {
            self.raft.set_cluster_id(cluster_id);
        }
        Ok(())
    }
}

/// Who votes at first: all that are listed. One that is not there stands among them without a
/// directory, and the first that it comes with takes over its vote, as that of a replaced disk does.
fn first_voters(listed: &[Voter], there: &[Member]) -> BTreeMap<Member, Address> {
    let voter = |voter: &Voter| {
        let absent = Member {
            node_id: voter.node_id,
            directory_id: DirectoryId::new(Uuid::ZERO),
        };
        let member = there.iter().find(|m| m.node_id == voter.node_id);
        let address = Address(voter.address.clone());
        (member.copied().unwrap_or(absent), address)
    };
    listed.iter().map(voter).collect_btree()
}

/// Says which settings have had their effect: they only form a cluster, and the directory knows one.
pub(crate) fn warn_of_what_is_over(config: &NodeConfig, quorum: &QuorumState) {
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
    // A node may have moved since; only who votes is compared.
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
            "chronik.voters differs from the voters of this cluster; a listed node becomes a voter when it joins, and no voter is removed"
        );
    }
    if config.form_with_majority {
        tracing::warn!(
            event = "majority_may_form",
            "--form-with-majority is for the first start only; remove it now, or voters that lose their disks may form a second cluster"
        );
    }
}

/// As the setting has them.
pub(crate) fn list(voters: &[Voter]) -> String {
    let voters: Vec<_> = voters.iter().map(ToString::to_string).collect();
    voters.join(",")
}
