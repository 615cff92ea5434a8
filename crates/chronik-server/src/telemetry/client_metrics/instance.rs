//! One client instance: its latest payload, and when it may send its next request.
//!
//! A GetTelemetrySubscriptions request is accepted one push interval after the last accepted request. It is also
//! accepted right after a push that was rejected because of its subscription id or its compression.
//!
//! One PushTelemetry request is accepted after each GetTelemetrySubscriptions request. A further push is accepted one
//! push interval after the last push. The terminating push is accepted at any time, and no push is accepted after it.
//!
//! After the subscription has changed, either request is accepted at once.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use chronik_types::{Groups, Instant, Principal, Uuid};
use serde_json::{Value, json};

use super::subscriptions::Subscription;
use super::{Client, Push, Rejection};

/// A client id or software name is truncated to this many characters.
const TEXT_CHARS_MAX: usize = 128;
/// The fixed size of an instance, which covers the struct, its entries in the table and the allocator's overhead.
const ENTRY_BYTES: usize = 512;
const RETENTION_MIN: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub(super) struct Instance {
    pub(super) principal: Principal,
    client_id: Box<str>,
    address: SocketAddr,
    software: Option<Box<str>>,
    subscription_id: i32,
    interval: Duration,
    /// The time of the last request, accepted or not.
    pub(super) active_at: Instant,
    pacing: Pacing,
    is_terminated: bool,
    /// The payload is copied into its own allocation, so that it does not keep a request's buffer alive.
    pub(super) payload: Bytes,
    payload_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Pacing {
    /// The time of the last request that was not too early.
    accepted_at: Option<Instant>,
    /// Whether the request at `accepted_at` was a push.
    has_pushed: bool,
    /// Whether the last push failed with an error that makes the client send GetTelemetrySubscriptions again. That
    /// request is then accepted at once.
    must_subscribe: bool,
}

impl Instance {
    pub(super) fn new(client: &Client<'_>, subscription: &Subscription) -> Self {
        Self {
            // The principal's groups are dropped, because the instance outlives its connection and the memory limit
            // does not count them.
            principal: client.principal.clone().with_groups(Groups::None),
            client_id: cut(client.client_id),
            address: client.address,
            software: client
                .software
                .map(|(name, version)| cut(&format!("{name} {version}"))),
            subscription_id: subscription.id,
            interval: subscription.interval,
            active_at: Instant::default(),
            pacing: Pacing::default(),
            is_terminated: false,
            payload: Bytes::new(),
            payload_at: None,
        }
    }

    /// Updates the instance's activity time, address and subscription. Called before each request is handled.
    pub(super) fn refresh(&mut self, now: Instant, client: &Client<'_>, current: &Subscription) {
        self.active_at = now;
        self.address = client.address;
        if self.subscription_id != current.id {
            self.subscription_id = current.id;
            self.interval = current.interval;
            self.pacing = Pacing::default();
        }
    }

    pub(super) fn subscribe(&mut self, now: Instant) -> Result<(), Rejection> {
        if !self.pacing.must_subscribe && !self.has_interval_passed(now) {
            return Err(Rejection::TooEarly);
        }
        self.pacing = Pacing {
            accepted_at: Some(now),
            ..Pacing::default()
        };
        Ok(())
    }

    pub(super) fn push(&mut self, now: Instant, push: &Push<'_>) -> Result<(), Rejection> {
        if self.is_terminated {
            return Err(Rejection::Terminated);
        }
        if self.pacing.has_pushed && !push.is_terminating && !self.has_interval_passed(now) {
            return Err(Rejection::TooEarly);
        }
        let validated = push.validate(self.subscription_id);
        self.pacing = Pacing {
            accepted_at: Some(now),
            has_pushed: true,
            must_subscribe: matches!(
                validated,
                Err(Rejection::UnknownSubscription | Rejection::Compressed)
            ),
        };
        validated?;
        self.is_terminated = push.is_terminating;
        // A closing client may push an empty payload. Its previous payload is then kept, because it is more useful.
        if !(push.is_terminating && push.payload.is_empty()) {
            self.payload = Bytes::copy_from_slice(push.payload);
            self.payload_at = Some(now);
        }
        Ok(())
    }

    fn has_interval_passed(&self, now: Instant) -> bool {
        self.pacing
            .accepted_at
            .is_none_or(|at| now.since(at) >= self.interval)
    }

    pub(super) fn expires_at(&self) -> Instant {
        self.active_at + RETENTION_MIN.max(3 * self.interval)
    }

    pub(super) fn bytes(&self) -> usize {
        let software = self.software.as_deref().unwrap_or_default();
        let text = self.principal.as_str().len() + self.client_id.len() + software.len();
        ENTRY_BYTES + text + self.payload.len()
    }

    pub(super) fn report(&self, now: Instant, id: Uuid) -> Value {
        json!({
            "instance_id": id.to_string(),
            "principal": self.principal.as_str(),
            "client_id": self.client_id,
            "address": self.address.ip().to_canonical().to_string(),
            "software": self.software,
            "interval_ms": self.interval.as_millis() as u64,
            "pushed_ms_ago": self.payload_at.map(|at| now.since(at).as_millis() as u64),
            "bytes": self.payload.len(),
            "terminated": self.is_terminated,
        })
    }
}

fn cut(text: &str) -> Box<str> {
    text.chars().take(TEXT_CHARS_MAX).collect()
}
