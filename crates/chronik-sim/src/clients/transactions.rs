//! The clients of the `transactions` scenario: the workload of `chronik-verify` on topics with tiny
//! segments, and transactions that also write to a compacted topic and to one with short retention.

mod writer;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chronik_client::{
    Client, ClientOptions, ConfigChange, OffsetSpec, Producer, ProducerOptions, Stop,
    TransactionOptions,
};
use chronik_types::{
    CONSUMER_OFFSETS, PartitionId, TRANSACTION_STATE, Timestamp, TransactionResult,
    TransactionVersion,
};
use chronik_verify::group::{Group, Processor, ProcessorOptions};
use chronik_verify::history::Cleanup;
use chronik_verify::transactions::{
    RecordedProducer, TransactionWorkload, await_stable, read_to_the_end,
};
use chronik_verify::{Reader, Workload, Writer};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use self::writer::TransactionWriter;
use super::{Clients, KEYED, PARTITIONS, RESTLESS, TOPIC};
use crate::machine::wall_millis;
use crate::machine_fault::millis;

pub(crate) const TRANSACTIONAL_ID_PREFIX: &str = "txn-";
pub(super) const GROUP: &str = "processors";
pub(super) const OUTPUT: &str = "output";
pub(super) const OUTPUT_PARTITIONS: i32 = 2;
pub(super) const WRITERS: u32 = 3;
const FIRST: PartitionId = PartitionId::new(0);
/// The number of keys. It is large enough that most keys have their last record in a segment that is already compacted.
const KEYS: u64 = 24;
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(2);
/// The time limit for each step after the faults.
const FINISH_TIMEOUT: Duration = Duration::from_secs(15);
/// With this setting, segments roll in the middle of many transactions.
const TINY_SEGMENTS: (&str, &str) = ("segment.ms", "400");
const EAGER_COMPACTION: (&str, &str) = ("min.cleanable.dirty.ratio", "0.1");
/// Transaction protocol 1, and the newest protocol that the cluster has finalised (`None`).
const PROTOCOLS: [Option<TransactionVersion>; 2] = [Some(TransactionVersion::V1), None];

/// The state that the scenario's clients share. It is cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct TransactionClients {
    clients: Clients,
    workload: TransactionWorkload,
    compacted: Workload,
    expiring: Workload,
    group: Arc<Group>,
    /// The stop signal. Each client holds a receiver until it has ended.
    stop: watch::Sender<bool>,
    stop_processors: watch::Sender<bool>,
    /// While set, most of the writers' transactions send an abort that races with the transaction's first record.
    is_racing: Arc<AtomicBool>,
}

impl TransactionClients {
    pub(crate) fn new(clients: &Clients) -> Self {
        let mut input = Workload::new(TOPIC, PARTITIONS);
        input.recorder = clients.recorder.history();
        input.wall_clock = || Timestamp::from_millis(wall_millis());
        let workload = TransactionWorkload::new(input, OUTPUT, OUTPUT_PARTITIONS);
        let cleaned = |topic, cleanup| workload.input.on_topic(topic, 1).with_cleanup(cleanup);
        Self {
            clients: clients.clone(),
            compacted: cleaned(KEYED, Cleanup::Compact { keys: KEYS }),
            expiring: cleaned(RESTLESS, Cleanup::Delete),
            workload,
            group: Group::new(GROUP, TOPIC, PARTITIONS as u8),
            stop: watch::Sender::new(false),
            stop_processors: watch::Sender::new(false),
            is_racing: Arc::default(),
        }
    }

    pub(crate) fn set_racing(&self, is_racing: bool) {
        self.is_racing.store(is_racing, Ordering::Relaxed);
    }

    pub(crate) async fn create_topics(self) -> turmoil::Result {
        let compact = [
            ("cleanup.policy", "compact"),
            EAGER_COMPACTION,
            TINY_SEGMENTS,
        ];
        let expire = [("retention.bytes", "2000"), TINY_SEGMENTS];
        let clients = &self.clients;
        clients
            .make_topic(TOPIC, PARTITIONS, &[TINY_SEGMENTS])
            .await;
        clients
            .make_topic(OUTPUT, OUTPUT_PARTITIONS, &[TINY_SEGMENTS])
            .await;
        clients.make_topic(KEYED, 1, &compact).await;
        clients.make_topic(RESTLESS, 1, &expire).await;
        Ok(())
    }

    /// Connects a client that retries for longer than any fault lasts. Any error that a reader gets from this client is
    /// therefore a violation.
    async fn connect_patiently(&self) -> Client {
        loop {
            let options = ClientOptions {
                patience: Duration::from_secs(600),
                unknown_topic_timeout: Duration::from_secs(600),
                backoff_max: Duration::from_millis(250),
                ..self.clients.connect().await.options().clone()
            };
            if let Ok(client) = Client::connect_with(&self.clients.addresses, options).await {
                return client;
            }
        }
    }

    /// Creates the producer of a process. Odd processes use the newest protocol.
    fn producer(&self, client: Client, process: u32) -> RecordedProducer {
        let options = TransactionOptions {
            protocol: PROTOCOLS[process as usize % 2],
            timeout: TRANSACTION_TIMEOUT,
            producer: ProducerOptions {
                delivery_timeout: Duration::from_secs(3),
                ..ProducerOptions::default()
            },
        };
        let id = format!("{TRANSACTIONAL_ID_PREFIX}{process}");
        self.workload.producer(client, process, id, options)
    }

    /// Runs three transactional writers, and one writer without transactions.
    pub(crate) async fn write(self) -> turmoil::Result {
        let mut writers = JoinSet::new();
        for process in 1..=WRITERS {
            let shared = self.clone();
            let stop = self.stop.subscribe();
            writers.spawn(async move {
                let writer = TransactionWriter::connect(shared, process).await;
                Box::pin(writer.run(stop)).await;
            });
        }
        // The non-transactional writer runs only if its producer state cannot expire, because a retry after the expiry
        // would write a duplicate, as in Kafka.
        if self.clients.settings.producer_expiration_ms.is_none() {
            let stop = self.stop.subscribe();
            let client = self.connect_patiently().await;
            let writer = Writer {
                process: 4,
                interval: Duration::from_millis(300),
                value_bytes_max: 100,
            };
            let producer = Producer::new(client, ProducerOptions::default()).await?;
            self.workload.input.write(producer, writer, stop).await;
        }
        writers.join_all().await;
        Ok(())
    }

    /// Runs one member of the group that copies the input topic to the output topic.
    pub(crate) async fn process(self, index: u32) -> turmoil::Result {
        let process = 40 + index;
        let stop = self.stop_processors.subscribe();
        let producer = self.producer(self.clients.connect().await, process);
        let options = ProcessorOptions {
            addresses: self.clients.addresses.clone(),
            session_timeout: Duration::from_millis(1500),
            interval: Duration::from_millis(100),
            lifetime_max: Duration::from_secs(6),
        };
        let client = self.connect_patiently().await;
        let rng = self.clients.rng(process);
        let processor = Processor::new(&self.group, &self.workload, client, producer, options, rng);
        Box::pin(processor.run(stop)).await;
        Ok(())
    }

    /// Tails the output topic, repeatedly reads the compacted and the expiring topic, and polls the group's offsets.
    pub(crate) async fn read(self) -> turmoil::Result {
        let mut stop = self.stop.subscribe();
        let client = self.connect_patiently().await;
        let output = Reader::from_beginning(client.clone(), &self.workload.output, 11, Stop::Never);
        let output = output.await?;
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => {}
            () = Box::pin(output.finish()) => {}
            () = Box::pin(self.read_again(&client, &self.compacted, 12)) => {}
            () = Box::pin(self.read_again(&client, &self.expiring, 13)) => {}
            () = Box::pin(self.poll_offsets()) => {}
        }
        Ok(())
    }

    async fn read_again(&self, client: &Client, workload: &Workload, process: u32) {
        let rng = self.clients.rng(process);
        loop {
            sleep(millis(&rng, 200, 2000)).await;
            let earliest = [(FIRST, OffsetSpec::Earliest)];
            let listed = client.list_offsets(&workload.topic, &earliest).await;
            let Some(start) = listed.ok().and_then(|mut listed| listed.remove(&FIRST)?) else {
                continue;
            };
            let range = vec![(FIRST, start.offset, Stop::HighWatermark)];
            if let Ok(reader) = Reader::open(client.clone(), workload, process, range).await {
                reader.finish().await;
            }
        }
    }

    async fn poll_offsets(&self) {
        let client = self.clients.connect().await;
        let group = self.group.name();
        loop {
            sleep(Duration::from_millis(250)).await;
            let invoked = self.clients.recorder.stamp();
            if let Ok(offsets) = client.group_offsets(group).await {
                self.workload
                    .record_offsets(invoked, group, &offsets, false);
            }
        }
    }

    /// Makes the internal topics compact eagerly, and then sends DeleteRecords regardless of open transactions.
    pub(crate) async fn clean_up(self) -> turmoil::Result {
        let stop = self.stop.subscribe();
        let rng = self.clients.rng(81);
        let client = self.clients.connect().await;
        let set = |(name, value): (&str, &str)| ConfigChange::Set(name.into(), value.into());
        let changes = [set(("segment.ms", "1000")), set(EAGER_COMPACTION)];
        let mut unchanged = vec![CONSUMER_OFFSETS, TRANSACTION_STATE];
        while !*stop.borrow() {
            sleep(millis(&rng, 100, 600)).await;
            if let Some(topic) = unchanged.last() {
                if client.alter_topic_configs(topic, &changes).await.is_ok() {
                    unchanged.pop();
                }
            } else if rng.below(8) == 0 {
                let deleted = client.delete_records(RESTLESS, FIRST, None).await;
                let text = format!("DeleteRecords on {RESTLESS}: {deleted:?}");
                self.clients.recorder.note(text);
            }
        }
        Ok(())
    }

    /// After all faults: stops the clients, commits in both protocols, and reads everything.
    pub(crate) async fn finish(self) -> turmoil::Result {
        self.stop.send_replace(true);
        self.stop.closed().await;
        for process in [30, 31] {
            Box::pin(self.commit_once(process)).await;
        }
        let client = self.connect_patiently().await;
        let read = async {
            read_to_the_end(&client, &self.compacted, FINISH_TIMEOUT).await?;
            let stable = await_stable(&client, &self.expiring, FINISH_TIMEOUT).await;
            stable.map_err(|error| error.to_string())?;
            let stop_processors = async {
                self.stop_processors.send_replace(true);
                self.stop_processors.closed().await;
            };
            let groups = [Arc::clone(&self.group)];
            let finish = self
                .workload
                .finish(&client, &groups, stop_processors, FINISH_TIMEOUT);
            Box::pin(finish).await
        };
        match Box::pin(read).await {
            Ok(()) => self.clients.recorder.note("everything is read"),
            Err(reason) => self.clients.recorder.violation(reason),
        }
        self.stop_processors.send_replace(true);
        Ok(())
    }

    /// Checks I12: a new producer can commit a transaction over all partitions of the input topic.
    async fn commit_once(&self, process: u32) {
        let mut producer = self.producer(self.clients.connect().await, process);
        // The producer gets three attempts, because a leadership may still be moving, and a transaction may time out
        // while the client finds the new leader.
        for _ in 0..3 {
            let Some(mut transaction) = producer.begin().await else {
                continue;
            };
            let protocol = transaction.producer().protocol();
            for partition in self.workload.input.partitions() {
                transaction.send(&self.workload.input, partition).await;
            }
            let ended = transaction.end(TransactionResult::Commit).await;
            let expected = PROTOCOLS[process as usize % 2].unwrap_or(TransactionVersion::V2);
            if ended == Some(TransactionResult::Commit) && protocol == expected {
                return;
            }
        }
        let text = format!("I12: process {process} cannot commit after the faults");
        self.clients.recorder.violation(text);
    }
}
