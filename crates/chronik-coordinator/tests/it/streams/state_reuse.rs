//! Tests that tasks are assigned to the processes that have their state, and that a task switches between active and
//! standby without being closed.

use chronik_protocol::generated::streams_group_heartbeat_request::TaskOffset;

use super::*;

/// A shard whose topology has twelve stateful tasks.
fn with_twelve_tasks() -> Bench {
    let mut bench = Bench::new();
    let topics = [("orders", 12), ("store", 12)];
    set_topics(&mut bench, &topics, StreamsConfig::default());
    bench
}

/// A join that reports these partitions with their offsets.
fn reporting(member: &str, offsets: impl IntoIterator<Item = (i32, i64)>) -> Beat {
    let offsets = offsets.into_iter().map(|(partition, offset)| TaskOffset {
        subtopology_id: "0".into(),
        partition,
        offset,
    });
    Beat {
        task_offsets: Some(offsets.collect()),
        ..join(member)
    }
}

const ON_DISK: [(&str, [i32; 4]); 3] = [
    ("a", [1, 2, 7, 11]),
    ("b", [0, 3, 4, 8]),
    ("c", [5, 6, 9, 10]),
];

fn active_partitions(bench: &mut Bench) -> Vec<Vec<i32>> {
    let targets = targets(bench).into_iter();
    targets
        .map(|tasks| {
            tasks
                .iter()
                .filter(|task| task.2)
                .map(|task| task.1)
                .collect()
        })
        .collect()
}

#[test]
fn after_a_restart_each_task_goes_to_the_process_with_the_newest_state() {
    let bench = &mut with_twelve_tasks();
    let delayed = StreamsConfig {
        initial_delay: seconds(1),
        ..StreamsConfig::default()
    };
    set_topics(bench, &[("orders", 12), ("store", 12)], delayed);
    for (member, own) in ON_DISK {
        // Each process also has outdated state of all other tasks.
        let offset = |partition| (partition, if own.contains(&partition) { 900 } else { 100 });
        send(bench, reporting(member, (0..12).map(offset)));
    }
    assert_eq!(active_partitions(bench), ON_DISK.map(|entry| entry.1));
    assert_eq!(describe(bench).members[0].task_offsets[1].offset, 900);
}

#[test]
fn instances_that_start_one_after_another_get_their_own_tasks_back() {
    let bench = &mut with_twelve_tasks();
    for (member, own) in ON_DISK {
        send(
            bench,
            reporting(member, own.map(|partition| (partition, 900))),
        );
        bench.pass(seconds(1));
    }
    assert_eq!(active_partitions(bench), ON_DISK.map(|entry| entry.1));
    for (member, _) in ON_DISK {
        assert_eq!(exchange(bench, beat(member, -1)), "-1");
    }
}

#[test]
fn a_task_that_is_reported_twice_is_refused() {
    let twice = reporting("a", [(1, 5), (1, 6)]);
    assert_eq!(exchange(&mut start(), twice), "INVALID_REQUEST");
}

#[test]
fn a_task_changes_between_standby_and_active_without_leaving_its_member() {
    let bench = &mut start();
    let config = StreamsConfig {
        standby_replicas: 1,
        ..StreamsConfig::default()
    };
    set_topics(bench, &[("orders", 2), ("store", 2)], config);
    let tasks = |active: [bool; 2]| -> Tasks {
        (0..)
            .zip(active)
            .map(|(partition, is_active)| ("0".into(), partition, is_active))
            .collect()
    };
    send(bench, join("a"));
    bench.pass(seconds(1));
    assert_eq!(exchange(bench, beat("a", 1)), "2 [0_0 0_1]");
    send(bench, join("b"));
    bench.pass(seconds(1));
    assert_eq!(
        exchange(bench, owning("a", 2, &tasks([true, true]))),
        "2 [0_0 (0_1)]"
    );
    bench.restart_compacted();
    assert_eq!(exchange(bench, beat("b", 2)), "3 [(0_0)]");
    assert_eq!(
        exchange(bench, owning("a", 2, &tasks([true, false]))),
        "3 [0_0 (0_1)]"
    );
    assert_eq!(exchange(bench, beat("b", 3)), "3 [(0_0) 0_1]");

    send(bench, beat("a", -1));
    bench.pass(seconds(1));
    // Send the heartbeat twice, as if the first response had been lost.
    for _ in 0..2 {
        assert_eq!(
            exchange(bench, owning("b", 3, &tasks([false, true]))),
            "4 [0_0 0_1]"
        );
    }
}
