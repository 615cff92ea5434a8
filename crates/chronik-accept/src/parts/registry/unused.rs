//! Compares the memory use of three kinds of empty node: with the registry off, with the registry's listener
//! configured, and with an older binary.

use std::time::Duration;

use chronik_testkit::Reserved;
use chronik_testkit::stats::median;

use super::super::mib;
use super::super::rest::{EMPTY_MAX, EMPTY_TARGET};
use super::LISTENER;
use crate::process::{anonymous_bytes, resident_bytes};
use crate::{Failure, Outcome, SLACK, Setup, Size};

/// The tolerance. The memory of nodes that run the same binary differs by less than this.
const NOISE_BYTES: u64 = 512 << 10;

#[derive(Clone, Copy)]
enum Kind {
    Off,
    On,
    OldBinary,
}

/// The median memory use of several nodes, in bytes.
struct Memory {
    resident: u64,
    anonymous: u64,
}

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let slack = u64::from(size.pick(1, SLACK));
    let text = |memory: &Memory| {
        let resident = mib(memory.resident);
        let anonymous = mib(memory.anonymous);
        format!("{resident}, of which {anonymous} anonymous")
    };
    let mut outcome = Outcome::default();
    let off = at_rest(setup, size, Kind::Off)?;
    outcome.check_target(
        "VmRSS of an empty node with the registry off",
        EMPTY_TARGET,
        text(&off),
        off.resident < EMPTY_MAX * slack,
    );
    let on = at_rest(setup, size, Kind::On)?;
    outcome.figure("the same with the listener, before any request", text(&on));
    if setup.old_chronik.is_some() {
        let old = at_rest(setup, size, Kind::OldBinary)?;
        outcome.check_target(
            "the same for the old binary",
            "with the registry off, at most 0.5 MiB more anonymous memory than this",
            text(&old),
            off.anonymous <= old.anonymous + NOISE_BYTES * slack,
        );
    }
    Ok(outcome)
}

/// Starts three separate nodes, and reads their memory after they have been idle.
fn at_rest(setup: &Setup, size: Size, kind: Kind) -> Result<Memory, Failure> {
    let mut nodes = Vec::new();
    for _ in 0..3 {
        let folder = setup.folder("unused")?;
        let at = Reserved::new()?;
        let mut launcher = setup.node(folder.path(), &at, &[]);
        if let (Kind::OldBinary, Some(binary)) = (kind, &setup.old_chronik) {
            launcher.binary(binary);
        }
        if matches!(kind, Kind::On) {
            launcher.setting(LISTENER, "127.0.0.1:0");
        }
        nodes.push((launcher.start()?, folder));
    }
    std::thread::sleep(Duration::from_secs(size.pick(10, 1)));
    let mut resident = Vec::new();
    let mut anonymous = Vec::new();
    for (node, _folder) in nodes {
        resident.push(resident_bytes(node.pid())?);
        anonymous.push(anonymous_bytes(node.pid())?);
        node.terminate()?;
    }
    Ok(Memory {
        resident: median(&mut resident),
        anonymous: median(&mut anonymous),
    })
}
