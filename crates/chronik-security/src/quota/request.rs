//! The quotas of one request, and the muting of its connection.
//!
//! A handler records what its request uses. The longest of the resulting throttle times is returned in the response,
//! and the connection reads no request for that long (KIP-219).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chronik_controller::{ClientQuotas, QuotaKey, ResolvedQuota};
use chronik_io::sync::Mutex;
use chronik_types::{Instant, Principal};

use super::{ClientKey, Quotas, Table};

/// User names and client ids are truncated to this length, so long names with the same prefix share a bucket. The limit
/// is greater than the longest name that a quota can be configured for.
const NAME_BYTES_MAX: usize = 600;
/// The longest time for which a connection is muted. A muted connection does not notice that its client has
/// disconnected, so under a tiny quota it would otherwise count towards the connection limits for days. Kafka closes
/// such a connection as idle after the same time.
const MUTE_MAX: Duration = Duration::from_secs(600);

/// The share of `consumer_byte_rate` for which live consumers, which read at the log end, have priority over consumers
/// that are catching up.
const LIVE_SHARE: f64 = 0.5;

/// The quotas that apply to one request.
pub struct RequestQuota {
    quotas: Arc<Quotas>,
    user: Arc<str>,
    client_id: Arc<str>,
    /// The limits, indexed by [`QuotaKey`].
    limits: [Option<ResolvedQuota>; QuotaKey::ALL.len()],
    /// The size of the request with its header.
    request_bytes: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Thread time that is not recorded yet.
    thread_time: Duration,
    is_time_exempt: bool,
    /// Whether [`RequestQuota::admit_live_fetch`] has admitted the request.
    is_live_fetch: bool,
    /// The longest throttle so far, and its quota.
    throttle: Option<(Duration, QuotaKey)>,
}

impl RequestQuota {
    /// Returns `None` if no quota applies to this client.
    pub fn new(
        quotas: &Arc<Quotas>,
        configured: &ClientQuotas,
        principal: &Principal,
        client_id: &str,
        request_bytes: usize,
    ) -> Option<Self> {
        // An OIDC account must not share the quota of a local user with the same name.
        let user = if principal.is_oidc() {
            principal.as_str()
        } else {
            principal.name()
        };
        let user = truncated(user);
        let client_id = truncated(client_id);
        let limits = configured.resolve(&user, &client_id);
        limits.iter().any(Option::is_some).then(|| Self {
            quotas: Arc::clone(quotas),
            user,
            client_id,
            limits,
            request_bytes,
            state: Mutex::default(),
        })
    }

    /// Records a Produce request, which is processed even if it exceeds the quota.
    pub fn record_produce(&self) {
        let key = QuotaKey::ProducerByteRate;
        let window = self.quotas.windows.rates;
        let throttle = self.update(key, &self.quotas.produce, |rate, now, limit| {
            rate.add(now, self.request_bytes as f64, limit, window)
        });
        self.raise_throttle(key, throttle);
    }

    /// The most bytes that a Fetch may read now, or `None` if the client is over its quota and gets
    /// an empty response.
    pub fn admit_fetch(&self) -> Option<usize> {
        let key = QuotaKey::ConsumerByteRate;
        let window = self.quotas.windows.rates;
        let measured = self.update(key, &self.quotas.fetch, |rate, now, limit| {
            rate.expire_if_within_limit(now, limit, window);
            // A small remaining quota is rounded up to a tenth of the limit, so that the consumer does not get many
            // tiny responses.
            let bytes = rate.remaining(now, limit, window).max(limit / 10.0);
            (rate.throttle(now, limit, window), bytes.ceil() as usize)
        });
        let (throttle, bytes) = measured.unwrap_or((Duration::ZERO, usize::MAX));
        self.raise_throttle(key, Some(throttle));
        throttle.is_zero().then_some(bytes)
    }

    /// The largest backlog in bytes with which a consumer still counts as live, that is, as reading at the log end.
    /// `None` if no `consumer_byte_rate` applies.
    pub fn live_bytes_max(&self) -> Option<usize> {
        let quota = self.limits[QuotaKey::ConsumerByteRate as usize]?;
        Some((quota.limit * self.quotas.windows.rates.sample.as_secs_f64()) as usize)
    }

    /// Returns whether a Fetch from a live consumer, one that reads at the log end, may read its whole backlog without
    /// being throttled. Those bytes still count towards the quota, so consumers that are catching up are throttled for
    /// longer instead.
    pub fn admit_live_fetch(&self, backlog_bytes: usize) -> bool {
        let key = QuotaKey::ConsumerByteRate;
        let window = self.quotas.windows.rates;
        let remaining = self.update(key, &self.quotas.live_fetch, |rate, now, limit| {
            rate.expire_if_within_limit(now, limit * LIVE_SHARE, window);
            rate.remaining(now, limit * LIVE_SHARE, window)
        });
        let is_live =
            Some(backlog_bytes) <= self.live_bytes_max() && Some(backlog_bytes as f64) < remaining;
        let mut state = self.state.lock();
        state.is_live_fetch = is_live;
        state.throttle.take_if(|(_, of)| is_live && *of == key);
        is_live
    }

    /// Records a Fetch response.
    pub fn record_fetch(&self, bytes: usize) {
        let key = QuotaKey::ConsumerByteRate;
        let window = self.quotas.windows.rates;
        let throttle = self.update(key, &self.quotas.fetch, |rate, now, limit| {
            rate.expire_if_within_limit(now, limit, window);
            rate.record(now, bytes as f64, window);
            rate.throttle(now, limit, window)
        });
        let is_live = self.state.lock().is_live_fetch;
        if is_live {
            self.update(key, &self.quotas.live_fetch, |rate, now, _| {
                rate.record(now, bytes as f64, window)
            });
        } else {
            self.raise_throttle(key, throttle);
        }
    }

    /// Whether the client has a `controller_mutation_rate`.
    pub fn limits_mutations(&self) -> bool {
        self.limits[QuotaKey::ControllerMutationRate as usize].is_some()
    }

    /// Charges partitions that are to be created or deleted to the mutation quota. Returns `false`, and charges
    /// nothing, if the client is already over that quota.
    pub fn try_record_mutations(&self, partitions: u32) -> bool {
        let key = QuotaKey::ControllerMutationRate;
        let throttle = self.update(key, &self.quotas.mutations, |tokens, now, limit| {
            let throttle = tokens.throttle(now, limit, self.quotas.windows.mutations);
            if throttle.is_zero() {
                tokens.take(now, f64::from(partitions), limit);
            }
            throttle
        });
        self.raise_throttle(key, throttle);
        throttle.is_none_or(|throttle| throttle.is_zero())
    }

    /// Charges partitions to the mutation quota for a request that cannot be rejected. If that exceeds the quota, the
    /// client is throttled afterwards.
    pub fn record_mutations(&self, partitions: u32) {
        let key = QuotaKey::ControllerMutationRate;
        let throttle = self.update(key, &self.quotas.mutations, |tokens, now, limit| {
            tokens.take(now, f64::from(partitions), limit);
            tokens.throttle(now, limit, self.quotas.windows.mutations)
        });
        self.raise_throttle(key, throttle);
    }

    /// Refunds the quota for recorded partitions that were not created or deleted after all.
    pub fn refund_mutations(&self, partitions: u32) {
        let key = QuotaKey::ControllerMutationRate;
        let throttle = self.update(key, &self.quotas.mutations, |tokens, now, limit| {
            tokens.take(now, -f64::from(partitions), limit);
            tokens.throttle(now, limit, self.quotas.windows.mutations)
        });
        self.state.lock().throttle.take_if(|(_, of)| *of == key);
        self.raise_throttle(key, throttle);
    }

    /// Runs `work`, and adds its duration to the request's thread time.
    pub fn timed<T>(quota: Option<&Self>, work: impl FnOnce() -> T) -> T {
        let started = quota.and_then(Self::start_timer);
        // `work` is called in one place for both the timed and the untimed case, because each call would inline another
        // copy of it.
        let result = work();
        if let Some((quota, started)) = quota.zip(started) {
            quota.add_thread_time(started);
        }
        result
    }

    /// Returns the current time if `request_percentage` applies. Inlining is disabled so that the many handlers do not
    /// each get a copy.
    #[inline(never)]
    fn start_timer(&self) -> Option<Instant> {
        let limit = &self.limits[QuotaKey::RequestPercentage as usize];
        limit.is_some().then(|| self.quotas.clock.now())
    }

    #[inline(never)]
    fn add_thread_time(&self, started: Instant) {
        let elapsed = self.quotas.clock.now().since(started);
        self.state.lock().thread_time += elapsed;
    }

    /// Exempts the request from `request_percentage`.
    pub fn exempt_thread_time(&self) {
        self.state.lock().is_time_exempt = true;
    }

    /// Records the thread time since the last call, and returns the request's throttle time so far.
    pub fn record_thread_time(&self) -> Duration {
        let time = {
            let mut state = self.state.lock();
            Some(std::mem::take(&mut state.thread_time)).filter(|_| !state.is_time_exempt)
        };
        let key = QuotaKey::RequestPercentage;
        let window = self.quotas.windows.rates;
        let throttle = time.and_then(|time| {
            self.update(key, &self.quotas.request_time, |rate, now, limit| {
                let percent_seconds = time.as_secs_f64() * 100.0;
                let throttle = rate.add(now, percent_seconds, limit, window);
                throttle.min(window.sample)
            })
        });
        self.raise_throttle(key, throttle);
        let longest = self.state.lock().throttle;
        longest.map_or(Duration::ZERO, |(throttle, _)| throttle)
    }

    /// Applies the quotas: if the request is throttled, mutes its connection. Returns the throttle time.
    pub fn enforce(&self, mute: &Mute) -> Duration {
        self.record_thread_time();
        let Some((throttle, key)) = self.state.lock().throttle else {
            return Duration::ZERO;
        };
        self.quotas.count_throttle(key, throttle);
        mute.set(self.quotas.clock.now() + throttle.min(MUTE_MAX));
        throttle
    }

    /// Calls `change` with the client's bucket, the time and the limit, if the quota applies.
    fn update<V: Default, T>(
        &self,
        key: QuotaKey,
        table: &Table<ClientKey, V>,
        change: impl FnOnce(&mut V, Instant, f64) -> T,
    ) -> Option<T> {
        let quota = self.limits[key as usize]?;
        let names = ClientKey {
            user: quota.is_per_user.then(|| Arc::clone(&self.user)),
            client_id: quota.is_per_client_id.then(|| Arc::clone(&self.client_id)),
        };
        let mut table = table.lock();
        // The clock is read under the lock, so that a bucket's time never goes backwards.
        let now = self.quotas.clock.now();
        Some(change(table.get(now, names, quota.limit), now, quota.limit))
    }

    fn raise_throttle(&self, key: QuotaKey, throttle: Option<Duration>) {
        if let Some(throttle) = throttle.filter(|throttle| !throttle.is_zero()) {
            let mut state = self.state.lock();
            state.throttle = state.throttle.max(Some((throttle, key)));
        }
    }
}

fn truncated(name: &str) -> Arc<str> {
    let mut ends = (0..=name.len().min(NAME_BYTES_MAX)).rev();
    let end = ends.find(|end| name.is_char_boundary(*end));
    name[..end.unwrap_or(0)].into()
}

/// The time until which a connection reads no request.
#[derive(Debug, Default)]
pub struct Mute(AtomicU64);

impl Mute {
    /// Returns the time at which the mute ends, or `None` if the connection is not muted.
    pub fn until(&self) -> Option<Instant> {
        let nanos = self.0.load(Ordering::Relaxed);
        (nanos != 0).then(|| Instant::from_nanos(nanos))
    }

    /// Unmutes the connection. The caller does this once the mute time has passed.
    pub fn clear(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    fn set(&self, until: Instant) {
        self.0.fetch_max(until.as_nanos(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use chronik_controller::MetadataEntry;
    use chronik_controller::{
        MetadataImage, MetadataRecord, QuotaEntity, QuotaName, QuotaValue, QuotaValues,
    };
    use chronik_io::Clock;
    use chronik_types::LogIndex;
    use chronik_types::Timestamp;

    use super::super::testing::WINDOW;
    use super::*;

    fn apply(image: &mut chronik_controller::MetadataImage, records: Vec<MetadataRecord>) {
        let barrier = image.applied().map_or(LogIndex::new(1), LogIndex::next);
        image.apply(barrier, &MetadataEntry::barrier());
        image.apply(barrier.next(), &MetadataEntry::decided(barrier, records));
    }
    use chronik_settings::quotas::QuotaWindows;

    /// Returns a function that builds the quota of a 1500-byte request for a user and a client id. `limits` are the
    /// quotas of the default user.
    fn requests(limits: &[(QuotaKey, f64)]) -> impl Fn(&str, &str) -> RequestQuota + use<> {
        let mut values = QuotaValues::default();
        for (key, limit) in limits {
            values.set(*key, QuotaValue::new(*limit));
        }
        let entity = QuotaEntity::Client {
            user: Some(QuotaName::Default),
            client_id: None,
        };
        let mut image = MetadataImage::default();
        let record = MetadataRecord::ClientQuotaChanged { entity, values };
        apply(&mut image, vec![record]);
        let windows = QuotaWindows {
            rates: WINDOW,
            mutations: WINDOW,
        };
        let clock = Clock::simulated(Timestamp::from_millis(0));
        let quotas = Arc::new(Quotas::new(clock, windows));
        move |user, client_id| {
            let configured = image.client_quotas();
            let principal = Principal::user(user);
            RequestQuota::new(&quotas, configured, &principal, client_id, 1500).unwrap()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_users_clients_share_a_bucket_and_the_longest_throttle_counts() {
        let request = requests(&[
            (QuotaKey::ProducerByteRate, 100.0),
            (QuotaKey::RequestPercentage, 1.0),
        ]);
        let produce = |user, client_id| {
            let quota = request(user, client_id);
            quota.record_produce();
            quota.state.lock().thread_time = Duration::from_secs(60);
            quota.enforce(&Mute::default()).as_secs()
        };
        let throttles = [produce("a", "x"), produce("a", "y"), produce("b", "x")];
        assert_eq!(throttles, [5, 20, 5]);
        // The request quota alone throttles for at most one sample.
        assert_eq!(request("a", "x").record_thread_time(), WINDOW.sample);
        let exempt = request("a", "x");
        exempt.exempt_thread_time();
        assert_eq!(exempt.record_thread_time(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_refund_takes_back_the_throttle() {
        let quota = requests(&[(QuotaKey::ControllerMutationRate, 1.0)])("a", "x");
        quota.record_mutations(1000);
        quota.refund_mutations(1000);
        assert_eq!(quota.enforce(&Mute::default()), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_consumer_averages_its_quota_whatever_the_size_of_a_batch() {
        for batch in [100, 3000, 6000, 25_000] {
            let request = requests(&[(QuotaKey::ConsumerByteRate, 1000.0)]);
            let started = tokio::time::Instant::now();
            let mut fetched = 0;
            while started.elapsed() < Duration::from_secs(600) {
                let quota = request("a", "x");
                if let Some(bytes_max) = quota.admit_fetch() {
                    let bytes = (bytes_max / batch).max(1) * batch;
                    quota.record_fetch(bytes);
                    fetched += bytes;
                }
                tokio::time::sleep(quota.enforce(&Mute::default()) + Duration::from_millis(1))
                    .await;
            }
            assert!((560_000..640_000).contains(&fetched), "{batch}: {fetched}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_replay_delays_no_live_consumer_and_both_together_keep_the_quota() {
        let request = requests(&[(QuotaKey::ConsumerByteRate, 1000.0)]);
        let mut fetched = 0;
        for _ in 0..6000 {
            let replay = request("a", "x");
            let live = request("a", "x");
            assert!(!replay.admit_live_fetch(1 << 20));
            if let Some(bytes) = replay.admit_fetch() {
                replay.record_fetch(bytes);
                fetched += bytes;
            }
            assert!(live.admit_live_fetch(30));
            live.record_fetch(30);
            fetched += 30;
            assert_eq!(live.enforce(&Mute::default()), Duration::ZERO);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        assert!((560_000..640_000).contains(&fetched), "{fetched}");
    }
}
