//! Sustained writes on a capped volume, where throughput follows from the bytes written per byte.
//!
//! A run counts until its bytes are on the volume, so Kafka's page cache hides nothing.

use std::path::Path;
use std::time::Instant;

use serde_json::{Value, json};

use super::broker::Broker;
use super::floor::{Floor, Way};
use super::ratios::{Pairs, middle};
use super::workload::{Runs, SIZE, Session, measured_process, number};
use crate::capped_volume::CappedVolume;
use crate::{Outcome, kafka};

/// A load that lasts gains nothing from absorbing its first seconds.
pub(super) const SETTINGS: [(&str, &str); 1] = [("chronik.journal.burst.bytes", "0")];

/// The most bytes written per byte with twenty producers.
pub(super) const WRITTEN_MAX: f64 = 1.25;

/// Records of 1 KiB with `acks=all`.
#[derive(Clone, Copy)]
pub(super) struct Row {
    pub(super) name: &'static str,
    title: &'static str,
    partitions: &'static str,
    /// librdkafka's flags; `None` for Java's producer.
    pub(super) client: Option<&'static [&'static str]>,
    has_floor: bool,
    /// The least ratio to Kafka's throughput, and the most bytes written per byte.
    targets: Option<(f64, f64)>,
}

pub(super) const TWENTY: Row = Row {
    name: "twenty",
    title: "20 idempotent producers, 64 KiB batches",
    partitions: "16",
    client: Some(&["--idempotent", "true", "--producers", "20"]),
    has_floor: true,
    targets: Some((0.85, WRITTEN_MAX)),
};

pub(super) const ROWS: [Row; 4] = [
    TWENTY,
    Row {
        name: "twenty-200",
        title: "the same with 200 partitions",
        partitions: "200",
        has_floor: false,
        targets: None,
        ..TWENTY
    },
    Row {
        name: "defaults",
        title: "one producer with librdkafka's defaults",
        client: Some(&["--batch-bytes", "1000000"]),
        targets: None,
        ..TWENTY
    },
    Row {
        name: "java",
        title: "one producer with Java's defaults",
        client: None,
        has_floor: false,
        targets: None,
        ..TWENTY
    },
];

impl Session<'_> {
    /// One run of every chosen row. `runner` starts Kafka's tools.
    pub(super) fn capped(
        &mut self,
        broker: &Broker,
        volume: &CappedVolume,
        runner: &Path,
        pair: usize,
    ) -> Result<(), String> {
        let (plan, system, at) = (self.plan, broker.system.name(), broker.bootstrap());
        for row in ROWS.iter().filter(|it| plan.measures_row(it.name, pair)) {
            let topic = format!("{}-{pair}", row.name);
            let create = ["--records", "0", "--partitions", row.partitions];
            self.say(broker, "produce", &topic, &create)?;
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

    pub(super) fn capped_floors(
        &mut self,
        volume: &CappedVolume,
        pair: usize,
    ) -> Result<(), String> {
        let (plan, way, dir) = (self.plan, Way::Segments, self.dir.join("floor"));
        let failed = |error| format!("{}: {error}", dir.display());
        for row in ROWS.iter().filter(|it| plan.measures_row(it.name, pair)) {
            let Some(flags) = row.client.filter(|_| row.has_floor) else {
                continue;
            };
            std::fs::create_dir(&dir).map_err(failed)?;
            let floor = Floor::start(self.client, &dir, way, plan.records * SIZE)?;
            let write = || self.write_row((way.name(), &floor.address), "t", row, flags);
            let figures = measure(volume, floor.pid(), write)?;
            drop(floor);
            std::fs::remove_dir_all(&dir).map_err(failed)?;
            self.runs.add([row.name, way.name()], pair, &figures);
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
        self.say_to(to, "produce", topic, &args)
    }
}

/// `write` returns the `bytes` of payload and its `seconds`.
pub(super) fn measure(
    volume: &CappedVolume,
    pid: u32,
    write: impl FnOnce() -> Result<Value, String>,
) -> Result<[(&'static str, f64); 3], String> {
    let before = volume.sync()?;
    let (used, said) = measured_process(pid, write)?;
    let acknowledged = Instant::now();
    let written = volume.sync()? - before;
    let seconds = number(&said, "seconds")? + acknowledged.elapsed().as_secs_f64();
    let bytes = number(&said, "bytes")?;
    Ok([
        ("mb_per_s", bytes / 1e6 / seconds),
        ("bytes_per_byte", written as f64 / bytes),
        ("cpu_per_gb", used.cpu / (bytes / 1e9)),
    ])
}

/// Three rows for each workload that has run.
pub(super) fn judge(runs: &Runs, outcome: &mut Outcome) {
    for row in ROWS {
        let pairs = |figure| Pairs::of(runs, row.name, figure);
        let speed = pairs("mb_per_s").ratios();
        if speed.is_empty() {
            continue;
        }
        let written = middle(&runs.column(row.name, "chronik", "bytes_per_byte"));
        let (speed_target, written_target) = (row.targets)
            .map(|(least, most)| {
                let speed = (format!("{least} of Kafka"), middle(&speed) >= least);
                (speed, (format!("at most {most}"), written <= most))
            })
            .unzip();
        for (figure, unit, decimals, target) in [
            ("mb_per_s", "MB/s", 0, speed_target),
            (
                "bytes_per_byte",
                "bytes written per byte",
                2,
                written_target,
            ),
            ("cpu_per_gb", "CPU-s/GB", 2, None),
        ] {
            let (what, mut text) = (
                format!("{}: {unit}", row.title),
                pairs(figure).text(decimals),
            );
            let floor = runs.column(row.name, Way::Segments.name(), figure);
            if !floor.is_empty() {
                text += &format!("; floor {:.decimals$}", middle(&floor));
            }
            match target {
                Some((target, is_met)) => outcome.judge(what, target, text, is_met),
                None => outcome.figure(what, text),
            }
        }
    }
}
