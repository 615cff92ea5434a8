//! The page of a comparison: a section for each workload, with its targets, its table and when it was
//! measured; and how the newest run was made.
//!
//! A run that measured some workloads keeps the sections of the others as they stand on the page.

use std::fmt::Write;
use std::path::Path;

use chronik_testkit::stats::median;

use super::broker::System;
use super::machine::{self, said};
use super::ratios::{ratios, tables};
use super::stats::{Agreement, spread};
use super::throughput::THROUGHPUT;
use super::tls::{self, TLS};
use super::workload::Runs;
use super::{COMPACTION, Plan, WORKLOADS};

const CHRONIK: &str = "chronik";
const KAFKA: &str = "kafka";

/// What a reader needs to judge a figure.
pub(super) struct Facts {
    time: String,
    commit: String,
    machine: String,
    sync_ms: (f64, f64),
    chronik: String,
    client: String,
    java: String,
    kafka_version: String,
    /// These two are known once the brokers are started.
    pub(super) chronik_flags: String,
    pub(super) kafka_flags: String,
}

impl Facts {
    pub(super) fn gather(
        binary: &Path,
        client: &Path,
        dir: &Path,
        kafka_version: &str,
    ) -> Result<Self, String> {
        let changed = said("git", &["status", "--porcelain", "--untracked-files=no"]) != "nothing";
        let commit = said("git", &["rev-parse", "--short=12", "HEAD"]);
        Ok(Self {
            time: said("date", &["-u", "+%Y-%m-%d %H:%M UTC"]),
            commit: format!("{commit}{}", if changed { " with changes" } else { "" }),
            machine: machine::describe(dir),
            sync_ms: machine::sync_times(dir)?,
            chronik: said(&binary.display().to_string(), &["--version"]),
            client: said(&client.display().to_string(), &["version"]),
            java: said("java", &["-version"]),
            kafka_version: kafka_version.to_owned(),
            chronik_flags: String::new(),
            kafka_flags: String::new(),
        })
    }

    /// The time, as a file name.
    pub(super) fn stamp(&self) -> String {
        let digits = self.time.chars().filter(char::is_ascii_digit);
        digits.collect()
    }
}

/// Figure, heading, decimals.
type Figure = (&'static str, &'static str, usize);

struct Section {
    /// As the runs name it.
    name: &'static str,
    /// The workload that measures it.
    workload: &'static str,
    title: &'static str,
    /// In the order of the table.
    figures: &'static [Figure],
}

const SECTIONS: [Section; 5] = [
    Section {
        name: THROUGHPUT,
        workload: THROUGHPUT,
        title: "Throughput: 16 partitions, acks=all",
        figures: &[],
    },
    Section {
        name: "tail",
        workload: "tail",
        title: "Tail: a consumer follows 10 MB/s of 1 KiB on 4 partitions",
        figures: &[
            ("cpu_per_gb", "CPU-s/GB of following", 3),
            ("load_cpu_per_gb", "CPU-s/GB of the load alone", 3),
            ("fetch_bytes_mean", "bytes in a fetch", 0),
        ],
    },
    Section {
        name: "latency",
        workload: "latency",
        title: "End to end: 5 MB/s of 1 KiB on 4 partitions, open loop",
        figures: &[
            ("p50_ms", "p50, ms", 3),
            ("p99_ms", "p99, ms", 3),
            ("p999_ms", "p99.9, ms", 3),
            ("max_ms", "max, ms", 1),
            ("samples", "samples a run", 0),
            ("window_ms", "journal window, ms", 3),
            ("cpu_per_gb", "CPU-s/GB", 3),
        ],
    },
    Section {
        name: TLS,
        workload: TLS,
        title: "TLS: kcat, 1 KiB in 64 KiB batches on 16 partitions, acks=all",
        figures: &[
            ("produce_cpu_per_gb", "CPU-s/GB of producing", 3),
            ("produce_user_per_gb", "of that in user space", 3),
            ("consume_cpu_per_gb", "CPU-s/GB of consuming", 3),
        ],
    },
    Section {
        name: "compaction",
        workload: "compaction",
        title: "Compaction: 1 KiB in one partition, every key ten times",
        figures: &[
            ("mb_per_s", "MB/s of log compacted", 0),
            ("cpu_per_gb", "CPU-s/GB", 3),
            ("mb", "closed segments, MB", 1),
            ("left_mb", "left of them, MB", 1),
            ("left_records", "records in the log then", 0),
        ],
    },
];

/// The page that takes the place of the old one.
pub(super) fn page(plan: &Plan, facts: &Facts, runs: &Runs, old: &str) -> String {
    let version = &facts.kafka_version;
    let mut page = format!(
        "# Comparison with Apache Kafka {version}\n\nMade by `cargo xtask compare`; do not \
         edit. A run replaces the sections that it measured; each section ends with its date.\n"
    );
    for section in &SECTIONS {
        if plan.measures(section.workload) {
            page.push_str(&section.text(plan, facts, runs));
        } else if let Some(kept) = kept(old, section.title) {
            page.push_str(kept);
        }
    }
    page.push_str(&conditions(plan, facts, runs));
    page
}

/// A section of the old page, from its heading to the next.
fn kept<'a>(old: &'a str, title: &str) -> Option<&'a str> {
    let begin = old.find(&format!("\n## {title}\n"))?;
    let rest = &old[begin..];
    let end = rest[1..].find("\n## ").map_or(rest.len(), |end| end + 1);
    Some(&rest[..end])
}

/// What was found, for the terminal.
pub(super) fn summary(plan: &Plan, runs: &Runs) -> String {
    let measured = SECTIONS.iter().filter(|s| plan.measures(s.workload));
    let mut lines: Vec<String> = measured
        .flat_map(|section| match targets(section.name, runs) {
            lines if lines.is_empty() => {
                vec![format!("{}:\n{}", section.name, section.table(runs))]
            }
            lines => lines,
        })
        .collect();
    lines.extend(WORKLOADS.iter().filter_map(|workload| {
        let claim = plan.measures(workload).then(|| claim(plan, workload))??;
        Some(format!("{workload}: {claim}"))
    }));
    lines.join("\n")
}

/// Whether the targets of a workload make a claim, and if not, why; nothing where there are none.
fn claim(plan: &Plan, workload: &str) -> Option<String> {
    match plan.shortfalls(workload).as_slice() {
        _ if workload == COMPACTION => None,
        [] => Some("Measured in the full form.".to_owned()),
        reasons => Some(format!("**No claim**: {}.", reasons.join("; "))),
    }
}

fn conditions(plan: &Plan, facts: &Facts, runs: &Runs) -> String {
    let (median_ms, p99_ms) = facts.sync_ms;
    let version = &facts.kafka_version;
    let raw = runs.path.file_name().unwrap_or_default().to_string_lossy();
    format!(
        "\n## How the newest run was made\n\n\
         | | |\n|---|---|\n\
         | date | {} |\n| machine | {} |\n\
         | `fdatasync` after 4 KiB | p50 {median_ms:.2} ms, p99 {p99_ms:.2} ms |\n\
         | commit | {} |\n| Chronik | {}; defaults, durability class `quorum-fsync`; `{}` |\n\
         | Kafka | {version}, {}; one combined node, default durability (page cache) |\n\
         | Kafka's flags | `{}` |\n| client | {}, built by `tests/clients/rdkafka` |\n\
         | warm-up | rounds of 1 GB, written and read: Kafka until its last three agree within 10 %, at most {}; Chronik one, and a pause for its journal to grow |\n\
         | a throughput run | {} records |\n| pairs | {} |\n\
         | raw figures | `target/accept/parts/compare/{raw}` |\n\n\
         Broker on core 0, client on core 1. Both brokers stay up, and the one that is not measured \
         is stopped with SIGSTOP: a restart would throw away what the JVM compiled. After \
         each change 50,000 records are written that do not count. Pairs run in the order A B B A. \
         {} A run of latency begins when the disk has not paused for 5 s. \
         Produced records are read back, each once, before \
         the figure counts; then their topic is deleted and its files are gone \
         before the next run. GB is 10^9 bytes of payload. CPU is nanoseconds of the broker's threads \
         (`schedstat`); user and kernel time are in steps of 10 ms. Work that the kernel does for the \
         disk in threads of its own is charged to neither. Entries are the median of the pairs \
         [lowest, highest]; ratios are Chronik's figure divided by Kafka's, pair by pair. A throughput target is met by \
         the median; any other when eight of nine pairs meet it, or all of fewer.\n\n\
         Compaction begins when a written topic's `cleanup.policy` changes, and ends when the broker \
         has recorded that all closed segments are clean. The segments are in the page cache. Afterwards the \
         last record of every key is read back.\n",
        facts.time,
        facts.machine,
        facts.commit,
        facts.chronik,
        facts.chronik_flags,
        facts.java,
        facts.kafka_flags,
        facts.client,
        plan.warmup_rounds_max,
        plan.records,
        plan.pairs,
        if !plan.cache_stays {
            "This machine empties its page cache by itself. It was filled before every run but those of \
             latency, and did NOT stay full: kernel times mean little."
        } else if plan.fill {
            "The page cache is full before every run."
        } else {
            "The page cache was NOT filled: kernel times mean little."
        },
    )
}

impl Section {
    fn text(&self, plan: &Plan, facts: &Facts, runs: &Runs) -> String {
        let mut text = format!("\n## {}\n\n", self.title);
        let targets = targets(self.name, runs);
        for line in &targets {
            let _ = writeln!(text, "- {line}");
        }
        if !targets.is_empty() {
            text.push('\n');
        }
        text.push_str(&self.table(runs));
        let pairs = plan.pairs_of(self.workload);
        let claim = claim(plan, self.workload).map(|claim| format!(" {claim}"));
        let claim = claim.unwrap_or_default();
        let Facts { time, commit, .. } = facts;
        let processors = facts.machine.split(',').next().unwrap_or_default();
        let made = format!("{time}, commit {commit}, {processors}, {pairs} pairs");
        let _ = writeln!(text, "\n{made}.{claim}");
        text
    }

    fn table(&self, runs: &Runs) -> String {
        if self.name == THROUGHPUT {
            return tables(runs);
        }
        let mut table = "| | Chronik | Kafka | ratio |\n|---|---|---|---|\n".to_owned();
        for (figure, heading, decimals) in self.figures {
            let of = |system: System| runs.column(self.name, system.name(), figure);
            let (ours, theirs) = (of(System::Chronik), of(System::Kafka));
            let ratios = ratios(&ours, &theirs);
            let (ours, theirs) = (spread(&ours, *decimals), spread(&theirs, *decimals));
            let ratios = spread(&ratios, 2);
            let _ = writeln!(table, "| {heading} | {ours} | {theirs} | {ratios} |");
        }
        table
    }
}

/// A line for each target of a section: met or missed, by how many pairs, and the medians.
fn targets(section: &str, runs: &Runs) -> Vec<String> {
    let of = |figure| {
        let of = |system| runs.column(section, system, figure);
        (of(CHRONIK), of(KAFKA))
    };
    let lines = match section {
        "tail" => {
            let (ours, kafka) = of("cpu_per_gb");
            let limits: Vec<f64> = kafka.iter().map(|kafka| 0.7 * kafka).collect();
            vec![verdict("CPU-s/GB at most 0.7 x Kafka's", &ours, &limits)]
        }
        "latency" => {
            let [p50, p99, p999] = ["p50_ms", "p99_ms", "p999_ms"].map(of);
            let windows = runs.column(section, CHRONIK, "window_ms");
            let limits: Vec<f64> = p50.1.iter().zip(windows).map(|(k, w)| k + w).collect();
            let halves: Vec<f64> = p99.1.iter().map(|kafka| kafka / 2.0).collect();
            let target = "p50 ms at most one journal window above Kafka's";
            vec![
                verdict("p99 ms at most half of Kafka's", &p99.0, &halves),
                verdict("p99.9 ms below Kafka's", &p999.0, &p999.1),
                verdict(target, &p50.0, &limits),
            ]
        }
        TLS => [
            ("produce", "produce_cpu_per_gb"),
            ("consume", "consume_cpu_per_gb"),
        ]
        .map(|(name, figure)| {
            let (ours, kafka) = of(figure);
            let limits: Vec<f64> = kafka.iter().map(|kafka| tls::CPU_MAX * kafka).collect();
            let target = format!("{name} CPU-s/GB at most {} x Kafka's", tls::CPU_MAX);
            verdict(&target, &ours, &limits)
        })
        .to_vec(),
        _ => Vec::new(),
    };
    lines.into_iter().flatten().collect()
}

fn verdict(target: &str, ours: &[f64], limits: &[f64]) -> Option<String> {
    if ours.is_empty() || ours.len() != limits.len() {
        return None;
    }
    let agreement = Agreement::of(ours.iter().zip(limits).map(|(ours, limit)| ours <= limit));
    let word = if agreement.met() { "met" } else { "missed" };
    let Agreement { held, pairs } = agreement;
    Some(format!(
        "**{word}** ({held} of {pairs} pairs): {target}: {:.3}, limit {:.3} (medians)",
        median(&mut ours.to_vec()),
        median(&mut limits.to_vec())
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_met_pair_by_pair_not_by_medians() {
        let line = |ours: &[f64]| verdict("less", ours, &[1.0, 1.0, 1.0]).expect("measured");
        assert!(line(&[0.9, 0.8, 1.0]).starts_with("**met** (3 of 3 pairs)"));
        assert!(line(&[0.1, 0.1, 1.1]).starts_with("**missed** (2 of 3 pairs)"));
        assert_eq!(verdict("less", &[], &[]), None);
    }

    #[test]
    fn a_section_is_kept_from_its_heading_to_the_next() {
        let old = "# Page\n\n## One\n\na\n\n## Two: more\n\nb\n\n## Three\n\nc\n";
        assert_eq!(kept(old, "Two: more"), Some("\n## Two: more\n\nb\n"));
        assert_eq!(kept(old, "Three"), Some("\n## Three\n\nc\n"));
        assert_eq!(kept(old, "Two"), None);
    }
}
