//! FlushBackup: v0, a Chronik extension. Immediately uploads this node's records to the backup, and waits for the
//! upload. The request covers either the named topics or all topics.
//!
//! Behaviour: flushing all topics needs Describe on the cluster. Named topics are flushed only if the client may delete
//! or configure them. After REQUEST_TIMED_OUT the upload continues. KAFKA_STORAGE_ERROR means that waiting longer would
//! not help.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use chronik_controller::acl::{AclOperation, Resource};
use chronik_protocol::generated::{FlushBackupRequest as Request, FlushBackupResponse as Response};
use chronik_types::{CollectBTree, ErrorCode};

use super::{Access, Context, Handled, Handler, message};
use crate::remote::Unflushed;

const WAIT_MAX: Duration = Duration::from_secs(60);

pub(super) struct FlushBackup;

impl Handler for FlushBackup {
    type Request = Request;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Request> = Access::IN_HANDLER;

    async fn handle(context: Context, request: Request) -> Handled<Response> {
        if request.topics.is_none()
            && let Err(code) = context.authorize(AclOperation::Describe, Resource::CLUSTER)
        {
            return Response {
                error_code: code.code(),
                ..Response::default()
            }
            .into();
        }
        let remote = &context.node.remote;
        let image = context.node.image();
        if !remote.has_store() {
            return Response::default().into();
        }
        let topics: Option<BTreeSet<_>> = request.topics.as_ref().map(|names| {
            let topics = names
                .iter()
                .filter_map(|name| context.deletable_topic(&image, name));
            topics.map(|topic| topic.id).collect_btree()
        });
        let limit = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
        let (code, text) = match Box::pin(remote.flush(topics.as_ref(), limit.min(WAIT_MAX))).await
        {
            Ok(()) => (ErrorCode::None, None),
            Err(Unflushed::TimedOut(text)) => (ErrorCode::RequestTimedOut, Some(text)),
            Err(Unflushed::Failed(text)) => (ErrorCode::KafkaStorageError, Some(text)),
        };
        Response {
            error_code: code.code(),
            error_message: message(text),
            has_store: true,
        }
        .into()
    }
}
