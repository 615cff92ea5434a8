//! Gives the target the source's transactional ids, so that a producer can repeat its last commit there.
//!
//! Absent: which topics a transaction had, which the source does not say once it has ended. So all ids are copied.

use chronik_client::health::some_of;
use chronik_client::{ClientError, TransactionFilter};

use crate::{Error, Migration};

/// Flink leaves an id for each checkpoint and task, and needs only the last ones.
const IDS_MAX: usize = 100_000;
const CONSEQUENCE: &str = "so a job that repeats its last commit, as Flink does, cannot resume";

impl Migration<'_> {
    /// Returns how many were copied.
    pub(crate) async fn copy_transactions(&self) -> Result<usize, Error> {
        let (source, filter) = (&self.source.client, TransactionFilter::default());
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
            // Producer ids grow with time.
            listed.sort_by_key(|it| std::cmp::Reverse(it.producer_id));
            let (newest, rest) = listed.split_at(listed.len().min(IDS_MAX));
            match source.ended_transactions(newest).await {
                Ok(ended) => break (ended, rest.len()),
                Err(error) => retry.again(error).await.map_err(Error::Source)?,
            }
        };
        if !source
            .may_describe_any_transaction()
            .await
            .map_err(Error::Source)?
        {
            self.warn_once(format!("the source hides the transactional ids that its user may not describe, {CONSEQUENCE} with one of those"));
        }
        if left_out > 0 {
            self.warn_once(format!(
                "only the newest {IDS_MAX} transactional ids are copied, and {left_out} are not"
            ));
        }
        if ended.is_empty() {
            return Ok(0);
        }
        if !self.target.keeps_state().await? {
            self.warn_once(format!("the target takes no transactional ids before `chronik cluster upgrade`, {CONSEQUENCE}"));
            return Ok(0);
        }
        let kept = self.target.client.import_transactions(&ended).await;
        let kept = kept.map_err(Error::Target)?;
        if !kept.is_empty() {
            let names = some_of(&kept);
            (self.observer).notice(&format!("these transactional ids were used at the target since, and stay as they are: {names}"));
        }
        Ok(ended.len() - kept.len())
    }
}
