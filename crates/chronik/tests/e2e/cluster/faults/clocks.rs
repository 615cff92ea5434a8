//! Wall clocks that are a minute apart.
//!
//! `libfaketime` tells a process another time of day and leaves its monotonic clock alone. Where it is
//! not installed, and outside of CI, the test says so by name and passes.

use std::path::{Path, PathBuf};

use super::super::Cluster;
use super::super::load::Load;
use super::super::status::{json, status};
use super::{SMALL, replaced};
use crate::filesystem::skip;

/// Where Debian has it: in the folder of the machine's architecture.
fn libfaketime() -> Option<PathBuf> {
    let mut folders = std::fs::read_dir("/usr/lib").ok()?;
    folders.find_map(|folder| {
        let library = folder.ok()?.path().join("faketime/libfaketime.so.1");
        library.is_file().then_some(library)
    })
}

impl Cluster {
    /// Has the clock of a node that is still to be started be wrong by so many seconds.
    fn set_clock(&mut self, library: &Path, id: usize, seconds: i64) {
        let environment = [
            ("LD_PRELOAD", library.display().to_string()),
            ("FAKETIME", format!("{seconds:+}")),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
            // A process that is killed would leave its shared memory behind.
            ("FAKETIME_DISABLE_SHM", "1".to_owned()),
        ];
        self.nodes.launcher_mut(id).envs(environment);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clocks_are_a_minute_apart_while_a_controller_is_killed() {
    let Some(library) = libfaketime() else {
        let why = "libfaketime is not installed (`cargo xtask setup --system`)";
        return skip("clocks that are a minute apart", why);
    };
    let mut cluster = Cluster::with(SMALL);
    cluster.set_clock(&library, 1, -60);
    cluster.set_clock(&library, 3, 60);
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
