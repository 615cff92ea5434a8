//! Tests of three voters: a returning voter does not depose the leader, a leader transfers its leadership to the chosen
//! voter, and a leader without a majority reports the stalled step.

use std::sync::Arc;

use chronik_controller::MetadataEntry;
use chronik_io::fs::SimDisk;

use super::{Loss, RaftNode, Wire, in_time, start_on, term_as_leader, write};
use crate::error::ProposeError;
use crate::rpc::RpcKind;
use crate::testing::disk;
use crate::types::{Address, Member};

/// Returns three voters that have committed an entry, and the term in which the first voter leads.
async fn three_voters(wire: &Arc<Wire>, disks: &[SimDisk; 3]) -> ([RaftNode; 3], u64) {
    let nodes = [
        start_on(wire, &disks[0], 1).await,
        start_on(wire, &disks[1], 2).await,
        start_on(wire, &disks[2], 3).await,
    ];
    let members = nodes
        .each_ref()
        .map(|node| (node.member(), Address::default()));
    let formed = nodes[0].initialize(members.into()).await;
    assert!(formed.expect("initialises"));
    let term = term_as_leader(&nodes[0]).await;
    // The leader accepts no entries until a majority has responded.
    let raft = nodes[0].inner.raft.wait(None);
    let is_heard = raft.metrics(|now| now.last_quorum_acked.is_some(), "a majority answers");
    in_time(is_heard).await.expect("it runs");
    write_and_check_followers(nodes.each_ref(), term).await;
    (nodes, term)
}

/// Writes an entry on the first node, and checks that all nodes apply it and follow that node in `term`.
async fn write_and_check_followers(nodes: [&RaftNode; 3], term: u64) {
    let leader = nodes[0].member();
    let image = write(nodes[0], 1).await;
    let written = image.applied().expect("applied");
    for node in nodes {
        let applied = in_time(node.wait_applied(written)).await;
        applied.expect("it runs");
        let mut leadership = node.leadership();
        let led = in_time(leadership.wait_for(|now| now.leader == Some(leader))).await;
        assert_eq!(led.expect("it runs").term, term, "{node:?}");
    }
}

/// Waits until a voter has sent three rounds of vote or pre-vote requests to the two others.
async fn wait_for_vote_requests(wire: &Wire, voter: Member) {
    let asks = |(from, kind): &&(Member, RpcKind)| {
        *from == voter && matches!(kind, RpcKind::PreVote | RpcKind::Vote)
    };
    let mut sent = wire.sent.subscribe();
    let requested = sent.wait_for(|sent| sent.iter().filter(asks).count() >= 6);
    in_time(requested).await.expect("the wire is there");
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_was_cut_off_comes_back_into_the_same_term() {
    let wire = Arc::<Wire>::default();
    let disks = [disk(), disk(), disk()];
    let (nodes, term) = three_voters(&wire, &disks).await;
    let away = nodes[2].member();
    *wire.loss.lock().unwrap() = Some(Loss::Everything(away));
    wait_for_vote_requests(&wire, away).await;
    *wire.loss.lock().unwrap() = None;
    write_and_check_followers(nodes.each_ref(), term).await;
}

#[tokio::test(start_paused = true)]
async fn a_voter_with_an_older_log_and_no_heartbeats_does_not_depose_the_leader() {
    let wire = Arc::<Wire>::default();
    let disks = [disk(), disk(), disk()];
    let ([one, two, three], term) = three_voters(&wire, &disks).await;
    let away = three.member();
    wire.nodes.lock().unwrap().remove(&away);
    three.shutdown().await;
    drop(three);
    disks[2].crash_losing_unsynced();
    write(&one, 3).await;

    // The returning voter gets no appends, but the others receive its requests and respond.
    *wire.loss.lock().unwrap() = Some(Loss::Appends(away));
    let three = start_on(&wire, &disks[2], 3).await;
    wait_for_vote_requests(&wire, away).await;
    *wire.loss.lock().unwrap() = None;
    write_and_check_followers([&one, &two, &three], term).await;
}

#[tokio::test(start_paused = true)]
async fn a_leadership_transfer_reaches_the_chosen_voter_without_an_election_timeout() {
    let wire = Arc::<Wire>::default();
    let disks = [disk(), disk(), disk()];
    let (nodes, term) = three_voters(&wire, &disks).await;
    let leader = &nodes[0];
    let successor = &nodes[2];
    wire.sent.send_modify(Vec::clear);
    leader.transfer_leadership(successor.member()).await;
    assert_eq!(term_as_leader(successor).await, term + 1);
    let sent = wire.sent.borrow();
    assert!(sent.contains(&(leader.member(), RpcKind::TransferLeader)));
    // A voter whose election timeout expires sends pre-votes first, so their absence shows that no timeout expired.
    let has_pre_vote = sent.iter().any(|(_, kind)| *kind == RpcKind::PreVote);
    assert!(!has_pre_vote, "{:?}", *sent);
}

/// The leader has the entry on its own disk, so the stalled step is `commit` and not `persist`.
#[tokio::test(start_paused = true)]
async fn a_leader_without_a_majority_reports_that_the_step_commit_is_stalled() {
    let wire = Arc::<Wire>::default();
    let disks = [disk(), disk(), disk()];
    let (nodes, term) = three_voters(&wire, &disks).await;
    let leader = &nodes[0];
    *wire.loss.lock().unwrap() = Some(Loss::Everything(leader.member()));
    let proposed = in_time(leader.propose(term, MetadataEntry::barrier())).await;
    let stalled = ProposeError::Stalled { step: "commit" };
    assert_eq!(proposed.expect_err("no other voter has the entry"), stalled);
}
