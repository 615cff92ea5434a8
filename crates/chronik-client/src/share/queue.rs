//! A member of a share group whose jobs run concurrently and finish one by one.
//!
//! ```text
//! heartbeat ─► router ─► one session for each leader ◄─► locks ◄─► the caller
//! ```
//! The sessions run in the background, so locks are renewed whatever the caller does. A job is accepted only through
//! [`ShareQueue::finish`]. Every retriable error is retried without a time limit.

mod locks;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chronik_io::sync::Mutex;
use chronik_io::task::{self, BoxFuture};
use chronik_protocol::generated::ShareFetchResponse;
use chronik_protocol::generated::share_fetch_response::PartitionData;
use chronik_protocol::{ApiKey, FailureReason};
use chronik_types::{PartitionId, Uuid};
use tokio::sync::{Notify, watch};
use tokio::task::{JoinHandle, JoinSet};

use self::locks::{JobId, Leader, Locks, Step, is_acceptance};
use super::acquired::{Acquired, Batches};
use super::heartbeat::{Heartbeat, new_member_id};
use super::session::{FetchLimit, Session};
use super::{Identity, Key};
use crate::{Client, ClientError, Connection, FetchedRecord};

/// The pause before the leaders are looked up again after a failure.
const RETRY: Duration = Duration::from_millis(200);

/// A record that this member has acquired.
#[derive(Clone, Debug)]
pub struct AcquiredJob {
    /// The id of the record's topic.
    pub topic_id: Uuid,
    /// The number of this delivery, from 1.
    pub attempt: i16,
    /// The record.
    pub record: FetchedRecord,
}

impl AcquiredJob {
    fn id(&self) -> JobId {
        let record = &self.record;
        ((self.topic_id, record.partition), record.offset.get())
    }
}

/// The result of a job.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JobResult {
    /// It is accepted.
    Done,
    /// It is released, and the attempt counts.
    Failed(FailureReason),
    /// It is released, and the attempt does not count. Kafka counts it anyway.
    NotAttempted,
}

/// The state that the caller, the router and the sessions share.
struct Shared {
    client: Client,
    identity: Identity,
    locks: Mutex<Locks>,
    /// The connection of each session. A session that only waits would not notice that it has closed.
    connections: Mutex<BTreeMap<Leader, Connection>>,
    /// The names of the topics that have been assigned.
    names: Mutex<BTreeMap<Uuid, Arc<str>>>,
    /// The cause of the last acceptance or renewal that has failed.
    unconfirmed: Mutex<Option<String>>,
    /// Wakes the sessions.
    changed: watch::Sender<()>,
    /// Wakes the caller.
    wake_caller: Notify,
    /// Wakes the router, because a leader has changed or the member closes.
    must_route: Notify,
}

/// Consumes topics as a queue of independent jobs.
pub struct ShareQueue {
    shared: Arc<Shared>,
    /// `None` once it has returned an error.
    router: Option<JoinHandle<Result<(), ClientError>>>,
}

impl ShareQueue {
    /// Starts joining the group. No job is acquired before [`Self::set_capacity`].
    pub fn join(client: Client, group: &str, topics: Vec<String>) -> Self {
        let shared = Arc::new(Shared {
            identity: Identity {
                group: group.into(),
                member: new_member_id(),
            },
            client,
            locks: Mutex::default(),
            connections: Mutex::default(),
            names: Mutex::default(),
            unconfirmed: Mutex::default(),
            changed: watch::Sender::new(()),
            wake_caller: Notify::new(),
            must_route: Notify::new(),
        });
        let router = Some(task::spawn(route(Arc::clone(&shared), topics)));
        Self { shared, router }
    }

    /// Sets how many unfinished jobs the caller wants to have. Each leader may fill all free places at the same time,
    /// so there can be more.
    pub fn set_capacity(&self, capacity: usize) {
        if std::mem::replace(&mut self.shared.locks.lock().capacity, capacity) < capacity {
            self.shared.changed.send_replace(());
        }
    }

    /// Waits for new jobs, and may return none. After an error, it waits forever. The future is safe to cancel.
    pub async fn next(&mut self) -> Result<Vec<AcquiredJob>, ClientError> {
        let Some(router) = &mut self.router else {
            return std::future::pending().await;
        };
        tokio::select! {
            () = self.shared.wake_caller.notified() => Ok(self.shared.locks.lock().ready.drain(..).collect()),
            ended = router => {
                self.router = None;
                ended.unwrap_or(Err(ClientError::Stopped)).and(Err(ClientError::Stopped))
            }
        }
    }

    /// Whether the job is still this member's. If not, it must be finished without being started.
    pub fn holds(&self, job: &AcquiredJob) -> bool {
        let now = self.shared.client.clock().now();
        let leader = self.shared.locks.lock().holder(job.id(), now).cloned();
        let connections = self.shared.connections.lock();
        let connection = leader.and_then(|leader| connections.get(&leader));
        connection.is_some_and(|connection| !connection.is_closed())
    }

    /// Acknowledges a job in the background.
    pub fn finish(&self, job: &AcquiredJob, result: JobResult) {
        let is_held = self.shared.locks.lock().finish(job.id(), result);
        if !is_held && result == JobResult::Done {
            self.shared.note_unconfirmed("its lock was lost".to_owned());
        }
        self.shared.changed.send_replace(());
    }

    /// If a job that is done or running may be delivered again, returns the reason, once.
    pub fn take_unconfirmed(&self) -> Option<String> {
        self.shared.unconfirmed.lock().take()
    }

    /// Sends the last results, gives the other jobs back, and leaves the group. Returns [`Self::take_unconfirmed`].
    pub fn close(mut self, timeout: Duration) -> BoxFuture<'static, Option<String>> {
        Box::pin(async move {
            let shared = &self.shared;
            shared.locks.lock().close();
            shared.changed.send_replace(());
            shared.must_route.notify_one();
            if let Some(router) = &mut self.router
                && tokio::time::timeout(timeout, router).await.is_err()
                && shared.locks.lock().has_acceptance()
            {
                shared.note_unconfirmed("the cluster does not respond".to_owned());
            }
            self.take_unconfirmed()
        })
    }
}

impl Drop for ShareQueue {
    fn drop(&mut self) {
        self.router.iter().for_each(JoinHandle::abort);
    }
}

/// Keeps a session with the leader of each assigned partition, until the member closes or an error is not retriable.
async fn route(shared: Arc<Shared>, topics: Vec<String>) -> Result<(), ClientError> {
    let client = &shared.client;
    let mut heartbeat = Heartbeat::start(client.clone(), shared.identity.clone(), topics);
    let mut sessions = JoinSet::new();
    let mut served = BTreeSet::new();
    while !shared.locks.lock().is_closing() {
        let (routes, is_complete) = shared.find_leaders(&mut heartbeat).await?;
        let unserved = routes.keys().filter(|leader| !served.contains(*leader));
        let unserved: Vec<Leader> = unserved.cloned().collect();
        shared.locks.lock().routes = routes;
        shared.changed.send_replace(());
        for leader in unserved {
            served.insert(Arc::clone(&leader));
            let shared = Arc::clone(&shared);
            sessions.spawn(async move { (Box::pin(shared.serve(&leader)).await, leader) });
        }
        tokio::select! {
            biased;
            Some(ended) = sessions.join_next() => {
                let (outcome, leader) = ended.map_err(|_| ClientError::Stopped)?;
                served.remove(&leader);
                outcome.or_else(|error| shared.tolerate(error))?;
            }
            () = shared.must_route.notified() => {}
            () = std::future::ready(()), if !is_complete => {}
            () = heartbeat.changed() => continue,
        }
        shared
            .names
            .lock()
            .values()
            .for_each(|name| client.forget(name));
        client.prefer_another_node();
        tokio::time::sleep(RETRY).await;
    }
    // A session reports an acceptance that it has lost, so its result is not needed.
    while sessions.join_next().await.is_some() {}
    // If leaving fails, the membership expires by itself.
    let leaving = heartbeat.leave(client, &shared.identity);
    let _ = tokio::time::timeout(Duration::from_secs(1), leaving).await;
    Ok(())
}

impl Shared {
    /// Returns the assigned partitions by their leaders, and whether all of them have one.
    async fn find_leaders(
        &self,
        heartbeat: &mut Heartbeat,
    ) -> Result<(BTreeMap<Leader, BTreeSet<Key>>, bool), ClientError> {
        let assignment = heartbeat.assignment()?;
        let mut routes = BTreeMap::<Leader, BTreeSet<Key>>::new();
        let mut is_complete = true;
        let mut looked_up = BTreeSet::new();
        for (key, name) in assignment.iter() {
            self.names.lock().insert(key.0, Arc::clone(name));
            // Only one request is sent for a topic, however many of its partitions lack a leader.
            let leader = if looked_up.insert(name) {
                self.client.leader(name, key.1).await
            } else {
                self.client.cluster().leader(name, key.1)
            };
            match leader {
                Ok(leader) => drop(routes.entry(leader.addr.into()).or_default().insert(*key)),
                // The topic has grown, and the metadata is older than the assignment.
                Err(ClientError::UnknownPartition { .. }) => is_complete = false,
                Err(error) => {
                    self.tolerate(error)?;
                    is_complete = false;
                }
            }
        }
        Ok((routes, is_complete))
    }

    /// Reports a retriable error, and returns any other.
    fn tolerate(&self, error: ClientError) -> Result<(), ClientError> {
        if !error.is_retriable() {
            return Err(error);
        }
        (self.client.options().on_retry)(&error);
        Ok(())
    }

    fn note_unconfirmed(&self, reason: String) {
        *self.unconfirmed.lock() = Some(reason);
        self.wake_caller.notify_one();
    }

    /// Runs the session with one leader. The leader releases the jobs of a session that has failed.
    async fn serve(&self, leader: &Leader) -> Result<(), ClientError> {
        let outcome = self.exchange(leader).await;
        self.connections.lock().remove(leader);
        let loses_acceptance = self.locks.lock().lose(leader);
        if let (Err(error), true) = (&outcome, loses_acceptance) {
            self.note_unconfirmed(error.to_string());
        }
        outcome
    }

    async fn exchange(&self, leader: &Leader) -> Result<(), ClientError> {
        let identity = &self.identity;
        let clock = self.client.clock();
        let mut session = Session::open(&self.client, leader).await?;
        session.require_renewals()?;
        let connection = session.connection().clone();
        self.connections
            .lock()
            .insert(Arc::clone(leader), connection);
        let mut changed = self.changed.subscribe();
        let mut lock_duration = Duration::ZERO;
        loop {
            changed.mark_unchanged();
            let sent = clock.now();
            let (step, wanted) = {
                let mut locks = self.locks.lock();
                (
                    locks.next_step(leader, sent),
                    locks.routes.get(leader).cloned(),
                )
            };
            let is_renewal = matches!(step, Step::Renew(_));
            let (accepting, flight) = match step {
                Step::Wait(until) => {
                    tokio::select! {
                        _ = changed.changed() => {}
                        () = clock.sleep_until(until.unwrap_or(sent)), if until.is_some() => {}
                    }
                    continue;
                }
                Step::Close(_) if !session.is_open() => return Ok(()),
                Step::Close(batches) => {
                    (accepting(&batches), session.close_with(identity, batches))
                }
                Step::Acknowledge(batches) | Step::Renew(batches) => (
                    accepting(&batches),
                    session.acknowledge_with(identity, batches),
                ),
                Step::Fetch {
                    acknowledgements,
                    records,
                    wait,
                } => {
                    let limit = FetchLimit {
                        records: u32::try_from(records).unwrap_or(u32::MAX),
                        is_exact: true,
                        wait,
                    };
                    let wanted = wanted.unwrap_or_default();
                    (
                        accepting(&acknowledgements),
                        session.fetch_with(identity, &wanted, limit, acknowledgements),
                    )
                }
            };
            session = flight.session;
            let response = flight.response.await.inspect_err(|error| {
                if !accepting.is_empty() {
                    self.note_unconfirmed(error.to_string());
                }
            })?;
            if let Ok(millis @ 1..) = u64::try_from(response.acquisition_lock_timeout_ms) {
                lock_duration = Duration::from_millis(millis);
            }
            self.receive(leader, response, (&accepting, is_renewal), lock_duration)?;
            if is_renewal {
                self.locks.lock().renewed(leader, sent, lock_duration);
            }
            if flight.is_last {
                return Ok(());
            }
        }
    }

    /// Handles a response. `accepting` has the partitions in which its request has accepted jobs.
    fn receive(
        &self,
        leader: &Leader,
        response: ShareFetchResponse,
        (accepting, is_renewal): (&BTreeSet<Key>, bool),
        lock_duration: Duration,
    ) -> Result<(), ClientError> {
        for topic in response.responses {
            let Some(name) = self.names.lock().get(&topic.topic_id).cloned() else {
                continue;
            };
            for data in &topic.partitions {
                let key = (topic.topic_id, PartitionId::new(data.partition_index));
                let check = |api, code, message| match code {
                    0 => Ok(()),
                    _ => ClientError::check(api, &format!("{name}-{}", key.1), code, message),
                };
                let message = data.acknowledge_error_message.as_deref();
                let api = ApiKey::ShareAcknowledge;
                if let Err(error) = check(api, data.acknowledge_error_code, message) {
                    if is_renewal {
                        self.locks.lock().doubt(leader, key);
                    }
                    if is_renewal || accepting.contains(&key) {
                        self.note_unconfirmed(error.to_string());
                    }
                }
                let message = data.error_message.as_deref();
                match check(ApiKey::ShareFetch, data.error_code, message) {
                    Ok(()) => self.add_jobs(leader, (key, &name), data, lock_duration)?,
                    Err(error) => {
                        self.tolerate(error)?;
                        self.drop_partition(leader, key);
                    }
                }
            }
        }
        Ok(())
    }

    /// Stops reading a partition from this leader until the router has looked it up again.
    fn drop_partition(&self, leader: &Leader, key: Key) {
        let mut locks = self.locks.lock();
        locks.doubt(leader, key);
        if let Some(keys) = locks.routes.get_mut(leader) {
            keys.remove(&key);
        }
        locks.routes.retain(|_, keys| !keys.is_empty());
        self.must_route.notify_one();
    }

    fn add_jobs(
        &self,
        leader: &Leader,
        (key, name): (Key, &Arc<str>),
        data: &PartitionData,
        lock_duration: Duration,
    ) -> Result<(), ClientError> {
        if data.acquired_records.is_empty() {
            return Ok(());
        }
        let mut acquired = Acquired::default();
        let mut records = Vec::new();
        acquired.add(key.0, name, data, &mut records)?;
        let now = self.client.clock().now();
        let mut locks = self.locks.lock();
        for offset in acquired.gaps() {
            locks.skip(leader, (key, offset), now);
        }
        for record in records {
            let mut ranges = data.acquired_records.iter();
            let offset = record.offset.get();
            let range =
                ranges.find(|range| (range.first_offset..=range.last_offset).contains(&offset));
            let job = AcquiredJob {
                topic_id: key.0,
                attempt: range.map_or(1, |range| range.delivery_count),
                record,
            };
            locks.acquire(leader, job, now, lock_duration);
        }
        self.wake_caller.notify_one();
        Ok(())
    }
}

/// The partitions in which these batches accept jobs.
fn accepting(batches: &Batches) -> BTreeSet<Key> {
    let accepts = batches
        .iter()
        .filter(|(_, of_partition)| of_partition.iter().any(is_acceptance));
    accepts.map(|(key, _)| *key).collect()
}
