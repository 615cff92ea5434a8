//! Wall clocks that differ between the nodes.

use super::super::Cluster;
use super::super::load::Load;
use super::super::status::{json, status};
use super::{SMALL, replaced};
use crate::faketime::Faketime;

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

    let told = json(&status(&cluster.kafka.join(","), &["--json"]));
    let ahead = |at: usize| told["nodes"][at]["clock_ahead_ms"].as_i64().unwrap();
    for (one, next) in [(0, 1), (1, 2)] {
        let apart = ahead(next) - ahead(one);
        assert!((50_000..70_000).contains(&apart), "{told:#}");
    }
    // They are compared with that of the controller.
    let notes = told["notes"].to_string();
    assert_eq!(notes.matches("the clock of node").count(), 2, "{told:#}");

    let killed = cluster.controller(1).await;
    cluster.kill(killed);
    replaced(&cluster, &load, killed).await;
    let heir = cluster.controller(cluster.others(killed)[0]).await;
    cluster.restart(killed);
    load.finish(&cluster).await;
    let told: &[(&str, &[usize])] = &[("broker_gone", &[heir]), ("broker_fenced", &[heir])];
    cluster.assert_told(told, &[]).await;
}
