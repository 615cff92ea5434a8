//! The Grafana dashboard and the alert rules name only metrics that a node serves.

use std::collections::BTreeSet;
use std::process::Command;

use crate::node::{BINARY, Node, data_dir};

const DASHBOARD: &str = include_str!("../../../../deploy/monitoring/grafana-dashboard.json");
const RULES: &str = include_str!("../../../../deploy/monitoring/prometheus-rules.yml");

fn metric_names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let is_metric = |word: &&str| word.starts_with("chronik_") || word.starts_with("process_");
    words.filter(is_metric).collect()
}

#[test]
fn every_metric_of_the_dashboard_and_the_alert_rules_is_served() {
    let dir = data_dir();
    let mut init = Command::new(BINARY);
    init.args(["tls", "init", "--dir"])
        .arg(dir.path().join("pki"));
    assert!(init.output().unwrap().status.success());
    let keystore = dir.path().join("pki/node-localhost.pem");
    let keystore = format!("ssl.keystore.location={}", keystore.display());
    let mut flags = vec!["--dev", "--listen", "SSL://127.0.0.1:0", "--set", &keystore];
    flags.extend(["--set", "chronik.http.tls=false"]);
    flags.extend(["--set", "offsets.topic.num.partitions=1"]);
    flags.extend(["--set", "chronik.findings.interval.ms=500"]);
    let store = format!("chronik.remote.url=file://{}/store", dir.path().display());
    let tables = format!("chronik.table.url=file://{}/lake", dir.path().display());
    flags.extend(["--set", &store, "--set", &tables]);
    let mut node = Node::start_with(&dir.path().join("data"), &flags);
    node.0.kafka = node.kafka.split(',').next().unwrap().to_owned();
    // Series with labels exist only after the first record, commit and error.
    node.run("produce t", "a\n");
    node.run("consume t -g g --commit --from-beginning -n 1", "");
    node.run("topic alter t --config chronik.table=append", "");
    node.run("table status --wait 30s", "");
    assert_eq!(node.command(&["topic", "create", "t"]).0, Some(1));

    node.run("topic create records", "");
    node.run("produce recrods", "a\n");
    node.wait_for_line("finding_started");
    let metrics = node.metrics();
    let named = [DASHBOARD, RULES].map(metric_names);
    assert!(named.iter().all(|names| names.len() > 10), "{named:?}");
    let mut missing: Vec<_> = named.into_iter().flatten().collect();
    missing.retain(|name| !metrics.has(name));
    assert_eq!(missing, [""; 0]);
    serde_json::from_str::<serde_json::Value>(DASHBOARD).unwrap();
}
