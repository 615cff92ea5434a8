//! Limits the number of blocking threads that serve client reads, so that replication, logins and the disk probe always
//! find a free thread.

use std::sync::Arc;

use chronik_io::task;
use tokio::sync::Semaphore;

/// The maximum number of threads for client reads. It is half the size of the smallest blocking thread pool.
const THREADS_MAX: usize = 64;

/// Read-ahead starts only while fewer threads than this are busy, which also bounds its requests to the device.
const HINT_THREADS_MAX: usize = 8;

/// The threads for reads on behalf of clients.
pub(crate) struct ReadThreads(Arc<Semaphore>);

impl Default for ReadThreads {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(THREADS_MAX)))
    }
}

impl ReadThreads {
    /// Starts work that no caller waits for, unless many threads are busy.
    pub(crate) fn hint(&self, work: impl FnOnce() + Send + 'static) {
        if THREADS_MAX - self.0.available_permits() < HINT_THREADS_MAX
            && let Ok(permit) = Arc::clone(&self.0).try_acquire_owned()
        {
            task::spawn(task::blocking(move || {
                work();
                drop(permit);
            }));
        }
    }

    /// Runs `read` on a blocking thread. The thread counts against the limit until `read` returns, even if the caller
    /// has given up.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let permit = Arc::clone(&self.0).acquire_owned().await;
        task::blocking(move || {
            let _permit = permit;
            read()
        })
        .await
    }
}
