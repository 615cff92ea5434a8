//! The manifest: the list of a partition's chunks.
//!
//! ```text
//! manifest    covered i64, log start i64, removal offset i64, may have evicted bool,
//!             list of generation, list of entry (pages), list of entry (chunks)
//! page        list of entry (chunks)
//! generation  version, end i64, ended i64
//! entry       base i64, end i64, bytes u64, footer bytes u32, max timestamp i64, last epoch i32, suffix u64
//! arrivals    for each entry of the object, in order: arrived i64
//! ```
//! Version 2 of a manifest or a page ends with `arrivals`. It is written only if an entry has an arrival time.
//!
//! Invariant: each entry begins where the previous one ends, and the first begins at or below the log start offset.

use std::fmt;
use std::str::FromStr;

use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{LeaderEpoch, Offset, Timestamp};

use crate::object::{Object, Version, read_time, write_time};

/// A chunk, or a page with the totals of its chunks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The first offset that the entry covers. Its first batch may begin earlier or later.
    pub base: Offset,
    /// The offset after the last batch. If a tiered partition has lost records, this may be lower than the end of the
    /// stored chunk.
    pub end: Offset,
    /// The total size of the batches. A chunk's footer is stored after them.
    pub bytes: u64,
    /// The size of a chunk's footer, or 0 for a page.
    pub footer_bytes: u32,
    /// The greatest timestamp of its batches.
    pub max_timestamp: Timestamp,
    /// When its newest record reached the cluster, if that was later than `max_timestamp`. From feature level 28 on.
    pub arrived: Option<Timestamp>,
    /// The leader epoch of its last batch.
    pub last_epoch: LeaderEpoch,
    /// The random suffix of the object's key.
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
    /// Whether this is a page. Every chunk has a footer, so only a page has a footer size of 0.
    pub(crate) const fn is_page(&self) -> bool {
        self.footer_bytes == 0
    }

    /// The time from which the age of its newest record counts. It is negative if that is not known.
    #[must_use]
    pub fn newest(&self) -> Timestamp {
        self.arrived.map_or(self.max_timestamp, |arrived| {
            arrived.max(self.max_timestamp)
        })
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
            arrived: None,
            last_epoch: LeaderEpoch::new(r.i32()?),
            suffix: r.u64()?,
        })
    }
}

/// The format version that can represent these entries.
fn format_of<'a>(mut entries: impl Iterator<Item = &'a Entry>) -> u8 {
    1 + u8::from(entries.any(|entry| entry.arrived.is_some()))
}

fn write_arrivals<'a>(w: &mut Writer, entries: impl Iterator<Item = &'a Entry> + Clone) {
    if format_of(entries.clone()) > 1 {
        entries.for_each(|entry| write_time(w, entry.arrived.unwrap_or_default()));
    }
}

fn read_arrivals<'a>(
    r: &mut Reader<'_>,
    entries: impl Iterator<Item = &'a mut Entry>,
) -> Result<(), DecodeError> {
    if !r.is_empty() {
        for entry in entries {
            entry.arrived = Some(read_time(r)?).filter(|time| *time != Timestamp::default());
        }
    }
    Ok(())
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

/// An earlier history of the partition, which was ended by an unclean election or by recreating the partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Generation {
    /// The last manifest of the generation.
    pub manifest: Version,
    /// The end offset of the generation's last manifest.
    pub end: Offset,
    /// When the next generation began.
    pub ended: Timestamp,
}

/// The contents of one partition's backup.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Manifest {
    /// The manifest has every record that was committed before this time. It is 0 until the first backup is complete.
    pub covered: Timestamp,
    /// The log start offset: records below it are deleted.
    pub log_start: Offset,
    /// The log's removal offset when the first chunk was read. Compaction may have removed the tombstones below this
    /// offset, but no chunk contains a value that one of them deleted.
    pub removal: Offset,
    /// Whether the replicas may have evicted records that this manifest has. If so, the manifest's log start offset is
    /// the one that clients see.
    pub may_have_evicted: bool,
    /// The earlier generations, oldest first.
    pub earlier: Vec<Generation>,
    /// The pages, which list the older chunks.
    pub pages: Vec<Entry>,
    /// The newer chunks.
    pub chunks: Vec<Entry>,
}

impl Manifest {
    /// Pages and chunks, in the order of their offsets.
    pub fn entries(&self) -> impl DoubleEndedIterator<Item = &Entry> + Clone {
        self.pages.iter().chain(&self.chunks)
    }

    /// The offset after the manifest's last record.
    #[must_use]
    pub fn end(&self) -> Offset {
        let last = self.entries().next_back();
        last.map_or(self.log_start, |last| last.end)
    }

    /// Returns the page that has records both before `offset` and from `offset` on, ignoring records below the log
    /// start offset.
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

    /// Drops the records below `offset`, which must not exceed the manifest's end.
    pub fn start_at(&mut self, offset: Offset) {
        self.log_start = self.log_start.max(offset);
        self.pages.retain(|page| page.end > offset);
        self.chunks.retain(|chunk| chunk.end > offset);
    }

    /// The total size of the manifest's batches.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.entries()
            .fold(0, |sum, entry| sum.saturating_add(entry.bytes))
    }
}

impl Object for Manifest {
    const KIND: u8 = 1;
    const NEWEST_FORMAT: u8 = 2;

    fn format(&self) -> u8 {
        format_of(self.entries())
    }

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
        write_arrivals(w, self.entries());
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut manifest = Self {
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
        read_arrivals(r, manifest.pages.iter_mut().chain(&mut manifest.chunks))?;
        check_contiguous(manifest.entries())?;
        Ok(manifest)
    }
}

/// A list of chunks that were moved out of the manifest into a separate object. This keeps the manifest small, which
/// matters because it is rewritten in each upload interval.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page(pub Vec<Entry>);

impl Page {
    /// Returns the page's entry for a manifest, or `None` if the page is empty.
    #[must_use]
    pub fn entry(&self, suffix: u64) -> Option<Entry> {
        Some(Entry {
            base: self.0.first()?.base,
            bytes: self
                .0
                .iter()
                .fold(0, |sum, chunk| sum.saturating_add(chunk.bytes)),
            footer_bytes: 0,
            max_timestamp: self.0.iter().map(|chunk| chunk.max_timestamp).max()?,
            arrived: self.0.iter().filter_map(|chunk| chunk.arrived).max(),
            suffix,
            ..*self.0.last()?
        })
    }
}

impl Object for Page {
    const KIND: u8 = 2;
    const NEWEST_FORMAT: u8 = 2;

    fn format(&self) -> u8 {
        format_of(self.0.iter())
    }

    fn write(&self, w: &mut Writer) {
        w.list(self.0.iter(), Entry::write);
        write_arrivals(w, self.0.iter());
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut chunks = r.list(Entry::read)?;
        read_arrivals(r, chunks.iter_mut())?;
        check_contiguous(chunks.iter()).map(|()| Self(chunks))
    }
}
