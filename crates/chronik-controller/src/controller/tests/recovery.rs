//! Recovery from a lost majority.

use chronik_types::Timestamp;
use chronik_types::codec::{Reader, Writer};

use super::*;
use crate::{NodeIntent, QuorumRecovery, RecoveryPlan};

fn member(world: &World, id: i32) -> (NodeId, DirectoryId) {
    let broker = world.image.broker(node(id)).expect("registered");
    (broker.node, broker.directory_id)
}

#[test]
fn a_recovery_skips_epochs_and_names_the_partitions_without_a_surviving_in_sync_replica() {
    let mut world = World::with_brokers(&[1, 2, 3, 4]);
    world.manual("behind", &[2, 3, 1]);
    world.status(1, WantedStatus::Fenced);
    world.status(1, WantedStatus::Unfenced);
    world.manual("gone", &[2, 3]);
    world.manual("led", &[1, 2, 3]);
    world.manual("followed", &[2, 3, 1]);
    world.manual("observer", &[2, 4]);
    let intent = NodeIntent {
        vote: Some(true),
        ..NodeIntent::default()
    };
    let votes = [2, 4].map(|id| MetadataRecord::NodeIntentChanged {
        node: node(id),
        intent,
    });
    let last = world.image.last_decision().expect("has entries");
    world.write(MetadataEntry::decided(last, votes.into()));
    let mark = QuorumRecovery {
        node: node(1),
        time: Timestamp::from_millis(5),
        last_index: world.image.applied().expect("has entries"),
        lost_voters: [member(&world, 2), member(&world, 3)].into(),
    };
    let plan = RecoveryPlan::new(&world.image, mark.clone(), &[member(&world, 1)].into());
    let last = world.image.last_decision().expect("has entries");
    let before = world.image.clone();
    world.write(MetadataEntry::decided(last, plan.records));
    assert!(!world.image.continues(&before));

    let mut text = String::new();
    for name in ["behind", "followed", "gone", "led", "observer"] {
        let risk = plan.endangered.iter().find(|e| e.0.as_str() == name);
        let risk = risk.map(|e| e.2);
        let state = world.partitions(name);
        write!(text, "{name} {risk:?} {state}").expect("a string");
    }
    check(
        &text,
        expect![[r#"
        behind Some(NeedsUncleanElection) 0: leader none isr [] elr [] of [2,3,1] epochs 100000/100001, 100000 unclean
        followed None 0: leader 1 isr [1] elr [] of [2,3,1] epochs 100000/100000, 100000 unclean
        gone Some(NoReplicaLeft) 0: leader none isr [] elr [] of [2,3] epochs 100000/100000, 100000 unclean
        led None 0: leader 1 isr [1] elr [] of [1,2,3] epochs 100000/100000
        observer Some(WaitsForBroker) 0: leader none isr [] elr [4] of [2,4] epochs 100000/100000, 100000 unclean
    "#]],
    );
    assert_eq!(plan.below_min_isr, 3);
    let image = &world.image;
    let active = [1, 2, 3, 4].map(|id| image.is_active(node(id)));
    assert_eq!(active, [true, false, false, false]);
    assert_eq!(
        [2, 4].map(|id| image.node_intent(node(id)).vote),
        [None, Some(true)]
    );
    assert_eq!(image.next_producer_id().get(), 1_000_000_000);
    assert!(image.recoveries().eq([&mark]));
    assert_eq!(MetadataImage::decode(&image.encode()).as_ref(), Ok(image));
}

#[test]
fn the_stored_mark_of_a_recovery_is_read_from_a_record_and_from_a_snapshot() {
    let body = [
        &[0_u8, 0, 0, 1][..],
        &[0, 0, 0, 0, 0, 0, 0, 5],
        &[0, 0, 0, 0, 0, 0, 0, 9],
        &[0, 0, 0, 1, 0, 0, 0, 2],
        &[7; 16],
    ]
    .concat();
    let lost = (node(2), DirectoryId::new(uuid(7)));
    let mark = QuorumRecovery {
        node: node(1),
        time: Timestamp::from_millis(5),
        last_index: LogIndex::new(9),
        lost_voters: [lost].into(),
    };
    let stored = [&[20, 0, 0, 0, 0, 44][..], &body].concat();
    let record = MetadataRecord::read(&mut Reader::new(&stored)).expect("is read");
    assert_eq!(record, MetadataRecord::QuorumRecovered(mark.clone()));
    let mut written = Writer::default();
    record.write(&mut written);
    assert_eq!(written.bytes, stored);

    // A snapshot of an image that has only the recovery record.
    let snapshot = [&[4][..], &[0; 27], &[0, 0, 0, 1], &stored].concat();
    let image = MetadataImage::decode(&snapshot).expect("is read");
    assert!(image.recoveries().eq([&mark]));
    assert!(image.is_lost_voter(lost.0, lost.1));
    assert!(!image.is_lost_voter(lost.0, DirectoryId::new(uuid(8))));
    assert_eq!(image.encode(), snapshot);
}

#[test]
fn an_image_continues_an_earlier_one_unless_the_log_was_rolled_back() {
    let mut world = World::with_brokers(&[1, 2]);
    let mut rolled_back = World::with_brokers(&[1, 2, 3]);
    let early = world.image.clone();
    world.manual("a", &[1, 2]);
    assert!(world.image.continues(&early) && rolled_back.image.continues(&early));
    assert!(!early.continues(&world.image));
    rolled_back.manual("b", &[1, 2]);
    assert!(!rolled_back.image.continues(&world.image));
}
