//! Kafka's producer snapshot file, `%020d.snapshot`. The number is the offset at which the snapshot was taken.
//!
//! ```text
//! version i16 = 1 | crc32c u32 of what follows | count i32 |
//!   per entry: producer id i64, epoch i16, last sequence i32, last offset i64, offset delta i32,
//!   timestamp i64, coordinator epoch i32, first offset of the open transaction i64
//! ```
//!
//! A producer has one entry for each of its last five batches, oldest first. Kafka writes only the last batch. A reader
//! that expects Kafka's layout keeps each producer's last entry, so it reads this file correctly.
//!
//! Producer expiry uses the write time, which is when this node last saw the producer write. Kafka's layout has no
//! field for the write time. If the write time differs from the producer's last timestamp by more than
//! [`SEEN_TOLERANCE_MS`], the producer gets an extra entry before its other entries. The extra entry has the producer
//! id, the write time as its timestamp, and -1 in every other field. A reader that expects Kafka's layout overwrites
//! the extra entry with the next entry.
//!
//! Release 0.1.0 writes no extra entries. If a file has no extra entry, the file's own write time is therefore used for
//! every producer. To prevent this fallback, a new file always has an extra entry for its first producer, unless all
//! producers have just written.
//!
//! If a log has aborted or unreplicated transactions, the file ends with this section, which the checksum also covers:
//!
//! ```text
//! version i16 = 1 | unverified u8 |
//! count i32 | per unreplicated transaction: first offset i64, marker offset i64 |
//! count i32 | per transaction index: segment base i64, entries u32, last offset i64, crc32c u32
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf, BufMut};
use chronik_types::{Offset, ProducerEpoch, ProducerId, Sequence};

use super::{BATCHES_MAX, BatchMark, Ended, Producer, Producers};
use crate::batch::checksum;
use crate::transactions::IndexDigest;

const VERSION: i16 = 1;
const ENTRIES_AT: usize = 6;
const ENTRY_BYTES: usize = 46;
const SEEN_TOLERANCE_MS: i64 = 5000;
const NO_EPOCH: i16 = -1;
const TRANSACTIONS_VERSION: i16 = 1;

/// What a snapshot file holds.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Snapshot {
    pub(crate) producers: Producers,
    /// The digests of the transaction indexes up to the snapshot's offset, keyed by segment base offset.
    pub(crate) indexes: BTreeMap<Offset, IndexDigest>,
    /// Whether the transactions were derived from a log with corrupt batches.
    pub(crate) is_unverified: bool,
    /// Whether the file stores the times at which its producers last wrote.
    pub(crate) has_times: bool,
}

/// A file that is not a snapshot of version 1, or whose checksum does not match.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct InvalidSnapshot;

/// The name of the snapshot taken at `offset`.
pub(crate) fn file_name(offset: Offset) -> String {
    format!("{:020}.snapshot", offset.get())
}

/// Returns a lower bound of the snapshot file's size, without encoding the snapshot.
pub(crate) fn encoded_bytes_min(producers: &Producers) -> u64 {
    (producers.snapshot_entries * ENTRY_BYTES) as u64
}

impl Producer {
    /// The number of this producer's entries in a snapshot.
    pub(super) fn snapshot_entries(&self) -> usize {
        self.batches.len().max(1) + usize::from(self.needs_time_entry())
    }

    fn needs_time_entry(&self) -> bool {
        self.seen.abs_diff(self.last_timestamp) > SEEN_TOLERANCE_MS.unsigned_abs()
    }
}

/// Encodes a snapshot file.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    reason = "memory bounds it"
)]
pub(crate) fn encode(
    producers: &Producers,
    indexes: &BTreeMap<Offset, IndexDigest>,
    is_unverified: bool,
    now: i64,
) -> Vec<u8> {
    let mut out = Vec::with_capacity(ENTRIES_AT + 4 + producers.snapshot_entries * ENTRY_BYTES);
    out.put_i16(VERSION);
    // The checksum and the count, which are filled in below.
    out.put_u64(0);
    let is_idle = |known: &Producer| known.seen < now.saturating_sub(SEEN_TOLERANCE_MS);
    let mut needs_time = producers.by_id.values().any(|known| is_idle(known));
    for (id, known) in &producers.by_id {
        encode_producer(&mut out, *id, known, std::mem::take(&mut needs_time));
    }
    let count = ((out.len() - ENTRIES_AT - 4) / ENTRY_BYTES) as i32;
    out[ENTRIES_AT..ENTRIES_AT + 4].copy_from_slice(&count.to_be_bytes());
    let unreplicated = producers.unstable.unreplicated();
    if is_unverified || !unreplicated.is_empty() || !indexes.is_empty() {
        out.put_i16(TRANSACTIONS_VERSION);
        out.put_u8(is_unverified.into());
        out.put_i32(unreplicated.len() as i32);
        for ended in unreplicated {
            out.put_i64(ended.first_offset.get());
            out.put_i64(ended.marker_offset.get());
        }
        out.put_i32(indexes.len() as i32);
        for (base, digest) in indexes {
            out.put_i64(base.get());
            out.put_u32(digest.entries);
            out.put_i64(digest.last_offset.get());
            out.put_u32(digest.crc);
        }
    }
    let crc = checksum(&out[ENTRIES_AT..]);
    out[2..ENTRIES_AT].copy_from_slice(&crc.to_be_bytes());
    out
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "a batch spans less than 2^31 offsets"
)]
fn encode_producer(out: &mut Vec<u8>, id: ProducerId, known: &Producer, needs_time: bool) {
    if needs_time || known.needs_time_entry() {
        out.put_i64(id.get());
        out.put_i16(NO_EPOCH);
        // Last sequence, last offset and offset delta.
        out.put_bytes(0xff, 16);
        out.put_i64(known.seen);
        // Coordinator epoch and first offset of the open transaction.
        out.put_bytes(0xff, 12);
    }
    let older = known
        .batches
        .iter()
        .take(known.batches.len().saturating_sub(1));
    let older = older.map(|mark| (Some(mark), mark.timestamp));
    for (mark, timestamp) in older.chain([(known.batches.back(), known.last_timestamp)]) {
        out.put_i64(id.get());
        out.put_i16(known.epoch.get());
        out.put_i32(mark.map_or(-1, |mark| mark.last_sequence.get()));
        out.put_i64(mark.map_or(-1, |mark| mark.last_offset.get()));
        out.put_i32(mark.map_or(0, |mark| {
            (mark.last_offset.get() - mark.base_offset.get()) as i32
        }));
        out.put_i64(timestamp);
        out.put_i32(known.coordinator_epoch);
        out.put_i64(known.txn_first_offset.map_or(-1, Offset::get));
    }
}

/// Decodes a snapshot file.
pub(crate) fn decode(bytes: &[u8]) -> Result<Snapshot, InvalidSnapshot> {
    let mut input = bytes;
    if input.len() < ENTRIES_AT + 4 || input.get_i16() != VERSION {
        return Err(InvalidSnapshot);
    }
    if input.get_u32() != checksum(&bytes[ENTRIES_AT..]) {
        return Err(InvalidSnapshot);
    }
    let mut producers = Producers::default();
    let mut seen_entry = None;
    let mut previous_id = None;
    for _ in 0..read_count(&mut input, ENTRY_BYTES)? {
        let id = ProducerId::new(input.get_i64());
        let epoch = ProducerEpoch::new(input.get_i16());
        let last_sequence = input.get_i32();
        let last_offset = input.get_i64();
        let offset_delta = input.get_i32();
        let last_timestamp = input.get_i64();
        let coordinator_epoch = input.get_i32();
        let txn_first_offset = input.get_i64();
        if (epoch.get(), last_offset, offset_delta) == (NO_EPOCH, -1, -1) {
            seen_entry = Some((id, last_timestamp));
            continue;
        }
        let seen = match seen_entry {
            Some((of, seen)) if of == id => seen,
            // This producer has no extra entry, so its last write time was within `SEEN_TOLERANCE_MS` of its last
            // timestamp. Assume the latest possible time, so that the producer never expires early. The next snapshot
            // preserves this estimate.
            _ => last_timestamp.saturating_add(SEEN_TOLERANCE_MS),
        };
        let is_repeated = previous_id.replace(id) == Some(id);
        let older = is_repeated.then(|| producers.get_mut(id)).flatten();
        let older = older.filter(|older| older.epoch == epoch);
        let batches = older.map(|older| std::mem::take(&mut older.batches));
        let mut batches = batches.unwrap_or_default();
        if batches.len() == BATCHES_MAX {
            batches.pop_front();
        }
        if last_sequence >= 0 && last_offset >= 0 {
            batches.reserve_exact(1);
            batches.push_back(BatchMark {
                first_sequence: Sequence::new(minus(last_sequence, offset_delta)),
                last_sequence: Sequence::new(last_sequence),
                base_offset: Offset::new(last_offset - i64::from(offset_delta)),
                last_offset: Offset::new(last_offset),
                timestamp: last_timestamp,
            });
        }
        producers.by_id.insert(
            id,
            Arc::new(Producer {
                epoch,
                batches,
                last_timestamp,
                seen,
                coordinator_epoch,
                txn_first_offset: (txn_first_offset >= 0).then(|| Offset::new(txn_first_offset)),
                last_marker: 0,
                guards_from: 0,
                last_marker_offset: None,
            }),
        );
    }
    producers.count_snapshot_entries();
    for (id, known) in &producers.by_id {
        if let Some(first_offset) = known.txn_first_offset {
            producers.unstable.begin(*id, first_offset);
        }
    }
    let mut snapshot = Snapshot {
        producers,
        has_times: seen_entry.is_some(),
        ..Snapshot::default()
    };
    if !input.is_empty() {
        decode_transactions(input, &mut snapshot)?;
    }
    Ok(snapshot)
}

fn decode_transactions(mut input: &[u8], snapshot: &mut Snapshot) -> Result<(), InvalidSnapshot> {
    if input.len() < 3 || input.get_i16() != TRANSACTIONS_VERSION {
        return Err(InvalidSnapshot);
    }
    snapshot.is_unverified = input.get_u8() != 0;
    for _ in 0..read_count(&mut input, 16)? {
        snapshot.producers.unstable.add_unreplicated(Ended {
            first_offset: Offset::new(input.get_i64()),
            marker_offset: Offset::new(input.get_i64()),
        });
    }
    for _ in 0..read_count(&mut input, 24)? {
        let base = Offset::new(input.get_i64());
        let digest = IndexDigest {
            entries: input.get_u32(),
            last_offset: Offset::new(input.get_i64()),
            crc: input.get_u32(),
        };
        snapshot.indexes.insert(base, digest);
    }
    input.is_empty().then_some(()).ok_or(InvalidSnapshot)
}

/// Reads the length of an array, and checks that the input is long enough for that many items.
fn read_count(input: &mut &[u8], item_bytes: usize) -> Result<usize, InvalidSnapshot> {
    let count = input
        .try_get_i32()
        .ok()
        .and_then(|n| usize::try_from(n).ok());
    let fitting = count.filter(|count| *count <= input.len() / item_bytes);
    fitting.ok_or(InvalidSnapshot)
}

/// Subtracts `delta` from the sequence number `last`. The result wraps around instead of becoming negative.
fn minus(last: i32, delta: i32) -> i32 {
    if last >= delta {
        last - delta
    } else {
        i32::MAX - (delta - last) + 1
    }
}

/// Whether an invalid snapshot file looks as if a power cut had interrupted its write. Such a file ends at a sector
/// boundary, or has a sector of zeros. Used after [`decode`] has rejected the file.
pub(crate) fn is_torn(bytes: &[u8]) -> bool {
    const SECTOR_BYTES: usize = 512;
    bytes.len().is_multiple_of(SECTOR_BYTES)
        || bytes
            .chunks(SECTOR_BYTES)
            .any(|sector| sector.iter().all(|byte| *byte == 0))
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;
    use crate::producers::tests::header;

    #[test]
    fn a_snapshot_reads_back_and_a_changed_byte_is_noticed() {
        let mut producers = Producers::default();
        producers.by_id.insert(
            ProducerId::new(7),
            Arc::new(Producer {
                epoch: ProducerEpoch::new(2),
                batches: VecDeque::from([BatchMark {
                    first_sequence: Sequence::new(i32::MAX),
                    last_sequence: Sequence::new(1),
                    base_offset: Offset::new(10),
                    last_offset: Offset::new(12),
                    timestamp: 44,
                }]),
                last_timestamp: 44,
                seen: 44 + SEEN_TOLERANCE_MS,
                coordinator_epoch: 3,
                txn_first_offset: Some(Offset::new(10)),
                last_marker: 0,
                guards_from: 0,
                last_marker_offset: None,
            }),
        );
        producers
            .unstable
            .begin(ProducerId::new(7), Offset::new(10));
        producers.count_snapshot_entries();
        let bytes = encode(&producers, &BTreeMap::new(), false, 0);
        assert_eq!(bytes.len(), 10 + 46);
        assert_eq!(decode(&bytes).unwrap().producers, producers);
        producers.unstable.add_unreplicated(Ended {
            first_offset: Offset::new(3),
            marker_offset: Offset::new(9),
        });
        let digest = IndexDigest {
            entries: 1,
            last_offset: Offset::new(9),
            crc: 77,
        };
        let snapshot = Snapshot {
            producers,
            indexes: [(Offset::new(2), digest)].into(),
            is_unverified: true,
            has_times: false,
        };
        let bytes = encode(&snapshot.producers, &snapshot.indexes, true, 0);
        assert_eq!(decode(&bytes), Ok(snapshot));
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x10;
            assert_eq!(decode(&damaged), Err(InvalidSnapshot), "byte {at}");
        }
    }

    #[test]
    fn the_last_write_time_is_stored_in_an_entry_before_the_batch_entries() {
        let mut producers = Producers::default();
        producers.note(&header(2, 0, 1, 0), None, 1_000_000);
        let bytes = encode(&producers, &BTreeMap::new(), false, 0);
        let mut expected = 9_i64.to_be_bytes().to_vec();
        expected.extend([0xff; 18]);
        expected.extend(1_000_000_i64.to_be_bytes());
        expected.extend([0xff; 12]);
        assert_eq!(bytes[ENTRIES_AT..][..4], 2_i32.to_be_bytes());
        assert_eq!(bytes[ENTRIES_AT + 4..][..ENTRY_BYTES], expected);
        assert_eq!(decode(&bytes).unwrap().producers.by_id, producers.by_id);
    }
}
