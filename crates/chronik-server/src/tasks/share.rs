//! Background work for share groups: lock timeouts, saves, unloading, and dead letters.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::share::Shares;

const TICK: Duration = Duration::from_millis(250);
/// The number of partitions whose dead letters are written concurrently.
const WRITERS: usize = 4;

pub(crate) async fn maintain(shares: Arc<Shares>) {
    let node = &shares.node;
    let clock = &shares.node.env.clock;
    // Each group has at most one save in flight, so that an unavailable coordinator delays only the groups that it
    // coordinates.
    let mut saves = FuturesUnordered::new();
    let mut saving = BTreeSet::new();
    let mut due = clock.now() + TICK;
    loop {
        tokio::select! {
            biased;
            Some(group) = saves.next() => {
                saving.remove(&group);
                continue;
            }
            () = clock.sleep_until(due) => {}
        }
        let groups = shares.groups();
        if groups.is_empty() && saves.is_empty() {
            shares.in_use.notified().await;
        }
        due = clock.now() + TICK;
        let mut wanted_keys = Vec::new();
        for group in groups {
            group.drop_outdated();
            let config = group.config(node);
            let mut unsaved = group.partitions();
            wanted_keys.extend(
                unsaved
                    .iter()
                    .filter_map(|partition| partition.wanted_keys(&config)),
            );
            unsaved.retain(|partition| partition.maintain(&shares, &config, TICK));
            if !unsaved.is_empty() && saving.insert(group.id.clone()) {
                let shares = &shares;
                saves.push(async move {
                    // A failure is ignored, because a later tick retries the save.
                    shares.save(&group.id, &unsaved).await;
                    group.id.clone()
                });
            }
        }
        shares.key_memory.divide(wanted_keys);
    }
}

/// Writes the pending dead letters whenever it is notified. [`maintain`] repeats the notification for dead letters that
/// could not be written.
pub(crate) async fn write_dead_letters(shares: Arc<Shares>) {
    loop {
        shares.dead_letters_waiting.notified().await;
        let mut writes = Vec::new();
        for group in shares.groups() {
            for partition in group
                .partitions()
                .into_iter()
                .filter(|partition| partition.has_dead_letters())
            {
                let shares = Arc::clone(&shares);
                let group = Arc::clone(&group);
                writes.push(async move { shares.write_dead_letters(&group, &partition).await });
            }
        }
        let writes = futures_util::stream::iter(writes).buffer_unordered(WRITERS);
        if !writes.collect::<Vec<bool>>().await.contains(&true) {
            let clock = &shares.node.env.clock;
            clock.sleep_until(clock.now() + TICK).await;
        }
    }
}
