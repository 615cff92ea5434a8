//! Hands a restored `_schemas` topic over to the schema registry.
//!
//! Invariant: a schema id that was assigned after the backup is not assigned again, because records of other topics and
//! the caches of clients may still use it.

use std::collections::BTreeMap;

use bytes::Bytes;
use chronik_client::{ConfigChange, ConfigSource};
use chronik_controller::{registry_topic, schema_validation, table};
use chronik_protocol::{BatchBuilder, BatchError, BatchIter, Codec, RecordIter};
use chronik_registry::State;
use chronik_remote::{PartitionKey, PartitionPoint, Piece, Reading};
use chronik_types::Offset;
use futures_util::TryStreamExt;

use super::records::Topics;
use super::{PlannedTopic, Restore};
use crate::error::Error;
use crate::requests::Import;
use crate::route::Partition;

/// The number of schema ids to skip, which is far more than a registry assigns in a day.
const SKIPPED_IDS: i32 = 10_000;
const READS_AHEAD: usize = 16;
const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;

fn unreadable(error: BatchError) -> Error {
    Error::Failed(format!("{}: {error}", registry_topic::TOPIC))
}

/// Whether the topic needs the registry. Without it, the topic would accept unvalidated records, or its table would get
/// untyped rows.
fn needs_schemas(topic: &PlannedTopic) -> bool {
    let setting = |name| topic.original.setting(name);
    setting(table::MODE).is_some_and(table::is_on)
        || schema_validation::NAMES
            .into_iter()
            .filter_map(setting)
            .any(registry_topic::is_true)
}

impl Restore<'_> {
    /// Adds to `failed` the topics that must stay read-only, because they need `_schemas` and this run does not finish
    /// restoring it.
    pub(super) async fn hold_for_schemas(
        &self,
        plan: &[&PlannedTopic],
        failed: &mut BTreeMap<String, String>,
    ) -> Result<(), Error> {
        let name = registry_topic::TOPIC;
        let waiting: Vec<_> = plan.iter().filter(|topic| needs_schemas(topic)).collect();
        if waiting.is_empty() {
            return Ok(());
        }
        let is_unfinished = if plan.iter().any(|topic| topic.name == name) {
            failed.contains_key(name)
        } else {
            self.schemas_at_target()
                .await?
                .is_some_and(|is_promoted| !is_promoted)
        };
        for topic in waiting.into_iter().filter(|_| is_unfinished) {
            let cause = failed
                .get(name)
                .map_or("restore it too, or delete it", String::as_str);
            let reason = format!(
                "{} waits for {name}, which its validation or its table needs: {cause}",
                topic.name
            );
            failed.entry(topic.name.clone()).or_insert(reason);
        }
        Ok(())
    }

    /// Whether the restore of this backup's `_schemas` has finished. Returns `None` if it has not begun.
    pub(super) async fn schemas_at_target(&self) -> Result<Option<bool>, Error> {
        if !self.has_other_schemas() {
            return Ok(None);
        }
        let name = registry_topic::TOPIC;
        let copy = self
            .target
            .existing(&[name.to_owned()])
            .await?
            .remove(name)
            .flatten();
        Ok(copy
            .filter(|copy| {
                copy.identity
                    .starts_with(&format!("backup/{}/", self.cluster()))
            })
            .map(|copy| copy.is_promoted()))
    }

    /// Makes the registry the owner of `_schemas`, unless the topic already has that setting. Every run repeats this
    /// step, because it comes after the promotion and may have been interrupted.
    pub(super) async fn hand_over_schemas(&self) -> Result<(), Error> {
        let client = &self.target.client;
        let topic = registry_topic::TOPIC.to_owned();
        let owned = registry_topic::OWNED;
        let configs = client
            .configs_of_topics(std::slice::from_ref(&topic), Some(&[owned]))
            .await;
        if configs
            .map_err(Error::Target)?
            .iter()
            .flatten()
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
                "the schema registry cannot take _schemas: {error}. With --exclude _schemas, the other topics are \
                 finished"
            ))
        })
    }

    pub(super) async fn read_schemas(
        &self,
        key: PartitionKey,
        point: &PartitionPoint,
        visit: &mut Visitor<'_>,
    ) -> Result<(), Error> {
        let reading = Reading {
            from: Offset::ZERO,
            ahead: READS_AHEAD,
            on_damage: self.backup.on_damage,
        };
        let mut pieces = self
            .backup
            .archive
            .read_records(key, &point.manifest, reading);
        while let Some(piece) = pieces.try_next().await? {
            if let Piece::Batches(batches) = piece {
                replay(visit, &batches).map_err(unreadable)?;
            }
        }
        Ok(())
    }

    /// Appends the records that make the registry skip `SKIPPED_IDS` ids, unless an earlier run has appended them.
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
        let mut state = State::default();
        self.read_schemas(partition_key, point, &mut |offset, key, value| {
            state.apply(offset, key, value);
        })
        .await?;
        let end = point.manifest.end().get();
        let now = self.target.clock.wall().as_millis();
        let mut batch = BatchBuilder::new(Codec::None).base_offset(end);
        let records = state.skip_ids(SKIPPED_IDS);
        for record in &records {
            batch
                .push(now, Some(&record.key), record.value.as_deref(), &[])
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

/// A callback that receives a record's offset, key and value.
type Visitor<'a> = dyn FnMut(i64, Option<&[u8]>, Option<&[u8]>) + 'a;

fn replay(visit: &mut Visitor<'_>, batches: &Bytes) -> Result<(), BatchError> {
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
            visit(
                record.offset,
                record.key.as_deref(),
                record.value.as_deref(),
            );
        }
    }
    Ok(())
}
