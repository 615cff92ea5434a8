//! UnregisterBroker: v0. Removes the registration of a broker that will not return.
//!
//! Behaviour: the request is refused if the broker is a voter of the metadata quorum. An unregistered broker's
//! partitions stay assigned to it.

use std::ops::RangeInclusive;

use chronik_controller::RemoveBroker;
use chronik_controller::acl::AclOperation;
use chronik_protocol::generated::unregister_broker_request::UnregisterBrokerRequest;
use chronik_protocol::generated::unregister_broker_response::UnregisterBrokerResponse;
use chronik_types::NodeId;

use super::{Access, Context, Handled, Handler, message};

/// How long to wait for the controller. The request has no timeout field, so this is the default request timeout of
/// Kafka's clients.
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
