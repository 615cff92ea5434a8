//! JSON reports for the console, with node state that the Kafka protocol does not expose.
//!
//! A report is `null` if the user is not authorized for it. A list is under the key `items`. Later versions only add
//! keys.

use chronik_controller::acl::{AclOperation, Resource};
use chronik_security::audit::Caller;
use chronik_types::Uuid;
use serde_json::{Value, json};

use crate::broker::Broker;

/// The most followers in a report.
const FOLLOWERS_MAX: usize = 2000;

/// Builds a report if the caller has Describe on the cluster.
pub(super) fn with_cluster_describe(
    node: &Broker,
    caller: Caller<'_>,
    report: impl FnOnce(&Broker) -> Value,
) -> Value {
    match node.authorize(caller, "/api/v1", AclOperation::Describe, Resource::CLUSTER) {
        Ok(()) => report(node),
        Err(_) => Value::Null,
    }
}

pub(super) fn traffic(node: &Broker) -> Value {
    let mut report = node.metrics.traffic();
    report["produced_records"] = node.replicas.traffic().produced_records().into();
    report["at_ms"] = node.env.clock.wall().as_millis().into();
    report
}

/// The counters of one topic or of all topics, limited to the topics that the user may describe.
pub(super) fn topic_traffic(node: &Broker, caller: Caller<'_>, only: Option<&str>) -> Value {
    let clock = &node.env.clock;
    let items = node.replicas.traffic().report(clock.now(), |name| {
        only.is_none_or(|only| only == name.as_str())
            && node.may(
                caller,
                AclOperation::Describe,
                Resource::topic(name.as_str()),
            )
    });
    json!({ "at_ms": clock.wall().as_millis(), "items": items })
}

pub(super) fn traffic_history(node: &Broker) -> Value {
    node.history.traffic.lock().report()
}

/// Reports a group's recorded lag and offsets. Each sample is a sum over the group's topics and cannot be filtered by
/// topic. The list is therefore empty unless the user may describe the group and all its topics.
pub(super) fn group_history(node: &Broker, caller: Caller<'_>, group: &str) -> Value {
    let image = node.image();
    let now = node.env.clock.now();
    let history = node.history.groups.lock().report(now, group);
    let may_describe = |resource: Resource<'_>| node.may(caller, AclOperation::Describe, resource);
    let history = history.filter(|(topics, _)| {
        let mut topics = topics.iter().map(|id| image.topic_by_id(*id));
        may_describe(Resource::group(group))
            && topics.all(|t| t.is_some_and(|t| may_describe(Resource::topic(t.name.as_str()))))
    });
    json!({ "items": history.map_or_else(|| json!([]), |(_, items)| items) })
}

pub(super) fn clients(node: &Broker) -> Value {
    node.clients.connected()
}

pub(super) fn client_instances(node: &Broker) -> Value {
    let subscriptions = node.client_metrics.subscriptions(&node.image());
    let mut report = node.client_metrics.report(node.env.clock.now());
    report["subscriptions"] = subscriptions.count().into();
    report["invalid_subscriptions"] = subscriptions.invalid_count().into();
    report
}

pub(super) fn client_metrics(node: &Broker, id: Uuid) -> Value {
    node.client_metrics
        .report_instance(node.env.clock.now(), id)
}

/// Reports the latest authorization denials. A user without Describe on the cluster sees only the denials of that
/// user's own requests.
pub(super) fn denials(node: &Broker, caller: Caller<'_>) -> Value {
    let is_restricted = !node.may(caller, AclOperation::Describe, Resource::CLUSTER);
    node.security
        .audit
        .denials(is_restricted.then_some(caller.principal))
}

/// The followers outside the ISR, in the topics that the user may describe.
pub(super) fn followers(node: &Broker, caller: Caller<'_>) -> Value {
    let image = node.image();
    let now = node.env.clock.now();
    let mut items = Vec::new();
    for partition in node.replicas.live() {
        let (topic, id) = partition.key();
        let Some(state) = image.topic_by_id(topic).and_then(|t| t.partition(id)) else {
            continue;
        };
        let name = partition.topic.as_str();
        let may_describe = || node.may(caller, AclOperation::Describe, Resource::topic(name));
        if state.isr.len() == state.replicas.len() || !may_describe() {
            continue;
        }
        for follower in state.replicas.iter().filter(|n| !state.isr.contains(n)) {
            let Some(progress) = partition.follower_progress(*follower) else {
                continue;
            };
            let caught_up = progress.caught_up_at;
            items.push(json!({
                "topic": name,
                "partition": id.get(),
                "follower": follower.get(),
                "being_added": state.changing_replicas()[0].contains(follower),
                "fenced": !image.is_active(*follower),
                "records_behind": progress.records_behind,
                "caught_up_ms_ago": caught_up.map(|at| now.since(at).as_millis() as u64),
                "syncing_backlog": progress.is_syncing_backlog,
                "throttled": partition.is_follower_throttled(*follower),
            }));
        }
    }
    let left_out = items.len().saturating_sub(FOLLOWERS_MAX);
    items.truncate(FOLLOWERS_MAX);
    json!({ "items": items, "left_out": left_out })
}
