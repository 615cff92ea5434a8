//! Operations that work without the source: the status of the copies, and a forced promotion.
//!
//! Out of scope: a promotion that is atomic across partitions. Each partition ends at the last offset that was copied,
//! so a transaction may be committed in one partition and aborted in another.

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

/// The migration state of a topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TopicState {
    /// Only the source has the topic.
    NotCopied,
    /// The copy accepts imports, whether or not a command is running.
    Importing,
    /// A partition of the copy cannot continue.
    Stopped,
    /// The copy accepts writes.
    Promoted,
    /// The copy still accepts imports, but the source has deleted the original.
    SourceDeleted,
    /// The target's topic of this name is not a copy from the source.
    Conflict,
}

/// One topic of a migration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicStatus {
    /// The topic's name, which is the same on both sides.
    pub name: String,
    /// The topic's migration state.
    pub state: TopicState,
    /// The partition count, taken from the source if that is available.
    pub partitions: i32,
    /// The number of offsets that only the source has. `None` if a leader did not report its offsets.
    pub lag: Option<u64>,
    /// The greatest timestamp at the target.
    pub newest: Option<Timestamp>,
    /// The partition whose newest record is the oldest. See [`Stalest`].
    pub stalest: Option<Stalest>,
}

/// The selected topics, and how the clusters differ.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Status {
    /// The topics, sorted by name.
    pub topics: Vec<TopicStatus>,
    /// The findings, with the blockers first.
    pub findings: Vec<Finding>,
}

/// The stalest partition of a copied topic: among the non-empty partitions, the one whose newest record is the oldest.
/// Copying may have stopped at that record's time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stalest {
    /// The partition's index.
    pub partition: i32,
    /// The partition's greatest timestamp.
    pub newest: Timestamp,
}

/// A topic that a forced promotion would open for writes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForcedTopic {
    /// The topic's name.
    pub name: String,
    /// The id of the cluster that the topic was copied from.
    pub source: String,
    /// The greatest timestamp in the topic.
    pub newest: Option<Timestamp>,
    /// The stalest partition. Records that the source accepted after its newest timestamp may be lost.
    pub stalest: Option<Stalest>,
    /// The partitions that have a transaction to abort.
    pub open_partitions: Vec<i32>,
}

/// The plan for a forced promotion.
#[derive(Clone, Debug)]
pub struct Forced {
    /// The topics that are still importing.
    pub topics: Vec<ForcedTopic>,
    /// The topics that were promoted before.
    pub earlier: Vec<String>,
    /// The findings about the selection.
    pub findings: Vec<Finding>,
    copies: Vec<Arc<TopicCopy>>,
}

/// A cluster that holds copies of another cluster's topics.
#[derive(Debug)]
pub struct Standby {
    target: Endpoint,
}

impl Standby {
    /// Creates the handle without sending any request.
    pub fn new(target: Client) -> Self {
        let target = Endpoint::new(target, Side::Target);
        Self { target }
    }

    /// Returns the selected copies, regardless of their source cluster. Fails if a named topic is not a copy.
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

    /// Returns the status of the selected topics, sorted by name. Without a source, only the copies are listed, and
    /// their lag is unknown.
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
                status.findings = compared.findings;
                stopped = compared.stopped;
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

    /// Returns the lag of each copy. Requests are not retried, so that a broker that is down affects only its own
    /// topics.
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

    /// Plans a forced promotion. Changes nothing.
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

    /// Checks the user's permissions before anything is promoted, because a promotion cannot be undone.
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

    /// Promotes the topics in their current state, aborts the transactions that the copy has left open, and rewinds
    /// group offsets that lie beyond the log end offsets.
    pub async fn force(&self, forced: &Forced) -> Result<(), Error> {
        // Read the topics' state again, because it may have changed while the operator was confirming the plan.
        let names = forced.copies.iter().map(|copy| copy.name.clone());
        let copies = self.copies(&Selection::of(names)).await?;
        let mut pending = copies.clone();
        pending.retain(|copy| !copy.is_promoted());
        let bounds = self.target.bounds(&Partition::all_of(&pending)).await?;
        self.target.promote(&pending, &bounds, true).await?;
        let partitions = Partition::all_of(&copies);
        let finished = async {
            self.target.await_promotion(&partitions).await?;
            let bounds = self.target.bounds(&partitions).await?;
            self.target.abort_imported_transactions(&partitions).await?;
            Ok::<_, Error>(bounds)
        };
        let bounds = finished.await.map_err(|error| {
            Error::Failed(format!(
                "the topics are promoted, but their open transactions may not be aborted ({error}); run the \
                 command again"
            ))
        })?;
        let limited = self.limit_offsets(&partitions, &bounds).await;
        limited.map_err(|error| {
            Error::Failed(format!(
                "the topics are promoted, but groups may have offsets beyond their ends (target: {error}); run the \
                 command again"
            ))
        })
    }

    /// Rewinds group offsets to the log end offsets. A group may have consumed records at the source that were never
    /// copied, and would otherwise skip the new records that reuse those offsets.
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

    /// Returns the groups that have no members and have offsets beyond these log end offsets. Each such offset is
    /// replaced with the log end offset.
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
            commits.retain(|partition_key, commit| {
                let end = ends.get(partition_key).copied().unwrap_or(commit.offset);
                std::mem::replace(&mut commit.offset, end) > end
            });
            !commits.is_empty() && !groups.with_members.contains(name)
        });
        Ok(groups)
    }
}
