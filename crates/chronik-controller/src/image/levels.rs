//! What the finalised feature levels allow.

use chronik_types::{ChronikVersion, NodeId, TransactionVersion};

use super::MetadataImage;

impl MetadataImage {
    /// Whether a node has registered with support for a level, which need not be finalised.
    #[must_use]
    pub fn node_supports(&self, node: NodeId, level: ChronikVersion) -> bool {
        let mut features = self.broker(node).into_iter().flat_map(|b| &b.features);
        features.any(|f| f.name == ChronikVersion::NAME && f.max >= level as i16)
    }

    /// Returns an active node that does not support `level`, if there is one. Requests that deal with lost nodes check
    /// this instead of the finalised level, because the level cannot be finalised while lost nodes are registered.
    #[must_use]
    pub fn running_node_without(&self, level: ChronikVersion) -> Option<NodeId> {
        let mut nodes = self.brokers().map(|broker| broker.node);
        nodes.find(|node| self.is_active(*node) && !self.node_supports(*node, level))
    }

    /// The transaction protocol of the finalised `transaction.version`.
    #[must_use]
    pub fn transaction_version(&self) -> TransactionVersion {
        TransactionVersion::from_level(self.feature(TransactionVersion::NAME).unwrap_or(0))
    }
}
