//! The `txn` workload: transactional producers, and a `read_committed` read-back.
//!
//! Each producer has one transaction open at a time: it sends the records, waits for their
//! acknowledgements, and commits or aborts. A record counts when its transaction has committed.
//! Out of scope: offsets in transactions. An error that the client cannot retry ends the run.

use std::sync::Arc;
use std::time::{Duration, Instant};

use chronik_client::{
    Fetcher, FetcherOptions, OffsetSpec, PartitionRange, ProducerOptions, ProducerRecord, Start,
    Stop, TransactionError, TransactionOptions, TransactionalProducer,
};
use chronik_types::{IsolationLevel, Offset, PartitionId, TransactionVersion};
use chronik_verify::content;
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until, timeout};

use crate::ledger::{Streams, Tally};
use crate::meter::{DueTimes, Meter, nanos};
use crate::payload::Stamp;
use crate::run::{Context, high_watermarks};
use crate::{Limit, TransactionLoad};

/// Replaces the producer number in the records of aborted transactions, so that a reader recognises those records.
const ABORTED: u32 = u32::MAX;

/// The results of the transactional producers, including the warm-up.
#[derive(Debug, Default)]
pub(crate) struct Transacted {
    /// The records of committed transactions.
    pub(crate) committed: Streams,
    pub(crate) aborted_transactions: u64,
    /// The number of records that were due at the fixed rate but were never sent.
    pub(crate) unsent: u64,
    pub(crate) error: Option<String>,
}

/// The meters in which the producers record committed transactions.
#[derive(Debug)]
pub(crate) struct Meters {
    /// For each record, the latency from its transaction's due time to the response to the commit.
    pub(crate) records: Arc<Meter>,
    /// For each transaction, the latency of the EndTxn request alone.
    pub(crate) commits: Arc<Meter>,
}

/// One transactional producer with its own connections.
pub(crate) struct Writer {
    context: Arc<Context>,
    load: TransactionLoad,
    id: u32,
    producer: TransactionalProducer,
    /// The number of the next record to commit, indexed by partition.
    numbers: Vec<u64>,
    result: Transacted,
}

impl Writer {
    pub(crate) async fn connect(
        context: Arc<Context>,
        load: TransactionLoad,
        id: u32,
    ) -> Result<Self, String> {
        let options = &context.options;
        let target = &context.target;
        let client = target.client.with_own_connections();
        let transaction = TransactionOptions {
            protocol: load.protocol,
            producer: ProducerOptions {
                codec: options.codec,
                batch_bytes: options.batch_size,
                in_flight: options.max_in_flight,
                delivery_timeout: options.timeout,
                ..ProducerOptions::default()
            },
            ..TransactionOptions::default()
        };
        let name = format!("{}-{id}", target.topic);
        let producer = TransactionalProducer::init(client, &name, transaction).await;
        Ok(Self {
            producer: producer
                .map_err(|error| format!("cannot start a transactional producer: {error}"))?,
            numbers: vec![0; target.partitions],
            result: Transacted::default(),
            context,
            load,
            id,
        })
    }

    pub(crate) fn protocol(&self) -> TransactionVersion {
        self.producer.protocol()
    }

    async fn run(mut self, begin_ns: u64, meters: Arc<Meters>) -> Transacted {
        let context = Arc::clone(&self.context);
        let options = &context.options;
        let start_ns = meters.records.start_ns();
        let records = u64::from(self.load.records);
        let producers = u64::from(options.producers);
        // The time between two transactions at a fixed rate, over all producers. The producers take turns to start
        // them.
        let period_ns = options.rate.map(|rate| records as f64 * 1e9 / rate as f64);
        let (end_ns, mut remaining) = match options.limit {
            Limit::Duration(duration) => (start_ns + nanos(duration), u64::MAX),
            Limit::Records(total) => {
                let transactions = total.div_ceil(records);
                let extra = u64::from(u64::from(self.id) < transactions % producers);
                (u64::MAX, transactions / producers + extra)
            }
        };
        for number in 0.. {
            let now_ns = context.now_ns();
            let turn = number * producers + u64::from(self.id);
            let due_ns = period_ns.map_or(now_ns, |period| {
                begin_ns.saturating_add((turn as f64 * period) as u64)
            });
            if due_ns >= end_ns || remaining == 0 || context.are_producers_stopped() {
                break;
            }
            if let Some(period) = period_ns.filter(|_| now_ns >= end_ns) {
                let backlog = (end_ns - due_ns) as f64 / (period * producers as f64);
                self.result.unsent = backlog as u64 * records;
                break;
            }
            if due_ns > now_ns {
                sleep_until(context.instant(due_ns).into()).await;
            }
            remaining -= u64::from(due_ns >= start_ns);
            if let Err(error) = self.transact(number, due_ns, &meters).await {
                self.result.error = Some(format!("producer {}: {error}", self.id));
                context.stop_producers();
            }
        }
        self.result
    }

    async fn transact(
        &mut self,
        number: u64,
        due_ns: u64,
        meters: &Meters,
    ) -> Result<(), TransactionError> {
        let percent = u64::from(self.load.abort_percent);
        let is_aborted = (number + 1) * percent / 100 > number * percent / 100;
        let shares = self.shares(number);
        self.send(&shares, due_ns, is_aborted).await?;
        if is_aborted {
            self.result.aborted_transactions += 1;
            return self.producer.abort().await;
        }
        self.producer.flush().await;
        let commit_ns = self.context.now_ns();
        self.producer.commit().await?;
        let now_ns = self.context.now_ns();
        for (partition, count) in shares {
            let first = self.numbers[partition];
            self.numbers[partition] += count;
            let stream = self.result.committed.entry((partition as u32, self.id));
            stream.or_default().insert(first..first + count);
            meters
                .records
                .record(now_ns, partition, &DueTimes::of(due_ns, count));
        }
        if due_ns >= meters.records.start_ns() {
            meters
                .commits
                .record(now_ns, 0, &DueTimes::of(commit_ns, 1));
        }
        Ok(())
    }

    /// The partitions of a transaction, each with its number of records.
    fn shares(&self, number: u64) -> Vec<(usize, u64)> {
        let records = u64::from(self.load.records);
        let width = u64::from(self.load.partitions);
        let first = (number + u64::from(self.id)) * width;
        let share = |index| {
            let partition = (first + index) % self.numbers.len() as u64;
            (
                partition as usize,
                records / width + u64::from(index < records % width),
            )
        };
        (0..width).map(share).collect()
    }

    async fn send(
        &mut self,
        shares: &[(usize, u64)],
        due_ns: u64,
        is_aborted: bool,
    ) -> Result<(), TransactionError> {
        let topic = &self.context.target.topic;
        let id = |partition: usize| PartitionId::new(partition as i32);
        let partitions: Vec<_> = shares
            .iter()
            .map(|(p, _)| (topic.clone(), id(*p)))
            .collect();
        self.producer.add_partitions(&partitions).await?;
        let timestamp = content::now();
        for &(partition, count) in shares {
            let first = self.numbers[partition];
            for number in first..first + count {
                let stamp = Stamp {
                    producer: if is_aborted { ABORTED } else { self.id },
                    partition: partition as u32,
                    number,
                    due_ns,
                };
                let mut value = Vec::with_capacity(self.context.options.record_size);
                self.context.payloads.write(&mut value, stamp, None);
                let record = ProducerRecord {
                    timestamp,
                    value: Some(value.into()),
                    ..ProducerRecord::default()
                };
                // The delivery result can be dropped, because a failed record also fails the commit.
                drop(self.producer.send(topic, id(partition), record).await?);
            }
        }
        Ok(())
    }
}

/// Runs all producers until the run's duration or record limit is reached.
pub(crate) async fn transact(
    writers: Vec<Writer>,
    begin_ns: u64,
    meters: &Arc<Meters>,
) -> Transacted {
    let runs = writers
        .into_iter()
        .map(|writer| writer.run(begin_ns, Arc::clone(meters)));
    let mut all = Transacted::default();
    for one in JoinSet::from_iter(runs).join_all().await {
        all.committed.extend(one.committed);
        all.aborted_transactions += one.aborted_transactions;
        all.unsent += one.unsent;
        all.error = all.error.or(one.error);
    }
    all
}

/// Reads the topic with `read_committed`. Returns the tally, and how many aborted records were read.
pub(crate) async fn read_back(context: &Context) -> Result<(Tally, u64), String> {
    let target = &context.target;
    let limit = context.options.timeout;
    wait_for_markers(context).await?;
    let range = |partition| PartitionRange {
        topic: target.topic.clone(),
        partition: PartitionId::new(partition),
        start: Start::Offset(Offset::ZERO),
        stop: Stop::HighWatermark,
    };
    let ranges: Vec<_> = (0..target.partitions as i32).map(range).collect();
    let options = FetcherOptions {
        isolation: IsolationLevel::ReadCommitted,
        ..FetcherOptions::default()
    };
    let failed = |error| format!("cannot read the topic back: {error}");
    let fetcher = Fetcher::open(target.client.clone(), &ranges, options).await;
    let mut fetcher = fetcher.map_err(failed)?;
    let mut tally = Tally::default();
    let mut aborted = 0;
    loop {
        let next = timeout(limit, fetcher.next()).await;
        let next = next.map_err(|_| format!("the read-back made no progress for {limit:?}"))?;
        let Some(record) = next.map_err(failed)? else {
            return Ok((tally, aborted));
        };
        let partition = record.partition.get().unsigned_abs();
        let value = record.value.unwrap_or_default();
        match context
            .payloads
            .read(partition, record.key.as_deref(), &value)
        {
            Some(stamp) if stamp.producer == ABORTED => aborted += 1,
            Some(stamp) => tally.intact(stamp),
            None => tally.corrupt(1),
        }
    }
}

/// Waits until the last stable offsets reach the high watermarks, because a coordinator responds to EndTxn before it
/// writes the markers.
async fn wait_for_markers(context: &Context) -> Result<(), String> {
    let target = &context.target;
    let limit = context.options.timeout;
    let ends = high_watermarks(target).await?;
    let ids = (0..target.partitions as i32).map(PartitionId::new);
    let latest: Vec<_> = ids.map(|id| (id, OffsetSpec::Latest)).collect();
    let started = Instant::now();
    loop {
        let stable =
            target
                .client
                .list_offsets_with(&target.topic, &latest, IsolationLevel::ReadCommitted);
        let stable = stable
            .await
            .map_err(|error| format!("cannot list the last stable offsets: {error}"))?;
        let mut partitions = stable.iter().zip(&ends);
        let behind =
            partitions.find(|((_, stable), end)| stable.map_or(0, |s| s.offset.get()) < **end);
        match behind {
            None => return Ok(()),
            Some(((partition, _), _)) if started.elapsed() > limit => {
                return Err(format!(
                    "partition {partition} still has an open transaction after {limit:?}"
                ));
            }
            Some(_) => sleep(Duration::from_millis(20)).await,
        }
    }
}
