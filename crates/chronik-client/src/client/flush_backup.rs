//! FlushBackup: makes the nodes upload to their backup immediately, and waits for the uploads.

use std::time::Duration;

use chronik_io::task::BoxFuture;
use chronik_protocol::generated::{FlushBackupRequest as Request, FlushBackupResponse as Response};
use chronik_protocol::{ApiKey, Str};
use chronik_types::ErrorCode;
use chronik_types::words::some_of;
use tokio::task::JoinSet;

use super::Client;
use crate::ClientError;

/// The longest wait within one request.
const WAIT_PER_REQUEST_MAX: Duration = Duration::from_secs(10);
/// The extra time that a response may take beyond the requested wait.
const RESPONSE_MAX: Duration = Duration::from_secs(5);

fn request(topics: Option<&[String]>) -> Request {
    Request {
        topics: topics.map(|names| names.iter().map(Str::from).collect()),
        timeout_ms: 0,
    }
}

impl Client {
    /// Starts the backup uploads on each reachable node, without waiting for them to finish.
    pub async fn begin_backup_round(&self) {
        self.flush_all(request(None), Duration::ZERO).await;
    }

    /// Starts the upload of these topics on at least one node. Returns `false` if the cluster has no backup, is too old
    /// for this request, or denies the request to this user.
    pub async fn begin_backup_of(&self, topics: &[String]) -> bool {
        let mut calls = JoinSet::new();
        for broker in self.cluster().brokers.values() {
            let client = self.clone();
            let addr = broker.addr.clone();
            let request = request(Some(topics));
            calls.spawn(async move { client.flush_at(&addr, request, Duration::ZERO).await });
        }
        // Return on the first response. Waiting for all responses would let a node that is down delay the call, even on
        // a cluster that has no backup.
        while let Some(call) = calls.join_next().await {
            if let Ok(Ok(response)) = call {
                return response.has_store;
            }
        }
        false
    }

    /// Waits until the backup contains all current records of these topics. The error explains why some records may be
    /// missing.
    pub fn await_backup_of<'a>(
        &'a self,
        topics: &'a [String],
        limit: Duration,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let mut problems = self.flush_all(request(Some(topics)), limit).await;
            let names: Vec<_> = topics.iter().map(String::as_str).collect();
            if let Ok((cluster, _)) = self.metadata(&names).await {
                let topics = topics
                    .iter()
                    .filter_map(|name| Some((name, cluster.topics.get(name)?)));
                let offline = some_of(topics.flat_map(|(name, topic)| {
                    let offline = topic
                        .partitions
                        .iter()
                        .filter(|(_, partition)| partition.leader.is_none());
                    offline.map(move |(id, _)| format!("{name}-{id}"))
                }));
                problems.extend((!offline.is_empty()).then(|| format!("no leader: {offline}")));
            }
            if problems.is_empty() {
                Ok(())
            } else {
                Err(problems.join("; "))
            }
        })
    }

    /// Sends the request to every node, and returns a message for each node that had a problem.
    async fn flush_all(&self, request: Request, limit: Duration) -> Vec<String> {
        let mut calls = JoinSet::new();
        let deadline = self.clock().now() + limit;
        for (&node, broker) in &self.cluster().brokers {
            let client = self.clone();
            let addr = broker.addr.clone();
            let request = request.clone();
            calls.spawn(async move {
                let problem = loop {
                    let left = deadline.since(client.clock().now());
                    match client
                        .flush_at(&addr, request.clone(), left.min(WAIT_PER_REQUEST_MAX))
                        .await
                    {
                        Ok(response)
                            if response.error_code == ErrorCode::RequestTimedOut.code()
                                && left > WAIT_PER_REQUEST_MAX => {}
                        Ok(response) if !response.has_store => {
                            break Some("it cannot be asked for an upload".to_owned());
                        }
                        Ok(response) => break response.error_message.map(|text| text.to_string()),
                        Err(error) => break Some(error),
                    }
                };
                problem.map(|text| format!("node {node}: {text}"))
            });
        }
        let mut problems: Vec<_> = calls.join_all().await.into_iter().flatten().collect();
        problems.sort();
        problems
    }

    async fn flush_at(
        &self,
        addr: &str,
        mut request: Request,
        wait: Duration,
    ) -> Result<Response, String> {
        request.timeout_ms = i32::try_from(wait.as_millis()).unwrap_or(i32::MAX);
        let call = async {
            let connection = self.connection(addr).await?;
            match connection.pick(ApiKey::FlushBackup) {
                Ok(_) => connection.ask(&request).await,
                Err(_) => Ok::<_, ClientError>(Response::default()),
            }
        };
        match tokio::time::timeout(wait + RESPONSE_MAX, call).await {
            Ok(response) => response.map_err(|error| error.to_string()),
            Err(_) => Err("it does not respond".to_owned()),
        }
    }
}
