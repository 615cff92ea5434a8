//! A node's environment: disk, clock, randomness, and the exit handler.
//!
//! Out of scope: sockets ([`crate::net`]) and tasks ([`crate::task`]), which belong to the node's runtime and not to a
//! value that the node holds.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use chronik_types::{Instant, Timestamp, Uuid};
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

use crate::fs::{Disk, RealDisk};
use crate::sync::Mutex;
use crate::waits::{Wait, WaitCause, Waits};

/// The environment of one node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Env {
    /// The node's filesystem.
    pub disk: Arc<dyn Disk>,
    /// The node's monotonic and wall clocks.
    pub clock: Clock,
    /// The node's random number generator.
    pub rng: Rng,
    /// The handler that stops the node.
    pub exit: Exit,
    /// Tracks what the node's requests are waiting for.
    pub waits: Waits,
}

impl Env {
    /// Returns the real environment, for the only node of this process. From now on a panic stops the process with
    /// [`ExitCode::Internal`], as [`crate::panic`] describes.
    #[must_use]
    pub fn process() -> Self {
        let exit = Exit::process();
        crate::panic::install(exit.clone());
        Self {
            disk: Arc::new(RealDisk::new()),
            clock: Clock::real(),
            rng: Rng::from_entropy(),
            exit,
            waits: Waits::default(),
        }
    }

    /// Records that a request is blocked from now until the result is dropped.
    pub fn waiting_for(&self, cause: WaitCause) -> Wait {
        self.waits.begin(cause, self.clock.now())
    }
}

/// Monotonic and wall-clock time. Virtual in simulation.
#[derive(Clone, Debug)]
pub struct Clock {
    /// The zero point of the monotonic clock.
    start: tokio::time::Instant,
    /// Wall-clock milliseconds at `start`. With `None`, the system clock is read each time.
    wall_at_start: Option<Arc<AtomicI64>>,
    checks: Arc<Mutex<WallChecks>>,
}

/// What a wall clock is checked against.
#[derive(Clone, Copy, Debug, Default)]
struct WallChecks {
    reference: WallReference,
    /// The [offset](Clock::offset_ms) of the last time that was accepted as correct.
    accepted_ms: Option<i64>,
}

/// The reference that a wall clock is checked against to detect skew. The bounds are stored as
/// [offsets](Clock::offset_ms) from the monotonic clock, so a sudden jump of the wall clock is detected at once.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum WallReference {
    /// There is no reference, so the clock is assumed to be correct.
    #[default]
    None,
    /// The reference consists of other clocks, which have not been read yet.
    Unknown,
    /// According to the other clocks, this clock's offset should be between `min_ms` and `max_ms`. If the other clocks
    /// contradict each other, `min_ms` is the larger value.
    Bounds {
        /// The lower bound.
        min_ms: i64,
        /// The upper bound.
        max_ms: i64,
    },
}

/// If the wall clock differs by more than this from its reference, or from the time that was last accepted plus the
/// uptime since, no data is deleted by time.
const SKEW_MS_MAX: i64 = 5 * 60 * 1000;

impl Clock {
    /// The machine's own clocks.
    #[must_use]
    pub fn real() -> Self {
        Self {
            start: tokio::time::Instant::now(),
            wall_at_start: None,
            checks: Arc::default(),
        }
    }

    /// Clocks that follow tokio's virtual time from a fixed wall-clock moment.
    #[must_use]
    pub fn simulated(wall_at_start: Timestamp) -> Self {
        Self {
            start: tokio::time::Instant::now(),
            wall_at_start: Some(Arc::new(AtomicI64::new(wall_at_start.as_millis()))),
            checks: Arc::default(),
        }
    }

    /// Steps the wall clock of a simulation forward or back, for all clones. This affects neither the monotonic clock
    /// nor a real clock.
    pub fn step_wall(&self, by_ms: i64) {
        if let Some(start) = &self.wall_at_start {
            start.fetch_add(by_ms, Ordering::Relaxed);
        }
    }

    /// Monotonic time since this clock was made.
    #[must_use]
    pub fn now(&self) -> Instant {
        let nanos = self.start.elapsed().as_nanos();
        Instant::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    /// Wall-clock time.
    #[must_use]
    pub fn wall(&self) -> Timestamp {
        let millis = |d: Duration| i64::try_from(d.as_millis()).unwrap_or(i64::MAX);
        Timestamp::from_millis(match &self.wall_at_start {
            Some(start) => start.load(Ordering::Relaxed) + millis(self.start.elapsed()),
            None => std::time::SystemTime::now()
                .duration_since(std::time::UNIX_EPOCH)
                .map_or(0, millis),
        })
    }

    /// Returns `wall` minus the current monotonic time, in milliseconds. `wall` must have been read just now.
    #[must_use]
    pub fn offset_ms(&self, wall: Timestamp) -> i64 {
        let monotonic = i64::try_from(self.start.elapsed().as_millis()).unwrap_or(i64::MAX);
        wall.as_millis().saturating_sub(monotonic)
    }

    /// Sets what the wall clock is checked against, for all clones.
    pub fn set_reference(&self, reference: WallReference) {
        self.checks.lock().reference = reference;
    }

    /// Accepts `wall` as the correct current time, for all clones. Jumps are measured from it.
    pub fn accept(&self, wall: Timestamp) {
        self.checks.lock().accepted_ms = Some(self.offset_ms(wall));
    }

    /// Returns the wall-clock time, or after a jump the last accepted time plus the uptime since.
    #[must_use]
    pub fn steady_wall(&self) -> Timestamp {
        let wall = self.wall();
        Timestamp::from_millis(
            wall.as_millis()
                .saturating_sub(self.jump_of(wall).unwrap_or(0)),
        )
    }

    /// How far the wall clock has jumped, in milliseconds, if that is too far to trust it. A jump back is negative.
    #[must_use]
    pub fn jump_ms(&self) -> Option<i64> {
        self.jump_of(self.wall())
    }

    fn jump_of(&self, wall: Timestamp) -> Option<i64> {
        let accepted_ms = self.checks.lock().accepted_ms?;
        let jump = self.offset_ms(wall).saturating_sub(accepted_ms);
        (jump.saturating_abs() > SKEW_MS_MAX).then_some(jump)
    }

    /// Whether another clock with this [offset](Self::offset_ms) shows about the same time as the wall clock.
    #[must_use]
    pub fn agrees_with(&self, offset_ms: i64) -> bool {
        self.offset_ms(self.wall()).abs_diff(offset_ms) <= SKEW_MS_MAX.unsigned_abs()
    }

    /// Returns the wall-clock time for time-based deletion, or `None` while the clock may be far off.
    #[must_use]
    pub fn trusted_wall(&self) -> Option<Timestamp> {
        let wall = self.wall();
        let skew = self.skew_of(wall)?;
        (skew.saturating_abs() <= SKEW_MS_MAX && self.jump_of(wall).is_none()).then_some(wall)
    }

    /// How far the wall clock is ahead of its reference, in milliseconds, if that is too far to trust it. Returns
    /// `None` after a jump, because the other clocks may have jumped too, and then report their [`Self::steady_wall`].
    #[must_use]
    pub fn excessive_skew_ms(&self) -> Option<i64> {
        let wall = self.wall();
        let skew = self.skew_of(wall).filter(|_| self.jump_of(wall).is_none());
        skew.filter(|skew| skew.saturating_abs() > SKEW_MS_MAX)
    }

    /// Returns the wall-clock time, or the time that it should show if it is far behind or has jumped back. Use it to
    /// stamp data, so that the data does not look old once a slow clock has been corrected.
    #[must_use]
    pub fn latest_wall(&self) -> Timestamp {
        let wall = self.wall();
        let skew = self.skew_of(wall).filter(|skew| *skew < -SKEW_MS_MAX);
        let behind = skew.unwrap_or(0).min(self.jump_of(wall).unwrap_or(0));
        Timestamp::from_millis(wall.as_millis().saturating_sub(behind))
    }

    fn skew_of(&self, wall: Timestamp) -> Option<i64> {
        let reference = self.checks.lock().reference;
        match reference {
            WallReference::None => Some(0),
            WallReference::Unknown => None,
            WallReference::Bounds { min_ms, max_ms } => {
                let own = self.offset_ms(wall);
                let ahead = own.saturating_sub(max_ms).max(0);
                let behind = min_ms.saturating_sub(own).max(0);
                Some(if ahead >= behind { ahead } else { -behind })
            }
        }
    }

    /// Waits until the monotonic clock reaches `deadline`.
    pub async fn sleep_until(&self, deadline: Instant) {
        tokio::time::sleep_until(self.start + Duration::from_nanos(deadline.as_nanos())).await;
    }
}

/// Random numbers: from the system's entropy, or in simulation from the seed alone.
#[derive(Clone, Debug)]
pub struct Rng(Arc<Mutex<SmallRng>>);

impl Rng {
    /// Seeded by the operating system.
    #[must_use]
    pub fn from_entropy() -> Self {
        Self(Arc::new(Mutex::new(SmallRng::from_os_rng())))
    }

    /// The same sequence for the same seed.
    #[must_use]
    pub fn seeded(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(SmallRng::seed_from_u64(seed))))
    }

    /// 64 random bits.
    #[must_use]
    pub fn next_u64(&self) -> u64 {
        self.0.lock().random()
    }

    /// Returns a number in `0..bound`; `bound` is at least 1.
    #[must_use]
    pub fn below(&self, bound: u64) -> u64 {
        self.next_u64() % bound.max(1)
    }

    /// A random uuid whose text does not start with a dash (Kafka's tools take that for an option).
    #[must_use]
    pub fn uuid(&self) -> Uuid {
        loop {
            let mut bytes = [0; 16];
            bytes[..8].copy_from_slice(&self.next_u64().to_le_bytes());
            bytes[8..].copy_from_slice(&self.next_u64().to_le_bytes());
            let uuid = Uuid::from_random(bytes);
            if !uuid.starts_with_dash() {
                return uuid;
            }
        }
    }
}

/// Documented exit codes of the process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum ExitCode {
    /// The process stopped on request.
    Success = 0,
    /// A failure that has no more specific code.
    Failure = 1,
    /// The command line or configuration is wrong.
    Usage = 2,
    /// The data directory is locked, belongs to another node or cluster, has a newer format, is read-only, or is
    /// damaged.
    DataDirectory = 3,
    /// An address is in use or cannot be bound.
    Address = 4,
    /// A write or sync of journal, log or metadata log failed.
    Storage = 5,
    /// An invariant is broken: a panic under a lock, or in a task that owns state.
    Internal = 6,
    /// Another process has replaced this node in the cluster, or the node was removed from the cluster.
    Replaced = 7,
}

/// The advice to the operator that accompanies [`ExitCode::DataDirectory`] when the directory has lost data.
pub const MOVE_ASIDE: &str = "Move the data directory aside and restart: the node replicates its data from the other \
                              nodes. On a single node, restore a backup";

/// Stops the node. In production, the process exits at once, without running destructors. In simulation, the host is
/// stopped.
#[derive(Clone)]
pub struct Exit(Arc<End>);

type End = dyn Fn(ExitCode, &str) + Send + Sync;

impl std::fmt::Debug for Exit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Exit")
    }
}

impl Exit {
    /// Logs the reason and ends the process.
    fn process() -> Self {
        Self(Arc::new(|code, reason| {
            tracing::error!(
                event = "ending",
                exit_code = code as u8,
                "exiting: {reason}"
            );
            std::process::exit(i32::from(code as u8));
        }))
    }

    /// Returns a handler that calls `end` instead of exiting, for example to mark a simulated host as dead.
    #[must_use]
    pub fn with(end: impl Fn(ExitCode, &str) + Send + Sync + 'static) -> Self {
        Self(Arc::new(end))
    }

    /// Stops the node and never returns. In simulation, the caller's task stays parked until its host is removed, so
    /// that no code runs after a fatal failure.
    pub async fn fatal(&self, code: ExitCode, reason: &str) -> ! {
        (self.0)(code, reason);
        std::future::pending::<()>().await;
        unreachable!("a pending future is never ready")
    }

    /// Like [`Exit::fatal`], for callers that cannot await. The caller must do nothing more afterwards.
    pub fn request(&self, code: ExitCode, reason: &str) {
        (self.0)(code, reason);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_simulated_clock_follows_virtual_time_alone() {
        let clock = Clock::simulated(Timestamp::from_millis(1_000));
        assert_eq!(clock.now(), Instant::from_nanos(0));
        clock.sleep_until(Instant::from_nanos(5_000_000_000)).await;
        assert_eq!(clock.now(), Instant::from_nanos(5_000_000_000));
        assert_eq!(clock.wall(), Timestamp::from_millis(6_000));
        // A deadline in the past causes no wait.
        clock.sleep_until(Instant::from_nanos(1)).await;
        assert_eq!(clock.wall(), Timestamp::from_millis(6_000));
        clock.clone().step_wall(-2_000);
        assert_eq!(clock.wall(), Timestamp::from_millis(4_000));
        assert_eq!(clock.now(), Instant::from_nanos(5_000_000_000));
    }

    #[tokio::test(start_paused = true)]
    async fn sleeping_until_the_maximum_instant_does_not_overflow() {
        let clock = Clock::simulated(Timestamp::from_millis(0));
        let forever = clock.sleep_until(Instant::from_nanos(u64::MAX));
        let hour = Duration::from_secs(3600);
        assert!(tokio::time::timeout(hour, forever).await.is_err());
    }

    #[test]
    fn the_real_clock_never_goes_back_and_knows_the_date() {
        let clock = Clock::real();
        let first = clock.now();
        assert!(clock.now() >= first);
        let year_2024 = Timestamp::from_millis(1_704_067_200_000);
        assert!(clock.wall() > year_2024);
    }

    #[test]
    fn the_same_seed_gives_the_same_numbers_and_uuids() {
        let draw = |rng: Rng| {
            let numbers: Vec<_> = (0..100).map(|bound| rng.below(bound)).collect();
            (numbers, rng.uuid(), rng.next_u64())
        };
        assert_eq!(draw(Rng::seeded(7)), draw(Rng::seeded(7)));
        assert_ne!(draw(Rng::seeded(7)), draw(Rng::seeded(8)));
        assert_ne!(draw(Rng::from_entropy()), draw(Rng::from_entropy()));
    }

    #[test]
    fn a_number_below_a_bound_is_below_it() {
        let rng = Rng::seeded(1);
        for bound in [1, 2, 3, 1000, u64::MAX] {
            assert!((0..1000).all(|_| rng.below(bound) < bound));
        }
        assert_eq!(rng.below(0), 0);
    }

    #[test]
    fn no_uuid_starts_with_a_dash() {
        let rng = Rng::seeded(1);
        assert!((0..1000).all(|_| !rng.uuid().to_string().starts_with('-')));
    }

    #[test]
    fn clones_of_an_rng_share_one_sequence() {
        let rng = Rng::seeded(1);
        let both = [rng.clone().next_u64(), rng.next_u64()];
        let one = Rng::seeded(1);
        assert_eq!(both, [one.next_u64(), one.next_u64()]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_fatal_exit_calls_the_handler_once_and_never_returns() {
        let requested = Arc::new(Mutex::new(Vec::new()));
        let into = Arc::clone(&requested);
        let exit = Exit::with(move |code, reason| {
            into.lock().push((code, reason.to_owned()));
        });
        let fatal = exit.fatal(ExitCode::Storage, "sync failed");
        assert!(
            tokio::time::timeout(Duration::from_secs(60), fatal)
                .await
                .is_err()
        );
        assert_eq!(
            *requested.lock(),
            [(ExitCode::Storage, "sync failed".to_owned())]
        );
    }
}
