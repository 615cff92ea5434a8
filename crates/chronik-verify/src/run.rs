//! One run of `chronik verify`: clients work while the user causes faults, then the history is checked.
//!
//! ```text
//! producers and groups ─► pending sends end ─► final read ─► groups catch up ─► offsets ─► verdict
//!       duration         └──────────── each step within the recovery timeout ───────────┘
//! ```
//! Producers are idempotent and use acks=all. A run that cannot finish its steps does not pass.
//! Out of scope: log end queries during faults, which a deposed leader may answer with a stale offset.

mod transactions;
mod verdict;

use std::collections::BTreeMap;
use std::ops::RangeFrom;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::{
    Client, ClientError, ClientOptions, Connection, ConnectionOptions, IfMissing, Producer,
    ProducerOptions, Security, Stop,
};
use chronik_types::{ErrorCode, Offset, SecurityProtocol};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

pub use self::transactions::Transactions;
pub use self::verdict::{Counts, Evidence, Finding, Status, TransactionCounts, Verdict};
use crate::group::{Consumer, Group, GroupOptions, Member, Protocol};
use crate::history::Process;
use crate::share::ShareGroup;
use crate::{History, Operation, Outcome, Reader, TemporaryTopic, Workload, Writer};

/// The process number of the first group member in the history. Producers are numbered from 1.
const FIRST_MEMBER: u32 = 1001;
const FINAL_READER: u32 = Process::FINAL_READER.0;

/// The number of keys with key order. It is prime, so that every partition gets all of them.
const KEYS: u64 = 257;
const VALUE_BYTES_MAX: u64 = 500;
const COMMIT_INTERVAL: Duration = Duration::from_millis(1000 / Options::COMMITS_PER_SECOND as u64);
/// How often one member of each group leaves and joins again.
const REBALANCE_INTERVAL: Duration = Duration::from_secs(10);
/// The request timeout. It is longer than a broker may hold a JoinGroup request, but short enough for a client to give
/// up on a paused broker and try another.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// What a run does.
#[derive(Clone, Debug)]
pub struct Options {
    /// How long the producers write.
    pub duration: Duration,
    /// The maximum number of records per second, over all producers.
    pub rate: u32,
    /// The number of producers, from 1 to 1000.
    pub producers: u32,
    /// The number of consumer groups.
    pub groups: u32,
    /// The rebalance protocol of the consumer groups. A run with transactions uses the classic protocol.
    pub protocol: Protocol,
    /// The number of share groups. A run with transactions has none.
    pub share_groups: u32,
    /// Whether the records have keys, and the share groups get them in key order.
    pub has_key_order: bool,
    /// The number of members in each group, at least 1.
    pub consumers: u32,
    /// How long each step may take after the producers have stopped writing.
    pub recovery_timeout: Duration,
    /// The TLS and login settings of every connection.
    pub security: Security,
    /// If set, the producers write transactions and the groups copy the records to a second topic.
    pub transactions: Option<Transactions>,
}

impl Options {
    /// How often a group commits the offset of each partition.
    pub const COMMITS_PER_SECOND: u32 = 5;
}

/// A run on an existing topic of at most 255 partitions.
#[derive(Debug)]
pub struct Run {
    options: Options,
    addresses: Vec<String>,
    workload: Workload,
    groups: Vec<Arc<Group>>,
    share_groups: Vec<Arc<ShareGroup>>,
}

impl Run {
    /// Prepares a run against the brokers at `addresses`.
    pub fn new(addresses: Vec<String>, topic: &TemporaryTopic, options: Options) -> Self {
        let partitions = u8::try_from(topic.partitions).expect("the caller limits the partitions");
        let group = |number| {
            let options = GroupOptions {
                commit_interval: COMMIT_INTERVAL,
                records_assignments: true,
                protocol: options.protocol,
            };
            let name = format!("{}-group-{number}", topic.name);
            Group::with_options(&name, &topic.name, partitions, options)
        };
        let share_group = |number| {
            let name = format!("{}-group-share-{number}", topic.name);
            Arc::new(ShareGroup::new(name, options.has_key_order))
        };
        Self {
            share_groups: (1..=options.share_groups).map(share_group).collect(),
            groups: (1..=options.groups).map(group).collect(),
            workload: Workload::new(&topic.name, topic.partitions)
                .with_keys(options.has_key_order.then_some(KEYS)),
            addresses,
            options,
        }
    }

    /// The number of acknowledged records so far.
    pub fn acknowledged(&self) -> usize {
        self.workload.recorder.acknowledged()
    }

    /// Runs for the duration or until `end_early` completes, and checks the history. Fails only if
    /// the clients cannot start.
    pub async fn execute(
        &self,
        end_early: impl Future<Output = ()>,
    ) -> Result<(Verdict, History), ClientError> {
        let client = self.connect().await?;
        self.check_api_versions(&client).await?;
        self.check_group_access(&client).await?;
        if let (Protocol::Consumer, Some(group)) = (self.options.protocol, self.groups.first()) {
            client.check_consumer_protocol(group.name()).await?;
        }
        for group in &self.share_groups {
            group.create(&client, &self.workload).await?;
        }
        let finished = match &self.options.transactions {
            Some(options) => Box::pin(self.run_transactions(&client, options, end_early)).await?,
            None => Box::pin(self.run_clients(&client, end_early)).await?,
        };
        let (history, violations) = self.workload.recorder.take_named();
        let verdict = Verdict::new(&history, &violations, finished.err());
        Ok((verdict, history))
    }

    /// Runs the clients and the final steps. The inner error says why the history is incomplete.
    async fn run_clients(
        &self,
        client: &Client,
        end_early: impl Future<Output = ()>,
    ) -> Result<Result<(), String>, ClientError> {
        let stop_writers = watch::Sender::new(false);
        let stop_members = watch::Sender::new(false);
        let members = self.start_members(&stop_members).await?;
        let writers = self.start_writers(&stop_writers).await?;
        let _ = timeout(self.options.duration, end_early).await;
        stop_writers.send_replace(true);
        let finished = Box::pin(self.finish(client, writers)).await;
        stop_members.send_replace(true);
        // A timeout is harmless here, because a member that cannot leave has already recorded all its operations.
        let _ = timeout(REQUEST_TIMEOUT, members.join_all()).await;
        Ok(finished)
    }

    /// Deletes the groups; their members must have left.
    pub async fn delete_groups(&self, client: &Client) -> Result<(), ClientError> {
        for group in &self.share_groups {
            group.unconfigure(client).await?;
        }
        let share_groups = self.share_groups.iter().map(|group| group.name());
        for name in self
            .groups
            .iter()
            .map(|group| group.name())
            .chain(share_groups)
        {
            match client.delete_group(name).await {
                Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {}
                other => other?,
            }
        }
        Ok(())
    }

    fn connection_options(&self) -> ConnectionOptions {
        ConnectionOptions {
            client_id: "chronik-verify".to_owned(),
            connect_timeout: Duration::from_secs(3),
            request_timeout: REQUEST_TIMEOUT,
            security: self.options.security.clone(),
            ..ConnectionOptions::default()
        }
    }

    /// How long clients keep retrying. It exceeds the whole run, because an unavailable cluster is not a violation.
    fn patience(&self) -> Duration {
        self.options.duration + self.options.recovery_timeout * 5
    }

    fn client_options(&self) -> ClientOptions {
        ClientOptions {
            connection: self.connection_options(),
            patience: self.patience(),
            unknown_topic_timeout: self.options.recovery_timeout,
            backoff_max: Duration::from_millis(250),
            ..ClientOptions::default()
        }
    }

    async fn connect(&self) -> Result<Client, ClientError> {
        Client::connect_with(&self.addresses, self.client_options()).await
    }

    /// Fails early if the broker does not support the request versions that the group members need. Without this check,
    /// the members would retry forever.
    async fn check_api_versions(&self, client: &Client) -> Result<(), ClientError> {
        client.topic(&self.workload.topic, IfMissing::Fail).await?;
        if self.groups.is_empty() {
            return Ok(());
        }
        for address in &self.addresses {
            let connected = Connection::connect_with(address, self.connection_options()).await;
            let Ok(connection) = connected else { continue };
            connection.negotiate().await?;
            for (api, version) in chronik_client::Membership::API_VERSIONS {
                if connection.pick_at_most(api, version)? != version {
                    return Err(ClientError::Options(
                        "the broker is older than Kafka 3.0: verify it without consumer groups",
                    ));
                }
            }
            break;
        }
        Ok(())
    }

    /// Fails early if access to a group is denied. Without this check, the group's members would fail, and their
    /// failures would count as anomalies of the cluster.
    async fn check_group_access(&self, client: &Client) -> Result<(), ClientError> {
        let is_secured = self.options.security.protocol() != SecurityProtocol::Plaintext;
        for group in self.groups.iter().filter(|_| is_secured) {
            client.group_offsets(group.name()).await?;
        }
        Ok(())
    }

    async fn start_writers(
        &self,
        stop: &watch::Sender<bool>,
    ) -> Result<JoinSet<Option<String>>, ClientError> {
        // All producers connect before any of them writes, because the user may inject a fault as soon as the first
        // record is written.
        let mut producers = Vec::new();
        for _ in 0..self.options.producers {
            let options = ProducerOptions {
                buffer_bytes: 1 << 20,
                delivery_timeout: self.patience(),
                ..ProducerOptions::default()
            };
            producers.push(Producer::new(self.connect().await?, options).await?);
        }
        let mut writers = JoinSet::new();
        for (process, producer) in (1..).zip(producers) {
            let writer = Writer {
                process,
                interval: Duration::from_secs(self.options.producers.into()) / self.options.rate,
                value_bytes_max: VALUE_BYTES_MAX,
            };
            let writing = self
                .workload
                .clone()
                .write(producer, writer, stop.subscribe());
            writers.spawn(async move { writing.await.first().map(ToString::to_string) });
        }
        Ok(writers)
    }

    async fn start_members(&self, stop: &watch::Sender<bool>) -> Result<JoinSet<()>, ClientError> {
        let mut members = JoinSet::new();
        let mut processes = FIRST_MEMBER..;
        for group in &self.groups {
            for (consumer, lifetime) in self.connect_members(&mut processes).await? {
                let group = Arc::clone(group);
                let addresses = self.addresses.clone();
                members.spawn(run_member(
                    group,
                    addresses,
                    consumer.client.options().connection.clone(),
                    consumer,
                    lifetime,
                    stop.subscribe(),
                ));
            }
        }
        for group in &self.share_groups {
            for (consumer, lifetime) in self.connect_members(&mut processes).await? {
                let group = Arc::clone(group);
                let stop = stop.subscribe();
                members.spawn(async move { group.run_member(consumer, lifetime, stop).await });
            }
            let group = Arc::clone(group);
            let client = self.connect().await?;
            let workload = self.workload.clone();
            let stop = stop.subscribe();
            members.spawn(async move { group.change_failed_jobs(client, workload, stop).await });
        }
        Ok(members)
    }

    /// Connects the members of one group. Returns each member with its lifetime, after which it leaves the group and
    /// joins again.
    async fn connect_members(
        &self,
        processes: &mut RangeFrom<u32>,
    ) -> Result<Vec<(Consumer, Duration)>, ClientError> {
        let mut members = Vec::new();
        for (index, process) in (0..self.options.consumers).zip(processes) {
            let consumer = Consumer {
                client: self.connect().await?,
                workload: self.workload.clone(),
                process,
            };
            let lifetime = match index {
                0 => Duration::MAX,
                _ => REBALANCE_INTERVAL * index,
            };
            members.push((consumer, lifetime));
        }
        Ok(members)
    }

    /// Runs the steps that follow the write phase. The error says why the history is incomplete.
    async fn finish(
        &self,
        client: &Client,
        writers: JoinSet<Option<String>>,
    ) -> Result<(), String> {
        let pending = async { Ok(writers.join_all().await) };
        let failures = self
            .step("pending records were not acknowledged", pending)
            .await?;
        let ends = self
            .step("the final read did not finish", self.read_all())
            .await?;
        let recorder = &self.workload.recorder;
        let limit = self.options.recovery_timeout;
        Group::wait_for_all(&self.groups, &ends, recorder, limit).await;
        self.wait_for_share_groups(&ends).await;
        let offsets = self.fetch_offsets(client);
        self.step("the committed offsets could not be fetched", offsets)
            .await?;
        match failures.into_iter().flatten().next() {
            Some(cause) => Err(format!("a producer failed: {cause}")),
            None => Ok(()),
        }
    }

    /// Waits until each share group has accepted every record, and records a violation if a group times out.
    async fn wait_for_share_groups(&self, ends: &BTreeMap<u8, i64>) {
        let recorder = &self.workload.recorder;
        let limit = self.options.recovery_timeout;
        // As with consumer groups, the wait is skipped after an anomaly, which may keep a group from making progress.
        if self.share_groups.is_empty() || !recorder.check().is_empty() {
            return;
        }
        for group in &self.share_groups {
            if timeout(limit, group.wait_for_offsets(ends)).await.is_err() {
                if let Some((partition, offset)) = group.lost_job() {
                    let text = format!(
                        "{} rejected offset {offset} of partition {partition}, and it was not accepted or discarded \
                         within {limit:?}",
                        group.name()
                    );
                    return recorder.named_violation("lost job", text);
                }
                let text = format!(
                    "{} did not receive every record within {limit:?}",
                    group.name()
                );
                return recorder.named_violation("stalled group", text);
            }
        }
    }

    async fn step<T>(
        &self,
        failure: &str,
        work: impl Future<Output = Result<T, String>>,
    ) -> Result<T, String> {
        let limit = self.options.recovery_timeout;
        match timeout(limit, work).await {
            Ok(result) => result.map_err(|cause| format!("{failure}: {cause}")),
            Err(_) => Err(format!("{failure} within {limit:?}")),
        }
    }

    /// Reads every partition with a new client. Returns the end offsets of the partitions that have records.
    async fn read_all(&self) -> Result<BTreeMap<u8, i64>, String> {
        let client = loop {
            match self.connect().await {
                Ok(client) => break client,
                Err(error @ ClientError::Security { .. }) => return Err(error.to_string()),
                Err(_) => sleep(COMMIT_INTERVAL).await,
            }
        };
        let mut ends = BTreeMap::new();
        let mut is_complete = true;
        // Each partition gets its own reader, because an error ends a reader and must not hide the records of the other
        // partitions.
        for partition in self.workload.partitions() {
            let range = vec![(partition, Offset::ZERO, Stop::HighWatermark)];
            let reader = Reader::open(client.clone(), &self.workload, FINAL_READER, range).await;
            let mut reader = reader.map_err(|error| error.to_string())?;
            while let Some(record) = reader.next().await {
                ends.insert(partition.get() as u8, record.offset.next().get());
            }
            is_complete &= !reader.has_failed();
        }
        if !is_complete {
            return Err("a partition cannot be read".to_owned());
        }
        self.workload.recorder.read_to_the_end();
        Ok(ends)
    }

    async fn fetch_offsets(&self, client: &Client) -> Result<(), String> {
        let recorder = &self.workload.recorder;
        for group in &self.groups {
            let invoked = recorder.stamp();
            let offsets = client.group_offsets(group.name()).await;
            let offsets = offsets.map_err(|error| error.to_string())?;
            for partition in self.workload.partitions() {
                let offset = offsets.get(&(self.workload.topic.clone(), partition));
                let fetched = Operation::FetchOffset {
                    group: group.name().to_owned(),
                    at: self.workload.at(partition),
                    generation: None,
                    offset: offset.and_then(|offset| u64::try_from(offset.get()).ok()),
                };
                recorder.ended(FINAL_READER, invoked, Outcome::Ok, fetched);
            }
        }
        Ok(())
    }
}

/// Runs one group member until `stop` is true. The member leaves the group and joins again after each `lifetime`.
async fn run_member(
    group: Arc<Group>,
    addresses: Vec<String>,
    options: ConnectionOptions,
    consumer: Consumer,
    lifetime: Duration,
    mut stop: watch::Receiver<bool>,
) {
    loop {
        let options = options.clone();
        let member = Member::start_consuming(&group, addresses.clone(), options, consumer.clone());
        let is_stopped = timeout(lifetime, stop.wait_for(|stop| *stop)).await.is_ok();
        // The error can be dropped, because a member records its own failure.
        if member.leave().await.is_err() || is_stopped {
            return;
        }
    }
}
