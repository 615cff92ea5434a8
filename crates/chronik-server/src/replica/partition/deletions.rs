//! Tracks, on the leader, the records that were deleted or will soon be deleted before a consumer group has read them.

use chronik_findings::Now;
use chronik_findings::disk::{HORIZON_MS, TopicUsage};
use chronik_findings::groups::{Expiry, LogInfo, Miss};
use chronik_types::{Offset, Timestamp};

use super::Partition;
use super::readable_end::UnreadableTail;

const MISSES_MAX: usize = 16;
/// A miss (a fetch below the log start offset) is remembered for this many runs of the diagnostics. The time is long
/// because a consumer that has skipped to the log end does not commit until the next record arrives.
const MISS_ROUNDS: i64 = 120;

/// The deletions and out-of-range fetches seen since this node became the leader.
#[derive(Default)]
pub(super) struct Deletions {
    /// Deletions below this offset are not attributed to retention. Either a client requested them, or they happened
    /// before this node became the leader. `None` until the log start offset of a tiered log is known.
    trimmed: Option<Offset>,
    /// The fetches below the log start offset, each with its time in milliseconds, newest first.
    misses: Vec<(i64, Miss)>,
    /// The last search for the end of the readable records. It stays valid when retention deletes them.
    tail: Option<UnreadableTail>,
}

impl Deletions {
    pub(super) const fn since(start: Option<Offset>) -> Self {
        Self {
            trimmed: start,
            misses: Vec::new(),
            tail: None,
        }
    }
}

impl Partition {
    /// Notes that the records before `start` are deleted on request, so that diagnostics do not attribute their
    /// deletion to retention.
    pub(crate) fn note_trim(&self, start: Offset) {
        let trimmed = &mut self.deletions.lock().trimmed;
        *trimmed = Some(start).max(*trimmed);
    }

    /// Records that a consumer got OFFSET_OUT_OF_RANGE for this offset.
    pub(crate) fn note_miss(&self, offset: Offset) {
        if let Some(start) = self.known_start().filter(|start| offset < *start) {
            let miss = Miss {
                offset: offset.get(),
                start: start.get(),
                end: self.high_watermark().get(),
            };
            let misses = &mut self.deletions.lock().misses;
            misses.retain(|(_, known)| known.offset != miss.offset);
            misses.truncate(MISSES_MAX - 1);
            misses.insert(0, (self.replication.clock.wall().as_millis(), miss));
        }
    }

    /// Returns the log's state for diagnosing a group at `position`, or `None` unless this node is the leader.
    pub(crate) fn log_facts(
        &self,
        now: Now,
        position: Offset,
        has_markers: bool,
    ) -> Option<LogInfo> {
        let positions = self
            .positions(None)
            .ok()
            .filter(|positions| positions.has_caught_up)?;
        let start = positions.start?;
        let end = positions.high_watermark;
        let expiry = Some(position.max(start))
            .filter(|next| *next < end)
            .and_then(|next| self.expiry(now, next));
        let previous = self.deletions.lock().tail;
        let tail = (has_markers && position < end)
            .then(|| self.unreadable_tail(now, positions.stable, previous));
        let mut deletions = self.deletions.lock();
        deletions.tail = tail.or(previous);
        let tail = deletions
            .tail
            .filter(|tail| tail.end == positions.stable.last_stable_offset);
        deletions
            .misses
            .retain(|(at_ms, _)| now.is_within(MISS_ROUNDS, *at_ms));
        Some(LogInfo {
            start: start.get(),
            end: end.get(),
            stable: positions.stable.last_stable_offset.get(),
            trimmed: deletions.trimmed.get_or_insert(start).get(),
            has_markers,
            readable_end: tail.map(|tail| tail.start.get()),
            expiry,
            misses: deletions
                .misses
                .iter()
                .rev()
                .map(|(_, miss)| *miss)
                .collect(),
        })
    }

    fn expiry(&self, now: Now, offset: Offset) -> Option<Expiry> {
        let stored = self.manifest().and_then(|manifest| {
            let mut later = manifest.entries().skip_while(|entry| entry.end <= offset);
            Some((later.next()?.newest(), later.map(|entry| entry.bytes).sum()))
        });
        let (newest, later_bytes) = stored.or_else(|| self.log.age_at(offset))?;
        Expiry::of(now.since(newest.as_millis()), later_bytes, self.retention())
    }

    /// Adds this replica's disk usage to `usage`, the total for the topic.
    pub(crate) fn add_usage(&self, now: Now, usage: &mut TopicUsage) {
        let size = self.size_bytes().saturating_sub(self.trash_bytes());
        let segment = self.rules().segment_bytes as u64;
        let (retention_ms, retention_bytes) = self.retention();
        let growth = match retention_bytes {
            // A tiered log needs no space to grow, because its records are evicted early when the disk fills.
            _ if self.store().is_some() => Some(0),
            _ if self.is_compacted() => Some(size.max(segment)),
            limit => limit.map(|limit| limit.saturating_add(segment).saturating_sub(size)),
        };
        let due = retention_ms
            .map(|ms| Timestamp::from_millis((now.ms + HORIZON_MS).saturating_sub_unsigned(ms)));
        usage.replicas += 1;
        usage.bytes += size;
        usage.segment_bytes += segment;
        usage.retention_ms = retention_ms;
        usage.due_bytes += due.map_or(0, |time| self.log.bytes_older_than(time));
        usage.available_bytes =
            growth.map(|growth| growth.saturating_add(usage.available_bytes.unwrap_or(0)));
    }
}
