//! Appends batches at given offsets.

use std::collections::BTreeMap;

use bytes::Bytes;
use chronik_protocol::ApiKey;
use chronik_protocol::generated::import_batches_request::{
    ImportBatchesRequest, ImportedPartition,
};
use chronik_types::{Offset, PartitionId, TopicId, Uuid};
use futures_util::future::try_join_all;

use super::{Client, IfMissing};
use crate::ClientError;

impl Client {
    /// Appends batches to the partitions of a topic that takes imports, each only if its log ends at the given offset.
    /// Returns the end of each of these logs once all of it is committed, also for a partition without batches. It
    /// makes one attempt.
    pub async fn import_batches(
        &self,
        topic: &str,
        batches: BTreeMap<PartitionId, Option<(Offset, Bytes)>>,
    ) -> Result<BTreeMap<PartitionId, Offset>, ClientError> {
        self.topic(topic, IfMissing::Fail).await?;
        let cluster = self.cluster();
        let mut by_leader = BTreeMap::<String, Vec<ImportedPartition>>::new();
        for (partition, batches) in batches {
            let leader = cluster.leader(topic, partition)?;
            by_leader
                .entry(leader.addr)
                .or_default()
                .push(ImportedPartition {
                    topic_id: leader.topic_id.map_or(Uuid::ZERO, TopicId::get),
                    partition_index: partition.get(),
                    expected_end_offset: batches.as_ref().map_or(-1, |(end, _)| end.get()),
                    log_start_offset: -1,
                    records: batches.map(|(_, bytes)| bytes),
                });
        }
        let api = ApiKey::ImportBatches;
        let calls = by_leader.into_iter().map(|(addr, partitions)| async move {
            let request = ImportBatchesRequest {
                timeout_ms: self.server_timeout_ms(),
                partitions,
            };
            let response = self.connection(&addr).await?.ask(&request).await?;
            ClientError::check(
                api,
                topic,
                response.error_code,
                response.error_message.as_deref(),
            )?;
            let ends = request
                .partitions
                .iter()
                .zip(response.results)
                .map(|(asked, result)| {
                    ClientError::check(
                        api,
                        topic,
                        result.error_code,
                        result.error_message.as_deref(),
                    )?;
                    Ok((
                        PartitionId::new(asked.partition_index),
                        Offset::new(result.log_end_offset),
                    ))
                });
            ends.collect::<Result<Vec<_>, ClientError>>()
        });
        let ends = try_join_all(calls.collect::<Vec<_>>()).await?;
        Ok(chronik_types::CollectBTree::collect_btree(
            ends.into_iter().flatten(),
        ))
    }
}
