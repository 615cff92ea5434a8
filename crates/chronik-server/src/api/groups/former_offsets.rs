//! Keeps the positions that a reset or a deletion takes from a group: in the trash, as an event, and in the audit log.
//!
//! Kafka has no request for a reset. A tool commits without being a member, and so does a consumer that assigns its own
//! partitions. Such a commit counts as a reset if it comes from Java's admin client or from Chronik's tools,
//! moves an offset back, or is for a group that has had members.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::MetadataImage;
use chronik_controller::trash::{AlterTrash, Entry, Item, KeptOffsets, OffsetsChange};
use chronik_coordinator::GroupPositions;
use chronik_io::task;
use chronik_protocol::Str;
use chronik_types::{Offset, PartitionId, TopicId};

use super::super::Context;
use crate::broker::trash::has_own_offsets;
use crate::metadata::change_log::names;

/// For this long, further commits of a client that is no admin tool are not kept.
const REPEATED_MS: i64 = 600_000;
/// How long the response waits for the trash, so that groups can be reset while there is no controller.
const WAIT_MAX: Duration = Duration::from_secs(2);
const TIMEOUT_MS: i32 = 30_000;
/// The most memory that the entries of one request may take.
const BYTES_MAX: usize = 2 << 20;

type Key = (TopicId, PartitionId);
pub(super) type NewOffsets = BTreeMap<Key, Offset>;

/// The positions of some groups before a change.
#[derive(Default)]
pub(super) struct FormerOffsets(Vec<(Str, GroupPositions)>);

impl FormerOffsets {
    pub(super) async fn read(context: &Context, groups: &[Str]) -> Self {
        if context.sees_trash() {
            return Self::default();
        }
        let node = &context.node;
        Self(node.groups.positions(&node.image(), groups).await)
    }

    /// Keeps the offsets that a commit from outside the group has changed, if it is a reset.
    pub(super) async fn keep_after_commit(self, context: &Context, new: NewOffsets) {
        let Some((group, former)) = self.0.first() else {
            return;
        };
        let image = context.node.image();
        let of_group = || {
            let kept = image
                .trash()
                .filter_map(|entry| Some((entry, entry.offsets()?)));
            kept.filter(|(_, kept)| kept.group == group.as_str())
        };
        let before = |key: &Key| former.offsets.get(key).map(|(offset, _)| *offset);
        let is_changed = |key: &Key| new.get(key).is_some_and(|new| before(key) != Some(*new));
        let client = context.client_id.as_deref().unwrap_or_default();
        let is_tool = client.starts_with("adminclient") || client.starts_with("chronik");
        let moves_back = new.iter().any(|(key, new)| before(key) > Some(*new));
        if !(is_tool || moves_back || former.has_protocol) {
            return;
        }
        let since = context.node.env.clock.wall().as_millis() - REPEATED_MS;
        let is_repeated = |(entry, kept): (&Entry, &KeptOffsets)| {
            entry.author.at.as_millis() > since
                && entry.author.user == context.principal.as_str()
                && kept.change == OffsetsChange::Reset
        };
        if !is_tool && of_group().any(is_repeated) {
            return;
        }
        let mut lost = self.lost(&image, OffsetsChange::Reset, |_, key| is_changed(key));
        // A committed offset of -1 means that the group has none, so an undo can also take back a first commit.
        for kept in lost.iter_mut().filter(|kept| !kept.is_share_group) {
            let first = new.keys().filter(|key| before(key).is_none());
            kept.offsets
                .extend(first.map(|key| (*key, (Offset::new(-1), String::new()))));
        }
        keep(context, lost).await;
    }

    /// Keeps the offsets for which `is_deleted` holds.
    pub(super) async fn keep_deleted(
        self,
        context: &Context,
        change: OffsetsChange,
        is_deleted: impl Fn(&str, &Key) -> bool,
    ) {
        let lost = self.lost(&context.node.image(), change, is_deleted);
        keep(context, lost).await;
    }

    fn lost(
        &self,
        image: &MetadataImage,
        change: OffsetsChange,
        is_lost: impl Fn(&str, &Key) -> bool,
    ) -> Vec<KeptOffsets> {
        let lost = self.0.iter().map(|(group, former)| {
            let mut offsets = former.offsets.clone();
            offsets.retain(|key, _| is_lost(group, key) && has_own_offsets(image, key.0));
            KeptOffsets {
                group: group.to_string(),
                is_share_group: former.is_share_group,
                change,
                offsets,
            }
        });
        lost.filter(|kept| !kept.offsets.is_empty()).collect()
    }
}

async fn keep(context: &Context, lost: Vec<KeptOffsets>) {
    lost.iter().for_each(|kept| log(context, kept));
    let Some(author) = context.author().filter(|_| !lost.is_empty()) else {
        return;
    };
    let entries = lost.into_iter().map(|kept| Entry {
        id: context.node.env.rng.uuid(),
        author: author.clone(),
        item: Item::Offsets(kept),
    });
    let mut bytes = 0;
    let fitting = entries.filter(|entry| {
        bytes += entry.bytes();
        bytes <= BYTES_MAX
    });
    let request = AlterTrash::Add(fitting.collect());
    let node = Arc::clone(&context.node);
    let stored = task::detached(async move { node.submit(request, TIMEOUT_MS).await });
    // If this fails, the event still has the offsets.
    let _ = tokio::time::timeout(WAIT_MAX, stored).await;
}

fn log(context: &Context, kept: &KeptOffsets) {
    let image = context.node.image();
    let offsets = kept
        .offsets
        .iter()
        .filter_map(|((topic, id), (offset, _))| {
            let topic =
                context.visible_topic(&image, super::super::access::TopicKey::Id(topic.get()))?;
            Some(format!("{}-{id}={offset}", topic.name))
        });
    let offsets: Vec<String> = offsets.collect();
    let former_offsets = names(&offsets.iter().map(String::as_str).collect::<Vec<_>>());
    let group = kept.group.as_str();
    let user = context.principal.as_str();
    let client = context.client_id.as_deref();
    if kept.change != OffsetsChange::Reset {
        return tracing::info!(
            event = "offsets_deleted",
            group,
            user,
            client,
            former_offsets,
            "a group's offsets were deleted"
        );
    }
    if !kept.is_share_group {
        context.audit_change(&format!("reset offsets of group {group}"), Ok(()));
    }
    tracing::info!(
        event = "offsets_reset",
        group,
        user,
        client,
        former_offsets,
        "a group's offsets were reset"
    );
}
