//! The records that a partition's state has besides its snapshot, from level 28 of `chronik.version` on.
//!
//! - Changes to the snapshot. Each has its own slot as its key, so compaction keeps them all. When the slots are used
//!   up, a new snapshot is written. Changes that come before the snapshot in the log are outdated.
//! - Pages of failed jobs, with the page's name in the key.
//!
//! A state is deleted part by part, and its snapshot last. So no part outlives its snapshot.

use std::sync::Arc;

use bytes::Bytes;
use chronik_protocol::generated::{ShareChangesValue, ShareFailedJobsValue, SharePartKey};
use chronik_protocol::{Decoder, EncodeError, FailedPage, Message, Str};
use chronik_types::{Offset, Timestamp, TopicId};

use super::{Stored, changes};
use crate::assignor::Partition;
use crate::encoding::{
    Record, ReplayError, SHARE_CHANGES_TYPE, SHARE_FAILED_JOBS_TYPE, read_value, record,
};
use crate::group::failed_jobs::FailedJobs;
use crate::group::share_state::StoredRange;

/// The number of slots for changes.
pub(super) const SLOTS: u32 = u128::BITS;

/// A decoded record.
#[derive(Debug)]
pub(crate) enum Part {
    /// A slot, and its changes unless the record is a tombstone.
    Changes(u32, Option<Changes>),
    Page(FailedPage),
}

#[derive(Debug)]
pub(crate) struct Changes {
    pub(super) sequence: i32,
    pub(super) start: Offset,
    pub(super) written_at: Timestamp,
    pub(super) ranges: Vec<StoredRange>,
}

/// The stored parts of one partition.
#[derive(Debug, Default)]
pub(super) struct Parts {
    /// One bit for each slot that has a record.
    slots: u128,
    pub(super) failed: Arc<FailedJobs>,
}

impl Parts {
    pub(super) fn is_empty(&self) -> bool {
        self.slots == 0 && self.failed.weight() == 0
    }

    pub(super) fn weight(&self) -> usize {
        if self.is_empty() {
            0
        } else {
            128 + self.failed.weight()
        }
    }

    pub(super) fn replay(&mut self, part: Part, stored: Option<&mut Stored>) {
        match part {
            Part::Page(page) => Arc::make_mut(&mut self.failed).put(page),
            Part::Changes(slot, None) => self.slots &= !(1 << slot),
            Part::Changes(slot, Some(changed)) => {
                self.slots |= 1 << slot;
                if let Some(stored) = stored {
                    let snapshot = &mut stored.snapshot;
                    snapshot.ranges =
                        changes::apply(&snapshot.ranges, &changed.ranges, changed.start.get());
                    snapshot.start = changed.start;
                    snapshot.sequence = changed.sequence;
                    stored.written_at = changed.written_at;
                    stored.next_slot = slot + 1;
                }
            }
        }
    }

    /// The parts that delete these.
    pub(super) fn tombstones(&self) -> impl Iterator<Item = Part> {
        let slots = (0..SLOTS)
            .rev()
            .filter(|slot| self.slots & (1 << slot) != 0);
        let pages = self
            .failed
            .pages()
            .map(|page| Part::Page(FailedPage::of(page.name(), &[])));
        pages.chain(slots.map(|slot| Part::Changes(slot, None)))
    }
}

impl Part {
    pub(crate) fn is_tombstone(&self) -> bool {
        match self {
            Self::Changes(_, changes) => changes.is_none(),
            Self::Page(page) => page.bytes().is_empty(),
        }
    }

    /// Decodes a record whose type has been read from `key`.
    pub(crate) fn read(
        record_type: i16,
        key: &mut Decoder,
        value: Option<&Bytes>,
    ) -> Result<(Str, Partition, Self), ReplayError> {
        let key = SharePartKey::decode(key, 0)?;
        let partition = Partition {
            topic: TopicId::new(key.topic_id),
            index: key.partition,
        };
        let part = if record_type == SHARE_FAILED_JOBS_TYPE {
            let value: Option<ShareFailedJobsValue> = read_value(record_type, value)?;
            FailedPage::parse(key.index, &value.unwrap_or_default().jobs).map(Self::Page)
        } else {
            let changes = read_value(record_type, value)?.map(|value: ShareChangesValue| {
                Ok::<_, ReplayError>(Changes {
                    sequence: value.sequence,
                    start: Offset::new(value.start_offset),
                    written_at: Timestamp::from_millis(value.write_timestamp),
                    ranges: StoredRange::unpack(&value.ranges)
                        .ok_or(ReplayError::MalformedRanges)?,
                })
            });
            let changes = changes.transpose()?;
            let slot = u32::try_from(key.index).ok().filter(|slot| *slot < SLOTS);
            slot.map(|slot| Self::Changes(slot, changes))
        };
        Ok((
            key.group_id,
            partition,
            part.ok_or(ReplayError::MalformedRanges)?,
        ))
    }

    pub(super) fn write(&self, group: &Str, partition: Partition) -> Result<Record, EncodeError> {
        let key = |index| SharePartKey {
            group_id: group.clone(),
            topic_id: partition.topic.get(),
            partition: partition.index,
            index,
        };
        match self {
            Self::Changes(slot, changes) => {
                let value = changes.as_ref().map(|changes| ShareChangesValue {
                    sequence: changes.sequence,
                    start_offset: changes.start.get(),
                    write_timestamp: changes.written_at.as_millis(),
                    ranges: StoredRange::pack(&changes.ranges),
                });
                record(SHARE_CHANGES_TYPE, &key((*slot).into()), value.as_ref())
            }
            Self::Page(page) => {
                let value = (!self.is_tombstone()).then(|| ShareFailedJobsValue {
                    jobs: page.bytes().clone(),
                });
                record(SHARE_FAILED_JOBS_TYPE, &key(page.name()), value.as_ref())
            }
        }
    }
}
