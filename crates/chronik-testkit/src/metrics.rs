//! A parser for the Prometheus and OpenMetrics text formats.
//!
//! Series are looked up by a selector in PromQL's syntax, `name` or `name{label="value"}`, which
//! matches every series that has at least those labels. The order of series and labels is ignored.
//!
//! Out of scope: timestamps and exemplars are skipped, and selectors have no operator but `=`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use crate::{Error, http};

/// The result of one scrape. `Display` prints the text that it was parsed from.
#[derive(Clone, Debug)]
pub struct Metrics {
    text: String,
    samples: Vec<Sample>,
    /// The families that a `# TYPE` line declares as counters.
    counters: BTreeSet<String>,
}

/// The value of one series.
#[derive(Clone, PartialEq, Debug)]
pub struct Sample {
    /// The metric name, including a suffix such as `_total` or `_bucket`.
    pub name: String,
    /// The labels, with unescaped values.
    pub labels: Labels,
    /// The value, which may be infinite or NaN.
    pub value: f64,
}

type Labels = BTreeMap<String, String>;

impl Metrics {
    /// Scrapes `/metrics` at a node's HTTP address.
    pub fn read(http: &str) -> Result<Self, Error> {
        Self::parse(&http::get_ok(http, "/metrics")?)
    }

    /// Parses a scrape. Fails on a malformed line, a duplicate series, or text after `# EOF`.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let mut samples = Vec::new();
        let mut counters = BTreeSet::new();
        let mut seen = BTreeSet::new();
        let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        for line in lines.by_ref().take_while(|line| *line != "# EOF") {
            if line.starts_with('#') {
                let words: Vec<&str> = line.split_whitespace().collect();
                if let ["#", "TYPE", family, "counter"] = words[..] {
                    counters.insert(family.to_owned());
                }
                continue;
            }
            let sample = Sample::parse(line);
            let sample = sample.ok_or_else(|| Error::new(format!("malformed metric: {line}")))?;
            if !seen.insert((sample.name.clone(), sample.labels.clone())) {
                return Err(Error::new(format!("duplicate series: {line}")));
            }
            samples.push(sample);
        }
        match lines.next() {
            Some(line) => Err(Error::new(format!("text after # EOF: {line}"))),
            None => Ok(Self {
                text: text.to_owned(),
                samples,
                counters,
            }),
        }
    }

    /// All samples, in the order of the text.
    pub fn samples(&self) -> &[Sample] {
        &self.samples
    }

    /// The samples that match a selector. A counter is also found by the name of its family, which
    /// in OpenMetrics lacks the suffix `_total`.
    ///
    /// # Panics
    ///
    /// If the selector is malformed.
    pub fn select(&self, selector: &str) -> Vec<&Sample> {
        let Some((name, labels, "")) = parse_series(selector) else {
            panic!("malformed selector: {selector}");
        };
        let total = format!("{name}_total");
        let is_counter = self.counters.contains(name);
        let matches = |sample: &&Sample| {
            let has_label = |(key, value)| sample.labels.get(key) == Some(value);
            (sample.name == name || (is_counter && sample.name == total))
                && labels.iter().all(has_label)
        };
        self.samples.iter().filter(matches).collect()
    }

    /// Whether any series matches.
    pub fn has(&self, selector: &str) -> bool {
        !self.select(selector).is_empty()
    }

    /// The value of the series that matches; `None` unless exactly one does.
    pub fn value(&self, selector: &str) -> Option<f64> {
        match self.select(selector)[..] {
            [sample] => Some(sample.value),
            _ => None,
        }
    }

    /// The sum of a whole-number metric over all matching series. Fails if none matches.
    pub fn sum(&self, selector: &str) -> Result<u64, Error> {
        match &self.select(selector)[..] {
            [] => Err(Error::new(format!("/metrics has no {selector}"))),
            // The conversion from `f64` is exact, because counts stay far below 2^53.
            samples => Ok(samples.iter().map(|sample| sample.value).sum::<f64>() as u64),
        }
    }

    /// Computes a quantile (0 to 1) of the values that a histogram of seconds has observed since an earlier scrape.
    /// Interpolates within a bucket, as PromQL's `histogram_quantile` does.
    pub fn quantile_since(
        &self,
        earlier: &Self,
        name: &str,
        quantile: f64,
    ) -> Result<Duration, Error> {
        let now = self.buckets(name);
        let before = earlier.buckets(name);
        let observed = |index: usize| now[index].1 - before.get(index).map_or(0.0, |b| b.1);
        let all = now.len().checked_sub(1).map_or(0.0, observed);
        if all <= 0.0 {
            return Err(Error::new(format!("{name} has no new observations")));
        }
        let mut below = 0.0;
        let mut from = 0.0;
        for (index, (bound, _)) in now.iter().enumerate() {
            if !bound.is_finite() {
                break;
            }
            let upto = observed(index);
            if upto >= all * quantile {
                let share = (all * quantile - below) / (upto - below).max(1.0);
                return Ok(Duration::from_secs_f64(from + (bound - from) * share));
            }
            below = upto;
            from = *bound;
        }
        // The quantile is above the last finite bound.
        Ok(Duration::from_secs_f64(from))
    }

    /// A histogram's upper bounds in ascending order, each with its cumulative count.
    fn buckets(&self, name: &str) -> Vec<(f64, f64)> {
        let mut counts: BTreeMap<&str, f64> = BTreeMap::new();
        for sample in self.select(&format!("{name}_bucket")) {
            if let Some(bound) = sample.labels.get("le") {
                *counts.entry(bound).or_default() += sample.value;
            }
        }
        let bucket = |(bound, count): (&str, f64)| Some((bound.parse().ok()?, count));
        let mut buckets: Vec<(f64, f64)> = counts.into_iter().filter_map(bucket).collect();
        buckets.sort_by(|a, b| a.0.total_cmp(&b.0));
        buckets
    }
}

impl fmt::Display for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Sample {
    fn parse(line: &str) -> Option<Self> {
        let (name, labels, rest) = parse_series(line)?;
        let value = rest.strip_prefix([' ', '\t'])?.split_whitespace().next()?;
        Some(Self {
            name: name.to_owned(),
            labels,
            value: value.parse().ok()?,
        })
    }
}

/// Parses `name{label="value",...}` at the start of `text`. Returns the name, the labels and the remaining text.
fn parse_series(text: &str) -> Option<(&str, Labels, &str)> {
    let (name, rest) = parse_name(text)?;
    let mut labels = Labels::new();
    let Some(mut rest) = rest.strip_prefix('{') else {
        return Some((name, labels, rest));
    };
    loop {
        if let Some(rest) = rest.strip_prefix('}') {
            return Some((name, labels, rest));
        }
        let (key, after) = parse_name(rest)?;
        let (value, after) = parse_quoted(after.strip_prefix("=\"")?)?;
        if labels.insert(key.to_owned(), value).is_some() {
            return None;
        }
        rest = if after.starts_with('}') {
            after
        } else {
            after.strip_prefix(',')?.trim_start()
        };
    }
}

fn parse_name(text: &str) -> Option<(&str, &str)> {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != ':');
    let (name, rest) = text.split_at(end.unwrap_or(text.len()));
    let is_valid = name.starts_with(|c: char| !c.is_ascii_digit());
    is_valid.then_some((name, rest))
}

/// Unescapes a label's value up to its closing quote. Returns the value and the remaining text.
fn parse_quoted(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut chars = text.chars();
    loop {
        match chars.next()? {
            '"' => return Some((value, chars.as_str())),
            '\\' => match chars.next()? {
                'n' => value.push('\n'),
                escaped @ ('\\' | '"') => value.push(escaped),
                _ => return None,
            },
            other => value.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quantile_covers_only_the_observations_between_two_scrapes() {
        let histogram = |counts: [u32; 4]| {
            let bounds = ["0.001", "0.002", "0.004", "+Inf"];
            let line = |(bound, count)| format!("s_bucket{{le=\"{bound}\"}} {count}\n");
            let text: String = bounds.iter().zip(counts).rev().map(line).collect();
            Metrics::parse(&text).unwrap()
        };
        let before = histogram([50, 50, 50, 50]);
        let after = histogram([50, 100, 150, 150]);
        let quantile = |part| after.quantile_since(&before, "s", part).unwrap();
        assert_eq!(quantile(0.5), Duration::from_millis(2));
        assert_eq!(quantile(0.75), Duration::from_millis(3));
        let beyond = histogram([50, 50, 50, 60]);
        let last = beyond.quantile_since(&before, "s", 0.99).unwrap();
        assert_eq!(last, Duration::from_millis(4), "the last bound");
        assert!(after.quantile_since(&after, "s", 0.5).is_err());
    }

    #[test]
    fn a_counter_is_summed_over_its_labels_and_similar_names_do_not_match() {
        let text = "# HELP a b\na_total{api=\"x\",o=\"ok\"} 3\na_total{api=\"y\",o=\"ok\"} 4\n\
                    a_total_more 50\na 7\n";
        let metrics = Metrics::parse(text).unwrap();
        assert_eq!(metrics.sum("a_total"), Ok(7));
        assert_eq!(metrics.sum("a_total{api=\"y\"}"), Ok(4));
        assert_eq!(metrics.sum("a"), Ok(7));
        assert!(metrics.sum("b").is_err());
        assert_eq!(metrics.value("a_total"), None, "two series match");
    }

    #[test]
    fn openmetrics_is_read_in_any_order_of_labels() {
        let text = "# HELP runs Runs so far.\n# TYPE runs counter\nruns_total{} 3 # {id=\"x\"} 1\n\
                    # TYPE lag gauge\nlag{topic=\"t\",group=\"a \\\"b\\\", c\\\\}\\n\"} -3.0 17\n# EOF\n";
        let metrics = Metrics::parse(text).unwrap();
        assert_eq!(metrics.value("runs"), Some(3.0));
        assert_eq!(metrics.value("runs_total"), Some(3.0));
        assert_eq!(metrics.samples()[1].labels["group"], "a \"b\", c\\}\n");
        let selector = r#"lag{group="a \"b\", c\\}\n",topic="t"}"#;
        assert_eq!(metrics.value(selector), Some(-3.0));
        assert!(!metrics.has("lag{topic=\"u\"}"));
    }

    #[test]
    fn malformed_text_is_rejected() {
        for text in [
            "a",
            "a one",
            "1a 1",
            "a{b=\"c} 1",
            "a{b=\"c\"d=\"e\"} 1",
            "a{b=\"c\",b=\"d\"} 1",
            "a{b=\"c\",d=\"e\"} 1\na{d=\"e\",b=\"c\"} 2",
            "# EOF\na 1",
        ] {
            assert!(Metrics::parse(text).is_err(), "{text}");
        }
    }
}
