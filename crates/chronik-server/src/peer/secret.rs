//! The cluster secret, and the proofs of the handshake that are computed from it.

use std::fmt;
use std::sync::Arc;

use chronik_io::Rng;
use hmac::{Hmac, Mac as _};
use sha2::Sha256;

/// What the nodes of a cluster know and nobody else.
#[derive(Clone, Default)]
pub(crate) struct Secret {
    key: Arc<[u8]>,
    /// The channel binding of one TLS connection; empty without TLS.
    binding: Vec<u8>,
}

impl Secret {
    pub(crate) fn new(bytes: &[u8]) -> Self {
        Self {
            key: bytes.into(),
            binding: Vec::new(),
        }
    }

    /// The same secret, with proofs that are valid only on a TLS connection with this binding.
    pub(crate) fn bound_to(&self, binding: Vec<u8>) -> Self {
        Self {
            key: Arc::clone(&self.key),
            binding,
        }
    }

    pub(super) fn mac(&self, label: &[u8], parts: [&[u8]; 2]) -> Hmac<Sha256> {
        let mut mac =
            Hmac::<Sha256>::new_from_slice(&self.key).expect("HMAC takes keys of any length");
        if !self.binding.is_empty() {
            mac.update(b"tls");
            mac.update(&self.binding);
        }
        mac.update(label);
        for part in parts {
            mac.update(part);
        }
        mac
    }

    /// Not to be guessed without the secret, whatever the source of `rng`.
    pub(super) fn nonce(&self, rng: &Rng) -> [u8; 16] {
        let (a, b) = (rng.next_u64().to_be_bytes(), rng.next_u64().to_be_bytes());
        let mac = self.mac(b"nonce", [&a, &b]).finalize().into_bytes();
        std::array::from_fn(|at| mac[at])
    }
}

/// Never shown.
impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}
