//! Decides what a connection may do if it has not authenticated with the cluster secret.
//!
//! Such connections exist only on loopback. A cluster that is open to every client admits all of these connections. Two
//! kinds of cluster serve only callers that identify themselves as an existing member: a cluster that restricts its
//! clients, and a cluster to which a secret is being added.
//!
//! Out of scope: proving the caller's identity, which needs the secret. Also out of scope: recognizing a Raft leader
//! that joined while this node was down. This node cannot look up such a leader, because only the leader itself
//! describes the quorum.

use chronik_controller::MetadataImage;
use chronik_raft::{Member, QuorumState};
use chronik_types::SecurityProtocol;

use super::PeerContext;
use crate::peer::PeerApiKey;
use crate::peer::handshake::Accepted;

/// The admission status of a connection's caller. It changes with the metadata.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Admission {
    /// The caller has authenticated with the secret, needs no secret, or is a member.
    Admitted,
    /// This node has no metadata log yet, so it knows no members.
    Undecided,
    NotMember,
}

impl Admission {
    pub(super) fn of(context: &PeerContext, accepted: &Accepted) -> Self {
        if accepted.has_secret {
            return Self::Admitted;
        }
        let config = &context.node.config;
        let image = context.raft.image().borrow().clone();
        let is_guarded =
            !config.cluster_secret.is_empty() || config.restricts_clients() || has_sasl(&image);
        let member = accepted.peer.member;
        if !is_guarded || is_registered(&image, member) {
            Self::Admitted
        } else {
            Self::in_quorum(&context.raft.metrics(), member)
        }
    }

    fn in_quorum(quorum: &QuorumState, member: Member) -> Self {
        // The Raft leader is accepted even if it is not listed as a member. A node that replays the log from its start
        // may not yet have reached the record that added the leader.
        let mut known = quorum.members.iter().map(|known| known.member);
        let is_known = quorum.leadership.leader == Some(member) || known.any(|m| m == member);
        // Never admit the zero directory id. It is only a placeholder for a voter that was absent when the cluster
        // formed.
        if is_known && !member.directory_id.get().is_zero() {
            Self::Admitted
        } else if quorum.members.is_empty() {
            Self::Undecided
        } else {
            Self::NotMember
        }
    }

    /// Whether a request is served. `Introduce` and `Protections` are always allowed, because they are read-only and
    /// the voters need them to form a cluster.
    pub(super) const fn permits(self, key: Option<PeerApiKey>) -> bool {
        matches!(
            (self, key),
            (Self::Admitted, _)
                | (_, Some(PeerApiKey::Introduce | PeerApiKey::Protections))
                | (
                    Self::Undecided,
                    Some(PeerApiKey::Form | PeerApiKey::Raft(_))
                )
        )
    }
}

/// The reason why a node without the secret is refused. Both the refusing node and the refused node log this reason.
pub(super) fn refusal(member: Member) -> String {
    format!(
        "node {member} is not a member, and this cluster admits a new member only with a cluster secret: add one to \
         the running nodes (see `chronik docs security/the-cluster-secret`), and start the new node with \
         --cluster-secret-file; if instead it is a controller that joined while the refusing node was down, restart \
         it so that an older member takes over"
    )
}

fn is_registered(image: &MetadataImage, member: Member) -> bool {
    let broker = image.broker(member.node_id);
    broker.is_some_and(|broker| broker.directory_id == member.directory_id)
}

/// Whether any node of the cluster has a SASL listener.
fn has_sasl(image: &MetadataImage) -> bool {
    let sasl = [SecurityProtocol::SaslPlaintext, SecurityProtocol::SaslSsl];
    let mut listeners = image.brokers().flat_map(|broker| broker.listeners.iter());
    listeners.any(|listener| {
        sasl.iter()
            .any(|of| *of as i16 == listener.security_protocol)
    })
}

#[cfg(test)]
mod tests {
    use chronik_raft::RpcKind;

    use super::*;
    use crate::metadata::membership::tests::{member, quorum};

    #[test]
    fn a_member_is_known_by_its_node_id_and_its_directory() {
        let mut known = quorum(&[(1, 1, true, 9), (2, 0, true, 0), (4, 4, false, 9)]);
        known.leadership.leader = Some(member(5, 5));
        for (claimed, verdict) in [
            (member(1, 1), Admission::Admitted),
            (member(4, 4), Admission::Admitted),
            (member(5, 5), Admission::Admitted),
            (member(1, 11), Admission::NotMember),
            (member(2, 0), Admission::NotMember),
            (member(9, 9), Admission::NotMember),
        ] {
            assert_eq!(Admission::in_quorum(&known, claimed), verdict, "{claimed}");
        }
        let undecided = Admission::in_quorum(&quorum(&[]), member(1, 1));
        assert_eq!(undecided, Admission::Undecided);
    }

    #[test]
    fn the_refusal_has_a_remedy_for_a_new_node_and_for_an_unknown_controller() {
        let why = refusal(member(1, 11));
        assert!(
            why.contains("--cluster-secret-file") && why.contains("restart it"),
            "{why}"
        );
    }

    #[test]
    fn other_callers_may_only_introduce_themselves_or_form_a_cluster_with_an_empty_node() {
        let permitted = |verdict: Admission| -> Vec<_> {
            let keys = (0..=u16::MAX).filter_map(PeerApiKey::from_code);
            keys.filter(|key| verdict.permits(Some(*key))).collect()
        };
        assert_eq!(
            permitted(Admission::NotMember),
            [PeerApiKey::Introduce, PeerApiKey::Protections]
        );
        let mut forming = RpcKind::ALL.map(PeerApiKey::Raft).to_vec();
        forming.extend([
            PeerApiKey::Introduce,
            PeerApiKey::Form,
            PeerApiKey::Protections,
        ]);
        assert_eq!(permitted(Admission::Undecided), forming);
    }
}
