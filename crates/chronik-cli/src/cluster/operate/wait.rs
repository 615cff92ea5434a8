//! `--wait`: polls the cluster and shows the progress on standard error.
//!
//! Waiting only reads from the cluster. A lost node or a missing controller is shown as a stall and does not end the
//! wait. A timeout or a signal ends the wait, but not the operation.

use std::io::IsTerminal as _;
use std::time::Duration;

use chronik_client::{Client, Move};
use chronik_io::ExitCode;
use chronik_types::words::span;
use indicatif::{ProgressBar, ProgressStyle};
use tokio::signal::unix::{Signal, SignalKind};
use tokio::time::Instant;

use super::goal::Goal;
use super::progress::Progress;
use super::{explain, reason};
use crate::Failure;
use crate::os::signals;
use crate::output::{note, printable};

/// The pause between polls starts at `POLL_MIN` and doubles up to `POLL_MAX`, so that the end of a short operation is
/// noticed promptly.
const POLL_MIN: Duration = Duration::from_millis(50);
const POLL_MAX: Duration = Duration::from_millis(500);
/// The interval between progress lines if standard error is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(3);

/// Waits for one goal. It handles SIGINT and SIGTERM from its construction on.
pub(crate) struct Waiter {
    goal: Goal,
    progress: Progress,
    timeout: Option<Duration>,
    interrupt: Signal,
    terminate: Signal,
}

impl Waiter {
    pub(crate) fn new(
        goal: Goal,
        planned: &[Move],
        timeout: Option<Duration>,
    ) -> Result<Self, Failure> {
        Ok(Self {
            goal,
            progress: Progress::new(planned),
            timeout,
            interrupt: signals(SignalKind::interrupt())?,
            terminate: signals(SignalKind::terminate())?,
        })
    }

    /// Waits for the goal, and returns a sentence that reports that it was reached.
    pub(crate) async fn run(mut self, client: &Client) -> Result<String, Failure> {
        let timeout = self.timeout.unwrap_or(Duration::MAX);
        let why = tokio::select! {
            ended = follow(client, &self.goal, &mut self.progress) => return ended,
            () = tokio::time::sleep(timeout) => format!("not complete after {}", span(timeout)),
            _ = self.interrupt.recv() => "interrupted".to_owned(),
            _ = self.terminate.recv() => "interrupted".to_owned(),
        };
        let stall = self.progress.stall.as_ref();
        let stall = stall.map_or_else(String::new, |stall| format!(" (stalled: {stall})"));
        Err(failure(format!(
            "{why}{stall}; the operation continues: follow it with `chronik cluster moves --wait`, or cancel it \
             with `{}`",
            self.goal.cancel_command()
        )))
    }
}

async fn follow(client: &Client, goal: &Goal, progress: &mut Progress) -> Result<String, Failure> {
    let mut display = Display::new();
    let started = Instant::now();
    let mut pause = POLL_MIN;
    loop {
        match client.poll_operations(true).await {
            Ok(operations) => {
                goal.check_node(&operations).map_err(failure)?;
                progress.update(started.elapsed(), goal, &operations);
                if progress.has_ended() {
                    // Reads the replicas from the same node that reported that all moves have ended. Another node's
                    // metadata might not show the end of the last move yet.
                    match client.describe_replicas(Some(&operations.source)).await {
                        Ok(topics) => {
                            let checked = goal.check_replicas(progress.moves(), &topics);
                            return checked.map(|()| goal.reached()).map_err(failure);
                        }
                        Err(error) if error.is_retriable() => progress.stall = Some(reason(&error)),
                        Err(error) => return Err(explain(error)),
                    }
                }
            }
            Err(error) if error.is_retriable() => progress.stall = Some(reason(&error)),
            Err(error) => return Err(explain(error)),
        }
        display.show(progress);
        tokio::time::sleep(pause).await;
        pause = POLL_MAX.min(pause * 2);
    }
}

fn failure(message: String) -> Failure {
    Failure::new(ExitCode::Failure, message)
}

enum Display {
    /// A progress bar, which is erased when it is dropped.
    Bar(ProgressBar),
    /// Plain lines. Holds the time and the stall reason of the last line, so that a new stall is printed at once.
    Lines(Option<(Instant, Option<String>)>),
}

impl Display {
    fn new() -> Self {
        let bar = ProgressBar::new(1);
        // Falls back to plain lines if standard error is not a terminal, or is a terminal without cursor control, which
        // hides the bar.
        if !std::io::stderr().is_terminal() || bar.is_hidden() {
            return Self::Lines(None);
        }
        let style = ProgressStyle::with_template("[{bar:16}] {msg}");
        let style = style.expect("the template is valid").progress_chars("=> ");
        Self::Bar(bar.with_style(style))
    }

    fn show(&mut self, progress: &Progress) {
        let text = |separator| match &progress.stall {
            Some(stall) => format!(
                "{}{separator}stalled: {}",
                progress.line(),
                printable(stall)
            ),
            None => progress.line(),
        };
        match self {
            Self::Bar(bar) => {
                let (done, total) = progress.fraction();
                bar.set_length(total);
                bar.set_position(done);
                bar.set_message(text("\n"));
            }
            Self::Lines(last) => {
                let is_due = last.as_ref().is_none_or(|(at, stall)| {
                    at.elapsed() >= LINE_INTERVAL || *stall != progress.stall
                });
                if is_due {
                    note(&text("; "));
                    *last = Some((Instant::now(), progress.stall.clone()));
                }
            }
        }
    }
}
