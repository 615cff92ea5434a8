//! The chaos run: three node processes under faults, with librdkafka, the Java client and franz-go
//! as idempotent producers and as members of classic, consumer and share groups.
//!
//! ```text
//! start ─► every client works ─► fault ─► healthy again ─► fault ... ─► every record is
//!       acknowledged, read by every group and committed ─► the logs are read back ─► the checker
//! ```
//! The seed determines the faults, but not the timing of the processes.
//!
//! With `--transactions` it runs the workload of `chaos/transactions.rs` instead, and with `--outages`
//! `chaos/outages.rs`.
//!
//! Checks I1, I2, I7, I9, I12 and I21. Out of scope: network partitions and disk faults, which the simulation
//! has; throughput.

mod client;
mod fault;
mod ledger;
mod members;
mod outages;
mod processes;
mod report;
mod rounds;
mod system;
mod table;
mod transactions;

use std::path::PathBuf;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use self::fault::Kind;
use self::report::Injected;
use self::rounds::Rounds;
use self::system::System;
use self::transactions::Application;
use crate::Failure;
use crate::setup::{block_on, existing};

/// The options of a chaos run, and the paths of the programs that it uses.
#[derive(Debug, clap::Parser)]
#[command(
    name = "cargo xtask chaos",
    about = "Runs three nodes and third-party clients under faults"
)]
pub struct Options {
    /// Stop injecting faults after this many seconds, but not before every kind of fault has been injected once
    #[arg(long, value_name = "N", default_value_t = 60)]
    seconds: u64,
    /// The seed that determines the faults; random by default
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Run this node binary instead of the debug build
    #[arg(long, value_name = "PATH", value_parser = existing)]
    binary: PathBuf,
    /// Build nothing: use the programs that are in target/debug
    #[arg(long = "no-build")]
    _no_build: bool,
    /// Run applications that use transactions, and check that each input has exactly one output
    #[arg(long)]
    transactions: bool,
    /// Give one node a lasting network or disk fault. Runs the named outages, or all if none is named. Needs root
    #[arg(long, value_name = "NAME", num_args = 0.., value_delimiter = ',', conflicts_with = "transactions")]
    outages: Option<Vec<outages::Outage>>,
    /// With --outages: use TLS between the nodes
    #[arg(long, requires = "outages")]
    tls: bool,
    /// With --transactions: the applications to run
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "librdkafka,java,franz-go",
        requires = "transactions"
    )]
    applications: Vec<Application>,
    /// Run against three Kafka nodes, to validate the chaos run itself
    #[arg(long, requires = "transactions")]
    against_kafka: bool,
    /// The directory for data and logs; it is emptied first
    #[arg(long, hide = true)]
    work: PathBuf,
    /// The directory tests/clients/chaos
    #[arg(long, hide = true)]
    sources: PathBuf,
    /// A Python interpreter that has confluent-kafka
    #[arg(long, hide = true)]
    python: PathBuf,
    /// The directory with Kafka's jars
    #[arg(long, hide = true)]
    kafka_libs: PathBuf,
    /// The program built from tests/clients/go/franz
    #[arg(long, hide = true)]
    franz: PathBuf,
    /// The directory target/clients
    #[arg(long, hide = true)]
    installed: PathBuf,
    /// The task runner, which sets up the Kafka nodes
    #[arg(long, hide = true)]
    kafka: PathBuf,
}

/// Runs to the end or to the first failure. Returns a summary, or the report of what went wrong.
pub fn run(mut options: Options) -> Result<String, Failure> {
    if options.transactions {
        options.work.as_mut_os_string().push("-transactions");
    }
    if options.outages.is_some() {
        return outages::run(options);
    }
    let options = &options;
    let seed = options.seed;
    let seed = seed.unwrap_or_else(|| SmallRng::from_os_rng().random::<u32>().into());
    println!("chaos: seed {seed}, {} s", options.seconds);
    let _ = std::fs::remove_dir_all(&options.work);
    std::fs::create_dir_all(&options.work).map_err(Failure::io(options.work.display()))?;
    if options.transactions {
        return block_on(transactions::run(options, seed));
    }
    block_on(async {
        let mut system = System::start(options, seed).await?;
        let mut faults = Vec::new();
        let result = exercise(&mut system, options, seed, &mut faults).await;
        let (mut ledger, mut cluster) = system.stop();
        if let Err(failure) = result {
            ledger.abort(&failure);
        }
        let anomalies = ledger.finish(&options.work);
        if !anomalies.is_empty() {
            let flags = format!("--seed {seed}");
            let report = report::failure(&anomalies, &faults, &flags, &options.work);
            return Err(Failure::new(report));
        }
        cluster.keep_data(false);
        Ok(report::summary(&ledger, &faults))
    })
}

async fn exercise(
    system: &mut System,
    options: &Options,
    seed: u64,
    faults: &mut Vec<Injected>,
) -> Result<(), Failure> {
    let mut table = table::Table::create(system).await?;
    system.wait_for_every_client().await?;
    let mut rng = SmallRng::seed_from_u64(seed);
    let end = system.elapsed() + Duration::from_secs(options.seconds);
    let mut rounds = Rounds::new(&Kind::ALL, end);
    while let Some(kind) = rounds.next(system.elapsed(), &mut rng) {
        let fault = kind.draw(&mut rng);
        system.wait_for_backlog().await?;
        system.sample_commits().await?;
        table.write(system).await?;
        tokio::time::sleep(Duration::from_millis(rng.random_range(200..1200))).await;
        let injected = Injected::now(system.elapsed(), kind, &fault);
        println!("{injected}");
        faults.push(injected);
        fault.inject(system).await?;
        system.wait_healthy().await?;
        // Elects the preferred leaders, so that the nodes get back the leaderships that they lost in a fault. Without
        // this election, the node that has gone longest without a fault would soon lead all partitions.
        system.admin.elect_leaders(false, None).await?;
    }
    table.verify(system).await?;
    system.verify_end().await
}
