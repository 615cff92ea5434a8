//! Tracks which controllers made the decisions of a metadata log, so that two nodes can detect that their logs have
//! forked.
//!
//! Raft cannot detect such a fork. A voter that runs on an older copy of its disk has forgotten its votes, so the same
//! term and index can name two different entries. Each controller therefore begins by writing a mark with a random id,
//! and nodes compare these marks. Upholds invariant I4.
//!
//! ```text
//! history: last decision u64, list of (the decision before the controller's first u64, its random id u32)
//! ```

use std::sync::Arc;

use chronik_types::LogIndex;
use chronik_types::codec::{DecodeError, Reader, Writer};

/// The maximum number of marks that are kept. Vote requests carry the marks, and with this many a request still fits
/// into one packet.
const MARKS_MAX: usize = 64;

/// The decisions after index `after` were made by the controller with the random `id`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Mark {
    pub(crate) after: LogIndex,
    pub(crate) id: u32,
}

/// The marks of the latest controllers, oldest first.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Marks(pub(crate) Arc<Vec<Mark>>);

impl Marks {
    pub(crate) fn push(&mut self, mark: Mark) {
        let marks = Arc::make_mut(&mut self.0);
        if marks.len() == MARKS_MAX {
            marks.remove(0);
        }
        marks.push(mark);
    }
}

/// A summary of the decisions that one node has committed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct History {
    /// The index of the node's last decision.
    pub end: LogIndex,
    pub(crate) marks: Marks,
}

impl History {
    /// Returns the index of the decision after which the two histories differ. Returns `None` if one history continues
    /// the other, or if their marks cover no common range of the log.
    #[must_use]
    pub fn fork(&self, other: &Self) -> Option<LogIndex> {
        let ours = &self.marks.0;
        let theirs = &other.marks.0;
        let shared = ours.first()?.after.max(theirs.first()?.after)..self.end.min(other.end);
        let [mut ours, mut theirs] =
            [ours, theirs].map(|marks| marks.iter().filter(|mark| shared.contains(&mark.after)));
        loop {
            match (ours.next(), theirs.next()) {
                (Some(one), Some(other)) if one == other => {}
                (one, other) => return one.into_iter().chain(other).map(|mark| mark.after).min(),
            }
        }
    }

    /// Encodes the history.
    pub fn write(&self, w: &mut Writer) {
        w.u64(self.end.get());
        w.list(self.marks.0.iter(), |w, mark| {
            w.u64(mark.after.get());
            w.u32(mark.id);
        });
    }

    /// Reads what [`Self::write`] wrote.
    pub fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let end = LogIndex::new(r.u64()?);
        let marks = r.list(|r| {
            Ok(Mark {
                after: LogIndex::new(r.u64()?),
                id: r.u32()?,
            })
        })?;
        Ok(Self {
            end,
            marks: Marks(marks.into()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MetadataEntry, MetadataImage};

    fn history(end: u64, marks: &[(u64, u32)]) -> History {
        let marks = marks.iter().map(|&(after, id)| Mark {
            after: LogIndex::new(after),
            id,
        });
        History {
            end: LogIndex::new(end),
            marks: Marks(Arc::new(marks.collect())),
        }
    }

    #[test]
    fn two_histories_fork_where_different_controllers_have_decided() {
        let ours = history(30, &[(3, 7), (20, 8)]);
        for (case, theirs, fork) in [
            ("behind", history(20, &[(3, 7)]), None),
            ("ahead", history(50, &[(3, 7), (20, 8), (30, 9)]), None),
            (
                "its older marks are gone",
                history(50, &[(20, 8), (40, 9)]),
                None,
            ),
            ("recovered", history(50, &[]), None),
            (
                "the earlier controller went on",
                history(21, &[(3, 7)]),
                Some(20),
            ),
            (
                "another controller at the same index",
                history(30, &[(3, 7), (20, 9)]),
                Some(20),
            ),
            (
                "an earlier fork",
                history(90, &[(3, 7), (11, 9), (40, 1)]),
                Some(11),
            ),
        ] {
            assert_eq!(
                [ours.fork(&theirs), theirs.fork(&ours)],
                [fork.map(LogIndex::new); 2],
                "{case}"
            );
        }
    }

    #[test]
    fn the_stored_bytes_of_a_history_and_of_a_marked_barrier_are_read() {
        let stored = b"\0\0\0\0\0\0\0\x1e\0\0\0\x01\0\0\0\0\0\0\0\x03\0\0\0\x07";
        let read = History::read(&mut Reader::new(stored)).unwrap();
        assert_eq!(read, history(30, &[(3, 7)]));
        let mut w = Writer::default();
        read.write(&mut w);
        assert_eq!(w.bytes, stored);

        let barrier = MetadataEntry::decode(b"\0\0\0\0\0\x01\x34\0\0\0\0\x05\0\0\0\x07\0").unwrap();
        assert_eq!(barrier, MetadataEntry::marked_barrier(7));
        let mut image = MetadataImage::default();
        for index in 1..=100 {
            image.apply(LogIndex::new(index), &barrier);
        }
        assert_eq!(
            (image.marks.0.len(), image.marks.0[0].after.get()),
            (MARKS_MAX, 36)
        );
        assert_eq!(MetadataImage::decode(&image.encode()).unwrap(), image);
    }
}
