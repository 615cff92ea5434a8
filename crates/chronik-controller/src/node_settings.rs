//! The settings that delete data, as each node has them in its own configuration. The nodes share them, so that every
//! node can apply the safest value (I25). They are stored as configurations of the metadata log, which no client can
//! read:
//!
//! ```text
//! chronik.node.NODE_ID = 1;NAME=VALUE;...
//! ```
//! The first field is the format version. Out of scope: which settings these are, and which value is the safest
//! (`chronik-settings`).

use chronik_types::NodeId;

use crate::image::MetadataImage;
use crate::registry_topic::metadata_log;
use crate::request::{AlterConfigOp, ConfigAlteration};

pub(crate) const PREFIX: &str = "chronik.node.";

/// The values that one node has shared.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NodeSettings<'a>(&'a str);

impl<'a> NodeSettings<'a> {
    /// The node's value, or `None` if its configuration does not set one.
    #[must_use]
    pub fn get(self, name: &str) -> Option<&'a str> {
        let mut values = self.0.split(';');
        values.find_map(|value| value.strip_prefix(name)?.strip_prefix('='))
    }

    /// All values, as they are stored.
    #[must_use]
    pub const fn text(self) -> &'a str {
        self.0
    }
}

impl MetadataImage {
    /// The settings of each registered node that has shared them. A node that is down counts until it is removed.
    pub fn node_settings(&self) -> impl Iterator<Item = (NodeId, NodeSettings<'_>)> {
        let configs = self.configs(&metadata_log());
        self.brokers().filter_map(move |broker| {
            let text = configs?.get(&format!("{PREFIX}{}", broker.node))?;
            Some((broker.node, NodeSettings(text.strip_prefix("1;")?)))
        })
    }

    /// Returns the change with which `node` shares its values, or `None` if this image has them already.
    pub fn share_node_settings<'a>(
        &self,
        node: NodeId,
        values: impl Iterator<Item = (&'a str, &'a str)>,
    ) -> Option<ConfigAlteration> {
        let values: Vec<_> = values
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let name = format!("{PREFIX}{node}");
        let text = format!("1;{}", values.join(";"));
        (self.config(&metadata_log(), &name) != Some(&text)).then(|| ConfigAlteration {
            resource: metadata_log(),
            ops: vec![(name, AlterConfigOp::Set(Some(text)))],
            replace: false,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_settings_of_version_1_are_read() {
        let stored = NodeSettings("log.cleanup.policy=compact,delete;log.retention.ms=-1");
        assert_eq!(stored.get("log.retention.ms"), Some("-1"));
        assert_eq!(stored.get("log.cleanup.policy"), Some("compact,delete"));
        assert_eq!(stored.get("log.retention"), None);
    }
}
