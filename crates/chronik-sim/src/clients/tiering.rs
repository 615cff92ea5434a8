//! The client that tiers topics in the `backup` scenario, and repeatedly reads their evicted records.
//!
//! I20: the writers' topic always starts at offset 0, and every read of it gives the same records.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::{Client, ClientError, FetchedRecord, OffsetSpec};
use chronik_types::{IsolationLevel, Offset, PartitionId};
use tokio::time::sleep;

use super::{Clients, RESTLESS, TOPIC, partitions, read_all};
use crate::backup::SimStore;
use crate::machine_fault::{coin, millis, pick};

/// With these settings, closed segments are evicted from the local disks immediately.
pub(super) const EAGER: [(&str, &str); 3] = [
    ("remote.storage.enable", "true"),
    ("local.retention.bytes", "1"),
    ("segment.ms", "400"),
];

/// The tiering client's state. It is cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct TieringClients {
    pub(crate) clients: Clients,
    pub(crate) store: SimStore,
    /// Whether the topic that uses retention and DeleteRecords is tiered too. That topic must then not be compacted.
    pub(crate) has_deletions: bool,
}

impl TieringClients {
    /// Runs until the other clients stop, and then turns off the store's faults for their last reads.
    pub(crate) async fn run(self) -> turmoil::Result {
        let stopping = async {
            while !self.clients.is_stopping() {
                sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::select! {
            biased;
            () = stopping => {}
            () = Box::pin(self.tier_and_read()) => {}
            () = Box::pin(self.clients.convert_repeatedly()) => {}
        }
        self.store.set_healed(true);
        Ok(())
    }

    async fn tier_and_read(&self) {
        let rng = self.clients.rng(97);
        let mut known = BTreeMap::new();
        // In half of the runs, the topics already have records and a backup when they become tiered.
        sleep(millis(&rng, 0, 6_000) * u32::from(coin(&rng))).await;
        self.clients.alter(TOPIC, &EAGER).await;
        if self.has_deletions {
            self.clients.alter(RESTLESS, &EAGER).await;
        }
        loop {
            sleep(millis(&rng, 300, 2_000)).await;
            let id = pick(&rng, &partitions().collect::<Vec<_>>()).expect("it has partitions");
            let client = self.clients.connect().await;
            match self.read(&client, id, known.entry(id).or_default()).await {
                Ok(()) => {}
                Err(error) if matches!(error.root(), ClientError::OffsetOutOfRange { .. }) => {
                    self.violation(id, &error.to_string());
                }
                Err(error) => self
                    .clients
                    .recorder
                    .note(format_args!("no cold read: {error}")),
            }
        }
    }

    fn violation(&self, id: PartitionId, text: &str) {
        self.clients
            .recorder
            .violation(format_args!("I20: {TOPIC}-{id}: {text}"));
    }

    /// Reads a partition and compares its records with `known`, which holds the records of the longest read so far.
    async fn read(
        &self,
        client: &Client,
        id: PartitionId,
        known: &mut Vec<FetchedRecord>,
    ) -> Result<(), ClientError> {
        let mut listed = client
            .list_offsets(TOPIC, &[(id, OffsetSpec::Earliest)])
            .await?;
        let start = listed.remove(&id).flatten().map(|earliest| earliest.offset);
        if start != Some(Offset::ZERO) {
            self.violation(id, &format!("it starts at {start:?}"));
        }
        let records = read_all(client, TOPIC, id, IsolationLevel::ReadCommitted).await?;
        if let Some((now, before)) = records.iter().zip(&*known).find(|(a, b)| a != b) {
            let now = now.offset;
            let before = before.offset;
            self.violation(
                id,
                &format!("a read gives offset {now} in place of {before}"),
            );
        }
        if let Some(record) = records.get(records.len() / 2) {
            let since = [(id, OffsetSpec::At(record.timestamp))];
            let found = client
                .list_offsets(TOPIC, &since)
                .await?
                .remove(&id)
                .flatten();
            // The lookup by timestamp may return an offset before this record, because a marker or an aborted record
            // can be the first match. Only a later offset is a violation.
            if found.is_some_and(|found| found.offset > record.offset) {
                self.violation(id, &format!("a search skips offset {}", record.offset));
            }
        }
        if records.len() > known.len() {
            *known = records;
        }
        Ok(())
    }
}
