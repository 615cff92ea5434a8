//! The pools of the memory budget. All memory that a client can make the node allocate is charged to one of these
//! pools.
//!
//! Upholds invariant I14. A pool serves its waiters in order, so a large reservation is not starved by small ones.
//! Requests have a separate pool (`request_budget`) to avoid a deadlock. A request keeps its own bytes while it waits
//! for response memory. If requests and responses shared one pool, the requests could all wait for each other.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use chronik_io::{Env, WaitCause};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// A pool of bytes. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    pool: Arc<Semaphore>,
    pressure: Pressure,
    total: usize,
}

/// Tracks whether any caller is waiting for a pool. While a caller is waiting, slow clients that hold memory are
/// disconnected.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pressure(Arc<PressureState>);

#[derive(Debug, Default)]
struct PressureState {
    waiting: AtomicUsize,
    began: Notify,
}

/// A guard that counts its holder as a waiter until it is dropped.
#[derive(Debug)]
pub(crate) struct Waiting(Pressure);

impl Pressure {
    pub(super) fn begin(&self) -> Waiting {
        if self.0.waiting.fetch_add(1, Ordering::SeqCst) == 0 {
            self.0.began.notify_waiters();
        }
        Waiting(self.clone())
    }

    pub(crate) fn is_on(&self) -> bool {
        self.waiters() > 0
    }

    pub(crate) fn waiters(&self) -> usize {
        self.0.waiting.load(Ordering::SeqCst)
    }

    /// Waits until any caller is waiting for the pool.
    pub(crate) async fn until_on(&self) {
        loop {
            let began = self.0.began.notified();
            if self.is_on() {
                return;
            }
            began.await;
        }
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.0.waiting.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Bytes reserved from a pool, which are released when this is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    permit: OwnedSemaphorePermit,
}

impl Reservation {
    pub(crate) fn bytes(&self) -> usize {
        self.permit.num_permits()
    }

    /// Takes over another reservation of the same pool.
    pub(crate) fn merge(&mut self, other: Self) {
        self.permit.merge(other.permit);
    }

    /// Releases the part of the reservation above `bytes`.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        let above = self.permit.num_permits().saturating_sub(bytes);
        drop(self.permit.split(above));
    }
}

/// The reservation is larger than the whole pool, so it could never be granted.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TooLarge;

impl Budget {
    pub(crate) fn new(total: usize) -> Self {
        let total = total.min(u32::MAX as usize).min(Semaphore::MAX_PERMITS);
        Self {
            pool: Arc::new(Semaphore::new(total)),
            pressure: Pressure::default(),
            total,
        }
    }

    /// Waits until `bytes` can be reserved. Fails at once if they exceed the pool's size.
    pub(crate) async fn reserve(&self, bytes: usize) -> Result<Reservation, TooLarge> {
        if bytes > self.total {
            return Err(TooLarge);
        }
        if let Some(granted) = self.try_reserve(bytes) {
            return Ok(granted);
        }
        let count = u32::try_from(bytes).map_err(|_| TooLarge)?;
        let _waiting = self.pressure.begin();
        let permit = Arc::clone(&self.pool).acquire_many_owned(count).await;
        Ok(Reservation {
            permit: permit.expect("the pool is never closed"),
        })
    }

    /// Like [`Self::reserve`], but records the wait so that a long wait is reported.
    pub(crate) async fn reserve_reported(
        &self,
        bytes: usize,
        env: &Env,
        cause: WaitCause,
    ) -> Result<Reservation, TooLarge> {
        if let Some(granted) = self.try_reserve(bytes) {
            return Ok(granted);
        }
        let _wait = env.waiting_for(cause);
        self.reserve(bytes).await
    }

    /// Reserves `bytes` if that needs no waiting. Free bytes go to the waiters first.
    pub(crate) fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        let count = u32::try_from(bytes).ok()?;
        let permit = Arc::clone(&self.pool).try_acquire_many_owned(count).ok()?;
        Some(Reservation { permit })
    }

    /// Like [`Self::try_reserve`], but for optional memory. Fails unless half of the pool stays free.
    pub(crate) fn try_reserve_spare(&self, bytes: usize) -> Option<Reservation> {
        let is_spare = self.used() + bytes <= self.total / 2;
        is_spare.then(|| self.try_reserve(bytes)).flatten()
    }

    /// Returns the signal that shows whether any caller is waiting for this pool.
    pub(crate) const fn pressure(&self) -> &Pressure {
        &self.pressure
    }

    /// The size of the pool in bytes.
    pub(crate) fn total(&self) -> usize {
        self.total
    }

    /// The bytes that are currently reserved.
    pub(crate) fn used(&self) -> usize {
        self.total - self.pool.available_permits().min(self.total)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn dropping_a_reservation_releases_its_bytes_and_an_oversized_one_is_refused() {
        let budget = Budget::new(100);
        assert_eq!(budget.reserve(101).await.err(), Some(TooLarge));
        let held = budget.reserve(60).await.unwrap();
        assert_eq!(budget.used(), 60);
        assert!(budget.try_reserve(41).is_none());
        drop(held);
        assert_eq!(budget.used(), 0);
        let mut held = budget.try_reserve(100).unwrap();
        held.shrink_to(30);
        assert_eq!(budget.used(), 30);
        held.shrink_to(31);
        assert_eq!(budget.used(), 30);
    }

    #[tokio::test]
    async fn a_waiter_is_counted_and_not_overtaken_until_it_gives_up() {
        let budget = Budget::new(100);
        let held = budget.reserve(60).await.unwrap();
        let mut waiter = Box::pin(budget.reserve(50));
        assert!(!budget.pressure().is_on());
        assert!(must_wait(&mut waiter).await);
        assert!(budget.pressure().is_on());
        assert!(budget.try_reserve(1).is_none(), "the waiter was overtaken");
        drop(waiter);
        assert!(!budget.pressure().is_on());
        drop(held);
        assert!(budget.try_reserve(100).is_some());
    }

    /// Polls the future once, and returns whether it is still pending.
    async fn must_wait<F: Future>(future: &mut std::pin::Pin<Box<F>>) -> bool {
        std::future::poll_fn(|cx| std::task::Poll::Ready(future.as_mut().poll(cx).is_pending()))
            .await
    }
}
