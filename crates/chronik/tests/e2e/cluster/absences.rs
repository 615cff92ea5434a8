//! Tests with replicas of a compacted topic that are down for longer than `delete.retention.ms`.

use std::collections::BTreeMap;

use chronik_client::{
    Client, Fetcher, FetcherOptions, NewTopic, PartitionRange, ProducerRecord, Start, Stop,
    TransactionalProducer,
};
use chronik_types::{IsolationLevel, PartitionId, Timestamp, TransactionVersion};

use super::{Cluster, MetadataView, in_time, pause, topic};
use crate::transactions::producer;
use crate::wire::recent;

const SETTINGS: &str = "log.cleaner.backoff.ms = 20
transaction.state.log.num.partitions = 1
leader.imbalance.check.interval.seconds = 1
chronik.journal.file.bytes = 2097152
";
const SHORTEN_ABSENCE_LIMIT: [&str; 4] = [
    "config",
    "set",
    "--cluster",
    "chronik.replica.absence.max.ms=1",
];
const TOPIC: &str = "t";
const FIRST: PartitionId = PartitionId::new(0);

/// The last record of each key; `None` is a tombstone.
type Table = BTreeMap<String, Option<String>>;

/// A cluster whose preferred leader was killed during a transaction. That transaction has since been aborted, and the
/// key `deleted` has a tombstone.
struct Absence {
    cluster: Cluster,
    client: Client,
    writer: TransactionalProducer,
    absent: usize,
    /// The other replicas.
    present: Vec<usize>,
}

impl Absence {
    async fn begin(replicas: u8, more: &[(&str, &str)]) -> Self {
        let mut cluster = Cluster::start_with(SETTINGS);
        let client = cluster.client(1).await;
        let configs = [
            ("cleanup.policy", "compact"),
            ("delete.retention.ms", "1"),
            ("min.cleanable.dirty.ratio", "0"),
            ("segment.ms", "20"),
        ];
        let configs = configs.iter().chain(more);
        let new = NewTopic {
            replication_factor: Some(replicas.into()),
            configs: configs.map(|(k, v)| ((*k).into(), (*v).into())).collect(),
            ..topic(TOPIC, 1)
        };
        client.create_topic(&new).await.unwrap();
        let has_full_isr = |view: &MetadataView| view.in_sync(replicas.into());
        let view = cluster
            .until_metadata_agrees(&[1, 2, 3], &[TOPIC], has_full_isr)
            .await;
        let nodes = view.partitions.values().flat_map(|p| &p.replicas);
        let mut present: Vec<_> = nodes.map(|id| usize::try_from(*id).unwrap()).collect();
        let absent = present.remove(0);

        let mut writer = producer(&client, "writer", TransactionVersion::V2).await;
        send(&mut writer, "kept", Some("value")).await;
        send(&mut writer, "deleted", Some("value")).await;
        writer.commit().await.unwrap();
        send(&mut writer, "aborted", Some("value")).await;
        cluster.kill(absent);
        writer.abort().await.unwrap();
        send(&mut writer, "deleted", None).await;
        writer.commit().await.unwrap();
        Self {
            cluster,
            client,
            writer,
            absent,
            present,
        }
    }

    /// Commits one more record, so that segments roll.
    async fn write(&mut self) {
        send(&mut self.writer, "filler", Some("value")).await;
        self.writer.commit().await.unwrap();
        pause().await;
    }

    /// Keeps writing until each remaining replica has run more compaction passes than are needed to remove a
    /// transaction marker.
    async fn compact(&mut self) {
        for node in self.present.clone() {
            let passes = |cluster: &Cluster| {
                let node = cluster.node(node);
                node.metric("chronik_cleaner_compactions_total")
            };
            let enough = passes(&self.cluster) + 6.0;
            let compacted = async {
                while passes(&self.cluster) < enough {
                    self.write().await;
                }
            };
            in_time("compaction goes on", compacted).await;
        }
    }

    async fn until_tombstone_is_removed(&mut self) {
        let removed = async {
            while self.read().await.contains_key("deleted") {
                self.write().await;
            }
        };
        in_time("the tombstone is removed", removed).await;
    }

    async fn until_absent_leads(&self, nodes: &[usize], in_sync: usize) {
        let leads = |view: &MetadataView| {
            let mut leaders = view.partitions.values().map(|p| usize::try_from(p.leader));
            view.in_sync(in_sync) && leaders.all(|leader| leader == Ok(self.absent))
        };
        self.cluster
            .until_metadata_agrees(nodes, &[TOPIC], leads)
            .await;
    }

    /// Reads the topic from the leader as a `read_committed` consumer.
    async fn read(&self) -> Table {
        let range = PartitionRange {
            topic: TOPIC.to_owned(),
            partition: FIRST,
            start: Start::Earliest,
            stop: Stop::HighWatermark,
        };
        let options = FetcherOptions {
            isolation: IsolationLevel::ReadCommitted,
            ..FetcherOptions::default()
        };
        let ranges = [range];
        let fetcher = Fetcher::open(self.client.clone(), &ranges, options).await;
        let mut fetcher = fetcher.unwrap();
        let mut table = Table::new();
        let text = |bytes: bytes::Bytes| String::from_utf8(bytes.to_vec()).unwrap();
        while let Some(record) = in_time("a record", fetcher.next()).await.unwrap() {
            table.insert(text(record.key.unwrap()), record.value.map(text));
        }
        table
    }

    async fn live_keys(&self) -> Vec<String> {
        let table = self.read().await.into_iter();
        table
            .filter_map(|(key, value)| value.and(Some(key)))
            .collect()
    }

    fn old_logs(&self) -> usize {
        let entries = std::fs::read_dir(self.cluster.data_dir(self.absent)).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name());
        let old = names.filter(|name| name.to_string_lossy().ends_with("-stale"));
        old.count()
    }
}

async fn send(writer: &mut TransactionalProducer, key: &'static str, value: Option<&'static str>) {
    let record = ProducerRecord {
        timestamp: Timestamp::from_millis(recent()),
        key: Some(key.into()),
        value: value.map(Into::into),
        headers: Vec::new(),
    };
    let delivery = writer.send(TOPIC, FIRST, record).await.unwrap();
    delivery.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_returns_after_the_delete_retention_has_no_aborted_or_deleted_record() {
    let mut test = Absence::begin(3, &[]).await;
    test.compact().await;
    let during = test.read().await;
    test.cluster.restart(test.absent);
    test.until_absent_leads(&[1, 2, 3], 3).await;
    assert_eq!(test.live_keys().await, ["filler", "kept"]);
    assert_eq!(during.get("deleted"), Some(&None));
    test.until_tombstone_is_removed().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_returns_after_the_absence_limit_is_rebuilt() {
    let mut test = Absence::begin(3, &[]).await;
    let (code, output) = test
        .cluster
        .node(test.present[0])
        .command(&SHORTEN_ABSENCE_LIMIT);
    test.compact().await;
    test.until_tombstone_is_removed().await;
    test.cluster.restart(test.absent);
    test.until_absent_leads(&[1, 2, 3], 3).await;
    assert_eq!(test.live_keys().await, ["filler", "kept"]);
    assert_eq!(code, Some(0), "{output}");
    let rebuilt = test.cluster.until_logged(test.absent, "replica_rebuilt");
    rebuilt.await;
    assert_eq!(test.old_logs(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_becomes_the_only_one_during_its_rebuild_leads_with_its_old_log() {
    let configs = [
        ("unclean.leader.election.enable", "true"),
        ("leader.replication.throttled.replicas", "*"),
    ];
    let mut test = Absence::begin(2, &configs).await;
    // Let more than a second pass after the election. During that second, a new leader waits for returning followers
    // and does not throttle them.
    let election_is_old = tokio::time::sleep(std::time::Duration::from_millis(1100));
    let absent = test.absent;
    let leader = test.present[0];
    test.cluster
        .node(leader)
        .run(&SHORTEN_ABSENCE_LIMIT.join(" "), "");
    test.compact().await;
    test.until_tombstone_is_removed().await;
    let throttle = format!("config set --broker {leader} leader.replication.throttled.rate=1");
    test.cluster.node(leader).run(&throttle, "");
    election_is_old.await;

    test.cluster.restart(absent);
    test.cluster
        .until_logged(absent, "replica_rebuilding")
        .await;
    test.cluster.kill(absent);
    test.cluster.restart(absent);
    assert_eq!(test.old_logs(), 1);
    let rebuilding = test
        .cluster
        .node(absent)
        .metric("chronik_replicas_rebuilding");
    assert_eq!(rebuilding, 1.0);

    test.cluster.kill(leader);
    let others = test.cluster.others(leader);
    test.until_absent_leads(&others, 1).await;
    test.cluster.until_logged(absent, "old_log_restored").await;
    assert_eq!(test.live_keys().await, ["deleted", "kept"]);
    assert_eq!(test.old_logs(), 0);
}
