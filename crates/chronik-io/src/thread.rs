//! Background threads that their caller does not wait for.
//!
//! No thread is ever detached: the handles are kept here, and each thread is joined after it has finished. Dropping a
//! handle would call `pthread_detach`, which in glibc can read unmapped stack memory if the thread has just exited.

use std::io;
use std::mem::ManuallyDrop;
use std::thread::{Builder, JoinHandle};

use tokio::runtime::Runtime;

use crate::sync::Mutex;

static UNJOINED: Mutex<Vec<JoinHandle<()>>> = Mutex::new(Vec::new());

/// Runs `work` on a new thread. Also joins the threads that have finished since the last call, which frees their
/// stacks.
pub fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let finished: Vec<_> = UNJOINED
        .lock()
        .extract_if(.., |thread| thread.is_finished())
        .collect();
    for thread in finished {
        // Ignore the result: if the thread panicked, the panic hook has already reported that.
        drop(thread.join());
    }
    let thread = Builder::new().name(name.to_owned()).spawn(work)?;
    UNJOINED.lock().push(thread);
    Ok(())
}

/// Stops a runtime on another thread, so that the caller does not wait. Tokio's own non-blocking shutdown is avoided,
/// because it detaches the runtime's threads just as they exit, which is unsafe in glibc (see the module
/// documentation).
pub fn stop_runtime(runtime: Runtime) {
    // If no thread can be spawned, the runtime is leaked, because dropping it here could block or panic.
    let runtime = ManuallyDrop::new(runtime);
    drop(spawn("runtime-stop", move || {
        drop(ManuallyDrop::into_inner(runtime))
    }));
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_thread_is_kept_while_it_runs_and_joined_afterwards() {
        let has_finished = || {
            let threads = UNJOINED.lock();
            threads
                .iter()
                .find(|handle| handle.thread().name() == Some("kept"))
                .map(JoinHandle::is_finished)
        };
        let (release, released) = mpsc::channel();
        spawn("kept", move || released.recv().unwrap()).unwrap();
        spawn("other", || {}).unwrap();
        assert_eq!(has_finished(), Some(false));
        release.send(()).unwrap();
        while has_finished() == Some(false) {
            std::thread::yield_now();
        }
        spawn("other", || {}).unwrap();
        assert_eq!(has_finished(), None);
    }
}
