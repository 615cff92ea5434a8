//! `--group`: consuming as a member of a consumer group.
//!
//! ```text
//! no assignment ─(join, sync, fetch offsets)─► reading ─(every second: flush, commit, heartbeat)
//! reading ─(rebalance, or the partitions changed)─► no assignment
//! any state ─(the coordinator moved)─► find it again, and keep the assignment
//! ```
//! An offset is committed only after its record has been written to standard output, so a record may
//! be printed twice, but is never skipped.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::{
    Assignor, Client, ClientError, Connection, Fetcher, FetcherOptions, GroupOffsets, IfMissing,
    Membership, MembershipOptions, PartitionRange, Start, Stop,
};
use chronik_protocol::ApiKey;
use chronik_types::{CollectBTree, ErrorCode, IsolationLevel, Offset, PartitionId};
use tokio::time::{Instant, MissedTickBehavior, sleep, timeout};

use super::super::cluster::{explain, words};
use super::super::connection::advice;
use super::super::output::note;
use super::super::{Failure, Outcome, partitions};
use super::Plan;
use super::printer::Printer;
use crate::failure;

/// The group session timeout. It is short, because if this process is killed, the next run of the command must wait
/// until the old session expires.
const SESSION_TIMEOUT: Duration = Duration::from_secs(15);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// The group leader checks for new partitions after this many heartbeats.
const HEARTBEATS_PER_REFRESH: u32 = 5;
/// How long a member keeps sending heartbeats while its output is blocked. After that, it lets its session expire. This
/// corresponds to Kafka's `max.poll.interval.ms`.
const BLOCKED_MAX: Duration = Duration::from_secs(300);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// The timeout for each step of closing: the last commit, and leaving the group.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Member {
    client: Client,
    membership: Membership,
    start: Start,
    stop: Stop,
    commits: bool,
    options: FetcherOptions,
    assignment: Option<Assignment>,
    /// The committed offset and the position of each partition when the previous assignment was revoked. If the
    /// committed offset is unchanged after rejoining, reading resumes at that position. Without this, slow output could
    /// let a rebalance precede every commit, and the same records would be printed forever.
    printed: BTreeMap<(String, PartitionId), (Option<Offset>, Offset)>,
    /// When the current run of consecutive failures began.
    failing_since: Option<Instant>,
}

struct Assignment {
    generation: i32,
    partitions: Vec<(String, PartitionId)>,
    fetcher: Fetcher,
    committed: GroupOffsets,
    commits: bool,
    /// The partition count of each topic at the time when this member, as the group leader, computed the assignment.
    counts: BTreeMap<String, usize>,
}

/// Why the member stopped working with its coordinator.
enum Interrupt {
    Cluster(ClientError),
    Output(Failure),
}

impl From<ClientError> for Interrupt {
    fn from(error: ClientError) -> Self {
        Self::Cluster(error)
    }
}

impl From<Failure> for Interrupt {
    fn from(failure: Failure) -> Self {
        Self::Output(failure)
    }
}

impl Member {
    pub(super) fn new(
        client: Client,
        group: &str,
        topics: Vec<String>,
        plan: &Plan,
        options: FetcherOptions,
    ) -> Self {
        let membership = MembershipOptions {
            topics,
            assignors: vec![Assignor::Range, Assignor::RoundRobin],
            timeout: SESSION_TIMEOUT,
        };
        Self {
            client,
            membership: Membership::new(group, membership),
            start: plan.start,
            stop: plan.stop,
            commits: plan.commits,
            options,
            assignment: None,
            printed: BTreeMap::new(),
            failing_since: None,
        }
    }

    /// Prints until `--count` or the end is reached. It may be cancelled at any point.
    pub(super) async fn read(&mut self, printer: &mut Printer) -> Outcome {
        loop {
            match self.serve(printer).await {
                Ok(()) => return Ok(()),
                Err(Interrupt::Output(failure)) => return Err(failure),
                Err(Interrupt::Cluster(error)) => self.recover(error)?,
            }
            sleep(RETRY_BACKOFF).await;
        }
    }

    fn recover(&mut self, error: ClientError) -> Outcome {
        match (error.code(), &error) {
            (Some(ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration), _) => {
                self.revoke();
            }
            (Some(ErrorCode::UnknownMemberId), _) => {
                self.revoke();
                self.membership.forget_member_id();
            }
            // Retry a timed-out JoinGroup without limit, because a rebalance waits for the slowest member, which may
            // take minutes.
            (_, ClientError::TimedOut { api, .. }) if *api == ApiKey::JoinGroup => {}
            _ => {
                let since = *self.failing_since.get_or_insert_with(Instant::now);
                if !error.is_retriable() || since.elapsed() > self.client.options().patience {
                    let advice = advice::explain_to_member(&error, self.membership.group());
                    return Err(advice.map_or_else(|| explain(error), failure));
                }
            }
        }
        Ok(())
    }

    fn revoke(&mut self) {
        let Some(assignment) = self.assignment.take() else {
            return;
        };
        let printed = assignment.partitions.into_iter().filter_map(|key| {
            let position = assignment.fetcher.position(&key.0, key.1)?;
            let committed = assignment.committed.get(&key).copied();
            Some((key, (committed, position)))
        });
        self.printed = printed.collect_btree();
    }

    async fn serve(&mut self, printer: &mut Printer) -> Result<(), Interrupt> {
        let coordinator = self.membership.connect(&self.client).await?;
        let mut ticks = tokio::time::interval(HEARTBEAT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut heartbeats = 0_u32;
        while !printer.is_done() {
            let Some(assignment) = &mut self.assignment else {
                self.assignment = Some(self.join(&coordinator).await?);
                continue;
            };
            let generation = assignment.generation;
            // A member that follows the topic but has no partitions does not fetch. It only sends heartbeats until the
            // next rebalance.
            let has_work = !assignment.partitions.is_empty() || self.stop != Stop::Never;
            let next = tokio::select! {
                biased;
                _ = ticks.tick() => None,
                next = printer.next(&mut assignment.fetcher), if has_work => Some(next?),
            };
            let mut must_rejoin = match next {
                None => false,
                Some(Ok(Some(record))) => tokio::select! {
                    biased;
                    printed = printer.print(record) => {
                        printed?;
                        continue;
                    }
                    // A heartbeat became due while the record was waiting for its schema. The flush below finishes
                    // printing the record, and sends heartbeats meanwhile.
                    _ = ticks.tick() => false,
                },
                Some(Ok(None)) => break,
                // Retention has deleted the records at this member's position. Rejoining finds the new log start
                // offset.
                Some(Err(ClientError::OffsetOutOfRange { .. })) => true,
                Some(Err(error)) => return Err(error.into()),
            };
            let flush = Flush::start();
            while flush.needs_heartbeat(printer).await? {
                self.membership.heartbeat(&coordinator, generation).await?;
                self.failing_since = None;
            }
            assignment.commit(&self.membership, &coordinator).await?;
            self.membership.heartbeat(&coordinator, generation).await?;
            self.failing_since = None;
            heartbeats = heartbeats.wrapping_add(1);
            if heartbeats.is_multiple_of(HEARTBEATS_PER_REFRESH) {
                let topics = assignment.counts.keys().map(String::as_str);
                must_rejoin |= counts(&self.client, topics.collect()).await? != assignment.counts;
            }
            if must_rejoin {
                self.revoke();
            }
        }
        Ok(())
    }

    async fn join(&mut self, coordinator: &Connection) -> Result<Assignment, ClientError> {
        let generation = self.membership.join(coordinator).await?;
        let topics = generation.topics_to_assign().into_iter().collect();
        let counts = counts(&self.client, topics).await?;
        let own = self
            .membership
            .sync(coordinator, &generation, &counts)
            .await?;
        let committed = loop {
            match self.membership.fetch_offsets(coordinator, &own).await {
                // An open transaction has a pending offset commit. Retry the offset fetch here instead of returning the
                // error, because rejoining would rebalance the group.
                Err(error) if error.code() == Some(ErrorCode::UnstableOffsetCommit) => {
                    self.membership
                        .heartbeat(coordinator, generation.id)
                        .await?;
                    sleep(RETRY_BACKOFF).await;
                }
                fetched => break fetched?,
            }
        };
        let partitions: Vec<_> = own.into_iter().collect();
        let mut starts = committed.clone();
        for (key, (before, position)) in &self.printed {
            if committed.get(key) == before.as_ref() {
                starts.insert(key.clone(), *position);
            }
        }
        let mut ranges = Vec::new();
        for of_topic in partitions.chunk_by(|a, b| a.0 == b.0) {
            let ids: Vec<_> = of_topic.iter().map(|(_, id)| *id).collect();
            ranges.extend(self.ranges(&of_topic[0].0, &ids, &starts).await?);
        }
        Ok(Assignment {
            generation: generation.id,
            fetcher: Fetcher::open(self.client.clone(), &ranges, self.options.clone()).await?,
            partitions,
            committed,
            commits: self.commits,
            counts,
        })
    }

    /// Returns the range to read for each partition of `topic`. A range starts at the committed offset if that is still
    /// in the log.
    async fn ranges(
        &self,
        topic: &str,
        ids: &[PartitionId],
        committed: &GroupOffsets,
    ) -> Result<Vec<PartitionRange>, ClientError> {
        let isolation = IsolationLevel::ReadUncommitted;
        let bounds = partitions::bounds(&self.client, topic, ids, isolation).await?;
        let ranges = bounds.into_iter().map(|(partition, log)| {
            let start = match committed.get(&(topic.to_owned(), partition)) {
                None => self.start,
                Some(offset) if (log.start..=log.end).contains(offset) => Start::Offset(*offset),
                Some(offset) => {
                    note(&format!(
                        "the committed offset {offset} is out of range for {topic}-{partition}; continuing at its \
                         start, {}",
                        log.start
                    ));
                    Start::Earliest
                }
            };
            PartitionRange {
                topic: topic.to_owned(),
                partition,
                start,
                stop: self.stop,
            }
        });
        Ok(ranges.collect())
    }

    /// Writes the rest of the output. Sends heartbeats meanwhile, so that the session is still alive for the last
    /// commit.
    pub(super) async fn drain(&self, printer: &mut Printer) -> Outcome {
        let flush = Flush::start();
        while flush.needs_heartbeat(printer).await? {
            let Some(assignment) = &self.assignment else {
                continue;
            };
            let heartbeat = async {
                let coordinator = self.membership.connect(&self.client).await?;
                self.membership
                    .heartbeat(&coordinator, assignment.generation)
                    .await
            };
            // Ignore a failed heartbeat: if the session is lost, the last commit fails and reports it.
            let _ = timeout(CLOSE_TIMEOUT, heartbeat).await;
        }
        Ok(())
    }

    /// Commits what has been printed, unless the output failed, and leaves the group.
    pub(super) async fn close(mut self, is_printed: bool) -> Outcome {
        let mut outcome = Ok(());
        if let Some(assignment) = self.assignment.as_mut().filter(|_| is_printed) {
            let deadline = Instant::now() + CLOSE_TIMEOUT;
            let commit = async {
                loop {
                    let attempt = async {
                        let coordinator = self.membership.connect(&self.client).await?;
                        assignment.commit(&self.membership, &coordinator).await
                    };
                    match attempt.await {
                        Err(error) if error.is_retriable() => {}
                        done => return done.map_err(|error| words(&error)),
                    }
                    sleep(RETRY_BACKOFF).await;
                }
            };
            let committed = tokio::time::timeout_at(deadline, commit).await;
            let committed = committed.unwrap_or_else(|_| Err("no response".to_owned()));
            outcome = committed.map_err(|why| {
                failure(format!(
                    "cannot commit the last offsets, so some records will be consumed again: {why}"
                ))
            });
        }
        if self.membership.member_id().is_some() {
            // If leaving fails, the session expires by itself.
            let _ = timeout(CLOSE_TIMEOUT, self.leave()).await;
        }
        outcome
    }

    /// Leaves the group over new connections, because a cancelled JoinGroup may still block the old connection.
    async fn leave(&self) -> Result<(), ClientError> {
        let client = self.client.with_own_connections();
        let coordinator = self.membership.connect(&client).await?;
        self.membership.leave(&coordinator).await
    }
}

impl Assignment {
    /// Commits the positions that have changed. The caller has flushed the output.
    async fn commit(
        &mut self,
        membership: &Membership,
        coordinator: &Connection,
    ) -> Result<(), ClientError> {
        let positions = self.partitions.iter().filter_map(|key| {
            let position = self.fetcher.position(&key.0, key.1)?;
            (self.committed.get(key) != Some(&position)).then(|| (key.clone(), position))
        });
        let changed: GroupOffsets = positions.collect_btree();
        if self.commits && !changed.is_empty() {
            membership
                .commit(coordinator, self.generation, &changed)
                .await?;
            self.committed.extend(changed);
        }
        Ok(())
    }
}

/// Tracks one wait for the output to be written. For up to [`BLOCKED_MAX`], the wait is interrupted regularly so that
/// the caller can send a heartbeat.
struct Flush {
    heartbeats_until: Instant,
}

impl Flush {
    fn start() -> Self {
        Self {
            heartbeats_until: Instant::now() + BLOCKED_MAX,
        }
    }

    /// Flushes the output. Returns `true` if a heartbeat is due first, and `false` once everything is written.
    async fn needs_heartbeat(&self, printer: &mut Printer) -> Result<bool, Failure> {
        tokio::select! {
            flushed = printer.flush() => flushed.map(|()| false),
            () = sleep(HEARTBEAT_INTERVAL), if Instant::now() < self.heartbeats_until => Ok(true),
        }
    }
}

/// The number of partitions of each topic that exists.
async fn counts(
    client: &Client,
    topics: Vec<&str>,
) -> Result<BTreeMap<String, usize>, ClientError> {
    let mut counts = BTreeMap::new();
    for topic in topics {
        match client.topic(topic, IfMissing::Fail).await {
            Ok(known) => {
                counts.insert(topic.to_owned(), known.partitions.len());
            }
            // Skip the topic instead of failing, because another member may subscribe to a topic that does not exist.
            Err(ClientError::UnknownTopic(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(counts)
}
