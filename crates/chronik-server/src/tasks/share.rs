//! What share groups need without a request: lock timeouts, saves, unloading, and dead letters.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;

use crate::broker::Broker;

const TICK: Duration = Duration::from_millis(250);
/// The partitions whose dead letters are written at a time.
const WRITERS: usize = 4;

pub(crate) async fn maintain(node: Arc<Broker>) {
    let (shares, clock) = (&node.shares, &node.env.clock);
    loop {
        clock.sleep_until(clock.now() + TICK).await;
        let groups = shares.groups();
        if groups.is_empty() {
            shares.in_use.notified().await;
        }
        let saves = groups.iter().map(async |group| {
            group.drop_outdated();
            let (config, mut unsaved) = (group.config(&node), group.partitions());
            unsaved.retain(|partition| partition.maintain(&node, &config, TICK));
            // A failure is retried in the next round.
            node.save_shares(&group.id, &unsaved).await;
        });
        join_all(saves.collect::<Vec<_>>()).await;
    }
}

/// [`maintain`] notifies it again of letters that could not be written.
pub(crate) async fn write_dead_letters(node: Arc<Broker>) {
    loop {
        node.shares.dead_letters_waiting.notified().await;
        let mut writes = Vec::new();
        for group in node.shares.groups() {
            for partition in group
                .partitions()
                .into_iter()
                .filter(|it| it.has_dead_letters())
            {
                let (node, group) = (Arc::clone(&node), Arc::clone(&group));
                writes.push(async move { node.write_dead_letters(&group, &partition).await });
            }
        }
        let writes = futures_util::stream::iter(writes).buffer_unordered(WRITERS);
        if !writes.collect::<Vec<bool>>().await.contains(&true) {
            let clock = &node.env.clock;
            clock.sleep_until(clock.now() + TICK).await;
        }
    }
}
