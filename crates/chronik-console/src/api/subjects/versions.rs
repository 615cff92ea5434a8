//! One version of a subject: reading it with its references, and checking and registering a new one.

use std::time::Duration;

use chronik_io::task::blocking;
use chronik_registry_client::{
    Definition, Deleted, Reference, Registry, Version, diff, escape, qualify,
};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{name, problems};
use crate::api::{Call, Outcome};
use crate::error::ApiError;
use crate::registry::{Holder, Right};

const REFERRERS_MAX: usize = 20;
const REFERRERS_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewSchema {
    #[serde(rename = "type")]
    schema_type: String,
    text: String,
    #[serde(default)]
    references: Vec<Reference>,
}

pub(in crate::api) async fn schema(call: &Call) -> Outcome {
    let registry = call.registry()?;
    let found = read(call, &registry, "version").await?;
    let mut referenced_by = Vec::new();
    // Ignore a timeout, so that the schema is shown even without the list of schemas that reference it.
    let _ = timeout(
        REFERRERS_TIMEOUT,
        read_referrers(call, &registry, &found, &mut referenced_by),
    )
    .await;
    let references = found
        .definition
        .references
        .iter()
        .map(|reference| Reference {
            subject: qualify(&reference.subject, &found.subject),
            ..reference.clone()
        });
    let definition = found.definition.clone();
    let text = blocking(move || diff::pretty(&definition)).await;
    Ok(json!({
        "text": text,
        "version": found.version,
        "id": found.id,
        "type": found.definition.type_name(),
        "references": references.collect::<Vec<_>>(),
        "referenced_by": referenced_by,
    }))
}

/// Reads the version whose number is in the query parameter, even if it is soft-deleted. Without the parameter, reads
/// the latest version.
pub(super) async fn read(
    call: &Call,
    registry: &Registry,
    parameter: &str,
) -> Result<Version, ApiError> {
    let number = call.number(parameter)?;
    let deleted = number.map_or(Deleted::Hidden, |_| Deleted::Included);
    Ok(registry.version(&name(call)?, number, deleted).await?)
}

async fn read_referrers(
    call: &Call,
    registry: &Registry,
    target: &Version,
    referrers: &mut Vec<Value>,
) -> Option<()> {
    let subject = escape(&target.subject);
    let version = target.version;
    let path = format!("/subjects/{subject}/versions/{version}/referencedby?limit={REFERRERS_MAX}");
    let ids: Vec<i32> = registry.get(path).await.ok()?;
    for id in ids.iter().take(REFERRERS_MAX) {
        let path = format!("/schemas/ids/{id}/versions?subject={subject}");
        let holders: Vec<Holder> = registry.get(path).await.ok()?;
        let readable = holders
            .iter()
            .filter(|holder| call.may_read_subject(&holder.subject));
        let readable =
            readable.map(|holder| json!({ "subject": holder.subject, "version": holder.version }));
        referrers.extend(readable.take(REFERRERS_MAX));
    }
    Some(())
}

pub(in crate::api) async fn check(call: &Call) -> Outcome {
    let registry = call.registry()?;
    let name = name(call)?;
    let messages = match registry.check(&name, None, &definition(call)?, false).await {
        // Some registries return 40401 (subject not found) for the first schema of a subject. It has no earlier version
        // to conflict with, so treat it as compatible.
        Err(error) if error.code() == Some(40401) => Vec::new(),
        messages => messages?,
    };
    Ok(json!({ "compatible": messages.is_empty(), "problems": problems::json(&messages) }))
}

pub(in crate::api) async fn register(call: &Call) -> Outcome {
    let registry = call.registry()?;
    let name = name(call)?;
    let (id, version) = registry.register(&name, &definition(call)?, false).await?;
    Ok(json!({ "id": id, "version": version }))
}

/// Parses the new schema from the request body, and checks that the user may read the subjects that it references. An
/// external registry cannot check that, because it sees only the console's shared login.
fn definition(call: &Call) -> Result<Definition, ApiError> {
    let new: NewSchema = call.body()?;
    let mut subjects = new.references.iter().map(|reference| &reference.subject);
    if let Some(subject) = subjects.find(|subject| !call.may_read_subject(subject)) {
        return Err(ApiError::invalid(format!(
            "a reference to {subject} needs the {}",
            Right::Read.permission(subject)
        )));
    }
    Ok(Definition {
        schema: new.text,
        schema_type: Some(new.schema_type),
        references: new.references,
        ..Definition::default()
    })
}
