//! Decodes the records of one scan with their schemas, and finds the subjects that the record list links to.
//!
//! Invariant: all lookups of a scan together take at most [`LOOKUPS_TIME_MAX`], so that the records can still be shown
//! as bytes when the registry hangs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_io::Clock;
use chronik_io::sync::Mutex;
use chronik_io::task::BoxFuture;
use chronik_records::{Decoding, Decodings, Record};
use chronik_registry_client::{Decoder, Registry, Request, Response, Transport, escape};
use serde_json::Value;
use tokio::time::timeout;

use crate::api::{Call, bodies};
use crate::registry::Holder;

/// The time limit for all schema lookups of one scan. It is shorter than the scanner's `ROUND_TIMEOUT`.
const LOOKUPS_TIME_MAX: Duration = Duration::from_secs(4);
const LINKS_TIMEOUT: Duration = Duration::from_secs(2);
const NO_REGISTRY: &str =
    "the bytes may begin with a schema id, but no schema registry is configured";

/// The decoder of one scan, which caches the schemas that the scan has needed so far.
pub(super) struct ScanDecoder {
    /// `None` if no schema registry is configured.
    decoder: Option<(Decoder, Arc<TimeLimitedTransport>)>,
    undecoded_count: u64,
    first_reason: Option<String>,
}

/// A transport that limits the total time of all its requests.
struct TimeLimitedTransport {
    registry: Arc<dyn Transport>,
    clock: Clock,
    usage: Mutex<Usage>,
}

#[derive(Default)]
struct Usage {
    time: Duration,
    /// The total time of the requests that found the registry unavailable. `None` if there was no such request.
    outage: Option<Duration>,
}

impl ScanDecoder {
    pub(super) fn new(call: &Call) -> Self {
        let decoder = call.registry_access.as_ref().map(|access| {
            let limited = Arc::new(TimeLimitedTransport {
                registry: Arc::clone(&access.transport),
                clock: call.clock.clone(),
                usage: Mutex::default(),
            });
            (Decoder::new(Registry::new(limited.clone())), limited)
        });
        Self {
            decoder,
            undecoded_count: 0,
            first_reason: None,
        }
    }

    /// Decodes a record and counts failures. The future is safe to cancel.
    pub(super) async fn decode(&mut self, record: &Record<'_>) -> Decodings {
        let Some((decoder, _)) = &self.decoder else {
            return without_registry(record);
        };
        let decodings = decoder.decode(record).await;
        let mut parts = decodings.value.iter().chain(&decodings.key);
        if let Some(reason) = parts.find_map(|part| part.json.as_ref().err()) {
            self.undecoded_count += 1;
            self.first_reason.get_or_insert_with(|| reason.clone());
        }
        decodings
    }

    /// Whether records were left undecoded because the registry was unavailable.
    pub(super) fn has_outage(&self) -> bool {
        self.undecoded_count > 0 && self.outage().is_some()
    }

    /// How long the scan has waited for a registry that was unavailable.
    pub(super) fn outage(&self) -> Option<Duration> {
        let (_, limited) = self.decoder.as_ref()?;
        limited.usage.lock().outage
    }

    /// The number of undecoded records and the first failure reason. `None` if every record was decoded.
    pub(super) fn undecoded(&self) -> Option<bodies::Undecoded<'_>> {
        Some(bodies::Undecoded {
            count: self.undecoded_count,
            reason: self.first_reason.as_ref()?,
        })
    }
}

/// Returns the decodings to use when no registry is configured: a hint about the missing registry, if the value appears
/// to have a schema id. Keys and 8-byte values get no hint, because their first bytes often resemble a schema id by
/// chance.
fn without_registry(record: &Record<'_>) -> Decodings {
    let value_only = Record {
        key: None,
        value: record.value.filter(|bytes| bytes.len() != 8),
        ..*record
    };
    Decodings {
        key: None,
        value: Decoder::has_schema_id(&value_only).then(|| Decoding {
            schema_id: String::new(),
            format: None,
            json: Err(NO_REGISTRY.to_owned()),
        }),
    }
}

impl Transport for TimeLimitedTransport {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, String>> {
        Box::pin(async move {
            let left = LOOKUPS_TIME_MAX.saturating_sub(self.usage.lock().time);
            let began = self.clock.now();
            let response = timeout(left, self.registry.send(request)).await;
            let response = response.unwrap_or_else(|_| {
                let seconds = LOOKUPS_TIME_MAX.as_secs();
                Err(format!("it did not return the schemas within {seconds} s"))
            });
            let mut usage = self.usage.lock();
            let time = self.clock.now().since(began);
            usage.time += time;
            let status = response.as_ref().map(|response| response.status);
            if matches!(status, Err(_) | Ok(401 | 429 | 500..)) {
                *usage.outage.get_or_insert_default() += time;
            }
            response
        })
    }
}

/// Adds the subject and the version to the `schema` of each rendered key and value.
pub(super) async fn add_links(call: &Call, records: &mut [bodies::Record]) {
    let Ok(registry) = call.registry() else {
        return;
    };
    let add = async {
        let mut holders = BTreeMap::new();
        let parts = records
            .iter_mut()
            .flat_map(|record| [("key", &mut record.key), ("value", &mut record.value)]);
        let links =
            parts.filter_map(|(part, payload)| Some((part, payload.as_mut()?.schema.as_mut()?)));
        for (part, schema) in links.collect::<Vec<_>>() {
            let key = (part, schema.id.clone());
            if !holders.contains_key(&key) {
                let default_subject = format!("{}-{part}", call.topic);
                holders.insert(
                    key.clone(),
                    find_holder(call, &registry, &key.1, &default_subject).await,
                );
            }
            if let Some(Holder { subject, version }) = holders[&key].clone() {
                schema.subject = Some(subject);
                schema.version = Some(version);
            }
        }
    };
    // Links that are not resolved in time are left out.
    let _ = timeout(LINKS_TIMEOUT, Box::pin(add)).await;
}

/// Finds a version with this id or GUID that the user may read, preferably in `default_subject`.
async fn find_holder(
    call: &Call,
    registry: &Registry,
    id: &str,
    default_subject: &str,
) -> Option<Holder> {
    let (id, hint) = match id.parse::<i64>() {
        Ok(id) => (id, default_subject.to_owned()),
        Err(_) => {
            let ids: Value = registry
                .get(format!("/schemas/guids/{id}/ids"))
                .await
                .ok()?;
            (
                ids[0]["id"].as_i64()?,
                format!(":{}:{default_subject}", ids[0]["context"].as_str()?),
            )
        }
    };
    let query = format!("subject={}", escape(&hint));
    let is_readable = |holder: &Holder| call.may_read_subject(&holder.subject);
    // Try the single subject that the schema lookup returns before listing all versions, because thousands of subjects
    // can share a schema.
    let named = registry
        .get::<Holder>(format!("/schemas/ids/{id}?{query}"))
        .await;
    if let Some(holder) = named.ok().filter(is_readable) {
        return Some(holder);
    }
    let path = format!("/schemas/ids/{id}/versions?deleted=true&{query}");
    let holders: Vec<Holder> = registry.get(path).await.ok()?;
    let readable = holders.into_iter().filter(is_readable);
    readable.min_by_key(|holder| holder.subject != default_subject)
}
