//! Runs a writer and a catalog without logins beside a cluster, for `tests/clients/suites/tables.py`.
//!
//! Usage: `write_tables BOOTSTRAP REGISTRY URL INTERVAL_MS HISTORY_MS RETENTION_MS TOPIC...`. A retention of -1
//! keeps all rows. Prints the catalog's URL to standard error, and the statuses as lines of JSON.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode, Uri};
use chronik_buckets::Access;
use chronik_client::{Client, IfMissing};
use chronik_io::Rng;
use chronik_registry_client::{HttpTransport, Login, Registry};
use chronik_tables::catalog::{Catalog, Viewer};
use chronik_tables::{Assignments, Settings, Writer};
use serde_json::json;

struct Anyone(Vec<String>);

impl Viewer for Anyone {
    fn tables(&self) -> Vec<String> {
        self.0.clone()
    }

    fn may_read(&self, _: &str) -> bool {
        true
    }
}

fn routes(catalog: Catalog, viewer: Anyone) -> Router {
    let shared = Arc::new((catalog, viewer));
    Router::new().fallback(move |method: Method, uri: Uri| async move {
        let (catalog, viewer) = &*shared;
        let response = catalog
            .respond(method.as_str(), &uri.to_string(), viewer)
            .await;
        let status = StatusCode::from_u16(response.status).expect("it is a valid status");
        (status, [(CONTENT_TYPE, "application/json")], response.json)
    })
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [
        bootstrap,
        registry,
        url,
        interval_ms,
        history_ms,
        retention_ms,
        topics @ ..,
    ] = &arguments[..]
    else {
        return Err(
            "usage: write_tables BOOTSTRAP REGISTRY URL INTERVAL_MS HISTORY_MS RETENTION_MS TOPIC...".into(),
        );
    };
    let bootstrap: Vec<_> = bootstrap.split(',').map(str::to_owned).collect();
    let client = Client::connect(&bootstrap).await?;
    let access = Access {
        variables: std::env::vars().collect(),
        allows_instance_credentials: false,
    };
    let store = chronik_buckets::open_shared(&url.parse()?, access);
    let mut assignments = Assignments::new();
    for topic in topics {
        let id = client.topic(topic, IfMissing::Fail).await?.id;
        let settings = Settings {
            topic_id: id.ok_or("the topic has no id")?,
            interval: Duration::from_millis(interval_ms.parse()?),
            history: Duration::from_millis(history_ms.parse()?),
            retention: retention_ms.parse().ok().map(Duration::from_millis),
            takeover: None,
        };
        assignments.insert(topic.clone(), settings);
    }
    let http = chronik_http::Client {
        tls: None,
        timeout: Duration::from_secs(3),
    };
    let registry = Registry::new(Arc::new(HttpTransport::new(registry, http, Login::None)?));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    eprintln!("http://{}", listener.local_addr()?);
    let catalog = Catalog::new(store.clone(), Rng::from_entropy());
    let routes = routes(catalog, Anyone(topics.to_vec()));
    tokio::spawn(axum::serve(listener, routes).into_future());
    let writer = Writer::new(client, Some(registry), store, Rng::from_entropy());
    let report = async {
        loop {
            tokio::time::sleep(Duration::from_millis(500)).await;
            for (topic, status) in writer.statuses() {
                let errors = [
                    status.error,
                    status.merge_error,
                    status.retention_error,
                    status.sweep_error,
                ];
                let line = json!({
                    "topic": topic,
                    "rows": status.rows,
                    "bad_rows": status.bad_rows,
                    "lag": status.lag,
                    "gaps": status.gaps.len(),
                    "errors": errors.into_iter().flatten().collect::<Vec<_>>(),
                });
                println!("{line}");
            }
        }
    };
    let (_sender, assignments) = tokio::sync::watch::channel(assignments);
    tokio::join!(writer.run(assignments), report);
    Ok(())
}
