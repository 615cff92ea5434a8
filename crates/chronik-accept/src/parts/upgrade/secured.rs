//! The rolling upgrade of a cluster that uses TLS between its nodes, logins, ACLs, quotas and transactions. If the old
//! release has them, the cluster also uses consumer groups, share groups and the schema registry. Otherwise the
//! registry is switched on after `cluster upgrade`, node by node. If the old release supports backups, the cluster also
//! has a tiered topic.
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
use std::process::Command;

use super::finalise::{cli, restart};
use super::{Clients, check_all_topics, explain, read_back, restore_leaders, roll, start_old};
use crate::cluster::{Cluster, NODES, System};
use crate::load::connect;
use crate::{Failure, Outcome, Setup, tools};
use schemas::Schemas;
use security::Security;
use tiering::Tiering;
use transactions::OpenTransactions;

/// The features that must keep working in every phase.
struct Checks<'a> {
    clients: &'a Clients,
    security: Security<'a>,
    schemas: Option<Schemas>,
    tiering: Option<Tiering<'a>>,
    transactions: OpenTransactions<'a>,
}

impl<'a> Checks<'a> {
    async fn run(
        &mut self,
        cluster: &Cluster,
        phase: &str,
        outcome: &mut Outcome,
    ) -> Result<(), Failure> {
        self.security.check(cluster, phase, outcome).await?;
        if let Some(schemas) = &mut self.schemas {
            schemas.check(&self.security, phase, outcome).await?;
        }
        if let Some(tiering) = &mut self.tiering {
            Box::pin(tiering.check(phase, outcome)).await?;
        }
        self.transactions.extend(phase, outcome).await
    }

    /// Switches the schema registry on in one more rolling restart, and checks it after each node.
    async fn start_registry(
        &mut self,
        setup: &'a Setup,
        cluster: &mut Cluster,
        outcome: &mut Outcome,
    ) -> Result<(), Failure> {
        // The commands switch to the new binary, because the old binary has no `schema` command.
        self.security.binary = setup.chronik();
        self.schemas = Some(Schemas::configure(cluster)?);
        for (count, id) in (1..).zip(NODES) {
            self.schemas
                .iter_mut()
                .for_each(|schemas| schemas.serving = count);
            let phase = format!("the registry on {count} of 3 nodes");
            self.after_restart(setup, cluster, (id, setup.chronik()), &phase, outcome)
                .await?;
        }
        Ok(())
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
        restart(setup, cluster, id, binary)?;
        restore_leaders(cluster, &connect(&cluster.bootstrap()).await?).await?;
        self.clients.check_progress(phase, outcome).await?;
        self.run(cluster, phase, outcome).await
    }
}

pub(super) async fn upgrade(setup: &Setup, old: &Path) -> Result<Outcome, Failure> {
    let mut cluster = Cluster::of(setup, System::Chronik, "upgrade-secured")?;
    let security = Security::configure(setup, old, &mut cluster)?;
    // The check for the schema registry also detects consumer groups and share groups, because the same release added
    // all three.
    let has_registry = tools::run(Command::new(old).args(["schema", "--help"])).is_ok();
    let schemas = has_registry.then(|| Schemas::configure(&mut cluster));
    let schemas = schemas.transpose()?;
    let has_backup = tools::run(Command::new(old).args(["remote", "--help"])).is_ok();
    let tiering = has_backup.then(|| Tiering::configure(setup, old, &mut cluster));
    let tiering = tiering.transpose()?;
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
        let mut applications = vec![start("transactions", "--transactions")?];
        if has_registry {
            applications.push(start(
                "groups",
                "--group-protocol consumer --share-groups 1",
            )?);
        }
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
        }
        finalise(setup, &cluster, &mut outcome)?;
        let phase = "the level finalised";
        clients.check_progress(phase, &mut outcome).await?;
        checks.run(&cluster, phase, &mut outcome).await?;
        if !has_registry {
            checks
                .start_registry(setup, &mut cluster, &mut outcome)
                .await?;
        }
        checks.transactions.end(&mut outcome).await?;
        if let Some(tiering) = &checks.tiering {
            Box::pin(tiering.restore(&mut outcome)).await?;
        }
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

/// Runs `cluster upgrade`. The level need not rise, because the old release may already have the newest level.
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
