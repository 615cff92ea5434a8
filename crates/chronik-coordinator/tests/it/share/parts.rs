//! The changes and the failed jobs that are stored beside a snapshot.

use chronik_protocol::{FailedPage, Failure};

use super::*;

fn page(name: i64) -> FailedPage {
    let failure = Failure {
        count: 3,
        at_seconds: 1_800_000_000,
        is_rejected: true,
        reason: None,
        is_retrying: false,
        needs_letter: true,
    };
    FailedPage::of(name, &[(name + 1..name + 3, failure)])
}

/// A window in which every tenth record waits, and all others below `end` are finished.
fn scattered(loaded: &ShareSnapshot, sequence: i32, end: i64) -> ShareSnapshot {
    let ranges = (10..end).step_by(10).map(|waiting| StoredRange {
        first: waiting + 1,
        last: waiting + 9,
        state: StoredState::Archived,
        count: 0,
    });
    ShareSnapshot {
        sequence,
        ranges: ranges.collect(),
        failed: Vec::new(),
        ..loaded.clone()
    }
}

#[test]
fn a_write_beside_1500_waiting_records_costs_less_than_twice_one_without() {
    let bytes = |end: i64| {
        let (bench, loaded) = &mut loaded(Settings::default());
        let before = bench.log_as_hex().len();
        let mut snapshot = scattered(loaded, 0, end);
        for sequence in 1..=300 {
            snapshot.sequence = sequence;
            match snapshot
                .ranges
                .get_mut(usize::try_from(sequence).unwrap() * 4)
            {
                Some(range) => range.first -= 1,
                None => snapshot.start = snapshot.start.next(),
            }
            operate(bench, 0, ShareOperation::Write(snapshot.clone())).unwrap();
        }
        let bytes = bench.log_as_hex().len() - before;
        bench.restart_compacted();
        let reloaded = load(bench, 0, 3).unwrap();
        assert_eq!(
            (reloaded.start, reloaded.finished()),
            (snapshot.start, snapshot.finished())
        );
        bytes
    };
    let beside = bytes(15_010);
    let alone = bytes(0);
    assert!(beside < 2 * alone, "{beside} and {alone}");
}

/// The sample file pins the stored format, so every later release must be able to load it.
#[test]
fn changes_and_failed_jobs_survive_compaction_and_a_reset_keeps_the_jobs() {
    let (written, loaded) = &mut loaded(Settings::default());
    for (sequence, end, name) in [(1, 80, 0), (2, 100, 4)] {
        let snapshot = ShareSnapshot {
            failed: vec![page(name)],
            ..scattered(loaded, sequence, end)
        };
        operate(written, 0, ShareOperation::Write(snapshot)).unwrap();
    }
    let sample = expect_file!["records-level-28.txt"];
    sample.assert_eq(&written.log_as_hex());
    let bench = &mut start(Settings::default()).load_hex(&sample.data());
    bench.set_cluster([4, 0, 0], Duration::ZERO);
    for _compacted in [false, true] {
        let found = load(bench, 0, 3).unwrap();
        assert_eq!(
            (found.ranges, found.failed),
            (scattered(loaded, 0, 100).ranges, vec![page(0), page(4)])
        );
        bench.restart_compacted();
    }
    beat(bench, "a", -1);
    reset(bench, 0, 50).unwrap();
    bench.restart_compacted();
    let found = load(bench, 0, 3).unwrap();
    assert_eq!(
        (found.start.get(), found.ranges, found.failed.len()),
        (50, Vec::new(), 2)
    );
}

#[test]
fn failed_jobs_that_fill_several_batches_are_deleted_by_repeated_requests() {
    let (bench, loaded) = &mut loaded(Settings {
        batch_bytes_max: 4000,
        ..Settings::default()
    });
    for sequence in 1..=200 {
        let snapshot = ShareSnapshot {
            failed: vec![page(i64::from(sequence) * 4)],
            ..scattered(loaded, sequence, 80)
        };
        operate(bench, 0, ShareOperation::Write(snapshot)).unwrap();
    }
    beat(bench, "a", -1);
    let mut requests = 1;
    while admin(bench, ShareRequest::Delete(vec![topic_id(0)]))
        == Err(ErrorCode::CoordinatorLoadInProgress)
    {
        requests += 1;
    }
    assert!((3..10).contains(&requests), "{requests}");
    bench.restart_compacted();
    join(bench, "a");
    let found = load(bench, 0, 3).unwrap();
    assert_eq!((found.ranges, found.failed), (Vec::new(), Vec::new()));
}
