//! The ratios between two results, and the conditions in which they differ.

use std::collections::BTreeMap;

use serde::Serialize;

use super::Report;

/// Result B relative to result A.
#[derive(Clone, Debug, Serialize)]
pub struct Comparison {
    pub differences: Vec<Difference>,
    pub ratios: Vec<Ratio>,
}

/// A condition that is not the same in both runs.
#[derive(Clone, Debug, Serialize)]
pub struct Difference {
    pub name: &'static str,
    pub a: Option<String>,
    pub b: Option<String>,
}

/// One figure of both runs.
#[derive(Clone, Debug, Serialize)]
pub struct Ratio {
    pub name: String,
    pub a: f64,
    pub b: f64,
    /// B divided by A; `None` if A is 0.
    pub ratio: Option<f64>,
    pub higher_is_better: bool,
}

impl Ratio {
    fn new(name: String, a: f64, b: f64, higher_is_better: bool) -> Self {
        Self {
            name,
            a,
            b,
            ratio: (a > 0.0).then_some(b / a),
            higher_is_better,
        }
    }
}

impl Comparison {
    /// Compares the figures that both results have.
    pub fn new(a: &Report, b: &Report) -> Self {
        let mut ratios = Vec::new();
        for (side, of_a) in a.measurements() {
            let Some((_, of_b)) = b.measurements().find(|(other, _)| *other == side) else {
                continue;
            };
            let mut add = |name: &str, a: f64, b: f64, higher_is_better| {
                ratios.push(Ratio::new(format!("{side} {name}"), a, b, higher_is_better));
            };
            add(
                "records/s",
                of_a.records_per_second,
                of_b.records_per_second,
                true,
            );
            add("MB/s", of_a.mb_per_second, of_b.mb_per_second, true);
            for ((name, a), (_, b)) in of_a
                .latency_ms
                .named()
                .into_iter()
                .zip(of_b.latency_ms.named())
            {
                add(&format!("{name} ms"), a, b, false);
            }
            if a.failover.is_some() && b.failover.is_some() {
                add("gap ms", of_a.longest_gap_ms, of_b.longest_gap_ms, false);
            }
        }
        if let (Some(a), Some(b)) = (&a.transactions, &b.transactions) {
            ratios.push(Ratio::new(
                "transactions/s".to_owned(),
                a.per_second,
                b.per_second,
                true,
            ));
            let latencies = a.commit_latency_ms.named().into_iter();
            for ((name, a), (_, b)) in latencies.zip(b.commit_latency_ms.named()) {
                ratios.push(Ratio::new(format!("commit {name} ms"), a, b, false));
            }
        }
        Self {
            differences: differences(a, b),
            ratios,
        }
    }
}

fn differences(a: &Report, b: &Report) -> Vec<Difference> {
    let conditions = |report: &Report| {
        let mut conditions = BTreeMap::from_iter(report.conditions());
        let configs = report.broker.topic_configs.iter();
        let configs: Vec<_> = configs
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        conditions.insert("topic configs", configs.join(", "));
        conditions
    };
    let a = conditions(a);
    let b = conditions(b);
    let names = a
        .keys()
        .chain(b.keys().filter(|name| !a.contains_key(*name)));
    let difference = |name: &&'static str| Difference {
        name,
        a: a.get(name).cloned(),
        b: b.get(name).cloned(),
    };
    names
        .map(difference)
        .filter(|found| found.a != found.b)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{Latency, Measurement};

    fn report(durability: &str, records_per_second: f64, p99: f64) -> Report {
        let mut report = Report {
            produce: Some(Measurement {
                records_per_second,
                latency_ms: Latency {
                    p99,
                    ..Latency::default()
                },
                ..Measurement::default()
            }),
            ..Report::default()
        };
        report.broker.durability = durability.to_owned();
        report
    }

    #[test]
    fn ratios_are_b_over_a_and_different_conditions_are_named() {
        let comparison = Comparison::new(
            &report("no fsync", 100.0, 8.0),
            &report("quorum-fsync", 150.0, 2.0),
        );
        let ratios = comparison.ratios.iter();
        let ratios: Vec<_> = ratios
            .filter_map(|r| Some((r.name.as_str(), r.ratio?)))
            .collect();
        assert_eq!(
            ratios,
            [("produce records/s", 1.5), ("produce p99 ms", 0.25)]
        );
        let names: Vec<_> = comparison
            .differences
            .iter()
            .map(|found| found.name)
            .collect();
        assert_eq!(names, ["durability"]);
    }
}
