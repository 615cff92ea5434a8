//! The node's role in Iceberg tables: which tables it writes, and what it reports about them.
//!
//! Invariant: tables are assigned to nodes only to spread the work, so it is safe if two nodes write the same table for
//! a while. Out of scope: the writer and the catalog, which the binary supplies; the simulation runs without them.
//!
//! How a record becomes a row: `chronik-tables` fetches records through `listener/internal_client.rs`, which handles
//! the request under the table writer's principal. `chronik-tables` then converts the records to rows, has
//! `chronik-iceberg` write the data files, and commits the table's next version.

mod positions;

pub(crate) use positions::Deletions;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};

use std::time::Duration;

use bytes::Bytes;
use chronik_client::{
    Client, ClientError, ClientOptions, ConnectionOptions, address_of, node_transport,
};
use chronik_controller::MetadataImage;
use chronik_controller::table::TableSettings;
use chronik_io::task::BoxFuture;
use chronik_metrics::{Scrape, Value};
use chronik_protocol::generated::describe_tables_response::TableReport;
use chronik_protocol::generated::{
    EraseTableRowsRequest, EraseTableRowsResponse, InspectTableResponse,
};
use chronik_types::{AnyError, CollectBTree, NodeId};
use prometheus_client::metrics::MetricType;
use tokio::sync::watch;

use crate::broker::Broker;
use crate::coordinator::registry::interface::{RegistryRequest, RegistryResponse};
use crate::telemetry::health::Stage;

/// The interval between two scans for assigned tables, as a multiple of the last scan's duration. This limits the CPU
/// cost, because each scan covers all topics.
const ASSIGNMENT_PAUSE: u32 = 20;

/// The tables that a node writes, by the names of their topics.
type Assignments = BTreeMap<String, TableSettings>;

/// Writes tables, and serves their catalog.
pub trait TableEngine: Send + Sync {
    /// Writes the assigned tables until the future is dropped.
    fn run(
        &self,
        node: Arc<dyn NodeAccess>,
        assignments: watch::Receiver<Assignments>,
    ) -> BoxFuture<'static, ()>;

    /// Returns a table's report, or `None` if the engine has not begun to write that table.
    fn report(&self, topic: &str) -> Option<TableReport>;

    /// Commits a table's new records without waiting for its commit interval.
    fn commit_now(&self, topic: &str);

    /// Begins to erase rows from a table, or reports the progress of that erasure. Returns `None` for a table that this
    /// engine does not write.
    fn erase(&self, request: &EraseTableRowsRequest) -> Option<EraseTableRowsResponse>;
    /// Reads a table's columns from the store, and counts the rows that are older than a given time. This also works
    /// for a table that another node writes.
    fn inspect<'a>(
        &'a self,
        topic: &'a str,
        before_ms: Option<i64>,
    ) -> BoxFuture<'a, Result<InspectTableResponse, AnyError>>;
    /// Serves a request to the REST catalog. `target` is the URL path relative to the catalog's base path, including
    /// the query string.
    fn serve_catalog<'a>(
        &'a self,
        method: &'a str,
        target: &'a str,
        viewer: &'a dyn TableViewer,
    ) -> BoxFuture<'a, CatalogResponse>;
}

/// The interface through which an internal client, such as the table writer, accesses topics and schemas. It can be
/// used from any async runtime. The table writer has read-only access, and no ACL or quota applies to it.
pub trait NodeAccess: Send + Sync {
    /// The id of the node that the client runs on.
    fn id(&self) -> NodeId;

    /// Sends a Kafka request to a node. The error explains why there is no response.
    fn send(&self, to: NodeId, request: Bytes) -> BoxFuture<'static, Result<Bytes, AnyError>>;

    /// Whether the built-in schema registry is in use.
    fn has_registry(&self) -> bool;

    /// Sends a request to the built-in schema registry.
    fn call_registry(&self, request: RegistryRequest) -> BoxFuture<'static, RegistryResponse>;
}

/// Connects a Kafka client that sends its requests through `access`.
pub(crate) async fn connect_client(
    access: &Arc<dyn NodeAccess>,
    client_id: &str,
    clock: &chronik_io::Clock,
) -> Result<Client, ClientError> {
    let sender = Arc::clone(access);
    let options = ClientOptions {
        connection: ConnectionOptions {
            client_id: client_id.to_owned(),
            request_timeout: Duration::from_secs(8),
            transport: Some(node_transport(move |to, request| sender.send(to, request))),
            ..ConnectionOptions::default()
        },
        patience: Duration::from_secs(2),
        clock: clock.clone(),
        ..ClientOptions::default()
    };
    Client::connect_with(&[address_of(access.id())], options).await
}

/// An authenticated user of the catalog.
pub trait TableViewer: Sync {
    /// Lists the tables that the user may describe. `only` restricts the list to one table.
    fn tables(&self, only: Option<&str>) -> Vec<String>;

    /// Whether the user may read a table. A denial goes to the audit log.
    fn may_read(&self, topic: &str) -> bool;
}

/// An HTTP status and a JSON body.
pub type CatalogResponse = (u16, String);

pub(crate) struct Tables {
    node: Arc<Broker>,
    /// `None` without `chronik.table.url`.
    pub(crate) engine: Option<Arc<dyn TableEngine>>,
    /// Set while [`Self::run`] runs. The reference is weak, because the `NodeAccess` refers back to this node.
    source: OnceLock<Weak<dyn NodeAccess>>,
}

impl Tables {
    pub(crate) fn new(node: Arc<Broker>, engine: Option<Arc<dyn TableEngine>>) -> Self {
        Self {
            node,
            engine,
            source: OnceLock::new(),
        }
    }

    /// Runs until it is aborted. A node without a store writes no table, but its replicas still keep records for the
    /// tables that other nodes write.
    pub(crate) async fn run(&self, source: Arc<dyn NodeAccess>) {
        self.source.get_or_init(|| Arc::downgrade(&source));
        self.node.health.reached(Stage::Ready).await;
        tokio::join!(biased; self.write(Arc::clone(&source)), self.follow_positions());
    }

    /// Keeps the engine's assignments up to date.
    async fn write(&self, source: Arc<dyn NodeAccess>) {
        let Some(engine) = &self.engine else { return };
        let (sender, assignments) = watch::channel(Assignments::new());
        let clock = &self.node.env.clock;
        let mut images = self.node.image.clone();
        let assign = async {
            loop {
                let start = clock.now();
                let image = Arc::clone(&images.borrow_and_update());
                let assigned = self.assigned(&image);
                drop(image);
                if *sender.borrow() != assigned {
                    sender.send_replace(assigned);
                }
                clock
                    .sleep_until(start + clock.now().since(start) * ASSIGNMENT_PAUSE)
                    .await;
                if images.changed().await.is_err() {
                    return;
                }
            }
        };
        tokio::join!(engine.run(source, assignments), assign);
    }

    fn assigned(&self, image: &MetadataImage) -> Assignments {
        let topics = image.topics().filter_map(|topic| {
            let settings = image.table(topic)?;
            (image.table_writer(topic) == Some(self.node.config.node_id))
                .then(|| (topic.name.to_string(), settings))
        });
        topics.collect_btree()
    }

    /// Returns the report of a table that is assigned to this node.
    pub(crate) fn report(&self, topic: &str) -> TableReport {
        let unread = || TableReport {
            name: topic.into(),
            ..TableReport::default()
        };
        match &self.engine {
            Some(engine) => engine.report(topic).unwrap_or_else(unread),
            None => TableReport {
                error: Some("its writer has no chronik.table.url".into()),
                ..unread()
            },
        }
    }

    /// Adds the metrics of the tables that this node writes, if there are any.
    pub(crate) fn add_metrics(&self, scrape: &mut Scrape) {
        let assigned = self.assigned(&self.node.image());
        let reports: Vec<_> = assigned.keys().map(|topic| self.report(topic)).collect();
        if reports.is_empty() {
            return;
        }
        let mut gauge = |name, help, of: fn(&TableReport) -> Option<Value>| {
            let family = scrape.family(MetricType::Gauge, name, help);
            for report in &reports {
                if let Some(value) = of(report) {
                    family.add(&[("topic", &report.name)], value);
                }
            }
        };
        fn known(count: i64) -> Option<Value> {
            (count >= 0).then_some(Value::Integer(count))
        }
        fn seconds(millis: i64) -> Option<Value> {
            (millis >= 0).then_some(Value::Float(millis as f64 / 1000.0))
        }
        let help = "Rows of a table that this node writes.";
        gauge("table_rows", help, |report| known(report.rows));
        let help = "Rows that were written with a kafka_error.";
        gauge("table_bad_rows", help, |report| known(report.bad_rows));
        let help =
            "When the latest row with a kafka_error was written, in seconds since 1970, or 0.";
        gauge("table_bad_row_timestamp_seconds", help, |report| {
            seconds(report.bad_row_ms)
        });
        let help = "Committed offsets that the table lacked at its latest round.";
        gauge("table_lag_offsets", help, |report| {
            known(report.lag_offsets)
        });
        let help = "Age of the oldest committed record that the table may lack.";
        gauge("table_lag_seconds", help, |report| {
            seconds(report.complete_age_ms)
        });
        let help = "1 if the table has not caught up for two intervals and a minute.";
        gauge("table_behind", help, |report| {
            known(report.is_behind.into())
        });
        let help =
            "1 if the table's latest round, merge, removal of expired rows or sweep has failed.";
        gauge("table_failing", help, |report| {
            known((report.error.is_some() || report.upkeep_error.is_some()).into())
        });
        let help = "When the table's position was last found outside the log, in seconds since 1970, or 0.";
        gauge("table_gap_timestamp_seconds", help, |report| {
            seconds(report.gaps.last().map_or(0, |gap| gap.found_ms))
        });
    }
}
