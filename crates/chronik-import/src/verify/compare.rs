//! Compares one partition on both sides.
//!
//! A compacted partition is compared by each key's last committed value, because the two sides compact at different
//! times. The first pass compares the records that both sides have, and collects the keys whose last record exists on
//! only one side. A second pass finds each side's last value for those keys.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

use chronik_protocol::{BatchHeader, Record};
use chronik_types::IsolationLevel::{ReadCommitted, ReadUncommitted};

use crate::endpoint::Endpoint;
use crate::reader::{Batch, ReadError, Reader};
use crate::route::{Bounds, Partition};

/// The maximum number of bytes of a key that a message shows.
const KEY_SHOWN_MAX: usize = 80;

/// The offset of the first difference, and what differs.
pub(super) type Found = Option<(i64, String)>;

struct LastRecord {
    offset: i64,
    has_value: bool,
    /// The key, truncated to `KEY_SHOWN_MAX`.
    key: Vec<u8>,
}

/// A partition on one side.
pub(super) struct Log<'a> {
    pub(super) endpoint: &'a Endpoint,
    pub(super) bounds: Bounds,
}

pub(super) struct Comparison<'a> {
    pub(super) partition: &'a Partition,
    pub(super) source: Log<'a>,
    pub(super) target: Log<'a>,
    /// The offsets that both sides hold.
    pub(super) range: Range<i64>,
    /// All records below this offset were found equal, so a restart need not read them again.
    pub(super) equal_below: &'a mut i64,
    pub(super) records: &'a mut u64,
}

impl Comparison<'_> {
    /// Compares every record, including markers and aborted records.
    pub(super) async fn by_offset(self) -> Result<Found, ReadError> {
        let range = self.range.start.max(*self.equal_below)..self.range.end;
        let reader = |side| Reader::new(side, self.partition, ReadUncommitted, range.clone());
        let mut source = reader(self.source.endpoint);
        let mut target = reader(self.target.endpoint);
        loop {
            let (original, copy) = tokio::join!(biased; source.next_batch(), target.next_batch());
            let original = original?;
            let copy = copy?;
            let is_verbatim = original
                .as_ref()
                .zip(copy.as_ref())
                .is_some_and(|(a, b)| is_verbatim(a, b));
            if !is_verbatim {
                let originals = original.as_ref().map(|batch| source.records_of(batch));
                let copies = copy.as_ref().map(|batch| target.records_of(batch));
                let originals = originals.transpose()?.unwrap_or_default();
                let found = first_difference(&originals, &copies.transpose()?.unwrap_or_default());
                let kind = || batch_kind_difference(original.as_ref()?, copy.as_ref()?);
                if let Some(found) = found.or_else(kind) {
                    return Ok(Some(found));
                }
            }
            let Some(Batch { header, .. }) = original.or(copy) else {
                return Ok(None);
            };
            let trimmed = (range.start - header.base_offset).max(0);
            let count = u64::try_from(i64::from(header.count) - trimmed).unwrap_or(0);
            *self.records += if header.is_control() { 0 } else { count };
            *self.equal_below = header.next_offset();
        }
    }

    /// Compares the committed records by each key's last value.
    pub(super) async fn by_key(mut self) -> Result<Found, ReadError> {
        let source = self.source.bounds;
        let target = self.target.bounds;
        self.range.end = self.range.end.min(source.stable).min(target.stable);
        *self.records = 0;
        let reader = |side| Reader::new(side, self.partition, ReadCommitted, self.range.clone());
        let mut source = reader(self.source.endpoint);
        let mut target = reader(self.target.endpoint);
        let mut original = source.next_record().await?;
        let mut copy = target.next_record().await?;
        let mut unsettled = BTreeSet::new();
        let offset =
            |record: &Option<Record>| record.as_ref().map_or(i64::MAX, |record| record.offset);
        while original.is_some() || copy.is_some() {
            let order = offset(&original).cmp(&offset(&copy));
            let first = if order.is_le() { &original } else { &copy };
            let key = first
                .as_ref()
                .and_then(|record| record.key.as_deref())
                .map(digest);
            if order.is_ne() {
                unsettled.extend(key);
            } else if let Some(found) = first_difference(original.as_slice(), copy.as_slice()) {
                return Ok(Some(found));
            } else {
                *self.records += 1;
                key.map(|key| unsettled.remove(&key));
            }
            if order.is_le() {
                original = source.next_record().await?;
            }
            if order.is_ge() {
                copy = target.next_record().await?;
            }
        }
        if unsettled.is_empty() {
            Ok(None)
        } else {
            self.last_values(&unsettled).await
        }
    }

    async fn last_values(&self, keys: &BTreeSet<u128>) -> Result<Found, ReadError> {
        let (source, _) = self.last_records(self.source.endpoint, keys).await?;
        let (target, compacted_end) = self.last_records(self.target.endpoint, keys).await?;
        // A key that is missing at the target may be legitimate after a promotion: a client may have deleted the key
        // there, and compaction may have removed the tombstone too.
        let may_have_deleted = self.partition.topic.is_promoted() && compacted_end > self.range.end;
        let differences = keys.iter().filter_map(|key| {
            let original = source.get(key);
            let copy = target.get(key);
            // Skip the key if its last record lies beyond the compared range. The other side cannot have that record,
            // which may have replaced the key's value.
            if original
                .into_iter()
                .chain(copy)
                .any(|last| last.offset >= self.range.end)
            {
                return None;
            }
            let value = |last: Option<&LastRecord>| {
                last.filter(|record| record.has_value)
                    .map(|record| record.offset)
            };
            let (offset, what) = match (value(original), value(copy)) {
                (Some(a), Some(b)) if a != b => (a.min(b), "has another last value"),
                (Some(offset), None) if !may_have_deleted => (offset, "is missing at the target"),
                (None, Some(offset)) => (offset, "is deleted at the source, but not at the target"),
                _ => return None,
            };
            Some((offset, &original.or(copy)?.key, what))
        });
        Ok(differences.min().map(|(offset, key, what)| {
            let shown = key.escape_ascii();
            (offset, format!("the key \"{shown}\" {what}"))
        }))
    }

    /// Returns each key's last record up to the side's current last stable offset, and the end of that side's last
    /// compaction gap.
    async fn last_records(
        &self,
        side: &Endpoint,
        keys: &BTreeSet<u128>,
    ) -> Result<(BTreeMap<u128, LastRecord>, i64), ReadError> {
        let bounds = side.bounds(std::slice::from_ref(self.partition)).await;
        let end = bounds.map_err(|error| ReadError::Failed(error.to_string()))?[0].stable;
        let mut reader = Reader::new(side, self.partition, ReadCommitted, self.range.start..end);
        let mut last = BTreeMap::new();
        while let Some(record) = reader.next_record().await? {
            if let Some(key) = record.key.filter(|key| keys.contains(&digest(key))) {
                let record = LastRecord {
                    offset: record.offset,
                    has_value: record.value.is_some(),
                    key: key[..key.len().min(KEY_SHOWN_MAX)].to_vec(),
                };
                last.insert(digest(&key), record);
            }
        }
        Ok((last, reader.compacted_end))
    }
}

/// Hashes a key, so that long keys take no extra memory.
fn digest(key: &[u8]) -> u128 {
    let half = |seed: u8| {
        let mut hasher = DefaultHasher::new();
        (seed, key).hash(&mut hasher);
        u128::from(hasher.finish())
    };
    (half(0) << 64) | half(1)
}

/// Whether the batches differ at most in their producer and leader epoch.
fn is_verbatim(a: &Batch, b: &Batch) -> bool {
    let fields = |header: &BatchHeader| {
        let times = (header.base_timestamp, header.max_timestamp);
        (header.base_offset, header.count, header.attributes, times)
    };
    fields(&a.header) == fields(&b.header)
        && a.bytes[BatchHeader::SIZE..] == b.bytes[BatchHeader::SIZE..]
}

fn batch_kind_difference(a: &Batch, b: &Batch) -> Found {
    let kind = |header: &BatchHeader| (header.is_transactional(), header.is_control());
    let what = "the record is transactional, or a marker, on one side only";
    (kind(&a.header) != kind(&b.header)).then(|| (a.header.base_offset, what.to_owned()))
}

fn first_difference(originals: &[Record], copies: &[Record]) -> Found {
    const MISSING: &str = "the record is missing at the target";
    const EXTRA: &str = "the target has a record that the source lacks";
    let differences = (0..originals.len().max(copies.len())).find_map(|at| {
        match (originals.get(at), copies.get(at)) {
            (Some(a), Some(b)) => match a.offset.cmp(&b.offset) {
                Ordering::Less => Some((a.offset, MISSING)),
                Ordering::Greater => Some((b.offset, EXTRA)),
                Ordering::Equal if a.key != b.key => Some((a.offset, "the keys differ")),
                Ordering::Equal if a.value != b.value => Some((a.offset, "the values differ")),
                Ordering::Equal if a.headers != b.headers => Some((a.offset, "the headers differ")),
                Ordering::Equal => {
                    (a.timestamp != b.timestamp).then_some((a.offset, "the timestamps differ"))
                }
            },
            (Some(a), None) => Some((a.offset, MISSING)),
            (None, b) => b.map(|b| (b.offset, EXTRA)),
        }
    });
    differences.map(|(offset, what)| (offset, what.to_owned()))
}
