//! What may be seen of a running node from inside its process: for simulation, which compares nodes, and tests.
//!
//! It keeps nothing alive. Absent: any way to change something.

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

    /// The image that requests are answered from; `None` once the node is gone.
    #[must_use]
    pub fn image(&self) -> Option<Arc<MetadataImage>> {
        Some(self.node.upgrade()?.image())
    }

    /// The image of the last committed entry that this node knows. The node may be carrying it out,
    /// so it can be ahead of [`Self::image`].
    #[must_use]
    pub fn committed_image(&self) -> Option<Arc<MetadataImage>> {
        Some(self.node.upgrade()?.quorum.committed_image())
    }

    /// Whether this node believes to lead the metadata log.
    #[must_use]
    pub fn is_controller(&self) -> bool {
        self.leadership().is_local
    }

    /// Who leads the metadata log as this node knows, or knew when it ended.
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        *self.leadership.borrow()
    }

    /// The node and its directory.
    #[must_use]
    pub fn member(&self) -> Option<Member> {
        let node = self.node.upgrade()?;
        Some(Member {
            node_id: node.config.node_id,
            directory_id: node.data_dir.directory_id,
        })
    }

    /// Who votes on the metadata log, as far as this node knows.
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
