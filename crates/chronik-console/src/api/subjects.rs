//! The subjects of the schema registry: listing, describing, configuring and deleting them.

mod comparison;
mod problems;
mod versions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_io::task::blocking;
use chronik_registry_client::{Deleted, Registry};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::timeout;

pub(super) use self::comparison::compare;
pub(super) use self::versions::{check, register, schema};
use super::{Call, Outcome};
use crate::error::ApiError;
use crate::registry::{Right, topic_of};

const PAGE: usize = 50;
/// The concurrency and the total time limit for fetching the latest version of each subject on a page.
const LOOKUPS_AT_ONCE: usize = 8;
const LOOKUPS_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) async fn list(call: &Call) -> Outcome {
    let registry = call.registry()?;
    let prefix = call.parameter("topic").map(|topic| topic + "-");
    let deleted = if call.flag("deleted")? {
        Deleted::Included
    } else {
        Deleted::Hidden
    };
    let search = call.parameter("search").unwrap_or_default().to_lowercase();
    let offset: usize = call.number("offset")?.unwrap_or(0);
    let mut names = registry
        .subjects(prefix.as_deref().unwrap_or_default(), deleted)
        .await?;
    let user = Arc::clone(&call.user);
    let names = blocking(move || {
        names.retain(|name| {
            let lowercase = name.to_lowercase();
            search
                .split_whitespace()
                .all(|word| lowercase.contains(word))
                && prefix
                    .as_ref()
                    .is_none_or(|prefix| is_named_after(prefix, name))
                && Right::Read.is_granted(&*user, name)
        });
        names
    });
    let names = names.await;
    // After deletions the requested page may be beyond the end. The last page is returned instead.
    let offset = offset.min(names.len().saturating_sub(1) / PAGE * PAGE);
    let page = &names[offset..names.len().min(offset + PAGE)];
    let mut latest = BTreeMap::new();
    // The subjects are listed even if their versions do not arrive in time.
    let _ = timeout(LOOKUPS_TIMEOUT, read_latest(&registry, page, &mut latest)).await;
    let items = page.iter().map(|name| {
        let latest = latest.get(name);
        json!({ "name": name, "deleted": latest.is_some_and(Value::is_null), "latest": latest })
    });
    Ok(json!({ "items": items.collect::<Value>(), "offset": offset, "total": names.len() }))
}

/// Whether the subject is named after a topic: `TOPIC-key`, `TOPIC-value` or `TOPIC-RECORD`, where `prefix` is
/// `TOPIC-`. If the rest of the name contains a hyphen, the subject is assumed to belong to a topic with a longer name.
fn is_named_after(prefix: &str, subject: &str) -> bool {
    subject
        .strip_prefix(prefix)
        .is_some_and(|rest| !rest.contains('-'))
}

/// Fills `latest` with a summary of each subject's latest version. A subject without a live version gets `null`. If the
/// lookup fails for another reason, the subject gets no entry.
async fn read_latest(registry: &Registry, names: &[String], latest: &mut BTreeMap<String, Value>) {
    for names in names.chunks(LOOKUPS_AT_ONCE) {
        let mut pending = JoinSet::new();
        for name in names {
            let registry = registry.clone();
            let name = name.clone();
            pending.spawn(async move {
                let summary = match registry.version(&name, None, Deleted::Hidden).await {
                    Ok(found) => json!({
                        "version": found.version,
                        "id": found.id,
                        "type": found.definition.type_name()
                    }),
                    Err(error) if error.is_not_found() => Value::Null,
                    Err(_) => return None,
                };
                Some((name, summary))
            });
        }
        latest.extend(pending.join_all().await.into_iter().flatten());
    }
}

pub(super) async fn describe(call: &Call) -> Outcome {
    let registry = call.registry()?;
    let name = name(call)?;
    let mut deleted = registry.versions(&name, Deleted::Included).await?;
    let live = registry.live_versions(&name).await?;
    deleted.retain(|version| live.binary_search(version).is_err());
    let own = registry.own_config(&name).await.ok().flatten();
    Ok(json!({
        "topic": topic_of(&name),
        "versions": live,
        "deleted_versions": deleted,
        "compatibility": registry.level(&name).await.ok(),
        "has_own_compatibility": own.is_some(),
        "name": name,
    }))
}

pub(super) async fn set_compatibility(call: &Call) -> Outcome {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Change {
        level: String,
    }
    let Change { level } = call.body()?;
    call.registry()?.set_level(&name(call)?, &level).await?;
    Ok(json!({}))
}

pub(super) async fn delete(call: &Call) -> Outcome {
    let registry = call.registry()?;
    let name = name(call)?;
    let is_permanent = call.flag("permanent")?;
    match call.number("version")? {
        Some(version) => {
            registry
                .delete_version(&name, version, is_permanent)
                .await?
        }
        None => drop(registry.delete_subject(&name, is_permanent).await?),
    }
    Ok(json!({}))
}

fn name(call: &Call) -> Result<String, ApiError> {
    let name = call.name()?;
    if topic_of(&name).is_some() {
        Ok(name)
    } else {
        Err(ApiError::invalid(format!(
            "`{name}` is not the name of a subject"
        )))
    }
}
