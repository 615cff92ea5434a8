//! Processes that are killed or paused.

use std::time::Duration;

use rustix::process::Signal;

use super::super::load::{Load, TOPIC};
use super::super::{Cluster, Told, in_time, pause};
use super::{SMALL, replaced};
use crate::wire;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_controller_is_killed_and_with_it_what_it_leads() {
    let mut cluster = Cluster::start_with(SMALL);
    let load = Load::start(&cluster).await;
    let killed = cluster.controller(1).await;
    cluster.kill(killed);
    replaced(&cluster, &load, killed).await;
    let heir = cluster.controller(cluster.others(killed)[0]).await;
    cluster.restart(killed);
    load.finish(&cluster).await;
    // The new controller detected the failure from the closed connections, long before the session timeout.
    let told: &[(&str, &[usize])] = &[("broker_gone", &[heir]), ("broker_fenced", &[heir])];
    cluster.assert_told(told, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_than_the_controller_is_killed_as_a_leader_and_again_as_a_mere_follower() {
    let mut cluster = Cluster::start_with(SMALL);
    let load = Load::start(&cluster).await;
    let controller = cluster.controller(1).await;
    let [killed, _] = cluster.others(controller);
    // After the first kill, other nodes lead its partitions until the leader rebalance, which comes minutes later.
    for leads in [true, false] {
        let whole = |told: &Told| told.in_sync(3);
        let told = cluster.until_all_tell(&[1, 2, 3], &[TOPIC], whole).await;
        let mut leaders = told.partitions.values().map(|p| p.leader);
        let is_leader = leaders.any(|leader| usize::try_from(leader) == Ok(killed));
        assert_eq!(is_leader, leads, "{told:?}");
        cluster.kill(killed);
        replaced(&cluster, &load, killed).await;
        cluster.restart(killed);
    }
    load.finish(&cluster).await;
    let told: &[(&str, &[usize])] = &[
        ("broker_gone", &[controller]),
        ("broker_fenced", &[controller]),
    ];
    cluster.assert_told(told, &[]).await;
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
    load.goes_on().await;
    load.finish(&cluster).await;
    // The last node may start late, and an offset commit can arrive while the first node is alone in the ISR.
    let may = &["broker_fenced", "group_append_failed"];
    cluster.assert_told(&[], may).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_stands_still_for_less_than_its_session_keeps_what_it_leads() {
    let cluster = Cluster::start_with(&format!("{SMALL}broker.session.timeout.ms = 60000\n"));
    let load = Load::start(&cluster).await;
    let still = cluster.controller(1).await;
    let [other, _] = cluster.others(still);
    let before = cluster.told(other, &[TOPIC]).await;
    cluster.node(still).pause().unwrap();
    let led_again = async {
        while cluster.controller(other).await == still {
            pause().await;
        }
    };
    in_time("another controller", led_again).await;
    cluster.node(still).signal(Signal::CONT);
    load.goes_on().await;
    assert_eq!(cluster.told(other, &[TOPIC]).await, before);
    load.finish(&cluster).await;
    cluster.assert_told(&[], &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_stands_still_for_longer_is_replaced_and_comes_back() {
    let cluster = Cluster::start_with(SMALL);
    let load = Load::start(&cluster).await;
    let still = cluster.controller(1).await;
    cluster.node(still).pause().unwrap();
    replaced(&cluster, &load, still).await;
    let heir = cluster.controller(cluster.others(still)[0]).await;
    cluster.node(still).signal(Signal::CONT);
    load.finish(&cluster).await;
    let told: &[(&str, &[usize])] = &[("broker_fenced", &[heir]), ("was_fenced", &[still])];
    cluster.assert_told(told, &["no_leader"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_waits_while_the_controllers_majority_stands_still() {
    // The pause is longer than the Raft leader's lease.
    const STILL: Duration = Duration::from_secs(1);
    let cluster = Cluster::start_with("broker.session.timeout.ms = 60000\n");
    let controller = cluster.controller(1).await;
    let connection = cluster.connect(controller).await;
    let others = cluster.others(controller);
    for id in others {
        cluster.node(id).pause().unwrap();
    }
    tokio::time::sleep(STILL).await;
    tokio::join!(wire::create_topic(&connection, "orders", &[]), async {
        tokio::time::sleep(STILL).await;
        for id in others {
            cluster.node(id).signal(Signal::CONT);
        }
    });
    let whole = |told: &Told| told.partitions.len() == 1;
    cluster.until_all_tell(&[1, 2, 3], &["orders"], whole).await;
}
