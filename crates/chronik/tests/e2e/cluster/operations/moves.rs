//! Moves that are slow, interrupted, cancelled or refused, and the checks before a restart.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::{Child, ChildStderr, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use super::{Fleet, node, until};
use crate::node::ended;

/// With this many records, moving a partition takes over an hour under [`THROTTLE`].
const RECORDS: usize = 4000;
const THROTTLE: &str = "config set --cluster chronik.moves.bytes.per.second=1000";

/// A command with `--wait` that has reported its first progress.
struct Waiting {
    child: Child,
    stderr: BufReader<ChildStderr>,
}

impl Waiting {
    #[track_caller]
    fn start(fleet: &Fleet, line: &str) -> Self {
        let mut command = fleet.command(&format!("{line} --wait --timeout 120s"));
        command.stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let stderr = BufReader::new(child.stderr.take().unwrap());
        let mut waiting = Self { child, stderr };
        waiting.until(" moves, ");
        waiting
    }

    /// Reads up to a line with this text. The command's timeout bounds the wait.
    #[track_caller]
    fn until(&mut self, text: &str) {
        let mut read = String::new();
        while !read.contains(text) {
            let count = self.stderr.read_line(&mut read).unwrap();
            assert!(count > 0, "no {text:?} in {read}");
        }
    }

    #[track_caller]
    fn assert_ends(mut self, code: i32, text: &str) {
        let mut read = String::new();
        self.stderr.read_to_string(&mut read).unwrap();
        assert_eq!(ended(&mut self.child), Some(code), "{read}");
        assert!(read.contains(text), "{read}");
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Creates the topic `big`, with one partition on this node.
fn create_big(fleet: &Fleet, id: usize) {
    fleet.ok("topic create big --partitions 1 --replication-factor 1");
    fleet.ok(&format!("cluster reassign big --replicas {id} --wait"));
    let mut command = fleet.command("produce big");
    let mut producer = command.stdin(Stdio::piped()).spawn().unwrap();
    let lines = format!("{}\n", "x".repeat(1000)).repeat(RECORDS);
    let written = producer.stdin.take().unwrap().write_all(lines.as_bytes());
    written.unwrap();
    assert!(producer.wait().unwrap().success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_outlives_its_command_and_the_controller_and_can_be_cancelled() {
    let mut fleet = Fleet::start(3);
    let controller = fleet.controller();
    let from = controller % 3 + 1;
    let to = (controller + 1) % 3 + 1;
    create_big(&fleet, from);
    fleet.ok(THROTTLE);
    let reassign = format!("cluster reassign big --partition 0 --replicas {to}");

    let interrupted = Waiting::start(&fleet, &reassign);
    kill_process(Pid::from_child(&interrupted.child), Signal::INT).unwrap();
    interrupted.assert_ends(
        1,
        "cancel it with `chronik cluster moves --cancel --topic big`",
    );
    let bounded = "cluster moves --wait --timeout 100ms";
    fleet.refused(bounded, "the operation continues");
    let listed = fleet.json("cluster moves");
    assert_eq!(listed["moves"][0]["cause"], "reassign", "{listed:#}");
    assert!(listed["bytes"].as_u64() > Some(4_000_000), "{listed:#}");
    assert_eq!(fleet.healthy()["moves"]["count"], 1);
    for second in [
        "cluster rebalance",
        &format!("cluster drain {from}"),
        "topic alter big --replication-factor 2",
    ] {
        fleet.refused(second, "Another operation is in progress");
    }

    // The repeated command plans no new move, and waits for the move that the first command started.
    let repeated = Waiting::start(&fleet, &reassign);
    let all = Waiting::start(&fleet, "cluster moves");
    let text = fleet.ok("cluster moves --cancel --topic big --partition 0");
    assert_eq!(text, "cancelled 1 move\n");
    repeated.assert_ends(1, "the move of big-0 was cancelled");
    all.assert_ends(1, "the move of big-0 was cancelled");
    let draining = Waiting::start(&fleet, &format!("cluster drain {from}"));
    fleet.ok(&format!("cluster undrain {from}"));
    draining.assert_ends(1, &format!("the drain of node {from} was cancelled"));
    assert_eq!(fleet.replicas("big").await, [[from]]);

    let only_the_controller = fleet.address(controller);
    let line = format!("{reassign} --bootstrap {only_the_controller}");
    let mut waiting = Waiting::start(&fleet, &line);
    fleet.take(to).kill();
    waiting.until(&format!("stalled: big-0: node {to} is down"));
    fleet.restart(to);
    fleet.take(controller).kill();
    fleet.ok("config set --cluster chronik.moves.bytes.per.second=0");
    waiting.assert_ends(0, "");
    assert_eq!(fleet.replicas("big").await, [[to]]);
    let consume = format!("consume big --from-beginning --count {RECORDS} --timeout 60s");
    assert_eq!(fleet.ok(&consume).lines().count(), RECORDS);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mistakes_are_refused_and_change_nothing() {
    let mut fleet = Fleet::start(1);
    fleet.ok("topic create orders --partitions 2");
    // The disk reserve is larger than any disk, so node 2 always counts as full.
    let reserve = (1_u64 << 60).to_string();
    let full = fleet.launcher(2);
    full.setting("chronik.disk.reserve.bytes", reserve);
    fleet.join(2);

    let unknown = "ode 9 is not part of the cluster";
    let no_space = "node 2 has not enough free disk space";
    for (line, reason) in [
        ("cluster add-voter 9", unknown),
        ("cluster remove-voter 9", unknown),
        ("cluster maintenance 9 on", unknown),
        ("cluster drain 9", unknown),
        ("cluster remove-node 9 --wait", unknown),
        ("cluster can-restart 9", unknown),
        ("cluster remove-voter 1", "is the last voter"),
        ("cluster remove-node 1", "is the last voter"),
        ("cluster reassign order --replicas 1", "did you mean orders"),
        ("cluster reassign orders --replicas 9", "9"),
        ("cluster reassign orders --replicas 1,1", "INVALID_REPLICA"),
        (
            "cluster reassign orders --partition 0,2 --replicas 1",
            "has no partition 2",
        ),
        ("cluster moves --cancel --topic order", "does not exist"),
        ("topic alter orders --replication-factor 3", "not possible"),
        ("cluster reassign orders --replicas 2", no_space),
        ("topic alter orders --replication-factor 2", no_space),
        ("cluster drain 1", no_space),
    ] {
        fleet.refused(line, reason);
    }
    let plan = super::json(&fleet.run("cluster drain 1 --dry-run --json", 1));
    assert_eq!(plan["accepted"], false, "{plan:#}");
    assert_eq!(plan["unplaced"][1]["reason"], no_space, "{plan:#}");

    assert_eq!(fleet.ok("cluster moves"), "no moves in progress\n");
    assert_eq!(fleet.replicas("orders").await, [[1], [1]]);
    let status = super::json(&fleet.run("cluster status --json", 1));
    assert_eq!(status["metadata"]["voters"], 1, "{status:#}");
    assert!(node(&status, 1)["drain"].is_null(), "{status:#}");
}

#[test]
fn maintenance_moves_leaderships_and_a_second_node_may_stop_only_when_the_first_has_caught_up() {
    let mut fleet = Fleet::start(3);
    fleet.ok("topic create orders --partitions 3");
    let get = |fleet: &Fleet, id: usize, path: &str| {
        let response = fleet.running[&id].0.get(path).unwrap();
        response.status().unwrap()
    };
    let first = fleet.controller();
    let second = first % 3 + 1;

    fleet.ok(&format!("cluster maintenance {first} on"));
    until("another controller", || fleet.controller() != first);
    let status = fleet.healthy();
    let state = node(&status, first);
    assert_eq!(state["maintenance"], true, "{status:#}");
    assert_eq!([&state["leaders"], &state["replicas"]], [0, 3]);
    assert_eq!(state["version"], env!("CARGO_PKG_VERSION"));
    let text = fleet.ok("cluster status");
    assert_eq!(text.matches("  maintenance").count(), 1, "{text}");
    fleet.ok(&format!("cluster can-restart {first} --wait 60s"));
    assert_eq!(get(&fleet, first, "/can-restart"), 200);
    assert_eq!(get(&fleet, first, "/can-restart/9"), 404);

    assert_eq!(fleet.take(first).terminate(), Some(0));
    let can_restart = format!("cluster can-restart {second}");
    fleet.refused(&can_restart, "the metadata quorum needs 2 of its 3");
    let waited = format!("{can_restart} --wait 300ms");
    fleet.refused(&waited, "3 partition(s) would be below min.insync.replicas");
    assert_eq!(get(&fleet, second, "/can-restart"), 503);
    assert_eq!(get(&fleet, second, &format!("/caught-up/{first}")), 503);
    assert_eq!(get(&fleet, second, "/caught-up"), 200);

    fleet.restart(first);
    until("it has caught up", || {
        get(&fleet, first, "/caught-up") == 200
    });
    fleet.ok(&format!("{can_restart} --wait 60s"));
    assert_eq!(node(&fleet.healthy(), first)["leaders"], 0);
    fleet.ok(&format!("cluster maintenance {first} off"));
    assert_eq!(node(&fleet.healthy(), first)["leaders"], 1);

    let upgrade = fleet.json("cluster upgrade");
    assert_eq!(upgrade["level"], upgrade["level_before"], "{upgrade:#}");
    assert_eq!(fleet.healthy()["upgrade_pending"], false);
}
