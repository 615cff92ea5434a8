//! DescribeQuorum: v0-v2. Describes the replicas of the metadata log and their progress (KIP-595, KIP-836).
//!
//! Behaviour: every node describes the quorum as the leader of the metadata log sees it. If there is no leader, the
//! error is NOT_LEADER_OR_FOLLOWER. The only valid partition is the metadata log itself. If a request names any other
//! partition, or several partitions, every requested partition is reported as unknown, as in Kafka. Voters are listed
//! before observers.
//!
//! Version notes: v1 adds the last fetch and last caught-up timestamps; v2 adds directory ids, addresses and error
//! messages (KIP-853). In v2, a Chronik client may also request the age of the receiving node's metadata image.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use chronik_controller::acl::AclOperation;
use chronik_protocol::generated::describe_quorum_request::DescribeQuorumRequest;
use chronik_protocol::generated::describe_quorum_response::{
    DescribeQuorumResponse, Listener, Node, NodeBudget, NodeImage, NodeStall, PartitionData,
    ReplicaState, StalledPartition, TopicData,
};
use chronik_settings::Endpoint;
use chronik_types::{CollectBTree, ErrorCode, Timestamp, Uuid};

use super::access::TopicKey;
use super::{Access, Context, Handled, Handler, message};
use crate::broker::Broker;
use crate::broker::budget_usage::BudgetUsage;
use crate::metadata::quorum::{Quorum, QuorumReplica};
use crate::telemetry::health::{FilesStatus, Stage};
use crate::telemetry::stalls::Stall;

/// Kafka's name of the metadata log; its only partition is 0.
const TOPIC: &str = "__cluster_metadata";
/// The listener name that is reported for the inter-node addresses.
const LISTENER: &str = "INTERNAL";

pub(super) struct DescribeQuorum;

impl Handler for DescribeQuorum {
    type Request = DescribeQuorumRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=2;
    const ACCESS: Access<DescribeQuorumRequest> =
        Access::cluster(AclOperation::Describe, |_, _, error| {
            DescribeQuorumResponse {
                error_code: error.code.code(),
                error_message: message(error.message),
                ..DescribeQuorumResponse::default()
            }
        });

    async fn handle(
        context: Context,
        request: DescribeQuorumRequest,
    ) -> Handled<DescribeQuorumResponse> {
        let node = &context.node;
        let mut response = if requests_metadata_log(&request) {
            match node.quorum.describe().await {
                Some(mut quorum) => {
                    // Hide removed nodes. A removed node briefly stays a Raft learner, only so that it can receive the
                    // record of its own removal.
                    let image = node.image();
                    quorum.replicas.retain(|replica| {
                        !image.is_removed(replica.member.node_id, replica.member.directory_id)
                    });
                    let mut response = describe(&quorum, node.env.clock.wall());
                    if context.version < 2 {
                        leave_out_directories(&mut response);
                    }
                    response
                }
                None => refuse(
                    &request,
                    ErrorCode::NotLeaderOrFollower,
                    "The metadata quorum has no reachable leader.",
                ),
            }
        } else {
            refuse(
                &request,
                ErrorCode::UnknownTopicOrPartition,
                "This server does not host this topic-partition.",
            )
        };
        if request.include_image {
            let budgets = Box::pin(node.budget_usage()).await;
            response.image = Some(NodeImage {
                budgets: budgets.iter().map(budget).collect(),
                links: node.cluster_health.faulty_links(),
                stalled_partitions: stalled_partitions(&context),
                cut_off: node.health.cut_off_since().is_some(),
                ..image_of(node)
            });
        }
        response.into()
    }
}

fn requests_metadata_log(request: &DescribeQuorumRequest) -> bool {
    match &request.topics[..] {
        [topic] if topic.topic_name.as_str() == TOPIC => {
            matches!(&topic.partitions[..], [partition] if partition.partition_index == 0)
        }
        _ => false,
    }
}

fn refuse(request: &DescribeQuorumRequest, code: ErrorCode, why: &str) -> DescribeQuorumResponse {
    let topics = request.topics.iter().map(|topic| TopicData {
        topic_name: topic.topic_name.clone(),
        partitions: topic
            .partitions
            .iter()
            .map(|partition| PartitionData {
                partition_index: partition.partition_index,
                error_code: code.code(),
                error_message: message(Some(why.to_owned())),
                ..PartitionData::default()
            })
            .collect(),
    });
    DescribeQuorumResponse {
        topics: topics.collect(),
        ..DescribeQuorumResponse::default()
    }
}

fn describe(quorum: &Quorum, now: Timestamp) -> DescribeQuorumResponse {
    let states = |voters: bool| {
        let replicas = quorum.replicas.iter();
        replicas
            .filter(|replica| replica.is_voter == voters)
            .map(|replica| state(replica, now))
            .collect()
    };
    let partition = PartitionData {
        leader_id: quorum.leader.get(),
        leader_epoch: i32::try_from(quorum.term).unwrap_or(i32::MAX),
        high_watermark: offset(quorum.high_watermark),
        current_voters: states(true),
        observers: states(false),
        ..PartitionData::default()
    };
    DescribeQuorumResponse {
        topics: vec![TopicData {
            topic_name: TOPIC.into(),
            partitions: vec![partition],
        }],
        nodes: nodes(quorum),
        ..DescribeQuorumResponse::default()
    }
}

fn state(replica: &QuorumReplica, now: Timestamp) -> ReplicaState {
    let at = |ago: Option<Duration>| ago.map_or(-1, |ago| now.as_millis() - millis(ago));
    ReplicaState {
        replica_id: replica.member.node_id.get(),
        replica_directory_id: replica.member.directory_id.get(),
        log_end_offset: replica.log_end.map_or(-1, offset),
        last_fetch_timestamp: at(replica.heard_ago),
        last_caught_up_timestamp: at(replica.caught_up_ago),
    }
}

/// Clears the directory ids and node addresses, which versions before v2 do not have.
fn leave_out_directories(response: &mut DescribeQuorumResponse) {
    response.nodes.clear();
    let topics = response.topics.iter_mut();
    for partition in topics.flat_map(|topic| &mut topic.partitions) {
        let voters = partition.current_voters.iter_mut();
        for state in voters.chain(&mut partition.observers) {
            state.replica_directory_id = Uuid::ZERO;
        }
    }
}

/// Lists each node's inter-node address once. The quorum can briefly have two entries for one node, after the node gets
/// a new data directory.
fn nodes(quorum: &Quorum) -> Vec<Node> {
    let replicas = quorum.replicas.iter();
    let known: BTreeMap<i32, Listener> = replicas
        .filter_map(|replica| {
            let endpoint = Endpoint::parse(&replica.address).ok()?;
            let listener = Listener {
                name: LISTENER.into(),
                host: endpoint.host.into(),
                port: endpoint.port,
            };
            Some((replica.member.node_id.get(), listener))
        })
        .collect_btree();
    let node = |(node_id, listener)| Node {
        node_id,
        listeners: vec![listener],
    };
    known.into_iter().map(node).collect()
}

/// Lists the stalled partitions of the topics that the client may describe.
fn stalled_partitions(context: &Context) -> Vec<StalledPartition> {
    let image = context.node.image();
    let stalled = context.node.cluster_health.stalled_partitions().into_iter();
    stalled
        .filter(|(partition, _)| {
            context
                .visible_topic(&image, TopicKey::Name(partition.topic.as_str()))
                .is_some()
        })
        .map(|(partition, awaited)| StalledPartition {
            topic: partition.topic.as_str().into(),
            partition: partition.partition.get(),
            awaited: awaited.iter().map(|node| node.get()).collect(),
        })
        .collect()
}

fn image_of(node: &Broker) -> NodeImage {
    let age = node.image_age();
    let stalls = Stall::all(&node.env).into_iter().map(|stall| NodeStall {
        cause: stall.cause.name().into(),
        waited_ms: millis(stall.waited),
    });
    let corrupt_since = node.replicas.logs().integrity_stats().corrupt_since;
    let stalls = stalls.chain(corrupt_since.map(|since| NodeStall {
        cause: "segment_repair".into(),
        waited_ms: millis(node.env.clock.now().since(since)),
    }));
    NodeImage {
        node_id: node.config.node_id.get(),
        end_offset: offset(age.end),
        high_watermark: offset(age.high_watermark),
        leader_contact_ms: age.contact_ago.map_or(-1, millis),
        time_ms: node.env.clock.wall().as_millis(),
        stalls: stalls.collect(),
        intended_voters: intended_voters(node),
        pending_stage: match node.health.stage() {
            Stage::Ready => "".into(),
            stage => stage.to_string().into(),
        },
        clock_skew_ms: node.env.clock.excessive_skew_ms().unwrap_or(0),
        files_not_applied: node.health.files_status() == FilesStatus::NotApplied,
        files_drifted: node.health.files_status() == FilesStatus::Drifted,
        ..NodeImage::default()
    }
}

/// Returns the ids of the current and future voters. These are the nodes that an operator has added as voters, plus the
/// nodes listed in this node's `chronik.voters`. A listed node is left out if an operator has decided that it should
/// not vote.
fn intended_voters(node: &Broker) -> Vec<i32> {
    let image = node.image();
    let config = &node.config;
    let has_offers = config.join.is_empty();
    let listed = config.voters.iter().map(|voter| voter.node_id);
    let listed = listed.filter(|id| {
        let intent = image.node_intent(*id);
        has_offers && intent.vote.is_none() && intent.takes_replicas()
    });
    let added = image.node_intents();
    let added = added.filter_map(|(id, intent)| (intent.vote == Some(true)).then_some(id));
    listed.chain(added).map(|id| id.get()).collect()
}

fn budget(usage: &BudgetUsage) -> NodeBudget {
    NodeBudget {
        name: usage.name.into(),
        used: i64::try_from(usage.used).unwrap_or(i64::MAX),
        limit: i64::try_from(usage.limit).unwrap_or(i64::MAX),
        is_critical: usage.is_critical,
        remedy: usage.remedy.into(),
    }
}

fn offset(end: u64) -> i64 {
    i64::try_from(end).unwrap_or(i64::MAX)
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use chronik_protocol::generated::describe_quorum_request as asked;
    use chronik_raft::Member;
    use chronik_types::{DirectoryId, NodeId};

    use super::*;

    fn request(partitions: &[(&str, &[i32])]) -> DescribeQuorumRequest {
        let topic = |(name, partitions): &(&str, &[i32])| asked::TopicData {
            topic_name: (*name).into(),
            partitions: partitions
                .iter()
                .map(|index| asked::PartitionData {
                    partition_index: *index,
                })
                .collect(),
        };
        DescribeQuorumRequest {
            topics: partitions.iter().map(topic).collect(),
            ..DescribeQuorumRequest::default()
        }
    }

    #[test]
    fn a_request_must_name_only_the_metadata_partition() {
        assert!(requests_metadata_log(&request(&[(TOPIC, &[0])])));
        for other in [
            request(&[]),
            request(&[(TOPIC, &[1])]),
            request(&[(TOPIC, &[0, 1])]),
            request(&[("t", &[0])]),
            request(&[(TOPIC, &[0]), ("t", &[0])]),
        ] {
            assert!(!requests_metadata_log(&other), "{other:?}");
        }
    }

    #[test]
    fn replicas_are_reported_with_local_timestamps_and_each_address_once() {
        let replica = |id, directory, is_voter, log_end| QuorumReplica {
            member: Member {
                node_id: NodeId::new(id),
                directory_id: DirectoryId::new(Uuid::from_bytes([directory; 16])),
            },
            address: format!("[::1]:{id}"),
            is_voter,
            log_end,
            heard_ago: log_end.map(|_| Duration::from_millis(40)),
            caught_up_ago: None,
        };
        let quorum = Quorum {
            leader: NodeId::new(1),
            term: u64::from(u32::MAX),
            high_watermark: 9,
            replicas: vec![
                replica(1, 1, true, Some(10)),
                replica(2, 2, true, None),
                replica(2, 3, false, Some(4)),
            ],
        };
        let response = describe(&quorum, Timestamp::from_millis(1000));
        let partition = &response.topics[0].partitions[0];
        assert_eq!(
            (partition.leader_epoch, partition.high_watermark),
            (i32::MAX, 9)
        );
        let reported = |states: &[ReplicaState]| -> Vec<_> {
            let state = |s: &ReplicaState| {
                let times = (s.last_fetch_timestamp, s.last_caught_up_timestamp);
                (s.replica_id, s.log_end_offset, times)
            };
            states.iter().map(state).collect()
        };
        let voters = [(1, 10, (960, -1)), (2, -1, (-1, -1))];
        assert_eq!(reported(&partition.current_voters), voters);
        assert_eq!(reported(&partition.observers), [(2, 4, (960, -1))]);
        let nodes: Vec<_> = response.nodes.iter().map(|node| node.node_id).collect();
        assert_eq!(nodes, [1, 2]);
        assert_eq!(response.nodes[0].listeners[0].host.as_str(), "::1");
    }
}
