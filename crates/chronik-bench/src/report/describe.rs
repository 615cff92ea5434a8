//! Formats a result as text and table cells, which the terminal output and the HTML report share.

use super::{Machine, Measurement, Report, Settings};

/// The columns of [`Report::measurement_rows`].
pub const MEASUREMENT_HEADER: [&str; 9] = [
    "",
    "RECORDS",
    "RECORDS/S",
    "MB/S",
    "P50 MS",
    "P90 MS",
    "P99 MS",
    "P99.9 MS",
    "MAX MS",
];

/// Formats a number with three significant digits, but never drops digits before the decimal point.
pub fn number(value: f64) -> String {
    let decimals = match value.abs() {
        0.0 | 99.95.. => 0,
        9.995.. => 1,
        0.9995.. => 2,
        _ => 3,
    };
    format!("{value:.decimals$}")
}

impl Report {
    /// The conditions of the run, each with a name.
    pub fn conditions(&self) -> Vec<(&'static str, String)> {
        let broker = &self.broker;
        let client = &self.client;
        let min_isr = broker
            .min_insync_replicas
            .map(|count| format!(", min.insync.replicas {count}"));
        let mut conditions = Vec::from_iter(self.label.clone().map(|label| ("label", label)));
        conditions.extend([
            ("workload", format!("{}, {}", self.workload, client.load())),
            (
                "broker",
                format!(
                    "{}, {}",
                    broker.version,
                    plural(broker.brokers as u64, "broker")
                ),
            ),
            ("durability", broker.durability.clone()),
            (
                "topic",
                format!(
                    "{}, replication factor {}{}",
                    plural(broker.partitions.unsigned_abs().into(), "partition"),
                    broker.replication_factor,
                    min_isr.unwrap_or_default()
                ),
            ),
            ("clients", client.clients()),
            ("records", client.contents()),
            ("machine", self.machine.describe()),
            ("bench", format!("chronik {}", self.bench_version)),
        ]);
        if let Some(t) = &self.transactions {
            let shape = format!(
                "protocol {}, {} in {}, {} % aborted",
                t.protocol,
                plural(t.records_per_transaction.into(), "record"),
                plural(t.partitions_per_transaction.into(), "partition"),
                t.abort_percent
            );
            conditions.insert(conditions.len() - 2, ("transaction", shape));
        }
        conditions
    }

    /// One row for the producers and one for the consumers.
    pub fn measurement_rows(&self) -> Vec<Vec<String>> {
        let row = |(name, side): (&str, &Measurement)| {
            let mut row = vec![name.to_owned(), side.records.to_string()];
            row.extend([side.records_per_second, side.mb_per_second].map(number));
            row.extend(side.latency_ms.named().map(|(_, millis)| number(millis)));
            row
        };
        self.measurements().map(row).collect()
    }

    /// The fault, the read-back and the warnings, each with a name.
    pub fn findings(&self) -> Vec<(&'static str, String)> {
        let mut findings = Vec::new();
        if let Some(failover) = &self.failover {
            findings.push((
                "fault",
                format!("at {:.1} s: {}", failover.at_seconds, failover.fault),
            ));
            let gap = |(name, side): (_, &Measurement)| {
                format!("{name} {} ms", number(side.longest_gap_ms))
            };
            let gaps: Vec<String> = self.measurements().map(gap).collect();
            findings.push(("gap", gaps.join(", ")));
        }
        if let Some(t) = &self.transactions {
            let latency = t
                .commit_latency_ms
                .named()
                .map(|(name, millis)| format!("{name} {}", number(millis)));
            let committed = format!("{} transactions, {}/s", t.committed, number(t.per_second));
            findings.push(("committed", committed));
            findings.push(("commit ms", latency.join(", ")));
            if t.aborted > 0 {
                let aborted = plural(t.aborted, "transaction");
                findings.push((
                    "aborted",
                    format!(
                        "{aborted}, {} of their records read",
                        t.aborted_records_read
                    ),
                ));
            }
        }
        if self.retried_batches > 0 {
            findings.push(("retries", self.retried_batches.to_string()));
        }
        let read_back = self.read_back.map(|r| {
            format!(
                "{} acknowledged, {} read, {} lost, {} duplicated, {} corrupt",
                r.acknowledged, r.read, r.lost, r.duplicated, r.corrupt
            )
        });
        findings.push((
            "read-back",
            read_back.unwrap_or_else(|| "not completed".to_owned()),
        ));
        findings.extend(
            self.warnings
                .iter()
                .map(|warning| ("warning", warning.clone())),
        );
        findings.push((
            "result",
            if self.passed { "passed" } else { "FAILED" }.to_owned(),
        ));
        findings
    }
}

impl Settings {
    fn load(&self) -> String {
        let rate = self.rate.map_or_else(
            || "unthrottled".to_owned(),
            |rate| format!("{rate} records/s"),
        );
        let length = match self.records {
            Some(records) => plural(records, "record"),
            None => format!("{} s", self.duration_seconds.unwrap_or_default()),
        };
        format!(
            "{rate}, {length} after {} s of warm-up",
            self.warmup_seconds
        )
    }

    fn clients(&self) -> String {
        format!(
            "{}, {}, acks={}, {}, batch size {}, linger {} ms, {} in flight",
            plural(self.producers.into(), "producer"),
            plural(self.consumers.into(), "consumer"),
            self.acks,
            if self.idempotence {
                "idempotent"
            } else {
                "not idempotent"
            },
            self.batch_size,
            self.linger_ms,
            self.max_in_flight
        )
    }

    fn contents(&self) -> String {
        format!(
            "{} bytes, {}, {} % compressible, compression {}",
            self.record_size,
            plural(self.keys, "key"),
            self.compressibility,
            self.compression
        )
    }
}

impl Machine {
    fn describe(&self) -> String {
        let memory = self
            .memory_bytes
            .map(|bytes| format!(", {:.1} GiB", bytes as f64 / f64::from(1 << 30)));
        let cores = plural(self.cores as u64, "core");
        format!(
            "{}: {}, {cores}{}, {}",
            self.host,
            self.cpu,
            memory.unwrap_or_default(),
            self.os
        )
    }
}

fn plural(count: u64, noun: &str) -> String {
    match count {
        0 => format!("no {noun}s"),
        1 => format!("1 {noun}"),
        _ => format!("{count} {noun}s"),
    }
}
