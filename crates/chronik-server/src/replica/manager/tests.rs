//! Tests of a replica manager with real logs, to which metadata changes are applied one by one.

mod replica_fetch;
mod strays;
mod throttles;

use chronik_controller::{MetadataRecord, PartitionRegistration};
use chronik_log::{AppendAsLeader, LogConfig, PartitionKey};
use chronik_protocol::{BatchBuilder, Codec};
use chronik_replication::Acks;
use chronik_types::{Durability, LeaderEpoch, PartitionEpoch, Timestamp, TopicName};

use super::*;
use crate::replica::partition::{Committed, LeadershipLost};
use crate::testing;

const NODE: NodeId = NodeId::new(1);
const OTHER: NodeId = NodeId::new(2);

fn records(name: &TopicName, id: TopicId) -> Vec<MetadataRecord> {
    let registration = PartitionRegistration {
        replicas: vec![NODE],
        isr: vec![NODE],
        leader: Some(NODE),
        leader_epoch: LeaderEpoch::new(0),
        ..PartitionRegistration::default()
    };
    let name = name.clone();
    vec![
        MetadataRecord::TopicCreated { id, name },
        MetadataRecord::PartitionCreated {
            topic: id,
            partition: PartitionId::new(0),
            registration,
        },
    ]
}

async fn manager(dir: &std::path::Path) -> Arc<ReplicaManager> {
    testing::replica_manager(NODE, &testing::env(), dir).await
}

/// Applies metadata records to the image, and the resulting delta to the manager.
async fn apply_records(
    manager: &ReplicaManager,
    image: &mut MetadataImage,
    records: Vec<MetadataRecord>,
) {
    let before = image.clone();
    testing::apply(image, records);
    let delta = MetadataDelta::between(&before, image);
    manager.apply(image, &delta).await;
}

#[tokio::test]
async fn a_partition_whose_log_cannot_be_opened_is_offline_until_the_stray_of_its_name_is_gone() {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(dir.path()).await;
    let name = TopicName::new("taken").unwrap();
    let id = TopicId::new(Uuid::from_bytes([1; 16]));
    let other = TopicId::new(Uuid::from_bytes([2; 16]));
    // Create a stray log that belongs to an earlier topic with the same name. No metadata record mentions that topic.
    let key = PartitionKey {
        topic: name.clone(),
        topic_id: other,
        partition: PartitionId::new(0),
    };
    let created = manager
        .logs()
        .create(key, Durability::QuorumFsync, LogConfig::default());
    created.unwrap();
    let mut image = MetadataImage::default();
    apply_records(&manager, &mut image, records(&name, id)).await;
    let outcome = |id| manager.get(id, PartitionId::new(0)).map(|_| ());
    assert!(matches!(outcome(id), Err(PartitionError::Offline)));
    assert!(matches!(outcome(other), Err(PartitionError::Unknown)));
    apply_records(&manager, &mut image, vec![broker(NODE)]).await;
    assert!(manager.logs().get(other, PartitionId::new(0)).is_none());
    let held = manager.get(id, PartitionId::new(0)).unwrap();
    held.log.append(batch()).unwrap();
}

#[tokio::test]
async fn a_log_gets_its_topics_durability_at_startup_even_without_a_config_record() {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(dir.path()).await;
    let key = PartitionKey {
        topic: TopicName::new("unset").unwrap(),
        topic_id: TopicId::new(Uuid::from_bytes([1; 16])),
        partition: PartitionId::new(0),
    };
    let topic = records(&key.topic, key.topic_id);
    let logs = manager.logs();
    let log = logs.create(key, Durability::QuorumMemory, LogConfig::default());
    let mut image = MetadataImage::default();
    apply_records(&manager, &mut image, topic).await;
    apply_records(&manager, &mut image, vec![broker(NODE)]).await;
    assert_eq!(log.unwrap().durability(), Durability::QuorumFsync);
}

#[tokio::test]
async fn a_reassigned_log_is_kept_as_a_stray_if_the_node_was_down_and_deleted_otherwise() {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(dir.path()).await;
    let name = TopicName::new("moved").unwrap();
    let id = TopicId::new(Uuid::from_bytes([1; 16]));
    let partition = PartitionId::new(0);
    let led_by_other = |replicas| MetadataRecord::PartitionChanged {
        topic: id,
        partition,
        registration: PartitionRegistration {
            replicas,
            isr: vec![OTHER],
            leader: Some(OTHER),
            leader_epoch: LeaderEpoch::new(1),
            ..PartitionRegistration::default()
        },
    };
    let end = || {
        let log = manager.logs().get(id, partition);
        log.map(|log| log.offsets().log_end)
    };
    let set_aside = || set_aside(dir.path());
    let mut image = MetadataImage::default();
    apply_records(&manager, &mut image, records(&name, id)).await;
    let held = manager.get(id, partition).unwrap();
    held.log.append(batch()).unwrap();
    apply_records(&manager, &mut image, vec![led_by_other(vec![OTHER])]).await;
    assert_eq!(
        end(),
        Some(Offset::new(1)),
        "the log stays until this process has registered"
    );
    apply_records(&manager, &mut image, vec![broker(NODE), broker(OTHER)]).await;
    assert_eq!((end(), set_aside()), (None, 1));
    let outcome = manager.get(id, partition).map(|_| ());
    assert!(matches!(outcome, Err(PartitionError::Unknown)));
    apply_records(&manager, &mut image, vec![led_by_other(vec![OTHER, NODE])]).await;
    assert_eq!(
        end(),
        Some(Offset::ZERO),
        "the replica starts with an empty log"
    );
    let held = manager.get(id, partition).unwrap();
    held.log.append(batch()).unwrap();
    apply_records(&manager, &mut image, vec![led_by_other(vec![OTHER])]).await;
    assert_eq!((end(), set_aside()), (None, 1));
}

/// The number of stray directories in a data directory.
fn set_aside(dir: &std::path::Path) -> usize {
    let entries = std::fs::read_dir(dir).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.ends_with("-stray")).count()
}

/// A record that makes this node the leader in `epoch` and the only replica.
fn led_alone((topic, partition): TopicIdPartition, epoch: i32) -> MetadataRecord {
    MetadataRecord::PartitionChanged {
        topic,
        partition,
        registration: PartitionRegistration {
            replicas: vec![NODE],
            isr: vec![NODE],
            leader: Some(NODE),
            leader_epoch: LeaderEpoch::new(epoch),
            ..PartitionRegistration::default()
        },
    }
}

#[tokio::test]
async fn pending_writes_complete_only_if_the_leader_also_leads_the_next_epoch() {
    // If the epoch advances by two, another node may have led in between.
    for (epoch, outcome) in [(1, Ok(())), (2, Err(LeadershipLost))] {
        let dir = tempfile::tempdir().unwrap();
        let manager = manager(dir.path()).await;
        let mut image = MetadataImage::default();
        let led = led(&manager, &mut image).await;
        let written = led.append(Acks::All, |log, _| log.append(batch()));
        let committed = written.unwrap().committed;
        let committed = committed.expect("the follower does not have the record yet");
        let changed = led_alone(led.key(), epoch);
        apply_records(&manager, &mut image, vec![changed]).await;
        assert_eq!(committed.await.unwrap(), outcome, "epoch {epoch}");
    }
}

fn min_isr(topic: &TopicName, value: &str) -> MetadataRecord {
    MetadataRecord::ConfigChanged {
        resource: ConfigResource::Topic(topic.clone()),
        name: "min.insync.replicas".to_owned(),
        value: Some(value.to_owned()),
    }
}

/// A record that makes this node the leader, with the given ISR, ELR and partition epoch.
fn led_with(
    key: TopicIdPartition,
    isr: Vec<NodeId>,
    elr: Vec<NodeId>,
    epoch: i32,
) -> MetadataRecord {
    MetadataRecord::PartitionChanged {
        topic: key.0,
        partition: key.1,
        registration: PartitionRegistration {
            replicas: vec![NODE, OTHER],
            isr,
            elr,
            leader: Some(NODE),
            leader_epoch: LeaderEpoch::new(0),
            partition_epoch: PartitionEpoch::new(epoch),
            ..PartitionRegistration::default()
        },
    }
}

/// Creates a leader that is alone in the ISR, with `min.insync.replicas=2` and an uncommitted `acks=all` write. Returns
/// the leader, and the receiver for the result of that write.
async fn lone_leader(
    manager: &ReplicaManager,
    image: &mut MetadataImage,
) -> (Arc<Partition>, Committed) {
    let led = led(manager, image).await;
    apply_records(manager, image, vec![min_isr(&led.topic, "2")]).await;
    let written = led.append(Acks::All, |log, _| log.append(batch()));
    let committed = written.unwrap().committed;
    let committed = committed.expect("the follower does not have the record yet");
    led.log.durable(Offset::new(1)).await;
    led.on_durable(Offset::new(1));
    let alone = led_with(led.key(), vec![NODE], vec![OTHER], 1);
    apply_records(manager, image, vec![alone]).await;
    (led, committed)
}

#[tokio::test]
async fn a_former_leader_commits_nothing_under_a_min_isr_that_was_lowered_later() {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(dir.path()).await;
    let mut image = MetadataImage::default();
    let (led, committed) = lone_leader(&manager, &mut image).await;
    // The manager gets both changes in one delta.
    let changed = led_by_other(led.key(), None);
    let lowered = min_isr(&led.topic, "1");
    apply_records(&manager, &mut image, vec![lowered, changed]).await;
    assert_eq!(committed.await.unwrap(), Err(LeadershipLost));
}

#[tokio::test]
async fn a_new_min_isr_applies_together_with_the_isr_of_the_same_delta() {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(dir.path()).await;
    let mut image = MetadataImage::default();
    let (led, mut committed) = lone_leader(&manager, &mut image).await;
    let joined = led_with(led.key(), vec![NODE, OTHER], Vec::new(), 2);
    let lowered = min_isr(&led.topic, "1");
    apply_records(&manager, &mut image, vec![lowered, joined]).await;
    assert!(
        committed.try_recv().is_err(),
        "the follower has not replicated the record"
    );
    let alone = led_with(led.key(), vec![NODE], Vec::new(), 3);
    apply_records(&manager, &mut image, vec![alone]).await;
    assert_eq!(committed.await.unwrap(), Ok(()));
}

#[tokio::test]
async fn a_replica_that_is_added_again_forgets_its_old_high_watermark() {
    for (adding, known) in [(vec![], 1), (vec![NODE], 0)] {
        let dir = tempfile::tempdir().unwrap();
        let manager = manager(dir.path()).await;
        let name = TopicName::new("returned").unwrap();
        let id = TopicId::new(Uuid::from_bytes([1; 16]));
        let mut image = MetadataImage::default();
        apply_records(&manager, &mut image, vec![broker(NODE), broker(OTHER)]).await;
        apply_records(&manager, &mut image, records(&name, id)).await;
        let held = manager.get(id, PartitionId::new(0)).unwrap();
        let written = held.append(Acks::All, |log, _| log.append(batch()));
        if let Some(committed) = written.unwrap().committed {
            committed.await.unwrap().unwrap();
        }
        let added = MetadataRecord::PartitionChanged {
            topic: id,
            partition: PartitionId::new(0),
            registration: PartitionRegistration {
                replicas: vec![OTHER, NODE],
                isr: vec![OTHER],
                adding,
                leader: Some(OTHER),
                leader_epoch: LeaderEpoch::new(2),
                ..PartitionRegistration::default()
            },
        };
        apply_records(&manager, &mut image, vec![added]).await;
        assert_eq!(held.high_watermark(), Offset::new(known));
    }
}

fn broker(node: NodeId) -> MetadataRecord {
    MetadataRecord::BrokerRegistered(testing::broker(node))
}

/// A batch with one record.
fn batch() -> AppendAsLeader {
    let mut batch = BatchBuilder::new(Codec::None);
    batch.push(0, None, Some(b"a record"), &[]).unwrap();
    AppendAsLeader {
        now: Timestamp::from_millis(0),
        leader_epoch: LeaderEpoch::new(0),
        batch: batch.build().unwrap(),
    }
}

/// A partition that this node leads, with the other node as its follower.
async fn led(manager: &ReplicaManager, image: &mut MetadataImage) -> Arc<Partition> {
    shared_with_other(manager, image, NODE).await
}

/// A partition with a replica on each of the two nodes.
async fn shared_with_other(
    manager: &ReplicaManager,
    image: &mut MetadataImage,
    leader: NodeId,
) -> Arc<Partition> {
    let registration = PartitionRegistration {
        replicas: vec![NODE, OTHER],
        isr: match leader {
            NODE => vec![NODE, OTHER],
            leader => vec![leader],
        },
        leader: Some(leader),
        leader_epoch: LeaderEpoch::new(0),
        ..PartitionRegistration::default()
    };
    registered(manager, image, registration).await
}

/// Registers both brokers, and creates a partition with the given registration.
async fn registered(
    manager: &ReplicaManager,
    image: &mut MetadataImage,
    registration: PartitionRegistration,
) -> Arc<Partition> {
    let name = TopicName::new("led").unwrap();
    let id = TopicId::new(Uuid::from_bytes([1; 16]));
    let partition = PartitionId::new(0);
    let begin = vec![
        broker(NODE),
        broker(OTHER),
        MetadataRecord::TopicCreated { id, name },
        MetadataRecord::PartitionCreated {
            topic: id,
            partition,
            registration,
        },
    ];
    apply_records(manager, image, begin).await;
    manager.get(id, partition).unwrap()
}

#[tokio::test]
async fn broker_configs_apply_to_the_logs_until_they_are_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(dir.path()).await;
    let mut image = MetadataImage::default();
    let default = manager.logs().maintenance().cleaner_bytes_per_second;
    let all = ConfigResource::ClusterDefault;
    let own = ConfigResource::Broker(NODE);
    let other = ConfigResource::Broker(OTHER);
    for (resource, value, expected) in [
        (&all, Some("1000"), Some(1000)),
        (&own, Some("2000"), Some(2000)),
        (&other, Some("3000"), Some(2000)),
        (&own, None, Some(1000)),
        (&all, None, default),
    ] {
        let changed = MetadataRecord::ConfigChanged {
            resource: resource.clone(),
            name: "log.cleaner.io.max.bytes.per.second".to_owned(),
            value: value.map(str::to_owned),
        };
        apply_records(&manager, &mut image, vec![changed]).await;
        let maintenance = manager.logs().maintenance();
        assert_eq!(
            maintenance.cleaner_bytes_per_second, expected,
            "{resource:?}"
        );
    }
}

/// Makes this node the leader, appends a record, runs `what`, and then makes the other node the leader and only ISR
/// member. Returns this node's log end offset afterwards.
async fn end_after(what: impl FnOnce(&Partition), unclean_epoch: Option<LeaderEpoch>) -> Offset {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(dir.path()).await;
    let mut image = MetadataImage::default();
    let led = led(&manager, &mut image).await;
    let written = led.append(Acks::Leader, |log, _| log.append(batch()));
    assert!(written.is_ok());
    what(&led);
    let (topic, partition) = led.key();
    let changed = led_by_other(led.key(), unclean_epoch);
    apply_records(&manager, &mut image, vec![changed]).await;
    let held = manager.get(topic, partition).unwrap();
    held.log.offsets().log_end
}

/// Returns a metadata record that moves the leadership from this node to the other node, and makes the other node the
/// only ISR member.
fn led_by_other(
    (topic, partition): TopicIdPartition,
    unclean_epoch: Option<LeaderEpoch>,
) -> MetadataRecord {
    MetadataRecord::PartitionChanged {
        topic,
        partition,
        registration: PartitionRegistration {
            replicas: vec![NODE, OTHER],
            isr: vec![OTHER],
            leader: Some(OTHER),
            leader_epoch: LeaderEpoch::new(1),
            unclean_epoch,
            ..PartitionRegistration::default()
        },
    }
}

#[tokio::test]
async fn topic_traffic_metrics_survive_a_leader_change_and_end_with_the_topic() {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(dir.path()).await;
    let mut image = MetadataImage::default();
    let led = led(&manager, &mut image).await;
    let written = led.append(Acks::Leader, |log, _| log.append(batch()));
    assert!(written.is_ok());
    led.resign();
    let (topic, _) = led.key();
    apply_records(&manager, &mut image, vec![led_by_other(led.key(), None)]).await;
    let metrics = || {
        crate::testing::scraped(|scrape| manager.traffic().add_metrics(scrape, &BTreeMap::new()))
    };
    let line = "\nchronik_topic_produced_records_total{topic=\"led\"} 1\n";
    assert!(metrics().contains(line), "{}", metrics());
    let deleted = MetadataRecord::TopicDeleted { id: topic };
    apply_records(&manager, &mut image, vec![deleted]).await;
    assert!(!metrics().contains("\"led\""), "{}", metrics());
}

#[tokio::test]
async fn a_leader_that_resigned_keeps_its_log() {
    for unclean_epoch in [None, Some(0), Some(1)] {
        let found = end_after(Partition::resign, unclean_epoch.map(LeaderEpoch::new)).await;
        assert_eq!(found, Offset::new(1), "{unclean_epoch:?}");
    }
}

#[tokio::test]
async fn a_damaged_log_is_replicated_again_if_another_node_leads() {
    let dir = tempfile::tempdir().unwrap();
    let before = manager(dir.path()).await;
    let led = led(&before, &mut MetadataImage::default()).await;
    let written = led.append(Acks::Leader, |log, _| log.append(batch()));
    assert!(written.is_ok());
    before.logs().close().await.unwrap();
    let segment = dir.path().join("led-0/00000000000000000000.log");
    std::fs::write(segment, b"").unwrap();

    let after = manager(dir.path()).await;
    let (id, partition) = led.key();
    assert!(after.logs().get(id, partition).unwrap().is_offline());
    let follower_replica = shared_with_other(&after, &mut MetadataImage::default(), OTHER).await;
    assert!(!follower_replica.log.is_offline());
    assert_eq!(follower_replica.log.offsets().log_end, Offset::ZERO);
}

#[tokio::test]
async fn a_broker_fenced_before_this_process_registered_is_not_recently_fenced() {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(dir.path()).await;
    let mut image = MetadataImage::default();
    apply_records(&manager, &mut image, vec![broker(OTHER)]).await;
    let fenced = MetadataRecord::BrokerChanged {
        node: OTHER,
        fenced: true,
        shutting_down: false,
    };
    apply_records(&manager, &mut image, vec![fenced, broker(NODE)]).await;
    assert!(!image.is_active(OTHER) && image.is_active(NODE));
    assert!(!manager.replication().is_recently_fenced(OTHER));
}
