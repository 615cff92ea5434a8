//! Checks in each backup round whether the store was emptied or replaced, or has lost a topic's objects.

use std::time::Duration;

use chronik_remote::{ArchiveError, Backoff, StoreIds};

use super::context::Context;
use super::jobs::hedged;

/// When this node finds store ids that are new to it, it waits at most this long and then reads the ids again. Nodes
/// that start at the same time may each create an id, and the second read finds all of those ids.
const SETTLE_MAX: Duration = Duration::from_secs(1);

/// Checks the store in each round, until the task is aborted. Nothing is uploaded before the first successful check.
pub(super) async fn run(context: &Context) {
    let mut ticks = context.subscribe();
    let backup_state = &context.remote.backup_state;
    let mut backoff = Backoff::for_interval(context.settings.interval);
    let mut checked = None;
    loop {
        let tick = ticks.next().await;
        if checked == Some(tick) || backoff.is_paused(context.now()) {
            continue;
        }
        let result = Box::pin(check(context)).await;
        checked = backoff.note(context.now(), result).map(|()| tick);
        let mut backup_state = backup_state.lock();
        backup_state.store_error = backoff.error().map(str::to_owned);
        if checked.is_some() && backup_state.store_changes == tick.store_changes {
            backup_state.checked_round = Some(tick.round);
        }
    }
}

async fn check(context: &Context) -> Result<(), ArchiveError> {
    let archive = &context.archive;
    let remote = &context.remote;
    let read_ids = || hedged(|| archive.ensure_id(context.node.env.rng.uuid()));
    let mut stored = remote.all_led();
    stored.retain(|led| led.lock().upload.has_manifest());
    let (mut ids, topics) = tokio::try_join!(biased; read_ids(), hedged(|| archive.topics()))?;
    let known = remote.backup_state.lock().store_id;
    if known.is_some_and(|id| ids.check(id).is_ok()) {
        // If a topic's objects have disappeared from the store, its partitions are made to upload again. An idle
        // partition would not notice the loss by itself.
        stored.retain(|led| !topics.contains(&led.partition_key().0.get()));
        stored
            .iter()
            .for_each(|led| led.lock().upload.forget_store());
    } else {
        // On the first check, the id object is read to verify this node's SSE-C encryption key. With a wrong key, the
        // node would write objects that the other nodes cannot read.
        if let Some(id) = ids.least().filter(|_| known.is_none()) {
            hedged(|| archive.read_id(id)).await?;
        }
        // The new ids are published before the wait, so that tiered partitions stop uploading to the wrong store at
        // once.
        remote.backup_state.lock().store_ids = ids;
        tokio::time::sleep(context.settings.interval.min(SETTLE_MAX)).await;
        ids = read_ids().await?;
        if known.is_some() {
            forget_store(context, &ids);
        }
    }
    let mut backup_state = remote.backup_state.lock();
    backup_state.store_id = ids.least();
    backup_state.store_ids = ids;
    Ok(())
}

fn forget_store(context: &Context, ids: &StoreIds) {
    tracing::warn!(
        event = "remote_store_changed",
        store_id = %ids.least().unwrap_or_default(),
        "the backup's store has another id; uploading what it lacks"
    );
    for led in context.remote.all_led() {
        let mut machines = led.lock();
        machines.upload.forget_store();
        machines.sweep.forget_store();
    }
    let mut backup_state = context.remote.backup_state.lock();
    backup_state.store_changes += 1;
    backup_state.marked = None;
    backup_state.catalog = None;
    backup_state.snapshots.clear();
    backup_state.cataloged.clear();
}
