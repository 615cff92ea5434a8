//! Spawns tasks. There is one helper for each kind of task, so that a panic is never silent: see [`crate::panic`].
//!
//! Aborting a handle aborts the spawned future itself; no inner task keeps running. Out of scope: cancellation tokens,
//! and tracking of running tasks.

#[cfg(target_os = "linux")]
mod blocking_watch;
mod low_priority;
mod parallel;
mod time_share;

use std::any::Any;
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use tokio::task::{JoinHandle, JoinSet};

#[cfg(target_os = "linux")]
pub(crate) use blocking_watch::BlockingWatch;
pub use low_priority::at_low_priority;
pub use parallel::map_in_parallel;
pub use time_share::TimeShare;

use crate::env::{Exit, ExitCode};
use crate::panic;

/// A boxed future. Boxing reduces compile time, because the future is compiled only once, in the crate that creates it.
/// An unboxed `async fn` future, and everything that it awaits, is compiled again in each crate that polls it.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Like [`BoxFuture`], but not `Send`.
pub type LocalBoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

type Task = BoxFuture<'static, ()>;
type Panic = Box<dyn Any + Send>;

/// Spawns a task that owns state on which other tasks wait. Its panic ends the process, because a client must never
/// wait for a task that has died.
pub fn spawn_owner(
    exit: &Exit,
    name: &'static str,
    task: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    spawn_boxed(owned(exit, name, Box::pin(task)))
}

/// A set of tasks that behave like those of [`spawn_owner`] and are stopped together.
#[derive(Debug)]
pub struct Owners {
    exit: Exit,
    tasks: JoinSet<()>,
}

impl Owners {
    /// Creates an empty set. Dropping the set aborts its tasks.
    #[must_use]
    pub fn new(exit: &Exit) -> Self {
        let exit = exit.clone();
        let tasks = JoinSet::new();
        Self { exit, tasks }
    }

    /// Adds a task.
    pub fn spawn(&mut self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.add(name, Box::pin(task));
    }

    fn add(&mut self, name: &'static str, task: Task) {
        self.tasks.spawn(owned(&self.exit, name, task));
    }

    /// Aborts all tasks and waits until they have ended.
    pub async fn shutdown(&mut self) {
        self.tasks.shutdown().await;
    }
}

fn owned(exit: &Exit, name: &'static str, task: Task) -> Task {
    let exit = exit.clone();
    Box::pin(async move {
        if let Err(panic) = catch_panic(task).await {
            let reason = format!("task {name} panicked: {}", panic::message(&*panic));
            exit.request(ExitCode::Internal, &reason);
        }
    })
}

/// Spawns a boxed task. This function is deliberately not generic, because tokio compiles several kilobytes of code for
/// each type of future that it spawns.
fn spawn_boxed(task: Task) -> JoinHandle<()> {
    tokio::spawn(task)
}

/// Like `tokio::spawn`, but boxes the future, so that tokio's task code is compiled once per output type `T` instead of
/// once per future type.
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(Box::pin(task) as BoxFuture<'static, T>)
}

/// Spawns a task whose panic ends only that task, unless it holds a lock. `on_panic` is called so that the panic can be
/// counted.
pub fn spawn_isolated(
    task: impl Future<Output = ()> + Send + 'static,
    on_panic: impl FnOnce() + Send + 'static,
) -> JoinHandle<()> {
    spawn_isolated_boxed(Box::pin(task), Box::new(on_panic))
}

fn spawn_isolated_boxed(mut task: Task, on_panic: Box<dyn FnOnce() + Send>) -> JoinHandle<()> {
    let task = poll_fn(move |cx| panic::with_isolation(true, || task.as_mut().poll(cx)));
    spawn_boxed(Box::pin(async move {
        if catch_panic(task).await.is_err() {
            on_panic();
        }
    }))
}

/// Runs `work` so that its panic ends only that work, unless it holds a lock. Returns `None` after a panic.
pub fn isolated<T>(work: impl Future<Output = T>) -> impl Future<Output = Option<T>> {
    // The future is boxed, because otherwise each future that wraps it would reserve space for a copy of it.
    let mut work = Box::pin(work);
    let work = poll_fn(move |cx| panic::with_isolation(true, || work.as_mut().poll(cx)));
    async { catch_panic(work).await.ok() }
}

/// Runs blocking `work` on a thread of tokio's blocking pool, or inline in simulation.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    #[cfg(not(feature = "sim"))]
    {
        match spawn_blocking_boxed(Box::new(move || Box::new(work()) as AnyValue)).await {
            Ok(value) => *value.downcast().expect("the work returns a T"),
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                // The runtime is shutting down and will not poll this again.
                Err(_) => std::future::pending().await,
            },
        }
    }
    #[cfg(feature = "sim")]
    {
        work()
    }
}

#[cfg(not(feature = "sim"))]
type AnyValue = Box<dyn Any + Send>;

/// Runs boxed work on tokio's blocking pool. Like [`spawn_boxed`], this function is not generic, so that tokio's task
/// code is compiled only once.
#[cfg(not(feature = "sim"))]
fn spawn_blocking_boxed(work: Box<dyn FnOnce() -> AnyValue + Send>) -> JoinHandle<AnyValue> {
    let is_isolated = panic::is_isolated();
    tokio::task::spawn_blocking(move || panic::with_isolation(is_isolated, work))
}

/// Runs `work` in its own task, so that it makes progress while the caller is not polled. A panic is propagated to the
/// caller.
pub async fn detached<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> T {
    let is_isolated = panic::is_isolated();
    let mut work = Box::pin(work);
    let work = poll_fn(move |cx| panic::with_isolation(is_isolated, || work.as_mut().poll(cx)));
    let (sender, result) = tokio::sync::oneshot::channel();
    spawn_boxed(Box::pin(async move {
        let _ = sender.send(catch_panic(work).await);
    }));
    match result.await {
        Ok(Ok(value)) => value,
        Ok(Err(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down and will not poll this again.
        Err(_) => std::future::pending().await,
    }
}

/// Runs `work`, and the tasks and sockets that it creates, on a thread with its own runtime, so that busy or blocked
/// workers do not delay it. Dropping the future stops the work, and a panic is propagated to the caller. In simulation,
/// or if no runtime can be created, the work runs in the caller's task.
pub async fn on_own_thread(work: BoxFuture<'static, ()>) {
    if cfg!(feature = "sim") {
        return work.await;
    }
    let (_running, dropped) = tokio::sync::oneshot::channel::<()>();
    let not_started = blocking(move || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let Ok(runtime) = builder.enable_all().build() else {
            return Some(work);
        };
        runtime.block_on(async {
            tokio::select! {
                biased;
                _ = dropped => {}
                () = work => {}
            }
        });
        crate::thread::stop_runtime(runtime);
        None
    });
    if let Some(work) = not_started.await {
        work.await;
    }
}

/// Blocks the current thread until `future` completes. Call it only from work that was passed to [`blocking`]. In
/// simulation such work runs on the only thread, so this panics unless the future is ready at once.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(std::thread::Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
    let mut future = pin!(tokio::task::unconstrained(future));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(value) => return value,
            Poll::Pending if cfg!(feature = "sim") => panic!("the simulation's thread would block"),
            Poll::Pending => std::thread::park(),
        }
    }
}

async fn catch_panic<T>(task: impl Future<Output = T>) -> Result<T, Panic> {
    let mut task = pin!(task);
    // This is unwind safe: after a panic the task is dropped without being polled again. If it owned shared state, the
    // process exits; an isolated task shares no state.
    poll_fn(
        move |cx| match catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(cx))) {
            Ok(poll) => poll.map(Ok),
            Err(panic) => Poll::Ready(Err(panic)),
        },
    )
    .await
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    type Noted = Arc<Mutex<Vec<(ExitCode, String)>>>;

    /// An `Exit` that records its calls instead of ending the process.
    fn noted_exit() -> (Exit, Noted) {
        let noted = Arc::new(Mutex::new(Vec::new()));
        let into = Arc::clone(&noted);
        let exit = Exit::with(move |code, reason| {
            into.lock().unwrap().push((code, reason.to_owned()));
        });
        (exit, noted)
    }

    /// Sends a signal when it is dropped.
    struct Dropped(Option<tokio::sync::oneshot::Sender<()>>);

    impl Drop for Dropped {
        fn drop(&mut self) {
            let _ = self.0.take().unwrap().send(());
        }
    }

    #[tokio::test]
    async fn a_panic_of_an_owner_ends_the_process_with_its_name_and_message() {
        let (exit, noted) = noted_exit();
        let task = spawn_owner(&exit, "journal", async {
            tokio::task::yield_now().await;
            panic!("offset {}", 7);
        });
        task.await.unwrap();
        let expected = (
            ExitCode::Internal,
            "task journal panicked: offset 7".to_owned(),
        );
        assert_eq!(*noted.lock().unwrap(), [expected]);
    }

    #[tokio::test]
    async fn an_owner_that_ends_or_is_aborted_does_not_end_the_process() {
        let (exit, noted) = noted_exit();
        spawn_owner(&exit, "ends", async {}).await.unwrap();
        let hangs = spawn_owner(&exit, "hangs", std::future::pending());
        hangs.abort();
        assert!(hangs.await.unwrap_err().is_cancelled());
        assert!(noted.lock().unwrap().is_empty());
    }

    #[tokio::test]
    async fn aborting_the_handle_drops_the_task_itself() {
        let (exit, _) = noted_exit();
        for isolated in [false, true] {
            let (sender, dropped) = tokio::sync::oneshot::channel();
            let guard = Dropped(Some(sender));
            let work = async move {
                let _guard = guard;
                std::future::pending().await
            };
            let task = if isolated {
                spawn_isolated(work, || ())
            } else {
                spawn_owner(&exit, "owner", work)
            };
            tokio::task::yield_now().await;
            task.abort();
            dropped.await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_panic_of_an_isolated_task_is_counted_and_not_propagated() {
        let (counted, count) = tokio::sync::oneshot::channel();
        let task = spawn_isolated(async { panic!("bad frame") }, || counted.send(()).unwrap());
        task.await.unwrap();
        count.await.unwrap();
    }

    #[tokio::test]
    async fn blocking_work_hands_back_its_value_or_its_panic() {
        assert_eq!(blocking(|| 7).await, 7);
        let fails = tokio::spawn(blocking(|| panic!("in the pool")));
        assert!(fails.await.unwrap_err().is_panic());
    }
}
