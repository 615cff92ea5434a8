//! Limits on the number and the rate of client connections, in the order in which they are applied.
//!
//! ```text
//! connection_creation_rate of the address   held for the throttle time, then closed
//! max.connections.per.ip                    closed
//! max.connection.creation.rate              the listener pauses for the throttle time
//! max.connections                           the listener waits until a connection ends
//! ```
//! The per-address limits are checked first, so that a client that they reject does not use up the shared limits.
//! Out of scope: the connection limit of the memory budget, connections from other nodes, and HTTP connections.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use chronik_config::name;
use chronik_controller::{MetadataImage, QuotaKey};
use chronik_io::sync::Mutex;
use chronik_metrics::Scrape;
use chronik_settings::broker::BrokerSettings;
use chronik_settings::{ConnectionLimits, NodeConfig};
use chronik_types::Instant;
use prometheus_client::metrics::MetricType;
use tokio::sync::{Notify, Semaphore, watch};

use super::Quotas;
use super::rate::SampledRate;

/// The maximum number of throttled connections that a listener holds open. Further ones are closed at once.
const HELD_MAX: usize = 64;
/// The least time between two log lines about one limit.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The connections of all client listeners.
#[derive(Default)]
pub(super) struct Connections {
    state: Mutex<State>,
    closed: Notify,
}

#[derive(Default)]
struct State {
    by_listener: BTreeMap<Arc<str>, u32>,
    /// An address without connections has no entry.
    by_address: BTreeMap<IpAddr, u32>,
    rate: SampledRate,
    /// For each [`Limit`], how often it was reached and when that was last logged.
    reached: [(u64, Option<Instant>); Limit::ALL.len()],
}

#[derive(Clone, Copy)]
enum Limit {
    AddressRate,
    AddressCount,
    Rate,
    Count,
}

impl Limit {
    const ALL: [Self; 4] = [
        Self::AddressRate,
        Self::AddressCount,
        Self::Rate,
        Self::Count,
    ];

    const fn name(self) -> &'static str {
        match self {
            Self::AddressRate => QuotaKey::ConnectionCreationRate.name(),
            Self::AddressCount => name::MAX_CONNECTIONS_PER_IP,
            Self::Rate => name::MAX_CONNECTION_CREATION_RATE,
            Self::Count => name::MAX_CONNECTIONS,
        }
    }
}

impl Connections {
    pub(super) fn count(&self) -> usize {
        self.state.lock().by_listener.values().sum::<u32>() as usize
    }

    pub(super) fn add_metrics(&self, scrape: &mut Scrape) {
        let reached = self.state.lock().reached;
        let help = "New connections that a limit closed or delayed.";
        let family = scrape.family(MetricType::Counter, "connections_limited", help);
        for (limit, (count, _)) in Limit::ALL.into_iter().zip(reached) {
            family.add(&[("limit", limit.name())], count);
        }
    }
}

/// Applies the limits to the new connections of one listener.
pub struct ConnectionGate {
    quotas: Arc<Quotas>,
    config: Arc<NodeConfig>,
    listener: Arc<str>,
    images: watch::Receiver<Arc<MetadataImage>>,
    /// The limits from the last metadata image that was read from `images`.
    limits: ConnectionLimits,
    rate: SampledRate,
    held: Arc<Semaphore>,
}

impl ConnectionGate {
    pub fn new(
        quotas: Arc<Quotas>,
        config: Arc<NodeConfig>,
        listener: Arc<str>,
        mut images: watch::Receiver<Arc<MetadataImage>>,
    ) -> Self {
        Self {
            limits: read_limits(&mut images, &config, &listener),
            quotas,
            config,
            listener,
            images,
            rate: SampledRate::default(),
            held: Arc::new(Semaphore::new(HELD_MAX)),
        }
    }

    /// Waits until the connection may be served. Returns `None`, and closes the socket, if its
    /// address is over a limit.
    pub async fn admit<S: Send + 'static>(
        &mut self,
        socket: S,
        address: IpAddr,
    ) -> Option<(S, ConnectionPermit)> {
        if self.images.has_changed().unwrap_or(false) {
            self.limits = read_limits(&mut self.images, &self.config, &self.listener);
        }
        if let Some(throttle) = self.throttle_address(address) {
            self.report(Limit::AddressRate, address);
            self.hold(socket, throttle);
            return None;
        }
        let Some(mut permit) = self.count_address(address) else {
            self.report(Limit::AddressCount, address);
            return None;
        };
        let throttle = self.throttle_listener();
        if !throttle.is_zero() {
            self.report(Limit::Rate, address);
            tokio::time::sleep(throttle).await;
        }
        if !self.try_take_slot(&mut permit) {
            self.report(Limit::Count, address);
            self.wait_for_slot(&mut permit).await;
        }
        Some((socket, permit))
    }

    /// Records the connection in its address's connection rate. If that would exceed the quota, returns the throttle
    /// time instead.
    fn throttle_address(&self, address: IpAddr) -> Option<Duration> {
        let limit = self
            .images
            .borrow()
            .client_quotas()
            .connection_rate(address)?;
        let window = self.quotas.windows.rates;
        let mut table = self.quotas.addresses.lock();
        let now = self.quotas.clock.now();
        let rate = table.get(now, address, limit);
        let throttle = rate.add(now, 1.0, limit, window).min(window.sample);
        if throttle.is_zero() {
            return None;
        }
        rate.record(now, -1.0, window);
        let key = QuotaKey::ConnectionCreationRate;
        self.quotas.count_throttle(key, throttle);
        Some(throttle)
    }

    /// Closes the socket after the throttle time, which slows down a client that retries at once.
    fn hold<S: Send + 'static>(&self, socket: S, throttle: Duration) {
        if let Ok(slot) = Arc::clone(&self.held).try_acquire_owned() {
            chronik_io::task::spawn(async move {
                tokio::time::sleep(throttle).await;
                drop((socket, slot));
            });
        }
    }

    fn count_address(&self, address: IpAddr) -> Option<ConnectionPermit> {
        let mut state = self.quotas.connections.state.lock();
        let count = state.by_address.get(&address).copied().unwrap_or(0);
        if is_reached(count, self.limits.of_address(address)) {
            return None;
        }
        state.by_address.insert(address, count + 1);
        Some(ConnectionPermit {
            quotas: Arc::clone(&self.quotas),
            address,
            listener: None,
        })
    }

    /// Records the connection for the node and the listener, and returns the longer throttle time.
    fn throttle_listener(&mut self) -> Duration {
        let window = self.quotas.windows.rates;
        let mut state = self.quotas.connections.state.lock();
        let now = self.quotas.clock.now();
        let add = |rate: &mut SampledRate, limit: Option<u32>| {
            limit.map(|limit| rate.add(now, 1.0, f64::from(limit), window))
        };
        let of_node = add(&mut state.rate, self.limits.node.per_second);
        let longest = of_node.max(add(&mut self.rate, self.limits.listener.per_second));
        longest.unwrap_or_default().min(window.sample)
    }

    fn try_take_slot(&self, permit: &mut ConnectionPermit) -> bool {
        let mut state = self.quotas.connections.state.lock();
        let total = state.by_listener.values().sum();
        let own = state.by_listener.entry(Arc::clone(&self.listener));
        let own = own.or_default();
        if is_reached(total, self.limits.node.connections)
            || is_reached(*own, self.limits.listener.connections)
        {
            return false;
        }
        *own += 1;
        permit.listener = Some(Arc::clone(&self.listener));
        true
    }

    /// Waits for a free slot, which appears when a connection ends or a limit is raised.
    async fn wait_for_slot(&mut self, permit: &mut ConnectionPermit) {
        let quotas = Arc::clone(&self.quotas);
        loop {
            // The future is created before the attempt, so that it notices a connection that ends in between.
            let closed = quotas.connections.closed.notified();
            if self.try_take_slot(permit) {
                return;
            }
            let has_new_image = tokio::select! {
                () = closed => false,
                Ok(()) = self.images.changed() => true,
            };
            if has_new_image {
                self.limits = read_limits(&mut self.images, &self.config, &self.listener);
            }
        }
    }

    fn report(&self, limit: Limit, address: IpAddr) {
        let now = self.quotas.clock.now();
        let mut state = self.quotas.connections.state.lock();
        let (count, logged) = &mut state.reached[limit as usize];
        *count += 1;
        if logged.is_some_and(|logged| now.since(logged) < LOG_INTERVAL) {
            return;
        }
        *logged = Some(now);
        drop(state);
        tracing::warn!(
            target: "chronik_server::security::quota::connections",
            event = "connection_limit_reached",
            limit = limit.name(),
            listener = %self.listener,
            %address,
            "closing or delaying new client connections: a limit is reached"
        );
    }
}

fn read_limits(
    images: &mut watch::Receiver<Arc<MetadataImage>>,
    config: &NodeConfig,
    listener: &str,
) -> ConnectionLimits {
    let image = &Arc::clone(&images.borrow_and_update());
    BrokerSettings { image, config }.connection_limits(listener)
}

fn is_reached(count: u32, limit: Option<u32>) -> bool {
    limit.is_some_and(|limit| count >= limit)
}

/// A connection's share of the limits, which is released when this is dropped.
pub struct ConnectionPermit {
    quotas: Arc<Quotas>,
    address: IpAddr,
    /// Set once the connection counts for its listener.
    listener: Option<Arc<str>>,
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let connections = &self.quotas.connections;
        let mut state = connections.state.lock();
        match state.by_address.get_mut(&self.address) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                state.by_address.remove(&self.address);
            }
        }
        let listener = self.listener.as_ref();
        if let Some(count) = listener.and_then(|name| state.by_listener.get_mut(name)) {
            *count -= 1;
        }
        drop(state);
        connections.closed.notify_waiters();
    }
}
