//! Fuzzes the frames between nodes, and the replication and metadata messages in them. The first byte selects the
//! decoder.
//!
//! The server's private modules are included by path, which keeps the server out of this build.
//! Out of scope: the handshake and Raft's own messages, which have their own targets.

#![no_main]

#[allow(dead_code, reason = "only the readers are fuzzed")]
#[path = "../../../crates/chronik-server/src/peer/frame.rs"]
mod frame;
#[allow(dead_code, reason = "only the readers are fuzzed")]
#[path = "../../../crates/chronik-server/src/replica/replication/wire.rs"]
mod replication;

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use chronik_controller::{ControllerRequest, ControllerResponse, MetadataEntry, MetadataImage};

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let [reader, body @ ..] = input else {
        return;
    };
    let mut stream = body;
    match reader % 9 {
        0 => while ready(frame::read(&mut stream, frame::HANDSHAKE_BYTES_MAX)).is_ok() {},
        1 => while ready(frame::read_request(&mut stream)).is_ok() {},
        2 => while ready(frame::read_response(&mut stream)).is_ok() {},
        3 => drop(replication::ReplicaFetchRequest::decode(body)),
        4 => drop(replication::decode_parts(&Bytes::copy_from_slice(body))),
        5 => {
            if let Ok((request, _)) = ControllerRequest::decode_with_requester(body) {
                assert_eq!(ControllerRequest::decode(&request.encode()), Ok(request));
            }
        }
        6 => drop(ControllerResponse::decode(body)),
        7 => drop(MetadataEntry::decode(body)),
        _ => drop(MetadataImage::decode(body)),
    }
});

/// Returns the result of a read from memory, which never has to wait.
fn ready<T>(read: impl Future<Output = T>) -> T {
    match pin!(read).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => unreachable!("a slice is always ready"),
    }
}
