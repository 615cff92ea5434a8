//! The chaos run: three node processes under faults, with librdkafka, the Java client and franz-go
//! as idempotent producers and as members of classic, consumer and share groups.
//!
//! ```text
//! start ─► every client works ─► fault ─► healthy again ─► fault ... ─► every record is
//!       acknowledged, read by every group and committed ─► the logs are read back ─► the checker
//! ```
//! The seed determines the faults, but not the timing of the processes.
//!
//! With `--transactions` it runs the workload of `chaos/transactions.rs` instead.
//!
//! Checks I1, I2, I7, I9 and I12. Absent: network partitions and disk faults, which the simulation
//! has; compacted topics; throughput.

mod client;
mod fault;
mod ledger;
mod members;
mod report;
mod rounds;
mod system;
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
use crate::setup::block_on;

/// What to run, and with which programs.
#[derive(Debug, clap::Parser)]
#[command(about = "Runs three nodes and third-party clients under faults")]
pub struct Options {
    /// The node's binary
    #[arg(long)]
    chronik: PathBuf,
    /// Begin no further fault after this time, once every kind has been injected
    #[arg(long)]
    seconds: u64,
    /// Determines the faults; random by default
    #[arg(long)]
    seed: Option<u64>,
    /// The directory for data and logs; it is emptied first
    #[arg(long)]
    work: PathBuf,
    /// The directory tests/clients/chaos
    #[arg(long)]
    sources: PathBuf,
    /// A Python interpreter that has confluent-kafka
    #[arg(long)]
    python: PathBuf,
    /// The directory with Kafka's jars
    #[arg(long)]
    kafka_libs: PathBuf,
    /// The program built from tests/clients/go/franz
    #[arg(long)]
    franz: PathBuf,
    /// The directory target/clients
    #[arg(long)]
    installed: PathBuf,
    /// Run applications that use transactions
    #[arg(long)]
    transactions: bool,
    /// With --transactions: which applications
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "librdkafka,java,franz-go"
    )]
    applications: Vec<Application>,
    /// With --transactions: run three nodes of Kafka, which this task runner prepares
    #[arg(long, value_name = "PROGRAM")]
    against_kafka: Option<PathBuf>,
}

/// Runs to the end or to the first failure. Returns a summary, or the report of what went wrong.
pub fn run(options: &Options) -> Result<String, Failure> {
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
        let mut ledger = system.stop();
        if let Err(failure) = result {
            ledger.abort(&failure);
        }
        let anomalies = ledger.finish(&options.work);
        if !anomalies.is_empty() {
            let flags = format!("--seed {seed}");
            let report = report::failure(&anomalies, &faults, &flags, &options.work);
            return Err(Failure::new(report));
        }
        let data = options.work.join(system::DATA);
        std::fs::remove_dir_all(&data).map_err(Failure::io(data.display()))?;
        Ok(report::summary(&ledger, &faults))
    })
}

async fn exercise(
    system: &mut System,
    options: &Options,
    seed: u64,
    faults: &mut Vec<Injected>,
) -> Result<(), Failure> {
    system.wait_for_every_client().await?;
    let mut rng = SmallRng::seed_from_u64(seed);
    let end = system.elapsed() + Duration::from_secs(options.seconds);
    let mut rounds = Rounds::new(&Kind::ALL, end);
    while let Some(kind) = rounds.next(system.elapsed(), &mut rng) {
        let fault = kind.draw(&mut rng);
        system.wait_for_backlog().await?;
        system.sample_commits().await?;
        tokio::time::sleep(Duration::from_millis(rng.random_range(200..1200))).await;
        let injected = Injected::now(system.elapsed(), kind, &fault);
        println!("{injected}");
        faults.push(injected);
        fault.inject(system).await?;
        system.wait_healthy().await?;
        // Otherwise the first node would soon lead nothing, and the last to be spared everything.
        system.admin.elect_leaders(false, None).await?;
    }
    system.verify_end().await
}
