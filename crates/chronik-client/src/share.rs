//! A member of a share group (KIP-932): it acquires records, and accepts or releases them.
//!
//! ```text
//! heartbeat task ─► assignment ─ by leader ─► ShareFetch (one per session) ─► poll ─► accept
//!                                                 ▲──────── acknowledgements ──────────┘
//! ```
//! Guarantees: records are accepted only through [`ShareConsumer::accept`]. All other records that a
//! poll returned are released.
//! Each session has its own connection, so the broker releases the records of a dropped session.
//! Out of scope: retrying acknowledgements, and jobs that finish one by one or need a longer lock (`queue`).

mod acquired;
mod heartbeat;
mod queue;
mod session;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use chronik_io::task::BoxFuture;
use chronik_protocol::generated::ShareFetchResponse;
use chronik_protocol::{ApiKey, Str};
use chronik_types::{PartitionId, Uuid};

use self::acquired::Acquired;
use self::heartbeat::Heartbeat;
pub(crate) use self::heartbeat::new_member_id;
pub use self::queue::{AcquiredJob, JobResult, ShareQueue};
use self::session::{InFlightRequest, Session};
use crate::backoff::Retry;
use crate::{Client, ClientError, FetchedRecord};

/// A topic id and a partition id, by which share group requests identify a partition.
type Key = (Uuid, PartitionId);

/// The group id and the member id, which every request carries.
#[derive(Clone, Debug)]
struct Identity {
    group: Str,
    member: Str,
}

/// How many records a poll acquires.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Acquire {
    /// About this many records from each leader, in whole batches. All leaders are read concurrently.
    About(u32),
    /// At most this many records, from one leader at a time. Use this mode if the caller may stop early. It avoids
    /// acquiring surplus records, which would have to be released, and each release counts towards a record's delivery
    /// limit. ShareFetch v1 acquires whole batches even in this mode.
    AtMost(u32),
}

/// Consumes topics as a queue.
pub struct ShareConsumer {
    client: Client,
    identity: Identity,
    heartbeat: Heartbeat,
    /// The names of the topics that have been assigned.
    names: BTreeMap<Uuid, Arc<str>>,
    /// The sessions without a request in flight, by the leader's address.
    idle: BTreeMap<String, Session>,
    /// The requests in flight, the oldest first, so that a fast leader cannot starve a slow one.
    flights: VecDeque<InFlightRequest>,
    /// The leader whose records the last poll returned.
    polled: Option<String>,
    /// Selects the next leader for [`Acquire::AtMost`].
    turn: usize,
    acknowledgement_error: Option<ClientError>,
    retry: Retry,
}

impl std::fmt::Debug for ShareConsumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.identity.fmt(f)
    }
}

impl ShareConsumer {
    /// Starts joining the group. A failure to join is returned by [`Self::poll`].
    pub fn join(client: Client, group: &str, topics: Vec<String>) -> Self {
        let identity = Identity {
            group: group.into(),
            member: new_member_id(),
        };
        Self {
            heartbeat: Heartbeat::start(client.clone(), identity.clone(), topics),
            retry: client.retry(),
            client,
            identity,
            names: BTreeMap::new(),
            idle: BTreeMap::new(),
            flights: VecDeque::new(),
            polled: None,
            turn: 0,
            acknowledgement_error: None,
        }
    }

    /// Waits until the member has a partition.
    pub fn wait_for_assignment(&mut self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            while self.heartbeat.assignment()?.is_empty() {
                self.heartbeat.changed().await;
            }
            Ok(())
        })
    }

    /// Acknowledges the records of the last poll, and waits for more. The future is safe to cancel.
    pub fn poll(
        &mut self,
        acquire: Acquire,
    ) -> BoxFuture<'_, Result<Vec<FetchedRecord>, ClientError>> {
        Box::pin(async move {
            self.polled = None;
            self.retry.reset();
            loop {
                let sent = self.send_requests(acquire).await;
                let is_healthy = sent.is_ok();
                if let Err(error) = sent {
                    self.back_off(error).await?;
                }
                if self.flights.is_empty() {
                    if is_healthy {
                        self.wait_for_assignment().await?;
                        self.retry.reset();
                    }
                    continue;
                }
                match self.receive().await {
                    Ok(records) if !records.is_empty() => return Ok(records),
                    Ok(_) if is_healthy => self.retry.reset(),
                    Ok(_) => {}
                    Err(error) => self.back_off(error).await?,
                }
            }
        })
    }

    /// Accepts the first `count` records of the last poll. The acknowledgement is sent by the next poll, commit or
    /// close.
    pub fn accept(&mut self, count: usize) {
        let polled = self.polled.as_ref();
        if let Some(session) = polled.and_then(|leader| self.idle.get_mut(leader)) {
            session.acquired.accepted = count;
        }
    }

    /// Rejects the records of the last poll that are not accepted. Otherwise they are released.
    pub fn reject_rest(&mut self) {
        if let Some(session) = self
            .polled
            .as_ref()
            .and_then(|leader| self.idle.get_mut(leader))
        {
            session.acquired.rejects_rest = true;
        }
    }

    /// Sends the acknowledgements of the last poll now. An error means that the accepted records may be delivered
    /// again.
    pub fn commit(&mut self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let polled = self.polled.take();
            let Some(session) = polled.and_then(|leader| self.idle.remove(&leader)) else {
                return Ok(());
            };
            // Take the other in-flight requests out of the queue temporarily. `receive` returns whichever response
            // arrives first, but this method needs the response to the acknowledgement.
            let others = std::mem::take(&mut self.flights);
            self.flights.push_back(session.acknowledge(&self.identity));
            let received = self.receive().await;
            self.flights.extend(others);
            let error = self.acknowledgement_error.take();
            error.or_else(|| received.err()).map_or(Ok(()), Err)
        })
    }

    /// If an acknowledgement has failed since the last call, returns its error and clears it. Records that were
    /// accepted in the failed acknowledgement may be delivered again.
    pub fn take_acknowledgement_error(&mut self) -> Option<ClientError> {
        self.acknowledgement_error.take()
    }

    /// Closes the sessions and then leaves the group, allowing `timeout` for each of the two steps. Closing sends the
    /// last acknowledgements and releases all other records. An error means that accepted records may be delivered
    /// again.
    pub fn close(mut self, timeout: Duration) -> BoxFuture<'static, Result<(), ClientError>> {
        Box::pin(async move {
            let closing = async {
                while !(self.idle.is_empty() && self.flights.is_empty()) {
                    while let Some((_, session)) = self.idle.pop_first() {
                        self.flights.push_back(session.close(&self.identity));
                    }
                    // Ignore the result: only failed acknowledgements matter when closing, and `receive` stores their
                    // error in `acknowledgement_error`.
                    let _ = self.receive().await;
                }
            };
            let _ = tokio::time::timeout(timeout, closing).await;
            if let Some(flight) = self.flights.iter().find(|flight| flight.has_accepted) {
                self.acknowledgement_error = Some(ClientError::TimedOut {
                    addr: flight.session.leader().to_owned(),
                    api: ApiKey::ShareAcknowledge,
                    after: timeout,
                });
            }
            // If leaving fails, the membership expires by itself.
            let leaving = self.heartbeat.leave(&self.client, &self.identity);
            let _ = tokio::time::timeout(timeout, leaving).await;
            self.acknowledgement_error.map_or(Ok(()), Err)
        })
    }

    async fn back_off(&mut self, error: ClientError) -> Result<(), ClientError> {
        self.forget_leaders();
        self.retry.again(error).await
    }

    fn forget_leaders(&self) {
        self.names
            .values()
            .for_each(|name| self.client.forget(name));
        self.client.prefer_another_node();
    }

    /// Sends the next request of every idle session. If one leader fails, the requests to the other leaders are still
    /// sent before the error is returned.
    async fn send_requests(&mut self, acquire: Acquire) -> Result<(), ClientError> {
        let mut outcome = Ok(());
        let mut wanted = BTreeMap::<String, BTreeSet<Key>>::new();
        for (key, name) in self.heartbeat.assignment()?.iter() {
            self.names.entry(key.0).or_insert_with(|| Arc::clone(name));
            match self.client.leader(name, key.1).await {
                Ok(leader) => drop(wanted.entry(leader.addr).or_default().insert(*key)),
                Err(error) => outcome = Err(error),
            }
        }
        let is_parallel = matches!(acquire, Acquire::About(_));
        for (leader, session) in std::mem::take(&mut self.idle) {
            match wanted.get(&leader) {
                None => self.flights.push_back(session.close(&self.identity)),
                // A ShareFetch also fetches every partition that it acknowledges. So attach the acknowledgements to a
                // ShareFetch only if the consumer still reads all the acknowledged partitions from this leader.
                Some(keys) if session.acquired.is_within(keys) && is_parallel => {
                    let flight = session.fetch(&self.identity, keys, acquire);
                    self.flights.push_back(flight);
                }
                Some(_) if session.acquired.is_empty() => drop(self.idle.insert(leader, session)),
                Some(_) => self.flights.push_back(session.acknowledge(&self.identity)),
            }
        }
        let mut leaders: Vec<_> = wanted.iter().collect();
        if !is_parallel && self.flights.is_empty() {
            self.turn = (self.turn + 1) % leaders.len().max(1);
            leaders.rotate_left(self.turn);
        }
        for (leader, keys) in leaders {
            let is_busy =
                |flight: &InFlightRequest| !is_parallel || flight.session.leader() == leader;
            if self.flights.iter().any(is_busy) {
                continue;
            }
            let session = match self.idle.remove(leader) {
                Some(session) => Ok(session),
                None => Session::open(&self.client, leader).await,
            };
            match session {
                Ok(session) => {
                    let flight = session.fetch(&self.identity, keys, acquire);
                    self.flights.push_back(flight);
                }
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }

    /// Waits for the next response and returns its records. At least one request must be in flight.
    async fn receive(&mut self) -> Result<Vec<FetchedRecord>, ClientError> {
        let (index, response) = poll_fn(|context| {
            for (index, flight) in self.flights.iter_mut().enumerate() {
                if let Poll::Ready(response) = flight.response.as_mut().poll(context) {
                    return Poll::Ready((index, response));
                }
            }
            Poll::Pending
        })
        .await;
        let mut flight = self.flights.remove(index).expect("it was just polled");
        if flight.has_accepted {
            let error = match &response {
                Ok(response) => self.check_acknowledgements(response).err(),
                Err(error) => Some(error.clone()),
            };
            self.acknowledgement_error = error.or_else(|| self.acknowledgement_error.take());
        }
        if flight.is_last {
            return Ok(Vec::new());
        }
        let mut records = Vec::new();
        let mut outcome = Ok(());
        let mut acquired = Acquired::default();
        for topic in response?.responses {
            let Some(name) = self.names.get(&topic.topic_id) else {
                continue;
            };
            for data in &topic.partitions {
                if data.error_code == 0 {
                    acquired.add(topic.topic_id, name, data, &mut records)?;
                    continue;
                }
                let subject = format!("{name}-{}", data.partition_index);
                let message = data.error_message.as_deref();
                outcome =
                    ClientError::check(ApiKey::ShareFetch, &subject, data.error_code, message);
            }
        }
        let leader = flight.session.leader().to_owned();
        flight.session.acquired = acquired;
        self.idle.insert(leader.clone(), flight.session);
        match outcome {
            Err(error) if records.is_empty() || !error.is_retriable() => return Err(error),
            Err(_) => self.forget_leaders(),
            Ok(()) => {}
        }
        self.polled = (!records.is_empty()).then_some(leader);
        Ok(records)
    }

    fn check_acknowledgements(&self, response: &ShareFetchResponse) -> Result<(), ClientError> {
        for topic in &response.responses {
            let name = self.names.get(&topic.topic_id).map_or("", |name| name);
            let mut partitions = topic.partitions.iter();
            if let Some(data) = partitions.find(|data| data.acknowledge_error_code != 0) {
                return ClientError::check(
                    ApiKey::ShareAcknowledge,
                    &format!("{name}-{}", data.partition_index),
                    data.acknowledge_error_code,
                    data.acknowledge_error_message.as_deref(),
                );
            }
        }
        Ok(())
    }
}
