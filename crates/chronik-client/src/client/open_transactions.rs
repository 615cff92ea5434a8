//! Finds the open transactions of partitions, and identifies which are hanging. A transaction is hanging if no
//! coordinator will ever end it.
//!
//! ```text
//! DescribeProducers ─► ListTransactions, DescribeTransactions ─► DescribeProducers again
//! ```
//! A coordinator adds a partition to a transaction before the first record is written. The partition stays in the
//! transaction until the marker has been written. Suppose that both DescribeProducers responses show a transaction as
//! open at the same offset. A coordinator must then report that transaction between the two responses. If no
//! coordinator does, the transaction is hanging, whatever its age. A transaction is never reported as hanging while a
//! coordinator is unavailable.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use chronik_io::task::BoxFuture;
use chronik_protocol::generated::MetadataRequest;
use chronik_types::{
    CollectBTree, ErrorCode, Offset, PartitionId, ProducerId, TRANSACTION_STATE, Timestamp,
};

use super::producers::Wanted;
use super::{ActiveProducer, Client, DescribedTransaction, IfMissing, TransactionFilter};
use crate::{ClientError, Cluster};

/// How long each step waits for a node, so that an unreachable node does not block the results of the others.
const STEP_TIME_MAX: Duration = Duration::from_secs(5);

/// The result of a search for open transactions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct OpenTransactions {
    /// The open transactions, sorted by topic, partition and start offset.
    pub open: Vec<OpenTransaction>,
    /// The partitions that could not be checked, and so may have a hanging transaction. Either their leader could not
    /// be queried, or their open transactions could not be compared with the coordinators' state.
    pub unchecked: Vec<(String, PartitionId)>,
    /// Why the first partition was left unchecked.
    pub unchecked_reason: Option<String>,
}

/// A transaction that has records in a partition, and no marker yet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OpenTransaction {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: PartitionId,
    /// The transaction's producer, as the partition's leader describes it.
    pub producer: ActiveProducer,
    /// The offset of the transaction's first record.
    pub start_offset: Offset,
    /// Whether this is the partition's earliest open transaction, at which `read_committed` consumers stop.
    pub holds_last_stable_offset: bool,
    /// The transactional id that the producer id belongs to.
    pub transactional_id: Option<String>,
    /// When the transaction started, if a coordinator manages it.
    pub started: Option<Timestamp>,
    /// The reason why no coordinator will end the transaction, if it is hanging.
    pub hanging: Option<HangingReason>,
}

/// Why a transaction is hanging.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HangingReason {
    /// The producer id belongs to no transactional id.
    UnknownProducer,
    /// The coordinator does not list the partition in the producer's transaction.
    PartitionNotInTransaction,
}

impl fmt::Display for HangingReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::UnknownProducer => "no transactional id has this producer id",
            Self::PartitionNotInTransaction => {
                "the coordinator has no open transaction with this partition"
            }
        })
    }
}

/// The transactions that the coordinators report for some producer ids.
struct Coordinated {
    transactions: BTreeMap<ProducerId, DescribedTransaction>,
    /// The reason why `transactions` may lack a producer id that a coordinator knows. `None` means that `transactions`
    /// is complete.
    incomplete: Option<&'static str>,
}

impl Client {
    /// Returns the open transactions of one topic, or of all topics if `topic` is `None`. Fails only if the topics
    /// cannot be listed.
    pub fn open_transactions<'a>(
        &'a self,
        topic: Option<&'a str>,
    ) -> BoxFuture<'a, Result<OpenTransactions, ClientError>> {
        Box::pin(async move {
            let topics = match topic {
                Some(name) => [(name.to_owned(), self.topic(name, IfMissing::Fail).await?)].into(),
                None => self.all_topics().await?,
            };
            let partitions = topics.iter().flat_map(|(name, topic)| {
                let ids = topic.partitions.keys();
                ids.map(move |id| (name.clone(), *id))
            });
            let mut partitions: BTreeSet<_> = partitions.collect_btree();
            let mut found = OpenTransactions::default();
            if topic.is_none() {
                // Unreadable topics are skipped, because a periodic health check would otherwise fill the audit log
                // with denials.
                let unreadable = self.unreadable_topics().await?;
                for key in partitions.iter().filter(|key| unreadable.contains(&key.0)) {
                    found.leave_unchecked(key.clone(), "this user may not read the topic");
                }
                partitions.retain(|key| !unreadable.contains(&key.0));
            }
            let cluster = Cluster {
                topics,
                brokers: self.cluster().brokers.clone(),
                ..Cluster::default()
            };
            let before = self.open_in(&cluster, &partitions, &mut found).await;
            if !before.is_empty() {
                let ids = before.iter().map(|open| open.producer.identity.id);
                let coordinated = self.coordinated_producers(ids.collect_btree());
                let coordinated = match tokio::time::timeout(STEP_TIME_MAX, coordinated).await {
                    Ok(result) => result.map_err(|error| error.to_string()),
                    Err(_) => Err("a transaction coordinator is not available".to_owned()),
                };
                let partitions: BTreeSet<_> =
                    before.iter().map(OpenTransaction::key).collect_btree();
                let after = self.open_in(&cluster, &partitions, &mut found).await;
                found.compare(&before, &coordinated, after);
            }
            found.unchecked.sort();
            found.unchecked.dedup();
            Ok(found)
        })
    }

    /// The topics that the user may describe but not read.
    async fn unreadable_topics(&self) -> Result<BTreeSet<String>, ClientError> {
        const READ: i32 = 1 << 3;
        let request = MetadataRequest {
            topics: None,
            include_topic_authorized_operations: true,
            ..MetadataRequest::default()
        };
        let topics = self.send_to_any(&request).await?.topics.into_iter();
        // A negative value means that the broker did not report the authorized operations.
        let unreadable = topics.filter(|topic| {
            let operations = topic.topic_authorized_operations;
            operations >= 0 && operations & READ == 0
        });
        Ok(unreadable
            .filter_map(|topic| Some(topic.name?.to_string()))
            .collect_btree())
    }

    /// Returns the open transactions that the leaders report. Partitions without a report are added to
    /// `found.unchecked`.
    async fn open_in(
        &self,
        cluster: &Cluster,
        partitions: &BTreeSet<(String, PartitionId)>,
        found: &mut OpenTransactions,
    ) -> Vec<OpenTransaction> {
        let mut open = Vec::new();
        for (key, producers) in self
            .producers_once(cluster, partitions, Wanted::InTransactions, STEP_TIME_MAX)
            .await
        {
            match producers {
                Ok(producers) => open.extend(OpenTransaction::of_partition(&key, &producers)),
                Err(error) => found.leave_unchecked(key, &error.to_string()),
            }
        }
        open
    }

    async fn coordinated_producers(
        &self,
        ids: BTreeSet<ProducerId>,
    ) -> Result<Coordinated, ClientError> {
        let filter = TransactionFilter {
            producer_ids: ids.iter().copied().collect(),
            ..TransactionFilter::default()
        };
        let before = self
            .refresh(Some(&[TRANSACTION_STATE]), IfMissing::Fail)
            .await;
        let mut transactions = BTreeMap::new();
        for listed in self.list_transactions(&filter).await? {
            if let Some(described) = self.describe_transaction(&listed.transactional_id).await? {
                transactions.insert(listed.producer_id, described);
            }
        }
        let incomplete = if transactions.len() < ids.len() {
            self.why_list_is_incomplete(before).await?
        } else {
            None
        };
        Ok(Coordinated {
            transactions,
            incomplete,
        })
    }

    /// Returns a reason why the ListTransactions result may be incomplete, or `None` if it is complete. That API
    /// silently omits the transactional ids in offline `__transaction_state` partitions, and the ids that the caller
    /// may not describe. `before` is the metadata from before the ListTransactions request.
    async fn why_list_is_incomplete(
        &self,
        before: Result<Arc<Cluster>, ClientError>,
    ) -> Result<Option<&'static str>, ClientError> {
        // Describe the id `*` to test whether the user may describe all transactional ids. Only an ACL for all ids
        // matches this name.
        match self.describe_transaction("*").await {
            Err(error) if error.code() == Some(ErrorCode::TransactionalIdAuthorizationFailed) => {
                return Ok(Some("this user may not describe all transactional ids"));
            }
            other => drop(other?),
        }
        let partitions = |cluster: &Cluster| -> Vec<_> {
            let topic = cluster.topics.get(TRANSACTION_STATE);
            let partitions = topic.into_iter().flat_map(|topic| &topic.partitions);
            partitions
                .map(|(id, p)| (*id, p.leader, p.leader_epoch))
                .collect()
        };
        let Ok(before) = before else {
            return Ok(Some("cannot describe __transaction_state"));
        };
        let now = self
            .refresh(Some(&[TRANSACTION_STATE]), IfMissing::Fail)
            .await?;
        let shards = partitions(&now);
        if shards != partitions(&before) {
            return Ok(Some(
                "a partition of __transaction_state has just changed its leader",
            ));
        }
        // Send a request to each partition's leader, because a broker that the metadata lists as leader may be unable
        // to use its log.
        let shards = shards
            .iter()
            .map(|(id, ..)| (TRANSACTION_STATE.to_owned(), *id));
        let shards: BTreeSet<_> = shards.collect_btree();
        let probed = self
            .producers_once(&now, &shards, Wanted::InTransactions, STEP_TIME_MAX)
            .await;
        let is_readable = probed.values().all(Result::is_ok);
        Ok((!is_readable).then_some(
            "a partition of __transaction_state is offline, or this user may not read it",
        ))
    }
}

impl OpenTransactions {
    fn leave_unchecked(&mut self, key: (String, PartitionId), reason: &str) {
        self.unchecked.push(key);
        self.unchecked_reason
            .get_or_insert_with(|| reason.to_owned());
    }

    /// Adds the open transactions in `after` to the result, and marks those that are hanging. `before` and `after` are
    /// the two DescribeProducers results. `coordinated` holds the transactions that the coordinators reported in
    /// between.
    fn compare(
        &mut self,
        before: &[OpenTransaction],
        coordinated: &Result<Coordinated, String>,
        after: Vec<OpenTransaction>,
    ) {
        let name = |open: &OpenTransaction| (open.key(), open.start_offset);
        let before: BTreeSet<_> = before.iter().map(name).collect_btree();
        for mut open in after {
            let is_same = before.contains(&name(&open));
            match coordinated {
                Err(reason) => self.leave_unchecked(open.key(), reason),
                Ok(coordinated) => {
                    let described = coordinated.transactions.get(&open.producer.identity.id);
                    open.transactional_id = described.map(|d| d.transactional_id.clone());
                    match (described, coordinated.incomplete) {
                        // The transaction is not in `before`, so it may have started after the coordinators reported.
                        // Do not classify it.
                        _ if !is_same => {}
                        (Some(d), _) if d.partitions.contains(&open.key()) => {
                            open.started = d.started
                        }
                        (Some(_), _) => {
                            open.hanging = Some(HangingReason::PartitionNotInTransaction)
                        }
                        (None, None) => open.hanging = Some(HangingReason::UnknownProducer),
                        (None, Some(reason)) => self.leave_unchecked(open.key(), reason),
                    }
                }
            }
            self.open.push(open);
        }
    }
}

impl OpenTransaction {
    /// The open transactions of one partition, the earliest first.
    fn of_partition(key: &(String, PartitionId), producers: &[ActiveProducer]) -> Vec<Self> {
        let starts = producers
            .iter()
            .filter_map(|p| Some((p.transaction_start?, *p)));
        let mut starts: Vec<_> = starts.collect();
        starts.sort_by_key(|(start, _)| *start);
        let open = |(index, (start_offset, producer))| Self {
            topic: key.0.clone(),
            partition: key.1,
            producer,
            start_offset,
            holds_last_stable_offset: index == 0,
            transactional_id: None,
            started: None,
            hanging: None,
        };
        starts.into_iter().enumerate().map(open).collect()
    }

    fn key(&self) -> (String, PartitionId) {
        (self.topic.clone(), self.partition)
    }
}

#[cfg(test)]
mod tests;
