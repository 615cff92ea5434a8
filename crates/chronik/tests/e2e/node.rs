//! The test kit's node, with the binary under test and with errors as panics.

use std::borrow::Borrow;
use std::io::Write as _;
use std::ops::Deref;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use chronik_testkit::{Launcher, Metrics, Node as Process, Signal};
pub(crate) use chronik_testkit::{Log, Reserved, field};

pub(crate) const BINARY: &str = env!("CARGO_BIN_EXE_chronik");

/// Owns a node, or borrows one from its cluster.
pub(crate) struct Node<P = Process>(pub(crate) P);

impl Node {
    pub(crate) fn start(data_dir: &Path) -> Self {
        Self::start_with(data_dir, &[])
    }

    pub(crate) fn start_with(data_dir: &Path, extra: &[&str]) -> Self {
        Self::start_on("127.0.0.1:0", data_dir, extra)
    }

    /// Starts a node that listens for Kafka clients on the given address.
    pub(crate) fn start_on(listen: &str, data_dir: &Path, extra: &[&str]) -> Self {
        let mut node = Self::spawn(listen, data_dir, extra);
        node.until_ready();
        node
    }

    /// Starts a process and returns at once.
    pub(crate) fn spawn(listen: &str, data_dir: &Path, extra: &[&str]) -> Self {
        let mut launcher = Launcher::new(BINARY, data_dir);
        Self(launcher.listen(listen).args(extra).spawn().unwrap())
    }

    /// Like [`Self::spawn`], with `NAME=VALUE` settings. They are passed as variables, so they may be secrets.
    pub(crate) fn spawn_with_settings(listen: &str, data_dir: &Path, settings: &[&str]) -> Self {
        let mut launcher = Launcher::new(BINARY, data_dir);
        for setting in settings {
            let (name, value) = setting.split_once('=').unwrap();
            launcher.setting(name, value);
        }
        Self(launcher.listen(listen).spawn().unwrap())
    }

    pub(crate) fn is_alive(&mut self) -> bool {
        self.0.is_alive()
    }

    /// Sends SIGKILL and waits for the exit.
    pub(crate) fn kill(self) {
        self.0.kill().unwrap();
    }

    /// Sends SIGTERM; returns the exit code.
    pub(crate) fn terminate(self) -> Option<i32> {
        self.signal(Signal::TERM);
        self.ended()
    }

    /// Waits for the exit; returns the exit code.
    pub(crate) fn ended(mut self) -> Option<i32> {
        self.0.wait_exit().unwrap().code()
    }

    #[track_caller]
    pub(crate) fn until_ready(&mut self) {
        self.0.wait_ready().unwrap();
    }
}

impl<P: Borrow<Process>> Node<P> {
    /// Waits for a line of the log that contains `text`.
    #[track_caller]
    pub(crate) fn wait_for_line(&self, text: &str) -> String {
        self.deref().wait_for_line(text).unwrap()
    }

    /// Like [`Self::wait_for_line`], but also searches the lines that earlier waits have already consumed.
    #[track_caller]
    pub(crate) fn find_line(&self, text: &str) -> String {
        let logged = self
            .log
            .lock()
            .unwrap()
            .iter()
            .find(|line| line.contains(text))
            .cloned();
        logged.unwrap_or_else(|| self.wait_for_line(text))
    }

    /// Runs a command of `chronik` against the node; returns its exit code and output.
    pub(crate) fn command(&self, args: &[&str]) -> (Option<i32>, String) {
        let output = Command::new(BINARY)
            .args(args)
            .args(["--bootstrap", &self.kafka])
            .output()
            .unwrap();
        let text = [output.stdout, output.stderr].concat();
        (output.status.code(), String::from_utf8(text).unwrap())
    }

    /// Like [`Self::command`], with arguments separated by spaces and with this standard input. The command must
    /// succeed; returns its standard output.
    #[track_caller]
    pub(crate) fn run(&self, line: &str, input: &str) -> String {
        let mut command = Command::new(BINARY);
        command.args(line.split(' ')).args(["-b", &self.kafka]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        let mut stdin = child.stdin.take().unwrap();
        stdin.write_all(input.as_bytes()).unwrap();
        drop(stdin);
        let output = child.wait_with_output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{line}: {error}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// The peak resident memory of the process, in KiB.
    pub(crate) fn vm_hwm_kib(&self) -> usize {
        self.status_kib("VmHWM")
    }

    /// The peak resident memory in KiB, without the pages of the executable. Those pages are excluded because an
    /// unoptimised build has many of them, and their number depends on the page cache.
    pub(crate) fn peak_memory_kib(&self) -> usize {
        self.vm_hwm_kib() - self.status_kib("RssFile")
    }

    fn status_kib(&self, label: &str) -> usize {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap();
        let mut lines = status.lines();
        let line = lines.find(|line| line.starts_with(label)).unwrap();
        line.split_whitespace().nth(1).unwrap().parse().unwrap()
    }

    /// A response of the node's HTTP listener, with status line and headers.
    #[track_caller]
    pub(crate) fn get(&self, path: &str) -> String {
        self.deref().get(path).unwrap().text
    }

    #[track_caller]
    pub(crate) fn metrics(&self) -> Metrics {
        self.deref().metrics().unwrap()
    }

    /// The value of the one series that matches a selector.
    #[track_caller]
    pub(crate) fn metric(&self, selector: &str) -> f64 {
        let metrics = self.metrics();
        let Some(value) = metrics.value(selector) else {
            panic!("not exactly one {selector} in {metrics}");
        };
        value
    }

    pub(crate) fn signal(&self, signal: Signal) {
        self.deref().signal(signal).unwrap();
    }

    /// Waits until a SIGSTOP has stopped all threads.
    pub(crate) fn until_paused(&self) {
        self.wait_paused().unwrap();
    }
}

impl<P: Borrow<Process>> Deref for Node<P> {
    type Target = Process;

    fn deref(&self) -> &Process {
        self.0.borrow()
    }
}

/// Waits for the exit of any child process; returns the exit code.
pub(crate) fn ended(child: &mut Child) -> Option<i32> {
    let status = chronik_testkit::process::wait(child, Duration::from_secs(60));
    status.unwrap().code()
}

/// Creates a directory on a real disk, which is removed when the test ends.
pub(crate) fn data_dir() -> tempfile::TempDir {
    // Tests put the path into command lines and URLs, where a space or a `#` would need quoting.
    let in_clone = env!("CARGO_TARGET_TMPDIR");
    let is_plain = in_clone
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c));
    tempfile::Builder::new()
        .prefix("chronik-e2e-")
        .tempdir_in(if is_plain { in_clone } else { "/var/tmp" })
        .unwrap()
}

/// Whether a line is the warning about data in a temporary directory, which a [`data_dir`] can cause.
pub(crate) fn is_about_temporary_data(line: &str) -> bool {
    line.contains("which the system empties")
}
