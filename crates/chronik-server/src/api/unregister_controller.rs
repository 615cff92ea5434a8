//! UnregisterController: v0.
//!
//! Behaviour: the request always fails, because Chronik has no controller registrations: a node registers only as a
//! broker, and acts as a controller for as long as it is a voter. A voter gets INVALID_REQUEST, and any other node gets
//! CONTROLLER_ID_NOT_REGISTERED.

use std::ops::RangeInclusive;

use chronik_controller::ApiError;
use chronik_controller::acl::AclOperation;
use chronik_protocol::generated::{UnregisterControllerRequest, UnregisterControllerResponse};
use chronik_types::{ErrorCode, NodeId};

use super::{Access, Context, Handled, Handler, message};

pub(super) struct UnregisterController;

impl Handler for UnregisterController {
    type Request = UnregisterControllerRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Self::Request> =
        Access::cluster(AclOperation::Alter, |_, _, error| respond(error));

    async fn handle(
        context: Context,
        request: Self::Request,
    ) -> Handled<UnregisterControllerResponse> {
        let id = NodeId::new(request.controller_id);
        let is_voter = context
            .node
            .quorum
            .voters()
            .iter()
            .any(|voter| voter.node_id == id);
        respond(if is_voter {
            ApiError::new(
                ErrorCode::InvalidRequest,
                format!("Node {id} is a voter. Remove it with `chronik cluster remove-node`."),
            )
        } else {
            ApiError::new(
                ErrorCode::ControllerIdNotRegistered,
                format!("Controller ID {id} is not currently registered."),
            )
        })
        .into()
    }
}

fn respond(error: ApiError) -> UnregisterControllerResponse {
    UnregisterControllerResponse {
        throttle_time_ms: 0,
        error_code: error.code.code(),
        error_message: message(error.message),
    }
}
