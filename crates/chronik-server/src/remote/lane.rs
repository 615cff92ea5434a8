//! Limits concurrent requests to the store, in such a way that hanging requests do not block the others.
//!
//! Slots are granted in the order of arrival. A request that runs for too long moves to a second pool for stalled
//! requests, which frees its slot for the next request. Both pools are bounded, which also bounds the memory, the
//! connections and the threads of the requests.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub(super) struct Lane {
    active: Arc<Semaphore>,
    stalled: Arc<Semaphore>,
    overdue_after: Duration,
}

/// The sizes of a lane's two pools, in units of slot weight.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) active: u32,
    pub(super) stalled: u32,
}

pub(super) struct Slot {
    active: OwnedSemaphorePermit,
    stalled: Arc<Semaphore>,
    overdue_after: Duration,
}

impl Lane {
    /// Creates a lane in which a request is overdue after `overdue_after`.
    pub(super) fn new(limits: Limits, overdue_after: Duration) -> Self {
        Self {
            active: Arc::new(Semaphore::new(limits.active as usize)),
            stalled: Arc::new(Semaphore::new(limits.stalled as usize)),
            overdue_after,
        }
    }

    fn slot(&self, active: OwnedSemaphorePermit) -> Slot {
        Slot {
            active,
            stalled: Arc::clone(&self.stalled),
            overdue_after: self.overdue_after,
        }
    }

    /// Waits for a slot. `weight` must not exceed the size of either pool.
    pub(super) async fn enter(&self, weight: u32) -> Slot {
        let permit = Arc::clone(&self.active).acquire_many_owned(weight).await;
        self.slot(permit.expect("the semaphore is never closed"))
    }

    /// Takes a slot without waiting, or returns `None` if none is free.
    pub(super) fn try_enter(&self, weight: u32) -> Option<Slot> {
        let permit = Arc::clone(&self.active).try_acquire_many_owned(weight);
        permit.ok().map(|permit| self.slot(permit))
    }

    /// Runs `requests` in a slot of weight 1.
    pub(super) async fn run<T>(&self, requests: impl Future<Output = T>) -> T {
        self.enter(1).await.hold(requests).await
    }
}

impl Slot {
    /// Releases any weight that the slot holds beyond `weight`.
    pub(super) fn shrink_to(&mut self, weight: u32) {
        let spare = self.active.num_permits().saturating_sub(weight as usize);
        drop(self.active.split(spare));
    }

    /// Runs `requests`, and then frees the slot.
    pub(super) async fn hold<T>(self, requests: impl Future<Output = T>) -> T {
        let mut requests = Box::pin(requests);
        let weight = self.active.num_permits();
        let moved = async {
            tokio::time::sleep(self.overdue_after).await;
            let weight = u32::try_from(weight).unwrap_or(u32::MAX);
            self.stalled.acquire_many(weight).await
        };
        let _stalled = tokio::select! {
            biased;
            response = &mut requests => return response,
            stalled = moved => stalled,
        };
        drop(self.active);
        requests.await
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::time::{Instant, timeout};

    use super::*;
    use crate::remote::jobs::Jobs;

    #[tokio::test(start_paused = true)]
    async fn requests_that_hang_free_their_slots_until_the_second_pool_is_full() {
        let active = 2;
        let stalled = 3;
        let second = Duration::from_secs(1);
        let lane = Lane::new(Limits { active, stalled }, second);
        let began = Instant::now();
        let mut jobs = Jobs::default();
        for _ in 0..4 {
            jobs.start(lane.run(pending()));
        }
        jobs.run_during(tokio::time::sleep(second / 2)).await;
        jobs.run_during(lane.run(ready(()))).await;
        assert_eq!(began.elapsed().as_secs(), 2);

        jobs.start(lane.run(pending()));
        jobs.run_during(tokio::time::sleep(second * 9)).await;
        let blocked = timeout(second * 9, lane.run(ready(())));
        assert!(jobs.run_during(blocked).await.is_err());
    }
}
