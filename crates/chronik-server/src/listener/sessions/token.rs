//! The token of a console session: `HOME-WITNESS-WITNESS.SECRET`, with up to two witnesses.
//!
//! The node ids only say whom to ask. The home uses its own list of witnesses, so a token with other ids
//! gains nothing.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use chronik_types::NodeId;
use ring::rand::{SystemRandom, generate};

use super::WITNESSES_MAX;
use crate::security::sessions::{Digest, digest};

/// It has no `Debug`, because it is a secret.
pub(in crate::listener) struct Token {
    pub(super) home: NodeId,
    pub(super) witnesses: Vec<NodeId>,
    secret: String,
}

impl Token {
    pub(super) fn generate(home: NodeId) -> Self {
        let random = generate::<[u8; 32]>(&SystemRandom::new());
        Self {
            home,
            witnesses: Vec::new(),
            secret: URL_SAFE_NO_PAD.encode(random.expect("the system has entropy").expose()),
        }
    }

    pub(in crate::listener) fn parse(text: &str) -> Option<Self> {
        let (holders, secret) = text.split_once('.')?;
        let mut ids = holders.splitn(WITNESSES_MAX + 1, '-');
        let id = |id: &str| id.parse().ok().filter(|id| *id >= 0).map(NodeId::new);
        Some(Self {
            home: id(ids.next()?)?,
            witnesses: ids.map(id).collect::<Option<_>>()?,
            secret: secret.to_owned(),
        })
    }

    /// What the holders store and exchange in place of the secret.
    pub(super) fn key(&self) -> Digest {
        digest(self.secret.as_bytes())
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.home)?;
        (self.witnesses.iter()).try_for_each(|witness| write!(f, "-{witness}"))?;
        write!(f, ".{}", self.secret)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_names_its_home_and_at_most_two_witnesses() {
        for text in ["0.a-b", "3-1.s", "1-2-30.s"] {
            assert_eq!(Token::parse(text).unwrap().to_string(), text);
        }
        for text in ["", "s", ".s", "-1.s", "1--2.s", "1-2-3-4.s", "a.s"] {
            assert!(Token::parse(text).is_none(), "{text}");
        }
    }
}
