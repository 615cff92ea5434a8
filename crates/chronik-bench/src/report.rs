//! The result of a run. Its JSON form is a public interface, so keys may only be added.
//!
//! An MB is 10^6 bytes of keys and values before compression. Times count from the end of the warm-up.

mod compare;
mod describe;
mod html;
mod plot;

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub use self::compare::{Comparison, Difference, Ratio};
pub use self::describe::{MEASUREMENT_HEADER, number};

/// The version of the JSON form.
pub(crate) const FORMAT: u32 = 1;

/// A fixed rate counts as reached if the throughput is at least this fraction of it.
const RATE_REACHED: f64 = 0.95;

/// Everything that a run measured, and under which conditions.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    pub format: u32,
    pub workload: String,
    pub label: Option<String>,
    /// Whether the run had no error and the read-back found no anomaly.
    pub passed: bool,
    /// The version of the program that ran the benchmark; set by the caller.
    pub bench_version: String,
    pub started_unix_ms: i64,
    pub broker: Broker,
    pub client: Settings,
    /// The machine that ran the benchmark, which need not be the brokers' machine.
    pub machine: Machine,
    /// The producers' measurement. Latency runs from the intended send time to the acknowledgement.
    pub produce: Option<Measurement>,
    /// The consumers' measurement. Latency runs from the intended send time until a consumer receives the record. In
    /// the `consume` workload it is the latency of the Fetch.
    pub consume: Option<Measurement>,
    pub failover: Option<Failover>,
    /// Present in the `txn` workload, where the latency in `produce` ends with the response to the commit.
    pub transactions: Option<Transactions>,
    /// `None` if an error prevented the read-back.
    pub read_back: Option<ReadBack>,
    pub retried_batches: u64,
    /// The number of records that were due at the fixed rate but were never sent.
    pub unsent_records: u64,
    pub warnings: Vec<String>,
    pub errors: Vec<String>,
}

/// The cluster and the topic.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Broker {
    pub version: String,
    pub brokers: usize,
    pub durability: String,
    pub partitions: i32,
    pub replication_factor: i16,
    pub min_insync_replicas: Option<u32>,
    pub topic_configs: BTreeMap<String, String>,
}

/// The clients' settings, named after their command-line flags.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Settings {
    pub acks: String,
    pub idempotence: bool,
    pub record_size: usize,
    pub keys: u64,
    pub compressibility: u8,
    pub compression: String,
    pub batch_size: usize,
    pub linger_ms: f64,
    pub max_in_flight: usize,
    pub producers: u32,
    pub consumers: u32,
    pub rate: Option<u64>,
    pub warmup_seconds: f64,
    pub duration_seconds: Option<f64>,
    pub records: Option<u64>,
    pub request_timeout_seconds: f64,
}

/// A machine's hardware and operating system.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Machine {
    pub host: String,
    pub os: String,
    pub cpu: String,
    /// The cores that the process may use.
    pub cores: usize,
    pub memory_bytes: Option<u64>,
}

/// The figures of the producers or of the consumers, without the warm-up.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Measurement {
    pub records: u64,
    pub seconds: f64,
    pub records_per_second: f64,
    pub mb_per_second: f64,
    pub latency_ms: Latency,
    /// The longest time in which a partition had records due, but none of its records was acknowledged or read.
    pub longest_gap_ms: f64,
    pub timeline: Vec<Sample>,
}

/// Latency percentiles over all records. Each may be up to 1 % too high.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Latency {
    pub p50: f64,
    pub p90: f64,
    pub p99: f64,
    pub p99_9: f64,
    pub max: f64,
}

/// One interval of a timeline.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Sample {
    /// The end of the interval; negative during the warm-up.
    pub seconds: f64,
    pub records_per_second: f64,
    pub mb_per_second: f64,
    /// `None` if no record was acknowledged or read in the interval.
    pub latency_ms: Option<Latency>,
}

/// The fault of a `failover` run. The `longest_gap_ms` of both measurements shows its effect.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Failover {
    pub fault: String,
    pub at_seconds: f64,
}

/// The transactions of a `txn` run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Transactions {
    /// The level of `transaction.version` that the producers used.
    pub protocol: i16,
    pub records_per_transaction: u32,
    pub partitions_per_transaction: u32,
    pub abort_percent: u8,
    /// The number of committed transactions, excluding the warm-up.
    pub committed: u64,
    /// Committed transactions per second.
    pub per_second: f64,
    /// The latency of the EndTxn request alone, which is sent after all records were acknowledged.
    pub commit_latency_ms: Latency,
    /// The number of aborted transactions, including the warm-up.
    pub aborted: u64,
    /// Records of aborted transactions that the `read_committed` read-back returned.
    pub aborted_records_read: u64,
}

/// The record counts from reading the topic back. They cover the whole run, including the warm-up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadBack {
    /// The acknowledged records. With acks=0, the records that the broker received.
    pub acknowledged: u64,
    pub read: u64,
    /// Records that were acknowledged but never read intact.
    pub lost: u64,
    /// Records that were read again after their first occurrence.
    pub duplicated: u64,
    /// Records whose content differs from what a producer sent.
    pub corrupt: u64,
}

impl Latency {
    fn named(self) -> [(&'static str, f64); 5] {
        [
            ("p50", self.p50),
            ("p90", self.p90),
            ("p99", self.p99),
            ("p99.9", self.p99_9),
            ("max", self.max),
        ]
    }
}

impl Report {
    /// Reads the output of `--json`.
    pub fn from_json(text: &str) -> Result<Self, String> {
        let report: Self = serde_json::from_str(text).map_err(|error| error.to_string())?;
        match report.format {
            FORMAT => Ok(report),
            other => Err(format!(
                "it has format {other}, and this version reads {FORMAT}"
            )),
        }
    }

    /// The measurements, each with the name of its row.
    pub fn measurements(&self) -> impl Iterator<Item = (&'static str, &Measurement)> {
        let consume = if matches!(&*self.workload, "consume" | "share") {
            "consume"
        } else {
            "end to end"
        };
        let sides = [("produce", &self.produce), (consume, &self.consume)].into_iter();
        sides.filter_map(|(name, side)| Some((name, side.as_ref()?)))
    }

    /// Adds the errors and warnings that follow from the figures, and decides whether the run passed.
    pub(crate) fn conclude(&mut self) {
        if let Some(ReadBack {
            lost,
            duplicated,
            corrupt,
            ..
        }) = self.read_back
            && lost + duplicated + corrupt > 0
        {
            let counts = format!("{lost} lost, {duplicated} duplicated and {corrupt} corrupt");
            self.errors
                .insert(0, format!("the read-back found {counts} records"));
        }
        let aborted_read = self
            .transactions
            .as_ref()
            .map_or(0, |t| t.aborted_records_read);
        if aborted_read > 0 {
            self.errors.push(format!(
                "the read-back returned {aborted_read} records of aborted transactions"
            ));
        }
        if self.errors.is_empty() && self.measurements().next().is_none() {
            self.errors
                .push("no record was measured: raise --duration or --rate".to_owned());
        }
        self.passed = self.errors.is_empty();
        // The configured rate includes aborted records but the measured throughput does not, so the expected throughput
        // is reduced by the percentage of aborts.
        let aborted = self.transactions.as_ref().map_or(0, |t| t.abort_percent);
        let expected = RATE_REACHED * (1.0 - f64::from(aborted) / 100.0);
        if let (true, Some(rate), Some(produce)) = (self.passed, self.client.rate, &self.produce)
            && (produce.records_per_second < rate as f64 * expected || self.unsent_records > 0)
        {
            self.warnings.push(format!(
                "the rate of {rate} records/s was not reached ({} records were never sent), so latencies include the \
                 time in the producers' backlog",
                self.unsent_records
            ));
        }
        if chronik_types::IS_DEBUG_BUILD {
            self.warnings
                .push("this is a debug build, which is much slower than a release".to_owned());
        }
    }
}
