//! Runs a command for a job. The record reaches it on standard input and in variables, and no shell is involved.

use std::ffi::OsString;
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use chronik_protocol::FailureReason;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::message::{Message, Verdict};

const PREFIX: &str = "JOB_";
/// `EX_TEMPFAIL` of sysexits.h.
const TEMPORARY_FAILURE: u8 = 75;
/// The time between SIGTERM and SIGKILL for a command that has timed out.
const GRACE: Duration = Duration::from_secs(5);

pub(super) struct Program {
    /// The program and its arguments.
    words: Vec<OsString>,
    timeout: Duration,
    /// The inherited variables that only some jobs set. They are removed.
    inherited: Vec<OsString>,
}

/// The processes of a running command, which are killed if this is dropped.
struct ProcessGroup(Option<Pid>);

impl ProcessGroup {
    fn signal(&self, signal: Signal) {
        // The signal fails only if all processes have ended.
        let _ = self.0.map(|pid| kill_process_group(pid, signal));
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}

impl Program {
    pub(super) fn new(words: Vec<OsString>, timeout: Option<Duration>) -> Self {
        let names = std::env::vars_os().map(|(name, _)| name);
        let is_optional = |name: &OsString| {
            let name = name.to_string_lossy();
            let field = name.strip_prefix(PREFIX).unwrap_or_default();
            field.starts_with("HEADER_") || ["KEY", "TOMBSTONE"].contains(&field)
        };
        Self {
            words,
            timeout: timeout.unwrap_or(Duration::MAX),
            inherited: names.filter(is_optional).collect(),
        }
    }

    pub(super) async fn run(&self, message: Message) -> Verdict {
        let mut command = Command::new(&self.words[0]);
        for name in &self.inherited {
            command.env_remove(name);
        }
        // In a group of its own, the command outlives the Ctrl-C that stops the worker.
        command.args(&self.words[1..]).process_group(0);
        command.envs(variables(&message)).stdin(Stdio::piped());
        let mut child = match command.spawn() {
            Ok(child) => child,
            Err(error) => return self.not_started(&error),
        };
        let mut group = ProcessGroup(Some(Pid::from_child(&child)));
        let input = child.stdin.take();
        // A command need not read its input, so a failed write is no error.
        spawn_blocking(move || input.map(|mut input| input.write_all(&message.body)));
        let mut ended = spawn_blocking(move || child.wait());
        let Ok(status) = timeout(self.timeout, &mut ended).await else {
            group.signal(Signal::TERM);
            let _ = timeout(GRACE, ended).await;
            let text = format!("timed out after {:?}", self.timeout);
            return Verdict::Failed(FailureReason::TimedOut, text);
        };
        group.0 = None;
        match status.map_err(io::Error::other).flatten() {
            Ok(status) => verdict(status),
            Err(error) => Verdict::Fatal(format!("cannot wait for the command: {error}")),
        }
    }

    fn not_started(&self, error: &io::Error) -> Verdict {
        let text = format!("cannot run {}: {error}", self.words[0].display());
        match error.kind() {
            ErrorKind::ArgumentListTooLong => Verdict::Failed(FailureReason::NotDeliverable, text),
            ErrorKind::WouldBlock | ErrorKind::OutOfMemory | ErrorKind::ExecutableFileBusy => {
                Verdict::unavailable(text, None)
            }
            _ => Verdict::Fatal(text),
        }
    }
}

/// A variable cannot hold NUL, so that character is replaced.
fn variables(message: &Message) -> impl Iterator<Item = (String, String)> {
    let fields = message
        .fields
        .iter()
        .map(|(name, value)| ((*name).to_owned(), value));
    let headers = message.headers.iter();
    let headers = headers.map(|(name, value)| (format!("header_{name}"), value));
    let all = [("id".to_owned(), &message.id)].into_iter().chain(fields);
    all.chain(headers).map(|(name, value)| {
        let name = name.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        let name = format!("{PREFIX}{}", name.to_ascii_uppercase());
        (name, value.replace('\0', "\u{fffd}"))
    })
}

fn verdict(status: ExitStatus) -> Verdict {
    let byte = |number: i32| u8::try_from(number).unwrap_or(u8::MAX);
    let reason = match status.code() {
        Some(0) => return Verdict::Done,
        Some(code) => FailureReason::ExitCode(byte(code)),
        None => FailureReason::Signal(status.signal().map_or(0, byte)),
    };
    if reason == FailureReason::ExitCode(TEMPORARY_FAILURE) {
        Verdict::unavailable(reason.to_string(), Some(reason))
    } else {
        Verdict::Failed(reason, reason.to_string())
    }
}
