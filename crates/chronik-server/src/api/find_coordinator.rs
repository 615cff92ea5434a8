//! FindCoordinator: v0-v6. Returns the node that coordinates a group or a transactional id.
//!
//! Behaviour: the first lookup creates the coordinator's internal topic, and waits until the topic exists. Lookups of a
//! share coordinator are refused with an error that clients do not retry. Version notes: v1 adds key types and
//! error messages; v4 takes many keys, and returns a separate error for each (KIP-699); v6 adds share coordinators.

use std::ops::RangeInclusive;

use chronik_controller::acl::{AclOperation, Resource, ResourceType};
use chronik_protocol::Str;
use chronik_protocol::generated::find_coordinator_request::FindCoordinatorRequest;
use chronik_protocol::generated::find_coordinator_response::{
    Coordinator, FindCoordinatorResponse,
};
use chronik_settings::internal_topics::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use chronik_types::ErrorCode;

use super::{Access, Context, Handled, Handler, message};
use crate::broker::BrokerView;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

pub(super) struct FindCoordinator;

/// The reason why no coordinator can be returned.
struct Missing {
    code: ErrorCode,
    text: String,
}

impl Missing {
    fn new(code: ErrorCode, text: &str) -> Self {
        Self {
            code,
            text: text.to_owned(),
        }
    }
}

impl Handler for FindCoordinator {
    type Request = FindCoordinatorRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=6;
    const ACCESS: Access<FindCoordinatorRequest> = Access::groups(AclOperation::Describe);

    async fn handle(
        context: Context,
        request: FindCoordinatorRequest,
    ) -> Handled<FindCoordinatorResponse> {
        let key_type = request.key_type;
        if context.version < 4 {
            let allowed = authorize(&context, key_type, &request.key);
            if allowed.is_ok() {
                prepare(&context, key_type).await;
            }
            return single_key_response(
                allowed.and_then(|()| find(&context, key_type, &request.key)),
            )
            .into();
        }
        let keys = request.coordinator_keys;
        let allowed = keys.iter().map(|key| authorize(&context, key_type, key));
        let allowed: Vec<_> = allowed.collect();
        if allowed.iter().any(Result::is_ok) {
            prepare(&context, key_type).await;
        }
        let coordinators = keys.into_iter().zip(allowed).map(|(key, allowed)| {
            let found = allowed.and_then(|()| find(&context, key_type, &key));
            batched_entry(key, found)
        });
        FindCoordinatorResponse {
            coordinators: coordinators.collect(),
            ..FindCoordinatorResponse::default()
        }
        .into()
    }
}

fn authorize(context: &Context, key_type: i8, key: &str) -> Result<(), Missing> {
    let allowed = match key_type {
        GROUP => context.authorize_group(key),
        TRANSACTION => {
            let resource = Resource::new(ResourceType::TransactionalId, key);
            context.authorize(AclOperation::Describe, resource)
        }
        SHARE => context.authorize(AclOperation::ClusterAction, Resource::CLUSTER),
        _ => Ok(()),
    };
    allowed.map_err(|code| Missing::new(code, "Authorization failed."))
}

/// Does the work that is needed only once for all keys of a request. If the coordinator's topic is missing, creates it.
/// Otherwise waits for the topic's partitions to have leaders.
async fn prepare(context: &Context, key_type: i8) {
    let node = &context.node;
    match key_type {
        GROUP if node.image().topic(CONSUMER_OFFSETS).is_none() => {
            node.auto_create(None, &[CONSUMER_OFFSETS]).await;
        }
        TRANSACTION => {
            node.knows_its_cluster().await;
            if node.image().topic(TRANSACTION_STATE).is_none() {
                node.auto_create(None, &[TRANSACTION_STATE]).await;
            } else {
                // Wait for pending leader elections of the topic. Otherwise the client could be directed to a node that
                // has just died, and would back off before it retries.
                node.wait_for_leader_elections(|image| {
                    Vec::from_iter(image.topic(TRANSACTION_STATE))
                })
                .await;
            }
        }
        _ => {}
    }
}

fn find(context: &Context, key_type: i8, key: &str) -> Result<BrokerView, Missing> {
    let node = &context.node;
    let image = node.image();
    let (topic, partition) = match key_type {
        GROUP => (
            image.topic(CONSUMER_OFFSETS),
            node.groups.partition_for(&image, key),
        ),
        TRANSACTION => {
            let partition = node.transactions.partition_for(&image, key);
            (image.topic(TRANSACTION_STATE), partition)
        }
        SHARE => {
            return Err(Missing::new(
                ErrorCode::InvalidRequest,
                "Chronik has no share coordinator: the group coordinator stores share state.",
            ));
        }
        other => {
            return Err(Missing {
                code: ErrorCode::InvalidRequest,
                text: format!("Unknown coordinator type {other}."),
            });
        }
    };
    let unavailable = || {
        Missing::new(
            ErrorCode::CoordinatorNotAvailable,
            "The coordinator is not available.",
        )
    };
    let leader = topic
        .zip(partition.ok())
        .and_then(|(topic, partition)| topic.partition(partition))
        .and_then(|state| state.leader)
        .ok_or_else(unavailable)?;
    node.broker(&image, leader, &context.connection.listener)
        .ok_or_else(unavailable)
}

fn single_key_response(found: Result<BrokerView, Missing>) -> FindCoordinatorResponse {
    match found {
        Ok(broker) => FindCoordinatorResponse {
            error_message: Some("NONE".into()),
            node_id: broker.node.get(),
            host: broker.host.into(),
            port: i32::from(broker.port),
            ..FindCoordinatorResponse::default()
        },
        Err(missing) => FindCoordinatorResponse {
            error_code: missing.code.code(),
            error_message: message(Some(missing.text)),
            node_id: -1,
            port: -1,
            ..FindCoordinatorResponse::default()
        },
    }
}

fn batched_entry(key: Str, found: Result<BrokerView, Missing>) -> Coordinator {
    match found {
        Ok(broker) => Coordinator {
            key,
            node_id: broker.node.get(),
            host: broker.host.into(),
            port: i32::from(broker.port),
            ..Coordinator::default()
        },
        Err(missing) => Coordinator {
            key,
            node_id: -1,
            port: -1,
            error_code: missing.code.code(),
            error_message: message(Some(missing.text)),
            ..Coordinator::default()
        },
    }
}
