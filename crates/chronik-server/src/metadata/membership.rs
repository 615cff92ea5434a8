//! Keeps the members of the metadata quorum in line with the brokers' registrations.
//!
//! ```text
//! an empty directory ─(any node)─► leader: learner ─► image ─► registers as a broker
//!     its node id votes under another directory? ─► the new directory takes over that vote
//! ```
//! The leader makes one change at a time, and then checks again. The leader first finishes any change that an earlier
//! leader began. Until that change is finished, every commit needs a majority of both the old and the new voters.
//! Upholds invariant I4: a node with a wiped disk is a new member. The node lacks the log of its old directory, so it
//! never casts the old directory's vote. The `voters` module adds the changes that operators request.

mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_controller::MetadataImage;
use chronik_io::Clock;
use chronik_raft::{
    Address, Member, MembershipError, QuorumState, RaftNode, read_member, write_member,
};
use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{AnyError, BrokerEpoch, CollectBTree, DirectoryId, Instant, NodeId};
use tokio::sync::watch;

use super::successor::Successors;

use crate::metadata::controller_client::REPLACED;
use crate::metadata::quorum::LEADER_CONTACT_TIMEOUT;
use crate::peer::{Channel, PeerApiKey, Peers};

/// A learner becomes a voter once it lacks at most this many entries. It receives the rest during the promotion.
const BEHIND_MAX: u64 = 100;
/// The pause between checks of a learner that is catching up, and after a failed change.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// A learner counts as gone once it has been both unregistered and unresponsive for this long. The leader then assumes
/// that the learner's node uses another directory or has been removed.
const REGISTER_MAX: Duration = Duration::from_secs(60);
/// A removed node stays a learner for this long, so that a node that is still running learns of its removal.
const REMOVED_MAX: Duration = Duration::from_secs(1);
/// The time limit of a membership change. As long as there is a quorum, every change finishes within this time.
const CHANGE_MAX: Duration = Duration::from_secs(30);

/// A node's request to join the metadata quorum.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Join {
    pub(crate) member: Member,
    /// The address at which the node listens for other nodes.
    pub(crate) address: String,
    /// The node's broker epoch, if its process is registered.
    pub(crate) broker_epoch: Option<BrokerEpoch>,
    /// Whether another node has already forwarded the request.
    pub(crate) is_forwarded: bool,
}

impl Join {
    pub(crate) fn encode(&self) -> Bytes {
        let mut w = Writer::default();
        write_member(&mut w, &self.member);
        w.str(&self.address);
        w.option(self.broker_epoch, |w, broker_epoch| {
            w.u64(broker_epoch.get())
        });
        w.bool(self.is_forwarded);
        w.bytes.into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let join = Self {
            member: read_member(&mut r)?,
            address: r.str()?,
            broker_epoch: r.option(|r| Ok(BrokerEpoch::new(r.u64()?)))?,
            is_forwarded: r.bool()?,
        };
        r.end()?;
        Ok(join)
    }
}

/// The response to a join request.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Joined {
    /// The node is a member, and will receive the metadata log.
    Member,
    /// A newer process has registered with the same node id.
    Replaced,
    /// A process with another directory is running with the same node id. The string is the error message.
    Duplicate(String),
}

/// The byte that precedes the message of [`Joined::Duplicate`]. The response for [`Joined::Member`] is empty.
const DUPLICATE: u8 = 2;

impl Joined {
    fn encode(&self) -> Bytes {
        match self {
            Self::Member => Bytes::new(),
            Self::Replaced => REPLACED,
            Self::Duplicate(why) => std::iter::once(DUPLICATE).chain(why.bytes()).collect(),
        }
    }

    pub(crate) fn decode(response: &Bytes) -> Self {
        match response.split_first() {
            Some((&DUPLICATE, why)) => Self::Duplicate(String::from_utf8_lossy(why).into_owned()),
            _ if *response == REPLACED => Self::Replaced,
            _ => Self::Member,
        }
    }
}

/// Handles a join request, or forwards it to the leader. Returns an encoded [`Joined`].
pub(crate) async fn handle_join(
    raft: &RaftNode,
    peers: &Peers,
    join: Join,
) -> Result<Bytes, AnyError> {
    let quorum = raft.metrics();
    let leadership = quorum.leadership;
    let leader = leadership
        .leader
        .filter(|_| quorum.is_led(LEADER_CONTACT_TIMEOUT));
    let image = Arc::clone(&raft.image().borrow());
    let is_stale = |broker_epoch| is_replaced(&image, join.member.node_id, broker_epoch);
    let is_member = quorum.members.iter().any(|m| m.member == join.member);
    if image.is_removed(join.member.node_id, join.member.directory_id) && leadership.is_local {
        return Ok(Joined::Replaced.encode());
    }
    let Some(leader) = leader.filter(|_| leadership.is_local || !join.is_forwarded) else {
        // Record the member's new address even though there is no leader. If the addresses of several voters changed at
        // the same time, they cannot elect a leader until they know how to reach each other.
        if is_member && !join.broker_epoch.is_some_and(is_stale) {
            peers.note_address(join.member, join.address);
        }
        return Err("the metadata quorum has no leader: it needs a majority of the voters".into());
    };
    if leadership.is_local {
        if join.broker_epoch.is_some_and(is_stale) {
            return Ok(Joined::Replaced.encode());
        }
        if let Some(why) = is_taken(&image, &join.member) {
            return Ok(Joined::Duplicate(why).encode());
        }
        peers.note_address(join.member, join.address.clone());
        if is_member {
            return Ok(Joined::Member.encode());
        }
        let added = raft.add_learner(join.member, Address(join.address));
        let added = tokio::time::timeout(CHANGE_MAX, added).await;
        added.map_err(|_| "the metadata quorum did not commit the change in time".to_owned())??;
        tracing::info!(event = "member_added", member = %join.member, "added an observer to the metadata quorum");
        return Ok(Joined::Member.encode());
    }
    let known = quorum.members.into_iter().find(|m| m.member == leader);
    let address = peers
        .address(leader.node_id)
        .or_else(|| known.map(|member| member.address.0));
    let address =
        address.ok_or_else(|| "the address of the quorum leader is unknown".to_owned())?;
    let body = Join {
        is_forwarded: true,
        ..join
    };
    let channel = Channel::Control;
    let key = PeerApiKey::Join;
    let responded = peers.call(leader.node_id, &address, channel, key, body.encode());
    Ok(responded.await?)
}

/// Whether the node has registered again with a broker epoch newer than `broker_epoch`.
pub(crate) fn is_replaced(image: &MetadataImage, node: NodeId, broker_epoch: BrokerEpoch) -> bool {
    let registered = image.broker(node);
    registered.is_some_and(|broker| broker.broker_epoch > broker_epoch)
}

/// Returns an error message if an unfenced broker with another directory holds the member's node id.
fn is_taken(image: &MetadataImage, member: &Member) -> Option<String> {
    let running = image
        .broker(member.node_id)
        .filter(|broker| !broker.fenced)?;
    (running.directory_id != member.directory_id).then(|| {
        format!(
            "node {} is registered with directory {}, but this process has directory {}; if both are running, give \
             one a different node.id; if the other has ended, this one joins when that broker's session expires",
            member.node_id, running.directory_id, member.directory_id
        )
    })
}

/// A change of the quorum's members.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Change {
    /// Makes these members the voters.
    Voters(BTreeSet<Member>),
    /// Removes a learner because its node does not use the learner's data directory any more.
    Forget(Member),
    /// Hands the leadership of the metadata log over to this voter.
    HandOver(Member),
    /// A change is needed, but must wait for a member to catch up or to respond.
    NotYet,
}

/// Returns the next change to make, or `None` if the membership is correct. `directory` returns a registered broker's
/// directory. A learner with an unregistered directory may have been replaced, or may be about to register. `is_gone`
/// returns true in the first case.
fn next_change(
    quorum: &QuorumState,
    directory: &dyn Fn(NodeId) -> Option<DirectoryId>,
    is_gone: &dyn Fn(&Member) -> bool,
) -> Option<Change> {
    if let Some(voters) = &quorum.unfinished {
        return Some(Change::Voters(voters.clone()));
    }
    let is_replaced = |member: &Member| is_other(member, directory);
    let members = || quorum.members.iter();
    for old in members().filter(|m| m.voter && is_replaced(&m.member)) {
        let candidate = members().find(|new| {
            new.member.node_id == old.member.node_id && !new.voter && !is_replaced(&new.member)
        });
        let Some(candidate) = candidate else { continue };
        let last = quorum.last_log.map_or(0, |index| index.get());
        if candidate.matched.map_or(0, |index| index.get()) + BEHIND_MAX < last {
            return Some(Change::NotYet);
        }
        let others = members().filter(|m| m.voter && m.member != old.member);
        let voters = others.map(|m| m.member).chain([candidate.member]);
        return Some(Change::Voters(voters.collect_btree()));
    }
    let is_here = |member: &Member| directory(member.node_id) == Some(member.directory_id);
    let forgotten = members().find(|m| !m.voter && !is_here(&m.member) && is_gone(&m.member));
    forgotten.map(|m| Change::Forget(m.member))
}

/// Whether the member's node has registered with another directory.
fn is_other(member: &Member, directory: &dyn Fn(NodeId) -> Option<DirectoryId>) -> bool {
    directory(member.node_id).is_some_and(|current| current != member.directory_id)
}

/// Applies membership changes while this node is the leader. Never returns.
pub(crate) async fn run(
    clock: Clock,
    mut images: watch::Receiver<Arc<MetadataImage>>,
    raft: RaftNode,
    successors: Successors,
) {
    let mut leadership = raft.leadership();
    // The learners that have not registered, and when each was first seen.
    let mut others: BTreeMap<Member, Instant> = BTreeMap::new();
    loop {
        let is_local = leadership.borrow_and_update().is_local;
        let image: Arc<MetadataImage> = Arc::clone(&images.borrow_and_update());
        let directory = |node| image.broker(node).map(|broker| broker.directory_id);
        let quorum = raft.metrics();
        let now = clock.now();
        let learners = quorum.members.iter().filter(|m| is_local && !m.voter);
        let known = std::mem::take(&mut others);
        for member in learners.map(|m| m.member) {
            if directory(member.node_id) != Some(member.directory_id) {
                others.insert(member, known.get(&member).copied().unwrap_or(now));
            }
        }
        let is_removed = |member: &Member| image.is_removed(member.node_id, member.directory_id);
        let is_serving = |member: &Member| {
            image.is_active(member.node_id)
                && directory(member.node_id) == Some(member.directory_id)
        };
        let is_gone = |member: &Member| {
            let since = others.get(member);
            if is_removed(member) {
                return since.is_some_and(|since| now.since(*since) >= REMOVED_MAX);
            }
            let progress = quorum.members.iter().find(|m| m.member == *member);
            let heard = progress.and_then(|progress| progress.heard_ago);
            since.is_some_and(|since| now.since(*since) >= REGISTER_MAX)
                && heard.is_none_or(|ago| ago >= REGISTER_MAX)
        };
        let change = is_local.then(|| {
            let intent = |node| image.node_intent(node);
            next_change(&quorum, &directory, &is_gone).or_else(|| {
                voters::next_change(&quorum, &intent, &is_serving, &|is_eligible| {
                    successors.best(is_eligible)
                })
            })
        });
        if let Some(change) = change.flatten() {
            let is_broker =
                |member: &Member| directory(member.node_id) == Some(member.directory_id);
            if let Err(error) = apply_change(&raft, &change, is_broker).await {
                tracing::warn!(
                    event = "members_not_changed",
                    %error,
                    "cannot change the members of the metadata quorum; retrying"
                );
            }
            if matches!(change, Change::NotYet | Change::HandOver(_)) {
                clock.sleep_until(clock.now() + RETRY_INTERVAL).await;
            }
            continue;
        }
        let wait = if others.keys().any(is_removed) {
            REMOVED_MAX
        } else {
            REGISTER_MAX
        };
        let changed = tokio::select! {
            changed = leadership.changed() => changed,
            changed = images.changed() => changed,
            () = clock.sleep_until(now + wait), if !others.is_empty() => Ok(()),
        };
        if changed.is_err() {
            // The node is shutting down.
            std::future::pending::<()>().await;
        }
    }
}

/// Applies a change. A member that loses its vote stays a learner if `is_broker` returns true for that member.
async fn apply_change(
    raft: &RaftNode,
    change: &Change,
    is_broker: impl Fn(&Member) -> bool,
) -> Result<(), MembershipError> {
    let changed = async {
        match change {
            Change::Voters(voters) => {
                let mut members = raft.metrics().members.into_iter();
                let retain =
                    members.any(|m| m.voter && !voters.contains(&m.member) && is_broker(&m.member));
                raft.change_voters(voters.clone(), retain).await?;
                let voters: Vec<_> = voters.iter().map(ToString::to_string).collect();
                tracing::info!(
                    event = "voters_changed",
                    voters = voters.join(","),
                    "the voters of the metadata quorum changed"
                );
            }
            Change::Forget(member) => {
                raft.remove_learner(*member).await?;
                tracing::info!(
                    event = "member_forgotten",
                    %member,
                    "removed a replaced or unregistered member from the metadata quorum"
                );
            }
            Change::HandOver(candidate) => raft.transfer_leadership(*candidate).await,
            Change::NotYet => {}
        }
        Ok(())
    };
    match tokio::time::timeout(CHANGE_MAX, changed).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(error)) => {
            tokio::time::sleep(RETRY_INTERVAL).await;
            Err(error)
        }
        // After a timeout, the next check finds out how far the change got.
        Err(_) => Ok(()),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use chronik_controller::{BrokerRegistered, MetadataRecord};
    use chronik_raft::{Leadership, MemberProgress};
    use chronik_types::{LogIndex, Uuid};

    use super::*;
    use crate::testing::{apply, broker, two_brokers};

    fn directory(id: u8) -> DirectoryId {
        DirectoryId::new(Uuid::from_bytes([id; 16]))
    }

    pub(crate) fn member(node: i32, id: u8) -> Member {
        Member {
            node_id: NodeId::new(node),
            directory_id: directory(id),
        }
    }

    /// Builds a quorum with one member for each tuple. A tuple has the node id, the directory id, whether the member
    /// votes, and how many of the 1,000 log entries the member has.
    pub(crate) fn quorum(members: &[(i32, u8, bool, u64)]) -> QuorumState {
        let members = members
            .iter()
            .map(|(node, id, voter, matched)| MemberProgress {
                member: member(*node, *id),
                address: Address::default(),
                voter: *voter,
                matched: Some(LogIndex::new(*matched)),
                heard_ago: None,
                caught_up_ago: None,
            });
        QuorumState {
            leadership: Leadership::default(),
            last_log: Some(LogIndex::new(1_000)),
            committed: None,
            has_committed_in_term: true,
            committed_by_leader: None,
            contact_ago: None,
            applied: None,
            snapshot: None,
            members: members.collect(),
            unfinished: None,
        }
    }

    #[test]
    fn a_new_directory_takes_over_the_vote_of_its_node_once_it_has_the_log() {
        // Node 3 has registered with directory 33.
        let registered = |node: NodeId| Some(directory([0, 1, 2, 33][node.get() as usize]));
        let of = |matched| {
            quorum(&[
                (1, 1, true, 1_000),
                (2, 2, true, 990),
                (3, 3, true, 500),
                (3, 33, false, matched),
            ])
        };
        let next = |quorum: &QuorumState| next_change(quorum, &registered, &|_| false);
        assert_eq!(next(&of(10)), Some(Change::NotYet));
        let voters = BTreeSet::from([member(1, 1), member(2, 2), member(3, 33)]);
        let replaced = Some(Change::Voters(voters.clone()));
        assert_eq!(next(&of(950)), replaced);
        let mut begun = of(950);
        begun.unfinished = Some(voters);
        assert_eq!(next_change(&begun, &|_| None, &|_| false), replaced);
    }

    #[test]
    fn an_id_is_taken_while_another_directory_runs_under_it() {
        let image = |fenced| {
            let registered = MetadataRecord::BrokerRegistered(BrokerRegistered {
                directory_id: directory(3),
                fenced,
                ..broker(NodeId::new(3))
            });
            let mut image = MetadataImage::default();
            apply(&mut image, vec![registered]);
            image
        };
        let why = is_taken(&image(false), &member(3, 33)).unwrap();
        let both = format!(
            "directory {}, but this process has directory {}",
            directory(3),
            directory(33)
        );
        assert!(why.contains(&both), "{why}");
        assert_eq!(is_taken(&image(false), &member(3, 3)), None);
        assert_eq!(is_taken(&image(false), &member(4, 4)), None);
        assert_eq!(is_taken(&image(true), &member(3, 33)), None);
    }

    #[test]
    fn join_responses_round_trip() {
        let duplicate = Joined::Duplicate("node 3 runs".to_owned());
        for joined in [Joined::Member, Joined::Replaced, duplicate] {
            assert_eq!(Joined::decode(&joined.encode()), joined);
        }
    }

    #[test]
    fn a_process_is_replaced_once_its_node_has_registered_again() {
        let image = two_brokers();
        let of = |node, broker_epoch| {
            is_replaced(&image, NodeId::new(node), BrokerEpoch::new(broker_epoch))
        };
        assert!(of(1, 1));
        assert!(!of(1, 2), "this is its current broker epoch");
        assert!(!of(3, 1), "node 3 is not registered");
    }

    #[test]
    fn learners_stay_until_they_are_gone_and_not_registered() {
        let registered = |node: NodeId| (node.get() == 4).then(|| directory(44));
        let next = |quorum: &QuorumState, gone| next_change(quorum, &registered, &|_| gone);
        let joined = quorum(&[(1, 1, true, 9), (4, 44, false, 9), (5, 5, false, 0)]);
        assert_eq!(next(&joined, false), None);
        assert_eq!(next(&joined, true), Some(Change::Forget(member(5, 5))));
        // Node 4 has two learners, and the learner with directory 4 is not registered. That learner may be about to
        // register, so it is kept until it counts as gone.
        let two = quorum(&[(1, 1, true, 9), (4, 4, false, 9), (4, 44, false, 9)]);
        assert_eq!(next(&two, false), None);
        assert_eq!(next(&two, true), Some(Change::Forget(member(4, 4))));
    }
}
