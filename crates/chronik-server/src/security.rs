//! Client authentication (TLS and SASL), quotas and the audit log.

pub(crate) mod audit;
mod denials;
pub(crate) mod quota;
pub(crate) mod sasl;
pub(crate) mod tls;
