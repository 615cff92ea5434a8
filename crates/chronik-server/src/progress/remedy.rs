//! What the controller does about the brokers that are to be aside: it writes them to the metadata, and if it is one of
//! them, it first hands its role over.

use std::sync::Arc;
use std::time::Duration;

use chronik_controller::{BrokerRegistration, MetadataImage, UpdateBrokerStatus, WantedStatus};
use chronik_raft::{Member, MemberProgress, RaftNode};
use chronik_types::{AsideCause, ChronikVersion, LinkFailure, NodeId};
use chronik_variants::BrokenVariant;
use tokio::sync::watch;

use super::{Aside, Progress};
use crate::broker::Broker;
use crate::metadata::quorum::LEADER_CONTACT_TIMEOUT;

/// How long a decision may take, and the least time between two attempts to hand over.
const CONTROLLER_WAIT: Duration = Duration::from_secs(2);

/// Runs for ever.
pub(super) async fn hand_over(
    progress: &Progress,
    raft: &RaftNode,
    mut wanted: watch::Receiver<Aside>,
) {
    while wanted.changed().await.is_ok() {
        let aside = wanted.borrow().clone();
        if let Some(successor) = successor(progress, raft, &aside) {
            tracing::warn!(event = "controller_stepping_aside", successor = %successor.node_id, "this node holds up the others; handing the controller's role over");
            raft.transfer_leadership(successor).await;
            tokio::time::sleep(CONTROLLER_WAIT).await;
            wanted.mark_unchanged();
        }
    }
}

/// The voter that is to take over from this controller. A handover cannot be taken back, so it must reach a majority.
fn successor(progress: &Progress, raft: &RaftNode, aside: &Aside) -> Option<Member> {
    let (quorum, me) = (raft.metrics(), progress.node.config.node_id);
    if !quorum.leadership.is_local
        || !aside.contains_key(&me)
        || BrokenVariant::SickControllerStays.is_active()
    {
        return None;
    }
    let image = Arc::clone(&raft.image().borrow());
    let voters: Vec<_> = quorum
        .members
        .iter()
        .filter(|member| member.voter)
        .collect();
    let monitor = progress.monitor.lock();
    let reached_by = |node: NodeId| {
        let report = monitor
            .peers
            .get(&node)?
            .report(progress.node.env.clock.now())?;
        let is_reached = |voter: &&&MemberProgress| {
            report
                .waits
                .peers
                .get(&voter.member.node_id)
                .is_none_or(|waits| waits.failure.is_none())
        };
        Some(voters.iter().filter(is_reached).count())
    };
    let candidates = voters.iter().filter(|voter| {
        let node = voter.member.node_id;
        !aside.contains_key(&node)
            && image
                .broker(node)
                .is_some_and(|broker| broker.disk_fault.is_none() && !broker.shutting_down)
            && voter
                .heard_ago
                .is_some_and(|ago| ago < LEADER_CONTACT_TIMEOUT)
            && reached_by(node) > Some(voters.len() / 2)
    });
    candidates
        .max_by_key(|voter| (reached_by(voter.member.node_id), voter.matched))
        .map(|voter| voter.member)
}

/// Runs for ever. A broker's state is submitted again after each change of the metadata, which may have put it into an ISR.
pub(super) async fn publish(
    progress: &Progress,
    raft: &RaftNode,
    mut wanted: watch::Receiver<Aside>,
) {
    let mut published = None;
    while wanted.changed().await.is_ok() {
        let aside = wanted.borrow().clone();
        let image = Arc::clone(&raft.image().borrow());
        let unreachable: Vec<_> = aside
            .keys()
            .copied()
            .filter(|node| is_unreachable(progress, &image, &aside, *node))
            .collect();
        let state = Some((aside.clone(), unreachable.clone(), image.applied()));
        // An entry that a sick controller cannot replicate would delay its handover.
        if published == state
            || !image.has_level(ChronikVersion::Progress)
            || successor(progress, raft, &aside).is_some()
        {
            continue;
        }
        // Those that return come first, so that never more than a minority is aside.
        let returning = image
            .brokers()
            .filter(|broker| broker.aside.is_some() && !aside.contains_key(&broker.node));
        let brokers: Vec<_> = returning
            .chain(aside.keys().filter_map(|node| image.broker(*node)))
            .collect();
        published = state;
        for broker in brokers {
            if !raft.leadership().borrow().is_local
                || !submit(
                    &progress.node,
                    broker,
                    aside.get(&broker.node).copied(),
                    unreachable.contains(&broker.node),
                )
                .await
            {
                published = None;
                break;
            }
        }
    }
}

/// Whether the current reports say that no serving broker can fetch from the node.
fn is_unreachable(progress: &Progress, image: &MetadataImage, aside: &Aside, node: NodeId) -> bool {
    let monitor = progress.monitor.lock();
    let failure = |from: NodeId, to: NodeId| {
        let report = if from == progress.node.config.node_id {
            &monitor.report
        } else {
            monitor
                .peers
                .get(&from)?
                .report(progress.node.env.clock.now())?
        };
        report.waits.peers.get(&to)?.failure
    };
    let mut serving = image
        .brokers()
        .filter(|broker| broker.is_active() && !aside.contains_key(&broker.node));
    aside[&node] == AsideCause::FailedLinks
        && serving.all(|other| {
            failure(other.node, node).is_some()
                || failure(node, other.node) == Some(LinkFailure::LargePackets)
        })
}

/// Whether the controller has applied it.
async fn submit(
    node: &Broker,
    broker: &BrokerRegistration,
    cause: Option<AsideCause>,
    is_unreachable: bool,
) -> bool {
    let request = UpdateBrokerStatus {
        node: broker.node,
        broker_epoch: broker.broker_epoch,
        status: if is_unreachable {
            WantedStatus::Unreachable
        } else {
            WantedStatus::Aside(cause)
        },
    };
    let Ok(Ok((_, Ok(())))) =
        tokio::time::timeout(CONTROLLER_WAIT, node.controller.submit(request)).await
    else {
        return false;
    };
    match cause {
        _ if cause == broker.aside => {}
        Some(cause) => {
            tracing::warn!(event = "broker_stepped_aside", node = %broker.node, cause = cause.name(), "a broker gives up its leaderships and ISRs where other replicas can take over: {cause}")
        }
        None => {
            tracing::info!(event = "broker_returned", node = %broker.node, "a broker that had stepped aside rejoins its ISRs")
        }
    }
    true
}
