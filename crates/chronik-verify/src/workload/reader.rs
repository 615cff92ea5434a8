//! Reads partitions of a workload's topic, and adds every record that it reads to the history.
//!
//! The cluster is expected to recover from every fault, so a failed read is a violation. The exception is a read that
//! fails because retention deleted the records before the reader reached them.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::{
    Client, ClientError, FetchedRecord, Fetcher, FetcherOptions, PartitionRange, Start, Stop,
};
use chronik_types::{CollectBTree, IsolationLevel, Offset, PartitionId};
use tokio::sync::watch;

use super::{Workload, value};
use crate::content::identify;
use crate::history::{Cleanup, Isolation, Operation, Outcome, Read};

/// One consumer process of the history.
pub struct Reader {
    fetcher: Fetcher,
    workload: Workload,
    process: u32,
    /// The start offsets of the partitions from which nothing was read yet.
    starts: BTreeMap<PartitionId, Offset>,
    has_failed: bool,
}

impl Reader {
    /// A reader of all partitions from offset 0.
    pub async fn from_beginning(
        client: Client,
        workload: &Workload,
        process: u32,
        stop: Stop,
    ) -> Result<Self, ClientError> {
        let ranges = workload.partitions().map(|id| (id, Offset::ZERO, stop));
        Self::open(client, workload, process, ranges.collect()).await
    }

    /// A reader of some partitions, each from an offset.
    pub async fn open(
        client: Client,
        workload: &Workload,
        process: u32,
        ranges: Vec<(PartitionId, Offset, Stop)>,
    ) -> Result<Self, ClientError> {
        let starts = ranges
            .iter()
            .map(|(id, start, _)| (*id, *start))
            .collect_btree();
        let range = |(partition, start, stop)| PartitionRange {
            topic: workload.topic.clone(),
            partition,
            start: Start::Offset(start),
            stop,
        };
        let ranges: Vec<_> = ranges.into_iter().map(range).collect();
        let options = FetcherOptions {
            max_wait: Duration::from_millis(200),
            isolation: workload.isolation,
            checks_aborted_list: true,
            ..FetcherOptions::default()
        };
        Ok(Self {
            fetcher: Fetcher::open(client, &ranges, options).await?,
            workload: workload.clone(),
            process,
            starts,
            has_failed: false,
        })
    }

    /// Reads until `stop` is true.
    pub async fn follow(mut self, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => {}
            () = async { while self.next().await.is_some() {} } => {}
        }
    }

    /// Reads to the end of the reader's ranges.
    pub async fn finish(mut self) {
        while self.next().await.is_some() {}
    }

    /// Reads one record and adds it to the history. Returns `None` at the end and after an error.
    pub async fn next(&mut self) -> Option<FetchedRecord> {
        let invoked = self.workload.recorder.stamp();
        match self.fetcher.next().await {
            Ok(record) => record.inspect(|record| self.record(invoked, record)),
            Err(error) => {
                self.has_failed = true;
                let text = format!("process {} cannot read: {error}", self.process);
                let name = match error {
                    ClientError::OffsetOutOfRange { .. }
                        if self.workload.cleanup == Some(Cleanup::Delete) =>
                    {
                        return None;
                    }
                    ClientError::OffsetOutOfRange { .. } => "log truncated below a consumer",
                    ClientError::Batch { .. } => "corrupt record",
                    ClientError::AbortedList { .. } => "clients disagree on aborted records",
                    _ => "read failed",
                };
                self.workload.recorder.named_violation(name, text);
                None
            }
        }
    }

    /// Whether a read ended with an error.
    pub fn has_failed(&self) -> bool {
        self.has_failed
    }

    fn record(&mut self, invoked: u64, record: &FetchedRecord) {
        let sought = self.starts.remove(&record.partition);
        self.workload
            .record_read(self.process, invoked, record, sought);
    }
}

impl Workload {
    /// Records that `reader` has read a record, after a seek to `sought`.
    pub(crate) fn record_read(
        &self,
        reader: u32,
        invoked: u64,
        record: &FetchedRecord,
        sought: Option<Offset>,
    ) {
        let recorder = &self.recorder;
        let at = self.at(record.partition);
        let offset = record.offset.get().unsigned_abs();
        let Some((process, number)) = record.value.as_deref().and_then(identify) else {
            let text = format!("the record at {at} offset {offset} is corrupt");
            return recorder.named_violation("corrupt record", text);
        };
        let poll = Operation::Poll {
            at,
            sought: sought.map(|offset| offset.get().unsigned_abs()),
            isolation: match self.isolation {
                IsolationLevel::ReadUncommitted => Isolation::ReadUncommitted,
                IsolationLevel::ReadCommitted => Isolation::ReadCommitted,
            },
            reads: vec![Read {
                offset,
                value: value(process, number),
            }],
        };
        recorder.ended(reader, invoked, Outcome::Ok, poll);
    }
}
