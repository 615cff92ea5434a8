//! The groups of a principal, and how peer messages carry them.
//!
//! ```text
//! without groups: principal string
//! with groups:    empty string, version u8, principal string, optional list of names (absent means unknown)
//! ```
//! The second form needs level 18 of `chronik.version`. An older node rejects it, because a principal is never empty.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Principal;
use crate::CollectBTree;
use crate::codec::{DecodeError, Reader, Writer};

const VERSION: u8 = 1;

/// The groups of a user, as determined at login. Cheap to clone.
#[derive(Clone, Eq, Debug)]
pub enum Groups {
    /// No group ACL applies.
    None,
    /// The user's groups, sorted, each in the form `Group:NAME`.
    Known(Arc<[String]>),
    /// The groups are unknown, as for a delegation token, or for a single sign-on without the groups claim. The DENY
    /// ACLs of every group apply, and no group's ALLOW ACLs do.
    Unknown,
}

impl Groups {
    /// The prefix of the principal in a group ACL.
    pub const PREFIX: &str = "Group:";

    /// Creates the groups with these names. A group named `*` is dropped. `Group:*` in an ACL is not a wildcard, and it
    /// must not match a group with that literal name either.
    pub fn named<'a>(names: impl IntoIterator<Item = &'a str>) -> Self {
        let names: BTreeSet<_> = names
            .into_iter()
            .filter(|name| *name != "*")
            .collect_btree();
        Self::Known(
            names
                .into_iter()
                .map(|name| format!("{}{name}", Self::PREFIX))
                .collect(),
        )
    }

    /// The known groups in the form `Group:NAME`, as in ACLs.
    pub fn principals(&self) -> &[String] {
        match self {
            Self::Known(principals) => principals,
            Self::None | Self::Unknown => &[],
        }
    }

    /// The names of the known groups without the `Group:` prefix, as they appear in the login token.
    pub fn names(&self) -> impl ExactSizeIterator<Item = &str> {
        self.principals()
            .iter()
            .map(|principal| &principal[Self::PREFIX.len()..])
    }
}

/// Compares by pointer first, as a fast path: every request compares its groups with those of a cached authorization
/// decision, and the two are usually clones.
impl PartialEq for Groups {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Known(own), Self::Known(other)) => Arc::ptr_eq(own, other) || own == other,
            _ => std::mem::discriminant(self) == std::mem::discriminant(other),
        }
    }
}

impl Principal {
    /// Writes the principal with its groups, for another node that authorizes a request of this principal.
    pub fn write_with_groups(&self, w: &mut Writer) {
        if self.groups == Groups::None {
            return w.str(self.as_str());
        }
        w.str("");
        w.u8(VERSION);
        w.str(self.as_str());
        w.option(
            (self.groups != Groups::Unknown).then(|| self.groups.names()),
            |w, names| w.list(names, Writer::str),
        );
    }

    /// Reads what [`Self::write_with_groups`] has written.
    pub fn read_with_groups(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let what = "a principal";
        let parse = |text: String| Self::parse(&text).ok_or(DecodeError::Invalid { what });
        let first = r.str()?;
        if !first.is_empty() {
            return parse(first);
        }
        let version = r.u8()?;
        if version != VERSION {
            return Err(DecodeError::UnsupportedVersion {
                what,
                version,
                newest: VERSION,
            });
        }
        let principal = parse(r.str()?)?;
        let names = r.option(|r| r.list(Reader::str))?;
        Ok(
            principal.with_groups(names.map_or(Groups::Unknown, |names| {
                Groups::named(names.iter().map(String::as_str))
            })),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_principals_are_read_with_their_groups() {
        for (stored, groups) in [
            (&b"\0\0\0\x06User:a"[..], Groups::None),
            (b"\0\0\0\0\x01\0\0\0\x06User:a\0", Groups::Unknown),
            (
                b"\0\0\0\0\x01\0\0\0\x06User:a\x01\0\0\0\x02\0\0\0\x01x\0\0\0\x01y",
                Groups::named(["y", "*", "x", "y"]),
            ),
        ] {
            let principal = Principal::read_with_groups(&mut Reader::new(stored)).unwrap();
            let mut w = Writer::default();
            assert_eq!(
                (&principal, principal.groups()),
                (&Principal::user("a"), &groups)
            );
            principal.write_with_groups(&mut w);
            assert_eq!(w.bytes, stored);
        }
    }
}
