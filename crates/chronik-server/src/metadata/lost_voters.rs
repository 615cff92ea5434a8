//! Keeps lost voters out of the cluster. A lost voter is a voter that a quorum recovery has declared lost. Both the
//! recovered nodes and the lost voter enforce the exclusion.
//!
//! A recovered node responds to every request of a lost voter with [`LOST_VOTER`]. The voter then writes a marker file
//! to its data directory and exits. A node refuses to start if that file exists. The old voters therefore cannot form a
//! second cluster later, even when the recovered nodes are unreachable. Upholds invariant I4 after a recovery.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use chronik_io::fs::OpenMode;
use chronik_io::{Env, ExitCode};
use chronik_raft::{Member, RaftNode};

use crate::peer::Peers;
use crate::peer::frame::{self, Reply};
use crate::peer::link::LOST_VOTER;
use crate::peer::transport::Stream;

/// The marker file, relative to the data directory.
const MARK: &str = "metadata/fenced";

/// Whether a recovery has declared this member lost.
pub(crate) fn is_lost(raft: &RaftNode, member: Member) -> bool {
    let images = raft.image();
    let image = images.borrow();
    image.is_lost_voter(member.node_id, member.directory_id)
}

/// Returns once a recovery has declared this member lost.
pub(crate) async fn until_lost(raft: &RaftNode, member: Member) {
    let mut images = raft.image();
    let lost = images.wait_for(|image| image.is_lost_voter(member.node_id, member.directory_id));
    if lost.await.is_err() {
        // The node is stopping.
        std::future::pending::<()>().await;
    }
}

/// Refuses all requests of a lost voter until its connection ends.
pub(crate) async fn refuse(mut socket: Stream, member: Member) -> io::Result<()> {
    tracing::warn!(
        event = "lost_voter_refused",
        %member,
        "refusing a voter that was given up by `chronik cluster recover`; start it with an empty data directory"
    );
    loop {
        let request = frame::read_request(&mut socket).await?;
        let reply = Reply::new(request.correlation, Err(LOST_VOTER.into()));
        frame::write_response(&mut socket, &reply).await?;
    }
}

/// Exits if the data directory has the marker file.
pub(crate) async fn check_mark(env: &Env, data_dir: &Path) {
    // An error is ignored here, because opening the metadata log reports an unreadable directory.
    if env.disk.exists(&data_dir.join(MARK)).unwrap_or(false) {
        exit(env, data_dir).await;
    }
}

/// Logs new recoveries, and exits the process if this node is a lost voter. Never returns.
pub(crate) async fn watch(env: Env, data_dir: PathBuf, raft: RaftNode, peers: Arc<Peers>) {
    tokio::select! {
        biased;
        () = peers.until_fenced() => {}
        () = log_recoveries(&raft) => {}
    }
    if let Err(error) = write_mark(&env, &data_dir).await {
        tracing::error!(
            event = "lost_voter_not_marked",
            %error,
            "cannot mark the data directory as fenced; do not start a node on it again"
        );
    }
    exit(&env, &data_dir).await;
}

async fn log_recoveries(raft: &RaftNode) {
    let mut images = raft.image();
    let mut known = images.borrow().recoveries().count();
    while images.changed().await.is_ok() {
        let image = Arc::clone(&images.borrow_and_update());
        for recovery in image.recoveries().skip(known) {
            let lost = recovery.lost_voters.iter();
            let lost: Vec<_> = lost.map(|(node, _)| node.to_string()).collect();
            tracing::warn!(
                event = "quorum_recovered",
                node = %recovery.node,
                time_ms = recovery.time.as_millis(),
                last_index = %recovery.last_index,
                lost_voters = lost.join(","),
                "the metadata quorum was recovered after the loss of a majority; metadata changes and records that \
                 only the lost voters had are gone"
            );
            known += 1;
        }
    }
    // The node is stopping.
    std::future::pending::<()>().await;
}

async fn write_mark(env: &Env, data_dir: &Path) -> io::Result<()> {
    let path = data_dir.join(MARK);
    let file = env.disk.open(&path, OpenMode::CreateOrOpen)?;
    let text = Bytes::from(format!("{LOST_VOTER}\n"));
    file.commit(vec![text], 0).await?;
    env.disk.sync_dir(path.parent().unwrap_or(data_dir)).await
}

async fn exit(env: &Env, data_dir: &Path) -> ! {
    let reason = format!(
        "the metadata quorum was recovered without this voter (`chronik cluster recover`), so {} can never be used \
         again. Move the data directory aside and restart: the node joins the cluster as an empty one",
        data_dir.display()
    );
    env.exit.fatal(ExitCode::DataDirectory, &reason).await
}
