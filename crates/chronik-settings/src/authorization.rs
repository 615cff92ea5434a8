//! The settings of the authorizer.

use chronik_config::name::{ALLOW_EVERYONE_IF_NO_ACL_FOUND, AUTHORIZER_CLASS_NAME, SUPER_USERS};
use chronik_controller::acl::AuthorizerConfig;

use crate::reader::Reader;
use crate::setting::{InvalidSetting, Source};

pub(crate) const STANDARD_AUTHORIZER: &str =
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// Reads the authorizer's settings. Returns `None` if authorization is off.
pub(crate) fn read(read: &Reader<'_>) -> Result<Option<AuthorizerConfig>, InvalidSetting> {
    let super_users = AuthorizerConfig::parse_super_users(read.text(SUPER_USERS));
    let super_users = super_users.map_err(|entry| {
        let problem = format!("{entry:?} is not a principal; write User:NAME;User:OTHER");
        read.invalid(SUPER_USERS, &problem)
    })?;
    match read.text(AUTHORIZER_CLASS_NAME).trim() {
        "" => Ok(None),
        STANDARD_AUTHORIZER => Ok(Some(AuthorizerConfig {
            super_users,
            allow_everyone_if_no_acl_found: read.text(ALLOW_EVERYONE_IF_NO_ACL_FOUND) == "true",
        })),
        other => {
            let problem = format!(
                "{other:?} is not supported, because Chronik loads no Java classes; use {STANDARD_AUTHORIZER} for \
                 Kafka's ACLs"
            );
            Err(read.invalid(AUTHORIZER_CLASS_NAME, &problem))
        }
    }
}

/// Returns an error if an empty environment variable would turn off an authorizer that is configured elsewhere. That is
/// usually an accident, caused by expanding an unset shell variable. `given` must be sorted by source, with the highest
/// precedence last.
pub(crate) fn erased_authorizer(given: &[(String, String, Source)]) -> Option<InvalidSetting> {
    let mut values = given
        .iter()
        .filter(|(name, ..)| name == AUTHORIZER_CLASS_NAME);
    let (name, value, source) = values.next_back()?;
    let is_erased = *source == Source::Environment
        && value.trim().is_empty()
        && values.any(|(_, value, _)| !value.trim().is_empty());
    is_erased.then(|| InvalidSetting {
        name: name.clone(),
        source: *source,
        problem: format!(
            "the empty variable would turn off the authorizer that is configured; unset it, or pass --set {name}= if \
             that is intended"
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{NodeConfig, Source};

    fn resolve(class: &str, super_users: &str) -> Result<Option<AuthorizerConfig>, String> {
        let given = [(AUTHORIZER_CLASS_NAME, class), (SUPER_USERS, super_users)];
        let given = given.map(|(name, value)| (name.to_owned(), value.to_owned(), Source::File));
        let config = NodeConfig::resolve(given).map_err(|problems| problems[0].to_string())?;
        Ok(config.authorizer)
    }

    #[test]
    fn super_users_are_split_at_semicolons_only() {
        let config = resolve(STANDARD_AUTHORIZER, "User:CN=a,O=b; User:c;");
        let users = config.unwrap().unwrap().super_users;
        let users: Vec<_> = users.iter().map(ToString::to_string).collect();
        assert_eq!(users, ["User:CN=a,O=b", "User:c"]);
        assert_eq!(resolve("", "User:c"), Ok(None));
    }

    #[test]
    fn another_authorizer_or_a_malformed_super_user_refuses_the_start() {
        let other = resolve("kafka.security.authorizer.AclAuthorizer", "").unwrap_err();
        assert!(other.contains(STANDARD_AUTHORIZER), "{other}");
        let user = resolve(STANDARD_AUTHORIZER, "admin").unwrap_err();
        assert!(user.starts_with("super.users (file): \"admin\""), "{user}");
    }
}
