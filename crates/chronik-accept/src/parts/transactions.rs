//! The performance targets of transactions on three nodes, measured with franz-go (`tests/clients/go/transactions`).

mod commit;
mod plain;
mod takeover;

use std::process::Command;
use std::time::Duration;

use chronik_testkit::process::supervised;

use super::Part;
use crate::cluster::{Cluster, System};
use crate::{Failure, Setup, Size};

/// The levels of `transaction.version` whose protocols are measured.
const PROTOCOLS: [u8; 2] = [1, 2];
const PARTITIONS: i32 = 12;

pub(super) const NOTES: &str = "\
The client is franz-go, with the Java client's retry backoff of 100 ms; for protocol 1 it is limited to the
API versions of Kafka 3.9. A transaction writes 10 records of 1 KiB to three of 12 partitions, which have three
replicas and `min.insync.replicas=2`. Its latency lasts from the first record to the response to the commit.
The failover in protocol 1 is measured with librdkafka and its defaults.

Chronik runs with `quorum-fsync`. Three nodes of Kafka run on the same machine with their defaults, so without
fsync, and are warmed up first. The runs of the two alternate, and the system that is not measured idles.

";

pub(super) const PARTS: &[Part] = &[
    Part {
        name: "commit",
        about: "the latency and the rate of transactions beside Kafka's",
        run: commit::run,
    },
    Part {
        name: "takeover",
        about: "from kill -9 of the transaction coordinator to the next commit",
        run: takeover::run,
    },
    Part {
        name: "plain",
        about: "produce and fetch without transactions beside an older binary",
        run: plain::run,
    },
];

/// Returns the value for the current form of the run: long, quick or short.
fn pick<T>(setup: &Setup, size: Size, [long, quick, short]: [T; 3]) -> T {
    size.pick(if setup.quick { quick } else { long }, short)
}

async fn start(setup: &Setup, system: System, name: &str) -> Result<Cluster, Failure> {
    let mut cluster = Cluster::of(setup, system, name)?;
    cluster.start_all()?;
    cluster.wait_until_in_sync().await?;
    Ok(cluster)
}

/// Returns the command that runs the franz-go program with these arguments against a cluster.
fn load(setup: &Setup, cluster: &Cluster, arguments: &str) -> Result<Command, Failure> {
    let mut load = installed(setup, "go/transactions")?;
    load.args(arguments.split(' ')).arg(cluster.bootstrap());
    Ok(load)
}

fn installed(setup: &Setup, program: &str) -> Result<Command, Failure> {
    let path = setup.installed.join(program);
    let missing = format!("{} is missing: run `cargo xtask setup`", path.display());
    if path.is_file() {
        Ok(supervised(path))
    } else {
        Err(Failure::new(missing))
    }
}

/// Producers that run one transaction after the other. Their ids are `TOPIC-0` and so on.
#[derive(Clone, Copy, Debug)]
struct Producers {
    protocol: u8,
    count: usize,
    /// The pause between two transactions of a producer.
    pause_ms: u64,
}

impl Producers {
    fn arguments(self, topic: &str, duration: Duration) -> String {
        let protocol = self.protocol;
        let count = self.count;
        let pause_ms = self.pause_ms;
        let duration_ms = duration.as_millis();
        format!("commit {topic} {PARTITIONS} {protocol} {count} {pause_ms} {duration_ms}")
    }
}

/// A committed transaction. Times are measured from the Unix epoch.
#[derive(Clone, Copy, Debug)]
struct Committed {
    begun: Duration,
    /// When its records were acknowledged.
    flushed: Duration,
    ended: Duration,
}

impl Committed {
    fn parse(line: &str) -> Option<Self> {
        let mut times = line.strip_prefix("committed ")?.split(' ');
        let mut next = || times.next()?.parse().ok().map(Duration::from_micros);
        Some(Self {
            begun: next()?,
            flushed: next()?,
            ended: next()?,
        })
    }
}
