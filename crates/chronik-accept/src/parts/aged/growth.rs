//! The data that the aged cluster holds, and how to create it within minutes.

use std::fmt;
use std::time::Instant;

use bytes::Bytes;
use chronik_client::Connection;
use chronik_protocol::generated as m;
use chronik_protocol::generated::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use chronik_protocol::{BatchBuilder, Codec, ProducerStamp};
use chronik_types::{CONSUMER_OFFSETS, ErrorCode, TRANSACTION_STATE};
use chronik_verify::content::now;

use super::sending::{Bulk, produce_many};
use super::{Aged, FOLLOWER, LARGE, LEADER, LOCAL, PRODUCERS, STEADY, WITNESS};
use crate::Failure;
use crate::committed::{self, COMMIT};
use crate::parts::mib;
use crate::requests::{PRODUCE, batch_of_one, create, create_replicated, produce_request};
use crate::setup::progress;

const MIB: u64 = 1 << 20;
const PARTITIONS_PER_TOPIC: u64 = 5;
const OFFSETS_PER_GROUP: i32 = 10;
const PRODUCERS_PER_REQUEST: u64 = 100;
/// The first made-up producer id. It is far above the ids that the cluster assigns.
const FIRST_PRODUCER_ID: i64 = 1 << 40;
/// The number of batches in a request of 1 MiB.
const BATCHES_PER_REQUEST: usize = 16;
/// This many requests reuse one batch, and so share a timestamp, because building a batch takes longer than sending it.
const REQUESTS_PER_TIMESTAMP: u64 = 256;
const INIT_PRODUCER_ID: i16 = 4;

/// What the cluster has accumulated.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Age {
    pub(super) log_bytes: u64,
    pub(super) partitions: u64,
    pub(super) producers: u64,
    pub(super) transactional_ids: u64,
    pub(super) groups: u64,
}

impl Age {
    /// Returns the amounts at the fraction `scale` of full size.
    pub(super) fn at(scale: f64) -> Self {
        let of = |full: f64| (full * scale).round() as u64;
        Self {
            log_bytes: of(10e9),
            partitions: of(5e3),
            producers: of(1e6),
            transactional_ids: of(1e5),
            groups: of(1e4),
        }
    }

    /// An upper estimate of the disk space that the three nodes need.
    pub(super) const fn disk_bytes(self) -> u64 {
        const JOURNALS_AND_SATURATOR: u64 = 2000 * MIB;
        // This figure includes the records that a measurement writes to the partition with the producer ids.
        const PER_PRODUCER: u64 = 1500;
        const PER_PARTITION: u64 = 72 << 10;
        2 * self.log_bytes
            + PER_PRODUCER * self.producers
            + PER_PARTITION * self.partitions
            + JOURNALS_AND_SATURATOR
    }
}

impl fmt::Display for Age {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "a log of {}, {} small partitions, {} producer ids, {} transactional ids, {} groups",
            mib(self.log_bytes),
            self.partitions,
            self.producers,
            self.transactional_ids,
            self.groups
        )
    }
}

pub(super) fn transactional_id(number: u64) -> String {
    format!("transaction-{number}")
}

fn small_topic(number: u64) -> String {
    format!("small-{number}")
}

impl Aged<'_> {
    pub(super) async fn create_topics(&self) -> Result<(), Failure> {
        let connection = Connection::connect(self.cluster.address(WITNESS)).await?;
        create_replicated(&connection, STEADY, 3).await?;
        create_replicated(&connection, committed::TOPIC, OFFSETS_PER_GROUP).await?;
        for (name, replicas, segment_bytes) in [
            (LARGE, &[LEADER, FOLLOWER][..], 1024 * MIB),
            (PRODUCERS, &[LEADER, FOLLOWER][..], 16 * MIB),
            (LOCAL, &[LEADER][..], 16 * MIB),
        ] {
            let request = m::CreateTopicsRequest {
                topics: vec![assigned(name, replicas, self.scaled(segment_bytes, MIB))],
                ..Default::default()
            };
            create(&connection, &request, ErrorCode::is_retriable).await?;
        }
        // The first FindCoordinator request of each type creates the coordinator's internal topic.
        for (key_type, topic) in [(0, CONSUMER_OFFSETS), (1, TRANSACTION_STATE)] {
            let request = m::FindCoordinatorRequest {
                key: "any".into(),
                key_type,
                ..Default::default()
            };
            connection.call(&request, 2).await?;
            self.cluster
                .wait_for_topic(topic, committed::SHARDS)
                .await?;
        }
        Ok(())
    }

    /// Adds data until the cluster holds the amounts in `age`.
    pub(super) async fn grow(&mut self, age: Age) -> Result<(), Failure> {
        progress(format_args!("growing to {age}"));
        let begun = Instant::now();
        let before = self.age;
        let done = |what| progress(format_args!("{what} after {:.0?}", begun.elapsed()));
        self.append(LARGE, age.log_bytes - before.log_bytes, -1)
            .await?;
        done("the large log");
        self.add_partitions(before.partitions, age.partitions)
            .await?;
        done("the small partitions");
        self.add_producers(before.producers, age.producers).await?;
        done("the producer ids");
        let ids = Bulk::to_coordinators(INIT_PRODUCER_ID, |number| {
            let id = transactional_id(number);
            (TRANSACTION_STATE.to_owned(), committed::shard_of(&id))
        });
        let numbers = before.transactional_ids..age.transactional_ids;
        ids.send(&self.cluster, numbers, init_producer_id).await?;
        done("the transactional ids");
        let groups = Bulk::to_coordinators(COMMIT, |number| {
            (CONSUMER_OFFSETS.to_owned(), committed::shard(number as i32))
        });
        let commit = |number| Ok(committed::commit(number as i32, 0..OFFSETS_PER_GROUP));
        groups
            .send(&self.cluster, before.groups..age.groups, commit)
            .await?;
        done("the groups");
        self.age = age;
        self.settle().await
    }

    /// Writes about `bytes` bytes to partition 0 of a topic, in batches of 64 KiB.
    pub(super) async fn append(&self, topic: &str, bytes: u64, acks: i16) -> Result<(), Failure> {
        let bulk = Bulk::pipelined(PRODUCE, 8, |_| (topic.to_owned(), 0));
        let requests = bytes.div_ceil(MIB);
        for first in (0..requests).step_by(REQUESTS_PER_TIMESTAMP as usize) {
            let batch = batch_of_one(first, MIB as usize / BATCHES_PER_REQUEST)?;
            let request = m::ProduceRequest {
                acks,
                ..produce_many(topic, vec![batch; BATCHES_PER_REQUEST])
            };
            let numbers = first..requests.min(first + REQUESTS_PER_TIMESTAMP);
            bulk.send(&self.cluster, numbers, move |_| Ok(request.clone()))
                .await?;
        }
        Ok(())
    }

    /// Creates small partitions until there are `to` of them, and writes one record to each new partition.
    async fn add_partitions(&self, from: u64, to: u64) -> Result<(), Failure> {
        let topics = from / PARTITIONS_PER_TOPIC..to / PARTITIONS_PER_TOPIC;
        let connection = Connection::connect(self.cluster.address(WITNESS)).await?;
        for number in topics.clone() {
            let name = small_topic(number);
            create_replicated(&connection, &name, PARTITIONS_PER_TOPIC as i32).await?;
        }
        let partition_of = |number: u64| {
            let partition = (number % PARTITIONS_PER_TOPIC) as i32;
            (small_topic(number / PARTITIONS_PER_TOPIC), partition)
        };
        let request = move |number| {
            let (topic, partition) = partition_of(number);
            Ok(produce_request(
                &topic,
                partition,
                batch_of_one(number, 1024)?,
            ))
        };
        let numbers = topics.start * PARTITIONS_PER_TOPIC..topics.end * PARTITIONS_PER_TOPIC;
        let bulk = Bulk::pipelined(PRODUCE, 32, partition_of);
        bulk.send(&self.cluster, numbers, request).await
    }

    /// Adds producer ids until there are `to` of them, by writing one record with each new id.
    async fn add_producers(&self, from: u64, to: u64) -> Result<(), Failure> {
        let request = |number: u64| {
            let producers = number * PRODUCERS_PER_REQUEST..(number + 1) * PRODUCERS_PER_REQUEST;
            let batches: Result<_, _> = producers.map(first_batch_of).collect();
            Ok(produce_many(PRODUCERS, batches?))
        };
        let numbers = from / PRODUCERS_PER_REQUEST..to / PRODUCERS_PER_REQUEST;
        let bulk = Bulk::pipelined(PRODUCE, 32, |_| (PRODUCERS.to_owned(), 0));
        bulk.send(&self.cluster, numbers, request).await
    }
}

/// Describes a topic with one partition on these nodes. Every replica must have a record before it is acknowledged.
fn assigned(name: &str, replicas: &[i32], segment_bytes: u64) -> CreatableTopic {
    let mut topic = crate::requests::assigned(name, 1, replicas);
    topic.configs.push(CreatableTopicConfig {
        name: "segment.bytes".into(),
        value: Some(segment_bytes.to_string().into()),
    });
    topic
}

fn init_producer_id(number: u64) -> Result<m::InitProducerIdRequest, Failure> {
    Ok(m::InitProducerIdRequest {
        transactional_id: Some(transactional_id(number).into()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    })
}

fn first_batch_of(producer: u64) -> Result<Bytes, Failure> {
    let failed = |e| Failure::new(format!("cannot encode a batch: {e}"));
    let mut builder = BatchBuilder::new(Codec::None).producer(ProducerStamp {
        producer_id: FIRST_PRODUCER_ID + producer as i64,
        producer_epoch: 0,
        base_sequence: 0,
    });
    let pushed = builder.push(now().as_millis(), None, Some(&[7; 100]), &[]);
    pushed.map_err(failed)?;
    builder.build().map_err(failed)
}
