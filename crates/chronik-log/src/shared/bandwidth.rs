//! What the upkeep of logs (compaction, deletion) may do to the disk per second, so that clients
//! hardly notice it.

use chronik_io::sync::Mutex;
use chronik_types::Instant;

/// A rate, and what was spent of it.
#[derive(Debug)]
pub(crate) struct Bandwidth(Mutex<Spending>);

#[derive(Debug)]
struct Spending {
    /// `None` is unbounded.
    bytes_per_second: Option<u64>,
    /// When what was spent so far may have been spent.
    due: Instant,
}

impl Bandwidth {
    pub(crate) fn new(bytes_per_second: Option<u64>) -> Self {
        Self(Mutex::new(Spending {
            bytes_per_second,
            due: Instant::from_nanos(0),
        }))
    }

    /// Another rate from now on. What was spent at the one before is forgotten: at a very low one
    /// it would be waited for long after it was raised.
    pub(crate) fn set_rate(&self, bytes_per_second: Option<u64>) {
        let mut spending = self.0.lock();
        if spending.bytes_per_second != bytes_per_second {
            *spending = Spending {
                bytes_per_second,
                due: Instant::from_nanos(0),
            };
        }
    }

    /// Counts bytes; whoever spent them goes on at the time returned.
    pub(crate) fn spend(&self, now: Instant, bytes: u64) -> Instant {
        let mut spending = self.0.lock();
        let Some(rate) = spending.bytes_per_second else {
            return now;
        };
        let nanos = u128::from(bytes) * 1_000_000_000 / u128::from(rate.max(1));
        let nanos = u64::try_from(nanos).unwrap_or(u64::MAX);
        let due = now.max(spending.due).as_nanos().saturating_add(nanos);
        spending.due = Instant::from_nanos(due);
        spending.due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn those_who_spend_share_one_rate_and_nothing_is_saved_up() {
        let bandwidth = Bandwidth::new(Some(1000));
        let at = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        assert_eq!(bandwidth.spend(at(5000), 100), at(5100));
        assert_eq!(bandwidth.spend(at(5000), 100), at(5200));
        assert_eq!(bandwidth.spend(at(9000), 500), at(9500));
        assert_eq!(Bandwidth::new(None).spend(at(1), u64::MAX), at(1));
    }

    #[test]
    fn another_rate_counts_at_once_and_owes_nothing_to_the_one_before() {
        let bandwidth = Bandwidth::new(Some(1));
        let at = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        assert_eq!(bandwidth.spend(at(1000), 3600), at(3_601_000));
        bandwidth.set_rate(Some(1000));
        assert_eq!(bandwidth.spend(at(2000), 500), at(2500));
        bandwidth.set_rate(Some(1000));
        assert_eq!(bandwidth.spend(at(2000), 500), at(3000));
        bandwidth.set_rate(None);
        assert_eq!(bandwidth.spend(at(2000), 500), at(2000));
    }
}
