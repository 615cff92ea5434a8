//! Tests what a leader publishes after retention, compaction and a loss of records.

use super::*;

const NOW: Timestamp = Timestamp::from_millis(9);

fn chunk(base: i64, end: i64, epoch: i32) -> Entry {
    Entry {
        arrived: None,
        base: Offset::new(base),
        end: Offset::new(end),
        bytes: 100_000,
        footer_bytes: 1,
        max_timestamp: Timestamp::from_millis(end),
        last_epoch: LeaderEpoch::new(epoch),
        suffix: 0,
    }
}

fn log(start: i64, end: i64) -> LogView {
    LogView {
        start: Offset::new(start),
        end: Offset::new(end),
        bytes: 1 << 20,
        ..LogView::default()
    }
}

fn compacted(end: i64, removal: i64) -> LogView {
    LogView {
        is_compacted: true,
        removal: Offset::new(removal),
        ..log(0, end)
    }
}

/// A published draft with offsets 0 to 10 in epoch 1, and 10 to 20 in epoch 2.
fn published(log: &LogView) -> Draft {
    let mut draft = Draft::new(log);
    for chunk in [chunk(0, 10, 1), chunk(10, 20, 2)] {
        draft.advance(&[chunk], chunk.end);
    }
    draft.on_published();
    draft
}

/// Resumes from the manifest of `published`. `epochs` lists the log's leader epochs, each with its first offset.
fn resume(log: &LogView, epochs: &[(i32, i64)]) -> Resumed {
    let epoch_at = |offset: Offset| {
        let found = epochs.iter().rfind(|(_, start)| *start <= offset.get());
        found.map(|(epoch, _)| LeaderEpoch::new(*epoch))
    };
    let stored = published(&LogView::default());
    let version = Version::after(None, 2, NOW, 7);
    Draft::resume(version, stored.manifest(), log, epoch_at, NOW)
}

#[test]
fn a_leader_with_the_last_batch_continues_and_writes_nothing_while_idle() {
    let Resumed::Continued(mut draft) = resume(&log(0, 20), &[(1, 0), (2, 10), (3, 20)]) else {
        panic!();
    };
    draft.follow(&log(0, 20));
    assert_eq!(
        (draft.position().get(), draft.prepare_publication(NOW)),
        (20, None)
    );
    assert_eq!(Draft::new(&log(0, 0)).prepare_publication(NOW), None);
}

#[test]
fn a_shorter_log_leaves_the_manifest_alone_until_it_has_other_records() {
    assert_eq!(resume(&log(0, 0), &[(3, 0)]), Resumed::Shorter);
    let epochs = [(1, 0), (2, 10), (3, 15)];
    assert_eq!(resume(&log(0, 15), &epochs), Resumed::Shorter);
    for (end, epochs, position) in [(16, &epochs[..], 10), (30, &epochs, 10), (30, &[(3, 0)], 0)] {
        let Resumed::Diverged(draft) = resume(&log(0, end), epochs) else {
            panic!("{end}");
        };
        assert_eq!(draft.position().get(), position);
        assert_eq!(draft.manifest().end(), draft.position());
        assert_eq!(draft.manifest().earlier[0].end.get(), 20);
    }
}

#[test]
fn only_a_compacted_log_may_lack_the_epoch_of_the_last_batch_and_none_may_have_another() {
    let epochs = [(3, 25)];
    assert!(matches!(resume(&log(0, 30), &epochs), Resumed::Diverged(_)));
    let uncleaned = compacted(30, 0);
    assert!(matches!(resume(&uncleaned, &epochs), Resumed::Diverged(_)));
    let cleaned = LogView {
        cleaned: Offset::new(25),
        ..uncleaned
    };
    assert!(matches!(resume(&cleaned, &epochs), Resumed::Continued(_)));
    // Seed 80009 of the `backup` scenario: a replica with more records of epoch 1 is elected uncleanly, and compacts.
    assert!(matches!(
        resume(&cleaned, &[(1, 0), (3, 25)]),
        Resumed::Diverged(_)
    ));
}

#[test]
fn the_manifest_follows_the_log_start_offset_even_beyond_its_own_end() {
    let mut draft = published(&log(0, 20));
    draft.follow(&log(12, 20));
    let manifest = draft.prepare_publication(NOW).unwrap();
    assert_eq!(manifest.chunks, [chunk(10, 20, 2)]);
    assert_eq!(manifest.log_start.get(), 12);
    draft.follow(&log(50, 60));
    assert_eq!(draft.position().get(), 50);
    draft.advance(&[chunk(50, 60, 2)], Offset::new(60));
}

#[test]
fn a_compacted_topic_begins_anew_when_tombstones_may_be_missing_or_its_log_has_shrunk() {
    let position = |first: LogView, later: LogView| {
        let mut draft = published(&first);
        draft.follow(&later);
        draft.position().get()
    };
    assert_eq!(position(compacted(40, 0), compacted(40, 20)), 20);
    assert_eq!(position(compacted(40, 0), compacted(40, 21)), 0);
    assert_eq!(position(compacted(40, 30), compacted(40, 30)), 20);
    let shrunk = |view| LogView { bytes: 100, ..view };
    let is_outdated = |view: LogView| published(&log(0, 40)).is_outdated(&view);
    assert!(is_outdated(shrunk(compacted(40, 0))) && !is_outdated(compacted(40, 5)));
    assert!(!is_outdated(shrunk(log(0, 40))));
    let removal = Offset::new(5);
    assert!(
        is_outdated(LogView {
            removal,
            ..log(0, 40)
        }) && !is_outdated(LogView {
            removal,
            ..log(5, 40)
        })
    );
}

#[test]
fn a_manifest_stays_small_with_many_chunks() {
    let mut draft = Draft::new(&log(0, 0));
    for base in 0..1_000 {
        draft.advance(&[chunk(base, base + 1, 1)], Offset::new(base + 1));
        if let Some(page) = draft.full_page(Sizes::default()) {
            draft.on_page_stored(page.entry(0).unwrap());
        }
    }
    let manifest = draft.manifest();
    assert_eq!((manifest.pages.len(), manifest.chunks.len()), (15, 40));
    assert_eq!(
        (manifest.end().get(), manifest.bytes()),
        (1_000, 100_000_000)
    );
}

/// Returns how many chunks are merged in a draft whose chunks have these sizes in KiB.
fn merged(sizes: &[u64]) -> Option<usize> {
    let mut draft = Draft::new(&log(0, 0));
    for (base, kib) in (0..).zip(sizes) {
        let bytes = kib << 10;
        let chunk = Entry {
            bytes,
            ..chunk(base, base + 1, 1)
        };
        draft.advance(&[chunk], chunk.end);
    }
    let run = draft.small_run(Sizes::default(), None)?;
    let merged = Page(run.clone()).entry(9).unwrap();
    let before = draft.manifest().clone();
    draft.on_merged(merged);
    let after = draft.manifest();
    assert_eq!((after.bytes(), after.end()), (before.bytes(), before.end()));
    assert_eq!(after.chunks.len() + run.len(), before.chunks.len() + 1);
    Some(run.len())
}

#[test]
fn small_chunks_are_merged_once_they_are_many_or_large_together_or_followed_by_a_large_one() {
    assert_eq!((merged(&[1; 32]), merged(&[1; 33])), (None, Some(33)));
    assert_eq!(merged(&[1; 90]), Some(64));
    assert_eq!((merged(&[1024; 7]), merged(&[1024; 20])), (None, Some(8)));
    assert_eq!(merged(&[4096, 1, 1, 1, 1, 4096, 1]), Some(4));
    assert_eq!(merged(&[4096, 1, 1, 1, 4096, 1, 4096]), None);
}

#[test]
fn a_generation_stays_until_retention_would_have_deleted_its_records() {
    let Resumed::Diverged(draft) = resume(&log(0, 18), &[(1, 0), (2, 10), (3, 15)]) else {
        panic!();
    };
    let left = |start, expired| {
        let mut draft = draft.clone();
        draft.expire_generations(&log(start, 30), Timestamp::from_millis(expired));
        draft.manifest().earlier.len()
    };
    assert_eq!([left(19, 9), left(20, 0), left(0, 10)], [1, 0, 0]);
}

fn tiered() -> Draft {
    let mut draft = published(&LogView::default());
    draft.set_tiered(true, &LogView::default());
    draft
}

fn ranges(draft: &Draft) -> Vec<(i64, i64)> {
    let entries = draft.manifest().entries();
    entries
        .map(|entry| (entry.base.get(), entry.end.get()))
        .collect()
}

#[test]
fn a_tiered_manifest_keeps_what_the_log_evicts_but_not_what_it_deleted_before() {
    let mut draft = published(&LogView::default());
    draft.set_tiered(true, &log(5, 20));
    draft.follow(&log(20, 20));
    assert_eq!(
        (draft.manifest().log_start.get(), ranges(&draft).len()),
        (5, 2)
    );
    draft.set_tiered(false, &log(20, 20));
    draft.follow(&log(20, 20));
    assert_eq!(
        (draft.manifest().log_start.get(), ranges(&draft).len()),
        (20, 0)
    );
}

#[test]
fn a_new_generation_keeps_the_evicted_part_of_a_chunk_also_within_a_page() {
    for is_paged in [false, true] {
        let mut stored = tiered();
        let page = Page(vec![chunk(0, 10, 1), chunk(10, 20, 2)]);
        if is_paged {
            stored.on_page_stored(page.entry(1).unwrap());
        }
        let version = Version::after(None, 2, NOW, 7);
        let log = log(13, 30);
        let epoch_at = |_| Some(LeaderEpoch::new(3));
        let resumed = Draft::resume(version, stored.manifest(), &log, epoch_at, NOW);
        let Resumed::Uncut(mut draft, offset) = resumed else {
            panic!("{resumed:?}");
        };
        draft.cut_at(offset, is_paged.then_some(page));
        assert_eq!(ranges(&draft), [(0, 10), (10, 13)]);
        assert_eq!(
            (draft.position().get(), draft.manifest().earlier.len()),
            (13, 1)
        );
    }
}

#[test]
fn retention_takes_whole_chunks_by_age_and_size_also_within_the_first_page() {
    let mut draft = tiered();
    let page = Page(vec![chunk(0, 10, 1), chunk(10, 20, 2)]);
    draft.on_page_stored(page.entry(1).unwrap());
    let untimed = Entry {
        max_timestamp: Timestamp::from_millis(-1),
        ..chunk(20, 30, 2)
    };
    for entry in [untimed, chunk(30, 40, 2)] {
        draft.advance(&[entry], entry.end);
    }
    let start = |page, before, bytes| {
        let expired_before = Timestamp::from_millis(before);
        draft
            .retained_start(
                page,
                Retention {
                    expired_before,
                    bytes,
                },
            )
            .get()
    };
    let by_age = [10, 11, 40, 41].map(|before| start(Some(&page), before, None));
    assert_eq!(by_age, [0, 10, 20, 40]);
    assert_eq!(start(None, 11, None), 0);
    let by_size = [300_001, 300_000, 100_000].map(|most| start(Some(&page), 0, Some(most)));
    assert_eq!(by_size, [0, 10, 30]);
}

#[test]
fn a_tiered_partition_merges_no_chunks_of_distant_times() {
    let mut draft = tiered();
    for end in [30, 40, 50, 60] {
        draft.advance(&[chunk(end - 10, end, 2)], Offset::new(end));
    }
    let sizes = Sizes {
        chunk_bytes: 16 << 20,
        page_chunks: 8,
    };
    let merged = |retention_ms| draft.small_run(sizes, retention_ms).map(|run| run.len());
    assert_eq!(
        [None, Some(8 * 45), Some(8)].map(merged),
        [Some(6), Some(4), None]
    );
}
