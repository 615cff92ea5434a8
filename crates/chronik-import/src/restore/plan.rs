//! Decides which manifests a restore reads, and what the target already has. Changes nothing.
//!
//! Keeps: a restore that is resumed reads the manifests that it began with, although the cluster may have
//! written newer ones. Those may follow other records, or lack the tombstones of values that were imported.

use std::collections::BTreeMap;

use chronik_client::{ConfigEntry, ConfigSource};
use chronik_controller::{registry_topic, schema_validation, topic_import};
use chronik_records::time::rfc3339;
use chronik_remote::{CatalogTopic, Choice, PartitionPoint, Place};
use chronik_types::{CollectBTree, PartitionId, Timestamp, TopicName};
use crc_fast::CrcAlgorithm;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::{PARTITIONS_AT_ONCE, Restore, select};
use crate::topics::TOPICS_PER_REQUEST;
use crate::{Error, Selection, TopicCopy, some_of};

/// What to restore, and how.
#[derive(Clone, Debug, Default)]
pub struct RestoreOptions {
    /// Names, or the ids of deleted topics.
    pub selection: Selection,
    /// The name at the target of the one selected topic.
    pub rename: Option<String>,
    /// See [`Choice::generation`].
    pub generation: Option<usize>,
    /// By default the original's, as far as the target has brokers.
    pub replication_factor: Option<i16>,
    /// Replace the settings of the backup.
    pub configs: BTreeMap<String, String>,
    /// Whether to set the groups' offsets.
    pub brings_groups: bool,
    /// Whether a partition that was never backed up is restored empty.
    pub allows_empty: bool,
}

/// What the target has of a topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TargetState {
    /// Nothing.
    Absent,
    /// An unfinished restore.
    Begun,
    /// A finished one, which stays as it is.
    Restored,
}

/// A topic of the backup, as it will come back.
#[derive(Clone, Debug)]
pub struct PlannedTopic {
    /// Its name at the target.
    pub name: String,
    /// As the catalog has it.
    pub original: CatalogTopic,
    /// What the target has of it.
    pub state: TargetState,
    /// The backup has every record that was committed before this time; 0 if that was never so.
    pub covered: Timestamp,
    pub(super) points: Vec<PartitionPoint>,
    /// The value of `chronik.import.source`.
    pub(super) identity: String,
}

impl PlannedTopic {
    /// Of its stored batches.
    pub fn bytes(&self) -> u64 {
        self.points.iter().map(|it| it.manifest.bytes()).sum()
    }

    /// From each partition's log start to its end.
    pub fn offsets(&self) -> i64 {
        let manifests = self.points.iter().map(|it| &it.manifest);
        manifests
            .map(|it| it.end().get() - it.log_start.get())
            .sum()
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = (Place, &PartitionPoint)> {
        let places = (0..).map(|id| (self.original.id, PartitionId::new(id)));
        places.zip(&self.points)
    }

    /// The settings that belong to the schema registry, and the others.
    pub(super) fn settings(&self) -> (Vec<ConfigEntry>, Vec<ConfigEntry>) {
        let entries = self.original.settings.iter().map(|setting| ConfigEntry {
            name: setting.name.clone(),
            value: Some(setting.value.clone()),
            source: if setting.is_own {
                ConfigSource::Topic
            } else {
                ConfigSource::Default
            },
            read_only: false,
            sensitive: false,
        });
        let entries = entries
            .filter(|it| it.name != registry_topic::OWNED || self.name == registry_topic::TOPIC);
        entries.partition(|it| {
            it.name == registry_topic::OWNED || schema_validation::NAMES.contains(&&*it.name)
        })
    }
}

/// What follows `backup/<cluster id>/<topic id>/` in `chronik.import.source`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Pin {
    /// The time of the newest manifest.
    until: i64,
    covered: i64,
    /// 0 for the newest.
    generation: usize,
    /// Of the names of all manifests.
    digest: u64,
}

impl Pin {
    fn of(points: &[PartitionPoint], generation: Option<usize>) -> Self {
        let names = points
            .iter()
            .map(|it| it.newest.map(|it| it.to_string()).unwrap_or_default());
        let names = names.collect::<Vec<_>>().join(",");
        let times = points.iter().filter_map(|it| Some(it.newest?.time));
        let covered = points
            .iter()
            .filter(|it| it.is_known)
            .map(|it| it.manifest.covered);
        Self {
            until: times.max().unwrap_or_default().as_millis(),
            covered: covered.min().unwrap_or_default().as_millis(),
            generation: generation.unwrap_or(0),
            digest: crc_fast::checksum(CrcAlgorithm::Crc64Nvme, names.as_bytes()),
        }
    }

    fn encode(self) -> String {
        format!(
            "1/{}/{}/{}/{}",
            self.until, self.covered, self.generation, self.digest
        )
    }

    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.strip_prefix("1/")?.split('/');
        Some(Self {
            until: parts.next()?.parse().ok()?,
            covered: parts.next()?.parse().ok()?,
            generation: parts.next()?.parse().ok()?,
            digest: parts.next()?.parse().ok()?,
        })
    }
}

impl Restore<'_> {
    /// Fails unless every selected topic can be restored. Warns of what the operator may not expect.
    pub async fn plan(&mut self, options: &RestoreOptions) -> Result<Vec<PlannedTopic>, Error> {
        // A deleted topic that is restored into its own cluster appears in the backup under the same name.
        let named = options
            .selection
            .names
            .iter()
            .flatten()
            .filter(|_| options.rename.is_none());
        let begun = self.existing(&named.cloned().collect::<Vec<_>>()).await?;
        let is_begun = |topic: &CatalogTopic| {
            let copy = begun.get(&topic.name).and_then(Option::as_ref);
            copy.is_some_and(|it| it.identity.starts_with(&self.prefix(topic)))
        };
        let originals = select::topics(
            &self.backup.catalog,
            &options.selection,
            is_begun,
            self.observer,
        )?;
        let names: Vec<_> = match &options.rename {
            Some(_) if originals.len() > 1 => {
                return Err(Error::Failed("--as takes exactly one topic".to_owned()));
            }
            Some(name) => {
                TopicName::new(name).map_err(|error| Error::Failed(format!("--as: {error}")))?;
                vec![name.clone()]
            }
            None => originals.iter().map(|it| it.name.clone()).collect(),
        };
        let existing = self.existing(&names).await?;
        let (mut plan, mut foreign) = (Vec::new(), Vec::new());
        for (original, name) in originals.into_iter().zip(names) {
            let prefix = self.prefix(&original);
            let begun = existing.get(&name).map(|copy| {
                let copy = copy.as_ref()?;
                Some((
                    Pin::parse(copy.identity.strip_prefix(&prefix)?)?,
                    copy.is_promoted(),
                ))
            });
            if begun == Some(None) {
                foreign.push(name);
                continue;
            }
            self.backup.recall(&original).await?;
            let planned = self.plan_topic((original, name), prefix, begun.flatten(), options);
            plan.push(planned.await?);
        }
        if !foreign.is_empty() {
            return Err(Error::Failed(format!(
                "already at the target, and never overwritten: {}. Restore a topic beside it with --as, leave it out with --exclude, or delete it",
                some_of(foreign)
            )));
        }
        self.check_plan(&plan, options)?;
        self.warn_of_retention(&plan, options).await;
        Ok(plan)
    }

    fn prefix(&self, topic: &CatalogTopic) -> String {
        format!("backup/{}/{}/", self.cluster(), topic.id)
    }

    /// Those of these topics that the target has, each as a copy if it was imported.
    pub(super) async fn existing(
        &self,
        names: &[String],
    ) -> Result<BTreeMap<String, Option<TopicCopy>>, Error> {
        let client = &self.target.client;
        let topics = client.all_topics().await.map_err(Error::Target)?;
        let present: Vec<_> =
            (names.iter().filter(|it| topics.contains_key(*it)).cloned()).collect();
        let (keys, mut found) = ([topic_import::SOURCE, topic_import::PROMOTED], Vec::new());
        for names in present.chunks(TOPICS_PER_REQUEST) {
            let configs = client.configs_of_topics(names, Some(&keys)).await;
            for (name, configs) in names.iter().zip(configs.map_err(Error::Target)?) {
                found.push((
                    name.clone(),
                    TopicCopy::of_target(name, &topics[name], &configs),
                ));
            }
        }
        Ok(found.into_iter().collect_btree())
    }

    /// `begun` has the pin of an earlier run, and whether that run has finished.
    async fn plan_topic(
        &self,
        (original, name): (CatalogTopic, String),
        prefix: String,
        begun: Option<(Pin, bool)>,
        options: &RestoreOptions,
    ) -> Result<PlannedTopic, Error> {
        let choice = Choice {
            until: begun.map(|(pin, _)| Timestamp::from_millis(pin.until)),
            generation: options.generation,
        };
        let places = (0..original.partitions).map(|id| (original.id, PartitionId::new(id)));
        let points = stream::iter(places.map(|place| self.backup.partition(place, choice)));
        let points: Result<Vec<_>, _> = points.buffered(PARTITIONS_AT_ONCE).try_collect().await;
        let points = points.map_err(|error| {
            let topic = &original.name;
            Error::Failed(format!(
                "{topic}: {error}. Repair the store, or leave the topic out with --exclude"
            ))
        })?;
        let now = Pin::of(&points, options.generation);
        let (pin, state) = match begun {
            None => (now, TargetState::Absent),
            Some((pin, true)) if pin.generation == now.generation => (pin, TargetState::Restored),
            Some((pin, false)) if (pin.generation, pin.digest) == (now.generation, now.digest) => {
                (pin, TargetState::Begun)
            }
            Some(_) => {
                return Err(Error::Failed(format!(
                    "{name} at the target is from another generation or state of this backup; delete it, or restore under another name with --as"
                )));
            }
        };
        Ok(PlannedTopic {
            identity: prefix + &pin.encode(),
            covered: Timestamp::from_millis(pin.covered),
            name,
            original,
            state,
            points,
        })
    }

    fn check_plan(&self, plan: &[PlannedTopic], options: &RestoreOptions) -> Result<(), Error> {
        let plan: Vec<_> = plan
            .iter()
            .filter(|it| it.state != TargetState::Restored)
            .collect();
        let partitions_where = |test: fn(&PartitionPoint) -> bool| {
            let of_topic = |topic: &&PlannedTopic| {
                let found = topic.partitions().filter(|(_, point)| test(point));
                found
                    .map(|((_, id), _)| format!("{}-{id}", topic.original.name))
                    .collect::<Vec<_>>()
            };
            let names: Vec<_> = plan.iter().flat_map(of_topic).collect();
            (!names.is_empty()).then(|| some_of(names))
        };
        let warn = |text: String| self.observer.warning(&text);
        if self.backup.absent_nodes().next().is_some() {
            let nodes = some_of(self.backup.absent_nodes());
            warn(format!(
                "the store has nothing of node {nodes}; if that node had a directory of its own, copy its files into this one"
            ));
        }
        if let Some(names) = partitions_where(|it| !it.is_known) {
            if !options.allows_empty {
                return Err(Error::Failed(format!(
                    "the store has no backup of {names}. Leave the topic out with --exclude, or restore these partitions empty with --allow-empty"
                )));
            }
            warn(format!("restored empty, for lack of a backup: {names}"));
        }
        if let Some(names) =
            partitions_where(|it| it.is_known && it.manifest.covered == Timestamp::default())
        {
            warn(format!(
                "the first backup had not finished, so only older records return: {names}"
            ));
        }
        if let Some(names) =
            partitions_where(|it| !it.earlier.is_empty()).filter(|_| options.generation.is_none())
        {
            let points = plan.iter().flat_map(|topic| &topic.points);
            let last = points
                .filter_map(|it| Some((it.earlier.last()?.ended, it.earlier.len())))
                .max();
            let (ended, generation) = last.unwrap_or_default();
            warn(format!(
                "{names} lost records before {} and went on without them; --generation {generation} restores the records from before that",
                rfc3339(ended.as_millis())
            ));
        }
        let absent = plan.iter().filter(|it| it.state == TargetState::Absent);
        let shared: Vec<_> = absent
            .map(|it| &it.original.name)
            .filter(|it| self.own_topics.contains(it))
            .collect();
        if !shared.is_empty() {
            warn(format!(
                "this reads the backup of another cluster, but the target's own backup also has {}; --cluster {} reads that",
                some_of(shared),
                self.target
                    .client
                    .cluster()
                    .id
                    .as_deref()
                    .unwrap_or_default()
            ));
        }
        Ok(())
    }
}
