//! Runs `tests/cluster/start.sh` and `stop.sh` on ports that the test has reserved.

use std::path::Path;
use std::process::Command;

use chronik_client::{Client, NewTopic};

use crate::node::{Reserved, data_dir};

/// Reserves three ports; returns the reservations and the ports as a list.
fn ports() -> (Vec<Reserved>, String) {
    let reserved: Vec<_> = (0..3).map(|_| Reserved::new().unwrap()).collect();
    let ports = reserved.iter().map(|r| r.address.port().to_string());
    let ports = ports.collect::<Vec<_>>().join(" ");
    (reserved, ports)
}

/// Runs the scripts, and stops the cluster on drop, even if the test fails.
struct Scripts<'a> {
    dir: &'a Path,
    ports: [String; 3],
}

impl Scripts<'_> {
    fn run(&self, script: &str, arguments: &[&str]) -> (bool, String) {
        let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/cluster");
        let [kafka, internal, http] = &self.ports;
        let output = Command::new(format!("{root}/{script}"))
            .args(arguments)
            .env("CHRONIK", env!("CARGO_BIN_EXE_chronik"))
            .env("CLUSTER_DIR", self.dir)
            .env("KAFKA_PORTS", kafka)
            .env("INTERNAL_PORTS", internal)
            .env("HTTP_PORTS", http)
            .output()
            .unwrap();
        let printed = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8(printed).unwrap())
    }
}

impl Drop for Scripts<'_> {
    fn drop(&mut self) {
        self.run("stop.sh", &[]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s13_the_scripts_start_three_nodes_that_tell_their_milestones_and_stop_them() {
    let dir = data_dir();
    let (kafka, kafka_ports) = ports();
    let (_internal, internal_ports) = ports();
    let (_http, http_ports) = ports();
    let scripts = Scripts {
        dir: dir.path(),
        ports: [kafka_ports, internal_ports, http_ports],
    };
    let (started, printed) = scripts.run("start.sh", &[]);
    assert!(started, "{printed}");
    assert_eq!(printed.matches("serves on").count(), 3, "{printed}");

    let addresses: Vec<_> = kafka.iter().map(|k| k.address.to_string()).collect();
    let client = Client::connect(&addresses[2..]).await.unwrap();
    let topic = NewTopic {
        name: "made".to_owned(),
        ..NewTopic::default()
    };
    client.create_topic(&topic).await.unwrap();
    assert_eq!(client.cluster().brokers.len(), 3);

    for id in 1..=3 {
        let log = dir.path().join(format!("logs/node{id}.log"));
        let log = std::fs::read_to_string(log).unwrap();
        let mut rest = log.as_str();
        for milestone in [
            "starting",
            "in_cluster",
            "leader_known",
            "registered",
            "ready",
        ] {
            let text = format!("event=\"{milestone}\"");
            let at = rest.find(&text);
            rest = &rest[at.unwrap_or_else(|| panic!("no {text} in its place:\n{log}"))..];
        }
        assert!(log.matches("event=\"stage\"").count() >= 4, "{log}");
    }

    // `start.sh` leaves running nodes alone, and restarts the stopped one.
    let (stopped, printed) = scripts.run("stop.sh", &["2"]);
    assert!(stopped, "{printed}");
    let (started, again) = scripts.run("start.sh", &[]);
    assert!(started, "{again}");
    assert_eq!(again.matches("serves on").count(), 3, "{again}");
    for (script, printed) in [("stop.sh", "is stopped"), ("stop.sh", "is stopped")] {
        let (done, reported) = scripts.run(script, &[]);
        assert!(done, "{reported}");
        assert_eq!(reported.matches(printed).count(), 3, "{reported}");
    }
    assert!(Client::connect(&addresses).await.is_err());
}
