//! Reports the state of the metadata quorum, on any node.
//!
//! Only the leader knows the progress of the other members, so a follower requests the state from the leader. Even
//! without a leader, a node reports how far its own metadata image lags and when it last had contact with a leader, so
//! that a stale image can be recognised. Times are sent as ages, because clocks differ between machines. Membership
//! changes are in `membership.rs`.
//!
//! ```text
//! leader's response: leader i32, term u64, high watermark u64, replicas
//! replica:           member, address, is voter, log end, ms since last contact, ms since caught up (last three
//! optional)
//! ```

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_controller::MetadataImage;
use chronik_metrics::Scrape;
use chronik_raft::{Member, MemberProgress, QuorumState, RaftNode, read_member, write_member};
use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{AnyError, CollectBTree, LogIndex, NodeId};

use crate::peer::{Channel, PeerApiKey, Peers};

/// How long `describe` waits for a leader and its response.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);
/// After this long without contact, a leader stops considering itself the leader, and a follower assumes that there is
/// no leader. The timeout is needed because openraft keeps reporting the last leader in both cases.
pub(crate) const LEADER_CONTACT_TIMEOUT: Duration = Duration::from_secs(3);
/// The backoff before a retry with the same leader.
const RETRY: Duration = Duration::from_millis(100);

/// The interval at which an ongoing change of voters is checked.
const VOTE_POLL: Duration = Duration::from_millis(20);

/// The state of the quorum, as its leader reports it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Quorum {
    pub(crate) leader: NodeId,
    pub(crate) term: u64,
    /// The exclusive end of the committed entries.
    pub(crate) high_watermark: u64,
    pub(crate) replicas: Vec<QuorumReplica>,
}

/// One replica of the metadata log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct QuorumReplica {
    pub(crate) member: Member,
    /// The address of the replica's internal listener; empty on a single node.
    pub(crate) address: String,
    /// False for an observer.
    pub(crate) is_voter: bool,
    /// The exclusive end of the replica's log.
    pub(crate) log_end: Option<u64>,
    pub(crate) heard_ago: Option<Duration>,
    pub(crate) caught_up_ago: Option<Duration>,
}

/// How current this node's own image is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ImageAge {
    /// The exclusive end of the entries that this node has applied.
    pub(crate) end: u64,
    /// The last high watermark that this node has learned.
    pub(crate) high_watermark: u64,
    /// The time since the last contact with the leader, or `None` if there has been no contact. On the leader itself,
    /// this is the time since the last contact with a majority.
    pub(crate) contact_ago: Option<Duration>,
}

impl ImageAge {
    /// The number of committed entries that this node has not applied.
    const fn behind(&self) -> u64 {
        self.high_watermark.saturating_sub(self.end)
    }

    /// Adds the image's gauges to a scrape of `/metrics`.
    pub(crate) fn add_metrics(&self, scrape: &mut Scrape) {
        let help = "End offset of the metadata log as applied on this node.";
        scrape.gauge("metadata_end_offset", help, self.end);
        let help = "Committed metadata log entries that this node has not applied yet.";
        scrape.gauge("metadata_behind", help, self.behind());
        // This gauge is omitted until the first contact.
        if let Some(ago) = self.contact_ago {
            let help = "Time since the last contact with the controller; on the controller, with a majority.";
            let millis = u64::try_from(ago.as_millis()).unwrap_or(u64::MAX);
            scrape.gauge("metadata_contact_milliseconds", help, millis);
        }
    }
}

/// The description of the image in the response of `/readyz`.
impl fmt::Display for ImageAge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.end.checked_sub(1) {
            Some(index) => write!(f, "metadata index {index}")?,
            None => f.write_str("metadata index none")?,
        }
        if self.behind() > 0 {
            write!(f, ", {} entries behind", self.behind())?;
        }
        match self.contact_ago {
            // A single node is its own majority, so its time since the last contact is always zero. That time is not
            // shown.
            Some(Duration::ZERO) => Ok(()),
            Some(ago) => write!(
                f,
                ", last contact with the controller {} ms ago",
                ago.as_millis()
            ),
            None => f.write_str(", no contact with the controller yet"),
        }
    }
}

/// Queries the quorum's state. Cheap to clone.
#[derive(Clone)]
pub(crate) struct QuorumClient {
    raft: RaftNode,
    peers: Arc<Peers>,
}

impl QuorumClient {
    pub(crate) const fn new(raft: RaftNode, peers: Arc<Peers>) -> Self {
        Self { raft, peers }
    }

    /// The state according to the leader; `None` if no leader responds within [`DESCRIBE_TIMEOUT`].
    pub(crate) async fn describe(&self) -> Option<Quorum> {
        tokio::time::timeout(DESCRIBE_TIMEOUT, self.describe_with_retries())
            .await
            .ok()?
    }

    async fn describe_with_retries(&self) -> Option<Quorum> {
        let mut leadership = self.raft.leadership();
        loop {
            leadership.mark_unchanged();
            let state = self.raft.metrics();
            if let Some(own) = local_quorum(&state, &self.peers) {
                return Some(own);
            }
            if let Some(leader) = state.leadership.leader
                && leader != self.raft.member()
            {
                let request = self.request_from_leader(PeerApiKey::DescribeQuorum, leader, &state);
                tokio::select! {
                    reported = request => if reported.is_some() {
                        return reported;
                    },
                    // Retries as soon as the leadership changes, because the request would never complete if the old
                    // leader's machine is down.
                    Ok(()) = leadership.changed() => continue,
                }
            }
            // Retries at once with a new leader, and otherwise after the backoff.
            if let Ok(Err(_)) = tokio::time::timeout(RETRY, leadership.changed()).await {
                // Raft has stopped, so the node is shutting down.
                return None;
            }
        }
    }

    async fn request_from_leader(
        &self,
        key: PeerApiKey,
        leader: Member,
        state: &QuorumState,
    ) -> Option<Quorum> {
        let known = state.members.iter().find(|known| known.member == leader)?;
        let address = address_of(known, &self.peers);
        let channel = Channel::Control;
        let call = self
            .peers
            .call(leader.node_id, &address, channel, key, Bytes::new());
        let responded = call.await.map_err(|error| error.to_string());
        let reported = responded.and_then(|body| decode(&body).map_err(|error| error.to_string()));
        reported
            .inspect_err(|error| {
                tracing::debug!(
                    event = "quorum_unknown",
                    node = %leader.node_id,
                    error,
                    "cannot get the quorum state from its leader"
                );
            })
            .ok()
    }

    /// Requests the index of the last committed entry from the leader, without retries. Returns `None` if there is no
    /// leader or the request fails.
    pub(crate) async fn last_committed(&self) -> Option<LogIndex> {
        let state = self.raft.metrics();
        let quorum = match local_quorum(&state, &self.peers)
            .filter(|_| has_current_high_watermark(&state))
        {
            Some(own) => own,
            None => {
                let other = live_remote_leader(&state, self.raft.member())?;
                self.request_from_leader(PeerApiKey::DescribeQuorum, other, &state)
                    .await?
            }
        };
        quorum.high_watermark.checked_sub(1).map(LogIndex::new)
    }

    /// Waits until a majority has confirmed this node as the leader, or until the node stops considering itself the
    /// leader. The confirmation is needed because an isolated leader keeps considering itself the leader for
    /// [`LEADER_CONTACT_TIMEOUT`]. In that time, the other nodes can replace and fence the isolated leader.
    pub(crate) async fn confirm_own_leadership(&self) {
        while self.is_led_here() && self.raft.read_barrier().await.is_err() {
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Like [`Self::last_committed`], but a majority confirms the leader, which may be on this node's side of a network
    /// partition. Returns `None` once there is no leader on another node that can be asked for this.
    pub(crate) async fn last_confirmed(&self) -> Option<LogIndex> {
        while self
            .committed_image()
            .has_level(chronik_types::ChronikVersion::SafeDefaults)
        {
            let state = self.raft.metrics();
            let leader = live_remote_leader(&state, self.raft.member())?;
            if let Some(quorum) = self
                .request_from_leader(PeerApiKey::ConfirmQuorum, leader, &state)
                .await
            {
                return quorum.high_watermark.checked_sub(1).map(LogIndex::new);
            }
            tokio::time::sleep(RETRY).await;
        }
        None
    }

    /// Whether this node leads the metadata log and has had recent contact with a majority.
    pub(crate) fn is_led_here(&self) -> bool {
        is_led_here(&self.raft.metrics())
    }

    /// The metadata image as of the last entry that this node has applied.
    pub(crate) fn committed_image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.raft.image().borrow())
    }

    /// The voters, according to this node's log.
    pub(crate) fn voters(&self) -> BTreeSet<Member> {
        let members = self.raft.metrics().members.into_iter();
        members
            .filter(|m| m.voter)
            .map(|m| m.member)
            .collect_btree()
    }

    /// If `votes` is true, waits until `node` is a voter in the committed membership. If `votes` is false, waits until
    /// `node` is not a voter in that membership.
    pub(crate) async fn wait_for_vote(&self, node: NodeId, votes: bool) {
        let is_done = |state: &QuorumState| {
            let mut members = state.members.iter();
            state.unfinished.is_none()
                && members.any(|m| m.voter && m.member.node_id == node) == votes
        };
        // `seen_at` is the last index of this node's log at the time when the change was first seen. The change is
        // committed once that index has been applied.
        let mut seen_at = None;
        loop {
            let state = self.raft.metrics();
            seen_at = seen_at.or(state.last_log).filter(|_| is_done(&state));
            if seen_at.is_some() && state.applied >= seen_at {
                return;
            }
            tokio::time::sleep(VOTE_POLL).await;
        }
    }

    /// Returns how far `image` lags behind the leader, and the time since the last contact.
    pub(crate) fn age_of(&self, image: &MetadataImage) -> ImageAge {
        let state = self.raft.metrics();
        let end = end_of(image.applied());
        ImageAge {
            end,
            high_watermark: end_of(state.committed_by_leader).max(end),
            contact_ago: state.contact_ago,
        }
    }
}

/// Handles another node's request for the quorum state. Fails unless this node is the leader.
pub(crate) fn answer(raft: &RaftNode, peers: &Peers) -> Result<Bytes, AnyError> {
    let state = raft.metrics();
    let quorum = local_quorum(&state, peers).filter(|_| has_current_high_watermark(&state));
    Ok(quorum
        .map(|quorum| encode(&quorum))
        .ok_or_else(|| "this node is not the leader of the metadata quorum".to_owned())?)
}

/// Whether this node is the leader and has committed an entry in its term. Until then, a new leader's high watermark
/// can be lower than that of the previous leader. Such a high watermark would make a stale image look current.
fn has_current_high_watermark(state: &QuorumState) -> bool {
    is_led_here(state) && state.has_committed_in_term
}

fn is_led_here(state: &QuorumState) -> bool {
    state.leadership.is_local && state.is_led(LEADER_CONTACT_TIMEOUT)
}

/// Returns the leader if it is another node and has had recent contact with this node. The contact is checked because
/// openraft keeps reporting the last leader even when there is no majority.
fn live_remote_leader(state: &QuorumState, me: Member) -> Option<Member> {
    let leader = state.leadership.leader.filter(|leader| *leader != me)?;
    state.is_led(LEADER_CONTACT_TIMEOUT).then_some(leader)
}

/// The quorum, if this node leads it.
fn local_quorum(state: &QuorumState, peers: &Peers) -> Option<Quorum> {
    let leader = state.leadership.leader?;
    is_led_here(state).then(|| Quorum {
        leader: leader.node_id,
        term: state.leadership.term,
        high_watermark: end_of(state.committed),
        replicas: state
            .members
            .iter()
            .map(|member| QuorumReplica {
                member: member.member,
                address: address_of(member, peers),
                is_voter: member.voter,
                log_end: member.matched.map(|index| end_of(Some(index))),
                heard_ago: member.heard_ago,
                caught_up_ago: member.caught_up_ago,
            })
            .collect(),
    })
}

/// The address of a member's internal listener: its registered address, or else the address with which it joined.
pub(crate) fn address_of(member: &MemberProgress, peers: &Peers) -> String {
    let reported = peers.address_of(&member.member);
    reported.unwrap_or_else(|| member.address.0.clone())
}

/// The exclusive end of a log whose last entry has the index `last`.
pub(crate) fn end_of(last: Option<LogIndex>) -> u64 {
    last.map_or(0, |index| index.get() + 1)
}

fn encode(quorum: &Quorum) -> Bytes {
    let millis = |w: &mut Writer, ago: Duration| {
        w.u64(u64::try_from(ago.as_millis()).unwrap_or(u64::MAX));
    };
    let mut w = Writer::default();
    w.node(quorum.leader);
    w.u64(quorum.term);
    w.u64(quorum.high_watermark);
    w.list(quorum.replicas.iter(), |w, replica| {
        write_member(w, &replica.member);
        w.str(&replica.address);
        w.bool(replica.is_voter);
        w.option(replica.log_end, Writer::u64);
        w.option(replica.heard_ago, millis);
        w.option(replica.caught_up_ago, millis);
    });
    w.bytes.into()
}

fn decode(body: &[u8]) -> Result<Quorum, DecodeError> {
    let millis = |r: &mut Reader<'_>| Ok(Duration::from_millis(r.u64()?));
    let mut r = Reader::new(body);
    let quorum = Quorum {
        leader: r.node()?,
        term: r.u64()?,
        high_watermark: r.u64()?,
        replicas: r.list(|r| {
            Ok(QuorumReplica {
                member: read_member(r)?,
                address: r.str()?,
                is_voter: r.bool()?,
                log_end: r.option(Reader::u64)?,
                heard_ago: r.option(millis)?,
                caught_up_ago: r.option(millis)?,
            })
        })?,
    };
    r.end()?;
    Ok(quorum)
}

#[cfg(test)]
mod tests {
    use chronik_raft::Leadership;
    use chronik_types::{DirectoryId, Uuid};

    use super::*;
    use crate::testing::scraped;

    fn member(id: i32) -> Member {
        Member {
            node_id: NodeId::new(id),
            directory_id: DirectoryId::new(Uuid::from_bytes([1; 16])),
        }
    }

    fn state(leader: Option<Member>, contact_ago: Option<Duration>) -> QuorumState {
        QuorumState {
            leadership: Leadership {
                term: 7,
                leader,
                is_local: leader == Some(member(1)),
            },
            last_log: None,
            committed: None,
            has_committed_in_term: false,
            committed_by_leader: None,
            contact_ago,
            applied: None,
            snapshot: None,
            members: Vec::new(),
            unfinished: None,
        }
    }

    #[test]
    fn a_new_leader_reports_no_high_watermark_until_it_has_committed_in_its_term() {
        let mut state = state(Some(member(1)), Some(Duration::ZERO));
        assert!(is_led_here(&state) && !has_current_high_watermark(&state));
        state.has_committed_in_term = true;
        assert!(has_current_high_watermark(&state));
    }

    #[test]
    fn only_a_remote_leader_with_recent_contact_is_queried() {
        let asked =
            |leader, contact_ago| live_remote_leader(&state(leader, contact_ago), member(1));
        let just_now = Some(Duration::ZERO);
        let two = Some(member(2));
        assert_eq!(asked(two, just_now), two);
        assert_eq!(asked(two, Some(LEADER_CONTACT_TIMEOUT)), None);
        assert_eq!(asked(two, None), None);
        assert_eq!(asked(Some(member(1)), just_now), None);
        assert_eq!(asked(None, just_now), None);
    }

    #[test]
    fn the_quorum_state_round_trips() {
        let replica = |id, log_end: Option<u64>| QuorumReplica {
            member: member(id),
            address: format!("h{id}:1"),
            is_voter: id < 3,
            log_end,
            heard_ago: log_end.map(Duration::from_millis),
            caught_up_ago: None,
        };
        let quorum = Quorum {
            leader: NodeId::new(1),
            term: 7,
            high_watermark: 12,
            replicas: vec![replica(1, Some(13)), replica(2, None), replica(3, Some(2))],
        };
        let bytes = encode(&quorum);
        assert_eq!(decode(&bytes).unwrap(), quorum);
        assert!(decode(&bytes[1..]).is_err());
    }

    #[test]
    fn the_image_age_is_shown_as_text_and_as_metrics() {
        let mut age = ImageAge {
            end: 8,
            high_watermark: 8,
            contact_ago: Some(Duration::ZERO),
        };
        assert_eq!(age.to_string(), "metadata index 7");
        assert!(
            scraped(|scrape| age.add_metrics(scrape)).contains("\nchronik_metadata_behind 0\n")
        );
        age.high_watermark = 11;
        age.contact_ago = Some(Duration::from_millis(1500));
        let text =
            "metadata index 7, 3 entries behind, last contact with the controller 1500 ms ago";
        assert_eq!(age.to_string(), text);
        let metrics = scraped(|scrape| age.add_metrics(scrape));
        assert!(metrics.contains("\nchronik_metadata_behind 3\n"));
        assert!(metrics.contains("\nchronik_metadata_contact_milliseconds 1500\n"));
        let empty = ImageAge {
            end: 0,
            high_watermark: 0,
            contact_ago: None,
        };
        let text = "metadata index none, no contact with the controller yet";
        assert_eq!(empty.to_string(), text);
        assert!(!scraped(|scrape| empty.add_metrics(scrape)).contains("contact"));
    }
}
