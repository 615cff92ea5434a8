//! Pairs the source's topics with their copies, and creates the copies that are missing.
//!
//! Invariant: nothing is created unless every selected topic can be copied, and a topic of the target that
//! is not a copy of this source is never touched.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_client::{ClientError, ConfigEntry, NewTopic, Topic};
use chronik_config::name;
use chronik_controller::{registry_topic, tiering, topic_import};
use chronik_protocol::ApiKey;
use chronik_types::words::some_of;

use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::migration::Migration;
use crate::selection::Selection;
use crate::settings;
use crate::settings::Overrides;
use crate::target::NewCopy;
use crate::topic_copy::{TOPICS_PER_REQUEST, TopicCopy, count, identity};

/// The oldest supported version of Metadata, which Kafka 1.0 added. That release also has all the other requests that a
/// copy needs.
const METADATA_MIN: i16 = 5;

/// What to do about a topic that has no copy yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IfAbsent {
    /// Fail with an error.
    Refuse,
    /// Create the copy with this replication factor. `None` means the target's default, or the source's factor if that
    /// is higher.
    Create(Option<i16>),
}

/// The selected topics, grouped by their state at the target.
#[derive(Default)]
pub(crate) struct Survey {
    pub(crate) copies: Vec<TopicCopy>,
    pub(crate) absent: Vec<String>,
    /// The topics that exist at the target but are not copies from this source.
    pub(crate) foreign: Vec<String>,
}

/// The defaults and capabilities that apply to a new topic at the target.
pub(crate) struct Defaults {
    pub(crate) replicas: i16,
    pub(crate) brokers: i16,
    pub(crate) configs: BTreeMap<String, String>,
    /// Whether a topic may have `remote.storage.enable=true`.
    pub(crate) can_tier: bool,
}

impl Endpoint {
    /// Returns the source's cluster id. Fails if the source is older than Kafka 1.0.
    pub(crate) async fn source_id(&self) -> Result<String, Error> {
        let failed = |text: &str| Error::Failed(text.to_owned());
        let version = self.client.version_of(ApiKey::Metadata).await;
        if version.map_err(Error::Source)? < METADATA_MIN {
            return Err(failed(
                "the source is older than Kafka 1.0, which is not supported",
            ));
        }
        self.client
            .cluster()
            .id
            .clone()
            .ok_or_else(|| failed("the source has no cluster id"))
    }

    /// Fails unless this cluster can import from the one with this id.
    pub(crate) async fn check_target(&self, source: &str) -> Result<(), Error> {
        if self.client.cluster().id.as_deref() == Some(source) {
            let text = "the source and the target have the same cluster id: --from names the cluster to copy from, \
                        and --bootstrap the one to copy to";
            return Err(Error::Failed(text.to_owned()));
        }
        match self.client.version_of(ApiKey::ImportBatches).await {
            Ok(_) => Ok(()),
            Err(ClientError::Version { addr, .. }) => Err(Error::Failed(format!(
                "the target {addr} cannot import: --bootstrap must name a cluster of Chronik 0.3 or later"
            ))),
            Err(error) => Err(Error::Target(error)),
        }
    }

    /// Like `Client::configs_of_topics`, but returns empty settings if the cluster does not support the request.
    pub(crate) async fn settings_of(
        &self,
        topics: &[String],
        keys: Option<&[&str]>,
    ) -> Result<Vec<Vec<ConfigEntry>>, Error> {
        match self.client.configs_of_topics(topics, keys).await {
            Err(ClientError::Version { .. }) => Ok(vec![Vec::new(); topics.len()]),
            read => read.map_err(|error| self.error(error)),
        }
    }

    /// Returns the named topics that exist at the target. The value is `None` for a topic that was not imported.
    pub(crate) async fn existing(
        &self,
        names: &[String],
    ) -> Result<BTreeMap<String, Option<TopicCopy>>, Error> {
        let topics = self.client.all_topics().await.map_err(Error::Target)?;
        let present = names.iter().filter(|name| topics.contains_key(*name));
        let present: Vec<_> = present.cloned().collect();
        let keys = [&topic_import::NAMES[..], &settings::RETENTION].concat();
        let mut found = BTreeMap::new();
        for names in present.chunks(TOPICS_PER_REQUEST) {
            let configs = self.client.configs_of_topics(names, Some(&keys)).await;
            for (name, configs) in names.iter().zip(configs.map_err(Error::Target)?) {
                let copy = TopicCopy::of_target(name, &topics[name], &configs);
                found.insert(name.clone(), copy);
            }
        }
        Ok(found)
    }

    /// Groups these topics by their state at the target. `cluster` is the source's cluster id.
    pub(crate) async fn survey(
        &self,
        cluster: &str,
        names: &[String],
        originals: &BTreeMap<String, Topic>,
    ) -> Result<Survey, Error> {
        let mut existing = self.existing(names).await?;
        let mut survey = Survey::default();
        for name in names {
            let pair = |copy: Option<TopicCopy>| copy?.paired(cluster, originals.get(name));
            match existing.remove(name).map(pair) {
                Some(Some(copy)) => survey.copies.push(copy),
                Some(None) => survey.foreign.push(name.clone()),
                None => survey.absent.push(name.clone()),
            }
        }
        Ok(survey)
    }

    /// Whether a topic with these configurations could be created.
    pub(crate) async fn accepts(
        &self,
        name: &str,
        configs: &[(&str, &str)],
    ) -> Result<bool, Error> {
        let configs = configs
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let topic = [NewTopic {
            name: name.to_owned(),
            partitions: Some(1),
            configs: configs.collect(),
            ..NewTopic::default()
        }];
        let refusals = self.client.validate_topics(&topic).await;
        Ok(refusals.map_err(Error::Target)?.is_empty())
    }

    /// Reads the target's defaults for a new topic. `name` must be a topic that does not exist there.
    pub(crate) async fn defaults(&self, name: &str) -> Result<Defaults, Error> {
        let defaults = self.client.topic_defaults(name).await;
        let (replicas, configs) = defaults.map_err(Error::Target)?;
        let configs_of_tiering = [
            (tiering::ENABLED, "true"),
            (name::CLEANUP_POLICY, "delete"),
            (name::LOCAL_RETENTION_BYTES, "-2"),
            (name::LOCAL_RETENTION_MS, "-2"),
        ];
        Ok(Defaults {
            can_tier: self.accepts(name, &configs_of_tiering).await?,
            replicas,
            brokers: i16::try_from(self.client.cluster().brokers.len()).unwrap_or(i16::MAX),
            configs,
        })
    }

    /// Describes the copies to create for these topics of the source.
    pub(crate) async fn new_copies(
        &self,
        cluster: &str,
        originals: &BTreeMap<String, Topic>,
        names: &[String],
        defaults: &Defaults,
        replicas: Option<i16>,
    ) -> Result<Vec<NewCopy>, Error> {
        let mut copies = Vec::with_capacity(names.len());
        for names in names.chunks(TOPICS_PER_REQUEST) {
            for (name, configs) in names.iter().zip(self.settings_of(names, None).await?) {
                let original = &originals[name];
                let had = replication_factor(&originals[name]);
                let replicas = replicas.unwrap_or_else(|| defaults.replicas_for(had));
                let mut settings =
                    settings::translate(&configs, &defaults.configs, replicas, defaults.can_tier);
                let epoch = original
                    .partitions
                    .values()
                    .filter_map(|partition| partition.leader_epoch)
                    .max();
                settings.configs.extend([settings::first_epoch(epoch)]);

                settings.configs.insert(
                    topic_import::SETTINGS.to_owned(),
                    Overrides::of(&configs).encode(),
                );
                copies.push(NewCopy {
                    name: name.clone(),
                    identity: identity(cluster, original),
                    partitions: count(original),
                    replicas,
                    original_replicas: had,
                    settings,
                });
            }
        }
        Ok(copies)
    }
}

impl Defaults {
    /// The replication factor for the copy of a topic that has `had` replicas at the source.
    pub(crate) fn replicas_for(&self, had: i16) -> i16 {
        self.replicas.max(had.min(self.brokers))
    }
}

pub(crate) fn replication_factor(topic: &Topic) -> i16 {
    // The minimum is used, because a partition has extra replicas during a reassignment.
    let least = topic
        .partitions
        .values()
        .map(|partition| partition.replicas.len())
        .min();
    i16::try_from(least.unwrap_or(1)).unwrap_or(i16::MAX)
}

impl Migration<'_> {
    /// Returns the copies of the selected topics, sorted by name. With `IfAbsent::Create`, also creates missing copies
    /// and adds missing partitions to the importing ones.
    pub async fn open(
        &self,
        selection: &Selection,
        if_absent: IfAbsent,
    ) -> Result<Vec<Arc<TopicCopy>>, Error> {
        let originals = self.source.client.all_topics().await;
        let originals = originals.map_err(Error::Source)?;
        let cluster = self.check_clusters().await?;
        let names = selection.select(&originals)?;
        let mut survey = self.target.survey(&cluster, &names, &originals).await?;
        refuse_unusable(&survey, &originals, if_absent)?;
        if let IfAbsent::Create(replicas) = if_absent {
            if !survey.absent.is_empty() {
                (self.create(&cluster, &survey.absent, &originals, replicas)).await?;
                survey = self.await_creation(&cluster, &names, &originals).await?;
            }
            for copy in survey.copies.iter_mut().filter(|copy| !copy.is_promoted()) {
                self.target.add_partitions(copy).await?;
            }
            if self.catch_up_on_settings(&survey.copies).await? {
                let counts = survey.copies.iter().map(|copy| copy.target_partitions);
                let mut again = self.target.survey(&cluster, &names, &originals).await?;
                refuse_unusable(&again, &originals, IfAbsent::Refuse)?;
                for (copy, count) in again.copies.iter_mut().zip(counts) {
                    copy.target_partitions = copy.target_partitions.max(count);
                }
                survey = again;
            }
        }
        self.compare_retention(&mut survey.copies).await?;
        Ok(survey.copies.into_iter().map(Arc::new).collect())
    }

    /// Returns the state of the selected topics at the target, and all topics of the source. Changes nothing.
    pub(crate) async fn survey(
        &self,
        selection: &Selection,
    ) -> Result<(Survey, BTreeMap<String, Topic>), Error> {
        let originals = self.source.client.all_topics().await;
        let originals = originals.map_err(Error::Source)?;
        let cluster = self.check_clusters().await?;
        let names = selection.select(&originals)?;
        Ok((
            self.target.survey(&cluster, &names, &originals).await?,
            originals,
        ))
    }

    /// Checks that the target can import from the source, and returns the source's cluster id.
    pub(crate) async fn check_clusters(&self) -> Result<String, Error> {
        let id = self.source.source_id().await?;
        self.target.check_target(&id).await?;
        Ok(id)
    }

    /// Waits until the target's metadata has the new topics. Also checks that they are copies from this source, because
    /// another command may have created topics with the same names.
    async fn await_creation(
        &self,
        cluster: &str,
        names: &[String],
        originals: &BTreeMap<String, Topic>,
    ) -> Result<Survey, Error> {
        let mut retry = self.target.client.retry();
        loop {
            let survey = self.target.survey(cluster, names, originals).await?;
            refuse_unusable(&survey, originals, IfAbsent::Create(None))?;
            let Some(name) = survey.absent.first() else {
                return Ok(survey);
            };
            let unknown = ClientError::UnknownTopic(name.clone());
            retry.again(unknown).await.map_err(Error::Target)?;
        }
    }

    async fn create(
        &self,
        cluster: &str,
        names: &[String],
        originals: &BTreeMap<String, Topic>,
        replicas: Option<i16>,
    ) -> Result<(), Error> {
        let defaults = self.target.defaults(&names[0]).await?;
        let copies = self
            .source
            .new_copies(cluster, originals, names, &defaults, replicas);
        let copies = copies.await?;
        let remarks = self.target.create(copies).await?;
        self.observer.notice(&format!("created {}", some_of(names)));
        for remark in remarks {
            self.observer.notice(&remark);
        }
        Ok(())
    }

    /// Warns if a copy would delete records that its original keeps. Either side's settings may have changed since the
    /// copy was created.
    async fn compare_retention(&self, copies: &mut [TopicCopy]) -> Result<(), Error> {
        let keys = settings::RETENTION;
        let mut copies: Vec<_> = copies.iter_mut().filter(|copy| copy.is_at_source).collect();
        for copies in copies.chunks_mut(TOPICS_PER_REQUEST) {
            let names: Vec<_> = copies.iter().map(|copy| copy.name.clone()).collect();
            let configs = self.source.settings_of(&names, Some(&keys));
            for (copy, configs) in copies.iter_mut().zip(configs.await?) {
                let at_source = settings::tombstone_retention(&configs);
                copy.tombstone_retention = at_source.or(copy.tombstone_retention);
                let retention = std::mem::take(&mut copy.retention);
                copy.keeps_less =
                    settings::keeps_less(&retention, &configs).filter(|_| !copy.is_promoted());
                if let Some(difference) = &copy.keeps_less {
                    self.warn_once(format!("{}: {difference}", copy.name));
                }
            }
        }
        Ok(())
    }
}

pub(crate) fn refuse_unusable(
    survey: &Survey,
    originals: &BTreeMap<String, Topic>,
    if_absent: IfAbsent,
) -> Result<(), Error> {
    let unknown = survey
        .absent
        .iter()
        .filter(|name| !originals.contains_key(*name));
    let unknown: Vec<_> = unknown.collect();
    let text = if !unknown.is_empty() {
        format!(
            "not found at the source, or its user may not describe it: {}",
            some_of(unknown)
        )
    } else if !survey.foreign.is_empty() {
        let schemas = if survey
            .foreign
            .iter()
            .any(|name| name == registry_topic::TOPIC)
        {
            "; `chronik schema import` copies schemas into a registry that is in use"
        } else {
            ""
        };
        format!(
            "already at the target, and not a copy from this source: {}. Delete it there, or leave it out with \
             --exclude{schemas}",
            some_of(&survey.foreign)
        )
    } else if !survey.absent.is_empty() && if_absent == IfAbsent::Refuse {
        format!(
            "no copy at the target: {}. Run `chronik migrate copy`, or leave it out with --exclude",
            some_of(&survey.absent)
        )
    } else {
        return Ok(());
    };
    Err(Error::Failed(text))
}
