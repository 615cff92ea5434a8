//! Marks each topic that has `remote.storage.enable=true` with the id of the store. A topic may evict records only
//! after it is marked. Runs on the controller.
//!
//! Upholds invariant I20: a topic is marked only when every partition has a manifest, so a manifest that is missing
//! later must have been lost. A manifest from an earlier period of tiering does not count, because its evicted records
//! were deleted when tiering was turned off.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::{
    AlterConfigOp, ConfigAlteration, ConfigResource, ControllerRequest, IncrementalAlterConfigs,
    TopicImage, tiering,
};
use chronik_io::sync::Mutex;
use chronik_remote::Backoff;
use chronik_types::{CollectBTree, TopicId, Uuid};
use futures_util::future::join_all;

use super::context::Context;
use super::jobs::Jobs;

/// The most concurrent manifest reads for one topic.
const READS_AT_ONCE: usize = 16;
const PAUSE_MAX: Duration = Duration::from_secs(4);
const SUBMIT_TIMEOUT_MS: i32 = 10_000;

/// A tiered topic that has not been marked with the store id yet.
struct Unmarked {
    /// The number of consecutive partitions that have a suitable manifest, counted from partition 0.
    ready: usize,
    is_checking: bool,
    backoff: Backoff,
}

/// Marks topics until the task is aborted. Store failures are not reported here, because the uploads report them.
pub(super) async fn run(context: &Context) {
    let mut ticks = context.subscribe();
    let mut jobs = Jobs::default();
    let mut unmarked = BTreeMap::<TopicId, Arc<Mutex<Unmarked>>>::new();
    let mut applied = None;
    loop {
        jobs.run_during(ticks.next()).await;
        let image = context.node.image();
        let store = context.remote.backup_state.lock().store_id;
        let Some(store) = store.filter(|_| context.is_controller()) else {
            unmarked = BTreeMap::new();
            applied = None;
            continue;
        };
        if std::mem::replace(&mut applied, image.applied()) != image.applied() {
            let topics = image.topics().filter(|topic| {
                image.has_tiering(&topic.name) && image.tiering_store(&topic.name).is_none()
            });
            let new = || {
                Arc::new(Mutex::new(Unmarked {
                    ready: 0,
                    is_checking: false,
                    backoff: Backoff::new(
                        context.settings.tick(),
                        PAUSE_MAX.min(context.settings.interval),
                    ),
                }))
            };
            let topics =
                topics.map(|topic| (topic.id, unmarked.remove(&topic.id).unwrap_or_else(new)));
            unmarked = topics.collect_btree();
        }
        for (id, topic) in &unmarked {
            let mut state = topic.lock();
            if !state.is_checking && !state.backoff.is_paused(context.now()) {
                state.is_checking = true;
                jobs.start(check(context, *id, Arc::clone(topic), store));
            }
        }
    }
}

async fn check(context: &Context, id: TopicId, state: Arc<Mutex<Unmarked>>, store: Uuid) {
    let image = context.node.image();
    let mut ready = state.lock().ready;
    if let Some(topic) = image.topic_by_id(id) {
        ready += context
            .requests
            .run(count_ready(context, topic, ready))
            .await;
        // Mark the topic only if the `run` loop still holds a reference to `state`. The loop drops that reference if
        // tiering was turned off during the check.
        if ready == topic.partition_count() && Arc::strong_count(&state) > 1 {
            mark(context, topic, store).await;
        }
    }
    let mut state = state.lock();
    if std::mem::replace(&mut state.ready, ready) < ready {
        state.backoff.on_success();
    }
    state.backoff.on_failure(context.now(), "");
    state.is_checking = false;
}

/// Counts the consecutive partitions that have a suitable manifest, after skipping the first `skipped`.
async fn count_ready(context: &Context, topic: &TopicImage, skipped: usize) -> usize {
    let ids: Vec<_> = topic.partitions().skip(skipped).map(|(id, _)| id).collect();
    let mut count = 0;
    // Each set of concurrent reads is awaited in full, even after one read fails, so that no request is still running
    // when the caller releases its slot.
    for ids in ids.chunks(READS_AT_ONCE) {
        let reads = ids
            .iter()
            .map(|id| context.archive.newest_manifest((topic.id, *id)));
        for read in join_all(reads.collect::<Vec<_>>()).await {
            match read {
                Ok(Some(manifest)) if !manifest.may_have_evicted => count += 1,
                Ok(_) | Err(_) => return count,
            }
        }
    }
    count
}

/// Sets the store id in the topic's configuration. If that fails, the next check tries again.
async fn mark(context: &Context, topic: &TopicImage, store: Uuid) {
    // Check that this topic id still exists. The request identifies the topic by name, so it could otherwise mark a
    // topic that was recreated in the meantime.
    if context.node.image().topic_by_id(topic.id).is_none() {
        return;
    }
    let set = AlterConfigOp::Set(Some(store.to_string()));
    let request = ControllerRequest::IncrementalAlterConfigs(IncrementalAlterConfigs {
        author: None,
        resources: vec![ConfigAlteration {
            resource: ConfigResource::Topic(topic.name.clone()),
            ops: vec![(tiering::STORE.to_owned(), set)],
            replace: false,
        }],
        validate_only: false,
    });
    let _ = Box::pin(context.node.submit(request, SUBMIT_TIMEOUT_MS)).await;
}
