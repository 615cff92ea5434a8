//! Tests of how a leader and a follower handle replica fetch requests and responses.

use bytes::Bytes;
use chronik_replication::{Diverging, LeaderFetchResponse};
use chronik_types::ErrorCode;

use super::*;
use crate::replica::partition::{AfterFetch, FollowerHandle, NextFetch, ReplicaFetchError};
use crate::replica::replication::follower_session;
use crate::replica::replication::wire::{
    Begin, FollowerOffsets, ReplicaFetchPartition, ReplicaFetchRequest, decode_parts,
};

/// A leader's response that reports a divergence after the first record.
fn diverging_at_offset_one() -> ReplicaFetchPartition {
    let diverges = ReplicaFetchError::Diverges(Diverging {
        epoch: LeaderEpoch::new(0),
        end_offset: Offset::new(1),
    });
    ReplicaFetchPartition {
        arrival: None,
        index: 0,
        number: 0,
        answer: diverges.answer(),
        records: Bytes::new(),
        cleanup: None,
    }
}

#[tokio::test]
async fn a_log_is_not_truncated_while_its_durability_changes() {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(dir.path()).await;
    let mut image = MetadataImage::default();
    let follower_replica = shared_with_other(&manager, &mut image, OTHER).await;
    for _ in 0..2 {
        follower_replica.log.append(batch()).unwrap();
    }
    let in_memory = MetadataRecord::ConfigChanged {
        resource: ConfigResource::Topic(follower_replica.topic.clone()),
        name: "chronik.durability".to_owned(),
        value: Some("quorum-memory".to_owned()),
    };
    let ((), after) = tokio::join!(
        biased;
        apply_records(&manager, &mut image, vec![in_memory]),
        async { follower_replica.on_fetch_response(OTHER, LeaderEpoch::new(0), &diverging_at_offset_one(), None) },
    );
    assert_eq!(follower_replica.log.durability(), Durability::QuorumMemory);
    assert!(matches!(after, AfterFetch::Pause(_)), "{after:?}");
}

/// Registers the other node as a follower whose log ends at offset 1, and returns the leader's result.
fn begin_at_one(led: &Partition, log_start: Offset) -> Result<(), ReplicaFetchError> {
    let epoch = LeaderEpoch::new(0);
    let handle = FollowerHandle {
        node: OTHER,
        broker_epoch: BrokerEpoch::new(2),
        index: 1,
        records: Arc::default(),
        offset_updates: Arc::default(),
    };
    let (topic, partition) = led.key();
    let one = Offset::new(1);
    let begin = Begin {
        index: 1,
        number: 1,
        topic,
        partition,
        leader_epoch: epoch,
        last_fetched_epoch: (log_start < one).then_some(epoch),
        offsets: FollowerOffsets {
            log_start,
            log_end: one,
            durable_end: Some(one),
            high_watermark: log_start,
            cleanup: chronik_replication::CleanupReport::default(),
        },
    };
    led.add_follower(handle, &begin)
}

#[tokio::test]
async fn a_follower_log_that_ends_inside_the_leaders_first_batch_is_truncated() {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(dir.path()).await;
    let led = led(&manager, &mut MetadataImage::default()).await;
    let mut three = BatchBuilder::new(Codec::None);
    for _ in 0..3 {
        three.push(0, None, Some(b"a record"), &[]).unwrap();
    }
    let three = AppendAsLeader {
        batch: three.build().unwrap(),
        ..batch()
    };
    assert!(led.append(Acks::Leader, |log, _| log.append(three)).is_ok());
    assert_eq!(led.delete_records(Offset::new(2)), Ok(true));
    let diverges = ReplicaFetchError::Diverges(Diverging {
        epoch: LeaderEpoch::new(0),
        end_offset: Offset::ZERO,
    });
    assert_eq!(begin_at_one(&led, Offset::ZERO), Err(diverges));
}

#[tokio::test]
async fn an_empty_log_from_before_an_unclean_election_restarts_at_the_leaders_log_start() {
    let epoch = LeaderEpoch::new(0);
    let out_of_range = ReplicaFetchError::OutOfRange {
        log_start: Offset::ZERO,
    };
    for (unclean_epoch, isr, response) in [
        (Some(epoch), vec![NODE], Err(out_of_range)),
        (Some(epoch), vec![NODE, OTHER], Ok(())),
        (None, vec![NODE], Ok(())),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let manager = manager(dir.path()).await;
        let registration = PartitionRegistration {
            replicas: vec![NODE, OTHER],
            isr,
            leader: Some(NODE),
            leader_epoch: epoch,
            unclean_epoch,
            ..PartitionRegistration::default()
        };
        let led = registered(&manager, &mut MetadataImage::default(), registration).await;
        for _ in 0..2 {
            let written = led.append(Acks::Leader, |log, _| log.append(batch()));
            assert!(written.is_ok());
        }
        assert_eq!(begin_at_one(&led, Offset::new(1)), response);
    }
}

#[tokio::test]
async fn a_new_leader_epoch_waits_for_a_truncation_from_the_previous_epoch() {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(dir.path()).await;
    let name = TopicName::new("cut").unwrap();
    let id = TopicId::new(Uuid::from_bytes([1; 16]));
    let led_in = |epoch| PartitionRegistration {
        replicas: vec![NODE, OTHER],
        isr: vec![OTHER],
        leader: Some(OTHER),
        leader_epoch: LeaderEpoch::new(epoch),
        ..PartitionRegistration::default()
    };
    let partition = PartitionId::new(0);
    let mut image = MetadataImage::default();
    let begin = vec![
        broker(NODE),
        MetadataRecord::TopicCreated { id, name },
        MetadataRecord::PartitionCreated {
            topic: id,
            partition,
            registration: led_in(1),
        },
    ];
    apply_records(&manager, &mut image, begin).await;
    let held = manager.get(id, partition).unwrap();
    held.log.append(batch()).unwrap();
    held.log.append(batch()).unwrap();
    assert_eq!(
        held.on_fetch_response(OTHER, LeaderEpoch::new(1), &diverging_at_offset_one(), None),
        AfterFetch::Changing
    );
    let again = MetadataRecord::PartitionChanged {
        topic: id,
        partition,
        registration: led_in(2),
    };
    apply_records(&manager, &mut image, vec![again]).await;
    assert_eq!(held.log.offsets().log_end, Offset::new(1));
}

/// A re-elected leader refuses fetches from its previous epoch. If the follower is already in the new epoch when that
/// refusal arrives, it must ignore the refusal and keep fetching.
#[tokio::test]
async fn a_response_from_an_older_leader_epoch_does_not_stop_a_follower() {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(dir.path()).await;
    let mut image = MetadataImage::default();
    let follower_replica = shared_with_other(&manager, &mut image, OTHER).await;
    let (topic, partition) = follower_replica.key();
    let led_again = MetadataRecord::PartitionChanged {
        topic,
        partition,
        registration: PartitionRegistration {
            replicas: vec![NODE, OTHER],
            isr: vec![OTHER],
            leader: Some(OTHER),
            leader_epoch: LeaderEpoch::new(1),
            ..PartitionRegistration::default()
        },
    };
    apply_records(&manager, &mut image, vec![led_again]).await;
    let fenced = ReplicaFetchPartition {
        arrival: None,
        index: 0,
        number: 0,
        answer: ReplicaFetchError::Code(ErrorCode::FencedLeaderEpoch).answer(),
        records: Bytes::new(),
        cleanup: None,
    };
    let is_fetching_after = |epoch| {
        follower_replica.on_fetch_response(OTHER, LeaderEpoch::new(epoch), &fenced, None);
        matches!(follower_replica.next_fetch(OTHER), NextFetch::From(_))
    };
    assert!(is_fetching_after(0));
    assert!(
        !is_fetching_after(1),
        "the follower's current epoch is fenced"
    );
}

#[tokio::test]
async fn a_follower_gets_the_high_watermark_and_log_start_without_new_records() {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(dir.path()).await;
    let led = led(&manager, &mut MetadataImage::default()).await;
    let (id, partition) = led.key();
    for _ in 0..2 {
        let written = led.append(Acks::Leader, |log, _| log.append(batch()));
        assert!(written.is_ok());
    }
    led.log.durable(Offset::new(2)).await;

    let (requests, inbox) = tokio::sync::mpsc::channel(2);
    let (responses, mut outbox) = tokio::sync::mpsc::channel(1);
    tokio::spawn(follower_session::serve(
        Arc::clone(&manager),
        OTHER,
        0,
        inbox,
        responses,
    ));
    let mut request = ReplicaFetchRequest::new(BrokerEpoch::new(2));
    request.begin.push(Begin {
        index: 1,
        number: 1,
        topic: id,
        partition,
        leader_epoch: LeaderEpoch::new(0),
        last_fetched_epoch: Some(LeaderEpoch::new(0)),
        offsets: FollowerOffsets {
            log_start: Offset::ZERO,
            log_end: Offset::new(2),
            durable_end: Some(Offset::new(2)),
            high_watermark: Offset::ZERO,
            cleanup: chronik_replication::CleanupReport::default(),
        },
    });
    // This request simulates a follower whose log was too busy to apply the deletion. The follower therefore reports
    // its old log start offset.
    let mut unmoved = ReplicaFetchRequest::new(BrokerEpoch::new(2));
    unmoved.offsets.push((1, request.begin[0].offsets));
    let mut received = Vec::new();
    for request in [
        request,
        ReplicaFetchRequest::new(BrokerEpoch::new(2)),
        unmoved,
    ] {
        requests.send((1, request.encode())).await.unwrap();
        let response = outbox.recv().await.unwrap().result.unwrap();
        let parts = decode_parts(&Bytes::from(response.concat())).unwrap();
        let positions =
            |part: &ReplicaFetchPartition| (part.answer.log_start, part.answer.high_watermark);
        received.push(parts.iter().map(positions).collect::<Vec<_>>());
        led.log.set_log_start(Offset::new(1)).await.unwrap();
        led.on_deleted();
    }
    let two = Some(Offset::new(2));
    assert_eq!(received[0], [(Some(Offset::ZERO), two)]);
    assert_eq!(received[1], [(Some(Offset::new(1)), two)]);
    assert_eq!(received[2], received[1]);
}

#[tokio::test]
async fn a_follower_with_a_full_disk_still_advances_its_log_start() {
    let dir = tempfile::tempdir().unwrap();
    let env = testing::env();
    let all = Some(u64::MAX);
    let manager = testing::replica_manager_with(NODE, &env, dir.path(), all).await;
    let follower_replica = shared_with_other(&manager, &mut MetadataImage::default(), OTHER).await;
    for _ in 0..2 {
        follower_replica.log.append(batch()).unwrap();
    }
    let mut third = batch().batch.to_vec();
    third[..8].copy_from_slice(&2_i64.to_be_bytes());
    let part = ReplicaFetchPartition {
        arrival: None,
        index: 0,
        number: 0,
        answer: LeaderFetchResponse {
            error: ErrorCode::None,
            diverging: None,
            high_watermark: Some(Offset::new(3)),
            log_start: Some(Offset::new(1)),
            has_records: true,
        },
        records: third.into(),
        cleanup: None,
    };
    let after = follower_replica.on_fetch_response(OTHER, LeaderEpoch::new(0), &part, None);
    assert!(matches!(after, AfterFetch::Pause(_)), "{after:?}");
    assert_eq!(
        follower_replica.log.offsets().log_start,
        Offset::new(1),
        "the log start advances at once"
    );
    assert_eq!(follower_replica.log.offsets().log_end, Offset::new(2));
}

#[tokio::test]
async fn delete_records_waits_for_a_follower_with_a_full_disk_but_not_for_a_fenced_one() {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(dir.path()).await;
    let mut image = MetadataImage::default();
    let led = led(&manager, &mut image).await;
    let full = MetadataRecord::BrokerDiskChanged {
        node: OTHER,
        full: true,
    };
    apply_records(&manager, &mut image, vec![full]).await;
    let written = led.append(Acks::Leader, |log, _| log.append(batch()));
    assert!(written.is_ok());
    for there_were_any in [true, false] {
        assert_eq!(led.delete_records(Offset::new(1)), Ok(there_were_any));
    }
    let mut deleting = tokio::spawn(async move { led.deleted_everywhere(Offset::new(1)).await });
    let soon = std::time::Duration::from_millis(100);
    assert!(tokio::time::timeout(soon, &mut deleting).await.is_err());
    let fenced = MetadataRecord::BrokerChanged {
        node: OTHER,
        fenced: true,
        shutting_down: false,
    };
    apply_records(&manager, &mut image, vec![fenced]).await;
    let in_time = std::time::Duration::from_secs(30);
    let deleted = tokio::time::timeout(in_time, deleting).await;
    assert_eq!(deleted.unwrap().unwrap(), Ok(Offset::new(1)));
}
