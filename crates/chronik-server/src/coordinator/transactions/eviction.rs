//! Removes idle transactional ids before they expire, to free memory for new ids.
//!
//! Out of scope: the choice of the ids to evict (`chronik-coordinator`).

use std::time::Duration;

use chronik_coordinator::transaction::{Holdings, Reply, Request, TransactionShard};
use chronik_types::Timestamp;

use super::TransactionCoordinator;

/// Eviction begins when memory use exceeds this percentage of the budget. The percentage is below the level at which
/// the cluster status shows a warning.
const START_PERCENT: usize = 85;
/// The percentage of the budget that one eviction round frees. Each round has to scan every transactional id, so it
/// evicts many ids at once.
const ROUND_PERCENT: usize = 5;
/// The pause before the next eviction round, after a round that found too few idle ids.
const PAUSE: Duration = Duration::from_secs(10);
/// The time limit of an eviction round. A round runs as part of a client's request, so without this limit a blocked
/// shard would hold up that request.
const ROUND_MAX: Duration = Duration::from_secs(2);

impl TransactionCoordinator {
    /// Runs one eviction round if the budget is nearly used up and no other request is running a round.
    pub(super) async fn evict_if_nearly_full(&self) {
        let clock = &self.runtime.env.clock;
        let percent = self.memory().max() / 100;
        if self.memory().used() <= percent * START_PERCENT {
            return;
        }
        let next = self.next_eviction.try_lock().ok();
        let Some(mut next) = next.filter(|next| **next <= clock.now()) else {
            return;
        };
        // A jump of the clock does not suspend the eviction, because new producers would be refused meanwhile.
        let Some(now) = clock
            .trusted_wall()
            .or_else(|| clock.jump_ms().map(|_| clock.wall()))
        else {
            return;
        };
        let before = self.metrics.evicted.get();
        let round = tokio::time::timeout(ROUND_MAX, self.evict(now, percent * ROUND_PERCENT));
        let has_found_enough = round.await == Ok(true);
        let evicted = self.metrics.evicted.get() - before;
        if !has_found_enough || evicted == 0 {
            *next = clock.now() + PAUSE;
        }
        if evicted > 0 {
            tracing::info!(
                event = "transactional_ids_evicted",
                evicted,
                "removed idle transactional ids before their expiration, because their memory is nearly used up"
            );
        }
    }

    /// Evicts idle ids to free `wanted` bytes. Returns whether enough ids were idle.
    async fn evict(&self, now: Timestamp, wanted: usize) -> bool {
        let mut holdings = Holdings::default();
        let mut shards = Vec::new();
        for shard in self.runtime.shards() {
            let read_state = move |shard: &TransactionShard| shard.holdings(now);
            // A shard that is loading or unloading is skipped.
            if let Ok(of_shard) = self.runtime.read_state(shard, read_state).await {
                holdings.merge(of_shard);
                shards.push(shard);
            }
        }
        let plan = holdings.plan(wanted);
        if plan.bytes() == 0 {
            return false;
        }
        for shard in shards {
            while let Ok(Reply::Evicted(count @ 1..)) =
                self.submit(shard, Request::Evict(plan.clone())).await
            {
                self.metrics.evicted.inc_by(count as u64);
            }
        }
        plan.bytes() >= wanted
    }
}
