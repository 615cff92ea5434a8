//! One consumer: a task that fetches its partitions from offset 0 and checks every record.
//!
//! The consumer keeps one Fetch in flight per broker, and sends the next Fetch before it checks the records of the
//! previous response. It reads up to the end offsets, which the run sets once the producers have finished. The consumer
//! counts corrupt batches and skips missing offsets, and neither makes it fail.

use std::sync::Arc;

use bytes::Bytes;
use chronik_client::{ClientError, Connection, OffsetSpec};
use chronik_io::task::BoxFuture;
use chronik_protocol::generated::fetch_request::{FetchPartition, FetchTopic};
use chronik_protocol::generated::{FetchRequest, FetchResponse};
use chronik_protocol::{ApiKey, BatchHeader, BatchIter, RecordIter};
use chronik_types::{ErrorCode, PartitionId};
use tokio::sync::watch;

use crate::ledger::Tally;
use crate::meter::{DueTimes, Meter, nanos};
use crate::payload::Payloads;
use crate::router::Router;
use crate::run::Context;

/// The last Fetch version that identifies a topic by its name.
const VERSION_MAX: i16 = 12;
/// The maximum time that a broker holds a Fetch for which it has no records. When a partition gets a new leader, the
/// consumer cannot fetch the partition until the Fetch in flight to that leader returns, so this also bounds that
/// delay.
const MAX_WAIT_MS: i32 = 100;
/// The defaults of Kafka's Java client.
const MAX_BYTES: i32 = 50 << 20;
const PARTITION_MAX_BYTES: i32 = 1 << 20;
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;

/// The end offset of each partition, once it is known.
pub(crate) type EndOffsets = Option<Arc<[i64]>>;

/// The point in time from which a consumer's latency is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Since {
    /// The time at which the record was due to be sent.
    Send,
    /// The time at which the Fetch request was sent.
    Fetch,
}

struct Fetched {
    partitions: Vec<usize>,
    sent_ns: u64,
    response: Result<FetchResponse, ClientError>,
}

#[derive(Clone, Copy, Default)]
struct Cursor {
    position: i64,
    is_fetching: bool,
}

pub(crate) struct Consumer {
    context: Arc<Context>,
    router: Router<Fetched>,
    /// The consumer's partitions. The list is rotated after each Fetch, so that responses that reach the size limit do
    /// not always leave out the same partitions.
    assigned: Vec<usize>,
    /// The cursors, indexed by partition.
    cursors: Vec<Cursor>,
    tally: Tally,
    last_progress_ns: u64,
    last_error: Option<ClientError>,
}

impl Consumer {
    /// Connects a consumer to the partition leaders. Consumer ids start at 0.
    pub(crate) async fn connect(context: Arc<Context>, id: u32) -> Result<Self, String> {
        let options = &context.options;
        let target = &context.target;
        Ok(Self {
            router: Router::connect(target.clone(), options.timeout).await?,
            assigned: (id as usize..target.partitions)
                .step_by(options.consumers as usize)
                .collect(),
            cursors: vec![Cursor::default(); target.partitions],
            tally: Tally::default(),
            last_progress_ns: 0,
            last_error: None,
            context,
        })
    }

    /// Makes the consumer start at `offsets`, which is indexed by partition, instead of at 0.
    pub(crate) fn seek(&mut self, offsets: &[i64]) {
        for (cursor, offset) in self.cursors.iter_mut().zip(offsets) {
            cursor.position = *offset;
        }
    }

    pub(crate) async fn run(
        mut self,
        mut end_offsets: watch::Receiver<EndOffsets>,
        meter: Arc<Meter>,
        since: Since,
    ) -> Result<Tally, String> {
        let mut ends = end_offsets.borrow_and_update().clone();
        let mut due = DueTimes::default();
        self.last_progress_ns = self.context.now_ns();
        while let Some(first_unfinished) = self.first_unfinished(ends.as_deref()) {
            if ends.is_some() {
                self.check_progress(first_unfinished)?;
            }
            self.send_fetches(ends.as_deref());
            let event = tokio::select! {
                event = self.router.next() => event.map_err(|error| error.to_string())?,
                Ok(()) = end_offsets.changed() => {
                    ends = end_offsets.borrow_and_update().clone();
                    self.last_progress_ns = self.context.now_ns();
                    None
                }
            };
            let Some(fetched) = event else { continue };
            let sent_ns = fetched.sent_ns;
            let received_ns = self.context.now_ns();
            let received = self.receive(fetched).await?;
            self.send_fetches(ends.as_deref());
            // Lets the connection write the next request while the records are checked.
            tokio::task::yield_now().await;
            for (partition, batch) in received {
                due.clear();
                let latency_from = |due_ns| match since {
                    Since::Send => due_ns,
                    Since::Fetch => sent_ns,
                };
                let intact = |due_ns| due.push(latency_from(due_ns));
                check_batch(
                    &self.context.payloads,
                    partition,
                    &batch,
                    &mut self.tally,
                    intact,
                );
                meter.record(received_ns, partition, &due);
            }
        }
        Ok(self.tally)
    }

    fn is_finished(&self, partition: usize, ends: Option<&[i64]>) -> bool {
        ends.is_some_and(|ends| self.cursors[partition].position >= ends[partition])
    }

    fn first_unfinished(&self, ends: Option<&[i64]>) -> Option<usize> {
        let mut assigned = self.assigned.iter().copied();
        assigned.find(|partition| !self.is_finished(*partition, ends))
    }

    fn check_progress(&self, partition: usize) -> Result<(), String> {
        let timeout = self.context.options.timeout;
        if self.context.now_ns() - self.last_progress_ns < nanos(timeout) {
            return Ok(());
        }
        let cause = self.last_error.as_ref().map(|error| format!(": {error}"));
        Err(format!(
            "partition {partition} returned no record at offset {} for {timeout:?} (--timeout){}",
            self.cursors[partition].position,
            cause.unwrap_or_default()
        ))
    }

    fn send_fetches(&mut self, ends: Option<&[i64]>) {
        for link in self.router.links_below(1) {
            let is_wanted = |partition: &usize| {
                self.router.leader(*partition) == Some(link)
                    && !self.cursors[*partition].is_fetching
                    && !self.is_finished(*partition, ends)
            };
            let partitions: Vec<usize> = self.assigned.iter().copied().filter(is_wanted).collect();
            if partitions.is_empty() {
                continue;
            }
            self.assigned.rotate_left(1);
            for partition in &partitions {
                self.cursors[*partition].is_fetching = true;
            }
            self.router.send(link, |to| {
                fetch(&self.context, to, &self.cursors, partitions)
            });
        }
    }

    /// Advances the cursors past the batches in a response, and returns each batch with its partition.
    async fn receive(&mut self, fetched: Fetched) -> Result<Vec<(usize, Bytes)>, String> {
        let response = fetched.response.and_then(|response| {
            ClientError::check(ApiKey::Fetch, "", response.error_code, None).map(|()| response)
        });
        let mut batches = Vec::new();
        let mut out_of_range = Vec::new();
        match response {
            Ok(response) => {
                for data in response
                    .responses
                    .into_iter()
                    .flat_map(|topic| topic.partitions)
                {
                    let partition = usize::try_from(data.partition_index).unwrap_or(usize::MAX);
                    if !self
                        .cursors
                        .get(partition)
                        .is_some_and(|cursor| cursor.is_fetching)
                    {
                        continue;
                    }
                    if data.error_code == ErrorCode::None.code() {
                        self.split(partition, &data.records.unwrap_or_default(), &mut batches);
                    } else if data.error_code == ErrorCode::OffsetOutOfRange.code() {
                        out_of_range.push(partition);
                    } else {
                        let subject = format!("partition {partition}");
                        let checked =
                            ClientError::check(ApiKey::Fetch, &subject, data.error_code, None);
                        checked.or_else(|error| self.retry(&[partition], error))?;
                    }
                }
            }
            Err(error) => self.retry(&fetched.partitions, error)?,
        }
        for partition in fetched.partitions {
            self.cursors[partition].is_fetching = false;
        }
        for partition in out_of_range {
            self.reset(partition)
                .await
                .map_err(|error| error.to_string())?;
        }
        Ok(batches)
    }

    fn retry(&mut self, partitions: &[usize], error: ClientError) -> Result<(), String> {
        if !error.is_retriable() {
            return Err(format!("a consumer failed: {error}"));
        }
        for partition in partitions {
            self.router.invalidate(*partition);
        }
        self.last_error = Some(error);
        Ok(())
    }

    /// Splits `records` into complete batches. The broker may have truncated the last batch.
    fn split(&mut self, partition: usize, records: &Bytes, batches: &mut Vec<(usize, Bytes)>) {
        let position = &mut self.cursors[partition].position;
        let before = *position;
        for batch in BatchIter::new(records) {
            let Ok((start, header)) = batch else {
                // This batch cannot be parsed, so its length is unknown. If earlier batches advanced the position, the
                // next Fetch starts at this batch. If they did not, the consumer counts one corrupt record and skips
                // one offset.
                if *position == before {
                    self.tally.corrupt(1);
                    *position += 1;
                }
                break;
            };
            let batch = records.slice(start..start + header.size());
            batches.push((partition, batch));
            *position = header.next_offset().max(*position);
        }
        if *position > before {
            self.last_progress_ns = self.context.now_ns();
        }
    }

    /// Moves a partition's cursor to the nearest offset that the log still has. Any skipped records count as lost.
    async fn reset(&mut self, partition: usize) -> Result<(), ClientError> {
        let target = &self.context.target;
        let id = PartitionId::new(partition as i32);
        let position = &mut self.cursors[partition].position;
        for (spec, clamp) in [
            (OffsetSpec::Latest, i64::min as fn(_, _) -> _),
            (OffsetSpec::Earliest, i64::max),
        ] {
            let listed = target
                .client
                .list_offsets(&target.topic, &[(id, spec)])
                .await?;
            if let Some(Some(listed)) = listed.get(&id) {
                *position = clamp(*position, listed.offset.get());
            }
        }
        Ok(())
    }
}

fn fetch(
    context: &Context,
    connection: &Connection,
    cursors: &[Cursor],
    partitions: Vec<usize>,
) -> BoxFuture<'static, Fetched> {
    let entry = |partition: &usize| FetchPartition {
        partition: *partition as i32,
        fetch_offset: cursors[*partition].position,
        partition_max_bytes: PARTITION_MAX_BYTES,
        ..FetchPartition::default()
    };
    let request = FetchRequest {
        max_wait_ms: MAX_WAIT_MS,
        min_bytes: 1,
        max_bytes: MAX_BYTES,
        topics: vec![FetchTopic {
            topic: context.target.topic.as_str().into(),
            partitions: partitions.iter().map(entry).collect(),
            ..FetchTopic::default()
        }],
        ..FetchRequest::default()
    };
    let sent_ns = context.now_ns();
    let version = connection.pick_at_most(ApiKey::Fetch, VERSION_MAX);
    let response = version.map(|version| connection.send(&request, version));
    Box::pin(async move {
        let response = match response {
            Ok(response) => response.await,
            Err(error) => Err(error),
        };
        Fetched {
            partitions,
            sent_ns,
            response,
        }
    })
}

/// Counts the records of a batch, and calls `intact` with the intended send time of each record that is not corrupt.
fn check_batch(
    payloads: &Payloads,
    partition: usize,
    batch: &Bytes,
    tally: &mut Tally,
    mut intact: impl FnMut(u64),
) {
    let Ok(header) = BatchHeader::parse(batch) else {
        return tally.corrupt(1);
    };
    let mut unread = u64::try_from(header.count).unwrap_or(0);
    let records = header
        .checksum_matches(batch)
        .then(|| RecordIter::new(batch, DECOMPRESSED_BYTES_MAX));
    let Some(Ok(records)) = records else {
        return tally.corrupt(unread.max(1));
    };
    for record in records.map_while(Result::ok) {
        unread = unread.saturating_sub(1);
        let value = record.value.as_deref().unwrap_or_default();
        match payloads.read(partition as u32, record.key.as_deref(), value) {
            Some(stamp) => {
                tally.intact(stamp);
                intact(stamp.due_ns);
            }
            None => tally.corrupt(1),
        }
    }
    tally.corrupt(unread);
}

#[cfg(test)]
mod tests {
    use chronik_protocol::{BatchBuilder, Codec};

    use super::*;
    use crate::ledger::{Numbers, Streams};
    use crate::payload::Stamp;

    #[test]
    fn every_record_of_a_batch_with_a_wrong_crc_is_corrupt_and_lost() {
        let payloads = Payloads::new(50, 0, 0);
        let mut value = Vec::new();
        let mut builder = BatchBuilder::new(Codec::None);
        let mut numbers = Numbers::default();
        for number in 0..3 {
            let stamp = Stamp {
                producer: 0,
                partition: 0,
                number,
                due_ns: 0,
            };
            payloads.write(&mut value, stamp, None);
            builder.push(0, None, Some(&value), &[]).unwrap();
            numbers.insert(number..number + 1);
        }
        let acknowledged = Streams::from([((0, 0), numbers)]);
        let count = |batch: &[u8]| {
            let mut tally = Tally::default();
            check_batch(
                &payloads,
                0,
                &Bytes::copy_from_slice(batch),
                &mut tally,
                |_| {},
            );
            let counted = tally.compare(&acknowledged);
            (counted.read, counted.lost, counted.corrupt)
        };
        let mut batch = builder.build().unwrap().to_vec();
        assert_eq!(count(&batch), (3, 0, 0));
        // Corrupts a byte of the base timestamp, which only the CRC covers.
        batch[30] ^= 1;
        assert_eq!(count(&batch), (3, 3, 3));
    }
}
