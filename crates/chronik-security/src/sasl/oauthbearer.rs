//! The client's message of OAUTHBEARER (RFC 7628).
//!
//! ```text
//! n,[a=NAME], ^A auth=Bearer TOKEN ^A [KEY=VALUE ^A]... ^A
//! ```
//! Extensions (KIP-342) are ignored, as they are by Kafka's own validator.

use super::failure::Failure;
use super::scram::check_authorization_id;

/// The client's first message.
pub struct Bearer<'a> {
    pub token: &'a str,
    authorization: &'a str,
}

impl<'a> Bearer<'a> {
    pub fn parse(message: &'a [u8]) -> Result<Self, Failure> {
        let parse = || {
            let text = str::from_utf8(message).ok()?.strip_suffix("\x01\x01")?;
            let (authorization, pairs) = text.strip_prefix("n,")?.split_once(",\x01")?;
            let auth = pairs.split('\x01').find_map(|p| p.strip_prefix("auth="))?;
            let (scheme, token) = auth.split_once(' ')?;
            scheme.eq_ignore_ascii_case("bearer").then(|| Self {
                token: token.trim_start_matches(' '),
                authorization,
            })
        };
        parse().ok_or(Failure::Malformed)
    }

    /// Refuses a client that requests to act as another principal than the token's subject.
    pub fn check_subject(&self, subject: &str) -> Result<(), Failure> {
        check_authorization_id(self.authorization, subject)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_is_found_among_extensions() {
        let bearer = Bearer::parse(b"n,a=bob,\x01host=k\x01auth=bearer  a.b.c\x01x=y\x01\x01");
        let bearer = bearer.ok().unwrap();
        assert_eq!(bearer.token, "a.b.c");
        assert_eq!(bearer.check_subject("bob"), Ok(()));
        assert_eq!(bearer.check_subject("eve"), Err(Failure::AuthorizationId));
        for message in [
            "\x01",
            "n,,\x01auth=Bearer t\x01",
            "n,,\x01auth=Basic t\x01\x01",
            "n,,\x01host=k\x01\x01",
        ] {
            assert!(Bearer::parse(message.as_bytes()).is_err(), "{message:?}");
        }
    }
}
