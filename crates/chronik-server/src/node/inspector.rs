//! A read-only view of a running node from inside its process. Tests use the view, and the simulation uses it to
//! compare nodes.
//!
//! The view does not keep the node alive. Out of scope: any way to change the node's state.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use chronik_controller::MetadataImage;
use chronik_raft::{Leadership, Member};
use tokio::sync::watch;

use crate::broker::Broker;
pub use crate::replica::partition::Replica;

/// A view of a running node's state. Cheap to clone.
#[derive(Clone)]
pub struct Inspector {
    node: Weak<Broker>,
    leadership: watch::Receiver<Leadership>,
}

impl Inspector {
    pub(crate) fn new(node: &Arc<Broker>, leadership: watch::Receiver<Leadership>) -> Self {
        Self {
            node: Arc::downgrade(node),
            leadership,
        }
    }

    /// The image that requests are served from, or `None` once the node has been dropped.
    #[must_use]
    pub fn image(&self) -> Option<Arc<MetadataImage>> {
        Some(self.node.upgrade()?.image())
    }

    /// The image as of the last committed entry that this node knows. It can be ahead of [`Self::image`], because the
    /// node may still be applying that entry to its replicas.
    #[must_use]
    pub fn committed_image(&self) -> Option<Arc<MetadataImage>> {
        Some(self.node.upgrade()?.quorum.committed_image())
    }

    /// Whether this node considers itself the leader of the metadata log.
    #[must_use]
    pub fn is_controller(&self) -> bool {
        self.leadership().is_local
    }

    /// The leader of the metadata log according to this node. A stopped node reports the last leader that it knew.
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        *self.leadership.borrow()
    }

    /// The node id and the directory id.
    #[must_use]
    pub fn member(&self) -> Option<Member> {
        let node = self.node.upgrade()?;
        Some(Member {
            node_id: node.config.node_id,
            directory_id: node.data_dir.directory_id,
        })
    }

    /// The voters of the metadata quorum, according to this node.
    #[must_use]
    pub fn voters(&self) -> BTreeSet<Member> {
        let node = self.node.upgrade();
        node.map_or_else(BTreeSet::new, |node| node.quorum.voters())
    }

    /// All replicas on the node.
    #[must_use]
    pub fn replicas(&self) -> Vec<Replica> {
        let held = self.node.upgrade().map(|node| node.replicas.all());
        held.into_iter()
            .flatten()
            .map(|partition| partition.inspect())
            .collect()
    }
}
