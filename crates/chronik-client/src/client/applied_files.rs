//! Tells a cluster what files have declared, so that no later start applies it again.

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
    /// The salt for the digests of passwords; `None` if no node has `chronik.apply`.
    pub async fn applied_files_salt(&self) -> Result<Option<String>, ClientError> {
        match self.send_applied(Request::default(), Items::new()).await {
            Err(ClientError::Version { .. }) => Ok(None),
            salt => Ok(Some(salt?).filter(|salt| !salt.is_empty())),
        }
    }

    /// `node` has applied the items at its start; without it, a command has.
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

    /// Records items that a backup's cluster had applied, and releases the nodes whose files wait for a restore.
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
