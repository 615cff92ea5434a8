//! The history of one group in one partition: its progress, its waits and its lost records.

use super::pace::{Pace, Probe};
use super::{LogInfo, PartitionSample};
use crate::Now;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PartitionTrack {
    pub(super) partition: i32,
    /// The committed offset. If the group has not committed one, this is the log end offset at the first sample.
    pub(super) offset: i64,
    /// `offset`, or a later one if only offsets that the group will never commit lie in between, such as markers.
    pub(super) next_unread: i64,
    /// Every record below this offset has been read at least once, or is counted as lost.
    pub(super) read_upto: i64,
    end: i64,
    /// Since when unread records have been waiting at `offset`.
    pub(super) waiting_since_ms: Option<i64>,
    pub(super) pace: Pace,
    probe: Option<Probe>,
    pub(super) lost: i64,
    pub(super) lost_ms: i64,
    /// The first lost offset, and the offset after the last lost one.
    pub(super) lost_range: [i64; 2],
    is_committed: bool,
}

/// What the update of a partition needs to know about the group.
#[derive(Clone, Copy)]
pub(super) struct GroupContext {
    pub(super) is_shared: bool,
    pub(super) commits_next_offset: bool,
    /// When the group's consumers were last started.
    pub(super) started_ms: i64,
}

/// The lag and progress of a group between two samples, summed over its partitions.
#[derive(Default)]
pub(super) struct Step {
    pub(super) lag: i64,
    pub(super) produced: i64,
    pub(super) consumed: i64,
    pub(super) is_behind: bool,
    /// Whether a partition is new, is unavailable or was reset. The sums are then not comparable with those of the
    /// previous sample.
    pub(super) is_irregular: bool,
    pub(super) is_rewound: bool,
    pub(super) has_commits: bool,
    pub(super) has_records: bool,
    /// Whether a commit has advanced past the last record of a partition.
    pub(super) has_reached_end: bool,
}

impl PartitionTrack {
    /// Returns the history after `sample`. If there is no `known` history, it begins with `pace`.
    pub(super) fn next(
        known: Option<&Self>,
        pace: Pace,
        now: Now,
        group: GroupContext,
        sample: &PartitionSample,
        step: &mut Step,
    ) -> Option<Self> {
        step.is_irregular |= known.is_none() || sample.log.is_none();
        let Some(log) = &sample.log else {
            // Pause the time that records have waited for a commit while the leader is unavailable, because the
            // consumers are not at fault.
            return known.map(|known| Self {
                waiting_since_ms: known
                    .waiting_since_ms
                    .map(|since| now.ms.min(since + now.interval_ms)),
                ..*known
            });
        };
        let offset = sample
            .committed
            .or_else(|| Some(known?.offset))
            .unwrap_or(log.end)
            .min(log.end)
            .max(0);
        let before = known.copied().unwrap_or_else(|| Self {
            partition: sample.partition,
            offset,
            next_unread: offset,
            read_upto: offset,
            end: log.end,
            pace,
            ..Self::default()
        });
        let mut next = Self {
            offset,
            is_committed: sample.committed.is_some(),
            end: log.end,
            ..before
        };
        if sample.committed.is_some() && !before.is_committed {
            next.read_upto = offset;
        } else if sample.committed.is_some() {
            next.count_loss(now, before.offset, log, group.is_shared);
        }
        next.read_upto = next.read_upto.max(offset).min(log.end);
        next.skip_uncommittable(before.offset, log, group);
        next.follow_wait(now, before.offset, log, group, known.is_none());
        if sample.committed.is_some() {
            // The lag includes deleted records. Otherwise retention would seem to help the group catch up.
            step.lag += log.records(next.next_unread, log.end);
            step.produced += (log.end - before.end).max(0);
            step.consumed += (offset - before.offset).max(0);
            step.is_behind |= next.lag(log) > 0 && log.records(next.next_unread, before.end) > 0;
            step.is_irregular |= offset < before.offset || !before.is_committed;
            step.is_rewound |= offset < before.offset && before.is_committed;
            step.has_commits = true;
            step.has_reached_end |= offset > before.offset && log.records(offset, log.end) == 0;
        }
        step.has_records |= log.end > log.start;
        Some(next)
    }

    /// The number of records in the log that the group has yet to read.
    pub(super) fn lag(&self, log: &LogInfo) -> i64 {
        log.records(self.next_unread.max(log.start), log.end)
    }

    /// Moves `next_unread` past offsets that the group has read but will not commit.
    fn skip_uncommittable(&mut self, previous: i64, log: &LogInfo, group: GroupContext) {
        if self.offset < previous {
            self.next_unread = self.offset;
        }
        self.next_unread = self.next_unread.clamp(self.offset, log.end);
        // Some clients commit the offset of their last record instead of the next offset, and so always lag by one.
        let may_be_own_offset = !group.commits_next_offset && !group.is_shared;
        let may_be_marker = log.has_markers && log.readable_end.is_none();
        if log.records(self.next_unread, log.stable) == 0
            || ((may_be_own_offset || may_be_marker) && log.records(self.offset, log.stable) == 1)
        {
            self.next_unread = self.next_unread.max(log.stable);
        }
    }

    /// Updates for how long records have been waiting, and learns from the waits that have ended.
    fn follow_wait(
        &mut self,
        now: Now,
        previous: i64,
        log: &LogInfo,
        group: GroupContext,
        is_first_sample: bool,
    ) {
        // A wait that began before the consumers were started says nothing about their pace.
        if self.offset != previous
            && let Some(since_ms) = self.waiting_since_ms.take()
            && since_ms >= group.started_ms
        {
            self.pace.note_wait(now.since(since_ms));
        }
        // Records that arrived and were committed between two samples count as having had no delay.
        if self.offset > previous {
            self.probe.get_or_insert(Probe {
                end: self.offset,
                since_ms: now.ms,
                is_partial: false,
            });
        }
        if let Some(probe) = self.probe.take_if(|probe| self.next_unread >= probe.end)
            && self.offset > previous
            && probe.since_ms >= group.started_ms
        {
            self.pace.note_delay(now, probe, self.offset - previous);
        }
        if self.lag(log) > 0 {
            self.waiting_since_ms.get_or_insert(now.ms);
            self.probe.get_or_insert(Probe {
                end: log.end,
                since_ms: now.ms,
                is_partial: is_first_sample,
            });
        } else {
            self.waiting_since_ms = None;
        }
    }

    /// Counts the records that retention deleted before the group read them. A group whose offset is advancing may have
    /// fetched the deleted records in time and still hold them in its buffers. For such a group, only a fetch that
    /// failed as out of range counts as a loss.
    fn count_loss(&mut self, now: Now, previous: i64, log: &LogInfo, is_shared: bool) {
        let offset = self.offset;
        let passed = log.misses.iter().filter(|miss| {
            (previous..offset).contains(&miss.offset)
                && miss.start <= offset
                && miss.start > log.trimmed
        });
        // With `auto.offset.reset=latest`, the consumer also skips the records that the log still has.
        let skipped = passed.map(|miss| {
            (
                miss.offset,
                if offset >= miss.end {
                    miss.end
                } else {
                    miss.start
                },
            )
        });
        // If the offset has not moved, the records below the log start offset are lost. For a share group they are lost
        // even if the offset advanced, because the broker itself moves that offset up to the log start offset.
        let overtaken = (offset == previous || is_shared).then_some((previous, log.start));
        for (from, upto) in skipped.chain(overtaken) {
            let first_unread = from
                .max(self.read_upto)
                .max(self.next_unread)
                .max(log.trimmed);
            let lost = log.records(first_unread, upto);
            if lost > 0 {
                self.lost_range = [
                    if self.lost == 0 {
                        first_unread
                    } else {
                        self.lost_range[0]
                    },
                    first_unread + lost,
                ];
                self.lost += lost;
                self.lost_ms = now.ms;
                self.read_upto = upto;
            }
        }
        if self.lost > 0 && offset < log.start && now.is_within(super::LINGER_ROUNDS, self.lost_ms)
        {
            self.lost_ms = now.ms;
        }
    }
}
