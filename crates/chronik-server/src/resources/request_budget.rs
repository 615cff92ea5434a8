//! The part of the memory budget for requests. A request is charged as its bytes arrive.
//!
//! Upholds invariant I14. The rules that decide which request may grow are in [`ledger`].
//! Out of scope: disconnecting slow senders while others wait, which `net::frame_reader` does.

mod ledger;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use chronik_io::sync::Mutex;
use chronik_io::{Env, Wait, WaitCause};
use tokio::sync::oneshot;

use self::ledger::{Claim, Key, Ledger};
use super::memory_budget::{Pressure, Waiting};

/// A request of at most this many bytes counts as small. A small request is read before it is charged. Large requests
/// must leave some memory free for small requests.
pub(crate) const SMALL_REQUEST_BYTES: usize = 2048;

/// Returns the maximum memory that may be allocated for arrays while a request of `size` bytes is decoded.
///
/// The factors cover the worst cases. The worst case for Produce is one empty batch per topic, where 71 bytes on the
/// wire take 112 bytes in memory. In other APIs, a decoded element takes at most 32 times its size on the wire, and a
/// request has at most a million elements.
pub(crate) fn decode_bytes_max(is_produce: bool, size: usize) -> usize {
    if is_produce {
        (size * 2).max(pending_produce_bytes(size, 0))
    } else {
        size * 32 + 4096
    }
    .min(128 << 20)
}

/// Returns the memory that a Produce request needs to wait for acks and to build its response. The request holds this
/// memory, in addition to its frame, until it is acknowledged. `size` is the size of the frame, and `decoded` is the
/// size of the decoded arrays.
pub(crate) fn pending_produce_bytes(size: usize, decoded: usize) -> usize {
    (size / 2).max(decoded * 2) + 4096
}

/// The memory pool for requests. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct RequestBudget(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    env: Env,
    total: usize,
    next_id: AtomicU64,
    state: Mutex<State>,
    pressure: Pressure,
    sender_pressure: Pressure,
}

#[derive(Debug)]
struct State {
    ledger: Ledger<oneshot::Sender<usize>>,
    /// While this guard exists, `sender_pressure` is on.
    waiting_for_senders: Option<Waiting>,
}

/// The memory of one request, which is released when this is dropped.
#[derive(Debug)]
pub(crate) struct RequestReservation {
    budget: RequestBudget,
    claim: Claim,
    decode_bytes: usize,
    is_complete: bool,
    queued: Option<Box<Queued>>,
}

#[derive(Debug)]
struct Queued {
    granted: oneshot::Receiver<usize>,
    _pressure: Waiting,
    _wait: Wait,
}

impl RequestBudget {
    pub(crate) fn new(env: Env, total: usize) -> Self {
        Self(Arc::new(Shared {
            env,
            total,
            next_id: AtomicU64::new(0),
            state: Mutex::new(State {
                ledger: Ledger::new(total),
                waiting_for_senders: None,
            }),
            pressure: Pressure::default(),
            sender_pressure: Pressure::default(),
        }))
    }

    /// The size of the pool in bytes.
    pub(crate) fn total(&self) -> usize {
        self.0.total
    }

    /// The bytes that are currently reserved.
    pub(crate) fn used(&self) -> usize {
        self.0.state.lock().ledger.used()
    }

    /// Whether requests wait for this pool.
    pub(crate) fn pressure(&self) -> &Pressure {
        &self.0.pressure
    }

    /// Signals whether any request is waiting for memory that is held by incomplete requests.
    pub(crate) fn sender_pressure(&self) -> &Pressure {
        &self.0.sender_pressure
    }

    /// Returns the maximum frame size in bytes. With the default budget, this equals Kafka's limit of 100 MiB.
    ///
    /// A request is charged at most three quarters of the pool, even if its frame is larger. Such a frame can take the
    /// node above its budget, but only one such frame fits into the pool at a time.
    pub(crate) fn frame_bytes_max(&self) -> usize {
        self.0.total / 24 * 25
    }

    /// Returns an empty reservation for a request with a frame of `size` bytes. `decode_bytes` is the memory wanted for
    /// decoding, and is capped at what one request may use. `size` must not exceed [`Self::frame_bytes_max`].
    pub(crate) fn begin(
        &self,
        size: usize,
        decode_bytes: usize,
        is_produce: bool,
    ) -> RequestReservation {
        let total = self.0.total;
        assert!(
            size <= self.frame_bytes_max(),
            "the caller has checked the frame size"
        );
        let need = (size + decode_bytes).min(total - total / 4);
        let decode_bytes = decode_bytes.min(need.saturating_sub(size).max(total / 12));
        let is_large = size > SMALL_REQUEST_BYTES;
        let headroom = match (is_large, is_produce) {
            (true, _) => total / 32 + need.min(total / 16),
            // Even small Produce requests must leave some memory free. Produce requests can pile up behind a slow disk,
            // and an operator's requests to diagnose that disk must still get memory.
            (false, true) => total / 64,
            (false, false) => 0,
        };
        let id = self.0.next_id.fetch_add(1, Ordering::Relaxed);
        RequestReservation {
            budget: self.clone(),
            claim: Claim {
                key: Key { is_large, id },
                need,
                headroom,
                held: 0,
                is_established: false,
            },
            decode_bytes,
            is_complete: false,
            queued: None,
        }
    }

    /// Changes the ledger, and then wakes the waiting requests that can now get their memory.
    fn change<R>(&self, change: impl FnOnce(&mut Ledger<oneshot::Sender<usize>>) -> R) -> R {
        let mut state = self.0.state.lock();
        let result = change(&mut state.ledger);
        // The grants are sent under the lock, so that a reservation that is being dropped is either still queued or has
        // received its grant.
        for (waiter, held) in state.ledger.grant() {
            let sent = waiter.send(held);
            sent.expect("a reservation leaves the queue before it drops its receiver");
        }
        if !state.ledger.is_waiting_for_senders() {
            state.waiting_for_senders = None;
        } else if state.waiting_for_senders.is_none() {
            state.waiting_for_senders = Some(self.0.sender_pressure.begin());
        }
        result
    }
}

impl RequestReservation {
    /// Records that the request's connection has sent a complete request before. A request on such a connection waits
    /// less for memory.
    pub(crate) const fn set_established(&mut self) {
        self.claim.is_established = true;
    }

    /// The bytes that decoding the request may allocate.
    pub(crate) const fn decode_bytes(&self) -> usize {
        self.decode_bytes
    }

    /// Whether the request needs no more memory.
    pub(crate) const fn is_whole(&self) -> bool {
        self.claim.held == self.claim.need
    }

    /// The bytes held now.
    pub(crate) const fn held(&self) -> usize {
        self.claim.held
    }

    /// Waits until the request holds at least `bytes`, or all that it needs. Cancel-safe: the request keeps its
    /// position in the queue.
    pub(crate) async fn grow_to(&mut self, bytes: usize) {
        let bytes = bytes.min(self.claim.need);
        while self.claim.held < bytes {
            match &mut self.queued {
                Some(queued) => {
                    let held = (&mut queued.granted).await;
                    self.claim.held =
                        held.expect("the ledger drops no queued waiter without a grant");
                    self.queued = None;
                }
                None => self.grow_or_queue(bytes),
            }
        }
    }

    fn grow_or_queue(&mut self, bytes: usize) {
        let claim = self.claim;
        let grown = self.budget.change(|ledger| {
            ledger.try_grow(claim, bytes).ok_or_else(|| {
                let (sender, granted) = oneshot::channel();
                ledger.wait(claim, bytes, sender);
                granted
            })
        });
        let shared = &self.budget.0;
        match grown {
            Ok(held) => self.claim.held = held,
            Err(granted) => {
                self.queued = Some(Box::new(Queued {
                    granted,
                    _pressure: shared.pressure.begin(),
                    _wait: shared.env.waiting_for(WaitCause::RequestMemory),
                }));
            }
        }
    }

    /// Called once the frame has arrived. Waits for the memory that decoding needs. Cancel-safe.
    pub(crate) async fn complete(&mut self) {
        self.grow_to(self.claim.need).await;
        self.budget.change(|ledger| ledger.complete(self.claim));
        self.is_complete = true;
    }

    /// Releases the memory that a complete request holds above `bytes`.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        assert!(self.is_complete, "only a complete request shrinks");
        let above = self.claim.held.saturating_sub(bytes);
        if above == 0 {
            return;
        }
        self.claim.held -= above;
        self.budget
            .change(|ledger| ledger.release(self.claim.key, above));
    }
}

impl Drop for RequestReservation {
    fn drop(&mut self) {
        self.budget.change(|ledger| {
            let mut held = self.claim.held;
            if let Some(queued) = &mut self.queued {
                ledger.cancel(self.claim.key);
                held = queued.granted.try_recv().unwrap_or(held);
            }
            if !self.is_complete {
                ledger.complete(Claim { held, ..self.claim });
            }
            ledger.release(self.claim.key, held);
        });
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::testing;

    #[tokio::test(start_paused = true)]
    async fn a_waiter_keeps_its_place_when_cancelled_and_returns_an_unused_grant() {
        let env = testing::env();
        let budget = RequestBudget::new(env.clone(), 96 << 10);
        let mut first = budget.begin(60 << 10, 0, true);
        first.complete().await;
        let mut second = budget.begin(60 << 10, 0, true);
        let waited = tokio::time::timeout(Duration::from_secs(1), second.complete()).await;
        assert!(waited.is_err() && budget.pressure().is_on());
        assert!(
            !budget.sender_pressure().is_on(),
            "the wait is not caused by a slow sender"
        );
        assert!(env.waits.oldest(WaitCause::RequestMemory).is_some());
        budget.begin(100, 4096, false).complete().await;
        drop(first);
        assert_eq!(budget.used(), 60 << 10, "granted while it is not polled");
        drop(second);
        assert_eq!(budget.used(), 0);
        assert!(!budget.pressure().is_on());
    }
}
