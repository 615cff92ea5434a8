//! The envelope that identifies the original client when a node forwards a request to the controller (Kafka:
//! `Envelope`).
//!
//! ```text
//! envelope: kind u8 (30), version u8, principal, address as text, request
//! ```
//! A request that the node makes on its own behalf has no envelope.

use chronik_types::codec::{DecodeError, Reader, Writer};
use core::net::SocketAddr;

use chronik_types::Principal;

use super::ControllerRequest;

/// The kind and version bytes of an envelope. No `RequestKind` uses the number 30.
const ENVELOPE: [u8; 2] = [30, 0];

/// The client for which a node submits a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Requester {
    /// The client's principal.
    pub principal: Principal,
    /// The client's address.
    pub address: SocketAddr,
}

impl ControllerRequest {
    /// Like [`Self::encode`], but wraps the request in an envelope if there is a requester.
    #[must_use]
    pub fn encode_for(&self, requester: Option<&Requester>) -> Vec<u8> {
        let Some(requester) = requester else {
            return self.encode();
        };
        let mut w = Writer::default();
        w.bytes.extend(ENVELOPE);
        w.str(requester.principal.as_str());
        w.str(&requester.address.to_string());
        w.bytes.extend(self.encode());
        w.bytes
    }

    /// Decodes a request that was encoded by [`Self::encode_for`], along with its requester if it has an envelope.
    pub fn decode_with_requester(bytes: &[u8]) -> Result<(Self, Option<Requester>), DecodeError> {
        let Some(enveloped) = bytes.strip_prefix(&ENVELOPE) else {
            return Ok((Self::decode(bytes)?, None));
        };
        let mut r = Reader::new(enveloped);
        let principal = Principal::parse(&r.str()?);
        let address = r.str()?.parse().ok();
        let (principal, address) = principal
            .zip(address)
            .ok_or(DecodeError::Invalid { what: "requester" })?;
        let requester = Requester { principal, address };
        Ok((Self::decode(r.rest())?, Some(requester)))
    }
}
