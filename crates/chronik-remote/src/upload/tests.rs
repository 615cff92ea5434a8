//! Transcripts of the steps that an upload takes.

use std::time::Duration;

use super::*;
use crate::chunk::Sizes;
use crate::draft::LogView;
use crate::tests::{second, time};
use crate::view::TieringState;

pub(crate) const INTERVAL: Duration = Duration::from_secs(300);
/// A chunk holds 10 offsets.
const OFFSET_BYTES: u64 = 1 << 20;
pub(crate) const SETTINGS: UploadSettings = UploadSettings {
    interval: INTERVAL,
    sizes: Sizes {
        chunk_bytes: 10 * OFFSET_BYTES,
        page_chunks: 64,
    },
};

/// A partition leader with a mock store in which every request succeeds.
pub(crate) struct Leader {
    pub(crate) upload: Upload,
    pub(crate) view: PartitionView,
    stored: Option<StoredManifest>,
    suffixes: u64,
}

impl Leader {
    fn new() -> Self {
        let view = PartitionView {
            now: second(0),
            wall: time(1),
            trusted_wall: Some(time(1)),
            is_swept: true,
            log: LogView {
                compactions: Some(0),
                ..LogView::default()
            },
            leader_epoch: LeaderEpoch::new(3),
            high_watermark: Offset::ZERO,
            last_stable_offset: Offset::ZERO,
            has_caught_up: true,
            tiering: TieringState::Off,
            trim_wanted: Offset::ZERO,
            pending_trim: None,
            retention_ms: None,
            retention_bytes: None,
            table_hold: None,
            obstacle: None,
        };
        Self {
            upload: Upload::new(SETTINGS, &view),
            view,
            stored: None,
            suffixes: 0,
        }
    }

    /// Returns the leader of an empty partition, after it has read the store.
    pub(crate) fn idle() -> Self {
        let mut leader = Self::new();
        assert_eq!(leader.round(), "read");
        leader
    }

    /// Returns the leader of a tiered partition whose first `end` offsets are stored.
    pub(crate) fn tiered(end: i64) -> Self {
        let mut leader = Self::idle();
        leader.view.tiering = TieringState::Active;
        leader.append_to(end);
        leader.round();
        leader
    }

    pub(crate) fn append_to(&mut self, end: i64) {
        let view = &mut self.view;
        let end = Offset::new(end);
        view.log.bytes += (end.get() - view.log.end.get()).cast_unsigned() * OFFSET_BYTES;
        view.log.end = end;
        view.high_watermark = end;
        view.last_stable_offset = end;
    }

    pub(crate) fn pass(&mut self, seconds: u64) {
        self.view.now = self.view.now + Duration::from_secs(seconds);
        self.view.wall = time(self.view.wall.as_millis() + seconds.cast_signed() * 1_000);
    }

    fn next(&mut self) -> Option<Step> {
        self.upload
            .next_step(&self.view, |_| Some(LeaderEpoch::new(3)))
    }

    fn succeed(&mut self, track: Track, step: Step) -> String {
        let (text, outcome) = match step {
            Step::ReadManifest => ("read".to_owned(), Outcome::Manifest(self.stored.clone())),
            Step::StoreChunks(plan) => {
                let upto = plan.upto.unwrap_or(self.view.last_stable_offset);
                let offsets = plan.chunk_bytes.div_ceil(OFFSET_BYTES).cast_signed();
                let end = upto.min(plan.from.plus(offsets));
                self.suffixes += 1;
                self.upload.protect(track, self.suffixes);
                let chunk = Entry {
                    arrived: None,
                    base: plan.base,
                    end,
                    bytes: (end.get() - plan.from.get()).cast_unsigned() * OFFSET_BYTES,
                    footer_bytes: 1,
                    max_timestamp: self.view.wall,
                    last_epoch: LeaderEpoch::new(3),
                    suffix: self.suffixes,
                };
                let stored = StoredChunks {
                    chunks: vec![chunk],
                    position: end,
                    is_at_end: end == upto,
                    sample: self.view.sample(),
                };
                (
                    format!("chunk {}..{end}", plan.from),
                    Outcome::Chunks(stored),
                )
            }
            Step::Publish(publication) => {
                let manifest = Manifest::clone(&publication.manifest);
                let flag = if manifest.may_have_evicted {
                    " tiered"
                } else {
                    ""
                };
                let text = format!("manifest {}..{}{flag}", manifest.log_start, manifest.end());
                self.stored = Some(StoredManifest {
                    newest: publication.version,
                    is_corrupt: false,
                    manifest,
                });
                (text, Outcome::Published(publication.version))
            }
            other => panic!("{other:?}"),
        };
        self.upload.on_step_ended(&self.view, track, Ok(outcome));
        text
    }

    /// Lets the upload observe the partition, and runs all steps that are then due on the main track. Returns a
    /// transcript of those steps.
    pub(crate) fn check(&mut self, is_round: bool) -> String {
        self.upload.observe(&self.view, is_round);
        let mut steps = Vec::new();
        while let Some(step) = self.next() {
            steps.push(self.succeed(Track::Main, step));
            assert!(steps.len() < 20, "{steps:?}");
        }
        steps.join(", ")
    }

    pub(crate) fn round(&mut self) -> String {
        self.pass(300);
        self.check(true)
    }

    fn replace_one(&mut self) -> Option<String> {
        let (track, step) = self.upload.next_replacement_step(&self.view)?;
        Some(self.succeed(track, step))
    }

    fn suffixes(&self) -> Vec<u64> {
        let manifest = &self.stored.as_ref().unwrap().manifest;
        manifest.chunks.iter().map(|chunk| chunk.suffix).collect()
    }

    /// Simulates a compaction of the first `end` offsets, which shrinks the log to the size of `remaining` offsets.
    pub(crate) fn compact(&mut self, end: i64, left: u64) {
        let log = &mut self.view.log;
        log.cleaned = Offset::new(end);
        log.bytes = left * OFFSET_BYTES;
        log.compactions = log.compactions.map(|count| count + 1);
    }
}

#[test]
fn full_chunks_are_uploaded_between_rounds_and_an_idle_partition_makes_no_request() {
    let mut leader = Leader::idle();
    leader.append_to(13);
    assert_eq!(leader.check(false), "chunk 0..10");
    assert_eq!(leader.upload.claim().unpublished, [1].into());
    assert_eq!(leader.round(), "chunk 10..13, manifest 0..13");
    assert!(leader.upload.claim().unpublished.is_empty());
    assert_eq!(leader.round(), "");
    let sampled = leader.upload.settings.on_slowest_clock(leader.view.wall);
    let indexed = leader.upload.indexed(crate::tests::PARTITION, sampled);
    assert_eq!(indexed.unwrap().covered, None);
}

#[test]
fn records_behind_an_open_transaction_are_uploaded_as_soon_as_it_ends() {
    let mut leader = Leader::idle();
    leader.append_to(5);
    leader.view.last_stable_offset = Offset::new(2);
    assert_eq!(leader.round(), "");
    leader.pass(2);
    assert_eq!(leader.check(false), "chunk 0..2, manifest 0..2");
    assert_eq!(leader.check(false), "");
    leader.append_to(6);
    assert_eq!(leader.check(false), "chunk 2..6, manifest 0..6");
}

#[test]
fn a_refused_chunk_is_retried_at_a_small_size_with_exponential_backoff() {
    let mut leader = Leader::idle();
    let mut attempts = Vec::new();
    leader.append_to(15);
    leader.upload.observe(&leader.view, true);
    for at in 0..30 {
        if let Some(Step::StoreChunks(plan)) = leader.next() {
            attempts.push((at, plan.chunk_bytes >> 10));
            let refused = Err(Failure::Refused("refused".to_owned()));
            leader
                .upload
                .on_step_ended(&leader.view, Track::Main, refused);
        }
        leader.pass(1);
    }
    assert_eq!(attempts, [(0, 10_240), (1, 40), (3, 40), (7, 40), (15, 40)]);
    assert_eq!(leader.upload.error(), Some("refused"));
    leader.pass(1);
    let step = leader.next().unwrap();
    leader.succeed(Track::Main, step);
    assert_eq!(leader.upload.error(), None);
    assert!(leader.check(false).ends_with("manifest 0..15"));
}

#[test]
fn a_trim_is_published_before_the_pending_chunks_are_uploaded() {
    let mut leader = Leader::tiered(10);
    leader.append_to(90);
    leader.upload.observe(&leader.view, true);
    assert!(matches!(leader.next(), Some(Step::StoreChunks(_))));
    assert!(!leader.upload.is_overtaken(&leader.view));
    let start = Offset::new(4);
    leader.view.trim_wanted = start;
    leader.view.pending_trim = Some(start);
    assert!(leader.upload.is_overtaken(&leader.view));
    leader
        .upload
        .on_step_ended(&leader.view, Track::Main, Err(Failure::Overtaken));
    assert!(
        leader
            .check(false)
            .starts_with("manifest 4..10 tiered, chunk 10..20")
    );
}

#[test]
fn a_large_compacted_log_keeps_its_rounds_while_it_is_uploaded_anew() {
    let mut leader = Leader::idle();
    leader.view.log.is_compacted = true;
    leader.append_to(30);
    leader.round();
    leader.compact(30, 11);
    assert_eq!(leader.round(), "");
    assert_eq!(leader.replace_one().unwrap(), "chunk 0..10");
    leader.append_to(32);
    assert_eq!(leader.round(), "chunk 30..32, manifest 0..32");
    assert_eq!(leader.upload.claim().unpublished, [4].into());
    let held = Effect::HoldRemoval(Offset::new(10));
    assert!(
        leader
            .upload
            .take_effects()
            .ends_with(&[held, Effect::LowerRemovalHold(Offset::new(10))])
    );
    while leader.replace_one().is_some() {}
    leader.view.log.bytes = 32 * OFFSET_BYTES;
    assert_eq!(leader.round(), "manifest 0..32");
    assert_eq!(leader.suffixes(), [4, 6, 7, 5]);
}

#[test]
fn a_formerly_compacted_log_is_uploaded_anew_before_it_may_be_evicted() {
    for left in [9, 15] {
        let mut leader = Leader::idle();
        leader.view.log.is_compacted = true;
        leader.append_to(20);
        leader.round();
        leader.view.log.is_compacted = false;
        leader.view.tiering = TieringState::Active;
        leader.view.log.compactions = None;
        assert_eq!(leader.round(), "");
        leader.view.log.compactions = Some(0);
        leader.compact(20, left);
        let mut steps = leader.check(false);
        while leader.replace_one().is_some() {
            assert!(!steps.contains("manifest"), "{steps}");
            steps += &leader.check(false);
        }
        assert!(steps.ends_with("manifest 0..20 tiered"), "{steps}");
        assert_eq!(leader.suffixes(), [3, 4]);
    }
}

/// Found by seed 7300008 of the simulation's `backup` scenario.
#[test]
fn no_part_of_a_formerly_compacted_log_is_published_because_later_records_may_supersede_its_keys() {
    for was_compacted in [false, true] {
        let mut leader = Leader::idle();
        leader.append_to(15);
        if was_compacted {
            leader.compact(5, 15);
        }
        assert_eq!(leader.check(false), "chunk 0..10");
        assert_eq!(leader.upload.is_publishable(&leader.view), !was_compacted);
        assert_eq!(leader.round(), "chunk 10..15, manifest 0..15");
    }
}

#[test]
fn a_trim_does_not_wait_for_the_new_upload_of_a_formerly_compacted_log() {
    let mut leader = Leader::idle();
    leader.append_to(20);
    leader.round();
    leader.compact(20, 15);
    let start = Offset::new(4);
    leader.view.tiering = TieringState::Active;
    leader.view.trim_wanted = start;
    leader.view.pending_trim = Some(start);
    assert_eq!(leader.check(false), "manifest 4..20");
    assert!(leader.upload.published().is_some());
}

#[test]
fn retention_by_size_does_not_count_the_values_that_compaction_has_removed() {
    let mut leader = Leader::idle();
    leader.append_to(40);
    leader.round();
    leader.compact(40, 20);
    leader.view.tiering = TieringState::Active;
    leader.view.retention_bytes = Some(25 * OFFSET_BYTES);
    assert_eq!(leader.round(), "");
    assert_eq!(leader.replace_one().unwrap(), "chunk 0..10");
}

#[test]
fn a_new_upload_that_keeps_failing_stops_holding_the_tombstones() {
    let mut leader = Leader::idle();
    leader.view.log.is_compacted = true;
    leader.append_to(30);
    leader.round();
    leader.compact(30, 11);
    leader.round();
    for _ in 0..120 {
        let (track, _) = leader.upload.next_replacement_step(&leader.view).unwrap();
        let failed = Err(Failure::Other("unreadable".to_owned()));
        leader.upload.on_step_ended(&leader.view, track, failed);
        leader.pass(30);
    }
    leader.upload.take_effects();
    leader.round();
    assert!((leader.upload.take_effects()).contains(&Effect::HoldRemoval(Offset::new(30))));
}

#[test]
fn a_store_that_lacks_evicted_records_stops_the_upload_until_they_are_trimmed() {
    let mut leader = Leader::tiered(10);
    leader.view.log.start = Offset::new(10);
    leader.stored = None;
    leader.upload.forget_store();
    leader.append_to(12);
    assert_eq!(leader.round(), "read");
    let error = leader.upload.error().unwrap();
    assert!(error.starts_with("the store lacks the evicted offsets 0 to 9"));
    let start = Offset::new(10);
    leader.view.trim_wanted = start;
    leader.view.pending_trim = Some(start);
    assert!(leader.check(false).ends_with("manifest 10..12 tiered"));
    assert_eq!(leader.upload.error(), None);
}

#[test]
fn a_new_generation_has_the_records_that_another_replica_may_have_evicted() {
    let mut leader = Leader::tiered(10);
    // After an unclean election, the log diverges from the backup at some offset above the log start offset.
    leader.stored.as_mut().unwrap().manifest.chunks[0].last_epoch = LeaderEpoch::new(2);
    leader.view.log.start = Offset::new(2);
    leader.upload = Upload::new(SETTINGS, &leader.view);
    // A trim makes a manifest due at once.
    leader.view.trim_wanted = Offset::new(1);
    leader.view.pending_trim = Some(Offset::new(1));
    assert_eq!(leader.round(), "read, chunk 2..10, manifest 1..10 tiered");
}

#[test]
fn the_records_of_a_new_generation_count_as_stored_only_with_its_manifest() {
    let mut leader = Leader::tiered(10);
    leader.stored.as_mut().unwrap().manifest.chunks[0].last_epoch = LeaderEpoch::new(2);
    leader.view.log.start = Offset::new(2);
    leader.upload = Upload::new(SETTINGS, &leader.view);
    let mut steps = Vec::new();
    while let Some(step) = leader.next() {
        let end = leader.upload.coverage(leader.view.wall).end;
        steps.push(format!("{end}: {}", leader.succeed(Track::Main, step)));
    }
    assert_eq!(
        steps,
        ["0: read", "2: chunk 2..10", "2: manifest 0..10 tiered"]
    );
    assert_eq!(leader.upload.coverage(leader.view.wall).end.get(), 10);
}

#[test]
fn a_repair_never_shortens_a_tiered_manifest() {
    let mut leader = Leader::tiered(30);
    let second_chunk = leader.stored.as_ref().unwrap().manifest.chunks[1];
    let history = leader.upload.history();
    leader.view.log.start = Offset::new(15);
    leader.upload.request_repair(second_chunk);
    assert_eq!(
        leader.check(false),
        "chunk 15..25, chunk 25..30, manifest 0..30 tiered"
    );
    assert!(leader.upload.history() > history);
    assert!((leader.upload.take_effects()).contains(&Effect::Lost(Offset::new(10))));
}
