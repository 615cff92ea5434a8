//! Completes the samples of this node's groups with data from the partitions' leaders, and evaluates them.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_client::Client;
use chronik_client::each_node::Unavailable;
use chronik_controller::MetadataImage;
use chronik_findings::groups::{GroupSample, LogFacts, Position};
use chronik_findings::report::{Logs, Query};
use chronik_findings::{Finding, Now, Subject};
use chronik_types::{NodeId, Offset, PartitionId, TRANSACTION_STATE};

use super::Diagnostics;
use crate::tables::NodeAccess;

/// One committed offset is evaluated for each this many bytes of the memory budget.
const BUDGET_BYTES_PER_OFFSET: usize = 2048;
/// Samples are collected until they have this many offsets, and are then evaluated together.
const BATCH_OFFSETS: usize = 4000;

/// The positions to query on one leader, and the slots that receive the results.
#[derive(Default)]
struct Question<'a> {
    topics: Vec<(String, Vec<Position>)>,
    places: Vec<&'a mut Option<LogFacts>>,
}

impl Diagnostics {
    /// Evaluates this node's groups. Returns a finding if some groups could not be evaluated.
    pub(super) async fn judge_groups(&self, access: &Arc<dyn NodeAccess>) -> Option<Finding> {
        let (now, image, groups) = (self.now(), self.node.image(), &self.node.groups);
        let Ok(client) = self.connect(access).await else {
            return Some(self.not_checked("cannot judge its groups without metadata"));
        };
        let mut room = self.node.config.memory_budget() / BUDGET_BYTES_PER_OFFSET;
        let (mut batch, mut room_before, mut left_out, mut unavailable) =
            (Vec::new(), room, 0, Unavailable::default());
        for have_members in [true, false] {
            for shard in groups.shards() {
                let (samples, omitted) =
                    groups.samples(&image, shard, have_members, &mut room).await;
                batch.extend(samples);
                left_out += omitted;
                if room_before - room >= BATCH_OFFSETS {
                    self.judge_batch(
                        now,
                        &client,
                        &image,
                        std::mem::take(&mut batch),
                        &mut unavailable,
                    )
                    .await;
                    room_before = room;
                }
            }
        }
        self.judge_batch(now, &client, &image, batch, &mut unavailable)
            .await;
        self.judge.lock().end_round(now);
        (left_out > 0).then(|| {
            self.not_checked(&format!("does not judge {left_out} of its groups"))
                .with_remedy("delete unused groups, or raise chronik.memory.budget.bytes")
        })
    }

    async fn judge_batch(
        &self,
        now: Now,
        client: &Client,
        image: &MetadataImage,
        mut groups: Vec<GroupSample>,
        unavailable: &mut Unavailable,
    ) {
        let mut questions = self.questions(image, &mut groups);
        questions.retain(|node, _| !unavailable.contains(*node));
        let queries = questions
            .iter_mut()
            .map(|(node, question)| (*node, Query::Logs(std::mem::take(&mut question.topics))))
            .collect();
        for (node, logs) in client.diagnose::<Logs>(queries, unavailable).await {
            for (place, facts) in questions
                .remove(&node)
                .unwrap_or_default()
                .places
                .into_iter()
                .zip(logs)
            {
                *place = facts;
            }
        }
        let mut open = BTreeMap::<Subject, Vec<Finding>>::new();
        for entry in self.state.lock().ledger.open() {
            open.entry(entry.finding.subject.clone())
                .or_default()
                .push(entry.finding.clone());
        }
        for group in &groups {
            self.judge.lock().observe(now, group, |subject| {
                open.remove(subject).unwrap_or_default()
            });
            tokio::task::coop::consume_budget().await;
        }
    }

    fn questions<'a>(
        &self,
        image: &MetadataImage,
        groups: &'a mut [GroupSample],
    ) -> BTreeMap<NodeId, Question<'a>> {
        let (judge, mut questions) = (self.judge.lock(), BTreeMap::<NodeId, Question<'_>>::new());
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
                    let (question, position) = (
                        questions.entry(leader).or_default(),
                        judge.position(&group.name, &topic.name, partition),
                    );
                    match question
                        .topics
                        .last_mut()
                        .filter(|(name, _)| *name == topic.name)
                    {
                        Some((_, positions)) => positions.push(position),
                        None => question.topics.push((topic.name.clone(), vec![position])),
                    }
                    question.places.push(&mut partition.log);
                }
            }
        }
        questions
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
        let (now, image) = (self.now(), self.node.image());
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
