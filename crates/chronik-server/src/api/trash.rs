//! DescribeTrash and AlterTrash: v0, Chronik extensions. They list, undo and purge the changes in the trash.
//!
//! Behaviour: a client has a change only if its user made it and may still make it, or has Alter on the cluster. The
//! next owner of a name therefore learns nothing of a deleted topic.

use std::ops::RangeInclusive;

use chronik_client::trash::{FormerOffsets, MergeProgress, Trash, TrashEntry, TrashKind};
use chronik_controller::acl::{AclOperation, Resource};
use chronik_controller::trash::{self as stored, Entry, Item, KeptOffsets, Merge, Phase, Scope};
use chronik_controller::{ApiError, ItemResult, MetadataImage};
use chronik_protocol::generated::{
    AlterTrashRequest, AlterTrashResponse, DescribeTrashRequest, DescribeTrashResponse,
};
use chronik_types::{ChronikVersion, ErrorCode, LogIndex, TopicId, Uuid};

use super::{Access, Context, Handled, Handler, message};
use crate::broker::trash::{ROOM_PERCENT, change, compaction_warning, subject, visible_name};

const TIMEOUT_MS: i32 = 20_000;

pub(super) struct DescribeTrash;

impl Handler for DescribeTrash {
    type Request = DescribeTrashRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Self::Request> = Access::IN_HANDLER;

    async fn handle(context: Context, request: Self::Request) -> Handled<DescribeTrashResponse> {
        context.node.wait_for_read_barrier().await;
        let trash = Box::pin(describe(&context, request.with_offsets_of)).await;
        let report = serde_json::to_vec(&trash).expect("the report has no map with other keys");
        DescribeTrashResponse {
            report: report.into(),
            ..DescribeTrashResponse::default()
        }
        .into()
    }
}

pub(super) struct AlterTrash;

impl Handler for AlterTrash {
    type Request = AlterTrashRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Self::Request> = Access::IN_HANDLER;

    async fn handle(context: Context, request: Self::Request) -> Handled<AlterTrashResponse> {
        let error = Box::pin(alter(&context, request)).await.err();
        AlterTrashResponse {
            error_code: error.as_ref().map_or(0, |error| error.code.code()),
            error_message: error.and_then(|error| message(error.message)),
        }
        .into()
    }
}

fn is_clients(context: &Context, image: &MetadataImage, entry: &Entry) -> bool {
    use AclOperation::{Alter, AlterConfigs, Delete, Read};
    let may = |operation, resource| context.may(operation, resource);
    let name = subject(image, entry);
    let topic = Resource::topic(&name);
    let may_still = || match &entry.item {
        Item::Topic(_) => may(Delete, topic) || may(Delete, Resource::CLUSTER),
        Item::Offsets(_) => {
            may(Read, Resource::group(&name)) || may(Delete, Resource::group(&name))
        }
        Item::Records(kept) => match kept.scope {
            Scope::Topic(_) if kept.settings.is_empty() => may(Delete, topic),
            Scope::Topic(_) => may(AlterConfigs, topic),
            Scope::Node(_) | Scope::Cluster => may(AlterConfigs, Resource::CLUSTER),
        },
    };
    may(Alter, Resource::CLUSTER)
        || (entry.author.user == context.principal.as_str() && may_still())
}

async fn describe(context: &Context, with_offsets_of: Uuid) -> Trash {
    let node = &context.node;
    let image = node.image();
    let kept = node.trash_time().unwrap_or_default();
    let kept_ms = i64::try_from(kept.as_millis()).unwrap_or(i64::MAX);
    let is_listed = |entry: &&Entry| {
        let is_gone = match &entry.item {
            Item::Topic(kept) => {
                kept.merge.is_none() && image.is_merged_away(TopicId::new(entry.id))
            }
            Item::Records(kept) => {
                kept.is_purged || matches!(kept.scope, Scope::Topic(id) if image.is_trashed(id))
            }
            Item::Offsets(_) => false,
        };
        !is_gone && is_clients(context, &image, entry) && !node.is_harmless(&image, entry)
    };
    let entries = image.trash().filter(is_listed).map(|entry| TrashEntry {
        id: entry.id.to_string(),
        kind: kind(entry),
        name: subject(&image, entry),
        change: change(&image, entry),
        user: entry.author.user.clone(),
        at_ms: entry.author.at.as_millis(),
        expires_ms: entry.author.at.as_millis().saturating_add(kept_ms),
        is_name_in_use: matches!(&entry.item, Item::Topic(kept) if context.is_name_taken(&image, &kept.name)),
        warning: compaction_warning(&image, entry),
        merge: image.merge_of(TopicId::new(entry.id)).map(|merge| progress(context, merge)),
        offsets: entry
            .offsets()
            .filter(|_| entry.id == with_offsets_of)
            .map(|kept| offsets(&image, kept)),
    });
    let mut entries: Vec<_> = entries.collect();
    entries.sort_by_key(|entry| std::cmp::Reverse(entry.at_ms));
    Trash {
        kept_ms: kept_ms.unsigned_abs(),
        obstacle: obstacle(context, &image).await,
        metadata_index: image.applied().map_or(0, LogIndex::get),
        entries,
    }
}

async fn obstacle(context: &Context, image: &MetadataImage) -> Option<String> {
    let node = &context.node;
    let id = node.config.node_id;
    Some(if !image.has_level(ChronikVersion::SafeDefaults) {
        "the cluster has no trash until its upgrade is finished".to_owned()
    } else if node.trash_time().is_none() {
        "chronik.trash.ms is 0".to_owned()
    } else if node.disk_room().await.excess() > 0 {
        format!("the disk of node {id} is more than {ROOM_PERCENT} % full")
    } else if node.partition_room(image).excess() > 0 {
        format!("node {id} has more than {ROOM_PERCENT} % of the partitions that it may have")
    } else {
        return None;
    })
}

fn kind(entry: &Entry) -> TrashKind {
    match &entry.item {
        Item::Topic(_) => TrashKind::Topic,
        Item::Offsets(_) => TrashKind::Group,
        Item::Records(kept) if kept.settings.is_empty() => TrashKind::Trim,
        Item::Records(kept) => match kept.scope {
            Scope::Topic(_) => TrashKind::TopicSettings,
            Scope::Node(_) | Scope::Cluster => TrashKind::Defaults,
        },
    }
}

fn progress(context: &Context, merge: &Merge) -> MergeProgress {
    let step = match merge.phase {
        Phase::Copying if merge.targets.is_empty() => {
            "waiting for the deleted topic's leaders and transactions"
        }
        Phase::Copying => "copying the newer records",
        Phase::Paused => "pausing the producers for the last records",
        Phase::Rejoining | Phase::RejoiningAgain => "giving the groups their offsets",
        Phase::Done => "done",
        Phase::CatchingUp => "letting groups finish the older records",
    };
    let old_ends = merge.targets.first().into_iter().flatten();
    let is_shown = |group: &&String| {
        merge.phase != Phase::Rejoining
            && context.may(AclOperation::Describe, Resource::group(group))
    };
    MergeProgress {
        step: step.to_owned(),
        newer_from: old_ends.map(|end| end.get()).collect(),
        lagging_groups: merge.lagging.iter().filter(is_shown).cloned().collect(),
    }
}

fn offsets(image: &MetadataImage, kept: &KeptOffsets) -> FormerOffsets {
    let mut former = FormerOffsets {
        is_share_group: kept.is_share_group,
        offsets: Vec::new(),
        deleted_topics: Vec::new(),
    };
    for ((topic, partition), (offset, metadata)) in &kept.offsets {
        let Some(name) = visible_name(image, *topic).map(str::to_owned) else {
            continue;
        };
        if image.is_trashed(*topic) {
            former.deleted_topics.push(name);
        } else {
            former
                .offsets
                .push((name, partition.get(), offset.get(), metadata.clone()));
        }
    }
    former.deleted_topics.dedup();
    former
}

async fn alter(context: &Context, request: AlterTrashRequest) -> ItemResult<()> {
    let node = &context.node;
    node.wait_for_read_barrier().await;
    let image = node.image();
    let is_undo = !request.undo.is_zero();
    let ids = if is_undo {
        vec![request.undo]
    } else {
        request.purge
    };
    let entries = ids.iter().filter_map(|id| image.trash_entry(*id));
    let entries: Vec<_> = entries
        .filter(|entry| is_clients(context, &image, entry))
        .collect();
    if entries.is_empty() && !is_undo {
        return Ok(());
    }
    let Some(first) = entries.first() else {
        let text = "The change is not in the trash, or is not this user's.";
        return Err(ApiError::new(ErrorCode::ResourceNotFound, text));
    };
    let change_of_trash = if is_undo {
        // If the retention has since been raised beyond the former one, the former one would delete records.
        let keeps_settings = node.shortened_topics(&image, first).next().is_none();
        stored::AlterTrash::Undo(first.id, keeps_settings)
    } else {
        stored::AlterTrash::Purge(entries.iter().map(|entry| entry.id).collect())
    };
    let result = node.submit(change_of_trash, TIMEOUT_MS).await.flatten();
    let verb = if is_undo { "undo" } else { "purge" };
    let user = context.principal.as_str();
    for entry in entries {
        let name = subject(&image, entry);
        let change = change(&image, entry);
        let outcome = result.as_ref().copied().map_err(|error| error.code);
        context.audit_change(&format!("{verb} {name}: {change}"), outcome);
        match outcome {
            Ok(()) if is_undo => tracing::info!(
                event = "trash_undone",
                name,
                change,
                user,
                "a change is undone"
            ),
            Ok(()) => crate::broker::trash::log_purge(&image, entry, user),
            Err(_) => {}
        }
    }
    result
}
