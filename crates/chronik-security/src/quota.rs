//! Client quotas and connection limits, as this node measures and enforces them.
//!
//! The limits come from the metadata image; this module holds the usage, one bucket per user, client
//! id or address. Upholds invariant I14: buckets are bounded and expire.
//! Out of scope: replication, which has its own throttles, and usage on other nodes.

mod buckets;
mod connections;
mod rate;
mod request;
mod token_bucket;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chronik_controller::QuotaKey;
use chronik_io::Clock;
use chronik_io::sync::Mutex;
use chronik_metrics::Scrape;
use chronik_settings::quotas::QuotaWindows;
use prometheus_client::metrics::MetricType;

use self::buckets::Buckets;
use self::connections::Connections;
pub use self::connections::{ConnectionGate, ConnectionPermit};
use self::rate::SampledRate;
pub use self::request::{Mute, RequestQuota};
use self::token_bucket::TokenBucket;

/// The number of buckets per quota that get a series in the metrics. The fullest buckets are chosen.
const REPORTED_BUCKETS_MAX: usize = 20;

/// A node's usage of all quotas.
pub struct Quotas {
    clock: Clock,
    windows: QuotaWindows,
    produce: Table<ClientKey, SampledRate>,
    fetch: Table<ClientKey, SampledRate>,
    /// The part of the `fetch` usage that went to consumers reading at the end of the log.
    live_fetch: Table<ClientKey, SampledRate>,
    request_time: Table<ClientKey, SampledRate>,
    mutations: Table<ClientKey, TokenBucket>,
    addresses: Table<IpAddr, SampledRate>,
    connections: Connections,
    /// The throttling counters, indexed by [`QuotaKey`].
    throttled: [Throttled; QuotaKey::ALL.len()],
}

type Table<K, V> = Mutex<Buckets<K, V>>;

/// The user and client id that identify a bucket.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct ClientKey {
    user: Option<Arc<str>>,
    client_id: Option<Arc<str>>,
}

impl buckets::Key for ClientKey {
    fn heap_bytes(&self) -> usize {
        let names = self.user.iter().chain(&self.client_id);
        names.map(|name| name.len()).sum()
    }
}

impl buckets::Key for IpAddr {
    fn heap_bytes(&self) -> usize {
        0
    }
}

#[derive(Default)]
struct Throttled {
    count: AtomicU64,
    millis: AtomicU64,
}

impl Quotas {
    pub fn new(clock: Clock, windows: QuotaWindows) -> Self {
        let rates = windows.rates;
        let mutations = windows.mutations;
        Self {
            clock,
            windows,
            produce: Mutex::new(Buckets::new(rates)),
            fetch: Mutex::new(Buckets::new(rates)),
            live_fetch: Mutex::new(Buckets::new(rates)),
            request_time: Mutex::new(Buckets::new(rates)),
            mutations: Mutex::new(Buckets::new(mutations)),
            addresses: Mutex::new(Buckets::new(rates)),
            connections: Connections::default(),
            throttled: Default::default(),
        }
    }

    fn count_throttle(&self, key: QuotaKey, throttle: Duration) {
        let throttled = &self.throttled[key as usize];
        throttled.count.fetch_add(1, Ordering::Relaxed);
        let millis = u64::try_from(throttle.as_millis()).unwrap_or(u64::MAX);
        throttled.millis.fetch_add(millis, Ordering::Relaxed);
    }

    pub fn add_metrics(&self, scrape: &mut Scrape) {
        let by_key = || QuotaKey::ALL.into_iter().zip(&self.throttled);
        let help = "Requests and connections that a quota throttled.";
        let family = scrape.family(MetricType::Counter, "quota_throttled", help);
        for (key, throttled) in by_key() {
            let count = throttled.count.load(Ordering::Relaxed);
            family.add(&[("quota", key.name())], count);
        }
        let help = "Sum of the throttle times that a quota imposed.";
        let family = scrape.family(MetricType::Counter, "quota_throttle_seconds", help);
        for (key, throttled) in by_key() {
            let time = Duration::from_millis(throttled.millis.load(Ordering::Relaxed));
            family.add(&[("quota", key.name())], time.as_secs_f64());
        }
        let counts = [
            self.produce.lock().len(),
            self.fetch.lock().len(),
            self.request_time.lock().len(),
            self.mutations.lock().len(),
            self.addresses.lock().len(),
        ];
        let help = "Users, client ids or addresses whose usage of a quota is being tracked.";
        let family = scrape.family(MetricType::Gauge, "quota_buckets", help);
        for (key, count) in QuotaKey::ALL.into_iter().zip(counts) {
            family.add(&[("quota", key.name())], count);
        }
        self.add_usage(scrape);
        self.connections.add_metrics(scrape);
    }

    /// The open connections of all client listeners.
    pub fn connection_count(&self) -> usize {
        self.connections.count()
    }

    fn add_usage(&self, scrape: &mut Scrape) {
        let now = self.clock.now();
        let windows = self.windows;
        let of_rates = |table: &Table<ClientKey, SampledRate>| {
            let usage = |rate: &SampledRate, limit| rate.usage(now, limit, windows.rates);
            table.lock().fullest(REPORTED_BUCKETS_MAX, usage)
        };
        let usage = |tokens: &TokenBucket, limit| tokens.usage(now, limit, windows.mutations);
        let mutations = self.mutations.lock().fullest(REPORTED_BUCKETS_MAX, usage);
        let fullest = [
            (QuotaKey::ProducerByteRate, of_rates(&self.produce)),
            (QuotaKey::ConsumerByteRate, of_rates(&self.fetch)),
            (QuotaKey::RequestPercentage, of_rates(&self.request_time)),
            (QuotaKey::ControllerMutationRate, mutations),
        ];
        let help = "Usage divided by the quota, for the 20 fullest buckets of each quota; above 1 a client is \
                    throttled.";
        let family = scrape.family(MetricType::Gauge, "quota_usage_ratio", help);
        for (key, buckets) in fullest {
            for (ClientKey { user, client_id }, usage) in buckets {
                // An absent `user` or `client_id` label means that all users or all client ids share the bucket.
                // Prometheus treats an empty label as absent, so an empty client id is reported as `<empty>`.
                let mut labels = vec![("quota", key.name())];
                labels.extend(user.as_deref().map(|user| ("user", user)));
                labels.extend(client_id.as_deref().map(|id| match id {
                    "" => ("client_id", "<empty>"),
                    id => ("client_id", id),
                }));
                family.add(&labels, usage);
            }
        }
    }
}

/// A number of seconds as a throttle time: whole milliseconds that fit `throttle_time_ms`.
fn throttle_time(seconds: f64) -> Duration {
    // The cast saturates, and turns a negative number or NaN into 0.
    let millis = (seconds * 1000.0).round() as u32;
    Duration::from_millis(u64::from(millis.min(i32::MAX.cast_unsigned())))
}

#[cfg(test)]
mod testing {
    use std::time::Duration;

    use chronik_types::Instant;

    use chronik_settings::quotas::Window;

    /// Kafka's default.
    pub(super) const WINDOW: Window = Window {
        samples: 11,
        sample: Duration::from_secs(1),
    };

    pub(super) fn at(millis: u64) -> Instant {
        Instant::default() + Duration::from_millis(millis)
    }
}
