//! AddRaftVoter: v0-v1, and RemoveRaftVoter: v0. Change the voters of the metadata quorum (KIP-853).
//!
//! Behaviour: both respond when the change is committed. They succeed if the node is already in the requested state,
//! whereas Kafka returns DUPLICATE_VOTER or VOTER_NOT_FOUND. A node must be a running broker to become a voter. Its
//! registered address is used, and the listeners in the request are ignored.

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_controller::{ApiError, Operation};
use chronik_protocol::Str;
use chronik_protocol::generated::{
    AddRaftVoterRequest, AddRaftVoterResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};
use chronik_types::{DirectoryId, ErrorCode, NodeId, Uuid};

use super::{Access, Context, Handled, Handler, message};
use crate::broker::Broker;

/// RemoveRaftVoter carries no timeout; this is the request timeout of Kafka's clients.
const REMOVE_TIMEOUT_MS: i32 = 30_000;

pub(super) struct AddRaftVoter;

impl Handler for AddRaftVoter {
    type Request = AddRaftVoterRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
    const ACCESS: Access<AddRaftVoterRequest> =
        Access::cluster(AclOperation::Alter, |_, _, error| AddRaftVoterResponse {
            error_code: error.code.code(),
            error_message: message(error.message),
            ..AddRaftVoterResponse::default()
        });

    async fn handle(
        context: Context,
        request: AddRaftVoterRequest,
    ) -> Handled<AddRaftVoterResponse> {
        let node = &context.node;
        let voter = NodeId::new(request.voter_id);
        let cluster = request.cluster_id.as_ref();
        let directory = request.voter_directory_id;
        let refusal = match check(node, cluster, voter, directory, ErrorCode::InvalidRequest) {
            Ok(()) => {
                let added = context.operate(Operation::AddVoter(voter), false, request.timeout_ms);
                added.await.refusal
            }
            Err(error) => Some(error),
        };
        AddRaftVoterResponse {
            throttle_time_ms: 0,
            error_code: refusal.as_ref().map_or(0, |error| error.code.code()),
            error_message: message(refusal.and_then(|error| error.message)),
        }
        .into()
    }
}

pub(super) struct RemoveRaftVoter;

impl Handler for RemoveRaftVoter {
    type Request = RemoveRaftVoterRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<RemoveRaftVoterRequest> =
        Access::cluster(AclOperation::Alter, |_, _, error| RemoveRaftVoterResponse {
            error_code: error.code.code(),
            error_message: message(error.message),
            ..RemoveRaftVoterResponse::default()
        });

    async fn handle(
        context: Context,
        request: RemoveRaftVoterRequest,
    ) -> Handled<RemoveRaftVoterResponse> {
        let node = &context.node;
        let voter = NodeId::new(request.voter_id);
        let cluster = request.cluster_id.as_ref();
        let directory = request.voter_directory_id;
        let refusal = match check(node, cluster, voter, directory, ErrorCode::VoterNotFound) {
            Ok(()) => {
                let removed =
                    context.operate(Operation::RemoveVoter(voter), false, REMOVE_TIMEOUT_MS);
                removed.await.refusal
            }
            Err(error) => Some(error),
        };
        let code = refusal.as_ref().map(|error| match error.code {
            ErrorCode::BrokerIdNotRegistered => ErrorCode::VoterNotFound,
            code => code,
        });
        RemoveRaftVoterResponse {
            throttle_time_ms: 0,
            error_code: code.map_or(0, ErrorCode::code),
            error_message: message(refusal.and_then(|error| error.message)),
        }
        .into()
    }
}

/// Checks that the request names this cluster and the voter's actual directory id. A wrong directory id gets the error
/// code `mismatch`.
fn check(
    node: &Broker,
    cluster: Option<&Str>,
    voter: NodeId,
    directory: Uuid,
    mismatch: ErrorCode,
) -> Result<(), ApiError> {
    if let Some((ours, theirs)) = node.cluster_id().zip(cluster)
        && ours.to_string() != theirs.as_str()
    {
        return Err(ApiError::new(
            ErrorCode::InconsistentClusterId,
            format!("The request is for another cluster; this one has the id {ours}."),
        ));
    }
    let voters = node.quorum.voters();
    let voting = voters.iter().filter(|member| member.node_id == voter);
    let registered = node.image().broker(voter).map(|broker| broker.directory_id);
    let known: Vec<_> = voting.map(|m| m.directory_id).chain(registered).collect();
    match known.first() {
        Some(actual) if !known.contains(&DirectoryId::new(directory)) => Err(ApiError::new(
            mismatch,
            format!("Node {voter} has the directory id {actual}, not {directory}."),
        )),
        Some(_) | None => Ok(()),
    }
}
