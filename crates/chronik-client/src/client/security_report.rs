//! DescribeSecurity: one node's report of its entry points and weaknesses.

use std::time::Duration;

use chronik_io::task::BoxFuture;
use chronik_protocol::ApiKey;
use chronik_protocol::generated::{DescribeSecurityRequest, DescribeSecurityResponse};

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
                // A node up to release 0.6.0 ignores `use_default_warning`, and needs the time.
                expiry_warning_ms: warning
                    .map_or(chronik_findings::nodes::EXPIRY_NOTICE_MS_MAX, millis),
                use_default_warning: warning.is_none(),
            };
            let response = self.connection(addr).await?.ask(&request).await?;
            let message = response.error_message.as_deref();
            ClientError::check(ApiKey::DescribeSecurity, "", response.error_code, message)?;
            Ok(response)
        })
    }
}
