//! Who a client is and what it may do.

pub(crate) mod audit;
pub(crate) mod quota;
pub(crate) mod sasl;
pub(crate) mod tls;
