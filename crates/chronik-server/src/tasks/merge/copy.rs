//! Copies the records of a merge. The order of a round depends only on its offsets, so every attempt gives a record
//! the same place.

use std::collections::BTreeMap;

use bytes::BytesMut;
use chronik_client::partitioners::Partitioner;
use chronik_client::{
    ClientError, FetchedRecord, Fetcher, FetcherOptions, IfMissing, OffsetSpec, PartitionRange,
    Start, Stop,
};
use chronik_controller::TopicImage;
use chronik_protocol::{ApiKey, BatchBuilder, Codec};
use chronik_types::{CollectBTree, IsolationLevel, Offset, PartitionId};

use super::Step;

/// The polls of 15 s, which leave time for the last records within the longest pause.
const TRANSACTION_POLLS: usize = 75;
const BATCH_BYTES: usize = 64 << 10;
/// The records that are sent together.
const REQUEST_BYTES: usize = 4 << 20;

pub(super) fn index(partition: PartitionId) -> usize {
    partition.get().unsigned_abs() as usize
}

/// Reads the records of one round, each with its partition and offset in the deleted topic.
pub(super) struct Round<'a> {
    step: &'a Step<'a>,
    unread: std::vec::IntoIter<PartitionRange>,
    fetcher: Option<Fetcher>,
    partitioner: Option<Partitioner>,
    ends: Vec<Offset>,
}

impl<'a> Round<'a> {
    pub(super) fn new(step: &'a Step<'a>, number: usize) -> Self {
        let merge = step.merge;
        let bounds = merge.sources[number].iter().zip(&merge.sources[number + 1]);
        let ranges = step
            .newer
            .partitions()
            .zip(bounds)
            .filter(|(_, (from, to))| from < to);
        let ranges = ranges.map(|((id, _), (from, to))| range(step.newer, id, *from..*to));
        Self {
            step,
            unread: ranges.collect::<Vec<_>>().into_iter(),
            fetcher: None,
            partitioner: merge.partitioner.as_deref().and_then(Partitioner::named),
            ends: merge.targets[number].clone(),
        }
    }

    pub(super) async fn next(
        &mut self,
    ) -> Result<Option<(FetchedRecord, PartitionId, Offset)>, ClientError> {
        loop {
            if let Some(fetcher) = &mut self.fetcher
                && let Some(record) = fetcher.next().await?
            {
                let count = self.ends.len();
                let key = record.key.as_ref().filter(|key| !key.is_empty());
                let target = match self.partitioner.zip(key) {
                    Some((partitioner, key)) => partitioner.partition(key, count),
                    None => {
                        PartitionId::new(record.partition.get() % i32::try_from(count).unwrap_or(1))
                    }
                };
                let end = &mut self.ends[index(target)];
                let offset = std::mem::replace(end, end.next());
                return Ok(Some((record, target, offset)));
            }
            let Some(range) = self.unread.next() else {
                return Ok(None);
            };
            self.fetcher = Some(self.step.read(range).await?);
        }
    }
}

fn range(
    topic: &TopicImage,
    partition: PartitionId,
    offsets: std::ops::Range<Offset>,
) -> PartitionRange {
    PartitionRange {
        topic: topic.name.to_string(),
        partition,
        start: Start::Offset(offsets.start),
        stop: Stop::Offset(offsets.end),
    }
}

/// The unsent batches of each partition, with the offset of their first record.
#[derive(Default)]
struct Batches {
    by_partition: BTreeMap<PartitionId, (Offset, Vec<BatchBuilder>)>,
    bytes: usize,
}

fn unbuilt(error: impl ToString) -> ClientError {
    ClientError::Incomplete {
        api: ApiKey::ImportBatches,
        subject: error.to_string(),
    }
}

impl Batches {
    fn push(
        &mut self,
        (record, partition, offset): (FetchedRecord, PartitionId, Offset),
        codec: Codec,
    ) -> Result<(), ClientError> {
        let (_, batches) = self
            .by_partition
            .entry(partition)
            .or_insert((offset, Vec::new()));
        let open = batches.pop_if(|last| last.size() < BATCH_BYTES);
        let mut batch = open.unwrap_or_else(|| BatchBuilder::new(codec).base_offset(offset.get()));
        let before = batch.size();
        let [key, value] = [&record.key, &record.value].map(Option::as_deref);
        batch
            .push(record.timestamp.as_millis(), key, value, &record.headers)
            .map_err(unbuilt)?;
        self.bytes += batch.size() - before;
        batches.push(batch);
        Ok(())
    }

    async fn send(self, step: &Step<'_>) -> Result<(), ClientError> {
        let mut request = BTreeMap::new();
        for (partition, (offset, batches)) in self.by_partition {
            let mut bytes = BytesMut::new();
            for batch in batches {
                bytes.extend_from_slice(&batch.build().map_err(unbuilt)?);
                tokio::task::yield_now().await;
            }
            request.insert(partition, Some((offset, bytes.freeze())));
        }
        step.client
            .import_batches(step.deleted.name.as_str(), request)
            .await
            .map(drop)
    }
}

impl Step<'_> {
    async fn read(&self, range: PartitionRange) -> Result<Fetcher, ClientError> {
        let options = FetcherOptions {
            isolation: IsolationLevel::ReadCommitted,
            max_bytes: 4 << 20,
            ..FetcherOptions::default()
        };
        Fetcher::open(self.client.clone(), &[range], options).await
    }

    /// Whether a consumer would get a record at these offsets.
    pub(super) async fn has_records(
        &self,
        topic: &TopicImage,
        partition: PartitionId,
        offsets: std::ops::Range<Offset>,
    ) -> Result<bool, ClientError> {
        if offsets.is_empty() {
            return Ok(false);
        }
        let mut fetcher = self.read(range(topic, partition, offsets)).await?;
        Ok(fetcher.next().await?.is_some())
    }

    async fn offsets(
        &self,
        topic: &TopicImage,
        spec: OffsetSpec,
        isolation: IsolationLevel,
    ) -> Result<Vec<Offset>, ClientError> {
        let all: Vec<_> = topic.partitions().map(|(id, _)| (id, spec)).collect();
        let found = self
            .client
            .list_offsets_with(topic.name.as_str(), &all, isolation)
            .await?;
        let offset = |(id, _): &(PartitionId, _)| Some(found.get(id)?.as_ref()?.offset);
        let offsets = all.iter().map(offset).collect::<Option<_>>();
        offsets.ok_or_else(|| unbuilt(&topic.name))
    }

    pub(super) async fn starts(&self, topic: &TopicImage) -> Result<Vec<Offset>, ClientError> {
        self.offsets(topic, OffsetSpec::Earliest, IsolationLevel::ReadCommitted)
            .await
    }

    /// The last stable offsets.
    pub(super) async fn stable_ends(&self, topic: &TopicImage) -> Result<Vec<Offset>, ClientError> {
        self.offsets(topic, OffsetSpec::Latest, IsolationLevel::ReadCommitted)
            .await
    }

    /// Whether the open transactions of the newer topic end soon. A pause of the producers lasts until they do.
    pub(super) async fn have_transactions_ended(&self) -> Result<bool, ClientError> {
        let ends = self
            .offsets(
                self.newer,
                OffsetSpec::Latest,
                IsolationLevel::ReadUncommitted,
            )
            .await?;
        for _ in 0..TRANSACTION_POLLS {
            let stable = self.stable_ends(self.newer).await?;
            if stable.iter().zip(&ends).all(|(stable, end)| stable >= end) {
                return Ok(true);
            }
            tokio::time::sleep(super::POLL).await;
        }
        Ok(false)
    }

    /// The log end offsets. Only a leader that has closed its partition to clients reports one.
    async fn closed_ends(&self, topic: &TopicImage) -> Result<Vec<Offset>, ClientError> {
        let all = topic.partitions().map(|(id, _)| (id, None)).collect_btree();
        let ends = self.client.import_batches(topic.name.as_str(), all).await?;
        Ok(ends.into_values().collect())
    }

    /// The end offsets of a closed topic, or `None` while a transaction is open in it.
    pub(super) async fn final_ends(
        &self,
        topic: &TopicImage,
    ) -> Result<Option<Vec<Offset>>, ClientError> {
        let stable = self.stable_ends(topic).await?;
        Ok((stable == self.closed_ends(topic).await?).then_some(stable))
    }

    /// Records keep their partition if both topics have as many. Otherwise keys go where the deleted topic has them.
    pub(super) async fn choose_partitioner(&self) -> Result<Option<String>, ClientError> {
        if self.deleted.partition_count() == self.newer.partition_count() {
            return Ok(None);
        }
        let name = self.deleted.name.as_str();
        let topic = self.client.topic(name, IfMissing::Fail).await?;
        let found = Partitioner::of_topic(&self.client, name, &topic).await;
        Ok(Some(found.unwrap_or(Partitioner::Java).name().to_owned()))
    }

    /// Copies the records of the last round that the deleted topic lacks, and returns its end offsets.
    pub(super) async fn copy_round(&self) -> Result<Vec<Offset>, ClientError> {
        let present = self.closed_ends(self.deleted).await?;
        let mut round = Round::new(self, self.merge.targets.len() - 1);
        let mut batches = Batches::default();
        while let Some(placed) = round.next().await? {
            if Some(&placed.2) >= present.get(index(placed.1)) {
                let codec = round.fetcher.as_ref().and_then(Fetcher::codec);
                batches.push(placed, codec.unwrap_or_default())?;
            }
            if batches.bytes >= REQUEST_BYTES {
                std::mem::take(&mut batches).send(self).await?;
            }
        }
        batches.send(self).await?;
        Ok(round.ends)
    }
}
