//! The producer, the consumer and the operator of the `undo` scenario, and what they have observed.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use chronik_client::trash::TrashKind;
use chronik_client::{
    Assignor, Client, ClientError, ConfigChange, ConfigTarget, FetchedRecord, Fetcher,
    FetcherOptions, GroupOffsets, IfMissing, Membership, MembershipOptions, NewTopic, OffsetSpec,
    PartitionRange, Producer, ProducerOptions, ProducerRecord, Start, Stop,
};
use chronik_types::{ErrorCode, Offset, PartitionId, Timestamp};
use tokio::time::{sleep, timeout};

use super::Mistake;
use crate::recorder::Recorder;

pub(super) const TOPIC: &str = "orders";
pub(super) const PARTITIONS: i32 = 3;
const RUNNING: &str = "billing";
const IDLE: &str = "audit";
const PAUSE: Duration = Duration::from_millis(200);

/// The state that the clients share with the scenario. A record is identified by its number.
pub(super) struct Shop {
    recorder: Recorder,
    addresses: Vec<String>,
    /// The partition count with which the producer creates the topic if it is missing.
    pub(super) creates: Cell<Option<i32>>,
    pub(super) is_paused: Cell<bool>,
    pub(super) is_stopping: Cell<bool>,
    /// Counts the mistakes and the creations of the topic.
    pub(super) changes: Cell<u32>,
    /// For each record, whether it was in flight at such a change. A retry may then have reached both topics.
    pub(super) acknowledged: RefCell<BTreeMap<u64, bool>>,
    pub(super) delivered: RefCell<BTreeSet<u64>>,
    /// The records whose commit was acknowledged.
    finished: RefCell<BTreeSet<u64>>,
    /// A record that was delivered after it was finished.
    pub(super) repeated: Cell<Option<u64>>,
    sent: Cell<u64>,
}

fn number(record: &FetchedRecord) -> u64 {
    let text = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default());
    text.parse().expect("the producer writes only numbers")
}

async fn read(client: &Client, from: &GroupOffsets) -> Result<Vec<FetchedRecord>, ClientError> {
    let ranges = from.iter().map(|((topic, id), offset)| PartitionRange {
        topic: topic.clone(),
        partition: *id,
        start: Start::Offset(*offset),
        stop: Stop::HighWatermark,
    });
    let ranges: Vec<_> = ranges.collect();
    let mut fetcher = Fetcher::open(client.clone(), &ranges, FetcherOptions::default()).await?;
    let mut records = Vec::new();
    while let Some(record) = fetcher.next().await? {
        records.push(record);
    }
    Ok(records)
}

async fn offsets(client: &Client, spec: OffsetSpec) -> Result<GroupOffsets, ClientError> {
    let topic = client.topic(TOPIC, IfMissing::Fail).await?;
    let all: Vec<_> = topic.partitions.keys().map(|id| (*id, spec)).collect();
    let found = client.list_offsets(TOPIC, &all).await?.into_iter();
    Ok(found
        .filter_map(|(id, found)| Some(((TOPIC.to_owned(), id), found?.offset)))
        .collect())
}

impl Shop {
    pub(super) fn new(addresses: Vec<String>, recorder: &Recorder) -> Self {
        Self {
            addresses,
            creates: Cell::new(Some(PARTITIONS)),
            recorder: recorder.clone(),
            is_paused: Cell::default(),
            is_stopping: Cell::default(),
            changes: Cell::default(),
            acknowledged: RefCell::default(),
            delivered: RefCell::default(),
            finished: RefCell::default(),
            repeated: Cell::default(),
            sent: Cell::default(),
        }
    }

    /// Repeats `work` with a new client until it succeeds.
    async fn retry<T>(&self, work: impl AsyncFn(Client) -> Result<T, ClientError>) -> T {
        loop {
            let attempt = async { work(Client::connect(&self.addresses).await?).await };
            match Box::pin(attempt).await {
                Ok(result) => return result,
                Err(error) => self
                    .recorder
                    .note(format_args!("a client retries: {error}")),
            }
            sleep(PAUSE).await;
        }
    }

    pub(super) async fn produce(self: Rc<Self>) {
        self.retry(async |client| {
            if let Some(partitions) = self.creates.get() {
                let topic = NewTopic {
                    name: TOPIC.to_owned(),
                    partitions: Some(partitions),
                    replication_factor: Some(3),
                    configs: Vec::new(),
                };
                client.create_missing_topics(&[topic]).await?;
            }
            let options = ProducerOptions {
                delivery_timeout: Duration::from_secs(5),
                ..ProducerOptions::default()
            };
            let producer = Producer::new(client.clone(), options).await?;
            while !self.is_stopping.get() {
                let number = self.sent.replace(self.sent.get() + 1);
                let record = ProducerRecord {
                    timestamp: Timestamp::from_millis(1_700_000_000_000),
                    key: Some((number % 7).to_string().into()),
                    value: Some(number.to_string().into()),
                    ..ProducerRecord::default()
                };
                let changes = self.changes.get();
                let delivery = producer.send(TOPIC, None, record).await?;
                delivery.await.map_err(|error| error.cause)?;
                let may_be_twice = changes != self.changes.get();
                self.acknowledged.borrow_mut().insert(number, may_be_twice);
                sleep(PAUSE / 2).await;
            }
            Ok(())
        })
        .await;
    }

    pub(super) async fn consume(self: Rc<Self>) {
        let options = MembershipOptions {
            topics: vec![TOPIC.to_owned()],
            assignors: vec![Assignor::Range],
            timeout: Duration::from_secs(6),
        };
        let mut member = Membership::new(RUNNING, options);
        loop {
            let error = Box::pin(self.read_as(&mut member)).await.err();
            if let Some(error) = &error {
                self.recorder
                    .note(format_args!("the consumer rejoins: {error}"));
            }
            if error.and_then(|error| error.code()) == Some(ErrorCode::UnknownMemberId) {
                member.forget_member_id();
            }
            sleep(PAUSE).await;
        }
    }

    /// Joins the group, and processes and commits records until a request fails.
    async fn read_as(&self, member: &mut Membership) -> Result<(), ClientError> {
        let client = Client::connect(&self.addresses).await?;
        let coordinator = member.connect(&client).await?;
        let generation = member.join(&coordinator).await?;
        let topic = client.topic(TOPIC, IfMissing::Fail).await?;
        let counts = BTreeMap::from([(TOPIC.to_owned(), topic.partitions.len())]);
        let owned = member.sync(&coordinator, &generation, &counts).await?;
        // This waits while the topic is missing. A real consumer would rejoin, and drop what it had fetched meanwhile.
        let mut positions = offsets(&client, OffsetSpec::Earliest).await?;
        let committed = member.fetch_offsets(&coordinator, &owned).await?;
        self.recorder
            .note(format_args!("the consumer resumes at {committed:?}"));
        positions.retain(|partition, _| owned.contains(partition));
        for (partition, position) in &mut positions {
            *position = committed
                .get(partition)
                .copied()
                .unwrap_or(Offset::ZERO)
                .max(*position);
        }
        loop {
            sleep(PAUSE).await;
            member.heartbeat(&coordinator, generation.id).await?;
            if client.topic(TOPIC, IfMissing::Fail).await?.id != topic.id {
                return Ok(());
            }
            if self.is_paused.get() {
                continue;
            }
            // A merge holds back the newer records, so each partition is read for a limited time.
            for (partition, position) in positions.clone() {
                let from = GroupOffsets::from([(partition.clone(), position)]);
                let Ok(records) = timeout(PAUSE * 2, read(&client, &from)).await else {
                    continue;
                };
                let records = records?;
                let Some(last) = records.last() else { continue };
                let numbers: Vec<_> = records.iter().map(number).collect();
                self.recorder.note(format_args!(
                    "the consumer gets {numbers:?} at {position} of partition {}",
                    partition.1
                ));
                for number in numbers {
                    self.delivered.borrow_mut().insert(number);
                    if self.finished.borrow().contains(&number)
                        && self.acknowledged.borrow().get(&number) == Some(&false)
                    {
                        self.repeated.set(Some(number));
                    }
                }
                let next = GroupOffsets::from([(partition, last.offset.next())]);
                member.commit(&coordinator, generation.id, &next).await?;
                self.finished
                    .borrow_mut()
                    .extend(records.iter().map(number));
                positions.extend(next);
            }
        }
    }

    /// Commits the current end offsets for a group without members, and returns them.
    pub(super) async fn commit_idle_group(self: Rc<Self>) -> GroupOffsets {
        self.retry(async |client| {
            let ends = offsets(&client, OffsetSpec::Latest).await?;
            client.set_group_offsets(IDLE, &ends).await?;
            Ok(ends)
        })
        .await
    }

    pub(super) async fn make(self: Rc<Self>, mistake: Mistake) {
        self.retry(async |client| match mistake {
            Mistake::Deletion | Mistake::Recreation(_) => match client.delete_topic(TOPIC).await {
                Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(()),
                deleted => deleted,
            },
            Mistake::Trim => {
                for id in (0..PARTITIONS).map(PartitionId::new) {
                    client.delete_records(TOPIC, id, None).await?;
                }
                Ok(())
            }
            Mistake::Retention => {
                let change = ConfigChange::Set("retention.ms".to_owned(), "7".to_owned());
                let topic = ConfigTarget::Topic(TOPIC.to_owned());
                client.alter_configs(&topic, &[change]).await
            }
        })
        .await;
        self.changes.set(self.changes.get() + 1);
    }

    /// Undoes the changes in the trash until `is_done` is set.
    pub(super) async fn undo(self: Rc<Self>, is_done: Rc<Cell<bool>>) {
        self.retry(async |client| {
            while !is_done.get() {
                let entries = client.trash().await?.entries;
                let newest = entries.iter().find(|entry| entry.kind != TrashKind::Group);
                if let Some(entry) = newest.filter(|entry| entry.merge.is_none() && !is_done.get())
                {
                    client.undo(entry).await?;
                }
                sleep(PAUSE).await;
            }
            Ok(())
        })
        .await;
    }

    /// The numbers of the topic's records, and the idle group's offsets.
    pub(super) async fn read_back(self: Rc<Self>) -> (Vec<u64>, GroupOffsets) {
        self.retry(async |client| {
            let records = read(&client, &offsets(&client, OffsetSpec::Earliest).await?).await?;
            let idle = client.group_offsets(IDLE).await?;
            Ok((records.iter().map(number).collect(), idle))
        })
        .await
    }
}
