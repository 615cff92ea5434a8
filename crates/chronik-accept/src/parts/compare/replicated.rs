//! Runs the steady loads on three nodes with three replicas. The cluster that is not being measured is idle.

use super::java_clients::Clients;
use super::secured::Secured;
use super::steady::{Row, THREE_NODES, evaluate, is_compiled, is_unsaturated};
use super::turns::{Disturbed, Turns};
use super::workload::Runs;
use super::{Plan, SECURED, VOLUMES, plot};
use crate::cluster::{Cluster, NODES, System};
use crate::load::connect;
use crate::{Failure, Outcome, Setup};

/// A load with a higher rate, for the first warm-up. A JVM compiles only code that has run often, so a warm-up at the
/// rates of the measured loads would take very long.
const FIRST_WARMUP: &str = "rate=2000 linger.ms=0 seconds=120";

struct Side {
    name: &'static str,
    cluster: Cluster,
    secured: Option<Secured>,
}

impl Side {
    async fn start(
        setup: &Setup,
        name: &'static str,
        system: System,
        part: &str,
    ) -> Result<Self, Failure> {
        let create = if part == VOLUMES {
            Cluster::on_volumes
        } else {
            Cluster::of
        };
        let mut cluster = create(setup, system, part)?;
        for id in NODES {
            cluster.set(id, "group.initial.rebalance.delay.ms", "500");
        }
        let secured = (part == SECURED)
            .then(|| Secured::configure(setup, system, &mut cluster))
            .transpose()?;
        cluster.start_all()?;
        cluster.wait_until_in_sync().await?;
        if let Some(secured) = &secured {
            secured.create_user(setup, &cluster)?;
        }
        Ok(Self {
            name,
            cluster,
            secured,
        })
    }

    /// Runs one load on a new topic. The arguments in `words` override the row's arguments.
    async fn run(
        &self,
        clients: &mut Clients,
        plan: &Plan,
        row: &Row,
        words: &str,
    ) -> Result<Vec<(&'static str, f64)>, Failure> {
        let at = self.cluster.bootstrap();
        let topic = clients.new_topic();
        self.cluster.create(&topic, row.partitions.into()).await?;
        self.cluster.wait_until_in_sync().await?;
        let login = self
            .secured
            .as_ref()
            .map(Secured::client_words)
            .unwrap_or_default();
        let words = format!("{} {login} {words}", row.words(&at, &topic, plan.seconds));
        let figures = clients.run(&Vec::from_iter(self.cluster.pids()), &words)?;
        connect(&at).await?.delete_topic(&topic).await?;
        Ok(figures)
    }
}

pub(super) async fn run(setup: &Setup, plan: &Plan, part: &str) -> Result<Outcome, Failure> {
    let chronik = Side::start(setup, "chronik", System::Chronik, part).await?;
    let kafka = Side::start(setup, "kafka", System::Kafka, part).await?;
    let mut clients = Clients::start(setup)?;
    let mut runs = Runs::default();
    let mut is_warm = true;
    let mut disturbed = Disturbed::default();
    if plan.warmup_rounds_max > 0 {
        let figures = kafka
            .run(&mut clients, plan, &THREE_NODES[1], FIRST_WARMUP)
            .await?;
        runs.add(["warm-up", kafka.name], 0, &figures);
    }
    for row in THREE_NODES.iter().filter(|row| plan.measures_row(row.name)) {
        let mut has_compiled = false;
        let mut rounds = 0..plan.warmup_rounds_max;
        while !has_compiled && rounds.next().is_some() {
            let figures = kafka.run(&mut clients, plan, row, "").await?;
            has_compiled = is_compiled(&figures);
            runs.add([row.name, kafka.name], 0, &figures);
        }
        is_warm &= has_compiled;
        let mut turns = Turns::new(plan.pairs, &mut disturbed);
        while let Some((pair, side)) = turns.next(&mut runs) {
            let side = [&chronik, &kafka][side];
            runs.add(
                [row.name, side.name],
                pair,
                &side.run(&mut clients, plan, row, "").await?,
            );
        }
    }
    let mut outcome = Outcome::default();
    evaluate(&runs, &THREE_NODES, &mut outcome);
    plan.require_rows(&outcome)?;
    disturbed.report(&mut outcome);
    outcome.disclaim(&plan.shortfalls(is_warm));
    let shown: Vec<_> = THREE_NODES
        .iter()
        .map(|row| row.name)
        .filter(|load| is_unsaturated(&runs, load))
        .collect();
    if plan.shortfalls(is_warm).is_empty() && !shown.is_empty() {
        let path = setup.work.with_file_name(format!("{part}.svg"));
        std::fs::write(&path, plot::latency(&runs, &shown, &setup.kafka_version))
            .map_err(Failure::io(path.display()))?;
    }
    Ok(outcome)
}
