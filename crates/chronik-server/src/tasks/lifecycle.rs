//! The broker's lifecycle: it forms the cluster if there is none, registers, catches up with the metadata log, is
//! unfenced, serves, and shuts down.
//!
//! ```text
//! Joining ─(CreateCluster succeeds)─► Registering ─(registered at index i)─► CatchingUp
//!   CatchingUp ─(own image ≥ i)─► unfence ─► Ready ─(heartbeats)─► hand over ─► gone
//!   any failure ─► retry after a pause        fenced for missed heartbeats ─► unfence
//!   registered, and then replaced or removed ─► the process ends
//!   refused as a duplicate for too long ─► the process ends
//! ```
//!
//! A process has only one broker epoch: once another process has taken over its registration, it never registers again.
//! This task runs concurrently with the rest of start-up, and no stage waits for it. Each step is idempotent and is
//! retried across leader changes. A step is logged only once it has been applied.

mod heartbeats;
mod previous_run;
mod startup_topics;

use std::sync::Arc;
use std::time::Duration;

use chronik_config::name;
use chronik_controller::{
    AlterConfigOp, ApiError, BrokerRegistration, ConfigAlteration, ConfigResource, CreatableTopic,
    CreateCluster, DirectoryState, IncrementalAlterConfigs, Listener, MetadataImage,
    RegisterBroker, TypedRequest, UpdateBrokerStatus, WantedStatus,
};
use chronik_raft::RaftNode;
use chronik_settings::features::{initial_levels, supported};
use chronik_types::{BrokerEpoch, ClusterId, ErrorCode, LogIndex, NodeId};
use tokio::sync::watch;

pub(crate) use self::previous_run::PreviousRun;
use crate::broker::Broker;
use crate::metadata::broker_sessions::BrokerSessions;
use crate::metadata::controller_error::ControllerError;
use crate::metadata::duplicate_node_id::{Duplicate, end_as_replaced};
use crate::metadata::successor::Successors;
use crate::peer;
use crate::telemetry::health::Stage;

const RETRY_MIN: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_secs(1);
/// How long the controller may take to respond to one request of this task.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// A registration that still fails after this long is logged.
const DELAY_WARNING: Duration = Duration::from_secs(10);
/// The interval at which the disk's status is polled. Polling catches a status change that did not wake this task.
const STATUS_CHECK: Duration = Duration::from_secs(2);
/// The time limit for handing over leaderships during a shutdown.
const LEAVE_MAX: Duration = Duration::from_secs(3);

/// Why a step must be tried again.
enum Failed {
    Controller(ControllerError),
    Refused(ApiError),
}

impl std::fmt::Display for Failed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Controller(error) => error.fmt(f),
            Self::Refused(error) => error.fmt(f),
        }
    }
}

/// Starts the broker, then keeps it in the cluster. Never returns.
pub(crate) async fn run(
    node: Arc<Broker>,
    previous: Arc<PreviousRun>,
    raft: RaftNode,
    sessions: Arc<BrokerSessions>,
) {
    let (report, disk_hangs) = watch::channel(false);
    let serve = async {
        let (broker_epoch, postponed) = start(&node, &previous).await;
        tokio::join!(
            keep_status(&node, broker_epoch, disk_hangs),
            startup_topics::create_when_possible(&node, postponed),
        );
    };
    tokio::join!(heartbeats::run(&node, raft, sessions, report), serve);
}

/// Waits until the broker is registered and unfenced. Returns the broker epoch, and the startup topics that cannot be
/// created until more brokers have joined.
async fn start(node: &Broker, previous: &PreviousRun) -> (BrokerEpoch, Vec<CreatableTopic>) {
    let mut pause = RETRY_MIN;
    let mut logged_code = None;
    let mut duplicate = Duplicate::new(node.env.clone(), node.config.registration_timeout);
    log_first_steps(node).await;
    let mut warn_at = Some(node.env.clock.now() + DELAY_WARNING);
    loop {
        let tried = attempt(node, previous).await;
        let is_duplicate = matches!(
            &tried,
            Err(Failed::Refused(error)) if error.code == ErrorCode::DuplicateBrokerRegistration
        );
        duplicate.note(is_duplicate).await;
        match tried {
            Ok(started) => return started,
            // The controller has either a different broker epoch for this broker or no registration at all.
            Err(Failed::Refused(error)) if error.code == ErrorCode::StaleBrokerEpoch => {
                end_as_replaced(&node.env.exit).await
            }
            // A repeated refusal is not logged again.
            Err(Failed::Refused(error)) if logged_code == Some(error.code) => {}
            Err(Failed::Refused(error)) if error.code == ErrorCode::DuplicateBrokerRegistration => {
                logged_code = Some(error.code);
                tracing::warn!(
                    event = "duplicate_node",
                    %error,
                    "duplicate node.id: it is registered with a different data directory; waiting for that broker's \
                     session to expire"
                );
            }
            Err(Failed::Refused(error)) if error.code == ErrorCode::InvalidRegistration => {
                logged_code = Some(error.code);
                tracing::warn!(
                    event = "duplicate_directory",
                    %error,
                    "duplicate directory id: the data directory was copied from another node; start this node with \
                     an empty one, or unregister the other node if it is permanently gone"
                );
            }
            Err(Failed::Refused(error)) if error.code == ErrorCode::UnsupportedVersion => {
                logged_code = Some(error.code);
                tracing::warn!(
                    event = "features_unsupported",
                    %error,
                    "this version of Chronik does not support the cluster's feature levels; run the same version as \
                     the other nodes, or finish their last upgrade with `chronik cluster upgrade`"
                );
            }
            Err(failed) if warn_at.take_if(|at| *at <= node.env.clock.now()).is_some() => {
                tracing::warn!(
                    event = "start_delayed",
                    stage = %node.health.stage(),
                    "this broker cannot join the cluster yet; retrying: {failed}"
                );
            }
            Err(failed) => {
                tracing::debug!(event = "lifecycle_retry", stage = %node.health.stage(), "{failed}");
            }
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(RETRY_MAX);
    }
}

/// Waits until the cluster id and the quorum's leader are known, and logs both. The rest of start-up depends on them.
async fn log_first_steps(node: &Broker) {
    node.health.enter(Stage::Joining);
    let cluster_id = formed(node).await;
    tracing::info!(
        event = "in_cluster",
        %cluster_id,
        node_id = %node.config.node_id,
        "this node is a member of a cluster"
    );
    let leader = node.controller.leader().await;
    tracing::info!(event = "leader_known", %leader, "the metadata quorum has a leader");
}

async fn attempt(
    node: &Broker,
    previous: &PreviousRun,
) -> Result<(BrokerEpoch, Vec<CreatableTopic>), Failed> {
    let broker_epoch = match node.broker_epoch() {
        Some(broker_epoch) => broker_epoch,
        None => begin(node, previous).await?,
    };
    if let Some(disk_status) = disk_status_change(node, &node.image()) {
        set_status(node, broker_epoch, disk_status).await?;
    }
    set_status(node, broker_epoch, WantedStatus::Unfenced).await?;
    share_min_isr(node).await?;
    let postponed = startup_topics::create(node).await?;
    node.health.enter(Stage::Ready);
    Ok((broker_epoch, postponed))
}

/// Registers the broker, and waits until this node has applied the registration.
async fn begin(node: &Broker, previous: &PreviousRun) -> Result<BrokerEpoch, Failed> {
    node.health.enter(Stage::Joining);
    let cluster_id = formed(node).await;
    form(node, cluster_id).await?;
    report_first_protections(node).await?;
    node.health.enter(Stage::Registering);
    let (index, broker_epoch) = register(node, previous, cluster_id).await?;
    tracing::info!(
        event = "registered",
        node_id = %node.config.node_id,
        incarnation = %broker_epoch,
        index = %index,
        "broker registered with a new broker epoch"
    );
    // Publish the broker epoch before waiting for the metadata, because that wait may never end. If another process
    // takes over the registration at this point, this node stops receiving the metadata log.
    node.broker_epoch.send_replace(Some(broker_epoch));
    node.health.enter(Stage::CatchingUp);
    node.published(index).await;
    Ok(broker_epoch)
}

/// Keeps the broker's status at the controller up to date. If the broker was fenced for missed heartbeats, this
/// function requests unfencing, unless the disk still hangs. It also reports when the disk becomes full or has space
/// again. The process exits if another process has taken over the registration.
async fn keep_status(
    node: &Broker,
    broker_epoch: BrokerEpoch,
    mut disk_hangs: watch::Receiver<bool>,
) {
    let me = node.config.node_id;
    let mut images = node.image.clone();
    let mut has_warned = false;
    loop {
        let image = Arc::clone(&images.borrow_and_update());
        let Some(ours) = image
            .broker(me)
            .filter(|ours| ours.broker_epoch == broker_epoch)
        else {
            end_as_replaced(&node.env.exit).await;
        };
        let is_hung = *disk_hangs.borrow_and_update();
        let wants_unfencing = ours.fenced && !ours.shutting_down && !is_hung;
        if wants_unfencing && !has_warned {
            tracing::warn!(
                event = "was_fenced",
                "this broker was fenced because the controller missed its heartbeats; requesting to be unfenced"
            );
        }
        let unfenced = wants_unfencing.then_some(WantedStatus::Unfenced);
        let disk = disk_status_change(node, &image).filter(|_| !is_hung);
        let mut has_failed = false;
        for status in [unfenced, disk].into_iter().flatten() {
            let set = tokio::time::timeout(RETRY_MAX, set_status(node, broker_epoch, status));
            has_failed |= !matches!(set.await, Ok(Ok(())));
        }
        has_warned = wants_unfencing && has_failed;
        tokio::select! {
            biased;
            Ok(()) = images.changed() => {}
            Ok(()) = disk_hangs.changed() => {}
            () = node.disk_space.changed() => {}
            () = tokio::time::sleep(if has_failed { RETRY_MIN * 5 } else { STATUS_CHECK }) => {}
        }
    }
}

fn has_others(image: &MetadataImage, me: NodeId) -> bool {
    let mut others = image.brokers().filter(|broker| broker.node != me);
    others.any(BrokerRegistration::is_active)
}

/// Returns the disk status to report to the controller, if the metadata does not show that status yet. A full disk is
/// not reported if this is the only active broker, because no other broker could take over.
fn disk_status_change(node: &Broker, image: &MetadataImage) -> Option<WantedStatus> {
    let me = node.config.node_id;
    let known = image.broker(me)?.disk_full;
    match (known, node.disk_space.is_full()) {
        (false, true) if has_others(image, me) => Some(WantedStatus::DiskFull),
        (true, false) => Some(WantedStatus::DiskFreed),
        _ => None,
    }
}

/// Hands over the leadership of this broker's partitions and of the metadata log, if another broker can take it. Gives
/// up after [`LEAVE_MAX`], which is safe because no acknowledged write depends on the handover.
pub(crate) async fn leave(node: &Broker, raft: &RaftNode) {
    // Raft's image is used, because the published image may not have the other brokers yet.
    let image = Arc::clone(&raft.image().borrow());
    let me = node.config.node_id;
    let others: Vec<NodeId> = image
        .brokers()
        .filter(|broker| broker.is_active() && broker.node != me)
        .map(|broker| broker.node)
        .collect();
    let Some(broker_epoch) = node.broker_epoch().filter(|_| !others.is_empty()) else {
        return;
    };
    // Stop standing for Raft elections, because a slow election could otherwise give the leadership back to this node.
    raft.stop_campaigning();
    let left = async {
        if let Err(failed) = set_status(node, broker_epoch, WantedStatus::ShuttingDown).await {
            tracing::warn!(
                event = "not_handed_over",
                "controlled shutdown failed, leadership was not transferred: {failed}"
            );
        }
        let mut leadership = raft.leadership();
        let successors = Successors::new(raft.clone(), node.assessment.subscribe());
        if let Some(successor) = successors.best(|voter| others.contains(&voter.member.node_id)) {
            raft.transfer_leadership(successor).await;
            // An error means that Raft has stopped.
            let _ = leadership.wait_for(|now| !now.is_local).await;
        }
    };
    let left = async {
        left.await;
        // The broker fences itself, so that the cluster does not have to wait for its session to expire.
        if let Err(failed) = set_status(node, broker_epoch, WantedStatus::Fenced).await {
            tracing::debug!(
                event = "not_signed_off",
                "cannot notify the controller of the shutdown; it will fence this broker later: {failed}"
            );
        }
    };
    if tokio::time::timeout(LEAVE_MAX, left).await.is_err() {
        tracing::warn!(
            event = "not_handed_over",
            "controlled shutdown timed out; leadership moves when the controller fences this broker"
        );
    }
}

async fn set_status(
    node: &Broker,
    broker_epoch: BrokerEpoch,
    status: WantedStatus,
) -> Result<(), Failed> {
    let request = UpdateBrokerStatus {
        node: node.config.node_id,
        broker_epoch,
        status,
    };
    let (index, response) = submit(node, request).await?;
    response.map_err(Failed::Refused)?;
    node.published(index).await;
    Ok(())
}

async fn submit<R: TypedRequest>(
    node: &Broker,
    request: R,
) -> Result<(LogIndex, R::Response), Failed> {
    let response = node.controller.submit(request);
    if let Ok(response) = tokio::time::timeout(REQUEST_TIMEOUT, response).await {
        return response.map_err(Failed::Controller);
    }
    // The request has timed out, so close the connection in case it is dead. Heartbeats would also detect a dead
    // connection, but a broker sends no heartbeats before it is registered.
    let leader = node.controller.current_leader();
    if let Some(leader) = leader.filter(|leader| *leader != node.config.node_id) {
        node.peers.hang_up(leader, peer::Channel::Control);
    }
    let unknown = ControllerError::NotController { leader: None };
    Err(Failed::Controller(unknown))
}

/// Waits until the voters have agreed on a cluster.
async fn formed(node: &Broker) -> ClusterId {
    let mut known = node.data_dir.cluster_id();
    let formed = known.wait_for(Option::is_some).await.map(|id| *id);
    match formed {
        Ok(Some(cluster_id)) => cluster_id,
        // This cannot happen, because `node` keeps the sender alive.
        Ok(None) | Err(_) => std::future::pending().await,
    }
}

/// Sends CreateCluster, the first request of a new cluster. Repeating it changes nothing.
async fn form(node: &Broker, cluster_id: ClusterId) -> Result<(), Failed> {
    if node.image().cluster_id() == Some(cluster_id) {
        return Ok(());
    }
    let request = CreateCluster {
        cluster_id,
        default_durability: node.config.durability,
        features: initial_levels(node.config.initial_level),
    };
    let (index, response) = submit(node, request).await?;
    response.map_err(Failed::Refused)?;
    node.published(index).await;
    Ok(())
}

/// Gives a new cluster its protections. This precedes the first registration, so that no node ever serves without them.
async fn report_first_protections(node: &Broker) -> Result<(), Failed> {
    let own = node.config.own_protections();
    if own.0.is_empty() || node.image().brokers().next().is_some() {
        return Ok(());
    }
    let request = IncrementalAlterConfigs {
        author: None,
        resources: vec![own.report_of(node.config.node_id)],
        validate_only: false,
    };
    // A controller of an older release refuses the report, and its cluster has no protections.
    submit(node, request).await.map(drop)
}

/// Makes the node's own `min.insync.replicas` the cluster default if the cluster has none. The value must be shared,
/// because leaders use it to acknowledge writes and the controller uses it to elect leaders. If the controller refuses
/// the value, the node serves anyway and does not retry. If the cluster already has a different default, the node logs
/// a warning and keeps that default.
async fn share_min_isr(node: &Broker) -> Result<(), Failed> {
    const NAME: &str = name::MIN_INSYNC_REPLICAS;
    let own = node.config.given(NAME).filter(|text| !text.is_empty());
    let Some(own) = own else {
        return Ok(());
    };
    let image = node.image();
    if let Some(kept) = image.config(&ConfigResource::ClusterDefault, NAME) {
        if kept.trim() != own.trim() {
            tracing::warn!(
                event = "min_isr_kept",
                asked = own,
                value = kept,
                "ignoring min.insync.replicas in this node's settings, because the cluster has a different value; \
                 correct the settings, or change the cluster's value with `chronik config set --cluster \
                 min.insync.replicas=N`"
            );
        }
        return Ok(());
    }
    let alteration = ConfigAlteration {
        resource: ConfigResource::ClusterDefault,
        ops: vec![(NAME.to_owned(), AlterConfigOp::Set(Some(own.to_owned())))],
        replace: false,
    };
    let request = IncrementalAlterConfigs {
        author: None,
        resources: vec![alteration],
        validate_only: false,
    };
    let (index, response) = submit(node, request).await?;
    for (_, result) in response {
        if let Err(error) = result {
            tracing::warn!(
                event = "min_isr_not_shared",
                value = own,
                %error,
                "min.insync.replicas in this node's settings was rejected as the cluster default and has no effect"
            );
        }
    }

    node.published(index).await;
    Ok(())
}

async fn register(
    node: &Broker,
    previous: &PreviousRun,
    cluster_id: ClusterId,
) -> Result<(LogIndex, BrokerEpoch), Failed> {
    let clients = node
        .addresses
        .advertised
        .iter()
        .map(|e| (e.name.as_str(), e));
    let nodes = node.addresses.internal.iter().map(|e| (peer::LISTENER, e));
    let request = RegisterBroker {
        node: node.config.node_id,
        cluster_id,
        incarnation_id: node.replicas.incarnation_id(),
        directory_id: node.data_dir.directory_id,
        directory_state: match previous.broker_epoch {
            Some(_) => DirectoryState::Clean,
            None => DirectoryState::Intact,
        },
        previous_broker_epoch: previous.broker_epoch,
        damaged: previous.damaged.clone(),
        unsynced: previous.unsynced.clone(),
        listeners: clients
            .chain(nodes)
            .map(|(name, endpoint)| Listener {
                name: name.to_owned(),
                host: endpoint.host.clone(),
                port: endpoint.port,
                security_protocol: node.config.protocol_of(name) as i16,
            })
            .collect(),
        rack: node.config.rack.clone(),
        features: supported(),
    };
    previous.mark_reported();
    let (index, response) = submit(node, request).await?;
    Ok((index, response.map_err(Failed::Refused)?))
}
