//! Tests the aborted transactions in a response when footers have duplicate entries or markers are missing.

use chronik_protocol::{
    BatchBuilder, Codec, ProducerStamp, marker_batch, rewrite_base_offset_and_epoch,
};
use chronik_types::{
    ProducerEpoch, Timestamp, TransactionMarker, TransactionResult, TransactionVersion,
};

use super::*;

pub(crate) fn aborted(producer: i64, first: i64, last: i64) -> Aborted {
    Aborted {
        first_offset: Offset::new(first),
        last_offset: Offset::new(last),
        producer_id: ProducerId::new(producer),
    }
}

/// Builds one batch per word, starting at offset `base`: `1` is a record of producer 1, `1a` its abort marker and `1c`
/// its commit marker.
pub(crate) fn batches(base: i64, words: &str) -> Bytes {
    let mut all = Vec::new();
    for (offset, word) in (base..).zip(words.split(' ')) {
        let producer_id = word[..1].parse().unwrap();
        let marker = |result| TransactionMarker {
            producer_id: ProducerId::new(producer_id),
            producer_epoch: ProducerEpoch::new(0),
            coordinator_epoch: 0,
            result,
            version: TransactionVersion::V1,
            decided_at: None,
        };
        let batch = match &word[1..] {
            "a" => marker_batch(&marker(TransactionResult::Abort), Timestamp::default()),
            "c" => marker_batch(&marker(TransactionResult::Commit), Timestamp::default()),
            _ => {
                let stamp = ProducerStamp {
                    producer_id,
                    producer_epoch: 0,
                    base_sequence: 0,
                };
                let mut builder = BatchBuilder::new(Codec::None)
                    .producer(stamp)
                    .transactional();
                builder.push(0, None, Some(b"x"), &[]).unwrap();
                builder.build().unwrap()
            }
        };
        let at = all.len();
        all.extend_from_slice(&batch);
        rewrite_base_offset_and_epoch(&mut all[at..], offset, 0);
    }
    all.into()
}

/// Returns the number of batches in the response, and its list of aborted transactions.
fn respond(footer: &[Aborted], base: i64, words: &str) -> (usize, Vec<Aborted>) {
    let mut batches = batches(base, words);
    let listed = AbortedSet::new(footer.to_vec()).list_for(&mut batches);
    (BatchIter::new(&batches).count(), listed)
}

#[test]
fn an_abort_that_two_leaders_recorded_with_different_first_offsets_is_listed_once() {
    let footer = [aborted(1, 0, 3), aborted(1, 2, 3), aborted(1, 7, 8)];
    assert_eq!(
        respond(&footer, 0, "1 2 1 1a 2c 1 1c 1 1a"),
        (9, vec![aborted(1, 0, 3), aborted(1, 7, 8)])
    );
    assert_eq!(respond(&footer, 2, "1 1a"), (2, vec![aborted(1, 2, 3)]));
    assert_eq!(respond(&footer, 3, "1a 2c 1 1c"), (4, vec![]));
}

#[test]
fn a_response_ends_before_the_batch_that_a_missing_marker_would_hide() {
    let footer = [aborted(1, 0, 2)];
    assert_eq!(
        respond(&footer, 0, "1 2 1c 2c 1 1c"),
        (4, vec![aborted(1, 0, 2)])
    );
    assert_eq!(respond(&footer, 4, "1 1c"), (2, vec![]));
}

#[test]
fn only_the_entries_of_one_transaction_are_joined() {
    let entries = [
        aborted(2, 1, 9),
        aborted(1, 7, 8),
        aborted(1, 4, 6),
        aborted(1, 0, 4),
    ];
    let joined = [aborted(1, 0, 6), aborted(1, 7, 8), aborted(2, 1, 9)];
    let set = AbortedSet::new(entries.to_vec());
    assert_eq!(set.entries(), joined);
    let found = [5, 6, 7, 8].map(|offset| set.find(ProducerId::new(1), Offset::new(offset)));
    assert_eq!(found, [Some(joined[0]), None, Some(joined[1]), None]);
}
