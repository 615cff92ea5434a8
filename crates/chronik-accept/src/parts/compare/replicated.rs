//! The steady loads on three nodes with three replicas. The cluster that is not measured idles.

use super::Plan;
use super::java_clients::Clients;
use super::steady::{THREE_NODES, is_compiled, judge};
use super::workload::Runs;
use crate::cluster::{Cluster, System};
use crate::load::connect;

use crate::{Failure, Outcome, Setup};

pub(super) async fn run(setup: &Setup, plan: &Plan) -> Result<Outcome, Failure> {
    let mut clusters = Vec::new();
    for (name, system) in [("chronik", System::Chronik), ("kafka", System::Kafka)] {
        let mut cluster = Cluster::of(setup, system, super::REPLICATED)?;
        cluster.start_all()?;
        cluster.whole().await?;
        clusters.push((name, cluster));
    }
    let (mut clients, mut runs) = (Clients::start(setup)?, Runs::default());
    let mut run_rows = async |pair: usize, system: usize| {
        let (name, cluster) = &clusters[system];
        let (at, pids) = (cluster.bootstrap(), Vec::from_iter(cluster.pids()));
        let mut is_warm = true;
        for row in THREE_NODES.iter().filter(|row| plan.measures_row(row.name)) {
            let topic = clients.new_topic();
            cluster.create(&topic, row.partitions.into()).await?;
            cluster.whole().await?;
            let figures = clients.run(&pids, &row.words(&at, &topic, plan.seconds))?;
            is_warm &= is_compiled(&figures);
            runs.add([row.name, name], pair, &figures);
            connect(&at).await?.delete_topic(&topic).await?;
        }
        Ok::<_, Failure>(is_warm)
    };
    let mut is_warm = false;
    for _ in 0..plan.warmup_rounds_max {
        is_warm = is_warm || run_rows(0, 1).await?;
    }
    for (pair, system) in plan.turns() {
        run_rows(pair, system).await?;
    }
    let mut outcome = Outcome::default();
    judge(&runs, &THREE_NODES, &mut outcome);
    plan.require_rows(&outcome)?;
    outcome.disclaim(&plan.shortfalls(is_warm));
    Ok(outcome)
}
