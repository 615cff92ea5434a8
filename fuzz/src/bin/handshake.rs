//! Fuzzes the handshake between nodes. The first byte selects the secrets and one of three checks: the input is sent to
//! the accepting node, or sent to the connecting node, or used to corrupt a real handshake between the two.
//!
//! Private modules are included by path, which keeps the server and the Raft node out of this build.

#![no_main]
#![allow(dead_code, reason = "only the handshake is fuzzed")]

// The included modules import a few items from `chronik_raft` and `chronik_settings`. This crate takes both names and
// provides those items itself.
extern crate self as chronik_raft;
extern crate self as chronik_settings;

#[path = "../../../crates/chronik-server/src/peer"]
mod peer {
    pub(crate) mod channel;
    pub(crate) mod frame;
    pub(crate) mod handshake;
    pub(crate) mod secret;
    pub(crate) use self::{channel::Channel, secret::Secret};
}
#[path = "../../../crates/chronik-raft/src/types.rs"]
mod types;
#[path = "../../../crates/chronik-raft/src/wire.rs"]
mod wire;

use std::sync::LazyLock;

use chronik_io::Rng;
use chronik_types::{ClusterId, DirectoryId, NodeId, Uuid};
use tokio::io::{DuplexStream, duplex, join, sink};
use tokio::runtime::{Builder, Runtime};

use self::peer::handshake::{Identity, introduce, welcome};
use self::peer::{Channel, Secret, frame};
use self::types::Member;
use self::wire::{read_member, write_member};

const ANY_NODE: NodeId = NodeId::new(-1);

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let runtime = Builder::new_current_thread().enable_time().build();
    runtime.expect("it needs no resources")
});

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let [choice, bytes @ ..] = input else {
        return;
    };
    let ours = secret(choice >> 2);
    let theirs = secret(choice >> 5);
    let rng = Rng::seeded(1);
    RUNTIME.block_on(async {
        let mut stream = join(bytes, sink());
        // The first two cases check only that the handshake does not panic. The handshake may succeed, because
        // libFuzzer observes comparisons and can copy a valid authentication proof from them.
        match choice % 4 {
            0 => drop(welcome(&mut stream, identity(2), &theirs, &rng).await),
            1 => drop(
                introduce(
                    &mut stream,
                    identity(1),
                    ANY_NODE,
                    Channel::Control,
                    &ours,
                    &rng,
                )
                .await,
            ),
            _ => exchange(&ours, &theirs, bytes).await,
        }
    });
});

/// Corrupts the bytes of a real handshake. Each node must either reject the handshake or learn only what its peer
/// really sent.
async fn exchange(ours: &Secret, theirs: &Secret, changes: &[u8]) {
    let (mut caller, near) = duplex(4096);
    let (mut answerer, far) = duplex(4096);
    let rng = &Rng::seeded(1);
    let channel = Channel::Append;
    let (called, accepted, is_changed) = tokio::join!(
        async move { introduce(&mut caller, identity(1), ANY_NODE, channel, ours, rng).await },
        async move { welcome(&mut answerer, identity(2), theirs, rng).await },
        relay([near, far], changes),
    );
    if let Ok(peer) = called {
        assert_eq!(peer, identity(2));
    }
    if let Ok(accepted) = accepted {
        assert_eq!((accepted.peer, accepted.channel), (identity(1), channel));
        assert!(!is_changed, "a changed exchange was accepted");
    }
}

/// Forwards the three handshake messages, and returns whether it changed any. Each triple in `changes` is a message
/// index, a byte position and an XOR mask.
async fn relay(mut ends: [DuplexStream; 2], changes: &[u8]) -> bool {
    let mut is_changed = false;
    for (turn, from) in [0, 1, 0].into_iter().enumerate() {
        let Ok(original) = frame::read(&mut ends[from], frame::HANDSHAKE_BYTES_MAX).await else {
            break;
        };
        let mut message = original.to_vec();
        for [message_index, at, mask] in changes.as_chunks().0 {
            if let Some(byte) = message
                .get_mut(usize::from(*at))
                .filter(|_| usize::from(*message_index) == turn)
            {
                *byte ^= mask;
            }
        }
        is_changed |= original != message;
        if frame::write(&mut ends[1 - from], &message).await.is_err() {
            break;
        }
    }
    is_changed
}

fn secret(choice: u8) -> Secret {
    let secret = match choice % 4 {
        0 => Secret::default(),
        1 => Secret::new(b"old"),
        2 => Secret::new(b"new").with_previous(Some(b"old")),
        _ => Secret::new(b"new").with_previous(Some(b"")),
    };
    secret.bound_to(vec![7; usize::from(choice & 4)])
}

fn identity(node: u8) -> Identity {
    Identity {
        member: Member {
            node_id: NodeId::new(node.into()),
            directory_id: DirectoryId::new(Uuid::from_bytes([node; 16])),
        },
        cluster_id: Some(ClusterId::new(Uuid::from_bytes([9; 16]))),
    }
}
