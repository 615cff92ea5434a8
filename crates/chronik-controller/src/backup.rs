//! The metadata queries of the backup: which topics it includes, and which were deleted.

use chronik_types::{LogIndex, TopicName};

use crate::image::{BrokerRegistration, MetadataImage};
use crate::record::ConfigResource;
use crate::registry_topic::is_true;

/// The topic configuration with which a topic opts out of the backup.
pub const ENABLED: &str = "chronik.remote.backup";

impl MetadataImage {
    /// Whether the backup includes a topic. It excludes the coordinators' topics, and stores the groups' offsets
    /// instead.
    #[must_use]
    pub fn is_backed_up(&self, topic: &TopicName) -> bool {
        let enabled = self.config(&ConfigResource::Topic(topic.clone()), ENABLED);
        !topic.is_internal() && enabled.is_none_or(is_true)
    }

    /// Whether this image includes every entry of `earlier`. Only then does a missing topic mean that the topic was
    /// deleted.
    ///
    /// A quorum recovery may drop entries, and is detected because the image records it. A rollback of all disks is
    /// detected by a shorter log, or by later broker registrations whose indexes belonged to other entries in
    /// `earlier`.
    #[must_use]
    pub fn continues(&self, earlier: &Self) -> bool {
        let is_known = |broker: &BrokerRegistration| {
            let same = earlier
                .broker(broker.node)
                .map(|registration| registration.incarnation_id);
            Some(LogIndex::new(broker.broker_epoch.get())) > earlier.applied()
                || same == Some(broker.incarnation_id)
        };
        self.applied() >= earlier.applied()
            && self.recoveries == earlier.recoveries
            && self.brokers().all(is_known)
    }
}
