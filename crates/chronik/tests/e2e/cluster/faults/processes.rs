//! Processes that are killed or paused.

use std::time::Duration;

use rustix::process::Signal;

use super::super::load::{Load, TOPIC};
use super::super::{Cluster, MetadataView, in_time, pause};
use super::{SMALL, until_failed_over};
use crate::wire;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_controller_is_killed_and_its_partitions_fail_over() {
    let mut cluster = Cluster::start_with(SMALL);
    let load = Load::start(&cluster).await;
    let killed = cluster.controller(1).await;
    cluster.kill(killed);
    until_failed_over(&cluster, &load, killed).await;
    let new_controller = cluster.controller(cluster.others(killed)[0]).await;
    cluster.restart(killed);
    load.finish(&cluster).await;
    // The new controller detected the failure from the closed connections, long before the session timeout.
    let events: &[(&str, &[usize])] = &[
        ("broker_gone", &[new_controller]),
        ("broker_fenced", &[new_controller]),
    ];
    cluster.assert_events(events, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_non_controller_is_killed_as_a_leader_and_again_as_a_follower() {
    let mut cluster = Cluster::start_with(SMALL);
    let load = Load::start(&cluster).await;
    let controller = cluster.controller(1).await;
    let [killed, _] = cluster.others(controller);
    // The node is killed twice. The second time it is only a follower, because it regains its leaderships only at the
    // next leader rebalance, which is minutes later.
    for leads in [true, false] {
        let whole = |reported: &MetadataView| reported.in_sync(3);
        let reported = cluster
            .until_metadata_agrees(&[1, 2, 3], &[TOPIC], whole)
            .await;
        let mut leaders = reported.partitions.values().map(|p| p.leader);
        let is_leader = leaders.any(|leader| usize::try_from(leader) == Ok(killed));
        assert_eq!(is_leader, leads, "{reported:?}");
        cluster.kill(killed);
        until_failed_over(&cluster, &load, killed).await;
        cluster.restart(killed);
    }
    load.finish(&cluster).await;
    let events: &[(&str, &[usize])] = &[
        ("broker_gone", &[controller]),
        ("broker_fenced", &[controller]),
    ];
    cluster.assert_events(events, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_three_are_killed_at_once() {
    let mut cluster = Cluster::start_with(SMALL);
    let load = Load::start(&cluster).await;
    for id in 1..=3 {
        cluster.node(id).signal(Signal::KILL);
    }
    for id in 1..=3 {
        cluster.kill(id);
    }
    cluster.start_all();
    load.until_all_partitions_advance().await;
    load.finish(&cluster).await;
    // The last node may start late, and an offset commit can arrive while the first node is alone in the ISR.
    let allowed = &["broker_fenced", "group_append_failed"];
    cluster.assert_events(&[], allowed).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_paused_for_less_than_the_session_timeout_keeps_its_leaderships() {
    let cluster = Cluster::start_with(&format!("{SMALL}broker.session.timeout.ms = 60000\n"));
    let load = Load::start(&cluster).await;
    let paused = cluster.controller(1).await;
    let [other, _] = cluster.others(paused);
    let before = cluster.metadata_view(other, &[TOPIC]).await;
    cluster.node(paused).pause().unwrap();
    let led_again = async {
        while cluster.controller(other).await == paused {
            pause().await;
        }
    };
    in_time("another controller", led_again).await;
    cluster.node(paused).signal(Signal::CONT);
    load.until_all_partitions_advance().await;
    assert_eq!(cluster.metadata_view(other, &[TOPIC]).await, before);
    load.finish(&cluster).await;
    cluster.assert_events(&[], &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_paused_beyond_the_session_timeout_is_fenced_and_rejoins() {
    let cluster = Cluster::start_with(SMALL);
    let load = Load::start(&cluster).await;
    let paused = cluster.controller(1).await;
    cluster.node(paused).pause().unwrap();
    until_failed_over(&cluster, &load, paused).await;
    let new_controller = cluster.controller(cluster.others(paused)[0]).await;
    cluster.node(paused).signal(Signal::CONT);
    load.finish(&cluster).await;
    let events: &[(&str, &[usize])] = &[
        ("broker_fenced", &[new_controller]),
        ("was_fenced", &[paused]),
    ];
    cluster.assert_events(events, &["no_leader"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_waits_while_a_majority_of_the_voters_is_paused() {
    // The pause is longer than the Raft leader's lease.
    const PAUSE: Duration = Duration::from_secs(1);
    let cluster = Cluster::start_with("broker.session.timeout.ms = 60000\n");
    let controller = cluster.controller(1).await;
    let connection = cluster.connect(controller).await;
    let others = cluster.others(controller);
    for id in others {
        cluster.node(id).pause().unwrap();
    }
    tokio::time::sleep(PAUSE).await;
    tokio::join!(wire::create_topic(&connection, "orders", &[]), async {
        tokio::time::sleep(PAUSE).await;
        for id in others {
            cluster.node(id).signal(Signal::CONT);
        }
    });
    let whole = |reported: &MetadataView| reported.partitions.len() == 1;
    cluster
        .until_metadata_agrees(&[1, 2, 3], &["orders"], whole)
        .await;
}
