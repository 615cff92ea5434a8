//! `chronik cluster status --watch`: what it shows while nodes come and go, and how it ends.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::Instant;

use chronik_testkit::finding_texts;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::{Cluster, DEADLINE};
use crate::node::ended;

/// A running `cluster status --watch` process.
struct Watch {
    child: Child,
    lines: mpsc::Receiver<String>,
}

impl Watch {
    fn start(bootstrap: &str, more: &[&str]) -> Self {
        let mut child = Command::new(env!("CARGO_BIN_EXE_chronik"))
            .args(["cluster", "status", "--watch", "--bootstrap", bootstrap])
            .args(more)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                // The send fails if the test has already failed and dropped the receiver.
                let _ = sender.send(line);
            }
        });
        Self { child, lines }
    }

    /// Waits for a line that `is_wanted` accepts.
    fn until(&self, what: &str, is_wanted: impl Fn(&str) -> bool) {
        let deadline = Instant::now() + DEADLINE;
        let mut seen = Vec::new();
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let line = self.lines.recv_timeout(left);
            let line = line.unwrap_or_else(|_| panic!("{what}: not in time: {seen:#?}"));
            if is_wanted(&line) {
                return;
            }
            seen.push(line);
        }
    }

    /// Sends a signal to the process; returns its exit code and its remaining output.
    fn end(mut self, signal: Signal) -> (Option<i32>, Vec<String>) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
        let code = ended(&mut self.child);
        (code, self.lines.iter().collect())
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Parses one output line. Each line holds a complete status and a timestamp.
fn read(line: &str) -> Value {
    let reported: Value = serde_json::from_str(line).unwrap();
    assert!(reported["time"].is_string(), "{reported:#}");
    reported
}

#[test]
fn a_status_that_is_watched_shows_a_node_go_and_come_back_until_it_is_interrupted() {
    const GONE: &str = "node 2 is fenced";
    let mut cluster = Cluster::start();
    let all = cluster.kafka.join(",");
    let text = Watch::start(&all, &[]);
    let json = Watch::start(&all, &["--json"]);
    let until_healthy = |what| {
        text.until(what, |line| line.ends_with(": healthy"));
        json.until(what, |line| read(line)["healthy"] == true);
    };
    until_healthy("all are there");
    cluster.kill(2);
    text.until("one is gone", |line| {
        line.starts_with("problem: ") && line.contains(GONE)
    });
    json.until("one is gone", |line| {
        let reported = read(line);
        reported["healthy"] == false
            && finding_texts(&reported, "problem")
                .to_string()
                .contains(GONE)
    });
    cluster.restart(2);
    until_healthy("it is back");

    let (code, _) = text.end(Signal::INT);
    assert_eq!(code, Some(0));
    let (code, last) = json.end(Signal::TERM);
    assert_eq!(code, Some(0));
    for line in last {
        read(&line);
    }
}
