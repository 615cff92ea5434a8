//! The progress of a rolling upgrade.

use chronik_types::{ChronikVersion, NodeId};

use crate::Operations;

const FEATURE: &str = ChronikVersion::NAME;

/// The levels of `chronik.version` in a cluster.
#[derive(PartialEq, Eq, Debug)]
pub struct Levels {
    pub finalised: i16,
    /// The highest level that all registered nodes support; never below the finalised level.
    pub possible: i16,
    /// The highest level that any node supports.
    pub newest: i16,
    /// The nodes that do not support the newest level.
    pub held_back_by: Vec<NodeId>,
}

impl Levels {
    pub fn of(operations: &Operations) -> Self {
        let finalised = operations.feature_level;
        let nodes = operations.nodes.iter();
        let nodes = nodes.filter_map(|(id, node)| Some((*id, node.feature_level_max?)));
        let levels = nodes.clone().map(|(_, level)| level);
        let newest = levels.clone().max().unwrap_or(finalised);
        let older = nodes.filter(|(_, level)| *level < newest);
        Self {
            finalised,
            possible: levels.min().unwrap_or(finalised).max(finalised),
            newest,
            held_back_by: older.map(|(id, _)| id).collect(),
        }
    }

    /// Returns a message that names the nodes which prevent the upgrade to the newest level, or `None` if no node does.
    pub fn obstacle(&self) -> Option<String> {
        let nodes = self.held_back_by.iter().map(ToString::to_string);
        let nodes = nodes.collect::<Vec<_>>().join(",");
        let nodes = match self.held_back_by.len() {
            0 => return None,
            1 => format!("node {nodes}"),
            _ => format!("nodes {nodes}"),
        };
        Some(format!(
            "{FEATURE} {} is held back by {nodes}: restart every node with the new binary, then run `chronik cluster \
             upgrade`",
            self.newest
        ))
    }

    /// Describes the remaining steps of a rolling upgrade.
    pub fn pending(&self) -> Option<String> {
        self.obstacle().or_else(|| {
            (self.possible > self.finalised).then(|| {
                format!(
                    "all nodes support {FEATURE} {}, and the cluster is at {}: run `chronik cluster upgrade`",
                    self.possible, self.finalised
                )
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::NodeState;

    use super::*;

    fn levels(feature_level: i16, supported: &[Option<i16>]) -> Levels {
        let node = |feature_level_max: &Option<i16>| NodeState {
            feature_level_max: *feature_level_max,
            ..NodeState::default()
        };
        let ids = (1..).map(NodeId::new);
        Levels::of(&Operations {
            feature_level,
            nodes: ids.zip(supported.iter().map(node)).collect(),
            ..Operations::default()
        })
    }

    #[test]
    fn the_oldest_registered_node_decides_the_level() {
        let mixed = levels(1, &[Some(3), Some(2), Some(2), None]);
        assert_eq!(mixed.possible, 2);
        let pending = mixed.pending().unwrap();
        assert!(pending.contains("3 is held back by nodes 2,3"), "{pending}");

        let ready = levels(1, &[Some(2), Some(2)]);
        assert_eq!((ready.possible, ready.obstacle()), (2, None));
        assert!(ready.pending().unwrap().starts_with("all nodes support"));
        assert_eq!(levels(2, &[Some(2), Some(2)]).pending(), None);
    }
}
