//! Tests what the cursor imports, skips and rejects.

use chronik_protocol::{BatchBuilder, Codec};

use super::*;

const NOW: Instant = Instant::from_nanos(0);

fn batch(base: i64, values: &[&str]) -> Bytes {
    let mut builder = BatchBuilder::new(Codec::None).base_offset(base);
    for value in values {
        builder.push(7, None, Some(value.as_bytes()), &[]).unwrap();
    }
    builder.build().unwrap()
}

fn located(source: (i64, i64), target: (i64, i64), tail: Option<&Bytes>) -> Result<Cursor, String> {
    let mut cursor = Cursor::default();
    cursor.locate(Position {
        source_start: source.0,
        source_end: source.1,
        target: Imported {
            start: target.0,
            end: target.1,
        },
        tail: tail.map(|tail| Fingerprint::of(&BatchHeader::parse(tail).unwrap(), tail)),
    })?;
    Ok(cursor)
}

fn fetched(batches: &[&[u8]], log_start: i64, high_watermark: i64) -> Fetched {
    Fetched {
        records: batches.concat().into(),
        log_start,
        high_watermark,
        may_end_empty: false,
    }
}

fn import(expected_end: i64, log_start: i64, batches: &Bytes) -> Option<Import> {
    Some(Import {
        expected_end,
        log_start,
        batches: batches.clone(),
    })
}

#[test]
fn a_resumed_copy_compares_its_last_batch_and_drops_a_partial_one() {
    let tail = batch(3, &["a", "b"]);
    let next = batch(5, &["c"]);
    let cut = batch(6, &["d"]);
    let mut cursor = located((0, 7), (0, 5), Some(&tail)).unwrap();
    assert_eq!((cursor.fetch_offset(), cursor.lag()), (4, 2));
    let response = fetched(&[&tail, &next, &cut[..40]], 1, 7);
    let step = cursor.on_fetched(NOW, &response).unwrap();
    assert_eq!(step.import, import(5, 1, &next));
    assert_eq!(cursor.fetch_offset(), 6);
    cursor.on_imported(Imported { start: 1, end: 6 });
    assert!(cursor.has_reached(6) && !cursor.has_reached(7));
}

#[test]
fn a_diverged_source_log_stops_the_partition_before_anything_changes() {
    let tail = batch(3, &["a", "b"]);
    let shorter = located((0, 4), (0, 5), Some(&tail)).unwrap_err();
    assert!(shorter.contains("ends at offset 4, and the copy at 5"));
    for other in [
        batch(3, &["a", "x"]),
        batch(4, &["b"]),
        batch(3, &["a", "b", "c"]),
    ] {
        let mut cursor = located((2, 9), (0, 5), Some(&tail)).unwrap();
        assert!(!cursor.has_reached(5));
        // The target's log start offset is not advanced until a response contains the last copied batch for comparison.
        let waiting = cursor.on_fetched(NOW, &fetched(&[], 2, 9));
        assert_eq!(waiting, Ok(Step::default()));
        let refused = cursor.on_fetched(NOW, &fetched(&[&other], 2, 9));
        assert!(refused.unwrap_err().contains("other records at offset 4"));
    }
}

#[test]
fn retention_that_overtakes_the_copy_is_reported_once_but_a_trimmed_topic_is_not() {
    let tail = batch(4, &["a"]);
    let first = batch(19, &["b", "c"]);
    let response = fetched(&[&first], 20, 21);
    let mut cursor = located((20, 21), (0, 5), Some(&tail)).unwrap();
    assert_eq!(cursor.fetch_offset(), 20);
    let step = cursor.on_fetched(NOW, &response).unwrap();
    assert_eq!(step.import, import(5, 20, &first));
    assert_eq!(step.skipped, Some(5..20));
    // The import failed, so the cursor is located again at the target's old offsets.
    let again = Position {
        source_start: 20,
        source_end: 21,
        target: Imported { start: 0, end: 5 },
        tail: None,
    };
    cursor.locate(again).unwrap();
    assert_eq!(cursor.on_fetched(NOW, &response).unwrap().skipped, None);

    let mut new = located((20, 21), (0, 0), None).unwrap();
    let step = new.on_fetched(NOW, &response).unwrap();
    assert_eq!((step.import, step.skipped), (import(0, 20, &first), None));
}

#[test]
fn an_empty_partition_gets_its_offset_and_a_full_response_skips_nothing() {
    let mut cursor = located((1000, 1000), (0, 0), None).unwrap();
    let step = cursor.on_fetched(NOW, &fetched(&[], 1000, 1000)).unwrap();
    assert_eq!(step.import, import(0, 1000, &empty_batch(999)));
    let idle = cursor.on_fetched(NOW, &fetched(&[], 1000, 1000));
    assert_eq!(idle, Ok(Step::default()));

    let mut cursor = located((1000, 1005), (0, 0), None).unwrap();
    for seconds in [0, 60] {
        let now = NOW + Duration::from_secs(seconds);
        let step = cursor.on_fetched(now, &fetched(&[], 1000, 1005));
        assert_eq!(step, Ok(Step::default()));
    }
}

#[test]
fn a_compacted_log_that_ends_without_batches_is_skipped_after_a_wait() {
    let mut cursor = located((0, 9), (0, 0), None).unwrap();
    let empty = Fetched {
        may_end_empty: true,
        ..fetched(&[], 0, 9)
    };
    assert_eq!(cursor.on_fetched(NOW, &empty), Ok(Step::default()));
    let step = cursor.on_fetched(NOW + EMPTY_END_WAIT, &empty).unwrap();
    assert_eq!(step.import, import(0, 0, &empty_batch(8)));
}

#[test]
fn an_old_message_format_stops_the_partition() {
    let mut old = batch(0, &["a"]).to_vec();
    old[16] = 1;
    let mut cursor = located((0, 1), (0, 0), None).unwrap();
    let refused = cursor.on_fetched(NOW, &fetched(&[&old], 0, 1));
    assert!(refused.unwrap_err().contains("message format 1"));
}

#[test]
fn a_batch_that_ends_before_it_begins_stops_the_partition() {
    const LAST_OFFSET_DELTA_AT: usize = 23;
    let mut batch = empty_batch(0).to_vec();
    batch[LAST_OFFSET_DELTA_AT..][..4].copy_from_slice(&(-5_i32).to_be_bytes());
    let fetched = Fetched {
        records: batch.into(),
        log_start: 0,
        high_watermark: 1,
        may_end_empty: false,
    };
    let error = Cursor::default()
        .on_fetched(Instant::default(), &fetched)
        .unwrap_err();
    assert!(error.contains("last offset is below its first"), "{error}");
}
