//! The steps at the target that a migration and a restore share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_client::{ConfigChange, NewTopic};
use chronik_controller::topic_import::{self, Promotion};
use chronik_types::words::some_of;
use chronik_types::{ChronikVersion, CollectBTree, ErrorCode};
use chronik_variants::BrokenVariant;

use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::requests;
use crate::route::{Bounds, Fault, Partition, without_arguments};
use crate::settings::Translated;
use crate::topic_copy::{TOPICS_PER_REQUEST, TopicCopy};

/// The maximum number of partitions to create in one request. A controller accepts at most 10,000 metadata records per
/// request, and each topic, partition and setting takes one record.
const PARTITIONS_PER_REQUEST: i32 = 4_000;

/// A topic to create for an import.
pub(crate) struct NewCopy {
    pub(crate) name: String,
    /// The value of `chronik.import.source`.
    pub(crate) identity: String,
    pub(crate) partitions: i32,
    pub(crate) replicas: i16,
    /// The original's replication factor.
    pub(crate) original_replicas: i16,
    pub(crate) settings: Translated,
}

impl Endpoint {
    /// Creates the copies, and returns messages that describe how they differ from their originals. A topic is created
    /// with at most `PARTITIONS_PER_REQUEST` partitions, and [`Self::add_partitions`] adds the rest.
    pub(crate) async fn create(&self, copies: Vec<NewCopy>) -> Result<Vec<String>, Error> {
        let (topics, remarks) = new_topics(copies);
        for topics in in_requests(&topics) {
            let created = self.client.create_missing_topics(topics).await;
            created.map_err(Error::Target)?;
        }
        let sentence = |(remark, names)| format!("{remark}: {}", some_of(names));
        Ok(remarks.into_iter().map(sentence).collect())
    }

    pub(crate) async fn add_partitions(&self, copy: &mut TopicCopy) -> Result<(), Error> {
        while copy.target_partitions < copy.partitions {
            let step = copy
                .target_partitions
                .saturating_add(PARTITIONS_PER_REQUEST);
            let count = step.min(copy.partitions);
            match (self.client.create_partitions(&copy.name, count)).await {
                Ok(()) => {}
                // The topic already has that many partitions, because an earlier attempt or another command has added
                // them.
                Err(error) if error.code() == Some(ErrorCode::InvalidPartitions) => {}
                Err(error) => return Err(Error::Target(error)),
            }
            copy.target_partitions = count;
        }
        Ok(())
    }

    /// Promotes the topics by replacing `chronik.import.source` with `chronik.import.promoted`. With `is_recovery`, the
    /// original may have had more records, so the topics are marked with [`topic_import::RECOVERED`].
    pub(crate) async fn promote(
        &self,
        topics: &[Arc<TopicCopy>],
        bounds: &[Bounds],
        is_recovery: bool,
    ) -> Result<(), Error> {
        let now = self.clock.wall().as_millis().to_string();
        let is_marked = is_recovery && !topics.is_empty() && self.marks_recoveries().await?;
        let mut ends = bounds.iter().map(|bounds| bounds.end);
        let changes = topics.iter().map(|topic| {
            let count = usize::try_from(topic.partitions).unwrap_or(0);
            let ends: Vec<_> = ends.by_ref().take(count).collect();
            let recovered = format!("{now};{}", ends.iter().max().unwrap_or(&0));
            let promotion = Promotion {
                source: topic.identity.clone(),
                ends: Some(ends),
            };
            let mut changes = vec![
                ConfigChange::Delete(topic_import::SOURCE.to_owned()),
                ConfigChange::Set(topic_import::PROMOTED.to_owned(), promotion.encode()),
            ];
            changes.extend(
                is_marked.then(|| ConfigChange::Set(topic_import::RECOVERED.to_owned(), recovered)),
            );
            (topic.name.clone(), changes)
        });
        for changes in changes.collect::<Vec<_>>().chunks(TOPICS_PER_REQUEST) {
            let altered = self.client.alter_topics(changes).await;
            altered.map_err(|error| {
                Error::Failed(format!(
                    "some of the topics may be promoted (target: {error}); run the command again"
                ))
            })?;
        }
        Ok(())
    }

    /// Whether the target's feature level has [`topic_import::RECOVERED`].
    pub(crate) async fn marks_recoveries(&self) -> Result<bool, Error> {
        let level = self.client.finalised_level(ChronikVersion::NAME).await;
        Ok(level.map_err(Error::Target)? >= ChronikVersion::SafeDefaults as i16)
    }

    /// Returns once every leader rejects imports, which means that it accepts writes.
    pub(crate) async fn await_promotion(&self, partitions: &[Partition]) -> Result<(), Error> {
        let mut partitions = partitions.to_vec();
        partitions.retain(|partition| partition.id.get() < partition.topic.target_partitions);
        let attempt = || async {
            let routes = without_arguments(&self.routes(&partitions).await);
            let probed = self.request_from_leaders(routes, requests::probe).await;
            let results = probed.into_iter().map(|probed| match probed {
                Err(Fault::Promoted) => Ok(()),
                Err(fault) => Err(fault),
                Ok(_) => Err(Fault::Transient("its leader still imports".to_owned())),
            });
            results.collect()
        };
        self.until_all_succeed(&partitions, attempt).await.map(drop)
    }

    /// Aborts the imported transactions that have no marker, because no coordinator would ever end them.
    pub(crate) async fn abort_imported_transactions(
        &self,
        partitions: &[Partition],
    ) -> Result<(), Error> {
        let mut partitions = partitions.to_vec();
        partitions.retain(|partition| partition.id.get() < partition.topic.target_partitions);
        let bounds = self.bounds(&partitions).await?;
        let open = partitions
            .iter()
            .zip(bounds)
            .filter(|(_, bounds)| bounds.stable < bounds.end);
        let open: BTreeSet<_> = open
            .map(|(partition, _)| (partition.topic.name.clone(), partition.id))
            .collect_btree();
        if open.is_empty() || BrokenVariant::ForcedPromotionKeepsTransactions.is_active() {
            return Ok(());
        }
        let client = &self.client;
        let described = client
            .describe_producers(&open)
            .await
            .map_err(Error::Target)?;
        let open = described
            .values()
            .flatten()
            .filter(|producer| producer.transaction_start.is_some());
        let ids = open
            .map(|producer| producer.identity.id)
            .filter(|id| id.is_imported());
        self.forget_outcomes(ids.collect()).await?;
        for ((topic, id), producers) in described {
            for producer in producers {
                if producer.transaction_start.is_some() && producer.identity.id.is_imported() {
                    let epoch = producer.coordinator_epoch;
                    let aborted = client.write_abort_marker(&topic, id, producer.identity, epoch);
                    aborted.await.map_err(Error::Target)?;
                }
            }
        }
        Ok(())
    }

    /// Returns the topics among `names` that accept imports.
    pub(crate) async fn importing(&self, names: &[String]) -> Result<BTreeSet<String>, Error> {
        let mut importing = BTreeSet::new();
        for names in names.chunks(TOPICS_PER_REQUEST) {
            let configs = self
                .client
                .configs_of_topics(names, Some(&[topic_import::SOURCE]));
            for (name, configs) in names.iter().zip(configs.await.map_err(Error::Target)?) {
                importing.extend(
                    configs
                        .iter()
                        .any(|entry| entry.value.is_some())
                        .then(|| name.clone()),
                );
            }
        }
        Ok(importing)
    }
}

/// Builds the topics for CreateTopics. Also returns how they differ from their originals, as a map from a description
/// of each difference to the names of the affected topics.
pub(crate) fn new_topics(copies: Vec<NewCopy>) -> (Vec<NewTopic>, BTreeMap<String, Vec<String>>) {
    let mut topics = Vec::new();
    let mut remarks = BTreeMap::<String, Vec<String>>::new();
    for copy in copies {
        let replicas = copy.replicas;
        let had = copy.original_replicas;
        let mut settings = copy.settings;
        if replicas != had {
            let remark = format!("the replication factor is {replicas} instead of {had}");
            settings.remarks.push(remark);
        }
        for remark in settings.remarks {
            remarks.entry(remark).or_default().push(copy.name.clone());
        }
        let source = topic_import::SOURCE.to_owned();
        settings.configs.insert(source, copy.identity);
        topics.push(NewTopic {
            name: copy.name,
            partitions: Some(copy.partitions.min(PARTITIONS_PER_REQUEST)),
            replication_factor: Some(replicas),
            configs: settings.configs.into_iter().collect(),
        });
    }
    (topics, remarks)
}

/// Splits the topics into groups that each fit into one CreateTopics request.
pub(crate) fn in_requests(topics: &[NewTopic]) -> impl Iterator<Item = &[NewTopic]> {
    let records = |topic: &NewTopic| {
        let configs = i32::try_from(topic.configs.len()).unwrap_or(0);
        1 + topic.partitions.unwrap_or(1) + configs
    };
    let mut rest = topics;
    std::iter::from_fn(move || {
        let mut total = 0;
        let fitting = rest.iter().take_while(|topic| {
            let is_open = total < PARTITIONS_PER_REQUEST;
            total += records(topic);
            is_open
        });
        let (run, later) = rest.split_at(fitting.count());
        rest = later;
        (!run.is_empty()).then_some(run)
    })
}
