//! Tests the backup of a cluster whose nodes do not share a store, or that loses a partition.

use serde_json::{Value, json};

use super::super::{Cluster, in_time, pause};
use super::advice::create;
use super::short_sessions;
use crate::migrate::read;
use crate::node::data_dir;

fn with_store(store: &str) -> String {
    let interval = "chronik.remote.upload.interval.ms = 200";
    format!(
        "{}\nchronik.remote.url = \"file://{store}\"\n{interval}\n",
        short_sessions()
    )
}

async fn backed_up(cluster: &Cluster) -> Value {
    let words = ["remote", "status", "--wait", "5s", "--json"];
    let status = async {
        loop {
            if let (Some(0), text) = cluster.node(1).command(&words) {
                break serde_json::from_str(&text).unwrap();
            }
            pause().await;
        }
    };
    in_time("the backup", status).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recreated_partition_keeps_its_records_in_the_backup() {
    let dir = data_dir();
    let store = dir.path().to_str().unwrap();
    let mut cluster = Cluster::start_with(&with_store(store));
    create(&cluster, "lost", "3").await;
    cluster.node(1).run("produce lost", "more\n");
    assert_eq!(backed_up(&cluster).await["same_store"], true);
    cluster.kill(3);
    let unknown = async {
        while !cluster
            .node(1)
            .command(&["remote", "status"])
            .1
            .contains("no leader: lost-0")
        {
            pause().await;
        }
    };
    in_time("the problem", unknown).await;
    let recreate = [
        "cluster",
        "recreate-partitions",
        "--lost-nodes",
        "3",
        "--yes",
    ];
    let recreated = async {
        while cluster.node(1).command(&recreate).0 != Some(0) {
            pause().await;
        }
    };
    in_time("the recreation", recreated).await;
    assert_eq!(
        backed_up(&cluster).await["shortened_partitions"],
        json!(["lost-0"])
    );
    let restore = |name: &str, more: &str| {
        let line = format!(
            "remote restore --from {store} lost --as {name} --replication-factor 1 --json{more}"
        );
        let printed = cluster.node(1).run(&line, "");
        (read(&cluster.node(1), name), printed)
    };
    assert_eq!(restore("first", "").0, "0=before 1=more");

    cluster.node(1).run("produce lost", "after\n");
    backed_up(&cluster).await;
    let (records, printed) = restore("second", "");
    assert!(
        records == "0=after" && printed.contains("--generation 1"),
        "{records} {printed}"
    );
    assert_eq!(restore("third", " --generation 1").0, "0=before 1=more");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_different_stores_or_none_are_a_problem() {
    let dir = data_dir();
    let mut cluster = Cluster::start_with(&short_sessions());
    for id in [1, 2] {
        assert_eq!(cluster.take(id).terminate(), Some(0));
        let url = format!("chronik.remote.url=file://{}/{id}", dir.path().display());
        let window = format!("chronik.remote.restore.window.ms={id}200000");
        cluster
            .nodes
            .launcher_mut(id)
            .args(["--set", &url, "--set", &window]);
        cluster.restart(id);
    }
    let reported = async {
        loop {
            let (code, printed) = cluster.node(3).command(&["cluster", "status"]);
            if code == Some(1) && printed.contains("different stores (node 1; node 2)") {
                break printed;
            }
            pause().await;
        }
    };
    let printed = in_time("the problem", reported).await;
    assert!(printed.contains("node 3 backs nothing up"), "{printed}");
    assert!(
        printed.contains("window.ms of node 1 is not used, because node 3 has a safer value"),
        "{printed}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_configured_on_only_one_node_is_a_warning_and_does_not_cover_the_others() {
    let dir = data_dir();
    let mut cluster = Cluster::start_with(&short_sessions());
    create(&cluster, "uncovered", "3").await;
    assert_eq!(cluster.take(1).terminate(), Some(0));
    let url = format!("chronik.remote.url=file://{}", dir.path().display());
    cluster.nodes.launcher_mut(1).args(["--set", &url]);
    cluster.restart(1);
    let printed = cluster.node(2).run("cluster status --wait-healthy 60s", "");
    assert!(printed.contains("node 3 backs nothing up"), "{printed}");
    let (code, printed) = cluster.node(2).command(&["remote", "status"]);
    let lost = "would be lost now: up to all records of 1 partition that no node backs up";
    assert!(code == Some(1) && printed.contains(lost), "{printed}");
}
