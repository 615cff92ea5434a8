//! DescribeOperations: v0, a Chronik extension. Returns the state of each node, and the progress of all partition
//! moves.
//!
//! Behaviour: without a controller the error is NOT_CONTROLLER, and the rest of the response comes from
//! this broker's own metadata, which may be old.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_controller::{Drain, KAFKA_REASSIGNMENT};
use chronik_protocol::Str;
use chronik_protocol::generated::describe_operations_request::DescribeOperationsRequest;
use chronik_protocol::generated::describe_operations_response::{
    DescribeOperationsResponse, DescribedMove, OperatedNode,
};
use chronik_settings::broker::BrokerSettings;
use chronik_types::{ChronikVersion, ErrorCode, NodeId};

use super::operate_cluster::{bytes, count, ids};
use super::{Access, Context, Handled, Handler, message};
use crate::broker::node_reports::{Scope, level_max};
use crate::broker::survey::Survey;

pub(super) struct DescribeOperations;

impl Handler for DescribeOperations {
    type Request = DescribeOperationsRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<DescribeOperationsRequest> =
        Access::cluster(AclOperation::Describe, |_, _, error| {
            DescribeOperationsResponse {
                error_code: error.code.code(),
                error_message: message(error.message),
                ..DescribeOperationsResponse::default()
            }
        });

    async fn handle(
        context: Context,
        request: DescribeOperationsRequest,
    ) -> Handled<DescribeOperationsResponse> {
        let scope = if request.include_moves {
            Scope::Moving
        } else {
            Scope::None
        };
        let survey = Survey::take(&context.node, scope).await;
        let image = &*survey.image;
        let config = &*context.node.config;
        let settings = BrokerSettings { image, config };
        let mut moves = moves(&survey);
        let nodes = nodes(&context, &survey, &moves);
        moves.retain(|_| request.include_moves);
        DescribeOperationsResponse {
            error_code: if survey.is_current {
                ErrorCode::None.code()
            } else {
                ErrorCode::NotController.code()
            },
            error_message: None,
            feature_level: image.feature(ChronikVersion::NAME).unwrap_or(0),
            move_bytes_per_second: settings.replication_rates().moves.map_or(0, bytes),
            concurrent_moves_max: count(settings.moves().concurrent_max),
            nodes,
            moves,
            backups: survey.backups(context.node.remote.status(image)),
            opted_out_topics: image
                .live_topics()
                .map(|topic| &topic.name)
                .filter(|name| !name.is_internal() && !image.is_backed_up(name))
                .map(|name| Str::from(name.as_str()))
                .collect(),
            tiered_topics: image
                .live_topics()
                .map(|topic| &topic.name)
                .filter(|name| image.has_tiering(name))
                .map(|name| Str::from(name.as_str()))
                .collect(),
            advice: message(
                survey
                    .is_current
                    .then(|| image.advice(&survey.voters))
                    .flatten(),
            ),
        }
        .into()
    }
}

fn moves(survey: &Survey) -> Vec<DescribedMove> {
    let image = &survey.image;
    let mut moves = Vec::new();
    for topic in image.topics() {
        for (id, state) in topic.partitions() {
            let cause = match image.planned_move(topic.id, id) {
                Some(planned) => planned.cause.name(),
                None if state.reassignment.is_some() => KAFKA_REASSIGNMENT,
                None => continue,
            };
            let target = image.final_replicas(topic.id, id, state);
            let (total, copied) = survey.progress(topic, id);
            moves.push(DescribedMove {
                topic: Str::from(topic.name.as_str()),
                partition: id.get(),
                from: ids(&state.former_replicas()),
                to: ids(target),
                cause: Str::from_static(cause),
                started: state.target_replicas() == target,
                bytes: bytes(total),
                copied_bytes: bytes(copied),
                stall: message(image.move_stall(topic, id, state)),
            });
        }
    }
    moves
}

fn nodes(context: &Context, survey: &Survey, moves: &[DescribedMove]) -> Vec<OperatedNode> {
    let image = &survey.image;
    let mut leaders: BTreeMap<NodeId, usize> = BTreeMap::new();
    let states = image.topics().flat_map(|topic| topic.partitions());
    for leader in states.filter_map(|(_, state)| state.leader) {
        *leaders.entry(leader).or_default() += 1;
    }
    let described = survey.nodes().into_iter().map(|node| {
        let intent = image.node_intent(node);
        let blockers = survey.restart_blockers(node);
        OperatedNode {
            node_id: node.get(),
            version: survey.version(node).map(Str::from),
            feature_level_max: image.broker(node).map_or(0, level_max),
            fenced: !image.is_active(node),
            voter: survey.voters.contains(&node),
            maintenance: intent.maintenance,
            drain: match intent.drain {
                Drain::Off | Drain::Removed(_) => 0,
                Drain::Draining => 1,
                Drain::Removing => 2,
            },
            replicas: count(image.replica_count(node)),
            leaders: count(leaders.get(&node).copied().unwrap_or(0)),
            out_of_sync_replicas: count(image.out_of_sync_replicas(node)),
            restart_blockers: blockers.into_iter().map(Str::from).collect(),
            stall: message(drain_stall(survey, node, moves)),
            disk_faults: Vec::from_iter(
                context
                    .node
                    .cluster_health
                    .disk_fault_text(image, node)
                    .map(Str::from),
            ),
            aside_cause: image
                .broker(node)
                .and_then(|broker| broker.aside)
                .map(|cause| cause.name().into()),
            tls_faults: survey.tls_faults(node).into_iter().map(Str::from).collect(),
        }
    });
    described.collect()
}

/// Why a node's drain or removal does not proceed.
fn drain_stall(survey: &Survey, node: NodeId, moves: &[DescribedMove]) -> Option<String> {
    let image = &survey.image;
    let intent = survey.image.node_intent(node);
    if intent.takes_replicas() {
        return None;
    }
    let replicas = image.replica_count(node);
    if replicas == 0 {
        let down = survey
            .voters
            .iter()
            .filter(|v| **v != node && !image.is_active(**v));
        let down: Vec<_> = down.map(ToString::to_string).collect();
        let must_lose_vote = intent.drain == Drain::Removing && survey.voters.contains(&node);
        return (must_lose_vote && down.len() * 2 + 1 >= survey.voters.len()).then(|| {
            let down = down.join(", ");
            format!("the other voters have no running majority (down: {down})")
        });
    }
    let mut leaving = moves.iter().filter(|step| !step.to.contains(&node.get()));
    let stalled = leaving.find_map(|step| {
        let stall = step
            .stall
            .as_ref()
            .filter(|_| step.from.contains(&node.get()))?;
        Some(format!("{}-{}: {stall}", step.topic, step.partition))
    });
    stalled.or_else(|| {
        (moves.is_empty() && image.has_unplanned_drain()).then(|| {
            format!(
                "{replicas} replica(s) cannot be placed; `chronik cluster drain {node} --dry-run` says why"
            )
        })
    })
}
