//! The benchmark's clients as a library, to generate load on topics that the caller owns.
//!
//! Unlike [`crate::run()`], a load may write to several topics, and those topics may already have records. A load reads
//! its records back only on request, because the caller may first restart the broker or let the broker delete records.
//! Dropping a running load stops its clients.
//!
//! Out of scope: progress, timelines and reports.

use std::sync::Arc;
use std::time::{Duration, Instant};

use chronik_client::Client;
use tokio::sync::watch;

use crate::Options;
use crate::consumer::{Consumer, Since};
use crate::ledger::{Streams, Tally};
use crate::meter::Meter;
use crate::producer::Producer;
use crate::report::{Measurement, ReadBack};
use crate::run::{
    Context, connect_consumers, high_watermarks, join_consumers, produce, spawn_consumers,
};

/// An existing topic, and how many of a load's producers write to it.
#[derive(Clone, Debug)]
pub struct Destination {
    /// The topic's name.
    pub topic: String,
    /// The topic's number of partitions.
    pub partitions: i32,
    /// The number of producers that write to the topic. All producers of a load write at the same rate.
    pub producers: u32,
}

/// Clients that are connected and have not yet sent a record.
pub struct Load {
    /// The context of each topic. Never empty.
    topics: Vec<Arc<Context>>,
    producers: Vec<Producer>,
    /// The consumers of each topic, which start at the topic's current end.
    consumers: Vec<Vec<Consumer>>,
    /// The acknowledged records of an earlier load on the same topics.
    earlier: Streams,
}

/// The result of a load.
#[derive(Debug)]
pub struct Written {
    /// The producers' measurement. Latency runs from the intended send time to the acknowledgement.
    pub produce: Measurement,
    /// The consumers' measurement, if the workload has consumers. Latency runs from the intended send time until a
    /// consumer receives the record.
    pub consume: Option<Measurement>,
    /// Batches that were sent again after a retriable error.
    pub retried_batches: u64,
    topics: Vec<Arc<Context>>,
    acknowledged: Streams,
}

/// Compares the records that another client reads with those that a load wrote.
#[derive(Debug)]
pub struct Checker<'a> {
    written: &'a Written,
    tally: Tally,
}

/// The result of reading a load's records.
#[derive(Clone, Copy, Debug)]
pub struct Checked {
    /// The numbers of acknowledged, read and lost records.
    pub counts: ReadBack,
    /// The number of records that were read after a later record of the same producer and partition.
    pub reordered: u64,
}

impl Load {
    /// Connects the clients. `destinations` replaces `options.producers`; each topic has
    /// `options.consumers` consumers.
    pub async fn connect(
        client: &Client,
        destinations: &[Destination],
        options: &Options,
    ) -> Result<Self, String> {
        let options = Options {
            producers: destinations
                .iter()
                .map(|destination| destination.producers)
                .sum(),
            ..options.clone()
        };
        if options.producers == 0 {
            return Err("a load needs at least one producer".to_owned());
        }
        let mut topics = Vec::new();
        let mut producers = Vec::new();
        let mut consumers = Vec::new();
        let epoch = Instant::now();
        for destination in destinations {
            options.check(destination.partitions)?;
            let context = Context::new(
                client,
                &destination.topic,
                destination.partitions,
                &options,
                epoch,
            );
            for _ in 0..destination.producers {
                let id = producers.len() as u32;
                producers.push(Producer::connect(Arc::clone(&context), id).await?);
            }
            // `high_watermarks` also waits until the leaders of a new topic accept records.
            let ends = high_watermarks(&context.target).await?;
            if options.workload.consumes_while_producing() {
                let mut following = connect_consumers(&context).await?;
                for consumer in &mut following {
                    consumer.seek(&ends);
                }
                consumers.push(following);
            }
            topics.push(context);
        }
        Ok(Self {
            topics,
            producers,
            consumers,
            earlier: Streams::new(),
        })
    }

    /// Makes the read-back also expect the records of an earlier load, which must have used the same topics and record
    /// size.
    #[must_use]
    pub fn after(mut self, earlier: Written) -> Self {
        let writers = earlier.acknowledged.keys().map(|(_, writer)| writer + 1);
        let first = writers.max().unwrap_or(0);
        for (writer, producer) in (first..).zip(&mut self.producers) {
            producer.writer = writer;
        }
        self.earlier = earlier.acknowledged;
        self
    }

    /// Produces until the limit in the options is reached. Fails if a client fails, or if the consumers do not read
    /// exactly the acknowledged records.
    pub async fn run(self) -> Result<Written, String> {
        let clock = Arc::clone(&self.topics[0]);
        let begin_ns = clock.now_ns();
        let [written, read] = [(); 2].map(|()| meter(&self.topics, begin_ns, clock.options.warmup));
        let follow = |consumers| {
            let ends = watch::Sender::new(None);
            let tasks = spawn_consumers(consumers, &ends, &read, Since::Send);
            (ends, tasks)
        };
        let following: Vec<_> = self.consumers.into_iter().map(follow).collect();
        let mut produced = produce(self.producers, begin_ns, &written).await;
        if let Some(error) = produced.error {
            return Err(error);
        }
        let is_followed = !following.is_empty();
        let mut tally = Tally::default();
        for (topic, (ends, tasks)) in self.topics.iter().zip(following) {
            ends.send_replace(Some(high_watermarks(&topic.target).await?.into()));
            tally.merge(join_consumers(tasks).await?);
        }
        let followed = Checked::new(&tally, &produced.acknowledged);
        if is_followed && !followed.is_exact() {
            return Err(format!(
                "the consumers did not read what was written: {followed:?}"
            ));
        }
        produced.acknowledged.extend(self.earlier);
        let now_ns = clock.now_ns();
        Ok(Written {
            produce: written.finish(now_ns).ok_or("no record was measured")?,
            consume: read.finish(now_ns),
            retried_batches: produced.retried_batches,
            topics: self.topics,
            acknowledged: produced.acknowledged,
        })
    }
}

impl Written {
    /// Reads the topics from offset 0 to their high watermarks, and checks every record.
    pub async fn read_back(&self) -> Result<Checked, String> {
        let unused = meter(&self.topics, 0, Duration::ZERO);
        let mut tally = Tally::default();
        for topic in &self.topics {
            let ends = watch::Sender::new(Some(high_watermarks(&topic.target).await?.into()));
            let consumers = connect_consumers(topic).await?;
            let tasks = spawn_consumers(consumers, &ends, &unused, Since::Fetch);
            tally.merge(join_consumers(tasks).await?);
        }
        Ok(Checked::new(&tally, &self.acknowledged))
    }

    /// Returns a checker for records that the caller reads back with a different client.
    pub fn checker(&self) -> Checker<'_> {
        Checker {
            written: self,
            tally: Tally::default(),
        }
    }
}

impl Checker<'_> {
    /// Checks the next record of a partition.
    pub fn check(&mut self, partition: u32, key: Option<&[u8]>, value: &[u8]) {
        match self.written.topics[0].payloads.read(partition, key, value) {
            Some(stamp) => self.tally.intact(stamp),
            None => self.tally.corrupt(1),
        }
    }

    /// Returns the result. Call this once all records have been read.
    pub fn finish(self) -> Checked {
        Checked::new(&self.tally, &self.written.acknowledged)
    }
}

impl Checked {
    fn new(tally: &Tally, acknowledged: &Streams) -> Self {
        Self {
            counts: tally.compare(acknowledged),
            reordered: tally.reordered(),
        }
    }

    /// Whether each acknowledged record was read exactly once, intact and in order, and no other record was read.
    pub fn is_exact(&self) -> bool {
        let counts = &self.counts;
        counts.read == counts.acknowledged && counts.lost == 0 && self.reordered == 0
    }
}

/// Creates one meter for all topics. The meter tracks gaps in progress by partition index, so it treats the partitions
/// that have the same index in different topics as one partition.
fn meter(topics: &[Arc<Context>], now_ns: u64, warmup: Duration) -> Arc<Meter> {
    let widest = topics.iter().max_by_key(|topic| topic.target.partitions);
    widest.expect("a load has a topic").meter(now_ns, warmup)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::Numbers;
    use crate::payload::Stamp;

    #[test]
    fn a_read_back_with_missing_duplicate_reordered_or_corrupt_records_is_not_exact() {
        let mut numbers = Numbers::default();
        numbers.insert(0..3);
        let acknowledged = Streams::from([((0, 0), numbers)]);
        let is_exact = |read: &[u64], corrupt| {
            let mut tally = Tally::default();
            for number in read.iter().copied() {
                tally.intact(Stamp {
                    producer: 0,
                    partition: 0,
                    number,
                    due_ns: 0,
                });
            }
            tally.corrupt(corrupt);
            Checked::new(&tally, &acknowledged).is_exact()
        };
        assert!(is_exact(&[0, 1, 2], 0));
        for read in [
            &[0, 2][..],
            &[0, 1, 1],
            &[0, 1, 2, 2],
            &[0, 2, 1],
            &[0, 1, 2, 3],
        ] {
            assert!(!is_exact(read, 0), "{read:?}");
        }
        assert!(!is_exact(&[0, 1], 1) && !is_exact(&[0, 1, 2], 1));
    }
}
