//! Tests with invalid input and misbehaving clients. The node must respond as Kafka 4.3.1 does, or refuse and log the
//! reason. Its memory must stay bounded, and it must keep serving other clients.

mod batches;
mod frames;
mod half_open;
mod mutated;
mod stalled;
mod unread;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::node::Node;

/// The memory budget of these tests' nodes, in bytes. The budget is small, so that any memory use outside the budget is
/// easy to detect.
const BUDGET: usize = 64 << 20;
/// The memory that a node uses in addition to its budget and its executable, in MiB.
const OVERHEAD_MIB: usize = 16;

/// Starts a node with a small budget. `settings` are additional lines for its configuration file.
fn start(dir: &tempfile::TempDir, settings: &str) -> Node {
    start_with_budget(dir, BUDGET, settings)
}

fn start_with_budget(dir: &tempfile::TempDir, budget: usize, settings: &str) -> Node {
    let file = dir.path().join("chronik.toml");
    let text = format!("\"chronik.memory.budget.bytes\" = {budget}\n{settings}\n");
    std::fs::write(&file, text).unwrap();
    let data = dir.path().join("data");
    Node::start_with(&data, &["--config", file.to_str().unwrap()])
}

/// Asserts that the node's peak memory stayed below its budget plus its fixed overhead.
fn assert_bounded(node: &Node, budget: usize) {
    let kib = node.peak_memory_kib();
    let max = (OVERHEAD_MIB << 10) + (budget >> 10);
    println!("peak memory {kib} KiB of {max}");
    assert!(kib < max, "the peak memory is {kib} KiB, the bound {max}");
}

/// Lets this process open thousands of connections.
fn raise_open_files() {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        ..limit
    };
    setrlimit(Resource::Nofile, raised).unwrap();
    let enough = limit.maximum.is_none_or(|max| max > 10_000);
    assert!(enough, "ulimit -Hn is {:?}", limit.maximum);
}
