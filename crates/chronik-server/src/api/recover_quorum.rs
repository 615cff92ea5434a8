//! RecoverQuorum: v0, a Chronik extension. After the majority of voters is lost, forms a new metadata quorum from the
//! surviving nodes.
//!
//! Behaviour: the node that receives the request runs the recovery itself, even if it has not finished starting. Unless
//! `validate_only` is set, the response waits until the new quorum has a controller.
//!
//! `metadata/recovery.rs` collects the state of the quorum's members, and the controller plans the metadata changes.
//! `chronik-raft` installs those changes and the new set of voters as one snapshot. `metadata/lost_voters.rs` then
//! prevents the lost voters from rejoining.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::PartitionRisk;
use chronik_controller::acl::AclOperation;
use chronik_io::task;
use chronik_protocol::generated::recover_quorum_request::RecoverQuorumRequest;
use chronik_protocol::generated::recover_quorum_response::{
    EndangeredPartition, RecoverQuorumResponse,
};
use chronik_raft::Member;
use chronik_types::{ErrorCode, LogIndex};

use super::{Access, Context, Handled, Handler, message};
use crate::broker::Broker;
use crate::metadata::recovery::{Outcome, Refusal};

pub(super) struct RecoverQuorum;

impl Handler for RecoverQuorum {
    type Request = RecoverQuorumRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<RecoverQuorumRequest> =
        Access::cluster(AclOperation::Alter, |_, _, error| RecoverQuorumResponse {
            error_code: error.code.code(),
            error_message: message(error.message),
            ..RecoverQuorumResponse::default()
        });

    async fn handle(
        context: Context,
        request: RecoverQuorumRequest,
    ) -> Handled<RecoverQuorumResponse> {
        let node = &context.node;
        let recovery = Arc::clone(&node.recovery);
        let is_dry_run = request.validate_only;
        // Run the recovery in a detached task, so that it does not stop halfway if the client disconnects.
        let result = task::detached(async move { recovery.run(is_dry_run).await }).await;
        if !is_dry_run {
            let outcome = result.as_ref().map(drop).map_err(error_code);
            context.audit_change("recover the metadata quorum", outcome);
        }
        let mut response = match &result {
            Ok(outcome) => describe(outcome),
            Err(refusal) => RecoverQuorumResponse {
                error_code: error_code(refusal).code(),
                error_message: message(Some(refusal.to_string())),
                ..RecoverQuorumResponse::default()
            },
        };
        response.node_id = node.config.node_id.get();
        let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
        if let Some(index) = result.ok().and_then(|outcome| outcome.recorded_at)
            && tokio::time::timeout(timeout, until_serving(node, index))
                .await
                .is_err()
        {
            let text = "the recovery is recorded, but this node does not serve yet; check `chronik cluster status`, \
                        and recover again if another survivor has failed";
            response.error_code = ErrorCode::RequestTimedOut.code();
            response.error_message = Some(text.into());
        }
        response.into()
    }
}

/// Returns once the new quorum has committed an entry and this process is an unfenced broker.
async fn until_serving(node: &Broker, recorded_at: LogIndex) {
    let mut images = node.image.clone();
    let serves = images.wait_for(|image| {
        image.last_decision() > Some(recorded_at)
            && image.is_active(node.config.node_id)
            && node.replicas.broker_epoch(image).is_some()
    });
    // An error means that the node is stopping.
    let _ = serves.await;
}

const fn error_code(refusal: &Refusal) -> ErrorCode {
    match refusal {
        Refusal::NoMetadata
        | Refusal::MajorityResponds(_)
        | Refusal::LeaderAlive { .. }
        | Refusal::LongerLog(_)
        | Refusal::NotReserved(..) => ErrorCode::InvalidRequest,
        Refusal::OlderVersion(_) => ErrorCode::UnsupportedVersion,
        Refusal::Failed(_) => ErrorCode::UnknownServerError,
    }
}

fn describe(outcome: &Outcome) -> RecoverQuorumResponse {
    let end = |last: Option<LogIndex>| {
        last.map_or(0, |index| {
            i64::try_from(index.get() + 1).unwrap_or(i64::MAX)
        })
    };
    let millis = |ago: Duration| i64::try_from(ago.as_millis()).unwrap_or(i64::MAX);
    let partitions = outcome.plan.endangered.iter();
    let partitions = partitions.map(|(topic, partition, risk)| EndangeredPartition {
        topic: topic.as_str().into(),
        partition: partition.get(),
        reason: reason(*risk).into(),
    });
    RecoverQuorumResponse {
        end_offset: end(outcome.before.last_log),
        committed_offset: end(outcome.before.committed),
        leader_contact_ms: outcome.before.contact_ago.map_or(-1, millis),
        voters: ids(&outcome.voters),
        lost_voters: ids(&outcome.lost_voters),
        partitions: partitions.collect(),
        warnings: warnings(outcome).into_iter().map(Into::into).collect(),
        ..RecoverQuorumResponse::default()
    }
}

fn ids(members: &BTreeSet<Member>) -> Vec<i32> {
    members.iter().map(|member| member.node_id.get()).collect()
}

const fn reason(risk: PartitionRisk) -> &'static str {
    match risk {
        PartitionRisk::WaitsForBroker => "offline until a silent observer with its records returns",
        PartitionRisk::NeedsUncleanElection => {
            "offline until an unclean leader election, which loses its newest records"
        }
        PartitionRisk::ElectedUncleanly => {
            "an out-of-sync replica becomes leader; its newest records are lost"
        }
        PartitionRisk::NoReplicaLeft => "no replica survives; all its records are lost",
    }
}

fn warnings(outcome: &Outcome) -> Vec<String> {
    let mut warnings = vec![
        "metadata changes that the lost voters made without this node are lost, and so are records that they \
         acknowledged without a survivor in the ISR".to_owned(),
    ];
    let below = outcome.plan.below_min_isr;
    if below > 0 {
        warnings.push(format!(
            "{below} partitions have fewer surviving replicas than min.insync.replicas, and reject writes with \
             acks=all until the lost nodes are replaced or that setting is lowered"
        ));
    }
    for observer in &outcome.silent_observers {
        warnings.push(format!(
            "observer {} does not respond and is fenced until it returns; its metadata log may be longer, so start \
             it first if you can",
            observer.node_id
        ));
    }
    warnings
}
