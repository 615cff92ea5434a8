//! Connects the writer and the catalog of Iceberg tables to the node. Neither crate depends on the other, so that the
//! simulation does not compile Parquet, and the writer cannot bypass the node's admission checks.

use std::sync::Arc;

use bytes::Bytes;
use chronik_io::Env;
use chronik_io::task::{BoxFuture, at_low_priority};
use chronik_protocol::generated::describe_tables_response::TableReport;
use chronik_protocol::generated::{
    EraseTableRowsRequest, EraseTableRowsResponse, InspectTableResponse,
};
use chronik_registry_client::Registry;
use chronik_server::{CatalogResponse, NodeAccess, TableEngine, TableViewer};
use chronik_settings::{ExternalRegistry, NodeConfig};
use chronik_tables::catalog::{self, Catalog};
use chronik_tables::{Assignments, Writer};
use chronik_types::{AnyError, NodeId};
use tokio::sync::watch;

use crate::registry::BuiltIn;

/// Creates the table engine. Returns `None` if `chronik.table.url` is not set.
pub(crate) fn of(env: &Env, config: &NodeConfig) -> Option<Arc<dyn TableEngine>> {
    let url = config.table_url.as_ref()?;
    // The writer and the catalog each open their own store, so that the catalog does not run at the writer's low
    // priority. A store's thread inherits the priority of the store's first caller.
    let open = || chronik_cli::open_shared_store(url, config.remote_instance_credentials);
    let threads = config.table_writers;
    Some(Arc::new(Engine {
        writer: Writer::new(open(), env.clock.clone(), env.rng.clone(), threads),
        catalog: Catalog::new(open(), env.rng.clone()),
        threads,
        external: config.console_registry(),
    }))
}

struct Engine {
    writer: Writer,
    catalog: Catalog,
    threads: usize,
    external: Option<ExternalRegistry>,
}

impl TableEngine for Engine {
    fn run(
        &self,
        node: Arc<dyn NodeAccess>,
        assignments: watch::Receiver<Assignments>,
    ) -> BoxFuture<'static, ()> {
        let node = Arc::new(Node(node, self.external.clone()));
        let work = at_low_priority(
            "chronik-tables",
            self.threads,
            self.writer.run(node, assignments),
        );
        Box::pin(async move {
            if let Err(error) = work.await {
                tracing::error!(event = "table_failed", %error, "cannot start the threads that write tables");
            }
        })
    }

    fn report(&self, topic: &str) -> Option<TableReport> {
        self.writer.report(topic)
    }

    fn commit_now(&self, topic: &str) {
        self.writer.commit_now(topic);
    }

    fn erase(&self, request: &EraseTableRowsRequest) -> Option<EraseTableRowsResponse> {
        self.writer.erase(request)
    }

    fn inspect<'a>(
        &'a self,
        topic: &'a str,
        before_ms: Option<i64>,
    ) -> BoxFuture<'a, Result<InspectTableResponse, AnyError>> {
        Box::pin(async move { Ok(self.catalog.inspect(topic, before_ms).await?) })
    }

    fn serve_catalog<'a>(
        &'a self,
        method: &'a str,
        target: &'a str,
        viewer: &'a dyn TableViewer,
    ) -> BoxFuture<'a, CatalogResponse> {
        Box::pin(async move {
            let response = self.catalog.respond(method, target, &Viewer(viewer)).await;
            (response.status, response.json)
        })
    }
}

struct Node(Arc<dyn NodeAccess>, Option<ExternalRegistry>);

impl chronik_tables::Node for Node {
    fn id(&self) -> NodeId {
        self.0.id()
    }

    fn send(&self, to: NodeId, request: Bytes) -> BoxFuture<'static, Result<Bytes, AnyError>> {
        self.0.send(to, request)
    }

    fn registry(&self) -> Option<Registry> {
        let transport = match &self.1 {
            Some(external) => chronik_console::external_registry(external.clone()),
            None if self.0.has_registry() => Arc::new(BuiltIn(Arc::clone(&self.0))),
            None => return None,
        };
        Some(Registry::new(transport))
    }
}

struct Viewer<'a>(&'a dyn TableViewer);

impl catalog::Viewer for Viewer<'_> {
    fn tables(&self, only: Option<&str>) -> Vec<String> {
        self.0.tables(only)
    }

    fn may_read(&self, topic: &str) -> bool {
        self.0.may_read(topic)
    }
}
