//! A page of a share group's failed jobs: records that were rejected, or are out of delivery attempts.
//!
//! A page is encoded the same way in memory, in messages, in `__consumer_offsets` and in the backup. It is named after
//! an offset, and has ranges of offsets from there on.
//!
//! ```text
//! page   for each range, four zigzag varints: the distance from the end of the previous range or from the page's name,
//!        the length, the state, and the seconds since the previous range's failure or since 1970
//! state  2^18 * the code of the reason + 8 * delivery count + flags
//! flags  1 rejected, 2 retrying, 4 needs a dead letter
//! ```

use std::ops::Range;

use bytes::Bytes;

use crate::{FailureReason, pack_varints, unpack_varints};

/// The position of the reason in the state, above the flags and the delivery count.
const REASON_SHIFT: u32 = 18;

/// How a job has failed, and what is still to be done about it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Failure {
    /// The delivery count.
    pub count: i16,
    /// The time of the failure, in seconds since 1970.
    pub at_seconds: i64,
    /// Whether a member rejected the job. Otherwise its last delivery attempt failed.
    pub is_rejected: bool,
    /// Why the last attempt has failed, if the member has reported that.
    pub reason: Option<FailureReason>,
    /// Whether the job is to be delivered again. It stays in its page until it is accepted or fails again.
    pub is_retrying: bool,
    /// Whether the job has yet to be written to the dead-letter topic.
    pub needs_letter: bool,
}

/// Consecutive offsets that have failed in the same way.
pub type FailedRange = (Range<i64>, Failure);

/// Numbers of jobs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FailedCounts {
    /// The jobs that have failed, and are not being retried.
    pub failed: i64,
    /// The jobs that are being retried.
    pub retrying: i64,
    /// The jobs that have yet to be written to the dead-letter topic.
    pub letters: i64,
}

impl FailedCounts {
    /// Adds a multiple of other numbers.
    pub fn add(&mut self, other: Self, times: i64) {
        self.failed += other.failed * times;
        self.retrying += other.retrying * times;
        self.letters += other.letters * times;
    }

    /// Counts the jobs of some ranges.
    pub fn of(ranges: impl Iterator<Item = FailedRange>) -> Self {
        let mut counts = Self::default();
        for (offsets, failure) in ranges {
            let one = Self {
                failed: (!failure.is_retrying).into(),
                retrying: failure.is_retrying.into(),
                letters: failure.needs_letter.into(),
            };
            counts.add(one, offsets.end - offsets.start);
        }
        counts
    }
}

/// A valid page. An empty one stands for a page that was removed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FailedPage {
    name: i64,
    /// The offset after the last job.
    end: i64,
    counts: FailedCounts,
    bytes: Bytes,
}

impl FailedPage {
    /// Validates and copies an encoded page.
    pub fn parse(name: i64, bytes: &[u8]) -> Option<Self> {
        Some(Self::of(name, &decode(name, bytes)?))
    }

    /// The page's name.
    pub const fn name(&self) -> i64 {
        self.name
    }

    /// The encoded ranges.
    pub const fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The jobs in ascending order.
    pub fn ranges(&self) -> Vec<FailedRange> {
        decode(self.name, &self.bytes).expect("the page was validated")
    }

    /// The offset after the last job.
    pub const fn end(&self) -> i64 {
        self.end
    }

    /// The numbers of the page's jobs.
    pub const fn counts(&self) -> FailedCounts {
        self.counts
    }

    /// An estimate of the memory that the page uses, in bytes.
    pub fn weight(&self) -> usize {
        if self.bytes.is_empty() {
            0
        } else {
            128 + self.bytes.len()
        }
    }

    /// Encodes ascending ranges, none of which is empty or begins before `name`.
    pub fn of(name: i64, ranges: &[FailedRange]) -> Self {
        let mut end = name;
        let mut seconds = 0_i64;
        let bytes = pack_varints(ranges.iter().flat_map(|(offsets, failure)| {
            let flags = i64::from(failure.is_rejected)
                + 2 * i64::from(failure.is_retrying)
                + 4 * i64::from(failure.needs_letter);
            let reason = i64::from(FailureReason::code(failure.reason)) << REASON_SHIFT;
            let numbers = [
                offsets.start - end,
                offsets.end - offsets.start,
                reason + 8 * i64::from(failure.count) + flags,
                failure.at_seconds.wrapping_sub(seconds),
            ];
            (end, seconds) = (offsets.end, failure.at_seconds);
            numbers
        }));
        Self {
            name,
            end,
            counts: FailedCounts::of(ranges.iter().cloned()),
            bytes,
        }
    }
}

fn decode(name: i64, bytes: &[u8]) -> Option<Vec<FailedRange>> {
    let numbers = unpack_varints(bytes)?;
    let (ranges, []) = numbers.as_chunks() else {
        return None;
    };
    let mut end = name;
    let mut at_seconds = 0_i64;
    let ranges = ranges.iter().map(|&[distance, length, state, seconds]| {
        let start = end
            .checked_add(distance)
            .filter(|_| name >= 0 && distance >= 0 && length > 0)?;
        end = start.checked_add(length)?;
        at_seconds = at_seconds.wrapping_add(seconds);
        let failure = Failure {
            count: i16::try_from((state % (1 << REASON_SHIFT)) >> 3)
                .ok()
                .filter(|count| *count >= 0)?,
            reason: FailureReason::from_code(i16::try_from(state >> REASON_SHIFT).ok()?),
            at_seconds,
            is_rejected: state & 1 != 0,
            is_retrying: state & 2 != 0,
            needs_letter: state & 4 != 0,
        };
        Some((start..end, failure))
    });
    ranges.collect()
}
