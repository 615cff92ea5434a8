//! One node as a child process: its log, its addresses and signals. The process is killed when its [`Node`] is dropped.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, ExitStatus};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};

use crate::{Error, Metrics, http, process};

/// How many lines of the log an error quotes.
const TAIL_LINES: usize = 30;

const READY: &str = "event=\"ready\"";
const LISTENING: &str = "event=\"listening\"";

/// Every line that a process has logged so far. It outlives the process.
pub type Log = Arc<Mutex<Vec<String>>>;

/// A process that a [`crate::Launcher`] has started.
#[derive(Debug)]
pub struct Node {
    child: Child,
    /// The node's Kafka listeners, separated by commas. Until the node is ready, this is the configured listener.
    pub kafka: String,
    /// The node's HTTP listener. Empty until the node is ready.
    pub http: String,
    /// The node's standard error.
    pub log: Log,
    /// How long each wait may take.
    pub timeout: Duration,
    /// The log lines that [`Self::wait_for_line`] and the other waiting methods have not consumed yet.
    unread: mpsc::Receiver<String>,
}

impl Node {
    pub(crate) fn new(
        mut child: Child,
        listen: &str,
        copy: Option<File>,
        timeout: Duration,
    ) -> Self {
        let stderr = child.stderr.take().expect("the launcher pipes it");
        let log = Log::default();
        Self {
            child,
            kafka: listen.to_owned(),
            http: String::new(),
            unread: collect(stderr, Arc::clone(&log), copy),
            log,
            timeout,
        }
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Waits for the log event `ready`, and reads the node's addresses from its log.
    pub fn wait_ready(&mut self) -> Result<(), Error> {
        self.wait_for_line(READY)?;
        let addresses = addresses(&lock(&self.log));
        (self.kafka, self.http) = addresses.ok_or_else(|| self.error("logged no address"))?;
        Ok(())
    }

    /// Waits for a log line that contains `text`, and consumes the log up to that line.
    pub fn wait_for_line(&self, text: &str) -> Result<String, Error> {
        let deadline = Instant::now() + self.timeout;
        loop {
            let reason = match self.next_line(deadline) {
                Ok(line) if line.contains(text) => return Ok(line),
                Ok(_) => continue,
                Err(RecvTimeoutError::Timeout) => format!("within {:?}", self.timeout),
                Err(RecvTimeoutError::Disconnected) => "before it exited".to_owned(),
            };
            return Err(self.error(&format!("did not log `{text}` {reason}")));
        }
    }

    /// Fails unless `/readyz` returns 200.
    pub fn check_ready(&self) -> Result<(), Error> {
        http::get_ok(&self.http, "/readyz").map(drop)
    }

    /// Requests a page from the node's HTTP listener.
    pub fn get(&self, path: &str) -> Result<http::Response, Error> {
        http::get(&self.http, path)
    }

    /// Scrapes the node's metrics.
    pub fn metrics(&self) -> Result<Metrics, Error> {
        Metrics::read(&self.http)
    }

    /// Whether the process has not exited.
    pub fn is_alive(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Sends a signal and returns at once.
    pub fn signal(&self, signal: Signal) -> Result<(), Error> {
        kill_process(Pid::from_child(&self.child), signal)
            .map_err(|cause| self.error(&format!("cannot be sent {signal:?}: {cause}")))
    }

    /// Sends SIGSTOP and waits until all threads are stopped.
    pub fn pause(&self) -> Result<(), Error> {
        self.signal(Signal::STOP)?;
        self.wait_paused()
    }

    /// Waits until all threads are stopped, after the caller has sent SIGSTOP.
    pub fn wait_paused(&self) -> Result<(), Error> {
        match waitpid(Some(Pid::from_child(&self.child)), WaitOptions::UNTRACED) {
            Ok(Some((_, status))) if status.stopped() => Ok(()),
            other => Err(self.error(&format!("did not pause: {other:?}"))),
        }
    }

    /// Sends SIGCONT.
    pub fn resume(&self) -> Result<(), Error> {
        self.signal(Signal::CONT)
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn kill(mut self) -> Result<(), Error> {
        let killed = self.child.kill().and_then(|()| self.child.wait());
        killed
            .map(drop)
            .map_err(Error::context("cannot kill the node"))
    }

    /// Shuts the node down with SIGTERM. Fails if it had exited before, or does not exit with 0.
    pub fn terminate(mut self) -> Result<(), Error> {
        if let Ok(Some(status)) = self.child.try_wait() {
            return Err(self.error(&format!("had already exited with {status}")));
        }
        self.signal(Signal::TERM)?;
        match self.wait_exit()? {
            status if status.success() => Ok(()),
            status => Err(self.error(&format!("exited with {status} after SIGTERM"))),
        }
    }

    /// Waits until the process has exited and [`Self::log`] is complete.
    pub fn wait_exit(&mut self) -> Result<ExitStatus, Error> {
        let status = process::wait(&mut self.child, self.timeout);
        let deadline = Instant::now() + self.timeout;
        while self.next_line(deadline).is_ok() {}
        status.map_err(|cause| self.error(&format!("is stuck: {cause}")))
    }

    fn next_line(&self, deadline: Instant) -> Result<String, RecvTimeoutError> {
        let left = deadline.checked_duration_since(Instant::now());
        self.unread
            .recv_timeout(left.ok_or(RecvTimeoutError::Timeout)?)
    }

    fn error(&self, what: &str) -> Error {
        let log = lock(&self.log);
        let tail = log[log.len().saturating_sub(TAIL_LINES)..].join("\n");
        Error::new(format!(
            "the node at {} {what}; its log ends with:\n{tail}",
            self.kafka
        ))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The value after `key` in a log line, without quotes. The key includes its `=`.
pub fn field(line: &str, key: &str) -> Option<String> {
    let value = line.split_once(key)?.1.split_whitespace().next()?;
    Some(value.trim_matches('"').to_owned())
}

/// Locks the log and ignores poisoning: a test that fails while it reads the log leaves the lines intact.
fn lock(log: &Log) -> MutexGuard<'_, Vec<String>> {
    log.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
}

/// The Kafka and HTTP addresses in the log of a node that is ready.
fn addresses(log: &[String]) -> Option<(String, String)> {
    let find = |event: &str, key| {
        let mut lines = log.iter().filter(|line| line.contains(event));
        lines.find_map(|line| field(line, key))
    };
    Some((
        find(READY, "kafka=")?,
        find(LISTENING, "http=").unwrap_or_default(),
    ))
}

/// Starts a thread that appends each line of `output` to the log and the file, and then sends the line to the returned
/// receiver.
fn collect(
    output: impl Read + Send + 'static,
    log: Log,
    mut copy: Option<File>,
) -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        for bytes in BufReader::new(output).split(b'\n').map_while(Result::ok) {
            let line = String::from_utf8_lossy(&bytes).into_owned();
            if let Some(file) = &mut copy {
                let _ = file.write_all(format!("{line}\n").as_bytes());
            }
            lock(&log).push(line.clone());
            // The receiver is gone once the node is dropped.
            let _ = sender.send(line);
        }
    });
    receiver
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Launcher;

    fn shell(script: &str) -> Node {
        let mut launcher = Launcher::foreign("sh");
        let script = format!("exec >&2; {script}");
        launcher.args(["-c", &script]).spawn().unwrap()
    }

    #[test]
    fn a_field_of_a_line_is_found_with_and_without_quotes() {
        let line = "INFO listening event=\"listening\" http=127.0.0.1:4101";
        assert_eq!(field(line, "http=").as_deref(), Some("127.0.0.1:4101"));
        assert_eq!(field(line, "event=").as_deref(), Some("listening"));
        assert_eq!(field(line, "kafka="), None);
    }

    #[test]
    fn a_node_is_ready_once_it_logs_the_ready_event_with_its_address() {
        let mut log = Vec::new();
        for line in [
            "INFO ready to begin",
            "INFO event=\"listening\" kafka=127.0.0.1:4100",
            "event=\"listening\" http=127.0.0.1:4101",
            "INFO getting ready",
            "INFO already up kafka=127.0.0.1:4100",
        ] {
            log.push(line.to_owned());
            assert_eq!(addresses(&log), None, "{line}");
        }
        log.push("INFO event=\"ready\" kafka=127.0.0.1:4100".to_owned());
        let (kafka, http) = addresses(&log).unwrap();
        assert_eq!([kafka, http], ["127.0.0.1:4100", "127.0.0.1:4101"]);
    }

    #[test]
    fn the_addresses_are_parsed_from_real_log_lines() {
        let at = "2026-11-21T16:04:05.678Z  INFO";
        let mut node = shell(&format!(
            r#"echo '{at} listening for Kafka clients event="listening" kafka=127.0.0.1:4100 listener=PLAINTEXT'
            echo '{at} listening for health checks event="listening" http=127.0.0.1:4101'
            echo '{at} ready event="ready" kafka="127.0.0.1:4100"'"#
        ));
        node.wait_ready().unwrap();
        assert_eq!(node.kafka, "127.0.0.1:4100");
        assert_eq!(node.http, "127.0.0.1:4101");
    }

    #[test]
    fn a_node_that_exits_before_it_is_ready_fails_with_its_log() {
        let mut node = shell("echo 'disk is full'; exit 3");
        let error = node.wait_ready().unwrap_err().to_string();
        assert!(error.contains("before it exited"), "{error}");
        assert!(error.ends_with("disk is full"), "{error}");
        assert_eq!(node.wait_exit().unwrap().code(), Some(3));
        assert!(node.terminate().is_err());
    }
}
