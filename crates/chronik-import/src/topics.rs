//! Pairs the source's topics with their copies, and creates the copies that are missing.
//!
//! Keeps: nothing is created unless every selected topic can be copied, and a topic of the target that
//! is not a copy of this source is never touched.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chronik_client::health::some_of;
use chronik_client::{ClientError, ConfigEntry, Topic};
use chronik_controller::registry_topic;
use chronik_controller::topic_import::{self, Promotion};
use chronik_protocol::ApiKey;
use chronik_types::{CollectBTree, ErrorCode, TopicId, Uuid};

use crate::target::NewCopy;
use crate::{Error, Migration, settings};

/// Topics that belong to a cluster's own coordinators and storage.
const NEVER_COPIED: [&str; 4] = [
    "__consumer_offsets",
    "__transaction_state",
    "__share_group_state",
    "__remote_log_metadata",
];
/// Kafka 3.0 added this version of OffsetFetch, which reads many groups at once.
const OFFSET_FETCH_MIN: i16 = 8;
const WATCH_INTERVAL: Duration = Duration::from_secs(30);
/// Topics in one request for settings.
pub(crate) const TOPICS_PER_REQUEST: usize = 100;

/// The topics that a command is about.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// `None` selects all topics of the source.
    pub names: Option<BTreeSet<String>>,
    /// Left out in either case.
    pub excluded: BTreeSet<String>,
}

/// What to do about a topic that has no copy yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IfAbsent {
    /// Fail.
    Refuse,
    /// Create it with this many replicas. `None` is the target's default, or the source's if that is higher.
    Create(Option<i16>),
}

/// A topic of the source and its copy.
#[derive(Clone, Debug)]
pub struct TopicCopy {
    /// Its name on both sides.
    pub name: String,
    /// How many partitions the source has.
    pub partitions: i32,
    pub(crate) target_partitions: i32,
    /// The id of the topic that was copied, if the source has topic ids.
    pub(crate) source_id: Option<TopicId>,
    pub(crate) target_id: TopicId,
    /// The value of `chronik.import.source`.
    pub(crate) identity: String,
    /// False if the source has deleted the topic, and perhaps created another with its name.
    pub(crate) is_at_source: bool,
    /// `delete.retention.ms`, if either side compacts the topic.
    pub(crate) tombstone_retention: Option<i64>,
    pub(crate) promotion: Option<Promotion>,
    /// Those of [`settings::RETENTION`] at the target.
    pub(crate) retention: Vec<ConfigEntry>,
    /// Set if the settings have come apart since the creation, so that the copy would lose records.
    pub(crate) keeps_less: Option<String>,
}

impl TopicCopy {
    /// What the target alone says of a topic; `None` if it was not imported.
    pub(crate) fn of_target(name: &str, topic: &Topic, configs: &[ConfigEntry]) -> Option<Self> {
        let value = |name| configs.iter().find(|it| it.name == name)?.value.as_deref();
        let promotion = value(topic_import::PROMOTED).and_then(Promotion::parse);
        let promoted_from = promotion.as_ref().map(|promotion| &*promotion.source);
        let retention =
            (configs.iter()).filter(|it| settings::RETENTION.contains(&it.name.as_str()));
        Some(Self {
            name: name.to_owned(),
            partitions: count(topic),
            target_partitions: count(topic),
            source_id: None,
            target_id: topic.id?,
            is_at_source: false,
            tombstone_retention: settings::tombstone_retention(configs),
            retention: retention.cloned().collect(),
            keeps_less: None,
            identity: value(topic_import::SOURCE).or(promoted_from)?.to_owned(),
            promotion,
        })
    }

    /// Whether the copy takes writes instead of imports.
    pub fn is_promoted(&self) -> bool {
        self.promotion.is_some()
    }

    /// Where a partition ended at the promotion, if that was recorded.
    pub(crate) fn promoted_end(&self, partition: i32) -> Option<i64> {
        let ends = self.promotion.as_ref()?.ends.as_ref()?;
        let end = usize::try_from(partition).ok().and_then(|at| ends.get(at));
        Some(end.copied().unwrap_or(0))
    }
}

fn identity(cluster: &str, topic: &Topic) -> String {
    let id = topic.id.map(|id| id.to_string());
    format!("{cluster}/{}", id.unwrap_or_default())
}

fn count(topic: &Topic) -> i32 {
    i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX)
}

/// The copy that a topic of the target is, if it came from this cluster.
fn as_copy(
    name: &str,
    cluster: &str,
    (original, copy): (Option<&Topic>, &Topic),
    configs: &[ConfigEntry],
) -> Option<TopicCopy> {
    let mut copy = TopicCopy::of_target(name, copy, configs)?;
    let id = copy.identity.strip_prefix(cluster)?.strip_prefix('/')?;
    copy.source_id = id.parse::<Uuid>().ok().map(TopicId::new);
    // A source that was upgraded meanwhile may have given its topics ids.
    let original = original.filter(|it| copy.source_id.is_none() || it.id == copy.source_id);
    copy.partitions = original.map_or(copy.partitions, count);
    copy.is_at_source = original.is_some();
    Some(copy)
}

/// The selected topics, by what the target has of them.
#[derive(Default)]
struct Survey {
    copies: Vec<TopicCopy>,
    absent: Vec<String>,
    foreign: Vec<String>,
}

impl Migration<'_> {
    /// The copies of the selected topics, by name. Those that import get the partitions that they lack,
    /// unless `if_absent` refuses.
    pub async fn open(
        &self,
        selection: &Selection,
        if_absent: IfAbsent,
    ) -> Result<Vec<Arc<TopicCopy>>, Error> {
        let originals = self.source.client.all_topics().await;
        let originals = originals.map_err(Error::Source)?;
        let cluster = self.check_clusters().await?;
        let names = select(selection, &originals)?;
        let mut survey = self.survey(&cluster, &names, &originals).await?;
        refuse_unusable(&survey, &originals, if_absent)?;
        if let IfAbsent::Create(replicas) = if_absent {
            if !survey.absent.is_empty() {
                (self.create(&cluster, &survey.absent, &originals, replicas)).await?;
                survey = self.await_creation(&cluster, &names, &originals).await?;
            }
            for copy in survey.copies.iter_mut().filter(|it| !it.is_promoted()) {
                self.target.add_partitions(copy).await?;
            }
        }
        self.compare_retention(&mut survey.copies).await?;
        Ok(survey.copies.into_iter().map(Arc::new).collect())
    }

    /// Warns if the source's user may not describe everything, because the source then leaves things out silently.
    pub async fn warn_of_hidden(
        &self,
        selection: &Selection,
        of_groups: bool,
    ) -> Result<(), Error> {
        let client = &self.source.client;
        let (_, failed) = (client.metadata(&["__no_such_topic"]).await).map_err(Error::Source)?;
        let hides_topics = failed
            .iter()
            .any(|it| it.1 == ErrorCode::TopicAuthorizationFailed);
        if hides_topics && selection.names.is_none() {
            (self.observer).warning("the source hides the topics that its user may not describe, so --all may miss some");
        }
        if of_groups
            && !client
                .may_describe_any_group()
                .await
                .map_err(Error::Source)?
        {
            (self.observer).warning("the source hides the groups that its user may not describe; allow it Describe on all groups before the promotion");
        }
        Ok(())
    }

    /// Warns when the source adds partitions to these topics. Never returns.
    pub async fn watch_partitions(&self, topics: &[Arc<TopicCopy>]) {
        let mut watched: Vec<_> = topics
            .iter()
            .filter(|it| it.is_at_source && !it.is_promoted())
            .collect();
        loop {
            tokio::time::sleep(WATCH_INTERVAL).await;
            let names: Vec<_> = watched.iter().map(|topic| topic.name.as_str()).collect();
            // The copy reports a source that is down.
            let Ok((cluster, _)) = self.source.client.metadata(&names).await else {
                continue;
            };
            let has_grown = |topic: &mut &Arc<TopicCopy>| {
                cluster
                    .topics
                    .get(&topic.name)
                    .is_some_and(|now| count(now) > topic.partitions)
            };
            for topic in watched.extract_if(.., has_grown) {
                let name = &topic.name;
                self.observer.warning(&format!(
                    "{name} has new partitions at the source: restart the copy to include them"
                ));
            }
        }
    }

    /// Returns the source's cluster id.
    async fn check_clusters(&self) -> Result<String, Error> {
        let failed = |text: &str| Err(Error::Failed(text.to_owned()));
        let source = self.source.client.version_of(ApiKey::OffsetFetch).await;
        if source.map_err(Error::Source)? < OFFSET_FETCH_MIN {
            return failed("the source is older than Kafka 3.0, which is not supported");
        }
        let Some(id) = self.source.client.cluster().id.clone() else {
            return failed("the source has no cluster id");
        };
        if self.target.client.cluster().id.as_ref() == Some(&id) {
            return failed(
                "the source and the target have the same cluster id: --from names the cluster to copy from, and --bootstrap the one to copy to",
            );
        }
        match self.target.client.version_of(ApiKey::ImportBatches).await {
            Ok(_) => Ok(id),
            Err(ClientError::Version { addr, .. }) => failed(&format!(
                "the target {addr} cannot import: --bootstrap must name a cluster of Chronik 0.3 or later"
            )),
            Err(error) => Err(Error::Target(error)),
        }
    }

    async fn survey(
        &self,
        cluster: &str,
        names: &[String],
        originals: &BTreeMap<String, Topic>,
    ) -> Result<Survey, Error> {
        let target = &self.target.client;
        let existing = target.all_topics().await.map_err(Error::Target)?;
        let mut survey = Survey::default();
        let (present, absent): (Vec<_>, _) =
            (names.iter().cloned()).partition(|name| existing.contains_key(name));
        survey.absent = absent;
        let keys = [
            &[topic_import::SOURCE, topic_import::PROMOTED][..],
            &settings::RETENTION,
        ]
        .concat();
        for names in present.chunks(TOPICS_PER_REQUEST) {
            let configs = target.configs_of_topics(names, Some(&keys)).await;
            for (name, configs) in names.iter().zip(configs.map_err(Error::Target)?) {
                let topics = (originals.get(name), &existing[name]);
                match as_copy(name, cluster, topics, &configs) {
                    Some(copy) => survey.copies.push(copy),
                    None => survey.foreign.push(name.clone()),
                }
            }
        }
        Ok(survey)
    }

    /// Another command may have created the same names, and a node may not know the new topics yet.
    async fn await_creation(
        &self,
        cluster: &str,
        names: &[String],
        originals: &BTreeMap<String, Topic>,
    ) -> Result<Survey, Error> {
        let mut retry = self.target.client.retry();
        loop {
            let survey = self.survey(cluster, names, originals).await?;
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
        let target = &self.target.client;
        let defaults = target.topic_defaults(&names[0]).await;
        let (default_replicas, defaults) = defaults.map_err(Error::Target)?;
        let brokers = i16::try_from(target.cluster().brokers.len()).unwrap_or(i16::MAX);
        let mut copies = Vec::with_capacity(names.len());
        for names in names.chunks(TOPICS_PER_REQUEST) {
            let configs = self.source.client.configs_of_topics(names, None).await;
            for (name, configs) in names.iter().zip(configs.map_err(Error::Source)?) {
                let original = &originals[name];
                let partitions = original.partitions.values();
                // A partition that is being moved has more.
                let had = partitions.map(|it| it.replicas.len()).min().unwrap_or(1);
                let had = i16::try_from(had).unwrap_or(i16::MAX);
                let replicas = replicas.unwrap_or_else(|| default_replicas.max(had.min(brokers)));
                copies.push(NewCopy {
                    name: name.clone(),
                    identity: identity(cluster, original),
                    partitions: count(original),
                    replicas,
                    original_replicas: had,
                    settings: settings::translate(&configs, &defaults, replicas),
                });
            }
        }
        let remarks = self.target.create(copies).await?;
        self.observer.notice(&format!("created {}", some_of(names)));
        for remark in remarks {
            self.observer.notice(&remark);
        }
        Ok(())
    }

    /// Either side's settings may have changed since the creation.
    async fn compare_retention(&self, copies: &mut [TopicCopy]) -> Result<(), Error> {
        let keys = settings::RETENTION;
        let mut copies: Vec<_> = copies.iter_mut().filter(|it| it.is_at_source).collect();
        for copies in copies.chunks_mut(TOPICS_PER_REQUEST) {
            let names: Vec<_> = copies.iter().map(|copy| copy.name.clone()).collect();
            let configs = self.source.client.configs_of_topics(&names, Some(&keys));
            for (copy, configs) in (copies.iter_mut()).zip(configs.await.map_err(Error::Source)?) {
                let at_source = settings::tombstone_retention(&configs);
                copy.tombstone_retention = at_source.or(copy.tombstone_retention);
                let retention = std::mem::take(&mut copy.retention);
                copy.keeps_less =
                    settings::keeps_less(&retention, &configs).filter(|_| !copy.is_promoted());
                if let Some(difference) = &copy.keeps_less {
                    self.observer
                        .warning(&format!("{}: {difference}", copy.name));
                }
            }
        }
        Ok(())
    }
}

fn select(
    selection: &Selection,
    originals: &BTreeMap<String, Topic>,
) -> Result<Vec<String>, Error> {
    let is_internal = |name: &String| {
        NEVER_COPIED.contains(&name.as_str()) || originals.get(name).is_some_and(|it| it.internal)
    };
    let all = || {
        let names = originals.keys().filter(|name| !is_internal(name));
        names.cloned().collect_btree()
    };
    let names: BTreeSet<String> = selection.names.clone().unwrap_or_else(all);
    let names: Vec<_> = names.difference(&selection.excluded).cloned().collect();
    if let Some(name) = names.iter().find(|name| is_internal(name)) {
        return Err(Error::Failed(format!(
            "{name} belongs to the source's brokers and is never copied; `chronik migrate promote` brings the groups' offsets"
        )));
    }
    if names.is_empty() {
        let text = "no topic is selected: the source has none that this user may describe, or all are excluded";
        return Err(Error::Failed(text.to_owned()));
    }
    Ok(names)
}

fn refuse_unusable(
    survey: &Survey,
    originals: &BTreeMap<String, Topic>,
    if_absent: IfAbsent,
) -> Result<(), Error> {
    let unknown = (survey.absent.iter()).filter(|name| !originals.contains_key(*name));
    let unknown: Vec<_> = unknown.collect();
    let text = if !unknown.is_empty() {
        format!(
            "not found at the source, or its user may not describe it: {}",
            some_of(unknown)
        )
    } else if !survey.foreign.is_empty() {
        let schemas = match survey.foreign.iter().any(|it| it == registry_topic::TOPIC) {
            true => "; `chronik schema import` copies schemas into a registry that is in use",
            false => "",
        };
        format!(
            "already at the target, and not a copy from this source: {}. Delete it there, or leave it out with --exclude{schemas}",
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
