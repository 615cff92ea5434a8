//! What the backup asks of the metadata: which topics it takes, and which were deleted.

use chronik_types::{LogIndex, TopicName};

use crate::image::{BrokerRegistration, MetadataImage};
use crate::record::ConfigResource;
use crate::registry_topic::is_true;

/// The topic configuration with which a topic opts out.
pub const ENABLED: &str = "chronik.remote.backup";

impl MetadataImage {
    /// The coordinators' topics are not: the backup has the groups' offsets instead.
    #[must_use]
    pub fn is_backed_up(&self, topic: &TopicName) -> bool {
        let enabled = self.config(&ConfigResource::Topic(topic.clone()), ENABLED);
        !topic.is_internal() && enabled.is_none_or(is_true)
    }

    /// Whether this image has every entry of an earlier one, so that a topic that it lacks was deleted.
    ///
    /// A quorum recovery may have dropped entries, and says so. A rollback of all disks shows in a shorter
    /// log, or in the registrations after it, which have the indexes of other entries.
    #[must_use]
    pub fn continues(&self, earlier: &Self) -> bool {
        let is_known = |broker: &BrokerRegistration| {
            let same = earlier.broker(broker.node).map(|it| it.incarnation_id);
            Some(LogIndex::new(broker.broker_epoch.get())) > earlier.applied()
                || same == Some(broker.incarnation_id)
        };
        self.applied() >= earlier.applied()
            && self.recoveries == earlier.recoveries
            && self.brokers().all(is_known)
    }
}
