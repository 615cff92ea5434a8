//! UnregisterBroker: v0. Removes the registration of a broker that will not return.
//!
//! Behaviour: a voter of the metadata quorum is refused. An unregistered broker's partitions stay assigned to it.

use std::ops::RangeInclusive;

use chronik_controller::RemoveBroker;
use chronik_controller::acl::AclOperation;
use chronik_protocol::generated::unregister_broker_request::UnregisterBrokerRequest;
use chronik_protocol::generated::unregister_broker_response::UnregisterBrokerResponse;
use chronik_types::NodeId;

use super::{Access, Context, Handled, Handler, message};

/// The request has no timeout field, so the client's own timeout applies. This value is the one that Kafka's clients
/// use.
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
                // Kafka sends an empty message on success.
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
