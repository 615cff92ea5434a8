//! Tests when an eviction requests a manifest, and which records it then drops.

use super::*;
use crate::upload::tests::{Leader, SETTINGS};

const FENCE: Duration = Duration::from_secs(3);

struct Evictor {
    leader: Leader,
    eviction: Eviction,
    due_bytes: u64,
}

impl Evictor {
    fn new(stored_end: i64) -> Self {
        Self {
            leader: Leader::tiered(stored_end),
            eviction: Eviction::new(SETTINGS, FENCE),
            due_bytes: 1 << 20,
        }
    }

    /// Returns the next check, with all records due for eviction.
    fn next_check(&mut self) -> Option<EvictionCheck> {
        let view = &self.leader.view;
        let view = EvictionView {
            now: view.now,
            log_start: view.log.start,
            high_watermark: view.high_watermark,
            due_end: view.last_stable_offset,
            due_bytes: self.due_bytes,
            is_short_of_space: false,
            pending_trim: view.pending_trim,
        };
        self.eviction.next_check(&mut self.leader.upload, &view)
    }

    fn finish(&mut self, check: &EvictionCheck, findings: Findings) -> Option<i64> {
        let leader = &mut self.leader;
        let evict =
            self.eviction
                .on_checked(&mut leader.upload, leader.view.now, check, findings)?;
        leader.view.log.start = evict.end;
        Some(evict.end.get())
    }

    fn check_after_fence(&mut self) -> EvictionCheck {
        self.leader.pass(3);
        self.next_check().unwrap()
    }
}

fn present(check: &EvictionCheck) -> Findings {
    let chunks = check.chunks(Vec::new()).into_iter().map(Finding::Present);
    Findings {
        is_leading: true,
        chunks: Ok(chunks.collect()),
    }
}

#[test]
fn records_are_evicted_only_below_an_own_manifest_that_is_older_than_the_fence() {
    let mut evictor = Evictor::new(10);
    evictor.leader.append_to(15);
    evictor.leader.pass(2);
    assert_eq!(evictor.next_check(), None);
    evictor.leader.pass(1);
    let check = evictor.next_check().unwrap();
    assert_eq!(
        evictor.leader.check(false),
        "chunk 10..15, manifest 0..15 tiered"
    );
    assert_eq!(evictor.next_check(), None);
    assert_eq!(evictor.finish(&check, present(&check)), Some(10));
    assert_eq!(evictor.next_check(), None);
    let check = evictor.check_after_fence();
    assert_eq!(evictor.finish(&check, present(&check)), Some(15));
}

#[test]
fn nothing_is_evicted_without_the_leadership_or_after_the_store_has_changed() {
    let mut evictor = Evictor::new(10);
    let check = evictor.check_after_fence();
    let deposed = Findings {
        is_leading: false,
        ..present(&check)
    };
    assert_eq!(evictor.finish(&check, deposed), None);
    let check = evictor.next_check().unwrap();
    evictor.leader.upload.forget_store();
    assert_eq!(evictor.finish(&check, present(&check)), None);
}

#[test]
fn a_missing_chunk_stops_the_eviction_there_and_is_uploaded_again() {
    let mut evictor = Evictor::new(30);
    let check = evictor.check_after_fence();
    let mut findings = present(&check);
    let second = check.chunks(Vec::new())[1];
    findings.chunks.as_mut().unwrap()[1] = Finding::Missing(second);
    assert_eq!(evictor.finish(&check, findings), Some(10));
    assert_eq!(
        evictor.eviction.error(),
        Some("the chunk with offset 10 is missing or corrupt")
    );
    assert_eq!(
        evictor.leader.check(false),
        "chunk 10..20, chunk 20..30, manifest 0..30 tiered"
    );
    let check = evictor.check_after_fence();
    assert_eq!(evictor.finish(&check, present(&check)), Some(30));
    assert_eq!(evictor.eviction.error(), None);
}

#[test]
fn a_replica_without_the_store_keeps_the_records_but_not_the_deleted_ones() {
    let mut evictor = Evictor::new(10);
    let blocked = || Findings {
        is_leading: true,
        chunks: Ok(vec![Finding::Unknown("no store".to_owned())]),
    };
    for _ in 0..5 {
        evictor.leader.pass(30);
        let check = evictor.check_after_fence();
        assert_eq!(evictor.finish(&check, blocked()), None);
    }
    let view = &mut evictor.leader.view;
    let start = Offset::new(4);
    view.trim_wanted = start;
    view.pending_trim = Some(start);
    let check = evictor.next_check().unwrap();
    assert_eq!(evictor.finish(&check, blocked()), None);
    evictor.leader.check(false);
    let check = evictor.check_after_fence();
    assert_eq!(evictor.finish(&check, blocked()), Some(4));
}

#[test]
fn a_trickle_of_due_records_soon_gets_only_one_manifest_per_interval() {
    let manifests_in_four_minutes = |due_bytes| {
        let mut evictor = Evictor::new(1);
        let mut manifests = 0;
        evictor.due_bytes = due_bytes;
        for end in 2..242 {
            evictor.leader.append_to(end);
            evictor.leader.pass(1);
            if let Some(check) = evictor.next_check() {
                evictor.finish(&check, present(&check));
            }
            manifests += evictor.leader.check(false).matches("manifest").count();
        }
        manifests
    };
    assert_eq!([1 << 10, 1 << 20].map(manifests_in_four_minutes), [8, 80]);
}
