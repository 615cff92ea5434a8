//! Measures sustained writes on a capped volume, where throughput depends on the write amplification (bytes written per
//! byte of payload).
//!
//! A run is timed until its data has reached the volume, so Kafka gains nothing from leaving data in the page cache.

use std::path::Path;
use std::time::Instant;

use serde_json::{Value, json};

use super::broker::Broker;
use super::ratios::Pairs;
use super::workload::{Runs, SIZE, Session, measured_process, number};
use crate::capped_volume::CappedVolume;
use crate::check::Check;
use crate::{Outcome, kafka};

/// The limit on the write amplification with twenty producers.
pub(super) const WRITTEN: Check = Check::at_most(1.3, 1.25);

/// A workload that writes records of 1 KiB with `acks=all`.
#[derive(Clone, Copy)]
pub(super) struct Row {
    pub(super) name: &'static str,
    title: &'static str,
    partitions: &'static str,
    /// librdkafka's flags; `None` for Java's producer.
    pub(super) client: Option<&'static [&'static str]>,
    /// The check of the ratio of Chronik's throughput to Kafka's.
    speed: Check,
}

pub(super) const TWENTY: Row = Row {
    name: "twenty",
    title: "20 idempotent producers, 64 KiB batches",
    partitions: "16",
    client: Some(&["--idempotent", "true", "--producers", "20"]),
    speed: Check::at_least(0.88, 0.85),
};

pub(super) const ROWS: [Row; 4] = [
    TWENTY,
    Row {
        name: "twenty-200",
        title: "the same with 200 partitions",
        partitions: "200",
        speed: Check::at_least(0.6, 0.85),
        ..TWENTY
    },
    Row {
        name: "defaults",
        title: "one producer with librdkafka's defaults",
        client: Some(&["--batch-bytes", "1000000"]),
        speed: Check::at_least(1.1, 1.0),
        ..TWENTY
    },
    Row {
        name: "java",
        title: "one producer with Java's defaults",
        client: None,
        speed: Check::at_least(1.11, 1.0),
        ..TWENTY
    },
];

impl Session<'_> {
    /// Runs every selected row once. `runner` starts Kafka's tools.
    pub(super) fn capped(
        &mut self,
        broker: &Broker,
        volume: &CappedVolume,
        runner: &Path,
        pair: usize,
    ) -> Result<(), String> {
        let plan = self.plan;
        let system = broker.system.name();
        let at = broker.bootstrap();
        for row in ROWS.iter().filter(|row| plan.measures_row(row.name)) {
            let topic = format!("{}-{pair}", row.name);
            let create = ["--records", "0", "--partitions", row.partitions];
            self.run_client(broker, "produce", &topic, &create)?;
            let figures = measure(volume, broker.pid(), || match row.client {
                Some(flags) => self.write_row((system, &at), &topic, row, flags),
                None => {
                    let bytes = (plan.records * SIZE) as f64;
                    let rate = kafka::perf_test(runner, &at, &topic, plan.records)?;
                    Ok(json!({ "bytes": bytes, "seconds": bytes / 1e6 / rate }))
                }
            })?;
            match row.client {
                Some(_) => drop(self.consume(broker, &topic, plan.records)?),
                None => kafka::read_back_perf_test(&at, &topic, plan.records)?,
            }
            self.delete(broker, &topic, plan.records * SIZE)?;
            self.runs.add([row.name, system], pair, &figures);
        }
        Ok(())
    }

    pub(super) fn write_row(
        &self,
        to: (&str, &str),
        topic: &str,
        row: &Row,
        flags: &[&str],
    ) -> Result<Value, String> {
        let records = self.plan.records.to_string();
        let shape = ["--records", &records, "--partitions", row.partitions];
        let args = [&shape[..], flags, &["--create", "false"]].concat();
        self.run_client_at(to, "produce", topic, &args)
    }
}

/// Measures the throughput, write amplification and CPU cost of `write`, which returns JSON with the payload's `bytes`
/// and the elapsed `seconds`.
pub(super) fn measure(
    volume: &CappedVolume,
    pid: u32,
    write: impl FnOnce() -> Result<Value, String>,
) -> Result<[(&'static str, f64); 3], String> {
    let before = volume.sync()?;
    let (used, client_report) = measured_process(pid, write)?;
    let acknowledged = Instant::now();
    let written = volume.sync()? - before;
    let seconds = number(&client_report, "seconds")? + acknowledged.elapsed().as_secs_f64();
    let bytes = number(&client_report, "bytes")?;
    Ok([
        ("mb_per_s", bytes / 1e6 / seconds),
        ("bytes_per_byte", written as f64 / bytes),
        ("cpu_per_gb", used.cpu / (bytes / 1e9)),
    ])
}

/// Adds the report rows of each workload that has run.
pub(super) fn evaluate(runs: &Runs, outcome: &mut Outcome) {
    for row in ROWS {
        let written = (row.name == TWENTY.name).then_some(WRITTEN);
        for (figure, unit, check) in [
            ("mb_per_s", "MB/s", Some(row.speed)),
            ("bytes_per_byte", "bytes written per byte", written),
            ("cpu_per_gb", "CPU-s/GB", None),
        ] {
            Pairs::of(runs, row.name, figure).report(
                outcome,
                format!("{}: {unit}", row.title),
                check,
            );
        }
    }
    if let Some(worst) = Pairs::of(runs, TWENTY.name, "mb_per_s")
        .ratios()
        .into_iter()
        .reduce(f64::min)
    {
        Check::at_least(0.8, 0.85).evaluate(
            outcome,
            format!("{}: the worst ratio", TWENTY.title),
            format!("{worst:.2}"),
            worst,
        );
    }
}
