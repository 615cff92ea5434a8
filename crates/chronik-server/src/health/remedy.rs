//! On the controller, writes the health assessment to the metadata. If another voter is healthier, the controller's
//! role is handed over to that voter.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::{BrokerRegistration, MetadataImage, UpdateBrokerStatus, WantedStatus};
use chronik_raft::RaftNode;
use chronik_replication::health::{Aside, Assessment};
use chronik_types::{AsideCause, LinkFailure, NodeId};
use chronik_variants::BrokenVariant;
use futures_util::future::join_all;

use crate::broker::Broker;
use crate::metadata::successor::Successors;

/// The time limit of a controller request, and the minimum time between two handover attempts.
const CONTROLLER_WAIT: Duration = Duration::from_secs(2);
/// How long a handover is put off while this controller has the links that it needs. A handover cannot be taken back,
/// so the reports get time to show whether the successor can open its connections.
const HANDOVER_DELAY: Duration = Duration::from_secs(5);

/// Runs the handover and publishing loops. Never returns.
pub(super) async fn run(node: &Broker, raft: &RaftNode) {
    let successors = Successors::new(raft.clone(), node.assessment.subscribe());
    tokio::join!(biased; hand_over(node, raft, &successors), publish(node, raft, &successors));
}

fn may_hand_over(node: &Broker, image: &MetadataImage) -> bool {
    node.in_force(image).settings.may_step_aside()
        && !BrokenVariant::SickControllerStays.is_active()
}

async fn hand_over(node: &Broker, raft: &RaftNode, successors: &Successors) {
    let mut assessments = node.assessment.subscribe();
    let successor = || {
        let image = Arc::clone(&raft.image().borrow());
        successors
            .healthier()
            .filter(|_| may_hand_over(node, &image))
    };
    while assessments.changed().await.is_ok() {
        if successor().is_none() {
            continue;
        }
        let is_urgent = assessments
            .wait_for(|assessment| assessment.lacks_controller_links(node.config.node_id));
        drop(tokio::time::timeout(HANDOVER_DELAY, is_urgent).await);
        if let Some(successor) = successor() {
            tracing::warn!(
                event = "controller_stepping_aside",
                successor = %successor.node_id,
                "this node holds up the others, or has a failed link or a faulty disk; handing the controller's \
                 role over"
            );
            raft.transfer_leadership(successor).await;
            tokio::time::sleep(CONTROLLER_WAIT).await;
            assessments.mark_unchanged();
        }
    }
}

/// Submits a status for each broker to the controller. The status says whether the broker should step aside. The
/// statuses are submitted again after each metadata change, because the change may have returned a stepped-aside broker
/// to an ISR.
async fn publish(node: &Broker, raft: &RaftNode, successors: &Successors) {
    let mut assessments = node.assessment.subscribe();
    let mut published = None;
    let mut in_doubt = BTreeMap::new();
    while assessments.changed().await.is_ok() {
        let assessment = assessments.borrow().clone();
        let image = Arc::clone(&raft.image().borrow());
        let state = Some((assessment.clone(), image.applied()));
        // Submit nothing while this controller is handing over its role because of failed links. It may be unable to
        // replicate a new Raft entry, and an unreplicated entry would delay the handover.
        let is_handing_over = assessment.lacks_controller_links(node.config.node_id)
            && may_hand_over(node, &image)
            && successors.healthier().is_some();
        if published == state || is_handing_over {
            continue;
        }
        if !raft.leadership().borrow().is_local {
            continue;
        }
        // The statuses are submitted together so that they share one log entry, which matters when a disk is slow.
        let submissions = statuses(&image, &assessment, &in_doubt)
            .into_iter()
            .map(|(broker, status)| submit(node, broker, status));
        let is_applied = !join_all(submissions).await.contains(&false);
        if is_applied {
            in_doubt.clear();
        } else {
            in_doubt.extend(assessment.aside.clone());
        }
        published = state.filter(|_| is_applied);
    }
}

/// Returns the status to submit for each broker. Brokers that should return to normal service come first in the list.
/// This order ensures that the stepped-aside brokers are a minority at all times. `in_doubt` has the statuses of
/// submissions that failed. They may still be committed, so they are cleared like those in `image`.
fn statuses<'a>(
    image: &'a MetadataImage,
    assessment: &Assessment,
    in_doubt: &BTreeMap<NodeId, Aside>,
) -> Vec<(&'a BrokerRegistration, WantedStatus)> {
    let mut brokers: Vec<_> = image.brokers().collect();
    brokers.sort_by_key(|broker| assessment.aside.contains_key(&broker.node));
    let mut statuses = Vec::new();
    for broker in brokers {
        let wanted = assessment
            .aside
            .get(&broker.node)
            .copied()
            .unwrap_or_default();
        let submitted = in_doubt.get(&broker.node).copied().unwrap_or_default();
        let of_disk = wanted
            .disk_fault
            .or(broker.disk_fault)
            .or(submitted.disk_fault)
            .is_some();
        let of_disk = of_disk.then_some(WantedStatus::DiskFault(wanted.disk_fault));
        let status = if wanted.cause == Some(AsideCause::FailedLinks)
            && is_unreachable(image, assessment, broker.node)
        {
            WantedStatus::Unreachable
        } else {
            WantedStatus::Aside(wanted.cause)
        };
        let of_waits = wanted.cause.or(broker.aside).or(submitted.cause).is_some();
        let mut both = [of_disk, of_waits.then_some(status)];
        // When the cause changes, set the new cause before clearing the old one. Otherwise the broker would briefly
        // have no cause and would rejoin its ISRs.
        if wanted.disk_fault.is_none() {
            both.reverse();
        }
        statuses.extend(both.into_iter().flatten().map(|status| (broker, status)));
    }
    statuses
}

/// Whether the current reports show that no serving broker can fetch from the node.
fn is_unreachable(image: &MetadataImage, assessment: &Assessment, node: NodeId) -> bool {
    let failure = |from, to| assessment.failed_links.get(&(from, to)).copied();
    let mut serving = image
        .brokers()
        .filter(|broker| broker.is_active() && !assessment.aside.contains_key(&broker.node));
    serving.all(|other| {
        failure(other.node, node).is_some()
            || failure(node, other.node) == Some(LinkFailure::LargePackets)
    })
}

/// Submits a broker's status, and returns whether the controller has applied it.
async fn submit(node: &Broker, broker: &BrokerRegistration, status: WantedStatus) -> bool {
    let request = UpdateBrokerStatus {
        node: broker.node,
        broker_epoch: broker.broker_epoch,
        status,
    };
    // The request is not forwarded, because the assessment of a deposed controller could arrive after a newer one.
    let submitted = node.controller.submit_here(request);
    let Ok(Ok((_, Ok(())))) = tokio::time::timeout(CONTROLLER_WAIT, submitted).await else {
        return false;
    };
    let cause = match status {
        WantedStatus::Aside(cause) => cause,
        WantedStatus::Unreachable => Some(AsideCause::FailedLinks),
        // A disk fault is not logged here, because the affected node logs it.
        _ => broker.aside,
    };
    match cause {
        _ if cause == broker.aside => {}
        Some(cause) => {
            tracing::warn!(
                event = "broker_stepped_aside",
                node = %broker.node,
                cause = cause.name(),
                "a broker gives up its leaderships and ISRs where other replicas can take over: {cause}"
            )
        }
        None => {
            tracing::info!(
                event = "broker_returned",
                node = %broker.node,
                "a broker that had stepped aside rejoins its ISRs"
            )
        }
    }
    true
}
