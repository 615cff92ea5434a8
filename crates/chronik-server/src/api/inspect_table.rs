//! InspectTable: v0, a Chronik extension. Describes a topic's table as it is in the store, even if the table is turned
//! off.
//!
//! Behaviour: any node serves the request. The client needs Describe on the topic. The columns are listed only if the
//! client also has Read on the topic.

use std::ops::RangeInclusive;

use chronik_controller::acl::{AclOperation, Resource};
use chronik_protocol::generated::{
    InspectTableRequest as Request, InspectTableResponse as Response,
};
use chronik_types::ErrorCode;

use super::access::TopicKey;
use super::{Access, Context, Handled, Handler, message};

pub(super) struct InspectTable;

impl Handler for InspectTable {
    type Request = Request;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Request> = Access::IN_HANDLER;

    async fn handle(context: Context, request: Request) -> Handled<Response> {
        let failed = |code: ErrorCode, text| {
            Response {
                error_code: code.code(),
                error_message: message(text),
                ..Response::default()
            }
            .into()
        };
        let topic = Resource::topic(&request.topic);
        if let Err(code) = context.authorize(AclOperation::Describe, topic) {
            return failed(code, None);
        }
        // Accept only the name of an existing topic, because the name is used as a path in the store.
        if context
            .visible_topic(&context.node.image(), TopicKey::Name(&request.topic))
            .is_none()
        {
            return failed(ErrorCode::UnknownTopicOrPartition, None);
        }
        let Some(engine) = &context.node.tables.engine else {
            return failed(
                ErrorCode::InvalidConfig,
                Some("the node has no chronik.table.url".to_owned()),
            );
        };
        match engine
            .inspect(
                &request.topic,
                Some(request.before_ms).filter(|time| *time >= 0),
            )
            .await
        {
            Ok(response) if context.may(AclOperation::Read, topic) => response.into(),
            Ok(response) => Response {
                columns: Vec::new(),
                ..response
            }
            .into(),
            // Use an error that clients do not retry, because the node has already waited for the store.
            Err(reason) => failed(ErrorCode::UnknownServerError, Some(reason.to_string())),
        }
    }
}
