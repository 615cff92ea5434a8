//! The server's side of SCRAM (RFC 5802), without I/O.
//!
//! ```text
//! client first ─► ClientFirst ─(credential, nonce)─► Challenge ─(client final)─► server final
//! ```
//! The extension `tokenauth=true` says that the name is a delegation token's id (KIP-48).
//! Out of scope: channel binding, which Kafka lacks too.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chronik_controller::{ScramCredential, ScramMechanism};

use super::failure::Failure;
use super::keys::{hash, hmac, is_equal};

/// Longer messages are rejected, because a connection keeps its first message in memory that is outside the memory
/// budget.
const MESSAGE_BYTES_MAX: usize = 4096;

/// The client's first message.
pub struct ClientFirst {
    pub user: String,
    pub is_token: bool,
    gs2_header: String,
    /// The message without the GS2 header.
    bare: String,
    nonce: String,
}

impl ClientFirst {
    pub fn parse(message: &[u8]) -> Result<Self, Failure> {
        let text = text_of(message)?;
        let parts = text.strip_prefix("n,").and_then(|t| t.split_once(','));
        let (authorization, bare) = parts.ok_or(Failure::Malformed)?;
        let mut attributes = bare.split(',');
        let user = unescape_name(attribute(attributes.next(), "n=")?)?;
        let nonce = attribute(attributes.next(), "r=")?;
        if !nonce.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Failure::Malformed);
        }
        let mut is_token = false;
        for extension in attributes {
            let (name, value) = extension.split_once('=').ok_or(Failure::Malformed)?;
            is_token |= name == "tokenauth" && value.eq_ignore_ascii_case("true");
        }
        check_authorization_id(authorization, &user)?;
        Ok(Self {
            user,
            is_token,
            gs2_header: format!("n,{authorization},"),
            bare: bare.to_owned(),
            nonce: nonce.to_owned(),
        })
    }

    /// Builds the server's challenge. `server_nonce` must be unpredictable, because it prevents replay attacks.
    pub fn challenge(
        self,
        mechanism: ScramMechanism,
        credential: ScramCredential,
        server_nonce: &str,
    ) -> Challenge {
        let nonce = format!("{}{server_nonce}", self.nonce);
        let salt = STANDARD.encode(&credential.salt.0);
        Challenge {
            message: format!("r={nonce},s={salt},i={}", credential.iterations),
            first: self,
            nonce,
            mechanism,
            credential,
        }
    }
}

/// An exchange that waits for the client's final message.
pub struct Challenge {
    /// The server's first message.
    pub message: String,
    first: ClientFirst,
    /// The client's nonce followed by the server's.
    nonce: String,
    mechanism: ScramMechanism,
    credential: ScramCredential,
}

impl Challenge {
    /// Verifies the client's proof, and returns the server's final message.
    pub fn verify(self, message: &[u8]) -> Result<String, Failure> {
        let parts = text_of(message)?.rsplit_once(",p=");
        let (without_proof, proof) = parts.ok_or(Failure::Malformed)?;
        let proof = STANDARD.decode(proof).map_err(|_| Failure::Malformed)?;
        let mut attributes = without_proof.split(',');
        let binding = attribute(attributes.next(), "c=")?;
        let nonce = attribute(attributes.next(), "r=")?;
        // Also accept `biws`, which is `n,,` in base64. Kafka does not check the channel binding, so a client may send
        // that value regardless of its GS2 header.
        let is_bound = binding == "biws" || binding == STANDARD.encode(&self.first.gs2_header);
        // librdkafka before 2.6.1 repeats its own nonce in front of the combined nonce.
        let is_fresh =
            nonce == self.nonce || nonce.strip_prefix(&self.first.nonce) == Some(&self.nonce);
        if !is_bound || !is_fresh {
            return Err(Failure::Malformed);
        }
        let mechanism = self.mechanism;
        let stored_key = &self.credential.stored_key.0;
        let signed = format!("{},{},{without_proof}", self.first.bare, self.message);
        let signature = hmac(mechanism, stored_key, signed.as_bytes());
        if proof.len() != signature.len() {
            return Err(Failure::Malformed);
        }
        let client_key: Vec<u8> = proof.iter().zip(signature).map(|(a, b)| a ^ b).collect();
        if !is_equal(&hash(mechanism, &client_key), stored_key) {
            return Err(Failure::InvalidCredentials);
        }
        let signature = hmac(mechanism, &self.credential.server_key.0, signed.as_bytes());
        Ok(format!("v={}", STANDARD.encode(signature)))
    }
}

fn text_of(message: &[u8]) -> Result<&str, Failure> {
    let text = str::from_utf8(message).ok();
    text.filter(|text| text.len() <= MESSAGE_BYTES_MAX && !text.contains('\0'))
        .ok_or(Failure::Malformed)
}

/// The value of an attribute, which must not be empty.
fn attribute<'a>(text: Option<&'a str>, prefix: &str) -> Result<&'a str, Failure> {
    let value = text.and_then(|text| text.strip_prefix(prefix));
    value.filter(|v| !v.is_empty()).ok_or(Failure::Malformed)
}

/// Checks the second field of a GS2 header: it is empty, or `a=` and the user's own name.
pub(super) fn check_authorization_id(field: &str, user: &str) -> Result<(), Failure> {
    if field.is_empty() || unescape_name(attribute(Some(field), "a=")?)? == user {
        return Ok(());
    }
    Err(Failure::AuthorizationId)
}

/// In a name, `=2C` stands for a comma and `=3D` for an equals sign.
fn unescape_name(escaped: &str) -> Result<String, Failure> {
    let mut parts = escaped.split('=');
    let mut name = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (character, rest) = match part.split_at_checked(2) {
            Some(("2C", rest)) => (',', rest),
            Some(("3D", rest)) => ('=', rest),
            _ => return Err(Failure::Malformed),
        };
        name.push(character);
        name.push_str(rest);
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::super::keys::derive;
    use super::*;

    // The example of RFC 7677, section 3.
    const FIRST: &str = "n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
    const SERVER_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    const FINAL: &str = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                         p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";

    fn challenge(password: &str, server_nonce: &str) -> Challenge {
        let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let credential = derive(ScramMechanism::Sha256, password.as_bytes(), &salt, 4096);
        let first = ClientFirst::parse(FIRST.as_bytes()).unwrap();
        first.challenge(ScramMechanism::Sha256, credential, server_nonce)
    }

    #[test]
    fn the_exchange_of_rfc_7677_succeeds_with_its_password_and_its_nonce_only() {
        let verify = |password, nonce| challenge(password, nonce).verify(FINAL.as_bytes());
        let signature = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
        assert_eq!(verify("pencil", SERVER_NONCE).as_deref(), Ok(signature));
        assert_eq!(
            verify("pen", SERVER_NONCE),
            Err(Failure::InvalidCredentials)
        );
        assert_eq!(verify("pencil", "another"), Err(Failure::Malformed));
    }

    #[test]
    fn a_final_message_needs_the_binding_the_nonce_and_a_whole_proof() {
        for (from, to, failure) in [
            ("c=biws", "c=eSws", Failure::Malformed),
            ("r=rOpr", "r=xrOpr", Failure::Malformed),
            ("dVQ=", "", Failure::Malformed),
            (",p=", ",q=", Failure::Malformed),
            // Old librdkafka repeats its own nonce. That form passes the nonce check, and fails here only because the
            // example's proof was computed for the original nonce.
            ("r=", "r=rOprNGfwEbeRWgbNEkqO", Failure::InvalidCredentials),
        ] {
            let message = FINAL.replacen(from, to, 1);
            let verified = challenge("pencil", SERVER_NONCE).verify(message.as_bytes());
            assert_eq!(verified, Err(failure), "{message}");
        }
    }

    #[test]
    fn a_first_message_is_parsed_strictly() {
        let parse = |text: &str| ClientFirst::parse(text.as_bytes()).map(|m| (m.user, m.is_token));
        assert_eq!(parse("n,,n=a=2Cb=3D2Cü,r=x"), Ok(("a,b=2Cü".into(), false)));
        assert_eq!(
            parse("n,a=t,n=t,r=x,tokenauth=true"),
            Ok(("t".into(), true))
        );
        assert_eq!(parse("n,a=root,n=a,r=x"), Err(Failure::AuthorizationId));
        let long = format!("n,,n=a,r={}", "x".repeat(MESSAGE_BYTES_MAX));
        for text in [
            "",
            "n,,n=,r=x",
            "n,,n=a=,r=x",
            "n,,n=a=2ü,r=x",
            "n,,n=a\0,r=x",
            "n,,n=a,r=",
            "n,,n=a,r=x y",
            "n,,m=required,n=a,r=x",
            "p=tls-unique,,n=a,r=x",
            &long,
        ] {
            assert_eq!(parse(text), Err(Failure::Malformed), "{text}");
        }
    }
}
