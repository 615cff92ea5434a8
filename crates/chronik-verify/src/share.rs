//! Members of a share group (KIP-932) that accept the records of a [`Workload`].
//!
//! The members release some records once, and the broker must deliver those records again. A member acknowledges the
//! records of each poll before it begins the next poll. A fetch therefore never begins before the poll that returns its
//! records.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_client::{
    Acquire, Client, ClientError, ConfigChange, ConfigTarget, FetchedRecord, ShareConsumer,
};
use chronik_types::{CollectBTree, Offset, PartitionId};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::group::Consumer;
use crate::history::TopicPartition;
use crate::{Operation, Outcome, Workload};

const RECORDS_PER_POLL: u32 = 100;
/// The last record of a poll is released if its offset is a multiple of this.
const RELEASE_EVERY: i64 = 10;
const ORDER_CONFIG: &str = "chronik.share.order";
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A share group on the topic of a workload.
#[derive(Debug)]
pub(crate) struct ShareGroup {
    name: String,
    has_key_order: bool,
    progress: watch::Sender<BTreeMap<PartitionId, Progress>>,
}

/// The records of one partition for which an acceptance was sent. The outcome of the acceptance may be unknown.
#[derive(Debug, Default)]
struct Progress {
    /// An acceptance was sent for every record below this offset.
    start: i64,
    above_start: BTreeSet<i64>,
    last_released: Option<i64>,
}

impl Progress {
    fn accept(&mut self, offset: i64) {
        if offset >= self.start {
            self.above_start.insert(offset);
        }
        while self.above_start.remove(&self.start) {
            self.start += 1;
        }
    }

    /// Returns whether to release this record. A record is released at most once, because the broker limits how often a
    /// record is delivered.
    fn release(&mut self, offset: i64) -> bool {
        let is_selected = offset % RELEASE_EVERY == 0 && self.last_released < Some(offset);
        if is_selected {
            self.last_released = Some(offset);
        }
        is_selected
    }
}

impl ShareGroup {
    pub(crate) fn new(name: String, has_key_order: bool) -> Self {
        let progress = watch::Sender::default();
        Self {
            name,
            has_key_order,
            progress,
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Creates the group with a start offset of 0. By default, a share group starts at the end of each partition.
    pub(crate) async fn create(
        &self,
        client: &Client,
        workload: &Workload,
    ) -> Result<(), ClientError> {
        let start = |id| ((workload.topic.clone(), id), Offset::ZERO);
        let offsets = workload.partitions().map(start).collect_btree();
        self.change_order(
            client,
            ConfigChange::Set(ORDER_CONFIG.to_owned(), "key".to_owned()),
        )
        .await?;
        client.set_share_group_offsets(&self.name, &offsets).await
    }

    /// Removes the group's configuration, which deleting the group would leave behind.
    pub(crate) async fn unconfigure(&self, client: &Client) -> Result<(), ClientError> {
        self.change_order(client, ConfigChange::Delete(ORDER_CONFIG.to_owned()))
            .await
    }

    async fn change_order(&self, client: &Client, change: ConfigChange) -> Result<(), ClientError> {
        if !self.has_key_order {
            return Ok(());
        }
        client
            .alter_configs(&ConfigTarget::Group(self.name.clone()), &[change])
            .await
    }

    /// Waits until every record below these offsets was accepted.
    pub(crate) async fn wait_for_offsets(&self, ends: &BTreeMap<u8, i64>) {
        let has_reached = |all: &BTreeMap<PartitionId, Progress>| {
            ends.iter().all(|(id, end)| {
                let progress = all.get(&PartitionId::new((*id).into()));
                progress.is_some_and(|progress| progress.start >= *end)
            })
        };
        // The sender is in `self`, so the channel stays open.
        let _ = self.progress.subscribe().wait_for(has_reached).await;
    }

    /// Runs one group member until `stop` is true. The member leaves the group and joins again after each `lifetime`.
    pub(crate) async fn run_member(
        &self,
        consumer: Consumer,
        lifetime: Duration,
        mut stop: watch::Receiver<bool>,
    ) {
        let workload = &consumer.workload;
        while !*stop.borrow() {
            let topics = vec![workload.topic.clone()];
            let mut member = ShareConsumer::join(consumer.client.clone(), &self.name, topics);
            let joined = workload.recorder.stamp();
            let age = || Duration::from_nanos(workload.recorder.stamp() - joined);
            while let Some(left) = lifetime.checked_sub(age()) {
                let invoked = workload.recorder.stamp();
                let polled = tokio::select! {
                    biased;
                    _ = timeout(left, stop.wait_for(|stop| *stop)) => break,
                    polled = member.poll(Acquire::AtMost(RECORDS_PER_POLL)) => polled,
                };
                match polled {
                    Ok(records) => self.accept(&mut member, &consumer, invoked, &records).await,
                    Err(error) => {
                        return workload
                            .recorder
                            .named_violation("group member failed", error);
                    }
                }
            }
            // A failure to close can be ignored. Every acceptance has already been sent, and if the member cannot
            // leave, its session expires.
            let _ = member.close(CLOSE_TIMEOUT).await;
        }
    }

    async fn accept(
        &self,
        member: &mut ShareConsumer,
        consumer: &Consumer,
        invoked: u64,
        records: &[FetchedRecord],
    ) {
        let workload = &consumer.workload;
        let process = consumer.process;
        let recorder = &workload.recorder;
        for record in records {
            workload.record_read(process, invoked, record, Some(record.offset));
        }
        let runs = records.chunk_by(|a, b| a.partition == b.partition);
        for ((at, offsets), run) in by_partition(workload, records).into_iter().zip(runs) {
            let group = self.name.clone();
            let keys = run
                .iter()
                .filter(|_| self.has_key_order)
                .map_while(key_number)
                .collect();
            let acquire = Operation::Acquire {
                group,
                at,
                offsets,
                keys,
            };
            recorder.ended(process, invoked, Outcome::Ok, acquire);
        }
        let mut accepted = records;
        self.progress.send_modify(|all| {
            if let Some((last, others)) = records.split_last()
                && all
                    .entry(last.partition)
                    .or_default()
                    .release(last.offset.get())
            {
                accepted = others;
            }
        });
        member.accept(accepted.len());
        let invoked = recorder.stamp();
        let committed = member.commit().await;
        let outcome = committed.map_or(Outcome::Unknown, |()| Outcome::Ok);
        for (at, offsets) in by_partition(workload, accepted) {
            let group = self.name.clone();
            let accept = Operation::Accept { group, at, offsets };
            recorder.ended(process, invoked, outcome, accept);
        }
        self.progress.send_modify(|all| {
            for record in accepted {
                all.entry(record.partition)
                    .or_default()
                    .accept(record.offset.get());
            }
        });
    }
}

fn by_partition(workload: &Workload, records: &[FetchedRecord]) -> Vec<(TopicPartition, Vec<u64>)> {
    let runs = records
        .chunk_by(|a, b| a.partition == b.partition)
        .map(|run| {
            let offsets = run.iter().map(|record| record.offset.get().unsigned_abs());
            (workload.at(run[0].partition), offsets.collect())
        });
    runs.collect()
}

fn key_number(record: &FetchedRecord) -> Option<u64> {
    str::from_utf8(record.key.as_ref()?).ok()?.parse().ok()
}
