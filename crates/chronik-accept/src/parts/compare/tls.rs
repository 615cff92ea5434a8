//! The workload `tls`: the broker's CPU for producing and consuming over TLS.
//!
//! The client is kcat, because the librdkafka of the other workloads is built without TLS. Both brokers
//! get the same certificate and their default protocol versions and cipher suites.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use super::TLS;
use super::broker::{Broker, on_client_core};
use super::ratios::Pairs;
use super::workload::{Runs, SIZE, Session, measured};
use crate::check::Check;
use crate::{Outcome, tools};

/// The certificates of both brokers, and the records that kcat sends.
pub(super) struct TlsFiles {
    keystore: PathBuf,
    ca: PathBuf,
    lines: PathBuf,
    records: u64,
}

impl TlsFiles {
    pub(super) fn create(chronik: &Path, dir: &Path, records: u64) -> Result<Self, String> {
        let pki = dir.join("pki");
        tools::run(
            Command::new(chronik)
                .args(["tls", "init", "--dir"])
                .arg(&pki),
        )?;
        let lines = dir.join("lines");
        let write = || {
            let mut file = BufWriter::new(File::create(&lines)?);
            let padding = "x".repeat(SIZE as usize - 20);
            (0..records).try_for_each(|number| writeln!(file, "{number:020}{padding}"))?;
            file.into_inner()?.sync_all()
        };
        write().map_err(|error| format!("{}: {error}", lines.display()))?;
        Ok(Self {
            keystore: pki.join("node-localhost.pem"),
            ca: pki.join("ca.pem"),
            lines,
            records,
        })
    }

    /// The settings of a broker with a listener named SSL.
    pub(super) fn settings(&self) -> [(&'static str, String); 2] {
        [
            ("ssl.keystore.type", "PEM".to_owned()),
            ("ssl.keystore.location", self.keystore.display().to_string()),
        ]
    }

    fn kcat(&self, broker: &Broker, topic: &str) -> Command {
        let mut kcat = on_client_core(Path::new("kcat"));
        kcat.args(["-b", &broker.tls_bootstrap(), "-t", topic]);
        kcat.args(["-X", "security.protocol=ssl", "-X"]);
        kcat.arg(format!("ssl.ca.location={}", self.ca.display()));
        kcat
    }

    fn produce(&self, broker: &Broker, topic: &str) -> Result<Value, String> {
        let mut kcat = self.kcat(broker, topic);
        kcat.args(["-P", "-X", "acks=all", "-X", "batch.size=65536", "-l"]);
        tools::run(kcat.arg(&self.lines))?;
        Ok(Value::Null)
    }

    /// Reads the topic to its end. The topic must contain the file's records plus `others` more records.
    fn consume(&self, broker: &Broker, topic: &str, others: u64) -> Result<Value, String> {
        let mut kcat = self.kcat(broker, topic);
        let sizes = tools::run(kcat.args(["-C", "-e", "-q", "-o", "beginning", "-f", "%S\\n"]))?;
        let size = SIZE.to_string();
        let read = sizes.lines().filter(|line| *line == size).count() as u64;
        match self.records + others {
            expected if expected == read => Ok(Value::Null),
            expected => Err(format!("{read} of {expected} records were read back")),
        }
    }
}

impl Session<'_> {
    /// Writes the file to a new topic and reads it back.
    pub(super) fn tls(
        &mut self,
        broker: &Broker,
        files: &TlsFiles,
        pair: usize,
    ) -> Result<(), String> {
        // Pair 0 is discarded. It runs several rounds to warm up the JVM's TLS code, which the plaintext warm-up does
        // not execute.
        let rounds = match pair {
            0 => (self.plan.warmup_rounds_max / 2).max(1),
            _ => 1,
        };
        for round in 0..rounds {
            let topic = format!("tls-{pair}-{round}");
            // This creates the topic with its 16 partitions.
            self.produce(broker, &topic, 1)?;
            self.fill()?;
            let written = measured(broker, || files.produce(broker, &topic))?;
            let read = measured(broker, || files.consume(broker, &topic, 1))?;
            self.delete(broker, &topic, files.records * SIZE)?;
            let gb = (files.records * SIZE) as f64 / 1e9;
            self.runs.add(
                [TLS, broker.system.name()],
                pair,
                &[
                    ("produce_cpu_per_gb", written.0.cpu / gb),
                    ("produce_user_per_gb", written.0.user / gb),
                    ("consume_cpu_per_gb", read.0.cpu / gb),
                ],
            );
        }
        Ok(())
    }
}

pub(super) fn evaluate(runs: &Runs, outcome: &mut Outcome) {
    for (figure, what) in [
        ("produce_cpu_per_gb", "producing"),
        ("consume_cpu_per_gb", "consuming"),
    ] {
        Pairs::of(runs, TLS, figure).report(
            outcome,
            format!("CPU-s/GB of {what}"),
            Some(Check::at_most(0.65, 0.6)),
        );
    }
}
