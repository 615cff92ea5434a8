//! Groups that change between the classic and the consumer protocol.

use bytes::Bytes;
use chronik_coordinator::{JoinGroup, OffsetCommit, Protocol, SyncGroup, Ticket};
use chronik_protocol::generated::{
    ConsumerProtocolSubscription, consumer_protocol_assignment, consumer_protocol_subscription,
};
use chronik_protocol::{Encoder, Limits, Message, Str, decode_assignment, encode_assignment};
use chronik_types::ErrorCode;

use super::*;
use crate::bench::{commit, consumer, seconds};

/// Builds the JoinGroup of a cooperative classic consumer, which keeps its `owned` partitions while it rejoins.
pub(super) fn classic_join(member: Option<&str>, topics: &[&str], owned: &Partitions) -> JoinGroup {
    let owned =
        owned.iter().map(
            |&(topic, index)| consumer_protocol_subscription::TopicPartition {
                topic: TOPICS[topic].into(),
                partitions: vec![index],
            },
        );
    let subscription = ConsumerProtocolSubscription {
        topics: topics.iter().map(|name| (*name).into()).collect(),
        owned_partitions: owned.collect(),
        ..ConsumerProtocolSubscription::default()
    };
    let mut e = Encoder::with_capacity(64);
    e.write(&1_i16).unwrap();
    subscription.encode(&mut e, 1).unwrap();
    JoinGroup {
        member: member.map(Str::from),
        protocols: vec![Protocol {
            name: "range".into(),
            metadata: e.finish().into_bytes(),
        }],
        requires_known_member_id: false,
        ..consumer("old")
    }
}

pub(super) fn send_sync(
    bench: &mut Bench,
    member: &Str,
    generation: i32,
    assignments: &[(Str, Partitions)],
) -> Ticket {
    let assignments = assignments.iter().map(|(id, partitions)| {
        let topics =
            partitions.iter().map(
                |&(topic, index)| consumer_protocol_assignment::TopicPartition {
                    topic: TOPICS[topic].into(),
                    partitions: vec![index],
                },
            );
        (id.clone(), encode_assignment(topics.collect(), 1).unwrap())
    });
    bench.send_request(Request::SyncGroup(SyncGroup {
        group: "g".into(),
        generation,
        member: member.clone(),
        instance: None,
        protocol_type: None,
        protocol: None,
        assignments: assignments.collect(),
    }))
}

pub(super) fn decode(assignment: &Bytes) -> Partitions {
    let topics = decode_assignment(assignment, Limits::default()).unwrap();
    let partitions = topics.assigned_partitions.into_iter().flat_map(|of| {
        let topic = TOPICS.iter().position(|name| of.topic == *name).unwrap();
        of.partitions.into_iter().map(move |index| (topic, index))
    });
    partitions.collect()
}

/// Sends JoinGroup and SyncGroup as a classic member. If the member is the leader, it assigns itself the partitions in
/// `as_leader`. Returns the member id, the generation and the assignment.
fn rejoin(
    bench: &mut Bench,
    member: Option<&str>,
    owned: &[i32],
    as_leader: &[i32],
) -> (Str, i32, Partitions) {
    let ticket = bench.send_join(classic_join(member, &TOPICS[..1], &orders(owned)));
    bench.pass(seconds(3));
    let joined = bench.join_reply(ticket);
    assert_eq!(error(joined.error_code), ErrorCode::None);
    let id = joined.member_id;
    let generation = joined.generation_id;
    let ticket = send_sync(bench, &id, generation, &[(id.clone(), orders(as_leader))]);
    (id, generation, decode(&bench.sync_reply(ticket).assignment))
}

#[test]
fn a_live_group_moves_to_the_consumer_protocol_and_back() {
    let mut bench = start(Settings::default());
    let (old, generation, _) = rejoin(&mut bench, None, &[], &[0, 1, 2, 3]);
    assert_eq!(bench.beat(beat("new", 1)), "GROUP_ID_NOT_FOUND");
    assert_eq!(bench.beat(join("new")), "2 []");
    assert_eq!(bench.group().group_type, "consumer");
    assert_eq!(
        bench.heartbeat(&old, generation),
        ErrorCode::RebalanceInProgress
    );
    let commit_in = |generation| OffsetCommit {
        member: Some(old.clone()),
        generation: Some(generation),
        supports_member_epochs: false,
        ..commit("orders", 3, 9)
    };
    assert_eq!(bench.commit(commit_in(generation)), ErrorCode::None);
    let (_, epoch, kept) = rejoin(&mut bench, Some(&old), &[0, 1, 2, 3], &[]);
    assert_eq!((epoch, kept), (1, orders(&[0, 1])));
    assert_eq!(bench.beat(beat("new", 2)), "2");
    assert_eq!(rejoin(&mut bench, Some(&old), &[0, 1], &[]).1, 2);
    assert_eq!(bench.beat(beat("new", 2)), "2 [2, 3]");
    assert_eq!(bench.heartbeat(&old, 2), ErrorCode::None);
    assert_eq!(bench.heartbeat(&old, 1), ErrorCode::IllegalGeneration);

    bench.beat(beat("new", -1));
    bench.pass(Duration::ZERO);
    assert!(
        bench
            .transcript()
            .contains("converted to the consumer protocol")
    );
    // Even after a failover at this point, the group must rebalance to reassign the partitions of the member that left.
    bench.restart();
    assert_eq!(
        (bench.group().group_type, bench.state()),
        ("classic", "PreparingRebalance")
    );
    assert_eq!(bench.commit(commit_in(2)), ErrorCode::None);
    let (_, generation, all) = rejoin(&mut bench, Some(&old), &[0, 1], &[0, 1, 2, 3]);
    assert_eq!((generation, all.len(), bench.fetch("orders", 3)), (3, 4, 9));
}

#[test]
fn an_upgrade_during_a_rebalance_leaves_owned_partitions_with_their_owner() {
    let mut bench = start(Settings::default());
    let (old, ..) = rejoin(&mut bench, None, &[], &[0, 1, 2, 3]);
    // The leader assigns itself no partitions, but has not yet revoked the ones that it owns.
    let (_, generation, _) = rejoin(&mut bench, Some(&old), &[0, 1, 2, 3], &[]);
    let waiting = bench.send_join(classic_join(None, &[], &orders(&[])));
    assert_eq!(bench.beat(join("new")), "3 []");
    let refused = error(bench.join_reply(waiting).error_code);
    assert_eq!(refused, ErrorCode::RebalanceInProgress);
    assert_eq!(
        bench.heartbeat(&old, generation),
        ErrorCode::RebalanceInProgress
    );
    assert_eq!(rejoin(&mut bench, Some(&old), &[], &[]).2.len(), 2);
    assert_eq!(assigned(&bench.send_beat(beat("new", 3))).unwrap().len(), 2);
}

#[test]
fn a_group_that_cannot_be_upgraded_stays_as_it_is() {
    let connect = JoinGroup {
        protocol_type: "connect".into(),
        ..consumer("one")
    };
    for (may_upgrade, member, why) in [
        (false, consumer("one"), "online upgrade is disabled"),
        (true, connect, "does not use the consumer embedded protocol"),
        (true, consumer("one"), "malformed"),
    ] {
        let mut bench = start(Settings {
            may_upgrade,
            ..Settings::default()
        });
        let (id, ticket) = bench.join_with_id(member);
        bench.pass(seconds(6));
        let generation = bench.join_reply(ticket).generation_id;
        bench.send_sync(&id, generation, &[(&id, "not an assignment")]);
        let before = bench.group();
        let refused = bench.send_beat(join("new"));
        assert_eq!(error(refused.error_code), ErrorCode::GroupIdNotFound);
        assert!(refused.error_message.unwrap().contains(why), "{why}");
        assert_eq!(bench.group(), before);
    }
}

#[test]
fn user_data_in_an_assignment_prevents_an_upgrade_except_with_cooperative_sticky() {
    for (assignor, expected) in [
        ("cooperative-sticky", ErrorCode::None),
        ("custom", ErrorCode::GroupIdNotFound),
    ] {
        let mut bench = start(Settings::default());
        let mut member = classic_join(None, &["orders"], &orders(&[]));
        member.protocols[0].name = assignor.into();
        let ticket = bench.send_join(member);
        bench.pass(seconds(6));
        let joined = bench.join_reply(ticket);
        // Version 0, no partitions, and one byte of user data.
        let assignment = Bytes::from_static(b"\0\0\0\0\0\0\0\0\0\x01x");
        let ticket = bench.send_request(Request::SyncGroup(SyncGroup {
            group: "g".into(),
            generation: joined.generation_id,
            member: joined.member_id.clone(),
            instance: None,
            protocol_type: None,
            protocol: None,
            assignments: [(joined.member_id, assignment)].into(),
        }));
        assert_eq!(error(bench.sync_reply(ticket).error_code), ErrorCode::None);
        assert_eq!(error(bench.send_beat(join("new")).error_code), expected);
    }
}

#[test]
fn an_empty_group_changes_its_protocol_under_any_policy_and_keeps_its_offsets() {
    let mut bench = start(Settings {
        may_upgrade: false,
        may_downgrade: false,
        ..Settings::default()
    });
    bench.commit(commit("orders", 0, 5));
    for _ in 0..2 {
        assert_eq!(bench.beat(join("new")), "2 [0, 1, 2, 3]");
        let ticket = bench.send_join(consumer("old"));
        let refused = error(bench.join_reply(ticket).error_code);
        assert_eq!(refused, ErrorCode::InconsistentGroupProtocol);
        bench.beat(beat("new", -1));
        let (old, ..) = rejoin(&mut bench, None, &[], &[0]);
        assert_eq!(bench.group().group_type, "classic");
        bench.leave(&[(Some(&old), None)]);
    }
    assert_eq!(bench.fetch("orders", 0), 5);
}

#[test]
fn without_a_downgrade_classic_members_get_new_partitions_and_must_rejoin_in_time() {
    let mut bench = start(Settings {
        may_downgrade: false,
        ..Settings::default()
    });
    bench.beat(join("new"));
    let (old, ..) = rejoin(&mut bench, None, &[], &[]);
    bench.beat(beat("new", -1));
    let (_, epoch, all) = rejoin(&mut bench, Some(&old), &[], &[]);
    assert_eq!(
        (all.len(), bench.heartbeat(&old, epoch)),
        (4, ErrorCode::None)
    );
    bench.set_cluster([5, 0, 0], Duration::ZERO);
    for _ in 0..12 {
        assert_eq!(bench.heartbeat(&old, epoch), ErrorCode::RebalanceInProgress);
        bench.pass(seconds(5));
    }
    assert_eq!(
        (bench.group().group_type, bench.state()),
        ("consumer", "Empty")
    );
}

#[test]
fn a_classic_member_is_not_told_to_rejoin_before_the_next_assignment() {
    let mut bench = start(Settings::default());
    let (old, _, _) = rejoin(&mut bench, None, &[], &[0, 1, 2, 3]);
    bench.beat(join("new"));
    let (_, _, kept) = rejoin(&mut bench, Some(&old), &[], &[]);
    let kept: Vec<_> = kept.iter().map(|(_, index)| *index).collect();
    let (_, generation, _) = rejoin(&mut bench, Some(&old), &kept, &[]);
    bench.set_cluster([4, 0, 0], seconds(7));
    assert_eq!(bench.heartbeat(&old, generation), ErrorCode::None);
    bench.beat(join("third"));
    assert_eq!(bench.heartbeat(&old, generation), ErrorCode::None);
    bench.pass(seconds(3));
    assert_eq!(
        bench.heartbeat(&old, generation),
        ErrorCode::RebalanceInProgress
    );
}
