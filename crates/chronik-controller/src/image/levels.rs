//! What the finalised feature levels allow.

use chronik_types::{ChronikVersion, ErrorCode, NodeId, TransactionVersion};

use super::MetadataImage;
use crate::error::{ApiError, ItemResult};

/// A feature that clients can use only from a certain level of `chronik.version`, because older nodes cannot read its
/// records or messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Capability {
    /// Drains, maintenance mode, rebalancing and changes of voters.
    Operations,
    /// ACLs.
    Acls,
    /// SCRAM credentials and delegation tokens.
    Credentials,
    /// Client quotas.
    Quotas,
    /// Transactions.
    Transactions,
    /// `advertised.listeners` as a dynamic configuration, which an older node would ignore.
    AdvertisedListeners,
    /// The built-in schema registry, whose topic an older node would not protect.
    Registry,
    /// Importing topics, to which an older node would let clients write.
    Import,
    /// The backup. It would be incomplete, because an older node does not back up the partitions that it leads.
    Backup,
    /// Tiered storage. An older leader would mistake records that were evicted to the store for deleted records.
    Tiering,
    /// The leader epochs and transactional ids that an import keeps from its source, which an older node would reject
    /// or lose.
    CutOver,
    /// The topic configuration `internal.segment.bytes`. An older controller would reject every later change of a topic
    /// that has it.
    SmallSegments,
    /// Tables, which an older node would not write.
    Tables,
    /// The release back-off of share groups. An older leader would ignore it and redeliver a released record at once.
    ReleaseBackoff,
    /// The key order of share groups. An older leader would ignore it and deliver a key's records concurrently.
    KeyOrder,
    /// The mark of a recovered topic. An older leader would ignore it and reuse lost offsets.
    Recovery,
    /// Records that give way on a full disk. An older controller would reject every later change of such a topic.
    FullDiskRetention,
}

impl MetadataImage {
    /// Refuses a capability whose level the cluster has not finalised.
    pub fn check_level(&self, capability: Capability) -> ItemResult<()> {
        let (subject, level) = match capability {
            Capability::Operations => ("This operation needs", ChronikVersion::Operations),
            Capability::Acls => ("ACLs need", ChronikVersion::Security),
            Capability::Credentials => (
                "SCRAM credentials and delegation tokens need",
                ChronikVersion::Security,
            ),
            Capability::Quotas => ("Client quotas need", ChronikVersion::Security),
            Capability::Transactions => ("Transactions need", ChronikVersion::Transactions),
            Capability::Registry => ("The schema registry needs", ChronikVersion::Registry),
            Capability::Import => ("Importing topics needs", ChronikVersion::Import),
            Capability::CutOver => (
                "Importing leader epochs and transactional ids needs",
                ChronikVersion::CutOver,
            ),
            Capability::SmallSegments => ("internal.segment.bytes needs", ChronikVersion::CutOver),
            Capability::KeyOrder => ("chronik.share.order needs", ChronikVersion::KeyOrder),
            Capability::ReleaseBackoff => (
                "The back-off of share groups needs",
                ChronikVersion::Safeguards,
            ),
            Capability::Recovery => (
                "chronik.import.recovered needs",
                ChronikVersion::SafeDefaults,
            ),
            Capability::FullDiskRetention => (
                "chronik.disk.full.retention.ms needs",
                ChronikVersion::SafeDefaults,
            ),
            Capability::Tables => ("Tables need", ChronikVersion::Tables),
            Capability::Backup => ("The backup needs", ChronikVersion::Backup),
            Capability::Tiering => ("Tiered storage needs", ChronikVersion::Tiering),
            Capability::AdvertisedListeners => (
                "Changing advertised.listeners needs",
                ChronikVersion::Transactions,
            ),
        };
        if self.has_level(level) {
            return Ok(());
        }
        let text = format!(
            "{subject} level {} of chronik.version. Upgrade all nodes, then run `chronik cluster upgrade`.",
            level as i16
        );
        Err(ApiError::new(ErrorCode::UnsupportedVersion, text))
    }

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
