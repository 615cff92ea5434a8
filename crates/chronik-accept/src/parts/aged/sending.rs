//! Sends many requests to the leaders of their partitions, and repeats those that fail with a retriable error.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use chronik_client::Connection;
use chronik_protocol::generated as m;
use chronik_protocol::{Request, Response};
use chronik_types::ErrorCode;
use tokio::task::JoinSet;

use super::WITNESS;
use crate::Failure;
use crate::cluster::{Cluster, View};
use crate::requests::{GIVE_UP, produce_request};

pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// Sends numbered requests in bulk. `P` maps a request's number to its topic and partition.
pub(super) struct Bulk<P> {
    version: i16,
    connections_per_node: usize,
    in_flight: usize,
    partition_of: P,
}

impl<P: Fn(u64) -> (String, i32)> Bulk<P> {
    /// Creates a sender for Produce requests, which a broker handles concurrently on one connection.
    pub(super) const fn pipelined(version: i16, in_flight: usize, partition_of: P) -> Self {
        Self {
            version,
            connections_per_node: 1,
            in_flight,
            partition_of,
        }
    }

    /// Creates a sender for coordinator requests, which a broker handles one at a time per connection.
    pub(super) const fn to_coordinators(version: i16, partition_of: P) -> Self {
        Self {
            version,
            connections_per_node: 64,
            in_flight: 2,
            partition_of,
        }
    }

    /// Returns once every request has succeeded.
    pub(super) async fn send<R: Request<Response: Send> + Send + 'static>(
        &self,
        cluster: &Cluster,
        numbers: Range<u64>,
        request: impl Fn(u64) -> Result<R, Failure> + Send + Sync + 'static,
    ) -> Result<(), Failure> {
        let request = Arc::new(request);
        let mut pending = numbers.collect::<Vec<_>>();
        let mut progressed = Instant::now();
        while !pending.is_empty() {
            let view = current_view(cluster).await?;
            let count = pending.len();
            let mut by_leader: BTreeMap<_, Vec<u64>> = BTreeMap::new();
            for number in pending {
                let (topic, partition) = (self.partition_of)(number);
                let leader = view.leader(&topic, partition);
                by_leader.entry(leader).or_default().push(number);
            }
            pending = by_leader.remove(&None).unwrap_or_default();
            let mut senders = JoinSet::new();
            for (leader, numbers) in by_leader {
                let address = cluster.address(leader.expect("those without one were removed"));
                for share in numbers.chunks(numbers.len().div_ceil(self.connections_per_node)) {
                    let connection = Connection::connect(address).await?;
                    let share = share.to_vec();
                    let request = Arc::clone(&request);
                    let version = self.version;
                    let in_flight = self.in_flight;
                    senders.spawn(send_over(connection, version, in_flight, share, request));
                }
            }
            for failed in senders.join_all().await {
                pending.extend(failed?);
            }
            if pending.len() < count {
                progressed = Instant::now();
            } else if progressed.elapsed() > GIVE_UP {
                let api = R::KEY;
                let hint = cluster.log_hint();
                return Err(Failure::new(format!(
                    "{count} {api} requests keep failing; {hint}"
                )));
            } else {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
        Ok(())
    }
}

/// The metadata of all topics, as soon as [`WITNESS`] responds.
pub(super) async fn current_view(cluster: &Cluster) -> Result<View, Failure> {
    let begun = Instant::now();
    loop {
        match View::request(cluster.address(WITNESS)).await {
            Err(_) if begun.elapsed() < GIVE_UP => tokio::time::sleep(RETRY_PAUSE).await,
            result => return result,
        }
    }
}

/// Sends the requests over one connection, and returns the numbers of those that must be retried.
async fn send_over<R: Request<Response: Send> + Send + 'static>(
    connection: Connection,
    version: i16,
    in_flight: usize,
    numbers: Vec<u64>,
    request: Arc<impl Fn(u64) -> Result<R, Failure>>,
) -> Result<Vec<u64>, Failure> {
    let mut unsent = numbers.into_iter();
    let mut sent = VecDeque::new();
    let mut failed = Vec::new();
    loop {
        for number in unsent.by_ref().take(in_flight - sent.len()) {
            sent.push_back((number, connection.send(&request(number)?, version)));
        }
        let Some((number, response)) = sent.pop_front() else {
            return Ok(failed);
        };
        if !has_succeeded(&response.await?)? {
            failed.push(number);
        }
    }
}

/// Returns `false` if the response has a retriable error. Any other error is a failure.
pub(super) fn has_succeeded<T: Response>(response: &T) -> Result<bool, Failure> {
    let mut errors = Vec::new();
    response.visit_errors(&mut |code| errors.extend((code != 0).then_some(code)));
    let is_retriable = |code: i16| ErrorCode::from_code(code).is_some_and(ErrorCode::is_retriable);
    match errors.iter().find(|code| !is_retriable(**code)) {
        Some(code) => Err(Failure::new(format!(
            "{} failed with error code {code}",
            T::KEY
        ))),
        None => Ok(errors.is_empty()),
    }
}

/// A produce request that names partition 0 once for each batch. Chronik appends them all, in order.
pub(super) fn produce_many(topic: &str, batches: Vec<Bytes>) -> m::ProduceRequest {
    let entry = |batch| m::produce_request::PartitionProduceData {
        index: 0,
        records: Some(batch),
    };
    let mut request = produce_request(topic, 0, Bytes::new());
    request.topic_data[0].partition_data = batches.into_iter().map(entry).collect();
    request
}
