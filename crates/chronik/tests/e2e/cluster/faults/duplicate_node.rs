//! Two processes that claim to be one node.

use std::path::Path;

use rustix::process::Signal;

use super::super::load::Load;
use super::super::{Cluster, MetadataView, voters};
use super::{SMALL, short_sessions};
use crate::node::{Log, Node, Reserved, data_dir};

impl Cluster {
    /// Starts a second process with a node's id, on another data directory. On a separate machine, the process would
    /// have identical settings. On this machine, it needs its own internal listen address. Returns the process and the
    /// reservation of that address.
    pub(super) fn start_duplicate(&self, id: usize, data: &Path) -> (Node, Reserved) {
        let elsewhere = Reserved::new().unwrap();
        let listen = elsewhere.address.to_string();
        let advertised = &self.internal[id - 1];
        let words = [
            "--internal-listen",
            &listen,
            "--internal-advertise",
            advertised,
        ];
        (self.process(id, "127.0.0.1:0", data, &words), elsewhere)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_process_with_the_id_of_a_running_node_is_refused() {
    let cluster = Cluster::start_with(SMALL);
    let load = Load::start(&cluster).await;
    let controller = cluster.controller(1).await;
    for id in [controller, cluster.others(controller)[0]] {
        let dir = data_dir();
        let (second, _elsewhere) = cluster.start_duplicate(id, dir.path());
        second.wait_for_line("give one a different node.id");
        load.until_all_partitions_advance().await;
    }
    load.finish(&cluster).await;
    cluster.assert_events(&[], &[]).await;
}

/// If the second process retried its registration forever, it would take over the node id during a restart of the
/// original node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_process_exits_after_the_registration_timeout_and_does_not_replace_the_node() {
    let wait_limit = "initial.broker.registration.timeout.ms = 1000\n";
    let mut cluster = Cluster::start_with(&format!("{SMALL}{wait_limit}"));
    let load = Load::start(&cluster).await;
    let id = cluster.controller(1).await;
    let dir = data_dir();
    let (second, _elsewhere) = cluster.start_duplicate(id, dir.path());
    second.wait_for_line("give this node a different node.id, or stop the other process");
    assert_eq!(second.ended(), Some(7));

    let node = cluster.take(id);
    assert_eq!(node.terminate(), Some(0));
    cluster.restart(id);
    load.finish(&cluster).await;
    // Check that the second process never replaced the original node in the quorum.
    let events: &[(&str, &[usize])] = &[("member_added", &[]), ("voters_changed", &[])];
    cluster.assert_events(events, &["broker_fenced"]).await;
}

/// The id under which the test stores the log output of the [`Replacement`]. The replacement's real node id cannot be
/// used, because the original process has the same id.
const REPLACEMENT: usize = 4;

/// A node that was started on another machine, with an empty directory, because its original machine hung.
struct Replacement {
    _node: Node,
    _dir: tempfile::TempDir,
    _address: Reserved,
}

impl Replacement {
    /// Pauses a node until it is fenced, then starts another process that takes over its id and its vote.
    async fn of(cluster: &mut Cluster, paused: usize) -> Self {
        let others = cluster.others(paused);
        cluster.node(paused).pause().unwrap();
        let is_fenced = |reported: &MetadataView| reported.brokers.len() == others.len();
        cluster.until_metadata_agrees(&others, &[], is_fenced).await;

        let dir = data_dir();
        let address = Reserved::new().unwrap();
        let mut internal = cluster.internal.clone();
        internal[paused - 1] = address.address.to_string();
        let listed = voters(&internal).join(",");
        let moved = ["--voters", &listed];
        let mut node = cluster.process(paused, "127.0.0.1:0", dir.path(), &moved);
        cluster
            .nodes
            .logs
            .push((REPLACEMENT, Log::clone(&node.log)));
        node.until_ready();
        let has_the_vote = "event=\"voters_changed\"";
        tokio::select! {
            () = cluster.until_logged(others[0], has_the_vote) => {}
            () = cluster.until_logged(others[1], has_the_vote) => {}
        }
        Self {
            _node: node,
            _dir: dir,
            _address: address,
        }
    }
}

/// Resumes a process that has been replaced. Checks that it exits, and that no other process does.
async fn assert_exits_when_resumed(cluster: &mut Cluster, old: usize) {
    let process = cluster.take(old);
    process.signal(Signal::CONT);
    let why = "another process has registered with this node.id";
    cluster.until_logged(old, why).await;
    assert_eq!(process.ended(), Some(7));
    let events: &[(&str, &[usize])] = &[("ending", &[old])];
    // If the replacement lacks the last metadata entry, it still counts the original process as a voter and requests a
    // vote from that process. The connection is refused, because both ends have the same node id.
    let allowed = &[
        "broker_fenced",
        "was_fenced",
        "no_leader",
        "peer_refused",
        "stranger_refused",
    ];
    cluster.assert_events(events, allowed).await;
}

/// The replaced process receives no metadata, so it learns of its replacement from the response to its own heartbeat.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_that_was_replaced_while_paused_exits_when_it_resumes() {
    let mut cluster = Cluster::start_with(&short_sessions());
    let paused = cluster.controller(1).await;
    let _replacement = Replacement::of(&mut cluster, paused).await;
    assert_exits_when_resumed(&mut cluster, paused).await;
}

/// Checks that a replaced process exits even if the controller changed while the process was paused. When the process
/// resumes, it knows only the former controller, which is down. The new controller does not know the process.
async fn assert_exits_after_controller_change(cluster: &mut Cluster, controller: usize) {
    let [paused, other] = cluster.others(controller);
    let _replacement = Replacement::of(cluster, paused).await;
    cluster.kill(controller);
    let next = cluster.controller(other).await;
    assert_ne!(next, controller);
    assert_exits_when_resumed(cluster, paused).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_that_was_replaced_ends_also_if_the_controller_has_changed_meanwhile() {
    let mut cluster = Cluster::start_with(&short_sessions());
    let controller = cluster.controller(1).await;
    assert_exits_after_controller_change(&mut cluster, controller).await;
}

/// `--voters` and `--join` are needed only for the first start; a node restarts without them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_that_was_replaced_ends_also_if_its_settings_name_no_other_node() {
    let mut cluster = Cluster::start_with(&short_sessions());
    let controller = cluster.controller(1).await;
    let [paused, _] = cluster.others(controller);
    let listed = cluster.take(paused);
    assert_eq!(listed.terminate(), Some(0));
    let address = cluster.address(paused);
    let data = cluster.data_dir(paused);
    let listen = &cluster.internal[paused - 1];
    let unlisted = ["--voters", "", "--internal-listen", listen];
    let mut node = cluster.process(paused, &address, &data, &unlisted);
    node.until_ready();
    cluster.nodes.adopt(paused, node.0);
    assert_exits_after_controller_change(&mut cluster, controller).await;
}
