//! The members of a Streams group, conversions between protocols, and the stored format.

use chronik_coordinator::OffsetCommit;
use chronik_protocol::generated::streams_group_heartbeat_request::Endpoint;
use chronik_types::ErrorCode;
use expect_test::expect_file;

use super::*;
use crate::bench::{commit, consumer};

fn active(partitions: &[i32]) -> Tasks {
    partitions
        .iter()
        .map(|partition| ("0".into(), *partition, true))
        .collect()
}

fn instance(id: &str, beat: Beat) -> Beat {
    Beat {
        instance_id: Some(id.into()),
        ..beat
    }
}

/// Returns a group in which member `a` (epoch 2) must revoke task 1, and member `b` (epoch 3) waits for that task.
fn revoking(a: Beat, b: Beat) -> Bench {
    let mut bench = start();
    assert_eq!(exchange(&mut bench, a), "1 []");
    bench.pass(seconds(1));
    assert_eq!(exchange(&mut bench, beat("a", 1)), "2 [0_0 0_1]");
    assert_eq!(exchange(&mut bench, b), "2 []");
    bench.pass(seconds(1));
    assert_eq!(exchange(&mut bench, beat("a", 2)), "2 [0_0]");
    assert_eq!(exchange(&mut bench, beat("b", 2)), "3 []");
    bench
}

/// Returns a stable group in epoch 3, in which member `a` has task 0 and `b` has task 1.
fn stable(a: Beat, b: Beat) -> Bench {
    let mut bench = revoking(a, b);
    assert_eq!(
        exchange(&mut bench, owning("a", 2, &active(&[0]))),
        "3 [0_0]"
    );
    assert_eq!(exchange(&mut bench, beat("b", 3)), "3 [0_1]");
    assert_eq!(bench.state(), "Stable");
    bench
}

fn static_pair() -> Bench {
    stable(instance("one", join("a")), instance("two", join("b")))
}

fn stop_both(bench: &mut Bench) {
    assert_eq!(exchange(bench, instance("one", beat("a", -2))), "-2");
    assert_eq!(exchange(bench, instance("two", beat("b", -2))), "-2");
}

fn restarted(id: &str, process: &str, beat: Beat) -> Beat {
    Beat {
        process_id: Some(process.into()),
        ..instance(id, beat)
    }
}

#[test]
fn a_member_that_never_revokes_is_removed_after_its_rebalance_timeout() {
    let bench = &mut revoking(join("a"), join("b"));
    bench.pass(seconds(19));
    assert_eq!(exchange(bench, owning("a", 2, &active(&[0, 1]))), "2 [0_0]");
    assert_eq!(exchange(bench, beat("b", 3)), "3");
    bench.pass(seconds(1));
    assert_eq!(exchange(bench, beat("a", 2)), "UNKNOWN_MEMBER_ID");
    assert_eq!(exchange(bench, beat("b", 3)), "4 [0_0 0_1]");
}

#[test]
fn only_the_previous_epoch_with_a_subset_of_the_tasks_is_not_fenced() {
    let bench = &mut stable(join("a"), join("b"));
    assert_eq!(exchange(bench, owning("a", 2, &active(&[0]))), "3 [0_0]");
    for (epoch, owned) in [(2, &[0, 1][..]), (1, &[]), (4, &[0])] {
        assert_eq!(
            exchange(bench, owning("a", epoch, &active(owned))),
            "FENCED_MEMBER_EPOCH"
        );
    }
}

#[test]
fn a_static_member_gets_its_tasks_back_without_a_rebalance() {
    let bench = &mut static_pair();
    let successor = || restarted("one", "a", join("a2"));
    assert_eq!(exchange(bench, successor()), "UNRELEASED_INSTANCE_ID");
    assert_eq!(exchange(bench, instance("one", beat("a", -2))), "-2");
    bench.restart_compacted();
    assert_eq!(exchange(bench, successor()), "3 [0_0]");
    assert_eq!(
        exchange(bench, instance("one", beat("a", 3))),
        "FENCED_INSTANCE_ID"
    );
    assert_eq!((bench.state(), describe(bench).group_epoch), ("Stable", 3));
}

#[test]
fn a_static_member_that_moves_to_another_process_drops_tasks_which_that_process_has() {
    let bench = &mut static_pair();
    let config = StreamsConfig {
        standby_replicas: 1,
        ..StreamsConfig::default()
    };
    set_topics(bench, &[("orders", 2), ("store", 2)], config);
    send(bench, beat("b", 3));
    bench.pass(seconds(1));
    assert_eq!(exchange(bench, beat("b", 3)), "4 [(0_0) 0_1]");
    send(bench, instance("one", beat("a", -2)));
    assert_eq!(exchange(bench, restarted("one", "b", join("a2"))), "4 []");
}

#[test]
fn the_topology_changes_only_while_no_other_member_runs_and_its_old_tasks_are_dropped() {
    let bench = &mut static_pair();
    let changed = |member| join_with(member, vec![reading("new", &["orders"])]);
    assert_eq!(exchange(bench, changed("c")), "INVALID_REQUEST");
    stop_both(bench);
    assert_eq!(
        exchange(bench, restarted("one", "a", changed("a2"))),
        "3 []"
    );
    assert_eq!(
        exchange(bench, restarted("two", "b", changed("b2"))),
        "3 []"
    );
    bench.pass(seconds(1));
    assert_eq!(exchange(bench, beat("a2", 3)), "4 [new_0]");
    assert_eq!(exchange(bench, beat("b2", 3)), "4 [new_1]");
}

#[test]
fn a_shutdown_reaches_every_member_and_ends_when_all_have_stopped() {
    let bench = &mut static_pair();
    assert_eq!(
        exchange(
            bench,
            Beat {
                shutdown_application: true,
                ..beat("a", 3)
            }
        ),
        "3 status 4"
    );
    assert_eq!(exchange(bench, beat("b", 3)), "3 status 4");
    stop_both(bench);
    assert_eq!(
        exchange(bench, restarted("one", "a", join("a2"))),
        "3 [0_0]"
    );
}

#[test]
fn an_older_epoch_commits_only_for_tasks_that_were_active_since_then() {
    use ErrorCode::{None as Accepted, StaleMemberEpoch, UnknownMemberId};
    let bench = &mut stable(join("a"), join("b"));
    bench.restart_compacted();
    for (member, epoch, partition, code) in [
        ("a", 3, 0, Accepted),
        ("a", 2, 0, Accepted),
        ("a", 2, 1, StaleMemberEpoch),
        ("a", 1, 0, StaleMemberEpoch),
        ("a", 4, 0, StaleMemberEpoch),
        ("b", 2, 1, StaleMemberEpoch),
        ("c", 3, 0, UnknownMemberId),
    ] {
        let member = Some(member.into());
        let generation = Some(epoch);
        let request = OffsetCommit {
            member,
            generation,
            ..commit("orders", partition, 1)
        };
        assert_eq!(bench.commit(request.clone()), code, "{request:?}");
        assert_eq!(bench.commit_in(1, request), code);
    }
    assert_eq!(bench.commit(commit("orders", 0, 1)), UnknownMemberId);
}

fn serving(host: &str, beat: Beat) -> Beat {
    Beat {
        user_endpoint: Some(Endpoint {
            host: host.into(),
            port: 80,
        }),
        ..beat
    }
}

#[test]
fn endpoints_are_sent_whenever_they_have_changed() {
    let bench = &mut stable(serving("ha", join("a")), serving("hb", join("b")));
    let mut known = 0;
    let mut endpoints = |bench: &mut Bench| {
        let (response, _) = send(
            bench,
            Beat {
                endpoint_information_epoch: known,
                ..beat("a", 3)
            },
        );
        known = response.endpoint_information_epoch;
        let all = response
            .partitions_by_user_endpoint?
            .into_iter()
            .map(|endpoint| {
                let served = &endpoint.active_partitions[0];
                format!(
                    "{} {} {:?};",
                    endpoint.user_endpoint.host, served.topic, served.partitions
                )
            });
        Some(all.collect::<String>())
    };
    assert_eq!(endpoints(bench).unwrap(), "ha orders [0];hb orders [1];");
    bench.restart_compacted();
    assert_eq!(endpoints(bench), None);
    send(bench, beat("b", -1));
    assert_eq!(endpoints(bench).unwrap(), "ha orders [0];");
}

#[test]
fn an_empty_group_changes_between_the_classic_and_the_streams_protocol_with_its_offsets() {
    let bench = &mut start();
    assert_eq!(bench.commit(commit("orders", 0, 7)), ErrorCode::None);
    for _round in 0..2 {
        let (ids, _) = bench.stable(vec![consumer("c")]);
        assert_eq!(exchange(bench, join("a")), "GROUP_ID_NOT_FOUND");
        bench.leave(&[(Some(&ids[0]), None)]);
        assert_eq!(exchange(bench, join("a")), "1 []");
        bench.restart_compacted();
        assert_eq!(
            (bench.group().group_type, bench.fetch("orders", 0)),
            ("streams", 7)
        );
        let ticket = bench.send_join(consumer("c"));
        assert_eq!(
            error(bench.join_reply(ticket).error_code),
            ErrorCode::InconsistentGroupProtocol
        );
        assert_eq!(bench.beat(crate::consumer::join("c")), "GROUP_ID_NOT_FOUND");
        assert_eq!(bench.delete_group(), ErrorCode::NonEmptyGroup);
        assert_eq!(exchange(bench, beat("a", -1)), "-1");
    }
    assert_eq!(bench.delete_group(), ErrorCode::None);
    bench.restart_compacted();
    assert!(bench.log.iter().all(|record| record.value.is_none()));
}

#[test]
fn a_group_expires_after_its_last_member_has_timed_out() {
    let bench = &mut stable(join("a"), join("b"));
    bench.pass(seconds(45));
    assert_eq!(bench.state(), "Empty");
    bench.pass(seconds(600));
    assert_eq!((bench.state(), bench.shard.next_deadline()), ("Dead", None));
}

/// The sample file pins the stored format, so every later release must be able to load it.
#[test]
fn the_records_match_the_sample() {
    let a = Beat {
        client_tags: Some(zone("east")),
        ..serving("ha", instance("one", join("a")))
    };
    let written = &mut revoking(a, join("b"));
    send(written, join("gone"));
    send(written, beat("gone", -1));
    let sample = expect_file!["records-level-1.txt"];
    sample.assert_eq(&written.log_as_hex());
    let bench = &mut start().load_hex(&sample.data());
    assert_eq!(describe(bench), describe(written));
    let dynamic = describe(bench).members.remove(1);
    assert_eq!((dynamic.instance_id, dynamic.rack_id), (None, None));
    assert_eq!(exchange(bench, beat("b", 3)), "3");
    assert_eq!(exchange(bench, owning("a", 2, &active(&[0]))), "3 [0_0]");
    assert_eq!(exchange(bench, beat("b", 3)), "3 [0_1]");
}
