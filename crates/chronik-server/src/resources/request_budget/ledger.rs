//! Decides which request gets memory when. No I/O.
//!
//! A request grows in steps while its bytes arrive. It is *partial* until it holds all that it needs.
//!
//! 1. Partial requests together hold at most an eighth of the pool; beyond that, a request must reserve
//!    all that it needs at once. Any request fits into the rest, so requests never deadlock.
//! 2. Each request must leave some of the pool free (its *headroom*), so that smaller requests still
//!    get memory when larger ones fill the pool.
//! 3. One large waiting request has the *turn*; the variants of [`Rule`] choose it in rotation. It gets
//!    all that it needs as soon as that much is free, however many stalled senders are queued.
//! 4. Other large requests may overtake that waiter only with memory that the waiter does not need.
//!    None may overtake if the waiter is blocked only by fully received requests, because those
//!    release their memory without depending on a client.

use std::collections::{BTreeMap, BTreeSet};

/// A request's position in the queue: small requests first, then by age.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) is_large: bool,
    pub(super) id: u64,
}

/// What one request holds and will need, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim {
    pub(super) key: Key,
    /// The request's frame, plus the memory that decoding it may allocate.
    pub(super) need: usize,
    /// The bytes that the request must leave free for other requests.
    pub(super) headroom: usize,
    pub(super) held: usize,
    /// Whether the request's connection has sent a complete request before.
    pub(super) is_established: bool,
}

impl Claim {
    /// The free bytes that are required to grant the request all that it needs.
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
    /// The part of `incomplete` that partial requests hold.
    partial: usize,
    waiters: BTreeMap<Key, Waiter<T>>,
    /// The large waiter that has the turn. After [`Self::grant`], it is `None` only if no large request is waiting.
    turn: Option<Turn>,
    next_rule: Rule,
    /// Whether the queue should be searched again for waiters that may overtake. The flag is set when a large request
    /// completes, or gains or releases memory. Small requests do not set the flag, because the cost of the search grows
    /// with the length of the queue.
    may_overtake: bool,
    /// Whether the newest waiters overtake first. The order is reversed after each search that grants memory.
    is_newest_first: bool,
}

/// Which waiter gets the next turn.
#[derive(Clone, Copy, Debug)]
enum Rule {
    /// The oldest waiter, so that no request waits for ever.
    Oldest,
    /// The newest waiter, so that a request does not wait for all the stalled senders before it.
    Newest,
    /// The oldest waiter whose connection has sent a complete request before, so that a working client does not wait
    /// behind senders that keep reconnecting and stalling.
    OldestEstablished,
}

/// The waiter that has the turn.
#[derive(Debug)]
struct Turn {
    claim: Claim,
    /// The incomplete requests that were granted all that they need during this turn.
    overtakers: BTreeSet<Key>,
    /// The bytes that the overtakers hold.
    overtaken: usize,
}

impl Turn {
    const fn new(claim: Claim) -> Self {
        Self {
            claim,
            overtakers: BTreeSet::new(),
            overtaken: 0,
        }
    }
}

impl<T> Ledger<T> {
    pub(super) const fn new(total: usize) -> Self {
        Self {
            total,
            used: 0,
            incomplete: 0,
            partial: 0,
            waiters: BTreeMap::new(),
            turn: None,
            next_rule: Rule::Oldest,
            may_overtake: false,
            is_newest_first: false,
        }
    }

    pub(super) const fn used(&self) -> usize {
        self.used
    }

    /// Whether disconnecting slow senders would free memory for a waiter. Disconnecting does not help if the pool is
    /// full of complete requests, which happens when producers are faster than the disk.
    pub(super) fn is_waiting_for_senders(&self) -> bool {
        self.turn.is_some() && (!self.is_draining() || self.incomplete > self.total / 4)
    }

    /// Grows an incomplete request to at least `wanted` bytes if the rules allow it. Returns the bytes that the request
    /// then holds.
    pub(super) fn try_grow(&mut self, claim: Claim, wanted: usize) -> Option<usize> {
        assert!(claim.held < wanted && wanted <= claim.need, "{claim:?}");
        let is_partial = self.partial + wanted - claim.held <= self.total / 8;
        let held = if is_partial { wanted } else { claim.need };
        let step = held - claim.held;
        let is_draining = self.is_draining();
        if step + claim.headroom > self.total - self.used {
            return None;
        }
        if let Some(turn) = self.turn.as_mut().filter(|_| claim.key.is_large) {
            let taken = self.partial + turn.overtaken + step;
            if is_draining || taken + turn.claim.required() > self.total {
                return None;
            }
            if held == claim.need {
                turn.overtakers.insert(claim.key);
                turn.overtaken += held;
            }
        }
        Some(self.charge(claim, held))
    }

    /// Queues a request that [`Self::try_grow`] refused. The caller must call [`Self::grant`] afterwards.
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
        self.turn.take_if(|turn| turn.claim.key == key);
    }

    /// Marks a request as complete: it needs nothing more from its client or from this pool.
    pub(super) fn complete(&mut self, claim: Claim) {
        self.may_overtake |= claim.key.is_large;
        self.incomplete -= claim.held;
        if claim.held < claim.need {
            self.partial -= claim.held;
        } else if let Some(turn) = &mut self.turn
            && turn.overtakers.remove(&claim.key)
        {
            turn.overtaken -= claim.held;
        }
    }

    /// Releases bytes of a complete request.
    pub(super) const fn release(&mut self, key: Key, bytes: usize) {
        self.may_overtake |= key.is_large;
        self.used -= bytes;
    }

    /// Grants memory to each waiter that the rules now allow to grow. Returns the token of each such waiter, with the
    /// bytes that its request now holds.
    pub(super) fn grant(&mut self) -> Vec<(T, usize)> {
        let mut granted = Vec::new();
        if self.waiters.is_empty() {
            return granted;
        }
        let small = self.waiters.keys().take_while(|key| !key.is_large);
        for key in small.copied().collect::<Vec<_>>() {
            granted.extend(self.try_grant(key));
        }
        while let Some(grant) = self.try_grant_turn() {
            granted.push(grant);
            self.may_overtake = true;
        }
        if self.is_draining() || !self.may_overtake {
            return granted;
        }
        self.may_overtake = false;
        let turn = self.turn.as_ref().map(|turn| turn.claim.key);
        let others = self.waiters.keys().filter(|key| Some(**key) != turn);
        let mut keys: Vec<_> = others.copied().collect();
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

    /// Gives the turn to a waiter if no waiter has the turn. If enough memory is free, grants the waiter with the turn
    /// all the memory that it needs.
    fn try_grant_turn(&mut self) -> Option<(T, usize)> {
        if self.turn.is_none() {
            let first_large = Key {
                is_large: true,
                id: 0,
            };
            let mut large = self
                .waiters
                .range(first_large..)
                .map(|(_, waiter)| waiter.claim);
            let (claim, next_rule) = match self.next_rule {
                Rule::Oldest => (large.next()?, Rule::Newest),
                Rule::Newest => (large.next_back()?, Rule::OldestEstablished),
                Rule::OldestEstablished => {
                    let established = large.clone().find(|claim| claim.is_established);
                    (established.or_else(|| large.next())?, Rule::Oldest)
                }
            };
            self.turn = Some(Turn::new(claim));
            self.next_rule = next_rule;
        }
        let free = self.total - self.used;
        let Turn { claim, .. } = self.turn.take_if(|turn| turn.claim.required() <= free)?;
        let token = self.waiters.remove(&claim.key)?.token;
        Some((token, self.charge(claim, claim.need)))
    }

    /// Raises a request's reservation to `held` bytes, and returns `held`.
    const fn charge(&mut self, claim: Claim, held: usize) -> usize {
        self.used += held - claim.held;
        self.incomplete += held - claim.held;
        self.partial -= claim.held;
        if held < claim.need {
            self.partial += held;
        }
        held
    }

    /// Whether the waiter with the turn is blocked only by complete requests. If so, the waiter gets its memory once
    /// those requests have been processed.
    fn is_draining(&self) -> bool {
        let turn = self.turn.as_ref();
        turn.is_some_and(|turn| turn.claim.required() <= self.total - self.incomplete)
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
            is_established: false,
        }
    }

    /// Ends a request that holds `held` bytes, as a response or a disconnect does.
    fn end<T>(ledger: &mut Ledger<T>, claim: Claim, held: usize) {
        ledger.complete(Claim { held, ..claim });
        ledger.release(claim.key, held);
    }

    #[test]
    fn only_the_step_is_charged_and_smaller_requests_pass_a_stalled_sender() {
        let mut ledger = Ledger::new(TOTAL);
        assert_eq!(ledger.try_grow(claim(0, 70), 5), Some(5));
        assert_eq!(ledger.try_grow(claim(1, 70), 70), Some(70));
        assert_eq!(ledger.try_grow(claim(2, 70), 70), None);
        ledger.wait(claim(2, 70), 70, "second");
        assert_eq!(ledger.grant(), []);
        assert!(ledger.is_waiting_for_senders());
        assert_eq!(ledger.try_grow(claim(3, 8), 8), Some(8));
        end(&mut ledger, claim(1, 70), 70);
        assert_eq!(ledger.grant(), [("second", 70)]);
    }

    #[test]
    fn a_waiter_behind_complete_requests_is_overtaken_only_by_small_ones() {
        let mut ledger = Ledger::new(TOTAL);
        let first = claim(0, 40);
        assert_eq!(ledger.try_grow(first, 40), Some(40));
        ledger.complete(Claim { held: 40, ..first });
        ledger.wait(claim(1, 75), 75, "large");
        assert_eq!(ledger.grant(), []);
        assert_eq!(ledger.try_grow(claim(2, 5), 5), None);
        ledger.wait(claim(2, 5), 5, "later");
        assert_eq!(ledger.grant(), []);
        assert!(!ledger.is_waiting_for_senders());
        assert_eq!(ledger.try_grow(claim(3, 1), 1), Some(1));
        ledger.release(first.key, 40);
        assert_eq!(ledger.grant(), [("large", 75), ("later", 5)]);
    }

    #[test]
    fn a_new_request_of_any_size_waits_for_few_of_a_thousand_stalled_senders() {
        let sizes = [3, 12, 30, 75];
        for (stalled, need) in sizes.into_iter().flat_map(|a| sizes.map(|b| (a, b))) {
            let mut ledger = Ledger::new(TOTAL);
            // Each request first reserves one byte, and then all that it needs.
            let grow = |ledger: &mut Ledger<Claim>, claim: Claim| {
                let wanted = if claim.held == 0 { 1 } else { claim.need };
                let held = ledger.try_grow(claim, wanted);
                if held.is_none() {
                    ledger.wait(claim, wanted, claim);
                }
                held.map(|held| (claim, held))
            };
            let requests = (0..1000).map(|id| claim(id, stalled));
            let mut running: Vec<_> = requests.chain([claim(1000, need)]).collect();
            let rounds = (0..).find(|_| {
                let mut holders = Vec::new();
                while !running.is_empty() {
                    let (whole, partial): (Vec<Claim>, Vec<Claim>) =
                        running.iter().partition(|claim| claim.held == claim.need);
                    holders.extend(whole);
                    let grown = partial.into_iter().filter_map(|c| grow(&mut ledger, c));
                    let mut grown: Vec<_> = grown.collect();
                    grown.extend(ledger.grant());
                    running = Vec::from_iter(grown.into_iter().map(holding));
                }
                // At the end of each round, disconnect the senders that were granted memory.
                for claim in &holders {
                    end(&mut ledger, *claim, claim.held);
                    running.extend(ledger.grant().into_iter().map(holding));
                }
                assert!(!holders.is_empty(), "deadlock");
                holders.iter().any(|claim| claim.key.id == 1000)
            });
            assert!(rounds <= Some(4), "{stalled}, {need}: {rounds:?} rounds");
        }
    }

    #[test]
    fn an_established_connection_gets_its_turn_between_senders_that_keep_reconnecting() {
        let mut ledger = Ledger::new(TOTAL);
        let mut running = claim(0, 75);
        assert_eq!(ledger.try_grow(running, 75), Some(75));
        for id in 1..100 {
            let waiter = Claim {
                is_established: id == 50,
                ..claim(id, 75)
            };
            ledger.wait(waiter, 75, waiter);
        }
        let turns = [(); 3].map(|()| {
            end(&mut ledger, running, 75);
            running = ledger.grant()[0].0;
            running.key.id
        });
        assert_eq!(turns, [1, 99, 50]);
    }

    fn holding((claim, held): (Claim, usize)) -> Claim {
        Claim { held, ..claim }
    }

    proptest! {
        /// The clients send in any order, and each request ends once it is complete.
        #[test]
        fn requests_of_any_sizes_all_finish_within_the_pool(
            needs in prop::collection::vec(1..=75_usize, 1..30),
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
                    end(&mut ledger, claim, claim.held);
                } else if let Some(held) = ledger.try_grow(claim, wanted) {
                    claim.held = held;
                    running.push(claim);
                } else {
                    ledger.wait(claim, wanted, claim);
                }
                let granted = ledger.grant().into_iter();
                running.extend(granted.map(holding));
                prop_assert!(ledger.used() <= TOTAL);
            }
            prop_assert!(ledger.waiters.is_empty(), "deadlock: {ledger:?}");
            prop_assert_eq!((ledger.used, ledger.incomplete, ledger.partial), (0, 0, 0));
        }
    }
}
