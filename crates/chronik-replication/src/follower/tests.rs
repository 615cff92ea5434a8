//! Transcripts of one follower.

use super::*;

fn at(offset: i64) -> Offset {
    Offset::new(offset)
}

fn epoch(epoch: i32) -> LeaderEpoch {
    LeaderEpoch::new(epoch)
}

const NOW: Instant = Instant::from_nanos(5);

/// A follower's log: its log start offset, its epochs with their start offsets, and its log end offset.
struct Log(i64, &'static [(i32, i64)], i64);

impl Log {
    fn with<T>(&self, run: impl FnOnce(&FollowerLog<'_>) -> T) -> T {
        let Self(start, epochs, end) = *self;
        let epoch_end = |requested: LeaderEpoch| {
            if epochs.last().is_none_or(|last| last.0 < requested.get()) {
                return None;
            }
            let after = epochs.partition_point(|entry| entry.0 <= requested.get());
            let end = epochs.get(after).map_or(end, |next| next.1);
            let found = after
                .checked_sub(1)
                .map_or(requested, |at| epoch(epochs[at].0));
            Some((found, at(end)))
        };
        run(&FollowerLog {
            log_start: at(start),
            durable_end: Some(at(end)),
            log_end: at(end),
            last_epoch: epochs.last().map(|last| epoch(last.0)),
            epoch_end: &epoch_end,
        })
    }

    /// Lets `follower` fetch with this log, passes it the response, and returns the effect.
    fn fetch_with(
        &self,
        follower: &mut Follower,
        response: &LeaderFetchResponse,
    ) -> FollowerEffect {
        self.with(|log| {
            let requested = follower.next_fetch(NOW, log).unwrap();
            follower.on_response(NOW, &requested, response, log)
        })
    }
}

const DATA: LeaderFetchResponse = LeaderFetchResponse {
    error: ErrorCode::None,
    diverging: None,
    high_watermark: Some(Offset::new(12)),
    log_start: Some(Offset::ZERO),
    has_records: true,
};

fn diverging(at_epoch: i32, end: i64) -> LeaderFetchResponse {
    LeaderFetchResponse {
        diverging: Some(Diverging {
            epoch: epoch(at_epoch),
            end_offset: at(end),
        }),
        ..DATA
    }
}

fn error(error: ErrorCode) -> LeaderFetchResponse {
    LeaderFetchResponse { error, ..DATA }
}

#[test]
fn the_high_watermark_follows_the_leaders_up_to_the_log_end_offset() {
    let mut follower = Follower::new(epoch(4), None, at(0));
    let append = FollowerEffect::Append {
        epoch_max: epoch(4),
    };
    assert_eq!(
        Log(0, &[(1, 0)], 5).fetch_with(&mut follower, &DATA),
        append
    );
    let busy = Log(0, &[(1, 0)], 5).with(|log| follower.next_fetch(NOW, log));
    assert_eq!(busy, None, "the records are on their way into the log");
    let progress = Log(0, &[(1, 0)], 9).with(|log| follower.on_changed(log));
    assert_eq!(progress.map(|p| p.high_watermark), Some(at(9)));
    let empty = LeaderFetchResponse {
        has_records: false,
        log_start: Some(at(3)),
        ..DATA
    };
    let progress = Progress {
        high_watermark: at(12),
        log_start: at(3),
    };
    assert_eq!(
        Log(0, &[(1, 0)], 14).fetch_with(&mut follower, &empty),
        FollowerEffect::Advance(progress)
    );
    let log = Log(3, &[(1, 3)], 14);
    assert_eq!(log.fetch_with(&mut follower, &empty), FollowerEffect::None);
}

#[test]
fn the_leaders_log_start_offset_is_applied_even_if_the_append_fails() {
    let mut follower = Follower::new(epoch(4), None, at(0));
    let log = Log(0, &[(1, 0)], 5);
    let deleted = LeaderFetchResponse {
        log_start: Some(at(3)),
        ..DATA
    };
    let effect = log.fetch_with(&mut follower, &deleted);
    assert!(matches!(effect, FollowerEffect::Append { .. }));
    let progress = Progress {
        high_watermark: at(5),
        log_start: at(3),
    };
    assert_eq!(log.with(|log| follower.on_changed(log)), Some(progress));
    let until = follower.on_failed(NOW);
    let fetches = |now| log.with(|log| follower.next_fetch(now, log).is_some());
    assert!(!fetches(NOW) && fetches(until));
}

#[test]
fn a_response_to_an_outdated_fetch_is_ignored() {
    let mut follower = Follower::new(epoch(4), None, at(0));
    let requested = Log(0, &[(1, 0)], 5).with(|log| follower.next_fetch(NOW, log).unwrap());
    let mut ignored = |requested: &FetchPosition, log: &Log| {
        let effect = log.with(|log| follower.on_response(NOW, requested, &DATA, log));
        assert_eq!(effect, FollowerEffect::None);
    };
    ignored(&requested, &Log(0, &[(1, 0)], 6));
    ignored(&requested, &Log(0, &[(1, 0), (2, 4)], 5));
    let of_another_epoch = FetchPosition {
        leader_epoch: epoch(3),
        ..requested
    };
    ignored(&of_another_epoch, &Log(0, &[(1, 0)], 5));
}

#[test]
fn a_diverging_log_is_truncated_to_the_lower_end_of_the_common_epoch() {
    let cut = |log: Log, known, response| {
        log.fetch_with(&mut Follower::new(epoch(9), None, at(known)), &response)
    };
    let log = || Log(0, &[(1, 0), (3, 10)], 20);
    // The common epoch (3 in the first case, 1 in the second) ends earlier in the leader's log.
    assert_eq!(
        cut(log(), 0, diverging(3, 15)),
        FollowerEffect::TruncateTo(at(15))
    );
    assert_eq!(
        cut(log(), 0, diverging(1, 8)),
        FollowerEffect::TruncateTo(at(8))
    );
    // Epoch 1 ends earlier in the follower's log.
    assert_eq!(
        cut(log(), 0, diverging(1, 14)),
        FollowerEffect::TruncateTo(at(10))
    );
    // The follower's log lacks epoch 2. The next smaller epoch ends at 10.
    assert_eq!(
        cut(log(), 0, diverging(2, 14)),
        FollowerEffect::TruncateTo(at(10))
    );
    // The logs diverge below the follower's log start offset.
    let late = Log(10, &[(3, 10)], 20);
    assert_eq!(
        cut(late, 0, diverging(1, 8)),
        FollowerEffect::ResetTo(at(8))
    );
}

#[test]
fn committed_data_is_truncated_only_after_an_unclean_election() {
    let log = Log(0, &[(1, 0), (3, 10)], 20);
    let cut = |unclean: Option<i32>, known| {
        let mut follower = Follower::new(epoch(9), unclean.map(epoch), at(known));
        let effect = log.fetch_with(&mut follower, &diverging(1, 8));
        let is_missing = matches!(effect, FollowerEffect::CommittedDataMissing { .. });
        assert_eq!(follower.is_ahead(), is_missing);
        (effect, follower.high_watermark().get())
    };
    let missing = |high_watermark| FollowerEffect::CommittedDataMissing {
        truncate_to: at(8),
        high_watermark: at(high_watermark),
    };
    assert_eq!(cut(None, 9), (missing(9), 9));
    assert_eq!(cut(Some(5), 12), (FollowerEffect::TruncateTo(at(8)), 8));
    assert_eq!(cut(Some(3), 9), (FollowerEffect::TruncateTo(at(8)), 8));
    // The records from 10 on were committed after the unclean election.
    assert_eq!(cut(Some(3), 12), (missing(12), 12));
}

#[test]
fn an_out_of_range_log_is_reset_to_the_leaders_log_start_offset() {
    let out_of_range = |log: Log, leader_start| {
        // The high watermark is at the log start offset, because only committed records are deleted.
        let mut follower = Follower::new(epoch(9), None, at(log.0));
        let response = LeaderFetchResponse {
            log_start: leader_start,
            ..error(ErrorCode::OffsetOutOfRange)
        };
        log.fetch_with(&mut follower, &response)
    };
    let pause = FollowerEffect::Pause(NOW + FIRST_BACKOFF);
    let log = || Log(0, &[(1, 0)], 5);
    assert_eq!(
        out_of_range(log(), Some(at(7))),
        FollowerEffect::ResetTo(at(7))
    );
    assert_eq!(out_of_range(log(), Some(at(2))), pause);
    assert_eq!(out_of_range(log(), None), pause);
    let empty = Log(5, &[], 5);
    assert_eq!(
        out_of_range(empty, Some(at(2))),
        FollowerEffect::ResetTo(at(2))
    );
}

#[test]
fn an_empty_log_lowers_its_high_watermark_only_after_an_unclean_election() {
    for (unclean, committed) in [(None, 5), (Some(epoch(9)), 2)] {
        let mut follower = Follower::new(epoch(9), unclean, at(5));
        let response = LeaderFetchResponse {
            log_start: Some(at(2)),
            ..error(ErrorCode::OffsetOutOfRange)
        };
        let effect = Log(5, &[], 5).fetch_with(&mut follower, &response);
        assert_eq!(effect, FollowerEffect::ResetTo(at(2)));
        assert_eq!(follower.high_watermark(), at(committed));
    }
}

#[test]
fn the_high_watermark_advances_only_after_a_reset_has_finished() {
    let mut follower = Follower::new(epoch(9), None, at(3));
    let response = LeaderFetchResponse {
        log_start: Some(at(7)),
        ..error(ErrorCode::OffsetOutOfRange)
    };
    let _ = Log(0, &[(1, 0)], 5).fetch_with(&mut follower, &response);
    assert_eq!(follower.high_watermark(), at(3));
    let _ = Log(7, &[], 7).with(|log| follower.on_changed(log));
    assert_eq!(follower.high_watermark(), at(7));
}

#[test]
fn a_follower_backs_off_after_an_error_and_waits_for_metadata_when_fenced() {
    let log = Log(0, &[(1, 0)], 5);
    let mut follower = Follower::new(epoch(9), None, at(0));
    let until = NOW + FIRST_BACKOFF;
    let effect = log.fetch_with(&mut follower, &error(ErrorCode::UnknownLeaderEpoch));
    assert_eq!(effect, FollowerEffect::Pause(until));
    let fetches =
        |follower: &Follower, now| log.with(|log| follower.next_fetch(now, log).is_some());
    assert!(!fetches(&follower, NOW) && fetches(&follower, until));
    let requested = log.with(|log| follower.next_fetch(until, log).unwrap());
    let fenced = error(ErrorCode::FencedLeaderEpoch);
    let effect = log.with(|log| follower.on_response(until, &requested, &fenced, log));
    assert_eq!(effect, FollowerEffect::AwaitMetadata);
    assert!(!fetches(&follower, until + BACKOFF_MAX));
}
