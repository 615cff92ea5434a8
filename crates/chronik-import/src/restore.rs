//! Fills a cluster from a backup: `chronik backup restore`.
//!
//! ```text
//! plan ─► ACLs, settings ─► topics ─► records ─► end open transactions ─► group offsets ─► users, quotas ─► promote
//! ```
//! Invariant: the store is only read, and a topic accepts writes only once it has all its records and offsets. All
//! state is kept in the target cluster, so every step can be interrupted and run again.

mod checks;
mod cut;
mod damage;
mod dynamic_settings;
mod erasures;
mod list;
mod offsets;
mod pin;
mod plan;
mod records;
mod registry;
mod request_limit;
mod retention;
mod schema_ids;
mod security;
mod select;
mod source;
mod store;
mod transactions;
mod verify;
mod window;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_client::{Client, ConfigChange};
use chronik_controller::registry_topic;
use chronik_controller::table;
use chronik_io::store::Store;
use chronik_remote::{ArchiveError, Backup};
use chronik_types::CollectBTree;

pub use self::damage::DamagedObject;
pub use self::dynamic_settings::SettingsPlan;
pub use self::list::{ListedCluster, deleted_topics, list_backups};
pub use self::plan::{PlannedTopic, RestoreOptions, TargetState};
pub use self::security::SecurityPlan;
pub use self::source::{Moment, Source};
pub use self::verify::{Verified, VerifiedTopic, VerifyOptions, verify_backups};
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::observer::Observer;
use crate::route::{Partition, Side};
use crate::settings;
use crate::target::NewCopy;
use crate::topic_copy::{TOPICS_PER_REQUEST, TopicCopy};

/// Formats the error, and adds the remedy if an object is missing or corrupt.
fn explained(error: &ArchiveError) -> String {
    if error.is_damage() {
        format!("{error}. Put the object back, or pass --skip-damaged to restore everything else")
    } else {
        error.to_string()
    }
}

impl From<ArchiveError> for Error {
    fn from(error: ArchiveError) -> Self {
        Self::Failed(explained(&error))
    }
}

/// A backup, and the cluster to fill from it.
pub struct Restore<'a> {
    backup: Backup,
    /// The value of `--at` in milliseconds, if it was given as an age. See [`Moment::age`].
    at_age: Option<i64>,
    /// The topics in the target cluster's own backup, if the store holds such a backup besides the one being restored.
    /// Used to warn that the wrong backup may have been chosen.
    own_topics: Vec<String>,
    target: Endpoint,
    observer: &'a dyn Observer,
    damaged: RefCell<Vec<DamagedObject>>,
}

/// What a restore has done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restored {
    /// The bytes that the target has committed in this run.
    pub bytes: u64,
    /// The topics that this run has made writable.
    pub topics: Vec<String>,
    /// The groups whose offsets were set.
    pub groups: Vec<String>,
    /// The dynamic settings that were set.
    pub settings: SettingsPlan,
    /// The topics among `topics` that have a table. Such a table is stopped if its folder still holds rows from the
    /// original topic.
    pub tables: Vec<String>,
    /// The topics that are still read-only, each with the reason.
    pub failed: BTreeMap<String, String>,
}

impl<'a> Restore<'a> {
    /// Opens the backup that `Source::only` selects, in its state at the requested time or else in its latest state.
    pub async fn open(
        store: &Store,
        source: &Source,
        target: Client,
        observer: &'a dyn Observer,
    ) -> Result<Self, Error> {
        let store = &store::with_hedged_reads(store, target.clock());
        let own = target.cluster().id.clone();
        let backup = source.only(store, own.as_deref()).await?;
        let unnamed = own.as_deref().filter(|_| source.cluster.is_none());
        Ok(Self {
            own_topics: source::own_topics(store, unnamed, backup.archive.cluster())
                .await
                .unwrap_or_default(),
            at_age: source.at.and_then(|at| at.age),
            damaged: RefCell::default(),
            backup,
            target: Endpoint::new(target, Side::Target),
            observer,
        })
    }

    /// The id of the cluster that was backed up.
    pub fn cluster(&self) -> String {
        self.backup.archive.cluster().to_string()
    }

    /// The damaged objects that have been skipped so far.
    pub fn damaged(&self) -> Vec<DamagedObject> {
        self.damaged.borrow().clone()
    }

    /// Reports damaged objects immediately, because a resumed run will not read them again.
    fn report(&self, damaged: impl IntoIterator<Item = DamagedObject>) {
        for object in damaged {
            self.observer.notice(&object.to_string());
            self.damaged.borrow_mut().push(object);
        }
    }

    fn warn_of_damage(&self, plan: &[&PlannedTopic]) {
        for object in damage::of_copies(&self.backup) {
            self.observer.warning(&object.to_string());
        }
        for text in damage::consequences(plan, &self.damaged.borrow()) {
            self.observer.warning(&text);
        }
    }

    /// Performs a dry run: checks that the plan's chunks exist, and reads the groups' offsets. Reads no records, and
    /// changes nothing.
    pub async fn rehearse(
        &self,
        plan: &[PlannedTopic],
        options: &RestoreOptions,
    ) -> Result<(), Error> {
        let plan: Vec<_> = plan
            .iter()
            .filter(|topic| topic.state != TargetState::Restored)
            .collect();
        let partitions = plan.iter().flat_map(|topic| {
            let name = &topic.original.name;
            topic
                .partitions()
                .map(move |(partition_key, point)| (name, partition_key, point))
        });
        let partitions = partitions.collect::<Vec<_>>();
        let backup = &self.backup;
        let reads = partitions.iter().map(|(_, partition_key, point)| {
            backup
                .archive
                .missing_chunks(*partition_key, &point.manifest, backup.on_damage)
        });
        let found = source::read_all(reads, self.observer).await?;
        for ((name, partition_key, _), missing) in partitions.iter().zip(found) {
            self.report(
                missing?
                    .into_iter()
                    .map(|missing| damage::of_records(name, partition_key.1, missing)),
            );
        }
        self.read_offsets(&plan, options).await?;
        self.warn_of_damage(&plan);
        Ok(())
    }

    /// Carries a plan out. A topic that cannot be restored does not stop the others.
    pub async fn run(
        &self,
        plan: &[PlannedTopic],
        security: &SecurityPlan,
        settings: &SettingsPlan,
        options: &RestoreOptions,
    ) -> Result<Restored, Error> {
        let has_schemas = plan.iter().any(PlannedTopic::is_registry_topic);
        let plan: Vec<_> = plan
            .iter()
            .filter(|topic| topic.state != TargetState::Restored)
            .collect();
        let mut restored = Restored::default();
        // The groups' offsets are read before anything is created, because the operator must decide how to proceed if
        // an offsets snapshot is damaged.
        let offsets = self.read_offsets(&plan, options).await?;
        self.create_acls(security).await?;
        // Cluster settings are restored before the topics, so that the topics inherit the same defaults as in the
        // original cluster. Group settings are restored after the topics, because they can refer to a topic.
        self.set_settings(settings, true, &mut restored.settings)
            .await?;
        self.create(&plan, options).await?;
        let mut topics = self.await_topics(&plan).await?;
        self.set_settings(settings, false, &mut restored.settings)
            .await?;
        self.replace_settings(&plan, options).await?;
        (restored.bytes, restored.failed) = self.import_records(&topics).await;
        self.warn_of_damage(&plan);
        self.fail_if_expired(&plan, &mut restored.failed).await?;
        self.hold_for_schemas(&plan, &mut restored.failed).await?;
        topics.retain(|(planned, _)| !restored.failed.contains_key(&planned.name));
        self.end_transactions(&topics).await?;
        self.reserve_schema_ids(&topics).await?;
        restored.groups = self.set_offsets(&topics, offsets).await?;
        self.create_users_and_quotas(security).await?;
        restored.topics = topics.iter().map(|(topic, _)| topic.name.clone()).collect();
        // `_schemas` is promoted first, because schema validation needs the registry and must be on before a topic
        // accepts writes.
        let (schemas, others): (Vec<_>, _) = topics
            .into_iter()
            .partition(|pair| pair.0.is_registry_topic());
        self.promote(&schemas).await?;
        if has_schemas && !restored.failed.contains_key(registry_topic::TOPIC) {
            self.hand_over_schemas().await?;
        }
        self.promote(&others).await?;
        if options.selection.names.is_none() && restored.failed.is_empty() {
            self.release_files().await;
        }
        if others
            .iter()
            .any(|(topic, _)| topic.original.setting(table::MODE).is_some())
        {
            let status = self
                .target
                .client
                .tables(Some(&restored.topics), false)
                .await;
            restored.tables = status.tables.into_iter().map(|table| table.topic).collect();
        }
        Ok(restored)
    }

    async fn promote(&self, topics: &records::Topics<'_>) -> Result<(), Error> {
        for (planned, _) in topics {
            self.set_validation(planned).await?;
        }
        let copies: Vec<_> = topics.iter().map(|(_, copy)| Arc::clone(copy)).collect();
        let partitions = Partition::all_of(&copies);
        let bounds = self.target.bounds(&partitions).await?;
        // `_schemas` is not marked, because its ids were skipped already.
        let is_recovery = !topics.iter().any(|(topic, _)| topic.is_registry_topic());
        self.target.promote(&copies, &bounds, is_recovery).await?;
        self.target.await_promotion(&partitions).await
    }

    async fn create(&self, plan: &[&PlannedTopic], options: &RestoreOptions) -> Result<(), Error> {
        let absent: Vec<_> = plan
            .iter()
            .filter(|topic| topic.state == TargetState::Absent)
            .collect();
        let Some(first) = absent.first() else {
            return Ok(());
        };
        let defaults = self.target.defaults(&first.name).await?;
        let mut copies = Vec::new();
        let has_schemas = plan.iter().any(|topic| topic.is_registry_topic())
            || !self.has_other_schemas()
            || self.schemas_at_target().await?.is_some();
        let later = self.later_topics().await?;
        for planned in absent {
            let had = planned.original.replication_factor;
            let replicas = options
                .replication_factor
                .unwrap_or_else(|| had.min(defaults.brokers));
            let (_, entries) = planned.settings();
            let mut settings =
                settings::translate(&entries, &defaults.configs, replicas, defaults.can_tier);
            // Keep the table settings only if the topic keeps its name and its schemas are available. A renamed topic
            // would start a second table, and a topic without its schemas would start a table with wrong columns.
            if planned.name == planned.original.name
                && has_schemas
                && let Some(mode) = planned.original.setting(table::MODE)
                && self
                    .target
                    .accepts(&planned.name, &[(table::MODE, mode)])
                    .await?
            {
                settings.keep_table(&entries);
            }
            if let Some(erasures) = self.erasures_of(planned, &later).await? {
                settings.keep_erasures(&entries, erasures);
            }
            planned.disable_deletion_if_guessed(&mut settings.configs);
            settings.configs.extend(options.configs.clone());
            settings
                .configs
                .extend([settings::first_epoch(planned.last_epoch())]);
            copies.push(NewCopy {
                name: planned.name.clone(),
                identity: planned.identity.clone(),
                partitions: planned.original.partitions,
                replicas,
                original_replicas: had,
                settings,
            });
        }
        for remark in self.target.create(copies).await? {
            self.observer.warning(&remark);
        }
        Ok(())
    }

    /// Applies `--config` to partly restored topics. A resumed run may be given other settings than the first, for
    /// example after a warning about retention.
    async fn replace_settings(
        &self,
        plan: &[&PlannedTopic],
        options: &RestoreOptions,
    ) -> Result<(), Error> {
        let changes = options.configs.clone().into_iter();
        let changes: Vec<_> = changes
            .map(|(name, value)| ConfigChange::Set(name, value))
            .collect();
        let begun = plan
            .iter()
            .filter(|topic| topic.state == TargetState::Begun && !changes.is_empty());
        let changes: Vec<_> = begun
            .map(|topic| (topic.name.clone(), changes.clone()))
            .collect();
        for changes in changes.chunks(TOPICS_PER_REQUEST) {
            self.target
                .client
                .alter_topics(changes)
                .await
                .map_err(Error::Target)?;
        }
        Ok(())
    }

    /// Waits until the target's metadata has the new topics. Fails if a client has meanwhile created a topic with one
    /// of their names.
    async fn await_topics<'p>(
        &self,
        plan: &[&'p PlannedTopic],
    ) -> Result<Vec<(&'p PlannedTopic, Arc<TopicCopy>)>, Error> {
        let names: Vec<_> = plan.iter().map(|topic| topic.name.clone()).collect();
        let mut retry = self.target.client.retry();
        let mut existing = loop {
            let existing = self.target.existing(&names).await?;
            let Some(name) = names.iter().find(|name| !existing.contains_key(*name)) else {
                break existing;
            };
            let unknown = chronik_client::ClientError::UnknownTopic(name.clone());
            retry.again(unknown).await.map_err(Error::Target)?;
        };
        let mut topics = Vec::new();
        for planned in plan {
            let copy = existing.remove(&planned.name).flatten();
            let copy = copy.filter(|copy| copy.identity == planned.identity && !copy.is_promoted());
            let mut copy = copy.ok_or_else(|| {
                Error::Failed(format!(
                    "a client or another restore has created {} meanwhile; stop it, and run the command again",
                    planned.name
                ))
            })?;
            copy.partitions = planned.original.partitions;
            self.target.add_partitions(&mut copy).await?;
            topics.push((*planned, Arc::new(copy)));
        }
        Ok(topics)
    }

    /// Turns on the topic's schema validation. If the target rejects the settings, only warns, so that the records are
    /// still restored.
    async fn set_validation(&self, planned: &PlannedTopic) -> Result<(), Error> {
        let (entries, _) = planned.settings();
        let settings = entries
            .into_iter()
            .filter_map(|entry| Some((entry.name, entry.value?)));
        let settings: BTreeMap<_, _> = settings.collect_btree();
        if settings.is_empty() {
            return Ok(());
        }
        let changes = settings
            .clone()
            .into_iter()
            .map(|(name, value)| ConfigChange::Set(name, value));
        let changes = [(planned.name.clone(), changes.collect())];
        if let Err(error) =
            dynamic_settings::refusal(self.target.client.alter_topics(&changes).await)?
        {
            let settings: Vec<_> = settings
                .iter()
                .map(|(name, value)| format!("{name}={value}"))
                .collect();
            let name = &planned.name;
            let settings = settings.join(", ");
            self.observer
                .warning(&format!("{name} lacks the settings {settings}: {error}"));
        }
        Ok(())
    }
}
