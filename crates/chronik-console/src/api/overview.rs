//! The user's session, the cluster's health, and the counters behind the charts.

mod causes;

use chronik_client::MoveProgress;
use chronik_client::health::{Health, Overview, Status};
use chronik_controller::registry_topic;
use chronik_types::Groups;
use serde_json::{Value, json};

use super::{Call, Outcome, bodies, node_ids, respond};
use crate::cluster::{Unavailable, describe_error};
use crate::error::ApiError;
use crate::node::Report;

/// A response lists at most this many unhealthy partitions, and this many moves. The counts include the unlisted ones.
const LISTED_MAX: usize = 500;

pub(super) async fn session(call: &Call) -> Outcome {
    let operations = call.cluster.operations().await?;
    let groups = call.user.principal().groups();
    let groups = (matches!(groups, Groups::Known(_)) || call.user.principal().is_oidc())
        .then(|| Vec::from_iter(groups.names()));
    let account = call
        .user
        .account()
        .map(|(name, is_renewable)| json!({ "name": name, "renewable": is_renewable }));
    Ok(json!({
        "principal": call.user.principal().as_str(),
        "groups": groups,
        "account": account,
        "authenticated": call.user.is_authenticated(),
        "read_only_reason": call.read_only_reason,
        "cluster_operations": operations,
        "cluster_id": call.cluster.client.cluster().id,
        "node": call.user.node_id().get(),
        "registry": call.registry_access.as_ref().map(|access| access.kind),
        "nodes": node_ids(&call.cluster.nodes()),
        "version": env!("CARGO_PKG_VERSION"),
    }))
}

/// What a client needs to connect.
pub(super) async fn connection(call: &Call) -> Outcome {
    Ok(json!({
        "bootstrap_servers": Vec::from_iter(call.user.advertised_addresses().into_values()),
        "protocol": call.listener.protocol,
        "mechanisms": call.listener.mechanisms,
        "registry": call.listener.registry.map(|(scheme, port)| json!({"scheme": scheme, "port": port})),
    }))
}

/// The cluster's health, as `chronik cluster status` computes it.
pub(super) async fn status(call: &Call) -> Result<Status, ApiError> {
    let mut overview = Overview::take(&call.cluster.client, &[], describe_error).await?;
    // The page and its suggested commands must show the advertised addresses, which clients use.
    for (id, address) in call.user.advertised_addresses() {
        let node = overview.nodes.get_mut(&id);
        if let Some(registered) = node.and_then(|node| node.registered.as_mut()) {
            registered.addr = address;
        }
    }
    let health = Health::of(&overview);
    Ok(Status { overview, health })
}

pub(super) async fn cluster(call: &Call) -> Outcome {
    let mut status = Box::pin(status(call)).await?;
    let unhealthy = status.health.partitions.len();
    let partition_causes = causes::of_partitions(&status.health.partitions);
    status.health.partitions.truncate(LISTED_MAX);
    // The registry's topic is marked as internal, as it is in the topic list.
    if let Some(schemas) = status.overview.topics.get_mut(registry_topic::TOPIC) {
        schemas.internal = true;
    }
    let operations = status.overview.operations.as_ref();
    let moves = operations.map_or(&[][..], |operations| &operations.moves);
    let mut listed: Vec<_> = moves.iter().collect();
    listed.sort_by_key(|progress| !progress.started);
    respond(bodies::Cluster {
        status: status.json(),
        unhealthy_partition_count: unhealthy,
        partition_causes,
        move_list: listed
            .into_iter()
            .take(LISTED_MAX)
            .map(MoveProgress::json)
            .collect(),
        move_groups: causes::of_moves(moves),
    })
}

pub(super) async fn traffic(call: &Call) -> Outcome {
    counters(call, Report::Traffic).await
}

pub(super) async fn topic_traffic(call: &Call) -> Outcome {
    counters(call, Report::TopicTraffic(call.parameter("topic"))).await
}

/// Returns each node's counters. They are not summed, because a node's counters reset when it restarts.
async fn counters(call: &Call, report: Report) -> Outcome {
    let mut unavailable = Unavailable::default();
    let reports = call.cluster.reports(report, &mut unavailable).await?;
    let nodes = reports.into_iter().filter_map(|(node, mut report)| {
        let fields = report.as_object_mut()?;
        fields.insert("node".to_owned(), node.get().into());
        Some(report)
    });
    Ok(json!({ "nodes": nodes.collect::<Value>(), "unavailable": unavailable.json() }))
}
