//! The message of PLAIN (RFC 4616), and the check against the users of `sasl.jaas.config`.

use std::collections::BTreeMap;

use chronik_controller::{ScramMechanism, SecretBytes};

use super::failure::Failure;
use super::keys::{hash, is_equal};

/// Returns the user name and the password.
pub fn parse(message: &[u8]) -> Result<(&str, &str), Failure> {
    let text = str::from_utf8(message).map_err(|_| Failure::Malformed)?;
    let fields: Vec<&str> = text.splitn(4, '\0').collect();
    match fields[..] {
        [_, "", _] => Err(Failure::EmptyUser),
        [_, _, ""] => Err(Failure::EmptyPassword),
        [acting_as, user, password] if acting_as.is_empty() || acting_as == user => {
            Ok((user, password))
        }
        [_, _, _] => Err(Failure::AuthorizationId),
        _ => Err(Failure::PlainFields(fields.len())),
    }
}

/// Whether the user is listed with this password. Digests are compared, so that timing does not reveal the password's
/// length.
pub fn is_listed(users: &BTreeMap<String, SecretBytes>, user: &str, password: &str) -> bool {
    let listed = users.get(user);
    let expected = hash(ScramMechanism::Sha256, listed.map_or(&[], |p| &p.0));
    let actual = hash(ScramMechanism::Sha256, password.as_bytes());
    is_equal(&expected, &actual) & listed.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_has_three_fields_and_no_foreign_authorization_id() {
        assert_eq!(parse(b"\0a\0b"), Ok(("a", "b")));
        assert_eq!(parse(b"a\0a\0b"), Ok(("a", "b")));
        for (message, failure) in [
            (&b"root\0a\0b"[..], Failure::AuthorizationId),
            (b"\0\0b", Failure::EmptyUser),
            (b"\0a\0", Failure::EmptyPassword),
            (b"a\0b", Failure::PlainFields(2)),
            (b"\0a\0b\0\0", Failure::PlainFields(4)),
            (b"\0a\0\xff", Failure::Malformed),
        ] {
            assert_eq!(parse(message), Err(failure));
        }
    }

    #[test]
    fn an_unlisted_user_does_not_match_the_empty_password() {
        let users = [("a".to_owned(), SecretBytes(b"b".into()))].into();
        assert!(is_listed(&users, "a", "b"));
        assert!(!is_listed(&users, "a", "c") && !is_listed(&users, "x", ""));
    }
}
