//! The metrics that clients push to this node (KIP-714): the latest payload of each client instance.
//!
//! Upholds invariant I14: the instances share a memory limit. When the limit is reached, the least recently active
//! instance is evicted. A client without a subscription has no entry. There is no expiry timer: each request and report
//! removes the expired entries. Out of scope: decoding the payloads, which the console does.

mod instance;
mod subscriptions;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chronik_controller::MetadataImage;
use chronik_io::sync::Mutex;
use chronik_types::{Instant, Principal, Uuid};
use serde_json::{Value, json};

use self::instance::Instance;
use self::subscriptions::{Subscription, SubscriptionCache, Subscriptions};

/// The maximum number of instances in a report. The most recently active instances are kept.
const REPORTED_MAX: usize = 1000;
/// A payload larger than this is not sent to the console.
const REPORTED_PAYLOAD_BYTES_MAX: usize = 1 << 20;

/// The client instances of a node.
#[derive(Debug)]
pub(crate) struct ClientMetrics {
    bytes_max: usize,
    subscriptions: Mutex<SubscriptionCache>,
    table: Mutex<Table>,
}

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Client<'a> {
    pub(crate) instance_id: Uuid,
    pub(crate) principal: &'a Principal,
    pub(crate) client_id: &'a str,
    pub(crate) address: SocketAddr,
    /// The name and version of the client's software.
    pub(crate) software: Option<&'a (String, String)>,
}

/// A PushTelemetry request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Push<'a> {
    pub(crate) subscription_id: i32,
    pub(crate) is_terminating: bool,
    pub(crate) is_compressed: bool,
    pub(crate) payload: &'a [u8],
    pub(crate) payload_bytes_max: usize,
}

/// Why a request is rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Rejection {
    NoInstanceId,
    /// The instance belongs to another principal.
    OtherPrincipal,
    /// The instance has sent its terminating push.
    Terminated,
    /// The push interval has not passed.
    TooEarly,
    UnknownSubscription,
    Compressed,
    TooLarge,
}

#[derive(Debug, Default)]
struct Table {
    instances: BTreeMap<Uuid, Box<Instance>>,
    /// The instances, ordered by their last activity. This index and `by_expiry` have exactly one entry for each
    /// instance.
    by_activity: BTreeSet<(Instant, Uuid)>,
    by_expiry: BTreeSet<(Instant, Uuid)>,
    /// The sum of the instances' sizes.
    bytes: usize,
}

impl ClientMetrics {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            subscriptions: Mutex::default(),
            table: Mutex::default(),
        }
    }

    /// The bytes in use, and their limit.
    pub(crate) fn memory(&self) -> (usize, usize) {
        (self.table.lock().bytes, self.bytes_max)
    }

    /// The subscriptions in an image.
    pub(crate) fn subscriptions(&self, image: &MetadataImage) -> Arc<Subscriptions> {
        self.subscriptions.lock().get(image)
    }

    /// Records a GetTelemetrySubscriptions request.
    pub(crate) fn subscribe(
        &self,
        now: Instant,
        client: &Client<'_>,
        subscription: &Subscription,
    ) -> Result<(), Rejection> {
        let updated = self.update(now, client, subscription, |entry| entry.subscribe(now))?;
        updated.unwrap_or(Ok(()))
    }

    /// Stores a copy of the payload, unless the client has no subscription.
    pub(crate) fn push(
        &self,
        now: Instant,
        client: &Client<'_>,
        subscription: &Subscription,
        push: &Push<'_>,
    ) -> Result<(), Rejection> {
        if client.instance_id.is_zero() {
            return Err(Rejection::NoInstanceId);
        }
        let updated = self.update(now, client, subscription, |entry| entry.push(now, push))?;
        updated.unwrap_or_else(|| push.validate(subscription.id))
    }

    /// Applies a request to the client's entry. Returns `None` if the client has no subscription.
    fn update<T>(
        &self,
        now: Instant,
        client: &Client<'_>,
        subscription: &Subscription,
        apply: impl FnOnce(&mut Instance) -> T,
    ) -> Result<Option<T>, Rejection> {
        let mut table = self.table.lock();
        let id = client.instance_id;
        table.expire(now);
        let known = table.instances.get(&id);
        if known.is_some_and(|instance| instance.principal != *client.principal) {
            return Err(Rejection::OtherPrincipal);
        }
        let known = table.remove(id);
        if subscription.prefixes.is_empty() {
            return Ok(None);
        }
        let mut instance = known.unwrap_or_else(|| Box::new(Instance::new(client, subscription)));
        instance.refresh(now, client, subscription);
        let outcome = apply(&mut instance);
        table.insert(id, instance);
        table.evict_to(self.bytes_max);
        Ok(Some(outcome))
    }

    /// Lists the instances without their payloads, the most recently active first.
    pub(crate) fn report(&self, now: Instant) -> Value {
        let mut table = self.table.lock();
        table.expire(now);
        let latest = table.by_activity.iter().rev().take(REPORTED_MAX);
        let listed: Vec<_> = latest
            .map(|(_, id)| (*id, table.instances[id].clone()))
            .collect();
        let left_out = table.instances.len() - listed.len();
        drop(table);
        let items = listed.iter().map(|(id, entry)| entry.report(now, *id));
        json!({ "items": items.collect::<Value>(), "left_out": left_out })
    }

    /// Returns a list with the given instance and its payload in Base64, or an empty list if the instance is unknown.
    pub(crate) fn report_instance(&self, now: Instant, id: Uuid) -> Value {
        let mut table = self.table.lock();
        table.expire(now);
        let instance = table.instances.get(&id).cloned();
        drop(table);
        let items = instance.iter().map(|instance| {
            let mut item = instance.report(now, id);
            let is_sent = instance.payload.len() <= REPORTED_PAYLOAD_BYTES_MAX;
            item["payload"] = is_sent.then(|| STANDARD.encode(&instance.payload)).into();
            item
        });
        json!({ "items": items.collect::<Value>() })
    }
}

impl Push<'_> {
    fn validate(&self, subscription_id: i32) -> Result<(), Rejection> {
        if self.subscription_id != subscription_id {
            Err(Rejection::UnknownSubscription)
        } else if self.is_compressed {
            Err(Rejection::Compressed)
        } else if self.payload.len() > self.payload_bytes_max {
            Err(Rejection::TooLarge)
        } else {
            Ok(())
        }
    }
}

impl Table {
    fn insert(&mut self, id: Uuid, instance: Box<Instance>) {
        self.bytes += instance.bytes();
        self.by_activity.insert((instance.active_at, id));
        self.by_expiry.insert((instance.expires_at(), id));
        self.instances.insert(id, instance);
    }

    fn remove(&mut self, id: Uuid) -> Option<Box<Instance>> {
        let instance = self.instances.remove(&id)?;
        self.bytes -= instance.bytes();
        self.by_activity.remove(&(instance.active_at, id));
        self.by_expiry.remove(&(instance.expires_at(), id));
        Some(instance)
    }

    fn expire(&mut self, now: Instant) {
        while let Some(&(_, id)) = self.by_expiry.first().filter(|(at, _)| *at <= now) {
            self.remove(id).expect("an index names only instances");
        }
    }

    fn evict_to(&mut self, bytes_max: usize) {
        while let Some(&(_, id)) = self.by_activity.first().filter(|_| self.bytes > bytes_max) {
            self.remove(id).expect("an index names only instances");
        }
    }
}
