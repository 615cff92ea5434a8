//! A node's traffic in each of the last hour's intervals.

use std::collections::VecDeque;
use std::time::Duration;

use chronik_types::Instant;
use serde_json::{Value, json};

use super::{SPAN, millis};

const TRAFFIC_INTERVAL: Duration = Duration::from_secs(10);
const INTERVALS_MAX: usize = (SPAN.as_secs() / TRAFFIC_INTERVAL.as_secs()) as usize;

/// A node's traffic in consecutive intervals. There are no gaps, so that the histories of several nodes can be added up
/// index by index.
#[derive(Default)]
pub(crate) struct TrafficHistory {
    /// The end of the newest interval, and the counters at that time.
    latest: Option<(Instant, TrafficCounters)>,
    /// The increase of the counters in each interval, the newest first.
    intervals: VecDeque<TrafficCounters>,
}

/// Traffic counts, either since the start of the node or within one interval.
#[derive(Clone, Default)]
pub(crate) struct TrafficCounters {
    pub(crate) produced_bytes: u64,
    pub(crate) fetched_bytes: u64,
    pub(crate) produced_records: u64,
    /// Cumulative counts by latency bucket; empty before the first produce request.
    pub(crate) produce_latency: Vec<u64>,
}

impl TrafficHistory {
    /// Takes a sample, and returns when the next one is due. After a pause of the process, the
    /// increase is spread over the intervals that were missed.
    pub(crate) fn record(&mut self, now: Instant, counters: TrafficCounters) -> Instant {
        let end = match &self.latest {
            None => now,
            Some((end, before)) => {
                let elapsed = (now.since(*end).as_secs() / TRAFFIC_INTERVAL.as_secs()).max(1);
                let increase = counters.increase_since(before, elapsed);
                for _ in 0..elapsed.min(INTERVALS_MAX as u64) {
                    self.intervals.truncate(INTERVALS_MAX - 1);
                    self.intervals.push_front(increase.clone());
                }
                *end + Duration::from_secs(elapsed * TRAFFIC_INTERVAL.as_secs())
            }
        };
        self.latest = Some((end, counters));
        end + TRAFFIC_INTERVAL
    }

    /// The history as JSON. Each item lists an interval's produced bytes, fetched bytes and produced records, and then
    /// its latency counts.
    pub(crate) fn report(&self) -> Value {
        let items = self.intervals.iter().map(|interval| {
            let mut numbers = vec![
                interval.produced_bytes,
                interval.fetched_bytes,
                interval.produced_records,
            ];
            numbers.extend(&interval.produce_latency);
            numbers
        });
        json!({ "interval_ms": millis(TRAFFIC_INTERVAL), "items": items.collect::<Value>() })
    }
}

impl TrafficCounters {
    /// The increase per interval since `before`. The latency counts are not divided by the number of intervals, because
    /// only their proportions matter.
    fn increase_since(&self, before: &Self, intervals: u64) -> Self {
        // The subtraction saturates, because the count of records falls when a topic is deleted.
        let share = |now: u64, before: u64| now.saturating_sub(before) / intervals;
        let earlier = before.produce_latency.iter().chain(std::iter::repeat(&0));
        let latency = self.produce_latency.iter().zip(earlier);
        Self {
            produced_bytes: share(self.produced_bytes, before.produced_bytes),
            fetched_bytes: share(self.fetched_bytes, before.fetched_bytes),
            produced_records: share(self.produced_records, before.produced_records),
            produce_latency: latency
                .map(|(now, then)| now.saturating_sub(*then))
                .collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::from_nanos(seconds * 1_000_000_000)
    }

    fn produced(bytes: u64, produce_latency: &[u64]) -> TrafficCounters {
        TrafficCounters {
            produced_bytes: bytes,
            produce_latency: produce_latency.to_vec(),
            ..TrafficCounters::default()
        }
    }

    #[test]
    fn a_late_sample_keeps_the_schedule_and_a_pause_makes_no_spike() {
        let mut history = TrafficHistory::default();
        assert_eq!(history.record(at(5), produced(0, &[])), at(15));
        assert_eq!(history.record(at(17), produced(100, &[1, 2])), at(25));
        assert_eq!(history.record(at(38), produced(160, &[1, 5])), at(45));
        let expected = json!([[30, 0, 0, 0, 3], [30, 0, 0, 0, 3], [100, 0, 0, 1, 2]]);
        assert_eq!(history.report()["items"], expected);
    }

    #[test]
    fn only_the_last_hour_is_kept() {
        let mut history = TrafficHistory::default();
        for tick in 0..1000 {
            history.record(at(tick * 10), produced(tick * tick, &[]));
        }
        let oldest = history.intervals.back().unwrap().produced_bytes;
        assert_eq!(
            (history.intervals.len(), oldest),
            (360, 640 * 640 - 639 * 639)
        );
        history.record(at(100_000_000), produced(0, &[]));
        assert_eq!(history.intervals.len(), 360);
    }
}
