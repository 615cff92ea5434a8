//! Reads the outcome of the last transaction of many transactional ids, and imports the outcomes into another cluster.

use std::collections::BTreeMap;

use chronik_io::task::BoxFuture;
use chronik_protocol::ApiKey;
use chronik_protocol::generated as m;
use chronik_types::{ErrorCode, NodeId};
use futures_util::future::{join_all, try_join_all};
use m::import_transactions_request::ImportedTransaction;

use super::coordinator::CoordinatorKey::Transaction;
use super::{Client, IfMissing, ListedTransaction};
use crate::ClientError;

const IDS_PER_REQUEST: usize = 1_000;

/// A transactional id with the outcome of its last transaction, if that transaction has ended.
#[derive(Clone, Debug)]
pub struct EndedTransaction(ImportedTransaction);

impl EndedTransaction {
    /// The transactional id.
    pub fn id(&self) -> &str {
        &self.0.transactional_id
    }

    /// Clears the outcome, as if the transactional id had never begun a transaction. A producer then cannot retry its
    /// last commit.
    #[must_use]
    pub fn without_outcome(mut self) -> Self {
        self.0.transaction_state = "Empty".into();
        self.0.transaction_start_time_ms = -1;
        self
    }
}

impl Client {
    /// Reads the last outcome of each listed transactional id, without retrying. An id with an ongoing transaction is
    /// returned without an outcome.
    pub fn ended_transactions<'a>(
        &'a self,
        listed: &'a [ListedTransaction],
    ) -> BoxFuture<'a, Result<Vec<EndedTransaction>, ClientError>> {
        Box::pin(async move {
            let mut by_node = BTreeMap::<NodeId, Vec<&str>>::new();
            for id in listed {
                by_node
                    .entry(id.coordinator)
                    .or_default()
                    .push(&id.transactional_id);
            }
            let reads: Vec<_> = by_node
                .iter()
                .map(|(node, ids)| self.ended_at(*node, ids))
                .collect();
            Ok(try_join_all(reads).await?.into_iter().flatten().collect())
        })
    }

    async fn ended_at(
        &self,
        node: NodeId,
        ids: &[&str],
    ) -> Result<Vec<EndedTransaction>, ClientError> {
        let api = ApiKey::DescribeTransactions;
        let subject = format!("node {node}");
        let addr = self
            .addr_of(node)
            .ok_or(ClientError::Incomplete { api, subject })?;
        let connection = self.connection(&addr).await?;
        let mut ended = Vec::new();
        for ids in ids.chunks(IDS_PER_REQUEST) {
            let request = m::DescribeTransactionsRequest {
                transactional_ids: ids.iter().map(|id| (*id).into()).collect(),
            };
            for found in connection.ask(&request).await?.transaction_states {
                if found.error_code == ErrorCode::TransactionalIdNotFound.code() {
                    continue;
                }
                ClientError::check(api, &found.transactional_id, found.error_code, None)?;
                let state = found.transaction_state.as_str();
                let is_decided = state.ends_with("Commit") || state.ends_with("Abort");
                let last = EndedTransaction(ImportedTransaction {
                    transactional_id: found.transactional_id,
                    producer_id: found.producer_id,
                    producer_epoch: found.producer_epoch,
                    transaction_state: found.transaction_state,
                    transaction_start_time_ms: found.transaction_start_time_ms,
                });
                ended.push(if is_decided {
                    last
                } else {
                    last.without_outcome()
                });
            }
        }
        Ok(ended)
    }

    /// Imports the transactional ids into this cluster. Returns the ids that were skipped because producers have
    /// already used them here.
    pub fn import_transactions<'a>(
        &'a self,
        transactions: &'a [EndedTransaction],
    ) -> BoxFuture<'a, Result<Vec<String>, ClientError>> {
        Box::pin(async move {
            let mut kept = Vec::new();
            for some in transactions.chunks(IDS_PER_REQUEST) {
                let mut pending = some.to_vec();
                let mut retry = self.retry();
                while let Err(error) = self.import_once(&mut pending, &mut kept).await {
                    retry.again(error).await?;
                }
            }
            Ok(kept)
        })
    }

    /// Sends the pending ids to all nodes, and each node imports the ids that it coordinates. Ids that no node accepted
    /// stay in `pending`.
    async fn import_once(
        &self,
        pending: &mut Vec<EndedTransaction>,
        kept: &mut Vec<String>,
    ) -> Result<(), ClientError> {
        let (api, Some(first)) = (ApiKey::ImportTransactions, pending.first()) else {
            return Ok(());
        };
        // Look up a coordinator first, because that creates the transaction state topic if it does not exist.
        self.coordinator(Transaction(first.id())).await?;
        let cluster = self.refresh(Some(&[]), IfMissing::Fail).await?;
        let request = &m::ImportTransactionsRequest {
            transactions: pending.iter().map(|item| item.0.clone()).collect(),
        };
        let calls = cluster.brokers.values().map(|broker| async move {
            let response = self.connection(&broker.addr).await?.ask(request).await?;
            ClientError::check(
                api,
                "",
                response.error_code,
                response.error_message.as_deref(),
            )?;
            Ok::<_, ClientError>(response.results)
        });
        let responses = join_all(calls.collect::<Vec<_>>()).await;
        let mut failure = responses
            .iter()
            .find_map(|response| response.as_ref().err())
            .cloned();
        for (at, transaction) in std::mem::take(pending).into_iter().enumerate() {
            let results = responses
                .iter()
                .flatten()
                .filter_map(|results| results.get(at));
            let rank = |code: i16| (code != 0, code == ErrorCode::NotCoordinator.code());
            let best = results.min_by_key(|result| rank(result.error_code));
            let code = best.map_or(ErrorCode::NotCoordinator.code(), |result| result.error_code);
            match ClientError::check(api, transaction.id(), code, None) {
                Ok(()) => kept.extend(
                    best.filter(|result| !result.is_imported)
                        .map(|_| transaction.id().to_owned()),
                ),
                Err(error) => {
                    failure.get_or_insert(error);
                    pending.push(transaction);
                }
            }
        }
        failure.filter(|_| !pending.is_empty()).map_or(Ok(()), Err)
    }
}
