//! Runs background work on low-priority threads, so that the node's other threads get the CPU first.

use std::io;

use tokio::runtime::{Builder, Runtime};

use super::BoxFuture;

/// The nice value of the threads. When such a thread competes with a normal thread, it gets about a tenth of the
/// processor.
#[cfg(target_os = "linux")]
const NICENESS: i32 = 10;

/// Runs `work`, and the tasks that it spawns, on `threads` low-priority threads. Dropping the future stops them, and a
/// panic of `work` is propagated to the caller. Fails if the threads cannot be started.
pub async fn at_low_priority(
    name: &'static str,
    threads: usize,
    work: BoxFuture<'static, ()>,
) -> io::Result<()> {
    let runtime = Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name(name)
        .on_thread_start(lower_priority)
        .enable_all()
        .build()?;
    let work = runtime.spawn(work);
    let _runtime = StopOnDrop(Some(runtime));
    if let Err(error) = work.await
        && let Ok(panic) = error.try_into_panic()
    {
        std::panic::resume_unwind(panic);
    }
    Ok(())
}

/// Stops the runtime on drop without blocking. Dropping a runtime directly would wait for its threads.
struct StopOnDrop(Option<Runtime>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            crate::thread::stop_runtime(runtime);
        }
    }
}

/// Lowers the calling thread's priority. Only Linux has per-thread priorities. The call fails harmlessly if the process
/// already has a lower priority.
fn lower_priority() {
    #[cfg(target_os = "linux")]
    let _ = rustix::process::setpriority_process(Some(rustix::thread::gettid()), NICENESS);
}
