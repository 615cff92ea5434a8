//! The metadata queries of the backup: which topics it includes, and which were deleted.

use chronik_config::name;
use chronik_types::{LogIndex, TopicName};

use crate::image::{BrokerRegistration, MetadataImage};
use crate::record::ConfigResource;
use crate::registry_topic::is_true;

/// The topic configuration with which a topic opts out of the backup.
pub const ENABLED: &str = name::REMOTE_BACKUP;

impl MetadataImage {
    /// Whether the backup includes a topic. The coordinators' internal topics are never included, because the backup
    /// stores the groups' offsets instead.
    #[must_use]
    pub fn is_backed_up(&self, topic: &TopicName) -> bool {
        let enabled = self.config(&ConfigResource::Topic(topic.clone()), ENABLED);
        !topic.is_internal() && enabled.is_none_or(is_true)
    }

    /// Whether this image includes every log entry that `earlier` includes. Only then does a topic that is missing from
    /// this image count as deleted.
    ///
    /// Entries can be lost in two ways. A quorum recovery may drop them, which is detected because the image records
    /// each recovery. A rollback of all disks is detected if the log is now shorter, or if a broker has since
    /// registered at an index that held a different entry in `earlier`.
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
