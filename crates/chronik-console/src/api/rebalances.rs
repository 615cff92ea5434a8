//! Counts a group's recent rebalances from its coordinator's events.

use chronik_client::DescribedGroup;

use super::Call;
use chronik_types::group_event::REBALANCE_STARTED;

/// The period in which rebalances are counted. It is long enough to reveal a consumer that keeps exceeding the default
/// `max.poll.interval.ms` of 5 minutes.
const RECENT_MS: i64 = 15 * 60 * 1000;
/// The highest count that is reported. The data for the group list includes at most this many rebalance starts per
/// group.
const COUNTED_MAX: usize = 10;

pub(super) fn recent(call: &Call, group: &DescribedGroup) -> usize {
    let events = group.events.iter().flatten();
    let events = events.map(|event| (event.at.as_millis(), event.what.as_str()));
    count_recent(call.clock.wall().as_millis(), events)
}

/// Counts the recent rebalance starts among `events`, which are pairs of a time in milliseconds and a text.
fn count_recent<'a>(now_ms: i64, events: impl Iterator<Item = (i64, &'a str)>) -> usize {
    let is_recent = |at_ms: i64| now_ms.saturating_sub(at_ms) <= RECENT_MS;
    let starts =
        events.filter(|(at_ms, what)| what.starts_with(REBALANCE_STARTED) && is_recent(*at_ms));
    starts.take(COUNTED_MAX).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rebalance_starts_of_the_last_15_minutes_count() {
        let start = "rebalance started: member m timed out";
        let events = [
            (0, start),
            (1, start),
            (2, "member m timed out"),
            (3, start),
        ];
        assert_eq!(count_recent(RECENT_MS + 1, events.into_iter()), 2);
        assert_eq!(count_recent(0, [(0, start); 30].into_iter()), COUNTED_MAX);
    }
}
