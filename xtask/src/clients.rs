//! The client suites, which run third-party clients against the built binary, a real Kafka, or any other broker.
//!
//! The test drivers are in `tests/clients/`: one in Python, and `rdkafka/` in Rust. This module starts the broker,
//! passes its address to the drivers, and reads their summary lines.

mod secured;

use crate::foreign;
use crate::kafka;
use crate::process::{
    build_tested, built, command, create_dir, in_ci, installed, open_log, root, run_logged, target,
};
use crate::rdkafka;
use crate::setup;
use crate::slow_tests::Tier;
use chronik_testkit::{Addresses, Cluster, Launcher, Node, Reserved};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

/// The deadline for a run that includes the long tests. Several of those tests start their own Kafka or object store,
/// and the two tests of alerts with default settings wait for half an hour.
pub(crate) const ALL_DRIVERS_MAX: Duration = Duration::from_secs(7200);
const BUILD_MAX: Duration = Duration::from_secs(900);

/// The settings of the broker that is started for a run, under Kafka's names. With these settings, groups form at once,
/// and retention and compaction run frequently. kafka-python's own test suite also needs some of them.
const SETTINGS: [(&str, &str); 9] = [
    ("log.cleaner.backoff.ms", "500"),
    ("log.retention.check.interval.ms", "1000"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.min.session.timeout.ms", "1000"),
    ("group.consumer.min.heartbeat.interval.ms", "100"),
    ("group.share.min.heartbeat.interval.ms", "100"),
    ("group.share.min.record.lock.duration.ms", "1000"),
    ("group.streams.min.heartbeat.interval.ms", "100"),
    ("num.partitions", "4"),
];

/// A single node runs with an authorizer, for the tests of ACL tools. The clients connect as a super user.
const AUTHORIZER: [(&str, &str); 2] = [
    (
        "authorizer.class.name",
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    ),
    ("super.users", "User:ANONYMOUS"),
];

const NODES: u16 = 3;
const READY_MAX: Duration = Duration::from_secs(30);
const HEALTHY_MAX: Duration = Duration::from_secs(30);
const STOP_MAX: Duration = Duration::from_secs(20);

/// The broker that the drivers connect to.
pub(crate) enum Broker {
    /// The binary of this checkout, on an empty directory.
    Built,
    /// Three nodes of the built binary. The drivers bootstrap through a node that is not the controller.
    Cluster,
    /// A real Kafka cluster with this many nodes, started for the run.
    Kafka { nodes: u16 },
    /// A broker that is already running at this address.
    At(String),
}

impl Broker {
    /// Selects a broker that is started for the run.
    pub(crate) const fn started(against_kafka: bool, cluster: bool) -> Self {
        match (against_kafka, cluster) {
            (true, true) => Self::Kafka { nodes: NODES },
            (true, false) => Self::Kafka { nodes: 1 },
            (false, true) => Self::Cluster,
            (false, false) => Self::Built,
        }
    }
}

/// The addresses and paths through which the drivers reach a running broker.
struct Endpoints<'a> {
    bootstrap: &'a str,
    /// The broker's data directory, if it is a single node on this machine.
    data: Option<&'a Path>,
    /// The listener of the broker's schema registry, if the broker is the built binary.
    registry: Option<&'a Reserved>,
}

impl<'a> Endpoints<'a> {
    const fn at(bootstrap: &'a str) -> Self {
        Self {
            bootstrap,
            data: None,
            registry: None,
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
    /// Whether to leave out the long tests, as `verify` without `--full` does.
    pub(crate) is_short: bool,
    pub(crate) tier: Tier,
    /// The deadline for each run of the drivers.
    pub(crate) deadline: Duration,
}

/// Runs from the command line, and prints the drivers' output to standard output.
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
        is_short: false,
        tier: Tier::Both,
        deadline: ALL_DRIVERS_MAX,
    };
    let result = run(&options, &log);
    print!("{}", std::fs::read_to_string(&log).unwrap_or_default());
    result
}

pub(crate) fn run(options: &Options, log: &Path) -> Result<(), String> {
    if !secured::is_chosen(options) {
        return run_open(options, log);
    }
    let mut names = options.only.iter();
    let open = if options.only.is_empty() || names.any(|name| !secured::owns(name)) {
        run_open(options, log)
    } else {
        Ok(())
    };
    let secured = secured::run(options, log);
    open.and(secured)
}

/// Runs the tests that use a broker without security.
fn run_open(options: &Options, log: &Path) -> Result<(), String> {
    match &options.broker {
        Broker::At(bootstrap) => drive(&Endpoints::at(bootstrap), options, log),
        Broker::Kafka { nodes } => {
            let mut set = SETTINGS
                .map(|(name, value)| format!("{name}={value}"))
                .to_vec();
            set.push("producer.id.expiration.check.interval.ms=500".to_owned());
            if *nodes > 1 {
                set.push(format!("default.replication.factor={nodes}"));
            } else {
                set.extend(AUTHORIZER.map(|(name, value)| format!("{name}={value}")));
            }
            let kafka = kafka::Running::start_for_clients(*nodes, set)?;
            let data = (*nodes == 1).then(|| kafka.data_dir());
            let endpoints = Endpoints {
                bootstrap: &kafka.bootstrap(),
                data: data.as_deref(),
                registry: None,
            };
            drive(&endpoints, options, log)
        }
        Broker::Built | Broker::Cluster => {
            run_logged(&mut build_tested(), log, BUILD_MAX)?;
            let data = scratch("data", log);
            create_dir(&data)?;
            let driven = match options.broker {
                Broker::Cluster => on_cluster(&data, options, log),
                _ => on_single_node(&data, options, log),
            };
            let _ = std::fs::remove_dir_all(&data);
            driven
        }
    }
}

/// Returns a scratch folder for one run. The name includes the log's name, because one process may run two stages at
/// once, each with its own log.
fn scratch(kind: &str, log: &Path) -> PathBuf {
    let stage = log.file_stem().unwrap_or_default().display();
    target().join(format!("clients/{kind}-{stage}-{}", std::process::id()))
}

fn on_single_node(data: &Path, options: &Options, log: &Path) -> Result<(), String> {
    let mut launcher = Launcher::new(binary(), data);
    configure(&mut launcher, log, "node");
    for (name, value) in AUTHORIZER {
        launcher.setting(name, value);
    }
    let registry = enable_registry(&mut launcher)?;
    let node = launcher.setting("node.id", "0").start()?;
    node.check_ready()?;
    let endpoints = Endpoints {
        bootstrap: &node.kafka,
        data: Some(data),
        registry: Some(&registry),
    };
    let driven = drive(&endpoints, options, log);
    let stopped = stop(node);
    driven.and(stopped)
}

fn on_cluster(data: &Path, options: &Options, log: &Path) -> Result<(), String> {
    // Node ids begin at 0, as they do in a run against a real Kafka.
    let mut cluster = Cluster::of_voters(Addresses::loopback(0)?, &binary(), data);
    let mut registries = Vec::new();
    for id in cluster.addresses.ids() {
        configure(cluster.launcher_mut(id), log, &format!("node{id}"));
        registries.push(enable_registry(cluster.launcher_mut(id))?);
    }
    cluster.start_all()?;
    cluster
        .running()
        .try_for_each(|(_, node)| node.check_ready())?;
    let bootstrap_index = usize::from(healthy(&cluster)? == 0);
    let endpoints = Endpoints {
        registry: Some(&registries[bootstrap_index]),
        ..Endpoints::at(cluster.addresses.kafka_of(bootstrap_index))
    };
    let driven = drive(&endpoints, options, log);
    let left = healthy(&cluster).map(drop);
    let stopped = cluster.addresses.ids().map(|id| stop(cluster.take(id)?));
    let stopped = stopped.fold(Ok(()), Result::and);
    driven.and(left).and(stopped)
}

/// Waits until the cluster is healthy; returns the id of the controller.
fn healthy(cluster: &Cluster) -> Result<u64, String> {
    let status = cluster.wait_healthy(&binary(), HEALTHY_MAX)?;
    let overview: serde_json::Value = serde_json::from_str(&status).unwrap_or_default();
    let controller = overview["metadata"]["controller"].as_u64();
    controller.ok_or_else(|| format!("the cluster status names no controller: {status}"))
}

fn binary() -> PathBuf {
    built("debug", "chronik")
}

/// Gives a node the settings for a run, and a new log file next to the stage's log.
fn configure(launcher: &mut Launcher, log: &Path, name: &str) {
    let stage = log.file_stem().unwrap_or_default().to_string_lossy();
    let node_log = log.with_file_name(format!("{stage}-{name}.log"));
    let _ = std::fs::remove_file(&node_log);
    launcher.supervised().timeout(READY_MAX).log_file(node_log);
    for (name, value) in SETTINGS {
        launcher.setting(name, value);
    }
    // kafka-python's own tests need `advertised.listeners` to be set, as it is in Kafka. The node replaces port 0 with
    // the port that it listens on.
    launcher.setting("advertised.listeners", "127.0.0.1:0");
}

fn enable_registry(launcher: &mut Launcher) -> Result<Reserved, String> {
    let port = Reserved::new()?;
    launcher.setting("chronik.registry.listener", port.address.to_string());
    Ok(port)
}

/// Stops the node. Fails if it has died during the run, or does not shut down cleanly.
fn stop(mut node: Node) -> Result<(), String> {
    node.timeout = STOP_MAX;
    Ok(node.terminate()?)
}

/// Handles a missing toolchain: logs the suite as skipped, or fails in CI.
fn skip(log: &Path, what: &str) -> Result<(), String> {
    if in_ci() {
        return Err(what.to_owned());
    }
    let mut file = open_log(log)?;
    writeln!(file, "skipped suite {what}").map_err(|e| e.to_string())
}

/// Runs the Python and the rdkafka driver, each if it is installed and selected.
fn drive(endpoints: &Endpoints<'_>, options: &Options, log: &Path) -> Result<(), String> {
    let python = if !options.only.is_empty() && options.only.iter().all(|name| rdkafka::ours(name))
    {
        Ok(())
    } else {
        drive_python(endpoints, None, options, log)
    };
    // The rdkafka suite can be left out, because it repeats the scenarios of confluent-kafka, which uses the same C
    // library.
    let is_left_out = options.single_node_only || options.is_short;
    let rdkafka = if is_left_out || !rdkafka::chosen(&options.only) {
        Ok(())
    } else if let Some(program) = rdkafka::missing() {
        skip(log, &format!("rdkafka: {program} is not installed"))
    } else {
        rdkafka::drive(endpoints.bootstrap, &options.only, log)
    };
    python.and(rdkafka)
}

/// Runs the Python driver. If `secured` describes the broker's secured listeners, the driver runs the security tests
/// instead of the others.
fn drive_python(
    endpoints: &Endpoints<'_>,
    secured: Option<&str>,
    options: &Options,
    log: &Path,
) -> Result<(), String> {
    let Some(python) = setup::clients_python() else {
        return skip(log, "clients: their Python packages are not installed");
    };
    let work = scratch("work", log);
    create_dir(&work)?;
    // The drivers skip and list the tests whose program is missing. In CI, a missing program is an error instead.
    for program in ["kcat", "java", "javac", "node"]
        .into_iter()
        .filter(|_| in_ci())
    {
        if !installed(program) {
            return Err(format!("{program} is not installed"));
        }
    }
    if in_ci() && !foreign::ready(!options.is_short) {
        return Err("clients in other languages are not set up".to_owned());
    }
    let mut drivers = command(python);
    // With `-B`, Python writes no bytecode next to the sources, which are outside target/.
    drivers
        .arg("-B")
        .arg(root().join("tests/clients/run.py"))
        .args(["--bootstrap", endpoints.bootstrap, "--work"])
        .arg(&work)
        .stdin(Stdio::null());
    if let Some(libs) = setup::kafka_libs() {
        drivers.arg("--kafka-libs").arg(libs);
    }
    if let Some(data) = endpoints.data {
        drivers.arg("--data-dir").arg(data);
    }
    if let Some(registry) = endpoints.registry {
        let url = format!("http://{}", registry.address);
        drivers
            .args(["--registry", &url, "--chronik"])
            .arg(binary());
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
    if options.is_short {
        drivers.arg("--short");
    }
    drivers.args(match options.tier {
        Tier::Gate => Some("--tier=gate"),
        Tier::Slow => Some("--tier=slow"),
        Tier::Both => None,
    });
    if let Some(secured) = secured {
        drivers.args(["--secured", secured]);
    }
    if options.record {
        drivers.arg("--record");
    }
    for name in options.only.iter().filter(|name| !rdkafka::ours(name)) {
        drivers.args(["--only", name]);
    }
    let result = run_logged(&mut drivers, log, options.deadline);
    let _ = std::fs::remove_dir_all(&work);
    result
}
