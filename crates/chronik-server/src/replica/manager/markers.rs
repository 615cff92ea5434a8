//! Appends transaction markers to the partitions that this node leads.

use chronik_controller::MetadataImage;
use chronik_types::{ErrorCode, Instant, TopicPartition, TransactionMarker};
use tokio::task::coop::consume_budget;

use super::ReplicaManager;
use crate::replica::error_code::{of_partition, of_produce};
use crate::replica::partition::{Committed, PartitionError, ProduceError};

impl ReplicaManager {
    /// Appends all markers, then waits until the high watermarks have passed them or until the
    /// deadline. Returns a code for each marker and partition, in the order given.
    pub(crate) async fn append_markers(
        &self,
        image: &MetadataImage,
        markers: &[(TransactionMarker, Vec<TopicPartition>)],
        deadline: Instant,
    ) -> Vec<Vec<ErrorCode>> {
        self.logs.wait_for_journal_space().await;
        let mut codes = Vec::with_capacity(markers.len());
        let mut waiting = Vec::new();
        for (marker, partitions) in markers {
            let mut of_marker = Vec::with_capacity(partitions.len());
            for partition in partitions {
                consume_budget().await;
                let indexes = (codes.len(), of_marker.len());
                of_marker.push(match self.append_marker(image, marker, partition) {
                    Ok(committed) => {
                        waiting.extend(committed.map(|committed| (indexes, committed)));
                        ErrorCode::None
                    }
                    Err(code) => code,
                });
            }
            codes.push(of_marker);
        }
        for ((marker, partition), committed) in waiting {
            codes[marker][partition] = tokio::select! {
                biased;
                outcome = committed => match outcome {
                    Ok(Ok(())) => ErrorCode::None,
                    Ok(Err(_)) | Err(_) => ErrorCode::NotLeaderOrFollower,
                },
                () = self.replication.clock.sleep_until(deadline) => ErrorCode::RequestTimedOut,
            };
        }
        codes
    }

    fn append_marker(
        &self,
        image: &MetadataImage,
        marker: &TransactionMarker,
        named: &TopicPartition,
    ) -> Result<Option<Committed>, ErrorCode> {
        // The coordinator may not know yet that the topic has been deleted and created again.
        for trashed in image.trashed_topics(&named.topic) {
            if let Ok(held) = self.get(trashed.id, named.partition)
                && held.has_open_transaction(marker.producer_id)
            {
                let _ = held.append_marker(marker);
            }
        }
        let topic = image.topic(named.topic.as_str());
        let topic = topic.filter(|topic| topic.partition(named.partition).is_some());
        let topic = topic.ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let partition = match self.get(topic.id, named.partition) {
            Ok(partition) => partition,
            // The partition exists in the metadata, so `Unknown` only means that its replicas are on other nodes.
            Err(PartitionError::Unknown) => return Err(ErrorCode::NotLeaderOrFollower),
            Err(error) => return Err(of_partition(&error)),
        };
        if image.is_trashed(topic.id) && !partition.has_open_transaction(marker.producer_id) {
            // An earlier attempt may have appended the marker, so this succeeds only once the log is committed.
            let positions = partition
                .positions(None)
                .map_err(|error| of_partition(&error))?;
            let is_committed = positions.stable.last_stable_offset >= positions.high_watermark
                || positions.high_watermark >= partition.log_offsets().log_end;
            return if is_committed {
                Ok(None)
            } else {
                Err(ErrorCode::NotLeaderOrFollower)
            };
        }
        match partition.append_marker(marker) {
            Ok(append) => Ok(append.committed),
            // A topic that is being imported refuses produced records. The transaction therefore has no records here,
            // and needs no marker.
            Err(ProduceError::Importing) if !marker.producer_id.is_imported() => Ok(None),
            Err(error) => Err(of_produce(&error)),
        }
    }
}
