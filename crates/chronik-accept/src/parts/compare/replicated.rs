//! The steady loads on three nodes with three replicas. The cluster that is not measured idles.

use super::Plan;
use super::java_clients::Clients;
use super::steady::{THREE_NODES, judge};
use super::workload::Runs;
use crate::cluster::{Cluster, System};
use crate::load::connect;
use crate::parts::interleaved;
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
    for (turn, system) in interleaved(2, plan.pairs + 1)
        .enumerate()
        .skip(2 * plan.first_pair)
    {
        let ((name, cluster), pair) = (&clusters[system], turn / 2);
        let (at, pids) = (cluster.bootstrap(), Vec::from_iter(cluster.pids()));
        for row in THREE_NODES
            .iter()
            .filter(|row| plan.measures_row(row.name, pair))
        {
            let topic = format!("{}-{pair}", row.name);
            cluster.create(&topic, row.partitions.into()).await?;
            cluster.whole().await?;
            let figures = clients.run(&pids, &row.words(&at, &topic, plan.seconds))?;
            runs.add([row.name, name], pair, &figures);
            connect(&at).await?.delete_topic(&topic).await?;
        }
    }
    let mut outcome = Outcome::default();
    judge(&runs, &THREE_NODES, &mut outcome);
    let is_level = |row: &super::steady::Row| {
        !plan.measures_row(row.name, 1)
            || super::warmup::have_settled(&runs.column(row.name, "kafka", "cores"))
    };
    if plan.pairs < super::CLAIM_PAIRS || !THREE_NODES.iter().all(is_level) {
        outcome.figure(
            "**no claim**",
            "too few pairs, or Kafka's CPU was not level in the last three",
        );
    }
    Ok(outcome)
}
