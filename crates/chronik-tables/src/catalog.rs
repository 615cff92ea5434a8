//! A read-only Iceberg REST catalog, as a function of the request and its user. All tables are in one namespace.
//!
//! Invariant: the catalog has no state, so every node can serve it. A table that the user may not describe is reported
//! as nonexistent. Out of scope: credentials for the bucket. Only the bucket's policy protects the files.

mod inspect;

use chronik_iceberg::names;
use chronik_io::Rng;
use chronik_io::store::Store;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use crate::table::Table;

const NAMESPACE: &str = "topics";
/// Separates the levels of a namespace in a path.
const LEVEL_SEPARATOR: char = '\x1f';
const ENDPOINTS: [&str; 4] = [
    "GET /v1/{prefix}/namespaces",
    "GET /v1/{prefix}/namespaces/{namespace}",
    "GET /v1/{prefix}/namespaces/{namespace}/tables",
    "GET /v1/{prefix}/namespaces/{namespace}/tables/{table}",
];
/// The maximum number of concurrent table loads. Further loads are rejected, so that requests do not pile up while the
/// store hangs.
const LOADS_MAX: usize = 64;

/// The authenticated user of a request.
pub trait Viewer: Sync {
    /// The topics that are tables and that the user may describe. If `only` is set, the result is limited to that
    /// topic.
    fn tables(&self, only: Option<&str>) -> Vec<String>;
    /// Whether the user may read the table of `topic`.
    fn may_read(&self, topic: &str) -> bool;
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Response {
    pub status: u16,
    pub json: String,
}

pub struct Catalog {
    store: Store,
    rng: Rng,
    loads: Semaphore,
    /// A single permit, held while data files are read to count rows, so that only one count runs at a time.
    counts: Semaphore,
}

impl Catalog {
    pub fn new(store: Store, rng: Rng) -> Self {
        Self {
            store,
            rng,
            loads: Semaphore::new(LOADS_MAX),
            counts: Semaphore::new(1),
        }
    }

    /// Handles one request. `target` is the path relative to the catalog's root, including the query string.
    pub async fn respond(&self, method: &str, target: &str, viewer: &dyn Viewer) -> Response {
        if !matches!(method, "GET" | "HEAD") {
            let message = "the catalog is read-only; only Chronik writes these tables";
            return error(403, "ForbiddenException", message);
        }
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let parts = path.split('/').filter(|part| !part.is_empty());
        let parts: Vec<_> = parts
            .map(|part| percent_decode_str(part).decode_utf8_lossy())
            .collect();
        let parts: Vec<_> = parts.iter().map(AsRef::as_ref).collect();
        let has_parent = form_urlencoded::parse(query.as_bytes())
            .any(|(name, value)| name == "parent" && !value.is_empty());
        match parts[..] {
            ["v1", "config"] => {
                ok(&json!({"defaults": {}, "overrides": {}, "endpoints": ENDPOINTS}))
            }
            ["v1", "namespaces"] if has_parent => ok(&json!({"namespaces": []})),
            ["v1", "namespaces"] => ok(&json!({"namespaces": [[NAMESPACE]]})),
            ["v1", "namespaces", NAMESPACE] => {
                ok(&json!({"namespace": [NAMESPACE], "properties": {}}))
            }
            ["v1", "namespaces", NAMESPACE, "tables"] => {
                let identifier = |name| json!({"namespace": [NAMESPACE], "name": name});
                let identifiers: Vec<_> = viewer.tables(None).into_iter().map(identifier).collect();
                ok(&json!({"identifiers": identifiers}))
            }
            ["v1", "namespaces", namespace, "tables", name] => {
                // ClickHouse and Spark treat the dots in a topic's name as levels of the namespace.
                let mut levels = namespace.split(LEVEL_SEPARATOR).chain([name]);
                match levels.next() {
                    Some(NAMESPACE) => {
                        self.load(&levels.collect::<Vec<_>>().join("."), viewer)
                            .await
                    }
                    _ => no_such_table(),
                }
            }
            ["v1", "namespaces", _] | ["v1", "namespaces", _, "tables"] => {
                let message = format!("the only namespace is {NAMESPACE}");
                error(404, "NoSuchNamespaceException", &message)
            }
            _ => error(404, "NotFoundException", "the catalog has no such route"),
        }
    }

    async fn load(&self, topic: &str, viewer: &dyn Viewer) -> Response {
        if viewer.tables(Some(topic)).is_empty() {
            return no_such_table();
        }
        if !viewer.may_read(topic) {
            let message = format!("this needs the Read permission on topic {topic}");
            return error(403, "ForbiddenException", &message);
        }
        let unavailable = |cause: &str| error(503, "ServiceUnavailableException", cause);
        let Ok(_permit) = self.loads.try_acquire() else {
            return unavailable("too many requests are waiting for the store");
        };
        match Table::new(&self.store, topic, self.rng.clone())
            .load()
            .await
        {
            Ok(metadata) if metadata.version() == 0 => {
                error(404, "NoSuchTableException", "the table has no commit yet")
            }
            Ok(metadata) => ok(&json!({
                "metadata-location": format!("{}/{}", metadata.location(), names::metadata(metadata.version())),
                "metadata": metadata.to_json(),
                "config": {},
            })),
            Err(cause) => unavailable(&cause.to_string()),
        }
    }
}

fn ok(body: &Value) -> Response {
    Response {
        status: 200,
        json: body.to_string(),
    }
}

fn no_such_table() -> Response {
    let message = "the table does not exist, or this user may not describe its topic";
    error(404, "NoSuchTableException", message)
}

fn error(status: u16, kind: &str, message: &str) -> Response {
    Response {
        status,
        json: json!({"error": {"message": message, "type": kind, "code": status}}).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use chronik_iceberg::Commit;

    use super::*;

    struct Analyst;

    impl Viewer for Analyst {
        fn tables(&self, only: Option<&str>) -> Vec<String> {
            let all = ["a.b.c", "described", "new"].into_iter();
            all.filter(|name| only.is_none_or(|only| only == *name))
                .map(str::to_owned)
                .collect()
        }

        fn may_read(&self, topic: &str) -> bool {
            topic != "described"
        }
    }

    #[tokio::test]
    async fn a_user_loads_only_what_it_may_describe_and_read() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::shared_directory(dir.path().to_owned());
        for topic in ["a.b.c", "described", "hidden"] {
            let table = Table::new(&store, topic, Rng::seeded(1));
            let first = Commit::new(table.load().await.unwrap(), 0);
            table.commit(first).await.unwrap();
        }
        let catalog = Catalog::new(store, Rng::seeded(1));
        let location = "/a.b.c/metadata/v1.metadata.json";
        for (method, target, status, part) in [
            ("GET", "topics/tables/a.b.c?snapshots=all", 200, location),
            ("GET", "topics%1Fa%1Fb/tables/c", 200, location),
            ("GET", "a%1Fb/tables/c", 404, "NoSuchTable"),
            ("GET", "topics/tables/described", 403, "Read permission"),
            ("GET", "topics/tables/hidden", 404, "may not describe"),
            (
                "GET",
                "topics/tables/new%2F..%2Fhidden",
                404,
                "may not describe",
            ),
            ("GET", "topics/tables/new", 404, "no commit yet"),
            ("GET", "topics/tables", 200, r#""name":"described""#),
            ("GET", "?parent=topics", 200, r#"{"namespaces":[]}"#),
            ("GET", "other", 404, "NoSuchNamespace"),
            ("DELETE", "topics/tables/a.b.c", 403, "read-only"),
        ] {
            let target = format!("/v1/namespaces/{target}");
            let response = catalog.respond(method, &target, &Analyst).await;
            assert!(
                response.status == status && response.json.contains(part),
                "{target}: {response:?}"
            );
            assert!(!response.json.contains("hidden"), "{response:?}");
        }
    }
}
