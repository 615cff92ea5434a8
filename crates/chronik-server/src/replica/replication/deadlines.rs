//! One timer queue for the ISR checks of all partitions.

use std::collections::BTreeSet;

use chronik_io::Clock;
use chronik_io::sync::{Mutex, MutexGuard};
use chronik_types::Instant;
use tokio::sync::Notify;

use super::TopicIdPartition;

/// The next timeout of each partition.
#[derive(Debug, Default)]
pub(crate) struct Deadlines {
    queue: Mutex<BTreeSet<(Instant, TopicIdPartition)>>,
    sooner: Notify,
}

impl Deadlines {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<(Instant, TopicIdPartition)>> {
        self.queue.lock()
    }

    /// Sets a partition's deadline to `at`, replacing its previous deadline `before`.
    pub(crate) fn set(&self, before: Option<Instant>, at: Instant, key: TopicIdPartition) {
        let mut queue = self.lock();
        if let Some(before) = before {
            queue.remove(&(before, key));
        }
        queue.insert((at, key));
        if queue.first() == Some(&(at, key)) {
            self.sooner.notify_one();
        }
    }

    /// Waits for the next deadlines, and takes all that are due.
    pub(crate) async fn due(&self, clock: &Clock) -> Vec<TopicIdPartition> {
        loop {
            let first = self.lock().first().map(|(at, _)| *at);
            match first {
                Some(at) if at <= clock.now() => break,
                Some(at) => tokio::select! {
                    () = clock.sleep_until(at) => {}
                    () = self.sooner.notified() => {}
                },
                None => self.sooner.notified().await,
            }
        }
        let now = clock.now();
        let mut queue = self.lock();
        let mut due = Vec::new();
        while queue.first().is_some_and(|(at, _)| *at <= now) {
            due.extend(queue.pop_first().map(|(_, key)| key));
        }
        due
    }
}
