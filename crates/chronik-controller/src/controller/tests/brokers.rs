//! Tests of broker registration, restart, rejection and shutdown.

use super::*;

#[test]
fn a_single_node_that_returns_gets_its_leaderships_back_in_a_new_epoch() {
    let mut world = World::with_brokers(&[1]);
    world.create(vec![topic("a", 1, -1)]);
    let mut out = world.partitions("a");
    world.register(1, DirectoryState::Intact);
    out += &world.partitions("a");
    world.status(1, WantedStatus::Unfenced);
    out += &world.partitions("a");
    // The broker leads again even if its journal was unreadable, because it has the only replica.
    world.register(1, DirectoryState::Lost);
    world.status(1, WantedStatus::Unfenced);
    out += &world.partitions("a");
    check(
        &out,
        expect![[r#"
            0: leader 1 isr [1] elr [] of [1] epochs 0/0
            0: leader none isr [] elr [1] of [1] epochs 1/1
            0: leader 1 isr [1] elr [] of [1] epochs 2/2
            0: leader 1 isr [1] elr [] of [1] epochs 4/4, 4 unclean
        "#]],
    );
}

#[test]
fn a_wiped_directory_does_not_lead_what_it_lost() {
    let mut world = World::with_brokers(&[1, 2, 3]);
    world.manual("a", &[1, 2, 3]);
    world.status(2, WantedStatus::Fenced);
    world.status(3, WantedStatus::Fenced);
    world.status(1, WantedStatus::Fenced);
    let mut out = world.partitions("a");
    world.register_from(1, 77, DirectoryState::Lost);
    world.status(1, WantedStatus::Unfenced);
    out += &world.partitions("a");
    world.status(3, WantedStatus::Unfenced);
    out += &world.partitions("a");
    check(
        &out,
        expect![[r#"
            0: leader none isr [] elr [1,3] of [1,2,3] epochs 1/3
            0: leader none isr [] elr [3] of [1,2,3] epochs 1/4
            0: leader 3 isr [3] elr [] of [1,2,3] epochs 2/5
        "#]],
    );
}

#[test]
fn another_directory_with_a_live_session_is_a_duplicate() {
    let mut world = World::with_brokers(&[1]);
    let refused = world.register_from(1, 50, DirectoryState::Lost);
    assert!(
        matches!(&refused, ControllerResponse::RegisterBroker(Err(error))
            if error.code == ErrorCode::DuplicateBrokerRegistration),
        "{refused:?}"
    );
    let accepted = world.register_from(1, 1, DirectoryState::Clean);
    assert!(matches!(
        accepted,
        ControllerResponse::RegisterBroker(Ok(_))
    ));
}

#[test]
fn a_broker_epoch_is_the_index_of_its_registration() {
    let mut world = World::new();
    let response = world.register(1, DirectoryState::Clean);
    let index = world.log.len() as u64 - 1;
    assert_eq!(
        response,
        ControllerResponse::RegisterBroker(Ok(BrokerEpoch::new(index)))
    );
    assert_eq!(world.broker_epoch(1), BrokerEpoch::new(index));
    // The same process registers again. It keeps its broker epoch, and nothing is written.
    world.incarnations -= 1;
    assert_eq!(world.register(1, DirectoryState::Clean), response);
    assert_eq!(world.log.len() as u64 - 1, index);
}

#[test]
fn a_request_with_an_earlier_broker_epoch_is_stale() {
    let mut world = World::with_brokers(&[1]);
    let response = world.submit(ControllerRequest::AllocateProducerIds {
        node: node(1),
        broker_epoch: BrokerEpoch::new(0),
    });
    assert!(
        matches!(response, ControllerResponse::AllocateProducerIds(Err(error))
        if error.code == ErrorCode::StaleBrokerEpoch)
    );
}

#[test]
fn a_shutting_down_broker_hands_over_and_leaves_every_isr() {
    let mut world = World::with_brokers(&[1, 2]);
    world.manual("a", &[1, 2]);
    world.status(1, WantedStatus::ShuttingDown);
    check(
        &world.partitions("a"),
        expect![[r#"
            0: leader 2 isr [2] elr [] of [1,2] epochs 1/1
        "#]],
    );
}

#[test]
fn a_directory_is_registered_for_one_node_until_that_is_removed() {
    let mut world = World::with_brokers(&[1, 2]);
    world.status(1, WantedStatus::Fenced);
    let ControllerResponse::RegisterBroker(Err(error)) =
        world.register_from(3, 1, DirectoryState::Clean)
    else {
        panic!("two nodes have one directory")
    };
    check(
        &error.to_string(),
        expect![
            "INVALID_REGISTRATION: Broker 1 is already registered with directory AQEBAQEBAQEBAQEBAQEBAQ"
        ],
    );
    assert!(world.image.broker(node(3)).is_none());
    world.submit(ControllerRequest::RemoveBroker { node: node(1) });
    let accepted = world.register_from(3, 1, DirectoryState::Clean);
    assert!(matches!(
        accepted,
        ControllerResponse::RegisterBroker(Ok(_))
    ));
}
