//! The horizon, which is the start of the restore window, and the versions that must be kept for that window. No I/O.
//!
//! A restore to a given time reads the highest version that was written up to that time. So once a version was
//! superseded before the horizon, it is never read again and can be deleted. Before a sweep deletes anything, it
//! records its horizon in a small object called a mark, unless the store is full. A restore rejects times before the
//! latest mark.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_types::Timestamp;
use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_variants::BrokenVariant;

use crate::object::{Object, Version};

/// The horizon advances in this many steps per restore window. Each step causes a sweep that reads the whole window, so
/// a fixed number of steps keeps the cost from growing with the window's length.
const STEPS: i64 = 4;
/// A time this far in the future is considered wrong, because trusted clocks cannot differ by that much.
const FUTURE_MS: i64 = 15 * 60_000;

/// The beginning of the restore window at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Horizon {
    /// Versions that were current at this time or later are kept.
    pub time: Timestamp,
    /// The current time, from a trusted clock.
    pub now: Timestamp,
}

impl Horizon {
    /// Returns a horizon that is at least `window` before `now`.
    #[must_use]
    pub fn new(now: Timestamp, window: Duration) -> Self {
        let window = i64::try_from(window.as_millis()).unwrap_or(i64::MAX);
        let step = (window / STEPS).max(1);
        let time = now.as_millis().saturating_sub(window).max(0) / step * step;
        let time = Timestamp::from_millis(time);
        Self { time, now }
    }

    /// Whether this time is so far in the future that it must come from a wrong clock.
    pub(crate) fn is_in_future(self, time: Timestamp) -> bool {
        time.as_millis() > self.now.as_millis().saturating_add(FUTURE_MS)
    }

    /// Returns the first version that was written after the horizon. All later versions count as inside the window too,
    /// because an older time on one of them can only come from a wrong clock.
    pub(crate) fn first_inside(self, versions: &BTreeSet<Version>) -> Option<Version> {
        let mut versions = versions.iter().copied();
        versions.find(|version| version.time > self.time && !self.is_in_future(version.time))
    }

    /// The lowest version to keep. `None` means that all versions are kept.
    pub(crate) fn floor(self, versions: &BTreeSet<Version>) -> Option<Version> {
        let first = self.first_inside(versions);
        if BrokenVariant::SweepInsideWindow.is_active() && first.is_some() {
            return first;
        }
        let before = versions
            .iter()
            .take_while(|version| Some(**version) != first);
        before
            .filter(|version| version.time <= self.time)
            .last()
            .copied()
    }
}

/// A horizon mark. It has no body, because the time in its version is the horizon.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Mark;

impl Object for Mark {
    const KIND: u8 = 7;

    fn write(&self, _: &mut Writer) {}

    fn read(_: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    /// Returns the hours of the versions that a one-day window keeps at hour 100.
    fn kept(hours: &[i64]) -> Vec<i64> {
        let at = |hour: i64| Timestamp::from_millis(hour * HOUR);
        let horizon = Horizon::new(at(100), Duration::from_secs(24 * 3_600));
        assert_eq!(horizon.time, at(72));
        let mut versions = BTreeSet::new();
        for hour in hours {
            versions.insert(Version::after(versions.last().copied(), 0, at(*hour), 0));
        }
        let floor = horizon.floor(&versions);
        let kept = versions
            .into_iter()
            .filter(|version| Some(*version) >= floor);
        kept.map(|version| version.time.as_millis() / HOUR)
            .collect()
    }

    #[test]
    fn the_version_in_force_at_the_horizon_and_all_later_ones_stay() {
        assert_eq!(kept(&[1, 50, 72, 73, 99]), [72, 73, 99]);
        assert_eq!(kept(&[1, 50, 73]), [50, 73]);
        assert_eq!(kept(&[1, 2]), [2]);
        assert_eq!(kept(&[80, 90]), [80, 90]);
    }

    #[test]
    fn a_wrong_clock_neither_shortens_the_window_nor_stops_the_sweep() {
        assert_eq!(kept(&[1, 50, 80, 3, 90]), [50, 80, 3, 90]);
        assert_eq!(kept(&[1, 9_000, 50, 80]), [50, 80]);
        assert_eq!(kept(&[1, 9_000]), [1, 9_000]);
    }
}
