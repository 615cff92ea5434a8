//! Keeps the runtime running while a system call that is normally quick blocks one of its workers.
//!
//! The worker that polled the sockets and timers last also runs the tasks that they woke. If one of these blocks, the
//! idle workers stay asleep, and nothing polls any more. A thread therefore wakes one of them, which takes over.
//! `block_in_place` would do the same, but changes threads on every call.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::runtime::Handle;

/// The longest time for which a blocked call stops the runtime.
const INTERVAL: Duration = Duration::from_millis(100);

/// Watches calls from a thread that starts with the first call, and ends when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct BlockingWatch {
    running_calls: Arc<AtomicUsize>,
    /// Tells the thread that a call has begun.
    began: OnceLock<SyncSender<Handle>>,
}

impl BlockingWatch {
    /// Runs `call` on the current worker of `runtime`.
    pub(crate) fn run<T>(&self, runtime: Handle, call: impl FnOnce() -> T) -> T {
        self.running_calls.fetch_add(1, Ordering::SeqCst);
        // If the channel is full, the thread will check again anyway.
        drop(self.began.get_or_init(|| self.start()).try_send(runtime));
        let result = call();
        self.running_calls.fetch_sub(1, Ordering::SeqCst);
        result
    }

    fn start(&self) -> SyncSender<Handle> {
        let (sender, began) = sync_channel(1);
        let running_calls = Arc::clone(&self.running_calls);
        // If no thread can be spawned, the calls run unwatched.
        drop(crate::thread::spawn("blocking-watch", move || {
            watch(&began, &running_calls);
        }));
        sender
    }
}

fn watch(began: &Receiver<Handle>, running_calls: &AtomicUsize) {
    while let Ok(runtime) = began.recv() {
        std::thread::sleep(INTERVAL);
        while running_calls.load(Ordering::SeqCst) > 0 {
            drop(runtime.spawn(async {}));
            std::thread::sleep(INTERVAL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_timer_fires_while_the_worker_that_polled_last_is_blocked() {
        let (fire, fired) = sync_channel(1);
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(300)).await;
            fire.send(()).unwrap();
        });
        let blocked = tokio::spawn(async move {
            // Both workers fall asleep, and the one that has the timers runs this task.
            tokio::time::sleep(Duration::from_millis(100)).await;
            let wait = || fired.recv_timeout(Duration::from_secs(30));
            BlockingWatch::default().run(Handle::current(), wait)
        });
        assert_eq!(blocked.await.unwrap(), Ok(()));
    }
}
