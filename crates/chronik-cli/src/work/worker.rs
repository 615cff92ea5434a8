//! The worker's loop: it takes jobs from the queue, runs them on the receiver, and reports their results.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::{AcquiredJob, JobResult, ShareQueue};
use chronik_io::Clock;
use chronik_protocol::FailureReason;
use tokio::task::JoinSet;

use super::Options;
use super::message::{Message, Verdict};
use super::pause::{Pause, Turn};
use super::program::Program;
use super::webhook::Webhook;
use crate::consume::selection::Selection;
use crate::consume::share::explain_to_member;
use crate::output::{note, printable};
use crate::signals::Signals;
use crate::{Failure, Outcome, failure};

/// The time limit for sending the last results.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// What handles the jobs.
pub(super) enum Receiver {
    Webhook(Box<Webhook>),
    Program(Program),
}

/// A job that the worker holds.
struct Job {
    acquired: AcquiredJob,
    /// When the job last found the receiver unavailable.
    failed_at: Option<Turn>,
}

pub(super) struct Worker {
    queue: ShareQueue,
    receiver: Arc<Receiver>,
    selection: Selection,
    /// Whether the filter has excluded a job.
    has_excluded: bool,
    group: String,
    pause: Pause,
    waiting: VecDeque<Job>,
    running: JoinSet<(Job, Turn, Verdict)>,
    /// The jobs that are still to be done for `--count`.
    remaining: usize,
    /// Once this is set, no job starts, and the worker ends with this result.
    outcome: Option<Outcome>,
    clock: Clock,
}

impl Worker {
    pub(super) fn new(
        queue: ShareQueue,
        receiver: Arc<Receiver>,
        selection: Selection,
        options: &Options,
    ) -> Self {
        let count = options.count.and_then(|count| count.try_into().ok());
        Self {
            queue,
            receiver,
            selection,
            has_excluded: false,
            group: options.group.clone(),
            pause: Pause::new(options.concurrency.into()),
            waiting: VecDeque::new(),
            running: JoinSet::new(),
            remaining: count.unwrap_or(usize::MAX),
            outcome: None,
            clock: Clock::real(),
        }
    }

    pub(super) async fn run(mut self, signals: &Signals) -> Outcome {
        while self.outcome.is_none() || !self.running.is_empty() {
            self.start_jobs().await;
            let is_stopping = self.outcome.is_some();
            let capacity = self.pause.capacity(self.remaining);
            self.queue
                .set_capacity(if is_stopping { 0 } else { capacity });
            let until = self.pause.until();
            let is_due = self.may_start(until) && !self.waiting.is_empty();
            tokio::select! {
                biased;
                () = signals.wait_for(2) => {
                    let text = format!("interrupted {} jobs, which will be delivered again", self.running.len());
                    self.running.shutdown().await;
                    self.outcome = Some(Err(failure(text)));
                }
                () = signals.wait_for(1), if !is_stopping => {
                    if !self.running.is_empty() {
                        note("waiting for the running jobs; interrupt again to end them");
                    }
                    self.outcome = Some(Ok(()));
                }
                Some(ended) = self.running.join_next() => {
                    let (job, turn, verdict) = ended.expect("a job's task does not panic");
                    self.conclude(job, turn, verdict);
                }
                jobs = self.queue.next() => match jobs {
                    Ok(jobs) => self.waiting.extend(jobs.into_iter().map(|acquired| Job { acquired, failed_at: None })),
                    Err(error) => self.stop(explain_to_member(error, &self.group)),
                },
                () = self.clock.sleep_until(until), if is_due => {}
            }
            if let Some(reason) = self.queue.take_unconfirmed() {
                note(&format!("chronik: warning: {}", unconfirmed(&reason)));
            }
        }
        let closed = self.queue.close(CLOSE_TIMEOUT).await;
        let closed = closed.map_or(Ok(()), |reason| Err(failure(unconfirmed(&reason))));
        self.outcome.unwrap_or(Ok(())).and(closed)
    }

    fn may_start(&self, now: chronik_types::Instant) -> bool {
        let running = self.running.len();
        self.outcome.is_none() && running < self.remaining && self.pause.may_start(now, running)
    }

    fn stop(&mut self, failure: Failure) {
        if !matches!(self.outcome, Some(Err(_))) {
            self.outcome = Some(Err(failure));
        }
    }

    async fn start_jobs(&mut self) {
        while (self.outcome.is_some() || self.may_start(self.clock.now()))
            && let Some(job) = self.waiting.pop_front()
        {
            if self.outcome.is_some() || !self.queue.holds(&job.acquired) {
                self.queue.finish(&job.acquired, JobResult::NotAttempted);
                continue;
            }
            match self.prepare(&job.acquired).await {
                Ok(None) => self.queue.finish(&job.acquired, JobResult::Done),
                Ok(Some(message)) => {
                    let receiver = Arc::clone(&self.receiver);
                    let turn = self.pause.start();
                    self.running.spawn(async move {
                        let verdict = match &*receiver {
                            Receiver::Webhook(webhook) => webhook.post(message).await,
                            Receiver::Program(program) => program.run(message).await,
                        };
                        (job, turn, verdict)
                    });
                }
                Err(verdict) => {
                    let turn = self.pause.start();
                    self.conclude(job, turn, verdict);
                }
            }
        }
    }

    /// Decodes and filters a job. Returns `None` if the filter excludes it. A record that cannot be decoded is never
    /// excluded, because it might have matched.
    async fn prepare(&mut self, job: &AcquiredJob) -> Result<Option<Message>, Verdict> {
        let (record, decodings) = Box::pin(self.selection.decode(job.record.clone())).await;
        let reason = FailureReason::NotDecodable;
        let describe = |cause: &str| format!("{reason}: {}", printable(cause));
        if let Some(cause) = self.selection.missing_schema(&record, &decodings) {
            self.selection.reconnect_decoder();
            return Err(Verdict::unavailable(describe(&cause), Some(reason)));
        }
        let mut parts = decodings.key.iter().chain(&decodings.value);
        if let Some(cause) = parts.find_map(|part| part.json.as_ref().err()) {
            return Err(Verdict::Failed(reason, describe(cause)));
        }
        let is_match = self.selection.is_match(&record, &decodings);
        if !is_match
            && !std::mem::replace(&mut self.has_excluded, true)
            && let Some(fields) = self.selection.missing_fields()
        {
            note(&format!(
                "chronik: warning: the filter excludes jobs, and no job so far has the field {fields}"
            ));
        }
        Ok(is_match.then(|| Message::of(job, &self.selection.view(&record, &decodings))))
    }

    fn conclude(&mut self, mut job: Job, turn: Turn, verdict: Verdict) {
        let was_paused = self.pause.is_paused();
        let is_at_fault = job
            .failed_at
            .is_some_and(|at| self.pause.has_responded_since(at));
        match verdict {
            Verdict::Done => {
                self.pause.on_response(turn);
                self.queue.finish(&job.acquired, JobResult::Done);
                self.remaining -= 1;
                if self.remaining == 0 {
                    self.outcome.get_or_insert(Ok(()));
                }
            }
            Verdict::Failed(reason, text) => {
                if !matches!(
                    reason,
                    FailureReason::NotDecodable | FailureReason::NotDeliverable
                ) {
                    self.pause.on_response(turn);
                }
                self.fail(&job.acquired, reason, &text);
            }
            Verdict::Unavailable {
                text,
                retry_after,
                reason_if_at_fault,
            } => {
                let now = self.clock.now();
                job.failed_at = Some(self.pause.on_unavailable(now, turn, retry_after));
                match reason_if_at_fault.filter(|_| is_at_fault) {
                    Some(reason) => self.fail(&job.acquired, reason, &text),
                    None => self.waiting.push_back(job),
                }
                if !was_paused {
                    note(&format!("chronik: warning: pausing: {text}"));
                }
            }
            Verdict::Fatal(text) => {
                self.queue.finish(&job.acquired, JobResult::NotAttempted);
                self.stop(failure(text));
            }
        }
        if was_paused && !self.pause.is_paused() {
            note("resuming");
        }
    }

    fn fail(&self, job: &AcquiredJob, reason: FailureReason, text: &str) {
        let record = &job.record;
        note(&format!(
            "chronik: warning: attempt {} at offset {} of {}-{} failed: {text}",
            job.attempt, record.offset, record.topic, record.partition
        ));
        self.queue.finish(job, JobResult::Failed(reason));
    }
}

fn unconfirmed(reason: &str) -> String {
    format!("a job may be delivered again: {reason}")
}
