//! Measures the failover after `kill -9` of the transaction coordinator, under one producer's load.
//!
//! The failover is timed until the commit of the first transaction that began after the kill. The killed node also
//! leads a third of the topic's partitions, and is the controller in every other run.

use std::io::{BufRead, BufReader};
use std::process::{ChildStdout, Command, Stdio};
use std::time::{Duration, SystemTime};

use chronik_client::Connection;
use chronik_protocol::generated::FindCoordinatorRequest;

use super::{Committed, PARTITIONS, PROTOCOLS, Producers, installed, load, pick, start};
use crate::cluster::{Cluster, NODES, System};
use crate::latencies::Latencies;
use crate::load::connect;
use crate::requests::GIVE_UP;
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size};

const TOPIC: &str = "takeover";
const NEXT_COMMIT_MAX: Duration = Duration::from_millis(1500);
const COMMITS_BEFORE_KILL: usize = 50;

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(measure(setup, size))
}

async fn measure(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let kills = pick(setup, size, [10, 3, 1]);
    let mut cluster = start(setup, System::Chronik, TOPIC).await?;
    let mut outcome = Outcome::default();
    for protocol in PROTOCOLS {
        let mut times = Vec::new();
        for kill in 0..kills {
            let prefix = format!("{TOPIC}-{protocol}-{kill}");
            let topic = choose_topic(&cluster, &prefix, kill % 2 == 0).await?;
            cluster.create(&topic, PARTITIONS).await?;
            let mut load = producer(setup, &cluster, &topic, protocol)?;
            let child = load.stdout(Stdio::piped()).spawn();
            let mut child = child.map_err(Failure::io("cannot start the load"))?;
            let output = child.stdout.take().expect("it is piped");
            let killed = kill_coordinator(&mut cluster, &topic, output).await;
            let _ = child.kill();
            let _ = child.wait();
            let (node, time) = killed?;
            times.push(time);
            cluster.start(node)?;
            cluster.wait_until_in_sync().await?;
            let admin = connect(&cluster.bootstrap()).await?;
            admin.elect_leaders(false, None).await?;
        }
        let times = Latencies::new(times)?;
        outcome.check_target(
            format!(
                "protocol {protocol}: from `kill -9` of the coordinator to the next commit, median of {kills}"
            ),
            "always within 1.5 s",
            times.summary(50),
            times.percentile(100) <= size.bound(NEXT_COMMIT_MAX),
        );
    }
    Ok(outcome)
}

/// Chooses a topic name, which determines the producer's transactional id and therefore its coordinator. If
/// `is_controller` is set, the coordinator is the controller. If not, the coordinator is another node.
async fn choose_topic(
    cluster: &Cluster,
    prefix: &str,
    is_controller: bool,
) -> Result<String, Failure> {
    for number in 0..100 {
        let topic = format!("{prefix}-{number}");
        let node = coordinator(cluster, &topic).await?;
        if !NODES.contains(&node) {
            // There is no coordinator yet, because the first request only triggers the creation of
            // `__transaction_state`.
            tokio::time::sleep(Duration::from_millis(100)).await;
        } else if (node == cluster.controller().await?) == is_controller {
            return Ok(topic);
        }
    }
    Err(Failure::new(
        "no transactional id has a suitable coordinator",
    ))
}

/// Returns the transaction coordinator of the topic's producer, or -1 if there is none.
async fn coordinator(cluster: &Cluster, topic: &str) -> Result<i32, Failure> {
    let request = FindCoordinatorRequest {
        key: format!("{topic}-0").into(),
        key_type: 1,
        ..Default::default()
    };
    let connection = Connection::connect(cluster.address(NODES[0])).await?;
    Ok(connection.call(&request, 2).await?.node_id)
}

/// Returns the producer's command: librdkafka for protocol 1, and franz-go for protocol 2. franz-go is unsuitable for
/// protocol 1, because it keeps connecting to a dead coordinator for AddPartitionsToTxn as long as Metadata lists that
/// broker. Users of franz-go get protocol 2 anyway.
fn producer(
    setup: &Setup,
    cluster: &Cluster,
    topic: &str,
    protocol: u8,
) -> Result<Command, Failure> {
    if protocol == 1 {
        let mut python = installed(setup, "venv/bin/python")?;
        python.arg(setup.repository.join("tests/clients/librdkafka/commit.py"));
        python.args([topic, &PARTITIONS.to_string()]);
        python.args([GIVE_UP.as_secs().to_string(), cluster.bootstrap()]);
        return Ok(python);
    }
    let producers = Producers {
        protocol,
        count: 1,
        pause_ms: 5,
    };
    load(setup, cluster, &producers.arguments(topic, GIVE_UP))
}

/// Kills the transaction coordinator. Returns the killed node and the time until the next commit.
async fn kill_coordinator(
    cluster: &mut Cluster,
    topic: &str,
    output: ChildStdout,
) -> Result<(i32, Duration), Failure> {
    let ended = format!("the load ended without a commit; {}", cluster.log_hint());
    let lines = BufReader::new(output).lines().map_while(Result::ok);
    let mut commits = lines.filter_map(|line| Committed::parse(&line));
    let steady = commits.nth(COMMITS_BEFORE_KILL);
    steady.ok_or_else(|| Failure::new(&ended))?;
    let node = coordinator(cluster, topic).await?;
    let is_controller = node == cluster.controller().await?;
    let now = || SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let killed = now();
    cluster.kill(node)?;
    let dead = now();
    let next = commits.find(|commit| commit.begun > dead);
    let next = next.ok_or_else(|| Failure::new(ended))?;
    let time = next.ended.saturating_sub(killed);
    let role = if is_controller {
        ", the controller"
    } else {
        ""
    };
    progress(format_args!("killed node {node}{role}: {time:.0?}"));
    Ok((node, time))
}
