//! The list of a partition's chunks.
//!
//! ```text
//! manifest    covered i64, log start i64, removal offset i64, may have evicted bool,
//!             list of generation, list of entry (pages), list of entry (chunks)
//! page        list of entry (chunks)
//! generation  version, end i64, ended i64
//! entry       base i64, end i64, bytes u64, footer bytes u32, max timestamp i64, last epoch i32, suffix u64
//! ```
//! Keeps: each entry begins where the one before it ends, and the first at or below the log start.

use std::fmt;
use std::str::FromStr;

use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{LeaderEpoch, Offset, Timestamp};

use crate::object::{Object, Version, read_time, write_time};

/// A chunk, or a page with the totals of its chunks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The first offset that it stands for. Its first batch may begin earlier or later.
    pub base: Offset,
    /// The offset after its last batch. A tiered partition that has lost records may cut a chunk short.
    pub end: Offset,
    /// Of its batches. A chunk's footer follows them.
    pub bytes: u64,
    /// 0 for a page.
    pub footer_bytes: u32,
    /// The greatest timestamp of its batches.
    pub max_timestamp: Timestamp,
    /// The leader epoch of its last batch.
    pub last_epoch: LeaderEpoch,
    /// The random end of its key.
    pub suffix: u64,
}

/// The last part of the key of a chunk or a page.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Name {
    pub(crate) base: Offset,
    pub(crate) suffix: u64,
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}-{:016x}", self.base.get(), self.suffix)
    }
}

impl FromStr for Name {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (base, suffix) = text.split_once('-').ok_or(())?;
        let name = Self {
            base: Offset::new(base.parse().map_err(drop)?),
            suffix: u64::from_str_radix(suffix, 16).map_err(drop)?,
        };
        (name.to_string() == text).then_some(name).ok_or(())
    }
}

impl Entry {
    /// Every chunk has a footer.
    pub(crate) const fn is_page(&self) -> bool {
        self.footer_bytes == 0
    }

    pub(crate) const fn name(&self) -> Name {
        Name {
            base: self.base,
            suffix: self.suffix,
        }
    }

    fn write(w: &mut Writer, entry: &Self) {
        w.i64(entry.base.get());
        w.i64(entry.end.get());
        w.u64(entry.bytes);
        w.u32(entry.footer_bytes);
        write_time(w, entry.max_timestamp);
        w.i32(entry.last_epoch.get());
        w.u64(entry.suffix);
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            base: Offset::new(r.i64()?),
            end: Offset::new(r.i64()?),
            bytes: r.u64()?,
            footer_bytes: r.u32()?,
            max_timestamp: read_time(r)?,
            last_epoch: LeaderEpoch::new(r.i32()?),
            suffix: r.u64()?,
        })
    }
}

fn check_contiguous<'a>(
    entries: impl Iterator<Item = &'a Entry> + Clone,
) -> Result<(), DecodeError> {
    let mut pairs = entries.clone().zip(entries.clone().skip(1));
    let is_valid = entries
        .into_iter()
        .all(|entry| Offset::ZERO <= entry.base && entry.base < entry.end)
        && pairs.all(|(a, b)| a.end == b.base);
    let what = "sequence of chunks";
    is_valid.then_some(()).ok_or(DecodeError::Invalid { what })
}

/// A history of the partition that an unclean election or a recreation has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Generation {
    /// Its last manifest.
    pub manifest: Version,
    /// That manifest's end.
    pub end: Offset,
    /// When the next generation began.
    pub ended: Timestamp,
}

/// What the backup has of a partition.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Manifest {
    /// It has every record that was committed before this time; 0 until the first backup is whole.
    pub covered: Timestamp,
    /// Records below it are deleted.
    pub log_start: Offset,
    /// The log's removal offset when the first chunk was read: no chunk has a value that a tombstone below
    /// it deletes.
    pub removal: Offset,
    /// Whether the replicas may lack records that it has. Its log start is then the one that clients see.
    pub may_have_evicted: bool,
    /// The oldest first.
    pub earlier: Vec<Generation>,
    /// The older chunks.
    pub pages: Vec<Entry>,
    /// The newer chunks.
    pub chunks: Vec<Entry>,
}

impl Manifest {
    /// Pages and chunks, in the order of their offsets.
    pub fn entries(&self) -> impl DoubleEndedIterator<Item = &Entry> + Clone {
        self.pages.iter().chain(&self.chunks)
    }

    /// The offset after its last record.
    #[must_use]
    pub fn end(&self) -> Offset {
        let last = self.entries().next_back();
        last.map_or(self.log_start, |last| last.end)
    }

    /// The page that has records on both sides of an offset, which is beyond the log start.
    #[must_use]
    pub fn page_around(&self, offset: Offset) -> Option<&Entry> {
        let mut pages = self.pages.iter();
        pages.find(|entry| entry.base.max(self.log_start) < offset && offset < entry.end)
    }

    /// Panics unless its entries follow each other without a gap, from the log start on.
    pub(crate) fn check_invariants(&self) {
        assert_eq!(check_contiguous(self.entries()), Ok(()), "{self:?}");
        let first = self.entries().next();
        let has_start = first.is_none_or(|entry| (entry.base..entry.end).contains(&self.log_start));
        assert!(
            has_start,
            "the first entry does not have the log start: {self:?}"
        );
    }

    /// Drops the records below an offset, which is at most its end.
    pub fn start_at(&mut self, offset: Offset) {
        self.log_start = self.log_start.max(offset);
        self.pages.retain(|page| page.end > offset);
        self.chunks.retain(|chunk| chunk.end > offset);
    }

    /// Of all its batches.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        (self.entries()).fold(0, |sum, entry| sum.saturating_add(entry.bytes))
    }
}

impl Object for Manifest {
    const KIND: u8 = 1;

    fn write(&self, w: &mut Writer) {
        write_time(w, self.covered);
        w.i64(self.log_start.get());
        w.i64(self.removal.get());
        w.bool(self.may_have_evicted);
        w.list(self.earlier.iter(), |w, generation| {
            Version::write(w, generation.manifest);
            w.i64(generation.end.get());
            write_time(w, generation.ended);
        });
        w.list(self.pages.iter(), Entry::write);
        w.list(self.chunks.iter(), Entry::write);
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let manifest = Self {
            covered: read_time(r)?,
            log_start: Offset::new(r.i64()?),
            removal: Offset::new(r.i64()?),
            may_have_evicted: r.bool()?,
            earlier: r.list(|r| {
                Ok(Generation {
                    manifest: Version::read(r)?,
                    end: Offset::new(r.i64()?),
                    ended: read_time(r)?,
                })
            })?,
            pages: r.list(Entry::read)?,
            chunks: r.list(Entry::read)?,
        };
        check_contiguous(manifest.entries())?;
        Ok(manifest)
    }
}

/// Chunks that have moved out of a manifest, which is written anew in each interval.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page(pub Vec<Entry>);

impl Page {
    /// Its entry in a manifest; `None` if it is empty.
    #[must_use]
    pub fn entry(&self, suffix: u64) -> Option<Entry> {
        Some(Entry {
            base: self.0.first()?.base,
            bytes: (self.0.iter()).fold(0, |sum, chunk| sum.saturating_add(chunk.bytes)),
            footer_bytes: 0,
            max_timestamp: self.0.iter().map(|chunk| chunk.max_timestamp).max()?,
            suffix,
            ..*self.0.last()?
        })
    }
}

impl Object for Page {
    const KIND: u8 = 2;

    fn write(&self, w: &mut Writer) {
        w.list(self.0.iter(), Entry::write);
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let chunks = r.list(Entry::read)?;
        check_contiguous(chunks.iter()).map(|()| Self(chunks))
    }
}
