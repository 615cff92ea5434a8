//! Finds the schemas that produce requests name, and keeps each result for a second.
//!
//! A result is kept for one user only, because the registry has checked that user's permissions. While the registry is
//! unavailable, the last result stays in use. Upholds invariant I14: the number of entries and the size of
//! their keys are limited.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use chronik_io::Clock;
use chronik_io::sync::Mutex;
use chronik_registry_client::{
    Definition, Deleted, Encoder, Registry, RegistryError, SchemaId, Version,
};
use chronik_settings::ExternalRegistry;
use chronik_types::Instant;

use crate::error::ApiError;
use crate::node::User;
use crate::registry::RegistryAccess;

const KEPT_FOR: Duration = Duration::from_secs(1);
/// How long the last result is used after the registry has failed, before the registry is tried again.
const KEPT_IN_OUTAGE_FOR: Duration = Duration::from_secs(30);
const ENTRIES_MAX: usize = 1024;
/// The most bytes of all subjects and schema texts that identify the entries.
const NAMED_BYTES_MAX: usize = 8 << 20;

/// A schema as a request names it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SchemaChoice {
    pub(super) subject: String,
    pub(super) selector: Selector,
}

/// Selects a version of a subject.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Selector {
    Latest,
    Number(i32),
    Id(i32),
    /// The schema's type and text. It is registered unless the subject has it.
    Text(&'static str, String),
}

impl SchemaChoice {
    /// The schema of a topic's keys or values. `part` is `key` or `value`.
    pub(super) fn latest(topic: &str, part: &str) -> Self {
        Self {
            subject: format!("{topic}-{part}"),
            selector: Selector::Latest,
        }
    }

    fn bytes(&self) -> usize {
        match &self.selector {
            Selector::Text(_, text) => self.subject.len() + text.len(),
            Selector::Latest | Selector::Number(_) | Selector::Id(_) => self.subject.len(),
        }
    }
}

/// The result of a lookup. It is `Ok(None)` if the registry has no such schema.
type Found = Result<Option<Arc<Encoder>>, ApiError>;
/// A result and the time at which it expires. The lock is held during a lookup, so that concurrent requests share it.
type Entry = Arc<tokio::sync::Mutex<Option<(Found, Instant)>>>;

pub(super) struct Schemas {
    external: Option<ExternalRegistry>,
    clock: Clock,
    /// The key begins with the user's principal.
    entries: Mutex<BTreeMap<(String, SchemaChoice), Entry>>,
}

impl Schemas {
    pub(super) fn new(external: Option<ExternalRegistry>, clock: Clock) -> Self {
        Self {
            external,
            clock,
            entries: Mutex::default(),
        }
    }

    /// Returns `None` if there is no registry, or if it has no such schema.
    pub(super) async fn find(&self, user: &Arc<dyn User>, choice: &SchemaChoice) -> Found {
        if self.external.is_none() && !user.has_registry() {
            return Ok(None);
        }
        let entry = self.entry(&**user, choice);
        let mut entry = entry.lock().await;
        if let Some((found, expiry)) = &*entry
            && self.clock.now() < *expiry
        {
            return found.clone();
        }
        let Some(access) = RegistryAccess::new(user, self.external.as_ref()) else {
            return Ok(None);
        };
        let looked_up = Box::pin(look_up(Registry::new(access.transport), choice)).await;
        let (found, kept_for) = match (looked_up, entry.take()) {
            (Ok(encoder), _) => (Ok(Some(Arc::new(encoder))), KEPT_FOR),
            (Err(Missing::Version), _) => (Ok(None), KEPT_FOR),
            (Err(Missing::Registry(error)), Some((Ok(last), _))) if error.is_outage() => {
                (Ok(last), KEPT_IN_OUTAGE_FOR)
            }
            (Err(Missing::Registry(error)), _) => (Err(error.into()), KEPT_FOR),
        };
        *entry = Some((found.clone(), self.clock.now() + kept_for));
        found
    }

    /// Like [`Self::find`], but a missing schema is an error.
    pub(super) async fn require(
        &self,
        user: &Arc<dyn User>,
        choice: &SchemaChoice,
    ) -> Result<Arc<Encoder>, ApiError> {
        self.find(user, choice).await?.ok_or_else(|| {
            self.expire(&**user, choice);
            let text = if self.external.is_none() && !user.has_registry() {
                "the node has no schema registry; pass --registry, or set chronik.console.registry.url".to_owned()
            } else {
                format!("the subject {} has no such schema", choice.subject)
            };
            ApiError::new(StatusCode::BAD_REQUEST, "SCHEMA_NOT_FOUND", text)
        })
    }

    /// Makes the next request look the schema up again.
    pub(super) fn expire(&self, user: &dyn User, choice: &SchemaChoice) {
        let key = (user.principal().as_str().to_owned(), choice.clone());
        let entry = self.entries.lock().get(&key).cloned();
        if let Some(entry) = entry
            && let Ok(mut entry) = entry.try_lock()
            && let Some((_, expiry)) = &mut *entry
            && *expiry <= self.clock.now() + KEPT_FOR
        {
            *expiry = self.clock.now();
        }
    }

    fn entry(&self, user: &dyn User, choice: &SchemaChoice) -> Entry {
        let key = (user.principal().as_str().to_owned(), choice.clone());
        let mut entries = self.entries.lock();
        let is_full = |entries: &BTreeMap<(String, SchemaChoice), Entry>| {
            let bytes: usize = entries.keys().map(|(_, choice)| choice.bytes()).sum();
            entries.len() >= ENTRIES_MAX || bytes + choice.bytes() > NAMED_BYTES_MAX
        };
        if !entries.contains_key(&key) && is_full(&entries) {
            // The user's own entries go first, so that one user cannot take the results that others need in an outage.
            entries.retain(|(principal, _), _| *principal != key.0);
            if is_full(&entries) {
                entries.clear();
            }
        }
        Arc::clone(entries.entry(key).or_default())
    }
}

/// Why a lookup returned no encoder.
enum Missing {
    /// The registry has no such version.
    Version,
    Registry(RegistryError),
}

async fn look_up(registry: Registry, choice: &SchemaChoice) -> Result<Encoder, Missing> {
    let version = match version_of(&registry, choice).await {
        Ok(version) => version.ok_or(Missing::Version)?,
        Err(error) if error.is_not_found() => return Err(Missing::Version),
        Err(error) => return Err(Missing::Registry(error)),
    };
    let encoder = Encoder::of_version(&registry, version, None).await;
    encoder.map_err(Missing::Registry)
}

async fn version_of(
    registry: &Registry,
    SchemaChoice { subject, selector }: &SchemaChoice,
) -> Result<Option<Version>, RegistryError> {
    let numbered = async |number| registry.version(subject, number, Deleted::Hidden).await;
    let definition = match selector {
        Selector::Latest => return numbered(None).await.map(Some),
        Selector::Number(number) => return numbered(Some(*number)).await.map(Some),
        Selector::Id(id) => registry.schema(SchemaId::Id(*id), subject).await?.0,
        Selector::Text(schema_type, text) => Definition {
            schema: text.clone(),
            schema_type: Some((*schema_type).to_owned()),
            ..Definition::default()
        },
    };
    let known = registry.lookup(subject, &definition, false, Deleted::Hidden);
    match (known.await?, selector) {
        (None, Selector::Text(..)) => {
            registry.register(subject, &definition, false).await?;
            registry
                .lookup(subject, &definition, false, Deleted::Hidden)
                .await
        }
        (known, _) => Ok(known),
    }
}
