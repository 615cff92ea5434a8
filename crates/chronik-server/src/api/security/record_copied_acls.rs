//! RecordCopiedAcls: v0, a Chronik extension. Stores the checksums of the ACLs that a migration has copied from another
//! cluster, and returns them.
//!
//! Behaviour: a request without checksums changes nothing.

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_controller::{ApiError, IncrementalAlterConfigs, ItemResult, copied_acls};
use chronik_protocol::generated::{
    RecordCopiedAclsRequest as Request, RecordCopiedAclsResponse as Response,
};
use chronik_types::{ChronikVersion, ErrorCode};

use super::super::config_resource::invalid;
use super::super::{Access, Context, Handled, Handler, message};

const TIMEOUT_MS: i32 = 20_000;
/// As many as a cluster has ACLs at most.
const CHECKSUMS_MAX: usize = 100_000;
const CLUSTER_ID_BYTES_MAX: usize = 255;

pub(in crate::api) struct RecordCopiedAcls;

impl Handler for RecordCopiedAcls {
    type Request = Request;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Request> =
        Access::cluster(AclOperation::Alter, |_, _, error| failed(error));

    async fn handle(context: Context, request: Request) -> Handled<Response> {
        let recorded = Box::pin(record(&context, &request)).await;
        let response = |checksums| Response {
            checksums,
            ..Response::default()
        };
        recorded.map_or_else(failed, response).into()
    }
}

async fn record(context: &Context, request: &Request) -> ItemResult<Vec<i64>> {
    let node = &context.node;
    let source = request.source_cluster_id.as_str();
    if node
        .image()
        .running_node_without(ChronikVersion::SafeDefaults)
        .is_some()
    {
        return Err(ApiError::bare(ErrorCode::UnsupportedVersion));
    }
    if let Some(checksums) = &request.checksums {
        if checksums.len() > CHECKSUMS_MAX || source.len() > CLUSTER_ID_BYTES_MAX {
            return Err(invalid(
                "The request has too many checksums, or its cluster id is too long.",
            ));
        }
        let request = IncrementalAlterConfigs {
            author: None,
            resources: vec![copied_acls::replacement(source, checksums)],
            validate_only: false,
        };
        for (_, result) in node.submit(request, TIMEOUT_MS).await? {
            result?;
        }
    } else if !node.confirm_metadata().await {
        return Err(ApiError::bare(ErrorCode::RequestTimedOut));
    }
    Ok(copied_acls::stored(&node.image(), source))
}

fn failed(error: ApiError) -> Response {
    Response {
        error_code: error.code.code(),
        error_message: message(error.message),
        checksums: Vec::new(),
    }
}
