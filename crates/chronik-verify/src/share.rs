//! Members of a share group (KIP-932) that accept the records of a [`Workload`].
//!
//! The members release some records once, and the broker must deliver those records again. A member acknowledges the
//! records of each poll before it begins the next poll. A fetch therefore never begins before the poll that returns its
//! records.
//!
//! If the cluster keeps failed jobs, the members also reject some records once, and those are retried or discarded.
//! Every job must end accepted, failed or discarded (I28).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chronik_client::{
    Acquire, Client, ClientError, ConfigChange, ConfigTarget, FetchedRecord, JobAction,
    ShareConsumer,
};
use chronik_config::name::SHARE_ORDER;
use chronik_types::{CollectBTree, Offset, PartitionId};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::group::Consumer;
use crate::history::TopicPartition;
use crate::{Operation, Outcome, Workload};

const RECORDS_PER_POLL: u32 = 100;
/// The last record of a poll is released if its offset is a multiple of this.
const RELEASE_EVERY: i64 = 10;
/// The last record of a poll is rejected if its offset leaves this remainder instead.
const REJECT_REMAINDER: i64 = 5;
/// A failed job is discarded if its offset is a multiple of this, and is otherwise retried.
const DISCARD_EVERY: i64 = 3;
const RETRY_INTERVAL: Duration = Duration::from_millis(300);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A share group on the topic of a workload.
#[derive(Debug)]
pub(crate) struct ShareGroup {
    name: String,
    has_key_order: bool,
    keeps_failed_jobs: AtomicBool,
    progress: watch::Sender<BTreeMap<PartitionId, Progress>>,
}

/// The records of one partition for which an acceptance or a discard was sent. Its outcome may be unknown.
#[derive(Debug, Default)]
struct Progress {
    /// An acceptance was sent for every record below this offset.
    start: i64,
    above_start: BTreeSet<i64>,
    last_released: Option<i64>,
    rejected: BTreeSet<i64>,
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
            keeps_failed_jobs: AtomicBool::new(false),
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
            ConfigChange::Set(SHARE_ORDER.to_owned(), "key".to_owned()),
        )
        .await?;
        client.set_share_group_offsets(&self.name, &offsets).await?;
        // Apache Kafka and earlier feature levels have no failed jobs.
        let probe = client
            .failed_jobs(&self.name, &(workload.topic.clone(), PartitionId::new(0)))
            .await;
        self.keeps_failed_jobs
            .store(probe.is_ok(), Ordering::Relaxed);
        Ok(())
    }

    /// Retries and discards the failed jobs until `stop` is true.
    pub(crate) async fn change_failed_jobs(
        &self,
        client: Client,
        workload: Workload,
        mut stop: watch::Receiver<bool>,
    ) {
        let work = async {
            while self.keeps_failed_jobs.load(Ordering::Relaxed) {
                sleep(RETRY_INTERVAL).await;
                for id in workload.partitions() {
                    // After an error, the jobs are still listed in the next round.
                    let _ = self
                        .change_failed_jobs_in(&client, (workload.topic.clone(), id))
                        .await;
                }
            }
        };
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => {}
            () = Box::pin(work) => {}
        }
    }

    async fn change_failed_jobs_in(
        &self,
        client: &Client,
        at: (String, PartitionId),
    ) -> Result<(), ClientError> {
        let jobs = client.failed_jobs(&self.name, &at).await?.into_iter();
        let jobs = jobs.filter(|(_, failure)| !failure.is_retrying);
        let (discarded, retried): (Vec<_>, Vec<_>) =
            jobs.partition(|(offsets, _)| offsets.start % DISCARD_EVERY == 0);
        self.progress.send_modify(|all| {
            for offset in discarded.iter().flat_map(|(offsets, _)| offsets.clone()) {
                all.entry(at.1).or_default().accept(offset);
            }
        });
        client
            .change_jobs(&self.name, &at, JobAction::Discard, &discarded)
            .await?;
        client
            .change_jobs(&self.name, &at, JobAction::Retry, &retried)
            .await
            .map(drop)
    }

    /// Returns a rejected job that keeps the group from finishing its partition.
    pub(crate) fn lost_job(&self) -> Option<(PartitionId, i64)> {
        let all = self.progress.borrow();
        let (id, progress) = all
            .iter()
            .find(|(_, progress)| progress.rejected.contains(&progress.start))?;
        Some((*id, progress.start))
    }

    /// Removes the group's configuration, which deleting the group would leave behind.
    pub(crate) async fn unconfigure(&self, client: &Client) -> Result<(), ClientError> {
        self.change_order(client, ConfigChange::Delete(SHARE_ORDER.to_owned()))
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
        let mut rejected = None;
        self.progress.send_modify(|all| {
            let Some((last, others)) = records.split_last() else {
                return;
            };
            let progress = all.entry(last.partition).or_default();
            let offset = last.offset.get();
            let may_reject = self.keeps_failed_jobs.load(Ordering::Relaxed)
                && offset % RELEASE_EVERY == REJECT_REMAINDER;
            rejected = (may_reject && progress.rejected.insert(offset)).then_some(last);
            if rejected.is_some() || progress.release(offset) {
                accepted = others;
            }
        });
        member.accept(accepted.len());
        if rejected.is_some() {
            member.reject_rest();
        }
        let invoked = recorder.stamp();
        let committed = member.commit().await;
        let outcome = committed.map_or(Outcome::Unknown, |()| Outcome::Ok);
        if let Some(record) = rejected {
            let reject = Operation::Reject {
                group: self.name.clone(),
                at: workload.at(record.partition),
                offset: record.offset.get().unsigned_abs(),
            };
            recorder.ended(process, invoked, outcome, reject);
        }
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
