//! A limit in bytes per second for work that comes in large pieces.

use std::time::Duration;

use chronik_io::sync::Mutex;
use chronik_types::Instant;

/// Unused time counts up to this long, so that a caller that looks once a second reaches the rate.
const CREDIT_MAX: Duration = Duration::from_secs(1);

/// A piece may begin once the earlier ones are paid for.
#[derive(Default)]
pub(crate) struct Pace(Mutex<State>);

#[derive(Default)]
struct State {
    /// `None` is unlimited.
    rate: Option<u64>,
    paid_at: Instant,
}

impl Pace {
    /// A new rate forgets the debt of the old one.
    pub(crate) fn set_rate(&self, rate: Option<u64>) {
        let mut state = self.0.lock();
        if std::mem::replace(&mut state.rate, rate) != rate {
            state.paid_at = Instant::default();
        }
    }

    pub(crate) fn is_open(&self, now: Instant) -> bool {
        self.0.lock().paid_at <= now
    }

    pub(crate) fn spend(&self, now: Instant, bytes: u64) {
        let mut state = self.0.lock();
        let Some(rate) = state.rate else { return };
        let nanos = u128::from(bytes) * 1_000_000_000 / u128::from(rate.max(1));
        let credit = u64::try_from(CREDIT_MAX.as_nanos()).unwrap_or(0);
        let from = (state.paid_at.as_nanos()).max(now.as_nanos().saturating_sub(credit));
        let nanos = u64::try_from(nanos).unwrap_or(u64::MAX);
        state.paid_at = Instant::from_nanos(from.saturating_add(nanos));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_waits_until_the_earlier_ones_are_paid_for() {
        let (pace, at) = (Pace::default(), |s: u64| {
            Instant::from_nanos(s * 1_000_000_000)
        });
        pace.spend(at(10), 1 << 40);
        assert!(pace.is_open(at(10)));
        pace.set_rate(Some(100));
        pace.spend(at(10), 400);
        assert_eq!([12, 13].map(|s| pace.is_open(at(s))), [false, true]);
        pace.set_rate(None);
        assert!(pace.is_open(at(10)));
    }
}
