//! Evaluates this node's groups. Before the evaluation, the samples of each group are completed with data from the
//! partition leaders.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_client::Client;
use chronik_client::each_node::Unavailable;
use chronik_controller::MetadataImage;
use chronik_findings::groups::{GroupSample, LogInfo, Position};
use chronik_findings::report::{Logs, Query};
use chronik_findings::{Finding, Now, Subject};
use chronik_types::{NodeId, Offset, PartitionId, TRANSACTION_STATE};

use super::Diagnostics;
use crate::tables::NodeAccess;

/// The memory budget divided by this value is the maximum number of committed offsets that are evaluated.
const BUDGET_BYTES_PER_OFFSET: usize = 2048;
/// Samples are collected until they have this many offsets, and are then evaluated together.
const BATCH_OFFSETS: usize = 4000;

/// The positions to query on one leader, and the slots that receive the results.
#[derive(Default)]
struct LeaderQuery<'a> {
    topics: Vec<(String, Vec<Position>)>,
    slots: Vec<&'a mut Option<LogInfo>>,
}

impl Diagnostics {
    /// Evaluates this node's groups. Returns a finding if some groups could not be evaluated.
    pub(super) async fn evaluate_groups(&self, access: &Arc<dyn NodeAccess>) -> Option<Finding> {
        let now = self.now();
        let image = self.node.image();
        let groups = &self.node.groups;
        let Ok(client) = self.connect(access).await else {
            return Some(self.not_checked("cannot check its groups without metadata"));
        };
        let mut budget = self.node.config.memory_budget() / BUDGET_BYTES_PER_OFFSET;
        let mut batch = Vec::new();
        let mut budget_before = budget;
        let mut left_out = 0;
        let mut unavailable = Unavailable::default();
        for have_members in [true, false] {
            for shard in groups.shards() {
                let (samples, omitted) = groups
                    .samples(&image, shard, have_members, &mut budget)
                    .await;
                batch.extend(samples);
                left_out += omitted;
                if budget_before - budget >= BATCH_OFFSETS {
                    self.evaluate_batch(
                        now,
                        &client,
                        &image,
                        std::mem::take(&mut batch),
                        &mut unavailable,
                    )
                    .await;
                    budget_before = budget;
                }
            }
        }
        self.evaluate_batch(now, &client, &image, batch, &mut unavailable)
            .await;
        let have_profiles_changed = self.evaluator.lock().end_round(now);
        if have_profiles_changed {
            self.events.changed.notify_one();
        }
        (left_out > 0).then(|| {
            self.not_checked(&format!("does not check {left_out} of its groups"))
                .with_remedy("delete unused groups, or raise chronik.memory.budget.bytes")
        })
    }

    async fn evaluate_batch(
        &self,
        now: Now,
        client: &Client,
        image: &MetadataImage,
        mut groups: Vec<GroupSample>,
        unavailable: &mut Unavailable,
    ) {
        let mut leader_queries = self.leader_queries(image, &mut groups);
        leader_queries.retain(|node, _| !unavailable.contains(*node));
        let queries = leader_queries
            .iter_mut()
            .map(|(node, query)| (*node, Query::Logs(std::mem::take(&mut query.topics))))
            .collect();
        for (node, logs) in client.diagnose::<Logs>(queries, unavailable).await {
            for (slot, facts) in leader_queries
                .remove(&node)
                .unwrap_or_default()
                .slots
                .into_iter()
                .zip(logs)
            {
                *slot = facts;
            }
        }
        let mut open = BTreeMap::<Subject, Vec<Finding>>::new();
        for entry in self.state.lock().ledger.open() {
            open.entry(entry.finding.subject.clone())
                .or_default()
                .push(entry.finding.clone());
        }
        for group in &groups {
            self.evaluator.lock().observe(now, group, |subject| {
                open.remove(subject).unwrap_or_default()
            });
            tokio::task::coop::consume_budget().await;
        }
    }

    fn leader_queries<'a>(
        &self,
        image: &MetadataImage,
        groups: &'a mut [GroupSample],
    ) -> BTreeMap<NodeId, LeaderQuery<'a>> {
        let evaluator = self.evaluator.lock();
        let mut leader_queries = BTreeMap::<NodeId, LeaderQuery<'_>>::new();
        for group in groups {
            for topic in &mut group.topics {
                let known = image.topic(&topic.name);
                for partition in &mut topic.partitions {
                    let Some(leader) = known.and_then(|known| {
                        known
                            .partition(PartitionId::new(partition.partition))?
                            .leader
                    }) else {
                        continue;
                    };
                    let query = leader_queries.entry(leader).or_default();
                    let position = evaluator.position(&group.name, &topic.name, partition);
                    match query
                        .topics
                        .last_mut()
                        .filter(|(name, _)| *name == topic.name)
                    {
                        Some((_, positions)) => positions.push(position),
                        None => query.topics.push((topic.name.clone(), vec![position])),
                    }
                    query.slots.push(&mut partition.log);
                }
            }
        }
        leader_queries
    }

    /// Serves a group coordinator's query about the logs at the given positions.
    pub(crate) async fn logs(self: &Arc<Self>, topics: Vec<(String, Vec<Position>)>) -> Logs {
        tokio::time::timeout(
            chronik_client::each_node::NODE_TIMEOUT,
            self.read_logs(move |this| this.log_facts(&topics)),
        )
        .await
        .unwrap_or_default()
    }

    fn log_facts(&self, topics: &[(String, Vec<Position>)]) -> Logs {
        let now = self.now();
        let image = self.node.image();
        let has_markers = image.topic(TRANSACTION_STATE).is_some();
        let mut logs = Logs::new();
        for (name, positions) in topics {
            let topic = image.topic(name);
            logs.extend(positions.iter().map(|(partition, offset)| {
                self.node
                    .replicas
                    .get(topic?.id, PartitionId::new(*partition))
                    .ok()?
                    .log_facts(now, Offset::new(*offset), has_markers)
            }));
        }
        logs
    }
}
