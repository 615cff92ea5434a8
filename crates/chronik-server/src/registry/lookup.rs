//! Fills and invalidates a node's cache of schema ids with requests to the leader of `_schemas`.
//!
//! ```text
//! cache age:  below 1 s ─► use    up to 2 s ─► use, and check in the background    older ─► check first
//! ```
//! Upholds invariant I12: a lookup is one attempt with a deadline. Only a leader that has confirmed its
//! leadership may refuse a schema id, because producers treat a refusal as final. Each lookup runs in its
//! own task, because a connection stops polling its requests while it writes to a slow client.

use std::sync::Arc;
use std::time::Duration;

use chronik_io::task;
use chronik_types::TopicName;
use tokio::time::timeout;

use super::cache::{Accepted, CacheKey, Generation, Parsed};
use super::{PEER, Registry, registry_leader, wire};
use crate::coordinator::registry::interface::Rejection;
use crate::coordinator::registry::interface::{SchemaSource, SchemaUse, SchemaVerdict};

const CHECK_AFTER: Duration = Duration::from_secs(1);
const STALE_AFTER: Duration = Duration::from_secs(2);
/// The timeout for checking the cache's generation with the leader. The timeout is short enough that a background check
/// ends before the cache becomes stale. A producer that writes continuously therefore never waits for a check, even if
/// the leader does not respond.
const CHECK_MAX: Duration = Duration::from_millis(750);
/// The timeout for each of the two waits in a lookup: the wait for a lookup permit, and the wait for the leader's
/// response.
const LOOKUP_MAX: Duration = Duration::from_secs(2);
/// After a lookup has timed out, other lookups fail at once for this long.
const PAUSE: Duration = Duration::from_secs(1);
/// The memory of a parsed schema is estimated as this multiple of the size of the schema's text.
const PARSED_FACTOR: usize = 16;

const NOT_IN_USE: &str =
    "the topic validates schemas, but the built-in schema registry is not in use or has no schemas";

/// The response of the leader of `_schemas`.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Found {
    pub(super) generation: Generation,
    pub(super) verdict: SchemaVerdict,
}

/// The leader of `_schemas` is missing, loading, overloaded or unreachable.
pub(super) struct Unreachable;

/// An accepted id, or the reason for its refusal, which is returned to the producer.
pub(super) type Resolved = Result<Accepted, Rejection>;

impl Registry {
    /// Returns once the cache is fresh enough to use, after checking it with the leader if necessary.
    pub(super) async fn check_schema_cache(self: &Arc<Self>) {
        let validation = &self.validation;
        let age = validation.cache.lock().age(self.node.env.clock.now());
        if age < CHECK_AFTER {
            return;
        }
        let this = Arc::clone(self);
        let checking = Arc::clone(&validation.checking);
        if age >= STALE_AFTER {
            let check = async move {
                let _permit = checking.acquire().await;
                this.check_generation().await;
            };
            task::detached(check).await;
        } else if let Ok(permit) = checking.try_acquire_owned() {
            let check = async move {
                let _permit = permit;
                this.check_generation().await;
            };
            task::spawn_isolated(check, || ());
        }
    }

    async fn check_generation(self: &Arc<Self>) {
        let cache = &self.validation.cache;
        let clock = &self.node.env.clock;
        let sent = clock.now();
        if cache.lock().age(sent) < CHECK_AFTER {
            return;
        }
        match timeout(CHECK_MAX, self.send_lookup(None)).await {
            Ok(Ok(found)) => {
                let generation = found.map(|found| found.generation);
                cache.lock().set_generation(generation, sent);
            }
            Ok(Err(Unreachable)) | Err(_) => cache.lock().prolong(clock.now()),
        }
    }

    /// Returns whether a schema id is accepted, from the cache or else from the leader.
    pub(super) async fn resolve_schema(
        self: &Arc<Self>,
        key: CacheKey,
        topic: &TopicName,
    ) -> Result<Resolved, Unreachable> {
        if let Some(accepted) = self.validation.cache.lock().get(&key) {
            return Ok(Ok(accepted));
        }
        let usage = SchemaUse {
            topic: topic.to_string(),
            context: key.context.as_deref().unwrap_or(".").to_owned(),
            part: key.part,
            strategy: key.strategy,
            id: key.id,
            wants_source: key.decodes,
        };
        let this = Arc::clone(self);
        task::detached(async move { this.look_up_schema(key, usage).await }).await
    }

    async fn look_up_schema(
        self: &Arc<Self>,
        key: CacheKey,
        usage: SchemaUse,
    ) -> Result<Resolved, Unreachable> {
        let validation = &self.validation;
        let clock = &self.node.env.clock;
        let cache = &validation.cache;
        let permit = timeout(LOOKUP_MAX, validation.lookups.acquire()).await;
        let _permit = permit.map_err(|_| Unreachable)?;
        if let Some(accepted) = cache.lock().get(&key) {
            return Ok(Ok(accepted));
        }
        let sent = clock.now();
        if sent < cache.lock().paused_until {
            return Err(Unreachable);
        }
        self.metrics.lookups.inc();
        let Ok(found) = timeout(LOOKUP_MAX, self.send_lookup(Some(usage))).await else {
            cache.lock().paused_until = clock.now() + PAUSE;
            return Err(Unreachable);
        };
        let Some(found) = found? else {
            return Ok(Err(Rejection(NOT_IN_USE.to_owned())));
        };
        let parsed = match found.verdict {
            Ok(Some(source)) => self.parse_schema(source).await.map(Some),
            Ok(None) => Ok(None),
            Err(reason) => Err(reason),
        };
        let mut cache = cache.lock();
        cache.set_generation(Some(found.generation), sent);
        Ok(parsed.map(|parsed| {
            cache.insert(key, parsed.clone());
            parsed.map(|entry| Arc::clone(&entry.schema))
        }))
    }

    /// Parses a schema, or returns the parsed schema from the cache. All topics that use the same schema share one
    /// parsed copy.
    async fn parse_schema(&self, source: SchemaSource) -> Result<Arc<Parsed>, Rejection> {
        let registry = self
            .coordinator
            .as_ref()
            .ok_or_else(|| Rejection(NOT_IN_USE.to_owned()))?;
        if let Some(parsed) = self.validation.cache.lock().parsed(&source) {
            return Ok(parsed);
        }
        let imports = source.imports.iter().map(|(_, text)| text.len());
        let bytes = (source.text.len() + imports.sum::<usize>()) * PARSED_FACTOR;
        let code = Arc::clone(registry.code());
        let parse = move || {
            let schema = code.parse(&source)?;
            Ok(Arc::new(Parsed {
                bytes: bytes + schema.compile(),
                source: source.into(),
                schema,
            }))
        };
        task::blocking(parse).await
    }

    /// Sends a lookup to the leader of `_schemas`. Returns `None` if the registry is not in use.
    async fn send_lookup(
        self: &Arc<Self>,
        usage: Option<SchemaUse>,
    ) -> Result<Option<Found>, Unreachable> {
        if self.node.image().registry_topic().is_none() && !self.node.confirm_metadata().await {
            return Err(Unreachable);
        }
        let image = self.node.image();
        if image.registry_topic().is_none() {
            return Ok(None);
        }
        let (leader, _) = registry_leader(&image).ok_or(Unreachable)?;
        let found = if leader == self.node.config.node_id {
            self.lead_lookup(usage).await
        } else {
            let request = wire::encode_lookup(usage.as_ref());
            let response = self.node.call_peer(leader, PEER, request).await.ok();
            response.and_then(|response| wire::decode_found(&response).ok()?)
        };
        found.map(Some).ok_or(Unreachable)
    }

    /// Serves a lookup as the leader. Returns `None` unless this node leads `_schemas` and has loaded it.
    pub(super) async fn lead_lookup(self: &Arc<Self>, usage: Option<SchemaUse>) -> Option<Found> {
        let image = self.node.image();
        let topic = image.registry_topic()?.id;
        let leader = registry_leader(&image)?;
        let (changed, verdict) = self.coordinator.as_ref()?.check_id(usage).await.ok()?;
        let generation = Generation {
            topic,
            leader_epoch: leader.1,
            changed,
        };
        let is_final = verdict.is_ok() || self.confirm_leader(Some(leader)).await;
        is_final.then_some(Found {
            generation,
            verdict,
        })
    }
}
