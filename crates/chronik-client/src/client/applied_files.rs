//! Stores in the cluster which items from the `chronik.apply` files have been applied. A node that starts later then
//! does not apply those items again.

use std::collections::BTreeMap;

use chronik_io::task::BoxFuture;
use chronik_protocol::ApiKey;
use chronik_protocol::generated::RecordAppliedFilesRequest as Request;
use chronik_protocol::generated::record_applied_files_request::AppliedItem;
use chronik_types::NodeId;

use super::Client;
use crate::ClientError;

type Items = BTreeMap<String, String>;

impl Client {
    /// Returns the salt for password digests, or `None` if no node has `chronik.apply`.
    pub async fn applied_files_salt(&self) -> Result<Option<String>, ClientError> {
        match self.send_applied(Request::default(), Items::new()).await {
            Err(ClientError::Version { .. }) => Ok(None),
            salt => Ok(Some(salt?).filter(|salt| !salt.is_empty())),
        }
    }

    /// Records that `node` applied these items when it started. `node` is `None` if a CLI command applied them instead.
    pub async fn record_applied_files(
        &self,
        node: Option<NodeId>,
        items: Items,
    ) -> Result<(), ClientError> {
        let request = Request {
            node_id: node.map_or(-1, NodeId::get),
            ..Request::default()
        };
        self.send_applied(request, items).await.map(drop)
    }

    /// Records, after a restore, the items that had been applied in the backed-up cluster. This also unblocks the nodes
    /// that wait for the restore before applying their `chronik.apply` files.
    pub async fn record_restore(&self, items: Items) -> Result<(), ClientError> {
        let request = Request {
            is_restore: true,
            ..Request::default()
        };
        self.send_applied(request, items).await.map(drop)
    }

    fn send_applied(
        &self,
        mut request: Request,
        items: Items,
    ) -> BoxFuture<'_, Result<String, ClientError>> {
        request
            .items
            .extend(items.into_iter().map(|(key, value)| AppliedItem {
                key: key.into(),
                value: value.into(),
            }));
        Box::pin(async move {
            self.try_any(&request, |response| {
                ClientError::check(
                    ApiKey::RecordAppliedFiles,
                    "",
                    response.error_code,
                    response.error_message.as_deref(),
                )?;
                Ok(response.salt.to_string())
            })
            .await
        })
    }
}
