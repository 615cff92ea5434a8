//! Brokers: registration, fencing, unfencing, shutdown, full disks, removal.
//!
//! Upholds invariants I5 and I3. A restarted broker registers as fenced, and its partitions get a new leader epoch
//! before it can lead again, because its logs may have become shorter.

use std::collections::BTreeSet;

use chronik_types::{
    AsideCause, BrokerEpoch, ChronikVersion, CollectBTree, Durability, ErrorCode, Holdups, NodeId,
    PartitionId, TopicId, TopicName,
};

use super::operations::set_intent;
use super::{
    Controller, assumed_index, automatic_election, check_broker_epoch, check_cluster, election,
    moves,
};
use crate::election::Loss;
use crate::error::{ApiError, ItemResult};
use crate::image::{BrokerRegistration, MetadataImage, TopicImage};
use crate::intent::{Drain, NodeIntent};
use crate::record::{BrokerRegistered, MetadataRecord, PartitionRegistration};
use crate::request::{DirectoryState, RegisterBroker, UpdateBrokerStatus, WantedStatus};

pub(super) fn register(
    image: &MetadataImage,
    departed: &BTreeSet<NodeId>,
    request: &RegisterBroker,
    records: &mut Vec<MetadataRecord>,
) -> ItemResult<BrokerEpoch> {
    let Some(cluster_id) = image.cluster_id() else {
        // The cluster is still being created. The broker will retry its registration.
        return Err(ApiError::bare(ErrorCode::NotController));
    };
    check_cluster(cluster_id, request.cluster_id)?;
    if image.is_removed(request.node, request.directory_id) {
        return Err(ApiError::new(
            ErrorCode::StaleBrokerEpoch,
            format!("Broker {} was removed from the cluster.", request.node),
        ));
    }
    check_directory(image, request)?;
    check_features(image, request)?;
    raise_to_baseline(image, records);
    let assumed = BrokerEpoch::new(assumed_index(image).get());
    let before = image.broker(request.node);
    let amends = match before {
        Some(before) if before.incarnation_id == request.incarnation_id => {
            if is_same_registration(before, request) {
                return Ok(before.broker_epoch);
            }
            Some(before.broker_epoch)
        }
        Some(before) if supersedes(before, request, assumed) => None,
        Some(before) => {
            return Err(ApiError::new(
                ErrorCode::DuplicateBrokerRegistration,
                format!(
                    "Another broker is registered with that broker id. If the broker was recently \
                     restarted this should self-resolve once the heartbeat manager expires the \
                     broker's session. (directory {}, not {})",
                    before.directory_id, request.directory_id
                ),
            ));
        }
        None => None,
    };
    if amends.is_none() {
        end_previous_broker_epoch(image, departed, request, before, records);
    }
    if let Drain::Removed(_) = image.node_intent(request.node).drain {
        // A broker that registers with the id of a removed node but a different data directory is a new node, so the
        // record of the removal is cleared.
        set_intent(image, request.node, NodeIntent::default(), records);
    }
    records.push(MetadataRecord::BrokerRegistered(BrokerRegistered {
        node: request.node,
        directory_id: request.directory_id,
        incarnation_id: request.incarnation_id,
        amends,
        listeners: request.listeners.clone(),
        rack: request.rack.clone(),
        features: request.features.clone(),
        fenced: amends.is_none() || before.is_some_and(|before| before.fenced),
    }));
    Ok(amends.unwrap_or(assumed))
}

/// Whether a new process may replace the registered one. If both use the same data directory, the new process holds its
/// lock, which proves that the old process has ended. Otherwise the old session must have expired.
fn supersedes(before: &BrokerRegistration, request: &RegisterBroker, assumed: BrokerEpoch) -> bool {
    before.broker_epoch != assumed && (before.directory_id == request.directory_id || before.fenced)
}

fn is_same_registration(before: &BrokerRegistration, request: &RegisterBroker) -> bool {
    before.directory_id == request.directory_id
        && before.listeners == request.listeners
        && before.rack == request.rack
        && before.features == request.features
}

/// Rejects a directory id that another node has registered, because the data directory must then be a copy of that
/// node's.
fn check_directory(image: &MetadataImage, request: &RegisterBroker) -> ItemResult<()> {
    let is_taken = |broker: &&BrokerRegistration| {
        broker.node != request.node && broker.directory_id == request.directory_id
    };
    match image.brokers().find(is_taken) {
        None => Ok(()),
        Some(other) => Err(ApiError::new(
            ErrorCode::InvalidRegistration,
            format!(
                "Broker {} is already registered with directory {}",
                other.node, request.directory_id
            ),
        )),
    }
}

/// Raises the level of metadata that an older release wrote. This needs no check of the other brokers, because the
/// handshake between nodes refuses every release below that level.
fn raise_to_baseline(image: &MetadataImage, records: &mut Vec<MetadataRecord>) {
    let level = image.feature(ChronikVersion::NAME);
    if level.is_some_and(|level| level < ChronikVersion::Baseline as i16) {
        records.push(MetadataRecord::FeatureLevelSet {
            name: ChronikVersion::NAME.to_owned(),
            level: ChronikVersion::Baseline as i16,
        });
    }
}

fn check_features(image: &MetadataImage, request: &RegisterBroker) -> ItemResult<()> {
    for (name, level) in image.features() {
        let level = match name.as_str() {
            ChronikVersion::NAME => (*level).max(ChronikVersion::Baseline as i16),
            _ => *level,
        };
        let supported = request
            .features
            .iter()
            .find(|feature| feature.name == *name)
            .map_or((0, 0), |feature| (feature.min, feature.max));
        if !(supported.0..=supported.1).contains(&level) {
            return Err(ApiError::new(
                ErrorCode::UnsupportedVersion,
                format!(
                    "Unable to register because the broker does not support finalized version \
                     {level} of {name}. The broker wants a version between {} and {}, inclusive.",
                    supported.0, supported.1
                ),
            ));
        }
    }
    Ok(())
}

/// Removes a restarted broker from its leaderships and ISRs, and from the ELRs of partitions whose data it may have
/// lost.
fn end_previous_broker_epoch(
    image: &MetadataImage,
    departed: &BTreeSet<NodeId>,
    request: &RegisterBroker,
    before: Option<&BrokerRegistration>,
    records: &mut Vec<MetadataRecord>,
) {
    let same_directory = before.is_some_and(|before| before.directory_id == request.directory_id);
    if let Some(before) = before.filter(|_| !same_directory) {
        let directories = [before.directory_id, request.directory_id];
        crate::missing_directory::on_other_directory(image, request.node, directories, records);
    }
    // Whether an unregistered broker is returning with its data. The image has no directory id to compare with, so the
    // state that the broker reports decides.
    let returns = before.is_none() && request.directory_state != DirectoryState::Lost;
    let is_last = before.map(|before| before.broker_epoch) == request.previous_broker_epoch;
    let unsynced: BTreeSet<_> = request.unsynced.iter().collect_btree();
    let loss = |topic: &TopicImage, id: PartitionId, state: &PartitionRegistration| {
        // The worst case is that the replica has lost everything. A partition's only replica is assumed to have lost
        // just its tail, so that it stays electable: there is no better replica.
        let worst = if state.established_replica_count() == 1 && (same_directory || returns) {
            Loss::Tail
        } else {
            Loss::Everything
        };
        match request.directory_state {
            // Assume the worst for a damaged log, and for a directory other than the registered one, which may be
            // outdated whatever state it reports.
            _ if !same_directory || request.damaged.contains(&(topic.id, id)) => Some(worst),
            DirectoryState::Clean if is_last => None,
            // The clean shutdown was not that of the last registered broker epoch, so this may be an old copy of the
            // directory. If it were trusted, the broker would be elected as the last leader, and a replica that returns
            // later would be truncated to its outdated log.
            DirectoryState::Clean => Some(worst),
            // The tail may be lost if the topic is `quorum-memory`. `unsynced` is checked too, because the topic may
            // have been `quorum-memory` when its last records were written.
            DirectoryState::Intact => {
                let in_memory = image.durability(&topic.name) == Durability::QuorumMemory;
                (in_memory || unsynced.contains(&(topic.id, id))).then_some(Loss::Tail)
            }
            DirectoryState::Lost => Some(worst),
        }
    };
    withdraw(image, departed, request.node, &loss, records);
}

/// Removes a broker from all leaderships and ISRs. If it is in `departed`, the other departed brokers leave those
/// partitions with it.
fn withdraw(
    image: &MetadataImage,
    departed: &BTreeSet<NodeId>,
    node: NodeId,
    loss: &dyn Fn(&TopicImage, PartitionId, &PartitionRegistration) -> Option<Loss>,
    records: &mut Vec<MetadataRecord>,
) {
    let leaves = |other| other == node || (departed.contains(&node) && departed.contains(&other));
    let is_active = |other| !leaves(other) && image.is_active(other);
    for topic in image.topics() {
        for (id, state) in topic.partitions() {
            let member = state.isr.contains(&node) || state.elr.contains(&node);
            if !member && state.leader.or(state.last_leader) != Some(node) {
                continue;
            }
            let lost = loss(topic, id, state).map(|loss| (node, loss));
            let isr: Vec<_> = state.isr.iter().copied().filter(|n| !leaves(*n)).collect();
            let rules = automatic_election(image, &topic.name, &is_active, lost);
            push_change(topic.id, id, rules.change(state, &isr), records);
        }
    }
}

fn push_change(
    topic: TopicId,
    partition: PartitionId,
    change: Option<PartitionRegistration>,
    records: &mut Vec<MetadataRecord>,
) {
    records.extend(change.map(|registration| MetadataRecord::PartitionChanged {
        topic,
        partition,
        registration,
    }));
}

pub(super) fn update_status(
    controller: &Controller,
    image: &MetadataImage,
    request: &UpdateBrokerStatus,
    records: &mut Vec<MetadataRecord>,
) -> ItemResult<()> {
    let node = request.node;
    let departed = &controller.departed;
    check_broker_epoch(image, node, request.broker_epoch)?;
    let (fenced, shutting_down) = image.broker(node).map_or((true, false), |broker| {
        (broker.fenced, broker.shutting_down)
    });
    match request.status {
        WantedStatus::Unfenced => {
            if shutting_down {
                // Reject the request, because it was sent before the controlled shutdown began. The broker can be
                // unfenced again only after it restarts.
                return Err(ApiError::new(
                    ErrorCode::InvalidRequest,
                    format!("Broker {node} is shutting down."),
                ));
            }
            if fenced {
                push_status(node, false, false, records);
            }
            // Elect leaders even if the broker is already unfenced. The elections may not have fit into one log entry,
            // in which case this request is decided again for the rest.
            elect_leaderless(image, node, records);
        }
        WantedStatus::Fenced => {
            if !fenced {
                withdraw(image, departed, node, &|_, _, _| None, records);
                push_status(node, true, shutting_down, records);
            }
        }
        WantedStatus::ShuttingDown => {
            if !shutting_down {
                withdraw(image, departed, node, &|_, _, _| None, records);
                push_status(node, fenced, true, records);
            }
        }
        WantedStatus::DiskFull => update_health(
            controller,
            image,
            request,
            |broker| broker.disk_full = true,
            records,
        ),
        WantedStatus::DiskFreed => update_health(
            controller,
            image,
            request,
            |broker| broker.disk_full = false,
            records,
        ),
        WantedStatus::DiskFault(fault) => update_health(
            controller,
            image,
            request,
            |broker| broker.disk_fault = fault,
            records,
        ),
        WantedStatus::Unreachable => update_health(
            controller,
            image,
            request,
            |broker| broker.aside = Some(AsideCause::FailedLinks),
            records,
        ),
        WantedStatus::Aside(cause) => update_health(
            controller,
            image,
            request,
            |broker| broker.aside = cause,
            records,
        ),
    }
    Ok(())
}

/// Applies a change of a broker's health. A broker with a full disk or a fault hands its leaderships to healthier
/// replicas, and takes over leaderships from less healthy replicas. It also leaves each ISR whose writes it delays, if
/// the ISR is large enough without it. Writes then need not wait until the broker is removed for lagging.
fn update_health(
    controller: &Controller,
    image: &MetadataImage,
    request: &UpdateBrokerStatus,
    change: impl FnOnce(&mut BrokerRegistration),
    records: &mut Vec<MetadataRecord>,
) {
    let node = request.node;
    let Some(before) = image.broker(node) else {
        return;
    };
    let mut broker = before.clone();
    change(&mut broker);
    let full = broker.disk_full;
    let fault = broker.disk_fault;
    if full != before.disk_full {
        records.push(MetadataRecord::BrokerDiskChanged { node, full });
    }
    if fault != before.disk_fault {
        records.push(MetadataRecord::BrokerDiskFaultChanged { node, fault });
    }
    if broker.aside != before.aside {
        records.push(MetadataRecord::BrokerAsideChanged {
            node,
            cause: broker.aside,
        });
    }
    // Check the partitions even if the status is unchanged. Their changes may not have fit into one log entry, in which
    // case this request is decided again for the rest.
    let is_active = |node| image.is_active(node);
    for topic in image.topics() {
        let mut rules = election(image, &topic.name, &is_active, None);
        // Put this broker's new status into the election rules, because the image does not have it yet.
        rules.full.retain(|other| *other != node);
        rules.full.extend(full.then_some(node));
        rules.keeps_leading.retain(|other| *other != node);
        rules.stepped_aside.retain(|other| *other != node);
        rules
            .stepped_aside
            .extend(broker.has_fault().then_some(node));
        for (id, state) in topic.partitions() {
            if !state.isr.contains(&node) {
                continue;
            }
            let mut isr = state.isr.clone();
            isr.retain(|member| *member != node);
            let handed_over = rules.change(state, &state.isr);
            let leader = handed_over.as_ref().unwrap_or(state).leader;
            let min_isr = image.min_isr(&topic.name, state);
            let least = controller.isr_min_without(
                &broker,
                &topic.name,
                leader.filter(|leader| *leader != node),
                min_isr,
            );
            let may_leave = least.is_some_and(|least| isr.len() >= least);
            // Followers can never rejoin the ISR of an unreachable leader, so a member of the ELR takes over.
            let can_lead = |other: &NodeId| {
                image
                    .broker(*other)
                    .is_some_and(|other| other.is_active() && other.is_healthy())
            };
            let yields_to_elr = request.status == WantedStatus::Unreachable
                && state.isr == [node]
                && state.elr.iter().any(can_lead);
            let holdups = controller.holdups.get(&node).filter(|_| broker.has_fault());
            let stays_leader = state.leader == Some(node)
                && holdups
                    .is_some_and(|holdups| is_better_as_leader(holdups, &topic.name, state, least));
            if stays_leader && !yields_to_elr && !broker.disk_full {
                continue;
            }
            let change = if may_leave || yields_to_elr {
                rules.change(state, &isr)
            } else {
                handed_over
            };
            push_change(topic.id, id, change, records);
        }
    }
}

/// Whether a partition's faulty leader should keep the leadership. `least` is the size that the ISR must keep without
/// it, or `None` if it would not delay the new leader.
fn is_better_as_leader(
    holdups: &Holdups,
    topic: &TopicName,
    state: &PartitionRegistration,
    least: Option<usize>,
) -> bool {
    let serves = |nodes: &[NodeId]| !nodes.iter().any(|node| holdups.followers.contains(node));
    // The leader of an internal topic is a coordinator, which needs working links to all nodes. It therefore moves,
    // unless it would have to stay in the ISR and delay the new leader.
    if topic.is_internal() && least.is_none_or(|least| state.isr.len() > least) {
        return false;
    }
    match least {
        None => serves(&state.replicas),
        // A move would cost an in-sync replica, so only the ISR and a reassignment justify it.
        Some(_) => serves(&state.isr) && serves(&state.adding),
    }
}

fn push_status(node: NodeId, fenced: bool, shutting_down: bool, records: &mut Vec<MetadataRecord>) {
    records.push(MetadataRecord::BrokerChanged {
        node,
        fenced,
        shutting_down,
    });
}

/// Elects leaders for the leaderless partitions of a broker that has become active.
fn elect_leaderless(image: &MetadataImage, node: NodeId, records: &mut Vec<MetadataRecord>) {
    let is_active = |other| other == node || image.is_active(other);
    for topic in image.topics() {
        for (id, state) in topic.partitions() {
            if state.leader.is_none() && state.replicas.contains(&node) {
                let rules = automatic_election(image, &topic.name, &is_active, None);
                push_change(topic.id, id, rules.change(state, &state.isr), records);
            }
        }
    }
}

/// Unregisters a broker. A partition that has its only replica on this broker stays offline until the broker returns.
pub(super) fn remove(
    image: &MetadataImage,
    voters: &BTreeSet<NodeId>,
    node: NodeId,
    records: &mut Vec<MetadataRecord>,
) -> ItemResult<()> {
    if image.broker(node).is_none() {
        return Err(ApiError::new(
            ErrorCode::BrokerIdNotRegistered,
            format!("Broker ID {node} is not currently registered"),
        ));
    }
    if voters.contains(&node) {
        return Err(ApiError::new(
            ErrorCode::InvalidRequest,
            format!("Broker {node} is a voter of the metadata quorum and cannot be unregistered."),
        ));
    }
    let loss = |_: &TopicImage, _, state: &PartitionRegistration| {
        (state.established_replica_count() > 1).then_some(Loss::Everything)
    };
    withdraw(image, &BTreeSet::new(), node, &loss, records);
    moves::forget_moves_to(image, node, records);
    records.push(MetadataRecord::BrokerRemoved { node });
    Ok(())
}
