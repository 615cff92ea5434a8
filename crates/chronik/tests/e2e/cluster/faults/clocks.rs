//! Wall clocks that differ between the nodes.

use chronik_protocol::Codec;
use chronik_testkit::finding_texts;

use super::super::load::Load;
use super::super::status::{json, status};
use super::super::{Cluster, MetadataView, in_time, pause, topic};
use super::{SMALL, until_failed_over};
use crate::faketime::Faketime;
use crate::wire::{batch, produce_request, read_partition};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clocks_are_a_minute_apart_while_a_controller_is_killed() {
    let Some(faketime) = Faketime::find("clocks that are a minute apart") else {
        return;
    };
    let mut cluster = Cluster::with(SMALL);
    faketime.shift(cluster.nodes.launcher_mut(1), -60);
    faketime.shift(cluster.nodes.launcher_mut(3), 60);
    cluster.start_all();
    let load = Load::start(&cluster).await;

    let reported = json(&status(&cluster.kafka.join(","), &["--json"]));
    let ahead = |at: usize| reported["nodes"][at]["clock_ahead_ms"].as_i64().unwrap();
    for (one, next) in [(0, 1), (1, 2)] {
        let apart = ahead(next) - ahead(one);
        assert!((50_000..70_000).contains(&apart), "{reported:#}");
    }
    // Each node's clock is compared with the controller's clock, so the status reports the two other nodes.
    let notes = finding_texts(&reported, "note").to_string();
    assert_eq!(
        notes.matches("the clock of node").count(),
        2,
        "{reported:#}"
    );

    let killed = cluster.controller(1).await;
    cluster.kill(killed);
    until_failed_over(&cluster, &load, killed).await;
    let new_controller = cluster.controller(cluster.others(killed)[0]).await;
    cluster.restart(killed);
    load.finish(&cluster).await;
    let events: &[(&str, &[usize])] = &[
        ("broker_gone", &[new_controller]),
        ("broker_fenced", &[new_controller]),
    ];
    cluster.assert_events(events, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_clock_is_a_month_ahead_deletes_nothing_by_time() {
    let Some(faketime) = Faketime::find("a clock that is a month ahead") else {
        return;
    };
    let mut cluster = Cluster::with(&format!("{SMALL}log.retention.check.interval.ms = 50\n"));
    // The first node usually is the controller.
    faketime.shift(cluster.nodes.launcher_mut(1), 30 * 86_400);
    cluster.start_all();
    let client = cluster.client(1).await;
    let by_time = topic("by-time", 3);
    let mut by_size = topic("by-size", 3);
    by_size.configs = vec![("retention.bytes".to_owned(), "0".to_owned())];
    let connection = cluster.connect(1).await;
    let mut partitions = Vec::new();
    for topic in [by_time, by_size] {
        client.create_topic(&topic).await.unwrap();
        let name = topic.name.as_str();
        let whole = |reported: &MetadataView| reported.in_sync(3);
        let reported = cluster
            .until_metadata_agrees(&[1, 2, 3], &[name], whole)
            .await;
        let ((_, led), _) = reported
            .partitions
            .iter()
            .find(|(_, p)| p.leader == 1)
            .unwrap();
        let request = produce_request(name, *led, batch(Codec::None, b"value"));
        let response = connection.call(&request, 9).await.unwrap();
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        partitions.push(*led);
    }
    // Wait until retention has deleted the record in `by-size`. The record in `by-time` is older. So if time-based
    // retention were going to delete that older record, it would have done so by the end of this wait.
    cluster
        .until_logged(1, "event=\"retention\" topic=by-size")
        .await;
    let kept = read_partition(&connection, "by-time", partitions[0]).await;
    assert_eq!(kept, [(0, b"value".to_vec())]);

    let only_the_first_is_suspended = async {
        loop {
            let reported = json(&status(&cluster.address(2), &["--json"]));
            if let [warning] = &finding_texts(&reported, "warning").as_array().unwrap()[..] {
                break warning.to_string();
            }
            pause().await;
        }
    };
    let warning = in_time("one warning", only_the_first_is_suspended).await;
    assert!(
        warning.contains("node 1 has suspended deletion by time"),
        "{warning}"
    );
}
