//! Records of `__transaction_state`, in Kafka's format.
//!
//! ```text
//! key:   i16 0, TransactionLogKey
//! value: i16 version, TransactionLogValue; none is a tombstone
//! ```
//!
//! Versions 0 and 1 are read, and version 1 is written. The format stores the previous producer id but not its epoch,
//! so that epoch is derived. It is one below the current epoch if the producer id has not changed, and otherwise the
//! highest usable epoch. Two tagged fields are Chronik's own. Field 10000, the hash of the owner, is written from level
//! 6 of `chronik.version` on. Field 10001, the source producer id of an imported transactional id, is written from
//! level 14 on.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use chronik_protocol::generated::transaction_log_value::PartitionsSchema;
use chronik_protocol::generated::{TransactionLogKey, TransactionLogValue};
use chronik_protocol::{Decoder, EncodeError, Limits, Message, Str};
use chronik_types::{
    PartitionId, ProducerEpoch, ProducerId, Timestamp, TopicName, TopicPartition,
    TransactionVersion,
};

use super::eviction::Owner;
use super::metadata::{EPOCH_MAX, Producer, TransactionMetadata, TransactionState};
use crate::encoding::{Record, ReplayError, read_value, tagged};

const VALUE_VERSION: i16 = 1;

/// The record of a transactional id, or its tombstone.
pub(super) fn write(
    transactional_id: &Str,
    metadata: Option<&TransactionMetadata>,
) -> Result<Record, EncodeError> {
    let key = TransactionLogKey {
        transactional_id: transactional_id.clone(),
    };
    let value = metadata.map(|metadata| tagged(VALUE_VERSION, &to_value(metadata), VALUE_VERSION));
    Ok(Record {
        key: tagged(TransactionLogKey::RECORD_TYPE, &key, 0)?,
        value: value.transpose()?,
    })
}

/// The transactional id of a record, and its metadata unless the record is a tombstone.
pub(super) fn read(
    key: Option<&Bytes>,
    value: Option<&Bytes>,
) -> Result<(Str, Option<TransactionMetadata>), ReplayError> {
    let mut decoder = Decoder::new(key.ok_or(ReplayError::NoKey)?.clone(), Limits::default());
    let record_type: i16 = decoder.read()?;
    if record_type != TransactionLogKey::RECORD_TYPE {
        return Err(ReplayError::UnknownType(record_type));
    }
    let key = TransactionLogKey::decode(&mut decoder, 0)?;
    let value: Option<TransactionLogValue> = read_value(record_type, value)?;
    let metadata = value.map(from_value).transpose()?;
    Ok((key.transactional_id.detached(), metadata))
}

fn to_value(metadata: &TransactionMetadata) -> TransactionLogValue {
    let mut topics: Vec<PartitionsSchema> = Vec::new();
    for TopicPartition { topic, partition } in &metadata.partitions {
        match topics.last_mut() {
            Some(last) if last.topic == topic.as_str() => last.partition_ids.push(partition.get()),
            _ => topics.push(PartitionsSchema {
                topic: topic.as_str().into(),
                partition_ids: vec![partition.get()],
            }),
        }
    }
    let mut states = (0_i8..).zip(TransactionState::ALL);
    let status = states.find(|(_, state)| *state == metadata.state);
    TransactionLogValue {
        producer_id: metadata.producer.id.get(),
        previous_producer_id: metadata.previous.map_or(-1, |previous| previous.id.get()),
        next_producer_id: metadata.next.map_or(-1, |next| next.id.get()),
        producer_epoch: metadata.producer.epoch.get(),
        next_producer_epoch: metadata.next.map_or(-1, |next| next.epoch.get()),
        transaction_timeout_ms: i32::try_from(metadata.timeout.as_millis()).unwrap_or(i32::MAX),
        transaction_status: status.expect("every state is listed").0,
        transaction_partitions: (metadata.state != TransactionState::Empty).then_some(topics),
        transaction_last_update_timestamp_ms: metadata.updated.as_millis(),
        transaction_start_timestamp_ms: metadata.started.map_or(-1, Timestamp::as_millis),
        client_transaction_version: match metadata.version {
            TransactionVersion::V1 => 0,
            TransactionVersion::V2 => 2,
        },
        owner_hash: metadata.owner.0,
        source_producer_id: metadata.source_id.map_or(-1, ProducerId::get),
    }
}

fn from_value(value: TransactionLogValue) -> Result<TransactionMetadata, ReplayError> {
    let status = value.transaction_status;
    let index = usize::try_from(status).ok();
    let state = index.and_then(|index| TransactionState::ALL.get(index));
    let state = *state.ok_or(ReplayError::UnknownTransactionState(status))?;
    let mut partitions = BTreeSet::new();
    let topics = value.transaction_partitions.filter(|_| state.is_open());
    for listed in topics.unwrap_or_default() {
        // A topic with an invalid name cannot exist, so its partitions need no marker.
        let Ok(topic) = TopicName::new(&listed.topic) else {
            continue;
        };
        partitions.extend(listed.partition_ids.into_iter().map(|id| TopicPartition {
            topic: topic.clone(),
            partition: PartitionId::new(id),
        }));
    }
    let producer = |id: i64, epoch: i16| Producer {
        id: ProducerId::new(id),
        epoch: ProducerEpoch::new(epoch),
    };
    let previous = match value.previous_producer_id {
        _ if state == TransactionState::Ongoing => None,
        ..0 => None,
        id if id == value.producer_id => Some(producer(id, value.producer_epoch.saturating_sub(1))),
        id => Some(producer(id, EPOCH_MAX.get())),
    };
    let has_next = value.next_producer_id >= 0 && matches!(state, TransactionState::Prepare(_));
    let timeout_ms = u64::try_from(value.transaction_timeout_ms).unwrap_or(0);
    let started = value.transaction_start_timestamp_ms;
    Ok(TransactionMetadata {
        producer: producer(value.producer_id, value.producer_epoch),
        previous,
        next: has_next.then(|| producer(value.next_producer_id, value.next_producer_epoch.max(0))),
        timeout: Duration::from_millis(timeout_ms),
        state,
        partitions,
        started: (started >= 0).then(|| Timestamp::from_millis(started)),
        updated: Timestamp::from_millis(value.transaction_last_update_timestamp_ms),
        version: TransactionVersion::from_level(value.client_transaction_version),
        owner: Owner(value.owner_hash),
        source_id: (value.source_producer_id >= 0)
            .then(|| ProducerId::new(value.source_producer_id)),
    })
}
