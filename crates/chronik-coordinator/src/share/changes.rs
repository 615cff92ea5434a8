//! The difference between two snapshots of a delivery window, so that a large window is not stored again for each job.

use crate::group::share_state::{StoredRange, StoredState};

/// What a snapshot says of an offset that is in none of its ranges.
const UNDELIVERED: State = (StoredState::Available, 0);

type State = (StoredState, i16);

/// The ranges that turn `old` into `new`, from the offset `start` on.
pub(super) fn between(old: &[StoredRange], new: &[StoredRange], start: i64) -> Vec<StoredRange> {
    combine(old, new, start, |old, new| {
        Some(new.unwrap_or(UNDELIVERED)).filter(|new| *new != old.unwrap_or(UNDELIVERED))
    })
}

/// Applies the result of [`between`].
pub(super) fn apply(old: &[StoredRange], changes: &[StoredRange], start: i64) -> Vec<StoredRange> {
    combine(old, changes, start, |old, changed| {
        changed.or(old).filter(|state| *state != UNDELIVERED)
    })
}

/// Walks through two ascending lists, and collects what `choose` makes of each offset's states in them.
fn combine<'a>(
    a: &'a [StoredRange],
    b: &'a [StoredRange],
    start: i64,
    choose: impl Fn(Option<State>, Option<State>) -> Option<State>,
) -> Vec<StoredRange> {
    let mut lists = [a, b];
    let mut combined: Vec<StoredRange> = Vec::new();
    let mut first = start;
    loop {
        // For each list, the state of `first`, and the last offset that has the same state.
        let [(a, a_last), (b, b_last)] = lists.each_mut().map(|list| {
            while list.first().is_some_and(|range| range.last < first) {
                *list = &list[1..];
            }
            match list.first() {
                Some(range) if range.first <= first => {
                    (Some((range.state, range.count)), range.last)
                }
                Some(range) => (None, range.first - 1),
                None => (None, i64::MAX),
            }
        });
        let last = a_last.min(b_last);
        if let Some((state, count)) = choose(a, b) {
            match combined.last_mut() {
                Some(range)
                    if (range.last + 1, range.state, range.count) == (first, state, count) =>
                {
                    range.last = last
                }
                _ => combined.push(StoredRange {
                    first,
                    last,
                    state,
                    count,
                }),
            }
        }
        match last.checked_add(1) {
            Some(next) => first = next,
            None => return combined,
        }
    }
}
