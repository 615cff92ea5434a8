//! The figures of all parts but the throughput, and their targets, which are judged pair by pair.

use super::ratios::ratios;
use super::stats::{Agreement, spread};
use super::workload::Runs;
use super::{COMPACTION, LATENCY, TAIL, TLS};
use crate::Outcome;

/// The most that Chronik's figure may be.
#[derive(Clone, Copy)]
enum Limit {
    None,
    TimesKafka(f64),
    WindowAboveKafka,
}

/// The part, the figure, its heading and its decimals.
#[rustfmt::skip]
const FIGURES: [(&str, &str, &str, usize, Limit); 18] = [
    (LATENCY, "p50_ms", "p50, ms", 3, Limit::WindowAboveKafka),
    (LATENCY, "p99_ms", "p99, ms", 3, Limit::TimesKafka(0.5)),
    (LATENCY, "p999_ms", "p99.9, ms", 3, Limit::TimesKafka(1.0)),
    (LATENCY, "max_ms", "max, ms", 1, Limit::None),
    (LATENCY, "samples", "samples in a run", 0, Limit::None),
    (LATENCY, "window_ms", "journal window, ms", 3, Limit::None),
    (LATENCY, "cpu_per_gb", "CPU-s/GB", 3, Limit::None),
    (TAIL, "cpu_per_gb", "CPU-s/GB of following", 3, Limit::TimesKafka(0.7)),
    (TAIL, "load_cpu_per_gb", "CPU-s/GB of the load alone", 3, Limit::None),
    (TAIL, "fetch_bytes_mean", "bytes in a fetch", 0, Limit::None),
    (TLS, "produce_cpu_per_gb", "CPU-s/GB of producing", 3, Limit::TimesKafka(0.6)),
    (TLS, "produce_user_per_gb", "of that in user space", 3, Limit::None),
    (TLS, "consume_cpu_per_gb", "CPU-s/GB of consuming", 3, Limit::TimesKafka(0.6)),
    (COMPACTION, "mb_per_s", "MB/s of log compacted", 0, Limit::None),
    (COMPACTION, "cpu_per_gb", "CPU-s/GB", 3, Limit::None),
    (COMPACTION, "mb", "closed segments, MB", 1, Limit::None),
    (COMPACTION, "left_mb", "left of them, MB", 1, Limit::None),
    (COMPACTION, "left_records", "records in the log then", 0, Limit::None),
];

pub(super) fn judge(runs: &Runs, part: &str, outcome: &mut Outcome) {
    for (_, figure, heading, decimals, limit) in FIGURES.into_iter().filter(|it| it.0 == part) {
        let [ours, kafka] = ["chronik", "kafka"].map(|system| runs.column(part, system, figure));
        let [own, theirs] = [&ours, &kafka].map(|values| spread(values, decimals));
        let ratio = spread(&ratios(&ours, &kafka), 2);
        let measured = format!("{own}; Kafka {theirs}; ratio {ratio}");
        let (target, limits): (String, Vec<f64>) = match limit {
            Limit::None => {
                outcome.figure(heading, measured);
                continue;
            }
            Limit::TimesKafka(factor) => (
                format!("at most {factor} of Kafka's"),
                kafka.iter().map(|it| it * factor).collect(),
            ),
            Limit::WindowAboveKafka => {
                let windows = runs.column(part, "chronik", "window_ms");
                let limits = kafka.iter().zip(windows).map(|(it, window)| it + window);
                (
                    "at most one journal window above Kafka's".to_owned(),
                    limits.collect(),
                )
            }
        };
        let agreement = Agreement::of(ours.iter().zip(&limits).map(|(ours, limit)| ours <= limit));
        let Agreement { held, pairs } = agreement;
        let measured = format!("{measured}; met in {held} of {pairs} pairs");
        outcome.judge(heading, target, measured, agreement.met());
    }
}
