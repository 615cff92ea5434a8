//! Clients with default timeouts. Each client repeats one job and records when it succeeds.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::error::Error;
use std::rc::Rc;
use std::time::Duration;

use chronik_client::health::Severity;
use chronik_client::health::{Health, Overview};
use chronik_client::{
    Assignor, Client, ConfigChange, Fetcher, FetcherOptions, Membership, MembershipOptions,
    NewTopic, PartitionRange, Producer, ProducerOptions, ProducerRecord, Start, Stop,
    TransactionOptions, TransactionalProducer,
};
use chronik_types::{ErrorCode, Offset, PartitionId};
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::recorder::Recorder;

pub(super) const TOPIC: &str = "live";
const TRANSACTIONS_TOPIC: &str = "atomic";
const PAUSE: Duration = Duration::from_millis(450);
/// The size of a record, which is larger than a packet.
const RECORD_BYTES: usize = 16_000;
/// After each replay, the client pauses this long for every record that it read. This limits replays to about 2 MB/s.
const REPLAY_PAUSE: Duration = Duration::from_millis(4);

type Failed = Box<dyn Error>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Job {
    Write(PartitionId),
    Read(PartitionId),
    Group,
    Transaction,
    Admin,
    /// Reads the first partition again and again.
    Replay,
}

/// Which clients run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Load {
    AllJobs,
    /// One writer for each partition of a topic with this replication factor.
    Writers {
        replicas: usize,
        has_replay: bool,
    },
}

/// The clients' observations.
#[derive(Default)]
pub(super) struct Observed {
    /// The times at which each job succeeded.
    pub(super) successes: BTreeMap<Job, Vec<Duration>>,
    /// The start and end time of each status check that found the cluster healthy.
    pub(super) healthy: Vec<(Duration, Duration)>,
    /// The problems that the last status check reported.
    pub(super) problems: Vec<String>,
    /// For each partition and offset, the number of the record that was acknowledged or read there.
    records: BTreeMap<(PartitionId, Offset), u64>,
}

#[derive(Clone)]
pub(super) struct Workload {
    pub(super) addresses: Vec<String>,
    pub(super) recorder: Recorder,
    pub(super) observed: Rc<RefCell<Observed>>,
    pub(super) load: Load,
}

fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

fn record(number: u64, bytes: usize) -> ProducerRecord {
    ProducerRecord {
        value: Some(number.to_be_bytes().repeat(bytes / 8).into()),
        ..ProducerRecord::default()
    }
}

impl Workload {
    /// The partitions of the topic. There are as many as there are nodes.
    fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        (0..).map(PartitionId::new).take(self.addresses.len())
    }

    pub(super) fn jobs(&self) -> Vec<Job> {
        if let Load::Writers { has_replay, .. } = self.load {
            return self
                .partitions()
                .map(Job::Write)
                .chain(has_replay.then_some(Job::Replay))
                .collect();
        }
        let of_partitions = self
            .partitions()
            .flat_map(|partition| [Job::Write(partition), Job::Read(partition)]);
        of_partitions
            .chain([Job::Group, Job::Transaction, Job::Admin])
            .collect()
    }

    /// Runs the workload forever. Each client bootstraps from the address of one node.
    pub(super) async fn run(self) {
        let count = self.addresses.len();
        let client = Client::connect(&self.addresses)
            .await
            .expect("the cluster has no fault yet");
        let (topics, replicas): (&[_], _) = match self.load {
            Load::AllJobs => (&[TOPIC, TRANSACTIONS_TOPIC], count),
            Load::Writers { replicas, .. } => (&[TOPIC], replicas),
        };
        for &name in topics {
            let topic = NewTopic {
                name: name.to_owned(),
                partitions: count.try_into().ok(),
                replication_factor: replicas.try_into().ok(),
                configs: Vec::from_iter(
                    (replicas == 2).then(|| ("min.insync.replicas".to_owned(), "1".to_owned())),
                ),
            };
            client
                .create_topic(&topic)
                .await
                .expect("the cluster has no fault yet");
        }
        for (index, job) in self.jobs().into_iter().enumerate() {
            let client = Client::connect(&self.addresses[index % count..][..1])
                .await
                .expect("the cluster has no fault yet");
            let workload = self.clone();
            spawn_local(async move {
                while let Err(error) = Box::pin(workload.repeat(job, &client)).await {
                    workload
                        .recorder
                        .note(format_args!("{job:?} fails: {error}"));
                    sleep(PAUSE).await;
                }
            });
        }
        loop {
            sleep(Duration::from_secs(3)).await;
            let began = now();
            let overview = Box::pin(Overview::take(&client, &[], ToString::to_string)).await;
            let problems = overview.map_or_else(
                |error| vec![error.to_string()],
                |overview| Health::of(&overview).lines(Severity::Problem),
            );
            let mut observed = self.observed.borrow_mut();
            observed
                .healthy
                .extend(problems.is_empty().then(|| (began, now())));
            if observed.problems != problems {
                self.recorder.note(format_args!("status: {problems:?}"));
                observed.problems = problems;
            }
        }
    }

    /// Repeats a job until it fails.
    async fn repeat(&self, job: Job, client: &Client) -> Result<(), Failed> {
        match job {
            Job::Write(partition) => self.write(client, partition).await,
            Job::Read(partition) => self.read(client, partition).await,
            Job::Replay => self.replay(client).await,
            Job::Group => self.commit_as_member(client).await,
            Job::Transaction => self.commit_transactions(client).await,
            Job::Admin => loop {
                let change = ConfigChange::Set(
                    "delete.retention.ms".to_owned(),
                    now().as_millis().to_string(),
                );
                client.alter_topic_configs(TOPIC, &[change]).await?;
                self.succeed(job);
                sleep(PAUSE * 5).await;
            },
        }
    }

    fn succeed(&self, job: Job) {
        self.observed
            .borrow_mut()
            .successes
            .entry(job)
            .or_default()
            .push(now());
    }

    fn compare(&self, partition: PartitionId, offset: Offset, number: u64) {
        let known = self
            .observed
            .borrow_mut()
            .records
            .insert((partition, offset), number);
        if known.is_some_and(|known| known != number) {
            self.recorder.violation(format_args!(
                "I1: offset {offset} of {TOPIC}-{partition} had two records"
            ));
        }
    }

    async fn write(&self, client: &Client, partition: PartitionId) -> Result<(), Failed> {
        let producer = Producer::new(client.clone(), ProducerOptions::default()).await?;
        loop {
            let number = self.recorder.stamp();
            let delivered = producer
                .send(TOPIC, Some(partition), record(number, RECORD_BYTES))
                .await?
                .await?;
            if let Some(offset) = delivered.offset {
                self.compare(partition, offset, number);
            }
            self.succeed(Job::Write(partition));
            sleep(PAUSE).await;
        }
    }

    async fn read(&self, client: &Client, partition: PartitionId) -> Result<(), Failed> {
        let job = Job::Read(partition);
        let count = self
            .observed
            .borrow()
            .successes
            .get(&job)
            .map_or(0, Vec::len);
        let range = PartitionRange {
            topic: TOPIC.to_owned(),
            partition,
            start: Start::Offset(Offset::new(count.try_into()?)),
            stop: Stop::Never,
        };
        let mut fetcher =
            Fetcher::open(client.clone(), &[range], FetcherOptions::default()).await?;
        loop {
            let record = fetcher.next().await?.ok_or("the fetcher has ended")?;
            let number = record
                .value
                .and_then(|value| value.first_chunk().copied())
                .map_or(0, u64::from_be_bytes);
            self.compare(partition, record.offset, number);
            self.succeed(job);
        }
    }

    async fn replay(&self, client: &Client) -> Result<(), Failed> {
        let ranges = [PartitionRange {
            topic: TOPIC.to_owned(),
            partition: PartitionId::new(0),
            start: Start::Offset(Offset::ZERO),
            stop: Stop::HighWatermark,
        }];
        loop {
            let mut fetcher =
                Fetcher::open(client.clone(), &ranges, FetcherOptions::default()).await?;
            let mut records = 0;
            while fetcher.next().await?.is_some() {
                records += 1;
            }
            self.succeed(Job::Replay);
            sleep(REPLAY_PAUSE * records).await;
        }
    }

    async fn commit_as_member(&self, client: &Client) -> Result<(), Failed> {
        let options = MembershipOptions {
            topics: vec![TOPIC.to_owned()],
            assignors: vec![Assignor::Range],
            timeout: Duration::from_secs(45),
        };
        let mut member = Membership::new("live", options);
        let coordinator = member.connect(client).await?;
        let generation = member.join(&coordinator).await?;
        member
            .sync(
                &coordinator,
                &generation,
                &[(TOPIC.to_owned(), self.addresses.len())].into(),
            )
            .await?;
        let offsets = [((TOPIC.to_owned(), PartitionId::new(0)), Offset::ZERO)].into();
        let mut coordinator = Ok(coordinator);
        loop {
            let round = async {
                let coordinator = coordinator.as_ref().map_err(Clone::clone)?;
                member.heartbeat(coordinator, generation.id).await?;
                member.commit(coordinator, generation.id, &offsets).await
            };
            match round.await {
                Ok(()) => self.succeed(Job::Group),
                Err(error) if error.code() == Some(ErrorCode::UnknownMemberId) => {
                    return Err(error.into());
                }
                Err(_) => coordinator = member.connect(client).await,
            }
            sleep(PAUSE).await;
        }
    }

    async fn commit_transactions(&self, client: &Client) -> Result<(), Failed> {
        let mut producer =
            TransactionalProducer::init(client.clone(), "live", TransactionOptions::default())
                .await?;
        loop {
            for partition in self.partitions() {
                drop(
                    producer
                        .send(TRANSACTIONS_TOPIC, partition, record(0, 8))
                        .await?,
                );
            }
            producer.commit().await?;
            self.succeed(Job::Transaction);
            sleep(PAUSE * 2).await;
        }
    }
}
