//! Client authentication (TLS, SASL and single sign-on), console sessions, quotas and the audit log.

pub(crate) mod audit;
mod denials;
pub(crate) mod oidc;
pub(crate) mod quota;
pub(crate) mod sasl;
pub(crate) mod sessions;
pub(crate) mod tls;

use std::sync::Arc;

/// The security state that all connections of a node share.
pub(crate) struct Security {
    pub(crate) tls: tls::NodeTls,
    pub(crate) sasl: sasl::Sasl,
    /// `None` without single sign-on.
    pub(crate) oidc: Option<oidc::Oidc>,
    pub(crate) sessions: sessions::Sessions,
    pub(crate) quotas: Arc<quota::Quotas>,
    pub(crate) audit: audit::Audit,
}
