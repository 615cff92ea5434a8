//! Estimates the time and disk space for a migration, and reports what would block it or be left behind.
//!
//! Invariant: neither cluster is changed. A missing permission is reported as a finding and does not abort the plan.

mod features;
mod rights;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chronik_client::{Client, ClientError, Connection, OffsetSpec, Topic};
use chronik_controller::registry_topic::is_true;
use chronik_controller::{registry_topic, tiering};
use chronik_protocol::{BatchError, BatchIter};
use chronik_types::CollectBTree;
use chronik_types::IsolationLevel::ReadUncommitted;
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::brokers;
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::finding::Finding;
use crate::requests::{self, FetchLimits};
use crate::route::{Fault, Partition, Results, Route, Side};
use crate::selection::Selection;
use crate::target::{in_requests, new_topics};
use crate::topic_copy::{TopicCopy, count};
use crate::topics::{Defaults, Survey, replication_factor};

/// The percentage of the target's free disk space that should remain free after the topics are copied.
const SPARE_PERCENT: u64 = 20;
/// The number of concurrent fetches per broker when checking message formats.
const FORMAT_READS_AT_ONCE: usize = 32;

/// The options of the copy that is planned.
#[derive(Clone, Copy, Debug)]
pub struct PlanOptions {
    /// The replication factor for topics that have no copy yet.
    pub replication_factor: Option<i16>,
    /// The copy rate in bytes per second, which is used to estimate the duration.
    pub rate: u64,
}

/// One topic of the source.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicPlan {
    /// The topic's name.
    pub name: String,
    /// The number of partitions.
    pub partitions: i32,
    /// The replication factor that the topic's copy has or would get.
    pub replicas: i16,
    /// The size of one replica of the topic, if the source reports it.
    pub bytes: Option<u64>,
    /// How many of these bytes the target already has.
    pub copied_bytes: u64,
}

/// The result of [`plan`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MovePlan {
    /// The topics, sorted by name.
    pub topics: Vec<TopicPlan>,
    /// The bytes that remain to be copied, for the topics whose size is known.
    pub bytes: u64,
    /// The disk space that `bytes` takes with all replicas.
    pub disk_bytes: u64,
    /// The free disk space of all the target's nodes together.
    pub free_bytes: Option<u64>,
    /// The time needed to copy `bytes` at the given rate.
    pub time: Duration,
    /// The findings, with the blockers first.
    pub findings: Vec<Finding>,
}

struct Planner {
    source: Endpoint,
    target: Option<Endpoint>,
    findings: Vec<Finding>,
}

/// Plans a migration. Without a target, only the source is checked.
pub async fn plan(
    source: Client,
    target: Option<Client>,
    selection: &Selection,
    options: PlanOptions,
) -> Result<MovePlan, Error> {
    let mut planner = Planner {
        source: Endpoint::new(source, Side::Source),
        target: target.map(|client| Endpoint::new(client, Side::Target)),
        findings: Vec::new(),
    };
    let mut plan = Box::pin(planner.plan(selection, options)).await?;
    plan.findings = planner.findings;
    plan.findings.sort_by_key(|finding| !finding.is_blocker);
    Ok(plan)
}

impl Planner {
    fn add(
        &mut self,
        kind: &'static str,
        is_blocker: bool,
        text: impl Into<String>,
        names: Vec<String>,
    ) {
        self.findings.push(Finding {
            kind,
            is_blocker,
            text: text.into(),
            names,
        });
    }

    /// Adds a blocker, unless `names` is empty.
    fn block(&mut self, kind: &'static str, text: &str, names: Vec<String>) {
        if !names.is_empty() {
            self.add(kind, true, text, names);
        }
    }

    /// Adds a note, unless `names` is empty.
    fn note(&mut self, kind: &'static str, text: &str, names: Vec<String>) {
        if !names.is_empty() {
            self.add(kind, false, text, names);
        }
    }

    async fn plan(
        &mut self,
        selection: &Selection,
        options: PlanOptions,
    ) -> Result<MovePlan, Error> {
        let originals = self
            .source
            .client
            .all_topics()
            .await
            .map_err(Error::Source)?;
        let cluster = self.source.source_id().await?;
        let (names, unknown): (Vec<_>, _) = selection
            .select(&originals)?
            .into_iter()
            .partition(|name| originals.contains_key(name));
        self.block(
            "topics",
            "not found at the source, or its user may not describe it",
            unknown,
        );
        if let Some(target) = &self.target {
            target.check_target(&cluster).await?;
        }
        self.findings
            .extend(self.source.check_selection(selection, &originals).await?);
        let usable = self.check_rights(&names).await?;
        let survey = match &self.target {
            Some(target) => target.survey(&cluster, &usable, &originals).await?,
            None => Survey {
                absent: usable.clone(),
                ..Survey::default()
            },
        };
        let replicas = self
            .check_creation(&cluster, &originals, &survey, options)
            .await?;
        self.check_formats(&usable, &originals).await;
        self.check_hanging_transactions(&usable).await;
        self.findings
            .extend(self.source.hidden_transactions().await?);
        self.check_features(&names).await;
        let settings = brokers::findings(&self.source, self.target.as_ref()).await;
        self.findings.extend(settings);
        Ok(self
            .sizes(&names, &originals, &survey, &replicas, options)
            .await)
    }

    /// Checks that the target would create the missing topics, and returns their replication factors.
    async fn check_creation(
        &mut self,
        cluster: &str,
        originals: &BTreeMap<String, Topic>,
        survey: &Survey,
        options: PlanOptions,
    ) -> Result<BTreeMap<String, i16>, Error> {
        let (schemas, foreign) = survey
            .foreign
            .iter()
            .cloned()
            .partition(|name| name == registry_topic::TOPIC);
        self.block(
            "topics",
            "already at the target, and not a copy from this source; delete it there, or pass \
                              --exclude",
            foreign,
        );
        self.block("topics", "the target's schema registry is in use; copy the schemas with `chronik schema import`, \
                              and pass --exclude", schemas);
        let mut defaults = Defaults {
            replicas: 1,
            brokers: i16::MAX,
            configs: BTreeMap::new(),
            can_tier: false,
        };
        if let Some((target, name)) = self.target.as_ref().zip(survey.absent.first())
            // An error is ignored here, because the validation below reports it for each topic.
            && let Ok(found) = target.defaults(name).await
        {
            defaults = found;
        }
        let copies = self.source.new_copies(
            cluster,
            originals,
            &survey.absent,
            &defaults,
            options.replication_factor,
        );
        let copies = copies.await?;
        let untiered = copies.iter().filter(|copy| copy.settings.drops_tiering);
        let untiered: Vec<_> = untiered.map(|copy| copy.name.clone()).collect();
        if !untiered.is_empty() {
            let text = "tiered at the source: the copy keeps all records on its disks, but the sizes count only the \
                        source's local ones";
            self.note("disk", text, untiered);
        }
        let (topics, remarks) = new_topics(copies);
        let is_tiered =
            |(name, value): &(String, String)| name == tiering::ENABLED && is_true(value);
        let tiered = topics
            .iter()
            .filter(|topic| topic.configs.iter().any(is_tiered));
        let tiered: Vec<_> = tiered.map(|topic| topic.name.clone()).collect();
        if !tiered.is_empty() {
            let text = "tiered on both sides: all records are copied and uploaded again, but the sizes and the time \
                        count only the source's local ones";
            self.note("disk", text, tiered);
        }
        for (remark, names) in remarks {
            self.note("settings", &remark, names);
        }
        let mut refusals = BTreeMap::<String, Vec<String>>::new();
        for (target, topics) in self
            .target
            .iter()
            .flat_map(|target| in_requests(&topics).map(move |run| (target, run)))
        {
            for (name, error) in target
                .client
                .validate_topics(topics)
                .await
                .map_err(Error::Target)?
            {
                refusals.entry(error.to_string()).or_default().push(name);
            }
        }
        for (error, names) in refusals {
            self.block(
                "topics",
                &format!("the target would not create it ({error})"),
                names,
            );
        }
        let replicas = topics
            .into_iter()
            .map(|topic| (topic.name, topic.replication_factor.unwrap_or(1)));
        Ok(replicas.collect_btree())
    }

    /// Reports hanging transactions, because a promotion would wait for them for ever.
    async fn check_hanging_transactions(&mut self, names: &[String]) {
        let is_selected = |topic: &String| names.binary_search(topic).is_ok();
        let found = match self.source.client.open_transactions(None).await {
            Ok(found) => found,
            Err(error) => {
                return self.add(
                    "topics",
                    false,
                    format!("hanging transactions were not looked for ({error})"),
                    Vec::new(),
                );
            }
        };
        let hanging = found
            .open
            .iter()
            .filter(|open| open.hanging.is_some() && is_selected(&open.topic));
        let hanging = hanging.map(|open| {
            format!(
                "--topic {} --partition {} --start-offset {}",
                open.topic, open.partition, open.start_offset
            )
        });
        self.block(
            "topics",
            "a hanging transaction would keep the promotion waiting; end each with \
                              `kafka-transactions.sh abort`",
            hanging.collect(),
        );
        let unchecked = found
            .unchecked
            .iter()
            .filter(|(topic, _)| is_selected(topic));
        let text = format!(
            "hanging transactions were not looked for ({})",
            found.unchecked_reason.unwrap_or_default()
        );
        self.note(
            "topics",
            &text,
            unchecked
                .map(|(topic, id)| format!("{topic}-{id}"))
                .collect(),
        );
    }

    /// Checks for message formats 0 and 1 by reading the oldest batch of each partition.
    async fn check_formats(&mut self, names: &[String], originals: &BTreeMap<String, Topic>) {
        let topics = names
            .iter()
            .map(|name| Arc::new(TopicCopy::of_source(name, &originals[name])));
        let partitions = Partition::all_of(&topics.collect::<Vec<_>>());
        let routes = self.source.routes(&partitions).await;
        let starts = self
            .source
            .offsets(&routes, OffsetSpec::Earliest, ReadUncommitted)
            .await;
        let requested = routes
            .into_iter()
            .zip(starts)
            .map(|(route, start)| Ok((route?, start?)));
        let results = self
            .source
            .request_from_leaders(requested.collect(), have_old_format)
            .await;
        let mut old = Vec::new();
        let mut unread = BTreeMap::<String, Vec<String>>::new();
        for (name, result) in partitions
            .iter()
            .map(|partition| &partition.topic.name)
            .zip(results)
        {
            match result {
                Ok(is_old) => old.extend(is_old.then(|| name.clone())),
                Err(fault) => unread
                    .entry(fault.to_string())
                    .or_default()
                    .push(name.clone()),
            }
        }
        old.dedup();
        unread.values_mut().for_each(Vec::dedup);
        self.block(
            "topics",
            "has message format 0 or 1, from before Kafka 0.11; wait for retention, or pass \
                              --exclude and use MirrorMaker 2",
            old,
        );
        for (fault, names) in unread {
            self.note("topics", &format!("could not be read ({fault})"), names);
        }
    }

    async fn sizes(
        &mut self,
        names: &[String],
        originals: &BTreeMap<String, Topic>,
        survey: &Survey,
        replicas: &BTreeMap<String, i16>,
        options: PlanOptions,
    ) -> MovePlan {
        let sizes = self.source.client.topic_sizes(originals).await;
        let mut plan = MovePlan::default();
        let mut copies = BTreeMap::new();
        let mut copied = BTreeMap::new();
        if let Some(target) = &self.target {
            let names: BTreeSet<_> = survey.copies.iter().map(|copy| &copy.name).collect_btree();
            copies = target.client.all_topics().await.unwrap_or_default();
            copies.retain(|name, _| names.contains(name));
            copied = target.client.topic_sizes(&copies).await;
            plan.free_bytes = free_bytes(&target.client).await;
        }
        for name in names {
            let original = &originals[name];
            let copy = copies.get(name);
            let replicas = replicas.get(name).copied();
            let topic = TopicPlan {
                name: name.clone(),
                partitions: count(original),
                replicas: replicas.unwrap_or_else(|| replication_factor(copy.unwrap_or(original))),
                bytes: sizes.get(name).copied(),
                copied_bytes: copied.get(name).copied().unwrap_or(0),
            };
            let rest = topic.bytes.unwrap_or(0).saturating_sub(topic.copied_bytes);
            plan.bytes += rest;
            plan.disk_bytes += rest * u64::from(topic.replicas.unsigned_abs());
            plan.topics.push(topic);
        }
        plan.time = Duration::from_secs(plan.bytes.div_ceil(options.rate.max(1)));
        let unknown = names.iter().filter(|name| !sizes.contains_key(*name));
        self.note("disk", "the size is unknown, because a leader is down or the source's user lacks Describe on the \
                           cluster", unknown.cloned().collect());
        match plan.free_bytes {
            Some(free) if plan.disk_bytes > free => {
                self.add(
                    "disk",
                    true,
                    "the copies do not fit on the target's disks",
                    Vec::new(),
                );
            }
            Some(free) if plan.disk_bytes > free / 100 * (100 - SPARE_PERCENT) => {
                let text = format!(
                    "the copies would leave less than {SPARE_PERCENT} % of the target's free space"
                );
                self.add("disk", false, text, Vec::new());
            }
            _ => {}
        }
        plan
    }
}

async fn free_bytes(client: &Client) -> Option<u64> {
    let mut free = 0;
    for broker in client.cluster().brokers.values() {
        free += client.node_disk(&broker.addr).await.ok()??.usable;
    }
    Some(free)
}

/// Returns whether each partition's oldest batch has an old message format. Sends one Fetch per partition, because only
/// the first partition of a response gets a batch that exceeds the size limit.
async fn have_old_format(
    connection: Connection,
    wanted: Vec<(Route, i64)>,
) -> Result<Results<bool>, ClientError> {
    let limits = FetchLimits {
        bytes: 1,
        wait: Duration::ZERO,
        isolation: ReadUncommitted,
    };
    let connection = &connection;
    let reads = stream::iter(wanted).map(|wanted| async move {
        let data = requests::fetch(connection, &[wanted], limits)
            .await?
            .swap_remove(0);
        let is_old = data.map(|data| {
            let records = data.and_then(|data| data.records).unwrap_or_default();
            matches!(
                BatchIter::new(&records).next(),
                Some(Err(BatchError::OldMagic(_)))
            )
        });
        Ok(is_old.map_err(|error| Fault::of(Side::Source, &error)))
    });
    reads.buffered(FORMAT_READS_AT_ONCE).try_collect().await
}
