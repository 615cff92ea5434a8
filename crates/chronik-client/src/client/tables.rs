//! DescribeTables: asks every node for the tables that it knows, and for the state of those that it writes.

use std::time::Duration;

use chronik_io::task::BoxFuture;
use chronik_protocol::generated::{
    DescribeTablesRequest as Request, DescribeTablesResponse as Response,
};
use chronik_protocol::{ApiKey, Str};
use tokio::task::JoinSet;

use super::Client;
use crate::ClientError;
use crate::health::TablesStatus;

/// A node that takes longer is named as silent.
const RESPONSE_MAX: Duration = Duration::from_secs(4);

impl Client {
    /// The tables of these topics, or all. With `commit_now`, those that the user may read take their new records.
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
                let (client, addr, request) = (self.clone(), broker.addr.clone(), request.clone());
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

    /// Kafka and earlier releases have no tables.
    async fn tables_at(&self, addr: &str, request: &Request) -> Result<Response, ClientError> {
        let connection = self.connection(addr).await?;
        match connection.pick(ApiKey::DescribeTables) {
            Ok(_) => connection.ask(request).await,
            Err(_) => Ok(Response::default()),
        }
    }
}
