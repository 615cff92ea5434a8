//! The throughput workloads: what each one writes, its targets, and how it is measured.
//!
//! Every run is read back before it counts. The read-back of the first workload is a row of its own.

use serde_json::json;

use super::broker::{Broker, System};
use super::workload::{Run, Session, load_figures, measured};

/// The name under which `--only` selects all of this.
pub(super) const THROUGHPUT: &str = "throughput";
/// The row of reading back.
pub(super) const READ_BACK: &str = "read-back";

/// The requests of a workload, for the bare program.
#[derive(Clone, Copy)]
pub(super) struct Requests {
    pub(super) bytes: u64,
    pub(super) in_flight: u64,
}

/// One way to write with librdkafka, with `acks=all`.
#[derive(Clone, Copy)]
pub(super) struct Workload {
    pub(super) name: &'static str,
    pub(super) title: &'static str,
    record_bytes: u64,
    /// Its records, in thousandths of `--records`.
    permille: u64,
    partitions: &'static str,
    client: &'static [&'static str],
    /// A topic configuration, for this system only.
    config: Option<(System, &'static str)>,
    pub(super) requests: Option<Requests>,
    /// The least ratio to Kafka's throughput.
    pub(super) throughput_min: f64,
    /// The greatest ratio to Kafka's CPU per GB.
    pub(super) cpu_max: Option<f64>,
}

const IDEMPOTENT: Workload = Workload {
    name: "idempotent",
    title: "1 KiB, 64 KiB batches, idempotent",
    record_bytes: 1024,
    permille: 1000,
    partitions: "16",
    client: &["--idempotent", "true"],
    config: None,
    requests: requests(65_536, 5),
    throughput_min: 0.9,
    cpu_max: Some(0.55),
};

const fn requests(bytes: u64, in_flight: u64) -> Option<Requests> {
    Some(Requests { bytes, in_flight })
}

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
    requests: requests(65_536, 250),
    throughput_min: 1.5,
    cpu_max: Some(0.5),
    ..IDEMPOTENT
};

/// What both systems run.
pub(super) const COMPARED: [Workload; 7] = [
    IDEMPOTENT,
    Workload {
        name: "plain",
        title: "1 KiB, 64 KiB batches, not idempotent",
        client: &[],
        requests: requests(65_536, 64),
        throughput_min: 1.1,
        cpu_max: Some(0.5),
        ..IDEMPOTENT
    },
    Workload {
        name: "large",
        title: "1 KiB, 1 MB batches, idempotent",
        client: &["--idempotent", "true", "--batch-bytes", "1000000"],
        requests: requests(1_000_000, 5),
        throughput_min: 1.0,
        cpu_max: Some(0.6),
        ..IDEMPOTENT
    },
    Workload {
        name: "small",
        title: "100 B, 4 KiB batches, idempotent",
        record_bytes: 100,
        client: &["--idempotent", "true", "--batch-bytes", "4096"],
        requests: requests(4096, 5),
        throughput_min: 1.0,
        ..IDEMPOTENT
    },
    FIFTY,
    Workload {
        name: "kafka-fsync",
        title: "the first row, Kafka with flush.messages=1",
        permille: 250,
        config: Some((System::Kafka, "flush.messages=1")),
        requests: None,
        throughput_min: 3.0,
        cpu_max: None,
        ..IDEMPOTENT
    },
    Workload {
        name: "memory",
        title: "the first row, Chronik in quorum-memory",
        config: Some((System::Chronik, "chronik.durability=quorum-memory")),
        requests: None,
        throughput_min: 1.8,
        cpu_max: None,
        ..IDEMPOTENT
    },
];

/// Chronik alone: what grows tenfold, and the workloads before and after.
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
    /// One run of every workload of a system.
    pub(super) fn throughput(&mut self, broker: &Broker, pair: usize) -> Result<(), String> {
        let grown = GROWTH.iter().flat_map(|(_, before, after)| [before, after]);
        let own = grown.filter(|workload| {
            broker.system == System::Chronik && COMPARED.iter().all(|c| c.name != workload.name)
        });
        for workload in COMPARED.iter().chain(own) {
            self.write_and_read_back(broker, workload, pair)?;
        }
        Ok(())
    }

    /// Both variants of the bare program, for every workload that has one.
    pub(super) fn bare_programs(&mut self, pair: usize) -> Result<(), String> {
        for workload in &COMPARED {
            let Some(requests) = workload.requests else {
                continue;
            };
            let bytes = self.records_of(workload) * workload.record_bytes;
            for sync in BARE_VARIANTS {
                self.bare(workload.name, sync, requests, bytes, pair)?;
            }
        }
        Ok(())
    }

    fn records_of(&self, workload: &Workload) -> u64 {
        self.plan.records * workload.permille / 1000
    }

    fn write_and_read_back(
        &mut self,
        broker: &Broker,
        workload: &Workload,
        pair: usize,
    ) -> Result<(), String> {
        let (topic, records) = (
            format!("{}-{pair}", workload.name),
            self.records_of(workload),
        );
        let (count, size) = (records.to_string(), workload.record_bytes.to_string());
        let mut args = vec!["--records", &count, "--size", &size];
        args.extend(["--partitions", workload.partitions]);
        args.extend(workload.client);
        if let Some((_, config)) = workload.config.filter(|(of, _)| *of == broker.system) {
            args.extend(["--config", config]);
        }
        self.fill()?;
        let written = measured(broker, || self.say(broker, "produce", &topic, &args))?;
        let read = measured(broker, || self.consume(broker, &topic, records))?;
        self.delete(broker, &topic, records * workload.record_bytes)?;
        let read = (workload.name == IDEMPOTENT.name).then_some((READ_BACK, read));
        for (name, (used, said)) in [(workload.name, written)].into_iter().chain(read) {
            let run = Run {
                workload: name,
                system: broker.system.name(),
                pair,
                figures: load_figures(&used, &said)?,
            };
            let raw = json!({"cpu": used.json(), "client": said});
            self.runs.add(run, &raw)?;
        }
        Ok(())
    }
}

/// How the bare program syncs its journal; also the names of its "systems" in the runs.
pub(super) const BARE_VARIANTS: [&str; 2] = ["window", "fixed"];
