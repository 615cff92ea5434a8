//! DescribeSecurity: one node's report of its entry points and weaknesses.

use std::time::Duration;

use chronik_io::task::BoxFuture;
use chronik_protocol::ApiKey;
use chronik_protocol::generated::{DescribeSecurityRequest, DescribeSecurityResponse};

use super::Client;
use crate::ClientError;

impl Client {
    /// Returns the report of the node at `addr`. Certificates that expire within `warning` are reported as findings.
    pub fn security_report_at<'a>(
        &'a self,
        addr: &'a str,
        warning: Duration,
    ) -> BoxFuture<'a, Result<DescribeSecurityResponse, ClientError>> {
        Box::pin(async move {
            let request = DescribeSecurityRequest {
                expiry_warning_ms: i64::try_from(warning.as_millis()).unwrap_or(i64::MAX),
            };
            let response = self.connection(addr).await?.ask(&request).await?;
            let message = response.error_message.as_deref();
            ClientError::check(ApiKey::DescribeSecurity, "", response.error_code, message)?;
            Ok(response)
        })
    }
}
