//! The calls of the REST API.
//!
//! A scope is a subject, a context (`:.name:`), or the empty string for the whole registry.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_schema::wire::SchemaId;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use crate::{Definition, RegistryError, Request, Transport, Version, qualify};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
const PAGE_NAMES: usize = 100_000;
const PAGE_SCHEMAS: usize = 1000;
/// The smallest page size that any registry enforces. A page with fewer items is therefore the last page.
const PAGE_ITEMS_MIN: usize = 100;
const LIST_ITEMS_MAX: usize = 2_000_000;

type Result<T> = std::result::Result<T, RegistryError>;

/// The values that [`Registry::set_level`] takes.
pub const COMPATIBILITY_LEVELS: [&str; 7] = [
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
    "NONE",
];

/// The fields of a scope's configuration, among them `compatibilityLevel`.
pub type Config = Map<String, Value>;

/// Whether a call sees soft-deleted versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deleted {
    /// Soft-deleted versions are left out.
    Hidden,
    /// Soft-deleted versions are included.
    Included,
}

impl Deleted {
    fn query(self) -> &'static str {
        match self {
            Self::Hidden => "deleted=false",
            Self::Included => "deleted=true",
        }
    }
}

/// A client of one registry with one login. It caches nothing.
#[derive(Clone)]
pub struct Registry(Arc<dyn Transport>);

impl Registry {
    /// Creates the client without sending a request.
    pub fn new(transport: Arc<dyn Transport>) -> Self {
        Self(transport)
    }

    /// The id of the Kafka cluster that stores the registry's data, if the registry reports it.
    pub async fn kafka_cluster_id(&self) -> Result<Option<String>> {
        let metadata: Value = self.get("/v1/metadata/id".to_owned()).await?;
        let id = metadata["scope"]["clusters"]["kafka-cluster"].as_str();
        Ok(id.map(str::to_owned))
    }

    /// The highest id ever assigned in the context of `version`, if the registry reports it.
    pub async fn highest_id(&self, version: &Version) -> Result<Option<i32>> {
        let id = version.id;
        let subject = escape(&version.subject);
        let path = format!("/schemas/ids/{id}?fetchMaxId=true&subject={subject}");
        let highest = self.get::<Value>(path).await?["maxId"].as_i64();
        Ok(highest.and_then(|id| id.try_into().ok()))
    }

    /// The names of the contexts: `.` and `.name`.
    pub async fn contexts(&self) -> Result<Vec<String>> {
        self.get("/contexts".to_owned()).await
    }

    /// The subjects that start with `prefix`, sorted. The empty prefix selects all contexts.
    pub async fn subjects(&self, prefix: &str, deleted: Deleted) -> Result<Vec<String>> {
        let path = format!("/subjects?{}{}", deleted.query(), prefix_query(prefix));
        self.pages(&path, PAGE_NAMES, String::clone).await
    }

    /// The numbers of a subject's versions, ascending.
    pub async fn versions(&self, subject: &str, deleted: Deleted) -> Result<Vec<i32>> {
        let path = format!("/subjects/{}/versions?{}", escape(subject), deleted.query());
        self.pages(&path, PAGE_NAMES, i32::clone).await
    }

    /// The numbers of a subject's versions that are not deleted, ascending. Empty if the subject has none.
    pub async fn live_versions(&self, subject: &str) -> Result<Vec<i32>> {
        Ok(found(self.versions(subject, Deleted::Hidden).await)?.unwrap_or_default())
    }

    /// The latest version of each subject that starts with `prefix`, sorted by subject.
    pub async fn latest_versions(&self, prefix: &str) -> Result<Vec<Version>> {
        let selected = if prefix.is_empty() { ":*:" } else { prefix };
        let path = format!("/schemas?latestOnly=true{}", prefix_query(selected));
        let listed = self.pages(&path, PAGE_SCHEMAS, |found: &Version| found.subject.clone());
        match listed.await {
            // Fall back to one request per subject, because some registries lack this route, and a page of large
            // schemas can exceed a size limit.
            Err(error) if matches!(error.status(), Some(404 | 405 | 422)) => {}
            // Also fall back if the list is empty: a registry without contexts treats the wildcard `:*:` as a literal
            // prefix, and so lists nothing.
            Ok(listed) if listed.is_empty() && prefix.is_empty() => {}
            listed => return listed,
        }
        let mut versions = Vec::new();
        for subject in self.subjects(prefix, Deleted::Hidden).await? {
            versions.extend(found(self.version(&subject, None, Deleted::Hidden).await)?);
        }
        Ok(versions)
    }

    /// Fetches one version of a subject. A `number` of `None` selects the latest.
    pub async fn version(
        &self,
        subject: &str,
        number: Option<i32>,
        deleted: Deleted,
    ) -> Result<Version> {
        let subject = escape(subject);
        let number = selector(number);
        self.get(format!(
            "/subjects/{subject}/versions/{number}?{}",
            deleted.query()
        ))
        .await
    }

    /// Fetches the schema for a record's id, and its subject if the registry reports one. Each context numbers its ids
    /// separately, so `subject` selects the context to search first.
    pub async fn schema(
        &self,
        id: SchemaId,
        subject: &str,
    ) -> Result<(Definition, Option<String>)> {
        #[derive(Deserialize)]
        struct Found {
            subject: Option<String>,
            #[serde(flatten)]
            definition: Definition,
        }
        let path = match (id, subject) {
            (SchemaId::Guid(_), _) => format!("/schemas/guids/{id}"),
            (SchemaId::Id(_), "") => format!("/schemas/ids/{id}"),
            (SchemaId::Id(_), _) => format!("/schemas/ids/{id}?subject={}", escape(subject)),
        };
        let found: Found = self.get(path).await?;
        Ok((found.definition, found.subject))
    }

    /// Whether only the key and value subjects of other topics have this id. Data that merely resembles the id is then
    /// no record of that schema. `subject` is the subject of the topic's keys or values.
    pub async fn is_foreign(&self, id: SchemaId, subject: &str) -> Result<bool> {
        #[derive(Deserialize)]
        struct Holder {
            subject: String,
        }
        let SchemaId::Id(id) = id else {
            return Ok(false);
        };
        let path = format!(
            "/schemas/ids/{id}/versions?subject={}&deleted=true",
            escape(subject)
        );
        let holders: Vec<Holder> = match self.get(path).await {
            Err(error) if !error.is_outage() => return Ok(false),
            found => found?,
        };
        Ok(holders.iter().all(|holder| {
            let name = holder.subject.rsplit(':').next().unwrap_or_default();
            name != subject && (name.ends_with("-key") || name.ends_with("-value"))
        }))
    }

    /// The contexts that contain the schema with this GUID, as `.` or `.name`.
    pub(crate) async fn contexts_of(&self, guid: SchemaId) -> Result<Vec<String>> {
        #[derive(Deserialize)]
        struct Holder {
            context: String,
        }
        let holders: Vec<Holder> = self.get(format!("/schemas/guids/{guid}/ids")).await?;
        Ok(holders.into_iter().map(|holder| holder.context).collect())
    }

    /// Replaces the version -1 in each reference with the latest version number, because not every registry accepts -1.
    pub async fn number_references(
        &self,
        subject: &str,
        mut definition: Definition,
    ) -> Result<Definition> {
        for reference in definition
            .references
            .iter_mut()
            .filter(|reference| reference.version == -1)
        {
            let target = qualify(&reference.subject, subject);
            reference.version = self.version(&target, None, Deleted::Hidden).await?.version;
        }
        Ok(definition)
    }

    /// The version of a subject that has this schema.
    pub async fn lookup(
        &self,
        subject: &str,
        definition: &Definition,
        normalize: bool,
        deleted: Deleted,
    ) -> Result<Option<Version>> {
        let path = format!(
            "/subjects/{}?normalize={normalize}&{}",
            escape(subject),
            deleted.query()
        );
        found(self.call("POST", path, Some(json!(definition))).await)
    }

    /// Registers a schema, or finds it in the subject. Returns its id, and its version if the registry reports it.
    pub async fn register(
        &self,
        subject: &str,
        definition: &Definition,
        normalize: bool,
    ) -> Result<(i32, Option<i32>)> {
        let path = format!(
            "/subjects/{}/versions?normalize={normalize}",
            escape(subject)
        );
        let added: Added = self.call("POST", path, Some(json!(definition))).await?;
        Ok((added.id, added.version))
    }

    /// Registers a version with its id and number, which needs the mode `IMPORT`. Returns the id.
    pub async fn import(&self, version: &Version) -> Result<i32> {
        let mut body = json!(version.definition);
        body["id"] = version.id.into();
        body["version"] = version.version.into();
        let path = format!("/subjects/{}/versions", escape(&version.subject));
        Ok(self.call::<Added>("POST", path, Some(body)).await?.id)
    }

    /// Returns the reasons why the schema is incompatible with version `number`, or by default with the versions that a
    /// registration would compare it with. The list is empty if the schema is compatible.
    pub async fn check(
        &self,
        subject: &str,
        number: Option<i32>,
        definition: &Definition,
        normalize: bool,
    ) -> Result<Vec<String>> {
        #[derive(Deserialize)]
        struct Verdict {
            is_compatible: bool,
            messages: Option<Vec<String>>,
        }
        let number = number
            .map(|number| format!("/{number}"))
            .unwrap_or_default();
        let path = format!(
            "/compatibility/subjects/{}/versions{number}?verbose=true&normalize={normalize}",
            escape(subject)
        );
        let verdict: Verdict = self.call("POST", path, Some(json!(definition))).await?;
        let messages = verdict.messages.filter(|messages| !messages.is_empty());
        Ok(if verdict.is_compatible {
            Vec::new()
        } else {
            messages.unwrap_or_else(|| vec!["the registry gives no reason".to_owned()])
        })
    }

    /// Checks that the schema is valid, and fails with the status 422 if it is not. [`Registry::check`] cannot be used
    /// for this, because it reports an invalid schema as merely incompatible.
    pub async fn validate(&self, subject: &str, definition: &Definition) -> Result<()> {
        let path = format!("/compatibility/subjects/{}/versions", escape(subject));
        self.change("POST", path, Some(json!(definition))).await
    }

    /// Deletes all versions of a subject, and returns their numbers. A permanent delete needs a soft one first.
    pub async fn delete_subject(&self, subject: &str, is_permanent: bool) -> Result<Vec<i32>> {
        let path = format!("/subjects/{}?permanent={is_permanent}", escape(subject));
        self.call("DELETE", path, None).await
    }

    /// Deletes one version of a subject. A permanent delete needs a soft one first.
    pub async fn delete_version(
        &self,
        subject: &str,
        number: i32,
        is_permanent: bool,
    ) -> Result<()> {
        let path = format!(
            "/subjects/{}/versions/{number}?permanent={is_permanent}",
            escape(subject)
        );
        self.change("DELETE", path, None).await
    }

    /// The compatibility level that applies to a scope.
    pub async fn level(&self, scope: &str) -> Result<String> {
        let path = scoped("/config", scope) + "?defaultToGlobal=true";
        text_field(&self.get(path).await?, "compatibilityLevel")
    }

    /// The configuration that is set on the scope itself, not inherited.
    pub async fn own_config(&self, scope: &str) -> Result<Option<Config>> {
        found(self.get(scoped("/config", scope)).await)
    }

    /// Sets a scope's compatibility level.
    pub async fn set_level(&self, scope: &str, level: &str) -> Result<()> {
        let body = json!({ "compatibility": level });
        self.change("PUT", scoped("/config", scope), Some(body))
            .await
    }

    /// Sets a scope's configuration from fields in the form that [`Registry::own_config`] returns.
    pub async fn set_config(&self, scope: &str, config: &Config) -> Result<()> {
        let mut body = config.clone();
        if let Some(level) = body.remove("compatibilityLevel") {
            body.insert("compatibility".to_owned(), level);
        }
        self.change("PUT", scoped("/config", scope), Some(body.into()))
            .await
    }

    /// Removes a scope's own configuration, if it has one.
    pub async fn delete_config(&self, scope: &str) -> Result<()> {
        found(self.change("DELETE", scoped("/config", scope), None).await).map(drop)
    }

    /// The mode that applies to a scope.
    pub async fn mode(&self, scope: &str) -> Result<String> {
        let path = scoped("/mode", scope) + "?defaultToGlobal=true";
        text_field(&self.get(path).await?, "mode")
    }

    /// The mode that is set on the scope itself, not inherited.
    pub async fn own_mode(&self, scope: &str) -> Result<Option<String>> {
        let fields = found(self.get(scoped("/mode", scope)).await)?;
        fields.map(|fields| text_field(&fields, "mode")).transpose()
    }

    /// Sets a scope's mode, or removes it if `mode` is `None`. The request uses `force=true`, so that a scope can enter
    /// `IMPORT` mode even if it has versions. Those versions are kept.
    pub async fn set_mode(&self, scope: &str, mode: Option<&str>) -> Result<()> {
        let path = scoped("/mode", scope);
        match mode {
            Some(mode) => {
                self.change("PUT", path + "?force=true", Some(json!({ "mode": mode })))
                    .await
            }
            None => found(self.change("DELETE", path, None).await).map(drop),
        }
    }

    /// Reads all pages of a list, and returns the items sorted by `key`. Stops at a page that is shorter than
    /// `PAGE_ITEMS_MIN` or has no new items. Comparing the page's length with `limit` would not work, because a
    /// registry may ignore the paging parameters or use a smaller page size.
    async fn pages<T: DeserializeOwned, K: Ord>(
        &self,
        path: &str,
        limit: usize,
        key: fn(&T) -> K,
    ) -> Result<Vec<T>> {
        let mut items = BTreeMap::new();
        let mut offset = 0;
        while offset <= LIST_ITEMS_MAX {
            let page: Vec<T> = self
                .get(format!("{path}&offset={offset}&limit={limit}"))
                .await?;
            offset += page.len();
            let known = items.len();
            let is_last = page.len() < PAGE_ITEMS_MIN;
            items.extend(page.into_iter().map(|item| (key(&item), item)));
            if is_last || items.len() == known {
                return Ok(items.into_values().collect());
            }
        }
        Err(RegistryError::Unexpected(format!(
            "a list has more than {LIST_ITEMS_MAX} items"
        )))
    }

    /// Sends a GET request to any route, for routes that this type has no dedicated method for. `path` must be
    /// percent-encoded.
    pub async fn get<T: DeserializeOwned>(&self, path: String) -> Result<T> {
        self.call("GET", path, None).await
    }

    async fn call<T: DeserializeOwned>(
        &self,
        method: &'static str,
        path: String,
        body: Option<Value>,
    ) -> Result<T> {
        let body = self.send(method, path, body).await?;
        serde_json::from_slice(&body)
            .map_err(|_| RegistryError::Unexpected("its body is not the expected JSON".to_owned()))
    }

    async fn change(&self, method: &'static str, path: String, body: Option<Value>) -> Result<()> {
        self.call::<Value>(method, path, body).await.map(drop)
    }

    async fn send(
        &self,
        method: &'static str,
        path: String,
        body: Option<Value>,
    ) -> Result<Vec<u8>> {
        let body = body.map(|body| body.to_string());
        let response = self.0.send(Request { method, path, body }).await;
        let response = response.map_err(RegistryError::Unreachable)?;
        match response.status {
            200..300 => Ok(response.body),
            _ => Err(RegistryError::from_response(&response)),
        }
    }
}

#[derive(Deserialize)]
struct Added {
    id: i32,
    version: Option<i32>,
}

fn found<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.is_not_found() => Ok(None),
        result => result.map(Some),
    }
}

fn text_field(fields: &Config, name: &str) -> Result<String> {
    let text = fields.get(name).and_then(Value::as_str).map(str::to_owned);
    text.ok_or_else(|| RegistryError::Unexpected(format!("it has no {name}")))
}

/// Percent-encodes a string for use as one path segment or as a query value.
pub fn escape(text: &str) -> String {
    match text {
        // Escape the dots, because a proxy would resolve `.` and `..` as relative path segments.
        "." | ".." => "%2E".repeat(text.len()),
        text => utf8_percent_encode(text, ESCAPED).to_string(),
    }
}

fn prefix_query(prefix: &str) -> String {
    match prefix {
        "" => String::new(),
        prefix => format!("&subjectPrefix={}", escape(prefix)),
    }
}

fn scoped(route: &str, scope: &str) -> String {
    match scope {
        "" => route.to_owned(),
        scope => format!("{route}/{}", escape(scope)),
    }
}

fn selector(number: Option<i32>) -> String {
    number.map_or_else(|| "latest".to_owned(), |number| number.to_string())
}
