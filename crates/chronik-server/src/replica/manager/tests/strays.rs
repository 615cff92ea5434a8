//! Tests that a log is kept as a stray directory, instead of being deleted, if other nodes may lack some of its
//! records.

use bytes::Bytes;
use chronik_replication::Diverging;

use super::*;
use crate::replica::partition::ReplicaFetchError;
use crate::replica::replication::wire::ReplicaFetchPartition;

/// A registration with these replicas, in which the other node leads in `epoch`.
fn led_by_other_in(epoch: i32, replicas: &[NodeId]) -> PartitionRegistration {
    PartitionRegistration {
        replicas: replicas.to_vec(),
        isr: vec![OTHER],
        leader: Some(OTHER),
        leader_epoch: LeaderEpoch::new(epoch),
        ..PartitionRegistration::default()
    }
}

/// Reassigns the partition to the other node alone, in epoch 2. Returns whether this node still has the log, and the
/// number of stray directories.
async fn moved_away(
    manager: &ReplicaManager,
    image: &mut MetadataImage,
    (topic, partition): TopicIdPartition,
    dir: &std::path::Path,
) -> (bool, usize) {
    let moved = MetadataRecord::PartitionChanged {
        topic,
        partition,
        registration: led_by_other_in(2, &[OTHER]),
    };
    apply_records(manager, image, vec![moved]).await;
    let is_here = manager.logs().get(topic, partition).is_some();
    (is_here, set_aside(dir))
}

/// Returns a restarted replica manager that finds the partition's log damaged.
async fn with_damaged_log(dir: &std::path::Path) -> Arc<ReplicaManager> {
    let before = manager(dir).await;
    let led = led(&before, &mut MetadataImage::default()).await;
    let written = led.append(Acks::Leader, |log, _| log.append(batch()));
    assert!(written.is_ok());
    before.logs().close().await.unwrap();
    std::fs::write(dir.join("led-0/00000000000000000000.log"), b"").unwrap();
    manager(dir).await
}

#[tokio::test]
async fn a_damaged_log_is_kept_as_a_stray_when_its_partition_is_reassigned() {
    let dir = tempfile::tempdir().unwrap();
    let manager = with_damaged_log(dir.path()).await;
    let mut image = MetadataImage::default();
    let leaderless = PartitionRegistration {
        leader: None,
        ..led_by_other_in(1, &[NODE, OTHER])
    };
    let held = registered(&manager, &mut image, leaderless).await;
    assert!(
        held.log.is_offline(),
        "the log is kept, because no other replica may have its records"
    );
    let left = moved_away(&manager, &mut image, held.key(), dir.path()).await;
    assert_eq!(left, (false, 1));
}

#[tokio::test]
async fn a_log_ahead_of_its_leader_is_kept_as_a_stray_when_its_partition_is_reassigned() {
    // In the first case, the leader's log is as long as this node's log. In the second case, the leader's log is
    // shorter.
    for (end, kept) in [(1, 0), (0, 1)] {
        let dir = tempfile::tempdir().unwrap();
        let manager = manager(dir.path()).await;
        let mut image = MetadataImage::default();
        let alone = PartitionRegistration {
            isr: vec![NODE],
            leader: Some(NODE),
            ..led_by_other_in(0, &[NODE, OTHER])
        };
        let held = registered(&manager, &mut image, alone).await;
        let written = held.append(Acks::All, |log, _| log.append(batch()));
        if let Some(committed) = written.unwrap().committed {
            committed.await.unwrap().unwrap();
        }
        apply_records(&manager, &mut image, vec![led_by_other(held.key(), None)]).await;
        let diverges = ReplicaFetchError::Diverges(Diverging {
            epoch: LeaderEpoch::new(0),
            end_offset: Offset::new(end),
        });
        let part = ReplicaFetchPartition {
            arrival: None,
            index: 0,
            number: 0,
            answer: diverges.answer(),
            records: Bytes::new(),
            cleanup: None,
        };
        held.on_fetch_response(OTHER, LeaderEpoch::new(1), &part, None);
        let left = moved_away(&manager, &mut image, held.key(), dir.path()).await;
        assert_eq!(left, (false, kept));
    }
}

#[tokio::test]
async fn after_an_unclean_election_a_damaged_log_is_kept_as_a_stray_and_replicated_again() {
    for adding in [vec![], vec![NODE]] {
        let dir = tempfile::tempdir().unwrap();
        let manager = with_damaged_log(dir.path()).await;
        let unclean = PartitionRegistration {
            adding,
            unclean_epoch: Some(LeaderEpoch::new(1)),
            ..led_by_other_in(1, &[NODE, OTHER])
        };
        let held = registered(&manager, &mut MetadataImage::default(), unclean).await;
        assert!(!held.log.is_offline());
        assert_eq!(set_aside(dir.path()), 1);
    }
}

#[tokio::test]
async fn a_log_is_kept_as_a_stray_if_its_partition_is_reassigned_while_the_node_is_fenced() {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(dir.path()).await;
    let mut image = MetadataImage::default();
    let led = led(&manager, &mut image).await;
    let written = led.append(Acks::Leader, |log, _| log.append(batch()));
    assert!(written.is_ok());
    let fenced = MetadataRecord::BrokerChanged {
        node: NODE,
        fenced: true,
        shutting_down: false,
    };
    apply_records(&manager, &mut image, vec![fenced]).await;
    let left = moved_away(&manager, &mut image, led.key(), dir.path()).await;
    assert_eq!(left, (false, 1));
}
