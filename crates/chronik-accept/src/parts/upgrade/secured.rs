//! The rolling upgrade of a cluster that uses TLS between its nodes, logins, ACLs, quotas, transactions,
//! consumer groups, share groups, the schema registry and a tiered topic.
//!
//! ```text
//! transactions begin ─► three nodes are replaced ─► the controller is rolled back and upgraded again
//!                                                   ─► `cluster upgrade` ─► the transactions end
//! ```
//!
//! Each node has two listeners. The old binary's commands and its `chronik verify`
//! log in on SASL_SSL. The load of [`super`] and the open transactions use PLAINTEXT, as a super user.

mod schemas;
mod security;
mod tiering;
mod transactions;

use std::path::Path;

use super::{Clients, check_all_topics, explain, read_back, restore_leaders, roll, start_old};
use crate::cli::Cli;
use crate::cluster::{Cluster, NODES, System, index};
use crate::load::connect;
use crate::{Failure, Outcome, Setup};
use schemas::Schemas;
use security::Security;
use tiering::Tiering;
use transactions::OpenTransactions;

/// The features that must keep working in every phase.
struct Checks<'a> {
    clients: &'a Clients,
    security: Security<'a>,
    schemas: Schemas,
    tiering: Tiering<'a>,
    transactions: OpenTransactions<'a>,
}

impl Checks<'_> {
    async fn run(
        &mut self,
        cluster: &Cluster,
        phase: &str,
        outcome: &mut Outcome,
    ) -> Result<(), Failure> {
        self.security.check(cluster, phase, outcome).await?;
        self.schemas.check(&self.security, phase, outcome).await?;
        Box::pin(self.tiering.check(phase, outcome)).await?;
        self.transactions.extend(phase, outcome).await
    }

    /// Restarts a node with another binary, and checks that phase.
    async fn after_restart(
        &mut self,
        setup: &Setup,
        cluster: &mut Cluster,
        (id, binary): (i32, &Path),
        phase: &str,
        outcome: &mut Outcome,
    ) -> Result<(), Failure> {
        cluster.terminate(id)?;
        cluster.nodes.launcher_mut(index(id)).binary(binary);
        cluster.nodes.start(index(id))?;
        cli(setup, cluster).wait_healthy(NODES.len())?;
        restore_leaders(cluster, &connect(&cluster.bootstrap()).await?).await?;
        self.clients.check_progress(phase, outcome).await?;
        self.run(cluster, phase, outcome).await
    }
}

pub(super) async fn upgrade(setup: &Setup, old: &Path) -> Result<Outcome, Failure> {
    let mut cluster = Cluster::of(setup, System::Chronik, "upgrade-secured")?;
    let security = Security::configure(setup, old, &mut cluster)?;
    let schemas = Schemas::configure(&mut cluster)?;
    let tiering = Tiering::configure(setup, old, &mut cluster)?;
    let (clients, mut topics) = start_old(&mut cluster, old).await?;
    let mut outcome = Outcome::default();
    let rolled = async {
        let mut checks = Checks {
            clients: &clients,
            security,
            schemas,
            tiering,
            transactions: OpenTransactions::begin(&cluster, cli(setup, &cluster)).await?,
        };
        checks.security.add_application_user().await?;
        let start = |name, options| checks.security.start_application(setup, name, options);
        let applications = [
            start("transactions", "--transactions")?,
            start("groups", "--group-protocol consumer --share-groups 1")?,
        ];
        for n in 0..=NODES.len() {
            roll(setup, &mut cluster, &clients, n, &mut topics, &mut outcome).await?;
            let phase = format!("{n} of 3 nodes upgraded");
            checks.run(&cluster, &phase, &mut outcome).await?;
        }
        // The controller is rolled back, so that the old binary reads a metadata log that the new binary has written
        // to.
        let id = cluster.controller().await?;
        for (binary, name) in [(old, "old"), (setup.chronik(), "new")] {
            let phase = format!("node {id} back on the {name} binary");
            checks
                .after_restart(setup, &mut cluster, (id, binary), &phase, &mut outcome)
                .await?;
            if binary == old {
                let refusal = cli(setup, &cluster).run_expecting_error("cluster upgrade")?;
                let is_named = refusal.contains(&format!("held back by node {id}"));
                outcome.check_target(
                    "cluster upgrade with an old node",
                    "is refused",
                    refusal,
                    is_named,
                );
            }
        }
        finalise(setup, &cluster, &mut outcome)?;
        let phase = "the level finalised";
        clients.check_progress(phase, &mut outcome).await?;
        checks.run(&cluster, phase, &mut outcome).await?;
        checks.transactions.end(&mut outcome).await?;
        Box::pin(checks.tiering.restore(&mut outcome)).await?;
        for application in applications {
            application.finish(&mut outcome)?;
        }
        check_all_topics(&cluster, &topics, &mut outcome).await
    };
    let rolled = Box::pin(rolled).await;
    rolled.map_err(|failure| explain(&failure, &cluster, &clients))?;
    read_back(setup, &cluster, clients, &mut outcome).await?;
    Ok(outcome)
}

fn cli<'a>(setup: &'a Setup, cluster: &Cluster) -> Cli<'a> {
    Cli {
        binary: setup.chronik(),
        bootstrap: cluster.bootstrap(),
    }
}

/// Runs `cluster upgrade`.
fn finalise(setup: &Setup, cluster: &Cluster, outcome: &mut Outcome) -> Result<(), Failure> {
    let raised = cli(setup, cluster).json("cluster upgrade")?;
    let before = &raised["level_before"];
    let after = &raised["level"];
    outcome.check_target(
        "cluster upgrade with every node on the new binary",
        "leaves the cluster at the newest level",
        format!("from {before} to {after}"),
        after.is_i64() && *after == raised["level_newest"],
    );
    Ok(())
}
