//! What needs no source: the state of the copies, and a forced promotion.
//!
//! Absent: a promotion that is atomic across partitions. Each ends where its copy was, so a transaction may be
//! committed in one partition and aborted in another.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_client::{Client, ClientError, OffsetSpec};
use chronik_controller::acl::AclOperation::{self, Alter, AlterConfigs, Read};
use chronik_types::IsolationLevel::ReadUncommitted;
use chronik_types::words::some_of;
use chronik_types::{CollectBTree, Offset, Timestamp};

use crate::comparison::{Scope, Uncopied, compare};
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::finding::Finding;
use crate::groups::{self, Groups};
use crate::route::{Bounds, Partition, Side};
use crate::selection::Selection;
use crate::topic_copy::TopicCopy;

/// Where a topic is in its move.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TopicState {
    /// Only the source has it.
    NotCopied,
    /// Its copy takes imports, whether or not a command is running.
    Importing,
    /// A partition of its copy cannot go on.
    Stopped,
    /// Its copy takes writes.
    Promoted,
    /// The source has deleted the topic that the importing copy is from.
    SourceDeleted,
    /// The target's topic of this name is not a copy from the source.
    Conflict,
}

/// One topic of a migration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicStatus {
    /// Its name on both sides.
    pub name: String,
    /// Where it is in its move.
    pub state: TopicState,
    /// At the source, if that is known.
    pub partitions: i32,
    /// The offsets that only the source has; `None` if a leader did not say.
    pub lag: Option<u64>,
    /// The greatest timestamp at the target.
    pub newest: Option<Timestamp>,
    /// See [`Stalest`].
    pub stalest: Option<Stalest>,
}

/// The selected topics, and how the clusters differ.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Status {
    /// By name.
    pub topics: Vec<TopicStatus>,
    /// Blockers first.
    pub findings: Vec<Finding>,
}

/// Of a copy's partitions that have records, the one whose newest record is the oldest. It may have stopped then.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stalest {
    /// Its number.
    pub partition: i32,
    /// Its greatest timestamp.
    pub newest: Timestamp,
}

/// A topic that a forced promotion would open for writes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForcedTopic {
    /// Its name.
    pub name: String,
    /// The id of the cluster that it was copied from.
    pub source: String,
    /// The greatest timestamp.
    pub newest: Option<Timestamp>,
    /// What the source took after its time may be lost.
    pub stalest: Option<Stalest>,
    /// The partitions that have a transaction to abort.
    pub open_partitions: Vec<i32>,
}

/// What a forced promotion is about.
#[derive(Clone, Debug)]
pub struct Forced {
    /// The topics that still import.
    pub topics: Vec<ForcedTopic>,
    /// The topics that were promoted before.
    pub earlier: Vec<String>,
    /// About the selection.
    pub findings: Vec<Finding>,
    copies: Vec<Arc<TopicCopy>>,
}

/// A cluster with copies.
#[derive(Debug)]
pub struct Standby {
    target: Endpoint,
}

impl Standby {
    /// Sends no request yet.
    pub fn new(target: Client) -> Self {
        let target = Endpoint::new(target, Side::Target);
        Self { target }
    }

    /// The selected copies from any cluster. Fails for a named topic that is none.
    async fn copies(&self, selection: &Selection) -> Result<Vec<Arc<TopicCopy>>, Error> {
        let topics = self.target.client.all_topics().await;
        let names = selection.among_copies(&topics.map_err(Error::Target)?);
        let copies = self.target.existing(&names).await?.into_values().flatten();
        let copies = copies.filter(|copy| copy.source_cluster().is_some());
        let copies: BTreeMap<_, _> = copies
            .map(|copy| (copy.name.clone(), Arc::new(copy)))
            .collect_btree();
        let others = selection.named().filter(|name| !copies.contains_key(*name));
        match some_of(others) {
            others if others.is_empty() => Ok(copies.into_values().collect()),
            others => Err(Error::Failed(format!(
                "the target has no copy from another cluster with this name: {others}"
            ))),
        }
    }

    fn findings(&self, selection: &Selection) -> Vec<Finding> {
        selection.findings(self.target.client.cluster().topics.keys())
    }

    /// The greatest timestamp and the stalest partition of each topic that has a record.
    async fn newest(&self, copies: &[Arc<TopicCopy>]) -> BTreeMap<String, (Timestamp, Stalest)> {
        let partitions = Partition::all_of(copies);
        let routes = self.target.routes(&partitions).await;
        let mut newest = BTreeMap::new();
        for (partition, time) in partitions
            .iter()
            .zip(self.target.newest_times(&routes).await)
        {
            if let Some(time) = time.map(Timestamp::from_millis) {
                let own = Stalest {
                    partition: partition.id.get(),
                    newest: time,
                };
                let (greatest, stalest) = newest
                    .entry(partition.topic.name.clone())
                    .or_insert((time, own));
                *greatest = time.max(*greatest);
                *stalest = std::cmp::min_by_key(*stalest, own, |stalest| stalest.newest);
            }
        }
        newest
    }

    /// The selected topics, by name. Without a source these are the copies alone, and have no lag.
    pub async fn status(
        &self,
        selection: &Selection,
        source: Option<Client>,
    ) -> Result<Status, Error> {
        let mut status = Status::default();
        let mut lags = BTreeMap::new();
        let mut stopped = BTreeSet::new();
        let copies = match source.map(|client| Endpoint::new(client, Side::Source)) {
            Some(source) => {
                let compared =
                    Box::pin(compare(&source, &self.target, selection, Scope::ALL)).await?;
                let uncopied = compared.uncopied.into_iter();
                status.topics.extend(uncopied.map(
                    |Uncopied {
                         name,
                         partitions,
                         is_taken,
                     }| TopicStatus {
                        name,
                        state: if is_taken {
                            TopicState::Conflict
                        } else {
                            TopicState::NotCopied
                        },
                        partitions,
                        lag: None,
                        newest: None,
                        stalest: None,
                    },
                ));
                (status.findings, stopped) = (compared.findings, compared.stopped);
                lags = self.lags(&source, &compared.copies).await;
                compared.copies
            }
            None => {
                let copies = self.copies(selection).await?;
                status.findings = self.findings(selection);
                copies
            }
        };
        let newest = self.newest(&copies).await;
        status.topics.extend(copies.iter().map(|copy| {
            TopicStatus {
                name: copy.name.clone(),
                state: match (copy.is_promoted(), lags.is_empty() || copy.is_at_source) {
                    (true, _) => TopicState::Promoted,
                    (false, true) if stopped.contains(&copy.name) => TopicState::Stopped,
                    (false, true) => TopicState::Importing,
                    (false, false) => TopicState::SourceDeleted,
                },
                partitions: copy.partitions,
                lag: lags
                    .get(&copy.name)
                    .copied()
                    .flatten()
                    .filter(|_| !stopped.contains(&copy.name)),
                newest: newest.get(&copy.name).map(|times| times.0),
                stalest: newest.get(&copy.name).map(|times| times.1),
            }
        }));
        status.topics.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(status)
    }

    /// An entry for each copy; one attempt, so that a broker that is down hides only its own topics.
    async fn lags(
        &self,
        source: &Endpoint,
        copies: &[Arc<TopicCopy>],
    ) -> BTreeMap<String, Option<u64>> {
        let partitions = Partition::all_of(copies);
        let target = &self.target;
        let routes = target.routes(&partitions).await;
        let copied = target
            .offsets(&routes, OffsetSpec::Latest, ReadUncommitted)
            .await;
        let routes = source.routes(&partitions).await;
        let starts = source
            .offsets(&routes, OffsetSpec::Earliest, ReadUncommitted)
            .await;
        let ends = source
            .offsets(&routes, OffsetSpec::Latest, ReadUncommitted)
            .await;
        let mut lags = BTreeMap::new();
        for (at, Partition { topic, id }) in partitions.iter().enumerate() {
            let lag = || {
                let copied = match (topic.is_promoted(), id.get() < topic.target_partitions) {
                    (true, _) => topic.promoted_end(id.get())?,
                    (false, true) => *copied[at].as_ref().ok()?,
                    (false, false) => 0,
                };
                let (start, end) = starts[at].as_ref().ok().zip(ends[at].as_ref().ok())?;
                Some(u64::try_from(end - copied.max(*start)).unwrap_or(0))
            };
            let sum = lags.entry(topic.name.clone()).or_insert(Some(0));
            *sum = sum.zip(lag()).map(|(sum, lag)| sum + lag);
        }
        lags
    }

    /// Changes nothing.
    pub async fn plan_force(&self, selection: &Selection) -> Result<Forced, Error> {
        let copies = self.copies(selection).await?;
        let findings = self.findings(selection);
        if copies.is_empty() {
            let text = "no topic is selected: the target has no such copy from another cluster";
            return Err(Error::Failed(text.to_owned()));
        }
        let (earlier, pending): (Vec<_>, Vec<_>) =
            copies.iter().cloned().partition(|copy| copy.is_promoted());
        let all_bounds = self.target.bounds(&Partition::all_of(&pending)).await?;
        let mut bounds = all_bounds.iter();
        let newest = self.newest(&pending).await;
        let topics = pending.iter().map(|copy| {
            let partitions = (0..copy.partitions).zip(bounds.by_ref());
            let open = partitions.filter(|(_, bounds)| bounds.stable < bounds.end);
            ForcedTopic {
                name: copy.name.clone(),
                source: copy.source_cluster().unwrap_or_default().to_owned(),
                newest: newest.get(&copy.name).map(|times| times.0),
                stalest: newest.get(&copy.name).map(|times| times.1),
                open_partitions: open.map(|(id, _)| id).collect(),
            }
        });
        let topics: Vec<_> = topics.collect();
        self.check_rights(&topics).await?;
        self.check_group_rights(&Partition::all_of(&pending), &all_bounds)
            .await?;
        Ok(Forced {
            topics,
            findings,
            earlier: earlier.iter().map(|copy| copy.name.clone()).collect(),
            copies,
        })
    }

    /// Before anything is promoted, because that cannot be undone.
    async fn check_rights(&self, topics: &[ForcedTopic]) -> Result<(), Error> {
        let client = &self.target.client;
        let refuse = |right: &str| {
            Err(Error::Failed(format!(
                "nothing was promoted: the target's user lacks {right}"
            )))
        };
        if client
            .cluster_rights()
            .await
            .map_err(Error::Target)?
            .lacks(Alter.code())
        {
            return refuse("Alter on the cluster");
        }
        let names: Vec<_> = topics.iter().map(|copy| copy.name.clone()).collect();
        let rights = client.topic_rights(&names).await.map_err(Error::Target)?;
        for topic in topics {
            let lacks = |operation: AclOperation| {
                rights
                    .get(&topic.name)
                    .is_some_and(|rights| rights.lacks(operation.code()))
            };
            if lacks(AlterConfigs) {
                return refuse(&format!("AlterConfigs on {}", topic.name));
            } else if lacks(Read) && !topic.open_partitions.is_empty() {
                return refuse(&format!("Read on {}", topic.name));
            }
        }
        Ok(())
    }

    async fn check_group_rights(
        &self,
        partitions: &[Partition],
        bounds: &[Bounds],
    ) -> Result<(), Error> {
        for name in self
            .beyond_ends(partitions, bounds)
            .await
            .map_err(Error::Target)?
            .commits
            .keys()
        {
            if !self
                .target
                .client
                .may_read_group(name)
                .await
                .map_err(Error::Target)?
            {
                return Err(Error::Failed(format!(
                    "nothing was promoted: the target's user lacks Read on the group {name}"
                )));
            }
        }
        Ok(())
    }

    /// Promotes the topics as they are now, aborts the transactions that the copy has left open, and moves groups
    /// back to the topics' ends.
    pub async fn force(&self, forced: &Forced) -> Result<(), Error> {
        // The confirmation may have taken long.
        let names = forced.copies.iter().map(|copy| copy.name.clone());
        let copies = self.copies(&Selection::of(names)).await?;
        let mut pending = copies.clone();
        pending.retain(|copy| !copy.is_promoted());
        let bounds = self.target.bounds(&Partition::all_of(&pending)).await?;
        self.target.promote(&pending, &bounds).await?;
        let partitions = Partition::all_of(&copies);
        let finished = async {
            self.target.await_promotion(&partitions).await?;
            let bounds = self.target.bounds(&partitions).await?;
            self.target.abort_imported_transactions(&partitions).await?;
            Ok::<_, Error>(bounds)
        };
        let bounds = finished.await.map_err(|error| {
            Error::Failed(format!(
                "the topics are promoted, but their open transactions may not be aborted ({error}); run the command again"
            ))
        })?;
        let limited = self.limit_offsets(&partitions, &bounds).await;
        limited.map_err(|error| {
            Error::Failed(format!(
                "the topics are promoted, but groups may have offsets beyond their ends (target: {error}); run the command again"
            ))
        })
    }

    /// A group may have read records at the source that were not copied. It would skip the new ones that get
    /// their offsets.
    async fn limit_offsets(
        &self,
        partitions: &[Partition],
        bounds: &[Bounds],
    ) -> Result<(), ClientError> {
        let client = &self.target.client;
        let mut groups = self.beyond_ends(partitions, bounds).await?;
        for name in &groups.shares {
            if let Some(starts) = groups.commits.remove(name) {
                groups::set_start_offsets(client, name, &starts).await?;
            }
        }
        groups::commit(client, groups.commits).await
    }

    /// The idle groups that have offsets beyond these ends, with the ends in their place.
    async fn beyond_ends(
        &self,
        partitions: &[Partition],
        bounds: &[Bounds],
    ) -> Result<Groups, ClientError> {
        let ends = partitions.iter().zip(bounds);
        let ends = ends.map(|(partition, bounds)| {
            (
                (partition.topic.name.clone(), partition.id),
                Offset::new(bounds.end),
            )
        });
        let client = &self.target.client;
        let ends = ends.collect_btree::<BTreeMap<_, _>>();
        let topics: BTreeSet<_> = ends.keys().map(|(topic, _)| topic.as_str()).collect_btree();
        let mut retry = client.retry();
        let mut groups = loop {
            match Groups::read(client, &topics).await {
                Ok(groups) => break groups,
                Err(error) => retry.again(error).await?,
            }
        };
        groups.commits.retain(|name, commits| {
            commits.retain(|place, commit| {
                let end = ends.get(place).copied().unwrap_or(commit.offset);
                std::mem::replace(&mut commit.offset, end) > end
            });
            !commits.is_empty() && !groups.with_members.contains(name)
        });
        Ok(groups)
    }
}
