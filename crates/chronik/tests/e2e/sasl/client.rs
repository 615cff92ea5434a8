//! A SASL client on a blocking socket. It can also send invalid messages that no real client would send.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use chronik_protocol::generated as m;
use chronik_protocol::{Limits, Request, decode_response, encode_request};
use ring::{digest, hmac, pbkdf2};

use crate::wire;

pub(super) const SHA256: &str = "SCRAM-SHA-256";
pub(super) const SHA512: &str = "SCRAM-SHA-512";

/// The reason why a request or a login step failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Refusal {
    /// The node closed the connection without a response.
    Closed,
    Error(i16, String),
}

pub(super) struct Client {
    socket: TcpStream,
    /// Whether the handshake has version 0, after which SASL messages are raw frames.
    pub(super) is_raw: bool,
    /// The session lifetime in the latest SaslAuthenticate response.
    pub(super) lifetime_ms: i64,
}

impl Client {
    pub(super) fn connect(address: &str) -> Self {
        Self {
            socket: wire::connect(address),
            is_raw: false,
            lifetime_ms: 0,
        }
    }

    /// Sends bytes and reads one frame.
    pub(super) fn round_trip(&mut self, bytes: &[u8]) -> Result<Bytes, Refusal> {
        let mut exchange = || -> std::io::Result<Bytes> {
            self.socket.write_all(bytes)?;
            let mut size = [0; 4];
            self.socket.read_exact(&mut size)?;
            let mut frame = vec![0; u32::from_be_bytes(size) as usize];
            self.socket.read_exact(&mut frame)?;
            Ok(frame.into())
        };
        exchange().map_err(|error| {
            assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock, "timed out");
            Refusal::Closed
        })
    }

    pub(super) fn call<R: Request>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, Refusal> {
        let bytes = encode_request(7, None, version, request).unwrap();
        let frame = self.round_trip(&bytes.into_bytes())?;
        Ok(decode_response(version, &frame, Limits::default())
            .unwrap()
            .1)
    }

    pub(super) fn is_served(&mut self) -> bool {
        self.call(&m::MetadataRequest::default(), 9).is_ok()
    }

    /// Waits, without sending anything, until the node closes the connection.
    #[track_caller]
    pub(super) fn expect_close(&mut self) {
        assert_eq!(self.round_trip(&[]), Err(Refusal::Closed));
    }

    pub(super) fn handshake(&mut self, mechanism: &str) -> Result<(), Refusal> {
        let mechanism = mechanism.into();
        let version = i16::from(!self.is_raw);
        let response = self.call(&m::SaslHandshakeRequest { mechanism }, version)?;
        let enabled: Vec<_> = response.mechanisms.iter().map(|m| m.as_str()).collect();
        match response.error_code {
            0 => Ok(()),
            code => Err(Refusal::Error(code, enabled.join(","))),
        }
    }

    /// Sends a SASL message and returns the node's response.
    pub(super) fn step(&mut self, message: &str) -> Result<String, Refusal> {
        let text = |bytes: Bytes| String::from_utf8(bytes.into()).unwrap();
        if self.is_raw {
            return self.round_trip(&wire::frame(message.as_bytes())).map(text);
        }
        let auth_bytes = message.to_owned().into();
        let response = self.call(&m::SaslAuthenticateRequest { auth_bytes }, 2)?;
        self.lifetime_ms = response.session_lifetime_ms;
        match response.error_code {
            0 => Ok(text(response.auth_bytes)),
            code => Err(Refusal::Error(
                code,
                response.error_message.unwrap().to_string(),
            )),
        }
    }

    pub(super) fn plain(&mut self, user: &str, password: &str) -> Result<(), Refusal> {
        self.handshake("PLAIN")?;
        self.step(&format!("\0{user}\0{password}")).map(drop)
    }

    /// Logs in with OAUTHBEARER. If the node returns an error, the client acknowledges it, as RFC 7628 requires.
    pub(super) fn bearer(&mut self, token: &str) -> Result<(), Refusal> {
        self.handshake("OAUTHBEARER")?;
        match self
            .step(&format!("n,,\x01auth=Bearer {token}\x01\x01"))?
            .as_str()
        {
            "" => Ok(()),
            _ => Err(self.step("\x01").unwrap_err()),
        }
    }

    /// Logs in with SCRAM, and returns the two messages that the client sent.
    pub(super) fn scram(
        &mut self,
        mechanism: &str,
        user: &str,
        password: &str,
    ) -> Result<[String; 2], Refusal> {
        self.scram_with(mechanism, user, password, "")
    }

    pub(super) fn token(&mut self, mechanism: &str, id: &str, hmac: &[u8]) -> Result<(), Refusal> {
        let login = self.scram_with(mechanism, id, &STANDARD.encode(hmac), ",tokenauth=true");
        login.map(drop)
    }

    fn scram_with(
        &mut self,
        mechanism: &str,
        user: &str,
        password: &str,
        extensions: &str,
    ) -> Result<[String; 2], Refusal> {
        self.handshake(mechanism)?;
        let name = user.replace('=', "=3D").replace(',', "=2C");
        let bare = format!("n={name},r=client{extensions}");
        let challenge = self.step(&format!("n,,{bare}"))?;
        let fields: Vec<&str> = challenge.split(',').map(|field| &field[2..]).collect();
        let salt = STANDARD.decode(fields[1]).unwrap();
        let iterations = fields[2].parse().unwrap();
        let salted = salted(mechanism, password, &salt, iterations);
        let algorithm = algorithms(mechanism).0;
        let sign =
            |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(algorithm, key), text.as_bytes());
        let without_proof = format!("c=biws,r={}", fields[0]);
        let signed = format!("{bare},{challenge},{without_proof}");
        let client_key = sign(&salted, "Client Key");
        let stored_key = digest::digest(algorithm.digest_algorithm(), client_key.as_ref());
        let signature = sign(stored_key.as_ref(), &signed);
        let proof = client_key.as_ref().iter().zip(signature.as_ref());
        let proof: Vec<u8> = proof.map(|(a, b)| a ^ b).collect();
        let last = format!("{without_proof},p={}", STANDARD.encode(proof));
        let expected = sign(sign(&salted, "Server Key").as_ref(), &signed);
        assert_eq!(
            self.step(&last)?,
            format!("v={}", STANDARD.encode(expected))
        );
        Ok([format!("n,,{bare}"), last])
    }

    /// Sets a user's SCRAM-SHA-256 password, or deletes the credential.
    #[track_caller]
    pub(super) fn set_password(&mut self, user: &str, password: Option<&str>) {
        self.set_credential(SHA256, user, password);
    }

    #[track_caller]
    pub(super) fn set_credential(
        &mut self,
        mechanism_name: &str,
        user: &str,
        password: Option<&str>,
    ) {
        use m::alter_user_scram_credentials_request as alter;
        let mut request = m::AlterUserScramCredentialsRequest::default();
        let name = user.into();
        let mechanism = if mechanism_name == SHA256 { 1 } else { 2 };
        match password {
            None => request
                .deletions
                .push(alter::ScramCredentialDeletion { name, mechanism }),
            Some(password) => request.upsertions.push(alter::ScramCredentialUpsertion {
                name,
                mechanism,
                iterations: 4096,
                salt: "0123456789abcdef".into(),
                salted_password: salted(mechanism_name, password, b"0123456789abcdef", 4096).into(),
                ..Default::default()
            }),
        }
        let mut submit = || self.call(&request, 0).unwrap().results[0].error_code;
        // Retries on NOT_CONTROLLER (41), which is returned while the active controller changes.
        let code = (0..100).map(|_| submit()).find(|code| *code != 41);
        assert_eq!(code, Some(0));
    }
}

fn algorithms(mechanism: &str) -> (hmac::Algorithm, pbkdf2::Algorithm) {
    match mechanism {
        SHA256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
        _ => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
    }
}

fn salted(mechanism: &str, password: &str, salt: &[u8], iterations: u32) -> Vec<u8> {
    let (hmac, pbkdf2) = algorithms(mechanism);
    let count = NonZeroU32::new(iterations).unwrap();
    let mut salted = vec![0; hmac.digest_algorithm().output_len()];
    pbkdf2::derive(pbkdf2, count, salt, password.as_bytes(), &mut salted);
    salted
}
