//! On the controller: gives a topic with `remote.storage.enable=true` its store's id, after which it may evict.
//!
//! Keeps I20: every partition has a manifest by then, so one without any has lost it. And none is from an earlier
//! time of tiering, whose records were deleted with its end.

use std::collections::BTreeMap;

use chronik_controller::{
    AlterConfigOp, ConfigAlteration, ConfigResource, ControllerRequest, IncrementalAlterConfigs,
    TopicImage, tiering,
};
use chronik_types::{CollectBTree, TopicId, Uuid};
use futures_util::{StreamExt, stream};

use super::Context;

const READS_AT_ONCE: usize = 8;
const SUBMIT_TIMEOUT_MS: i32 = 10_000;

/// Runs until it is aborted. The uploads report a store that fails.
pub(super) async fn run(context: &Context) {
    let (node, mut ready) = (&context.node, BTreeMap::<TopicId, usize>::new());
    loop {
        tokio::time::sleep(context.tick()).await;
        let (image, store) = (node.image(), node.backup.facts.lock().store_id);
        let is_controller = node.controller.current_leader() == Some(node.config.node_id);
        let Some(store) = store.filter(|_| is_controller) else {
            ready.clear();
            continue;
        };
        let is_unmarked = |topic: &&TopicImage| {
            image.has_tiering(&topic.name) && image.tiering_store(&topic.name).is_none()
        };
        let topics: Vec<_> = image.topics().filter(is_unmarked).collect();
        let known = |topic: &&TopicImage| (topic.id, ready.get(&topic.id).copied().unwrap_or(0));
        ready = topics.iter().map(known).collect_btree();
        for topic in topics {
            let count = ready.entry(topic.id).or_default();
            *count += count_ready(context, topic, *count).await;
            if *count == topic.partition_count() {
                mark(context, topic, store).await;
            }
        }
    }
}

/// How many partitions in a row are ready, after the first `skipped`.
async fn count_ready(context: &Context, topic: &TopicImage, skipped: usize) -> usize {
    let ids = topic.partitions().skip(skipped).map(|(id, _)| id);
    let reads = ids.map(|id| context.archive.newest_manifest((topic.id, id)));
    let mut reads = stream::iter(reads.collect::<Vec<_>>()).buffered(READS_AT_ONCE);
    let mut count = 0;
    while let Some(Ok(Some(manifest))) = reads.next().await
        && !manifest.may_have_evicted
    {
        count += 1;
    }
    count
}

/// The next pass repeats a change that has failed.
async fn mark(context: &Context, topic: &TopicImage, store: Uuid) {
    // The change names the topic, which may have been deleted and created again meanwhile.
    if context.node.image().topic_by_id(topic.id).is_none() {
        return;
    }
    let set = AlterConfigOp::Set(Some(store.to_string()));
    let request = ControllerRequest::IncrementalAlterConfigs(IncrementalAlterConfigs {
        resources: vec![ConfigAlteration {
            resource: ConfigResource::Topic(topic.name.clone()),
            ops: vec![(tiering::STORE.to_owned(), set)],
            replace: false,
        }],
        validate_only: false,
    });
    let _ = Box::pin(context.node.submit(request, SUBMIT_TIMEOUT_MS)).await;
}
