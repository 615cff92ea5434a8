//! Fuzzes the Raft messages of the metadata log. The first byte selects the message type. A message that decodes must
//! survive an encode and decode round trip unchanged.
//!
//! Private modules are included by path, which keeps the Raft node out of this build. Out of scope: openraft's handling
//! of a message, because openraft trusts its peers. The simulation covers that.

#![no_main]
#![allow(dead_code, reason = "only the codecs are fuzzed")]

#[path = "../../../crates/chronik-raft/src/chunks.rs"]
mod chunks;
#[path = "../../../crates/chronik-raft/src/error.rs"]
mod error;
#[path = "../../../crates/chronik-raft/src/rpc.rs"]
mod rpc;
#[path = "../../../crates/chronik-raft/src/types.rs"]
mod types;
#[path = "../../../crates/chronik-raft/src/wire.rs"]
mod wire;

/// A stand-in for the part of the `log` module that the included modules use.
mod log {
    pub(crate) fn crc32c(bytes: &[u8]) -> u32 {
        crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes) as u32
    }
}

use chronik_types::codec::DecodeError;
use chronik_types::{ClusterId, DirectoryId, NodeId, Uuid};

use self::chunks::{Assembly, Chunk};
use self::rpc::Envelope;
use self::types::Member;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let [message, body @ ..] = input else {
        return;
    };
    match message % 10 {
        0 => envelope(body),
        1 => round_trip(body, rpc::decode_append, rpc::encode_append),
        2 => round_trip(
            body,
            rpc::decode_append_response,
            rpc::encode_append_response,
        ),
        3 => round_trip(body, |body| rpc::decode_vote(body, None), rpc::encode_vote),
        4 => round_trip(body, rpc::decode_vote_response, rpc::encode_vote_response),
        5 => round_trip(body, rpc::decode_transfer, rpc::encode_transfer),
        6 => round_trip(
            body,
            rpc::decode_transfer_response,
            rpc::encode_transfer_response,
        ),
        7 => round_trip(body, rpc::decode_lost_entries, |had| {
            rpc::encode_lost_entries(had.as_ref())
        }),
        8 => round_trip(body, chunks::decode_chunk_response, |vote| {
            chunks::encode_chunk_response(vote.as_ref())
        }),
        _ => assemble(body),
    }
});

fn round_trip<T, B: AsRef<[u8]>>(
    body: &[u8],
    decode: fn(&[u8]) -> Result<T, DecodeError>,
    encode: fn(&T) -> B,
) {
    let Ok(message) = decode(body) else {
        return;
    };
    let encoded = encode(&message);
    let again = decode(encoded.as_ref()).expect("its encoding decodes");
    assert_eq!(encode(&again).as_ref(), encoded.as_ref());
}

fn envelope(message: &[u8]) {
    let to = Member {
        node_id: NodeId::new(0),
        directory_id: DirectoryId::new(Uuid::ZERO),
    };
    let cluster_id = Some(ClusterId::new(Uuid::from_bytes([0xff; 16])));
    if let Ok((from, history, body)) = Envelope::open(message, &to, cluster_id) {
        let sealed = Envelope {
            cluster_id,
            from,
            to,
        }
        .seal(history.as_ref(), body);
        let opened = Envelope::open(&sealed, &to, cluster_id);
        assert_eq!(opened.ok(), Some((from, history, body)));
    }
}

/// Reassembles a snapshot from the input, which is a sequence of chunks with a one-byte length prefix each.
fn assemble(mut rest: &[u8]) {
    let mut assembly = Assembly::default();
    let mut received = 0;
    while let [length, more @ ..] = rest {
        let body;
        (body, rest) = more.split_at(more.len().min(usize::from(*length)));
        received += body.len();
        if let Ok(chunk) = Chunk::decode(body)
            && let Ok(Some(image)) = assembly.take(&chunk)
        {
            assert!(image.len() <= received);
        }
    }
}
