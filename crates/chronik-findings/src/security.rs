//! The rules about security: the weaknesses of one node, and the settings in which the nodes differ.

use std::collections::BTreeMap;

use chronik_types::NodeId;
use chronik_types::words::some_of;
use serde::{Deserialize, Serialize};

use crate::text::{cut, plain};
use crate::{Finding, Severity, Subject, code};

/// For this many rounds after a node's restart, a difference may be part of a rolling change.
pub const ROLLING_CHANGE_ROUNDS: i64 = 60;

/// The security settings that one node reports.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeSecurity {
    /// The values by the name of their setting. A setting that has no effect on the node is missing.
    pub settings: BTreeMap<String, Value>,
    /// How long ago the node restarted, if that is within [`ROLLING_CHANGE_ROUNDS`]. A node's first start is no
    /// restart.
    pub restarted_ms_ago: Option<i64>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Value {
    /// Whether this value lets a client bypass the logins or the ACLs that another value would enforce.
    pub is_open: bool,
    pub text: String,
}

/// The limit for the cause of one finding, which joins all of a node's messages with the same code.
const CAUSE_CHARS_MAX: usize = 1000;

/// The facts that decide whether a node's weakness needs an alert.
#[derive(Clone, Copy, Debug)]
pub struct Exposure {
    pub restricts_clients: bool,
    /// Whether all listeners are on loopback addresses.
    pub is_local: bool,
    /// Whether the node has restarted within [`ROLLING_CHANGE_ROUNDS`].
    pub has_just_restarted: bool,
}

/// Returns one finding for each code among a node's weaknesses. A weakness has a code, a message, and whether it is a
/// likely mistake. Only such a mistake is a warning, and a node for development gets no notes.
pub fn weaknesses<'a>(
    node: NodeId,
    exposure: Exposure,
    all: impl Iterator<Item = (&'a str, &'a str, bool)>,
) -> Vec<Finding> {
    let mut by_code = BTreeMap::<_, (Vec<_>, bool)>::new();
    for (name, message, is_mistake) in all {
        let (messages, has_mistake) = by_code.entry(name).or_default();
        messages.push(message);
        *has_mistake |= is_mistake;
    }
    let findings = by_code
        .into_iter()
        .filter_map(|(name, (messages, has_mistake))| {
            let cause = format!(
                "on node {node}, {}",
                cut(&messages.join(". "), CAUSE_CHARS_MAX)
            );
            let finding = Finding::new(code::by_name(name)?, Subject::node(node), cause)
                .with_remedy("then run `chronik security check`");
            let is_rotating =
                finding.is(code::PREVIOUS_CLUSTER_SECRET) && exposure.has_just_restarted;
            // An open node needs an alert only if it was meant to be closed, or has a known secret.
            let matters = exposure.restricts_clients
                || finding.is_any(&[
                    code::NO_AUTHORIZER,
                    code::UNUSED_SETTING,
                    code::ANONYMOUS_LISTENER,
                    code::PLACEHOLDER_SECRET,
                ]);
            if has_mistake && matters && !is_rotating {
                return Some(finding.with_severity(Severity::Warning));
            }
            (exposure.restricts_clients || !exposure.is_local)
                .then(|| finding.with_severity(Severity::Note))
        });
    findings.collect()
}

/// The nodes that have each value of one setting. Open values sort last.
type NodesByValue<'a> = BTreeMap<&'a Value, Vec<NodeId>>;

/// Returns one finding for all settings in which the nodes differ.
pub fn differences(nodes: &BTreeMap<NodeId, NodeSecurity>) -> Option<Finding> {
    let mut settings = BTreeMap::<&str, NodesByValue<'_>>::new();
    for (id, node) in nodes {
        for (name, value) in &node.settings {
            settings
                .entry(name)
                .or_default()
                .entry(value)
                .or_default()
                .push(*id);
        }
    }
    settings.retain(|_, values| values.len() > 1);
    // A node is open by mistake only if another node is closed for the same setting.
    let open_nodes: Vec<_> = settings
        .values()
        .filter(|values| values.keys().any(|value| !value.is_open))
        .flatten()
        .filter(|(value, _)| value.is_open)
        .flat_map(|(_, ids)| ids.iter().copied())
        .collect();
    let restarted_ms_ago = |id: &NodeId| nodes[id].restarted_ms_ago.unwrap_or(i64::MAX);
    // A rolling change that closes a setting has restarted every closed node later than every open one.
    let is_being_closed = |values: &NodesByValue<'_>| {
        let ages = |is_open| {
            let of_kind = values
                .iter()
                .filter(move |(value, _)| value.is_open == is_open);
            of_kind.flat_map(|(_, ids)| ids).map(restarted_ms_ago)
        };
        ages(false)
            .max()
            .zip(ages(true).min())
            .is_none_or(|(closed, open)| closed < open)
    };
    let has_restarts = nodes.values().any(|node| node.restarted_ms_ago.is_some());
    let severity = if !settings.values().all(is_being_closed) {
        Severity::Problem
    } else if has_restarts {
        Severity::Note
    } else {
        Severity::Warning
    };
    let least_common = settings
        .values()
        .flatten()
        .min_by_key(|(_, ids)| ids.len())?
        .1[0];
    let lead = match severity {
        Severity::Problem => "clients can bypass the cluster's security on some nodes",
        Severity::Warning => "the nodes' security settings differ",
        Severity::Note => "the nodes' security settings differ, as they do during a rolling change",
    };
    let details: Vec<_> = settings
        .iter()
        .map(|(name, values)| describe(name, values))
        .collect();
    let cause = format!("{lead}: {}", details.join("; "));
    Some(Finding {
        // The finding stays open while this node is down, because its settings cannot be compared then.
        node: Some(open_nodes.first().unwrap_or(&least_common).get()),
        ..Finding::new(code::SECURITY_SETTINGS_DIFFER, Subject::Cluster, cause)
            .with_severity(severity)
    })
}

fn describe(name: &str, values: &NodesByValue<'_>) -> String {
    let parts = values.iter().rev().map(|(value, ids)| {
        let noun = if ids.len() == 1 { "node" } else { "nodes" };
        format!("{} on {noun} {}", plain(&value.text), some_of(ids))
    });
    format!(
        "{} is {}",
        plain(name),
        parts.collect::<Vec<_>>().join(" but ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares nodes that each have one value, and the time since their restart. The value `off` is open.
    fn compare(nodes: &[(&str, Option<i64>)]) -> Option<Finding> {
        let nodes = (1..).zip(nodes).map(|(id, (text, restarted_ms_ago))| {
            let value = Value {
                is_open: *text == "off",
                text: (*text).to_owned(),
            };
            let settings = BTreeMap::from([("the authorizer".to_owned(), value)]);
            (
                NodeId::new(id),
                NodeSecurity {
                    settings,
                    restarted_ms_ago: *restarted_ms_ago,
                },
            )
        });
        differences(&nodes.collect())
    }

    #[test]
    fn an_open_node_among_closed_ones_is_a_problem_that_names_it() {
        let finding = compare(&[("enabled", None), ("off", None), ("enabled", None)]).unwrap();
        assert_eq!(finding.severity, Severity::Problem);
        assert_eq!(finding.node, Some(2));
        assert!(
            finding
                .cause
                .ends_with("the authorizer is off on node 2 but enabled on nodes 1, 3"),
            "{}",
            finding.cause
        );
    }

    #[test]
    fn the_restart_of_another_node_does_not_excuse_an_open_one() {
        let finding =
            compare(&[("enabled", None), ("off", Some(9)), ("enabled", Some(5))]).unwrap();
        assert_eq!(finding.severity, Severity::Problem);
    }

    #[test]
    fn only_a_restart_that_opens_no_node_counts_as_a_rolling_change() {
        for (nodes, severity) in [
            ([("off", None), ("off", Some(5))], None),
            ([("enabled", Some(5)), ("off", None)], Some(Severity::Note)),
            (
                [("enabled", Some(5)), ("off", Some(9))],
                Some(Severity::Note),
            ),
            (
                [("enabled", Some(9)), ("off", Some(5))],
                Some(Severity::Problem),
            ),
            ([("a", Some(5)), ("b", None)], Some(Severity::Note)),
            ([("a", None), ("b", None)], Some(Severity::Warning)),
        ] {
            assert_eq!(
                compare(&nodes).map(|finding| finding.severity),
                severity,
                "{nodes:?}"
            );
        }
    }
}
