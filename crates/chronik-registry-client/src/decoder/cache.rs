//! A decoder's cache of schemas and recent lookup failures. The oldest entries are evicted first.
//!
//! Times are measured from the start of the decoder.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use chronik_schema::Schema;
use chronik_schema::wire::SchemaId;

use super::Part;
use crate::RegistryError;

const SCHEMAS_MAX: usize = 4096;
/// The limit on the total size of the cached schema texts, including the texts of their references.
const SCHEMA_BYTES_MAX: usize = 32 << 20;
/// The shortest time for which a failure is remembered.
const FAILURE_PAUSE: Duration = Duration::from_secs(5);
/// A slow failure is remembered for this multiple of the time that the lookup took.
const PAUSE_FACTOR: u32 = 5;
/// The limit on cached lookup failures, counted separately for record keys and record values. At the limit, uncached
/// schema ids are not looked up until a failure expires.
const FAILURES_MAX: usize = 64;

/// The cache key. It includes the topic, because the topic determines the schema context, and the same id can name
/// different schemas in different contexts.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) id: SchemaId,
    pub(super) part: Part,
    pub(super) topic: String,
    /// Whether the data may as well be a number or a UUID.
    pub(super) may_be_plain: bool,
}

#[derive(Clone)]
pub(super) enum Lookup {
    Found(Arc<Schema>),
    /// No schema was found. The bytes may only resemble a schema id.
    Missing(Arc<str>),
    Failed(Arc<str>),
}

#[derive(Default)]
pub(super) struct Cache {
    schemas: BTreeMap<Key, Arc<Schema>>,
    /// The keys of `schemas` with their sizes, the oldest first.
    order: VecDeque<(Key, usize)>,
    bytes: usize,
    /// The recent failures, each with the time at which it expires.
    failures: BTreeMap<Key, (Lookup, Duration)>,
    outage: Option<(Lookup, Duration)>,
}

impl Cache {
    /// Returns the cached result, or `None` if the caller must query the registry.
    pub(super) fn get(&mut self, key: &Key, now: Duration) -> Option<Lookup> {
        if let Some(schema) = self.schemas.get(key) {
            return Some(Lookup::Found(schema.clone()));
        }
        let mut failures = self.failures.get(key).into_iter().chain(&self.outage);
        if let Some((failure, _)) = failures.find(|(_, until)| now < *until) {
            return Some(failure.clone());
        }
        self.failures.retain(|_, (_, until)| now < *until);
        let failed = self.failures.keys().filter(|other| other.part == key.part);
        (failed.count() >= FAILURES_MAX).then(|| {
            let reason = format!(
                "schema {} was not looked up, because {FAILURES_MAX} other ids have just failed",
                key.id
            );
            Lookup::Missing(reason.into())
        })
    }

    /// Caches the result of a lookup. `span` is the lookup's start and end time.
    pub(super) fn insert(
        &mut self,
        key: Key,
        fetched: Result<(Schema, usize), RegistryError>,
        span: Range<Duration>,
    ) -> Lookup {
        let error = match fetched {
            Ok((schema, bytes)) => return Lookup::Found(self.insert_schema(key, schema, bytes)),
            Err(error) => error,
        };
        let until = span.end + FAILURE_PAUSE.max((span.end - span.start) * PAUSE_FACTOR);
        let id = key.id;
        if error.is_outage() {
            let failure = Lookup::Failed(error.to_string().into());
            self.outage = Some((failure.clone(), until));
            return failure;
        }
        let failure = if error.is_not_found() {
            Lookup::Missing(
                format!("the registry has no schema {id} that this user may read").into(),
            )
        } else {
            Lookup::Failed(format!("schema {id}: {error}").into())
        };
        self.failures.insert(key, (failure.clone(), until));
        failure
    }

    fn insert_schema(&mut self, key: Key, schema: Schema, bytes: usize) -> Arc<Schema> {
        let schema = Arc::new(schema);
        if self.schemas.insert(key.clone(), schema.clone()).is_none() {
            self.order.push_back((key, bytes));
            self.bytes += bytes;
        }
        while (self.order.len() > SCHEMAS_MAX || self.bytes > SCHEMA_BYTES_MAX)
            && let Some((oldest, bytes)) = self.order.pop_front()
        {
            self.schemas.remove(&oldest);
            self.bytes -= bytes;
        }
        schema
    }
}

#[cfg(test)]
mod tests {
    use chronik_schema::Format;

    use super::*;

    fn key(id: i32) -> Key {
        Key {
            id: SchemaId::Id(id),
            part: Part::Value,
            topic: "t".to_owned(),
            may_be_plain: false,
        }
    }

    #[test]
    fn the_oldest_schemas_are_evicted_when_the_cache_is_full() {
        let mut cache = Cache::default();
        let now = Duration::ZERO;
        for id in 1..=3 {
            let schema = Schema::parse(Format::Protobuf, "syntax = \"proto3\";", &[]).unwrap();
            cache.insert(key(id), Ok((schema, SCHEMA_BYTES_MAX / 2)), now..now);
        }
        let is_cached = [1, 2, 3].map(|id| cache.get(&key(id), now).is_some());
        assert_eq!(is_cached, [false, true, true]);
    }

    #[test]
    fn an_outage_is_remembered_for_all_ids_and_longer_than_it_took_to_detect() {
        let mut cache = Cache::default();
        let start = Duration::ZERO;
        let at = |seconds| start + Duration::from_secs(seconds);
        let outage = RegistryError::Unreachable("timeout".to_owned());
        cache.insert(key(1), Err(outage), start..at(10));
        assert!(matches!(
            cache.get(&key(2), at(59)),
            Some(Lookup::Failed(_))
        ));
        assert!(cache.get(&key(1), at(60)).is_none());
    }
}
