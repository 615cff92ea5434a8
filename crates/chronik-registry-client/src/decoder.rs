//! Decodes keys and values with the schemas that their ids name.
//!
//! Invariants: one lookup takes at most [`LOOKUP_TIMEOUT`]. Failed lookups are cached and limited, so the decoder does
//! not send a request per record when the registry is down or when binary data only resembles schema ids.

mod cache;

use std::sync::Arc;
use std::time::Duration;

use chronik_io::Clock;
use chronik_io::sync::Mutex;
use chronik_protocol::RecordHeader;
use chronik_records::{Decoding, Decodings, Encoding, Record};
use chronik_schema::Schema;
use chronik_schema::wire::{Framed, KEY_HEADER, VALUE_HEADER, may_be_plain};
use tokio::time::timeout;

use crate::{Registry, RegistryError};
use cache::{Cache, Key, Lookup};

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs `lookup` with one timeout that covers all requests for a schema and its references.
pub async fn within_lookup_timeout<T>(
    lookup: impl Future<Output = Result<T, RegistryError>>,
) -> Result<T, RegistryError> {
    timeout(LOOKUP_TIMEOUT, lookup).await.unwrap_or_else(|_| {
        let cause = format!("the lookup timed out after {LOOKUP_TIMEOUT:?}");
        Err(RegistryError::Unreachable(cause))
    })
}

/// A decoder of keys and values. Clones share one schema cache, so share a decoder only between users who may read the
/// same schemas.
#[derive(Clone)]
pub struct Decoder {
    registry: Registry,
    cache: Arc<Mutex<Cache>>,
    clock: Clock,
}

/// The schemas of one record, fetched in advance so that the record can be decoded on another thread.
#[derive(Clone, Default)]
pub struct Resolved {
    key: Option<Lookup>,
    value: Option<Lookup>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Key,
    Value,
}

impl Decoder {
    /// Creates a decoder with an empty cache.
    pub fn new(registry: Registry) -> Self {
        Self {
            registry,
            cache: Arc::new(Mutex::new(Cache::default())),
            clock: Clock::real(),
        }
    }

    /// Whether a record's key or value appears to have a schema id.
    pub fn has_schema_id(record: &Record<'_>) -> bool {
        (Part::Key.framed(record).is_some() && !Part::Key.may_be_plain(record))
            || Part::Value.framed(record).is_some()
    }

    /// Like [`Self::has_schema_id`], but also counts a key that could equally be a plain integer or UUID.
    pub fn may_have_schema_id(record: &Record<'_>) -> bool {
        Part::Key.framed(record).is_some() || Part::Value.framed(record).is_some()
    }

    /// Decodes the key and value of a record. The result is meant for [`Record::decodings`].
    pub async fn decode(&self, record: &Record<'_>) -> Decodings {
        self.resolve(record).await.decode(record)
    }

    /// Looks up the schemas of the record's key and value, if their encoding is [`Encoding::Auto`]. The future is safe
    /// to cancel.
    pub async fn resolve(&self, record: &Record<'_>) -> Resolved {
        Resolved {
            key: self.resolve_part(Part::Key, record).await,
            value: self.resolve_part(Part::Value, record).await,
        }
    }

    async fn resolve_part(&self, part: Part, record: &Record<'_>) -> Option<Lookup> {
        let id = part.framed(record)?.ok()?.id;
        let key = Key {
            id,
            part,
            topic: record.topic.to_owned(),
            may_be_plain: part.may_be_plain(record),
        };
        let start = self.now();
        let cached = self.cache.lock().get(&key, start);
        if cached.is_some() {
            return cached;
        }
        let fetched = within_lookup_timeout(Box::pin(self.fetch(&key))).await;
        Some(self.cache.lock().insert(key, fetched, start..self.now()))
    }

    fn now(&self) -> Duration {
        Duration::from_nanos(self.clock.now().as_nanos())
    }

    async fn fetch(&self, key: &Key) -> Result<(Schema, usize), RegistryError> {
        let default_subject = match key.part {
            Part::Key => format!("{}-key", key.topic),
            Part::Value => format!("{}-value", key.topic),
        };
        let found = self
            .registry
            .schema_of_record(key.id, &default_subject)
            .await?;
        if key.may_be_plain && self.registry.is_foreign(key.id, &default_subject).await? {
            return Err(RegistryError::Refused {
                status: 404,
                code: 40403,
                message: format!("{default_subject} does not have the schema"),
            });
        }
        Ok(found)
    }
}

impl Resolved {
    /// Decodes `record`, which must be the record that these schemas were resolved for.
    pub fn decode(&self, record: &Record<'_>) -> Decodings {
        Decodings {
            key: Part::Key.decode(record, self.key.as_ref()),
            value: Part::Value.decode(record, self.value.as_ref()),
        }
    }
}

impl Part {
    fn header<'a>(self, record: &Record<'a>) -> Option<&'a [u8]> {
        let name = match self {
            Self::Key => KEY_HEADER,
            Self::Value => VALUE_HEADER,
        };
        let is_named = |header: &&RecordHeader| header.key == name;
        record.headers.iter().rfind(is_named)?.value.as_deref()
    }

    /// Splits the key or value into schema id and payload. Returns `None` if it has no schema id, and an error if its
    /// schema id header holds no id.
    fn framed<'a>(self, record: &Record<'a>) -> Option<Result<Framed<'a>, String>> {
        let (bytes, encoding) = match self {
            Self::Key => (record.key?, record.encodings.key),
            Self::Value => (record.value?, record.encodings.value),
        };
        if encoding != Encoding::Auto {
            return None;
        }
        Framed::detect(self.header(record), bytes)
    }

    fn may_be_plain(self, record: &Record<'_>) -> bool {
        let bytes = if self == Self::Key {
            record.key
        } else {
            record.value
        };
        bytes.is_some_and(|bytes| may_be_plain(self.header(record), bytes))
    }

    fn decode(self, record: &Record<'_>, lookup: Option<&Lookup>) -> Option<Decoding> {
        let framed = match self.framed(record)? {
            Ok(framed) => framed,
            Err(reason) => {
                return Some(Decoding {
                    schema_id: String::new(),
                    format: None,
                    json: Err(reason),
                });
            }
        };
        let id = framed.id;
        let lookup = lookup?;
        let json = match lookup {
            Lookup::Found(schema) => schema
                .decode(&framed.payload())
                .map_err(|cause| format!("the bytes do not match schema {id}: {cause}")),
            Lookup::Missing(reason) | Lookup::Failed(reason) => Err(reason.to_string()),
        };
        let is_no_record = match lookup {
            Lookup::Found(_) => json.is_err() && self == Self::Key,
            Lookup::Missing(_) => true,
            Lookup::Failed(_) => false,
        };
        if is_no_record && self.may_be_plain(record) {
            return None;
        }
        let format = match lookup {
            Lookup::Found(schema) => Some(schema.format().name()),
            Lookup::Missing(_) | Lookup::Failed(_) => None,
        };
        Some(Decoding {
            schema_id: id.to_string(),
            format,
            json,
        })
    }
}
