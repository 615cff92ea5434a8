//! Reassignments under Kafka's replication throttles, and the metrics that report them.

use std::time::{Duration, Instant};

use chronik_protocol::Codec;

use super::deletions::create;
use super::moving::{TOPIC, reassign};
use super::{Cluster, MetadataView, in_time};
use crate::wire;

const BATCH_BYTES: u32 = 10_000;
const BATCHES: u32 = 40;

fn set(cluster: &Cluster, scope: &str, setting: &str) {
    let args = ["config", "set"].into_iter().chain(scope.split(' '));
    let args: Vec<_> = args.chain([setting]).collect();
    let (code, output) = cluster.node(1).command(&args);
    assert_eq!(code, Some(0), "{output}");
}

/// Adds node 3 as a replica of a partition that is on nodes 1 and 2, while a client writes to the partition. `side`
/// selects whether the leader or the follower is throttled.
async fn add_a_replica(side: &str, throttled_node: usize) {
    let cluster = Cluster::start();
    let leader = cluster.connect(1).await;
    create(&leader, TOPIC, [[1, 2], [2, 1]]).await;
    let whole = |reported: &MetadataView| reported.in_sync(2);
    cluster
        .until_metadata_agrees(&[1, 2, 3], &[TOPIC], whole)
        .await;
    let rate = format!("{side}.replication.throttled.rate");
    let list = format!("{side}.replication.throttled.replicas=*");
    set(&cluster, "--cluster", &format!("{rate}=0"));
    set(&cluster, &format!("--topic {TOPIC}"), &list);
    let write = async |bytes: u32| {
        let batch = wire::batch(Codec::None, &vec![7; bytes as usize]);
        let written = wire::produce(&leader, TOPIC, batch).await;
        assert_eq!(written.map(|(code, _)| code), Some(0));
    };
    // The in-sync follower is in the list of throttled replicas too, but a rate of 0 must not block these writes.
    for _ in 0..BATCHES {
        write(BATCH_BYTES).await;
    }
    reassign(&leader, &[Some(vec![1, 2, 3])]).await;
    for _ in 0..10 {
        write(1).await;
    }
    let throttled = format!("chronik_replication_throttled_bytes_total{{throttle=\"{side}\"}}");
    let throttled = || cluster.node(throttled_node).metric(&throttled);
    let of_leader = |name| cluster.node(1).metric(name);
    assert_eq!(of_leader("chronik_partitions_reassigning"), 1.0);
    assert_eq!(throttled(), 0.0);
    let expands = of_leader("chronik_isr_expands_total");

    let started = Instant::now();
    let scope = format!("--broker {throttled_node}");
    set(&cluster, &scope, &format!("{rate}=200KB/s"));
    let moved = async {
        while of_leader("chronik_partitions_reassigning") > 0.0 {
            write(1).await;
        }
    };
    in_time("the end of the reassignment", moved).await;
    // The duration is checked only against a lower bound, so the check cannot fail on a slow machine.
    assert!(started.elapsed() > Duration::from_millis(1700));
    assert!(throttled() >= f64::from(BATCHES * BATCH_BYTES));
    assert!(of_leader("chronik_isr_expands_total") > expands);
    for name in [
        "process_cpu_seconds_total",
        "process_start_time_seconds",
        "process_resident_memory_bytes",
        "process_virtual_memory_bytes",
        "process_threads",
        "process_open_fds",
        "process_max_fds",
    ] {
        assert!(of_leader(name) > 0.0, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reassignment_keeps_to_the_leaders_rate_and_ends_while_records_arrive() {
    add_a_replica("leader", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reassignment_keeps_to_the_followers_rate_and_ends_while_records_arrive() {
    add_a_replica("follower", 3).await;
}
