//! UnregisterBroker: v0. Forgets a broker that does not come back.
//!
//! Behaviour: one that votes on the metadata log is refused; its partitions stay assigned to it.

use std::ops::RangeInclusive;

use chronik_controller::RemoveBroker;
use chronik_controller::acl::AclOperation;
use chronik_protocol::generated::unregister_broker_request::UnregisterBrokerRequest;
use chronik_protocol::generated::unregister_broker_response::UnregisterBrokerResponse;
use chronik_types::NodeId;

use super::{Access, Context, Handled, Handler, message};

/// The client's own timeout governs; this is what Kafka's clients use.
const TIMEOUT_MS: i32 = 30_000;

pub(super) struct UnregisterBroker;

impl Handler for UnregisterBroker {
    type Request = UnregisterBrokerRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<UnregisterBrokerRequest> =
        Access::cluster(AclOperation::Alter, |_, _, error| {
            UnregisterBrokerResponse {
                error_code: error.code.code(),
                error_message: message(error.message),
                ..UnregisterBrokerResponse::default()
            }
        });

    async fn handle(
        context: Context,
        request: UnregisterBrokerRequest,
    ) -> Handled<UnregisterBrokerResponse> {
        let node = NodeId::new(request.broker_id);
        let request = RemoveBroker(node);
        let result = context.submit(request, TIMEOUT_MS).await.flatten();
        match result {
            Ok(()) => UnregisterBrokerResponse {
                // As Kafka says that nothing is wrong.
                error_message: Some("".into()),
                ..UnregisterBrokerResponse::default()
            },
            Err(error) => UnregisterBrokerResponse {
                error_code: error.code.code(),
                error_message: message(error.message),
                ..UnregisterBrokerResponse::default()
            },
        }
        .into()
    }
}
