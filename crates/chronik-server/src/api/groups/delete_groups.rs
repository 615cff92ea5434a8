//! DeleteGroups: v0-v3. Deletes groups that have no members, and also deletes their offsets.
//!
//! Version notes: v3 adds error messages.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_coordinator::Request;
use chronik_protocol::Str;
use chronik_protocol::generated::delete_groups_response::DeletableGroupResult;
use chronik_protocol::generated::{DeleteGroupsRequest, DeleteGroupsResponse};
use chronik_types::ErrorCode;

use super::super::{Access, Context, Handled, Handler};
use super::former_offsets::FormerOffsets;
use super::{GroupsByShard, expect_reply, group_by_shard};
use crate::metadata::change_log::names;
use chronik_controller::trash::OffsetsChange;
use chronik_types::CollectBTree;

pub(in crate::api) struct DeleteGroups;

impl Handler for DeleteGroups {
    type Request = DeleteGroupsRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=3;
    const ACCESS: Access<DeleteGroupsRequest> = Access::groups(AclOperation::Delete);

    async fn handle(
        context: Context,
        request: DeleteGroupsRequest,
    ) -> Handled<DeleteGroupsResponse> {
        let GroupsByShard { by_shard, rejected } = group_by_shard(&context, &request.groups_names);
        let rejected = rejected
            .into_iter()
            .map(|(group, code)| failed(group, code));
        let mut results: Vec<DeletableGroupResult> = rejected.collect();
        let allowed: Vec<Str> = by_shard.values().flatten().cloned().collect();
        let former = FormerOffsets::read(&context, &allowed).await;
        for (shard, groups) in by_shard {
            let requested = Request::DeleteGroups(groups.clone());
            match context.node.groups.submit_to_shard(shard, requested).await {
                Ok(reply) => results.extend(expect_reply!(reply, DeleteGroups)),
                Err(code) => results.extend(groups.into_iter().map(|group| failed(group, code))),
            }
        }
        log_deleted(&context, &results);
        let deleted = results.iter().filter(|result| result.error_code == 0);
        let deleted: BTreeSet<&str> = deleted
            .map(|result| result.group_id.as_str())
            .collect_btree();
        let change = OffsetsChange::GroupDeleted;
        Box::pin(former.keep_deleted(&context, change, |group, _| deleted.contains(group))).await;
        DeleteGroupsResponse {
            results,
            ..DeleteGroupsResponse::default()
        }
        .into()
    }
}

/// Audits each deleted group, and logs one line for all of them.
fn log_deleted(context: &Context, results: &[DeletableGroupResult]) {
    let deleted = results.iter().filter(|result| result.error_code == 0);
    let deleted: Vec<&str> = deleted.map(|result| result.group_id.as_str()).collect();
    for group in &deleted {
        context.audit_change(&format!("delete group {group}"), Ok(()));
    }
    if !deleted.is_empty() {
        tracing::info!(
            event = "group_deleted",
            groups = names(&deleted),
            client = context.client_id.as_deref(),
            peer = %context.connection.peer,
            "consumer groups deleted"
        );
    }
}

fn failed(group_id: Str, code: ErrorCode) -> DeletableGroupResult {
    DeletableGroupResult {
        group_id,
        error_code: code.code(),
        error_message: None,
    }
}
