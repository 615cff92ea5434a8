//! Finds secrets that are unexpanded placeholders, such as `${ADMIN_PASSWORD}`. Chronik expands no variables, so anyone
//! could guess such a secret.
//!
//! A node refuses them. The exceptions are two secrets of a node that already belongs to a cluster, which it reports:
//! the admin's password, from which no admin is created, and the cluster secret, which takes a rotation to change.

use chronik_config::name;
use chronik_io::text::{decode_secret, is_placeholder};

use crate::node_config::NodeConfig;

/// A secret that is a placeholder.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PlaceholderSecret {
    AdminPassword,
    ClusterSecret,
    TokenKey,
    PlainPassword,
}

impl PlaceholderSecret {
    const fn logs_clients_in(self) -> bool {
        matches!(self, Self::TokenKey | Self::PlainPassword)
    }

    fn cause(self) -> String {
        let name = match self {
            Self::AdminPassword => name::ADMIN_PASSWORD,
            Self::ClusterSecret => name::CLUSTER_SECRET,
            Self::TokenKey => name::DELEGATION_TOKEN_SECRET_KEY,
            Self::PlainPassword => "a password in sasl.jaas.config",
        };
        format!("{name} is an unexpanded placeholder such as ${{NAME}}, which anyone can guess")
    }

    /// The cause and the remedy for a node that keeps running.
    pub(crate) fn warning(self) -> String {
        let remedy = match self {
            Self::AdminPassword => {
                "no admin is created from it. If the admin exists, change its password with `chronik user \
                 set-password`. Then correct the setting"
            }
            Self::ClusterSecret => {
                "rotate the secret (see `chronik docs security/the-cluster-secret`)"
            }
            Self::TokenKey => {
                "set a random key on all nodes, which invalidates the existing tokens"
            }
            Self::PlainPassword => "set a real password there and in the client",
        };
        format!("{}; {remedy}", self.cause())
    }
}

impl NodeConfig {
    /// Fails if the node would begin to use a placeholder as a secret. `is_in_cluster` is whether its data directory
    /// already belongs to a cluster. Blocks on the file system.
    pub fn check_new_secrets(&self, is_in_cluster: bool) -> Result<(), String> {
        // A node that joins must use the secrets that its cluster already has.
        let is_new = !is_in_cluster && self.join.is_empty();
        let is_rotating = self.previous_cluster_secret.is_some();
        for secret in self.placeholder_secrets() {
            let is_cluster_secret = secret == PlaceholderSecret::ClusterSecret;
            if is_new || secret.logs_clients_in() || (is_rotating && is_cluster_secret) {
                let replacement = if is_cluster_secret && !is_rotating {
                    ". To replace a node of a cluster that already uses it, pass --join"
                } else {
                    ""
                };
                return Err(format!(
                    "{}; Chronik expands no variables, so give the secret itself{replacement}",
                    secret.cause()
                ));
            }
        }
        Ok(())
    }

    /// Blocks on the file system.
    pub(crate) fn placeholder_secrets(&self) -> Vec<PlaceholderSecret> {
        let sasl = &self.sasl;
        let in_file = sasl
            .admin_password_file
            .as_deref()
            .and_then(chronik_io::read_small_file);
        let in_file = in_file.and_then(|bytes| decode_secret(&bytes).ok());
        let inline = sasl.admin_password.as_ref().map(|password| &password.0[..]);
        let admin_password = in_file.as_ref().map(String::as_bytes).or(inline);
        let token_key = sasl.tokens.as_ref().map(|tokens| &tokens.secret.0[..]);
        let mut plain_passwords = sasl
            .listeners
            .values()
            .flat_map(|listener| listener.plain_users.values());
        let found = [
            (
                PlaceholderSecret::AdminPassword,
                admin_password.is_some_and(is_placeholder),
            ),
            (
                PlaceholderSecret::ClusterSecret,
                is_placeholder(&self.cluster_secret),
            ),
            (
                PlaceholderSecret::TokenKey,
                token_key.is_some_and(is_placeholder),
            ),
            (
                PlaceholderSecret::PlainPassword,
                plain_passwords.any(|password| is_placeholder(&password.0)),
            ),
        ];
        found
            .into_iter()
            .filter_map(|(secret, is_found)| is_found.then_some(secret))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::{NodeConfig, Source};

    fn config(given: &[(&str, &str)]) -> NodeConfig {
        let given = given
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned(), Source::File));
        NodeConfig::resolve(given).unwrap()
    }

    const SECRET: (&str, &str) = ("chronik.cluster.secret", "${THE_CLUSTER_SECRET}");

    #[test]
    fn a_new_node_refuses_a_placeholder_and_a_member_reports_one_that_logs_no_client_in() {
        let jaas = "org.apache.kafka.common.security.plain.PlainLoginModule required user_app=\"$APP_PASSWORD\";";
        for setting in [
            SECRET,
            ("chronik.admin.password", "${ADMIN_PASSWORD}"),
            ("delegation.token.secret.key", "{{ token_key }}"),
            ("sasl.jaas.config", jaas),
        ] {
            let config = config(&[
                ("listeners", "SASL_PLAINTEXT://127.0.0.1:9092"),
                ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-512"),
                setting,
            ]);
            let refusal = config.check_new_secrets(false).unwrap_err();
            assert!(
                refusal.contains(setting.0) && !refusal.contains(setting.1),
                "{refusal}"
            );
            let logs_in = !setting.0.starts_with("chronik.");
            assert_eq!(config.check_new_secrets(true).is_err(), logs_in);
            let weaknesses = config.weaknesses(false);
            assert!(
                weaknesses
                    .iter()
                    .any(|weakness| weakness.code == "placeholder_secret")
            );
        }
    }

    #[test]
    fn a_placeholder_may_be_joined_or_rotated_away_but_not_rotated_to() {
        let joining = config(&[SECRET, ("chronik.join", "127.0.0.1:9193")]);
        assert_eq!(joining.check_new_secrets(false), Ok(()));
        let real = "0123456789abcdef0123";
        let rotated_to = config(&[SECRET, ("chronik.cluster.previous.secret", real)]);
        assert!(rotated_to.check_new_secrets(true).is_err());
        let rotated_away = config(&[
            (SECRET.0, real),
            ("chronik.cluster.previous.secret", SECRET.1),
        ]);
        assert_eq!(rotated_away.check_new_secrets(true), Ok(()));
    }
}
