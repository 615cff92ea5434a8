//! Decides which manifests a restore reads, and what the target already has. Changes nothing.
//!
//! Invariant: a resumed restore reads the manifests that it began with, even if the cluster has written newer ones. A
//! newer manifest may continue from different records, or lack the tombstones for values that were already imported.

use std::collections::{BTreeMap, BTreeSet};

use chronik_client::{ConfigEntry, ConfigSource};
use chronik_controller::{registry_topic, schema_validation};
use chronik_records::time::rfc3339;
use chronik_remote::{Backup, CatalogTopic, Choice, PartitionKey, PartitionPoint};
use chronik_types::words::some_of;
use chronik_types::{CollectBTree, LeaderEpoch, PartitionId, Timestamp, TopicName};

use super::list::describe_topics;
use super::pin::{FirstRun, Pin, RecordOptions};
use super::select::{self, SelectionError};
use super::source::{Moment, partition_keys, read_all};
use super::window::check_time;
use super::{Restore, cut, damage, explained};
use crate::error::Error;
use crate::selection::Selection;
use crate::topic_copy::TopicCopy;

/// What to restore, and how.
#[derive(Clone, Debug, Default)]
pub struct RestoreOptions {
    /// The topics to restore, by name. A deleted topic can be selected by its id.
    pub selection: Selection,
    /// A new name for the topic at the target. Only one topic may be selected then.
    pub rename: Option<String>,
    /// See [`Choice::generation`].
    pub generation: Option<usize>,
    /// Leaves out the records before this time, except in compacted topics.
    pub since: Option<Moment>,
    /// The replication factor. Defaults to the original's, capped at the target's number of brokers.
    pub replication_factor: Option<i16>,
    /// Topic settings that override those in the backup.
    pub configs: BTreeMap<String, String>,
    /// Whether to set the groups' offsets.
    pub brings_groups: bool,
    /// Whether a partition that was never backed up may be restored as an empty partition.
    pub allows_empty: bool,
    /// Whether to restore even if the backup's schema ids refer to different schemas in the target's registry.
    pub ignores_schema_ids: bool,
}

/// How far a topic has been restored at the target.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TargetState {
    /// The topic does not exist at the target.
    Absent,
    /// A restore of the topic has begun but not finished.
    Begun,
    /// The topic is completely restored, and is left unchanged.
    Restored,
}

/// A topic of the backup, as it will be restored.
#[derive(Clone, Debug)]
pub struct PlannedTopic {
    /// The topic's name at the target.
    pub name: String,
    /// The topic's entry in the catalog.
    pub original: CatalogTopic,
    /// How far the topic has been restored.
    pub state: TargetState,
    /// The backup has every record that was committed before this time. 0 if the backup has never been complete.
    pub covered: Timestamp,
    /// The transactions that were decided after this time are aborted.
    pub(super) cut: Timestamp,
    /// The records before this time are left out.
    pub since: Option<Timestamp>,
    /// Whether the settings may be outdated or missing, because the right catalog was not available.
    pub(super) has_guessed_settings: bool,
    pub(super) points: Vec<PartitionPoint>,
    /// The retention settings that a partly restored topic has at the target.
    pub(super) retention: Vec<ConfigEntry>,
    /// The value of `chronik.import.source`.
    pub(super) identity: String,
}

impl PlannedTopic {
    /// The total size of the stored batches.
    pub fn bytes(&self) -> u64 {
        self.points.iter().map(|point| point.manifest.bytes()).sum()
    }

    /// The number of offsets from log start to log end, summed over the partitions.
    pub fn offsets(&self) -> i64 {
        let manifests = self.points.iter().map(|point| &point.manifest);
        manifests
            .map(|manifest| manifest.end().get() - manifest.log_start.get())
            .sum()
    }

    /// The greatest leader epoch of the topic's records.
    pub(super) fn last_epoch(&self) -> Option<LeaderEpoch> {
        let entries = self
            .points
            .iter()
            .flat_map(|point| point.manifest.entries());
        entries.map(|entry| entry.last_epoch).max()
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = (PartitionKey, &PartitionPoint)> {
        let partition_keys = (0..).map(|id| (self.original.id, PartitionId::new(id)));
        partition_keys.zip(&self.points)
    }

    /// Splits the topic's settings into those for schema validation and all others.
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
        let entries = entries.filter(|entry| entry.name != registry_topic::OWNED);
        entries.partition(|entry| schema_validation::NAMES.contains(&&*entry.name))
    }

    /// Whether the built-in registry owned the topic, and will own it again after the restore.
    pub(super) fn is_registry_topic(&self) -> bool {
        let owned = self.original.setting(registry_topic::OWNED);
        self.name == registry_topic::TOPIC && owned.is_some_and(registry_topic::is_true)
    }
}

/// The target's topics by name. The value is `None` for a topic that was not imported.
type Existing = BTreeMap<String, Option<TopicCopy>>;

/// A topic to restore, with the pin of an earlier run.
struct Wanted {
    topic: PlannedTopic,
    pin: Option<Pin>,
}

fn millis(time: Option<Timestamp>) -> i64 {
    time.unwrap_or_default().as_millis()
}

/// Formats the options of the first run as flags, for a message.
fn flags(asked: RecordOptions) -> String {
    let flags = [
        (asked.at > 0).then(|| format!("--at {}", rfc3339(asked.at))),
        (asked.since > 0).then(|| format!("--since {}", rfc3339(asked.since))),
        (asked.generation > 0).then(|| format!("--generation {}", asked.generation)),
    ];
    match flags.into_iter().flatten().collect::<Vec<_>>() {
        flags if flags.is_empty() => "without --at, --since and --generation".to_owned(),
        flags => format!("with {}", flags.join(" ")),
    }
}

impl Restore<'_> {
    /// Plans the restore, and fails unless every selected topic can be restored. Warns of effects that the operator may
    /// not expect.
    pub async fn plan(&mut self, options: &RestoreOptions) -> Result<Vec<PlannedTopic>, Error> {
        self.check_options(options)?;
        let mut existing = self.find_existing(options).await?;
        let requested = self.asked(options, &existing);
        if requested.at != millis(self.backup.at) {
            self.reopen_at(Timestamp::from_millis(requested.at)).await?;
            existing = self.find_existing(options).await?;
        }
        let originals = self.select(options, &existing).await?;
        self.check_window(&originals).await?;
        let wanted = self.pair_with_pins(&originals, options, &existing, requested)?;
        self.backup.recall(&originals).await?;
        let begun = wanted
            .iter()
            .filter(|wanted| wanted.topic.state == TargetState::Begun);
        let times: BTreeSet<_> = begun
            .filter_map(|wanted| Some(wanted.pin.as_ref()?.first_run?.written))
            .collect_btree();
        for time in times {
            self.backup
                .recall_time(Timestamp::from_millis(time))
                .await?;
        }
        self.report(damage::of_cluster(&self.backup));
        let run = FirstRun {
            written: self.backup.written.as_millis(),
            at_age: self.at_age,
            since_age: options.since.and_then(|moment| moment.age),
        };
        let mut plan = self.read_manifests(wanted, requested, run).await?;
        self.check_window(&originals).await?;
        Box::pin(self.check_schema_ids(&plan, options)).await?;
        self.check_plan(&plan, options)?;
        self.check_cut(&plan, options)?;
        self.leave_out_history(&mut plan, requested).await?;
        self.warn_of_retention(&plan, options).await;
        Ok(plan)
    }

    /// Returns the target's topics whose names the selected topics may need.
    async fn find_existing(&self, options: &RestoreOptions) -> Result<Existing, Error> {
        let selection = &options.selection;
        let topics = self.backup.catalog.topics.iter();
        let selected = topics.filter(|topic| {
            let is_named = |name: &String| select::is_named(topic, name);
            !selection.is_excluded(&topic.name)
                && selection
                    .names
                    .as_ref()
                    .is_none_or(|names| names.iter().any(is_named))
        });
        let names = selected.map(|topic| options.rename.as_ref().unwrap_or(&topic.name).clone());
        let mut names: Vec<_> = names.collect();
        names.sort();
        names.dedup();
        self.target.existing(&names).await
    }

    /// Finds an earlier restore of this topic at the target. Returns `None` if the name is unused or belongs to an
    /// unrelated topic.
    fn begun<'e>(
        &self,
        topic: &CatalogTopic,
        options: &RestoreOptions,
        existing: &'e Existing,
    ) -> Option<(&'e TopicCopy, Pin, TargetState)> {
        let copy = existing
            .get(options.rename.as_ref().unwrap_or(&topic.name))?
            .as_ref()?;
        let pin = Pin::parse(copy.identity.strip_prefix(&self.prefix(topic))?)?;
        if copy.is_promoted() {
            Some((copy, pin, TargetState::Restored))
        } else {
            Some((copy, pin, TargetState::Begun))
        }
    }

    fn prefix(&self, topic: &CatalogTopic) -> String {
        format!("backup/{}/{}/", self.cluster(), topic.id)
    }

    /// Resolves the options that choose the records. When a run is repeated, an age resolves to the same time as in the
    /// first run.
    fn asked(&self, options: &RestoreOptions, existing: &Existing) -> RecordOptions {
        let now = RecordOptions {
            generation: options.generation.unwrap_or(0),
            at: millis(self.backup.at),
            since: millis(options.since.map(|moment| moment.time)),
        };
        let topics = self.backup.catalog.topics.iter();
        let begun = topics.filter_map(|topic| self.begun(topic, options, existing));
        let Some((_, pin, state)) = begun.max_by_key(|found| found.2 == TargetState::Begun) else {
            return now;
        };
        let chosen =
            |age: Option<i64>, first_age: fn(FirstRun) -> Option<i64>, first: i64, now: i64| {
                let is_same = pin
                    .first_run
                    .map_or(state == TargetState::Begun, |run| first_age(run) == age);
                if age.is_some() && is_same && first > 0 {
                    first
                } else {
                    now
                }
            };
        let since_age = options.since.and_then(|moment| moment.age);
        let asked = RecordOptions {
            at: chosen(
                self.at_age,
                |first_run| first_run.at_age,
                pin.asked.at,
                now.at,
            ),
            since: chosen(
                since_age,
                |first_run| first_run.since_age,
                pin.asked.since,
                now.since,
            ),
            ..now
        };
        if asked != now {
            self.observer
                .notice(&format!("repeating the first run, {}", flags(asked)));
        }
        asked
    }

    async fn reopen_at(&mut self, at: Timestamp) -> Result<(), Error> {
        let archive = self.backup.archive.clone();
        let on_damage = self.backup.on_damage;
        check_time(Some(at), self.backup.horizon)?;
        let gone = || format!("the backup no longer has {}", rfc3339(at.as_millis()));
        self.backup = Backup::open(archive, Some(at), on_damage)
            .await?
            .ok_or_else(|| Error::Failed(gone()))?;
        Ok(())
    }

    async fn select(
        &mut self,
        options: &RestoreOptions,
        existing: &Existing,
    ) -> Result<Vec<CatalogTopic>, Error> {
        // The selection needs each topic's state at the target, because names can be ambiguous: a deleted topic that is
        // restored into its own cluster appears in the backup again under the same name.
        let state = |topic: &CatalogTopic| {
            self.begun(topic, options, existing)
                .map_or(TargetState::Absent, |found| found.2)
        };
        let chosen = match select::topics(&self.backup, &options.selection, state, self.observer) {
            Ok(chosen) => chosen,
            Err(SelectionError::Failed(text)) => return Err(Error::Failed(text)),
            Err(SelectionError::Ambiguous(topics)) => {
                let topics = describe_topics(&mut self.backup, topics, self.observer).await?;
                return Err(Error::Ambiguous(topics));
            }
        };
        if let Some(name) = &options.rename {
            if chosen.len() > 1 {
                return Err(Error::Failed("--as takes exactly one topic".to_owned()));
            }
            TopicName::new(name).map_err(|error| Error::Failed(format!("--as: {error}")))?;
        }
        Ok(chosen)
    }

    /// Pairs each topic with the pin of an earlier run, if any. Fails if the target uses the name for an unrelated
    /// topic, or for this topic at another time or generation.
    fn pair_with_pins(
        &self,
        originals: &[CatalogTopic],
        options: &RestoreOptions,
        existing: &Existing,
        asked: RecordOptions,
    ) -> Result<Vec<Wanted>, Error> {
        let mut wanted = Vec::new();
        let mut foreign = Vec::new();
        for original in originals {
            let mut topic = PlannedTopic {
                name: options.rename.as_ref().unwrap_or(&original.name).clone(),
                original: original.clone(),
                state: TargetState::Absent,
                covered: Timestamp::default(),
                cut: Timestamp::default(),
                since: None,
                has_guessed_settings: original.settings.is_empty()
                    || !self.backup.damaged_catalogs.is_empty(),
                points: Vec::new(),
                retention: Vec::new(),
                identity: self.prefix(original),
            };
            match self.begun(original, options, existing) {
                None if existing.contains_key(&topic.name) => foreign.push(topic),
                None => wanted.push(Wanted { topic, pin: None }),
                Some((_, pin, _)) if pin.asked != asked => {
                    return Err(Error::Failed(format!(
                        "{} at the target is from another time or generation of this backup: it was restored {}. \
                         Repeat that, delete the topic, or restore under another name with --as",
                        topic.name,
                        flags(pin.asked)
                    )));
                }
                Some((copy, pin, state)) => {
                    topic.state = state;
                    topic.retention = copy.retention.clone();
                    // Keep the partition count of the first run, because the original topic may have gained partitions
                    // since then.
                    topic.original.partitions = pin.partitions.unwrap_or(original.partitions);
                    wanted.push(Wanted {
                        topic,
                        pin: Some(pin),
                    });
                }
            }
        }
        if foreign.is_empty() {
            return Ok(wanted);
        }
        let registry = if foreign
            .iter()
            .any(|topic| topic.name == registry_topic::TOPIC)
        {
            ". The records need the backup's _schemas, so do not leave that out. To delete _schemas with its \
             schemas, first set chronik.registry.owned=false on it"
        } else {
            ""
        };
        let text = format!(
            "already at the target, and never overwritten: {}. Restore a topic beside it with --as, leave it out \
             with --exclude, or stop its clients and delete it{registry}. If chronik.apply or chronik.create.topics \
             has created them, start the nodes on empty data directories without that setting",
            some_of(foreign.iter().map(|topic| &topic.name))
        );
        Err(Error::NameTaken(
            foreign.into_iter().map(|topic| topic.original).collect(),
            text,
        ))
    }

    async fn read_manifests(
        &self,
        wanted: Vec<Wanted>,
        asked: RecordOptions,
        run: FirstRun,
    ) -> Result<Vec<PlannedTopic>, Error> {
        let newest = Choice {
            generation: Some(asked.generation).filter(|number| *number > 0),
            ..Choice::default()
        };
        let choices = wanted.iter().flat_map(|Wanted { topic, pin }| {
            let choice =
                move |id: PartitionId| pin.as_ref().map_or(newest, |pin| pin.choice(id.get()));
            partition_keys(&topic.original)
                .map(move |partition_key| (partition_key, choice(partition_key.1)))
        });
        let choices: Vec<_> = choices.collect();
        let reads = choices
            .into_iter()
            .map(|(partition_key, choice)| self.backup.partition(partition_key, choice));
        let mut points = read_all(reads, self.observer).await?.into_iter();
        let mut plan = Vec::new();
        let mut pins = Vec::new();
        for Wanted { mut topic, pin } in wanted {
            let is_finished = topic.state == TargetState::Restored;
            for ((_, id), point) in partition_keys(&topic.original).zip(points.by_ref()) {
                let name = &topic.original.name;
                let point = match point {
                    Err(error) if !is_finished => {
                        return Err(Error::Failed(format!("{name}-{id}: {}", explained(&error))));
                    }
                    point => point.unwrap_or_default(),
                };
                if !is_finished {
                    self.report(damage::of_manifests(name, id, &point));
                }
                topic.points.push(point);
            }
            let found = Pin::of(&topic.points, asked, run);
            if !is_finished && pin.as_ref().is_some_and(|pin| pin.digest != found.digest) {
                return Err(Error::Failed(format!(
                    "{} at the target is from a state of the backup that has left the restore window, or that the \
                     store has lost. Delete the topic and run the command again, or restore under another name \
                     with --as",
                    topic.name
                )));
            }
            let pin = pin.unwrap_or(found);
            topic.covered = Timestamp::from_millis(pin.covered);
            topic.cut = Timestamp::from_millis(pin.cut.unwrap_or(pin.covered));
            plan.push(topic);
            pins.push(pin);
        }
        let cut = cut::oldest(plan.iter()).map_or(self.backup.written, |topic| topic.cut);
        for (topic, mut pin) in plan.iter_mut().zip(pins) {
            if topic.state == TargetState::Absent {
                pin.cut = Some(
                    if pin.covered > 0 {
                        cut.min(topic.cut)
                    } else {
                        cut
                    }
                    .as_millis(),
                );
            }
            topic.cut = pin.cut.map_or(cut, Timestamp::from_millis);
            topic.identity += &pin.encode();
        }
        Ok(plan)
    }

    /// Advances the log start offsets for `--since`. Compacted topics are exempt, because they would lose the keys that
    /// have not changed since then.
    async fn leave_out_history(
        &self,
        plan: &mut [PlannedTopic],
        asked: RecordOptions,
    ) -> Result<(), Error> {
        if asked.since == 0 {
            return Ok(());
        }
        let since = Timestamp::from_millis(asked.since);
        let archive = &self.backup.archive;
        let (whole, mut cut): (Vec<_>, Vec<_>) = plan
            .iter_mut()
            .partition(|topic| damage::is_compacted(&topic.original));
        if !whole.is_empty() {
            let names = some_of(whole.iter().map(|topic| &topic.name));
            self.observer.notice(&format!(
                "--since does not apply to compacted topics: {names}"
            ));
        }
        let partitions: Vec<_> = cut.iter().flat_map(|topic| topic.partitions()).collect();
        let reads = partitions.iter().map(|(partition_key, point)| {
            archive.first_since(*partition_key, &point.manifest, since)
        });
        let mut starts = read_all(reads, self.observer).await?.into_iter();
        for topic in &mut cut {
            topic.since = Some(since);
            for (point, start) in topic.points.iter_mut().zip(starts.by_ref()) {
                point.manifest.start_at(start?);
            }
        }
        let empty = some_of(
            cut.iter()
                .filter(|topic| topic.offsets() == 0)
                .map(|topic| &topic.name),
        );
        if !empty.is_empty() {
            let since = rfc3339(asked.since);
            self.observer.warning(&format!(
                "restored empty, for lack of records since {since}: {empty}"
            ));
        }
        Ok(())
    }
}
