//! Decides which manifests a restore reads, and what the target already has. Changes nothing.
//!
//! Keeps: a restore that is resumed reads the manifests that it began with, although the cluster may have
//! written newer ones. Those may follow other records, or lack the tombstones of values that were imported.

use std::collections::BTreeMap;

use chronik_client::health::some_of;
use chronik_client::{ConfigEntry, ConfigSource};
use chronik_controller::{registry_topic, schema_validation};
use chronik_remote::{CatalogTopic, Choice, PartitionPoint, Place};
use chronik_types::{PartitionId, Timestamp, TopicName};
use crc_fast::CrcAlgorithm;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::{PARTITIONS_AT_ONCE, Restore, select};
use crate::{Error, Selection};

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
    /// The settings of retention that an unfinished restore has at the target.
    pub(super) retention: Vec<ConfigEntry>,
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

    /// The settings of schema validation, and the others.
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
        let entries = entries.filter(|it| it.name != registry_topic::OWNED);
        entries.partition(|it| schema_validation::NAMES.contains(&&*it.name))
    }

    /// Whether the built-in registry had the topic, and gets it again.
    pub(super) fn is_registry_topic(&self) -> bool {
        let owned = self.original.setting(registry_topic::OWNED);
        self.name == registry_topic::TOPIC && owned.is_some_and(registry_topic::is_true)
    }
}

/// What follows `backup/<cluster id>/<topic id>/` in `chronik.import.source`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Pin {
    /// The time of the newest manifest.
    until: i64,
    covered: i64,
    /// The generation and the time that were asked for; each 0 for the newest.
    asked: (usize, i64),
    /// Of the names of all manifests.
    digest: u64,
}

impl Pin {
    fn of(points: &[PartitionPoint], generation: Option<usize>, at: Option<Timestamp>) -> Self {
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
            asked: (generation.unwrap_or(0), at.unwrap_or_default().as_millis()),
            digest: crc_fast::checksum(CrcAlgorithm::Crc64Nvme, names.as_bytes()),
        }
    }

    fn encode(self) -> String {
        format!(
            "1/{}/{}/{}/{}/{}",
            self.until, self.covered, self.asked.0, self.asked.1, self.digest
        )
    }

    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.strip_prefix("1/")?.split('/');
        Some(Self {
            until: parts.next()?.parse().ok()?,
            covered: parts.next()?.parse().ok()?,
            asked: (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?),
            digest: parts.next()?.parse().ok()?,
        })
    }
}

impl Restore<'_> {
    /// Fails unless every selected topic can be restored. Warns of what the operator may not expect.
    pub async fn plan(&mut self, options: &RestoreOptions) -> Result<Vec<PlannedTopic>, Error> {
        self.check_options(options)?;
        // A deleted topic that is restored into its own cluster appears in the backup under the same name.
        let named = options
            .selection
            .names
            .iter()
            .flatten()
            .filter(|_| options.rename.is_none());
        let begun = self
            .target
            .existing(&named.cloned().collect::<Vec<_>>())
            .await?;
        let is_begun = |topic: &CatalogTopic| {
            let copy = begun.get(&topic.name).and_then(Option::as_ref);
            copy.is_some_and(|it| it.identity.starts_with(&self.prefix(topic)))
        };
        let originals = select::topics(
            (&self.backup.catalog, self.backup.horizon),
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
        self.check_window(&originals).await?;
        let existing = self.target.existing(&names).await?;
        let (mut plan, mut foreign) = (Vec::new(), Vec::new());
        for (original, name) in originals.iter().cloned().zip(names) {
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
            let copy = existing.get(&name).and_then(Option::as_ref);
            let mut planned =
                (self.plan_topic((original, name), prefix, begun.flatten(), options)).await?;
            planned
                .retention
                .extend(copy.iter().flat_map(|it| it.retention.clone()));
            plan.push(planned);
        }
        if !foreign.is_empty() {
            let registry = match foreign.iter().any(|name| name == registry_topic::TOPIC) {
                true => {
                    ". To delete _schemas with its schemas, first set chronik.registry.owned=false on it"
                }
                false => "",
            };
            return Err(Error::Failed(format!(
                "already at the target, and never overwritten: {}. Restore a topic beside it with --as, leave it out with --exclude, or stop its clients and delete it{registry}",
                some_of(foreign)
            )));
        }
        self.check_window(&originals).await?;
        self.check_plan(&plan, options)?;
        self.warn_of_retention(&plan, options).await;
        Ok(plan)
    }

    fn prefix(&self, topic: &CatalogTopic) -> String {
        format!("backup/{}/{}/", self.cluster(), topic.id)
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
        let now = Pin::of(&points, options.generation, self.backup.at);
        let (pin, state) = match begun {
            None => (now, TargetState::Absent),
            Some((pin, true)) if pin.asked == now.asked => (pin, TargetState::Restored),
            Some((pin, false)) if (pin.asked, pin.digest) == (now.asked, now.digest) => {
                (pin, TargetState::Begun)
            }
            Some(_) => {
                return Err(Error::Failed(format!(
                    "{name} at the target is from another time or generation of this backup, as with a relative --at, or its time has left the restore window. Repeat the first command with an absolute time, delete the topic, or restore under another name with --as"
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
            retention: Vec::new(),
        })
    }
}
