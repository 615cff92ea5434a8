//! The faults of a chaos run: how each is drawn from the seed, and what it does.
//!
//! Every fault begins in a healthy cluster and destroys the data of at most one node, so no
//! acknowledged record may be lost. Records are deleted only after every group has read them. A fault
//! that would have no effect fails the run.

use std::time::Duration;

use chronik_client::{ConfigChange, ConfigTarget, Connection, IfMissing};
use chronik_protocol::generated::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use chronik_types::{ErrorCode, Offset, PartitionId};
use rand::Rng;
use rand::seq::SliceRandom;
use tokio::time::sleep;

use super::client::Library;
use super::ledger::{RECREATED, TOPICS, TRIMMED, any_partition};
use super::members::{CONSUMER_MEMBERS, RECREATED_MEMBER, STEADY_MEMBERS, group};
use super::system::{NODES, System};
use crate::Failure;

const PRODUCER_EXPIRATION: &str = "producer.id.expiration.ms";

/// A kind of fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Kill,
    Restart,
    Pause,
    Wipe,
    Reassign,
    Recreate,
    DeleteRecords,
    ExpireProducers,
    Rebalance,
}

/// One fault, with all the parameters that were drawn from the seed.
#[derive(Debug)]
pub(super) enum Fault {
    /// Sends SIGKILL to one, two or all nodes.
    Kill { nodes: Vec<usize>, down: Duration },
    /// Stops a node with SIGTERM and starts it again. If `paused` is set, that follower is paused first. The producers'
    /// batches then stay unacknowledged, and are sent again after the restart.
    Restart { node: usize, paused: Option<usize> },
    /// Pauses a node with SIGSTOP. The pause is either much shorter or longer than the broker session timeout.
    Pause { node: usize, lasts: Duration },
    /// The node is killed and returns with an empty data directory.
    Wipe { node: usize },
    /// Removes one of the partition's three replicas, or adds the third back. A node may be killed during the
    /// reassignment.
    Reassign {
        topic: &'static str,
        partition: i32,
        order: [usize; 3],
        killed: Option<usize>,
    },
    /// Deletes and re-creates a topic while the client programs keep running. A node may be down during both steps.
    Recreate { down: Option<usize> },
    /// Deletes this percentage of each partition's records. A node may be killed right afterwards.
    DeleteRecords { percent: i64, killed: Option<usize> },
    /// The producers stay idle for longer than `producer.id.expiration.ms`, and all nodes restart.
    ExpireProducers,
    /// These members leave and join again in every library, one after the other.
    Rebalance { members: [u32; 2] },
}

impl Kind {
    pub(super) const ALL: [Self; 9] = [
        Self::Kill,
        Self::Restart,
        Self::Pause,
        Self::Wipe,
        Self::Reassign,
        Self::Recreate,
        Self::DeleteRecords,
        Self::ExpireProducers,
        Self::Rebalance,
    ];

    pub(super) fn draw(self, rng: &mut impl Rng) -> Fault {
        let mut order = NODES;
        order.shuffle(rng);
        let node = order[0];
        let coin = rng.random::<bool>();
        let another = coin.then_some(order[1]);
        match self {
            Self::Kill => Fault::Kill {
                nodes: order[..if coin { 1 } else { rng.random_range(2..=3) }].to_vec(),
                down: Duration::from_millis(rng.random_range(0..2000)),
            },
            Self::Restart => Fault::Restart {
                node,
                paused: another,
            },
            Self::Pause => Fault::Pause {
                node,
                lasts: Duration::from_millis(rng.random_range(if coin {
                    300..3000
                } else {
                    10_000..12_000
                })),
            },
            Self::Wipe => Fault::Wipe { node },
            Self::Reassign => {
                let (topic, partition) = any_partition(rng);
                Fault::Reassign {
                    topic,
                    partition,
                    order,
                    killed: coin.then(|| NODES[rng.random_range(0..NODES.len())]),
                }
            }
            Self::Recreate => Fault::Recreate { down: another },
            Self::DeleteRecords => Fault::DeleteRecords {
                percent: rng.random_range(20..180).min(100),
                killed: another,
            },
            Self::ExpireProducers => Fault::ExpireProducers,
            Self::Rebalance => Fault::Rebalance {
                members: [STEADY_MEMBERS, CONSUMER_MEMBERS].map(|pair| pair[usize::from(coin)]),
            },
        }
    }
}

impl Fault {
    /// Injects the fault. Returns once all nodes are running again, without waiting for the cluster to be healthy.
    pub(super) async fn inject(&self, system: &mut System) -> Result<(), Failure> {
        match *self {
            Self::Kill { ref nodes, down } => {
                system.kill(nodes)?;
                sleep(down).await;
                system.start_nodes(nodes)
            }
            Self::Restart { node, paused } => restart(system, node, paused).await,
            Self::Pause { node, lasts } => {
                system.cluster.nodes.node(node)?.pause()?;
                sleep(lasts).await;
                Ok(system.cluster.nodes.node(node)?.resume()?)
            }
            Self::Wipe { node } => {
                system.kill(&[node])?;
                let data = system.data_dir(node);
                std::fs::remove_dir_all(&data).map_err(Failure::io(data.display()))?;
                system.start_nodes(&[node])
            }
            Self::Reassign {
                topic,
                partition,
                order,
                killed,
            } => reassign(system, (topic, partition), order, killed.as_slice()).await,
            Self::Recreate { down } => recreate(system, down.as_slice()).await,
            Self::DeleteRecords { percent, killed } => {
                delete_records(system, percent, killed.as_slice()).await
            }
            Self::ExpireProducers => expire_producers(system).await,
            Self::Rebalance { members } => {
                for member in members {
                    system.leave(member).await?;
                    system.join(member);
                }
                Ok(())
            }
        }
    }
}

async fn restart(system: &mut System, node: usize, paused: Option<usize>) -> Result<(), Failure> {
    if let Some(paused) = paused {
        system.cluster.nodes.node(paused)?.pause()?;
        sleep(Duration::from_secs(1)).await;
    }
    system.terminate(&[node])?;
    if let Some(paused) = paused {
        system.cluster.nodes.node(paused)?.resume()?;
    }
    system.start_nodes(&[node])
}

async fn reassign(
    system: &mut System,
    (topic, partition): (&str, i32),
    order: [usize; 3],
    killed: &[usize],
) -> Result<(), Failure> {
    let current = replicas(system, topic, partition).await?;
    let count = if current.len() == order.len() { 2 } else { 3 };
    let id = |node: &usize| i32::try_from(*node).expect("node ids are small");
    let target: Vec<i32> = order[..count].iter().map(id).collect();
    let request = AlterPartitionReassignmentsRequest {
        topics: vec![ReassignableTopic {
            name: topic.into(),
            partitions: vec![ReassignablePartition {
                partition_index: partition,
                replicas: Some(target.clone()),
            }],
        }],
        ..Default::default()
    };
    let is_accepted = async |system: &System| {
        submit(system.cluster.nodes.addresses.kafka_of(order[0]), &request).await
    };
    system
        .wait_for("a controller to accept the reassignment", is_accepted)
        .await?;
    system.kill(killed)?;
    system.start_nodes(killed)?;
    let what = format!("the replicas {target:?} for {topic}-{partition}");
    let is_complete =
        async |system: &System| Ok(replicas(system, topic, partition).await? == target);
    system.wait_for(&what, is_complete).await
}

/// Sends the reassignment request. Returns `false` if the request must be retried, for example after a change of
/// controller, which can happen on a busy machine.
async fn submit(
    address: &str,
    request: &AlterPartitionReassignmentsRequest,
) -> Result<bool, Failure> {
    let call = async { Connection::connect(address).await?.call(request, 0).await };
    let response = match call.await {
        Err(error) if error.is_retriable() => return Ok(false),
        response => response?,
    };
    let mut partitions = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions);
    let code = partitions
        .next()
        .map_or(response.error_code, |first| first.error_code);
    match ErrorCode::from_code(code) {
        Some(ErrorCode::None) => Ok(true),
        Some(ErrorCode::NotController | ErrorCode::RequestTimedOut) => Ok(false),
        _ => Err(Failure::new(format!(
            "the reassignment failed: {response:?}"
        ))),
    }
}

async fn replicas(system: &System, topic: &str, partition: i32) -> Result<Vec<i32>, Failure> {
    let topic = system.admin.topic(topic, IfMissing::Fail).await?;
    let partition = topic.partitions.get(&PartitionId::new(partition));
    let replicas = partition.iter().flat_map(|partition| &partition.replicas);
    Ok(replicas.map(|node| node.get()).collect())
}

/// Deletes and re-creates the topic. The topic's consumers are closed during both steps, because no library guarantees
/// that a running consumer notices that the new topic's offsets start again at 0.
async fn recreate(system: &mut System, down: &[usize]) -> Result<(), Failure> {
    system.drain(&[RECREATED]).await?;
    system.read_back(RECREATED).await?;
    system.leave(RECREATED_MEMBER).await?;
    system.kill(down)?;
    system.delete_topic(RECREATED).await?;
    system.create_topic(RECREATED).await?;
    system.start_nodes(down)?;
    for library in Library::ALL {
        let group = group(library, RECREATED_MEMBER);
        let what = format!("the removal of the deleted topic's offsets from the group {group}");
        let is_empty = async |system: &System| {
            let offsets = system.admin.group_offsets(&group).await?;
            Ok(offsets.is_empty())
        };
        system.wait_for(&what, is_empty).await?;
    }
    system.command_all(&format!("recreated {RECREATED}"));
    system.ledger.lock().recreated(RECREATED);
    system.join(RECREATED_MEMBER);
    wait_for_producer_state(system, &[RECREATED]).await
}

/// Waits until every partition has producer state for every producer. As in Kafka, a partition without that state
/// accepts any sequence number in the producer's first batch. If the next fault delayed the first batch, the partition
/// could accept a later batch before it, and the first batch would never be delivered.
async fn wait_for_producer_state(system: &mut System, topics: &[&str]) -> Result<(), Failure> {
    for topic in topics {
        let what = format!("every producer to write to every partition of {topic}");
        system
            .wait_for_ledger(&what, |ledger| ledger.is_written_by_all(topic))
            .await?;
    }
    Ok(())
}

async fn delete_records(
    system: &mut System,
    percent: i64,
    killed: &[usize],
) -> Result<(), Failure> {
    system.drain(&[TRIMMED]).await?;
    let mut deleted = 0;
    for (partition, range) in system.read_back(TRIMMED).await? {
        let records = range.end.get() - range.start.get();
        let before = Offset::new(range.end.get() - records * (100 - percent) / 100);
        let index = partition.get();
        let offset = before.get().unsigned_abs();
        system
            .ledger
            .lock()
            .deleting_records(TRIMMED, index, offset);
        let start = system
            .admin
            .delete_records(TRIMMED, partition, Some(before));
        let start = start.await?;
        if start != before {
            let text = format!("{TRIMMED}-{index} starts at {start} after deleting below {before}");
            return Err(Failure::new(text));
        }
        deleted += before.get() - range.start.get();
    }
    if deleted == 0 {
        return Err(Failure::new("DeleteRecords had no record to delete"));
    }
    system.kill(killed)?;
    system.ledger.lock().set_paused(TRIMMED, false);
    system.start_nodes(killed)
}

/// Expires all producer state by briefly lowering `producer.id.expiration.ms`.
///
/// The setting is lowered only while no batch is in flight, because a batch that is retried after the expiry would be
/// stored twice, as in Kafka. The nodes are then shut down cleanly, because a node removes expired producers when it
/// writes its producer snapshots.
async fn expire_producers(system: &mut System) -> Result<(), Failure> {
    system.drain(&TOPICS).await?;
    let name = PRODUCER_EXPIRATION.to_owned();
    let cluster = ConfigTarget::Cluster;
    let short = [ConfigChange::Set(name.clone(), "200".to_owned())];
    system.admin.alter_configs(&cluster, &short).await?;
    sleep(Duration::from_millis(500)).await;
    system.terminate(&NODES)?;
    system.start_nodes(&NODES)?;
    let default = [ConfigChange::Delete(name)];
    system.admin.alter_configs(&cluster, &default).await?;
    system.wait_healthy().await?;
    for topic in TOPICS {
        system.ledger.lock().producers_expired(topic);
    }
    wait_for_producer_state(system, &TOPICS).await
}
