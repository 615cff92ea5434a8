//! A share session with one leader. ShareFetch and ShareAcknowledge increment the same session epoch.
//!
//! At most one request per session is in flight, because sending a request takes ownership of the session until the
//! response arrives. After a failed request, the session and its connection are dropped.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_io::task::BoxFuture;
use chronik_protocol::ApiKey;
use chronik_protocol::generated::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
    share_acknowledge_request as acknowledge, share_fetch_request as fetch,
    share_fetch_response as fetched,
};
use chronik_types::Uuid;

use super::acquired::{Acquired, Batches, RENEW};
use super::{Acquire, Identity, Key};
use crate::{Client, ClientError, Connection};

const VERSION_MAX: i16 = 2;
const CLOSE_EPOCH: i32 = -1;
const MAX_BYTES: i32 = 32 << 20;
const MAX_WAIT: Duration = Duration::from_millis(500);
/// The wait time for [`Acquire::AtMost`]. It is short because the leaders are then polled one at a time.
const EXACT_MAX_WAIT: Duration = Duration::from_millis(100);

/// How many records a ShareFetch acquires, and how long it waits for the first.
pub(super) struct FetchLimit {
    pub(super) records: u32,
    /// Whether a batch is acquired only in part if it has more records.
    pub(super) is_exact: bool,
    pub(super) wait: Duration,
}

pub(super) struct Session {
    connection: Connection,
    version: i16,
    /// The epoch of the next request; 0 opens the session.
    epoch: i32,
    /// The partitions that the leader has in the session.
    partitions: BTreeSet<Key>,
    /// The acquired offsets that the next request acknowledges.
    pub(super) acquired: Acquired,
}

/// A request that has been sent.
pub(super) struct InFlightRequest {
    pub(super) session: Session,
    /// The pending response. A ShareAcknowledge response is converted to a ShareFetch response without records.
    pub(super) response: BoxFuture<'static, Result<ShareFetchResponse, ClientError>>,
    /// Whether the request accepts records.
    pub(super) has_accepted: bool,
    /// Whether the request closes the session.
    pub(super) is_last: bool,
}

impl Session {
    pub(super) async fn open(client: &Client, leader: &str) -> Result<Self, ClientError> {
        let options = client.options().connection.clone();
        let connection = Connection::connect_with(leader, options).await?;
        connection.negotiate().await?;
        let version = connection.pick_at_most(ApiKey::ShareAcknowledge, VERSION_MAX)?;
        Ok(Self {
            version: connection.pick_at_most(ApiKey::ShareFetch, version)?,
            connection,
            epoch: 0,
            partitions: BTreeSet::new(),
            acquired: Acquired::default(),
        })
    }

    pub(super) fn leader(&self) -> &str {
        self.connection.addr()
    }

    pub(super) const fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Whether the leader has this session.
    pub(super) const fn is_open(&self) -> bool {
        self.epoch != 0
    }

    /// Fails unless the leader can renew locks.
    pub(super) fn require_renewals(&self) -> Result<(), ClientError> {
        if self.version < VERSION_MAX {
            return Err(ClientError::Version {
                addr: self.leader().to_owned(),
                api: ApiKey::ShareAcknowledge,
                offered: Some(self.version..=self.version),
            });
        }
        Ok(())
    }

    /// Sends the pending acknowledgements and fetches `wanted`, which must include the acknowledged partitions.
    pub(super) fn fetch(
        self,
        identity: &Identity,
        wanted: &BTreeSet<Key>,
        acquire: Acquire,
    ) -> InFlightRequest {
        let (records, is_exact, wait) = match acquire {
            Acquire::About(records) => (records, false, MAX_WAIT),
            Acquire::AtMost(records) => (records, self.version >= 2, EXACT_MAX_WAIT),
        };
        let limit = FetchLimit {
            records,
            is_exact,
            wait,
        };
        let batches = self.acquired.acknowledgements();
        self.fetch_with(identity, wanted, limit, batches)
    }

    /// Like [`Self::fetch`], with these acknowledgements.
    pub(super) fn fetch_with(
        mut self,
        identity: &Identity,
        wanted: &BTreeSet<Key>,
        limit: FetchLimit,
        mut batches: Batches,
    ) -> InFlightRequest {
        // List all wanted partitions in every request, not only the new ones. This re-adds any partition that the
        // leader has removed from the session after an error.
        let topics = by_topic(wanted.iter().map(|key| {
            let partition = fetch::FetchPartition {
                partition_index: key.1.get(),
                acknowledgement_batches: batches.remove(key).unwrap_or_default(),
            };
            (key.0, partition)
        }));
        let forgotten = self.partitions.difference(wanted);
        let forgotten = by_topic(forgotten.map(|key| (key.0, key.1.get())));
        let max_records = i32::try_from(limit.records.max(1)).unwrap_or(i32::MAX);
        let topics = topics.map(|(topic_id, partitions)| fetch::FetchTopic {
            topic_id,
            partitions,
        });
        let forgotten = forgotten.map(|(topic_id, partitions)| fetch::ForgottenTopic {
            topic_id,
            partitions,
        });
        let request = ShareFetchRequest {
            group_id: Some(identity.group.clone()),
            member_id: Some(identity.member.clone()),
            share_session_epoch: self.epoch,
            max_wait_ms: i32::try_from(limit.wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: MAX_BYTES,
            max_records,
            batch_size: max_records,
            share_acquire_mode: limit.is_exact.into(),
            is_renew_ack: false,
            topics: topics.collect(),
            forgotten_topics_data: forgotten.collect(),
        };
        self.partitions.clone_from(wanted);
        let response = self.connection.send(&request, self.version);
        self.into_flight(Box::pin(async move {
            let response = response.await?;
            let message = response.error_message.as_deref();
            ClientError::check(ApiKey::ShareFetch, "", response.error_code, message)?;
            Ok(response)
        }))
    }

    pub(super) fn acknowledge(self, identity: &Identity) -> InFlightRequest {
        let batches = self.acquired.acknowledgements();
        self.acknowledge_with(identity, batches)
    }

    pub(super) fn acknowledge_with(self, identity: &Identity, batches: Batches) -> InFlightRequest {
        let is_renew_ack = batches
            .values()
            .flatten()
            .any(|batch| batch.acknowledge_types.contains(&RENEW));
        let batch = |batch: fetch::AcknowledgementBatch| acknowledge::AcknowledgementBatch {
            first_offset: batch.first_offset,
            last_offset: batch.last_offset,
            acknowledge_types: batch.acknowledge_types,
            failure_reason: batch.failure_reason,
            is_unattempted: batch.is_unattempted,
        };
        let topics = by_topic(batches.into_iter().map(|(key, batches)| {
            let partition = acknowledge::AcknowledgePartition {
                partition_index: key.1.get(),
                acknowledgement_batches: batches.into_iter().map(batch).collect(),
            };
            (key.0, partition)
        }));
        let topics = topics.map(|(topic_id, partitions)| acknowledge::AcknowledgeTopic {
            topic_id,
            partitions,
        });
        let request = ShareAcknowledgeRequest {
            group_id: Some(identity.group.clone()),
            member_id: Some(identity.member.clone()),
            share_session_epoch: self.epoch,
            is_renew_ack,
            topics: topics.collect(),
        };
        let response = self.connection.send(&request, self.version);
        self.into_flight(Box::pin(async move { as_fetch_response(response.await?) }))
    }

    /// Closes the session: sends the pending acknowledgements, and releases all other records that the member holds on
    /// this leader.
    pub(super) fn close(self, identity: &Identity) -> InFlightRequest {
        let batches = self.acquired.acknowledgements();
        self.close_with(identity, batches)
    }

    pub(super) fn close_with(mut self, identity: &Identity, batches: Batches) -> InFlightRequest {
        self.epoch = CLOSE_EPOCH;
        self.acknowledge_with(identity, batches)
    }

    fn into_flight(
        mut self,
        response: BoxFuture<'static, Result<ShareFetchResponse, ClientError>>,
    ) -> InFlightRequest {
        let is_last = self.epoch == CLOSE_EPOCH;
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        InFlightRequest {
            has_accepted: std::mem::take(&mut self.acquired).accepted > 0,
            session: self,
            response,
            is_last,
        }
    }
}

fn by_topic<T>(
    items: impl Iterator<Item = (Uuid, T)>,
) -> std::collections::btree_map::IntoIter<Uuid, Vec<T>> {
    let mut topics = BTreeMap::<Uuid, Vec<T>>::new();
    items.for_each(|(topic, item)| topics.entry(topic).or_default().push(item));
    topics.into_iter()
}

fn as_fetch_response(
    response: ShareAcknowledgeResponse,
) -> Result<ShareFetchResponse, ClientError> {
    let message = response.error_message.as_deref();
    ClientError::check(ApiKey::ShareAcknowledge, "", response.error_code, message)?;
    let topics = response.responses.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter();
        let partitions = partitions.map(|data| fetched::PartitionData {
            partition_index: data.partition_index,
            acknowledge_error_code: data.error_code,
            acknowledge_error_message: data.error_message,
            ..Default::default()
        });
        fetched::ShareFetchableTopicResponse {
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
        }
    });
    Ok(ShareFetchResponse {
        responses: topics.collect(),
        acquisition_lock_timeout_ms: response.acquisition_lock_timeout_ms,
        ..Default::default()
    })
}
