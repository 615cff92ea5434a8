//! The throughput workloads: what each one writes, its targets, and how it is measured.
//!
//! The records of every run are read back before the run counts. Reading back the first workload is reported as a
//! separate row.

use super::broker::{Broker, System};
use super::ratios::{Pairs, median_or_nan, ratios, spread};
use super::workload::{Runs, Session, load_figures, measured};
use crate::Outcome;
use crate::check::Check;

/// The name of the row that measures reading back.
pub(super) const READ_BACK: &str = "read-back";

/// The rows that `--quick` measures.
pub(super) const BURSTS: [&str; 3] = ["idempotent", "plain", "large"];

/// A librdkafka producer workload with `acks=all`.
#[derive(Clone, Copy)]
pub(super) struct Workload {
    pub(super) name: &'static str,
    pub(super) title: &'static str,
    record_bytes: u64,
    /// The number of records, in thousandths of `--records`.
    permille: u64,
    partitions: &'static str,
    client: &'static [&'static str],
    /// A topic configuration that applies to only one of the systems.
    config: Option<(System, &'static str)>,
    /// The checks of the ratios to Kafka's throughput and to Kafka's CPU time per GB.
    checks: [Option<Check>; 2],
}

const IDEMPOTENT: Workload = Workload {
    name: "idempotent",
    title: "1 KiB, 64 KiB batches, idempotent",
    record_bytes: 1024,
    permille: 1000,
    partitions: "16",
    client: &["--idempotent", "true"],
    config: None,
    checks: [
        Some(Check::at_least(0.75, 0.9)),
        Some(Check::at_most(0.64, 0.65)),
    ],
};

const FIFTY: Workload = Workload {
    name: "fifty",
    title: "50 idempotent producers, 1 KiB, no linger",
    permille: 500,
    client: &[
        "--idempotent",
        "true",
        "--linger-ms",
        "0",
        "--producers",
        "50",
    ],
    checks: [None; 2],
    ..IDEMPOTENT
};

/// The workloads that both systems run.
pub(super) const COMPARED: [Workload; 7] = [
    IDEMPOTENT,
    Workload {
        name: "plain",
        title: "1 KiB, 64 KiB batches, not idempotent",
        client: &[],
        checks: [
            Some(Check::at_least(0.9, 1.0)),
            Some(Check::at_most(0.8, 0.5)),
        ],
        ..IDEMPOTENT
    },
    Workload {
        name: "large",
        title: "1 KiB, 1 MB batches, idempotent",
        client: &["--idempotent", "true", "--batch-bytes", "1000000"],
        checks: [
            Some(Check::at_least(0.9, 1.0)),
            Some(Check::at_most(0.85, 0.9)),
        ],
        ..IDEMPOTENT
    },
    Workload {
        name: "small",
        title: "100 B, 4 KiB batches, idempotent",
        record_bytes: 100,
        client: &["--idempotent", "true", "--batch-bytes", "4096"],
        checks: [
            Some(Check::at_least(0.8, 1.0)),
            Some(Check::at_most(0.8, 0.55)),
        ],
        ..IDEMPOTENT
    },
    FIFTY,
    Workload {
        name: "kafka-fsync",
        title: "the first row, Kafka with flush.messages=1",
        permille: 250,
        config: Some((System::Kafka, "flush.messages=1")),
        checks: [
            Some(Check::at_least(3.0, 3.0)),
            Some(Check::at_most(0.4, 0.5)),
        ],
        ..IDEMPOTENT
    },
    Workload {
        name: "memory",
        title: "the first row, Chronik in quorum-memory",
        config: Some((System::Chronik, "chronik.durability=quorum-memory")),
        checks: [
            Some(Check::at_least(1.1, 1.8)),
            Some(Check::at_most(0.6, 0.5)),
        ],
        ..IDEMPOTENT
    },
];

/// The scaling checks, which run only on Chronik. Each entry has the name of a quantity that grows tenfold, the
/// workload before the growth, and the workload after the growth.
pub(super) const GROWTH: [(&str, Workload, Workload); 3] = [
    (
        "partitions, 16 to 160",
        IDEMPOTENT,
        Workload {
            name: "160-partitions",
            partitions: "160",
            ..IDEMPOTENT
        },
    ),
    (
        "connections, 5 to 50",
        Workload {
            name: "five",
            client: &[
                "--idempotent",
                "true",
                "--linger-ms",
                "0",
                "--producers",
                "5",
            ],
            ..FIFTY
        },
        FIFTY,
    ),
    (
        "data",
        Workload {
            name: "tenth",
            permille: 100,
            ..IDEMPOTENT
        },
        IDEMPOTENT,
    ),
];

impl Session<'_> {
    /// Runs every selected workload once on this broker.
    pub(super) fn throughput(&mut self, broker: &Broker, pair: usize) -> Result<(), String> {
        let grown = GROWTH.iter().flat_map(|(_, before, after)| [before, after]);
        let own = grown.filter(|workload| {
            broker.system == System::Chronik && COMPARED.iter().all(|c| c.name != workload.name)
        });
        let plan = self.plan;
        let is_run = |workload: &&Workload| plan.measures_row(workload.name);
        for workload in COMPARED.iter().chain(own).filter(is_run) {
            self.write_and_read_back(broker, workload, pair)?;
        }
        Ok(())
    }

    fn records_of(&self, workload: &Workload) -> u64 {
        self.plan.records * workload.permille / 1000
    }

    fn arguments(&self, workload: &Workload, more: &[&str]) -> Vec<String> {
        let count = self.records_of(workload).to_string();
        let size = workload.record_bytes.to_string();
        let shape = [
            "--records",
            &count,
            "--size",
            &size,
            "--partitions",
            workload.partitions,
        ];
        let words = shape.iter().chain(workload.client).chain(more);
        words.map(|word| (*word).to_owned()).collect()
    }

    fn write_and_read_back(
        &mut self,
        broker: &Broker,
        workload: &Workload,
        pair: usize,
    ) -> Result<(), String> {
        let topic = format!("{}-{pair}", workload.name);
        let records = self.records_of(workload);
        let config = workload.config.filter(|(of, _)| *of == broker.system);
        let config = config.map_or(Vec::new(), |(_, config)| vec!["--config", config]);
        let args = self.arguments(workload, &config);
        let args: Vec<_> = args.iter().map(String::as_str).collect();
        self.fill()?;
        let written = measured(broker, || self.run_client(broker, "produce", &topic, &args))?;
        let read = measured(broker, || self.consume(broker, &topic, records))?;
        self.delete(broker, &topic, records * workload.record_bytes)?;
        let read = (workload.name == IDEMPOTENT.name).then_some((READ_BACK, read));
        for (name, (used, client_report)) in [(workload.name, written)].into_iter().chain(read) {
            self.runs.add(
                [name, broker.system.name()],
                pair,
                &load_figures(&used, &client_report)?,
            );
        }
        Ok(())
    }
}

/// Adds two report rows for each workload that has run, and one for each entry of [`GROWTH`].
pub(super) fn evaluate(runs: &Runs, outcome: &mut Outcome) {
    let read_checks = [Check::at_least(0.93, 1.0), Check::at_most(1.45, 0.7)].map(Some);
    let written = COMPARED.iter().map(|row| (row.name, row.title, row.checks));
    for (name, title, [speed, cpu]) in
        written.chain([(READ_BACK, "reading the first row back", read_checks)])
    {
        Pairs::of(runs, name, "mb_per_s").report(outcome, format!("{title}: MB/s"), speed);
        Pairs::of(runs, name, "cpu_per_gb").report(outcome, format!("{title}: CPU-s/GB"), cpu);
    }
    for (what, before, after) in &GROWTH {
        let cpu = |name| runs.column(name, "chronik", "cpu_per_gb");
        let growth = ratios(&cpu(after.name), &cpu(before.name));
        if !growth.is_empty() {
            let what = format!("growth of CPU per record with ten times the {what}");
            outcome.check_target(
                what,
                "at most 2",
                spread(&growth, 2),
                median_or_nan(&growth) <= 2.0,
            );
        }
    }
}
