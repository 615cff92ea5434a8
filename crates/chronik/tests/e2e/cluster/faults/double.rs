//! Two processes that claim to be one node.

use std::path::Path;

use rustix::process::Signal;

use super::super::load::Load;
use super::super::{Cluster, Told, voters};
use super::{SMALL, impatient};
use crate::node::{Log, Node, Reserved, data_dir};

impl Cluster {
    /// Starts a second process with a node's id, on another directory. On a separate machine it would have identical
    /// settings; here it needs its own internal listen address, which is reserved and returned.
    pub(super) fn double_of(&self, id: usize, data: &Path) -> (Node, Reserved) {
        let elsewhere = Reserved::new().unwrap();
        let (listen, told) = (elsewhere.address.to_string(), &self.internal[id - 1]);
        let words = ["--internal-listen", &listen, "--internal-advertise", told];
        (self.process(id, "127.0.0.1:0", data, &words), elsewhere)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_process_claims_to_be_a_node_that_runs() {
    let cluster = Cluster::start_with(SMALL);
    let load = Load::start(&cluster).await;
    let controller = cluster.controller(1).await;
    for id in [controller, cluster.others(controller)[0]] {
        let dir = data_dir();
        let (second, _elsewhere) = cluster.double_of(id, dir.path());
        second.wait_for_line("give one a different node.id");
        load.goes_on().await;
    }
    load.finish(&cluster).await;
    cluster.assert_told(&[], &[]).await;
}

/// If the second process retried its registration forever, it would replace the node when the node is restarted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_process_that_nobody_stops_ends_and_leaves_the_node_its_place() {
    let patience = "initial.broker.registration.timeout.ms = 1000\n";
    let mut cluster = Cluster::start_with(&format!("{SMALL}{patience}"));
    let load = Load::start(&cluster).await;
    let id = cluster.controller(1).await;
    let dir = data_dir();
    let (second, _elsewhere) = cluster.double_of(id, dir.path());
    second.wait_for_line("give this node a different node.id, or stop the other process");
    assert_eq!(second.ended(), Some(7));

    let node = cluster.take(id);
    assert_eq!(node.terminate(), Some(0));
    cluster.restart(id);
    load.finish(&cluster).await;
    // The second process's directory never joined the quorum in place of the node's own.
    let told: &[(&str, &[usize])] = &[("member_added", &[]), ("voters_changed", &[])];
    cluster.assert_told(told, &["broker_fenced"]).await;
}

/// The id under which the log of the [`Replacement`] is kept, because its node id has two processes.
const HEIR: usize = 4;

/// A node that was started on another machine, with an empty directory, because its original machine hung.
struct Heir {
    _node: Node,
    _dir: tempfile::TempDir,
    _address: Reserved,
}

impl Heir {
    /// Pauses a node until it is fenced, then starts another process that takes over its id and its vote.
    async fn of(cluster: &mut Cluster, still: usize) -> Self {
        let others = cluster.others(still);
        cluster.node(still).pause().unwrap();
        let is_fenced = |told: &Told| told.brokers.len() == others.len();
        cluster.until_all_tell(&others, &[], is_fenced).await;

        let (dir, address) = (data_dir(), Reserved::new().unwrap());
        let mut internal = cluster.internal.clone();
        internal[still - 1] = address.address.to_string();
        let listed = voters(&internal).join(",");
        let moved = ["--voters", &listed];
        let mut node = cluster.process(still, "127.0.0.1:0", dir.path(), &moved);
        cluster.nodes.logs.push((HEIR, Log::clone(&node.log)));
        node.until_ready();
        let has_the_vote = "event=\"voters_changed\"";
        tokio::select! {
            () = cluster.until_told(others[0], has_the_vote) => {}
            () = cluster.until_told(others[1], has_the_vote) => {}
        }
        Self {
            _node: node,
            _dir: dir,
            _address: address,
        }
    }
}

/// Resumes a process that has been replaced. Checks that it exits, and that no other process does.
async fn ends_when_it_wakes(cluster: &mut Cluster, replaced: usize) {
    let process = cluster.take(replaced);
    process.signal(Signal::CONT);
    let why = "another process has registered with this node.id";
    cluster.until_told(replaced, why).await;
    assert_eq!(process.ended(), Some(7));
    let told: &[(&str, &[usize])] = &[("ending", &[replaced])];
    // A replacement that lacks the last metadata entry still counts the old directory as a voter and requests its vote.
    // That connection is refused, because both ends have the same node id.
    let may = &[
        "broker_fenced",
        "was_fenced",
        "no_leader",
        "peer_refused",
        "stranger_refused",
    ];
    cluster.assert_told(told, may).await;
}

/// The replaced process no longer receives metadata, so it finds out from the response to its own heartbeat.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_that_was_replaced_while_it_stood_still_ends_when_it_wakes() {
    let mut cluster = Cluster::start_with(&impatient());
    let still = cluster.controller(1).await;
    let _heir = Heir::of(&mut cluster, still).await;
    ends_when_it_wakes(&mut cluster, still).await;
}

/// When the replaced process resumes, the only controller that it knows is down too, and the new controller does not
/// know the process.
async fn ends_without_its_controller(cluster: &mut Cluster, controller: usize) {
    let [still, other] = cluster.others(controller);
    let _heir = Heir::of(cluster, still).await;
    cluster.kill(controller);
    let next = cluster.controller(other).await;
    assert_ne!(next, controller);
    ends_when_it_wakes(cluster, still).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_that_was_replaced_ends_also_if_the_controller_has_changed_meanwhile() {
    let mut cluster = Cluster::start_with(&impatient());
    let controller = cluster.controller(1).await;
    ends_without_its_controller(&mut cluster, controller).await;
}

/// `--voters` and `--join` are needed only for the first start; a node restarts without them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_that_was_replaced_ends_also_if_its_settings_name_no_other_node() {
    let mut cluster = Cluster::start_with(&impatient());
    let controller = cluster.controller(1).await;
    let [still, _] = cluster.others(controller);
    let listed = cluster.take(still);
    assert_eq!(listed.terminate(), Some(0));
    let (address, data) = (cluster.address(still), cluster.data_dir(still));
    let listen = &cluster.internal[still - 1];
    let unlisted = ["--voters", "", "--internal-listen", listen];
    let mut node = cluster.process(still, &address, &data, &unlisted);
    node.until_ready();
    cluster.nodes.adopt(still, node.0);
    ends_without_its_controller(&mut cluster, controller).await;
}
