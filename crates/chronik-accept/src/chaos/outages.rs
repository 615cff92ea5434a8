//! Injects a lasting fault into one of three nodes that have default settings (I22). Each node has its own network
//! namespace. The `combined` module has the cases with heavy load or with several faults.
//!
//! ```text
//! new cluster ─► clients work ─► fault ─► no record is delayed past the time bound ─► the status names the fault
//!             ─► repair ─► healthy
//! ```

mod combined;
mod dns;
mod traffic;

use std::process::Command;
use std::time::{Duration, Instant};

use chronik_testkit::finding_texts;
use chronik_testkit::process::supervised;
use chronik_testkit::{Addresses, Cluster, Launcher, Network};
use clap::ValueEnum;
use serde_json::Value;

use self::combined::Combined;
use self::dns::{NameServers, RESOLV_CONF};
use self::traffic::{TOPIC, Traffic};
use super::Options;
use super::processes::Program;
use crate::Failure;

const INTERNAL_PORT: u16 = 9192;
/// How long the clients are observed after the outage's time bound has passed.
const OBSERVATION: Duration = Duration::from_secs(10);
const WAIT_LIMIT: Duration = Duration::from_secs(90);

/// A lasting fault. It affects a node that is not the controller, unless its name says otherwise.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(super) enum Outage {
    ControllerPortClosed,
    /// The first name server stops responding, and then the controller restarts
    SlowDns,
    PortClosed,
    PortRefused,
    LargePackets,
    ControllerLargePackets,
    LinkCut,
    /// The node is cut off from the other nodes, and its clients use no other node
    Isolated,
    /// Like `isolated`, but the consumers also fetch from empty partitions on the other nodes
    IsolatedBesideIdle,
    /// One link loses 20 % of its packets, and the operator follows the advice of the status
    Loss,
    /// One link is limited to 1 Mbit/s, and the operator follows the advice of the status
    SlowLink,
    /// The node's disk stalls for 3 s out of every 8
    DiskStalls,
    /// One link loses 5 % of its packets, which must not make any node give up its leaderships
    LightLoss,
    /// All cores are busy for five minutes, which must not make any node give up its leaderships
    Saturated,
    /// Two nodes are disconnected, and a consumer reads from the remaining node
    LastSurvivor,
    /// Twelve consumers replay a partition, and all nodes have links of 40 Mbit/s
    Replay,
    /// All links between the nodes fail for 12 s
    AllLinks,
    /// Two of five nodes lose the link between them. Then the controller, which shares a partition with each of the
    /// two, is killed
    UnrelatedLink,
    /// One node's disk is slow, and then another node's internal port is blocked
    DiskThenPort,
    /// One node's internal port is blocked, and then another node's disk is slow
    PortThenDisk,
    /// The controller and one more node are cut off from the other three of five nodes
    Zone,
    /// The controller is killed while another node's disk is slow
    DeathBesideSlowDisk,
}

impl Outage {
    /// Returns the combined case for this outage, or `None` if it is a single fault of one node.
    const fn combined(self) -> Option<Combined> {
        Some(match self {
            Self::Replay => Combined::Replay,
            Self::AllLinks => Combined::AllLinks,
            Self::UnrelatedLink => Combined::UnrelatedLink,
            Self::DiskThenPort => Combined::DiskAndPort {
                is_disk_first: true,
            },
            Self::PortThenDisk => Combined::DiskAndPort {
                is_disk_first: false,
            },
            Self::Zone => Combined::Zone,
            Self::DeathBesideSlowDisk => Combined::DeathBesideSlowDisk,
            _ => return None,
        })
    }

    const fn bound(self) -> Duration {
        Duration::from_secs(match self {
            Self::DiskStalls | Self::LightLoss => 60,
            Self::Saturated => 300,
            _ => 15,
        })
    }

    /// The text that `chronik cluster status` must report for this outage.
    const fn expected_finding(self) -> &'static str {
        match self {
            Self::ControllerPortClosed
            | Self::PortClosed
            | Self::LinkCut
            | Self::Isolated
            | Self::IsolatedBesideIdle => "(silent)",
            Self::SlowDns => "(lookup)",
            Self::PortRefused => "(refused)",
            Self::LargePackets | Self::ControllerLargePackets => "(large_packets)",
            Self::DiskStalls => " disk ",
            Self::LastSurvivor => "no active controller",
            _ => "",
        }
    }
}

pub(super) fn run(mut options: Options) -> Result<String, Failure> {
    Network::isolate_thread()?;
    let outages = options
        .outages
        .take()
        .filter(|named| !named.is_empty())
        .unwrap_or_else(|| {
            let all = Outage::value_variants().iter().copied();
            all.filter(|outage| !options.tls || *outage != Outage::Saturated)
                .collect()
        });
    let root = options.work.with_file_name("chaos-outages");
    let mut failed = Vec::new();
    for outage in &outages {
        let name = format!(
            "{}{}",
            outage
                .to_possible_value()
                .expect("none is skipped")
                .get_name(),
            if options.tls { "-tls" } else { "" }
        );
        options.work = root.join(&name);
        let _ = std::fs::remove_dir_all(&options.work);
        std::fs::create_dir_all(&options.work).map_err(Failure::io(options.work.display()))?;
        let combined = outage.combined();
        let exercise = |mut testbed: Testbed<'_>| match combined {
            Some(combined) => combined.run(&mut testbed),
            None => testbed.exercise(*outage),
        };
        match Testbed::start(&options, combined.map_or(3, Combined::nodes)).and_then(exercise) {
            Ok(summary) => {
                println!("{name}: {summary}");
                let _ = std::fs::remove_dir_all(options.work.join("data"));
            }
            Err(failure) => {
                println!("{name} FAILED: {failure}");
                failed.push(name);
            }
        }
    }
    require(
        failed.is_empty(),
        format!(
            "{} failed; the logs are in {}",
            failed.join(", "),
            root.display()
        ),
    )?;
    Ok(format!("{} outages passed", outages.len()))
}

fn require(holds: bool, otherwise: String) -> Result<(), Failure> {
    if holds {
        Ok(())
    } else {
        Err(Failure::new(otherwise))
    }
}

/// A cluster whose nodes find each other by host name, together with its name servers.
struct Testbed<'a> {
    options: &'a Options,
    cluster: Cluster,
    name_servers: NameServers,
}

impl<'a> Testbed<'a> {
    fn start(options: &'a Options, nodes: usize) -> Result<Self, Failure> {
        let work = &options.work;
        let network = Network::with_nodes(1, nodes)?;
        let name_servers = NameServers::start(&network)?;
        std::fs::write(work.join("resolv.conf"), RESOLV_CONF)
            .map_err(Failure::io("resolv.conf"))?;
        let list = |entry: fn(usize) -> String, separator| {
            Vec::from_iter((1..=nodes).map(entry)).join(separator)
        };
        let voters = list(|id| format!("{id}@node{id}.test:{INTERNAL_PORT}"), ",");
        let cluster = Cluster::new(Addresses::in_network(network), |id| {
            let mut launcher = Launcher::new(&options.binary, work.join(format!("data/{id}")));
            launcher
                .wrapper([
                    "unshare",
                    "--mount",
                    "sh",
                    "-c",
                    r#"mount --bind "$RESOLV_CONF" /etc/resolv.conf && exec "$0" "$@""#,
                ])
                .envs([("RESOLV_CONF", work.join("resolv.conf"))])
                .args(["--node-id", &id.to_string(), "--voters", &voters])
                .setting("chronik.cluster.secret", "known to the nodes of this run")
                .log_file(work.join(format!("node-{id}.log")))
                .supervised();
            if options.tls {
                launcher
                    .setting("chronik.internal.tls", "require")
                    .setting(
                        "ssl.keystore.location",
                        work.join(format!("pki/node-node{id}.test.pem")),
                    )
                    .setting("ssl.truststore.location", work.join("pki/ca.pem"));
            }
            launcher
        });
        let mut testbed = Self {
            options,
            cluster,
            name_servers,
        };
        let hosts = list(|id| format!("--host node{id}.test"), " ");
        testbed.command(1, &format!("tls init --dir pki {hosts}"))?;
        testbed.cluster.start_all()?;
        Ok(testbed)
    }

    fn network(&self) -> &Network {
        self.cluster
            .addresses
            .network
            .as_ref()
            .expect("the cluster is in a network")
    }

    /// Runs a `chronik` command with `node` as its only bootstrap server, and returns the output. A `cluster status`
    /// that reports an unhealthy cluster is not a failure.
    fn command(&self, node: usize, words: &str) -> Result<String, Failure> {
        let mut command = Command::new(&self.options.binary);
        command
            .args(words.split(' '))
            .current_dir(&self.options.work)
            .env("CHRONIK_BOOTSTRAP", self.cluster.addresses.kafka_of(node));
        let output = command.output().map_err(Failure::io(words))?;
        require(
            output.status.success() || words.starts_with("cluster status"),
            format!("{words}: {}", String::from_utf8_lossy(&output.stderr)),
        )?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    fn status(&self, node: usize) -> Result<Value, Failure> {
        serde_json::from_str(&self.command(node, "cluster status --json")?)
            .map_err(|error| Failure::new(format!("no status: {error}")))
    }

    fn controller(&self) -> Result<usize, Failure> {
        self.cluster
            .wait_healthy(&self.options.binary, WAIT_LIMIT)?;
        let controller = self.status(1)?["metadata"]["controller"].as_u64();
        controller
            .and_then(|id| id.try_into().ok())
            .ok_or_else(|| Failure::new("no controller"))
    }

    fn exercise(&mut self, outage: Outage) -> Result<String, Failure> {
        let controller = self.controller()?;
        let targets_controller = matches!(
            outage,
            Outage::ControllerPortClosed | Outage::ControllerLargePackets | Outage::SlowDns
        );
        let faulty = if targets_controller {
            controller
        } else {
            controller % 3 + 1
        };
        // A fault that affects a single link is injected between `faulty` and `peer`.
        let [peer, third] = [faulty % 3 + 1, (faulty + 1) % 3 + 1];
        let (partitions, written) = match outage {
            Outage::Isolated | Outage::LastSurvivor => (1, 1),
            Outage::IsolatedBesideIdle => (6, 1),
            _ => (6, 6),
        };
        self.command(
            faulty,
            &format!("topic create {TOPIC} --partitions {partitions}"),
        )?;
        if written == 1 {
            self.command(
                faulty,
                &format!(
                    "cluster reassign {TOPIC} --partition 0 --replicas {faulty},{peer},{third} --wait"
                ),
            )?;
            self.command(faulty, "cluster elect-leaders")?;
        }
        let mut traffic = Traffic::start(
            self.options,
            self.cluster.addresses.kafka_of(faulty),
            written,
        )?;
        traffic.warm_up(WAIT_LIMIT)?;
        let mut began = Instant::now();
        self.inject(outage, [faulty, peer, third])?;
        let is_slow_link = matches!(outage, Outage::Loss | Outage::SlowLink);
        if is_slow_link {
            self.avoid_link([faulty, peer, third], &mut traffic)?;
            began = Instant::now();
        }
        if outage == Outage::LastSurvivor {
            return self.read_from_survivor(faulty, traffic.sent());
        }
        self.run_under_outage(outage, faulty, &mut traffic)?;
        let status = self.status(faulty)?;
        let findings = format!(
            "{} {}",
            finding_texts(&status, "problem"),
            finding_texts(&status, "warning")
        );
        std::fs::write(self.options.work.join("status.json"), status.to_string())
            .map_err(Failure::io("status.json"))?;
        traffic.drain(OBSERVATION)?;
        if matches!(outage, Outage::LightLoss | Outage::Saturated) {
            return self.check_no_node_stepped_aside();
        }
        let delays = traffic
            .delayed_until
            .iter()
            .map(|(library, until)| format!("{library} {:.1?}", *until - began));
        let summary = format!(
            "records were delayed until [{}]",
            delays.collect::<Vec<_>>().join(", ")
        );
        require(
            traffic
                .delayed_until
                .values()
                .all(|until| *until <= began + outage.bound()),
            summary.clone(),
        )?;
        let is_one_link = is_slow_link || outage == Outage::LinkCut;
        let blames = |node: usize| findings.contains(&format!("\"node {node} "));
        require(
            findings.contains(outage.expected_finding())
                && !blames(third)
                && (is_one_link || !blames(peer)),
            format!("the status is wrong: {findings}"),
        )?;
        self.command(faulty, "topic create later")?;
        self.network().repair()?;
        self.controller()?;
        Ok(summary)
    }

    /// Waits until the status names a slow link, and runs the commands that it advises.
    fn avoid_link(
        &self,
        [one, other, third]: [usize; 3],
        traffic: &mut Traffic,
    ) -> Result<(), Failure> {
        let deadline = Instant::now() + WAIT_LIMIT;
        let [low, high] = [one.min(other), one.max(other)];
        let advice =
            format!("`chronik cluster maintenance NODE on` for the nodes {low} and {high}");
        while !self.status(third)?.to_string().contains(&advice) {
            require(
                Instant::now() < deadline,
                format!("the status never advised {advice}"),
            )?;
            traffic.run_for(Duration::from_secs(1))?;
        }
        [one, other].iter().try_for_each(|node| {
            self.command(third, &format!("cluster maintenance {node} on"))
                .map(drop)
        })
    }

    fn inject(&mut self, outage: Outage, [faulty, peer, third]: [usize; 3]) -> Result<(), Failure> {
        let inbound = [(peer, faulty), (third, faulty)];
        let link = [(peer, faulty), (faulty, peer)];
        let all = [
            (peer, faulty),
            (third, faulty),
            (faulty, peer),
            (faulty, third),
        ];
        let (links, rule): (&[_], _) = match outage {
            Outage::ControllerPortClosed | Outage::PortClosed => {
                (&inbound, format!("tcp dport {INTERNAL_PORT} drop"))
            }
            Outage::PortRefused => (
                &inbound,
                format!("tcp dport {INTERNAL_PORT} reject with tcp reset"),
            ),
            Outage::LargePackets | Outage::ControllerLargePackets => {
                (&all, "meta length gt 1400 drop".to_owned())
            }
            Outage::LinkCut => (&link, "drop".to_owned()),
            Outage::Isolated | Outage::IsolatedBesideIdle => (&all, "drop".to_owned()),
            Outage::Loss => (&link, "numgen random mod 100 lt 20 drop".to_owned()),
            Outage::LightLoss => (&link, "numgen random mod 100 lt 5 drop".to_owned()),
            Outage::SlowLink => return Ok(self.network().throttle_link(faulty, peer, "1mbit")?),
            Outage::LastSurvivor => {
                return Ok([peer, third]
                    .into_iter()
                    .try_for_each(|node| self.network().disconnect(node))?);
            }
            Outage::SlowDns => {
                self.name_servers.silence_first();
                self.cluster.take(faulty)?.kill()?;
                return Ok(self.cluster.spawn(faulty)?);
            }
            // `run_under_outage` and the `combined` module inject the remaining faults.
            _ => return Ok(()),
        };
        Ok(links
            .iter()
            .try_for_each(|(from, to)| self.network().filter(*from, *to, &rule))?)
    }

    /// Keeps the clients working during the outage, and runs the programs that cause CPU load or disk stalls.
    fn run_under_outage(
        &self,
        outage: Outage,
        faulty: usize,
        traffic: &mut Traffic,
    ) -> Result<(), Failure> {
        let end = Instant::now() + outage.bound() + OBSERVATION;
        let start = |name: &str, args: &[&str]| {
            Program::start(
                name.to_owned(),
                supervised(name).args(args),
                self.options,
                drop,
            )
        };
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let busy = (0..cores * 4)
            .filter(|_| outage == Outage::Saturated)
            .map(|_| start("sh", &["-c", "while :; do :; done"]));
        let _busy: Vec<_> = busy.collect::<Result<_, _>>()?;
        while outage == Outage::DiskStalls && Instant::now() < end {
            let process = format!("-p{}", self.cluster.node(faulty)?.pid());
            let stall = start(
                "strace",
                &[
                    "-fq",
                    "-o/dev/null",
                    "-efdatasync,io_submit",
                    // Without asynchronous writes, the journal uses `fdatasync` too.
                    "-einject=io_submit:error=EAGAIN",
                    "-einject=fdatasync:delay_enter=60s",
                    &process,
                ],
            )?;
            traffic.run_for(Duration::from_secs(3))?;
            drop(stall);
            traffic.run_for(Duration::from_secs(5))?;
        }
        traffic.run_for(end.saturating_duration_since(Instant::now()))
    }

    fn check_no_node_stepped_aside(&self) -> Result<String, Failure> {
        for (id, log) in &self.cluster.logs {
            let lines = log.lock().expect("the log's reader does not panic");
            let moved = lines.iter().find(|line| {
                ["broker_stepped_aside", "disk_fault", "broker_fenced"]
                    .iter()
                    .any(|event| line.contains(event))
            });
            require(moved.is_none(), format!("node {id}: {moved:?}"))?;
        }
        Ok("no node stepped aside".to_owned())
    }

    fn read_from_survivor(&self, node: usize, records: u64) -> Result<String, Failure> {
        self.cluster
            .node(node)?
            .wait_for_line("event=\"cut_off\"")?;
        let address = self.cluster.addresses.kafka_of(node);
        let mut kcat = Command::new("timeout");
        kcat.args([
            "30", "kcat", "-b", address, "-Ceq", "-t", TOPIC, "-f", "%o\n",
        ]);
        let mut java = super::client::java();
        java.arg("-cp").arg(self.options.kafka_libs.join("*")).args(format!(
            "org.apache.kafka.tools.consumer.ConsoleConsumer --bootstrap-server {address} --topic {TOPIC} \
             --partition 0 --offset 0 \
             --max-messages {records} --timeout-ms 30000 --formatter-property print.value=false --formatter-property \
             print.offset=true"
        ).split(' '));
        for (name, command) in [("kcat", &mut kcat), ("java", &mut java)] {
            let output = command.output().map_err(Failure::io(name))?;
            let count = String::from_utf8_lossy(&output.stdout).lines().count() as u64;
            require(
                output.status.success() && count == records,
                format!(
                    "{name} read {count} of {records} records: {}",
                    String::from_utf8_lossy(&output.stderr)
                ),
            )?;
        }
        let problems = finding_texts(&self.status(node)?, "problem").to_string();
        require(
            problems.contains(Outage::LastSurvivor.expected_finding()),
            format!("the status is wrong: {problems}"),
        )?;
        Ok(format!("librdkafka and Java read all {records} records"))
    }
}
