//! The thread pool that runs the blocking I/O of a [`RealDisk`](super::RealDisk).
//!
//! There are two queues: commits (the group commits of the journal or the Raft log, which clients wait for) and
//! background work. A commit never waits behind background work, because commits are taken first and [`COMMIT_THREADS`]
//! threads are reserved for them. A job is queued when it is submitted, whether or not its future is polled. The queues
//! need no size limit: most jobs have a caller that waits for them, and the others (optional work, called hints) are
//! dropped when the queue is long. The threads exit when the disk and its files have been dropped. Out of scope:
//! cancellation.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Condvar};

use crate::sync::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use super::IoFuture;

/// The maximum number of threads. A thread is started when a job finds no idle thread.
const THREADS_MAX: usize = 6;
/// The number of threads reserved for commits: one each for the journal, segments, the Raft log and the disk probe.
const COMMIT_THREADS: usize = 4;
/// Hints are dropped while at least this many background jobs are queued.
const HINTS_MAX: usize = 64;

/// Which queue a job waits in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Urgency {
    /// Writes and syncs that clients wait for.
    Commit,
    /// Checkpoints, directory syncs and hints.
    Background,
}

type Job = Box<dyn FnOnce() + Send>;

/// The I/O threads of one disk. When the pool is dropped, they finish the queued jobs and exit.
#[derive(Debug, Default)]
pub(super) struct Pool(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    work: Condvar,
}

#[derive(Default)]
struct State {
    commits: VecDeque<Job>,
    background: VecDeque<Job>,
    /// The number of background jobs that are running. Invariant: at most `THREADS_MAX - COMMIT_THREADS`.
    background_running: usize,
    threads: usize,
    /// Threads that wait for work, including those woken but not yet running.
    idle: usize,
    closed: bool,
}

impl Pool {
    /// Queues `work` at once; the future only waits for its result.
    pub(super) fn run<T: Send + 'static>(
        &self,
        urgency: Urgency,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> IoFuture<T> {
        let (done, result) = oneshot::channel();
        self.submit(
            urgency,
            // The work runs even if the caller has stopped waiting for the result.
            Box::new(move || drop(done.send(work()))),
        );
        Box::pin(async move {
            result
                .await
                .unwrap_or_else(|_| Err(io::Error::other("a disk I/O thread exited unexpectedly")))
        })
    }

    /// Queues optional work whose result is not needed. The work is dropped if the queue is long.
    pub(super) fn hint(&self, work: impl FnOnce() + Send + 'static) {
        if self.0.lock().background.len() < HINTS_MAX {
            self.submit(Urgency::Background, Box::new(work));
        }
    }

    fn submit(&self, urgency: Urgency, job: Job) {
        let mut state = self.0.lock();
        match urgency {
            Urgency::Commit => state.commits.push_back(job),
            Urgency::Background => state.background.push_back(job),
        }
        let start = state.runnable() > state.idle && state.threads < THREADS_MAX;
        state.threads += usize::from(start);
        drop(state);
        if !start {
            self.0.work.notify_one();
            return;
        }
        let shared = Arc::clone(&self.0);
        let started = crate::thread::spawn("chronik-disk", move || shared.work());
        if started.is_err() {
            self.handle_spawn_failure();
        }
    }

    /// Handles a failure to spawn a thread. The existing threads run the queued jobs; if there are none, the calling
    /// thread runs them.
    fn handle_spawn_failure(&self) {
        let mut state = self.0.lock();
        state.threads -= 1;
        self.0.work.notify_one();
        while state.threads == 0
            && let Some((urgency, job)) = state.take()
        {
            drop(state);
            job();
            state = self.0.lock();
            state.finished(urgency);
        }
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.0.lock().closed = true;
        self.0.work.notify_all();
    }
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Shared")
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// The main loop of a pool thread.
    fn work(&self) {
        let mut state = self.lock();
        loop {
            if let Some((urgency, job)) = state.take() {
                // Wake an idle thread if another job can run. This thread may have just finished a background job and
                // taken a commit, which leaves a background slot free for the next queued job.
                let wake = state.runnable() > 0 && state.idle > 0;
                drop(state);
                if wake {
                    self.work.notify_one();
                }
                job();
                state = self.lock();
                state.finished(urgency);
            } else if state.closed {
                state.threads -= 1;
                return;
            } else {
                state.idle += 1;
                state = state.wait(&self.work);
                state.idle -= 1;
            }
        }
    }
}

impl State {
    fn free_background_threads(&self) -> usize {
        THREADS_MAX - COMMIT_THREADS - self.background_running
    }

    /// The number of jobs that a thread could take now.
    fn runnable(&self) -> usize {
        self.commits.len() + self.background.len().min(self.free_background_threads())
    }

    fn take(&mut self) -> Option<(Urgency, Job)> {
        if let Some(job) = self.commits.pop_front() {
            return Some((Urgency::Commit, job));
        }
        if self.free_background_threads() == 0 {
            return None;
        }
        let job = self.background.pop_front()?;
        self.background_running += 1;
        Some((Urgency::Background, job))
    }

    fn finished(&mut self, urgency: Urgency) {
        if urgency == Urgency::Background {
            self.background_running -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    /// Submits a job that blocks its thread until the returned sender is dropped.
    fn hold(pool: &Pool, urgency: Urgency) -> (mpsc::Sender<()>, IoFuture<()>) {
        let (release, held) = mpsc::channel::<()>();
        let ended = pool.run(urgency, move || {
            let _ = held.recv();
            Ok(())
        });
        (release, ended)
    }

    #[tokio::test]
    async fn a_commit_never_waits_for_background_work() {
        let pool = Pool::default();
        let held: Vec<_> = (0..20).map(|_| hold(&pool, Urgency::Background)).collect();
        for i in 0..100 {
            let commits = [i, i + 1].map(|n| pool.run(Urgency::Commit, move || Ok(n)));
            for (n, commit) in (i..).zip(commits) {
                let done = tokio::time::timeout(Duration::from_secs(30), commit).await;
                assert_eq!(
                    done.expect("the commit is stuck behind background work")
                        .unwrap(),
                    n
                );
            }
        }
        for (release, ended) in held {
            drop(release);
            ended.await.unwrap();
        }
    }

    #[tokio::test]
    async fn every_job_runs_in_any_mix_of_commits_and_background_work() {
        let pool = Pool::default();
        let rng = crate::Rng::seeded(1);
        let mut waits = Vec::new();
        for i in 0..2000 {
            let urgency = if rng.below(2) == 0 {
                Urgency::Commit
            } else {
                Urgency::Background
            };
            let micros = rng.below(50);
            waits.push(pool.run(urgency, move || {
                std::thread::sleep(Duration::from_micros(micros));
                Ok(i)
            }));
            if rng.below(20) == 0 {
                waits.pop().unwrap().await.unwrap();
            }
        }
        for wait in waits {
            wait.await.unwrap();
        }
        let state = pool.0.lock();
        assert!(state.threads <= THREADS_MAX);
        assert_eq!(state.runnable(), 0);
    }

    #[test]
    fn hints_are_dropped_when_many_wait() {
        let pool = Pool::default();
        let held: Vec<_> = (0..2).map(|_| hold(&pool, Urgency::Background)).collect();
        let count = Arc::new(std::sync::atomic::AtomicUsize::new(0));
        for _ in 0..1000 {
            let count = Arc::clone(&count);
            pool.hint(move || {
                count.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
            });
        }
        drop(held);
        let busy = || {
            let state = pool.0.lock();
            state.background_running > 0 || !state.background.is_empty()
        };
        while busy() {
            std::thread::yield_now();
        }
        let ran = count.load(std::sync::atomic::Ordering::SeqCst);
        assert!((HINTS_MAX - 2..=HINTS_MAX).contains(&ran), "{ran}");
    }
}
