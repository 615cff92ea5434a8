//! Checks a leader's response against the follower's log, before it changes that log.
//!
//! Frames between nodes have checksums. The following rules also catch a response that was corrupted before its
//! checksum was computed:
//!
//! | the response | is |
//! |---|---|
//! | has a log start offset beyond the first batch that it carries | refused: the leader has just read that batch |
//! | has no batch, and a log start offset beyond the follower's log | ignored: if that offset is correct,
//! OFFSET_OUT_OF_RANGE follows |
//! | is OFFSET_OUT_OF_RANGE, and would delete the whole log | applied once the leader has repeated it |
//! | leaves a gap in a log that was never compacted, or a large gap beyond the high watermark | applied once the leader
//! has repeated it |
//!
//! A gap cannot be rejected permanently, because an imported log can have legitimate gaps, and no replica knows whether
//! its log was imported. A repeated response is trusted for two reasons: the leader verifies its log on the first read
//! of a new stream, and a bit flip in transit does not recur. Out of scope: detecting a wrong log start offset or high
//! watermark that lies within the follower's log, which requires a checksum.

use std::ops::Range;

use chronik_types::{ErrorCode, Offset};

use super::LeaderFetchResponse;

/// A gap of at least this many offsets beyond the high watermark must always be confirmed by the leader. That costs
/// little, because legitimate gaps of this kind are rare: compaction leaves no gaps beyond the high watermark, and an
/// import leaves few this large.
const LARGE_GAP: i64 = 1 << 16;

/// A summary of the batch headers in a response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchedBatches {
    /// The offset after the first batch.
    pub first_end: Offset,
    /// The longest range of offsets that no batch covers, from the follower's log end offset on.
    pub gap: Option<Range<Offset>>,
    /// Whether the log is or ever was compacted.
    pub is_compacted: bool,
}

/// What the follower does with a response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Checked {
    /// The follower applies this response.
    Apply(LeaderFetchResponse),
    /// The follower applies nothing, and continues its stream.
    Ignore,
    /// The follower begins a new stream, in which the leader can confirm the response by repeating it.
    Confirm,
    /// The follower logs the reason, and begins a new stream.
    Refuse(&'static str),
}

/// The suspicious responses of one leader epoch that the leader has yet to confirm.
#[derive(Clone, Debug, Default)]
pub(super) struct ResponseCheck {
    unconfirmed_start: Option<Offset>,
    unconfirmed_gap: Option<Range<Offset>>,
    /// Whether the leader has confirmed a gap. If so, its log was imported, and further gaps are expected.
    has_gaps: bool,
}

impl ResponseCheck {
    /// Checks a response for a log that ends at `log_end`.
    pub(super) fn check(
        &mut self,
        response: &LeaderFetchResponse,
        batches: Option<&FetchedBatches>,
        log_end: Offset,
    ) -> Checked {
        let log_start = response.log_start.unwrap_or(Offset::ZERO);
        if response.error == ErrorCode::OffsetOutOfRange && log_start > log_end {
            // The log start offset may have advanced between the two responses. The lower of the two is safe in any
            // case.
            return match self.unconfirmed_start.take() {
                Some(earlier) if earlier > log_end => Checked::Apply(LeaderFetchResponse {
                    log_start: Some(log_start.min(earlier)),
                    ..*response
                }),
                _ => {
                    self.unconfirmed_start = Some(log_start);
                    Checked::Confirm
                }
            };
        }
        if response.error != ErrorCode::None {
            return Checked::Apply(*response);
        }
        self.unconfirmed_start = None;
        match batches {
            None if log_start > log_end => Checked::Ignore,
            Some(batches) if log_start >= batches.first_end => Checked::Refuse(
                "its log start offset would delete records that the leader has just sent",
            ),
            Some(batches) if !self.accepts_gap(batches, response.high_watermark) => {
                Checked::Confirm
            }
            None | Some(_) => Checked::Apply(*response),
        }
    }

    fn accepts_gap(&mut self, batches: &FetchedBatches, high_watermark: Option<Offset>) -> bool {
        let Some(gap) = &batches.gap else { return true };
        let is_large = gap.end.get().saturating_sub(gap.start.get()) >= LARGE_GAP
            && Some(gap.end) > high_watermark;
        if !is_large && (batches.is_compacted || self.has_gaps) {
            return true;
        }
        let is_repeated = self.unconfirmed_gap.replace(gap.clone()).as_ref() == Some(gap);
        self.has_gaps |= is_repeated;
        is_repeated
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const END: Offset = Offset::new(1686);
    const FLIPPED: i64 = 1 << 61;

    fn response(error: ErrorCode, log_start: i64) -> LeaderFetchResponse {
        LeaderFetchResponse {
            error,
            diverging: None,
            high_watermark: Some(END),
            log_start: Some(Offset::new(log_start)),
            has_records: false,
        }
    }

    fn batch_at(base: i64) -> FetchedBatches {
        let base = Offset::new(base);
        FetchedBatches {
            first_end: base.plus(10),
            gap: (base > END).then_some(END..base),
            is_compacted: false,
        }
    }

    #[test]
    fn a_log_start_beyond_what_the_leader_sends_deletes_nothing() {
        let mut check = ResponseCheck::default();
        let flipped = response(ErrorCode::None, FLIPPED);
        assert_eq!(check.check(&flipped, None, END), Checked::Ignore);
        assert!(matches!(
            check.check(&flipped, Some(&batch_at(1686)), END),
            Checked::Refuse(_)
        ));
        let inside_the_batch = response(ErrorCode::None, 1695);
        let checked = check.check(&inside_the_batch, Some(&batch_at(1686)), END);
        assert_eq!(checked, Checked::Apply(inside_the_batch));
    }

    #[test]
    fn a_log_is_reset_only_to_the_lower_of_two_starts_in_a_row() {
        let mut check = ResponseCheck::default();
        let [flipped, true_start] =
            [FLIPPED, 2000].map(|start| response(ErrorCode::OffsetOutOfRange, start));
        let ordinary = response(ErrorCode::None, 0);
        let checked =
            [flipped, ordinary, true_start, flipped].map(|answer| check.check(&answer, None, END));
        let expected = [
            Checked::Confirm,
            Checked::Apply(ordinary),
            Checked::Confirm,
            Checked::Apply(true_start),
        ];
        assert_eq!(checked, expected);
    }

    #[test]
    fn gaps_are_accepted_once_the_leader_has_repeated_one() {
        let mut check = ResponseCheck::default();
        let answer = response(ErrorCode::None, 0);
        let applied = [FLIPPED, 1686, 1700, 1700, 1800, FLIPPED]
            .map(|base| check.check(&answer, Some(&batch_at(base)), END) == Checked::Apply(answer));
        assert_eq!(applied, [false, true, false, true, true, false]);
    }
}
