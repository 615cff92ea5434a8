//! The throughput workloads: what each one writes, its targets, and how it is measured.
//!
//! Every run is read back before it counts. The read-back of the first workload is a row of its own.

use super::broker::{Broker, System};
use super::floor::{Floor, Way};
use super::workload::{Session, load_figures, measured, measured_process};

/// The row of reading back.
pub(super) const READ_BACK: &str = "read-back";

pub(super) const SUSTAINED: &str = "sustained";
/// The rows that `--quick` measures.
pub(super) const BURSTS: [&str; 3] = ["idempotent", "plain", "large"];

/// What a workload's throughput must reach.
#[derive(Clone, Copy)]
pub(super) enum Target {
    OfKafka(f64),
    OfFloor(f64),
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
    pub(super) floor: Option<Way>,
    pub(super) throughput_min: Target,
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
    floor: Some(Way::Burst),
    throughput_min: Target::OfFloor(0.9),
    cpu_max: Some(0.9),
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
    floor: None,
    throughput_min: Target::OfKafka(1.3),
    cpu_max: Some(0.5),
    ..IDEMPOTENT
};

/// What both systems run.
pub(super) const COMPARED: [Workload; 8] = [
    IDEMPOTENT,
    Workload {
        name: "plain",
        title: "1 KiB, 64 KiB batches, not idempotent",
        client: &[],
        floor: None,
        throughput_min: Target::OfKafka(1.0),
        cpu_max: Some(0.5),
        ..IDEMPOTENT
    },
    Workload {
        name: "large",
        title: "1 KiB, 1 MB batches, idempotent",
        client: &["--idempotent", "true", "--batch-bytes", "1000000"],
        throughput_min: Target::OfKafka(1.0),
        ..IDEMPOTENT
    },
    Workload {
        name: SUSTAINED,
        title: "sustained: ten times the first row",
        permille: 10_000,
        floor: Some(Way::Before),
        throughput_min: Target::OfFloor(0.95),
        cpu_max: None,
        ..IDEMPOTENT
    },
    Workload {
        name: "small",
        title: "100 B, 4 KiB batches, idempotent",
        record_bytes: 100,
        client: &["--idempotent", "true", "--batch-bytes", "4096"],
        floor: Some(Way::Before),
        throughput_min: Target::OfFloor(0.9),
        cpu_max: Some(0.55),
        ..IDEMPOTENT
    },
    FIFTY,
    Workload {
        name: "kafka-fsync",
        title: "the first row, Kafka with flush.messages=1",
        permille: 250,
        config: Some((System::Kafka, "flush.messages=1")),
        floor: None,
        throughput_min: Target::OfKafka(3.0),
        cpu_max: None,
        ..IDEMPOTENT
    },
    Workload {
        name: "memory",
        title: "the first row, Chronik in quorum-memory",
        config: Some((System::Chronik, "chronik.durability=quorum-memory")),
        floor: None,
        throughput_min: Target::OfKafka(1.8),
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
    /// One run of every chosen workload of a system.
    pub(super) fn throughput(&mut self, broker: &Broker, pair: usize) -> Result<(), String> {
        let grown = GROWTH.iter().flat_map(|(_, before, after)| [before, after]);
        let own = grown.filter(|workload| {
            broker.system == System::Chronik && COMPARED.iter().all(|c| c.name != workload.name)
        });
        let plan = self.plan;
        let is_run = |it: &&Workload| plan.measures_row(it.name, pair);
        for workload in COMPARED.iter().chain(own).filter(is_run) {
            self.write_and_read_back(broker, workload, pair)?;
        }
        Ok(())
    }

    /// One run of the floor of every chosen workload that has one.
    pub(super) fn floors(&mut self, pair: usize) -> Result<(), String> {
        let plan = self.plan;
        for workload in COMPARED
            .iter()
            .filter(|it| plan.measures_row(it.name, pair))
        {
            let Some(way) = workload.floor else {
                continue;
            };
            let dir = self.dir.join("floor");
            std::fs::create_dir_all(&dir).map_err(|e| format!("{}: {e}", dir.display()))?;
            self.fill()?;
            let bytes = self.records_of(workload) * workload.record_bytes;
            let floor = Floor::start(self.client, &dir, way, bytes)?;
            let args = self.arguments(workload, &["--create", "false"]);
            let args: Vec<_> = args.iter().map(String::as_str).collect();
            let produce = || self.say_to((way.name(), &floor.address), "produce", "t", &args);
            let (used, said) = measured_process(floor.pid(), produce)?;
            drop(floor);
            std::fs::remove_dir_all(&dir).map_err(|e| format!("{}: {e}", dir.display()))?;
            self.runs.add(
                [workload.name, way.name()],
                pair,
                &load_figures(&used, &said)?,
            );
        }
        Ok(())
    }

    fn records_of(&self, workload: &Workload) -> u64 {
        self.plan.records * workload.permille / 1000
    }

    fn arguments(&self, workload: &Workload, more: &[&str]) -> Vec<String> {
        let (count, size) = (
            self.records_of(workload).to_string(),
            workload.record_bytes.to_string(),
        );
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
        let (topic, records) = (
            format!("{}-{pair}", workload.name),
            self.records_of(workload),
        );
        let config = workload.config.filter(|(of, _)| *of == broker.system);
        let config = config.map_or(Vec::new(), |(_, config)| vec!["--config", config]);
        let args = self.arguments(workload, &config);
        let args: Vec<_> = args.iter().map(String::as_str).collect();
        self.fill()?;
        let written = measured(broker, || self.say(broker, "produce", &topic, &args))?;
        let read = measured(broker, || self.consume(broker, &topic, records))?;
        self.delete(broker, &topic, records * workload.record_bytes)?;
        let read = (workload.name == IDEMPOTENT.name).then_some((READ_BACK, read));
        for (name, (used, said)) in [(workload.name, written)].into_iter().chain(read) {
            self.runs.add(
                [name, broker.system.name()],
                pair,
                &load_figures(&used, &said)?,
            );
        }
        Ok(())
    }
}
