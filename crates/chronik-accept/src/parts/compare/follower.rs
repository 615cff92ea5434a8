//! Measures sustained writes to partitions whose only follower is on the capped volume. The leader's data is in memory,
//! so the leader is not the bottleneck.

use chronik_client::Connection;
use chronik_protocol::generated::CreateTopicsRequest;
use chronik_types::ErrorCode;

use super::capped::{TWENTY, WRITTEN, measure};
use super::ratios::{median_or_nan, spread};
use super::workload::Session;
use crate::capped_volume::CappedVolume;
use crate::cluster::{Cluster, System, index};
use crate::load::connect;
use crate::setup::block_on;
use crate::{Failure, Outcome, Setup, requests};

const ROW: [&str; 2] = [super::FOLLOWER, "chronik"];
const LEADER: i32 = 1;
const FOLLOWER: i32 = 2;
const PARTITIONS: i32 = 16;
const MEMORY: &str = "/dev/shm";

pub(super) fn run(
    setup: &Setup,
    session: &mut Session<'_>,
    volume: &CappedVolume,
) -> Result<Outcome, Failure> {
    let memory = tempfile::tempdir_in(MEMORY).map_err(Failure::io(MEMORY))?;
    let mut cluster = Cluster::of(setup, System::Chronik, "follower")?;
    for (id, dir) in [(LEADER, memory.path()), (FOLLOWER, volume.path())] {
        let launcher = cluster.nodes.launcher_mut(index(id));
        launcher.data_dir(dir.join("chronik"));
    }
    cluster.start_all()?;
    let plan = session.plan;
    let at = cluster.bootstrap();
    let to = (ROW[1], &*at);
    let pid = cluster.nodes.node(index(FOLLOWER))?.pid();
    for run in 0..=plan.pairs {
        let topic = format!("follower-{run}");
        block_on(create(&cluster, &topic))?;
        let flags = TWENTY.client.unwrap_or_default();
        let figures = measure(volume, pid, || {
            session.write_row(to, &topic, &TWENTY, flags)
        })?;
        session.consume_at(to, &topic, plan.records)?;
        block_on(async { Ok::<_, Failure>(connect(&at).await?.delete_topic(&topic).await?) })?;
        session.runs.add(ROW, run, &figures);
    }
    let column = |figure| session.runs.column(ROW[0], ROW[1], figure);
    let mut outcome = Outcome::default();
    let written = column("bytes_per_byte");
    outcome.figure("MB/s", spread(&column("mb_per_s"), 0));
    WRITTEN.evaluate(
        &mut outcome,
        "bytes written per byte",
        spread(&written, 2),
        median_or_nan(&written),
    );
    outcome.figure("the follower's CPU-s/GB", spread(&column("cpu_per_gb"), 2));
    Ok(outcome)
}

async fn create(cluster: &Cluster, topic: &str) -> Result<(), Failure> {
    cluster.wait_until_in_sync().await?;
    let request = CreateTopicsRequest {
        topics: vec![requests::assigned(topic, PARTITIONS, &[LEADER, FOLLOWER])],
        timeout_ms: 30_000,
        ..Default::default()
    };
    let connection = Connection::connect(cluster.address(LEADER)).await?;
    requests::create(&connection, &request, ErrorCode::is_retriable).await?;
    cluster.wait_for_topic(topic, PARTITIONS).await?;
    cluster.wait_until_in_sync().await.map(drop)
}
