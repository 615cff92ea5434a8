//! The steps that a comparison's workloads share, and the collected results of their runs.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::Plan;
use super::broker::{Broker, on_client_core};
use crate::page_cache::PageCache;
use crate::process::{BytesRead, Cpu};
use crate::setup::progress;

pub(super) const SIZE: u64 = 1024;
const PARTITIONS: &str = "16";
const BATCH_BYTES: &str = "65536";
const GONE_MAX: Duration = Duration::from_secs(120);

/// The figures of all runs so far, by workload, system and figure name. Each list is in the order of the pairs.
#[derive(Clone, Default)]
pub(super) struct Runs(BTreeMap<[&'static str; 3], Vec<f64>>);

impl Runs {
    /// Prints and stores the figures of a run. Pair 0 is a warm-up, so its figures are only printed.
    pub(super) fn add(
        &mut self,
        [workload, system]: [&'static str; 2],
        pair: usize,
        figures: &[(&'static str, f64)],
    ) {
        let shown = figures
            .iter()
            .map(|(name, value)| format!("  {name} {value:.3}"));
        progress(format!(
            "{workload:10} {pair} {system:8}{}",
            String::from_iter(shown)
        ));
        for (name, value) in figures.iter().filter(|_| pair > 0) {
            self.0
                .entry([workload, system, name])
                .or_default()
                .push(*value);
        }
    }

    /// Returns one figure of a system in a workload for each pair, without the discarded pair 0.
    pub(super) fn column(&self, workload: &str, system: &str, figure: &str) -> Vec<f64> {
        let found = self
            .0
            .iter()
            .find(|(key, _)| **key == [workload, system, figure]);
        found.map_or(Vec::new(), |(_, values)| values.clone())
    }
}

/// The state that all runs of a comparison share.
pub(super) struct Session<'a> {
    pub(super) plan: &'a Plan,
    pub(super) client: &'a Path,
    pub(super) dir: &'a Path,
    page_cache: PageCache,
    pub(super) runs: Runs,
}

impl<'a> Session<'a> {
    pub(super) fn new(plan: &'a Plan, client: &'a Path, dir: &'a Path) -> Self {
        Self {
            plan,
            client,
            dir,
            page_cache: PageCache::new(dir),
            runs: Runs::default(),
        }
    }

    /// Sends a short load to a broker that was paused, so that its sessions, connections and caches return to normal.
    pub(super) fn settle(&self, broker: &Broker) -> Result<(), String> {
        self.produce(broker, "settle", 50_000).map(drop)
    }

    pub(super) fn fill(&mut self) -> Result<(), String> {
        if self.plan.fill {
            self.page_cache.fill()?;
        }
        Ok(())
    }

    pub(super) fn produce(
        &self,
        broker: &Broker,
        topic: &str,
        records: u64,
    ) -> Result<Value, String> {
        let records = records.to_string();
        let shape = ["--partitions", PARTITIONS, "--batch-bytes", BATCH_BYTES];
        let args = [&["--records", &records][..], &shape].concat();
        self.run_client(broker, "produce", topic, &args)
    }

    pub(super) fn consume(
        &self,
        broker: &Broker,
        topic: &str,
        records: u64,
    ) -> Result<Value, String> {
        self.consume_at((broker.system.name(), &broker.bootstrap()), topic, records)
    }

    /// Like [`Self::consume`], for the system with this name and address.
    pub(super) fn consume_at(
        &self,
        from: (&str, &str),
        topic: &str,
        records: u64,
    ) -> Result<Value, String> {
        let client_report =
            self.run_client_at(from, "consume", topic, &["--records", &records.to_string()])?;
        match number(&client_report, "records")? as u64 {
            read if read == records => Ok(client_report),
            read => Err(format!("{read} of {records} records were read back")),
        }
    }

    /// Runs the client on its core, and returns the line of JSON that the client prints.
    pub(super) fn run_client(
        &self,
        broker: &Broker,
        what: &str,
        topic: &str,
        args: &[&str],
    ) -> Result<Value, String> {
        self.run_client_at(
            (broker.system.name(), &broker.bootstrap()),
            what,
            topic,
            args,
        )
    }

    /// Like `run_client`, for the system with this name and address.
    pub(super) fn run_client_at(
        &self,
        (name, address): (&str, &str),
        what: &str,
        topic: &str,
        args: &[&str],
    ) -> Result<Value, String> {
        let mut client = on_client_core(self.client);
        client.args([what, "--bootstrap", address]);
        client.args(["--topic", topic]).args(args);
        let output = client.output().map_err(|e| e.to_string())?;
        if output.status.success() {
            return serde_json::from_slice(&output.stdout)
                .map_err(|e| format!("{what} at {name}: {e}"));
        }
        let why = String::from_utf8_lossy(&output.stderr);
        Err(format!("{what} {topic} at {name}: {why}"))
    }

    /// Deletes a topic and waits until most of its disk space is freed. Prints a note if that takes too long.
    pub(super) fn delete(&self, broker: &Broker, topic: &str, bytes: u64) -> Result<(), String> {
        let data = self.dir.join(broker.system.name());
        let before = disk_usage(&data);
        let began = Instant::now();
        let mut client = on_client_core(self.client);
        client.args([
            "delete",
            "--bootstrap",
            &broker.bootstrap(),
            "--topic",
            topic,
        ]);
        let output = client.output().map_err(|e| e.to_string())?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into_owned());
        }
        while disk_usage(&data) > before.saturating_sub(bytes / 10 * 9) {
            if began.elapsed() > GONE_MAX {
                let name = broker.system.name();
                println!("note: the files of {topic} are not yet deleted by {name}");
                break;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        Ok(())
    }
}

/// The resources that a process has used. Times are in seconds.
pub(super) struct Used {
    pub(super) cpu: f64,
    pub(super) user: f64,
    kernel: f64,
    /// The bytes that the process read from disk rather than from the page cache.
    disk_bytes: u64,
}

/// Runs `work`, and returns the resources that the broker used meanwhile, together with the result of `work`.
pub(super) fn measured(
    broker: &Broker,
    work: impl FnOnce() -> Result<Value, String>,
) -> Result<(Used, Value), String> {
    measured_process(broker.pid(), work)
}

pub(super) fn measured_process(
    pid: u32,
    work: impl FnOnce() -> Result<Value, String>,
) -> Result<(Used, Value), String> {
    let before = Cpu::of(pid)?;
    let read = BytesRead::of(pid)?;
    let client_report = work()?;
    let after = Cpu::of(pid)?;
    let [user, kernel] = after
        .user_and_system_since(&before)
        .map(|time| time.as_secs_f64());
    let used = Used {
        cpu: after.since(&before).as_secs_f64(),
        user,
        kernel,
        disk_bytes: BytesRead::of(pid)?.from_disk - read.from_disk,
    };
    Ok((used, client_report))
}

pub(super) fn load_figures(
    used: &Used,
    client_report: &Value,
) -> Result<Vec<(&'static str, f64)>, String> {
    let gb = gb(client_report)?;
    Ok(vec![
        ("cpu_per_gb", used.cpu / gb),
        ("user_per_gb", used.user / gb),
        ("kernel_per_gb", used.kernel / gb),
        ("mb_per_s", number(client_report, "mb_per_s")?),
        // The share of bytes read from disk is rounded to hundredths. If both systems read only a few stray pages, the
        // ratio of their unrounded shares would be meaningless.
        (
            "disk_share",
            (used.disk_bytes as f64 / 1e7 / gb).round() / 100.0,
        ),
        ("core_busy", used.cpu / number(client_report, "seconds")?),
    ])
}

pub(super) fn number(client_report: &Value, name: &str) -> Result<f64, String> {
    client_report[name]
        .as_f64()
        .ok_or_else(|| format!("the client's report has no {name}: {client_report}"))
}

/// Payload, in units of 10^9 bytes.
fn gb(client_report: &Value) -> Result<f64, String> {
    Ok(number(client_report, "bytes")? / 1e9)
}

/// Returns the bytes of disk blocks used below a folder. Skips the journal, which may grow, and files that are deleted
/// during the scan.
fn disk_usage(folder: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(folder) else {
        return 0;
    };
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(_) if entry.file_name() == "journal" => 0,
        Ok(metadata) if metadata.is_dir() => disk_usage(&entry.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    };
    entries.flatten().map(size).sum()
}
