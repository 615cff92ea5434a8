//! Compaction beside Kafka's cleaner: the same records in both, written while nothing is compacted,
//! then compacted as fast as each can.
//!
//! It begins when the topic's policy changes, and has ended when the offset below which the broker
//! calls the log clean has reached the segment that is still written to. Both keep that offset in a
//! file, so nothing depends on what either says about its own speed. Then the last record of every
//! key has to be there. A rate is that of the log as it was: bytes of its closed segments.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use chronik_testkit::process::wait;

use super::COMPACTION;
use super::broker::{Broker, on_client_core};
use super::workload::{Session, number};
use crate::disk::write_back;
use crate::process::Cpu;

/// Records of 1 KiB, and how many of them share a key.
const RECORDS: u64 = 1_000_000;
const RECORDS_PER_KEY: u64 = 10;

/// They make ten segments, the last of them not full. A smaller try has smaller ones, down to what
/// Kafka takes.
const SEGMENT_BYTES: u64 = 100 << 20;
const SEGMENT_BYTES_MIN: u64 = 1 << 20;

const END_MAX: Duration = Duration::from_secs(300);
/// Between two looks whether it has ended.
const LOOK: Duration = Duration::from_millis(10);

impl Session<'_> {
    pub(super) fn compaction(&mut self, broker: &Broker, pair: usize) -> Result<(), String> {
        let topic = format!("compaction-{pair}");
        let records = self.plan.records.min(RECORDS);
        let segment = (SEGMENT_BYTES * records / RECORDS).max(SEGMENT_BYTES_MIN);
        let segment = format!("segment.bytes={segment}");
        let (count, keys) = (records.to_string(), (records / RECORDS_PER_KEY).to_string());
        let load = ["--records", &count, "--keys", &keys];
        self.fill()?;
        let written = [&load[..], &["--config", &segment]].concat();
        self.say(broker, "produce", &topic, &written)?;
        // Chronik compacts what a checkpoint has covered; this much more makes one. What is dirty in
        // memory goes to the disk now, and not beside what is measured.
        self.settle(broker)?;
        write_back()?;

        let log = broker.data_dir().join(format!("{topic}-0"));
        let before = Closed::of(&log)?;
        let sample = Cpu::of(broker.pid())?;
        // Dirty enough from the first byte on: the whole log is due, in one pass or several.
        let policy = [
            "cleanup.policy=compact",
            "min.cleanable.dirty.ratio=0.01",
            &segment,
        ];
        let begun = self.configure(broker, &topic, &policy)?;
        while broker.cleaned_to(&topic) < Some(before.end) {
            if begun.elapsed() > END_MAX {
                let name = broker.system.name();
                return Err(format!(
                    "{name} has not compacted {topic} after {END_MAX:?}"
                ));
            }
            std::thread::sleep(LOOK);
        }
        let seconds = begun.elapsed().as_secs_f64();
        let used = Cpu::of(broker.pid())?.since(&sample).as_secs_f64();
        let after = Closed::of(&log)?;
        let left = self.say(broker, "compacted", &topic, &load)?;
        self.delete(broker, &topic, after.bytes)?;
        self.runs.add(
            [COMPACTION, broker.system.name()],
            pair,
            &[
                ("mb_per_s", before.bytes as f64 / 1e6 / seconds),
                ("cpu_per_gb", used / (before.bytes as f64 / 1e9)),
                ("mb", before.bytes as f64 / 1e6),
                ("left_mb", after.bytes as f64 / 1e6),
                ("left_records", number(&left, "records")?),
            ],
        );
        Ok(())
    }

    /// Changes a topic's settings; the moment at which the broker said that they hold.
    fn configure(&self, broker: &Broker, topic: &str, set: &[&str]) -> Result<Instant, String> {
        let mut client = on_client_core(self.client);
        client.args([
            "configure",
            "--bootstrap",
            &broker.bootstrap(),
            "--topic",
            topic,
        ]);
        client.args(set.iter().flat_map(|pair| ["--config", pair]));
        let mut client = client
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|e| format!("cannot start the client: {e}"))?;
        let output = client.stdout.take().ok_or("its output is piped")?;
        let mut line = String::new();
        let read = BufReader::new(output).read_line(&mut line);
        let at = Instant::now();
        let status = wait(&mut client, END_MAX);
        match read.is_ok() && status.as_ref().is_ok_and(|status| status.success()) {
            true => Ok(at),
            false => Err(format!("{topic} is not configured: {line:?}, {status:?}")),
        }
    }
}

/// The segments of a partition that are not written to any more.
#[derive(Debug, PartialEq, Eq)]
struct Closed {
    bytes: u64,
    /// The first offset behind them.
    end: u64,
}

impl Closed {
    fn of(log: &Path) -> Result<Self, String> {
        let entries = std::fs::read_dir(log).map_err(|e| format!("{}: {e}", log.display()))?;
        let mut found = Vec::new();
        for entry in entries.flatten() {
            let name = entry.file_name();
            let base = name.to_str().and_then(|name| name.strip_suffix(".log"));
            let base: Option<u64> = base.and_then(|base| base.parse().ok());
            found.extend(base.zip(entry.metadata().ok().map(|meta| meta.len())));
        }
        found.sort_unstable();
        let (end, _) = found.pop().ok_or("a partition has a segment")?;
        Ok(Self {
            bytes: found.iter().map(|(_, bytes)| bytes).sum(),
            end,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_segment_with_the_highest_offset_is_still_written_to() {
        let folder = tempfile::tempdir().unwrap();
        for (name, bytes) in [
            ("0000.log", 7),
            ("0070.log", 8),
            ("0900.log", 9),
            ("0900.index", 1),
        ] {
            std::fs::write(folder.path().join(name), vec![0; bytes]).unwrap();
        }
        let closed = Closed::of(folder.path());
        let expected = Closed {
            bytes: 15,
            end: 900,
        };
        assert_eq!(closed, Ok(expected));
    }
}
