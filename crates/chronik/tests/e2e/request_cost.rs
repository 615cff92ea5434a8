//! Tests how many system calls and context switches a node needs for pipelined produce requests. The tests only count
//! these events, and do not measure time.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::process::Command;

use chronik_protocol::{Codec, encode_request};
use chronik_testkit::Launcher;

use crate::filesystem::skip;
use crate::node::{BINARY, Node, data_dir};
use crate::wire;

const IN_FLIGHT: usize = 5;
const ROUNDS: usize = 400;

/// Sends produce requests of 4 KiB, five at a time, and returns the average increase of each counter in `count` per
/// request.
fn cost<const N: usize>(node: &Node, count: impl Fn() -> [usize; N]) -> [f64; N] {
    node.run("topic create t --partitions 1", "");
    let request = wire::produce_request("t", 0, wire::batch(Codec::None, &[7; 4000]));
    let requests = encode_request(7, None, 9, &request)
        .unwrap()
        .into_bytes()
        .repeat(IN_FLIGHT);
    let mut socket = wire::connect(&node.kafka);
    let before = count();
    for _ in 0..ROUNDS {
        socket.write_all(&requests).unwrap();
        for _ in 0..IN_FLIGHT {
            let mut size = [0; 4];
            socket.read_exact(&mut size).unwrap();
            socket
                .read_exact(&mut vec![0; u32::from_be_bytes(size) as usize])
                .unwrap();
        }
    }
    let after = count();
    let requests = IN_FLIGHT * ROUNDS;
    let last = node.run(
        &format!(
            "consume t --partition 0 --offset {} --count 1",
            requests - 1
        ),
        "",
    );
    assert!(last.len() >= 4000);
    std::array::from_fn(|at| (after[at] - before[at]) as f64 / requests as f64)
}

#[test]
fn pipelined_requests_share_their_reads_and_syncs() {
    if Command::new("strace").arg("-V").output().is_err() {
        return skip("system calls per request", "strace is not installed");
    }
    let dir = data_dir();
    let trace = dir.path().join("trace");
    let mut launcher = Launcher::new(BINARY, dir.path().join("data"));
    // With -D the node, not strace, is the child process that receives the test's signals.
    launcher.wrapper(["strace", "-Df", &format!("--output={}", trace.display())]);
    let node = Node(launcher.start().unwrap());
    let count = || {
        let text = std::fs::read_to_string(&trace).unwrap();
        let count = |call| text.matches(&format!(" {call}(")).count();
        // Only these system calls are counted. Timers cause other system calls, whose number depends on the test's
        // duration.
        let writes = ["pwritev", "writev", "sendto"].map(count).iter().sum();
        [
            count("recvfrom"),
            count("fdatasync") + count("io_submit"),
            writes,
        ]
    };
    let [reads, syncs, writes] = cost(&node, count);
    assert!(
        reads <= 0.5 && syncs <= 0.8 && writes <= 3.0,
        "{reads} reads, {syncs} syncs, {writes} writes"
    );
}

#[test]
fn pipelined_requests_share_their_context_switches() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    // The counts are kept per thread, so that a thread that has exited still contributes its last count.
    let threads = RefCell::new(BTreeMap::new());
    let count = || {
        for thread in std::fs::read_dir(format!("/proc/{}/task", node.pid()))
            .unwrap()
            .flatten()
        {
            let status = std::fs::read_to_string(thread.path().join("status")).unwrap_or_default();
            if let Some(count) = status
                .lines()
                .find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))
            {
                threads
                    .borrow_mut()
                    .insert(thread.path(), count.trim().parse::<usize>().unwrap());
            }
        }
        [threads.borrow().values().sum()]
    };
    let [switches] = cost(&node, count);
    assert!(switches <= 4.0, "{switches} per request");
}

#[test]
fn a_consumer_at_the_end_of_the_log_causes_no_reads_of_the_file() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    node.run("topic create t --partitions 1", "");
    let reads = || {
        let io = std::fs::read_to_string(format!("/proc/{}/io", node.pid())).unwrap();
        io.lines()
            .find_map(|line| line.strip_prefix("rchar: ")?.parse::<usize>().ok())
            .unwrap()
    };
    let before = reads();
    let value = "x".repeat(20_000) + "\n";
    for offset in 0..20 {
        node.run("produce t", &value);
        assert_eq!(
            node.run(
                &format!("consume t --partition 0 --offset {offset} --count 1"),
                ""
            ),
            value
        );
    }
    assert!(
        reads() - before < 10 * value.len(),
        "{} bytes",
        reads() - before
    );
}
