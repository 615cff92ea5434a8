//! The clients that the `backup` scenario adds. One client repeatedly restores the writers' topic under another name.
//! Two more clients write to [`LOSSY`], which loses records, and to [`DEPOSED`], whose leader is cut off.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chronik_client::{Producer, ProducerOptions, ProducerRecord};
use chronik_import::{
    CopyProgress, Moment, Observer, Restore, RestoreOptions, SecurityPlan, Selection, Source,
};
use chronik_types::{IsolationLevel, Timestamp};
use tokio::time::sleep;

use super::{Clients, TOPIC, partitions, read_all, tiering};
use crate::backup::SimStore;
use crate::machine::wall_millis;
use crate::machine_fault::{coin, millis};

/// The topic that loses records. It has one partition with two replicas.
pub(crate) const LOSSY: &str = "lossy";
/// A topic with one tiered partition, whose leader is cut off from the other nodes.
pub(crate) const DEPOSED: &str = "deposed";
const RESTORED: &str = "restored";
/// How often an interrupted restore is run again.
const ATTEMPTS: usize = 4;

/// A handle to the backup clients' shared state. It is cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct BackupClients {
    clients: Clients,
    store: SimStore,
    is_writing: Arc<AtomicBool>,
    /// Whether the writers use transactions.
    has_transactions: bool,
}

impl Observer for BackupClients {
    fn notice(&self, _: &str) {}

    fn warning(&self, text: &str) {
        self.clients
            .recorder
            .note(format_args!("the restore warns: {text}"));
    }

    fn copying(&self, _: &CopyProgress) {}

    fn verifying(&self, _: usize, _: usize) {}
}

impl BackupClients {
    pub(crate) fn new(clients: &Clients, store: &SimStore, has_transactions: bool) -> Self {
        Self {
            has_transactions,
            clients: clients.clone(),
            store: store.clone(),
            is_writing: Arc::default(),
        }
    }

    /// Restores the topic repeatedly until the other clients stop. Each restored partition must be a prefix of the
    /// original.
    pub(crate) async fn restore_repeatedly(self) -> turmoil::Result {
        let rng = self.clients.rng(91);
        let clients = &self.clients;
        let stopping = || async {
            while !clients.is_stopping() {
                sleep(Duration::from_millis(100)).await;
            }
        };
        while !clients.is_stopping() {
            let restore = async {
                sleep(millis(&rng, 1_000, 4_000)).await;
                let back = rng.below(3_000).cast_signed();
                let at = coin(&rng).then(|| Timestamp::from_millis(wall_millis() - back));
                let began = wall_millis();
                let _ = Box::pin(self.restore_and_compare(at, false)).await;
                // A restore saturates slow links, so the other topics' followers need a pause to rejoin their ISRs.
                if clients.settings.link_bytes_per_second.is_some() {
                    sleep(Duration::from_millis(wall_millis().abs_diff(began) * 3)).await;
                }
            };
            tokio::select! {
                biased;
                () = stopping() => {}
                () = restore => {}
            }
            self.delete_restored().await;
        }
        Ok(())
    }

    /// Restores the topic and checks that no record is missing. This runs after all faults, once the backup has caught
    /// up.
    pub(crate) async fn restore_whole(self) -> turmoil::Result {
        self.delete_restored().await;
        if let Err(error) = Box::pin(self.restore_and_compare(None, true)).await {
            self.clients
                .recorder
                .violation(format_args!("I18: the last restore fails: {error}"));
        }
        Ok(())
    }

    async fn delete_restored(&self) {
        loop {
            let client = self.clients.connect().await;
            if client
                .all_topics()
                .await
                .is_ok_and(|all| !all.contains_key(RESTORED))
            {
                return;
            }
            let deleted = client.delete_topic(RESTORED).await;
            self.clients
                .recorder
                .note(format_args!("{RESTORED} is deleted: {deleted:?}"));
            sleep(Duration::from_millis(100)).await;
        }
    }

    async fn restore_and_compare(
        &self,
        at: Option<Timestamp>,
        is_whole: bool,
    ) -> Result<(), String> {
        let recorder = &self.clients.recorder;
        let mut outcome = Ok(());
        for _ in 0..ATTEMPTS {
            outcome = Box::pin(self.restore(at, is_whole)).await;
            recorder.note(format_args!("the restore at {at:?} ends with {outcome:?}"));
            if outcome.is_ok() {
                break;
            }
            sleep(Duration::from_millis(200)).await;
        }
        outcome?;
        let client = self.clients.connect().await;
        for partition in partitions() {
            let read = async |topic| {
                read_all(&client, topic, partition, IsolationLevel::ReadCommitted)
                    .await
                    .map_err(|error| error.to_string())
            };
            let restored = read(RESTORED).await?;
            let original = read(TOPIC).await?;
            // Only the common prefix is compared, because a new leader of the original topic may not yet expose all
            // committed records. A transaction that was decided after the cut leaves a hole.
            let end = original.last().map(|record| record.offset);
            let mut expected = original.iter();
            let is_prefix = restored
                .iter()
                .filter(|record| Some(record.offset) <= end)
                .all(|a| {
                    let next = expected.find(|b| b.offset >= a.offset || !self.has_transactions);
                    next.is_some_and(|b| (a.offset, &a.value) == (b.offset, &b.value))
                });
            if !is_prefix || (is_whole && restored.len() != original.len()) {
                let got = restored.len();
                let all = original.len();
                recorder.violation(format_args!(
                    "I18: the {got} restored records of partition {partition} differ from its {all} records"
                ));
            }
        }
        recorder.note("the restored records are compared");
        Ok(())
    }

    async fn restore(&self, at: Option<Timestamp>, is_last: bool) -> Result<(), String> {
        let options = RestoreOptions {
            selection: Selection {
                names: Some(BTreeSet::from([TOPIC.to_owned()])),
                ..Selection::default()
            },
            rename: Some(RESTORED.to_owned()),
            // The restored topic gets two replicas, because the fault schedule destroys disks only while all topics
            // have several replicas. The last restore follows all faults, and the operator may have left only one node
            // that takes replicas.
            replication_factor: Some(if is_last { 1 } else { 2 }),
            ..RestoreOptions::default()
        };
        let store = self.store.for_clients();
        let client = self.clients.connect().await;
        let source = Source {
            at: at.map(|time| Moment { time, age: None }),
            ..Source::default()
        };
        let run = async {
            let mut restore = Restore::open(&store, &source, client, self).await?;
            let plan = restore.plan(&options).await?;
            restore
                .run(
                    &plan,
                    &SecurityPlan::default(),
                    &Default::default(),
                    &options,
                )
                .await
        };
        let restored = Box::pin(run).await.map_err(|error| error.to_string())?;
        restored.failed.into_values().next().map_or(Ok(()), Err)
    }

    pub(crate) fn set_writing(&self, is_writing: bool) {
        self.is_writing.store(is_writing, Ordering::Relaxed);
    }

    /// Creates the topic [`LOSSY`], and produces a record every 40 ms while [`Self::set_writing`] is on.
    pub(crate) async fn write_lossy(mut self, is_tiered: bool) -> turmoil::Result {
        self.clients.replicas = 2;
        let mut configs = vec![
            ("unclean.leader.election.enable", "true"),
            ("min.insync.replicas", "1"),
        ];
        configs.extend(tiering::EAGER.iter().filter(|_| is_tiered));
        self.clients.make_topic(LOSSY, 1, &configs).await;
        self.write_steadily(LOSSY, 0).await
    }

    /// Like [`Self::write_lossy`], for the topic [`DEPOSED`], with records that soon fill several chunks.
    pub(crate) async fn write_deposed(self) -> turmoil::Result {
        self.clients.make_topic(DEPOSED, 1, &tiering::EAGER).await;
        self.write_steadily(DEPOSED, 2 << 10).await
    }

    async fn write_steadily(&self, topic: &str, bytes: usize) -> turmoil::Result {
        loop {
            let options = ProducerOptions {
                idempotent: false,
                delivery_timeout: Duration::ZERO,
                ..ProducerOptions::default()
            };
            let producer = Producer::new(self.clients.connect().await, options).await?;
            loop {
                sleep(Duration::from_millis(40)).await;
                let record = ProducerRecord {
                    timestamp: Timestamp::from_millis(wall_millis()),
                    value: Some(format!("{:bytes$}", wall_millis()).into()),
                    ..ProducerRecord::default()
                };
                let sent = async { producer.send(topic, None, record).await.ok()?.await.ok() };
                if self.is_writing.load(Ordering::Relaxed) && sent.await.is_none() {
                    break;
                }
            }
        }
    }
}
