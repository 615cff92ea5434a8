//! The handshake between two nodes, in which they identify themselves and prove that they know the cluster secret.
//!
//! ```text
//! caller:   version u8, channel u8, cluster 16 bytes (zero: none yet), node i32, directory 16 bytes,
//!           target node i32, nonce 16 bytes
//! acceptor: version u8, cluster 16 bytes, node i32, directory 16 bytes, nonce 16 bytes, proof 32 bytes
//!           or: 0xff, the reason for the refusal
//! caller:   proof 32 bytes
//! ```
//! The caller sends version 1, and offers checksums in its nonce (see the `secret` module). The acceptor agrees by
//! sending version 2, and all later frames have checksums. Releases before 0.7.0 do neither, and are refused.
//!
//! A proof is the HMAC-SHA-256 of both sides' first messages, keyed with the secret. Each side adds its own label, so
//! that a proof cannot be replayed or reflected. Without a secret (loopback only) the key is empty, and the listener
//! decides what such a connection may do. The `secret` module chooses the key during a rotation. Over TLS the proofs
//! also cover the acceptor's certificate (channel binding), so a proxy that terminates TLS with another certificate
//! cannot relay the proofs.

use std::fmt;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use chronik_io::Rng;
use chronik_raft::{Member, read_member, write_member};
use chronik_settings::ANY_NODE;
use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{AnyError, ClusterId, NodeId, Uuid};
use hmac::Mac as _;
use tokio::io::{AsyncRead, AsyncWrite};

use super::frame::{self, HANDSHAKE_BYTES_MAX};
use super::secret::{Key, NONCE_BYTES, offers_checksums};
use super::{Channel, Secret};

const VERSION: u8 = 1;
const VERSION_WITH_CHECKSUMS: u8 = 2;
const REFUSED: u8 = 0xff;
const PROOF_BYTES: usize = 32;
/// The timeout of the whole handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// One end of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Identity {
    pub(crate) member: Member,
    /// `None` until the node is part of a cluster.
    pub(crate) cluster_id: Option<ClusterId>,
}

/// A connection that has passed the handshake.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Accepted {
    pub(crate) peer: Identity,
    pub(crate) channel: Channel,
    /// Whether the caller has proven that it knows a non-empty secret. If not, `peer` is unverified.
    pub(crate) has_secret: bool,
}

/// The caller's first message.
struct HandshakeStart {
    peer: Identity,
    to: NodeId,
    channel: Channel,
    nonce: [u8; NONCE_BYTES],
}

/// Why a handshake failed.
#[derive(Debug)]
pub(crate) enum HandshakeError {
    Io(io::Error),
    /// The peer is not a Chronik node, or uses an unknown handshake version.
    Malformed(DecodeError),
    /// The peer does not know this node's cluster secret.
    NotProven,
    /// Either side refused the connection, for the given reason.
    Refused(String),
    TimedOut,
}

impl fmt::Display for HandshakeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io(error) => error.fmt(f),
            Self::Malformed(error) => write!(
                f,
                "malformed handshake, the peer is not a Chronik node: {error}"
            ),
            Self::NotProven => f.write_str(
                "authentication failed: the cluster secrets differ; to add or change the secret of a running \
                 cluster, also set chronik.cluster.previous.secret",
            ),
            Self::Refused(why) => f.write_str(why),
            Self::TimedOut => f.write_str("the handshake timed out"),
        }
    }
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::Unsupported => Self::Refused(error.to_string()),
            _ => Self::Io(error),
        }
    }
}

impl From<DecodeError> for HandshakeError {
    fn from(error: DecodeError) -> Self {
        Self::Malformed(error)
    }
}

/// Runs the handshake as the connecting node. `to` is the node that the caller expects to reach. Returns the identity
/// of the node that has responded.
pub(crate) async fn introduce(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    me: Identity,
    to: NodeId,
    channel: Channel,
    secret: &Secret,
    rng: &Rng,
) -> Result<Identity, HandshakeError> {
    with_timeout(async {
        let mut opening = Writer::default();
        opening.u8(VERSION);
        opening.u8(channel.code());
        write_identity(&mut opening, me);
        opening.node(to);
        opening.bytes.extend(secret.nonce(rng, true));
        let opening = opening.bytes;
        frame::write(stream, &opening).await?;
        let response = frame::read(stream, HANDSHAKE_BYTES_MAX).await?;
        if response.first() == Some(&REFUSED) {
            return Err(HandshakeError::Refused(
                String::from_utf8_lossy(&response[1..]).into_owned(),
            ));
        }
        let (acceptor_handshake, proof) = response
            .split_at_checked(response.len().saturating_sub(PROOF_BYTES))
            .ok_or(DecodeError::Truncated)?;
        let mut r = Reader::new(acceptor_handshake);
        match r.u8()? {
            VERSION => return Err(HandshakeError::Refused(too_old(read_identity(&mut r)?))),
            version => check_version(version, VERSION_WITH_CHECKSUMS)?,
        }
        let peer = read_identity(&mut r)?;
        r.take(NONCE_BYTES)?;
        r.end()?;
        let is_proven = |key: &Key<'_>| {
            let expected = key.mac(b"answerer", [&opening, acceptor_handshake]);
            expected.verify_slice(proof).is_ok()
        };
        let key = secret.keys().find(is_proven);
        let key = key.ok_or(HandshakeError::NotProven)?;
        let proof = key
            .mac(b"caller", [&opening, acceptor_handshake])
            .finalize()
            .into_bytes();
        frame::write(stream, &proof).await?;
        Ok(peer)
    })
    .await
}

/// Runs the handshake as the accepting node.
pub(crate) async fn welcome(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    me: Identity,
    secret: &Secret,
    rng: &Rng,
) -> Result<Accepted, HandshakeError> {
    with_timeout(async {
        let opening = frame::read(stream, HANDSHAKE_BYTES_MAX).await?;
        let HandshakeStart {
            peer,
            to,
            channel,
            nonce,
        } = read_handshake(&opening)?;
        if let Err(why) = check(me, peer, to, channel) {
            return refuse(stream, why.to_string()).await;
        }
        if !offers_checksums(&nonce) {
            return refuse(stream, too_old(peer)).await;
        }
        let mut acceptor_handshake = Writer::default();
        acceptor_handshake.u8(VERSION_WITH_CHECKSUMS);
        write_identity(&mut acceptor_handshake, me);
        acceptor_handshake.bytes.extend(secret.nonce(rng, false));
        let acceptor_handshake = acceptor_handshake.bytes;
        let key = secret.key_for(&nonce);
        let proof = key
            .mac(b"answerer", [&opening, &acceptor_handshake])
            .finalize();
        frame::write(
            stream,
            &[&acceptor_handshake[..], &proof.into_bytes()].concat(),
        )
        .await?;
        let proof = frame::read(stream, HANDSHAKE_BYTES_MAX).await?;
        key.mac(b"caller", [&opening, &acceptor_handshake])
            .verify_slice(&proof)
            .map_err(|_| HandshakeError::NotProven)?;
        Ok(Accepted {
            peer,
            channel,
            has_secret: key.is_secret(),
        })
    })
    .await
}

/// Reads the first message of a handshake without TLS, and responds that TLS is required.
pub(crate) async fn refuse_plaintext<T>(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
) -> Result<T, HandshakeError> {
    with_timeout(async {
        frame::read(stream, HANDSHAKE_BYTES_MAX).await?;
        let why = "plaintext to a node that requires TLS: the connecting node needs chronik.internal.tls = connect \
                   or require";
        refuse(stream, why.to_owned()).await
    })
    .await
}

async fn refuse<T>(
    stream: &mut (impl AsyncWrite + Unpin),
    why: String,
) -> Result<T, HandshakeError> {
    frame::write(stream, &[&[REFUSED], why.as_bytes()].concat()).await?;
    Err(HandshakeError::Refused(why))
}

pub(super) async fn with_timeout<T>(
    exchange: impl Future<Output = Result<T, HandshakeError>>,
) -> Result<T, HandshakeError> {
    tokio::time::timeout(HANDSHAKE_TIMEOUT, exchange)
        .await
        .unwrap_or(Err(HandshakeError::TimedOut))
}

/// Checks that the node ids and cluster ids are compatible. The reason for a mismatch is not secret, so it is sent to
/// the peer before authentication.
fn check(me: Identity, peer: Identity, to: NodeId, channel: Channel) -> Result<(), AnyError> {
    let own = me.member.node_id;
    if to != own && to != ANY_NODE {
        return Err(format!("this is node {own}, not node {to}").into());
    }
    if peer.member.node_id == own && peer.member != me.member {
        return Err(format!(
            "duplicate node.id {own}: used by directories {} and {}",
            me.member.directory_id, peer.member.directory_id
        )
        .into());
    }
    match (me.cluster_id, peer.cluster_id) {
        // The control channel is exempt, because voters use it to agree on a cluster id.
        (Some(ours), Some(theirs)) if ours != theirs && channel != Channel::Control => {
            Err(format!(
                "cluster id mismatch between node {own} and node {}: {ours} and {theirs}",
                peer.member.node_id
            )
            .into())
        }
        _ => Ok(()),
    }
}

fn too_old(peer: Identity) -> String {
    format!(
        "node {} runs a release before 0.7.0; upgrade the cluster to 0.7.0 first, or stop all nodes and then start \
         them with the new release",
        peer.member.node_id
    )
}

fn read_handshake(opening: &Bytes) -> Result<HandshakeStart, DecodeError> {
    let mut r = Reader::new(opening);
    check_version(r.u8()?, VERSION)?;
    let channel = Channel::from_code(r.u8()?).ok_or(DecodeError::Invalid {
        what: "connection channel",
    })?;
    let peer = read_identity(&mut r)?;
    let to = r.node()?;
    let bytes = r.take(NONCE_BYTES)?;
    r.end()?;
    Ok(HandshakeStart {
        peer,
        to,
        channel,
        nonce: std::array::from_fn(|at| bytes[at]),
    })
}

fn check_version(version: u8, newest: u8) -> Result<(), DecodeError> {
    if version == newest {
        return Ok(());
    }
    Err(DecodeError::UnsupportedVersion {
        what: "the handshake",
        version,
        newest,
    })
}

fn write_identity(w: &mut Writer, identity: Identity) {
    w.uuid(identity.cluster_id.map_or(Uuid::ZERO, ClusterId::get));
    write_member(w, &identity.member);
}

fn read_identity(r: &mut Reader<'_>) -> Result<Identity, DecodeError> {
    let cluster = r.uuid()?;
    Ok(Identity {
        cluster_id: (!cluster.is_zero()).then(|| ClusterId::new(cluster)),
        member: read_member(r)?,
    })
}

#[cfg(test)]
mod tests {
    use chronik_types::DirectoryId;

    use super::*;

    fn identity(node: i32, directory: u8, cluster: Option<u8>) -> Identity {
        let uuid = |byte| Uuid::from_bytes([byte; 16]);
        Identity {
            member: Member {
                node_id: NodeId::new(node),
                directory_id: DirectoryId::new(uuid(directory)),
            },
            cluster_id: cluster.map(|byte| ClusterId::new(uuid(byte))),
        }
    }

    /// Runs a handshake, and returns the peer identity or the error that each side gets.
    async fn run_handshake(
        caller: (Identity, &str),
        answerer: (Identity, &str),
        to: i32,
    ) -> (Result<Identity, String>, Result<Identity, String>) {
        let (mut a, mut b) = tokio::io::duplex(4096);
        let rng = Rng::seeded(1);
        let ours = Secret::new(caller.1.as_bytes());
        let theirs = Secret::new(answerer.1.as_bytes());
        let calling = async {
            let called = introduce(
                &mut a,
                caller.0,
                NodeId::new(to),
                Channel::Append,
                &ours,
                &rng,
            )
            .await;
            drop(a);
            called.map_err(|error| error.to_string())
        };
        let answering = async {
            let heard = welcome(&mut b, answerer.0, &theirs, &rng).await;
            drop(b);
            heard
                .map(|accepted| accepted.peer)
                .map_err(|error| error.to_string())
        };
        tokio::join!(calling, answering)
    }

    #[tokio::test]
    async fn nodes_with_the_same_secret_authenticate_each_other() {
        let one = identity(1, 1, Some(9));
        let two = identity(2, 2, None);
        let (called, responded) = run_handshake((one, "s"), (two, "s"), 2).await;
        assert_eq!((called.unwrap(), responded.unwrap()), (two, one));
    }

    #[tokio::test]
    async fn different_secrets_fail_the_handshake_on_both_sides() {
        let one = identity(1, 1, Some(9));
        let two = identity(2, 2, Some(9));
        for secrets in [("s", "t"), ("", "t"), ("s", "")] {
            let (called, responded) = run_handshake((one, secrets.0), (two, secrets.1), 2).await;
            assert!(called.unwrap_err().contains("the cluster secrets differ"));
            assert!(responded.is_err());
        }
    }

    /// Whether a non-empty secret was proven, or `None` if the handshake fails. Each node's secrets are given as
    /// `CURRENT[+PREVIOUS]`.
    async fn has_secret(caller: &str, answerer: &str) -> Option<bool> {
        let [ours, theirs] = [caller, answerer].map(|text| {
            let mut keys = text.split('+').map(str::as_bytes);
            Secret::new(keys.next().unwrap()).with_previous(keys.next())
        });
        let one = identity(1, 1, None);
        let two = identity(2, 2, None);
        let rng = Rng::seeded(1);
        let (mut a, mut b) = tokio::io::duplex(4096);
        let calling = async {
            let called = introduce(&mut a, one, ANY_NODE, Channel::Append, &ours, &rng).await;
            drop(a);
            called.is_ok()
        };
        let (called, accepted) = tokio::join!(calling, welcome(&mut b, two, &theirs, &rng));
        assert_eq!(called, accepted.is_ok(), "{caller} to {answerer}");
        accepted.ok().map(|accepted| accepted.has_secret)
    }

    #[tokio::test]
    async fn nodes_that_are_one_restart_apart_in_a_rotation_connect_in_both_directions() {
        for (one, other, expected) in [
            ("old", "new+old", Some(true)),
            ("new+old", "new+old", Some(true)),
            ("new+old", "new", Some(true)),
            ("old+new", "new+old", Some(true)),
            ("", "new+", Some(false)),
            ("new+", "new+", Some(true)),
            ("new+", "new", Some(true)),
            ("old", "new", None),
            ("", "new+old", None),
            ("other", "new+old", None),
            ("other", "new+", None),
        ] {
            assert_eq!(has_secret(one, other).await, expected, "{one} {other}");
            assert_eq!(has_secret(other, one).await, expected, "{other} {one}");
        }
    }

    #[tokio::test]
    async fn a_node_of_release_0_6_0_is_refused_in_both_directions() {
        let one = identity(1, 1, None);
        let two = identity(2, 2, None);
        let secret = Secret::new(b"s");
        let rng = Rng::seeded(1);
        let (mut a, mut b) = tokio::io::duplex(4096);
        let opening: [&[u8]; 6] = [
            &[1, 3],
            &[0; 16],
            &[0, 0, 0, 1],
            &[1; 16],
            &[0, 0, 0, 2],
            &[7; 16],
        ];
        frame::write(&mut a, &opening.concat()).await.unwrap();
        welcome(&mut b, two, &secret, &rng).await.unwrap_err();
        let response = frame::read(&mut a, HANDSHAKE_BYTES_MAX).await.unwrap();
        assert!(response.starts_with(b"\xffnode 1 runs a release before 0.7.0"));

        let release_0_6_0 = async {
            let opening = frame::read(&mut b, HANDSHAKE_BYTES_MAX).await.unwrap();
            assert_eq!(
                (opening[0], opening.len(), &opening[50..54]),
                (1, 58, &b"CRC2"[..])
            );
            let printed: [&[u8]; 5] = [&[1], &[0; 16], &[0, 0, 0, 2], &[2; 16], &[7; 16]];
            let printed = printed.concat();
            let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, b"s");
            let proof = ring::hmac::sign(&key, &[b"answerer", &opening[..], &printed].concat());
            frame::write(&mut b, &[&printed, proof.as_ref()].concat())
                .await
                .unwrap();
        };
        let (called, ()) = tokio::join!(
            introduce(&mut a, one, ANY_NODE, Channel::Append, &secret, &rng),
            release_0_6_0
        );
        assert!(
            called
                .unwrap_err()
                .to_string()
                .starts_with("node 2 runs a release before 0.7.0")
        );
    }

    #[tokio::test]
    async fn a_proof_is_not_valid_on_another_tls_connection_or_without_tls() {
        let one = identity(1, 1, None);
        let two = identity(2, 2, None);
        let secret = Secret::new(b"s");
        let rng = Rng::seeded(1);
        for (binding, is_accepted) in [(vec![1], true), (vec![2], false), (vec![], false)] {
            let ours = secret.bound_to(vec![1]);
            let theirs = secret.bound_to(binding);
            let (mut a, mut b) = tokio::io::duplex(4096);
            let calling = async {
                let called = introduce(&mut a, one, ANY_NODE, Channel::Append, &ours, &rng).await;
                drop(a);
                called.is_ok()
            };
            let (called, responded) = tokio::join!(calling, welcome(&mut b, two, &theirs, &rng));
            assert_eq!((called, responded.is_ok()), (is_accepted, is_accepted));
        }
    }

    #[tokio::test]
    async fn a_wrong_node_id_or_cluster_id_is_refused_with_the_reason() {
        let two = identity(2, 2, Some(9));
        for (caller, to, why) in [
            (identity(1, 1, Some(9)), 3, "this is node 2, not node 3"),
            (identity(2, 5, Some(9)), 2, "duplicate node.id 2"),
            (
                identity(1, 1, Some(8)),
                2,
                "cluster id mismatch between node 2 and node 1",
            ),
        ] {
            let (called, responded) = run_handshake((caller, "s"), (two, "s"), to).await;
            assert!(called.unwrap_err().contains(why), "{why}");
            assert!(responded.unwrap_err().contains(why), "{why}");
        }
    }

    #[tokio::test]
    async fn a_message_of_another_protocol_is_rejected_as_malformed() {
        let secret = Secret::default();
        let (mut a, mut b) = tokio::io::duplex(4096);
        frame::write(&mut a, b"GET / HTTP/1.1").await.unwrap();
        let heard = welcome(&mut b, identity(1, 1, None), &secret, &Rng::seeded(1)).await;
        assert!(matches!(heard, Err(HandshakeError::Malformed(_))));
    }
}
