//! The settings of listener protocols and TLS.

use std::str::FromStr;

use chronik_config::name;

/// The name of the internal listener in per-listener settings, as in `listener.name.chronik.internal.`.
pub const INTERNAL_LISTENER: &str = "chronik.internal";
/// The name of the HTTP listener in per-listener settings, as in `listener.name.chronik.http.`.
pub const HTTP_LISTENER: &str = "chronik.http";
/// The name of the schema registry's listener in logs. It has the TLS settings of the HTTP listener.
pub const REGISTRY_LISTENER: &str = "chronik.registry";

pub(crate) const INTERNAL_TLS: &str = name::INTERNAL_TLS;
pub(crate) const HTTP_TLS: &str = name::HTTP_TLS;

/// `chronik.internal.tls`. Two nodes can communicate if their values are equal or adjacent in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum InternalTls {
    /// Plaintext only.
    Off,
    /// Accepts both plaintext and TLS, and connects in plaintext.
    Accept,
    /// Accepts both plaintext and TLS, and connects with TLS.
    Connect,
    /// TLS only.
    Require,
}

impl FromStr for InternalTls {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "off" => Ok(Self::Off),
            "accept" => Ok(Self::Accept),
            "connect" => Ok(Self::Connect),
            "require" => Ok(Self::Require),
            _ => Err(()),
        }
    }
}
