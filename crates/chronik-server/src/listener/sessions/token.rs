//! The token of a console session has the form `NODE-NODE-NODE.SECRET`. Each `NODE` is the id of a holder, and a
//! session has one to three holders.
//!
//! The session's key is a digest that includes the ids, so a token with fewer or different holders matches no session.

use std::fmt;

use chronik_security::sessions::{Digest, digest, random_secret};
use chronik_types::NodeId;

use super::HOLDERS_MAX;

/// A session token. It does not implement `Debug`, because it is a secret.
pub(in crate::listener) struct Token {
    holders: Vec<NodeId>,
    secret: String,
}

impl Token {
    pub(super) fn generate(holders: Vec<NodeId>) -> Self {
        assert!((1..=HOLDERS_MAX).contains(&holders.len()));
        Self {
            holders,
            secret: random_secret(),
        }
    }

    pub(in crate::listener) fn parse(text: &str) -> Option<Self> {
        let (holders, secret) = text.split_once('.')?;
        let ids = holders.splitn(HOLDERS_MAX, '-');
        let id = |id: &str| id.parse().ok().filter(|id| *id >= 0).map(NodeId::new);
        Some(Self {
            holders: ids.map(id).collect::<Option<_>>()?,
            secret: secret.to_owned(),
        })
    }

    pub(super) fn holders(&self) -> &[NodeId] {
        &self.holders
    }

    /// The digest that the holders store and exchange instead of the token.
    pub(super) fn key(&self) -> Digest {
        digest(self.to_string().as_bytes())
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids: Vec<_> = self.holders.iter().map(NodeId::to_string).collect();
        write!(f, "{}.{}", ids.join("-"), self.secret)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_names_one_to_three_holders_and_its_key_covers_them() {
        for text in ["0.a-b", "3-1.s", "1-2-30.s"] {
            assert_eq!(Token::parse(text).unwrap().to_string(), text);
        }
        for text in ["", "s", ".s", "-1.s", "1--2.s", "1-2-3-4.s", "a.s"] {
            assert!(Token::parse(text).is_none(), "{text}");
        }
        let [all, one] = ["1-2-3.s", "1.s"].map(|text| Token::parse(text).unwrap().key());
        assert_ne!(all, one);
    }
}
