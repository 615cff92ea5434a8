//! Kafka's sampled rate, and the throttle time that follows from it.
//!
//! ```text
//! W = age of the oldest sample, padded with whole samples to at least (samples - 1) of them
//! throttle = sum / limit - W
//! ```
//! A sample expires one window length after its last event. No I/O.

use std::collections::VecDeque;
use std::time::Duration;

use chronik_settings::quotas::Window;
use chronik_types::Instant;

use super::throttle_time;

/// The recent usage of one bucket.
#[derive(Debug, Default)]
pub(super) struct SampledRate {
    /// The samples, oldest first. There are at most `window.samples + 1` of them.
    samples: VecDeque<Sample>,
}

#[derive(Debug)]
struct Sample {
    start: Instant,
    last_event: Instant,
    sum: f64,
}

impl SampledRate {
    /// Adds to the usage. A negative amount refunds earlier usage.
    pub(super) fn record(&mut self, now: Instant, amount: f64, window: Window) {
        let is_full = self.samples.len() > window.samples as usize;
        match self.samples.back_mut() {
            Some(last) if is_full || now.since(last.start) < window.sample => {
                last.sum += amount;
                last.last_event = now;
            }
            _ => self.samples.push_back(Sample {
                start: now,
                last_event: now,
                sum: amount,
            }),
        }
    }

    /// Drops the samples that have left the window.
    pub(super) fn expire(&mut self, now: Instant, window: Window) {
        while self.is_oldest_expired(now, window) {
            self.samples.pop_front();
        }
    }

    /// Like [`Self::expire`], but keeps old samples for as long as the rate is above the limit. A single large amount,
    /// even one that is worth many windows, is then throttled in full, so the long-term average stays within the limit.
    pub(super) fn expire_if_within_limit(&mut self, now: Instant, limit: f64, window: Window) {
        while self.is_oldest_expired(now, window) && self.throttle(now, limit, window).is_zero() {
            self.samples.pop_front();
        }
    }

    /// Expires samples, records an amount and returns the throttle time.
    pub(super) fn add(
        &mut self,
        now: Instant,
        amount: f64,
        limit: f64,
        window: Window,
    ) -> Duration {
        self.expire(now, window);
        self.record(now, amount, window);
        self.throttle(now, limit, window)
    }

    /// The time after which the rate is back at the limit; zero if it is within the limit.
    pub(super) fn throttle(&self, now: Instant, limit: f64, window: Window) -> Duration {
        throttle_time(-self.remaining(now, limit, window) / limit)
    }

    /// The amount that can be added without a throttle; negative above the limit.
    pub(super) fn remaining(&self, now: Instant, limit: f64, window: Window) -> f64 {
        let sum: f64 = self.samples.iter().map(|sample| sample.sum).sum();
        limit * span(self.samples.front(), now, window) - sum
    }

    /// The rate divided by the limit, without the expired samples.
    pub(super) fn usage(&self, now: Instant, limit: f64, window: Window) -> f64 {
        let samples = self.samples.iter();
        let mut live = samples.filter(|sample| !sample.is_expired(now, window));
        let sum: f64 = live.clone().map(|sample| sample.sum).sum();
        sum / span(live.next(), now, window) / limit
    }

    fn is_oldest_expired(&self, now: Instant, window: Window) -> bool {
        let oldest = self.samples.front();
        oldest.is_some_and(|sample| sample.is_expired(now, window))
    }
}

impl Sample {
    fn is_expired(&self, now: Instant, window: Window) -> bool {
        now.since(self.last_event) >= window.length()
    }
}

/// Returns `W` of the module's formula, in seconds. It is never 0.
fn span(oldest: Option<&Sample>, now: Instant, window: Window) -> f64 {
    let age = oldest.map_or(Duration::ZERO, |sample| now.since(sample.start));
    let whole = u32::try_from(age.as_nanos() / window.sample.as_nanos()).unwrap_or(u32::MAX);
    let padding = window.sample * (window.samples - 1).saturating_sub(whole);
    (age + padding).max(Duration::from_millis(1)).as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::super::testing::{WINDOW, at};
    use super::*;

    const MB: f64 = 1e6;

    #[test]
    fn a_new_client_may_send_ten_seconds_worth_and_waits_for_the_rest() {
        let mut rate = SampledRate::default();
        let mut add = |ms, amount| rate.add(at(ms), amount, MB, WINDOW).as_millis();
        assert_eq!(add(0, 10.0 * MB), 0);
        assert_eq!(add(0, 5.0 * MB), 5000);
        // `W` is padded with whole samples only, so it grows within a sample.
        assert_eq!(add(400, 0.0), 4600);
        assert_eq!(add(3000, 0.0), 5000);
        assert_eq!(add(11_399, 0.0), 3601);
        assert_eq!(add(11_400, 0.0), 0);
    }

    #[test]
    fn a_client_that_obeys_its_throttle_averages_the_limit() {
        for request in [0.016 * MB, 0.1 * MB, MB] {
            let mut rate = SampledRate::default();
            let mut now = at(0);
            let mut sent = 0.0;
            while now < at(600_000) {
                let throttle = rate.add(now, request, MB, WINDOW);
                now = now + throttle + Duration::from_millis(1);
                sent += request;
                assert!(rate.samples.len() <= 12);
            }
            let ratio = sent / (600.0 * MB);
            assert!((0.9..1.1).contains(&ratio), "{request}: {ratio}");
        }
    }

    #[test]
    fn a_large_sample_is_kept_past_the_window_until_the_rate_is_within_the_limit() {
        let mut rate = SampledRate::default();
        rate.record(at(0), 30.0 * MB, WINDOW);
        let mut throttle_at = |ms| {
            rate.expire_if_within_limit(at(ms), MB, WINDOW);
            (
                rate.throttle(at(ms), MB, WINDOW).as_secs(),
                rate.samples.len(),
            )
        };
        assert_eq!(throttle_at(20_000), (10, 1));
        assert_eq!(throttle_at(30_000), (0, 0));
    }

    #[test]
    fn extreme_limits_give_a_throttle_that_fits_the_protocol() {
        let throttle = |limit| SampledRate::default().add(at(0), 1.0, limit, WINDOW);
        assert_eq!(throttle(0.0).as_millis(), i32::MAX as u128);
        assert_eq!(throttle(f64::MIN_POSITIVE).as_millis(), i32::MAX as u128);
        assert_eq!(throttle(f64::MAX), Duration::ZERO);
    }
}
