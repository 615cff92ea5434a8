//! The cluster secret, and the proofs of the handshake that are computed from it.
//!
//! ```text
//! nonce: 12 unpredictable bytes, then the first 4 bytes of their HMAC under the current secret
//! ```
//! A caller that offers checksums ends those 12 bytes with [`CHECKSUM_OFFER`]. The offer is in the nonce because
//! an older node would refuse any other change to the handshake.
//!
//! During a rotation of the secret, a node also has the previous secret. The accepting node sends its proof first, so
//! it must work out which key the caller has. It uses the current key if the caller's nonce was made with that key, and
//! otherwise the previous key.

use std::fmt;
use std::sync::Arc;

use chronik_io::Rng;
use hmac::{Hmac, Mac as _};
use sha2::Sha256;

pub(super) const NONCE_BYTES: usize = 16;
const RANDOM_BYTES: usize = 12;
const CHECKSUM_OFFER: &[u8] = b"CRC2";

/// Whether the caller's nonce offers checksums. A caller before release 0.7.0 sends a random nonce, which looks like an
/// offer once in 2^32 connections. That caller then refuses the response.
pub(super) fn offers_checksums(nonce: &[u8; NONCE_BYTES]) -> bool {
    nonce[..RANDOM_BYTES].ends_with(CHECKSUM_OFFER)
}

/// The cluster secrets that a node accepts. An empty secret means that none is configured.
#[derive(Clone, Default)]
pub(crate) struct Secret {
    current: Arc<[u8]>,
    previous: Option<Arc<[u8]>>,
    /// The channel binding of one TLS connection; empty without TLS.
    binding: Vec<u8>,
}

/// One of the secrets, with the channel binding of one connection.
#[derive(Clone, Copy)]
pub(super) struct Key<'a> {
    bytes: &'a [u8],
    binding: &'a [u8],
}

impl Secret {
    pub(crate) fn new(current: &[u8]) -> Self {
        Self {
            current: current.into(),
            ..Self::default()
        }
    }

    /// Also accepts the secret that the cluster is changing from.
    pub(crate) fn with_previous(mut self, previous: Option<&[u8]>) -> Self {
        self.previous = previous.map(Arc::from);
        self
    }

    /// Returns a copy of this secret whose proofs are valid only on the TLS connection with the given channel binding.
    pub(crate) fn bound_to(&self, binding: Vec<u8>) -> Self {
        Self {
            binding,
            ..self.clone()
        }
    }

    /// The current key, then the previous one.
    pub(super) fn keys(&self) -> impl Iterator<Item = Key<'_>> {
        let all = std::iter::once(&self.current).chain(&self.previous);
        all.map(|bytes| self.key(bytes))
    }

    /// Returns the key that the caller is expected to have, based on the nonce that the caller sent.
    pub(super) fn key_for(&self, nonce: &[u8; NONCE_BYTES]) -> Key<'_> {
        let (random, hint) = nonce.split_at(RANDOM_BYTES);
        let current = self.key(&self.current);
        let hinted = current.mac(b"hint", [random, &[]]);
        match &self.previous {
            Some(previous) if hinted.verify_truncated_left(hint).is_err() => self.key(previous),
            _ => current,
        }
    }

    /// Generates a nonce that cannot be predicted without the secret, even if `rng` is predictable.
    pub(super) fn nonce(&self, rng: &Rng, offers_checksums: bool) -> [u8; NONCE_BYTES] {
        let key = self.key(&self.current);
        let a = rng.next_u64().to_be_bytes();
        let b = rng.next_u64().to_be_bytes();
        let mut random = key.mac(b"nonce", [&a, &b]).finalize().into_bytes();
        if offers_checksums {
            random[RANDOM_BYTES - CHECKSUM_OFFER.len()..RANDOM_BYTES]
                .copy_from_slice(CHECKSUM_OFFER);
        }
        let random = &random[..RANDOM_BYTES];
        let hint = key.mac(b"hint", [random, &[]]).finalize().into_bytes();
        std::array::from_fn(|at| match at.checked_sub(RANDOM_BYTES) {
            None => random[at],
            Some(at) => hint[at],
        })
    }

    fn key<'a>(&'a self, bytes: &'a [u8]) -> Key<'a> {
        let binding = &self.binding;
        Key { bytes, binding }
    }
}

impl Key<'_> {
    /// Whether the key is non-empty. A proof with the empty key authenticates nothing, because any process can compute
    /// it.
    pub(super) const fn is_secret(self) -> bool {
        !self.bytes.is_empty()
    }

    pub(super) fn mac(self, label: &[u8], parts: [&[u8]; 2]) -> Hmac<Sha256> {
        let mut mac =
            Hmac::<Sha256>::new_from_slice(self.bytes).expect("HMAC takes keys of any length");
        if !self.binding.is_empty() {
            mac.update(b"tls");
            mac.update(self.binding);
        }
        mac.update(label);
        for part in parts {
            mac.update(part);
        }
        mac
    }
}

/// Omits the keys, so that they cannot appear in logs.
impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}
