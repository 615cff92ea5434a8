//! Unhealthy partitions and moves, grouped by cause with the worst first.
//!
//! All partitions are counted, but only a limited number are listed, so the response stays small in a large cluster.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use chronik_client::MoveProgress;
use chronik_client::health::{PartitionProblem, State};
use chronik_types::NodeId;
use serde_json::{Value, json};

const CAUSES_MAX: usize = 50;
/// The maximum number of partitions, and of topics, that are listed for one cause.
const LISTED_MAX: usize = 100;

/// The key by which unhealthy partitions are grouped.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Cause {
    state: State,
    /// The nodes of the replicas at fault, each with the reason.
    missing: Vec<(NodeId, &'static str)>,
    /// Whether the partition is offline and all of its replicas are at fault.
    has_no_other_replica: bool,
    allows_unclean_election: bool,
}

impl Cause {
    fn of(unhealthy: &PartitionProblem) -> Self {
        let known = &unhealthy.known;
        let complete = [&known.isr, &known.elr, &known.last_known_elr];
        // Selects the replicas that cause the problem. A replica that a reassignment is still adding is not at fault.
        // For an offline partition, neither is a replica that had left the ISR before the leader failed.
        let is_at_fault = |node: &NodeId| match known.leader {
            None => complete.iter().any(|nodes| nodes.contains(node)),
            Some(leader) if unhealthy.state == State::Offline => *node == leader,
            Some(_) if unhealthy.state == State::ReadOnly => known.isr.contains(node),
            Some(_) => !known.adding.contains(node),
        };
        let mut missing = unhealthy.missing.clone();
        if missing.iter().any(|(node, _)| is_at_fault(node)) {
            missing.retain(|(node, _)| is_at_fault(node));
        }
        missing.sort_unstable();
        let settled = known.replicas.iter().filter(|n| !known.adding.contains(n));
        Self {
            state: unhealthy.state,
            has_no_other_replica: unhealthy.state == State::Offline
                && settled.count() == missing.len(),
            allows_unclean_election: unhealthy.command.is_some(),
            missing,
        }
    }
}

pub(super) fn of_partitions(partitions: &[PartitionProblem]) -> Value {
    let mut causes = group_by(partitions, Cause::of);
    causes.sort_by_key(|(cause, members)| (cause.state, Reverse(members.len())));
    let causes = causes.iter().take(CAUSES_MAX).map(|(cause, members)| {
        let missing = cause.missing.iter();
        let missing = missing.map(|(node, why)| json!({ "node": node.get(), "why": why }));
        let mut topics: Vec<_> = members.iter().map(|unhealthy| &unhealthy.topic).collect();
        // The partitions of a topic are adjacent, so `dedup` removes all duplicates.
        topics.dedup();
        let listed = members
            .iter()
            .take(LISTED_MAX)
            .map(|unhealthy| unhealthy.json());
        json!({
            "state": cause.state.to_string(),
            "missing": missing.collect::<Value>(),
            "has_no_other_replica": cause.has_no_other_replica,
            "allows_unclean_election": cause.allows_unclean_election,
            "count": members.len(),
            "topic_count": topics.len(),
            "topics": topics[..topics.len().min(LISTED_MAX)],
            "partitions": listed.collect::<Vec<_>>(),
        })
    });
    causes.collect()
}

/// Groups moves by state and cause: stalled moves first, then running ones, then queued ones.
pub(super) fn of_moves(moves: &[MoveProgress]) -> Value {
    let groups = group_by(moves, |progress| {
        let is_queued = progress.stall.is_none() && !progress.started;
        let stall = &progress.stall;
        (stall.is_none(), is_queued, stall, &progress.cause)
    });
    let groups = groups.iter().take(CAUSES_MAX);
    let groups = groups.map(|((is_unstalled, is_queued, stall, cause), members)| {
        let copied = members.iter().map(|m| m.copied_bytes.min(m.planned.bytes));
        json!({
            "cause": cause,
            "state": match (is_unstalled, is_queued) {
                (false, _) => "stalled",
                (true, false) => "running",
                (true, true) => "queued",
            },
            "stall": stall,
            "count": members.len(),
            "bytes": members.iter().map(|m| m.planned.bytes).sum::<u64>(),
            "copied_bytes": copied.sum::<u64>(),
            "moves": members.iter().take(LISTED_MAX).map(|progress| progress.json()).collect::<Vec<_>>(),
        })
    });
    groups.collect()
}

/// Returns the groups sorted by key. The items within a group keep their order.
fn group_by<'a, T, K: Ord>(items: &'a [T], key: impl Fn(&'a T) -> K) -> Vec<(K, Vec<&'a T>)> {
    let mut groups = BTreeMap::<K, Vec<&T>>::new();
    for item in items {
        groups.entry(key(item)).or_default().push(item);
    }
    groups.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use chronik_client::{Move, ReplicatedPartition};
    use chronik_types::PartitionId;

    use super::*;

    fn ids(ids: &[i32]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId::new).collect()
    }

    /// An unhealthy partition whose replica on node 3 is fenced. `other` is a second missing replica.
    fn unhealthy(
        state: State,
        replicas: &[i32],
        other: Option<(i32, &'static str)>,
    ) -> PartitionProblem {
        let missing = other.into_iter().chain([(3, "is fenced")]);
        let adding = other.filter(|(_, why)| *why == "is being added");
        let leader = if state == State::Offline { 3 } else { 1 };
        PartitionProblem {
            state,
            topic: "t".to_owned(),
            partition: PartitionId::new(0),
            known: ReplicatedPartition {
                leader: (state != State::Offline).then_some(NodeId::new(leader)),
                replicas: ids(replicas),
                isr: ids(&[leader]),
                adding: Vec::from_iter(adding.map(|(node, _)| NodeId::new(node))),
                ..ReplicatedPartition::default()
            },
            missing: missing.map(|(id, why)| (NodeId::new(id), why)).collect(),
            command: None,
        }
    }

    #[test]
    fn partitions_are_grouped_by_the_replicas_at_fault_with_the_offline_ones_first() {
        let adding = Some((2, "is being added"));
        let stale = Some((2, "may lack records"));
        let mut all = vec![unhealthy(State::UnderReplicated, &[1, 3, 2], adding)];
        all.extend((0..999).map(|_| unhealthy(State::UnderReplicated, &[3, 1], None)));
        all.push(unhealthy(State::Offline, &[2, 3], stale));
        all.push(unhealthy(State::Offline, &[3], None));
        all.push(unhealthy(State::Offline, &[3, 2], adding));
        let causes = of_partitions(&all);
        let summary = causes.as_array().unwrap().iter().map(|cause| {
            assert_eq!(cause["missing"], json!([{ "node": 3, "why": "is fenced" }]));
            json!([
                cause["state"],
                cause["count"],
                cause["has_no_other_replica"]
            ])
        });
        let expected = json!([
            ["offline", 2, true],
            ["offline", 1, false],
            ["under-replicated", 1000, false]
        ]);
        assert_eq!(summary.collect::<Value>(), expected);
        assert_eq!(causes[2]["partitions"].as_array().unwrap().len(), 100);
        assert_eq!(causes[2]["topics"], json!(["t"]));
    }

    #[test]
    fn stalled_moves_come_first_whether_or_not_they_have_started() {
        let progress = |started, stall: Option<&str>| MoveProgress {
            planned: Move {
                topic: "t".to_owned(),
                partition: PartitionId::new(0),
                from: ids(&[1]),
                to: ids(&[2]),
                bytes: 10,
            },
            cause: "drain".to_owned(),
            started,
            copied_bytes: 1,
            stall: stall.map(str::to_owned),
        };
        let groups = of_moves(&[
            progress(false, None),
            progress(true, None),
            progress(false, Some("down")),
            progress(true, Some("down")),
        ]);
        let groups = groups.as_array().unwrap().iter();
        let summary = groups.map(|group| json!([group["state"], group["count"], group["bytes"]]));
        let expected = json!([["stalled", 2, 20], ["running", 1, 10], ["queued", 1, 10]]);
        assert_eq!(summary.collect::<Value>(), expected);
    }
}
