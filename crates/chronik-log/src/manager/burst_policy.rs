//! Decides when the writeback of segments is deferred, so that the journal gets the disk's full bandwidth during a
//! burst of appends.
//!
//! ```text
//! steady ─ load begins, the journal has space ─► deferring ─ the backlog is written back ─► steady
//!            load: nothing is written back at first, then more and more as space and time run out
//!            pause: the backlog is written back at once
//! ```
//!
//! While writeback is deferred, the usual triggers of writeback are suspended:
//! - Appends start no writeback.
//! - Large appends bypass the journal only if the device is saturated.
//! - The journal's size triggers no checkpoint. A checkpoint that is needed for another reason is never delayed.
//!
//! A load may last so long that writeback has to resume. Writeback is then not deferred again until that load has
//! paused for a second. Out of scope: I/O, which is in `bursts`.

use std::time::Duration;

use chronik_types::Instant;

use crate::config::LogManagerOptions;

/// If the append rate stays below the burst rate for this long, the backlog is written back at once.
const PAUSE: Duration = Duration::from_millis(250);
/// After this long without load, the load counts as ended and the journal may grow. The time is long enough that a disk
/// stall is seldom mistaken for the end of the load.
const IDLE: Duration = Duration::from_secs(1);
/// These two ranges control how writeback resumes. Writeback ramps up as a value rises from the first number to the
/// second. For `RESUME_AT_SHARE`, the value is the used share of the journal's space. For `RESUME_AT_AGE`, the value is
/// the duration of the load in seconds.
const RESUME_AT_SHARE: (f64, f64) = (0.5, 0.75);
const RESUME_AT_AGE: (f64, f64) = (10.0, 14.0);
/// The journal may grow if a burst reaches `large_bytes` within this time.
const GROWTH_WINDOW: Duration = Duration::from_secs(8);
/// Once writeback has resumed, at least this many bytes are written back for each byte that arrives.
const PACE_MIN: f64 = 2.0;
/// The size of one writeback step is `checkpoint_bytes` divided by one of these constants. `STEP_PARTS_MIN` gives the
/// smallest step, and `STEP_PARTS_MAX` gives the largest step. `STEP_PARTS_IN_PAUSE` applies while the load pauses. The
/// size is limited because a journal write may have to wait for a step to finish.
const STEP_PARTS_MIN: u64 = 64;
const STEP_PARTS_IN_PAUSE: u64 = 8;
const STEP_PARTS_MAX: u64 = 2;

/// The policy's input for one step.
#[derive(Clone, Copy, Debug)]
pub(super) struct Observed {
    pub(super) now: Instant,
    /// Bytes made durable since the start, through the journal or its bypass.
    pub(super) load: u64,
    /// Bytes journaled since the last checkpoint began.
    pub(super) used: u64,
    /// Bytes that the journal can take before it needs a checkpoint.
    pub(super) free_space: u64,
}

/// What to do next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// Wait until the load reaches [`BurstPolicy::next_sample`], or until this time.
    Wait(Option<Instant>),
    /// Write back up to this many bytes, then call [`BurstPolicy::note_written_back`].
    WriteBack(u64),
    /// Preallocate a piece of an additional journal file. If the journal already has all its files, call
    /// [`BurstPolicy::note_grown`] instead.
    Grow,
}

/// A period of load without an idle gap.
#[derive(Clone, Copy, Debug)]
struct Busy {
    since: Instant,
    last_seen: Instant,
}

/// The state that decides when writeback is deferred.
#[derive(Debug)]
pub(super) struct BurstPolicy {
    bytes_per_second: u64,
    checkpoint_bytes: u64,
    /// The free journal space that is needed to absorb a burst. A burst of this size also lets the journal grow.
    large_bytes: u64,
    /// The time of the last sample, and the value of `Observed::load` at that time.
    sample: (Instant, u64),
    /// The most recent period of load. This period may already have ended.
    busy: Option<Busy>,
    /// The bytes that are not written back yet. `None` unless writeback is deferred.
    backlog: Option<u64>,
    /// Whether the current load has lasted so long that writeback had to resume. Writeback is not deferred again for
    /// this load.
    is_sustained: bool,
    /// The bytes of the backlog that should be written back now.
    due: u64,
    /// When the current [`GROWTH_WINDOW`] began, and the bytes of load in it.
    window: (Instant, u64),
    wants_growth: bool,
}

impl BurstPolicy {
    pub(super) fn new(options: &LogManagerOptions, now: Instant) -> Self {
        Self {
            bytes_per_second: options.burst_bytes_per_second,
            checkpoint_bytes: options.checkpoint_bytes,
            large_bytes: options.burst_bytes_min(),
            sample: (now, 0),
            busy: None,
            backlog: None,
            is_sustained: false,
            due: 0,
            window: (now, 0),
            wants_growth: false,
        }
    }

    pub(super) fn is_deferring(&self) -> bool {
        self.backlog.is_some()
    }

    /// The value of [`Observed::load`] at which the next sample is due. The distance between samples is measured in
    /// bytes, and corresponds to a tenth of a second at the burst rate.
    pub(super) fn next_sample(&self) -> u64 {
        self.sample.1 + self.bytes_per_second.div_ceil(10).max(1)
    }

    pub(super) fn step(&mut self, observed: Observed) -> Step {
        if observed.load >= self.next_sample() {
            self.take_sample(observed);
        }
        let Some(busy) = self.busy else {
            return Step::Wait(None);
        };
        let is_paused = observed.now >= busy.last_seen + PAUSE;
        // The backlog cannot exceed the bytes journaled since the last checkpoint, because that checkpoint has written
        // back all earlier bytes.
        let backlog = self.backlog.map(|backlog| backlog.min(observed.used));
        let is_resuming = is_paused || pressure(busy, observed) > 0.0;
        let is_caught_up = |backlog| is_resuming && backlog <= self.checkpoint_bytes / 2;
        self.backlog = backlog.filter(|backlog| observed.free_space > 0 && !is_caught_up(*backlog));
        self.is_sustained |= !is_paused && pressure(busy, observed) > 0.0;
        self.due = self.due.min(self.backlog.unwrap_or(0));
        let part = |parts: u64| self.checkpoint_bytes.div_ceil(parts);
        match self.backlog {
            Some(_) if is_paused => Step::WriteBack(part(STEP_PARTS_IN_PAUSE)),
            Some(_) if self.due >= part(STEP_PARTS_MIN) => {
                Step::WriteBack(self.due.min(part(STEP_PARTS_MAX)))
            }
            Some(_) => Step::Wait(Some(busy.last_seen + PAUSE)),
            None if !self.wants_growth => Step::Wait(None),
            None if observed.now >= busy.last_seen + IDLE => Step::Grow,
            None => Step::Wait(Some(busy.last_seen + IDLE)),
        }
    }

    /// Records a writeback of `bytes`. Zero means that no segment has anything left to write back.
    pub(super) fn note_written_back(&mut self, bytes: u64) {
        self.due = self.due.saturating_sub(bytes);
        let backlog = self.backlog.filter(|_| bytes > 0);
        self.backlog = backlog.map(|backlog| backlog.saturating_sub(bytes));
    }

    /// Records that the journal cannot grow any further.
    pub(super) fn note_grown(&mut self) {
        self.wants_growth = false;
    }

    fn take_sample(&mut self, observed: Observed) {
        let Observed {
            now,
            load,
            free_space,
            ..
        } = observed;
        let (before, load_before) = std::mem::replace(&mut self.sample, (now, load));
        let bytes = load - load_before;
        if bytes as f64 >= self.bytes_per_second as f64 * now.since(before).as_secs_f64() {
            // Measure the idle gap up to the previous sample, not up to now. A long writeback step can delay this
            // sample, and that delay must not count as a pause.
            let ongoing = self.busy.filter(|busy| before < busy.last_seen + IDLE);
            let ongoing = ongoing.filter(|_| self.is_deferring() || now < before + IDLE);
            // If the previous load was not sustained, even a short gap is enough to start a new burst.
            let is_new = ongoing.is_none_or(|busy| {
                !self.is_sustained && !self.is_deferring() && now >= busy.last_seen + PAUSE
            });
            let ongoing = ongoing.filter(|_| !is_new);
            self.is_sustained &= !is_new;
            if is_new && free_space >= self.large_bytes {
                self.backlog.get_or_insert(0);
            }
            self.busy = Some(Busy {
                since: ongoing.map_or(now, |busy| busy.since),
                last_seen: now,
            });
            if self.window.1 == 0 || now >= self.window.0 + GROWTH_WINDOW {
                self.window = (now, 0);
            }
            self.window.1 += bytes;
            self.wants_growth |= self.window.1 >= self.large_bytes;
        }
        if let Some((backlog, busy)) = self.backlog.as_mut().zip(self.busy) {
            *backlog += bytes;
            // At this pace, the backlog is written back by the time the journal's space runs out.
            let pace = PACE_MIN.max(1.0 + *backlog as f64 / free_space.max(1) as f64);
            let due = bytes as f64 * pace * pressure(busy, observed);
            self.due = self.due.saturating_add(due as u64);
        }
    }
}

/// How far writeback has resumed, from 0 to 1.
fn pressure(busy: Busy, observed: Observed) -> f64 {
    let ramp = |value: f64, (from, to): (f64, f64)| ((value - from) / (to - from)).clamp(0.0, 1.0);
    let share = observed.used as f64 / (observed.used + observed.free_space).max(1) as f64;
    let age = observed.now.since(busy.since).as_secs_f64();
    ramp(share, RESUME_AT_SHARE).max(ramp(age, RESUME_AT_AGE))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const TICK: Duration = Duration::from_millis(10);

    /// A journal and a disk that follow the policy.
    struct Model {
        policy: BurstPolicy,
        observed: Observed,
        /// The bytes written back in each tick.
        written: Vec<u64>,
        growth_steps: usize,
    }

    impl Model {
        fn new(free_mib: u64) -> Self {
            let now = Instant::from_nanos(0);
            Self {
                policy: BurstPolicy::new(&LogManagerOptions::default(), now),
                observed: Observed {
                    now,
                    load: 0,
                    used: 0,
                    free_space: free_mib * MIB,
                },
                written: Vec::new(),
                growth_steps: 0,
            }
        }

        /// Runs a load, and returns the MiB written back. Each tick has one step of the policy.
        fn run(&mut self, mib_per_second: u64, millis: u64) -> u64 {
            let first = self.written.len();
            for _ in 0..millis / 10 {
                let bytes = mib_per_second * MIB / 100;
                let observed = &mut self.observed;
                observed.now = observed.now + TICK;
                observed.load += bytes;
                observed.used += bytes;
                observed.free_space = observed
                    .free_space
                    .checked_sub(bytes)
                    .expect("the journal is full");
                match self.policy.step(*observed) {
                    Step::WriteBack(bytes) => {
                        self.policy.note_written_back(bytes);
                        self.written.push(bytes);
                    }
                    Step::Grow => self.growth_steps += 1,
                    Step::Wait(_) => self.written.push(0),
                }
                if !self.policy.is_deferring() && observed.used >= 64 * MIB {
                    observed.free_space += std::mem::take(&mut observed.used);
                }
            }
            self.written[first..].iter().sum::<u64>() / MIB
        }
    }

    #[test]
    fn a_burst_is_written_back_in_the_pause_after_it_and_the_next_one_is_absorbed_too() {
        let mut model = Model::new(1920);
        for _ in 0..2 {
            assert_eq!(model.run(240, 4000), 0);
            assert!(model.policy.is_deferring());
            assert!(model.run(0, 2000) > 900);
            assert!(!model.policy.is_deferring());
        }
    }

    #[test]
    fn a_sustained_load_resumes_writeback_gradually_before_the_journal_fills_and_stays_steady() {
        for (rate, free_space) in [(20, 1920), (100, 1920), (400, 1920), (400, 384)] {
            let mut model = Model::new(free_space);
            model.run(rate, 30_000);
            assert!(!model.policy.is_deferring(), "{rate} MiB/s");
            let mut per_100_ms = model
                .written
                .chunks(10)
                .map(|ticks| ticks.iter().sum::<u64>());
            let first = per_100_ms.find(|bytes| *bytes > 0).unwrap();
            assert!(first < rate * MIB / 10 * 3, "{rate} MiB/s: {first}");
            model.run(0, 500);
            assert_eq!(model.run(rate, 2000), 0, "a stall does not end the load");
            assert!(!model.policy.is_deferring());
        }
    }

    #[test]
    fn a_burst_that_closely_follows_a_small_one_is_absorbed() {
        let mut model = Model::new(1920);
        model.run(200, 250);
        model.run(0, 700);
        assert!(!model.policy.is_deferring());
        assert_eq!(model.run(200, 4000), 0);
        assert!(model.policy.is_deferring());
    }

    #[test]
    fn a_light_load_or_a_small_journal_defers_nothing() {
        for (rate, free_space) in [(5, 1920), (200, 128)] {
            let mut model = Model::new(free_space);
            for _ in 0..100 {
                model.run(rate, 100);
                assert!(!model.policy.is_deferring(), "{rate} MiB/s");
            }
        }
    }

    #[test]
    fn the_journal_grows_only_in_a_pause_after_a_large_burst() {
        for (rate, grows) in [(20, false), (200, true)] {
            let mut model = Model::new(128);
            model.run(rate, 60_000);
            model.run(0, 900);
            assert_eq!(model.growth_steps, 0);
            model.run(5, 500);
            assert_eq!(model.growth_steps > 0, grows, "{rate} MiB/s");
        }
    }

    #[test]
    fn a_checkpoint_or_a_deleted_topic_ends_the_backlog() {
        let mut model = Model::new(1920);
        model.run(200, 3000);
        model.observed.used = 0;
        assert_eq!(model.run(0, 2000), 0);
        model.run(200, 3000);
        model.policy.note_written_back(0);
        assert!(!model.policy.is_deferring());
    }
}
