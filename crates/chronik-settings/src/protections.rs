//! Completes a node's settings with the protections that its cluster requires (I26).
//!
//! The authorizer, TLS between nodes and HTTPS are turned on if their settings are absent. The other protections need
//! settings that only the operator knows, so a node without them does not start. Out of scope: finding the cluster's
//! protections (`chronik-server`: `node/protections.rs`).

use chronik_config::name::AUTHORIZER_CLASS_NAME;
use chronik_controller::protections::{Protection, Protections};
use chronik_tls::ClientAuth;
use chronik_variants::BrokenVariant;

use crate::access::{KEY_STORES, TRUST_STORES};
use crate::authorization::{self, STANDARD_AUTHORIZER};
use crate::node_config::NodeConfig;
use crate::node_config::sasl::PLAINTEXT_LOGINS;
use crate::reader::Reader;
use crate::setting::Source;
use crate::tls::{HTTP_TLS, INTERNAL_LISTENER, INTERNAL_TLS, InternalTls};

impl NodeConfig {
    /// Applies the protections of this node's cluster. With `None`, the node is about to form a cluster, whose
    /// protections follow from the settings.
    pub fn protect(&mut self, cluster: Option<Protections>) -> Result<(), String> {
        let cluster = cluster.filter(|_| !BrokenVariant::OwnSecurityDecides.is_active());
        let required = cluster.unwrap_or_else(|| self.implied_protections());
        let has_secure_defaults = required.has(Protection::SecureDefaults);
        // Without a login, no client could be the admin, and ACLs would lock everyone out.
        let has_admin = self.sasl.admin_user.is_some() && self.sasl.is_http_login_required;
        if (required.has(Protection::Acls) || (has_secure_defaults && has_admin))
            && self.infer(AUTHORIZER_CLASS_NAME, STANDARD_AUTHORIZER)
        {
            let authorizer = authorization::read(&Reader(&self.values));
            self.authorizer = authorizer.map_err(|error| error.to_string())?;
            self.make_admin_super_user();
        }
        if required.has(Protection::InternalTls)
            && self.has_internal_listener()
            && self.infer(INTERNAL_TLS, "require")
        {
            self.internal_tls = InternalTls::Require;
            self.check_trust_of_nodes()?;
        }
        if required.has(Protection::HttpTls) && self.infer(HTTP_TLS, "true") {
            self.http_tls = true;
        }
        if !has_secure_defaults && self.infer(PLAINTEXT_LOGINS, "true") {
            self.sasl.allows_plaintext_logins = true;
        }
        if let Some(lacking) = self.lacking(&required) {
            return Err(refusal(lacking));
        }
        let key_store = KEY_STORES.into_iter().find(|name| self.is_set(name));
        // A key store may remain after TLS between the nodes was turned off.
        let is_unused = self.tls_listeners().next().is_none() && self.given(INTERNAL_TLS).is_none();
        if let Some(name) = key_store.filter(|_| has_secure_defaults && is_unused) {
            let problem = "has no effect, so clients would connect without encryption; give a listener the protocol \
                           SSL or SASL_SSL, or remove this setting";
            return Err(self.invalid(name, problem).to_string());
        }
        self.protections = required;
        self.check_oidc_authorizer()
            .map_err(|error| error.to_string())
    }

    /// The protections that this node reports to its cluster. They include the required ones that do not apply to it,
    /// so that a single node still requires TLS of the nodes that join it later.
    pub fn own_protections(&self) -> Protections {
        let all = Protection::OPTIONAL
            .into_iter()
            .chain([Protection::SecureDefaults]);
        all.filter(|p| {
            self.provides(*p)
                .unwrap_or_else(|| self.protections.has(*p))
        })
        .collect()
    }

    /// Checks that this node may serve in a cluster with these protections. It may not if it has started with a wrong
    /// guess, because no other node responded, or if the cluster has changed while the node was down.
    pub fn check_protections(&self, cluster: &Protections) -> Result<(), String> {
        if let Some(lacking) = self.lacking(cluster) {
            return Err(format!(
                "the cluster requires {} of every node, which this node has learned only now; start it again",
                lacking.name()
            ));
        }
        let is_wrong_guess = self.protections.has(Protection::SecureDefaults)
            && !cluster.has(Protection::SecureDefaults);
        if is_wrong_guess && !self.inferred_settings().is_empty() {
            return Err(
                "this node has started with the security defaults of a new cluster, but has joined an older one; \
                 start it again"
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// The settings that [`Self::protect`] has turned on.
    pub fn inferred_settings(&self) -> Vec<&'static str> {
        let settings = [
            (AUTHORIZER_CLASS_NAME, self.authorizer.is_some()),
            (INTERNAL_TLS, self.internal_tls != InternalTls::Off),
            (HTTP_TLS, self.http_tls),
        ];
        let inferred = settings
            .into_iter()
            .filter(|(name, is_on)| *is_on && self.given(name).is_none());
        inferred.map(|(name, _)| name).collect()
    }

    /// Whether the settings differ between a new cluster and an existing one, so that a new node should find out which
    /// it starts in.
    pub fn has_security_settings(&self) -> bool {
        self.restricts_clients()
            || self.sasl.admin_user.is_some()
            || self.tls_listeners().next().is_some()
    }

    /// Without this check, nodes whose clients alone know the CA would never form a cluster.
    fn check_trust_of_nodes(&self) -> Result<(), String> {
        let has = |stores: [&str; 2]| {
            stores
                .iter()
                .any(|name| !self.tls_text(INTERNAL_LISTENER, name).is_empty())
        };
        if has(KEY_STORES) && !has(TRUST_STORES) {
            return Err(format!(
                "TLS for clients implies TLS between the nodes, which needs their CA in ssl.truststore.location. For \
                 a public CA, set {INTERNAL_TLS}=require instead; for plaintext in a new cluster, set it to off"
            ));
        }
        Ok(())
    }

    fn implied_protections(&self) -> Protections {
        let has_tls = self.listeners.iter().any(|own| self.has_tls(&own.name));
        let tls = [
            (Protection::InternalTls, INTERNAL_TLS),
            (Protection::HttpTls, HTTP_TLS),
        ];
        tls.into_iter()
            .filter(|(_, setting)| has_tls && self.given(setting).is_none())
            .map(|(protection, _)| protection)
            .chain([Protection::SecureDefaults])
            .collect()
    }

    /// Replaces the default of a setting. Returns false if the operator has set it.
    fn infer(&mut self, name: &str, value: &str) -> bool {
        let is_absent = self.given(name).is_none();
        if is_absent {
            let value = (value.to_owned(), Source::Default);
            self.values.insert(name.to_owned(), value);
        }
        is_absent
    }

    fn lacking(&self, required: &Protections) -> Option<Protection> {
        let mut required = required
            .0
            .iter()
            .copied()
            .filter(|_| !BrokenVariant::OwnSecurityDecides.is_active());
        required.find(|protection| self.provides(*protection) == Some(false))
    }

    /// Whether this node has a protection, or `None` if it has nothing that the protection applies to.
    fn provides(&self, protection: Protection) -> Option<bool> {
        let listeners = || self.shared_listeners();
        match protection {
            Protection::Acls => Some(self.authorizer.is_some()),
            Protection::Logins => Some(listeners().all(|name| !self.is_anonymous(name))),
            Protection::ClientCertificates => {
                Some(listeners().any(|name| self.client_auth(name) == ClientAuth::Required))
            }
            Protection::GroupsClaim => {
                let has_oauth = self.sasl.listeners.values().any(|own| own.oauth.is_some());
                has_oauth.then_some(self.sasl.has_groups)
            }
            Protection::ClientTls => Some(listeners().all(|name| self.has_tls(name))),
            Protection::InternalTls => self
                .has_internal_listener()
                .then_some(self.internal_tls == InternalTls::Require),
            Protection::HttpTls => {
                (self.http.is_some() || self.registry.is_some()).then_some(self.http_tls)
            }
            Protection::SecureDefaults => None,
        }
    }
}

fn refusal(lacking: Protection) -> String {
    let cause = match lacking {
        Protection::Acls => "authorizer.class.name is empty",
        Protection::Logins => "one of its listeners accepts clients without authentication",
        Protection::ClientCertificates => "none of its listeners has ssl.client.auth=required",
        Protection::GroupsClaim => "chronik.sasl.oauthbearer.groups.claim is not set",
        Protection::ClientTls => "one of its listeners has no TLS",
        Protection::InternalTls => "chronik.internal.tls is not require",
        Protection::HttpTls => "chronik.http.tls is false",
        Protection::SecureDefaults => unreachable!("no setting contradicts it"),
    };
    let name = lacking.name();
    format!(
        "the cluster requires {name} of every node, but on this node {cause}; restore the node's former settings. \
         To turn this off for the cluster, first run `chronik security disable {name}` as an admin; if no admin can \
         log in, see `chronik docs security/after-a-lock-out`"
    )
}

#[cfg(test)]
mod tests {
    use chronik_types::Principal;

    use super::*;
    use crate::testing::resolve;

    const SECURED: &str = "listeners=SASL_SSL://:1 chronik.admin.password=secret chronik.internal.listener=localhost:2";

    fn protected(settings: &str, cluster: Option<&str>) -> Result<NodeConfig, String> {
        let mut config = resolve(settings).unwrap();
        config.protect(cluster.map(Protections::parse))?;
        Ok(config)
    }

    #[test]
    fn a_new_cluster_infers_acls_and_tls_unless_a_setting_says_otherwise() {
        let config = protected(SECURED, None).unwrap();
        let super_users = &config.authorizer.as_ref().unwrap().super_users;
        assert!(super_users.contains(&Principal::user("admin")));
        assert!(!config.sasl.allows_plaintext_logins);
        assert_eq!(
            config.own_protections().to_string(),
            "1;acls,logins,client-tls,internal-tls,http-tls,secure-defaults"
        );
        let explicit = format!(
            "{SECURED} authorizer.class.name= chronik.internal.tls=off chronik.http.tls=false"
        );
        let config = protected(&explicit, None).unwrap();
        assert_eq!(
            config.own_protections().to_string(),
            "1;logins,client-tls,secure-defaults"
        );
    }

    #[test]
    fn a_cluster_of_an_older_release_infers_nothing() {
        let config = protected(SECURED, Some("")).unwrap();
        assert!(config.authorizer.is_none() && config.sasl.allows_plaintext_logins);
        assert_eq!(config.own_protections().to_string(), "1;logins,client-tls");
        let guessed = protected(SECURED, None).unwrap();
        assert!(
            guessed
                .check_protections(&config.own_protections())
                .is_err()
        );
    }

    #[test]
    fn a_required_protection_is_enforced_without_its_setting_or_refuses_the_start() {
        let bare = "listeners=SASL_SSL://:1 chronik.internal.listener=localhost:2";
        let config = protected(bare, Some("1;acls,internal-tls,http-tls")).unwrap();
        assert!(config.authorizer.is_some() && config.http_tls);
        assert_eq!(config.internal_tls, InternalTls::Require);
        let oauth = "sasl.enabled.mechanisms=OAUTHBEARER sasl.oauthbearer.expected.issuer=i \
            sasl.oauthbearer.expected.audience=a sasl.oauthbearer.jwks.endpoint.url=https://idp";
        for (required, change) in [
            ("acls", "authorizer.class.name="),
            ("logins", "listeners=SASL_SSL://:1,SSL://:2"),
            ("client-certificates", ""),
            ("groups-claim", oauth),
            ("client-tls", "listeners=SASL_PLAINTEXT://:1"),
            ("internal-tls", "chronik.internal.tls=connect"),
            ("http-tls", "chronik.http.tls=false"),
        ] {
            let cluster = format!("1;{required}");
            let refusal = protected(&format!("{bare} {change}"), Some(&cluster)).unwrap_err();
            assert!(
                refusal.contains(&format!("disable {required}`")),
                "{refusal}"
            );
        }
        let with_local_tools = "listeners=SASL_SSL://:1,PLAINTEXT://localhost:2";
        assert!(protected(with_local_tools, Some("1;logins,client-tls")).is_ok());
    }

    #[test]
    fn nothing_is_inferred_that_could_not_work() {
        let without_login = protected("chronik.admin.password=secret", None).unwrap();
        assert!(without_login.authorizer.is_none());
        let without_ca = protected(&format!("{SECURED} ssl.keystore.location=node.pem"), None);
        assert!(without_ca.unwrap_err().contains("ssl.truststore.location"));
        let unused = protected("ssl.keystore.location=node.pem", None);
        assert!(unused.unwrap_err().contains("without encryption"));
        let left_over = "ssl.keystore.location=node.pem chronik.internal.tls=off";
        assert!(protected(left_over, None).is_ok());
    }

    #[test]
    fn a_single_node_needs_no_tls_for_other_nodes_but_requires_it_of_later_ones() {
        let config = protected("listeners=SASL_SSL://:1", None).unwrap();
        assert_eq!(config.internal_tls, InternalTls::Off);
        assert!(config.own_protections().has(Protection::InternalTls));
    }
}
