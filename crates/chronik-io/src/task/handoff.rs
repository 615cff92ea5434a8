//! Wakes a task of an idle runtime from another thread, at the cost of one thread's wake-up (decision 0043).
//!
//! A tokio worker that is woken for such a task wakes a second worker, in case there are more. One that finds its task
//! through an I/O event does not. So while all workers are parked, the wake-up travels through a pipe.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::OnceLock;

use tokio::io::AsyncReadExt as _;
use tokio::runtime::{Handle, RuntimeMetrics};

use crate::sync::Mutex;

type Wake = Box<dyn FnOnce() + Send>;

struct Handoff {
    workers: RuntimeMetrics,
    pipe: OwnedFd,
    queue: Mutex<Vec<Wake>>,
}

static HANDOFF: OnceLock<Handoff> = OnceLock::new();

/// Has a disk's commits return through the current runtime, which must last as long as the process uses its disk.
/// Without this call, or if it fails, they wake their task directly.
pub fn enable_handoff() -> io::Result<()> {
    let (sender, mut receiver) = tokio::net::unix::pipe::pipe()?;
    let pipe = sender.into_nonblocking_fd()?;
    let handoff = HANDOFF.get_or_init(|| Handoff {
        workers: Handle::current().metrics(),
        pipe,
        queue: Mutex::default(),
    });
    super::spawn(async move {
        while let Ok(1..) = receiver.read(&mut [0; 16]).await {
            handoff.drain();
        }
    });
    Ok(())
}

/// Calls `wake`, here or on a worker.
pub(crate) fn hand_off(wake: impl FnOnce() + Send + 'static) {
    let Some(handoff) = HANDOFF.get().filter(|handoff| handoff.is_idle()) else {
        return wake();
    };
    handoff.queue.lock().push(Box::new(wake));
    if rustix::io::write(&handoff.pipe, &[0]).is_err() {
        handoff.drain();
    }
}

impl Handoff {
    /// Only then is one of the workers sure to wait for I/O.
    fn is_idle(&self) -> bool {
        (0..self.workers.num_workers())
            .all(|worker| self.workers.worker_park_unpark_count(worker) % 2 == 1)
    }

    fn drain(&self) {
        let queue = std::mem::take(&mut *self.queue.lock());
        for wake in queue {
            wake();
        }
    }
}
