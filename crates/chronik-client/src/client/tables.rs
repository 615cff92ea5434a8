//! Calls about tables: their state on every node, their contents in the store, and erasing rows.

use std::time::Duration;

use chronik_io::task::BoxFuture;
use chronik_protocol::generated::{
    DescribeTablesRequest as Request, DescribeTablesResponse as Response, EraseTableRowsRequest,
    EraseTableRowsResponse, InspectTableRequest, InspectTableResponse,
};
use chronik_protocol::{ApiKey, Str};
use chronik_types::PartitionId;
use tokio::task::JoinSet;

use super::Client;
use crate::ClientError;
use crate::health::TablesStatus;

/// How long to wait for a node before it is reported as not responding.
const RESPONSE_MAX: Duration = Duration::from_secs(4);

impl Client {
    /// Returns the status of the tables of these topics, or of all tables if `topics` is `None`. With `commit_now`,
    /// each table commits its new records immediately, provided that the user may read its topic.
    pub fn tables<'a>(
        &'a self,
        topics: Option<&'a [String]>,
        commit_now: bool,
    ) -> BoxFuture<'a, TablesStatus> {
        Box::pin(async move {
            let request = Request {
                topics: topics.map(|names| names.iter().map(Str::from).collect()),
                commit_now,
            };
            let mut calls = JoinSet::new();
            for (&node, broker) in &self.cluster().brokers {
                let client = self.clone();
                let addr = broker.addr.clone();
                let request = request.clone();
                calls.spawn(async move {
                    let call =
                        tokio::time::timeout(RESPONSE_MAX, client.tables_at(&addr, &request));
                    (node, call.await.ok().and_then(Result::ok))
                });
            }
            let responses = calls.join_all().await.into_iter().collect();
            TablesStatus::of(&responses, self.clock().wall())
        })
    }

    /// Returns a table's columns and row count. With `before_ms`, it also returns an upper bound on the number of rows
    /// older than that time.
    pub fn inspect_table<'a>(
        &'a self,
        topic: &'a str,
        before_ms: Option<i64>,
    ) -> BoxFuture<'a, Result<InspectTableResponse, ClientError>> {
        Box::pin(async move {
            let request = InspectTableRequest {
                topic: topic.into(),
                before_ms: before_ms.map_or(-1, |time| time.max(0)),
            };
            self.try_any(&request, |response| {
                ClientError::check(
                    ApiKey::InspectTable,
                    topic,
                    response.error_code,
                    response.error_message.as_deref(),
                )?;
                Ok(response)
            })
            .await
        })
    }

    /// Starts erasing rows from a table, or polls the progress of an erasure. The request goes to the node that writes
    /// the table.
    pub fn erase_table_rows<'a>(
        &'a self,
        request: &'a EraseTableRowsRequest,
    ) -> BoxFuture<'a, Result<EraseTableRowsResponse, ClientError>> {
        Box::pin(async move {
            let topic = &*request.topic;
            let mut retry = self.retry();
            loop {
                let requested = async {
                    let writer = self.leader(topic, PartitionId::new(0)).await?;
                    let response = self.connection(&writer.addr).await?.ask(request).await?;
                    ClientError::check(
                        ApiKey::EraseTableRows,
                        topic,
                        response.error_code,
                        response.error_message.as_deref(),
                    )?;
                    Ok(response)
                };
                match requested.await {
                    Err(error) => retry.again(error).await?,
                    done => return done,
                }
                self.mark_metadata_stale(topic);
            }
        })
    }

    /// Sends DescribeTables to the node at `addr`. Returns an empty response for Apache Kafka and earlier Chronik
    /// releases, which have no tables.
    async fn tables_at(&self, addr: &str, request: &Request) -> Result<Response, ClientError> {
        let connection = self.connection(addr).await?;
        match connection.pick(ApiKey::DescribeTables) {
            Ok(_) => connection.ask(request).await,
            Err(_) => Ok(Response::default()),
        }
    }
}
