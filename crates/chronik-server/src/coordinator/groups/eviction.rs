//! Deletes the longest idle groups when the memory for groups is nearly used up, so that no commit is refused for the
//! sake of a group that is only kept for its topic's retention. A group is never evicted within
//! `offsets.retention.minutes`: a flood of new groups would otherwise push out the position of a weekly job.

use std::time::Duration;

use chronik_coordinator::{GroupShard, Request};
use chronik_findings::text::cut;
use chronik_types::Timestamp;

use super::{GroupCoordinator, NAME_CHARS_MAX};

/// Eviction begins above this percentage of the budget, which is below the level at which the status warns.
const START_PERCENT: usize = 85;
/// The percentage of the budget that one round frees. A round reads every group, so it evicts many at once.
const ROUND_PERCENT: usize = 5;
/// The pause after a round that found too few idle groups.
const PAUSE: Duration = Duration::from_secs(10);
/// The time limit of a round, which runs as part of a client's request.
const ROUND_MAX: Duration = Duration::from_secs(2);

/// The most groups whose tombstones go into one batch.
const GROUPS_AT_ONCE: usize = 100;

impl GroupCoordinator {
    /// Runs one round if the budget is nearly used up and no other request is running a round.
    pub(super) async fn evict_if_nearly_full(&self) {
        let clock = &self.runtime.env.clock;
        let percent = self.memory().max() / 100;
        let used = self.memory().used();
        if used <= percent * START_PERCENT {
            return;
        }
        let next = self.next_eviction.try_lock().ok();
        let Some(mut next) = next.filter(|next| **next <= clock.now()) else {
            return;
        };
        // After a jump of the clock, only the groups that were idle for long enough before it are evicted.
        let Some(now) = clock.trusted_wall().or_else(|| {
            clock
                .jump_ms()
                .map(|_| clock.steady_wall().min(clock.wall()))
        }) else {
            return;
        };
        let wanted = used - percent * (START_PERCENT - ROUND_PERCENT);
        if tokio::time::timeout(ROUND_MAX, Box::pin(self.evict(now, wanted))).await != Ok(true) {
            *next = clock.now() + PAUSE;
        }
    }

    /// Evicts idle groups to free `wanted` bytes. Returns whether enough groups were idle.
    async fn evict(&self, now: Timestamp, wanted: usize) -> bool {
        let mut idle = Vec::new();
        for shard in self.shards() {
            // A shard that is loading or unloading is skipped.
            let groups = self
                .runtime
                .read_state(shard, move |shard: &GroupShard| shard.evictable(now))
                .await;
            idle.extend(
                groups
                    .into_iter()
                    .flatten()
                    .map(|(since, group, bytes)| (since, shard, group, bytes)),
            );
        }
        idle.sort_unstable();
        let mut freed = 0;
        let is_needed = |(.., bytes): &(_, _, _, usize)| {
            freed += bytes;
            freed - bytes < wanted
        };
        let mut chosen: Vec<_> = idle.into_iter().take_while(is_needed).collect();
        chosen.sort_by_key(|(_, shard, ..)| *shard);
        for of_shard in chosen
            .chunk_by(|a, b| a.1 == b.1)
            .flat_map(|groups| groups.chunks(GROUPS_AT_ONCE))
        {
            let groups = of_shard.iter().map(|(_, _, group, _)| group.clone());
            if self
                .submit_to_shard(of_shard[0].1, Request::DeleteGroups(groups.collect()))
                .await
                .is_ok()
            {
                tracing::info!(
                    event = "groups_evicted",
                    count = of_shard.len(),
                    longest_idle = cut(&of_shard[0].2, NAME_CHARS_MAX),
                    "deleted the longest idle groups, because the memory for groups is nearly used up"
                );
            }
        }
        freed >= wanted
    }
}
