//! Checks that a new cluster with these settings could be administered, for `chronik config check`.

use chronik_config::name::APPLY;

use crate::node_config::NodeConfig;
use crate::node_config::sasl::SaslListener;

const REMEDY: &str = "set chronik.admin.password.file, which creates the super user admin";

/// The reason why no client could administer a new cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MissingAdmin {
    /// The cause and the remedy.
    pub message: String,
    /// Whether the settings name a super user. That user may exist already, or another node may create it.
    pub is_admin_named: bool,
}

impl NodeConfig {
    /// Returns why a cluster that is formed with these settings would lock everyone out, if it would.
    pub fn missing_admin(&self) -> Option<MissingAdmin> {
        let sasl = &self.sasl;
        let creates_admin = sasl.admin_password.is_some()
            || sasl.admin_password_file.is_some()
            || sasl.admin_credentials_file.is_some();
        if creates_admin || !self.join.is_empty() || self.is_set(APPLY) {
            return None;
        }
        let needs_stored_user =
            |listener: &SaslListener| listener.plain_users.is_empty() && listener.oauth.is_none();
        let mut listeners = self
            .listeners
            .iter()
            .map(|listener| sasl.listeners.get(&listener.name));
        let has_no_login = listeners.all(|listener| listener.is_some_and(needs_stored_user));
        let authorizer = self.authorizer.as_ref();
        let has_super_user =
            authorizer.is_some_and(|authorizer| !authorizer.super_users.is_empty());
        let denies_all =
            authorizer.is_some_and(|authorizer| !authorizer.allow_everyone_if_no_acl_found);
        let cause = if has_no_login {
            "every listener needs a password, and a new cluster has no user"
        } else if denies_all && !has_super_user {
            "the authorizer denies every request, and a new cluster has no ACL and no super user"
        } else {
            return None;
        };
        let is_admin_named = has_super_user || sasl.admin_user.is_some();
        let existing = if is_admin_named {
            ", unless the cluster has its admin already"
        } else {
            ". If the cluster has an admin already, name it in chronik.admin.user"
        };
        Some(MissingAdmin {
            message: format!("{cause}; {REMEDY}{existing}"),
            is_admin_named,
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::{NodeConfig, Source};

    #[test]
    fn an_admin_is_missing_only_if_no_client_could_create_one() {
        let scram = ("listeners", "SASL_PLAINTEXT://127.0.0.1:9092");
        let both = (
            "listeners",
            "SASL_PLAINTEXT://127.0.0.1:9092,127.0.0.1:9093",
        );
        let authorizer = (
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        );
        for (given, is_admin_named) in [
            (vec![], None),
            (vec![scram], Some(false)),
            (vec![scram, ("chronik.admin.user", "root")], Some(true)),
            (vec![scram, ("chronik.admin.password", "secret")], None),
            (vec![scram, ("chronik.join", "127.0.0.1:9193")], None),
            (vec![both], None),
            (vec![both, authorizer], Some(false)),
            (
                vec![both, authorizer, ("super.users", "User:ANONYMOUS")],
                None,
            ),
        ] {
            let settings = given
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned(), Source::File));
            let missing = NodeConfig::resolve(settings).unwrap().missing_admin();
            assert_eq!(
                missing.map(|missing| missing.is_admin_named),
                is_admin_named,
                "{given:?}"
            );
        }
    }
}
