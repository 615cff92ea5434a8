//! A simulated object store. Its requests can be slow, hang, fail, lose their response or land (take effect) late, and
//! the store is sometimes full.
//!
//! Each machine has its own good and bad periods. A write is in flight once it is requested, so it can land even after
//! its process has died. Reads and listings show only the writes that have landed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use chronik_io::fs::IoFuture;
use chronik_io::store::{ObjectStore, Store, StoreUrl};
use chronik_io::{Clock, Rng};
use chronik_remote::Version;
use chronik_settings::NodeConfig;
use tokio::time::sleep;

use crate::machine_fault::{coin, millis, pick};
use crate::recorder::Recorder;

/// The machine index that represents the clients.
const CLIENTS: usize = usize::MAX;
const LATE_MS_MAX: u64 = 6_000;
/// A request that hangs fails after a time in this range, as if the store's client had timed out.
const HANG_MS: (u64, u64) = (4_000, 12_000);

/// How the store treats a machine's requests for a while.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Period {
    Good,
    Slow,
    /// Some requests hang, fail, lose their response or land late.
    Flaky,
    Down,
    /// The store refuses new objects.
    Full,
}

/// The outcome and timing of one request.
struct RequestOutcome {
    /// The delay until the request takes effect, or `None` if it never does.
    lands: Option<Duration>,
    responds: Duration,
    succeeds: bool,
}

/// A key and its new object. `None` deletes the key.
pub(super) type Write = (String, Option<Bytes>);

#[derive(Debug, Default)]
struct State {
    live: BTreeMap<String, Bytes>,
    /// All objects that were ever stored, including deleted ones.
    ever: BTreeMap<String, Bytes>,
    requested: BTreeSet<String>,
    /// The writes in flight, by landing time and sequence number.
    in_flight: BTreeMap<(Duration, u64), Write>,
    writes: u64,
    /// The writes that have landed and that the checker has not yet taken.
    landed: Vec<Write>,
    /// The keys of `horizon/` and `catalog/` objects whose write failed and may never land. The keys stay here until
    /// the checker takes them. The checker needs them because a node may delete objects based on a horizon or a catalog
    /// even if its write failed.
    unconfirmed: Vec<String>,
    /// Each machine's current period, and the time at which the period ends.
    periods: BTreeMap<usize, (Period, Duration)>,
    is_healed: bool,
    /// The periods that a scenario has set. They apply even while `is_healed` turns the random faults off.
    scripted: BTreeMap<usize, Period>,
}

impl State {
    fn land(&mut self, id: (Duration, u64)) {
        let Some((key, object)) = self.in_flight.remove(&id) else {
            return;
        };
        match &object {
            Some(bytes) => {
                self.ever.insert(key.clone(), bytes.clone());
                self.live.insert(key.clone(), bytes.clone());
            }
            None => drop(self.live.remove(&key)),
        }
        self.landed.push((key, object));
    }
}

/// A handle to the simulated store. It is cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct SimStore {
    state: Arc<Mutex<State>>,
    rng: Rng,
    recorder: Recorder,
    interval: Duration,
    pub(super) window: Duration,
    /// The restore window, as a value for `chronik.remote.restore.window.ms`.
    pub(crate) window_ms: &'static str,
    sizes: (u64, usize),
    /// The minimum one-way latency of a request.
    distance: Duration,
}

impl SimStore {
    /// Creates a store with random backup settings for the nodes. The size limits are so small that, within seconds,
    /// chunks fill up, are merged and are listed in pages.
    pub(crate) fn draw(seed: u64, recorder: &Recorder) -> Self {
        let rng = Rng::seeded(seed ^ 0x0057_04e5);
        let choose = |values: &[u64]| pick(&rng, values).unwrap_or_default();
        let window_ms = pick(&rng, &["1500", "4000", "8000"]).unwrap_or_default();
        let interval = choose(&[200, 500]);
        let window = window_ms.parse().unwrap_or_default();
        let sizes = (
            choose(&[4 << 10, 64 << 10]),
            pick(&rng, &[4, 8]).unwrap_or(4),
        );
        // Some seeds have no minimum latency, because a nearby store exposes different races.
        let distance = choose(&[25, 25, 25, 0]);
        recorder.note(format_args!(
            "settings: backup every {interval} ms, window {window} ms, sizes {sizes:?}, {distance} ms away"
        ));
        Self {
            state: Arc::default(),
            recorder: recorder.clone(),
            interval: Duration::from_millis(interval),
            window: Duration::from_millis(window),
            window_ms,
            sizes,
            distance: Duration::from_millis(distance),
            rng,
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn open(objects: impl ObjectStore + 'static) -> Store {
        Store {
            url: StoreUrl::Directory("/store".into()),
            objects: Arc::new(objects),
        }
    }

    /// Turns a node's backup on.
    pub(crate) fn attach(&self, machine: usize, clock: &Clock, config: &mut NodeConfig) -> Store {
        let store = Self::open(Remote {
            store: self.clone(),
            machine,
            clock: Some(clock.clone()),
        });
        config.remote_url = Some(store.url.clone());
        config.backup_sizes = Some(self.sizes);
        config.upload_interval = self.interval;
        store
    }

    /// Returns the store as a restore client accesses it.
    pub(crate) fn for_clients(&self) -> Store {
        Self::open(Remote {
            store: self.clone(),
            machine: CLIENTS,
            clock: None,
        })
    }

    /// Returns a read-only view for the checker, without delays or faults.
    pub(super) fn view(&self, has_deleted: bool) -> Store {
        Self::open(View(self.clone(), has_deleted))
    }

    /// Turns the random faults off (`true`) or on (`false`).
    pub(crate) fn set_healed(&self, is_healed: bool) {
        self.lock().is_healed = is_healed;
    }

    /// Sets a machine's period until the next call. `None` makes the period random again.
    pub(crate) fn script(&self, machine: usize, period: Option<Period>) {
        self.recorder.note(format_args!(
            "the store is to be {period:?} for machine {machine}"
        ));
        let scripted = &mut self.lock().scripted;
        match period {
            Some(period) => scripted.insert(machine, period),
            None => scripted.remove(&machine),
        };
    }

    pub(super) fn keys(&self) -> Vec<String> {
        self.lock().live.keys().cloned().collect()
    }

    /// Applies the writes that are due. Returns all writes that have landed since the last call.
    pub(super) fn settle(&self, now: Duration) -> Vec<Write> {
        let mut state = self.lock();
        while let Some(id) = state
            .in_flight
            .keys()
            .next()
            .copied()
            .filter(|id| id.0 <= now)
        {
            state.land(id);
        }
        std::mem::take(&mut state.landed)
    }

    pub(super) fn take_unconfirmed(&self) -> Vec<String> {
        std::mem::take(&mut self.lock().unconfirmed)
    }

    pub(crate) fn has_late_writes(&self, now: Duration) -> bool {
        let last = self.lock().in_flight.keys().next_back().copied();
        last.is_some_and(|(lands, _)| lands > now + Duration::from_millis(50))
    }

    fn period(&self, machine: usize, now: Duration) -> Period {
        let mut state = self.lock();
        if let Some(period) = state.scripted.get(&machine) {
            return *period;
        }
        if state.is_healed {
            return Period::Good;
        }
        let (period, end) = state.periods.entry(machine).or_insert((Period::Good, now));
        if *end <= now {
            *period = match self.rng.below(12) {
                0 => Period::Down,
                1 => Period::Slow,
                2..=4 => Period::Flaky,
                5 => Period::Full,
                _ => Period::Good,
            };
            *end = now + millis(&self.rng, 300, 3_000);
            self.recorder.note(format_args!(
                "the store is {period:?} for machine {machine}"
            ));
        }
        *period
    }

    fn read(&self, key: &str, range: Range<u64>, has_deleted: bool) -> io::Result<Bytes> {
        let state = self.lock();
        let objects = if has_deleted {
            &state.ever
        } else {
            &state.live
        };
        let object = objects.get(key).ok_or(io::ErrorKind::NotFound)?;
        let within = |at: u64| usize::try_from(at).unwrap_or(usize::MAX).min(object.len());
        Ok(object.slice(within(range.start)..within(range.end)))
    }

    fn names(&self, prefix: &str) -> Vec<String> {
        let state = self.lock();
        let mut names = Vec::new();
        let prefix = if prefix.is_empty() {
            String::new()
        } else {
            format!("{prefix}/")
        };
        let mut from = prefix.clone();
        while let Some((key, _)) = state.live.range(from..).next()
            && let Some(rest) = key.strip_prefix(&prefix)
        {
            let name = rest.split('/').next().unwrap_or(rest);
            // Continue the search after this name. For a folder, appending `0` skips all keys inside the folder,
            // because `0` follows `/` in ASCII.
            from = if name == rest {
                format!("{key}\0")
            } else {
                format!("{prefix}{name}0")
            };
            names.push(name.to_owned());
        }
        names
    }
}

#[derive(Debug)]
struct Remote {
    store: SimStore,
    machine: usize,
    clock: Option<Clock>,
}

fn failure() -> io::Error {
    io::Error::other("the simulated store fails")
}

impl Remote {
    fn fate(&self, now: Duration, is_put: bool) -> RequestOutcome {
        let period = self.store.period(self.machine, now);
        let rng = &self.store.rng;
        // While the store's faults are on, the clients' requests have no minimum latency. The restore window is so
        // short that a slow restore would hardly ever finish before the nodes delete the objects that it reads.
        let is_near = self.machine == CLIENTS && !self.store.lock().is_healed;
        let distance = self.store.distance * u32::from(!is_near);
        let leg = || distance + millis(rng, 0, if period == Period::Slow { 400 } else { 3 });
        let there = leg();
        let mut back = leg();
        let (lands, succeeds) = match (period, rng.below(20)) {
            (Period::Down, _) | (Period::Flaky, 0) => (None, false),
            (Period::Full, _) if is_put => (None, false),
            (Period::Flaky, 1) => (Some(there), false),
            (Period::Flaky, 2) => (Some(millis(rng, 10, LATE_MS_MAX)), false),
            (Period::Flaky, 3) if rng.below(4) == 0 => {
                back = millis(rng, HANG_MS.0, HANG_MS.1);
                (coin(rng).then_some(there), false)
            }
            _ => (Some(there), true),
        };
        RequestOutcome {
            lands,
            responds: there + back,
            succeeds,
        }
    }

    fn write(&self, write: Write) -> IoFuture<()> {
        let store = self.store.clone();
        let now = turmoil::sim_elapsed().unwrap_or_default();
        let fate = self.fate(now, write.1.is_some());
        if let (key, Some(object)) = &write
            && !fate.succeeds
            && (key.contains("/horizon/") || key.contains("/catalog/"))
        {
            let mut state = store.lock();
            state.ever.insert(key.clone(), object.clone());
            state.unconfirmed.push(key.clone());
        }
        let id = fate.lands.map(|lands| {
            let mut state = store.lock();
            state.writes += 1;
            let id = (now + lands, state.writes);
            state.in_flight.insert(id, write);
            id
        });
        Box::pin(async move {
            sleep(fate.responds).await;
            let id = id.filter(|_| fate.succeeds).ok_or_else(failure)?;
            store.lock().land(id);
            Ok(())
        })
    }

    fn send_read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&SimStore) -> io::Result<T> + Send + 'static,
    ) -> IoFuture<T> {
        let store = self.store.clone();
        let fate = self.fate(turmoil::sim_elapsed().unwrap_or_default(), false);
        Box::pin(async move {
            let there = fate
                .lands
                .filter(|_| fate.succeeds)
                .unwrap_or(fate.responds);
            sleep(there).await;
            let result = if fate.succeeds {
                read(&store)
            } else {
                Err(failure())
            };
            sleep(fate.responds.saturating_sub(there)).await;
            result
        })
    }
}

impl ObjectStore for Remote {
    fn put(&self, key: &str, parts: Vec<Bytes>) -> IoFuture<()> {
        let recorder = &self.store.recorder;
        if !self.store.lock().requested.insert(key.to_owned()) {
            recorder.violation(format_args!("I18: {key} is written twice"));
        }
        let mark = key
            .split_once("/horizon/")
            .and_then(|(_, name)| name.parse::<Version>().ok());
        if let (Some(mark), Some(clock)) = (mark, &self.clock) {
            let age = u128::try_from(clock.wall().as_millis() - mark.time.as_millis());
            if age.unwrap_or(0) < self.store.window.as_millis() {
                recorder.violation(format_args!("I18: {key} lies inside the window"));
            }
        }
        self.write((key.to_owned(), Some(parts.concat().into())))
    }

    fn get(&self, key: &str, range: Range<u64>) -> IoFuture<Bytes> {
        let key = key.to_owned();
        self.send_read(move |store| store.read(&key, range, false))
    }

    fn list(&self, prefix: &str) -> IoFuture<Vec<String>> {
        let prefix = prefix.to_owned();
        self.send_read(move |store| Ok(store.names(&prefix)))
    }

    fn delete(&self, key: &str) -> IoFuture<()> {
        self.write((key.to_owned(), None))
    }
}

/// The checker's view of the store. If the flag is set, the view also reads deleted objects.
#[derive(Debug)]
struct View(SimStore, bool);

impl ObjectStore for View {
    fn put(&self, _: &str, _: Vec<Bytes>) -> IoFuture<()> {
        unreachable!("the checker only reads")
    }

    fn get(&self, key: &str, range: Range<u64>) -> IoFuture<Bytes> {
        Box::pin(std::future::ready(self.0.read(key, range, self.1)))
    }

    fn list(&self, prefix: &str) -> IoFuture<Vec<String>> {
        Box::pin(std::future::ready(Ok(self.0.names(prefix))))
    }

    fn delete(&self, _: &str) -> IoFuture<()> {
        unreachable!("the checker only reads")
    }
}
