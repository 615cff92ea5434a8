//! Network faults: links that are cut in one or both directions, nodes that clients can reach but other nodes cannot,
//! and slow links.

use chronik_client::Connection;
use chronik_protocol::Codec;
use chronik_types::ErrorCode;

use super::super::links::with_links;
use super::super::load::{Load, TOPIC};
use super::super::{Cluster, MetadataView, in_time, topic};
use super::{SMALL, short_sessions, until_failed_over};
use crate::wire::{batch, produce_request, read_partition};

#[test]
fn a_node_that_receives_nothing_from_the_controller_is_fenced_until_the_link_is_restored() {
    with_links("a link cut one way", async |links| {
        let mut cluster = Cluster::linked(links, &short_sessions());
        cluster.start_all();
        let load = Load::start(&cluster).await;
        let controller = cluster.controller(1).await;
        let [deaf, _] = cluster.others(controller);
        cluster.links().cut(controller, deaf).unwrap();
        until_failed_over(&cluster, &load, deaf).await;
        cluster.links().restore(controller, deaf).unwrap();
        load.finish(&cluster).await;
        let events: &[(&str, &[usize])] =
            &[("broker_fenced", &[controller]), ("was_fenced", &[deaf])];
        cluster.assert_events(events, &["no_leader"]).await;
    });
}

#[test]
fn a_disconnected_node_is_fenced_until_it_reconnects() {
    with_links("a link cut both ways", async |links| {
        let mut cluster = Cluster::linked(links, &short_sessions());
        cluster.start_all();
        let load = Load::start(&cluster).await;
        let gone = cluster.controller(1).await;
        cluster.links().disconnect(gone).unwrap();
        until_failed_over(&cluster, &load, gone).await;
        let new_controller = cluster.controller(cluster.others(gone)[0]).await;
        cluster.links().reconnect(gone).unwrap();
        load.finish(&cluster).await;
        let events: &[(&str, &[usize])] = &[
            ("broker_fenced", &[new_controller]),
            ("was_fenced", &[gone]),
        ];
        cluster.assert_events(events, &["no_leader"]).await;
    });
}

#[test]
fn a_leader_that_is_cut_off_acknowledges_nothing_to_the_clients_it_still_has() {
    with_links("a leader that is cut off", async |links| {
        let mut cluster = Cluster::linked(links, &short_sessions());
        cluster.start_all();
        let load = Load::start(&cluster).await;
        let stale = cluster.controller(1).await;
        let reported = cluster.metadata_view(stale, &[TOPIC]).await;
        let led = reported.partitions.into_iter();
        let mut led = led.filter(|(_, p)| usize::try_from(p.leader) == Ok(stale));
        let ((_, partition), _) = led.next().unwrap();
        let client = cluster.connect(stale).await;
        for other in cluster.others(stale) {
            cluster.links().cut(stale, other).unwrap();
            cluster.links().cut(other, stale).unwrap();
        }
        // The write is refused both before and after the other nodes take over.
        assert_refused(&client, partition).await;
        until_failed_over(&cluster, &load, stale).await;
        assert_refused(&client, partition).await;
        let new_controller = cluster.controller(cluster.others(stale)[0]).await;
        for other in cluster.others(stale) {
            cluster.links().restore(stale, other).unwrap();
            cluster.links().restore(other, stale).unwrap();
        }
        load.finish(&cluster).await;
        cluster.until_logged(stale, "event=\"truncating\"").await;
        let stored = read_partition(&client, TOPIC, partition).await;
        assert!(stored.iter().all(|(_, value)| value != NEVER));
        let events: &[(&str, &[usize])] = &[
            ("broker_fenced", &[new_controller]),
            ("was_fenced", &[stale]),
        ];
        cluster.assert_events(events, &["no_leader"]).await;
    });
}

/// A value that must never be readable.
const NEVER: &[u8] = b"18446744073709551615";

/// Checks that a write with `acks=all` fails, because this leader cannot reach its followers.
async fn assert_refused(client: &Connection, partition: i32) {
    let mut request = produce_request(TOPIC, partition, batch(Codec::None, NEVER));
    request.timeout_ms = 500;
    let response = in_time("the leader's response", client.call(&request, 9)).await;
    let code = response.unwrap().responses[0].partition_responses[0].error_code;
    let code = ErrorCode::from_code(code).unwrap();
    assert!(code.is_retriable(), "{code:?}");
}

#[test]
fn a_follower_that_is_megabytes_behind_catches_up_over_a_slow_link() {
    with_links("a slow link", async |links| {
        let mut cluster = Cluster::linked(links, SMALL);
        cluster.start_all();
        let client = cluster.client(1).await;
        client.create_topic(&topic("slow", 5)).await.unwrap();
        let whole = |reported: &MetadataView| reported.in_sync(3);
        cluster
            .until_metadata_agrees(&[1, 2, 3], &["slow"], whole)
            .await;
        // All partitions get the same leader, so that the follower receives one response of the maximum size.
        for id in [3, 2] {
            assert_eq!(cluster.take(id).terminate(), Some(0));
        }
        cluster.restart(2);
        let two = |reported: &MetadataView| reported.in_sync(2);
        let reported = cluster.until_metadata_agrees(&[1, 2], &["slow"], two).await;
        for ((_, partition), state) in &reported.partitions {
            let leader = cluster.connect(state.leader as usize).await;
            let request =
                produce_request("slow", *partition, batch(Codec::None, &vec![7; 900_000]));
            let response = leader.call(&request, 9).await.unwrap();
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        }
        cluster.links().throttle(3, "4mbit").unwrap();
        cluster.restart(3);
        cluster.until_metadata_agrees(&[1], &["slow"], whole).await;
    });
}
