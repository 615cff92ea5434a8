//! Tests of a sole voter: it leads, applies entries, restarts from its log and snapshot, and sends its snapshot to a
//! learner.

mod power_cut;
mod quorum;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use chronik_controller::{MetadataEntry, MetadataImage, MetadataRecord};
use chronik_io::fs::SimDisk;
use chronik_io::{Env, Exit, ExitCode, Rng};
use chronik_types::{LogIndex, ProducerId};
use openraft::EntryPayload;
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
use tokio::sync::watch;

use super::RaftNode;
use crate::error::{ProposeError, RaftStartError};
use crate::log::LogStore;
use crate::options::RaftOptions;
use crate::rpc::{self, Envelope, RpcKind};
use crate::snapshots::SnapshotStore;
use crate::testing::{dir, disk, env, no_exit, vote};
use crate::transport::{NoTransport, RpcClass, Transport, TransportError, TransportFuture};
use crate::types::{Address, Entry, Member, SnapshotMeta, StoredMembership};
use crate::wire::log_id;

async fn start(disk: &SimDisk) -> RaftNode {
    let me = Member::from(1);
    let mut options = RaftOptions::new(env(disk, no_exit()), dir(), me, Arc::new(NoTransport));
    options.snapshots.keep_entries = 2;
    RaftNode::start(options).await.expect("starts")
}

/// Awaits `wait`, and fails the test after a minute of virtual time.
async fn in_time<T>(wait: impl Future<Output = T>) -> T {
    let minute = std::time::Duration::from_secs(60);
    tokio::time::timeout(minute, wait)
        .await
        .expect("it happens within a minute")
}

async fn term_as_leader(node: &RaftNode) -> u64 {
    let mut leadership = node.leadership();
    let led = in_time(leadership.wait_for(|now| now.is_local)).await;
    led.expect("the node runs").term
}

/// Writes a barrier and then `count` producer-id blocks.
async fn write(node: &RaftNode, count: i64) -> Arc<MetadataImage> {
    let term = term_as_leader(node).await;
    let mut applied = node
        .propose(term, MetadataEntry::barrier())
        .await
        .expect("applied");
    for _ in 0..count {
        let next = ProducerId::new(applied.image.next_producer_id().get() + 1000);
        let records = vec![MetadataRecord::ProducerIdsAllocated { next }];
        let entry = MetadataEntry::decided(applied.index, records);
        applied = node.propose(term, entry).await.expect("applied");
    }
    applied.image
}

async fn make_snapshot(node: &RaftNode) {
    node.snapshot().await;
    while node.metrics().snapshot.is_none() {
        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
    }
}

fn alone() -> BTreeMap<Member, Address> {
    BTreeMap::from([(Member::from(1), Address::default())])
}

#[tokio::test(start_paused = true)]
async fn a_sole_voter_leads_at_once_and_applies_what_it_writes() {
    let disk = disk();
    let node = start(&disk).await;
    let before = tokio::time::Instant::now();
    assert!(node.initialize(alone()).await.expect("initialises"));
    assert!(
        !node
            .initialize(alone())
            .await
            .expect("leaves a log as it is")
    );
    let image = write(&node, 3).await;
    assert!(before.elapsed().as_millis() < 50, "{:?}", before.elapsed());
    assert_eq!(image.next_producer_id(), ProducerId::new(3000));
    assert_eq!(**node.image().borrow(), *image);
    assert_eq!(node.metrics().applied, image.applied());
    node.read_barrier().await.expect("it leads");
}

#[tokio::test(start_paused = true)]
async fn an_entry_decided_on_another_state_is_a_conflict_and_changes_nothing() {
    let disk = disk();
    let node = start(&disk).await;
    node.initialize(alone()).await.expect("initialises");
    let image = write(&node, 2).await;
    let term = term_as_leader(&node).await;
    let stale = LogIndex::new(image.last_decision().expect("decided").get() - 1);
    let records = vec![MetadataRecord::ProducerIdsAllocated {
        next: ProducerId::new(9),
    }];
    let entry = MetadataEntry::decided(stale, records);
    let error = node.propose(term, entry).await.expect_err("refused");
    assert_eq!(error, ProposeError::Conflict);
    assert_eq!(
        node.image().borrow().next_producer_id(),
        image.next_producer_id()
    );
}

#[tokio::test(start_paused = true)]
async fn a_proposal_of_an_earlier_term_is_refused() {
    let disk = disk();
    let node = start(&disk).await;
    node.initialize(alone()).await.expect("initialises");
    let term = term_as_leader(&node).await;
    let error = node.propose(term + 1, MetadataEntry::barrier()).await;
    assert!(
        matches!(error, Err(ProposeError::NotLeader { .. })),
        "{error:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_restart_from_the_log_gives_the_same_image() {
    let disk = disk();
    let node = start(&disk).await;
    node.initialize(alone()).await.expect("initialises");
    let image = write(&node, 5).await;
    drop(node);
    disk.crash_losing_unsynced();

    let node = start(&disk).await;
    let applied = image.applied().expect("applied");
    let again = in_time(node.wait_applied(applied))
        .await
        .expect("reaches it");
    assert_eq!(again.next_producer_id(), image.next_producer_id());
    assert_eq!(again.last_decision(), image.last_decision());
}

#[tokio::test(start_paused = true)]
async fn a_restart_from_a_snapshot_and_the_later_entries_gives_the_same_image() {
    let disk = disk();
    let node = start(&disk).await;
    node.initialize(alone()).await.expect("initialises");
    write(&node, 10).await;
    make_snapshot(&node).await;
    let image = write(&node, 2).await;
    node.shutdown().await;
    drop(node);
    disk.crash_losing_unsynced();

    let node = start(&disk).await;
    let applied = image.applied().expect("applied");
    let again = in_time(node.wait_applied(applied))
        .await
        .expect("reaches it");
    assert_eq!(again.next_producer_id(), image.next_producer_id());
    assert!(node.metrics().snapshot.is_some());
    // New entries build on both the snapshot and the log.
    let image = write(&node, 1).await;
    assert_eq!(image.next_producer_id(), ProducerId::new(13_000));
}

#[tokio::test(start_paused = true)]
async fn a_log_that_has_lost_its_vote_is_rejected_with_instructions() {
    let disk = disk();
    let world = env(&disk, no_exit());
    let opened = LogStore::open(&world, dir(), 1 << 20).await;
    let mut log = opened.expect("opens");
    log.save_vote(&vote(1)).await.expect("saved");
    let entries = (0..3).map(|index| Entry {
        log_id: log_id(1, index),
        payload: EntryPayload::Blank,
    });
    log.blocking_append(entries).await.expect("appended");
    let (snapshots, _) = SnapshotStore::open(world, dir()).await.expect("opens");
    let meta = SnapshotMeta {
        last_log_id: Some(log_id(2, 2)),
        last_membership: StoredMembership::default(),
    };
    let mut image = MetadataImage::default();
    image.skip(LogIndex::new(2));
    let saved = snapshots.save(&meta, &image.encode()).await;
    saved.expect("written");
    drop((log, snapshots));
    disk.kill();

    let world = env(&disk, no_exit());
    let options = RaftOptions::new(world, dir(), Member::from(1), Arc::new(NoTransport));
    let error = RaftNode::start(options).await.expect_err("refused");
    assert!(matches!(error, RaftStartError::Damaged { .. }), "{error}");
    let what_to_do = "Move the data directory aside and restart";
    assert!(error.to_string().contains(what_to_do), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_hung_sync_is_reported_as_the_step_persist() {
    let disk = disk();
    let node = start(&disk).await;
    node.initialize(alone()).await.expect("initialises");
    write(&node, 1).await;
    let term = term_as_leader(&node).await;
    disk.inject("*", chronik_io::fs::sim::Fault::HungSync);
    let error = node.propose(term, MetadataEntry::barrier()).await;
    assert_eq!(
        error.expect_err("stalls"),
        ProposeError::Stalled { step: "persist" }
    );
}

#[tokio::test(start_paused = true)]
async fn a_node_that_lost_acknowledged_entries_exits_with_instructions() {
    let disk = disk();
    let exits = Arc::new(std::sync::Mutex::new(Vec::new()));
    let exit = {
        let exits = Arc::clone(&exits);
        Exit::with(move |code, reason| exits.lock().unwrap().push((code, reason.to_owned())))
    };
    let me = Member::from(1);
    let options = RaftOptions::new(env(&disk, exit), dir(), me, Arc::new(NoTransport));
    let node = RaftNode::start(options).await.expect("starts");
    node.initialize(alone()).await.expect("initialises");
    let last = write(&node, 3).await.applied().expect("applied").get();
    let report_loss = |had| {
        let envelope = Envelope {
            cluster_id: None,
            from: Member::from(2),
            to: me,
        };
        let had = rpc::encode_lost_entries(Some(&log_id(1, had)));
        let response = node.handle_rpc(RpcKind::LostEntries, envelope.seal(None, &had));
        tokio::time::timeout(std::time::Duration::from_secs(1), response)
    };
    assert!(report_loss(last).await.is_ok());
    assert!(exits.lock().unwrap().is_empty());
    assert!(
        report_loss(last + 1).await.is_err(),
        "the node exits without responding"
    );
    let (code, reason) = exits.lock().unwrap().pop().expect("it ends");
    assert_eq!(code, ExitCode::DataDirectory);
    let ends = format!(
        "ends at entry {last}, but this node had acknowledged entry {}",
        last + 1
    );
    assert!(reason.contains(&ends), "{reason}");
    assert!(reason.contains("Move the data directory aside and restart"));
}

/// A transport that passes messages between the nodes, except those that `loss` drops.
#[derive(Debug, Default)]
struct Wire {
    nodes: Mutex<BTreeMap<Member, RaftNode>>,
    /// The sender and kind of every message, including the dropped ones.
    sent: watch::Sender<Vec<(Member, RpcKind)>>,
    loss: Mutex<Option<Loss>>,
}

/// The messages that are dropped.
#[derive(Clone, Copy, Debug)]
enum Loss {
    /// All messages from or to this member.
    Everything(Member),
    /// Appends and heartbeats to this member.
    Appends(Member),
}

impl Loss {
    fn drops(self, from: Member, to: Member, kind: RpcKind) -> bool {
        match self {
            Self::Everything(member) => [from, to].contains(&member),
            Self::Appends(member) => to == member && kind == RpcKind::Append,
        }
    }
}

impl Transport for Wire {
    fn call(
        &self,
        to: &Member,
        _address: &Address,
        _class: RpcClass,
        kind: RpcKind,
        message: Bytes,
    ) -> TransportFuture {
        let opened = Envelope::open(&message, to, None);
        let (from, ..) = opened.expect("the request is addressed to its receiver");
        self.sent.send_modify(|sent| sent.push((from, kind)));
        let loss = *self.loss.lock().unwrap();
        let is_lost = loss.is_some_and(|loss| loss.drops(from, *to, kind));
        let node = self.nodes.lock().unwrap().get(to).cloned();
        let node = node.filter(|_| !is_lost);
        Box::pin(async move {
            let gone = || TransportError::Unreachable("the member is unreachable".to_owned());
            let node = node.ok_or_else(gone)?;
            let response = node.handle_rpc(kind, message).await;
            response.map_err(|error| TransportError::Unreachable(error.to_string()))
        })
    }
}

async fn start_on(wire: &Arc<Wire>, disk: &SimDisk, id: u64) -> RaftNode {
    let me = Member::from(id);
    let world = Env {
        // Each voter has its own seed, because voters with the same random timeouts would request votes at the same
        // time.
        rng: Rng::seeded(id),
        ..env(disk, no_exit())
    };
    let transport = Arc::<Wire>::clone(wire);
    let mut options = RaftOptions::new(world, dir(), me, transport);
    options.snapshots.keep_entries = 2;
    options.snapshots.chunk_bytes = 16;
    let started = Box::pin(RaftNode::start(options)).await;
    let node = started.expect("starts");
    wire.nodes.lock().unwrap().insert(me, node.clone());
    node
}

#[tokio::test(start_paused = true)]
async fn a_restarted_sole_voter_sends_heartbeats_to_its_learner() {
    let wire = Arc::<Wire>::default();
    let disks = [disk(), disk()];
    let leader = start_on(&wire, &disks[0], 1).await;
    leader.initialize(alone()).await.expect("initialises");
    write(&leader, 1).await;
    let learner = start_on(&wire, &disks[1], 2).await;
    let added = leader.add_learner(learner.member(), Address::default());
    in_time(added).await.expect("a leader adds it");
    wire.nodes.lock().unwrap().remove(&leader.member());
    leader.shutdown().await;
    drop(leader);

    wire.sent.send_modify(Vec::clear);
    let _leader = start_on(&wire, &disks[0], 1).await;
    let mut sent = wire.sent.subscribe();
    let heartbeats = sent.wait_for(|sent| sent.len() >= 20);
    in_time(heartbeats).await.expect("the wire is there");
}

#[tokio::test(start_paused = true)]
async fn a_learner_gets_purged_entries_as_a_snapshot_in_chunks() {
    let wire = Arc::<Wire>::default();
    let disks = [disk(), disk()];
    let leader = start_on(&wire, &disks[0], 1).await;
    leader.initialize(alone()).await.expect("initialises");
    write(&leader, 10).await;
    make_snapshot(&leader).await;

    let learner = start_on(&wire, &disks[1], 2).await;
    let added = leader.add_learner(learner.member(), Address::default());
    in_time(added).await.expect("a leader adds it");
    let image = write(&leader, 1).await;
    let applied = image.applied().expect("applied");
    let copied = in_time(learner.wait_applied(applied)).await;
    assert_eq!(copied.expect("it runs"), image);
    assert!(learner.metrics().snapshot.is_some());
    let sent = wire.sent.borrow();
    let chunks = sent
        .iter()
        .filter(|(_, kind)| *kind == RpcKind::SnapshotChunk);
    assert!(chunks.count() > 1);
}
