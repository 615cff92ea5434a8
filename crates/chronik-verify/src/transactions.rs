//! A workload of transactions: writers fill an input topic, and groups copy it to an output topic.
//!
//! ```text
//! writers ─ transactions over several partitions ─► input ─► processors ─ outputs and offsets ─► output
//! ```
//! Every reader uses read_committed. Out of scope: faults of the cluster, and starting the clients.

mod producer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use chronik_client::{Client, ClientError, GroupOffsets, OffsetSpec, Stop, TransactionOptions};
use chronik_types::{IsolationLevel, Offset, PartitionId};
use tokio::time::{sleep, timeout};

pub use self::producer::{OpenTransaction, RecordedProducer};
use crate::group::Group;
use crate::history::{Operation, Outcome, Process};
use crate::{Reader, Workload};

const FINAL_READER: u32 = Process::FINAL_READER.0;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

type Offsets = BTreeMap<PartitionId, Offset>;

/// The two topics and their history. Cheap to clone.
#[derive(Clone, Debug)]
pub struct TransactionWorkload {
    /// The topic that the writers fill.
    pub input: Workload,
    /// The topic that the processors fill.
    pub output: Workload,
    next_transaction: Arc<AtomicU32>,
}

impl TransactionWorkload {
    /// A workload on two existing topics.
    pub fn new(mut input: Workload, output_topic: &str, output_partitions: i32) -> Self {
        input.isolation = IsolationLevel::ReadCommitted;
        Self {
            output: input.on_topic(output_topic, output_partitions),
            input,
            next_transaction: Arc::default(),
        }
    }

    /// Returns a producer that records its operations under the process number `process`. It sends nothing yet.
    pub fn producer(
        &self,
        client: Client,
        process: u32,
        transactional_id: String,
        options: TransactionOptions,
    ) -> RecordedProducer {
        RecordedProducer::new(self, client, process, transactional_id, options)
    }

    /// Runs the final steps once the writers have stopped: reads the input, waits for the groups to process it, awaits
    /// `stop_processors`, and reads the output and the offsets. `limit` bounds each wait, and must exceed the
    /// transaction timeout. The error says why the history is incomplete.
    pub async fn finish(
        &self,
        client: &Client,
        groups: &[Arc<Group>],
        stop_processors: impl Future<Output = ()>,
        limit: Duration,
    ) -> Result<(), String> {
        let recorder = &self.input.recorder;
        let ends = read_to_the_end(client, &self.input, limit).await;
        if let Ok(ends) = &ends {
            Group::wait_for_all(groups, ends, recorder, limit).await;
        }
        within(limit, "the processors did not stop", stop_processors).await?;
        ends?;
        read_to_the_end(client, &self.output, limit).await?;
        for group in groups {
            let invoked = recorder.stamp();
            let fetch = client.stable_group_offsets(group.name());
            let offsets = within(limit, "the stable offsets were not fetched", fetch).await?;
            let offsets = offsets.map_err(|error| error.to_string())?;
            self.record_offsets(invoked, group.name(), &offsets, true);
        }
        recorder.read_to_the_end();
        Ok(())
    }

    /// Records the response to an OffsetFetch for all partitions of a group.
    pub fn record_offsets(&self, invoked: u64, group: &str, offsets: &GroupOffsets, stable: bool) {
        let input = &self.input;
        for partition in input.partitions() {
            let offset = offsets.get(&(input.topic.clone(), partition));
            let fetched = Operation::FetchTxnOffset {
                group: group.to_owned(),
                at: input.at(partition),
                offset: offset.map(|offset| offset.get().unsigned_abs()),
                stable,
            };
            input
                .recorder
                .ended(FINAL_READER, invoked, Outcome::Ok, fetched);
        }
    }
}

/// Waits until the topic has no open transaction, and reads it. Returns the offset after the last
/// committed record of each partition that has one.
pub async fn read_to_the_end(
    client: &Client,
    workload: &Workload,
    limit: Duration,
) -> Result<BTreeMap<u8, i64>, String> {
    let failure = format!("the final read of {} did not finish", workload.topic);
    let wait = within(limit * 2, &failure, await_stable(client, workload, limit));
    let ends = wait.await?.map_err(|cause| format!("{failure}: {cause}"))?;
    let ends = ends.ok_or_else(|| format!("{failure}: a transaction is still open"))?;
    let read = async {
        let range = |(partition, end)| (partition, Offset::ZERO, Stop::Offset(end));
        let ranges = ends.into_iter().map(range).collect();
        let reader = Reader::open(client.clone(), workload, FINAL_READER, ranges).await;
        let mut reader = reader.map_err(|cause| format!("{failure}: {cause}"))?;
        let mut positions = BTreeMap::new();
        while let Some(record) = reader.next().await {
            positions.insert(record.partition.get() as u8, record.offset.next().get());
        }
        if reader.has_failed() {
            Err(format!("{failure}: a partition cannot be read"))
        } else {
            Ok(positions)
        }
    };
    within(limit, &failure, read).await?
}

/// Waits for the last stable offsets to reach the current high watermarks, and returns the high watermarks. If the wait
/// takes longer than `limit`, records an anomaly and returns `None`.
pub async fn await_stable(
    client: &Client,
    workload: &Workload,
    limit: Duration,
) -> Result<Option<Offsets>, ClientError> {
    let ends = latest(client, workload, IsolationLevel::ReadUncommitted).await?;
    let invoked = workload.recorder.stamp();
    let (stable, is_stable) = loop {
        let is_last = Duration::from_nanos(workload.recorder.stamp() - invoked) >= limit;
        let stable = latest(client, workload, IsolationLevel::ReadCommitted).await?;
        let is_stable = ends.iter().all(|(id, end)| stable.get(id) >= Some(end));
        if is_stable || is_last {
            break (stable, is_stable);
        }
        sleep(POLL_INTERVAL).await;
    };
    for (partition, end) in &ends {
        let wait = Operation::AwaitStableOffset {
            at: workload.at(*partition),
            high_watermark: end.get().unsigned_abs(),
            last_stable_offset: stable
                .get(partition)
                .map_or(0, |at| at.get().unsigned_abs()),
        };
        workload
            .recorder
            .ended(FINAL_READER, invoked, Outcome::Ok, wait);
    }
    Ok(is_stable.then_some(ends))
}

async fn latest(
    client: &Client,
    workload: &Workload,
    isolation: IsolationLevel,
) -> Result<Offsets, ClientError> {
    let partitions = workload.partitions();
    let specs: Vec<_> = partitions.map(|id| (id, OffsetSpec::Latest)).collect();
    let listed = client.list_offsets_with(&workload.topic, &specs, isolation);
    let listed = listed.await?.into_iter();
    Ok(listed
        .filter_map(|(partition, listed)| Some((partition, listed?.offset)))
        .collect())
}

async fn within<T>(
    limit: Duration,
    failure: &str,
    work: impl Future<Output = T>,
) -> Result<T, String> {
    let done = timeout(limit, Box::pin(work)).await;
    done.map_err(|_| format!("{failure} within {limit:?}"))
}
