//! DescribeSecurity: one node's report of its entry points and weaknesses.

use std::time::Duration;

use chronik_io::task::BoxFuture;
use chronik_protocol::ApiKey;
use chronik_protocol::generated::{
    AlterSecurityRequest, DescribeSecurityRequest, DescribeSecurityResponse,
    RecordCopiedAclsRequest,
};

use super::Client;
use crate::ClientError;

impl Client {
    /// Returns the report of the node at `addr`. Certificates that expire within `warning` are reported as findings.
    /// With `None`, the node uses the same threshold as for the cluster's status.
    pub fn security_report_at<'a>(
        &'a self,
        addr: &'a str,
        warning: Option<Duration>,
    ) -> BoxFuture<'a, Result<DescribeSecurityResponse, ClientError>> {
        Box::pin(async move {
            let millis = |warning: Duration| i64::try_from(warning.as_millis()).unwrap_or(i64::MAX);
            let request = DescribeSecurityRequest {
                expiry_warning_ms: warning.map_or(0, millis),
                use_default_warning: warning.is_none(),
            };
            let response = self.connection(addr).await?.ask(&request).await?;
            let message = response.error_message.as_deref();
            ClientError::check(ApiKey::DescribeSecurity, "", response.error_code, message)?;
            Ok(response)
        })
    }

    /// Stops requiring these protections of the cluster's nodes. With none, it only checks that the cluster supports
    /// this request and [`Self::disconnect_user`].
    pub async fn disable_protections(&self, names: &[&str]) -> Result<(), ClientError> {
        self.alter_security(AlterSecurityRequest {
            disable: names.iter().map(|name| (*name).into()).collect(),
            disconnect_user: None,
        })
        .await
    }

    /// Closes the connections that have logged in with a former password of this user, and removes its delegation
    /// tokens.
    pub async fn disconnect_user(&self, user: &str) -> Result<(), ClientError> {
        self.alter_security(AlterSecurityRequest {
            disable: Vec::new(),
            disconnect_user: Some(user.into()),
        })
        .await
    }

    /// Returns the checksums of the ACLs that were copied from the cluster `source`, after replacing them with `new`
    /// if that is given. A cluster of an older release stores none.
    pub fn record_copied_acls(
        &self,
        source: &str,
        new: Option<Vec<i64>>,
    ) -> BoxFuture<'_, Result<Vec<i64>, ClientError>> {
        let request = RecordCopiedAclsRequest {
            source_cluster_id: source.into(),
            checksums: new,
        };
        Box::pin(async move {
            let recorded = self.try_any(&request, |response| {
                let message = response.error_message.as_deref();
                ClientError::check(ApiKey::RecordCopiedAcls, "", response.error_code, message)?;
                Ok(response.checksums.clone())
            });
            match recorded.await {
                Err(ClientError::Version { .. }) => Ok(Vec::new()),
                Err(error)
                    if error.code() == Some(chronik_types::ErrorCode::UnsupportedVersion) =>
                {
                    Ok(Vec::new())
                }
                recorded => recorded,
            }
        })
    }

    fn alter_security(
        &self,
        request: AlterSecurityRequest,
    ) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            self.try_any(&request, |response| {
                let message = response.error_message.as_deref();
                ClientError::check(ApiKey::AlterSecurity, "", response.error_code, message)
            })
            .await
        })
    }
}
