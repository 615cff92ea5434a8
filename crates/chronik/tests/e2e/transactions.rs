//! Transactions on one node: what consumers read, and Kafka's errors for misuse.

mod damage;
mod describe;
mod misuse;

use std::collections::BTreeMap;
use std::slice::from_ref;
use std::time::Duration;

use chronik_client::{
    Client, Fetcher, FetcherOptions, GroupMetadata, GroupOffsets, NewTopic, PartitionRange,
    ProducerRecord, Start, Stop, TransactionOptions, TransactionalProducer,
};
use chronik_types::{IsolationLevel, Offset, PartitionId, Timestamp, TransactionVersion};

use crate::node::{Node, data_dir};
use crate::wire::{READ_MAX, recent};

pub(crate) const PROTOCOLS: [TransactionVersion; 2] =
    [TransactionVersion::V1, TransactionVersion::V2];
const FEW_SHARDS: [&str; 4] = [
    "--set",
    "transaction.state.log.num.partitions=2",
    "--set",
    "offsets.topic.num.partitions=2",
];

/// A topic whose partitions are all written and read together.
pub(crate) struct Topic {
    client: Client,
    name: String,
    partitions: i32,
}

impl Topic {
    pub(crate) async fn create(client: &Client, name: &str, partitions: i32) -> Self {
        let topic = NewTopic {
            name: name.to_owned(),
            partitions: Some(partitions),
            ..NewTopic::default()
        };
        client.create_topic(&topic).await.unwrap();
        Self {
            client: client.clone(),
            name: topic.name,
            partitions,
        }
    }

    /// Returns the topic of the same name in another cluster.
    pub(crate) fn at(self, client: &Client) -> Self {
        let client = client.clone();
        Self { client, ..self }
    }

    /// Writes `value` to every partition, and waits for the acknowledgements.
    pub(crate) async fn write(&self, producer: &mut TransactionalProducer, value: &'static str) {
        let partitions = (0..self.partitions).map(|id| (self.name.clone(), PartitionId::new(id)));
        let partitions: Vec<_> = partitions.collect();
        producer.add_partitions(&partitions).await.unwrap();
        let mut deliveries = Vec::new();
        for (topic, partition) in &partitions {
            let record = ProducerRecord {
                timestamp: Timestamp::from_millis(recent()),
                key: None,
                value: Some(value.into()),
                headers: Vec::new(),
            };
            deliveries.push(producer.send(topic, *partition, record).await.unwrap());
        }
        for delivery in deliveries {
            delivery.await.unwrap();
        }
    }

    /// Checks that these are the first values that a `read_committed` consumer reads from each partition.
    pub(crate) async fn assert_committed(&self, expected: &[&str]) {
        let ranges = (0..self.partitions).map(|id| PartitionRange {
            topic: self.name.clone(),
            partition: PartitionId::new(id),
            start: Start::Earliest,
            stop: Stop::Never,
        });
        let options = FetcherOptions {
            isolation: IsolationLevel::ReadCommitted,
            ..FetcherOptions::default()
        };
        let ranges: Vec<_> = ranges.collect();
        let fetcher = Fetcher::open(self.client.clone(), &ranges, options).await;
        let mut fetcher = fetcher.unwrap();
        let mut read = BTreeMap::<_, Vec<_>>::new();
        for _ in 0..ranges.len() * expected.len() {
            let next = tokio::time::timeout(READ_MAX, fetcher.next()).await;
            let record = next.expect("the last stable offset advances");
            let record = record.unwrap().unwrap();
            let value = String::from_utf8(record.value.unwrap().to_vec()).unwrap();
            read.entry(record.partition).or_default().push(value);
        }
        for (partition, values) in read {
            assert_eq!(values, expected, "{}-{partition}", self.name);
        }
    }
}

pub(crate) async fn producer(
    client: &Client,
    transactional_id: &str,
    protocol: TransactionVersion,
) -> TransactionalProducer {
    let options = TransactionOptions {
        protocol: Some(protocol),
        ..TransactionOptions::default()
    };
    let producer = TransactionalProducer::init(client.clone(), transactional_id, options);
    producer.await.unwrap()
}

/// Polls until the latest transaction of an id is in this state.
pub(crate) async fn until_state(client: &Client, transactional_id: &str, state: &str) {
    let reached = async {
        loop {
            let described = client.describe_transaction(transactional_id).await.unwrap();
            if described.unwrap().state == state {
                break;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let reached = tokio::time::timeout(READ_MAX, reached).await;
    reached.unwrap_or_else(|_| panic!("{transactional_id} did not reach {state}"));
}

/// With both transaction protocols, commits and aborts transactions that have records and offsets, and fences a
/// producer in mid-transaction.
pub(crate) async fn commit_abort_and_fence(client: &Client) {
    for protocol in PROTOCOLS {
        let name = format!("{protocol:?}");
        let topic = Topic::create(client, &name, 3).await;
        let group = GroupMetadata::standalone(&name);
        let at = |offset| {
            GroupOffsets::from([((name.clone(), PartitionId::new(0)), Offset::new(offset))])
        };
        let mut first = producer(client, &name, protocol).await;

        topic.write(&mut first, "committed").await;
        first.send_offsets(&group, &at(1)).await.unwrap();
        first.commit().await.unwrap();
        topic.write(&mut first, "aborted").await;
        first.send_offsets(&group, &at(2)).await.unwrap();
        first.abort().await.unwrap();
        assert_eq!(client.stable_group_offsets(&name).await.unwrap(), at(1));

        topic.write(&mut first, "fenced").await;
        let open = client.describe_transaction(&name).await.unwrap().unwrap();
        assert_eq!((open.state.as_str(), open.partitions.len()), ("Ongoing", 3));
        let mut second = producer(client, &name, protocol).await;
        topic.write(&mut second, "last").await;
        let refused = first.commit().await.unwrap_err();
        assert_eq!(refused.kind, chronik_client::TransactionErrorKind::Fenced);
        second.commit().await.unwrap();
        topic.assert_committed(&["committed", "last"]).await;
    }
}

async fn connect(node: &Node) -> Client {
    Client::connect(from_ref(&node.kafka)).await.unwrap()
}

#[tokio::test]
async fn consumers_read_only_committed_transactions_in_both_protocols() {
    let dir = data_dir();
    let node = Node::start_with(dir.path(), &FEW_SHARDS);
    let client = connect(&node).await;
    commit_abort_and_fence(&client).await;

    // A deleted topic does not keep a transaction from completing.
    let mut writer = producer(&client, "V2", TransactionVersion::V2).await;
    let kept = Topic::create(&client, "kept", 1).await;
    kept.write(&mut writer, "kept").await;
    let doomed = Topic::create(&client, "doomed", 1).await;
    doomed.write(&mut writer, "lost").await;
    client.delete_topic("doomed").await.unwrap();
    writer.commit().await.unwrap();
    until_state(&client, "V2", "CompleteCommit").await;
    kept.assert_committed(&["kept"]).await;

    let metrics = [
        "chronik_transaction_commits_total",
        "chronik_transaction_aborts_total",
        "chronik_transaction_markers_pending",
        "chronik_transactions{state=\"CompleteCommit\"}",
    ];
    assert_eq!(metrics.map(|name| node.metric(name)), [5.0, 4.0, 0.0, 2.0]);
}

#[tokio::test]
async fn a_transaction_over_a_thousand_partitions_commits() {
    let dir = data_dir();
    let node = Node::start_with(dir.path(), &FEW_SHARDS);
    let client = connect(&node).await;
    let topic = Topic::create(&client, "wide", 1_000).await;
    for (protocol, value) in PROTOCOLS.into_iter().zip(["first", "second"]) {
        let mut writer = producer(&client, "wide", protocol).await;
        topic.write(&mut writer, value).await;
        writer.commit().await.unwrap();
    }
    topic.assert_committed(&["first", "second"]).await;
}
