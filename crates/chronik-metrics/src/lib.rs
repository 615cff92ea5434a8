//! The values that are read from the node for one request to `/metrics`.
//!
//! Callers add metric families; `prometheus-client` encodes them. Out of scope: the counters that
//! requests update, which the server keeps.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

/// The prefix of every metric name.
pub const PREFIX: &str = "chronik";

/// The metric families of one scrape.
#[derive(Debug, Default)]
pub struct Scrape(Vec<Family>);

/// The series of one metric name.
#[derive(Debug)]
pub struct Family {
    name: &'static str,
    help: &'static str,
    kind: MetricType,
    series: Vec<(Vec<(&'static str, String)>, Value)>,
}

/// The value of one series.
#[derive(Debug)]
pub enum Value {
    Integer(i64),
    Float(f64),
    Histogram {
        sum: f64,
        /// The upper bound and the count of each bucket. The counts are not cumulative, and the last bound is infinite.
        buckets: Vec<(f64, u64)>,
    },
}

impl From<i64> for Value {
    fn from(value: i64) -> Self {
        Self::Integer(value)
    }
}

impl From<u64> for Value {
    fn from(value: u64) -> Self {
        Self::Integer(i64::try_from(value).unwrap_or(i64::MAX))
    }
}

impl From<usize> for Value {
    fn from(value: usize) -> Self {
        (value as u64).into()
    }
}

impl From<f64> for Value {
    fn from(value: f64) -> Self {
        Self::Float(value)
    }
}

impl Scrape {
    /// Starts a family. A counter's series get the suffix `_total`.
    pub fn family(
        &mut self,
        kind: MetricType,
        name: &'static str,
        help: &'static str,
    ) -> &mut Family {
        self.0.push(Family {
            name,
            help,
            kind,
            series: Vec::new(),
        });
        self.0.last_mut().expect("a family was just added")
    }

    /// A gauge without labels.
    pub fn gauge(&mut self, name: &'static str, help: &'static str, value: impl Into<Value>) {
        self.family(MetricType::Gauge, name, help).add(&[], value);
    }

    /// The OpenMetrics text of all families, with the closing `# EOF`.
    pub fn encode(self) -> String {
        let mut registry = Registry::with_prefix(PREFIX);
        registry.register_collector(Box::new(self));
        let mut page = String::new();
        text::encode(&mut page, &registry).expect("writing to a string does not fail");
        page
    }
}

impl Family {
    /// Adds a series. Label values may be any text.
    pub fn add(&mut self, labels: &[(&'static str, &str)], value: impl Into<Value>) {
        let labels = labels
            .iter()
            .map(|(name, value)| (*name, (*value).to_owned()));
        self.series.push((labels.collect(), value.into()));
    }

    fn encode(&self, encoder: &mut MetricEncoder<'_>, value: &Value) -> fmt::Result {
        match value {
            Value::Integer(count) if matches!(self.kind, MetricType::Counter) => {
                encoder.encode_counter::<NoLabelSet, _, u64>(&count.unsigned_abs(), None)
            }
            Value::Float(total) if matches!(self.kind, MetricType::Counter) => {
                encoder.encode_counter::<NoLabelSet, _, u64>(total, None)
            }
            Value::Integer(value) => encoder.encode_gauge(value),
            Value::Float(value) => encoder.encode_gauge(value),
            Value::Histogram { sum, buckets } => {
                let count = buckets.iter().map(|(_, count)| count).sum();
                encoder.encode_histogram::<NoLabelSet>(*sum, count, buckets, None)
            }
        }
    }
}

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for family in &self.0 {
            let mut metric =
                encoder.encode_descriptor(family.name, family.help, None, family.kind)?;
            for (labels, value) in &family.series {
                if labels.is_empty() {
                    family.encode(&mut metric, value)?
                } else {
                    family.encode(&mut metric.encode_family(labels)?, value)?
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_of_seconds_has_the_suffix_of_a_counter() {
        let mut scrape = Scrape::default();
        scrape
            .family(MetricType::Counter, "seconds", "")
            .add(&[], 1.5);
        assert!(scrape.encode().contains("\nchronik_seconds_total 1.5\n"));
    }

    #[test]
    fn quotes_and_line_breaks_in_a_label_value_are_escaped() {
        let mut scrape = Scrape::default();
        let lag = scrape.family(MetricType::Gauge, "lag", "Lag.");
        lag.add(&[("group", "a\"} 1\nb\\"), ("topic", "t")], -3_i64);
        let expected = r#"# HELP chronik_lag Lag.
# TYPE chronik_lag gauge
chronik_lag{group="a\"} 1\nb\\",topic="t"} -3
# EOF
"#;
        assert_eq!(scrape.encode(), expected);
    }
}
