//! Tests of the runtime with a minimal state machine instead of the group coordinator.

use std::pin::pin;

use bytes::Bytes;
use chronik_controller::{ConfigResource, MetadataRecord, PartitionRegistration};
use chronik_coordinator::{
    After, Answer, AppendFailed, CoordinatorShard, Decision, Now, Record, ReplayError, Ticket,
};
use chronik_types::{BrokerEpoch, Instant, Offset, TopicName, Uuid};

use super::served_shard::ShardEvent;
use super::*;
use crate::replica::replication::wire::FollowerOffsets;
use crate::testing;

const NODE: NodeId = NodeId::new(1);
const OTHER: NodeId = NodeId::new(2);
const TOPIC: TopicId = TopicId::new(Uuid::from_bytes([1; 16]));
const PARTITION: PartitionId = PartitionId::new(0);

/// Sums the numbers in its requests. Each record is a number that was added.
struct Counter {
    sum: u8,
}

impl CoordinatorShard for Counter {
    type Settings = ();
    type Request = u8;
    type Reply = Result<u8, AppendFailed>;
    type FollowUp = Ticket;

    fn new((): ()) -> Self {
        Self { sum: 0 }
    }

    fn replay(&mut self, _: Option<&Bytes>, value: Option<&Bytes>) -> Result<(), ReplayError> {
        let number = value.and_then(|value| value.first());
        self.sum += number.ok_or(ReplayError::NoKey)?;
        Ok(())
    }

    fn loaded(&mut self, _: Now) {}

    fn handle(&mut self, _: Now, number: u8, ticket: Ticket) -> Decision<Ticket> {
        let record = Record {
            key: Bytes::from_static(b"number"),
            value: Some(vec![number].into()),
        };
        Decision {
            records: if number == 0 { vec![] } else { vec![record] },
            follow_up: ticket,
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        None
    }

    fn due(&mut self, _: Now) -> Option<Decision<Ticket>> {
        None
    }

    fn finish(
        &mut self,
        _: Now,
        decision: Decision<Ticket>,
        appended: Result<(), AppendFailed>,
    ) -> Vec<Answer<Self::Reply>> {
        if appended.is_ok() {
            for record in &decision.records {
                let replayed = self.replay(Some(&record.key), record.value.as_ref());
                replayed.unwrap();
            }
        }
        vec![Answer {
            ticket: decision.follow_up,
            reply: appended.map(|()| self.sum),
            after: After::Commit,
        }]
    }

    fn check_invariants(&self) {}

    fn may_stay_warm(&self) -> bool {
        true
    }

    fn unload(self) -> Vec<Answer<Self::Reply>> {
        Vec::new()
    }
}

impl ServedShard for Counter {
    const TOPIC: &'static str = "__counters";

    fn log_event(_: PartitionId, _: ShardEvent<'_, Self>) {}
}

struct Node {
    replicas: Arc<ReplicaManager>,
    runtime: Arc<CoordinatorRuntime<Counter>>,
    image: MetadataImage,
}

impl Node {
    async fn new(dir: &std::path::Path) -> Self {
        let env = testing::env();
        let replicas = testing::replica_manager(NODE, &env, dir).await;
        let runtime = CoordinatorRuntime::new(&env, NODE, Arc::clone(&replicas), ());
        Self {
            runtime: Arc::new(runtime),
            replicas,
            image: MetadataImage::default(),
        }
    }

    /// Applies metadata records, and waits until the shard is loaded.
    async fn decide(&mut self, records: Vec<MetadataRecord>) {
        let before = self.image.clone();
        testing::apply(&mut self.image, records);
        let delta = MetadataDelta::between(&before, &self.image);
        self.replicas.apply(&self.image, &delta).await;
        self.runtime.apply(&self.image, &delta);
        let mut loaded = self.runtime.lock_read()[&PARTITION].loaded.clone();
        assert!(loaded.wait_for(Option::is_some).await.is_ok());
    }

    async fn add(&self, number: u8) -> Result<Result<u8, AppendFailed>, ErrorCode> {
        self.runtime.submit(PARTITION, number, None).await
    }
}

/// A partition that this node leads, with one follower.
fn led(epoch: i32, isr: &[NodeId]) -> PartitionRegistration {
    PartitionRegistration {
        replicas: vec![NODE, OTHER],
        isr: isr.to_vec(),
        leader: Some(NODE),
        leader_epoch: LeaderEpoch::new(epoch),
        ..PartitionRegistration::default()
    }
}

/// The records that register two brokers and create the topic that this node leads.
fn created(isr: &[NodeId]) -> Vec<MetadataRecord> {
    vec![
        MetadataRecord::BrokerRegistered(testing::broker(NODE)),
        MetadataRecord::BrokerRegistered(testing::broker(OTHER)),
        MetadataRecord::TopicCreated {
            id: TOPIC,
            name: TopicName::new(Counter::TOPIC).unwrap(),
        },
        MetadataRecord::PartitionCreated {
            topic: TOPIC,
            partition: PARTITION,
            registration: led(0, isr),
        },
    ]
}

fn changed(registration: PartitionRegistration) -> Vec<MetadataRecord> {
    vec![MetadataRecord::PartitionChanged {
        topic: TOPIC,
        partition: PARTITION,
        registration,
    }]
}

#[tokio::test]
async fn a_shard_is_kept_across_leader_epochs_until_another_node_has_led() {
    let lost = Err(ErrorCode::NotCoordinator);
    for (epoch, response) in [(1, Ok(Ok(2))), (2, lost)] {
        let dir = tempfile::tempdir().unwrap();
        let mut node = Node::new(dir.path()).await;
        node.decide(created(&[NODE, OTHER])).await;
        let runtime = Arc::clone(&node.runtime);
        let requested = tokio::spawn(async move { runtime.submit(PARTITION, 2, None).await });
        let held = node.replicas.get(TOPIC, PARTITION).unwrap();
        while held.log_offsets().log_end == Offset::ZERO {
            tokio::task::yield_now().await;
        }
        // The follower lacks the record. Once the follower leaves the ISR, the record is committed without it.
        node.decide(changed(led(epoch, &[NODE]))).await;
        assert_eq!(requested.await.unwrap(), response, "epoch {epoch}");
        assert_eq!(node.add(1).await, Ok(Ok(3)));
    }
}

#[tokio::test]
async fn a_shard_responds_after_the_commit_and_rolls_back_a_failed_append() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::new(dir.path()).await;
    node.decide(created(&[NODE])).await;
    assert_eq!(node.add(2).await, Ok(Ok(2)));
    assert_eq!(node.add(3).await, Ok(Ok(5)));

    let two_in_sync = MetadataRecord::ConfigChanged {
        resource: ConfigResource::Topic(TopicName::new(Counter::TOPIC).unwrap()),
        name: "min.insync.replicas".to_owned(),
        value: Some("2".to_owned()),
    };
    node.decide(vec![two_in_sync]).await;
    let refused = Err(AppendFailed::NotEnoughReplicas);
    assert_eq!(node.add(4).await, Ok(refused));
    assert_eq!(node.add(0).await, Ok(Ok(5)));

    // The leader epoch jumps to 2, as if another node had led in between, so the state is reloaded from the log.
    node.decide(changed(led(2, &[NODE, OTHER]))).await;
    assert_eq!(node.add(0).await, Ok(Ok(5)));

    let held = node.replicas.get(TOPIC, PARTITION).unwrap();
    let end = Offset::new(3);
    let mut requested = pin!(node.add(1));
    let appended = async {
        while held.log_offsets().log_end < end {
            tokio::task::yield_now().await;
        }
        held.inspect().log.durable(end).await;
    };
    tokio::select! {
        biased;
        response = &mut requested => panic!("got {response:?} before the follower had the record"),
        () = appended => {}
    }
    let copied = FollowerOffsets {
        log_start: Offset::ZERO,
        log_end: end,
        durable_end: Some(end),
        high_watermark: Offset::ZERO,
        cleanup: chronik_replication::CleanupReport::default(),
    };
    let broker_epoch = BrokerEpoch::new(2);
    let epoch = LeaderEpoch::new(2);
    held.on_follower_offsets(OTHER, broker_epoch, epoch, &copied)
        .unwrap();
    assert_eq!(requested.await, Ok(Ok(6)));
}
