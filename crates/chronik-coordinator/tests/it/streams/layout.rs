//! The tasks and internal topics of a topology, and the assignor.

use chronik_protocol::generated::streams_group_heartbeat_request::CopartitionGroup;

use super::*;

/// Sends a first heartbeat and returns the result as text: the error, or else the status code with the internal topics
/// to create or the status detail.
fn layout(topics: &[(&'static str, usize)], subtopologies: Vec<Subtopology>) -> String {
    let mut bench = Bench::new();
    set_topics(&mut bench, topics, StreamsConfig::default());
    let (response, missing) = send(&mut bench, join_with("a", subtopologies));
    if response.error_code != 0 {
        assert_eq!(bench.state(), "Dead");
        return error(response.error_code).name().to_owned();
    }
    assert_eq!(bench.state(), "NotReady");
    let status = response.status.unwrap().pop().unwrap();
    let missing: Vec<_> = missing
        .iter()
        .map(|topic| format!("{}={}", topic.name, topic.partitions))
        .collect();
    if missing.is_empty() {
        format!("{} {}", status.status_code, status.status_detail)
    } else {
        format!("{} {}", status.status_code, missing.join(" "))
    }
}

/// Subtopologies 0 and 1 write to the repartition topic `r`. Subtopology 2 reads `r` and has the changelog `store`.
fn repartitioned(partitions: i32, joined: &[&str]) -> Vec<Subtopology> {
    let writing = |id, topic| Subtopology {
        repartition_sink_topics: vec!["r".into()],
        ..reading(id, &[topic])
    };
    let last = Subtopology {
        repartition_source_topics: vec![internal("r", partitions)],
        state_changelog_topics: vec![internal("store", 0)],
        copartition_groups: vec![CopartitionGroup {
            source_topics: (0..).take(joined.len()).collect(),
            repartition_source_topics: vec![0],
            ..CopartitionGroup::default()
        }],
        ..reading("2", joined)
    };
    vec![last, writing("0", "x"), writing("1", "y")]
}

#[test]
fn internal_topics_get_the_partition_counts_of_the_classic_protocol() {
    let topics = [("x", 3), ("y", 5), ("z", 2), ("w", 4)];
    assert_eq!(layout(&topics, repartitioned(0, &[])), "3 r=5 store=5");
    assert_eq!(layout(&topics, repartitioned(7, &[])), "3 r=7 store=7");
    assert_eq!(layout(&topics, repartitioned(0, &["z"])), "3 r=2 store=2");
    let mut chain = repartitioned(4, &[]);
    chain[0].repartition_sink_topics = vec!["s".into()];
    chain.push(Subtopology {
        repartition_source_topics: vec![internal("s", 0)],
        ..reading("3", &[])
    });
    assert_eq!(layout(&topics, chain), "3 r=4 s=4 store=4");
}

#[test]
fn missing_and_wrongly_partitioned_topics_are_named_in_the_status() {
    let topics = [("x", 3), ("y", 5), ("z", 2), ("w", 4), ("r", 6)];
    let different = "2 Following topics do not have the same number of partitions:";
    assert_eq!(
        layout(&[], repartitioned(0, &[])),
        "1 Source topics x, y are missing."
    );
    assert_eq!(
        layout(&topics, repartitioned(0, &["z", "w"])),
        format!("{different} [{{w=4, z=2}}]")
    );
    assert_eq!(
        layout(&topics, repartitioned(6, &["z"])),
        format!("{different} [{{r=6, z=2}}]")
    );
    assert_eq!(
        layout(&topics, repartitioned(0, &[])),
        "2 Existing topic r has different number of partitions: expected 5, found 6"
    );
    assert_eq!(
        layout(&topics, repartitioned(i32::MAX, &[])),
        "2 The topology has more than 100000 tasks."
    );
}

#[test]
fn an_invalid_topology_creates_no_group() {
    let fixed = Subtopology {
        state_changelog_topics: vec![internal("store", 1)],
        ..stateful()
    };
    let unwritten = repartitioned(0, &[])[..1].to_vec();
    for invalid in [
        vec![fixed],
        vec![stateful(), stateful()],
        vec![reading("0", &[])],
        unwritten,
    ] {
        assert_eq!(
            layout(&[("orders", 1)], invalid),
            "STREAMS_INVALID_TOPOLOGY"
        );
    }
}

#[test]
fn tasks_are_assigned_once_the_topics_exist_and_the_initial_delay_has_passed() {
    let bench = &mut Bench::new();
    let config = StreamsConfig {
        initial_delay: seconds(3),
        ..StreamsConfig::default()
    };
    set_topics(bench, &[("orders", 2)], config.clone());
    assert_eq!(exchange(bench, join("a")), "1 [] status 5 status 3");
    set_topics(bench, &[("orders", 2), ("store", 2)], config);
    bench.pass(seconds(2));
    assert_eq!(exchange(bench, beat("a", 1)), "1 status 5");
    bench.pass(seconds(1));
    assert_eq!(exchange(bench, beat("a", 1)), "3 [0_0 0_1]");
    assert_eq!(bench.state(), "Stable");
}

#[test]
fn the_assignor_balances_and_moves_only_the_tasks_that_a_new_member_gets() {
    let bench = &mut Bench::new();
    set_topics(
        bench,
        &[("orders", 12), ("store", 12), ("x", 12)],
        StreamsConfig::default(),
    );
    let mut before: Vec<Tasks> = Vec::new();
    for member in ["a", "b", "c", "d", "e", "f"] {
        send(
            bench,
            join_with(member, vec![stateful(), reading("1", &["x"])]),
        );
        let after = targets(bench);
        for (total, prefix) in [(24_usize, ""), (12, "0")] {
            let count = |tasks: &Tasks| {
                tasks
                    .iter()
                    .filter(|task| task.0.starts_with(prefix))
                    .count()
            };
            let even = total / after.len()..=total.div_ceil(after.len());
            assert!(
                after.iter().all(|target| even.contains(&count(target))),
                "{after:?}"
            );
        }
        assert_eq!(after.iter().flatten().collect::<BTreeSet<_>>().len(), 24);
        assert!(
            before
                .iter()
                .zip(&after)
                .all(|(old, new)| new.is_subset(old)),
            "{before:?} {after:?}"
        );
        before = after;
    }
}

#[test]
fn a_standby_is_in_another_zone_and_takes_over_its_task() {
    let bench = &mut Bench::new();
    let config = StreamsConfig {
        standby_replicas: 1,
        rack_tags: vec!["zone".into()],
        initial_delay: Duration::ZERO,
    };
    set_topics(bench, &[("orders", 4), ("store", 4)], config);
    let zones = ["east", "east", "west", "west"];
    for (member, name) in ["a", "b", "c", "d"].into_iter().zip(zones) {
        send(
            bench,
            Beat {
                client_tags: Some(zone(name)),
                ..join(member)
            },
        );
    }
    let before = targets(bench);
    let holder = |all: &[Tasks], partition, is_active| {
        all.iter()
            .position(|target| target.contains(&("0".into(), partition, is_active)))
            .unwrap()
    };
    for partition in 0..4 {
        assert_ne!(
            zones[holder(&before, partition, true)],
            zones[holder(&before, partition, false)]
        );
    }
    assert!(before.iter().all(|target| target.len() == 2), "{before:?}");
    send(bench, beat("d", -1));
    let orphan = before[3].iter().find(|task| task.2).unwrap().1;
    assert_eq!(
        holder(&targets(bench), orphan, true),
        holder(&before, orphan, false)
    );
    assert!(exchange(bench, join("untagged")).ends_with("status 6"));
}
