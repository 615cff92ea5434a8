//! Measures the throughput, the latency and the gaps in progress of either the producers or the consumers of a run.
//!
//! A record belongs to the measurement if its intended send time (its due time) is after the warm-up. The timeline
//! shows every record, in the interval in which the record was acknowledged or read. Times are nanoseconds on the run's
//! clock.

use std::time::Duration;

use chronik_io::sync::Mutex;
use histogram::Histogram;

use crate::report::{Latency, Measurement, Sample};

/// The precision and range of the latency histogram. A bucket's width is at most 1/128 (2^-7) of the values in it. The
/// largest value is about 2^42 microseconds, which exceeds any timeout.
const GROUPING_POWER: u8 = 7;
const MICROS_MAX_POWER: u8 = 42;

pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// The intended send times of some records, as pairs of a time and the number of records due at that time.
#[derive(Debug, Default)]
pub(crate) struct DueTimes(Vec<(u64, u64)>);

impl DueTimes {
    /// Returns the due times of `count` records that were all due at `due_ns`.
    pub(crate) fn of(due_ns: u64, count: u64) -> Self {
        Self(vec![(due_ns, count)])
    }

    pub(crate) fn push(&mut self, due_ns: u64) {
        match self.0.last_mut() {
            Some((last, count)) if *last == due_ns => *count += 1,
            _ => self.0.push((due_ns, 1)),
        }
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

/// The measurements of either all producers or all consumers. Each client locks the meter once per batch or response.
#[derive(Debug)]
pub(crate) struct Meter {
    /// The end of the warm-up.
    start_ns: u64,
    record_bytes: usize,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    measured: Latencies,
    last_measured_ns: u64,
    interval: Latencies,
    interval_start_ns: u64,
    timeline: Vec<Sample>,
    /// For each partition, the last time that one of its records was acknowledged or read.
    last_ns: Vec<Option<u64>>,
    longest_gap_ns: u64,
}

impl Meter {
    pub(crate) fn new(
        now_ns: u64,
        warmup: Duration,
        record_bytes: usize,
        partitions: usize,
    ) -> Self {
        Self {
            start_ns: now_ns + nanos(warmup),
            record_bytes,
            state: Mutex::new(State {
                measured: Latencies::new(),
                last_measured_ns: 0,
                interval: Latencies::new(),
                interval_start_ns: now_ns,
                timeline: Vec::new(),
                last_ns: vec![None; partitions],
                longest_gap_ns: 0,
            }),
        }
    }

    pub(crate) fn start_ns(&self) -> u64 {
        self.start_ns
    }

    /// Counts records of a partition that were acknowledged or read at `now_ns`.
    pub(crate) fn record(&self, now_ns: u64, partition: usize, records: &DueTimes) {
        let Some((first_due_ns, _)) = records.0.first() else {
            return;
        };
        let mut state = self.state.lock();
        for &(due_ns, count) in &records.0 {
            let micros = now_ns.saturating_sub(due_ns) / 1000;
            state.interval.add(micros, count);
            if due_ns >= self.start_ns {
                state.measured.add(micros, count);
                state.last_measured_ns = state.last_measured_ns.max(now_ns);
            }
        }
        // Time during which the partition had no record due does not count as a gap.
        let last_ns = state.last_ns[partition].replace(now_ns).unwrap_or(0);
        let waiting_since_ns = last_ns.max(*first_due_ns).max(self.start_ns);
        let gap_ns = now_ns.saturating_sub(waiting_since_ns);
        state.longest_gap_ns = state.longest_gap_ns.max(gap_ns);
    }

    /// Ends the current interval of the timeline.
    pub(crate) fn sample(&self, now_ns: u64) -> Sample {
        let mut state = self.state.lock();
        let interval = std::mem::replace(&mut state.interval, Latencies::new());
        let since_ns = std::mem::replace(&mut state.interval_start_ns, now_ns);
        let records_per_second = per_second(interval.count, now_ns.saturating_sub(since_ns));
        let sample = Sample {
            seconds: (now_ns as f64 - self.start_ns as f64) / 1e9,
            records_per_second,
            mb_per_second: self.megabytes(records_per_second),
            latency_ms: interval.percentiles(),
        };
        state.timeline.push(sample);
        sample
    }

    /// Returns the measurement, or `None` if no record was measured.
    pub(crate) fn finish(&self, now_ns: u64) -> Option<Measurement> {
        let state = self.state.lock();
        let has_open_interval = state.interval.count > 0;
        drop(state);
        if has_open_interval {
            self.sample(now_ns);
        }
        let mut state = self.state.lock();
        let elapsed_ns = state.last_measured_ns.saturating_sub(self.start_ns);
        let records_per_second = per_second(state.measured.count, elapsed_ns);
        Some(Measurement {
            records: state.measured.count,
            seconds: elapsed_ns as f64 / 1e9,
            records_per_second,
            mb_per_second: self.megabytes(records_per_second),
            latency_ms: state.measured.percentiles()?,
            longest_gap_ms: state.longest_gap_ns as f64 / 1e6,
            timeline: std::mem::take(&mut state.timeline),
        })
    }

    fn megabytes(&self, records: f64) -> f64 {
        records * self.record_bytes as f64 / 1e6
    }
}

fn per_second(count: u64, elapsed_ns: u64) -> f64 {
    count as f64 * 1e9 / elapsed_ns.max(1) as f64
}

#[derive(Debug)]
struct Latencies {
    histogram: Histogram,
    count: u64,
    micros_max: u64,
}

impl Latencies {
    fn new() -> Self {
        let histogram = Histogram::new(GROUPING_POWER, MICROS_MAX_POWER);
        Self {
            histogram: histogram.expect("the powers are valid constants"),
            count: 0,
            micros_max: 0,
        }
    }

    fn add(&mut self, micros: u64, count: u64) {
        let in_range = micros.min((1 << MICROS_MAX_POWER) - 1);
        self.histogram
            .add(in_range, count)
            .expect("the value is in range");
        self.count += count;
        self.micros_max = self.micros_max.max(micros);
    }

    fn percentiles(&self) -> Option<Latency> {
        let at = |quantile| {
            let bucket = self.histogram.quantile_bucket(quantile).ok()??;
            Some(bucket.end().min(self.micros_max) as f64 / 1e3)
        };
        Some(Latency {
            p50: at(0.5)?,
            p90: at(0.9)?,
            p99: at(0.99)?,
            p99_9: at(0.999)?,
            max: self.micros_max as f64 / 1e3,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    fn due(millis: impl IntoIterator<Item = u64>) -> DueTimes {
        let mut times = DueTimes::default();
        for at in millis {
            times.push(at * MS);
        }
        times
    }

    #[test]
    fn a_stall_counts_for_every_record_that_was_due_during_it_and_the_warm_up_does_not() {
        let meter = Meter::new(0, Duration::from_secs(5), 1000, 2);
        meter.record(4900 * MS, 0, &due([0]));
        meter.record(6000 * MS, 0, &due(5000..6000));
        let measured = meter.finish(6000 * MS).unwrap();
        assert_eq!(measured.records, 1000);
        assert_eq!(
            (measured.records_per_second, measured.mb_per_second),
            (1000.0, 1.0)
        );
        assert!(
            (500.0..505.0).contains(&measured.latency_ms.p50),
            "{measured:?}"
        );
        assert!(
            (990.0..=1000.0).contains(&measured.latency_ms.p99),
            "{measured:?}"
        );
        assert_eq!(measured.latency_ms.max, 1000.0);
    }

    #[test]
    fn a_gap_is_per_partition_and_excludes_idle_time() {
        let meter = Meter::new(0, Duration::ZERO, 1000, 2);
        meter.record(MS, 0, &due([0]));
        meter.record(5001 * MS, 0, &due([5000]));
        meter.record(5400 * MS, 1, &due([5399]));
        meter.record(5800 * MS, 0, &due([5100, 5700]));
        assert_eq!(meter.finish(5800 * MS).unwrap().longest_gap_ms, 700.0);
    }
}
