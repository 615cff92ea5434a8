//! The client suites: clients of others against the built binary, a real Kafka, or any broker.
//!
//! The drivers are in `tests/clients/`: one in Python, and `rdkafka/` in Rust. This starts the
//! broker, hands them its address and reads their closing lines.

use crate::foreign;
use crate::kafka;
use crate::node::{Node, Starting};
use crate::process::{
    build_tested, built, command, create_dir, in_ci, installed, open_log, root, run_logged, target,
};
use crate::rdkafka;
use crate::setup;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

const DRIVERS_MAX: Duration = Duration::from_secs(540);
const BUILD_MAX: Duration = Duration::from_secs(900);

/// Settings of the broker that is started for a run, under Kafka's names: groups that form at once,
/// and what kafka-python's own tests want.
const SETTINGS: [(&str, &str); 3] = [
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.min.session.timeout.ms", "1000"),
    ("num.partitions", "4"),
];

const NODES: u16 = 3;
const HEALTHY_MAX: &str = "30s";

/// Which broker the drivers speak to.
pub(crate) enum Broker {
    /// The binary of this checkout, on an empty directory.
    Built,
    /// Three of them, through one that is not the controller.
    Cluster,
    /// A real Kafka of so many nodes, started for the run.
    Kafka { nodes: u16 },
    /// Somebody else's.
    At(String),
}

impl Broker {
    /// One that is started for the run.
    pub(crate) const fn started(against_kafka: bool, cluster: bool) -> Self {
        match (against_kafka, cluster) {
            (true, true) => Self::Kafka { nodes: NODES },
            (true, false) => Self::Kafka { nodes: 1 },
            (false, true) => Self::Cluster,
            (false, false) => Self::Built,
        }
    }
}

pub(crate) struct Options {
    pub(crate) broker: Broker,
    pub(crate) only: Vec<String>,
    /// Whether transcripts are written instead of compared.
    pub(crate) record: bool,
    /// Whether to leave out the tests that also run against three nodes.
    pub(crate) single_node_only: bool,
}

/// For a person: the drivers' lines go to standard output.
pub(crate) fn run_shown(
    against_kafka: bool,
    bootstrap: Option<String>,
    cluster: bool,
    only: Vec<String>,
    record: bool,
) -> Result<(), String> {
    let log = target().join("verify/clients.log");
    let _ = std::fs::remove_file(&log);
    let broker = match bootstrap {
        Some(address) => Broker::At(address),
        None => Broker::started(against_kafka, cluster),
    };
    let options = Options {
        broker,
        only,
        record,
        single_node_only: false,
    };
    let result = run(&options, &log);
    print!("{}", std::fs::read_to_string(&log).unwrap_or_default());
    result
}

pub(crate) fn run(options: &Options, log: &Path) -> Result<(), String> {
    match &options.broker {
        Broker::At(bootstrap) => drive(bootstrap, None, options, log),
        Broker::Kafka { nodes } => {
            let mut set = SETTINGS
                .map(|(name, value)| format!("{name}={value}"))
                .to_vec();
            if *nodes > 1 {
                set.push(format!("default.replication.factor={nodes}"));
            }
            let kafka = kafka::Running::start_for_clients(*nodes, set)?;
            let data = (*nodes == 1).then(|| kafka.data_dir());
            drive(&kafka.bootstrap(), data.as_deref(), options, log)
        }
        Broker::Built | Broker::Cluster => {
            run_logged(&mut build_tested(), log, BUILD_MAX)?;
            let data = target().join(format!("clients/data-{}", std::process::id()));
            create_dir(&data)?;
            let driven = match options.broker {
                Broker::Cluster => on_cluster(&data, options, log),
                _ => on_one(&data, options, log),
            };
            let _ = std::fs::remove_dir_all(&data);
            driven
        }
    }
}

fn on_one(data: &Path, options: &Options, log: &Path) -> Result<(), String> {
    let (binary, node_log) = node(log, "node", 0)?;
    let node = Node::start_by(binary, data, &node_log).map_err(|e| told_in(&e, &node_log))?;
    let driven = drive(&node.kafka.clone(), Some(data), options, log);
    let stopped = node.stop();
    driven.and(stopped)
}

fn on_cluster(data: &Path, options: &Options, log: &Path) -> Result<(), String> {
    let ports = kafka::free_ports(NODES).ok_or("no free ports for the nodes")?;
    let voters = (0..NODES).map(|id| format!("{id}@127.0.0.1:{}", ports + id));
    let voters: Vec<String> = voters.collect();
    let mut starting = Vec::new();
    for id in 0..NODES {
        let (mut binary, node_log) = node(log, &format!("node{id}"), id)?;
        binary.env("CHRONIK_VOTERS", voters.join(","));
        let data = data.join(id.to_string());
        let node = Starting::begin(binary, &data, &node_log)?;
        starting.push((node, node_log));
    }
    let mut nodes = Vec::new();
    for (node, node_log) in starting {
        nodes.push(node.until_ready().map_err(|e| told_in(&e, &node_log))?);
    }
    let controller = healthy(&nodes[0])?;
    let through = usize::from(controller == 0);
    let driven = drive(&nodes[through].kafka, None, options, log);
    let left = healthy(&nodes[through]).map(drop);
    let stopped = nodes.into_iter().map(Node::stop);
    let stopped = stopped.fold(Ok(()), Result::and);
    driven.and(left).and(stopped)
}

/// The id of the controller, once the cluster is well.
fn healthy(node: &Node) -> Result<u64, String> {
    let mut status = command(built("debug", "chronik"));
    status
        .args(["cluster", "status", "--json", "--wait-healthy", HEALTHY_MAX])
        .args(["--bootstrap", &node.kafka]);
    let said = status
        .output()
        .map_err(|e| format!("cannot ask for the cluster's status: {e}"))?;
    let overview: serde_json::Value = serde_json::from_slice(&said.stdout).unwrap_or_default();
    match overview["metadata"]["controller"].as_u64() {
        Some(controller) if said.status.success() => Ok(controller),
        _ => Err(format!(
            "the cluster is not healthy: {}",
            String::from_utf8_lossy(&said.stderr)
        )),
    }
}

/// The binary with the settings of a run, and where its log goes, which is new.
///
/// Ids begin at 0, as those of a real Kafka's nodes in a run.
fn node(log: &Path, name: &str, id: u16) -> Result<(Command, PathBuf), String> {
    let stage = log.file_stem().and_then(|stem| stem.to_str());
    let stage = stage.ok_or("the log has no name")?;
    let node_log = log.with_file_name(format!("{stage}-{name}.log"));
    let _ = std::fs::remove_file(&node_log);
    let mut binary = command(built("debug", "chronik"));
    binary
        .envs(SETTINGS.map(|(name, value)| (variable(name), value)))
        .env(variable("node.id"), id.to_string())
        // kafka-python's own tests want it set, as a real Kafka has it; port 0 is told as the one
        // that the system chose.
        .env(variable("advertised.listeners"), "127.0.0.1:0");
    Ok((binary, node_log))
}

fn told_in(reason: &str, node_log: &Path) -> String {
    format!("{reason} (log in {})", node_log.display())
}

/// The environment variable of a setting.
fn variable(name: &str) -> String {
    format!("CHRONIK_{}", name.replace('.', "_").to_uppercase())
}

/// Outside CI a missing toolchain skips its suite by name; in CI it is a failure.
fn skip(log: &Path, what: &str) -> Result<(), String> {
    if in_ci() {
        return Err(what.to_owned());
    }
    let mut file = open_log(log)?;
    writeln!(file, "skipped suite {what}").map_err(|e| e.to_string())
}

/// Both kinds of drivers, each as far as it is installed and asked for.
///
/// `data` is the broker's data directory, where it is on this machine.
fn drive(
    bootstrap: &str,
    data: Option<&Path>,
    options: &Options,
    log: &Path,
) -> Result<(), String> {
    let python = if !options.only.is_empty() && options.only.iter().all(|name| rdkafka::ours(name))
    {
        Ok(())
    } else {
        drive_python(bootstrap, data, options, log)
    };
    let rdkafka = if options.single_node_only || !rdkafka::chosen(&options.only) {
        Ok(())
    } else if let Some(program) = rdkafka::missing() {
        skip(log, &format!("rdkafka: {program} is not installed"))
    } else {
        rdkafka::drive(bootstrap, &options.only, log)
    };
    python.and(rdkafka)
}

fn drive_python(
    bootstrap: &str,
    data: Option<&Path>,
    options: &Options,
    log: &Path,
) -> Result<(), String> {
    let Some(python) = setup::clients_python() else {
        return skip(log, "clients: their Python packages are not installed");
    };
    let work = target().join(format!("clients/work-{}", std::process::id()));
    create_dir(&work)?;
    // The drivers skip, by name, the tests whose program is missing; in CI none may be.
    for program in ["kcat", "java", "javac", "node"]
        .into_iter()
        .filter(|_| in_ci())
    {
        if !installed(program) {
            return Err(format!("{program} is not installed"));
        }
    }
    if in_ci() && !foreign::ready() {
        return Err("clients in other languages are not set up".to_owned());
    }
    let mut drivers = command(python);
    // Bytecode next to the sources would be written outside target/.
    drivers
        .arg("-B")
        .arg(root().join("tests/clients/run.py"))
        .args(["--bootstrap", bootstrap, "--work"])
        .arg(&work)
        .stdin(Stdio::null());
    if let Some(libs) = setup::kafka_libs() {
        drivers.arg("--kafka-libs").arg(libs);
    }
    if let Some(data) = data {
        drivers.arg("--data-dir").arg(data);
    }
    if matches!(
        options.broker,
        Broker::Cluster | Broker::Kafka { nodes: 2.. }
    ) {
        drivers.arg("--cluster");
    }
    if options.single_node_only {
        drivers.arg("--single-node-only");
    }
    if options.record {
        drivers.arg("--record");
    }
    for name in options.only.iter().filter(|name| !rdkafka::ours(name)) {
        drivers.args(["--only", name]);
    }
    let result = run_logged(&mut drivers, log, DRIVERS_MAX);
    let _ = std::fs::remove_dir_all(&work);
    result
}
