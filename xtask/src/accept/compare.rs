//! `cargo xtask compare`: builds what the acceptance run `compare` needs, and starts it.

use super::{COMPARE, release_or, runs, write_results};
use crate::process::{build_tested, built, cargo, run_shown_to_end, tail, target};
use crate::{rdkafka, setup};
use std::path::PathBuf;

/// The release of Kafka that is measured unless another is named.
pub(super) const KAFKA_COMPARED: &str = "4.4.0";

#[derive(clap::Args, Default)]
pub(crate) struct Compare {
    /// The three bursts in two pairs, with an `experiment` build: three minutes, and too little for a claim
    #[arg(long)]
    quick: bool,
    /// Measure only this: throughput or one of its rows (such as idempotent or sustained), latency, tail, tls or
    /// compaction; may be repeated. The page keeps its other sections
    #[arg(long, value_name = "WORKLOAD")]
    only: Vec<String>,
    /// Pairs of runs after the discarded first pair
    #[arg(long)]
    pairs: Option<usize>,
    /// Fewer pairs for the row sustained, which takes several minutes in each
    #[arg(long)]
    sustained_pairs: Option<usize>,
    /// Records of 1 KiB in a throughput run; compaction uses at most a million
    #[arg(long)]
    records: Option<u64>,
    /// The most rounds of 1 GB that warm up Kafka
    #[arg(long)]
    warmup_rounds: Option<usize>,
    /// Measured seconds of a latency run; 22 give 100,000 samples
    #[arg(long)]
    seconds: Option<f64>,
    /// Do not fill the page cache before a run. For trials: kernel times are then unreliable
    #[arg(long)]
    no_fill: bool,
    /// The binary to measure, instead of this checkout's release build
    #[arg(long)]
    binary: Option<PathBuf>,
    /// The release of Kafka to compare with [default: 4.4.0]
    #[arg(long, value_name = "VERSION")]
    kafka_version: Option<String>,
    /// The page to write [default: target/accept/compare.md]
    #[arg(long)]
    page: Option<PathBuf>,
}

impl Compare {
    /// The full form, of these workloads or of all.
    pub(super) fn of(only: &[String]) -> Self {
        Self {
            only: only.to_vec(),
            ..Self::default()
        }
    }

    /// The options that are passed on unchanged.
    fn forwarded(&self) -> Vec<String> {
        let flags = [
            self.quick.then(|| "--quick".to_owned()),
            self.no_fill.then(|| "--no-fill".to_owned()),
            self.pairs.map(|n| format!("--pairs={n}")),
            self.sustained_pairs
                .map(|n| format!("--sustained-pairs={n}")),
            self.records.map(|n| format!("--records={n}")),
            self.warmup_rounds.map(|n| format!("--warmup-rounds={n}")),
            self.seconds.map(|n| format!("--seconds={n}")),
        ];
        let only = self.only.iter().map(|name| format!("--only={name}"));
        flags.into_iter().flatten().chain(only).collect()
    }
}

pub(crate) fn run_compare(args: &Compare) -> Result<(), String> {
    let binary = if args.quick && args.binary.is_none() {
        run_shown_to_end(&mut cargo([
            "build",
            "--profile=experiment",
            "--locked",
            "-p",
            "chronik",
        ]))?;
        built("experiment", "chronik")
    } else {
        release_or(args.binary.as_deref())?
    };
    // The load comes from the librdkafka client, so `accept` itself needs no optimisation.
    run_shown_to_end(&mut build_tested())?;
    let log = target().join("accept/librdkafka.log");
    let client = rdkafka::build(&log).map_err(|reason| format!("{}\n{reason}", tail(&log, 40)))?;
    let mut run = runs(COMPARE, "debug", Some(binary), "work-compare", Some(client))?;
    write_results(&mut run, COMPARE, args.page.as_deref());
    let version = args.kafka_version.as_deref().unwrap_or(KAFKA_COMPARED);
    setup::kafka_release(version, &log)?;
    run.env(setup::KAFKA_VERSION_VARIABLE, version);
    run.args(["--kafka-version", version]);
    run_shown_to_end(run.args(args.forwarded()))
}
