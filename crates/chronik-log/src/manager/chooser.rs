//! Chooses how appends become durable: through the journal, or by a sync of their segments. No I/O.
//!
//! ```text
//! journal ─ saturated by large commits ─► segments, on trial ─ at least as fast ► segments
//!    ▲◄─ slower: pause before the next trial ─────┘                                 │
//!    ▲◄─ slower than the journal was, or no longer saturated, or after a minute ────┘
//! ```
//!
//! The journal needs one sync for all logs, but each byte is written twice: to the journal and to its segment. The
//! faster path depends on the device's limits and on how many bytes the clients have in flight, so both paths are
//! measured. No durability guarantee depends on the choice.
//!
//! While the segment path is chosen, the size threshold is lower, so smaller appends [bypass](super::bypass) the
//! journal too. A segment sync may then wait for more appends. A small journal commit may also wait for more
//! appends (see the `gather` module), or start before the previous one has ended (see the `overlap` module).

mod gather;
mod overlap;

use std::time::Duration;

use chronik_types::Instant;

pub(super) use self::gather::ENOUGH_BYTES;
use self::gather::Gather;
use self::overlap::Overlap;
pub(super) use self::overlap::{IN_FLIGHT_MAX, PENDING_BYTES_MAX};

/// The minimum duration of a measurement period, and its minimum number of commits.
const PERIOD: Duration = Duration::from_millis(250);
const PERIOD_COMMITS_MIN: u64 = 3;
/// A gap this long between the journal's commits starts a new period, because the old one would not measure the
/// full throughput.
const GAP: Duration = Duration::from_millis(100);
/// Each new measurement period multiplies the weight of the earlier periods by this factor.
const DECAY: f64 = 0.875;
/// On a saturated device, a sync of a segment pays off from the size threshold divided by this number.
///
/// A segment sync has a fixed overhead, because it writes the last page and the filesystem's metadata. Consider an
/// append whose size is the default threshold divided by this number. For that append, the overhead is about half the
/// cost of writing a second copy to the journal.
const LOWERING: u64 = 16;
/// The size threshold is divided by this number for the backlog of a follower that is catching up. No client waits
/// for a backlog, so it is better written once than written soon.
const BACKLOG_LOWERING: u64 = 4;
/// The throughput that a trial of `CommitPath::Segments` must reach, as a multiple of the journal's throughput. The
/// first value applies after the first measurement period, and the second value after the second period.
const TRIAL: [f64; 2] = [0.8, 1.0];
/// The pauses after consecutive failed trials, in seconds.
const PAUSES_S: [u64; 4] = [1, 4, 16, 64];
/// After this long without saturation, the measurements are discarded and the next load counts as new. A measurement
/// period that lasts this long indicates a pause or a stall, and does not count as saturated.
const FORGET: Duration = Duration::from_secs(3);
/// The longest time for which `CommitPath::Segments` stays chosen. The journal is then measured again, because other
/// work may have slowed the journal during its last measurement.
const SEGMENTS_PHASE_MAX: Duration = Duration::from_secs(60);
/// With `CommitPath::Segments`, a sync waits for as many bytes as the clients had in flight before. The wait ends after
/// `WAIT_MAX`, or earlier if no append has arrived for `QUIET`. Waiting helps because each sync costs a write per file,
/// and another for each file that grows meanwhile, while a cloud volume allows only a few thousand writes a second.
const WAIT_MAX: Duration = Duration::from_millis(25);
const QUIET: Duration = Duration::from_millis(6);
/// Parked appends wait at most this long for a running checkpoint. If they returned to the journal at once, their
/// journal writes would prolong the running checkpoint and trigger another checkpoint.
pub(super) const WAIT_WITH_CHECKPOINT_MAX: Duration = Duration::from_secs(1);

/// How appends become durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum CommitPath {
    Journal,
    Segments,
}

/// A commit that has ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Commit {
    pub(super) commit_path: CommitPath,
    pub(super) began: Instant,
    pub(super) bytes: u64,
    /// The part of `bytes` that came from logs with at least [`Chooser::bytes_min`] bytes in this commit.
    pub(super) large_bytes: u64,
    /// The bytes that were pending when the commit ended, including the bytes of this commit.
    pub(super) pending_bytes: u64,
}

/// The pending bytes of one log from which its appends bypass the journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Thresholds {
    /// From this size they wait for the next sync of segments.
    pub(super) to_park: u64,
    /// Below this size they return to the journal when that sync begins. It is half of the size that pays off, so that
    /// a steady load does not alternate.
    pub(super) to_sync: u64,
}

/// The appends that wait for the next sync of segments.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waiting {
    pub(super) logs: u64,
    pub(super) bytes: u64,
    /// When the sync could have begun.
    pub(super) since: Instant,
    /// When the last append arrived.
    pub(super) last: Instant,
    /// Whether another checkpoint runs.
    pub(super) is_blocked: bool,
}

/// One measurement period. `bytes` and `large_bytes` count the commits of both paths. `commits` and `waiting` count
/// only the commits of the chosen path.
#[derive(Clone, Copy, Debug, Default)]
struct Period {
    began: Option<Instant>,
    bytes: u64,
    large_bytes: u64,
    commits: u64,
    /// The pending bytes multiplied by their waiting time, in byte-seconds.
    waiting: f64,
}

/// A moving average of the bytes made durable per second.
#[derive(Clone, Copy, Debug, Default)]
struct Rate {
    bytes: f64,
    seconds: f64,
}

impl Rate {
    fn add(&mut self, bytes: u64, time: Duration) {
        self.bytes = self.bytes * DECAY + bytes as f64;
        self.seconds = self.seconds * DECAY + time.as_secs_f64();
    }

    fn reaches(self, times: f64, other: Self) -> bool {
        self.bytes * other.seconds >= times * other.bytes * self.seconds
    }
}

/// A phase in which `CommitPath::Segments` is chosen.
#[derive(Clone, Copy, Debug)]
struct SegmentsPhase {
    until: Instant,
    periods: usize,
    rate: Rate,
}

/// The measurements of a load that saturates the device.
#[derive(Clone, Copy, Debug)]
struct Load {
    last_seen: Instant,
    journal: Rate,
    failed_trials: usize,
    next_trial: Instant,
    segments_phase: Option<SegmentsPhase>,
}

impl Load {
    fn is_over(&self, now: Instant) -> bool {
        now >= self.last_seen + FORGET
    }
}

/// The choice between the journal and syncs of segments.
#[derive(Debug)]
pub(super) struct Chooser {
    /// `chronik.journal.bypass.bytes`.
    bypass_bytes: Option<u64>,
    pub(super) gather: Gather,
    pub(super) overlap: Overlap,
    /// The bytes that were pending when the last two commits of the chosen path ended.
    under_way: [u64; 2],
    last_end: Option<Instant>,
    period: Period,
    load: Option<Load>,
}

impl Chooser {
    pub(super) fn new(bypass_bytes: Option<u64>) -> Self {
        Self {
            bypass_bytes,
            gather: Gather::default(),
            overlap: Overlap::default(),
            under_way: [0; 2],
            last_end: None,
            period: Period::default(),
            load: None,
        }
    }

    /// Whether a commit may start beside one in flight. It may not while waiting for more appends pays off, because
    /// that load needs fewer commits rather than earlier ones.
    pub(super) fn may_overlap(&self, now: Instant) -> bool {
        !self.gather.is_on() && self.overlap.is_useful(now, self.gather.commit_time())
    }

    fn commit_path(&self) -> CommitPath {
        match self.load.and_then(|load| load.segments_phase) {
            Some(_) => CommitPath::Segments,
            None => CommitPath::Journal,
        }
    }

    /// The bytes that a log needs to bypass the journal, or `None` if nothing does.
    pub(super) fn thresholds(&self, is_backlog: bool) -> Option<Thresholds> {
        let bytes = self.bypass_bytes?;
        let (to_park, to_sync) = match (self.commit_path(), is_backlog) {
            // The sync waits for further appends, so a log is parked before it has enough.
            (CommitPath::Segments, _) => (4 * LOWERING, 2 * LOWERING),
            (CommitPath::Journal, true) => (BACKLOG_LOWERING, 2 * BACKLOG_LOWERING),
            (CommitPath::Journal, false) => (1, 2),
        };
        Some(Thresholds {
            to_park: bytes.div_ceil(to_park),
            to_sync: bytes / to_sync,
        })
    }

    /// If a sync of segments should wait, returns the time at which to check again.
    pub(super) fn delay_sync(&self, now: Instant, parked: Waiting) -> Option<Instant> {
        let bytes = self
            .bypass_bytes
            .filter(|_| self.commit_path() == CommitPath::Segments)?;
        // Batches differ in size, so a client's next requests may have fewer bytes than its last ones.
        let expected = self.under_way[0].max(self.under_way[1]) / 8 * 7;
        let due = if parked.is_blocked {
            (parked.since + WAIT_WITH_CHECKPOINT_MAX).min(now + QUIET)
        } else if parked.bytes >= parked.logs.saturating_mul(bytes / 4).min(expected) {
            now
        } else {
            (parked.since + WAIT_MAX).min(parked.last + QUIET)
        };
        (due > now).then_some(due)
    }

    /// The bytes that a log needs in a commit for a sync of its segment to pay off on a saturated device.
    pub(super) fn bytes_min(&self) -> Option<u64> {
        self.bypass_bytes.map(|bytes| bytes.div_ceil(LOWERING))
    }

    pub(super) fn on_committed(&mut self, now: Instant, commit: Commit) {
        let commit_path = self.commit_path();
        let is_chosen = commit.commit_path == commit_path;
        if is_chosen {
            self.under_way = [self.under_way[1], commit.pending_bytes];
        }
        let last_end = self.last_end.replace(now).unwrap_or(now);
        if commit_path == CommitPath::Journal && commit.began >= last_end + GAP {
            // The load has paused, and the next one is measured from its beginning.
            self.period = Period::default();
            self.load.take_if(|load| load.is_over(now));
        }
        let period = &mut self.period;
        let Some(began) = period.began else {
            // Start the measurement period after this commit, and do not count the commit. The first sync of segments
            // would distort the result, because it also writes the data that earlier appends have left in the page
            // cache.
            let is_overdue = self.load.is_some_and(|load| load.is_over(now));
            period.began = (is_chosen || is_overdue).then_some(now);
            return;
        };
        period.bytes += commit.bytes;
        period.large_bytes += commit.large_bytes;
        if is_chosen {
            period.commits += 1;
            period.waiting +=
                commit.pending_bytes as f64 * now.since(commit.began.max(began)).as_secs_f64();
        }
        let time = now.since(began);
        let is_measured = period.commits >= PERIOD_COMMITS_MIN || time >= FORGET;
        if time >= PERIOD && is_measured {
            let period = std::mem::take(period);
            self.choose_path(now, period, time);
            self.period.began = (commit_path == self.commit_path()).then_some(now);
        }
    }

    /// Chooses the path at the end of a measurement period. The device counts as saturated if the average bytes in
    /// commits reach the threshold for bypassing the journal, or half of it once the segments are chosen.
    fn choose_path(&mut self, now: Instant, period: Period, time: Duration) {
        let share = match self.commit_path() {
            CommitPath::Journal => 1.0,
            CommitPath::Segments => 0.5,
        };
        let is_full = |bytes: u64| period.waiting >= share * bytes as f64 * time.as_secs_f64();
        let is_saturated = time < FORGET
            && self.bypass_bytes.is_some_and(is_full)
            && period.large_bytes >= period.bytes / 2;
        self.load.take_if(|load| !is_saturated && load.is_over(now));
        if !is_saturated && self.commit_path() == CommitPath::Journal {
            return;
        }
        let load = self.load.get_or_insert_with(|| Load {
            last_seen: now,
            journal: Rate::default(),
            failed_trials: 0,
            next_trial: now,
            segments_phase: None,
        });
        if is_saturated {
            load.last_seen = now;
        }
        let Some(segments_phase) = &mut load.segments_phase else {
            load.journal.add(period.bytes, time);
            load.segments_phase = (now >= load.next_trial).then_some(SegmentsPhase {
                until: now + SEGMENTS_PHASE_MAX,
                periods: 0,
                rate: Rate::default(),
            });
            return;
        };
        segments_phase.rate.add(period.bytes, time);
        let trial = TRIAL.get(segments_phase.periods).copied();
        segments_phase.periods += 1;
        let is_faster = is_saturated
            && segments_phase
                .rate
                .reaches(trial.unwrap_or(1.0), load.journal);
        if is_faster && now < segments_phase.until {
            return;
        }
        if is_faster {
            load.journal = Rate::default();
        }
        load.segments_phase = None;
        load.next_trial = now;
        if trial.is_some() {
            let pause = PAUSES_S[load.failed_trials.min(PAUSES_S.len() - 1)];
            load.next_trial = now + Duration::from_secs(pause);
            load.failed_trials += 1;
        } else {
            load.failed_trials = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYPASS: u64 = 512 << 10;
    const COMMIT: Duration = Duration::from_millis(25);

    /// The throughput of each path in MB/s, and the load that each commit sees.
    #[derive(Clone, Copy)]
    struct Device {
        journal: u64,
        segments: u64,
        pending_bytes: u64,
        has_large_logs: bool,
    }

    const CAPPED: Device = Device {
        journal: 60,
        segments: 115,
        pending_bytes: 6 << 20,
        has_large_logs: true,
    };

    struct Model(Chooser, Instant);

    impl Model {
        fn new() -> Self {
            Self(Chooser::new(Some(BYPASS)), Instant::from_nanos(0))
        }

        fn commit(&mut self, device: Device, time: Duration) -> CommitPath {
            let commit_path = self.0.commit_path();
            let began = self.1;
            let bytes = 25_000
                * match commit_path {
                    CommitPath::Journal => device.journal,
                    CommitPath::Segments => device.segments,
                };
            self.1 = began + time;
            let commit = Commit {
                commit_path,
                began,
                bytes,
                large_bytes: if device.has_large_logs { bytes } else { 0 },
                pending_bytes: device.pending_bytes,
            };
            if commit_path == CommitPath::Segments {
                // The journal records the sync.
                let state = Commit {
                    commit_path: CommitPath::Journal,
                    began: self.1,
                    bytes: 0,
                    large_bytes: 0,
                    ..commit
                };
                self.0.on_committed(self.1, state);
            }
            self.0.on_committed(self.1, commit);
            commit_path
        }

        /// The percentage of the time in which segments were chosen.
        fn run(&mut self, device: Device, seconds: usize) -> usize {
            let paths = (0..seconds * 40).map(|_| self.commit(device, COMMIT));
            paths
                .filter(|commit_path| *commit_path == CommitPath::Segments)
                .count()
                * 100
                / (seconds * 40)
        }
    }

    #[test]
    fn segments_are_chosen_while_they_are_faster() {
        let mut model = Model::new();
        assert!(model.run(CAPPED, 10) >= 95);
        assert_eq!(model.0.thresholds(false).unwrap().to_park, 8 << 10);
        assert!(model.run(CAPPED, 3600) >= 99);
        assert!(
            model.run(
                Device {
                    segments: 40,
                    ..CAPPED
                },
                60
            ) <= 8
        );
        assert_eq!(model.0.thresholds(false).unwrap().to_park, BYPASS);
    }

    #[test]
    fn a_slower_path_is_tried_rarely_and_briefly() {
        for segments in [18, 55] {
            let mut model = Model::new();
            let device = Device { segments, ..CAPPED };
            assert!(model.run(device, 30) <= 8);
            assert_eq!(model.run(device, 600), 0, "less than 1 % of the time");
            assert!(model.run(CAPPED, 600) >= 88, "it is still tried");
        }
    }

    #[test]
    fn nothing_is_tried_without_saturation_or_large_logs_or_after_a_stall() {
        let light = Device {
            pending_bytes: 320 << 10,
            ..CAPPED
        };
        let mut model = Model::new();
        assert_eq!(model.run(light, 2), 0);
        let mut model = Model::new();
        assert_eq!(
            model.run(
                Device {
                    has_large_logs: false,
                    ..CAPPED
                },
                2
            ),
            0
        );
        for commits in 0..10 {
            (0..commits).for_each(|_| _ = model.commit(light, COMMIT));
            model.commit(CAPPED, Duration::from_secs(10));
            assert_eq!(model.0.commit_path(), CommitPath::Journal);
        }
    }

    #[test]
    fn a_pause_does_not_count_against_the_journal() {
        let device = Device {
            segments: 30,
            pending_bytes: 64 << 20,
            ..CAPPED
        };
        let mut model = Model::new();
        model.commit(device, COMMIT);
        model.1 = model.1 + Duration::from_secs(2);
        assert!(model.run(device, 30) <= 8);
    }

    #[test]
    fn a_light_load_returns_to_the_journal_and_ends_the_pause() {
        let light = Device {
            pending_bytes: 64 << 10,
            ..CAPPED
        };
        let mut model = Model::new();
        model.run(CAPPED, 5);
        assert!(model.run(light, 4) <= 15);
        model.run(
            Device {
                segments: 18,
                ..CAPPED
            },
            30,
        );
        model.run(light, 4);
        assert!(model.run(CAPPED, 10) >= 90);
    }

    #[test]
    fn a_journal_that_was_slowed_by_other_work_is_measured_again() {
        let mut model = Model::new();
        let few_in_flight = Device {
            segments: 40,
            ..CAPPED
        };
        model.run(
            Device {
                journal: 10,
                ..few_in_flight
            },
            1,
        );
        assert_eq!(model.run(few_in_flight, 55), 100);
        model.run(few_in_flight, 20);
        assert!(model.run(few_in_flight, 100) <= 2);
    }

    #[test]
    fn only_a_chosen_sync_of_segments_waits_and_never_for_long() {
        let mut model = Model::new();
        let at = |millis| Instant::from_nanos(0) + Duration::from_millis(millis);
        let parked = Waiting {
            logs: 16,
            bytes: 1 << 20,
            since: at(0),
            last: at(0),
            is_blocked: false,
        };
        assert_eq!(model.0.delay_sync(at(0), parked), None);
        model.run(CAPPED, 1);
        let delay = |now, parked| model.0.delay_sync(at(now), parked);
        assert_eq!(delay(0, parked), Some(at(6)));
        assert_eq!(delay(6, parked), None);
        assert_eq!(
            delay(
                22,
                Waiting {
                    last: at(22),
                    ..parked
                }
            ),
            Some(at(25))
        );
        assert_eq!(
            delay(
                0,
                Waiting {
                    bytes: 4 << 20,
                    ..parked
                }
            ),
            None
        );
        assert_eq!(
            delay(
                500,
                Waiting {
                    is_blocked: true,
                    ..parked
                }
            ),
            Some(at(506))
        );
        assert_eq!(
            delay(
                1000,
                Waiting {
                    is_blocked: true,
                    ..parked
                }
            ),
            None
        );
    }

    #[test]
    fn a_sync_of_segments_begins_once_the_bytes_that_clients_had_in_flight_are_back() {
        let mut model = Model::new();
        let pending_bytes = 1 << 20;
        model.run(
            Device {
                pending_bytes,
                ..CAPPED
            },
            1,
        );
        let now = model.1;
        let waits = |bytes| {
            let parked = Waiting {
                logs: 16,
                bytes,
                since: now,
                last: now,
                is_blocked: false,
            };
            model.0.delay_sync(now, parked).is_some()
        };
        assert!(waits(pending_bytes * 4 / 5));
        assert!(!waits(pending_bytes - 4096));
    }

    #[test]
    fn syncs_of_segments_that_take_long_are_judged_too() {
        let time = Duration::from_millis(200);
        for (segments, shares) in [(240, 0..10), (920, 90..101)] {
            let mut model = Model::new();
            let device = Device { segments, ..CAPPED };
            let mut in_segments = Duration::ZERO;
            while model.1 < Instant::from_nanos(0) + Duration::from_secs(100) {
                match model.0.commit_path() {
                    CommitPath::Journal => _ = model.commit(device, COMMIT),
                    CommitPath::Segments => {
                        model.commit(device, time);
                        in_segments += time;
                    }
                }
            }
            assert!(shares.contains(&in_segments.as_secs()), "{in_segments:?}");
        }
    }

    #[test]
    fn a_load_is_measured_from_its_own_beginning() {
        let mut model = Model::new();
        model.commit(CAPPED, COMMIT);
        model.commit(CAPPED, COMMIT);
        model.1 = model.1 + Duration::from_secs(2);
        assert!(model.run(CAPPED, 1) >= 70);
    }
}
