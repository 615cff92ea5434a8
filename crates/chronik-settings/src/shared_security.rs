//! The security settings that all nodes of a cluster should have in common, reduced to their effect. Two spellings of
//! the same effect give the same value, and no value contains a secret.

use chronik_config::name;
use chronik_types::Principal;

use crate::node_config::NodeConfig;
use crate::node_config::sasl::GROUPS_CLAIM;

/// One such setting of one node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SharedSetting {
    pub name: String,
    pub value: String,
    /// Whether this value lets a client bypass the logins or the ACLs that another value would enforce.
    pub is_open: bool,
}

impl NodeConfig {
    /// Returns the settings to compare. A setting that has no effect on this node is left out.
    pub fn shared_security(&self) -> Vec<SharedSetting> {
        let mut settings = Vec::new();
        let mut add = |name: &str, value: &str, is_open: bool| {
            settings.push(SharedSetting {
                name: name.to_owned(),
                value: if value.is_empty() { "unset" } else { value }.to_owned(),
                is_open,
            });
        };
        let state = |is_on: bool| if is_on { "enabled" } else { "disabled" };
        let has_authorizer = self.authorizer.is_some();
        add(
            "the authorizer (authorizer.class.name)",
            state(has_authorizer),
            !has_authorizer,
        );
        if let Some(authorizer) = &self.authorizer {
            let allows_everyone = authorizer.allow_everyone_if_no_acl_found;
            add(
                name::ALLOW_EVERYONE_IF_NO_ACL_FOUND,
                &allows_everyone.to_string(),
                allows_everyone,
            );
            let super_users: Vec<_> = authorizer
                .super_users
                .iter()
                .map(Principal::as_str)
                .collect();
            let has_anonymous = authorizer.super_users.contains(&Principal::anonymous());
            add(
                "super.users, with the first admin,",
                &super_users.join(";"),
                has_anonymous,
            );
            add(GROUPS_CLAIM, self.text(GROUPS_CLAIM).trim(), false);
        }
        let names: Vec<_> = self.shared_listeners().collect();
        let has_anonymous = names.iter().any(|name| self.is_anonymous(name));
        add(
            "access without a login (listeners)",
            state(has_anonymous),
            has_anonymous,
        );
        for name in names {
            add(
                &format!("the protocol of listener {name}"),
                self.protocol_of(name).name(),
                false,
            );
            if self.has_tls(name) {
                let client_auth = format!("{:?}", self.client_auth(name)).to_lowercase();
                add(
                    &format!("ssl.client.auth of listener {name}"),
                    &client_auth,
                    false,
                );
                let rules = self.listener_text(name, name::SSL_PRINCIPAL_MAPPING_RULES);
                add(
                    &format!("ssl.principal.mapping.rules of listener {name}"),
                    rules,
                    false,
                );
            }
            let Some(sasl) = self.sasl.listeners.get(name) else {
                continue;
            };
            let mut mechanisms: Vec<_> = sasl
                .mechanisms
                .iter()
                .map(|(mechanism, _)| mechanism.name())
                .collect();
            mechanisms.sort_unstable();
            add(
                &format!("sasl.enabled.mechanisms of listener {name}"),
                &mechanisms.join(","),
                false,
            );
            let users = sasl.plain_users.len().to_string();
            add(
                &format!("the number of users in sasl.jaas.config of listener {name}"),
                &users,
                false,
            );
            if let Some(oauth) = &sasl.oauth {
                add(
                    &format!("sasl.oauthbearer.expected.issuer of listener {name}"),
                    &oauth.issuer,
                    false,
                );
                let mut audiences = oauth.audiences.clone();
                audiences.sort();
                add(
                    &format!("sasl.oauthbearer.expected.audience of listener {name}"),
                    &audiences.join(","),
                    false,
                );
            }
        }
        add(name::INTERNAL_TLS, self.text(name::INTERNAL_TLS), false);
        add(
            "the previous cluster secret",
            state(self.previous_cluster_secret.is_some()),
            false,
        );
        if self.http.is_some() && self.sasl.is_http_login_required {
            add(
                name::HTTP_METRICS_OPEN,
                &self.sasl.is_metrics_open.to_string(),
                false,
            );
        }
        if self.registry.is_some() && self.sasl.is_http_login_required {
            add(
                name::REGISTRY_ALLOW_ANONYMOUS,
                &self.sasl.is_registry_anonymous.to_string(),
                false,
            );
        }
        settings
    }
}
