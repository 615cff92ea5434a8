//! Chooses transactional ids to evict before they expire, when their memory budget is nearly used up.
//!
//! The budget is shared by all shards of the node, so each shard reports its [`Holdings`], and one [`EvictionPlan`]
//! covers all shards. The plan takes the [`Owner`] that uses the most memory and evicts its ids, starting with those
//! that have been idle longest. An owner that uses less than half as much as the largest owner loses no ids, so one
//! application cannot push out the ids of other applications.

use std::collections::{BTreeMap, BinaryHeap};

use chronik_types::{Principal, Timestamp};

/// The principal that last initialized a transactional id, as a hash of its name. The default stands for
/// anonymous clients, and for records that name no owner.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Owner(pub(super) i64);

impl Owner {
    /// Hashes the principal's name with 64-bit FNV-1a. The hash is stored, so the algorithm must not change.
    pub fn of(principal: &Principal) -> Self {
        if *principal == Principal::anonymous() {
            return Self::default();
        }
        Self(chronik_types::fnv1a(principal.as_str().bytes()).cast_signed())
    }
}

/// The memory that each owner's transactional ids use, and the ids that may be evicted.
#[derive(Debug, Default)]
pub struct Holdings(BTreeMap<Owner, Holding>);

#[derive(Debug, Default)]
struct Holding {
    bytes: usize,
    /// The last use and the bytes of each id that may be evicted.
    idle: Vec<(Timestamp, usize)>,
}

/// The ids to evict, given as a cutoff for each affected owner: idle ids that were last used at or before the cutoff
/// are evicted.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct EvictionPlan {
    cutoffs: BTreeMap<Owner, Timestamp>,
    bytes: usize,
}

impl Holdings {
    /// Counts one id; `idle_since` is `None` if it may not be evicted.
    pub(super) fn add(&mut self, owner: Owner, bytes: usize, idle_since: Option<Timestamp>) {
        let holding = self.0.entry(owner).or_default();
        holding.bytes += bytes;
        holding.idle.extend(idle_since.map(|since| (since, bytes)));
    }

    /// Adds the holdings of another shard.
    pub fn merge(&mut self, other: Self) {
        for (owner, other) in other.0 {
            let holding = self.0.entry(owner).or_default();
            holding.bytes += other.bytes;
            holding.idle.extend(other.idle);
        }
    }

    /// A plan that frees `wanted` bytes, or as many as the rules allow.
    pub fn plan(self, wanted: usize) -> EvictionPlan {
        let by_size = self.0.into_iter().map(|(owner, mut holding)| {
            holding.idle.sort_unstable_by(|a, b| b.cmp(a));
            (holding.bytes, owner, holding.idle)
        });
        let mut by_size: BinaryHeap<_> = by_size.collect();
        let mut plan = EvictionPlan::default();
        let mut largest_kept = 0_usize;
        while plan.bytes < wanted
            && let Some((held, owner, mut idle)) = by_size.pop()
            && held >= largest_kept / 2
        {
            match idle.pop() {
                Some((since, bytes)) => {
                    plan.cutoffs.insert(owner, since);
                    plan.bytes += bytes;
                    by_size.push((held - bytes, owner, idle));
                }
                None => largest_kept = largest_kept.max(held),
            }
        }
        plan
    }
}

impl EvictionPlan {
    /// The minimum number of bytes that the plan frees, unless some of its ids are used again before they are evicted.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn includes(&self, owner: Owner, idle_since: Timestamp) -> bool {
        let cutoff = self.cutoffs.get(&owner);
        cutoff.is_some_and(|cutoff| idle_since <= *cutoff)
    }
}
