//! Client authentication (TLS, SASL and single sign-on), console sessions, quotas and the audit log.
//!
//! Every log line sets its logger name explicitly, because operators know these loggers as
//! `chronik_server::security::*`.

pub mod audit;
mod denials;
pub mod oidc;
pub mod quota;
pub mod sasl;
pub mod sessions;
pub mod tls;

use std::sync::Arc;

/// The security state that all connections of a node share.
pub struct Security {
    pub tls: tls::NodeTls,
    pub sasl: sasl::Sasl,
    /// The OpenID Connect client. `None` if single sign-on is not configured.
    pub oidc: Option<oidc::Oidc>,
    pub sessions: sessions::Sessions,
    pub quotas: Arc<quota::Quotas>,
    pub audit: audit::Audit,
}
