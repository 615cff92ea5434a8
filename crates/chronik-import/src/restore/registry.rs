//! Gives a restored `_schemas` to the schema registry.
//!
//! Keeps: no id is given out again that was given out after the backup. Records of other topics, and the caches
//! of clients, may have such an id.

use bytes::Bytes;
use chronik_client::{ConfigChange, ConfigSource};
use chronik_controller::registry_topic;
use chronik_protocol::{BatchBuilder, BatchError, BatchIter, Codec, RecordIter};
use chronik_registry::State;
use chronik_remote::{Piece, Reading};
use chronik_types::Offset;
use futures_util::TryStreamExt;

use super::Restore;
use super::records::Topics;
use crate::error::Error;
use crate::requests::Import;
use crate::route::Partition;

/// Far more than a registry assigns in a day.
const SKIPPED_IDS: i32 = 10_000;
const READS_AHEAD: usize = 16;
const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;

fn unreadable(error: BatchError) -> Error {
    Error::Failed(format!("{}: {error}", registry_topic::TOPIC))
}

impl Restore<'_> {
    /// Follows the promotion, so every run repeats it, unless the topic says who owns it.
    pub(super) async fn hand_over_schemas(&self) -> Result<(), Error> {
        let client = &self.target.client;
        let topic = registry_topic::TOPIC.to_owned();
        let owned = registry_topic::OWNED;
        let configs = client
            .configs_of_topics(std::slice::from_ref(&topic), Some(&[owned]))
            .await;
        if (configs.map_err(Error::Target)?.iter().flatten())
            .any(|entry| entry.source == ConfigSource::Topic)
        {
            return Ok(());
        }
        let changes = [(
            topic,
            vec![ConfigChange::Set(owned.to_owned(), "true".to_owned())],
        )];
        client.alter_topics(&changes).await.map_err(|error| {
            Error::Failed(format!(
                "the schema registry cannot take _schemas: {error}. With --exclude _schemas, the other topics are finished"
            ))
        })
    }

    /// Appends the records that skip the ids, unless an earlier run has.
    pub(super) async fn reserve_schema_ids(&self, topics: &Topics<'_>) -> Result<(), Error> {
        let Some((planned, copy)) = topics
            .iter()
            .find(|(planned, _)| planned.is_registry_topic())
        else {
            return Ok(());
        };
        let partitions = Partition::all_of(std::slice::from_ref(copy));
        let (Some((partition_key, point)), [_]) = (planned.partitions().next(), &partitions[..])
        else {
            return Ok(());
        };
        let archive = &self.backup.archive;
        let manifest = &point.manifest;
        let mut state = State::default();
        let reading = Reading {
            from: Offset::ZERO,
            ahead: READS_AHEAD,
            on_damage: self.backup.on_damage,
        };
        let mut pieces = archive.read_records(partition_key, manifest, reading);
        while let Some(piece) = pieces.try_next().await? {
            if let Piece::Batches(batches) = piece {
                replay(&mut state, &batches).map_err(unreadable)?;
            }
        }
        let end = manifest.end().get();
        let now = self.target.clock.wall().as_millis();
        let mut batch = BatchBuilder::new(Codec::None).base_offset(end);
        let records = state.skip_ids(SKIPPED_IDS);
        for record in &records {
            (batch.push(now, Some(&record.key), record.value.as_deref(), &[]))
                .map_err(unreadable)?;
        }
        if records.is_empty() {
            return Ok(());
        }
        let import = Import {
            expected_end: end,
            log_start: -1,
            batches: batch.build().map_err(unreadable)?,
        };
        self.append_once(&partitions, &[import]).await
    }
}

fn replay(state: &mut State, batches: &Bytes) -> Result<(), BatchError> {
    for batch in BatchIter::new(batches) {
        let (at, header) = batch?;
        if header.is_control() {
            continue;
        }
        for record in RecordIter::new(
            &batches.slice(at..at + header.size()),
            DECOMPRESSED_BYTES_MAX,
        )? {
            let record = record?;
            state.apply(
                record.offset,
                record.key.as_deref(),
                record.value.as_deref(),
            );
        }
    }
    Ok(())
}
