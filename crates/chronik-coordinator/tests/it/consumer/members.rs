//! Joining, reconciling, fencing and leaving.

use chronik_coordinator::{AppendFailed, CoordinatorMemory, ListGroups};
use expect_test::expect;

use super::*;
use crate::bench::seconds;

fn with_instance(beat: Beat) -> Beat {
    Beat {
        instance_id: Some("host-1".into()),
        ..beat
    }
}

#[test]
fn a_partition_moves_only_after_its_owner_has_revoked_it() {
    let mut bench = start(Settings::default());
    assert_eq!(bench.beat(join("a")), "2 [0, 1, 2, 3]");
    assert_eq!(bench.beat(join("b")), "3 []");
    assert_eq!(bench.beat(beat("a", 2)), "2 [0, 1]");
    // The revocation is not complete while `a` reports no owned partitions, or reports one that it must revoke.
    assert_eq!(bench.beat(beat("a", 2)), "2");
    assert_eq!(bench.beat(owning(beat("a", 2), &orders(&[0, 1, 2]))), "2");
    assert_eq!(bench.beat(beat("b", 3)), "3");
    let a = bench.describe().members.remove(0);
    assert_eq!(a.assignment.topic_partitions[0].partitions, [0, 1, 2, 3]);
    assert_eq!(a.target_assignment.topic_partitions[0].partitions, [0, 1]);
    assert_eq!(bench.state(), "Reconciling");
    assert_eq!(bench.beat(owning(beat("a", 2), &orders(&[0, 1]))), "3");
    assert_eq!(bench.beat(beat("b", 3)), "3 [2, 3]");
    let written = bench.log.len();
    assert_eq!(bench.beat(owning(beat("b", 3), &orders(&[2, 3]))), "3");
    assert_eq!(bench.log.len(), written, "a stable group writes nothing");
    assert_eq!(bench.beat(beat("a", -1)), "-1");
    assert_eq!(bench.beat(beat("b", 3)), "4 [0, 1, 2, 3]");
    bench.pass(seconds(45));
    expect![[r#"
        2: member a (client app at /127.0.0.1) joined
        2: rebalance started: new member a
        2: stable: all 1 members have their assignment
        3: member b (client app at /127.0.0.1) joined
        3: rebalance started: new member b
        3: stable: all 2 members have their assignment
        4: member a left
        4: rebalance started: member a left
        4: stable: all 1 members have their assignment
        5: member b timed out
        5: the group is empty
    "#]]
    .assert_eq(&bench.transcript());
}

#[test]
fn only_the_current_epoch_or_the_previous_one_after_a_lost_response_is_accepted() {
    let mut bench = start(Settings::default());
    assert_eq!(bench.beat(beat("a", 2)), "GROUP_ID_NOT_FOUND");
    bench.stable_pair(join("b"));
    assert_eq!(bench.beat(owning(beat("a", 2), &orders(&[0]))), "3 [0, 1]");
    for fenced in [
        beat("a", 4),
        beat("a", 2),
        owning(beat("a", 2), &orders(&[2])),
        owning(beat("a", 1), &orders(&[0])),
    ] {
        assert_eq!(bench.beat(fenced), "FENCED_MEMBER_EPOCH");
    }
    assert_eq!(bench.beat(beat("c", 3)), "UNKNOWN_MEMBER_ID");
    assert_eq!(bench.beat(join("a")), "3 [0, 1]");
}

#[test]
fn an_invalid_heartbeat_is_refused_and_creates_nothing() {
    let mut bench = start(Settings::default());
    let changes: [fn(&mut Beat); 9] = [
        |beat| beat.member_id = "".into(),
        |beat| beat.member_id = "x".repeat(1025).into(),
        |beat| beat.group_id = " ".into(),
        |beat| beat.instance_id = Some("".into()),
        |beat| beat.rebalance_timeout_ms = -1,
        |beat| beat.subscribed_topic_names = None,
        |beat| beat.topic_partitions = None,
        |beat| beat.member_epoch = -2,
        |beat| beat.member_epoch = -3,
    ];
    for change in changes {
        let mut beat = join("a");
        change(&mut beat);
        assert_eq!(bench.beat(beat), "INVALID_REQUEST");
    }
    let server_assignor = Some("sticky".into());
    let unknown = Beat {
        server_assignor,
        ..join("a")
    };
    assert_eq!(bench.beat(unknown), "UNSUPPORTED_ASSIGNOR");
    assert_eq!((bench.state(), bench.log.len()), ("Dead", 0));
}

#[test]
fn a_member_that_never_revokes_is_removed_also_by_the_next_coordinator() {
    let mut bench = start(Settings::default());
    bench.beat(join("a"));
    bench.beat(join("b"));
    assert_eq!(bench.beat(beat("a", 2)), "2 [0, 1]");
    bench.restart();
    bench.pass(seconds(19));
    assert_eq!(bench.beat(beat("a", 2)), "2");
    bench.fail = Some(AppendFailed::NotEnoughReplicas);
    bench.pass(seconds(2));
    assert_eq!(bench.group().members.len(), 2);
    bench.fail = None;
    bench.pass(seconds(1));
    assert_eq!(bench.beat(beat("a", 2)), "UNKNOWN_MEMBER_ID");
    assert_eq!(bench.beat(beat("b", 3)), "4 [0, 1, 2, 3]");
}

#[test]
fn a_static_member_comes_back_without_a_rebalance() {
    let mut bench = start(Settings::default());
    bench.stable_pair(with_instance(join("b")));
    let unreleased = bench.beat(with_instance(join("c")));
    assert_eq!(unreleased, "UNRELEASED_INSTANCE_ID");
    assert_eq!(bench.beat(with_instance(beat("b", -2))), "-2");
    bench.restart();
    assert_eq!(bench.beat(beat("a", 3)), "3");
    assert_eq!(bench.beat(with_instance(join("c"))), "3 [2, 3]");
    assert_eq!(
        bench.beat(with_instance(beat("b", 3))),
        "FENCED_INSTANCE_ID"
    );
    assert_eq!(bench.state(), "Stable");
    assert_eq!(bench.beat(with_instance(beat("c", -2))), "-2");
    bench.pass(seconds(30));
    assert_eq!(bench.beat(beat("a", 3)), "3");
    bench.pass(seconds(15));
    assert_eq!(bench.beat(beat("a", 3)), "4 [0, 1, 2, 3]");
}

#[test]
fn new_partitions_and_topics_are_assigned_and_deleted_ones_revoked() {
    let mut bench = start(Settings::default());
    let subscribed_topic_names = Some(vec![TOPICS[1].into(), TOPICS[0].into()]);
    bench.beat(Beat {
        subscribed_topic_names,
        ..join("a")
    });
    bench.set_cluster([4, 0, 7], Duration::ZERO);
    assert_eq!(bench.beat(beat("a", 2)), "2");
    bench.set_cluster([5, 1, 7], Duration::ZERO);
    assert_eq!(bench.beat(beat("a", 2)), "3 [0, 1, 2, 3, 4, 0]");
    bench.set_cluster([0, 1, 7], Duration::ZERO);
    bench.restart();
    assert_eq!(bench.beat(beat("a", 3)), "3 [0]");
}

#[test]
fn the_assignment_interval_delays_the_target_but_not_revoking_an_unsubscribed_topic() {
    let mut bench = start(Settings::default());
    bench.set_cluster([4, 0, 0], seconds(1));
    bench.beat(join("a"));
    assert_eq!(bench.beat(join("b")), "2 []");
    assert_eq!(bench.state(), "Assigning");
    let subscribed_topic_names = Some(Vec::new());
    assert_eq!(
        bench.beat(Beat {
            subscribed_topic_names,
            ..beat("a", 2)
        }),
        "2 []"
    );
    assert_eq!(bench.beat(owning(beat("a", 2), &orders(&[]))), "2");
    bench.pass(seconds(1));
    assert_eq!(bench.beat(beat("b", 2)), "4 [0, 1, 2, 3]");
}

#[test]
fn the_assignor_is_the_one_that_most_members_name() {
    let mut bench = start(Settings::default());
    for (member, named, chosen) in [
        ("a", None, "uniform"),
        ("b", Some("range"), "range"),
        ("c", Some("uniform"), "uniform"),
        ("d", Some("range"), "range"),
    ] {
        let server_assignor = named.map(Into::into);
        bench.beat(Beat {
            server_assignor,
            ..join(member)
        });
        assert_eq!(bench.describe().assignor_name, chosen);
    }
}

#[test]
fn a_heartbeat_whose_records_are_not_appended_changes_nothing() {
    let mut bench = start(Settings::default());
    bench.beat(join("a"));
    let before = bench.describe();
    bench.fail = Some(AppendFailed::NotEnoughReplicas);
    assert_eq!(bench.beat(join("b")), "COORDINATOR_NOT_AVAILABLE");
    assert_eq!(bench.beat(beat("a", -1)), "COORDINATOR_NOT_AVAILABLE");
    assert_eq!(bench.beat(beat("a", 2)), "2");
    assert_eq!(bench.describe(), before);
}

#[test]
fn a_target_larger_than_a_batch_is_written_in_parts() {
    let mut bench = start(Settings {
        batch_bytes_max: 2_000,
        ..Settings::default()
    });
    bench.set_cluster([0; 3], Duration::ZERO);
    let epochs: Vec<_> = (0..20)
        .map(|n| bench.send_beat(join(&n.to_string())))
        .collect();
    bench.set_cluster([1_000, 0, 0], Duration::ZERO);
    let mut epoch = epochs[19].member_epoch;
    let mut heartbeats = 0;
    while heartbeats == 0 || bench.state() == "Assigning" {
        epoch = bench.send_beat(beat("19", epoch)).member_epoch;
        heartbeats += 1;
        assert!(heartbeats < 10 && epoch > 0);
    }
    assert!(heartbeats > 2);
    for member in bench.describe().members {
        assert_eq!(
            member.target_assignment.topic_partitions[0]
                .partitions
                .len(),
            50
        );
    }
}

#[test]
fn members_are_bounded_by_the_group_size_and_by_the_memory_budget() {
    let memory_budget = Arc::new(CoordinatorMemory::new(20_000));
    let mut bench = start(Settings {
        consumer_group_size_max: 2,
        memory_budget: memory_budget.clone(),
        ..Settings::default()
    });
    bench.set_cluster([4, 1_000, 0], Duration::ZERO);
    let subscribed_topic_names = Some(vec![TOPICS[1].into()]);
    let large = Beat {
        subscribed_topic_names,
        ..join("a")
    };
    assert_eq!(bench.beat(large), "GROUP_MAX_SIZE_REACHED");
    assert_eq!(memory_budget.used(), 0);
    bench.stable_pair(join("b"));
    assert_eq!(bench.beat(join("c")), "GROUP_MAX_SIZE_REACHED");
    assert!(memory_budget.used() > 4_000);
    bench.pass(seconds(45 + 600));
    assert_eq!((bench.state(), memory_budget.used()), ("Dead", 0));
}

#[test]
fn a_member_whose_partitions_exceed_the_budget_waits_and_keeps_its_session() {
    let mut bench = start(Settings {
        memory_budget: Arc::new(CoordinatorMemory::new(20_000)),
        ..Settings::default()
    });
    bench.beat(join("a"));
    bench.set_cluster([1_000, 0, 0], Duration::ZERO);
    for _ in 0..2 {
        assert_eq!(bench.beat(beat("a", 2)), "COORDINATOR_NOT_AVAILABLE");
        bench.pass(seconds(30));
    }
    bench.set_cluster([5, 0, 0], Duration::ZERO);
    assert_eq!(bench.beat(beat("a", 2)), "3 [0, 1, 2, 3, 4]");
}

#[test]
fn members_that_join_during_a_rebalance_do_not_start_another_rebalance() {
    let mut bench = start(Settings::default());
    for member in ["a", "b", "c", "d"] {
        bench.beat(join(member));
    }
    let events = bench.transcript();
    let count = |what: &str| events.matches(what).count();
    assert_eq!(count("rebalance started"), 2, "{events}");
    assert_eq!(count("rebalance continues: new member"), 2, "{events}");
}

#[test]
fn admin_requests_know_the_type_of_a_group() {
    let mut bench = start(Settings::default());
    bench.stable_pair(with_instance(join("b")));
    for (state, group_type, found) in [
        ("stable", "Consumer", 1),
        ("Stable", "classic", 0),
        ("Reconciling", "consumer", 0),
    ] {
        let states = vec![state.into()];
        let types = vec![group_type.into()];
        let listed = bench.call(Request::ListGroups(ListGroups { states, types }));
        assert!(matches!(listed, Reply::ListGroups(groups) if groups.len() == found));
    }
    let described = bench.call(Request::DescribeGroups(vec!["g".into()]));
    assert!(matches!(described, Reply::DescribeGroups(groups) if groups[0].error_code == 69));
    let delete = |bench: &mut Bench| match bench.call(Request::DeleteGroups(vec!["g".into()])) {
        Reply::DeleteGroups(results) => error(results[0].error_code).name(),
        other => panic!("{other:?}"),
    };
    assert_eq!(delete(&mut bench), "NON_EMPTY_GROUP");
    bench.leave(&[(Some(&"a".into()), None), (None, Some("host-1"))]);
    assert_eq!(delete(&mut bench), "NONE");
    assert_eq!(bench.state(), "Dead");
    assert!(
        bench
            .compacted()
            .iter()
            .all(|at| bench.log[*at].value.is_none())
    );
}
