//! EraseTableRows: v0, a Chronik extension. Makes a table's writer remove the rows that have the given keys.
//!
//! Behaviour: the request needs Delete on the topic, and does not wait for the erasure to finish. The client repeats
//! the request with the same erasure id until the erasure is done, even if the table's writer changes. A response that
//! reports erased rows is sent only after the erasure is recorded in `chronik.table.erasures`. NOT_LEADER_OR_FOLLOWER
//! means that this node does not write the table.

use std::ops::RangeInclusive;

use chronik_controller::acl::{AclOperation, Resource};
use chronik_controller::table::{ERASED_BYTES_MAX, ERASED_KEYS_MAX, ERASURES, Erasures};
use chronik_controller::{
    AlterConfigOp, ApiError, ConfigAlteration, ConfigResource, IncrementalAlterConfigs,
};
use chronik_protocol::generated::{
    EraseTableRowsRequest as Request, EraseTableRowsResponse as Response,
};
use chronik_types::ErrorCode;
use chronik_types::words::counted;

use super::{Access, Context, Handled, Handler, message};

const TIMEOUT_MS: i32 = 10_000;

pub(super) struct EraseTableRows;

impl Handler for EraseTableRows {
    type Request = Request;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Request> = Access::IN_HANDLER;

    async fn handle(context: Context, request: Request) -> Handled<Response> {
        let failed = |error: ApiError| Response {
            error_code: error.code.code(),
            error_message: message(error.message),
            ..Response::default()
        };
        let erased = async {
            let response = erase(&context, &request)?;
            if !request.validate_only && response.matching_files > 0 {
                note_erasure(&context, &request).await?;
            }
            Ok(response)
        };
        Box::pin(erased).await.unwrap_or_else(failed).into()
    }
}

fn erase(context: &Context, request: &Request) -> Result<Response, ApiError> {
    context
        .authorize(AclOperation::Delete, Resource::topic(&request.topic))
        .map_err(ApiError::bare)?;
    let bytes: usize = request.keys.iter().map(|erased| erased.key.len()).sum();
    if !(1..=ERASED_KEYS_MAX).contains(&request.keys.len()) || bytes > ERASED_BYTES_MAX {
        return Err(ApiError::new(
            ErrorCode::InvalidRequest,
            format!(
                "an erasure takes 1 to {ERASED_KEYS_MAX} keys, of at most {ERASED_BYTES_MAX} bytes together"
            ),
        ));
    }
    let response = context
        .node
        .tables
        .engine
        .as_ref()
        .and_then(|engine| engine.erase(request));
    let response = response.ok_or_else(|| ApiError::bare(ErrorCode::NotLeaderOrFollower))?;
    if response.is_new && !request.validate_only {
        context.audit_change(
            &format!(
                "erase {} from table {}",
                counted(request.keys.len(), "key"),
                request.topic
            ),
            Ok(()),
        );
    }
    Ok(response)
}

/// Records the erasure in the topic's configuration. Without this record, the erased rows could reappear if the topic
/// were later written to a new table, such as one in another store or with another name.
async fn note_erasure(context: &Context, request: &Request) -> Result<(), ApiError> {
    let image = context.node.image();
    let Some(topic) = context.deletable_topic(&image, &request.topic) else {
        return Ok(());
    };
    let resource = ConfigResource::Topic(topic.name.clone());
    let mut erasures = Erasures::parse(image.config(&resource, ERASURES).unwrap_or_default());
    let id = Some(request.erasure_id.to_string());
    let is_noted = erasures.0.insert(topic.name.to_string(), id.clone()) == Some(id);
    if is_noted {
        return Ok(());
    }
    let alteration = ConfigAlteration {
        resource,
        ops: vec![(
            ERASURES.to_owned(),
            AlterConfigOp::Set(Some(erasures.encode())),
        )],
        replace: false,
    };
    let request = IncrementalAlterConfigs {
        author: None,
        resources: vec![alteration],
        validate_only: false,
    };
    let results = context.node.submit(request, TIMEOUT_MS).await?;
    results.into_iter().try_for_each(|(_, result)| result)
}
