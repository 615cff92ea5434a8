//! Checks that there is one sync per group commit, whatever the number of partitions. The journal syncs that
//! `strace` sees are compared with the group commits that the node counts. The same trace is used to check the number
//! of system calls per produce request.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use chronik_bench::{Load, Options};
use chronik_client::Connection;
use chronik_testkit::Reserved;
use rustix::process::{Pid, Signal, kill_process};

use crate::requests::create_topic;
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size, bench, tools};

const CONNECTIONS: u32 = 8;
/// The number of requests in flight on each connection.
const PIPELINE: usize = 8;
const VALUE_BYTES: usize = 200;

/// The maximum number of socket and file system calls for a small request that is not batched with other requests. The
/// calls of the group commit are not included. The expected calls are the socket read, the segment write, the response
/// write, and occasionally the write of an index entry.
const CALLS_PER_REQUEST_MAX: f64 = 3.5;
/// A group commit makes two system calls: the write and the sync of the journal.
const CALLS_PER_COMMIT: u64 = 2;

/// The tolerance for group commits that are in progress when counting begins or ends.
const COUNT_TOLERANCE: u64 = 2;

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let mut outcome = Outcome::default();
    if !tools::is_installed("strace", "-V") {
        outcome.skip(setup, "windows", "strace is not installed")?;
        return Ok(outcome);
    }
    let requests = size.pick(20_000, 1_000);
    for partitions in [1, 100] {
        let counted = block_on(count(setup, partitions, requests))?;
        progress(format_args!(
            "windows: {partitions} partitions, {counted:?}"
        ));
        counted.evaluate(partitions, &mut outcome);
    }
    Ok(outcome)
}

#[derive(Clone, Copy, Debug)]
struct Counted {
    requests: u64,
    /// The group commits, as counted by the node's metric.
    windows: u64,
    /// The journal syncs, as seen by `strace`.
    journal_syncs: u64,
    other_syncs: u64,
    /// System calls on sockets and files.
    calls: u64,
}

impl Counted {
    fn evaluate(self, partitions: i32, outcome: &mut Outcome) {
        let per_thousand = |count: u64| count as f64 * 1e3 / self.requests as f64;
        outcome.check_target(
            format!("syncs of the journal, load over {partitions} partitions"),
            "one per commit window",
            format!(
                "{} in {} windows; per 1,000 acknowledged requests {:.1}, and {:.1} of other files",
                self.journal_syncs,
                self.windows,
                per_thousand(self.journal_syncs),
                per_thousand(self.other_syncs)
            ),
            self.windows > 0 && self.journal_syncs.abs_diff(self.windows) <= COUNT_TOLERANCE,
        );
        let own = self.calls.saturating_sub(self.windows * CALLS_PER_COMMIT);
        let per_request = per_thousand(own) / 1e3;
        outcome.check_target(
            format!("socket and file system calls of a request, {partitions} partitions"),
            format!("at most {CALLS_PER_REQUEST_MAX}, beside the commits"),
            format!("{per_request:.2}"),
            per_request <= CALLS_PER_REQUEST_MAX,
        );
    }
}

async fn count(setup: &Setup, partitions: i32, requests: u64) -> Result<Counted, Failure> {
    let folder = setup.folder("windows")?;
    let data = folder.path().join("data");
    let at = Reserved::new()?;
    let node = setup.node(&data, &at, &[]).start()?;
    let first = Connection::connect(&node.kafka).await?;
    create_topic(&first, "counted", partitions).await?;
    // A first load creates the files of every partition before counting begins.
    let warm_up = u64::from(CONNECTIONS * partitions.unsigned_abs());
    bench::run(connect(&node.kafka, partitions, warm_up).await?).await?;
    let load = connect(&node.kafka, partitions, requests).await?;
    let trace = folder.path().join("trace");
    let strace = Strace::attach(node.pid(), &trace)?;
    let windows = || node.metrics()?.sum("chronik_journal_commits_total");
    let before = windows()?;
    bench::run(load).await?;
    let after = windows()?;
    strace.detach()?;
    let trace = std::fs::read(&trace).map_err(Failure::io("the trace"))?;
    let trace = String::from_utf8_lossy(&trace);
    let (journal_syncs, other_syncs) = syncs(&trace);
    node.terminate()?;
    Ok(Counted {
        requests,
        windows: after - before,
        journal_syncs,
        other_syncs,
        calls: io_calls(&trace),
    })
}

/// Prepares a load of requests with one small record each, over several connections and all partitions.
async fn connect(kafka: &str, partitions: i32, requests: u64) -> Result<Load, Failure> {
    let options = Options {
        idempotent: false,
        record_size: VALUE_BYTES,
        batch_size: 1,
        request_size: 1,
        max_in_flight: PIPELINE,
        ..bench::unthrottled(requests)
    };
    let to = [bench::destination("counted", partitions, CONNECTIONS)];
    bench::connect(kafka, &to, &options).await
}

/// An `strace` process that is attached to a running process. Dropping the value kills `strace`.
struct Strace(Child);

impl Strace {
    /// Starts `strace`, and returns once it has attached to the process.
    fn attach(pid: u32, trace: &Path) -> Result<Self, Failure> {
        let mut child = Command::new("strace")
            .args([
                "-f",
                "-y",
                "-e",
                "trace=%desc,%network,%file,io_submit",
                "-p",
                &pid.to_string(),
                "-o",
            ])
            .arg(trace)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(Failure::io("strace"))?;
        let stderr = child.stderr.take().expect("standard error is piped");
        let strace = Self(child);
        let mut lines = BufReader::new(stderr).lines();
        let first_line = lines.next().and_then(Result::ok).unwrap_or_default();
        // `strace` keeps writing to stderr. The output is drained and discarded, so that the pipe does not break.
        std::thread::spawn(move || lines.for_each(drop));
        if first_line.contains("attached") {
            Ok(strace)
        } else {
            Err(Failure::new(format!(
                "strace does not attach: {first_line}"
            )))
        }
    }

    /// Detaches from the process. The trace is complete when this returns.
    fn detach(mut self) -> Result<(), Failure> {
        kill_process(Pid::from_child(&self.0), Signal::INT)
            .map_err(|e| Failure::new(format!("strace: {e}")))?;
        self.0.wait().map(drop).map_err(Failure::io("strace"))
    }
}

impl Drop for Strace {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Counts the syncs of the journal and of other files. A call that is split over two lines of the trace counts once. A
/// write with `RWF_DSYNC` is a sync. A file that is being filled with zeros is not yet part of the journal.
fn syncs(trace: &str) -> (u64, u64) {
    let mut journal = 0;
    let mut other = 0;
    let mut is_zeroed = BTreeMap::new();
    for line in trace.lines() {
        let file = line.split(['<', '>']).nth(1).unwrap_or_default();
        if line.contains("pwritev(") {
            let data = line.split('"').nth(1).unwrap_or_default();
            is_zeroed.insert(file, data.starts_with(r"\0\0\0\0"));
        } else if line.contains("io_submit(") {
            journal += u64::from(line.contains("RWF_DSYNC"));
        } else if line.contains("fdatasync(") || line.contains("fsync(") {
            if file.contains("/journal/") && is_zeroed.get(file) != Some(&true) {
                journal += 1;
            } else {
                other += 1;
            }
        }
    }
    (journal, other)
}

/// Counts the calls on sockets and files. Calls that wait or wake a thread are left out, because their number depends
/// on timing.
fn io_calls(trace: &str) -> u64 {
    let is_io = |line: &&str| {
        let wakes = line.contains("anon_inode:") && !line.contains("io_submit(");
        line.contains('(') && !wakes && !line.contains("resumed>")
    };
    trace.lines().filter(is_io).count() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn syncs_are_told_apart_by_their_file_and_counted_once() {
        let trace = "7 fdatasync(9</d/journal/1>) = 0\n\
                     7 fdatasync(9</d/journal/1> <unfinished ...>\n\
                     8 fsync(4</d/t-0>) = 0\n\
                     7 <... fdatasync resumed>) = 0\n";
        assert_eq!(syncs(trace), (2, 1));
        let waking = "7 write(4<anon_inode:[eventfd]>, \"\", 8) = 8\n";
        assert_eq!(io_calls(&format!("{trace}{waking}")), 3);
    }

    #[test]
    fn a_journal_file_counts_once_it_gets_frames_instead_of_zeros() {
        let trace = r#"7 pwritev(9</d/journal/2>, [{iov_base="\0\0\0\0\0"..., iov_len=9}], 1, 0) = 9
                       7 fdatasync(9</d/journal/2>) = 0
                       7 pwritev(9</d/journal/2>, [{iov_base="CHJF\0"..., iov_len=9}], 1, 0) = 9
                       7 fdatasync(9</d/journal/2>) = 0"#;
        assert_eq!(syncs(trace), (1, 1));
    }

    #[test]
    fn the_target_is_missed_with_more_or_fewer_syncs_than_group_commits() {
        let counted = |journal_syncs| {
            let mut outcome = Outcome::default();
            let counted = Counted {
                requests: 1000,
                windows: 100,
                journal_syncs,
                other_syncs: 9,
                calls: 3000,
            };
            counted.evaluate(1, &mut outcome);
            outcome.is_met()
        };
        assert!(counted(100));
        assert!(!counted(103));
        assert!(!counted(0), "an empty trace must not meet the target");
    }
}
