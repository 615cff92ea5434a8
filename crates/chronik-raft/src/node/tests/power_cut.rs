//! A power cut while a learner installs a snapshot whose last entry conflicts with an entry in the learner's log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_controller::MetadataImage;
use chronik_io::fs::SimDisk;
use chronik_io::fs::sim::Fault;
use chronik_io::{Exit, Rng};
use chronik_types::LogIndex;
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
use openraft::{EntryPayload, Membership, RaftLogReader as _};

use super::{RaftNode, in_time};
use crate::chunks::Head;
use crate::error::RpcError;
use crate::log::LogStore;
use crate::options::RaftOptions;
use crate::rpc::{self, AppendRequest, AppendResponse, Envelope, RpcKind};
use crate::testing::{dir, disk, env, no_exit, vote};
use crate::transport::NoTransport;
use crate::types::{Address, Entry, Member, SnapshotMeta, StoredMembership};
use crate::wire::log_id;

/// A segment size so small that the log has several segments, and that the purge after a snapshot installation starts a
/// new one.
const SEGMENT_BYTES: u64 = 280;

/// Member 2 is the leader, and member 1 is a learner.
fn membership() -> Membership<Member, Address> {
    let nodes = [1_u64, 2].map(|id| (Member::from(id), Address::default()));
    let voters = BTreeSet::from([Member::from(2)]);
    Membership::new(vec![voters], BTreeMap::from(nodes)).expect("valid")
}

/// Returns the ten entries that the learner has acknowledged. Only the first five were committed; the cluster has since
/// replaced the rest.
fn acknowledged() -> Vec<Entry> {
    let entry = |index| Entry {
        log_id: log_id(1, index),
        payload: match index {
            0 => EntryPayload::Membership(membership()),
            _ => EntryPayload::Blank,
        },
    };
    (0..10).map(entry).collect()
}

/// Returns a disk whose log has the entries of [`acknowledged`], of which the learner knows three to be committed.
async fn with_a_log() -> SimDisk {
    let disk = disk();
    let opened = LogStore::open(&env(&disk, no_exit()), dir(), SEGMENT_BYTES).await;
    let mut log = opened.expect("opens");
    log.save_vote(&vote(1)).await.expect("saved");
    for entry in acknowledged() {
        log.blocking_append([entry]).await.expect("appended");
    }
    let committed = Some(log_id(1, 2));
    log.save_committed(committed).await.expect("saved");
    log.flush().await.expect("durable");
    drop(log);
    disk.crash_losing_unsynced();
    disk
}

async fn start(disk: &SimDisk, exit: Exit) -> RaftNode {
    let me = Member::from(1);
    let mut options = RaftOptions::new(env(disk, exit), dir(), me, Arc::new(NoTransport));
    options.segment_bytes = SEGMENT_BYTES;
    let started = Box::pin(RaftNode::start(options)).await;
    started.expect("starts by itself")
}

/// Sends a request from the leader to `node`.
async fn send_from_leader(node: &RaftNode, kind: RpcKind, body: &[u8]) -> Result<Bytes, RpcError> {
    let envelope = Envelope {
        cluster_id: None,
        from: Member::from(2),
        to: node.member(),
    };
    Box::pin(node.handle_rpc(kind, envelope.seal(None, body))).await
}

async fn install(node: &RaftNode) -> Result<Bytes, RpcError> {
    let mut image = MetadataImage::default();
    image.skip(LogIndex::new(5));
    let image = image.encode();
    let meta = SnapshotMeta {
        last_log_id: Some(log_id(2, 5)),
        last_membership: StoredMembership::new(Some(log_id(1, 0)), membership()),
    };
    let chunk = Head::new(vote(2), meta, &image).encode(0, &image);
    send_from_leader(node, RpcKind::SnapshotChunk, &chunk).await
}

/// Installs the snapshot, with a power cut at the disk's `step`th operation. Returns false if the installation finishes
/// before the cut.
async fn is_cut(disk: &SimDisk, step: u64) -> bool {
    // The node exits when its disk stops. This handler ignores the exit, and the node does nothing more.
    let node = start(disk, Exit::with(|_, _| {})).await;
    disk.crash_after_ops(step);
    let installation = async {
        install(&node).await.expect("installed");
        // Waits for the removal of the old segments, which continues after the response.
        tokio::time::sleep(Duration::from_secs(1)).await;
    };
    tokio::select! {
        biased;
        () = disk.stopped() => true,
        () = installation => false,
    }
}

/// Whether the node has the snapshot. If not, checks that it still has all of its old entries.
async fn has_snapshot(node: &RaftNode) -> bool {
    let mut log = node.inner.log.clone();
    let state = log.get_log_state().await.expect("readable");
    let entries = log.try_get_log_entries(..).await.expect("readable");
    let voted = log.read_vote().await.expect("readable");
    let has_snapshot = node.image().borrow().applied() == Some(LogIndex::new(5));
    if has_snapshot {
        assert_eq!(state.last_log_id, Some(log_id(2, 5)));
        assert!(entries.is_empty(), "{entries:?}");
        assert_eq!(voted, Some(vote(2)));
    } else {
        assert_eq!(entries, acknowledged());
        assert!(voted == Some(vote(1)) || voted == Some(vote(2)));
    }
    has_snapshot
}

/// Checks that the leader can send the snapshot again, and that the log then continues after the snapshot.
async fn check_replication_continues(disk: &SimDisk, node: RaftNode) {
    install(&node).await.expect("installed");
    let next = Entry {
        log_id: log_id(2, 6),
        payload: EntryPayload::Blank,
    };
    let request = AppendRequest {
        vote: vote(2),
        prev_log_id: Some(log_id(2, 5)),
        leader_commit: Some(log_id(2, 5)),
        entries: vec![next.clone()],
    };
    let response = send_from_leader(&node, RpcKind::Append, &rpc::encode_append(&request)).await;
    let response = rpc::decode_append_response(&response.expect("answered"));
    assert!(
        matches!(response, Ok(AppendResponse::Success)),
        "{response:?}"
    );
    drop(node);
    disk.crash_losing_unsynced();
    let mut log = start(disk, no_exit()).await.inner.log.clone();
    let entries = log.try_get_log_entries(..).await.expect("readable");
    assert_eq!(entries, [next]);
}

/// Cuts the power at `step`, and returns whether the snapshot survived. Returns `None` if the installation has fewer
/// steps.
async fn cut(slow: &str, step: u64, seed: u64) -> Option<bool> {
    let disk = with_a_log().await;
    let min = Duration::from_millis(10);
    let max = Duration::from_millis(10);
    disk.inject(slow, Fault::SlowSync { min, max });
    if !is_cut(&disk, step).await {
        return None;
    }
    match seed {
        0 => disk.crash_losing_unsynced(),
        _ => disk.crash(&Rng::seeded(seed)),
    }
    let node = start(&disk, no_exit()).await;
    let has_snapshot = has_snapshot(&node).await;
    check_replication_continues(&disk, node).await;
    Some(has_snapshot)
}

#[test]
fn a_power_cut_at_any_step_of_an_installation_leaves_the_old_log_or_the_snapshot() {
    let mut left = BTreeSet::new();
    // The log and the snapshot are written concurrently, so each is made the slower one in turn.
    for slow in ["*.raftlog", "*.snapshot*"] {
        for seed in 0..10 {
            for step in 1.. {
                let runtime = tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .start_paused(true)
                    .build()
                    .expect("a runtime");
                println!("step {step}, seed {seed}, {slow} is slow");
                let Some(has_snapshot) = runtime.block_on(in_time(cut(slow, step, seed))) else {
                    break;
                };
                left.insert(has_snapshot);
            }
        }
    }
    assert_eq!(left, BTreeSet::from([false, true]));
}
