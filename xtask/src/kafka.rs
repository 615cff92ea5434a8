//! `cargo xtask kafka`: runs a real Kafka, which is the reference for behaviour that the documentation leaves open.
//!
//! A client test is run against Kafka first. If the test fails there, the test is wrong.
//!
//! Each node is both broker and controller. Node i listens for clients on port `port + 2 (i - 1)`, and its controller
//! listens on the next port. The nodes use this machine's loopback address unless hosts are given. `DIR/nI` holds the
//! properties, data, log and pid of node I.

use crate::process::{self, command, create_dir, open_log, signal, target};
use crate::setup;
use chronik_testkit::Reserved;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const READY_MAX: Duration = Duration::from_secs(60);
const STOP_MAX: Duration = Duration::from_secs(60);

#[derive(clap::Subcommand)]
pub(crate) enum Kafka {
    /// Format DIR if it is new, start its nodes, and wait until clients can see them
    Start(Plan),
    /// Format DIR if it is new, and print each node's start command as a line of JSON
    Commands(Plan),
    /// Stop the nodes of DIR
    Stop {
        #[arg(long, default_value = "target/kafka")]
        dir: PathBuf,
    },
    /// Run a class of Kafka's jars, e.g. org.apache.kafka.tools.TopicCommand --help
    Run {
        class: String,
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
}

pub(crate) fn run(what: Kafka) -> Result<(), String> {
    match what {
        Kafka::Start(plan) => {
            let plan = plan.absolute()?;
            for (node, child) in plan.start(detached)? {
                println!("node {node} pid {} {}", child.id(), plan.address_of(node));
            }
            Ok(())
        }
        Kafka::Commands(plan) => {
            let plan = plan.absolute()?;
            plan.format_if_new()?;
            for node in 1..=plan.nodes {
                println!(
                    "{}",
                    serde_json::json!(words(&plan.command(node, Command::new)?))
                );
            }
            Ok(())
        }
        Kafka::Stop { dir } => stop(&absolute(&dir)?),
        Kafka::Run { class, args } => {
            let mut tool = java(Command::new)?;
            let status = tool.arg(class).args(args).status();
            match status {
                Ok(status) if status.success() => Ok(()),
                Ok(status) => Err(status.to_string()),
                Err(e) => Err(format!("cannot start java: {e}")),
            }
        }
    }
}

/// Returns a command whose process outlives the task runner and is not stopped by Ctrl-C in its terminal.
fn detached(program: &'static str) -> Command {
    let mut command = Command::new(program);
    command.process_group(0);
    command
}

fn absolute(dir: &Path) -> Result<PathBuf, String> {
    std::path::absolute(dir).map_err(|e| format!("{}: {e}", dir.display()))
}

/// A Kafka cluster that runs for one suite, and is stopped on drop.
pub(crate) struct Running {
    plan: Plan,
    children: Vec<(u16, Child)>,
    _ports: Vec<Reserved>,
}

impl Running {
    /// Starts Kafka for a client suite, with empty directories, small heaps, and the additional server properties in
    /// `set`.
    pub(crate) fn start_for_clients(nodes: u16, set: Vec<String>) -> Result<Self, String> {
        Self::start_with_listeners(nodes, None, set)
    }

    /// Like [`Self::start_for_clients`], with more client listeners beside the plaintext one.
    pub(crate) fn start_with_listeners(
        nodes: u16,
        more_listeners: Option<String>,
        set: Vec<String>,
    ) -> Result<Self, String> {
        let ports = Reserved::consecutive(2 * usize::from(nodes))?;
        let plan = Plan {
            dir: target().join(format!("clients/kafka-run-{nodes}-{}", std::process::id())),
            port: ports[0].address.port(),
            nodes,
            hosts: Vec::new(),
            set,
            heap: "512m".to_owned(),
            ids_from_zero: true,
            more_listeners,
        };
        let children = plan.start(command)?;
        Ok(Self {
            plan,
            children,
            _ports: ports,
        })
    }

    pub(crate) fn bootstrap(&self) -> String {
        self.plan.address_of(1)
    }

    /// The data directory of the first node.
    pub(crate) fn data_dir(&self) -> PathBuf {
        self.plan.data_dir(1)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        for (_, child) in &mut self.children {
            process::stop(child, STOP_MAX);
        }
        let _ = std::fs::remove_dir_all(&self.plan.dir);
    }
}

/// The Kafka nodes that share one folder.
#[derive(clap::Args)]
pub(crate) struct Plan {
    #[arg(long, default_value = "target/kafka")]
    dir: PathBuf,
    #[arg(long, default_value_t = 19092)]
    port: u16,
    #[arg(long, default_value_t = 1)]
    nodes: u16,
    /// The hosts of the nodes, separated by commas; nodes without one use 127.0.0.1
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    hosts: Vec<String>,
    /// A server property; may be given several times
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    #[arg(long, default_value = "512m")]
    heap: String,
    /// Whether the first node's id is 0 instead of 1. The test suites of some client libraries expect a node 0.
    #[arg(skip)]
    ids_from_zero: bool,
    #[arg(skip)]
    more_listeners: Option<String>,
}

impl Plan {
    fn absolute(mut self) -> Result<Self, String> {
        self.dir = absolute(&self.dir)?;
        Ok(self)
    }

    fn port_of(&self, node: u16) -> u16 {
        self.port + 2 * (node - 1)
    }

    fn id_of(&self, node: u16) -> u16 {
        node - u16::from(self.ids_from_zero)
    }

    fn host_of(&self, node: u16) -> &str {
        let host = self.hosts.get(usize::from(node) - 1);
        host.map_or("127.0.0.1", String::as_str)
    }

    /// The client address of a node.
    fn address_of(&self, node: u16) -> String {
        format!("{}:{}", self.host_of(node), self.port_of(node))
    }

    fn controller_of(&self, node: u16) -> String {
        format!("{}:{}", self.host_of(node), self.port_of(node) + 1)
    }

    fn node_dir(&self, node: u16) -> PathBuf {
        self.dir.join(format!("n{node}"))
    }

    fn data_dir(&self, node: u16) -> PathBuf {
        self.node_dir(node).join("data")
    }

    fn format_if_new(&self) -> Result<(), String> {
        if self.node_dir(1).join("server.properties").exists() {
            Ok(())
        } else {
            self.format()
        }
    }

    fn command(&self, node: u16, new: fn(&'static str) -> Command) -> Result<Command, String> {
        let mut broker = java(new)?;
        broker
            .args([format!("-Xmx{0}", self.heap), format!("-Xms{0}", self.heap)])
            .arg("kafka.Kafka")
            .arg(self.node_dir(node).join("server.properties"));
        Ok(broker)
    }

    /// Formats the nodes if they are new, starts them, and waits until a client sees them all.
    fn start(&self, new: fn(&'static str) -> Command) -> Result<Vec<(u16, Child)>, String> {
        self.format_if_new()?;
        let mut children = Vec::new();
        for node in 1..=self.nodes {
            let log = self.node_dir(node).join("log");
            let out = open_log(&log)?;
            let mut broker = self.command(node, new)?;
            broker
                .stdin(Stdio::null())
                .stdout(out.try_clone().map_err(|e| e.to_string())?)
                .stderr(out);
            let child = broker
                .spawn()
                .map_err(|e| format!("cannot start java: {e}"))?;
            let pid = self.node_dir(node).join("pid");
            std::fs::write(&pid, child.id().to_string())
                .map_err(|e| format!("cannot write {}: {e}", pid.display()))?;
            children.push((node, child));
        }
        for node in 1..=self.nodes {
            if let Err(reason) = wait_brokers(&self.address_of(node), self.nodes) {
                let log = process::tail(&self.node_dir(node).join("log"), 40);
                for (_, child) in &mut children {
                    process::stop(child, STOP_MAX);
                }
                return Err(format!("{log}\n{reason}"));
            }
        }
        Ok(children)
    }

    fn format(&self) -> Result<(), String> {
        let cluster = kafka_id()?;
        let mut voters = Vec::new();
        let mut controllers = Vec::new();
        for node in 1..=self.nodes {
            let controller = self.controller_of(node);
            voters.push(format!("{}@{controller}:{}", self.id_of(node), kafka_id()?));
            controllers.push(controller);
        }
        for node in 1..=self.nodes {
            let dir = self.node_dir(node);
            create_dir(&dir)?;
            let file = dir.join("server.properties");
            std::fs::write(&file, self.properties(node, &controllers))
                .map_err(|e| format!("cannot write {}: {e}", file.display()))?;
            let mut format = java(command)?;
            format
                .args(["kafka.tools.StorageTool", "format", "-t", &cluster, "-c"])
                .arg(&file);
            match self.nodes {
                1 => format.arg("--standalone"),
                _ => format.args(["--initial-controllers", &voters.join(",")]),
            };
            let log = dir.join("log");
            process::run_logged(&mut format, &log, READY_MAX)
                .map_err(|reason| format!("{}\n{reason}", process::tail(&log, 40)))?;
        }
        Ok(())
    }

    fn properties(&self, node: u16, controllers: &[String]) -> String {
        let address = self.address_of(node);
        let controller = self.controller_of(node);
        let mut listeners = format!("PLAINTEXT://{address},CONTROLLER://{controller}");
        listeners.extend(self.more_listeners.iter().map(|more| format!(",{more}")));
        let mut lines = vec![
            "process.roles=broker,controller".to_owned(),
            format!("node.id={}", self.id_of(node)),
            format!("listeners={listeners}"),
            format!("advertised.listeners={listeners}"),
            format!(
                "controller.quorum.bootstrap.servers={}",
                controllers.join(",")
            ),
            "controller.listener.names=CONTROLLER".to_owned(),
            "inter.broker.listener.name=PLAINTEXT".to_owned(),
            "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT".to_owned(),
            format!("log.dirs={}", self.data_dir(node).display()),
        ];
        if self.nodes == 1 {
            for key in [
                "offsets.topic.replication.factor",
                "transaction.state.log.replication.factor",
                "transaction.state.log.min.isr",
                "share.coordinator.state.topic.replication.factor",
                "share.coordinator.state.topic.min.isr",
            ] {
                lines.push(format!("{key}=1"));
            }
        }
        lines.extend(self.set.iter().cloned());
        lines.join("\n") + "\n"
    }
}

/// The JVM flags that Kafka's own start script passes, except for the heap size.
const JAVA_FLAGS: [&str; 3] = [
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:+ExplicitGCInvokesConcurrent",
];

/// A command's program and arguments.
fn words(command: &Command) -> Vec<String> {
    let program = std::iter::once(command.get_program());
    let words = program.chain(command.get_args());
    words
        .map(|word| word.to_string_lossy().into_owned())
        .collect()
}

/// Whether Kafka's jars and a JVM are installed.
pub(crate) fn is_installed() -> bool {
    setup::kafka_libs().is_some() && process::installed("java")
}

/// Returns the path of this task runner, for programs that prepare Kafka's nodes with `kafka commands`.
pub(crate) fn task_runner() -> Result<PathBuf, String> {
    // `current_exe` is not used, because a build of all targets replaces the running program's file.
    let path = crate::process::built("debug", "xtask");
    path.canonicalize()
        .map_err(|e| format!("{}: {e}", path.display()))
}

/// Returns a `java` command with Kafka's class path.
fn java(new: fn(&'static str) -> Command) -> Result<Command, String> {
    let libs = setup::kafka_libs().ok_or("Kafka's jars are missing: `cargo xtask setup`")?;
    let mut java = new("java");
    java.args(JAVA_FLAGS)
        .args(["-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp"])
        .arg(libs.join("*"));
    Ok(java)
}

/// Stops the nodes whose pid files are in the folder. A pid is skipped if it does not belong to its node any more.
fn stop(dir: &Path) -> Result<(), String> {
    let entries = std::fs::read_dir(dir).map_err(|e| format!("{}: {e}", dir.display()))?;
    let mut stopping = Vec::new();
    for node in entries.flatten().map(|entry| entry.path()) {
        let pid = std::fs::read_to_string(node.join("pid")).unwrap_or_default();
        let Ok(pid) = pid.trim().parse::<u32>() else {
            continue;
        };
        if is_node(pid, &node) {
            signal("TERM", pid);
            stopping.push((pid, node));
        }
    }
    let end = Instant::now() + STOP_MAX;
    for (pid, node) in stopping {
        while is_node(pid, &node) {
            if Instant::now() > end {
                signal("KILL", pid);
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }
    Ok(())
}

fn is_node(pid: u32, node: &Path) -> bool {
    let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let properties = node.join("server.properties");
    String::from_utf8_lossy(&line).contains(&*properties.to_string_lossy())
}

/// Returns a random 16-byte id in Kafka's format: base64url without padding. The id never starts with a dash, because a
/// command line would parse it as an option.
fn kafka_id() -> Result<String, String> {
    let mut random = std::fs::File::open("/dev/urandom").map_err(|e| e.to_string())?;
    loop {
        let mut bytes = [0_u8; 16];
        random.read_exact(&mut bytes).map_err(|e| e.to_string())?;
        let id = base64_url(bytes);
        if !id.starts_with('-') {
            return Ok(id);
        }
    }
}

fn base64_url(bytes: [u8; 16]) -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    // The first 21 digits encode six bits each. The remaining two of the 128 bits are the upper bits of the last digit.
    let number = u128::from_be_bytes(bytes);
    let digit = |place: u32| match place {
        21 => (number & 0b11) << 4,
        _ => (number >> (122 - 6 * place)) & 0b11_1111,
    };
    (0..22)
        .map(|place| char::from(DIGITS[digit(place) as usize]))
        .collect()
}

/// Waits until a Metadata response lists at least this many brokers.
fn wait_brokers(address: &str, brokers: u16) -> Result<(), String> {
    let end = Instant::now() + READY_MAX;
    while Instant::now() < end {
        if brokers_known(address).is_ok_and(|known| known >= u32::from(brokers)) {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    Err(format!(
        "no {brokers} brokers at {address} after {} s",
        READY_MAX.as_secs()
    ))
}

/// Returns the number of brokers in a Metadata v1 response.
fn brokers_known(address: &str) -> std::io::Result<u32> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(2)))?;
    // The bytes are: length, API key 3, version 1, correlation id 1, no client id, no topics.
    stream.write_all(&[0, 0, 0, 14, 0, 3, 0, 1, 0, 0, 0, 1, 0xff, 0xff, 0, 0, 0, 0])?;
    let mut response = [0_u8; 12];
    stream.read_exact(&mut response)?;
    Ok(u32::from_be_bytes([
        response[8],
        response[9],
        response[10],
        response[11],
    ]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_base64url_without_padding() {
        assert_eq!(base64_url([0; 16]), "A".repeat(22));
        assert_eq!(base64_url([0xff; 16]), "_".repeat(21) + "w");
        let counted: [u8; 16] = std::array::from_fn(|i| i as u8);
        assert_eq!(base64_url(counted), "AAECAwQFBgcICQoLDA0ODw");
    }

    #[test]
    fn nodes_listen_on_the_hosts_that_are_named_and_else_on_the_loopback() {
        let plan = Plan {
            dir: "kafka".into(),
            port: 9092,
            nodes: 2,
            hosts: vec!["10.0.0.1".to_owned()],
            set: Vec::new(),
            heap: "1g".to_owned(),
            ids_from_zero: false,
            more_listeners: None,
        };
        let listeners = "listeners=PLAINTEXT://10.0.0.1:9092,CONTROLLER://10.0.0.1:9093";
        let properties = plan.properties(1, &[]);
        assert!(properties.lines().any(|line| line == listeners));
        assert_eq!(plan.address_of(2), "127.0.0.1:9094");
    }
}
