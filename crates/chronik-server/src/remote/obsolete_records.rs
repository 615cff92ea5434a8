//! Compacts batches from the store before they are used to repair a log. This is needed if the log has been compacted
//! further than its copy in the store.
//!
//! Upholds invariant I11: deleted and aborted records must not reappear, even if the log has already removed their
//! tombstones or abort markers. The store still has those tombstones and markers, so its later batches show which
//! records are obsolete.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use chronik_protocol::{
    BatchError, BatchHeader, BatchIter, CodecLimits, StoredRecord, for_each_record,
    is_abort_marker, retain, without_records,
};

/// Tracks which records in a set of batches are aborted or superseded, based on the batches passed to
/// [`Self::observe`].
pub(super) struct ObsoleteRecords {
    batches: Bytes,
    /// For each key in the batches, the offset of its newest committed record.
    newest: BTreeMap<Vec<u8>, i64>,
    /// The open transactions, by producer id.
    open: BTreeMap<i64, Transaction>,
    /// The base offsets of the aborted batches.
    aborted: BTreeSet<i64>,
    end: i64,
}

#[derive(Default)]
struct Transaction {
    base_offsets: Vec<i64>,
    newest: BTreeMap<Vec<u8>, i64>,
}

fn split(batches: &Bytes) -> impl Iterator<Item = (BatchHeader, Bytes)> {
    let headers = BatchIter::new(batches).map_while(Result::ok);
    headers.map(|(at, header)| (header, batches.slice(at..at + header.size())))
}

impl ObsoleteRecords {
    pub(super) fn among(batches: Bytes) -> Result<Self, BatchError> {
        let mut newest = BTreeMap::new();
        let mut end = 0;
        for (header, batch) in split(&batches).filter(|(header, _)| !header.is_control()) {
            for_each_record(&batch, CodecLimits::NONE, |record| {
                newest.extend(record.key.map(|key| (key.to_vec(), -1)))
            })?;
            end = header.next_offset();
        }
        Ok(Self {
            batches,
            newest,
            open: BTreeMap::new(),
            aborted: BTreeSet::new(),
            end,
        })
    }

    /// Processes the next batches of the log. Batches must be passed in offset order, starting with the batches that
    /// are to be compacted.
    pub(super) fn observe(&mut self, batches: &Bytes) -> Result<(), BatchError> {
        for (header, batch) in split(batches) {
            let mut own = Transaction::default();
            if header.is_control() {
                own = self.open.remove(&header.producer_id).unwrap_or_default();
                if is_abort_marker(&batch) {
                    self.aborted.extend(own.base_offsets);
                    continue;
                }
            } else {
                let transaction = if header.is_transactional() {
                    self.open.entry(header.producer_id).or_default()
                } else {
                    &mut own
                };
                transaction
                    .base_offsets
                    .extend((header.base_offset < self.end).then_some(header.base_offset));
                for_each_record(&batch, CodecLimits::NONE, |record| {
                    let key = record.key.filter(|key| self.newest.contains_key(*key));
                    transaction
                        .newest
                        .extend(key.map(|key| (key.to_vec(), record.offset)));
                })?;
            }
            for (key, offset) in own.newest {
                self.newest
                    .entry(key)
                    .and_modify(|newest| *newest = offset.max(*newest));
            }
        }
        Ok(())
    }

    /// Returns the batches without the obsolete records. A batch that loses all its records remains as an empty batch.
    pub(super) fn remove(&self) -> Result<Bytes, BatchError> {
        let mut compacted = Vec::new();
        for (header, batch) in split(&self.batches) {
            let is_current = |record: StoredRecord<'_>| {
                !self.aborted.contains(&header.base_offset)
                    && record
                        .key
                        .and_then(|key| self.newest.get(key))
                        .is_none_or(|newest| *newest <= record.offset)
            };
            let mut is_unchanged = true;
            if !header.is_control() {
                for_each_record(&batch, CodecLimits::NONE, |record| {
                    is_unchanged &= is_current(record)
                })?;
            }
            let kept = if is_unchanged {
                Some(batch.clone())
            } else {
                retain(&batch, None, CodecLimits::NONE, is_current)?
            };
            compacted.extend(kept.map_or_else(|| without_records(&batch), Ok)?);
        }
        Ok(compacted.into())
    }
}

#[cfg(test)]
mod tests {
    use chronik_protocol::{
        BatchBuilder, Codec, ProducerStamp, RecordIter, marker_batch, rewrite_base_offset_and_epoch,
    };
    use chronik_types::{
        ProducerEpoch, ProducerId, Timestamp, TransactionMarker, TransactionResult,
        TransactionVersion,
    };

    use super::*;

    /// Builds one batch per word. `commit` and `abort` are markers. In any other word each letter is a record's key,
    /// and a leading `+` makes the batch transactional.
    fn batches(first_offset: i64, words: &str) -> Bytes {
        let mut all = Vec::new();
        let mut offset = first_offset;
        for word in words.split(' ') {
            let marker = |result| TransactionMarker {
                producer_id: ProducerId::new(7),
                producer_epoch: ProducerEpoch::new(0),
                coordinator_epoch: 0,
                result,
                version: TransactionVersion::V2,
                decided_at: None,
            };
            let batch = match word {
                "commit" => marker_batch(
                    &marker(TransactionResult::Commit),
                    Timestamp::from_millis(0),
                ),
                "abort" => {
                    marker_batch(&marker(TransactionResult::Abort), Timestamp::from_millis(0))
                }
                _ => {
                    let mut builder = BatchBuilder::new(Codec::Zstd);
                    if word.starts_with('+') {
                        builder = builder
                            .producer(ProducerStamp {
                                producer_id: 7,
                                producer_epoch: 0,
                                base_sequence: 0,
                            })
                            .transactional();
                    }
                    for key in word.trim_start_matches('+').bytes() {
                        builder.push(0, Some(&[key]), None, &[]).unwrap();
                    }
                    builder.build().unwrap()
                }
            };
            let mut batch = batch.to_vec();
            rewrite_base_offset_and_epoch(&mut batch, offset, 0);
            offset = BatchHeader::parse(&batch).unwrap().next_offset();
            all.extend(batch);
        }
        all.into()
    }

    #[test]
    fn only_aborted_and_superseded_records_are_removed() {
        let piece = batches(0, "abcd e +f");
        let mut obsolete = ObsoleteRecords::among(piece.clone()).unwrap();
        for read in [piece, batches(6, "+b abort ae +c commit +d")] {
            obsolete.observe(&read).unwrap();
        }
        let compacted = obsolete.remove().unwrap();
        let offsets = |(_, batch)| {
            Vec::from_iter(
                RecordIter::new(&batch, 1 << 20)
                    .unwrap()
                    .map(|record| record.unwrap().offset),
            )
        };
        assert_eq!(
            Vec::from_iter(split(&compacted).map(offsets)),
            [vec![1, 3], vec![], vec![]]
        );
    }
}
