//! The invariants that must hold across all nodes at every moment. They are checked after each step.
//!
//! - I2: a replica's high watermark never decreases within a leader epoch, unless the replica is rebuilt.
//! - I3: each leader epoch of a partition has one leader, and only one incarnation of that node.
//! - I4: nodes that have applied the same entry have the same image, and no node returns to an older entry.
//! - I6: every ISR member has on stable storage all records that the leader considers committed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_controller::{Drain, MetadataDelta, MetadataImage, PartitionRegistration};
use chronik_server::Replica;
use chronik_types::{Durability, LeaderEpoch, LogIndex, NodeId, Offset, PartitionId, TopicId};

use crate::machine::{Machine, machine_index};
use crate::recorder::Recorder;

/// One incarnation of a node: the index of its machine, and the number of times that it has started.
type Incarnation = (usize, u64);
type Partition = (TopicId, PartitionId);

/// The observations so far, against which each step is checked.
#[derive(Default)]
pub(crate) struct Watch {
    leaders: BTreeMap<(Partition, LeaderEpoch), BTreeSet<Incarnation>>,
    /// The last leader epoch, high watermark and number of rebuilds of each replica.
    high_watermarks: BTreeMap<(Incarnation, Partition), (LeaderEpoch, Offset, u64)>,
    images: BTreeMap<LogIndex, Arc<MetadataImage>>,
    /// The newest image that any node has begun to apply. The published images are not enough, because a node deletes a
    /// moved replica before it publishes the image with that move.
    committed: Option<Arc<MetadataImage>>,
    applied: BTreeMap<Incarnation, LogIndex>,
    /// The offset up to which each partition was written with `quorum-memory`.
    in_memory: BTreeMap<Partition, Offset>,
    /// The I6 violations that were already reported. Each is reported once, although it may last many steps.
    reported: BTreeSet<(Partition, NodeId)>,
}

impl Watch {
    /// The newest image that any node has published.
    pub(crate) fn newest(&self) -> Option<&Arc<MetadataImage>> {
        self.images.values().next_back()
    }

    /// Whether a removal of this node was ever completed.
    pub(crate) fn was_removed(&self, node: NodeId) -> bool {
        let mut intents = self.images.values().rev().map(|i| i.node_intent(node));
        intents.any(|intent| matches!(intent.drain, Drain::Removed(_)))
    }

    pub(crate) fn check(&mut self, machines: &[Machine], recorder: &Recorder) {
        let mut all = BTreeMap::new();
        for (at, machine) in machines.iter().enumerate() {
            let Some(inspector) = machine.inspector() else {
                continue;
            };
            let incarnation = (at, machine.starts);
            if let Some(image) = inspector.image() {
                self.check_image(incarnation, &image, machine.name, recorder);
            }
            let committed = self.committed.take().into_iter();
            let committed = committed.chain(inspector.committed_image());
            self.committed = committed.max_by_key(|image| image.applied());
            for replica in inspector.replicas() {
                self.check_replica(incarnation, &replica, machine.name, recorder);
                let key = replica.log.key();
                all.insert(((key.topic_id, key.partition), at), replica);
            }
        }
        self.check_isr(machines, &all, recorder);
    }

    fn check_isr(
        &mut self,
        machines: &[Machine],
        replicas: &BTreeMap<(Partition, usize), Replica>,
        recorder: &Recorder,
    ) {
        let Some(image) = &self.committed else {
            return;
        };
        for ((partition, at), leader) in replicas {
            let Some(status) = leader.status.filter(|status| status.leads) else {
                continue;
            };
            // Skip records that were committed with `quorum-memory`, because a power cut may lose them. The durability
            // is read from both the published image and the log, because a node applies a change to the log before it
            // publishes the image.
            let name = &leader.log.key().topic;
            let configured = published_image(&machines[*at]).map(|image| image.durability(name));
            let in_memory = self.in_memory.entry(*partition).or_default();
            if [configured, Some(leader.log.durability())].contains(&Some(Durability::QuorumMemory))
            {
                *in_memory = leader.log.offsets().log_end.max(*in_memory);
            }
            if status.high_watermark <= *in_memory {
                continue;
            }
            let topic = image.topic_by_id(partition.0);
            let state = topic.and_then(|topic| topic.partition(partition.1));
            // Check the ISR only if the image has the leader's epoch and at least the leader's partition epoch. The
            // leader and the image can disagree in two ways: a deposed leader does not know the current ISR yet, and a
            // leader learns of an ISR change from the controller's response before any image has it.
            let is_known = |state: &&PartitionRegistration| {
                state.leader_epoch == status.leader_epoch
                    && Some(state.partition_epoch) >= status.partition_epoch
            };
            let Some(state) = state.filter(is_known) else {
                continue;
            };
            for node in &state.isr {
                let Some(replica) = replicas.get(&(*partition, machine_index(*node))) else {
                    continue;
                };
                // Skip a node that is restarting after its disk lost data. It remains in the ISR until its new
                // registration is published.
                let machine = &machines[machine_index(*node)];
                if machine.disk_changes > 0 && !machine.is_ready() {
                    continue;
                }
                let durable = replica.log.offsets().durable_end;
                if durable < status.high_watermark && self.reported.insert((*partition, *node)) {
                    let key = leader.log.key();
                    recorder.violation(format_args!(
                        "I6: {}-{} is committed up to {} on machine {at}, and node {node}, in sync, holds {durable}",
                        key.topic, key.partition, status.high_watermark
                    ));
                }
            }
        }
    }

    fn check_image(
        &mut self,
        incarnation: Incarnation,
        image: &Arc<MetadataImage>,
        name: &str,
        recorder: &Recorder,
    ) {
        let Some(applied) = image.applied() else {
            return;
        };
        let before = self.applied.insert(incarnation, applied);
        if before == Some(applied) {
            return;
        }
        if before > Some(applied) {
            let text = format!("I4: {name} showed entry {before:?} and then {applied}");
            recorder.violation(text);
        }
        recorder.note(format_args!("{name} shows entry {applied}"));
        if !self.images.contains_key(&applied) {
            if let Some((_, last)) = self.images.range(..applied).next_back() {
                note_partition_changes(last, image, recorder);
                note_intents(last, image, recorder);
            }
            self.images.insert(applied, Arc::clone(image));
        }
        if self.images[&applied] != *image {
            let text = format!("I4: {name} has another image of entry {applied} than others");
            recorder.violation(text);
        }
    }

    /// Whether the partition had an unclean election, which may lose committed records, such as those that were only in
    /// memory.
    pub(crate) fn was_led_uncleanly(&self, (topic, partition): Partition) -> bool {
        // Search all images, because `unclean_epoch` is cleared once all replicas follow the new leader, which may
        // happen before the next check. A node's replicas act on the committed image before the node publishes it.
        self.images.values().chain(&self.committed).any(|image| {
            let topic = image.topic_by_id(topic);
            let state = topic.and_then(|topic| topic.partition(partition));
            state.is_some_and(|state| state.unclean_epoch.is_some())
        })
    }

    fn check_replica(
        &mut self,
        incarnation: Incarnation,
        replica: &Replica,
        name: &str,
        recorder: &Recorder,
    ) {
        let Some(now) = replica.status else { return };
        let key = replica.log.key();
        let partition = (key.topic_id, key.partition);
        let now_at = (now.leader_epoch, now.high_watermark, now.rebuilds);
        let before = self
            .high_watermarks
            .insert((incarnation, partition), now_at);
        if let Some((epoch, high_watermark, rebuilds)) = before
            && (epoch, rebuilds) == (now.leader_epoch, now.rebuilds)
            && high_watermark > now.high_watermark
            && !self.was_led_uncleanly(partition)
        {
            recorder.violation(format_args!(
                "I2: the high watermark of {}-{} on {name} goes back from {high_watermark} to {} in epoch {epoch}",
                key.topic, key.partition, now.high_watermark
            ));
        }
        // Check even if the epoch is unchanged, because a follower must not become a second leader in the same epoch.
        if now.leads {
            let incarnations = self
                .leaders
                .entry((partition, now.leader_epoch))
                .or_default();
            if incarnations.insert(incarnation) && incarnations.len() > 1 {
                recorder.violation(format_args!(
                    "I3: {}-{} has several leaders in epoch {}: {incarnations:?}",
                    key.topic, key.partition, now.leader_epoch
                ));
            }
        }
        if before.is_some_and(|(epoch, ..)| epoch == now.leader_epoch) {
            return;
        }
        recorder.note(format_args!(
            "{name} {} {}-{} in epoch {} from {}",
            if now.leads { "leads" } else { "follows" },
            key.topic,
            key.partition,
            now.leader_epoch,
            now.high_watermark
        ));
    }
}

fn published_image(machine: &Machine) -> Option<Arc<MetadataImage>> {
    machine.inspector()?.image()
}

fn note_intents(before: &MetadataImage, image: &MetadataImage, recorder: &Recorder) {
    for (node, intent) in image.node_intents() {
        if intent != before.node_intent(node) {
            recorder.note(format_args!("node {node} has {intent:?}"));
        }
    }
}

/// Writes the partition changes between two images to the event log.
fn note_partition_changes(before: &MetadataImage, image: &MetadataImage, recorder: &Recorder) {
    for (topic, change) in MetadataDelta::between(before, image).topics {
        let Some(topic) = image.topic_by_id(topic) else {
            continue;
        };
        for id in change.partitions {
            let Some(state) = topic.partition(id) else {
                continue;
            };
            let nodes = |nodes: &[NodeId]| {
                let nodes: Vec<_> = nodes.iter().map(ToString::to_string).collect();
                nodes.join(",")
            };
            let leader: Vec<_> = state.leader.into_iter().collect();
            recorder.note(format_args!(
                "{}-{id} is led by [{}] in epoch {}, in sync [{}], eligible [{}], replicas [{}]",
                topic.name,
                nodes(&leader),
                state.leader_epoch,
                nodes(&state.isr),
                nodes(&state.elr),
                nodes(&state.replicas)
            ));
        }
    }
}
