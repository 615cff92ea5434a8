//! Copies the source's transactional ids to the target, so that a producer can repeat its last commit there.
//!
//! Out of scope: selecting ids by topic. The source does not report a transaction's topics once it has ended, so all
//! ids are copied.

use chronik_client::{ClientError, EndedTransaction, TransactionFilter};
use chronik_controller::acl::ResourceType;
use chronik_types::ProducerId;
use chronik_types::words::some_of;

use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::finding::Finding;
use crate::migration::Migration;

/// The maximum number of ids to copy. Flink leaves an id behind for each checkpoint and task, and needs only the latest
/// ones.
const IDS_MAX: usize = 100_000;
const CONSEQUENCE: &str = "so a job that repeats its last commit, as Flink does, cannot resume";

impl Endpoint {
    /// Reports the transactional ids that the source hides from its user. Probes each name and prefix in the source's
    /// ACLs, plus one name that is in no ACL.
    pub(crate) async fn hidden_transactions(&self) -> Result<Option<Finding>, Error> {
        const ANY: &str = "any other";
        let acls = self.client.acls().await.unwrap_or_default().into_iter();
        let acls = acls.filter(|acl| {
            acl.resource_type == ResourceType::TransactionalId.code() && acl.name != "*"
        });
        let mut ids: Vec<_> = acls.map(|acl| acl.name).collect();
        ids.sort();
        ids.dedup();
        ids.push(ANY.to_owned());
        let hidden = match self.client.hidden_transactions(&ids).await {
            Err(ClientError::Version { .. }) => Vec::new(),
            hidden => hidden.map_err(Error::Source)?,
        };
        let text = format!(
            "the source hides transactional ids from its user, {CONSEQUENCE} with one of them; promote as a super \
             user, also afterwards. Their names begin with"
        );
        Ok(Finding::note("rights", text, hidden))
    }

    /// Clears the stored transaction outcomes of these producers, whose last transaction this target is about to abort.
    /// An earlier promotion may have imported their transactional ids with the outcome of a previous transaction, which
    /// would then be wrong.
    pub(crate) async fn forget_outcomes(&self, producer_ids: Vec<ProducerId>) -> Result<(), Error> {
        if producer_ids.is_empty() {
            return Ok(());
        }
        let filter = TransactionFilter {
            producer_ids,
            ..TransactionFilter::default()
        };
        let forgotten = async {
            let listed = self.client.list_transactions(&filter).await?;
            let ended = self.client.ended_transactions(&listed).await?.into_iter();
            let ended: Vec<_> = ended.map(EndedTransaction::without_outcome).collect();
            self.client.import_transactions(&ended).await
        };
        forgotten.await.map(drop).map_err(Error::Target)
    }
}

impl Migration<'_> {
    /// Copies the transactional ids, and returns how many were copied.
    pub(crate) async fn copy_transactions(&self) -> Result<usize, Error> {
        let source = &self.source.client;
        let filter = TransactionFilter::default();
        let mut retry = source.retry();
        let (ended, left_out) = loop {
            let mut listed = match source.list_transactions(&filter).await {
                Err(ClientError::Version { .. }) => {
                    self.warn_once(format!(
                        "the source does not list its transactional ids, {CONSEQUENCE}"
                    ));
                    return Ok(0);
                }
                listed => listed.map_err(Error::Source)?,
            };
            // Producer ids grow with time, so this sorts the newest first.
            listed.sort_by_key(|transaction| std::cmp::Reverse(transaction.producer_id));
            let (newest, rest) = listed.split_at(listed.len().min(IDS_MAX));
            match source.ended_transactions(newest).await {
                Ok(ended) => break (ended, rest.len()),
                Err(error) => retry.again(error).await.map_err(Error::Source)?,
            }
        };
        if let Some(finding) = self.source.hidden_transactions().await? {
            self.warn_once(finding.to_string());
        }
        if left_out > 0 {
            self.warn_once(format!(
                "only the newest {IDS_MAX} transactional ids are copied, and {left_out} are not"
            ));
        }
        if ended.is_empty() {
            return Ok(0);
        }
        let kept = self.target.client.import_transactions(&ended).await;
        let kept = kept.map_err(Error::Target)?;
        if !kept.is_empty() {
            let names = some_of(&kept);
            self.observer.warning(&format!(
                "these transactional ids are in use at the target, and stay as they are: {names}"
            ));
        }
        Ok(ended.len() - kept.len())
    }
}
