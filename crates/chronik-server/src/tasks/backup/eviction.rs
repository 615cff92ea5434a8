//! Moves the log start of the tiered partitions that this node leads, and frees the segments of all replicas.
//!
//! ```text
//! due ─► ask the upload for a manifest ─► wait ─► check the store and the chunks ─► confirm the leadership ─► evict
//! ```
//! Keeps I20: a leader evicts only below the end of a manifest that it has stored, and only if it still led
//! afterwards, so that every later leader continues that manifest.

mod pressure;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_remote::{ArchiveError, Manifest, Place};
use chronik_types::{Instant, NodeId, Offset, Uuid};
use chronik_variants::BrokenVariant;
use futures_util::{StreamExt, stream};

use self::pressure::Pressure;
use super::Context;
use super::claims::{Claim, Request};
use crate::metadata::quorum::UNHEARD_MAX;
use crate::replica::partition::other_store;
use crate::tasks::retention;

/// Of one partition in one pass, so that a long backlog is evicted step by step.
const PAGES_MAX: usize = 4;
const REQUESTS_AT_ONCE: usize = 8;
/// A smaller log is not worth a manifest, however full the disk is.
const PRESSURE_BYTES_MIN: u64 = 1 << 20;

/// A partition's claim, with a manifest that has waited long enough, and the offset up to which records should go.
struct Due {
    claim: Claim,
    manifest: Arc<Manifest>,
    end: Offset,
}

/// Runs until it is aborted. It makes no request, so a store that hangs does not hold it up.
pub(super) async fn free_segments(context: &Context) {
    let node = &context.node;
    loop {
        tokio::time::sleep(context.tick()).await;
        let mut tiered = node.replicas.all();
        tiered.retain(|partition| partition.store().is_some());
        retention::apply_all(node, tiered).await;
        if let Some(reader) = node.replicas.replication().tier.reader() {
            reader.cache.lock().expire(node.env.clock.now());
        }
    }
}

/// Runs until it is aborted.
pub(super) async fn run(context: &Context) {
    let (node, mut evictor) = (&context.node, Evictor::default());
    loop {
        tokio::time::sleep(context.tick()).await;
        let due = evictor.find_due(context).await;
        let error = match due.is_empty() {
            true => None,
            false => Box::pin(evict(context, due)).await.err(),
        };
        let before = std::mem::replace(&mut node.backup.facts.lock().eviction_error, error.clone());
        if let Some(error) = error {
            if before.is_none() {
                tracing::warn!(event = "remote_eviction_failed", %error, "cannot evict the records of tiered topics; retrying");
            }
            tokio::time::sleep(context.retry_pause()).await;
        }
    }
}

#[derive(Default)]
struct Evictor {
    /// The manifests that wait, each with the time of its upload's beginning and its own. A later manifest does
    /// not replace one, or a busy partition would wait for ever.
    waiting: BTreeMap<Place, (Instant, Arc<Manifest>, Instant)>,
    pressure: Pressure,
}

fn replicas(context: &Context, (topic, id): Place) -> Vec<NodeId> {
    let image = context.node.image();
    let state = image.topic_by_id(topic).and_then(|it| it.partition(id));
    state.map(|it| it.replicas.clone()).unwrap_or_default()
}

impl Evictor {
    async fn find_due(&mut self, context: &Context) -> Vec<Due> {
        let (clock, claims) = (&context.node.env.clock, &context.claims);
        let places = claims.places(|claim| claim.partition.store().is_some());
        let mut waited = std::mem::take(&mut self.waiting);
        if places.is_empty() {
            return Vec::new();
        }
        let filling = Box::pin(self.pressure.filling_nodes(&context.node)).await;
        // Without a trusted clock no record is too old.
        let (wall, mut due) = (clock.trusted_wall().unwrap_or_default(), Vec::new());
        for claim in places
            .into_iter()
            .filter_map(|it| claims.with(it, |it| it.clone()))
        {
            let (partition, place) = (&claim.partition, claim.partition.key());
            let Ok(positions) = partition.positions(None) else {
                continue;
            };
            let is_short = partition.size_bytes() >= PRESSURE_BYTES_MIN
                && !filling.is_empty()
                && (replicas(context, place).iter()).any(|node| filling.contains(node));
            let evictable = partition.evictable(wall, is_short);
            let end = evictable.unwrap_or(positions.log_start);
            let end = end.min(positions.stable.last_stable_offset);
            let trim = partition.unapplied_trim();
            let published = claim.published.clone();
            let lacks = |manifest: &Manifest| {
                manifest.end() < end || trim.is_some_and(|start| manifest.log_start < start)
            };
            let helps = |manifest: &Manifest| {
                manifest.end().min(end) > positions.log_start
                    || trim.is_some_and(|start| manifest.log_start >= start)
                    || manifest.log_start.min(positions.high_watermark) > positions.log_start
            };
            let earlier = waited.remove(&place).filter(|it| it.0 == claim.since.1);
            let earlier = earlier.map(|(_, manifest, at)| (manifest, at));
            let chosen = [earlier.filter(|_| published.is_some()), published.clone()];
            let chosen = chosen.into_iter().flatten().find(|it| helps(&it.0));
            let is_wanted = end > positions.log_start || trim.is_some();
            let is_awaited = is_wanted && published.is_none_or(|it| lacks(&it.0));
            let is_ripe = |at: Instant| clock.now() >= at + UNHEARD_MAX;
            // A manifest that waits is evicted first, which bounds the number of small chunks.
            let is_held = chosen.as_ref().is_some_and(|it| !is_ripe(it.1));
            claims.with(place, |claim| claim.is_awaited = is_awaited && !is_held);
            match chosen {
                // A controller that is cut off still responds for this long.
                Some((manifest, at)) if is_ripe(at) => due.push(Due {
                    claim,
                    manifest,
                    end,
                }),
                Some((manifest, at)) => {
                    self.waiting.insert(place, (claim.since.1, manifest, at));
                }
                None => {}
            }
        }
        due
    }
}

/// A partition that fails does not stop the others.
async fn evict(context: &Context, due: Vec<Due>) -> Result<(), String> {
    let (archive, failed) = (&context.archive, |error: ArchiveError| error.to_string());
    let (ids, nodes) = tokio::join!(archive.store_ids(), archive.nodes());
    let store = (ids.map_err(failed)?, nodes.map_err(failed)?);
    let checks: Vec<_> = due.iter().map(|due| check(context, due, &store)).collect();
    let ends: Vec<_> = stream::iter(checks)
        .buffered(REQUESTS_AT_ONCE)
        .collect()
        .await;
    if ends.iter().any(Result::is_ok) && !context.node.confirm_metadata().await {
        return Ok(());
    }
    let mut outcome = Ok(());
    for (due, end) in due.iter().zip(ends) {
        let (partition, since) = (&due.claim.partition, due.claim.since);
        let is_same = |claim: &mut Claim| claim.since == since && claim.published.is_some();
        let is_valid = context.claims.with(partition.key(), is_same) == Some(true)
            && partition.led_since() == Some(since.0)
            && partition.store().is_some();
        match end {
            Ok(end) if is_valid => partition.evict(due.manifest.log_start, end),
            Ok(_) => {}
            Err(error) => outcome = Err(format!("{}: {error}", partition.name())),
        }
    }
    outcome
}

/// The offset up to which records can go: they are deleted, or in chunks that are in a store that every replica sees.
async fn check(
    context: &Context,
    due: &Due,
    (ids, nodes): &(BTreeSet<Uuid>, BTreeSet<NodeId>),
) -> Result<Offset, String> {
    let (partition, archive) = (&due.claim.partition, &context.archive);
    let (place, failed) = (partition.key(), |error: ArchiveError| error.to_string());
    if let Some(id) = partition.store().filter(|id| !ids.contains(id)) {
        return Err(other_store(id));
    }
    let from = partition
        .log_offsets()
        .log_start
        .max(due.manifest.log_start);
    if due.end <= from {
        return Ok(from);
    }
    // Deleted records go whatever keeps the others.
    let deletes = (partition.unapplied_trim()).is_some_and(|start| due.manifest.log_start >= start);
    let stop_at = |end, reason| (deletes || end > from).then_some(end).ok_or(reason);
    if let Some(node) = (replicas(context, place).iter()).find(|node| !nodes.contains(node)) {
        let reason = format!(
            "its replica on node {node} has written nothing to this store; give all nodes the same chronik.remote.url"
        );
        return stop_at(from, reason);
    }
    let mut wanted = Manifest::clone(&due.manifest);
    wanted.pages.retain(|it| it.end > from && it.base < due.end);
    if wanted.pages.len() > PAGES_MAX {
        wanted.pages.truncate(PAGES_MAX);
        wanted.chunks.clear();
    }
    let mut chunks = archive.chunks(place, &wanted, from).await.map_err(failed)?;
    chunks.retain(|chunk| chunk.base < due.end);
    let reads: Vec<_> = chunks
        .iter()
        .map(|it| archive.has_chunk(place, it))
        .collect();
    let (mut reads, mut end) = (stream::iter(reads).buffered(REQUESTS_AT_ONCE), from);
    for chunk in &chunks {
        if reads.next().await.transpose().map_err(failed)? != Some(true) {
            let repair = Some(Request::Repair(chunk.base));
            (context.claims).with(place, |claim| claim.request = repair);
            return stop_at(
                end,
                format!("the chunk with offset {} is missing", chunk.base),
            );
        }
        end = chunk.end.min(due.end);
    }
    match BrokenVariant::EvictsBeyondManifest.is_active() {
        true => Ok(due.end),
        false => Ok(end),
    }
}
