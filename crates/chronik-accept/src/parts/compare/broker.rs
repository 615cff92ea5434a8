//! The two brokers of a comparison. Only one of them runs at a time.
//!
//! Both processes stay up for the whole comparison, pinned to core 0, because the JVM needs 20 million records to reach
//! its full speed. The broker that is not being measured is stopped with SIGSTOP, so it uses no CPU time and keeps its
//! JIT-compiled code.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use chronik_testkit::process::supervised;
use chronik_testkit::{Launcher, Node, Reserved};

use super::tls::TlsFiles;
use crate::cluster::View;
use crate::load::in_time;
use crate::setup::block_on;
use crate::{Setup, kafka};

/// The CPU cores to which the broker and its client are pinned.
pub(super) const BROKER_CORE: &str = "0";
pub(super) const CLIENT_CORE: &str = "1";

/// The settings that differ from Kafka's defaults:
///
/// - The session timeout is long, so that a paused node does not lose its session.
/// - The delete delay is short, so that the files of deleted topics are gone before the next run.
/// - The initial rebalance delay of a new group is short, which shortens the time between two runs.
///
/// The first two settings do not affect any measurement.
const KAFKA_OVERRIDES: [&str; 3] = [
    "broker.session.timeout.ms=86400000",
    "log.segment.delete.delay.ms=100",
    "group.initial.rebalance.delay.ms=500",
];

/// The settings that differ from Chronik's defaults. They match the last two of `KAFKA_OVERRIDES`.
const CHRONIK_OVERRIDES: [(&str, &str); 2] = [
    ("chronik.trash.ms", "0"),
    ("group.initial.rebalance.delay.ms", "500"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum System {
    Chronik,
    Kafka,
}

impl System {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Chronik => "chronik",
            Self::Kafka => "kafka",
        }
    }
}

pub(super) struct Broker {
    pub(super) system: System,
    pub(super) node: Node,
    /// The broker's non-default settings, for the report page.
    pub(super) flags: String,
    data_dir: PathBuf,
    /// The ports of the plaintext listener, Kafka's controller and the TLS listener.
    ports: Vec<Reserved>,
}

fn prepared(mut launcher: Launcher, system: System, logs: &Path, is_pinned: bool) -> Launcher {
    let log = logs.join(format!("{}.log", system.name()));
    if is_pinned {
        launcher.wrapper(["taskset", "-c", BROKER_CORE]);
    }
    launcher.supervised().log_file(log);
    launcher
}

/// Returns a command that is pinned to the clients' core.
pub(super) fn on_client_core(program: &Path) -> Command {
    let mut pinned = supervised("taskset");
    pinned.args(["-c", CLIENT_CORE]).arg(program);
    pinned
}

impl Broker {
    /// Starts a Chronik node in an empty directory below `dir`, with default settings except for `CHRONIK_OVERRIDES`.
    pub(super) fn chronik(
        setup: &Setup,
        dir: &Path,
        tls: Option<&TlsFiles>,
        is_pinned: bool,
    ) -> Result<Self, String> {
        let system = System::Chronik;
        let data_dir = dir.join("chronik");
        let mut launcher = prepared(
            Launcher::new(setup.chronik(), &data_dir),
            system,
            &setup.work,
            is_pinned,
        );
        let settings = CHRONIK_OVERRIDES;
        for (setting, value) in &settings {
            launcher.setting(setting, value);
        }
        let ports = Reserved::consecutive(3)?;
        launcher.listen(ports[0].address);
        if let Some(tls) = tls {
            launcher.listen(client_listeners(&ports));
            for (setting, value) in tls.settings() {
                launcher.setting(setting, value);
            }
            // The warm-up reads the metrics over HTTP.
            launcher.setting("chronik.http.tls", "false");
        }
        let node = launcher.start()?;
        node.check_ready()?;
        Ok(Self {
            system,
            node,
            flags: settings
                .iter()
                .map(|(name, value)| format!("{name}={value}"))
                .collect::<Vec<_>>()
                .join(" "),
            data_dir,
            ports,
        })
    }

    /// Starts one combined Kafka node, with default settings except for `KAFKA_OVERRIDES`.
    pub(super) fn kafka(
        setup: &Setup,
        dir: &Path,
        tls: Option<&TlsFiles>,
        is_pinned: bool,
    ) -> Result<Self, String> {
        let system = System::Kafka;
        let dir = dir.join("kafka");
        let ports = Reserved::consecutive(3)?;
        let address = ports[0].address;
        let hosts = [address.ip().to_string()];
        let mut set = KAFKA_OVERRIDES.map(str::to_owned).to_vec();
        if let Some(tls) = tls {
            let listeners = format!(
                "{},CONTROLLER://{}",
                client_listeners(&ports),
                ports[1].address
            );
            let protocols = "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL";
            set.push(format!("listeners={listeners}"));
            set.push(format!("advertised.listeners={listeners}"));
            set.push(format!("listener.security.protocol.map={protocols}"));
            set.extend(
                tls.settings()
                    .map(|(name, value)| format!("{name}={value}")),
            );
        }
        let set: Vec<&str> = set.iter().map(String::as_str).collect();
        let words = kafka::commands(setup, &dir, &hosts, address.port(), &set)?.concat();
        let (java, args) = words.split_first().ok_or("no command to start Kafka")?;
        let mut launcher = prepared(Launcher::foreign(java), system, &setup.work, is_pinned);
        let node = launcher.listen(address).args(args).spawn()?;
        block_on(in_time("Kafka to start", until_registered(&node.kafka)))?;
        let jvm = args.iter().map(String::as_str);
        let jvm: Vec<&str> = jvm.filter(|arg| arg.starts_with("-X")).collect();
        Ok(Self {
            system,
            node,
            flags: format!("{}; {}", jvm.join(" "), KAFKA_OVERRIDES.join(" ")),
            data_dir: dir.join("n1/data"),
            ports,
        })
    }

    pub(super) fn pid(&self) -> u32 {
        self.node.pid()
    }

    pub(super) fn bootstrap(&self) -> String {
        self.ports[0].address.to_string()
    }

    pub(super) fn tls_bootstrap(&self) -> String {
        self.ports[2].address.to_string()
    }

    /// The directory that contains the partition directories.
    pub(super) fn data_dir(&self) -> &Path {
        &self.data_dir
    }
}

fn client_listeners(ports: &[Reserved]) -> String {
    format!(
        "PLAINTEXT://{},SSL://{}",
        ports[0].address, ports[2].address
    )
}

/// Waits until a node's metadata lists a broker.
async fn until_registered(address: &str) {
    while !View::request(address)
        .await
        .is_ok_and(|view| !view.brokers.is_empty())
    {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
