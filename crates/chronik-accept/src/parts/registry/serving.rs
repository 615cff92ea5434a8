//! Measures lookups by id on a keep-alive connection, and the time until they work again after `kill -9` of the leader.

use std::time::{Duration, Instant};

use super::super::{mib, millis};
use super::{Registry, until_available, versions};
use crate::cluster::NODES;
use crate::latencies::Latencies;
use crate::process::resident_bytes;
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size};

const LOOKUP_MAX: Duration = Duration::from_millis(2);
const FAILOVER_MAX: Duration = Duration::from_secs(2);
/// The distance between the ids of successive lookups. It is a prime, so that the ids are far apart and no id repeats.
const ID_STRIDE: u32 = 7919;
/// The time that the nodes get to finish loading before a measurement.
const SETTLE: Duration = Duration::from_secs(2);

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(Box::pin(measure(setup, size)))
}

async fn measure(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let mut registry = Registry::start(setup, size, "serving").await?;
    tokio::time::sleep(SETTLE).await;
    let count = registry.versions.count();
    let mut outcome = Outcome::default();
    let leader = registry.leader().await?;
    let lookups = size.pick(20_000, 200);
    let percent = size.percentile();
    let nodes = [(leader, "the leader"), (others(leader)[0], "another node")];
    for (node, name) in nodes {
        let times = look_up(&registry, node, lookups)?;
        let at = |percent| times.percentile(percent).as_secs_f64() * 1e3;
        outcome.check_target(
            format!("lookup by id among {count} versions at {name}, p{percent} of {lookups}"),
            "within 2 ms",
            format!(
                "{:.2} ms, median {:.2} ms, worst {:.2} ms",
                at(percent),
                at(50),
                at(100)
            ),
            times.percentile(percent) <= size.bound(LOOKUP_MAX),
        );
    }
    let mut memory = Vec::new();
    for pid in registry.cluster.pids() {
        memory.push(mib(resident_bytes(pid)?));
    }
    outcome.figure("VmRSS of the three nodes", memory.join(", "));
    fail_over(&mut registry, size, &mut outcome).await?;
    Ok(outcome)
}

/// Times lookups that are sent one after the other. The check of each response is not timed.
fn look_up(registry: &Registry, node: i32, lookups: u32) -> Result<Latencies, Failure> {
    let mut http = registry.connect(node)?;
    let mut times = Vec::new();
    for number in 0..lookups {
        let id = (number * ID_STRIDE + node.unsigned_abs()) % registry.versions.count() + 1;
        let path = format!("/schemas/ids/{id}");
        let begun = Instant::now();
        let response = http
            .send(&format!("GET {path}"), "", "")
            .map_err(Failure::io(&path))?;
        times.push(begun.elapsed());
        versions::check(id, &response)?;
    }
    Latencies::new(times)
}

async fn fail_over(
    registry: &mut Registry,
    size: Size,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let kills = size.pick(8, 1);
    let mut reads = Vec::new();
    let mut writes = Vec::new();
    let mut controllers = 0;
    let mut highest_id = u64::from(registry.versions.count());
    for kill in 1..=kills {
        let leader = registry.leader().await?;
        controllers += u32::from(registry.cluster.controller().await? == leader);
        let begun = Instant::now();
        registry.cluster.kill(leader)?;
        for node in others(leader) {
            registry.wait_until_served(node).await?;
        }
        let read = begun.elapsed();
        reads.push(read);
        highest_id = register(registry, others(leader)[0], kill, highest_id).await?;
        writes.push(begun.elapsed());
        progress(format_args!("serving: node {leader}: {}", millis(read)));
        registry.cluster.start(leader)?;
        registry.cluster.wait_until_in_sync().await?;
        tokio::time::sleep(SETTLE).await;
    }
    let reads = Latencies::new(reads)?;
    outcome.check_target(
        format!("from `kill -9` of the leader until both other nodes serve, median of {kills}"),
        "always within 2 s",
        reads.summary(50),
        reads.percentile(100) <= size.bound(FAILOVER_MAX),
    );
    let writes = Latencies::new(writes)?.summary(50);
    outcome.figure("the same until a new schema is registered", writes);
    let what = "kills in which the leader was also the controller";
    outcome.figure(what, format!("{controllers} of {kills}"));
    Ok(())
}

/// Registers a new schema, and returns its id, which must be above all earlier ones.
async fn register(
    registry: &Registry,
    node: i32,
    number: u32,
    highest_id: u64,
) -> Result<u64, Failure> {
    let schema = versions::schema_member(registry.versions.count() + number);
    let path = format!("/subjects/new-{number}/versions");
    let mut http = registry.connect(node)?;
    let request = format!("{{{schema}}}");
    let response = until_available(|| http.send(&format!("POST {path}"), "", &request)).await?;
    let body: serde_json::Value = serde_json::from_str(response.body()).unwrap_or_default();
    let id = body["id"].as_u64().filter(|id| *id > highest_id);
    id.ok_or_else(|| Failure::new(format!("expected an id above {highest_id}: {response:?}")))
}

fn others(node: i32) -> Vec<i32> {
    NODES.into_iter().filter(|other| *other != node).collect()
}
