//! The Fetch requests that are in flight. Each node has at most one such request, which covers the partitions that the
//! node leads.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::Poll;

use bytes::Bytes;
use chronik_io::task::BoxFuture;
use chronik_protocol::generated::fetch_request::{FetchPartition, FetchTopic};
use chronik_protocol::generated::fetch_response::PartitionData;
use chronik_protocol::generated::{FetchRequest, FetchResponse};
use chronik_protocol::{ApiKey, BatchError, BatchIter};
use chronik_types::{
    CollectBTree, ErrorCode, IsolationLevel, LeaderEpoch, Offset, PartitionId, TopicId,
};

use super::aborted::{AbortedQueues, AbortedTransactions};
use super::{Buffered, Fetcher, Key, damaged};
use crate::ClientError;
use crate::client::Leader;

/// The last version of Fetch that identifies topics by name.
const LAST_WITH_NAMES: i16 = 12;

type FetchResult = Result<FetchResponse, ClientError>;

pub(super) struct InFlightFetch {
    addr: String,
    /// The requested partitions, each with its topic id. The id is needed because the response may identify topics by
    /// id.
    pub(super) keys: Vec<(Key, Option<TopicId>)>,
    response: Pin<Box<dyn Future<Output = FetchResult> + Send>>,
}

impl fmt::Debug for InFlightFetch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Flight({}, {:?})", self.addr, self.keys)
    }
}

/// Waits for the first of these fetches to complete. Dropping the future loses no response.
pub(super) async fn first(flights: &mut [InFlightFetch]) -> (usize, FetchResult) {
    poll_fn(|cx| {
        for (index, flight) in flights.iter_mut().enumerate() {
            if let Poll::Ready(response) = flight.response.as_mut().poll(cx) {
                return Poll::Ready((index, response));
            }
        }
        Poll::Pending
    })
    .await
}

impl Fetcher {
    /// Sends fetches for the partitions whose buffered data is used up, with one request to each leader. Skips a leader
    /// that already has a fetch in flight.
    pub(super) fn send_fetches(&mut self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let mut nodes: BTreeMap<String, Vec<(Key, Leader)>> = BTreeMap::new();
            let needing_fetch = self
                .cursors
                .iter()
                .filter(|(_, cursor)| cursor.needs_fetch());
            for (key, _) in needing_fetch {
                let leader = match self.client.leader(&key.0, key.1).await {
                    Ok(leader) => leader,
                    Err(error @ ClientError::TopicReplaced(_)) => return Err(error),
                    // This partition's leader is unknown. Skip the partition, so that the other partitions can be read
                    // in the meantime.
                    Err(_) if !self.flights.is_empty() || !nodes.is_empty() => continue,
                    Err(error) => return Err(error),
                };
                let busy = self.flights.iter().any(|flight| flight.addr == leader.addr);
                if !busy {
                    let requested = nodes.entry(leader.addr.clone()).or_default();
                    requested.push((key.clone(), leader));
                }
            }
            for (addr, requested) in nodes {
                let connection = match self.pool.get(&addr).await {
                    Ok(connection) => connection,
                    Err(error @ ClientError::Security { .. }) => return Err(error),
                    // Skip this broker, and keep reading the other partitions. Also mark the metadata as stale. If the
                    // metadata were kept, a stopped broker would remain the cached leader as long as the fetches from
                    // other brokers succeed.
                    Err(_) if !self.flights.is_empty() => {
                        let topics: BTreeSet<_> =
                            requested.iter().map(|(key, _)| &key.0).collect_btree();
                        for topic in topics {
                            self.client.mark_metadata_stale(topic);
                        }
                        continue;
                    }
                    Err(error) => return Err(error),
                };
                let names_only = requested
                    .iter()
                    .any(|(_, leader)| leader.topic_id.is_none());
                let max = if names_only {
                    LAST_WITH_NAMES
                } else {
                    i16::MAX
                };
                let version = connection.pick_at_most(ApiKey::Fetch, max)?;
                let request = self.request(&requested);
                let response = Box::pin(connection.send(&request, version));
                let keys: Vec<_> = requested
                    .into_iter()
                    .map(|(key, leader)| (key, leader.topic_id))
                    .collect();
                for (key, _) in &keys {
                    if let Some(cursor) = self.cursors.get_mut(key) {
                        cursor.in_flight = true;
                    }
                }
                self.flights.push(InFlightFetch {
                    addr,
                    keys,
                    response,
                });
            }
            if self.flights.is_empty() {
                // This case should not occur: every unfinished partition either had a fetch in flight already, or was
                // included in a fetch that was just sent.
                return Err(ClientError::Incomplete {
                    api: ApiKey::Fetch,
                    subject: "any requested partition".into(),
                });
            }
            Ok(())
        })
    }

    fn request(&self, requested: &[(Key, Leader)]) -> FetchRequest {
        let mut topics: Vec<FetchTopic> = Vec::new();
        for ((topic, partition), leader) in requested {
            let entry = FetchPartition {
                partition: partition.get(),
                current_leader_epoch: leader.epoch.map_or(-1, LeaderEpoch::get),
                fetch_offset: self.cursors[&(topic.clone(), *partition)].position.get(),
                partition_max_bytes: self.options.partition_max_bytes,
                ..FetchPartition::default()
            };
            match topics.last_mut() {
                Some(last) if last.topic == **topic => last.partitions.push(entry),
                _ => topics.push(FetchTopic {
                    topic: (&**topic).into(),
                    topic_id: leader.topic_id.map(TopicId::get).unwrap_or_default(),
                    partitions: vec![entry],
                }),
            }
        }
        let max_wait = self.options.max_wait.as_millis();
        FetchRequest {
            max_wait_ms: i32::try_from(max_wait).unwrap_or(i32::MAX),
            min_bytes: self.options.min_bytes,
            max_bytes: self.options.max_bytes,
            isolation_level: self.options.isolation as i8,
            topics,
            ..FetchRequest::default()
        }
    }

    /// Handles a fetch response: queues its batches, and returns the first error.
    pub(super) fn handle_response(
        &mut self,
        keys: Vec<(Key, Option<TopicId>)>,
        response: FetchResult,
    ) -> Result<(), ClientError> {
        for (key, _) in &keys {
            if let Some(cursor) = self.cursors.get_mut(key) {
                cursor.in_flight = false;
            }
        }
        let response = response?;
        ClientError::check(ApiKey::Fetch, "", response.error_code, None)?;
        let mut outcome = Ok(());
        for topic in response.responses {
            for data in topic.partitions {
                let requested = keys.iter().find(|((name, partition), id)| {
                    let named = topic.topic == **name;
                    let identified = id.is_some_and(|id| id.get() == topic.topic_id);
                    partition.get() == data.partition_index && (named || identified)
                });
                if let Some((key, _)) = requested {
                    let received = self.receive(key, data);
                    outcome = outcome.and(received);
                }
            }
        }
        outcome
    }

    fn receive(&mut self, key: &Key, data: PartitionData) -> Result<(), ClientError> {
        let Some(cursor) = self.cursors.get_mut(key) else {
            return Ok(());
        };
        if data.error_code == ErrorCode::OffsetOutOfRange.code() {
            return Err(ClientError::OffsetOutOfRange {
                topic: key.0.to_string(),
                partition: key.1,
                offset: cursor.position,
            });
        }
        let subject = subject(key);
        ClientError::check(ApiKey::Fetch, &subject, data.error_code, None)?;
        cursor.high_watermark = Some(Offset::new(data.high_watermark));
        cursor.last_stable_offset =
            (data.last_stable_offset >= 0).then(|| Offset::new(data.last_stable_offset));
        let listed = match self.options.isolation {
            IsolationLevel::ReadCommitted => data.aborted_transactions.unwrap_or_default(),
            IsolationLevel::ReadUncommitted => Vec::new(),
        };
        let mut queues = self
            .options
            .checks_aborted_list
            .then(|| AbortedQueues::new(&listed));
        let mut aborted = AbortedTransactions::new(listed);
        let records = data.records.unwrap_or_default();
        let found = split(&records).map_err(|error| damaged(key, cursor.position, error))?;
        for (header, batch) in found {
            let is_aborted = aborted.covers(&header, &batch);
            let is_skipped = is_aborted && !header.is_control() && header.count > 0;
            if queues
                .as_mut()
                .is_some_and(|queues| queues.skips(&header, &batch) != is_skipped)
            {
                return Err(ClientError::AbortedList {
                    topic: key.0.to_string(),
                    partition: key.1,
                    offset: Offset::new(header.base_offset),
                });
            }
            cursor.buffered += 1;
            self.batches.push_back(Buffered {
                key: key.clone(),
                is_aborted,
                header,
                batch,
            });
        }
        Ok(())
    }
}

fn subject((topic, partition): &(std::sync::Arc<str>, PartitionId)) -> String {
    format!("{topic}-{partition}")
}

/// Splits fetched data into complete batches. The server may have truncated the last batch.
fn split(records: &Bytes) -> Result<Vec<(chronik_protocol::BatchHeader, Bytes)>, BatchError> {
    let mut found = Vec::new();
    let mut batches = BatchIter::new(records);
    for batch in &mut batches {
        let (start, header) = batch?;
        found.push((header, records.slice(start..start + header.size())));
    }
    if found.is_empty() && !records.is_empty() {
        // Data without a single complete batch is an error, because the server always sends the first batch in full,
        // however large it is.
        return Err(BatchError::Truncated {
            needed: records.len() + 1,
            left: records.len(),
        });
    }
    Ok(found)
}
