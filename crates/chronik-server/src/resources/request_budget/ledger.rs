//! Decides which request gets memory when. No I/O.
//!
//! A request grows in steps while its bytes arrive. Three rules decide whether it may take a step:
//!
//! 1. Everything that it will still need is free now, although only the step is charged. The request
//!    that grew last can therefore always finish, and requests never deadlock.
//! 2. Its headroom stays free as well, so smaller requests pass larger ones that fill the pool.
//! 3. It does not overtake the oldest waiter while that one waits only for complete requests, which
//!    end without help from a client. A large request is therefore not starved by smaller ones, and
//!    a stalled sender holds up no queue. Small requests are exempt.

use std::collections::BTreeMap;

/// A request's place in the queue: small requests first, then by age.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) is_large: bool,
    pub(super) id: u64,
}

/// What one request holds and will need, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim {
    pub(super) key: Key,
    /// Its frame, and what decoding it may allocate.
    pub(super) need: usize,
    /// What it must leave free for other requests.
    pub(super) headroom: usize,
    pub(super) held: usize,
}

impl Claim {
    /// The free bytes that rules 1 and 2 require.
    const fn required(&self) -> usize {
        self.need - self.held + self.headroom
    }
}

#[derive(Debug)]
struct Waiter<T> {
    claim: Claim,
    wanted: usize,
    token: T,
}

/// The state of one pool. `T` is handed back when a waiter gets its memory.
#[derive(Debug)]
pub(super) struct Ledger<T> {
    total: usize,
    used: usize,
    /// The part of `used` that incomplete requests hold.
    incomplete: usize,
    waiters: BTreeMap<Key, Waiter<T>>,
    /// Alternates, so that neither the oldest nor the newest waiter has to wait for all others.
    is_newest_first: bool,
}

impl<T> Ledger<T> {
    pub(super) const fn new(total: usize) -> Self {
        Self {
            total,
            used: 0,
            incomplete: 0,
            waiters: BTreeMap::new(),
            is_newest_first: false,
        }
    }

    pub(super) const fn used(&self) -> usize {
        self.used
    }

    /// Grows an incomplete request to at least `wanted` bytes if the rules allow it; what it then holds.
    pub(super) fn try_grow(&mut self, claim: Claim, wanted: usize) -> Option<usize> {
        assert!(claim.held < wanted && wanted <= claim.need, "{claim:?}");
        let is_behind = |oldest: Key| claim.key > oldest;
        if claim.required() > self.total - self.used || self.protected().is_some_and(is_behind) {
            return None;
        }
        // A pool full of beginnings would let only one request finish at a time.
        let is_crowded = self.used > self.total / 2 && claim.need <= self.total / 16;
        let held = if is_crowded { claim.need } else { wanted };
        self.used += held - claim.held;
        self.incomplete += held - claim.held;
        Some(held)
    }

    /// Queues a request that [`Self::try_grow`] refused.
    pub(super) fn wait(&mut self, claim: Claim, wanted: usize, token: T) {
        let waiter = Waiter {
            claim,
            wanted,
            token,
        };
        self.waiters.insert(claim.key, waiter);
    }

    /// Takes a request out of the queue, if it is there.
    pub(super) fn cancel(&mut self, key: Key) {
        self.waiters.remove(&key);
    }

    /// A request that holds `held` bytes needs nothing more from its client or from this pool.
    pub(super) const fn complete(&mut self, held: usize) {
        self.incomplete -= held;
    }

    /// Gives back bytes of a complete request.
    pub(super) const fn release(&mut self, bytes: usize) {
        self.used -= bytes;
    }

    /// Grows the waiters that the rules allow now; their tokens, and what each then holds.
    pub(super) fn grant(&mut self) -> Vec<(T, usize)> {
        let mut granted = Vec::new();
        if self.waiters.is_empty() {
            return granted;
        }
        let small = self.waiters.keys().take_while(|key| !key.is_large);
        for key in small.copied().collect::<Vec<_>>() {
            granted.extend(self.try_grant(key));
        }
        if self.protected().is_some() {
            return granted;
        }
        let mut keys: Vec<_> = self.waiters.keys().copied().collect();
        if self.is_newest_first {
            keys.reverse();
        }
        let before = granted.len();
        granted.extend(keys.into_iter().filter_map(|key| self.try_grant(key)));
        self.is_newest_first ^= granted.len() > before;
        granted
    }

    fn try_grant(&mut self, key: Key) -> Option<(T, usize)> {
        let waiter = self.waiters.get(&key)?;
        let held = self.try_grow(waiter.claim, waiter.wanted)?;
        Some((self.waiters.remove(&key)?.token, held))
    }

    /// The waiter that rule 3 protects.
    fn protected(&self) -> Option<Key> {
        let first_large = Key {
            is_large: true,
            id: 0,
        };
        let (key, oldest) = self.waiters.range(first_large..).next()?;
        let required = oldest.claim.required();
        (required > self.total - self.used && required <= self.total - self.incomplete)
            .then_some(*key)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TOTAL: usize = 100;

    fn claim(id: u64, need: usize) -> Claim {
        Claim {
            key: Key {
                is_large: need > 1,
                id,
            },
            need,
            headroom: if need > 1 { need.min(10) } else { 0 },
            held: 0,
        }
    }

    #[test]
    fn only_the_step_is_charged_and_smaller_requests_pass_a_stalled_sender() {
        let mut ledger = Ledger::new(TOTAL);
        assert_eq!(ledger.try_grow(claim(0, 80), 20), Some(20));
        assert_eq!(ledger.used(), 20);
        assert_eq!(ledger.try_grow(claim(1, 80), 20), None);
        ledger.wait(claim(1, 80), 20, "second");
        assert_eq!(ledger.try_grow(claim(2, 30), 30), Some(30));
        ledger.complete(20 + 30);
        ledger.release(20 + 30);
        assert_eq!(ledger.grant(), [("second", 20)]);
    }

    #[test]
    fn a_waiter_behind_complete_requests_is_overtaken_only_by_small_ones() {
        let mut ledger = Ledger::new(TOTAL);
        assert_eq!(ledger.try_grow(claim(0, 40), 40), Some(40));
        ledger.complete(40);
        ledger.wait(claim(1, 80), 80, "large");
        assert_eq!(ledger.try_grow(claim(2, 5), 5), None);
        ledger.wait(claim(2, 5), 5, "later");
        assert_eq!(ledger.grant(), []);
        assert_eq!(ledger.try_grow(claim(3, 1), 1), Some(1));
        ledger.release(40);
        assert_eq!(ledger.grant(), [("large", 80), ("later", 5)]);
    }

    #[test]
    fn the_newest_waiter_does_not_wait_for_all_stalled_senders_before_it() {
        let mut ledger = Ledger::new(TOTAL);
        for id in 0..2 {
            assert_eq!(ledger.try_grow(claim(id, 40), 40), Some(40));
        }
        for id in 2..50 {
            ledger.wait(claim(id, 40), 40, id);
        }
        let mut evict_one = || {
            ledger.complete(40);
            ledger.release(40);
            ledger.grant()
        };
        assert_eq!(evict_one(), [(2, 40)]);
        assert_eq!(evict_one(), [(49, 40)]);
    }

    proptest! {
        /// The clients send in any order, and each request ends once it is complete.
        #[test]
        fn requests_of_any_sizes_all_finish_within_the_pool(
            needs in prop::collection::vec(1..=90_usize, 1..30),
            choices in prop::collection::vec((any::<usize>(), 1..40_usize), 3000),
        ) {
            let mut ledger = Ledger::new(TOTAL);
            let mut running: Vec<_> = (0..).zip(needs).map(|(id, need)| claim(id, need)).collect();
            for (choice, step) in choices {
                if running.is_empty() {
                    break;
                }
                let mut claim = running.swap_remove(choice % running.len());
                let wanted = (claim.held + step).min(claim.need);
                if claim.held == claim.need {
                    ledger.complete(claim.held);
                    ledger.release(claim.held);
                } else if let Some(held) = ledger.try_grow(claim, wanted) {
                    claim.held = held;
                    running.push(claim);
                } else {
                    ledger.wait(claim, wanted, claim);
                }
                let granted = ledger.grant().into_iter();
                running.extend(granted.map(|(claim, held)| Claim { held, ..claim }));
                prop_assert!(ledger.used() <= TOTAL);
            }
            prop_assert!(ledger.waiters.is_empty(), "deadlock: {ledger:?}");
            prop_assert_eq!(ledger.used(), 0);
        }
    }
}
