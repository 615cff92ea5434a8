//! RecordAppliedFiles: v0, a Chronik extension. Records the items that were declared in `chronik.apply` files, so that
//! a node does not apply them again when it next starts.
//!
//! Behaviour: a request without items records nothing, and only returns the salt for password digests. The salt is
//! empty if no node has `chronik.apply`. Recording an item needs Alter on the cluster, because a starting node skips
//! recorded items. Without that check, a client could make a node skip a DENY ACL.

use std::ops::RangeInclusive;

use chronik_config::name::APPLY;
use chronik_controller::acl::{AclOperation, Resource};
use chronik_controller::applied_files::{AppliedFiles, Author, Items, is_valid};
use chronik_controller::{ApiError, IncrementalAlterConfigs};
use chronik_protocol::generated::{
    RecordAppliedFilesRequest as Request, RecordAppliedFilesResponse as Response,
};
use chronik_types::{CollectBTree, ErrorCode, NodeId};

use super::config_resource::invalid;
use super::{Access, Context, Handled, Handler, message};

const TIMEOUT_MS: i32 = 20_000;

pub(super) struct RecordAppliedFiles;

impl Handler for RecordAppliedFiles {
    type Request = Request;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Request> = Access::IN_HANDLER;

    async fn handle(context: Context, request: Request) -> Handled<Response> {
        let mut response = Response::default();
        match Box::pin(record(&context, &request)).await {
            Ok(salt) => response.salt = salt.into(),
            Err(error) => {
                (response.error_code, response.error_message) =
                    (error.code.code(), message(error.message))
            }
        }
        response.into()
    }
}

async fn record(context: &Context, request: &Request) -> Result<String, ApiError> {
    let node = &context.node;
    let is_in_use = AppliedFiles(&node.image()).exist()
        || AppliedFiles(&node.image()).are_being_restored()
        || !node.config.text(APPLY).is_empty();
    if request.items.is_empty() && !(request.is_restore && is_in_use) {
        return Ok(if is_in_use {
            AppliedFiles(&node.image()).salt()
        } else {
            String::new()
        });
    }
    context
        .authorize(AclOperation::Alter, Resource::CLUSTER)
        .map_err(ApiError::bare)?;
    if !request
        .items
        .iter()
        .all(|item| is_valid(&item.key, &item.value))
    {
        return Err(invalid("An item is empty or too long."));
    }
    if !node.confirm_metadata().await {
        return Err(ApiError::bare(ErrorCode::RequestTimedOut));
    }
    let author = match request.node_id {
        _ if request.is_restore => Author::Restore,
        ..0 => Author::Command,
        id => Author::Node(NodeId::new(id)),
    };
    let items: Items = request
        .items
        .iter()
        .map(|item| (item.key.to_string(), item.value.to_string()))
        .collect_btree();
    let image = node.image();
    let alterations =
        chronik_io::task::blocking(move || AppliedFiles(&image).alterations(author, &items)).await;
    for alteration in alterations {
        let request = IncrementalAlterConfigs {
            author: None,
            resources: vec![alteration],
            validate_only: false,
        };
        for (_, result) in node.submit(request, TIMEOUT_MS).await? {
            result?;
        }
    }
    Ok(AppliedFiles(&node.image()).salt())
}
