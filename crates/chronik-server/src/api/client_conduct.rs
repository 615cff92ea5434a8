//! Records which topics a client writes and reads, and which mistakes it makes.

use chronik_controller::acl::{AclOperation, Resource, ResourceType};
use chronik_findings::Subject;
use chronik_findings::faults::{Fault, is_typo};
use chronik_log::Appended;
use chronik_protocol::BatchHeader;
use chronik_types::{ErrorCode, PartitionId, TopicId};

use super::access::TopicKey;
use super::{ConnectionInfo, Context};
use crate::replica::error_code::Failure;
use crate::replica::validator::Rejected;
use crate::telemetry::clients::Direction;

/// A produced batch's timestamp is compared with the topic's retention only if the timestamp is at least this old.
const FRESH_MS: i64 = 60_000;
/// The maximum number of missing topics that are recorded for one request.
const MISSING_TOPICS_MAX: usize = 10;

impl ConnectionInfo {
    /// Records that a client failed before it logged in. The record includes the listener's security protocol, because
    /// the client may be configured for a different protocol.
    pub(crate) fn note_mismatch(&self, fault: Fault, reason: &str) {
        if let Some(activity) = &self.activity {
            activity.note_fault(
                fault,
                Subject::Listener(self.listener.to_string()),
                &format!(
                    "{reason} (the listener has security.protocol={})",
                    self.protocol
                ),
            );
        }
    }
}

impl Context {
    pub(super) fn count_bytes(&self, topic: TopicId, direction: Direction, bytes: usize) {
        if let Some(activity) = &self.connection.activity {
            activity.count_bytes(topic, direction, bytes);
        }
    }

    /// Remembers the group id or transactional id that a request names, so that later errors and commits on this
    /// connection can be attributed to that id.
    pub(super) fn note_resource(&self, resource: Resource<'_>) {
        match (&self.connection.activity, resource.resource_type) {
            (Some(activity), ResourceType::Group) => activity.set_group(resource.name),
            (Some(activity), ResourceType::TransactionalId) => {
                activity.set_transactional_id(resource.name)
            }
            _ => {}
        }
    }

    /// Records an ACL denial as a fault of the client. This is done only for the APIs that an application needs in
    /// order to produce or consume.
    #[cold]
    pub(super) fn note_denial(&self, operation: AclOperation, resource: Resource<'_>) {
        use chronik_protocol::ApiKey::{
            ConsumerGroupHeartbeat, Fetch, FindCoordinator, InitProducerId, JoinGroup, Metadata,
            OffsetCommit, Produce, ShareFetch, ShareGroupHeartbeat, StreamsGroupHeartbeat,
        };
        let is_of_group = matches!(
            self.api_key,
            FindCoordinator
                | JoinGroup
                | ConsumerGroupHeartbeat
                | ShareGroupHeartbeat
                | StreamsGroupHeartbeat
                | OffsetCommit
        );
        if let Some(activity) = &self.connection.activity
            && (is_of_group
                || matches!(
                    self.api_key,
                    Produce | Fetch | ShareFetch | Metadata | InitProducerId
                ))
        {
            let detail = format!(
                "{operation} on {} {}",
                resource.resource_type.name().to_lowercase(),
                resource.name
            );
            activity.note_fault(
                Fault::Denied,
                Subject::Client(self.principal.as_str().to_owned()),
                &detail,
            );
        }
    }

    pub(super) fn note_batch(
        &self,
        (topic, number): (TopicId, PartitionId),
        records: &[u8],
        appended: &Appended,
    ) {
        let Some(activity) = &self.connection.activity else {
            return;
        };
        activity.count_bytes(topic, Direction::Write, records.len());
        let now = self.node.env.clock.wall().as_millis();
        if appended.log_append_time.is_none()
            && let Ok(header) = BatchHeader::parse(records)
            && let timestamp = header.max_timestamp.max(header.base_timestamp)
            && (0..now - FRESH_MS).contains(&timestamp)
            && let Ok(partition) = self.node.partition(topic, number)
            && let Some(fault) = partition
                .retention()
                .0
                .and_then(|retention| Fault::of_timestamp(timestamp, now, retention))
        {
            activity.note_fault(
                fault,
                Subject::Topic(partition.topic.to_string()),
                &timestamp.to_string(),
            );
        }
    }

    #[cold]
    pub(super) fn note_refused_batch(
        &self,
        (topic, number): (TopicId, PartitionId),
        records: &[u8],
        rejected: &Rejected,
    ) {
        let Failure { code, text } = Failure::from(rejected);
        let fault = match code {
            ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => Fault::TooLarge,
            ErrorCode::InvalidTimestamp => Fault::TimestampRefused,
            ErrorCode::InvalidRecord
            | ErrorCode::CorruptMessage
            | ErrorCode::UnsupportedCompressionType => Fault::InvalidRecords,
            _ => return,
        };
        let (Some(activity), Ok(partition)) = (
            &self.connection.activity,
            self.node.partition(topic, number),
        ) else {
            return;
        };
        activity.count_bytes(topic, Direction::Write, 0);
        let timestamp = BatchHeader::parse(records).map_or(0, |header| header.max_timestamp);
        let reason = match rejected {
            Rejected::Timestamp(_) if timestamp / 100 > self.node.env.clock.wall().as_millis() => {
                format!("{timestamp} looks like microseconds or nanoseconds")
            }
            Rejected::TooLarge { size, max } => {
                format!("a batch had {size} bytes, and max.message.bytes is {max}")
            }
            // With an authorizer, record only the name of the error. The full reason may quote the invalid record, and
            // a user who can see diagnostic findings may lack the Read permission on the topic.
            _ if fault == Fault::InvalidRecords && self.node.config.authorizer.is_some() => {
                code.name().to_owned()
            }
            _ => rejected
                .record_errors()
                .first()
                .map(|error| error.message.clone())
                .or(text)
                .unwrap_or_else(|| code.name().to_owned()),
        };
        if activity.note_fault(fault, Subject::Topic(partition.topic.to_string()), &reason) {
            tracing::info!(
                event = "batch_refused",
                partition = %partition.name(),
                client = activity.identity().to_string(),
                error = code.name(),
                reason,
                "refused a producer's batch"
            );
        }
    }

    /// Records that a client has asked for topics that do not exist. A producer learns this from the metadata and never
    /// sends its records, so the node sees no failed write. Producers ask for automatic creation, but so do Java's
    /// consumers, which are recognized by their client id or their group.
    #[cold]
    pub(super) fn note_missing_topics<'a>(
        &self,
        names: impl Iterator<Item = &'a str>,
        asks_for_creation: bool,
    ) {
        let Some(activity) = &self.connection.activity else {
            return;
        };
        let client = activity.identity();
        let is_producer = asks_for_creation
            && !client.client_id.to_lowercase().contains("consumer")
            && !activity.has_group();
        // librdkafka asks for every topic that it has ever written to, for as long as it runs.
        let asks_forever = client
            .software
            .is_some_and(|software| software.contains("rdkafka"));
        for name in names.take(MISSING_TOPICS_MAX) {
            let fault = match (is_producer, self.node.clients.was_deleted(name)) {
                (true, false) => Fault::MissingTopicWritten,
                (true, true) if !asks_forever => Fault::DeletedTopicWritten,
                (_, true) => Fault::DeletedTopicAwaited,
                (false, false) => Fault::MissingTopicAwaited,
            };
            activity.note_fault(fault, Subject::Topic(name.to_owned()), "");
        }
    }

    pub(super) fn note_auto_created(&self, topic: &str) {
        let Some(activity) = &self.connection.activity else {
            return;
        };
        tracing::info!(
            event = "topic_auto_created",
            topic,
            client = activity.identity().to_string(),
            "a client's request created a topic automatically"
        );
        let image = self.node.image();
        if let Some(deleted) = self.node.clients.take_deleted_topic(topic) {
            let default = usize::try_from(self.node.config.num_partitions).unwrap_or(1);
            let partitions = self
                .visible_topic(&image, TopicKey::Name(topic))
                .map_or(default, |created| created.partition_count());
            activity.note_fault(
                Fault::Recreated,
                Subject::Topic(topic.to_owned()),
                &deleted.difference(partitions),
            );
        } else if let Some(similar) = self
            .visible_topics(&image)
            .find(|known| is_typo(topic, known.name.as_str()))
        {
            activity.note_fault(
                Fault::Typo,
                Subject::Topic(topic.to_owned()),
                similar.name.as_str(),
            );
        }
    }
}
