//! Shares the threads and the memory of schema validation between topics, so that a topic that is expensive to validate
//! does not slow down the others.
//!
//! A single topic can take neither all threads nor all memory. A batch releases its thread after each time slice, and
//! threads are granted in the order of the requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_io::sync::Mutex;
use chronik_types::TopicId;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The maximum number of batches that are decoded concurrently on the node. `THREADS_PER_TOPIC` is the maximum for one
/// topic.
const THREADS: usize = 3;
const THREADS_PER_TOPIC: usize = 2;

pub(super) struct ValidationScheduler {
    threads: Semaphore,
    bytes_max: usize,
    waiting: Mutex<Waiting>,
}

/// The requests that wait for a lookup or a thread.
#[derive(Default)]
struct Waiting {
    bytes: usize,
    /// For each topic with waiting requests: the total size of those requests, and the semaphore that limits the
    /// topic's threads.
    topics: BTreeMap<TopicId, (usize, Arc<Semaphore>)>,
}

/// An admitted request, which counts towards the limits until it is dropped.
pub(super) struct Admitted {
    turns: Arc<ValidationScheduler>,
    topic: TopicId,
    bytes: usize,
    threads: Arc<Semaphore>,
}

impl ValidationScheduler {
    pub(super) fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self {
            threads: Semaphore::new(THREADS),
            bytes_max,
            waiting: Mutex::default(),
        })
    }

    /// Admits a request, or returns `None` if the request does not fit into the free memory. If the topic already has
    /// waiting requests, the request is also refused if the topic would then hold more memory than remains free. A
    /// request is never counted as more than half of the memory limit.
    pub(super) fn admit(
        self: &Arc<Self>,
        topic: TopicId,
        request_bytes: usize,
    ) -> Option<Admitted> {
        let bytes = request_bytes.min(self.bytes_max / 2).max(1);
        let mut waiting = self.waiting.lock();
        let free = self.bytes_max.checked_sub(waiting.bytes + bytes)?;
        if waiting
            .topics
            .get(&topic)
            .is_some_and(|(own, _)| own + bytes > free)
        {
            return None;
        }
        waiting.bytes += bytes;
        let new = || (0, Arc::new(Semaphore::new(THREADS_PER_TOPIC)));
        let (own, threads) = waiting.topics.entry(topic).or_insert_with(new);
        *own += bytes;
        Some(Admitted {
            turns: Arc::clone(self),
            topic,
            bytes,
            threads: Arc::clone(threads),
        })
    }
}

impl Admitted {
    /// Waits for a thread. The request holds the thread until the returned permits are dropped.
    pub(super) async fn turn(&self) -> [SemaphorePermit<'_>; 2] {
        let of_topic = self.threads.acquire().await;
        [of_topic, self.turns.threads.acquire().await]
            .map(|permit| permit.expect("the semaphores stay open"))
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        let mut waiting = self.turns.waiting.lock();
        waiting.bytes -= self.bytes;
        let (own, _) = waiting
            .topics
            .get_mut(&self.topic)
            .expect("the request is counted");
        *own -= self.bytes;
        if *own == 0 {
            waiting.topics.remove(&self.topic);
        }
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::Uuid;

    use super::*;

    fn topic(id: u8) -> TopicId {
        TopicId::new(Uuid::from_bytes([id; 16]))
    }

    #[test]
    fn each_topic_leaves_memory_to_the_next() {
        let turns = ValidationScheduler::new(1000);
        let fill = |id| Vec::from_iter(std::iter::from_fn(|| turns.admit(topic(id), 50)));
        let admitted = [1, 2, 3].map(fill);
        assert_eq!(admitted.each_ref().map(Vec::len), [10, 5, 2]);
        assert!(turns.admit(topic(4), 5000).is_none());
        drop(admitted);
        assert!(turns.admit(topic(4), 5000).is_some());
        assert!(turns.waiting.lock().topics.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn one_topic_leaves_a_thread_to_the_others() {
        let turns = ValidationScheduler::new(1000);
        let [costly, other] = [1, 2].map(|id| turns.admit(topic(id), 1).unwrap());
        let _held = [costly.turn().await, costly.turn().await];
        let second = std::time::Duration::from_secs(1);
        assert!(tokio::time::timeout(second, costly.turn()).await.is_err());
        assert!(tokio::time::timeout(second, other.turn()).await.is_ok());
    }
}
